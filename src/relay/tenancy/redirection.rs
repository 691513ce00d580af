//! Pure. Relays that staff have chosen, who could then get login links and recovered mail.
//!
//! From such a change until the customer saves the relay, mailbox users and links reach no earlier
//! mail, and only those who may read that mail can recover it.

use holdfast_core::queue::DomainSettings;
use holdfast_core::queue::quarantine::Holder;

use super::domain::Domain;
use super::error::ServiceResult;
use super::filter::place;
use super::ids::CustomerId;
use super::moment::Beginning;
use super::relay::own_route;
use super::transaction::Transaction;
use super::view::View;

fn claim(view: &View<'_>, holder: &Holder) -> ServiceResult<Option<Domain>> {
    CustomerId::parse(&holder.customer).map_or(Ok(None), |id| view.get(&Domain::key(&id, &holder.domain)))
}

/// Returns the last such change of a domain, or of its main domain.
pub fn of(view: &View<'_>, holder: &Holder) -> ServiceResult<Option<Beginning>> {
    let [own, main] = [claim(view, holder)?, claim(view, &place::followed(view, holder))?];
    Ok(own.into_iter().chain(main).filter_map(|it| it.redirected).max())
}

/// True if the route `new` names a further server, and the customer may have earlier mail of the domain.
pub fn is_one(view: &View<'_>, claim: &Domain, new: &DomainSettings) -> ServiceResult<bool> {
    match own_route(view, &claim.name) {
        Some(old) => Ok(new.hosts.iter().any(|it| !old.hosts.contains(it))),
        None => has_earlier_mail(view, claim),
    }
}

/// True if the customer has had the domain before, or has a quarantine of it.
pub fn has_earlier_mail(view: &View<'_>, claim: &Domain) -> ServiceResult<bool> {
    Ok(view.queue().quarantine_usage(Some(&place::holder_of(claim))).items > 0
        || place::former_domains(view, &claim.customer)?.iter().any(|it| it.1 == claim.name))
}

/// Stores such a change for one domain, or with `None` ends it.
pub fn set(tx: &mut Transaction<'_>, holder: &Holder, redirected: Option<Beginning>) -> ServiceResult<()> {
    let changed = claim(tx, holder)?.filter(|it| it.redirected != redirected);
    changed.map_or(Ok(()), |it| Domain { redirected, ..it }.save(tx))
}
