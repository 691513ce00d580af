//! Answers a node's question. Slow tasks go to the thread of `upkeep`.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;

use anyhow::{Context, anyhow, ensure};
use data_encoding::BASE64;
use holdfast_base::sync::lock;
use holdfast_control::operations::log_stores::protocol::{Holdings, Measured, Order, StoreQuestion, Task};
use holdfast_events::trace::rows::figures::Figures;
use holdfast_events::trace::rows::row::SERVICE;
use holdfast_events::trace::statement::Time;
use serde_json::{Value, json};

use super::compressing::compress;
use super::disk;
use super::sealing::SEAL_AFTER_MS;
use super::store::{Store, now};

/// Size of a piece of an archive, and most compressed bytes of a day's download.
const PIECE_BYTES: u64 = 8 << 20;
const DAY_BYTES_MAX: usize = 64 << 20;
const TASKS_MAX: usize = 16;

/// Refuses an owner that could lead out of its directory.
fn checked(owner: &str) -> anyhow::Result<&str> {
    Some(owner)
        .filter(|it| !it.is_empty() && it.bytes().all(|it| it.is_ascii_alphanumeric()))
        .context("that is no customer's id")
}

impl Store {
    pub(super) fn answer(&self, question: StoreQuestion) -> anyhow::Result<Value> {
        Ok(match question {
            StoreQuestion::List(scope, wanted) => {
                json!(checked(&scope.customer).and_then(|_| self.list(&scope, wanted))?)
            }
            StoreQuestion::Records(customer, ids, since) => {
                json!(self.records(checked(&customer)?, &ids, since)?)
            }
            StoreQuestion::Figures(owner, days) => json!(self.figures(checked(&owner)?, &days)?),
            StoreQuestion::Day(customer, day) => {
                json!(self.day(checked(customer.as_str())?, day)?.map(|it| BASE64.encode(&it)))
            }
            StoreQuestion::Order(Order::Run(token, task)) => self.order(token, task)?,
            StoreQuestion::Order(Order::Read(customer, file, offset)) => {
                ensure!(
                    self.layout
                        .sealed(checked(customer.as_str())?)?
                        .iter()
                        .any(|it| self.layout.archive(it) == file),
                    "it has no such archive"
                );
                json!(BASE64.encode(&self.archive.read(&file, offset, PIECE_BYTES).context(file)?))
            }
        })
    }

    fn order(&self, token: u64, task: Task) -> anyhow::Result<Value> {
        let mut tasks = lock(&self.tasks);
        if let Some((.., result)) = tasks.iter().find(|it| it.0 == token) {
            return result.clone().unwrap_or(Ok(Value::Null)).map_err(|why| anyhow!(why));
        }
        if let Task::Seal(customer) | Task::Destroy(customer) = &task {
            checked(customer.as_str())?;
        }
        if let Task::Rewrap(keys) = &task {
            keys.iter().try_for_each(|(key, _)| checked(&key.owner).map(drop))?;
        }
        if tasks.len() >= TASKS_MAX {
            ensure!(tasks[0].2.is_some(), "it has {TASKS_MAX} open tasks; try again later");
            tasks.remove(0);
        }
        tasks.push((token, task, None));
        Ok(Value::Null)
    }

    fn figures(&self, owner: &str, days: &RangeInclusive<u64>) -> anyhow::Result<(Measured, Holdings)> {
        // The archives are listed first, so that none has rows that are still among the recent ones.
        let layout = &self.layout;
        let sealed = self.layout.sealed(owner)?;
        let mut figures = Figures::default();
        let (open, mut measured, mut unsealed) = {
            let live = self.spool.live();
            let recent = Vec::from_iter(live.recent(owner).filter(|it| days.contains(&it.0)));
            recent.iter().for_each(|it| figures.merge(&it.1.figures));
            (live.generation, Measured::new(&live.state.splitter, owner, days, figures), BTreeSet::new())
        };
        let mut holdings = Holdings {
            deleted_through: disk::read_json(&layout.deleted_through(owner)).ok().flatten(),
            verified: self.last_verification()?,
            ..Holdings::default()
        };
        for it in sealed.iter().filter(|it| days.contains(&it.day())) {
            let summary = layout.read_summary(it)?;
            measured.figures.merge(&summary.figures);
            holdings.archives.push(summary.archive);
        }
        for part in layout.unsealed(owner, open, &sealed)?.iter().filter(|it| days.contains(&it.newest.day()))
        {
            measured.figures.merge(&disk::read_json(&part.figures())?.context("a part lacks its figures")?);
            unsealed.insert(part.newest.day());
        }
        holdings.overdue_days = unsealed.range(..Time(now().0 - 3 * SEAL_AFTER_MS).day()).count();
        measured.since =
            measured.since.max(holdings.deleted_through.map_or(Time(0), |day| Time::of_day(day + 1)));
        for it in holdings.verified.iter_mut().filter(|_| owner != SERVICE) {
            it.faults.retain(|file, _| file.contains(owner) || file.starts_with("manifests/"));
        }
        Ok((measured, holdings))
    }

    /// Returns a day as zstd; `None` if it is too large.
    fn day(&self, customer: &str, day: u64) -> anyhow::Result<Option<Vec<u8>>> {
        let mut recent = self.gap_rows(customer, day);
        let mut all = Vec::new();
        let open = {
            let live = self.spool.live();
            live.recent(customer)
                .filter(|it| it.0 == day)
                .flat_map(|it| &it.1.chunks)
                .for_each(|it| recent.extend(it.1.as_bytes()));
            live.generation
        };
        for part in self.layout.parts(customer, open)?.iter().filter(|it| it.newest.day() == day) {
            all.extend(std::fs::read(&part.rows)?);
            if all.len() > DAY_BYTES_MAX {
                return Ok(None);
            }
        }
        if !recent.is_empty() {
            all.extend(compress(&recent)?);
        }
        Ok(Some(all).filter(|it| it.len() <= DAY_BYTES_MAX))
    }
}
