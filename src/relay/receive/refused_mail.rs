//! Journals a refusal once for each recipient, so that the recipient's customer finds it.

use holdfast_core::smtp::address::Mailbox;
use holdfast_core::smtp::reply::Reply;
use holdfast_events::counters::{refusal_reason, refusal_reason_of_customer};
use holdfast_events::mail_event::MailEvent;
use holdfast_tenancy::filter::senders::Remedy;

use super::client::Client;
use super::context::ListenerContext;

/// The transaction in which recipients were refused.
pub(super) struct RefusedMail<'a> {
    pub(super) sender: &'a str,
    /// The client's login.
    pub(super) user: Option<&'a str>,
    /// The `Message-ID` header, if the content was sent.
    pub(super) message_id: Option<&'a str>,
    /// The address in From, likewise.
    pub(super) author: Option<&'a str>,
    pub(super) remedy: Option<Remedy>,
}

impl RefusedMail<'_> {
    /// Journals the refusal of `recipients`, each with the owner for whom it was accepted.
    pub(super) fn journal<'r>(
        &self,
        context: &ListenerContext,
        client: &Client,
        recipients: impl Iterator<Item = (&'r Mailbox, Option<&'r str>)>,
        reply: &Reply,
    ) {
        let &RefusedMail { sender, user, message_id, author, remedy } = self;
        let mut batch = context.log.batch(client.number);
        let mut reason = refusal_reason(reply);
        if let Some(smarthost) = &context.smarthost {
            batch
                .attempted_by(&smarthost.customer_of(client.applicant(user), sender), &sender.to_lowercase());
            reason = refusal_reason_of_customer(reply);
        }
        let client = client.name().peer();
        let sender = sender.into();
        let code = reply.code();
        let text = reply.text();
        for (recipient, owner) in recipients.map(|(to, owner)| (to.into(), owner)) {
            batch.add_for(
                owner.as_slice(),
                &MailEvent::RefusedRecipient {
                    client,
                    sender,
                    recipient,
                    message_id,
                    author,
                    remedy: remedy.map(Remedy::word),
                    reason,
                    code,
                    text,
                },
            );
        }
        batch.write();
    }
}
