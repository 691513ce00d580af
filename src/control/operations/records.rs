//! Commits changes of records from any node, and brings a node up to date before it reads them.

use std::time::Duration;

use futures_util::future::BoxFuture;
use holdfast_base::clock;
use holdfast_base::sync::lock;
use holdfast_cluster::{Cluster, Fence, LogIndex, PlacementProof, ProposeError};
use holdfast_core::queue::answer::CommandResult;
use holdfast_core::queue::content::digest;
use holdfast_relay::deliver::engine::DeliveryEngine;

use super::context::{LEASE_TIMEOUT, Operations, confirm, restoring};
use super::error::OperationError;
use super::routes::SETTINGS_NEED_UPGRADE;
use holdfast_core::queue::known_ids::ACCEPT_TIMEOUT_MAX_MS;
pub use holdfast_core::queue::notice::Notice;
use holdfast_core::queue::notice::Origin;
pub use holdfast_core::queue::record_change::{ListWrite, RecordChange, RecordWrite, RouteWrite};
use holdfast_core::queue::{Command, MessageId, feature_level};
use holdfast_fleet::settings::confirm::NotPrimary;
use holdfast_relay::receive::accept_log::log_notice;
use holdfast_relay::receive::intake::Intake;

/// Time for a change to be committed, and for its notice to be placed.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(15);
/// Time for this node to catch up with the leader. It outlasts an election.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(8);
const LEVEL_TOO_LOW: OperationError = OperationError::LevelTooLow("the panel and its API");

// The queue must remember a change for as long as its proposal is repeated.
const _: () = assert!(COMMIT_TIMEOUT.as_millis() <= ACCEPT_TIMEOUT_MAX_MS as u128);

/// A change that took effect.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Committed {
    /// Its log entry: the new version of each record, route and list that it wrote.
    pub index: LogIndex,
    /// The queue id of its notice.
    pub message_id: Option<MessageId>,
    /// The nodes that placed the notice; empty without a notice, or if placement is unconfirmed.
    pub stored_on: Vec<u64>,
}

impl Operations {
    /// Commits `change` at most once, and waits until this node has applied it, or its failure.
    ///
    /// # Errors
    /// [`OperationError::Conflict`] if a condition no longer holds. Every error except
    /// [`OperationError::OutcomeUnknown`] means that nothing is changed or sent.
    pub fn commit_records(&self, change: RecordChange) -> BoxFuture<'_, Result<Committed, OperationError>> {
        Box::pin(commit(&self.cluster, &self.readiness.intake, &self.delivery, change))
    }

    /// Waits until this node has applied every change that was confirmed before the call.
    ///
    /// # Errors
    /// [`OperationError::Unavailable`] without a quorum, or if this node is far behind.
    /// [`OperationError::Restoring`] during a restore.
    /// [`OperationError::NoPrimary`] in a fleet, except on a primary with its lease.
    pub fn read_barrier(&self) -> BoxFuture<'_, Result<(), OperationError>> {
        Box::pin(async move {
            self.shared_settings().wait_as_primary(LEASE_TIMEOUT).await?;
            read_barrier(&self.cluster).await?;
            // Half of the records may lack what restricts the other half.
            if lock(&self.queue).is_restoring() { Err(OperationError::Restoring) } else { Ok(()) }
        })
    }
}

pub(super) async fn read_barrier(cluster: &Cluster) -> Result<(), OperationError> {
    if cluster.read_barrier(CATCH_UP_TIMEOUT).await {
        Ok(())
    } else {
        Err(OperationError::Unavailable("this node cannot confirm that it is up to date".into()))
    }
}

/// Implements [`Operations::commit_records`] on the parts that a simulated node has too.
pub async fn commit(
    cluster: &Cluster,
    intake: &Intake,
    delivery: &DeliveryEngine,
    change: RecordChange,
) -> Result<Committed, OperationError> {
    // An outdated node would issue an id that the queue takes for a forgotten one.
    if !intake.is_current() {
        read_barrier(cluster).await?;
    }
    // Checked here too: an older leader would append a command it cannot read, and stop.
    if intake.queue().level() < feature_level::RECORDS {
        return Err(LEVEL_TOO_LOW);
    }
    if change.notice.as_ref().is_some_and(|notice| notice.recipient.domain().starts_with('[')) {
        return Err(OperationError::Invalid("a mail address needs a domain name, not an IP address".into()));
    }
    let id = intake.new_id();
    let unix_s = clock::unix_s();
    let config = delivery.config();
    let hostname = &config.settings.hostname;
    let date = clock::rfc5322(unix_s);
    let (mut change, mut body) = change.into_entry(id, &Origin { hostname, unix_s, date: &date });
    if let Some((_, size)) = &mut change.notice
        && let Some(Ok(key)) = delivery.signing_key()
    {
        key.sign(&mut body);
        *size = body.len() as u64;
    }
    if let Some((envelope, _)) = &mut change.notice {
        intake.queue().bind_content(envelope, vec![digest(&body)]);
    }
    change.check().map_err(OperationError::Invalid)?;
    let notice = change.notice.clone();
    let created = clock::wall();
    let command = Command::Records { change };
    if !intake.queue().allows(&command) {
        return Err(SETTINGS_NEED_UPGRADE);
    }
    let is_shared = intake.queue().changes_shared_settings(&command);
    if is_shared {
        intake.handles.shared_settings.wait_as_primary(LEASE_TIMEOUT).await?;
    }
    let (result, proof) = match propose(cluster, command, body).await {
        // The answer or the placement may be missing although this node has applied the change.
        Err(unknown @ OperationError::OutcomeUnknown(_)) => {
            (Some(intake.queue().change_result(id).ok_or(unknown)?), None)
        }
        answer => answer?,
    };
    let index = committed_index(result)?;
    if let Some(notice) = &notice {
        log_notice(delivery.log(), created, id, hostname, notice, proof.as_ref());
    }
    if is_shared {
        confirm(cluster, &intake.handles.shared_settings, index).await?;
    }
    let stored_on = proof.iter().flat_map(PlacementProof::nodes).map(|(node, _)| node).collect();
    Ok(Committed { index, message_id: notice.map(|_| id), stored_on })
}

/// Proposes a change. Only one with a notice awaits placement, so a quorum suffices to log in.
async fn propose(
    cluster: &Cluster,
    command: Command,
    body: Vec<u8>,
) -> Result<(Option<CommandResult>, Option<PlacementProof>), OperationError> {
    let placed = !body.is_empty();
    let deadline = clock::after(COMMIT_TIMEOUT);
    match cluster.propose(command.encode().into(), body.into(), Fence::Any, placed, deadline).await {
        Ok(proposed) => {
            // The result stands even if this node is cut off now; its next read barrier then fails.
            let applied = cluster.wait_until_applied(proposed.at.index.0 + 1);
            tokio::time::timeout(CATCH_UP_TIMEOUT, applied).await.ok();
            Ok((CommandResult::decode(&proposed.outcome), proposed.proof))
        }
        Err(ProposeError::Refused { outcome, may_be_committed: false }) => {
            Ok((CommandResult::decode(&outcome), None))
        }
        Err(ProposeError::Refused { .. }) => Err(ProposeError::OutcomeUnknown.into()),
        Err(ProposeError::TooLarge) => {
            Err(OperationError::Invalid("the change is too large: make it in smaller steps".into()))
        }
        Err(error) => Err(error.into()),
    }
}

fn committed_index(result: Option<CommandResult>) -> Result<LogIndex, OperationError> {
    Err(match result {
        Some(CommandResult::Recorded(index)) => return Ok(index),
        Some(CommandResult::Conflict) => {
            OperationError::Conflict("somebody else made a change meanwhile: try again".into())
        }
        Some(CommandResult::NoRoom) => OperationError::Refused(
            "the cluster has no room for this change: try again later, or tell its operator".into(),
        ),
        Some(CommandResult::LevelTooLow) => LEVEL_TOO_LOW,
        Some(CommandResult::Restoring) => restoring(),
        Some(CommandResult::NotPrimary) => NotPrimary::Moving.into(),
        _ => ProposeError::OutcomeUnknown.into(),
    })
}
