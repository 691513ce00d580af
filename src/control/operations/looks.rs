//! Journals which operator was shown which customer. It needs no quorum, and so holds in an outage.
//!
//! It reads the answer itself for customers' domains and ids, so no new command can be forgotten.
//!
//! A read is noted at most once an hour for each operator, command and customer. The customer's
//! evidence lists it, and a log archive keeps it. Nothing is noted while the trace journal is off.
//!
//! Access to machines and keys is neither recorded nor stopped by `[admin] us_persons_only`:
//!
//! | whoever has | can read |
//! | --- | --- |
//! | root on a node | all mail, even if encrypted at rest; all settings; the trace data |
//! | the mail log or standard error | addresses and domains |
//! | root on a log archive, or its database | 30 days of logs; with a superuser's key, all |
//! | a backup and its key | all customers, people, mailboxes, and passwords of directories |
//! | `ca.key` | all that an admin can, under any name and with the mark |

use std::collections::BTreeSet;

use holdfast_base::clock;
use holdfast_base::sync::lock;
use holdfast_base::tls::operator::Operator;
use holdfast_events::trace::look::Look;
use holdfast_tenancy::customer::Customer;
use holdfast_tenancy::domain::Owner;
use holdfast_tenancy::{CustomerId, View};

use super::context::Operations;

/// Most remembered words of one answer, and reads of one hour. Beyond them some are repeated.
const KNOWN_MAX: usize = 200_000;

/// The reader of one answer.
pub struct Watcher<'a> {
    operations: &'a Operations,
    look: Look,
    known: BTreeSet<String>,
}

impl Operations {
    /// True if a customer is restricted to US persons.
    pub fn has_restricted_customer(&self) -> bool {
        let queue = lock(&self.queue);
        let [open, all] =
            [false, true].map(|it| View::new(&queue, clock::wall()).names(&Customer::index(None, it)).len());
        open < all
    }

    /// Returns the reader of an answer to `operator`.
    pub fn watch(&self, operator: &Operator, command: &str) -> Watcher<'_> {
        let Operator { name, role, us_person, .. } = operator;
        let look = Look {
            operator: name.clone(),
            role: role.to_string(),
            us_person: *us_person,
            command: command.into(),
            customer: None,
        };
        Watcher { operations: self, look, known: BTreeSet::new() }
    }
}

impl Watcher<'_> {
    /// Journals the read, and the customers that `text` names, before it is sent.
    pub fn read(&mut self, text: &str) {
        if self.known.insert(String::new()) {
            self.note(None);
        }
        if !Owner::exists(&lock(&self.operations.queue)) {
            return;
        }
        for word in text
            .split(|c: char| !c.is_ascii_alphanumeric() && c != '.' && c != '-')
            .map(|it| it.trim_matches('.'))
        {
            let id = CustomerId::parse(word);
            if id.is_none() && !word.contains('.') || self.known.contains(word) {
                continue;
            }
            if self.known.len() < KNOWN_MAX {
                self.known.insert(word.into());
            }
            let customer = {
                let queue = lock(&self.operations.queue);
                let view = View::new(&queue, clock::wall());
                match id {
                    Some(id) => Customer::load(&view, &id).ok().flatten().map(|it| it.id),
                    None => view
                        .peek(&Owner::key(&word.to_ascii_lowercase()))
                        .ok()
                        .flatten()
                        .map(|it| it.customer),
                }
            };
            customer.inspect(|id| self.note(Some(id.to_string())));
        }
    }

    /// Journals a read once an hour, so that polling displaces no mail.
    fn note(&self, customer: Option<String>) {
        let look = Look { customer, ..self.look.clone() };
        let hour = clock::unix_s() / 3600;
        let mut noted = lock(&self.operations.looks);
        if noted.0 != hour || noted.1.len() >= KNOWN_MAX {
            *noted = (hour, BTreeSet::new());
        }
        if noted.1.insert(look.clone()) {
            self.operations.journal.note_look(&look);
        }
    }
}
