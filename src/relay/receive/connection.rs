//! The loop of one SMTP connection: reads a line, lets [`Session`] decide, and carries that out.
//!
//! `SessionLoop` has one method for each command that needs I/O: `data`, `bdat`, `auth`, `xclient`,
//! `starttls` and `close`.
//!
//! A connection buffers one line, and 256 KiB of a message beside the pieces being replicated. A
//! client that disconnects before the end of its data leaves nothing queued: its pieces are
//! withdrawn.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use holdfast_base::clock;
use holdfast_cluster::net::Stream;
use holdfast_core::smtp::address::Mailbox;
use holdfast_core::smtp::auth::Credentials;
use holdfast_core::smtp::line::{self, Line};
use holdfast_core::smtp::reply::Reply;
use holdfast_core::smtp::xclient::XclientAttributes;
use holdfast_events::mail_event::MailEvent;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use super::client::{Client, SessionResult};
use super::client_name::ClientName;
use super::context::ListenerContext;
use super::limits::admission::AdmissionState;
use super::limits::pace::{DRAIN_MESSAGE_MAX, POLL_INTERVAL, TIMEOUTS_PER_MESSAGE, drain_time_left};
use super::limits::rate_limiter::Throttle;
use super::limits::sessions::SessionSlot;
use super::message_reader::{ChunkOutcome, IncomingMessage};
use super::policy::callout::Answer;
use super::policy::client_policy::ClientPolicy;
use super::refused_command::{CredentialLines, RefusedCommand};
use super::refused_mail::RefusedMail;
use super::rights::{Right, Rights};
use super::session::{ERRORS_MAX, Session, SessionAction};
use super::transaction::Transaction;

/// Time after a message or chunk during which pipelined input may still be in transit.
const PIPELINE_GRACE: Duration = Duration::from_secs(5);

/// Delay of the reply to a wrong password.
const AUTH_FAILURE_PAUSE: Duration = Duration::from_secs(1);

/// Serves one client until its connection ends.
pub(crate) async fn serve(
    context: &ListenerContext,
    rights: Rights,
    stream: Stream,
    peer: SocketAddr,
    address_counts: bool,
    number: u64,
) {
    if let Err(e) = stream.set_nodelay() {
        tracing::debug!(error = %e, "TCP_NODELAY");
    }
    let client = Client::new(context, rights, stream, peer, address_counts, number);
    let (result, mut name) = {
        let mut session = SessionLoop::new(context, client);
        (session.run().await, session.client.connected_name)
    };
    name.wait().await;
    if let Err(why) = result {
        tracing::debug!(%peer, why, "session ended");
        context.log.write(number, &MailEvent::ConnectionLost { client: name.peer() });
    }
    context.log.write(number, &MailEvent::Disconnected { client: name.peer() });
}

/// Tells the loop whether the session goes on.
#[derive(Clone, Copy, PartialEq, Eq)]
#[must_use]
enum Flow {
    Continue,
    End,
}

/// The state of one connection.
struct SessionLoop<'a> {
    context: &'a ListenerContext,
    /// Slot of the client that XCLIENT named. Stands before `client` to be freed before the close.
    xclient_slot: Option<SessionSlot>,
    /// The message being received; between commands, only one that awaits more chunks.
    message: Option<IncomingMessage>,
    client: Client,
    session: Session,
    admission: watch::Receiver<AdmissionState>,
    /// Unsent replies. Those to pipelined commands go out together (RFC 2920 §3.2).
    replies: Vec<Reply>,
    /// The session's error count when it was last checked against the rate limit.
    errors_charged: u32,
    credential_lines: CredentialLines,
    /// Time of the greeting or of the last message's end.
    last_message: Instant,
    /// Time of the greeting or of the last chunk's end.
    last_chunk: Instant,
    /// Time at which waiting for a command first found that the node admits no clients.
    closed_since: Option<Instant>,
}

impl<'a> SessionLoop<'a> {
    fn new(context: &'a ListenerContext, client: Client) -> SessionLoop<'a> {
        let (session, greeting) = Session::new(client.settings.clone(), context.implicit_tls);
        let now = clock::now();
        SessionLoop {
            context,
            xclient_slot: None,
            message: None,
            client,
            session,
            admission: context.admission.clone(),
            replies: vec![greeting],
            errors_charged: 0,
            credential_lines: CredentialLines::default(),
            last_message: now,
            last_chunk: now,
            closed_since: None,
        }
    }

    /// Greets the client and executes its commands until the session ends.
    async fn run(&mut self) -> SessionResult {
        if self.context.implicit_tls {
            self.client.encrypt(self.context).await?;
        }
        if self.client.is_early_talker(self.context).await? {
            return Ok(());
        }
        self.flush().await?;
        self.last_message = clock::now();
        self.last_chunk = self.last_message;
        loop {
            let Some(line) = self.next_line().await? else { return Ok(()) };
            if self.client.has_lost_right(self.context) {
                // Cause: A reload has withdrawn the client's login, key or network. Remedy: None. Its
                // next session is judged by the new settings.
                let text = format!(
                    "{} Error: your login, key or network has been withdrawn",
                    self.context.settings.hostname
                );
                return self.close_with(Reply::new(421, "4.7.1", &text)).await.map(drop);
            }
            // Throttle first, so that the reply to an accepted message is never delayed.
            if self.throttle_command().await? == Flow::End {
                return Ok(());
            }
            if self.execute(&line).await? == Flow::End {
                return Ok(());
            }
        }
    }

    /// Executes one command line and queues its reply.
    async fn execute(&mut self, line: &Line) -> SessionResult<Flow> {
        if let Line::Whole(line) = line {
            if self.session.is_within_message() {
                self.client.prepare_first_rcpt(self.context, line).await;
            } else if self.session.is_encrypted() && !self.session.has_user() {
                self.client.prepare_first_mail(self.context, line).await;
            }
        }
        let (reply, action) = match self.decide(line, None) {
            (_, SessionAction::Ask(mailbox)) => {
                // The reply to an earlier message must not wait for that server.
                self.flush().await?;
                let answer = self.context.mailbox_servers.ask(&mailbox).await;
                self.decide(line, Some(answer))
            }
            decided => decided,
        };
        let has_credentials = self.credential_lines.note(line.bytes(), reply.code());
        // `Client::discard` answers and logs a chunk that is too large to read.
        let is_replaced =
            matches!(action, SessionAction::Discard(bytes) if bytes > self.context.refused_bytes_max());
        if reply.code() >= 400 && !is_replaced {
            self.log_refused_command(line.bytes(), has_credentials, &reply).await;
        }
        let closes = action == SessionAction::Close;
        let is_auth = matches!(action, SessionAction::LogIn(_));
        let flow = match action {
            SessionAction::Continue | SessionAction::Close | SessionAction::Ask(_) => self.queue_reply(reply),
            SessionAction::Data(transaction) => self.data(transaction, reply).await?,
            SessionAction::Chunk { transaction, octets, last } => {
                self.bdat(transaction, octets, last, reply).await?
            }
            SessionAction::Discard(bytes) => self.discard_chunk(bytes, reply).await?,
            SessionAction::LogIn(credentials) => {
                let reply = self.auth(credentials, reply).await?;
                if reply.code() >= 400 {
                    self.log_refused_command(line.bytes(), true, &reply).await;
                }
                self.queue_reply(reply)
            }
            SessionAction::ApplyXclient(attributes) => self.xclient(attributes, reply).await?,
            SessionAction::StartTls => return self.starttls(reply).await,
        };
        if flow == Flow::End || self.throttle_errors(is_auth, closes).await? == Flow::End {
            return Ok(Flow::End);
        }
        if closes { self.close().await } else { Ok(Flow::Continue) }
    }

    /// Passes `line` to the protocol state machine.
    fn decide(&mut self, line: &Line, answer: Option<Answer>) -> (Reply, SessionAction) {
        let (reply, action) = match line {
            Line::Whole(line) => {
                let policy = ClientPolicy { context: self.context, client: &self.client, answer };
                self.session.line(line, &policy)
            }
            Line::TooLong(line) => self.session.long_line(line),
            Line::BareLf(_) => self.session.bare_line(),
        };
        if !self.session.expects_chunks() && !matches!(action, SessionAction::Chunk { .. }) {
            self.message = None; // Withdraws the pieces of an abandoned message.
        }
        (reply, action)
    }

    /// DATA: sends 354, then receives and submits the message.
    async fn data(&mut self, transaction: Transaction, go_ahead: Reply) -> SessionResult<Flow> {
        let context = self.context;
        if self.client.enforces_greet_pause(context) && !self.client.buffer.is_empty() {
            // DATA must be the last command of a pipelined group (RFC 2920 §3.1).
            // Cause: `[smtp] greet_pause` is set, and an untrusted client sent data before the 354
            // reply. Remedy: If it is legitimate, add its address to `[smtp] exempt_networks`.
            let refusal = Reply::new(554, "5.5.1", "Error: wait for 354");
            self.log_refused_command(b"DATA", false, &refusal).await;
            context.rates.on_refusal(self.client.rate_limit_key(context));
            self.replies.push(refusal);
            return Err(self.client.reject_and_close(&self.replies, context).await);
        }
        self.replies.push(go_ahead);
        self.flush().await?;
        let message = self.message.insert(IncomingMessage::data(context, &self.client, transaction));
        let reply = message.receive_data(context, &mut self.client).await?;
        Ok(self.end_message(reply))
    }

    /// BDAT: receives a chunk. `transaction` comes with the first chunk of a message.
    async fn bdat(
        &mut self,
        transaction: Option<Transaction>,
        bytes: u64,
        last: bool,
        chunk_ok: Reply,
    ) -> SessionResult<Flow> {
        if last {
            // The reply to an earlier message must not wait for this one to be replicated.
            self.flush().await?
        } else {
            self.flush_before_chunk(bytes).await?
        }
        if let Some(transaction) = transaction {
            self.message = Some(IncomingMessage::chunks(self.context, &self.client, transaction));
        }
        let message = self.message.as_mut().ok_or("a chunk of no message")?;
        let outcome = message.receive_chunk(self.context, &mut self.client, bytes, last).await?;
        self.last_chunk = clock::now();
        Ok(match outcome {
            ChunkOutcome::More => self.queue_reply(chunk_ok),
            ChunkOutcome::Ended(reply) => {
                self.session.chunk_refused(reply.as_ref()); // No effect after the last chunk.
                self.end_message(reply)
            }
        })
    }

    /// Refused BDAT: reads the chunk before replying (RFC 3030 §2).
    async fn discard_chunk(&mut self, bytes: u64, refusal: Reply) -> SessionResult<Flow> {
        self.flush_before_chunk(bytes).await?;
        self.client.discard(bytes, self.context).await?;
        Ok(self.queue_reply(refusal))
    }

    /// Queues a message's final reply, or hangs up if its outcome is unknown and there is none.
    fn end_message(&mut self, reply: Option<Reply>) -> Flow {
        self.message = None;
        self.last_message = clock::now();
        let Some(reply) = reply else { return Flow::End };
        match reply.code() {
            500.. => self.session.note_error(),
            250 => self.session.reset_errors(),
            _ => {}
        }
        self.queue_reply(reply)
    }

    /// AUTH: verifies `credentials`, and returns `success` or the refusal.
    async fn auth(&mut self, credentials: Credentials, success: Reply) -> SessionResult<Reply> {
        let context = self.context;
        // Cause: The node cannot check the login now, or the client was refused too often. Remedy:
        // If it persists, check `holdfast status` and the client's earlier refusals.
        let try_later = || Reply::new(454, "4.7.0", "Temporary authentication failure");
        // Without this check, each of many open connections could still try a password.
        if context.rates.refusals_exhausted(self.client.rate_limit_key(context)) {
            return Ok(try_later());
        }
        self.flush().await?;
        let name = credentials.name.clone();
        let verified = match (&context.smarthost, &context.users) {
            (Some(smarthost), _) => smarthost.verify(&credentials, self.client.applicant(None).address),
            (None, Some(users)) => users.verify(credentials).await,
            (None, None) => None,
        };
        let reply = match verified {
            Some(true) => {
                self.client.rights.add(Right::Login(name.clone()));
                self.session.log_in(name);
                success
            }
            Some(false) => {
                self.session.note_error();
                let number = self.client.number;
                let client = self.client.wait_for_name().await.peer();
                context.log.write(number, &MailEvent::LoginFailed { client, user: &name });
                context.log.written().await;
                sleep(AUTH_FAILURE_PAUSE).await;
                // Cause: The name or password is wrong, or the credential has expired. Remedy:
                // Correct the client's login, or the listener's `users` file.
                Reply::new(535, "5.7.8", "Error: authentication failed")
            }
            None => try_later(),
        };
        Ok(reply)
    }

    /// XCLIENT: continues as if the named client had connected, under that client's limits.
    async fn xclient(&mut self, attributes: XclientAttributes, greeting: Reply) -> SessionResult<Flow> {
        let named = attributes.address.flatten().unwrap_or(self.client.peer.ip());
        self.client.xclient_name = match (attributes.name, attributes.address) {
            (Some(host), _) => Some(ClientName::known(named, Some(host.into()))),
            (None, Some(Some(_))) => Some(ClientName::look_up(self.context, named, |_| {})),
            (None, Some(None)) => Some(ClientName::known(named, None)),
            (None, None) => None,
        };
        if let Some(address) = attributes.address {
            self.client.address_counts = address.is_some();
            address.into_iter().for_each(|address| self.client.rights.add(Right::Relay(address)));
            self.client.peer = SocketAddr::new(address.unwrap_or(self.client.peer.ip()), attributes.port);
            // An unknown address stands for many clients, so it takes no slot.
            self.xclient_slot = address.and_then(|address| self.context.acquire_slot(address, true));
            if let Some(address) = address
                && (self.xclient_slot.is_none() || !self.context.pass_connect_rate(address, true).await)
            {
                return self.close_for_too_many("connections").await;
            }
        }
        // The named client inherits none of the proxy's rights.
        self.client.has_listed_key = false;
        self.client.may_use_xclient = false;
        self.client.is_direct = false;
        self.client.dnsbl_reason = None;
        Ok(self.queue_reply(greeting))
    }

    /// STARTTLS: sends 220, performs the handshake and restarts the session.
    async fn starttls(&mut self, ready: Reply) -> SessionResult<Flow> {
        self.replies.push(ready);
        self.flush().await?;
        self.client.encrypt(self.context).await?;
        self.session.restart_encrypted();
        Ok(Flow::Continue)
    }

    /// QUIT or a fatal error: sends the queued replies and closes.
    async fn close(&mut self) -> SessionResult<Flow> {
        match self.replies.last().map(Reply::code) {
            Some(221) => self.client.close(&self.replies).await?,
            Some(421) => self.client.lingering_close(&self.replies).await?,
            _ => {
                // A server announces that it closes the connection (RFC 5321 §3.8).
                // Cause: The previous command broke the protocol: for example, it ended in a bare
                // LF or looked like HTTP. Remedy: Look up the previous reply.
                let text = format!("{} Error: closing connection", self.context.settings.hostname);
                let closing = self.client.log_closing(self.context, Reply::new(421, "4.5.2", &text)).await;
                self.replies.push(closing);
                self.client.lingering_close(&self.replies).await?;
            }
        }
        Ok(Flow::End)
    }

    /// Returns the next command line, or `None` after closing because the node drains or stops.
    async fn next_line(&mut self) -> SessionResult<Option<Line>> {
        self.client.is_authenticated = self.session.has_user() && self.context.smarthost.is_none();
        let mut waiting_since = None;
        loop {
            let limit = self.client.idle_limit(self.context);
            if self.message.as_ref().is_some_and(|message| message.is_too_slow(limit)) {
                return Err(self.client.time_out(self.context, "chunks come too slowly").await);
            }
            if let Some(line) = line::take(&mut self.client.buffer) {
                return Ok(Some(line));
            }
            self.flush().await?;
            let now = clock::now();
            let is_open = self.admission.borrow().admits_clients() && self.admission.has_changed().is_ok();
            self.closed_since = if is_open { None } else { self.closed_since.or(Some(now)) };
            let drain_left = self.drain_left(now);
            if drain_left.is_zero() {
                self.close_for_shutdown(now).await?;
                return Ok(None);
            }
            let idle_left = self.idle_left(limit.silence, *waiting_since.get_or_insert(now), now);
            if idle_left.is_zero() {
                return Err(self.client.time_out(self.context, "it was silent").await);
            }
            let Self { admission, client, .. } = self;
            tokio::select! {
                biased;
                () = async { drop(admission.wait_for(|state| !state.admits_clients()).await) }, if is_open => {}
                more = timeout(idle_left.min(drain_left).min(POLL_INTERVAL), client.fill()) => {
                    more.unwrap_or(Ok(()))?;
                }
            }
        }
    }

    /// Returns the time left to complete this line or to begin a message, whichever is less.
    fn idle_left(&self, silence_max: Duration, waiting_since: Instant, now: Instant) -> Duration {
        let since = |then: Instant| now.saturating_duration_since(then);
        let for_line = silence_max.saturating_sub(since(waiting_since));
        if self.message.is_some() {
            return for_line; // A chunked message is bounded by the minimum data rate.
        }
        for_line.min((silence_max * TIMEOUTS_PER_MESSAGE).saturating_sub(since(self.last_message)))
    }

    /// Returns the time that a draining or stopping node still gives this session.
    fn drain_left(&self, now: Instant) -> Duration {
        let Some(closed_since) = self.closed_since else { return Duration::MAX };
        if self.session.expects_chunks() {
            drain_time_left(*self.admission.borrow(), closed_since, self.last_chunk)
        } else if self.session.is_within_message() {
            DRAIN_MESSAGE_MAX.saturating_sub(now.saturating_duration_since(closed_since))
        } else {
            Duration::ZERO
        }
    }

    async fn close_for_shutdown(&mut self, now: Instant) -> SessionResult {
        let replies = [self.client.log_closing(self.context, self.context.shutting_down_reply()).await];
        if now.saturating_duration_since(self.last_message.max(self.last_chunk)) < PIPELINE_GRACE {
            // Input behind that message would reset the connection and lose the message's reply.
            self.client.lingering_close(&replies).await
        } else {
            self.client.close(&replies).await
        }
    }

    /// Charges a command to the client's rate limit, and pauses or closes if that is exceeded.
    async fn throttle_command(&mut self) -> SessionResult<Flow> {
        match self.context.rates.on_command(self.client.rate_limit_key(self.context)) {
            Throttle::Free => {}
            Throttle::Slow(pause) => {
                self.flush().await?;
                sleep(pause).await;
            }
            Throttle::Reject => return self.close_for_too_many("commands").await,
        }
        Ok(Flow::Continue)
    }

    /// Charges a new error to the client's rate limit, which may delay or withhold the last reply.
    async fn throttle_errors(&mut self, is_auth: bool, closes: bool) -> SessionResult<Flow> {
        let errors = self.session.errors();
        if errors <= std::mem::replace(&mut self.errors_charged, errors) {
            return Ok(Flow::Continue);
        }
        // Large senders, whose customers share a network, can be exempt, but not for failed logins.
        let is_charged = is_auth || self.client.has_untrusted_address(self.context);
        let key = self.client.rate_limit_key(self.context).filter(|_| is_charged);
        match self.context.rates.on_refusal(key) {
            Throttle::Free => {}
            Throttle::Slow(pause) => {
                let delayed = self.replies.pop();
                self.flush().await?;
                sleep(pause).await;
                self.replies.extend(delayed);
            }
            Throttle::Reject => {
                self.replies.pop(); // A guessing client learns nothing more.
                return self.close_for_too_many("errors").await;
            }
        }
        if !closes && errors > ERRORS_MAX {
            return self.close_for_too_many("errors").await;
        }
        Ok(Flow::Continue)
    }

    /// Logs that the client exceeded the limit on `what`, and closes with 421.
    async fn close_for_too_many(&mut self, what: &str) -> SessionResult<Flow> {
        self.close_with(self.context.too_many_reply(what)).await
    }

    async fn close_with(&mut self, reply: Reply) -> SessionResult<Flow> {
        let reply = self.client.log_closing(self.context, reply).await;
        self.replies.push(reply);
        self.client.lingering_close(&self.replies).await?;
        Ok(Flow::End)
    }

    fn queue_reply(&mut self, reply: Reply) -> Flow {
        self.replies.push(reply);
        Flow::Continue
    }

    async fn flush(&mut self) -> SessionResult {
        self.client.send(&std::mem::take(&mut self.replies)).await
    }

    /// Sends the queued replies, unless the whole chunk of `bytes` has already arrived.
    async fn flush_before_chunk(&mut self, bytes: u64) -> SessionResult {
        if self.client.buffer.len() as u64 >= bytes { Ok(()) } else { self.flush().await }
    }

    /// Logs the refusal of a command line.
    async fn log_refused_command(&mut self, line: &[u8], has_credentials: bool, reply: &Reply) {
        let RefusedCommand { stage, address, text } =
            RefusedCommand::new(line, reply.code(), has_credentials);
        let sender = self.session.sender().to_string();
        let (from, to) = match stage {
            "MAIL" => (Some(&*address), Some("")),
            "RCPT" | "DATA" | "BDAT" => (Some(&*sender), Some(&*address)),
            _ => (self.session.is_within_message().then_some(&*sender), None),
        };
        let envelope =
            self.client.refused_envelope(from.map(Into::into), to.map(Into::into), self.session.helo());
        self.client.log_refusal(self.context, stage, Some(reply), Some(envelope), text.as_deref()).await;
        if let Some(smarthost) = &self.context.smarthost {
            let applicant = self.client.applicant(self.session.user());
            match (stage, reply.code()) {
                ("MAIL", code @ 552) => {
                    smarthost.show_other(applicant, &address, format!("{code} {}", reply.text()));
                }
                // The reply names the recipient, which a mail to administrators must not.
                ("RCPT", code @ 500..) if self.session.is_within_message() => {
                    let words = format!("{code} {} We do not send to a recipient's address", reply.status());
                    smarthost.show_other(applicant, &sender, words);
                }
                _ => {}
            }
        }
        if stage == "RCPT" && self.session.is_within_message() {
            let refused = RefusedMail {
                sender: &sender,
                user: self.session.user(),
                message_id: None,
                author: None,
                remedy: None,
            };
            let recipient = Mailbox::parse_international(&address);
            refused.journal(self.context, &self.client, recipient.iter().map(|to| (to, None)), reply);
        }
    }
}
