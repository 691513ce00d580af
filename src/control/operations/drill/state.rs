//! A node's unreplicated drill state, and the channel to the task that causes faults.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::time::Duration;

use holdfast_base::config::{Config, ListenerTls, OutboundTls};
use serde::{Deserialize, Serialize};
use tokio::sync::{Mutex, mpsc, oneshot};

/// A fault that a node can inflict on itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Fault {
    /// Loses all memory and connections at once, and stays down.
    Crash,
    /// Is stopped by SIGSTOP.
    Freeze,
    /// Discards all traffic from and to its peers.
    Isolate,
    /// Reports no free disk space.
    FullDisk,
    /// Stops as on SIGTERM, and starts again.
    Restart,
    /// Takes a second for each sync of its log.
    SlowDisk,
    /// Discards the traffic of connections that its peers make to it.
    OneWayLink,
}

impl Fault {
    /// Returns the fault's name in logs.
    pub fn word(self) -> &'static str {
        match self {
            Fault::Crash => "crash",
            Fault::Freeze => "freeze",
            Fault::Isolate => "isolate",
            Fault::FullDisk => "full-disk",
            Fault::Restart => "restart",
            Fault::SlowDisk => "slow-disk",
            Fault::OneWayLink => "one-way-link",
        }
    }
}

/// A request to the task that causes faults.
#[derive(Clone, Copy, Debug)]
pub enum FaultAction {
    /// Checks that the sink is reachable and that the fault, if any, is possible.
    Check(Option<Fault>),
    /// Opens the lifeline. The fault begins at its first beat and lasts this long at most.
    Arm(Fault, Duration),
}

/// An order to the node to cause a fault.
pub struct FaultOrder {
    /// The fault.
    pub action: FaultAction,
    /// The address of the drill's sink.
    pub sink: SocketAddr,
    /// The drill's mailbox, by which the sink recognises the node.
    pub mailbox: String,
    /// Receives the outcome.
    pub answer: oneshot::Sender<Result<(), String>>,
}

/// The drill state of one node.
pub struct DrillState {
    /// Set by each poll of the running drill, and cleared by the cleanup task.
    pub(super) is_heard: AtomicBool,
    /// The ledger's count of adopted messages when this node last knew of no drill.
    pub(super) adopted_before: AtomicU64,
    /// True while the node keeps up a fault.
    pub has_fault: AtomicBool,
    pub(super) orders: mpsc::Sender<FaultOrder>,
    /// The orders, which the node takes.
    pub incoming_orders: Mutex<mpsc::Receiver<FaultOrder>>,
    /// The data directory; locked during a search.
    pub(super) data_dir: Arc<Mutex<PathBuf>>,
    /// The first listener that a drill's clients can use.
    pub(super) smtp: Option<SocketAddr>,
    pub(super) erase_within: Duration,
}

impl DrillState {
    /// Creates the state of a node that is in no drill.
    pub fn new(config: &Config) -> DrillState {
        let (orders, incoming_orders) = mpsc::channel(1);
        let open = config.smtp.listener.iter().filter(|listener| {
            listener.tls != ListenerTls::Implicit
                && listener.users.is_none()
                && listener.outbound_tls != OutboundTls::Require
        });
        let usable = config.smtp.listen.iter().copied().chain(open.map(|listener| listener.address));
        DrillState {
            is_heard: AtomicBool::new(false),
            adopted_before: AtomicU64::new(0),
            has_fault: AtomicBool::new(false),
            orders,
            incoming_orders: Mutex::new(incoming_orders),
            data_dir: Arc::new(Mutex::new(config.node.data_dir.clone())),
            smtp: usable.min_by_key(|address| address.ip().is_loopback()),
            erase_within: config.queue.erase_within.0,
        }
    }
}
