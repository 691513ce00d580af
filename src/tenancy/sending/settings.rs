//! Pure. A customer's limits on sending, and each domain's settings and last check.

use holdfast_core::queue::outgoing::Quota;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::credential::SendingCredential;
use crate::dkim_keys::DkimKeys;
use crate::domain::Domain;
use crate::error::ServiceResult;
use crate::ids::CustomerId;
use crate::kind::Kind;
use crate::record::Key;
use crate::transaction::Transaction;

/// Limits on the recipients of outgoing mail. Each period begins with its first recipient.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct SendingLimits {
    /// Recipients at which one sender address is suspended.
    pub sender_per_hour: u32,
    /// Rejected recipients at which it is suspended, if they are over 30 % of its recipients.
    pub rejected_per_hour: u32,
    /// Most recipients of one credential in an hour.
    pub credential_per_hour: u32,
    /// Most recipients of one credential in a day.
    pub credential_per_day: u32,
    /// Most recipients of the customer in a day.
    pub customer_per_day: u32,
}

impl Default for SendingLimits {
    fn default() -> Self {
        SendingLimits::from([500, 50, 2000, 10_000, 20_000])
    }
}

impl From<Quota> for SendingLimits {
    fn from(values: Quota) -> Self {
        let [sender_per_hour, rejected_per_hour, credential_per_hour, credential_per_day, customer_per_day] =
            values;
        SendingLimits {
            sender_per_hour,
            rejected_per_hour,
            credential_per_hour,
            credential_per_day,
            customer_per_day,
        }
    }
}

impl SendingLimits {
    /// The panel's labels, in the order of [`SendingLimits::values`].
    pub const LABELS: [&str; 5] = [
        "Recipients per sender per hour",
        "Rejected recipients per sender per hour",
        "Recipients per credential per hour",
        "Recipients per credential per day",
        "Recipients per day, for all domains",
    ];

    /// Each limit's field and its words in the command line, in the order of [`SendingLimits::values`].
    pub const NAMES: [(&str, &str); 5] = [
        ("sender_per_hour", "Recipients of one sender an hour"),
        ("rejected_per_hour", "Rejected recipients of one sender an hour"),
        ("credential_per_hour", "Recipients of one credential an hour"),
        ("credential_per_day", "Recipients of one credential a day"),
        ("customer_per_day", "Recipients of all domains a day"),
    ];

    /// Returns the key of a customer's limits.
    pub fn key(customer: &CustomerId) -> Key<SendingLimits> {
        Key::new(Kind::SendingLimits, customer.as_str())
    }

    /// Returns the values.
    pub fn values(self) -> Quota {
        [
            self.sender_per_hour,
            self.rejected_per_hour,
            self.credential_per_hour,
            self.credential_per_day,
            self.customer_per_day,
        ]
    }
}

/// A domain's settings for outgoing mail.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DomainSending {
    /// True if its mail leaves only within TLS.
    pub require_tls: bool,
}

impl DomainSending {
    /// Returns the key of the record.
    pub fn key(customer: &CustomerId, domain: &str) -> Key<DomainSending> {
        Key::new(Kind::Sending, &format!("{customer}/{domain}"))
    }
}

/// Whether DKIM, SPF and DMARC were in order at their last check; `None` if one never was.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LastCheck {
    /// The three results.
    pub passed: [Option<bool>; 3],
}

impl LastCheck {
    /// Returns the key of the record.
    pub fn key(claim: &Domain) -> Key<LastCheck> {
        Key::new(Kind::SendingCheck, &format!("{}/{}", claim.customer, claim.name))
    }
}

/// Deletes the keys and settings of a domain that its customer no longer owns.
pub fn forget(tx: &mut Transaction<'_>, claim: &Domain) {
    tx.delete(&DkimKeys::of_customer(&claim.customer, &claim.name));
    tx.delete(&DomainSending::key(&claim.customer, &claim.name));
    tx.delete(&LastCheck::key(claim));
}

/// Deletes the credentials, limits and suspensions of a customer that is being removed.
pub fn erase(tx: &mut Transaction<'_>, customer: &CustomerId) -> ServiceResult<()> {
    tx.delete(&SendingLimits::key(customer));
    tx.delete_under(&Kind::Suspension.key(&format!("{customer}/")));
    SendingCredential::delete_all(tx, customer, |_| true)
}
