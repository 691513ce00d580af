//! Pure. The tables that belong to the [service's state](crate::queue::service_state), as items.

use super::audit::{AuditLog, AuditRecord};
use super::mailboxes::Mailboxes;
use super::records::PanelRecords;
use super::revocations::Revocations;
use super::routes::Routes;
use super::sts_policies::SharedStsPolicies;
use crate::queue::drill_domain;
use crate::queue::message::ClusterTime;
use crate::queue::service_state::{StateItem, StateItems};

/// A table that is backed up. `Queue::load_part` in `restore.rs` loads its items.
pub(crate) trait SavedTable {
    /// True if its items come before those of other tables.
    const IS_FIRST: bool = false;

    /// Copies the table as it is at `now`. Holds the queue's lock, so it must share what it can.
    fn save(&self, now: ClusterTime) -> StateItems;
}

impl SavedTable for Mailboxes {
    fn save(&self, _: ClusterTime) -> StateItems {
        Box::new(self.lists().clone().into_iter().flat_map(|(domain, list)| {
            StateItem::of_list(&domain, &Vec::from_iter(list.names()), list.is_enforced)
        }))
    }
}

impl SavedTable for Routes {
    /// Leaves out the routes of drills, which end with their drill.
    fn save(&self, _: ClusterTime) -> StateItems {
        let entries = self.entries().clone().into_iter().filter(|(name, _)| !drill_domain::is_reserved(name));
        Box::new(entries.map(|(name, entry)| StateItem::Route(name, entry.route)))
    }
}

impl SavedTable for AuditLog {
    fn save(&self, _: ClusterTime) -> StateItems {
        Box::new(self.records().clone().into_iter().map(|it| StateItem::Audit(AuditRecord::clone(&it))))
    }
}

impl SavedTable for Revocations {
    /// A revoked operator must be out as soon as a restore begins.
    const IS_FIRST: bool = true;

    fn save(&self, _: ClusterTime) -> StateItems {
        Box::new(self.all().into_iter().map(StateItem::Revocation))
    }
}

impl SavedTable for PanelRecords {
    fn save(&self, now: ClusterTime) -> StateItems {
        Box::new(self.copy(now).map(StateItem::Record))
    }
}

impl SavedTable for SharedStsPolicies {
    fn save(&self, now: ClusterTime) -> StateItems {
        Box::new(self.copy(now).into_iter().map(StateItem::Policy))
    }
}
