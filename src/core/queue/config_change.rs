//! Pure. A change of routes, mailbox lists and pauses, which takes effect as a whole or not at all.

use std::collections::BTreeMap;

use bincode::{Decode, Encode};
use holdfast_cluster::LogIndex;

use super::tables::mailboxes::ListEdit;
use super::tables::pauses::RoutePause;
use super::tables::routes::RouteChange;

/// The change, by name. The order of fields is part of the log format.
///
/// Each route and list comes with the log index of its last change, or 0 if it must be absent.
#[derive(Clone, PartialEq, Eq, Debug, Default, Encode, Decode)]
pub struct ConfigChange {
    /// Changes to routes.
    pub routes: BTreeMap<String, (LogIndex, RouteChange)>,
    /// Changes to mailbox lists; `None` drops a list.
    pub mailboxes: BTreeMap<String, (LogIndex, Option<ListEdit>)>,
    /// New pauses; `None` resumes delivery.
    pub pauses: BTreeMap<String, Option<RoutePause>>,
}

impl ConfigChange {
    /// Lists the edits of the lists that stay.
    pub(super) fn list_edits(&self) -> impl Iterator<Item = (&str, &ListEdit)> {
        self.mailboxes.iter().filter_map(|(domain, (_, edit))| Some((domain.as_str(), edit.as_ref()?)))
    }
}
