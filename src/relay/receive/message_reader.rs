//! An incoming message, from its first byte after DATA or BDAT to its final reply.
//!
//! `read` takes the data off the connection within the limits on size, rate and memory. `finish`
//! has it judged, submits it to the cluster, and logs the result.
//!
//! | stage | its bytes are | it ends when |
//! | --- | --- | --- |
//! | `Buffering` | all in memory | the data ends, or no longer fits one log entry |
//! | `Identified` | behind our `Received` header; cut into pieces if they are many | the data has ended, and all pieces are committed |
//! | `Refused`, after either | read and dropped, because SMTP allows no reply before their end | the data or chunk ends |
//!
//! The id comes as late as possible, because the queue refuses old ones. It must precede the first
//! piece, because our header names it and a committed piece cannot be changed.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Buf, Bytes};
use futures_util::StreamExt;
use futures_util::stream::FuturesOrdered;
use holdfast_authentication::header::Header;
use holdfast_base::clock;
use holdfast_core::queue::message::MessageId;
use holdfast_core::queue::outgoing::Outgoing;
use holdfast_core::queue::settings::DmarcAction;
use holdfast_core::smtp::reply::Reply;
use holdfast_core::smtp::{chunk, data};
use holdfast_events::mail_event::MailEvent;
use holdfast_filter::source::Source;
use holdfast_tenancy::filter::senders::Remedy;
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::timeout;
use tracing::Instrument;

use super::accept_log::{add_acknowledgement, add_arrival};
use super::blind_copies::{is_all_header, without_blind_copies};
use super::client::{Client, SessionResult};
use super::content_checks::{CheckedContent, ContentChecks};
use super::context::ListenerContext;
use super::domain_signature;
use super::envelope::{envelope, note_for_keeping, tls_partners};
use super::filtering::{Filtered, Filtering};
use super::framing::Framing;
use super::intake::{AcceptOutcome, reply};
use super::limits::pace::{IdleLimit, ReceiveProgress};
use super::limits::receive_memory::STEP_BYTES;
use super::message_buffer::{MessageBuffer, PIECE_BYTES};
use super::pieces::{PieceInFlight, Pieces};
use super::received_header::{self, Trace};
use super::refused_mail::RefusedMail;
use super::reject_replies::filter_away;
use super::repair::Defaults;
use super::sender_checks::header_end;
use super::smarthost::provenance::poses_as;
use super::transaction::Transaction;

/// Pieces of one message that are being replicated at the same time.
const PIECES_IN_FLIGHT_MAX: usize = 4;
/// Total wait for memory without progress, before 452. A timeout per step would let messages that
/// each hold some memory block one another once for every step.
const MEMORY_TIMEOUT: Duration = Duration::from_secs(10);
/// More `Received` headers than this mean a loop (RFC 5321 §6.3).
const HOPS_MAX: usize = 100;
/// Chunks allowed per message, plus one per KiB, because each costs a reply.
const CHUNKS_FREE: u64 = 1000;

/// The pieces that are being replicated. Their results come in their order.
type InFlight = FuturesOrdered<PieceInFlight>;

/// Memory permits for a message's buffered bytes, one per [`STEP_BYTES`].
#[derive(Default)]
struct HeldMemory {
    permits: Vec<OwnedSemaphorePermit>,
    /// Time spent waiting for permits since the last piece was replicated.
    waited: Duration,
}

impl HeldMemory {
    fn bytes(&self) -> usize {
        self.permits.len() * STEP_BYTES
    }

    /// Takes out the permits for `bytes`.
    fn split_off(&mut self, bytes: usize) -> Vec<OwnedSemaphorePermit> {
        self.permits.split_off(self.permits.len().saturating_sub(bytes.div_ceil(STEP_BYTES)))
    }

    /// Returns the permits that `bytes` do not need.
    fn shrink_to(&mut self, bytes: usize) {
        self.permits.truncate(bytes.div_ceil(STEP_BYTES));
    }
}

/// The result of reading a BDAT chunk.
pub(crate) enum ChunkOutcome {
    /// The message continues in another chunk.
    More,
    /// The transaction ended with this reply; `None` means hanging up.
    Ended(Option<Reply>),
}

enum Stage {
    Buffering,
    Identified(Identified),
    /// Entering this stage drops the pieces, which frees their room while the data may go on for long.
    Refused(Reply),
}

/// A message that has its id.
struct Identified {
    id: MessageId,
    client_host: Option<Arc<str>>,
    /// Set if the message is to be checked or signed.
    content_checks: Option<ContentChecks>,
    /// Set from the first cut on.
    pieces: Option<Pieces>,
}

/// The reply to a message that is not submitted.
struct Refusal {
    reply: Reply,
    /// Set if the filter has refused the message.
    remedy: Option<Remedy>,
}

impl From<Reply> for Refusal {
    fn from(reply: Reply) -> Refusal {
        Refusal { reply, remedy: None }
    }
}

/// A complete message that may be submitted.
struct Judged {
    /// Empty if the message is in pieces.
    body: Bytes,
    content: Option<CheckedContent>,
    filtered: Option<Box<Filtered>>,
}

/// A message being received. Dropping it before it is submitted withdraws its pieces.
pub(crate) struct IncomingMessage {
    transaction: Transaction,
    /// The client's address, if its use of memory and room is limited.
    untrusted: Option<IpAddr>,
    progress: ReceiveProgress,
    framing: Framing,
    buffer: MessageBuffer,
    held: HeldMemory,
    stage: Stage,
}

impl IncomingMessage {
    /// Begins a message sent with DATA.
    pub(crate) fn data(
        context: &ListenerContext,
        client: &Client,
        transaction: Transaction,
    ) -> IncomingMessage {
        IncomingMessage::new(context, client, transaction, Framing::Dot(data::Decoder::default()))
    }

    /// Begins a message sent with BDAT.
    pub(crate) fn chunks(
        context: &ListenerContext,
        client: &Client,
        transaction: Transaction,
    ) -> IncomingMessage {
        IncomingMessage::new(context, client, transaction, Framing::Chunks(chunk::Reader::default(), 0))
    }

    fn new(
        context: &ListenerContext,
        client: &Client,
        transaction: Transaction,
        framing: Framing,
    ) -> IncomingMessage {
        let normalizes = context.normalizes_line_ends || client.is_in_relay_networks(context);
        IncomingMessage {
            untrusted: client.is_untrusted(context).then_some(client.peer.ip()),
            progress: ReceiveProgress::new(),
            framing,
            buffer: MessageBuffer::new(transaction.parameters.size, normalizes),
            held: HeldMemory::default(),
            stage: Stage::Buffering,
            transaction,
        }
    }

    /// True if the message arrives below the minimum rate.
    pub(crate) fn is_too_slow(&self, limit: IdleLimit) -> bool {
        self.progress.is_too_slow(self.buffer.size(), limit)
    }

    /// Reads up to the final dot and submits the message. Returns the reply, or `None` to hang up.
    ///
    /// # Errors
    /// If the client is gone or too slow.
    pub(crate) async fn receive_data(
        &mut self,
        context: &ListenerContext,
        client: &mut Client,
    ) -> SessionResult<Option<Reply>> {
        self.read(context, client, true).await?;
        Ok(self.finish(context, client).await)
    }

    /// Reads a chunk of `length` bytes, and submits the message if that chunk is the `last`.
    ///
    /// # Errors
    /// If the client is gone or too slow.
    pub(crate) async fn receive_chunk(
        &mut self,
        context: &ListenerContext,
        client: &mut Client,
        length: u64,
        last: bool,
    ) -> SessionResult<ChunkOutcome> {
        client.check_chunk_size(length, context).await?;
        if self.framing.begin_chunk(length) > CHUNKS_FREE + self.buffer.size() / 1024 {
            // Cause: The client sent very many small BDAT chunks. Remedy: Have it send larger
            // chunks, or use DATA.
            self.refuse(Reply::new(552, "5.3.4", "Error: message in too many chunks"));
        }
        self.read(context, client, last).await?;
        if last || self.refusal().is_some() {
            return Ok(ChunkOutcome::Ended(self.finish(context, client).await));
        }
        self.held.shrink_to(self.buffer.bytes().len()); // The next chunk may take long.
        Ok(ChunkOutcome::More)
    }

    /// Reads to the end of the data or chunk, and waits until its pieces are replicated.
    async fn read(&mut self, context: &ListenerContext, client: &mut Client, last: bool) -> SessionResult {
        let mut in_flight = InFlight::new();
        loop {
            if self.is_too_slow(client.idle_limit(context)) {
                return Err(client.time_out(context, "data comes too slowly").await);
            }
            if self.buffer.size() > context.refused_bytes_max() {
                let refusal = self.refusal().cloned();
                self.log_refused(context, client, self.framing.command(), refusal.as_ref(), None).await;
                return Err(client.reject_and_close(refusal.as_slice(), context).await);
            }
            let (used, is_over) = self.buffer.read(&mut self.framing, &client.buffer, last);
            client.buffer.advance(used);
            self.enforce_limits(context, &mut in_flight).await;
            if is_over && last || self.buffer.needs_cut() {
                self.identify(context, client).await;
            }
            self.replicate_full_pieces(context, &mut in_flight).await;
            if is_over {
                break;
            }
            tokio::select! {
                biased;
                Some(sent) = in_flight.next(), if !in_flight.is_empty() => self.on_piece_done(sent),
                more = client.read_more(context) => if !more? {
                    return Err(client.time_out(context, "silent within data").await);
                },
            }
        }
        if last {
            self.check_form();
            // A message is one body or only pieces, so its rest is a piece too.
            if let Stage::Identified(Identified { pieces: Some(pieces), content_checks, .. }) =
                &mut self.stage
            {
                in_flight.push_back(replicate(self.buffer.take(), pieces, content_checks, &mut self.held));
            }
        }
        // The time that the cluster takes is not the client's slowness.
        let since = clock::now();
        while let Some(sent) = in_flight.next().await {
            self.on_piece_done(sent);
        }
        self.progress.exclude_wait(since);
        Ok(())
    }

    /// Refuses a message that is too big or gets no memory.
    async fn enforce_limits(&mut self, context: &ListenerContext, in_flight: &mut InFlight) {
        if self.buffer.clients_size() > context.settings.message_bytes_max {
            // Cause: The message exceeds `[smtp] max_message_bytes`. Remedy: Raise that setting,
            // within the scanners' 128 MiB and what the destination servers accept.
            self.refuse(Reply::new(552, "5.3.4", "Error: message too big"));
        }
        loop {
            if self.refusal().is_some() {
                drop(self.buffer.take()); // Frees the memory whose permits are returned below.
            }
            let needed = self.buffer.bytes().len().min(2 * PIECE_BYTES);
            self.held.shrink_to(needed);
            if self.held.bytes() >= needed {
                return;
            }
            let step = context.intake.memory().take(self.untrusted.is_some());
            let since = clock::now();
            let limit = MEMORY_TIMEOUT.saturating_sub(self.held.waited);
            let before = in_flight.len();
            // Collect finished pieces meanwhile, because they may hold the memory that is needed.
            tokio::select! {
                biased;
                Some(sent) = in_flight.next(), if !in_flight.is_empty() => self.on_piece_done(sent),
                step = timeout(limit, step) => match step {
                    Ok(Some(step)) => self.held.permits.push(step),
                    _ => self.refuse(Reply::new(452, "4.3.1", "Error: no room, try again later")),
                },
            }
            self.progress.exclude_wait(since);
            // A replicated piece is progress and restarts the timeout.
            self.held.waited = if in_flight.len() < before {
                Duration::ZERO
            } else {
                self.held.waited + clock::now().duration_since(since)
            };
        }
    }

    /// Gives a message that is still buffering its id and our header, and begins the checks of its content.
    async fn identify(&mut self, context: &ListenerContext, client: &mut Client) {
        // Ours must not be among the fields that are counted and logged.
        self.buffer.parse_header();
        let since = clock::now();
        // The log of a refusal needs the client's name too.
        let client_host = client.wait_for_name().await.host();
        if matches!(self.stage, Stage::Buffering) && !context.intake.wait_until_current().await {
            self.refuse(Reply::new(451, "4.3.0", "Error: catching up, try again later"));
        }
        self.progress.exclude_wait(since);
        if !matches!(self.stage, Stage::Buffering) {
            return;
        }
        let id = context.intake.new_id();
        self.add_received_header(context, client, id, client_host.as_deref());
        self.stage = match self.begin_content_checks(context, client, id) {
            Ok(content_checks) => {
                Stage::Identified(Identified { id, client_host, content_checks, pieces: None })
            }
            Err(refusal) => Stage::Refused(refusal),
        };
    }

    fn add_received_header(
        &mut self,
        context: &ListenerContext,
        client: &Client,
        id: MessageId,
        client_host: Option<&str>,
    ) {
        let Transaction { recipients, helo, parameters, user, .. } = &self.transaction;
        let only = match &recipients[..] {
            // The trace header must keep an ASCII message ASCII.
            [one] if one.mailbox.is_ascii() => Some(one.mailbox.to_string()),
            _ => None,
        };
        let mut header = received_header::received(&Trace {
            helo: &helo.0,
            client: client.peer.ip(),
            client_host,
            hostname: &context.settings.hostname,
            extended: helo.1,
            utf8: parameters.utf8,
            authenticated: user.is_some(),
            tls: client.tls.as_deref(),
            id,
            recipient: only.as_deref(),
            date: &clock::rfc5322(clock::unix_s()),
        });
        // The repair of a submitted message does this itself.
        if received_header::begins_with_body(self.buffer.bytes())
            && !client.submits(context, &self.transaction)
        {
            header.push_str("\r\n"); // An indented first line would otherwise continue our field.
        }
        self.buffer.add_fields(&header);
    }

    /// Screens and completes the header before any of it leaves memory. Returns the checks of the body.
    ///
    /// # Errors
    /// The refusal of the header.
    fn begin_content_checks(
        &mut self,
        context: &ListenerContext,
        client: &Client,
        id: MessageId,
    ) -> Result<Option<ContentChecks>, Reply> {
        let is_submitted = client.submits(context, &self.transaction);
        let may_be_signed = domain_signature::is_possible(context, client, &self.transaction);
        let may_relay = is_submitted || client.may_relay_in(context, &self.transaction);
        let goes_on = self.buffer.needs_cut();
        let (bytes, _) = self.buffer.clients_bytes();
        if may_relay && goes_on && is_all_header(bytes) {
            header_end(bytes)?;
        }
        if let Some((length, fields)) = may_relay.then(|| without_blind_copies(bytes)).flatten() {
            // The field may go on beyond the bytes that have come.
            if length == bytes.len() {
                header_end(bytes)?;
            }
            self.buffer.replace_fields(length, fields);
        }
        let is_checked = || {
            !may_relay
                && context.sender_checker.action_for(&context.intake.queue(), &self.transaction)
                    != DmarcAction::Off
        };
        if !is_submitted
            && !may_be_signed
            && context.sender_checker.service_domain().is_none()
            && !is_checked()
        {
            return Ok(None);
        }
        // The repair comes first, because the signature must cover it.
        if is_submitted {
            self.buffer.repair_header(&Defaults {
                sender: self.transaction.sender.0.as_ref(),
                date: &clock::rfc5322(clock::unix_s()),
                message_id: &format!("<{id}@{}>", context.settings.hostname),
            });
        }
        let (bytes, start) = self.buffer.clients_bytes();
        let end = header_end(bytes)?;
        let fields = &mut bytes[..end.fields_bytes];
        context.sender_checker.screen(fields);
        if let Some(domain) = context.sender_checker.service_domain()
            && self.transaction.is_return()
            && context.smarthost.is_none()
            && poses_as(&Header::parse(fields), &[domain])
        {
            // Cause: A bounce to a forwarding address names the service's own domain in From.
            // Remedy: None. The message is forged.
            return Err(Reply::new(550, "5.7.1", "Error: the address in From is ours"));
        }
        ContentChecks::begin(context, client, &self.transaction, fields, start + end.body_offset)
    }

    /// Cuts pieces off the buffer and starts replicating them, until the rest fits in one.
    async fn replicate_full_pieces(&mut self, context: &ListenerContext, in_flight: &mut InFlight) {
        while self.buffer.needs_cut()
            && let Stage::Identified(Identified { id, pieces, content_checks, .. }) = &mut self.stage
        {
            if in_flight.len() >= PIECES_IN_FLIGHT_MAX {
                let since = clock::now();
                let sent = in_flight.next().await.expect("not empty");
                self.progress.exclude_wait(since);
                self.on_piece_done(sent);
                continue;
            }
            let pieces = pieces.get_or_insert_with(|| Pieces::new(&context.intake, *id, self.untrusted));
            if !pieces.try_reserve(PIECE_BYTES) {
                // Cause: Too many large messages from untrusted clients are arriving at once.
                // Remedy: None. The sender retries.
                return self.refuse(Reply::new(
                    452,
                    "4.3.1",
                    "Error: too much of yours is under way, try again later",
                ));
            }
            in_flight.push_back(replicate(self.buffer.cut_piece(), pieces, content_checks, &mut self.held));
            self.progress.advance(self.buffer.size());
        }
    }

    fn on_piece_done(&mut self, sent: <PieceInFlight as Future>::Output) {
        let (sent, held) = sent.unwrap_or((Err(AcceptOutcome::NotAccepted), Vec::new()));
        self.held.permits.extend(held);
        let Stage::Identified(Identified { id, pieces: Some(pieces), .. }) = &mut self.stage else { return };
        match sent {
            Ok(piece) => pieces.note_stored(piece),
            Err(outcome) => {
                let refusal =
                    reply(&outcome, *id).expect("a piece alone is never accepted, so its failure is certain");
                self.refuse(refusal);
            }
        }
    }

    /// Refuses a complete message that must not be relayed as it is.
    fn check_form(&mut self) {
        if self.framing.has_bare_line_end() && !self.buffer.normalizes_line_ends() {
            // Cause: A line does not end in CR LF. Remedy: Fix the sending program, or set
            // `bare_line_ends = "normalize"`.
            self.refuse(Reply::new(550, "5.6.0", "Error: a bare CR or LF in the message"));
        } else if self.framing.has_nul() {
            // Cause: The message contains a zero byte. Remedy: Fix the sending program.
            self.refuse(Reply::new(550, "5.6.0", "Error: a NUL in the message"));
        } else if self.buffer.parse_header().hops > HOPS_MAX {
            // Cause: The message has so many `Received` fields that it must be looping. Remedy:
            // Read them in the bounce, and correct the route or forwarding that leads back.
            self.refuse(Reply::new(554, "5.4.6", "Error: too many hops"));
        }
    }

    /// Refuses the message, unless it is refused already: the client hears the first reason.
    fn refuse(&mut self, reply: Reply) {
        if self.refusal().is_none() {
            self.stage = Stage::Refused(reply);
        }
    }

    fn refusal(&self) -> Option<&Reply> {
        if let Stage::Refused(reply) = &self.stage { Some(reply) } else { None }
    }

    /// Ends the transaction: submits the message unless it is refused, and logs the result.
    async fn finish(&mut self, context: &ListenerContext, client: &mut Client) -> Option<Reply> {
        if client.has_lost_right(context) {
            // Cause: A reload has withdrawn the client's right while it was sending. Remedy: None.
            // Its next session is judged by the new settings.
            self.refuse(Reply::new(450, "4.7.0", "Error: your login, key or network has been withdrawn"));
        }
        let refusal = match std::mem::replace(&mut self.stage, Stage::Buffering) {
            Stage::Buffering => unreachable!("`read` identifies a message whose data has ended"),
            Stage::Refused(reply) => reply.into(),
            Stage::Identified(mut message) => match self.judge(context, client, &mut message).await {
                Ok(judged) => return self.submit(context, client, message, judged).await,
                Err(refusal) => refusal,
            },
        };
        self.log_refused(context, client, "END-OF-MESSAGE", Some(&refusal.reply), refusal.remedy).await;
        Some(refusal.reply)
    }

    /// Ends the checks of the content, and then has the filter judge the message, if its domain wants that.
    ///
    /// # Errors
    /// The refusal or deferral.
    async fn judge(
        &mut self,
        context: &ListenerContext,
        client: &mut Client,
        message: &mut Identified,
    ) -> Result<Judged, Refusal> {
        let mut content = None;
        if let Some(mut checks) = message.content_checks.take() {
            checks.absorb(self.buffer.bytes());
            content = Some(Box::pin(checks.finish(context, client, &self.transaction)).await?);
        }
        // The body outlives this session, and SIZE may have reserved far more than arrived.
        let mut body = self.buffer.take();
        body.shrink_to_fit();
        let body = Bytes::from(body);
        // The filter weighs the checks' results, so these refuse a message only where there is none.
        let Some(filtering) = Filtering::begin(context, client, &self.transaction, content.as_ref())? else {
            return match content.as_ref().and_then(CheckedContent::refusal) {
                Some(reply) => Err(reply.into()),
                None => Ok(Judged { body, content, filtered: None }),
            };
        };
        let id = message.id;
        let size = self.buffer.size();
        let source = match &message.pieces {
            None => Source::Whole(body.clone()),
            Some(pieces) => Box::pin(context.intake.stored_pieces(id, pieces.count(), size))
                .await
                .ok_or_else(filter_away)?,
        };
        let filtered = Box::pin(filtering.finish(id, message.client_host.as_deref(), &source)).await?;
        let Some(reply) = filtered.refusal.clone() else {
            return Ok(Judged { body, content, filtered: Some(filtered.into()) });
        };
        let outgoing = content.as_ref().and_then(CheckedContent::outgoing);
        if let Some((smarthost, Outgoing { account, .. })) = context.smarthost.as_ref().zip(outgoing) {
            let shown = "550 5.7.1 Refused by the content filter; the log has the reason".into();
            smarthost.show(
                [&account.customer, &account.credential],
                client.applicant(None),
                &account.sender,
                shown,
            );
        }
        let mut batch = context.log.batch(client.number);
        batch.sent_by(outgoing);
        filtered.log(
            context,
            &mut batch,
            &self.transaction,
            (id, &self.buffer.parse_header().message_id, size),
        );
        batch.write();
        Err(Refusal { reply, remedy: Some(filtered.remedy) })
    }

    /// Proposes the message to the cluster, and logs the outcome. Returns the reply, or `None` to hang up.
    async fn submit(
        &mut self,
        context: &ListenerContext,
        client: &mut Client,
        Identified { id, mut pieces, .. }: Identified,
        Judged { body, content, filtered }: Judged,
    ) -> Option<Reply> {
        let size = self.buffer.size();
        let is_eight_bit = self.buffer.is_eight_bit();
        let header = self.buffer.parse_header();
        let mut envelope = envelope(context, client, &self.transaction, header, is_eight_bit);
        content.iter().for_each(|content| content.mark(&mut envelope));
        filtered.iter().for_each(|filtered| filtered.mark(&mut envelope));
        note_for_keeping(context, &mut envelope, content.as_ref());
        let partners = tls_partners(context, client, &self.transaction, &envelope);
        let arrived_at = clock::wall();
        let began = clock::now();
        let span = tracing::debug_span!("accept", %id);
        let stored = pieces.as_mut().map(Pieces::take).unwrap_or_default();
        let outcome = context.intake.accept(id, envelope, size, body, stored).instrument(span).await;
        // The queue now decides about the pieces. After `NoRoom` it has not seen them.
        match pieces {
            Some(pieces) if outcome != AcceptOutcome::NoRoom => pieces.leave_to_queue(),
            unseen => drop(unseen),
        }
        let reply = reply(&outcome, id);
        let (AcceptOutcome::Accepted(proof, copies), Some(accepted)) = (&outcome, &reply) else {
            self.log_refused(context, client, "END-OF-MESSAGE", reply.as_ref(), None).await;
            return reply;
        };
        let counters = &context.counters;
        counters.accept_seconds.observe(clock::now().duration_since(began).as_secs_f64());
        counters.accepted_messages.inc();
        if context.smarthost.is_some() {
            counters.outgoing_messages.inc();
        }
        if matches!(content, Some(CheckedContent::Signed(_))) {
            counters.signed_messages.inc();
        }
        counters.accepted_recipients.inc_by(self.transaction.recipients.len() as u64);
        counters.accepted_bytes.inc_by(size);
        // The leader may have delivered it by now, and log summaries need the arrival first.
        let mut batch = context.log.batch(client.number);
        batch.sent_by(content.as_ref().and_then(CheckedContent::outgoing));
        add_arrival(&mut batch, client, &self.transaction, id, &header.message_id, size);
        content.iter().for_each(|content| batch.add(&content.event(id)));
        for (to, domain) in partners {
            batch.add(&MailEvent::TlsPartner { id, domain: &domain, recipient: to.into() });
        }
        if let Some(filtered) = filtered {
            filtered.log(context, &mut batch, &self.transaction, (id, &header.message_id, size));
        }
        batch.happened_at(arrived_at);
        add_acknowledgement(
            &mut batch,
            client,
            &self.transaction,
            (id, header.author.as_deref()),
            (proof, copies.as_deref()),
            accepted,
        );
        // The line precedes the reply, so that a crash leaves no 250 without one.
        batch.write_shared().await;
        reply
    }

    async fn log_refused(
        &self,
        context: &ListenerContext,
        client: &mut Client,
        stage: &str,
        reply: Option<&Reply>,
        remedy: Option<Remedy>,
    ) {
        let Transaction { sender, helo, .. } = &self.transaction;
        let envelope = client.refused_envelope(Some(sender.into()), None, &helo.0);
        client.log_refusal(context, stage, reply, Some(envelope), None).await;
        let Transaction { sender, recipients, user, .. } = &self.transaction;
        let sender = &sender.to_string();
        let user = user.as_deref();
        let message_id = self.buffer.header().map(|it| &*it.message_id);
        let author = self.buffer.header().and_then(|it| it.author.as_deref());
        // Size, loops and content. The smarthost and the filter show their own refusals.
        let is_of_form =
            |it: &&Reply| ["5.3.", "5.4.", "5.6."].iter().any(|kind| it.status().starts_with(kind));
        if let Some((smarthost, reply)) = context.smarthost.as_ref().zip(reply.filter(is_of_form)) {
            smarthost.show_other(
                client.applicant(user),
                sender,
                format!("{} {}", reply.code(), reply.text()),
            );
        }
        let refused = RefusedMail { sender, user, message_id, author, remedy };
        reply.inspect(|reply| {
            refused.journal(
                context,
                client,
                recipients.iter().map(|to| (&to.mailbox, to.owner.as_deref())),
                reply,
            )
        });
    }
}

/// Starts replicating `bytes` as the next of `pieces`. The checks see them first, because they then leave memory.
fn replicate(
    bytes: Vec<u8>,
    pieces: &mut Pieces,
    checks: &mut Option<ContentChecks>,
    held: &mut HeldMemory,
) -> PieceInFlight {
    checks.iter_mut().for_each(|checks| checks.absorb(&bytes));
    let permits = held.split_off(bytes.len());
    pieces.replicate(bytes, permits)
}
