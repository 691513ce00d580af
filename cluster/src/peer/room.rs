//! Decides whether a follower's disk has room for an append or a snapshot.
//!
//! | new bodies in the append | must stay free |
//! | --- | --- |
//! | none | half a segment, which may be the rest of the open one |
//! | only those that free space, such as DSNs | one segment |
//! | mail | half the reserve |
//! | mail that [blocks the leader's commits](super::refused_body) | two segments |

use openraft::EntryPayload;
use openraft::raft::AppendEntriesRequest;

use crate::clock;
use crate::cluster::ClusterShared;
use crate::raft::types::{TypeConfig, position};
use crate::sync::lock;

/// True if the disk has room for an append. Entries that are already in the log need none.
pub(super) fn has_room(inner: &ClusterShared, request: &AppendEntriesRequest<TypeConfig>) -> bool {
    let bodies = request.entries.iter().filter_map(|entry| match &entry.payload {
        EntryPayload::Normal(proposal) => Some(proposal.body.len() as u64),
        EntryPayload::Blank | EntryPayload::Membership(_) => None,
    });
    if inner.has_room_for(bodies.sum(), 0) {
        return true;
    }
    let mut more = 0;
    let mut draining = 0;
    let mut first_mail = None;
    for entry in &request.entries {
        let at = position(&entry.log_id);
        let EntryPayload::Normal(proposal) = &entry.payload else { continue };
        let bytes = proposal.body.len() as u64;
        if bytes == 0 || inner.log.term_of(at.index) == Some(at.term) {
            continue;
        }
        if lock(&inner.machine).frees_space(&proposal.command) {
            draining += bytes;
        } else {
            more += bytes;
            first_mail.get_or_insert(at);
        }
    }
    // A full disk has no spare segment once it has opened the last. Only settlements make a new one.
    if inner.has_room_for(more, draining) || more + draining == 0 && inner.log.has_half_a_segment() {
        return true;
    }
    let commit = request.leader_commit.as_ref().map(position);
    first_mail.is_some_and(|body| lock(&inner.refused_body).blocks(body, commit, clock::now()))
        && inner.has_room_for(0, more + draining + inner.log.segment_bytes())
}

/// True if the disk has room for `bytes` of a snapshot's rows. They may use the reserve down to two
/// segments, because only the snapshot tells a lagging follower which bodies it may erase.
pub(super) fn has_room_for_rows(inner: &ClusterShared, bytes: u64) -> bool {
    inner.has_room_for(bytes, 0) || inner.has_room_for(0, bytes + inner.log.segment_bytes())
}
