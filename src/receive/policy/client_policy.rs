//! What a client may do: by its address, its key and what lists say of it, at a node that knows these routes and takes mail, or does not.

use std::net::SocketAddr;
use std::sync::Arc;

use super::recipient_policy::{self, DomainFacts, Network, RejectReason, RelayRight};
use crate::config::OutboundTls;
use crate::queue::feature_level;
use crate::receive::connection::ListenerContext;
use crate::receive::intake::Intake;
use crate::receive::session::SessionPolicy;
use crate::smtp::address::{Mailbox, ReversePath};
use crate::smtp::reply::Reply;

/// A client, as far as its rights go.
pub(crate) struct ClientPolicy<'a> {
    /// What its listener says.
    pub(crate) shared: &'a ListenerContext,
    /// Its address.
    pub(crate) peer: SocketAddr,
    /// Whether that may give it rights.
    pub(crate) is_named: bool,
    /// Whether it has shown a key that gives it rights.
    pub(crate) is_known: bool,
    /// Whether it may say for whom it speaks.
    pub(crate) speaks_for_others: bool,
    /// Why a block list would not have it.
    pub(crate) blocked: Option<Arc<str>>,
}

impl ClientPolicy<'_> {
    /// Whether mail for a mailbox with a route is taken from somebody who may not relay.
    fn check_untrusted(
        &self,
        sender: &ReversePath,
        mailbox: &Mailbox,
        wants_greylist: bool,
    ) -> Result<(), RejectReason> {
        // Who is blocked by mistake has to be able to say so (RFC 5321 §4.5.1).
        if mailbox.local().eq_ignore_ascii_case("postmaster") {
            return Ok(());
        }
        if recipient_policy::has_embedded_route(mailbox.local()) {
            return Err(RejectReason::Relaying);
        }
        if let Some(why) = &self.blocked {
            return Err(RejectReason::Blocked(why.clone()));
        }
        let (greylist, delay) = &self.shared.greylist;
        let client = self.peer.ip();
        let is_early = wants_greylist
            && self.shared.is_untrusted(client, self.is_named)
            && greylist.defers(client, (sender, mailbox), *delay);
        if is_early { Err(RejectReason::Greylisted) } else { Ok(()) }
    }
}

impl SessionPolicy for ClientPolicy<'_> {
    fn may_use_xclient(&self) -> bool {
        self.speaks_for_others
    }

    fn may_relay(&self) -> bool {
        let is_listed = |network: &Network| network.contains(self.peer.ip());
        self.is_known || self.is_named && self.shared.relay_networks.iter().any(is_listed)
    }

    fn has_route(&self, domain: &str) -> bool {
        let queue = self.shared.intake.queue();
        queue.route(domain).is_some_and(|(_, entry)| entry.route.is_some())
    }

    fn recipient(
        &self,
        sender: &ReversePath,
        mailbox: &Mailbox,
        may_relay: bool,
    ) -> Result<RelayRight, RejectReason> {
        // Asked before the look, and judged after it: meanwhile a route may come, and this process be stopped.
        let complete = self.shared.intake.complete_as_of();
        // One that was away may have a route that is gone, and lack a list.
        if !may_relay && !self.shared.intake.is_current() {
            return Err(RejectReason::RoutesIncomplete);
        }
        let (is_routed, wants_greylist, listing) = {
            let queue = self.shared.intake.queue();
            let route = queue.route(mailbox.domain()).filter(|(name, _)| *name != "*");
            let route = route.and_then(|(_, entry)| entry.route.as_ref());
            (route.is_some(), route.is_some_and(|route| route.greylist), queue.listing(mailbox))
        };
        let known = DomainFacts { is_routed, listing, is_all: Intake::is_recent(complete) };
        let right = recipient_policy::recipient(may_relay, known)?;
        if !may_relay {
            self.check_untrusted(sender, mailbox, wants_greylist)?;
            if self.shared.intake.queue().totals().messages >= self.shared.strangers_messages_max {
                return Err(RejectReason::Full);
            }
        }
        Ok(right)
    }

    fn not_accepting(&self) -> Option<Reply> {
        // An older node that got such mail would stop (`queue::level`).
        let is_too_old = self.shared.outbound_tls == OutboundTls::Require
            && self.shared.intake.queue().level() < feature_level::OUTBOUND_TLS;
        let upgrade = Reply::new(451, "4.3.0", "Error: the cluster is being upgraded, try again later");
        let not_accepting = || self.shared.intake.not_accepting().map(|(_, reply)| reply);
        is_too_old.then_some(upgrade).or_else(not_accepting)
    }

    fn keeps_extensions(&self) -> bool {
        self.shared.keeps_extensions()
    }
}
