//! Pure. A change of records with its route, mailbox lists and mail, which take effect together.

use std::fmt;

use bincode::{Decode, Encode};
use holdfast_cluster::LogIndex;

use super::message::{Envelope, MessageId};
use super::notice::{Notice, Origin};
use super::tables::mailboxes::ListChange;
use super::tables::routes::RouteChange;

/// Most bytes of a key.
pub const KEY_BYTES_MAX: usize = 1024;
/// Most bytes of a value.
pub const VALUE_BYTES_MAX: usize = 64 << 10;

/// The beginning of the keys of senders. A list's packed record has its entries' common beginning as its key.
pub const SENDERS: &str = "sender/";
/// The value that removes a packed sender. It gets the headroom of a deletion.
pub const REMOVED: &[u8] = &[5];

/// Sets or deletes a record. The order of fields is part of the log format.
#[derive(Clone, PartialEq, Eq, Encode, Decode)]
pub struct RecordWrite {
    /// The key, at most [`KEY_BYTES_MAX`].
    pub key: String,
    /// The value, at most [`VALUE_BYTES_MAX`]; `None` deletes the record.
    pub value: Option<Vec<u8>>,
    /// Cluster time after which the record is garbage. It may be deleted later, never sooner.
    pub ttl_ms: Option<u64>,
}

impl RecordWrite {
    /// True if it removes a packed sender.
    pub(crate) fn removes_sender(&self) -> bool {
        self.key.starts_with(SENDERS) && self.value.as_deref() == Some(REMOVED)
    }
}

/// Omits the value, which may be secret.
impl fmt::Debug for RecordWrite {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {:?} bytes for {:?} ms", self.key, self.value.as_ref().map(Vec::len), self.ttl_ms)
    }
}

/// Changes a route. The order of fields is part of the log format.
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub struct RouteWrite {
    /// The domain, in normal form.
    pub domain: String,
    /// The change.
    pub change: RouteChange,
    /// Log index of the route's last change, 0 for no route; `None` sets no condition.
    pub only_if: Option<LogIndex>,
}

/// Changes a mailbox list. The order of fields is part of the log format.
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub struct ListWrite {
    /// The domain, in normal form.
    pub domain: String,
    /// The change.
    pub change: ListChange,
    /// Log index of the list's last change before this entry, 0 for no list.
    pub only_if: LogIndex,
}

/// A change as its author describes it. All of it takes effect, or none.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct RecordChange {
    /// The records that the change relies on, each with its last change; 0 if absent.
    pub seen: Vec<(String, LogIndex)>,
    /// The writes, applied in order.
    pub writes: Vec<RecordWrite>,
    /// A change to a route.
    pub route: Option<RouteWrite>,
    /// Changes to lists, applied in order. Only one list may gain names.
    pub mailboxes: Vec<ListWrite>,
    /// A mail to send.
    pub notice: Option<Notice>,
}

/// A [`RecordChange`] in the log. The order of fields is part of the log format.
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub struct RecordsCommand {
    /// Identifies repeated proposals, and is the queue id of the notice.
    pub id: MessageId,
    /// See [`RecordChange::seen`].
    pub seen: Vec<(String, LogIndex)>,
    /// See [`RecordChange::writes`].
    pub writes: Vec<RecordWrite>,
    /// See [`RecordChange::route`].
    pub route: Option<RouteWrite>,
    /// See [`RecordChange::mailboxes`].
    pub mailboxes: Vec<ListWrite>,
    /// The notice's envelope and size in bytes. Its content is the entry's body.
    pub notice: Option<(Envelope, u64)>,
}

impl RecordChange {
    /// Returns the command and the body of the change's log entry.
    pub fn into_entry(self, id: MessageId, origin: &Origin<'_>) -> (Box<RecordsCommand>, Vec<u8>) {
        let RecordChange { seen, writes, route, mailboxes, notice } = self;
        let body = notice.as_ref().map(|notice| notice.compose(id, origin)).unwrap_or_default();
        let notice = notice.map(|notice| (notice.envelope(origin), body.len() as u64));
        (Box::new(RecordsCommand { id, seen, writes, route, mailboxes, notice }), body)
    }
}

impl RecordsCommand {
    /// Checks the bounds that do not depend on the queue's state.
    ///
    /// # Errors
    /// The bound that is exceeded.
    pub fn check(&self) -> Result<(), String> {
        for RecordWrite { key, value, .. } in &self.writes {
            if key.len() > KEY_BYTES_MAX {
                return Err(format!("a record's key is longer than {KEY_BYTES_MAX} bytes"));
            }
            if value.as_ref().is_some_and(|value| value.len() > VALUE_BYTES_MAX) {
                return Err(format!("a record is larger than {VALUE_BYTES_MAX} bytes"));
            }
        }
        // A list's row keys come from the entry that creates it, so an entry creates at most one.
        let mut growing = None;
        for ListWrite { domain, change, .. } in &self.mailboxes {
            let is_allowed = match change {
                ListChange::Add(_) => *growing.get_or_insert(domain) == domain,
                ListChange::Drop => growing != Some(domain),
                ListChange::Remove(_) | ListChange::Enforce => true,
            };
            if !is_allowed {
                return Err("a change may add mailboxes to one list only, and must keep that list".into());
            }
        }
        Ok(())
    }

    /// Returns the list that gains names, and those names.
    pub(super) fn added_mailboxes(&self) -> Option<(&str, Vec<String>)> {
        let mut added: Option<(&str, Vec<String>)> = None;
        for write in &self.mailboxes {
            if let ListChange::Add(names) = &write.change {
                added.get_or_insert((write.domain.as_str(), Vec::new())).1.extend_from_slice(names);
            }
        }
        added
    }
}
