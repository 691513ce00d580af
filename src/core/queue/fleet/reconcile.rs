//! Pure. Decides what a keeper must be told about a message, and what its list of copies shows.
//!
//! | row here | the heir of its home is told | any other keeper is told |
//! | --- | --- | --- |
//! | own, of the open epoch | the row, once it is placed | the same |
//! | stranded | the row, once it is placed | nothing |
//! | unshared, or a copy of an open epoch | nothing | nothing |
//! | none, and the message is settled | a drop | the same |

use std::sync::Arc;

use holdfast_cluster::{LogIndex, Term};

use super::roster::ClusterNumber;
use super::update::{Fingerprint, Listed, SharedRow, Update};
use super::watermarks::Watermark;
use crate::queue::feature_level;
use crate::queue::message::{Message, MessageId};
use crate::queue::state::Queue;

/// What a keeper is owed for one message.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Owed {
    /// Nothing.
    Nothing,
    /// Something, but the message could still be withdrawn.
    Later,
    /// This update.
    Update(Update),
}

/// What a listed copy shows to its home.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Finding {
    /// The copy needs nothing from its home.
    Current,
    /// The home has a later row.
    Outdated,
    /// The message is settled.
    Settled,
    /// The keeper knows more than the home, which was restored and must close the copy's epoch.
    Forgotten,
}

impl Queue {
    /// Returns a shared row that may leave this cluster, and bars its withdrawal.
    ///
    /// `placed` is the leader's term with the index up to which its entries are placed.
    pub fn release_row(&mut self, id: MessageId, placed: (Term, Option<LogIndex>)) -> Option<Arc<Message>> {
        let row = self.row(id).filter(|row| row.custody().is_some())?;
        let (term, index) = row.accepted;
        match term == placed.0.0 {
            true if Some(index) <= placed.1 => self.mark_opened(id),
            true => None,
            false => Some(row),
        }
    }

    /// Returns the DSNs about a message that wait here. A keeper needs them before any news of it.
    pub fn waiting_notices(&self, id: MessageId) -> Vec<MessageId> {
        self.row_tables.marks.notices_of(id)
    }

    /// Decides what `keeper` is owed. `settled` is set if the message is known to be settled.
    pub fn owed_to(
        &mut self,
        keeper: ClusterNumber,
        id: MessageId,
        settled: Option<Fingerprint>,
        placed: (Term, Option<LogIndex>),
    ) -> Owed {
        let (Some(fleet), notices) = (self.fleet(), self.waiting_notices(id)) else { return Owed::Nothing };
        let Some(row) = self.row(id) else {
            let drop = |fingerprint| Owed::Update(Update::Drop { id, fingerprint, notices });
            return settled.map_or(Owed::Nothing, drop);
        };
        let is_due = match row.custody() {
            Some(custody) if fleet.is_stranded(custody) => fleet.roster.heir_of(custody.home) == Some(keeper),
            Some(_) => self.contains(id),
            None => false,
        };
        if !is_due {
            return Owed::Nothing;
        }
        match self.release_row(id, placed) {
            Some(row) => Owed::Update(Update::Put { row: SharedRow::of(&row, self.now()).into(), notices }),
            None => Owed::Later,
        }
    }

    /// Returns the open epoch, if a keeper that has confirmed all updates has every row of it.
    pub fn vouched_epoch(&self) -> Option<u32> {
        let fleet = self.fleet().filter(|_| self.level() >= feature_level::WATERMARKS)?;
        Some(fleet.standing().epoch).filter(|epoch| Some(*epoch) > self.tables.watermarks.ceded_epoch)
    }

    /// Returns the watermarks of a keeper that has every row of the [`Queue::vouched_epoch`].
    pub fn watermarks_to_offer(&self) -> Vec<Watermark> {
        let (Some(fleet), Some(epoch)) = (self.fleet(), self.vouched_epoch()) else { return Vec::new() };
        let own = Watermark { home: fleet.own, epoch, last_indexes: fleet.timelines.last_indexes() };
        // With no other rows here, that keeper also has all that is left below the watermarks here.
        let has_others = self.copy_totals().messages > 0 || !self.holdings().stranded.is_empty();
        let passed_on = self.tables.watermarks.kept.iter().filter(|_| !has_others).cloned();
        passed_on.chain([own]).filter(|mark| !mark.last_indexes.is_empty()).collect()
    }

    /// Returns what this cluster knows better about a row that an heir is about to adopt.
    pub fn correction_of(&self, listed: &Listed) -> Option<Update> {
        // A removed cluster erases its copies, settled or not.
        self.fleet().filter(|fleet| !fleet.own_member().is_removed)?;
        let Listed { id, fingerprint, custody } = *listed;
        let notices = self.waiting_notices(id);
        if !self.has_row(id) {
            return self.has_had(id, fingerprint, &custody).then_some(Update::Drop {
                id,
                fingerprint,
                notices,
            });
        }
        let row = self.row(id).filter(|row| Fingerprint::of(row) == fingerprint)?;
        let is_newer = row.custody()?.revision() > custody.revision();
        is_newer.then(|| Update::Put { row: SharedRow::of(&row, self.now()).into(), notices })
    }

    /// Checks a copy that names this cluster as its home.
    pub fn check_listed(&self, listed: &Listed) -> Finding {
        let Some(fleet) = self.fleet().filter(|fleet| fleet.own == listed.custody.home) else {
            return Finding::Current;
        };
        let row = self.row(listed.id).filter(|row| Fingerprint::of(row) == listed.fingerprint);
        let own = row.as_ref().and_then(|row| row.custody().copied()).filter(|_| self.contains(listed.id));
        let stamp = listed.custody.stamp;
        let revision = listed.custody.revision();
        let is_known = fleet.timelines.contains(stamp) || own.is_some_and(|own| own.stamp == stamp);
        match own {
            _ if !is_known => Finding::Forgotten,
            Some(own) if own.revision() < revision => Finding::Forgotten,
            Some(own) if own.revision() > revision => Finding::Outdated,
            // An unreadable row is no evidence of a settlement.
            None if !self.has_row(listed.id) => Finding::Settled,
            _ => Finding::Current,
        }
    }
}
