//! Pure. Follows a notice until a server has taken it. Until then it has told nobody.
//!
//! | the notice | follows |
//! | --- | --- |
//! | a reader's server, or the webhook, has taken it | it is forgotten |
//! | it has bounced, or is overdue, for all its readers | it goes to those who are to be told now |
//! | it has bounced at an address | it goes there again after an hour |
//! | a newer one has the same topic, or two days have passed | it is forgotten |

use std::collections::{BTreeMap, BTreeSet};

use holdfast_core::smtp::address::Mailbox;
use serde::{Deserialize, Serialize};

use super::contacts::Contacts;
use super::heard::Heard;
use super::webhook::LastCall;
use crate::counts::{DAY_S, HOUR_S};
use crate::customer::Customer;
use crate::kind::Kind;
use crate::undelivered::Undelivered;
use crate::{CustomerId, Prefix, Realm, ServiceResult, Timestamp, Transaction, View, outbox};

/// Time for which a notice is followed. A lasting trouble gives a new one each day.
const FOLLOWED_S: u64 = 2 * DAY_S;

/// A notice that no server has taken yet.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Pending {
    pub(super) subject: String,
    pub(super) text: String,
    /// The link to the page of the contacts.
    pub(super) contacts_url: String,
    /// A domain whose addresses now lead to another customer.
    pub(super) lost_domain: Option<String>,
    pub(super) made_at: Timestamp,
    /// True if it counts rejected mail.
    #[serde(default)]
    pub(super) names_rejected: bool,
    /// The addresses to which it went, each with the last time.
    pub(super) sent: BTreeMap<String, Timestamp>,
}

fn prefix(customer: &CustomerId) -> Prefix<Pending> {
    Prefix::new(Kind::Notification, &format!("{customer}/"))
}

impl Pending {
    /// Lists those who are to be told now.
    pub(super) fn readers(
        &self,
        view: &View<'_>,
        customer: &Customer,
        contacts: &Contacts,
    ) -> ServiceResult<Vec<Mailbox>> {
        let mut all = contacts.whom_to_tell(view, customer)?;
        all.retain(|to| self.lost_domain.as_deref() != Some(to.domain()));
        Ok(all)
    }

    /// Writes to one reader.
    pub(super) fn write_to(
        &mut self,
        tx: &mut Transaction<'_>,
        (customer, contacts): (&Customer, &Contacts),
        to: &Mailbox,
    ) -> ServiceResult<()> {
        let Pending { subject, text, contacts_url, .. } = self;
        let role = if contacts.names(to) { "a contact" } else { "an administrator" };
        let text = format!("{text}\nYou get this as {role} of {}.\n{contacts_url}\n", customer.name);
        outbox::tell(tx, &Realm::Customer(customer.id.clone()), std::slice::from_ref(to), subject, &text)?;
        self.sent.insert(to.to_string(), tx.now());
        Undelivered::note_sending(tx, to)
    }

    /// Keeps it as the customer's notice about `topic`.
    pub(super) fn save(
        &self,
        tx: &mut Transaction<'_>,
        customer: &CustomerId,
        topic: &str,
    ) -> ServiceResult<()> {
        tx.put_until(&prefix(customer).key(topic), self, self.made_at.plus(FOLLOWED_S))
    }

    fn sent(&self) -> impl Iterator<Item = (Mailbox, Timestamp)> {
        self.sent.iter().filter_map(|(to, at)| Some((Mailbox::parse(to).ok()?, *at)))
    }

    fn is_taken(&self, view: &View<'_>, customer: &CustomerId) -> ServiceResult<bool> {
        let call = view.peek(&LastCall::key(customer))?;
        Ok(call.is_some_and(|it| it.failure.is_none() && it.at >= self.made_at)
            || self.sent().any(|(to, at)| Undelivered::has_arrived(view, &to, at)))
    }

    fn is_due(&self, view: &View<'_>, to: &Mailbox) -> bool {
        match self.sent.get(&to.to_string()) {
            None => self.sent().all(|(earlier, _)| Undelivered::is_unreached(view, &earlier)),
            Some(at) => at.plus(HOUR_S) <= view.now() && Undelivered::since(view.queue(), to, *at),
        }
    }
}

/// True if no server has taken the customer's last notice about `topic`.
pub fn is_pending(view: &View<'_>, customer: &CustomerId, topic: &str) -> ServiceResult<bool> {
    view.peek(&prefix(customer).key(topic))?.map_or(Ok(false), |it| Ok(!it.is_taken(view, customer)?))
}

/// Stops following the notice about `topic`, which is no longer true.
pub(super) fn withdraw(tx: &mut Transaction<'_>, customer: &CustomerId, topic: &str) {
    let key = prefix(customer).key(topic);
    if tx.has(&key) {
        tx.delete(&key);
    }
}

/// Lists the customers that have such notices.
pub fn customers(view: &View<'_>) -> BTreeSet<String> {
    let prefix = Kind::Notification.key("");
    view.scan(&prefix, None).filter_map(|(name, _)| Some(name.split_once('/')?.0.to_owned())).collect()
}

/// Forgets the customer's notices that were taken, and sends the others on.
pub fn follow(tx: &mut Transaction<'_>, (customer, contacts): (&Customer, &Contacts)) -> ServiceResult<()> {
    let prefix = prefix(&customer.id);
    for topic in tx.names(&prefix) {
        let Some(mut pending) = tx.get(&prefix.key(&topic))? else { continue };
        let is_taken = pending.is_taken(tx, &customer.id)?;
        if is_taken && pending.names_rejected {
            Heard::note(tx, &Heard::of_customer(&customer.id), pending.made_at)?;
        }
        if is_taken || pending.made_at.plus(FOLLOWED_S) <= tx.now() {
            tx.delete(&prefix.key(&topic));
            continue;
        }
        let mut due = pending.readers(tx, customer, contacts)?;
        due.retain(|to| pending.is_due(tx, to));
        for to in &due {
            pending.write_to(tx, (customer, contacts), to)?;
        }
        if !due.is_empty() {
            pending.save(tx, &customer.id, &topic)?;
        }
    }
    Ok(())
}
