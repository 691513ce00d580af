//! Pure. Counters in records that bound how much mail requests can cause, on all nodes together.

use serde::{Deserialize, Serialize};

use super::error::{ServiceError, ServiceResult};
use super::record::Key;
use super::secret;
use super::timestamp::Timestamp;
use super::transaction::Transaction;

/// A number of uses within a period that begins with the first use.
pub struct Allowance {
    /// The purpose, which separates the counters of different allowances.
    pub purpose: &'static str,
    /// Most uses in one period.
    pub uses_max: u32,
    /// The length of the period.
    pub period_s: u64,
}

#[derive(Serialize, Deserialize)]
struct Counter {
    uses: u32,
    until: Timestamp,
}

impl Allowance {
    /// Counts a use by `holder`, or fails with the time until the period ends.
    pub fn spend(&self, tx: &mut Transaction<'_>, holder: &str) -> ServiceResult<()> {
        let key = Key::<Counter>::new(format!("allowance/{}/{}", self.purpose, secret::hash(holder)));
        let running = tx.get(&key)?.filter(|counter| tx.now() < counter.until);
        let Counter { uses, until } =
            running.unwrap_or(Counter { uses: 0, until: tx.now().plus(self.period_s) });
        if uses >= self.uses_max {
            return Err(ServiceError::TooMany(until.0 - tx.now().0));
        }
        tx.put_until(&key, &Counter { uses: uses + 1, until }, until)
    }
}
