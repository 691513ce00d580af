//! Pure. Follows the journals of a cluster, and hands their frames on in rounds.
//!
//! No node's messages run ahead of a node that has more, so an arrival comes before its erasure.

use std::collections::{BTreeMap, VecDeque};

use serde::{Deserialize, Serialize};

use super::tail::{Cursor, Frame};
use crate::trace::statement::Time;
use crate::trace::uptime::Uptime;

/// The positions in each node's messages and refusals.
pub type Cursors = BTreeMap<u64, [Cursor; 2]>;

/// A node's answer to its cursors.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Tail {
    /// The frames.
    pub frames: Vec<Frame>,
    /// True for each part that has more.
    pub has_more: [bool; 2],
    /// The runs that end after the cursor.
    pub uptime: Uptime,
    /// The members.
    pub members: Vec<u64>,
    /// `[queue] erase_within`.
    pub erase_within_ms: u64,
}

/// Frames of all nodes up to one time.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Round {
    /// That time.
    pub until: Time,
    /// The frames.
    pub frames: Vec<Frame>,
    /// The nodes' new runs.
    pub uptime: Uptime,
    /// The members.
    pub members: Vec<u64>,
    /// `[queue] erase_within`.
    pub erase_within_ms: u64,
}

/// The reader of all nodes.
#[derive(Default)]
pub struct Follower {
    cursors: Cursors,
    since: Time,
    /// Each node's frames that wait for the others, and whether it has more messages.
    waiting: BTreeMap<u64, (VecDeque<Frame>, bool)>,
    next: Round,
    has_more: bool,
}

impl Follower {
    /// Goes on from `cursors`. A node without any is read from about `since`.
    pub fn new(cursors: Cursors, since: Time) -> Follower {
        Follower { cursors, since, ..Follower::default() }
    }

    /// Returns the cursors to ask a node with, unless its last answer still waits.
    pub fn question(&self, node: u64) -> Option<[Cursor; 2]> {
        (!self.waiting.contains_key(&node))
            .then(|| self.cursors.get(&node).copied().unwrap_or([Cursor::before(self.since); 2]))
    }

    /// Takes a node's answer.
    pub fn add(&mut self, node: u64, tail: Tail) {
        let (waiting, _) = self.waiting.entry(node).or_insert((VecDeque::new(), tail.has_more[0]));
        for frame in tail.frames {
            self.cursors.entry(node).or_default()[usize::from(frame.of_refusals)] = frame.cursor;
            if frame.of_refusals { self.next.frames.push(frame) } else { waiting.push_back(frame) }
        }
        self.next.uptime.merge(&tail.uptime);
        self.next.members = tail.members;
        self.next.erase_within_ms = tail.erase_within_ms;
        self.has_more |= tail.has_more.contains(&true);
    }

    /// Returns the next round, and whether another should follow at once.
    pub fn round(&mut self) -> (Round, bool) {
        let newest = |(frames, _): &(VecDeque<Frame>, bool)| frames.iter().map(|it| it.cursor.seen_ms).max();
        let bound = self.waiting.values().filter(|it| it.1).filter_map(newest).min();
        let until = bound.or(self.waiting.values().filter_map(newest).min()).map_or(self.next.until, Time);
        let kept = Round {
            until,
            members: self.next.members.clone(),
            erase_within_ms: self.next.erase_within_ms,
            ..Round::default()
        };
        let mut round = Round { until, ..std::mem::replace(&mut self.next, kept) };
        self.waiting.retain(|_, (frames, _)| {
            let due =
                frames.iter().take_while(|it| bound.is_none_or(|bound| it.cursor.seen_ms <= bound)).count();
            round.frames.extend(frames.drain(..due));
            !frames.is_empty()
        });
        (round, std::mem::take(&mut self.has_more) || bound.is_some())
    }
}
