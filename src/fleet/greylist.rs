//! Shares the greylist: each node forwards the batches that it has committed to the other clusters.
//!
//! A batch has keys and no times, because each cluster dates rows by its own cluster time.
//! Nothing is repeated, and a receiver forwards nothing. A lost batch defers its senders once more.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use holdfast_base::clock;
use holdfast_cluster::Fence;
use holdfast_core::queue::Command;
use holdfast_core::queue::fleet::ClusterNumber;
use holdfast_core::queue::tables::greylist::{GreylistKey, KEYS_PER_COMMAND_MAX};
use tokio::task::JoinSet;

use super::context::{CALL_TIMEOUT, COMMIT_TIMEOUT, FleetContext};
use super::link::Service;
use super::wire::Request;

/// Most batches on their way from this node to one cluster. That cluster misses any further one.
const BATCHES_MAX: usize = 16;

/// Sends a node's batches to the other clusters. Dropping it ends the open calls.
pub struct GreylistForwarder {
    context: Arc<FleetContext>,
    calls: BTreeMap<ClusterNumber, JoinSet<()>>,
}

impl GreylistForwarder {
    pub(super) fn new(context: Arc<FleetContext>) -> GreylistForwarder {
        GreylistForwarder { context, calls: BTreeMap::new() }
    }

    /// Starts one call to each other cluster, and waits for none. Does nothing outside a fleet.
    pub fn forward(&mut self, triplets: Vec<GreylistKey>, networks: Vec<GreylistKey>) {
        let others = self.context.others();
        self.calls.retain(|cluster, _| others.contains(cluster));
        let request = Request::Greylist { triplets, networks }.encode(&[]);
        for other in others {
            let calls = self.calls.entry(other).or_default();
            while calls.try_join_next().is_some() {}
            if calls.len() >= BATCHES_MAX {
                continue;
            }
            let context = self.context.clone();
            let request = request.clone();
            calls.spawn(async move {
                if let Err(why) = context.ask((other, 0), Service::Bulk, request, CALL_TIMEOUT).await {
                    let cluster = context.name_of(other);
                    tracing::debug!(cluster, why, "fleet: a batch of the greylist was not taken");
                }
            });
        }
    }
}

/// Commits another cluster's batch, on any node.
pub(super) async fn learn(
    context: &FleetContext,
    triplets: Vec<GreylistKey>,
    networks: Vec<GreylistKey>,
) -> Result<(), String> {
    if triplets.len().max(networks.len()) > KEYS_PER_COMMAND_MAX {
        return Err("the batch has too many keys".into());
    }
    let command = Command::Greylist { triplets, networks }.encode().into();
    let deadline = clock::after(COMMIT_TIMEOUT);
    let proposed = context.cluster.propose(command, Bytes::new(), Fence::Any, false, deadline).await;
    proposed.map(drop).map_err(|error| error.to_string())
}
