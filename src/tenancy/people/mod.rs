//! Pure. Changes to the people of a realm, which always keeps an administrator or superuser.
//!
//! A change that takes one away reads the others, so of two such changes only one commits.

use std::collections::BTreeSet;

use super::api_key::ApiKey;
use super::domain::Domain;
use super::error::{ServiceError, ServiceResult};
use super::ids::{CustomerId, Realm};
use super::input;
use super::invitation::{self, Invited};
use super::pasted;
use super::permission::Role;
use super::person::Person;
use super::session::{self, Subject};
use super::sso::settings::Sso;
use super::totp::TotpKey;
use super::transaction::Transaction;
use super::view::View;

/// Most domains to which a person or key can be limited.
const DOMAINS_MAX: usize = 100;

impl Person {
    /// True once the person has accepted their invitation and can log in.
    pub fn is_active(&self) -> bool {
        self.password_hash.is_some() || self.identity.is_some()
    }

    /// Returns the holder of the person's sessions.
    pub fn subject(&self) -> Subject {
        Subject::Person(self.reference())
    }

    /// Uses up a code of the second factor, and saves the person. False if it is wrong or used.
    pub fn spend_code(&mut self, tx: &mut Transaction<'_>, code: &str) -> ServiceResult<bool> {
        let key = self.totp_secret.as_deref().and_then(TotpKey::parse);
        let Some(step) = key.and_then(|key| key.verify(code, tx.now().0, self.totp_step)) else {
            return Ok(false);
        };
        self.totp_step = step;
        self.save(tx).map(|()| true)
    }
}

/// Checks the domains to which a person or key is limited. Staff and resellers may name any domain.
pub fn check_domains(view: &View<'_>, realm: &Realm, typed: &[String]) -> ServiceResult<BTreeSet<String>> {
    if typed.len() > DOMAINS_MAX {
        return Err(ServiceError::invalid("domains", format!("Name at most {DOMAINS_MAX} domains.")));
    }
    let check = |typed: &String| {
        let name = input::domain("domains", pasted::host(typed))?;
        match realm.customer() {
            Some(customer) if view.get(&Domain::key(customer, &name))?.is_none() => {
                Err(ServiceError::invalid(
                    "domains",
                    format!("{name} is not in the list of domains. Add it first."),
                ))
            }
            _ => Ok(name),
        }
    };
    typed.iter().map(check).collect()
}

/// Refuses if the realm cannot do without `person`. An invited person replaces no active one.
fn require_replacement(view: &View<'_>, person: &Person) -> ServiceResult<()> {
    if !person.role.runs_realm() {
        return Ok(());
    }
    if Sso::of(view, &person.realm)?.is_some_and(|sso| sso.password_keeper.as_ref() == Some(&person.id)) {
        return Err(ServiceError::Refused(format!(
            "{} keeps the only password that works. Name somebody else under Single sign-on first.",
            person.address
        )));
    }
    let replaces = |other: &Person| {
        other.id != person.id && other.role == person.role && (other.is_active() || !person.is_active())
    };
    if view.all(&Person::prefix(&person.realm))?.iter().any(replaces) {
        return Ok(());
    }
    let role = person.role.label().to_lowercase();
    let condition = if person.is_active() { ", who must have accepted the invitation" } else { "" };
    Err(ServiceError::Refused(format!(
        "{} is the last {role}. Add another one first{condition}.",
        person.address
    )))
}

/// Changes role and domains, and saves the person.
pub fn assign(
    tx: &mut Transaction<'_>,
    person: &mut Person,
    role: Role,
    domains: BTreeSet<String>,
) -> ServiceResult<()> {
    if role != person.role {
        require_replacement(tx, person)?;
    }
    person.role = role;
    person.domains = domains;
    person.save(tx)
}

/// Ends all keys that `person` has made, in every realm. The caller saves or deletes the person.
pub fn end_keys(tx: &mut Transaction<'_>, person: &mut Person) -> ServiceResult<()> {
    person.key_epoch += 1;
    let keys = ApiKey::prefix(&person.realm);
    tx.guard(&keys);
    tx.all(&keys)?
        .iter()
        .filter(|key| key.maker.id == person.id && !key.is_customers)
        .for_each(|key| key.delete(tx));
    Ok(())
}

/// Turns single sign-on off, and ends the sessions and keys that staff may have got through the issuer.
pub fn end_sso(tx: &mut Transaction<'_>, customer: &CustomerId) -> ServiceResult<()> {
    let sso = tx.get(&Sso::key(customer))?.unwrap_or_default();
    let people = tx.all(&Person::prefix(&Realm::Customer(customer.clone())))?;
    for mut person in people.into_iter().filter(|it| sso.may_admit_staff_to(it)) {
        session::end_all(tx, &person.subject(), None);
        end_keys(tx, &mut person)?;
        person.save(tx)?;
    }
    Sso::erase(tx, customer)
}

/// Ends password, second factor, sessions and keys, and invites the person again.
///
/// Only somebody outside the realm resets its last administrator, who has no other way back in.
pub fn reset(tx: &mut Transaction<'_>, mut person: Person, by_outsider: bool) -> ServiceResult<Invited> {
    if person.is_active() && !by_outsider {
        require_replacement(tx, &person)?;
    }
    session::end_all(tx, &person.subject(), None);
    end_keys(tx, &mut person)?;
    person.recovery_codes.clear();
    invitation::renew(
        tx,
        Person { password_hash: None, identity: None, totp_secret: None, totp_step: 0, ..person },
    )
}

/// Removes a person with their sessions, keys and invitation.
pub fn remove(tx: &mut Transaction<'_>, person: Person) -> ServiceResult<()> {
    require_replacement(tx, &person)?;
    remove_anyway(tx, person)
}

/// Removes a person even if nobody is left to run the realm.
pub fn remove_anyway(tx: &mut Transaction<'_>, mut person: Person) -> ServiceResult<()> {
    session::end_all(tx, &person.subject(), None);
    end_keys(tx, &mut person)?;
    invitation::end(tx, &mut person);
    person.delete(tx);
    Ok(())
}

#[cfg(test)]
mod tests;
