//! The clock edge of this crate: monotonic time for leases, timers and deadlines.
#![expect(clippy::disallowed_methods, reason = "this is the Clock edge")]

use std::time::{Duration, Instant};

/// The monotonic clock, as the async runtime has it: a simulation decides what time that is. Only differences mean anything.
pub fn now() -> Instant {
    tokio::time::Instant::now().into_std()
}

/// Rounds the deadlines of periodic work, so that loops wake their thread together.
#[derive(Clone, Copy, Debug)]
pub struct Grid {
    origin: Instant,
}

impl Grid {
    /// Creates a grid whose seconds begin at `origin`.
    pub fn new(origin: Instant) -> Grid {
        Grid { origin }
    }

    /// Returns the end of `pause`, rounded down to a whole second, or to a multiple of a shorter
    /// `pause`. It lies ahead, so a loop keeps its period.
    pub fn after(self, pause: Duration) -> Instant {
        let end = now() + pause;
        let step = pause.min(Duration::from_secs(1));
        let excess_ns = end.saturating_duration_since(self.origin).as_nanos().checked_rem(step.as_nanos());
        end - Duration::from_nanos(excess_ns.unwrap_or(0) as u64)
    }

    /// Sleeps until [`Grid::after`].
    pub fn sleep(self, pause: Duration) -> tokio::time::Sleep {
        tokio::time::sleep_until(self.after(pause).into())
    }
}

#[cfg(test)]
#[tokio::test(start_paused = true)]
async fn a_deadline_lies_on_the_grid_and_within_its_pause() {
    let origin = now();
    tokio::time::advance(Duration::from_millis(1250)).await;
    for (pause_ms, end_ms) in [(0, 1250), (100, 1300), (250, 1500), (1000, 2000), (1800, 3000), (3000, 4000)]
    {
        let end = Grid::new(origin).after(Duration::from_millis(pause_ms));
        assert_eq!(end - origin, Duration::from_millis(end_ms), "{pause_ms} ms");
    }
}
