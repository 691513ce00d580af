//! Pure. Parses one address or domain that was typed or pasted.

use anyhow::{anyhow, bail, ensure};
use holdfast_core::queue::tables::mailboxes::{NAME_BYTES_MAX, address, name};
use holdfast_core::smtp::address::{Mailbox, is_host_name};

/// Characters of bad input that an error repeats.
const SHOWN_CHARS: usize = 80;
/// Longest claimed domain, so that it fits into a record's key and the name of its proof.
const CLAIMED_BYTES_MAX: usize = 200;

/// Names a character that shows as nothing, or looks like a space and is none.
fn invisible(c: char) -> Option<&'static str> {
    Some(match u32::from(c) {
        0x20..=0x7E => return None,
        0xA0 => "NO-BREAK SPACE",
        0xAD => "SOFT HYPHEN",
        0x34F => "COMBINING GRAPHEME JOINER",
        0x200B => "ZERO WIDTH SPACE",
        0x200C => "ZERO WIDTH NON-JOINER",
        0x200D => "ZERO WIDTH JOINER",
        0x200E => "LEFT-TO-RIGHT MARK",
        0x200F => "RIGHT-TO-LEFT MARK",
        0x202F => "NARROW NO-BREAK SPACE",
        0x2060 => "WORD JOINER",
        0x2800 => "BRAILLE PATTERN BLANK",
        0xFEFF => "ZERO WIDTH NO-BREAK SPACE",
        0x61C | 0x202A..=0x202E | 0x2066..=0x2069 => "(a mark of writing direction)",
        0x115F | 0x1160 | 0x3164 | 0xFFA0 => "(a Hangul filler)",
        0x180B..=0x180F | 0xFE00..=0xFE0F | 0xE0100..=0xE01EF => "(a variation selector)",
        0x17B4 | 0x17B5 | 0x2061..=0x206F | 0xFFF0..=0xFFFB => "(a format character)",
        0x1BCA0..=0x1BCA3 | 0x1D173..=0x1D17A | 0xE0000..=0xE0FFF => "(a format character)",
        _ if c.is_control() => "(a control character)",
        _ if c.is_whitespace() => "(a typographic space)",
        _ => return None,
    })
}

/// Removes spaces and invisible characters from both ends.
pub fn trim(text: &str) -> &str {
    text.trim_matches(|c| c == ' ' || invisible(c).is_some())
}

/// Quotes input for an error message: shortened, with invisible characters spelled out.
pub fn shown(text: &str) -> String {
    let spell = |c| invisible(c).map_or(c.to_string(), |_| format!("<U+{:04X}>", u32::from(c)));
    let start: String = text.chars().take(SHOWN_CHARS).map(spell).collect();
    format!("`{start}{}`", if text.chars().nth(SHOWN_CHARS).is_some() { "..." } else { "" })
}

/// Strips an ASCII `prefix` in any case.
pub(super) fn after<'a>(text: &'a str, prefix: &str) -> Option<&'a str> {
    text.split_at_checked(prefix.len())
        .filter(|(start, _)| start.eq_ignore_ascii_case(prefix))
        .map(|(_, rest)| rest)
}

/// Strips what surrounds an address: quotes, `Name <...>`, `mailto:`, `smtp:` and a final dot.
pub fn bare(text: &str) -> &str {
    let mut text = trim(text);
    for (open, close) in [("=\"", '"'), ("\"", '"'), ("'", '\''), ("“", '”'), ("‘", '’')] {
        text = text.strip_prefix(open).and_then(|rest| rest.strip_suffix(close)).map_or(text, trim);
    }
    if let Some((_, inner)) = text.strip_suffix('>').and_then(|rest| rest.rsplit_once('<')) {
        text = trim(inner);
    }
    if let Some(link) = after(text, "mailto:") {
        text = link.split_once('?').map_or(link, |(address, _)| address);
    }
    let text = trim(after(text, "smtp:").unwrap_or(text));
    text.strip_suffix('.').unwrap_or(text)
}

/// Parses a domain into the queue's form: lower case, A-labels, no final dot.
///
/// # Errors
/// If `text` is no domain.
pub fn domain(text: &str) -> anyhow::Result<String> {
    let name = bare(text);
    let postmaster =
        Mailbox::parse_international(&format!("postmaster@{}", name.strip_prefix('@').unwrap_or(name)));
    let postmaster =
        postmaster.map_err(|_| anyhow!("{} is no domain; write it like example.org", shown(text)))?;
    Ok(postmaster.domain().into())
}

/// Parses a domain that a customer claims. A pasted URL or mail address stands for its domain.
///
/// # Errors
/// If `text` is no domain that DNS could prove.
pub fn claimed_domain(text: &str) -> anyhow::Result<String> {
    let mut name = bare(text);
    ensure!(!name.is_empty(), "enter a domain, such as example.org");
    if let Some(url) = after(name, "https://").or(after(name, "http://")) {
        let host = url.split(['/', ':', '?', '#']).next().unwrap_or(url);
        name = after(host, "www.").filter(|rest| rest.contains('.')).unwrap_or(host);
    }
    ensure!(!name.starts_with(['*', '.']), "{} is a pattern; add each subdomain by itself", shown(text));
    ensure!(!name.contains([' ', ',', ';']), "{} is not one domain; write it like example.org", shown(text));
    let name = domain(name.split_once('@').map_or(name, |(_, domain)| domain).trim_end_matches('/'))?;
    ensure!(
        is_host_name(&name) && name.contains('.'),
        "{} is no domain; write it like example.org",
        shown(text)
    );
    ensure!(name.len() <= CLAIMED_BYTES_MAX, "a domain has at most {CLAIMED_BYTES_MAX} characters");
    let is_reserved = [".invalid", ".localhost", ".onion"].iter().any(|end| name.ends_with(end));
    ensure!(!is_reserved, "{} is a reserved name; enter a domain that is in public DNS", shown(text));
    Ok(name)
}

/// Parses an address of `domain`, or its part before the `@`, into a list's name.
///
/// # Errors
/// If `text` is neither.
pub fn name_in(text: &str, domain: &str) -> anyhow::Result<String> {
    let entry = if text.contains('@') {
        ListEntry::parse(text)?
    } else {
        ListEntry::parse(&format!("{}@{domain}", trim(text)))?
    };
    // An empty item must not become the catch-all.
    ensure!(
        !entry.name.is_empty() || text.contains(['@', '*']),
        "an address is empty; write it like name@{domain}"
    );
    ensure!(entry.domain == domain, "{} is not of {domain}; correct it, or leave it out", shown(text));
    Ok(entry.name)
}

/// Writes a list's name so that [`ListEntry::parse`] reads it back. A mailbox named `*` is quoted.
pub fn written(name: &str, domain: &str) -> String {
    if name == "*" { format!("\"*\"@{domain}") } else { address(name, domain) }
}

/// An entry of a mailbox list.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ListEntry {
    /// The domain, in the queue's form.
    pub domain: String,
    /// The normalized local part; empty for the catch-all.
    pub name: String,
}

impl ListEntry {
    /// Parses an address, or `@DOMAIN` or `*@DOMAIN` for a catch-all.
    ///
    /// # Errors
    /// If `text` is no address, or hides a character that no sender would type.
    pub fn parse(text: &str) -> anyhow::Result<ListEntry> {
        let address = &if text.to_ascii_lowercase().contains("mailto:") {
            percent_encoding::percent_decode_str(bare(text)).decode_utf8_lossy()
        } else {
            bare(text).into()
        };
        if let Some((c, name)) = address.chars().find_map(|c| Some((c, invisible(c)?))) {
            bail!(
                "{} contains the invisible character U+{:04X} {name}; retype the address",
                shown(address),
                u32::from(c)
            );
        }
        ensure!(
            !address.contains(char::REPLACEMENT_CHARACTER),
            "{} contains U+FFFD REPLACEMENT CHARACTER, left by a wrong encoding; retype the address",
            shown(address)
        );
        ListEntry::literal(if address.starts_with("*@") { &address[1..] } else { address })
    }

    /// Parses an address exactly as it is written.
    ///
    /// # Errors
    /// If `text` is no address.
    pub fn literal(text: &str) -> anyhow::Result<ListEntry> {
        let is_catch_all = text.starts_with('@');
        let full = if is_catch_all { &format!("postmaster{text}") } else { text };
        let mailbox = Mailbox::parse_international(full)
            .map_err(|why| anyhow!("{}: {why}; write it like name@example.org", shown(text)))?;
        let name = if is_catch_all { String::new() } else { name(mailbox.local()) };
        ensure!(
            name.len() <= NAME_BYTES_MAX,
            "{}: a name in a list has {NAME_BYTES_MAX} octets at the most",
            shown(text)
        );
        Ok(ListEntry { domain: mailbox.domain().into(), name })
    }
}
