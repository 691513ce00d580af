//! Writes delivery results to the mail log.

use holdfast_core::queue::Message;
use holdfast_core::queue::settlement::DeliveryStatus;
use holdfast_core::queue::tables::routes::Protocol;

use crate::clock;
use crate::deliver::attempt::{AttemptResult, AttemptSource};
use crate::maillog::{MailLog, Service, address_for_log, sanitize};

/// Returns the service under which deliveries by `protocol` are logged.
pub(crate) fn service(protocol: Option<Protocol>) -> Service {
    match protocol {
        Some(Protocol::Lmtp) => Service::Lmtp,
        Some(Protocol::Smtp) | None => Service::Smtp,
    }
}

/// Writes the message's `queue active` line and one line per result. The journal also gets the TLS.
pub(crate) fn log_results(
    log: &MailLog,
    message: &Message,
    results: &[AttemptResult],
    source: &AttemptSource,
) {
    let (id, envelope, host) = (message.id, &message.envelope, source.host.as_ref());
    let relay = host.map_or("none".into(), |host| {
        format!("{}[{}]:{}", host.name, host.address.ip(), host.address.port())
    });
    let service = service(host.map(|host| host.protocol));
    let age = clock::unix_s().saturating_sub(envelope.arrival_unix_s) as f64;
    let (connect, transaction) = (source.connect_time.as_secs_f64(), source.transaction_time.as_secs_f64());
    let queued = (age - connect - transaction).max(0.0);
    let activation = format!(
        "{id}: from=<{}>, size={}, nrcpt={} (queue active)",
        address_for_log(&envelope.sender),
        message.size,
        envelope.recipients.len()
    );
    let mut lines = Vec::with_capacity(2 + results.len());
    lines.push((Service::Qmgr, activation));
    if let Some(host) = host {
        lines.push((
            Service::Trace,
            format!("{id}: connection, tls={}", host.tls.as_deref().unwrap_or("none")),
        ));
    }
    for result in results {
        let address = address_for_log(&envelope.recipients[result.recipient as usize].address);
        let (status, prefix) = match result.status {
            DeliveryStatus::Delivered => ("sent", ""),
            DeliveryStatus::Deferred | DeliveryStatus::Delayed => ("deferred", ""),
            DeliveryStatus::Failed | DeliveryStatus::Removed => ("bounced", ""),
            DeliveryStatus::Expired => ("bounced", "delivery time expired; last: "),
        };
        let line = format!(
            "{id}: to=<{address}>, relay={relay}, delay={:.2}, \
             delays={queued:.2}/0/{connect:.2}/{transaction:.2}, dsn={}, status={status} ({prefix}{})",
            queued + connect + transaction,
            result.reported_status(),
            sanitize(&result.diagnostic.text)
        );
        lines.push((service, line));
    }
    log.write(source.session, &lines);
}
