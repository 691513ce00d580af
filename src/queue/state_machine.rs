//! Pure. What each command does to the queue. Every node computes the same from the same commands.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use holdfast_cluster::{
    AdmissionRefused, ApplyError, ApplyResult, Delta, LoadedState, LogIndex, LogPosition, ReadError, Rows,
    SnapshotChunk, StateLoader, StateMachine, StateSnapshot,
};

use super::changes::{Change, ChangeFeed};
use super::command::{Command, CommandResult, DeliveryStatus, Dsn, PieceRef, RecipientOutcome, RouteChange};
use super::feature_level;
use super::message::{ClusterTime, Envelope, Message, MessageId, RecipientState};
use super::message_store::{MessageStore, Page, Totals};
use super::tables::greylist::{self, Greylist, GreylistDecision, GreylistKeys};
use super::tables::mailboxes::{self, ListChange, MailboxList, MailboxLookup, Mailboxes, MessageRows};
use super::tables::sts_policies::{self, FetchedPolicy, SharedStsPolicies};
use super::tables::{RouteEntry, SmallTables};
use super::trace_ids;
use crate::smtp::address::Mailbox;

/// Settled and withdrawn ids are remembered for this much cluster time. Longer than a message may be proposed again: its client
/// is kept waiting for at most twice `accept_timeout`, which the node file bounds to [`ACCEPT_TIMEOUT_MAX_MS`].
pub const WINDOW_MS: u64 = 4 * 60 * 1000;

/// Longest `accept_timeout`.
pub const ACCEPT_TIMEOUT_MAX_MS: u64 = 60 * 1000;

// Twice the timeout, and as much again for clocks of nodes that run ahead of the committed tick.
const _: () = assert!(WINDOW_MS >= 4 * ACCEPT_TIMEOUT_MAX_MS);

/// Pieces of a message that is not accepted are forgotten after this much cluster time without another one.
pub const ORPHAN_MS: u64 = 10 * 60 * 1000;

/// Octets of pieces of messages that are not accepted yet, over all nodes.
pub const PIECE_BYTES_MAX: u64 = 4 << 30;

/// Messages whose erasure is still to be told at the most.
const ERASING_MAX: usize = 1 << 18;

/// Pieces of a message that is not accepted yet.
#[derive(Clone, PartialEq, Eq, Debug, Default, bincode::Encode, bincode::Decode)]
pub(crate) struct Pieces {
    pub(crate) parts: BTreeMap<u32, (LogIndex, PieceRef)>,
    pub(crate) last: ClusterTime,
}

/// What has rows beside those of messages.
type RowTables = (Mailboxes, Greylist, SharedStsPolicies);

/// The queue.
#[derive(Default)]
pub struct Queue {
    pub(crate) messages: MessageStore,
    pub(crate) tables: SmallTables,
    pub(crate) mailboxes: Mailboxes,
    pub(crate) greylist: Greylist,
    pub(crate) policies: SharedStsPolicies,
    /// Where rows are read.
    rows: Option<Arc<dyn Rows>>,
    pub(crate) piece_bytes: u64,
    /// Set while this node leads.
    pub(crate) journal: Option<ChangeFeed>,
    /// Leader only, not replicated: messages of which a transaction was opened, and those that are being withdrawn.
    opened: BTreeSet<MessageId>,
    withdrawing: BTreeSet<MessageId>,
    /// Leader only, not replicated: set while new mail could not be placed for want of room.
    no_room: bool,
    /// This node only: messages that left and whose octets are not yet overwritten, by their first body. Told to the log.
    erasing: BTreeMap<LogIndex, MessageId>,
}

impl Queue {
    /// Cluster time as far as it was committed.
    pub fn now(&self) -> ClusterTime {
        self.tables.now
    }

    /// The cluster's feature level; see `level`.
    pub fn level(&self) -> u8 {
        self.tables.level()
    }

    /// Up to `max` messages above `after`: the queue is walked in pages, since it may be larger than memory.
    pub fn page(&self, after: Option<MessageId>, max: usize) -> Page {
        self.messages.page(after, max)
    }

    /// Up to `max` ids above `after`, in rising order.
    pub fn ids(&self, after: Option<MessageId>, max: usize) -> Vec<MessageId> {
        self.messages.ids(after, max)
    }

    /// Whether a message is here.
    pub fn contains(&self, id: MessageId) -> bool {
        self.messages.contains(id)
    }

    /// A message. One that cannot be read is not here: its node is ending, since a row that the state needs is unreadable.
    pub fn message(&self, id: MessageId) -> Option<Arc<Message>> {
        self.messages.get(id).unwrap_or_else(|error| {
            tracing::error!(%id, %error, "a message cannot be read");
            None
        })
    }

    /// How many messages are waiting, and their octets.
    pub fn totals(&self) -> Totals {
        self.messages.totals()
    }

    /// How many messages are in this node's memory; the others are read where they are needed.
    pub fn young(&self) -> usize {
        self.messages.young()
    }

    /// All routes.
    pub fn routes(&self) -> &BTreeMap<String, RouteEntry> {
        &self.tables.routes
    }

    /// What stands for a domain in the table of routes, and under which name: its own, else that of the nearest `.parent`, else
    /// `*`.
    pub fn route(&self, domain: &str) -> Option<(&str, &RouteEntry)> {
        let routes = &self.tables.routes;
        let entry = |name: &str| routes.get_key_value(name).map(|(name, entry)| (name.as_str(), entry));
        if let Some(found) = entry(domain) {
            return Some(found);
        }
        let mut rest = domain;
        while let Some(at) = rest.find('.') {
            if let Some(found) = entry(&rest[at..]) {
                return Some(found);
            }
            rest = &rest[at + 1..];
        }
        entry("*")
    }

    /// The lists of mailboxes, by domain.
    pub fn lists(&self) -> &BTreeMap<String, MailboxList> {
        self.mailboxes.lists()
    }

    /// What its domain's list says of a mailbox.
    pub fn listing(&self, mailbox: &Mailbox) -> MailboxLookup {
        self.mailboxes.listing(mailbox)
    }

    /// What becomes of somebody's attempt to send something, if who is put off is to stay away so long; see [`Command::Greylist`].
    pub fn check_greylist(&self, attempt: GreylistKeys, delay_ms: u64) -> GreylistDecision {
        match self.level() < feature_level::GREYLIST {
            true => GreylistDecision::Pass,
            false => self.greylist.check(self.tables.now, attempt, delay_ms),
        }
    }

    /// What is known of a domain's MTA-STS policy.
    pub fn policy(&self, domain: &str) -> Option<&FetchedPolicy> {
        self.policies.of(domain, self.tables.now)
    }

    /// Begins to keep a journal of changes: this node leads and schedules from now on.
    pub fn begin_journal(&mut self) {
        self.journal = Some(ChangeFeed::new());
        self.opened.clear();
        self.withdrawing.clear();
    }

    /// Whether new mail is taken, as far as there is room for it on the disks of the cluster. Counts while this node leads.
    pub fn set_takes_mail(&mut self, takes_mail: bool) {
        self.no_room = !takes_mail;
    }

    /// See [`Queue::set_takes_mail`].
    pub fn takes_mail(&self) -> bool {
        !self.no_room
    }

    /// Ends the journal: this node leads no more.
    pub fn end_journal(&mut self) {
        self.no_room = false;
        self.journal = None;
        self.opened.clear();
        self.withdrawing.clear();
    }

    /// Marks a message as being delivered, unless it has left or is being withdrawn. From here on it is never taken back
    /// in this term.
    pub fn mark_opened(&mut self, id: MessageId) -> Option<Arc<Message>> {
        if self.journal.is_none() || self.withdrawing.contains(&id) {
            return None;
        }
        let message = self.message(id)?;
        self.opened.insert(id);
        Some(message)
    }

    /// The message that left and whose octets began with this body, which is overwritten now.
    pub fn erased(&mut self, body: LogIndex) -> Option<MessageId> {
        self.erasing.remove(&body)
    }

    pub(crate) fn note(&mut self, change: Change) {
        if let Some(journal) = &mut self.journal {
            journal.note(change);
        }
    }

    fn insert(&mut self, message: Message) {
        let id = message.id;
        self.messages.insert(message);
        self.note(Change::Added(id));
    }

    /// Takes a message out of the queue; its bodies die.
    fn remove_finished(&mut self, message: &Message, erase: &mut Vec<LogIndex>) {
        self.messages.remove(message);
        if let Some(first) = message.bodies.first() {
            self.erasing.insert(*first, message.id);
            // A node that was behind never had some of these bodies.
            if self.erasing.len() > ERASING_MAX {
                self.erasing.pop_first();
            }
        }
        erase.extend_from_slice(&message.bodies);
        self.opened.remove(&message.id);
    }

    fn drop_pieces(&mut self, id: MessageId, erase: &mut Vec<LogIndex>) {
        if let Some(pieces) = self.tables.pieces.remove(&id) {
            for (index, piece) in pieces.parts.into_values() {
                self.piece_bytes -= piece.bytes as u64;
                erase.push(index);
            }
        }
    }

    /// What the queue knows of an id already. One whose pieces are still coming in is new, however slow its client.
    fn previous_answer(&self, id: MessageId) -> Option<CommandResult> {
        match self.tables.recent_ids.get(&id) {
            _ if self.messages.contains(id) => Some(CommandResult::Accepted),
            _ if self.tables.pieces.contains_key(&id) => None,
            Some(true) => Some(CommandResult::Withdrawn),
            Some(false) => Some(CommandResult::Accepted),
            None if id.created_at().0 + WINDOW_MS < self.tables.now.0 => Some(CommandResult::TooOld),
            None => None,
        }
    }

    fn accept(
        &mut self,
        at: LogPosition,
        id: MessageId,
        envelope: Envelope,
        size: u64,
        pieces: Vec<PieceRef>,
        erase: &mut Vec<LogIndex>,
    ) -> CommandResult {
        // A second copy of a message that is known: its octets are not needed.
        let known = self.previous_answer(id);
        if let Some(answer) = known {
            erase.push(at.index);
            if answer != CommandResult::Accepted {
                self.drop_pieces(id, erase);
            }
            return answer;
        }
        // A leader refuses it before it is written; one that had not yet applied what it should have known might not.
        if feature_level::of_envelope(&envelope) > self.level() {
            erase.push(at.index);
            self.drop_pieces(id, erase);
            self.tables.recent_ids.insert(id, true);
            return CommandResult::LevelTooLow;
        }
        let bodies = if pieces.is_empty() {
            vec![at.index]
        } else {
            let found = self.tables.pieces.get(&id).map(|p| &p.parts);
            let matches = found.is_some_and(|parts| {
                parts.len() == pieces.len()
                    && parts
                        .iter()
                        .zip(&pieces)
                        .enumerate()
                        .all(|(n, ((seq, (_, have)), want))| *seq == n as u32 && have == want)
                    && pieces.iter().map(|p| p.bytes as u64).sum::<u64>() == size
            });
            if !matches {
                self.drop_pieces(id, erase);
                self.tables.recent_ids.insert(id, true);
                return CommandResult::PiecesMissing;
            }
            self.piece_bytes -= size;
            let parts = self.tables.pieces.remove(&id).unwrap_or_default().parts;
            parts.into_values().map(|(index, _)| index).collect()
        };
        let accepted = (at.term.0, at.index);
        self.insert(Message { id, envelope, size, accepted, bodies });
        CommandResult::Accepted
    }

    fn piece(
        &mut self,
        at: LogPosition,
        id: MessageId,
        seq: u32,
        piece: PieceRef,
        erase: &mut Vec<LogIndex>,
    ) -> CommandResult {
        let known = self.previous_answer(id);
        if let Some(answer) = known {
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

    fn withdraw(
        &mut self,
        at: LogPosition,
        id: MessageId,
        erase: &mut Vec<LogIndex>,
    ) -> Result<CommandResult, ReadError> {
        self.withdrawing.remove(&id);
        match self.messages.get(id)? {
            // A later leader schedules messages of earlier terms always, so only the accepting term may take it back.
            Some(message) if message.accepted.0 != at.term.0 => return Ok(CommandResult::NotWithdrawn),
            // Settled in part means started.
            Some(message)
                if message.envelope.recipients.iter().any(|r| r.state != RecipientState::Pending) =>
            {
                return Ok(CommandResult::NotWithdrawn);
            }
            Some(message) => self.remove_finished(&message, erase),
            None => match self.tables.recent_ids.get(&id) {
                Some(true) => return Ok(CommandResult::Withdrawn),
                Some(false) => return Ok(CommandResult::NotWithdrawn),
                // It may have been accepted, handed off and forgotten: nothing can be said of it.
                None if self.previous_answer(id) == Some(CommandResult::TooOld) => {
                    return Ok(CommandResult::TooOld);
                }
                None => self.drop_pieces(id, erase),
            },
        }
        self.tables.recent_ids.insert(id, true);
        Ok(CommandResult::Withdrawn)
    }

    fn settle(
        &mut self,
        at: LogPosition,
        outcomes: Vec<RecipientOutcome>,
        notice: Option<Dsn>,
        body_bytes: u32,
        erase: &mut Vec<LogIndex>,
    ) -> Result<CommandResult, ReadError> {
        let mut told = false;
        for outcome in outcomes {
            let number = outcome.recipient as usize;
            let Some(message) = self.messages.get(outcome.id)? else { continue };
            if message.envelope.recipients.get(number).is_none_or(|r| r.state != RecipientState::Pending) {
                continue;
            }
            let is_late = message.envelope.extensions.late.contains(&outcome.recipient);
            let dsn = message.envelope.dsn(outcome.recipient);
            told |= match outcome.fate {
                DeliveryStatus::Failed | DeliveryStatus::Expired => dsn.wants_failure(),
                DeliveryStatus::Delivered => dsn.wants_success(),
                DeliveryStatus::Delayed => !is_late,
                DeliveryStatus::Deferred | DeliveryStatus::Removed => false,
            };
            let message = self.messages.change(message, |message| {
                if outcome.fate == DeliveryStatus::Delayed {
                    message.envelope.extensions.late.insert(outcome.recipient);
                    return;
                }
                let recipient = &mut message.envelope.recipients[number];
                recipient.last_reply = outcome.reply;
                recipient.state = match outcome.fate {
                    DeliveryStatus::Delivered => RecipientState::Delivered,
                    DeliveryStatus::Failed => RecipientState::Failed,
                    DeliveryStatus::Expired => RecipientState::Expired,
                    DeliveryStatus::Removed => RecipientState::Removed,
                    DeliveryStatus::Deferred => {
                        recipient.attempts += 1;
                        RecipientState::Pending
                    }
                    DeliveryStatus::Delayed => recipient.state,
                };
            });
            if message.pending().next().is_none() {
                self.remove_finished(&message, erase);
                self.tables.recent_ids.insert(outcome.id, false);
                self.note(Change::Removed(outcome.id));
            }
        }
        match notice {
            // Neither lost nor doubled: it counts if and only if this entry settled somebody whose sender is to be told.
            Some(Dsn { id, envelope }) if told && !self.messages.contains(id) => {
                let accepted = (at.term.0, at.index);
                self.insert(Message {
                    id,
                    envelope,
                    size: body_bytes as u64,
                    accepted,
                    bodies: vec![at.index],
                });
            }
            _ => erase.push(at.index),
        }
        Ok(CommandResult::Done)
    }

    fn change_route(
        &mut self,
        at: LogPosition,
        domain: String,
        change: RouteChange,
        only_if: Option<LogIndex>,
    ) -> CommandResult {
        // A leader refuses it before it is written; one that had not yet applied what it should have known might not.
        if feature_level::of_change(&change) > self.level() {
            return CommandResult::LevelTooLow;
        }
        let stands = self.tables.routes.get(&domain).map(|entry| entry.made_by);
        if only_if.is_some() && only_if != stands {
            return CommandResult::Conflict;
        }
        // Who sets all routes again and again, as a script may, has the queue walked for those that change.
        let is_same = |entry: &RouteEntry| matches!(&change, RouteChange::Set(route) if entry.route.as_ref() == Some(route));
        let since = match self.tables.routes.get(&domain).filter(|entry| is_same(entry)) {
            Some(entry) => entry.since,
            None => {
                self.note(Change::Routes(self.tables.now));
                self.tables.now
            }
        };
        let route = match change {
            RouteChange::Set(route) => Some(route),
            RouteChange::Hold => None,
            RouteChange::Remove => {
                self.tables.routes.remove(&domain);
                return CommandResult::Done;
            }
        };
        self.tables.routes.insert(domain, RouteEntry { route, since, made_by: at.index });
        CommandResult::Done
    }

    fn tick(&mut self, now: ClusterTime, erase: &mut Vec<LogIndex>) {
        self.tables.now = self.tables.now.max(now);
        let horizon = self.tables.now.0.saturating_sub(WINDOW_MS);
        let oldest = MessageId::new(ClusterTime(horizon), 0, 0, 0);
        self.tables.recent_ids = self.tables.recent_ids.split_off(&oldest);
        let orphaned: Vec<MessageId> = self
            .tables
            .pieces
            .iter()
            .filter(|(_, p)| p.last.0 + ORPHAN_MS < self.tables.now.0)
            .map(|(id, _)| *id)
            .collect();
        for id in orphaned {
            self.drop_pieces(id, erase);
            self.tables.recent_ids.insert(id, true);
        }
        self.greylist.expire(self.tables.now);
        self.policies.expire(self.tables.now);
    }
}

impl StateMachine for Queue {
    fn attach(&mut self, rows: Arc<dyn Rows>) {
        self.messages = MessageStore::with_rows(Arc::new(MessageRows(rows.clone())));
        (self.mailboxes, self.greylist, self.policies) = RowTables::default();
        self.rows = Some(rows);
    }

    fn frees_space(&self, command: &[u8]) -> bool {
        match Command::decode(command) {
            // Of a message that is known nothing stays.
            Ok(Command::Accept { id, .. } | Command::Piece { id, .. }) => self.previous_answer(id).is_some(),
            _ => true,
        }
    }

    fn apply(&mut self, at: LogPosition, command: &[u8], body_bytes: u32) -> Result<ApplyResult, ApplyError> {
        let mut erase = Vec::new();
        let answer = match Command::decode(command) {
            Ok(Command::Accept { id, envelope, size, pieces }) => {
                self.accept(at, id, envelope, size, pieces, &mut erase)
            }
            Ok(Command::Piece { id, seq, piece }) => self.piece(at, id, seq, piece, &mut erase),
            Ok(Command::Withdraw { id }) => self.withdraw(at, id, &mut erase)?,
            Ok(Command::Settle { outcomes, notice }) => {
                self.settle(at, outcomes, notice, body_bytes, &mut erase)?
            }
            Ok(Command::Tick { now }) => {
                self.tick(now, &mut erase);
                CommandResult::Done
            }
            Ok(Command::Route { domain, change, only_if }) => self.change_route(at, domain, change, only_if),
            Ok(Command::Mailboxes { .. }) if self.level() < feature_level::MAILBOXES => {
                CommandResult::LevelTooLow
            }
            Ok(Command::Mailboxes { domain, change, only_if }) => {
                self.mailboxes.change(at.index, domain, change, only_if)
            }
            Ok(Command::Greylist { .. }) if self.level() < feature_level::GREYLIST => {
                CommandResult::LevelTooLow
            }
            Ok(Command::Greylist { triplets, networks }) => {
                self.greylist.note(self.tables.now, triplets, networks);
                CommandResult::Done
            }
            Ok(Command::Policy { .. }) if self.level() < feature_level::POLICIES => {
                CommandResult::LevelTooLow
            }
            Ok(Command::Policy { fetched }) => match self.policies.note(self.tables.now, fetched) {
                true => CommandResult::Done,
                false => CommandResult::NoRoom,
            },
            Ok(Command::Level { level }) => {
                self.tables.raised_to = self.tables.raised_to.max(level);
                CommandResult::Done
            }
            Err(_) => match command.first() {
                Some(level) if !feature_level::is_known(*level) => {
                    return Err(ApplyError::UnknownFeature(at.index, *level));
                }
                _ => CommandResult::Malformed,
            },
        };
        if cfg!(debug_assertions) {
            self.check_touched();
        }
        Ok(ApplyResult { outcome: answer.encode(), erase })
    }

    fn admit(&mut self, command: &[u8]) -> Result<(), AdmissionRefused> {
        let decoded = Command::decode(command);
        let needed = match &decoded {
            Ok(Command::Route { change, .. }) => feature_level::of_change(change),
            Ok(Command::Accept { envelope, .. }) => feature_level::of_envelope(envelope),
            Ok(Command::Mailboxes { .. }) => feature_level::MAILBOXES,
            Ok(Command::Greylist { .. }) => feature_level::GREYLIST,
            Ok(Command::Policy { .. }) => feature_level::POLICIES,
            // Whoever proposes it is ahead of the cluster: it would stop all who are not.
            Err(_) if command.first().is_some_and(|level| !feature_level::is_known(*level)) => u8::MAX,
            _ => feature_level::OLDEST,
        };
        if needed > self.level() {
            return Err(AdmissionRefused { outcome: CommandResult::LevelTooLow.encode() });
        }
        if self.no_room
            && let Ok(Command::Accept { id, .. } | Command::Piece { id, .. }) = &decoded
            && self.previous_answer(*id).is_none()
        {
            return Err(AdmissionRefused { outcome: CommandResult::NoRoom.encode() });
        }
        let is_refused = match &decoded {
            Ok(Command::Mailboxes { change: ListChange::Add(_), .. } | Command::Greylist { .. }) => {
                self.no_room
            }
            Ok(Command::Policy { fetched }) => self.no_room || !self.policies.concerns(fetched),
            _ => false,
        };
        if is_refused {
            return Err(AdmissionRefused { outcome: CommandResult::NoRoom.encode() });
        }
        if let Ok(Command::Withdraw { id }) = decoded {
            if self.opened.contains(&id) {
                return Err(AdmissionRefused { outcome: CommandResult::NotWithdrawn.encode() });
            }
            self.withdrawing.insert(id);
        }
        Ok(())
    }

    fn cancel_admitted(&mut self, command: &[u8]) {
        if let Ok(Command::Withdraw { id }) = Command::decode(command) {
            self.withdrawing.remove(&id);
        }
    }

    fn delta(&mut self) -> Delta {
        let (mut rows, mut gone) = self.messages.delta();
        let (lists, void) = self.mailboxes.delta();
        rows.extend(lists);
        gone.extend(void);
        for (more, void) in [self.greylist.delta(), self.policies.delta()] {
            rows.extend(more);
            gone.extend(void);
        }
        Delta { rows, gone, tables: self.tables.encode() }
    }

    fn checkpointed(&mut self) -> Vec<u128> {
        self.messages.checkpointed()
    }

    fn owners(&self, body: LogIndex, command: Option<&[u8]>) -> Vec<String> {
        match command.map(Command::decode) {
            Some(Ok(Command::Accept { id, .. } | Command::Piece { id, .. })) => {
                return vec![format!("message {id}")];
            }
            Some(Ok(Command::Settle { notice: Some(notice), .. })) => {
                return vec![format!("message {}", notice.id)];
            }
            _ => {}
        }
        let mut owners = Vec::new();
        for (id, pieces) in &self.tables.pieces {
            if pieces.parts.values().any(|(index, _)| *index == body) {
                owners.push(format!("message {id}, which is still coming in"));
            }
        }
        let each = self.messages.all().each(|message| {
            if message.bodies.contains(&body) {
                owners.push(format!("message {}", message.id));
            }
        });
        if let Err(error) = each {
            tracing::error!(%error, "not all messages can be read");
        }
        owners
    }

    fn row_owner(&self, row: &[u8]) -> Option<(Vec<LogIndex>, String)> {
        if let Some(owner) =
            mailboxes::owner(row).or_else(|| greylist::owner(row)).or_else(|| sts_policies::owner(row))
        {
            return Some((Vec::new(), owner));
        }
        let Message { id, bodies, .. } = Message::from_row(row).ok()?;
        Some((bodies, format!("message {id}")))
    }

    fn owners_in(&self, octets: &[u8]) -> Vec<String> {
        trace_ids::ids_in(octets).into_iter().map(|id| format!("message {id}")).collect()
    }

    fn snapshot(&self) -> StateSnapshot {
        let pieces = self.tables.pieces.values().flat_map(|p| p.parts.values().map(|(index, _)| *index));
        let pieces = SnapshotChunk { rows: Vec::new(), bodies: pieces.collect() };
        // Each by itself: a step goes to another node in one piece, and a message may have a thousand recipients.
        let step = |message: Arc<Message>| {
            Ok(SnapshotChunk { rows: vec![(message.id.0, message.row())], bodies: message.bodies.clone() })
        };
        let messages = self.messages.all().flat_map(move |messages| {
            let (messages, failed) = messages.map_or_else(|e| (Vec::new(), Some(Err(e))), |all| (all, None));
            messages.into_iter().map(step).chain(failed)
        });
        let beside = self.mailboxes.steps().chain(self.greylist.steps()).chain(self.policies.steps());
        let steps = std::iter::once(pieces).chain(beside).map(Ok).chain(messages);
        StateSnapshot { tables: self.tables.encode(), steps: Box::new(steps) }
    }

    fn loader(&self) -> StateLoader {
        let (of_messages, all) = (self.messages.rows(), self.rows.clone());
        Box::new(move |tables| {
            let messages = MessageStore::of_checkpoint(of_messages)?;
            let rows = all.as_deref();
            let beside: RowTables = (
                Mailboxes::of_checkpoint(rows)?,
                Greylist::of_checkpoint(rows)?,
                SharedStsPolicies::of_checkpoint(rows)?,
            );
            Ok(Box::new((SmallTables::decode(tables)?, messages, beside)))
        })
    }

    fn restore(&mut self, found: LoadedState) {
        let found = found.downcast::<(SmallTables, MessageStore, RowTables)>();
        let (tables, messages, beside) = *found.expect("what the reading of this machine found");
        (self.mailboxes, self.greylist, self.policies) = beside;
        self.messages = messages;
        let parts = tables.pieces.values().flat_map(|p| p.parts.values());
        self.piece_bytes = parts.map(|(_, piece)| piece.bytes as u64).sum();
        self.tables = tables;
        self.end_journal();
    }
}
