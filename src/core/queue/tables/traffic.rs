//! Pure. Counts recipients by hour of cluster time over the last day, in total and by domain.
//!
//! A domain is counted while it has a route under its exact name, so the route table bounds this
//! one. Its figures depend on no other domain. Only a domain's first recipient allocates.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::ops::{AddAssign, Range};

use bincode::{Decode, Encode};
use holdfast_cluster::{LogIndex, RowSource, SnapshotChunk};

use super::routes::Routes;
use super::row_codec::{decode_row, encode_row};
use super::small_tables::SmallTables;
use super::table::{RowChanges, Table, named_row_key, read_rows};
use crate::queue::answer::CommandResult;
use crate::queue::feature_level;
use crate::queue::message::{ClusterTime, Envelope, RecipientState};

/// The table's first row key.
const ROWS_FROM: u128 = 219 << 120;
/// The byte after a row's level, which tells it from the rows of other tables.
const TAG: u8 = b'T';
/// The name in the row of the total.
const TOTAL: &str = "";
/// Rows that are read in one step.
const READ_BATCH: usize = 1000;
/// Hours that are kept, including the current one.
pub const HOURS: usize = 24;
/// Length of an hour. Hours begin at its multiples in cluster time.
pub const HOUR_MS: u64 = 3_600_000;

/// The recipients of one hour. The order of fields is part of the format.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Encode, Decode)]
pub struct Counts {
    /// Recipients that entered the queue.
    pub accepted: u64,
    /// Recipients that were handed off.
    pub delivered: u64,
    /// Recipients that were rejected or expired.
    pub bounced: u64,
}

impl AddAssign for Counts {
    fn add_assign(&mut self, other: Counts) {
        self.accepted += other.accepted;
        self.delivered += other.delivered;
        self.bounced += other.bounced;
    }
}

/// The counts of a day, oldest first. The last hour is still running.
pub type Day = [Counts; HOURS];

#[derive(Clone, Default)]
struct Series {
    /// The hour of the last element of `day`.
    hour: u64,
    day: Day,
    /// True if changed since the last checkpoint.
    is_dirty: bool,
}

impl Series {
    fn day_until(&self, hour: u64) -> Day {
        let passed = hour.saturating_sub(self.hour).min(HOURS as u64) as usize;
        std::array::from_fn(|n| self.day.get(n + passed).copied().unwrap_or_default())
    }

    fn change(&mut self, hour: u64, change: impl Fn(&mut Day)) {
        if hour != self.hour {
            self.day = self.day_until(hour);
            self.hour = hour;
        }
        change(&mut self.day);
        self.is_dirty = true;
    }

    fn row(&self, name: &str) -> (u128, Vec<u8>) {
        (named_row_key(ROWS_FROM, name), encode_row(Traffic::LEVEL, &(TAG, name, self.hour, &self.day)))
    }
}

/// All counts.
#[derive(Default)]
pub(crate) struct Traffic {
    /// `None` until the first count, so that no row exists below [`feature_level::TRAFFIC`].
    total: Option<Box<Series>>,
    domains: BTreeMap<String, Box<Series>>,
    /// Row keys deleted since the last checkpoint.
    gone: BTreeSet<u128>,
}

impl Traffic {
    /// Returns the day before `now` for a domain, or for all mail.
    pub(crate) fn day(&self, domain: Option<&str>, now: ClusterTime) -> Day {
        let series = domain.map_or(self.total.as_ref(), |domain| self.domains.get(domain));
        series.map(|series| series.day_until(now.0 / HOUR_MS)).unwrap_or_default()
    }

    pub(crate) fn count_accepted(&mut self, tables: &SmallTables, routes: &Routes, envelope: &Envelope) {
        for number in 0..envelope.recipients.len() {
            self.change(tables, routes, (envelope, number), |day| day[HOURS - 1].accepted += 1);
        }
    }

    /// Takes back the latest acceptances, because their client got no 250.
    pub(crate) fn count_withdrawn(&mut self, tables: &SmallTables, routes: &Routes, envelope: &Envelope) {
        for number in 0..envelope.recipients.len() {
            self.change(tables, routes, (envelope, number), |day| {
                if let Some(counts) = day.iter_mut().rfind(|counts| counts.accepted > 0) {
                    counts.accepted -= 1;
                }
            });
        }
    }

    /// Counts the state that the pending recipient `number` has just reached.
    pub(crate) fn count_outcome(
        &mut self,
        tables: &SmallTables,
        routes: &Routes,
        envelope: &Envelope,
        number: usize,
    ) {
        match envelope.recipients[number].state {
            RecipientState::Delivered => {
                self.change(tables, routes, (envelope, number), |day| day[HOURS - 1].delivered += 1)
            }
            RecipientState::Failed | RecipientState::Expired | RecipientState::Bouncing => {
                self.change(tables, routes, (envelope, number), |day| day[HOURS - 1].bounced += 1);
            }
            RecipientState::Pending
            | RecipientState::Removed
            | RecipientState::Quarantined
            | RecipientState::Discarded => {}
        }
    }

    fn change(
        &mut self,
        tables: &SmallTables,
        routes: &Routes,
        (envelope, number): (&Envelope, usize),
        change: fn(&mut Day),
    ) {
        if tables.level() < Self::LEVEL {
            return;
        }
        let domain = envelope.recipients[number].address.domain();
        let hour = tables.now.0 / HOUR_MS;
        self.total.get_or_insert_default().change(hour, change);
        // A customer's mail to another counts for that domain when it comes in by the MX.
        if envelope.outgoing().is_some() {
            return;
        }
        if let Some(series) = self.domains.get_mut(domain) {
            series.change(hour, change);
        } else if routes.entries().contains_key(domain) {
            self.gone.remove(&named_row_key(ROWS_FROM, domain));
            self.domains.entry(domain.into()).or_default().change(hour, change);
        }
    }

    /// Deletes a domain's counts with its route, so that its next owner does not see them.
    pub(crate) fn forget(&mut self, domain: &str) {
        if self.domains.remove(domain).is_some() {
            self.gone.insert(named_row_key(ROWS_FROM, domain));
        }
    }
}

impl Table for Traffic {
    type Command = Infallible;
    const LEVEL: u8 = feature_level::TRAFFIC;
    const KEYS: Range<u128> = ROWS_FROM..ROWS_FROM + (1 << 120);

    fn admits(&self, command: &Infallible, _: bool) -> bool {
        match *command {}
    }

    fn apply(&mut self, _: LogIndex, _: ClusterTime, command: Infallible) -> CommandResult {
        match command {}
    }

    fn delta(&mut self) -> RowChanges {
        let domains = self.domains.iter_mut().map(|(name, series)| (name.as_str(), series));
        let mut rows = Vec::new();
        for (name, series) in domains.chain(self.total.as_mut().map(|total| (TOTAL, total))) {
            if std::mem::take(&mut series.is_dirty) {
                rows.push(series.row(name));
            }
        }
        (rows, std::mem::take(&mut self.gone).into_iter().collect())
    }

    fn snapshot(&self) -> impl Iterator<Item = SnapshotChunk> + Send + use<> {
        let total = self.total.clone().map(|total| (TOTAL.to_string(), total));
        let all = self.domains.clone().into_iter().chain(total);
        all.map(|(name, series)| SnapshotChunk { rows: vec![series.row(&name)], bodies: Vec::new() })
    }

    fn load(rows: Option<&dyn RowSource>) -> Result<Traffic, String> {
        let mut found = Traffic::default();
        read_rows(rows, Self::KEYS, READ_BATCH, |_, row| {
            let (_, name, hour, day): (u8, String, u64, Day) = decode_row("row of traffic counts", row)?;
            found.domains.insert(name, Box::new(Series { hour, day, is_dirty: false }));
            Ok(())
        })?;
        found.total = found.domains.remove(TOTAL);
        Ok(found)
    }

    fn describe_row(row: &[u8]) -> Option<String> {
        row.starts_with(&[Self::LEVEL, TAG]).then(|| "traffic counts".into())
    }
}
