//! Pure. The Raft state machine: the effect of each command on the queue, checkpoints and
//! snapshots. Every node computes the same state from the same commands.

use std::collections::btree_map::Entry;
use std::sync::Arc;

use holdfast_cluster::{
    AdmissionRefused, ApplyError, ApplyResult, Delta, LoadedState, LogIndex, LogPosition, ReadError,
    RowSource, SnapshotChunk, StateLoader, StateMachine, StateSnapshot,
};

use super::answer::CommandResult;
use super::changes::Change;
use super::checkpoint::{self, Decoded};
use super::command::Command;
use super::departure::Departure;
use super::fleet::{Fingerprint, FleetChange, FleetTable, LeaderNotes};
use super::known_ids::RECENT_IDS_MS;
use super::ledger::Ledger;
use super::message::{ClusterTime, Envelope, Message, MessageId};
use super::message_store::{COPY_ROWS_FROM, MessageStore};
use super::observer::StatePart;
use super::origin::Origin;
use super::pieces::{PieceRef, Pieces};
use super::record_change::{ListWrite, RecordsCommand, RouteWrite};
use super::restore_step::RestoreStep;
use super::shared_settings::effects::Journalled;
use super::state::Queue;
use super::tables::RowTables;
use super::tables::models::{ModelStep, Models};
use super::tables::records::HEADROOM_BYTES;
use super::tables::restore_state::RestoreState;
use super::tables::routes::{self, RouteChange, Routes};
use super::tables::small_tables::SmallTables;
use super::tagged::Tags;
use super::{drill_domain, feature_level, known_tags, trace_ids};

use crate::queue::pieces::PIECE_BYTES_MAX;

/// Most messages that wait for their erasure to be logged.
const ERASING_MAX: usize = 1 << 18;

impl Queue {
    /// Queues the message of entry `at`. `news` tells the leader who copies it to the keepers.
    pub(super) fn insert(
        &mut self,
        at: LogPosition,
        mut message: Message,
        news: fn(MessageId) -> FleetChange,
    ) {
        let id = message.id;
        debug_assert!(!message.bodies.is_empty(), "a message has content");
        debug_assert!(message.bodies.iter().all(|body| *body <= at.index), "its content is committed");
        // The custody comes first, because marks, counts and the row all read the finished envelope.
        if let Some(custody) = self.new_custody(at, id, message.envelope.arrival_unix_s) {
            message.envelope.extensions.tagged.custody = Some(Box::new(custody));
            self.fleet_notes.push(news(id));
        }
        self.row_tables.marks.row_added(&message);
        self.row_tables.traffic.count_accepted(&self.tables, &self.row_tables.routes, &message.envelope);
        let message = self.messages.insert(message);
        if let Some(ledger) = &mut self.tables.ledger {
            ledger.accepted += 1;
        }
        self.announce_added(&message);
    }

    /// Erases a changed message if all its recipients are settled. Otherwise its keepers hear of it.
    pub(super) fn finish_or_share(
        &mut self,
        message: &Message,
        erase: &mut Vec<LogIndex>,
    ) -> Result<(), ReadError> {
        if message.unsettled().next().is_none() {
            self.remove_finished(message, erase);
            // A proposal that is repeated late must hear `Accepted`, and must not be queued again.
            self.note_settled(message);
            self.announce(Change::Removed(message.id));
            return self.follow_bounce(message, erase);
        }
        self.fleet_notes.push(FleetChange::PartlySettled(message.id));
        if message.is_set_aside() {
            self.announce(Change::SetAside(message.id));
        }
        Ok(())
    }

    /// Removes a message and adds its bodies to `erase`.
    fn remove_finished(&mut self, message: &Message, erase: &mut Vec<LogIndex>) {
        self.messages.remove(message);
        if let Some(ledger) = &mut self.tables.ledger {
            ledger.count_finished(message);
        }
        if message.custody().is_some() {
            self.fleet_notes.push(FleetChange::Settled(message.id, Fingerprint::of(message)));
        }
        self.opened.remove(&message.id);
        self.erase_content(message, erase);
    }

    /// Adds the bodies of a row that has left this cluster to `erase`.
    pub(super) fn erase_content(&mut self, message: &Message, erase: &mut Vec<LogIndex>) {
        self.row_tables.marks.row_removed(message.id);
        // Bodies are overwritten in order, so the last one stands for the whole message.
        if let Some(last) = message.bodies.last() {
            self.erasing.insert(*last, message.id);
            // A node that was behind never had some of these bodies.
            if self.erasing.len() > ERASING_MAX {
                self.erasing.pop_first();
            }
        }
        erase.extend_from_slice(&message.bodies);
    }

    pub(super) fn drop_pieces(&mut self, id: MessageId, erase: &mut Vec<LogIndex>) {
        if let Some(pieces) = self.tables.pieces.remove(&id) {
            self.piece_bytes -= pieces.bytes();
            erase.extend(pieces.bodies());
        }
    }

    /// Queues a message once, however often it is proposed. Each body that it does not keep goes to `erase`.
    fn accept(
        &mut self,
        at: LogPosition,
        id: MessageId,
        envelope: Envelope,
        size: u64,
        pieces: Vec<PieceRef>,
        erase: &mut Vec<LogIndex>,
    ) -> CommandResult {
        // A repeated proposal: its body is not needed.
        if let Some(answer) = self.previous_answer(id) {
            erase.push(at.index);
            if answer != CommandResult::Accepted {
                self.drop_pieces(id, erase);
            }
            return answer;
        }
        let origin = envelope.extensions.tagged.origin.as_deref().copied();
        if origin.is_some_and(|origin| self.row_tables.forks.is_saved(origin)) {
            erase.push(at.index);
            self.drop_pieces(id, erase);
            return CommandResult::Done;
        }
        if let Err(refusal) = self.admit_message(id, &envelope, size, &pieces) {
            erase.push(at.index);
            self.drop_pieces(id, erase);
            // The client gets a 4yz, so a repeated proposal must not succeed later.
            self.tables.recent_ids.insert(id, Departure::WITHDRAWN);
            return refusal;
        }
        let bodies = if pieces.is_empty() {
            vec![at.index]
        } else {
            self.piece_bytes -= size;
            self.tables.pieces.remove(&id).unwrap_or_default().bodies().collect()
        };
        let accepted = (at.term.0, at.index);
        // No session copies saved mail to the keepers.
        let news = if origin.is_some() { FleetChange::Changed } else { FleetChange::Accepted };
        origin.into_iter().for_each(|origin| self.row_tables.forks.note_saved(origin, self.tables.now));
        self.insert(at, Message { id, envelope, size, accepted, bodies }, news);
        CommandResult::Accepted
    }

    /// Checks a new message, and counts it against its customer's limits if it is outgoing.
    fn admit_message(
        &mut self,
        id: MessageId,
        envelope: &Envelope,
        size: u64,
        pieces: &[PieceRef],
    ) -> Result<(), CommandResult> {
        // `admit` checks this too, but may have seen an outdated state.
        if envelope.required_level() > self.level()
            || envelope.required_tags().any(|tag| !self.tags().contains(&tag))
        {
            return Err(CommandResult::LevelTooLow);
        }
        if !pieces.is_empty()
            && !self.tables.pieces.get(&id).is_some_and(|stored| stored.matches(pieces, size))
        {
            return Err(CommandResult::PiecesMissing);
        }
        if self.fleet().is_some_and(FleetTable::refuses_mail) {
            return Err(CommandResult::Withdrawn);
        }
        // Saved mail has had its 250.
        if envelope.extensions.tagged.origin.is_some() {
            return Ok(());
        }
        // The limits come last, because a message that passes them is counted at once.
        let Some(outgoing) = envelope.outgoing() else { return Ok(()) };
        let recipients = envelope.recipients.len() as u32;
        let may_borrow = self.may_borrow();
        let fits = self.row_tables.sending.count_accepted(self.tables.now, outgoing, recipients, may_borrow);
        fits.ok_or(CommandResult::OverLimit)
    }

    fn piece(
        &mut self,
        at: LogPosition,
        id: MessageId,
        seq: u32,
        piece: PieceRef,
        erase: &mut Vec<LogIndex>,
    ) -> CommandResult {
        if let Some(answer) = self.previous_answer(id) {
            erase.push(at.index);
            return answer;
        }
        if self.piece_bytes + piece.bytes as u64 > PIECE_BYTES_MAX {
            erase.push(at.index);
            return CommandResult::NoRoom;
        }
        let now = self.tables.now;
        let pieces = self.tables.pieces.entry(id).or_default();
        pieces.last = now;
        match pieces.parts.entry(seq) {
            // Proposed again to a new leader.
            Entry::Occupied(_) => erase.push(at.index),
            Entry::Vacant(free) => {
                free.insert((at.index, piece));
                self.piece_bytes += piece.bytes as u64;
            }
        }
        CommandResult::Done
    }

    /// Makes sure that message `id` is never delivered, or says that it is too late for that.
    fn withdraw(
        &mut self,
        at: LogPosition,
        id: MessageId,
        erase: &mut Vec<LogIndex>,
    ) -> Result<CommandResult, ReadError> {
        self.withdrawing.remove(&id);
        match self.messages.get(id)? {
            // A later leader may be delivering it, so only the accepting term may withdraw it.
            Some(message) if message.accepted.0 != at.term.0 => return Ok(CommandResult::NotWithdrawn),
            Some(message) if message.is_begun() => {
                return Ok(CommandResult::NotWithdrawn);
            }
            Some(message) => {
                let envelope = &message.envelope;
                self.row_tables.traffic.count_withdrawn(&self.tables, &self.row_tables.routes, envelope);
                if let Some(outgoing) = envelope.outgoing() {
                    self.row_tables.sending.count_withdrawn(outgoing, envelope.recipients.len() as u32);
                }
                self.remove_finished(&message, erase);
            }
            None => match self.tables.recent_ids.get(&id) {
                Some(Departure::WITHDRAWN) => return Ok(CommandResult::Withdrawn),
                Some(_) => return Ok(CommandResult::NotWithdrawn),
                // The message may have been accepted, delivered and forgotten.
                None if self.previous_answer(id) == Some(CommandResult::TooOld) => {
                    return Ok(CommandResult::TooOld);
                }
                None => self.drop_pieces(id, erase),
            },
        }
        self.tables.recent_ids.insert(id, Departure::WITHDRAWN);
        Ok(CommandResult::Withdrawn)
    }

    /// True if the route's last change is `expected`, with 0 for no route, or nothing is expected.
    pub(super) fn route_is_at(&self, domain: &str, expected: Option<LogIndex>) -> bool {
        let version = self.routes().get(domain).map_or(LogIndex(0), |entry| entry.made_by);
        expected.is_none_or(|expected| expected == version)
    }

    pub(super) fn change_route(
        &mut self,
        at: LogPosition,
        domain: String,
        change: RouteChange,
        expected: Option<LogIndex>,
    ) -> CommandResult {
        // `admit` checks this too, but may have seen an outdated state.
        if routes::required_level(&change) > self.level() || !change.required_tags().is_subset(self.tags()) {
            return CommandResult::LevelTooLow;
        }
        if !self.route_is_at(&domain, expected) {
            return CommandResult::Conflict;
        }
        if change == RouteChange::Remove {
            self.row_tables.traffic.forget(&domain);
        } else if self.row_tables.restore.get() == RestoreState::Blank && !drill_domain::is_reserved(&domain)
        {
            self.row_tables.restore.set(RestoreState::Ordinary);
        }
        if self.row_tables.routes.change(at.index, self.tables.now, domain, change) {
            self.announce(Change::Routes(self.tables.now));
        }
        CommandResult::Done
    }

    /// Applies a change of records once. Its notice is queued if and only if it takes effect.
    fn change_records(
        &mut self,
        at: LogPosition,
        change: RecordsCommand,
        erase: &mut Vec<LogIndex>,
    ) -> CommandResult {
        let id = change.id;
        let has_body = change.notice.is_some();
        let forgotten_at = ClusterTime(id.created_at().0 + RECENT_IDS_MS);
        let result = match self.change_result(id) {
            Some(first_result) => first_result,
            None if forgotten_at <= self.tables.now => CommandResult::TooOld,
            None => {
                let result = self.refusal_of(&change).unwrap_or_else(|| self.write_records(at, change));
                self.row_tables.change_results.insert(id, result.clone(), forgotten_at);
                result
            }
        };
        if has_body && result != CommandResult::Recorded(at.index) {
            erase.push(at.index);
        }
        result
    }

    pub(super) fn list_version(&self, domain: &str) -> LogIndex {
        self.mailbox_lists().get(domain).map_or(LogIndex(0), |list| list.changed_by)
    }

    /// Checks everything that could make a part of `change` fail.
    fn refusal_of(&self, change: &RecordsCommand) -> Option<CommandResult> {
        if change.check().is_err() || self.previous_answer(change.id).is_some() {
            return Some(CommandResult::Malformed);
        }
        let holds = change.seen.iter().all(|(key, version)| self.records().version(key) == *version)
            && change.route.as_ref().is_none_or(|write| self.route_is_at(&write.domain, write.only_if))
            && change.mailboxes.iter().all(|write| self.list_version(&write.domain) == write.only_if);
        if !holds {
            return Some(CommandResult::Conflict);
        }
        let lists = &self.row_tables.mailboxes;
        let has_room = self.records().is_within_bounds(&change.writes, self.level())
            && change.added_mailboxes().is_none_or(|(domain, names)| lists.has_room(domain, &names));
        (!has_room).then_some(CommandResult::NoRoom)
    }

    fn write_records(&mut self, at: LogPosition, change: RecordsCommand) -> CommandResult {
        self.announce_owners(&change.writes);
        self.row_tables.records.write(at.index, self.tables.now, change.writes);
        if let Some(RouteWrite { domain, change, .. }) = change.route {
            let result = self.change_route(at, domain, change, None);
            debug_assert_eq!(result, CommandResult::Done);
        }
        for ListWrite { domain, change, .. } in change.mailboxes {
            let version = self.list_version(&domain);
            let result = self.row_tables.mailboxes.change(at.index, domain, change, version);
            debug_assert_eq!(result, CommandResult::Done);
        }
        if let Some((mut envelope, size)) = change.notice {
            self.note_owners(&mut envelope);
            let accepted = (at.term.0, at.index);
            let bodies = vec![at.index];
            self.insert(
                at,
                Message { id: change.id, envelope, size, accepted, bodies },
                FleetChange::Changed,
            );
        }
        CommandResult::Recorded(at.index)
    }

    /// Lets records grow a little on full disks, so that people can log in and repair a route.
    fn admits_when_full(&self, change: &RecordsCommand) -> bool {
        let is_small = change.notice.is_none()
            && change.added_mailboxes().is_none()
            && self.records().has_room(&change.writes, self.record_bytes_when_full + HEADROOM_BYTES);
        is_small || self.change_result(change.id).is_some()
    }

    /// Raises the feature level and allows `tags`. Neither is ever taken back.
    fn raise(&mut self, level: u8, tags: Tags) -> CommandResult {
        if level >= feature_level::RESTORE && self.is_blank() {
            self.row_tables.restore.set(RestoreState::Blank);
        }
        self.tables.raised_to = self.tables.raised_to.max(level);
        self.tables.tags.extend(tags);
        self.row_tables.mailboxes.follow_level(self.tables.raised_to);
        if level >= feature_level::LEDGER {
            let accepted = self.totals().messages as u64;
            self.tables.ledger.get_or_insert(Ledger { accepted, ..Ledger::default() });
        }
        if level >= feature_level::TAGS {
            self.row_tables.routes.move_to_rows();
        }
        CommandResult::Done
    }

    fn tick(&mut self, now: ClusterTime, erase: &mut Vec<LogIndex>) {
        // Cluster time never goes back, or a forgotten id could look new again.
        self.tables.now = self.tables.now.max(now);
        let horizon = self.tables.now.0.saturating_sub(RECENT_IDS_MS);
        let oldest = MessageId::new(ClusterTime(horizon), 0, 0, 0);
        self.tables.recent_ids.remove_below(oldest);
        let orphaned: Vec<MessageId> = self
            .tables
            .pieces
            .iter()
            .filter(|(_, p)| p.is_orphaned(self.tables.now))
            .map(|(id, _)| *id)
            .collect();
        for id in orphaned {
            self.drop_pieces(id, erase);
            self.tables.recent_ids.insert(id, Departure::WITHDRAWN);
        }
        self.tables.pauses.expire(self.tables.now);
        self.hand_offs.expire(self.tables.now);
        self.row_tables.expire(self.tables.now);
    }
}

/// True if a command that does not decode may have a level or a tag of a newer version.
fn may_be_newer(command: &[u8]) -> bool {
    command.first().is_some_and(|level| !(feature_level::OLDEST..feature_level::TAGS).contains(level))
}

impl StateMachine for Queue {
    fn allows_marks(&self) -> bool {
        self.level() >= feature_level::FORKS
    }

    fn attach(&mut self, rows: Arc<dyn RowSource>) {
        let store = |from| MessageStore::with_rows(&rows, from);
        self.messages = store(0);
        self.copies = store(COPY_ROWS_FROM);
        self.row_tables = RowTables::default();
        self.rows = Some(rows);
    }

    fn frees_space(&self, command: &[u8]) -> bool {
        // The body of a repeated proposal is erased at once.
        if let Some((_, id)) = Command::peek_new_mail(command) {
            return self.previous_answer(id).is_some();
        }
        match Command::decode(command) {
            Ok(Command::Records { change }) => self.change_result(change.id).is_some(),
            Ok(Command::Fleet { change }) => change.body_owner().is_none_or(|id| self.has_row(id)),
            Ok(Command::Model { step }) => matches!(step, ModelStep::Erase(..)),
            _ => true,
        }
    }

    fn apply(&mut self, at: LogPosition, command: &[u8], body_bytes: u32) -> Result<ApplyResult, ApplyError> {
        if self.allows_marks() {
            self.row_tables.forks.note_command(at, || self.messages.totals().messages as u64);
        }
        let mut erase = Vec::new();
        let decoded = Command::decode(command);
        let journalled = decoded.as_ref().ok().and_then(|command| self.journalled(command));
        let part = decoded.as_ref().ok().and_then(StatePart::of);
        let answer = match decoded {
            Ok(Command::Accept { id, envelope, size, .. })
                if self.is_id_of_another(id, || Some(Origin::of_accepted(id, &envelope, size)))? =>
            {
                erase.push(at.index);
                CommandResult::Withdrawn
            }
            Ok(Command::Accept { id, envelope, size, pieces }) => {
                let arrival_unix_s = envelope.arrival_unix_s;
                match self.accept(at, id, envelope, size, pieces, &mut erase) {
                    CommandResult::Accepted => self.acceptance(at, id, arrival_unix_s)?,
                    refusal => refusal,
                }
            }
            Ok(Command::Piece { id, seq, piece }) => self.piece(at, id, seq, piece, &mut erase),
            Ok(Command::WithdrawOwn { id, origin }) if self.is_id_of_another(id, || origin)? => {
                self.cancel_admitted(command);
                CommandResult::Withdrawn
            }
            Ok(Command::Withdraw { id } | Command::WithdrawOwn { id, .. }) => {
                self.withdraw(at, id, &mut erase)?
            }
            Ok(Command::Settle { outcomes, dsn: notice }) => {
                self.settle(at, outcomes, notice, body_bytes, &mut erase)?
            }
            Ok(Command::Tick { now }) => {
                self.tick(now, &mut erase);
                CommandResult::Done
            }
            Ok(command) if matches!(journalled, Some(Journalled::NotPrimary | Journalled::TooLarge)) => {
                erase.extend(command.envelope().map(|_| at.index));
                if self.is_replica() { CommandResult::NotPrimary } else { CommandResult::NoRoom }
            }
            Ok(command) if self.is_restoring() && command.conflicts_with_restore() => {
                erase.extend(command.envelope().map(|_| at.index));
                CommandResult::Restoring
            }
            Ok(Command::Route { domain, change, only_if }) => self.change_route(at, domain, change, only_if),
            Ok(Command::Level { level }) => self.raise(level, Tags::new()),
            Ok(Command::Allow { level, tags }) => match known_tags::first_unknown(&tags) {
                Some(_) => return Err(ApplyError::UnknownTag(at.index)),
                None => self.raise(level.max(feature_level::TAGS), tags),
            },
            Ok(command) if !self.allows(&command) => {
                let has_body = command.envelope().is_some() || matches!(command, Command::Model { .. });
                erase.extend(has_body.then_some(at.index));
                CommandResult::LevelTooLow
            }
            Ok(Command::Records { change }) => self.change_records(at, *change, &mut erase),
            Ok(Command::Hold { recipients, is_held }) => self.hold(recipients, is_held)?,
            Ok(Command::Quarantine { items, act }) => self.leave_quarantine(items, act, &mut erase)?,
            Ok(Command::Model { step }) => {
                self.row_tables.models.step((at.index, self.tables.now), step, &mut erase)
            }
            Ok(Command::Loan { account, steps }) => {
                let take = |step| self.row_tables.sending.take_loan_step(self.tables.now, &account, step);
                CommandResult::Lent(steps.into_iter().map(take).collect())
            }
            Ok(Command::HandOffs { node, open }) => {
                self.hand_offs.set(node, open, self.tables.now);
                CommandResult::Done
            }
            Ok(Command::Configure { change }) => self.configure(at, change),
            Ok(Command::Fleet { change }) => self.apply_fleet(at, change, &mut erase)?,
            Ok(Command::Settings { step }) => self.settings_step(at, step),
            Ok(Command::Restore { step }) => self.restore_step(at.index, step),
            Ok(command) => {
                let result = self.row_tables.apply(at.index, self.tables.now, command);
                result.expect("every other command is listed in `row_tables!`")
            }
            Err(_) if !may_be_newer(command) => CommandResult::Malformed,
            Err(_) if feature_level::is_known(command[0]) => return Err(ApplyError::UnknownTag(at.index)),
            Err(_) => return Err(ApplyError::UnknownFeature(at.index, command[0])),
        };
        self.journal(at.index, journalled, &answer);
        let custody = self.fleet_notes.has_changes().then_some(StatePart::Custody);
        part.into_iter().chain(custody).for_each(|part| self.tell_observer(part));
        if cfg!(debug_assertions) {
            self.check_touched();
        }
        assert!(erase.iter().all(|body| *body <= at.index), "only committed bodies are erased");
        Ok(ApplyResult { outcome: answer.encode(), erase })
    }

    fn admit(&mut self, command: &[u8]) -> Result<(), AdmissionRefused> {
        let refuse = |result: CommandResult| Err(AdmissionRefused { outcome: result.encode() });
        match Command::peek_new_mail(command) {
            Some((level, _)) if level > self.level() => return refuse(CommandResult::LevelTooLow),
            Some((_, id)) if self.no_room && self.previous_answer(id).is_none() => {
                return refuse(CommandResult::NoRoom);
            }
            Some((level, _)) if level < feature_level::TAGS => return Ok(()),
            _ => {}
        }
        let decoded = Command::decode(command);
        let is_allowed = match &decoded {
            // These raise the level, and delivery results are never refused.
            Ok(Command::Level { .. } | Command::Settle { .. }) => true,
            Ok(Command::Allow { tags, .. }) => known_tags::first_unknown(tags).is_none(),
            Ok(command) => self.allows(command),
            // The proposer runs a newer version: its command would stop every other node.
            Err(_) => !may_be_newer(command),
        };
        if !is_allowed {
            return refuse(CommandResult::LevelTooLow);
        }
        let has_room = match decoded {
            Ok(Command::Withdraw { id } | Command::WithdrawOwn { id, .. }) => {
                // A worker has opened it, and the destination may have it before this commits.
                if self.opened.contains(&id) {
                    return refuse(CommandResult::NotWithdrawn);
                }
                self.withdrawing.insert(id);
                true
            }
            Ok(Command::Records { change }) => !self.no_room || self.admits_when_full(&change),
            Ok(Command::Configure { change }) => {
                !self.no_room || change.list_edits().all(|(_, edit)| edit.added.is_empty())
            }
            Ok(Command::Restore { step }) => !self.no_room || matches!(step, RestoreStep::Finish { .. }),
            Ok(Command::Fleet { change }) => {
                !self.no_room || change.body_owner().is_none_or(|id| self.has_row(id))
            }
            Ok(Command::Model { step }) => !self.no_room || matches!(step, ModelStep::Erase(..)),
            Ok(command) => self.row_tables.admits(command, self.no_room),
            Err(_) => true,
        };
        if has_room { Ok(()) } else { refuse(CommandResult::NoRoom) }
    }

    fn cancel_admitted(&mut self, command: &[u8]) {
        if let Some(id) = Command::decode(command).ok().and_then(|it| it.withdrawn_id()) {
            self.withdrawing.remove(&id);
        }
    }

    fn bulk_rows(&self) -> usize {
        self.row_tables.mailboxes.changed_rows()
    }

    fn delta(&mut self) -> Delta {
        let counts = (self.messages.waiting().encode_counts(), self.copies.waiting().encode_counts());
        let tables = checkpoint::encode(&self.tables, self.routes(), counts);
        let mut delta = Delta { rows: Vec::new(), gone: Vec::new(), tables };
        self.messages.delta(0, &mut delta);
        self.copies.delta(COPY_ROWS_FROM, &mut delta);
        self.row_tables.delta(&mut delta);
        delta
    }

    fn checkpointed(&mut self) -> Vec<u128> {
        [self.messages.checkpointed(0), self.copies.checkpointed(COPY_ROWS_FROM)].concat()
    }

    fn owners(&self, body: LogIndex, command: Option<&[u8]>) -> Vec<String> {
        match command.map(Command::decode) {
            Some(Ok(Command::Accept { id, .. } | Command::Piece { id, .. })) => {
                return vec![format!("message {id}")];
            }
            Some(Ok(Command::Settle { dsn: Some(notice), .. })) => {
                return vec![format!("message {}", notice.id)];
            }
            Some(Ok(Command::Records { change })) if change.notice.is_some() => {
                return vec![format!("message {}", change.id)];
            }
            Some(Ok(Command::Fleet { change })) if change.body_owner().is_some() => {
                return Vec::from_iter(change.body_owner().map(|id| format!("message {id}")));
            }
            _ => {}
        }
        if self.row_tables.models.bodies().contains(&body) {
            return vec!["the filter's learned model".into()];
        }
        let mut owners = Vec::new();
        for (id, pieces) in &self.tables.pieces {
            if pieces.bodies().any(|index| index == body) {
                owners.push(format!("message {id}, which is still coming in"));
            }
        }
        let mut note = |message: &Message| {
            if message.bodies.contains(&body) {
                owners.push(format!("message {}", message.id));
            }
        };
        if let Err(error) = self.messages.all().each(&mut note).and_then(|()| self.copies.all().each(note)) {
            tracing::error!(%error, "not all messages can be read");
        }
        owners
    }

    fn row_owner(&self, row: &[u8]) -> Option<(Vec<LogIndex>, String)> {
        if let Some(owner) = RowTables::describe_row(row) {
            return Some((Models::bodies_of_row(row), owner));
        }
        let Message { id, bodies, .. } = Message::from_row(row).ok()?;
        Some((bodies, format!("message {id}")))
    }

    fn owners_in(&self, bytes: &[u8]) -> Vec<String> {
        trace_ids::ids_in(bytes).into_iter().map(|id| format!("message {id}")).collect()
    }

    fn snapshot(&self) -> StateSnapshot {
        let pieces = self.tables.pieces.values().flat_map(Pieces::bodies);
        let pieces = SnapshotChunk { rows: Vec::new(), bodies: pieces.collect() };
        let rows = self.messages.snapshot(0).chain(self.copies.snapshot(COPY_ROWS_FROM));
        let steps = std::iter::once(pieces).chain(self.row_tables.snapshot()).map(Ok).chain(rows);
        StateSnapshot {
            tables: checkpoint::encode(&self.tables, self.routes(), Default::default()),
            chunks: Box::new(steps),
        }
    }

    fn loader(&self) -> StateLoader {
        let all = self.rows.clone();
        Box::new(move |tables| {
            let Decoded { tables, routes, counts } = checkpoint::decode(tables)?;
            let messages = MessageStore::load(all.as_ref(), 0, &counts.0)?;
            let copies = MessageStore::load(all.as_ref(), COPY_ROWS_FROM, &counts.1)?;
            let mut row_tables = RowTables::load(all.as_deref())?;
            row_tables.mailboxes.follow_level(tables.raised_to);
            if let Some(entries) = routes {
                row_tables.routes = Routes::without_rows(entries);
            }
            Ok(Box::new((tables, messages, copies, row_tables)))
        })
    }

    fn restore(&mut self, found: LoadedState) {
        let found = found.downcast::<(SmallTables, MessageStore, MessageStore, RowTables)>();
        let (tables, messages, copies, row_tables) = *found.expect("what the reading of this machine found");
        self.row_tables = row_tables;
        self.messages = messages;
        self.copies = copies;
        self.fleet_notes = LeaderNotes::default();
        self.piece_bytes = tables.pieces.values().map(Pieces::bytes).sum();
        self.tables = tables;
        self.end_change_feed();
        for part in [StatePart::Settings, StatePart::Fleet, StatePart::Custody] {
            self.tell_observer(part);
        }
    }
}
