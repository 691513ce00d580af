//! Pure. Allowed and blocked senders, of a domain, of one mailbox, or of a reseller.
//!
//! Only the entries whose sender matches are decoded.
//!
//! | an entry that names | blocks | allows, unless another blocks |
//! | --- | --- | --- |
//! | the author | always | if SPF or DKIM passes for its domain, or from the entry's networks |
//! | another address in From | always | never |
//! | the envelope sender's address | always | if SPF passes, or from the entry's networks |
//! | the envelope sender's domain | always | the same, for a mailing list only |
//! | a mailing list's address | always | the same |
//! | the client's network | always | always |
//!
//! Up to 20 addresses of From are checked. A mailing list is known by `List-Id` or `List-Post`, and
//! `staff@` is the address of one that sends as `staff-bounces@`.
//!
//! A release that allows its sender adds the client's /24, or /48 in IPv6. A user might do that
//! with a forgery. So in a domain with any of the protections, users' networks do not count for
//! mail that is forged or claims an own domain without proof. Users' allowances never count for
//! impersonation.

use std::collections::BTreeMap;
use std::net::IpAddr;

use holdfast_authentication::author::is_within;
use holdfast_core::queue::quarantine::QuarantineOwner;
use holdfast_core::queue::tables::mailboxes;
use holdfast_core::smtp::address::{Mailbox, is_host_name};

use super::packed_senders;
use super::place::{self, segment};
pub use super::sender_entry::{SenderAction, SenderEntry};
use holdfast_base::config::network::Network;

use super::settings::UserRights;
use crate::addresses;
use crate::error::{ServiceError, ServiceResult};
use crate::kind::Kind;
use crate::pasted;
use crate::record::Prefix;
use crate::reseller::Reseller;
use crate::transaction::Transaction;
use crate::view::View;

/// Most entries of one list.
pub const LIST_MAX: usize = 500;
/// Most entries of all lists of one customer.
const CUSTOMER_MAX: usize = 20_000;
/// Most labels of a listed domain.
const LABELS_MAX: usize = 8;

/// Returns the list of a mailbox, or of the whole domain.
pub fn list(owner: &QuarantineOwner, mailbox: Option<&str>) -> Prefix<SenderEntry> {
    Prefix::new(Kind::Sender, &format!("{}/{}/{}/", owner.customer, owner.domain, segment(mailbox)))
}

/// Reads up to `max` entries of a domain's mailboxes whose sender `is_meant` accepts, blocks first.
///
/// Each comes with the part of its key that stands for its mailbox.
pub fn of_mailboxes(
    view: &View<'_>,
    owner: &QuarantineOwner,
    is_meant: &dyn Fn(&str) -> bool,
    max: usize,
) -> ServiceResult<Vec<(String, SenderEntry)>> {
    let prefix = place::prefix::<()>(Kind::Sender, owner);
    let mut found = Vec::new();
    for (parts, stored) in packed_senders::scan(view, prefix.as_str()) {
        let key = parts.concat();
        if let Some((mailbox, sender)) = key.split_once('/')
            && mailbox != segment(None)
            && is_meant(sender)
        {
            found.push((mailbox.to_owned(), stored));
        }
    }
    found.sort_by_key(|(_, stored)| stored.allows());
    found.into_iter().take(max).map(|(mailbox, stored)| Ok((mailbox, stored.entry()?))).collect()
}

/// Gives such entries the names of their mailboxes. One that `names` lacks gets an empty name.
pub fn with_mailboxes<'n>(
    entries: Vec<(String, SenderEntry)>,
    names: impl Iterator<Item = &'n str>,
) -> Vec<(String, SenderEntry)> {
    let names = BTreeMap::from_iter(names.map(|name| (segment(Some(name)), name)));
    entries
        .into_iter()
        .map(|(key, entry)| (names.get(&key).copied().unwrap_or_default().into(), entry))
        .collect()
}

/// Returns an address as entries spell it.
pub fn spelling(address: &Mailbox) -> String {
    mailboxes::address(&mailboxes::name(address.local()), address.domain())
}

/// Returns the entry for just this address, whatever its domain; `None` if it would be a pattern.
pub fn exactly(address: &str) -> Option<String> {
    Mailbox::parse_international(address).ok().map(|it| spelling(&it)).filter(|it| !it.contains('*'))
}

/// Returns the address of the mailing list whose posts have the envelope sender `sender`.
pub fn list_address(sender: &str) -> Option<String> {
    let (local, domain) = sender.rsplit_once('@')?;
    let local = local.split('+').next()?;
    let name = ["-bounces", "-bounce", "-owner", "-request"].iter().find_map(|it| local.strip_suffix(it));
    let name = name.or(local.strip_prefix("owner-")).or(local.split("-return-").next())?;
    Some(format!("{name}@{domain}"))
}

/// Reads a network that is no wider than /16, or /32 in IPv6.
pub fn narrow_network(typed: &str) -> Option<Network> {
    let network = Network::parse(typed.trim().trim_matches(['[', ']']))?;
    let (first, bits) = network.prefix();
    (bits >= if first.is_ipv4() { 16 } else { 32 }).then_some(network)
}

/// Reads a sender as people paste it, also as `@example.org` or `*@example.org`.
pub fn parse(typed: &str) -> Option<String> {
    if let Some(network) = narrow_network(typed) {
        return Some(if typed.contains('/') { network.cidr() } else { network.prefix().0.to_string() });
    }
    let pasted = pasted::address(typed);
    let text = pasted.trim_start_matches(['*', '@', '.']);
    let is_address = text.contains('@');
    let address = if is_address { pasted.to_string() } else { format!("x@{}", pasted::name(text)) };
    let mailbox = Mailbox::parse_international(&address).ok().filter(|it| is_host_name(it.domain()))?;
    // The wildcards of other programs would match nothing here.
    let local = mailbox.local();
    let is_other_pattern = local.contains('?') || local.starts_with('^') || local.ends_with('%');
    let fits = (2..=LABELS_MAX).contains(&mailbox.domain().split('.').count()) && !is_other_pattern;
    fits.then(|| if is_address { spelling(&mailbox) } else { mailbox.domain().into() })
}

/// Adds `entries` to a list, or replaces those of the same senders.
pub fn put(
    tx: &mut Transaction<'_>,
    owner: &QuarantineOwner,
    mailbox: Option<&str>,
    entries: &[SenderEntry],
) -> ServiceResult<()> {
    let list = list(owner, mailbox);
    let entries = BTreeMap::from_iter(entries.iter().map(|it| (&it.sender, it)));
    tx.guard(&list);
    let present = packed_senders::names(tx, &list);
    let more = entries.keys().filter(|sender| present.binary_search(&sender.as_str()).is_err()).count();
    if present.len() + more > LIST_MAX {
        return Err(ServiceError::Refused(format!("A list can have {LIST_MAX} senders. Remove some first.")));
    }
    place::check_addition(tx, Kind::Sender, owner, (more, CUSTOMER_MAX), "allowed and blocked senders")?;
    entries.into_iter().try_for_each(|(sender, entry)| packed_senders::put(tx, &list.key(sender), entry))
}

/// The sender of a message, as the lists see it.
#[derive(Default)]
pub struct Origin<'a> {
    /// The envelope sender.
    pub sender: Option<&'a Mailbox>,
    /// True if SPF passes for it.
    pub passes_spf: bool,
    /// True if the header names a mailing list.
    pub is_list: bool,
    /// The address in From.
    pub author: Option<&'a Mailbox>,
    /// True if SPF or DKIM passes for its domain.
    pub is_authenticated: bool,
    /// True if the address in From is known to be forged.
    pub is_forged: bool,
    /// True if the sender poses as somebody whom the recipient's domain knows.
    pub is_impostor: bool,
    /// All addresses in From.
    pub named: &'a [Mailbox],
    /// The client's address.
    pub client: Option<IpAddr>,
}

/// An entry that blocks or allows a message, and its list.
pub struct Match {
    /// The list's domain.
    pub domain: String,
    /// True if it is the list of the mailbox, and not that of the whole domain.
    pub is_of_mailbox: bool,
    /// The entry.
    pub entry: SenderEntry,
}

/// True if the entry `name` covers an address in its [`spelling`].
fn covers(name: &str, address: &str) -> bool {
    let Some((start, rest)) = name.split_once('*') else {
        return name == address
            || address.rsplit_once('@').is_some_and(|(_, domain)| is_within(domain, name));
    };
    let (middle, end) = rest.rsplit_once('*').unwrap_or(("", rest));
    let within = address.strip_prefix(start).and_then(|it| it.strip_suffix(end));
    within
        .and_then(|it| middle.split('*').try_fold(it, |left, part| Some(left.split_once(part)?.1)))
        .is_some()
}

/// Applies the lists of an address's mailbox and of its domain. An alias adds those of its main domain.
///
/// The reseller's list counts unless a domain's list names the sender.
pub fn matches(
    view: &View<'_>,
    owner: &QuarantineOwner,
    mailbox: &str,
    origin: &Origin<'_>,
) -> ServiceResult<Vec<Match>> {
    let [sender, author] = [origin.sender, origin.author].map(|it| it.map(spelling));
    let of_list = sender.as_deref().filter(|_| origin.is_list).and_then(list_address);
    let named = Vec::from_iter(origin.named.iter().map(spelling));
    let has_client = |network: &str| {
        Network::parse(network).zip(origin.client).is_some_and(|(it, client)| it.contains(client))
    };
    let mailbox = &*addresses::mailbox_of(view, owner, mailbox)?;
    let here = owner;
    let main = Some(place::followed(view, owner)).filter(|main| main != owner);
    let mut found = Vec::new();
    let of_reseller = Reseller::senders_of(view, owner)?;
    let mut is_named = false;
    let own = main.iter().chain([owner]).flat_map(|it| [(it, false), (it, true)]);
    for (owner, is_of_mailbox) in own.chain(of_reseller.iter().map(|it| (it, false))) {
        if is_named && Some(owner) == of_reseller.as_ref() {
            break;
        }
        let list = list(owner, is_of_mailbox.then_some(mailbox));
        for name in packed_senders::names(view, &list) {
            let is_covered = |address: &String| covers(name, address);
            let is_author = author.iter().any(is_covered);
            let is_sender = sender.iter().chain(&of_list).any(is_covered);
            if !(is_author || is_sender || named.iter().any(is_covered) || has_client(name)) {
                continue;
            }
            let Some(entry) = packed_senders::get(view, &list.key(name))? else { continue };
            is_named |= !is_of_mailbox;
            if entry.by_user == Some(true) && !UserRights::of(view, here, false, mailbox)?.senders {
                continue;
            }
            // A user cannot tell a forger's network from that of the real sender.
            let trusts_networks = !(origin.is_forged && entry.by_user == Some(true));
            let is_near = trusts_networks && entry.networks().any(|network| has_client(network));
            let allows = has_client(name)
                || is_author && (origin.is_authenticated || is_near)
                || is_sender && (origin.is_list || name.contains('@')) && (origin.passes_spf || is_near);
            if entry.blocks() || allows && !(origin.is_impostor && entry.by_user == Some(true)) {
                found.push(Match { domain: owner.domain.clone(), is_of_mailbox, entry });
            }
        }
    }
    Ok(found)
}

/// The allowance with which the filter would take a message that it has refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Remedy {
    /// That of its author.
    Author,
    /// That of its mailing list.
    List,
    /// That of its author, with the client's network.
    Network,
    /// The same, against the DMARC policy of the author's domain.
    Forged,
    /// None would do.
    None,
}

impl Remedy {
    /// Returns its word in the journal.
    pub fn word(self) -> &'static str {
        ["author", "list", "network", "forged", "none"][self as usize]
    }

    /// Reads that word.
    pub fn parse(word: &str) -> Option<Remedy> {
        [Self::Author, Self::List, Self::Network, Self::Forged, Self::None]
            .into_iter()
            .find(|it| it.word() == word)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_star_stands_for_any_text_before_the_at_sign() {
        for (name, expected) in [
            ("no*@a.example", true),
            ("*-re*ly*@a.example", true),
            ("*x*@a.example", false),
            ("no*@example", false),
            ("no-reply*y@a.example", false),
        ] {
            assert_eq!(covers(name, "no-reply@a.example"), expected, "{name}");
        }
    }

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
        for typed in [
            "",
            "*",
            "com",
            "ann@",
            "ann@[192.0.2.1]",
            "two words",
            "192.0.2",
            "192.0.2.*",
            "10.0.0.0/8",
            "a@*.example",
            "news?@lab.example",
            "^news.*@lab.example",
            "%@lab.example",
        ] {
            assert_eq!(parse(typed), None, "{typed}");
        }
    }
}
