//! Pure. Access to a stopped node's queue, for a rescue. A running node changes its queue only by
//! commands, and calls none of the changes here.

use super::message::{Message, MessageId};
use super::message_table::AllMessages;
use super::state::Queue;
use super::{checkpoint, feature_level, known_tags};

impl Queue {
    /// Returns all messages, to be read in batches.
    pub fn all_messages(&self) -> AllMessages {
        self.messages.all()
    }

    /// True if the message was recently settled or withdrawn.
    pub fn has_left(&self, id: MessageId) -> bool {
        self.tables.recent_ids.contains_key(&id)
    }

    /// Returns the ids of large messages that have pieces and no acceptance.
    pub fn unfinished(&self) -> impl Iterator<Item = MessageId> + '_ {
        self.tables.pieces.keys().copied()
    }

    /// True if the message has pieces here, and no row yet.
    pub fn has_pieces(&self, id: MessageId) -> bool {
        self.tables.pieces.contains_key(&id)
    }

    /// Returns the total bytes of their pieces.
    pub fn piece_bytes(&self) -> u64 {
        self.piece_bytes
    }

    /// Encodes the small tables, as a checkpoint stores them.
    pub fn encoded_tables(&self) -> Vec<u8> {
        checkpoint::encode(&self.tables, self.routes(), Default::default())
    }

    /// Prepares for a log with gaps. The entry that raised level and tags may be lost, and lost rows
    /// unbalance the ledger.
    pub fn expect_gaps(&mut self) {
        self.tables.ledger = None;
        // A missing row must not pass for a settled one, or its keepers would drop their copies.
        self.tables.fleet.iter_mut().for_each(|fleet| fleet.timelines = Default::default());
        self.tables.watermarks.forget();
        self.tables.raised_to = feature_level::NEWEST;
        self.tables.tags = known_tags::all();
    }

    /// Forgets that the message left the queue, so that it can be accepted.
    pub fn forget(&mut self, id: MessageId) {
        self.tables.recent_ids.remove(&id);
    }

    /// Takes out a shared row whose content is lost, so that the other clusters keep theirs.
    ///
    /// A home also forgets its timelines. Its keepers' rows then close its epoch, and its heir delivers.
    pub fn abandon(&mut self, row: &Message) {
        self.row_tables.marks.row_removed(row.id);
        self.row_tables.marks.unmark_adopted(row.id);
        self.tables.watermarks.forget();
        if let Some(copy) = self.copy(row.id) {
            return self.copies.remove(&copy);
        }
        if let Some(message) = self.message(row.id) {
            self.messages.remove(&message);
            self.tables.ledger.iter_mut().for_each(|ledger| ledger.ceded += 1);
        }
        self.tables.fleet.iter_mut().for_each(|fleet| fleet.timelines = Default::default());
    }

    /// Adds a message that was found outside the queue.
    pub fn adopt(&mut self, message: Message) {
        // Its first pieces may just have been withdrawn as unfinished.
        self.forget(message.id);
        self.tables.ledger.iter_mut().for_each(|ledger| ledger.accepted += 1);
        self.messages.insert(message);
    }
}
