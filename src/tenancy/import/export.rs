//! Pure. Writes a mailbox list as CSV that loads again unchanged and holds no formula.

use std::collections::BTreeMap;

use super::address::written;

/// Returns a file with a row for each of `names`, and a second column if any has `aliases`.
///
/// Its byte order mark makes Excel read it as UTF-8.
pub fn csv<'a>(
    names: impl Iterator<Item = &'a str>,
    aliases: &BTreeMap<String, Vec<String>>,
    domain: &str,
) -> String {
    let mut text =
        String::from(if aliases.is_empty() { "\u{feff}Address\r\n" } else { "\u{feff}Address,Aliases\r\n" });
    for name in names {
        text += &cell(&entry(name, domain));
        if !aliases.is_empty() {
            let further = aliases.get(name).into_iter().flatten().map(|name| entry(name, domain));
            text.extend([",", &cell(&Vec::from_iter(further).join("; "))]);
        }
        text += "\r\n";
    }
    text
}

/// Writes an address. A spreadsheet evaluates a cell that begins with `=`, `+`, `-` or `@`, so one that
/// begins with any sign gets angle brackets. The usual apostrophe would be part of a valid address.
fn entry(name: &str, domain: &str) -> String {
    let address = written(name, domain);
    if address.starts_with(|c: char| c == '"' || c.is_alphanumeric()) {
        address
    } else {
        format!("<{address}>")
    }
}

fn cell(text: &str) -> String {
    if text.contains(['"', ';']) { format!("\"{}\"", text.replace('"', "\"\"")) } else { text.into() }
}
