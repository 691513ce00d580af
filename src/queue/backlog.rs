//! Pure. Counts the pending recipients of each domain, so that nobody must scan the queue for them.
//!
//! Each node derives the counts from its messages. They are not stored, and no command reads them.

use std::collections::BTreeMap;

use holdfast_cluster::LogIndex;

use super::message::{Message, Recipient, RecipientState};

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

/// The pending recipients of one domain.
#[derive(Default)]
pub(crate) struct DomainBacklog {
    pub(crate) recipients: u64,
    /// Recipients by minute of arrival, in Unix time.
    arrivals: BTreeMap<u64, u32>,
    /// Attempted recipients by the code of their last reply.
    codes: BTreeMap<Code, u32>,
    /// The value of [`Backlog::overflowed_at`] when this domain was first counted.
    counts_after: Option<LogIndex>,
}

impl DomainBacklog {
    /// Returns the minute in which the oldest recipient arrived, in Unix seconds.
    pub(crate) fn oldest_unix_s(&self) -> Option<u64> {
        self.arrivals.first_key_value().map(|(minute, _)| minute * 60)
    }

    /// Returns the most frequent code among the last replies, such as `451` or `4.4.1`.
    pub(crate) fn usual_code(&self) -> Option<&str> {
        let (code, _) = self.codes.iter().max_by_key(|(_, count)| **count)?;
        Some(std::str::from_utf8(code).ok()?.trim_end_matches('\0'))
    }

    fn counts(&self, message: &Message) -> bool {
        Some(message.accepted.1) > self.counts_after
    }

    fn add(&mut self, message: &Message, recipient: &Recipient) {
        self.recipients += 1;
        *self.arrivals.entry(message.envelope.arrival_unix_s / 60).or_default() += 1;
        if !recipient.last_reply.is_empty() {
            *self.codes.entry(code_of(recipient)).or_default() += 1;
        }
    }

    fn remove(&mut self, message: &Message, recipient: &Recipient) {
        self.recipients -= 1;
        decrement(&mut self.arrivals, &(message.envelope.arrival_unix_s / 60));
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
#[derive(Default)]
pub(crate) struct Backlog {
    pub(crate) recipients: u64,
    /// A domain stays until the next checkpoint, so that steady traffic allocates nothing.
    domains: BTreeMap<Box<str>, DomainBacklog>,
    /// The newest message whose domain found no room. Domains added later ignore it and older
    /// ones, so that `remove` never takes away what `add` did not count.
    overflowed_at: Option<LogIndex>,
}

impl Backlog {
    /// Counts those of `recipients` that are pending.
    pub(super) fn add(&mut self, message: &Message, recipients: &[Recipient]) {
        for recipient in recipients.iter().filter(|recipient| recipient.state == RecipientState::Pending) {
            self.recipients += 1;
            let (name, is_full) = (recipient.address.domain(), self.domains.len() >= DOMAINS_MAX);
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
                domain.add(message, recipient);
            }
        }
    }

    /// Undoes [`Backlog::add`].
    pub(super) fn remove(&mut self, message: &Message, recipients: &[Recipient]) {
        for recipient in recipients.iter().filter(|recipient| recipient.state == RecipientState::Pending) {
            self.recipients -= 1;
            let domain = self.domains.get_mut(recipient.address.domain());
            if let Some(domain) = domain.filter(|domain| domain.counts(message)) {
                domain.remove(message, recipient);
            }
        }
    }

    /// Forgets the domains for which nothing waits.
    pub(super) fn drop_empty_domains(&mut self) {
        self.domains.retain(|_, domain| domain.recipients > 0);
    }

    /// Returns the backlog of a domain, if mail waits for it.
    pub(crate) fn of(&self, domain: &str) -> Option<&DomainBacklog> {
        self.domains.get(domain).filter(|domain| domain.recipients > 0)
    }

    /// Returns the number of a domain's pending recipients; `None` if some may be uncounted.
    pub(crate) fn exact_count(&self, domain: &str) -> Option<u64> {
        self.overflowed_at.is_none().then(|| self.of(domain).map_or(0, |domain| domain.recipients))
    }

    /// Lists the domains for which mail waits, by name.
    pub(crate) fn domains(&self) -> impl Iterator<Item = (&str, &DomainBacklog)> {
        self.domains
            .iter()
            .filter(|(_, domain)| domain.recipients > 0)
            .map(|(name, domain)| (&**name, domain))
    }

    /// Asserts that the counts are those of `messages`, the whole queue.
    #[cfg(test)]
    pub(super) fn check(&self, messages: &[Message]) {
        let mut recounted: BTreeMap<&str, DomainBacklog> = BTreeMap::new();
        for message in messages {
            for recipient in message.pending().map(|n| &message.envelope.recipients[n as usize]) {
                let name = recipient.address.domain();
                match self.domains.get(name).is_some_and(|domain| domain.counts(message)) {
                    true => recounted.entry(name).or_default().add(message, recipient),
                    false => assert!(Some(message.accepted.1) <= self.overflowed_at, "{name} is missing"),
                }
            }
        }
        let figures =
            |domain: &DomainBacklog| (domain.recipients, domain.arrivals.clone(), domain.codes.clone());
        assert_eq!(
            Vec::from_iter(self.domains().map(|(name, domain)| (name, figures(domain)))),
            Vec::from_iter(recounted.iter().map(|(name, domain)| (*name, figures(domain))))
        );
        assert_eq!(
            self.recipients,
            messages.iter().map(|message| message.pending().count() as u64).sum::<u64>()
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::queue::message::{Envelope, Extensions, MessageId};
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
        messages.iter().for_each(|m| backlog.add(m, &m.envelope.recipients));
        let domain = backlog.of("d1.example").unwrap();
        assert_eq!(
            (domain.recipients, domain.oldest_unix_s(), domain.usual_code()),
            (3, Some(60), Some("4.4.1"))
        );
        messages[..2].iter().for_each(|m| backlog.remove(m, &m.envelope.recipients));
        let domain = backlog.of("d1.example").unwrap();
        assert_eq!(
            (domain.recipients, domain.oldest_unix_s(), domain.usual_code()),
            (1, Some(180), Some("451"))
        );
    }

    #[test]
    fn counts_stay_consistent_with_more_domains_than_fit() {
        let (mut backlog, mut queued) = (Backlog::default(), Vec::new());
        for index in 1..2000_u64 {
            let random = u64::from(crc32fast::hash(&index.to_le_bytes()));
            let new = message(index, random % 9, ["", "451 later"][random as usize % 2]);
            backlog.add(&new, &new.envelope.recipients);
            queued.push(new);
            if queued.len() > 7 {
                let old = queued.swap_remove(random as usize % 8);
                backlog.remove(&old, &old.envelope.recipients);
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
