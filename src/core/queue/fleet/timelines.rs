//! Pure. The history of a cluster's log, by which it notices that it was restored from an old copy.
//!
//! Each term that shares mail begins a timeline. A restored log goes on in a new term and timeline,
//! so it holds none of the stamps that it has forgotten.

use std::collections::BTreeMap;

use aws_lc_rs::digest::{SHA256, digest};
use bincode::{Decode, Encode};
use holdfast_cluster::LogPosition;
use holdfast_storage::codec::encode;

use super::custody::Stamp;

/// Most timelines that are remembered. A stamp of an older one needlessly closes the epoch.
pub(super) const TIMELINES_MAX: usize = 1024;

/// The order of fields is part of the format.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Encode, Decode)]
struct Timeline {
    name: u64,
    term: u64,
    /// The index of its last stamp.
    last_index: u64,
}

/// The timelines, oldest first.
#[derive(Clone, PartialEq, Eq, Debug, Default, Encode, Decode)]
pub(crate) struct Timelines(Vec<Timeline>);

impl Timelines {
    /// Returns the stamp of entry `at`. `seed` names a new timeline, and must differ after a restore.
    pub(super) fn stamp(&mut self, at: LogPosition, seed: (u128, u64)) -> Stamp {
        let term = at.term.0;
        let index = at.index.0;
        if let Some(current) = self.0.last_mut().filter(|last| last.term == term) {
            current.last_index = index;
            return Stamp { timeline: current.name, index };
        }
        let hash = digest(&SHA256, &encode(&(term, index, seed)));
        let name = hash.as_ref()[..8].iter().fold(0, |name: u64, byte| name << 8 | u64::from(*byte));
        self.0.drain(..(self.0.len() + 1).saturating_sub(TIMELINES_MAX));
        self.0.push(Timeline { name, term, last_index: index });
        Stamp { timeline: name, index }
    }

    /// Returns the index of each timeline's last stamp, by its name.
    pub(super) fn last_indexes(&self) -> BTreeMap<u64, u64> {
        self.0.iter().map(|it| (it.name, it.last_index)).collect()
    }

    /// True if this log has the entry that made `stamp`.
    pub(super) fn contains(&self, stamp: Stamp) -> bool {
        self.0.iter().rev().any(|it| it.name == stamp.timeline && stamp.index <= it.last_index)
    }
}
