//! One TLS connection of the link, the same at both ends: reading, writing and heartbeats.

use std::io;
use std::pin::pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use holdfast_base::background::Background;
use holdfast_base::cause::plain;
use holdfast_cluster::net::Stream;
use rustls::pki_types::CertificateDer;
use tokio::io::{AsyncReadExt, AsyncWriteExt, BufReader, ReadHalf, WriteHalf};
use tokio_rustls::TlsStream;

use super::frame::{Frame, FrameReader, FrameWriter, Kind, PAYLOAD_BYTES_MAX};
use super::hello::{HELLO_BYTES_MAX, Refusal};
use super::outbox::Outbox;
use super::trust::tls_refusal;

/// Time for connecting, TLS and the hellos together.
pub(super) const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);
/// Pause between heartbeats, and between checks of the roster.
const TICK: Duration = Duration::from_secs(1);
/// Ticks without a byte after which a connection ends. Ticks stand still while this process does.
const SILENT_TICKS_MAX: u32 = 6;
/// Bytes that are read, or gathered for one write, at a time.
const BATCH_BYTES: usize = 32 << 10;

/// Prepares a connection for TLS. rustls would ask the socket for 4 KiB at a time.
pub(super) fn buffered(stream: Stream) -> io::Result<BufReader<Stream>> {
    stream.set_nodelay()?;
    Ok(BufReader::with_capacity(BATCH_BYTES, stream))
}

/// The reason why a connection ends.
#[derive(Debug)]
pub(super) enum Ended {
    /// The network failed, or one side has no more use for the connection.
    Lost(String),
    /// This side refuses the other.
    Refusing(Refusal),
    /// The other side refuses this one.
    Refused(Refusal),
}

impl From<io::Error> for Ended {
    fn from(error: io::Error) -> Ended {
        tls_refusal(&error)
            .map_or_else(|| Ended::Lost(plain(error)), |why| Ended::Refusing(Refusal::new(why)))
    }
}

/// The part of a connection that differs between its two ends.
pub(super) trait End: Sync {
    /// Takes a request, an answer or a failure.
    fn on_frame(&self, frame: Frame) -> Result<(), Ended>;
    /// Decides each second whether the connection goes on.
    fn on_tick(&self) -> Result<(), Ended>;
}

pub(super) struct Wire {
    /// The other side's certificates, leaf first.
    pub(super) chain: Vec<CertificateDer<'static>>,
    reading: Reading,
    writing: Writing,
}

struct Reading {
    stream: ReadHalf<TlsStream<BufReader<Stream>>>,
    frames: FrameReader,
}

struct Writing {
    stream: WriteHalf<TlsStream<BufReader<Stream>>>,
    frames: FrameWriter,
    batch: BytesMut,
}

impl Wire {
    pub(super) fn new(stream: TlsStream<BufReader<Stream>>) -> Wire {
        let chain = stream.get_ref().1.peer_certificates().unwrap_or_default().to_vec();
        let (read, write) = tokio::io::split(stream);
        Wire {
            chain,
            reading: Reading { stream: read, frames: FrameReader::default() },
            writing: Writing { stream: write, frames: FrameWriter::default(), batch: BytesMut::new() },
        }
    }

    /// Reads the other side's first frame.
    pub(super) async fn first_frame(&mut self) -> Result<Frame, Ended> {
        self.reading.next(HELLO_BYTES_MAX, &AtomicBool::default()).await
    }

    /// Writes one frame. The next read reports a failure, and knows more of its reason.
    pub(super) async fn send(&mut self, frame: Frame) {
        if self.writing.put(frame).await.is_ok() {
            drop(self.writing.flush().await);
        }
    }

    /// Carries frames both ways until the connection ends. Tells the other side if it is refused.
    pub(super) async fn run(mut self, outbox: &Outbox, end: &dyn End, background: &Background) -> Ended {
        // The hello counts for the first tick, which may come early.
        let has_heard = AtomicBool::new(true);
        let has_sent = AtomicBool::default();
        let mut writing = pin!(self.writing.drain(outbox, &has_sent));
        let ended = tokio::select! {
            Err(ended) = self.reading.dispatch(end, &has_heard) => ended,
            Err(ended) = keep_alive(outbox, end, background, &has_heard, &has_sent) => ended,
            Err(error) = &mut writing => return error.into(),
        };
        if let Ended::Refusing(refusal) = &ended {
            outbox.replace_all(refusal.frame());
            drop(tokio::time::timeout(TICK, writing).await);
        }
        ended
    }
}

async fn keep_alive(
    outbox: &Outbox,
    end: &dyn End,
    background: &Background,
    has_heard: &AtomicBool,
    has_sent: &AtomicBool,
) -> Result<(), Ended> {
    let mut silent_ticks = 0;
    while silent_ticks < SILENT_TICKS_MAX {
        background.rest(TICK).await;
        end.on_tick()?;
        silent_ticks = if has_heard.swap(false, Ordering::Relaxed) { 0 } else { silent_ticks + 1 };
        if !has_sent.swap(false, Ordering::Relaxed) {
            outbox.push(Frame { kind: Kind::Heartbeat, call: 0, payload: Bytes::new() });
        }
    }
    Err(Ended::Lost(format!("silent for {SILENT_TICKS_MAX} s")))
}

impl Reading {
    async fn next(&mut self, payload_bytes_max: usize, has_heard: &AtomicBool) -> Result<Frame, Ended> {
        let refusing = |error| Ended::Refusing(Refusal::new(error));
        loop {
            match self.frames.take(payload_bytes_max).map_err(refusing)? {
                Some(frame) if frame.kind == Kind::Refusal => {
                    return Err(Ended::Refused(Refusal::of(&frame)));
                }
                Some(frame) => return Ok(frame),
                None => {}
            }
            let input = &mut self.frames.input;
            if input.capacity() == input.len() {
                input.reserve(BATCH_BYTES);
            }
            match self.stream.read_buf(input).await {
                Ok(1..) => has_heard.store(true, Ordering::Relaxed),
                Err(error) if error.kind() != io::ErrorKind::UnexpectedEof => return Err(error.into()),
                _ => {
                    self.frames.finish().map_err(refusing)?;
                    return Err(Ended::Lost("the connection was closed".into()));
                }
            }
        }
    }

    async fn dispatch(&mut self, end: &dyn End, has_heard: &AtomicBool) -> Result<(), Ended> {
        loop {
            let frame = self.next(PAYLOAD_BYTES_MAX, has_heard).await?;
            if frame.kind != Kind::Heartbeat {
                end.on_frame(frame)?;
            }
        }
    }
}

impl Writing {
    /// Adds a small frame to the batch, and writes a large one without copying it.
    async fn put(&mut self, frame: Frame) -> io::Result<()> {
        self.frames.put_header(&frame, &mut self.batch);
        if self.batch.len() + frame.payload.len() <= BATCH_BYTES {
            self.batch.extend_from_slice(&frame.payload);
            return Ok(());
        }
        self.stream.write_all(&self.batch).await?;
        self.batch.clear();
        self.stream.write_all(&frame.payload).await
    }

    async fn flush(&mut self) -> io::Result<()> {
        self.stream.write_all(&self.batch).await?;
        self.batch.clear();
        self.stream.flush().await
    }

    /// Writes the frames of `outbox`, and returns after a refusal.
    async fn drain(&mut self, outbox: &Outbox, has_sent: &AtomicBool) -> io::Result<()> {
        loop {
            while let Some(frame) = outbox.pop() {
                let kind = frame.kind;
                self.put(frame).await?;
                match kind {
                    Kind::Refusal => return self.flush().await,
                    Kind::Heartbeat => {}
                    _ => has_sent.store(true, Ordering::Relaxed),
                }
            }
            self.flush().await?;
            outbox.wait().await;
        }
    }
}

/// Returns the refusal for a frame that this end never gets.
pub(super) fn misplaced(frame: &Frame) -> Ended {
    Ended::Refusing(Refusal::new(format!("a frame of the kind {:?} is out of place", frame.kind)))
}
