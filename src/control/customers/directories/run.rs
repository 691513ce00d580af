//! One run of a directory: reads it, once more if anything would go, and changes the lists.
//!
//! Additions come first, and each log entry depends on the one before. A crash therefore leaves
//! every wanted address accepted, and the next leader repeats the run.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use holdfast_base::clock;
use holdfast_cluster::LogIndex;
use holdfast_core::queue::quarantine::QuarantineOwner;
use holdfast_core::queue::record_change::ListWrite;
use holdfast_core::queue::tables::mailboxes::ListChange;
use holdfast_tenancy::activity::{self, ActivityKind, Topic};
use holdfast_tenancy::addresses::Description;
use holdfast_tenancy::directory::decision::{Decision, Facts, decide_changes};
use holdfast_tenancy::directory::feed::Feed;
use holdfast_tenancy::directory::reading::{Reading, Targets};
use holdfast_tenancy::directory::result::{FeedResult, ListOutcome, ListResult};
use holdfast_tenancy::domain::Domain;
use holdfast_tenancy::import::addressee::Addressee;
use holdfast_tenancy::mailboxes::{LastChange, MailboxPlan, names_in};
use holdfast_tenancy::{Event, ServiceError, ServiceResult, Transaction, View};
use tokio::sync::{Semaphore, SemaphorePermit};

use super::report::{Finished, Job};
use crate::customers::context::Service;
use crate::customers::list_work::in_background;
use crate::directory::order::{Order, Unreachable};
use crate::directory::process;

/// Time between two readings. An object that is moved meanwhile can be missing from one.
const SECOND_READING_S: u64 = 60;

type Names = BTreeSet<String>;

fn list_version(view: &View<'_>, domain: &str) -> LogIndex {
    view.queue().mailbox_lists().get(domain).map_or(LogIndex(0), |list| list.changed_by)
}

/// Returns the part of a result that is carried out.
fn plan_of(result: &ListResult) -> MailboxPlan {
    let ListResult { before, added_count, added, removed, starts_refusing, .. } = result.clone();
    let removed_count = if result.outcome == ListOutcome::Applied { result.removed_count } else { 0 };
    let after = before + added_count - removed_count;
    let notes = Vec::new();
    MailboxPlan {
        applied: true,
        before,
        after,
        added_count,
        removed_count,
        added,
        removed,
        starts_refusing,
        needs_force: None,
        notes,
        warnings: Vec::new(),
        addressees: None,
    }
}

impl Service {
    /// Carries out `job`, and stores its end. After an error it is still due.
    pub(super) async fn run_directory(&self, job: &Job, readers: &Semaphore) -> ServiceResult<()> {
        self.catch_up().await?;
        self.read(|view| job.require_current(view))?;
        let began = clock::now();
        let end = match self.read_and_apply(job, readers).await {
            Err(ServiceError::Refused(why)) => Err(why),
            other => Ok(other?),
        };
        let seconds = clock::now().duration_since(began).as_secs();
        let settings = self.settings();
        self.commit(|tx| job.finish(tx, &end, seconds, &settings.site)).await.map(drop)
    }

    async fn read_and_apply(&self, job: &Job, readers: &Semaphore) -> ServiceResult<Finished> {
        let mut results = BTreeMap::new();
        let mut lacking = BTreeMap::new();
        let (mut reading, permit) = self.read_directory(job, job.runs.is_large(), readers).await?;
        for Feed { domain, .. } in self.read(|view| Feed::of(view, &job.directory))? {
            let (result, lacked) = self.apply_reading(job, &domain, &mut reading, None).await?;
            lacking.extend((!lacked.is_empty()).then(|| (domain.clone(), lacked)));
            results.insert(domain, result);
        }
        let Reading { counts, used_old_key, .. } = reading;
        let is_large = permit.is_some();
        drop(permit);
        if !lacking.is_empty() {
            let first_s = clock::unix_s();
            let latest = clock::after(Duration::from_secs(SECOND_READING_S));
            while clock::unix_s() <= first_s + SECOND_READING_S && clock::now() < latest {
                tokio::time::sleep(Duration::from_millis(250)).await;
            }
            let (mut reading, _permit) = self.read_directory(job, is_large, readers).await?;
            for (domain, lacked) in lacking {
                let (second, _) = self.apply_reading(job, &domain, &mut reading, Some(lacked)).await?;
                results.entry(domain).and_modify(|first| *first = second.after(first.shown.clone()));
            }
        }
        Ok(Finished { counts, used_old_key, results: results.into_values().collect() })
    }

    async fn read_directory<'a>(
        &self,
        job: &Job,
        is_large: bool,
        readers: &'a Semaphore,
    ) -> ServiceResult<(Reading, Option<SemaphorePermit<'a>>)> {
        let targets = self.read(|view| {
            let mut targets = Targets::new();
            for Feed { domain, .. } in Feed::of(view, &job.directory)? {
                let names = view.queue().aliases_of(&domain).into_iter().chain([domain.clone()]);
                targets.extend(names.map(|name| (name, domain.clone())));
            }
            Ok(targets)
        })?;
        let order = Box::pin(Order::new(&self.operations.delivery, &job.directory.source, targets)).await;
        let order = order.map_err(|(Unreachable::Forbidden(why) | Unreachable::Unknown(why))| {
            ServiceError::Refused(why)
        })?;
        let (reading, permit) =
            process::read(&order, is_large, readers).await.map_err(ServiceError::Refused)?;
        Err(ServiceError::Refused(match (reading.counts.addresses, reading.counts.foreign) {
            (0, 0) => {
                "We found nobody with an address. Check where we search, and what our account may read."
                    .into()
            }
            (0, foreign) => format!(
                "We found nobody of the chosen domains, but {foreign} of others. Check the choice of domains."
            ),
            _ => return Ok((reading, permit)),
        }))
    }

    /// Decides for one domain, and stores the change. Returns the names that await a second reading too.
    async fn apply_reading(
        &self,
        job: &Job,
        domain: &str,
        reading: &mut Reading,
        lacked: Option<Names>,
    ) -> ServiceResult<(FeedResult, Names)> {
        let customer = &job.directory.customer;
        let found = reading.names.remove(domain).unwrap_or_default();
        let names = found.clone();
        let addressees = reading.addressees.remove(domain).unwrap_or_default();
        let (facts, version) = self.read(|view| {
            let feed = view.get(&Feed::key(customer, domain))?.ok_or(ServiceError::Changed)?;
            let seen = view.get(&FeedResult::key(customer, domain))?.filter(|_| job.shows_results());
            let list = view.queue().mailbox_lists().get(domain).cloned();
            Ok((
                Facts { feed, list, found, request: job.runs.request.clone(), seen, lacked },
                list_version(view, domain),
            ))
        })?;
        let feed = facts.feed.clone();
        let Decision { mut result, mut entries, lacked, previewed: mut changed } =
            in_background(move || decide_changes(facts)).await?;
        let outcome = result.shown.outcome;
        let owner = QuarantineOwner { customer: customer.to_string(), domain: domain.into() };
        if outcome == ListOutcome::Empty {
            return Ok((result, lacked));
        }
        if outcome != ListOutcome::Preview {
            let holds_removals = feed.holds_removals && outcome != ListOutcome::Applied;
            if entries.is_empty() && (!feed.is_confirmed || holds_removals != feed.holds_removals) {
                entries.push(vec![ListChange::Enforce]);
            }
            let [added, removed] = names_in(&entries);
            self.before_changing(domain, &added, &removed).await?;
            self.store_reading(job, (&feed, holds_removals), version, &plan_of(&result.shown), &entries)
                .await?;
            self.after_removing(domain, &removed).await?;
            changed = [added, Vec::new()];
        }
        let addressees = in_background(move || Addressee::tidy(addressees)).await?;
        let description = Description::Source { addressees, names, is_whole: true };
        let plan = self.plan_regrouping(&owner, description, changed).await?;
        if self.can_regroup()? {
            result.shown.note_regrouping(&owner, &plan.0);
        }
        if outcome != ListOutcome::Preview {
            let record = |tx: &mut Transaction<'_>| {
                for warning in &result.shown.warnings {
                    let event = Event::customer(customer, format!("Found that {warning}")).in_domain(domain);
                    activity::record(
                        tx,
                        ActivityKind::Change,
                        &job.actor(),
                        None,
                        event.under(Topic::Mailboxes),
                    );
                }
                Ok(())
            };
            self.commit(record).await?;
            self.regroup(&owner, plan).await?;
        }
        Ok((result, lacked))
    }

    async fn store_reading(
        &self,
        job: &Job,
        (feed, holds_removals): (&Feed, bool),
        mut only_if: LogIndex,
        plan: &MailboxPlan,
        entries: &[Vec<ListChange>],
    ) -> ServiceResult<()> {
        let customer = &job.directory.customer;
        let domain = &feed.domain;
        for (at, changes) in entries.iter().enumerate() {
            let stored = self.commit(|tx| {
                job.require_current(tx)?;
                let key = Feed::key(customer, domain);
                let is_same = tx.get(&key)?.as_ref() == Some(feed) && list_version(tx, domain) == only_if;
                let claim = tx
                    .get(&Domain::key(customer, domain))?
                    .filter(|_| is_same)
                    .ok_or(ServiceError::Changed)?;
                plan.check_quota(tx, &claim)?;
                for change in changes {
                    tx.change_list(ListWrite { domain: domain.clone(), change: change.clone(), only_if });
                }
                if at + 1 < entries.len() {
                    return Ok(());
                }
                let actor = job.actor();
                let event =
                    Event::customer(customer, plan.summary()).in_domain(domain).under(Topic::Mailboxes);
                activity::record(tx, ActivityKind::Change, &actor, None, event);
                tx.put(
                    &LastChange::key(&claim),
                    &LastChange { by: actor.name, at: tx.now(), text: plan.summary(), complete: true },
                )?;
                tx.put(&key, &Feed { is_confirmed: true, holds_removals, ..feed.clone() })
            });
            only_if = stored.await?.1.map_or(only_if, |committed| committed.index);
        }
        Ok(())
    }
}
