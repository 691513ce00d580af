//! Pure. A cluster's own messages, or its copies: those that wait, and those that are set aside.
//!
//! Each kind has its own table and range of row keys. Scans, counts and ages of the queue therefore
//! cost nothing for spam. A message moves when it gains or loses its last pending recipient.
//!
//! | rows from | table |
//! | --- | --- |
//! | 0 | own messages with a pending recipient |
//! | 1 << 100 | such copies |
//! | 2 << 100 | own messages without one |
//! | 3 << 100 | such copies |

use std::sync::Arc;

use holdfast_cluster::{Delta, ReadError, RowSource, SnapshotChunk};

use super::message::{Message, MessageId};
use super::message_table::{AllMessages, MessageRows, MessageTable, Page, TABLE_KEYS, Totals};
use super::quarantine::index::QuarantineIndex;
use super::rejected_index::Failures;

/// The first row key of the copies.
pub(crate) const COPY_ROWS_FROM: u128 = TABLE_KEYS;
/// The distance of a store's second table from its first.
const SET_ASIDE_OFFSET: u128 = 2 * TABLE_KEYS;
/// The first row key after all messages and copies.
pub const MAIL_ROWS_END: u128 = 4 * TABLE_KEYS;

/// Returns the message whose row has this key, in whichever table.
pub fn id_of_row(key: u128) -> Option<MessageId> {
    (key < MAIL_ROWS_END).then_some(MessageId(key % TABLE_KEYS))
}

/// The store.
#[derive(Default)]
pub(crate) struct MessageStore {
    waiting: MessageTable,
    set_aside: MessageTable,
    index: QuarantineIndex,
    failures: Failures,
}

fn rows_from(all: &Arc<dyn RowSource>, from: u128) -> Arc<dyn RowSource> {
    Arc::new(MessageRows { all: all.clone(), from })
}

impl MessageStore {
    /// Creates an empty store whose row keys begin at `from`.
    pub(crate) fn with_rows(all: &Arc<dyn RowSource>, from: u128) -> MessageStore {
        let [waiting, set_aside] =
            [from, from + SET_ASIDE_OFFSET].map(|from| MessageTable::with_rows(rows_from(all, from)));
        MessageStore { waiting, set_aside, ..MessageStore::default() }
    }

    /// Loads the store from the newest checkpoint. It reads each row that an index lists.
    pub(crate) fn load(
        all: Option<&Arc<dyn RowSource>>,
        from: u128,
        counts: &[u8],
    ) -> Result<MessageStore, String> {
        let mut index = QuarantineIndex::default();
        let mut failures = Failures::default();
        let mut on_read = |message: &Message| {
            index.add(message, None);
            failures.add(message, None);
        };
        let mut load =
            |from, counts| MessageTable::load(all.map(|all| rows_from(all, from)), counts, &mut on_read);
        let set_aside = load(from + SET_ASIDE_OFFSET, &[][..])?;
        let waiting = load(from, counts)?;
        Ok(MessageStore { waiting, set_aside, index, failures })
    }

    /// Returns the messages that have a pending recipient.
    pub(crate) fn waiting(&self) -> &MessageTable {
        &self.waiting
    }

    pub(crate) fn index(&self) -> &QuarantineIndex {
        &self.index
    }

    pub(crate) fn failures(&self) -> &Failures {
        &self.failures
    }

    /// Returns the totals of both tables.
    pub(crate) fn totals(&self) -> Totals {
        let [a, b] = [self.waiting.totals(), self.set_aside.totals()];
        Totals { messages: a.messages + b.messages, bytes: a.bytes + b.bytes, deferred: a.deferred }
    }

    /// Lists the numbers of shared messages by home and epoch. A key may occur twice.
    pub(crate) fn by_epoch(&self) -> impl Iterator<Item = (&(u8, u32), &usize)> {
        self.waiting.by_epoch().iter().chain(self.set_aside.by_epoch())
    }

    /// Returns the second table unless it is empty, which saves most clusters every look into it.
    fn set_aside(&self) -> Option<&MessageTable> {
        Some(&self.set_aside).filter(|table| table.totals().messages > 0)
    }

    pub(crate) fn contains(&self, id: MessageId) -> bool {
        self.waiting.contains(id) || self.set_aside().is_some_and(|table| table.contains(id))
    }

    pub(crate) fn get(&self, id: MessageId) -> Result<Option<Arc<Message>>, ReadError> {
        match (self.waiting.get(id)?, self.set_aside()) {
            (None, Some(table)) => table.get(id),
            (found, _) => Ok(found),
        }
    }

    /// Returns up to `max` ids above `after`, in rising order.
    pub(crate) fn ids(&self, after: Option<MessageId>, max: usize) -> Vec<MessageId> {
        let mut ids = [self.waiting.ids(after, max), self.set_aside.ids(after, max)].concat();
        ids.sort();
        ids.truncate(max);
        ids
    }

    /// Returns up to `max` messages above `after`.
    pub(crate) fn page(&self, after: Option<MessageId>, max: usize) -> Page {
        self.page_of(&self.ids(after, max))
    }

    /// Makes a page of those of `ids` that are here. They must be in rising order.
    pub(crate) fn page_of(&self, ids: &[MessageId]) -> Page {
        let page = |table: &MessageTable| table.page_of(ids.iter().copied().filter(|id| table.contains(*id)));
        self.set_aside().map(page).into_iter().fold(page(&self.waiting), Page::and)
    }

    /// Returns every message, to be read without the store.
    pub(crate) fn all(&self) -> AllMessages {
        self.waiting.all().and(self.set_aside.all())
    }

    fn table_of(&mut self, is_set_aside: bool) -> &mut MessageTable {
        if is_set_aside { &mut self.set_aside } else { &mut self.waiting }
    }

    /// Takes in a message that is not here yet.
    pub(crate) fn insert(&mut self, message: Message) -> Arc<Message> {
        self.index.add(&message, None);
        self.failures.add(&message, None);
        self.table_of(message.is_set_aside()).insert(message)
    }

    /// Changes one recipient of a message that is here.
    pub(crate) fn change(
        &mut self,
        message: Arc<Message>,
        recipient: usize,
        change: impl FnOnce(&mut Message),
    ) -> Arc<Message> {
        let was = message.is_set_aside();
        self.index.remove(&message, Some(recipient));
        self.failures.remove(&message, Some(recipient));
        let changed = self.table_of(was).change(message, recipient, change);
        self.index.add(&changed, Some(recipient));
        self.failures.add(&changed, Some(recipient));
        if changed.is_set_aside() == was {
            return changed;
        }
        self.table_of(was).remove(&changed);
        self.table_of(!was).insert(Arc::unwrap_or_clone(changed))
    }

    /// Takes out a message that is here.
    pub(crate) fn remove(&mut self, message: &Message) {
        self.index.remove(message, None);
        self.failures.remove(message, None);
        self.table_of(message.is_set_aside()).remove(message);
    }

    fn tables(&mut self, from: u128) -> [(&mut MessageTable, u128); 2] {
        [(&mut self.waiting, from), (&mut self.set_aside, from + SET_ASIDE_OFFSET)]
    }

    /// Appends what changed since the last call to `delta`.
    pub(crate) fn delta(&mut self, from: u128, delta: &mut Delta) {
        for (table, from) in self.tables(from) {
            let (rows, gone) = table.delta();
            delta.rows.extend(rows.into_iter().map(|(id, row)| (from + id, row)));
            delta.gone.extend(gone.into_iter().map(|id| from + id));
        }
    }

    /// Notes that the checkpoint is complete. Returns the keys of the messages that were spilled.
    pub(crate) fn checkpointed(&mut self, from: u128) -> Vec<u128> {
        let tables = self.tables(from).into_iter();
        tables.flat_map(|(table, from)| table.checkpointed().into_iter().map(move |id| from + id)).collect()
    }

    /// Returns all rows: one a chunk, because a row may be large.
    pub(crate) fn snapshot(
        &self,
        from: u128,
    ) -> impl Iterator<Item = Result<SnapshotChunk, ReadError>> + use<> {
        let chunk = move |message: Arc<Message>| {
            let from = if message.is_set_aside() { from + SET_ASIDE_OFFSET } else { from };
            Ok(SnapshotChunk {
                rows: vec![(from + message.id.0, message.row())],
                bodies: message.bodies.clone(),
            })
        };
        self.all().flat_map(move |messages| {
            let (messages, failed) = messages.map_or_else(|e| (Vec::new(), Some(Err(e))), |all| (all, None));
            messages.into_iter().map(chunk).chain(failed)
        })
    }
}
