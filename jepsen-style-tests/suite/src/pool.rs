//! Decides which test starts next, so that cores stay busy and no test starves another.

use std::collections::{BTreeMap, VecDeque};

use crate::plan::{Job, Load};

/// Foreground tests that may run at once. The harness has a range of ports for each lane.
const LANES: usize = 8;
/// Idle tests that load a core as much as one busy test does.
const IDLE_PER_CORE: usize = 3;

pub struct Pool {
    cores: usize,
    foreground: VecDeque<Job>,
    background: VecDeque<Job>,
    /// Load in each occupied lane. Background tests open no port and have lanes from `LANES` on.
    running: BTreeMap<usize, Load>,
}

impl Pool {
    /// Jobs of equal load start in the given order.
    pub fn new(mut jobs: Vec<Job>, cores: usize) -> Pool {
        jobs.sort_by_key(|job| job.load);
        let (background, foreground) = jobs.into_iter().partition(|job| job.load == Load::Background);
        Pool { cores, foreground, background, running: BTreeMap::new() }
    }

    /// Takes a job that fits beside the running ones, with its lane.
    pub fn start_next(&mut self) -> Option<(usize, Job)> {
        let is_free = |lane: &usize| !self.running.contains_key(lane);
        let fits = self.foreground.front().is_some_and(|job| self.has_room_for(job.load));
        let (lane, job) = match (0..LANES).find(is_free).filter(|_| fits) {
            Some(lane) => (lane, self.foreground.pop_front()?),
            None => ((LANES..LANES + self.cores).find(is_free)?, self.background.pop_front()?),
        };
        self.running.insert(lane, job.load);
        Some((lane, job))
    }

    pub fn release(&mut self, lane: usize) {
        self.running.remove(&lane);
    }

    fn has_room_for(&self, load: Load) -> bool {
        let capacity = self.cores * IDLE_PER_CORE;
        let weight = |load: &Load| match load {
            Load::Background => 0,
            Load::Idle => 1,
            Load::Busy => IDLE_PER_CORE,
            Load::Alone => capacity,
        };
        self.running.values().chain([&load]).map(weight).sum::<usize>() <= capacity
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_job_runs_once_and_only_background_jobs_share_with_one_that_runs_alone() {
        for cores in [1, 2, 64] {
            let job = |load| Job { test: Default::default(), load, set: Default::default(), variable: None };
            let loads = [Load::Alone, Load::Idle, Load::Background, Load::Busy].repeat(20);
            let mut pool = Pool::new(loads.into_iter().map(job).collect(), cores);
            let mut running = VecDeque::new();
            for _ in 0..80 {
                running.extend(std::iter::from_fn(|| pool.start_next()));
                let foreground: Vec<_> =
                    running.iter().filter(|(_, job)| job.load != Load::Background).collect();
                assert!(foreground.len() == 1 || foreground.iter().all(|(_, job)| job.load != Load::Alone));
                assert!(foreground.iter().all(|(lane, _)| *lane < LANES));
                pool.release(running.pop_front().unwrap().0);
            }
            assert!(running.is_empty() && pool.start_next().is_none());
        }
    }
}
