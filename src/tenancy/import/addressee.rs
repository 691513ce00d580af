//! Pure. A person or a group with all its addresses, as a file or a directory describes it.
//!
//! Whoever has one of these addresses sees the quarantine of all. In doubt, none are joined.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

/// Most further addresses of one mailbox. Any more are mailboxes by themselves.
pub const ALIASES_MAX: usize = 400;

/// The LDAP object classes of groups, in lower case.
const GROUP_CLASSES: [&str; 9] = [
    "group",
    "groupofnames",
    "groupofuniquenames",
    "groupofurls",
    "mailgroup",
    "msexchdynamicdistributionlist",
    "nismailalias",
    "posixgroup",
    "zimbradistributionlist",
];

/// One person or group. All names are of one domain's list.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Addressee {
    /// The name of the main address.
    pub name: String,
    /// The names of the further addresses.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub aliases: BTreeSet<String>,
    /// True if several people get its mail.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_group: bool,
}

/// True for an LDAP object class, or an Exchange recipient type, of groups.
pub fn is_group_class(class: &str) -> bool {
    let class = class.trim().to_ascii_lowercase();
    GROUP_CLASSES.contains(&&*class)
        || ["distributiongroup", "securitygroup", "groupmailbox"].iter().any(|end| class.ends_with(end))
}

impl Addressee {
    /// Makes one of `names`, the main one first. The catch-all belongs to nobody.
    pub fn new(names: impl Iterator<Item = String>, is_group: bool) -> Option<Addressee> {
        let mut names = names.filter(|name| !name.is_empty());
        let name = names.next()?;
        Some(Addressee { aliases: names.filter(|it| *it != name).collect(), name, is_group })
    }

    /// Lists its names, the main one first.
    pub fn names(&self) -> impl Iterator<Item = &String> {
        std::iter::once(&self.name).chain(&self.aliases)
    }

    /// Joins repeated entries, and drops plain mailboxes. An address that several claim is nobody's alias.
    pub fn tidy(all: Vec<Addressee>) -> Vec<Addressee> {
        let mut by_name = BTreeMap::<String, Addressee>::new();
        for Addressee { name, mut aliases, is_group } in all {
            let known = by_name.entry(name.clone()).or_insert(Addressee { name, ..Addressee::default() });
            known.aliases.append(&mut aliases);
            known.is_group |= is_group;
        }
        let mut claims = BTreeMap::<String, usize>::new();
        for name in by_name.values().flat_map(Addressee::names) {
            *claims.entry(name.clone()).or_default() += 1;
        }
        let own = |it: Addressee| Addressee {
            aliases: it.aliases.into_iter().filter(|name| claims[name] == 1).take(ALIASES_MAX).collect(),
            ..it
        };
        by_name.into_values().map(own).filter(|it| it.is_group || !it.aliases.is_empty()).collect()
    }
}
