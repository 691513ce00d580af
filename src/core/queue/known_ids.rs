//! Pure. Tells a new message from a repeated proposal, and from another message with its id.
//!
//! A machine that has returned from the past can issue an id again.

use holdfast_cluster::ReadError;

use super::answer::CommandResult;
use super::command::Command;
use super::departure::Departure;
use super::feature_level;
use super::message::{Message, MessageId};
use super::origin::Origin;
use super::state::Queue;

/// Cluster time for which settled and withdrawn ids are remembered. It outlasts repeated proposals,
/// which end after twice `accept_timeout`; see [`ACCEPT_TIMEOUT_MAX_MS`].
pub const RECENT_IDS_MS: u64 = 4 * 60 * 1000;

/// Longest `accept_timeout`.
pub const ACCEPT_TIMEOUT_MAX_MS: u64 = 60 * 1000;

// Twice the timeout, and as much again for clocks of nodes that run ahead of the committed tick.
const _: () = assert!(RECENT_IDS_MS >= 4 * ACCEPT_TIMEOUT_MAX_MS);

impl Queue {
    /// Remembers the id of a message that has left.
    pub(super) fn note_settled(&mut self, message: &Message) {
        let has_checks = self.level() >= feature_level::FORKS;
        let departure = if has_checks { Departure::settled(Origin::of(message)) } else { Departure::SETTLED };
        self.tables.recent_ids.insert(message.id, departure);
    }

    /// Returns the result that an id already has. An id with pending pieces is new at any age.
    pub(super) fn previous_answer(&self, id: MessageId) -> Option<CommandResult> {
        match self.tables.recent_ids.get(&id) {
            _ if self.messages.contains(id) => Some(CommandResult::Accepted),
            _ if self.tables.pieces.contains_key(&id) => None,
            Some(Departure::WITHDRAWN) => Some(CommandResult::Withdrawn),
            Some(_) => Some(CommandResult::Accepted),
            None if id.created_at().0 + RECENT_IDS_MS < self.tables.now.0 => Some(CommandResult::TooOld),
            None => None,
        }
    }

    /// True if `id` is in use, or lately was. A node that was restored from a copy could issue it again.
    pub fn knows_id(&self, id: MessageId) -> bool {
        self.has_row(id)
            || self.has_left(id)
            || self.tables.pieces.contains_key(&id)
            || self.change_result(id).is_some()
    }

    /// True if `id` belongs to a message, and that is not the one of `origin`.
    pub(super) fn is_id_of_another(
        &self,
        id: MessageId,
        origin: impl FnOnce() -> Option<Origin>,
    ) -> Result<bool, ReadError> {
        if self.level() < feature_level::FORKS {
            return Ok(false);
        }
        Ok(match (self.messages.get(id)?, self.tables.recent_ids.get(&id)) {
            (Some(message), _) => Some(Origin::of(&message)) != origin(),
            (None, Some(departure)) => origin().is_none_or(|it| departure.is_of_another_than(it)),
            (None, None) => false,
        })
    }

    /// Returns the command that withdraws `id`, and with it the `accept` that was proposed, if any.
    pub fn withdrawal(&self, id: MessageId, accept: Option<&Command>) -> Command {
        let origin = match accept {
            _ if self.level() < feature_level::FORKS => return Command::Withdraw { id },
            Some(Command::Accept { envelope, size, .. }) => Some(Origin::of_accepted(id, envelope, *size)),
            _ => None,
        };
        Command::WithdrawOwn { id, origin }
    }
}
