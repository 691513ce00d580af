//! Pure. The records that end when a customer leaves its reseller, or a reseller is removed.

use super::api_key::ApiKey;
use super::customer::Customer;
use super::error::{ServiceError, ServiceResult};
use super::filter::senders;
use super::ids::{CustomerId, Realm, ResellerId};
use super::life_events::LifeEvent;
use super::notices::contacts::{self, Contacts};
use super::permission::{Detail, Role};
use super::person::Person;
use super::reseller::Reseller;
use super::roster;
use super::sso::settings::Sso;
use super::transaction::Transaction;
use super::view::View;

impl Reseller {
    /// Deletes a reseller that has no customers, with its people, keys, logo and senders.
    pub fn remove(&self, tx: &mut Transaction<'_>) -> ServiceResult<()> {
        let customers = Customer::index(Some(&self.id), true);
        tx.guard(&customers);
        if !tx.is_empty(&customers) {
            return Err(ServiceError::Refused(
                "Move the reseller's customers to another, or to none, first.".into(),
            ));
        }
        tx.guard(&Person::prefix(&self.realm()));
        for person in tx.all(&Person::prefix(&self.realm()))? {
            roster::remove_anyway(tx, person)?;
        }
        let list = senders::list(&Self::senders(&self.id), None);
        tx.guard(&list);
        tx.delete_under(list.as_str());
        LifeEvent::ResellerRemoved.end_records(tx, self.id.as_str());
        Ok(())
    }
}

/// Lists the accounts that end when a customer leaves its reseller, who may hold them.
///
/// These are the unconfirmed ones, provided that a confirmed administrator stays.
pub fn ending_accounts(view: &View<'_>, customer: &CustomerId) -> ServiceResult<Vec<Person>> {
    let (mut all, may_end) = (people_of(view, customer)?, has_confirmed_administrator(view, customer)?);
    all.retain(|it| may_end && it.withheld.is_some());
    Ok(all)
}

fn people_of(view: &View<'_>, customer: &CustomerId) -> ServiceResult<Vec<Person>> {
    view.all(&Person::prefix(&Realm::Customer(customer.clone())))
}

/// True if somebody speaks for the customer whose account no reseller or staff can hold.
pub fn has_confirmed_administrator(view: &View<'_>, customer: &CustomerId) -> ServiceResult<bool> {
    Ok(people_of(view, customer)?.iter().any(is_confirmed_administrator))
}

fn is_confirmed_administrator(person: &Person) -> bool {
    person.role == Role::CustomerAdmin && person.is_active() && person.withheld.is_none()
}

/// Refuses if `person` is the last who can take a reseller's customer away from it.
pub fn require_other_owner(tx: &mut Transaction<'_>, person: &Person) -> ServiceResult<()> {
    let Some(id) = person.realm.customer().filter(|_| is_confirmed_administrator(person)) else {
        return Ok(());
    };
    tx.guard(&Person::prefix(&person.realm));
    let has_other = people_of(tx, id)?.iter().any(|it| it.id != person.id && is_confirmed_administrator(it));
    match has_other || Customer::load(tx, id)?.is_none_or(|it| it.reseller.is_none()) {
        true => Ok(()),
        false => Err(ServiceError::Refused(format!(
            "{} is the customer's last confirmed administrator. Only our support can reset or remove that account.",
            person.address
        ))),
    }
}

/// Hides all mail from the unconfirmed accounts, once a reseller that may hold them no longer sees it.
pub fn hide_mail(tx: &mut Transaction<'_>, customer: &CustomerId) -> ServiceResult<()> {
    let withheld = Some(Detail::Envelope);
    tx.guard(&Person::prefix(&Realm::Customer(customer.clone())));
    for person in people_of(tx, customer)?.into_iter().filter(|it| it.withheld > withheld) {
        Person { withheld, ..person }.save(tx)?;
    }
    let sso = tx.get(&Sso::key(customer))?.filter(|it| it.withheld > withheld);
    sso.map_or(Ok(()), |it| tx.put(&Sso::key(customer), &Sso { withheld, ..it }))
}

/// Ends all ways into a customer that its `former` reseller may have.
pub fn leave(tx: &mut Transaction<'_>, customer: &CustomerId, former: &ResellerId) -> ServiceResult<()> {
    let (realm, former) = (Realm::Customer(customer.clone()), Realm::Reseller(former.clone()));
    tx.guard(&Person::prefix(&realm));
    if has_confirmed_administrator(tx, customer)?
        && tx.get(&Sso::key(customer))?.is_some_and(|it| it.withheld.is_some())
    {
        roster::end_sso(tx, customer)?;
    }
    for person in ending_accounts(tx, customer)? {
        roster::remove_anyway(tx, person)?;
    }
    hide_mail(tx, customer)?;
    tx.guard(&ApiKey::prefix(&realm));
    tx.all(&ApiKey::prefix(&realm))?
        .iter()
        .filter(|it| it.maker.realm == former)
        .for_each(|it| it.delete(tx));
    if tx.get(&Contacts::key(customer))?.is_none_or(|it| it.is_empty()) {
        contacts::erase(tx, customer);
    }
    Ok(())
}
