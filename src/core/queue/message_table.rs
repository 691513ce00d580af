//! Pure. A table of messages: young ones in memory, spilled ones in the newest checkpoint's rows.
//!
//! | message | in memory | in the rows | until |
//! | --- | --- | --- | --- |
//! | new or changed | yes | no, or an older state | the next checkpoint writes its row |
//! | written | yes | yes | the following checkpoint finds it unchanged and spills it |
//! | spilled | no | yes | a change loads it again |
//! | removed | no | masked | the next checkpoint deletes its row |
//!
//! A message stays young for one to two checkpoints, so memory depends on recent traffic, not on
//! the queue's length. After a crash, the log is replayed over the newest complete checkpoint.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::Arc;

use bincode::{Decode, Encode};
use holdfast_cluster::{Bytes, ReadError, RowSource};
use holdfast_storage::codec;
use memchr::memmem;

use super::backlog::Backlog;
use super::message::{Message, MessageId};

/// The row keys that one table has. A key is the first one plus an id.
pub(super) const TABLE_KEYS: u128 = 1 << 100;

/// The numbers of shared messages, by home and epoch.
type ByEpoch = BTreeMap<(u8, u32), usize>;

/// Messages that are read in one step. One may have a row of a megabyte.
const READ_BATCH: usize = 100;

/// Fewest messages whose counts a checkpoint stores. Fewer are quickly counted at a start.
const STORED_COUNTS_FROM: usize = if cfg!(test) { 2 } else { 50_000 };
/// Largest [`Backlog::size`] that is stored, because every checkpoint writes it whole.
const STORED_COUNTS_MAX: usize = 250_000;

/// What a queue amounts to. The order of fields is part of the format.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Encode, Decode)]
pub struct Totals {
    /// Messages.
    pub messages: usize,
    /// Their octets.
    pub bytes: u64,
    /// Messages that were tried and put off.
    pub deferred: usize,
}

/// A message in memory.
struct CachedMessage {
    message: Arc<Message>,
    /// Whether the rows have it too, or will when the checkpoint under way is complete.
    has_row: bool,
}

/// All messages.
#[derive(Default)]
pub(crate) struct MessageTable {
    young: BTreeMap<MessageId, CachedMessage>,
    /// Where rows are read. Without it everything stays in memory.
    rows: Option<Arc<dyn RowSource>>,
    totals: Totals,
    backlog: Backlog,
    by_epoch: ByEpoch,
    /// Waiting messages with a quarantined, rejected or bouncing recipient. A start always reads them.
    mixed: BTreeSet<MessageId>,
    /// In memory and newer than any row.
    dirty: BTreeSet<MessageId>,
    /// Rows of the checkpoint under way, and of the newest complete one, as far as they are still in memory and unchanged.
    writing: BTreeSet<MessageId>,
    written: BTreeSet<MessageId>,
    /// Rows that are void: since the last checkpoint was begun, and in the one under way.
    left: BTreeSet<MessageId>,
    leaving: BTreeSet<MessageId>,
}

impl MessageTable {
    /// No messages, and where their rows will be.
    pub(crate) fn with_rows(rows: Arc<dyn RowSource>) -> MessageTable {
        MessageTable { rows: Some(rows), ..MessageTable::default() }
    }

    pub(crate) fn totals(&self) -> Totals {
        self.totals
    }

    pub(crate) fn backlog(&self) -> &Backlog {
        &self.backlog
    }

    pub(crate) fn by_epoch(&self) -> &ByEpoch {
        &self.by_epoch
    }

    fn row_of(&self, id: MessageId) -> Option<&Arc<dyn RowSource>> {
        let masked = self.left.contains(&id) || self.leaving.contains(&id);
        self.rows.as_ref().filter(|rows| !masked && rows.contains(id.0))
    }

    pub(crate) fn contains(&self, id: MessageId) -> bool {
        self.young.contains_key(&id) || self.row_of(id).is_some()
    }

    /// A message, from memory or from its row.
    pub(crate) fn get(&self, id: MessageId) -> Result<Option<Arc<Message>>, ReadError> {
        if let Some(young) = self.young.get(&id) {
            return Ok(Some(young.message.clone()));
        }
        let Some(rows) = self.row_of(id) else { return Ok(None) };
        let row = rows.get(id.0)?;
        Ok(row.map(|row| {
            Arc::new(Message::from_row(&row).expect("a row has the CRC of what this version wrote"))
        }))
    }

    /// Up to `max` ids above `after`, in rising order.
    pub(crate) fn ids(&self, after: Option<MessageId>, max: usize) -> Vec<MessageId> {
        let from = after.map_or(Bound::Unbounded, Bound::Excluded);
        let young = self.young.range((from, Bound::Unbounded)).take(max);
        let mut ids: Vec<MessageId> = young.map(|(id, _)| *id).collect();
        let Some(rows) = &self.rows else { return ids };
        let mut cursor = after.map(|id| id.0);
        let mut found = 0;
        let mut step = max;
        while found < max {
            let keys = rows.keys(cursor, step);
            let visible = keys.iter().map(|key| MessageId(*key));
            let visible = visible.filter(|id| !self.left.contains(id) && !self.leaving.contains(id));
            let before = ids.len();
            ids.extend(visible);
            found += ids.len() - before;
            if keys.len() < step {
                break;
            }
            // Thousands of removed messages may come first.
            cursor = keys.last().copied();
            step = step.max(READ_BATCH);
        }
        ids.sort();
        ids.dedup();
        ids.truncate(max);
        ids
    }

    fn count(&mut self, message: &Message) {
        let is_indexed = message.has_quarantined() || message.bouncing().next().is_some();
        if is_indexed && !message.is_set_aside() || message.rejected().next().is_some() {
            self.mixed.insert(message.id);
        }
        self.totals.messages += 1;
        self.totals.bytes += message.size;
        self.totals.deferred += message.is_deferred() as usize;
        if let Some(custody) = message.custody() {
            *self.by_epoch.entry((custody.home, custody.epoch)).or_default() += 1;
        }
    }

    fn discount(&mut self, message: &Message) {
        self.mixed.remove(&message.id);
        self.totals.messages -= 1;
        self.totals.bytes -= message.size;
        self.totals.deferred -= message.is_deferred() as usize;
        if let Some(key) = message.custody().map(|custody| (custody.home, custody.epoch))
            && let Some(count @ 2..) = self.by_epoch.remove(&key)
        {
            self.by_epoch.insert(key, count - 1);
        }
    }

    /// Takes in a message that is not here yet.
    pub(crate) fn insert(&mut self, message: Message) -> Arc<Message> {
        let id = message.id;
        self.count(&message);
        self.backlog.add(&message, None);
        self.dirty.insert(id);
        // A message that returns replaces its old row, so the next checkpoint must not delete that.
        let message = Arc::new(message);
        let has_row = self.left.remove(&id);
        self.young.insert(id, CachedMessage { message: message.clone(), has_row });
        message
    }

    /// Changes one recipient of a message that is here.
    pub(crate) fn change(
        &mut self,
        message: Arc<Message>,
        recipient: usize,
        change: impl FnOnce(&mut Message),
    ) -> Arc<Message> {
        let id = message.id;
        self.discount(&message);
        self.backlog.remove(&message, Some(recipient));
        let young = self.young.entry(id).or_insert(CachedMessage { message: message.clone(), has_row: true });
        drop(message);
        change(Arc::make_mut(&mut young.message));
        let changed = young.message.clone();
        self.count(&changed);
        self.backlog.add(&changed, Some(recipient));
        self.written.remove(&id);
        self.dirty.insert(id);
        changed
    }

    /// Takes out a message that is here.
    pub(crate) fn remove(&mut self, message: &Message) {
        let id = message.id;
        self.discount(message);
        self.backlog.remove(message, None);
        self.dirty.remove(&id);
        self.written.remove(&id);
        if self.young.remove(&id).is_none_or(|young| young.has_row) {
            self.left.insert(id);
        }
    }

    /// Rows of what changed since the last call, and keys of rows that are void since.
    pub(crate) fn delta(&mut self) -> (Vec<(u128, Vec<u8>)>, Vec<u128>) {
        let mut rows = Vec::with_capacity(self.dirty.len());
        for id in &self.dirty {
            if let Some(young) = self.young.get_mut(id) {
                young.has_row = true;
                rows.push((id.0, young.message.row()));
            }
        }
        self.writing = std::mem::take(&mut self.dirty);
        self.leaving = std::mem::take(&mut self.left);
        (rows, self.leaving.iter().map(|id| id.0).collect())
    }

    /// The checkpoint of the last [`MessageTable::delta`] is complete. Returns the keys of messages that were spilled.
    pub(crate) fn checkpointed(&mut self) -> Vec<u128> {
        self.leaving.clear();
        self.backlog.drop_empty_domains();
        let unchanged = |id: &MessageId| self.young.contains_key(id) && !self.dirty.contains(id);
        let writing = std::mem::take(&mut self.writing).into_iter().filter(unchanged).collect();
        let spilled = std::mem::replace(&mut self.written, writing);
        if self.rows.is_none() {
            return Vec::new();
        }
        spilled.into_iter().filter_map(|id| self.young.remove(&id).map(|_| id.0)).collect()
    }

    /// Encodes the counts for a checkpoint. Returns nothing if a start should count the rows.
    pub(crate) fn encode_counts(&self) -> Vec<u8> {
        let is_worthwhile = self.totals.messages >= STORED_COUNTS_FROM
            && self.backlog.size() + self.mixed.len() <= STORED_COUNTS_MAX;
        match is_worthwhile {
            true if !self.mixed.is_empty() => {
                codec::encode(&(self.totals, &self.backlog, &self.by_epoch, &self.mixed))
            }
            true if self.by_epoch.is_empty() => codec::encode(&(self.totals, &self.backlog)),
            true => codec::encode(&(self.totals, &self.backlog, &self.by_epoch)),
            false => Vec::new(),
        }
    }

    /// The messages of the newest checkpoint. They are read only if its `counts` do not cover them.
    ///
    /// `on_read` gets at least each one that has a quarantined, rejected or bouncing recipient.
    pub(crate) fn load(
        rows: Option<Arc<dyn RowSource>>,
        counts: &[u8],
        on_read: &mut dyn FnMut(&Message),
    ) -> Result<MessageTable, String> {
        if let Some(((totals, backlog, by_epoch, mixed), source)) = decode_counts(counts).zip(rows.as_ref())
            && source.count_below(TABLE_KEYS) == Some(totals.messages)
        {
            for keys in Vec::from_iter(mixed.iter().map(|id| id.0)).chunks(READ_BATCH) {
                for (_, row) in source.read(keys).map_err(|e| e.to_string())? {
                    on_read(&Message::from_row(&row)?);
                }
            }
            return Ok(MessageTable { rows, totals, backlog, by_epoch, mixed, ..MessageTable::default() });
        }
        let mut messages = MessageTable { rows, ..MessageTable::default() };
        let mut after = None;
        while let Some(rows) = messages.rows.clone() {
            let keys = rows.keys(after, READ_BATCH);
            let Some(last) = keys.last() else { break };
            after = Some(*last);
            for (_, row) in rows.read(&keys).map_err(|e| e.to_string())? {
                let message = Message::from_row(&row)?;
                on_read(&message);
                messages.count(&message);
                messages.backlog.add(&message, None);
            }
        }
        Ok(messages)
    }

    /// Up to `max` messages above `after`: those in memory, and the ids of those to be read.
    pub(crate) fn page(&self, after: Option<MessageId>, max: usize) -> Page {
        self.page_of(self.ids(after, max))
    }

    /// Makes a page of queued messages, whose `ids` must be in rising order.
    pub(crate) fn page_of(&self, ids: impl IntoIterator<Item = MessageId>) -> Page {
        let mut page = Page { rows: self.rows.clone(), ..Page::default() };
        for id in ids {
            page.last = Some(id);
            match self.young.get(&id) {
                Some(young) => page.young.push(young.message.clone()),
                None => page.spilled.push(id.0),
            }
        }
        page
    }

    /// What a reading of all messages needs: it goes on without this.
    pub(crate) fn all(&self) -> AllMessages {
        AllMessages {
            young: self.young.iter().map(|(id, young)| (*id, young.message.clone())).collect(),
            void: self.left.union(&self.leaving).copied().collect(),
            rows: self.rows.clone(),
            after: None,
            then: None,
        }
    }

    /// The newest message in memory.
    pub(crate) fn newest(&self) -> Option<&Message> {
        self.young.last_key_value().map(|(_, young)| &*young.message)
    }

    /// How many messages are in memory.
    pub(crate) fn young(&self) -> usize {
        self.young.len()
    }
}

/// Decodes counts in any of the three forms of [`MessageTable::encode_counts`].
fn decode_counts(bytes: &[u8]) -> Option<(Totals, Backlog, ByEpoch, BTreeSet<MessageId>)> {
    let unshared =
        codec::decode_large("counts", bytes).map(|(totals, backlog)| (totals, backlog, ByEpoch::new()));
    let unmixed = unshared.or_else(|_| codec::decode_large("counts", bytes));
    let all = unmixed.map(|(totals, backlog, by_epoch)| (totals, backlog, by_epoch, BTreeSet::new()));
    all.or_else(|_| codec::decode_large("counts", bytes)).ok()
}

/// A step of a walk over the queue. The queue is not locked while it is read.
#[derive(Default)]
pub struct Page {
    /// The last id, where the next page goes on; `None` if the walk is over.
    pub last: Option<MessageId>,
    young: Vec<Arc<Message>>,
    spilled: Vec<u128>,
    rows: Option<Arc<dyn RowSource>>,
    /// The parts of the page that lie in other tables.
    others: Vec<Page>,
}

impl Page {
    /// Adds the page of another table.
    pub(crate) fn and(mut self, other: Page) -> Page {
        self.last = self.last.max(other.last);
        self.others.push(other);
        self
    }

    /// Without some messages, which were looked at before.
    pub(crate) fn without(mut self, seen: &BTreeSet<MessageId>) -> Page {
        if !seen.is_empty() {
            self.young.retain(|message| !seen.contains(&message.id));
            self.spilled.retain(|id| !seen.contains(&MessageId(*id)));
        }
        self
    }

    /// The messages in order of their ids, as they were when the page was made or a little later. May block: not to be called
    /// with the queue locked. What cannot be read is left out, as its node is ending.
    pub fn read(self) -> Vec<Arc<Message>> {
        self.read_naming("")
    }

    /// Reads like [`Page::read`], but may skip the messages that have no address at `domain`.
    pub fn read_naming(mut self, domain: &str) -> Vec<Arc<Message>> {
        if let Some(rows) = self.rows.filter(|_| !self.spilled.is_empty()) {
            let mut rows = rows.read(&self.spilled).unwrap_or_default();
            // A row holds its domains verbatim, and a search costs far less than decoding.
            let domain = memmem::Finder::new(domain);
            rows.retain(|(_, row)| domain.find(row).is_some());
            self.young.extend(rows.iter().filter_map(|(_, row)| Message::from_row(row).ok()).map(Arc::new));
        }
        self.young.extend(self.others.into_iter().flat_map(|page| page.read_naming(domain)));
        self.young.sort_by_key(|message| message.id);
        self.young
    }
}

/// All messages at one moment, to be read some at a time: those of the rows, and then the young ones, each kind in order. No checkpoint
/// may be completed meanwhile.
pub struct AllMessages {
    young: BTreeMap<MessageId, Arc<Message>>,
    void: BTreeSet<MessageId>,
    /// None once all rows were read.
    rows: Option<Arc<dyn RowSource>>,
    after: Option<u128>,
    /// The messages of a second table.
    then: Option<Box<AllMessages>>,
}

impl AllMessages {
    /// Appends the messages of a second table.
    pub(crate) fn and(self, other: AllMessages) -> AllMessages {
        AllMessages { then: Some(other.into()), ..self }
    }

    /// Reads all of them, one after the other.
    pub(crate) fn each(self, mut each: impl FnMut(&Message)) -> Result<(), ReadError> {
        for messages in self {
            messages?.iter().for_each(|message| each(message));
        }
        Ok(())
    }

    fn read(&self, keys: Vec<u128>) -> Result<Vec<Arc<Message>>, ReadError> {
        let Some(rows) = &self.rows else { return Ok(Vec::new()) };
        let is_wanted = |id: MessageId| !self.void.contains(&id) && !self.young.contains_key(&id);
        let keys: Vec<u128> = keys.into_iter().filter(|key| is_wanted(MessageId(*key))).collect();
        let message =
            |row: &Bytes| Message::from_row(row).expect("a row has the CRC of what this version wrote");
        Ok(rows.read(&keys)?.iter().map(|(_, row)| Arc::new(message(row))).collect())
    }
}

impl Iterator for AllMessages {
    type Item = Result<Vec<Arc<Message>>, ReadError>;

    fn next(&mut self) -> Option<Result<Vec<Arc<Message>>, ReadError>> {
        let keys = self.rows.as_ref().map(|rows| rows.keys(self.after, READ_BATCH)).unwrap_or_default();
        if let Some(last) = keys.last() {
            self.after = Some(*last);
            return Some(self.read(keys));
        }
        self.rows = None;
        let step: Vec<Arc<Message>> = std::iter::from_fn(|| self.young.pop_first())
            .take(READ_BATCH)
            .map(|(_, message)| message)
            .collect();
        if step.is_empty() { self.then.as_mut()?.next() } else { Some(Ok(step)) }
    }
}

/// A view of the checkpoint that has only the rows of one table, under their ids.
pub struct MessageRows {
    /// All rows.
    pub all: Arc<dyn RowSource>,
    /// The table's first row key.
    pub from: u128,
}

impl RowSource for MessageRows {
    fn contains(&self, id: u128) -> bool {
        id < TABLE_KEYS && self.all.contains(self.from + id)
    }

    fn get(&self, id: u128) -> Result<Option<Bytes>, ReadError> {
        self.all.get(self.from + id)
    }

    fn read(&self, ids: &[u128]) -> Result<Vec<(u128, Bytes)>, ReadError> {
        let mut rows = self.all.read(&Vec::from_iter(ids.iter().map(|id| self.from + id)))?;
        rows.iter_mut().for_each(|(key, _)| *key -= self.from);
        Ok(rows)
    }

    fn keys(&self, after: Option<u128>, max: usize) -> Vec<u128> {
        let after = after.map_or(self.from.checked_sub(1), |id| Some(self.from + id.min(TABLE_KEYS)));
        let ids = self.all.keys(after, max).into_iter().map(|key| key - self.from);
        ids.filter(|id| *id < TABLE_KEYS).collect()
    }

    fn count_below(&self, id: u128) -> Option<usize> {
        Some(self.all.count_below(self.from + id.min(TABLE_KEYS))? - self.all.count_below(self.from)?)
    }
}
