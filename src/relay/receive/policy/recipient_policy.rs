//! Pure. The relay rule: a recipient is accepted if its domain has a route or the client may relay.
//!
//! Nodes poll the leader every 300 ms, and answer 451 if their last update is over two seconds old.
//! So a new route or mailbox may get 550 at another node for two seconds. The leader is not asked
//! about each recipient, because untrusted clients could then cause traffic in the cluster. A node
//! that is cut off does not learn of a new mailbox list, and accepts all recipients of the domain
//! until it notices the partition.
//!
//! A list applies while its domain has a route other than `*`. Mail to `postmaster` at one of the
//! cluster's names, or at a node's address literal, goes to `[smtp] postmaster`, unless a route for
//! the name or its parent applies.

use std::sync::Arc;

use holdfast_core::queue::tables::mailboxes::MailboxLookup;

/// The ground on which a recipient is accepted.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum RelayRight {
    /// Its domain has a route.
    Route,
    /// Its domain needs no route: the client may relay, or the recipient is our postmaster.
    Anywhere,
    /// It is the sender of mail that we have forwarded, and gets a bounce.
    Return {
        /// True if that mail came from a TLS partner, or went to one.
        needs_tls: bool,
    },
}

/// The reason for rejecting a recipient.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum RejectReason {
    /// 550 5.7.1: its domain has no route, and the client may not relay.
    Relaying,
    /// 550 5.7.1, at DATA if it is the first recipient: it is an SRS address, and the mail is no bounce.
    OnlyBounces,
    /// 550 5.1.1: the list of its domain lacks it.
    NoMailbox,
    /// 550 5.1.3: a customer's recipient has an address literal or a bare host name.
    NoDomain,
    /// 554 5.7.1: a block list has the client, for this reason.
    Blocked(Arc<str>),
    /// 530 5.7.0: its domain requires TLS of senders.
    Unencrypted,
    /// 451 4.7.10: the sender is a TLS partner of its domain, and does not encrypt.
    PartnerUnencrypted,
    /// 451 4.7.10: a bounce is not encrypted, and may come from a TLS partner of its domain.
    BounceUnencrypted,
    /// 450 4.7.1: the untrusted client must try again later.
    Greylisted,
    /// 451 4.3.0: this node's routes or mailbox lists may be out of date.
    RoutesIncomplete,
    /// 452 4.3.1: the rest of the queue is reserved for clients that may relay.
    Full,
    /// 550 5.7.1: its mailbox or its domain has blocked the envelope sender.
    SenderBlocked,
    /// 451 4.7.1: its domain lets mail wait while a scanner is down.
    FilterAway,
    /// 450 4.2.1: its customer is suspended.
    Suspended,
    /// 451 4.4.3: the list lacks it, and its server gives no answer.
    Unverified,
    /// No reply yet: its server must be asked, and the command decided again.
    NotAsked,
}

impl RejectReason {
    /// True if a later attempt may succeed.
    pub fn is_temporary(&self) -> bool {
        matches!(
            self,
            RejectReason::Greylisted
                | RejectReason::PartnerUnencrypted
                | RejectReason::BounceUnencrypted
                | RejectReason::RoutesIncomplete
                | RejectReason::Full
                | RejectReason::FilterAway
                | RejectReason::Suspended
                | RejectReason::Unverified
                | RejectReason::NotAsked
        )
    }
}

/// This node's knowledge of a recipient's domain.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct DomainFacts {
    /// True if the domain has its own route. Counting the route `*` would make an open relay.
    pub is_routed: bool,
    /// The result of looking up the recipient in the domain's mailbox list.
    pub listing: MailboxLookup,
    /// True if this node is sure to know every route and mailbox.
    pub is_complete: bool,
}

/// Decides whether a recipient is accepted, and on which ground.
///
/// # Errors
/// The reason for rejecting it, which is permanent only if `facts` are complete.
pub fn recipient(may_relay: bool, facts: DomainFacts) -> Result<RelayRight, RejectReason> {
    let refusal = |why| if facts.is_complete { why } else { RejectReason::RoutesIncomplete };
    let right = if facts.is_routed {
        RelayRight::Route
    } else if may_relay {
        RelayRight::Anywhere
    } else {
        return Err(refusal(RejectReason::Relaying));
    };
    match facts.listing {
        // Without a route the mail goes to the domain's MX, which knows its mailboxes better.
        MailboxLookup::Missing if facts.is_routed => Err(refusal(RejectReason::NoMailbox)),
        _ => Ok(right),
    }
}

/// True for source routing in a local part: `user%elsewhere`, `elsewhere!user`, `"user@elsewhere"`.
/// A destination that trusts us might follow it (compare Postfix's `allow_untrusted_routing`).
pub fn has_embedded_route(local: &str) -> bool {
    local.contains(['%', '!', '@'])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ways_to_somewhere_else() {
        let elsewhere = ["v%e.example", "e.example!v", "\"v@e.example\"", "a%b%c"];
        assert!(elsewhere.iter().all(|local| has_embedded_route(local)));
        let here = ["v", "v+tag", "prvs=123=v", "SRS0=a=b=e.example=v", "\"a b\""];
        assert!(!here.iter().any(|local| has_embedded_route(local)));
    }

    #[test]
    fn no_relaying_for_strangers() {
        let facts =
            |is_routed, is_complete| DomainFacts { is_routed, is_complete, listing: MailboxLookup::None };
        assert_eq!(recipient(false, facts(false, true)), Err(RejectReason::Relaying));
        assert_eq!(
            recipient(false, facts(false, false)),
            Err(RejectReason::RoutesIncomplete),
            "there may be a route"
        );
        for is_complete in [false, true] {
            assert_eq!(recipient(false, facts(true, is_complete)), Ok(RelayRight::Route));
            assert_eq!(recipient(true, facts(false, is_complete)), Ok(RelayRight::Anywhere));
            let routed = recipient(true, facts(true, is_complete));
            assert_eq!(routed, Ok(RelayRight::Route), "it goes where the route says, or waits");
        }
    }

    /// A node whose list may be out of date never says that a mailbox does not exist.
    #[test]
    fn p5_a_mailbox_is_refused_for_good_by_who_knows_the_list() {
        let facts = |is_routed, listing, is_complete| DomainFacts { is_routed, is_complete, listing };
        for may_relay in [false, true] {
            let recipient = |listing, is_complete| recipient(may_relay, facts(true, listing, is_complete));
            assert_eq!(recipient(MailboxLookup::Missing, true), Err(RejectReason::NoMailbox));
            assert_eq!(recipient(MailboxLookup::Missing, false), Err(RejectReason::RoutesIncomplete));
            assert_eq!(recipient(MailboxLookup::Found, false), Ok(RelayRight::Route));
        }
        let unrouted = facts(false, MailboxLookup::Found, true);
        assert_eq!(recipient(false, unrouted), Err(RejectReason::Relaying), "a list is no route");
        let moved = facts(false, MailboxLookup::Missing, true);
        assert_eq!(recipient(true, moved), Ok(RelayRight::Anywhere), "its domain has gone elsewhere");
    }
}
