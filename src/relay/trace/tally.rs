//! Pure. One node's counts of customers' mail, until the primary's leader has replicated them.
//!
//! The node offers a part again and again, until the leader names its serial as stored. The leader
//! stores the serial with the counts, so a part counts once whichever leader dies.

use std::collections::BTreeMap;

use holdfast_core::queue::quarantine::Class;
use serde::{Deserialize, Serialize};

use crate::mail_event::{Address, FilterResult, MailEvent, Status};
use crate::tenancy::counts::{Counts, DomainTally, HOUR_S, Measure};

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
    offer: Option<Offer>,
    /// The last name that was offered. Domains take turns.
    last: String,
    /// Holds the name that is looked up, so that counting allocates nothing.
    name: String,
}

impl Tally {
    /// Returns the offer, unless nothing waits. `stored` are the serials of stored offers.
    pub fn offer(&mut self, stored: &[u64], new_serial: u64) -> Option<Offer> {
        self.offer.take_if(|offer| stored.contains(&offer.serial));
        if self.offer.is_none() && !self.domains.is_empty() {
            let names =
                self.domains.range(self.last.clone()..).chain(self.domains.range(..self.last.clone()));
            let mut domains = Vec::new();
            for name in Vec::from_iter(names.take(OFFERED_MAX).map(|(name, _)| name.clone())) {
                let (customer, domain) = name.split_once('/').unwrap_or_default();
                domains
                    .extend(self.domains.remove(&name).map(|tally| (customer.into(), domain.into(), tally)));
                self.last = name + "\0";
            }
            self.offer = Some(Offer { serial: new_serial, domains });
        }
        self.offer.clone()
    }

    fn of(&mut self, customer: &str, domain: &str) -> Option<&mut DomainTally> {
        self.name.clear();
        self.name.extend([customer, "/", domain]);
        if self.domains.len() < DOMAINS_MAX && !self.domains.contains_key(&self.name) {
            self.domains.insert(self.name.clone(), DomainTally::default());
        }
        self.domains.get_mut(&self.name)
    }

    fn hour_of(&mut self, customer: &str, domain: &str, unix_ms: u64) -> Option<&mut Counts> {
        let (hours, hour) = (&mut self.of(customer, domain)?.hours, unix_ms / 1000 / HOUR_S);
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

    #[test]
    fn an_offer_stands_until_it_is_stored_and_domains_take_turns() {
        let mut tally = Tally::default();
        let count = |tally: &mut Tally, n: usize| {
            tally.hour_of("c", &format!("{n:02}"), 0).unwrap().add(Measure::Sent, 1)
        };
        (0..OFFERED_MAX + 1).for_each(|n| count(&mut tally, n));
        let first = tally.offer(&[], 1).unwrap();
        count(&mut tally, 0);
        assert_eq!(tally.offer(&[9], 2), Some(first));
        let second = tally.offer(&[1], 3).unwrap();
        assert_eq!(Vec::from_iter(second.domains.iter().map(|it| &*it.1)), ["25", "00"]);
        assert_eq!(tally.offer(&[3], 4), None);
    }
}
