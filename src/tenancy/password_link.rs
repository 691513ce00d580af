//! Pure. The mailed links with which people replace a forgotten password.
//!
//! A link alone changes nothing. It also takes the second factor, which selects the account.

use holdfast_core::smtp::address::Mailbox;
use serde::{Deserialize, Serialize};

use super::allowance::{Allowance, Renewal};
use super::customer::Customer;
use super::error::ServiceError::NotFound;
use super::error::ServiceResult;
use super::kind::Kind;
use super::login_link::LINK_MINUTES;
use super::mail::Mail;
use super::outbox::is_open_to_all_staff;
use super::person::{Person, PersonRef};
use super::record::Key;
use super::secret;
use super::site::Site;
use super::timestamp::Timestamp;
use super::transaction::Transaction;
use super::view::View;

/// The period equals a link's lifetime, so a stranger who exhausts it leaves the person valid links.
const LINKS: Allowance =
    Allowance { purpose: "password-links", uses_max: 3, renewal: Renewal::AllAfter(LINK_MINUTES * 60) };
/// The codes that the holders of an address's links may try. No password guards this way in.
pub const TRIES: Allowance =
    Allowance { purpose: "password-codes", uses_max: 10, renewal: Renewal::AllAfter(86_400) };

#[derive(Serialize, Deserialize)]
struct PasswordLink {
    address: String,
    expires_at: Timestamp,
}

fn key(token: &str) -> Key<PasswordLink> {
    Key::new(Kind::PasswordLink, &secret::hash(token))
}

/// Returns the address of `person`, unless unmarked staff could read what concerns a restricted account.
pub fn mailbox_of(view: &View<'_>, person: &Person) -> ServiceResult<Option<Mailbox>> {
    let Ok(to) = Mailbox::parse(&person.address) else { return Ok(None) };
    let is_restricted = match person.realm.customer() {
        Some(id) => Customer::load(view, id)?.is_none_or(|it| it.restricted),
        None => person.us_person,
    };
    Ok((!(is_restricted && is_open_to_all_staff(view, &to)?)).then_some(to))
}

/// Returns the accounts of `address` whose password a link can replace.
pub fn accounts(view: &View<'_>, address: &str) -> ServiceResult<Vec<Person>> {
    let mut all = Vec::new();
    for reference in view.all(&PersonRef::by_address(address))? {
        if let Some(person) = view.get(&reference.key())?.filter(|it| it.password_hash.is_some())
            && mailbox_of(view, &person)?.is_some()
        {
            all.push(person);
        }
    }
    Ok(all)
}

/// Mails a link if `address` has an account. The result must not reach the one who asked.
pub fn send(tx: &mut Transaction<'_>, address: &str, site: &Site) -> ServiceResult<()> {
    let person = accounts(tx, address)?.into_iter().next().ok_or(NotFound)?;
    let to = mailbox_of(tx, &person)?.ok_or(NotFound)?;
    let Site { url, name, .. } = site.of(tx, &person.realm)?;
    LINKS.spend(tx, address)?;
    let token = tx.new_token();
    let expires_at = tx.now().plus(LINK_MINUTES * 60);
    tx.put_until(&key(&token), &PasswordLink { address: address.into(), expires_at }, expires_at)?;
    let text = format!(
        "Open this link to choose a new password for {name}:\n\n{url}/password/{token}\n\n\
         You also need a code from your authenticator app, or a recovery code.\n\
         The link works once, for {LINK_MINUTES} minutes.\nIf you did not ask for it, ignore this message.\n"
    );
    tx.send(Mail::new(&person.realm, to, format!("Choose a new password for {name}"), text));
    Ok(())
}

/// Returns the address of a link. Not found if it is used or expired.
pub fn find(view: &View<'_>, token: &str) -> ServiceResult<String> {
    Ok(view.get(&key(token))?.filter(|link| view.now() < link.expires_at).ok_or(NotFound)?.address)
}

/// Uses a link up.
pub fn end(tx: &mut Transaction<'_>, token: &str) {
    tx.delete(&key(token));
}
