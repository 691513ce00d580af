//! Authorises and revokes operators, and reads the audit log.
//!
//! A lagging node accepts a newly revoked certificate until it has caught up, and a revocation
//! stops no running request. It misses a certificate that a wrong clock dated in the future.
//! Requests that are refused for their role or a revocation go only to standard error, so that they
//! cannot push records out of the log. An admin can do that, and `audit --verify --head` then
//! fails.
//!
//! Each cluster of a fleet has its own authority, revocations and audit log. The log is lost with
//! its datacenter, unless a log archive has it. A change that is forwarded to the primary is
//! recorded by both clusters. With `HOLDFAST_FLEET`:
//!
//! * `pki operator` issues a certificate in each cluster's directory, unless `--dir` names one. One
//!   of these as `--identity` stands for the file of the same name in each other cluster.
//! * `pki revoke` names the clusters that did not answer, and exits with 3.
//! * `audit` merges the actions by time, adds `datacenter`, and prints each cluster's head.
//! * `audit --verify` exits with 1 if a cluster does not answer.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use chrono::{DateTime, SecondsFormat};
use holdfast_base::clock;
use holdfast_base::sync::lock;
use holdfast_base::tls::operator::{Operator, Role, parse_name};
use holdfast_cluster::{Fence, LogIndex};
use holdfast_core::queue::answer::CommandResult;
use holdfast_core::queue::tables::audit::{AuditEvent, AuditRecord};
use holdfast_core::queue::tables::revocations::{REVOCATIONS_MAX, Revocation};
use holdfast_core::queue::{Command, feature_level};

use super::audit_recorder::{changes_in, unix_ms};
use super::context::Operations;
use super::error::OperationError;

/// Time for the reachable members to apply a revocation.
const APPLY_TIMEOUT: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// One node's copy of the audit log.
pub struct AuditTrail {
    /// The chain, oldest first.
    pub records: Vec<Arc<AuditRecord>>,
    /// The node's own events that await their commit.
    pub spooled: Vec<AuditEvent>,
}

/// The events of one act, merged.
pub struct ActSummary<'a> {
    /// The number of its first record; `None` while it is only spooled.
    pub record: Option<u64>,
    /// The time of its first event.
    pub started_unix_ms: u64,
    /// The event of its furthest stage.
    pub latest: &'a AuditEvent,
    /// The event of its earliest stage.
    pub first: &'a AuditEvent,
}

impl ActSummary<'_> {
    /// Returns the old and new values, if the act recorded any.
    pub fn changes(&self) -> Option<&str> {
        changes_in(&self.first.action, &self.latest.action)
    }
}

impl AuditTrail {
    /// Returns the acts with an event from `since_unix_ms` on, in the order of the chain.
    pub fn acts(&self, since_unix_ms: u64) -> Vec<ActSummary<'_>> {
        let mut acts = Vec::new();
        let mut places = BTreeMap::new();
        let chained = self.records.iter().map(|record| (Some(record.number), &record.event));
        for (record, event) in chained.chain(self.spooled.iter().map(|event| (None, event))) {
            let place = *places.entry(event.act).or_insert_with(|| {
                acts.push(ActSummary { record, started_unix_ms: event.unix_ms, latest: event, first: event });
                acts.len() - 1
            });
            let act = &mut acts[place];
            act.started_unix_ms = act.started_unix_ms.min(event.unix_ms);
            if event.stage > act.latest.stage {
                act.latest = event;
            }
            if event.stage < act.first.stage {
                act.first = event;
            }
        }
        acts.retain(|act| act.latest.unix_ms >= since_unix_ms);
        acts
    }
}

/// The result of [`Operations::revoke_operator`].
pub struct Revoked {
    /// The committed revocation.
    pub revocation: Revocation,
    /// False if the audit log has no act of this name, which may then be misspelt.
    pub has_acted: bool,
    /// Members that accept the certificates until they have caught up.
    pub pending_nodes: Vec<u64>,
}

impl Operations {
    /// Returns `[admin] us_persons_only`.
    pub fn admits_us_persons_only(&self) -> bool {
        self.facts.get().config.as_ref().is_some_and(|it| it.admin.us_persons_only)
    }

    /// Checks that `operator` is not revoked and has at least the role `needed`.
    ///
    /// # Errors
    /// The refusal, with its remedy.
    pub fn authorize(&self, operator: &Operator, needed: Role) -> Result<(), OperationError> {
        let Operator { name, role, issued_unix_ms, us_person } = operator;
        if let Some(revocation) = lock(&self.queue).revocations().covering(name, *issued_unix_ms) {
            return Err(OperationError::Refused(format!(
                "the certificate of {name} was revoked by {} at {}: ask for one issued after that time",
                revocation.by,
                time_text(revocation.until_unix_ms)
            )));
        }
        if !us_person && *role != Role::Monitor && self.admits_us_persons_only() {
            return Err(OperationError::Refused(format!(
                "the certificate of {name} is not marked as a US person's, which [admin] us_persons_only requires: use one from `holdfast pki operator NAME --us-person`"
            )));
        }
        if *role < needed || needed == Role::Logs && matches!(role, Role::Read | Role::Queue) {
            return Err(OperationError::Refused(format!(
                "{name} has the role {role}, and this command needs the role {needed}: use another --identity"
            )));
        }
        Ok(())
    }

    /// Returns this node's copy of the audit log.
    pub fn audit_trail(&self) -> AuditTrail {
        // The spool is read first, because events move from there to the chain.
        let spooled = self.audit.spooled();
        AuditTrail { records: lock(&self.queue).audit_log().records().iter().cloned().collect(), spooled }
    }

    /// Returns the revocations, ordered by name.
    pub fn revocations(&self) -> Vec<Revocation> {
        lock(&self.queue).revocations().all()
    }

    /// Revokes all certificates issued to `name` so far, by the caller's clock or this node's.
    ///
    /// # Errors
    /// If `by` would be locked out, or the revocation is not committed.
    pub async fn revoke_operator(
        &self,
        name: &str,
        caller_unix_ms: u64,
        by: &Operator,
    ) -> Result<Revoked, OperationError> {
        let name = parse_name(name).map_err(OperationError::Invalid)?;
        if name == by.name {
            return Err(OperationError::Refused(format!(
                "{name} is your own name, and may be the last admin: issue another with `holdfast pki operator \
                 NAME --role admin`, and revoke with that --identity"
            )));
        }
        // An older leader would append a command that it cannot read, and stop.
        if lock(&self.queue).level() < feature_level::AUDIT {
            return Err(OperationError::LevelTooLow("revocations"));
        }
        let has_acted = self.audit_trail().records.iter().any(|record| record.event.operator == name);
        let until_unix_ms = unix_ms().max(caller_unix_ms);
        let revocation =
            Revocation { name, until_unix_ms, by: by.name.clone(), by_issued_unix_ms: by.issued_unix_ms };
        let (result, index) =
            self.propose(Command::Revoke { revocation: revocation.clone() }, Fence::Any).await?;
        match result {
            Some(CommandResult::Done) => {
                Ok(Revoked { revocation, has_acted, pending_nodes: self.members_behind(index).await })
            }
            Some(CommandResult::Conflict) => {
                Err(OperationError::Conflict("your own certificate was revoked meanwhile".into()))
            }
            Some(CommandResult::NoRoom) => Err(OperationError::Refused(format!(
                "{REVOCATIONS_MAX} names are revoked, which is the limit: replace the authority instead"
            ))),
            result => Err(OperationError::Refused(format!("not done: {result:?}"))),
        }
    }

    /// Waits for the reachable members to apply entry `index`, and returns those that have not.
    async fn members_behind(&self, index: LogIndex) -> Vec<u64> {
        let deadline = clock::after(APPLY_TIMEOUT);
        loop {
            let mut behind = self.cluster.report().await.nodes;
            behind.retain(|_, (_, report)| {
                report.as_ref().is_none_or(|report| report.applied_index < Some(index.0))
            });
            if behind.values().all(|(_, report)| report.is_none()) || clock::now() > deadline {
                return behind.into_keys().collect();
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}

/// Formats a time as RFC 3339, in UTC and whole seconds.
pub fn time_text(unix_ms: u64) -> String {
    DateTime::from_timestamp_millis(unix_ms as i64)
        .unwrap_or_default()
        .to_rfc3339_opts(SecondsFormat::Secs, true)
}
