//! Pure. The mark of mail that a customer sends through us, and the limits that count it.
//!
//! The order of variants and fields is part of the format.

use bincode::{Decode, Encode};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// One limit on recipients.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Limit {
    /// Recipients of one sender address in an hour.
    SenderPerHour,
    /// Recipients of one sender address that were rejected in an hour.
    RejectedPerHour,
    /// Recipients of one credential in an hour.
    CredentialPerHour,
    /// Recipients of one credential in a day.
    CredentialPerDay,
    /// Recipients of the customer in a day.
    CustomerPerDay,
}

impl Limit {
    /// The limits that count accepted recipients.
    pub const OF_ACCEPTED: [Limit; 4] =
        [Limit::SenderPerHour, Limit::CredentialPerHour, Limit::CredentialPerDay, Limit::CustomerPerDay];

    /// True if reaching it suspends the sender. The others end with their period.
    pub fn suspends(self) -> bool {
        matches!(self, Limit::SenderPerHour | Limit::RejectedPerHour)
    }

    /// Returns the length of its period, which begins with the first recipient.
    pub fn period_s(self) -> u64 {
        match self {
            Limit::SenderPerHour | Limit::RejectedPerHour | Limit::CredentialPerHour => 3600,
            Limit::CredentialPerDay | Limit::CustomerPerDay => 86_400,
        }
    }
}

/// The value of each [`Limit`], in the order of its variants.
pub type Quota = [u32; 5];

/// The parties against whose limits a message counts.
#[derive(Clone, Debug, Default, PartialEq, Eq, Encode, Decode, Serialize, Deserialize)]
pub struct Account {
    /// The customer's id.
    pub customer: String,
    /// The credential's id.
    pub credential: String,
    /// The envelope sender in lower case; the author if that is null. One outside the proven
    /// domains is written `via=LOCAL=DOMAIN@PROVEN`.
    pub sender: String,
    /// Rises when the sender is resumed, so that its counts begin anew.
    pub round: u64,
}

impl Account {
    /// Names the party that `limit` counts.
    pub fn party(&self, limit: Limit) -> &str {
        match limit {
            Limit::SenderPerHour | Limit::RejectedPerHour => &self.sender,
            Limit::CredentialPerHour | Limit::CredentialPerDay => &self.credential,
            Limit::CustomerPerDay => &self.customer,
        }
    }
}

/// The mark of a customer's outgoing message.
#[derive(Clone, Debug, Default, PartialEq, Eq, Encode, Decode)]
pub struct Outgoing {
    /// The parties that it counts against.
    pub account: Account,
    /// This cluster's shares of the limits at acceptance. They travel here because the state machine reads no record.
    pub quota: Quota,
    /// The DNS name of the key with which we signed it.
    pub key_name: Option<String>,
}

/// A part of one limit that moves from one cluster to another, until the borrower's period ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
pub struct Loan {
    /// A random number, so that a repeated proposal counts once.
    pub id: u64,
    /// The limit.
    pub limit: Limit,
    /// The number of recipients.
    pub recipients: u32,
    /// Its duration.
    pub lasts_ms: u64,
}

/// A step in lending.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
pub enum LoanStep {
    /// Gives up as much of the loan as has room in this cluster's `share`.
    Lend {
        /// The loan that is asked for.
        loan: Loan,
        /// This cluster's share of the limit.
        share: u32,
    },
    /// Takes what another cluster has given up.
    Borrow(Loan),
    /// Notes that all clusters together have counted these recipients, which reach the limit.
    Reached(Loan),
}
