//! The envelope of a received message.

use std::collections::BTreeSet;

use holdfast_base::clock;
use holdfast_base::config::OutboundTls;
use holdfast_core::queue::message::{
    Envelope, Extensions, Recipient, SENT_AS_TAG, SUBMITTED_TAG, Submitter, TlsRequest,
};
use holdfast_core::smtp::address::Mailbox;
use holdfast_tenancy::tls_partner;

use super::client::Client;
use super::content_checks::CheckedContent;
use super::context::ListenerContext;
use super::policy::recipient_policy::RelayRight;
use super::received_header::MessageHeader;
use super::transaction::{AcceptedRecipient, Transaction};
use holdfast_core::queue::feature_level;

/// Builds the envelope that is stored with a message.
pub(super) fn envelope(
    context: &ListenerContext,
    client: &Client,
    transaction: &Transaction,
    header: &MessageHeader,
    eight_bit: bool,
) -> Envelope {
    let accepted = &transaction.recipients;
    let with_dsn = accepted.iter().enumerate().filter(|(_, accepted)| !accepted.dsn.is_empty());
    let needs_tls = context.outbound_tls == OutboundTls::Require
        || accepted.iter().any(|to| to.right == RelayRight::Return { needs_tls: true });
    // REQUIRETLS overrides a `TLS-Required: No` header (RFC 8689 §3).
    let tls = match transaction.parameters.require_tls {
        true if needs_tls => TlsRequest::Strict,
        true => TlsRequest::Required,
        false if needs_tls => TlsRequest::Encrypted,
        false if header.waives_tls && context.keeps_extensions() => TlsRequest::Waived,
        false => TlsRequest::None,
    };
    let mut extensions = Extensions {
        tls,
        delay_reported: Default::default(),
        guarded: transaction.is_return(),
        hold: None,
        tagged: Default::default(),
        submitter: context.keeps_submitter().then(|| Submitter {
            address: transaction.forwarded_for.unwrap_or(client.peer.ip()).to_canonical(),
            user: transaction.user.clone(),
        }),
        utf8_header: transaction.parameters.utf8 && header.is_international,
        dsn: transaction.parameters.dsn.clone(),
        recipients: with_dsn.map(|(n, accepted)| (n as u16, accepted.dsn.clone())).collect(),
    };
    let owners = accepted.iter().filter_map(|it| Some((it.mailbox.domain().into(), it.owner.clone()?)));
    extensions.tagged.owners.extend(owners);
    extensions.tagged.is_submitted =
        client.submits(context, transaction) && context.intake.queue().tags().contains(&SUBMITTED_TAG);
    extensions.tagged.is_of_client =
        client.is_author(context, transaction) && context.intake.queue().awaits_bounces();
    if client.may_relay_in(context, transaction) && context.intake.queue().tags().contains(&SENT_AS_TAG) {
        extensions.tagged.sent_as = sent_as(context, transaction, header);
    }
    let recipient = |accepted: &AcceptedRecipient| {
        Recipient::new(accepted.mailbox.clone(), accepted.right != RelayRight::Route)
    };
    Envelope {
        sender: transaction.sender.clone(),
        recipients: accepted.iter().map(recipient).collect(),
        eight_bit,
        arrival_unix_s: clock::unix_s(),
        confidential: client.settings.require_tls
            || context.implicit_tls
            || transaction.parameters.require_tls
            || needs_tls,
        extensions,
    }
}

/// Lists the domains, beside the sender's, in whose name a client sends.
fn sent_as(context: &ListenerContext, transaction: &Transaction, header: &MessageHeader) -> BTreeSet<String> {
    let sender = transaction.sender.0.as_ref().map(Mailbox::domain);
    // `<>` and `root` name no domain, so the client's own name stands for one.
    let lacks_domain = sender.is_none_or(|it| it.eq_ignore_ascii_case(&context.settings.hostname));
    let client = lacks_domain.then(|| format!("x@{}", transaction.helo.0));
    let named = header.author.iter().chain(&header.coauthors).chain(&client);
    let named = named.filter_map(|it| Mailbox::parse_international(it).ok());
    named.map(|it| it.domain().to_owned()).filter(|it| it.contains('.') && Some(&**it) != sender).collect()
}

/// Notes what matters if the message is kept: whether its sender may be told, and its days in quarantine.
pub(super) fn note_for_keeping(
    context: &ListenerContext,
    envelope: &mut Envelope,
    content: Option<&CheckedContent>,
) {
    let sender = envelope.sender.0.as_ref();
    let is_verified = content.zip(sender).is_some_and(|(content, sender)| content.vouches_for(sender));
    if !is_verified && envelope.judgement().is_none() {
        return;
    }
    let queue = context.intake.queue();
    if queue.level() < feature_level::REJECTIONS {
        return;
    }
    let days_of = |(recipient, number): (&Recipient, u16)| {
        let owner = envelope.quarantine_owner(number).filter(|_| envelope.is_quarantined(number))?;
        Some((recipient.address.domain().into(), queue.quarantine_days(owner).0))
    };
    let days = envelope.recipients.iter().zip(0..).filter_map(days_of).collect();
    envelope.extensions.tagged.quarantine_days = days;
    envelope.extensions.tagged.is_sender_verified = is_verified;
}

/// Lists each recipient with the TLS partner whose rule it has met on the way in, or must meet on the way out.
pub(super) fn tls_partners<'t>(
    context: &ListenerContext,
    client: &Client,
    transaction: &'t Transaction,
    envelope: &Envelope,
) -> Vec<(&'t Mailbox, String)> {
    let queue = context.intake.queue();
    let sender = &transaction.sender;
    let partner = |to: &AcceptedRecipient| match to.right {
        RelayRight::Route => {
            client.tls.as_ref().and_then(|_| tls_partner::of_incoming(&queue, sender, to.mailbox.domain()))
        }
        _ => tls_partner::of_outgoing(&queue, envelope, to.mailbox.domain()),
    };
    transaction.recipients.iter().filter_map(|to| Some((&to.mailbox, partner(to)?.to_owned()))).collect()
}
