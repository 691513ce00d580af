//! Pure. Journals the primary's changes of settings, and applies a replica's steps.

use holdfast_cluster::{LogIndex, LogPosition};
use holdfast_storage::codec;

use super::change::{CHANGE_BYTES_MAX, SettingsChange};
use super::position::Position;
use super::step::{FollowedChange, SettingsStep};
use crate::queue::answer::CommandResult;
use crate::queue::changes::Change;
use crate::queue::command::Command;
use crate::queue::feature_level;
use crate::queue::fleet::Primacy;
use crate::queue::message::ClusterTime;
use crate::queue::state::Queue;
use crate::queue::tables::last_changes::SettingId;
use crate::queue::tables::mailboxes::{ListChange, ListEdit};
use crate::queue::tables::restore_state::RestoreState;
use crate::queue::tables::settings_journal::SettingsJournal;

/// The journal's part in a command, decided before the command is applied.
pub(crate) enum Journalled {
    /// The change is appended if it takes effect.
    Change(SettingsChange),
    /// A restore replaces the settings, so every replica takes a full copy.
    Restore,
    /// The command is refused, because this cluster is a replica.
    NotPrimary,
    /// The command is refused, because no replica's log entry could hold its change.
    TooLarge,
}

fn list_changes(edit: &Option<ListEdit>) -> Vec<ListChange> {
    match edit.clone() {
        Some(edit) => {
            vec![ListChange::Add(edit.added), ListChange::Remove(edit.removed), ListChange::Enforce]
        }
        None => vec![ListChange::Drop],
    }
}

/// Returns what `command` changes in the shared settings, if its conditions hold.
fn shared_change(command: &Command) -> Option<SettingsChange> {
    let mut all = SettingsChange::default();
    match command {
        Command::Route { domain, change, .. } => all.routes.push((domain.clone(), change.clone())),
        Command::Mailboxes { domain, change, .. } => all.lists.push((domain.clone(), vec![change.clone()])),
        Command::Records { change } => {
            all.records.clone_from(&change.writes);
            all.routes.extend(change.route.iter().map(|it| (it.domain.clone(), it.change.clone())));
            all.lists.extend(change.mailboxes.iter().map(|it| (it.domain.clone(), vec![it.change.clone()])));
        }
        Command::Configure { change } => {
            all.routes.extend(change.routes.iter().map(|(name, (_, it))| (name.clone(), it.clone())));
            all.lists.extend(change.mailboxes.iter().map(|(name, (_, it))| (name.clone(), list_changes(it))));
            all.pauses.extend(change.pauses.clone());
        }
        _ => return None,
    }
    all.shared()
}

impl Queue {
    /// Returns the journal of the fleet's settings.
    pub fn settings_journal(&self) -> &SettingsJournal {
        &self.row_tables.settings_journal
    }

    /// Returns the position of each setting's last change, as far as it is known.
    pub fn last_changes(&self) -> Vec<(SettingId, Position)> {
        self.row_tables.last_changes.all()
    }

    /// Returns the term of office under which this cluster changes the fleet's settings, if it does.
    pub fn own_primacy(&self) -> Option<Primacy> {
        self.fleet().filter(|fleet| fleet.is_primary()).map(|fleet| fleet.roster.primary)
    }

    /// True if another cluster decides this cluster's settings.
    pub fn is_replica(&self) -> bool {
        self.fleet().is_some_and(|fleet| !fleet.is_primary())
    }

    /// True if this cluster is in a fleet, and `command` changes what all its clusters share.
    pub fn changes_shared_settings(&self, command: &Command) -> bool {
        self.journalled(command).is_some()
    }

    /// Decides the journal's part in `command`; `None` if it has none.
    pub(crate) fn journalled(&self, command: &Command) -> Option<Journalled> {
        let is_primary = self.fleet()?.is_primary();
        let journalled = match command {
            Command::Restore { .. } => Journalled::Restore,
            _ => Journalled::Change(shared_change(command)?),
        };
        Some(match (command, journalled) {
            // A repeated proposal gets its first result.
            (Command::Records { change }, same) if self.change_result(change.id).is_some() => same,
            _ if !is_primary => Journalled::NotPrimary,
            (_, Journalled::Change(change)) if codec::encode(&change).len() > CHANGE_BYTES_MAX => {
                Journalled::TooLarge
            }
            (_, journalled) => journalled,
        })
    }

    /// Updates the journal after the command of entry `at`, which had the result `answer`.
    pub(crate) fn journal(&mut self, at: LogIndex, journalled: Option<Journalled>, answer: &CommandResult) {
        let Some(primacy) = self.own_primacy() else { return };
        let journal = &mut self.row_tables.settings_journal;
        let now = self.tables.now;
        // An empty change marks the beginning of a primary's term.
        if journal.head().is_none_or(|head| head.primacy != primacy) {
            journal.append(primacy, now, SettingsChange::default());
        }
        let took_effect = *answer == CommandResult::Done || *answer == CommandResult::Recorded(at);
        match journalled.filter(|_| took_effect) {
            Some(Journalled::Change(change)) => self.append_change(primacy, change),
            Some(Journalled::Restore) => {
                journal.append(primacy, now, SettingsChange::default());
                journal.forget_all();
            }
            Some(Journalled::NotPrimary | Journalled::TooLarge) | None => {}
        }
    }

    fn append_change(&mut self, primacy: Primacy, change: SettingsChange) {
        self.row_tables.settings_journal.append(primacy, self.tables.now, change.clone());
        self.note_last_change(&change);
    }

    /// Notes the settings that the journal's newest change has touched.
    fn note_last_change(&mut self, change: &SettingsChange) {
        if let Some(head) = self.settings_journal().head().filter(|_| self.level() >= feature_level::MERGES) {
            self.row_tables.last_changes.note(head, change);
        }
    }

    /// Applies a step of the primary.
    fn merge_step(&mut self, at: LogPosition, step: SettingsStep) -> CommandResult {
        let head = self
            .settings_journal()
            .head()
            .filter(|it| Some(it.primacy) == self.own_primacy() && !self.is_restoring());
        match step {
            SettingsStep::Merge { after, change } if head == Some(after) => {
                if !self.has_room_for_lists(&change) {
                    return CommandResult::NoRoom;
                }
                self.append_change(after.primacy, change.clone());
                self.apply_settings(at, change, 0);
            }
            SettingsStep::LastChanges { copy, positions } if head.is_some_and(|it| it.hash == copy) => {
                positions.into_iter().for_each(|(id, at)| self.row_tables.last_changes.insert(id, at));
            }
            SettingsStep::FinishMerge { after, ends } if head == Some(after) => {
                self.append_change(after.primacy, SettingsChange::default());
                self.row_tables.settings_journal.finish_merge(ends);
            }
            _ => return CommandResult::Conflict,
        }
        CommandResult::Done
    }

    /// True if each list of `change` would have room for the new names of all.
    fn has_room_for_lists(&self, change: &SettingsChange) -> bool {
        let mut added = Vec::new();
        for change in change.lists.iter().flat_map(|(_, changes)| changes) {
            if let ListChange::Add(names) = change {
                added.extend_from_slice(names);
            }
        }
        change.lists.iter().all(|(domain, _)| self.row_tables.mailboxes.has_room(domain, &added))
    }

    pub(crate) fn settings_step(&mut self, at: LogPosition, step: SettingsStep) -> CommandResult {
        if !self.is_replica() {
            return self.merge_step(at, step);
        }
        let is_restoring = self.is_restoring();
        let now = self.tables.now;
        let journal = &mut self.row_tables.settings_journal;
        match step {
            SettingsStep::Follow(FollowedChange { after, position, age_ms, change })
                if journal.head() == Some(after) && position.serial == after.serial + 1 && !is_restoring =>
            {
                journal.push(position, ClusterTime(now.0.saturating_sub(age_ms)), change.clone());
                self.note_last_change(&change);
                self.apply_settings(at, SettingsChange::clone(&change), age_ms);
            }
            SettingsStep::BeginCopy { copy, discarded } => {
                journal.begin_copy(copy, discarded, now);
                self.row_tables.last_changes.truncate(0);
            }
            SettingsStep::LastChanges { copy, positions } if journal.is_copying(copy) => {
                positions.into_iter().for_each(|(id, at)| self.row_tables.last_changes.insert(id, at));
            }
            SettingsStep::Mend { copy, change } if journal.is_copying(copy) => {
                self.apply_settings(at, change, 0)
            }
            SettingsStep::FinishCopy { copy, head, ends } if journal.is_copying(copy) => {
                journal.finish_copy(head, ends);
                // The copy has replaced what a former primary was restoring.
                if is_restoring {
                    self.row_tables.restore.set(RestoreState::Ordinary);
                    self.announce(Change::Routes(now));
                }
            }
            _ => return CommandResult::Conflict,
        }
        CommandResult::Done
    }

    /// Applies a change for which the primary has checked conditions and room.
    fn apply_settings(&mut self, at: LogPosition, change: SettingsChange, age_ms: u64) {
        let SettingsChange { mut records, lists, routes, pauses } = change;
        let now = self.tables.now;
        for write in &mut records {
            write.ttl_ms = write.ttl_ms.map(|ttl_ms| ttl_ms.saturating_sub(age_ms));
        }
        self.announce_owners(&records);
        self.row_tables.records.write(at.index, now, records);
        // The primary's level may have risen before this cluster's.
        self.row_tables.mailboxes.follow_level(feature_level::NEWEST);
        let mut ordinal = 0_u16;
        for (domain, changes) in lists {
            for change in changes {
                let list = self.mailbox_lists().get(&domain);
                let exists = list.is_some();
                let version = self.list_version(&domain);
                match change {
                    // Each list that one entry creates needs row keys of its own.
                    ListChange::Add(names) if !exists => {
                        self.row_tables.mailboxes.extend(at.index, ordinal, domain.clone(), names, false);
                        ordinal = ordinal.wrapping_add(1);
                    }
                    change => {
                        drop(self.row_tables.mailboxes.change(at.index, domain.clone(), change, version))
                    }
                }
            }
        }
        self.row_tables.mailboxes.follow_level(self.tables.raised_to);
        for (name, change) in routes {
            self.change_route(at, name, change, None);
        }
        for (name, pause) in pauses {
            if self.tables.pauses.set(name, pause, now) {
                self.announce(Change::Routes(now));
            }
        }
    }
}
