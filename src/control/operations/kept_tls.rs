//! Keeps the TLS policy under which waiting mail was accepted, until an operator names another.
//!
//! A change of one option keeps it anyway. A hold, `--replace`, an alias, a narrower route or a
//! file would lose it, and with it the route's TLS partners. `route set` then keeps the policy if
//! it can. Any other such change is refused.

use std::collections::BTreeMap;

use holdfast_base::sync::lock;
use holdfast_cluster::LogIndex;
use holdfast_core::queue::DomainSettings;
use holdfast_core::queue::tables::routes::{RouteChange, TlsPolicy};
use holdfast_core::queue::tls_partners::TlsPartners;
use holdfast_tenancy::tls_memory::{before_hold, mandatory_policy};

use super::context::Operations;
use super::error::OperationError;
use super::fleet_mail::MailCall;
use super::records::RecordChange;
use super::settings_patch::SettingsPatch;

impl Operations {
    /// Saves the policies of routes that are about to be held.
    pub(super) async fn note_tls_before_hold(&self, names: &[&str]) -> Result<(), OperationError> {
        for name in names {
            let write = before_hold(&lock(&self.queue), name);
            if let Some(write) = write {
                self.commit_records(RecordChange { writes: vec![write], ..RecordChange::default() }).await?;
            }
        }
        Ok(())
    }

    /// Returns the policy that `update` would take from waiting mail without naming another.
    pub(crate) async fn tls_to_keep(&self, name: &str, update: &SettingsPatch) -> Option<TlsPolicy> {
        let has_route = lock(&self.queue).routes().get(name).is_some_and(|entry| entry.route.is_some());
        if update.tls.is_some() || update.names_main() || has_route && !update.replace {
            return None;
        }
        self.policy_of_waiting_mail(name).await
    }

    /// Refuses `update` if it takes TLS from waiting mail, and does not name that.
    pub(crate) async fn check_update_for_tls(
        &self,
        name: &str,
        update: &SettingsPatch,
    ) -> Result<(), OperationError> {
        if !update.replace && !update.names_main() {
            return Ok(());
        }
        let route = self.preview_route(name, update).await?;
        if update.tls.is_none() {
            self.refuse_lower_policy(name, route.tls).await?;
        }
        if update.named.contains_key("tls_partners") {
            Ok(())
        } else {
            self.refuse_lost_partners(name, Some(&route)).await
        }
    }

    /// The same for the changes of a file, in which a default cannot be told from a missing line.
    pub(super) async fn check_file_for_tls(
        &self,
        routes: &BTreeMap<String, (LogIndex, RouteChange)>,
    ) -> Result<(), OperationError> {
        for (name, (_, change)) in routes {
            let route = if let RouteChange::Set(route) = change { Some(route) } else { None };
            let own = route.filter(|it| it.alias_of.is_none());
            if let Some(route) = route.filter(|it| own.is_none() || it.tls == TlsPolicy::default()) {
                self.refuse_lower_policy(name, route.tls).await?;
            }
            if own.is_none_or(|it| it.tls_partners.iter().next().is_none()) {
                self.refuse_lost_partners(name, route).await?;
            }
        }
        Ok(())
    }

    async fn refuse_lower_policy(&self, name: &str, new: TlsPolicy) -> Result<(), OperationError> {
        let is_lower = |old: &TlsPolicy| *old != new && !matches!(new, TlsPolicy::Verify | TlsPolicy::Dane);
        let Some(old) = self.policy_of_waiting_mail(name).await.filter(is_lower) else { return Ok(()) };
        Err(OperationError::Refused(format!(
            "mail waits for {name} that was accepted under `tls = \"{}\"`: keep that policy, or lower it first with \
             `route set {name} --tls {}`",
            old.word(),
            new.word()
        )))
    }

    /// Refuses to replace the route `name` by `new` while mail waits for a partner that it would lose.
    pub(super) async fn refuse_lost_partners(
        &self,
        name: &str,
        new: Option<&DomainSettings>,
    ) -> Result<(), OperationError> {
        let old = lock(&self.queue)
            .routes()
            .get(name)
            .and_then(|entry| entry.route.as_ref())
            .map(|it| it.tls_partners.clone());
        let lost = old
            .iter()
            .flat_map(TlsPartners::iter)
            .filter(|partner| new.is_none_or(|it| it.tls_partners.covering(partner).is_none()));
        for partner in Vec::from_iter(lost) {
            let is_covered =
                |domain: &str| old.as_ref().is_some_and(|all| all.covering(domain) == Some(partner));
            let waits_here = lock(&self.queue).backlog().domains().any(|(domain, _)| is_covered(domain));
            if waits_here || self.may_wait_elsewhere(MailCall::OfDomain(partner.into())).await {
                return Err(OperationError::Refused(format!(
                    "mail waits for {partner}, a TLS partner of {name}, and could go unencrypted: keep that partner, or \
                     drop it first with `route set {name} --tls-partners`"
                )));
            }
        }
        Ok(())
    }

    /// A silent datacenter may have such mail.
    async fn may_wait_elsewhere(&self, call: MailCall) -> bool {
        !self.count_elsewhere(call).await.is_ok_and(|counts| counts[0] == 0)
    }

    async fn policy_of_waiting_mail(&self, name: &str) -> Option<TlsPolicy> {
        let (present, policy) = {
            let queue = lock(&self.queue);
            (queue.route(name)?.0.to_owned(), mandatory_policy(&queue, name)?)
        };
        let (here, elsewhere) = if present == name || name.starts_with('.') {
            (self.waiting_under_route(&present).await.len() as u64, MailCall::UnderRoutes(vec![present]))
        } else {
            (self.count_waiting_here(name).await, MailCall::OfDomain(name.into()))
        };
        (here > 0 || self.may_wait_elsewhere(elsewhere).await).then_some(policy)
    }
}
