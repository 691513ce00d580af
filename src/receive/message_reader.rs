//! A message that is coming in: read off its connection, cut into pieces that are replicated while more comes, bounded in memory, and
//! judged at its end.

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::{Bytes, BytesMut};
use futures_util::StreamExt;
use futures_util::stream::FuturesOrdered;
use tokio::sync::OwnedSemaphorePermit;
use tokio::task::JoinHandle;
use tokio::time::timeout;

use super::client::Client;
use super::connection::{IdleLimit, ListenerContext};
use super::intake::{AcceptOutcome, Intake, reply};
use super::limits::partial_quota::PartialShare;
use super::limits::receive_memory::STEP_BYTES;
use super::session::Transaction;
use super::trace::{self, MessageHeader, Trace};
use crate::clock;
use crate::queue::command::PieceRef;
use crate::queue::message::MessageId;
use crate::smtp::reply::Reply;
use crate::smtp::{chunk, data};

/// Octets of a message in one entry; a longer one goes in pieces.
const PIECE_BYTES: usize = holdfast_cluster::BODY_BYTES_MAX;
/// Pieces of one message that are being replicated at the same time.
const PIECES_IN_FLIGHT_MAX: usize = 4;
/// How long a message waits for memory without getting on before it is refused with 452. Not for each step of it: messages that
/// hold some and wait for more would keep each other waiting for as many times as there are steps.
const MEMORY_WAIT: Duration = Duration::from_secs(10);
/// More `Received` headers than this mean a loop (RFC 5321 §6.3).
const HOPS_MAX: usize = 100;
/// A message may come in so many chunks, and in one more for each KiB of it: each costs a reply.
const CHUNKS_FREE: u64 = 1000;
/// A client that sends data more slowly than this, after the time it may be silent, is let go.
const BYTES_PER_SECOND_MIN: u64 = 1024;
/// The same while strangers are in each other's way: a few of them could hold all memory that they may have.
const BYTES_PER_SECOND_WHILE_CROWDED: u64 = 16 << 10;

/// Nobody takes longer for a message, however steadily it comes.
const TIME_MAX: Duration = Duration::from_secs(2 * 3600);

/// Whether so many octets since then are fewer than a client has to send that may be silent for so long.
pub(crate) fn is_too_slow(began: Instant, octets: u64, patience: IdleLimit) -> bool {
    let pace = if patience.is_short { BYTES_PER_SECOND_WHILE_CROWDED } else { BYTES_PER_SECOND_MIN };
    let patience = patience.silence + Duration::from_secs(octets / pace);
    clock::now().saturating_duration_since(began) > patience.min(TIME_MAX)
}

/// Since when octets come, in all and since the last whole piece.
struct ReceiveProgress {
    began: Instant,
    /// With the octets before it.
    last: (Instant, u64),
}

impl ReceiveProgress {
    fn new() -> ReceiveProgress {
        let now = clock::now();
        ReceiveProgress { began: now, last: (now, 0) }
    }

    /// Whether so many octets are too few. Whoever was fast at first may not be silent for that.
    fn is_too_slow(&self, octets: u64, patience: IdleLimit) -> bool {
        let (since, before) = self.last;
        is_too_slow(self.began, octets, patience)
            || is_too_slow(since, octets.saturating_sub(before), patience)
    }

    /// Another piece is whole, with which there are so many octets.
    fn advance(&mut self, octets: u64) {
        self.last = (clock::now(), octets);
    }

    /// The client was kept waiting since then, and is no slower for that.
    fn exclude_wait(&mut self, since: Instant) {
        let waited = clock::now().saturating_duration_since(since);
        (self.began, self.last.0) = (self.began + waited, self.last.0 + waited);
    }
}

/// A piece that is being replicated, with the memory that it takes. It goes on if its client is gone, and holds that for as long.
type PieceInFlight = JoinHandle<(Result<PieceRef, AcceptOutcome>, Vec<OwnedSemaphorePermit>)>;

/// Memory that the octets of a message under way hold, in steps.
#[derive(Default)]
struct HeldMemory {
    permits: Vec<OwnedSemaphorePermit>,
    /// How long it has waited for them since it last got a piece replicated.
    waited: Duration,
}

impl HeldMemory {
    fn bytes(&self) -> usize {
        self.permits.len() * STEP_BYTES
    }

    /// What so many octets hold, which go elsewhere.
    fn split_off(&mut self, bytes: usize) -> Vec<OwnedSemaphorePermit> {
        self.permits.split_off(self.permits.len().saturating_sub(bytes.div_ceil(STEP_BYTES)))
    }

    /// Gives back what is more than needed.
    fn shrink_to(&mut self, bytes: usize) {
        self.permits.truncate(bytes.div_ceil(STEP_BYTES));
    }
}

/// How its end is told.
enum Framing {
    /// By a line with nothing but a dot.
    Dot(data::Decoder),
    /// By counting.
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
        let (is_over, used) = match self {
            Framing::Dot(decoder) => decoder.read(buffer, out),
            Framing::Chunks(reader) => reader.read(buffer, out),
        };
        drop(buffer.split_to(used));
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

/// What came of it.
pub(crate) enum ReadOutcome {
    /// More chunks come.
    Part,
    Whole {
        id: MessageId,
        body: Bytes,
        pieces: Vec<PieceRef>,
        size: u64,
        /// Whether it has octets beyond ASCII.
        eight_bit: bool,
        header: MessageHeader,
    },
    Refused(Reply),
}

/// A message that is coming in. One that is dropped before the queue was asked to accept it leaves nothing behind.
pub(crate) struct IncomingMessage {
    intake: Arc<Intake>,
    progress: ReceiveProgress,
    framing: Framing,
    /// Chunks that have come.
    chunks: u64,
    /// Given when the first octets are replicated, since an id must not be old when it is proposed.
    id: Option<MessageId>,
    /// The trace header, once the id is known.
    header: Box<dyn Fn(MessageId) -> String + Send>,
    /// Octets that are not yet in a piece.
    octets: Vec<u8>,
    /// Octets of the message so far, the trace header included once it stands.
    size: u64,
    header_bytes: u64,
    /// Whether some of those of the client are beyond ASCII.
    eight_bit: bool,
    /// Pieces that were sent to be replicated.
    seq: u32,
    pieces: Vec<PieceRef>,
    refused: Option<Reply>,
    held: HeldMemory,
    is_strangers: bool,
    part: PartialShare,
    /// What its header has.
    seen: Option<MessageHeader>,
}

impl IncomingMessage {
    /// One that comes after `DATA`.
    pub(crate) fn data(
        shared: &ListenerContext,
        client: &Client,
        transaction: &Transaction,
    ) -> IncomingMessage {
        IncomingMessage::new(shared, client, transaction, Framing::Dot(data::Decoder::default()))
    }

    /// One that comes in chunks.
    pub(crate) fn chunks(
        shared: &ListenerContext,
        client: &Client,
        transaction: &Transaction,
    ) -> IncomingMessage {
        IncomingMessage::new(shared, client, transaction, Framing::Chunks(chunk::Reader::default()))
    }

    fn new(
        shared: &ListenerContext,
        client: &Client,
        transaction: &Transaction,
        framing: Framing,
    ) -> IncomingMessage {
        let only = match &transaction.recipients[..] {
            // What is ASCII stays so.
            [one] if one.mailbox.is_ascii() => Some(one.mailbox.to_string()),
            _ => None,
        };
        let (settings, tls, address) = (shared.settings.clone(), client.tls.clone(), client.peer.ip());
        let counted = client.is_stranger(shared).then_some(address);
        let (helo, utf8, authenticated) =
            (transaction.helo.clone(), transaction.with.utf8, transaction.user.is_some());
        let header = move |id| {
            trace::received(&Trace {
                helo: &helo.0,
                client: address,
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
        let declared = transaction.with.size.unwrap_or(0).min(PIECE_BYTES as u64) as usize;
        IncomingMessage {
            intake: shared.intake.clone(),
            progress: ReceiveProgress::new(),
            framing,
            chunks: 0,
            id: None,
            header: Box::new(header),
            octets: Vec::with_capacity(declared + 512),
            size: 0,
            header_bytes: 0,
            eight_bit: false,
            seq: 0,
            pieces: Vec::new(),
            refused: None,
            held: HeldMemory::default(),
            is_strangers: counted.is_some(),
            part: shared.intake.unfinished().begin(counted),
            seen: None,
        }
    }

    /// Gives the message its id, and puts the trace header before its first octets.
    fn begin(&mut self, shared: &ListenerContext) -> MessageId {
        if let Some(id) = self.id {
            return id;
        }
        let id = shared.intake.new_id();
        let header = (self.header)(id);
        self.header_bytes = header.len() as u64;
        self.size += self.header_bytes;
        self.octets.splice(0..0, header.bytes());
        self.id = Some(id);
        id
    }

    /// Whether it has come more slowly than a message may; what it holds others wait for.
    pub(crate) fn is_too_slow(&self, patience: IdleLimit) -> bool {
        self.progress.is_too_slow(self.size, patience)
    }

    /// Reads the next chunk, of so many octets; the message ends with the last one.
    ///
    /// # Errors
    /// If the client is gone or too slow.
    pub(crate) async fn chunk(
        &mut self,
        shared: &ListenerContext,
        client: &mut Client,
        octets: u64,
        last: bool,
    ) -> Result<ReadOutcome, String> {
        client.check_chunk_size(octets, shared).await?;
        if let Framing::Chunks(reader) = &mut self.framing {
            reader.begin(octets);
        }
        self.chunks += 1;
        if self.chunks > CHUNKS_FREE + self.size / 1024 {
            self.refuse(552, "5.3.4", "Error: message in too many chunks");
        }
        self.receive(shared, client, last).await
    }

    /// Reads up to the end of the data, or of the chunk.
    ///
    /// # Errors
    /// If the client is gone or too slow.
    pub(crate) async fn receive(
        &mut self,
        shared: &ListenerContext,
        client: &mut Client,
        last: bool,
    ) -> Result<ReadOutcome, String> {
        let mut in_flight: FuturesOrdered<PieceInFlight> = FuturesOrdered::new();
        loop {
            if self.is_too_slow(shared.patience(client)) {
                return Err(client.time_out(shared, "data comes too slowly").await);
            }
            if self.size > shared.refused_bytes_max() {
                let refusal = self.refused.take();
                client.log_refusal(shared, self.framing.command(), refusal.as_ref(), "");
                return Err(client.reject_and_close(refusal.as_slice(), shared).await);
            }
            let before = self.octets.len();
            let is_over = self.framing.read(&mut client.buffer, &mut self.octets);
            self.size += (self.octets.len() - before) as u64;
            self.eight_bit |= !self.octets[before..].is_ascii();
            self.enforce_limits(shared, &mut in_flight).await;
            if is_over && last || self.octets.len() > PIECE_BYTES {
                self.parse_header();
                let since = clock::now();
                if self.id.is_none() && !shared.intake.wait_until_current().await {
                    self.refuse(451, "4.3.0", "Error: catching up, try again later");
                }
                self.progress.exclude_wait(since);
                self.begin(shared); // the trace header counts before the message is cut
            }
            while self.octets.len() > PIECE_BYTES && self.refused.is_none() {
                if in_flight.len() >= PIECES_IN_FLIGHT_MAX {
                    let since = clock::now();
                    let sent = in_flight.next().await.expect("not empty");
                    self.progress.exclude_wait(since);
                    self.note_piece(sent);
                    continue;
                }
                if !self.part.try_reserve(PIECE_BYTES as u64) {
                    self.refuse(452, "4.3.1", "Error: too much of yours is under way, try again later");
                    break;
                }
                let rest = self.octets.split_off(PIECE_BYTES);
                let piece = std::mem::replace(&mut self.octets, rest);
                in_flight.push_back(self.replicate(shared, piece));
                self.progress.advance(self.size);
            }
            if self.refused.is_some() {
                self.withdraw(); // others may need the room before its client has sent the rest
            }
            if is_over {
                break;
            }
            tokio::select! {
                biased;
                Some(sent) = in_flight.next(), if !in_flight.is_empty() => self.note_piece(sent),
                more = client.read_more(shared) => match more? {
                    true => {}
                    false => return Err(client.time_out(shared, "silent within data").await),
                },
            }
        }
        if last {
            self.check_content();
            self.begin(shared);
            if self.refused.is_none() && self.seq > 0 {
                let rest = std::mem::take(&mut self.octets);
                in_flight.push_back(self.replicate(shared, rest));
            }
        }
        let since = clock::now();
        while let Some(sent) = in_flight.next().await {
            self.note_piece(sent);
        }
        self.progress.exclude_wait(since);
        if let Some(reply) = self.refused.take() {
            return Ok(ReadOutcome::Refused(reply));
        }
        if !last {
            self.held.shrink_to(self.octets.len()); // it may be long until the next one
            return Ok(ReadOutcome::Part);
        }
        self.octets.shrink_to_fit(); // a client may have announced much, and others keep the octets
        Ok(ReadOutcome::Whole {
            id: self.begin(shared),
            body: std::mem::take(&mut self.octets).into(),
            pieces: std::mem::take(&mut self.pieces),
            size: self.size,
            eight_bit: self.eight_bit,
            header: self.parse_header(),
        })
    }

    /// Has its next piece replicated.
    fn replicate(&mut self, shared: &ListenerContext, octets: Vec<u8>) -> PieceInFlight {
        let (id, seq, held) = (self.begin(shared), self.seq, self.held.split_off(octets.len()));
        self.seq += 1;
        let intake = self.intake.clone();
        tokio::spawn(async move { (intake.piece(id, seq, octets.into()).await, held) })
    }

    /// What was replicated of it is not needed.
    fn withdraw(&mut self) {
        self.part.clear();
        if let Some(id) = self.id.filter(|_| self.seq > 0) {
            self.seq = 0;
            let intake = self.intake.clone();
            tokio::spawn(async move { intake.abandon(id).await });
        }
    }

    /// The queue is asked to accept it: that decides what becomes of its pieces.
    pub(crate) fn mark_submitted(&mut self) {
        self.seq = 0;
    }

    fn note_piece(&mut self, sent: <PieceInFlight as Future>::Output) {
        let (sent, held) = sent.unwrap_or((Err(AcceptOutcome::NotAccepted), Vec::new()));
        self.held.permits.extend(held);
        match sent {
            Ok(piece) => self.pieces.push(piece),
            Err(verdict) => {
                self.refused = self.refused.take().or(reply(&verdict, self.id.unwrap_or(MessageId(0))))
            }
        }
    }

    /// Looks at the header in the first octets, before any of them leave.
    fn parse_header(&mut self) -> MessageHeader {
        let window = &self.octets[..self.octets.len().min(PIECE_BYTES)];
        self.seen.get_or_insert_with(|| MessageHeader::of(window)).clone()
    }

    /// Refuses what is too big or finds no memory; the rest of the data is then read and dropped.
    async fn enforce_limits(
        &mut self,
        shared: &ListenerContext,
        in_flight: &mut FuturesOrdered<PieceInFlight>,
    ) {
        if self.size - self.header_bytes > shared.settings.message_bytes_max {
            self.refuse(552, "5.3.4", "Error: message too big");
        }
        loop {
            if self.refused.is_some() {
                self.octets = Vec::new(); // what it held counts no more
            }
            let needed = self.octets.len().min(2 * PIECE_BYTES);
            self.held.shrink_to(needed);
            if self.held.bytes() >= needed || self.refused.is_some() {
                return;
            }
            let step = shared.intake.memory().take(self.is_strangers);
            let (since, patience) = (clock::now(), MEMORY_WAIT.saturating_sub(self.held.waited));
            let before = in_flight.len();
            // Own pieces go on meanwhile: what they hold may be what is waited for.
            tokio::select! {
                biased;
                Some(sent) = in_flight.next(), if !in_flight.is_empty() => self.note_piece(sent),
                step = timeout(patience, step) => match step {
                    Ok(Some(step)) => self.held.permits.push(step),
                    _ => self.refuse(452, "4.3.1", "Error: no room, try again later"),
                },
            }
            self.progress.exclude_wait(since);
            // One that gets pieces replicated goes on; it gives back what it holds and waits anew.
            self.held.waited = match in_flight.len() < before {
                true => Duration::ZERO,
                false => self.held.waited + clock::now().duration_since(since),
            };
        }
    }

    fn refuse(&mut self, code: u16, enhanced: &str, text: &str) {
        self.refused.get_or_insert(Reply::new(code, enhanced, text));
    }

    fn check_content(&mut self) {
        let header = self.parse_header();
        if self.framing.has_bare_line_end() {
            self.refuse(550, "5.6.0", "Error: a bare CR or LF in the message");
        } else if self.framing.has_nul() {
            self.refuse(550, "5.6.0", "Error: a NUL in the message");
        } else if header.hops > HOPS_MAX {
            self.refuse(554, "5.4.6", "Error: too many hops");
        }
    }
}

impl Drop for IncomingMessage {
    fn drop(&mut self) {
        self.withdraw();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_message_comes_at_a_pace_and_has_an_end() {
        let (now, silence) = (clock::now(), Duration::from_secs(300));
        let patience = IdleLimit { silence, is_short: false };
        let ago =
            |seconds| now.checked_sub(Duration::from_secs(seconds)).expect("the clock goes so far back");
        let late = ReceiveProgress { began: ago(20), last: (ago(12), 24 << 20) };
        assert!(!is_too_slow(ago(290), 0, patience) && is_too_slow(ago(310), 0, patience));
        assert!(!is_too_slow(ago(310), 50 * BYTES_PER_SECOND_MIN, patience), "it comes, if slowly");
        let steady = 100_000 * BYTES_PER_SECOND_MIN;
        assert!(!is_too_slow(ago(7_100), steady, patience) && is_too_slow(ago(7_300), steady, patience));
        // P8: what a stranger holds who sends by the octet, others wait for.
        let crowded = IdleLimit { silence: Duration::from_secs(10), is_short: true };
        assert!(!is_too_slow(ago(20), 255 << 10, crowded) && is_too_slow(ago(30), 255 << 10, crowded));
        let much = 24 << 20;
        assert!(late.is_too_slow(much + 9, crowded) && !late.is_too_slow(much + (64 << 10), crowded));
    }
}
