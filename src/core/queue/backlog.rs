//! Pure. Counts the pending recipients of each domain, so that nobody must scan the queue for them.
//!
//! [Rejected](super::rejections) recipients are left out, because they wait for a person.
//!
//! Each node derives the counts from its messages. No command reads them. The checkpoints of a
//! long queue store them, so the order of fields is part of the format.

use std::collections::BTreeMap;

use bincode::{Decode, Encode};
use holdfast_cluster::LogIndex;

use super::message::{Message, MessageId, Recipient, RecipientState};

/// Domains that are counted by name. Recipients of further domains count only in the total.
const DOMAINS_MAX: usize = if cfg!(test) { 4 } else { 20_000 };

/// The reply code or status that begins a recipient's last reply, padded with zeros.
type Code = [u8; 8];

fn code_of(recipient: &Recipient) -> Code {
    let mut code = Code::default();
    let digits = recipient.last_reply.bytes().take_while(|byte| matches!(byte, b'0'..=b'9' | b'.'));
    code.iter_mut().zip(digits).for_each(|(slot, byte)| *slot = byte);
    code
}

/// Returns the pending recipients of `message` with their numbers: all, or the `only` one.
fn pending(message: &Message, only: Option<usize>) -> impl Iterator<Item = (usize, &Recipient)> {
    let recipients = &message.envelope.recipients;
    let numbers = only.map_or(0..recipients.len(), |only| only..only + 1);
    numbers.map(|n| (n, &recipients[n])).filter(|(n, recipient)| {
        recipient.state == RecipientState::Pending && !message.envelope.is_rejected(*n as u16)
    })
}

/// Counts of recipients by minute of arrival, in Unix time.
#[derive(Clone, Default, PartialEq, Eq, Debug, Encode, Decode)]
pub struct Arrivals(BTreeMap<u64, u32>);

impl Arrivals {
    /// Lists the ages in seconds with their counts, oldest first. An age is up to a minute too low.
    pub fn ages_s(&self, now_unix_s: u64) -> impl Iterator<Item = (u64, u32)> {
        self.0.iter().map(move |(minute, count)| (now_unix_s.saturating_sub(minute * 60 + 59), *count))
    }

    fn add(&mut self, message: &Message, number: usize) {
        *self.0.entry(message.envelope.waiting_since_unix_s(number as u16) / 60).or_default() += 1;
    }

    fn remove(&mut self, message: &Message, number: usize) {
        decrement(&mut self.0, &(message.envelope.waiting_since_unix_s(number as u16) / 60));
    }
}

/// The pending recipients of one domain.
#[derive(Default, Encode, Decode)]
pub struct DomainBacklog {
    /// Pending recipients of the domain.
    pub recipients: u64,
    /// Recipients that an operator holds by `queue hold`.
    pub on_hold: u64,
    /// Their times of arrival.
    pub arrivals: Arrivals,
    /// The message that was deferred last, or else came last. It may have left the queue.
    pub sample: Option<MessageId>,
    /// Attempted recipients by the code of their last reply.
    codes: BTreeMap<Code, u32>,
    /// The value of [`Backlog::overflowed_at`] when this domain was first counted.
    counts_after: Option<LogIndex>,
}

impl DomainBacklog {
    /// Returns the minute in which the oldest recipient arrived, in Unix seconds.
    pub fn oldest_unix_s(&self) -> Option<u64> {
        self.arrivals.0.first_key_value().map(|(minute, _)| minute * 60)
    }

    /// Returns the most frequent code among the last replies, such as `451` or `4.4.1`.
    pub fn usual_code(&self) -> Option<&str> {
        let (code, _) = self.codes.iter().max_by_key(|(_, count)| **count)?;
        Some(std::str::from_utf8(code).ok()?.trim_end_matches('\0'))
    }

    fn counts(&self, message: &Message) -> bool {
        Some(message.accepted.1) > self.counts_after
    }

    fn add(&mut self, message: &Message, (number, recipient): (usize, &Recipient)) {
        let is_on_hold = message.envelope.is_on_hold(number as u16);
        self.recipients += 1;
        self.on_hold += u64::from(is_on_hold);
        self.arrivals.add(message, number);
        if !is_on_hold && (!recipient.last_reply.is_empty() || self.codes.is_empty()) {
            self.sample = Some(message.id);
        }
        if !recipient.last_reply.is_empty() {
            *self.codes.entry(code_of(recipient)).or_default() += 1;
        }
    }

    fn remove(&mut self, message: &Message, (number, recipient): (usize, &Recipient)) {
        self.recipients -= 1;
        self.on_hold -= u64::from(message.envelope.is_on_hold(number as u16));
        self.arrivals.remove(message, number);
        if !recipient.last_reply.is_empty() {
            decrement(&mut self.codes, &code_of(recipient));
        }
    }
}

fn decrement<K: Ord>(counts: &mut BTreeMap<K, u32>, key: &K) {
    match counts.get_mut(key) {
        Some(count @ 2..) => *count -= 1,
        _ => drop(counts.remove(key)),
    }
}

/// The pending recipients of the whole queue.
#[derive(Default, Encode, Decode)]
pub struct Backlog {
    /// Pending recipients of all domains.
    pub recipients: u64,
    /// Their times of arrival.
    pub arrivals: Arrivals,
    /// A domain stays until the next checkpoint, so that steady traffic allocates nothing.
    domains: BTreeMap<Box<str>, DomainBacklog>,
    /// The newest message whose domain found no room. Domains added later ignore it and older
    /// ones, so that `remove` never takes away what `add` did not count.
    overflowed_at: Option<LogIndex>,
}

impl Backlog {
    /// Counts the pending recipients of `message`: all, or the `only` one.
    pub(super) fn add(&mut self, message: &Message, only: Option<usize>) {
        for (number, recipient) in pending(message, only) {
            self.recipients += 1;
            self.arrivals.add(message, number);
            let name = recipient.address.domain();
            let is_full = self.domains.len() >= DOMAINS_MAX;
            let domain = match self.domains.get_mut(name) {
                Some(domain) => domain,
                None if is_full => {
                    self.overflowed_at = self.overflowed_at.max(Some(message.accepted.1));
                    continue;
                }
                None => {
                    let new = DomainBacklog { counts_after: self.overflowed_at, ..DomainBacklog::default() };
                    self.domains.entry(name.into()).or_insert(new)
                }
            };
            if domain.counts(message) {
                domain.add(message, (number, recipient));
            }
        }
    }

    /// Undoes [`Backlog::add`].
    pub(super) fn remove(&mut self, message: &Message, only: Option<usize>) {
        for (number, recipient) in pending(message, only) {
            self.recipients -= 1;
            self.arrivals.remove(message, number);
            let domain = self.domains.get_mut(recipient.address.domain());
            if let Some(domain) = domain.filter(|domain| domain.counts(message)) {
                domain.remove(message, (number, recipient));
            }
        }
    }

    /// Counts the numbers that are kept, as a measure of the encoded size.
    pub(super) fn size(&self) -> usize {
        self.domains.values().map(|domain| 10 + domain.arrivals.0.len() + domain.codes.len()).sum()
    }

    /// Forgets the domains for which nothing waits.
    pub(super) fn drop_empty_domains(&mut self) {
        self.domains.retain(|_, domain| domain.recipients > 0);
    }

    /// Returns the backlog of a domain, if mail waits for it.
    pub fn of(&self, domain: &str) -> Option<&DomainBacklog> {
        self.domains.get(domain).filter(|domain| domain.recipients > 0)
    }

    /// Returns the number of a domain's pending recipients; `None` if some may be uncounted.
    pub fn exact_count(&self, domain: &str) -> Option<u64> {
        self.overflowed_at.is_none().then(|| self.of(domain).map_or(0, |domain| domain.recipients))
    }

    /// Lists the domains for which mail waits, by name.
    pub fn domains(&self) -> impl Iterator<Item = (&str, &DomainBacklog)> {
        self.domains
            .iter()
            .filter(|(_, domain)| domain.recipients > 0)
            .map(|(name, domain)| (&**name, domain))
    }

    /// Lists up to `max` domains with the most pending recipients, largest first.
    pub fn largest(&self, max: usize) -> Vec<(&str, &DomainBacklog)> {
        let mut domains: Vec<_> = self.domains().collect();
        domains.sort_by_key(|(_, domain)| std::cmp::Reverse(domain.recipients));
        domains.truncate(max);
        domains
    }

    /// Asserts that the counts are those of `messages`, the whole queue.
    #[cfg(any(test, feature = "sim"))]
    pub(super) fn check(&self, messages: &[Message]) {
        let mut recounted: BTreeMap<&str, DomainBacklog> = BTreeMap::new();
        let mut arrivals = Arrivals::default();
        for message in messages {
            for (number, recipient) in pending(message, None) {
                arrivals.add(message, number);
                let name = recipient.address.domain();
                if self.domains.get(name).is_some_and(|domain| domain.counts(message)) {
                    recounted.entry(name).or_default().add(message, (number, recipient))
                } else {
                    assert!(Some(message.accepted.1) <= self.overflowed_at, "{name} is missing")
                }
            }
        }
        assert_eq!(self.arrivals, arrivals);
        let figures = |it: &DomainBacklog| (it.recipients, it.on_hold, it.arrivals.clone(), it.codes.clone());
        assert_eq!(
            Vec::from_iter(self.domains().map(|(name, domain)| (name, figures(domain)))),
            Vec::from_iter(recounted.iter().map(|(name, domain)| (*name, figures(domain))))
        );
        assert_eq!(
            self.recipients,
            messages.iter().map(|message| pending(message, None).count() as u64).sum::<u64>()
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::queue::message::{Envelope, Extensions};
    use crate::smtp::address::{Mailbox, ReversePath};

    fn message(index: u64, domain: u64, reply: &str) -> Message {
        let address = Mailbox::parse_international(&format!("inbox@d{domain}.example")).unwrap();
        let envelope = Envelope {
            sender: ReversePath(None),
            recipients: vec![Recipient { last_reply: reply.into(), ..Recipient::new(address, false) }],
            eight_bit: false,
            arrival_unix_s: index * 50,
            confidential: false,
            extensions: Extensions::default(),
        };
        Message {
            id: MessageId(index.into()),
            envelope,
            size: 1,
            accepted: (1, LogIndex(index)),
            bodies: vec![],
        }
    }

    #[test]
    fn the_oldest_arrival_and_the_usual_code_follow_the_queue() {
        let mut backlog = Backlog::default();
        let messages =
            [message(2, 1, "4.4.1 refused"), message(3, 1, "4.4.1 silent"), message(4, 1, "451 later")];
        messages.iter().for_each(|m| backlog.add(m, None));
        let domain = backlog.of("d1.example").unwrap();
        assert_eq!(
            (domain.recipients, domain.oldest_unix_s(), domain.usual_code()),
            (3, Some(60), Some("4.4.1"))
        );
        messages[..2].iter().for_each(|m| backlog.remove(m, None));
        let domain = backlog.of("d1.example").unwrap();
        assert_eq!(
            (domain.recipients, domain.oldest_unix_s(), domain.usual_code()),
            (1, Some(180), Some("451"))
        );
    }

    #[test]
    fn counts_stay_consistent_with_more_domains_than_fit() {
        let mut backlog = Backlog::default();
        let mut queued = Vec::new();
        for index in 1..2000_u64 {
            let random = u64::from(crc32fast::hash(&index.to_le_bytes()));
            let new = message(index, random % 9, ["", "451 later"][random as usize % 2]);
            backlog.add(&new, None);
            queued.push(new);
            if queued.len() > 7 {
                let old = queued.swap_remove(random as usize % 8);
                backlog.remove(&old, None);
            }
            if index % 3 == 0 {
                backlog.drop_empty_domains();
            }
            backlog.check(&queued);
            assert!(backlog.domains.len() <= DOMAINS_MAX);
        }
        assert!(backlog.overflowed_at.is_some());
    }
}
