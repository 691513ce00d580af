//! Decides which test starts next, so that the cores stay busy and no test starves another.

use std::collections::BTreeMap;

use crate::test::{Load, Test};

/// Tests that may run at once, besides background tests. The harness has ports for each lane.
const LANES: usize = 16;
/// The percentage of each core that their weights may fill. The rest absorbs bursts, such as the
/// start of a cluster, and otherwise goes to background tests.
const FILL_PERCENT: u64 = 90;

/// A test with its weight: the percentage of a core that it takes on average.
pub type Job = (Test, u64);

pub struct Pool {
    cores: usize,
    waiting: Vec<Job>,
    /// The weight in each occupied lane. Background tests open no port and have lanes from `LANES` on.
    running: BTreeMap<usize, u64>,
    /// The room in which no waiting test fitted. It saves searching again until that changes.
    tried_room: Option<u64>,
    /// The percentage of its weight that a test takes on this machine.
    slowness_percent: u64,
}

impl Pool {
    /// Jobs of equal load start in the given order, but a lighter one may pass one that has no room.
    pub fn new(mut jobs: Vec<Job>, cores: usize) -> Pool {
        let capacity = cores as u64 * FILL_PERCENT;
        jobs.sort_by_cached_key(|(test, _)| test.load());
        for (test, weight) in &mut jobs {
            *weight = match test.load() {
                Load::Background => 0,
                Load::Alone => capacity,
                Load::Shared => (*weight).clamp(1, capacity),
            };
        }
        Pool { cores, waiting: jobs, running: BTreeMap::new(), tried_room: None, slowness_percent: 100 }
    }

    /// Takes a test that fits beside the running ones, with its lane.
    ///
    /// While the machine `is_busy` there is no room, unless no test runs that could be the cause.
    pub fn start_next(&mut self, is_busy: bool) -> Option<(usize, Test)> {
        let taken: u64 = self.running.values().sum();
        let capacity = self.cores as u64 * FILL_PERCENT;
        let room = match taken {
            0 => capacity,
            _ if is_busy => 0,
            _ => (100 * capacity / self.slowness_percent).saturating_sub(taken),
        };
        if self.tried_room == Some(room) {
            return None;
        }
        let is_free = |lane: &usize| !self.running.contains_key(lane);
        let foreground = (0..LANES).find(is_free);
        let background = (LANES..LANES + self.cores).find(is_free);
        // Only background tests weigh nothing.
        let lane_for = |(_, weight): &Job| match *weight {
            0 => background,
            weight if weight <= room => foreground,
            _ => None,
        };
        let found = self.waiting.iter().enumerate().find_map(|(index, job)| Some((index, lane_for(job)?)));
        self.tried_room = found.is_none().then_some(room);
        let (index, lane) = found?;
        let (test, weight) = self.waiting.remove(index);
        self.running.insert(lane, weight);
        Some((lane, test))
    }

    pub fn set_slowness(&mut self, percent: u64) {
        self.slowness_percent = percent;
    }

    pub fn release(&mut self, lane: usize) {
        self.running.remove(&lane);
        self.tried_room = None;
    }
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;

    use super::*;
    use crate::test::forged;

    #[test]
    fn every_test_runs_once_and_the_running_ones_fit_the_cores() {
        for cores in [1, 2, 64] {
            // A function's name is its weight.
            let kinds =
                [("system", "alone::5"), ("system", "0"), ("long", "100"), ("quick", "30"), ("", "999")];
            let weight = |test: &Test| test.function.rsplit("::").next().unwrap().parse::<u64>().unwrap();
            let tests = kinds.repeat(20).into_iter().map(|(target, function)| forged(target, function));
            let mut pool = Pool::new(tests.map(|test| (test.clone(), weight(&test))).collect(), cores);
            let mut running = VecDeque::new();
            for _ in 0..100 {
                running.extend(std::iter::from_fn(|| pool.start_next(false)));
                let foreground =
                    Vec::from_iter(running.iter().filter(|(_, it)| it.load() != Load::Background));
                let total: u64 = foreground.iter().map(|(_, test)| weight(test)).sum();
                let is_shared = foreground.iter().all(|(_, test)| test.load() == Load::Shared);
                assert!(foreground.len() <= 1 || is_shared && total <= cores as u64 * FILL_PERCENT);
                assert!(foreground.iter().all(|(lane, _)| *lane < LANES));
                assert!(running.len() - foreground.len() <= cores);
                pool.release(running.pop_front().unwrap().0);
            }
            assert!(running.is_empty() && pool.start_next(false).is_none());
        }
    }

    #[test]
    fn a_busy_machine_gets_one_test_at_a_time() {
        let mut pool = Pool::new(vec![(forged("system", "a"), 10); 3], 2);
        assert!(pool.start_next(true).is_some());
        assert!(pool.start_next(true).is_none());
        assert!(pool.start_next(false).is_some());
    }

    #[test]
    fn a_slow_machine_gets_fewer_tests_at_a_time_and_still_the_heaviest() {
        let started = |weight| {
            let mut pool = Pool::new(vec![(forged("system", "a"), weight); 9], 2);
            pool.set_slowness(200);
            std::iter::from_fn(|| pool.start_next(false)).count()
        };
        assert_eq!([started(20), started(150)], [4, 1]);
    }

    #[test]
    fn light_tests_fill_the_room_that_a_heavy_one_cannot_use() {
        let jobs = [100, 100, 30, 30, 30].map(|weight| (forged("system", &weight.to_string()), weight));
        let mut pool = Pool::new(jobs.into(), 2);
        let started =
            Vec::from_iter(std::iter::from_fn(|| pool.start_next(false)).map(|(_, test)| test.function));
        assert_eq!(started, ["100", "30", "30"]);
    }
}
