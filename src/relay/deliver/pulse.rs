//! Pure. Evidence that delivery makes progress, for a watcher on another thread.
//!
//! | the node | beats |
//! | --- | --- |
//! | follows | each time that it looks for a permit |
//! | leads | if it has applied an entry since the last beat, and its results are being committed |
//!
//! A leader proposes an entry each second, so an idle one beats too.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

/// Seconds without a beat from which delivery counts as stalled.
const STALLED_AFTER_S: u64 = 15;

/// The beats of one node's delivery.
#[derive(Debug, Default)]
pub struct Pulse {
    has_beaten: AtomicBool,
    applied: AtomicU64,
    silent_s: AtomicU64,
}

impl Pulse {
    pub(super) fn beat(&self) {
        self.has_beaten.store(true, Ordering::Relaxed);
    }

    /// Beats if `applied`, the number of applied entries, has grown since the last call.
    pub(super) fn beat_if_applied(&self, applied: u64) {
        if self.applied.swap(applied, Ordering::Relaxed) != applied {
            self.beat();
        }
    }

    /// Counts one second. Counting, unlike a clock, skips the time in which the process was frozen.
    /// Silence without a quorum is not this node's fault, and does not count.
    pub fn count_second(&self, has_quorum: bool) {
        if self.has_beaten.swap(false, Ordering::Relaxed) {
            self.silent_s.store(0, Ordering::Relaxed);
        } else if has_quorum {
            self.silent_s.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Returns the seconds without progress, once there are too many.
    pub fn stalled_s(&self) -> Option<u64> {
        Some(self.silent_s.load(Ordering::Relaxed)).filter(|seconds| *seconds >= STALLED_AFTER_S)
    }
}

#[test]
fn a_leader_is_stalled_unless_it_applies_entries_or_lacks_a_quorum() {
    for (applies, has_quorum, expected) in [(true, true, None), (false, false, None), (false, true, Some(20))]
    {
        let pulse = Pulse::default();
        for second in 1..=20 {
            pulse.beat_if_applied(if applies { second } else { 0 });
            pulse.count_second(has_quorum);
        }
        assert_eq!(pulse.stalled_s(), expected);
        pulse.beat();
        pulse.count_second(true);
        assert_eq!(pulse.stalled_s(), None);
    }
}
