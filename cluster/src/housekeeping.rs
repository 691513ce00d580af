//! Triggers checkpoints and purges the log behind them.

use std::time::Duration;

use openraft::async_runtime::WatchReceiver;

use crate::clock;
use crate::cluster::Cluster;
use crate::raft::types::LogId;
use crate::retention::{LogProgress, Retention};

/// Applied entries that trigger a checkpoint regardless of time.
const CHECKPOINT_ENTRIES: u64 = 20_000;
/// Command bytes that trigger a checkpoint. Young rows are in memory, and clients set their size.
const CHECKPOINT_BYTES: u64 = 16 << 20;
/// Changed rows that trigger a checkpoint. Raft waits while they are encoded and written.
const CHECKPOINT_ROWS: usize = 20_000;
/// Interval between checks of the log.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// The interval while the log gets no more than one entry, the leader's tick, between two checks.
const IDLE_INTERVAL: Duration = Duration::from_secs(1);

/// Checkpoints the state and raises the floor until Raft refuses a request. Returns the reason.
pub(crate) async fn run(cluster: Cluster, keep_entries: u64, checkpoint_after: Duration) -> String {
    let raft = cluster.raft().clone();
    let retention = Retention { keep_entries, reserve_bytes: cluster.inner.reserve_bytes };
    let mut last_time = clock::now();
    let mut requested = 0;
    let grid = cluster.inner.grid;
    let mut applied = cluster.applied();
    let mut busy_from = 0;
    loop {
        let idle_until = grid.after(IDLE_INTERVAL.min(checkpoint_after));
        let entries = applied.wait_for(|applied| *applied >= busy_from);
        let is_busy = tokio::time::timeout_at(idle_until.into(), entries).await.is_ok();
        if is_busy {
            grid.sleep(POLL_INTERVAL.min(checkpoint_after)).await;
        }
        cluster.inner.local.kept_bodies.expire();
        let (log, purged) = {
            let metrics = raft.metrics();
            let m = metrics.borrow_watched();
            let next = |id: &Option<LogId>| id.as_ref().map_or(0, |id| id.index() + 1);
            let followers = m.replication.as_ref();
            let followers = followers.map(|all| all.iter().map(|(id, at)| (*id, next(at))).collect());
            let applied = next(&m.last_applied);
            let checkpoint = next(&m.snapshot);
            (LogProgress { applied, checkpoint, followers }, next(&m.purged))
        };
        let now = clock::now();
        let is_over_limit = log.applied >= requested + CHECKPOINT_ENTRIES
            || cluster.inner.state_machine.bytes_since_checkpoint() >= CHECKPOINT_BYTES
            || cluster.inner.state_machine.bulk_rows() >= CHECKPOINT_ROWS;
        let due = is_over_limit || log.applied > requested && now >= last_time + checkpoint_after;
        // A purge follows each checkpoint.
        busy_from = if due { 0 } else { log.applied + 2 };
        if due {
            requested = log.applied;
            last_time = now;
            // After a crash, a body that the checkpoint has forgotten is erased without a line in the log.
            cluster.hurry_erasure();
            if let Err(fatal) = raft.trigger().snapshot().await {
                return format!("consensus has stopped: {fatal}");
            }
        }
        let floor =
            retention.kept_from(&log, &cluster.inner.log.space(), &cluster.inner.outgoing_snapshots, now);
        if floor > purged
            && let Err(fatal) = raft.trigger().purge_log(floor - 1).await
        {
            return format!("consensus has stopped: {fatal}");
        }
    }
}
