//! Writes delivery results to the mail log.

use holdfast_base::clock;
use holdfast_core::queue::settlement::DeliveryStatus;
use holdfast_core::queue::tables::routes::Protocol;
use holdfast_core::queue::{Message, MessageId};
use holdfast_events::mail_event::{Decider, Delays, MailEvent, Relay, Status};
use holdfast_events::maillog::MailLog;

use crate::deliver::attempt::{AttemptResult, AttemptSource};

/// Writes the message's `queue active` line and one line per result. The journal also gets the TLS.
/// `operator` names the operator who decided the results, if one did.
pub(crate) fn log_results(
    log: &MailLog,
    message: &Message,
    results: &[AttemptResult],
    source: &AttemptSource,
    operator: Option<&str>,
) {
    let id = message.id;
    let envelope = &message.envelope;
    let host = source.host.as_ref();
    let age_s = clock::unix_s().saturating_sub(envelope.arrival_unix_s) as f64;
    let connect_s = source.connect_time.as_secs_f64();
    let transaction_s = source.transaction_time.as_secs_f64();
    let queued_s = (age_s - connect_s - transaction_s).max(0.0);
    let delays = Delays { total_s: queued_s + connect_s + transaction_s, queued_s, connect_s, transaction_s };
    let mut batch = log.batch(source.session);
    batch.sent_by(envelope.outgoing());
    batch.add(&MailEvent::Active {
        id,
        sender: (&envelope.sender).into(),
        size_bytes: message.size,
        recipient_count: envelope.recipients.len(),
    });
    if let Some(host) = host {
        batch.add(&MailEvent::Connection { id, tls: host.tls.as_deref() });
    }
    for result in results {
        let (status, decider) = match result.status {
            DeliveryStatus::Delivered => (Status::Sent, Decider::Delivery),
            DeliveryStatus::Deferred | DeliveryStatus::Delayed | DeliveryStatus::Kept => {
                (Status::Deferred, Decider::Delivery)
            }
            DeliveryStatus::Failed | DeliveryStatus::Removed => (Status::Bounced, Decider::Delivery),
            DeliveryStatus::Expired => (Status::Bounced, Decider::Lifetime),
        };
        batch.add_for(
            envelope.owner_of(result.recipient).filter(|_| host.is_none()).as_slice(),
            &MailEvent::Attempt {
                id,
                protocol: host.map_or(Protocol::Smtp, |host| host.protocol),
                recipient: (&envelope.recipients[result.recipient as usize].address).into(),
                relay: host.map(|host| Relay { name: &host.name, address: host.address }),
                delays,
                dsn: &result.reported_status(),
                status,
                decider: operator.map_or(decider, Decider::Operator),
                reply: &result.diagnostic.text,
            },
        );
    }
    batch.write();
    if let Some((subject, result)) = envelope.extensions.tagged.notice_of.zip(results.first()) {
        log_end_of_notice(log, subject, message, result, source.session);
    }
}

/// Tells the story of message `subject` what has become of the DSN about it.
fn log_end_of_notice(log: &MailLog, subject: MessageId, dsn: &Message, result: &AttemptResult, session: u64) {
    let id = dsn.id;
    let reply = &result.diagnostic.text;
    let text = match result.status {
        DeliveryStatus::Delivered => format!("notice {id} was handed off: {reply}"),
        _ if !result.is_failure() => return,
        _ if dsn.envelope.extensions.tagged.is_awaited => {
            format!("notice {id} failed, so the message is kept as rejected: {reply}")
        }
        _ => format!("notice {id} failed, so the sender was not told: {reply}"),
    };
    log.write(session, &MailEvent::Other { id: subject, text: &text });
}
