//! Pure. Finds the addresses in one cell of a table.
//!
//! A cell may hold `Name <address>`, `mailto:`, `SMTP:a;smtp:b;X500:...`, `["a", "b"]`, `{a, b}` or
//! `a (b)`. A vertical bar, a slash or a plus may stand between addresses.

use super::address::{ListEntry, after, bare, trim};

/// Types of Exchange proxy addresses that receive no SMTP mail.
const OTHER_TYPES: [&str; 9] = ["x500:", "x400:", "sip:", "spo:", "eum:", "fax:", "ms:", "ccmail:", "notes:"];

/// Signs that separate two addresses where they follow a domain. In a local part they are text.
const AFTER_DOMAIN: [char; 8] = ['+', '|', '/', '&', '#', '~', '^', '\\'];
/// The brackets in which PowerShell, JSON and Python print a list.
const BRACKETS: [(&str, char); 4] = [("{", '}'), ("[", ']'), ("(", ')'), ("@(", ')')];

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
    let text = within_brackets(cell).map_or(trim(cell), |list| list.trim_start_matches(['"', '\'']));
    after(text, "smtp:").is_some() || OTHER_TYPES.iter().any(|prefix| after(text, prefix).is_some())
}

/// True if `text` ends with the type of an address that receives no mail, such as `sip:`.
pub(super) fn ends_with_other_type(text: &str) -> bool {
    OTHER_TYPES.iter().any(|prefix| text.ends_with(prefix))
}

/// True if the cell ends with the dots that PowerShell prints in place of what does not fit.
pub(super) fn is_truncated(cell: &str) -> bool {
    let text = trim(cell).trim_end_matches('}');
    text.ends_with("...") || text.ends_with('…')
}

/// True for the name of a .NET type, which `Export-Csv` writes in place of a list.
pub(super) fn is_type_name(cell: &str) -> bool {
    let name = cell.strip_prefix("Deserialized.").unwrap_or(cell);
    let within = name.strip_prefix("System.").or(name.strip_prefix("Microsoft."));
    within.is_some_and(|rest| rest.contains(['.', '[']) && !rest.contains('@'))
}

/// Returns the content of a list in brackets.
fn within_brackets(cell: &str) -> Option<&str> {
    BRACKETS.iter().find_map(|(open, close)| trim(cell).strip_circumfix(open, *close)).map(trim)
}

/// Returns a test, for each character in turn, of whether it is a separator behind a domain.
fn domain_ends() -> impl FnMut(char) -> bool {
    let mut in_domain = false;
    move |c| {
        let ends = in_domain && AFTER_DOMAIN.contains(&c);
        in_domain = c == '@' || in_domain && (c.is_alphanumeric() || matches!(c, '.' | '-' | '>'));
        ends
    }
}

/// True for a separator that stands between spaces.
fn is_lone_separator(word: &str) -> bool {
    word.chars().all(|c| AFTER_DOMAIN.contains(&c))
}

/// Strips the bracket that opens or closes a list within a cell: `a@example.org (b@example.org)`.
fn without_bracket(word: &str) -> &str {
    let word = word.trim_start_matches(['(', '[']).trim_end_matches(')');
    if word.contains("@[") { word } else { word.trim_end_matches(']') }
}

/// Splits a cell into its addresses.
pub(super) fn split(cell: &str) -> Vec<&str> {
    let text = within_brackets(cell).unwrap_or(trim(cell));
    // A quoted local part may contain any separator.
    if text.starts_with('"') && ListEntry::literal(text).is_ok() {
        return vec![text];
    }
    if is_proxy_list(cell) { split_proxy_list(text) } else { split_plain_list(text) }
}

/// Keeps the SMTP addresses. X.400 and X.500 addresses contain separators; their pieces have no `@`.
fn split_proxy_list(text: &str) -> Vec<&str> {
    let mut ends_domain = domain_ends();
    let words = text.split(|c| ends_domain(c) || matches!(c, ';' | ',' | '|' | ' ' | '\t' | '\n'));
    let words = words.map(|word| trim(word).trim_end_matches(['"', '\'']).trim_start_matches('"'));
    let smtp = words.filter_map(|word| match word.to_ascii_lowercase().find("smtp:") {
        Some(at) => Some(&word[at..]),
        None => (word.contains('@') && !word.contains([':', '='])).then_some(word),
    });
    smtp.collect()
}

fn split_plain_list(text: &str) -> Vec<&str> {
    let mut quoted = false;
    let mut escaped = false;
    let mut ends_domain = domain_ends();
    let parts = text.split(|c| {
        quoted ^= c == '"' && !escaped;
        escaped = c == '\\' && !escaped;
        (ends_domain(c) || matches!(c, ';' | ',' | '\n')) && !quoted
    });
    let parts = parts.flat_map(|part| part.split_inclusive("> ")).map(trim).filter(|part| !part.is_empty());
    let mut parts = parts.peekable();
    let mut addresses = Vec::new();
    while let Some(part) = parts.next() {
        let is_surname = !part.contains('@') && parts.peek().is_some_and(|next| next.ends_with('>'));
        let words = part.split_ascii_whitespace().filter(|word| !is_lone_separator(word));
        if part.contains('@') && words.clone().all(|word| word.contains('@')) {
            addresses.extend(words.map(without_bracket));
        } else if !is_surname {
            addresses.push(part);
        }
    }
    addresses
}
