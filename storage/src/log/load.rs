//! Pure. Measures how hard the writer works, so that background work can give way.

use std::time::{Duration, Instant};

/// Length of one measurement.
const WINDOW: Duration = Duration::from_millis(200);
/// Entries per second from which the log is busy.
const BUSY_ENTRIES_PER_SECOND: u64 = 1000;
/// Bytes per second from which the log may be streaming.
const STREAMING_BYTES_PER_SECOND: u64 = 40 << 20;
/// Mean size of a batch from which the log may be streaming.
const STREAMING_BATCH_BYTES: u64 = 256 << 10;

/// Mean size of an entry from which [`LARGE_BYTES_PER_SECOND`] is enough.
const LARGE_ENTRY_BYTES: u64 = 16 << 10;
/// Rate that uses up the pool's segments between two checkpoints, so that new files are needed.
const LARGE_BYTES_PER_SECOND: u64 = 12 << 20;

/// What was written in one window.
#[derive(Clone, Copy, Default)]
struct Totals {
    batches: u64,
    entries: u64,
    bytes: u64,
}

/// The writer's load in the last complete window.
#[derive(Default)]
pub(crate) struct WriteLoad {
    /// Start of the current window.
    since: Option<Instant>,
    current: Totals,
    per_second: Totals,
}

impl WriteLoad {
    /// Counts a batch that became durable.
    pub(super) fn add(&mut self, entries: u64, bytes: u64, now: Instant) {
        self.current.batches += 1;
        self.current.entries += entries;
        self.current.bytes += bytes;
        let elapsed = now.saturating_duration_since(*self.since.get_or_insert(now));
        if elapsed >= WINDOW {
            let Totals { batches, entries, bytes } = std::mem::take(&mut self.current);
            let rate = |count: u64| count * 1000 / elapsed.as_millis() as u64;
            self.per_second = Totals { batches: rate(batches), entries: rate(entries), bytes: rate(bytes) };
            self.since = Some(now);
        }
    }

    /// Returns the last window's rates. A writer that has stopped closes no window, so they expire.
    fn rates(&self, now: Instant) -> Totals {
        self.since.filter(|since| now < *since + 2 * WINDOW).map_or(Totals::default(), |_| self.per_second)
    }

    /// True if the log is busy or streaming.
    pub(crate) fn is_high(&self, now: Instant) -> bool {
        self.is_busy(now) || self.is_streaming(now)
    }

    /// True if many entries arrive.
    pub(super) fn is_busy(&self, now: Instant) -> bool {
        self.rates(now).entries >= BUSY_ENTRIES_PER_SECOND
    }

    /// True if the disk's bandwidth matters more than the latency of a sync.
    pub(super) fn is_streaming(&self, now: Instant) -> bool {
        let Totals { batches, bytes, entries } = self.rates(now);
        bytes >= STREAMING_BYTES_PER_SECOND.max(batches * STREAMING_BATCH_BYTES)
            || bytes >= LARGE_BYTES_PER_SECOND.max(entries * LARGE_ENTRY_BYTES)
    }
}

#[cfg(test)]
impl WriteLoad {
    /// Returns a load that is busy and streaming for the next hour.
    pub(crate) fn heavy(now: Instant) -> WriteLoad {
        let per_second = Totals { batches: 1, entries: u64::MAX, bytes: u64::MAX };
        WriteLoad { since: Some(now + Duration::from_secs(3600)), per_second, ..WriteLoad::default() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::clock;

    #[test]
    fn the_load_follows_rate_and_batch_size_and_expires() {
        // Milliseconds between batches, their entries and KiB; then busy and streaming.
        for (pause_ms, entries, kib, expected) in [
            (2, 1, 8, (false, false)),
            (1, 15, 68, (true, false)),
            (20, 100, 450, (true, false)),
            (10, 12, 780, (true, true)),
            (10, 4, 1024, (false, true)),
            (5, 2, 76, (false, true)),
            (50, 1, 76, (false, false)),
        ] {
            let mut load = WriteLoad::default();
            let mut now = clock::now();
            for _ in 0..1000 {
                now += Duration::from_millis(pause_ms);
                load.add(entries, kib << 10, now);
            }
            assert_eq!((load.is_busy(now), load.is_streaming(now)), expected, "{entries} in {kib} KiB");
            now += 2 * WINDOW;
            assert!(!load.is_busy(now) && !load.is_streaming(now), "the writer is idle");
            now += Duration::from_secs(60);
            load.add(1, 4096, now);
            assert!(!load.is_busy(now) && !load.is_streaming(now), "one batch after a pause");
        }
    }
}
