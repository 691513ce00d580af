//! Pure. Splits text into a header and rows. The separator is the one that yields most addresses.
//!
//! Comma, semicolon, tab and vertical bar separate, and so do columns under a rule of dashes. A
//! `sep=` line is honored. In a line of a Postfix table, such as `address OK`, only the first word
//! counts. Titles, `#TYPE`, comments and the header are skipped.

use anyhow::ensure;
use holdfast_core::queue::tables::mailboxes::MAILBOXES_MAX;

use super::address::{after, trim};
use super::cell::has_addresses;

/// Separators in order of preference. The space stands for Postfix's `key value` tables.
const SEPARATORS: [u8; 5] = *b",;\t| ";
/// Lines with an `@` on which the separators are tried.
const SAMPLE_LINES: usize = 200;
pub(super) const ROWS_MAX: usize = 4 * MAILBOXES_MAX;
/// Headings of address columns, as [`heading_key`] writes them.
const HEADINGS: [&str; 9] = [
    "address",
    "email",
    "emailaddress",
    "emailaddresses",
    "emailadresse",
    "mail",
    "mailbox",
    "primarysmtpaddress",
    "proxyaddresses",
];
/// Headings of columns with the names before the `@`.
const NAME_HEADINGS: [&str; 12] = [
    "account",
    "alias",
    "aliases",
    "localpart",
    "login",
    "mailboxes",
    "mailnickname",
    "name",
    "samaccountname",
    "uid",
    "user",
    "username",
];

pub(super) struct Row {
    /// Number of the row's first line in the file.
    pub(super) line: u64,
    pub(super) cells: csv::StringRecord,
}

impl Row {
    pub(super) fn cell(&self, column: usize) -> &str {
        trim(self.cells.get(column).unwrap_or_default())
    }

    /// Returns the text of a row that has a single filled cell.
    fn lone_cell(&self) -> Option<&str> {
        let mut filled = self.cells.iter().map(trim).filter(|cell| !cell.is_empty());
        filled.next().filter(|_| filled.next().is_none())
    }

    /// Returns the row's only text if that could be the name of a mailbox.
    pub(super) fn lone_name(&self) -> Option<&str> {
        self.lone_cell().filter(|cell| cell.chars().all(|c| c.is_alphanumeric() || "._-".contains(c)))
    }

    fn has_addresses(&self) -> bool {
        self.cells.iter().any(has_addresses)
    }

    /// True for empty rows, rules such as `-----`, and comments.
    fn is_filler(&self) -> bool {
        let is_numbering = self.cell(0) == "#" && self.cells.len() > 1;
        // `#name@` may be an address, but `# name@` is one that was commented out.
        let skipped = usize::from(self.cell(0).starts_with("# "));
        let is_comment = self.cell(0).starts_with('#')
            && !is_numbering
            && !self.cells.iter().skip(skipped).any(has_addresses);
        is_comment || self.cells.iter().all(|cell| trim(cell).chars().all(|c| matches!(c, '-' | '`' | ' ')))
    }
}

pub(super) struct Table {
    pub(super) separator: u8,
    /// The rows above the header.
    pub(super) titles: Vec<Row>,
    pub(super) header: Option<Row>,
    /// The rows below the header.
    pub(super) rows: Vec<Row>,
}

impl Table {
    pub(super) fn parse(text: &str) -> anyhow::Result<Table> {
        let with_tabs = aligned_to_tabs(text);
        let text = with_tabs.as_deref().unwrap_or(text);
        let first_line = text.lines().next().unwrap_or_default().trim_matches('"');
        let declared = after(first_line, "sep=").and_then(|rest| rest.bytes().next()).filter(u8::is_ascii);
        let separator = declared.unwrap_or_else(|| find_separator(text));
        let mut rows = rows(text, separator);
        ensure!(rows.len() <= ROWS_MAX, "it has more than {ROWS_MAX} rows; export only this domain");
        rows.retain(|row| declared.is_none() || row.line > 1);
        // An unclosed quote turns the following rows into one cell.
        let quotes_pair = text.matches('"').count().is_multiple_of(2);
        let swallows_rows = |cell: &str| {
            cell.split_once('\n').is_some_and(|(_, rest)| rest.contains('@'))
                && !(quotes_pair && has_addresses(cell))
        };
        for row in &rows {
            ensure!(
                !row.cells.iter().any(swallows_rows),
                "line {}: a field goes on over several lines; close its quote, or leave that column out",
                row.line
            );
        }
        Ok(Table::below_titles(rows, separator))
    }

    /// Finds the header above the first address: by a known heading, else the last row without `@`.
    pub(super) fn below_titles(mut rows: Vec<Row>, separator: u8) -> Table {
        rows.retain(|row| !row.is_filler());
        let at = if rows.iter().any(|row| row.cells.as_slice().contains('@')) {
            let top = &rows[..rows.iter().position(Row::has_addresses).unwrap_or(rows.len())];
            let at = top.iter().rposition(|row| row.cells.iter().any(is_address_heading));
            at.or_else(|| top.iter().rposition(|row| !row.cells.as_slice().contains('@')))
        } else {
            // Among bare names, `mail` and `user` are mailboxes unless they come first.
            let is_header =
                |row: &Row| row.cells.iter().any(|it| is_address_heading(it) || is_name_heading(it));
            let is_title = |row: &Row| row.lone_cell().is_some_and(|cell| cell.contains(' '));
            rows.iter().position(|row| is_header(row) || !is_title(row)).filter(|at| is_header(&rows[*at]))
        };
        let mut titles: Vec<Row> = rows.drain(..at.map_or(0, |at| at + 1)).collect();
        let header = titles.pop();
        if let Some(header) = &header {
            // Joined exports repeat it.
            rows.retain(|row| !row.cells.iter().map(trim).eq(header.cells.iter().map(trim)));
        }
        Table { separator, titles, header, rows }
    }

    /// True if no row has an `@`.
    pub(super) fn is_bare(&self) -> bool {
        !self.rows.iter().any(|row| row.cells.as_slice().contains('@'))
    }

    /// Returns the number of columns.
    pub(super) fn width(&self) -> usize {
        self.header.iter().chain(&self.rows).map(|row| row.cells.len()).max().unwrap_or(0)
    }

    /// True for a single row without a header, in which each cell is an entry.
    pub(super) fn is_one_line(&self) -> bool {
        self.header.is_none() && self.rows.len() == 1
    }

    /// Returns a column's heading, which is empty without a header.
    pub(super) fn heading(&self, column: usize) -> &str {
        self.header.as_ref().map_or("", |header| header.cell(column))
    }
}

/// Reduces a heading to lower-case letters and digits, without a remark such as `[Required]`.
pub(super) fn heading_key(heading: &str) -> String {
    heading
        .chars()
        .take_while(|c| *c != '[')
        .filter(|c| c.is_alphanumeric())
        .flat_map(char::to_lowercase)
        .collect()
}

/// True for a heading such as `Email`.
pub(super) fn is_address_heading(heading: &str) -> bool {
    HEADINGS.contains(&heading_key(heading).as_str())
}

/// True for a heading such as `Username`.
pub(super) fn is_name_heading(heading: &str) -> bool {
    NAME_HEADINGS.contains(&heading_key(heading).as_str())
}

/// Puts tabs between columns that are aligned under a rule of dashes, as PowerShell prints them.
fn aligned_to_tabs(text: &str) -> Option<String> {
    let is_rule = |line: &&str| line.contains("- ") && line.bytes().all(|b| matches!(b, b'-' | b' '));
    let rule = text.lines().take_while(|line| !line.contains('@')).find(is_rule)?;
    let starts: Vec<usize> = rule.match_indices(" -").map(|(at, _)| at + 1).collect();
    if starts.is_empty() || text.contains('\t') {
        return None;
    }
    let mut table = String::with_capacity(text.len());
    for line in text.lines() {
        let mut column = 0;
        let mut end = 0;
        for word in line.split(' ') {
            // A word belongs to the column in which it ends, because numbers are aligned right.
            end += word.chars().count() + 1;
            while !word.is_empty() && starts.get(column).is_some_and(|start| *start < end - 1) {
                table.push('\t');
                column += 1;
            }
            table.extend([word, " "]);
        }
        table.push('\n');
    }
    Some(table)
}

/// True for addresses as mail programs copy them: `Doe, Jane <a>; Roe, Ann <b>`.
fn is_address_list(sample: &str) -> bool {
    let (lists, titles): (Vec<&str>, Vec<&str>) = sample.lines().partition(|line| line.contains('@'));
    let has_several = |line: &&str| line.matches('>').count().min(line.matches('@').count()) > 1;
    let has_columns = sample.contains(['\t', '|']) || titles.iter().any(|line| line.contains([',', ';']));
    let has_only_addresses = || sample.contains('<') && lists.iter().all(|line| has_addresses(line));
    !has_columns && (lists.iter().any(has_several) || has_only_addresses())
}

fn find_separator(text: &str) -> u8 {
    let mut seen = 0;
    let lines = text.split_inclusive('\n').take_while(|line| {
        seen += usize::from(line.contains('@'));
        seen <= SAMPLE_LINES
    });
    let sample = &text[..lines.map(str::len).sum()];
    if is_address_list(sample) {
        return b'\t'; // It has none, so each line is one cell.
    }
    let merit = |&separator: &u8| {
        let Table { header, rows, .. } = Table::below_titles(rows(sample, separator), separator);
        if separator == b' ' {
            // Only keys count, or `first last@example.org` would pass as an address.
            let keys = rows.iter().filter(|row| has_addresses(row.cell(0))).count();
            return (if keys * 2 > rows.len() { keys } else { 0 }, false);
        }
        let has_columns = match &header {
            Some(header) => header.cells.len() > 1,
            None => rows.iter().all(|row| row.cells.len() > 1),
        };
        (rows.iter().filter(|row| row.has_addresses()).count(), has_columns)
    };
    SEPARATORS.into_iter().rev().max_by_key(merit).unwrap_or(b',')
}

/// Reads up to one row more than allowed.
fn rows(text: &str, separator: u8) -> Vec<Row> {
    if separator == b' ' {
        let lines = text.lines().map(trim).zip(1..).filter(|(text, _)| !text.starts_with('#'));
        let key = |(text, line): (&str, u64)| Row { line, cells: text.split([' ', '\t']).take(1).collect() };
        return lines.take(ROWS_MAX + 1).map(key).collect();
    }
    let reader = csv::ReaderBuilder::new()
        .has_headers(false)
        .flexible(true)
        .delimiter(separator)
        .from_reader(text.as_bytes());
    let row = |cells: csv::StringRecord| {
        // The reader's position lies before the empty lines that it skips.
        let (byte, line) = cells.position().map_or((0, 0), |at| (at.byte() as usize, at.line()));
        let empty_lines = text.as_bytes()[byte..].iter().take_while(|b| **b == b'\n').count();
        Row { line: line + empty_lines as u64, cells }
    };
    let records = reader.into_records().take(ROWS_MAX + 1);
    records.map(|cells| row(cells.expect("an ASCII separator splits UTF-8 into UTF-8"))).collect()
}
