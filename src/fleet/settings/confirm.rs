//! The steps around a change of settings: the primary's lease before it, a second datacenter after
//! it, and the way of a replica's records to the primary.
//!
//! The answer waits until a second datacenter has the change. So a confirmed change or login
//! survives the loss of the primary, and no TOTP code works twice. If none has it after 15 s, a
//! command exits with 3, and the panel answers 503.
//!
//! A primary that reaches no other cluster changes nothing, except in a fleet of two once it stands
//! alone, and after `fleet take-over --force`. It then confirms changes that no other cluster has,
//! and logs each.
//!
//! While the primary is away, a command that reads settings shows the copy in the cluster that it
//! asks. One that changes them exits with 1, and changes nothing.

use std::time::{Duration, Instant};

use aws_lc_rs::digest::{SHA256, digest};
use futures_util::future::{BoxFuture, select_ok, try_join_all};
use holdfast_base::clock;
use holdfast_base::sync::lock;
use holdfast_core::queue::Queue;
use holdfast_core::queue::fleet::ClusterNumber;
use holdfast_core::queue::record_change::RecordWrite;
use holdfast_core::queue::shared_settings::position::Position;
use holdfast_storage::codec;

use super::messages::{Answer, Ask};
use super::state::SharedSettings;
use super::{roles, settings_lease};
use crate::link::Service;

/// Time for which a node holds a call that waits for a change.
pub(super) const HOLD_MAX: Duration = Duration::from_secs(2);
/// Time for an answer of up to two megabytes, including [`HOLD_MAX`].
const CALL_TIMEOUT: Duration = Duration::from_secs(10);
/// Time for a replica to catch up while an operator waits.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(4);
/// Pause before the next attempt.
const RETRY_PAUSE: Duration = Duration::from_millis(100);
/// Pause between two looks at a queue that keeps changing, because each takes its lock.
const LOOK_PAUSE: Duration = Duration::from_millis(5);

/// The reason why a node neither reads nor changes the fleet's settings for anybody.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NotPrimary {
    /// The named cluster is the primary.
    #[error("this cluster is a replica, and only the primary, {0}, changes settings")]
    Replica(String),
    /// The primary's epoch is closed, and its heir has not followed yet.
    #[error("the fleet is changing its primary: try again shortly, or see `holdfast fleet status`")]
    Moving,
    /// The named clusters may have chosen another primary.
    #[error(
        "the primary has no word from {0}, so it changes no settings: see `holdfast fleet status`, and take \
         over a datacenter that is lost"
    )]
    NoLease(String),
}

/// Records that a replica wants written, with the values on which they rely.
pub struct ForwardedWrites(Ask);

/// Returns the digest of a record's value, which is the same in every cluster.
pub(super) fn value_digest(queue: &Queue, key: &str) -> Option<Vec<u8>> {
    queue.records().get(key).map(|record| digest(&SHA256, &record.value).as_ref().to_vec())
}

impl ForwardedWrites {
    /// Takes the writes of a transaction on `queue` that read the records `seen`.
    pub fn new(queue: &Queue, seen: Vec<String>, writes: Vec<RecordWrite>) -> ForwardedWrites {
        let seen = seen.into_iter().map(|key| (value_digest(queue, &key), key)).map(|(sum, key)| (key, sum));
        ForwardedWrites(Ask::Write { seen: seen.collect(), writes })
    }
}

impl SharedSettings {
    /// Calls a cluster, or one of its nodes. A refusal is an error.
    pub(super) fn ask<'a>(
        &'a self,
        cluster: ClusterNumber,
        node: Option<u64>,
        ask: &'a Ask,
    ) -> BoxFuture<'a, Result<Answer, String>> {
        Box::pin(async move {
            let request = codec::encode(ask).into();
            let answer = match node {
                Some(node) => {
                    self.fleet.link().call(cluster, node, Service::Settings, request, CALL_TIMEOUT).await
                }
                None => self.fleet.call(cluster, Service::Settings, request, CALL_TIMEOUT).await,
            };
            let newer =
                |_| "it has settings that this version does not know: upgrade this cluster".to_string();
            match codec::decode("answer", &answer.map_err(|why| why.to_string())?).map_err(newer)? {
                Answer::Refused(why) => Err(why),
                answer => Ok(answer),
            }
        })
    }

    /// Waits until `holds` is true of this node's queue. Returns false at `deadline`.
    pub(super) async fn wait_for_queue(
        &self,
        deadline: Instant,
        holds: &(dyn Fn(&Queue) -> bool + Sync),
    ) -> bool {
        let mut applied = self.cluster.applied();
        loop {
            applied.mark_unchanged();
            if holds(&lock(&self.queue)) {
                return true;
            }
            tokio::time::sleep(LOOK_PAUSE).await;
            let left = deadline.saturating_duration_since(clock::now());
            if left.is_zero() || !matches!(tokio::time::timeout(left, applied.changed()).await, Ok(Ok(()))) {
                return false;
            }
        }
    }

    /// Checks that this node may read and change the settings for others. Outside a fleet it may.
    ///
    /// # Errors
    /// See [`NotPrimary`].
    pub fn check_primary(&self) -> Result<(), NotPrimary> {
        let lease = self.lease();
        let queue = lock(&self.queue);
        let Some(fleet) = queue.fleet() else { return Ok(()) };
        let name = |number| fleet.roster.name_of(number).to_string();
        match roles::ruling(fleet) {
            None => Err(NotPrimary::Moving),
            Some(primacy) if primacy.cluster != fleet.own => Err(NotPrimary::Replica(name(primacy.cluster))),
            Some(_) if settings_lease::has_lease(&queue, lease) || roles::confirms_alone(fleet) => Ok(()),
            Some(_) => Err(NotPrimary::NoLease(
                Vec::from_iter(roles::partners(fleet).into_iter().map(name)).join(" or "),
            )),
        }
    }

    /// As [`SharedSettings::check_primary`], but waits up to `timeout` for a primary's lease.
    ///
    /// # Errors
    /// See [`NotPrimary`].
    pub async fn wait_as_primary(&self, timeout: Duration) -> Result<(), NotPrimary> {
        let deadline = clock::after(timeout);
        loop {
            match self.check_primary() {
                Err(NotPrimary::NoLease(_)) if clock::now() < deadline => {
                    tokio::time::sleep(RETRY_PAUSE).await
                }
                checked => return checked,
            }
        }
    }

    /// Waits until a second datacenter has every change that this node has applied as the primary.
    /// Returns false after `timeout`: the changes may then be lost with this cluster.
    pub fn confirm(&self, timeout: Duration) -> BoxFuture<'_, bool> {
        let confirmed = async move {
            let (head, own) = {
                let queue = lock(&self.queue);
                (queue.settings_journal().head(), queue.fleet().map(|fleet| fleet.own))
            };
            let Some(head) = head.filter(|head| Some(head.primacy.cluster) == own) else {
                return own.is_none();
            };
            let ask = Ask::Confirm(head);
            loop {
                let known =
                    lock(&self.queue).fleet().map(|it| (roles::partners(it), roles::confirms_alone(it)));
                let Some((partners, is_alone)) = known else { return false };
                if is_alone && !partners.is_empty() {
                    tracing::warn!(serial = head.serial, "a change of settings is in this datacenter only");
                }
                let calls = Vec::from_iter(partners.into_iter().map(|it| self.ask(it, None, &ask)));
                if is_alone || !calls.is_empty() && select_ok(calls).await.is_ok() {
                    return true;
                }
                tokio::time::sleep(RETRY_PAUSE).await;
            }
        };
        Box::pin(async move { tokio::time::timeout(timeout, confirmed).await.unwrap_or(false) })
    }

    /// True if every other cluster, lost ones included, follows this one and has all that it has applied.
    pub fn are_everywhere(&self) -> BoxFuture<'_, bool> {
        Box::pin(async move {
            let (head, others) = {
                let queue = lock(&self.queue);
                (queue.settings_journal().head(), queue.fleet().map(|it| it.others()).unwrap_or_default())
            };
            let Some(ask) = head.map(Ask::Confirm) else { return others.is_empty() };
            try_join_all(others.into_iter().map(|it| self.ask(it, None, &ask))).await.is_ok()
        })
    }

    /// Waits until this node has passed `position`, if there is one. Returns false after `timeout`.
    pub async fn reach(&self, position: Option<Position>, timeout: Duration) -> bool {
        let has_it =
            |queue: &Queue| position.is_none_or(|it| queue.settings_journal().history().includes(it));
        self.wait_for_queue(clock::after(timeout), &has_it).await
    }

    /// Waits a few seconds until this node of a replica has the primary's changes from before the call.
    /// Returns false if it does not. On the primary, and outside a fleet, it returns true at once.
    pub fn catch_up_with_primary(&self) -> BoxFuture<'_, bool> {
        let caught_up = async move {
            let primacy = match lock(&self.queue).fleet() {
                Some(fleet) if !fleet.is_primary() => roles::ruling(fleet),
                _ => return true,
            };
            let Some(primacy) = primacy else { return false };
            match self.ask(primacy.cluster, None, &Ask::Head).await {
                Ok(Answer::Head(head)) => self.reach(head, CATCH_UP_TIMEOUT).await,
                _ => false,
            }
        };
        Box::pin(async move { tokio::time::timeout(CATCH_UP_TIMEOUT, caught_up).await.unwrap_or(false) })
    }

    /// Has the primary write a replica's records, and waits until this node has them.
    ///
    /// Returns false if a record has changed meanwhile, and `None` if the outcome is unknown.
    pub async fn forward_writes(&self, writes: ForwardedWrites, deadline: Instant) -> Option<bool> {
        let primacy = lock(&self.queue).fleet().and_then(roles::ruling)?;
        // No delivery waits for a primary that is away.
        let lease = self.lease();
        if !settings_lease::has_lease(&lock(&self.queue), lease) {
            return None;
        }
        let call = self.ask(primacy.cluster, None, &writes.0);
        let left = deadline - clock::now();
        match tokio::time::timeout(left, call).await.ok()?.ok()? {
            Answer::Written(position) => {
                self.wait_for_queue(deadline, &|queue| queue.settings_journal().history().includes(position))
                    .await;
                Some(true)
            }
            _ => {
                // The change that won is on its way here.
                tokio::time::sleep(RETRY_PAUSE).await;
                Some(false)
            }
        }
    }
}
