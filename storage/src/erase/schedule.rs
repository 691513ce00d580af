//! When the eraser wakes.
//!
//! A round costs the same syncs for one body as for many. So a dead body waits one *delay* for
//! others, and their intent waits a second delay for a batch that is synced anyway.

use std::time::{Duration, Instant};

use super::plan::{self, Round};
use crate::clock;
use crate::limits::ERASE_ROUND_BYTES_MAX;
use crate::log::shared::LogShared;
use crate::log::state::{LogState, PendingErase};
use crate::position::{Location, LogIndex};

/// Longest delay, so that a generous `erase_within` keeps no mail readable for longer.
const DELAY_MAX: Duration = Duration::from_secs(1);

/// Dead bodies that get no delay. It is below the backlog at which callers pause or alert.
const URGENT_BODIES: usize = 500;

impl LogState {
    /// Queues the body at `location` for erasure.
    pub(crate) fn add_dying(&mut self, index: LogIndex, location: Location) {
        let was_urgent = self.is_erasure_urgent();
        self.dying.push(PendingErase { index, location, since: clock::now() });
        self.eraser.dead_bytes += u64::from(location.body_bytes);
        if self.dying.len() == 1 || self.is_erasure_urgent() != was_urgent {
            self.eraser.wake.notify_all();
        }
    }

    /// Takes the oldest dying bodies for one round, at most `count`.
    pub(super) fn take_dying(&mut self, count: usize) -> Round {
        let (taken, ranges) = plan::round(&mut self.dying, count, ERASE_ROUND_BYTES_MAX);
        self.being_erased = taken.len();
        self.eraser.dead_bytes -= taken.iter().map(|it| u64::from(it.location.body_bytes)).sum::<u64>();
        self.eraser.is_awaited &= !self.dying.is_empty();
        (taken, ranges)
    }

    /// Ends the delay of the bodies that are dying now.
    pub(crate) fn await_erasure(&mut self) {
        if !self.dying.is_empty() && !std::mem::replace(&mut self.eraser.is_awaited, true) {
            self.eraser.wake.notify_all();
        }
    }

    pub(super) fn is_erasure_urgent(&self) -> bool {
        self.eraser.is_awaited
            || self.eraser.dead_bytes >= ERASE_ROUND_BYTES_MAX
            || self.dying.len() >= URGENT_BODIES
    }

    /// Returns when the next round should begin, if a body is dying.
    pub(crate) fn erasure_due(&self, delay: Duration) -> Option<Instant> {
        let since = self.dying.first()?.since;
        Some(if self.is_erasure_urgent() { since } else { since + delay })
    }
}

/// Why the eraser woke.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Wake {
    Erasure,
    Upkeep,
    Closed,
    Failed,
}

impl LogShared {
    /// Returns the delay. Twice this leaves most of `erase_within` for a slow disk.
    pub(crate) fn erase_delay(&self) -> Duration {
        DELAY_MAX.min(self.options.erase_within / 10)
    }

    /// Sleeps until there is work, or until `upkeep_at`. No erasure is due before `erase_from`.
    pub(super) fn wait_for_work(&self, delay: Duration, erase_from: Instant, upkeep_at: Instant) -> Wake {
        let mut state = self.state();
        let mut reached = clock::now();
        loop {
            let erase_at = state.erasure_due(delay).map(|due| due.max(erase_from));
            let wants_upkeep = std::mem::take(&mut state.eraser.wants_upkeep);
            if state.failed.is_some() {
                return Wake::Failed;
            } else if state.eraser.is_closed {
                return Wake::Closed;
            } else if erase_at.is_some_and(|at| at <= reached) {
                return Wake::Erasure;
            } else if wants_upkeep || upkeep_at <= reached {
                return Wake::Upkeep;
            }
            let until = erase_at.map_or(upkeep_at, |at| at.min(upkeep_at));
            (state, reached) = self.wait_for_call(state, until);
        }
    }
}
