//! The facts that a drill reads from the nodes before, during and after its fault.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::LazyLock;
use std::sync::atomic::Ordering;

use holdfast_base::sync::lock;
use holdfast_core::queue::drill_domain;
use holdfast_core::queue::ledger::Ledger;
use serde::{Deserialize, Serialize};

use crate::operations::context::Operations;
use crate::operations::error::OperationError;
pub use crate::operations::problems::name_nodes;
use crate::operations::succession::QUORUM_AGE_MAX;

#[expect(clippy::disallowed_methods, reason = "the kernel offers the boot id only as a file")]
static BOOT_ID: LazyLock<Option<String>> =
    LazyLock::new(|| std::fs::read_to_string("/proc/sys/kernel/random/boot_id").ok());

/// One node's own state.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct NodeView {
    /// True if the node leads and may deliver.
    pub leads: bool,
    /// True if the node has recently heard of a quorum.
    pub has_quorum: bool,
    /// The Raft term.
    pub term: u64,
    /// The last applied log index.
    pub applied: u64,
    /// The reason why the node refuses mail, if it does.
    pub why_not: Option<String>,
    /// Number of starts on this data directory.
    pub starts: u64,
    /// The kernel's id for this boot of the machine.
    pub boot_id: Option<String>,
    /// The node's copy of the ledger.
    pub ledger: Option<Ledger>,
    /// Messages in the queue, read together with `ledger`.
    pub waiting: u64,
    /// True if the node is certain that the asking drill has no route.
    pub has_ended: bool,
    /// The listener for the drill's clients.
    pub smtp: Option<SocketAddr>,
    /// The value of `[queue] erase_within`.
    pub erase_within_ms: u64,
    /// The most connections to destinations that it had at one time during the drill.
    #[serde(default)]
    pub connections: u64,
    /// True while it keeps up a fault that leaves it running.
    #[serde(default)]
    pub has_fault: bool,
}

/// The members as one node sees them.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Survey {
    /// The cluster's id.
    pub cluster: String,
    /// The leader, if there is one.
    pub leader: Option<u64>,
    /// All members.
    pub members: Vec<DrillMember>,
    /// The members that do not answer their peers.
    pub unreachable: BTreeSet<u64>,
}

/// A member's admin address and labels.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct DrillMember {
    /// The member's id.
    pub id: u64,
    /// Address of its admin port.
    pub admin: String,
    /// Label of its power feed.
    pub power: String,
    /// Label of its network.
    pub network: String,
}

impl Operations {
    /// Returns this node's state without asking a peer. The running drill's secret keeps it alive.
    pub fn poll_drill(&self, secret: &str) -> NodeView {
        // Read first: with a permit, the node has applied everything that was committed.
        let is_certain = self.cluster.permit().is_some();
        let is_running = self.drill_sink(secret).is_some();
        self.drill.is_heard.fetch_or(is_running, Ordering::Relaxed);
        let report = self.cluster.own_report();
        let has_quorum = self.cluster.quorum_age() < QUORUM_AGE_MAX;
        let (ledger, waiting) = {
            let queue = lock(&self.queue);
            (queue.ledger(), queue.totals().messages as u64)
        };
        NodeView {
            leads: is_certain,
            has_quorum,
            term: report.term,
            applied: report.applied_index.unwrap_or(0),
            why_not: self.readiness.why_not().map(|why| why.text().into()),
            starts: self.cluster.starts(),
            boot_id: BOOT_ID.clone(),
            ledger,
            waiting,
            has_ended: is_certain && !is_running,
            smtp: self.drill.smtp,
            erase_within_ms: self.drill.erase_within.as_millis() as u64,
            connections: self.delivery.connections_peak() as u64,
            has_fault: self.drill.has_fault.load(Ordering::Relaxed),
        }
    }

    /// Asks all members for a sign of life.
    pub async fn survey(&self) -> Survey {
        let report = self.cluster.report().await;
        let unreachable =
            report.nodes.iter().filter(|(_, (_, node))| node.is_none()).map(|(id, _)| *id).collect();
        let members = report.nodes.into_iter().map(|(id, (member, _))| DrillMember {
            id,
            admin: member.admin,
            power: member.placement.power,
            network: member.placement.network,
        });
        Survey {
            cluster: self.cluster_id.clone(),
            leader: report.leader,
            members: members.collect(),
            unreachable,
        }
    }

    /// Checks that the cluster can bear each of `losses` in turn.
    ///
    /// # Errors
    /// The first loss that it cannot.
    pub async fn check_losses(&self, losses: &[BTreeSet<u64>]) -> Result<(), OperationError> {
        for gone in losses.iter().take(self.cluster.members().len()) {
            let refuse = |why| OperationError::Refused(format!("without {}, {why}", name_nodes(gone)));
            self.cluster.can_do_without(gone).await.map_err(refuse)?;
        }
        Ok(())
    }

    /// Counts a drill's waiting messages. Returns `None` if the drill has ended.
    ///
    /// # Errors
    /// If this node does not lead.
    pub async fn count_drill_mail(&self, secret: &str) -> Result<Option<usize>, OperationError> {
        self.leader_fence().await?;
        let domain = drill_domain::domain(secret);
        let Some(since) = lock(&self.queue).routes().get(&domain).map(|entry| entry.since) else {
            return Ok(None);
        };
        let waiting = self.drill_mail(since).await?.get(&domain).map_or(0, Vec::len);
        Ok(self.drill_sink(secret).map(|_| waiting))
    }
}
