//! Keeps the verdicts of the last drills in the table of records, for the panel.

use holdfast_base::sync::lock;
use holdfast_tenancy::kind::Kind;
use holdfast_tenancy::{Prefix, Timestamp};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::operations::context::Operations;
use crate::operations::error::OperationError;
use crate::operations::records::{RecordChange, RecordWrite};

/// Drills that are kept. The oldest makes room.
const DRILLS_MAX: usize = 1000;
/// Most bytes of a drill's name or title.
const TEXT_BYTES_MAX: usize = 200;

/// The result for one promise, or the worst result of all.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Verdict {
    /// The cluster kept its promises.
    Kept,
    /// Not every promise could be checked.
    Unchecked,
    /// The cluster broke a promise.
    Broken,
}

/// The outcome of a drill. It has no counts, because these would include all customers' mail.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct DrillRecord {
    /// The drill as the command names it, such as `power-feed A`.
    pub drill: String,
    /// The failure that was rehearsed.
    pub title: String,
    /// The start.
    pub started_at: Timestamp,
    /// The verdict.
    pub verdict: Verdict,
}

impl DrillRecord {
    /// Returns the list of drills, newest first.
    pub fn prefix() -> Prefix<DrillRecord> {
        Prefix::new(Kind::Drill, "")
    }
}

impl Operations {
    /// Records a drill. A second judgement of the same drill replaces the first.
    ///
    /// # Errors
    /// If a text is too long, or as [`Operations::commit_records`].
    pub async fn record_drill(&self, record: &DrillRecord) -> Result<(), OperationError> {
        if record.drill.len().max(record.title.len()) > TEXT_BYTES_MAX {
            return Err(OperationError::Invalid(format!("a drill's name may have {TEXT_BYTES_MAX} bytes")));
        }
        let prefix = DrillRecord::prefix();
        let key = format!("{}{:016x}", prefix.as_str(), u64::MAX - record.started_at.0);
        let mut writes: Vec<RecordWrite> = {
            let queue = lock(&self.queue);
            let others = queue.records().range(prefix.as_str(), None).map(|(other, _)| other.to_string());
            let oldest = others.filter(|other| *other != key).skip(DRILLS_MAX - 1);
            oldest.map(|key| RecordWrite { key, value: None, ttl_ms: None }).collect()
        };
        writes.push(RecordWrite { key, value: Some(holdfast_tenancy::encode_new(record)), ttl_ms: None });
        self.commit_records(RecordChange { writes, ..RecordChange::default() }).await.map(drop)
    }
}
