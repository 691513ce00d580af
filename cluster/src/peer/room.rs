//! Decides whether a follower's disk has room for an append.
//!
//! | new bodies in the append | must stay free |
//! | --- | --- |
//! | none, or only those that free space, such as DSNs | one segment |
//! | mail | half the reserve |
//! | mail that has blocked the leader's commits for [`BLOCKED_AFTER`] | two segments |

use std::time::{Duration, Instant};

use holdfast_storage::LogPosition;
use openraft::EntryPayload;
use openraft::raft::AppendEntriesRequest;

use crate::clock;
use crate::cluster::ClusterShared;
use crate::raft::types::{TypeConfig, position};
use crate::sync::lock;

/// Time for other followers to commit a body, and for the leader to learn that this disk is full.
const BLOCKED_AFTER: Duration = Duration::from_secs(2);

/// The first body of the last refused append, and the time of its first refusal.
#[derive(Default)]
pub(crate) struct RefusedBody(Option<(LogPosition, Instant)>);

impl RefusedBody {
    /// Notes that `body` lacks room. Returns true if the leader's `commit` has long waited for it.
    fn blocks(&mut self, body: LogPosition, commit: Option<LogPosition>, now: Instant) -> bool {
        self.0.take_if(|(refused, _)| *refused != body);
        let (_, since) = *self.0.get_or_insert((body, now));
        commit.is_none_or(|commit| commit.index < body.index) && now >= since + BLOCKED_AFTER
    }
}

/// True if the disk has room for an append. Entries that are already in the log need none.
pub(super) fn has_room(inner: &ClusterShared, request: &AppendEntriesRequest<TypeConfig>) -> bool {
    let bodies = request.entries.iter().filter_map(|entry| match &entry.payload {
        EntryPayload::Normal(proposal) => Some(proposal.body.len() as u64),
        EntryPayload::Blank | EntryPayload::Membership(_) => None,
    });
    if inner.has_room_for(bodies.sum(), 0) {
        return true;
    }
    let (mut more, mut draining, mut first_mail) = (0, 0, None);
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
    if inner.has_room_for(more, draining) {
        return true;
    }
    let commit = request.leader_commit.as_ref().map(position);
    first_mail.is_some_and(|body| lock(&inner.refused_body).blocks(body, commit, clock::now()))
        && inner.has_room_for(0, more + draining + inner.log.segment_bytes())
}

#[cfg(test)]
mod tests {
    use holdfast_storage::{LogIndex, Term};

    use super::*;

    #[test]
    fn p6_only_a_body_that_stays_uncommitted_may_use_the_reserve() {
        let (mut refused, start) = (RefusedBody::default(), clock::now());
        let at = |index| LogPosition { term: Term(1), index: LogIndex(index) };
        for (second, body, commit, blocks) in
            [(0, 5, 4, false), (1, 5, 4, false), (2, 5, 4, true), (3, 6, 5, false), (9, 6, 6, false)]
        {
            let now = start + Duration::from_secs(second);
            assert_eq!(refused.blocks(at(body), Some(at(commit)), now), blocks, "second {second}");
        }
    }
}
