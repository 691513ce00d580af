//! Pure. Who may send what to whom: relaying only for routed domains and listed networks.

use std::net::IpAddr;
use std::sync::Arc;

use crate::queue::tables::mailboxes::MailboxLookup;

/// A network in CIDR notation.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Network {
    base: u128,
    mask: u128,
    v6: bool,
}

fn bits(address: IpAddr) -> (u128, bool) {
    match address {
        IpAddr::V4(v4) => ((v4.to_bits() as u128) << 96, false),
        IpAddr::V6(v6) => match v6.to_ipv4_mapped() {
            Some(v4) => ((v4.to_bits() as u128) << 96, false),
            None => (v6.to_bits(), true),
        },
    }
}

impl Network {
    /// Reads `127.0.0.0/8`, `::1/128` or a single address. Bits below the mask must be zero, as they are a typing error
    /// otherwise.
    pub fn parse(text: &str) -> Option<Network> {
        let (address, length) = match text.split_once('/') {
            Some((address, length)) => (address.parse().ok()?, Some(length.parse::<u32>().ok()?)),
            None => (text.parse().ok()?, None),
        };
        let (base, v6) = bits(address);
        let longest = if v6 { 128 } else { 32 };
        let length = length.unwrap_or(longest);
        if length > longest {
            return None;
        }
        let mask = if length == 0 { 0 } else { u128::MAX << (128 - length) };
        (base & !mask == 0).then_some(Network { base, mask, v6 })
    }

    /// Whether the address is in it.
    pub fn contains(&self, address: IpAddr) -> bool {
        let (address, v6) = bits(address);
        v6 == self.v6 && address & self.mask == self.base
    }
}

/// By what right a recipient is taken.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum RelayRight {
    /// Its domain has a route.
    Route,
    /// It has none, and may go anywhere: the client is of a listed network, or the recipient is our postmaster.
    Anywhere,
}

/// Why a recipient is not taken.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum RejectReason {
    /// 550 5.7.1: its domain has no route, and the client is not of a listed network.
    Relaying,
    /// 550 5.1.1: the list of its domain lacks it.
    NoMailbox,
    /// 554 5.7.1: a block list has the client, for this reason.
    Blocked(Arc<str>),
    /// 450 4.7.1: the client is a stranger, and is to come again later.
    Greylisted,
    /// 451 4.3.0: this node was away, or knows of no route or of no such mailbox, and may not know all yet.
    RoutesIncomplete,
    /// 452 4.3.1: the queue has room left for others than strangers alone.
    Full,
}

impl RejectReason {
    /// Whether the recipient may be taken later.
    pub fn is_temporary(&self) -> bool {
        matches!(self, RejectReason::Greylisted | RejectReason::RoutesIncomplete | RejectReason::Full)
    }
}

/// What is known of a recipient's domain.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct DomainFacts {
    /// Whether it has a route of its own. The route `*` is for listed networks only, since with it alone everybody could send everywhere.
    pub is_routed: bool,
    /// What its list of mailboxes says of the recipient.
    pub listing: MailboxLookup,
    /// Whether there can be no route and no mailbox that this node does not know.
    pub is_all: bool,
}

/// By what right a recipient is taken from a client, who may send anywhere or not.
///
/// # Errors
/// Why it is not.
pub fn recipient(may_relay: bool, known: DomainFacts) -> Result<RelayRight, RejectReason> {
    let refusal = |why| if known.is_all { why } else { RejectReason::RoutesIncomplete };
    let right = if known.is_routed {
        RelayRight::Route
    } else if may_relay {
        RelayRight::Anywhere
    } else {
        return Err(refusal(RejectReason::Relaying));
    };
    match known.listing {
        // Without a route its mail goes to its MX, who knows better.
        MailboxLookup::Missing if known.is_routed => Err(refusal(RejectReason::NoMailbox)),
        _ => Ok(right),
    }
}

/// Whether a local part names a way to somewhere else, as old mail systems take it: `user%elsewhere`, `elsewhere!user`, `"user@elsewhere"`. A customer's
/// server that trusts us might follow it, so strangers may not say it (as Postfix has it, `allow_untrusted_routing`).
pub fn has_embedded_route(local: &str) -> bool {
    local.contains(['%', '!', '@'])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn networks() {
        let network = Network::parse("10.1.0.0/16").unwrap();
        assert!(network.contains("10.1.255.1".parse().unwrap()));
        assert!(network.contains("::ffff:10.1.0.1".parse().unwrap()), "a mapped address is the same address");
        assert!(!network.contains("10.2.0.1".parse().unwrap()));
        assert!(!network.contains("::1".parse().unwrap()));
        assert!(Network::parse("0.0.0.0/0").unwrap().contains("8.8.8.8".parse().unwrap()));
        for bad in ["10.1.0.0/33", "10.1.2.3/16", "x", "10.0.0.0/8/8"] {
            assert_eq!(Network::parse(bad), None, "{bad}");
        }
    }

    #[test]
    fn ways_to_somewhere_else() {
        let elsewhere = ["v%e.example", "e.example!v", "\"v@e.example\"", "a%b%c"];
        assert!(elsewhere.iter().all(|local| has_embedded_route(local)));
        let here = ["v", "v+tag", "prvs=123=v", "SRS0=a=b=e.example=v", "\"a b\""];
        assert!(!here.iter().any(|local| has_embedded_route(local)));
    }

    #[test]
    fn no_relaying_for_strangers() {
        let known = |is_routed, is_all| DomainFacts { is_routed, is_all, listing: MailboxLookup::None };
        assert_eq!(recipient(false, known(false, true)), Err(RejectReason::Relaying));
        assert_eq!(
            recipient(false, known(false, false)),
            Err(RejectReason::RoutesIncomplete),
            "there may be a route"
        );
        for is_all in [false, true] {
            assert_eq!(recipient(false, known(true, is_all)), Ok(RelayRight::Route));
            assert_eq!(recipient(true, known(false, is_all)), Ok(RelayRight::Anywhere));
            let routed = recipient(true, known(true, is_all));
            assert_eq!(routed, Ok(RelayRight::Route), "it goes where the route says, or waits");
        }
    }

    /// Nobody is told that a mailbox does not exist by a node that may not have heard of it yet.
    #[test]
    fn p5_a_mailbox_is_refused_for_good_by_who_knows_the_list() {
        let known = |is_routed, listing, is_all| DomainFacts { is_routed, is_all, listing };
        for may_relay in [false, true] {
            let recipient = |listing, is_all| recipient(may_relay, known(true, listing, is_all));
            assert_eq!(recipient(MailboxLookup::Missing, true), Err(RejectReason::NoMailbox));
            assert_eq!(recipient(MailboxLookup::Missing, false), Err(RejectReason::RoutesIncomplete));
            assert_eq!(recipient(MailboxLookup::Found, false), Ok(RelayRight::Route));
        }
        let unrouted = known(false, MailboxLookup::Found, true);
        assert_eq!(recipient(false, unrouted), Err(RejectReason::Relaying), "a list is no route");
        let moved = known(false, MailboxLookup::Missing, true);
        assert_eq!(recipient(true, moved), Ok(RelayRight::Anywhere), "its domain has gone elsewhere");
    }
}
