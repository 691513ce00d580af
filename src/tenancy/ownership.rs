//! Pure. Gives a domain to a claimant, and takes it away again.
//!
//! | the domain is | a TXT proof | an assignment by a marked superuser |
//! | --- | --- | --- |
//! | free | counts | counts |
//! | routed or listed by the operators | is refused | counts; route and list stay |
//! | another customer's | is refused in the same words | counts with `take_over`; route and list stay |
//!
//! A proof never takes a domain over: brief control of a zone must not yield its waiting mail.
//!
//! A `.parent` route, or mail left from a removed route, also makes a domain the operators'. No
//! assignment takes a domain from a restricted customer to an unrestricted one. The new owner gets
//! the mailbox users' rights too. A former owner keeps its quarantine, and loses its lists of
//! senders. Mail that was accepted for it is not delivered, and waits until it expires or is
//! bounced.
//!
//! Mail that is still being received while a customer removes its domain follows a wider route, or
//! is held until the domain has a route again.

use super::beginnings::{self, Beginning};
use super::customer::Customer;
use super::directory::feed::Feed;
use super::domain::{Domain, Owner};
use super::error::{ServiceError, ServiceResult};
use super::filter::place;
use super::ids::CustomerId;
use super::transaction::Transaction;
use super::view::View;
use super::{confirming_domain, last_results, mailboxes, pause, route, sending};

/// Returns the refusal of a correct proof. It does not say who holds the domain.
pub fn needs_assignment(name: &str) -> ServiceError {
    ServiceError::Refused(format!(
        "The TXT record is correct, but support has to activate {name}. Leave the record in place, and ask \
         support to assign the domain to you."
    ))
}

/// True if no customer owns the domain, and the operators neither route it nor list its mailboxes.
pub fn is_free(view: &View<'_>, name: &str) -> ServiceResult<bool> {
    let is_routed = view.queue().route(name).is_some_and(|(route, _)| route != "*");
    Ok(view.get(&Owner::key(name))?.is_none()
        && !is_routed
        && !view.queue().mailbox_lists().contains_key(name))
}

/// Reads the customer who owns a domain. Only staff who are US persons may learn the result.
pub fn owner(view: &View<'_>, name: &str) -> ServiceResult<Option<Customer>> {
    match view.get(&Owner::key(name))? {
        Some(owner) => Customer::load(view, &owner.customer),
        None => Ok(None),
    }
}

/// Finds `domain` or its nearest parent among the proven domains, and returns that with its owner.
///
/// A subdomain that the operators route by its own name is theirs.
pub fn nearest_proven<'d>(view: &View<'_>, domain: &'d str) -> ServiceResult<Option<(&'d str, CustomerId)>> {
    for name in std::iter::successors(Some(domain), |name| Some(name.split_once('.')?.1)) {
        match view.peek(&Owner::key(name))? {
            Some(owner) => return Ok(Some((name, owner.customer))),
            None if view.queue().routes().contains_key(name) => break,
            None => {}
        }
    }
    Ok(None)
}

/// Makes the claimant the owner. A previous owner is left with an unproven claim.
pub fn grant(tx: &mut Transaction<'_>, claim: &mut Domain) -> ServiceResult<()> {
    if let Some(owner) = tx.get(&Owner::key(&claim.name))?
        && let Some(old) = tx.get(&Domain::key(&owner.customer, &claim.name))?
    {
        release(tx, &old)?;
        let proof_token = tx.new_token();
        Domain { proof_token, proven_at: None, locked_down_at: None, ..old }.save(tx)?;
    }
    confirming_domain::keep(tx, claim)?;
    claim.proven_at = Some(tx.now());
    let quarantine_owner = place::quarantine_owner_of(claim);
    // Its addresses may have changed hands meanwhile.
    if place::regain(tx, &quarantine_owner)? {
        let now = Beginning { at_ms: tx.wall.timestamp_millis() as u64, index: u64::MAX };
        beginnings::mark(tx, &quarantine_owner, None, now)?;
    }
    super::retention::Retention::stay(tx, &claim.customer)?;
    tx.put(&Owner::key(&claim.name), &Owner { customer: claim.customer.clone() })?;
    claim.save(tx)
}

/// Deletes the records that belong to the ownership of a proven claim.
pub fn release(tx: &mut Transaction<'_>, claim: &Domain) -> ServiceResult<()> {
    confirming_domain::keep(tx, claim)?;
    tx.delete(&Owner::key(&claim.name));
    tx.delete(&mailboxes::LastChange::key(claim));
    route::forget(tx, &claim.customer, &claim.name);
    last_results::forget(tx, &claim.name);
    sending::settings::forget(tx, claim);
    place::forget(tx, claim);
    pause::forget(tx, &claim.name);
    Feed::end(tx, &claim.customer, &claim.name);
    Ok(())
}
