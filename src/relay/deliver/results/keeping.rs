//! Decides the fate of a recipient that has failed or expired. The first row that applies counts.
//!
//! | the recipient | |
//! | --- | --- |
//! | is rejected by a route's server that may be repaired | is kept as rejected, if there is room |
//! | is of the service's own mail, which nobody has entrusted to it | leaves |
//! | is returned by a person, and no bounce can be written, or one has failed | leaves |
//! | has expired after somebody was told of its rejection | leaves |
//! | is unknown to its server and was not kept as listed, and an unverified stranger has sent it | leaves; its bounce may be dropped |
//! | is of a stranger's or a customer's mail, and finds no room | leaves; its bounce may be dropped |
//! | has a sender to whom a bounce can be written | awaits that bounce |
//! | any other | is kept as rejected |
//!
//! The operator's own clients always find room, because they are deferred before it runs out.

use holdfast_base::clock;
use holdfast_base::own_hosts::OwnHosts;
use holdfast_core::queue::quarantine::charge;
use holdfast_core::queue::rejected_index::name_of;
use holdfast_core::queue::settlement::DeliveryStatus;
use holdfast_core::queue::tables::mailboxes::MailboxLookup;
use holdfast_core::queue::{Message, Queue, feature_level};
use holdfast_filter::policy::Room;
use holdfast_tenancy::View;
use holdfast_tenancy::domain::Owner;
use holdfast_tenancy::notices::heard::Heard;
use holdfast_tenancy::sending::srs;

use crate::deliver::attempt::AttemptResult;
use crate::deliver::client::recipient_probe::names_unknown_recipient;
use crate::deliver::config::DeliverySettings;
use crate::deliver::diagnostic::{Diagnostic, DiagnosticCode, EnhancedStatus};
use crate::deliver::host::next_hop::{Lifetimes, is_routed, lifetime_ms};

/// Strangers' rejected recipients may take this part of `[queue] messages_max`, as its divisor.
const QUEUE_SHARE: u64 = 4;

/// What becomes of a recipient that has failed or expired.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Fate {
    /// It is settled now, with a bounce if one can be written.
    Leaves,
    /// As `Leaves`, although it should be kept.
    LacksRoom,
    /// It is settled once a server has taken its bounce.
    AwaitsBounce,
    /// It stays as rejected.
    Kept,
}

/// The facts that decide, beside the result itself.
pub(crate) struct Keeping<'a> {
    pub(crate) queue: &'a Queue,
    pub(crate) settings: &'a DeliverySettings,
    pub(crate) own_hosts: &'a OwnHosts,
    pub(crate) message: &'a Message,
    /// The free bytes of this node's disk.
    pub(crate) free_bytes: u64,
    /// The rejected recipients whose host has shown that it takes other mail for their domain.
    pub(crate) confirmed: &'a [u16],
    /// True if an operator returns the mail.
    pub(crate) is_by_operator: bool,
    /// True if the limit on backscatter has no room for a bounce to the sender.
    pub(crate) is_bounce_withheld: bool,
}

/// True if a host has said that it does not know the recipient.
pub(crate) fn is_unknown_recipient(why: &Diagnostic) -> bool {
    matches!(why.code, DiagnosticCode::Reply(code) if names_unknown_recipient(code, &why.text))
}

/// True if the sender has asked for a bounce rather than for a weaker way (RFC 8689 §5).
fn is_senders_demand(why: &Diagnostic) -> bool {
    matches!(
        why.code,
        DiagnosticCode::Local(EnhancedStatus::ENCRYPTION_NEEDED | EnhancedStatus::REQUIRETLS_UNMET)
    )
}

/// True if anybody could have sent this mail, and so have forged its sender.
pub(crate) fn is_from_stranger(message: &Message, recipient: u16, postmaster: &str) -> bool {
    let envelope = &message.envelope;
    let to = &envelope.recipients[usize::from(recipient)];
    let is_forwarded = envelope.outgoing().is_some() && envelope.sender.0.as_ref().is_some_and(srs::has_form);
    let is_return = envelope.sender.0.is_none() && envelope.extensions.guarded;
    // Mail from before an upgrade has no mark. Beside a returning bounce, only mail to the postmaster
    // needs neither a route nor the right to relay.
    let was_relayed =
        || to.relay_allowed && !is_return && !to.address.to_string().eq_ignore_ascii_case(postmaster);
    is_forwarded || !(envelope.extensions.tagged.is_of_client || was_relayed())
}

/// True if a bounce for `recipient` has somebody to go to.
///
/// A sender such as `root` gets a node's name, which has no mailboxes unless it has a route. A
/// smarthost would take that bounce, and then lose it.
fn can_bounce(queue: &Queue, own_hosts: &OwnHosts, message: &Message, recipient: u16) -> bool {
    let has_mailboxes = |domain: &str| is_routed(queue, domain) || !own_hosts.all().has_name(domain);
    let envelope = &message.envelope;
    envelope.wants_bounce(recipient) && envelope.sender.0.iter().all(|it| has_mailboxes(it.domain()))
}

/// True if somebody who could save a rejected recipient was told of it, and has had time to act.
fn is_heard_of(queue: &Queue, message: &Message, recipient: u16, lifetimes: Lifetimes) -> bool {
    let envelope = &message.envelope;
    let name = name_of(envelope, recipient);
    let view = View::new(queue, clock::wall());
    let owner = view.peek(&Owner::key(name)).ok().flatten();
    let key = owner.map_or_else(Heard::of_rejected, |it| Heard::of_customer(&it.customer));
    let lifetime_s = lifetime_ms(queue, envelope, recipient, lifetimes) / 1000;
    // A former owner was told when the domain went.
    envelope.is_kept(recipient)
        && (queue.has_other_owner(envelope, name)
            || Heard::lets_end(&view, &key, message.rejected_at(recipient), lifetime_s))
}

/// True if a recipient must outlast its lifetime, because neither its sender nor anybody else knows.
pub(crate) fn outlasts_lifetime(
    queue: &Queue,
    own_hosts: &OwnHosts,
    message: &Message,
    recipient: u16,
    lifetimes: Lifetimes,
) -> bool {
    let envelope = &message.envelope;
    queue.awaits_bounces()
        && envelope.is_kept(recipient)
        && !envelope.is_own_dsn()
        && (!can_bounce(queue, own_hosts, message, recipient) || envelope.has_failed_bounce(recipient))
        && !is_heard_of(queue, message, recipient, lifetimes)
}

impl Keeping<'_> {
    /// Decides about a result that is a failure or an expiry. `is_of_host` if a transaction has given it.
    pub(crate) fn fate(&self, result: &AttemptResult, is_of_host: bool) -> Fate {
        let Keeping { queue, message, .. } = *self;
        let envelope = &message.envelope;
        let recipient = result.recipient;
        let is_failure = result.status == DeliveryStatus::Failed;
        let is_stranger = is_from_stranger(message, recipient, &self.settings.postmaster);
        let is_bounded = is_stranger || envelope.is_own_dsn() || envelope.outgoing().is_some();
        let lacks_room = || is_bounded && !self.has_room(recipient);
        if is_of_host && is_failure && self.route_keeps(result) {
            return if lacks_room() { Fate::LacksRoom } else { Fate::Kept };
        }
        let can_bounce = can_bounce(queue, self.own_hosts, message, recipient);
        let is_by_person = self.is_by_operator || envelope.is_returning(recipient);
        let is_backscatter = is_of_host
            && is_stranger
            && !(envelope.rejection_count(recipient) > 0 && self.is_listed(recipient))
            && !envelope.extensions.tagged.is_sender_verified
            && is_unknown_recipient(&result.diagnostic);
        let may_leave = !queue.awaits_bounces()
            || envelope.is_from_panel()
            || envelope.is_own_dsn()
            || is_by_person && (!can_bounce || envelope.has_failed_bounce(recipient))
            || !is_failure && is_heard_of(queue, message, recipient, self.settings.lifetimes)
            || is_backscatter;
        if may_leave {
            Fate::Leaves
        } else if lacks_room() {
            Fate::LacksRoom
        } else if can_bounce && !(is_stranger && self.is_bounce_withheld) {
            Fate::AwaitsBounce
        } else {
            Fate::Kept
        }
    }

    /// True if a repair of the route's server may let the mail in, and the route waits for that.
    fn route_keeps(&self, result: &AttemptResult) -> bool {
        let Keeping { queue, message, .. } = *self;
        let envelope = &message.envelope;
        let number = result.recipient;
        let address = &envelope.recipients[usize::from(number)].address;
        let route = queue.route(address.domain()).and_then(|(name, it)| Some((name, it.route.as_ref()?)));
        let keeps = route.is_some_and(|(name, route)| route.keeps_rejected(name));
        // A customer cannot see the outgoing mail that awaits its bounce, but can see the bounce.
        let is_for_customer = || queue.owner_to_note(address.domain()).is_some();
        if queue.level() < feature_level::REJECTIONS
            || envelope.outgoing().is_some()
            || envelope.is_from_panel()
            || envelope.is_own_dsn() && !is_for_customer()
            || is_senders_demand(&result.diagnostic)
        {
            return false;
        }
        let was_kept = envelope.rejection_count(number) > 0;
        if !is_unknown_recipient(&result.diagnostic) {
            return keeps
                || was_kept && route.is_some_and(|(name, _)| name != "*")
                || envelope.recovered_after_ms(number).is_some();
        }
        // A server that has lost its table of users knows nobody.
        let is_believed = self.confirmed.contains(&number) && (was_kept || !self.is_listed(number));
        keeps && route.is_some_and(|(_, route)| route.wait_if_refused.is_on()) && !is_believed
    }

    fn is_listed(&self, recipient: u16) -> bool {
        let address = &self.message.envelope.recipients[usize::from(recipient)].address;
        self.queue.lookup_mailbox(address) == MailboxLookup::Found
    }

    fn has_room(&self, recipient: u16) -> bool {
        let Keeping { queue, settings, message, .. } = *self;
        let spare_bytes = self.free_bytes.saturating_sub(settings.reserve_bytes.saturating_mul(2));
        // A low disk must not bounce the first rejections, whose mail is stored already.
        let spare_bytes = spare_bytes.max(settings.reserve_bytes);
        let room = Room { max_bytes: settings.rejected_bytes_max, spare_bytes };
        let bytes = charge(message.size, message.envelope.recipients.len());
        // Mail that had room before keeps it, or an attempt after a failed repair could bounce it.
        message.envelope.rejection_count(recipient) > 0
            || room.takes_rejected(queue, name_of(&message.envelope, recipient), bytes)
                && queue.rejected_usage(None).items < settings.messages_max as u64 / QUEUE_SHARE
    }
}

#[test]
fn only_an_unknown_recipient_or_the_senders_own_demand_is_beyond_repair() {
    for (text, is_kept) in [
        ("554 5.3.0 Content filter failed", true),
        ("552 5.2.2 <ann@a.example>: Recipient address rejected: Mailbox is full", true),
        ("552 5.3.4 Message size exceeds fixed limit", true),
        ("554 5.7.1 <ann@a.example>: Relay access denied", true),
        ("550 5.1.0 <kim@b.example>: Sender address rejected: User unknown", true),
        ("550", true),
        ("5.6.7 SMTPUTF8 is required, and mail.a.example does not offer it", true),
        (
            "550 5.1.1 <ann@a.example>: Recipient address rejected: User unknown in local recipient table",
            false,
        ),
        ("550 5.1.10 RESOLVER.ADR.RecipientNotFound", false),
        ("550 No such user here", false),
        ("5.7.30 REQUIRETLS is required, and mail.a.example does not offer it", false),
    ] {
        let why = Diagnostic::parse(text.into());
        assert_eq!(!is_unknown_recipient(&why) && !is_senders_demand(&why), is_kept, "{text}");
    }
}
