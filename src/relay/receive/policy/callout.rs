//! Pure. Decides when a domain's own server is asked about a recipient, and what its answer means.
//!
//! | the server | no list counts | the list lacks the address |
//! | --- | --- | --- |
//! | accepts it | accept | accept |
//! | refuses it | 550 | 550 |
//! | gives no answer | accept: the mail must wait with us | 451 |
//! | accepts every address | accept | 550 |

use futures_util::future::BoxFuture;
use holdfast_core::queue::settings::RecipientCheck;
use holdfast_core::queue::tables::mailboxes::{MailboxLookup, name};
use holdfast_core::smtp::address::Mailbox;

use super::recipient_policy::RejectReason;

/// A server's word on a recipient.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Answer {
    /// It accepts the recipient.
    Exists,
    /// It refuses the recipient for good, and accepts the control address.
    Unknown,
    /// It accepts even an invented address.
    AcceptsAll,
    /// It is down or slow, defers, or refuses the control address; or we are at a limit.
    None,
}

/// The seam to the SMTP client.
pub trait MailboxServers: Send + Sync {
    /// Asks the server of the mailbox's domain, for a bounded time.
    fn ask<'a>(&'a self, mailbox: &'a Mailbox) -> BoxFuture<'a, Answer>;
}

/// The reason for asking.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Callout {
    /// No list counts.
    Alone,
    /// The list lacks the address.
    SecondOpinion,
}

impl Callout {
    /// Returns the callout for a mailbox that is listed so; `None` if the list decides.
    pub(super) fn of(check: RecipientCheck, listing: MailboxLookup, mailbox: &Mailbox) -> Option<Callout> {
        match (check, listing) {
            (RecipientCheck::List, _) | (RecipientCheck::ListThenAsk, MailboxLookup::Found) => None,
            _ if name(mailbox.local()) == "postmaster" => None,
            (RecipientCheck::ListThenAsk, MailboxLookup::Missing) => Some(Callout::SecondOpinion),
            (RecipientCheck::Ask, _) | (_, MailboxLookup::None) => Some(Callout::Alone),
        }
    }

    /// Applies the table. A node refuses for good only if its settings are complete.
    pub(super) fn verdict(self, answer: Answer, is_complete: bool) -> Result<(), RejectReason> {
        match (answer, self) {
            (Answer::Exists, _) | (Answer::None | Answer::AcceptsAll, Callout::Alone) => Ok(()),
            (Answer::None, Callout::SecondOpinion) => Err(RejectReason::Unverified),
            (Answer::Unknown | Answer::AcceptsAll, _) if is_complete => Err(RejectReason::NoMailbox),
            (Answer::Unknown | Answer::AcceptsAll, _) => Err(RejectReason::RoutesIncomplete),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn p5_no_answer_and_stale_settings_refuse_nobody_for_good() {
        assert_eq!(Callout::Alone.verdict(Answer::None, true), Ok(()));
        assert_eq!(Callout::SecondOpinion.verdict(Answer::None, true), Err(RejectReason::Unverified));
        for callout in [Callout::Alone, Callout::SecondOpinion] {
            assert_eq!(callout.verdict(Answer::Unknown, true), Err(RejectReason::NoMailbox));
            assert_eq!(callout.verdict(Answer::Unknown, false), Err(RejectReason::RoutesIncomplete));
        }
    }
}
