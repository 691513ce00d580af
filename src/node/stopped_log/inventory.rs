//! Lists and verifies the unsettled messages of a survivor, one body in memory at a time.
//!
//! The queue's messages come first. Damage or an unfinished snapshot can leave stray bodies, which
//! no queued message owns. Their envelopes are sought in all rows and entries still on disk.
//!
//! An inventory is of the cluster's own mail or of its copies. It passes over the other kind.
//!
//! An export of the own mail reports how many copies it left out. A damaged message of one kind
//! does not fail the export of the other, but both report damage to the log itself. A message whose
//! records are all destroyed cannot be named, and shows only as `log damage`.

use std::collections::{BTreeMap, BTreeSet};

use holdfast_cluster::recovery::offline::{EntryContent, decode_entry};
use holdfast_cluster::{LogIndex, ReadError};
use holdfast_core::queue::fleet::{ClusterNumber, FleetCommand};
use holdfast_core::queue::message_store::id_of_row;
use holdfast_core::queue::settlement::Dsn;
use holdfast_core::queue::{Command, Message, MessageId, ids_in, own_id};

use super::survivor::Survivor;

/// One result of the inventory.
pub enum Finding<'a> {
    /// A message with verified content.
    Whole(&'a Message),
    /// A message that the cluster had settled and erased, by an entry that the survivor lacks.
    Settled(&'a Message),
    /// A message with damaged content, and the reason.
    Damaged(&'a Message, String),
    /// An intact body that is part of no whole message, and the id in its trace header.
    Fragment(LogIndex, Option<MessageId>),
    /// An id in a damaged range. Nothing else is known of the message.
    Unreadable(MessageId),
}

/// The mail that an inventory is of.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Mail {
    /// The messages that the survivor's cluster was to deliver.
    Own,
    /// Its copies of this cluster's messages, or of all others'.
    Copies(Option<ClusterNumber>),
}

/// The receiver of findings. An error ends the inventory.
pub type OnFinding<'a> = dyn FnMut(Finding<'_>) -> anyhow::Result<()> + 'a;

/// Reports everything that `survivor` has of the unsettled messages of `mail`.
///
/// # Errors
/// The error of `report`, or of a record that has become unreadable since the scan.
pub fn each(survivor: &Survivor, mail: Mail, report: &mut OnFinding<'_>) -> anyhow::Result<()> {
    let is_unapplied = |index: &LogIndex| survivor.last.is_none_or(|last| *index > last.index);
    let strays = survivor.log.bodies().filter(|index| survivor.is_damaged() || is_unapplied(index));
    let is_model =
        |index: &LogIndex| survivor.queue.models().values().any(|it| it.parts.values().any(|it| it == index));
    let strays = strays.filter(|index| !survivor.released.contains(index) && !is_model(index)).collect();
    let mut inventory = Inventory { survivor, mail, report, strays, found: BTreeSet::new() };
    for messages in survivor.queue.all_messages().chain(survivor.queue.all_copies()) {
        messages?.iter().try_for_each(|message| inventory.verify_and_report(message))?;
    }
    if !inventory.strays.is_empty() || survivor.is_damaged() {
        inventory.search_rows()?;
        inventory.search_entries()?;
        inventory.report_rest()?;
    }
    Ok(())
}

struct Inventory<'a, 'b> {
    survivor: &'a Survivor,
    mail: Mail,
    report: &'a mut OnFinding<'b>,
    /// Intact bodies without an owner so far.
    strays: BTreeSet<LogIndex>,
    /// Reported messages that are not in the queue.
    found: BTreeSet<MessageId>,
}

impl Inventory<'_, '_> {
    fn is_wanted(&self, message: &Message) -> bool {
        match self.survivor.home_of_copy(message) {
            None => self.mail == Mail::Own,
            home => [Mail::Copies(None), Mail::Copies(home)].contains(&self.mail),
        }
    }

    fn verify_and_report(&mut self, message: &Message) -> anyhow::Result<()> {
        if !self.is_wanted(message) {
            self.claim_bodies(message);
            return Ok(());
        }
        let finding = verify(self.survivor, message);
        if !matches!(finding, Finding::Damaged(..)) {
            self.claim_bodies(message);
        }
        (self.report)(finding)
    }

    fn claim_bodies(&mut self, message: &Message) {
        for index in &message.bodies {
            self.strays.remove(index);
        }
    }

    fn is_settled(&self, id: MessageId) -> bool {
        self.survivor.queue.has_left(id)
    }

    /// True once for each message that is neither queued nor known to be settled.
    fn is_new(&mut self, id: MessageId) -> bool {
        !self.survivor.queue.has_row(id) && !self.is_settled(id) && self.found.insert(id)
    }

    /// Reports a message from an old or void record, if it owns a stray or a damaged body.
    fn consider(&mut self, message: &Message) -> anyhow::Result<()> {
        let is_left = |index: &LogIndex| self.strays.contains(index) || self.survivor.log.is_lost(*index);
        if self.is_settled(message.id) {
            self.claim_bodies(message);
        } else if message.bodies.iter().any(is_left) && self.is_new(message.id) {
            // An unfinished snapshot lacks bodies that were never erased.
            match verify(self.survivor, message) {
                Finding::Settled(_) if self.is_wanted(message) => {
                    (self.report)(Finding::Damaged(message, INCOMPLETE.into()))?
                }
                _ => self.verify_and_report(message)?,
            }
        }
        Ok(())
    }

    /// Precedes [`Inventory::search_entries`], because a row knows which recipients are settled.
    fn search_rows(&mut self) -> anyhow::Result<()> {
        let log = &self.survivor.log;
        for (key, location) in log.row_records() {
            // Rows of other tables do not decode to a message with their own key.
            if let Ok(message) = Message::from_row(&log.row(*location)?)
                && id_of_row(*key) == Some(message.id)
            {
                self.consider(&message)?;
            }
        }
        Ok(())
    }

    fn search_entries(&mut self) -> anyhow::Result<()> {
        let log = &self.survivor.log;
        let mut pieces: BTreeMap<MessageId, BTreeMap<u32, LogIndex>> = BTreeMap::new();
        let mut copy_pieces = Vec::new();
        for (&index, location) in log.entry_records() {
            let EntryContent::Command(command) = decode_entry(log.head(*location)?)? else { continue };
            let (id, envelope, size) = match Command::decode(&command) {
                Ok(Command::Accept { id, envelope, size, .. }) => (id, envelope, size),
                Ok(Command::Settle { dsn: Some(Dsn { id, envelope }), .. }) => {
                    (id, envelope, location.body_bytes.into())
                }
                Ok(Command::Records { change }) => {
                    let Some((envelope, size)) = change.notice else { continue };
                    (change.id, envelope, size)
                }
                Ok(Command::Piece { id, seq, .. }) if self.strays.contains(&index) => {
                    pieces.entry(id).or_default().entry(seq).or_insert(index);
                    continue;
                }
                Ok(Command::Fleet { change: FleetCommand::Copy { row, .. } }) => {
                    (row.id, row.envelope, row.size)
                }
                Ok(Command::Fleet { change: FleetCommand::Piece { id, seq, .. } })
                    if self.strays.contains(&index) =>
                {
                    pieces.entry(id).or_default().insert(seq, index);
                    copy_pieces.push(index);
                    continue;
                }
                Ok(Command::Model { .. }) => {
                    self.strays.remove(&index);
                    continue;
                }
                _ => continue,
            };
            let bodies = pieces.remove(&id).map_or(vec![index], |parts| parts.into_values().collect());
            self.consider(&Message { id, envelope, size, accepted: (0, index), bodies })?;
        }
        // An unfinished copy is no damage: its home has the message, or never acknowledged it.
        if self.mail == Mail::Own || !self.survivor.is_damaged() {
            self.strays = &self.strays - &copy_pieces.into_iter().collect();
        }
        Ok(())
    }

    fn report_rest(&mut self) -> anyhow::Result<()> {
        let log = &self.survivor.log;
        for index in std::mem::take(&mut self.strays) {
            let id = own_id(&log.body(index)?);
            if !id.is_some_and(|id| self.is_settled(id)) {
                self.found.extend(id);
                (self.report)(Finding::Fragment(index, id))?;
            }
        }
        let mut ids = Vec::new();
        log.each_hole(&mut |_, _, bytes| ids.extend(ids_in(bytes)));
        ids.retain(|id| self.is_new(*id));
        ids.into_iter().try_for_each(|id| (self.report)(Finding::Unreadable(id)))
    }
}

const INCOMPLETE: &str = "part of its content is missing";

/// Reads all bodies of `message`, and checks their CRCs, their owner and their total size.
fn verify<'m>(survivor: &Survivor, message: &'m Message) -> Finding<'m> {
    let mut size = 0;
    for (number, index) in message.bodies.iter().enumerate() {
        match message.read_body(number, |index| survivor.log.body(index)) {
            Ok(body) => size += body.len() as u64,
            Err(ReadError::Absent(_)) if !survivor.is_damaged() => return Finding::Settled(message),
            Err(ReadError::Absent(_)) => {
                return Finding::Damaged(message, format!("the body of entry {index} is missing"));
            }
            Err(error) => return Finding::Damaged(message, error.to_string()),
        }
    }
    if size == message.size { Finding::Whole(message) } else { Finding::Damaged(message, INCOMPLETE.into()) }
}
