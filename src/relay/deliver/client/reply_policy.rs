//! Pure. The meaning of a reply or failure for a recipient (RFC 5321 §4.2.1, §4.5.4.1).
//!
//! | stage | 2yz or 354 | 4yz | 421 | 5yz | connection lost |
//! | --- | --- | --- | --- | --- | --- |
//! | greeting, EHLO | goes on | next host | next host | next host, then later | next host |
//! | MAIL | goes on | later | lost | failed | later |
//! | RCPT | goes on | that one later | lost | that one failed | later |
//! | DATA | goes on | later | lost | failed | later |
//! | final dot | delivered | later | later | failed | later, may be sent twice |
//!
//! "later" defers the recipient. "lost" also reports a disconnect to the scheduler, and the
//! destination's other hosts are then tried first. `split.rs` has the exceptions for
//! transactions with several recipients, and `refusal.rs` those for a host that refuses all mail.

use holdfast_core::queue::settlement::DeliveryStatus;
use holdfast_core::smtp::reply::ReceivedReply;

use crate::deliver::diagnostic::EnhancedStatus;

/// The command that a reply answers.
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

/// The meaning of a reply.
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

/// Classifies a reply code at `stage`.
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

/// Returns the recipients' result; `None` if the transaction goes on for them.
pub fn delivery_status(stage: Stage, class: ReplyClass) -> Option<DeliveryStatus> {
    match (stage, class) {
        (Stage::End, ReplyClass::Good) => Some(DeliveryStatus::Delivered),
        (_, ReplyClass::Good) => None,
        (_, ReplyClass::Later | ReplyClass::Closing) => Some(DeliveryStatus::Deferred),
        (_, ReplyClass::Failed) => Some(DeliveryStatus::Failed),
    }
}

/// True if a reply objects to the order or the syntax of commands.
pub(super) fn blames_protocol(reply: &ReceivedReply) -> bool {
    reply.code >= 400
        && (matches!(reply.code, 500..=504)
            || matches!(EnhancedStatus::of_reply(reply), EnhancedStatus(_, 5, 0..=2))
            || mentions(reply, &["pipelin", "synchroni", "protocol"]))
}

/// True if the reply has one of the lower-case `phrases`. Punctuation counts as a space. Addresses
/// are skipped, because senders choose them.
pub(super) fn mentions(reply: &ReceivedReply, phrases: &[&str]) -> bool {
    text_mentions(&reply.lines.join(" "), phrases)
}

/// The same for the text of a reply.
pub(super) fn text_mentions(reply: &str, phrases: &[&str]) -> bool {
    let tokens = reply.split(' ').filter(|token| !token.contains('@'));
    let mut text = String::from(" ");
    for word in tokens.flat_map(|token| token.split(|c: char| !c.is_ascii_alphabetic())) {
        if !word.is_empty() {
            text.extend([word, " "]);
        }
    }
    text.make_ascii_lowercase();
    phrases.iter().any(|phrase| text.contains(phrase))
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
            assert_eq!(delivery_status(stage, classify_reply(stage, code)), expected, "{stage:?} {code}");
        }
    }
}
