//! Pure. Customers, and the two indexes that list them by name.
//!
//! Restricted customers are missing from the open index. Staff without the mark read only that
//! index, so neither their answers nor the work for them depends on restricted customers.

use serde::{Deserialize, Serialize};

use super::error::ServiceResult;
use super::ids::CustomerId;
use super::kind::Kind;
use super::record::{Key, Prefix};
use super::timestamp::Timestamp;
use super::transaction::Transaction;
use super::view::View;

/// Characters of a name that decide its place in an index.
const SORT_CHARS: usize = 40;

/// An organisation whose mail is relayed.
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

    /// Returns the index of all customers, or of those that are not restricted.
    pub fn index(with_restricted: bool) -> Prefix<CustomerId> {
        Prefix::new(Kind::CustomerIndex, &format!("{}/", if with_restricted { "all" } else { "open" }))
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
        let index = Self::index(true);
        view.scan(index.as_str(), None)
            .filter_map(|(name, _)| CustomerId::parse(name.rsplit(' ').next()?))
            .collect()
    }

    /// Returns its name in the indexes.
    pub(super) fn position(&self) -> String {
        format!("{}{}", sort_name(&self.name), self.id)
    }

    pub(super) fn index_key(&self, with_restricted: bool) -> Key<CustomerId> {
        Self::index(with_restricted).key(&self.position())
    }

    /// Returns the customers of one index whose names sort as `name` does.
    pub fn namesakes(view: &View<'_>, name: &str, with_restricted: bool) -> Vec<CustomerId> {
        let start = Self::index(with_restricted).key(&sort_name(name));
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
        tx.put(&self.index_key(true), &self.id)?;
        if !self.restricted {
            tx.put(&self.index_key(false), &self.id)?;
        }
        Ok(())
    }

    /// Deletes the customer and its index entries, which ends all its sessions and keys.
    pub fn delete(&self, tx: &mut Transaction<'_>) {
        tx.delete(&Self::key(&self.id, self.restricted));
        tx.delete(&self.index_key(true));
        tx.delete(&self.index_key(false));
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
