//! Lets a customer confirm an account whose invitation our staff or its reseller have seen.
//!
//! Until then the account does not see what those staff may not see. An administrator whose own
//! account has no such limit confirms it. Otherwise a TXT record in the confirming domain does. The
//! record that first proves that domain serves for a customer's only account.
//! With a reseller, `reseller_accounts` limits what a record confirms.
//!
//! An account that an unconfirmed one invites is unconfirmed too; one that a confirmed
//! administrator invites is not. A reset confirms nothing. An unconfirmed account cannot give
//! consent, create an organization's key, or report mail, which staff would read. A proof by a
//! reseller confirms no account. So whoever holds the first account and verifies the first domain
//! controls the customer, and an administrator who joins later should review its people, keys and
//! confirming domain.

use data_encoding::HEXLOWER;
use holdfast_tenancy::activity::ActivityKind;
use holdfast_tenancy::customer::Customer;
use holdfast_tenancy::dns_checks::DnsRecord;
use holdfast_tenancy::domain::Domain;
use holdfast_tenancy::filter::place;
use holdfast_tenancy::person::Person;
use holdfast_tenancy::sso::settings::Sso;
use holdfast_tenancy::{
    Event, Permission, PersonId, Realm, RealmName, ServiceError, ServiceResult, Transaction, Version, View,
    confirming_domain, outbox, reseller_accounts,
};

use super::caller::Caller;

/// Returns the reason why no TXT record confirms an account, if there is one.
pub(super) fn dns_refusal(view: &View<'_>, person: &Person) -> ServiceResult<Option<&'static str>> {
    const LOST: &str = "The organization no longer has the domain that confirms its accounts. Ask a confirmed \
                        administrator, or ask support to name another domain.";
    let Some(customer) = person.realm.customer().filter(|_| person.withheld.is_some()) else {
        return Ok(None);
    };
    let is_lost = confirming_domain::of(view, customer)?.is_some()
        && confirming_domain::in_force(view, customer)?.is_none();
    Ok(reseller_accounts::dns_refusal(view, person)?.or(is_lost.then_some(LOST)))
}

/// Returns the customer's confirming domain, with the token that confirms just this account.
fn proof(view: &View<'_>, person: &Person) -> ServiceResult<Option<Domain>> {
    let Some(customer) = person.realm.customer().filter(|_| person.withheld.is_some()) else {
        return Ok(None);
    };
    let mut proven = view.all(&Domain::prefix(customer))?;
    proven.retain(|it| it.proven_at.is_some());
    let hash = view.salted_hash("account", format!("{}/{}", person.id, person.key_epoch).as_bytes())?;
    let proof_token = HEXLOWER.encode(&hash[..20]);
    let confirming = confirming_domain::in_force(view, customer)?;
    Ok(confirming.zip(proven.pop()).map(|(name, any)| Domain { name, proof_token, ..any }))
}

/// Returns an account's version. It changes with each reset, after which somebody else may hold the account.
pub(super) fn version(view: &View<'_>, person: &Person) -> ServiceResult<Version> {
    let rights = (&person.id, person.role, &person.domains, person.us_person);
    if person.role.is_of_reseller() {
        return view.version(&(rights, person.key_epoch, &person.customers, person.declines_notices));
    }
    if person.key_epoch == 0 { view.version(&rights) } else { view.version(&(rights, person.key_epoch)) }
}

/// Returns the TXT record that confirms the account, if it needs that.
pub(super) fn record(view: &View<'_>, person: &Person) -> ServiceResult<Option<DnsRecord>> {
    let may_serve = dns_refusal(view, person)?.is_none();
    Ok(proof(view, person)?.as_ref().filter(|_| may_serve).map(DnsRecord::proof))
}

/// Returns the issuer through which the account logs in, if staff may run it.
pub(super) fn unconfirmed_issuer(view: &View<'_>, person: &Person) -> ServiceResult<Option<String>> {
    let sso = Sso::of(view, &person.realm)?.filter(|it| it.may_admit_staff_to(person));
    Ok(sso.map(|it| it.issuer))
}

/// Lifts the limit of an account, and that of an issuer which it has named.
fn lift(tx: &mut Transaction<'_>, person: Person) -> ServiceResult<()> {
    let sso = Sso::of(tx, &person.realm)?.filter(|it| it.is_named_by(&person));
    if let Some((sso, customer)) = sso.zip(person.realm.customer()) {
        Sso { withheld: None, named_by: None, ..sso }.save(tx, customer)?;
    }
    Person { withheld: None, ..person }.save(tx)
}

fn confirmed(person: &Person, how: &str) -> Event {
    Event::new(&person.realm, format!("Confirmed the account of {}{how}", person.address))
        .about(&person.address)
}

impl Caller {
    /// True if the caller's word confirms an account.
    pub fn speaks_for_customer(&self) -> bool {
        self.principal.speaks_for_customer()
    }

    /// The same for an account of a customer or a reseller that the caller sees.
    pub fn speaks_for(&self, realm: &Realm) -> bool {
        self.speaks_for_customer()
            || realm.reseller().is_some()
                && *realm == self.principal.realm
                && self.principal.withheld.is_none()
    }

    /// True if the caller is a reseller, or an unconfirmed account, which one could hold.
    pub(crate) fn may_be_reseller(&self) -> bool {
        !self.principal.actor.is_staff && !self.speaks_for_customer()
    }

    /// Confirms the customer's only account, if it is in use and the proof of `claim` is the first of its confirming domain.
    ///
    /// With two accounts, or with a link that staff may still use, the proof does not say who has which.
    pub(super) fn confirm_by_first_proof(
        &self,
        tx: &mut Transaction<'_>,
        claim: &Domain,
    ) -> ServiceResult<()> {
        let customer = &claim.customer;
        let people = Person::prefix(&Realm::Customer(customer.clone()));
        tx.guard(&people);
        tx.guard(&Domain::prefix(customer));
        let had_domain = tx.all(&Domain::prefix(customer))?.iter().any(|it| it.proven_at.is_some())
            || confirming_domain::of(tx, customer)?.is_some_and(|it| it.was_proven || it.name != claim.name)
            || !place::former_domains(tx, customer)?.is_empty()
            || !tx.queue().owners_of(customer.as_str()).is_empty();
        match <[Person; 1]>::try_from(tx.all(&people)?) {
            Ok([only])
                if !had_domain
                    && !self.principal.actor.is_reseller
                    && only.is_active()
                    && only.withheld.is_some()
                    && unconfirmed_issuer(tx, &only)?.is_none()
                    && dns_refusal(tx, &only)?.is_none() =>
            {
                let event = confirmed(&only, " by the first domain's TXT record");
                self.record(tx, ActivityKind::Change, event);
                self.tell_of_confirmation(tx, &only)?;
                lift(tx, only)
            }
            _ => Ok(()),
        }
    }

    /// Tells the administrators of a reseller's customer that a TXT record has confirmed an account.
    fn tell_of_confirmation(&self, tx: &mut Transaction<'_>, person: &Person) -> ServiceResult<()> {
        let customer = person.realm.customer().map(|id| Customer::load(tx, id)).transpose()?.flatten();
        let Some(customer) = customer.filter(|it| it.reseller.is_some()) else { return Ok(()) };
        let site = &self.service.settings().site;
        let text = format!(
            "A DNS record has confirmed the account of {}. It can now read your organization's quarantined mail.\n\n\
             If that person did not set up the account, ask the support of {} to reset it.\n\n{}/customers/{}/people\n",
            person.address, site.name, site.url, customer.id,
        );
        outbox::tell_administrators(tx, &customer, "", "An account was confirmed", &text).map(drop)
    }

    /// Returns the name of a customer's confirming domain.
    pub fn confirming_domain(&self, customer: &str) -> ServiceResult<Option<String>> {
        self.read(|view| {
            let id = self.principal.visible_customer(view, customer)?.id;
            confirming_domain::in_force(view, &id)
        })
    }

    /// Makes a proven domain its customer's confirming domain. Only operators' requests lead here.
    pub(crate) async fn set_confirming_domain(&self, customer: &str, domain: &str) -> ServiceResult<String> {
        self.change(|tx| {
            let access = self.principal.domain(tx, customer, domain, Permission::CustomersManage)?;
            access.require_owner()?;
            confirming_domain::set(tx, &access.customer.id, Some(access.domain.name.clone()))?;
            Ok((access.domain.name.clone(), access.event("Made the domain the one that confirms accounts")))
        })
        .await
    }

    /// Confirms an account by the caller's word, or else by its TXT record, if it has any version `expected`.
    pub async fn confirm_person(
        &self,
        realm: RealmName<'_>,
        id: &str,
        expected: Option<&Version>,
    ) -> ServiceResult<()> {
        let find = |view: &View<'_>| {
            let realm = self.principal.realm(view, realm, Permission::PeopleManage)?;
            let id = PersonId::parse(id).ok_or(ServiceError::NotFound)?;
            view.get(&Person::key(&realm, &id))?.ok_or(ServiceError::NotFound)
        };
        let (before, claim) = self
            .read(|view| find(view).and_then(|it| Ok((proof(view, &it)?, it))))
            .map(|(claim, it)| (it, claim))?;
        if before.withheld.is_none() {
            return Ok(());
        }
        if !before.is_active() {
            return Err(ServiceError::Refused(
                "Confirm the account once its owner has accepted the invitation.".into(),
            ));
        }
        let is_by_word = self.speaks_for(&before.realm);
        let require_dns_to_serve = |view: &View<'_>| match dns_refusal(view, &before)? {
            Some(refusal) => Err(ServiceError::Refused(refusal.into())),
            None => Ok(()),
        };
        if !is_by_word {
            self.read(require_dns_to_serve)?;
            let remedy = match before.realm {
                Realm::Customer(_) => "Verify a domain first.",
                _ => "Only a confirmed administrator of the reseller can confirm this account.",
            };
            let claim = claim.ok_or_else(|| ServiceError::Refused(remedy.into()))?;
            self.require_txt_record(&claim).await?;
        }
        self.change(|tx| {
            let person = find(tx)?;
            // A conflict would offer the new version, and a second press would confirm another holder.
            if person.key_epoch != before.key_epoch
                || expected.is_some() && version(tx, &person)?.check(expected).is_err()
            {
                return Err(ServiceError::Refused(
                    "This account was changed or reset since you opened the page, so somebody else may hold it \
                     now. Ask its owner again, and then reload the page."
                        .into(),
                ));
            }
            if !is_by_word {
                tx.guard(&Person::prefix(&person.realm));
                require_dns_to_serve(tx)?;
                self.tell_of_confirmation(tx, &person)?;
            }
            let how = if is_by_word { "" } else { " by a TXT record" };
            let event = confirmed(&person, how);
            lift(tx, person).map(|()| ((), event))
        })
        .await
    }
}
