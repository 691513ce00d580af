//! Pure. The credentials by which a customer's servers send, and the index that finds them.
//!
//! An index entry is `BUCKET/CUSTOMER/ID`. Two customers may name the same network, because the
//! sender's domain selects the customer.

use std::collections::BTreeSet;
use std::net::IpAddr;

use holdfast_base::config::{Cloud, parse_networks};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::error::ServiceResult;
use crate::ids::{CredentialId, CustomerId};
use crate::kind::Kind;
use crate::maker::Maker;
use crate::record::{Key, Prefix};
use crate::timestamp::Timestamp;
use crate::transaction::Transaction;
use crate::view::View;

/// Most credentials of one customer.
pub const CREDENTIALS_MAX: usize = 100;

/// How a client authenticates with a credential.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum CredentialKind {
    /// By user name and password.
    #[default]
    Login,
    /// By its address, once staff have approved the networks.
    Network,
    /// By an address of Microsoft 365, its tenant's id and its own DKIM signature.
    Microsoft,
    /// By an address of Google Workspace and its own DKIM signature.
    Google,
}

impl CredentialKind {
    /// All kinds.
    pub const ALL: [CredentialKind; 4] = [Self::Login, Self::Network, Self::Microsoft, Self::Google];

    /// Returns its name in the API, and that for people.
    pub fn names(self) -> (&'static str, &'static str) {
        match self {
            Self::Login => ("login", "Login"),
            Self::Network => ("network", "Fixed IP addresses"),
            Self::Microsoft => ("microsoft", "Microsoft 365"),
            Self::Google => ("google", "Google Workspace"),
        }
    }

    /// Returns its cloud, if it has one.
    pub fn cloud(self) -> Option<Cloud> {
        match self {
            Self::Login | Self::Network => None,
            Self::Microsoft => Some(Cloud::Microsoft),
            Self::Google => Some(Cloud::Google),
        }
    }
}

/// A part of the index.
#[derive(Clone, Copy)]
pub enum Bucket<'a> {
    /// The login with this user name.
    Login(&'a CredentialId),
    /// The networks near this address.
    Near(IpAddr),
    /// The tenants of a cloud.
    Cloud(Cloud),
    /// The networks that await approval.
    Unapproved,
}

impl Bucket<'_> {
    /// Returns the shortest prefix of a network credential. All its addresses then share a bucket.
    pub fn prefix_bits_min(address: IpAddr) -> u32 {
        if address.is_ipv4() { 16 } else { 32 }
    }

    fn prefix(self) -> Prefix<()> {
        let name = match self {
            Bucket::Login(id) => format!("login-{id}/"),
            Bucket::Near(address) => match address.to_canonical() {
                IpAddr::V4(v4) => format!("v4-{:x}/", v4.to_bits() >> 16),
                IpAddr::V6(v6) => format!("v6-{:x}/", v6.to_bits() >> 96),
            },
            Bucket::Cloud(Cloud::Microsoft) => "microsoft/".into(),
            Bucket::Cloud(Cloud::Google) => "google/".into(),
            Bucket::Unapproved => "unapproved/".into(),
        };
        Prefix::new(Kind::CredentialIndex, &name)
    }

    /// Reads its credentials one by one: those of `customer`, or of all.
    pub fn read<'v>(
        self,
        view: &'v View<'v>,
        customer: Option<&CustomerId>,
    ) -> impl Iterator<Item = ServiceResult<SendingCredential>> + use<'v> {
        let prefix = self.prefix();
        let start = prefix.key(customer.map_or("", CustomerId::as_str));
        view.queue().records().range(start.as_str(), None).filter_map(move |(key, _)| {
            view.peek(&Key::new(Kind::Credential, &key[prefix.as_str().len()..])).transpose()
        })
    }
}

/// A credential.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SendingCredential {
    /// The customer.
    pub customer: CustomerId,
    /// The id, which is a login's user name.
    pub id: CredentialId,
    /// The purpose, for people.
    pub name: String,
    /// The kind.
    pub kind: CredentialKind,
    /// The hash of a login's password.
    pub secret_hash: Option<String>,
    /// The id of a Microsoft tenant, in lower case.
    pub tenant: Option<String>,
    /// The networks from which it works; empty for all.
    pub networks: Vec<String>,
    /// The domains as which it sends, while the customer owns them; empty for all.
    pub domains: BTreeSet<String>,
    /// True if its mail may have a foreign author or envelope sender.
    pub forwarding: bool,
    /// True while a network waits for staff.
    pub awaits_approval: bool,
    /// True if staff who are no US persons made it.
    pub is_by_unmarked_staff: bool,
    /// The one who has created it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub maker: Option<Maker>,
    /// The end, if it has one.
    pub expires_at: Option<Timestamp>,
    /// The time of creation.
    pub created_at: Timestamp,
}

impl SendingCredential {
    /// Returns the list of a customer's credentials, by id.
    pub fn prefix(customer: &CustomerId) -> Prefix<SendingCredential> {
        Prefix::new(Kind::Credential, &format!("{customer}/"))
    }

    /// Reads the login with the user name `user`.
    pub fn of_user(view: &View<'_>, user: &str) -> ServiceResult<Option<SendingCredential>> {
        CredentialId::parse(user).and_then(|id| Bucket::Login(&id).read(view, None).next()).transpose()
    }

    /// Reads the credentials of a Microsoft tenant. No others are decoded.
    pub fn of_tenant<'v>(
        view: &'v View<'v>,
        tenant: &str,
    ) -> impl Iterator<Item = ServiceResult<SendingCredential>> + use<'v> {
        let prefix = Kind::Credential.key("");
        let field = format!("\"tenant\":{tenant:?}");
        let all = view.queue().records().range(&prefix, None);
        all.filter(move |(_, record)| memchr::memmem::find(&record.value, field.as_bytes()).is_some())
            .filter_map(move |(key, _)| {
                view.peek(&Key::new(Kind::Credential, &key[prefix.len()..])).transpose()
            })
    }

    /// True if it is not limited to other domains than `domain`.
    pub fn covers(&self, domain: &str) -> bool {
        self.domains.is_empty() || self.domains.contains(domain)
    }

    /// True if it works from `client`, which is `None` if a proxy did not name it.
    pub fn admits(&self, client: Option<IpAddr>) -> bool {
        let is_within =
            |client| parse_networks(&self.networks).iter().any(|network| network.contains(client));
        self.networks.is_empty() || client.is_some_and(is_within)
    }

    /// True if it has reached its end.
    pub fn has_expired(&self, now: Timestamp) -> bool {
        self.expires_at.is_some_and(|end| end <= now)
    }

    fn index_key(&self, bucket: Bucket<'_>) -> Key<()> {
        bucket.prefix().key(&format!("{}/{}", self.customer, self.id))
    }

    fn index_keys(&self) -> Vec<Key<()>> {
        let buckets = match self.kind.cloud() {
            Some(cloud) => vec![Bucket::Cloud(cloud)],
            None if self.kind == CredentialKind::Login => vec![Bucket::Login(&self.id)],
            None => parse_networks(&self.networks).iter().map(|it| Bucket::Near(it.prefix().0)).collect(),
        };
        let unapproved = self.awaits_approval.then_some(Bucket::Unapproved);
        buckets.into_iter().chain(unapproved).map(|bucket| self.index_key(bucket)).collect()
    }

    /// True if one of a customer's networks awaits approval. Reads nothing of other customers.
    pub fn any_awaits_approval(view: &View<'_>, customer: &CustomerId) -> bool {
        view.scan(Bucket::Unapproved.prefix().key(&format!("{customer}/")).as_str(), None).next().is_some()
    }

    /// Writes the credential and its index entries. Its kind and networks never change.
    pub fn save(&self, tx: &mut Transaction<'_>) -> ServiceResult<()> {
        tx.delete(&self.index_key(Bucket::Unapproved));
        self.index_keys().iter().try_for_each(|key| tx.put(key, &()))?;
        tx.put(&Self::prefix(&self.customer).key(self.id.as_str()), self)
    }

    /// Deletes the credential and its index entries.
    pub fn delete(&self, tx: &mut Transaction<'_>) {
        self.index_keys().iter().for_each(|key| tx.delete(key));
        tx.delete(&Self::prefix(&self.customer).key(self.id.as_str()));
    }

    /// Deletes those of a customer's credentials that `is_meant` selects.
    pub fn delete_all(
        tx: &mut Transaction<'_>,
        customer: &CustomerId,
        is_meant: fn(&&SendingCredential) -> bool,
    ) -> ServiceResult<()> {
        tx.guard(&Self::prefix(customer));
        tx.all(&Self::prefix(customer))?.iter().filter(is_meant).for_each(|it| it.delete(tx));
        Ok(())
    }
}
