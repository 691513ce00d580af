//! One SMTP or LMTP transaction over a greeted connection. `exchange` lists the steps.
//!
//! Commands are pipelined if the host offers it (RFC 2920). The final dot, or the last byte of the
//! last chunk, needs a fresh permit. Without one the connection is dropped and the host keeps
//! nothing.
//!
//! The next leader resends a delivered message only if the settlement was not committed. So the
//! final dot also waits while two results of the connection are uncommitted (P4).

use std::sync::{Arc, Mutex};
use std::time::Duration;

use holdfast_base::clock;
use holdfast_base::config::EightBit;
use holdfast_cluster::{Cluster, FinalDotPermit, Term};
use holdfast_core::queue::settlement::DeliveryStatus;
use holdfast_core::queue::tables::routes::Protocol;
use holdfast_core::queue::{Message, Queue};
use holdfast_core::smtp::reply::ReceivedReply;
use holdfast_events::mail_event::UNANSWERED;

use super::ahead::{Ahead, Answer, FinalReply, NextJob};
use super::body::{BodySent, needs_no_chunks, send_chunks, send_data};
use super::connection::{Connection, ConnectionError};
use super::envelope::{EnvelopeCommands, MissingExtension, envelope_commands};
use super::reply_policy::{ReplyClass, Stage, blames_protocol, classify_reply, delivery_status, mentions};
use super::split::{Split, refuses_several_domains, says_too_many};
use super::throttling::Throttling;
use super::transaction_end::{DisconnectStage, Findings, TransactionEnd, TransactionError};
use crate::deliver::attempt::AttemptResult;
use crate::deliver::diagnostic::{Diagnostic, EnhancedStatus};
use crate::deliver::host::hints::AheadLesson;
use crate::deliver::in_flight::{DotSlots, FinalDot, FreeSlot};
use crate::deliver::leadership::final_dot_permit;

/// Wait for a reply sent before the host disconnected. It has either arrived or never will.
const LAST_REPLY_TIMEOUT: Duration = Duration::from_secs(1);
/// Longest wait for the commit of an earlier result. Then the connection is dropped.
const SLOT_TIMEOUT: Duration = Duration::from_secs(10);
/// Characters of a diagnostic kept per recipient.
const DIAGNOSTIC_CHARS_MAX: usize = 500;

/// The settings and handles of a transaction.
pub(crate) struct TransactionContext<'a> {
    pub(crate) cluster: &'a Cluster,
    pub(crate) queue: &'a Mutex<Queue>,
    pub(crate) term: Term,
    /// The job's deferrals so far.
    pub(crate) attempts: u32,
    /// Timeout for the reply to the final dot or to a chunk.
    pub(crate) data_timeout: Duration,
    /// Timeout for all other replies.
    pub(crate) command_timeout: Duration,
    pub(crate) eight_bit: EightBit,
    pub(crate) utf8_header: EightBit,
    pub(crate) slots: &'a DotSlots,
    /// Called when the host accepts MAIL, so other mail need not wait for this transaction's end.
    pub(crate) on_sender_accepted: &'a (dyn Fn() + Sync),
    pub(crate) next: &'a dyn NextJob,
}

/// Sends `message` to `recipients`. The caller passes the final dot on with the results.
///
/// `ahead` is this message's envelope if that is sent already, and afterwards the next one's.
pub(crate) async fn run(
    context: &TransactionContext<'_>,
    connection: &mut Connection,
    ahead: &mut Option<Ahead>,
    message: &Message,
    recipients: &[u16],
) -> (TransactionEnd, Findings, Option<Arc<FinalDot>>) {
    let mut transaction = OutboundTransaction {
        context,
        connection,
        message,
        results: Vec::new(),
        split: Split::default(),
        findings: Findings::default(),
        final_dot: None,
        uses_chunks: false,
        own_envelope: None,
        next_envelope: None,
    };
    let exchanged = transaction.exchange(recipients, ahead.take()).await;
    *ahead = transaction.next_envelope.take();
    let final_dot = transaction.final_dot.take().map(Arc::new);
    let parts = std::mem::take(&mut transaction.split).into_parts();
    let findings = Findings { parts, ..std::mem::take(&mut transaction.findings) };
    (transaction.finish(recipients, exchanged), findings, final_dot)
}

/// True if the host caused a lost connection, so other hosts should be tried first.
///
/// A local failure does not count. Nor does a host's rejection of BDAT, since it gets DATA next
/// time.
pub(crate) fn is_host_at_fault(connection: &Connection, results: &[AttemptResult]) -> bool {
    let rejects_bdat = connection.offered.chunking && connection.takes_chunks() == Some(false);
    !rejects_bdat
        && results.iter().any(|result| result.is_deferred() && !result.diagnostic.code.is_local_fault())
}

/// The replies to MAIL, each RCPT and DATA, as far as they arrived.
struct EnvelopeReplies {
    /// The recipients, in the order of their RCPT commands.
    recipients: Vec<u16>,
    replies: Vec<ReceivedReply>,
    /// The error that cut the replies short. The earlier replies still count.
    lost: Option<ConnectionError>,
}

impl EnvelopeReplies {
    fn at_rcpt(&self) -> impl Iterator<Item = (&u16, &ReceivedReply)> {
        self.recipients.iter().zip(self.replies.iter().skip(1))
    }

    fn at_data(&self) -> Option<&ReceivedReply> {
        self.replies.get(1 + self.recipients.len())
    }
}

struct OutboundTransaction<'a> {
    context: &'a TransactionContext<'a>,
    connection: &'a mut Connection,
    message: &'a Message,
    results: Vec<AttemptResult>,
    split: Split,
    findings: Findings,
    final_dot: Option<FinalDot>,
    /// True if the content goes by BDAT.
    uses_chunks: bool,
    /// The envelopes of this message and of the next, if they went ahead.
    own_envelope: Option<Ahead>,
    next_envelope: Option<Ahead>,
}

impl OutboundTransaction<'_> {
    /// Runs the dialogue. On `Ok` each recipient has a result and the connection is usable.
    async fn exchange(&mut self, recipients: &[u16], ahead: Option<Ahead>) -> Result<(), TransactionError> {
        if ahead.is_none() {
            self.check_in_step().await?;
            self.choose_chunks();
        }
        let EnvelopeCommands { mail, rcpt, impossible } = self.envelope_of(self.message, recipients);
        self.record_missing_extensions(impossible);
        if rcpt.is_empty() {
            return Ok(());
        }
        self.split = Split::new(rcpt.len());
        let envelope = match ahead {
            Some(ahead) => self.resume_envelope(ahead, mail, rcpt).await?,
            None => self.send_envelope(mail, rcpt).await,
        };
        let is_sender_accepted = self.on_mail_reply(&envelope)?;
        let accepted = if is_sender_accepted { self.on_rcpt_replies(&envelope)? } else { Vec::new() };
        if let Some(error) = envelope.lost {
            return Err(error.into());
        }
        if accepted.is_empty() {
            return self.end_without_message(&envelope).await;
        }
        let sent = self.send_body(&accepted, envelope.at_data()).await?;
        let early_reply = match sent {
            BodySent::AllButTheEnd(end) => {
                let slot = tokio::time::timeout(SLOT_TIMEOUT, self.context.slots.take()).await;
                let slot = slot.map_err(|_| TransactionError::NotAttempted)?;
                if self.connection.has_no_pending_input().await {
                    return self.complete_message(slot, end, &accepted).await;
                }
                self.read_reply().await?
            }
            BodySent::Refused(stage, reply) => return self.on_body_refused(stage, &reply, &accepted).await,
            BodySent::Lost(why) => {
                self.connection.reply(LAST_REPLY_TIMEOUT).await.map_err(|_| TransactionError::Broken(why))?
            }
        };
        Err(self.on_early_reply(&early_reply, &accepted))
    }

    /// Defers the recipients that an error left without a result.
    fn finish(mut self, recipients: &[u16], exchanged: Result<(), TransactionError>) -> TransactionEnd {
        let Err(error) = exchanged else {
            self.connection.transactions += 1;
            self.connection.has_delivered = self.results.iter().any(AttemptResult::is_delivered);
            return TransactionEnd::Done(self.results);
        };
        let (why, stage) = match error {
            TransactionError::Stale => return TransactionEnd::Stale,
            TransactionError::NotAttempted if self.results.is_empty() => return TransactionEnd::NotAttempted,
            TransactionError::NotAttempted => {
                (Diagnostic::local(EnhancedStatus::NOT_ACCEPTING, "not tried"), DisconnectStage::Within)
            }
            TransactionError::Closing(reply) => (reply, DisconnectStage::Closing),
            TransactionError::Broken(why) if self.connection.accepted_sender => {
                (why, DisconnectStage::Within)
            }
            TransactionError::Broken(why) => (why, DisconnectStage::Before),
        };
        let mut unanswered = recipients.to_vec();
        unanswered.retain(|n| self.results.iter().all(|result| result.recipient != *n));
        self.record(&unanswered, DeliveryStatus::Deferred, &why);
        TransactionEnd::Lost(self.results, stage)
    }

    /// Fails if the host has sent unrequested input, because replies could not be matched to
    /// commands.
    async fn check_in_step(&mut self) -> Result<(), TransactionError> {
        if self.connection.has_no_pending_input().await {
            return Ok(());
        }
        if self.is_reused() {
            return Err(TransactionError::Stale);
        }
        let why = format!("{} does not wait for its turn", self.connection.host.name);
        Err(TransactionError::broken(EnhancedStatus::PROTOCOL_ERROR, &why))
    }

    fn choose_chunks(&mut self) {
        // BDAT may have failed on another connection since EHLO, and LMTP servers rarely know it.
        self.connection.offered.chunking &= self.connection.takes_chunks() != Some(false) && !self.is_lmtp();
        self.uses_chunks = self.connection.offered.chunking;
    }

    fn envelope_of(&self, message: &Message, recipients: &[u16]) -> EnvelopeCommands {
        let TransactionContext { eight_bit, utf8_header, .. } = *self.context;
        envelope_commands(message, recipients, &self.connection.offered, eight_bit, utf8_header)
    }

    /// Records a result for recipients that need an extension which the host lacks.
    fn record_missing_extensions(&mut self, impossible: Vec<(u16, MissingExtension)>) {
        if !impossible.is_empty() && self.connection.skipped_tls() {
            self.connection.insist_on_tls(); // The host may offer more within TLS.
        }
        for (recipient, MissingExtension { subject, detail, keyword }) in impossible {
            // A host that is unavailable now may offer the extension.
            let (class, status) = if self.connection.is_fallback_host {
                (4, DeliveryStatus::Deferred)
            } else {
                (5, DeliveryStatus::Failed)
            };
            let why = format!("{keyword} is required, and {} does not offer it", self.connection.host.name);
            self.record(
                &[recipient],
                status,
                &Diagnostic::local(EnhancedStatus(class, subject, detail), &why),
            );
        }
    }

    /// Takes the replies to an envelope that went ahead. A refused one is sent again by itself.
    async fn resume_envelope(
        &mut self,
        mut ahead: Ahead,
        mail: String,
        rcpt: Vec<(u16, String)>,
    ) -> Result<EnvelopeReplies, TransactionError> {
        match ahead.answer(self.connection).await {
            Answer::Accepted => {
                let recipients = rcpt.into_iter().map(|(number, _)| number).collect();
                let replies = self.own_envelope.insert(ahead).take_replies();
                return Ok(EnvelopeReplies { recipients, replies, lost: None });
            }
            Answer::Closed | Answer::Stumbled => return Err(TransactionError::Stale),
            Answer::Refused => {}
        }
        if self.check_in_step().await.is_err()
            || self.reset().await.is_err()
            || self.check_in_step().await.is_err()
        {
            ahead.conclude(self.connection, AheadLesson::Stumbles);
            return Err(TransactionError::Stale);
        }
        let envelope = self.send_envelope(mail, rcpt).await;
        let passes_alone = envelope.replies.iter().any(|reply| reply.code == 354);
        ahead.conclude(
            self.connection,
            if passes_alone { AheadLesson::Stumbles } else { AheadLesson::Nothing },
        );
        Ok(envelope)
    }

    /// Appends the next job's envelope to `end`, if that can go ahead.
    fn append_next_envelope(&self, end: &mut Vec<u8>) -> Option<Ahead> {
        let connection = &*self.connection;
        let TransactionContext { cluster, next, .. } = self.context;
        let is_able = connection.offered.pipelining && connection.has_delivered && !self.is_lmtp();
        if !is_able || !connection.hints.may_go_ahead(connection.host.address, clock::now()) {
            return None;
        }
        let (message, recipients) = next.claim_ahead(connection)?;
        let EnvelopeCommands { mail, rcpt, impossible } = self.envelope_of(&message, &recipients);
        let fits = impossible.is_empty()
            && !self.seeks_culprit(&recipients)
            && (!connection.offered.chunking
                || needs_no_chunks(&|index| cluster.body(index), &message, &recipients));
        let Some(ahead) = fits.then(|| Ahead::begin(connection, rcpt.len() + 2)).flatten() else {
            next.give_back();
            return None;
        };
        for line in [&*mail].into_iter().chain(rcpt.iter().map(|it| &*it.1)).chain(["DATA"]) {
            end.extend_from_slice(line.as_bytes());
            end.extend_from_slice(b"\r\n");
        }
        Some(ahead)
    }

    /// True if a disconnect is likely. It can swallow pipelined replies, and so hide its cause.
    fn seeks_culprit(&self, recipients: &[u16]) -> bool {
        recipients.len() > 1 && self.connection.failed_recently()
    }

    /// Sends MAIL, each RCPT and, unless the body goes in chunks, DATA.
    async fn send_envelope(&mut self, mail: String, rcpt: Vec<(u16, String)>) -> EnvelopeReplies {
        let (recipients, rcpt): (Vec<u16>, Vec<String>) = rcpt.into_iter().unzip();
        let mut commands = vec![mail];
        commands.extend(rcpt);
        if !self.uses_chunks {
            commands.push("DATA".into());
        }
        let mut replies = Vec::with_capacity(commands.len());
        let is_pipelined = self.connection.offered.pipelining && !self.seeks_culprit(&recipients);
        let sent = if is_pipelined {
            self.send_pipelined(&commands, &mut replies).await
        } else {
            self.send_one_by_one(&commands, &mut replies).await
        };
        if is_pipelined && replies.is_empty() {
            self.split.on_break_without_reply(&recipients);
        }
        EnvelopeReplies { recipients, replies, lost: sent.err() }
    }

    async fn send_pipelined(
        &mut self,
        commands: &[String],
        replies: &mut Vec<ReceivedReply>,
    ) -> Result<(), ConnectionError> {
        let batch: String = commands.iter().flat_map(|line| [line.as_str(), "\r\n"]).collect();
        self.connection.send(batch.as_bytes()).await?;
        for _ in commands {
            replies.push(self.read_reply().await?.shortened());
        }
        Ok(())
    }

    /// Stops after a refused MAIL or a 421, and before DATA if no recipient was accepted.
    async fn send_one_by_one(
        &mut self,
        commands: &[String],
        replies: &mut Vec<ReceivedReply>,
    ) -> Result<(), ConnectionError> {
        for (n, line) in commands.iter().enumerate() {
            let is_data = n + 1 == commands.len() && !self.uses_chunks;
            if is_data && !replies[1..].iter().any(|reply| is_good(Stage::Rcpt, reply)) {
                break;
            }
            self.connection.send(format!("{line}\r\n").as_bytes()).await?;
            replies.push(self.read_reply().await?.shortened());
            if replies[n].code == 421 || !is_good(Stage::Mail, &replies[0]) {
                break;
            }
        }
        Ok(())
    }

    /// Returns true if the host accepted the sender. A refusal is the result of all recipients.
    fn on_mail_reply(&mut self, envelope: &EnvelopeReplies) -> Result<bool, TransactionError> {
        let reply = envelope.replies.first();
        let class = reply.map(|reply| classify_reply(Stage::Mail, reply.code));
        // Some hosts refuse for what the connection has carried, so only a new one can give the verdict.
        let is_used_up = matches!(class, None | Some(ReplyClass::Closing))
            || reply.is_some_and(|it| it.code >= 500 && (blames_protocol(it) || mentions(it, &["too many"])));
        if is_used_up && self.is_reused() && self.results.is_empty() {
            return Err(TransactionError::Stale);
        }
        let Some(reply) = reply else {
            return Err(match &envelope.lost {
                Some(error) => error.clone().into(),
                None => TransactionError::broken(EnhancedStatus::BAD_CONNECTION, "no reply to MAIL"),
            });
        };
        if !self.record_reply(Stage::Mail, reply, &envelope.recipients) {
            self.connection.accepted_sender = true;
            self.findings.took_sender = true;
            (self.context.on_sender_accepted)();
            return Ok(true);
        }
        // The host's system is at fault (RFC 3463 §3.4), so another host may take the mail.
        if class == Some(ReplyClass::Later) && EnhancedStatus::of_reply(reply).is_temporary_system_failure() {
            self.connection.record_failure();
            self.connection.needs_new_connection |= self.connection.has_other_hosts;
            self.connection.reports_system_failure = !self.connection.has_other_hosts;
        }
        check_not_closing(Stage::Mail, reply)?;
        Ok(false)
    }

    /// Records the refused recipients and returns the accepted ones.
    fn on_rcpt_replies(&mut self, envelope: &EnvelopeReplies) -> Result<Vec<u16>, TransactionError> {
        let mut accepted = Vec::new();
        for (n, &recipient) in envelope.recipients.iter().enumerate() {
            let unasked = &envelope.recipients[n + 1..];
            let Some(reply) = envelope.replies.get(1 + n) else {
                self.on_break(&accepted, unasked);
                break;
            };
            // Some hosts count recipients per connection, so only a new one can give the verdict.
            if n == 0 && reply.code >= 500 && self.is_reused() && says_too_many(reply) {
                return Err(TransactionError::Stale);
            }
            if self.record_reply(Stage::Rcpt, reply, &[recipient]) {
                self.findings.refused_recipients.push(recipient);
            } else {
                accepted.push(recipient);
                self.findings.took_recipient = true;
            }
            check_not_closing(Stage::Rcpt, reply).inspect_err(|_| self.on_break(&accepted, unasked))?;
        }
        Ok(accepted)
    }

    /// Separates the other recipients from the one at which the connection ended.
    fn on_break(&mut self, accepted: &[u16], unasked: &[u16]) {
        self.split.on_break(accepted, unasked);
        self.findings.blames_recipient = !accepted.is_empty();
        // The other recipients' transactions will show whether the host throttles.
        match &mut self.findings.throttling {
            None | Some((Throttling::Stated, _)) => {}
            throttling if !accepted.is_empty() => *throttling = None,
            Some((last_results, _)) if !unasked.is_empty() => *last_results = Throttling::Closing,
            Some(_) => {}
        }
    }

    /// Ends a transaction whose sender or recipients were all refused.
    ///
    /// A host that still answered DATA with 354 gets a lone dot (RFC 2920 §3.1). If it accepted a
    /// recipient it would deliver that empty message, so the connection is dropped instead.
    async fn end_without_message(&mut self, envelope: &EnvelopeReplies) -> Result<(), TransactionError> {
        if envelope.at_data().is_some_and(|reply| reply.code == 354) {
            if envelope.at_rcpt().any(|(_, reply)| reply.code < 300) {
                let why = "354 though MAIL was refused";
                return Err(TransactionError::broken(EnhancedStatus::PROTOCOL_ERROR, why));
            }
            self.connection.send(b".\r\n").await?;
            self.read_reply().await?;
        }
        self.reset().await
    }

    /// Sends the message except for its end.
    async fn send_body(
        &mut self,
        recipients: &[u16],
        data_reply: Option<&ReceivedReply>,
    ) -> Result<BodySent, TransactionError> {
        let TransactionContext { cluster, data_timeout, .. } = *self.context;
        let read = |index| cluster.body(index);
        let sent = match (self.uses_chunks, data_reply) {
            (true, _) => send_chunks(&read, self.connection, self.message, recipients, data_timeout).await,
            (false, None) => {
                return Err(TransactionError::broken(EnhancedStatus::PROTOCOL_ERROR, "no reply to DATA"));
            }
            (false, Some(reply)) if !is_good(Stage::Data, reply) => {
                Ok(BodySent::Refused(Stage::Data, reply.clone()))
            }
            (false, Some(_)) => send_data(&read, self.connection, self.message, recipients).await,
        };
        match sent {
            Err(TransactionError::Broken(why)) => Ok(BodySent::Lost(why)),
            sent => sent,
        }
    }

    /// Handles the refusal of DATA or of a chunk.
    async fn on_body_refused(
        &mut self,
        stage: Stage,
        reply: &ReceivedReply,
        accepted: &[u16],
    ) -> Result<(), TransactionError> {
        if stage == Stage::End && self.detect_unknown_bdat(reply) {
            return Err(TransactionError::closing(reply));
        }
        self.record_reply(stage, reply, accepted);
        check_not_closing(stage, reply)?;
        self.reset().await
    }

    /// Handles a reply before the message's end: the host judged a part, or read it as commands.
    ///
    /// A refusal counts and a success does not. The end stays unsent, because its reply could not
    /// be identified.
    fn on_early_reply(&mut self, reply: &ReceivedReply, accepted: &[u16]) -> TransactionError {
        if !self.detect_unknown_bdat(reply) && !is_good(Stage::End, reply) {
            self.record_reply(Stage::End, reply, &accepted[..self.recipients_per_reply(accepted)]);
        }
        let why = format!("answered before the end: {}", reply.one_line());
        TransactionError::broken(EnhancedStatus::PROTOCOL_ERROR, &why)
    }

    /// Sends the message's end under a permit, and records the final replies.
    async fn complete_message(
        &mut self,
        slot: FreeSlot,
        mut end: Vec<u8>,
        accepted: &[u16],
    ) -> Result<(), TransactionError> {
        self.next_envelope = self.append_next_envelope(&mut end);
        let permit = self.permit(slot, accepted).await.ok_or(TransactionError::NotAttempted)?;
        send_end(self.connection, permit, &end).await.map_err(unanswered)?;
        let mut ending = Ok(());
        for recipients in accepted.chunks(self.recipients_per_reply(accepted)) {
            let reply = self.read_final_reply().await?;
            match &self.own_envelope {
                Some(ahead) if ahead.voids(self.connection, &reply) => return Err(TransactionError::Stale),
                Some(ahead) => ahead.conclude(self.connection, AheadLesson::Works),
                None => {}
            }
            if self.detect_unknown_bdat(&reply) {
                return Err(TransactionError::closing(&reply));
            }
            self.record_reply(Stage::End, &reply, recipients);
            // Replies that follow a 421 still count for their recipients.
            ending = ending.and(check_not_closing(Stage::End, &reply));
        }
        ending
    }

    async fn read_final_reply(&mut self) -> Result<ReceivedReply, TransactionError> {
        let TransactionContext { next, data_timeout, .. } = *self.context;
        let Some(ahead) = &mut self.next_envelope else {
            return self.connection.reply(data_timeout).await.map_err(unanswered);
        };
        match ahead.final_reply(self.connection, next, data_timeout).await {
            FinalReply::Counts(reply) => Ok(reply),
            FinalReply::Void => Err(TransactionError::Stale),
            FinalReply::Missing(error) => Err(unanswered(error)),
        }
    }

    /// Registers the final dot and gets its permit; `None` during a drain or without the lease.
    async fn permit(&mut self, slot: FreeSlot, accepted: &[u16]) -> Option<FinalDotPermit> {
        self.final_dot = Some(slot.begin_final_dot((self.message.id, accepted.to_vec()))?);
        final_dot_permit(self.context.cluster, self.context.queue, self.context.term, self.message.id).await
    }

    async fn reset(&mut self) -> Result<(), TransactionError> {
        self.connection.send(b"RSET\r\n").await?;
        match self.read_reply().await? {
            reply if reply.code == 250 => Ok(()),
            reply => Err(TransactionError::closing(&reply)),
        }
    }

    async fn read_reply(&mut self) -> Result<ReceivedReply, ConnectionError> {
        self.connection.reply(self.context.command_timeout).await
    }

    /// Records the result that `reply` gives to `recipients`. Returns false if they proceed
    /// instead.
    fn record_reply(&mut self, stage: Stage, reply: &ReceivedReply, recipients: &[u16]) -> bool {
        let is_split = self.split.on_reply(stage, reply, recipients);
        let status = match delivery_status(stage, classify_reply(stage, reply.code)) {
            None => return false,
            Some(DeliveryStatus::Failed) if is_split || self.excuse_rejection(reply) => {
                DeliveryStatus::Deferred
            }
            Some(status) => status,
        };
        if status == DeliveryStatus::Deferred {
            if refuses_several_domains(reply) {
                self.connection.note_single_domain();
            } else if !is_split {
                self.note_throttling(stage, reply);
            }
        }
        self.record(recipients, status, &Diagnostic::of_reply(reply));
        true
    }

    fn note_throttling(&mut self, stage: Stage, reply: &ReceivedReply) {
        if let Some(last_results) = Throttling::of(stage, reply, self.context.attempts)
            && self.findings.throttling.as_ref().is_none_or(|(strongest, _)| last_results > *strongest)
        {
            self.findings.throttling = Some((last_results, reply.clone().shortened()));
        }
    }

    /// Decides whether a 5xx reply only defers, because it is no verdict on the mail.
    fn excuse_rejection(&mut self, reply: &ReceivedReply) -> bool {
        if self.connection.may_be_due_to_plaintext(reply.code) {
            self.connection.insist_on_tls();
            return true;
        }
        // A route's host demands a login, which an operator can provide.
        let lacks_login = reply.code == 530 && self.connection.host.is_of_route;
        lacks_login || self.connection.is_behind_deferral
    }

    fn record(&mut self, recipients: &[u16], status: DeliveryStatus, diagnostic: &Diagnostic) {
        self.results.extend(recipients.iter().map(|&recipient| AttemptResult {
            recipient,
            status: status.clone(),
            diagnostic: diagnostic.shortened(DIAGNOSTIC_CHARS_MAX),
        }));
    }

    /// Detects and remembers a host that offered CHUNKING but does not know BDAT.
    ///
    /// Its reply is no verdict on the message. It reads the chunk as commands, so the connection
    /// must end; the next one uses DATA.
    fn detect_unknown_bdat(&self, reply: &ReceivedReply) -> bool {
        let is_unknown = self.uses_chunks && matches!(reply.code, 500..=504);
        if is_unknown {
            tracing::warn!(
                host = self.connection.host.name,
                reply = reply.one_line(),
                "CHUNKING was offered, and BDAT is unknown"
            );
            self.connection.note_chunks(false);
        }
        is_unknown
    }

    /// SMTP has one final reply for all recipients, LMTP one for each (RFC 2033 §4.2).
    fn recipients_per_reply(&self, accepted: &[u16]) -> usize {
        if self.is_lmtp() { 1 } else { accepted.len() }
    }

    fn is_lmtp(&self) -> bool {
        self.connection.host.protocol == Protocol::Lmtp
    }

    /// True after the first transaction. Many hosts limit the messages per connection.
    fn is_reused(&self) -> bool {
        self.connection.transactions > 0
    }
}

fn is_good(stage: Stage, reply: &ReceivedReply) -> bool {
    classify_reply(stage, reply.code) == ReplyClass::Good
}

fn check_not_closing(stage: Stage, reply: &ReceivedReply) -> Result<(), TransactionError> {
    match classify_reply(stage, reply.code) {
        ReplyClass::Closing => Err(TransactionError::closing(reply)),
        ReplyClass::Good | ReplyClass::Later | ReplyClass::Failed => Ok(()),
    }
}

/// Describes a failure after the final dot, when the host may have the message.
fn unanswered(error: ConnectionError) -> TransactionError {
    let text = format!("{}; {UNANSWERED}", error.0.text);
    TransactionError::Broken(Diagnostic { code: error.0.code, text })
}

/// Sends the final dot or the last byte of the last chunk, which always takes a permit. For an
/// empty last chunk that byte is the command's LF.
async fn send_end(
    connection: &mut Connection,
    _permit: FinalDotPermit,
    end: &[u8],
) -> Result<(), ConnectionError> {
    connection.send(end).await
}
