//! Pure. The effect of one change of settings. It has no conditions, log indexes or mail, so any
//! cluster can apply it.

use bincode::{Decode, Encode};
use holdfast_cluster::COMMAND_BYTES_MAX;

use crate::queue::drill_domain;
use crate::queue::record_change::RecordWrite;
use crate::queue::tables::mailboxes::ListChange;
use crate::queue::tables::pauses::RoutePause;
use crate::queue::tables::routes::RouteChange;
use crate::queue::tagged::Tags;

/// Most encoded bytes of a change, so that it fits into a replica's log entry and into a row.
pub const CHANGE_BYTES_MAX: usize = COMMAND_BYTES_MAX - 1024;

/// The prefixes of the records that describe one cluster: its drills and its last backup.
const LOCAL_RECORDS: [&str; 2] = ["drill/", "backup/"];

/// A change. The order of fields is part of the log format.
#[derive(Clone, PartialEq, Eq, Debug, Default, Encode, Decode)]
pub struct SettingsChange {
    /// Writes of records, applied in order.
    pub records: Vec<RecordWrite>,
    /// Changes to mailbox lists by domain, applied in order.
    pub lists: Vec<(String, Vec<ListChange>)>,
    /// Changes to routes.
    pub routes: Vec<(String, RouteChange)>,
    /// New pauses; `None` resumes delivery.
    pub pauses: Vec<(String, Option<RoutePause>)>,
}

/// True if the record `key` stays in the cluster that writes it.
pub fn is_local_record(key: &str) -> bool {
    LOCAL_RECORDS.iter().any(|prefix| key.starts_with(prefix))
}

impl SettingsChange {
    /// Returns the part that all clusters share; `None` if all of it stays in its cluster.
    pub(crate) fn shared(mut self) -> Option<SettingsChange> {
        self.records.retain(|write| !is_local_record(&write.key));
        self.routes.retain(|(name, _)| !drill_domain::is_reserved(name));
        (self != SettingsChange::default()).then_some(self)
    }

    /// Returns the tags that a cluster must allow to apply the change.
    pub fn required_tags(&self) -> Tags {
        self.routes.iter().flat_map(|(_, change)| change.required_tags()).collect()
    }
}
