//! Pure. Which mailboxes domains have, where their operators listed them: others are refused at RCPT instead of returned later.
//!
//! | a list is | what is said to a mailbox that it lacks | next |
//! | --- | --- | --- |
//! | absent | taken, as its own server decides | begun, by the first mailboxes |
//! | begun | taken | in force, by a command; absent |
//! | in force | refused | absent |
//!
//! So a list that is loaded in many steps refuses nobody before it is whole. Local parts are compared without regard to case and quotes; one
//! with a tag (`user+tag`) is that of its user.
//!
//! A list is kept in up to 256 shelves, each a row of the checkpoint: a change writes the shelves that it touches. All of it is in memory.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bincode::{Decode, Encode};
use holdfast_cluster::{Bytes, COMMAND_BYTES_MAX, LogIndex, ReadError, Rows, SnapshotChunk};
use serde::{Deserialize, Serialize};

use super::greylist;
use super::{at_level, read};
use crate::queue::command::CommandResult;
use crate::queue::feature_level;
use crate::smtp::address::Mailbox;

/// Keys of rows from here on are those of lists, up to [`greylist::ROWS_FROM`]; messages have those below.
pub(crate) const ROWS_FROM: u128 = 1 << 127;
/// Mailboxes in all lists together: some 60 octets of memory each, on every node.
pub const MAILBOXES_MAX: usize = 1_000_000;
/// Mailboxes that one command names, so that it fits into an entry.
pub const CHANGE_MAX: usize = 4000;
/// Names in one shelf, so that it fits into a row. Of a list with all of [`MAILBOXES_MAX`] a shelf has some 3900.
const SHELF_MAX: usize = 6500;
/// Octets of one name.
pub const NAME_BYTES_MAX: usize = 128;
/// The part of a key that is no shelf.
const HEAD: u16 = 256;
/// Rows that are read in one step.
const READ_STEP: usize = 16;

const _: () = assert!(CHANGE_MAX * (NAME_BYTES_MAX + 4) < COMMAND_BYTES_MAX);
const _: () = assert!(SHELF_MAX * (NAME_BYTES_MAX + 4) < COMMAND_BYTES_MAX);

/// What becomes of a domain's list. Names are as [`name`] gives them; an empty one stands for every mailbox of the domain.
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ListChange {
    /// These are in it. The first ones begin a list.
    Add(Vec<String>),
    /// These are not in it.
    Remove(Vec<String>),
    /// From now on it says who is refused.
    Enforce,
    /// There is none any more.
    Drop,
}

/// What a domain's list says of a mailbox.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum MailboxLookup {
    /// There is no list in force.
    None,
    /// It is in the list.
    Found,
    /// It is not.
    Missing,
}

/// A domain's list.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct MailboxList {
    /// The log entry that began it: its number in the keys of its rows.
    begun_by: LogIndex,
    /// The log entry that changed it last.
    pub changed_by: LogIndex,
    /// Whether it is in force.
    pub is_enforced: bool,
    /// Names by shelf. None is empty.
    shelves: BTreeMap<u8, Arc<BTreeSet<Box<str>>>>,
}

/// All lists.
#[derive(Default)]
pub(crate) struct Mailboxes {
    lists: BTreeMap<String, MailboxList>,
    /// Names in all of them.
    count: usize,
    /// Parts of lists that are newer than their rows, by domain; and keys of rows that are void.
    dirty: BTreeSet<(String, u16)>,
    gone: BTreeSet<u128>,
}

/// A row, which begins with [`feature_level::MAILBOXES`]. The order is a promise.
#[derive(Encode, Decode)]
enum Row {
    /// Domain, the entry that changed it last, whether it is in force.
    Head(String, LogIndex, bool),
    /// Domain and names.
    Shelf(String, Vec<String>),
}

/// A local part as lists have it: without quotes, in lower case.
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

/// The mailbox of a name: as [`name`] reads it, and `@domain` for all of them.
pub fn address(name: &str, domain: &str) -> String {
    let plain = format!("{name}@{domain}");
    match name.is_empty() || Mailbox::parse_international(&plain).is_ok() {
        true => plain,
        false => format!("\"{}\"@{domain}", name.replace('\\', "\\\\").replace('"', "\\\"")),
    }
}

fn bucket_of(name: &str) -> u8 {
    crc32fast::hash(name.as_bytes()) as u8
}

impl MailboxList {
    fn begin(by: LogIndex) -> MailboxList {
        MailboxList { begun_by: by, changed_by: by, is_enforced: false, shelves: BTreeMap::new() }
    }

    fn key(&self, part: u16) -> u128 {
        ROWS_FROM | (self.begun_by.0 as u128) << 16 | part as u128
    }

    /// How many mailboxes it has.
    pub fn len(&self) -> usize {
        self.shelves.values().map(|shelf| shelf.len()).sum()
    }

    /// Whether it has none.
    pub fn is_empty(&self) -> bool {
        self.shelves.is_empty()
    }

    /// Its names, in the order of its shelves.
    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.shelves.values().flat_map(|shelf| shelf.iter().map(|name| &**name))
    }

    fn has(&self, name: &str) -> bool {
        self.shelves.get(&bucket_of(name)).is_some_and(|shelf| shelf.contains(name))
    }

    /// RFC 5321 §4.5.1 has each domain take mail for its postmaster.
    fn lists(&self, mailbox: &Mailbox) -> bool {
        let name = name(mailbox.local());
        let user = name.split_once('+').map(|(user, _)| user).filter(|user| !user.is_empty());
        name == "postmaster" || self.has(&name) || user.is_some_and(|user| self.has(user)) || self.has("")
    }

    fn row(&self, domain: &str, part: u16) -> Option<(u128, Vec<u8>)> {
        let row = match u8::try_from(part) {
            Ok(shelf) => {
                let names = self.shelves.get(&shelf)?.iter().map(|name| name.to_string());
                Row::Shelf(domain.into(), names.collect())
            }
            Err(_) => Row::Head(domain.into(), self.changed_by, self.is_enforced),
        };
        Some((self.key(part), at_level(feature_level::MAILBOXES, &row)))
    }

    fn parts(&self) -> impl Iterator<Item = u16> {
        self.shelves.keys().map(|shelf| u16::from(*shelf)).chain([HEAD])
    }
}

impl Mailboxes {
    pub(crate) fn lists(&self) -> &BTreeMap<String, MailboxList> {
        &self.lists
    }

    pub(crate) fn listing(&self, mailbox: &Mailbox) -> MailboxLookup {
        match self.lists.get(mailbox.domain()).filter(|list| list.is_enforced) {
            None => MailboxLookup::None,
            Some(list) if list.lists(mailbox) => MailboxLookup::Found,
            Some(_) => MailboxLookup::Missing,
        }
    }

    /// Changes a list if `only_if` was the last entry to do so; 0 if there is none.
    pub(crate) fn change(
        &mut self,
        at: LogIndex,
        domain: String,
        change: ListChange,
        only_if: LogIndex,
    ) -> CommandResult {
        if self.lists.get(&domain).map_or(LogIndex(0), |list| list.changed_by) != only_if {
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
                    let shelf = Arc::make_mut(list.shelves.entry(number).or_default());
                    if shelf.insert(name.into()) {
                        self.count += 1;
                        self.dirty.insert((domain.clone(), number.into()));
                    }
                }
            }
            ListChange::Remove(names) => {
                for name in names {
                    let number = bucket_of(&name);
                    let Some(shelf) = list.shelves.get_mut(&number) else { continue };
                    if !Arc::make_mut(shelf).remove(&*name) {
                        continue;
                    }
                    self.count -= 1;
                    if shelf.is_empty() {
                        list.shelves.remove(&number);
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

    fn has_room(&self, domain: &str, names: &[String]) -> bool {
        let mut coming = [0; 256];
        names.iter().for_each(|name| coming[usize::from(bucket_of(name))] += 1);
        let list = self.lists.get(domain);
        let here = |shelf: u8| list.and_then(|list| list.shelves.get(&shelf)).map_or(0, |names| names.len());
        let fits =
            (0..=u8::MAX).zip(coming).all(|(shelf, more)| more == 0 || here(shelf) + more <= SHELF_MAX);
        fits && self.count + names.len() <= MAILBOXES_MAX
            && names.iter().all(|name| name.len() <= NAME_BYTES_MAX)
    }

    /// Rows that changed since the last call, and keys of rows that are void since.
    pub(crate) fn delta(&mut self) -> (Vec<(u128, Vec<u8>)>, BTreeSet<u128>) {
        let dirty = std::mem::take(&mut self.dirty);
        let rows = dirty.iter().filter_map(|(domain, part)| self.lists.get(domain)?.row(domain, *part));
        (rows.collect(), std::mem::take(&mut self.gone))
    }

    /// All rows, to be made one by one; goes on without this.
    pub(crate) fn steps(&self) -> impl Iterator<Item = SnapshotChunk> + use<> {
        self.lists.clone().into_iter().flat_map(|(domain, list)| {
            let parts: Vec<u16> = list.parts().collect();
            parts.into_iter().map(move |part| SnapshotChunk {
                rows: list.row(&domain, part).into_iter().collect(),
                bodies: Vec::new(),
            })
        })
    }

    /// The lists of the newest checkpoint.
    pub(crate) fn of_checkpoint(rows: Option<&dyn Rows>) -> Result<Mailboxes, String> {
        let (mut found, mut after) = (Mailboxes::default(), ROWS_FROM - 1);
        while let Some(rows) = rows {
            let mut keys = rows.keys(Some(after), READ_STEP);
            keys.retain(|key| *key < greylist::ROWS_FROM);
            let Some(last) = keys.last() else { break };
            after = *last;
            for (key, row) in rows.read(&keys).map_err(|e| e.to_string())? {
                found.put(key, read("row of mailboxes", &row)?)?;
            }
        }
        Ok(found)
    }

    fn put(&mut self, key: u128, row: Row) -> Result<(), String> {
        let begun_by = LogIndex((key >> 16) as u64);
        match row {
            Row::Head(domain, changed_by, is_enforced) => {
                let list = self.lists.entry(domain).or_insert_with(|| MailboxList::begin(begun_by));
                (list.changed_by, list.is_enforced) = (changed_by, is_enforced);
            }
            Row::Shelf(domain, names) => {
                let number = u8::try_from(key as u16).map_err(|_| "a shelf under the key of a head")?;
                self.count += names.len();
                let names = names.into_iter().map(Box::from).collect();
                let list = self.lists.entry(domain).or_insert_with(|| MailboxList::begin(begun_by));
                list.shelves.insert(number, Arc::new(names));
            }
        }
        Ok(())
    }
}

/// A name for people of what a row is, if it is one of these.
pub(crate) fn owner(row: &[u8]) -> Option<String> {
    if row.first() != Some(&feature_level::MAILBOXES) {
        return None;
    }
    let (Row::Head(domain, ..) | Row::Shelf(domain, _)) = read("row of mailboxes", row).ok()?;
    Some(format!("the mailboxes of {domain}"))
}

/// The rows of messages alone.
pub(crate) struct MessageRows(pub(crate) Arc<dyn Rows>);

impl Rows for MessageRows {
    fn contains(&self, key: u128) -> bool {
        self.0.contains(key)
    }

    fn get(&self, key: u128) -> Result<Option<Bytes>, ReadError> {
        self.0.get(key)
    }

    fn read(&self, keys: &[u128]) -> Result<Vec<(u128, Bytes)>, ReadError> {
        self.0.read(keys)
    }

    fn keys(&self, after: Option<u128>, max: usize) -> Vec<u128> {
        let mut keys = self.0.keys(after, max);
        keys.retain(|key| *key < ROWS_FROM);
        keys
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
            let only_if = self.0.lists.get(domain).map_or(LogIndex(0), |list| list.changed_by);
            self.1 += 1;
            self.0.change(LogIndex(self.1), domain.into(), change, only_if)
        }

        fn says(&self, text: &str) -> MailboxLookup {
            self.0.listing(&mailbox(text))
        }
    }

    #[test]
    fn a_list_refuses_nobody_before_it_is_whole() {
        let mut w = World::default();
        assert_eq!(w.says("ann@d.example"), MailboxLookup::None);
        w.change("d.example", ListChange::Add(names(&["ann", "john doe", "o'neil"])));
        assert_eq!(w.says("eve@d.example"), MailboxLookup::None);
        w.change("d.example", ListChange::Enforce);
        for (address, listing) in [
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
            assert_eq!(w.says(address), listing, "{address}");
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
            |at, change, only_if| lists.change(LogIndex(at), "d".into(), change, LogIndex(only_if));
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
        w.change("d", ListChange::Drop);
        let shelf = bucket_of("a");
        let same: Vec<String> = (0..)
            .map(|n| n.to_string())
            .filter(|name| bucket_of(name) == shelf)
            .take(SHELF_MAX + 1)
            .collect();
        for names in same[..SHELF_MAX].chunks(CHANGE_MAX) {
            assert_eq!(w.change("d", ListChange::Add(names.to_vec())), CommandResult::Done);
        }
        assert_eq!(w.change("d", ListChange::Add(same[SHELF_MAX..].to_vec())), CommandResult::NoRoom);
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

    /// What is written is read by every later version: these octets are never to change.
    #[test]
    fn golden_rows() {
        let row = |row| at_level(feature_level::MAILBOXES, &row);
        let hex = |row: Vec<u8>| row.iter().map(|octet| format!("{octet:02x}")).collect::<String>();
        let head = row(Row::Head("d.example".into(), LogIndex(300), true));
        let shelf = row(Row::Shelf("d.example".into(), names(&["", "ann"])));
        assert_eq!(owner(&head).as_deref(), Some("the mailboxes of d.example"));
        assert_eq!(hex(head), "050009642e6578616d706c65fb2c0101");
        assert_eq!(hex(shelf), "050109642e6578616d706c65020003616e6e");
    }
}
