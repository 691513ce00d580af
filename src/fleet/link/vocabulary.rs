//! Pure. The types in which the users of the link speak to it.

use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use holdfast_core::queue::fleet::ClusterNumber;
use serde::{Deserialize, Serialize};

/// A kind of call. Each has its own connections, so that none waits behind another.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Service {
    /// Reports and leases.
    Report,
    /// Copies for which a client waits.
    Copy,
    /// Changed rows and drops.
    Sync,
    /// Copies for which nobody waits.
    Bulk,
    /// The journal of settings.
    Settings,
    /// Requests of operators and of the panel.
    Control,
    /// A handshake without calls.
    Probe,
}

/// An authenticated node of another cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Caller {
    /// The node's cluster.
    pub cluster: ClusterNumber,
    /// The node's id within its cluster.
    pub node: u64,
}

/// Answers the calls of one service. Its future runs to its end, in a task of its own.
pub type Handler = Arc<dyn Fn(Caller, Bytes) -> BoxFuture<'static, Bytes> + Send + Sync>;

/// The reason why a call has no answer.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum LinkError {
    /// No connection was made, it ended, or it has no room.
    #[error("{0}")]
    Unreachable(String),
    /// The call's time ran out.
    #[error("no answer in time")]
    Timeout,
    /// The other cluster says that this one was removed from the fleet.
    #[error("this cluster was removed from the fleet")]
    Removed,
    /// The other cluster is in no fleet.
    #[error("refused: {0}")]
    NoFleet(String),
    /// One side does not accept the other, or the call.
    #[error("refused: {0}")]
    Refused(String),
}
