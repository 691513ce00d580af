//! Pure. Tells a customer's own accounts from those that its reseller may hold.
//!
//! A reseller sees the links that it issues, and often runs the customer's DNS. So it must not be
//! able to confirm an account, nor to take away those who can.
//!
//! | account | a TXT record confirms it | the reseller removes, demotes or resets it |
//! | --- | --- | --- |
//! | confirmed, or last invited by our staff | yes | only if it is no administrator |
//! | the oldest administrator, while none is of the first kind | yes | yes |
//! | any other | no | yes |

use super::customer::Customer;
use super::error::ServiceResult;
use super::ids::{Realm, ResellerId};
use super::permission::Role;
use super::person::Person;
use super::timestamp::Timestamp;
use super::view::View;

/// True for an administrator whose account no reseller can hold.
pub fn is_owner(person: &Person) -> bool {
    person.role == Role::CustomerAdmin && !may_be_resellers(person)
}

fn may_be_resellers(person: &Person) -> bool {
    person.withheld.is_some() && person.inviter.as_ref().is_some_and(|it| it.person.realm != Realm::Staff)
}

/// Returns the reseller of the account's customer.
pub fn reseller_of(view: &View<'_>, person: &Person) -> ServiceResult<Option<ResellerId>> {
    let customer = person.realm.customer().map(|id| Customer::load(view, id)).transpose()?.flatten();
    Ok(customer.and_then(|it| it.reseller).map(|it| it.id))
}

/// Decides which accounts of a reseller's customer a TXT record confirms.
pub struct DnsRule {
    /// The time at which the first administrator was invited, while the customer has no owner.
    first_at: Option<Timestamp>,
    resellers_people: Vec<Person>,
}

impl DnsRule {
    /// Reads the rule for a customer's `realm`.
    pub fn of(view: &View<'_>, realm: &Realm, reseller: &ResellerId) -> ServiceResult<DnsRule> {
        let people = view.all(&Person::prefix(realm))?;
        let administrators = people.iter().filter(|it| it.role == Role::CustomerAdmin);
        Ok(DnsRule {
            first_at: administrators.map(|it| it.created_at).min().filter(|_| !people.iter().any(is_owner)),
            resellers_people: view.all(&Person::prefix(&Realm::Reseller(reseller.clone())))?,
        })
    }

    /// Returns the reason why no TXT record confirms this account, if there is one.
    pub fn refusal(&self, person: &Person) -> Option<&'static str> {
        if !may_be_resellers(person) {
            None
        } else if person.role != Role::CustomerAdmin || self.first_at != Some(person.created_at) {
            Some("Only a confirmed administrator of this organization can confirm this account.")
        } else if self.resellers_people.iter().any(|it| it.address == person.address) {
            Some(
                "This address belongs to the reseller. Invite the organization's own administrator, and remove this account.",
            )
        } else {
            None
        }
    }
}
