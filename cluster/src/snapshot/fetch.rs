//! Fetches the bodies that a received snapshot needs, several at a time. Bodies from an earlier
//! attempt are reused.
//!
//! Bytes bound the work, not a count: a request reserves room for the largest body, and keeps only
//! what its body needs until that is synced. So hundreds of small bodies share a sync.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::{StreamExt, TryStreamExt};
use holdfast_storage::{Bytes, LogIndex, LogPosition};
use openraft::async_runtime::WatchReceiver;
use tokio::sync::Semaphore;

use crate::clock;
use crate::cluster::Cluster;
use crate::limits::{BODIES_IN_FLIGHT_MAX, BODY_BYTES_IN_FLIGHT_MAX, BODY_BYTES_MAX, SNAPSHOT_PART_TIMEOUT};
use crate::peer::client::Peer;
use crate::peer::frame::{PeerRequest, PeerResponse};
use crate::raft::state_machine_adapter::{Raft, ReceivedSnapshot, Snapshot, SnapshotSource};
use crate::raft::types::{SnapshotMeta, log_id};

/// Interval between checks for a stalled snapshot.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Discards stalled incoming snapshots, from start-up until the node stops.
pub(crate) async fn expire_stalled_snapshots(cluster: Cluster) {
    loop {
        cluster.inner.grid.sleep(POLL_INTERVAL).await;
        cluster.inner.incoming_snapshot.lock().await.expire_if_stalled(clock::now());
    }
}

/// Reason why a snapshot cannot be installed.
pub(crate) enum InstallError {
    /// An earlier snapshot is being installed.
    Busy,
    /// Any other failure.
    Failed(String),
}

impl<T: Into<String>> From<T> for InstallError {
    fn from(why: T) -> InstallError {
        InstallError::Failed(why.into())
    }
}

/// Fetches a snapshot's missing bodies. The caller holds the guard until the snapshot is installed.
///
/// # Errors
/// See [`InstallError`]. Fetched bodies stay for the next attempt.
pub(crate) async fn receive<'c>(
    cluster: &'c Cluster,
    raft: &Raft,
    last: Option<LogPosition>,
    parts: u32,
    from: u64,
) -> Result<(Snapshot, tokio::sync::MutexGuard<'c, ()>), InstallError> {
    // A leader that timed out resends the snapshot while the first attempt is still fetching.
    let guard = cluster.inner.installing.try_lock().map_err(|_| InstallError::Busy)?;
    let received = cluster.inner.incoming_snapshot.lock().await.complete((from, last), parts)?;
    cluster.admit_snapshot(last, &received.tables.lineage)?;
    // A leader that joined while this node was unreachable is listed only in the snapshot.
    let membership = received.tables.membership().map_err(|e| e.to_string())?;
    let sender = membership.nodes().find(|(id, _)| **id == from).map(|(_, member)| member.address.clone());
    let local = || cluster.inner.local.clone();
    let peer = cluster.peer(from).or_else(|| Some(Peer::new(local(), from, sender?)));
    let peer = peer.ok_or("the sender of the snapshot is not a member")?;
    let known = raft.metrics().borrow_watched().last_applied.as_ref().map(|id| id.index());
    let term = last.map(|at| at.term).unwrap_or_default();
    // Bodies up to the applied index are committed. Later ones may belong to truncated entries.
    let is_known =
        |index: &LogIndex| known.is_some_and(|known| index.0 <= known) && cluster.inner.log.has_body(*index);
    let mut wanted: Vec<LogIndex> =
        received.bodies.iter().map(|(index, ())| index).filter(|index| !is_known(index)).collect();
    if last <= cluster.inner.state_machine.position() {
        wanted.clear(); // Raft will not install an outdated snapshot.
    }
    let began = clock::now();
    let last_entry = cluster.inner.log.last().map(|at| at.index);
    let room = Semaphore::new(BODY_BYTES_IN_FLIGHT_MAX);
    let fetches = futures_util::stream::iter(0..wanted.len()).map(|n| {
        let index = wanted[n];
        fetch_body(cluster, &peer, &room, LogPosition { term, index }, is_beyond_log(index, last_entry))
    });
    let fetched = fetches.buffer_unordered(BODIES_IN_FLIGHT_MAX);
    let fetched = fetched
        .try_fold(
            (0u64, 0),
            |(count, sum), bytes| async move { Ok((count + u64::from(bytes > 0), sum + bytes)) },
        )
        .await;
    // Another leader's entries may have settled these messages meanwhile. If the state has passed
    // the snapshot, it is not installed, and nothing else would erase the bodies.
    let settled = cluster.inner.state_machine.settled_bodies(&wanted, &received.incoming).await;
    settled.map_err(|e| e.to_string())?.iter().for_each(|index| cluster.inner.log.erase(*index));
    let (fetched, bytes) = fetched?;
    tracing::info!(
        last = %last.map_or(0, |at| at.index.0),
        rows = received.incoming.replacement.rows(),
        bodies = received.bodies.len(),
        fetched,
        bytes,
        took_ms = clock::now().duration_since(began).as_millis() as u64,
        "the bodies of a snapshot are here"
    );
    Ok((snapshot(received, last)?, guard))
}

fn snapshot(received: ReceivedSnapshot, last: Option<LogPosition>) -> Result<Snapshot, String> {
    let last_membership = received.tables.membership().map_err(|e| e.to_string())?;
    let meta = SnapshotMeta { last_log_id: last.map(log_id), last_membership };
    Ok(Snapshot { meta, snapshot: SnapshotSource::Received(Arc::new(Mutex::new(Some(received)))) })
}

/// True if a stored body at `index` belongs to no entry of this log. Other bodies are fetched
/// again, because on a conflict openraft truncates all uncommitted entries, with their bodies.
fn is_beyond_log(index: LogIndex, last_entry: Option<LogIndex>) -> bool {
    last_entry.is_none_or(|last| index > last)
}

/// Fetches one body, unless `may_reuse` and the local copy matches. Returns the bytes fetched.
async fn fetch_body(
    cluster: &Cluster,
    peer: &Peer,
    room: &Semaphore,
    at: LogPosition,
    may_reuse: bool,
) -> Result<u64, String> {
    let inner = &cluster.inner;
    let mut reserved = room.acquire_many(BODY_BYTES_MAX as u32).await.map_err(|e| e.to_string())?;
    if let Ok((bytes, crc)) = inner.log.digest(at.index)
        && may_reuse
    {
        match peer.ask(PeerRequest::Digest(at.index), Vec::new(), SNAPSHOT_PART_TIMEOUT).await {
            Ok((answer, _)) if answer == PeerResponse::Digest(bytes, crc) => return Ok(0),
            Ok((PeerResponse::Digest(..) | PeerResponse::BodyGone, _)) => {}
            // An inconclusive answer never replaces the local copy.
            Ok((answer, _)) => return Err(format!("comparing body {}: {answer:?}", at.index)),
            Err(e) => return Err(format!("comparing body {}: {e}", at.index)),
        }
    }
    match peer.ask(PeerRequest::Body(at.index), Vec::new(), SNAPSHOT_PART_TIMEOUT).await {
        Ok((PeerResponse::Body, body)) => {
            if !inner.has_room_for(body.len() as u64, 0) {
                return Err("no room for the bodies of the snapshot".into());
            }
            drop(reserved.split(BODY_BYTES_MAX.saturating_sub(body.len())));
            let (tell, told) = tokio::sync::oneshot::channel();
            let bytes = body.len() as u64;
            let body = Bytes::copy_from_slice(&body);
            inner.log.store_body(at, body, Box::new(move |r| drop(tell.send(r))));
            told.await.map_err(|e| e.to_string())?.map_err(|e| e.to_string())?;
            Ok(bytes)
        }
        // Settled since the snapshot was taken: a later entry says so.
        Ok((PeerResponse::BodyGone, _)) => Ok(0),
        Ok((answer, _)) => Err(format!("fetching body {}: {answer:?}", at.index)),
        Err(e) => Err(format!("fetching body {}: {e}", at.index)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_came_with_an_entry_is_fetched_anew() {
        assert!(is_beyond_log(LogIndex(5), None) && is_beyond_log(LogIndex(5), Some(LogIndex(4))));
        assert!(
            !is_beyond_log(LogIndex(4), Some(LogIndex(4))) && !is_beyond_log(LogIndex(1), Some(LogIndex(4)))
        );
    }
}
