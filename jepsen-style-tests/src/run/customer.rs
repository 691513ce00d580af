//! A scripted destination: how it behaves is chosen by the recipient's local part, as in KumoMTA's tests.
//!
//! | local part begins with | behaviour |
//! | --- | --- |
//! | `bounce` | 550 at RCPT |
//! | `defer` | 450 at RCPT for the first two tries |
//! | `late` | 451 after the dot for the first try |
//! | `no` | 554 after the dot |
//! | `drop` | closes after the dot without a reply, once |
//! | `reset` | the same, with a reset (RST) |
//! | `stall` | takes it, and says so some seconds later |
//! | `slow` | reads it slowly |
//! | anything else | takes it |
//!
//! Every other connection is offered CHUNKING (RFC 3030).

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use crate::checkers::history::{Taken, digest};
use crate::tools::lock;

/// How long one that stalls waits with its reply to the final dot.
const STALL: Duration = Duration::from_secs(4);
/// A slow one reads so many octets, and then nothing for so long; in all it does not take longer than some seconds.
const SIP: usize = 4096;
const PAUSE: Duration = Duration::from_millis(20);
const SIPS_MAX: usize = 150;

/// Bytes at the start of a message that hold its queue id.
const HEAD_BYTES: usize = 512;

/// The connections of all customers so far.
static CONNECTIONS: AtomicU64 = AtomicU64::new(0);

/// What it does about chunks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Chunks {
    /// It offers to take them, and does.
    Taken,
    /// It does not offer it.
    NotOffered,
    /// It offers to take them, and knows no such command.
    Unknown,
}

#[derive(Default)]
struct Shared {
    chunks: Mutex<Option<Chunks>>,
    offers: Mutex<Vec<&'static str>>,
    taken: Mutex<Vec<(Instant, Taken)>>,
    unanswered: Mutex<Vec<(Instant, String)>>,
    tries: Mutex<BTreeMap<String, usize>>,
    down: AtomicBool,
    refuses_bounces: AtomicBool,
    refusals: Mutex<BTreeMap<String, String>>,
    /// Refusals after which all of them end; 0 for never.
    refusals_left: AtomicUsize,
    connections: AtomicUsize,
    closed: AtomicUsize,
    commands: Mutex<Vec<String>>,
}

/// A customer's server on a port of its own.
pub struct Customer {
    address: String,
    shared: Arc<Shared>,
}

impl Customer {
    /// Starts it.
    ///
    /// # Panics
    /// If no port is free.
    pub fn start() -> Customer {
        Customer::start_at("127.0.0.1:0")
    }

    /// Starts it at an address.
    ///
    /// # Panics
    /// If that is not free.
    pub fn start_at(address: &str) -> Customer {
        let listener = TcpListener::bind(address).expect("a free port");
        let address = listener.local_addr().expect("it is bound").to_string();
        let shared = Arc::new(Shared::default());
        let for_thread = shared.clone();
        std::thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                let shared = for_thread.clone();
                if shared.down.load(Ordering::SeqCst) {
                    continue; // closed at once, without a greeting
                }
                let number = shared.connections.fetch_add(1, Ordering::SeqCst);
                let every_other = if number.is_multiple_of(2) { Chunks::Taken } else { Chunks::NotOffered };
                let chunks = lock(&shared.chunks).unwrap_or(every_other);
                std::thread::spawn(move || {
                    drop(serve(stream, &shared, chunks));
                    shared.closed.fetch_add(1, Ordering::SeqCst);
                });
            }
        });
        Customer { address, shared }
    }

    /// `HOST:PORT`.
    pub fn address(&self) -> &str {
        &self.address
    }

    /// While down it closes every connection at once.
    pub fn set_down(&self, down: bool) {
        self.shared.down.store(down, Ordering::SeqCst);
    }

    /// Gives `reply` to each command that begins with `start`, such as `RCPT` or `MAIL FROM:<a@`, until
    /// it is called with `None`. `GREETING` stands for the greeting.
    pub fn set_refusal(&self, start: &str, reply: Option<&str>) {
        let mut refusals = lock(&self.shared.refusals);
        match reply {
            Some(reply) => refusals.insert(start.into(), format!("{reply}\r\n")),
            None => refusals.remove(start),
        };
    }

    /// Refuses the first bounce of every other sender from now on. It takes those for unknown
    /// recipients, which P1 lets fail if a stranger has sent the mail.
    pub fn refuse_some_bounces(&self) {
        self.shared.refuses_bounces.store(true, Ordering::SeqCst);
    }

    /// Ends all refusals after `count` more.
    pub fn relent_after(&self, count: usize) {
        self.shared.refusals_left.store(count, Ordering::SeqCst);
    }

    /// What it does about chunks on each connection from now on.
    pub fn set_chunks(&self, chunks: Chunks) {
        *lock(&self.shared.chunks) = Some(chunks);
    }

    /// What it offers besides, on each connection from now on. Whatever comes of that it takes.
    pub fn set_offers(&self, extensions: &[&'static str]) {
        *lock(&self.shared.offers) = extensions.to_vec();
    }

    /// Copies taken so far.
    pub fn taken(&self) -> Vec<Taken> {
        lock(&self.shared.taken).iter().map(|(_, taken)| taken.clone()).collect()
    }

    /// Copies taken since this was last asked, with when; they are not told again.
    pub fn drain(&self) -> Vec<(Instant, Taken)> {
        std::mem::take(&mut *lock(&self.shared.taken))
    }

    /// First recipients of copies that were here whole and to which nothing was said, with when; they are not told again.
    pub(crate) fn drain_unanswered(&self) -> Vec<(Instant, String)> {
        std::mem::take(&mut *lock(&self.shared.unanswered))
    }

    /// How many copies were taken.
    pub fn count(&self) -> usize {
        lock(&self.shared.taken).len()
    }

    /// Connections so far.
    pub fn connections(&self) -> usize {
        self.shared.connections.load(Ordering::SeqCst)
    }

    /// True if no connection is open.
    pub fn is_idle(&self) -> bool {
        self.shared.closed.load(Ordering::SeqCst) == self.connections()
    }

    /// All command lines so far.
    pub fn commands(&self) -> Vec<String> {
        lock(&self.shared.commands).clone()
    }
}

fn tried(shared: &Shared, recipient: &str) -> usize {
    let mut tries = lock(&shared.tries);
    let count = tries.entry(recipient.into()).or_default();
    *count += 1;
    *count
}

fn refusal(shared: &Shared, line: &str) -> Option<String> {
    let mut refusals = lock(&shared.refusals);
    let reply = refusals.iter().find(|(start, _)| line.starts_with(*start))?.1.clone();
    if shared.refusals_left.try_update(Ordering::SeqCst, Ordering::SeqCst, |n| n.checked_sub(1)) == Ok(1) {
        refusals.clear();
    }
    Some(reply)
}

fn serve(stream: TcpStream, shared: &Shared, chunks: Chunks) -> std::io::Result<()> {
    stream.set_nodelay(true)?;
    let mut writer = stream.try_clone()?;
    let mut reader = BufReader::new(stream);
    let mut recipients: Vec<String> = Vec::new();
    let mut parts = Vec::new();
    let connection = CONNECTIONS.fetch_add(1, Ordering::Relaxed);
    let greeting = refusal(shared, "GREETING").unwrap_or("220 customer.test.example ESMTP\r\n".into());
    writer.write_all(greeting.as_bytes())?;
    loop {
        let mut line = String::new();
        if reader.read_line(&mut line)? == 0 || shared.down.load(Ordering::SeqCst) {
            return Ok(());
        }
        lock(&shared.commands).push(line.trim_end().to_string());
        if let Some(reply) = refusal(shared, &line) {
            writer.write_all(reply.as_bytes())?;
            continue;
        }
        let verb: String = line.chars().take(4).collect::<String>().to_ascii_uppercase();
        let reply = match verb.as_str() {
            "EHLO" => {
                let mut offers = lock(&shared.offers).clone();
                offers.extend((chunks != Chunks::NotOffered).then_some("CHUNKING"));
                let offers: String = offers.iter().map(|offer| format!("250-{offer}\r\n")).collect();
                let first = "250-customer.test.example\r\n250-PIPELINING\r\n250-SIZE 60000000\r\n";
                writer.write_all(format!("{first}{offers}").as_bytes())?;
                "250 8BITMIME\r\n"
            }
            "MAIL" | "RSET" => {
                recipients.clear();
                parts.clear();
                "250 2.1.0 ok\r\n"
            }
            "RCPT" => {
                let local = line.split(['<', '@']).nth(1).unwrap_or("").to_string();
                if local.starts_with("bounce") {
                    "550 5.1.1 no such user here\r\n"
                } else if local.starts_with("defer") && tried(shared, &local) <= 2 {
                    "450 4.2.1 not now\r\n"
                } else {
                    recipients.push(local);
                    "250 2.1.5 ok\r\n"
                }
            }
            "DATA" if recipients.is_empty() => "554 5.5.1 no recipients\r\n",
            "DATA" => {
                writer.write_all(b"354 go on\r\n")?;
                let octets = data(&mut slowed(&mut reader, &recipients))?;
                match take(shared, connection, &mut recipients, octets) {
                    Some(reply) => reply,
                    None => return end(reader.get_ref(), &recipients),
                }
            }
            "BDAT" if chunks == Chunks::Taken => {
                let mut words = line.split_whitespace().skip(1);
                let length: u64 = words.next().and_then(|word| word.parse().ok()).unwrap_or(0);
                // It may be longer than anybody means to send.
                let came = slowed(&mut reader, &recipients).take(length).read_to_end(&mut parts)?;
                if (came as u64) < length {
                    return Ok(());
                }
                match words.next() {
                    _ if recipients.is_empty() => "554 5.5.1 no recipients\r\n",
                    None => "250 2.0.0 go on\r\n",
                    Some(_) => match take(shared, connection, &mut recipients, std::mem::take(&mut parts)) {
                        Some(reply) => reply,
                        None => return end(reader.get_ref(), &recipients),
                    },
                }
            }
            "QUIT" => {
                writer.write_all(b"221 2.0.0 bye\r\n")?;
                return Ok(());
            }
            _ => "500 5.5.2 what?\r\n",
        };
        writer.write_all(reply.as_bytes())?;
    }
}

/// All of a message is here: what is said to it. Nothing if the connection is to end without a word.
fn take(
    shared: &Shared,
    connection: u64,
    recipients: &mut Vec<String>,
    octets: Vec<u8>,
) -> Option<&'static str> {
    let first = recipients[0].clone();
    if ["drop", "reset"].iter().any(|kind| first.starts_with(kind)) && tried(shared, &first) <= 1 {
        lock(&shared.unanswered).push((Instant::now(), first));
        return None;
    }
    let is_refused_bounce = || {
        shared.refuses_bounces.load(Ordering::SeqCst)
            && is_bounce(&octets)
            && !String::from_utf8_lossy(&octets).contains("\r\nStatus: 5.1.1\r\n")
            && digest(first.as_bytes()).is_multiple_of(2)
            && tried(shared, &first) <= 1
    };
    if first.starts_with("late") && tried(shared, &first) <= 1 {
        Some("451 4.3.0 try again\r\n")
    } else if first.starts_with("no") || is_refused_bounce() {
        Some("554 5.7.1 not wanted\r\n")
    } else {
        let mut taken = lock(&shared.taken);
        let now = Instant::now();
        let copies = recipients.drain(..);
        let hand_off = Some((connection, digest(&octets[..octets.len().min(HEAD_BYTES)])));
        taken.extend(
            copies.map(|recipient| (now, Taken { hand_off, ..Taken::new(recipient, octets.clone()) })),
        );
        drop(taken);
        if first.starts_with("stall") {
            std::thread::sleep(STALL);
        }
        Some("250 2.0.0 taken\r\n")
    }
}

/// True for a notice of a failure.
pub fn is_bounce(octets: &[u8]) -> bool {
    String::from_utf8_lossy(octets).contains("\r\nAction: failed\r\n")
}

/// Ends a connection without a word, as the first recipient wants it.
fn end(stream: &TcpStream, recipients: &[String]) -> std::io::Result<()> {
    if recipients.first().is_some_and(|first| first.starts_with("reset")) {
        socket2::SockRef::from(stream).set_linger(Some(Duration::ZERO))?;
    }
    Ok(())
}

/// A message for recipients of which the first reads slowly, or does not.
fn slowed<'a>(reader: &'a mut BufReader<TcpStream>, recipients: &[String]) -> Slowed<'a> {
    let is_slow = recipients.first().is_some_and(|first| first.starts_with("slow"));
    Slowed { reader, until_pause: SIP, pauses: if is_slow { SIPS_MAX } else { 0 } }
}

struct Slowed<'a> {
    reader: &'a mut BufReader<TcpStream>,
    until_pause: usize,
    pauses: usize,
}

impl Read for Slowed<'_> {
    fn read(&mut self, into: &mut [u8]) -> std::io::Result<usize> {
        let came = self.fill_buf()?.read(into)?;
        self.consume(came);
        Ok(came)
    }
}

impl BufRead for Slowed<'_> {
    fn fill_buf(&mut self) -> std::io::Result<&[u8]> {
        if self.until_pause == 0 && self.pauses > 0 {
            self.until_pause = SIP;
            self.pauses -= 1;
            std::thread::sleep(PAUSE);
        }
        let came = self.reader.fill_buf()?;
        Ok(if self.pauses > 0 { &came[..came.len().min(self.until_pause)] } else { came })
    }

    fn consume(&mut self, count: usize) {
        self.reader.consume(count);
        self.until_pause = self.until_pause.saturating_sub(count);
    }
}

/// Reads data line by line, so that it shares no cleverness with the product: lines end with CR LF, one leading dot goes.
fn data(reader: &mut impl BufRead) -> std::io::Result<Vec<u8>> {
    let mut octets = Vec::new();
    let mut line = Vec::new();
    loop {
        if reader.read_until(b'\n', &mut line)? == 0 {
            return Err(std::io::ErrorKind::UnexpectedEof.into());
        }
        if line.ends_with(b"\r\n") {
            if line == b".\r\n" {
                return Ok(octets);
            }
            octets.extend_from_slice(line.strip_prefix(b".").unwrap_or(&line));
            line.clear();
        }
    }
}
