//! The rights of one client: relaying, XCLIENT, and the recipients it may send to.
//!
//! | a client may relay if | setting | decided in |
//! | --- | --- | --- |
//! | its address is listed | `relay_networks` | `ClientPolicy::may_relay` |
//! | its TLS key is listed | `client_keys` | `ClientPolicy::may_relay` |
//! | it has logged in, by AUTH or XCLIENT | `users`, `xclient_from` | `Session::may_relay` |
//!
//! Other clients reach routed domains only, and must pass `check_untrusted`.
//!
//! The null sender also reaches whoever stands behind one of our SRS addresses. Any other sender
//! may verify such an address with RCPT, but its message is refused.
//!
//! At a listener for customers nobody may relay. A sender that passes there reaches any domain.

use holdfast_base::clock;
use holdfast_base::config::OutboundTls;
use holdfast_core::queue::Queue;
use holdfast_core::queue::tables::mailboxes::MailboxLookup;
use holdfast_core::queue::{DomainSettings, drill_domain, feature_level};
use holdfast_core::smtp::address::{Mailbox, ReversePath};
use holdfast_core::smtp::reply::Reply;
use holdfast_tenancy::sending::denial::Denial;
use holdfast_tenancy::sending::srs::{self, Srs};
use holdfast_tenancy::{View, suspension};

use super::callout::{Answer, Callout};
use super::recipient_policy::{self, DomainFacts, RejectReason, RelayRight};
use super::return_tags;
use crate::receive::client::Client;
use crate::receive::context::ListenerContext;
use crate::receive::filtering;
use crate::receive::intake::Intake;
use crate::receive::session::SessionPolicy;

/// Answers a session's policy questions from the listener's settings and the queue's tables.
pub(crate) struct ClientPolicy<'a> {
    pub(crate) context: &'a ListenerContext,
    pub(crate) client: &'a Client,
    /// The word of the recipient's server, once it was asked for this command.
    pub(crate) answer: Option<Answer>,
}

/// Returns the answer of a domain to `sender` if that does not encrypt. A partner's mail must not bounce.
fn on_plaintext(route: &DomainSettings, sender: &ReversePath) -> Option<RejectReason> {
    let partners = &route.tls_partners;
    let for_partner = match &sender.0 {
        Some(sender) => partners.covering(sender.domain()).map(|_| RejectReason::PartnerUnencrypted),
        None => partners.iter().next().map(|_| RejectReason::BounceUnencrypted),
    };
    for_partner.or(route.require_sender_tls.then_some(RejectReason::Unencrypted))
}

/// False while twice as much mail is rejected as strangers' may be. Clients that may relay are then deferred.
pub fn has_room_for_clients(queue: &Queue, messages_max: usize, quarantine_bytes_max: u64) -> bool {
    let used = queue.rejected_usage(None);
    used.items == 0
        || used.items < messages_max as u64 / 2 && used.bytes < quarantine_bytes_max.saturating_mul(2)
}

impl ClientPolicy<'_> {
    /// Checks a recipient of a customer's outgoing mail. No route is read, so none is revealed.
    fn check_outgoing(&self, sender: &ReversePath, mailbox: &Mailbox) -> Result<(), RejectReason> {
        let domain = mailbox.domain();
        // We take mail from senders at an address literal, so their bounces must pass. The guard applies.
        let is_reachable = if domain.starts_with('[') { sender.0.is_none() } else { domain.contains('.') };
        if !is_reachable {
            return Err(RejectReason::NoDomain);
        }
        if drill_domain::is_reserved(domain) || recipient_policy::has_embedded_route(mailbox.local()) {
            return Err(RejectReason::Relaying);
        }
        self.check_room()
    }

    /// Checks the sender behind an SRS address. Whoever has seen that address can write to it.
    fn check_return(&self, original: &Mailbox) -> Result<(), RejectReason> {
        let null = &ReversePath(None);
        self.check_outgoing(null, original)?;
        if self.is_for_customers() {
            return Ok(());
        }
        if self.context.intake.queue().route(original.domain()).is_some_and(|(name, _)| name != "*") {
            // Its server judges an unlisted address at delivery, and a bounce causes no further one.
            return match self.recipient(null, original, false) {
                Ok(_) | Err(RejectReason::NotAsked) => Ok(()),
                Err(why) => Err(why),
            };
        }
        self.check_untrusted(null, original, (false, None))?;
        self.context.rates.takes_return(original).ok_or(RejectReason::Greylisted)
    }

    /// Keeps the last part of the queue for clients that may relay.
    fn check_room(&self) -> Result<(), RejectReason> {
        let has_room = self.context.intake.queue().totals().messages < self.context.untrusted_messages_max;
        has_room.ok_or(RejectReason::Full)
    }

    fn check_rejected_room(&self) -> Result<(), RejectReason> {
        let ListenerContext { intake, messages_max, quarantine_bytes_max, .. } = self.context;
        has_room_for_clients(&intake.queue(), *messages_max, *quarantine_bytes_max).ok_or(RejectReason::Full)
    }

    /// Checks a routed recipient of a client that may not relay.
    fn check_untrusted(
        &self,
        sender: &ReversePath,
        mailbox: &Mailbox,
        (wants_greylist, on_plaintext): (bool, Option<RejectReason>),
    ) -> Result<(), RejectReason> {
        let on_plaintext = on_plaintext.filter(|_| self.client.tls.is_none());
        // A partner's rule has no exception, because it protects the content.
        if let Some(why @ (RejectReason::PartnerUnencrypted | RejectReason::BounceUnencrypted)) = on_plaintext
        {
            return Err(why);
        }
        // A sender that is blocked by mistake must be able to report it (RFC 5321 §4.5.1).
        if mailbox.local().eq_ignore_ascii_case("postmaster") {
            return Ok(());
        }
        if recipient_policy::has_embedded_route(mailbox.local()) {
            return Err(RejectReason::Relaying);
        }
        if let Some(Some(why)) = &self.client.dnsbl_reason {
            return Err(RejectReason::Blocked(why.clone()));
        }
        if let Some(why) = on_plaintext {
            return Err(why);
        }
        let (greylist, delay) = &self.context.greylist;
        let is_deferred = wants_greylist
            && self.client.has_untrusted_address(self.context)
            && greylist.defers(self.client.peer.ip(), (sender, mailbox), *delay);
        if is_deferred { Err(RejectReason::Greylisted) } else { Ok(()) }
    }
}

impl SessionPolicy for ClientPolicy<'_> {
    fn may_use_xclient(&self) -> bool {
        self.client.may_use_xclient
    }

    fn may_relay(&self) -> bool {
        self.client.may_relay(self.context)
    }

    fn is_for_customers(&self) -> bool {
        self.context.smarthost.is_some()
    }

    fn sender(&self, sender: &ReversePath, user: Option<&str>) -> Result<usize, Reply> {
        let Some(smarthost) = &self.context.smarthost else { return Ok(usize::MAX) };
        let sender = sender.0.as_ref().map(ToString::to_string);
        smarthost.admit_sender(self.client.applicant(user), sender.as_deref()).map_err(|denial| {
            match (denial, self.client.cloud) {
                // The client may be a cloud's, about which DNS was silent.
                (Denial::Unknown, Some(Err(unsure))) => unsure.reply(),
                _ => denial.reply(),
            }
        })
    }

    fn has_route(&self, domain: &str) -> bool {
        let queue = self.context.intake.queue();
        queue.route(domain).is_some_and(|(_, entry)| entry.route.is_some())
    }

    fn recipient(
        &self,
        sender: &ReversePath,
        mailbox: &Mailbox,
        may_relay: bool,
    ) -> Result<RelayRight, RejectReason> {
        if drill_domain::is_forbidden(mailbox) {
            return Err(RejectReason::Relaying);
        }
        if let Some(original) = self.original_sender(mailbox).filter(|_| sender.0.is_none()) {
            let needs_tls = srs::needs_tls(mailbox);
            if needs_tls && self.client.tls.is_none() && !may_relay && !self.is_for_customers() {
                return Err(RejectReason::BounceUnencrypted);
            }
            return self.check_return(&original).map(|()| RelayRight::Return { needs_tls });
        }
        if self.is_for_customers() {
            return self.check_outgoing(sender, mailbox).map(|()| RelayRight::Anywhere);
        }
        // Read before the lookup and checked after it, because this process may be paused in
        // between while a route is added.
        let complete = self.context.intake.complete_as_of();
        let lease = self.context.intake.handles.shared_settings.lease();
        // A node that is behind may have a deleted route, or lack a mailbox list.
        if !may_relay && !self.context.intake.is_current() {
            return Err(RejectReason::RoutesIncomplete);
        }
        let (is_routed, is_filtered, check, wishes, listing, may_lack) = {
            let queue = self.context.intake.queue();
            // The restore began after MAIL.
            if queue.is_restoring() {
                return Err(RejectReason::RoutesIncomplete);
            }
            if suspension::covers(&queue, mailbox.domain()) {
                return Err(RejectReason::Suspended);
            }
            let route = queue.route(mailbox.domain()).filter(|(name, _)| *name != "*");
            let route = route.and_then(|(_, entry)| entry.route.as_ref());
            (
                route.is_some(),
                route.is_some_and(|route| route.filter),
                route.map(|route| route.recipient_check).unwrap_or_default(),
                route.map(|route| (route.greylist, on_plaintext(route, sender))).unwrap_or_default(),
                return_tags::look_up(sender, mailbox, |to| queue.lookup_mailbox(to)),
                queue.is_blank() || !self.context.intake.handles.shared_settings.is_current_in(&queue, lease),
            )
        };
        let callout = Callout::of(check, listing, mailbox);
        let listing = if callout.is_some() { MailboxLookup::None } else { listing };
        // A blank cluster may have lost its routes with its disks, and one of a fleet may lag.
        let facts = DomainFacts { is_routed, listing, is_complete: !may_lack && Intake::is_recent(complete) };
        let right = recipient_policy::recipient(may_relay, facts).map_err(|why| match why {
            RejectReason::Relaying if self.original_sender(mailbox).is_some() => RejectReason::OnlyBounces,
            why => why,
        })?;
        if !may_relay {
            self.check_untrusted(sender, mailbox, wishes)?;
            self.check_room()?;
            if is_filtered {
                filtering::check_recipient(self.context, sender, mailbox)?;
            }
        } else {
            self.check_rejected_room()?;
        }
        if let Some(callout) = callout {
            callout.verdict(self.answer.ok_or(RejectReason::NotAsked)?, facts.is_complete)?;
        }
        Ok(right)
    }

    fn original_sender(&self, mailbox: &Mailbox) -> Option<Mailbox> {
        // A customer's server may use SRS too, but lacks our key.
        let read = || Srs::of(&View::new(&self.context.intake.queue(), clock::wall()));
        srs::has_form(mailbox).then(read)??.recent_original(mailbox)
    }

    fn owner_of(&self, domain: &str) -> Option<String> {
        // Outgoing mail has no owner: it goes to the MX.
        let queue = (!self.is_for_customers()).then(|| self.context.intake.queue())?;
        queue.owner_to_note(domain).map(String::from)
    }

    fn may_share_transaction(&self, domains: [&str; 2]) -> bool {
        self.is_for_customers() || filtering::answer_alike(self.context, domains)
    }

    fn not_accepting(&self) -> Option<Reply> {
        // An older node would stop on such mail (`queue::feature_level`).
        let is_too_old = self.context.outbound_tls == OutboundTls::Require
            && self.context.intake.queue().level() < feature_level::OUTBOUND_TLS;
        // Cause: The listener's `outbound_tls` needs a newer version on all nodes. Remedy: Finish
        // the upgrade (operating.md).
        let upgrade = Reply::new(451, "4.3.0", "Error: the cluster is being upgraded, try again later");
        let not_accepting = || self.context.intake.not_accepting().map(|(_, reply)| reply);
        is_too_old.then_some(upgrade).or_else(not_accepting)
    }

    fn keeps_extensions(&self) -> bool {
        self.context.keeps_extensions()
    }
}
