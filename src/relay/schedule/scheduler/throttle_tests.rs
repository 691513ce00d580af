//! Tests of throttling pauses and of the limits of routes.

use std::num::NonZeroU32;

use holdfast_core::queue::retry::Backoff;
use holdfast_core::queue::tables::routes::RouteLimits;

use super::*;
use crate::schedule::{append_limits, limits_of};

const BACKOFF: Backoff = Backoff { min_ms: 60_000, max_ms: 3_600_000 };

/// One destination whose connections each carry one transaction.
struct Bench {
    scheduler: Scheduler,
    key: DestinationId,
    now_ms: u64,
    may_be_outage: bool,
}

impl Bench {
    /// Queues `count` jobs, each with the sender and recipient that `parties` gives.
    fn new(limits: RouteLimits, count: u16, parties: fn(u16) -> (u16, u16)) -> Bench {
        let probe = Backoff { min_ms: 1000, max_ms: 8000 };
        let per_destination = ConcurrencyPolicy { connections_initial: 5, connections_max: 20, probe };
        let mut scheduler = Scheduler::new(ConnectionLimits { connections_max: 100, per_destination });
        let mut key = "host:25/none".to_string();
        append_limits(&mut key, limits);
        assert_eq!(limits_of(&key), limits);
        (1..=count).for_each(|n| scheduler.add(&key, job(n, parties(n))));
        Bench { scheduler, key, now_ms: 0, may_be_outage: false }
    }

    /// Runs all transactions that may start now, and returns their jobs.
    fn round(&mut self, accepts: fn(&Job) -> bool) -> Vec<Job> {
        let s = &mut self.scheduler;
        let key = &self.key;
        let now_ms = self.now_ms;
        s.advance(now_ms);
        let mut jobs = Vec::new();
        while s.open_next(now_ms).is_some() {
            s.idle(key, false);
            assert_eq!(s.may_send(key, now_ms), Ok(()));
            jobs.push(s.take(key).unwrap());
            s.started(key, now_ms);
        }
        for job in &jobs {
            if accepts(job) {
                s.delivered(key, job.parties, now_ms);
            } else {
                s.answered(key);
                let parties = job.parties;
                let may_be_outage = self.may_be_outage;
                let refusal = Refusal { parties, backoff: BACKOFF, may_be_outage, why: "".into() };
                s.throttled(key, refusal, now_ms, 0);
            }
        }
        jobs.iter().for_each(|_| s.closed(key, now_ms));
        jobs
    }

    /// Advances to the next deadline, and returns the seconds until then.
    fn wait(&mut self) -> u64 {
        let at_ms = self.scheduler.wakes_at_ms(self.now_ms).unwrap();
        (at_ms - std::mem::replace(&mut self.now_ms, at_ms)) / 1000
    }
}

fn job(n: u16, (sender, recipient): (u16, u16)) -> Job {
    Job { id: MessageId(n.into()), recipients: vec![0], attempts: 0, parties: Parties { sender, recipient } }
}

#[test]
fn pauses_grow_and_connections_return_slowly() {
    let mut b = Bench::new(RouteLimits::default(), 200, |n| (n, n));
    let rounds: Vec<_> = (0..8).map(|_| (b.round(|_| false).len(), b.wait())).collect();
    assert_eq!(rounds, [(5, 60), (2, 120), (1, 240), (1, 480), (1, 960), (1, 1920), (1, 3600), (1, 3600)]);
    let ramp: Vec<_> = (0..16).map(|_| b.round(|_| true).len()).collect();
    assert_eq!(ramp, [1, 1, 1, 1, 1, 1, 1, 1, 1, 1, 2, 2, 2, 2, 2, 3]);
    assert_eq!((b.round(|_| false).len(), b.wait()), (3, 60), "deliveries reset the pause");
    let rest: usize = (0..200).map(|_| b.round(|_| true).len()).sum();
    assert_eq!(13 + 23 + 3 + rest, 200, "each job had one turn");
}

#[test]
fn an_outage_does_not_lengthen_the_pauses_for_throttling() {
    let mut b = Bench::new(RouteLimits::default(), 200, |n| (n, n));
    let pauses = [true, true, true, false, true, false].map(|may_be_outage| {
        b.may_be_outage = may_be_outage;
        b.round(|_| false);
        b.wait()
    });
    assert_eq!(pauses, [60, 120, 240, 60, 480, 120]);
}

#[test]
fn a_transaction_without_delivery_adds_no_connection() {
    let mut b = Bench::new(RouteLimits::default(), 100, |n| (n, n));
    (0..50).for_each(|_| b.scheduler.answered(&b.key));
    assert_eq!(b.round(|_| true).len(), 5);
    assert_eq!(b.round(|_| true).len(), 10);
}

#[test]
fn a_pause_covers_only_what_the_refusals_share() {
    for parties in [|n| (7, n), |n| (n, 7), |_| (7, 7)] as [fn(u16) -> (u16, u16); 3] {
        let mut b = Bench::new(RouteLimits::default(), 100, parties);
        b.round(|_| false);
        b.scheduler.add(&b.key, job(101, parties(101)));
        b.scheduler.add(&b.key, job(500, (500, 500)));
        assert_eq!(b.round(|_| true), [job(500, (500, 500))]);
        assert_eq!(b.round(|_| true), []);
        (501..600).for_each(|n| b.scheduler.add(&b.key, job(n, (n, n))));
        let refused: usize = (0..50).map(|_| b.round(|_| false).len()).sum();
        assert_eq!(refused, 4, "two rounds of refusals widen the pause");
    }
}

#[test]
fn the_backlog_of_refused_senders_starves_nobody() {
    let mut b = Bench::new(RouteLimits::default(), 100, |n| (n % 3, n));
    b.round(|_| false);
    b.scheduler.add(&b.key, job(500, (500, 500)));
    b.wait();
    assert_eq!(b.round(|job| job.parties.sender == 500)[0].id, MessageId(500));
}

#[test]
fn a_pause_outlasts_its_jobs_and_ends_at_a_retry() {
    let mut b = Bench::new(RouteLimits::default(), 3, |n| (n, n));
    b.round(|_| false);
    b.scheduler.add(&b.key, job(8, (8, 8)));
    b.scheduler.clear_jobs();
    b.scheduler.add(&b.key, job(9, (9, 9)));
    assert_eq!(b.round(|_| true), []);
    b.scheduler.prioritize(&[MessageId(9)].into(), 0);
    assert_eq!([b.round(|_| true), b.round(|_| true)].concat(), [job(9, (9, 9))]);
}

#[test]
fn a_route_sets_its_connections_and_rate() {
    for max in [1, 3, 40] {
        let limits = RouteLimits { connections: NonZeroU32::new(max), ..RouteLimits::default() };
        let mut b = Bench::new(limits, 1000, |n| (n, n));
        assert_eq!((0..10).map(|_| b.round(|_| true).len()).max(), Some(max as usize));
    }
    // Messages sent from the first to the last millisecond of two seconds, after a long idle time.
    for (hourly, sent) in [(1, 1), (3600, 3), (36_000, 21), (7_200_000, 4001)] {
        let limits = RouteLimits { messages_per_hour: NonZeroU32::new(hourly), ..RouteLimits::default() };
        let mut b = Bench::new(limits, 5000, |n| (n, n));
        let rounds = (100_000..=102_000).map(|now_ms| {
            b.now_ms = now_ms;
            b.round(|_| true).len()
        });
        assert_eq!(rounds.sum::<usize>(), sent, "{hourly} an hour");
    }
}
