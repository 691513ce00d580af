//! Pure. The rejected or the bouncing recipients of one store, by domain, derived from its rows.
//!
//! Customers' outgoing mail is listed under `*`, because the recipient's domain has no say in it.

use std::collections::BTreeMap;

use super::message::{Envelope, Message};
use super::quarantine::act::ItemId;
use super::quarantine::index::{Usage, charge};

/// The rejected recipients of one domain.
#[derive(Default, PartialEq, Eq, Debug)]
pub struct DomainRejections {
    /// Each recipient, with the Unix time from which it has waited.
    items: BTreeMap<ItemId, u64>,
    /// The sum of [`charge`] over their messages.
    bytes: u64,
}

impl DomainRejections {
    /// Returns their number and size.
    pub fn usage(&self) -> Usage {
        Usage { items: self.items.len() as u64, bytes: self.bytes }
    }

    /// Returns the Unix time from which `item` has waited.
    pub fn since_unix_s(&self, item: ItemId) -> Option<u64> {
        self.items.get(&item).copied()
    }

    /// Lists them, oldest first.
    pub fn items(&self) -> impl Iterator<Item = ItemId> {
        self.items.keys().copied()
    }
}

/// The index.
#[derive(Default, PartialEq, Eq, Debug)]
pub struct RejectedIndex {
    domains: BTreeMap<String, DomainRejections>,
    total: Usage,
}

/// Sorts `numbers` of `message` by domain. With `only`, other domains' lists are empty.
fn by_domain(
    message: &Message,
    numbers: impl Iterator<Item = u16>,
    only: Option<usize>,
) -> BTreeMap<&str, Vec<u16>> {
    let mut all = BTreeMap::<_, Vec<u16>>::new();
    for number in numbers {
        let is_wanted = only.is_none_or(|only| only == usize::from(number));
        all.entry(name_of(&message.envelope, number)).or_default().extend(is_wanted.then_some(number));
    }
    all
}

/// Returns the name under which a recipient is listed.
pub fn name_of(envelope: &Envelope, recipient: u16) -> &str {
    match envelope.outgoing() {
        Some(_) => "*",
        None => envelope.recipients[usize::from(recipient)].address.domain(),
    }
}

/// The indexes of the recipients that are kept after a failure.
#[derive(Default, PartialEq, Eq, Debug)]
pub(crate) struct Failures {
    pub(crate) rejected: RejectedIndex,
    pub(crate) bouncing: RejectedIndex,
    /// Messages that nothing but a bounce keeps.
    pub(crate) only_bouncing: u64,
}

impl Failures {
    /// Lists the recipients of `message`: all, or the `only` one.
    pub(super) fn add(&mut self, message: &Message, only: Option<usize>) {
        if !message.envelope.extensions.tagged.rejections.is_empty() {
            self.rejected.add(message, by_domain(message, message.rejected(), only));
            self.bouncing.add(message, by_domain(message, message.bouncing(), only));
            self.only_bouncing += u64::from(message.is_set_aside() && !message.has_quarantined());
        }
    }

    /// Undoes [`Failures::add`].
    pub(super) fn remove(&mut self, message: &Message, only: Option<usize>) {
        if !message.envelope.extensions.tagged.rejections.is_empty() {
            self.rejected.remove(message, by_domain(message, message.rejected(), only));
            self.bouncing.remove(message, by_domain(message, message.bouncing(), only));
            self.only_bouncing -= u64::from(message.is_set_aside() && !message.has_quarantined());
        }
    }

    /// Returns the number and size of both kinds: those of one domain, or all.
    pub(super) fn usage(&self, domain: Option<&str>) -> Usage {
        self.rejected.usage(domain) + self.bouncing.usage(domain)
    }

    /// Asserts that these are the indexes of `messages`, the whole store.
    #[cfg(any(test, feature = "sim"))]
    pub(super) fn check(&self, messages: &[Message]) {
        let mut rebuilt = Failures::default();
        messages.iter().for_each(|message| rebuilt.add(message, None));
        assert_eq!(*self, rebuilt);
    }
}

impl RejectedIndex {
    fn add(&mut self, message: &Message, recipients: BTreeMap<&str, Vec<u16>>) {
        let bytes = charge(message.size, message.envelope.recipients.len());
        for (name, numbers) in recipients {
            let domain = self.domains.entry(name.into()).or_default();
            domain.bytes += bytes;
            self.total = self.total + Usage { items: numbers.len() as u64, bytes };
            for recipient in numbers {
                let since = message.envelope.waiting_since_unix_s(recipient);
                domain.items.insert(ItemId { message: message.id, recipient }, since);
            }
        }
    }

    fn remove(&mut self, message: &Message, recipients: BTreeMap<&str, Vec<u16>>) {
        let bytes = charge(message.size, message.envelope.recipients.len());
        for (name, numbers) in recipients {
            let Some(domain) = self.domains.get_mut(name) else { continue };
            domain.bytes -= bytes;
            self.total.bytes -= bytes;
            self.total.items -= numbers.len() as u64;
            for recipient in numbers {
                domain.items.remove(&ItemId { message: message.id, recipient });
            }
            if domain.items.is_empty() {
                self.domains.remove(name);
            }
        }
    }

    /// Returns the rejected recipients of a domain, if it has any.
    pub fn of(&self, domain: &str) -> Option<&DomainRejections> {
        self.domains.get(domain)
    }

    /// Lists the domains that have any, by name.
    pub fn domains(&self) -> impl Iterator<Item = (&str, &DomainRejections)> {
        self.domains.iter().map(|(name, it)| (name.as_str(), it))
    }

    /// Returns the number and size of one domain's, or of all.
    pub fn usage(&self, domain: Option<&str>) -> Usage {
        domain.map_or(self.total, |name| self.of(name).map(DomainRejections::usage).unwrap_or_default())
    }
}
