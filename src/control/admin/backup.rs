//! The steps of a backup or restore. All need the role `admin`, because a backup holds secrets.
//!
//! The audit log records a backup, and the beginning and the end of a restore. The other steps
//! only serve those, and repeating one does no harm.

use data_encoding::BASE64;
use holdfast_base::tls::operator::Role;
use holdfast_core::queue::restore_step::RestoreStep;
use holdfast_core::queue::service_state::StatePart;
use holdfast_core::queue::tables::restore_state::BackupId;
use holdfast_core::queue::tagged::Tags;
use holdfast_core::text::hex;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::items::{Items, send};
use super::operation::{Activity, Answer, Audit, Context, Operation, Outcome, Policy, RunsOn};
use crate::operations::Operations;
use crate::operations::audit::time_text;
use crate::operations::audit_recorder::Scope;
use crate::operations::backup::BackupOrigin;
use crate::operations::error::OperationError;

/// Parts that wait in memory for a slow operator.
const PARTS_WAITING_MAX: usize = 4;

/// One step.
#[derive(Clone, Debug, Serialize, Deserialize, PartialEq, Eq)]
#[serde(tag = "action", rename_all = "snake_case", deny_unknown_fields)]
pub enum BackupRequest {
    /// Sends the state as [`BackupItem`]s.
    Take {
        /// Does without a quorum.
        allows_stale: bool,
    },
    /// Reports that a backup is on the operator's disk.
    Confirm {
        /// The time in its origin.
        taken_unix_ms: u64,
    },
    /// Checks that a restore may begin, and describes the cluster.
    Check {
        /// The backup.
        backup: BackupId,
        /// The tags of its routes.
        tags: Tags,
    },
    /// Begins a restore.
    Begin {
        /// The backup.
        backup: BackupId,
        /// The tags of its routes.
        tags: Tags,
        /// The cluster in its origin.
        cluster: String,
        /// The time in its origin.
        taken_unix_ms: u64,
    },
    /// Loads a part.
    Load {
        /// The backup.
        backup: BackupId,
        /// The part's number, from 0.
        number: u64,
        /// The encoded part, in base64.
        part: String,
    },
    /// Ends a restore.
    Finish {
        /// The backup.
        backup: BackupId,
        /// The number of its parts.
        parts: u64,
    },
    /// Reports that the changes since the backup are repeated. Answers false if none were awaited.
    Complete,
}

/// An item of the answer to [`BackupRequest::Take`].
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum BackupItem {
    /// The first item.
    Origin(BackupOrigin),
    /// An encoded part, in base64.
    Part(String),
}

/// Returns the name of a backup for people: the beginning of its id.
pub fn short_id(backup: &BackupId) -> String {
    hex(&backup[..6])
}

impl BackupRequest {
    /// Returns its entry in the audit log; `None` if it is not recorded.
    fn audit(&self) -> Option<Audit> {
        let (scope, action) = match self {
            Self::Confirm { .. } | Self::Check { .. } | Self::Load { .. } => return None,
            Self::Take { allows_stale: false } => (Scope::Quorum, "backup".into()),
            Self::Take { allows_stale: true } => (Scope::Node, "backup --allow-stale".into()),
            Self::Begin { backup, cluster, taken_unix_ms, .. } => {
                let id = short_id(backup);
                let taken = time_text(*taken_unix_ms);
                (Scope::Quorum, format!("restore: begin backup {id} of cluster {cluster}, taken {taken}"))
            }
            Self::Finish { backup, .. } => {
                (Scope::Quorum, format!("restore: finish backup {}", short_id(backup)))
            }
            Self::Complete => (Scope::Quorum, "restore --finish".into()),
        };
        Some(Audit::new(scope, action))
    }
}

impl Operation for BackupRequest {
    type Answer = Value;

    fn policy(&self) -> Policy {
        let runs_on = if *self == Self::Complete { RunsOn::Primary } else { RunsOn::AnyNode };
        Policy { role: Role::Admin, runs_on, audit: self.audit(), activity: Activity::None }
    }

    async fn run(self, context: &Context<'_>, answer: Answer<'_, Self>) -> Outcome {
        let operations = context.operations;
        match self {
            BackupRequest::Take { allows_stale } => take(operations, allows_stale, context.items).await,
            BackupRequest::Confirm { taken_unix_ms } => operations.confirm_backup(taken_unix_ms).await,
            BackupRequest::Check { backup, tags } => {
                answer.end(json!(operations.check_restore(backup, &tags).await?)).await
            }
            BackupRequest::Begin { backup, tags, taken_unix_ms, .. } => {
                operations.begin_restore(backup, taken_unix_ms, tags).await
            }
            BackupRequest::Load { backup, number, part } => {
                let bytes = BASE64.decode(part.as_bytes()).map_err(|error| error.to_string());
                let part = bytes.and_then(|bytes| StatePart::decode(&bytes));
                let part = part
                    .map_err(|why| OperationError::Invalid(format!("part {number} is unreadable: {why}")))?;
                operations.restore_step(RestoreStep::Load { backup, number, part }).await
            }
            BackupRequest::Finish { backup, parts } => {
                operations.restore_step(RestoreStep::Finish { backup, parts }).await
            }
            BackupRequest::Complete => answer.end(json!(operations.complete_restore().await?)).await,
        }
    }
}

async fn take(operations: &Operations, allows_stale: bool, items: &Items) -> Result<(), OperationError> {
    let mut copy = operations.copy_state(allows_stale).await?;
    send(items, BackupItem::Origin(copy.origin.clone())).await?;
    while let Some(part) = copy.next_part() {
        // The channel is sized for small items, so this waits until it is nearly empty.
        let free = items.max_capacity().saturating_sub(PARTS_WAITING_MAX);
        drop(items.reserve_many(free).await.map_err(|_| OperationError::Cancelled)?);
        send(items, BackupItem::Part(BASE64.encode(&part.encode()))).await?;
        // SMTP sessions share this thread.
        tokio::task::yield_now().await;
    }
    Ok(())
}

/// Returns the gauge of the last backup, in the exposition format.
pub(super) fn gauge(operations: &Operations) -> String {
    let name = "holdfast_backup_timestamp_seconds";
    let unix_s = operations.last_backup_unix_ms().unwrap_or(0) / 1000;
    format!(
        "# HELP {name} When the last whole backup was taken, Unix time; 0 if none was.\n\
         # TYPE {name} gauge\n{name} {unix_s}\n"
    )
}
