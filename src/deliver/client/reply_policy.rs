//! Pure. The table from a reply or a failure to what becomes of a recipient (RFC 5321 §4.2.1, §4.5.4.1).
//!
//! | stage | 2yz or 354 | 4yz | 421 | 5yz | connection lost |
//! | --- | --- | --- | --- | --- | --- |
//! | greeting, EHLO | goes on | next host | next host | next host, then later | next host |
//! | MAIL | goes on | later | lost | failed | later |
//! | RCPT | goes on | that one later | lost | that one failed | later |
//! | DATA | goes on | later | lost | failed | later |
//! | final dot | delivered | later | later | failed | later, may be sent twice |
//!
//! "later" is a deferral of the recipient; "lost" also tells the scheduler that the destination broke off, whose other hosts are tried before that one then.

use crate::queue::command::DeliveryStatus;
use crate::smtp::reply::Received;

/// Where in a transaction a reply came.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Stage {
    /// To MAIL.
    Mail,
    /// To RCPT.
    Rcpt,
    /// To DATA.
    Data,
    /// To the final dot.
    End,
}

/// What a reply means.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ReplyClass {
    /// Go on, or delivered at the final dot.
    Good,
    /// Try again later.
    Later,
    /// Refused for good.
    Failed,
    /// The destination closes the connection (RFC 5321 §3.8).
    Closing,
}

/// What a reply at a stage means.
pub fn classify_reply(stage: Stage, code: u16) -> ReplyClass {
    match (stage, code) {
        (_, 421) => ReplyClass::Closing,
        (Stage::Data, 354) => ReplyClass::Good,
        // 2yz to DATA makes no sense: the destination does not wait for data.
        (Stage::Data, 200..=399) => ReplyClass::Later,
        (Stage::Mail | Stage::Rcpt | Stage::End, 200..=299) => ReplyClass::Good,
        (_, 500..=599) => ReplyClass::Failed,
        _ => ReplyClass::Later,
    }
}

/// The fate of recipients that a meaning ends, if it ends them.
pub fn fate(stage: Stage, meaning: ReplyClass) -> Option<DeliveryStatus> {
    match (stage, meaning) {
        (Stage::End, ReplyClass::Good) => Some(DeliveryStatus::Delivered),
        (_, ReplyClass::Good) => None,
        (_, ReplyClass::Later | ReplyClass::Closing) => Some(DeliveryStatus::Deferred),
        (_, ReplyClass::Failed) => Some(DeliveryStatus::Failed),
    }
}

/// Whether a reply to RCPT says that there are too many recipients, in the words of old servers (RFC 5321 §4.5.3.1.10); and not that one has no room.
pub fn is_too_many(reply: &Received) -> bool {
    reply.code == 552 && matches!(&*reply.enhanced(), "5.0.0" | "5.5.3")
}

/// The enhanced status code of a reply or of one of our own texts, which begin with one.
pub fn status(reply: &str) -> String {
    let mut words = reply.split(' ');
    let first = words.next().unwrap_or("");
    let code = first.parse::<u16>().ok();
    match code {
        Some(code) => Received { code, lines: vec![words.collect::<Vec<_>>().join(" ")] }.enhanced(),
        None if first.split('.').count() == 3 => first.into(),
        None => "4.0.0".into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_table() {
        use Stage::*;
        for (stage, code, expected) in [
            (Mail, 250, None),
            (Mail, 451, Some(DeliveryStatus::Deferred)),
            (Mail, 550, Some(DeliveryStatus::Failed)),
            (Rcpt, 251, None),
            (Rcpt, 450, Some(DeliveryStatus::Deferred)),
            (Rcpt, 550, Some(DeliveryStatus::Failed)),
            (Rcpt, 421, Some(DeliveryStatus::Deferred)),
            (Data, 354, None),
            (Data, 250, Some(DeliveryStatus::Deferred)),
            (Data, 554, Some(DeliveryStatus::Failed)),
            (End, 250, Some(DeliveryStatus::Delivered)),
            (End, 354, Some(DeliveryStatus::Deferred)),
            (End, 452, Some(DeliveryStatus::Deferred)),
            (End, 421, Some(DeliveryStatus::Deferred)),
            (End, 554, Some(DeliveryStatus::Failed)),
        ] {
            assert_eq!(fate(stage, classify_reply(stage, code)), expected, "{stage:?} {code}");
        }
        let too_many = |text: &str| is_too_many(&Received { code: 552, lines: vec![text.into()] });
        assert!(
            too_many("too many recipients") && too_many("5.5.3 too many") && !too_many("5.2.2 mailbox full")
        );
        assert_eq!(status("550 5.1.1 no such user"), "5.1.1");
        assert_eq!(status("550 no"), "5.0.0");
        assert_eq!(status("4.4.1 connect timed out"), "4.4.1");
    }
}
