//! Pure. Tells a customer's own accounts from those that its reseller may hold.
//!
//! A reseller sees the links that it issues, and often runs the customer's DNS. So it must not be
//! able to confirm an account, nor to take away those who can.
//!
//! An *owner* is an administrator who is confirmed, whom our staff invited last, or who has
//! accepted as the *first administrator*: the oldest without a reseller's address. One must stay.
//!
//! | the customer has | a TXT record confirms |
//! | --- | --- |
//! | a confirmed administrator who can log in | nobody |
//! | only other owners | those, and other accounts that our staff invited last |
//! | no owner yet | the same, and its first administrator |

use std::collections::BTreeSet;

use super::customer::Customer;
use super::error::{ServiceError, ServiceResult};
use super::ids::{Realm, ResellerId};
use super::permission::Role;
use super::person::Person;
use super::transaction::Transaction;
use super::view::View;

/// True for an administrator who counts as the customer's own.
fn is_owner(person: &Person) -> bool {
    person.role == Role::CustomerAdmin && !may_be_resellers(person)
}

/// True for an unconfirmed account whose last invitation did not come from our staff.
fn may_be_resellers(person: &Person) -> bool {
    person.withheld.is_some() && person.inviter.as_ref().is_some_and(|it| it.person.realm != Realm::Staff)
}

/// Returns the reseller of the account's customer.
pub fn reseller_of(view: &View<'_>, person: &Person) -> ServiceResult<Option<ResellerId>> {
    let customer = person.realm.customer().map(|id| Customer::load(view, id)).transpose()?.flatten();
    Ok(customer.and_then(|it| it.reseller).map(|it| it.id))
}

/// Refuses if `person` is the last owner of a reseller's customer.
pub fn require_other_owner(tx: &mut Transaction<'_>, person: &Person) -> ServiceResult<()> {
    if !is_owner(person) || reseller_of(tx, person)?.is_none() {
        return Ok(());
    }
    let people = Person::prefix(&person.realm);
    tx.guard(&people);
    let replaces =
        |it: &Person| it.id != person.id && is_owner(it) && (it.is_active() || !person.is_active());
    if tx.all(&people)?.iter().any(replaces) {
        Ok(())
    } else {
        Err(ServiceError::Refused(format!(
            "{} is the last of the organization's own administrators. First confirm another, or invite \
         one and wait until the invitation is accepted.",
            person.address
        )))
    }
}

/// Makes the first administrator of a reseller's customer its owner, once that account is in use.
///
/// Follows each acceptance, removal, and change of role or reseller. Nothing displaces that person afterward.
/// Also marks the accounts of the reseller's own people, who stay excluded after they have left it.
pub fn appoint_owner(tx: &mut Transaction<'_>, realm: &Realm) -> ServiceResult<()> {
    let customer = realm.customer().map(|id| Customer::load(tx, id)).transpose()?.flatten();
    let Some(terms) = customer.and_then(|it| it.reseller) else { return Ok(()) };
    tx.guard(&Person::prefix(realm));
    let rule = DnsRule::of(tx, realm, &terms.id)?;
    for person in tx.all(&Person::prefix(realm))? {
        let is_candidate =
            person.role == Role::CustomerAdmin && person.is_active() && may_be_resellers(&person);
        if is_candidate && !person.had_resellers_address && rule.resellers_addresses.contains(&person.address)
        {
            Person { had_resellers_address: true, ..person }.save(tx)?;
        }
    }
    rule.first.filter(Person::is_active).map_or(Ok(()), |it| Person { inviter: None, ..it }.save(tx))
}

/// Refuses if a reseller must not change, reset or remove `person`: an owner, or one who is due to be.
pub fn require_no_owner(view: &View<'_>, person: &Person) -> ServiceResult<()> {
    let Some(reseller) = reseller_of(view, person)? else { return Ok(()) };
    let first = DnsRule::of(view, &person.realm, &reseller)?.first;
    if is_owner(person) || first.is_some_and(|it| it.id == person.id && it.is_active()) {
        Err(ServiceError::Refused(format!(
            "{} is one of the customer's own administrators. Only another of them, or our support, can change, \
         reset or remove that account.",
            person.address
        )))
    } else {
        Ok(())
    }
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
    if widens && !may_be_resellers(person) && reseller_of(view, person)?.is_some() {
        Err(ServiceError::Refused(
            "Only a confirmed administrator of the organization can give this account more rights.".into(),
        ))
    } else {
        Ok(())
    }
}

/// Decides which accounts of a reseller's customer a TXT record confirms.
pub struct DnsRule {
    /// The first administrator, while the customer has no owner.
    first: Option<Person>,
    /// True if an administrator can confirm accounts.
    has_confirmed: bool,
    resellers_addresses: BTreeSet<String>,
}

impl DnsRule {
    /// Reads the rule for a customer's `realm`.
    pub fn of(view: &View<'_>, realm: &Realm, reseller: &ResellerId) -> ServiceResult<DnsRule> {
        let people = view.all(&Person::prefix(realm))?;
        let may_confirm =
            |it: &Person| it.role == Role::CustomerAdmin && it.withheld.is_none() && it.is_active();
        let resellers_people = view.all(&Person::prefix(&Realm::Reseller(reseller.clone())))?;
        let former = people.iter().filter(|it| it.had_resellers_address);
        let resellers_addresses =
            BTreeSet::from_iter(resellers_people.iter().chain(former).map(|it| it.address.clone()));
        let may_be_first =
            |it: &&Person| it.role == Role::CustomerAdmin && !resellers_addresses.contains(&it.address);
        let oldest = people.iter().filter(may_be_first).min_by_key(|it| it.created_at);
        Ok(DnsRule {
            has_confirmed: people.iter().any(may_confirm),
            first: oldest.filter(|_| !people.iter().any(is_owner)).cloned(),
            resellers_addresses,
        })
    }

    /// True if the account ends when the customer leaves its reseller.
    pub fn ends_with_reseller(&self, person: &Person) -> bool {
        may_be_resellers(person) && self.refusal(person).is_some()
    }

    /// Returns the reason why no TXT record confirms this account, if there is one.
    pub fn refusal(&self, person: &Person) -> Option<&'static str> {
        let is_first = self.first.as_ref().is_some_and(|it| it.id == person.id);
        if person.withheld.is_none() || !self.has_confirmed && (is_first || !may_be_resellers(person)) {
            None
        } else if !self.has_confirmed && self.resellers_addresses.contains(&person.address) {
            Some("This address belongs to the reseller. Invite the organization's own administrator instead.")
        } else if self.first.as_ref().is_some_and(|it| !it.is_active()) {
            Some(
                "Only a confirmed administrator of this organization can confirm this account. If its first \
                 invitation went to a wrong address, remove that account.",
            )
        } else {
            Some("Only a confirmed administrator of this organization can confirm this account.")
        }
    }
}
