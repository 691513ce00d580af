//! Pure. Words the way out of a mistake in the node file, from the line on which it was found.
//!
//! The parser's message tells what it expected, in its own terms. This adds what the writer meant:
//!
//! | the line has | the remedy |
//! | --- | --- |
//! | a section or setting for the second time | the line of the first |
//! | a name from Postfix | our way to do that |
//! | a setting of another section | that section |
//! | a known setting | a valid line, mostly from `reference.toml` |

use super::postfix::counterpart;

const REFERENCE: &str = include_str!("../../../config/reference.toml");

/// Values for the settings whose default is empty, and so shows no form.
const EXAMPLES: [(&str, &str); 12] = [
    ("traps", "[\"old@example.org\"]"),
    ("_networks", "[\"10.20.0.0/24\", \"2001:db8::/64\"]"),
    ("_from", "[\"10.0.0.2\"]"),
    ("block_lists", "[\"zen.spamhaus.org\"]"),
    ("bind", "[\"192.0.2.11\"]"),
    ("public_addresses", "[\"192.0.2.11\"]"),
    ("servers", "[\"127.0.0.1\"]"),
    ("unsigned_zones", "[\"corp.internal\"]"),
    ("credentials", "\"credentials\""),
    ("helo", "\"mx1.example.org\""),
    ("domain", "\"relay.example.org\""),
    ("key_file", "\"pki/secret.key\""),
];

/// A line that begins a section or a setting.
#[derive(Clone, Copy)]
struct Entry<'a> {
    number: usize,
    text: &'a str,
    /// The header of its section, with the brackets, and that header's line number.
    section: (&'a str, usize),
    /// The setting's name; `None` for a header.
    name: Option<&'a str>,
}

fn entries(text: &str) -> Vec<Entry<'_>> {
    let mut section = ("", 0);
    let mut all = Vec::new();
    for (number, text) in (1..).zip(text.trim_start_matches('\u{feff}').lines().map(str::trim)) {
        let header = text.split('#').next().unwrap_or_default().trim_end();
        let is_word = |word: &str| {
            !word.is_empty() && word.chars().all(|c| c.is_ascii_alphanumeric() || "_.-".contains(c))
        };
        let name = text
            .split(['=', ':', ' ', '\t'])
            .next()
            .filter(|name| is_word(name) && name.starts_with(char::is_alphabetic));
        if header.starts_with('[') && header.ends_with(']') && is_word(header.trim_matches(['[', ']'])) {
            section = (header, number);
            all.push(Entry { number, text, section, name: None });
        } else if name.is_some() {
            all.push(Entry { number, text, section, name });
        }
    }
    all
}

impl Entry<'_> {
    /// Returns this line of the reference, with a value that shows the form.
    fn example(&self) -> String {
        let name = self.name.unwrap_or_default();
        let is_empty = self.text.ends_with("= []") || self.text.ends_with("= \"\"");
        let better = EXAMPLES.iter().find(|(end, _)| is_empty && name.ends_with(end));
        better.map_or(self.text.into(), |(_, value)| format!("{name} = {value}"))
    }
}

/// The way out of a mistake.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Remedy {
    /// The line is out of place, whatever the parser says of it.
    Misplaced(String),
    /// A valid line for the same setting.
    Example(String),
}

/// Returns the remedy for a mistake on line `number` of `text`.
pub(super) fn remedy(text: &str, number: usize) -> Option<Remedy> {
    let all = entries(text);
    let reference = entries(REFERENCE);
    let entry = all.iter().rfind(|entry| entry.number <= number)?;
    let header = entry.section.0;
    let mut earlier = all.iter().take_while(|other| other.number < entry.number);
    let Some(name) = entry.name else {
        if let Some(list) = reference.iter().find(|it| it.section.0 == format!("[{header}]")) {
            return Some(Remedy::Misplaced(format!("write {}, with double brackets", list.section.0)));
        }
        let first = earlier.find(|other| other.section.0 == header && !header.starts_with("[["))?;
        return Some(Remedy::Misplaced(format!(
            "duplicate section: {header} is already on line {}; move these settings there",
            first.number
        )));
    };
    if let Some(first) = earlier.find(|other| other.section == entry.section && other.name == entry.name) {
        return Some(Remedy::Misplaced(format!(
            "duplicate key: {name} is already set on line {}; keep one",
            first.number
        )));
    }
    let known = Vec::from_iter(reference.iter().filter(|it| it.name == entry.name));
    if let Some(known) = known.iter().find(|it| it.section.0 == header) {
        return (!known.text.ends_with('[')).then(|| Remedy::Example(known.example()));
    }
    if let Some(ours) = counterpart(name) {
        return Some(Remedy::Misplaced(format!("{name} is Postfix's name: {ours}")));
    }
    if !known.is_empty() {
        let sections = Vec::from_iter(known.iter().map(|it| it.section.0)).join(" or ");
        let here = if header.is_empty() { "above the first section".into() } else { format!("in {header}") };
        return Some(Remedy::Misplaced(format!("unknown field `{name}` {here}: move it into {sections}")));
    }
    let is_postfix =
        ["smtp_", "smtpd_", "postscreen_", "virtual_"].iter().any(|start| name.starts_with(start));
    is_postfix.then(|| {
        Remedy::Misplaced(format!("{name} is Postfix's name, and we have no such setting; see \"What is absent\" in \"Coming from Postfix\""))
    })
}
