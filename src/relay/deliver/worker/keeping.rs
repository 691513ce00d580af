//! Keeps the mail that its own server rejects, so that a broken filter or a quota loses none.
//!
//! | a rejected recipient | |
//! | --- | --- |
//! | is unknown to the server | bounces |
//! | needs REQUIRETLS, which the server lacks | bounces, as its sender has asked (RFC 8689 §5) |
//! | is of a customer's outgoing mail, or of the panel's own | bounces |
//! | finds no room among its domain's rejected mail | bounces |
//! | has a route with `keep_rejected`, was kept before, or was released from the quarantine | is kept |
//! | any other | bounces |

use holdfast_base::sync::lock;
use holdfast_core::queue::quarantine::charge;
use holdfast_core::queue::settlement::DeliveryStatus;
use holdfast_core::queue::{Message, Queue, feature_level};
use holdfast_filter::policy::Room;

use super::Worker;
use crate::deliver::attempt::AttemptResult;
use crate::deliver::client::recipient_probe::names_unknown_recipient;
use crate::deliver::diagnostic::{Diagnostic, DiagnosticCode, EnhancedStatus};

/// Rejected recipients may take this part of `[queue] messages_max`, as its divisor.
const QUEUE_SHARE: u64 = 4;

/// True if a repair of the server may let the mail in.
fn may_be_repaired(why: &Diagnostic) -> bool {
    match why.code {
        DiagnosticCode::Reply(code) => !names_unknown_recipient(code, &why.text),
        DiagnosticCode::Local(EnhancedStatus::ENCRYPTION_NEEDED | EnhancedStatus::REQUIRETLS_UNMET) => false,
        DiagnosticCode::Local(_) | DiagnosticCode::Absent => true,
    }
}

fn wants_keeping(queue: &Queue, message: &Message, recipient: u16) -> bool {
    let envelope = &message.envelope;
    let domain = envelope.recipients[usize::from(recipient)].address.domain();
    let route = queue.route(domain).and_then(|(_, entry)| entry.route.as_ref());
    queue.level() >= feature_level::REJECTIONS
        && envelope.outgoing().is_none()
        && !envelope.is_from_panel()
        && (route.is_some_and(|it| it.keep_rejected)
            || envelope.rejection_count(recipient) > 0
            || envelope.recovered_after_ms(recipient).is_some())
}

impl Worker<'_> {
    /// Turns the failures whose mail is kept into [`DeliveryStatus::Kept`].
    pub(super) fn keep_rejected(&self, message: &Message, results: &mut [AttemptResult]) {
        let is_candidate =
            |it: &&mut AttemptResult| it.status == DeliveryStatus::Failed && may_be_repaired(&it.diagnostic);
        for result in results.iter_mut().filter(is_candidate) {
            let config = self.context.config.get();
            let settings = &config.settings;
            let spare_bytes =
                self.context.cluster.free_bytes().saturating_sub(settings.reserve_bytes.saturating_mul(2));
            // A low disk must not bounce the first rejections, whose mail is stored already.
            let spare_bytes = spare_bytes.max(settings.reserve_bytes);
            let room = Room { max_bytes: settings.rejected_bytes_max, spare_bytes };
            let domain = message.envelope.recipients[usize::from(result.recipient)].address.domain();
            let bytes = charge(message.size, message.envelope.recipients.len());
            let queue = lock(&self.context.queue);
            if !wants_keeping(&queue, message, result.recipient) {
                continue;
            }
            // Mail that had room before keeps it, or an attempt after a failed repair could bounce it.
            let has_room = message.envelope.rejection_count(result.recipient) > 0
                || room.takes_rejected(&queue, domain, bytes)
                    && queue.rejected_usage(None).items < settings.messages_max as u64 / QUEUE_SHARE;
            if has_room {
                result.status = DeliveryStatus::Kept;
            } else {
                self.context.counters.rejected_full.inc();
            }
        }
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
        assert_eq!(may_be_repaired(&Diagnostic::parse(text.into())), is_kept, "{text}");
    }
}
