//! Pure. The server side of an SMTP session (RFC 5321): what is answered to each line, and what the edge has to do.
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
//! All of it, with refusals and on three kinds of listeners, is in `testdata/transitions.txt`, with which a test compares. AUTH is taken in greeted, once, and its answers come in the lines after it. The octets of a chunk are read before anything is said, also if it is 503 (RFC 3030 §2). RSET leads from any state but connected to greeted. A state owns what only it has: without a reverse-path there are no
//! recipients. A session that ends in any state before the reply to its data leaves nothing behind.

use std::net::IpAddr;

use super::policy::recipient_policy::{RejectReason, RelayRight};
use super::reject_replies::{no_greeting, no_valid_recipients, not_offered, refusal, to_recipient};
use crate::queue::command::{RECIPIENT_BYTES_MAX, RECIPIENTS_MAX};
use crate::smtp::address::{BadAddress, Mailbox, ReversePath};
use crate::smtp::auth::{Credentials, Exchange, Step};
use crate::smtp::command::{self, BadCommand, Command, MailParameters, Recipient, is_http};
use crate::smtp::dsn_options;
use crate::smtp::reply::Reply;
use crate::smtp::xclient::{self, XclientAttributes};

/// Errors after which the session is ended with 421.
pub const ERRORS_MAX: u32 = 20;
/// Chunks that may be on their way when one is refused: no client has so many of them under way without an answer.
const CHUNKS_ON_THEIR_WAY: u64 = 1000;
/// A chunk counts once more for each so many octets.
const CHUNK_OCTETS: u64 = 64 << 10;
/// Commands that bring no mail, between two messages; each beyond counts as an error.
const IDLE_COMMANDS_MAX: u32 = 100;

/// Octets that more than a hundred recipients of somebody who may not relay take in one transaction; others come in another one. Thousands may be open at
/// a time.
const RECIPIENT_BYTES_OF_STRANGERS: usize = 24 << 10;
/// The same of fewer (RFC 5321 §4.5.3.1.8 has room for a hundred): their addresses are longer than any that people have.
const RECIPIENT_BYTES_OF_FEW: usize = 48 << 10;
/// What a recipient takes beside its address.
const RECIPIENT_BYTES_BESIDE: usize = 128;

/// What does not change during a session.
#[derive(Clone, Debug)]
pub struct Settings {
    /// Our name.
    pub hostname: String,
    /// What greetings end with: the same for all nodes of a cluster, by which it knows itself.
    pub mark: String,
    /// Where `<Postmaster>` goes.
    pub postmaster: Mailbox,
    /// Largest message, octets.
    pub message_bytes_max: u64,
    /// Whether STARTTLS is offered.
    pub starttls: bool,
    /// Whether mail is taken only within TLS.
    pub require_tls: bool,
    /// Whether clients may log in (RFC 4954), within TLS. Then mail is taken from those that did, and from who may send anywhere without.
    pub logins: bool,
}

/// What the edge knows when a line comes in.
pub trait SessionPolicy {
    /// Whether the client may say for whom it speaks (XCLIENT, XFORWARD).
    fn may_use_xclient(&self) -> bool;
    /// Whether the client is of a network that may send anywhere.
    fn may_relay(&self) -> bool;
    /// By what right a recipient is taken, if it is.
    fn recipient(
        &self,
        sender: &ReversePath,
        mailbox: &Mailbox,
        may_relay: bool,
    ) -> Result<RelayRight, RejectReason>;
    /// Whether a route leads the mail of a domain to somebody, be it the one for any domain.
    fn has_route(&self, domain: &str) -> bool;
    /// Why no mail is taken now, if so: said at MAIL.
    fn not_accepting(&self) -> Option<Reply>;
    /// Whether what DSN and SMTPUTF8 bring is kept with a message: not while a member of the cluster may not know it.
    fn keeps_extensions(&self) -> bool;
}

/// A recipient that was taken.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct AcceptedRecipient {
    /// The address.
    pub mailbox: Mailbox,
    /// By what right it was taken.
    pub right: RelayRight,
    /// What the sender asked for it.
    pub dsn: dsn_options::DsnRecipientOptions,
}

/// A transaction that is ready for its data.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Transaction {
    /// The name in EHLO or HELO, and whether it was EHLO.
    pub helo: (String, bool),
    /// Where it comes from.
    pub sender: ReversePath,
    /// Whom it is for.
    pub recipients: Vec<AcceptedRecipient>,
    /// What was said of it at MAIL.
    pub with: MailParameters,
    /// Who sends it, if the client has logged in.
    pub user: Option<String>,
    /// From whom the client has it, if it said so.
    pub forwarded_for: Option<IpAddr>,
}

/// What the edge has to do, in this order: send the reply, then this.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Action {
    /// Nothing more.
    Continue,
    /// Read message data until its end, then ask the intake.
    Data(Transaction),
    /// Before the reply: read a chunk. What the edge has to say instead of it counts, and after a refusal [`Session::chunk_refused`].
    Chunk {
        /// Of the first one: what it is for.
        transaction: Option<Transaction>,
        /// Its length.
        octets: u64,
        /// Whether the message ends with it: the intake is asked then.
        last: bool,
    },
    /// Before the reply: read and forget so many octets.
    Discard(u64),
    /// Before the reply: look whether there is such a user. If so [`Session::log_in`], and else the edge says so instead.
    LogIn(Credentials),
    /// The client speaks for this one from now on: it is as if that had connected.
    ApplyXclient(XclientAttributes),
    /// Forget what was read beyond this line and shake hands (RFC 3207 §4.2).
    StartTls,
    /// Close the connection.
    Close,
}

#[derive(Clone, PartialEq, Eq, Debug)]
enum State {
    Connected,
    Greeted {
        helo: (String, bool),
    },
    Mail {
        helo: (String, bool),
        sender: ReversePath,
        recipients: Vec<AcceptedRecipient>,
        /// Octets of their addresses and of what was asked for them.
        recipient_bytes: usize,
        refused: Option<RejectReason>,
        with: MailParameters,
    },
    Chunks {
        helo: (String, bool),
        sender: ReversePath,
    },
}

/// A session.
#[derive(Clone, Debug)]
pub struct Session {
    settings: std::sync::Arc<Settings>,
    state: State,
    tls: bool,
    /// Who has logged in.
    user: Option<String>,
    /// From whom the client has what it sends, if it said so.
    forwarded_for: Option<IpAddr>,
    /// What the client is asked: its next line is the answer, and no command.
    exchange: Option<Exchange>,
    errors: u32,
    /// Commands since the last message that bring none, and recipients that were named in vain: refused for now, or once more.
    idle: u32,
    rejected_recipients: usize,
    /// Why a message was not taken, if that is for now: the same is said to what was sent along with it.
    turned_away: Option<Reply>,
    /// What may still be on its way of a message whose transaction is over: chunks, of which a long one counts as several.
    chunks_in_flight: u64,
}

/// RFC 3207 §4.
fn has_to_encrypt() -> Reply {
    Reply::new(530, "5.7.0", "Must issue a STARTTLS command first")
}

impl Session {
    /// A session at its beginning, and the greeting.
    pub fn new(settings: std::sync::Arc<Settings>, tls: bool) -> (Session, Reply) {
        let session = Session {
            settings,
            state: State::Connected,
            tls,
            user: None,
            forwarded_for: None,
            exchange: None,
            errors: 0,
            idle: 0,
            rejected_recipients: 0,
            turned_away: None,
            chunks_in_flight: 0,
        };
        let greeting = session.greeting();
        (session, greeting)
    }

    fn greeting(&self) -> Reply {
        Reply::plain(220, vec![format!("{} ESMTP {}", self.settings.hostname, self.settings.mark)])
    }

    /// The same connection after a TLS handshake: everything said before is forgotten (RFC 3207 §4.2).
    pub fn encrypted(self) -> Session {
        Session { state: State::Connected, tls: true, user: None, forwarded_for: None, ..self }
    }

    /// The client is this user.
    pub fn log_in(&mut self, name: String) {
        self.user = Some(name);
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
            State::Connected => "",
            State::Greeted { helo } | State::Mail { helo, .. } | State::Chunks { helo, .. } => &helo.0,
        }
    }

    /// The reverse-path of the transaction, for the log.
    pub fn sender(&self) -> ReversePath {
        match &self.state {
            State::Mail { sender, .. } | State::Chunks { sender, .. } => sender.clone(),
            _ => ReversePath(None),
        }
    }

    /// Counts an error in message data.
    pub fn note_error(&mut self) {
        self.errors += 1;
    }

    /// It has brought a message: what went wrong before is forgotten.
    pub fn reset_errors(&mut self) {
        self.errors = 0;
    }

    /// How often it was refused something for good.
    pub fn errors(&self) -> u32 {
        self.errors
    }

    /// Whether a message has begun, with MAIL.
    pub fn is_within_message(&self) -> bool {
        matches!(self.state, State::Mail { .. } | State::Chunks { .. })
    }

    /// Whether a message comes in chunks, and its last one has not come.
    pub fn expects_chunks(&self) -> bool {
        matches!(self.state, State::Chunks { .. })
    }

    /// This was said to a chunk that was refused, and the transaction is over with it.
    pub fn chunk_refused(&mut self, said: Option<&Reply>) {
        if let State::Chunks { helo, .. } = &self.state {
            self.state = State::Greeted { helo: helo.clone() };
            self.remember_rejection(said);
        }
    }

    /// This ended a message of which more may be on its way. That hears the same if it is for now, since a client may look at the last reply alone; else it is
    /// 503.
    fn remember_rejection(&mut self, said: Option<&Reply>) {
        self.chunks_in_flight = CHUNKS_ON_THEIR_WAY;
        self.turned_away = said.filter(|said| said.code() < 500).cloned();
    }

    fn recipients(&self) -> usize {
        if let State::Mail { recipients, .. } = &self.state { recipients.len() } else { 0 }
    }

    fn is_without_utf8(&self) -> bool {
        matches!(&self.state, State::Mail { with, .. } if !with.utf8)
    }

    /// Answers a command line without its CR LF.
    pub fn line(&mut self, line: &[u8], world: &dyn SessionPolicy) -> (Reply, Action) {
        if let Some(exchange) = self.exchange.take() {
            let (reply, action) = self.take_answer(exchange, line);
            return self.count_error(reply, action, false);
        }
        let parsed = command::parse(line);
        let is_of_the_gone = match &parsed {
            Ok(Command::Rcpt(..)) => true,
            // It went along with their names.
            Ok(Command::Data) => matches!(&self.state, State::Mail { refused: Some(_), .. }),
            _ => false,
        };
        let is_free = is_of_the_gone && (self.user.is_some() || world.may_relay());
        let (reply, action) = match parsed {
            Err(bad) if may_begin_a_chunk(line) || is_http(line) => {
                (if self.must_encrypt() { has_to_encrypt() } else { refusal(bad) }, Action::Close)
            }
            parsed if self.must_encrypt() && !may_be_in_the_clear(line) => match parsed {
                Ok(Command::Bdat { octets, .. }) => (has_to_encrypt(), Action::Discard(octets)),
                _ => (has_to_encrypt(), Action::Continue),
            },
            // RFC 6531 §3.4: without SMTPUTF8 there is nothing beyond ASCII, in a domain and a parameter neither.
            Ok(Command::Rcpt(..)) if !line.is_ascii() && self.is_without_utf8() => {
                (refusal(BadCommand::Address(BadAddress::NotAscii)), Action::Continue)
            }
            Ok(command) => self.command(command, world),
            Err(_) if is_greeting(line) => (no_greeting(), Action::Continue),
            Err(bad) => (refusal(bad), Action::Continue),
        };
        self.count_error(reply, action, is_free)
    }

    /// Answers a line that was too long, and ended by CR LF. After one that may be BDAT, what is a command cannot be told from what is a chunk.
    pub fn long_line(&mut self, line: &[u8]) -> (Reply, Action) {
        self.exchange = None;
        let action = if may_begin_a_chunk(line) { Action::Close } else { Action::Continue };
        let reply = Reply::new(500, "5.5.2", "Error: line too long");
        self.count_error(if self.must_encrypt() { has_to_encrypt() } else { reply }, action, false)
    }

    /// Answers a line that LF alone ended. What follows it is perhaps no command to whoever passed it on (RFC 5321 §2.3.8).
    pub fn bare_line(&mut self) -> (Reply, Action) {
        let reply = Reply::new(500, "5.5.2", "Error: a line must end with CR LF");
        self.count_error(if self.must_encrypt() { has_to_encrypt() } else { reply }, Action::Close, false)
    }

    /// Counts errors; one that is free is none, as of a list's server that names many who are gone.
    fn count_error(&mut self, reply: Reply, action: Action, is_free: bool) -> (Reply, Action) {
        // Chunks that were on their way when one was refused are no new errors.
        let is_on_its_way = match action {
            Action::Discard(octets) => {
                let before = self.chunks_in_flight;
                self.chunks_in_flight = before.saturating_sub(1 + octets / CHUNK_OCTETS);
                Some(before > 0)
            }
            _ => None,
        };
        if is_on_its_way.map_or(reply.code() >= 500 && !is_free, |is_on_its_way| !is_on_its_way) {
            self.errors += 1;
        }
        if self.errors > ERRORS_MAX && action != Action::Close {
            let text = format!("{} Error: too many errors", self.settings.hostname);
            return (Reply::new(421, "4.7.0", &text), Action::Close);
        }
        (reply, action)
    }

    fn command(&mut self, command: Command, world: &dyn SessionPolicy) -> (Reply, Action) {
        let simple = |code, enhanced, text: &str| (Reply::new(code, enhanced, text), Action::Continue);
        let turned_away = self.turned_away.clone();
        let out_of_order = || match turned_away.clone() {
            Some(reply) => (reply, Action::Continue),
            None => simple(503, "5.5.1", "Error: bad sequence of commands"),
        };
        let brings_mail = match command {
            Command::Bdat { octets, .. } => octets > 0,
            Command::Mail(..) | Command::Rcpt(..) | Command::Data => true,
            _ => false,
        };
        if !brings_mail {
            self.idle += 1;
            self.errors += u32::from(self.idle > IDLE_COMMANDS_MAX);
        }
        if !matches!(command, Command::Rcpt(..) | Command::Data | Command::Bdat { .. } | Command::Noop) {
            (self.turned_away, self.chunks_in_flight) = (None, 0);
        }
        match command {
            Command::Ehlo(name) => {
                self.forwarded_for = None;
                self.state = State::Greeted { helo: (name, true) };
                (Reply::plain(250, self.extensions(world)), Action::Continue)
            }
            Command::Helo(name) => {
                self.forwarded_for = None;
                self.state = State::Greeted { helo: (name, false) };
                (Reply::plain(250, vec![self.settings.hostname.clone()]), Action::Continue)
            }
            Command::Mail(from, with) => self.mail(from, with, world),
            Command::Rcpt(recipient, dsn) => {
                let before = self.recipients();
                let said = self.rcpt(recipient, dsn, world);
                // A list's server may name a thousand more than there is room for.
                let weight = if said.0.code() == 452 { 1 } else { 10 };
                self.rejected_recipients += weight * usize::from(self.recipients() == before);
                self.errors += u32::from(self.rejected_recipients > 10 * RECIPIENTS_MAX);
                said
            }
            Command::Data => match std::mem::replace(&mut self.state, State::Connected) {
                State::Mail { helo, sender, recipients, with, .. } if !recipients.is_empty() => {
                    self.state = State::Greeted { helo: helo.clone() };
                    let go = Reply::plain(354, vec!["End data with <CR><LF>.<CR><LF>".into()]);
                    (go, Action::Data(self.transaction(helo, sender, recipients, with)))
                }
                State::Mail { refused: Some(why), helo, .. } => {
                    self.state = State::Greeted { helo };
                    (no_valid_recipients(&why), Action::Continue)
                }
                state => {
                    self.state = state;
                    out_of_order()
                }
            },
            Command::Bdat { octets, last } => self.bdat(octets, last),
            Command::Rset => {
                self.forwarded_for = None;
                if let State::Mail { helo, .. } | State::Chunks { helo, .. } = &self.state {
                    self.state = State::Greeted { helo: helo.clone() };
                }
                simple(250, "2.0.0", "Ok")
            }
            Command::Noop => simple(250, "2.0.0", "Ok"),
            Command::Xclient(_) | Command::Xforward(_) if !world.may_use_xclient() => {
                simple(550, "5.7.0", "Error: insufficient authorization")
            }
            Command::Xclient(_) | Command::Xforward(_)
                if matches!(self.state, State::Mail { .. } | State::Chunks { .. }) =>
            {
                out_of_order()
            }
            Command::Xclient(original) => {
                (self.state, self.user, self.forwarded_for) =
                    (State::Connected, original.login.clone(), None);
                (self.greeting(), Action::ApplyXclient(original))
            }
            Command::Xforward(original) => {
                // It may come in several commands.
                self.forwarded_for = original.address.unwrap_or(self.forwarded_for);
                simple(250, "2.0.0", "Ok")
            }
            Command::Auth(..) if !self.settings.logins => {
                simple(503, "5.5.1", "Error: authentication not enabled")
            }
            Command::Auth(..) if !self.tls => simple(538, "5.7.11", "Encryption required"),
            Command::Auth(mechanism, answer) => match (&self.state, Exchange::of(&mechanism)) {
                (State::Greeted { .. }, Some(exchange)) if self.user.is_none() => match answer {
                    Some(answer) => self.take_answer(exchange, answer.as_bytes()),
                    None => self.ask(exchange),
                },
                (State::Greeted { .. }, None) => simple(504, "5.5.4", "Error: mechanism not known"),
                _ => out_of_order(),
            },
            Command::Help => simple(214, "2.0.0", "See RFC 5321"),
            Command::Vrfy => simple(252, "2.0.0", "Send some mail, and it will be tried"),
            Command::Expn => simple(502, "5.5.1", "Error: command not implemented"),
            Command::Quit => (Reply::new(221, "2.0.0", "Bye"), Action::Close),
            Command::StartTls => match &self.state {
                State::Greeted { .. } if self.tls => simple(503, "5.5.1", "Error: TLS already active"),
                State::Greeted { .. } if self.settings.starttls => {
                    (Reply::new(220, "2.0.0", "Ready to start TLS"), Action::StartTls)
                }
                State::Greeted { .. } => simple(454, "4.7.0", "TLS not available"),
                _ => out_of_order(),
            },
        }
    }

    fn transaction(
        &mut self,
        helo: (String, bool),
        sender: ReversePath,
        recipients: Vec<AcceptedRecipient>,
        with: MailParameters,
    ) -> Transaction {
        (self.idle, self.rejected_recipients) = (0, 0);
        let (user, forwarded_for) = (self.user.clone(), self.forwarded_for.take());
        Transaction { helo, sender, recipients, with, user, forwarded_for }
    }

    fn ask(&mut self, exchange: Exchange) -> (Reply, Action) {
        let challenge = exchange.challenge();
        self.exchange = Some(exchange);
        (Reply::plain(334, vec![challenge]), Action::Continue)
    }

    fn take_answer(&mut self, exchange: Exchange, line: &[u8]) -> (Reply, Action) {
        match exchange.answer(line) {
            Step::Ask(next) => self.ask(next),
            Step::Done(credentials) => {
                (Reply::new(235, "2.7.0", "Authentication successful"), Action::LogIn(credentials))
            }
            Step::Bad(why) => (Reply::new(501, "5.5.2", why), Action::Continue),
        }
    }

    fn bdat(&mut self, octets: u64, last: bool) -> (Reply, Action) {
        let (helo, sender, transaction) = match std::mem::replace(&mut self.state, State::Connected) {
            State::Mail { helo, sender, recipients, with, .. } if !recipients.is_empty() => {
                let (to, from) = (helo.clone(), sender.clone());
                (to, from, Some(self.transaction(helo, sender, recipients, with)))
            }
            State::Chunks { helo, sender } => (helo, sender, None),
            State::Mail { refused: Some(why), helo, .. } => {
                let reply = no_valid_recipients(&why);
                self.state = State::Greeted { helo };
                self.remember_rejection(Some(&reply));
                return (reply, Action::Discard(octets));
            }
            state => {
                self.state = state;
                let reply = Reply::new(503, "5.5.1", "Error: bad sequence of commands");
                return (self.turned_away.clone().unwrap_or(reply), Action::Discard(octets));
            }
        };
        self.state = if last { State::Greeted { helo } } else { State::Chunks { helo, sender } };
        let reply = Reply::new(250, "2.0.0", &format!("Ok: {octets} octets"));
        (reply, Action::Chunk { transaction, octets, last })
    }

    fn extensions(&self, world: &dyn SessionPolicy) -> Vec<String> {
        let mut lines = vec![self.settings.hostname.clone()];
        if !self.must_encrypt() {
            lines.push("PIPELINING".into()); // there is nothing to pipeline before STARTTLS
        }
        lines.push(format!("SIZE {}", self.settings.message_bytes_max));
        if self.settings.starttls && !self.tls {
            lines.push("STARTTLS".into());
        }
        lines.extend(["ENHANCEDSTATUSCODES".into(), "8BITMIME".into(), "CHUNKING".into()]);
        if world.may_use_xclient() && !self.must_encrypt() {
            lines.extend([xclient::XCLIENT.into(), xclient::XFORWARD.into()]);
        }
        if self.settings.logins && self.is_encrypted() {
            lines.push("AUTH PLAIN LOGIN".into());
        }
        if world.keeps_extensions() {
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
        world: &dyn SessionPolicy,
    ) -> (Reply, Action) {
        let State::Greeted { helo } = &self.state else {
            return (Reply::new(503, "5.5.1", "Error: bad sequence of commands"), Action::Continue);
        };
        if self.settings.logins && self.user.is_none() && !world.may_relay() {
            return (Reply::new(530, "5.7.0", "Authentication required"), Action::Continue);
        }
        if with.auth && !self.settings.logins {
            return (not_offered("AUTH"), Action::Continue);
        }
        if (with.utf8 || !with.dsn.is_empty()) && !world.keeps_extensions() {
            return (not_offered("SMTPUTF8, RET and ENVID"), Action::Continue);
        }
        if with.require_tls && !(self.is_encrypted() && world.keeps_extensions()) {
            return (not_offered("REQUIRETLS"), Action::Continue);
        }
        if with.size.is_some_and(|size| size > self.settings.message_bytes_max) {
            return (Reply::new(552, "5.3.4", "Error: message too big"), Action::Continue);
        }
        if let Some(reply) = world.not_accepting() {
            self.remember_rejection(Some(&reply));
            return (reply, Action::Continue);
        }
        self.state = State::Mail {
            helo: helo.clone(),
            sender,
            recipients: Vec::new(),
            recipient_bytes: 0,
            refused: None,
            with,
        };
        (Reply::new(250, "2.1.0", "Ok"), Action::Continue)
    }

    fn rcpt(
        &mut self,
        recipient: Recipient,
        dsn: dsn_options::DsnRecipientOptions,
        world: &dyn SessionPolicy,
    ) -> (Reply, Action) {
        let may_relay = self.user.is_some() || world.may_relay();
        let State::Mail { sender, recipients, recipient_bytes, refused, .. } = &mut self.state else {
            let reply = Reply::new(503, "5.5.1", "Error: need MAIL command");
            return (self.turned_away.clone().unwrap_or(reply), Action::Continue);
        };
        if !dsn.is_empty() && !world.keeps_extensions() {
            return (not_offered("NOTIFY and ORCPT"), Action::Continue);
        }
        let taken = *recipient_bytes + recipients.len() * RECIPIENT_BYTES_BESIDE;
        let most = if recipients.len() < 100 { RECIPIENT_BYTES_OF_FEW } else { RECIPIENT_BYTES_OF_STRANGERS };
        let is_much = !may_relay && taken >= most;
        if recipients.len() >= RECIPIENTS_MAX || *recipient_bytes >= RECIPIENT_BYTES_MAX || is_much {
            return (Reply::new(452, "4.5.3", "Error: too many recipients"), Action::Continue);
        }
        let (mailbox, right) = match recipient {
            Recipient::Postmaster => {
                let mailbox = self.settings.postmaster.clone();
                // Mail for our own name comes back to us, unless a route leads it to somebody: its sender, who may be made up, would be told.
                let is_own = mailbox.domain().eq_ignore_ascii_case(&self.settings.hostname);
                if is_own && !world.has_route(mailbox.domain()) {
                    *refused = Some(RejectReason::RoutesIncomplete);
                    let text = "Error: no way is known to the postmaster yet, try again later";
                    return (Reply::new(451, "4.3.5", text), Action::Continue);
                }
                (mailbox, RelayRight::Anywhere)
            }
            Recipient::Mailbox(mailbox) => match world.recipient(sender, &mailbox, may_relay) {
                Ok(right) => (mailbox, right),
                Err(why) => {
                    // One that may be taken later is enough for a sender to come again.
                    if !refused.as_ref().is_some_and(RejectReason::is_temporary) {
                        *refused = Some(why.clone());
                    }
                    return (to_recipient(why, &mailbox), Action::Continue);
                }
            },
        };
        // One that is named twice gets one copy, and what was asked for it first counts.
        if recipients.iter().all(|known| known.mailbox != mailbox) {
            let orcpt = dsn.orcpt.as_ref().map_or(0, String::len);
            *recipient_bytes += mailbox.local().len() + mailbox.domain().len() + orcpt;
            recipients.push(AcceptedRecipient { mailbox, right, dsn });
        }
        (Reply::new(250, "2.1.5", "Ok"), Action::Continue)
    }
}

/// Whether octets may follow this line that are no command.
fn may_begin_a_chunk(line: &[u8]) -> bool {
    line.get(..4).is_some_and(|verb| verb.eq_ignore_ascii_case(b"BDAT"))
}

fn is_greeting(line: &[u8]) -> bool {
    let verb = line.get(..4).unwrap_or_default();
    ["EHLO", "HELO"].iter().any(|greeting| verb.eq_ignore_ascii_case(greeting.as_bytes()))
}

/// Commands that are answered where TLS is required and has not begun (RFC 3207 §4): no others are, malformed and unknown ones included.
fn may_be_in_the_clear(line: &[u8]) -> bool {
    let verb = line.split(|octet| *octet == b' ').next().unwrap_or_default();
    ["EHLO", "NOOP", "STARTTLS", "QUIT"].iter().any(|allowed| verb.eq_ignore_ascii_case(allowed.as_bytes()))
}

#[cfg(test)]
pub(crate) mod tests;
