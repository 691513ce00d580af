//! All that a store fetches from a node: its journal, its uptime, the audit log and the activity.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use holdfast_base::background::BackgroundJob;
use holdfast_base::clock;
use holdfast_base::sync::lock;
use holdfast_core::queue::Queue;
use holdfast_events::trace::rows::follower::Tail;
use holdfast_events::trace::rows::row::SERVICE;
use holdfast_events::trace::rows::tail::Cursor;
use holdfast_events::trace::statement::Time;
use holdfast_events::trace::uptime::{Unconfirmed, Uptime};
use holdfast_tenancy::activity::Activity;
use holdfast_tenancy::history::Walk;
use holdfast_tenancy::kind::Kind;
use holdfast_tenancy::{Realm, View, archiving};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::operations::context::Operations;
use crate::operations::error::OperationError;
use crate::operations::records::read_barrier;

const UPTIME_INTERVAL: Duration = Duration::from_millis(250);
/// Most audit records in one answer. Its activity ends with the time that reaches this number.
const ACTS_MAX: usize = 10_000;
/// Age at which an entry of the activity is surely committed, and at which the primary's store surely has it.
const SETTLED_US: (i64, i64) = (15_000_000, 600_000_000);

/// A store's position in the audit log and the activity.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ActsCursor {
    /// Number, hash and time of the last audit record.
    audit: (u64, String, u64),
    pub(crate) activity_us: i64,
}

impl ActsCursor {
    /// Returns the position before the activity of `time`, and before all audit records.
    pub fn before(time: Time) -> ActsCursor {
        ActsCursor { activity_us: (time.0 as i64 * 1000 - 1).max(0), ..ActsCursor::default() }
    }

    /// Returns the time up to which the activity is fetched.
    pub fn activity_until(&self) -> Time {
        Time((self.activity_us as u64).saturating_add(1) / 1000)
    }
}

/// True if an answer with these `rows` had no room for further activity.
pub fn is_full(rows: &[ActRow]) -> bool {
    rows.iter().filter(|it| it.place.starts_with("activity/")).count() >= ACTS_MAX
}

/// A row that comes from the replicated state.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ActRow {
    /// Its owner.
    pub owner: String,
    /// Its time.
    pub time: Time,
    /// Its place, which begins with its kind and a slash.
    pub place: String,
    /// Its other members.
    pub fields: Value,
}

impl Operations {
    /// Records each second in which this node takes mail, for as long as it runs.
    pub(crate) async fn record_uptime(self: Arc<Self>, data_dir: PathBuf, job: BackgroundJob) {
        let path = Arc::new(data_dir.join("uptime"));
        let mut is_whole = false;
        let file = path.clone();
        let known = holdfast_cluster::blocking(move || Uptime::read(&file)).await;
        *lock(&self.uptime) = known.unwrap_or_default();
        let mut unconfirmed = Unconfirmed::default();
        let began = clock::now();
        loop {
            // A start, or a leader without a majority, counts as contact. Neither gives a complete state.
            let complete = self.cluster.complete_as_of().filter(|_| self.readiness.why_not().is_none());
            let quorum_age = complete.map(|at| self.cluster.quorum_age().max(clock::now() - at));
            let unix_s = clock::unix_s();
            let seconds = unconfirmed.note(clock::now() - began, unix_s, quorum_age);
            let is_counted = seconds.last() == Some(&unix_s);
            let changed = seconds.into_iter().filter_map(|second| lock(&self.uptime).mark(second)).min();
            if let Some(first) = changed {
                let (runs, path) = (lock(&self.uptime).clone(), path.clone());
                let write = move || runs.write(if is_whole { first } else { 0 }, &path);
                let written = holdfast_cluster::blocking(write).await.flatten();
                is_whole = written.is_ok();
                // A full disk has its own alert.
                if let Err(why) = written
                    && why.kind() != std::io::ErrorKind::StorageFull
                {
                    job.fail(&why);
                }
            }
            // One look at the start of a second is enough, if it counts.
            let left_ms = ((unix_s as i64 + 1) * 1000 - clock::wall().timestamp_millis()).clamp(0, 1000);
            let pause = if is_counted { Duration::from_millis(left_ms as u64) } else { UPTIME_INTERVAL };
            job.rest_until(clock::after(pause)).await;
        }
    }

    /// Returns `[queue] erase_within`.
    pub(crate) fn erase_within_ms(&self) -> u64 {
        self.facts.get().config.as_ref().map_or(0, |it| it.queue.erase_within.ms())
    }

    /// Returns this node's journal after `cursors`.
    ///
    /// # Errors
    /// If the journal is off or unreadable.
    pub async fn tail(&self, cursors: [Cursor; 2]) -> Result<Tail, OperationError> {
        let journal = self.journal.clone();
        let node = self.cluster.id();
        let read = holdfast_cluster::blocking(move || journal.tail(node, cursors)).await.flatten();
        let (frames, has_more) = read.map_err(|why| OperationError::Refused(why.to_string()))?;
        let uptime = Uptime(
            lock(&self.uptime).0.iter().filter(|run| run.1 >= cursors[0].seen_ms / 1000).copied().collect(),
        );
        let members = self.cluster.members().into_keys().collect();
        Ok(Tail { frames, has_more, uptime, members, erase_within_ms: self.erase_within_ms() })
    }

    /// Returns the audit records and the activity after `cursor`. Only the primary gives activity.
    ///
    /// # Errors
    /// If this node may be behind.
    pub async fn acts_after(
        &self,
        mut cursor: ActsCursor,
    ) -> Result<(ActsCursor, Vec<ActRow>), OperationError> {
        read_barrier(&self.cluster).await?;
        let records = self.audit_trail().records;
        let (number, hash, last_ms) = cursor.audit.clone();
        let mut rows = Vec::new();
        let known = records.iter().rposition(|it| it.hash == hash);
        // A restore renumbers the chain, and a flood displaces its beginning.
        let first = known
            .map_or_else(|| records.iter().take_while(|it| it.event.unix_ms <= last_ms).count(), |at| at + 1);
        if let Some(next) = records.get(first).filter(|_| known.is_none() && number > 0) {
            let fields = json!({ "cause": format!("the audit log no longer has record {number}") });
            rows.push(ActRow {
                owner: SERVICE.into(),
                time: Time(next.event.unix_ms),
                place: format!("gap/audit/{number}"),
                fields,
            });
        }
        for record in records[first..].iter().take(ACTS_MAX) {
            cursor.audit = (record.number, record.hash.clone(), record.event.unix_ms);
            let time = Time(record.event.unix_ms);
            let place = format!("audit/{}", record.number);
            rows.push(ActRow { owner: SERVICE.into(), time, place, fields: json!({ "record": **record }) });
        }
        let now_us = clock::wall().timestamp_micros();
        let is_replica = lock(&self.queue).is_replica();
        cursor.activity_us = if is_replica {
            // What the primary's store lacks is fetched from here if this cluster becomes the primary.
            let fetched = archiving::fetched_until(&View::new(&lock(&self.queue), clock::wall()));
            cursor.activity_us.max(fetched.unwrap_or(i64::MAX).min(now_us - SETTLED_US.1))
        } else {
            let queue = self.queue.clone();
            let after_us = cursor.activity_us;
            let read = holdfast_cluster::blocking(move || activity(&queue, after_us, now_us - SETTLED_US.0));
            let (last_us, more) = read.await.map_err(crate::operations::trace::interrupted)?;
            rows.extend(more);
            last_us
        };
        Ok((cursor, rows))
    }
}

/// Returns the time of the last of the oldest entries between two times, and these. A new store's take seconds.
fn activity(queue: &Mutex<Queue>, after_us: i64, until_us: i64) -> (i64, Vec<ActRow>) {
    let mut rings = BTreeSet::new();
    // Each step and each ring takes a lock of its own, because Raft waits for the queue. Entries move
    // from single records into blocks, so this order misses none.
    for mut walk in [Kind::Activity, Kind::ActivityBlock].map(Walk::over) {
        while !walk.is_over() {
            walk.find_news(&View::new(&lock(queue), clock::wall()), after_us, &mut rings);
        }
    }
    let mut oldest = Oldest::default();
    for ring in rings {
        let times_us = after_us + 1..=oldest.end_us().unwrap_or(until_us);
        let copy = ring.copy(&View::new(&lock(queue), clock::wall()), times_us);
        copy.entries().into_iter().for_each(|(us, entry)| oldest.add(us, (ring.realm(), entry)));
    }
    let row = |us: i64, (realm, mut entry): (Realm, Activity)| {
        entry.client.take_if(|_| entry.actor.is_staff && realm != Realm::Staff);
        ActRow {
            owner: realm.customer().map_or(SERVICE.into(), ToString::to_string),
            time: Time(us as u64 / 1000),
            place: format!("activity/{us}"),
            fields: json!({ "record": entry }),
        }
    };
    let last_us = oldest.by_time.keys().next_back().copied();
    let rows = oldest.by_time.into_iter().flat_map(|(us, all)| all.into_iter().map(move |it| row(us, it)));
    (last_us.unwrap_or(after_us), rows.collect())
}

/// The oldest [`ACTS_MAX`] entries, and any that share the last one's time, because a cursor is a time.
struct Oldest<T> {
    by_time: BTreeMap<i64, Vec<T>>,
    count: usize,
}

impl<T> Default for Oldest<T> {
    fn default() -> Self {
        Oldest { by_time: BTreeMap::new(), count: 0 }
    }
}

impl<T> Oldest<T> {
    fn add(&mut self, us: i64, entry: T) {
        self.by_time.entry(us).or_default().push(entry);
        self.count += 1;
        if let Some(last) = self.by_time.last_entry().filter(|it| self.count - it.get().len() >= ACTS_MAX) {
            self.count -= last.remove().len();
        }
    }

    /// Returns the time after which it takes no entry, once it is full.
    fn end_us(&self) -> Option<i64> {
        self.by_time.keys().next_back().copied().filter(|_| self.count >= ACTS_MAX)
    }
}

#[cfg(test)]
#[test]
fn an_answer_is_bounded_and_has_each_of_its_times_whole() {
    let mut oldest = Oldest::default();
    for ring in 0..7 {
        (0..ACTS_MAX as i64).rev().for_each(|us| oldest.add(us, ring));
    }
    let times = ACTS_MAX.div_ceil(7);
    assert_eq!((oldest.count, oldest.end_us()), (7 * times, Some(times as i64 - 1)));
    assert!(oldest.by_time.values().all(|it| it.len() == 7));
}
