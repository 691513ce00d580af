//! Pure. The time zone of a domain's digests, and of every reader without one of their own.
//!
//! A new domain gets its administrator's.

use holdfast_core::queue::feature_level;
use holdfast_core::queue::quarantine::QuarantineOwner;

use super::place::{followed, quarantine_owner_of};
use super::settings::DomainFilter;
use crate::domain::Domain;
use crate::person::Person;
use crate::zone::Zone;
use crate::{CustomerId, Realm, Role, ServiceResult, Transaction, View};

/// Returns the zone of `domain`, or if the customer lacks that, of its first domain.
pub fn of(view: &View<'_>, customer: &CustomerId, domain: &str) -> ServiceResult<Zone> {
    let domains = view.names(&Domain::prefix(customer));
    let domain = domains.iter().find(|it| *it == domain).or(domains.first()).cloned().unwrap_or_default();
    let owner = followed(view, &QuarantineOwner { customer: customer.to_string(), domain });
    Ok(view.peek(&DomainFilter::key(&owner))?.and_then(|it| Zone::named(&it.digest_zone)).unwrap_or_default())
}

/// Sets the zone of a domain that has no settings for people yet.
fn begin(tx: &mut Transaction<'_>, claim: &Domain, zone: &str) -> ServiceResult<()> {
    let key = DomainFilter::key(&quarantine_owner_of(claim));
    let mut settings = DomainFilter::default();
    if zone == settings.digest_zone || tx.has(&key) || tx.queue().level() < feature_level::FILTER {
        return Ok(());
    }
    settings.digest_zone = zone.into();
    tx.put(&key, &settings)
}

/// Gives a domain that was just proven the zone of whoever did that. A reseller's comes after an administrator's.
pub fn follow_proof(
    tx: &mut Transaction<'_>,
    claim: &Domain,
    own: Option<&str>,
    is_reseller: bool,
) -> ServiceResult<()> {
    let mut people = tx.all(&Person::prefix(&Realm::Customer(claim.customer.clone())))?;
    people.sort_by_key(|it| it.created_at);
    let of_administrator =
        people.iter().filter(|it| it.role == Role::CustomerAdmin).find_map(|it| it.zone.as_deref());
    let zone = if is_reseller { of_administrator.or(own) } else { own.or(of_administrator) };
    zone.map_or(Ok(()), |zone| begin(tx, claim, zone))
}

/// Gives the zone of a customer's only account to the domains that were proven before it first logged in.
pub fn follow_first_login(tx: &mut Transaction<'_>, person: &Person) -> ServiceResult<()> {
    let (Some(customer), Some(zone)) = (person.realm.customer(), &person.zone) else { return Ok(()) };
    if tx.names(&Person::prefix(&person.realm)).len() > 1 || person.key_epoch > 0 {
        return Ok(());
    }
    let claims = tx.all(&Domain::prefix(customer))?;
    claims.iter().filter(|it| it.proven_at.is_some()).try_for_each(|claim| begin(tx, claim, zone))
}
