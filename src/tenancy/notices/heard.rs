//! Pure. The notices about kept mail that a server has taken.
//!
//! Mail that cannot go back to its sender ends only once such a notice has named it, and its reader
//! has had time to act.

use holdfast_core::queue::message::ClusterTime;
use serde::{Deserialize, Serialize};

use crate::counts::DAY_S;
use crate::kind::Kind;
use crate::{CustomerId, Key, ServiceResult, Timestamp, Transaction, View};

/// Longest time that a warning precedes the end of mail.
pub const WARNING_S: u64 = 2 * DAY_S;
/// Time for which the record outlasts the last notice. No quarantine lasts longer.
const KEPT_S: u64 = 100 * DAY_S;
/// Most notices that are remembered. Further ones count once older ones have made room.
const NOTICES_MAX: usize = 64;

/// Returns the time that a warning precedes the end of mail with this lifetime.
pub fn warning_s(lifetime_s: u64) -> u64 {
    WARNING_S.min(lifetime_s / 4)
}

/// The notices to one reader, oldest first: when each was written, and when it was taken.
#[derive(Default, Serialize, Deserialize)]
pub struct Heard(Vec<(Timestamp, Timestamp)>);

impl Heard {
    /// Returns the key for a customer's rejected mail.
    pub fn of_customer(customer: &CustomerId) -> Key<Heard> {
        Key::new(Kind::Heard, customer.as_str())
    }

    /// Returns the key for the rejected mail of the operator's routes.
    pub fn of_rejected() -> Key<Heard> {
        Key::new(Kind::Heard, "postmaster/rejected")
    }

    /// Returns the key for the quarantine of the operator's routes.
    pub fn of_quarantine() -> Key<Heard> {
        Key::new(Kind::Heard, "postmaster/quarantine")
    }

    /// Notes that a notice which was written at `made_at` has been taken.
    pub fn note(tx: &mut Transaction<'_>, key: &Key<Heard>, made_at: Timestamp) -> ServiceResult<()> {
        let now = tx.now();
        let Heard(mut notices) = tx.get(key)?.unwrap_or_default();
        let old = notices.partition_point(|(_, taken_at)| taken_at.plus(WARNING_S) <= now);
        notices.drain(..old.saturating_sub(1));
        notices.push((made_at, now));
        notices.truncate(NOTICES_MAX);
        tx.put_until(key, &Heard(notices), now.plus(KEPT_S))
    }

    /// Returns the time at which the first notice was taken that was written at `since` or later.
    pub fn first_after(view: &View<'_>, key: &Key<Heard>, since: Timestamp) -> Option<Timestamp> {
        let Heard(notices) = view.peek(key).ok()??;
        notices.into_iter().find(|(made_at, _)| *made_at >= since).map(|(_, taken_at)| taken_at)
    }

    /// True if mail with this lifetime, which has been kept from `since`, was told of in time to save it.
    pub fn lets_end(view: &View<'_>, key: &Key<Heard>, since: ClusterTime, lifetime_s: u64) -> bool {
        // Cluster time stands still without a leader, so this is never too early.
        let age_s = view.queue().now().0.saturating_sub(since.0) / 1000;
        let since = Timestamp(view.now().0.saturating_sub(age_s));
        Heard::first_after(view, key, since).is_some_and(|at| at.plus(warning_s(lifetime_s)) <= view.now())
    }
}
