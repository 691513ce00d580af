//! Pure. The reasons for refusing a customer's outgoing mail or login, and their replies.
//!
//! A reply is temporary if the customer can mend its cause while the mail waits at its server.

use holdfast_core::queue::outgoing::Limit;
use holdfast_core::smtp::reply::Reply;

use crate::error::ServiceError;

/// A reason.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Denial {
    /// The client has no credential, or none for the sender's domain.
    /// Remedy: Log in, or create a credential under Outgoing mail in the panel.
    Unknown,
    /// The password is wrong.
    /// Remedy: Correct it, or create a new credential.
    WrongPassword,
    /// The credential has reached its end.
    /// Remedy: Create a new credential.
    Expired,
    /// The login is limited to other networks.
    /// Remedy: Send from one of them, or create a credential for this one.
    WrongNetwork,
    /// Staff have not approved the network.
    /// Remedy: Have staff approve it (smarthost.md).
    Unapproved,
    /// Several customers have the client's address, and the message names none of them.
    /// Remedy: Use a login.
    SharedAddress,
    /// The envelope sender is too long, or too odd, to be rewritten.
    /// Remedy: Use a simpler envelope sender.
    UnfitSender,
    /// The author is in the service's domain, which has not signed the message.
    /// Remedy: Put an address of the customer's domain in From.
    ServiceAuthor,
    /// The envelope sender is not in the credential's verified domains, and it may not forward.
    /// Remedy: Verify the domain, or use a credential that covers it or allows forwarding.
    ForeignSender,
    /// The author is not in the credential's verified domains, and the mail is no permitted
    /// forwarding.
    /// Remedy: Verify the domain, or use a credential that covers it or allows forwarding.
    ForeignAuthor,
    /// The header has no From with exactly one address.
    /// Remedy: Fix the sending program.
    NoAuthor,
    /// A cloud's mail lacks the tenant's id, or a recent signature of its domain.
    /// Remedy: Check the credential's tenant, and turn on DKIM for the domain at the cloud
    /// provider.
    NotOfTenant,
    /// The domain has no active DKIM key.
    /// Remedy: Publish the DKIM record shown under Outgoing mail in the panel.
    NoKey,
    /// DNS has lacked the active key's record for days.
    /// Remedy: Publish the record again.
    KeyUnpublished,
    /// The sender reached a limit, and waits for an administrator.
    /// Remedy: Check the account for abuse, then resume it under Outgoing mail in the panel.
    Suspended,
    /// Staff have set the limit of the customer to zero.
    /// Remedy: Have staff raise it (smarthost.md).
    Stopped,
    /// A limit on outgoing mail leaves no room.
    /// Remedy: Wait until the period ends, or have the limit raised (smarthost.md).
    OverLimit(Limit),
    /// This node cannot open the domain's key.
    /// Remedy: Give it the same `[authentication] key_file` as the other nodes.
    CannotSign,
    /// This node's settings may be outdated, or a DNS lookup for a cloud's credential failed.
    /// Remedy: Check `holdfast status`, `holdfast fleet status` and the node's name servers.
    Unsure,
}

impl From<ServiceError> for Denial {
    fn from(_: ServiceError) -> Denial {
        Denial::Unsure
    }
}

impl Denial {
    /// The values of [`Denial::label`].
    pub const LABELS: [&str; 6] = ["credential", "identity", "dkim_key", "limit", "cannot_sign", "unsure"];

    /// Returns the label under which it is counted.
    pub fn label(self) -> &'static str {
        match self {
            Self::Unknown
            | Self::WrongPassword
            | Self::Expired
            | Self::WrongNetwork
            | Self::Unapproved
            | Self::SharedAddress => "credential",
            Self::ForeignSender
            | Self::ForeignAuthor
            | Self::NoAuthor
            | Self::NotOfTenant
            | Self::UnfitSender
            | Self::ServiceAuthor => "identity",
            Self::NoKey | Self::KeyUnpublished => "dkim_key",
            Self::Suspended | Self::Stopped | Self::OverLimit(_) => "limit",
            Self::CannotSign => "cannot_sign",
            Self::Unsure => "unsure",
        }
    }

    /// Returns the refusal as its customer's page shows it.
    pub fn words(self) -> String {
        let reply = self.reply();
        format!("{} {}", reply.code(), reply.text())
    }

    /// Returns the reply.
    pub fn reply(self) -> Reply {
        let (code, status, text) = match self {
            Self::Unknown => (
                530,
                "5.7.0",
                "Authentication required: log in, or send as your own domain from an approved address",
            ),
            Self::WrongPassword => (535, "5.7.8", "The password is wrong"),
            Self::SharedAddress => (
                450,
                "4.7.1",
                "Several accounts send from this address or tenant; use a login, or ask support",
            ),
            Self::UnfitSender => {
                (553, "5.1.7", "The sender's address is too long or too odd to be forwarded")
            }
            Self::ServiceAuthor => {
                (550, "5.7.1", "From has no domain, or has ours; write an address of your own domain")
            }
            Self::Expired => (450, "4.7.1", "This credential has expired"),
            Self::WrongNetwork => (530, "5.7.0", "This login may not be used from this address"),
            Self::Unapproved => (450, "4.7.1", "Support has not approved this address yet"),
            Self::ForeignSender => {
                (550, "5.7.1", "The sender is not in a verified domain of this credential")
            }
            Self::ForeignAuthor => {
                (550, "5.7.1", "The address in From is not in a verified domain of this credential")
            }
            Self::NoAuthor => {
                (550, "5.7.1", "The message needs one From field with exactly one address, with its domain")
            }
            Self::NotOfTenant => (
                550,
                "5.7.1",
                "The message lacks your tenant's id, or its DKIM signature of the last three days",
            ),
            Self::NoKey => {
                (450, "4.7.1", "The domain has no active DKIM key; see Outgoing mail in the control panel")
            }
            Self::KeyUnpublished => {
                (450, "4.7.1", "The domain's DKIM record is gone; see Outgoing mail in the control panel")
            }
            Self::Suspended => (
                450,
                "4.7.1",
                "This sender is suspended; an administrator can resume it under Outgoing mail in the control panel",
            ),
            Self::Stopped => (450, "4.7.1", "Outgoing mail of this account is stopped; ask support"),
            Self::OverLimit(limit) => (
                450,
                "4.7.1",
                match limit {
                    Limit::SenderPerHour | Limit::RejectedPerHour => {
                        "The sender's limit for this hour is reached"
                    }
                    Limit::CredentialPerHour => "The credential's limit for this hour is reached",
                    Limit::CredentialPerDay => "The credential's limit for this day is reached",
                    Limit::CustomerPerDay => "The account's limit for this day is reached",
                },
            ),
            Self::CannotSign => (451, "4.3.5", "This node cannot sign mail now, try again later"),
            Self::Unsure => (451, "4.3.0", "Temporary lookup failure, try again later"),
        };
        Reply::new(code, status, text)
    }
}
