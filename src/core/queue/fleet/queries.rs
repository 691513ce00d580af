//! Pure. Questions about copies and custody, and the leader's access to its notes.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use super::cell::Cell;
use super::notes::{FleetChange, LeaderNotes};
use super::roster::ClusterNumber;
use super::table::FleetTable;
use crate::queue::backlog::Backlog;
use crate::queue::changes::Change;
use crate::queue::feature_level;
use crate::queue::message::{Message, MessageId};
use crate::queue::message_table::{AllMessages, Page, Totals};
use crate::queue::state::Queue;

/// Age of an unconfirmed result from which shared mail waits. An heir repeats no more than this (P4).
const UNCONFIRMED_MAX: Duration = Duration::from_secs(1);

/// The numbers of a cluster's rows, own messages and copies together.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Holdings {
    /// Own messages that are not shared.
    pub unshared: usize,
    /// Shared rows by home and epoch.
    pub shared: BTreeMap<(ClusterNumber, u32), usize>,
    /// Rows of closed epochs, by home.
    pub stranded: BTreeMap<ClusterNumber, usize>,
    /// Stranded rows that this cluster may adopt now.
    pub adoptable: usize,
}

impl Queue {
    /// Returns this cluster's view of its fleet; `None` outside a fleet.
    pub fn fleet(&self) -> Option<&FleetTable> {
        self.tables.fleet.as_deref()
    }

    /// True if this cluster shares each limit with others, and they lend each other what they do not need.
    pub fn may_borrow(&self) -> bool {
        let has_lender = |fleet: &FleetTable| fleet.others_delivering().next().is_some();
        self.level() >= feature_level::LENDING && self.fleet().is_some_and(has_lender)
    }

    /// True if the fleet has several cells, so that some of its mail has no row here.
    pub fn has_other_cells(&self) -> bool {
        self.fleet().is_some_and(|fleet| fleet.roster.has_cells())
    }

    /// Returns the cell of a message that can only be in another one. Its id names the cluster that made it.
    pub fn other_cell_of(&self, id: MessageId) -> Option<Cell> {
        let fleet = self.fleet().filter(|_| !self.has_row(id))?;
        let cell = fleet.roster.cell_of(id.cluster());
        (cell != fleet.cell() && fleet.roster.in_cell(cell).next().is_some()).then_some(cell)
    }

    /// Returns the copy of another cluster's message.
    pub fn copy(&self, id: MessageId) -> Option<Arc<Message>> {
        self.copies.get(id).unwrap_or_else(|error| {
            tracing::error!(%id, %error, "a copy cannot be read");
            None
        })
    }

    /// Returns a message or its copy.
    pub fn row(&self, id: MessageId) -> Option<Arc<Message>> {
        self.message(id).or_else(|| self.copy(id))
    }

    /// True if the message or its copy is here.
    pub fn has_row(&self, id: MessageId) -> bool {
        self.messages.contains(id) || self.copies.contains(id)
    }

    /// Returns up to `max` copies after `after`.
    pub fn copy_page(&self, after: Option<MessageId>, max: usize) -> Page {
        self.copies.page(after, max)
    }

    /// Returns the copies of those of the messages `ids` that have one.
    pub fn copy_page_of(&self, ids: &[MessageId]) -> Page {
        self.copies.page_of(ids)
    }

    /// Returns up to `max` copies after `after` that have a pending recipient.
    pub fn waiting_copy_page(&self, after: Option<MessageId>, max: usize) -> Page {
        self.copies.waiting().page(after, max)
    }

    /// Counts the own messages and the copies that have a pending recipient.
    pub fn waiting_rows(&self) -> usize {
        self.totals().messages + self.copies.waiting().totals().messages
    }

    /// Counts the own messages that have a pending recipient, and are shared.
    pub fn shared_waiting(&self) -> usize {
        self.messages.waiting().by_epoch().values().sum()
    }

    /// Counts the own messages, waiting or quarantined.
    pub fn own_count(&self) -> usize {
        self.messages.totals().messages
    }

    /// Returns up to `max` of their ids above `after`, in rising order.
    pub fn own_ids(&self, after: Option<MessageId>, max: usize) -> Vec<MessageId> {
        self.messages.ids(after, max)
    }

    /// Returns up to `max` of them after `after`.
    pub fn own_page(&self, after: Option<MessageId>, max: usize) -> Page {
        self.messages.page(after, max)
    }

    /// Returns the number and size of the copies.
    pub fn copy_totals(&self) -> Totals {
        self.copies.totals()
    }

    /// Returns the copies' unsettled recipients by domain.
    pub fn copy_backlog(&self) -> &Backlog {
        self.copies.waiting().backlog()
    }

    /// Returns all copies, to be read in batches.
    pub fn all_copies(&self) -> AllMessages {
        self.copies.all()
    }

    /// Counts the rows by custody.
    pub fn holdings(&self) -> Holdings {
        let unshared = self.own_count() - self.messages.by_epoch().map(|(_, count)| count).sum::<usize>();
        let mut holdings = Holdings { unshared, ..Holdings::default() };
        let Some(fleet) = self.fleet() else { return holdings };
        for (&(home, epoch), count) in self.messages.by_epoch().chain(self.copies.by_epoch()) {
            *holdings.shared.entry((home, epoch)).or_default() += count;
            if epoch < fleet.roster.standing(home).epoch {
                *holdings.stranded.entry(home).or_default() += count;
            }
            holdings.adoptable += if fleet.may_adopt(home, epoch) { *count } else { 0 };
        }
        holdings
    }

    /// True if the row's epoch is closed, so that only the heir may deliver it.
    pub fn is_stranded(&self, message: &Message) -> bool {
        message.custody().zip(self.fleet()).is_some_and(|(custody, fleet)| fleet.is_stranded(custody))
    }

    /// True if this leader holds the message, because no keeper has granted a lease for a while.
    pub fn awaits_lease(&self, message: &Message) -> bool {
        self.fleet_notes.holds_shared_mail && message.custody().is_some()
    }

    /// True while this leader holds all shared mail for want of a lease.
    pub fn holds_shared_mail(&self) -> bool {
        self.fleet_notes.holds_shared_mail
    }

    /// True if this leader has a lease on the open epoch at `now`, or needs none.
    pub fn has_lease(&self, now: Instant) -> bool {
        let (Some(fleet), notes) = (self.fleet(), &self.fleet_notes) else { return true };
        let is_granted = notes.lease.is_some_and(|(epoch, end)| epoch == fleet.standing().epoch && now < end);
        // A removed cluster has no keepers either, but its heir has its shared mail.
        !fleet.own_member().is_removed
            && (is_granted || !fleet.has_keepers() || notes.is_isolated && fleet.waives_lease())
    }

    /// True if no keeper has confirmed the results of this leader that are older than `age`.
    pub fn has_unconfirmed_results(&self, now: Instant, age: Duration) -> bool {
        self.fleet_notes.unconfirmed_since.is_some_and(|since| now >= since + age)
    }

    /// True if this leader may deliver shared mail at `now`: it has a lease, and a keeper learns the results.
    pub fn may_deliver_shared(&self, now: Instant) -> bool {
        let is_overdue = self.has_unconfirmed_results(now, UNCONFIRMED_MAX);
        self.has_lease(now) && (!is_overdue || self.fleet().is_none_or(FleetTable::waives_lease))
    }

    /// True while shared mail may not go and is not held yet. All delivery waits meanwhile.
    pub fn expects_lease(&self, now: Instant) -> bool {
        !self.fleet_notes.holds_shared_mail && !self.may_deliver_shared(now)
    }

    /// True if custody lets this leader hand the message off, or give it up, at `now`.
    pub fn has_custody(&self, id: MessageId, now: Instant) -> bool {
        let is_free = |it: Arc<Message>| {
            it.custody().is_none() || !self.is_stranded(&it) && self.may_deliver_shared(now)
        };
        self.fleet().is_none() || self.message(id).is_some_and(is_free)
    }

    /// True if `Forget` would forget any adopted id.
    pub fn can_forget_adopted(&self) -> bool {
        self.row_tables.marks.can_forget(self.now())
    }

    /// Starts the feed of changes of custody, and forgets an earlier term's lease.
    pub fn begin_fleet_feed(&mut self) {
        self.end_fleet_feed();
        self.fleet_notes.feed = Some(Vec::new());
    }

    /// Ends the feed and the lease.
    pub fn end_fleet_feed(&mut self) {
        self.hold_shared_mail(false);
        self.fleet_notes = LeaderNotes::default();
    }

    /// Takes the changes since the last call; `None` if some were lost.
    pub fn take_fleet_changes(&mut self) -> Option<Vec<FleetChange>> {
        self.fleet_notes.feed.as_mut().map(std::mem::take)
    }

    /// Notes a keeper's lease for `epoch`, which holds until `end`.
    pub fn note_lease(&mut self, epoch: u32, end: Instant) {
        self.fleet_notes.lease = self.fleet_notes.lease.max(Some((epoch, end)));
    }

    /// Notes the time of the oldest result that the most current keeper has not confirmed.
    pub fn note_unconfirmed(&mut self, since: Option<Instant>) {
        self.fleet_notes.unconfirmed_since = since;
    }

    /// Notes whether all keepers are silent.
    pub fn note_isolation(&mut self, is_isolated: bool) {
        self.fleet_notes.is_isolated = is_isolated;
    }

    /// Keeps shared mail from the scheduler, or gives it back.
    pub fn hold_shared_mail(&mut self, is_held: bool) {
        if std::mem::replace(&mut self.fleet_notes.holds_shared_mail, is_held) != is_held {
            self.announce(Change::Routes(self.now()));
        }
    }
}
