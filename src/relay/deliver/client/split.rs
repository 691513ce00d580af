//! Pure. Divides recipients that a host refused only because of the others in their transaction.
//!
//! | the host | sent again at once |
//! | --- | --- |
//! | finds some recipients too many, or of another domain | those, together |
//! | says so of all, or of the message | each half |
//! | breaks off at one RCPT | those accepted before it, then those after it |
//! | breaks off with all pipelined replies unsent | each half |
//!
//! Each part is smaller than its transaction, so splitting ends. A sole recipient is never in
//! excess: its reply counts as it stands.
//!
//! "Too many" is 452, 552 or x.5.3. A 552 to the only recipient, or with a text that names a full
//! mailbox, fails that recipient. If a reused connection finds even the first recipient too many,
//! the message goes at once to another connection. The recipient at which a host breaks off is
//! retried alone, and halves go without pipelining. A host that refuses "multiple destination
//! domains" gets one domain per transaction for a day.

use holdfast_core::smtp::reply::ReceivedReply;

use super::reply_policy::{Stage, mentions};
use crate::deliver::diagnostic::EnhancedStatus;

const TOO_MANY: &[&str] =
    &["too many recipients", "too many rcpt", "number of recipients", "recipient limit"];
/// The word "full" alone is not enough: RFC 821 has "Recipient storage full" for too many.
const MAILBOX_FULL: &[&str] = &["mailbox full", "mailbox is full", "over quota"];
const SEVERAL_DOMAINS: &[&str] =
    &["multiple destination domains", "multiple recipient domains", "one domain per"];

/// True if the host takes only one recipient domain per transaction.
pub(super) fn refuses_several_domains(reply: &ReceivedReply) -> bool {
    mentions(reply, SEVERAL_DOMAINS)
}

/// True if a refusal says "too many recipients", by its status or in words.
pub(super) fn says_too_many(reply: &ReceivedReply) -> bool {
    matches!(EnhancedStatus::of_reply(reply), EnhancedStatus(_, 5, 3)) || mentions(reply, TOO_MANY)
}

/// True if a refusal may mean "too many recipients" (RFC 5321 §4.5.3.1.10).
fn may_mean_too_many(stage: Stage, reply: &ReceivedReply) -> bool {
    match (reply.code, EnhancedStatus::of_reply(reply)) {
        _ if says_too_many(reply) => true,
        (_, EnhancedStatus(_, 2, _)) => false,
        (452, _) | (552, EnhancedStatus::UNDEFINED_FAILURE) => {
            stage == Stage::Rcpt && !mentions(reply, MAILBOX_FULL)
        }
        _ => false,
    }
}

/// The recipients of one transaction that are sent again in smaller ones.
#[derive(Debug, Default)]
pub(super) struct Split {
    /// Number of recipients in the envelope.
    total: usize,
    /// True once a RCPT got a reply that names no limit.
    has_room: bool,
    /// Recipients whose RCPT was above a limit.
    excess: Vec<u16>,
    parts: Vec<Vec<u16>>,
}

impl Split {
    pub(super) fn new(total: usize) -> Split {
        Split { total, ..Split::default() }
    }

    /// Takes the reply for `recipients`. Returns true if they are sent again in parts.
    pub(super) fn on_reply(&mut self, stage: Stage, reply: &ReceivedReply, recipients: &[u16]) -> bool {
        let names_limit = self.total > 1
            && reply.code >= 400
            && (may_mean_too_many(stage, reply) || refuses_several_domains(reply));
        match stage {
            Stage::Rcpt if !names_limit => {
                self.has_room = true;
                false
            }
            // A host that defers from the first recipient on would defer each part too.
            Stage::Rcpt if self.has_room || reply.code >= 500 => {
                self.excess.extend(recipients);
                true
            }
            Stage::Data | Stage::End if names_limit && recipients.len() > 1 => {
                self.add_halves(recipients);
                true
            }
            Stage::Mail | Stage::Rcpt | Stage::Data | Stage::End => false,
        }
    }

    /// Takes the recipients around a RCPT that ended the connection. That one waits for its retry.
    pub(super) fn on_break(&mut self, accepted: &[u16], unasked: &[u16]) {
        self.parts.extend([accepted.to_vec(), unasked.to_vec()]);
    }

    /// Takes the recipients of an envelope that got no reply. Any of them may be the cause.
    pub(super) fn on_break_without_reply(&mut self, recipients: &[u16]) {
        if recipients.len() > 1 {
            self.add_halves(recipients);
        }
    }

    /// Returns the parts in the order of sending.
    pub(super) fn into_parts(mut self) -> Vec<Vec<u16>> {
        match std::mem::take(&mut self.excess) {
            excess if excess.is_empty() => {}
            excess if excess.len() == self.total => self.add_halves(&excess),
            excess => self.parts.push(excess),
        }
        self.parts.retain(|part| !part.is_empty());
        self.parts
    }

    fn add_halves(&mut self, recipients: &[u16]) {
        self.parts.extend(recipients.chunks(recipients.len().div_ceil(2)).map(<[u16]>::to_vec));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the parts after these replies to RCPT and this reply to the final dot.
    fn parts(at_rcpt: &[&str], at_end: &str) -> Vec<Vec<u16>> {
        let reply =
            |line: &str| ReceivedReply { code: line[..3].parse().unwrap(), lines: vec![line[4..].into()] };
        let all: Vec<u16> = (0..at_rcpt.len() as u16).collect();
        let mut split = Split::new(all.len());
        let mut accepted = Vec::new();
        for (n, reply) in at_rcpt.iter().map(|line| reply(line)).enumerate() {
            split.on_reply(Stage::Rcpt, &reply, &all[n..=n]);
            accepted.extend((reply.code == 250).then_some(all[n]));
            if reply.code == 421 {
                split.on_break(&accepted, &all[n + 1..]);
                return split.into_parts();
            }
        }
        split.on_reply(Stage::End, &reply(at_end), &accepted);
        split.into_parts()
    }

    #[test]
    fn a_reply_means_too_many_only_among_several() {
        for line in
            ["552 no", "552 5.5.3 no", "550 5.5.3 no", "554 Too many recipients.", "452 no", "451 4.5.3 no"]
        {
            assert_eq!(parts(&["250 ok", line, line], "250 ok"), [[1, 2]], "{line}");
            assert!(parts(&[line], "250 ok").is_empty(), "{line}");
        }
        for line in ["552 Mailbox full", "552 5.2.2 no", "452 4.2.2 no", "552 5.3.4 too big", "550 no"] {
            assert!(parts(&["250 ok", line], "552 too big").is_empty(), "{line}");
        }
        assert!(parts(&["452 4.5.3 no"; 4], "250 ok").is_empty());
        assert_eq!(parts(&["550 5.5.3 no"; 4], "250 ok"), [[0, 1], [2, 3]]);
        assert_eq!(parts(&["250 ok"; 4], "550 5.5.3 no"), [[0, 1], [2, 3]]);
        assert_eq!(parts(&["250 ok", "550 no", "421 bye", "250 ok"], "250 ok"), [[0], [3]]);
    }

    #[test]
    fn parts_are_disjoint_and_smaller_whatever_the_host_says() {
        let lines = ["250 ok", "450 no", "452 no", "550 no", "550 5.5.3 no", "421 bye", "421 4.5.3 bye"];
        for total in 1..=4 {
            for choice in 0..lines.len().pow(total + 1) {
                let line = |n: u32| lines[choice / lines.len().pow(n) % lines.len()];
                let at_rcpt: Vec<&str> = (0..total).map(line).collect();
                let parts = parts(&at_rcpt, line(total));
                assert!(parts.iter().all(|part| part.len() < at_rcpt.len()), "{at_rcpt:?}: {parts:?}");
                let mut all = parts.concat();
                all.sort_unstable();
                assert!(all.is_sorted_by(|a, b| a < b), "{at_rcpt:?}: {parts:?}");
            }
        }
    }
}
