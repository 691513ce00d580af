//! Pure. Limits that a customer has reached, as records, and the removal of their waiting mail.
//!
//! A cluster's state machine stops the mail at once. The primary's leader then writes the record,
//! which suspends the sender in all clusters until an administrator resumes it.

use holdfast_core::queue::Message;
use holdfast_core::queue::outgoing::{Account, Limit};
use holdfast_core::queue::tables::sending::{Excess, KEPT_S};
use holdfast_core::text::{counted, thousands};
use serde::{Deserialize, Serialize};

use super::credential::SendingCredential;
use crate::activity::{self, ActivityKind, Actor, Event, Topic};
use crate::allowance::{Allowance, Renewal};
use crate::customer::Customer;
use crate::error::ServiceResult;
use crate::ids::CustomerId;
use crate::kind::Kind;
use crate::record::{Key, Prefix};
use crate::reseller_terms::MailAccess;
use crate::timestamp::Timestamp;
use crate::transaction::Transaction;
use crate::view::View;
use crate::{outbox, secret};

/// Most records of one customer. A further sender stays suspended in its own cluster for a week.
const SUSPENSIONS_MAX: usize = 2000;
/// Time for which a resumption is remembered. It outlasts waiting mail and the rows that it causes.
const RESUMED_S: u64 = 8 * KEPT_S;
/// Time for which leaders look for the mail of a removal, because an heir may adopt it later.
const REMOVAL_S: u64 = 86_400;
/// Mails about suspended senders, of which a thief can make many.
const MAILS: Allowance =
    Allowance { purpose: "suspensions", uses_max: 20, renewal: Renewal::AllAfter(86_400) };

/// A reached limit of a sender, a credential or the customer.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Suspension {
    /// The limit, and the message that reached it.
    pub excess: Excess,
    /// The name of that message's credential.
    pub credential_name: String,
    /// The beginning.
    pub since: Timestamp,
    /// The end of the limit's period; `None` for a sender.
    pub until: Option<Timestamp>,
    /// Set once it is lifted: to the round in which a sender goes on.
    pub next_round: Option<u64>,
}

impl Suspension {
    /// Returns the list of a customer's suspensions, by id.
    pub fn prefix(customer: &str) -> Prefix<Suspension> {
        Prefix::new(Kind::Suspension, &format!("{customer}/"))
    }

    /// Returns the list of all customers' suspensions.
    pub fn of_all() -> Prefix<Suspension> {
        Prefix::new(Kind::Suspension, "")
    }

    fn id_of(account: &Account, limit: Limit) -> String {
        let kind = if limit.suspends() { Limit::SenderPerHour } else { limit };
        secret::hash(&format!("{}/{}/{}", kind as u8, account.customer, account.party(limit)))[..20].into()
    }

    /// Returns the key of the suspension that `limit` causes.
    pub fn key(account: &Account, limit: Limit) -> Key<Suspension> {
        Self::prefix(&account.customer).key(&Self::id_of(account, limit))
    }

    /// Returns its id.
    pub fn id(&self) -> String {
        Self::id_of(&self.excess.account, self.excess.limit)
    }

    /// Returns the domain of the sender that reached the limit.
    pub fn domain(&self) -> &str {
        self.excess.account.sender.rsplit('@').next().unwrap_or_default()
    }

    /// True until it is resumed, or its period ends.
    pub fn is_in_force(&self, now: Timestamp) -> bool {
        self.next_round.is_none() && self.until.is_none_or(|end| now < end)
    }

    /// Returns it for a reader who may not see senders.
    pub fn without_sender(mut self) -> Suspension {
        self.excess.account.sender = activity::HIDDEN_SENDER.into();
        self
    }

    /// Says in a sentence what has happened.
    pub fn reason(&self) -> String {
        let sender = &self.excess.account.sender;
        let name = &self.credential_name;
        let recipients = counted(thousands(self.excess.count.into()), "recipient");
        match self.excess.limit {
            Limit::SenderPerHour => format!("{sender} wrote to {recipients} within an hour."),
            Limit::RejectedPerHour => format!("{recipients} rejected mail from {sender} within an hour."),
            Limit::CredentialPerHour => {
                format!("The credential \"{name}\" sent to {recipients} within an hour.")
            }
            Limit::CredentialPerDay => {
                format!("The credential \"{name}\" sent to {recipients} within a day.")
            }
            Limit::CustomerPerDay => format!("All domains together sent to {recipients} within a day."),
        }
    }

    /// Selects the mail that counts against its limit.
    pub fn selection(&self) -> Selection {
        Selection::Counted(self.excess.account.clone(), self.excess.limit)
    }

    /// Lets the sender go on, with counts that begin anew.
    pub fn resume(mut self, tx: &mut Transaction<'_>) -> ServiceResult<()> {
        // The time keeps rounds apart after this record has expired.
        self.next_round = Some(tx.now().0.max(self.excess.account.round + 1));
        tx.put_until(&Self::key(&self.excess.account, self.excess.limit), &self, tx.now().plus(RESUMED_S))
    }

    /// Ends the suspensions of credentials and of the customer whose limit `was_raised`.
    pub fn lift_raised(
        tx: &mut Transaction<'_>,
        customer: &CustomerId,
        was_raised: impl Fn(Limit) -> bool,
    ) -> ServiceResult<()> {
        let prefix = Self::prefix(customer.as_str());
        for key in tx.names(&prefix).iter().map(|name| prefix.key(name)) {
            // The record stays for its period, or the same count would be told again.
            if let Some(it @ Suspension { until: Some(end), .. }) =
                tx.peek(&key)?.filter(|it| was_raised(it.excess.limit))
            {
                tx.put_until(&key, &Suspension { next_round: Some(0), ..it }, end)?;
            }
        }
        Ok(())
    }

    /// Returns the customer of `excess`, if no record tells of it yet and there is room for one.
    pub fn customer_to_tell(
        view: &View<'_>,
        Excess { account, limit, .. }: &Excess,
    ) -> ServiceResult<Option<Customer>> {
        let is_news = match view.get(&Self::key(account, *limit))? {
            Some(known) if limit.suspends() => known.next_round.is_some_and(|next| account.round >= next),
            // The record outlives its period by a margin, in which the count ends too.
            Some(_) => false,
            None => view.scan(Self::prefix(&account.customer).as_str(), None).count() < SUSPENSIONS_MAX,
        };
        CustomerId::parse(&account.customer)
            .filter(|_| is_news)
            .map_or(Ok(None), |id| Customer::load(view, &id))
    }

    /// Records `excess` once, and tells the administrators. Its period ends in `left_s`.
    pub fn begin(tx: &mut Transaction<'_>, excess: &Excess, left_s: u64, url: &str) -> ServiceResult<()> {
        let Some(customer) = Self::customer_to_tell(tx, excess)? else { return Ok(()) };
        let Excess { account, limit, .. } = excess;
        let since = tx.now();
        let credential = tx.get(&SendingCredential::prefix(&customer.id).key(&account.credential))?;
        let credential_name = credential.map_or_else(|| account.credential.clone(), |it| it.name);
        let key = Self::key(account, *limit);
        let until = (!limit.suspends()).then(|| since.plus(left_s));
        let new = Suspension { excess: excess.clone(), credential_name, since, until, next_round: None };
        let (subject, end) = match until {
            Some(end) => {
                tx.put_until(&key, &new, end)?;
                ("Your outgoing mail has reached a limit".into(), format!("{end}"))
            }
            None => {
                tx.put(&key, &new)?;
                (format!("Sending is suspended for {}", account.sender), "you resume this sender".into())
            }
        };
        let reason = new.reason();
        let domain = if limit.suspends() { new.domain() } else { "" };
        let event =
            Event::customer(&customer.id, format!("Suspended sending: {}", reason.trim_end_matches('.')));
        let event = if limit.suspends() { event.in_domain(domain) } else { event };
        activity::record(tx, ActivityKind::Change, &Actor::service(), None, event.under(Topic::Domains));
        if limit.suspends() && MAILS.spend(tx, &account.customer).is_err() {
            return Ok(());
        }
        let text = format!(
            "{reason}\n\nWe defer further such mail until {end}.\n\
             A mail server keeps it meanwhile, and tries again.\n\n\
             Account:    {}\nCredential: {}\n\n\
             If you did not expect this much mail, a password may have been stolen.\n\
             Decide what happens next, and remove the mail that still waits:\n\n\
             {url}/customers/{}/suspensions/{}\n",
            customer.name,
            new.credential_name,
            customer.id,
            new.id(),
        );
        // Some of the administrators may be the reseller's.
        let is_hidden = customer.reseller.as_ref().is_some_and(|it| it.mail_access == MailAccess::None);
        let [subject, text] = [subject, text].map(|it| {
            if is_hidden && !account.sender.is_empty() {
                it.replace(&account.sender, activity::HIDDEN_SENDER)
                    .replace(&format!("/suspensions/{}", new.id()), "")
            } else {
                it
            }
        });
        outbox::tell_administrators(tx, &customer, domain, &subject, &text)
    }
}

/// Some of a customer's outgoing mail.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Selection {
    /// The mail that a limit counts for this account.
    Counted(Account, Limit),
    /// The mail that we signed with the key of this DNS name.
    Signed(CustomerId, String),
}

impl Selection {
    /// Returns the customer's id.
    pub fn customer(&self) -> &str {
        match self {
            Selection::Counted(account, _) => &account.customer,
            Selection::Signed(customer, _) => customer.as_str(),
        }
    }

    /// True if `message` is selected.
    pub fn matches(&self, message: &Message) -> bool {
        let outgoing = message.envelope.outgoing().filter(|it| it.account.customer == self.customer());
        outgoing.is_some_and(|it| match self {
            Selection::Counted(account, limit) => {
                it.account.party(*limit) == account.party(*limit)
                    && (!limit.suspends() || it.account.round <= account.round)
            }
            Selection::Signed(_, name) => it.key_name.as_ref() == Some(name),
        })
    }
}

/// An order to each cluster's leader to remove waiting mail, without a DSN.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Removal {
    /// The mail.
    pub selection: Selection,
    /// The time of the order. Later mail stays.
    pub at: Timestamp,
    /// The one who gave it, for the mail log.
    pub by: String,
}

impl Removal {
    /// Returns the list of all orders.
    pub fn prefix() -> Prefix<Removal> {
        Prefix::new(Kind::SendingRemoval, "")
    }

    /// Orders the removal of the waiting mail of `suspension`.
    pub fn order(tx: &mut Transaction<'_>, suspension: &Suspension, by: &str) -> ServiceResult<()> {
        let order = Removal { selection: suspension.selection(), at: tx.now(), by: by.into() };
        tx.put_until(&Self::prefix().key(&suspension.id()), &order, order.at.plus(REMOVAL_S))
    }
}
