//! Pure. Writes a mailbox list as CSV that loads again unchanged and holds no formula.

use super::address::written;

/// Returns a file with one column. Its byte order mark makes Excel read it as UTF-8.
///
/// A spreadsheet evaluates a cell that begins with `=`, `+`, `-` or `@`, so an address that begins
/// with any sign gets angle brackets. The usual apostrophe would be part of a valid address.
pub fn csv<'a>(names: impl Iterator<Item = &'a str>, domain: &str) -> String {
    let mut text = String::from("\u{feff}Address\r\n");
    for address in names.map(|name| written(name, domain)) {
        text += &match address.chars().next() {
            Some('"') => format!("\"{}\"", address.replace('"', "\"\"")),
            Some(first) if first.is_alphanumeric() => address,
            _ => format!("<{address}>"),
        };
        text += "\r\n";
    }
    text
}
