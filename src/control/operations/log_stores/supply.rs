//! All that a store fetches from a node: its journal, its uptime, the audit log and the activity.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use holdfast_core::queue::Queue;
use holdfast_relay::background::BackgroundJob;
use holdfast_relay::clock;
use holdfast_relay::sync::lock;
use holdfast_relay::tenancy::history::Walk;
use holdfast_relay::tenancy::kind::Kind;
use holdfast_relay::tenancy::{Realm, View, archiving};
use holdfast_relay::trace::rows::follower::Tail;
use holdfast_relay::trace::rows::row::SERVICE;
use holdfast_relay::trace::rows::tail::Cursor;
use holdfast_relay::trace::statement::Time;
use holdfast_relay::trace::uptime::{Unconfirmed, Uptime};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::operations::context::Operations;
use crate::operations::error::OperationError;
use crate::operations::records::read_barrier;

const UPTIME_INTERVAL: Duration = Duration::from_millis(250);
/// Most audit records, and most entries of the activity, in one answer.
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
        let (path, mut is_whole) = (Arc::new(data_dir.join("uptime")), false);
        let file = path.clone();
        let known = holdfast_cluster::blocking(move || Uptime::read(&file)).await;
        *lock(&self.uptime) = known.unwrap_or_default();
        let (mut unconfirmed, began) = (Unconfirmed::default(), clock::now());
        loop {
            // A start, or a leader without a majority, counts as contact. Neither gives a complete state.
            let complete = self.cluster.complete_as_of().filter(|_| self.readiness.why_not().is_none());
            let quorum_age = complete.map(|at| self.cluster.quorum_age().max(clock::now() - at));
            let seconds = unconfirmed.note(clock::now() - began, clock::unix_s(), quorum_age);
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
            job.rest(UPTIME_INTERVAL).await;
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
        let (journal, node) = (self.journal.clone(), self.cluster.id());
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
        let (records, (number, hash, last_ms), mut rows) =
            (self.audit_trail().records, cursor.audit.clone(), Vec::new());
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
            let (time, place) = (Time(record.event.unix_ms), format!("audit/{}", record.number));
            rows.push(ActRow { owner: SERVICE.into(), time, place, fields: json!({ "record": **record }) });
        }
        let (now_us, is_replica) = (clock::wall().timestamp_micros(), lock(&self.queue).is_replica());
        cursor.activity_us = match is_replica {
            // What the primary's store lacks is fetched from here if this cluster becomes the primary.
            true => {
                let fetched = archiving::fetched_until(&View::new(&lock(&self.queue), clock::wall()));
                cursor.activity_us.max(fetched.unwrap_or(i64::MAX).min(now_us - SETTLED_US.1))
            }
            false => {
                let (queue, after_us) = (self.queue.clone(), cursor.activity_us);
                let read =
                    holdfast_cluster::blocking(move || activity(&queue, after_us, now_us - SETTLED_US.0));
                let (last_us, more) = read.await.map_err(crate::operations::trace::interrupted)?;
                rows.extend(more);
                last_us
            }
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
    let mut by_time = BTreeMap::<_, Vec<_>>::new();
    for ring in rings {
        let last_us = by_time.keys().next_back().filter(|_| by_time.len() == ACTS_MAX).copied();
        let (realm, times_us) = (ring.realm(), after_us + 1..=last_us.unwrap_or(until_us));
        let entries = ring.entries(&View::new(&lock(queue), clock::wall()), times_us);
        let owner = if realm == Realm::Staff { SERVICE.into() } else { realm.to_string() };
        for (us, mut entry) in entries {
            entry.client.take_if(|_| entry.actor.is_staff && realm != Realm::Staff);
            let (time, place) = (Time(us as u64 / 1000), format!("activity/{us}"));
            by_time.entry(us).or_default().push(ActRow {
                owner: owner.clone(),
                time,
                place,
                fields: json!({ "record": entry }),
            });
            if by_time.len() > ACTS_MAX {
                by_time.pop_last();
            }
        }
    }
    let last_us = by_time.keys().next_back().copied();
    (last_us.unwrap_or(after_us), by_time.into_values().flatten().collect())
}
