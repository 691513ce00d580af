//! Pure. A keeper's leases: which it grants, and when it may close an epoch.
//!
//! Leases are never stored. A new leader therefore assumes that one was granted as its term began.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use holdfast_core::queue::fleet::ClusterNumber;

/// The length of a lease, which the home counts from its request.
pub(super) const LEASE: Duration = Duration::from_secs(10);
/// Time after the last grant from which an epoch may be closed. The excess covers clock drift.
pub(super) const QUIET: Duration = Duration::from_secs(15);

/// The grants of one term.
pub(super) struct Grants {
    term_began: Instant,
    last: BTreeMap<ClusterNumber, Instant>,
    /// For each home, the lowest epoch that may still get a lease.
    open_from: BTreeMap<ClusterNumber, u32>,
}

impl Grants {
    pub(super) fn new(now: Instant) -> Grants {
        Grants { term_began: now, last: BTreeMap::new(), open_from: BTreeMap::new() }
    }

    /// Grants a lease for `epoch`, unless that is below the `committed` one or is being closed.
    pub(super) fn grant(&mut self, home: ClusterNumber, epoch: u32, committed: u32, now: Instant) -> bool {
        let is_open = epoch >= committed.max(self.open_from.get(&home).copied().unwrap_or(0));
        if is_open {
            self.last.insert(home, now);
        }
        is_open
    }

    /// Returns the time of the last grant of this term.
    pub(super) fn last(&self, home: ClusterNumber) -> Option<Instant> {
        self.last.get(&home).copied()
    }

    /// True if every lease that this cluster gave to `home` has ended.
    pub(super) fn is_quiet(&self, home: ClusterNumber, now: Instant) -> bool {
        now >= self.last(home).unwrap_or(self.term_began) + QUIET
    }

    /// Grants nothing more below `epoch`. Returns true once the closing may be committed.
    pub(super) fn stop_below(&mut self, home: ClusterNumber, epoch: u32, now: Instant) -> bool {
        let open_from = self.open_from.entry(home).or_default();
        *open_from = epoch.max(*open_from);
        self.is_quiet(home, now)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_epoch_closes_only_after_its_last_lease() {
        let began = holdfast_base::clock::now();
        let at = |s| began + Duration::from_secs(s);
        let mut grants = Grants::new(began);
        assert!(!grants.is_quiet(1, at(14)), "the last leader may have granted one");
        assert!(grants.grant(1, 0, 0, at(20)) && !grants.grant(2, 0, 1, at(20)));
        assert!(!grants.stop_below(1, 1, at(21)));
        assert!(!grants.grant(1, 0, 0, at(22)));
        assert!(!grants.stop_below(1, 1, at(34)) && grants.stop_below(1, 1, at(35)));
        assert!(grants.grant(1, 1, 1, at(36)));
    }
}
