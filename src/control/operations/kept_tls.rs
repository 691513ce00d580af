//! Keeps the TLS policy under which waiting mail was accepted, until an operator names another.
//!
//! A change of one option keeps the policy anyway. These would lose it: a hold, `--replace`, a
//! narrower route, and a file that leaves it out.

use std::collections::BTreeMap;

use holdfast_base::sync::lock;
use holdfast_cluster::LogIndex;
use holdfast_core::queue::tables::routes::{RouteChange, TlsPolicy};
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

    /// Refuses a file's change that gives waiting mail the default policy in place of a stricter one.
    pub(super) async fn refuse_forgotten_tls(
        &self,
        routes: &BTreeMap<String, (LogIndex, RouteChange)>,
    ) -> Result<(), OperationError> {
        for (name, (_, change)) in routes {
            if matches!(change, RouteChange::Set(route) if route.tls == TlsPolicy::default() && route.alias_of.is_none())
                && let Some(policy) = self.policy_of_waiting_mail(name).await
            {
                return Err(OperationError::Refused(format!(
                    "mail waits for {name} that was accepted under `tls = \"{}\"`: add that line, or lower the policy \
                     first with `route set {name} --tls opportunistic`",
                    policy.word()
                )));
            }
        }
        Ok(())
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
        // A silent datacenter may have such mail.
        let waits = here > 0 || !self.count_elsewhere(elsewhere).await.is_ok_and(|counts| counts[0] == 0);
        waits.then_some(policy)
    }
}
