//! The work on a message's content before its 250: checks of incoming mail, or the signature of a
//! customer's outgoing mail.

use holdfast_core::queue::MessageId;
use holdfast_core::queue::message::Envelope;
use holdfast_core::queue::outgoing::Outgoing;
use holdfast_core::queue::settings::DmarcAction;
use holdfast_core::smtp::reply::Reply;
use holdfast_events::mail_event::MailEvent;
use holdfast_tenancy::sending::denial::Denial;

use super::client::Client;
use super::context::ListenerContext;
use super::inspection::{self, Inspected, Inspection};
use super::smarthost::submission::{Submission, Submitted};
use super::transaction::Transaction;

enum Work {
    Incoming(Box<Inspection>),
    Outgoing(Box<Submission>),
}

/// The work on one message while it arrives.
pub(super) struct Examination {
    work: Work,
    /// Bytes that [`Examination::absorb`] has yet to pass over before the body begins.
    header_bytes_left: usize,
}

/// A message that may be accepted.
pub(super) enum Examined {
    Incoming(Box<Inspected>),
    Outgoing(Box<Submitted>),
}

impl Examination {
    /// Begins with the client's header `fields`, if there is work. The stored body begins at `body_offset`.
    pub(super) fn begin(
        context: &ListenerContext,
        client: &Client,
        transaction: &Transaction,
        fields: &[u8],
        body_offset: usize,
    ) -> Option<Examination> {
        let work = if let Some(smarthost) = &context.smarthost {
            let is_from_cloud = client.applicant(transaction.user.as_deref()).cloud.is_some();
            Work::Outgoing(Submission::new(smarthost.clone(), fields, is_from_cloud).into())
        } else if client.may_relay(context) || transaction.user.is_some() {
            return None;
        } else {
            let action = inspection::action_for(&context.intake.queue(), transaction);
            let inspector = context.inspector.clone().filter(|_| action != DmarcAction::Off)?;
            Work::Incoming(Inspection::new(inspector, action, fields).into())
        };
        Some(Examination { work, header_bytes_left: body_offset })
    }

    /// Takes the next stored bytes, from the message's first byte on.
    pub(super) fn absorb(&mut self, bytes: &[u8]) {
        let (header, body) = bytes.split_at(self.header_bytes_left.min(bytes.len()));
        self.header_bytes_left -= header.len();
        match &mut self.work {
            Work::Incoming(inspection) => inspection.absorb(body),
            Work::Outgoing(submission) => submission.absorb(body),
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
    ) -> Result<Examined, Reply> {
        let applicant = client.applicant(transaction.user.as_deref());
        match self.work {
            Work::Outgoing(submission) => {
                let submitted = submission.finish(applicant, transaction).await.map_err(Denial::reply)?;
                Ok(Examined::Outgoing(submitted.into()))
            }
            Work::Incoming(inspection) => {
                let result =
                    inspection.finish(transaction.forwarded_for.or(applicant.address), transaction).await;
                let findings =
                    result.as_ref().map_or_else(|(_, findings)| findings.as_ref(), |it| Some(&it.findings));
                findings.into_iter().for_each(|findings| context.counters.count_checks(findings.verdicts()));
                result.map(|it| Examined::Incoming(it.into())).map_err(|(refusal, _)| refusal)
            }
        }
    }
}

impl Examined {
    /// Returns the refusal by DMARC, which holds for a message that is not filtered.
    pub(super) fn refusal(&self) -> Option<Reply> {
        if let Examined::Incoming(inspected) = self { inspected.refusal.clone() } else { None }
    }

    /// Puts the result into `envelope`.
    pub(super) fn mark(&self, envelope: &mut Envelope) {
        match self {
            Examined::Incoming(inspected) => envelope.extensions.tagged.prefix.clone_from(&inspected.field),
            Examined::Outgoing(submitted) => submitted.mark(envelope),
        }
    }

    /// Returns the mark of a customer's outgoing mail.
    pub(super) fn outgoing(&self) -> Option<&Outgoing> {
        if let Examined::Outgoing(submitted) = self { Some(&submitted.outgoing) } else { None }
    }

    /// Returns the line of the mail log.
    pub(super) fn event(&self, id: MessageId) -> MailEvent<'_> {
        match self {
            Examined::Incoming(inspected) => inspected.findings.event(id),
            Examined::Outgoing(submitted) => {
                let Outgoing { account, key_name, .. } = &submitted.outgoing;
                let key = key_name.as_deref().unwrap_or("none");
                MailEvent::Outgoing { id, customer: &account.customer, credential: &account.credential, key }
            }
        }
    }
}
