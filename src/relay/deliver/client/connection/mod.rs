//! A connection to a host: its state, its reads and writes, and why it failed.

mod dialer;
mod handshake;

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Buf, BytesMut};
use holdfast_core::smtp::reply::{REPLY_LINE_BYTES_MAX, ReceivedReply};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::time::timeout;

pub use self::dialer::{Dialer, Tunnel};
use holdfast_base::clock;
use holdfast_events::mail_event::{HostTls, MailEvent, Relay};
use holdfast_events::maillog::MailLog;

use super::envelope::Capabilities;
use super::remedy::explained;
use crate::deliver::diagnostic::{Diagnostic, DiagnosticCode, EnhancedStatus};
use crate::deliver::host::candidate::Host;
use crate::deliver::host::family::{OtherFamily, Refuser};
use crate::deliver::host::hints::HostHints;
use crate::deliver::tls::requirement::trust_word;

trait HostStream: AsyncRead + AsyncWrite + Unpin + Send {}
impl<T: AsyncRead + AsyncWrite + Unpin + Send> HostStream for T {}

/// A connection to a destination.
pub struct Connection {
    stream: Box<dyn HostStream>,
    /// Our address.
    from: Option<IpAddr>,
    buffer: BytesMut,
    /// The host.
    pub host: Host,
    /// The datacenter that carries it, on a detour.
    pub(crate) through: Option<String>,
    /// The extensions in the host's EHLO reply.
    pub offered: Capabilities,
    /// True if a better host or session may be available later.
    pub is_fallback_host: bool,
    /// True if the destination has another host without recent failures.
    pub has_other_hosts: bool,
    /// True if the destination has no other address at all.
    pub(crate) is_only_host: bool,
    /// True if a preferred host answers, but defers mail. This host's rejections then do not count.
    pub(crate) is_behind_deferral: bool,
    /// The destination's other IP version.
    pub(crate) other_family: OtherFamily,
    /// The refusal that counted when the host was chosen.
    pub(crate) avoided: Option<Refuser>,
    /// Set if the session is plaintext although the host offers TLS.
    plaintext_cause: Option<PlaintextCause>,
    /// The error, if TLS failed.
    pub why_clear: Option<String>,
    /// True if the host has replied since the last write.
    awaits_command: bool,
    /// True if the next message must use another connection.
    pub needs_new_connection: bool,
    /// True if rejected recipients are retried at once, with the TLS that was skipped.
    pub retry_with_tls: bool,
    /// Number of completed transactions.
    pub transactions: u64,
    /// True if the host's system takes no mail now, and there is no other host.
    pub reports_system_failure: bool,
    /// True once the host has accepted a MAIL command.
    pub accepted_sender: bool,
    /// The domain for which the last probe has shown that the host knows its users.
    pub(crate) proven_domain: Option<String>,
    /// True once the host can no longer reject the TLS handshake.
    is_tls_confirmed: bool,
    /// True if the last transaction delivered its message.
    pub(super) has_delivered: bool,
    pub(crate) opened: std::time::Instant,
    pub(super) hints: Arc<HostHints>,
    /// Protocol and cipher, if encrypted.
    pub tls: Option<String>,
}

/// The reason for a plaintext session with a host that offers TLS.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum PlaintextCause {
    /// TLS failed just now.
    Failed,
    /// TLS failed some minutes ago, and was skipped.
    Remembered,
}

/// The ClientHello to send. With post-quantum key exchange it is larger than one packet, which some
/// firewalls and servers cannot handle.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Hello {
    PostQuantum,
    Short,
}

/// Longest reason, characters.
const REASON_CHARS_MAX: usize = 400;

/// The reason that a connection failed.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ConnectionError(pub Diagnostic);

impl ConnectionError {
    /// Returns the error for a host that was not ready within `waited`.
    pub fn no_answer(waited: Duration) -> ConnectionError {
        broken(EnhancedStatus::BAD_CONNECTION, format!("no answer within {} s", waited.as_secs()))
    }

    /// Returns the error for a host that gave `reply` to addresses that it took before.
    pub fn refuses_all(reply: &str) -> ConnectionError {
        broken(EnhancedStatus::BLOCKED, format!("it refuses addresses that it took before: {reply}"))
    }

    /// Returns the error for a host whose `reply` denies this node mail for the domain.
    pub fn denies_client(reply: &str) -> ConnectionError {
        ConnectionError(Diagnostic { code: DiagnosticCode::Reply(550), text: reply.into() })
    }

    pub(super) fn skipped_reply() -> ConnectionError {
        broken(EnhancedStatus::PROTOCOL_ERROR, "the host left out a reply")
    }

    /// Appends `more` to the text.
    fn and(self, more: &str) -> ConnectionError {
        // A parenthesis would end the status in the mail log, and a long greeting must not inflate
        // it.
        let text = (self.0.text + more).replace('(', "[").replace(')', "]");
        ConnectionError(Diagnostic { code: self.0.code, text }.shortened(REASON_CHARS_MAX))
    }
}

fn broken(status: EnhancedStatus, why: impl std::fmt::Display) -> ConnectionError {
    ConnectionError(Diagnostic::local(status, "")).and(&why.to_string())
}

fn reply_timed_out() -> ConnectionError {
    broken(EnhancedStatus::BAD_CONNECTION, "timed out waiting for a reply")
}

impl Connection {
    /// Returns `why`, after QUIT if the host awaits a command (RFC 5321 §4.1.1.10).
    async fn quit_and_fail(self, why: ConnectionError) -> ConnectionError {
        if self.awaits_command {
            self.quit().await;
        }
        why
    }

    /// Returns whether BDAT works with this host, if known.
    pub fn takes_chunks(&self) -> Option<bool> {
        self.hints.takes_chunks(self.host.address, clock::now())
    }

    /// Remembers whether BDAT works with this host.
    pub fn note_chunks(&self, takes_them: bool) {
        self.hints.note_chunks(self.host.address, takes_them, clock::now());
    }

    /// Remembers a lost transaction or system failure, so other hosts go first.
    pub fn record_failure(&self) {
        self.hints.record_failure(self.host.address, clock::now());
    }

    /// True for some minutes after [`Connection::record_failure`].
    pub fn failed_recently(&self) -> bool {
        self.hints.failed_recently(self.host.address, clock::now())
    }

    /// Counts a transaction in which the host took no mail and deferred some.
    pub(crate) fn note_deferral(&self) {
        self.hints.note_deferral(self.host.address, clock::now());
    }

    /// Ends that count.
    pub(crate) fn note_delivery(&self) {
        self.hints.note_delivery(self.host.address);
    }

    /// True if the host has just deferred several transactions in a row.
    pub(crate) fn keeps_deferring(&self) -> bool {
        self.hints.keeps_deferring(self.host.address, clock::now())
    }

    /// Remembers that this host takes one recipient domain per transaction.
    pub fn note_single_domain(&self) {
        self.hints.note_single_domain((&self.host.name, self.host.address), clock::now());
    }

    /// True if this host is known to take one recipient domain per transaction.
    pub fn wants_single_domain(&self) -> bool {
        self.hints.wants_single_domain((&self.host.name, self.host.address), clock::now())
    }

    /// True if TLS was skipped because of an earlier failure.
    pub fn skipped_tls(&self) -> bool {
        self.plaintext_cause == Some(PlaintextCause::Remembered)
    }

    /// True if a rejection with `code` may be due to missing TLS, which the host offers.
    pub fn may_be_due_to_plaintext(&self, code: u16) -> bool {
        match self.plaintext_cause {
            // TLS was not even tried, so any rejection earns one attempt with it.
            Some(PlaintextCause::Remembered) => true,
            Some(PlaintextCause::Failed) => code == 530,
            None => false,
        }
    }

    /// Retires this connection and makes the next ones try TLS.
    pub fn insist_on_tls(&mut self) {
        self.hints.insist_on_tls((&self.host.name, self.host.address), clock::now());
        (self.needs_new_connection, self.retry_with_tls) = (true, self.skipped_tls());
    }

    /// Sends `bytes`, giving up after three minutes (RFC 5321 §4.5.3.2.5).
    pub async fn send(&mut self, bytes: &[u8]) -> Result<(), ConnectionError> {
        self.awaits_command = false;
        let sent = async {
            self.stream.write_all(bytes).await?;
            self.stream.flush().await
        };
        match timeout(Duration::from_secs(180), sent).await {
            Ok(Ok(())) => Ok(()),
            Ok(Err(e)) => Err(broken(
                EnhancedStatus::BAD_CONNECTION,
                format!("lost connection with {}: {}", self.host.name, explained(&e)),
            )),
            Err(_) => {
                Err(broken(EnhancedStatus::BAD_CONNECTION, format!("{} takes no data", self.host.name)))
            }
        }
    }

    /// Waits for a reply.
    pub async fn reply(&mut self, time_limit: Duration) -> Result<ReceivedReply, ConnectionError> {
        timeout(time_limit, self.read_reply()).await.unwrap_or_else(|_| Err(reply_timed_out()))
    }

    async fn read_reply(&mut self) -> Result<ReceivedReply, ConnectionError> {
        // Offsets of the first unscanned byte and of the last line's start.
        let mut scanned = 0;
        let mut line = 0;
        loop {
            let end = memchr::memrchr(b'\n', &self.buffer[scanned..]).map(|at| scanned + at + 1);
            scanned = self.buffer.len();
            line = end.unwrap_or(line);
            // Parse only at line ends, so a reply sent byte by byte costs no more than others.
            if end.is_some() || scanned - line > REPLY_LINE_BYTES_MAX {
                match ReceivedReply::take(&self.buffer) {
                    Ok(Some((reply, used))) => {
                        self.buffer.advance(used);
                        self.is_tls_confirmed = true;
                        self.awaits_command = true;
                        return Ok(reply);
                    }
                    Ok(None) => {}
                    Err(e) => {
                        return Err(broken(
                            EnhancedStatus::PROTOCOL_ERROR,
                            format!("{}: {e}", self.host.name),
                        ));
                    }
                }
            }
            self.buffer.reserve(4096);
            match self.stream.read_buf(&mut self.buffer).await {
                Ok(0) => {
                    return Err(broken(
                        EnhancedStatus::BAD_CONNECTION,
                        format!("{} closed the connection", self.host.name),
                    ));
                }
                Ok(_) => {}
                Err(e) => {
                    return Err(broken(
                        EnhancedStatus::BAD_CONNECTION,
                        format!("lost connection with {}: {}", self.host.name, explained(&e)),
                    ));
                }
            }
        }
    }

    /// Logs this connection's TLS under `session`.
    pub fn log_tls(&self, log: &MailLog, session: u64) {
        let Host { name, address, protocol, tls_requirement: need, tls_reason: grounds, is_proven, .. } =
            &self.host;
        let offer = match self.plaintext_cause {
            Some(PlaintextCause::Failed) => "offered, and did not come about",
            Some(PlaintextCause::Remembered) => "offered, and did not come about some minutes ago",
            None if self.offered.starttls => "offered",
            None => "not offered",
        };
        let tls = match &self.tls {
            Some(session) => HostTls::Established { trust: trust_word(need, *is_proven), session },
            None => HostTls::Absent { offer, error: self.why_clear.as_deref() },
        };
        let relay = Relay { name, address: *address };
        let wanted = &need.to_string();
        log.write(session, &MailEvent::HostConnected { protocol: *protocol, relay, tls, wanted, grounds });
    }

    /// True if the host has neither sent unread input nor closed the connection.
    pub async fn has_no_pending_input(&mut self) -> bool {
        if !self.buffer.is_empty() {
            return false;
        }
        self.buffer.reserve(512);
        tokio::select! {
            biased;
            _ = self.stream.read_buf(&mut self.buffer) => false,
            // After one yield the runtime has noticed any input that has arrived.
            () = tokio::task::yield_now() => true,
        }
    }

    /// Waits until the host sends input or closes. Either makes an idle connection unusable.
    pub async fn wait_for_input(&mut self) {
        self.buffer.reserve(512);
        drop(self.stream.read_buf(&mut self.buffer).await);
    }

    /// Sends QUIT and closes the connection.
    pub async fn quit(mut self) {
        let time_limit = Duration::from_secs(5);
        if self.send(b"QUIT\r\n").await.is_ok() {
            drop(self.reply(time_limit).await);
        }
        // TLS needs its own closure alert (RFC 8446 §6.1).
        drop(timeout(time_limit, self.stream.shutdown()).await);
    }
}
