//! Lists the values that lost in a merge of settings, and applies or dismisses them.

use holdfast_base::sync::lock;
use holdfast_core::queue::shared_settings::change::SettingsChange;
use holdfast_core::queue::shared_settings::copy::SettingsCopy;
use holdfast_fleet::settings::conflict::Conflict;
use serde::{Deserialize, Serialize};

use super::upkeep::unknown;
use crate::operations::context::{CONFIRM_TIMEOUT, LEASE_TIMEOUT, Operations};
use crate::operations::error::OperationError::{self, NotFound, NotLeader, Refused};

/// Most conflicts in one answer.
const CONFLICTS_MAX: usize = 200;

/// Attempts at a change, each of which another change may overtake.
const ATTEMPTS_MAX: usize = 5;

/// The first open conflicts. Scripts depend on the keys.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Conflicts {
    /// The number of all.
    pub total: usize,
    /// The first 200.
    pub conflicts: Vec<ConflictLine>,
}

/// One conflict.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ConflictLine {
    /// Its id.
    pub id: String,
    /// The setting.
    pub setting: String,
    /// The value that the merge kept.
    pub kept: String,
    /// The other value.
    pub other: String,
    /// False if only the panel or another command can set the other value.
    pub can_apply: bool,
}

impl Operations {
    /// Lists the open conflicts.
    ///
    /// # Errors
    /// If this cluster is in no fleet.
    pub fn conflicts(&self) -> Result<Conflicts, OperationError> {
        self.fleet_table()?;
        let queue = lock(&self.queue);
        let line = |(id, it): (&str, Conflict)| ConflictLine {
            id: id.into(),
            can_apply: it.change.is_some(),
            setting: it.setting,
            kept: it.kept,
            other: it.other,
        };
        Ok(Conflicts {
            total: Conflict::count(&queue),
            conflicts: Conflict::all(&queue).take(CONFLICTS_MAX).map(line).collect(),
        })
    }

    /// Closes the conflict `id`, and with `apply` sets its other value. Returns the setting in words.
    ///
    /// # Errors
    /// If there is no such conflict, or its other value cannot be applied.
    pub async fn resolve_conflict(&self, id: &str, apply: bool) -> Result<String, OperationError> {
        self.fleet_table()?;
        let settings = self.shared_settings();
        let mut failure = String::new();
        settings.wait_as_primary(LEASE_TIMEOUT).await?;
        for _ in 0..ATTEMPTS_MAX {
            let (found, head, items) = {
                let queue = lock(&self.queue);
                let found = Conflict::all(&queue).find(|it| it.0 == id).map(|it| it.1);
                (found, queue.settings_journal().head(), apply.then(|| queue.shared_settings()))
            };
            let missing = || {
                NotFound(format!(
                    "no conflict `{}` is open; see `holdfast fleet conflicts`",
                    id.escape_debug()
                ))
            };
            let (conflict, head) = found.zip(head).ok_or_else(missing)?;
            let refusal = |why| {
                Refused(format!(
                    "{} {why}; change it in the usual way, then dismiss the conflict",
                    conflict.setting
                ))
            };
            let mut change = match items.map(SettingsCopy::of) {
                None => SettingsChange::default(),
                Some(present) if conflict.is_outdated(&present) => {
                    return Err(refusal("has changed since the merge"));
                }
                Some(_) => conflict.change.clone().ok_or_else(|| refusal("depends on other settings"))?,
            };
            change.records.push(Conflict::closing(id));
            match settings.change_after(self.cluster.leading().ok_or(NotLeader)?, head, change).await {
                Ok(_) if settings.confirm(CONFIRM_TIMEOUT).await => return Ok(conflict.setting),
                Ok(_) => return Err(unknown("no second datacenter has confirmed the change".into())),
                Err(why) => failure = why,
            }
        }
        Err(unknown(failure))
    }
}
