//! Pure. Mail to the administrators or quarantine managers of a customer.
//!
//! A change can send one mail. These therefore wait as records, and each is sent by the change that
//! deletes it: once, whichever leader dies.

use holdfast_core::smtp::address::Mailbox;
use serde::{Deserialize, Serialize};

use super::activity::{self, ActivityKind, Actor, Event, Topic};
use super::customer::Customer;
use super::domain::{Domain, Owner};
use super::error::ServiceResult;
use super::ids::Realm;
use super::kind::Kind;
use super::mail::Mail;
use super::permission::{Detail, Role};
use super::person::Person;
use super::record::Prefix;
use super::transaction::{CustomerEvent, Transaction};
use super::view::View;

/// Time after which a mail that could not be queued is given up.
const KEPT_S: u64 = 86_400;
const ADMINISTRATORS: [Role; 2] = [Role::CustomerAdmin, Role::DomainAdmin];

#[derive(Serialize, Deserialize)]
struct Letter {
    to: String,
    subject: String,
    text: String,
    /// The recipient's realm. Earlier versions wrote none.
    #[serde(default)]
    realm: Option<Realm>,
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
fn people(
    view: &View<'_>,
    customer: &Customer,
    domain: &str,
    roles: &[Role],
    is_fit: fn(&Person) -> bool,
) -> ServiceResult<Vec<Mailbox>> {
    let mut all = Vec::new();
    for person in view.all(&Person::prefix(&Realm::Customer(customer.id.clone())))? {
        let is_concerned =
            roles.contains(&person.role) && (!person.role.is_per_domain() || person.domains.contains(domain));
        let Ok(to) = Mailbox::parse(&person.address) else { continue };
        if is_concerned
            && is_fit(&person)
            && person.is_active()
            && !(customer.restricted && is_open_to_all_staff(view, &to)?)
        {
            all.push(to);
        }
    }
    Ok(all)
}

/// Lists the quarantine managers of `domain`, or without any its administrators. All of them see subjects.
pub fn managers(view: &View<'_>, customer: &Customer, domain: &str) -> ServiceResult<Vec<Mailbox>> {
    let sees_subjects = |it: &Person| it.withheld.is_none_or(|least| least > Detail::Subject);
    let managers = people(view, customer, domain, &[Role::QuarantineManager], sees_subjects)?;
    if managers.is_empty() {
        people(view, customer, domain, &ADMINISTRATORS, sees_subjects)
    } else {
        Ok(managers)
    }
}

/// Lists the administrators of the customer, and of its `domain`.
pub fn administrators(view: &View<'_>, customer: &Customer, domain: &str) -> ServiceResult<Vec<Mailbox>> {
    people(view, customer, domain, &ADMINISTRATORS, |_| true)
}

/// Lists the people of a realm above `customer` who see it, and whom `is_fit` accepts.
fn providers(
    view: &View<'_>,
    realm: &Realm,
    customer: &Customer,
    is_fit: impl Fn(&Person) -> bool,
) -> ServiceResult<Vec<Mailbox>> {
    let mut all = Vec::new();
    for person in view.all(&Person::prefix(realm))?.iter().filter(|it| it.is_active() && is_fit(it)) {
        if let Ok(to) = Mailbox::parse(&person.address)
            && (!customer.restricted || person.us_person && !is_open_to_all_staff(view, &to)?)
        {
            all.push(to);
        }
    }
    Ok(all)
}

/// Lists the people of a customer's reseller who are told of its outages.
pub fn resellers_people(view: &View<'_>, customer: &Customer) -> ServiceResult<Vec<Mailbox>> {
    let Some(id) = customer.reseller_id() else { return Ok(Vec::new()) };
    providers(view, &Realm::Reseller(id.clone()), customer, |it| it.serves(customer) && !it.declines_notices)
}

/// Lists the staff who see a customer.
pub fn staff(view: &View<'_>, customer: &Customer) -> ServiceResult<Vec<Mailbox>> {
    providers(view, &Realm::Staff, customer, |_| true)
}

/// True if one of the [`administrators`] has an account that staff cannot have kept for themselves.
pub fn has_confirmed_administrator(
    view: &View<'_>,
    customer: &Customer,
    domain: &str,
) -> ServiceResult<bool> {
    Ok(!people(view, customer, domain, &ADMINISTRATORS, |it| it.withheld.is_none())?.is_empty())
}

/// Returns the one who is told if no person can be: the postmaster of `domain`, or of another that we relay.
pub fn postmaster(view: &View<'_>, customer: &Customer, domain: &str) -> ServiceResult<Option<Mailbox>> {
    let mut names = view.names(&Domain::prefix(&customer.id));
    names.sort_by_key(|name| name != domain);
    for name in names {
        let is_relayed = view.queue().routes().get(&name).is_some_and(|it| it.route.is_some());
        if is_relayed && view.peek(&Owner::key(&name))?.is_some_and(|it| it.customer == customer.id) {
            return Ok(Mailbox::parse(&format!("postmaster@{name}")).ok());
        }
    }
    Ok(None)
}

/// Writes to the [`administrators`], or else to the [`postmaster`]. Without either, the activity says so.
pub fn tell_administrators(
    tx: &mut Transaction<'_>,
    customer: &Customer,
    domain: &str,
    subject: &str,
    text: &str,
) -> ServiceResult<()> {
    let mut recipients = administrators(tx, customer, domain)?;
    if recipients.is_empty() {
        recipients.extend(postmaster(tx, customer, domain)?);
    }
    if recipients.is_empty() {
        let event = Event::customer(&customer.id, format!("Found nobody to tell: {subject}"));
        activity::record(tx, ActivityKind::Change, &Actor::service(), None, event.under(Topic::Domains));
        tx.effects.counted.push(CustomerEvent::NobodyTold);
    }
    tell(tx, &Realm::Customer(customer.id.clone()), &recipients, subject, text)
}

/// Writes to each of `recipients`. The text must quote no message, because records are not erased.
pub fn tell(
    tx: &mut Transaction<'_>,
    realm: &Realm,
    recipients: &[Mailbox],
    subject: &str,
    text: &str,
) -> ServiceResult<()> {
    let end = tx.now().plus(KEPT_S);
    for to in recipients {
        let key = prefix().key(&format!("{:012}-{}", end.0, tx.new_token()));
        let to = to.to_string();
        let realm = Some(realm.clone());
        tx.put_until(&key, &Letter { to, subject: subject.into(), text: text.into(), realm }, end)?;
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
    if let Some(Letter { to, subject, text, realm }) = tx.get(&key)?
        && let Ok(to) = Mailbox::parse(&to)
    {
        tx.send(Mail::new(&realm.unwrap_or(Realm::Staff), to, subject, text));
    }
    tx.delete(&key);
    Ok(())
}
