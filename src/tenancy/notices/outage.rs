//! Pure. Decides when a customer is told of an outage, and when of its end. See `Outage::step`.
//!
//! | a domain's condition | its outage |
//! | --- | --- |
//! | mail has waited the customer's minutes, or we have taken none for that long | is told |
//! | a whole cell has been silent for that long, and may have its mail | is told |
//! | its server rejects or refuses the mail | is told at once |
//! | still so a day after the last notice | is told again |
//! | mail expires within two days | is told once more |
//! | its server has taken mail or passed a check, and none is overdue, for five minutes | ends, and that is told |
//! | paused by the customer, unchecked, or a datacenter is silent | stays as it is |
//!
//! Domains on one server share an outage, so one failure gives one notice.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::contacts::Contacts;
use super::heard::WARNING_S;
use super::notice::{News, Notice, Report};
use super::pending;
use crate::counts::DAY_S;
use crate::customer::Customer;
use crate::domain::{Domain, Owner};
use crate::domain_status::{DomainStatus, Faults, MailState};
use crate::kind::Kind;
use crate::record::to_json;
use crate::route_mail::RouteMail;
use crate::site::Site;
use crate::{
    CustomerId, Prefix, ServiceResult, Timestamp, Transaction, View, last_results, pause, secret, suspension,
};

/// Time for which all must be well before the all-clear, unless the customer's own wait is shorter.
const WELL_S: u64 = 5 * 60;
/// Time for which a trouble must be seen before it is told. Recovered mail is old for a moment.
const CONFIRMED_S: u64 = 3;
/// Precision of the arrival of waiting mail.
const MINUTE_S: u64 = 60;

/// How one domain is, or all those of an outage. The gravest comes last.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Condition {
    Well,
    Unknown,
    /// We take no mail, or a cell is silent. That is told once it has lasted.
    Interrupted,
    /// The mail does not arrive.
    Failing,
}

/// One domain as it is now.
pub struct Sighting {
    condition: Condition,
    /// The time at which its trouble began.
    since: Timestamp,
    /// A digest of its server's hosts.
    server: String,
    report: Report,
}

impl Sighting {
    /// Looks at a customer's domain. Returns `None` if it is no longer that customer's.
    pub fn of(
        view: &View<'_>,
        customer: &CustomerId,
        name: &str,
        wait_s: u64,
        faults: Faults,
    ) -> ServiceResult<Option<Sighting>> {
        let Some(claim) = view.peek(&Domain::key(customer, name))?.filter(|it| it.proven_at.is_some()) else {
            return Ok(None);
        };
        let report = Report::of(view, &claim, DomainStatus::of_delivery(view, &claim, faults)?)?;
        Sighting::new(view, report, view.waiting(name).and_then(|it| it.oldest_unix_s), wait_s).map(Some)
    }

    /// Looks at one of the operator's routes.
    pub(super) fn of_route(view: &View<'_>, mail: &RouteMail, wait_s: u64) -> ServiceResult<Sighting> {
        let mut report = Report::of_route(&mail.name, DomainStatus::of_route(view, mail)?);
        // A server that only rejects spam to unknown users is no outage, and kept mail has its own notice.
        if report.state == MailState::Rejecting && report.rejected == 0 {
            report.state = MailState::Ok;
        }
        let oldest_unix_s = mail.waiting.oldest_unix_s.filter(|_| report.state != MailState::Paused);
        Sighting::new(view, report, oldest_unix_s, wait_s)
    }

    fn new(
        view: &View<'_>,
        mut report: Report,
        oldest_unix_s: Option<u64>,
        wait_s: u64,
    ) -> ServiceResult<Sighting> {
        let queue = view.queue();
        let name = &report.domain;
        let route = queue.route(name).and_then(|(_, entry)| entry.route.as_ref());
        let oldest = oldest_unix_s.map(Timestamp);
        let waits_since = oldest.max(oldest.and(pause::end(view, name)?));
        let condition = match report.state {
            _ if pause::is_running(queue, name) => Condition::Unknown,
            _ if waits_since.is_some_and(|since| since.plus(wait_s + MINUTE_S) <= view.now()) => {
                Condition::Failing
            }
            MailState::Rejecting => Condition::Failing,
            MailState::Refusing if report.waiting > 0 => Condition::Failing,
            MailState::Interrupted => Condition::Interrupted,
            _ if route.is_some() && has_silent_cell(view) => Condition::Interrupted,
            // An all-clear would be false, although the server works.
            _ if suspension::covers(queue, name) => Condition::Unknown,
            MailState::Ok if view.elsewhere().missing.is_empty() => Condition::Well,
            _ => Condition::Unknown,
        };
        if condition == Condition::Failing && report.state <= MailState::Setup {
            report.state = MailState::Delayed;
            report.detail = "Some mail is deferred. We keep trying.".into();
        }
        Ok(Sighting {
            condition,
            since: waits_since.unwrap_or(view.now()),
            server: secret::hash(&to_json(&route.map(|it| &it.hosts)).to_string())[..16].into(),
            report,
        })
    }
}

/// An outage of some domains of one customer.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Outage {
    /// The domains.
    pub domains: BTreeSet<String>,
    server: String,
    /// The time at which the trouble began.
    pub since: Timestamp,
    /// The time at which it was first seen.
    seen_at: Timestamp,
    /// The time of the last notice; `None` before the first.
    pub told_at: Option<Timestamp>,
    is_expiry_told: bool,
    well_since: Option<Timestamp>,
}

impl Outage {
    /// Returns the list of a customer's outages.
    pub fn prefix(customer: &CustomerId) -> Prefix<Outage> {
        Prefix::new(Kind::Outage, &format!("{customer}/"))
    }

    /// Counts the outages of all customers.
    pub fn count(view: &View<'_>) -> usize {
        view.scan(&Kind::Outage.key(""), None).count()
    }

    /// Moves on to `now`. Returns whether it lasts, and the news.
    fn step(
        &mut self,
        condition: Condition,
        expires_at: Option<Timestamp>,
        wait_s: u64,
        now: Timestamp,
    ) -> (bool, Option<News>) {
        self.well_since = (condition == Condition::Well).then(|| self.well_since.unwrap_or(now));
        let expires_soon = expires_at.is_some_and(|at| at <= now.plus(WARNING_S));
        let news = match (condition, self.told_at) {
            (Condition::Well | Condition::Unknown, None) => return (false, None),
            (Condition::Well, _)
                if self.well_since.is_some_and(|since| since.plus(WELL_S.min(wait_s)) <= now) =>
            {
                return (false, Some(News::Ended));
            }
            (Condition::Well | Condition::Unknown, _) => None,
            (Condition::Interrupted, None) => (self.seen_at.plus(wait_s) <= now).then_some(News::Began),
            (Condition::Failing, None) => (self.seen_at.plus(CONFIRMED_S) <= now).then_some(News::Began),
            _ if expires_soon && !self.is_expiry_told => Some(News::Expiring),
            (_, Some(told_at)) => (told_at.plus(DAY_S) <= now).then_some(News::Continues),
        };
        if news.is_some() {
            // Each notice names the expiry.
            self.told_at = Some(now);
            self.is_expiry_told = expires_soon;
        }
        (true, news)
    }
}

fn has_silent_cell(view: &View<'_>) -> bool {
    !view.elsewhere().silent_cells.is_empty()
}

fn concerns_all(view: &View<'_>, faults: Faults) -> bool {
    faults.accepts_no_mail || faults.lacks_scanner.contains(&true) || has_silent_cell(view)
}

/// Lists the customers that may have [`suspects`]; `None` if all may. Its work follows the troubled domains.
pub fn suspected_customers(view: &View<'_>, faults: Faults) -> Option<BTreeSet<String>> {
    let queue = view.queue();
    let prefix = Kind::Outage.key("");
    let domains = view.elsewhere().domains(queue).into_iter().chain(last_results::alarmed(queue));
    let owners = domains.filter_map(|name| Some(view.peek(&Owner::key(name)).ok()??.customer.to_string()));
    let known = view.scan(&prefix, None).filter_map(|(name, _)| Some(name.split_once('/')?.0.to_owned()));
    (!concerns_all(view, faults)).then(|| owners.chain(known).collect())
}

/// Lists the domains of a customer that have an outage, or may be beginning one. Decodes few records.
pub fn suspects(view: &View<'_>, customer: &CustomerId, faults: Faults) -> ServiceResult<BTreeSet<String>> {
    let has_fault = concerns_all(view, faults);
    let mut names = view.names(&Domain::prefix(customer));
    names.retain(|name| {
        has_fault || view.waiting(name).is_some() || last_results::has_alarm(view.queue(), name)
    });
    Ok(view.all(&Outage::prefix(customer))?.into_iter().flat_map(|it| it.domains).chain(names).collect())
}

/// Brings a customer's outages up to date with the `sightings` of its [`suspects`], and sends what is due.
pub fn follow(
    tx: &mut Transaction<'_>,
    (customer, contacts): (&Customer, &Contacts),
    sightings: &[Sighting],
    site: &Site,
) -> ServiceResult<()> {
    let tell = &mut |tx: &mut Transaction<'_>, notice: Notice, topic: Option<&str>| {
        notice.send_about(tx, (customer, contacts), site, topic)
    };
    for ended in follow_under(tx, &Outage::prefix(&customer.id), contacts.wait_s(), sightings, tell)? {
        pending::withdraw(tx, &customer.id, &ended);
    }
    Ok(())
}

/// Sends a notice. It comes with the name of its outage, if that lasts.
type Tell<'a> = dyn FnMut(&mut Transaction<'_>, Notice, Option<&str>) -> ServiceResult<()> + 'a;

/// Does the same for the outages under `prefix`. Returns the names of those that have ended.
pub(super) fn follow_under(
    tx: &mut Transaction<'_>,
    prefix: &Prefix<Outage>,
    wait_s: u64,
    sightings: &[Sighting],
    tell: &mut Tell<'_>,
) -> ServiceResult<Vec<String>> {
    let now = tx.now();
    let mut ended = Vec::new();
    let mut outages = Vec::new();
    for name in tx.names(prefix) {
        outages.extend(tx.get(&prefix.key(&name))?.map(|outage| (name, Some(outage.clone()), outage)));
    }
    for sighting in sightings.iter().filter(|it| it.condition >= Condition::Interrupted) {
        let domain = &sighting.report.domain;
        let server = sighting.server.clone();
        if outages.iter().all(|(.., it)| !it.domains.contains(domain) && it.server != server) {
            // A leader that was deposed may be beginning the same outage.
            tx.guard(prefix);
            outages.push((
                tx.new_token(),
                None,
                Outage { server: server.clone(), since: sighting.since, seen_at: now, ..Outage::default() },
            ));
        }
        if outages.iter().all(|(.., it)| !it.domains.contains(domain)) {
            outages
                .iter_mut()
                .filter(|(.., it)| it.server == server)
                .for_each(|(.., it)| it.domains.extend([domain.clone()]));
        }
    }
    for (name, stored, mut outage) in outages {
        let own = Vec::from_iter(sightings.iter().filter(|it| outage.domains.contains(&it.report.domain)));
        let condition = own.iter().map(|it| it.condition).max();
        let expires_at = own.iter().filter_map(|it| it.report.expires_at).min();
        let (lasts, news) = condition.map_or((false, None), |it| outage.step(it, expires_at, wait_s, now));
        if let Some(news) = news {
            let told = own.iter().filter(|it| news == News::Ended || it.condition >= Condition::Interrupted);
            let notice = Notice::Outage(news, outage.since, told.map(|it| it.report.clone()).collect());
            tell(tx, notice, lasts.then_some(&name))?;
        }
        if !lasts {
            tx.delete(&prefix.key(&name));
            ended.push(name);
        } else if stored.as_ref() != Some(&outage) {
            tx.put(&prefix.key(&name), &outage)?;
        }
    }
    Ok(ended)
}

#[cfg(test)]
mod tests {
    use super::Condition::{Failing, Interrupted, Unknown, Well};
    use super::*;

    /// Plays conditions that each hold from a minute on, and returns the news with their minutes.
    fn play(script: &[(u64, Condition)], end_minute: u64) -> Vec<(u64, News)> {
        let mut outage = Outage::default();
        let mut all = Vec::new();
        for minute in 0..end_minute {
            let condition = script.iter().rfind(|(from, _)| *from <= minute).unwrap().1;
            let expires_at = (condition == Failing).then_some(Timestamp(DAY_S * 9 / 2));
            let (lasts, news) = outage.step(condition, expires_at, 900, Timestamp(minute * 60));
            all.extend(news.map(|news| (minute, news)));
            if !lasts {
                break;
            }
        }
        all
    }

    #[test]
    fn an_outage_is_told_once_daily_before_the_expiry_and_at_its_end() {
        use News::{Began, Continues, Ended, Expiring};
        assert_eq!(
            play(&[(0, Failing), (5100, Well)], 9000),
            [
                (1, Began),
                (1441, Continues),
                (2881, Continues),
                (3600, Expiring),
                (5040, Continues),
                (5105, Ended)
            ]
        );
        assert_eq!(
            play(&[(0, Failing), (9, Well), (13, Failing), (20, Well)], 99),
            [(1, Began), (25, Ended)],
            "flapping"
        );
        assert_eq!(play(&[(0, Failing), (9, Unknown)], 9000), [(1, Began)], "no all-clear without evidence");
        assert_eq!(play(&[(0, Failing), (1, Well)], 99), [], "a glimpse");
        assert_eq!(play(&[(0, Interrupted), (14, Well)], 99), []);
        assert_eq!(play(&[(0, Interrupted), (16, Well)], 99), [(15, Began), (21, Ended)]);
    }
}
