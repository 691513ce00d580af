//! Pure. Collects durations, and describes them by percentiles and a histogram.

use std::time::Duration;

use hdrhistogram::Histogram;
use serde::Serialize;

/// Longer durations count as this one.
const LONGEST_US: u64 = 3_600_000_000;

/// Durations in microseconds, exact to three digits.
pub(super) struct Durations(Histogram<u64>);

/// Milliseconds.
#[derive(Serialize)]
pub struct Latency {
    pub p50: f64,
    pub p90: f64,
    pub p99: f64,
    pub p999: f64,
    pub max: f64,
    /// Classes from the first used to the last used. Each bound is twice the one before.
    pub histogram: Vec<Class>,
}

#[derive(Serialize)]
pub struct Class {
    pub below_ms: f64,
    pub count: u64,
}

impl Default for Durations {
    fn default() -> Durations {
        Durations(Histogram::new_with_max(LONGEST_US, 3).expect("the bounds are valid"))
    }
}

impl Durations {
    pub(super) fn add(&mut self, duration: Duration) {
        self.0.saturating_record(duration.as_micros() as u64);
    }

    /// Returns `None` if nothing was added.
    pub(super) fn latency(&self) -> Option<Latency> {
        let ms = |us: u64| us as f64 / 1000.0;
        let at = |quantile| ms(self.0.value_at_quantile(quantile));
        let classes = self.0.iter_log(125, 2.0).map(|class| Class {
            below_ms: ms(class.value_iterated_to() + 1),
            count: class.count_since_last_iteration(),
        });
        (!self.0.is_empty()).then(|| Latency {
            p50: at(0.5),
            p90: at(0.9),
            p99: at(0.99),
            p999: at(0.999),
            max: ms(self.0.max()),
            histogram: classes.skip_while(|class| class.count == 0).collect(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn percentiles_and_classes_describe_all_durations() {
        let mut durations = Durations::default();
        assert!(durations.latency().is_none());
        (1..=100).for_each(|ms| durations.add(Duration::from_micros(ms * 1000 - 500)));
        let Latency { p50, p99, histogram, .. } = durations.latency().expect("there are some");
        assert_eq!((p50.floor(), p99.floor()), (49.0, 98.0));
        let classes = Vec::from_iter(histogram.iter().map(|class| (class.below_ms as u64, class.count)));
        assert_eq!(classes, [(1, 1), (2, 1), (4, 2), (8, 4), (16, 8), (32, 16), (64, 32), (128, 36)]);
    }
}
