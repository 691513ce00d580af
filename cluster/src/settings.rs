//! Settings for starting a node, and the errors of a start.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use holdfast_storage::disk::Disk;
use holdfast_storage::{IndexStore, OpenError, Options};

use crate::peer::tls::PeerTls;
use crate::placement::Member;

/// A node's consensus settings.
pub struct ClusterSettings {
    /// The cluster's id, written by `init`.
    pub cluster: String,
    /// This node's id.
    pub id: u64,
    /// Initial members, this node included.
    pub members: BTreeMap<u64, Member>,
    /// The peers' addresses in the node file. Each is tried if the one in the log fails.
    pub file_addresses: BTreeMap<u64, String>,
    /// Settings, by name, in which the initial members must agree.
    pub shared_settings: BTreeMap<String, String>,
    /// Listen address for peers, `HOST:PORT`.
    pub listen: String,
    /// This node's TLS identity.
    pub tls: PeerTls,
    /// The data directory.
    pub disk: Arc<dyn Disk>,
    /// Options of the log.
    pub log: Options,
    /// Storage for the index.
    pub index: Box<dyn IndexStore>,
    /// Disk reserve. With less free space the index is dropped; below half, new bodies are refused.
    pub reserve_bytes: u64,
    /// Shortest and longest election timeout, ms. The lease follows from the longest.
    pub election_ms: (u64, u64),
    /// Heartbeat interval, ms.
    pub heartbeat_ms: u64,
    /// Tells the commands that a follower may apply up to a heartbeat late.
    pub is_routine: fn(&[u8]) -> bool,
    /// Called with the reason when Raft has stopped for good. The node must then exit.
    pub on_fatal: Box<dyn Fn(&str) + Send + Sync>,
    /// Called when this node's history has given way to another. The node must start again at once.
    pub on_fork: Box<dyn Fn() + Send + Sync>,
    /// Entries that a leader keeps for a lagging follower, before it resorts to a snapshot.
    pub keep_entries: u64,
    /// The machine is checkpointed at least this often.
    pub checkpoint_after: Duration,
}

/// The evidence that a node is no longer a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Removal {
    /// `cluster remove` took it out.
    #[error("this node was removed from the cluster, as its leader, node {by}, confirms")]
    Removed {
        /// The leader that said so.
        by: u64,
    },
    /// `cluster recover` dropped it.
    #[error("this node was removed from the cluster by `cluster recover` on node {by}")]
    Dropped {
        /// The survivor.
        by: u64,
    },
    /// An earlier run learned one of the above.
    #[error("this node was removed from the cluster, as the file REMOVED in its data directory records")]
    Recorded,
}

/// Reason why a node cannot start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The data directory.
    #[error(transparent)]
    Open(#[from] OpenError),
    /// The peers' port.
    #[error("[cluster] listen = {address}: {error}; is another process listening there?")]
    Listen {
        /// The address.
        address: String,
        /// The system's answer.
        error: std::io::Error,
    },
    /// The directory is empty, and the others know this node.
    #[error(
        "the data directory is empty, but node {by} knows this node as a member with data: refusing to start. Restore the \
         directory, or remove the node from the cluster and add it under a new id"
    )]
    KnownElsewhere {
        /// The peer that lists this node as a member.
        by: u64,
    },
    /// The node is no longer a member.
    #[error(transparent)]
    Removed(#[from] Removal),
    /// A forced recovery has not finished.
    #[error("`holdfast cluster recover` was interrupted on this node; run it again")]
    UnfinishedRecovery,
    /// The state on disk does not decode, or Raft did not start.
    #[error("{0}")]
    State(String),
}
