//! The envelope of a received message.

use holdfast_base::clock;
use holdfast_base::config::OutboundTls;
use holdfast_core::queue::message::{Envelope, Extensions, Recipient, SUBMITTED_TAG, Submitter, TlsRequest};

use super::client::Client;
use super::context::ListenerContext;
use super::policy::recipient_policy::RelayRight;
use super::received_header::MessageHeader;
use super::transaction::{AcceptedRecipient, Transaction};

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
    let listener_requires_tls = context.outbound_tls == OutboundTls::Require;
    // REQUIRETLS overrides a `TLS-Required: No` header (RFC 8689 §3).
    let tls = match transaction.parameters.require_tls {
        true if listener_requires_tls => TlsRequest::Strict,
        true => TlsRequest::Required,
        false if listener_requires_tls => TlsRequest::Encrypted,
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
            || listener_requires_tls,
        extensions,
    }
}
