//! Brings a cluster's settings to those of another, on its leader: change by change, or by a full
//! copy.
//!
//! A full copy is fetched whole before any of it is applied, so a source that fails leaves no
//! mixture.
//!
//! A replica takes one if it is new, is behind the journal's oldest change, or has come across a
//! merge. Its leader holds the copy in memory. A replica that is cut off from the primary follows
//! the other replica.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use holdfast_base::clock;
use holdfast_base::sync::lock;
use holdfast_cluster::{Bytes, Fence, Term};
use holdfast_core::queue::Command;
use holdfast_core::queue::answer::CommandResult;
use holdfast_core::queue::feature_level;
use holdfast_core::queue::fleet::ClusterNumber;
use holdfast_core::queue::shared_settings::change::SettingsChange;
use holdfast_core::queue::shared_settings::copy::SettingsCopy;
use holdfast_core::queue::shared_settings::position::{History, Position};
use holdfast_core::queue::shared_settings::step::SettingsStep;
use holdfast_core::queue::tables::settings_journal::DISCARDED_MAX;
use holdfast_tenancy::kind::is_backed_up;

use super::merge::Branch;
use super::messages::{Answer, Ask, LAST_CHANGES_PER_STEP};
use super::state::SharedSettings;

/// Time for one step to be committed.
const STEP_TIMEOUT: Duration = Duration::from_secs(15);
const UNEXPECTED: &str = "it gave an answer that does not fit the call";

/// The result of one request for changes.
pub(super) enum Progress {
    /// The source has no further change.
    Current,
    /// Changes were applied, and there may be more.
    Advanced,
    /// The source's journal does not lead on from here. It is at this position.
    Apart(Option<Position>),
}

/// A full copy that waits on a node of another cluster.
pub(super) struct OfferedCopy {
    copy: u64,
    node: u64,
    history: History,
}

/// Words what `changes` touched, up to [`DISCARDED_MAX`] lines. Records appear by kind, because a key
/// may name a customer. Counts and last results of deliveries are left out.
fn describe(changes: &[Arc<SettingsChange>]) -> Vec<String> {
    let mut lines = BTreeSet::new();
    for SettingsChange { records, lists, routes, pauses } in changes.iter().map(|change| &**change) {
        lines.extend(routes.iter().map(|(name, _)| format!("the route of {name}")));
        lines.extend(lists.iter().map(|(domain, _)| format!("the mailboxes of {domain}")));
        lines.extend(pauses.iter().map(|(name, _)| format!("the pause of {name}")));
        let kinds =
            records.iter().filter(|it| is_backed_up(&it.key)).filter_map(|it| it.key.split('/').next());
        lines.extend(kinds.map(|kind| format!("the panel's records of the kind `{kind}`")));
    }
    let mut lines = Vec::from_iter(lines);
    if lines.len() > DISCARDED_MAX {
        let more = lines.drain(DISCARDED_MAX - 1..).count();
        lines.push(format!("{more} more"));
    }
    lines
}

impl SharedSettings {
    pub(super) async fn commit_step(&self, term: Term, step: SettingsStep) -> Result<(), String> {
        let command = Command::Settings { step };
        if !lock(&self.queue).allows(&command) {
            return Err("it has settings that a node of this cluster does not know: upgrade it".into());
        }
        let command = command.encode().into();
        let deadline = clock::after(STEP_TIMEOUT);
        let proposed = self.cluster.propose(command, Bytes::new(), Fence::Term(term), false, deadline).await;
        let proposed = proposed.map_err(|why| why.to_string())?;
        self.cluster.wait_until_applied(proposed.at.index.0 + 1).await;
        match CommandResult::decode(&proposed.outcome) {
            Some(CommandResult::Done) => Ok(()),
            result => Err(format!("a change was not applied: {result:?}")),
        }
    }

    /// Applies the next changes of `source`. With `waits`, the source waits a moment for one.
    pub(super) async fn follow_once(
        &self,
        term: Term,
        source: ClusterNumber,
        after: Position,
        waits: bool,
    ) -> Result<Progress, String> {
        match self.ask(source, None, &Ask::Changes { after, waits }).await? {
            Answer::Changes(changes) if changes.is_empty() => Ok(Progress::Current),
            Answer::Changes(changes) => {
                for change in changes {
                    self.commit_step(term, SettingsStep::Follow(change)).await?;
                }
                Ok(Progress::Advanced)
            }
            Answer::Head(head) => Ok(Progress::Apart(head)),
            _ => Err(UNEXPECTED.into()),
        }
    }

    pub(super) async fn ask_for_copy(&self, source: ClusterNumber) -> Result<OfferedCopy, String> {
        match self.ask(source, None, &Ask::Copy).await? {
            Answer::Copy { copy, node, history } => Ok(OfferedCopy { copy, node, history }),
            _ => Err(UNEXPECTED.into()),
        }
    }

    fn can_merge(&self) -> bool {
        lock(&self.queue).level() >= feature_level::MERGES
    }

    pub(super) async fn fetch_branch(
        &self,
        source: ClusterNumber,
        offer: OfferedCopy,
    ) -> Result<Branch, String> {
        let OfferedCopy { copy, node, history } = offer;
        let mut last_changes = Vec::new();
        while self.can_merge() {
            match self.ask(source, Some(node), &Ask::LastChanges { copy }).await? {
                Answer::LastChanges(more) if more.is_empty() => break,
                Answer::LastChanges(more) => last_changes.extend(more),
                _ => return Err(UNEXPECTED.into()),
            }
        }
        let mut settings = SettingsCopy::default();
        for number in 0.. {
            match self.ask(source, Some(node), &Ask::Parts { copy, number }).await? {
                Answer::Parts(parts) if parts.is_empty() => break,
                Answer::Parts(parts) => {
                    parts.into_iter().flat_map(|part| part.0).for_each(|it| settings.add(it))
                }
                _ => return Err(UNEXPECTED.into()),
            }
        }
        Ok(Branch { settings, history, last_changes })
    }

    /// Takes a full copy of the settings of `source`. Returns false if that would undo changes which await their merge.
    pub(super) async fn take_copy(&self, term: Term, source: ClusterNumber) -> Result<bool, String> {
        let offer = self.ask_for_copy(source).await?;
        let copy = offer.copy;
        let head = offer.history.head().ok_or(UNEXPECTED)?;
        let own = lock(&self.queue).settings_journal().head();
        match own.filter(|own| !offer.history.includes(*own)) {
            // A restored primary must hand over.
            Some(own) if own.primacy >= head.primacy => {
                return Err("it lacks changes that this cluster has".into());
            }
            Some(_) if self.can_merge() => return Ok(false),
            _ => {}
        }
        let Branch { settings, history, last_changes } = self.fetch_branch(source, offer).await?;
        let missing = lock(&self.queue).settings_journal().missing_from(&history);
        let discarded = describe(&missing);
        if !discarded.is_empty() {
            tracing::warn!("another primary's settings replace changes to {}", discarded.join(", "));
        }
        self.commit_step(term, SettingsStep::BeginCopy { copy, discarded }).await?;
        let own_items = lock(&self.queue).shared_settings();
        let changes = settings.changes_from(own_items);
        let entries = changes.len();
        for change in changes {
            self.commit_step(term, SettingsStep::Mend { copy, change }).await?;
        }
        for positions in last_changes.chunks(LAST_CHANGES_PER_STEP) {
            self.commit_step(term, SettingsStep::LastChanges { copy, positions: positions.into() }).await?;
        }
        self.commit_step(term, SettingsStep::FinishCopy { copy, head, ends: history.ends().to_vec() })
            .await?;
        tracing::info!(serial = head.serial, entries, "took a full copy of the fleet's settings");
        Ok(true)
    }
}
