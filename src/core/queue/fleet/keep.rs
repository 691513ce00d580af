//! Pure. A keeper's side of custody: the effect of copies, their pieces, updates and drops.
//!
//! | this cluster has | a row arrives | a drop arrives |
//! | --- | --- | --- |
//! | nothing | it is stored with its content, unless the message is known as settled | nothing happens |
//! | a lower revision | it replaces the row; an own message becomes a copy | the message is erased |
//! | a higher revision | its sender is told | the message is erased |

use std::sync::Arc;

use holdfast_cluster::{LogIndex, ReadError};

use super::custody::{Custody, Verdict};
use super::notes::FleetChange;
use super::update::{Fingerprint, Listed, SharedRow, Update};
use crate::queue::changes::Change;
use crate::queue::feature_level;
use crate::queue::message::{Message, MessageId};
use crate::queue::observer::StatePart;
use crate::queue::pieces::{PIECE_BYTES_MAX, PieceRef};
use crate::queue::state::Queue;

impl Queue {
    pub(super) fn stored_row(&self, id: MessageId) -> Result<Option<Arc<Message>>, ReadError> {
        self.messages.get(id)?.map_or_else(|| self.copies.get(id), |own| Ok(Some(own)))
    }

    /// Stores the body of entry `at` as a piece of a copy. Two senders may bring the same piece.
    pub(super) fn keep_piece(
        &mut self,
        at: LogIndex,
        (id, seq, piece): (MessageId, u32, PieceRef),
        erase: &mut Vec<LogIndex>,
    ) -> Verdict {
        let has_room = self.piece_bytes + u64::from(piece.bytes) <= PIECE_BYTES_MAX;
        if self.has_row(id) || !has_room || !id.is_well_formed() {
            erase.push(at);
            return if has_room { Verdict::Done } else { Verdict::NoRoom };
        }
        let pieces = self.tables.pieces.entry(id).or_default();
        pieces.last = self.tables.now;
        self.piece_bytes += u64::from(piece.bytes);
        if let Some((index, replaced)) = pieces.parts.insert(seq, (at, piece)) {
            self.piece_bytes -= u64::from(replaced.bytes);
            erase.push(index);
        }
        Verdict::Done
    }

    /// Stores a copy, whose content is the body of entry `at` or else `pieces`.
    pub(super) fn keep_copy(
        &mut self,
        at: LogIndex,
        (row, notices, pieces): (SharedRow, Vec<MessageId>, Vec<PieceRef>),
        erase: &mut Vec<LogIndex>,
    ) -> Result<Verdict, ReadError> {
        let id = row.id;
        let verdict = self.put(at, &row, &notices)?;
        if verdict != Verdict::LacksContent {
            erase.push(at);
            if verdict == Verdict::Done {
                self.drop_pieces(id, erase);
            }
            return Ok(verdict);
        }
        let bodies = if pieces.is_empty() {
            self.drop_pieces(id, erase);
            vec![at]
        } else if self.tables.pieces.get(&id).is_some_and(|stored| stored.matches(&pieces, row.size)) {
            self.piece_bytes -= row.size;
            self.tables.pieces.remove(&id).unwrap_or_default().bodies().collect()
        } else {
            return Ok(Verdict::LacksContent);
        };
        let copy = row.into_message(self.now(), at, bodies);
        self.row_tables.marks.row_added(&copy);
        self.insert_copy(copy);
        Ok(Verdict::Done)
    }

    /// Applies the update of entry `at`.
    pub(super) fn keep_update(
        &mut self,
        at: LogIndex,
        update: &Update,
        erase: &mut Vec<LogIndex>,
    ) -> Result<Verdict, ReadError> {
        match update {
            Update::Put { row, notices } => self.put(at, row, notices),
            Update::Drop { id, fingerprint, notices } => self.drop_settled(*id, *fingerprint, notices, erase),
            Update::DropPieces { id } => {
                self.drop_pieces(*id, erase);
                Ok(Verdict::Done)
            }
        }
    }

    /// True if each DSN is here, or has been and is settled.
    fn has_notices(&self, notices: &[MessageId]) -> bool {
        notices.iter().all(|id| self.has_row(*id) || self.row_tables.marks.adopted(*id).is_some())
    }

    /// True if the message is settled unless this cluster has its row.
    pub(super) fn has_had(&self, id: MessageId, fingerprint: Fingerprint, custody: &Custody) -> bool {
        let was_own =
            self.fleet().is_some_and(|it| custody.home == it.own && it.timelines.contains(custody.stamp));
        was_own
            || self.row_tables.marks.adopted(id) == Some(fingerprint)
            || self.tables.watermarks.cover(custody)
    }

    /// Replaces a lower revision by `row`. Changes nothing unless the verdict is `Done`.
    fn put(&mut self, at: LogIndex, row: &SharedRow, notices: &[MessageId]) -> Result<Verdict, ReadError> {
        let Some(custody) = row.custody().filter(|_| self.fleet().is_some()) else {
            return Ok(Verdict::Refused);
        };
        let id = row.id;
        let fingerprint = row.fingerprint();
        let Some(old) = self.stored_row(id)? else {
            if self.has_had(id, fingerprint, &custody) {
                self.fleet_notes.push(FleetChange::Settled(id, fingerprint));
                return Ok(Verdict::Done);
            }
            return Ok(if self.has_notices(notices) { Verdict::LacksContent } else { Verdict::LacksNotices });
        };
        if Fingerprint::of(&old) != fingerprint {
            return Ok(Verdict::Clash);
        }
        if let Some(held) = old.custody().filter(|held| held.revision() >= custody.revision()) {
            if held.revision() > custody.revision() {
                self.fleet_notes.push(FleetChange::Changed(id));
            }
            return Ok(Verdict::Done);
        }
        if !self.has_notices(notices) {
            return Ok(Verdict::LacksNotices);
        }
        if self.messages.contains(id) {
            self.cede(&old);
            self.fleet_notes.push(FleetChange::Ceded(id, custody.home));
        } else {
            self.copies.remove(&old);
        }
        let mut copy = row.clone().into_message(self.now(), at, old.bodies.clone());
        // A change must neither move a message in the quarantine's list, nor make it new for digests.
        if let Some(custody) =
            copy.envelope.extensions.tagged.custody.as_mut().filter(|_| old.envelope.judgement().is_some())
        {
            custody.born_ms = old.born().0;
            copy.accepted.1 = old.accepted.1;
        }
        self.insert_copy(copy);
        Ok(Verdict::Done)
    }

    fn insert_copy(&mut self, copy: Message) {
        if copy.custody().is_some_and(|custody| custody.adoptions > 0) {
            self.row_tables.marks.mark_adopted(&copy, self.tables.now);
        }
        if let Some(listed) = Listed::of(&copy) {
            let standing = |queue: &Queue| queue.fleet().map(|it| it.roster.standing(listed.custody.home));
            let before = standing(self);
            self.tables.fleet.iter_mut().for_each(|fleet| fleet.note_epoch(&listed.custody));
            if standing(self) != before {
                self.tell_observer(StatePart::Fleet);
            }
            self.fleet_notes.push(FleetChange::Stored(listed));
        }
        self.copies.insert(copy);
    }

    /// Takes out an own message that another cluster has adopted or settled.
    fn cede(&mut self, message: &Message) {
        if let Some(custody) = message.custody().filter(|_| self.level() >= feature_level::WATERMARKS) {
            self.tables.watermarks.note_ceded(custody.epoch);
        }
        self.messages.remove(message);
        self.opened.remove(&message.id);
        self.note_settled(message);
        self.tables.ledger.iter_mut().for_each(|ledger| ledger.ceded += 1);
        self.announce(Change::Ceded(message.id));
    }

    fn drop_settled(
        &mut self,
        id: MessageId,
        fingerprint: Fingerprint,
        notices: &[MessageId],
        erase: &mut Vec<LogIndex>,
    ) -> Result<Verdict, ReadError> {
        let Some(old) = self.stored_row(id)? else {
            self.drop_pieces(id, erase);
            return Ok(Verdict::Done);
        };
        if Fingerprint::of(&old) != fingerprint {
            return Ok(Verdict::Done);
        }
        if !self.has_notices(notices) {
            return Ok(Verdict::LacksNotices);
        }
        if self.is_stranded(&old) {
            // This cluster may become the heir, and be offered the row again.
            self.row_tables.marks.mark_adopted(&old, self.tables.now);
        }
        if self.messages.contains(id) {
            self.cede(&old);
            self.fleet_notes.push(FleetChange::Settled(id, fingerprint));
        } else {
            self.copies.remove(&old);
        }
        self.erase_content(&old, erase);
        if let Some(message) = self.awaiting_message(&old)?.filter(|it| !self.is_stranded(it)) {
            self.renew_lost_bounces(message);
        }
        Ok(Verdict::Done)
    }
}
