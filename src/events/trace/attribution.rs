//! Pure. Gives the records of a batch their owners, and counts customers' mail on the way.
//!
//! It runs on the journal's thread, so no session waits for it.

use std::collections::BTreeMap;

use super::newest::Newest;
use super::tally::Tally;
use crate::mail_event::{Kind, MailEvent, Owners, Record};

/// Knows who owns a domain.
pub trait Ownership: Send {
    /// Marks the beginning of a batch. Returns false if no domain has an owner.
    fn begin_batch(&mut self) -> bool;

    /// Returns the customer who has owned `domain` since before the batch's first line.
    fn owner(&self, domain: &str) -> Option<String>;

    /// True once no earlier version can run here again. It would leave saved counts to be counted twice.
    fn may_save_counts(&self) -> bool;
}

/// Returns `records` with the owners of their recipients, and their bounds.
pub(super) fn attribute(records: &str, ownership: &dyn Ownership, tally: &mut Tally) -> (String, Newest) {
    let mut newest = Newest::default();
    let mut out = String::with_capacity(records.len() * 9 / 8);
    let mut known = BTreeMap::new();
    // The `Connection` of a transaction precedes its attempts.
    let mut encrypted = None;
    for (record, text) in Record::all(records) {
        out.push_str(text);
        let is_read =
            record.kind().names_recipients() || matches!(record.kind(), Kind::Connection | Kind::Notice);
        let event = is_read.then(|| record.event()).flatten();
        newest.note(&record, event.as_ref());
        if let Some(MailEvent::Connection { id, tls }) = event {
            encrypted = tls.map(|_| (id, record.unix_ms));
        }
        let Some(event) = event.filter(|_| record.kind().names_recipients()) else { continue };
        if let Some((customer, sender)) = record.owners.sender() {
            tally.count_outgoing(customer, sender, record.unix_ms, &event);
            continue;
        }
        let domains = || event.recipients().iter().map(|to| to.domain.unwrap_or_default());
        for domain in domains() {
            known.entry(domain).or_insert_with(|| ownership.owner(domain).unwrap_or_default());
        }
        let mut owners = Vec::from_iter(record.owners.of_recipients());
        if owners.is_empty() {
            owners.extend(domains().map(|domain| known[domain].as_str()));
            Owners::write(&owners, &mut out);
        }
        let is_encrypted = encrypted.is_some() && encrypted == event.message().map(|id| (id, record.unix_ms));
        for (owner, recipient) in owners.iter().zip(event.recipients()).filter(|(owner, _)| !owner.is_empty())
        {
            tally.count_incoming(owner, *recipient, record.unix_ms, &event, is_encrypted);
        }
    }
    (out, newest)
}
