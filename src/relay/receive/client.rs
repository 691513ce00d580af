//! An SMTP client: its stream, its identity, and reads and writes within its idle limit.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::BytesMut;
use holdfast_base::cause::plain;
use holdfast_base::clock;
use holdfast_base::config::Cloud;
use holdfast_base::tls::certificate;
use holdfast_base::tls::raw_key::has_short_rsa_key;
use holdfast_core::smtp::lenient::has_verb;
use holdfast_core::smtp::reply::Reply;
use holdfast_events::mail_event::{Address, MailEvent, RefusalReason, RefusedEnvelope};
use holdfast_tenancy::sending::applicant::Applicant;
use holdfast_tenancy::sending::denial::Denial;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::time::timeout;

use super::client_name::ClientName;
use super::context::ListenerContext;
use super::limits::pace::{IDLE_MAX_UNDER_LOAD, IdleLimit, POLL_INTERVAL, drain_time_left, is_too_slow};
use super::refused_command::RefusedCommand;
use super::rights::{Right, Rights};
use super::session::SessionSettings;
use super::tls::ReadAhead;
use super::transaction::Transaction;

/// Time allowed for a TLS handshake, for sending replies, and for closing.
const IO_TIMEOUT: Duration = Duration::from_secs(30);

/// Longest time that a lingering close keeps reading.
const LINGER_MAX: Duration = Duration::from_secs(5);

/// The result of a step of a session. An error says why the connection ended, for the debug log.
pub(crate) type SessionResult<T = ()> = Result<T, String>;

trait ClientStream: AsyncRead + AsyncWrite + Unpin + Send {}
impl<T: AsyncRead + AsyncWrite + Unpin + Send> ClientStream for T {}

/// A connection and what is known of its client.
pub(crate) struct Client {
    /// Session settings, chosen at connect. XCLIENT does not change them.
    pub(crate) settings: Arc<SessionSettings>,
    stream: Box<dyn ClientStream>,
    /// Input that was read and is not yet consumed.
    pub(crate) buffer: BytesMut,
    pub(crate) peer: SocketAddr,
    /// The name of the host that connected, or that the PROXY header named.
    pub(crate) connected_name: ClientName,
    /// The name that replaces it after XCLIENT.
    pub(crate) xclient_name: Option<ClientName>,
    /// True if `peer` may earn rights; false for a proxy that did not name its client.
    pub(crate) address_counts: bool,
    /// The session's number in the log.
    pub(crate) number: u64,
    /// Protocol and cipher, once the connection is encrypted.
    pub(crate) tls: Option<String>,
    pub(crate) rights: Rights,
    /// True if the client presented a TLS key that is in `client_keys`.
    pub(crate) has_listed_key: bool,
    /// True if the session has an operator's user, by AUTH or XCLIENT.
    pub(crate) is_authenticated: bool,
    /// True for a client in `xclient_from`, until it uses XCLIENT.
    pub(crate) may_use_xclient: bool,
    /// False once XCLIENT was used.
    pub(crate) is_direct: bool,
    /// True once the session has waited for this node's routes to be current.
    waited_for_routes: bool,
    /// Time at which reading message data first found that the node admits no clients.
    closed_since: Option<Instant>,
    /// The block lists' answer: `None` before the lookup, `Some(None)` if the client is not listed.
    pub(crate) dnsbl_reason: Option<Option<Arc<str>>>,
    /// The cloud that lists the client's address; `None` before the lookup.
    pub(crate) cloud: Option<Result<Option<Cloud>, Denial>>,
}

impl Client {
    /// Wraps and logs a new connection.
    pub(crate) fn new(
        context: &ListenerContext,
        mut rights: Rights,
        stream: holdfast_cluster::net::Stream,
        peer: SocketAddr,
        address_counts: bool,
        number: u64,
    ) -> Client {
        rights.add(Right::Relay(peer.ip()));
        rights.add(Right::Xclient(peer.ip()));
        Client {
            rights,
            settings: context.settings_for(peer.ip(), address_counts).clone(),
            stream: Box::new(stream),
            buffer: BytesMut::new(),
            peer,
            connected_name: ClientName::at_connect(context, peer.ip(), number),
            xclient_name: None,
            address_counts,
            number,
            tls: None,
            has_listed_key: false,
            is_authenticated: false,
            may_use_xclient: address_counts && context.is_xclient_proxy(peer.ip()),
            is_direct: true,
            waited_for_routes: false,
            closed_since: None,
            dnsbl_reason: None,
            cloud: None,
        }
    }

    /// Returns the client's name. Waits if its lookup began less than two seconds ago and is open.
    pub(crate) async fn wait_for_name(&mut self) -> &ClientName {
        self.connected_name.wait().await; // `connect from` must be the session's first log line.
        if let Some(name) = &mut self.xclient_name {
            name.wait().await;
        }
        self.name()
    }

    /// Returns the client's name as far as it is known.
    pub(crate) fn name(&self) -> &ClientName {
        self.xclient_name.as_ref().unwrap_or(&self.connected_name)
    }

    /// True if the client's address is known and is in `relay_networks`.
    pub(crate) fn is_in_relay_networks(&self, context: &ListenerContext) -> bool {
        self.address_counts && context.relay_networks.iter().any(|network| network.contains(self.peer.ip()))
    }

    /// True if a reload has withdrawn a right that this session has.
    pub(crate) fn has_lost_right(&self, context: &ListenerContext) -> bool {
        self.rights.has_lost_any(context)
    }

    /// True if the client may relay by its address or its TLS key.
    pub(crate) fn may_relay(&self, context: &ListenerContext) -> bool {
        self.has_listed_key || self.is_in_relay_networks(context)
    }

    /// True if the client may relay in `transaction`: by its address, its key or its login.
    pub(crate) fn may_relay_in(&self, context: &ListenerContext, transaction: &Transaction) -> bool {
        context.smarthost.is_none() && (transaction.user.is_some() || self.may_relay(context))
    }

    /// True if the client is the author's side: one that may relay, and that passes on no stranger's mail.
    pub(crate) fn is_author(&self, context: &ListenerContext, transaction: &Transaction) -> bool {
        let is_listed = |address| context.relay_networks.iter().any(|network| network.contains(address));
        self.may_relay_in(context, transaction) && transaction.forwarded_for.is_none_or(is_listed)
    }

    /// True if `transaction` is a submission (RFC 6409), whose header is repaired.
    pub(crate) fn submits(&self, context: &ListenerContext, transaction: &Transaction) -> bool {
        context.smarthost.is_some() || context.is_for_submission && self.is_author(context, transaction)
    }

    /// Describes the client for the rules of customers' sending.
    pub(crate) fn applicant<'a>(&self, user: Option<&'a str>) -> Applicant<'a> {
        let address = self.address_counts.then(|| self.peer.ip());
        let cloud = self.cloud.and_then(|it| it.ok()?);
        Applicant { user, address, cloud, tenant: None }
    }

    /// Finds the client's cloud, if `line` is its first MAIL at a listener for customers.
    pub(crate) async fn prepare_first_mail(&mut self, context: &ListenerContext, line: &[u8]) {
        if let Some(smarthost) = &context.smarthost
            && self.cloud.is_none()
            && self.address_counts
            && has_verb(line, &["MAIL"])
        {
            self.cloud = Some(Box::pin(smarthost.cloud_of(self.peer.ip())).await);
        }
    }

    /// Reads once into `buffer`, without a timeout. Safe to cancel.
    pub(crate) async fn fill(&mut self) -> SessionResult {
        self.buffer.reserve(16 << 10);
        match self.stream.read_buf(&mut self.buffer).await {
            Ok(0) => Err("closed by the client".into()),
            Ok(_) => Ok(()),
            Err(e) => Err(plain(e)),
        }
    }

    /// True if neither address, TLS key nor login gives a reason to trust the client.
    pub(crate) fn is_untrusted(&self, context: &ListenerContext) -> bool {
        !self.has_listed_key && !self.is_authenticated && self.has_untrusted_address(context)
    }

    /// True if the address alone gives no reason to trust the client.
    pub(crate) fn has_untrusted_address(&self, context: &ListenerContext) -> bool {
        context.is_untrusted(self.peer.ip(), self.address_counts)
    }

    /// Returns the address to charge for rate limits; `None` if they do not apply.
    pub(crate) fn rate_limit_key(&self, context: &ListenerContext) -> Option<IpAddr> {
        context.rate_limit_key(self.peer.ip(), self.address_counts)
    }

    /// Returns the current idle limit, which is stricter for untrusted clients under load.
    pub(crate) fn idle_limit(&self, context: &ListenerContext) -> IdleLimit {
        if context.is_under_load() && self.is_untrusted(context) {
            IdleLimit { silence: context.idle_timeout.min(IDLE_MAX_UNDER_LOAD), is_under_load: true }
        } else {
            IdleLimit { silence: context.idle_timeout, is_under_load: false }
        }
    }

    /// Reads more message data. Returns false when the idle limit or the drain time runs out.
    pub(crate) async fn read_more(&mut self, context: &ListenerContext) -> SessionResult<bool> {
        let began = clock::now();
        let mut admission = context.admission.clone();
        loop {
            let now = clock::now();
            let state = *admission.borrow_and_update();
            let since = |then: Instant| now.saturating_duration_since(then);
            let is_open = state.admits_clients();
            self.closed_since = if is_open { None } else { self.closed_since.or(Some(now)) };
            let drain_left =
                self.closed_since.map_or(POLL_INTERVAL, |then| drain_time_left(state, then, began));
            let left = self.idle_limit(context).silence.saturating_sub(since(began)).min(drain_left);
            if left.is_zero() {
                return Ok(false);
            }
            tokio::select! {
                biased;
                more = timeout(left.min(POLL_INTERVAL), self.fill()) => if let Ok(more) = more {
                    return more.map(|()| true);
                },
                Ok(()) = admission.changed(), if is_open => {}
            }
        }
    }

    /// Waits for current routes and queries the block lists, if `line` is the client's first RCPT.
    pub(crate) async fn prepare_first_rcpt(&mut self, context: &ListenerContext, line: &[u8]) {
        let names_recipient = has_verb(line, &["RCPT"]);
        if names_recipient && !std::mem::replace(&mut self.waited_for_routes, true) {
            context.intake.wait_until_current().await;
        }
        let Some(lists) = &context.block_lists else { return };
        // A listener with logins takes no mail from untrusted clients anyway.
        let is_asked = names_recipient && !self.has_listed_key && !context.settings.logins;
        if is_asked && self.dnsbl_reason.is_none() {
            let is_untrusted = self.has_untrusted_address(context);
            context.intake.follow_block_lists(Some(lists.clone()));
            let why = if is_untrusted { lists.reason(self.peer.ip()).await } else { None };
            self.dnsbl_reason = Some(why);
        }
    }

    pub(crate) async fn send(&mut self, replies: &[Reply]) -> SessionResult {
        if replies.is_empty() {
            return Ok(());
        }
        let mut out = String::with_capacity(128);
        replies.iter().for_each(|reply| reply.write(&mut out));
        let sent = async {
            self.stream.write_all(out.as_bytes()).await?;
            self.stream.flush().await
        };
        timeout(IO_TIMEOUT, sent).await.map_err(|_| "the client reads no replies")?.map_err(plain)
    }

    /// True if this client is disconnected for sending out of turn.
    pub(crate) fn enforces_greet_pause(&self, context: &ListenerContext) -> bool {
        let is_trusted = self.has_listed_key || context.settings.logins;
        !context.greet_pause.is_zero() && !is_trusted && self.has_untrusted_address(context)
    }

    /// Waits out the greet pause. Rejects a client that sends during it, and then returns true.
    pub(crate) async fn is_early_talker(&mut self, context: &ListenerContext) -> SessionResult<bool> {
        if !self.enforces_greet_pause(context) {
            return Ok(false);
        }
        match timeout(context.greet_pause, self.fill()).await {
            Err(_) => return Ok(false),
            Ok(more) => more?,
        }
        // Cause: An untrusted client talked during `[smtp] greet_pause`. Remedy: If it is
        // legitimate, add its address to `[smtp] exempt_networks`.
        let reply = Reply::new(554, "5.5.1", "Error: wait for the greeting");
        let sent = RefusedCommand::early_input(&self.buffer);
        self.log_refusal(context, "CONNECT", Some(&reply), None, Some(&sent)).await;
        context.rates.on_refusal(self.rate_limit_key(context));
        let closing = self.log_closing(context, context.shutting_down_reply()).await;
        self.lingering_close(&[reply, closing]).await?;
        Ok(true)
    }

    /// Logs and counts a refusal. `reply` is `None` for a hang-up; `command` is already escaped.
    pub(crate) async fn log_refusal(
        &mut self,
        context: &ListenerContext,
        stage: &str,
        reply: Option<&Reply>,
        envelope: Option<RefusedEnvelope<'_>>,
        command: Option<&str>,
    ) {
        let reason =
            reply.map_or(RefusalReason::HangUp, |reply| RefusalReason::Reply(reply.code(), reply.text()));
        if !reply.is_some_and(super::reject_replies::repeats_rejection) {
            match context.smarthost {
                Some(_) => context.counters.count_refusal_of_customer(reply),
                None => context.counters.count_refusal(reply),
            }
        }
        let number = self.number;
        let client = self.wait_for_name().await.peer();
        context.log.write(number, &MailEvent::Refused { client, stage, reason, envelope, command });
        context.log.written().await;
    }

    /// Logs a 421 that answers no particular command, and returns it for sending.
    pub(crate) async fn log_closing(&mut self, context: &ListenerContext, reply: Reply) -> Reply {
        self.log_refusal(context, "CONNECT", Some(&reply), None, None).await;
        reply
    }

    /// Describes the envelope of refused mail for the log.
    pub(crate) fn refused_envelope<'a>(
        &self,
        sender: Option<Address<'a>>,
        recipient: Option<Address<'a>>,
        helo: &'a str,
    ) -> RefusedEnvelope<'a> {
        RefusedEnvelope { sender, recipient, is_encrypted: self.tls.is_some(), helo }
    }

    /// Closes with 421 because the client took too long. Returns why the session ended.
    pub(crate) async fn time_out(&mut self, context: &ListenerContext, why: &str) -> String {
        if !context.admission.borrow().admits_clients() {
            let closing = self.log_closing(context, context.shutting_down_reply()).await;
            drop(self.lingering_close(&[closing]).await);
            return "nobody is let in any more".into();
        }
        // Cause: The client was idle or too slow. Remedy: Check the client and its network, or
        // raise `[smtp] idle_timeout`.
        let text = format!("{} Error: timeout exceeded", context.settings.hostname);
        let closing = self.log_closing(context, Reply::new(421, "4.4.2", &text)).await;
        drop(self.close(&[closing]).await);
        why.into()
    }

    /// Sends `replies` and shuts down the sending side.
    pub(crate) async fn close(&mut self, replies: &[Reply]) -> SessionResult {
        self.send(replies).await?;
        let closed = timeout(IO_TIMEOUT, self.stream.shutdown()).await;
        closed.map_err(|_| "the connection does not close")?.map_err(plain)
    }

    /// Closes, then discards input for a while: unread input causes a reset, which loses `replies`.
    pub(crate) async fn lingering_close(&mut self, replies: &[Reply]) -> SessionResult {
        self.close(replies).await?;
        let rest = async {
            while self.fill().await.is_ok() {
                self.buffer.clear();
            }
        };
        drop(timeout(LINGER_MAX, rest).await);
        Ok(())
    }

    /// Sends `refusal` and 421, and closes. Returns why the session ended.
    pub(crate) async fn reject_and_close(&mut self, refusal: &[Reply], context: &ListenerContext) -> String {
        // Cause: The session cannot go on after the previous refusal. Remedy: Look up that refusal.
        let text = format!("{} Error: closing connection", context.settings.hostname);
        let closing = self.log_closing(context, Reply::new(421, "4.7.0", &text)).await;
        drop(self.lingering_close(&[refusal, &[closing]].concat()).await);
        "it was let go".into()
    }

    /// Disconnects the client if a chunk of `bytes` is too large even to read and refuse.
    pub(crate) async fn check_chunk_size(&mut self, bytes: u64, context: &ListenerContext) -> SessionResult {
        if bytes > context.refused_bytes_max() {
            let reply = Reply::new(552, "5.3.4", "Error: message too big");
            self.log_refusal(context, "BDAT", Some(&reply), None, Some(&format!("BDAT {bytes}"))).await;
            return Err(self.reject_and_close(&[reply], context).await);
        }
        Ok(())
    }

    /// Reads and discards a chunk of `bytes`.
    pub(crate) async fn discard(&mut self, bytes: u64, context: &ListenerContext) -> SessionResult {
        self.check_chunk_size(bytes, context).await?;
        let mut left = bytes;
        let began = clock::now();
        loop {
            let here = usize::try_from(left).map_or(self.buffer.len(), |left| left.min(self.buffer.len()));
            drop(self.buffer.split_to(here));
            left -= here as u64;
            if left == 0 {
                return Ok(());
            }
            if is_too_slow(began, bytes - left, self.idle_limit(context)) {
                return Err(self.time_out(context, "a chunk comes too slowly").await);
            }
            if !self.read_more(context).await? {
                return Err(self.time_out(context, "silent within a chunk").await);
            }
        }
    }

    /// Performs the TLS handshake and checks the client's key. A failure closes the connection.
    pub(crate) async fn encrypt(&mut self, context: &ListenerContext) -> SessionResult {
        let acceptor = context.tls.as_ref().ok_or("no certificate")?;
        let time_max = IO_TIMEOUT.min(self.idle_limit(context).silence);
        let plaintext = ReadAhead::new(std::mem::replace(&mut self.stream, Box::new(tokio::io::empty())));
        let handshake = timeout(time_max, Box::pin(super::tls::accept(acceptor, plaintext))).await;
        self.wait_for_name().await;
        let stream = match handshake.map_err(|_| "timed out".to_owned()).and_then(|done| done.map_err(plain))
        {
            Ok(stream) => stream,
            Err(why) => {
                // Logged as in Postfix, because operators need to know why required TLS fails.
                context.log.write(
                    self.number,
                    &MailEvent::HandshakeFailed { client: self.name().peer(), error: &why },
                );
                return Err(format!("TLS: {why}"));
            }
        };
        let tls = certificate::session_text(stream.get_ref().1);
        let shown = stream.get_ref().1.peer_certificates().and_then(|chain| chain.first());
        let key =
            shown.filter(|cert| self.is_direct && !has_short_rsa_key(cert)).and_then(certificate::key_digest);
        let key = key.filter(|key| context.client_keys.contains(key));
        key.into_iter().for_each(|key| self.rights.add(Right::Key(key)));
        let is_trusted = key.is_some();
        let trust = match (is_trusted, shown) {
            (true, _) => "Trusted",
            (false, Some(_)) => "Untrusted",
            (false, None) => "Anonymous",
        };
        context
            .log
            .write(self.number, &MailEvent::ClientTls { client: self.name().peer(), trust, session: &tls });
        // Input from before the handshake is discarded (RFC 3207 §4.2).
        self.buffer = BytesMut::new();
        self.stream = Box::new(stream);
        self.tls = Some(tls);
        self.has_listed_key = is_trusted;
        Ok(())
    }
}
