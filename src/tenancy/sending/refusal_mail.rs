//! Pure. Tells administrators that we refuse mail of their server, once a day for each cause.

use std::sync::LazyLock;

use holdfast_core::queue::tables::sending::Refusal;

use super::credential::SendingCredential;
use super::denial::Denial;
use super::grant::domain_of;
use crate::allowance::{Allowance, Renewal};
use crate::customer::Customer;
use crate::domain::Domain;
use crate::error::ServiceResult;
use crate::ids::CustomerId;
use crate::outbox;
use crate::transaction::Transaction;

const MAILS: Allowance = Allowance { purpose: "refusals", uses_max: 1, renewal: Renewal::AllAfter(86_400) };

/// The deferrals that last until the customer acts. A reached limit has its own mail.
static LASTING: LazyLock<[String; 4]> = LazyLock::new(|| {
    [Denial::Expired, Denial::NoKey, Denial::KeyUnpublished, Denial::SharedAddress].map(Denial::words)
});

/// True if administrators should hear of `refusal`.
pub fn is_told(refusal: &Refusal) -> bool {
    refusal.reply.starts_with('5') || LASTING.contains(&refusal.reply)
}

/// Names credential and reason, so that a stranger's wrong password does not use up the day's mail.
pub fn cause(refusal: &Refusal) -> String {
    format!("{} {:.30}", refusal.credential, refusal.reply)
}

/// Writes the mail, unless one was written within a day. It names no sender, because records are not erased.
pub fn tell(
    tx: &mut Transaction<'_>,
    customer: &CustomerId,
    refusal: &Refusal,
    url: &str,
) -> ServiceResult<()> {
    let credential = tx.get(&SendingCredential::prefix(customer).key(&refusal.credential))?;
    let Some((customer, credential)) = Customer::load(tx, customer)?.zip(credential) else { return Ok(()) };
    let domains = tx.names(&Domain::prefix(&customer.id));
    let of_sender = domains.iter().find(|name| *name == domain_of(&refusal.sender));
    let Some(domain) = of_sender.or(domains.iter().find(|name| credential.covers(name))) else {
        return Ok(());
    };
    if MAILS.spend(tx, &cause(refusal)).is_err() {
        return Ok(());
    }
    let advice = if !credential.forwarding
        && [Denial::ForeignSender, Denial::ForeignAuthor].map(Denial::words).contains(&refusal.reply)
    {
        "If this server forwards other people's mail, give it a new credential\nthat allows forwarded mail.\n\n"
    } else {
        ""
    };
    let text = format!(
        "We did not take mail that was sent with one of your credentials.\n\n\
         Account:    {}\nCredential: {}\nServer:     {}\nOur reply:  {}\n\n{advice}\
         We write about each cause at most once a day. See all refusals:\n\n\
         {url}/customers/{}/domains/{domain}/sending\n",
        customer.name, credential.name, refusal.client, refusal.reply, customer.id,
    );
    outbox::tell_administrators(tx, &customer, domain, "We refused mail from your server", &text)
}
