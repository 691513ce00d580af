//! Pure. Questions about the quarantine. They cover copies too, so any cluster lists its cell's.
//!
//! A node of the primary also knows the owners and sizes of the other cells, a few seconds late.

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
    /// Returns the size of one owner's quarantine in this cell, or of all.
    pub fn quarantine_usage(&self, owner: Option<&QuarantineOwner>) -> Usage {
        self.messages.index().usage(owner) + self.copies.index().usage(owner)
    }

    /// Counts the items of one owner in all cells, or of all owners.
    pub fn quarantined_in_fleet(&self, owner: Option<&QuarantineOwner>) -> u64 {
        let elsewhere = match owner {
            Some(owner) => self.quarantine_elsewhere.get(owner).map_or(0, |it| it.items),
            None => self.quarantine_elsewhere.values().map(|it| it.items).sum(),
        };
        self.quarantine_usage(owner).items + elsewhere
    }

    /// True unless an owner certainly has nothing. What is known of other cells is never certain.
    pub fn may_have_quarantined(&self, owner: &QuarantineOwner) -> bool {
        self.has_other_cells() || self.quarantine_usage(Some(owner)).items > 0
    }

    /// Notes the size of each owner's quarantine in the other cells.
    pub fn note_quarantine_elsewhere(&mut self, sizes: BTreeMap<QuarantineOwner, Usage>) {
        self.quarantine_elsewhere = sizes;
    }

    /// Returns the next owner after `after` that has anything in this cell. The default owner precedes all.
    pub fn next_owner(&self, after: &QuarantineOwner) -> Option<QuarantineOwner> {
        [&self.messages, &self.copies].iter().filter_map(|it| it.index().owners(after).next()).min().cloned()
    }

    /// As [`Queue::next_owner`], for all cells.
    pub fn next_owner_in_fleet(&self, after: &QuarantineOwner) -> Option<QuarantineOwner> {
        let mut later = self.quarantine_elsewhere.range((Bound::Excluded(after), Bound::Unbounded));
        self.next_owner(after).into_iter().chain(later.next().map(|(it, _)| it.clone())).min()
    }

    /// Lists the owners of a customer, in all cells.
    pub fn owners_of(&self, customer: &str) -> Vec<QuarantineOwner> {
        let first =
            self.next_owner_in_fleet(&QuarantineOwner { customer: customer.into(), domain: String::new() });
        std::iter::successors(first, |it| self.next_owner_in_fleet(it))
            .take_while(|it| it.customer == customer)
            .collect()
    }

    /// Lists up to `max` items of `owners` below `before`, newest first.
    ///
    /// The list of a `mailbox` may have items of another, so its reader must check each row.
    pub fn newest_quarantined(
        &self,
        owners: &[QuarantineOwner],
        mailbox: Option<&str>,
        before: Position,
        max: usize,
    ) -> Vec<Entry> {
        let of_owner =
            |owner| [&self.messages, &self.copies].map(|it| it.index().newest(owner, mailbox, before));
        let mut lists = Vec::from_iter(owners.iter().flat_map(of_owner).map(Iterator::peekable));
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
        owner: &QuarantineOwner,
        after: Position,
    ) -> impl Iterator<Item = Entry> + use<'_> {
        self.messages.index().oldest(owner, after)
    }

    /// Returns the row of `item` if the quarantine's lists show that.
    pub fn quarantined_row(&self, item: ItemId) -> Option<Arc<Message>> {
        self.row(item.message).filter(|row| row.envelope.listed_class(item.recipient).is_some())
    }

    /// Returns the rows of `entries`, to be read without the queue's lock.
    pub fn rows_of(&self, entries: &[Entry]) -> Page {
        let ids: BTreeSet<MessageId> = entries.iter().map(|entry| entry.position.item.message).collect();
        let ids = Vec::from_iter(ids);
        self.messages.page_of(&ids).and(self.copies.page_of(&ids))
    }

    /// Returns how long an owner's mail stays. A held route has no settings, so the longest time counts.
    pub fn quarantine_days(&self, owner: &QuarantineOwner) -> Days {
        let entry = self.route(&owner.domain).filter(|(name, _)| *name != "*").map(|(_, entry)| entry);
        entry.map_or(Days::default(), |it| it.route.as_ref().map_or(Days::MAX, |route| route.quarantine_days))
    }
}
