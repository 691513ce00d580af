//! Pure. A mail transaction, as the session hands it over at DATA or the first BDAT.

use std::net::IpAddr;

use holdfast_core::smtp::address::{Mailbox, ReversePath};
use holdfast_core::smtp::command::MailParameters;
use holdfast_core::smtp::dsn_options;

use super::policy::recipient_policy::RelayRight;

/// A recipient that got 250.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct AcceptedRecipient {
    /// The address.
    pub mailbox: Mailbox,
    /// The ground on which it was accepted.
    pub right: RelayRight,
    /// The customer who owned its domain then. The domain may be removed before the data ends.
    pub owner: Option<String>,
    /// The NOTIFY and ORCPT parameters.
    pub dsn: dsn_options::DsnRecipientOptions,
}

/// A transaction that is ready for its data.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Transaction {
    /// The name in EHLO or HELO, and whether it was EHLO.
    pub helo: (String, bool),
    /// The reverse-path.
    pub sender: ReversePath,
    /// The accepted recipients, without duplicates.
    pub recipients: Vec<AcceptedRecipient>,
    /// The parameters of MAIL.
    pub parameters: MailParameters,
    /// The user, if the client has logged in.
    pub user: Option<String>,
    /// The original client's address, from XFORWARD.
    pub forwarded_for: Option<IpAddr>,
    /// True if the message may have further recipients, which the session has refused or put off.
    pub is_partial: bool,
}

impl Transaction {
    /// True if it brings a bounce to one of our SRS addresses.
    pub(super) fn is_return(&self) -> bool {
        self.recipients.iter().any(|to| matches!(to.right, RelayRight::Return { .. }))
    }
}
