//! Pure. Reads verbs, HELO names and paths as old devices and scripts write them.
//!
//! These functions only remove decoration. The address that remains is parsed strictly, and is the
//! one that the relay rules see and that is passed on.
//!
//! | the client sends | it is read as |
//! | --- | --- |
//! | `HELO Zabbix Monitoring`, `EHLO Müller-PC` | `Zabbix?Monitoring`, `M?ller-PC` |
//! | `HELO` without a name | no name; `Received` shows the address |
//! | `a@example.org`, `Name <a@example.org>`, `<Name <a@example.org>>` | `<a@example.org>` |
//! | `<a@example.org.>`, `< a @ example.org >` | `<a@example.org>` |
//! | `<first..last@example.org>` | `<"first..last"@example.org>` |
//! | `MAIL FROM:<root>` | `root@` and the node's `hostname` |
//! | tabs or more spaces around verb, colon or parameters | one space; BDAT must be exact |
//!
//! A HELO name may have any encoding, and up to 255 bytes.
//! A recipient without a domain gets 501, except `postmaster`, because the domain decides where
//! mail goes.

use std::borrow::Cow;

use super::address::{BadAddress, split_path};

/// Separators of the words of a command.
pub(super) const BLANKS: [char; 2] = [' ', '\t'];

/// Splits off the first word of a line. Both parts come without surrounding whitespace.
pub fn split_verb(line: &[u8]) -> (&[u8], &[u8]) {
    let line = line.trim_ascii();
    let (verb, argument) = line.split_at(line.iter().position(u8::is_ascii_whitespace).unwrap_or(line.len()));
    (verb, argument.trim_ascii_start())
}

/// True if the first word of `line` is one of `verbs`, in any case.
pub fn has_verb(line: &[u8], verbs: &[&str]) -> bool {
    let (found, _) = split_verb(line);
    verbs.iter().any(|verb| found.eq_ignore_ascii_case(verb.as_bytes()))
}

/// Returns a HELO argument of any encoding as one ASCII word, with `?` for unsafe characters.
pub(super) fn helo_name(argument: &[u8]) -> String {
    let is_safe = |c: char| c.is_ascii_graphic() && !"<>\"\\=".contains(c);
    String::from_utf8_lossy(argument).chars().map(|c| if is_safe(c) { c } else { '?' }).collect()
}

/// Strips `keyword` and its colon, with any blanks around the colon.
pub fn after_keyword<'a>(argument: &'a str, keyword: &str) -> Option<&'a str> {
    let (found, rest) = argument.split_at_checked(keyword.len())?;
    let rest = rest.trim_start().strip_prefix(':')?;
    found.eq_ignore_ascii_case(keyword).then(|| rest.trim_start())
}

/// Splits an address from its parameters: `<a@b>`, `a@b`, `Name <a@b>` or `<Name <a@b>>`.
///
/// # Errors
/// If there is no address, or its brackets do not match.
pub fn split_address(text: &str) -> Result<(&str, &str), BadAddress> {
    let (address, rest) = if let Some(nested) = text.strip_prefix('<').and_then(after_display_name) {
        let (address, rest) = split_path(nested)?;
        (address, rest.trim_start_matches(BLANKS).strip_prefix('>').ok_or(BadAddress::Syntax)?)
    } else if let Some(path) = after_display_name(text) {
        split_path(path)?
    } else {
        let (address, rest) = text.split_at(find_unquoted(text, &BLANKS).unwrap_or(text.len()));
        let is_parameter = address.contains('=') && !address.contains('@');
        if address.is_empty() || is_parameter {
            return Err(BadAddress::Syntax);
        }
        (address, rest)
    };
    Ok((address.trim_matches(BLANKS), rest))
}

/// Removes blanks around the `@` and one dot after the domain, and fills in a missing domain.
pub(super) fn complete<'a>(address: &'a str, default_domain: Option<&str>) -> Cow<'a, str> {
    let (local, domain) = match find_unquoted(address, &['@']) {
        Some(at) => (address[..at].trim_end_matches(BLANKS), address[at + 1..].trim_start_matches(BLANKS)),
        None => (address, ""),
    };
    match (domain.strip_suffix('.').unwrap_or(domain), default_domain) {
        ("", Some(domain)) => format!("{local}@{domain}").into(),
        (domain, _) if local.len() + 1 + domain.len() < address.len() => format!("{local}@{domain}").into(),
        _ => address.into(),
    }
}

/// Returns `text` from its `<`, unless an address or a parameter comes before that.
fn after_display_name(text: &str) -> Option<&str> {
    Some(&text[find_unquoted(text, &['<', '>', '@', '='])?..]).filter(|rest| rest.starts_with('<'))
}

/// Finds the first of `wanted` outside quoted strings.
fn find_unquoted(text: &str, wanted: &[char]) -> Option<usize> {
    let mut quoted = false;
    let mut escaped = false;
    for (at, c) in text.char_indices() {
        match c {
            _ if escaped => escaped = false,
            '\\' if quoted => escaped = true,
            '"' => quoted = !quoted,
            _ if !quoted && wanted.contains(&c) => return Some(at),
            _ => {}
        }
    }
    None
}
