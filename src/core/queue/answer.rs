//! Pure. The state machine's answer to a command.

use bincode::{Decode, Encode};
use holdfast_cluster::LogIndex;
use holdfast_storage::codec::{decode, encode};

use super::fleet::{Custody, Verdict};

/// The result of a command, returned to its proposer. The order of variants is part of the format.
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub enum CommandResult {
    /// Done, or was done before.
    Done,
    /// The message is in the queue, or has been.
    Accepted,
    /// The message is withdrawn and will never be delivered.
    Withdrawn,
    /// The message cannot be withdrawn: delivery may have started.
    NotWithdrawn,
    /// The id is older than the window of recent ids, so its outcome is unknown.
    TooOld,
    /// The stored pieces differ from the entry's list.
    PiecesMissing,
    /// No room for mail, pieces or table rows.
    NoRoom,
    /// The command does not decode.
    Malformed,
    /// The route, list or record has changed since the proposer read it.
    Conflict,
    /// The cluster's feature level does not allow it yet: some members run an older version.
    LevelTooLow,
    /// The change of records took effect in this entry, which precedes any repeated proposal.
    Recorded(LogIndex),
    /// A restore has begun, and no setting changes until it ends.
    Restoring,
    /// As `Accepted`, and a keeper must have a copy under this custody before the 250.
    Shared(Custody),
    /// The verdicts on a copy, a piece, or each of several updates.
    Kept(Vec<Verdict>),
    /// Another cluster of the fleet decides the settings.
    NotPrimary,
    /// The message would pass a limit of its customer's sending.
    OverLimit,
    /// For each step of a loan, the recipients that it has moved.
    Lent(Vec<u32>),
}

impl CommandResult {
    /// Encodes the result.
    pub fn encode(&self) -> Vec<u8> {
        encode(self)
    }

    /// Decodes a result. `None` means that the outcome is unknown.
    pub fn decode(bytes: &[u8]) -> Option<CommandResult> {
        decode("answer", bytes).ok()
    }
}
