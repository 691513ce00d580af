//! Hands exported messages to one SMTP relay, and records each hand-off in the journal.
//!
//! Nothing bounces here. A recipient that the relay does not take is reported, and tried again by
//! the next run. A message never goes with less TLS than its sender, its route or a partner
//! demands.
//!
//! Mail that needs SMTPUTF8, REQUIRETLS or TLS is sent only if the relay supports that. DSN options
//! are passed on if it offers DSN; otherwise they are dropped and counted. Quarantined mail and a
//! drill's test mail are never sent.

use std::net::ToSocketAddrs;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, bail};
use holdfast_base::config::EightBit;
use holdfast_base::tls::certificate;
use holdfast_core::queue::content::Content;
use holdfast_core::queue::tables::routes::{Protocol, TlsMin, TlsPolicy};
use holdfast_core::queue::{Message, drill_domain};
use holdfast_core::smtp::data::Encoder;
use holdfast_core::smtp::reply::ReceivedReply;
use holdfast_node::stopped_log::survivor::Survivor;
use holdfast_relay::deliver::client::connection::{Connection, ConnectionError, Dialer};
use holdfast_relay::deliver::client::credentials::HostCredentials;
use holdfast_relay::deliver::client::envelope::{EnvelopeCommands, envelope_commands};
use holdfast_relay::deliver::host::candidate::Host;
use holdfast_relay::deliver::host::next_hop::tls_needed;
use holdfast_relay::deliver::tls::client::{CertificateCheck, ClientTls};
use holdfast_relay::deliver::tls::requirement::TlsRequirement;
use serde::Serialize;

use super::export_progress::ExportProgress;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(30);
/// Time for any reply; that of the final dot needs the most (RFC 5321 §4.5.3.2.6).
const REPLY_TIMEOUT: Duration = Duration::from_secs(600);
/// The number of recipients that every server must take (RFC 5321 §4.5.3.1.8).
const RECIPIENTS_PER_TRANSACTION: usize = 100;

/// The relay, and how to talk to it.
pub struct RelaySettings {
    /// Its name or address.
    pub host: String,
    /// Its port.
    pub port: u16,
    /// The TLS that it must provide.
    pub tls: TlsRequirement,
    /// More authorities to trust, as PEM.
    pub ca: Option<PathBuf>,
    /// A file in the format of `[delivery] credentials`.
    pub credentials: Option<PathBuf>,
    /// The name in EHLO.
    pub helo: String,
}

/// The results of a run, counted in recipients.
#[derive(Debug, Default, Serialize)]
pub struct RelayCounts {
    /// Taken in this run.
    pub taken: usize,
    /// Skipped, because the journal lists them.
    pub taken_before: usize,
    /// Left for the next run.
    pub not_taken: usize,
    /// Taken without their DSN options, because the relay does not offer DSN.
    pub without_dsn: usize,
}

/// Recipients that were not taken, by number, with the reason.
pub type Refusals = Vec<(u16, String)>;

/// A client of the relay.
pub struct Relay<'a> {
    survivor: &'a Survivor,
    journal: ExportProgress,
    dialer: Dialer,
    hosts: Vec<Host>,
    connection: Option<Connection>,
    counts: RelayCounts,
}

/// The progress of one transaction.
#[derive(Default)]
struct Transaction {
    refused: Refusals,
    /// The refused recipients that may exceed the relay's limit per transaction.
    over_limit: Vec<u16>,
    has_sent_end: bool,
}

/// The reason that a transaction ended without a hand-off.
enum Failure {
    /// The connection is unusable.
    Lost(String),
    /// The connection is usable after RSET.
    Refused(String),
}

impl From<ConnectionError> for Failure {
    fn from(error: ConnectionError) -> Failure {
        Failure::Lost(error.0.text)
    }
}

impl<'a> Relay<'a> {
    /// Resolves the relay. The first message that needs it opens the connection.
    ///
    /// # Errors
    /// If the name does not resolve, or a file of `settings` cannot be read.
    pub fn new(
        survivor: &'a Survivor,
        settings: RelaySettings,
        journal: ExportProgress,
    ) -> anyhow::Result<Relay<'a>> {
        let RelaySettings { host: name, port, tls, ca, credentials, helo } = settings;
        let authorities = ca.map(|path| certificate::chain("--ca", &path)).transpose()?;
        let dialer = Dialer {
            tunnel: None,
            bind: Vec::new(),
            helo,
            // Matches no greeting, because the relay may be the recovered cluster itself.
            cluster_marker: "\n".into(),
            fleet_markers: Default::default(),
            connect_timeout: CONNECT_TIMEOUT,
            reply_timeout: REPLY_TIMEOUT,
            tls: ClientTls::new(authorities.unwrap_or_default()).context("--ca")?,
            reports: Arc::default(),
            credentials: HostCredentials::read(&credentials.unwrap_or_default())?,
            hints: Arc::default(),
        };
        let addresses =
            (name.as_str(), port).to_socket_addrs().with_context(|| format!("--send-to {name}"))?;
        let hosts = addresses.map(|address| Host {
            name: name.clone(),
            address,
            protocol: Protocol::Smtp,
            tls_requirement: tls.clone(),
            tls_reason: "--tls".into(),
            is_proven: true,
            is_of_route: true,
            preference: 0,
            is_best_mx: false,
            applied: None,
            must_require_tls: false,
            seems_own: false,
            has_done_tls: false,
        });
        let mut hosts = Vec::from_iter(hosts);
        hosts.sort_by_key(|host| host.address.is_ipv6());
        Ok(Relay { survivor, journal, dialer, hosts, connection: None, counts: RelayCounts::default() })
    }

    /// Sends a verified message to its pending recipients, except those of a drill or in the journal.
    ///
    /// # Errors
    /// If the relay cannot be reached or the journal cannot be written. The export must stop.
    pub async fn send(&mut self, message: &Message) -> anyhow::Result<Refusals> {
        let is_real = |n: &u16| {
            !drill_domain::is_reserved(message.envelope.recipients[usize::from(*n)].address.domain())
        };
        let (before, mut waiting): (Vec<u16>, Vec<u16>) =
            message.pending().filter(is_real).partition(|number| self.journal.was_taken(message.id, *number));
        self.counts.taken_before += before.len();
        let mut refusals = Refusals::new();
        // Each round decides a recipient or discards a used connection, so the loop ends.
        while !waiting.is_empty() {
            let alike = waiting.iter().take_while(|n| Content::is_same_for(message, [waiting[0], **n]));
            let count = alike.take(RECIPIENTS_PER_TRANSACTION).count();
            let mut batch: Vec<u16> = waiting.drain(..count).collect();
            let mut connection = self.connect().await?;
            let mut transaction = Transaction::default();
            let result = transaction.run(&mut connection, self.survivor, message, &batch).await;
            let Transaction { mut refused, over_limit, has_sent_end } = transaction;
            batch.retain(|number| refused.iter().all(|(other, _)| other != number));
            let may_retry = !has_sent_end && (connection.transactions > 0 || !refused.is_empty());
            let is_usable = match &result {
                Ok(_) => true,
                Err(Failure::Refused(_)) => expect(&mut connection, "RSET", 2).await.is_ok(),
                Err(Failure::Lost(_)) => false,
            };
            match result {
                Ok(reply) => {
                    self.journal.record(message.id, &batch, &reply)?;
                    self.count_taken(message, &batch, connection.offered.dsn);
                    refused.retain(|(number, _)| !over_limit.contains(number));
                    waiting.extend(over_limit);
                }
                // Relays limit the messages and errors of a connection.
                Err(Failure::Lost(_)) if may_retry => waiting.extend(batch),
                Err(Failure::Lost(why) | Failure::Refused(why)) => {
                    refused.extend(batch.into_iter().map(|number| (number, why.clone())));
                }
            }
            refusals.extend(refused);
            connection.transactions += 1;
            self.connection = is_usable.then_some(connection);
        }
        self.counts.not_taken += refusals.len();
        Ok(refusals)
    }

    /// Closes the connection and returns the results.
    pub async fn finish(self) -> RelayCounts {
        if let Some(connection) = self.connection {
            connection.quit().await;
        }
        self.counts
    }

    fn count_taken(&mut self, message: &Message, recipients: &[u16], offers_dsn: bool) {
        let envelope = &message.envelope;
        let has_options = |n: &&u16| !envelope.extensions.dsn.is_empty() || !envelope.dsn(**n).is_empty();
        self.counts.taken += recipients.len();
        if !offers_dsn && envelope.sender.0.is_some() {
            self.counts.without_dsn += recipients.iter().filter(has_options).count();
        }
    }

    async fn connect(&mut self) -> anyhow::Result<Connection> {
        if let Some(mut connection) = self.connection.take()
            && connection.has_no_pending_input().await
        {
            return Ok(connection);
        }
        let mut why = "the relay has no address".to_string();
        for host in &self.hosts {
            match Box::pin(self.dialer.open(host, TlsMin::default(), 2 * CONNECT_TIMEOUT)).await {
                Ok(connection) => return Ok(connection),
                Err(error) => why = error.0.text,
            }
        }
        bail!("--send-to: {why}")
    }
}

impl Transaction {
    /// Returns the reply with which the relay took the message for all recipients not refused.
    async fn run(
        &mut self,
        connection: &mut Connection,
        survivor: &Survivor,
        message: &Message,
        recipients: &[u16],
    ) -> Result<String, Failure> {
        let lack =
            |number: &u16| Some((*number, lacking_tls(connection, survivor, message, *number)?.into()));
        self.refused.extend(recipients.iter().filter_map(lack));
        let allowed =
            recipients.iter().copied().filter(|it| self.refused.iter().all(|(other, _)| it != other));
        let allowed = Vec::from_iter(allowed);
        let EnvelopeCommands { mail, rcpt, impossible } =
            envelope_commands(message, &allowed, &connection.offered, EightBit::Send, EightBit::Send);
        for (number, missing) in impossible {
            self.refused
                .push((number, format!("it needs {}, which the relay does not offer", missing.keyword)));
        }
        if !rcpt.is_empty() {
            expect(connection, &mail, 2).await?;
        }
        for (number, line) in rcpt {
            let reply = command(connection, &line).await?;
            if reply.code / 100 != 2 {
                // RFC 5321 §4.5.3.1.10
                self.over_limit.extend(matches!(reply.code, 452 | 552).then_some(number));
                self.refused.push((number, reply.one_line()));
            }
        }
        if self.refused.len() == recipients.len() {
            return Err(Failure::Refused("no recipient was accepted".into()));
        }
        expect(connection, "DATA", 3).await?;
        let mut encoder = Encoder::default();
        let mut out = Vec::new();
        for body in Content::of(message, recipients).parts(|index| survivor.log.body(index)) {
            // Without the final dot the relay keeps nothing.
            let body = body.map_err(|error| Failure::Lost(error.to_string()))?;
            out.clear();
            encoder.write(&body, &mut out);
            connection.send(&out).await?;
        }
        connection.send(encoder.end()).await?;
        if !connection.has_no_pending_input().await {
            let early = connection.reply(CONNECT_TIMEOUT).await?;
            return Err(Failure::Lost(format!("answered before the end: {}", early.one_line())));
        }
        self.has_sent_end = true;
        expect(connection, ".", 2).await.map_err(|failure| match failure {
            Failure::Lost(why) => Failure::Lost(format!("{why}; the relay may have the message")),
            refused => refused,
        })
    }
}

/// Says what the session lacks of the TLS that a recipient's sender, route or partner demands.
fn lacking_tls(
    connection: &Connection,
    survivor: &Survivor,
    message: &Message,
    number: u16,
) -> Option<&'static str> {
    let is_verified =
        matches!(connection.host.tls_requirement, TlsRequirement::Always(CertificateCheck::WebPki(_)));
    // RFC 8689 §4.2.1
    let is_required = message.envelope.tls_request().is_required();
    Some(match tls_needed(&survivor.queue, &message.envelope, number) {
        _ if is_required && !is_verified => "it was sent with REQUIRETLS; use --tls verify",
        _ if is_required && !connection.offered.require_tls => {
            "it needs REQUIRETLS, which the relay does not offer"
        }
        Some(TlsPolicy::Verify) if !is_verified => {
            "its route or a TLS partner needs a verified host; use --tls verify"
        }
        Some(_) if connection.tls.is_none() => "it needs TLS, and this session has none",
        _ => return None,
    })
}

async fn command(connection: &mut Connection, line: &str) -> Result<ReceivedReply, Failure> {
    connection.send(format!("{line}\r\n").as_bytes()).await?;
    let reply = connection.reply(REPLY_TIMEOUT).await?.shortened();
    if reply.code == 421 { Err(Failure::Lost(reply.one_line())) } else { Ok(reply) }
}

/// Sends a command whose reply code must begin with the digit `class`.
async fn expect(connection: &mut Connection, line: &str, class: u16) -> Result<String, Failure> {
    let reply = command(connection, line).await?;
    if reply.code / 100 == class { Ok(reply.one_line()) } else { Err(Failure::Refused(reply.one_line())) }
}
