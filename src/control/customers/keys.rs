//! Creates, lists and revokes API keys.
//!
//! The keys of US persons are absent for their unmarked colleagues: a name or a domain could reveal
//! a restricted customer.
//!
//! A key that is limited to domains manages no people, keys, settings or list of domains. Revoking
//! a key removes none of the keys and accounts that it has made.

use std::collections::BTreeSet;

use holdfast_base::config::parse_networks;
use holdfast_core::queue::feature_level;
use holdfast_tenancy::api_key::{ApiKey, KEYS_MAX, KeyUse};
use holdfast_tenancy::domain::Domain;
use holdfast_tenancy::{
    Credential, Event, KeyId, Page, PageRequest, Permission, Permissions, Principal, Realm, RealmName, Role,
    ServiceError, ServiceResult, Timestamp, View, input, people, secret,
};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::caller::Caller;
use super::context::require_level;

/// The lifetime of a key unless its maker names an end.
pub const DAYS_DEFAULT: u64 = 90;
/// The longest lifetime of a key.
pub const DAYS_MAX: u64 = 1825;
const DAY_S: u64 = 24 * 3600;
const NETWORKS_MAX: usize = 50;
/// Longest IPv6 address with a prefix length.
const NETWORK_CHARS_MAX: usize = 49;

/// The state of a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum KeyState {
    /// The key works.
    Active,
    /// The key has reached its end.
    Expired,
    /// The key's maker was removed or reset, or has lost access.
    Disabled,
}

/// The one to whom a key belongs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum KeyOwner {
    /// Its maker. It ends if their account is reset or removed.
    #[default]
    Maker,
    /// The customer. It outlasts its maker's account, and cannot manage people or keys.
    Customer,
}

/// An API key, without its secret.
#[derive(Clone, Debug, Serialize, JsonSchema)]
#[schemars(rename = "Key")]
pub struct KeyInfo {
    /// The id, which is the middle part of `hf_ID_SECRET`.
    pub id: KeyId,
    /// The purpose.
    pub name: String,
    /// The address of the person who made the key; null if they were removed.
    pub maker: Option<String>,
    /// The one to whom it belongs.
    pub owner: KeyOwner,
    /// Its last use; null if it has none.
    pub last_use: Option<KeyUse>,
    /// The permissions. In a maker's key, each counts only while the maker has it too.
    pub permissions: Permissions,
    /// The domains to which the key is limited; empty for all.
    pub domains: BTreeSet<String>,
    /// The networks from which the key works; empty for all.
    pub networks: Vec<String>,
    /// The state.
    pub state: KeyState,
    /// The time of creation.
    pub created_at: Timestamp,
    /// The end of the key.
    pub expires_at: Timestamp,
}

/// A key to create. It cannot exceed the permissions, networks or end of the key that creates it.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct NewKey {
    /// The purpose.
    #[schemars(length(min = 1, max = 100), example = &"Directory sync")]
    pub name: String,
    /// The permissions.
    #[schemars(length(min = 1))]
    pub permissions: Vec<Permission>,
    /// The domains to which the key is limited; empty for all.
    #[serde(default)]
    pub domains: Vec<String>,
    /// The addresses or networks, in CIDR notation, from which the key works; empty for all.
    #[serde(default)]
    pub networks: Vec<String>,
    /// The one to whom it belongs. Only a customer's administrator, in the panel, can choose `customer`.
    #[serde(default)]
    pub owner: KeyOwner,
    /// The end of the key: in 90 days by default, in 1825 at most.
    pub expires_at: Option<Timestamp>,
}

/// A new key with its secret.
#[derive(Serialize, JsonSchema)]
pub struct CreatedKey {
    /// The key.
    #[serde(flatten)]
    pub key: KeyInfo,
    /// The bearer token. It cannot be shown again.
    pub secret: String,
}

/// The choices for a new person or key.
pub struct Grantable {
    /// The permissions that the caller can pass on.
    pub permissions: Permissions,
    /// The customer's domains; empty for staff.
    pub domains: Vec<String>,
}

impl Caller {
    /// Returns what the caller can grant in a realm where they have `permission`.
    pub fn grantable(&self, place: RealmName<'_>, permission: Permission) -> ServiceResult<Grantable> {
        self.read(|view| {
            let realm = self.principal.realm(view, place, permission)?;
            let domains = realm.customer().map(|id| view.names(&Domain::prefix(id))).unwrap_or_default();
            let permissions = self.principal.permissions.iter().copied().filter(|it| fits(view, *it, &realm));
            Ok(Grantable { permissions: permissions.collect(), domains })
        })
    }

    /// Lists keys by name.
    pub async fn keys(&self, place: RealmName<'_>, request: &PageRequest) -> ServiceResult<Page<KeyInfo>> {
        let (realm, page) = self.read(|view| {
            let realm = self.principal.realm(view, place, Permission::KeysManage)?;
            let mut items = Vec::new();
            for key in view.all(&ApiKey::prefix(&realm))? {
                if self.sees_key(view, &key)?
                    && (request.matches(&key.name) || request.names_id(key.id.as_str()))
                {
                    items.push((format!("{}  {}", key.name.to_lowercase(), key.id), info(view, key)?));
                }
            }
            Ok((realm, Page::of(items, request)?))
        })?;
        self.look(Event::new(&realm, "Looked at the API keys")).await?;
        Ok(page)
    }

    /// Reads a key.
    pub async fn key(&self, place: RealmName<'_>, id: &str) -> ServiceResult<KeyInfo> {
        let (realm, key) = self.read(|view| {
            let key = self.find_key(view, place, id)?;
            Ok((key.realm.clone(), info(view, key)?))
        })?;
        self.look(Event::new(&realm, "Looked at the API keys")).await?;
        Ok(key)
    }

    /// Refuses staff the keys of a reseller, whose rights would not be theirs.
    pub fn require_may_make_keys(&self, place: RealmName<'_>) -> ServiceResult<()> {
        if matches!(place, RealmName::Reseller(_)) && self.principal.is_staff() {
            Err(ServiceError::Forbidden("Only the reseller makes its keys.".into()))
        } else {
            Ok(())
        }
    }

    /// Creates a key.
    pub async fn create_key(&self, place: RealmName<'_>, new: &NewKey) -> ServiceResult<CreatedKey> {
        self.change(|tx| {
            let realm = self.principal.realm(tx, place, Permission::KeysManage)?;
            self.require_may_make_keys(place)?;
            let name = input::name("name", &new.name);
            let permissions = self.check_key_permissions(tx, &realm, new);
            let domains = people::check_domains(tx, &realm, &new.domains);
            let networks = check_networks(&new.networks, self.principal.key.as_ref());
            let end = check_end(new.expires_at, tx.now(), self.principal.key.as_ref());
            ServiceError::check_all(&[
                name.as_ref().err(),
                permissions.as_ref().err(),
                domains.as_ref().err(),
                networks.as_ref().err(),
                end.as_ref().err(),
            ])?;
            let is_customers = new.owner == KeyOwner::Customer;
            if is_customers && !self.may_make_customers_key() {
                return Err(ServiceError::invalid(
                    "owner",
                    "Only the customer's own administrator, logged in to the panel, can make such a key.",
                ));
            }
            if is_customers {
                require_level(tx, feature_level::ACCOUNTS)?;
            }
            tx.reserve(&ApiKey::prefix(&realm), KEYS_MAX, "keys")?;
            let maker = self.own_person(tx)?;
            let token = tx.new_token();
            let key = ApiKey {
                realm,
                id: tx.new_id(),
                name: name?,
                secret_hash: secret::hash(&token),
                maker: maker.reference(),
                maker_epoch: maker.key_epoch,
                is_customers,
                permissions: permissions?,
                domains: domains?,
                networks: networks?,
                expires_at: end?,
                created_at: tx.now(),
            };
            key.save(tx)?;
            let words: Vec<&str> = key.permissions.iter().map(|permission| permission.word()).collect();
            let event = Event::new(
                &key.realm,
                format!("Created the API key \"{}\" with {}", key.name, words.join(", ")),
            );
            Ok((CreatedKey { secret: key.token(&token), key: info(tx, key)? }, event))
        })
        .await
    }

    /// True if the caller can make a key that outlasts their account. A key or staff could so outlast their rights.
    pub fn may_make_customers_key(&self) -> bool {
        self.principal.session.is_some() && self.speaks_for_customer()
    }

    /// Deletes a key, which stops working at once.
    pub async fn revoke_key(&self, place: RealmName<'_>, id: &str) -> ServiceResult<()> {
        self.change(|tx| {
            let key = self.find_key(tx, place, id)?;
            if self.lacks_makers_mark(tx, &key)? {
                return Err(ServiceError::Forbidden(
                    "Only the customer or a US person can revoke a US person's key.".into(),
                ));
            }
            key.delete(tx);
            Ok(((), Event::new(&key.realm, format!("Revoked the API key \"{}\"", key.name))))
        })
        .await
    }

    fn find_key(&self, view: &View<'_>, place: RealmName<'_>, id: &str) -> ServiceResult<ApiKey> {
        let realm = self.principal.realm(view, place, Permission::KeysManage)?;
        match view.get(&ApiKey::key(&realm, &KeyId::parse(id).ok_or(ServiceError::NotFound)?))? {
            Some(key) if self.sees_key(view, &key)? => Ok(key),
            _ => Err(ServiceError::NotFound),
        }
    }

    fn sees_key(&self, view: &View<'_>, key: &ApiKey) -> ServiceResult<bool> {
        Ok(key.realm.customer().is_some() || !self.lacks_makers_mark(view, key)?)
    }

    fn lacks_makers_mark(&self, view: &View<'_>, key: &ApiKey) -> ServiceResult<bool> {
        Ok(self.principal.actor.is_unmarked_provider()
            && view.get(&key.maker.key())?.is_some_and(|maker| maker.us_person))
    }

    fn check_key_permissions(
        &self,
        view: &View<'_>,
        realm: &Realm,
        new: &NewKey,
    ) -> ServiceResult<Permissions> {
        let invalid = |fault: String| Err(ServiceError::invalid("permissions", fault));
        if new.permissions.is_empty() {
            return invalid("Choose at least one permission.".into());
        }
        for &permission in &new.permissions {
            let name = format!("\"{}\" (`{}`)", permission.label(), permission.word());
            if !fits(view, permission, realm) {
                return invalid(format!("{name} is not available for this key. Leave it out."));
            }
            if new.owner == KeyOwner::Customer && permission.grants_access() {
                return invalid(format!("{name} is for a key that belongs to a person. Leave it out."));
            }
            if permission.needs_all_domains() && !new.domains.is_empty() {
                return invalid(format!(
                    "{name} cannot be limited to some domains. Leave it out, or clear the domains."
                ));
            }
            self.principal.require(permission)?;
        }
        Ok(new.permissions.iter().copied().collect())
    }
}

/// True if a key in `realm` has a use for `permission`, and all nodes can read it.
fn fits(view: &View<'_>, permission: Permission, realm: &Realm) -> bool {
    let widest = match realm {
        Realm::Staff => Role::Superuser,
        Realm::Reseller(_) => Role::ResellerAdmin,
        Realm::Customer(_) => Role::CustomerAdmin,
    };
    (!permission.is_of_sending() || view.queue().level() >= feature_level::SENDING)
        && (permission != Permission::LogsView || view.queue().level() >= feature_level::ACCOUNTS)
        && widest.permissions().contains(&permission)
}

pub(super) fn check_networks(typed: &[String], parent: Option<&ApiKey>) -> ServiceResult<Vec<String>> {
    let allowed = parent.map_or(&[][..], |parent| &parent.networks);
    let is_wrong = |text: &&String| {
        text.len() > NETWORK_CHARS_MAX || parse_networks(std::slice::from_ref(*text)).is_empty()
    };
    let fault = if typed.len() > NETWORKS_MAX {
        format!("Name at most {NETWORKS_MAX} networks.")
    } else if let Some(wrong) = typed.iter().find(is_wrong) {
        format!(
            "\"{wrong:.NETWORK_CHARS_MAX$}\" is not an address or the start of a network. \
             Write it like 192.0.2.7 or 192.0.2.0/24."
        )
    } else if !allowed.is_empty() && (typed.is_empty() || typed.iter().any(|it| !allowed.contains(it))) {
        format!("Choose from the networks of the key that you are using: {}.", allowed.join(", "))
    } else {
        return Ok(typed.to_vec());
    };
    Err(ServiceError::invalid("networks", fault))
}

fn check_end(typed: Option<Timestamp>, now: Timestamp, parent: Option<&ApiKey>) -> ServiceResult<Timestamp> {
    let latest = parent.map_or(now.plus(DAYS_MAX * DAY_S), |parent| parent.expires_at);
    let reason = if parent.is_some() { ", when the key that you are using ends" } else { "" };
    match typed.unwrap_or(latest.min(now.plus(DAYS_DEFAULT * DAY_S))) {
        end if now < end && end <= latest => Ok(end),
        _ => Err(ServiceError::invalid(
            "expires_at",
            format!("Choose an end between now and {latest}{reason}."),
        )),
    }
}

fn info(view: &View<'_>, key: ApiKey) -> ServiceResult<KeyInfo> {
    let state = match Principal::resolve(view, &Credential::Key(ApiKey::key(&key.realm, &key.id))) {
        Ok(_) => KeyState::Active,
        Err(_) if key.expires_at <= view.now() => KeyState::Expired,
        Err(_) => KeyState::Disabled,
    };
    let maker = view.get(&key.maker.key())?.map(|maker| maker.address);
    let last_use = view.peek(&key.use_key())?;
    let owner = if key.is_customers { KeyOwner::Customer } else { KeyOwner::Maker };
    let ApiKey { id, name, permissions, domains, networks, created_at, expires_at, .. } = key;
    Ok(KeyInfo {
        id,
        name,
        maker,
        owner,
        last_use,
        permissions,
        domains,
        networks,
        state,
        created_at,
        expires_at,
    })
}
