//! Pure. Chooses the columns of a table that hold mailboxes, and reads them.
//!
//! The address column and all alias columns are read. Those for managers, forwarding and recovery
//! are left out, with a note. Several columns with different addresses refuse the file until the
//! user names some. But a comma-separated file with addresses in its first column is read from
//! that, with a note, unless only another column has a heading such as `Email`.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context, bail, ensure};

use super::address::{name_in, shown};
use super::addressee::is_group_class;
use super::cell::{entries, has_addresses, is_proxy_list, is_truncated, is_type_name, split};
use super::reading::{Reading, Role};
use super::table::{Table, heading_key, is_address_heading, is_name_heading};
use super::verdict;

/// Columns that a message names.
const COLUMNS_SHOWN: usize = 8;
/// Parts of the headings of alias columns.
const ALIAS_HEADINGS: [&str; 4] = ["alias", "proxyaddress", "emailaddresses", "mailalternateaddress"];
/// Ends of the headings of other columns that may hold aliases.
const LIST_HEADINGS: [&str; 3] = ["addresses", "mails", "nicknames"];
/// Parts of the headings of columns that hold somebody else's address.
const CONTACT_HEADINGS: [&str; 3] = ["manager", "forward", "recovery"];
/// Parts of the headings of columns that tell groups from people.
const KIND_HEADINGS: [&str; 2] = ["recipienttype", "objectclass"];
/// Cells that stand for "no alias".
const PLACEHOLDERS: [&str; 9] = ["-", "n/a", "none", "null", "$null", "true", "false", "yes", "no"];

/// Reads a table. `open_line` is the file's last line, if that has no line end.
pub(super) fn read(
    mut table: Table,
    open_line: Option<u64>,
    reading: &mut Reading<'_>,
) -> anyhow::Result<()> {
    let named = &reading.options.columns;
    if table.header.is_none() && table.is_bare() && named.iter().any(|name| name.parse::<usize>().is_err()) {
        table.header = (!table.rows.is_empty()).then(|| table.rows.remove(0));
    }
    let table = &table;
    let columns = match named.is_empty() {
        true if table.is_bare() => name_columns(table, reading)?,
        true => find_columns(table, reading)?,
        false => named.iter().map(|name| named_column(table, name)).collect::<Result<_, _>>()?,
    };
    check_headings(table, &columns, reading.domain)?;
    reading.list.cut_short = open_line.and_then(|line| short_last_row(table, line));
    let aliases: BTreeSet<_> =
        (0..table.width()).filter(|at| is_headed(table, *at, &ALIAS_HEADINGS)).collect();
    let cells = table.rows.iter().flat_map(|row| row.cells.iter().enumerate());
    let with_addresses: BTreeSet<_> =
        cells.filter(|(_, cell)| cell.contains('@')).map(|(at, _)| at).collect();
    let kinds = Vec::from_iter((0..table.width()).filter(|at| is_headed(table, *at, &KIND_HEADINGS)));
    // One line without a heading is a list of everybody.
    let has_entries = !table.is_one_line();
    let headings = Vec::from_iter((0..table.width()).map(|at| heading_key(table.heading(at))));
    for row in &table.rows {
        if headings.iter().zip(&row.cells).any(|(heading, cell)| verdict::refuses_row(heading, cell)) {
            let cells = columns.range(..row.cells.len()).map(|at| row.cell(*at));
            cells.filter(|it| !it.is_empty()).for_each(|cell| reading.refuse(row.line, cell));
            continue;
        }
        for column in columns.range(..row.cells.len()) {
            let cell = row.cell(*column);
            // An unquoted X.400 address spreads over several columns.
            if *column > 0
                && table.heading(*column).is_empty()
                && is_proxy_list(row.cell(0))
                && !cell.contains('@')
            {
                continue;
            }
            let role = match with_addresses.contains(column) {
                _ if aliases.contains(column) && is_placeholder(cell) => continue,
                false if !is_proxy_list(cell) && aliases.contains(column) => Role::AliasName,
                false if !is_proxy_list(cell) => Role::Name,
                _ if aliases.contains(column) => Role::Alias,
                _ => Role::Mailbox,
            };
            let ends_file = open_line == Some(row.line) && *column + 1 == row.cells.len();
            reading.take(row.line, cell, role, ends_file)?;
        }
        reading.end_entry(has_entries, kinds.iter().any(|at| is_group_class(row.cell(*at))));
    }
    note_names_above(table, reading);
    review_unread(table, &columns, &aliases, reading)
}

fn is_placeholder(cell: &str) -> bool {
    PLACEHOLDERS.iter().any(|word| cell.eq_ignore_ascii_case(word))
}

/// Notes a heading or title that may have been meant as a mailbox.
fn note_names_above(table: &Table, reading: &mut Reading<'_>) {
    let above = table.titles.iter().chain(&table.header).filter_map(|row| Some((row.line, row.lone_name()?)));
    let is_bare = table.is_bare();
    let mut doubtful = above
        .filter(|(_, name)| !name.contains(char::is_uppercase) && (is_bare || !is_address_heading(name)));
    if let Some((line, name)) = doubtful.next() {
        let name = shown(name);
        let domain = reading.domain;
        reading.note(format!(
            "line {line}: {name} was taken for a heading; if it is a mailbox, write it like name@{domain}"
        ));
    }
}

/// Refuses aliases that PowerShell has left out, and notes each alias column that was not read.
fn review_unread(
    table: &Table,
    columns: &BTreeSet<usize>,
    aliases: &BTreeSet<usize>,
    reading: &mut Reading<'_>,
) -> anyhow::Result<()> {
    let is_plural =
        |at: &usize| LIST_HEADINGS.iter().any(|end| heading_key(table.heading(*at)).ends_with(end));
    let lists: BTreeSet<usize> = (0..table.width()).filter(is_plural).collect();
    let is_for_addresses =
        |at: &usize| aliases.contains(at) || lists.contains(at) || is_address_heading(table.heading(*at));
    let for_addresses: BTreeSet<usize> = (0..table.width()).filter(is_for_addresses).collect();
    // Exchange's `Alias` is a nickname. The addresses made from it are in its list of addresses.
    let has_list = !aliases.is_disjoint(columns);
    let nickname = aliases.iter().find(|at| has_list && heading_key(table.heading(**at)) == "alias");
    let mut unread = BTreeSet::new();
    for row in &table.rows {
        for at in (0..row.cells.len()).filter(|at| !columns.contains(at)) {
            let cell = row.cell(at);
            if nickname == Some(&at) && !cell.contains('@') {
                continue;
            }
            let is_lost = is_truncated(cell) || is_type_name(cell);
            let had_aliases = aliases.contains(&at)
                || is_proxy_list(cell.trim_start_matches('{'))
                || cell.ends_with("AddressCollection");
            if is_lost && had_aliases && reading.options.columns.is_empty() {
                reading.check_whole(row.line, cell)?;
            }
            let is_known = |part: &str| name_in(part, reading.domain).is_ok_and(|name| reading.knows(&name));
            let may_be_aliases = aliases.contains(&at) || lists.contains(&at) && !cell.contains('@');
            if is_lost && for_addresses.contains(&at)
                || may_be_aliases && !is_placeholder(cell) && !split(cell).into_iter().all(is_known)
            {
                unread.insert(at);
            }
        }
    }
    if !unread.is_empty() {
        let option = reading.options.interface.column_option();
        let labels = labels(table, &unread);
        let (noun, was) = if unread.len() == 1 { ("column", "was") } else { ("columns", "were") };
        reading.note(format!(
            "{noun} {labels} may have further aliases and {was} not read; {option} chooses the columns"
        ));
    }
    Ok(())
}

/// Chooses the columns of a table that has only the names before the `@`.
fn name_columns(table: &Table, reading: &Reading<'_>) -> anyhow::Result<BTreeSet<usize>> {
    let cells = table.rows.iter().flat_map(|row| (0..row.cells.len()).map(move |at| (at, row.cell(at))));
    let filled: BTreeSet<usize> =
        cells.filter(|(_, cell)| !cell.is_empty() && *cell != "OK").map(|(at, _)| at).collect();
    if filled.len() <= 1 || table.is_one_line() {
        return Ok(filled);
    }
    // Beside other columns, `Name` is the person's.
    let is_for_names = |at: &usize| {
        let heading = table.heading(*at);
        is_address_heading(heading) || is_name_heading(heading) && heading_key(heading) != "name"
    };
    let (aliases, main): (BTreeSet<usize>, BTreeSet<usize>) =
        filled.iter().copied().filter(is_for_names).partition(|at| is_headed(table, *at, &ALIAS_HEADINGS));
    ensure!(
        main.len() == 1 || main.is_empty() && !aliases.is_empty(),
        "it has no addresses of {}; if a column has the names before the @, {}: {}",
        reading.domain,
        reading.options.interface.column_advice(),
        labels(table, &filled)
    );
    Ok(&main | &aliases)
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
fn find_columns(table: &Table, reading: &mut Reading<'_>) -> anyhow::Result<BTreeSet<usize>> {
    let domain = reading.domain;
    let interface = reading.options.interface;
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
        reading.explain(unread.iter().flat_map(|at| columns[at].names.iter().cloned()));
        let (noun, has, was) =
            if unread.len() == 1 { ("column", "has", "was") } else { ("columns", "have", "were") };
        reading.note(format!(
            "{noun} {} {has} further addresses and {was} not read; {} chooses the columns",
            labels(table, &unread),
            interface.column_option()
        ));
    }
    Ok(chosen)
}

fn named_column(table: &Table, name: &str) -> anyhow::Result<usize> {
    let width = table.width();
    let key = heading_key(name);
    let by_heading = (0..width).find(|at| !key.is_empty() && heading_key(table.heading(*at)) == key);
    let by_number =
        name.parse::<usize>().ok().filter(|number| (1..=width).contains(number)).map(|number| number - 1);
    by_heading.or(by_number).with_context(|| {
        format!("it has no column {}; choose from {}", shown(name), labels(table, &(0..width).collect()))
    })
}

/// True if the table has all the columns that the user has named.
pub(super) fn has_all(table: &Table, names: &[String]) -> bool {
    names.iter().all(|name| named_column(table, name).is_ok())
}

/// True for a heading or attribute such as `proxyAddresses`.
pub(super) fn is_alias_heading(heading: &str) -> bool {
    let key = heading_key(heading);
    ALIAS_HEADINGS.iter().any(|part| key.contains(part))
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
