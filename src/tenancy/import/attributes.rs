//! Pure. Reads lists with one attribute on each line: LDIF (RFC 2849), the output of Zimbra's
//! `zmprov`, and PowerShell's `Format-List`.

use std::borrow::Cow;
use std::collections::BTreeSet;

use anyhow::{Context, bail, ensure};

use super::address::{shown, trim};
use super::addressee::is_group_class;
use super::cell::{is_truncated, is_type_name};
use super::columns::is_alias_heading;
use super::reading::{Reading, Role};
use super::table::{heading_key, is_address_heading};

/// The attributes in which directories keep an entry's addresses, for imports and for syncs.
/// All but the first two hold aliases.
pub const ADDRESS_ATTRIBUTES: [&str; 17] = [
    "mail",
    "email",
    "proxyAddresses",
    "alias",
    "gosaMailAlternateAddress",
    "kopanoAliases",
    "mailAcceptingGeneralId",
    "mailAlias",
    "mailAlternateAddress",
    "mailAlternativeAddress",
    "mailLocalAddress",
    "mailPrimaryAddress",
    "shadowAddress",
    "zarafaAliases",
    "zimbraMailAlias",
    "zimbraMailCatchAllAddress",
    "zimbraMailDeliveryAddress",
];
/// The starts of the line with which Zimbra opens an account or a group.
const ZIMBRA_HEADS: [&str; 2] = ["# name ", "# distributionList "];

/// One line, with its continuations.
struct Attribute<'t> {
    line: u64,
    /// Empty for a line that is no attribute.
    name: &'t str,
    /// All that follows the colon.
    value: Cow<'t, str>,
    /// The number of the entry that it belongs to.
    entry: usize,
    /// For the line that opens an entry, whether that is a group of Zimbra.
    head: Option<bool>,
}

/// Splits `name: value`, `name;option:: value` and `Name   : value`.
fn split(line: &str) -> Option<(&str, &str)> {
    let (name, value) = line.split_once(':')?;
    let is_name = name.starts_with(|c: char| c.is_ascii_alphabetic())
        && name.trim_end().bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_;=*".contains(&byte));
    let is_type = ["smtp", "mailto"].iter().any(|word| name.eq_ignore_ascii_case(word));
    (is_name && !is_type).then(|| (name.split([';', ' ']).next().unwrap_or(name), value))
}

fn zimbra_head(line: &str) -> Option<&str> {
    let rest = ZIMBRA_HEADS.iter().find_map(|head| line.strip_prefix(head))?;
    rest.split(' ').next().filter(|address| address.contains('@'))
}

fn holds_aliases(name: &str) -> bool {
    let key = heading_key(name);
    is_alias_heading(name) || ADDRESS_ATTRIBUTES[2..].iter().any(|it| it.eq_ignore_ascii_case(&key))
}

/// True for an attribute of aliases whose value is a mailbox even without an `@`.
pub fn takes_bare_names(name: &str) -> bool {
    ["mailalias", "address", "aliases"].iter().any(|end| heading_key(name).ends_with(end))
}

/// True if `text` is such a list.
pub(super) fn is_list(text: &str) -> bool {
    let plain = text.lines().filter(|line| !trim(line).is_empty() && !line.starts_with(['#', ' ']));
    let has_head = text.lines().any(|line| line.starts_with("dn:") || zimbra_head(line).is_some());
    let Some(first) = plain.clone().next() else { return has_head };
    let Some((first, _)) = split(first) else { return false };
    if has_head {
        return true;
    }
    let mut attributes = plain.clone().filter_map(split);
    let is_for_mail = |(name, _): (&str, &str)| is_address_heading(name) || holds_aliases(name);
    // `/etc/aliases` looks alike, but has each name once and in lower case.
    let is_unlike_aliases = attributes.clone().all(is_for_mail)
        || attributes.clone().skip(1).any(|(name, _)| name == first)
        || attributes
            .clone()
            .any(|(name, _)| name.contains(char::is_lowercase) && name.contains(char::is_uppercase));
    is_unlike_aliases
        && plain.clone().all(|line| split(line).is_some())
        && attributes.any(|attribute| is_for_mail(attribute) && attribute.1.contains('@'))
}

fn unfold(text: &str) -> Vec<Attribute<'_>> {
    let mut all = Vec::<Attribute<'_>>::new();
    let mut entry = 0;
    // PowerShell indents a continuation, whereas LDIF marks it with one space.
    let mut is_open = false;
    let mut is_indented = false;
    for (line, content) in (1..).zip(text.lines()) {
        if let Some(rest) = content.strip_prefix(' ').filter(|_| !trim(content).is_empty()) {
            if let Some(last) = all.last_mut().filter(|_| is_open) {
                last.value.to_mut().push_str(if is_indented { rest.trim_start() } else { rest });
            }
            continue;
        }
        let head = zimbra_head(content);
        let is_head = head.is_some() || content.starts_with("dn:");
        entry += usize::from(is_head || trim(content).is_empty());
        is_open = head.is_some() || !content.starts_with('#') && !trim(content).is_empty();
        if is_open {
            let (name, value) =
                head.map(|address| ("mail", address)).or(split(content)).unwrap_or(("", content));
            is_indented = content.split_once(':').is_some_and(|(name, _)| name.ends_with(' '));
            all.push(Attribute {
                line,
                name,
                value: value.into(),
                entry,
                head: is_head.then(|| content.starts_with(ZIMBRA_HEADS[1])),
            });
        }
    }
    all
}

impl Attribute<'_> {
    fn is(&self, name: &str) -> bool {
        self.name.eq_ignore_ascii_case(name)
    }

    /// Returns the value, decoded if it follows two colons.
    fn text(&self) -> anyhow::Result<Cow<'_, str>> {
        let line = self.line;
        let name = self.name;
        ensure!(
            !self.value.starts_with('<') || self.value.contains('@'),
            "line {line}: {name} refers to another file; write the address itself"
        );
        let Some(encoded) = self.value.strip_prefix(':') else { return Ok(trim(&self.value).into()) };
        let bytes = data_encoding::BASE64.decode(trim(encoded).as_bytes()).ok();
        let text = bytes.and_then(|bytes| String::from_utf8(bytes).ok());
        Ok(text
            .with_context(|| format!("line {line}: {name} is damaged or cut short; export the list again"))?
            .into())
    }

    /// Refuses a file of changes, and a search that the directory broke off.
    fn check_export(&self) -> anyhow::Result<()> {
        let line = self.line;
        let value = trim(&self.value);
        if self.is("changetype") && !value.to_ascii_lowercase().ends_with("add") {
            bail!("line {line}: {} changes a directory; export its entries instead", shown(value));
        }
        if self.is("result") && value.starts_with(|c| ('1'..='9').contains(&c)) {
            bail!(
                "line {line}: the search ended with {}, so addresses are missing; search in pages, with `-E pr=500/noprompt`",
                shown(value)
            );
        }
        Ok(())
    }
}

/// Reads the addresses of all entries. `open_line` is the last line, if that has no line end.
pub(super) fn read(text: &str, open_line: Option<u64>, reading: &mut Reading<'_>) -> anyhow::Result<()> {
    let all = unfold(text);
    let named = &reading.options.columns;
    if let Some(absent) = named.iter().find(|name| !all.iter().any(|attribute| attribute.is(name))) {
        bail!("it has no attribute {}; name one such as `mail`, or none", shown(absent));
    }
    for entry in all.chunk_by(|a, b| a.entry == b.entry) {
        read_entry(entry, open_line, reading)?;
    }
    for attribute in &all {
        reading.search(attribute.line, &attribute.text().unwrap_or_default());
    }
    Ok(())
}

fn read_entry(
    entry: &[Attribute<'_>],
    open_line: Option<u64>,
    reading: &mut Reading<'_>,
) -> anyhow::Result<()> {
    let named = &reading.options.columns;
    let mut has_address = false;
    for attribute in entry {
        attribute.check_export()?;
        let Attribute { line, name, .. } = *attribute;
        let is_postal = attribute.is("address") && !attribute.value.contains('@');
        let is_main = is_address_heading(name) && !is_postal;
        let is_named = named.iter().any(|name| attribute.is(name));
        if !is_named && (!named.is_empty() || !is_main && !holds_aliases(name)) {
            continue;
        }
        let value = attribute.text()?;
        let is_lost = is_truncated(&value) || is_type_name(&value);
        let role = match value.contains('@') || value.contains(':') || is_lost {
            false if !is_main && takes_bare_names(name) => Role::AliasName,
            false if is_named => Role::Name,
            // Names such as `zimbraAliasTargetId` hold no address.
            false if !is_main => continue,
            // Zimbra repeats the aliases under `mail`.
            _ if holds_aliases(name) || std::mem::replace(&mut has_address, true) => Role::Alias,
            _ => Role::Mailbox,
        };
        if is_main || is_lost || matches!(role, Role::Name | Role::AliasName) || value.contains('@') {
            reading.take(line, &value, role, open_line == Some(line))?;
        }
    }
    // Lines that were cut out of an export run together, and repeat their names.
    let names = BTreeSet::from_iter(entry.iter().map(|it| it.name.to_ascii_lowercase()));
    let is_one = entry[0].head.is_some() || names.len() == entry.len();
    let is_kind = |it: &&Attribute<'_>| {
        ["objectClass", "RecipientType", "RecipientTypeDetails"].iter().any(|name| it.is(name))
    };
    let is_group =
        entry[0].head == Some(true) || entry.iter().filter(is_kind).any(|it| is_group_class(&it.value));
    reading.end_entry(is_one, is_group);
    Ok(())
}
