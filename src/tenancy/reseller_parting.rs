//! Pure. The records that end when a customer leaves its reseller, or a reseller is removed.
//!
//! The reseller's access, keys, brand and senders end at once. Unconfirmed accounts go, except the
//! first administrator and those that our staff invited last; those that stay see no mail. Mailbox
//! users are logged out of each domain whose server it replaced, as they are when it is allowed
//! less. Settings from its defaults stay until another reseller's replace them. The customer
//! chooses which of its [`leftovers`](super::leftovers) stay.

use super::api_key::ApiKey;
use super::customer::Customer;
use super::error::{ServiceError, ServiceResult};
use super::filter::senders;
use super::ids::{CustomerId, Realm, ResellerId};
use super::life_events::LifeEvent;
use super::people;
use super::permission::Detail;
use super::person::Person;
use super::reseller::Reseller;
use super::reseller_accounts::is_held_by;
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
            people::remove_anyway(tx, person)?;
        }
        let list = senders::list(&Self::senders(&self.id), None);
        tx.guard(&list);
        tx.delete_under(list.as_str());
        LifeEvent::ResellerRemoved.end_records(tx, self.id.as_str());
        Ok(())
    }
}

/// Lists the accounts that end when a customer leaves `reseller`, who may hold them.
pub fn ending_accounts(
    view: &View<'_>,
    customer: &CustomerId,
    reseller: &ResellerId,
) -> ServiceResult<Vec<Person>> {
    let is_ending = |it: Person| is_held_by(view, &it, reseller).map(|is| is.then_some(it)).transpose();
    people_of(view, customer)?.into_iter().filter_map(is_ending).collect()
}

fn people_of(view: &View<'_>, customer: &CustomerId) -> ServiceResult<Vec<Person>> {
    view.all(&Person::prefix(&Realm::Customer(customer.clone())))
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

/// Returns the issuer that ends when a customer leaves its reseller: one that it has not confirmed.
pub fn ending_issuer(view: &View<'_>, customer: &CustomerId) -> ServiceResult<Option<String>> {
    Ok(view.get(&Sso::key(customer))?.filter(|it| it.withheld.is_some()).map(|it| it.issuer))
}

/// Ends all ways into a customer that its `former` reseller may have.
pub fn leave(tx: &mut Transaction<'_>, customer: &CustomerId, former: &ResellerId) -> ServiceResult<()> {
    let realm = Realm::Customer(customer.clone());
    tx.guard(&Person::prefix(&realm));
    for person in ending_accounts(tx, customer, former)? {
        people::remove_anyway(tx, person)?;
    }
    if ending_issuer(tx, customer)?.is_some() {
        people::end_sso(tx, customer)?;
    }
    hide_mail(tx, customer)?;
    tx.guard(&ApiKey::prefix(&realm));
    tx.all(&ApiKey::prefix(&realm))?
        .iter()
        .filter(|it| it.maker.realm.reseller() == Some(former))
        .for_each(|it| it.delete(tx));
    Ok(())
}
