//! Pure. Lists of valid mailboxes by domain, so that others are rejected at RCPT, not bounced.
//!
//! | list | an unlisted mailbox is | next state |
//! | --- | --- | --- |
//! | absent | accepted; its own server decides | loading, by the first `Add` |
//! | loading | accepted | enforced, by `Enforce`; absent |
//! | enforced | rejected | absent |
//!
//! A list loaded in many commands thus rejects nothing before it is complete. Local parts are
//! compared without case and quotes, and `user+tag` matches `user` if `+` is the domain's
//! delimiter.
//!
//! A list has up to 256 buckets, each a checkpoint row; a change rewrites only the buckets that it
//! touches. All lists are in memory.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, BinaryHeap};
use std::ops::Range;
use std::sync::Arc;

use bincode::{Decode, Encode};
use holdfast_cluster::{COMMAND_BYTES_MAX, LogIndex, RowSource, SnapshotChunk};
use serde::{Deserialize, Serialize};

use super::row_codec::{decode_row, encode_row};
use super::table::{RowChanges, Table, read_rows};
use crate::queue::answer::CommandResult;
use crate::queue::feature_level;
use crate::queue::message::ClusterTime;
use crate::queue::settings::Delimiter;
use crate::smtp::address::Mailbox;

/// The table's first row key.
const ROWS_FROM: u128 = 1 << 127;
/// Most mailboxes that one list is sure to hold. Below [`feature_level::PARTITIONS`], the most in all lists.
pub const MAILBOXES_MAX: usize = 1_000_000;
/// Most mailboxes in all lists. Each takes 50 to 120 bytes of memory on every node, more in a small list.
pub const ALL_MAILBOXES_MAX: usize = 4_000_000;
/// Most mailboxes in one command, so that it fits into a log entry.
pub const CHANGE_MAX: usize = 4000;
/// Most names in a bucket, so that it fits into a row. The largest list has about 3900 per bucket.
const BUCKET_MAX: usize = 6500;
/// Most bytes of a name.
pub const NAME_BYTES_MAX: usize = 128;
/// Part number of a list's head row; lower numbers are buckets.
const HEAD: u16 = 256;
/// Most lists that one log entry edits.
pub const EDITS_MAX: usize = 1 << 16;
/// Rows that are read in one step.
const READ_BATCH: usize = 16;
/// Bytes at which a chunk of a snapshot ends. Its last row may exceed them.
const CHUNK_BYTES: usize = 64 << 10;

const _: () = assert!(CHANGE_MAX * (NAME_BYTES_MAX + 4) < COMMAND_BYTES_MAX);
const _: () = assert!(BUCKET_MAX * (NAME_BYTES_MAX + 4) < COMMAND_BYTES_MAX);

/// A change to a domain's list. Names are normalized by [`name`]; an empty name is a catch-all.
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ListChange {
    /// Adds names, creating the list if needed.
    Add(Vec<String>),
    /// Removes names.
    Remove(Vec<String>),
    /// Starts rejecting unlisted mailboxes.
    Enforce,
    /// Deletes the list.
    Drop,
}

/// The names that a list gains and loses in one step, after which it is enforced. The order of
/// fields is part of the log format.
#[derive(Clone, PartialEq, Eq, Debug, Default, Encode, Decode, Serialize, Deserialize)]
pub struct ListEdit {
    /// The new names.
    pub added: Vec<String>,
    /// The names that go.
    pub removed: Vec<String>,
}

/// The result of looking a mailbox up.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum MailboxLookup {
    /// The domain has no enforced list.
    None,
    /// The mailbox is listed.
    Found,
    /// The mailbox is not listed.
    Missing,
}

/// A domain's list.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct MailboxList {
    /// Part of the row keys: the log entry that created the list. The top 16 bits tell apart the
    /// lists of one entry.
    begun_by: LogIndex,
    /// The log entry that changed it last.
    pub changed_by: LogIndex,
    /// True if unlisted mailboxes are rejected.
    pub is_enforced: bool,
    /// Sorted names by bucket. None is empty, and in a small list most have one name.
    buckets: BTreeMap<u8, Arc<Vec<Box<str>>>>,
}

/// All lists.
#[derive(Default)]
pub(crate) struct Mailboxes {
    lists: BTreeMap<String, MailboxList>,
    /// Number of names in all lists.
    count: usize,
    /// True if [`ALL_MAILBOXES_MAX`] is the bound.
    is_enlarged: bool,
    /// Parts changed, and row keys deleted, since the last checkpoint.
    dirty: BTreeSet<(String, u16)>,
    gone: BTreeSet<u128>,
}

/// A checkpoint row. The order of variants is part of the format.
#[derive(Encode, Decode)]
enum Row {
    /// Domain, the entry that changed it last, whether it is in force.
    Head(String, LogIndex, bool),
    /// Domain and names.
    Bucket(String, Vec<String>),
}

/// Normalizes a local part: unquoted and in lower case.
pub fn name(local: &str) -> String {
    let quoted = local.strip_prefix('"').and_then(|rest| rest.strip_suffix('"'));
    let Some(quoted) = quoted else { return local.to_lowercase() };
    let mut name = String::with_capacity(quoted.len());
    let mut escaped = false;
    for c in quoted.chars() {
        escaped = c == '\\' && !escaped;
        if !escaped {
            name.push(c);
        }
    }
    name.to_lowercase()
}

/// Turns a normalized name back into an address; the catch-all becomes `@domain`.
pub fn address(name: &str, domain: &str) -> String {
    let plain = format!("{name}@{domain}");
    if name.is_empty() || !name.starts_with('"') && Mailbox::parse_international(&plain).is_ok() {
        plain
    } else {
        format!("\"{}\"@{domain}", name.replace('\\', "\\\\").replace('"', "\\\""))
    }
}

fn bucket_of(name: &str) -> u8 {
    crc32fast::hash(name.as_bytes()) as u8
}

/// Returns the place of `name` in a bucket, or the place where it would stand.
fn position(bucket: &[Box<str>], name: &str) -> Result<usize, usize> {
    bucket.binary_search_by(|other| (**other).cmp(name))
}

impl MailboxList {
    fn begin(by: LogIndex) -> MailboxList {
        MailboxList { begun_by: by, changed_by: by, is_enforced: false, buckets: BTreeMap::new() }
    }

    fn key(&self, part: u16) -> u128 {
        ROWS_FROM | (self.begun_by.0 as u128) << 16 | part as u128
    }

    /// Number of mailboxes.
    pub fn len(&self) -> usize {
        self.buckets.values().map(|bucket| bucket.len()).sum()
    }

    /// True if the list has no mailbox.
    pub fn is_empty(&self) -> bool {
        self.buckets.is_empty()
    }

    /// The names, in bucket order.
    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.buckets.values().flat_map(|bucket| bucket.iter().map(|name| &**name))
    }

    /// The names above `after` in sorted order, merged from the buckets as they are consumed.
    pub fn sorted_names<'a>(&'a self, after: Option<&str>) -> impl Iterator<Item = &'a str> + use<'a> {
        let rest = |bucket: &'a Arc<Vec<Box<str>>>| {
            bucket[bucket.partition_point(|it| Some(&**it) <= after)..].iter()
        };
        let mut rests: Vec<_> = self.buckets.values().map(rest).collect();
        let mut heads: BinaryHeap<_> =
            rests.iter_mut().enumerate().filter_map(|(at, rest)| Some(Reverse((rest.next()?, at)))).collect();
        std::iter::from_fn(move || {
            let Reverse((name, at)) = heads.pop()?;
            heads.extend(rests[at].next().map(|next| Reverse((next, at))));
            Some(&**name)
        })
    }

    /// True if the list has exactly this normalized name.
    pub fn has(&self, name: &str) -> bool {
        self.buckets.get(&bucket_of(name)).is_some_and(|bucket| position(bucket, name).is_ok())
    }

    /// True for a listed mailbox, and always for the postmaster (RFC 5321 §4.5.1).
    fn accepts(&self, mailbox: &Mailbox, delimiter: Delimiter) -> bool {
        let name = name(mailbox.local());
        let user =
            name.split_once(delimiter.characters()).map(|(user, _)| user).filter(|user| !user.is_empty());
        name == "postmaster" || self.has(&name) || user.is_some_and(|user| self.has(user)) || self.has("")
    }

    fn row(&self, domain: &str, part: u16) -> Option<(u128, Vec<u8>)> {
        let row = match u8::try_from(part) {
            Ok(bucket) => {
                let names = self.buckets.get(&bucket)?.iter().map(|name| name.to_string());
                Row::Bucket(domain.into(), names.collect())
            }
            Err(_) => Row::Head(domain.into(), self.changed_by, self.is_enforced),
        };
        Some((self.key(part), encode_row(feature_level::MAILBOXES, &row)))
    }

    fn parts(&self) -> impl Iterator<Item = u16> {
        self.buckets.keys().map(|bucket| u16::from(*bucket)).chain([HEAD])
    }
}

impl Mailboxes {
    pub(crate) fn lists(&self) -> &BTreeMap<String, MailboxList> {
        &self.lists
    }

    /// Counts the rows that the next checkpoint writes.
    pub(crate) fn changed_rows(&self) -> usize {
        self.dirty.len()
    }

    /// Sets the bound to that of the feature level `level`.
    pub(crate) fn follow_level(&mut self, level: u8) {
        self.is_enlarged = level >= feature_level::PARTITIONS;
    }

    /// Returns the number of names in all lists, and its bound.
    pub(crate) fn usage(&self) -> (usize, usize) {
        (self.count, if self.is_enlarged { ALL_MAILBOXES_MAX } else { MAILBOXES_MAX })
    }

    /// Looks the local part of `mailbox` up in the list of `domain`.
    pub(crate) fn lookup(
        &self,
        domain: &str,
        mailbox: &Mailbox,
        delimiter: impl Fn() -> Delimiter,
    ) -> MailboxLookup {
        match self.lists.get(domain).filter(|list| list.is_enforced) {
            None => MailboxLookup::None,
            Some(list) if list.accepts(mailbox, delimiter()) => MailboxLookup::Found,
            Some(_) => MailboxLookup::Missing,
        }
    }

    /// Changes a list if `expected` is the index of its last change, or 0 for an absent list.
    pub(crate) fn change(
        &mut self,
        at: LogIndex,
        domain: String,
        change: ListChange,
        expected: LogIndex,
    ) -> CommandResult {
        if self.lists.get(&domain).map_or(LogIndex(0), |list| list.changed_by) != expected {
            return CommandResult::Conflict;
        }
        if let ListChange::Add(names) = &change
            && !self.has_room(&domain, names)
        {
            return CommandResult::NoRoom;
        }
        let list = match change {
            ListChange::Add(_) => self.lists.entry(domain.clone()).or_insert_with(|| MailboxList::begin(at)),
            _ => match self.lists.get_mut(&domain) {
                Some(list) => list,
                None => return CommandResult::Done,
            },
        };
        list.changed_by = at;
        self.dirty.insert((domain.clone(), HEAD));
        match change {
            ListChange::Add(names) => {
                for name in names {
                    let number = bucket_of(&name);
                    self.gone.remove(&list.key(number.into()));
                    let bucket = Arc::make_mut(list.buckets.entry(number).or_default());
                    if let Err(at) = position(bucket, &name) {
                        if bucket.len() == bucket.capacity() {
                            bucket.reserve_exact(1 + bucket.len() / 8);
                        }
                        bucket.insert(at, name.into());
                        self.count += 1;
                        self.dirty.insert((domain.clone(), number.into()));
                    }
                }
            }
            ListChange::Remove(names) => {
                for name in names {
                    let number = bucket_of(&name);
                    let Some(bucket) = list.buckets.get_mut(&number) else { continue };
                    let Ok(at) = position(bucket, &name) else { continue };
                    Arc::make_mut(bucket).remove(at);
                    self.count -= 1;
                    if bucket.is_empty() {
                        list.buckets.remove(&number);
                        self.gone.insert(list.key(number.into()));
                    }
                    self.dirty.insert((domain.clone(), number.into()));
                }
            }
            ListChange::Enforce => list.is_enforced = true,
            ListChange::Drop => {
                self.count -= list.len();
                self.gone.extend(list.parts().map(|part| list.key(part)));
                self.lists.remove(&domain);
            }
        }
        CommandResult::Done
    }

    /// True if there is room for the edits of all these lists together.
    pub(crate) fn has_room_for_all(&self, edits: &[(&str, &ListEdit)]) -> bool {
        let added: usize = edits.iter().map(|(_, edit)| edit.added.len()).sum();
        edits.len() <= EDITS_MAX
            && self.count + added <= self.usage().1
            && edits.iter().all(|(domain, edit)| self.has_room(domain, &edit.added))
    }

    /// Applies the edit with this `ordinal` within entry `at`. The caller has checked for room.
    pub(crate) fn edit(&mut self, at: LogIndex, ordinal: u16, domain: &str, edit: ListEdit) {
        let begun_by = LogIndex(at.0 | u64::from(ordinal) << 48);
        self.lists.entry(domain.into()).or_insert_with(|| MailboxList::begin(begun_by)).changed_by = at;
        for change in [ListChange::Add(edit.added), ListChange::Remove(edit.removed), ListChange::Enforce] {
            let result = self.change(at, domain.into(), change, at);
            debug_assert_eq!(result, CommandResult::Done);
        }
    }

    /// Adds a backup's names, as item `ordinal` of entry `at`. Returns false for want of room.
    pub(crate) fn extend(
        &mut self,
        at: LogIndex,
        ordinal: u16,
        domain: String,
        names: Vec<String>,
        is_enforced: bool,
    ) -> bool {
        let begun_by = LogIndex(at.0 | u64::from(ordinal) << 48);
        let list = self.lists.entry(domain.clone()).or_insert_with(|| MailboxList::begin(begun_by));
        list.changed_by = at;
        list.is_enforced = is_enforced;
        self.dirty.insert((domain.clone(), HEAD));
        self.change(at, domain, ListChange::Add(names), at) == CommandResult::Done
    }

    /// Drops all lists, in entry `at`.
    pub(crate) fn clear(&mut self, at: LogIndex) {
        let all = Vec::from_iter(self.lists.iter().map(|(domain, list)| (domain.clone(), list.changed_by)));
        for (domain, changed_by) in all {
            self.change(at, domain, ListChange::Drop, changed_by);
        }
    }

    pub(crate) fn has_room(&self, domain: &str, names: &[String]) -> bool {
        let mut coming = [0; 256];
        names.iter().for_each(|name| coming[usize::from(bucket_of(name))] += 1);
        let list = self.lists.get(domain);
        let here =
            |bucket: u8| list.and_then(|list| list.buckets.get(&bucket)).map_or(0, |names| names.len());
        let fits =
            (0..=u8::MAX).zip(coming).all(|(bucket, more)| more == 0 || here(bucket) + more <= BUCKET_MAX);
        fits && self.count + names.len() <= self.usage().1
            && names.iter().all(|name| name.len() <= NAME_BYTES_MAX)
    }

    fn put(&mut self, key: u128, row: Row) -> Result<(), String> {
        let begun_by = LogIndex((key >> 16) as u64);
        match row {
            Row::Head(domain, changed_by, is_enforced) => {
                let list = self.lists.entry(domain).or_insert_with(|| MailboxList::begin(begun_by));
                list.changed_by = changed_by;
                list.is_enforced = is_enforced;
            }
            Row::Bucket(domain, names) => {
                let number = u8::try_from(key as u16).map_err(|_| "a shelf under the key of a head")?;
                self.count += names.len();
                let mut names = Vec::from_iter(names.into_iter().map(Box::from));
                names.sort();
                names.shrink_to_fit();
                let list = self.lists.entry(domain).or_insert_with(|| MailboxList::begin(begun_by));
                list.buckets.insert(number, Arc::new(names));
            }
        }
        Ok(())
    }
}

impl Table for Mailboxes {
    type Command = (String, ListChange, LogIndex);
    const LEVEL: u8 = feature_level::MAILBOXES;
    const KEYS: Range<u128> = ROWS_FROM..ROWS_FROM + (1 << 80);

    fn admits(&self, (_, change, _): &Self::Command, no_room: bool) -> bool {
        !(no_room && matches!(change, ListChange::Add(_)))
    }

    fn apply(
        &mut self,
        at: LogIndex,
        _: ClusterTime,
        (domain, change, expected): Self::Command,
    ) -> CommandResult {
        self.change(at, domain, change, expected)
    }

    fn delta(&mut self) -> RowChanges {
        let dirty = std::mem::take(&mut self.dirty);
        let rows = dirty.iter().filter_map(|(domain, part)| self.lists.get(domain)?.row(domain, *part));
        (rows.collect(), std::mem::take(&mut self.gone).into_iter().collect())
    }

    fn snapshot(&self) -> impl Iterator<Item = SnapshotChunk> + Send + use<> {
        let mut rows = self.lists.clone().into_iter().flat_map(|(domain, list)| {
            Vec::from_iter(list.parts()).into_iter().filter_map(move |part| list.row(&domain, part))
        });
        std::iter::from_fn(move || {
            let mut chunk = Vec::new();
            let mut bytes = 0;
            while bytes < CHUNK_BYTES
                && let Some(row) = rows.next()
            {
                bytes += size_of_val(&row) + row.1.len();
                chunk.push(row);
            }
            (!chunk.is_empty()).then_some(SnapshotChunk { rows: chunk, bodies: Vec::new() })
        })
    }

    fn load(rows: Option<&dyn RowSource>) -> Result<Mailboxes, String> {
        let mut found = Mailboxes::default();
        read_rows(rows, Self::KEYS, READ_BATCH, |key, row| {
            found.put(key, decode_row("row of mailboxes", row)?)
        })?;
        Ok(found)
    }

    fn describe_row(row: &[u8]) -> Option<String> {
        if row.first() != Some(&Self::LEVEL) {
            return None;
        }
        let (Row::Head(domain, ..) | Row::Bucket(domain, _)) = decode_row("row of mailboxes", row).ok()?;
        Some(format!("the mailboxes of {domain}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn mailbox(text: &str) -> Mailbox {
        Mailbox::parse_international(text).unwrap()
    }

    fn names(of: &[&str]) -> Vec<String> {
        of.iter().map(|name| name.to_string()).collect()
    }

    /// Lists, and the last entry that changed them.
    #[derive(Default)]
    struct World(Mailboxes, u64);

    impl World {
        fn change(&mut self, domain: &str, change: ListChange) -> CommandResult {
            let expected = self.0.lists.get(domain).map_or(LogIndex(0), |list| list.changed_by);
            self.1 += 1;
            self.0.change(LogIndex(self.1), domain.into(), change, expected)
        }

        fn says(&self, text: &str) -> MailboxLookup {
            self.0.lookup(mailbox(text).domain(), &mailbox(text), Delimiter::default)
        }
    }

    #[test]
    fn the_rows_of_the_next_checkpoint_are_counted() {
        let mut w = World::default();
        w.change("d.example", ListChange::Add((0..1000).map(|n| format!("p{n}")).collect()));
        let counted = w.0.changed_rows();
        assert!(counted > 200, "one command changes most of the 256 buckets");
        assert_eq!((w.0.delta().0.len(), w.0.changed_rows()), (counted, 0));
    }

    #[test]
    fn a_list_refuses_nobody_before_it_is_whole() {
        let mut w = World::default();
        assert_eq!(w.says("ann@d.example"), MailboxLookup::None);
        w.change("d.example", ListChange::Add(names(&["ann", "john doe", "o'neil"])));
        assert_eq!(w.says("eve@d.example"), MailboxLookup::None);
        w.change("d.example", ListChange::Enforce);
        for (address, lookup) in [
            ("ann@d.example", MailboxLookup::Found),
            ("ANN@D.example", MailboxLookup::Found),
            ("\"Ann\"@d.example", MailboxLookup::Found),
            ("\"john\\ doe\"@d.example", MailboxLookup::Found),
            ("ann+news@d.example", MailboxLookup::Found),
            ("ann+a+b@d.example", MailboxLookup::Found),
            ("Postmaster@d.example", MailboxLookup::Found),
            ("+ann@d.example", MailboxLookup::Missing),
            ("annn@d.example", MailboxLookup::Missing),
            ("eve+ann@d.example", MailboxLookup::Missing),
            ("eve@sub.d.example", MailboxLookup::None),
        ] {
            assert_eq!(w.says(address), lookup, "{address}");
        }
        w.change("d.example", ListChange::Add(names(&[""])));
        assert_eq!(w.says("eve@d.example"), MailboxLookup::Found, "@d.example stands for all");
        w.change("d.example", ListChange::Remove(names(&["", "ann"])));
        assert_eq!(w.says("ann@d.example"), MailboxLookup::Missing);
        w.change("d.example", ListChange::Drop);
        assert_eq!((w.says("eve@d.example"), w.0.count), (MailboxLookup::None, 0));
    }

    #[test]
    fn who_changes_a_list_has_seen_it() {
        let mut lists = Mailboxes::default();
        let mut change =
            |at, change, expected| lists.change(LogIndex(at), "d".into(), change, LogIndex(expected));
        let add = |name: &str| ListChange::Add(names(&[name]));
        assert_eq!(change(5, add("a"), 4), CommandResult::Conflict, "there is none");
        assert_eq!(change(6, add("a"), 0), CommandResult::Done);
        assert_eq!(change(7, add("b"), 0), CommandResult::Conflict, "there is one");
        assert_eq!(change(8, ListChange::Drop, 6), CommandResult::Done);
        assert_eq!(change(9, add("c"), 6), CommandResult::Conflict);
        assert_eq!(change(9, add("c"), 0), CommandResult::Done);
    }

    /// A list at its bound refuses more, and its rows fit into an entry.
    #[test]
    fn lists_have_a_bound() {
        let mut w = World::default();
        let long = |n: usize| format!("{n:0>120}");
        let mut next = 0;
        let mut more = |w: &mut World| {
            next += CHANGE_MAX;
            w.change("d", ListChange::Add((next - CHANGE_MAX..next).map(long).collect()))
        };
        while w.0.count < MAILBOXES_MAX {
            assert_eq!(more(&mut w), CommandResult::Done);
        }
        assert_eq!((more(&mut w), w.0.count), (CommandResult::NoRoom, MAILBOXES_MAX));
        assert!(w.0.delta().0.iter().all(|(_, row)| row.len() < COMMAND_BYTES_MAX - 16));
        w.0.follow_level(feature_level::PARTITIONS);
        assert_eq!(w.change("further", ListChange::Add(names(&["a"]))), CommandResult::Done);
        w.0.count += ALL_MAILBOXES_MAX - MAILBOXES_MAX - 1;
        assert_eq!(w.change("further", ListChange::Add(names(&["b"]))), CommandResult::NoRoom);
        w = World::default();
        let bucket = bucket_of("a");
        let same: Vec<String> = (0..)
            .map(|n| n.to_string())
            .filter(|name| bucket_of(name) == bucket)
            .take(BUCKET_MAX + 1)
            .collect();
        for names in same[..BUCKET_MAX].chunks(CHANGE_MAX) {
            assert_eq!(w.change("d", ListChange::Add(names.to_vec())), CommandResult::Done);
        }
        assert_eq!(w.change("d", ListChange::Add(same[BUCKET_MAX..].to_vec())), CommandResult::NoRoom);
        assert_eq!(
            w.change("e", ListChange::Add(vec![long(0) + &long(1)])),
            CommandResult::NoRoom,
            "no name in a list is so long"
        );
        assert!(!w.0.lists.contains_key("e"));
    }

    #[test]
    fn names_are_addresses_again() {
        for text in ["ann@d.example", "\"john doe\"@d.example", "\"a\\\"b\\\\c\"@d.example", "ü+x@d.example"]
        {
            let name = name(mailbox(text).local());
            assert_eq!(address(&name, "d.example"), text);
        }
        assert_eq!(address("", "d.example"), "@d.example");
    }

    /// Pins the bytes of rows, which every later version must read.
    #[test]
    fn golden_rows() {
        let row = |row| encode_row(feature_level::MAILBOXES, &row);
        let hex = |row: Vec<u8>| row.iter().map(|octet| format!("{octet:02x}")).collect::<String>();
        let head = row(Row::Head("d.example".into(), LogIndex(300), true));
        let bucket = row(Row::Bucket("d.example".into(), names(&["", "ann"])));
        assert_eq!(Mailboxes::describe_row(&head).as_deref(), Some("the mailboxes of d.example"));
        assert_eq!(hex(head), "050009642e6578616d706c65fb2c0101");
        assert_eq!(hex(bucket), "050109642e6578616d706c65020003616e6e");
    }
}
