//! Pure. Counters in records that bound the mail and connections that requests can cause.
//! All nodes share them.

use serde::{Deserialize, Serialize};

use super::error::{ServiceError, ServiceResult};
use super::kind::Kind;
use super::record::Key;
use super::secret;
use super::timestamp::Timestamp;
use super::transaction::Transaction;

/// A number of uses, and the way in which spent ones return.
pub struct Allowance {
    /// The purpose, which separates the counters of different allowances.
    pub purpose: &'static str,
    /// Most uses that may follow each other at once.
    pub uses_max: u32,
    /// The return of spent uses.
    pub renewal: Renewal,
}

/// The return of spent uses. Each way has its own stored keys.
pub enum Renewal {
    /// All return together, so many seconds after the first use.
    AllAfter(u64),
    /// One returns every so many seconds. The holder must be an id, because its key shows it.
    OneEvery(u64),
}

#[derive(Serialize, Deserialize)]
struct Counter {
    /// Uses since the first; 0 under [`Renewal::OneEvery`].
    #[serde(default)]
    uses: u32,
    /// The time at which all uses are available again.
    until: Timestamp,
}

impl Allowance {
    /// Counts a use by `holder`, or fails with the time until one returns.
    pub fn spend(&self, tx: &mut Transaction<'_>, holder: &str) -> ServiceResult<()> {
        let key: Key<Counter> = match self.renewal {
            Renewal::AllAfter(_) => {
                Key::new(Kind::Allowance, &format!("{}/{}", self.purpose, secret::hash(holder)))
            }
            Renewal::OneEvery(_) => Key::new(Kind::RelayAllowance, &format!("{holder}/{}", self.purpose)),
        };
        let now = tx.now();
        let running = tx.get(&key)?.filter(|counter| now < counter.until);
        let (counter, wait_s) = match self.renewal {
            Renewal::AllAfter(period_s) => {
                let Counter { uses, until } =
                    running.unwrap_or(Counter { uses: 0, until: now.plus(period_s) });
                (Counter { uses: uses + 1, until }, if uses < self.uses_max { 0 } else { until.0 - now.0 })
            }
            Renewal::OneEvery(interval_s) => {
                let until = running.map_or(now, |counter| counter.until).plus(interval_s);
                let wait_s = (until.0 - now.0).saturating_sub(u64::from(self.uses_max) * interval_s);
                (Counter { uses: 0, until }, wait_s)
            }
        };
        if wait_s > 0 {
            Err(ServiceError::TooMany(wait_s))
        } else {
            tx.put_until(&key, &counter, counter.until)
        }
    }
}
