//! The primary's leader starts each domain's digests when they may be due, and deletes the records
//! of removed domains.
//!
//! It looks at all domains with quarantined mail every quarter of an hour, and in between only at
//! those whose administrators ask for digests. These have places of their own, so they wait for no
//! other domain.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use holdfast_base::background::BackgroundJob;
use holdfast_base::clock;
use holdfast_core::queue::quarantine::QuarantineOwner;
use holdfast_core::queue::tables::recent_keys::SeenChanges;
use holdfast_tenancy::View;
use holdfast_tenancy::filter::digest::Cursor;
use holdfast_tenancy::filter::place;
use holdfast_tenancy::kind::Kind;
use tokio::time::timeout;

use crate::customers::context::Service;

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Time between the moments at which an hour can begin in some zone.
const QUARTER_S: u64 = 900;
/// Pause after which digests that failed are tried again.
const RETRY_PAUSE: Duration = Duration::from_secs(10);
/// Pause for each removed domain after a round that found nothing to delete, and the longest such pause.
const PAUSE_PER_REMOVAL: Duration = Duration::from_millis(20);
const CLEANUP_PAUSE_MAX: Duration = Duration::from_secs(60);
/// Most domains whose digests are sent at once. Their commits share the log's syncs.
const SCHEDULED_MAX: usize = 16;
/// The same, with the domains that have asked for them.
const RUNNING_MAX: usize = 24;

/// The main domains that wait for a look.
#[derive(Default)]
struct Schedule {
    seen: SeenChanges,
    /// The quarter of an hour in which all were last listed.
    quarter: Option<u64>,
    scheduled: BTreeSet<QuarantineOwner>,
    /// Those that have asked for digests, and have quarantined mail.
    ordered: BTreeSet<QuarantineOwner>,
    /// Those that have asked, and have none yet. In a fleet it may be on its way.
    ordered_early: BTreeSet<QuarantineOwner>,
    /// Those that have failed, with the time of their next try.
    failed: BTreeMap<QuarantineOwner, std::time::Instant>,
}

impl Schedule {
    /// Takes the next domain that may start beside the `running` ones.
    fn next(&mut self, running: &BTreeSet<QuarantineOwner>) -> Option<QuarantineOwner> {
        let first = |waiting: &BTreeSet<QuarantineOwner>, max| {
            waiting.iter().find(|it| !running.contains(it)).filter(|_| running.len() < max).cloned()
        };
        let next = first(&self.ordered, RUNNING_MAX).or_else(|| first(&self.scheduled, SCHEDULED_MAX))?;
        self.ordered.remove(&next);
        self.scheduled.remove(&next);
        Some(next)
    }
}

fn has_mail(view: &View<'_>, main: &QuarantineOwner) -> bool {
    place::family(view, main).iter().any(|it| view.queue().may_have_quarantined(it))
}

impl Service {
    /// Does that work whenever this node leads the primary. Never ends.
    pub(crate) async fn watch_quarantine(self: Arc<Self>, job: BackgroundJob) {
        let mut schedule = Schedule::default();
        let mut cleanup_due = clock::now();
        loop {
            job.rest(POLL_INTERVAL).await;
            self.send_due_digests(&mut schedule, &job).await;
            if !job.leads() {
                schedule = Schedule::default();
                continue;
            }
            if clock::now() >= cleanup_due {
                let pause = self.clean_up_lost(&job).await;
                cleanup_due = clock::after(pause);
            }
        }
    }

    /// Deletes some records of each removed domain. Returns the pause before the next round.
    async fn clean_up_lost(&self, job: &BackgroundJob) -> Duration {
        let lost = self.view(place::lost);
        let mut pause = CLEANUP_PAUSE_MAX.min(PAUSE_PER_REMOVAL * lost.len() as u32);
        for owner in lost {
            // The next round repeats a step that fails.
            let step = self.commit(|tx| place::clean_up(tx, &owner)).await.inspect_err(|why| job.note(why));
            if !matches!(step, Ok(((), None))) {
                pause = Duration::ZERO;
            }
        }
        pause
    }

    /// Works until no domain waits, and takes up new orders meanwhile.
    async fn send_due_digests(&self, schedule: &mut Schedule, job: &BackgroundJob) {
        let mut running = BTreeSet::new();
        let mut work = FuturesUnordered::new();
        let mut update_at = clock::now();
        loop {
            if job.leads() && update_at <= clock::now() {
                self.update_digest_schedule(schedule, job);
                update_at = clock::after(POLL_INTERVAL);
            }
            while job.leads()
                && let Some(owner) = schedule.next(&running)
            {
                running.insert(owner.clone());
                work.push(async move { (Box::pin(self.send_digests(&owner)).await, owner) });
            }
            let (sent, owner) = match timeout(POLL_INTERVAL, work.next()).await {
                Ok(Some(ended)) => ended,
                Ok(None) => return,
                Err(_) => continue,
            };
            running.remove(&owner);
            if let Err(why) = sent {
                tracing::warn!("the digests of a domain are late: {why}");
                job.note_until(&why, RETRY_PAUSE);
                schedule.failed.insert(owner, clock::after(RETRY_PAUSE));
            }
        }
    }

    /// Adds the domains that have come due. Each takes a lock of its own, because Raft waits for the queue.
    fn update_digest_schedule(&self, schedule: &mut Schedule, job: &BackgroundJob) {
        let quarter = Some(clock::unix_s() / QUARTER_S);
        let changed = self.view(|view| view.changed(&mut schedule.seen, &[Kind::Digest]));
        let mut candidates = BTreeSet::from_iter(changed.iter().flatten().filter_map(|name| {
            let mut parts = name.split('/').map(String::from);
            Some(QuarantineOwner { customer: parts.next()?, domain: parts.next()? })
        }));
        if std::mem::replace(&mut schedule.quarter, quarter) != quarter || changed.is_none() {
            let main = |owner| self.view(|view| place::followed(view, &owner));
            schedule.scheduled.extend(self.operations.owners(None).into_iter().map(main));
            schedule.ordered_early.clear();
            candidates.extend(schedule.scheduled.iter().cloned());
        }
        candidates.append(&mut schedule.ordered_early);
        for owner in candidates {
            match self.read(|view| Ok((Cursor::of_domain(view, &owner)?, has_mail(view, &owner)))) {
                Ok((cursor, _)) if cursor.orders == cursor.orders_seen => {}
                Ok((_, true)) => drop(schedule.ordered.insert(owner)),
                Ok((_, false)) => drop(schedule.ordered_early.insert(owner)),
                // Its turn notes the error again, until it has passed.
                Err(why) => {
                    job.note(&why);
                    schedule.scheduled.insert(owner);
                }
            }
        }
        schedule.scheduled.extend(schedule.failed.extract_if(.., |_, at| *at <= clock::now()).map(|it| it.0));
    }
}

#[cfg(test)]
#[test]
fn an_order_starts_while_scheduled_domains_take_all_their_places() {
    let owner = |n: usize| QuarantineOwner { customer: "c".into(), domain: format!("{n:04}") };
    let mut schedule = Schedule { scheduled: (0..1000).map(owner).collect(), ..Schedule::default() };
    let mut running = BTreeSet::new();
    while let Some(next) = schedule.next(&running) {
        running.insert(next);
    }
    schedule.ordered.extend([owner(0), owner(999)]);
    assert_eq!((running.len(), schedule.next(&running)), (SCHEDULED_MAX, Some(owner(999))));
    assert_eq!(schedule.next(&running), None, "no domain runs twice");
    running.remove(&owner(0));
    assert_eq!(schedule.next(&running), Some(owner(0)));
}
