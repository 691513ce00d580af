//! Pure. The SMTP server state machine (RFC 5321): maps each line to a reply and an action.
//!
//! | state | EHLO, HELO | MAIL | RCPT | DATA | BDAT | BDAT LAST | STARTTLS |
//! | --- | --- | --- | --- | --- | --- | --- | --- |
//! | connected | greeted | 503 | 503 | 503 | 503 | 503 | 503 |
//! | greeted | greeted | mail | 503 | 503 | 503 | 503 | fresh TLS session |
//! | mail | greeted | 503 | recipients | 503 | 503 | 503 | 503 |
//! | recipients | greeted | 503 | recipients | data | chunks | greeted | 503 |
//! | data | message bytes, then greeted | | | | | | |
//! | chunks | greeted | 503 | 503 | 503 | chunks; greeted if refused | greeted | 503 |
//!
//! `testdata/transitions.txt` has the full table for three kinds of listener, checked by a test.
//! AUTH is accepted once, in greeted; the following lines are its responses. RSET leads to greeted
//! from any state but connected. A chunk is read before its reply, even a 503 (RFC 3030 §2). Each
//! state owns its data, so there are no recipients without a reverse-path.
//!
//! A client that may relay by its address or key can omit HELO, as many scripts do.

use std::net::IpAddr;

use holdfast_core::queue::command::{RECIPIENT_BYTES_MAX, RECIPIENTS_MAX};
use holdfast_core::smtp::address::{BadAddress, Mailbox, ReversePath};
use holdfast_core::smtp::auth::{AuthStep, Credentials, Exchange};
use holdfast_core::smtp::command::{self, BadCommand, ForwardPath, MailParameters, SmtpCommand, is_http};
use holdfast_core::smtp::dsn_options;
use holdfast_core::smtp::dsn_options::DsnRecipientOptions;
use holdfast_core::smtp::lenient::has_verb;
use holdfast_core::smtp::reply::Reply;
use holdfast_core::smtp::xclient::{self, XclientAttributes};

use super::policy::recipient_policy::{RejectReason, RelayRight};
use super::reject_replies::{
    bad_helo, bad_sequence, no_valid_recipients, not_offered, refusal, tls_required, to_recipient,
};
pub use super::session_policy::SessionPolicy;
use holdfast_base::own_hosts::OwnHosts;

use super::transaction::{AcceptedRecipient, Transaction};

/// Errors after which the session is ended with 421.
pub const ERRORS_MAX: u32 = 20;
/// Chunks tolerated after a refused one. No real client pipelines more.
const CHUNKS_IN_FLIGHT_MAX: u64 = 1000;
/// A chunk counts as one more for each multiple of this size.
const CHUNK_UNIT_BYTES: u64 = 64 << 10;
/// Commands that bring no mail, between two messages; each beyond counts as an error.
const IDLE_COMMANDS_MAX: u32 = 100;

/// Memory for 100 or more recipients of a client that may not relay, per transaction. Thousands of
/// transactions may be open at once.
const MANY_RECIPIENTS_BYTES_MAX: usize = 24 << 10;
/// Memory for fewer than 100 (the minimum of RFC 5321 §4.5.3.1.8). Real addresses never reach it.
const FEW_RECIPIENTS_BYTES_MAX: usize = 48 << 10;
/// Memory that a recipient needs beside its address.
const RECIPIENT_OVERHEAD_BYTES: usize = 128;

/// Settings that are fixed for a session.
#[derive(Clone, Debug)]
pub struct SessionSettings {
    /// Our name.
    pub hostname: String,
    /// End of the greeting. All nodes of a cluster share it, to detect delivery to themselves.
    pub cluster_marker: String,
    /// The mailbox for `<Postmaster>`.
    pub postmaster: Mailbox,
    /// The cluster's names and addresses, at which `postmaster` means the same mailbox.
    pub own_hosts: std::sync::Arc<OwnHosts>,
    /// Largest message, in bytes.
    pub message_bytes_max: u64,
    /// Whether STARTTLS is offered.
    pub starttls: bool,
    /// Whether mail is taken only within TLS.
    pub require_tls: bool,
    /// True if AUTH (RFC 4954) is offered within TLS. Only clients that may relay can then send.
    pub logins: bool,
}

/// The I/O that the connection performs for a command: after the reply, unless stated otherwise.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum SessionAction {
    /// Nothing more.
    Continue,
    /// Read message data until its end, then ask the intake.
    Data(Transaction),
    /// Before the reply: read a chunk. If that ends the message, send the message's reply instead
    /// and call [`Session::chunk_refused`].
    Chunk {
        /// The transaction, with the first chunk only.
        transaction: Option<Transaction>,
        /// Its length.
        octets: u64,
        /// True if the message ends with this chunk.
        last: bool,
    },
    /// Before the reply: read and discard this many bytes.
    Discard(u64),
    /// Before the reply: verify the credentials, then call [`Session::log_in`] or refuse instead.
    LogIn(Credentials),
    /// Instead of the reply: ask this mailbox's server, and pass the line again. Nothing has changed.
    Ask(Mailbox),
    /// Continue as if the named client had connected.
    ApplyXclient(XclientAttributes),
    /// Discard input beyond this line and perform the TLS handshake (RFC 3207 §4.2).
    StartTls,
    /// Close the connection.
    Close,
}

#[derive(Clone, PartialEq, Eq, Debug)]
enum SessionState {
    Connected,
    Greeted {
        helo: (String, bool),
    },
    Mail {
        helo: (String, bool),
        sender: ReversePath,
        recipients: Vec<AcceptedRecipient>,
        /// Bytes of the recipients' addresses and ORCPT parameters.
        recipient_bytes: usize,
        /// Most recipients of this transaction.
        room: usize,
        refused: Option<RejectReason>,
        with: MailParameters,
    },
    Chunks {
        helo: (String, bool),
        sender: ReversePath,
    },
}

/// The protocol state of one SMTP session.
#[derive(Clone, Debug)]
pub struct Session {
    settings: std::sync::Arc<SessionSettings>,
    state: SessionState,
    tls: bool,
    /// The user who has logged in.
    user: Option<String>,
    /// The original client's address, from XFORWARD.
    forwarded_for: Option<IpAddr>,
    /// The open AUTH challenge. The next line is its response, not a command.
    exchange: Option<Exchange>,
    errors: u32,
    /// Commands since the last message that carry no mail.
    idle_commands: u32,
    /// Weighted count of rejected or duplicate recipients since the last message.
    rejected_recipients: usize,
    /// The 4xx that ended a transaction, repeated to the commands pipelined behind it.
    deferral: Option<Reply>,
    /// Chunks of a refused message that may still arrive without counting as errors.
    chunks_in_flight: u64,
    /// True once a recipient was refused or put off.
    has_left_out: bool,
}

impl Session {
    /// A session at its beginning, and the greeting.
    pub fn new(settings: std::sync::Arc<SessionSettings>, tls: bool) -> (Session, Reply) {
        let session = Session {
            settings,
            state: SessionState::Connected,
            tls,
            user: None,
            forwarded_for: None,
            exchange: None,
            errors: 0,
            idle_commands: 0,
            rejected_recipients: 0,
            deferral: None,
            chunks_in_flight: 0,
            has_left_out: false,
        };
        let greeting = session.greeting();
        (session, greeting)
    }

    fn greeting(&self) -> Reply {
        Reply::plain(220, vec![format!("{} ESMTP {}", self.settings.hostname, self.settings.cluster_marker)])
    }

    /// Forgets everything the client said before the TLS handshake (RFC 3207 §4.2).
    pub fn restart_encrypted(&mut self) {
        self.state = SessionState::Connected;
        self.tls = true;
        self.user = None;
        self.forwarded_for = None;
    }

    /// Records a successful login.
    pub fn log_in(&mut self, name: String) {
        self.user = Some(name);
    }

    /// The user who has logged in.
    pub fn user(&self) -> Option<&str> {
        self.user.as_deref()
    }

    /// Whether a user has logged in.
    pub fn has_user(&self) -> bool {
        self.user.is_some()
    }

    /// Whether nothing is taken before STARTTLS.
    fn must_encrypt(&self) -> bool {
        self.settings.require_tls && !self.tls
    }

    /// Whether the session is encrypted.
    pub fn is_encrypted(&self) -> bool {
        self.tls
    }

    /// The name the client gave itself.
    pub fn helo(&self) -> &str {
        match &self.state {
            SessionState::Connected => "",
            SessionState::Greeted { helo }
            | SessionState::Mail { helo, .. }
            | SessionState::Chunks { helo, .. } => &helo.0,
        }
    }

    /// The reverse-path of the transaction, for the log.
    pub fn sender(&self) -> ReversePath {
        match &self.state {
            SessionState::Mail { sender, .. } | SessionState::Chunks { sender, .. } => sender.clone(),
            _ => ReversePath(None),
        }
    }

    /// Counts an error in message data or credentials.
    pub fn note_error(&mut self) {
        self.errors += 1;
    }

    /// Clears the error count, after an accepted message.
    pub fn reset_errors(&mut self) {
        self.errors = 0;
    }

    /// Returns the number of errors since the last accepted message.
    pub fn errors(&self) -> u32 {
        self.errors
    }

    /// Whether a message has begun, with MAIL.
    pub fn is_within_message(&self) -> bool {
        matches!(self.state, SessionState::Mail { .. } | SessionState::Chunks { .. })
    }

    /// Whether a message comes in chunks, and its last one has not come.
    pub fn expects_chunks(&self) -> bool {
        matches!(self.state, SessionState::Chunks { .. })
    }

    /// Ends the transaction after a chunk was refused with `reply`.
    pub fn chunk_refused(&mut self, reply: Option<&Reply>) {
        if let SessionState::Chunks { helo, .. } = &self.state {
            self.state = SessionState::Greeted { helo: helo.clone() };
            self.remember_rejection(reply);
        }
    }

    /// Prepares for commands pipelined behind a refusal. They get the same reply if it is a 4xx,
    /// because a client may read only the last one. Otherwise they get 503.
    fn remember_rejection(&mut self, reply: Option<&Reply>) {
        self.chunks_in_flight = CHUNKS_IN_FLIGHT_MAX;
        self.deferral = reply.filter(|reply| reply.code() < 500).cloned();
    }

    /// True if the client may send to any domain: by its login, its address or its TLS key.
    fn may_relay(&self, policy: &dyn SessionPolicy) -> bool {
        self.user.is_some() && !policy.is_for_customers() || policy.may_relay()
    }

    fn out_of_order(&self) -> Reply {
        self.deferral.clone().unwrap_or_else(bad_sequence)
    }

    fn recipients(&self) -> usize {
        if let SessionState::Mail { recipients, .. } = &self.state { recipients.len() } else { 0 }
    }

    fn is_without_utf8(&self) -> bool {
        matches!(&self.state, SessionState::Mail { with, .. } if !with.utf8)
    }

    /// Answers a command line without its CR LF.
    pub fn line(&mut self, line: &[u8], policy: &dyn SessionPolicy) -> (Reply, SessionAction) {
        if let Some(exchange) = self.exchange.take() {
            let (reply, action) = self.auth_response(exchange, line);
            return self.count_error(reply, action, false);
        }
        let parsed = command::parse(line, &self.settings.hostname);
        let is_about_recipients = match &parsed {
            Ok(SmtpCommand::Rcpt(..)) => true,
            // DATA was pipelined behind the rejected recipients.
            Ok(SmtpCommand::Data) => matches!(&self.state, SessionState::Mail { refused: Some(_), .. }),
            _ => false,
        };
        let is_free = is_about_recipients && self.may_relay(policy);
        let (reply, action) = match parsed {
            Err(bad) if may_begin_a_chunk(line) || is_http(line) => {
                (if self.must_encrypt() { tls_required() } else { refusal(bad) }, SessionAction::Close)
            }
            parsed if self.must_encrypt() && !may_be_in_the_clear(line) => match parsed {
                Ok(SmtpCommand::Bdat { octets, .. }) => (tls_required(), SessionAction::Discard(octets)),
                _ => (tls_required(), SessionAction::Continue),
            },
            // Without SMTPUTF8, domains and parameters must be ASCII too (RFC 6531 §3.4).
            Ok(SmtpCommand::Rcpt(..)) if !line.is_ascii() && self.is_without_utf8() => {
                (refusal(BadCommand::Address(BadAddress::NotAscii)), SessionAction::Continue)
            }
            Ok(command) => self.command(command, policy),
            Err(_) if has_verb(line, &["EHLO", "HELO"]) => (bad_helo(), SessionAction::Continue),
            Err(bad) => (refusal(bad), SessionAction::Continue),
        };
        self.count_error(reply, action, is_free)
    }

    /// Answers an overlong line. Closes if it may be BDAT, because the chunk's end is then unknown.
    pub fn long_line(&mut self, line: &[u8]) -> (Reply, SessionAction) {
        self.exchange = None;
        let action = if may_begin_a_chunk(line) { SessionAction::Close } else { SessionAction::Continue };
        // Cause: A command exceeds its limit (limits.md). Remedy: Fix the client.
        let reply = Reply::new(500, "5.5.2", "Error: line too long");
        self.count_error(if self.must_encrypt() { tls_required() } else { reply }, action, false)
    }

    /// Answers a line that ends in a bare LF. Closes, because the previous hop may have taken the
    /// following input for data (RFC 5321 §2.3.8).
    pub fn bare_line(&mut self) -> (Reply, SessionAction) {
        // Cause: A command ends in a bare LF. Remedy: Fix the client.
        let reply = Reply::new(500, "5.5.2", "Error: a line must end with CR LF");
        self.count_error(
            if self.must_encrypt() { tls_required() } else { reply },
            SessionAction::Close,
            false,
        )
    }

    /// Counts a 5xx as an error unless `is_free`, as for a trusted list server's stale recipients.
    fn count_error(&mut self, reply: Reply, action: SessionAction, is_free: bool) -> (Reply, SessionAction) {
        // Chunks that were on their way when one was refused are no new errors.
        let was_in_flight = match action {
            SessionAction::Discard(octets) => {
                let before = self.chunks_in_flight;
                self.chunks_in_flight = before.saturating_sub(1 + octets / CHUNK_UNIT_BYTES);
                Some(before > 0)
            }
            _ => None,
        };
        if was_in_flight.map_or(reply.code() >= 500 && !is_free, |was_in_flight| !was_in_flight) {
            self.errors += 1;
        }
        if self.errors > ERRORS_MAX && action != SessionAction::Close {
            // Cause: Too many commands were refused. Remedy: Look up the earlier replies.
            let text = format!("{} Error: too many errors", self.settings.hostname);
            return (Reply::new(421, "4.7.0", &text), SessionAction::Close);
        }
        (reply, action)
    }

    fn command(&mut self, command: SmtpCommand, policy: &dyn SessionPolicy) -> (Reply, SessionAction) {
        let brings_mail = match command {
            SmtpCommand::Bdat { octets, .. } => octets > 0,
            SmtpCommand::Mail(..) | SmtpCommand::Rcpt(..) | SmtpCommand::Data => true,
            _ => false,
        };
        if !brings_mail {
            self.idle_commands += 1;
            self.errors += u32::from(self.idle_commands > IDLE_COMMANDS_MAX);
        }
        let deferral = self.deferral.clone();
        if !matches!(
            command,
            SmtpCommand::Rcpt(..) | SmtpCommand::Data | SmtpCommand::Bdat { .. } | SmtpCommand::Noop
        ) {
            self.deferral = None;
            self.chunks_in_flight = 0;
        }
        match command {
            SmtpCommand::Ehlo(name) => {
                self.forwarded_for = None;
                self.state = SessionState::Greeted { helo: (name, true) };
                (Reply::plain(250, self.extensions(policy)), SessionAction::Continue)
            }
            SmtpCommand::Helo(name) => {
                self.forwarded_for = None;
                self.state = SessionState::Greeted { helo: (name, false) };
                (Reply::plain(250, vec![self.settings.hostname.clone()]), SessionAction::Continue)
            }
            SmtpCommand::Mail(from, with) => self.mail(from, with, policy),
            SmtpCommand::Rcpt(recipient, dsn) => {
                let before = self.recipients();
                let reply = self.rcpt(recipient, dsn, policy);
                // A list's server may name a thousand more than there is room for.
                let weight = if reply.0.code() == 452 { 1 } else { 10 };
                self.rejected_recipients += weight * usize::from(self.recipients() == before);
                self.has_left_out |= reply.0.code() >= 400;
                self.errors += u32::from(self.rejected_recipients > 10 * RECIPIENTS_MAX);
                reply
            }
            SmtpCommand::Data => self.data(),
            SmtpCommand::Bdat { octets, last } => self.bdat(octets, last),
            SmtpCommand::Rset => {
                self.forwarded_for = None;
                if let SessionState::Mail { helo, .. } | SessionState::Chunks { helo, .. } = &self.state {
                    self.state = SessionState::Greeted { helo: helo.clone() };
                }
                simple(250, "2.0.0", "Ok")
            }
            SmtpCommand::Noop => simple(250, "2.0.0", "Ok"),
            SmtpCommand::Xclient(_) | SmtpCommand::Xforward(_) if !policy.may_use_xclient() => {
                // Cause: The client may not use XCLIENT or XFORWARD. Remedy: Set `xclient_from`.
                simple(550, "5.7.0", "Error: insufficient authorization")
            }
            SmtpCommand::Xclient(_) | SmtpCommand::Xforward(_) if self.is_within_message() => {
                (self.out_of_order(), SessionAction::Continue)
            }
            SmtpCommand::Xclient(attributes) => {
                self.state = SessionState::Connected;
                self.user = attributes.login.clone();
                self.forwarded_for = None;
                (self.greeting(), SessionAction::ApplyXclient(attributes))
            }
            SmtpCommand::Xforward(attributes) => {
                // It may come in several commands.
                self.forwarded_for = attributes.address.unwrap_or(self.forwarded_for);
                simple(250, "2.0.0", "Ok")
            }
            SmtpCommand::Auth(mechanism, response) => self.auth(&mechanism, response, deferral),
            SmtpCommand::Help => simple(214, "2.0.0", "See RFC 5321"),
            SmtpCommand::Vrfy => simple(252, "2.0.0", "Send some mail, and it will be tried"),
            // Cause: The client sent EXPN. Remedy: None.
            SmtpCommand::Expn => simple(502, "5.5.1", "Error: command not implemented"),
            SmtpCommand::Quit => (Reply::new(221, "2.0.0", "Bye"), SessionAction::Close),
            SmtpCommand::StartTls => self.starttls(),
        }
    }

    fn data(&mut self) -> (Reply, SessionAction) {
        match std::mem::replace(&mut self.state, SessionState::Connected) {
            SessionState::Mail { helo, sender, recipients, with, .. } if !recipients.is_empty() => {
                self.state = SessionState::Greeted { helo: helo.clone() };
                let go = Reply::plain(354, vec!["End data with <CR><LF>.<CR><LF>".into()]);
                (go, SessionAction::Data(self.transaction(helo, sender, recipients, with)))
            }
            SessionState::Mail { refused: Some(why), helo, .. } => {
                self.state = SessionState::Greeted { helo };
                (no_valid_recipients(&why), SessionAction::Continue)
            }
            state => {
                self.state = state;
                (self.out_of_order(), SessionAction::Continue)
            }
        }
    }

    fn starttls(&self) -> (Reply, SessionAction) {
        match &self.state {
            // Cause: The client sent STARTTLS within TLS. Remedy: Use only one of the two.
            SessionState::Greeted { .. } if self.tls => simple(503, "5.5.1", "Error: TLS already active"),
            SessionState::Greeted { .. } if self.settings.starttls => {
                (Reply::new(220, "2.0.0", "Ready to start TLS"), SessionAction::StartTls)
            }
            // Cause: The listener has no certificate. Remedy: Set `tls_cert` and `tls_key`.
            SessionState::Greeted { .. } => simple(454, "4.7.0", "TLS not available"),
            _ => (self.out_of_order(), SessionAction::Continue),
        }
    }

    fn transaction(
        &mut self,
        helo: (String, bool),
        sender: ReversePath,
        recipients: Vec<AcceptedRecipient>,
        with: MailParameters,
    ) -> Transaction {
        self.idle_commands = 0;
        self.rejected_recipients = 0;
        let user = self.user.clone();
        let forwarded_for = self.forwarded_for.take();
        Transaction {
            helo,
            sender,
            recipients,
            parameters: with,
            user,
            forwarded_for,
            is_partial: self.has_left_out,
        }
    }

    fn auth(
        &mut self,
        mechanism: &str,
        initial: Option<String>,
        deferral: Option<Reply>,
    ) -> (Reply, SessionAction) {
        match (&self.state, Exchange::of(mechanism)) {
            // Cause: The listener has no logins. Remedy: Set its `users`, or use another port.
            _ if !self.settings.logins => simple(503, "5.5.1", "Error: authentication not enabled"),
            // Cause: The client sent AUTH without TLS. Remedy: Turn on STARTTLS in the client.
            _ if !self.tls => simple(538, "5.7.11", "Encryption required"),
            (SessionState::Greeted { .. }, Some(exchange)) if self.user.is_none() => match initial {
                Some(response) => self.auth_response(exchange, response.as_bytes()),
                None => self.challenge(exchange),
            },
            // Cause: The login method is not offered. Remedy: Use PLAIN or LOGIN.
            (SessionState::Greeted { .. }, None) => simple(504, "5.5.4", "Error: mechanism not known"),
            _ => (deferral.unwrap_or_else(bad_sequence), SessionAction::Continue),
        }
    }

    fn challenge(&mut self, exchange: Exchange) -> (Reply, SessionAction) {
        let challenge = exchange.challenge();
        self.exchange = Some(exchange);
        (Reply::plain(334, vec![challenge]), SessionAction::Continue)
    }

    fn auth_response(&mut self, exchange: Exchange, line: &[u8]) -> (Reply, SessionAction) {
        match exchange.answer(line) {
            AuthStep::Ask(next) => self.challenge(next),
            AuthStep::Done(credentials) => {
                (Reply::new(235, "2.7.0", "Authentication successful"), SessionAction::LogIn(credentials))
            }
            // Cause: The AUTH exchange was malformed or canceled. Remedy: Fix the client.
            AuthStep::Bad(why) => simple(501, "5.5.2", why),
        }
    }

    fn bdat(&mut self, octets: u64, last: bool) -> (Reply, SessionAction) {
        let (helo, sender, transaction) = match std::mem::replace(&mut self.state, SessionState::Connected) {
            SessionState::Mail { helo, sender, recipients, with, .. } if !recipients.is_empty() => {
                let to = helo.clone();
                let from = sender.clone();
                (to, from, Some(self.transaction(helo, sender, recipients, with)))
            }
            SessionState::Chunks { helo, sender } => (helo, sender, None),
            SessionState::Mail { refused: Some(why), helo, .. } => {
                let reply = no_valid_recipients(&why);
                self.state = SessionState::Greeted { helo };
                self.remember_rejection(Some(&reply));
                return (reply, SessionAction::Discard(octets));
            }
            state => {
                self.state = state;
                return (self.out_of_order(), SessionAction::Discard(octets));
            }
        };
        self.state =
            if last { SessionState::Greeted { helo } } else { SessionState::Chunks { helo, sender } };
        let reply = Reply::new(250, "2.0.0", &format!("Ok: {octets} octets"));
        (reply, SessionAction::Chunk { transaction, octets, last })
    }

    fn extensions(&self, policy: &dyn SessionPolicy) -> Vec<String> {
        let mut lines = vec![self.settings.hostname.clone()];
        if !self.must_encrypt() {
            lines.push("PIPELINING".into()); // there is nothing to pipeline before STARTTLS
        }
        lines.push(format!("SIZE {}", self.settings.message_bytes_max));
        if self.settings.starttls && !self.tls {
            lines.push("STARTTLS".into());
        }
        lines.extend(["ENHANCEDSTATUSCODES".into(), "8BITMIME".into(), "CHUNKING".into()]);
        if policy.may_use_xclient() && !self.must_encrypt() {
            lines.extend([xclient::XCLIENT.into(), xclient::XFORWARD.into()]);
        }
        if self.settings.logins && self.is_encrypted() {
            lines.push("AUTH PLAIN LOGIN".into());
        }
        if policy.keeps_extensions() {
            lines.extend(["DSN".into(), "SMTPUTF8".into()]);
            if self.is_encrypted() {
                lines.push("REQUIRETLS".into()); // RFC 8689 §2: not in the clear
            }
        }
        lines
    }

    fn mail(
        &mut self,
        sender: ReversePath,
        with: MailParameters,
        policy: &dyn SessionPolicy,
    ) -> (Reply, SessionAction) {
        if self.state == SessionState::Connected && policy.may_relay() {
            self.state = SessionState::Greeted { helo: (String::new(), false) };
        }
        let SessionState::Greeted { helo } = &self.state else {
            return (bad_sequence(), SessionAction::Continue);
        };
        if self.settings.logins && !self.may_relay(policy) && !policy.is_for_customers() {
            // Cause: The listener takes mail only from clients that may relay. Remedy: Log in.
            return simple(530, "5.7.0", "Authentication required");
        }
        if with.auth && !self.settings.logins {
            return (not_offered("AUTH"), SessionAction::Continue);
        }
        if (with.utf8 || !with.dsn.is_empty()) && !policy.keeps_extensions() {
            return (not_offered("SMTPUTF8, RET and ENVID"), SessionAction::Continue);
        }
        if with.require_tls && !(self.is_encrypted() && policy.keeps_extensions()) {
            return (not_offered("REQUIRETLS"), SessionAction::Continue);
        }
        if with.size.is_some_and(|size| size > self.settings.message_bytes_max) {
            return simple(552, "5.3.4", "Error: message too big");
        }
        let room =
            match policy.not_accepting().map_or_else(|| policy.sender(&sender, self.user.as_deref()), Err) {
                Ok(room) => room.min(RECIPIENTS_MAX),
                Err(reply) => {
                    self.remember_rejection(Some(&reply));
                    return (reply, SessionAction::Continue);
                }
            };
        self.state = SessionState::Mail {
            helo: helo.clone(),
            sender,
            recipients: Vec::new(),
            recipient_bytes: 0,
            room,
            refused: None,
            with,
        };
        simple(250, "2.1.0", "Ok")
    }

    fn rcpt(
        &mut self,
        recipient: ForwardPath,
        dsn: dsn_options::DsnRecipientOptions,
        policy: &dyn SessionPolicy,
    ) -> (Reply, SessionAction) {
        let may_relay = self.may_relay(policy);
        let SessionState::Mail { sender, recipients, recipient_bytes, room, refused, .. } = &mut self.state
        else {
            // Cause: RCPT came without an accepted MAIL. Remedy: Look up the reply to MAIL.
            let reply = Reply::new(503, "5.5.1", "Error: need MAIL command");
            return (self.deferral.clone().unwrap_or(reply), SessionAction::Continue);
        };
        if !dsn.is_empty() && !policy.keeps_extensions() {
            return (not_offered("NOTIFY and ORCPT"), SessionAction::Continue);
        }
        // The refusal at DATA must hit no other recipient.
        if *refused == Some(RejectReason::OnlyBounces) && recipients.is_empty() {
            return simple(452, "4.5.3", "Error: too many recipients");
        }
        let taken = *recipient_bytes + recipients.len() * RECIPIENT_OVERHEAD_BYTES;
        let most = if recipients.len() < 100 { FEW_RECIPIENTS_BYTES_MAX } else { MANY_RECIPIENTS_BYTES_MAX };
        let is_much = !may_relay && taken >= most;
        if recipients.len() >= *room || *recipient_bytes >= RECIPIENT_BYTES_MAX || is_much {
            // Cause: The transaction is full. Remedy: None. The client sends the rest separately.
            return simple(452, "4.5.3", "Error: too many recipients");
        }
        let postmaster = &self.settings.postmaster;
        let hostname = &self.settings.hostname;
        // Without a route, mail for our own name would loop and bounce to a sender that may be forged.
        let reaches_postmaster =
            || !postmaster.domain().eq_ignore_ascii_case(hostname) || policy.has_route(postmaster.domain());
        let is_ours = |to: &Mailbox| {
            to.local().eq_ignore_ascii_case("postmaster") && self.settings.own_hosts.has_domain(to.domain())
        };
        let named = match recipient {
            ForwardPath::Postmaster => None,
            ForwardPath::Mailbox(mailbox) => match policy.recipient(sender, &mailbox, may_relay) {
                // A route for the name itself goes first.
                Err(RejectReason::Relaying | RejectReason::NoDomain) if is_ours(&mailbox) => None,
                Ok(RelayRight::Anywhere) if is_ours(&mailbox) && reaches_postmaster() => None,
                Ok(right @ RelayRight::Return { .. }) => {
                    Some((policy.original_sender(&mailbox).unwrap_or(mailbox), right))
                }
                Ok(right) => Some((mailbox, right)),
                // A receiver verifies the sender of a forwarded message, and sends no data.
                Err(why @ RejectReason::OnlyBounces) if recipients.is_empty() => {
                    *refused = Some(why);
                    return simple(250, "2.1.5", "Ok");
                }
                Err(why @ RejectReason::NotAsked) => {
                    return (to_recipient(why, &mailbox), SessionAction::Ask(mailbox));
                }
                Err(why) => {
                    // One deferred recipient is enough to make the reply to DATA temporary.
                    if !refused.as_ref().is_some_and(RejectReason::is_temporary) {
                        *refused = Some(why.clone());
                    }
                    return (to_recipient(why, &mailbox), SessionAction::Continue);
                }
            },
        };
        if named.is_none() && !reaches_postmaster() {
            *refused = Some(RejectReason::RoutesIncomplete);
            // Cause: The postmaster's domain has no route. Remedy: Set `[smtp] postmaster`.
            return simple(451, "4.3.5", "Error: no way is known to the postmaster yet, try again later");
        }
        let (mailbox, right) = named.unwrap_or_else(|| (postmaster.clone(), RelayRight::Anywhere));
        // One reply to the data cannot refuse a message for one domain and take it for another.
        let other = recipients.first().map(|first| first.mailbox.domain());
        let other = other.filter(|other| !may_relay && !other.eq_ignore_ascii_case(mailbox.domain()));
        if other.is_some_and(|other| !policy.may_share_transaction([other, mailbox.domain()])) {
            // Cause: The domains' rules differ. Remedy: None. The client sends it separately.
            return simple(452, "4.5.3", "Error: multiple destination domains, send this recipient again");
        }
        // A duplicate recipient gets one copy, with the DSN options given first.
        if recipients.iter().all(|known| known.mailbox != mailbox) {
            let orcpt = dsn.orcpt.as_ref().map_or(0, String::len);
            *recipient_bytes += mailbox.local().len() + mailbox.domain().len() + orcpt;
            // NOTIFY=NEVER puts a bounce under the bounds of our own notices.
            let notify = if matches!(right, RelayRight::Return { .. }) {
                Some(Default::default())
            } else {
                dsn.notify
            };
            let owner = policy.owner_of(mailbox.domain());
            let dsn = DsnRecipientOptions { notify, ..dsn };
            recipients.push(AcceptedRecipient { mailbox, right, owner, dsn });
        }
        simple(250, "2.1.5", "Ok")
    }
}

/// Builds a reply that needs no action.
fn simple(code: u16, enhanced: &str, text: &str) -> (Reply, SessionAction) {
    (Reply::new(code, enhanced, text), SessionAction::Continue)
}

/// True if chunk data may follow `line`.
fn may_begin_a_chunk(line: &[u8]) -> bool {
    line.trim_ascii_start().get(..4).is_some_and(|verb| verb.eq_ignore_ascii_case(b"BDAT"))
}

/// True for the only commands that are allowed before required TLS has begun (RFC 3207 §4).
fn may_be_in_the_clear(line: &[u8]) -> bool {
    has_verb(line, &["EHLO", "NOOP", "STARTTLS", "QUIT"])
}

#[cfg(any(test, feature = "sim"))]
pub mod doubles;
#[cfg(test)]
mod tests;
