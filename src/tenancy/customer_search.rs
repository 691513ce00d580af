//! Pure. Finds the customers that staff mean by what they typed or pasted.
//!
//! | search | finds the customer |
//! | --- | --- |
//! | any words, or `@domain` | whose name and domains contain them |
//! | a whole address | who has a person with it, or has claimed its domain |
//! | an id, also in a link | who has it, or whose person or API key has it |
//!
//! Each node keeps these words in memory, so a search decodes no record and needs no lock on the
//! queue. Restricted customers have their own list, which a search by unmarked staff never reads.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

use holdfast_core::queue::tables::recent_keys::SeenChanges;

use super::api_key::ApiKey;
use super::customer::Customer;
use super::domain::Domain;
use super::error::ServiceResult;
use super::ids::{CustomerId, Realm};
use super::input;
use super::kind::Kind;
use super::paging::{Page, PageRequest, SCAN_MAX};
use super::person::Person;
use super::search::normal;
use super::unicode::readable;
use super::view::View;

/// The kinds of records that the words come from. The customer is among the first two parts of their keys.
const SOURCES: [Kind; 4] = [Kind::Customer, Kind::Domain, Kind::Person, Kind::ApiKey];

/// The words that lead to one customer. Each text has a line for each word.
struct Words {
    id: CustomerId,
    /// Its name and domains, in normal form.
    names: String,
    /// The same as people read them, if that differs.
    readable: Option<String>,
    /// The ids and addresses that count only as a whole. Its domains follow an `@`.
    whole: String,
}

impl Words {
    fn of(view: &View<'_>, customer: &Customer) -> Words {
        let id = customer.id.clone();
        let realm = Realm::Customer(customer.id.clone());
        let domains = view.names(&Domain::prefix(&id));
        let people = view.names(&Person::prefix(&realm));
        let addresses = people.iter().filter_map(|it| view.peek(&Person::prefix(&realm).key(it)).ok()?);
        let mut whole = Vec::from_iter(addresses.map(|person| person.address));
        whole.extend(domains.iter().map(|name| format!("@{name}")));
        whole.extend(people.into_iter().chain(view.names(&ApiKey::prefix(&realm))).chain([id.to_string()]));
        let names = Vec::from_iter([normal(&customer.name)].into_iter().chain(domains));
        let readable = Vec::from_iter(names.iter().map(|it| normal(&readable(it)))).join("\n");
        let names = names.join("\n");
        Words { id, readable: (readable != names).then_some(readable), names, whole: whole.join("\n") }
    }
}

/// The words of all customers.
#[derive(Default)]
pub struct CustomerSearch {
    seen: SeenChanges,
    /// The customers whose words must be read again.
    outdated: BTreeSet<CustomerId>,
    /// The open customers and the restricted ones, each by its position in the list of customers.
    lists: [BTreeMap<String, Words>; 2],
    positions: BTreeMap<CustomerId, String>,
}

impl CustomerSearch {
    /// Reads some of what has changed. Returns true if nothing is left.
    pub fn update(&mut self, view: &View<'_>) -> bool {
        match view.changed(&mut self.seen, &SOURCES) {
            Some(keys) => self
                .outdated
                .extend(keys.iter().flat_map(|key| key.split('/').take(2)).filter_map(CustomerId::parse)),
            None => {
                self.outdated.extend(Customer::ids(view).into_iter().chain(self.positions.keys().cloned()))
            }
        }
        let touched_max = view.touched() + SCAN_MAX;
        while view.touched() < touched_max
            && let Some(id) = self.outdated.pop_first()
        {
            if let Some(position) = self.positions.remove(&id) {
                self.lists.iter_mut().for_each(|list| drop(list.remove(&position)));
            }
            if let Ok(Some(customer)) = Customer::load(view, &id) {
                let position = customer.position();
                let words = Words::of(view, &customer);
                self.lists[usize::from(customer.restricted)].insert(position.clone(), words);
                self.positions.insert(id, position);
            }
        }
        self.outdated.is_empty()
    }

    /// Returns a page of the customers that `request` means, by name.
    pub fn find(&self, request: &PageRequest, with_restricted: bool) -> ServiceResult<Page<CustomerId>> {
        let [words, meant] = request.spellings();
        let typed = request.search();
        let limit = request.limit()?;
        let address = input::address("q", &typed).ok();
        let domain = address.as_ref().and_then(|it| Some(it[it.find('@')?..].to_owned()));
        let id = typed.split(|c: char| !c.is_ascii_alphanumeric()).find_map(CustomerId::parse);
        let whole = Vec::from_iter(address.into_iter().chain(domain).chain(id.map(|it| it.to_string())));
        let is_meant = |it: &Words| {
            words.are_in_normal(&it.names)
                || meant.are_in_normal(it.readable.as_ref().unwrap_or(&it.names))
                || whole.iter().any(|word| it.whole.contains(word) && it.whole.lines().any(|own| own == word))
        };
        let after = (request.position()?.map_or(Bound::Unbounded, Bound::Excluded), Bound::Unbounded);
        let found = self.lists[..=usize::from(with_restricted)].iter().flat_map(|list| {
            let found = list.range(after.clone()).filter(|(_, words)| is_meant(words)).take(limit + 1);
            found.map(|(position, words)| (position.clone(), words.id.clone()))
        });
        Page::of(found.collect(), request)
    }
}
