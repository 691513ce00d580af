//! Shows and changes a customer's single sign-on. No change locks all administrators out.
//!
//! The issuer needs a public name and a publicly trusted certificate, on port 443 or 8443. Saving
//! reads its endpoints again. If the statement about its second factor is withdrawn, people without
//! one of ours set it up at their next login.
//!
//! Requiring single sign-on takes at least one linked account. It logs out those who are not linked
//! and stops their keys. The keys of linked people then manage no people, keys or single sign-on.
//! Support can lift the requirement.
//!
//! Accounts that are linked to an issuer which staff entered need confirmation, until a confirmed
//! administrator saves the settings. Removing such an issuer ends their sessions and personal keys.

use holdfast_core::queue::feature_level;
use holdfast_tenancy::allowance::{Allowance, Renewal};
use holdfast_tenancy::person::Person;
use holdfast_tenancy::sso::settings::{Sso, Statement};
use holdfast_tenancy::{
    CustomerId, Event, Permission, Realm, Role, ServiceError, ServiceResult, Transaction, Version, Versioned,
    View, input, people, session,
};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::issuer;
use crate::customers::caller::Caller;
use crate::customers::context::require_level;

const DISCOVERIES: Allowance =
    Allowance { purpose: "sso-discoveries", uses_max: 120, renewal: Renewal::OneEvery(30) };
const TEXT_BYTES_MAX: usize = 1000;

/// A customer's single sign-on.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct SingleSignOn {
    /// The issuer; null while single sign-on is off.
    pub issuer: Option<String>,
    /// Our id at the issuer.
    pub client_id: Option<String>,
    /// The URI to register at the issuer.
    pub redirect_uri: String,
    /// The address at which people log in.
    pub login_url: String,
    /// The statement that the issuer enforces a second factor; null while ours is asked for.
    pub second_factor_stated: Option<Statement>,
    /// True if no password works but that of `password_keeper`.
    pub required: bool,
    /// That administrator's address.
    pub password_keeper: Option<String>,
    /// The people whose account is linked to the issuer.
    pub linked: Vec<String>,
    /// The people who have only a password.
    pub unlinked: Vec<String>,
    /// The people who have neither a link, a password nor an invitation, and so need a reset.
    pub locked_out: Vec<String>,
}

/// Changes to single sign-on. What is left out stays.
#[derive(Clone, Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct SingleSignOnUpdate {
    /// The issuer's URL. Giving it reads the issuer's configuration again. Another issuer ends all links.
    pub issuer: Option<String>,
    /// Our id at the issuer. Another id ends all links.
    pub client_id: Option<String>,
    /// Our secret at the issuer. Another issuer or id needs it again.
    pub client_secret: Option<String>,
    /// States that the issuer enforces a second factor, so that we ask for none.
    pub issuer_enforces_second_factor: Option<bool>,
    /// Refuses all passwords but that of `password_keeper`.
    pub required: Option<bool>,
    /// The address of an administrator with a password.
    pub password_keeper: Option<String>,
}

fn people(view: &View<'_>, customer: &CustomerId) -> ServiceResult<Vec<Person>> {
    view.all(&Person::prefix(&Realm::Customer(customer.clone())))
}

fn can_keep_password(person: &Person) -> bool {
    person.role == Role::CustomerAdmin && person.password_hash.is_some()
}

fn text(field: &str, typed: &Option<String>, stored: &str) -> ServiceResult<String> {
    let text = typed.as_deref().unwrap_or(stored).trim();
    let fits = (1..=TEXT_BYTES_MAX).contains(&text.len()) && !text.contains(input::is_unprintable);
    fits.then(|| text.into())
        .ok_or_else(|| ServiceError::invalid(field, "Copy this value from your identity provider."))
}

/// Sets who keeps a password, and ends the sessions of those who could no longer log in.
fn set_requirement(
    tx: &mut Transaction<'_>,
    customer: &CustomerId,
    sso: &mut Sso,
    update: &SingleSignOnUpdate,
) -> ServiceResult<()> {
    let people = people(tx, customer)?;
    let before = sso.password_keeper.take();
    if !update.required.unwrap_or(before.is_some()) {
        return Ok(());
    }
    if before.is_none() && people.iter().all(|it| it.identity.is_none()) {
        return Err(ServiceError::invalid(
            "required",
            "Link one account first, under Account. That shows that single sign-on works.",
        ));
    }
    let typed =
        update.password_keeper.as_ref().map(|it| input::address("password_keeper", it)).transpose()?;
    let named = |address: String| {
        people.iter().find(|it| it.address == address && can_keep_password(it)).map(|it| it.id.clone())
    };
    let fault = || ServiceError::invalid("password_keeper", "Name an administrator who has a password.");
    let keeper = sso.password_keeper.insert(typed.map_or(before, named).ok_or_else(fault)?);
    for person in people.iter().filter(|it| it.identity.is_none() && it.id != *keeper) {
        session::end_all(tx, &person.subject(), None);
    }
    Ok(())
}

impl Caller {
    /// Returns the customer, if the caller may decide how its administrators log in.
    fn for_sso_change(&self, view: &View<'_>, customer: &str) -> ServiceResult<CustomerId> {
        let customer = self.principal.customer(view, customer, Permission::PeopleManage)?;
        if customer.reseller.is_some() && self.may_be_reseller() {
            return Err(ServiceError::Forbidden(
                "Only a confirmed administrator of the organization can change single sign-on, because whoever \
                 runs the issuer can log in to each linked account."
                    .into(),
            ));
        }
        self.may_handle(Role::CustomerAdmin, false).map(|()| customer.id)
    }

    /// Returns the reason why the caller cannot change a customer's single sign-on, if there is one.
    pub fn sso_refusal(&self, customer: &str) -> Option<String> {
        self.read(|view| self.for_sso_change(view, customer)).err().map(|why| why.to_string())
    }

    fn sso_of(&self, view: &View<'_>, customer: &CustomerId) -> ServiceResult<Versioned<SingleSignOn>> {
        let sso = view.get(&Sso::key(customer))?;
        let mut people = people(view, customer)?;
        let login = Sso::login_of(view, customer)?;
        people.sort_by(|a, b| a.address.cmp(&b.address));
        let addresses = |keep: &dyn Fn(&Person) -> bool| {
            Vec::from_iter(people.iter().filter(|it| keep(it)).map(|it| it.address.clone()))
        };
        let keeper = sso.as_ref().and_then(|it| it.password_keeper.as_ref());
        let value = SingleSignOn {
            issuer: sso.as_ref().map(|it| it.issuer.clone()),
            client_id: sso.as_ref().map(|it| it.client_id.clone()),
            redirect_uri: self.service.redirect_uri(&login),
            login_url: self.service.sso_url(&login),
            second_factor_stated: sso.as_ref().and_then(|it| it.second_factor.clone()),
            required: keeper.is_some(),
            password_keeper: addresses(&|it| Some(&it.id) == keeper).pop(),
            linked: addresses(&|it| it.identity.is_some()),
            unlinked: addresses(&|it| it.identity.is_none() && it.is_active()),
            locked_out: addresses(&|it| !it.is_active() && it.invitation.is_none()),
        };
        Ok(Versioned { value, version: view.version(&sso)? })
    }

    /// Returns a customer's single sign-on.
    pub async fn sso(&self, customer: &str) -> ServiceResult<Versioned<SingleSignOn>> {
        let id = self.read(|view| self.principal.customer(view, customer, Permission::PeopleManage))?.id;
        self.look(Event::customer(&id, "Looked at single sign-on")).await?;
        self.read(|view| self.sso_of(view, &id))
    }

    /// Sets single sign-on up, or changes it.
    pub async fn update_sso(
        &self,
        customer: &str,
        update: &SingleSignOnUpdate,
        expected: Option<&Version>,
    ) -> ServiceResult<Versioned<SingleSignOn>> {
        let id = self.read(|view| self.for_sso_change(view, customer))?;
        let mut discovered = None;
        if let Some(typed) = &update.issuer {
            self.commit(|tx| DISCOVERIES.spend(tx, id.as_str())).await?;
            let is_known = self.read(|view| view.get(&Sso::key(&id)))?.is_some_and(|it| it.issuer == *typed);
            discovered = match issuer::discover(&self.service.operations.delivery, typed).await {
                // The requirement must be liftable while the issuer is down.
                Err(_) if is_known => None,
                found => Some(found.map_err(|why| ServiceError::invalid("issuer", why))?),
            };
        }
        self.change(|tx| {
            self.for_sso_change(tx, customer).and(require_level(tx, feature_level::DIRECTORIES))?;
            let old = tx.get(&Sso::key(&id))?;
            if old.is_some() || expected.is_some() {
                tx.version(&old)?.check(expected)?;
            }
            let known = old.as_ref().map(|it| (it.issuer.clone(), it.endpoints.clone()));
            let (issuer, endpoints) = discovered
                .clone()
                .or(known)
                .ok_or_else(|| ServiceError::invalid("issuer", "Enter the issuer's URL."))?;
            let mut sso = old.unwrap_or_default();
            let actor = &self.principal.actor;
            let client_id = text("client_id", &update.client_id, &sso.client_id)?;
            // Some issuers give each client other subjects.
            if (&issuer, &client_id) != (&sso.issuer, &sso.client_id) {
                // Read first: the end of the links raises the epoch of an account that staff may be in.
                let own = self.principal.person.as_ref().filter(|_| self.principal.withheld.is_some());
                let account = own.map(|it| tx.get(&it.key())).transpose()?.flatten();
                let account = account.filter(|it| issuer != sso.issuer || sso.is_named_by(it));
                self.end_links(tx, &id)?;
                // Staff who run the issuer still do under another client id.
                let earlier = Some(&sso).filter(|it| it.issuer == issuer && !self.speaks_for_customer());
                let withheld = earlier.and_then(|it| it.withheld).into_iter();
                sso = Sso {
                    named_by: account.map(|it| (it.id, it.key_epoch)),
                    issuer,
                    client_id,
                    is_by_unmarked_staff: actor.is_unmarked_provider()
                        || earlier.is_some_and(|it| it.is_by_unmarked_staff),
                    withheld: withheld
                        .chain(self.principal.withheld_from_accounts(tx, &Realm::Customer(id.clone()))?)
                        .min(),
                    ..Sso::default()
                };
            }
            sso.withheld.take_if(|_| self.speaks_for_customer());
            (sso.endpoints, sso.client_secret) =
                (endpoints, text("client_secret", &update.client_secret, &sso.client_secret)?);
            if let Some(states) =
                update.issuer_enforces_second_factor.filter(|it| *it != sso.second_factor.is_some())
            {
                sso.second_factor = states.then(|| Statement { by: actor.name.clone(), at: tx.now() });
            }
            set_requirement(tx, &id, &mut sso, update)?;
            sso.save(tx, &id)?;
            let shown = self.sso_of(tx, &id)?;
            let need = shown
                .value
                .password_keeper
                .as_ref()
                .map_or("optional".into(), |it| format!("required of all but {it}"));
            let factor =
                if sso.second_factor.is_some() { "stating that the issuer enforces a" } else { "with our" };
            Ok((
                shown,
                Event::customer(
                    &id,
                    format!("Set single sign-on: {need}, {factor} second factor, at {}", sso.issuer),
                ),
            ))
        })
        .await
    }

    /// Turns single sign-on off.
    pub async fn remove_sso(&self, customer: &str, expected: Option<&Version>) -> ServiceResult<()> {
        self.change(|tx| {
            let id = self.for_sso_change(tx, customer)?;
            tx.version(&tx.get(&Sso::key(&id))?)?.check(expected)?;
            self.end_links(tx, &id).map(|()| ((), Event::customer(&id, "Turned single sign-on off")))
        })
        .await
    }

    fn end_links(&self, tx: &mut Transaction<'_>, customer: &CustomerId) -> ServiceResult<()> {
        let people = people(tx, customer)?;
        if people.iter().any(|it| it.identity.is_some()) && !people.iter().any(can_keep_password) {
            return Err(ServiceError::Refused(
                "No administrator could log in afterward. First invite one who chooses a password.".into(),
            ));
        }
        people::end_sso(tx, customer)
    }
}
