//! Pure. The one domain whose TXT record confirms a customer's accounts. Staff must not be able to
//! choose it.
//!
//! | event | the confirming domain |
//! | --- | --- |
//! | the customer is created | is the one that it is created with |
//! | it is removed before any proof | is the first domain that was or will be proven |
//! | a confirmed account removes it | is the oldest proven domain that such an account added, if any |
//! | it is removed otherwise, or assigned away | stays |
//! | while it is not the customer's, such an account proves a domain that one added | is that |
//! | an operator names another | is that |
//!
//! A customer for which none is stored has its oldest proven domain.

use super::customer::{ConfirmingDomain, Customer};
use super::domain::Domain;
use super::error::ServiceResult;
use super::filter::place;
use super::ids::CustomerId;
use super::timestamp::Timestamp;
use super::transaction::Transaction;
use super::view::View;

/// Lists the proven domains that `keep` accepts, each after the time of its proof.
fn proven(
    view: &View<'_>,
    customer: &CustomerId,
    keep: fn(&Domain) -> bool,
) -> ServiceResult<Vec<(Timestamp, String)>> {
    Ok(view
        .all(&Domain::prefix(customer))?
        .into_iter()
        .filter(keep)
        .filter_map(|it| Some((it.proven_at?, it.name)))
        .collect())
}

/// Returns a customer's confirming domain.
pub fn of(view: &View<'_>, customer: &CustomerId) -> ServiceResult<Option<ConfirmingDomain>> {
    if let Some(stored) = Customer::load(view, customer)?.and_then(|it| it.confirming_domain) {
        return Ok(Some(stored));
    }
    Ok(oldest(view, customer)?.map(|name| ConfirmingDomain { name, was_proven: true, first_proven: None }))
}

/// Returns the first proven among a customer's present and former domains.
fn oldest(view: &View<'_>, customer: &CustomerId) -> ServiceResult<Option<String>> {
    let all = proven(view, customer, |_| true)?.into_iter().chain(place::former_domains(view, customer)?);
    Ok(all.min().map(|(_, name)| name))
}

/// Stores a proven domain as the confirming one, or none.
pub fn set(tx: &mut Transaction<'_>, customer: &CustomerId, name: Option<String>) -> ServiceResult<()> {
    let confirming_domain = name.map(|name| ConfirmingDomain { name, was_proven: true, first_proven: None });
    store(tx, customer, confirming_domain)
}

fn store(
    tx: &mut Transaction<'_>,
    customer: &CustomerId,
    confirming_domain: Option<ConfirmingDomain>,
) -> ServiceResult<()> {
    let changed = Customer::load(tx, customer)?.filter(|it| it.confirming_domain != confirming_domain);
    changed.map_or(Ok(()), |it| Customer { confirming_domain, ..it }.save(tx))
}

/// Precedes the beginning and the end of an ownership. It stores the confirming domain, so that this stays.
pub(super) fn keep(tx: &mut Transaction<'_>, claim: &Domain) -> ServiceResult<()> {
    match of(tx, &claim.customer)? {
        Some(other) if other.name != claim.name && !other.was_proven => {
            let first_proven =
                other.first_proven.or(oldest(tx, &claim.customer)?).or(Some(claim.name.clone()));
            store(tx, &claim.customer, Some(ConfirmingDomain { first_proven, ..other }))
        }
        present => set(tx, &claim.customer, Some(present.map_or(claim.name.clone(), |it| it.name))),
    }
}

/// Follows the proof of `claim` by somebody who speaks for the customer.
pub fn follow_proof(tx: &mut Transaction<'_>, claim: &Domain) -> ServiceResult<()> {
    let name = of(tx, &claim.customer)?.map(|it| it.name);
    let is_owned = proven(tx, &claim.customer, |_| true)?.iter().any(|it| Some(&it.1) == name.as_ref());
    if claim.added_by_customer && !is_owned {
        set(tx, &claim.customer, Some(claim.name.clone()))
    } else {
        Ok(())
    }
}

/// Follows the removal of `claim`. `is_by_customer` is true if the one who removed it speaks for the customer.
pub fn follow_removal(tx: &mut Transaction<'_>, claim: &Domain, is_by_customer: bool) -> ServiceResult<()> {
    let Some(present) = of(tx, &claim.customer)?.filter(|it| it.name == claim.name) else { return Ok(()) };
    if !present.was_proven {
        return set(tx, &claim.customer, present.first_proven);
    }
    match successor(tx, claim, is_by_customer)? {
        Some(next) => set(tx, &claim.customer, Some(next)),
        None => Ok(()),
    }
}

/// Returns the domain that takes the place of `removed`, if that is the confirming one.
fn successor(view: &View<'_>, removed: &Domain, is_by_customer: bool) -> ServiceResult<Option<String>> {
    let own = proven(view, &removed.customer, |it| it.added_by_customer)?.into_iter();
    Ok(own.filter(|it| is_by_customer && it.1 != removed.name).min().map(|(_, name)| name))
}

/// Warns if the proven `claim` would stay the confirming domain after its removal, beside other proven ones.
pub fn warning(view: &View<'_>, claim: &Domain, is_by_customer: bool) -> ServiceResult<Option<String>> {
    let stays = of(view, &claim.customer)?.is_some_and(|it| it.name == claim.name)
        && successor(view, claim, is_by_customer)?.is_none()
        && proven(view, &claim.customer, |_| true)?.len() > 1;
    Ok(stays.then(|| {
        format!(
            "{} stays your confirming domain: whoever controls its DNS can confirm accounts. If you give it up, ask \
             support to name another.",
            claim.name
        )
    }))
}
