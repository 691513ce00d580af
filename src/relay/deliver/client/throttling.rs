//! Pure. Tells throttling from other temporary refusals. The first matching row applies.
//!
//! | 4yz reply | meaning |
//! | --- | --- |
//! | 4.1.x, 4.2.x, or names greylisting | about one address |
//! | 4.7.28, 4.7.500 to 4.7.899, or names a rate | [`Throttling::Stated`] |
//! | names an unavailable service, such as a stopped mail filter | an outage |
//! | 4.7.1 after MAIL was accepted, except 421 | greylisting |
//! | other 4.7.x | [`Throttling::Likely`] |
//! | all others | about one message, or an outage |
//!
//! A 421 is at least [`Throttling::Closing`].
//!
//! `Stated` and `Likely` pause from `retry_min` to `retry_max`; `Closing` only from `probe_min` to
//! `probe_max`, because mail must go soon after an outage. `Likely` counts only at a message's
//! first attempt.

use holdfast_core::smtp::reply::ReceivedReply;

use super::reply_policy::{Stage, mentions};
use crate::deliver::diagnostic::EnhancedStatus;

const GREYLISTING: &[&str] = &["greylist", "graylist", "grey list", "gray list"];
const OUTAGE: &[&str] = &["unavailable", "not available"];
const RATE: &[&str] = &[
    " rate ",
    "ratelimit",
    "throttl",
    "slow down",
    "too fast",
    "too much mail",
    "too many messages",
    "too many mails",
    "too many emails",
    "unexpected volume",
];

/// The evidence that a host wants less mail, weakest first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Throttling {
    /// The host closes the connection, perhaps because of an outage.
    Closing,
    /// The host refuses by policy, perhaps only this message.
    Likely,
    /// The host says that it gets too much mail.
    Stated,
}

impl Throttling {
    /// Judges a reply to a job that has been deferred `attempts` times.
    pub(crate) fn of(stage: Stage, reply: &ReceivedReply, attempts: u32) -> Option<Throttling> {
        let closing = (reply.code == 421).then_some(Throttling::Closing);
        match EnhancedStatus::of_reply(reply) {
            EnhancedStatus(class, subject, _) if class != 4 || matches!(subject, 1 | 2) => closing,
            _ if mentions(reply, GREYLISTING) => closing,
            EnhancedStatus(_, 7, 28 | 500..900) => Some(Throttling::Stated),
            _ if mentions(reply, RATE) => Some(Throttling::Stated),
            _ if mentions(reply, OUTAGE) => closing,
            EnhancedStatus(_, 7, 1) if stage != Stage::Mail && closing.is_none() => None,
            // Retries do not count, or a few messages that are never taken would pause all others.
            EnhancedStatus(_, 7, _) if attempts == 0 => Some(Throttling::Likely),
            _ => closing,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Throttling::*;
    use super::*;

    #[test]
    fn throttling_is_told_from_other_refusals() {
        for (stage, line, first, retry) in [
            (Stage::End, "421 4.7.28 try later", Some(Stated), Some(Stated)),
            (Stage::Rcpt, "451 4.7.500 Server busy", Some(Stated), Some(Stated)),
            (Stage::Mail, "421 4.7.0 deferred: unexpected volume", Some(Stated), Some(Stated)),
            (Stage::Rcpt, "450 4.7.1 Rate-limited", Some(Stated), Some(Stated)),
            (Stage::Data, "451 Slow down.", Some(Stated), Some(Stated)),
            (Stage::Mail, "451 4.7.1 try later", Some(Likely), None),
            (Stage::End, "421 4.7.0 try later", Some(Likely), Some(Closing)),
            (Stage::Rcpt, "421 4.3.2 shutting down", Some(Closing), Some(Closing)),
            (Stage::Mail, "451 4.7.1 Service unavailable - try again later", None, None),
            (Stage::End, "451 4.7.1 try later", None, None),
            (Stage::Rcpt, "450 4.7.0 Greylisted", None, None),
            (Stage::Rcpt, "450 4.2.1 this user gets mail at too high a rate", None, None),
            (Stage::Rcpt, "450 <rate@example.org> cannot operate now", None, None),
            (Stage::Rcpt, "452 4.2.2 over quota", None, None),
            (Stage::Mail, "530 5.7.0 log in first", None, None),
        ] {
            let reply = ReceivedReply { code: line[..3].parse().unwrap(), lines: vec![line[4..].into()] };
            assert_eq!(
                [0, 1].map(|attempts| Throttling::of(stage, &reply, attempts)),
                [first, retry],
                "{line}"
            );
        }
    }
}
