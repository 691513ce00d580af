//! Pure. Decides whether a background job is failing or overdue.
//!
//! All times are seconds for which the process has run, so a paused process makes no job late.
//!
//! | a job that | is | until |
//! | --- | --- | --- |
//! | has three errors in a row, over at least 20 s | failing | its failed steps are retried, and a run has no error |
//! | has a transient error for over 30 minutes | failing | the same |
//! | panics three times, less than 20 minutes apart | failing | 20 minutes pass without a panic |
//! | waits 10 minutes for a step, or runs for an hour | overdue | it continues |
//!
//! Only our own faults count, such as an unreadable record or a file that cannot be written. A
//! customer's broken server or directory, an unreachable datacenter and a missing quorum do not.
//! The failures of a leader's job are cleared when the node stops leading.
//!
//! Such a job fails `status --check` and `fleet status --check`. Its node still counts as healthy,
//! stays in steering, and can be drained, restarted or upgraded.

use serde::{Deserialize, Serialize};

/// Errors or panics in a row from which a job is failing.
const STREAK_MIN: u32 = 3;
/// Time that those errors must span.
const ERRORS_SPAN_S: u64 = 20;
/// The same for errors that usually pass, such as a lost race or a timeout.
pub(super) const TRANSIENT_SPAN_S: u64 = 30 * 60;
/// Time for a step to fail again after it is due.
const RETRY_SLACK_S: u64 = 5;
/// Time without a panic that ends a streak. It exceeds the quarter hour between digests.
pub(super) const PANIC_MEMORY_S: u64 = 20 * 60;
/// Longest pause before a restart.
const RESTART_PAUSE_MAX_S: u64 = 30;
/// Longest single wait. It exceeds every timeout that a job uses.
pub(super) const WAIT_MAX_S: u64 = 10 * 60;

/// The state of the background jobs of one name. The field names are part of the peer protocol.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct JobState {
    /// True while it keeps failing or panicking.
    pub failing: bool,
    /// True while it hangs.
    pub overdue: bool,
    /// Failed steps since the process started.
    pub errors: u64,
    /// Panics and unexpected returns since the process started.
    pub panics: u64,
}

impl JobState {
    /// Words its problem, if it has one. The cause may name a customer, so only the log has that.
    pub fn problem(&self, name: &str) -> Option<String> {
        let words = if self.overdue { "is overdue" } else { "keeps failing" };
        (self.failing || self.overdue).then(|| format!("its background job {name} {words}"))
    }
}

/// Failures in a row.
#[derive(Clone, Copy, Default)]
struct Streak {
    count: u32,
    first_s: u64,
    last_s: u64,
}

impl Streak {
    fn add(&mut self, now_s: u64) {
        let first_s = if self.count == 0 { now_s } else { self.first_s };
        *self = Streak { count: self.count.saturating_add(1), first_s, last_s: now_s };
    }
}

/// Failed steps in a row.
#[derive(Default)]
pub(super) struct Errors {
    streak: Streak,
    /// The time by which every failed step has been tried again.
    retried_s: u64,
}

impl Errors {
    /// Notes a failed step that is repeated within `retry_s`. Returns true if it begins a streak.
    pub(super) fn note(&mut self, now_s: u64, retry_s: u64) -> bool {
        self.streak.add(now_s);
        self.retried_s = self.retried_s.max(now_s + retry_s + RETRY_SLACK_S);
        self.streak.count == 1
    }

    pub(super) fn have_lasted(&self, span_s: u64) -> bool {
        self.streak.count >= STREAK_MIN && self.streak.last_s >= self.streak.first_s + span_s
    }
}

/// The recent past of one running job.
#[derive(Default)]
pub(super) struct JobHealth {
    /// The last time that its task ran; `None` if it has no task.
    pub(super) woken_s: Option<u64>,
    /// True while it waits for work, which may take forever.
    pub(super) is_idle: bool,
    /// True if it may return.
    pub(super) is_finished: bool,
    /// True if a panic has left its work undone, and it does not start again.
    pub(super) is_broken: bool,
    /// The start and the deadline of the present round.
    round_s: Option<(u64, u64)>,
    pub(super) errors: Errors,
    /// Errors that count only after [`TRANSIENT_SPAN_S`].
    pub(super) transient: Errors,
    panics: Streak,
    leads: bool,
}

impl JobHealth {
    pub(super) fn begin_round(&mut self, now_s: u64, limit_s: u64) {
        self.round_s = Some((now_s, now_s + limit_s));
    }

    /// Forgets the errors if this round had none, and began after all their retries.
    pub(super) fn end_round(&mut self) {
        let Some((began_s, _)) = self.round_s.take() else { return };
        for errors in [&mut self.errors, &mut self.transient] {
            if began_s > errors.retried_s {
                *errors = Errors::default();
            }
        }
    }

    /// Notes a panic. Returns the seconds until the restart.
    pub(super) fn note_panic(&mut self, now_s: u64) -> u64 {
        if now_s >= self.panics.last_s + PANIC_MEMORY_S {
            self.panics = Streak::default();
        }
        self.panics.add(now_s);
        2_u64.saturating_pow(self.panics.count - 1).min(RESTART_PAUSE_MAX_S)
    }

    /// Forgets the failures when the work passes to another node.
    pub(super) fn note_leading(&mut self, leads: bool) {
        if std::mem::replace(&mut self.leads, leads) && !leads {
            (self.errors, self.transient, self.panics) = Default::default();
        }
    }

    pub(super) fn has_panicked(&self) -> bool {
        self.panics.count > 0
    }

    pub(super) fn is_failing(&self, now_s: u64) -> bool {
        let JobHealth { errors, panics, .. } = self;
        self.is_broken
            || errors.have_lasted(ERRORS_SPAN_S)
            || (panics.count >= STREAK_MIN && now_s < panics.last_s + PANIC_MEMORY_S)
    }

    pub(super) fn is_overdue(&self, now_s: u64) -> bool {
        let is_stuck = self.woken_s.is_some_and(|woken_s| now_s > woken_s + WAIT_MAX_S);
        !self.is_idle && (is_stuck || self.round_s.is_some_and(|(_, due_s)| now_s > due_s))
    }
}
