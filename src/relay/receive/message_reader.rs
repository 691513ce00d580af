//! An incoming message, from its first byte after DATA or BDAT to its final reply.
//!
//! `read` takes the data off the connection within the limits on size, rate and memory. A long
//! message is cut into pieces, which are replicated while more arrives. `finish` submits the
//! message to [`Intake::accept`] and logs the result.

use std::sync::Arc;
use std::time::Duration;

use bytes::{Buf, Bytes, BytesMut};
use futures_util::StreamExt;
use futures_util::stream::FuturesOrdered;
use holdfast_authentication::header::Header;
use holdfast_base::clock;
use holdfast_core::queue::message::MessageId;
use holdfast_core::queue::outgoing::Outgoing;
use holdfast_core::queue::pieces::PieceRef;
use holdfast_core::smtp::line_ends::Normalizer;
use holdfast_core::smtp::reply::Reply;
use holdfast_core::smtp::{chunk, data};
use holdfast_filter::source::Source;
use holdfast_fleet::FirstCopy;
use holdfast_tenancy::filter::senders::Remedy;
use tokio::sync::OwnedSemaphorePermit;
use tokio::task::JoinHandle;
use tokio::time::timeout;
use tracing::Instrument;

use super::accept_log::{add_acknowledgement, add_arrival};
use super::client::{Client, SessionResult};
use super::content_checks::{CheckedContent, ContentChecks};
use super::context::ListenerContext;
use super::envelope::envelope;
use super::filtering::{Filtered, Filtering};
use super::intake::{AcceptOutcome, Intake, reply};
use super::limits::pace::{IdleLimit, ReceiveProgress};
use super::limits::partial_quota::PartialShare;
use super::limits::receive_memory::STEP_BYTES;
use super::received_header::{self, MessageHeader, Trace};
use super::refused_mail::RefusedMail;
use super::reject_replies::filter_away;
use super::smarthost::provenance::poses_as;
use super::smarthost::repair::{Defaults, repair};
use super::transaction::Transaction;

/// Most message bytes in one log entry. A longer message is cut into pieces.
const PIECE_BYTES: usize = holdfast_cluster::BODY_BYTES_MAX;
/// Room that a buffer keeps for the trace header.
const TRACE_BYTES: usize = 256;
/// Pieces of one message that are being replicated at the same time.
const PIECES_IN_FLIGHT_MAX: usize = 4;
/// Total wait for memory without progress, before 452. A timeout per step would let messages that
/// each hold some memory block one another once for every step.
const MEMORY_TIMEOUT: Duration = Duration::from_secs(10);
/// More `Received` headers than this mean a loop (RFC 5321 §6.3).
const HOPS_MAX: usize = 100;
/// Chunks allowed per message, plus one per KiB, because each costs a reply.
const CHUNKS_FREE: u64 = 1000;

/// The task that replicates a piece. It keeps running, and holds its memory, if the client leaves.
type PieceInFlight = JoinHandle<(Result<PieceRef, AcceptOutcome>, Vec<OwnedSemaphorePermit>)>;

/// Builds the `Received` header from the message id and the host name of the client.
type TraceHeader = Box<dyn Fn(MessageId, Option<&str>) -> String + Send>;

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

/// The way the end of the data is marked.
enum Framing {
    /// DATA: a line with a single dot.
    Dot(data::Decoder),
    /// BDAT: a byte count.
    Chunks(chunk::Reader),
}

impl Framing {
    fn command(&self) -> &'static str {
        match self {
            Framing::Dot(_) => "DATA",
            Framing::Chunks(_) => "BDAT",
        }
    }

    fn read(&mut self, buffer: &mut BytesMut, out: &mut Vec<u8>) -> bool {
        if out.is_empty() && !buffer.is_empty() {
            out.reserve(buffer.len() + TRACE_BYTES);
        }
        let (is_over, used) = match self {
            Framing::Dot(decoder) => decoder.read(buffer, out),
            Framing::Chunks(reader) => reader.read(buffer, out),
        };
        buffer.advance(used);
        is_over
    }

    fn has_bare_line_end(&self) -> bool {
        match self {
            Framing::Dot(decoder) => decoder.has_bare_line_end(),
            Framing::Chunks(reader) => reader.has_bare_line_end(),
        }
    }

    fn has_nul(&self) -> bool {
        match self {
            Framing::Dot(decoder) => decoder.has_nul(),
            Framing::Chunks(reader) => reader.has_nul(),
        }
    }
}

/// The result of reading a BDAT chunk.
pub(crate) enum ChunkOutcome {
    /// The message continues in another chunk.
    More,
    /// The transaction ended with this reply; `None` means hanging up.
    Ended(Option<Reply>),
}

/// A message being received. Dropping it before it is submitted withdraws its pieces.
pub(crate) struct IncomingMessage {
    intake: Arc<Intake>,
    transaction: Transaction,
    progress: ReceiveProgress,
    framing: Framing,
    /// Repairs bare CR and LF; `None` if they are rejected for this client.
    normalizer: Option<Normalizer>,
    /// Chunks received so far.
    chunks: u64,
    /// Assigned just before the first proposal, because the queue refuses old ids.
    id: Option<MessageId>,
    trace_header: TraceHeader,
    /// The client's host name; set just before the id.
    client_host: Option<Arc<str>>,
    /// Bytes that are not yet in a piece.
    buffer: Vec<u8>,
    /// Bytes of the message so far, including `trace_bytes`.
    size: u64,
    trace_bytes: u64,
    /// Growth of the header by its repair, which does not count against the client's limit.
    repair_bytes: i64,
    /// True if the client sent a non-ASCII byte.
    eight_bit: bool,
    /// Pieces proposed so far; reset to 0 once they need no withdrawal.
    seq: u32,
    pieces: Vec<PieceRef>,
    /// Set from the first piece on, if the pieces also go to the keepers of a fleet.
    copy: Option<FirstCopy>,
    refused: Option<Reply>,
    /// Set if the filter has refused the message.
    remedy: Option<Remedy>,
    held: HeldMemory,
    is_untrusted: bool,
    quota: PartialShare,
    /// The client's header, once parsed.
    header: Option<MessageHeader>,
    /// Set with the id, if the message is to be checked or signed.
    content_checks: Option<ContentChecks>,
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
        IncomingMessage::new(context, client, transaction, Framing::Chunks(chunk::Reader::default()))
    }

    fn new(
        context: &ListenerContext,
        client: &Client,
        transaction: Transaction,
        framing: Framing,
    ) -> IncomingMessage {
        let only = match &transaction.recipients[..] {
            // The trace header must keep an ASCII message ASCII.
            [one] if one.mailbox.is_ascii() => Some(one.mailbox.to_string()),
            _ => None,
        };
        let settings = context.settings.clone();
        let tls = client.tls.clone();
        let address = client.peer.ip();
        let counted = client.is_untrusted(context).then_some(address);
        let helo = transaction.helo.clone();
        let utf8 = transaction.parameters.utf8;
        let authenticated = transaction.user.is_some();
        let trace_header = move |id, client_host: Option<&str>| {
            received_header::received(&Trace {
                helo: &helo.0,
                client: address,
                client_host,
                hostname: &settings.hostname,
                extended: helo.1,
                utf8,
                authenticated,
                tls: tls.as_deref(),
                id,
                recipient: only.as_deref(),
                date: &clock::rfc5322(clock::unix_s()),
            })
        };
        let normalizes = context.normalizes_line_ends || client.is_in_relay_networks(context);
        let declared = transaction.parameters.size.unwrap_or(0).min(PIECE_BYTES as u64) as usize;
        IncomingMessage {
            intake: context.intake.clone(),
            transaction,
            progress: ReceiveProgress::new(),
            framing,
            normalizer: normalizes.then(Normalizer::default),
            chunks: 0,
            id: None,
            trace_header: Box::new(trace_header),
            client_host: None,
            buffer: Vec::with_capacity(if declared > 0 { declared + TRACE_BYTES } else { 0 }),
            size: 0,
            trace_bytes: 0,
            repair_bytes: 0,
            eight_bit: false,
            seq: 0,
            pieces: Vec::new(),
            copy: None,
            refused: None,
            remedy: None,
            held: HeldMemory::default(),
            is_untrusted: counted.is_some(),
            quota: context.intake.partial_quota().begin(counted),
            header: None,
            content_checks: None,
        }
    }

    /// Returns the message's id. The first call assigns it and prepends the trace header.
    fn ensure_id(&mut self, context: &ListenerContext) -> MessageId {
        if let Some(id) = self.id {
            return id;
        }
        let id = context.intake.new_id();
        let mut header = (self.trace_header)(id, self.client_host.as_deref());
        if context.smarthost.is_none() && received_header::begins_with_body(&self.buffer) {
            header.push_str("\r\n"); // An indented first line would otherwise continue our field.
        }
        self.add_fields(&header);
        self.id = Some(id);
        id
    }

    /// Puts fields of ours before the client's first byte.
    fn add_fields(&mut self, fields: &str) {
        let at = self.trace_bytes as usize;
        let added = fields.len();
        let before = self.buffer.len();
        self.buffer.extend_from_slice(fields.as_bytes());
        self.buffer.copy_within(at..before, at + added);
        self.buffer[at..at + added].copy_from_slice(fields.as_bytes());
        self.trace_bytes += added as u64;
        self.size += added as u64;
    }

    /// Repairs the header of a customer's outgoing message.
    fn repair_header(&mut self, message_id: &str) {
        let start = self.trace_bytes as usize;
        let date = &clock::rfc5322(clock::unix_s());
        let defaults = Defaults { sender: self.transaction.sender.0.as_ref(), date, message_id };
        let (length, fields) = repair(&self.buffer[start..], &defaults);
        self.repair_bytes = fields.len() as i64 - length as i64;
        self.size = self.size.saturating_add_signed(self.repair_bytes);
        self.eight_bit |= !fields.is_ascii();
        self.header = Some(MessageHeader::of(&fields));
        self.buffer.splice(start..start + length, fields);
    }

    /// Screens and completes the header before any of it leaves memory, and begins the checks of the content.
    fn begin_content_checks(&mut self, context: &ListenerContext, client: &Client, id: MessageId) {
        let Some(sender_checker) = context.sender_checker.as_ref().filter(|_| self.refused.is_none()) else {
            return;
        };
        if context.smarthost.is_some() {
            self.repair_header(&format!("<{id}@{}>", context.settings.hostname));
        }
        let start = self.trace_bytes as usize;
        let end = match sender_checker.screen(&mut self.buffer[start..]) {
            Ok(end) => end,
            Err(refusal) => return self.refused = Some(refusal),
        };
        let fields = &self.buffer[start..][..end.fields_bytes];
        if self.transaction.is_return()
            && context.smarthost.is_none()
            && poses_as(&Header::parse(fields), &[sender_checker.domain()])
        {
            return self.refuse(550, "5.7.1", "Error: the address in From is ours");
        }
        self.content_checks =
            ContentChecks::begin(context, client, &self.transaction, fields, start + end.body_offset);
    }

    /// Ends the checks of the content, if there are any. They may refuse the message.
    async fn end_content_checks(
        &mut self,
        context: &ListenerContext,
        client: &mut Client,
    ) -> Option<CheckedContent> {
        let mut content_checks = self.content_checks.take().filter(|_| self.refused.is_none())?;
        content_checks.absorb(&self.buffer);
        let result = Box::pin(content_checks.finish(context, client, &self.transaction)).await;
        result.map_err(|refusal| self.refused = Some(refusal)).ok()
    }

    /// Has the filter judge the message, if its domain wants that. `body` is empty if there are pieces.
    ///
    /// # Errors
    /// The refusal or deferral.
    async fn filter(
        &mut self,
        context: &ListenerContext,
        client: &mut Client,
        content: Option<&CheckedContent>,
        body: &Bytes,
    ) -> Result<Option<Box<Filtered>>, Reply> {
        let id = self.ensure_id(context);
        let Some(filtering) = Filtering::begin(context, client, &self.transaction, content)? else {
            return content.and_then(CheckedContent::refusal).map_or(Ok(None), Err);
        };
        let source = match self.pieces.len() {
            0 => Source::Whole(body.clone()),
            count => {
                Box::pin(self.intake.stored_pieces(id, count, self.size)).await.ok_or_else(filter_away)?
            }
        };
        let filtered = Box::pin(filtering.finish(id, self.client_host.as_deref(), &source)).await?;
        let Some(refusal) = filtered.refusal.clone() else { return Ok(Some(filtered.into())) };
        self.remedy = Some(filtered.remedy);
        if let Some((smarthost, Outgoing { account, .. })) =
            context.smarthost.as_ref().zip(content.and_then(CheckedContent::outgoing))
        {
            let reply = "550 5.7.1 Refused by the content filter; the log has the reason".into();
            smarthost.show(
                [&account.customer, &account.credential],
                client.applicant(None),
                &account.sender,
                reply,
            );
        }
        let message_id = self.parse_header().message_id;
        let mut batch = context.log.batch(client.number);
        batch.sent_by(content.and_then(CheckedContent::outgoing));
        filtered.log(context, &mut batch, &self.transaction, (id, &message_id, self.size));
        batch.write();
        Err(refusal)
    }

    /// True if the message arrives below the minimum rate.
    pub(crate) fn is_too_slow(&self, limit: IdleLimit) -> bool {
        self.progress.is_too_slow(self.size, limit)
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
        if let Framing::Chunks(reader) = &mut self.framing {
            reader.begin(length);
        }
        self.chunks += 1;
        if self.chunks > CHUNKS_FREE + self.size / 1024 {
            self.refuse(552, "5.3.4", "Error: message in too many chunks");
        }
        self.read(context, client, last).await?;
        if last || self.refused.is_some() {
            return Ok(ChunkOutcome::Ended(self.finish(context, client).await));
        }
        self.held.shrink_to(self.buffer.len()); // The next chunk may take long.
        Ok(ChunkOutcome::More)
    }

    /// Reads to the end of the data or chunk, and waits until its pieces are replicated.
    async fn read(&mut self, context: &ListenerContext, client: &mut Client, last: bool) -> SessionResult {
        let mut in_flight: FuturesOrdered<PieceInFlight> = FuturesOrdered::new();
        loop {
            if self.is_too_slow(client.idle_limit(context)) {
                return Err(client.time_out(context, "data comes too slowly").await);
            }
            if self.size > context.refused_bytes_max() {
                let refusal = self.refused.take();
                self.log_refused(context, client, self.framing.command(), refusal.as_ref()).await;
                return Err(client.reject_and_close(refusal.as_slice(), context).await);
            }
            let before = self.buffer.len();
            let is_over = self.framing.read(&mut client.buffer, &mut self.buffer);
            if let Some(normalizer) = &mut self.normalizer {
                normalizer.rewrite(&mut self.buffer, before, self.framing.has_bare_line_end());
                if is_over && last {
                    normalizer.finish(&mut self.buffer);
                }
            }
            self.size += (self.buffer.len() - before) as u64;
            self.eight_bit |= !self.buffer[before..].is_ascii();
            self.enforce_limits(context, &mut in_flight).await;
            if is_over && last || self.buffer.len() > PIECE_BYTES {
                self.parse_header();
                let since = clock::now();
                self.client_host = client.wait_for_name().await.host();
                if self.id.is_none() && !context.intake.wait_until_current().await {
                    self.refuse(451, "4.3.0", "Error: catching up, try again later");
                }
                self.progress.exclude_wait(since);
                if self.id.is_none() {
                    let id = self.ensure_id(context); // The trace header must precede the cutting.
                    self.begin_content_checks(context, client, id);
                }
            }
            self.replicate_full_pieces(context, &mut in_flight).await;
            if self.refused.is_some() {
                self.withdraw(); // Free the room now: the rest of the data may take long.
            }
            if is_over {
                break;
            }
            tokio::select! {
                biased;
                Some(sent) = in_flight.next(), if !in_flight.is_empty() => self.on_piece_done(sent),
                more = client.read_more(context) => if !more? { return Err(client.time_out(context, "silent within data").await) },
            }
        }
        if last {
            self.check_content();
            self.ensure_id(context);
            if self.refused.is_none() && self.seq > 0 {
                let rest = std::mem::take(&mut self.buffer);
                in_flight.push_back(self.replicate(context, rest));
            }
        }
        let since = clock::now();
        while let Some(sent) = in_flight.next().await {
            self.on_piece_done(sent);
        }
        self.progress.exclude_wait(since);
        Ok(())
    }

    /// Ends the transaction: submits the message unless it was refused, and logs the result.
    async fn finish(&mut self, context: &ListenerContext, client: &mut Client) -> Option<Reply> {
        let content = self.end_content_checks(context, client).await;
        // The body outlives this session, and SIZE may have reserved far more than arrived.
        self.buffer.shrink_to_fit();
        let header = self.parse_header();
        let body = Bytes::from(std::mem::take(&mut self.buffer));
        let filtered = match self.refused.take() {
            Some(refusal) => Err(refusal),
            None => self.filter(context, client, content.as_ref(), &body).await,
        };
        let filtered = match filtered {
            Ok(filtered) => filtered,
            Err(refusal) => {
                self.log_refused(context, client, "END-OF-MESSAGE", Some(&refusal)).await;
                return Some(refusal);
            }
        };
        let id = self.ensure_id(context);
        let pieces = (std::mem::take(&mut self.pieces), self.copy.take());
        let mut envelope = envelope(context, client, &self.transaction, &header, self.eight_bit);
        content.iter().for_each(|content| content.mark(&mut envelope));
        filtered.iter().for_each(|filtered| filtered.mark(&mut envelope));
        let arrived_at = clock::wall();
        let began = clock::now();
        let span = tracing::debug_span!("accept", %id);
        let outcome = context.intake.accept(id, envelope, self.size, body, pieces).instrument(span).await;
        // The queue now decides about the pieces. After `NoRoom`, `drop` withdraws them.
        if outcome != AcceptOutcome::NoRoom {
            self.seq = 0;
        }
        let reply = reply(&outcome, id);
        if let (AcceptOutcome::Accepted(proof, copies), Some(reply)) = (&outcome, &reply) {
            let counters = &context.counters;
            counters.accept_seconds.observe(clock::now().duration_since(began).as_secs_f64());
            counters.accepted_messages.inc();
            if context.smarthost.is_some() {
                counters.outgoing_messages.inc();
            }
            counters.accepted_recipients.inc_by(self.transaction.recipients.len() as u64);
            counters.accepted_bytes.inc_by(self.size);
            // The leader may have delivered it by now, and log summaries need the arrival first.
            let mut batch = context.log.batch(client.number);
            batch.sent_by(content.as_ref().and_then(CheckedContent::outgoing));
            add_arrival(&mut batch, client, &self.transaction, id, &header.message_id, self.size);
            content.iter().for_each(|content| batch.add(&content.event(id)));
            if let Some(filtered) = filtered {
                filtered.log(context, &mut batch, &self.transaction, (id, &header.message_id, self.size));
            }
            batch.happened_at(arrived_at);
            add_acknowledgement(
                &mut batch,
                client,
                &self.transaction,
                (id, header.author.as_deref()),
                (proof, copies.as_deref()),
                reply,
            );
            batch.write_shared().await;
        } else {
            self.log_refused(context, client, "END-OF-MESSAGE", reply.as_ref()).await;
        }
        reply
    }

    /// Cuts pieces off the buffer and starts replicating them, until the rest fits in one.
    async fn replicate_full_pieces(
        &mut self,
        context: &ListenerContext,
        in_flight: &mut FuturesOrdered<PieceInFlight>,
    ) {
        while self.buffer.len() > PIECE_BYTES && self.refused.is_none() {
            if in_flight.len() >= PIECES_IN_FLIGHT_MAX {
                let since = clock::now();
                let sent = in_flight.next().await.expect("not empty");
                self.progress.exclude_wait(since);
                self.on_piece_done(sent);
                continue;
            }
            if !self.quota.try_reserve(PIECE_BYTES as u64) {
                self.refuse(452, "4.3.1", "Error: too much of yours is under way, try again later");
                break;
            }
            let rest = self.buffer.split_off(PIECE_BYTES);
            let piece = std::mem::replace(&mut self.buffer, rest);
            in_flight.push_back(self.replicate(context, piece));
            self.progress.advance(self.size);
        }
    }

    /// Starts replicating `bytes` as the next piece.
    fn replicate(&mut self, context: &ListenerContext, bytes: Vec<u8>) -> PieceInFlight {
        let id = self.ensure_id(context);
        let seq = self.seq;
        let held = self.held.split_off(bytes.len());
        self.seq += 1;
        self.content_checks.iter_mut().for_each(|content_checks| content_checks.absorb(&bytes));
        if seq == 0 {
            self.copy = self.intake.first_copy();
        }
        let intake = self.intake.clone();
        let copy = self.copy.clone();
        tokio::spawn(async move { (intake.replicate_piece(id, seq, bytes.into(), copy).await, held) })
    }

    /// Returns the quota and withdraws the pieces proposed so far.
    fn withdraw(&mut self) {
        self.quota.clear();
        if let Some(id) = self.id.filter(|_| self.seq > 0) {
            self.seq = 0;
            let intake = self.intake.clone();
            tokio::spawn(async move { intake.abandon(id).await });
        }
    }

    fn on_piece_done(&mut self, sent: <PieceInFlight as Future>::Output) {
        let (sent, held) = sent.unwrap_or((Err(AcceptOutcome::NotAccepted), Vec::new()));
        self.held.permits.extend(held);
        match sent {
            Ok(piece) => self.pieces.push(piece),
            Err(outcome) => {
                self.refused = self.refused.take().or(reply(&outcome, self.id.unwrap_or(MessageId(0))))
            }
        }
    }

    /// Returns the parsed header. The first call must come before any piece leaves the buffer.
    fn parse_header(&mut self) -> MessageHeader {
        let window = &self.buffer[..self.buffer.len().min(PIECE_BYTES)];
        self.header.get_or_insert_with(|| MessageHeader::of(window)).clone()
    }

    /// Refuses a message that is too big or gets no memory. Its remaining data is read and dropped.
    async fn enforce_limits(
        &mut self,
        context: &ListenerContext,
        in_flight: &mut FuturesOrdered<PieceInFlight>,
    ) {
        if (self.size - self.trace_bytes).saturating_add_signed(-self.repair_bytes)
            > context.settings.message_bytes_max
        {
            self.refuse(552, "5.3.4", "Error: message too big");
        }
        loop {
            if self.refused.is_some() {
                self.buffer = Vec::new(); // Frees the memory whose permits are returned below.
            }
            let needed = self.buffer.len().min(2 * PIECE_BYTES);
            self.held.shrink_to(needed);
            if self.held.bytes() >= needed || self.refused.is_some() {
                return;
            }
            let step = context.intake.memory().take(self.is_untrusted);
            let since = clock::now();
            let limit = MEMORY_TIMEOUT.saturating_sub(self.held.waited);
            let before = in_flight.len();
            // Collect finished pieces meanwhile, because they may hold the memory that is needed.
            tokio::select! {
                biased;
                Some(sent) = in_flight.next(), if !in_flight.is_empty() => self.on_piece_done(sent),
                step = timeout(limit, step) => match step {
                    Ok(Some(step)) => self.held.permits.push(step),
                    _ => self.refuse(452, "4.3.1", "Error: no room, try again later"),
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

    fn refuse(&mut self, code: u16, enhanced: &str, text: &str) {
        self.refused.get_or_insert(Reply::new(code, enhanced, text));
    }

    fn check_content(&mut self) {
        let header = self.parse_header();
        if self.framing.has_bare_line_end() && self.normalizer.is_none() {
            self.refuse(550, "5.6.0", "Error: a bare CR or LF in the message");
        } else if self.framing.has_nul() {
            self.refuse(550, "5.6.0", "Error: a NUL in the message");
        } else if header.hops > HOPS_MAX {
            self.refuse(554, "5.4.6", "Error: too many hops");
        }
    }

    async fn log_refused(
        &mut self,
        context: &ListenerContext,
        client: &mut Client,
        stage: &str,
        reply: Option<&Reply>,
    ) {
        let Transaction { sender, helo, .. } = &self.transaction;
        let envelope = client.refused_envelope(Some(sender.into()), None, &helo.0);
        client.log_refusal(context, stage, reply, Some(envelope), None).await;
        let Transaction { sender, recipients, user, .. } = &self.transaction;
        let sender = &sender.to_string();
        let user = user.as_deref();
        let message_id = self.header.as_ref().map(|it| &*it.message_id);
        let author = self.header.as_ref().and_then(|it| it.author.as_deref());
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
        let refused = RefusedMail { sender, user, message_id, author, remedy: self.remedy };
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

impl Drop for IncomingMessage {
    fn drop(&mut self) {
        self.withdraw();
    }
}
