//! Pure. The mail that belongs to a change: an invitation, a login link, a notice, a digest.

use holdfast_core::smtp::address::Mailbox;
use maud::Markup;

use super::ids::Realm;

/// A mail from the panel's sender to one recipient.
#[derive(Clone)]
pub struct Mail {
    /// The realm whose matter it is.
    pub realm: Realm,
    /// The recipient.
    pub to: Mailbox,
    /// The subject.
    pub subject: String,
    /// The body, with `\n` between lines. A link stands on a line of its own.
    pub text: String,
    /// The content as HTML, if it is not made from the text. Both then have their final times.
    pub html: Option<Markup>,
}

impl Mail {
    /// Returns a mail whose HTML is made from its text.
    pub fn new(realm: &Realm, to: Mailbox, subject: String, text: String) -> Mail {
        Mail { realm: realm.clone(), to, subject, text, html: None }
    }
}
