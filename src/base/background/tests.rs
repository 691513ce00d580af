//! Jobs that panic, return, fail and hang, on a paused clock.

use std::fmt::Display;
use std::future::pending;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use holdfast_cluster::Term;
use tokio::sync::Notify;
use tokio::time::{advance, sleep};

use super::health::{PANIC_MEMORY_S, TRANSIENT_SPAN_S, WAIT_MAX_S};
use super::{Background, IDLE_PAUSE, Outlook, ROUND_MAX, RunsOn, StepError, Topic};
use crate::clock;
use crate::sync::lock;

impl Display for Outlook {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{self:?}")
    }
}

impl StepError for Outlook {
    fn outlook(&self) -> Outlook {
        *self
    }
}

const SECOND: Duration = Duration::from_secs(1);
const FAILING: [&str; 1] = ["its background job a keeps failing"];
const OVERDUE: [&str; 1] = ["its background job a is overdue"];

fn background() -> Background {
    Background::new(Arc::new(|_| {}))
}

async fn problems_after(background: &Background, seconds: u64) -> Vec<String> {
    sleep(Duration::from_secs(seconds)).await;
    background.problems()
}

async fn crash() {
    panic!("a bad record");
}

#[tokio::test(start_paused = true)]
async fn a_job_that_panics_under_a_lock_starts_again_after_growing_pauses() {
    let background = background();
    let runs = Arc::new(Mutex::new(0));
    background.start("a", RunsOn::Node, &runs, |runs, job| async move {
        {
            let mut runs = lock(&runs);
            *runs += 1;
            assert!(*runs > 3, "a bad record");
        }
        job.wait_for(&Notify::new()).await;
    });
    assert!(problems_after(&background, 2).await.is_empty());
    assert_eq!(problems_after(&background, 4).await, FAILING);
    assert_eq!(*lock(&runs), 3);
    assert!(problems_after(&background, PANIC_MEMORY_S + 10).await.is_empty());
    assert_eq!((*lock(&runs), background.states()[0].1.panics), (4, 3));
}

#[tokio::test(start_paused = true)]
async fn only_a_finished_job_may_return() {
    let background = background();
    background.start("a", RunsOn::Node, &(), |(), _| async {});
    background.start("b", RunsOn::Node, &(), |(), job| async move { job.finish() });
    assert_eq!(problems_after(&background, 2 * WAIT_MAX_S).await, FAILING);
}

#[tokio::test(start_paused = true)]
async fn only_lasting_errors_count_and_only_while_the_node_leads() {
    let background = background();
    let leads = Arc::new(AtomicBool::new(true));
    let seen = leads.clone();
    background.set_leader_test(Box::new(move |_| seen.load(Ordering::Relaxed).then_some(Term(1))));
    for (name, error) in [("a", Outlook::Lasts), ("b", Outlook::NamedElsewhere)] {
        background.start(name, RunsOn::Leader, &error, |error, job| async move {
            loop {
                job.rest(SECOND).await;
                if job.leads() {
                    job.note(&error);
                }
            }
        });
    }
    assert!(problems_after(&background, 15).await.is_empty());
    assert_eq!(problems_after(&background, 15).await, FAILING);
    leads.store(false, Ordering::Relaxed);
    assert!(problems_after(&background, 2).await.is_empty());
    assert!(problems_after(&background, 2 * ROUND_MAX.as_secs()).await.is_empty());
}

#[tokio::test(start_paused = true)]
async fn an_error_that_usually_passes_counts_if_it_stays() {
    let background = background();
    for (name, every) in [("a", 1), ("b", 60)] {
        background.start(name, RunsOn::Node, &every, |every, job| async move {
            for round in 0..2 * TRANSIENT_SPAN_S {
                job.rest(SECOND).await;
                if round.is_multiple_of(every) && round < TRANSIENT_SPAN_S + 300 {
                    job.note(&Outlook::Passes);
                }
            }
        });
    }
    assert!(problems_after(&background, TRANSIENT_SPAN_S).await.is_empty());
    assert_eq!(problems_after(&background, 200).await, FAILING);
    assert!(problems_after(&background, 200).await.is_empty());
}

#[tokio::test(start_paused = true)]
async fn good_rounds_end_a_failure_only_after_its_retry() {
    let background = background();
    background.start("a", RunsOn::Node, &(), |(), job| async move {
        for round in 0..1000 {
            job.rest(SECOND).await;
            if [0, 60, 120].contains(&round) {
                job.fail_until(&"a bad record", 60 * SECOND);
            }
        }
    });
    assert_eq!(problems_after(&background, 170).await, FAILING);
    assert!(problems_after(&background, 30).await.is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_hanging_job_is_overdue_but_not_by_a_pause_of_the_process() {
    let background = background();
    let task = tokio::spawn(background.restarting("a", RunsOn::Node, &(), |(), _| pending()));
    sleep(2 * SECOND).await;
    advance(24 * ROUND_MAX).await;
    assert!(problems_after(&background, 2).await.is_empty());
    assert_eq!(problems_after(&background, WAIT_MAX_S + 10).await, OVERDUE);
    task.abort();
    assert!(problems_after(&background, 1).await.is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_busy_round_that_never_ends_is_overdue() {
    let background = background();
    background.start("a", RunsOn::Node, &(), |(), job| async move {
        job.rest(SECOND).await;
        loop {
            sleep(SECOND).await;
        }
    });
    assert!(problems_after(&background, ROUND_MAX.as_secs() - 10).await.is_empty());
    assert_eq!(problems_after(&background, 30).await, OVERDUE);
}

#[tokio::test(start_paused = true)]
async fn panics_of_children_count_for_their_job() {
    let background = background();
    let job = background.register("a", RunsOn::Node);
    let children = [(); 3].map(|()| job.start_child(Box::pin(crash())));
    assert_eq!(problems_after(&background, 10).await, FAILING);
    assert!(children.iter().all(super::ChildTask::is_finished));
}

#[tokio::test(start_paused = true)]
async fn a_vital_job_ends_the_process() {
    let (tell, told) = std::sync::mpsc::channel();
    let background = Background::new(Arc::new(move |why| tell.send(why.to_owned()).unwrap()));
    background.vital("a", Box::pin(crash())).await;
    background.vital("b", Box::pin(async {})).await;
    background.guard("c", Box::pin(crash())).await;
    background.guard("d", Box::pin(async {})).await;
    let expected = ["a panicked", "b returned", "c panicked"].map(|end| format!("the background job {end}"));
    assert_eq!(Vec::from_iter(told.try_iter()), expected);
}

#[tokio::test(start_paused = true)]
async fn a_contained_panic_is_failing_until_it_is_mended() {
    let background = background();
    let long = Duration::from_secs(2 * PANIC_MEMORY_S);
    background.contain("b", Box::pin(async {}), Box::pin(pending())).await;
    tokio::spawn(background.contain("a", Box::pin(crash()), Box::pin(sleep(long))));
    assert_eq!(problems_after(&background, long.as_secs() - 1).await, FAILING);
    assert!(problems_after(&background, 2).await.is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_change_amid_a_round_ends_the_next_rest_and_no_later_one() {
    let background = background();
    let began = clock::now();
    let mut watch = background.watch(&[Topic::Role, Topic::Fleet], SECOND / 10);
    background.announce(Topic::Role);
    background.announce(Topic::Fleet);
    watch.rest(IDLE_PAUSE).await;
    assert_eq!(clock::now(), began);
    advance(SECOND / 4).await;
    background.announce(Topic::Settings);
    watch.rest(IDLE_PAUSE).await;
    assert_eq!(clock::now(), began + SECOND);
}

#[tokio::test(start_paused = true)]
async fn a_flood_of_changes_gets_one_round_in_each_spacing() {
    let background = background();
    let began = clock::now();
    let mut watch = background.watch(&[Topic::Settings], SECOND / 10);
    let mut rounds_ms = Vec::new();
    for _ in 0..6 {
        background.announce(Topic::Settings);
        watch.rest(IDLE_PAUSE).await;
        rounds_ms.push((clock::now() - began).as_millis());
    }
    assert_eq!(rounds_ms, [0, 0, 0, 100, 200, 300]);
}

#[tokio::test(start_paused = true)]
async fn a_job_that_hangs_after_a_change_is_overdue() {
    let background = background();
    background.start("a", RunsOn::Node, &(), |(), job| async move {
        job.watch(&[Topic::Role], SECOND).rest(ROUND_MAX).await;
        loop {
            sleep(SECOND).await;
        }
    });
    sleep(SECOND).await;
    background.announce(Topic::Role);
    assert!(problems_after(&background, ROUND_MAX.as_secs() - 5).await.is_empty());
    assert_eq!(problems_after(&background, 10).await, OVERDUE);
}
