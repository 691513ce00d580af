//! One client's connection: reads lines and data, asks the session what to answer, and does what it says.
//!
//! Bounded: a line, 256 KiB of a message's octets beside what is being replicated, the time a client may be silent. A client
//! that dies before the reply to its data leaves nothing queued; its pieces are withdrawn.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::sync::watch;
use tokio::time::timeout;
use tokio_rustls::TlsAcceptor;
use tracing::Instrument;

use super::client::{Client, POLL_INTERVAL};
use super::intake::{AcceptOutcome, Intake, reply};
use super::limits::admission::AdmissionState;
use super::limits::client_rates::ClientRates;
use super::limits::rate_limiter::Throttle;
use super::listener::{self, SessionLimits};
use super::message_reader::{IncomingMessage, ReadOutcome};
use super::policy::client_policy::ClientPolicy;
use super::policy::dnsbl::Dnsbl;
use super::policy::greylist::Greylist;
use super::policy::recipient_policy::{Network, RelayRight};
use super::policy::users::Users;
use super::session::{AcceptedRecipient, Action, ERRORS_MAX, Session, Settings, Transaction};
use super::trace::MessageHeader;
use crate::clock;
use crate::config::OutboundTls;
use crate::maillog::{MailLog, Service, address_for_log, sanitize};
use crate::queue::feature_level;
use crate::queue::message::{Envelope, Extensions, Recipient, TlsRequest};
use crate::smtp::address::split_path;
use crate::smtp::auth::Credentials;
use crate::smtp::line::{self, Line};
use crate::smtp::reply::Reply;

/// A client has so many times the time that it may be silent to come to its next message.
const TIMEOUTS_PER_MESSAGE: u32 = 12;

/// The longest that strangers may be silent while sessions or memory run short.
const IDLE_MAX_UNDER_LOAD: Duration = Duration::from_secs(10);

/// Who is in the middle of a message may end it within this time when nobody is let in any more.
const DRAIN_MESSAGE_MAX: Duration = Duration::from_secs(10);

/// Who goes on with a message while a node is drained may do so for so long; less than `node drain` waits for.
const DRAIN_TOTAL_MAX: Duration = Duration::from_secs(100);

/// Behind a message whose reply is so recent more may be on its way.
const PIPELINE_GRACE: Duration = Duration::from_secs(5);

/// A wrong password is answered after this time.
const AFTER_WRONG_PASSWORD: Duration = Duration::from_secs(1);

/// What all sessions of a listener share.
pub struct ListenerContext {
    /// The session's settings.
    pub settings: Arc<Settings>,
    /// The same for clients that send mail within TLS or not at all, and who they are.
    pub strict: Arc<Settings>,
    /// See `strict`.
    pub tls_networks: Vec<Network>,
    /// Networks that may relay.
    pub relay_networks: Vec<Network>,
    /// Load balancers, whose connections begin with a PROXY header.
    pub proxy_from: Vec<Network>,
    /// Filters and proxies, which may say for whom they speak.
    pub xclient_from: Vec<Network>,
    /// Who may log in, if anybody may.
    pub users: Option<Users>,
    /// Clients that may send anywhere, by SHA-256 of their keys.
    pub client_keys: Vec<[u8; 32]>,
    /// For STARTTLS, if there is a certificate.
    pub tls: Option<TlsAcceptor>,
    /// Whether TLS begins with the first octet.
    pub implicit_tls: bool,
    /// How what comes in uses TLS on its way out.
    pub outbound_tls: OutboundTls,
    /// Where messages go.
    pub intake: Arc<Intake>,
    /// How many sessions there may be, over all listeners of the node.
    pub limits: Arc<SessionLimits>,
    /// The log.
    pub log: Arc<MailLog>,
    /// How long a client may be silent.
    pub idle_timeout: Duration,
    /// How long strangers wait for the greeting.
    pub greet_pause: Duration,
    /// What clients of one network may do how often.
    pub paces: ClientRates,
    /// With so many messages in the queue strangers bring no more: one of them could fill it through a customer who is away.
    pub strangers_messages_max: usize,
    /// Who is asked about strangers, if anybody is.
    pub block_lists: Option<Arc<Dnsbl>>,
    /// Who puts strangers off, and for how long.
    pub greylist: (Arc<Greylist>, Duration),
    /// Clients that are no strangers to these, and are greeted at once.
    pub exempt_networks: Vec<Network>,
    /// Whether clients are let in.
    pub entry: watch::Receiver<AdmissionState>,
}

impl ListenerContext {
    /// The settings of the session with whoever connects from this address.
    pub(crate) fn settings_for(&self, client: IpAddr, is_named: bool) -> &Arc<Settings> {
        let is_strict = self.tls_networks.iter().any(|network| network.contains(client));
        if is_strict && is_named { &self.strict } else { &self.settings }
    }

    /// The address under which it counts how often a client does something; none for who may relay, for load balancers and filters.
    pub(crate) fn rate_limit_key(&self, client: IpAddr, is_named: bool) -> Option<IpAddr> {
        let may_relay = self.relay_networks.iter().any(|network| network.contains(client));
        let is_free = !is_named || may_relay || self.is_filter(client);
        (!is_free).then_some(client)
    }

    /// Whether a filter or a proxy has this address, which may say for whom it speaks.
    pub(crate) fn is_filter(&self, client: IpAddr) -> bool {
        self.xclient_from.iter().any(|network| network.contains(client))
    }

    /// Whether a client is one of whom nothing is known, and of whom something can be.
    pub(crate) fn is_untrusted(&self, client: IpAddr, is_named: bool) -> bool {
        let is_exempt = self.exempt_networks.iter().any(|network| network.contains(client));
        !is_exempt && self.rate_limit_key(client, is_named).is_some()
    }

    /// How long a client may be silent, and how slow.
    pub(crate) fn patience(&self, client: &Client) -> IdleLimit {
        let is_short = self.intake.memory().is_short() || self.intake.unfinished().is_crowded();
        let is_crowded = self.limits.is_crowded() || is_short;
        match is_crowded && client.is_stranger(self) {
            true => IdleLimit { silence: self.idle_timeout.min(IDLE_MAX_UNDER_LOAD), is_short: true },
            false => IdleLimit { silence: self.idle_timeout, is_short: false },
        }
    }

    /// Octets that are read of what was refused, so that the client hears why. One that sends more is let go.
    pub(crate) fn refused_bytes_max(&self) -> u64 {
        self.settings.message_bytes_max.saturating_mul(4)
    }

    /// Whether the cluster keeps what senders use extensions for.
    pub(crate) fn keeps_extensions(&self) -> bool {
        self.intake.queue().level() >= feature_level::EXTENSIONS
    }
}

/// What is borne of a client.
#[derive(Clone, Copy, Debug)]
pub(crate) struct IdleLimit {
    /// It may be silent for so long.
    pub(crate) silence: Duration,
    /// Whether others wait for what it has: it has to send faster then.
    pub(crate) is_short: bool,
}

/// What a client hears that does too much of something.
pub(crate) fn too_many_reply(shared: &ListenerContext, what: &str) -> Reply {
    Reply::new(421, "4.7.0", &format!("{} Error: too many {what}", shared.settings.hostname))
}

/// How long a client may still take for a message since nobody is let in any more, of which it last sent something then.
pub(crate) fn drain_time_left(entry: AdmissionState, closed_since: Instant, heard: Instant) -> Duration {
    let since = |then: Instant| clock::now().saturating_duration_since(then);
    match entry.is_drained() {
        true => {
            let silence = DRAIN_MESSAGE_MAX.saturating_sub(since(closed_since.max(heard)));
            silence.min(DRAIN_TOTAL_MAX.saturating_sub(since(closed_since)))
        }
        false => DRAIN_MESSAGE_MAX.saturating_sub(since(closed_since)),
    }
}

/// What clients hear that are let in no more (RFC 5321 §3.8).
pub(crate) fn shutting_down_reply(shared: &ListenerContext) -> Reply {
    let text = format!("{} Service not available, closing transmission channel", shared.settings.hostname);
    Reply::new(421, "4.3.2", &text)
}

/// Why a connection ended, for the debug log; none of it is an error of ours.
pub(crate) type SessionResult = Result<(), String>;

/// Serves one client to the end. `is_named` is false for a load balancer that speaks for nobody: its own address gives it no rights.
pub async fn serve(
    shared: Arc<ListenerContext>,
    stream: holdfast_cluster::net::Stream,
    peer: SocketAddr,
    is_named: bool,
    number: u64,
) {
    let who = format!("unknown[{}]", peer.ip());
    shared.log.line(number, Service::Smtpd, format!("connect from {who}"));
    if let Err(e) = stream.set_nodelay() {
        tracing::debug!(error = %e, "TCP_NODELAY");
    }
    let client = Client::new(&shared, stream, peer, is_named, number);
    match run_session(&shared, client).await {
        Ok(()) => {}
        Err(why) => {
            tracing::debug!(%peer, why, "session ended");
            shared.log.line(number, Service::Smtpd, format!("lost connection from {who}"));
        }
    }
    shared.log.line(number, Service::Smtpd, format!("disconnect from {who}"));
}

async fn run_session(shared: &ListenerContext, mut client: Client) -> SessionResult {
    let acceptor = shared.tls.as_ref();
    if shared.implicit_tls {
        client = client.encrypt(shared, acceptor.ok_or("no certificate")?).await?;
    }
    if client.is_early_talker(shared).await? {
        return Ok(());
    }
    let (mut session, greeting) = Session::new(client.settings.clone(), shared.implicit_tls);
    client.send(&[greeting]).await?;
    let mut entry = shared.entry.clone();
    let mut replies = Vec::new();
    let mut message: Option<(IncomingMessage, Transaction)> = None;
    // Refusals for good of which its pace was told.
    let mut errors = 0;
    // Since when a line is waited for, and a message.
    let mut waits: Option<Instant> = None;
    let mut last_message = clock::now();
    // One that comes in chunks has an end of its own.
    let mut last_chunk = last_message;
    // Whether it has named too many recipients in this transaction.
    let mut has_more = false;
    // Since when nobody is let in.
    let mut closed_since: Option<Instant> = None;
    // Of a client for whom a filter speaks; the filter has none.
    let mut seat;
    loop {
        client.is_user = session.has_user();
        let patience = shared.patience(&client);
        let silence_max = patience.silence;
        let is_slow = message.as_ref().is_some_and(|(incoming, _)| incoming.is_too_slow(patience));
        let line = match line::take(&mut client.buffer) {
            _ if is_slow => return Err(client.time_out(shared, "chunks come too slowly").await),
            Some(line) => {
                waits = None;
                line
            }
            None => {
                // Replies to pipelined commands go out together (RFC 2920 §3.2).
                client.send(&std::mem::take(&mut replies)).await?;
                let now = clock::now();
                let since = |then: Instant| now.saturating_duration_since(then);
                let to_line = silence_max.saturating_sub(since(*waits.get_or_insert(now)));
                let to_message = match message {
                    Some(_) => Duration::MAX,
                    None => (silence_max * TIMEOUTS_PER_MESSAGE).saturating_sub(since(last_message)),
                };
                let is_open = entry.borrow().admits_clients() && entry.has_changed().is_ok();
                closed_since = if is_open { None } else { closed_since.or(Some(now)) };
                let to_finish = match closed_since {
                    Some(then) if session.expects_chunks() => {
                        drain_time_left(*entry.borrow(), then, last_chunk)
                    }
                    Some(then) if session.is_within_message() => {
                        DRAIN_MESSAGE_MAX.saturating_sub(since(then))
                    }
                    Some(_) => Duration::ZERO,
                    None => POLL_INTERVAL,
                };
                if to_finish.is_zero() && since(last_message.max(last_chunk)) < PIPELINE_GRACE {
                    // More may be on its way behind that message: its reply must not be taken back.
                    return client.lingering_close(&[shutting_down_reply(shared)]).await;
                } else if to_finish.is_zero() {
                    return client.close(&[shutting_down_reply(shared)]).await;
                }
                let patience = to_line.min(to_message);
                if patience.is_zero() {
                    return Err(client.time_out(shared, "it was silent").await);
                }
                tokio::select! {
                    biased;
                    () = async { drop(entry.wait_for(|entry| !entry.admits_clients()).await) }, if is_open => {}
                    more = timeout(patience.min(to_finish).min(POLL_INTERVAL), client.fill()) => {
                        more.unwrap_or(Ok(()))?;
                    }
                }
                continue;
            }
        };
        // Before it is carried out: what was taken is told at once.
        match shared.paces.on_command(shared.rate_limit_key(client.peer.ip(), client.address_counts)) {
            Throttle::Free => {}
            Throttle::Slow(pause) => {
                client.send(&std::mem::take(&mut replies)).await?;
                tokio::time::sleep(pause).await;
            }
            Throttle::Reject => {
                return client.end_with(too_many_reply(shared, "commands"), replies, shared).await;
            }
        }
        let (reply, action) = match &line {
            Line::Whole(line) => {
                if session.is_within_message() {
                    client.prepare_first_rcpt(shared, line).await;
                }
                let Client {
                    peer,
                    address_counts: is_named,
                    has_listed_key: is_known,
                    speaks_for_others,
                    ..
                } = client;
                let blocked = client.dnsbl_reason.clone().flatten();
                session.line(
                    line,
                    &ClientPolicy { shared, peer, is_named, is_known, speaks_for_others, blocked },
                )
            }
            Line::TooLong(line) => session.long_line(line),
            Line::BareLf => session.bare_line(),
        };
        // A client may name a thousand more than there is room for: one line tells of all.
        let is_more = reply.text().starts_with("4.5.3");
        if reply.code() >= 400
            && !(is_more && has_more)
            && let Line::Whole(line) = &line
        {
            log_refused_command(shared, &client, &session, line, &reply);
        }
        has_more = session.is_within_message() && (has_more || is_more);
        if !session.expects_chunks() && !matches!(action, Action::Chunk { .. }) {
            message = None; // what came of it is withdrawn
        }
        let closes = action == Action::Close;
        let is_log_in = matches!(action, Action::LogIn(_));
        let said = match action {
            Action::Continue | Action::Close => Some(reply),
            Action::ApplyXclient(original) => {
                if let Some(address) = original.address {
                    client.address_counts = address.is_some();
                    client.peer = SocketAddr::new(address.unwrap_or(client.peer.ip()), original.port);
                    // Those whose address it does not know are many.
                    seat = address.and_then(|address| listener::acquire_slot(shared, address, true));
                    if let Some(address) = address
                        && (seat.is_none() || !listener::pass_connect_rate(shared, address, true).await)
                    {
                        return client.end_with(too_many_reply(shared, "connections"), replies, shared).await;
                    }
                }
                // Whoever comes through the proxy is not to say so as well, nor has the proxy's rights.
                (client.has_listed_key, client.speaks_for_others, client.is_direct) = (false, false, false);
                client.dnsbl_reason = None;
                Some(reply)
            }
            // Else each of many connections could try a password whenever it likes.
            Action::LogIn(_)
                if shared
                    .paces
                    .has_enough(shared.rate_limit_key(client.peer.ip(), client.address_counts)) =>
            {
                Some(Reply::new(454, "4.7.0", "Temporary authentication failure"))
            }
            Action::LogIn(who) => {
                client.send(&std::mem::take(&mut replies)).await?;
                Some(log_in(shared, (client.peer.ip(), client.number), &mut session, who, reply).await)
            }
            Action::StartTls => {
                replies.push(reply);
                client.send(&std::mem::take(&mut replies)).await?;
                client = client.encrypt(shared, acceptor.ok_or("no certificate")?).await?;
                session = session.encrypted();
                continue;
            }
            Action::Data(_) if client.enforces_greet_pause(shared) && !client.buffer.is_empty() => {
                // The last command of a group is the last that is sent (RFC 2920 §3.1).
                let said = Reply::new(554, "5.5.1", "Error: wait for 354");
                log_refused_command(shared, &client, &session, b"DATA", &said);
                shared.paces.refused(shared.rate_limit_key(client.peer.ip(), client.address_counts));
                replies.push(said);
                return Err(client.reject_and_close(&replies, shared).await);
            }
            Action::Data(transaction) => {
                replies.push(reply);
                client.send(&std::mem::take(&mut replies)).await?;
                let mut incoming = IncomingMessage::data(shared, &client, &transaction);
                let received = incoming.receive(shared, &mut client, true).await?;
                let said = finish_message(shared, &mut client, &transaction, incoming, received).await;
                last_message = clock::now();
                note(&mut session, said)
            }
            Action::Chunk { transaction, octets, last } => {
                match last {
                    // What was said to a message before this one waits for nothing.
                    true => client.send(&std::mem::take(&mut replies)).await?,
                    false => client.flush_before_chunk(octets, &mut replies).await?,
                }
                let begun = transaction.map(|of| (IncomingMessage::chunks(shared, &client, &of), of));
                let (mut incoming, of) = begun.or(message.take()).ok_or("a chunk of no message")?;
                let received = incoming.chunk(shared, &mut client, octets, last).await?;
                last_chunk = clock::now();
                match received {
                    ReadOutcome::Part => {
                        message = Some((incoming, of));
                        Some(reply)
                    }
                    received => {
                        let said = finish_message(shared, &mut client, &of, incoming, received).await;
                        last_message = clock::now();
                        session.chunk_refused(said.as_ref()); // if it was the last one, that is over as well
                        note(&mut session, said)
                    }
                }
            }
            Action::Discard(octets) => {
                client.flush_before_chunk(octets, &mut replies).await?;
                client.discard(octets, shared).await?;
                Some(reply)
            }
        };
        let Some(said) = said else { return Ok(()) }; // nothing can be said: close
        replies.push(said);
        errors = errors.min(session.errors());
        if session.errors() > errors {
            errors = session.errors();
            // Large senders have one network for all their customers, and can be exempt; who guesses passwords cannot.
            let counted = shared.rate_limit_key(client.peer.ip(), client.address_counts);
            let is_counted = is_log_in || shared.is_untrusted(client.peer.ip(), client.address_counts);
            let pace = shared.paces.refused(counted.filter(|_| is_counted));
            if let Throttle::Slow(pause) = pace {
                let last = replies.split_off(replies.len() - 1);
                client.send(&std::mem::replace(&mut replies, last)).await?;
                tokio::time::sleep(pause).await;
            }
            if pace == Throttle::Reject {
                replies.pop(); // who guesses learns nothing more
            }
            if pace == Throttle::Reject || !closes && errors > ERRORS_MAX {
                return client.end_with(too_many_reply(shared, "errors"), replies, shared).await;
            }
        }
        if closes {
            let last = replies.last().map_or(0, Reply::code);
            if last == 221 {
                return client.close(&replies).await;
            }
            if last != 421 {
                // Nobody else closes a connection without a word (RFC 5321 §3.8).
                let text = format!("{} Error: closing connection", shared.settings.hostname);
                replies.push(Reply::new(421, "4.5.2", &text));
            }
            return client.lingering_close(&replies).await;
        }
    }
}

/// Looks whether a client is who it says. What is said to it: `good` if it is.
async fn log_in(
    shared: &ListenerContext,
    (client, number): (IpAddr, u64),
    session: &mut Session,
    who: Credentials,
    good: Reply,
) -> Reply {
    let name = who.name.clone();
    let Some(users) = &shared.users else {
        return Reply::new(454, "4.7.0", "Temporary authentication failure");
    };
    match users.admits(who).await {
        Some(true) => {
            session.log_in(name);
            return good;
        }
        Some(false) => {}
        None => return Reply::new(454, "4.7.0", "Temporary authentication failure"),
    }
    session.note_error();
    let text =
        format!("warning: unknown[{client}]: authentication failed: sasl_username={}", sanitize(&name));
    shared.log.line(number, Service::Smtpd, text);
    tokio::time::sleep(AFTER_WRONG_PASSWORD).await;
    Reply::new(535, "5.7.8", "Error: authentication failed")
}

/// What is said to a message, which counts as an error of the session if it was refused for good, and makes up for earlier ones if it was taken.
fn note(session: &mut Session, said: Option<Reply>) -> Option<Reply> {
    match said.as_ref().map(Reply::code) {
        Some(500..) => session.note_error(),
        Some(250) => session.reset_errors(),
        _ => {}
    }
    said
}

/// Logs that a command was refused which is about mail.
fn log_refused_command(
    shared: &ListenerContext,
    client: &Client,
    session: &Session,
    line: &[u8],
    reply: &Reply,
) {
    let verb: String = line.iter().take_while(|b| b.is_ascii_alphabetic()).map(|b| *b as char).collect();
    let verb = verb.to_ascii_uppercase();
    let is_told = match verb.as_str() {
        "RCPT" | "MAIL" | "DATA" => true,
        "BDAT" => !matches!(reply.code(), 503 | 530),
        _ => false,
    };
    if !is_told {
        return;
    }
    let argument = String::from_utf8_lossy(line);
    let path =
        argument.find('<').and_then(|at| split_path(&argument[at..]).ok()).map_or("", |(path, _)| path);
    let sender = session.sender().to_string();
    let (from, to) = if verb == "MAIL" { (path, "") } else { (sender.as_str(), path) };
    client.log_refusal(shared, &verb, Some(reply), &client.mail_in_log(from, Some(to), session.helo()));
}

/// What travels with a message.
fn envelope(
    shared: &ListenerContext,
    client: &Client,
    transaction: &Transaction,
    header: &MessageHeader,
    eight_bit: bool,
) -> Envelope {
    let taken = &transaction.recipients;
    let asked = taken.iter().enumerate().filter(|(_, taken)| !taken.dsn.is_empty());
    let never_clear = shared.outbound_tls == OutboundTls::Require;
    // Of a message that says both, the parameter counts (RFC 8689 §3).
    let tls = match transaction.with.require_tls {
        true if never_clear => TlsRequest::Strict,
        true => TlsRequest::Required,
        false if never_clear => TlsRequest::Encrypted,
        false if header.waives_tls && shared.keeps_extensions() => TlsRequest::Waived,
        false => TlsRequest::None,
    };
    let extensions = Extensions {
        tls,
        late: Default::default(),
        utf8_header: transaction.with.utf8 && header.is_international,
        dsn: transaction.with.dsn.clone(),
        recipients: asked.map(|(n, taken)| (n as u16, taken.dsn.clone())).collect(),
    };
    let recipient = |taken: &AcceptedRecipient| {
        Recipient::new(taken.mailbox.clone(), taken.right == RelayRight::Anywhere)
    };
    Envelope {
        sender: transaction.sender.clone(),
        recipients: taken.iter().map(recipient).collect(),
        eight_bit,
        arrival_unix_s: clock::unix_s(),
        confidential: client.settings.require_tls
            || shared.implicit_tls
            || transaction.with.require_tls
            || never_clear,
        extensions,
    }
}

/// Has a message accepted that is here, or refused. The reply, or `None` if nothing can be said.
async fn finish_message(
    shared: &ListenerContext,
    client: &mut Client,
    transaction: &Transaction,
    mut incoming: IncomingMessage,
    received: ReadOutcome,
) -> Option<Reply> {
    let of_mail = client.mail_in_log(&transaction.sender.to_string(), None, &transaction.helo.0);
    match received {
        ReadOutcome::Part => None,
        ReadOutcome::Refused(reply) => {
            client.log_refusal(shared, "END-OF-MESSAGE", Some(&reply), &of_mail);
            Some(reply)
        }
        ReadOutcome::Whole { id, body, pieces, size, eight_bit, header } => {
            let envelope = envelope(shared, client, transaction, &header, eight_bit);
            let (count, came) = (envelope.recipients.len(), clock::wall());
            let span = tracing::debug_span!("accept", %id);
            let verdict = shared.intake.accept(id, envelope, size, body, pieces).instrument(span).await;
            if verdict != AcceptOutcome::NoRoom {
                incoming.mark_submitted(); // else its pieces take room, and are withdrawn
            }
            if let AcceptOutcome::Accepted(receipt) = &verdict {
                let join = |label: fn(&holdfast_cluster::Member) -> &str| {
                    let mut labels: Vec<&str> = receipt.nodes().iter().map(|(_, m)| label(m)).collect();
                    labels.dedup();
                    labels.join("+")
                };
                let user =
                    transaction.user.as_ref().map(|name| format!(", sasl_username={}", sanitize(name)));
                let original =
                    transaction.forwarded_for.map(|client| format!(", orig_client=unknown[{client}]"));
                let user = user.unwrap_or_default() + &original.unwrap_or_default();
                let ids: Vec<String> = receipt.nodes().iter().map(|(n, _)| n.to_string()).collect();
                let sender = &transaction.sender;
                let lines = [
                    (Service::Smtpd, format!("{id}: client=unknown[{}]{user}", client.peer.ip())),
                    (Service::Cleanup, format!("{id}: message-id={}", header.message_id)),
                    (
                        Service::Qmgr,
                        format!(
                            "{id}: from=<{}>, size={size}, nrcpt={count} (queue active)",
                            address_for_log(sender)
                        ),
                    ),
                ];
                // The leader may have handed it off by now, and summaries count what comes before that.
                shared.log.write_of(came, client.number, &lines);
                let durable = format!(
                    "{id}: durable, nodes={}, power={}, network={}, index={}",
                    ids.join("+"),
                    join(|m| &m.placement.power),
                    join(|m| &m.placement.network),
                    receipt.index()
                );
                shared.log.line(client.number, Service::Cluster, durable);
            } else {
                client.log_refusal(shared, "END-OF-MESSAGE", reply(&verdict, id).as_ref(), &of_mail);
            }
            reply(&verdict, id)
        }
    }
}
