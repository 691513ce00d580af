//! Pure. Customers, and the indexes that list them by name, for staff and for each reseller.
//!
//! Restricted customers are missing from the open indexes. People without the mark read only those,
//! so neither their answers nor the work for them depends on restricted customers.

use serde::{Deserialize, Serialize};

use super::error::ServiceResult;
use super::ids::{CustomerId, ResellerId};
use super::kind::Kind;
use super::record::{Key, Prefix};
use super::reseller_terms::{MailAccess, Terms};
use super::timestamp::Timestamp;
use super::transaction::Transaction;
use super::view::View;

/// Characters of a name that decide its place in an index.
const SORT_CHARS: usize = 40;

/// An organization whose mail is relayed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Customer {
    /// The id.
    pub id: CustomerId,
    /// The name. It need not be unique: a refusal would reveal a restricted customer.
    pub name: String,
    /// True if only staff who are US persons see the customer.
    pub restricted: bool,
    /// The end of the customer's consent that support reads its activity.
    pub support_access_until: Option<Timestamp>,
    /// The end of its consent that marked staff read the text of quarantined mail.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub content_access_until: Option<Timestamp>,
    /// See [`confirming_domain`](super::confirming_domain).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub confirming_domain: Option<ConfirmingDomain>,
    /// Its reseller.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reseller: Option<Terms>,
    /// The time of creation.
    pub created_at: Timestamp,
}

/// The domain whose TXT record confirms a customer's accounts.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConfirmingDomain {
    /// The name.
    pub name: String,
    /// True if the customer owns it, or has owned it.
    pub was_proven: bool,
    /// Until then, the first other domain that was proven. It takes the place of one that is removed unproven.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub first_proven: Option<String>,
}

impl Customer {
    /// Returns the key. Restricted customers have their own, which unmarked staff never look up.
    fn key(id: &CustomerId, restricted: bool) -> Key<Customer> {
        Key::new(Kind::Customer, &format!("{}/{id}", if restricted { "restricted" } else { "open" }))
    }

    /// Returns the index of all customers or of a reseller's, with or without the restricted ones.
    pub fn index(reseller: Option<&ResellerId>, with_restricted: bool) -> Prefix<CustomerId> {
        let owner = reseller.map(|id| format!("reseller/{id}/")).unwrap_or_default();
        Prefix::new(Kind::CustomerIndex, &format!("{owner}{}/", if with_restricted { "all" } else { "open" }))
    }

    /// Lists the ids of all customers.
    pub fn all_ids(view: &View<'_>) -> Vec<CustomerId> {
        Vec::from_iter(Self::ids_in(view, &Self::index(None, true)))
    }

    /// Returns what its reseller sees of its mail.
    pub fn resellers_access(&self) -> MailAccess {
        self.reseller.as_ref().map_or(MailAccess::None, |it| it.mail_access)
    }

    /// Returns the id of its reseller.
    pub fn reseller_id(&self) -> Option<&ResellerId> {
        self.reseller.as_ref().map(|it| &it.id)
    }

    /// Reads a customer, restricted or not. Requests go through `Principal::customer` instead.
    pub fn load(view: &View<'_>, id: &CustomerId) -> ServiceResult<Option<Customer>> {
        Self::find(view, id, true)
    }

    pub(super) fn find(
        view: &View<'_>,
        id: &CustomerId,
        with_restricted: bool,
    ) -> ServiceResult<Option<Customer>> {
        match view.get(&Self::key(id, false))? {
            None if with_restricted => view.get(&Self::key(id, true)),
            open => Ok(open),
        }
    }

    /// Lists all customers, restricted or not. Decodes nothing.
    pub fn ids(view: &View<'_>) -> Vec<CustomerId> {
        Self::ids_in(view, &Self::index(None, true))
    }

    /// Lists the customers in an [index](Customer::index). Decodes nothing.
    pub fn ids_in(view: &View<'_>, index: &Prefix<CustomerId>) -> Vec<CustomerId> {
        view.scan(index.as_str(), None)
            .filter_map(|(name, _)| CustomerId::parse(name.rsplit(' ').next()?))
            .collect()
    }

    /// Returns its name in the indexes.
    pub fn position(&self) -> String {
        format!("{}{}", sort_name(&self.name), self.id)
    }

    /// Returns its entries in the indexes.
    pub(super) fn index_keys(&self) -> Vec<Key<CustomerId>> {
        let owners = [None].into_iter().chain(self.reseller_id().map(Some));
        let lists = owners.flat_map(|owner| [(owner, true), (owner, false)]);
        let lists = lists.filter(|(_, with_restricted)| *with_restricted || !self.restricted);
        lists
            .map(|(owner, with_restricted)| Self::index(owner, with_restricted).key(&self.position()))
            .collect()
    }

    /// Returns the customers of one index whose names sort as `name` does.
    pub fn namesakes(view: &View<'_>, name: &str, index: &Prefix<CustomerId>) -> Vec<CustomerId> {
        let start = index.key(&sort_name(name));
        view.scan(start.as_str(), None).filter_map(|(id, _)| CustomerId::parse(id)).collect()
    }

    /// Writes the customer and its index entries.
    pub fn save(&self, tx: &mut Transaction<'_>) -> ServiceResult<()> {
        let key = Self::key(&self.id, self.restricted);
        if let Some(old) = Self::load(tx, &self.id)? {
            // Moving the stored bytes keeps the fields that this version does not know.
            let bytes = tx.bytes(Self::key(&old.id, old.restricted).as_str()).map(<[u8]>::to_vec);
            old.delete(tx);
            tx.write(key.as_str(), bytes, None);
        }
        tx.put(&key, self)?;
        self.index_keys().iter().try_for_each(|key| tx.put(key, &self.id))
    }

    /// Deletes the customer and its index entries, which ends all its sessions and keys.
    pub fn delete(&self, tx: &mut Transaction<'_>) {
        tx.delete(&Self::key(&self.id, self.restricted));
        self.index_keys().iter().for_each(|key| tx.delete(key));
    }

    /// True while the customer lets marked staff read the text of quarantined mail.
    pub fn admits_reading(&self, now: Timestamp) -> bool {
        self.content_access_until.is_some_and(|until| now < until)
    }

    /// True while the customer lets support read its activity.
    pub fn admits_support(&self, now: Timestamp) -> bool {
        self.support_access_until.is_some_and(|until| now < until)
    }
}

/// Returns the start of an index entry. Two blanks put "Bay" before "Bay Clinic".
fn sort_name(name: &str) -> String {
    name.to_lowercase().chars().take(SORT_CHARS).chain([' ', ' ']).collect()
}
