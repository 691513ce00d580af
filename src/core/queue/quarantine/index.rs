//! Pure. The listed recipients of one store, by owner and by mailbox, ordered by age.
//!
//! Each node derives it from its rows, so it has no stored form, and no command reads it.

use std::collections::BTreeMap;
use std::ops::{Add, Bound};

use holdfast_cluster::LogIndex;
use holdfast_storage::packed::PackedMap;
use serde::{Deserialize, Serialize};

use super::act::ItemId;
use super::judgement::{Class, QuarantineOwner};
use super::options::Days;
use crate::queue::message::{Message, MessageId};

/// Least bytes that a message counts, so that a bound on bytes also bounds memory.
const CHARGE_BYTES_MIN: u64 = 16 << 10;
/// Bytes that each recipient counts towards that minimum.
const RECIPIENT_BYTES: u64 = 8 << 10;

/// Returns the bytes that a message counts against the quarantine's bounds.
pub fn charge(size: u64, recipients: usize) -> u64 {
    size.max(CHARGE_BYTES_MIN).max(recipients as u64 * RECIPIENT_BYTES)
}

/// The size of a quarantine.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Usage {
    /// Quarantined recipients.
    pub items: u64,
    /// The sum of [`charge`] over their messages.
    pub bytes: u64,
}

impl Add for Usage {
    type Output = Usage;

    fn add(self, other: Usage) -> Usage {
        Usage { items: self.items + other.items, bytes: self.bytes + other.bytes }
    }
}

/// The place of an item in a list, from the oldest up.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Position {
    /// The time of its acceptance, in this cluster's time.
    pub born_ms: u64,
    /// The item.
    pub item: ItemId,
}

holdfast_storage::columns!(Position { born_ms: u64, item: ItemId });

impl Position {
    /// The place before all items.
    pub const OLDEST: Position =
        Position { born_ms: 0, item: ItemId { message: MessageId(0), recipient: 0 } };
    /// The place after all items.
    pub const NEWEST: Position = Position { born_ms: u64::MAX, ..Position::OLDEST };
}

/// What is known of an item without its row.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Entry {
    /// Its place.
    pub position: Position,
    /// Its class.
    pub class: Class,
    /// The entry that brought the message into this cluster.
    pub stored_at: LogIndex,
    /// The days for which it stays at least.
    pub days_min: Days,
}

/// An owner's number, and the hash of a mailbox or 0.
type ListId = (u64, u32);
/// A value has the least days and the class in one byte each, and the log index.
type Lists = PackedMap<(ListId, Position), (u16, LogIndex)>;

/// The index.
#[derive(Default)]
pub(crate) struct QuarantineIndex {
    /// The number and usage of each owner that has anything.
    owners: BTreeMap<QuarantineOwner, (u64, Usage)>,
    last_number: u64,
    by_owner: Lists,
    by_mailbox: Lists,
    total: Usage,
}

fn entry(((_, position), (bytes, stored_at)): ((ListId, Position), (u16, LogIndex))) -> Entry {
    let [days, class] = bytes.to_be_bytes();
    Entry { position, class: Class::ALL[usize::from(class)], stored_at, days_min: Days(days.into()) }
}

impl QuarantineIndex {
    /// Lists the quarantined recipients of `message`: all, or the `only` one.
    pub(crate) fn add(&mut self, message: &Message, only: Option<usize>) {
        self.update(message, only, true);
    }

    /// Undoes [`QuarantineIndex::add`].
    pub(crate) fn remove(&mut self, message: &Message, only: Option<usize>) {
        self.update(message, only, false);
    }

    fn update(&mut self, message: &Message, only: Option<usize>, is_added: bool) {
        let mut by_owner = BTreeMap::<_, Vec<u16>>::new();
        for (owner, n) in message.listed().filter_map(|n| Some((message.envelope.quarantine_owner(n)?, n))) {
            by_owner
                .entry(owner)
                .or_default()
                .extend(only.is_none_or(|only| only == usize::from(n)).then_some(n));
        }
        by_owner
            .iter()
            .for_each(|(owner, recipients)| self.update_owner(message, owner, recipients, is_added));
    }

    /// A message counts in full for each of its owners.
    fn update_owner(
        &mut self,
        message: &Message,
        owner: &QuarantineOwner,
        recipients: &[u16],
        is_added: bool,
    ) {
        let (number, usage) = self.owners.entry(owner.clone()).or_insert_with(|| {
            self.last_number += 1;
            (self.last_number, Usage::default())
        });
        let mut items = 0;
        for &recipient in recipients {
            let envelope = &message.envelope;
            let Some((judged, class)) = envelope.judged(recipient).zip(envelope.listed_class(recipient))
            else {
                continue;
            };
            let bytes = u16::from_be_bytes([envelope.quarantine_days_min(recipient).0 as u8, class as u8]);
            let item = ItemId { message: message.id, recipient };
            let position = Position { born_ms: message.born().0, item };
            let mailbox = crc32fast::hash(judged.mailbox.as_bytes());
            for (lists, hash) in [(&mut self.by_owner, 0), (&mut self.by_mailbox, mailbox)] {
                let key = ((*number, hash), position);
                if is_added {
                    lists.insert(key, (bytes, message.accepted.1))
                } else {
                    lists.remove(&key)
                };
            }
            items += 1;
        }
        // Rejected mail has bounds of its own, so that it never makes the filter refuse mail.
        let is_charged = message.quarantined().any(|n| message.envelope.quarantine_owner(n) == Some(owner));
        let bytes = if is_charged { charge(message.size, message.envelope.recipients.len()) } else { 0 };
        for sum in [&mut *usage, &mut self.total] {
            *sum = if is_added {
                *sum + Usage { items, bytes }
            } else {
                Usage { items: sum.items - items, bytes: sum.bytes - bytes }
            };
        }
        if *usage == Usage::default() {
            self.owners.remove(owner);
        }
    }

    pub(crate) fn usage(&self, owner: Option<&QuarantineOwner>) -> Usage {
        owner.map_or(self.total, |owner| self.owners.get(owner).map(|it| it.1).unwrap_or_default())
    }

    /// Lists the owners after `after`.
    pub(crate) fn owners(&self, after: &QuarantineOwner) -> impl Iterator<Item = &QuarantineOwner> + use<'_> {
        self.owners.range((Bound::Excluded(after), Bound::Unbounded)).map(|(owner, _)| owner)
    }

    /// Returns 0, which no owner has, for one without items.
    fn number_of(&self, owner: &QuarantineOwner) -> u64 {
        self.owners.get(owner).map_or(0, |(number, _)| *number)
    }

    /// Lists the items below `before`, newest first. A mailbox's list has all whose names hash alike.
    pub(crate) fn newest(
        &self,
        owner: &QuarantineOwner,
        mailbox: Option<&str>,
        before: Position,
    ) -> impl Iterator<Item = Entry> + use<'_> {
        let list = (self.number_of(owner), mailbox.map_or(0, |name| crc32fast::hash(name.as_bytes())));
        let lists = if mailbox.is_some() { &self.by_mailbox } else { &self.by_owner };
        lists.before((list, before)).take_while(move |(key, _)| key.0 == list).map(entry)
    }

    /// Lists the items above `after`, oldest first.
    pub(crate) fn oldest(
        &self,
        owner: &QuarantineOwner,
        after: Position,
    ) -> impl Iterator<Item = Entry> + use<'_> {
        let list = (self.number_of(owner), 0);
        self.by_owner.after(Some((list, after))).take_while(move |(key, _)| key.0 == list).map(entry)
    }

    /// Asserts that the index is that of `messages`, the whole store.
    #[cfg(any(test, feature = "sim"))]
    pub(crate) fn check(&self, messages: &[Message]) {
        let mut rebuilt = QuarantineIndex::default();
        messages.iter().for_each(|message| rebuilt.add(message, None));
        let content = |index: &QuarantineIndex| {
            let list = |it: &QuarantineOwner| {
                (index.usage(Some(it)), Vec::from_iter(index.oldest(it, Position::OLDEST)))
            };
            let lists = Vec::from_iter(index.owners.keys().map(|it| (it.clone(), list(it))));
            (lists, index.total, index.by_owner.len(), index.by_mailbox.len())
        };
        assert_eq!(content(self), content(&rebuilt));
    }
}
