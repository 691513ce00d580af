//! Pure. Decides what a customer sees of the journal, in lists, stories and receipts alike.
//!
//! | event | a customer sees |
//! | --- | --- |
//! | names recipients | its own recipients; an operator is not named |
//! | arrival, checks, copies, erasure | all but a foreign login and the log index |
//! | a notice to the sender | it, if a recipient of its own has bounced |
//! | any other | nothing |
//!
//! The caller shows a message only if some node names a recipient of the customer for it.
//!
//! A customer sees no event from before the nodes recorded owners, or from the tenth of a second in
//! which a domain changed its owner. With `[trace] keep = "0s"`, its log is empty.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::statement::{Account, Step};
use crate::mail_event::{Address, Decider, MailEvent, Owners};

const OPERATORS: &str = "our operators";

/// The mail that somebody may see.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Scope {
    /// The customer's id.
    pub customer: String,
    /// The only domains, if there is such a limit.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub domains: Option<BTreeSet<String>>,
    /// The name of the only mailbox in them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mailbox: Option<String>,
    /// The names of its further addresses.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub aliases: Vec<String>,
}

impl Scope {
    /// Lists the names of the mailbox's addresses.
    pub fn names(&self) -> impl Iterator<Item = &String> {
        self.mailbox.iter().chain(&self.aliases)
    }
}

/// A scope, with the means to apply it.
#[derive(Clone, Copy)]
pub struct Sight<'a> {
    /// The scope.
    pub scope: &'a Scope,
    /// Returns the name of an address's mailbox, which depends on its domain's list.
    pub mailbox_of: &'a dyn Fn(&str) -> Option<String>,
}

impl Sight<'_> {
    /// True if `address`, whose domain `owner` has, is within the scope.
    pub fn covers(&self, owner: &str, address: Address<'_>) -> bool {
        let Scope { customer, domains, mailbox, .. } = self.scope;
        owner == customer
            && domains.as_ref().is_none_or(|all| all.contains(address.domain.unwrap_or_default()))
            && (mailbox.is_none()
                || (self.mailbox_of)(&address.to_string())
                    .is_some_and(|it| self.scope.names().any(|name| *name == it)))
    }

    fn sends(&self, owners: Owners<'_>) -> bool {
        owners.sender().is_some_and(|(customer, sender)| self.covers(customer, sender.into()))
    }

    /// Lists the recipients of `event` that are within the scope.
    pub(super) fn recipients<'e>(&self, event: &MailEvent<'e>, owners: Owners<'_>) -> Vec<Address<'e>> {
        if self.sends(owners) {
            return event.recipients().to_vec();
        }
        let owned = event.recipients().iter().zip(owners.of_recipients());
        owned.filter(|(to, owner)| self.covers(owner, **to)).map(|(to, _)| *to).collect()
    }

    /// Returns what is seen of `event`.
    pub(super) fn narrow<'e>(&self, mut event: MailEvent<'e>, owners: Owners<'_>) -> Option<MailEvent<'e>> {
        let own = self.recipients(&event, owners);
        match &mut event {
            MailEvent::Envelope { recipients, .. } => *recipients = own,
            event if own.len() < event.recipients().len() => return None,
            MailEvent::Attempt { decider: Decider::Operator(name), .. }
            | MailEvent::OperatorAct { operator: name, .. } => *name = OPERATORS,
            MailEvent::LeftQuarantine { recipient, by, .. } => {
                let is_own = |(name, domain): (&str, &str)| {
                    self.scope.mailbox.as_deref() == Some(name)
                        && self.scope.domains.iter().flatten().any(|it| it == domain)
                };
                let is_other = |address| !is_own(address) && *by != recipient.to_string();
                if self.scope.mailbox.is_some() && by.rsplit_once('@').is_some_and(is_other) {
                    *by = "somebody who looks after your mail";
                }
            }
            MailEvent::Received { user, .. } => *user = user.filter(|_| self.sends(owners)),
            MailEvent::Outgoing { .. } if self.sends(owners) => {}
            MailEvent::Durable { index, .. } => *index = 0,
            MailEvent::CreatedByPanel { .. }
            | MailEvent::MessageIdHeader { .. }
            | MailEvent::Checked { .. }
            | MailEvent::TlsPartner { .. }
            | MailEvent::Judged { .. }
            | MailEvent::Active { .. }
            | MailEvent::Acknowledged { .. }
            | MailEvent::CopyKept { .. }
            | MailEvent::Copied { .. }
            | MailEvent::CopyDropped { .. }
            | MailEvent::Adopted { .. }
            | MailEvent::Ceded { .. }
            | MailEvent::Summary { .. }
            | MailEvent::Connection { .. }
            | MailEvent::Attempt { .. }
            | MailEvent::Notice { .. }
            | MailEvent::Removed { .. }
            | MailEvent::Erased { .. } => {}
            _ => return None,
        }
        Some(event)
    }
}

/// Removes the notices from a narrowed account, unless it has a bounce that explains them.
pub fn drop_foreign_notices(account: &mut Account) {
    let is_bounce = |step: &Step| matches!(step, Step::Attempt { status: word, .. } | Step::Operator { action: word, .. } if word == "bounced");
    let has_bounce = account.events.iter().any(|event| is_bounce(&event.step));
    account.events.retain(|event| match &event.step {
        Step::Notice { kind, .. } => has_bounce && kind == "non-delivery",
        _ => true,
    });
}
