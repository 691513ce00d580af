//! Pure. Decides when a customer's logs may be deleted. The record outlives the customer.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::counts::DAY_S;
use super::customer::Customer;
use super::kind::Kind;
use super::record::decode;
use super::{CustomerId, Key, Prefix, ServiceError, ServiceResult, Timestamp, Transaction, View};

/// Days for which a store keeps a day searchable, after its end.
pub const CLEAR_DAYS: u64 = 30;
/// The choices: up to ten years, with their leap days.
pub const DAYS: RangeInclusive<u64> = CLEAR_DAYS..=3653;
/// Six years.
pub const DEFAULT_DAYS: u64 = 2192;
/// Days before a shorter retention counts.
const NOTICE_DAYS: u64 = 7;

/// How long a customer's logs are kept.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Retention {
    /// The chosen number of days for which a day's archive is kept after that day.
    pub days: u64,
    /// The longer retention that still counts after a shortening.
    pub former: Option<FormerRetention>,
    /// The beginning of a legal hold, under which nothing is deleted.
    pub held_since: Option<Timestamp>,
    /// The time at which the customer left.
    pub left_at: Option<Timestamp>,
    /// The time of the last whole export.
    pub exported_at: Option<Timestamp>,
    /// The time at which the destruction was ordered.
    pub destroyed_at: Option<Timestamp>,
}

/// A retention that was shortened.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct FormerRetention {
    /// Its days.
    pub days: u64,
    /// Its end.
    pub until: Timestamp,
}

impl Default for Retention {
    fn default() -> Self {
        Retention {
            days: DEFAULT_DAYS,
            former: None,
            held_since: None,
            left_at: None,
            exported_at: None,
            destroyed_at: None,
        }
    }
}

/// A copy of all customers' ids and retentions, so that decoding does not hold up the queue.
pub struct Stored(Vec<CustomerId>, Vec<(String, Vec<u8>)>);

impl Stored {
    /// Copies them.
    pub fn read(view: &View<'_>) -> Stored {
        let all = Retention::all();
        Stored(
            Customer::ids(view),
            view.scan(all.as_str(), None).map(|(id, it)| (id.into(), it.into())).collect(),
        )
    }

    /// Returns the retention of each present and former customer.
    pub fn decode(self) -> ServiceResult<BTreeMap<String, Retention>> {
        let defaults = self.0.iter().map(|id| Ok((id.to_string(), Retention::default())));
        defaults.chain(self.1.into_iter().map(|(id, it)| Ok((id, decode(&it)?)))).collect()
    }
}

impl Retention {
    /// Returns the prefix of all.
    pub fn all() -> Prefix<Retention> {
        Prefix::new(Kind::Retention, "")
    }

    /// Returns its key.
    pub fn key(customer: &CustomerId) -> Key<Retention> {
        Self::all().key(customer.as_str())
    }

    /// Reads a customer's.
    pub fn load(view: &View<'_>, customer: &CustomerId) -> ServiceResult<Retention> {
        Ok(view.get(&Self::key(customer))?.unwrap_or_default())
    }

    /// Returns the days that count at `now`.
    pub fn days_at(&self, now: Timestamp) -> u64 {
        self.former.filter(|it| now < it.until).map_or(self.days, |it| it.days)
    }

    /// Changes the days. Fewer count only after a week.
    pub fn choose(&mut self, days: u64, now: Timestamp) {
        let former = FormerRetention { days: self.days_at(now), until: now.plus(NOTICE_DAYS * DAY_S) };
        self.days = days;
        self.former = (days < former.days).then_some(former);
    }

    /// True if the archive of `day`, counted from 1970, may be deleted.
    pub fn lets_go(&self, day: u64, now: Timestamp) -> bool {
        self.held_since.is_none()
            && (self.destroyed_at.is_some() || (day + 1 + self.days_at(now)) * DAY_S <= now.0)
    }

    /// Takes back a customer's leaving, because it has a domain again.
    pub(super) fn stay(tx: &mut Transaction<'_>, customer: &CustomerId) -> ServiceResult<()> {
        match Self::load(tx, customer)? {
            Retention { left_at: None, .. } => Ok(()),
            left => tx.put(&Self::key(customer), &Retention { left_at: None, ..left }),
        }
    }

    /// Refuses under a legal hold.
    pub fn require_no_hold(&self) -> ServiceResult<()> {
        let refusal = |since| {
            ServiceError::Refused(format!(
                "The customer has been under a legal hold since {since}. Lift that first."
            ))
        };
        self.held_since.map(refusal).map_or(Ok(()), Err)
    }
}

/// Puts a retention into words.
pub fn in_words(days: u64) -> String {
    match days / 365 {
        years if days == (years * 1461).div_ceil(4) => holdfast_core::text::counted(years, "year"),
        _ => format!("{days} days"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_day_goes_to_the_second_and_no_shortening_counts_within_a_week() {
        let mut it = Retention::default();
        let at = |day: u64| Timestamp(day * DAY_S);
        let goes_at =
            |it: &Retention, day| it.lets_go(0, at(day)) && !it.lets_go(0, Timestamp(at(day).0 - 1));
        assert!(goes_at(&it, 1 + DEFAULT_DAYS));
        it.choose(365, at(100));
        it.choose(30, at(106));
        assert!(goes_at(&it, 113));
        it.choose(200, at(114));
        assert!(goes_at(&it, 201) && it.former.is_none());
        it.held_since = Some(at(115));
        assert!(!it.lets_go(0, at(9999)));
        assert_eq!(
            [30, 366, DEFAULT_DAYS, *DAYS.end()].map(in_words),
            ["30 days", "1 year", "6 years", "10 years"]
        );
    }
}
