//! Pure. Pieces of large messages, replicated while the client is still sending.

use std::collections::BTreeMap;

use bincode::{Decode, Encode};
use holdfast_cluster::LogIndex;

use super::message::ClusterTime;

/// Cluster time after its last piece at which an unfinished message is dropped.
pub const ORPHAN_MS: u64 = 10 * 60 * 1000;

/// Most bytes in pieces of unfinished messages, across all nodes.
pub const PIECE_BYTES_MAX: u64 = 4 << 30;

/// A piece of a large message, as the accepting entry lists it.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Encode, Decode)]
pub struct PieceRef {
    /// Length in bytes.
    pub bytes: u32,
    /// CRC-32 of the piece.
    pub digest: u32,
}

/// The stored pieces of one message that is not accepted yet.
#[derive(Clone, PartialEq, Eq, Debug, Default, Encode, Decode)]
pub(crate) struct Pieces {
    /// Pieces by sequence number, each with the entry that holds its body.
    pub(crate) parts: BTreeMap<u32, (LogIndex, PieceRef)>,
    /// Arrival time of the latest piece.
    pub(crate) last: ClusterTime,
}

impl Pieces {
    /// True if the stored pieces are exactly `listed`, without a gap, and add up to `size` bytes.
    pub(crate) fn matches(&self, listed: &[PieceRef], size: u64) -> bool {
        let stored = self.parts.iter().map(|(seq, (_, piece))| (*seq, piece));
        stored.eq((0..).zip(listed)) && self.bytes() == size
    }

    /// The entries that hold the pieces, in message order.
    pub(crate) fn bodies(&self) -> impl Iterator<Item = LogIndex> {
        self.parts.values().map(|(index, _)| *index)
    }

    pub(crate) fn bytes(&self) -> u64 {
        self.parts.values().map(|(_, piece)| piece.bytes as u64).sum()
    }

    pub(crate) fn is_orphaned(&self, now: ClusterTime) -> bool {
        self.last.0 + ORPHAN_MS < now.0
    }
}
