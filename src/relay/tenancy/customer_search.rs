//! Pure. Decides whether staff mean a customer by what they typed or pasted.
//!
//! | search | finds the customer |
//! | --- | --- |
//! | any text | whose name or domain contains it |
//! | a whole address | who has a person with it, or has claimed its domain |
//! | an id, also in a link | who has it, or whose person or API key has it |

use super::api_key::ApiKey;
use super::domain::Domain;
use super::ids::{CustomerId, KeyId, PersonId, Realm};
use super::input;
use super::paging::PageRequest;
use super::person::{Person, PersonRef};
use super::view::View;

/// A search, taken apart once for all customers.
pub(super) struct CustomerSearch {
    /// True for a name or domain that contains the text.
    pub(super) matches: Box<dyn Fn(&str) -> bool>,
    address: Option<String>,
    id: Option<CustomerId>,
}

impl CustomerSearch {
    pub(super) fn new(request: &PageRequest) -> CustomerSearch {
        let text = request.search();
        CustomerSearch {
            matches: Box::new(request.matcher()),
            address: input::address("q", &text).ok(),
            id: text.split(|c: char| !c.is_ascii_alphanumeric()).find_map(CustomerId::parse),
        }
    }

    /// True if the search names the id, a domain, a person or a key of `customer`.
    pub(super) fn leads_to(&self, view: &View<'_>, customer: &CustomerId) -> bool {
        let (realm, has) = (Realm::Customer(customer.clone()), |key: &str| view.bytes(key).is_some());
        let has_address = |address: &String| {
            has(PersonRef::address_key(address, &realm).as_str())
                || address.split_once('@').is_some_and(|(_, name)| has(Domain::key(customer, name).as_str()))
        };
        let has_id = |id: &CustomerId| {
            id == customer
                || PersonId::parse(id.as_str()).is_some_and(|id| has(Person::key(&realm, &id).as_str()))
                || KeyId::parse(id.as_str()).is_some_and(|id| has(ApiKey::key(&realm, &id).as_str()))
        };
        self.address.as_ref().is_some_and(has_address)
            || self.id.as_ref().is_some_and(has_id)
            || view.scan(Domain::prefix(customer).as_str(), None).any(|(name, _)| (self.matches)(name))
    }
}
