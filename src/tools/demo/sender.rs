//! The demonstration's clients. They send at a steady rate, half over TLS, and record the replies.
//!
//! A client of a killed node reconnects but never repeats a message, so each has one outcome.

use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use holdfast_base::clock;
use holdfast_base::sync::lock;

use crate::testmail::mail::compose;
use crate::testmail::smtp_client::Connection;

/// The id in the demonstration's messages and their canaries.
pub(super) const RUN_ID: &str = "demo";

/// A message to send.
#[derive(Clone, Debug)]
pub(super) struct Mail {
    name: String,
    recipients: usize,
    body: Vec<u8>,
}

impl Mail {
    /// Returns the recipients in `domain`.
    fn recipients(&self, domain: &str) -> Vec<String> {
        (0..self.recipients).map(|n| format!("r{n}@{domain}")).collect()
    }

    /// Returns the name of each recipient's copy, as the customer reports it.
    pub(super) fn copies(&self) -> Vec<String> {
        (0..self.recipients).map(|n| format!("{}/r{n}", self.name)).collect()
    }

    /// Sends the message to its recipients in `domain`. Returns the outcome and the wait for the final reply.
    pub(super) async fn send(&self, connection: &mut Connection, domain: &str) -> (SendOutcome, Duration) {
        match connection.send("sender@client.demo.example", &self.recipients(domain), &self.body).await {
            Ok(reply) if reply.code == 250 => (SendOutcome::Accepted, reply.took),
            Ok(reply) => (SendOutcome::Refused, reply.took),
            Err(_) => (SendOutcome::Failed, Duration::ZERO),
        }
    }
}

/// What the client was told.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum SendOutcome {
    /// 250.
    Accepted,
    /// 4yz or 5yz.
    Refused,
    /// The connection was lost before an answer.
    Failed,
}

/// A message that was sent.
pub(super) struct SentMessage {
    pub(super) node: u64,
    pub(super) outcome: SendOutcome,
    /// One for each recipient, as the customer names them.
    pub(super) copies: Vec<String>,
    pub(super) begun: Instant,
    pub(super) ended: Instant,
    /// From the final dot to the reply.
    pub(super) reply_us: u64,
}

/// Messages of a few sizes for a few recipients.
pub(super) fn plan(count: usize, size: usize) -> Vec<Mail> {
    (0..count)
        .map(|n| {
            let name = format!("m{n:07}");
            let bytes = match n {
                7 => 700_000,
                _ if n % 10 == 3 => 200,
                _ if n % 50 == 9 => size * 8,
                _ => size,
            };
            Mail { recipients: 1 + usize::from(n % 8 == 5) * 2, body: compose(RUN_ID, &name, bytes), name }
        })
        .collect()
}

/// Sends a client's share to one node.
pub(super) async fn run(
    node: u64,
    address: String,
    starttls: bool,
    share: Vec<Mail>,
    interval: Duration,
    history: Arc<Mutex<Vec<SentMessage>>>,
) {
    let mut connection: Option<Connection> = None;
    let mut next = clock::now();
    for mail in share {
        tokio::time::sleep_until(next.into()).await;
        next += interval;
        while connection.is_none() {
            match Connection::open(&address, starttls).await {
                Ok(c) => connection = Some(c),
                Err(_) => tokio::time::sleep(Duration::from_millis(200)).await,
            }
        }
        let Some(c) = &mut connection else { continue };
        let begun = clock::now();
        let (outcome, reply) = mail.send(c, "demo.example").await;
        if outcome != SendOutcome::Accepted {
            connection = None;
        }
        let copies = mail.copies();
        let sent = SentMessage {
            node,
            outcome,
            copies,
            begun,
            ended: clock::now(),
            reply_us: reply.as_micros() as u64,
        };
        lock(&history).push(sent);
    }
}
