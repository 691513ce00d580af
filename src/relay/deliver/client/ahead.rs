//! The envelope that goes ahead: in one write with the final dot before it (RFC 2920 §3.1).
//!
//! It always ends with DATA. No other command gets 354, so that reply's place proves which command
//! each reply belongs to.
//!
//! | the host | the earlier message | this envelope |
//! | --- | --- | --- |
//! | sends 354 in its place | its reply counts | gets its content |
//! | refuses the envelope | its reply counts | is sent again by itself, and only that counts |
//! | closes before MAIL | a 2yz counts | goes to another connection |
//! | stumbles: too many replies, or none | a 2yz counts | the same |
//! | stumbles: 354 comes too early | is unanswered | the same |
//! | stumbles: refuses the dot for what follows | is sent again by itself | the same |
//!
//! One connection makes a trial before others send ahead. No refusal counts in a trial.
//!
//! This doubles the rate to a distant host. It needs PIPELINING, and begins with a connection's
//! third message. Other messages use BDAT if the host offers it. LMTP and routes with `--max-rate`
//! never send ahead. A connection still has at most one unanswered message, so a crash or a lost
//! reply repeats no more mail than it otherwise would.
//!
//! A host logs a refused envelope twice. One that is slower than `PATIENCE` stumbles too, but the
//! reply to its final dot still gets `reply_timeout`. A failed trial is remembered for a day, and a
//! later stumble for a minute. A reload or a new leader begins a new trial.

use std::sync::Arc;
use std::time::Duration;

use holdfast_base::clock;
use holdfast_core::queue::Message;
use holdfast_core::smtp::reply::ReceivedReply;
use tokio::time::timeout;

use super::connection::{Connection, ConnectionError};
use super::reply_policy::blames_protocol;
use crate::deliver::host::hints::AheadLesson;

/// Longest wait of a claimed job for the earlier message's reply, and then for its own replies.
const PATIENCE: Duration = Duration::from_secs(5);
/// Longest wait of a delivery's result for the 354. A crash meanwhile repeats that delivery.
const PROOF_TIMEOUT: Duration = Duration::from_millis(100);

/// The source of a connection's next job.
pub(crate) trait NextJob: Sync {
    /// Claims a job that no other connection could take now. Returns its message and recipients.
    fn claim_ahead(&self, connection: &Connection) -> Option<(Arc<Message>, Vec<u16>)>;
    /// Requeues that job, if it is still claimed.
    fn give_back(&self);
}

/// An envelope that went ahead, with its replies so far.
pub(crate) struct Ahead {
    /// Number of commands: MAIL, each RCPT, and DATA.
    commands: usize,
    replies: Vec<ReceivedReply>,
    is_trial: bool,
    is_closed: bool,
}

/// The reply to a final dot that an envelope followed.
pub(super) enum FinalReply {
    Counts(ReceivedReply),
    /// A refusal that the envelope may have caused.
    Void,
    /// The host may have the message.
    Missing(ConnectionError),
}

/// The host's answer to an envelope that went ahead.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Answer {
    Accepted,
    Refused,
    Closed,
    Stumbled,
}

impl Ahead {
    /// Returns `None` if the host has stumbled, or is on trial at another connection.
    pub(super) fn begin(connection: &Connection, commands: usize) -> Option<Ahead> {
        let is_trial = connection.hints.begin_ahead(connection.host.address, clock::now())?;
        Some(Ahead { commands, replies: Vec::new(), is_trial, is_closed: false })
    }

    /// Reads the reply to the dot before this envelope. A slow host loses the next job meanwhile.
    pub(super) async fn final_reply(
        &mut self,
        connection: &mut Connection,
        next: &dyn NextJob,
        time_limit: Duration,
    ) -> FinalReply {
        let reply = match timeout(PATIENCE, connection.reply(time_limit)).await {
            Ok(reply) => reply,
            Err(_) => {
                next.give_back();
                self.conclude(connection, AheadLesson::Stumbles);
                connection.reply(time_limit.saturating_sub(PATIENCE)).await
            }
        };
        let (judged, lesson) = match reply {
            Err(error) => (FinalReply::Missing(error), AheadLesson::Lost),
            Ok(reply) if self.voids(connection, &reply) => return FinalReply::Void,
            Ok(reply) => {
                self.read(connection, if reply.code < 500 { PROOF_TIMEOUT } else { PATIENCE }).await;
                let judged = match self.replies.first() {
                    _ if self.lacks_reply() => FinalReply::Missing(ConnectionError::skipped_reply()),
                    mail if reply.code >= 500 && mail.is_none_or(|it| it.code >= 300) => FinalReply::Void,
                    _ => return FinalReply::Counts(reply),
                };
                (judged, AheadLesson::Stumbles)
            }
        };
        self.conclude(connection, lesson);
        judged
    }

    /// True if this envelope may have caused a refusal of its own message, or of the one before.
    pub(super) fn voids(&self, connection: &Connection, reply: &ReceivedReply) -> bool {
        let is_blamed = blames_protocol(reply);
        if is_blamed {
            self.conclude(connection, AheadLesson::Stumbles);
        }
        // A trial without a conclusion is repeated after a pause.
        is_blamed || self.is_trial && reply.code >= 400
    }

    /// Reads the remaining replies. After consent or a refusal, the caller concludes.
    pub(super) async fn answer(&mut self, connection: &mut Connection) -> Answer {
        self.read(connection, PATIENCE).await;
        let answer = self.classify();
        match answer {
            Answer::Accepted | Answer::Refused => {}
            // Many hosts limit the messages of a connection.
            Answer::Closed if !self.is_trial => {}
            Answer::Closed | Answer::Stumbled => self.conclude(connection, AheadLesson::Stumbles),
        }
        answer
    }

    pub(super) fn take_replies(&mut self) -> Vec<ReceivedReply> {
        std::mem::take(&mut self.replies)
    }

    /// Remembers the lesson of this envelope.
    pub(super) fn conclude(&self, connection: &Connection, lesson: AheadLesson) {
        if connection.hints.end_ahead(connection.host.address, self.is_trial, lesson, clock::now()) {
            tracing::info!(
                host = connection.host.name,
                "a host stumbles over pipelined messages, and gets them one by one for {}",
                if self.is_trial { "a day" } else { "a minute" }
            );
        }
    }

    async fn read(&mut self, connection: &mut Connection, time_limit: Duration) {
        let all = async {
            while self.replies.len() < self.commands && !self.is_closed && !self.lacks_reply() {
                match connection.reply(2 * PATIENCE).await {
                    Ok(reply) if reply.code != 421 => self.replies.push(reply.shortened()),
                    _ => self.is_closed = true,
                }
            }
        };
        // Missing replies are judged by their number.
        let _ = timeout(time_limit, all).await;
    }

    /// True if the 354 came before its place.
    fn lacks_reply(&self) -> bool {
        self.replies.len() < self.commands && self.replies.last().is_some_and(|it| it.code == 354)
    }

    fn classify(&self) -> Answer {
        let is_good = |reply: &ReceivedReply| reply.code / 100 == 2;
        match &self.replies[..] {
            [] if self.is_closed => Answer::Closed,
            all if all.len() < self.commands || all.iter().any(|it| matches!(it.code, 500 | 502)) => {
                Answer::Stumbled
            }
            [mail, rcpt @ .., data]
                if data.code == 354
                    && is_good(mail)
                    && rcpt.iter().any(is_good)
                    && !rcpt.iter().any(blames_protocol) =>
            {
                Answer::Accepted
            }
            [.., data] if data.code >= 400 => Answer::Refused,
            _ => Answer::Stumbled,
        }
    }
}
