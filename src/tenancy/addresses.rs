//! Pure. The addresses of a domain's list that belong to one person, and those that are groups.
//!
//! Any other address is a mailbox by itself, and costs nothing here. The links are sorted by name
//! into records, each of which is named after the first name that it does not hold.
//!
//! One row of a file, or one object of a directory, makes one mailbox. A plain list joins nothing,
//! and parts nothing. An address stays by itself if two people claim it, or if it has filter
//! settings that the other mailbox lacks. Directories, LDIF, Zimbra's exports and a `RecipientType`
//! column mark groups.
//!
//! | change | earlier mail |
//! | --- | --- |
//! | an address moves to another mailbox | is hidden from that mailbox's user |
//! | a mailbox with all its addresses gets a new main one | stays: it is a change of name |
//! | the first complete source after a plain list joins an address | comes along, with a warning |
//! | an address becomes a group | is left to the quarantine managers |
//! | the list is deleted and imported again | is hidden; senders and settings stay |
//!
//! Such a joined address brings its mail because its owner could already log in with it.
//!
//! When a list is deleted, each further address becomes a mailbox, with a copy of the settings and,
//! within the quota, of the blocks. A manager whose address leaves the list stops being one.
//! Whenever a group loses a manager, the links in its earlier digests end.

use std::collections::{BTreeMap, BTreeSet};

use holdfast_core::queue::Queue;
use holdfast_core::queue::quarantine::QuarantineOwner;
use holdfast_core::queue::tables::mailboxes::{MailboxList, address};
use holdfast_core::smtp::address::Mailbox;
use serde::{Deserialize, Serialize};

use super::error::{ServiceError, ServiceResult};
use super::filter::place;
use super::kind::Kind;
use super::record::{Prefix, decode, encode_new, to_json};
use super::transaction::Transaction;
use super::view::View;
use crate::import::addressee::Addressee;
use crate::import::tags;

/// The name of the last record. It follows every name of a mailbox.
const LAST: &str = "\u{10ffff}";
/// The average number of links in a record, and the bytes at which a record ends anyway.
const PAGE: (u32, usize) = (256, 40_000);
/// Most bytes of records that one change writes.
const WRITTEN_BYTES_MAX: usize = 400_000;

/// What an address is, unless it is a mailbox by itself.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(untagged)]
pub enum Link {
    /// A further address of this mailbox.
    AliasOf(String),
    /// A group, whose digests go to these mailboxes.
    Group(Vec<String>),
    /// A mailbox by itself only because its settings differ from those of the mailbox that claims it.
    Apart {
        /// That mailbox.
        apart_from: String,
    },
}

/// The links of a domain, or those of one record.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Links {
    /// True once a file or directory has described the whole list.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_whole: bool,
    /// The links, by the name of their address.
    pub by_name: BTreeMap<String, Link>,
}

fn pages(owner: &QuarantineOwner) -> Prefix<Links> {
    place::prefix(Kind::Addresses, owner)
}

fn link_of(view: &View<'_>, owner: &QuarantineOwner, name: &str) -> ServiceResult<Option<Link>> {
    let prefix = pages(&place::followed(view, owner));
    let Some((_, bytes)) = view.scan(prefix.as_str(), Some(name)).next() else { return Ok(None) };
    // Most addresses have no link, and each filtered recipient asks.
    if memchr::memmem::find(bytes, format!("{}:", to_json(&name)).as_bytes()).is_none() {
        return Ok(None);
    }
    Ok(decode::<Links>(bytes)?.by_name.remove(name).filter(|_| is_listed(view, owner, name)))
}

/// True if the owner's list has `name` itself. A catch-all does not count.
pub fn is_listed(view: &View<'_>, owner: &QuarantineOwner, name: &str) -> bool {
    !name.is_empty() && view.queue().list_for(&owner.domain).is_some_and(|list| list.has(name))
}

/// Returns the name of the listed address within any tags of `mailbox`, or else its own name.
pub fn untagged(queue: &Queue, mailbox: &Mailbox) -> String {
    let name = queue.mailbox_name(mailbox);
    let domain = mailbox.domain();
    let Some(list) = queue.list_for(domain).filter(|list| !list.has(&name)) else { return name };
    let inner =
        tags::layers(&name).skip(1).filter_map(|it| Mailbox::parse_international(&address(it, domain)).ok());
    let listed = inner.map(|it| queue.mailbox_name(&it)).find(|it| list.has(it));
    listed.unwrap_or(name)
}

/// Returns the name of the mailbox to which the address `name` belongs.
pub fn mailbox_of(view: &View<'_>, owner: &QuarantineOwner, name: &str) -> ServiceResult<String> {
    Ok(match link_of(view, owner, name)? {
        Some(Link::AliasOf(main)) if is_listed(view, owner, &main) => main,
        _ => name.into(),
    })
}

/// Returns the mailbox that the address `name` is linked to, even if that has left the list.
pub fn linked_mailbox(view: &View<'_>, owner: &QuarantineOwner, name: &str) -> ServiceResult<String> {
    Ok(if let Some(Link::AliasOf(main)) = link_of(view, owner, name)? { main } else { name.into() })
}

/// Returns the listed managers of `mailbox`, if it is a group.
pub fn managers_of(
    view: &View<'_>,
    owner: &QuarantineOwner,
    mailbox: &str,
) -> ServiceResult<Option<Vec<String>>> {
    let Some(Link::Group(mut managers)) = link_of(view, owner, mailbox)? else { return Ok(None) };
    managers.retain(|name| is_listed(view, owner, name));
    Ok(Some(managers))
}

/// Lists the names of a mailbox's addresses, its own first.
pub fn names_of(view: &View<'_>, owner: &QuarantineOwner, mailbox: &str) -> ServiceResult<Vec<String>> {
    let prefix = pages(&place::followed(view, owner));
    let link = Link::AliasOf(mailbox.into());
    let text = format!(":{}", to_json(&link));
    let mut names = vec![mailbox.to_owned()];
    for (_, bytes) in view.scan(prefix.as_str(), None).filter(|_| is_listed(view, owner, mailbox)) {
        if memchr::memmem::find(bytes, text.as_bytes()).is_some() {
            let own = decode::<Links>(bytes)?.by_name.into_iter().filter(|(_, it)| *it == link);
            names.extend(own.map(|(name, _)| name).filter(|name| is_listed(view, owner, name)));
        }
    }
    Ok(names)
}

/// Counts the mailboxes of a domain's own list that are neither a further address nor a group.
pub fn count_people(view: &View<'_>, owner: &QuarantineOwner) -> ServiceResult<usize> {
    let Some(list) = view.queue().mailbox_lists().get(&owner.domain) else { return Ok(0) };
    let links = Stored::read(view, owner).links()?;
    let is_person =
        |name: &String| links.mailbox_of(name, &|it| list.has(it)) == name && !links.is_group(name);
    let others = links.by_name.keys().filter(|name| list.has(name) && !is_person(name));
    Ok(list.len() - others.count() - usize::from(list.has("")))
}

/// Counts the further addresses in the list that a domain follows.
pub fn count_further(view: &View<'_>, owner: &QuarantineOwner) -> ServiceResult<usize> {
    let Some(list) = view.queue().list_for(&owner.domain) else { return Ok(0) };
    Ok(Stored::read(view, &place::followed(view, owner))
        .links()?
        .aliases_in(list)
        .values()
        .map(Vec::len)
        .sum())
}

/// Sorts the names of `main` into those that are the same person's in a domain's own list, and the others.
pub fn compare_lists<'a>(
    view: &View<'a>,
    owner: &QuarantineOwner,
    main: &str,
) -> ServiceResult<(Vec<&'a str>, Vec<&'a str>)> {
    let lists = view.queue().mailbox_lists();
    let Some((own, theirs)) = lists.get(&owner.domain).zip(lists.get(main)) else {
        return Ok(Default::default());
    };
    let old = Stored::read(view, owner).links()?;
    let new = Stored::read(view, &QuarantineOwner { domain: main.into(), ..owner.clone() }).links()?;
    let is_common = |name: &&str| {
        let before = old.mailbox_of(name, &|it| own.has(it));
        let [now, of_before] = [*name, before].map(|name| new.mailbox_of(name, &|it| theirs.has(it)));
        own.has(name) && now == of_before && old.is_group(before) == new.is_group(now)
    };
    Ok(theirs.names().partition(is_common))
}

/// A copy of a domain's records, so that the work on them does not hold up the queue.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Stored(BTreeMap<String, Vec<u8>>);

impl Stored {
    /// Copies them.
    pub fn read(view: &View<'_>, owner: &QuarantineOwner) -> Stored {
        let prefix = pages(owner);
        Stored(view.scan(prefix.as_str(), None).map(|(name, bytes)| (name.into(), bytes.into())).collect())
    }

    /// Decodes them.
    pub fn links(&self) -> ServiceResult<Links> {
        self.0.values().try_fold(Links::default(), |mut all, bytes| {
            let mut page = decode::<Links>(bytes)?;
            all.by_name.append(&mut page.by_name);
            Ok(Links { is_whole: all.is_whole || page.is_whole, ..all })
        })
    }

    /// Sorts `links` into records. The names decide where one ends, so a small change rewrites few.
    pub fn of(links: &Links) -> Stored {
        let mut all = BTreeMap::new();
        let mut page = Links::default();
        let mut bytes = 0;
        for (name, link) in &links.by_name {
            if bytes > PAGE.1 || bytes > 0 && crc32fast::hash(name.as_bytes()).is_multiple_of(PAGE.0) {
                all.insert(name.clone(), encode_new(&std::mem::take(&mut page)));
                bytes = 0;
            }
            bytes += encode_new(&(name, link)).len();
            page.by_name.insert(name.clone(), link.clone());
        }
        if *links != Links::default() {
            all.insert(LAST.into(), encode_new(&Links { is_whole: links.is_whole, ..page }));
        }
        Stored(all)
    }

    /// Writes some of the difference to `wanted`, and returns what is stored then.
    ///
    /// # Errors
    /// [`ServiceError::Changed`] if the records are not these any more.
    pub fn approach(
        &self,
        tx: &mut Transaction<'_>,
        owner: &QuarantineOwner,
        wanted: &Stored,
    ) -> ServiceResult<Stored> {
        if Stored::read(tx, owner) != *self {
            return Err(ServiceError::Changed);
        }
        let prefix = pages(owner);
        let mut next = self.clone();
        let mut bytes = 0;
        tx.guard(&prefix);
        for name in BTreeSet::from_iter(self.0.keys().chain(wanted.0.keys())) {
            let value = wanted.0.get(name);
            if value != self.0.get(name) && bytes < WRITTEN_BYTES_MAX {
                bytes += name.len() + value.map_or(0, Vec::len) + 300;
                tx.write(prefix.key(name).as_str(), value.cloned(), None);
                next.0.remove(name);
                next.0.extend(value.map(|it| (name.clone(), it.clone())));
            }
        }
        Ok(next)
    }
}

/// A statement on who has which addresses.
#[derive(Clone, Debug)]
pub enum Description {
    /// What a file or a directory says.
    Source {
        /// Those with several addresses, and the groups.
        addressees: Vec<Addressee>,
        /// All names that it has. Each that no addressee has is a mailbox by itself.
        names: BTreeSet<String>,
        /// True if it describes the whole list.
        is_whole: bool,
    },
    /// An administrator's word on one mailbox.
    ByHand {
        /// The mailbox.
        one: Addressee,
        /// The managers of a group.
        managers: Vec<String>,
        /// True if the addresses that it gains were already this person's.
        is_same_person: bool,
    },
}

/// Tells whether a list has a name.
pub type IsListed<'a> = &'a dyn Fn(&str) -> bool;

/// The consequences of a [`Description`].
#[derive(Debug, Default)]
pub struct Regrouping {
    /// The new links.
    pub links: Links,
    /// The addresses that have passed from one person to another.
    pub reassigned: Vec<String>,
    /// The addresses of groups whose digests lose a reader.
    pub redirected: Vec<String>,
    /// Each mailbox that becomes a further address, with the mailbox that gets its settings.
    pub joined: BTreeMap<String, String>,
    /// The further addresses that enter the list. They bring no settings from an earlier list.
    pub new_aliases: Vec<String>,
}

impl Regrouping {
    /// Words where the address `name` goes.
    pub fn line(&self, name: &str, domain: &str) -> String {
        let [old, new] = [name, self.links.former_mailbox(name)].map(|it| address(it, domain));
        format!("{old} to {}", if old == new { "a mailbox of its own" } else { &new })
    }
}

impl Links {
    fn mailbox_of<'a>(&'a self, name: &'a str, is_listed: IsListed<'_>) -> &'a str {
        match self.by_name.get(name) {
            Some(Link::AliasOf(main)) if is_listed(main) => main,
            _ => name,
        }
    }

    /// Returns the mailbox that `name` is linked to, even if that has left the list.
    pub fn former_mailbox<'a>(&'a self, name: &'a str) -> &'a str {
        if let Some(Link::AliasOf(main)) = self.by_name.get(name) { main } else { name }
    }

    fn is_group(&self, name: &str) -> bool {
        matches!(self.by_name.get(name), Some(Link::Group(_)))
    }

    /// Ends all links from and to `names`, which begin anew. A group stays one, or any member could log in.
    pub fn without(mut self, names: &BTreeSet<&str>) -> Links {
        self.by_name.retain(|name, link| match link {
            Link::AliasOf(main) | Link::Apart { apart_from: main } => {
                !names.contains(&**name) && !names.contains(&**main)
            }
            Link::Group(managers) => {
                managers.retain(|it| !names.contains(&**name) && !names.contains(&**it));
                true
            }
        });
        self
    }

    /// Ends the link of the address `name` to a mailbox.
    pub fn detached(mut self, name: &str) -> Links {
        self.by_name.retain(|it, link| it != name || !matches!(link, Link::AliasOf(_)));
        self
    }

    /// Returns the further addresses of each mailbox that has any.
    pub fn further_addresses(&self) -> BTreeMap<&String, Vec<&String>> {
        let mut all = BTreeMap::<_, Vec<_>>::new();
        for (name, link) in &self.by_name {
            if let Link::AliasOf(main) = link {
                all.entry(main).or_default().push(name);
            }
        }
        all
    }

    /// The same for those that `list` has.
    pub fn aliases_in(&self, list: &MailboxList) -> BTreeMap<String, Vec<String>> {
        let listed = |(main, further): (&String, Vec<&String>)| {
            let further = Vec::from_iter(further.into_iter().filter(|it| list.has(it)).cloned());
            (list.has(main) && !further.is_empty()).then(|| (main.clone(), further))
        };
        self.further_addresses().into_iter().filter_map(listed).collect()
    }

    /// Makes each address a mailbox by itself. Each address of a group stays one, without managers.
    pub fn parted(&self) -> Links {
        let groups = self.by_name.keys().filter(|name| self.is_group(self.former_mailbox(name)));
        Links { is_whole: false, by_name: groups.map(|it| (it.clone(), Link::Group(Vec::new()))).collect() }
    }

    /// Merges the records of two sides of a divided fleet. A link needs both; a group stays one.
    pub(super) fn join(ours: &mut Links, theirs: &mut Links) -> Links {
        let merged = |(name, link): (&String, &Link)| {
            let link = match (ours.by_name.get(name), theirs.by_name.get(name)) {
                (Some(Link::Group(a)), Some(Link::Group(b))) => {
                    Link::Group(a.iter().filter(|it| b.contains(it)).cloned().collect())
                }
                (a, b) if a == b || matches!(link, Link::Group(_)) => link.clone(),
                _ => return None,
            };
            Some((name.clone(), link))
        };
        let by_name = ours.by_name.iter().chain(&theirs.by_name).filter_map(merged).collect();
        Links { is_whole: ours.is_whole || theirs.is_whole, by_name }
    }

    /// Takes `names` out of all groups' managers. Returns the addresses of the groups that lose one.
    pub fn dismiss(&mut self, names: &[String]) -> Vec<String> {
        let names = BTreeSet::from_iter(names);
        let mut groups = BTreeSet::new();
        for (name, link) in &mut self.by_name {
            if let Link::Group(managers) = link
                && managers.iter().any(|it| names.contains(it))
            {
                managers.retain(|it| !names.contains(it));
                groups.insert(name.clone());
            }
        }
        self.by_name.keys().filter(|name| groups.contains(self.former_mailbox(name))).cloned().collect()
    }

    fn described(&self, description: &Description, stays_apart: &dyn Fn(&str, &str) -> bool) -> Links {
        let mut new = self.clone();
        let (all, managers) = match description {
            Description::Source { addressees, names, is_whole } => {
                new.is_whole |= is_whole;
                let aliases = BTreeSet::from_iter(addressees.iter().flat_map(|it| &it.aliases));
                // Few sources know groups, so only an administrator ends one.
                new.by_name.retain(|name, link| match link {
                    Link::AliasOf(main) | Link::Apart { apart_from: main } => {
                        !names.contains(name) && !aliases.contains(main)
                    }
                    Link::Group(_) => true,
                });
                (&addressees[..], None)
            }
            Description::ByHand { one, managers, .. } => {
                let is_named = |name: &String| one.names().any(|it| it == name);
                new.by_name.retain(|name, link| {
                    !is_named(name) && !matches!(link, Link::AliasOf(main) if is_named(main))
                });
                (std::slice::from_ref(one), Some(managers))
            }
        };
        for Addressee { name, aliases, is_group } in all {
            for alias in aliases {
                if stays_apart(alias, name) {
                    new.by_name.entry(alias.clone()).or_insert(Link::Apart { apart_from: name.clone() });
                } else {
                    new.by_name.insert(alias.clone(), Link::AliasOf(name.clone()));
                }
            }
            if *is_group && !new.is_group(name) {
                new.by_name.insert(name.clone(), Link::Group(managers.cloned().unwrap_or_default()));
            }
        }
        new
    }

    /// Applies `description` to the links of a list that gains the names `added` with it.
    pub fn regroup(
        &self,
        description: &Description,
        (is_listed, added): (IsListed<'_>, &BTreeSet<String>),
        stays_apart: &dyn Fn(&str, &str) -> bool,
    ) -> Regrouping {
        let may_be_own = match description {
            // Until a source has described everybody, a mailbox by itself may be anybody's further address.
            Description::Source { .. } => !self.is_whole,
            Description::ByHand { is_same_person, .. } => *is_same_person,
        };
        let is_own = |name: &str, main: &str| {
            may_be_own
                || matches!(self.by_name.get(name), Some(Link::Apart { apart_from }) if apart_from == main)
        };
        // An address that begins anew brings no settings, and a mailbox that changes its main address keeps them.
        let stays_apart = |name: &str, main: &str| {
            is_own(name, main)
                && !added.contains(main)
                && self.former_mailbox(main) != name
                && stays_apart(name, main)
        };
        let mut links = self.described(description, &stays_apart);
        let mut reassigned = Vec::new();
        let mut redirected = Vec::new();
        let mut joined = BTreeMap::new();
        let mut older = BTreeMap::<&str, BTreeSet<&str>>::new();
        let linked = BTreeSet::from_iter(self.by_name.keys().chain(links.by_name.keys()));
        let kept =
            Vec::from_iter(linked.into_iter().filter(|name| is_listed(name) && !added.contains(*name)));
        for name in &kept {
            older.entry(links.mailbox_of(name, is_listed)).or_default().insert(self.former_mailbox(name));
        }
        for name in kept {
            let before = self.former_mailbox(name);
            let now = links.mailbox_of(name, is_listed);
            let is_same_person = match now == name {
                true => before == name || is_listed(before) && links.mailbox_of(before, is_listed) == now,
                // A new name that takes over one mailbox with all its addresses is that person's.
                false if added.contains(now) => {
                    older[now].len() == 1 && (before == name || links.former_mailbox(before) == now)
                }
                false => before == self.former_mailbox(now),
            };
            if !is_same_person && (before != name || !is_own(name, now)) {
                reassigned.push(name.clone());
            } else if before == name && now != name {
                joined.insert(name.clone(), now.to_owned());
            }
            let loses_readers = match (self.by_name.get(now), links.by_name.get(now)) {
                (Some(Link::Group(old)), Some(Link::Group(new))) => old.iter().any(|it| !new.contains(it)),
                _ => true,
            };
            if links.is_group(now) && (before != now || loses_readers) {
                redirected.push(name.clone());
            }
        }
        redirected.extend(links.dismiss(&reassigned));
        let new_aliases = added.iter().filter(|name| links.former_mailbox(name) != *name).cloned().collect();
        Regrouping { links, reassigned, redirected, joined, new_aliases }
    }
}
