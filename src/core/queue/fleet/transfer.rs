//! Pure. A home's side of custody: the effect of joining, closing, sharing and adopting.

use std::sync::Arc;

use holdfast_cluster::{LogIndex, LogPosition, ReadError};

use super::command::FleetCommand;
use super::custody::Custody;
use super::notes::FleetChange;
use super::roster::{ClusterNumber, ClusterState, Roster};
use super::table::FleetTable;
use crate::queue::answer::CommandResult;
use crate::queue::changes::Change;
use crate::queue::message::{ClusterTime, Message, MessageId};
use crate::queue::state::Queue;

impl Queue {
    /// Applies the command of entry `at`.
    pub(crate) fn apply_fleet(
        &mut self,
        at: LogPosition,
        command: FleetCommand,
        erase: &mut Vec<LogIndex>,
    ) -> Result<CommandResult, ReadError> {
        let Some(fleet) = self.tables.fleet.as_deref_mut() else {
            erase.extend(command.body_owner().map(|_| at.index));
            return Ok(match command {
                FleetCommand::Join { own, roster, not_before } => self.join(own, roster, not_before),
                _ => CommandResult::Conflict,
            });
        };
        match command {
            FleetCommand::Join { own, roster, .. } if (own, roster.id) == (fleet.own, fleet.roster.id) => {}
            FleetCommand::Join { .. } => return Ok(CommandResult::Conflict),
            FleetCommand::Merge(roster) => {
                let before = fleet.standing().epoch;
                fleet.merge(&roster);
                if before != fleet.standing().epoch {
                    self.announce(Change::Routes(self.now()));
                }
            }
            FleetCommand::Fence { home, below } => fleet.fence(home, below),
            FleetCommand::Alone(is_alone) => fleet.is_alone = is_alone,
            FleetCommand::Forced(is_forced) => fleet.is_forced = is_forced,
            FleetCommand::Share { ids, nonce } => {
                ids.into_iter().try_for_each(|id| self.share(at, id, nonce))?;
            }
            FleetCommand::Adopt { ids, nonce } => {
                ids.into_iter().try_for_each(|id| self.adopt_row(at, id, nonce))?;
            }
            FleetCommand::Piece { id, seq, piece } => {
                return Ok(CommandResult::Kept(vec![self.keep_piece(at.index, (id, seq, piece), erase)]));
            }
            FleetCommand::Copy { row, notices, pieces } => {
                let verdict = self.keep_copy(at.index, (*row, notices, pieces), erase)?;
                return Ok(CommandResult::Kept(vec![verdict]));
            }
            FleetCommand::Update(updates) => {
                let verdicts = updates.iter().map(|update| self.keep_update(at.index, update, erase));
                return Ok(CommandResult::Kept(verdicts.collect::<Result<_, _>>()?));
            }
            FleetCommand::Forget => self.row_tables.marks.forget(self.tables.now),
            FleetCommand::Watermarks(all) => all.into_iter().for_each(|it| self.tables.watermarks.raise(it)),
        }
        Ok(CommandResult::Done)
    }

    fn join(&mut self, own: ClusterNumber, mut roster: Roster, not_before: ClusterTime) -> CommandResult {
        match roster.members.get(&own).map(|member| member.standing.state) {
            Some(ClusterState::Invited) => roster.set_state(own, ClusterState::Joined),
            Some(_) if roster.members.len() == 1 => {}
            // A cluster that has lost its log cannot resume its number: it lacks its own mail.
            _ => return CommandResult::Conflict,
        }
        let mut fleet = FleetTable::new(own, roster.clone());
        fleet.merge(&roster);
        self.tables.fleet = Some(Box::new(fleet));
        self.tables.now = self.tables.now.max(not_before);
        CommandResult::Done
    }

    /// Returns the custody of a message that entry `at` shares; `None` while nothing is shared.
    pub(crate) fn new_custody(&mut self, at: LogPosition, id: MessageId, nonce: u64) -> Option<Custody> {
        let fleet = self.tables.fleet.as_deref_mut().filter(|fleet| fleet.shares())?;
        let home = fleet.own;
        let epoch = fleet.standing().epoch;
        let stamp = fleet.timelines.stamp(at, (id.0, nonce));
        let born_ms = id.created_at().0;
        Some(Custody { home, epoch, stamp, born_ms, ..Custody::default() })
    }

    /// Returns the answer to an `Accept` that has taken effect, with the custody of its first row.
    pub(crate) fn acceptance(
        &mut self,
        at: LogPosition,
        id: MessageId,
        nonce: u64,
    ) -> Result<CommandResult, ReadError> {
        if self.fleet().is_none() {
            return Ok(CommandResult::Accepted);
        }
        let custody = match self.messages.get(id)? {
            Some(message) if message.custody().is_none_or(|it| it.adoptions == 0) => {
                message.custody().copied()
            }
            // The message has left, but its 250 still needs a keeper: a DSN may wait only here.
            _ => self.new_custody(at, id, nonce),
        };
        Ok(custody.map_or(CommandResult::Accepted, |it| CommandResult::Shared(Custody { changes: 0, ..it })))
    }

    fn share(&mut self, at: LogPosition, id: MessageId, nonce: u64) -> Result<(), ReadError> {
        let Some(message) = self.messages.get(id)?.filter(|it| it.custody().is_none()) else { return Ok(()) };
        if let Some(custody) = self.new_custody(at, id, nonce) {
            self.messages
                .change(message, 0, |it| it.envelope.extensions.tagged.custody = Some(custody.into()));
            self.fleet_notes.push(FleetChange::Changed(id));
        }
        Ok(())
    }

    /// Moves a stranded row into this cluster's open epoch. Its bodies stay where they are.
    fn adopt_row(&mut self, at: LogPosition, id: MessageId, nonce: u64) -> Result<(), ReadError> {
        let Some(row) = self.stored_row(id)? else { return Ok(()) };
        let (Some(&old), Some(fleet)) = (row.custody(), self.tables.fleet.as_deref_mut()) else {
            return Ok(());
        };
        if !fleet.may_adopt(old.home, old.epoch) {
            return Ok(());
        }
        let custody = Custody {
            home: fleet.own,
            epoch: fleet.standing().epoch,
            adoptions: old.adoptions.saturating_add(1),
            changes: 0,
            stamp: fleet.timelines.stamp(at, (id.0, nonce)),
            born_ms: old.born_ms,
            adopted_ms: Some(self.tables.now.0),
        };
        if self.messages.contains(id) {
            self.messages.remove(&row);
        } else {
            self.copies.remove(&row);
            self.tables.ledger.iter_mut().for_each(|ledger| ledger.adopted += 1);
        }
        let mut message: Message = Arc::unwrap_or_clone(row);
        message.envelope.extensions.tagged.custody = Some(Box::new(custody));
        message.accepted.0 = 0;
        self.tables.recent_ids.remove(&id);
        self.row_tables.marks.mark_adopted(&message, self.tables.now);
        let message = self.messages.insert(message);
        self.announce_added(&message);
        self.fleet_notes.push(FleetChange::Adopted(message.clone(), old.home));
        self.renew_lost_bounces(message);
        Ok(())
    }
}
