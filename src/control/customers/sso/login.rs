//! Logs in, accepts an invitation, or links an account, by way of the customer's issuer.
//!
//! No login creates an account. Our second factor follows, unless the issuer enforces one.
//!
//! A person is known by the issuer's `sub`, never by an address. The usual login page does not link
//! to a customer's login address, because that would reveal who our customers are.

use std::net::IpAddr;

use holdfast_base::clock;
use holdfast_tenancy::activity::{self, ActivityKind};
use holdfast_tenancy::allowance::{Allowance, Renewal};
use holdfast_tenancy::person::{Identity, Person};
use holdfast_tenancy::reseller_accounts::appoint_owner;
use holdfast_tenancy::sso::attempt::{Attempt, Purpose, Returned, over};
use holdfast_tenancy::sso::settings::Sso;
use holdfast_tenancy::sso::token;
use holdfast_tenancy::throttle::Pair;
use holdfast_tenancy::totp::TotpKey;
use holdfast_tenancy::{
    Event, Principal, ServiceError, ServiceResult, Transaction, View, invitation, session,
};

use super::issuer;
use crate::customers::caller::Caller;
use crate::customers::context::Service;
use crate::customers::login::proven_step;
use crate::customers::recovery::Proof;

/// The codes that may be tried for one account. No password guards this way in.
const TRIES: Allowance = Allowance { purpose: "sso-codes", uses_max: 20, renewal: Renewal::OneEvery(1800) };

/// A browser's request within an attempt.
pub struct Visit<'a> {
    /// The unguessable part of the login address.
    pub login: &'a str,
    /// The browser's secret.
    pub browser: &'a str,
    /// The attempt's `state`.
    pub state: &'a str,
    /// The client's address.
    pub client: IpAddr,
}

impl Visit<'_> {
    fn attempt(&self, view: &View<'_>) -> ServiceResult<Attempt> {
        Attempt::resume(view, self.login, self.browser, self.state)
    }

    /// Returns the attempt, unless it has come back before.
    fn unused(&self, view: &View<'_>) -> ServiceResult<Attempt> {
        let attempt = self.attempt(view)?;
        view.get(&attempt.key())?.is_none().then_some(attempt).ok_or_else(over)
    }

    /// Returns the attempt that awaits our second factor, and its person with the proven identity.
    fn awaiting_code(&self, view: &View<'_>) -> ServiceResult<(Attempt, Person)> {
        let attempt = self.attempt(view)?;
        let identity = view.get(&attempt.key())?.and_then(|it| it.awaits_code).ok_or_else(over)?;
        let person = attempt.person(view, &identity)?;
        Ok((attempt, Person { identity: Some(identity), ..person }))
    }

    /// Returns the key for a person who has no second factor yet.
    fn new_key(&self, view: &View<'_>, person: &Person) -> ServiceResult<Option<TotpKey>> {
        let hash = view.signature("sso second factor", self.state.as_bytes())?;
        Ok(person.totp_secret.is_none().then(|| TotpKey(std::array::from_fn(|at| hash[at]))))
    }
}

/// The result of a return from the issuer.
pub enum Arrival {
    /// The person is logged in, with this session cookie.
    LoggedIn(String),
    /// Our second factor must follow.
    NeedsCode,
    /// The account is linked.
    Linked,
}

/// The account whose second factor is asked for.
pub struct CodeRequest {
    /// Its address.
    pub address: String,
    /// Its customer's name.
    pub customer_name: Option<String>,
    /// The key to set up, if it has no second factor yet.
    pub new_key: Option<TotpKey>,
}

/// The ways in which the caller can log in.
#[derive(Default)]
pub struct OwnLogins {
    /// True if the account has a password.
    pub has_password: bool,
    /// True if it has our second factor.
    pub has_second_factor: bool,
    /// The login address, if the organization has single sign-on.
    pub sso_url: Option<String>,
    /// True if the account is linked to the issuer.
    pub is_linked: bool,
}

fn record(tx: &mut Transaction<'_>, kind: ActivityKind, person: &Person, client: IpAddr, text: &str) {
    activity::record(
        tx,
        kind,
        &person.actor(),
        Some(client),
        Event::new(&person.realm, text).about(&person.address),
    );
}

/// Saves a person who has shown all that is needed, and begins their session.
fn admit(
    tx: &mut Transaction<'_>,
    attempt: &Attempt,
    mut person: Person,
    client: IpAddr,
) -> ServiceResult<String> {
    tx.put_until(&attempt.key(), &Returned { awaits_code: None }, attempt.expires_at)?;
    if attempt.purpose != Purpose::Login {
        invitation::end(tx, &mut person);
        person.withhold_for_issuer(attempt.sso.withheld);
        record(tx, ActivityKind::Change, &person, client, "Accepted the invitation by single sign-on");
    }
    person.save(tx)?;
    if attempt.purpose != Purpose::Login {
        appoint_owner(tx, &person.realm)?;
    }
    record(tx, ActivityKind::Login, &person, client, "Logged in by single sign-on");
    session::begin(tx, &person.subject(), client)
}

impl Service {
    pub(in crate::customers) fn sso_url(&self, login: &str) -> String {
        format!("{}/sso/{login}", self.settings().site.url)
    }

    /// Each customer has its own, so that one issuer cannot pass for another (RFC 9700 §4.4.2).
    pub(super) fn redirect_uri(&self, login: &str) -> String {
        self.sso_url(login) + "/callback"
    }

    /// Begins an attempt, and returns the link that takes this browser to the issuer.
    pub(in crate::customers) fn link_to_issuer(
        &self,
        view: &View<'_>,
        login: &str,
        browser: &str,
        purpose: Purpose,
    ) -> ServiceResult<String> {
        let attempt = Attempt::begin(view, login, browser, purpose, clock::random())?;
        let query = issuer::form(&[
            ("response_type", "code"),
            ("scope", scope_at(&attempt.sso.endpoints.authorization)),
            ("client_id", &attempt.sso.client_id),
            ("redirect_uri", &self.redirect_uri(login)),
            ("state", &attempt.state),
            ("nonce", &attempt.nonce),
            ("code_challenge", &attempt.challenge()),
            ("code_challenge_method", "S256"),
        ]);
        let endpoint = &attempt.sso.endpoints.authorization;
        Ok(format!("{endpoint}{}{query}", if endpoint.contains('?') { '&' } else { '?' }))
    }

    /// Returns that link for a login.
    pub async fn begin_sso(&self, login: &str, browser: &str) -> ServiceResult<String> {
        self.catch_up().await?;
        self.read(|view| self.link_to_issuer(view, login, browser, Purpose::Login))
    }

    /// Takes a browser back from the issuer, with a code or the issuer's error. `caller` is whoever is logged in there.
    pub async fn return_from_issuer(
        &self,
        visit: &Visit<'_>,
        answer: Result<&str, &str>,
        caller: Option<&Caller>,
    ) -> ServiceResult<Arrival> {
        self.catch_up().await?;
        let identity = self.prove_identity(visit, answer).await?;
        let arrived = self.commit(|tx| {
            let attempt = visit.unused(tx)?;
            let mut person = Person { identity: Some(identity.clone()), ..attempt.person(tx, &identity)? };
            let (awaits_code, arrival) = match attempt.purpose {
                Purpose::Link(_) => {
                    let session = caller.and_then(|it| it.principal.session.as_ref()).ok_or_else(over)?;
                    tx.get(&session.key())?.filter(|it| it.subject == person.subject()).ok_or_else(over)?;
                    person.withhold_for_issuer(attempt.sso.withheld);
                    person.save(tx)?;
                    record(
                        tx,
                        ActivityKind::Change,
                        &person,
                        visit.client,
                        "Linked the account for single sign-on",
                    );
                    (None, Arrival::Linked)
                }
                _ if attempt.sso.second_factor.is_none() => (person.identity, Arrival::NeedsCode),
                _ => return admit(tx, &attempt, person, visit.client).map(Arrival::LoggedIn),
            };
            tx.put_until(&attempt.key(), &Returned { awaits_code }, attempt.expires_at).map(|()| arrival)
        });
        Ok(arrived.await?.0)
    }

    async fn prove_identity(&self, visit: &Visit<'_>, answer: Result<&str, &str>) -> ServiceResult<Identity> {
        let attempt = self.read(|view| visit.unused(view))?;
        let guess = Pair::new(visit.login, visit.client);
        let refusal = |why: String| {
            ServiceError::Forbidden(format!(
                "Your identity provider has not logged you in: {why}. Begin again, or ask your administrator."
            ))
        };
        let code = answer.map_err(|why| refusal(crate::directory::order::quoted(why)))?;
        let back = self.redirect_uri(visit.login);
        let redeemed = self.logins.in_turn(visit.client, async {
            self.logins.attempt(guess)?;
            let token =
                issuer::redeem(&self.operations.delivery, &attempt, &back, code).await.map_err(refusal)?;
            self.logins.refund(guess);
            ServiceResult::Ok(token)
        });
        let identity = token::identity(&redeemed.await??, &attempt.sso, &attempt.nonce, clock::wall().into());
        identity.map_err(|fault| refusal(format!("its token {fault}")))
    }

    /// Describes the account whose second factor the attempt awaits.
    pub async fn sso_code_request(&self, visit: &Visit<'_>) -> ServiceResult<CodeRequest> {
        self.catch_up().await?;
        self.read(|view| {
            let (_, person) = visit.awaiting_code(view)?;
            let customer_name = Principal::of_subject(view, &person.subject())?.customer_name;
            Ok(CodeRequest { new_key: visit.new_key(view, &person)?, address: person.address, customer_name })
        })
    }

    /// Checks that second factor. Returns a session cookie.
    pub async fn finish_sso(&self, visit: &Visit<'_>, code: &str) -> ServiceResult<String> {
        self.catch_up().await?;
        // The try counts before the code is looked at.
        self.commit(|tx| TRIES.spend(tx, visit.awaiting_code(tx)?.1.id.as_str())).await?;
        let admitted = self.commit(|tx| {
            let (attempt, mut person) = visit.awaiting_code(tx)?;
            if let Some(key) = visit.new_key(tx, &person)?.map(|key| key.base32()) {
                person.totp_step = proven_step(tx, &key, code)?;
                person.totp_secret = Some(key);
            } else {
                let wrong = || {
                    ServiceError::invalid(
                        "code",
                        "This code is wrong or used. If you have just used it, wait for the next.",
                    )
                };
                let factor = person.spend_any_code(tx, code)?.ok_or_else(wrong)?;
                self.note_factor(tx, &person, factor, visit.client)?;
            }
            admit(tx, &attempt, person, visit.client)
        });
        Ok(admitted.await?.0)
    }
}

impl Caller {
    /// Returns the ways in which the caller can log in.
    pub fn own_logins(&self) -> ServiceResult<OwnLogins> {
        self.read(|view| {
            let person = self.own_person(view)?;
            let customer = Sso::of(view, &person.realm)?.and(person.realm.customer());
            Ok(OwnLogins {
                has_password: person.password_hash.is_some(),
                has_second_factor: person.totp_secret.is_some(),
                sso_url: customer
                    .map(|id| Sso::login_of(view, id))
                    .transpose()?
                    .map(|it| self.service.sso_url(&it)),
                is_linked: person.identity.is_some(),
            })
        })
    }

    /// Refuses unless the caller's organization has single sign-on.
    pub fn require_sso(&self) -> ServiceResult<()> {
        let refusal = || ServiceError::Forbidden("Your organization has no single sign-on.".into());
        self.own_logins()?.sso_url.map(drop).ok_or_else(refusal)
    }

    /// Returns the link by which the caller binds an identity. A stolen session must not suffice for that.
    pub async fn begin_sso_link(&self, proof: Proof<'_>, browser: &str) -> ServiceResult<String> {
        self.require_sso()?;
        let words = ["Began to link the account for single sign-on", "A link for single sign-on was begun"];
        self.change_proven(proof, words, |tx, person| {
            let login = Sso::login_of(tx, person.realm.customer().ok_or(ServiceError::NotFound)?)?;
            self.service.link_to_issuer(tx, &login, browser, Purpose::Link(person.id.clone()))
        })
        .await
    }
}

/// Returns the least scope that a provider takes. We read no address, but Google wants more than `openid`.
fn scope_at(endpoint: &str) -> &'static str {
    if endpoint.starts_with("https://accounts.google.com/") { "openid email" } else { "openid" }
}

#[test]
fn only_google_is_asked_for_the_address() {
    let endpoints = ["https://accounts.google.com/o/oauth2/v2/auth", "https://login.example.org/authorize"];
    assert_eq!(endpoints.map(scope_at), ["openid email", "openid"]);
}
