//! Measures how busy the cores are. Recorded weights are too light on a slower machine, and for new tests.

use std::time::{Duration, Instant};

const INTERVAL: Duration = Duration::from_millis(500);
/// The percentage of the cores' time above which no further test should start.
const BUSY_PERCENT_MAX: u64 = 85;

pub struct Pressure {
    read_at: Instant,
    ticks: Ticks,
    /// An average of the last few intervals.
    busy_percent: u64,
}

/// Clock ticks of all cores since the boot.
#[derive(Clone, Copy, Default)]
struct Ticks {
    all: u64,
    /// Those that were idle, or went to background tests.
    spare: u64,
}

impl Ticks {
    fn read() -> Ticks {
        Ticks::parse(&std::fs::read_to_string("/proc/stat").unwrap_or_default())
    }

    /// The first line has the ticks of user, nice, system, idle, iowait, irq, softirq and steal (proc_stat(5)).
    fn parse(stat: &str) -> Ticks {
        let fields =
            Vec::from_iter(stat.split_whitespace().skip(1).take(8).map(|it| it.parse().unwrap_or(0)));
        let spare = [1, 3, 4].iter().filter_map(|index| fields.get(*index)).sum();
        Ticks { all: fields.iter().sum(), spare }
    }
}

impl Pressure {
    pub fn new() -> Pressure {
        Pressure { read_at: Instant::now(), ticks: Ticks::read(), busy_percent: 0 }
    }

    pub fn is_high(&mut self) -> bool {
        if self.read_at.elapsed() >= INTERVAL {
            self.read_at = Instant::now();
            self.note(Ticks::read());
        }
        self.busy_percent > BUSY_PERCENT_MAX
    }

    fn note(&mut self, ticks: Ticks) {
        let all = ticks.all.saturating_sub(self.ticks.all);
        let busy = all.saturating_sub(ticks.spare.saturating_sub(self.ticks.spare));
        self.busy_percent = (2 * self.busy_percent + 100 * busy / all.max(1)) / 3;
        self.ticks = ticks;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_work_at_the_usual_priority_counts() {
        let settled = |user: u64, nice: u64, idle: u64| {
            let mut pressure = Pressure { ticks: Ticks::default(), ..Pressure::new() };
            for n in 1..20 {
                pressure.note(Ticks::parse(&format!(
                    "cpu {} {} 0 {} 0 0 0 0 0 0",
                    n * user,
                    n * nice,
                    n * idle
                )));
            }
            pressure.busy_percent > BUSY_PERCENT_MAX
        };
        assert!(settled(95, 5, 0));
        assert!(!settled(50, 50, 0));
        assert!(!settled(50, 0, 50));
    }
}
