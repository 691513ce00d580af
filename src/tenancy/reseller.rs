//! Pure. Resellers.
//!
//! A reseller's people act at its customers as staff do: they run them, but never speak for them.

use std::collections::BTreeSet;

use holdfast_core::queue::quarantine::QuarantineOwner;
use serde::{Deserialize, Serialize};

use super::customer::Customer;
use super::error::{ServiceError, ServiceResult};
use super::filter::defaults::FilterDefaults;
use super::ids::{CustomerId, Realm, ResellerId};
use super::kind::Kind;
use super::person::Person;
use super::record::{Key, Prefix};
use super::timestamp::Timestamp;
use super::transaction::Transaction;
use super::view::View;

/// Most resellers.
pub const RESELLERS_MAX: usize = 2000;
/// Most customers of one reseller.
pub const CUSTOMERS_MAX: usize = 2000;

/// An organization that sells the service, and runs it for its customers.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Reseller {
    /// The id. A customer names it to move there.
    pub id: ResellerId,
    /// The name on its customers' pages and mails.
    pub name: String,
    /// The way to reach its support; empty if none is named.
    pub support: String,
    /// The version of its logo, if it has one.
    pub logo: Option<String>,
    /// The settings that its customers' domains have until they set their own.
    pub defaults: FilterDefaults,
    /// The time of creation.
    pub created_at: Timestamp,
}

impl Person {
    /// True if the person works for the customer's reseller, and sees that customer.
    pub fn serves(&self, customer: &Customer) -> bool {
        customer.reseller_id().is_some_and(|id| self.realm.reseller() == Some(id))
            && (self.us_person || !customer.restricted)
            && self.customers.as_ref().is_none_or(|all| all.contains(&customer.id))
    }
}

impl Reseller {
    /// Returns the list of all resellers, by id.
    pub fn prefix() -> Prefix<Reseller> {
        Prefix::new(Kind::Reseller, "")
    }

    /// Returns the key.
    pub fn key(id: &ResellerId) -> Key<Reseller> {
        Self::prefix().key(id.as_str())
    }

    /// Returns the key of the logo, which is stored in base64.
    pub fn logo_key(id: &ResellerId) -> Key<String> {
        Key::new(Kind::ResellerLogo, id.as_str())
    }

    /// Returns its realm.
    pub fn realm(&self) -> Realm {
        Realm::Reseller(self.id.clone())
    }

    /// Reads the reseller that `realm` is, or whose customer it is.
    pub fn of(view: &View<'_>, realm: &Realm) -> ServiceResult<Option<Reseller>> {
        let id = match realm {
            Realm::Staff => None,
            Realm::Reseller(id) => Some(id.clone()),
            Realm::Customer(id) => Customer::load(view, id)?.and_then(|it| it.reseller).map(|it| it.id),
        };
        id.map_or(Ok(None), |id| view.get(&Self::key(&id)))
    }

    /// Lists the customers of all resellers. Decodes nothing.
    pub fn all_customers(view: &View<'_>) -> BTreeSet<CustomerId> {
        BTreeSet::from_iter(Customer::ids_in(view, &Prefix::new(Kind::CustomerIndex, "reseller/")))
    }

    /// Returns the name under which its list of senders is kept, like that of a domain.
    pub fn senders(id: &ResellerId) -> QuarantineOwner {
        QuarantineOwner { customer: Realm::Reseller(id.clone()).to_string(), domain: "-".into() }
    }

    /// Returns that name for the reseller of a domain's customer.
    pub fn senders_of(view: &View<'_>, owner: &QuarantineOwner) -> ServiceResult<Option<QuarantineOwner>> {
        // Each recipient of filtered mail passes here.
        let has_lists = view.scan(&Kind::Sender.key("reseller-"), None).next().is_some();
        let Some(id) = has_lists.then(|| CustomerId::parse(&owner.customer)).flatten() else {
            return Ok(None);
        };
        Ok(Customer::load(view, &id)?.and_then(|it| it.reseller_id().map(Self::senders)))
    }
}

/// Checks that a reseller has room for another customer. It counts only those that the caller may know of.
pub fn admit_customer(tx: &mut Transaction<'_>, id: &ResellerId, with_restricted: bool) -> ServiceResult<()> {
    tx.guard(&Customer::index(Some(id), true));
    if tx.names(&Customer::index(Some(id), with_restricted)).len() < CUSTOMERS_MAX {
        Ok(())
    } else {
        Err(ServiceError::Refused(format!("A reseller can have {CUSTOMERS_MAX} customers. Ask support.")))
    }
}
