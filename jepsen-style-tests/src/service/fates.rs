//! Checks what became of each of the customers' messages.

use std::collections::{BTreeMap, BTreeSet};

use super::Finding;
use super::traffic::{KINDS, Kind, Letter};
use crate::checkers::history::{Taken, Window};

/// The ends of the messages.
#[derive(Default)]
pub(super) struct Fates {
    /// The delivered copies of each name.
    pub(super) copies: BTreeMap<String, Vec<String>>,
    /// The names whose senders got a bounce.
    reported: BTreeSet<String>,
    /// Queue ids that a quarantine lists, and those recovered from it.
    listed: BTreeSet<String>,
    recovered: BTreeSet<String>,
}

impl Fates {
    pub(super) fn new(taken: Vec<Taken>, listed: BTreeSet<String>, recovered: BTreeSet<String>) -> Fates {
        let mut fates = Fates { listed, recovered, ..Fates::default() };
        for Taken { recipient, octets, .. } in taken {
            let text = String::from_utf8_lossy(&octets);
            match text.split_once("canary-").and_then(|it| it.1.split_once("-line")) {
                Some((name, _)) if ["ann", "a.lee", "full"].contains(&&*recipient) => {
                    fates.copies.entry(name.into()).or_default().push(text.to_string())
                }
                _ if text.contains("Action: failed") => drop(fates.reported.insert(recipient)),
                _ => {}
            }
        }
        fates
    }

    /// True if an acknowledged message has the end of its kind.
    fn is_right(&self, letter: &Letter, id: &str) -> bool {
        let copies = self.copies.get(&letter.name);
        let has = |text: &str| copies.is_some_and(|all| all.iter().all(|it| it.contains(text)));
        match letter.kind {
            Kind::Synced | Kind::Restricted => copies.is_some(),
            Kind::Bouncing => self.reported.contains(&letter.name),
            Kind::Rejected => copies.is_some() && !self.reported.contains(&letter.name),
            Kind::Outgoing => has("d=acme.example"),
            Kind::Clean => has("X-Holdfast-Filter: clean") && has("dmarc=pass"),
            Kind::Suspicious if self.recovered.contains(id) => has("X-Holdfast-Filter: recovered"),
            Kind::Suspicious => self.listed.contains(id) && copies.is_none(),
            Kind::Spam => false,
        }
    }

    pub(super) fn check(&self, letters: &[Letter], faults: &[Window]) -> Vec<Finding> {
        let unless = |text: String, is: &dyn Fn(&Letter) -> bool| {
            Finding::unless(text, letters.iter().filter(|it| is(it)).map(Letter::label))
        };
        let copies = |it: &Letter| self.copies.get(&it.name).map_or(0, Vec::len);
        let mut findings = Vec::new();
        for (kind, ..) in KINDS {
            let (code, end) = match kind {
                Kind::Synced => (250, "for a directory's people were delivered"),
                Kind::Bouncing => (250, "that the customer's server refused were reported"),
                Kind::Rejected => {
                    (250, "for a mailbox that was full at times were delivered, and not bounced")
                }
                Kind::Outgoing => (250, "from a customer were signed and delivered"),
                Kind::Clean => (250, "were checked, scanned and delivered"),
                Kind::Suspicious => (250, "are listed in the quarantine, or were recovered"),
                Kind::Spam => (550, "were refused as spam"),
                Kind::Restricted => (250, "for a restricted customer were delivered"),
            };
            let count = letters.iter().filter(|it| (it.kind, it.code) == (kind, code)).count();
            let found = unless(format!("{count} messages {end}"), &|it| {
                it.kind == kind && it.id().is_some_and(|id| !self.is_right(it, id))
            });
            findings.push(Finding { holds: found.holds && count > 0, ..found });
        }
        let repeated = letters.iter().filter(|it| copies(it) > 1).count();
        findings.extend([
            unless("only spam was refused for good".into(), &|it| it.code >= 500 && it.kind != Kind::Spam),
            unless("nothing refused was delivered".into(), &|it| {
                it.code != 250 && !it.is_uncertain() && copies(it) > 0
            }),
            // A release or a new attempt comes just before a fault, whenever its message arrived.
            unless(format!("only a fault made a message come twice ({repeated} did)"), &|it| {
                copies(it) > 1
                    && !matches!(it.kind, Kind::Suspicious | Kind::Rejected)
                    && !faults.iter().any(|fault| it.was_struck(fault))
            }),
        ]);
        findings
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_message_without_an_end_is_named_whatever_its_kind() {
        for (kind, customer, _) in KINDS {
            let name = "gone".into();
            let reply = "queued as ID".into();
            let letter = Letter {
                name,
                kind,
                customer,
                node: 1,
                has_tls: true,
                at: 0,
                code: 250,
                reply,
                was_sent_whole: true,
            };
            assert!(
                Fates::default().check(&[letter], &[]).iter().any(|it| !it.holds && it.text.contains("gone"))
            );
        }
    }
}
