//! Measures how much slower this machine is than the one that recorded `times.txt`.
//!
//! Without that, a slow machine starts too many of the longest tests at once, and they miss their deadlines.

use std::time::Duration;

/// Recorded CPU time from which a test counts. Shorter times are rounded too much.
const RECORDED_MIN: Duration = Duration::from_secs(5);
/// The highest slowness. Beyond it, tests that mostly wait would run one at a time.
const PERCENT_MAX: u64 = 300;

/// The CPU time of the tests that have passed.
#[derive(Default)]
pub struct Pace {
    recorded: Duration,
    taken: Duration,
}

impl Pace {
    pub fn note(&mut self, recorded: Duration, taken: Duration) {
        if recorded >= RECORDED_MIN {
            self.recorded += recorded;
            self.taken += taken;
        }
    }

    /// Returns the time taken in percent of the recorded time, and at least 100.
    pub fn slowness_percent(&self) -> u64 {
        (100 * self.taken.as_secs() / self.recorded.as_secs().max(1)).clamp(100, PERCENT_MAX)
    }
}

#[test]
fn only_a_slower_machine_changes_the_pace() {
    let after = |tests: &[(u64, u64)]| {
        let mut pace = Pace::default();
        for (recorded, taken) in tests {
            pace.note(Duration::from_secs(*recorded), Duration::from_secs(*taken));
        }
        pace.slowness_percent()
    };
    assert_eq!([after(&[]), after(&[(80, 40)]), after(&[(1, 9)])], [100; 3]);
    assert_eq!([after(&[(80, 150), (20, 30)]), after(&[(10, 900)])], [180, PERCENT_MAX]);
}
