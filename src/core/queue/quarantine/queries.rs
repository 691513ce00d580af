//! Pure. Questions about the quarantine. They cover copies too, so any cluster lists its cell's.
//!
//! A node of the primary also knows the holders and sizes of the other cells, a few seconds late.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::Arc;

use super::act::ItemId;
use super::index::{Entry, Position, Usage};
use super::judgement::QuarantineOwner;
use super::options::Days;
use crate::queue::message::{Message, MessageId};
use crate::queue::message_table::Page;
use crate::queue::state::Queue;

impl Queue {
    /// Returns the size of one holder's quarantine in this cell, or of all.
    pub fn quarantine_usage(&self, holder: Option<&QuarantineOwner>) -> Usage {
        self.messages.index().usage(holder) + self.copies.index().usage(holder)
    }

    /// Counts the items of one holder in all cells, or of all holders.
    pub fn quarantined_in_fleet(&self, holder: Option<&QuarantineOwner>) -> u64 {
        let elsewhere = match holder {
            Some(holder) => self.quarantine_elsewhere.get(holder).map_or(0, |it| it.items),
            None => self.quarantine_elsewhere.values().map(|it| it.items).sum(),
        };
        self.quarantine_usage(holder).items + elsewhere
    }

    /// True unless a holder certainly has nothing. What is known of other cells is never certain.
    pub fn may_have_quarantined(&self, holder: &QuarantineOwner) -> bool {
        self.has_other_cells() || self.quarantine_usage(Some(holder)).items > 0
    }

    /// Notes the size of each holder's quarantine in the other cells.
    pub fn note_quarantine_elsewhere(&mut self, sizes: BTreeMap<QuarantineOwner, Usage>) {
        self.quarantine_elsewhere = sizes;
    }

    /// Returns the next holder after `after` that has anything in this cell. The default holder precedes all.
    pub fn next_holder(&self, after: &QuarantineOwner) -> Option<QuarantineOwner> {
        [&self.messages, &self.copies].iter().filter_map(|it| it.index().holders(after).next()).min().cloned()
    }

    /// As [`Queue::next_holder`], for all cells.
    pub fn next_holder_in_fleet(&self, after: &QuarantineOwner) -> Option<QuarantineOwner> {
        let mut later = self.quarantine_elsewhere.range((Bound::Excluded(after), Bound::Unbounded));
        self.next_holder(after).into_iter().chain(later.next().map(|(it, _)| it.clone())).min()
    }

    /// Lists the holders of a customer, in all cells.
    pub fn holders_of(&self, customer: &str) -> Vec<QuarantineOwner> {
        let first =
            self.next_holder_in_fleet(&QuarantineOwner { customer: customer.into(), domain: String::new() });
        std::iter::successors(first, |it| self.next_holder_in_fleet(it))
            .take_while(|it| it.customer == customer)
            .collect()
    }

    /// Lists up to `max` items of `holders` below `before`, newest first.
    ///
    /// The list of a `mailbox` may have items of another, so its reader must check each row.
    pub fn newest_quarantined(
        &self,
        holders: &[QuarantineOwner],
        mailbox: Option<&str>,
        before: Position,
        max: usize,
    ) -> Vec<Entry> {
        let of_holder =
            |holder| [&self.messages, &self.copies].map(|it| it.index().newest(holder, mailbox, before));
        let mut lists = Vec::from_iter(holders.iter().flat_map(of_holder).map(Iterator::peekable));
        let mut heads: BTreeSet<(Position, usize)> =
            lists.iter_mut().enumerate().filter_map(|(n, list)| Some((list.peek()?.position, n))).collect();
        let merged = std::iter::from_fn(|| {
            let (_, n) = heads.pop_last()?;
            let entry = lists[n].next();
            heads.extend(lists[n].peek().map(|next| (next.position, n)));
            entry
        });
        merged.take(max).collect()
    }

    /// Lists the items above `after` of which this cluster is the home, oldest first.
    pub fn own_quarantined(
        &self,
        holder: &QuarantineOwner,
        after: Position,
    ) -> impl Iterator<Item = Entry> + use<'_> {
        self.messages.index().oldest(holder, after)
    }

    /// Returns the row of `item` if that is quarantined.
    pub fn quarantined_row(&self, item: ItemId) -> Option<Arc<Message>> {
        self.row(item.message).filter(|row| row.envelope.is_quarantined(item.recipient))
    }

    /// Returns the rows of `entries`, to be read without the queue's lock.
    pub fn rows_of(&self, entries: &[Entry]) -> Page {
        let ids: BTreeSet<MessageId> = entries.iter().map(|entry| entry.position.item.message).collect();
        let ids = Vec::from_iter(ids);
        self.messages.page_of(&ids).and(self.copies.page_of(&ids))
    }

    /// Returns how long a holder's mail stays. A held route has no settings, so the longest time counts.
    pub fn quarantine_days(&self, holder: &QuarantineOwner) -> Days {
        let entry = self.route(&holder.domain).filter(|(name, _)| *name != "*").map(|(_, entry)| entry);
        entry.map_or(Days::default(), |it| it.route.as_ref().map_or(Days::MAX, |route| route.quarantine_days))
    }
}
