//! Deletes what is due. Each deletion needs a [`Permit`]: a fresh policy, and clocks that agree.
//!
//! Nothing is deleted while the store's clock is five minutes from a node's, or while the primary
//! does not answer or awaits a datacenter's settings. Nor are the archives of a customer that the
//! cluster does not know. A legal hold also keeps the `service` archives, but no clear days.

use anyhow::ensure;
use holdfast_base::sync::lock;
use holdfast_control::admin::logs::LogsRequest;
use holdfast_control::operations::log_stores::protocol::{ManifestHead, Policy};
use holdfast_core::text::duration_in_words;
use holdfast_events::trace::rows::row::SERVICE;
use holdfast_events::trace::statement::Time;
use holdfast_tenancy::Timestamp;
use holdfast_tenancy::retention::Retention;

use super::disk;
use super::layout::{Manifest, Part, Sealed};
use super::store::{Store, ask_any, first_clear_day, now};

const SKEW_MAX_MS: u64 = 300_000;

/// The right to delete.
pub(super) struct Permit(Policy);

impl Permit {
    /// Decides whether an archive goes. That of an unknown customer never does.
    fn lets_go(&self, it: &Sealed) -> bool {
        self.0
            .customers
            .get(&it.owner)
            .is_some_and(|retention| retention.lets_go(it.day(), Timestamp(self.0.now.0 / 1000)))
    }

    pub(super) fn destroys(&self, customer: &str) -> bool {
        self.0.customers.get(customer).is_some_and(|it| it.destroyed_at.is_some() && it.held_since.is_none())
    }
}

impl Store {
    /// Asks the primary for the policy, and anchors `head` in its audit log.
    pub(super) fn policy(&self, head: Option<ManifestHead>) -> anyhow::Result<Policy> {
        self.runtime.block_on(ask_any(
            &self.clusters,
            LogsRequest::Policy(self.clusters[0].client.cluster_id().into(), head),
        ))
    }

    pub(super) fn permit(&self, mut policy: Policy) -> anyhow::Result<Permit> {
        let of_nodes = self
            .clusters
            .iter()
            .filter_map(|it| lock(&it.answering).values().map(|ms| ms.unsigned_abs()).max());
        let skew_ms = of_nodes.fold(policy.now.0.abs_diff(now().0), u64::max);
        ensure!(
            skew_ms < SKEW_MAX_MS,
            "its clock and a node's differ by {}, so nothing is deleted",
            duration_in_words(skew_ms / 1000)
        );
        // The audit log concerns every customer, so any hold covers it.
        let held_since = policy.customers.values().find_map(|it| it.held_since);
        policy.customers.insert(
            SERVICE.into(),
            Retention { days: self.settings.service_days, held_since, ..Retention::default() },
        );
        Ok(Permit(Policy { now: policy.now.min(now()), ..policy }))
    }

    /// Deletes the old clear days that are archived, and all of destroyed customers.
    pub(super) fn expire_clear(&self, permit: &Permit) -> anyhow::Result<()> {
        let layout = &self.layout;
        for owner in layout.clear_owners()? {
            let mut old = disk::names(&layout.clear(&owner))?;
            old.retain(|date| Time::parse_day(date).is_some_and(|day| day < first_clear_day(permit.0.now)));
            if old.is_empty() {
                continue;
            }
            // A split may be adding late rows, so only the parts of this moment go.
            let open = self.spool.live().generation;
            let sealed = layout.sealed(&owner)?;
            let (parts, hidden) = layout.parts_and_hidden(&owner, open)?;
            let all = hidden.iter().chain(&parts);
            all.filter(|it| old.contains(&it.newest.date()) && it.is_in(&sealed))
                .try_for_each(Part::remove)?;
            old.iter().for_each(|date| drop(std::fs::remove_dir(layout.clear(&owner).join(date))));
        }
        let destroyed = Vec::from_iter(permit.0.customers.keys().filter(|it| permit.destroys(it)).cloned());
        if destroyed.iter().any(|it| !self.spool.live().state.destroyed.contains(it)) {
            self.spool.split(&destroyed)?;
        }
        destroyed.iter().try_for_each(|it| disk::remove(&layout.clear(it)))
    }

    pub(super) fn expire_index(&self, permit: &Permit) -> anyhow::Result<()> {
        let Some(index) = &self.index else { return Ok(()) };
        let first_day = first_clear_day(permit.0.now);
        index.expire(first_day)?;
        let mut lately = permit.0.customers.iter().filter(|(id, it)| {
            permit.destroys(id) && it.destroyed_at.is_some_and(|at| Time(at.0 * 1000).day() >= first_day)
        });
        lately.try_for_each(|(id, _)| index.forget(id))
    }

    /// Fills the outbox with a manifest of the archives and keys that are due.
    pub(super) fn plan_deletions(&self, permit: &Permit) -> anyhow::Result<()> {
        let mut manifest = Manifest::default();
        for owner in permit.0.customers.keys() {
            // A clear day that lost its archive would be archived again.
            manifest.deleted.extend(
                self.layout
                    .sealed(owner)?
                    .into_iter()
                    .filter(|it| permit.lets_go(it) && !self.layout.clear_day(owner, it.day()).exists()),
            );
            manifest
                .destroyed
                .extend((permit.destroys(owner) && self.has_files_of(owner)).then(|| owner.clone()));
        }
        if manifest.deleted.is_empty() && manifest.destroyed.is_empty() {
            Ok(())
        } else {
            self.post(manifest)
        }
    }

    pub(super) fn has_files_of(&self, owner: &str) -> bool {
        self.layout
            .keys(owner)
            .into_iter()
            .chain([self.layout.summaries(owner)])
            .any(|it| self.layout.dir.join(it).exists())
    }

    /// Carries out a manifest's deletions. It asks again, because a hold may have come while the archive was away.
    pub(super) fn delete(&self, manifest: &Manifest) -> anyhow::Result<()> {
        if manifest.deleted.is_empty() && manifest.destroyed.is_empty() {
            return Ok(());
        }
        let layout = &self.layout;
        let permit = self.permit(self.policy(None)?)?;
        let archives = manifest.deleted.iter().filter(|it| permit.lets_go(it));
        let customers = manifest.destroyed.iter().filter(|it| permit.destroys(it));
        let files = archives.clone().flat_map(|it| [layout.archive(it), layout.summary(it)]);
        self.archive
            .delete(&Vec::from_iter(customers.clone().flat_map(|it| layout.keys(it)).chain(files)))?;
        for it in archives {
            disk::write(&layout.deleted_through(&it.owner), it.day().to_string().as_bytes())?;
            disk::remove(&layout.dir.join(layout.summary(it)))?;
        }
        for customer in customers {
            layout.keys(customer).iter().try_for_each(|it| disk::shred(&layout.dir.join(it)))?;
            disk::remove(&layout.dir.join(layout.summaries(customer)))?;
        }
        Ok(())
    }
}
