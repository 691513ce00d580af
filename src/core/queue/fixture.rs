//! A queue for tests, which checks its invariants after each command, and the parts of commands.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};

use holdfast_cluster::{
    Bytes, LogIndex, LogPosition, ReadError, RowSource, SnapshotChunk, StateMachine, Term,
};

use super::answer::CommandResult;
use super::command::Command;
use super::message::{ClusterTime, Envelope, Extensions, Message, MessageId, Recipient};
use super::notice::{Notice, Origin};
use super::record_change::{RecordChange, RecordWrite};
use super::settlement::{DeliveryStatus, Dsn, RecipientOutcome};
use super::state::Queue;
use crate::smtp::address::{Mailbox, ReversePath};

pub(super) fn envelope(recipients: usize) -> Envelope {
    let recipients =
        (0..recipients).map(|n| Recipient::new(Mailbox::parse(&format!("r{n}@d.example")).unwrap(), false));
    let sender = ReversePath(Some(Mailbox::parse("s@o.example").unwrap()));
    Envelope {
        sender,
        recipients: recipients.collect(),
        eight_bit: false,
        arrival_unix_s: 0,
        confidential: false,
        extensions: Extensions::default(),
    }
}

pub(super) fn id(n: u16) -> MessageId {
    MessageId::new(ClusterTime(1_000_000), 1, 1, n)
}

/// Rows as a log would have them.
#[derive(Clone, Default)]
pub(super) struct Checkpointed(pub(super) Arc<Mutex<BTreeMap<u128, Bytes>>>);

impl Checkpointed {
    pub(super) fn write(&self, rows: Vec<(u128, Vec<u8>)>, gone: Vec<u128>) {
        let mut all = self.0.lock().unwrap();
        all.extend(rows.into_iter().map(|(key, row)| (key, row.into())));
        gone.iter().for_each(|key| drop(all.remove(key)));
    }
}

impl RowSource for Checkpointed {
    fn contains(&self, key: u128) -> bool {
        self.0.lock().unwrap().contains_key(&key)
    }

    fn get(&self, key: u128) -> Result<Option<Bytes>, ReadError> {
        Ok(self.0.lock().unwrap().get(&key).cloned())
    }

    fn read(&self, keys: &[u128]) -> Result<Vec<(u128, Bytes)>, ReadError> {
        let all = self.0.lock().unwrap();
        Ok(keys.iter().filter_map(|key| Some((*key, all.get(key)?.clone()))).collect())
    }

    fn keys(&self, after: Option<u128>, max: usize) -> Vec<u128> {
        let from = after.map_or(0, |after| after + 1);
        self.0.lock().unwrap().range(from..).take(max).map(|(key, _)| *key).collect()
    }

    fn count_below(&self, key: u128) -> Option<usize> {
        Some(self.0.lock().unwrap().range(..key).count())
    }
}

pub(super) fn all(queue: &Queue) -> BTreeMap<MessageId, Message> {
    let mut found = BTreeMap::new();
    queue.messages.all().each(|m| drop(found.insert(m.id, m.clone()))).unwrap();
    found
}

/// A state's rows, and the bodies that it needs.
pub(super) fn read(steps: holdfast_cluster::SnapshotChunks) -> (Vec<(u128, Vec<u8>)>, BTreeSet<LogIndex>) {
    let steps: Vec<SnapshotChunk> = steps.map(|step| step.unwrap()).collect();
    let bodies = steps.iter().flat_map(|step| step.bodies.iter().copied()).collect();
    (steps.into_iter().flat_map(|step| step.rows).collect(), bodies)
}

pub(super) fn restore(queue: &mut Queue, tables: &[u8]) {
    let reading = queue.loader();
    queue.restore(reading(tables).unwrap());
}

pub(super) struct World {
    pub(super) queue: Queue,
    pub(super) index: u64,
    pub(super) term: u64,
    /// Bodies that a node would still hold.
    pub(super) bodies: BTreeSet<LogIndex>,
}

impl World {
    pub(super) fn new() -> World {
        World { queue: Queue::default(), index: 0, term: 1, bodies: Default::default() }
    }

    pub(super) fn apply(&mut self, command: Command, body_bytes: u32) -> CommandResult {
        let result = self.apply_unchecked(&command, body_bytes);
        self.queue.check();
        assert_eq!(self.bodies, read(self.queue.snapshot().chunks).1, "every body is live or erased");
        result
    }

    pub(super) fn apply_unchecked(&mut self, command: &Command, body_bytes: u32) -> CommandResult {
        self.index += 1;
        let at = LogPosition { term: Term(self.term), index: LogIndex(self.index) };
        if body_bytes > 0 {
            self.bodies.insert(at.index);
        }
        let applied = self.queue.apply(at, &command.encode(), body_bytes).unwrap();
        self.bodies.retain(|index| !applied.erase.contains(index));
        CommandResult::decode(&applied.outcome).unwrap()
    }

    pub(super) fn accept(&mut self, n: u16, recipients: usize) -> CommandResult {
        let command = Command::Accept { id: id(n), envelope: envelope(recipients), size: 9, pieces: vec![] };
        self.apply(command, 9)
    }

    pub(super) fn settle(
        &mut self,
        n: u16,
        recipient: u16,
        fate: DeliveryStatus,
        notice: Option<u16>,
    ) -> CommandResult {
        let outcome = RecipientOutcome { id: id(n), recipient, status: fate, reply: "x".into() };
        let notice = notice.map(|n| Dsn { id: id(n), envelope: envelope(1) });
        let body = if notice.is_some() { 5 } else { 0 };
        self.apply(Command::Settle { outcomes: vec![outcome], dsn: notice }, body)
    }
}

pub(super) fn write(key: &str, bytes: Option<usize>, ttl_ms: Option<u64>) -> RecordWrite {
    RecordWrite { key: key.into(), value: bytes.map(|bytes| vec![7; bytes]), ttl_ms }
}

pub(super) fn notice() -> Notice {
    let [sender, recipient] = ["panel@o.example", "ann@d.example"].map(|text| Mailbox::parse(text).unwrap());
    Notice {
        sender,
        sender_name: String::new(),
        recipient,
        subject: "Invitation".into(),
        body: "Welcome".into(),
        html: None,
    }
}

/// Returns the command of change number `n`, and the size of its body.
pub(super) fn records_entry(n: u16, change: RecordChange) -> (Command, u32) {
    let (change, body) = change.into_entry(id(n), &Origin::default());
    (Command::Records { change }, body.len() as u32)
}
