//! The operator's hold on the feature level, which keeps the way back from an upgrade open.
//!
//! It is a record, so a fleet shares it, and a version that does not know it carries it along. Each
//! node reports it, so a cluster that lacks the newest settings still learns of it.

use holdfast_base::sync::lock;
use holdfast_core::queue::Queue;
use holdfast_tenancy::kind::Kind;

use super::context::Operations;
use super::error::OperationError;
use super::records::{RecordChange, RecordWrite};

fn key() -> String {
    Kind::UpgradeHold.key("level")
}

/// True if the feature level must not rise, nor any new tag be allowed.
pub fn is_held(queue: &Queue) -> bool {
    queue.records().get(&key()).is_some()
}

impl Operations {
    /// Begins or ends the hold. Returns true if that changed anything.
    ///
    /// # Errors
    /// As [`Operations::commit_records`].
    pub async fn hold_level(&self, holds: bool) -> Result<bool, OperationError> {
        self.read_barrier().await?;
        if is_held(&lock(&self.queue)) == holds {
            return Ok(false);
        }
        let writes = vec![RecordWrite { key: key(), value: holds.then(|| b"{}".to_vec()), ttl_ms: None }];
        self.commit_records(RecordChange { writes, ..RecordChange::default() }).await.map(|_| true)
    }

    /// Words the hold for the status.
    pub(super) fn held_level(&self) -> Option<String> {
        let queue = lock(&self.queue);
        let level = queue.level();
        is_held(&queue).then(|| {
            format!(
                "the feature level is held at {level}, so new features wait for `holdfast upgrade finish`"
            )
        })
    }
}
