//! Pure. Finds the addresses in one cell of a table.

use super::address::{ListEntry, after, bare, trim};

/// Types of Exchange proxy addresses that receive no SMTP mail.
const OTHER_TYPES: [&str; 9] = ["x500:", "x400:", "sip:", "spo:", "eum:", "fax:", "ms:", "ccmail:", "notes:"];

/// Parses all addresses of a cell.
pub(super) fn entries(cell: &str) -> anyhow::Result<Vec<ListEntry>> {
    split(cell).into_iter().map(ListEntry::parse).collect()
}

/// True if the cell holds addresses and nothing else, even with invisible characters in them.
pub(super) fn has_addresses(cell: &str) -> bool {
    let parts = if cell.contains('@') { split(cell) } else { Vec::new() };
    !parts.is_empty() && parts.iter().all(|part| ListEntry::literal(bare(part)).is_ok())
}

/// True for Exchange's `TYPE:address` lists.
pub(super) fn is_proxy_list(cell: &str) -> bool {
    let text = without_braces(cell);
    after(text, "smtp:").is_some() || has_other_type(text)
}

fn has_other_type(text: &str) -> bool {
    OTHER_TYPES.iter().any(|prefix| after(text, prefix).is_some())
}

/// Strips the braces in which PowerShell prints a list.
fn without_braces(cell: &str) -> &str {
    let text = trim(cell);
    text.strip_prefix('{').and_then(|rest| rest.strip_suffix('}')).unwrap_or(text)
}

/// Splits a cell into its addresses.
pub(super) fn split(cell: &str) -> Vec<&str> {
    let text = without_braces(cell);
    // A quoted local part may contain any separator.
    if text.starts_with('"') && ListEntry::literal(text).is_ok() {
        return vec![text];
    }
    if is_proxy_list(text) { split_proxy_list(text) } else { split_plain_list(text) }
}

/// Keeps the SMTP addresses. X.400 and X.500 addresses contain separators; their pieces have no `@`.
fn split_proxy_list(text: &str) -> Vec<&str> {
    let mut in_domain = false;
    let words = text.split(|c| {
        let ends = matches!(c, ';' | ',' | '|' | ' ' | '\t' | '\n') || c == '+' && in_domain;
        in_domain = c == '@' || in_domain && !ends;
        ends
    });
    let smtp = words.map(trim).filter_map(|word| match word.to_ascii_lowercase().find("smtp:") {
        Some(at) => Some(&word[at..]),
        None => (word.contains('@') && !word.contains([':', '='])).then_some(word),
    });
    smtp.collect()
}

fn split_plain_list(text: &str) -> Vec<&str> {
    let (mut quoted, mut escaped) = (false, false);
    let parts = text.split(|c| {
        quoted ^= c == '"' && !escaped;
        escaped = c == '\\' && !escaped;
        !quoted && matches!(c, ';' | ',' | '\n')
    });
    let parts = parts.flat_map(|part| part.split_inclusive("> ")).map(trim).filter(|part| !part.is_empty());
    let (mut parts, mut addresses) = (parts.peekable(), Vec::new());
    while let Some(part) = parts.next() {
        let is_surname = !part.contains('@') && parts.peek().is_some_and(|next| next.ends_with('>'));
        if part.split_ascii_whitespace().all(|word| word.contains('@')) {
            addresses.extend(part.split_ascii_whitespace());
        } else if !is_surname {
            addresses.push(part);
        }
    }
    addresses
}
