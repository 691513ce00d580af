//! Pure. The plain-text mail that belongs to a change: an invitation, a login link, a test mail.

use holdfast_core::smtp::address::Mailbox;

/// A mail from the panel's sender to one recipient.
#[derive(Clone)]
pub struct Mail {
    /// The recipient.
    pub to: Mailbox,
    /// The subject.
    pub subject: String,
    /// The body, with `\n` between lines.
    pub text: String,
}
