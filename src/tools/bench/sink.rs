//! A destination that takes all mail, counts it and discards it.
#![expect(clippy::disallowed_methods, reason = "listeners bind")]

use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use anyhow::Context;
use holdfast_base::clock;
use holdfast_base::sync::lock;
use rustls::pki_types::PrivatePkcs8KeyDer;
use serde::Serialize;
use tokio::net::TcpListener;
use tokio_rustls::TlsAcceptor;

use super::latency::{Durations, Latency};
use super::load::Run;
use super::mail::Stamp;
use crate::testmail::smtp_client::Connection;
use crate::testmail::smtp_server::{self, Inbox};

/// Connections served at once; further ones are closed.
const CONNECTIONS_MAX: usize = 4096;
/// Largest message, which is also the largest that the clients send.
pub const MESSAGE_BYTES_MAX: usize = 128 << 20;
const POLL_INTERVAL: Duration = Duration::from_millis(2);

#[derive(Default)]
struct Arrivals {
    /// All messages, from any sender.
    messages: u64,
    /// One bit for each number of the run.
    seen: Vec<u64>,
    delivered: u64,
    repeated: u64,
    /// Time from the start of the run to its last new message.
    last: Duration,
    ways: Durations,
}

/// The messages of one run that reached the sink.
#[derive(Serialize)]
pub struct Delivery {
    pub messages: u64,
    /// Further transactions with the same messages.
    pub repeated: u64,
    pub seconds: f64,
    pub per_second: f64,
    /// From the client's first command to the arrival.
    pub latency_ms: Option<Latency>,
}

pub struct Sink {
    pub address: SocketAddr,
    /// True if each message is printed.
    pub prints: AtomicBool,
    delay: Duration,
    run: Run,
    arrivals: Mutex<Arrivals>,
}

fn self_signed() -> anyhow::Result<TlsAcceptor> {
    let pair = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?;
    let certificate = rcgen::CertificateParams::new(["sink.holdfast.invalid".into()])?.self_signed(&pair)?;
    let key = PrivatePkcs8KeyDer::from(pair.serialize_der());
    let provider = rustls::crypto::aws_lc_rs::default_provider().into();
    let config = rustls::ServerConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()?
        .with_no_client_auth();
    Ok(Arc::new(config.with_single_cert(vec![certificate.into()], key.into())?).into())
}

impl Sink {
    /// Listens at `address`, and follows the messages of `run`.
    pub async fn start(
        address: SocketAddr,
        starttls: bool,
        delay: Duration,
        run: Run,
    ) -> anyhow::Result<Arc<Sink>> {
        let tls = starttls.then(self_signed).transpose()?;
        let listener = TcpListener::bind(address).await.with_context(|| format!("listening at {address}"))?;
        let sink = Arc::new(Sink {
            address: listener.local_addr()?,
            prints: false.into(),
            delay,
            run,
            arrivals: Mutex::default(),
        });
        let server = sink.clone();
        let session = move |client| server.clone().serve(client, tls.clone());
        tokio::spawn(smtp_server::accept(listener, CONNECTIONS_MAX, session));
        Ok(sink)
    }

    async fn serve(self: Arc<Self>, client: Connection, tls: Option<TlsAcceptor>) {
        drop(smtp_server::serve(client, tls.as_ref(), &*self).await);
    }

    /// Counts all messages so far.
    pub fn messages(&self) -> u64 {
        lock(&self.arrivals).messages
    }

    /// Waits until `expected` messages of the run have arrived, or none has for `patience`.
    pub async fn delivery(&self, expected: u64, patience: Duration) -> Delivery {
        let waits_since = self.run.began.elapsed();
        let is_over = |now: Instant| {
            let arrivals = lock(&self.arrivals);
            arrivals.delivered >= expected || now > self.run.began + arrivals.last.max(waits_since) + patience
        };
        while !is_over(clock::now()) {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        let arrivals = lock(&self.arrivals);
        let seconds = arrivals.last.as_secs_f64();
        Delivery {
            messages: arrivals.delivered,
            repeated: arrivals.repeated,
            seconds,
            per_second: arrivals.delivered as f64 / seconds.max(1e-6),
            latency_ms: arrivals.ways.latency(),
        }
    }
}

impl Inbox for Sink {
    fn message_bytes_max(&self) -> usize {
        2 * MESSAGE_BYTES_MAX
    }

    fn is_down(&self) -> bool {
        false
    }

    fn delay(&self) -> Duration {
        self.delay
    }

    fn has_mailbox(&self, _: &str) -> bool {
        true
    }

    fn deliver(&self, _: &[String], message: &[u8]) {
        if self.prints.load(Ordering::Relaxed) {
            let text = String::from_utf8_lossy(message);
            // A sender must not control the terminal.
            println!("---\n{}", text.replace(|it: char| it.is_control() && !"\n\t".contains(it), ""));
        }
        let mut arrivals = lock(&self.arrivals);
        arrivals.messages += 1;
        let is_ours = |stamp: &Stamp| stamp.run == self.run.tag && stamp.number < self.run.messages;
        let Some(stamp) = Stamp::of(message).filter(is_ours) else { return };
        let word = (stamp.number / 64) as usize;
        let bit = 1 << (stamp.number % 64);
        if arrivals.seen.len() <= word {
            arrivals.seen.resize(word + 1, 0);
        }
        if arrivals.seen[word] & bit != 0 {
            arrivals.repeated += 1;
            return;
        }
        let now = self.run.began.elapsed();
        arrivals.seen[word] |= bit;
        arrivals.delivered += 1;
        arrivals.last = now;
        arrivals.ways.add(now.saturating_sub(Duration::from_micros(stamp.sent_us)));
    }
}
