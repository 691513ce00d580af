//! Pure. The latest results of a domain's mail, replicated so that every node and leader has them.
//!
//! Customers' domains have last results, and so do routes that wait if refused. These records
//! describe mail, so they belong in no backup.
//!
//! | record | written by | read by |
//! | --- | --- | --- |
//! | `delivery/NAME` | the leader | the domain's status; the probe of a server that refuses |
//! | `delivery-alarm/NAME` | the leader, while the server refuses or rejects | metrics |
//! | `delivery-retry/DOMAIN` | a good check; the leader, after a repair | the leader's scheduler |

use holdfast_cluster::LogIndex;
use holdfast_core::queue::tables::mailboxes::{MailboxLookup, address};
use holdfast_core::queue::{DomainSettings, Queue};
use holdfast_core::smtp::address::Mailbox;
use serde::{Deserialize, Serialize};

use super::domain::Owner;
use super::error::ServiceResult;
use super::kind::Kind;
use super::record::{Key, to_json};
use super::route::LastRouteCheck;
use super::timestamp::Timestamp;
use super::transaction::Transaction;
use super::view::View;
use super::{route_advice, secret};

const ALARMS: &str = "delivery-alarm/";
const RETRIES: &str = "delivery-retry/";
/// Time for which last results outlives a domain's last mail.
const KEPT_S: u64 = 400 * 86_400;
/// Lifetime of a request for a retry. It outlasts a change of leader.
const RETRY_TTL_MS: u64 = 60_000;
/// Addresses that are remembered as taken. Several, because one may have been removed since.
const TAKEN_MAX: usize = 3;
/// Rejections in a row from which a server that took mail before counts as rejecting.
const REJECTIONS_MIN: u64 = 5;
/// Marks a stored claim as a checksum. Every log index is lower.
const FLEET_CLAIM: u64 = 1 << 50;

/// Most characters kept of a reply.
const REPLY_CHARS_MAX: usize = 400;

/// The result of an attempt, as far as it tells about the server.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Outcome {
    /// The server took a message.
    Delivered,
    /// The server put a message off, or broke off within it.
    #[default]
    Deferred,
    /// No session came about.
    Unreachable,
    /// The server refuses us altogether, and the mail waits.
    Refused,
    /// The server rejected a sender or a recipient for good.
    Rejected,
    /// The server rejected a message after it had accepted a recipient, which no check can see.
    RejectedContent,
}

impl Outcome {
    /// Classifies the reason why a host was not ready for mail.
    pub fn of_failure(diagnostic: &str) -> Outcome {
        match diagnostic.as_bytes() {
            [b'5', b'0'..=b'9', ..] => Outcome::Refused,
            [b'4', b'0'..=b'9', ..] => Outcome::Deferred,
            _ if route_advice::is_turned_away(diagnostic) => Outcome::Refused,
            _ => Outcome::Unreachable,
        }
    }

    /// True if the mail bounced, or was kept as rejected.
    pub fn is_rejection(self) -> bool {
        matches!(self, Outcome::Rejected | Outcome::RejectedContent)
    }
}

/// One recipient's result.
#[derive(Clone, Copy, Debug)]
pub struct Observation<'a> {
    /// The result.
    pub outcome: Outcome,
    /// The server's reply, or the reason why there was none.
    pub reply: &'a str,
    /// The recipient, if the server answered for one.
    pub recipient: Option<&'a Mailbox>,
}

/// The latest results of a domain's mail.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LastResults {
    /// The [`Watch::claim`] under which it was gathered, which hides it from the next owner.
    claim: u64,
    /// A digest of the route's options that decide how its hosts are reached.
    relay: String,
    /// The newest result; `None` before the first attempt at this relay.
    pub outcome: Option<Outcome>,
    /// Its reply, without the local parts of addresses.
    pub reply: String,
    /// Its time. The stored one may be a minute older.
    pub at: Timestamp,
    /// The time since which the result is the same.
    pub since: Timestamp,
    /// The node that made the attempt.
    pub node: u64,
    /// Recipients that were rejected since the last delivery.
    pub rejections: u64,
    /// The time of the last delivery to this relay.
    pub delivered_at: Option<Timestamp>,
    /// The latest recipients of deliveries, newest first. They outlive a change of the relay.
    pub taken: Vec<String>,
}

impl LastResults {
    /// Adds a result.
    pub fn add(&mut self, new: Observation<'_>, at: Timestamp, node: u64) {
        // One mistyped address must not hide why the server rejects all other mail.
        let is_unknown_address =
            new.outcome == Outcome::Rejected && new.reply.split([' ', '-']).any(|it| it.starts_with("5.1.1"));
        if !(is_unknown_address && self.outcome == Some(Outcome::RejectedContent)) {
            if self.outcome.replace(new.outcome) != Some(new.outcome) {
                self.since = at;
            }
            self.reply = without_addresses(new.reply);
        }
        self.at = at;
        self.node = node;
        if new.outcome == Outcome::Delivered {
            let recipient = new.recipient.filter(|it| it.is_ascii()).map(Mailbox::to_string);
            self.taken.retain(|taken| Some(taken) != recipient.as_ref());
            self.rejections = 0;
            self.delivered_at = Some(at);
            self.taken.splice(..0, recipient);
            self.taken.truncate(TAKEN_MAX);
        }
        self.rejections += u64::from(new.outcome.is_rejection());
    }

    /// True if the newest result is one of many rejections in a row, or the relay never took mail.
    pub fn is_rejecting(&self) -> bool {
        self.outcome.is_some_and(Outcome::is_rejection)
            && (self.rejections >= REJECTIONS_MIN || self.delivered_at.is_none())
    }

    /// Writes the last results of `name`.
    pub fn save(&self, tx: &mut Transaction<'_>, name: &str) -> ServiceResult<()> {
        if self.outcome == Some(Outcome::Refused) || self.is_rejecting() {
            tx.write(alarm_key(name).as_str(), Some(b"{}".to_vec()), Some(KEPT_S * 1000));
        } else {
            tx.delete(&alarm_key(name));
        }
        tx.put_until(&key(name), self, tx.now().plus(KEPT_S))
    }
}

fn key(name: &str) -> Key<LastResults> {
    Key::new(Kind::Delivery, name)
}

fn alarm_key(name: &str) -> Key<()> {
    Key::new(Kind::DeliveryAlarm, name)
}

/// A domain or route that has last results.
#[derive(Clone, Copy)]
pub struct Watch<'a> {
    /// The customer's domain, or else the route's name.
    pub name: &'a str,
    /// The log entry that gave the domain to its customer; 0 without a customer.
    pub claim: LogIndex,
    /// The claim as last results stores it. In a fleet it is a checksum, because log indexes differ.
    stored_claim: u64,
    /// The log entry that set the route.
    pub routed_by: LogIndex,
    /// The route.
    pub route: &'a DomainSettings,
}

impl<'a> Watch<'a> {
    /// Returns the watch that covers `domain`, if any. Decodes no record.
    pub fn of(queue: &'a Queue, domain: &'a str) -> Option<Watch<'a>> {
        let (route_name, entry) = queue.route(domain)?;
        let route = entry.route.as_ref()?;
        let claim = queue.records().version(Owner::key(domain).as_str());
        // The domains under a wide route have one server only if the route names its hosts.
        let is_asked = route.wait_if_refused.is_on() && (route_name == domain || !route.hosts.is_empty());
        let name = if claim == LogIndex(0) { is_asked.then_some(route_name)? } else { domain };
        let owner = queue.fleet().and_then(|_| queue.records().get(Owner::key(domain).as_str()));
        let stored_claim =
            owner.map_or(claim.0, |owner| FLEET_CLAIM | u64::from(crc32fast::hash(&owner.value)));
        Some(Watch { name, claim, stored_claim, routed_by: entry.made_by, route })
    }

    /// Reads the stored last results.
    pub fn last_results(&self, view: &View<'_>) -> ServiceResult<LastResults> {
        Ok(self.adopt(view.peek(&key(self.name))?.unwrap_or_default()))
    }

    /// Returns the log entry that wrote the stored last results.
    pub fn evidence_version(&self, queue: &Queue) -> LogIndex {
        queue.records().version(key(self.name).as_str())
    }

    /// Returns what still holds of `last_results` under the present owner and relay.
    pub fn adopt(&self, last_results: LastResults) -> LastResults {
        let DomainSettings { hosts, tls, tls_min, pins, protocol, .. } = self.route;
        let mut relay = secret::hash(&to_json(&(hosts, tls.word(), tls_min, pins, protocol)).to_string());
        relay.truncate(16);
        let empty = LastResults { claim: self.stored_claim, relay, ..LastResults::default() };
        // Only the founder could check a claim from before the fleet. A change of owner would have deleted it.
        let predates_fleet = empty.claim >= FLEET_CLAIM && (1..FLEET_CLAIM).contains(&last_results.claim);
        match (predates_fleet || last_results.claim == empty.claim, last_results.relay == empty.relay) {
            (true, true) => LastResults { claim: empty.claim, ..last_results },
            (true, false) => LastResults { taken: last_results.taken, ..empty },
            (false, _) => empty,
        }
    }

    /// Returns the key of the customer's last check; `None` without a customer.
    pub fn check_key(&self, view: &View<'_>) -> ServiceResult<Option<Key<LastRouteCheck>>> {
        Ok(view.peek(&Owner::key(self.name))?.map(|owner| LastRouteCheck::key(&owner.customer, self.name)))
    }

    /// True if the check under `check` was stored after the last results. Clocks play no part.
    pub fn is_checked_since(&self, queue: &Queue, check: &Key<LastRouteCheck>) -> bool {
        queue.records().version(check.as_str()) > self.evidence_version(queue)
    }

    /// Returns the addresses that the server took before, in a delivery or else in a check.
    ///
    /// An address that has left the list of mailboxes proves nothing, and is left out.
    pub fn taken(&self, view: &View<'_>, last_results: &LastResults) -> ServiceResult<Vec<Mailbox>> {
        let check = self.check_key(view)?.map(|key| view.peek(&key)).transpose()?.flatten();
        let checked = check.and_then(|check| check.taken).filter(|it| !last_results.taken.contains(it));
        let all = last_results.taken.iter().chain(&checked).filter_map(|it| Mailbox::parse(it).ok());
        Ok(all
            .filter(|it| view.queue().lookup_mailbox(it) != MailboxLookup::Missing)
            .take(TAKEN_MAX)
            .collect())
    }
}

/// Returns up to `max` ASCII addresses from a domain's list of mailboxes.
pub fn listed(queue: &Queue, domain: &str, max: usize) -> Vec<Mailbox> {
    let names = queue.list_for(domain).into_iter().flat_map(|list| list.names());
    let names = names.filter(|name| !name.is_empty()).take(max);
    names.filter_map(|name| Mailbox::parse(&address(name, domain)).ok()).collect()
}

/// Returns an ASCII address in `domain` from the mail that waits for it.
pub fn waiting_recipient(queue: &Queue, domain: &str) -> Option<Mailbox> {
    let message = queue.message(queue.backlog().of(domain)?.sample?)?;
    let mut waiting =
        message.pending().map(|number| &message.envelope.recipients[usize::from(number)].address);
    waiting.find(|to| to.domain() == domain && to.is_ascii()).cloned()
}

/// Deletes the last results of a domain that loses its owner.
pub fn forget(tx: &mut Transaction<'_>, domain: &str) {
    for key in [key(domain).as_str(), alarm_key(domain).as_str()] {
        tx.write(key, None, None);
    }
}

/// Lists the names whose server refused or rejected at the last attempt.
pub fn alarmed(queue: &Queue) -> impl Iterator<Item = &str> {
    queue.records().range(ALARMS, None).map(|(key, _)| &key[ALARMS.len()..])
}

/// True if [`alarmed`] lists `name`.
pub fn has_alarm(queue: &Queue, name: &str) -> bool {
    queue.records().get(alarm_key(name).as_str()).is_some()
}

/// True if the server of `domain` refused us altogether at the last attempt.
pub fn is_refused(view: &View<'_>, domain: &str) -> bool {
    let watch = Watch::of(view.queue(), domain).filter(|watch| has_alarm(view.queue(), watch.name));
    watch
        .and_then(|watch| watch.last_results(view).ok())
        .is_some_and(|it| it.outcome == Some(Outcome::Refused))
}

/// Asks the leader to try a domain's waiting mail now.
pub fn request_retry(tx: &mut Transaction<'_>, domain: &str) {
    tx.write(&format!("{RETRIES}{domain}"), Some(b"{}".to_vec()), Some(RETRY_TTL_MS));
}

/// Lists the domains of the recent requests for a retry, each with its log entry.
pub fn retry_requests(queue: &Queue) -> impl Iterator<Item = (&str, LogIndex)> {
    queue.records().range(RETRIES, None).map(|(key, record)| (&key[RETRIES.len()..], record.changed_by))
}

/// Returns a reply as one short line without local parts, because these show who writes to whom.
pub fn without_addresses(reply: &str) -> String {
    let mut kept = String::new();
    for c in reply.chars().take(REPLY_CHARS_MAX) {
        if c == '@' {
            kept.truncate(kept.rfind([' ', '<']).map_or(0, |at| at + 1));
            kept.push('…');
        }
        kept.push(if super::input::is_unprintable(c) { ' ' } else { c });
    }
    kept
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_kept_reply_names_nobody() {
        let reply = "550 5.1.1 <ann@a.example>: unknown;\nfrom bob+x@b.example";
        assert_eq!(without_addresses(reply), "550 5.1.1 <…@a.example>: unknown; from …@b.example");
    }

    #[test]
    fn an_unknown_address_does_not_hide_a_broken_content_filter() {
        let mut last_results = LastResults::default();
        for (outcome, reply, shown) in [
            (Outcome::RejectedContent, "554 5.3.0 Filter failed", "554"),
            (Outcome::Rejected, "550 5.1.1 User unknown", "554"),
            (Outcome::Rejected, "550 5.7.1 Relay access denied", "550"),
        ] {
            last_results.add(Observation { outcome, reply, recipient: None }, Timestamp(1), 1);
            assert!(last_results.reply.starts_with(shown), "{reply}");
        }
    }

    #[test]
    fn the_latest_recipients_of_deliveries_are_remembered() {
        use Outcome::{Delivered, Refused, Rejected};
        let mut last_results = LastResults::default();
        let results = [Delivered, Delivered, Delivered, Delivered, Delivered, Rejected, Refused];
        for (outcome, local) in results.into_iter().zip(["a", "b", "a", "c", "d", "e", "f"]) {
            let to = Mailbox::parse(&format!("{local}@x.example")).unwrap();
            last_results.add(Observation { outcome, reply: "", recipient: Some(&to) }, Timestamp(1), 1);
        }
        assert_eq!(last_results.taken, ["d@x.example", "c@x.example", "a@x.example"]);
        assert_eq!(last_results.rejections, 1);
    }
}
