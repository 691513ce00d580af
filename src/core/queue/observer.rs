//! Pure. Tells the node which part of the state a command may have changed. Not replicated.

use super::command::Command;
use super::fleet::FleetCommand;

/// A part of the state that background jobs wait for.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum StatePart {
    /// Routes, lists, records, models, and all else that does not change with each message.
    Settings,
    /// The fleet's table.
    Fleet,
    /// The leader's feed of changes of custody.
    Custody,
}

impl StatePart {
    /// Returns the part that `command` is about; `None` for mail and its counts.
    pub(super) fn of(command: &Command) -> Option<StatePart> {
        match command {
            Command::Accept { .. }
            | Command::Piece { .. }
            | Command::Withdraw { .. }
            | Command::WithdrawOwn { .. }
            | Command::Settle { .. }
            | Command::Tick { .. }
            | Command::Greylist { .. }
            | Command::Loan { .. }
            | Command::HandOffs { .. }
            | Command::Fleet {
                change:
                    FleetCommand::Piece { .. }
                    | FleetCommand::Copy { .. }
                    | FleetCommand::Update(_)
                    | FleetCommand::Watermarks(_),
            } => None,
            Command::Fleet { .. } => Some(StatePart::Fleet),
            _ => Some(StatePart::Settings),
        }
    }
}

/// Hears of each change. It runs under the queue's lock, so it must only wake others.
pub(super) type Observer = Box<dyn Fn(StatePart) + Send + Sync>;
