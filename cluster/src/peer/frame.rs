//! Pure. The wire format between nodes.
//!
//! | field | encoding |
//! | --- | --- |
//! | length of the rest, at most 64 MiB | u32, little-endian |
//! | request id | u64, little-endian |
//! | length of the head | u32, little-endian |
//! | head | bincode; must decode completely |
//! | entries or body | raw bytes |
//!
//! The first frame of a connection is a [`Hello`]. Appends and their answers need no id, and use
//! that field for [`OMITS_BODIES`], [`HAS_DIGEST`] and [`GREETING`].

use std::collections::BTreeMap;

use bincode::{Decode, Encode};
use bytes::{Buf, BufMut, Bytes, BytesMut};
use holdfast_storage::codec::{Vote, decode, encode};
use holdfast_storage::{Entry, LogIndex, LogPosition, Term};

use crate::history::lineage::Witness;
use crate::limits::FRAME_BYTES_MAX;
use crate::raft::types::{StoredMembership, position};

/// Version of what nodes say.
pub(crate) const PROTOCOL: u32 = 3;

/// What a connection is for.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Encode, Decode)]
pub(crate) enum Purpose {
    /// A stream of appends.
    Append,
    /// Requests with answers in any order.
    Request,
}

/// The first frame.
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub(crate) struct Hello {
    pub(crate) protocol: u32,
    pub(crate) cluster: String,
    pub(crate) from: u64,
    pub(crate) to: u64,
    pub(crate) purpose: Purpose,
}

/// The head of an append; its entries' octets follow raw, head and body of each in turn.
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub(crate) struct AppendHead {
    pub(crate) vote: Vote,
    pub(crate) previous: Option<LogPosition>,
    pub(crate) commit: Option<LogPosition>,
    pub(crate) entries: Vec<(LogPosition, u32, u32)>,
}

/// On an append's answer: the follower takes appends that omit bodies. On an append: a list of
/// [`OmittedBody`] follows the [`AppendHead`]. Earlier versions send 0, and ignore the field.
pub(crate) const OMITS_BODIES: u64 = 1;

/// On an append: the list of [`OmittedBody`] and the digest of the previous entry follow its head.
pub(crate) const HAS_DIGEST: u64 = 2;

/// On a frame of the [comparison of histories](crate::history::comparison).
pub(crate) const GREETING: u64 = 3;

/// The raw bytes of a [`PeerRequest::ReadIndex`] for which a reader waits. Earlier versions ignore them.
pub(crate) const READER_WAITS: &[u8] = &[1];

/// A body that an append omits. See [`super::forwarded`].
#[derive(Clone, Copy, PartialEq, Eq, Debug, Encode, Decode)]
pub(crate) struct OmittedBody {
    /// The place of its entry in the append, from 0.
    pub(crate) place: u32,
    bytes: u32,
    crc: u32,
}

impl OmittedBody {
    pub(crate) fn of(place: u32, body: &[u8]) -> OmittedBody {
        OmittedBody { place, bytes: body.len() as u32, crc: crc32fast::hash(body) }
    }
}

/// The answer to an append.
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub(crate) enum AppendAnswer {
    Durable(Option<LogPosition>),
    Conflict(LogPosition),
    HigherVote(Vote),
}

/// What a node says of its own past.
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub(crate) enum FormationState {
    /// Nothing was ever written here.
    Pristine,
    /// It agreed to a first formation and has no log.
    Prepared,
    /// It has a log; these are the members it knows.
    Formed(Vec<u64>),
}

/// A request. Octets of a body follow raw where noted.
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub(crate) enum PeerRequest {
    PreVote(VoteRequest),
    Vote(VoteRequest),
    TransferLeader {
        from: Vote,
        to: u64,
        last: Option<LogPosition>,
    },
    /// A proposal: `command` octets, then the body, follow.
    Propose {
        command: u32,
        term: Option<Term>,
        placed: bool,
        left_ms: u64,
    },
    Past,
    Prepare,
    Body(LogIndex),
    /// Length and CRC-32 of the body of a committed entry. Answered only by a node that has applied it and lacks nothing itself: that
    /// the body is gone means then that it was erased on purpose.
    Digest(LogIndex),
    /// A [`crate::snapshot::parts::SnapshotPart`] follows. They come in the order of their numbers, from 0, before the snapshot itself.
    SnapshotPart {
        last: Option<LogPosition>,
        number: u32,
    },
    /// A snapshot of which so many parts were sent.
    Snapshot {
        vote: Vote,
        last: Option<LogPosition>,
        parts: u32,
    },
    Status,
    /// What does the node that is asked know of the one that asks?
    Seen,
    /// Who are the members, as far as the node that is asked knows?
    Members,
    /// How many entries has the leader applied? See [`crate::read_index`].
    ReadIndex,
    /// Is the asking node, whose last entry has this term, still a member? See [`crate::removal`].
    Standing {
        last: Option<Term>,
    },
    /// A question of the layers above follows. See [`crate::question`].
    Question,
    /// Would the node that is asked vote early? It answers `Done` if so. See [`crate::early_election`].
    EarlyPreVote(VoteRequest),
    /// A vote that may break the promise to the leader. The candidate waits out that leader's lease.
    EarlyVote(VoteRequest),
    /// Do the voters hold the log up to this entry, with a placement? The leader answers `Done` if so.
    /// See [`crate::removal`].
    HasAll(Witness),
}

impl PeerRequest {
    /// Returns the term of a request that goes to Raft.
    pub(crate) fn term(&self) -> Option<Term> {
        match self {
            PeerRequest::PreVote(request)
            | PeerRequest::Vote(request)
            | PeerRequest::EarlyPreVote(request)
            | PeerRequest::EarlyVote(request) => Some(request.vote.term),
            PeerRequest::TransferLeader { from: vote, .. } | PeerRequest::Snapshot { vote, .. } => {
                Some(vote.term)
            }
            _ => None,
        }
    }
}

/// A peer's verdict on the membership of the asking node.
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub(crate) enum Standing {
    /// It is a member, may become one, or the peer cannot tell.
    NotRuledOut,
    /// The peer does not list it, but only this leader can be sure.
    AskLeader { id: u64, address: String },
    /// The peer leads, and does not list it.
    Removed,
    /// A forced recovery on the peer dropped it.
    Dropped,
}

/// What a node knows of itself and of the one that asked; see [`crate::recovery::repair`].
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Encode, Decode)]
pub(crate) struct PeerView {
    /// Its own vote.
    pub(crate) vote: Option<Vote>,
    /// Whether it leads.
    pub(crate) leads: bool,
    /// The last position that it knows to be committed.
    pub(crate) committed: Option<LogPosition>,
    /// The last position that it has, durable.
    pub(crate) has: Option<LogPosition>,
    /// The highest index of which it lost the body.
    pub(crate) lost: Option<LogIndex>,
    /// The last position that it has, or up to where it may have had one.
    pub(crate) last: Option<LogPosition>,
    /// As leader: up to where the one that asked has acknowledged entries.
    pub(crate) matched: Option<LogPosition>,
}

/// See Raft §5.2; `transfer` marks an election that a leader asked for. The candidate's lineage follows raw.
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub(crate) struct VoteRequest {
    pub(crate) vote: Vote,
    pub(crate) last: Option<LogPosition>,
    pub(crate) transfer: bool,
}

impl VoteRequest {
    /// True if `leader` asked for this election, which releases its followers from their promise.
    ///
    /// The frame need not name the leader: a term has only one, and its successor campaigns in the next.
    pub(crate) fn is_hand_over_from(&self, leader: Vote) -> bool {
        self.transfer && leader.committed && self.vote.term.0.checked_sub(1) == Some(leader.term.0)
    }
}

/// An answer.
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub(crate) enum PeerResponse {
    Vote {
        vote: Vote,
        granted: bool,
        last: Option<LogPosition>,
    },
    Done,
    /// Applied at a position, placed on these nodes if that was asked. The outcome follows raw.
    Proposed {
        at: LogPosition,
        nodes: Vec<u64>,
    },
    /// The machine refused the command; the outcome follows raw.
    Refused,
    NotLeader(Option<u64>),
    /// The proposal may or may not come to pass.
    Unknown,
    Past(FormationState),
    /// The body follows raw.
    Body,
    BodyGone,
    Digest(u32, u32),
    /// It was here, and other octets stand in its place.
    BodyDamaged,
    Snapshot(Vote),
    /// A report in bincode follows raw.
    Status,
    Seen(PeerView),
    Failed(String),
    /// An earlier snapshot is still being installed.
    Installing,
    /// Those that vote, and where their peers reach them, by the membership of this position.
    Members(KnownMembers),
    /// So many entries; none from whoever does not lead for certain.
    Applied(Option<u64>),
    Standing(Standing),
}

/// A membership that a node knows.
#[derive(Clone, PartialEq, Eq, Debug, Default, Encode, Decode)]
pub(crate) struct KnownMembers {
    pub(crate) at: Option<LogPosition>,
    pub(crate) voters: BTreeMap<u64, String>,
}

impl KnownMembers {
    /// Nothing if no membership was ever agreed on.
    pub(crate) fn of(membership: &StoredMembership) -> Option<KnownMembers> {
        let voters = membership.voter_ids().filter_map(|id| {
            let node = membership.get_node(&id)?;
            Some((id, node.address.clone()))
        });
        let at = membership.log_id().as_ref().map(position)?;
        Some(KnownMembers { at: Some(at), voters: voters.collect() })
    }
}

/// A frame that is not one.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("{0}")]
pub(crate) struct BadFrame(pub(crate) String);

/// Appends the start of a frame to `out`. Its `raw_bytes` must follow.
pub(crate) fn put_head<T: Encode>(out: &mut BytesMut, id: u64, head: &T, raw_bytes: usize) {
    let head = encode(head);
    out.put_u32_le((8 + 4 + head.len() + raw_bytes) as u32);
    out.put_u64_le(id);
    out.put_u32_le(head.len() as u32);
    out.extend_from_slice(&head);
}

/// A frame as it was read: its number, the structured head, the raw octets.
#[derive(Clone)]
pub(crate) struct Frame {
    pub(crate) id: u64,
    head: Bytes,
    pub(crate) raw: Bytes,
}

impl Frame {
    pub(crate) fn head<T: Decode<()>>(&self, what: &'static str) -> Result<T, BadFrame> {
        decode(what, &self.head).map_err(|e| BadFrame(e.to_string()))
    }
}

/// Takes a whole frame off `bytes`, or tells that more is needed.
pub(crate) fn take(bytes: &mut BytesMut) -> Result<Option<Frame>, BadFrame> {
    let Some(length) = bytes.first_chunk::<4>() else { return Ok(None) };
    let length = u32::from_le_bytes(*length) as usize;
    if !(12..=FRAME_BYTES_MAX).contains(&length) {
        return Err(BadFrame(format!("a frame of {length} bytes")));
    }
    if bytes.len() < 4 + length {
        bytes.reserve(4 + length - bytes.len());
        return Ok(None);
    }
    bytes.advance(4);
    let mut frame = bytes.split_to(length).freeze();
    let id = frame.get_u64_le();
    let head_bytes = frame.get_u32_le() as usize;
    if head_bytes > frame.len() {
        return Err(BadFrame("the head is longer than its frame".into()));
    }
    let head = frame.split_to(head_bytes);
    Ok(Some(Frame { id, head, raw: frame }))
}

/// Returns the head and the raw parts of an append's frame.
pub(crate) fn append(
    vote: Vote,
    previous: Option<LogPosition>,
    commit: Option<LogPosition>,
    entries: Vec<Entry>,
) -> (AppendHead, Vec<Bytes>) {
    let lengths = entries.iter().map(|e| (e.at, e.head.len() as u32, e.body.len() as u32)).collect();
    let raw = entries.into_iter().flat_map(|e| [e.head, e.body]).collect();
    (AppendHead { vote, previous, commit, entries: lengths }, raw)
}

/// The entries of an append: each follows the one before, and the first what it says was before. Consensus takes that for granted, and an
/// entry after a gap would pass for another one. Small bodies are copied out, so that they do not pin the buffer they came in.
pub(crate) fn entries(head: &AppendHead, mut raw: Bytes) -> Result<Vec<Entry>, BadFrame> {
    let mut entries = Vec::with_capacity(head.entries.len().min(4096));
    let next = head.previous.map_or(0, |at| at.index.0 + 1);
    for (next, (at, head_bytes, body_bytes)) in (next..).zip(&head.entries) {
        if at.index.0 != next {
            return Err(BadFrame(format!("entry {} is sent where entry {next} is due", at.index.0)));
        }
        let head_bytes = *head_bytes as usize;
        let body_bytes = *body_bytes as usize;
        if head_bytes + body_bytes > raw.len() {
            return Err(BadFrame("an entry is longer than its frame".into()));
        }
        let head = Bytes::copy_from_slice(&raw.split_to(head_bytes));
        let body = Bytes::copy_from_slice(&raw.split_to(body_bytes));
        entries.push(Entry { at: *at, head, body });
    }
    Ok(entries)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn framed(previous: Option<LogPosition>, entries: Vec<Entry>) -> BytesMut {
        let (head, raw) = append(Vote::default(), previous, previous, entries);
        let mut out = BytesMut::new();
        let raw = raw.concat();
        put_head(&mut out, 0, &head, raw.len());
        out.extend(raw);
        out
    }

    #[test]
    fn p4_a_hand_over_ends_only_the_promise_to_the_leader_that_asked() {
        let vote = |term, committed| Vote { term: Term(term), committed, ..Vote::default() };
        let request = |transfer| VoteRequest { vote: vote(5, false), last: None, transfer };
        assert!(request(true).is_hand_over_from(vote(4, true)));
        assert!(!request(false).is_hand_over_from(vote(4, true)));
        for other in [vote(3, true), vote(4, false), vote(5, true), vote(6, true)] {
            assert!(!request(true).is_hand_over_from(other), "{other:?}");
        }
    }

    #[test]
    fn a_frame_survives_any_split_and_nonsense_is_refused() {
        let entry = Entry {
            at: LogPosition { term: Term(2), index: LogIndex(5) },
            head: Bytes::from_static(b"head"),
            body: Bytes::from_static(b"body"),
        };
        let previous = LogPosition { index: LogIndex(4), ..entry.at };
        let whole = framed(Some(previous), vec![entry.clone()]);
        for split in 0..whole.len() {
            let mut part = BytesMut::from(&whole[..split]);
            assert!(take(&mut part).unwrap().is_none(), "{split}");
            part.extend_from_slice(&whole[split..]);
            let frame = take(&mut part).unwrap().unwrap();
            let head: AppendHead = frame.head("append").unwrap();
            assert_eq!(entries(&head, frame.raw).unwrap(), std::slice::from_ref(&entry));
        }
        let mut nonsense = BytesMut::from(&b"GET / HTTP/1.1\r\n\r\n"[..]);
        assert!(take(&mut nonsense).is_err());
    }
    /// P1: an entry behind a gap would stand in the follower's log for another one.
    #[test]
    fn p1_entries_behind_a_gap_are_not_taken() {
        let at = |index| LogPosition { term: Term(2), index: LogIndex(index) };
        let taken = |previous: Option<u64>, indices: &[u64]| {
            let entry = |index| Entry { at: at(index), head: Bytes::new(), body: Bytes::new() };
            let all: Vec<Entry> = indices.iter().copied().map(entry).collect();
            let mut out = framed(previous.map(at), all);
            let frame = take(&mut out).unwrap().unwrap();
            entries(&frame.head("append").unwrap(), frame.raw).map(|entries| entries.len())
        };
        assert_eq!(taken(Some(895), &[896, 897]), Ok(2));
        assert_eq!(taken(None, &[0, 1]), Ok(2));
        assert_eq!(taken(Some(895), &[]), Ok(0));
        for (previous, indices) in [(Some(895), &[901, 902][..]), (Some(895), &[896, 898]), (None, &[1])] {
            assert!(taken(previous, indices).is_err(), "{previous:?} {indices:?}");
        }
    }
}
