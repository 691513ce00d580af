//! Pure. Relays that staff have chosen, who could then get login links and recovered mail.
//!
//! From such a change until the customer saves the relay, mailbox users and links reach no earlier
//! mail, and only those who may read that mail can recover it. Nor does mail that others have
//! recovered before follow such a change.
//!
//! [`routing_right`](super::routing_right) decides who may make such a change.

use std::collections::BTreeSet;

use holdfast_core::queue::DomainSettings;
use holdfast_core::queue::quarantine::QuarantineOwner;

use super::domain::Domain;
use super::error::{ServiceError, ServiceResult};
use super::filter::place;
use super::ids::CustomerId;
use super::moment::Beginning;
use super::route::own_route;
use super::transaction::Transaction;
use super::view::View;

/// Time in which a recovered message has surely begun to wait.
const RECOVERY_S: u64 = 60;

fn claim(view: &View<'_>, owner: &QuarantineOwner) -> ServiceResult<Option<Domain>> {
    CustomerId::parse(&owner.customer).map_or(Ok(None), |id| view.get(&Domain::key(&id, &owner.domain)))
}

/// Returns the last such change of a domain, or of its main domain.
pub fn of(view: &View<'_>, owner: &QuarantineOwner) -> ServiceResult<Option<Beginning>> {
    let [own, main] = [claim(view, owner)?, claim(view, &place::followed(view, owner))?];
    Ok(own.into_iter().chain(main).filter_map(|it| it.redirected).max())
}

/// True if the route `new` has other servers, and the customer may have earlier mail of the domain.
///
/// A server that goes counts too: the logins that it got would outlast it.
pub fn is_one(view: &View<'_>, claim: &Domain, new: &DomainSettings) -> ServiceResult<bool> {
    match own_route(view, &claim.name) {
        Some(old) => Ok(BTreeSet::from_iter(&old.hosts) != BTreeSet::from_iter(&new.hosts)),
        None => has_earlier_mail(view, claim),
    }
}

/// True if the customer has had the domain before, or has a quarantine of it.
pub fn has_earlier_mail(view: &View<'_>, claim: &Domain) -> ServiceResult<bool> {
    Ok(view.queue().quarantined_in_fleet(Some(&place::quarantine_owner_of(claim))) > 0
        || !view.elsewhere().silent_cells.is_empty()
        || place::former_domains(view, &claim.customer)?.iter().any(|it| it.1 == claim.name))
}

/// Stores such a change for one domain, or with `None` ends it.
pub fn set(
    tx: &mut Transaction<'_>,
    owner: &QuarantineOwner,
    redirected: Option<Beginning>,
) -> ServiceResult<()> {
    let changed = claim(tx, owner)?.filter(|it| it.redirected != redirected);
    changed.map_or(Ok(()), |it| Domain { redirected, ..it }.save(tx))
}

/// Notes that somebody recovers mail of a domain without the right to read it.
pub fn note_unread_recovery(tx: &mut Transaction<'_>, owner: &QuarantineOwner) -> ServiceResult<()> {
    let unread_recovery_at = Some(tx.now());
    claim(tx, owner)?.map_or(Ok(()), |it| Domain { unread_recovery_at, ..it }.save(tx))
}

/// Refuses a redirection while such mail of the domain or its aliases may still wait.
pub fn require_delivered(view: &View<'_>, owner: &QuarantineOwner) -> ServiceResult<()> {
    for owner in place::family(view, owner) {
        let Some(at) = claim(view, &owner)?.and_then(|it| it.unread_recovery_at) else { continue };
        let waiting = view.waiting(&owner.domain).and_then(|it| it.oldest_unix_s);
        let oldest_s = waiting.into_iter().chain(view.rejected(&owner.domain).oldest_unix_s).min();
        if oldest_s.unwrap_or(view.now().0) <= at.plus(RECOVERY_S).0 || !view.elsewhere().missing.is_empty() {
            return Err(ServiceError::Refused(
                "Mail that our staff or a reseller have released from the quarantine may still wait. Until all our \
                 datacenters report it delivered, and for a minute at least, only a confirmed administrator of the \
                 customer can change the servers."
                    .into(),
            ));
        }
    }
    Ok(())
}
