//! Replaces a leader that makes no progress, from a thread that shares nothing with delivery.
//!
//! Consensus has its own thread, so a leader whose other threads hang would keep its office.
//!
//! A leader with a quorum is stalled once it has committed no entry, or none of its results, for 15
//! s. If the hand-over fails, it pauses its heartbeats, so that the others elect a leader. The node
//! then shows as unhealthy, and is not chosen again until it makes progress. If all its worker
//! threads hang, systemd's watchdog restarts it after two minutes.

use std::sync::Arc;
use std::time::Duration;

use holdfast_base::background::Background;
use holdfast_base::clock;
use holdfast_cluster::Cluster;
use holdfast_control::operations::succession::{QUORUM_AGE_MAX, successor};
use holdfast_relay::deliver::engine::DeliveryEngine;

/// Time for the transactions that can still end. The next leader may repeat the others (P4).
const DRAIN_TIMEOUT: Duration = Duration::from_secs(3);
const HAND_OVER_TIMEOUT: Duration = Duration::from_secs(10);
/// Time without heartbeats that suffices for an election, and the pause before another such try.
const RESIGNATION_TIME: Duration = Duration::from_secs(5);
const RESIGNATION_PAUSE: Duration = Duration::from_secs(30);

/// Starts the thread, which runs for as long as the process.
pub(super) fn start(
    cluster: Cluster,
    delivery: Arc<DeliveryEngine>,
    background: &Background,
) -> std::io::Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build()?;
    let work = background.vital("watchdog", Box::pin(async move { watch(&cluster, &delivery).await }));
    let watch = move || runtime.block_on(work);
    std::thread::Builder::new().name("watchdog".into()).spawn(watch).map(drop)
}

/// Watches for as long as the node runs.
pub(super) async fn watch(cluster: &Cluster, delivery: &DeliveryEngine) {
    let mut next_resignation = clock::now();
    let pulse = delivery.pulse();
    let mut was_stalled = false;
    loop {
        tokio::time::sleep(Duration::from_secs(1)).await;
        pulse.count_second(cluster.quorum_age() < QUORUM_AGE_MAX);
        let stalled_s = pulse.stalled_s();
        match (std::mem::replace(&mut was_stalled, stalled_s.is_some()), stalled_s) {
            (false, Some(seconds)) => tracing::error!(seconds, "delivery makes no progress on this node"),
            (true, None) => tracing::info!("delivery makes progress again"),
            _ => {}
        }
        if !was_stalled || cluster.leading().is_none() {
            continue;
        }
        if let Some(to) = successor(&cluster.report().await) {
            tracing::warn!(to, "no progress: handing leadership over");
            delivery.drain(DRAIN_TIMEOUT).await;
            cluster.hand_over(Some(to), HAND_OVER_TIMEOUT).await;
            delivery.resume();
        }
        // A transfer needs the very links that may be at fault.
        if cluster.leading().is_some() && !cluster.is_cut_off() && clock::now() >= next_resignation {
            tracing::warn!("no progress, and no follower takes over: leaving them to elect a leader");
            cluster.resign(RESIGNATION_TIME).await;
            next_resignation = clock::after(RESIGNATION_PAUSE);
        }
    }
}
