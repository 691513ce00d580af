//! Logs a message's arrival and what follows its placement: where it is durable, and its 250.

use chrono::{DateTime, Utc};
use holdfast_cluster::{Member, PlacementProof};
use holdfast_core::queue::MessageId;
use holdfast_core::queue::message::Envelope;
use holdfast_core::smtp::reply::Reply;
use holdfast_events::mail_event::{Greeting, MailEvent};
use holdfast_events::maillog::{Batch, MailLog};

use super::client::Client;
use super::transaction::Transaction;

/// Adds the arrival of message `id`, which has `message_id` in its header.
pub(super) fn add_arrival(
    batch: &mut Batch<'_>,
    client: &Client,
    transaction: &Transaction,
    id: MessageId,
    message_id: &str,
    size_bytes: u64,
) {
    let Transaction { sender, recipients, user, forwarded_for, .. } = transaction;
    let client = client.name().peer();
    let user = user.as_deref();
    batch.add(&MailEvent::Received { id, client, user, original_client: *forwarded_for });
    batch.add(&MailEvent::MessageIdHeader { id, value: message_id });
    batch.add(&MailEvent::Active {
        id,
        sender: sender.into(),
        size_bytes,
        recipient_count: recipients.len(),
    });
}

/// Adds the placement and `reply`, which are logged before the reply is sent.
pub(super) fn add_acknowledgement(
    batch: &mut Batch<'_>,
    client: &Client,
    transaction: &Transaction,
    (id, author): (MessageId, Option<&str>),
    (proof, copies): (&PlacementProof, Option<&str>),
    reply: &Reply,
) {
    add_durable(batch, id, proof, copies);
    batch.add(&MailEvent::Acknowledged { id, code: reply.code(), text: reply.text() });
    let owners =
        Vec::from_iter(transaction.recipients.iter().map(|it| it.owner.as_deref().unwrap_or_default()));
    batch.add_for(
        &owners,
        &MailEvent::Envelope {
            id,
            greeting: Some(Greeting { helo: &transaction.helo.0, tls: client.tls.as_deref(), author }),
            recipients: transaction.recipients.iter().map(|recipient| (&recipient.mailbox).into()).collect(),
        },
    );
}

/// Logs a notice that a change of records has queued, given its envelope and size.
pub fn log_notice(
    log: &MailLog,
    created: DateTime<Utc>,
    id: MessageId,
    hostname: &str,
    (envelope, size_bytes): &(Envelope, u64),
    proof: Option<&PlacementProof>,
) {
    let recipients: Vec<_> = envelope.recipients.iter().map(|to| (&to.address).into()).collect();
    let sender = (&envelope.sender).into();
    let recipient_count = recipients.len();
    let mut batch = log.batch(0);
    batch.add(&MailEvent::CreatedByPanel { id });
    batch.add(&MailEvent::MessageIdHeader { id, value: &format!("<{id}@{hostname}>") });
    batch.add(&MailEvent::Active { id, sender, size_bytes: *size_bytes, recipient_count });
    batch.add(&MailEvent::Envelope { id, greeting: None, recipients });
    batch.happened_at(created);
    if let Some(proof) = proof {
        add_durable(&mut batch, id, proof, None);
    }
    batch.write();
}

/// Adds the nodes on which a message is stored, and in a fleet its first keeper.
fn add_durable(batch: &mut Batch<'_>, id: MessageId, proof: &PlacementProof, copies: Option<&str>) {
    let join = |label: fn(&Member) -> &str| {
        let mut labels: Vec<&str> = proof.nodes().map(|(_, member)| label(member)).collect();
        labels.dedup();
        labels.join("+")
    };
    batch.add(&MailEvent::Durable {
        id,
        nodes: proof.nodes().map(|(node, _)| node).collect(),
        power: &join(|member| &member.placement.power),
        network: &join(|member| &member.placement.network),
        index: proof.index().0,
        copies,
    });
}
