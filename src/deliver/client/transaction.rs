//! Handing one message to one destination, over a connection that is greeted.
//!
//! Commands are pipelined where that is offered (RFC 2920), and the message goes in chunks (RFC 3030), else behind DATA. The body is read from
//! the log piece by piece, so a large message never stands in memory. Before the final dot, or the last octet, the lease is asked once more;
//! without it the connection is dropped, and the destination has nothing. A crash after the dot and before the settlement is committed is the one case in which the next
//! leader sends the message again (P4).

use std::collections::VecDeque;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use holdfast_cluster::{Bytes, Cluster, FinalDotPermit, LogIndex, ReadError, Term};

use super::connection::{Connection, ConnectionError};
use super::envelope::{EnvelopeCommands, opening};
use super::reply_policy::{ReplyClass, Stage, classify_reply, fate, is_too_many};
use crate::clock;
use crate::config::EightBit;
use crate::deliver::in_flight::{FinalDotGuard, InFlight};
use crate::queue::Message;
use crate::queue::command::{DeliveryStatus, Protocol, RecipientOutcome};
use crate::schedule::Job;
use crate::smtp::data::Encoder;
use crate::smtp::reply::Received;

/// Octets that are gathered before they are sent.
const CHUNK_BYTES: usize = 64 << 10;
/// How long to wait for what a destination has said before it hung up: it is there, or never comes.
const LAST_WORDS: Duration = Duration::from_secs(1);
/// How long to wait for the lease to hold again before the dot.
const LEASE_WAIT: Duration = Duration::from_secs(5);

/// How a transaction ended.
pub(crate) enum TransactionEnd {
    /// Each recipient has an outcome, and the connection is good for the next message.
    Done(Vec<RecipientOutcome>),
    /// Each recipient has an outcome, and the connection is not good any more.
    Lost(Vec<RecipientOutcome>, DisconnectStage),
    /// The message was not tried: it left the queue, or this node may not deliver now.
    NotAttempted,
    /// The connection had seen other messages, and was over before this one began: it has not been tried.
    Stale,
}

/// How a connection broke off.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum DisconnectStage {
    /// Before it took a message's sender.
    Before,
    /// Without a word, with a message that is perhaps the reason.
    Within,
    /// It said so.
    Closing,
}

impl std::fmt::Display for DisconnectStage {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            DisconnectStage::Before => "breaks off before it takes a message",
            DisconnectStage::Within => "broke off within a message",
            DisconnectStage::Closing => "takes no more mail for now",
        })
    }
}

/// What a transaction needs beside its message.
pub(crate) struct TransactionContext<'a> {
    pub(crate) cluster: &'a Cluster,
    pub(crate) term: Term,
    /// How long to wait for the reply to the final dot.
    pub(crate) reply_timeout: Duration,
    /// The same for others.
    pub(crate) patience: Duration,
    pub(crate) eight_bit: EightBit,
    /// Ends of all messages, and this one's once it is under way.
    pub(crate) ends: &'a Arc<InFlight>,
    pub(crate) ending: &'a OnceLock<FinalDotGuard>,
    /// To be told that the host has taken a message's sender: others need not wait for this one.
    pub(crate) takes_mail: &'a (dyn Fn() + Sync),
}

fn outcome(message: &Message, recipient: u16, fate: DeliveryStatus, reply: &str) -> RecipientOutcome {
    RecipientOutcome { id: message.id, recipient, fate, reply: reply.chars().take(500).collect() }
}

/// Hands `message` to those of its recipients that `job` names.
pub(crate) async fn run(
    means: &TransactionContext<'_>,
    c: &mut Connection,
    message: &Message,
    job: &Job,
) -> TransactionEnd {
    let mut outcomes = Vec::new();
    let result = exchange(means, c, message, job, &mut outcomes).await;
    let settled: Vec<u16> = outcomes.iter().map(|o| o.recipient).collect();
    let open = job.recipients.iter().copied().filter(|r| !settled.contains(r));
    match result {
        Ok(()) => {
            c.transactions += 1;
            TransactionEnd::Done(outcomes)
        }
        Err(TransactionError::Stale) => TransactionEnd::Stale,
        Err(TransactionError::NotAttempted) if outcomes.is_empty() => TransactionEnd::NotAttempted,
        Err(TransactionError::NotAttempted) => {
            outcomes.extend(open.map(|r| outcome(message, r, DeliveryStatus::Deferred, "4.3.2 not tried")));
            TransactionEnd::Lost(outcomes, DisconnectStage::Within)
        }
        Err(TransactionError::Closing(reply)) => {
            outcomes.extend(open.map(|r| outcome(message, r, DeliveryStatus::Deferred, &reply)));
            TransactionEnd::Lost(outcomes, DisconnectStage::Closing)
        }
        Err(TransactionError::Broken(why)) => {
            outcomes.extend(open.map(|r| outcome(message, r, DeliveryStatus::Deferred, &why.0)));
            TransactionEnd::Lost(
                outcomes,
                if c.took_mail { DisconnectStage::Within } else { DisconnectStage::Before },
            )
        }
    }
}

/// Whether a connection broke off for its host's sake, so that others are to be tried before it: not for what this node could not do, nor as the host
/// turned out to know no chunks, which it will not be sent again.
pub(crate) fn is_its_fault(c: &Connection, outcomes: &[RecipientOutcome]) -> bool {
    let is_hosts = |o: &RecipientOutcome| o.fate == DeliveryStatus::Deferred && !o.reply.starts_with("4.3.");
    let knows_no_chunks = c.offered.chunking && c.takes_chunks() == Some(false);
    !knows_no_chunks && outcomes.iter().any(is_hosts)
}

enum TransactionError {
    NotAttempted,
    Stale,
    Closing(String),
    Broken(ConnectionError),
}

impl From<ConnectionError> for TransactionError {
    fn from(broken: ConnectionError) -> TransactionError {
        TransactionError::Broken(broken)
    }
}

async fn exchange(
    means: &TransactionContext<'_>,
    c: &mut Connection,
    message: &Message,
    job: &Job,
    outcomes: &mut Vec<RecipientOutcome>,
) -> Result<(), TransactionError> {
    let patience = means.patience;
    // Many hosts take so many messages from a connection and no more.
    let is_used = c.transactions > 0;
    // Of one that has said more than it was asked, no reply is known for what it is.
    if !c.has_no_pending_input().await {
        let why = || ConnectionError(format!("4.5.0 {} does not wait for its turn", c.host.name));
        return Err(if is_used { TransactionError::Stale } else { TransactionError::Broken(why()) });
    }
    let is_lmtp = c.host.protocol == Protocol::Lmtp;
    // That may be known since the greeting; and LMTP servers rarely know chunks.
    c.offered.chunking &= c.takes_chunks() != Some(false) && !is_lmtp;
    let EnvelopeCommands { mail, rcpt, impossible } =
        opening(message, &job.recipients, &c.offered, means.eight_bit);
    if !impossible.is_empty() && c.skipped_tls() {
        c.is_for_want_of_tls(0); // it may offer more within TLS
    }
    for (number, (status, extension)) in impossible {
        // A host that could not be used now may offer it.
        let (class, fate) =
            if c.is_fallback_host { ("4", DeliveryStatus::Deferred) } else { ("5", DeliveryStatus::Failed) };
        let why = format!("{class}{status} {extension} is required, and {} does not offer it", c.host.name);
        outcomes.push(outcome(message, number, fate, &why));
    }
    if rcpt.is_empty() {
        return Ok(());
    }
    let (asked, rcpt): (Vec<u16>, Vec<String>) = rcpt.into_iter().unzip();
    let mut commands = vec![mail];
    commands.extend(rcpt);
    if !c.offered.chunking {
        commands.push("DATA".into());
    }
    let mut replies: Vec<Received> = Vec::with_capacity(commands.len());
    // What was answered before the connection broke counts.
    let mut lost = None;
    if c.offered.pipelining {
        let all: String = commands.iter().flat_map(|line| [line.as_str(), "\r\n"]).collect();
        lost = c.send(all.as_bytes()).await.err();
        while lost.is_none() && replies.len() < commands.len() {
            match c.reply(patience).await {
                Ok(reply) => replies.push(reply.shortened()),
                Err(broken) => lost = Some(broken),
            }
        }
    } else {
        let last = commands.len() - 1;
        for (n, line) in commands.iter().enumerate() {
            // Without a recipient that was taken there is nothing to send data for.
            if n == last
                && !c.offered.chunking
                && !replies[1..].iter().any(|r| classify_reply(Stage::Rcpt, r.code) == ReplyClass::Good)
            {
                break;
            }
            let sent = c.send(format!("{line}\r\n").as_bytes()).await;
            let reply = match sent {
                Ok(()) => c.reply(patience).await,
                Err(broken) => Err(broken),
            };
            match reply {
                Ok(reply) => replies.push(reply.shortened()),
                Err(broken) => {
                    lost = Some(broken);
                    break;
                }
            }
            if n == 0 && classify_reply(Stage::Mail, replies[0].code) != ReplyClass::Good {
                break;
            }
        }
    }
    let closing = |reply: &Received| TransactionError::Closing(reply.one_line());
    let at_mail = replies.first().map(|reply| classify_reply(Stage::Mail, reply.code));
    if matches!(at_mail, None | Some(ReplyClass::Closing)) && is_used && outcomes.is_empty() {
        return Err(TransactionError::Stale);
    }
    let Some(at_mail) = at_mail else {
        return Err(TransactionError::Broken(
            lost.unwrap_or_else(|| ConnectionError("4.4.2 no reply to MAIL".into())),
        ));
    };
    // MAIL speaks for all recipients.
    if let Some(fate) = fate_by(c, Stage::Mail, &replies[0]) {
        // Its system is at fault, not the mail (RFC 3463 §3.4): another host may take it.
        if at_mail == ReplyClass::Later && replies[0].enhanced().starts_with("4.3.") {
            c.note_trouble();
            c.needs_new_connection |= c.has_others;
            c.reports_system_failure = !c.has_others;
        }
        let reply = replies[0].one_line();
        outcomes.extend(asked.iter().map(|r| outcome(message, *r, fate.clone(), &reply)));
        return match (at_mail, lost) {
            (ReplyClass::Closing, _) => Err(closing(&replies[0])),
            (_, Some(lost)) => Err(lost.into()),
            _ => end_without(c, replies[1..].split_at_checked(asked.len()), patience).await,
        };
    }
    c.took_mail = true;
    (means.takes_mail)();
    let mut taken = Vec::new();
    for (number, reply) in asked.iter().zip(&replies[1..]) {
        let means = classify_reply(Stage::Rcpt, reply.code);
        match fate_by(c, Stage::Rcpt, reply) {
            None => taken.push(*number),
            Some(fate) => outcomes.push(outcome(message, *number, fate, &reply.one_line())),
        }
        if means == ReplyClass::Closing {
            return Err(closing(reply));
        }
    }
    if let Some(lost) = lost {
        return Err(lost.into());
    }
    let at_data = replies.get(1 + asked.len());
    if taken.is_empty() {
        return end_without(c, replies[1..].split_at_checked(asked.len()), patience).await;
    }
    let sent = match (c.offered.chunking, at_data) {
        (true, _) => or_lost(send_chunks(means, c, message).await)?,
        (false, None) => {
            return Err(TransactionError::Broken(ConnectionError("4.5.0 no reply to DATA".into())));
        }
        (false, Some(reply)) if classify_reply(Stage::Data, reply.code) != ReplyClass::Good => {
            BodySent::Refused(Stage::Data, reply.clone())
        }
        (false, Some(_)) => or_lost(send_data(means, c, message).await)?,
    };
    // A reply speaks for all recipients; in LMTP each has its own (RFC 2033 §4.2).
    let spoken_for = if is_lmtp { 1 } else { taken.len() };
    let is_silent = c.has_no_pending_input().await;
    let end = match sent {
        BodySent::AllButTheEnd(end) if is_silent => end,
        // It has judged what it saw, or takes that for commands. The end would have no answer that is known for one.
        early @ (BodySent::AllButTheEnd(_) | BodySent::Lost(_)) => {
            let reply = match early {
                BodySent::Lost(why) => c.reply(LAST_WORDS).await.map_err(|_| why)?,
                _ => c.reply(patience).await?,
            };
            if !is_unknown(c, &reply)
                && let Some(fate) =
                    fate_by(c, Stage::End, &reply).filter(|fate| *fate != DeliveryStatus::Delivered)
            {
                let words = reply.one_line();
                let meant = taken.iter().take(spoken_for);
                outcomes.extend(meant.map(|r| outcome(message, *r, fate.clone(), &words)));
            }
            let why = format!("4.5.0 answered before the end: {}", reply.one_line());
            return Err(TransactionError::Broken(ConnectionError(why)));
        }
        BodySent::Refused(Stage::End, reply) if is_unknown(c, &reply) => return Err(closing(&reply)),
        BodySent::Refused(stage, reply) => {
            let means = classify_reply(stage, reply.code);
            let words = reply.one_line();
            if let Some(fate) = fate_by(c, stage, &reply) {
                outcomes.extend(taken.iter().map(|r| outcome(message, *r, fate.clone(), &words)));
            }
            return match means {
                ReplyClass::Closing => Err(closing(&reply)),
                _ => reset(c, patience).await,
            };
        }
    };
    let sent = send_end(c, permit(means).await?, &end).await;
    let mut ends = None;
    let mut unanswered = &taken[..];
    while let Some((answered, rest)) = unanswered.split_at_checked(spoken_for) {
        let reply = match &sent {
            Ok(()) => c.reply(means.reply_timeout).await,
            Err(broken) => Err(broken.clone()),
        };
        let reply = match reply {
            Ok(reply) => reply,
            Err(ConnectionError(why)) => {
                let why = format!("{why}; sent and not answered, it may be sent more than once");
                outcomes
                    .extend(unanswered.iter().map(|r| outcome(message, *r, DeliveryStatus::Deferred, &why)));
                return Err(TransactionError::Broken(ConnectionError(why)));
            }
        };
        if is_unknown(c, &reply) {
            return Err(closing(&reply));
        }
        let at_end = classify_reply(Stage::End, reply.code);
        if let Some(fate) = fate_by(c, Stage::End, &reply) {
            let words = reply.one_line();
            outcomes.extend(answered.iter().map(|r| outcome(message, *r, fate.clone(), &words)));
        }
        if at_end == ReplyClass::Closing {
            // What it says to the others counts for them, if it still does.
            ends = ends.or(Some(closing(&reply)));
        }
        unanswered = rest;
    }
    ends.map_or(Ok(()), Err)
}

/// What a reply makes of recipients, if it ends them. One for want of TLS that did not come about has no say, nor has a route's host that wants
/// to know who we are (530): that is for an operator to mend.
fn fate_by(c: &mut Connection, stage: Stage, reply: &Received) -> Option<DeliveryStatus> {
    match fate(stage, classify_reply(stage, reply.code)) {
        Some(DeliveryStatus::Failed) if stage == Stage::Rcpt && is_too_many(reply) => {
            Some(DeliveryStatus::Deferred)
        }
        Some(DeliveryStatus::Failed) if c.is_for_want_of_tls(reply.code) => Some(DeliveryStatus::Deferred),
        Some(DeliveryStatus::Failed) if reply.code == 530 && c.host.is_of_route => {
            Some(DeliveryStatus::Deferred)
        }
        fate => fate,
    }
}

/// Whether a destination answers a chunk as a command that it does not know, though it offered to take them: no word on the message.
/// It takes what the chunk holds for commands, so the connection ends, and the next one does without.
fn is_unknown(c: &Connection, reply: &Received) -> bool {
    let is_unknown = c.offered.chunking && matches!(reply.code, 500..=504);
    if is_unknown {
        tracing::warn!(
            host = c.host.name,
            reply = reply.one_line(),
            "CHUNKING was offered, and BDAT is unknown"
        );
        c.note_chunks(false);
    }
    is_unknown
}

/// Ends a transaction without a message, after these replies to RCPT and to DATA. A host that waits for one, though it took nobody, gets the end of
/// it alone (RFC 2920 §3.1); one that took somebody would deliver that.
async fn end_without(
    c: &mut Connection,
    said: Option<(&[Received], &[Received])>,
    patience: Duration,
) -> Result<(), TransactionError> {
    let (at_rcpt, at_data) = said.unwrap_or_default();
    let at_data = at_data.first();
    if at_data.is_some_and(|reply| reply.code == 354) {
        if at_rcpt.iter().any(|reply| reply.code < 300) {
            return Err(TransactionError::Broken(ConnectionError(
                "4.5.0 354 though MAIL was refused".into(),
            )));
        }
        c.send(b".\r\n").await?;
        c.reply(patience).await?;
    }
    reset(c, patience).await
}

async fn reset(c: &mut Connection, patience: Duration) -> Result<(), TransactionError> {
    c.send(b"RSET\r\n").await?;
    match c.reply(patience).await? {
        reply if reply.code == 250 => Ok(()),
        reply => Err(TransactionError::Closing(reply.one_line())),
    }
}

/// How far the message got.
enum BodySent {
    /// All is sent but these octets, without which the destination has nothing.
    AllButTheEnd(Vec<u8>),
    /// The destination wants no more of it.
    Refused(Stage, Received),
    /// The connection broke off. Before that the destination may have said why.
    Lost(ConnectionError),
}

fn or_lost(sent: Result<BodySent, TransactionError>) -> Result<BodySent, TransactionError> {
    match sent {
        Err(TransactionError::Broken(why)) => Ok(BodySent::Lost(why)),
        sent => sent,
    }
}

/// Sends the message up to the final dot.
async fn send_data(
    means: &TransactionContext<'_>,
    c: &mut Connection,
    message: &Message,
) -> Result<BodySent, TransactionError> {
    let mut encoder = Encoder::default();
    let mut out = Vec::with_capacity(CHUNK_BYTES + 4096);
    for index in &message.bodies {
        for part in read(means, message, *index)?.chunks(CHUNK_BYTES) {
            encoder.write(part, &mut out);
            if out.len() >= CHUNK_BYTES {
                c.send(&out).await?;
                out.clear();
            }
        }
    }
    out.extend_from_slice(encoder.end());
    c.send(&out).await?;
    Ok(BodySent::AllButTheEnd(b".\r\n".to_vec()))
}

/// Sends the message up to the last octet of its last chunk. A message of one body is one chunk, and else the last chunk is a short one. A
/// host of which it is not known that it takes chunks gets one with nothing but our own trace header's first line before that: if it
/// takes what a chunk holds for commands, it holds none.
async fn send_chunks(
    means: &TransactionContext<'_>,
    c: &mut Connection,
    message: &Message,
) -> Result<BodySent, TransactionError> {
    let is_known = c.takes_chunks() == Some(true);
    let (mut lengths, mut begun) = (VecDeque::new(), 0);
    let (mut left, mut rest) = (0, Vec::new());
    for (n, index) in message.bodies.iter().enumerate() {
        let mut octets = read(means, message, *index)?;
        if n == 0 {
            let line = memchr::memchr(b'\n', &octets).map_or(0, |at| at as u64 + 1);
            lengths.extend(Some(line).filter(|line| !is_known && *line > 0));
            begun = lengths.iter().sum();
            let more = message.size.saturating_sub(begun + CHUNK_BYTES as u64);
            lengths.extend(Some(more).filter(|more| message.bodies.len() > 1 && *more > 0));
        }
        while !octets.is_empty() {
            if left == 0 {
                let Some(length) = lengths.pop_front() else {
                    rest.extend_from_slice(&octets);
                    break;
                };
                c.send(format!("BDAT {length}\r\n").as_bytes()).await?;
                left = length;
            }
            let now = usize::try_from(left).map_or(octets.len(), |left| left.min(octets.len()));
            for part in octets.split_to(now).chunks(CHUNK_BYTES) {
                c.send(part).await?;
            }
            left -= now as u64;
            if left == 0 {
                let reply = match c.reply(means.reply_timeout).await {
                    // Whoever hangs up on its first chunk is taken for one that does not know them: DATA is known to all.
                    Err(why) if !is_known => {
                        c.note_chunks(false);
                        return Err(why.into());
                    }
                    reply => reply?,
                };
                if classify_reply(Stage::End, reply.code) != ReplyClass::Good {
                    return Ok(BodySent::Refused(Stage::End, reply));
                }
                c.note_chunks(true);
            }
        }
    }
    if left > 0
        || !lengths.is_empty()
        || message.bodies.len() > 1 && rest.len() as u64 > begun + CHUNK_BYTES as u64
    {
        // What was announced is not what is here: the queue lets no such message in.
        tracing::error!(id = %message.id, size = message.size, "a message is not as long as it should be");
        return Err(TransactionError::Broken(ConnectionError(
            "4.3.0 local error: the message's length is wrong".into(),
        )));
    }
    // The permit for the end is for a moment, and the last chunk may take longer.
    let mut last = format!("BDAT {} LAST\r\n", rest.len()).into_bytes();
    last.append(&mut rest);
    let end = last.split_off(last.len() - 1);
    c.send(&last).await?;
    Ok(BodySent::AllButTheEnd(end))
}

fn read(
    means: &TransactionContext<'_>,
    message: &Message,
    index: LogIndex,
) -> Result<Bytes, TransactionError> {
    match means.cluster.body(index) {
        Ok(octets) => Ok(octets),
        // It left the queue meanwhile; the destination has no end of it and drops what it got.
        Err(ReadError::Absent(_)) => Err(TransactionError::NotAttempted),
        Err(e) => {
            tracing::error!(id = %message.id, error = %e, "a body cannot be read");
            Err(TransactionError::Broken(ConnectionError(format!("4.3.0 local error: {e}"))))
        }
    }
}

/// Gets the permit for the end of a message; not while this node hands over.
async fn permit(means: &TransactionContext<'_>) -> Result<FinalDotPermit, TransactionError> {
    drop(means.ending.set(means.ends.begin_final_dot().ok_or(TransactionError::NotAttempted)?));
    let deadline = clock::after(LEASE_WAIT);
    loop {
        match means.cluster.permit() {
            Some(permit) if permit.term() == means.term => return Ok(permit),
            Some(_) => return Err(TransactionError::NotAttempted),
            None if means.cluster.leading() != Some(means.term) || clock::now() > deadline => {
                return Err(TransactionError::NotAttempted);
            }
            None => tokio::time::sleep(Duration::from_millis(10)).await,
        }
    }
}

/// The final dot, or the last octet of the last chunk, goes out on a permit and nothing else. Of an empty last chunk that is the LF of its
/// command.
async fn send_end(c: &mut Connection, _permit: FinalDotPermit, end: &[u8]) -> Result<(), ConnectionError> {
    c.send(end).await
}
