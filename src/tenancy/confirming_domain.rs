//! Pure. The one domain whose TXT record confirms a customer's accounts. Staff must not be able to
//! choose it.
//!
//! It is the domain with which the customer was created. If that is removed without a proof, it is
//! the first that was proven. It confirms nobody once the customer has lost it; an operator can
//! then name another. A customer for which none is stored has its oldest proven domain.

use super::customer::{ConfirmingDomain, Customer};
use super::domain::Domain;
use super::error::ServiceResult;
use super::filter::place;
use super::ids::CustomerId;
use super::transaction::Transaction;
use super::view::View;

/// Returns a customer's confirming domain.
pub fn of(view: &View<'_>, customer: &CustomerId) -> ServiceResult<Option<ConfirmingDomain>> {
    if let Some(stored) = Customer::load(view, customer)?.and_then(|it| it.confirming_domain) {
        return Ok(Some(stored));
    }
    Ok(oldest(view, customer)?.map(|name| ConfirmingDomain { name, was_proven: true, first_proven: None }))
}

/// Returns its name, unless the customer has lost it.
pub fn in_force(view: &View<'_>, customer: &CustomerId) -> ServiceResult<Option<String>> {
    let Some(ConfirmingDomain { name, was_proven, .. }) = of(view, customer)? else { return Ok(None) };
    let is_owned = view.get(&Domain::key(customer, &name))?.is_some_and(|it| it.proven_at.is_some());
    Ok((is_owned || !was_proven).then_some(name))
}

/// Returns the first proven among a customer's present and former domains.
fn oldest(view: &View<'_>, customer: &CustomerId) -> ServiceResult<Option<String>> {
    let claims = view.all(&Domain::prefix(customer))?;
    let proven = claims.into_iter().filter_map(|it| Some((it.proven_at?, it.name)));
    Ok(proven.chain(place::former_domains(view, customer)?).min().map(|(_, name)| name))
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

/// Follows the removal of `claim`.
pub fn follow_removal(tx: &mut Transaction<'_>, claim: &Domain) -> ServiceResult<()> {
    let unproven = of(tx, &claim.customer)?.filter(|it| it.name == claim.name && !it.was_proven);
    unproven.map_or(Ok(()), |it| set(tx, &claim.customer, it.first_proven))
}

/// Warns of the removal of the proven `claim`, if it is the confirming domain and others stay.
pub fn warning(view: &View<'_>, claim: &Domain) -> ServiceResult<Option<String>> {
    let is_it = of(view, &claim.customer)?.is_some_and(|it| it.name == claim.name);
    Ok((is_it && view.names(&Domain::prefix(&claim.customer)).len() > 1).then(|| {
        format!(
            "No DNS record can confirm an account without {}, until support names another domain.",
            claim.name
        )
    }))
}
