//! Pure. Questions about the quarantine. They cover copies too, so any cluster lists a fleet's.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::act::ItemId;
use super::index::{Entry, Position, Usage};
use super::judgement::Holder;
use super::options::Days;
use crate::queue::message::{Message, MessageId};
use crate::queue::message_table::Page;
use crate::queue::state::Queue;

impl Queue {
    /// Returns the size of one holder's quarantine, or of all.
    pub fn quarantine_usage(&self, holder: Option<&Holder>) -> Usage {
        self.messages.index().usage(holder) + self.copies.index().usage(holder)
    }

    /// Returns the next holder after `after` that has anything. The default holder precedes all.
    pub fn next_holder(&self, after: &Holder) -> Option<Holder> {
        [&self.messages, &self.copies].iter().filter_map(|it| it.index().holders(after).next()).min().cloned()
    }

    /// Lists the holders of a customer.
    pub fn holders_of(&self, customer: &str) -> Vec<Holder> {
        let first = self.next_holder(&Holder { customer: customer.into(), domain: String::new() });
        std::iter::successors(first, |it| self.next_holder(it))
            .take_while(|it| it.customer == customer)
            .collect()
    }

    /// Lists up to `max` items of `holders` below `before`, newest first.
    ///
    /// The list of a `mailbox` may have items of another, so its reader must check each row.
    pub fn newest_quarantined(
        &self,
        holders: &[Holder],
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
    pub fn own_quarantined(&self, holder: &Holder, after: Position) -> impl Iterator<Item = Entry> + use<'_> {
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
    pub fn quarantine_days(&self, holder: &Holder) -> Days {
        let entry = self.route(&holder.domain).filter(|(name, _)| *name != "*").map(|(_, entry)| entry);
        entry.map_or(Days::default(), |it| it.route.as_ref().map_or(Days::MAX, |route| route.quarantine_days))
    }
}
