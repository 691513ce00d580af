//! The parts of a node that operations use, and the steps that several operations share.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::future::BoxFuture;
use holdfast_base::background::Background;
use holdfast_base::clock;
use holdfast_base::reloadable::Reloadable;
use holdfast_base::sync::lock;
use holdfast_cluster::{Bytes, Cluster, Fence, LogIndex, ProposeError};
use holdfast_core::queue::Queue;
use holdfast_core::queue::answer::CommandResult;
use holdfast_core::queue::command::Command;
use holdfast_core::queue::message::{Recipient, TlsRequest};
use holdfast_core::smtp::address::Mailbox;
use holdfast_events::trace::journal::Journal;
use holdfast_events::trace::signature::Signer;
use holdfast_fleet::Fleet;
use holdfast_fleet::settings::SharedSettings;
use holdfast_fleet::settings::confirm::NotPrimary;
use holdfast_relay::deliver::engine::DeliveryEngine;
use holdfast_relay::deliver::host::next_hop::{NextHop, next_hop_for};
use holdfast_relay::receive::handles::Handles;
use holdfast_relay::receive::not_accepting::Readiness;

use super::audit_recorder::AuditRecorder;
use super::drill::state::DrillState;
use super::error::OperationError;
use super::node_file_facts::NodeFileFacts;
use super::pki::PkiHandle;
use super::steering::Steering;

/// Time for an operator's change to be committed.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(15);

/// Time for a fleet's primary to get its lease, and for an heir to become the primary.
pub(super) const LEASE_TIMEOUT: Duration = Duration::from_secs(5);
/// Time for a second datacenter to take a change.
pub(super) const CONFIRM_TIMEOUT: Duration = Duration::from_secs(15);

/// The entry point of all operations on one node.
pub struct Operations {
    /// This node's background jobs.
    pub background: Background,
    /// The cluster.
    pub cluster: Cluster,
    /// The queue.
    pub queue: Arc<Mutex<Queue>>,
    /// The writer of the audit log.
    pub audit: Arc<AuditRecorder>,
    /// Delivery.
    pub delivery: Arc<DeliveryEngine>,
    /// Fleet, health, scanners and model.
    pub handles: Handles,
    /// Knows why no mail is taken.
    pub readiness: Readiness,
    /// Held by [`Operations::set_route`] from its read to its commit.
    pub route_set_lock: tokio::sync::Mutex<()>,
    /// Held while this cluster's mail is handed to another datacenter.
    pub drain_lock: tokio::sync::Mutex<()>,
    /// This node's certificates.
    pub pki: PkiHandle,
    /// This node's part in steering.
    pub steering: Arc<Steering>,
    /// This node's part in drills.
    pub drill: DrillState,
    /// The cluster's id.
    pub cluster_id: String,
    /// The commit from which the program was built.
    pub commit: &'static str,
    /// The node file's facts, as of the last reload.
    pub facts: Arc<Reloadable<NodeFileFacts>>,
    /// This node's trace journal.
    pub journal: Arc<Journal>,
    /// The log stores that call this node.
    pub stores: super::log_stores::link::StoreLinks,
    /// This node's part in tunnels between datacenters.
    pub tunnels: super::tunnel_state::Tunnels<Operations>,
    /// The seconds in which this node took mail.
    pub uptime: Mutex<holdfast_events::trace::uptime::Uptime>,
    /// The wrapping key, if the last look found that no DKIM key needs another of this node's.
    pub sole_wrapping_key: Mutex<Option<holdfast_storage::encryption::KeyId>>,
    /// The hour, and the operators' reads that were journaled in it.
    pub looks: Mutex<(u64, std::collections::BTreeSet<holdfast_events::trace::look::Look>)>,
    /// The identity that signs receipts, as of the last reload.
    pub signer: Reloadable<Signer>,
}

/// Receives the items of a long result as an operation produces them.
pub trait Sink<T>: Sync {
    /// Takes one item. Waiting here pauses the operation, and an error ends it.
    fn send(&self, item: T) -> BoxFuture<'_, Result<(), OperationError>>;
}

impl Operations {
    /// Returns this node's part in a fleet.
    pub fn fleet(&self) -> &Fleet {
        &self.handles.fleet
    }

    /// Returns this node's part in the settings of a fleet.
    pub fn shared_settings(&self) -> &SharedSettings {
        &self.handles.shared_settings
    }

    pub(super) fn require_leader(&self) -> Result<(), OperationError> {
        self.cluster.leading().map(drop).ok_or(OperationError::NotLeader)
    }

    /// Proposes a command. Returns the queue's result and the entry's index, which is 0 if refused.
    pub(crate) fn propose(
        &self,
        command: Command,
        fence: Fence,
    ) -> BoxFuture<'_, Result<(Option<CommandResult>, LogIndex), OperationError>> {
        Box::pin(async move {
            let is_shared = lock(&self.queue).changes_shared_settings(&command);
            if is_shared {
                self.shared_settings().wait_as_primary(LEASE_TIMEOUT).await?;
            }
            let deadline = clock::after(COMMIT_TIMEOUT);
            match self.cluster.propose(command.encode().into(), Bytes::new(), fence, false, deadline).await {
                Ok(proposed) => match CommandResult::decode(&proposed.outcome) {
                    Some(CommandResult::Restoring) => Err(restoring()),
                    Some(CommandResult::NotPrimary) => Err(NotPrimary::Moving.into()),
                    // Replicas copy a restored state only once it is whole, and its file outlasts a fire.
                    Some(CommandResult::Done) if is_shared && !matches!(command, Command::Restore { .. }) => {
                        confirm(&self.cluster, self.shared_settings(), proposed.at.index).await?;
                        Ok((Some(CommandResult::Done), proposed.at.index))
                    }
                    result => Ok((result, proposed.at.index)),
                },
                Err(ProposeError::Refused { outcome, .. }) => {
                    Ok((CommandResult::decode(&outcome), LogIndex(0)))
                }
                Err(e) => Err(e.into()),
            }
        })
    }
}

/// Waits until the change of settings in entry `index` survives this datacenter, if it is in a fleet.
pub(super) async fn confirm(
    cluster: &Cluster,
    settings: &SharedSettings,
    index: LogIndex,
) -> Result<(), OperationError> {
    let is_applied =
        tokio::time::timeout(CONFIRM_TIMEOUT, cluster.wait_until_applied(index.0 + 1)).await.is_ok();
    (is_applied && settings.confirm(CONFIRM_TIMEOUT).await).ok_or_else(|| {
        let why = "no second datacenter has confirmed the change, so it is lost if another becomes the primary: \
                   see `holdfast fleet status`, and look again";
        OperationError::OutcomeUnknown(why.into())
    })
}

/// Returns the refusal of anything that an unfinished restore forbids.
pub(super) fn restoring() -> OperationError {
    OperationError::Refused("a restore is unfinished; wait for it, or run `holdfast restore` again".into())
}

/// Returns the next hop of ordinary mail to `domain`.
pub(super) fn next_hop(queue: &Queue, domain: &str) -> Option<NextHop> {
    next_hop_for(queue, &Recipient::new(postmaster_of(domain).ok()?, true), TlsRequest::None)
}

/// Returns the postmaster of `domain`, which has the domain in the queue's normal form.
pub(crate) fn postmaster_of(domain: &str) -> Result<Mailbox, OperationError> {
    Mailbox::parse_international(&format!("postmaster@{domain}"))
        .map_err(|_| OperationError::Invalid(format!("`{domain}` is no domain")))
}
