//! Pure. Counts customers' outgoing recipients against their limits, and keeps recent refusals.
//!
//! The state machine refuses a message that would pass a limit, so limits hold across nodes.
//! In a fleet, a cluster has its share of each limit, corrected by its loans.
//!
//! | row | lasts |
//! | --- | --- |
//! | a count | for its limit's period |
//! | a limit that was reached | as its count; a week if it suspends, while a record takes over |
//! | a customer's refusals | a week after the last |
//! | the loans of a limit | until the last has ended |
//!
//! The order of fields is part of the format.

use std::ops::Range;

use bincode::{Decode, Encode};
use holdfast_cluster::{LogIndex, RowSource, SnapshotChunk};
use serde::{Deserialize, Serialize};

use super::checkpointed_map::{CheckpointedMap, CheckpointedRow};
use super::table::{RowChanges, Table, named_row_key};
use crate::queue::answer::CommandResult;
use crate::queue::feature_level;
use crate::queue::message::ClusterTime;
use crate::queue::outgoing::{Account, Limit, Loan, LoanStep, Outgoing, Quota};

const ROWS_FROM: u128 = 221 << 120;
/// Row keys of each kind of row.
const KIND_KEYS: u128 = 1 << 112;
/// The byte after a row's level, which tells it from the rows of other tables.
const MARK: u8 = b'O';
/// Time for which a suspension and refusals are kept.
pub const KEPT_S: u64 = 7 * 86_400;
/// Counts beyond which a new sender counts only against its credential and customer.
const COUNTS_MAX: usize = 1_000_000;
/// Share of a sender's recipients that may be rejected, whatever their number.
const REJECTED_PERCENT_MAX: u64 = 30;
/// Different refusals that are kept of a customer.
pub const REFUSALS_MAX: usize = 30;
/// Most rows of a kind that one tick removes.
const EXPIRED_MAX: usize = 10_000;

/// Most running loans of one limit of one party. A busy party makes a few with each other cluster.
const LOANS_MAX: usize = 1000;
/// The kind of the rows of loans.
const LOANS: u8 = 3;

/// A loan's id, its recipients, which are negative at the lender, and its end.
type Booked = (u64, i64, ClusterTime);

/// A limit that was reached.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode, Serialize, Deserialize)]
pub struct Excess {
    /// The parties of the message that reached it.
    pub account: Account,
    /// The limit.
    pub limit: Limit,
    /// The count at that moment.
    pub count: u32,
}

/// A reply that refused a customer's mail or login.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode, Serialize, Deserialize)]
pub struct Refusal {
    /// The credential's id.
    pub credential: String,
    /// The envelope sender; empty if it is null, or for a login.
    pub sender: String,
    /// The reply, with its codes.
    pub reply: String,
    /// The last client's address.
    pub client: String,
    /// The time of the last one.
    pub unix_s: u64,
    /// The number of times that it was given.
    pub times: u32,
}

impl Refusal {
    /// Adds the refusal to a list that has the newest first. Equal ones share an item.
    pub fn add_to(mut self, list: &mut Vec<Refusal>) {
        let is_same = |it: &Refusal| {
            (&it.credential, &it.sender, &it.reply) == (&self.credential, &self.sender, &self.reply)
        };
        if let Some(mut other) = list.iter().position(is_same).map(|at| list.remove(at)) {
            if other.unix_s > self.unix_s {
                std::mem::swap(&mut self, &mut other);
            }
            self.times = self.times.saturating_add(other.times);
        }
        list.insert(list.partition_point(|it| it.unix_s > self.unix_s), self);
        let newest_s = list[0].unix_s;
        list.retain(|it| newest_s - it.unix_s < KEPT_S);
        list.truncate(REFUSALS_MAX);
    }
}

#[derive(Clone, Debug, Encode, Decode)]
struct Row<const KIND: u8, T> {
    mark: u8,
    until: ClusterTime,
    value: T,
}

impl<const KIND: u8, T> CheckpointedRow for Row<KIND, T>
where
    T: Clone + std::fmt::Debug + Encode + Decode<()> + Send + 'static,
{
    type Key = u128;
    const WHAT: &'static str = "row of customers' sending";
    const LEVEL: u8 = if KIND == LOANS { feature_level::LENDING } else { feature_level::SENDING };
    const KEYS: Range<u128> =
        ROWS_FROM + KIND as u128 * KIND_KEYS..ROWS_FROM + (KIND as u128 + 1) * KIND_KEYS;
    const BATCH: usize = 32;

    fn expires_at(&self) -> ClusterTime {
        self.until
    }

    fn row_key(key: u128) -> u128 {
        Self::KEYS.start + key
    }

    fn key(row_key: u128) -> u128 {
        row_key - Self::KEYS.start
    }
}

fn key_of(name: &str) -> u128 {
    named_row_key(0, name) % KIND_KEYS
}

fn limit_key(account: &Account, limit: Limit) -> u128 {
    let round = if limit.suspends() { account.round } else { 0 };
    key_of(&format!("{}/{}/{round}/{}", limit as u8, account.customer, account.party(limit)))
}

/// Both limits of a sender lead to the same suspension.
fn excess_key(account: &Account, limit: Limit) -> u128 {
    limit_key(account, if limit.suspends() { Limit::SenderPerHour } else { limit })
}

/// The table.
#[derive(Debug, Default)]
pub struct Sending {
    counts: CheckpointedMap<Row<0, u32>>,
    excesses: CheckpointedMap<Row<1, Excess>>,
    refusals: CheckpointedMap<Row<2, Vec<Refusal>>>,
    loans: CheckpointedMap<Row<LOANS, Vec<Booked>>>,
}

impl Sending {
    /// Returns the recipients that `limit` has counted in its running period.
    pub fn count(&self, account: &Account, limit: Limit) -> u32 {
        self.counts.entries().get(&limit_key(account, limit)).map_or(0, |row| row.value)
    }

    /// True if a limit has suspended the sender in its present round.
    pub fn is_suspended(&self, account: &Account) -> bool {
        self.excesses.entries().contains_key(&excess_key(account, Limit::SenderPerHour))
    }

    /// True if `limit` is noted as reached.
    pub fn is_reached(&self, account: &Account, limit: Limit) -> bool {
        self.excesses.entries().contains_key(&excess_key(account, limit))
    }

    /// Returns the time until the running period of `limit` ends; a whole period if none runs.
    pub fn period_left_ms(&self, now: ClusterTime, account: &Account, limit: Limit) -> u64 {
        let row = self.counts.entries().get(&limit_key(account, limit));
        row.map_or(limit.period_s() * 1000, |row| row.until.0.saturating_sub(now.0))
    }

    fn running_loans(&self, now: ClusterTime, key: u128) -> impl Iterator<Item = &Booked> {
        self.loans.entries().get(&key).into_iter().flat_map(|row| &row.value).filter(move |it| it.2 > now)
    }

    /// Returns the recipients that `limit` still allows in this cluster, which has `share` of it.
    pub fn left(&self, now: ClusterTime, account: &Account, limit: Limit, share: u32) -> u32 {
        let key = limit_key(account, limit);
        let count = self.counts.entries().get(&key).map_or(0, |row| row.value);
        let borrowed: i64 = self.running_loans(now, key).map(|it| it.1).sum();
        (i64::from(share) + borrowed - i64::from(count)).clamp(0, u32::MAX.into()) as u32
    }

    /// Returns the recipients that may still be accepted, and the limit that is nearest.
    pub fn room(&self, now: ClusterTime, account: &Account, quota: &Quota) -> (u32, Limit) {
        let left = |limit: Limit| (self.left(now, account, limit, quota[limit as usize]), limit);
        let nearest = Limit::OF_ACCEPTED.into_iter().map(left).min_by_key(|(room, _)| *room);
        nearest.filter(|_| !self.is_suspended(account)).unwrap_or((0, Limit::SenderPerHour))
    }

    /// Lists the limits that are reached, each with the end of its row.
    pub fn excesses(&self) -> impl Iterator<Item = (&Excess, ClusterTime)> {
        self.excesses.entries().values().map(|row| (&row.value, row.until))
    }

    /// Returns a customer's refusals, newest first.
    pub fn refusals(&self, customer: &str) -> &[Refusal] {
        self.refusals.entries().get(&key_of(customer)).map_or(&[], |row| &row.value)
    }

    /// Lists the refusals of all customers that were given after `unix_s`.
    pub fn refusals_after(&self, unix_s: u64) -> impl Iterator<Item = &Refusal> {
        self.refusals
            .entries()
            .values()
            .flat_map(move |row| row.value.iter().take_while(move |it| it.unix_s > unix_s))
    }

    /// Counts a message's recipients. Returns false, and counts nothing, if they pass a limit.
    ///
    /// While the cluster `may_borrow`, the end of its share says nothing about the limit.
    pub(crate) fn count_accepted(
        &mut self,
        now: ClusterTime,
        outgoing: &Outgoing,
        recipients: u32,
        may_borrow: bool,
    ) -> bool {
        let Outgoing { account, quota, .. } = outgoing;
        if self.room(now, account, quota).0 < recipients {
            return false;
        }
        for limit in Limit::OF_ACCEPTED {
            let (count, until) = self.add(now, account, limit, recipients);
            if !may_borrow && count >= quota[limit as usize] {
                self.note_excess(now, Excess { account: account.clone(), limit, count }, until);
            }
        }
        true
    }

    /// Takes a step of a loan, and returns the recipients that it has moved.
    pub(crate) fn take_loan_step(&mut self, now: ClusterTime, account: &Account, step: LoanStep) -> u32 {
        let (loan, recipients) = match step {
            LoanStep::Lend { loan, share } => {
                (loan, -i64::from(loan.recipients.min(self.left(now, account, loan.limit, share))))
            }
            LoanStep::Borrow(loan) => (loan, i64::from(loan.recipients)),
            LoanStep::Reached(Loan { limit, recipients: count, lasts_ms, .. }) => {
                self.note_excess(
                    now,
                    Excess { account: account.clone(), limit, count },
                    ClusterTime(now.0.saturating_add(lasts_ms)),
                );
                return 0;
            }
        };
        let key = limit_key(account, loan.limit);
        let mut value = Vec::from_iter(self.running_loans(now, key).copied());
        if let Some(earlier) = value.iter().find(|it| it.0 == loan.id) {
            return earlier.1.unsigned_abs() as u32;
        } else if recipients == 0 || value.len() >= LOANS_MAX {
            return 0;
        }
        value.push((
            loan.id,
            recipients,
            ClusterTime(now.0 + loan.lasts_ms.min(loan.limit.period_s() * 1000)),
        ));
        let until = value.iter().map(|it| it.2).fold(now, ClusterTime::max);
        self.loans.insert(key, Row { mark: MARK, until, value });
        recipients.unsigned_abs() as u32
    }

    /// Takes back the count of a message whose client got no 250, and will send it again.
    pub(crate) fn count_withdrawn(&mut self, outgoing: &Outgoing, recipients: u32) {
        for key in Limit::OF_ACCEPTED.map(|limit| limit_key(&outgoing.account, limit)) {
            if let Some(row) = self.counts.entries().get(&key) {
                self.counts.insert(key, Row { value: row.value.saturating_sub(recipients), ..*row });
            }
        }
    }

    /// Counts a recipient that was rejected.
    pub(crate) fn count_rejected(&mut self, now: ClusterTime, Outgoing { account, quota, .. }: &Outgoing) {
        let limit = Limit::RejectedPerHour;
        let (count, until) = self.add(now, account, limit, 1);
        let sent = self.count(account, Limit::SenderPerHour);
        if count >= quota[limit as usize] && u64::from(count) * 100 > u64::from(sent) * REJECTED_PERCENT_MAX {
            self.note_excess(now, Excess { account: account.clone(), limit, count }, until);
        }
    }

    /// Returns the new count, and the end of its period.
    fn add(&mut self, now: ClusterTime, account: &Account, limit: Limit, more: u32) -> (u32, ClusterTime) {
        let key = limit_key(account, limit);
        let all = self.counts.entries();
        let (value, until) = match all.get(&key) {
            Some(row) => (row.value.saturating_add(more), row.until),
            None if limit.suspends() && all.len() >= COUNTS_MAX => return (more, now),
            None => (more, ClusterTime(now.0 + limit.period_s() * 1000)),
        };
        self.counts.insert(key, Row { mark: MARK, until, value });
        (value, until)
    }

    fn note_excess(&mut self, now: ClusterTime, excess: Excess, period_end: ClusterTime) {
        let key = excess_key(&excess.account, excess.limit);
        let until = if excess.limit.suspends() { ClusterTime(now.0 + KEPT_S * 1000) } else { period_end };
        if !self.excesses.entries().contains_key(&key) {
            self.excesses.insert(key, Row { mark: MARK, until, value: excess });
        }
    }
}

impl Table for Sending {
    type Command = (Vec<(String, Vec<Refusal>)>,);
    const LEVEL: u8 = feature_level::SENDING;
    const KEYS: Range<u128> = ROWS_FROM..ROWS_FROM + 4 * KIND_KEYS;

    fn admits(&self, _: &Self::Command, no_room: bool) -> bool {
        !no_room
    }

    fn apply(&mut self, _: LogIndex, now: ClusterTime, (by_customer,): Self::Command) -> CommandResult {
        for (customer, refusals) in by_customer {
            let mut value = self.refusals(&customer).to_vec();
            refusals.into_iter().rev().for_each(|refusal| refusal.add_to(&mut value));
            let until = ClusterTime(now.0 + KEPT_S * 1000);
            self.refusals.insert(key_of(&customer), Row { mark: MARK, until, value });
        }
        CommandResult::Done
    }

    fn expire(&mut self, now: ClusterTime) {
        std::iter::from_fn(|| self.counts.expire(now)).take(EXPIRED_MAX).for_each(drop);
        std::iter::from_fn(|| self.excesses.expire(now)).take(EXPIRED_MAX).for_each(drop);
        std::iter::from_fn(|| self.refusals.expire(now)).take(EXPIRED_MAX).for_each(drop);
        std::iter::from_fn(|| self.loans.expire(now)).take(EXPIRED_MAX).for_each(drop);
    }

    fn delta(&mut self) -> RowChanges {
        let (rows, gone): (Vec<_>, Vec<_>) =
            [self.counts.delta(), self.excesses.delta(), self.refusals.delta(), self.loans.delta()]
                .into_iter()
                .unzip();
        (rows.into_iter().flatten().collect(), gone.concat())
    }

    fn snapshot(&self) -> impl Iterator<Item = SnapshotChunk> + Send + use<> {
        self.counts
            .snapshot()
            .chain(self.excesses.snapshot())
            .chain(self.refusals.snapshot())
            .chain(self.loans.snapshot())
    }

    fn load(rows: Option<&dyn RowSource>) -> Result<Sending, String> {
        Ok(Sending {
            counts: CheckpointedMap::load(rows)?,
            excesses: CheckpointedMap::load(rows)?,
            refusals: CheckpointedMap::load(rows)?,
            loans: CheckpointedMap::load(rows)?,
        })
    }

    fn describe_row(row: &[u8]) -> Option<String> {
        matches!(row, [feature_level::SENDING | feature_level::LENDING, MARK, ..])
            .then(|| "counts of customers' outgoing mail".into())
    }
}
