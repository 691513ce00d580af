//! Pure. Tells a customer's own accounts from those that its reseller may hold.
//!
//! A reseller sees the links that it issues, and often runs the customer's DNS. So an unconfirmed
//! account counts as the reseller's, unless our staff have invited it. The one exception is the
//! *first administrator*: the oldest without a reseller's address, while the customer has none of
//! its own.
//!
//! | account | a TXT record confirms it | the reseller may change it | when the customer leaves |
//! | --- | --- | --- | --- |
//! | the reseller's | never | yes | it ends |
//! | an own administrator; one must stay | unless a confirmed one can | no | it stays |
//! | any other | the same | but not give it more rights | it stays |

use std::collections::BTreeSet;

use super::customer::Customer;
use super::error::{ServiceError, ServiceResult};
use super::ids::{Realm, ResellerId};
use super::permission::Role;
use super::person::{Person, PersonRef};
use super::transaction::Transaction;
use super::view::View;

/// True for an unconfirmed account whose last invitation did not come from our staff.
fn is_doubtful(person: &Person) -> bool {
    person.withheld.is_some() && person.inviter.as_ref().is_some_and(|it| it.person.realm != Realm::Staff)
}

/// True for an administrator who is beyond that doubt.
fn is_owner(person: &Person) -> bool {
    person.role == Role::CustomerAdmin && !is_doubtful(person)
}

/// Returns the reseller of a customer's `realm`.
fn reseller_of(view: &View<'_>, realm: &Realm) -> ServiceResult<Option<ResellerId>> {
    let customer = realm.customer().map(|id| Customer::load(view, id)).transpose()?.flatten();
    Ok(customer.and_then(|it| it.reseller).map(|it| it.id))
}

/// True if one of the reseller's people has the account's address, or had it when the account came into use.
fn has_resellers_address(view: &View<'_>, person: &Person, reseller: &ResellerId) -> bool {
    let key = PersonRef::address_key(&person.address, &Realm::Reseller(reseller.clone()));
    person.had_resellers_address || view.has(&key)
}

fn first_administrator(
    view: &View<'_>,
    realm: &Realm,
    reseller: &ResellerId,
) -> ServiceResult<Option<Person>> {
    let mut people = view.all(&Person::prefix(realm))?;
    if people.iter().any(is_owner) {
        return Ok(None);
    }
    // A reseller must not displace an account that is in use by taking its address later.
    let is_excluded = |it: &Person| {
        if it.is_active() { it.had_resellers_address } else { has_resellers_address(view, it, reseller) }
    };
    people.retain(|it| it.role == Role::CustomerAdmin && !is_excluded(it));
    Ok(people.into_iter().min_by_key(|it| it.created_at))
}

/// True if `reseller` may hold the account.
pub fn is_held_by(view: &View<'_>, person: &Person, reseller: &ResellerId) -> ServiceResult<bool> {
    Ok(is_doubtful(person)
        && first_administrator(view, &person.realm, reseller)?.is_none_or(|it| it.id != person.id))
}

/// Makes the first administrator of a reseller's customer an owner for good, once that account is in use.
///
/// Follows each acceptance, removal, and change of role or reseller.
pub fn appoint_owner(tx: &mut Transaction<'_>, realm: &Realm) -> ServiceResult<()> {
    let Some(reseller) = reseller_of(tx, realm)? else { return Ok(()) };
    tx.guard(&Person::prefix(realm));
    for person in tx.all(&Person::prefix(realm))? {
        let is_candidate = person.role == Role::CustomerAdmin && person.is_active() && is_doubtful(&person);
        if is_candidate && !person.had_resellers_address && has_resellers_address(tx, &person, &reseller) {
            Person { had_resellers_address: true, ..person }.save(tx)?;
        }
    }
    let first = first_administrator(tx, realm, &reseller)?.filter(Person::is_active);
    first.map_or(Ok(()), |it| Person { inviter: None, ..it }.save(tx))
}

/// Refuses if `person` is the last owner of a reseller's customer.
pub fn require_other_owner(tx: &mut Transaction<'_>, person: &Person) -> ServiceResult<()> {
    if !is_owner(person) || reseller_of(tx, &person.realm)?.is_none() {
        return Ok(());
    }
    let people = Person::prefix(&person.realm);
    tx.guard(&people);
    let replaces =
        |it: &Person| it.id != person.id && is_owner(it) && (it.is_active() || !person.is_active());
    if tx.all(&people)?.iter().any(replaces) {
        return Ok(());
    }
    Err(ServiceError::Refused(format!(
        "{} is the last of the organization's own administrators. First confirm another, or invite \
         one and wait until the invitation is accepted.",
        person.address
    )))
}

/// Refuses if a reseller must not change, reset or remove `person`. It may still correct its first invitation.
pub fn require_no_owner(view: &View<'_>, person: &Person) -> ServiceResult<()> {
    let Some(reseller) = reseller_of(view, &person.realm)? else { return Ok(()) };
    let is_in_use = person.role == Role::CustomerAdmin && person.is_active();
    if is_owner(person) || is_in_use && !is_held_by(view, person, &reseller)? {
        return Err(ServiceError::Refused(format!(
            "{} is one of the customer's own administrators. Only another of them, or our support, can change, \
             reset or remove that account.",
            person.address
        )));
    }
    Ok(())
}

/// Refuses if `role` and `domains` give more rights to an account that a reseller's customer holds itself.
pub fn require_no_wider_rights(
    view: &View<'_>,
    person: &Person,
    role: Role,
    domains: &BTreeSet<String>,
) -> ServiceResult<()> {
    let widens = if role > person.role {
        // An open invitation is issued again for the higher role, and then counts as the reseller's.
        person.invitation.is_none()
    } else {
        !domains.is_subset(&person.domains) && person.role.is_per_domain()
    };
    if widens && !is_doubtful(person) && reseller_of(view, &person.realm)?.is_some() {
        let refusal = "Only a confirmed administrator of the organization can give this account more rights.";
        return Err(ServiceError::Refused(refusal.into()));
    }
    Ok(())
}

/// Returns the reason why no TXT record confirms an account, if its customer's reseller could use one.
pub fn dns_refusal(view: &View<'_>, person: &Person) -> ServiceResult<Option<&'static str>> {
    let reseller = reseller_of(view, &person.realm)?.filter(|_| person.withheld.is_some());
    let Some(reseller) = reseller else { return Ok(None) };
    let may_confirm = |it: &Person| it.role == Role::CustomerAdmin && it.withheld.is_none() && it.is_active();
    Ok(if view.all(&Person::prefix(&person.realm))?.iter().any(may_confirm) {
        Some("Only a confirmed administrator of this organization can confirm this account.")
    } else if !is_held_by(view, person, &reseller)? {
        None
    } else if has_resellers_address(view, person, &reseller) {
        Some("This address belongs to the reseller. Invite the organization's own administrator instead.")
    } else {
        Some(
            "Only a confirmed administrator of this organization can confirm this account. If its first \
             invitation went to a wrong address, remove that account.",
        )
    })
}
