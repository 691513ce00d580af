//! Pure. The commands that a cluster commits as a member of a fleet.

use bincode::{Decode, Encode};

use super::roster::{ClusterNumber, Roster};
use super::update::{SharedRow, Update};
use super::watermarks::Watermark;
use crate::queue::feature_level;
use crate::queue::message::{ClusterTime, MessageId};
use crate::queue::pieces::PieceRef;

/// A command. The order of variants and fields is part of the log format.
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub enum FleetCommand {
    /// Makes this cluster a member. It conflicts with any other membership.
    Join {
        /// Its number.
        own: ClusterNumber,
        /// The roster, which has `own`.
        roster: Roster,
        /// The time to which cluster time jumps, so that new ids differ from the fleet's old ones.
        not_before: ClusterTime,
    },
    /// Takes in what a roster knows more.
    Merge(Roster),
    /// Records that no lease is left for the closed epochs of a cluster.
    Fence {
        /// The cluster.
        home: ClusterNumber,
        /// The lowest epoch that this does not cover.
        below: u32,
    },
    /// Begins or ends standing alone.
    Alone(bool),
    /// Begins or ends the time in which a forced takeover waives the lease.
    Forced(bool),
    /// Shares those of the messages that are not shared yet.
    Share {
        /// The messages.
        ids: Vec<MessageId>,
        /// A random number, which may name a timeline.
        nonce: u64,
    },
    /// Adopts those of the rows that this cluster may adopt.
    Adopt {
        /// The messages.
        ids: Vec<MessageId>,
        /// A random number, which may name a timeline.
        nonce: u64,
    },
    /// Stores this entry's body as a piece of a copy.
    Piece {
        /// The message.
        id: MessageId,
        /// Number of the piece from 0.
        seq: u32,
        /// Length and checksum of the body.
        piece: PieceRef,
    },
    /// Stores a copy. The content is this entry's body, or the pieces.
    Copy {
        /// The row.
        row: Box<SharedRow>,
        /// The message's waiting DSNs, which this cluster must have.
        notices: Vec<MessageId>,
        /// The pieces in order; empty if the body is here.
        pieces: Vec<PieceRef>,
    },
    /// Changes or erases rows, with one verdict for each update.
    Update(Vec<Update>),
    /// Forgets some of the ids that were adopted more than a day ago.
    Forget,
    /// Records up to where this cluster has had every row. Needs [`feature_level::WATERMARKS`].
    Watermarks(Vec<Watermark>),
}

impl FleetCommand {
    /// Returns the lowest feature level that can express it.
    pub fn required_level(&self) -> u8 {
        match self {
            FleetCommand::Join { roster, .. } | FleetCommand::Merge(roster) => roster.required_level(),
            FleetCommand::Watermarks(_) => feature_level::WATERMARKS,
            _ => feature_level::FLEET,
        }
    }

    /// Returns the message whose content is this entry's body.
    pub fn body_owner(&self) -> Option<MessageId> {
        match self {
            FleetCommand::Piece { id, .. } => Some(*id),
            FleetCommand::Copy { row, .. } => Some(row.id),
            _ => None,
        }
    }
}
