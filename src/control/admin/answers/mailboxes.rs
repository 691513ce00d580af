//! Pure. The answers to requests for mailbox lists.

use serde::{Deserialize, Serialize};

use crate::operations::mailboxes::ListSummary;

/// A domain's list, without its names.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct List {
    /// The domain, in normal form.
    pub domain: String,
    /// Number of mailboxes.
    pub mailboxes: usize,
    /// True if recipients outside the list are refused.
    pub enforced: bool,
    /// The log entry that last changed the list; 0 if there is no list.
    pub changed_by: u64,
}

/// An item of the answer for one domain.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(untagged, expecting = "expected a list's summary or its names")]
pub enum ListItem {
    /// The first item.
    Summary(List),
    /// Each further item.
    Names {
        /// Some of the mailboxes, without their domain.
        names: Vec<String>,
    },
}

/// The result of changing a list.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ListChanged {
    /// The log entry of the change.
    pub changed_by: u64,
}

impl From<ListSummary> for List {
    fn from(list: ListSummary) -> List {
        let ListSummary { domain, mailboxes, is_enforced, changed_by } = list;
        List { domain, mailboxes, enforced: is_enforced, changed_by: changed_by.0 }
    }
}
