//! Pure. One browser's way to the issuer and back.
//!
//! Nothing is stored on the way there, so strangers cause no write and any node takes the return.
//! `state` is `PURPOSE.PERSON.END.SALT.MAC`; the MAC also covers the customer and the browser.

use data_encoding::{BASE64URL_NOPAD, HEXLOWER};
use serde::{Deserialize, Serialize};

use super::settings::Sso;
use crate::kind::Kind;
use crate::person::{Identity, Person};
use crate::{CustomerId, Key, PersonId, Realm, ServiceError, ServiceResult, Timestamp, View, secret};

/// Time for the whole way, with our second factor.
const ATTEMPT_S: u64 = 1800;

/// The aim of an attempt.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Purpose {
    /// To log in with an identity that is bound already.
    Login,
    /// To accept this person's open invitation.
    Invitation(PersonId),
    /// To bind an identity to this person, who is logged in.
    Link(PersonId),
}

/// An attempt that this browser has begun.
pub struct Attempt {
    /// The customer.
    pub customer: CustomerId,
    /// Its settings.
    pub sso: Sso,
    /// The aim.
    pub purpose: Purpose,
    /// The end.
    pub expires_at: Timestamp,
    /// The parameter `state`.
    pub state: String,
    /// The parameter `nonce`.
    pub nonce: String,
    /// The secret of PKCE (RFC 7636).
    pub verifier: String,
}

/// The record of an attempt that has come back with a good token. It makes a replay fail.
#[derive(Serialize, Deserialize)]
pub struct Returned {
    /// The proven identity, while our second factor is still to be shown.
    pub awaits_code: Option<Identity>,
}

/// Returns the refusal of an attempt that is forged, foreign, expired or used.
pub fn over() -> ServiceError {
    ServiceError::Forbidden(
        "This login has expired, was already used, or began in another browser. Begin again.".into(),
    )
}

impl Attempt {
    /// Begins an attempt at the address `login`. `salt` tells it from others of the same second.
    pub fn begin(
        view: &View<'_>,
        login: &str,
        browser: &str,
        purpose: Purpose,
        salt: u32,
    ) -> ServiceResult<Attempt> {
        Self::derive(view, login, browser, purpose, (view.now().plus(ATTEMPT_S), salt))
    }

    /// Takes up the attempt that `state` names, if it is this browser's and has not expired.
    pub fn resume(view: &View<'_>, login: &str, browser: &str, state: &str) -> ServiceResult<Attempt> {
        Sso::find(view, login)?;
        let [purpose, person, end, salt, _] = Vec::from_iter(state.splitn(5, '.'))[..] else {
            return Err(over());
        };
        let purpose = match (purpose, PersonId::parse(person)) {
            ("invitation", Some(id)) => Purpose::Invitation(id),
            ("link", Some(id)) => Purpose::Link(id),
            _ => Purpose::Login,
        };
        let stamp = end.parse().map(Timestamp).ok().zip(salt.parse().ok()).ok_or_else(over)?;
        let attempt = Self::derive(view, login, browser, purpose, stamp)?;
        (secret::equal(&attempt.state, state) && view.now() < attempt.expires_at)
            .then_some(attempt)
            .ok_or_else(over)
    }

    fn derive(
        view: &View<'_>,
        login: &str,
        browser: &str,
        purpose: Purpose,
        (expires_at, salt): (Timestamp, u32),
    ) -> ServiceResult<Attempt> {
        let (customer, sso) = Sso::find(view, login)?;
        let (head, invitation) = match &purpose {
            Purpose::Login => ("login.0".into(), String::new()),
            Purpose::Link(id) => (format!("link.{id}"), String::new()),
            Purpose::Invitation(id) => {
                let open = view
                    .get(&Person::key(&Realm::Customer(customer.clone()), id))?
                    .and_then(|it| it.invitation);
                (
                    format!("invitation.{id}"),
                    open.filter(|it| view.now() < it.expires_at).ok_or_else(over)?.token_hash,
                )
            }
        };
        let head = format!("{head}.{}.{salt}", expires_at.0);
        let covered = [&head, login, browser, &invitation, &sso.issuer, &sso.client_id].join("\n");
        let [mac, nonce, verifier] = ["sso state", "sso nonce", "sso verifier"]
            .map(|purpose| view.signature(purpose, covered.as_bytes()).map(|it| HEXLOWER.encode(&it)));
        Ok(Attempt {
            customer,
            sso,
            purpose,
            expires_at,
            state: format!("{head}.{}", mac?),
            nonce: nonce?,
            verifier: verifier?,
        })
    }

    /// Returns the challenge of PKCE.
    pub fn challenge(&self) -> String {
        BASE64URL_NOPAD
            .encode(aws_lc_rs::digest::digest(&aws_lc_rs::digest::SHA256, self.verifier.as_bytes()).as_ref())
    }

    /// Returns the key of its record.
    pub fn key(&self) -> Key<Returned> {
        Key::new(Kind::SsoAttempt, &secret::hash(&self.state))
    }

    /// Returns the account for which the attempt has proven `identity`.
    pub fn person(&self, view: &View<'_>, identity: &Identity) -> ServiceResult<Person> {
        let people = view.all(&Person::prefix(&Realm::Customer(self.customer.clone())))?;
        let bound = people.iter().find(|it| it.identity.as_ref() == Some(identity));
        let refusal = match (&self.purpose, bound) {
            (Purpose::Login, Some(person)) => return Ok(person.clone()),
            (Purpose::Login, None) => {
                "Your organization knows you, but no account here is linked to you. Open your invitation, or log in with \
                 your password and link it under Account."
            }
            (Purpose::Invitation(id) | Purpose::Link(id), _) if bound.is_none_or(|it| it.id == *id) => {
                return people.into_iter().find(|it| it.id == *id).ok_or_else(over);
            }
            _ => {
                "This identity is linked to another account. Log out at your identity provider, and begin again."
            }
        };
        Err(ServiceError::Forbidden(refusal.into()))
    }
}
