//! Pure. People with an account: staff, and the people of customers and resellers.
//!
//! An address is unique only within its realm, so an invitation reveals nothing about other realms.

use std::collections::BTreeSet;

use holdfast_core::queue::quarantine::QuarantineOwner;
use serde::{Deserialize, Serialize};

use super::activity::{Actor, ActorKind};
use super::error::ServiceResult;
use super::filter::place;
use super::ids::{CustomerId, PersonId, Realm};
use super::kind::Kind;
use super::permission::{Detail, Role};
use super::record::{Key, Prefix};
use super::secret;
use super::timestamp::Timestamp;
use super::transaction::Transaction;
use super::view::View;

/// Most people in one realm.
pub const PEOPLE_MAX: usize = 200;

/// A reference to a person.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PersonRef {
    /// The person's realm.
    pub realm: Realm,
    /// The person's id.
    pub id: PersonId,
}

impl PersonRef {
    /// Returns the key of the person.
    pub fn key(&self) -> Key<Person> {
        Person::key(&self.realm, &self.id)
    }

    /// Returns the list of all people with `address`, by realm.
    pub fn by_address(address: &str) -> Prefix<PersonRef> {
        Prefix::new(Kind::Address, &format!("{}/", secret::hash(address)))
    }

    /// Returns the entry of [`PersonRef::by_address`] for one realm.
    pub fn address_key(address: &str, realm: &Realm) -> Key<PersonRef> {
        Self::by_address(address).key(&realm.to_string())
    }
}

/// An invitation that was not accepted yet.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OpenInvitation {
    /// The hash of the link's token.
    pub token_hash: String,
    /// The end of the link.
    pub expires_at: Timestamp,
}

/// The one who has seen the link of an invitation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Inviter {
    /// The person.
    pub person: PersonRef,
    /// Their `key_epoch` at that time.
    pub epoch: u64,
}

/// A person as an issuer knows them. Its `email` never counts, because users can often choose that.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Identity {
    /// The claim `iss`.
    pub issuer: String,
    /// The claim `sub`.
    pub subject: String,
}

/// An account. It has no `Debug`, because it holds secrets.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Person {
    /// The realm.
    pub realm: Realm,
    /// The id.
    pub id: PersonId,
    /// The address, in lower case.
    pub address: String,
    /// The role.
    pub role: Role,
    /// The domains of a role that counts per domain; otherwise empty.
    pub domains: BTreeSet<String>,
    /// The only customers of a technician; `None` for all of the reseller's.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub customers: Option<BTreeSet<CustomerId>>,
    /// True if a reseller's person does not want its customers' outage notices.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub declines_notices: bool,
    /// True for staff and resellers' people who may see restricted customers.
    pub us_person: bool,
    /// The password's hash; `None` until the invitation is accepted with one.
    pub password_hash: Option<String>,
    /// The last change of the password. In a merge the later one wins.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub password_set_at: Option<Timestamp>,
    /// The identity for single sign-on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub identity: Option<Identity>,
    /// The secret of the second factor, in base 32.
    pub totp_secret: Option<String>,
    /// The time step of the last code that was used.
    pub totp_step: u64,
    /// The hashes of the unused recovery codes.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub recovery_codes: Vec<String>,
    /// The name of the time zone in which pages show times; `None` for UTC.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub zone: Option<String>,
    /// Rises to end all keys that the person has made.
    pub key_epoch: u64,
    /// The open invitation.
    pub invitation: Option<OpenInvitation>,
    /// The sender of the last invitation; `None` for an operator, or one who no longer matters.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub inviter: Option<Inviter>,
    /// The least that the account does not see of mail, because staff may hold it. The customer can lift that.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub withheld: Option<Detail>,
    /// True if the address has left its list or got a new holder, so that somebody else may get its mail.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_lost_address: bool,
    /// True if a customer's administrator was in use while its reseller had a person with this address.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub had_resellers_address: bool,
    /// The time of the first invitation.
    pub created_at: Timestamp,
}

impl Person {
    /// Returns the list of a realm's people, by id.
    pub fn prefix(realm: &Realm) -> Prefix<Person> {
        Prefix::new(Kind::Person, &format!("{realm}/"))
    }

    /// Withholds `least` from the account, unless more is withheld already.
    pub fn withhold(&mut self, least: Option<Detail>) {
        self.withheld = self.withheld.into_iter().chain(least).min();
    }

    /// The same for an account that gets linked to an issuer, from whose accounts `least` is withheld.
    ///
    /// A confirmed account forgets its inviter, who would otherwise count as a possible holder again.
    pub fn withhold_for_issuer(&mut self, least: Option<Detail>) {
        if self.withheld.is_none() && least.is_some() {
            self.inviter = None;
        }
        self.withhold(least);
    }

    /// Returns the key of a person.
    pub fn key(realm: &Realm, id: &PersonId) -> Key<Person> {
        Self::prefix(realm).key(id.as_str())
    }

    /// Lists the customer's people whose address is one of `names`, in the owner's domain or its aliases.
    pub fn with_addresses(
        view: &View<'_>,
        owner: &QuarantineOwner,
        names: &[String],
    ) -> ServiceResult<Vec<Person>> {
        let Some(customer) = CustomerId::parse(&owner.customer) else { return Ok(Vec::new()) };
        let family = place::family(view, owner);
        let names = BTreeSet::from_iter(names.iter().map(String::as_str));
        let mut all = view.all(&Person::prefix(&Realm::Customer(customer)))?;
        all.retain(|it| {
            it.address.rsplit_once('@').is_some_and(|(name, domain)| {
                names.contains(name) && family.iter().any(|it| it.domain == domain)
            })
        });
        Ok(all)
    }

    /// Returns a reference to the person.
    pub fn reference(&self) -> PersonRef {
        PersonRef { realm: self.realm.clone(), id: self.id.clone() }
    }

    /// Returns the person as the activity names them.
    pub fn actor(&self) -> Actor {
        Actor {
            kind: ActorKind::Person,
            name: self.address.clone(),
            is_staff: self.realm == Realm::Staff,
            is_reseller: self.realm.reseller().is_some(),
            us_person: self.us_person,
        }
    }

    /// Writes the person.
    pub fn save(&self, tx: &mut Transaction<'_>) -> ServiceResult<()> {
        tx.put(&self.reference().key(), self)
    }

    /// Deletes the person, which ends their sessions, keys and invitation.
    pub fn delete(&self, tx: &mut Transaction<'_>) {
        tx.delete(&self.reference().key());
        tx.delete(&PersonRef::address_key(&self.address, &self.realm));
    }
}
