//! Pure. Reads one domain's mailboxes from an exported file.
//!
//! A mailbox that is missed here is refused for good, so every doubt becomes an error or a note.
//!
//! The content decides the format, alike in the panel and the API. Bare names count as addresses of
//! the domain if the file has no `@`, or the user names their column. Addresses of other domains
//! refuse the file, unless they are aliases or the user skips them. Only comments, `sip:` and X.500
//! addresses, and Exchange's `Alias` beside a list of addresses are left out without a note. A user
//! who names the columns gets notes only about the alias columns that were left out. A line that
//! refuses its address, such as `former@example.org REJECT`, is left out with a note.

use std::collections::BTreeSet;

use anyhow::{Context, ensure};

use super::address::{name_in, shown, trim};
use super::cell::split;
use super::encoding::decode;
pub use super::options::{ImportOptions, ImportedList, Interface};
use super::reading::{Reading, mentions};
use super::table::{ROWS_MAX, Table};
use super::workbook::{self, Budget, Sheet};
use super::{attributes, columns, forwarders, verdict};

/// Largest file.
pub const FILE_BYTES_MAX: usize = 1 << 30;
/// Most lines of a customer's file. Each costs about 200 bytes of memory on a node.
const CUSTOMER_LINES_MAX: usize = 400_000;
/// Most bytes in a line of a customer's file, which bounds the number of its columns.
const CUSTOMER_LINE_BYTES_MAX: usize = 256 << 10;
/// Most cells of a customer's file.
const CUSTOMER_CELLS_MAX: usize = 16 * CUSTOMER_LINES_MAX;
/// Most bytes of XML in a customer's workbook. Its cells may hold half as much text.
const CUSTOMER_WORKBOOK_BYTES_MAX: usize = 64 << 20;

/// Reads the mailboxes of `domain`, which is in the queue's form.
///
/// # Errors
/// If the file is ambiguous or has a bad address; the message names the line and the remedy.
pub fn read(bytes: &[u8], domain: &str, options: &ImportOptions) -> anyhow::Result<ImportedList> {
    ensure!(bytes.len() <= FILE_BYTES_MAX, "it is larger than 1 GiB; export only the address columns");
    ensure!(
        !bytes.starts_with(b"\xd0\xcf\x11\xe0"),
        "it is a workbook in the old .xls format, or has a password; save it as .xlsx without one, or as CSV UTF-8"
    );
    let mut reading = Reading::new(domain, options);
    if workbook::is_archive(bytes) {
        read_workbook(bytes, &mut reading)?
    } else {
        read_text(&decode(bytes)?, &mut reading)?
    }
    reading.finish()
}

fn read_text(text: &str, reading: &mut Reading<'_>) -> anyhow::Result<()> {
    if reading.options.interface != Interface::CommandLine {
        check_customer_bounds(text)?;
    }
    let text = &without_refusals(text, reading);
    let is_open = reading.options.reports_cut && !text.ends_with('\n');
    let last_line = is_open.then(|| text.lines().count() as u64);
    if attributes::is_list(text) {
        return attributes::read(text, last_line, reading);
    }
    if forwarders::is_table(text) {
        return forwarders::read(text, last_line, reading);
    }
    ensure!(
        !text.contains("not fit into the display"),
        "this PowerShell table is truncated: columns did not fit the screen; use Export-Csv"
    );
    let table = Table::parse(text)?;
    let open_line = table.rows.last().filter(|_| is_open).map(|row| row.line);
    columns::read(table, open_line, reading)?;
    let lines = (1..).zip(text.lines()).filter(|(_, content)| !trim(content).starts_with('#'));
    lines.for_each(|(line, content)| reading.search(line, content));
    Ok(())
}

/// Empties the lines of a Postfix table that refuse their address, so that the others keep their numbers.
fn without_refusals(text: &str, reading: &mut Reading<'_>) -> String {
    let mut kept = String::with_capacity(text.len());
    for (line, content) in (1..).zip(text.split_inclusive('\n')) {
        if verdict::refuses_recipient(content.trim_end()) {
            let key = content.trim_start().split([' ', '\t', ',', ';', '|']).next().unwrap_or_default();
            reading.refuse(line, key.trim_matches('"'));
            kept.push('\n');
        } else {
            kept.push_str(content);
        }
    }
    kept
}

/// Reads each visible sheet that has addresses of the domain. Without any, reads the first with text.
fn read_workbook(bytes: &[u8], reading: &mut Reading<'_>) -> anyhow::Result<()> {
    let domain = reading.domain;
    let options = reading.options;
    let mut tables = Vec::new();
    for Sheet { name, is_hidden, rows, uncomputed } in
        workbook::sheets(bytes, workbook_budget(options.interface))?
    {
        let name = shown(&name);
        if let Some(line) = uncomputed {
            reading.note(format!(
                "sheet {name}, line {line}: a formula has no stored result and was not read; save the workbook in a spreadsheet program"
            ));
        }
        let has_domain =
            rows.iter().flat_map(|row| &row.cells).any(|cell| mentions(cell, domain).next().is_some());
        if !rows.is_empty() {
            let table = Table::below_titles(rows, b'\t');
            let objection = match is_hidden {
                true => Some("it is hidden".to_string()),
                false if !has_domain => Some(format!("it has no addresses of {domain}")),
                false if !columns::has_all(&table, &options.columns) => {
                    Some("it lacks a chosen column".into())
                }
                false => None,
            };
            tables.push((name, table, is_hidden, objection));
        }
    }
    if tables.iter().all(|(.., objection)| objection.is_some())
        && let Some((.., objection)) = tables.iter_mut().find(|(_, _, is_hidden, _)| !is_hidden)
    {
        *objection = None;
    }
    let has_several = tables.len() > 1;
    let mut read = Vec::new();
    let mut texts = Vec::new();
    for (name, table, _, objection) in tables {
        if let Some(why) = objection {
            reading.list.notes.push(format!("sheet {name} was not read, because {why}"));
            continue;
        }
        reading.place = if has_several { format!("sheet {name}, ") } else { String::new() };
        let rows = table.titles.iter().chain(&table.header).chain(&table.rows);
        let lines = rows.map(|row| (row.line, Vec::from_iter(&row.cells).join("\t")));
        texts.push((reading.place.clone(), lines.filter(|(_, text)| text.contains('@')).collect::<Vec<_>>()));
        match columns::read(table, None, reading) {
            Err(error) if has_several => return Err(error.context(format!("sheet {name}"))),
            result => result?,
        }
        read.push(name);
    }
    for (place, lines) in texts {
        reading.place = place;
        lines.iter().for_each(|(line, text)| reading.search(*line, text));
    }
    reading.list.notes.extend((read.len() > 1).then(|| format!("the sheets {} were read", read.join(", "))));
    Ok(())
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
    ensure!(marks <= CUSTOMER_CELLS_MAX, "it has too many cells; export only the address columns");
    Ok(())
}

fn workbook_budget(interface: Interface) -> Budget {
    let (xml_bytes, rows, cells) = match interface {
        Interface::CommandLine => (FILE_BYTES_MAX, ROWS_MAX, 16 * ROWS_MAX),
        Interface::Panel | Interface::Api => {
            (CUSTOMER_WORKBOOK_BYTES_MAX, CUSTOMER_LINES_MAX, CUSTOMER_CELLS_MAX)
        }
    };
    Budget { xml_bytes, text_bytes: xml_bytes / 2, rows, cells }
}
