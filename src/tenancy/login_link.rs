//! Pure. The links with which mailbox users log in. They are mailed, or handed over.

use holdfast_core::queue::tables::mailboxes;
use holdfast_core::smtp::address::Mailbox;
use serde::{Deserialize, Serialize};

use super::allowance::{Allowance, Renewal};
use super::domain::Owner;
use super::error::ServiceError::{self, NotFound};
use super::error::ServiceResult;
use super::ids::{CustomerId, Realm};
use super::kind::Kind;
use super::mail::Mail;
use super::principal::Principal;
use super::record::Key;
use super::secret;
use super::session::Subject;
use super::site::Site;
use super::timestamp::Timestamp;
use super::transaction::Transaction;
use super::unicode::readable;
use super::view::View;

/// Lifetime of a link.
pub const LINK_MINUTES: u64 = 15;
/// Lifetime of a link that an administrator passes on.
pub const HANDED_MINUTES: u64 = 60;
/// The period equals a link's lifetime, so a stranger who exhausts it leaves the user valid links.
const PER_MAILBOX: Allowance =
    Allowance { purpose: "mailbox-links", uses_max: 3, renewal: Renewal::AllAfter(LINK_MINUTES * 60) };
const PER_CUSTOMER: Allowance =
    Allowance { purpose: "customer-links", uses_max: 250, renewal: Renewal::AllAfter(LINK_MINUTES * 60) };
const HANDED: Allowance =
    Allowance { purpose: "handed-links", uses_max: 1000, renewal: Renewal::AllAfter(3600) };

#[derive(Serialize, Deserialize)]
struct LoginLink {
    subject: Subject,
    expires_at: Timestamp,
}

fn key(token: &str) -> Key<LoginLink> {
    Key::new(Kind::LoginLink, &secret::hash(token))
}

fn add(tx: &mut Transaction<'_>, subject: Subject, minutes: u64) -> ServiceResult<(String, Timestamp)> {
    let token = tx.new_token();
    let expires_at = tx.now().plus(minutes * 60);
    tx.put_until(&key(&token), &LoginLink { subject, expires_at }, expires_at)?;
    Ok((token, expires_at))
}

/// Makes a link that an administrator passes on to the user of `address`. Returns it with its end.
pub fn hand_over(
    tx: &mut Transaction<'_>,
    customer: &CustomerId,
    address: &str,
    site: &Site,
) -> ServiceResult<(String, Timestamp)> {
    HANDED.spend(tx, customer.as_str())?;
    let subject = Subject::Mailbox { customer: customer.clone(), address: address.into() };
    let (token, expires_at) = add(tx, subject, HANDED_MINUTES)?;
    let url = site.of(tx, &Realm::Customer(customer.clone()))?.url;
    Ok((format!("{url}/link/{token}"), expires_at))
}

/// Mails a link if `mailbox` may log in. The result must not reach the one who asked.
pub fn send(tx: &mut Transaction<'_>, mailbox: &Mailbox, site: &Site) -> ServiceResult<()> {
    let customer = tx.get(&Owner::key(mailbox.domain()))?.ok_or(NotFound)?.customer;
    let address = mailboxes::address(&mailboxes::name(mailbox.local()), mailbox.domain());
    let subject = Subject::Mailbox { customer: customer.clone(), address: address.clone() };
    Principal::of_subject(tx, &subject)?;
    PER_MAILBOX.spend(tx, &address)?;
    PER_CUSTOMER.spend(tx, customer.as_str())?;
    let (token, _) = add(tx, subject, LINK_MINUTES)?;
    let shown = readable(&address);
    let realm = Realm::Customer(customer);
    let Site { url, name, .. } = site.of(tx, &realm)?;
    let text = format!(
        "Open this link to log in to {name} as {shown}:\n\n{url}/link/{token}\n\n\
         The link works once, for {LINK_MINUTES} minutes. Do not pass it on.\n\
         If you did not ask for it, ignore this message.\n"
    );
    // The typed spelling could be another mailbox at the customer's server.
    let to = Mailbox::parse_international(&address).or(Err(NotFound))?;
    tx.send(Mail::new(&realm, to, format!("Your link to log in to {name}"), text));
    Ok(())
}

/// Returns the user of a link. Not found if it is used or expired, or its user has lost access.
pub fn find(view: &View<'_>, token: &str) -> ServiceResult<Subject> {
    let link = view.get(&key(token))?.filter(|link| view.now() < link.expires_at).ok_or(NotFound)?;
    match Principal::of_subject(view, &link.subject) {
        Err(ServiceError::Unauthenticated) => Err(NotFound),
        other => other.map(|_| link.subject),
    }
}

/// Uses a link up, and returns its user.
pub fn redeem(tx: &mut Transaction<'_>, token: &str) -> ServiceResult<Subject> {
    let subject = find(tx, token)?;
    tx.delete(&key(token));
    Ok(subject)
}
