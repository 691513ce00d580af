//! Pure. API keys, written `hf_ID_SECRET`. A key belongs to its maker, or to its customer.
//!
//! A person's key never exceeds that person's present rights, and ends with their account.

use std::collections::BTreeSet;
use std::net::IpAddr;

use holdfast_base::config::parse_networks;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::error::ServiceResult;
use super::ids::{KeyId, Realm};
use super::kind::Kind;
use super::permission::Permissions;
use super::person::PersonRef;
use super::record::{Key, Prefix};
use super::secret;
use super::timestamp::Timestamp;
use super::transaction::Transaction;
use super::view::View;

/// Most keys in one realm.
pub const KEYS_MAX: usize = 100;

/// An API key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ApiKey {
    /// The realm in which the key acts.
    pub realm: Realm,
    /// The id.
    pub id: KeyId,
    /// The purpose, for people.
    pub name: String,
    /// The hash of the secret.
    pub secret_hash: String,
    /// The person who made the key.
    pub maker: PersonRef,
    /// The maker's `key_epoch` at that time.
    pub maker_epoch: u64,
    /// True if it belongs to the customer, and outlasts its maker's account.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_customers: bool,
    /// The permissions.
    pub permissions: Permissions,
    /// The domains to which the key is limited; empty for all.
    pub domains: BTreeSet<String>,
    /// The networks from which the key works, in CIDR notation; empty for all.
    pub networks: Vec<String>,
    /// The end of the key.
    pub expires_at: Timestamp,
    /// The time of creation.
    pub created_at: Timestamp,
}

/// The last use of a key. It is a record of its own, so that writing it conflicts with no request.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct KeyUse {
    /// The time, to within ten minutes.
    pub at: Timestamp,
    /// The address from which the request came.
    pub client: IpAddr,
}

impl KeyUse {
    /// Time after which a further use is written.
    pub const PRECISION_S: u64 = 600;
}

impl ApiKey {
    /// Returns the key of its last use.
    pub fn use_key(&self) -> Key<KeyUse> {
        Key::new(Kind::KeyUse, &format!("{}/{}", self.realm, self.id))
    }

    /// Returns the list of a realm's keys, by id.
    pub fn prefix(realm: &Realm) -> Prefix<ApiKey> {
        Prefix::new(Kind::ApiKey, &format!("{realm}/"))
    }

    /// Returns the key of the record.
    pub fn key(realm: &Realm, id: &KeyId) -> Key<ApiKey> {
        Self::prefix(realm).key(id.as_str())
    }

    /// Returns the index entry. It is found by the secret, so an id alone reveals nothing.
    fn realm_key(secret_hash: &str) -> Key<Realm> {
        Key::new(Kind::KeyRealm, secret_hash)
    }

    /// Returns the bearer token, given the secret whose hash the key holds.
    pub fn token(&self, secret: &str) -> String {
        format!("hf_{}_{secret}", self.id)
    }

    /// Returns the key of a bearer token, whether or not it has expired.
    pub fn find(view: &View<'_>, token: &str) -> ServiceResult<Option<ApiKey>> {
        let (id, secret) =
            token.strip_prefix("hf_").and_then(|rest| rest.split_once('_')).unwrap_or_default();
        let hash = secret::hash(secret);
        let (Some(id), Some(realm)) = (KeyId::parse(id), view.get(&Self::realm_key(&hash))?) else {
            return Ok(None);
        };
        Ok(view.get(&Self::key(&realm, &id))?.filter(|key| secret::equal(&key.secret_hash, &hash)))
    }

    /// True if the key works from `client`.
    pub fn admits(&self, client: IpAddr) -> bool {
        self.networks.is_empty() || parse_networks(&self.networks).iter().any(|net| net.contains(client))
    }

    /// Writes the key and its index entry.
    pub fn save(&self, tx: &mut Transaction<'_>) -> ServiceResult<()> {
        tx.put(&Self::realm_key(&self.secret_hash), &self.realm)?;
        tx.put(&Self::key(&self.realm, &self.id), self)
    }

    /// Deletes the key and its index entry.
    pub fn delete(&self, tx: &mut Transaction<'_>) {
        tx.delete(&self.use_key());
        tx.delete(&Self::realm_key(&self.secret_hash));
        tx.delete(&Self::key(&self.realm, &self.id));
    }
}
