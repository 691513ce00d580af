//! Pure. One node's counts of customers' mail, until the primary's leader has replicated them.
//!
//! The node offers a part again and again, until the leader names its serial as stored. The leader
//! stores the serial with the counts, so a part counts once whichever leader dies. All waiting
//! counts are divided into parts at once, and saved before the first is offered. So that holds
//! across a restart too.

use std::collections::{BTreeMap, VecDeque};

use holdfast_core::queue::quarantine::Class;
use holdfast_tenancy::counts::{Counts, DomainTally, HOUR_S, Measure};
use serde::{Deserialize, Serialize};

use crate::mail_event::{Address, FilterResult, MailEvent, Status};

/// Most domains with counts that wait. Mail of further ones is not counted.
const DOMAINS_MAX: usize = 100_000;
/// Most hours of one domain that wait, and most of its unknown addresses.
const ENTRIES_MAX: usize = 48;
/// Most domains in one offer, which becomes one log entry.
const OFFERED_MAX: usize = 25;
/// Most bytes of an unknown address's local part (RFC 5321 §4.5.3.1.1).
const LOCAL_BYTES_MAX: usize = 64;

/// Some domains' counts.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Offer {
    /// Tells it from the node's other offers.
    pub serial: u64,
    /// Customer, domain and counts.
    pub domains: Vec<(String, String, DomainTally)>,
}

impl Offer {
    /// True if the node may have further domains.
    pub fn is_full(&self) -> bool {
        self.domains.len() == OFFERED_MAX
    }
}

/// The counts that wait.
#[derive(Default)]
pub struct Tally {
    /// By customer and domain, with a slash between them.
    domains: BTreeMap<String, DomainTally>,
    /// The parts that are not known to be stored, oldest first.
    offers: VecDeque<Offer>,
    /// True if it has changed since it was saved.
    pub(super) has_changed: bool,
    /// Holds the name that is looked up, so that counting allocates nothing.
    name: String,
}

/// The saved form: the offers with their serials, and the other domains. It has no address.
type Saved<Name, Hours> = (Vec<(u64, Vec<(Name, Name, Hours)>)>, Vec<(Name, Hours)>);

impl Tally {
    /// Forgets the offers that are stored, given the last stored serial of each node.
    ///
    /// If none is left, it makes new ones from `serial` on, and returns true. These must be saved before they are offered.
    pub(super) fn advance(&mut self, stored: &[u64], serial: u64) -> bool {
        let done = self.offers.iter().rposition(|it| stored.contains(&it.serial)).map_or(0, |at| at + 1);
        self.offers.drain(..done);
        let makes_new = self.offers.is_empty() && !self.domains.is_empty();
        let all = if makes_new { std::mem::take(&mut self.domains) } else { BTreeMap::new() };
        for (at, (name, tally)) in all.into_iter().enumerate() {
            if at % OFFERED_MAX == 0 {
                self.offers.push_back(Offer { serial: serial.wrapping_add(at as u64), domains: Vec::new() });
            }
            let (customer, domain) = name.split_once('/').unwrap_or_default();
            self.offers.back_mut().expect("one was begun").domains.push((
                customer.into(),
                domain.into(),
                tally,
            ));
        }
        self.has_changed |= done > 0 || makes_new;
        makes_new
    }

    /// Returns the offer, unless nothing waits.
    pub(super) fn offer(&self) -> Option<Offer> {
        self.offers.front().cloned()
    }

    /// True if one of `domains` has received mail that may not be in the replicated counts.
    pub(super) fn has_received(&self, domains: &[String]) -> bool {
        let waiting = self.domains.iter().filter_map(|(name, it)| Some((name.split_once('/')?.1, it)));
        let offered =
            self.offers.iter().flat_map(|it| &it.domains).map(|(_, domain, it)| (domain.as_str(), it));
        waiting
            .chain(offered)
            .filter(|(domain, _)| domains.iter().any(|it| it == domain))
            .any(|(_, tally)| tally.hours.values().any(|it| it.get(Measure::Received) > 0))
    }

    /// Returns what to save if it has changed: JSON, or `None` if it is empty.
    pub(super) fn take_changes(&mut self) -> Option<Option<String>> {
        if !std::mem::take(&mut self.has_changed) {
            return None;
        }
        let offers = self.offers.iter().map(|offer| {
            (
                offer.serial,
                offer.domains.iter().map(|(customer, domain, it)| (customer, domain, &it.hours)).collect(),
            )
        });
        let saved: Saved<_, _> =
            (offers.collect(), self.domains.iter().map(|(name, it)| (name, &it.hours)).collect());
        let is_empty = self.offers.is_empty() && self.domains.is_empty();
        Some(serde_json::to_string(&saved).ok().filter(|_| !is_empty))
    }

    /// Reads what was saved.
    pub(super) fn restore(json: &str) -> Option<Tally> {
        let (offers, domains): Saved<String, _> = serde_json::from_str(json).ok()?;
        let tally = |hours| DomainTally { hours, ..DomainTally::default() };
        let offers = offers.into_iter().map(|(serial, domains)| Offer {
            serial,
            domains: domains
                .into_iter()
                .map(|(customer, domain, hours)| (customer, domain, tally(hours)))
                .collect(),
        });
        let domains = domains.into_iter().map(|(name, hours)| (name, tally(hours))).collect();
        // It is saved again, because the key may have changed.
        Some(Tally { domains, offers: offers.collect(), has_changed: true, name: String::new() })
    }

    fn of(&mut self, customer: &str, domain: &str) -> Option<&mut DomainTally> {
        self.has_changed = true;
        self.name.clear();
        self.name.extend([customer, "/", domain]);
        if self.domains.len() < DOMAINS_MAX && !self.domains.contains_key(&self.name) {
            self.domains.insert(self.name.clone(), DomainTally::default());
        }
        self.domains.get_mut(&self.name)
    }

    fn hour_of(&mut self, customer: &str, domain: &str, unix_ms: u64) -> Option<&mut Counts> {
        let hours = &mut self.of(customer, domain)?.hours;
        let hour = unix_ms / 1000 / HOUR_S;
        (hours.len() < ENTRIES_MAX || hours.contains_key(&hour)).then(|| hours.entry(hour).or_default())
    }

    /// Counts an event of mail that `customer` sends.
    pub(super) fn count_outgoing(
        &mut self,
        customer: &str,
        sender: &str,
        unix_ms: u64,
        event: &MailEvent<'_>,
    ) {
        if let MailEvent::Envelope { greeting: Some(_), recipients, .. } = event
            && let Some(counts) =
                self.hour_of(customer, Address::from(sender).domain.unwrap_or_default(), unix_ms)
        {
            counts.add(Measure::Sent, recipients.len() as u64);
        }
    }

    /// Counts an event for one recipient of `customer`. `is_encrypted` is that of an attempt's connection.
    pub(super) fn count_incoming(
        &mut self,
        customer: &str,
        recipient: Address<'_>,
        unix_ms: u64,
        event: &MailEvent<'_>,
        is_encrypted: bool,
    ) {
        let measures = match *event {
            MailEvent::Envelope { greeting: Some(greeting), .. } => {
                [Some(Measure::Received), greeting.tls.map(|_| Measure::ReceivedWithTls)]
            }
            MailEvent::Attempt { status: Status::Sent, .. } => {
                [Some(Measure::Delivered), is_encrypted.then_some(Measure::DeliveredWithTls)]
            }
            MailEvent::Attempt { status: Status::Bounced, .. } => [Some(Measure::Bounced), None],
            MailEvent::Judged { result: FilterResult { class, action, .. }, .. } => {
                let adverse = Class::parse(class).filter(|class| class.is_adverse() && *class != Class::Bulk);
                let kind =
                    adverse.map(|class| if class == Class::Virus { Measure::Viruses } else { Measure::Spam });
                [kind, (action == "quarantine").then_some(Measure::Quarantined)]
            }
            MailEvent::RefusedRecipient { reason, code, .. } => match Measure::of_refusal(reason) {
                measure if code < 500 && !measure.is_put_off() => [Some(Measure::PutOff), None],
                measure => [Some(measure), None],
            },
            _ => [None; 2],
        };
        let domain = recipient.domain.unwrap_or_default();
        for measure in measures.into_iter().flatten() {
            self.hour_of(customer, domain, unix_ms).into_iter().for_each(|counts| counts.add(measure, 1));
        }
        if measures[0] == Some(Measure::RefusedUnknown)
            && recipient.local.len() <= LOCAL_BYTES_MAX
            && let Some(DomainTally { unknown, .. }) = self.of(customer, domain)
            && let local = recipient.local.to_lowercase()
            && (unknown.len() < ENTRIES_MAX || unknown.contains_key(&local))
        {
            *unknown.entry(local).or_default() += 1;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A leader loses answers and commits, and the node restarts from what it has saved last.
    #[test]
    fn each_saved_count_is_stored_once_whenever_the_node_or_the_leader_dies() {
        for seed in 0..200u32 {
            let mut tally = Tally::default();
            let mut file = None;
            let mut serials = Vec::new();
            let mut saved = 0;
            let mut unsaved = 0;
            let mut stored = 0;
            for step in 0..400u32 {
                let random =
                    if step < 300 { crc32fast::hash(format!("{seed}/{step}").as_bytes()) } else { 7 };
                let mut saves = random % 8 == 0;
                match random % 8 {
                    1 | 2 => {
                        for domain in 0..random / 8 % 80 {
                            tally.hour_of("c", &domain.to_string(), 0).unwrap().add(Measure::Sent, 1);
                            unsaved += 1;
                        }
                    }
                    3 => (tally, unsaved) = (file.as_deref().and_then(Tally::restore).unwrap_or_default(), 0),
                    4.. => saves = tally.advance(&serials, u64::from(step) << 32),
                    0 => {}
                }
                if saves && let Some(json) = tally.take_changes() {
                    file = json;
                    saved += unsaved;
                    unsaved = 0;
                }
                if let Some(offer) = tally.offer().filter(|it| random % 8 > 5 && serials != [it.serial]) {
                    stored += offer.domains.iter().map(|it| it.2.hours[&0].get(Measure::Sent)).sum::<u64>();
                    serials = vec![offer.serial];
                }
            }
            assert_eq!((stored, unsaved), (saved, 0), "seed {seed}");
        }
    }
}
