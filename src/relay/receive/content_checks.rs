//! The work on a message's content before its 250: checks of incoming mail, or the signature of a
//! customer's domain or of the operator's.

use holdfast_core::queue::MessageId;
use holdfast_core::queue::message::Envelope;
use holdfast_core::queue::outgoing::Outgoing;
use holdfast_core::queue::settings::DmarcAction;
use holdfast_core::smtp::address::Mailbox;
use holdfast_core::smtp::reply::Reply;
use holdfast_events::mail_event::MailEvent;
use holdfast_tenancy::sending::denial::Denial;

use super::client::Client;
use super::context::ListenerContext;
use super::domain_signature::{DomainSignature, Signed};
use super::sender_checks::{CheckedSender, SenderChecks};
use super::smarthost::submission::{Submission, Submitted};
use super::transaction::Transaction;

enum Work {
    Incoming(Box<SenderChecks>),
    Outgoing(Box<Submission>),
    Signing(Box<DomainSignature>),
}

/// The work on one message while it arrives.
pub(super) struct ContentChecks {
    work: Work,
    /// Bytes that [`ContentChecks::absorb`] has yet to pass over before the body begins.
    header_bytes_left: usize,
}

/// A message that may be accepted.
pub(super) enum CheckedContent {
    Incoming(Box<CheckedSender>),
    Outgoing(Box<Submitted>),
    Signed(Signed),
}

impl ContentChecks {
    /// Begins with the client's header `fields`, if there is work. The stored body begins at `body_offset`.
    ///
    /// # Errors
    /// The deferral of a message that is to be signed, and cannot be.
    pub(super) fn begin(
        context: &ListenerContext,
        client: &Client,
        transaction: &Transaction,
        fields: &[u8],
        body_offset: usize,
    ) -> Result<Option<ContentChecks>, Reply> {
        let work = if let Some(smarthost) = &context.smarthost {
            let is_from_cloud = client.applicant(transaction.user.as_deref()).cloud.is_some();
            Work::Outgoing(Submission::new(smarthost.clone(), fields, is_from_cloud).into())
        } else if client.may_relay_in(context, transaction) {
            let Some(signature) = DomainSignature::begin(context, client, transaction, fields)? else {
                return Ok(None);
            };
            Work::Signing(signature.into())
        } else {
            let action = context.sender_checker.action_for(&context.intake.queue(), transaction);
            if action == DmarcAction::Off {
                return Ok(None);
            }
            Work::Incoming(SenderChecks::new(context.sender_checker.clone(), action, fields).into())
        };
        Ok(Some(ContentChecks { work, header_bytes_left: body_offset }))
    }

    /// Takes the next stored bytes, from the message's first byte on.
    pub(super) fn absorb(&mut self, bytes: &[u8]) {
        let (header, body) = bytes.split_at(self.header_bytes_left.min(bytes.len()));
        self.header_bytes_left -= header.len();
        match &mut self.work {
            Work::Incoming(sender_checks) => sender_checks.absorb(body),
            Work::Outgoing(submission) => submission.absorb(body),
            Work::Signing(signature) => signature.absorb(body),
        }
    }

    /// Ends the work.
    ///
    /// # Errors
    /// The refusal.
    pub(super) async fn finish(
        self,
        context: &ListenerContext,
        client: &mut Client,
        transaction: &Transaction,
    ) -> Result<CheckedContent, Reply> {
        let applicant = client.applicant(transaction.user.as_deref());
        match self.work {
            Work::Outgoing(submission) => {
                let submitted = submission.finish(applicant, transaction).await.map_err(Denial::reply)?;
                Ok(CheckedContent::Outgoing(submitted.into()))
            }
            Work::Signing(signature) => signature.finish(context).await.map(CheckedContent::Signed),
            Work::Incoming(sender_checks) => {
                let result =
                    sender_checks.finish(transaction.forwarded_for.or(applicant.address), transaction).await;
                let findings =
                    result.as_ref().map_or_else(|(_, findings)| findings.as_ref(), |it| Some(&it.findings));
                findings.into_iter().for_each(|findings| context.counters.count_checks(findings.verdicts()));
                result.map(|it| CheckedContent::Incoming(it.into())).map_err(|(refusal, _)| refusal)
            }
        }
    }
}

impl CheckedContent {
    /// Returns the refusal by DMARC, which holds for a message that is not filtered.
    pub(super) fn refusal(&self) -> Option<Reply> {
        if let CheckedContent::Incoming(sender) = self { sender.refusal.clone() } else { None }
    }

    /// Puts the result into `envelope`.
    pub(super) fn mark(&self, envelope: &mut Envelope) {
        match self {
            CheckedContent::Incoming(sender) => envelope.extensions.tagged.prefix.clone_from(&sender.field),
            CheckedContent::Outgoing(submitted) => submitted.mark(envelope),
            CheckedContent::Signed(signed) => envelope.extensions.tagged.prefix.clone_from(&signed.field),
        }
    }

    /// True if the message is known to come from the domain of its envelope's `sender`.
    pub(super) fn vouches_for(&self, sender: &Mailbox) -> bool {
        match self {
            CheckedContent::Incoming(checked) => checked.findings.vouches_for(sender.domain()),
            CheckedContent::Signed(_) => true,
            CheckedContent::Outgoing(_) => false,
        }
    }

    /// Returns the mark of a customer's outgoing mail.
    pub(super) fn outgoing(&self) -> Option<&Outgoing> {
        if let CheckedContent::Outgoing(submitted) = self { Some(&submitted.outgoing) } else { None }
    }

    /// Returns the line of the mail log.
    pub(super) fn event(&self, id: MessageId) -> MailEvent<'_> {
        match self {
            CheckedContent::Incoming(sender) => sender.findings.event(id),
            CheckedContent::Signed(signed) => MailEvent::Signed { id, key: &signed.key_name },
            CheckedContent::Outgoing(submitted) => {
                let Outgoing { account, key_name, .. } = &submitted.outgoing;
                let key = key_name.as_deref().unwrap_or("none");
                MailEvent::Outgoing { id, customer: &account.customer, credential: &account.credential, key }
            }
        }
    }
}
