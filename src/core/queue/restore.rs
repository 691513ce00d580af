//! Pure. Copies the service's state out of the queue, and applies the steps of a restore.
//!
//! | state from before the restore | fate |
//! | --- | --- |
//! | mailbox lists, records | dropped |
//! | revocations, pauses, MTA-STS policies | kept beside those of the backup |
//! | audit records | chained again, after those of the backup |
//! | mail and its counts | untouched |
//!
//! Between `Begin` and `Finish` the state is partial, so no mail is taken and no setting changes.
//! `Finish` writes the record [`LOST_CHANGES`], which only an operator deletes.

use std::collections::BTreeMap;

use holdfast_cluster::LogIndex;

use super::answer::CommandResult;
use super::changes::Change;
use super::record_change::RecordWrite;
use super::restore_step::RestoreStep;
use super::service_state::{StateItem, StateItems, StatePart};
use super::state::Queue;
use super::tables::restore_state::{BackupId, RestoreProgress, RestoreState};
use super::tables::routes::RouteChange;
use super::tables::small_tables::SmallTables;
use super::{drill_domain, feature_level};

/// The key of the record which says that changes since the backup may be missing.
pub const LOST_CHANGES: &str = "awaited/restore";

impl Queue {
    /// True from a restore until an operator says that the later changes are repeated.
    pub fn may_lack_changes(&self) -> bool {
        self.records().bytes() > 0 && self.records().get(LOST_CHANGES).is_some()
    }

    /// Copies all replicated state but mail, as of the last applied entry.
    pub fn service_state(&self) -> StateItems {
        // Names every field, so that a new one does not compile until it is decided here.
        let SmallTables {
            pauses,
            now,
            raised_to: _,
            recent_ids: _,
            pieces: _,
            ledger: _,
            tags: _,
            fleet: _,
            watermarks: _,
        } = &self.tables;
        let pauses = pauses.running().clone().into_iter().map(|(name, pause)| StateItem::Pause(name, pause));
        Box::new(self.row_tables.save(*now).chain(pauses))
    }

    /// Returns the state of a restore. A cluster that has no level yet is blank if it has no route.
    pub fn restore_state(&self) -> RestoreState {
        match self.row_tables.restore.get() {
            RestoreState::Ordinary if self.level() == feature_level::OLDEST && self.routes().is_empty() => {
                RestoreState::Blank
            }
            state => state,
        }
    }

    /// True if the cluster has never had a route, and may be waiting for its backup.
    pub fn is_blank(&self) -> bool {
        self.restore_state() == RestoreState::Blank
    }

    /// True from the beginning of a restore to its end.
    pub fn is_restoring(&self) -> bool {
        matches!(self.restore_state(), RestoreState::Loading(_))
    }

    /// True if a restore may begin: nothing is routed, and no record has `in_use_prefix`.
    pub fn may_restore(&self, in_use_prefix: &str) -> bool {
        self.is_restoring()
            || self.routes().keys().all(|name| drill_domain::is_reserved(name))
                && self.records().range(in_use_prefix, None).next().is_none()
    }

    pub(super) fn restore_step(&mut self, at: LogIndex, step: RestoreStep) -> CommandResult {
        use RestoreState::{Loading, Restored};
        use RestoreStep::{Begin, Finish, Load};
        match (step, self.restore_state()) {
            (Begin { backup, .. }, Loading(running)) if running.backup == backup => {}
            (Begin { backup, age_ms, in_use_prefix, .. }, _) if self.may_restore(&in_use_prefix) => {
                self.begin_restore(at, backup, age_ms);
            }
            (Load { backup, .. } | Finish { backup, .. }, Restored(done)) if done == backup => {}
            (Load { backup, number, part }, Loading(mut progress))
                if progress.backup == backup && number <= progress.parts =>
            {
                if number == progress.parts {
                    if let Err(refusal) = self.load_part(at, part, &mut progress) {
                        return refusal;
                    }
                    self.row_tables.restore.set(Loading(RestoreProgress { parts: number + 1, ..progress }));
                }
            }
            (Finish { backup, parts }, Loading(progress))
                if (progress.backup, progress.parts) == (backup, parts) =>
            {
                self.row_tables.restore.set(Restored(backup));
                if self.level() >= feature_level::OPEN_RESTORES {
                    let write =
                        RecordWrite { key: LOST_CHANGES.into(), value: Some(b"{}".into()), ttl_ms: None };
                    self.row_tables.records.write(at, self.tables.now, vec![write]);
                }
                self.announce(Change::Routes(self.tables.now));
            }
            _ => return CommandResult::Conflict,
        }
        CommandResult::Done
    }

    fn begin_restore(&mut self, at: LogIndex, backup: BackupId, age_ms: u64) {
        let tables = &mut self.row_tables;
        if let RestoreState::Loading(abandoned) = tables.restore.get() {
            tables.audit.drop_restored(abandoned.audit_end);
        }
        let routed = tables.routes.entries().keys().filter(|name| !drill_domain::is_reserved(name));
        for name in routed.cloned().collect::<Vec<_>>() {
            tables.routes.change(at, self.tables.now, name, RouteChange::Remove);
        }
        tables.mailboxes.clear(at);
        tables.records.clear();
        tables.restore.set(RestoreState::Loading(RestoreProgress { backup, age_ms, parts: 0, audit_end: 0 }));
    }

    /// Loads a part. After a refusal it may be loaded again, because audit records go in last.
    fn load_part(
        &mut self,
        at: LogIndex,
        part: StatePart,
        progress: &mut RestoreProgress,
    ) -> Result<(), CommandResult> {
        if !part.is_within_bounds() {
            return Err(CommandResult::Malformed);
        }
        let room = |has_room: bool| if has_room { Ok(()) } else { Err(CommandResult::NoRoom) };
        let tables = &mut self.row_tables;
        let now = self.tables.now;
        let age_ms = progress.age_ms;
        let mut records = Vec::new();
        let mut audit = Vec::new();
        for (ordinal, item) in (0..=u16::MAX).zip(part.0) {
            match item {
                StateItem::Revocation(revocation) => room(tables.revocations.merge(revocation))?,
                StateItem::Pause(name, pause) => {
                    let change = BTreeMap::from([(name.clone(), Some(pause.clone()))]);
                    room(self.tables.pauses.has_room(&change))?;
                    self.tables.pauses.set(name, Some(pause), now);
                }
                StateItem::Route(name, settings) => {
                    tables.routes.change(at, now, name, settings.map_or(RouteChange::Hold, RouteChange::Set));
                }
                StateItem::Mailboxes { domain, names, is_enforced } => {
                    room(tables.mailboxes.extend(at, ordinal, domain, names, is_enforced))?;
                }
                StateItem::Record(mut write) => {
                    write.ttl_ms = write.ttl_ms.map(|left_ms| left_ms.saturating_sub(age_ms));
                    records.extend((write.ttl_ms != Some(0)).then_some(write));
                }
                StateItem::Audit(record) => audit.push(record),
                StateItem::Policy(mut policy) => {
                    policy.at = now;
                    policy.max_age_ms = policy.max_age_ms.saturating_sub(age_ms);
                    // A policy that the cluster has fetched itself is newer.
                    if tables.policies.get(&policy.domain, now).is_none() {
                        tables.policies.store(now, policy);
                    }
                }
            }
        }
        room(tables.records.fits(&records, self.tables.level()))?;
        tables.records.write(at, now, records);
        progress.audit_end = tables.audit.insert_restored(progress.audit_end, audit);
        Ok(())
    }
}
