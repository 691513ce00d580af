//! Has the primary's leader merge the changes of a cluster that returns.
//!
//! That cluster keeps its settings until the primary's history includes them. An interrupted merge
//! therefore begins anew, and loses nothing.
//!
//! The panel answers 503 for a moment during a merge. If one side has changed more settings than
//! the table of last changes holds, there are extra conflicts. If the merged mailbox lists exceed
//! their limit, the operator must stop the returning cluster and remove some mailboxes.
//!
//! Below feature level 20, nothing is merged. The settings of the more recent primary win, and
//! `fleet status` lists the discarded changes for a week, so that they can be made again.

use holdfast_base::sync::lock;
use holdfast_cluster::Term;
use holdfast_core::queue::fleet::{ClusterNumber, FleetTable, Primacy};
use holdfast_core::queue::record_change::RecordWrite;
use holdfast_core::queue::shared_settings::change::SettingsChange;
use holdfast_core::queue::shared_settings::copy::SettingsCopy;
use holdfast_core::queue::shared_settings::position::Position;
use holdfast_core::queue::shared_settings::step::SettingsStep;
use holdfast_core::queue::{Queue, feature_level};
use holdfast_storage::codec;

use super::merge::{Branch, merge};
use super::messages::LAST_CHANGES_PER_STEP;
use super::settings_lease::{Notes, has_diverged, is_recent};
use super::state::SharedSettings;
use super::{awaited, roles};

/// Most conflicts in one log entry. Each may be as large as a record.
const CONFLICTS_PER_ENTRY: usize = 8;

const NO_HEAD: &str = "this cluster has no position";

/// The primary's next steps, in their order.
pub(super) struct Due {
    /// This may be an old copy of the primary. A new term keeps its serials apart from the lost ones.
    pub(super) needs_new_term: bool,
    /// The changes of the list of awaited clusters.
    pub(super) records: Vec<RecordWrite>,
    /// The cluster whose changes are merged.
    pub(super) source: Option<ClusterNumber>,
}

/// Decides from the other clusters' `notes` what the primary has to do.
pub(super) fn due(queue: &Queue, mut notes: Notes, primacy: Primacy) -> Option<Due> {
    let fleet = queue.fleet().filter(|_| queue.level() >= feature_level::MERGES && !queue.is_restoring())?;
    let living = roles::living(fleet);
    let history = queue.settings_journal().history();
    notes.retain(|it, (at, _)| living.contains(it) && is_recent(Some(*at)));
    let diverged =
        Vec::from_iter(notes.iter().filter(|(_, it)| has_diverged(&it.1, primacy, queue)).map(|it| *it.0));
    // A cluster that knows this primary changes nothing by itself any more.
    notes.retain(|_, (_, note)| note.primacy == Some(primacy));
    let followers = notes.iter().filter(|(_, it)| it.1.head.is_some_and(|it| history.includes(it)));
    let records = awaited::writes_due(queue, &Vec::from_iter(followers.map(|it| *it.0)), &diverged);
    Some(Due {
        needs_new_term: awaited::lacks_witness(fleet) && records.iter().any(|it| it.value.is_some()),
        records: records.into_iter().chain(awaited::note_of_gap(queue)).collect(),
        source: diverged.into_iter().find(|it| notes.contains_key(it)),
    })
}

impl SharedSettings {
    /// Merges each cluster whose settings have diverged, and keeps the list of awaited clusters.
    pub(super) async fn reunite(
        &self,
        term: Term,
        fleet: &FleetTable,
        primacy: Primacy,
    ) -> Result<(), String> {
        let notes = self.notes();
        let Some(Due { records, needs_new_term, source }) = due(&lock(&self.queue), notes, primacy) else {
            return Ok(());
        };
        if needs_new_term {
            self.fleet
                .change_roster(move |it| {
                    if it.primary == primacy {
                        it.primary.term += 1
                    }
                })
                .await?;
        }
        if !records.is_empty() {
            let head = lock(&self.queue).settings_journal().head().ok_or(NO_HEAD)?;
            self.change_after(term, head, SettingsChange { records, ..SettingsChange::default() }).await?;
        }
        let Some(source) = source else { return Ok(()) };
        let cluster = fleet.roster.name_of(source);
        let merged = Box::pin(self.merge_from(term, source)).await;
        let conflicts =
            merged.map_err(|why| format!("the changes of {cluster} are not merged yet: {why}"))?;
        tracing::info!(cluster, conflicts, "merged the settings of a cluster that has returned");
        Ok(())
    }

    /// Returns the number of conflicts.
    async fn merge_from(&self, term: Term, source: ClusterNumber) -> Result<usize, String> {
        let theirs = self.fetch_branch(source, self.ask_for_copy(source).await?).await?;
        let (history, last_changes, [items, same_items]) = {
            let queue = lock(&self.queue);
            (
                queue.settings_journal().history().clone(),
                queue.last_changes(),
                [0; 2].map(|_| queue.shared_settings()),
            )
        };
        let mut after = history.head().ok_or(NO_HEAD)?;
        let ends = theirs.ends_beyond(&history);
        let plan = move || {
            let ours = Branch { settings: SettingsCopy::of(items), history, last_changes };
            let (merged, conflicts) = merge(&ours, &theirs);
            (merged.changes_from(same_items), conflicts, ours, theirs)
        };
        let (changes, conflicts, ours, theirs) =
            holdfast_cluster::blocking(plan).await.map_err(|why| why.to_string())?;
        // A value that loses is saved before it is overwritten.
        let saving = conflicts
            .chunks(CONFLICTS_PER_ENTRY)
            .map(|it| SettingsChange { records: it.into(), ..SettingsChange::default() });
        for change in Vec::from_iter(saving.chain(changes).chain([SettingsChange::default()])) {
            after = self.change_after(term, after, change).await?;
        }
        for some in theirs.last_changes_for(&ours, after).chunks(LAST_CHANGES_PER_STEP) {
            self.commit_step(term, SettingsStep::LastChanges { copy: after.hash, positions: some.into() })
                .await?;
        }
        self.commit_step(term, SettingsStep::FinishMerge { after, ends }).await?;
        Ok(conflicts.len())
    }

    /// On the primary's leader, makes `change` if the settings are still at `after`. Returns its position.
    ///
    /// # Errors
    /// If they are not, or the change cannot be committed.
    pub async fn change_after(
        &self,
        term: Term,
        after: Position,
        change: SettingsChange,
    ) -> Result<Position, String> {
        let position = Position::after(Some(after), after.primacy, &codec::encode(&change));
        self.commit_step(term, SettingsStep::Merge { after, change }).await.map(|()| position)
    }
}
