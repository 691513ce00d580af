//! Pure. Places in the journal of settings, and whether one lies in a cluster's past.

use std::collections::VecDeque;

use aws_lc_rs::digest::{Context, SHA256};
use bincode::{Decode, Encode};

use crate::queue::fleet::Primacy;

/// Most former primaries whose last change is remembered.
const ENDS_MAX: usize = 64;

/// The state of the settings after one change. The higher is the later. The order of fields is part
/// of the format.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Encode, Decode)]
pub struct Position {
    /// The primary that made the change.
    pub primacy: Primacy,
    /// The number of the change, from 1.
    pub serial: u64,
    /// A hash over this change and all before it. It tells a restored primary's changes apart.
    pub hash: u64,
}

impl Position {
    /// Returns the position of the encoded `change`, which follows `previous`.
    pub fn after(previous: Option<Position>, primacy: Primacy, change: &[u8]) -> Position {
        let (serial, hash) = previous.map_or((0, 0), |previous| (previous.serial, previous.hash));
        let mut digest = Context::new(&SHA256);
        digest.update(&hash.to_be_bytes());
        digest.update(change);
        let hash = digest.finish().as_ref()[..8].iter().fold(0, |hash, byte| hash << 8 | u64::from(*byte));
        Position { primacy, serial: serial + 1, hash }
    }
}

/// The relation of a position to a [`History`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Place {
    /// It lies in the past, and the journal has every later change.
    Kept,
    /// It lies in the past, before the journal's oldest change.
    Forgotten,
    /// It lies ahead, or on another branch.
    Absent,
}

/// The positions that a cluster's settings have passed.
#[derive(Clone, PartialEq, Eq, Debug, Default, Encode, Decode)]
pub struct History {
    /// The position before the journal's oldest change, then that of each change. Serials rise by 1.
    pub(crate) positions: VecDeque<Position>,
    /// The last position of each former primary and of each merged branch, oldest first.
    pub(crate) ends: Vec<Position>,
}

impl History {
    /// Returns the present position; `None` before and during a full copy.
    pub fn head(&self) -> Option<Position> {
        self.positions.back().copied()
    }

    /// Returns the last position of each former primary.
    pub fn ends(&self) -> &[Position] {
        &self.ends
    }

    /// Finds `position`.
    pub fn place(&self, position: Position) -> Place {
        let Some(base) = self.positions.front() else { return Place::Absent };
        let covers = |later: &Position| later.primacy == position.primacy && later.serial >= position.serial;
        match position.serial.checked_sub(base.serial) {
            Some(offset) if self.positions.get(offset as usize) == Some(&position) => Place::Kept,
            None if covers(base) || self.ends.iter().any(covers) => Place::Forgotten,
            // The serials of a merged branch may lie ahead.
            Some(_) if self.ends.contains(&position) => Place::Forgotten,
            Some(_) if position.primacy < base.primacy && self.ends.iter().any(covers) => Place::Forgotten,
            _ => Place::Absent,
        }
    }

    /// True if the settings include the change at `position`.
    pub fn includes(&self, position: Position) -> bool {
        self.place(position) != Place::Absent
    }

    pub(crate) fn add_ends(&mut self, ends: impl IntoIterator<Item = Position>) {
        self.ends.extend(ends);
        self.ends.drain(..self.ends.len().saturating_sub(ENDS_MAX));
    }

    pub(crate) fn push(&mut self, position: Position) {
        self.add_ends(self.head().filter(|head| head.primacy != position.primacy));
        self.positions.push_back(position);
    }
}
