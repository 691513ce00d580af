//! Pure. Collects the names of a file in any format, and finds the addresses that were left out.

use std::collections::BTreeSet;

use anyhow::{Context, bail, ensure};
use holdfast_core::queue::tables::mailboxes::{NAME_BYTES_MAX, address};

use super::address::{self, after, name_in, shown, trim};
use super::addressee::Addressee;
use super::cell::{
    ends_with_other_type, entries, has_addresses, is_proxy_list, is_truncated, is_type_name, split,
};
use super::options::{ImportOptions, ImportedList};

/// Bytes behind an `@` that are compared with the domain.
const DOMAIN_BYTES_MAX: usize = 512;

/// The meaning of a cell.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Role {
    /// Addresses that must be of the domain.
    Mailbox,
    /// Addresses that may be of other domains too.
    Alias,
    /// The parts before the `@`.
    Name,
    /// The same, of further addresses.
    AliasName,
}

/// A number of like cases, and the first of them.
#[derive(Default)]
struct Tally(usize, Option<String>);

impl Tally {
    fn add(&mut self, example: impl FnOnce() -> String) {
        self.0 += 1;
        self.1.get_or_insert_with(example);
    }

    fn note(self, what: &str) -> Option<String> {
        self.1.map(|example| format!("{what}: {}, such as {example}", self.0))
    }
}

/// The state of one import.
pub(super) struct Reading<'a> {
    /// The domain, in the queue's form.
    pub(super) domain: &'a str,
    pub(super) options: &'a ImportOptions,
    pub(super) list: ImportedList,
    /// The start of notes about a workbook's present sheet.
    pub(super) place: String,
    /// Names that were left out, and that a note accounts for.
    explained: BTreeSet<String>,
    /// The names of the present row or entry, each with whether it is given as the main one.
    entry: Vec<(String, bool)>,
    foreign: Tally,
    completed: Tally,
    starred: Tally,
    missed: Tally,
    /// The lines that refuse their address, and the names of the domain among them.
    refused: (Tally, BTreeSet<String>),
}

impl<'a> Reading<'a> {
    pub(super) fn new(domain: &'a str, options: &'a ImportOptions) -> Reading<'a> {
        let (list, place, explained, entry, foreign, completed, starred, missed, refused) =
            Default::default();
        Reading {
            domain,
            options,
            list,
            place,
            explained,
            entry,
            foreign,
            completed,
            starred,
            missed,
            refused,
        }
    }

    pub(super) fn note(&mut self, text: String) {
        self.list.notes.push(format!("{}{text}", self.place));
    }

    /// Records names that a note accounts for.
    pub(super) fn explain(&mut self, names: impl Iterator<Item = String>) {
        self.explained.extend(names);
    }

    /// Leaves out a `cell` whose line refuses its mail.
    pub(super) fn refuse(&mut self, line: u64, cell: &str) {
        let names = Vec::from_iter(split(cell).into_iter().filter_map(|it| name_in(it, self.domain).ok()));
        self.refused.0.add(|| format!("{} in {}line {line}", shown(cell), self.place));
        self.explained.extend(names.clone());
        self.refused.1.extend(names);
    }

    /// True if the name was read, or a note accounts for it.
    pub(super) fn knows(&self, name: &str) -> bool {
        self.list.names.contains(name) || self.explained.contains(name)
    }

    /// Reads a cell. One that `ends_file` may be cut short.
    pub(super) fn take(&mut self, line: u64, cell: &str, role: Role, ends_file: bool) -> anyhow::Result<()> {
        let domain = self.domain;
        self.check_whole(line, cell)?;
        if matches!(role, Role::Name | Role::AliasName) {
            return self.take_names(line, cell, role == Role::Name);
        }
        if ends_file && !self.list.names.is_empty() && is_incomplete(cell, domain) {
            self.list.cut_short =
                Some(format!("line {line} ends with the incomplete address {}", shown(cell)));
            return Ok(());
        }
        let is_main =
            |part: &str| if is_proxy_list(cell) { part.starts_with("SMTP:") } else { role == Role::Mailbox };
        for (entry, part) in
            entries(cell).with_context(|| format!("line {line}"))?.into_iter().zip(split(cell))
        {
            if entry.domain == domain {
                self.insert(line, entry.name, is_main(part));
                continue;
            }
            let address = address(&entry.name, &entry.domain);
            ensure!(
                self.options.skip_other_domains || role == Role::Alias || is_proxy_list(cell),
                "line {line}: {address} is not of {domain}; correct it, or {}",
                self.options.interface.skip_advice()
            );
            self.foreign.add(|| format!("{address} in {}line {line}", self.place));
        }
        Ok(())
    }

    fn take_names(&mut self, line: u64, cell: &str, is_main: bool) -> anyhow::Result<()> {
        let domain = self.domain;
        // Postfix's tables have a value behind each key.
        for part in split(cell.strip_suffix(" OK").unwrap_or(cell)) {
            let name =
                name_in(part, domain).ok().filter(|name| !name.ends_with(domain)).with_context(|| {
                    format!("line {line}: {} is no mailbox; write it like name@{domain}", shown(part))
                })?;
            self.completed.add(|| address(&name, domain));
            self.insert(line, name, is_main);
        }
        Ok(())
    }

    fn insert(&mut self, line: u64, name: String, is_main: bool) {
        if name.len() > 1 && name.contains('*') || name == "%" {
            self.starred.add(|| format!("{} in {}line {line}", shown(&name), self.place));
        }
        self.entry.push((name.clone(), is_main));
        self.list.names.insert(name);
    }

    /// Ends a row or an entry. Its names are one addressee's if it `is_one`, and has no two main addresses.
    pub(super) fn end_entry(&mut self, is_one: bool, is_group: bool) {
        let mut names = std::mem::take(&mut self.entry);
        names.sort_by_key(|(_, is_main)| !is_main);
        let is_one = is_one && names.iter().all(|(name, is_main)| !is_main || *name == names[0].0);
        let names = names.into_iter().map(|(name, _)| name);
        if is_one {
            self.list.addressees.extend(Addressee::new(names, is_group))
        } else {
            self.list.addressees.extend(names.filter_map(|it| Addressee::new([it].into_iter(), false)))
        }
    }

    /// Refuses a cell in which PowerShell has left addresses out.
    pub(super) fn check_whole(&self, line: u64, cell: &str) -> anyhow::Result<()> {
        const REMEDY: &str = "use Export-Csv, and select a list of addresses like \
                              @{n='proxyAddresses';e={$_.proxyAddresses -join ';'}}";
        let cell_end = || shown(cell.rsplit([' ', ';']).next().unwrap_or(cell));
        ensure!(
            !is_truncated(cell),
            "line {line}: this PowerShell table is truncated at {}, so addresses are missing; {REMEDY}",
            cell_end()
        );
        ensure!(
            !is_type_name(cell),
            "line {line}: PowerShell wrote the type name {} in place of the aliases; {REMEDY}",
            shown(cell)
        );
        Ok(())
    }

    /// Counts the addresses of the domain in `text` that were not read, and that no note accounts for.
    pub(super) fn search(&mut self, line: u64, text: &str) {
        if !text.contains('@') || !self.options.columns.is_empty() {
            return;
        }
        let text = text.to_lowercase();
        // A quoted name may itself look like an address.
        let from = text.rfind("\"@").map_or(0, |at| at + 2);
        let is_link = text.contains("mailto:");
        for at in mentions(&text, self.domain).filter(|at| *at >= from) {
            let before = &text[text.ceil_char_boundary(at.saturating_sub(NAME_BYTES_MAX + 1))..at];
            let is_in_name = |c: char| c.is_alphanumeric() || "._-+%'".contains(c);
            let start = before.trim_end_matches(is_in_name);
            let name = trim(before[start.len()..].trim_start_matches('\''));
            let mut wider =
                start.rmatch_indices(|c| !is_in_name(c)).map(|(at, sign)| at + sign.len()).chain([0]);
            let is_read = self.knows(name)
                || wider.any(|at| self.knows(&before[at..]))
                || start.ends_with('@') && name.split_once('+').is_some_and(|(_, next)| self.knows(next))
                || is_link && name.contains('%');
            if !is_read && !ends_with_other_type(start) {
                self.missed.add(|| {
                    format!("{} in {}line {line}", shown(&format!("{name}@{}", self.domain)), self.place)
                });
                self.explained.insert(name.into());
            }
        }
    }

    /// Returns the list with its notes.
    pub(super) fn finish(self) -> anyhow::Result<ImportedList> {
        let Reading { domain, options, mut list, foreign, completed, starred, missed, refused, .. } = self;
        // The list could not refuse such an address. A refused catch-all only says what a list does anyway.
        let is_admitted = |name: &&String| list.names.contains(*name) || list.names.contains("");
        if let Some(name) = refused.1.iter().find(is_admitted) {
            bail!(
                "one line refuses {}, and another accepts it, by name or by a catch-all; remove one of them",
                address(name, domain)
            );
        }
        if let Some(example) = missed.1.as_ref().filter(|_| list.names.is_empty()) {
            bail!("its addresses, such as {example}, are in no known format; put each on a line of its own");
        }
        ensure!(
            !list.names.is_empty(),
            "it has no addresses of {domain}: {}",
            options.interface.empty_advice(domain)
        );
        let missed = missed.note(&format!("further addresses of {domain} that were not read"));
        let notes = [
            refused.0.note("lines that refuse their address, and were left out"),
            foreign.note("addresses of other domains skipped"),
            completed.note(&format!("names without a domain that were read as addresses of {domain}")),
            starred.note("names in which `*` or `%` is an ordinary character, not a pattern"),
            missed.map(|note| note + "; put each that receives mail on a line of its own"),
        ];
        list.notes.extend(notes.into_iter().flatten());
        list.addressees = Addressee::tidy(std::mem::take(&mut list.addressees));
        Ok(list)
    }
}

/// Returns the position of each `@` in `text` that is followed by `domain`.
pub(super) fn mentions<'t>(text: &'t str, domain: &'t str) -> impl Iterator<Item = usize> + 't {
    text.match_indices('@').map(|(at, _)| at).filter(move |at| {
        let rest = &text[at + 1..text.floor_char_boundary(at + 1 + DOMAIN_BYTES_MAX)];
        let end = rest.find(|c: char| !c.is_alphanumeric() && !".-".contains(c)).unwrap_or(rest.len());
        let name = rest[..end].trim_end_matches('.');
        name.eq_ignore_ascii_case(domain)
            || !name.is_ascii()
                && domain.contains("xn--")
                && address::domain(name).is_ok_and(|it| it == domain)
    })
}

/// True if the cell stops before the `@` of an address, or within `domain`.
fn is_incomplete(cell: &str, domain: &str) -> bool {
    match cell.rsplit_once('@') {
        Some((_, end)) if end.len() < domain.len() && after(domain, end).is_some() => true,
        _ => entries(cell).is_err() && !has_addresses(cell),
    }
}
