//! Writes the mail log's lines that follow a message's placement: where it is durable, and its 250.

use std::fmt::Write as _;

use chrono::{DateTime, Utc};
use holdfast_cluster::{Member, Receipt};
use holdfast_core::queue::MessageId;
use holdfast_core::queue::message::Envelope;
use holdfast_core::smtp::reply::Reply;

use super::client::Client;
use super::transaction::Transaction;
use crate::maillog::{MailLog, Service, address_for_log};

/// Words the placement and `reply`, which are logged before the reply is sent.
pub(super) fn acknowledged_lines(
    client: &Client,
    transaction: &Transaction,
    id: MessageId,
    receipt: &Receipt,
    reply: &Reply,
) -> [(Service, String); 3] {
    let (helo, tls) = (address_for_log(&transaction.helo.0), client.tls.as_deref().unwrap_or("none"));
    let mut envelope = format!("{id}: envelope, helo=<{helo}>, tls={tls}");
    for recipient in &transaction.recipients {
        write!(envelope, ", to=<{}>", address_for_log(&recipient.mailbox))
            .expect("writing to a String does not fail");
    }
    [
        (Service::Cluster, durable_line(id, receipt)),
        (Service::Smtpd, format!("{id}: acknowledged, reply={0} ({0} {1})", reply.code(), reply.text())),
        (Service::Trace, envelope),
    ]
}

/// Logs a notice that a change of records has queued, given its envelope and size.
pub fn log_notice(
    log: &MailLog,
    created: DateTime<Utc>,
    id: MessageId,
    hostname: &str,
    (envelope, size): &(Envelope, u64),
    receipt: Option<&Receipt>,
) {
    let sender = envelope.sender.0.as_ref().map(address_for_log).unwrap_or_default();
    let recipient = envelope.recipients.first().map(|to| address_for_log(&to.address)).unwrap_or_default();
    let lines = [
        (Service::Cleanup, format!("{id}: created by the panel")),
        (Service::Cleanup, format!("{id}: message-id=<{id}@{hostname}>")),
        (Service::Qmgr, format!("{id}: from=<{sender}>, size={size}, nrcpt=1 (queue active)")),
        (Service::Trace, format!("{id}: envelope, to=<{recipient}>")),
    ];
    log.write_of(created, 0, &lines);
    if let Some(receipt) = receipt {
        log.line(0, Service::Cluster, durable_line(id, receipt));
    }
}

/// Formats the log line that names the nodes on which a message is stored.
fn durable_line(id: MessageId, receipt: &Receipt) -> String {
    let join = |label: fn(&Member) -> &str| {
        let mut labels: Vec<&str> = receipt.nodes().map(|(_, member)| label(member)).collect();
        labels.dedup();
        labels.join("+")
    };
    let nodes: Vec<String> = receipt.nodes().map(|(node, _)| node.to_string()).collect();
    format!(
        "{id}: durable, nodes={}, power={}, network={}, index={}",
        nodes.join("+"),
        join(|member| &member.placement.power),
        join(|member| &member.placement.network),
        receipt.index()
    )
}
