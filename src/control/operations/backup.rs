//! Copies the service's state for a backup, and proposes the steps of a restore.
//!
//! A cluster that has never had a route answers strangers with 451, and sends the mail of clients
//! that may relay to the MX. Any route turns that 451 into 550. If `await-restore` was in the data
//! directory at the start, it defers both, as does an unfinished restore; `/ready` and
//! `status --check` then fail. The file has no effect after a restore or a first route.
//!
//! A restored cluster lacks the changes since its backup. So until `restore --finish` it answers
//! unknown recipients and domains with 451, lets no quarantined mail expire, and deletes no
//! archived logs.

use std::collections::BTreeMap;

use holdfast_base::sync::lock;
use holdfast_cluster::Fence;
use holdfast_cluster::placement::Member;
use holdfast_core::queue::answer::CommandResult;
use holdfast_core::queue::restore::LOST_CHANGES;
use holdfast_core::queue::restore_step::RestoreStep;
use holdfast_core::queue::service_state::{StateItem, StateItems, StatePart};
use holdfast_core::queue::tables::restore_state::{BackupId, RestoreState};
use holdfast_core::queue::tagged::Tags;
use holdfast_core::queue::{Command, feature_level};
use holdfast_tenancy::encode_new;
use holdfast_tenancy::kind::{Kind, is_backed_up};
use serde::{Deserialize, Serialize};
use tokio::sync::{Semaphore, SemaphorePermit};

use super::audit_recorder::unix_ms;
use super::context::{LEASE_TIMEOUT, Operations};
use super::error::OperationError;
use super::pki::PkiRequest;
use super::records::{RecordChange, RecordWrite, read_barrier};

/// Copies of the state that a node holds at once. A further backup is refused.
static COPIES: Semaphore = Semaphore::const_new(2);

/// The origin of a backup. It is part of the file, so a new field needs a default.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupOrigin {
    /// The cluster's id.
    pub cluster: String,
    /// The time of the copy, by the node's clock.
    pub taken_unix_ms: u64,
    /// The node that made the copy.
    pub node: u64,
    /// The commit from which that node's program was built.
    pub commit: String,
    /// The cluster's feature level.
    pub feature_level: u8,
    /// The members, by id.
    pub members: BTreeMap<u64, NotedMember>,
    /// The authorities that the node trusted for its peers.
    pub authorities: Authorities,
    /// True if the cluster had never had a route.
    pub is_blank: bool,
    /// True if the node could not confirm that it was up to date.
    pub is_stale: bool,
}

/// A member at the time of a backup. Empty nodes need the same list in their files.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NotedMember {
    /// The address for peers.
    pub address: String,
    /// The address for operators.
    pub admin: String,
    /// The labels of its datacenter, power feed and network.
    pub labels: [String; 3],
}

impl From<Member> for NotedMember {
    fn from(Member { address, admin, placement }: Member) -> NotedMember {
        NotedMember { address, admin, labels: [placement.datacenter, placement.power, placement.network] }
    }
}

/// The beginning of each authority's validity in Unix seconds, by its id.
pub type Authorities = BTreeMap<String, i64>;

/// A copy of the state, which is encoded as it is read.
pub struct StateCopy {
    /// Its origin.
    pub origin: BackupOrigin,
    items: StateItems,
    _permit: SemaphorePermit<'static>,
}

impl StateCopy {
    /// Takes the next part; `None` at the end.
    pub fn next_part(&mut self) -> Option<StatePart> {
        StatePart::take(&mut self.items)
    }
}

/// A cluster into which a backup may be restored.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct RestoreTarget {
    /// The cluster's id.
    pub cluster: String,
    /// The authorities that the answering node trusts for its peers.
    pub authorities: Authorities,
    /// The parts of this backup that an unfinished restore has loaded.
    pub loaded_parts: u64,
    /// True if an unfinished restore of another backup would be dropped.
    pub drops_other: bool,
    /// The cluster's feature level; 0 from a node that knows no partitions.
    #[serde(default)]
    pub feature_level: u8,
    /// The ids of the answering node's wrapping keys; `None` from an earlier version.
    #[serde(default)]
    pub wrapping_keys: Option<Vec<u32>>,
}

/// The record of the newest backup that reached a disk whole.
#[derive(Serialize, Deserialize)]
struct LastBackup {
    taken_unix_ms: u64,
}

fn in_use() -> OperationError {
    OperationError::Refused(
        "the cluster has routes or customers, and a backup is restored only into an empty one; nothing was changed"
            .into(),
    )
}

impl Operations {
    /// Copies all replicated state but mail, as of one log entry. `allows_stale` does without a quorum.
    ///
    /// # Errors
    /// Without a quorum, while a restore is awaited or unfinished, or if other backups are running.
    pub async fn copy_state(&self, allows_stale: bool) -> Result<StateCopy, OperationError> {
        let busy = |_| OperationError::Refused("this node is writing two backups; try again later".into());
        let permit = COPIES.try_acquire().map_err(busy)?;
        // A replica's backup matters most while the primary is away, so that only marks it.
        let lags = !self.shared_settings().catch_up_with_primary().await;
        let is_stale = match read_barrier(&self.cluster).await {
            Err(error) if !allows_stale => return Err(error),
            confirmed => confirmed.is_err() || lags,
        };
        let authorities = self.authorities().await?;
        let members = self.cluster.members().into_iter().map(|(id, member)| (id, member.into())).collect();
        let awaited = self.readiness.intake.awaits_restore();
        let queue = lock(&self.queue);
        if awaited || queue.is_restoring() {
            let why = "the cluster is waiting for `holdfast restore` to finish, and has nothing to back up";
            return Err(OperationError::Refused(why.into()));
        }
        if queue.is_replica() && queue.settings_journal().head().is_none() {
            let why = "the cluster is still copying the fleet's settings; try again shortly, or use another cluster";
            return Err(OperationError::Refused(why.into()));
        }
        let origin = BackupOrigin {
            cluster: self.cluster_id.clone(),
            taken_unix_ms: unix_ms(),
            node: self.cluster.id(),
            commit: self.commit.into(),
            feature_level: queue.level(),
            members,
            authorities,
            is_blank: queue.is_blank(),
            is_stale,
        };
        let is_kept = |item: &StateItem| !matches!(item, StateItem::Record(it) if !is_backed_up(&it.key));
        Ok(StateCopy { origin, items: Box::new(queue.service_state().filter(is_kept)), _permit: permit })
    }

    async fn authorities(&self) -> Result<Authorities, OperationError> {
        let peer_port = self.pki.ask(PkiRequest::Status).await?.ports.into_iter().take(1);
        Ok(peer_port.flat_map(|port| port.authorities).map(|it| (it.id(), it.validity().from)).collect())
    }

    /// Records that the backup of `taken_unix_ms` is on a disk, and was read back whole.
    ///
    /// # Errors
    /// As [`Operations::commit_records`].
    pub async fn confirm_backup(&self, taken_unix_ms: u64) -> Result<(), OperationError> {
        // A time in the future would silence the alert.
        let value = Some(encode_new(&LastBackup { taken_unix_ms: taken_unix_ms.min(unix_ms()) }));
        let writes = vec![RecordWrite { key: Kind::Backup.key("last"), value, ttl_ms: None }];
        self.commit_records(RecordChange { writes, ..RecordChange::default() }).await.map(drop)
    }

    /// Returns the time of the last confirmed backup, in Unix milliseconds.
    pub fn last_backup_unix_ms(&self) -> Option<u64> {
        let value = lock(&self.queue).records().get(&Kind::Backup.key("last"))?.value.clone();
        serde_json::from_slice::<LastBackup>(&value).ok().map(|last| last.taken_unix_ms)
    }

    /// Checks that `backup`, whose routes have `tags`, may be restored. Changes nothing.
    ///
    /// # Errors
    /// Without a quorum, or if the cluster is in use or too old.
    pub async fn check_restore(
        &self,
        backup: BackupId,
        tags: &Tags,
    ) -> Result<RestoreTarget, OperationError> {
        read_barrier(&self.cluster).await?;
        self.shared_settings().wait_as_primary(LEASE_TIMEOUT).await?;
        let authorities = self.authorities().await?;
        let wrapping_keys = Some(self.wrapping_keys().into_iter().map(|id| id.0).collect());
        let queue = lock(&self.queue);
        let state = queue.restore_state();
        if !queue.may_restore(&Kind::Customer.key("")) {
            let restored =
                "this backup has been restored already, and the cluster is in use; nothing was changed";
            let is_restored = state == RestoreState::Restored(backup);
            return Err(if is_restored { OperationError::Refused(restored.into()) } else { in_use() });
        }
        if queue.level() < feature_level::RESTORE || !tags.is_subset(queue.tags()) {
            return Err(OperationError::LevelTooLow("this backup and its restore"));
        }
        let (loaded_parts, drops_other) = match state {
            RestoreState::Loading(progress) if progress.backup == backup => (progress.parts, false),
            state => (0, matches!(state, RestoreState::Loading(_))),
        };
        Ok(RestoreTarget {
            cluster: self.cluster_id.clone(),
            authorities,
            loaded_parts,
            drops_other,
            wrapping_keys,
            feature_level: queue.level(),
        })
    }

    /// Begins the restore of `backup`, or goes on with it.
    ///
    /// # Errors
    /// As [`Operations::restore_step`].
    pub async fn begin_restore(
        &self,
        backup: BackupId,
        taken_unix_ms: u64,
        tags: Tags,
    ) -> Result<(), OperationError> {
        let age_ms = unix_ms().saturating_sub(taken_unix_ms);
        let in_use_prefix = Kind::Customer.key("");
        self.restore_step(RestoreStep::Begin { backup, age_ms, in_use_prefix, tags }).await
    }

    /// Lets a restored cluster refuse unknown recipients again. Returns false if it did so already.
    ///
    /// # Errors
    /// As [`Operations::commit_records`].
    pub async fn complete_restore(&self) -> Result<bool, OperationError> {
        read_barrier(&self.cluster).await?;
        if self.readiness.intake.awaits_restore() || lock(&self.queue).is_restoring() {
            return Err(OperationError::Refused(
                "no backup is wholly loaded; run `holdfast restore FILE` first".into(),
            ));
        }
        if !lock(&self.queue).may_lack_changes() {
            return Ok(false);
        }
        let writes = vec![RecordWrite { key: LOST_CHANGES.into(), value: None, ttl_ms: None }];
        self.commit_records(RecordChange { writes, ..RecordChange::default() }).await.map(|_| true)
    }

    /// Words the state between a restore and `restore --finish`.
    pub(super) fn open_restore(&self) -> Option<String> {
        let text = "the cluster was restored, and defers unknown recipients and domains with 451; repeat the changes \
                    since the backup, then run `holdfast restore --finish`";
        lock(&self.queue).may_lack_changes().then(|| text.into())
    }

    /// Commits a step of a restore. It may be repeated after any error.
    ///
    /// # Errors
    /// If the cluster is in use, too old or full, or another restore has replaced this one.
    pub async fn restore_step(&self, step: RestoreStep) -> Result<(), OperationError> {
        let is_first = matches!(step, RestoreStep::Begin { .. });
        let command = Command::Restore { step };
        // An older leader would append a command that it cannot read, and stop.
        if !lock(&self.queue).allows(&command) {
            return Err(OperationError::LevelTooLow("this backup and its restore"));
        }
        Err(match self.propose(command, Fence::Any).await?.0 {
            Some(CommandResult::Done) => return Ok(()),
            Some(CommandResult::Conflict) if is_first => in_use(),
            Some(CommandResult::Conflict) => {
                OperationError::Conflict("the restore of another backup has begun meanwhile".into())
            }
            Some(CommandResult::NoRoom) => OperationError::Refused(
                "the cluster has no room for the backup: see the `free` column and the shared bounds in `holdfast status`".into(),
            ),
            None => OperationError::OutcomeUnknown("the outcome is unknown".into()),
            Some(result) => OperationError::Refused(format!("not done: {result:?}")),
        })
    }
}
