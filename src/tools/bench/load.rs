//! The clients of a benchmark. Each sends one message at a time, and never the same one twice.
//!
//! | loop | a message starts | its latency counts from |
//! | --- | --- | --- |
//! | closed | when a connection is free | its final dot |
//! | open | at its time in a fixed schedule, or when a connection is free | that time |
//!
//! In the open loop a stalled server therefore shows in every message that it delays.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::io::{self, Write};
use std::time::{Duration, Instant};

use anyhow::bail;
use futures_util::TryStreamExt;
use futures_util::stream::FuturesUnordered;
use holdfast_base::clock;
use serde::Serialize;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt};
use tokio::time::timeout;

use super::latency::{Durations, Latency};
use super::mail::{Stamp, Template};
use crate::testmail::smtp_client::Connection;

/// Time without any accepted message after which the clients give up.
pub const PATIENCE: Duration = Duration::from_secs(20);
/// Time allowed for one transaction.
const TRANSACTION_TIMEOUT: Duration = Duration::from_secs(130);
const RECONNECT_PAUSE: Duration = Duration::from_millis(10);
const REPLY_BYTES_MAX: u64 = 16 << 10;
/// Distinct failures that are named; further ones are only counted.
const REASONS_MAX: usize = 20;

/// What the clients and the sink share.
#[derive(Clone, Copy)]
pub struct Run {
    pub(super) tag: u64,
    pub(super) began: Instant,
    pub(super) messages: u64,
}

impl Run {
    pub fn begin(messages: u64) -> Run {
        Run { tag: u64::from(clock::random()), began: clock::now(), messages }
    }
}

/// What to send.
pub struct Load {
    /// Servers, which get equal shares of the connections.
    pub servers: Vec<String>,
    pub connections: usize,
    pub message_bytes: usize,
    pub from: String,
    pub domain: String,
    /// Number of subdomains of `domain` that take turns in its place.
    pub subdomains: Option<u32>,
    /// Messages after which a connection is closed.
    pub per_connection: Option<u64>,
    pub recipients: usize,
    /// Messages per second of an open loop.
    pub rate: Option<u32>,
    pub starttls: bool,
}

/// What the servers answered.
#[derive(Serialize)]
pub struct Acceptance {
    pub messages: u64,
    /// Messages that were refused or got no answer.
    pub(crate) failed: u64,
    /// Refusals and errors of connections, with their counts.
    pub reasons: BTreeMap<String, u64>,
    pub seconds: f64,
    pub per_second: f64,
    /// The longest time without an accepted message.
    pub longest_gap_ms: f64,
    pub latency_ms: Option<Latency>,
}

#[derive(Default)]
struct Tally {
    accepted: u64,
    failed: u64,
    reasons: BTreeMap<String, u64>,
    /// Time from the start to the last accepted message.
    last: Duration,
    longest_gap: Duration,
    replies: Durations,
}

impl Tally {
    fn note(&mut self, error: &io::Error) {
        let reason = error.to_string();
        if self.reasons.len() < REASONS_MAX || self.reasons.contains_key(&reason) {
            *self.reasons.entry(reason).or_default() += 1;
        }
    }
}

/// An open connection.
struct Client {
    connection: Connection,
    pipelines: bool,
    line: Vec<u8>,
}

impl Client {
    async fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.connection.0.write_all(bytes).await?;
        self.connection.0.flush().await
    }

    /// Reads a reply. A refusal is an error with its last line.
    async fn expect_consent(&mut self) -> io::Result<()> {
        let mut reader = (&mut self.connection.0).take(REPLY_BYTES_MAX);
        loop {
            self.line.clear();
            reader.read_until(b'\n', &mut self.line).await?;
            match self.line[..] {
                [_, _, _, b'-', .., b'\n'] => {}
                [b'2' | b'3', .., b'\n'] => return Ok(()),
                [.., b'\n'] => {
                    let text = String::from_utf8_lossy(&self.line).replace(char::is_control, "");
                    return Err(io::Error::other(text));
                }
                _ => return Err(io::Error::other("connection closed")),
            }
        }
    }

    /// Sends the lines of `commands`, then `message`. Returns the time of the final dot.
    async fn transact(&mut self, commands: &[u8], message: &[u8]) -> io::Result<Instant> {
        if self.pipelines {
            self.write(commands).await?;
        }
        for command in commands.split_inclusive(|byte| *byte == b'\n') {
            if !self.pipelines {
                self.write(command).await?;
            }
            self.expect_consent().await?;
        }
        self.write(message).await?;
        let sent = clock::now();
        self.expect_consent().await.map(|()| sent)
    }
}

/// The state of all clients, which share one thread.
struct Clients<'a> {
    load: &'a Load,
    run: Run,
    next: Cell<u64>,
    tally: RefCell<Tally>,
}

impl Clients<'_> {
    /// True while messages are left and the servers have accepted one lately.
    fn goes_on(&self) -> bool {
        let due = self.due(self.next.get()).map_or(Duration::ZERO, |due| due - self.run.began);
        let waits_since = self.tally.borrow().last.max(due);
        self.next.get() < self.run.messages && self.run.began.elapsed() < waits_since + PATIENCE
    }

    /// Returns the time of message `number` in an open loop.
    fn due(&self, number: u64) -> Option<Instant> {
        self.load.rate.map(|rate| self.run.began + Duration::from_secs(number) / rate)
    }

    /// Keeps one connection busy. Each new one goes to the next server.
    async fn client(&self, first_server: usize) -> anyhow::Result<()> {
        let mut template = Template::new(&self.load.from, self.load.message_bytes);
        for server in self.load.servers.iter().cycle().skip(first_server) {
            if !self.goes_on() {
                break;
            }
            let ended = match Connection::greet(server, self.load.starttls).await {
                Ok((_, offers)) if self.load.starttls && !offers.contains("STARTTLS") => {
                    bail!("{server} does not offer STARTTLS; leave out --starttls, or give it a certificate")
                }
                Ok((connection, offers)) => {
                    let client =
                        Client { connection, pipelines: offers.contains("PIPELINING"), line: Vec::new() };
                    self.session(client, &mut template).await
                }
                Err(error) => Err(io::Error::other(format!("{server}: {error}"))),
            };
            if let Err(error) = ended {
                self.tally.borrow_mut().note(&error);
                tokio::time::sleep(RECONNECT_PAUSE).await;
            }
        }
        Ok(())
    }

    async fn session(&self, mut client: Client, template: &mut Template) -> io::Result<()> {
        let Load { from, domain, recipients, .. } = self.load;
        let mut commands = Vec::new();
        for _ in (0..self.load.per_connection.unwrap_or(u64::MAX)).take_while(|_| self.goes_on()) {
            let number = self.next.replace(self.next.get() + 1);
            let label = self
                .load
                .subdomains
                .map(|count| format!("d{}.", 1 + number % u64::from(count)))
                .unwrap_or_default();
            let due = self.due(number);
            if let Some(due) = due {
                tokio::time::sleep_until(due.into()).await;
            }
            commands.clear();
            write!(commands, "MAIL FROM:<{from}>\r\n")?;
            (1..=*recipients).try_for_each(|n| write!(commands, "RCPT TO:<user{n}@{label}{domain}>\r\n"))?;
            commands.extend(b"DATA\r\n");
            let sent_us = (due.unwrap_or_else(clock::now) - self.run.began).as_micros() as u64;
            let message = template.stamped(Stamp { run: self.run.tag, number, sent_us });
            let sent = timeout(TRANSACTION_TIMEOUT, client.transact(&commands, message)).await;
            let (mut tally, now) = (self.tally.borrow_mut(), clock::now());
            let sent = sent.unwrap_or_else(|late| Err(late.into())).inspect_err(|_| tally.failed += 1)?;
            tally.replies.add(now - due.unwrap_or(sent));
            tally.longest_gap = tally.longest_gap.max(now - self.run.began - tally.last);
            tally.accepted += 1;
            tally.last = now - self.run.began;
        }
        client.write(b"QUIT\r\n").await
    }
}

/// Sends the messages of `run`, or fewer if the servers accept none for [`PATIENCE`].
///
/// # Errors
/// If a server lacks STARTTLS although `load` asks for it.
pub async fn send(load: &Load, run: Run) -> anyhow::Result<Acceptance> {
    let clients = Clients { load, run, next: Cell::new(0), tally: RefCell::default() };
    FuturesUnordered::from_iter((0..load.connections).map(|n| clients.client(n))).try_collect::<()>().await?;
    let Tally { accepted, failed, reasons, last, longest_gap, replies } = clients.tally.into_inner();
    Ok(Acceptance {
        messages: accepted,
        failed,
        reasons,
        seconds: last.as_secs_f64(),
        per_second: accepted as f64 / last.as_secs_f64().max(1e-6),
        longest_gap_ms: longest_gap.as_secs_f64() * 1000.0,
        latency_ms: replies.latency(),
    })
}
