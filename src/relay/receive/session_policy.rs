//! Pure. The seam between the SMTP session and the node.

use holdfast_core::smtp::address::{Mailbox, ReversePath};
use holdfast_core::smtp::reply::Reply;

use super::policy::recipient_policy::{RejectReason, RelayRight};

/// The questions that a session asks about its client and the node.
pub trait SessionPolicy {
    /// True if the client may use XCLIENT and XFORWARD.
    fn may_use_xclient(&self) -> bool;
    /// True if the client may relay without logging in.
    fn may_relay(&self) -> bool;
    /// True at a listener for customers. A login there is no right to relay: the sender decides.
    fn is_for_customers(&self) -> bool {
        false
    }
    /// Decides whether the sender of `user` is accepted. Returns how many recipients it may name.
    fn sender(&self, _sender: &ReversePath, _user: Option<&str>) -> Result<usize, Reply> {
        Ok(usize::MAX)
    }
    /// Decides whether a recipient is accepted, and on which ground.
    fn recipient(
        &self,
        sender: &ReversePath,
        mailbox: &Mailbox,
        may_relay: bool,
    ) -> Result<RelayRight, RejectReason>;
    /// Returns the sender for whom we have made the SRS address `mailbox`.
    fn original_sender(&self, _mailbox: &Mailbox) -> Option<Mailbox> {
        None
    }
    /// Returns the customer for whom mail to `domain` is accepted now.
    fn owner_of(&self, _domain: &str) -> Option<String> {
        None
    }
    /// False if recipients at these different domains need a transaction each.
    fn may_share_transaction(&self, _domains: [&str; 2]) -> bool {
        true
    }
    /// True if a route covers `domain`, including the route `*`.
    fn has_route(&self, domain: &str) -> bool;
    /// Returns the reply to MAIL if the node accepts no mail at present.
    fn not_accepting(&self) -> Option<Reply>;
    /// True if every member of the cluster can store DSN and SMTPUTF8 parameters.
    fn keeps_extensions(&self) -> bool;
}
