//! Pure. A domain's mail by hour for a day, and by UTC day for 400 days. Figures count recipients.
//!
//! | record | content |
//! | --- | --- |
//! | `counts/CUSTOMER/recent/DOMAIN` | the last hours, and the most refused unknown addresses |
//! | `counts/CUSTOMER/MONTH/DOMAIN` | the days of a month, and its largest number of mailboxes |
//! | `counts-serial/NODE` | the last part of a node's counts that is in them |
//!
//! The customer is part of the key, so a domain's next owner begins at zero, and a removed domain
//! can still be billed.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use chrono::{Datelike, NaiveDate};
use holdfast_core::queue::feature_level;
use holdfast_core::queue::quarantine::QuarantineOwner;
use holdfast_core::queue::tables::record_partitions::Partition;
use serde::{Deserialize, Serialize};

use super::addresses;
use super::error::ServiceResult;
use super::ids::CustomerId;
use super::kind::Kind;
use super::record::{Key, Prefix};
use super::timestamp::Timestamp;
use super::transaction::Transaction;
use super::view::View;

/// Length of an hour.
pub const HOUR_S: u64 = 3600;
/// Length of a day.
pub const DAY_S: u64 = 24 * HOUR_S;
/// Days that are kept.
pub const KEPT_DAYS: u64 = 400;
/// Hours that are kept.
pub const KEPT_HOURS: u64 = 24;
/// Days after its last refusal for which an unknown address is remembered.
const UNKNOWN_DAYS: u64 = 31;
/// The most refused unknown addresses that are kept, and as many of the latest.
const UNKNOWN_MAX: usize = 15;
/// Use of the history's partition from which no new counts begin. The activity gives way before that.
const COUNTED_PERCENT_MAX: usize = 95;
/// The same without partitions, so that counts never crowd out settings.
const SHARED_PERCENT_MAX: usize = 75;

macro_rules! measures {
    ($($name:ident $label:literal,)*) => {
        /// One figure. The order of variants is part of the format.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum Measure {
            $(#[doc = $label] $name,)*
        }

        impl Measure {
            /// Returns its name for people.
            pub fn label(self) -> &'static str {
                [$($label),*][self as usize]
            }
        }
    };
}

measures! {
    Received "Received",
    ReceivedWithTls "Received with TLS",
    Delivered "Delivered",
    DeliveredWithTls "Delivered with TLS",
    RefusedUnknown "No such mailbox",
    Spam "Spam",
    Quarantined "Quarantined",
    RefusedByFilter "Refused by the filter",
    Sent "Sent",
    Bounced "Bounced",
    Greylisted "Deferred by greylisting",
    RefusedByList "Sender on a block list",
    RefusedByDmarc "Forged sender",
    Viruses "Viruses",
    RefusedWithoutTls "Sent without the required TLS",
    RefusedTooBig "Too large",
    PutOff "Deferred by us",
    RefusedOtherwise "Other reasons",
}

impl Measure {
    /// The measures of refusals, each with its word in the API.
    pub const REFUSALS: [(Measure, &str); 9] = [
        (Measure::RefusedUnknown, "unknown_mailbox"),
        (Measure::RefusedByFilter, "filter"),
        (Measure::RefusedByList, "block_list"),
        (Measure::RefusedByDmarc, "dmarc"),
        (Measure::Greylisted, "greylisted"),
        (Measure::RefusedWithoutTls, "tls_or_login"),
        (Measure::RefusedTooBig, "too_big"),
        (Measure::PutOff, "unavailable"),
        (Measure::RefusedOtherwise, "other"),
    ];

    /// True for a refusal after which the sender tries again.
    pub fn is_put_off(self) -> bool {
        matches!(self, Measure::Greylisted | Measure::PutOff)
    }

    /// Returns the measure of a refusal that has this label in the metrics.
    pub fn of_refusal(reason: &str) -> Measure {
        match Measure::REFUSALS.iter().find(|(_, word)| *word == reason) {
            Some((measure, _)) => *measure,
            None if matches!(
                reason,
                "filter_away" | "no_room" | "out_of_service" | "suspended" | "tls_partner"
            ) =>
            {
                Measure::PutOff
            }
            None => Measure::RefusedOtherwise,
        }
    }
}

/// A figure for each [`Measure`], without the zeros at the end.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Counts(Vec<u64>);

impl Counts {
    /// Returns one figure.
    pub fn get(&self, measure: Measure) -> u64 {
        self.0.get(measure as usize).copied().unwrap_or(0)
    }

    /// Sums the refusals for good.
    pub fn refused(&self) -> u64 {
        Measure::REFUSALS.iter().filter(|(it, _)| !it.is_put_off()).map(|(it, _)| self.get(*it)).sum()
    }

    /// Sums the refusals after which the sender tries again.
    pub fn put_off(&self) -> u64 {
        Measure::REFUSALS.iter().filter(|(it, _)| it.is_put_off()).map(|(it, _)| self.get(*it)).sum()
    }

    /// Raises one figure.
    pub fn add(&mut self, measure: Measure, count: u64) {
        self.add_at(measure as usize, count);
    }

    /// Adds all of `other`, also the figures of a later version.
    pub fn add_all(&mut self, other: &Counts) {
        other.0.iter().enumerate().for_each(|(at, count)| self.add_at(at, *count));
    }

    fn add_at(&mut self, at: usize, count: u64) {
        self.0.resize(self.0.len().max(at + 1), 0);
        self.0[at] += count;
    }
}

/// What one node has counted for a domain since its last offer.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DomainTally {
    /// The counts by hours since 1970.
    pub hours: BTreeMap<u64, Counts>,
    /// The refusals of unknown addresses, by local part.
    pub unknown: BTreeMap<String, u64>,
}

/// A domain's recent mail.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Recent {
    /// The counts by hours since 1970.
    pub hours: BTreeMap<u64, Counts>,
    /// Local part, refusals and the time of the last, most refused first.
    pub unknown: Vec<(String, u64, Timestamp)>,
}

impl Recent {
    /// Returns the key.
    pub fn key(customer: &CustomerId, domain: &str) -> Key<Recent> {
        Key::new(Kind::Counts, &format!("{customer}/recent/{domain}"))
    }

    fn add(&mut self, tally: &DomainTally, now: Timestamp) {
        tally.hours.iter().for_each(|(hour, counts)| self.hours.entry(*hour).or_default().add_all(counts));
        self.hours.retain(|hour, _| hour.abs_diff(now.0 / HOUR_S) <= KEPT_HOURS);
        self.unknown.retain(|(.., last)| now < last.plus(UNKNOWN_DAYS * DAY_S));
        for (local, count) in &tally.unknown {
            match self.unknown.iter_mut().find(|known| known.0 == *local) {
                Some(known) => (known.1, known.2) = (known.1 + count, now),
                None => self.unknown.push((local.clone(), *count, now)),
            }
        }
        // The latest stay too, or no new address could ever rise.
        self.unknown.sort_by_key(|(_, count, last)| Reverse((*count, *last)));
        let mut others = self.unknown.split_off(self.unknown.len().min(UNKNOWN_MAX));
        others.sort_by_key(|(_, count, last)| Reverse((*last, *count)));
        self.unknown.extend(others.into_iter().take(UNKNOWN_MAX));
        self.unknown.sort_by_key(|(_, count, last)| Reverse((*count, *last)));
    }
}

/// A domain's mail in one month.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Month {
    /// The counts by day of the month.
    pub days: BTreeMap<u32, Counts>,
    /// The largest number of listed mailboxes.
    pub mailboxes: usize,
    /// The number of people behind them when they were last counted; `None` before people were.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub people: Option<usize>,
}

impl Month {
    /// Returns the name of the month of `time`, such as `2027-01`.
    pub fn name(time: Timestamp) -> String {
        time.date_time().format("%Y-%m").to_string()
    }

    /// Returns the time until which the month `name` is kept; `None` if that is no month's name.
    pub(super) fn end(name: &str) -> Option<Timestamp> {
        let first = NaiveDate::parse_from_str(&format!("{name}-01"), "%F").ok()?;
        Some(Timestamp::from(first.and_hms_opt(0, 0, 0)?.and_utc()).plus((32 + KEPT_DAYS) * DAY_S))
    }

    /// Returns the list of a customer's domains in the month `name`.
    pub fn prefix(customer: &CustomerId, name: &str) -> Prefix<Month> {
        Prefix::new(Kind::Counts, &format!("{customer}/{name}/"))
    }

    /// Returns the sum of its days.
    pub fn total(&self) -> Counts {
        let mut total = Counts::default();
        self.days.values().for_each(|day| total.add_all(day));
        total
    }

    /// Changes the month of `time`. A full table takes no new one.
    fn change(
        tx: &mut Transaction<'_>,
        (customer, domain): (&CustomerId, &str),
        time: Timestamp,
        change: impl FnOnce(&mut Month),
    ) -> ServiceResult<()> {
        let key = Month::prefix(customer, &Month::name(time)).key(domain);
        let Some(mut month) = tx.get(&key)?.or(has_room(tx).then(Month::default)) else { return Ok(()) };
        change(&mut month);
        let days_left = u64::from(32 - time.date_time().day());
        tx.put_until(&key, &month, time.plus((days_left + KEPT_DAYS) * DAY_S))
    }
}

/// True if the table of records has room for further counts.
pub fn has_room(view: &View<'_>) -> bool {
    let (used, max) = view.queue().record_usage(Partition::History);
    let has_partitions = view.queue().level() >= feature_level::PARTITIONS;
    used < max / 100 * if has_partitions { COUNTED_PERCENT_MAX } else { SHARED_PERCENT_MAX }
}

/// Returns the counts of the UTC days from `first` to `last`, which are days since 1970.
pub fn days(
    view: &View<'_>,
    customer: &CustomerId,
    domain: &str,
    first: u64,
    last: u64,
) -> ServiceResult<Vec<Counts>> {
    let mut all = Vec::new();
    let mut month = (String::new(), Month::default());
    for time in (first..=last).map(|day| Timestamp(day * DAY_S)) {
        let name = Month::name(time);
        if name != month.0 {
            month.1 = view.peek(&Month::prefix(customer, &name).key(domain))?.unwrap_or_default();
            month.0 = name;
        }
        all.push(month.1.days.get(&time.date_time().day()).cloned().unwrap_or_default());
    }
    Ok(all)
}

/// True if the domain has received mail since `since`, or may have without being counted.
pub fn may_have_received(
    view: &View<'_>,
    customer: &CustomerId,
    domain: &str,
    since: Timestamp,
) -> ServiceResult<bool> {
    let today = view.now().0 / DAY_S;
    let first = (since.0 / DAY_S).max(today.saturating_sub(KEPT_DAYS));
    let days = days(view, customer, domain, first, today)?;
    Ok(!has_room(view) || days.iter().any(|day| day.get(Measure::Received) > 0))
}

/// Adds a node's counts of one domain.
pub fn add(
    tx: &mut Transaction<'_>,
    customer: &CustomerId,
    domain: &str,
    tally: &DomainTally,
) -> ServiceResult<()> {
    let key = Recent::key(customer, domain);
    let now = tx.now();
    if let Some(mut recent) = tx.get(&key)?.or(has_room(tx).then(Recent::default)) {
        recent.add(tally, now);
        tx.put_until(&key, &recent, now.plus(UNKNOWN_DAYS * DAY_S))?;
    }
    for (hour, counts) in &tally.hours {
        let time = Timestamp(hour.saturating_mul(HOUR_S));
        Month::change(tx, (customer, domain), time, |it| {
            it.days.entry(time.date_time().day()).or_default().add_all(counts)
        })?;
    }
    Ok(())
}

/// Notes that a domain is the customer's in this month, and how many mailboxes it has.
pub fn note_mailboxes(tx: &mut Transaction<'_>, customer: &CustomerId, domain: &str) -> ServiceResult<()> {
    let count = mailboxes(tx, domain);
    let now = tx.now();
    let owner = QuarantineOwner { customer: customer.to_string(), domain: domain.into() };
    let people = Some(addresses::count_people(tx, &owner)?);
    match tx.peek(&Month::prefix(customer, &Month::name(now)).key(domain))? {
        Some(month) if month.mailboxes >= count && month.people == people => Ok(()),
        _ => Month::change(tx, (customer, domain), now, |month| {
            month.mailboxes = month.mailboxes.max(count);
            month.people = people;
        }),
    }
}

/// All that [`note_mailboxes`] depends on. While it stays the same, a domain needs no new count.
#[derive(Debug, PartialEq, Eq)]
pub struct Basis {
    customer: CustomerId,
    /// A daily count also mends a month that a restore or merge has replaced.
    day: u64,
    /// False while a new month is not stored for want of room.
    has_room: bool,
    /// The last change of the list.
    list: Option<u64>,
    /// The number of records that join addresses, and their last change.
    links: (usize, u64),
}

impl Basis {
    /// Reads it, and decodes nothing.
    pub fn of(view: &View<'_>, customer: &CustomerId, domain: &str) -> Basis {
        let prefix = Kind::Addresses.key(&format!("{customer}/{domain}/"));
        let pages = view.queue().records().range(&prefix, None);
        Basis {
            customer: customer.clone(),
            day: view.now().0 / DAY_S,
            has_room: has_room(view),
            list: view.queue().mailbox_lists().get(domain).map(|list| list.changed_by.0),
            links: pages.fold((0, 0), |(count, last), (_, it)| (count + 1, it.changed_by.0.max(last))),
        }
    }
}

/// Counts the addresses in a domain's list.
pub fn mailboxes(view: &View<'_>, domain: &str) -> usize {
    view.queue().mailbox_lists().get(domain).map_or(0, |list| list.len())
}

/// Returns the list of the serials of the nodes' last stored counts.
pub fn serials() -> Prefix<u64> {
    Prefix::new(Kind::CountsSerial, "")
}

/// Deletes some counts of a customer that is removed. The rest expires, and nobody can read it.
pub fn erase(tx: &mut Transaction<'_>, customer: &CustomerId) {
    const ERASED_MAX: usize = 1000;
    let prefix = Kind::Counts.key(&format!("{customer}/"));
    // `recent` sorts last, and has the addresses.
    for name in tx.names_under(&prefix).iter().rev().take(ERASED_MAX) {
        tx.write(&format!("{prefix}{name}"), None, None);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_forgotten_alias_rises_among_any_number_of_guesses() {
        let mut recent = Recent::default();
        for second in 0..200 {
            let guesses = (0..5).map(|n| (format!("guess{second}-{n}"), 2));
            let alias = (second >= 100 && second % 2 == 0).then(|| ("billing".to_string(), 1));
            recent.add(
                &DomainTally { unknown: guesses.chain(alias).collect(), ..DomainTally::default() },
                Timestamp(second),
            );
        }
        assert_eq!(
            (&*recent.unknown[0].0, recent.unknown[0].1, recent.unknown.len()),
            ("billing", 50, 2 * UNKNOWN_MAX)
        );
        recent.add(&DomainTally::default(), Timestamp(200 + UNKNOWN_DAYS * DAY_S));
        assert!(recent.unknown.is_empty());
    }
}
