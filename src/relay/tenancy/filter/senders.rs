//! Pure. Allowed and blocked senders, of a domain or of one mailbox.
//!
//! Each entry is a record, so a message costs a few lookups, however long the lists are.
//!
//! | an entry that | counts for | if |
//! | --- | --- | --- |
//! | blocks | the envelope sender and From | always, and before any allowance |
//! | allows | From | SPF or DKIM passes for its domain, or the client is in the entry's network |

use std::collections::BTreeMap;
use std::net::IpAddr;

use holdfast_core::queue::quarantine::Holder;
use holdfast_core::queue::tables::mailboxes;
use holdfast_core::smtp::address::Mailbox;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::place::{self, segment};
use crate::config::network::Network;
use crate::tenancy::error::{ServiceError, ServiceResult};
use crate::tenancy::kind::Kind;
use crate::tenancy::pasted;
use crate::tenancy::record::Prefix;
use crate::tenancy::timestamp::Timestamp;
use crate::tenancy::transaction::Transaction;
use crate::tenancy::view::View;

/// Most entries of one list.
pub const LIST_MAX: usize = 500;
/// Most entries of all lists of one customer.
const CUSTOMER_MAX: usize = 20_000;
/// Most labels of a listed domain, which bounds the lookups for a sender.
const LABELS_MAX: usize = 8;

/// What an entry does.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum SenderAction {
    /// Delivers its mail whatever the score, unless that has a virus.
    #[serde(alias = "allowed")]
    Allow,
    /// Refuses its mail.
    #[serde(alias = "blocked")]
    Block,
}

/// An allowed or blocked sender.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct SenderEntry {
    /// An address, or a domain with its subdomains.
    pub sender: String,
    /// What it does.
    pub action: SenderAction,
    /// The network from which an allowed sender needs neither SPF nor DKIM.
    pub network: Option<String>,
    /// The time of its last change.
    pub changed_at: Timestamp,
}

/// Returns the list of a mailbox, or of the whole domain.
pub fn list(holder: &Holder, mailbox: Option<&str>) -> Prefix<SenderEntry> {
    Prefix::new(Kind::Sender, &format!("{}/{}/{}/", holder.customer, holder.domain, segment(mailbox)))
}

/// Returns an address as entries spell it.
pub fn spelling(address: &Mailbox) -> String {
    mailboxes::address(&mailboxes::name(address.local()), address.domain())
}

/// Reads an address or a domain as people paste it, also as `@example.org` or `*@example.org`.
pub fn parse(typed: &str) -> Option<String> {
    let pasted = pasted::address(typed);
    let text = pasted.trim_start_matches(['*', '@', '.']);
    let is_address = text.contains('@');
    let address = if is_address { pasted.to_string() } else { format!("x@{}", pasted::name(text)) };
    let mailbox = Mailbox::parse_international(&address).ok().filter(|it| !it.domain().starts_with('['))?;
    let fits = (2..=LABELS_MAX).contains(&mailbox.domain().split('.').count());
    fits.then(|| if is_address { spelling(&mailbox) } else { mailbox.domain().into() })
}

/// Adds `entries` to a list, or replaces those of the same senders.
pub fn put(
    tx: &mut Transaction<'_>,
    holder: &Holder,
    mailbox: Option<&str>,
    entries: &[SenderEntry],
) -> ServiceResult<()> {
    let (list, entries) =
        (list(holder, mailbox), BTreeMap::from_iter(entries.iter().map(|it| (&it.sender, it))));
    tx.guard(&list);
    let present = tx.names(&list);
    let more = entries.keys().filter(|sender| present.binary_search(sender).is_err()).count();
    if present.len() + more > LIST_MAX {
        return Err(ServiceError::Refused(format!("A list can have {LIST_MAX} senders. Remove some first.")));
    }
    place::check_quota(tx, Kind::Sender, holder, (more, CUSTOMER_MAX), "allowed and blocked senders")?;
    entries.into_iter().try_for_each(|(sender, entry)| tx.put(&list.key(sender), entry))
}

/// Returns the entries of a mailbox and of its domain that name `address`. An alias adds those of its main domain.
pub fn naming(
    view: &View<'_>,
    holder: &Holder,
    mailbox: &str,
    address: &Mailbox,
) -> ServiceResult<Vec<SenderEntry>> {
    let (whole, domain, mut found) = (spelling(address), address.domain(), Vec::new());
    let main = Some(place::followed(view, holder)).filter(|main| main != holder);
    for list in main.iter().chain([holder]).flat_map(|it| [list(it, None), list(it, Some(mailbox))]) {
        let parents = domain.rmatch_indices('.').take(LABELS_MAX).skip(1).map(|(at, _)| &domain[at + 1..]);
        for name in [&whole, domain].into_iter().chain(parents) {
            found.extend(view.get(&list.key(name))?);
        }
    }
    Ok(found)
}

impl SenderEntry {
    /// True if it blocks.
    pub fn blocks(&self) -> bool {
        self.action == SenderAction::Block
    }

    /// True if it allows a message whose From it names.
    pub fn allows(&self, is_authenticated: bool, client: Option<IpAddr>) -> bool {
        let network = self.network.as_deref().and_then(Network::parse);
        !self.blocks()
            && (is_authenticated || network.zip(client).is_some_and(|(it, client)| it.contains(client)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn senders_are_read_as_people_write_them() {
        for typed in
            ["Lab.Example", "@lab.example", "*@lab.example", "*.lab.example", " https://lab.example/x "]
        {
            assert_eq!(parse(typed).as_deref(), Some("lab.example"), "{typed}");
        }
        for typed in
            ["Ann@Lab.example", "Ann Lee <ann@lab.example>", "mailto:ann@lab.example", "\"ann\"@lab.example"]
        {
            assert_eq!(parse(typed).as_deref(), Some("ann@lab.example"), "{typed}");
        }
        for typed in ["", "*", "com", "ann@", "ann@[192.0.2.1]", "two words"] {
            assert_eq!(parse(typed), None, "{typed}");
        }
    }
}
