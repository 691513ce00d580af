//! Pure. The mailed links with which mailbox users log in.

use holdfast_core::queue::tables::mailboxes;
use holdfast_core::smtp::address::Mailbox;
use serde::{Deserialize, Serialize};

use super::allowance::{Allowance, Renewal};
use super::domain::Owner;
use super::error::ServiceError::{self, NotFound};
use super::error::ServiceResult;
use super::ids::Realm;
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
/// The period equals a link's lifetime, so a stranger who exhausts it leaves the user valid links.
const PER_MAILBOX: Allowance =
    Allowance { purpose: "mailbox-links", uses_max: 3, renewal: Renewal::AllAfter(LINK_MINUTES * 60) };
const PER_CUSTOMER: Allowance =
    Allowance { purpose: "customer-links", uses_max: 250, renewal: Renewal::AllAfter(LINK_MINUTES * 60) };

#[derive(Serialize, Deserialize)]
struct LoginLink {
    subject: Subject,
    expires_at: Timestamp,
}

fn key(token: &str) -> Key<LoginLink> {
    Key::new(Kind::LoginLink, &secret::hash(token))
}

/// Mails a link if `mailbox` may log in. The result must not reach the one who asked.
pub fn send(tx: &mut Transaction<'_>, mailbox: &Mailbox, site: &Site) -> ServiceResult<()> {
    let customer = tx.get(&Owner::key(mailbox.domain()))?.ok_or(NotFound)?.customer;
    let address = mailboxes::address(&mailboxes::name(mailbox.local()), mailbox.domain());
    let subject = Subject::Mailbox { customer: customer.clone(), address: address.clone() };
    Principal::of_subject(tx, &subject)?;
    PER_MAILBOX.spend(tx, &address)?;
    PER_CUSTOMER.spend(tx, customer.as_str())?;
    let token = tx.new_token();
    let expires_at = tx.now().plus(LINK_MINUTES * 60);
    tx.put_until(&key(&token), &LoginLink { subject, expires_at }, expires_at)?;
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
