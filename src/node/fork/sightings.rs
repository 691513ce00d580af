//! Records each machine with another history, so that the check fails until its mail is saved.

use std::sync::Arc;
use std::time::Duration;

use holdfast_base::clock;
use holdfast_cluster::{Bytes, Cluster, Fence};
use holdfast_core::queue::Command;
use holdfast_core::queue::tables::forks::{ForkReport, ForkStep};
use holdfast_relay::receive::intake::Intake;

/// Time for one record. After a failure, the next meeting with that machine brings another sighting.
const PROPOSE_TIMEOUT: Duration = Duration::from_secs(2);

pub(super) async fn record(cluster: Cluster, intake: Arc<Intake>) {
    loop {
        for (node, term) in cluster.sightings().await {
            if intake.queue().forks().has_unread(node) {
                continue;
            }
            let now = clock::unix_s();
            let report =
                ForkReport { node, parted_by_unix_s: now, reported_unix_s: now, ..ForkReport::default() };
            let command = Command::Fork { step: ForkStep::Report(node, report) }.encode().into();
            let deadline = clock::after(PROPOSE_TIMEOUT);
            drop(cluster.propose(command, Bytes::new(), Fence::Term(term), false, deadline).await);
        }
    }
}
