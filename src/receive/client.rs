//! A client: its connection, and what is known of it.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::BytesMut;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::time::timeout;
use tokio_rustls::TlsAcceptor;

use super::connection::{ListenerContext, SessionResult, drain_time_left, shutting_down_reply};
use super::message_reader::is_too_slow;
use super::session::Settings;
use crate::clock;
use crate::maillog::{Service, address_for_log, sanitize};
use crate::smtp::reply::Reply;
use crate::tls::certificate;
use crate::tls::raw_key::has_short_rsa_key;

/// Shaking hands and sending replies.
const HANDSHAKE: Duration = Duration::from_secs(30);

/// How long a client is read that was let go while it sends.
const AFTER_REFUSAL: Duration = Duration::from_secs(5);

/// How often a client's patience is looked at again, which may have become shorter.
pub(crate) const POLL_INTERVAL: Duration = Duration::from_secs(10);

trait Stream: AsyncRead + AsyncWrite + Unpin + Send {}
impl<T: AsyncRead + AsyncWrite + Unpin + Send> Stream for T {}

/// A connection and what is known of its client.
pub(crate) struct Client {
    /// Those of its session; what it says of itself changes none of them.
    pub(crate) settings: Arc<Settings>,
    stream: Box<dyn Stream>,
    pub(crate) buffer: BytesMut,
    pub(crate) peer: SocketAddr,
    /// Whether the peer's network may give it rights; not that of a load balancer which does not say for whom it speaks.
    pub(crate) address_counts: bool,
    /// The session's number in the log.
    pub(crate) number: u64,
    pub(crate) tls: Option<String>,
    /// Whether it has shown a key that gives it rights.
    pub(crate) has_listed_key: bool,
    /// Whether a user of ours has logged in.
    pub(crate) is_user: bool,
    /// Whether it may say for whom it speaks: once.
    pub(crate) speaks_for_others: bool,
    /// Whether it has not done so.
    pub(crate) is_direct: bool,
    /// Whether it has waited for this node to know all routes.
    waited_for_routes: bool,
    /// Since when it is known within a message that nobody is let in any more.
    closed_since: Option<Instant>,
    /// Why block lists would not have it, once they were asked: none of them may.
    pub(crate) dnsbl_reason: Option<Option<Arc<str>>>,
}

impl Client {
    /// One that has just connected. `is_named` is false for a load balancer that speaks for nobody.
    pub(crate) fn new(
        shared: &ListenerContext,
        stream: holdfast_cluster::net::Stream,
        peer: SocketAddr,
        is_named: bool,
        number: u64,
    ) -> Client {
        Client {
            settings: shared.settings_for(peer.ip(), is_named).clone(),
            stream: Box::new(stream),
            buffer: BytesMut::new(),
            peer,
            address_counts: is_named,
            number,
            tls: None,
            has_listed_key: false,
            is_user: false,
            speaks_for_others: is_named && shared.is_filter(peer.ip()),
            is_direct: true,
            waited_for_routes: false,
            closed_since: None,
            dnsbl_reason: None,
        }
    }

    pub(crate) async fn fill(&mut self) -> SessionResult {
        self.buffer.reserve(16 << 10);
        match self.stream.read_buf(&mut self.buffer).await {
            Ok(0) => Err("closed by the client".into()),
            Ok(_) => Ok(()),
            Err(e) => Err(e.to_string()),
        }
    }

    /// Whether nothing is known of it: neither by its address nor by a key or a name.
    pub(crate) fn is_stranger(&self, shared: &ListenerContext) -> bool {
        !self.has_listed_key && !self.is_user && shared.is_untrusted(self.peer.ip(), self.address_counts)
    }

    /// Reads more of a message, unless the client is silent for too long, or nobody is let in any more and it takes its time.
    pub(crate) async fn read_more(&mut self, shared: &ListenerContext) -> Result<bool, String> {
        let (began, mut entry) = (clock::now(), shared.entry.clone());
        loop {
            let (now, entered) = (clock::now(), *entry.borrow_and_update());
            let since = |then: Instant| now.saturating_duration_since(then);
            let is_open = entered.admits_clients();
            self.closed_since = if is_open { None } else { self.closed_since.or(Some(now)) };
            let to_finish =
                self.closed_since.map_or(POLL_INTERVAL, |then| drain_time_left(entered, then, began));
            let left = shared.patience(self).silence.saturating_sub(since(began)).min(to_finish);
            if left.is_zero() {
                return Ok(false);
            }
            tokio::select! {
                biased;
                more = timeout(left.min(POLL_INTERVAL), self.fill()) => if let Ok(more) = more {
                    return more.map(|()| true);
                },
                Ok(()) = entry.changed(), if is_open => {}
            }
        }
    }

    /// Before a client's first recipient: a node that has just started waits until it knows all routes, and block lists are asked about strangers.
    pub(crate) async fn prepare_first_rcpt(&mut self, shared: &ListenerContext, line: &[u8]) {
        let names_recipient = line.get(..4).is_some_and(|verb| verb.eq_ignore_ascii_case(b"RCPT"));
        if names_recipient && !std::mem::replace(&mut self.waited_for_routes, true) {
            shared.intake.wait_until_current().await;
        }
        let Some(lists) = &shared.block_lists else { return };
        // Where clients log in, no others are taken anything from.
        let is_asked = names_recipient && !self.has_listed_key && !shared.settings.logins;
        if is_asked && self.dnsbl_reason.is_none() {
            let is_stranger = shared.is_untrusted(self.peer.ip(), self.address_counts);
            let why = if is_stranger { lists.reason(self.peer.ip()).await } else { None };
            self.dnsbl_reason = Some(why);
        }
    }

    pub(crate) async fn send(&mut self, replies: &[Reply]) -> SessionResult {
        if replies.is_empty() {
            return Ok(());
        }
        let mut out = String::new();
        replies.iter().for_each(|reply| reply.write(&mut out));
        let sent = async {
            self.stream.write_all(out.as_bytes()).await?;
            self.stream.flush().await
        };
        timeout(HANDSHAKE, sent).await.map_err(|_| "the client reads no replies")?.map_err(|e| e.to_string())
    }

    /// Whether it is a stranger who is let go if it speaks before its turn.
    pub(crate) fn enforces_greet_pause(&self, shared: &ListenerContext) -> bool {
        let is_known = self.has_listed_key || shared.settings.logins;
        !shared.greet_pause.is_zero() && !is_known && shared.is_untrusted(self.peer.ip(), self.address_counts)
    }

    /// Whether a stranger speaks before it is greeted, as only those do who do not listen; it is told so, and is to go.
    pub(crate) async fn is_early_talker(&mut self, shared: &ListenerContext) -> Result<bool, String> {
        if !self.enforces_greet_pause(shared) {
            return Ok(false);
        }
        match timeout(shared.greet_pause, self.fill()).await {
            Err(_) => return Ok(false),
            Ok(more) => more?,
        }
        let said = Reply::new(554, "5.5.1", "Error: wait for the greeting");
        self.log_refusal(shared, "CONNECT", Some(&said), "");
        shared.paces.refused(shared.rate_limit_key(self.peer.ip(), self.address_counts));
        self.lingering_close(&[said, shutting_down_reply(shared)]).await?;
        Ok(true)
    }

    /// Logs in the words of Postfix what was refused, and where; `None` if nothing could be said. `of_mail` names the mail, as
    /// [`Client::mail_in_log`] has it, and is empty outside of a transaction and for what is not read to its end.
    pub(crate) fn log_refusal(
        &self,
        shared: &ListenerContext,
        at: &str,
        said: Option<&Reply>,
        of_mail: &str,
    ) {
        let why =
            said.map_or("closed without a reply".into(), |r| format!("{} {}", r.code(), sanitize(r.text())));
        let text = format!("NOQUEUE: reject: {at} from unknown[{}]: {why}{of_mail}", self.peer.ip());
        shared.log.line(self.number, Service::Smtpd, text);
    }

    /// What the log says of mail that is refused.
    pub(crate) fn mail_in_log(&self, from: &str, to: Option<&str>, helo: &str) -> String {
        let to = to.map_or(String::new(), |to| format!(" to=<{}>", sanitize(&address_for_log(to))));
        let proto = if self.tls.is_some() { "ESMTPS" } else { "ESMTP" };
        format!("; from=<{}>{to} proto={proto} helo=<{}>", sanitize(&address_for_log(from)), sanitize(helo))
    }

    /// Tells a client that it took too long. Why its session ends.
    pub(crate) async fn time_out(&mut self, shared: &ListenerContext, why: &str) -> String {
        if !shared.entry.borrow().admits_clients() {
            drop(self.lingering_close(&[shutting_down_reply(shared)]).await);
            return "nobody is let in any more".into();
        }
        let text = format!("{} Error: timeout exceeded", shared.settings.hostname);
        drop(self.close(&[Reply::new(421, "4.4.2", &text)]).await);
        why.into()
    }

    /// Says the last of all, and that it is the last.
    pub(crate) async fn close(&mut self, replies: &[Reply]) -> SessionResult {
        self.send(replies).await?;
        let closed = timeout(HANDSHAKE, self.stream.shutdown()).await;
        closed.map_err(|_| "the connection does not close")?.map_err(|e| e.to_string())
    }

    /// As [`Client::close`] to a client that may still send. That is read for a moment: else the system takes back what was said.
    pub(crate) async fn lingering_close(&mut self, replies: &[Reply]) -> SessionResult {
        self.close(replies).await?;
        let rest = async {
            while self.fill().await.is_ok() {
                self.buffer.clear();
            }
        };
        drop(timeout(AFTER_REFUSAL, rest).await);
        Ok(())
    }

    /// Ends a session for what its client does too much of, which the log tells.
    pub(crate) async fn end_with(
        &mut self,
        said: Reply,
        mut replies: Vec<Reply>,
        shared: &ListenerContext,
    ) -> SessionResult {
        self.log_refusal(shared, "CONNECT", Some(&said), "");
        replies.push(said);
        self.lingering_close(&replies).await
    }

    /// Refuses a client that goes on and on, or does not wait. Why its session ends.
    pub(crate) async fn reject_and_close(&mut self, refusal: &[Reply], shared: &ListenerContext) -> String {
        let text = format!("{} Error: closing connection", shared.settings.hostname);
        let closing = Reply::new(421, "4.7.0", &text);
        drop(self.lingering_close(&[refusal, &[closing]].concat()).await);
        "it was let go".into()
    }

    /// Sends what is to be said before a chunk of so many octets is waited for, unless all of it is here.
    pub(crate) async fn flush_before_chunk(
        &mut self,
        octets: u64,
        replies: &mut Vec<Reply>,
    ) -> SessionResult {
        match self.buffer.len() as u64 >= octets {
            true => Ok(()),
            false => self.send(&std::mem::take(replies)).await,
        }
    }

    /// Lets a client go that announces a chunk of so many octets, if that is too much even to be read and refused.
    pub(crate) async fn check_chunk_size(&mut self, octets: u64, shared: &ListenerContext) -> SessionResult {
        if octets > shared.refused_bytes_max() {
            let said = Reply::new(552, "5.3.4", "Error: message too big");
            self.log_refusal(shared, "BDAT", Some(&said), "");
            return Err(self.reject_and_close(&[said], shared).await);
        }
        Ok(())
    }

    /// Reads so many octets and forgets them.
    pub(crate) async fn discard(&mut self, octets: u64, shared: &ListenerContext) -> SessionResult {
        self.check_chunk_size(octets, shared).await?;
        let (mut left, began) = (octets, clock::now());
        loop {
            let here = usize::try_from(left).map_or(self.buffer.len(), |left| left.min(self.buffer.len()));
            drop(self.buffer.split_to(here));
            left -= here as u64;
            if left == 0 {
                return Ok(());
            }
            if is_too_slow(began, octets - left, shared.patience(self)) {
                return Err(self.time_out(shared, "a chunk comes too slowly").await);
            }
            if !self.read_more(shared).await? {
                return Err(self.time_out(shared, "silent within a chunk").await);
            }
        }
    }

    pub(crate) async fn encrypt(
        self,
        shared: &ListenerContext,
        acceptor: &TlsAcceptor,
    ) -> Result<Client, String> {
        let patience = HANDSHAKE.min(shared.patience(&self).silence);
        let handshake = timeout(patience, acceptor.accept(self.stream)).await;
        let stream = match handshake
            .map_err(|_| "timed out".to_owned())
            .and_then(|done| done.map_err(|e| e.to_string()))
        {
            Ok(stream) => stream,
            Err(why) => {
                // As Postfix does: who has to use TLS asks why it fails.
                let text = format!("SSL_accept error from unknown[{}]: {}", self.peer.ip(), sanitize(&why));
                shared.log.line(self.number, Service::Smtpd, text);
                return Err(format!("TLS: {why}"));
            }
        };
        let tls = certificate::session_text(stream.get_ref().1);
        let shown = stream.get_ref().1.peer_certificates().and_then(|chain| chain.first());
        let is_listed =
            |cert| certificate::key_digest(cert).is_some_and(|key| shared.client_keys.contains(&key));
        let is_known =
            self.is_direct && shown.is_some_and(|cert| is_listed(cert) && !has_short_rsa_key(cert));
        let trust = match (is_known, shown) {
            (true, _) => "Trusted",
            (false, Some(_)) => "Untrusted",
            (false, None) => "Anonymous",
        };
        let text = format!("{trust} TLS connection established from unknown[{}]: {tls}", self.peer.ip());
        shared.log.line(self.number, Service::Smtpd, text);
        // What was sent before the handshake is forgotten (RFC 3207 §4.2).
        Ok(Client {
            stream: Box::new(stream),
            buffer: BytesMut::new(),
            tls: Some(tls),
            has_listed_key: is_known,
            ..self
        })
    }
}
