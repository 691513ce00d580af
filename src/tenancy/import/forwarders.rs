//! Pure. Reads tables of forwarders: cPanel's `/etc/valiases/DOMAIN`, and `/etc/aliases`.
//!
//! Each line is `address: targets`. The address receives mail, and so does a target in the domain.
//! A plain address may stand between the lines, because such a table lacks the other mailboxes.

use super::address::{ListEntry, bare, shown, trim};
use super::cell::has_addresses;
use super::reading::{Reading, Role};

/// Signs between an address and its targets.
const ARROWS: [&str; 3] = [":", " -> ", " => "];

/// Splits a line into the address and its targets.
fn split(line: &str) -> Option<(&str, &str)> {
    ARROWS.iter().filter_map(|arrow| line.split_once(arrow)).find_map(|(key, targets)| {
        let key = trim(key);
        let is_name = !key.is_empty()
            && !["smtp", "mailto", "sip", "x400", "x500"].contains(&key)
            && key.chars().all(|c| c.is_lowercase() || c.is_ascii_digit() || "._-".contains(c));
        let is_address = !key.contains([' ', ',', ';', '|']) && ListEntry::literal(key).is_ok();
        let is_quoted = key.len() > 2 && key.split('"').eq(["", key.trim_matches('"'), ""]);
        (is_name || is_address || is_quoted || ["*", "MAILER-DAEMON"].contains(&key))
            .then_some((key, trim(targets)))
    })
}

/// Returns the lines that are neither empty nor comments, with their numbers.
fn lines(text: &str) -> impl Iterator<Item = (u64, &str)> + Clone {
    (1..).zip(text.lines()).filter(|(_, line)| !trim(line).is_empty() && !trim(line).starts_with('#'))
}

/// True if `text` is such a table.
pub(super) fn is_table(text: &str) -> bool {
    let mut lines = lines(text).map(|(_, line)| line);
    let fits = |line: &str| line.starts_with([' ', '\t']) || split(line).is_some() || has_addresses(line);
    let mut keys = lines.clone().filter_map(split).map(|(key, _)| key).enumerate();
    // A single `word: text` is rather a title, or the error message of a script.
    keys.any(|(number, key)| number > 0 || key.contains('@')) && lines.all(fits)
}

/// Reads the forwarders, and their targets in the domain.
pub(super) fn read(text: &str, open_line: Option<u64>, reading: &mut Reading<'_>) -> anyhow::Result<()> {
    let domain = reading.domain;
    let mut failing = None;
    for (line, content) in lines(text) {
        let ends_file = open_line == Some(line);
        let targets = match split(content) {
            None if content.starts_with([' ', '\t']) => content,
            None => {
                reading.take(line, trim(content), Role::Mailbox, ends_file)?;
                continue;
            }
            // The default of cPanel refuses or discards mail to all other addresses.
            Some(("*", targets))
                if [":fail:", ":blackhole:"].iter().any(|end| bare(targets).starts_with(end)) =>
            {
                continue;
            }
            Some(("*", targets)) => {
                reading.take(line, &format!("@{domain}"), Role::Mailbox, false)?;
                reading.note(format!("line {line}: `*` is a catch-all, so every address is accepted"));
                targets
            }
            Some((key, targets)) if bare(targets).starts_with(":fail:") => {
                failing.get_or_insert((line, key));
                reading.explain(ListEntry::parse(key).into_iter().map(|entry| entry.name));
                continue;
            }
            Some((key, targets)) => {
                reading.take(line, key, if key.contains('@') { Role::Mailbox } else { Role::Name }, false)?;
                targets
            }
        };
        let targets = targets.split(',').map(trim).filter(|target| !target.starts_with(['|', '/', '"']));
        for target in targets.flat_map(str::split_whitespace) {
            if ListEntry::parse(target).is_ok_and(|entry| entry.domain == domain && !entry.name.is_empty()) {
                reading.take(line, target, Role::Alias, false)?;
            }
        }
    }
    reading.note(format!(
        "it lists forwarders; they and the targets that end in @{domain} were read, so add any other mailbox"
    ));
    if let Some((line, key)) = failing {
        reading.note(format!(
            "addresses that are set to `:fail:` were left out, such as {} in line {line}",
            shown(key)
        ));
    }
    lines(text).for_each(|(line, content)| reading.search(line, content));
    Ok(())
}
