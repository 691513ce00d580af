//! Pure. The compact form of a list of senders: one record with a line for each entry.
//!
//! An entry begins as a record of its own, so that it conflicts with no other. The primary's leader
//! then moves it into its list's record. Only that step writes the list's record.
//!
//! | key | value |
//! | --- | --- |
//! | `sender/CUSTOMER/DOMAIN/MAILBOX/` | the byte 4, then the lines by sender, each after a line break |
//! | the same, and a sender | its entry as JSON, or the byte 5 if it was removed; either overrules its line |
//!
//! The fields of a line are separated by tabs: the sender; `a` or `b` for the action; `u` for a
//! user's entry, `a` for an administrator's or `-`; the Unix time; and the networks, oldest first.

use std::borrow::Cow;
use std::collections::BTreeMap;

use holdfast_core::queue::record_change::{REMOVED, VALUE_BYTES_MAX};
use holdfast_core::queue::tables::records::Record;

use super::sender_entry::{SenderAction, SenderEntry};
use crate::error::{ServiceError, ServiceResult};
use crate::kind::Kind;
use crate::record::{Key, Prefix, decode, encode, encode_new};
use crate::rewrite::Rewrite;
use crate::timestamp::Timestamp;
use crate::transaction::Transaction;
use crate::view::View;

/// The beginning of a list's record.
const PACKED: &str = "\u{4}";
/// The size at which a step ends, so that it fits into a log entry.
const STEP_BYTES: usize = 200_000;

/// Splits the key of a sender into its list's key and its name, which is empty for the list's own record.
pub fn split_key(key: &str) -> Option<(&str, &str)> {
    let (at, _) = key.match_indices('/').nth(3).filter(|_| Kind::of(key) == Some(Kind::Sender))?;
    Some(key.split_at(at + 1))
}

fn text_of(value: &[u8]) -> Option<&str> {
    str::from_utf8(value.strip_prefix(PACKED.as_bytes())?).ok()
}

fn lines(text: &str) -> impl Iterator<Item = &str> {
    text.split('\n').skip(1)
}

fn name_in(line: &str) -> &str {
    line.split('\t').next().unwrap_or_default()
}

/// Returns the line of the sender `name` in a list's record.
pub(crate) fn line_of<'v>(packed: &'v [u8], name: &str) -> Option<&'v str> {
    let at = memchr::memmem::find(packed, format!("\n{name}\t").as_bytes())?;
    let line = packed[at + 1..].split(|byte| *byte == b'\n').next()?;
    str::from_utf8(line).ok().filter(|line| name_in(line) == name)
}

/// Lists the senders in a list's record, and none for any other value.
pub(crate) fn names_in(packed: &[u8]) -> impl Iterator<Item = &str> {
    lines(text_of(packed).unwrap_or_default()).map(name_in)
}

fn write_line(entry: &SenderEntry) -> String {
    let action = if entry.blocks() { "b" } else { "a" };
    let author = entry.by_user.map_or("-", |by_user| if by_user { "u" } else { "a" });
    let networks = String::from_iter(entry.networks().flat_map(|it| ["\t", it]));
    format!("{}\t{action}\t{author}\t{}{networks}", entry.sender, entry.changed_at.0)
}

fn read_line(line: &str) -> Option<SenderEntry> {
    let mut fields = line.split('\t');
    let sender = fields.next()?;
    let action = fields.next()?;
    let author = fields.next()?;
    let time = fields.next()?;
    let mut further_networks = Vec::from_iter(fields.map(String::from));
    Some(SenderEntry {
        sender: sender.into(),
        action: if action == "a" { SenderAction::Allow } else { SenderAction::Block },
        network: further_networks.pop(),
        further_networks,
        changed_at: Timestamp(time.parse().ok()?),
        by_user: (author != "-").then_some(author == "u"),
    })
}

/// The value of a record, or of a packed entry.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Stored<'v> {
    Record(&'v [u8]),
    Line(&'v str),
}

impl<'v> Stored<'v> {
    /// Returns the value that it has as a record of its own.
    pub(super) fn bytes(self) -> Cow<'v, [u8]> {
        match self {
            Stored::Record(value) => value.into(),
            Stored::Line(line) => read_line(line).map_or(line.as_bytes().into(), |it| encode_new(&it).into()),
        }
    }

    pub(super) fn entry(self) -> ServiceResult<SenderEntry> {
        match self {
            Stored::Record(value) => decode(value),
            Stored::Line(line) => read_line(line).ok_or(ServiceError::Unreadable),
        }
    }

    /// True for an allowance. Decodes nothing.
    pub(super) fn allows(self) -> bool {
        match self {
            Stored::Record(value) => memchr::memmem::find(value, b"\"action\":\"allow\"").is_some(),
            Stored::Line(line) => line.split('\t').nth(1) == Some("a"),
        }
    }
}

/// Walks over committed records of any kind as if no list were packed. The two texts make up the key after `prefix`.
pub(crate) fn scan<'s>(
    view: &'s View<'_>,
    prefix: &'s str,
) -> impl Iterator<Item = ([&'s str; 2], Stored<'s>)> {
    let mut records = view.scan(prefix, None).peekable();
    let mut list = "";
    let mut packed = lines("").peekable();
    std::iter::from_fn(move || {
        loop {
            let single = records.peek().and_then(|(rest, _)| rest.strip_prefix(list));
            if let Some(line) = packed.next_if(|line| single.is_none_or(|name| name_in(line) <= name))
                && single != Some(name_in(line))
            {
                return Some(([list, name_in(line)], Stored::Line(line)));
            }
            let (rest, value) = records.next()?;
            match text_of(value) {
                Some(text) => (list, packed) = (rest, lines(text).peekable()),
                None if value == REMOVED => {}
                None => return Some((["", rest], Stored::Record(value))),
            }
        }
    })
}

fn look_up<'v>(key: &str, read: impl Fn(&str) -> Option<&'v [u8]>) -> Option<Stored<'v>> {
    let (list, name) = split_key(key).unzip();
    match read(key).filter(|_| name != Some("")) {
        Some(value) => (value != REMOVED).then_some(Stored::Record(value)),
        None => line_of(read(list?)?, name?).map(Stored::Line),
    }
}

/// Finds a record of any kind, packed or not. A transaction commits only if it stays as it is.
pub(super) fn find<'v>(view: &'v View<'_>, key: &str) -> Option<Stored<'v>> {
    look_up(key, |key| view.bytes(key))
}

/// Finds a committed one without making it a condition of the transaction.
pub(super) fn peek<'v>(view: &View<'v>, key: &str) -> Option<Stored<'v>> {
    let records = view.queue().records();
    look_up(key, |key| records.get(key).map(|it| &it.value[..]))
}

/// Reads an entry, as [`View::get`] reads other records.
pub fn get(view: &View<'_>, key: &Key<SenderEntry>) -> ServiceResult<Option<SenderEntry>> {
    find(view, key.as_str()).map(Stored::entry).transpose()
}

/// Reads the committed entries of a list, by sender.
pub fn all(view: &View<'_>, list: &Prefix<SenderEntry>) -> ServiceResult<Vec<SenderEntry>> {
    scan(view, list.as_str()).map(|(_, stored)| stored.entry()).collect()
}

/// Returns the senders of a list in order, with the changes of the enclosing transaction.
pub(crate) fn names<'s>(view: &'s View<'_>, list: &'s Prefix<SenderEntry>) -> Vec<&'s str> {
    let mut names = Vec::from_iter(scan(view, list.as_str()).map(|([_, name], _)| name));
    for (key, write) in &view.writes {
        let Some(name) = key.strip_prefix(list.as_str()) else { continue };
        match (names.binary_search(&name), write.value.as_ref().is_some_and(|it| it != REMOVED)) {
            (Ok(at), false) => drop(names.remove(at)),
            (Err(at), true) => names.insert(at, name),
            _ => {}
        }
    }
    names
}

/// Writes an entry.
pub(super) fn put(
    tx: &mut Transaction<'_>,
    key: &Key<SenderEntry>,
    entry: &SenderEntry,
) -> ServiceResult<()> {
    let value = encode(entry, tx.bytes(key.as_str()).filter(|old| *old != REMOVED))?;
    tx.write(key.as_str(), Some(value), None);
    Ok(())
}

/// Removes a record of any kind, packed or not.
pub fn remove(tx: &mut Transaction<'_>, key: &str) {
    let is_packed = split_key(key)
        .is_some_and(|(list, name)| tx.bytes(list).is_some_and(|packed| line_of(packed, name).is_some()));
    tx.write(key, is_packed.then(|| REMOVED.into()), None);
}

/// A copy of the records of some lists, from which their packing is planned.
#[derive(Default)]
pub struct StoredLists {
    lists: Vec<(String, Vec<(String, Record)>)>,
    bytes: usize,
}

impl StoredLists {
    /// Copies the list with the key `list`.
    pub fn add(&mut self, view: &View<'_>, list: String) {
        let records = view.queue().records().range(&list, None);
        let records = Vec::from_iter(records.map(|(key, record)| (key.to_owned(), record.clone())));
        self.bytes += list.len() + records.iter().map(|(key, it)| cost(key, &it.value)).sum::<usize>();
        self.lists.push((list, records));
    }

    /// True if a further list might not fit into the step.
    pub fn is_full(&self) -> bool {
        self.bytes >= STEP_BYTES
    }

    /// Plans one step. That takes long, so the queue must not be locked. A very long list needs further steps.
    pub fn plan(self) -> Rewrite {
        let mut rewrite = Rewrite::default();
        for (list, records) in self.lists {
            pack(&list, &records, &mut rewrite);
        }
        rewrite
    }
}

/// Returns the bytes that a record may add to a step, which names its key twice.
fn cost(key: &str, value: &[u8]) -> usize {
    2 * key.len() + value.len()
}

/// Returns the line for the record `key`, unless that would lose anything.
fn line_for(key: &str, value: &[u8]) -> Option<String> {
    let entry = decode::<SenderEntry>(value).ok()?;
    let (list, name) = split_key(key)?;
    let line = write_line(&entry);
    // `authors` finds the entries without an author among the single records. A domain's own need none.
    let has_author = entry.by_user.is_some() || list.ends_with("/-/");
    let has_known_fields = encode(&entry, Some(value)).ok()? == encode_new(&entry);
    let is_same = name_in(&line) == name && read_line(&line)? == entry;
    // A quoted word could make the record look like that of a newer version.
    (has_author && has_known_fields && is_same && !line.contains(['\n', '"'])).then_some(line)
}

fn pack(list: &str, records: &[(String, Record)], rewrite: &mut Rewrite) {
    let stored = records.first().filter(|(key, _)| key == list).map(|(_, record)| record);
    let Some(text) = stored.map_or(Some(""), |it| text_of(&it.value)) else { return };
    let mut all = BTreeMap::from_iter(lines(text).map(|line| (name_in(line), Cow::from(line))));
    let mut bytes = PACKED.len() + text.len();
    let mut step_bytes = 0;
    for (key, record) in &records[usize::from(stored.is_some())..] {
        let name = &key[list.len()..];
        let line = line_for(key, &record.value);
        let others = bytes - all.get(name).map_or(0, |old| old.len() + 1);
        let fits = line.as_ref().map_or(*record.value == *REMOVED, |it| others + it.len() < VALUE_BYTES_MAX);
        if !fits || step_bytes >= STEP_BYTES {
            continue;
        }
        bytes = others + line.as_ref().map_or(0, |it| it.len() + 1);
        step_bytes += cost(key, &[]);
        match line {
            Some(line) => all.insert(name, line.into()),
            None => all.remove(name),
        };
        rewrite.write(key.clone(), Some(record), None, None);
    }
    if step_bytes > 0 {
        let value = String::from_iter([PACKED].into_iter().chain(all.values().flat_map(|it| ["\n", it])));
        rewrite.write(list.into(), stored, (!all.is_empty()).then(|| value.into()), None);
    }
}
