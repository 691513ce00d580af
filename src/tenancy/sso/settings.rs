//! Pure. A customer's single sign-on, and who may still use a password.

use data_encoding::HEXLOWER;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::kind::Kind;
use crate::permission::Detail;
use crate::person::Person;
use crate::session::{self, Subject};
use crate::{CustomerId, Key, PersonId, Realm, ServiceError, ServiceResult, Timestamp, Transaction, View};

/// A customer's single sign-on. It has no `Debug`, because it holds a secret.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Sso {
    /// The issuer, exactly as its tokens name it.
    pub issuer: String,
    /// Our id there.
    pub client_id: String,
    /// Our secret there.
    pub client_secret: String,
    /// What discovery has found.
    pub endpoints: Endpoints,
    /// The customer's word that the issuer enforces a second factor, so that ours is not asked for.
    pub second_factor: Option<Statement>,
    /// Set if single sign-on is required: the one administrator whose password still works.
    pub password_keeper: Option<PersonId>,
    /// True if staff without the mark of a US person named the issuer.
    pub is_by_unmarked_staff: bool,
    /// What is withheld from accounts that get linked, because staff may run the issuer.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub withheld: Option<Detail>,
    /// The unconfirmed account that named the issuer, with its `key_epoch`. Confirming it confirms the issuer.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub named_by: Option<(PersonId, u64)>,
}

/// The issuer's endpoints.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Endpoints {
    /// The URL to which browsers go.
    pub authorization: String,
    /// The URL at which we redeem a code.
    pub token: String,
    /// True if the secret goes into the form, because the issuer takes no HTTP Basic.
    pub posts_secret: bool,
}

/// Something that a person has stated.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Statement {
    /// The person or key.
    pub by: String,
    /// The time.
    pub at: Timestamp,
}

fn login_key(login: &str) -> Key<CustomerId> {
    Key::new(Kind::SsoLogin, login)
}

impl Sso {
    /// Returns the key of a customer's settings.
    pub fn key(customer: &CustomerId) -> Key<Sso> {
        Key::new(Kind::Sso, customer.as_str())
    }

    /// Reads the settings of a realm. Staff have none.
    pub fn of(view: &View<'_>, realm: &Realm) -> ServiceResult<Option<Sso>> {
        realm.customer().map_or(Ok(None), |id| view.get(&Self::key(id)))
    }

    /// Returns the unguessable part of a customer's login address. It is known before any issuer is.
    pub fn login_of(view: &View<'_>, customer: &CustomerId) -> ServiceResult<String> {
        Ok(HEXLOWER.encode(&view.salted_hash("sso login", customer.as_str().as_bytes())?[..16]))
    }

    /// Finds the customer and the settings behind a login address.
    pub fn find(view: &View<'_>, login: &str) -> ServiceResult<(CustomerId, Sso)> {
        let customer = view.get(&login_key(login))?.ok_or(ServiceError::NotFound)?;
        view.get(&Self::key(&customer))?.map(|sso| (customer, sso)).ok_or(ServiceError::NotFound)
    }

    /// True if the present holder of the account named the issuer while unconfirmed.
    pub fn is_named_by(&self, person: &Person) -> bool {
        self.named_by.as_ref().is_some_and(|(id, epoch)| *id == person.id && *epoch == person.key_epoch)
    }

    /// True if the issuer may let staff into the account, whoever else holds it.
    pub fn may_admit_staff_to(&self, person: &Person) -> bool {
        self.withheld.is_some() && person.identity.is_some() && !self.is_named_by(person)
    }

    /// Writes the settings.
    pub fn save(&self, tx: &mut Transaction<'_>, customer: &CustomerId) -> ServiceResult<()> {
        tx.put(&login_key(&Self::login_of(tx, customer)?), customer)?;
        tx.put(&Self::key(customer), self)
    }

    /// Deletes the settings and all links to the issuer. Accounts without a password lose their sessions.
    pub fn erase(tx: &mut Transaction<'_>, customer: &CustomerId) -> ServiceResult<()> {
        tx.delete(&login_key(&Self::login_of(tx, customer)?));
        tx.delete(&Self::key(customer));
        for mut person in tx.all(&Person::prefix(&Realm::Customer(customer.clone())))? {
            if person.identity.take().is_some() {
                person.save(tx)?;
                if person.password_hash.is_none() {
                    session::end_all(tx, &Subject::Person(person.reference()), None);
                }
            }
        }
        Ok(())
    }

    /// True if `person` may log in with a password.
    pub fn admits_password(view: &View<'_>, person: &Person) -> ServiceResult<bool> {
        Ok(Self::of(view, &person.realm)?
            .and_then(|sso| sso.password_keeper)
            .is_none_or(|keeper| keeper == person.id))
    }
}
