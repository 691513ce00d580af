//! Pure. Decides from one look a second whether a failure lasts.
//!
//! Counting looks, unlike a clock, skips the time in which the process was frozen.
//!
//! | a failure | when |
//! | --- | --- |
//! | begins to last | 5 of the last 15 looks failed, the latest among them |
//! | ends | after 2 good looks |
//! | ends, if it had come back within a minute | after 15 good looks |

const WINDOW: u32 = 15;
const FAILED_MIN: u32 = 5;
const GOOD_MIN: u32 = 2;
/// Good looks that end a failure which has come back. A flapping part thus stays a problem.
const GOOD_AFTER_RELAPSE_MIN: u32 = 15;
/// Looks for which an ended failure is remembered.
const MEMORY: u32 = 60;

/// The recent looks at one thing.
#[derive(Clone, Copy, Debug, Default)]
pub struct Trend {
    /// One bit for each look, the latest lowest; set if it failed.
    looks: u32,
    is_lasting: bool,
    is_relapse: bool,
    /// Looks until the last ended failure is forgotten.
    memory: u32,
}

impl Trend {
    /// Adds a look.
    pub fn note(&mut self, has_failed: bool) {
        self.looks = (self.looks << 1 | u32::from(has_failed)) & ((1 << WINDOW) - 1);
        self.memory = self.memory.saturating_sub(1);
        let good_min = if self.is_relapse { GOOD_AFTER_RELAPSE_MIN } else { GOOD_MIN };
        if self.is_lasting && self.looks.trailing_zeros() >= good_min {
            self.is_lasting = false;
            self.memory = MEMORY;
        } else if !self.is_lasting && has_failed && self.looks.count_ones() >= FAILED_MIN {
            self.is_lasting = true;
            self.is_relapse = self.memory > 0;
        }
    }

    /// Forgets all looks so far. A failure that lasts ends with the next good one.
    pub(super) fn forget(&mut self) {
        *self = Trend { is_lasting: self.is_lasting, ..Trend::default() };
    }

    /// True while the failure lasts.
    pub fn is_lasting(&self) -> bool {
        self.is_lasting
    }

    /// True if the latest look failed.
    pub fn is_current(&self) -> bool {
        self.looks & 1 == 1
    }

    /// True once it is as if nothing had ever failed.
    pub(super) fn is_forgotten(&self) -> bool {
        self.looks == 0 && self.memory == 0
    }
}

#[test]
fn a_failure_lasts_after_five_looks_and_a_flapping_one_stays() {
    for (looks, lasting) in [
        ("xxxx......x...", "----------++--"),
        ("xxxxxx...", "----+++--"),
        ("x...x...x...x...x...x...", "------------------------"),
        ("xxx...xxx...xxx...xxx................", "-------+++--+++++++++++++++++++++++--"),
    ] {
        let mut trend = Trend::default();
        let seen = looks.chars().map(|look| {
            trend.note(look == 'x');
            if trend.is_lasting() { '+' } else { '-' }
        });
        assert_eq!(String::from_iter(seen), lasting, "{looks}");
    }
}
