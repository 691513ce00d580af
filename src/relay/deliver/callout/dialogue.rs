//! The questions on one connection. Each has its own transaction, because some servers allow the
//! null sender only one recipient.

use std::time::Duration;

use holdfast_core::smtp::address::Mailbox;
use holdfast_core::smtp::reply::ReceivedReply;

use crate::deliver::client::connection::Connection;
use crate::deliver::diagnostic::EnhancedStatus;
use crate::receive::policy::callout::Answer;

/// Questions after the control address. Postfix slows down after ten errors, and Exim closes after ten RSET.
const QUESTIONS_MAX: usize = 9;
const REPLY_TIMEOUT: Duration = Duration::from_secs(20);

/// The reason why a server's word does not count.
#[derive(Clone, Debug)]
pub enum Trouble {
    /// No dialogue is possible, for this reason.
    Away(String),
    /// It gave this reply to the null sender or the control address.
    Control(String),
}

/// A connection on which the control address was accepted.
pub(super) struct Dialogue {
    pub(super) connection: Connection,
    transactions: usize,
}

impl Dialogue {
    /// Asks for `control`. A server that blocks us refuses every RCPT, and that must bounce nobody.
    pub(super) async fn begin(connection: Connection, control: &Mailbox) -> Result<Dialogue, Trouble> {
        let mut dialogue = Dialogue { connection, transactions: 0 };
        let reply = dialogue.rcpt(control).await?;
        if reply.code / 100 != 2 {
            dialogue.connection.quit().await;
            return Err(Trouble::Control(reply.one_line()));
        }
        Ok(dialogue)
    }

    /// True if it may take no further question.
    pub(super) fn is_used_up(&self) -> bool {
        self.transactions > QUESTIONS_MAX
    }

    pub(super) async fn ask(&mut self, mailbox: &Mailbox) -> Result<Answer, Trouble> {
        if !mailbox.is_ascii() && !self.connection.offered.utf8 {
            return Ok(Answer::None);
        }
        let reply = self.rcpt(mailbox).await?;
        let EnhancedStatus(_, subject, detail) = EnhancedStatus::of_reply(&reply);
        Ok(match reply.code {
            200..=299 => Answer::Exists,
            // A full mailbox exists (RFC 3463 §3.3).
            500..=599 if reply.code == 552 || (subject, detail) == (2, 2) => Answer::Exists,
            500..=599 => Answer::Unknown,
            _ => Answer::None,
        })
    }

    async fn rcpt(&mut self, mailbox: &Mailbox) -> Result<ReceivedReply, Trouble> {
        let mail = if mailbox.is_ascii() { "MAIL FROM:<>" } else { "MAIL FROM:<> SMTPUTF8" };
        for command in (self.transactions > 0).then_some("RSET").into_iter().chain([mail]) {
            let reply = self.command(command).await?;
            if reply.code != 250 {
                return Err(Trouble::Control(reply.one_line()));
            }
        }
        self.transactions += 1;
        self.command(&format!("RCPT TO:<{mailbox}>")).await
    }

    async fn command(&mut self, line: &str) -> Result<ReceivedReply, Trouble> {
        self.connection
            .send(format!("{line}\r\n").as_bytes())
            .await
            .map_err(|why| Trouble::Away(why.0.text))?;
        let reply =
            self.connection.reply(REPLY_TIMEOUT).await.map_err(|why| Trouble::Away(why.0.text))?.shortened();
        if reply.code == 421 { Err(Trouble::Away(reply.one_line())) } else { Ok(reply) }
    }
}
