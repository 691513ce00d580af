//! The connections that this node holds for other clusters.

use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, Mutex, OnceLock, Weak};
use std::time::{Duration, Instant};

use holdfast_base::clock;
use holdfast_base::sync::lock;
use holdfast_cluster::net::Stream;
use tokio::io::{ReadHalf, WriteHalf};

/// Time without a call after which a connection is closed.
const IDLE_MAX: Duration = Duration::from_secs(60);

type Halves = (tokio::sync::Mutex<ReadHalf<Stream>>, tokio::sync::Mutex<WriteHalf<Stream>>);

/// This node's part in tunnels. `O` is the `Operations` that hold it.
pub struct Tunnels<O> {
    /// The connections of other clusters, each with the time of its last call.
    pub(super) held: Mutex<BTreeMap<u64, (Arc<Halves>, Instant)>>,
    /// Lets this node's tunnels outlive the request that opens them.
    pub(super) operations: OnceLock<Weak<O>>,
}

impl<O> Tunnels<O> {
    /// Closes the connections whose callers have gone.
    pub(super) fn close_idle(&self) {
        lock(&self.held).retain(|_, (_, called)| clock::now() < *called + IDLE_MAX);
    }

    pub(super) fn get(&self, id: u64) -> io::Result<Arc<Halves>> {
        let mut held = lock(&self.held);
        let (halves, called) = held.get_mut(&id).ok_or(io::ErrorKind::NotConnected)?;
        *called = clock::now();
        Ok(halves.clone())
    }
}

impl<O> Default for Tunnels<O> {
    fn default() -> Self {
        Tunnels { held: Mutex::default(), operations: OnceLock::new() }
    }
}
