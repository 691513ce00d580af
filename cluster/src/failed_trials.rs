//! Pure. The members whose [trials](crate::link_trials) have failed.
//!
//! Trials and their reader keep different seconds. The latest results alone would hide one failure
//! of each outage from it, and so a member that hangs again and again for a few seconds.

use std::collections::BTreeSet;

#[derive(Default)]
pub(crate) struct FailedTrials {
    latest: BTreeSet<u64>,
    unread: BTreeSet<u64>,
}

impl FailedTrials {
    pub(crate) fn note(&mut self, failed: BTreeSet<u64>) {
        self.unread.extend(&failed);
        self.latest = failed;
    }

    pub(crate) fn take(&mut self) -> BTreeSet<u64> {
        &std::mem::take(&mut self.unread) | &self.latest
    }
}

#[test]
fn each_failure_is_read_and_the_latest_stays() {
    let mut trials = FailedTrials::default();
    trials.note([2].into());
    trials.note([3].into());
    assert_eq!(trials.take(), [2, 3].into());
    assert_eq!(trials.take(), [3].into());
    trials.note([].into());
    assert_eq!(trials.take(), [].into());
}
