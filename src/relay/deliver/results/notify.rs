//! Makes the DSN for a set of results, or suppresses it. `queue/dsn.rs` has the format.
//!
//! | DSN | made when | if the sender asked for |
//! | --- | --- | --- |
//! | failed | a recipient is rejected or expires | `NOTIFY=FAILURE`, or gave no `NOTIFY` |
//! | delayed | the message has waited for `[queue] delay_notice`; only once | `NOTIFY=DELAY` |
//! | delayed | a recipient is rejected and kept, and the sender is verified or may relay | `NOTIFY=DELAY`, or gave no `NOTIFY` |
//! | relayed | a host without DSN took the message | `NOTIFY=SUCCESS` |
//! | delivered | an LMTP store took the message | `NOTIFY=SUCCESS` |
//!
//! Even with `RET=FULL`, the body is withheld if the message expired, if TLS was mandatory on its
//! way in or out, or if the DSN is signed and the sender's domain has no route. Further DSNs about
//! one message quote only its sender, recipient, date, subject and id fields. A DSN goes out with
//! `NOTIFY=NEVER`, and does not inherit `TLS-Required: No`.
//!
//! The limits on backscatter spare the DSNs to clients that may relay, and to domains with a route.

use std::sync::Arc;

use holdfast_authentication::dkim::SIGNATURE_BYTES_MAX;
use holdfast_base::clock;
use holdfast_base::sync::lock;
use holdfast_cluster::{BODY_BYTES_MAX, Bytes};
use holdfast_core::queue::content::digest;
use holdfast_core::queue::dsn::{self, DsnAction, DsnContext, DsnRecipient, compose};
use holdfast_core::queue::message::{Envelope, Extensions, Recipient, RecipientState, TlsRequest};
use holdfast_core::queue::settlement::{DeliveryStatus, Dsn};
use holdfast_core::queue::{Message, MessageId, feature_level};
use holdfast_core::smtp::address::Mailbox;
use holdfast_core::smtp::dsn_options::{DsnRecipientOptions, Notify};
use holdfast_events::mail_event::{MailEvent, NoticeKind};
use holdfast_tenancy::View;
use holdfast_tenancy::sending::srs::{self, Srs};

use super::dsn_tracker::DsnTracker;
use super::keeping::is_from_stranger;
use crate::deliver::attempt::{AttemptResult, AttemptSource, NO_SESSION};
use crate::deliver::context::DeliveryContext;
use crate::deliver::diagnostic::for_senders;
use crate::deliver::host::next_hop::{
    is_routed, lifetime_ms, needs_guarded_dsn, partner_tls_of_dsn, route_may_require_tls,
};
use holdfast_core::queue::settling::own_reply;

/// Returns a fresh message id. May lock the queue.
pub(crate) type IdSource = Box<dyn Fn() -> MessageId + Send + Sync>;

/// Makes DSNs.
pub(crate) struct Notifier {
    context: Arc<DeliveryContext>,
    dsns: Arc<DsnTracker>,
    new_id: IdSource,
}

impl Notifier {
    pub(crate) fn new(context: Arc<DeliveryContext>, dsns: Arc<DsnTracker>, new_id: IdSource) -> Notifier {
        Notifier { context, dsns, new_id }
    }

    /// Returns a fresh message id. May lock the queue.
    pub(super) fn new_id(&self) -> MessageId {
        (self.new_id)()
    }

    /// Returns the address that gets the DSNs about `message`.
    fn sender_of(&self, message: &Message) -> Option<Mailbox> {
        let sender = message.envelope.sender.0.as_ref()?;
        let read_key = || Srs::of(&View::new(&lock(&self.context.queue), clock::wall()));
        let original = srs::has_form(sender).then(read_key).flatten().and_then(|it| it.original(sender));
        original.or_else(|| Some(sender.clone()))
    }

    /// True if the limit on backscatter would withhold a bounce about a stranger's `message`.
    pub(super) fn would_withhold(&self, message: &Message, source: &AttemptSource) -> bool {
        source.session != NO_SESSION && self.sender_of(message).is_some_and(|it| !self.has_room_for(&it))
    }

    /// Returns the DSN about `results` with its body; `None` if the sender is not notified.
    pub(crate) fn make_dsn(
        &self,
        (action, is_awaited): (DsnAction, bool),
        message: &Message,
        results: &[AttemptResult],
        source: &AttemptSource,
    ) -> Option<(Dsn, Bytes)> {
        let id = message.id;
        let envelope = &message.envelope;
        let log = |event: MailEvent<'_>| self.context.log.write(source.session, &event);
        // A DSN is never answered with a DSN (RFC 5321 §4.5.5, §6.1).
        let Some(sender) = &self.sender_of(message) else {
            if action == DsnAction::Failed && !envelope.extensions.tagged.is_awaited {
                self.context.counters.dropped_notices.inc();
                log(MailEvent::NoticeDiscarded { id });
            }
            return None;
        };
        let recipients: Vec<DsnRecipient> = results
            .iter()
            .filter(|result| action != DsnAction::Failed || envelope.dsn(result.recipient).wants_failure())
            .map(|result| self.recipient_fields(action, envelope, result, source))
            .collect();
        if recipients.is_empty() {
            return None;
        }
        let postmaster = &self.context.config.get().settings.postmaster;
        let is_for_stranger = results.iter().all(|it| is_from_stranger(message, it.recipient, postmaster));
        // Expiry and an operator's bounce are exempt, because they follow no stranger's act.
        let is_limited =
            is_for_stranger && !is_awaited && (source.session != NO_SESSION || action.is_delay());
        if is_limited && !self.has_room_for(sender) {
            self.context.counters.dropped_notices.inc();
            log(MailEvent::NoticeWithheld { id });
            return None;
        }
        let returns_content = self.may_return_content(action, message, results);
        // The TLS requirement of expired mail is no longer known, so assume one.
        let has_expired = results.iter().any(|result| result.status == DeliveryStatus::Expired);
        let required_tls = source.host.as_ref().map_or(has_expired, |host| host.requires_tls);
        let (mut dsn, body) =
            self.compose(action, &recipients, message, sender, returns_content, required_tls);
        // Whoever chooses a sender's domain chooses its MX too.
        dsn.envelope.extensions.guarded |= is_for_stranger;
        let tagged = &mut dsn.envelope.extensions.tagged;
        tagged.is_awaited = is_awaited;
        tagged.is_of_client = !is_for_stranger && lock(&self.context.queue).awaits_bounces();
        let kind = match action {
            DsnAction::Failed => NoticeKind::NonDelivery,
            DsnAction::Relayed | DsnAction::Delivered => NoticeKind::Success,
            DsnAction::Delayed | DsnAction::Kept => NoticeKind::Delay,
        };
        log(MailEvent::Notice { id, kind, notice: dsn.id });
        Some((dsn, body))
    }

    fn recipient_fields(
        &self,
        action: DsnAction,
        envelope: &Envelope,
        result: &AttemptResult,
        source: &AttemptSource,
    ) -> DsnRecipient {
        let is_reply = result.diagnostic.code.is_reply();
        // A local decision is not attributed to the host (RFC 3464 §2.3.6).
        let remote = source.host.as_ref().filter(|_| result.status != DeliveryStatus::Expired && is_reply);
        DsnRecipient {
            address: envelope.recipients[result.recipient as usize].address.to_string(),
            original: envelope.dsn(result.recipient).original_recipient(),
            status: result.reported_status(),
            remote: remote.map(|host| host.name.clone()),
            reply: for_senders(own_reply(&result.diagnostic.text)).into(),
            is_hosts_word: is_reply,
            until: action.is_delay().then(|| self.retry_until(envelope, result.recipient)),
        }
    }

    /// Returns the date until which `recipient` is retried.
    fn retry_until(&self, envelope: &Envelope, recipient: u16) -> String {
        let lifetimes = self.context.config.get().settings.lifetimes;
        let lifetime_ms = lifetime_ms(&lock(&self.context.queue), envelope, recipient, lifetimes);
        clock::rfc5322(envelope.waiting_since_unix_s(recipient).saturating_add(lifetime_ms / 1000))
    }

    /// True if the backscatter limit allows another DSN to `sender`.
    fn has_room_for(&self, sender: &Mailbox) -> bool {
        let queue = lock(&self.context.queue);
        let max = self.context.config.get().settings.notices_max;
        is_routed(&queue, sender.domain()) || self.dsns.backscatter().has_room(sender.domain(), max)
    }

    /// True if the DSN returns the requested content instead of identifying headers only.
    ///
    /// Only the first DSN per action does, and only while the queue has room. Otherwise a message
    /// with many failing recipients would fill the log with copies.
    fn may_return_content(&self, action: DsnAction, message: &Message, results: &[AttemptResult]) -> bool {
        // The stored recipient states show the DSNs of earlier leaders.
        let was_reported = |(n, recipient): (u16, &Recipient)| match recipient.state {
            RecipientState::Failed | RecipientState::Expired | RecipientState::Bouncing => {
                action == DsnAction::Failed && message.envelope.dsn(n).wants_failure()
            }
            RecipientState::Delivered => {
                matches!(action, DsnAction::Relayed | DsnAction::Delivered)
                    && message.envelope.dsn(n).wants_success()
            }
            RecipientState::Pending
            | RecipientState::Removed
            | RecipientState::Quarantined
            | RecipientState::Discarded => false,
        };
        let first = results.first().map_or(0, |result| result.recipient);
        lock(&self.context.queue).takes_mail()
            && !(0..).zip(&message.envelope.recipients).any(was_reported)
            && self.dsns.reserve_full_return(message.id, action, first)
    }

    fn compose(
        &self,
        action: DsnAction,
        recipients: &[DsnRecipient],
        message: &Message,
        sender: &Mailbox,
        returns_content: bool,
        required_tls: bool,
    ) -> (Dsn, Bytes) {
        let mut original = message.read_body(0, |index| self.context.cluster.body(index)).unwrap_or_default();
        if !returns_content {
            original = dsn::identifying_headers(&original).into();
        }
        let now = clock::unix_s();
        let id = self.new_id();
        let date = clock::rfc5322(now);
        let arrival = clock::rfc5322(message.envelope.arrival_unix_s);
        let config = self.context.config.get();
        let confidential = message.envelope.confidential
            || required_tls
            || partner_tls_of_dsn(&lock(&self.context.queue), message, sender).is_some()
            || route_may_require_tls(&lock(&self.context.queue), message);
        let hostname = &config.settings.hostname;
        let key = config
            .signing
            .signs_own_mail()
            .then(|| config.signing.active(&self.context.queue).ok())
            .flatten();
        // A stranger could replay a body of its choice under our signature.
        let withholds_body =
            confidential || key.is_some() && !is_routed(&lock(&self.context.queue), sender.domain());
        let context =
            DsnContext { id, hostname, date: &date, arrival: &arrival, confidential: withholds_body };
        let to = sender.to_string();
        let mut body = compose(&context, action, message, &to, recipients, &original);
        if body.len() + key.as_ref().map_or(0, |_| SIGNATURE_BYTES_MAX) > BODY_BYTES_MAX {
            body = compose(&context, action, message, &to, recipients, &dsn::identifying_headers(&original));
        }
        if let Some(key) = key.filter(|_| body.len() + SIGNATURE_BYTES_MAX <= BODY_BYTES_MAX) {
            key.sign(&mut body);
        }
        let mut envelope = Envelope {
            sender: Default::default(),
            recipients: vec![Recipient::new(sender.clone(), true)],
            eight_bit: !body.is_ascii(),
            arrival_unix_s: now,
            confidential,
            extensions: self.extensions(message, sender),
        };
        let digests = vec![digest(&body)];
        lock(&self.context.queue).bind_content(&mut envelope, digests);
        (Dsn { id, envelope }, body.into())
    }

    /// Returns the SMTP extensions of a DSN about `message`.
    fn extensions(&self, message: &Message, sender: &Mailbox) -> Extensions {
        // NOTIFY=NEVER marks the mail as a DSN, here and for other hosts.
        let never = DsnRecipientOptions { notify: Some(Notify::default()), orcpt: None };
        let is_supported = lock(&self.context.queue).level() >= feature_level::EXTENSIONS;
        let for_partner = partner_tls_of_dsn(&lock(&self.context.queue), message, sender);
        Extensions {
            utf8_header: !sender.is_ascii(),
            // Returned content needs the message's protection (RFC 8689 §5). A waiver covers only
            // the policies of the recipients' domains, not the sender's.
            tls: for_partner.unwrap_or(match message.envelope.extensions.tls {
                TlsRequest::Waived => TlsRequest::None,
                request => request,
            }),
            recipients: is_supported.then_some((0, never)).into_iter().collect(),
            guarded: needs_guarded_dsn(&lock(&self.context.queue), message),
            ..Extensions::default()
        }
    }
}
