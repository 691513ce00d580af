//! Pure. Mail to the administrators or quarantine managers of a customer.
//!
//! A change can send one mail. These therefore wait as records, and each is sent by the change that
//! deletes it: once, whichever leader dies.

use holdfast_core::smtp::address::Mailbox;
use serde::{Deserialize, Serialize};

use super::customer::Customer;
use super::domain::Owner;
use super::error::ServiceResult;
use super::ids::Realm;
use super::kind::Kind;
use super::mail::Mail;
use super::permission::Role;
use super::person::Person;
use super::record::Prefix;
use super::transaction::Transaction;
use super::view::View;

/// Time after which a mail that could not be queued is given up.
const KEPT_S: u64 = 86_400;
const ADMINISTRATORS: [Role; 2] = [Role::CustomerAdmin, Role::DomainAdmin];

#[derive(Serialize, Deserialize)]
struct Letter {
    to: String,
    subject: String,
    text: String,
}

fn prefix() -> Prefix<Letter> {
    Prefix::new(Kind::Outbox, "")
}

/// True if staff without the mark could redirect mail for `to`, because they see its customer.
pub(super) fn is_open_to_all_staff(view: &View<'_>, to: &Mailbox) -> ServiceResult<bool> {
    let Some(owner) = view.get(&Owner::key(to.domain()))? else { return Ok(false) };
    Ok(Customer::find(view, &owner.customer, false)?.is_some())
}

/// Lists the people of `roles` for `domain` who have accepted their invitation, and may be written to.
fn people(view: &View<'_>, customer: &Customer, domain: &str, roles: &[Role]) -> ServiceResult<Vec<Mailbox>> {
    let mut all = Vec::new();
    for person in view.all(&Person::prefix(&Realm::Customer(customer.id.clone())))? {
        let is_concerned =
            roles.contains(&person.role) && (!person.role.is_per_domain() || person.domains.contains(domain));
        let Ok(to) = Mailbox::parse(&person.address) else { continue };
        if is_concerned && person.is_active() && !(customer.restricted && is_open_to_all_staff(view, &to)?) {
            all.push(to);
        }
    }
    Ok(all)
}

/// Lists the quarantine managers of `domain`, or without any its administrators.
pub fn managers(view: &View<'_>, customer: &Customer, domain: &str) -> ServiceResult<Vec<Mailbox>> {
    let managers = people(view, customer, domain, &[Role::QuarantineManager])?;
    if managers.is_empty() { people(view, customer, domain, &ADMINISTRATORS) } else { Ok(managers) }
}

/// Writes to each administrator of the customer, and of its `domain`.
pub fn tell_administrators(
    tx: &mut Transaction<'_>,
    customer: &Customer,
    domain: &str,
    subject: &str,
    text: &str,
) -> ServiceResult<()> {
    tell(tx, &people(tx, customer, domain, &ADMINISTRATORS)?, subject, text)
}

/// Writes to each of `recipients`. The text must quote no message, because records are not erased.
pub fn tell(
    tx: &mut Transaction<'_>,
    recipients: &[Mailbox],
    subject: &str,
    text: &str,
) -> ServiceResult<()> {
    let end = tx.now().plus(KEPT_S);
    for to in recipients {
        let key = prefix().key(&format!("{:012}-{}", end.0, tx.new_token()));
        tx.put_until(&key, &Letter { to: to.to_string(), subject: subject.into(), text: text.into() }, end)?;
    }
    Ok(())
}

/// True if no mail waits.
pub fn is_empty(view: &View<'_>) -> bool {
    view.scan(prefix().as_str(), None).next().is_none()
}

/// Sends the oldest mail, if there is one.
pub fn send_next(tx: &mut Transaction<'_>) -> ServiceResult<()> {
    let prefix = prefix();
    let Some(key) = tx.scan(prefix.as_str(), None).next().map(|(name, _)| prefix.key(name)) else {
        return Ok(());
    };
    if let Some(Letter { to, subject, text }) = tx.get(&key)?
        && let Ok(to) = Mailbox::parse(&to)
    {
        tx.send(Mail { to, subject, text });
    }
    tx.delete(&key);
    Ok(())
}
