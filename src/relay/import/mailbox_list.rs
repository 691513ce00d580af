//! Pure. Reads one domain's mailboxes from an exported file.
//!
//! A mailbox that is missed here is refused for good, so every doubt becomes an error or a note.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context, bail, ensure};
use holdfast_core::queue::tables::mailboxes::address;

use super::address::{after, name_in, shown, trim};
use super::cell::{entries, has_addresses, is_proxy_list, split};
use super::encoding::decode;
use super::table::{Table, heading_key, is_address_heading};

/// Largest file.
pub const FILE_BYTES_MAX: usize = 1 << 30;
/// Columns that a message names.
const COLUMNS_SHOWN: usize = 8;
/// Parts of the headings of alias columns.
const ALIAS_HEADINGS: [&str; 4] = ["alias", "proxyaddress", "emailaddresses", "mailalternateaddress"];
/// Parts of the headings of columns that hold somebody else's address.
const CONTACT_HEADINGS: [&str; 3] = ["manager", "forward", "recovery"];

/// Most lines of a customer's file. Each costs about 200 bytes of memory on a node.
const CUSTOMER_LINES_MAX: usize = 400_000;
/// Most bytes in a line of a customer's file, which bounds the number of its columns.
const CUSTOMER_LINE_BYTES_MAX: usize = 256 << 10;
/// Most columns that a customer names.
const CUSTOMER_COLUMNS_MAX: usize = 32;

/// The way by which a file comes. Advice names the options as they are called there.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Interface {
    /// `holdfast mailbox load`.
    #[default]
    CommandLine,
    /// A form of the panel.
    Panel,
    /// The HTTP API.
    Api,
}

impl Interface {
    fn skip_advice(self) -> &'static str {
        match self {
            Self::CommandLine => "say --skip-other-domains",
            Self::Panel => "tick “Skip addresses of other domains”",
            Self::Api => "set skip_other_domains=true",
        }
    }

    fn column_option(self) -> &'static str {
        match self {
            Self::CommandLine => "--column",
            Self::Panel => "the field “Columns”",
            Self::Api => "the parameter `columns`",
        }
    }

    fn column_advice(self) -> String {
        match self {
            Self::CommandLine => "name one with --column, or repeat it".into(),
            Self::Panel | Self::Api => format!("name one or more in {}", self.column_option()),
        }
    }

    fn empty_advice(self, domain: &str) -> String {
        match self {
            Self::CommandLine => format!("to have no list any more, say `holdfast mailbox drop {domain}`"),
            Self::Panel | Self::Api => format!("write them in full, like name@{domain}"),
        }
    }
}

/// The user's choices for one file.
#[derive(Clone, Debug, Default)]
pub struct ImportOptions {
    /// The columns to read, by heading or by number from 1. Empty: found by their addresses.
    pub columns: Vec<String>,
    /// Skips addresses of other domains instead of refusing the file.
    pub skip_other_domains: bool,
    /// The way by which the file comes.
    pub interface: Interface,
    /// Reports a broken last line in [`ImportedList::cut_short`] instead of refusing the file.
    pub reports_cut: bool,
}

impl ImportOptions {
    /// Builds a customer's choices. `columns` has commas between the columns.
    pub fn of_customer(interface: Interface, columns: &str, skip_other_domains: bool) -> ImportOptions {
        let columns = columns.splitn(CUSTOMER_COLUMNS_MAX, ',').map(trim).filter(|column| !column.is_empty());
        ImportOptions {
            columns: columns.map(String::from).collect(),
            skip_other_domains,
            interface,
            reports_cut: false,
        }
    }
}

/// The content of a file.
#[derive(Debug, Default)]
pub struct ImportedList {
    /// Normalized local parts; the empty name is the catch-all.
    pub names: BTreeSet<String>,
    /// Remarks for the operator on what was left out.
    pub notes: Vec<String>,
    /// The place where the file seems to be cut short.
    pub cut_short: Option<String>,
}

/// Reads the mailboxes of `domain`, which is in the queue's form.
///
/// # Errors
/// If the file is ambiguous or has a bad address; the message names the line and the remedy.
pub fn read(bytes: &[u8], domain: &str, options: &ImportOptions) -> anyhow::Result<ImportedList> {
    ensure!(bytes.len() <= FILE_BYTES_MAX, "it is larger than 1 GiB; export only the address columns");
    let text = decode(bytes)?;
    if options.interface != Interface::CommandLine {
        check_customer_bounds(&text)?;
    }
    let table = Table::parse(&text)?;
    let open_line =
        table.rows.last().filter(|_| options.reports_cut && !text.ends_with('\n')).map(|row| row.line);
    drop(text);
    let mut list = ImportedList::default();
    let columns = match options.columns.is_empty() {
        true => find_columns(&table, domain, options.interface, &mut list.notes)?,
        false => options.columns.iter().map(|name| named_column(&table, name)).collect::<Result<_, _>>()?,
    };
    check_headings(&table, &columns, domain)?;
    list.cut_short = open_line.and_then(|line| short_last_row(&table, line));
    let aliases: BTreeSet<_> =
        columns.iter().copied().filter(|at| is_headed(&table, *at, &ALIAS_HEADINGS)).collect();
    let (mut skipped, mut example) = (0, None);
    for row in &table.rows {
        for column in columns.range(..row.cells.len()) {
            let (line, cell) = (row.line, row.cell(*column));
            // An unquoted X.400 address spreads over several columns.
            if *column > 0
                && table.heading(*column).is_empty()
                && is_proxy_list(row.cell(0))
                && !cell.contains('@')
            {
                continue;
            }
            let ends_file = open_line == Some(line) && *column + 1 == row.cells.len();
            if ends_file && !list.names.is_empty() && is_incomplete(cell, domain) {
                list.cut_short =
                    Some(format!("line {line} ends with the incomplete address {}", shown(cell)));
                continue;
            }
            for entry in entries(cell).with_context(|| format!("line {line}"))? {
                if entry.domain == domain {
                    list.names.insert(entry.name);
                    continue;
                }
                let address = address(&entry.name, &entry.domain);
                ensure!(
                    options.skip_other_domains || aliases.contains(column) || is_proxy_list(cell),
                    "line {line}: {address} is not of {domain}; correct it, or {}",
                    options.interface.skip_advice()
                );
                skipped += 1;
                example.get_or_insert_with(|| format!("{address} in line {line}"));
            }
        }
    }
    list.notes.extend(
        example.map(|example| format!("addresses of other domains skipped: {skipped}, such as {example}")),
    );
    ensure!(
        !list.names.is_empty(),
        "it has no addresses of {domain}: {}",
        options.interface.empty_advice(domain)
    );
    Ok(list)
}

/// Reads addresses that a customer typed. A name without `@` is of `domain`.
///
/// # Errors
/// If an address is bad; the message names its line.
pub fn read_typed(text: &str, domain: &str) -> anyhow::Result<BTreeSet<String>> {
    check_customer_bounds(text)?;
    let mut names = BTreeSet::new();
    for (line, content) in (1..).zip(text.lines()) {
        for part in split(content) {
            names.insert(name_in(part, domain).with_context(|| format!("line {line}"))?);
        }
        ensure!(names.len() <= CUSTOMER_LINES_MAX, "these are too many addresses; enter fewer");
    }
    Ok(names)
}

/// Bounds the memory that a customer's text takes on a node.
fn check_customer_bounds(text: &str) -> anyhow::Result<()> {
    for (line, content) in (1..).zip(text.lines()) {
        ensure!(
            line <= CUSTOMER_LINES_MAX,
            "it has more than {CUSTOMER_LINES_MAX} lines; export only this domain"
        );
        ensure!(
            content.len() <= CUSTOMER_LINE_BYTES_MAX,
            "line {line} is too long; put each address on its own line"
        );
    }
    let marks = text.bytes().filter(|byte| b"@,;|\t".contains(byte)).count();
    ensure!(marks <= 16 * CUSTOMER_LINES_MAX, "it has too many cells; export only the address columns");
    Ok(())
}

/// Refuses a header that is a first address without its `@`.
fn check_headings(table: &Table, columns: &BTreeSet<usize>, domain: &str) -> anyhow::Result<()> {
    for heading in columns.iter().map(|at| table.heading(*at)) {
        let name = heading.to_lowercase().strip_suffix(domain).map(str::len);
        ensure!(
            name.is_none_or(|length| length == 0) || heading.contains(' '),
            "line {}: {} has no @; write it like name@{domain}, or delete the line",
            table.header.as_ref().map_or(1, |header| header.line),
            shown(heading)
        );
    }
    Ok(())
}

/// Describes a last row that has fewer cells than each row between it and the header.
fn short_last_row(table: &Table, line: u64) -> Option<String> {
    let (last, above) = table.rows.split_last()?;
    let is_short = table.header.is_some() && above.iter().all(|row| row.cells.len() > last.cells.len());
    (is_short && !above.is_empty()).then(|| format!("line {line} ends before its last column"))
}

/// True if the cell stops before the `@` of an address, or within `domain`.
fn is_incomplete(cell: &str, domain: &str) -> bool {
    match cell.rsplit_once('@') {
        Some((_, end)) if end.len() < domain.len() && after(domain, end).is_some() => true,
        _ => entries(cell).is_err() && !has_addresses(cell),
    }
}

/// The addresses that one column holds.
#[derive(Default)]
struct Column {
    /// Names in the wanted domain.
    names: BTreeSet<String>,
    has_proxy_lists: bool,
}

/// Returns the columns with addresses of `domain`, by position.
fn address_columns(table: &Table, domain: &str) -> BTreeMap<usize, Column> {
    let mut columns = BTreeMap::<usize, Column>::new();
    let cells = table.rows.iter().flat_map(|row| row.cells.iter().enumerate());
    for (at, cell) in cells.filter(|(_, cell)| cell.contains('@')) {
        let names: Vec<String> = match entries(cell) {
            Ok(found) => {
                found.into_iter().filter(|entry| entry.domain == domain).map(|entry| entry.name).collect()
            }
            // Counting a flawed address gets its column read, and the flaw reported.
            Err(_) if table.is_one_line() || has_addresses(cell) || is_proxy_list(cell) => vec![cell.into()],
            Err(_) => continue,
        };
        if !names.is_empty() {
            let column = columns.entry(at).or_default();
            column.names.extend(names);
            column.has_proxy_lists |= is_proxy_list(cell);
        }
    }
    columns
}

/// Chooses the alias columns and one main column.
fn find_columns(
    table: &Table,
    domain: &str,
    interface: Interface,
    notes: &mut Vec<String>,
) -> anyhow::Result<BTreeSet<usize>> {
    let columns = address_columns(table, domain);
    if columns.is_empty() {
        // Reading the likeliest column yields the error with its line.
        let first = table.rows.iter().find_map(|row| row.cells.iter().position(|cell| cell.contains('@')));
        return Ok(first.into_iter().collect());
    }
    let is_one_line = table.is_one_line();
    let own =
        columns.keys().copied().filter(|at| columns.len() == 1 || !is_headed(table, *at, &CONTACT_HEADINGS));
    let (mut chosen, plain): (BTreeSet<usize>, BTreeSet<usize>) = own
        .partition(|at| is_one_line || columns[at].has_proxy_lists || is_headed(table, *at, &ALIAS_HEADINGS));
    let unread = |chosen: &BTreeSet<usize>| -> BTreeSet<usize> {
        let read: BTreeSet<&String> = chosen.iter().flat_map(|at| &columns[at].names).collect();
        columns
            .keys()
            .copied()
            .filter(|at| !columns[at].names.iter().all(|name| read.contains(name)))
            .collect()
    };
    // Comma-separated with the addresses first is Holdfast's own format, whatever follows.
    let mut headed = plain.iter().filter(|at| is_address_heading(table.heading(**at)));
    if table.separator == b',' && plain.contains(&0) && headed.next().is_none_or(|at| *at == 0) {
        chosen.insert(0);
    } else {
        chosen.extend(plain.iter().rev().max_by_key(|at| columns[at].names.len()));
        if !unread(&chosen).is_disjoint(&plain) {
            let count = if plain.len() == 2 { "two".into() } else { plain.len().to_string() };
            bail!("{count} columns have addresses: {}: {}", interface.column_advice(), labels(table, &plain));
        }
    }
    let unread = unread(&chosen);
    if !unread.is_empty() {
        notes.push(format!(
            "column {} has further addresses and was not read; {} chooses the columns",
            labels(table, &unread),
            interface.column_option()
        ));
    }
    Ok(chosen)
}

fn named_column(table: &Table, name: &str) -> anyhow::Result<usize> {
    let width = table.header.iter().chain(&table.rows).map(|row| row.cells.len()).max().unwrap_or(0);
    let key = heading_key(name);
    let by_heading = (0..width).find(|at| !key.is_empty() && heading_key(table.heading(*at)) == key);
    let by_number =
        name.parse::<usize>().ok().filter(|number| (1..=width).contains(number)).map(|number| number - 1);
    by_heading.or(by_number).with_context(|| {
        format!("it has no column {}; choose from {}", shown(name), labels(table, &(0..width).collect()))
    })
}

fn is_headed(table: &Table, column: usize, parts: &[&str]) -> bool {
    let key = heading_key(table.heading(column));
    parts.iter().any(|part| key.contains(part))
}

/// Lists columns by number and heading.
fn labels(table: &Table, columns: &BTreeSet<usize>) -> String {
    let label = |at: &usize| match table.heading(*at) {
        "" => (at + 1).to_string(),
        heading => format!("{} {}", at + 1, shown(heading)),
    };
    let more = (columns.len() > COLUMNS_SHOWN).then(|| "...".to_string());
    columns.iter().take(COLUMNS_SHOWN).map(label).chain(more).collect::<Vec<_>>().join(", ")
}
