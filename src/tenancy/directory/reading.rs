//! Pure. Sorts a directory's values into the lists that it feeds.

use std::collections::{BTreeMap, BTreeSet};

use holdfast_core::text::thousands;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::import::address::{ListEntry, shown};
use crate::import::addressee::Addressee;
use crate::mailboxes::CUSTOMER_MAILBOXES_MAX;

/// Malformed values that are named.
const EXAMPLES_MAX: usize = 5;

/// Each domain whose addresses count, with the domain whose list gets them: itself, or its main domain.
pub type Targets = BTreeMap<String, String>;

/// The counts of one reading.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ReadingCounts {
    /// People, groups and other objects that were read.
    pub entries: usize,
    /// Different addresses of the directory's domains.
    pub addresses: usize,
    /// Skipped addresses of other domains.
    pub foreign: usize,
    /// Skipped values that are no address.
    pub malformed: usize,
    /// The first five of those.
    pub malformed_examples: Vec<String>,
    /// Addresses that an earlier object had too.
    pub repeated: usize,
    /// True if Microsoft 365 did not let us read the mail contacts, for lack of `OrgContact.Read.All`.
    #[serde(default)]
    pub lacks_contacts: bool,
}

/// The result of one whole reading.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Reading {
    /// The names, by the domain of their list.
    pub names: BTreeMap<String, BTreeSet<String>>,
    /// Those with several addresses, the groups, and each name that is repeated, likewise.
    #[serde(default)]
    pub addressees: BTreeMap<String, Vec<Addressee>>,
    /// The counts.
    pub counts: ReadingCounts,
    /// True if Microsoft refused the newest key and took the one before.
    pub used_old_key: bool,
}

/// True for a proxy address of another kind than mail, such as `sip:…` or `X500:…`.
fn is_other_kind(value: &str) -> bool {
    value.trim().split_once(':').is_some_and(|(kind, _)| {
        kind.bytes().all(|it| it.is_ascii_alphanumeric())
            && !["smtp", "mailto"].iter().any(|it| kind.eq_ignore_ascii_case(it))
    })
}

impl Reading {
    /// Adds the values of one object. Its main address is the one marked `SMTP:`, or else the first.
    ///
    /// # Errors
    /// If that makes too many addresses.
    pub fn add(
        &mut self,
        targets: &Targets,
        values: impl Iterator<Item = String>,
        is_group: bool,
    ) -> Result<(), String> {
        let counts = &mut self.counts;
        let mut entries = Vec::new();
        let mut values = Vec::from_iter(values);
        values.sort_by_key(|value| !value.starts_with("SMTP:"));
        counts.entries += 1;
        for value in values.into_iter().filter(|value| !is_other_kind(value)) {
            // A catch-all is a person's decision.
            match ListEntry::parse(&value).ok().filter(|entry| !entry.name.is_empty()) {
                Some(ListEntry { domain, name }) => {
                    entries.extend([(targets.get(&domain).ok_or(domain), name)])
                }
                None => {
                    counts.malformed += 1;
                    counts
                        .malformed_examples
                        .extend((counts.malformed <= EXAMPLES_MAX).then(|| shown(&value)));
                }
            }
        }
        let mut seen = BTreeSet::new();
        let mut own = BTreeMap::<&String, Vec<String>>::new();
        for (target, name) in entries.into_iter().filter(|it| seen.insert(it.clone())) {
            let Ok(domain) = target else {
                counts.foreign += 1;
                continue;
            };
            if self.names.entry(domain.clone()).or_default().insert(name.clone()) {
                counts.addresses += 1;
            } else {
                counts.repeated += 1;
                self.addressees
                    .entry(domain.clone())
                    .or_default()
                    .extend(Addressee::new([name.clone()].into_iter(), false));
            }
            own.entry(domain).or_default().push(name);
        }
        for (domain, names) in own.into_iter().filter(|(_, names)| is_group || names.len() > 1) {
            self.addressees
                .entry(domain.clone())
                .or_default()
                .extend(Addressee::new(names.into_iter(), is_group));
        }
        (counts.addresses <= CUSTOMER_MAILBOXES_MAX).ok_or_else(|| {
            format!(
                "The directory has more than {} addresses. Ask support.",
                thousands(CUSTOMER_MAILBOXES_MAX as u64)
            )
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_are_sorted_and_counted_and_bounded() {
        let targets = Targets::from(["a.example", "alias.example"].map(|it| (it.into(), "a.example".into())));
        let mut reading = Reading::default();
        for values in [
            "Ann@A.example|SMTP:ann@a.example|smtp:ann@alias.example|smtp:nurse@alias.example|sip:phone@a.example|X500:/o=a",
            "ann@a.example|ann@other.example|*@a.example|@a.example|no address",
        ] {
            reading.add(&targets, values.split('|').map(String::from), false).unwrap();
        }
        assert_eq!(Vec::from_iter(&reading.names["a.example"]), ["ann", "nurse"]);
        let [ann] = &Addressee::tidy(reading.addressees["a.example"].clone())[..] else { panic!() };
        assert_eq!(Vec::from_iter(ann.names()), ["ann", "nurse"]);
        let ReadingCounts { entries, addresses, foreign, malformed, repeated, .. } = reading.counts;
        assert_eq!([entries, addresses, foreign, malformed, repeated], [2, 2, 1, 3, 1]);
        reading.counts.addresses = CUSTOMER_MAILBOXES_MAX;
        assert!(reading.add(&targets, ["bob@a.example".into()].into_iter(), false).is_err());
    }
}
