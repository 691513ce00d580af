//! Pure. A customer's terms with its reseller.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::ids::ResellerId;
use super::permission::Detail;

/// How much of a customer's mail its reseller sees.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum MailAccess {
    /// Nothing: no log, quarantine or sender lists.
    None,
    /// Senders, recipients and subjects. It can release quarantined mail.
    Subjects,
    /// Also the text of quarantined mail.
    Text,
}

impl MailAccess {
    /// Returns the most that it shows.
    pub fn detail(self) -> Option<Detail> {
        [None, Some(Detail::Subject), Some(Detail::Content)][self as usize]
    }

    /// Returns it for people.
    pub fn label(self) -> &'static str {
        [
            "no mail",
            "senders, recipients and subjects",
            "senders, recipients, subjects and the text of quarantined mail",
        ][self as usize]
    }
}

/// A customer's terms with its reseller.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Terms {
    /// The reseller.
    pub id: ResellerId,
    /// What it sees of the mail.
    pub mail_access: MailAccess,
}
