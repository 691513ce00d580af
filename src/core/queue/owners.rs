//! Pure. The customer for whom a recipient was accepted. No other gets its mail.

use serde::Deserialize;

use super::changes::Change;
use super::message::Envelope;
use super::record_change::RecordWrite;
use super::state::Queue;
use super::tagged::Tag;

/// The beginning of the keys of the records that name a domain's owner.
pub(super) const OWNERS: &str = "owner/";

/// The tag of an envelope's `owners`.
const OWNERS_TAG: Tag = Tag(1006);

#[derive(Deserialize)]
struct OwnerRecord<'a> {
    customer: &'a str,
}

impl Envelope {
    /// Returns the customer for whom recipient `number` was accepted.
    pub fn owner_of(&self, number: u16) -> Option<&str> {
        let domain = self.recipients.get(usize::from(number))?.address.domain();
        self.extensions.tagged.owners.get(domain).map(String::as_str)
    }
}

impl Queue {
    fn owner_of(&self, domain: &str) -> Option<&str> {
        let record = self.records().get(&[OWNERS, domain].concat())?;
        serde_json::from_slice::<OwnerRecord<'_>>(&record.value).ok().map(|it| it.customer)
    }

    /// Returns the present owner of `domain`, if all members can store it in an envelope.
    pub fn owner_to_note(&self, domain: &str) -> Option<&str> {
        (self.records().bytes() > 0 && self.tags().contains(&OWNERS_TAG)).then(|| self.owner_of(domain))?
    }

    /// Notes the present owners that a new envelope lacks. Outgoing mail has none: it goes to the MX.
    pub fn note_owners(&self, envelope: &mut Envelope) {
        if envelope.outgoing().is_some() {
            return;
        }
        let owners = &mut envelope.extensions.tagged.owners;
        for domain in envelope.recipients.iter().map(|it| it.address.domain()) {
            if !owners.contains_key(domain) {
                owners.extend(self.owner_to_note(domain).map(|owner| (domain.into(), owner.into())));
            }
        }
    }

    /// True if `domain` belongs to another customer than when the mail was accepted.
    pub fn has_other_owner(&self, envelope: &Envelope, domain: &str) -> bool {
        let former = envelope.extensions.tagged.owners.get(domain);
        former.is_some_and(|former| self.owner_of(domain).is_some_and(|owner| owner != former))
    }

    /// Has the queue scanned again if `writes` change the owner of a domain whose mail may wait.
    pub(super) fn announce_owners(&mut self, writes: &[RecordWrite]) {
        let mut domains = writes.iter().filter_map(|write| write.key.strip_prefix(OWNERS));
        if domains.any(|domain| self.pending_count(domain) != Some(0)) {
            self.announce(Change::Routes(self.now()));
        }
    }
}
