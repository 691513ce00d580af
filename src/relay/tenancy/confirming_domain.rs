//! Pure. The one domain whose TXT record confirms a customer's accounts. Staff must not be able to
//! choose it.
//!
//! | event | the confirming domain |
//! | --- | --- |
//! | the customer is created | is the one that it is created with |
//! | a confirmed account removes it | is the oldest other proven domain, if there is one |
//! | anybody else removes it, or it is assigned away | stays, unless it was never proven |
//! | a confirmed account proves a domain while the customer does not own it | is that domain |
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

fn proven(view: &View<'_>, customer: &CustomerId) -> ServiceResult<Vec<(Timestamp, String)>> {
    Ok(view
        .all(&Domain::prefix(customer))?
        .into_iter()
        .filter_map(|it| Some((it.proven_at?, it.name)))
        .collect())
}

/// Returns a customer's confirming domain.
pub fn of(view: &View<'_>, customer: &CustomerId) -> ServiceResult<Option<ConfirmingDomain>> {
    if let Some(stored) = Customer::load(view, customer)?.and_then(|it| it.confirming_domain) {
        return Ok(Some(stored));
    }
    let oldest = proven(view, customer)?.into_iter().chain(place::former_domains(view, customer)?).min();
    Ok(oldest.map(|(_, name)| ConfirmingDomain { name, was_proven: true }))
}

fn set(tx: &mut Transaction<'_>, customer: &CustomerId, name: Option<String>) -> ServiceResult<()> {
    let confirming_domain = name.map(|name| ConfirmingDomain { name, was_proven: true });
    let changed = Customer::load(tx, customer)?.filter(|it| it.confirming_domain != confirming_domain);
    changed.map_or(Ok(()), |it| Customer { confirming_domain, ..it }.save(tx))
}

/// Precedes the beginning and the end of an ownership. If it is of the confirming domain, that is stored for good.
pub(super) fn keep(tx: &mut Transaction<'_>, claim: &Domain) -> ServiceResult<()> {
    match of(tx, &claim.customer)? {
        Some(other) if other.name != claim.name => Ok(()),
        _ => set(tx, &claim.customer, Some(claim.name.clone())),
    }
}

/// Follows the proof of `claim` by somebody who speaks for the customer.
pub fn follow_proof(tx: &mut Transaction<'_>, claim: &Domain) -> ServiceResult<()> {
    let name = of(tx, &claim.customer)?.map(|it| it.name);
    match proven(tx, &claim.customer)?.iter().any(|it| Some(&it.1) == name.as_ref()) {
        true => Ok(()),
        false => set(tx, &claim.customer, Some(claim.name.clone())),
    }
}

/// Follows the removal of `claim`. `is_by_customer` is true if the one who removed it speaks for the customer.
pub fn follow_removal(tx: &mut Transaction<'_>, claim: &Domain, is_by_customer: bool) -> ServiceResult<()> {
    let Some(present) = of(tx, &claim.customer)?.filter(|it| it.name == claim.name) else { return Ok(()) };
    let next = proven(tx, &claim.customer)?.into_iter().min().map(|(_, name)| name);
    match !present.was_proven || is_by_customer && next.is_some() {
        true => set(tx, &claim.customer, next),
        false => Ok(()),
    }
}
