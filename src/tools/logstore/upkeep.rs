//! The thread for slow work: archiving, the index, deletions, and operators' tasks.
//!
//! A failing step stops no other, so a full disk still loses its old days.

use std::time::Duration;

use anyhow::{Context, ensure};
use holdfast_base::background::RunsOn;
use holdfast_base::clock;
use holdfast_base::sync::lock;
use holdfast_control::operations::log_stores::protocol::{Inventory, Task};
use holdfast_events::trace::rows::row::SERVICE;
use holdfast_events::trace::statement::Time;
use holdfast_events::trace::wording::listed;
use serde_json::{Value, json};

use super::clickhouse::Load;
use super::disk;
use super::sealing::SEAL_AFTER_MS;
use super::search::read_parts;
use super::store::{Store, first_clear_day, now};

const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Pause between two looks at the policy, and between two tries of a failed step.
const UPKEEP_INTERVAL: Duration = Duration::from_secs(5);
/// Least pause between two looks at the policy for each customer in it. A deletion always asks anew.
const POLICY_PAUSE: Duration = Duration::from_millis(6);
/// Time after which a round is overdue. It may verify the whole archive.
const UPKEEP_ROUND_MAX: Duration = Duration::from_secs(12 * 3600);
/// Longest wait of an export for the nodes' newest records.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(20);
/// Most owners that a report names as waiting for their archives.
const NAMED_OWNERS_MAX: usize = 5;
const LOAD_BYTES: usize = 32 << 20;

impl Store {
    /// Runs for as long as the store.
    pub(super) fn keep_up(&self) {
        self.note_verification();
        let mut due = clock::after(UPKEEP_INTERVAL / 5);
        let mut archived = None;
        let mut expired = None;
        let mut probed = None;
        let mut split = None;
        let mut joined = None;
        let mut policy_due = clock::now();
        let job = self.background.register("upkeep", RunsOn::Node);
        loop {
            std::thread::sleep(POLL_INTERVAL);
            job.begin_round(UPKEEP_ROUND_MAX);
            let next = lock(&self.tasks).iter().find(|it| it.2.is_none()).cloned();
            if let Some((token, task, _)) = next {
                let result = self.carry_out(&task).map_err(|why| format!("{why:#}"));
                // A fault that an export has met belongs in the reports.
                archived = archived.filter(|_| result.is_ok());
                lock(&self.tasks)
                    .iter_mut()
                    .filter(|it| it.0 == token)
                    .for_each(|it| it.2 = Some(result.clone()));
            }
            if clock::now() < due {
                continue;
            }
            drop(self.note("its disk", self.require_room(2)));
            let hour = (now().0 / 3_600_000, self.open_day());
            let policy = (clock::now() >= policy_due).then(|| self.note("policy", self.policy(None)));
            if probed != Some(hour) {
                probed = self
                    .note("writing to the archive", self.archive.probe(&self.layout.store))
                    .ok()
                    .map(|()| hour);
            }
            if archived != Some(hour) {
                let done = self.publish(|it| self.delete(it)).and_then(|()| {
                    // A further try must not give each customer further files.
                    if split != Some(hour) {
                        self.spool.split(&[])?;
                        split = Some(hour);
                    }
                    self.archive_days(hour.1, None)
                });
                archived = self.note("archiving", done).ok().map(|()| hour);
            }
            drop(self.note("index", self.load_index()));
            if let Some(Ok(policy)) = policy {
                policy_due = clock::after(POLICY_PAUSE * policy.customers.len() as u32);
                let occasion = Some((hour, archived, policy.customers));
                if expired != occasion {
                    expired = self.note("expiry", self.expire()).ok().and(occasion);
                }
                drop(self.note("manifests", self.anchor(policy.head.number)));
            }
            // Once an hour even if it fails, because it reads all directories and nothing depends on it.
            if joined.replace(hour) != Some(hour) {
                drop(self.note("joining files", self.join_days()));
            }
            due = clock::after(UPKEEP_INTERVAL);
        }
    }

    /// Returns the first day that is not finished: by the clock, and by what the answering nodes have given.
    fn open_day(&self) -> u64 {
        let fetched = if self.clusters[0].answering().is_empty() {
            now()
        } else {
            self.spool.live().state.fetched_until().min(now())
        };
        Time(fetched.0.saturating_sub(SEAL_AFTER_MS)).day()
    }

    /// Seals and sends the days that were split. One owner's fault holds up no other, nor the export of `whole`.
    fn archive_days(&self, open_day: u64, whole: Option<&str>) -> anyhow::Result<()> {
        let faults = self.seal(open_day, whole)?;
        self.publish(|it| self.delete(it))?;
        let mut faults = faults.into_iter().filter(|(owner, _)| whole.is_none_or(|it| it == owner));
        let Some((owner, why)) = faults.next() else { return Ok(()) };
        let mut owners = vec![owner];
        owners.extend(faults.by_ref().take(NAMED_OWNERS_MAX - 1).map(|(owner, _)| owner));
        owners.extend(Some(faults.count()).filter(|more| *more > 0).map(|more| format!("{more} more")));
        Err(why.context(format!("the days of {}", listed(&owners))))
    }

    fn expire(&self) -> anyhow::Result<()> {
        let permit = self.permit(self.policy(None)?)?;
        let of_files = self.expire_clear(&permit).and_then(|()| {
            self.publish(|it| self.delete(it))?;
            self.plan_deletions(&permit)?;
            self.publish(|it| self.delete(it))
        });
        of_files.and(self.expire_index(&permit))
    }

    /// Enters the newest manifest into the audit log, which has the one numbered `anchored`.
    fn anchor(&self, anchored: u64) -> anyhow::Result<()> {
        let has = |number| self.layout.dir.join(self.layout.manifest(number)).exists();
        ensure!(
            anchored == 0 || has(anchored),
            "the audit log has manifest {anchored}, which is not here. Put the former files into `archive`. If they are \
             lost, stop this log archive, run `holdfast logs forget` with its name, and start it again"
        );
        if has(anchored + 1) {
            self.policy(Some(self.layout.head(&self.layout.dir)?.0)).map(drop)
        } else {
            Ok(())
        }
    }

    fn load_index(&self) -> anyhow::Result<()> {
        let Some(index) = &self.index else { return Ok(()) };
        let created = self.spool.live().state.created_at;
        let open = self.spool.live().generation;
        let loaded = || index.loaded(created, clock::after(UPKEEP_INTERVAL));
        let loaded = loaded().or_else(|_| index.create_tables().and_then(|()| loaded()))?;
        if loaded + 1 >= open {
            return Ok(());
        }
        let mut due = Vec::new();
        let mut load = Load::default();
        let owners = self.layout.clear_owners()?;
        for owner in owners.iter().filter(|it| *it != SERVICE) {
            let parts = self.layout.parts(owner, open)?.into_iter();
            due.extend(
                parts
                    .filter(|it| it.generation > loaded && it.newest.day() >= first_clear_day(now()))
                    .map(|it| (owner, it)),
            );
        }
        due.sort_by_key(|it| it.1.generation);
        for generation in due.chunk_by(|a, b| a.1.generation == b.1.generation) {
            for (owner, part) in generation {
                index.prepare(owner, &read_parts(std::slice::from_ref(part))?, &mut load)?;
                if load.0[0].len() >= LOAD_BYTES {
                    index.insert(&mut load)?;
                }
            }
            index.insert(&mut load).and_then(|()| index.mark_loaded(created, generation[0].1.generation))?;
        }
        index.mark_loaded(created, open - 1)
    }

    /// Waits for two rounds with nothing left to fetch, because erasures wait one round.
    fn catch_up(&self) -> anyhow::Result<()> {
        let deadline = clock::after(CATCH_UP_TIMEOUT);
        for _ in 0..2 {
            let began = clock::now();
            while *lock(&self.caught_up_at) < Some(began) && !self.clusters[0].answering().is_empty() {
                ensure!(clock::now() < deadline, "it is behind the nodes; see `holdfast logs status`");
                std::thread::sleep(POLL_INTERVAL);
            }
        }
        Ok(())
    }

    fn carry_out(&self, task: &Task) -> anyhow::Result<Value> {
        let layout = &self.layout;
        Ok(match task {
            Task::Verify => json!(self.verify()?),
            Task::Changes(since) => json!(self.changes(*since)?),
            Task::Seal(customer) => {
                self.catch_up()?;
                let open_day = self.open_day();
                self.publish(|it| self.delete(it))?;
                self.spool.split(&[])?;
                self.archive_days(open_day, Some(customer.as_str()))?;
                let archives = layout
                    .sealed(customer.as_str())?
                    .iter()
                    .map(|it| Ok(layout.read_summary(it)?.archive))
                    .collect::<anyhow::Result<Vec<_>>>()?;
                let path = layout.dir.join(&layout.keys(customer.as_str())[0]);
                let key = disk::optional(&path, std::fs::read_to_string(&path))?;
                ensure!(
                    key.is_some() || archives.is_empty(),
                    "{} is missing; copy it back from the archive",
                    path.display()
                );
                json!(Inventory { archives, key })
            }
            Task::Keys(after) => json!(self.keys_after(after)?),
            Task::Rewrap(keys) => {
                // An outbox may have a new owner's key in its first wrapping.
                self.publish(|it| self.delete(it))?;
                json!(self.replace_keys(keys).map(|()| true)?)
            }
            Task::Destroy(customer) => {
                self.expire()?;
                let is_gone = self.spool.live().state.destroyed.contains(customer.as_str())
                    && !self.has_files_of(customer.as_str());
                json!(is_gone.then_some(true).context("it still has files of the customer")?)
            }
        })
    }
}
