//! Pure. Mail to all administrators of a customer.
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

/// Writes to each administrator of the customer, and of its `domain`, who has accepted the invitation.
pub fn tell_administrators(
    tx: &mut Transaction<'_>,
    customer: &Customer,
    domain: &str,
    subject: &str,
    text: &str,
) -> ServiceResult<()> {
    let end = tx.now().plus(KEPT_S);
    for person in tx.all(&Person::prefix(&Realm::Customer(customer.id.clone())))? {
        let is_concerned = person.role == Role::CustomerAdmin
            || person.role == Role::DomainAdmin && person.domains.contains(domain);
        let Ok(to) = Mailbox::parse(&person.address) else { continue };
        if is_concerned && person.is_active() && !(customer.restricted && is_open_to_all_staff(tx, &to)?) {
            let key = prefix().key(&format!("{:012}-{}", end.0, tx.new_token()));
            tx.put_until(
                &key,
                &Letter { to: person.address, subject: subject.into(), text: text.into() },
                end,
            )?;
        }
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
