//! Pure. Times the writer's syncs, so that a slow or hung disk shows while it is so.

use std::time::{Duration, Instant};

/// The last sync, and the one under way.
#[derive(Default)]
pub(super) struct SyncTimer {
    began: Option<Instant>,
    last: Duration,
}

impl SyncTimer {
    pub(super) fn begin(&mut self, now: Instant) {
        self.began = Some(now);
    }

    pub(super) fn end(&mut self, now: Instant) {
        self.last = self.running(now);
        self.began = None;
    }

    /// Returns the time of the last sync, or of the one under way if that is longer already.
    pub(super) fn time(&self, now: Instant) -> Duration {
        self.last.max(self.running(now))
    }

    fn running(&self, now: Instant) -> Duration {
        self.began.map_or(Duration::ZERO, |began| now.saturating_duration_since(began))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sync_counts_before_it_ends_and_until_the_next_one_has() {
        let mut timer = SyncTimer::default();
        let start = crate::clock::now();
        let at = |ms| start + Duration::from_millis(ms);
        timer.begin(at(0));
        assert_eq!(timer.time(at(900)).as_millis(), 900);
        timer.end(at(1000));
        timer.begin(at(2000));
        assert_eq!(timer.time(at(2001)).as_millis(), 1000);
        timer.end(at(2002));
        assert_eq!(timer.time(at(9000)).as_millis(), 2);
    }
}
