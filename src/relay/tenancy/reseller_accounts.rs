//! Pure. Tells a customer's own accounts from those that its reseller may hold.
//!
//! A reseller sees the links that it issues, and often runs the customer's DNS. So it must not be
//! able to confirm an account, nor to take away those who can.
//!
//! An *owner* is an administrator who is confirmed, or whom our staff invited last. One must stay.
//! Until there is one, the *first administrator* stands for the customer: its oldest account.
//!
//! | the customer has | a TXT record confirms |
//! | --- | --- |
//! | a confirmed administrator who can log in | nobody |
//! | only other owners | the accounts that our staff invited last |
//! | no owner yet | those, and its first administrator |

use std::collections::BTreeSet;

use super::customer::Customer;
use super::error::{ServiceError, ServiceResult};
use super::ids::{PersonId, Realm, ResellerId};
use super::permission::Role;
use super::person::Person;
use super::transaction::Transaction;
use super::view::View;

/// True for an administrator whose account no reseller can hold.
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
    match tx.all(&people)?.iter().any(replaces) {
        true => Ok(()),
        false => Err(ServiceError::Refused(format!(
            "{} is the last of the organization's own administrators. First confirm another, or invite \
             one and wait until the invitation is accepted.",
            person.address
        ))),
    }
}

/// Returns the first administrator among all of a customer's `people`, unless it has an owner.
fn first_administrator(people: &[Person]) -> Option<&Person> {
    let first = people.iter().min_by_key(|it| it.created_at)?;
    let is_alone = people.iter().all(|it| it.id == first.id || it.created_at > first.created_at);
    (is_alone && first.role == Role::CustomerAdmin && !people.iter().any(is_owner)).then_some(first)
}

/// Refuses if a reseller must not change, reset or remove `person`: an owner, or an active first administrator.
pub fn require_no_owner(view: &View<'_>, person: &Person) -> ServiceResult<()> {
    if reseller_of(view, person)?.is_none() {
        return Ok(());
    }
    let people = view.all(&Person::prefix(&person.realm))?;
    match is_owner(person)
        || first_administrator(&people).is_some_and(|it| it.id == person.id && it.is_active())
    {
        true => Err(ServiceError::Refused(format!(
            "{} is one of the customer's own administrators. Only another of them, or our support, can change, \
             reset or remove that account.",
            person.address
        ))),
        false => Ok(()),
    }
}

/// Refuses if `role` and `domains` give more rights to an account that a reseller's customer holds itself.
pub fn require_no_wider_rights(
    view: &View<'_>,
    person: &Person,
    role: Role,
    domains: &BTreeSet<String>,
) -> ServiceResult<()> {
    let widens = match role > person.role {
        // An open invitation is issued again for the higher role, and then counts as the reseller's.
        true => person.invitation.is_none(),
        false => !domains.is_subset(&person.domains) && person.role.is_per_domain(),
    };
    match widens && !may_be_resellers(person) && reseller_of(view, person)?.is_some() {
        true => Err(ServiceError::Refused(
            "Only a confirmed administrator of the organization can give this account more rights.".into(),
        )),
        false => Ok(()),
    }
}

/// Decides which accounts of a reseller's customer a TXT record confirms.
pub struct DnsRule {
    /// The first administrator, while the customer has no owner.
    first: Option<PersonId>,
    /// True if an administrator can confirm accounts.
    has_confirmed: bool,
    resellers_people: Vec<Person>,
}

impl DnsRule {
    /// Reads the rule for a customer's `realm`.
    pub fn of(view: &View<'_>, realm: &Realm, reseller: &ResellerId) -> ServiceResult<DnsRule> {
        let people = view.all(&Person::prefix(realm))?;
        let may_confirm =
            |it: &Person| it.role == Role::CustomerAdmin && it.withheld.is_none() && it.is_active();
        Ok(DnsRule {
            has_confirmed: people.iter().any(may_confirm),
            first: first_administrator(&people).map(|it| it.id.clone()),
            resellers_people: view.all(&Person::prefix(&Realm::Reseller(reseller.clone())))?,
        })
    }

    /// True if the account ends when the customer leaves its reseller.
    pub fn ends_with_reseller(&self, person: &Person) -> bool {
        may_be_resellers(person) && self.refusal(person).is_some()
    }

    /// Returns the reason why no TXT record confirms this account, if there is one.
    pub fn refusal(&self, person: &Person) -> Option<&'static str> {
        let is_first = self.first.as_ref() == Some(&person.id);
        if person.withheld.is_none() {
            None
        } else if self.has_confirmed || may_be_resellers(person) && !is_first {
            Some("Only a confirmed administrator of this organization can confirm this account.")
        } else if may_be_resellers(person)
            && self.resellers_people.iter().any(|it| it.address == person.address)
        {
            Some(
                "This address belongs to the reseller. Log in as this account, invite the organization's own \
                 administrator, and then remove this account. Or ask our support to invite that administrator.",
            )
        } else {
            None
        }
    }
}
