//! Pure. The addresses and the webhook at which a customer is told.

use std::collections::BTreeMap;

use holdfast_core::smtp::address::Mailbox;
use serde::{Deserialize, Serialize};

use super::webhook::{self, LastCall};
use crate::customer::Customer;
use crate::domain::Domain;
use crate::kind::Kind;
use crate::maker::Maker;
use crate::outbox::{self, is_open_to_all_staff};
use crate::undelivered::Undelivered;
use crate::{CustomerId, Key, Prefix, ServiceError, ServiceResult, Transaction, Version, View, input};

/// Most addresses.
pub const ADDRESSES_MAX: usize = 5;
/// The wait after which a customer is told, unless it chooses another.
pub const MINUTES_DEFAULT: u32 = 15;
/// The longest such wait.
pub const MINUTES_MAX: u32 = 1440;
/// The name of the webhook among the contacts.
pub const WEBHOOK: &str = "webhook";

/// A customer's webhook. It has no `Debug`, because it holds a secret.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Webhook {
    /// The URL.
    pub url: String,
    /// The key of its signatures, as `whsec_` and base64.
    pub secret: String,
}

/// A customer's contacts.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Contacts {
    /// The addresses.
    pub addresses: Vec<String>,
    /// The webhook.
    pub webhook: Option<Webhook>,
    /// The minutes that mail waits before they are told.
    pub after_minutes: u32,
    /// True if staff without the mark have added to them. They then end with a restriction.
    pub is_by_unmarked_staff: bool,
    /// The one who has named each address, and the [`WEBHOOK`].
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub makers: BTreeMap<String, Maker>,
}

impl Default for Contacts {
    fn default() -> Contacts {
        Contacts {
            addresses: Vec::new(),
            webhook: None,
            after_minutes: MINUTES_DEFAULT,
            is_by_unmarked_staff: false,
            makers: BTreeMap::new(),
        }
    }
}

impl Contacts {
    /// Returns the list of all contacts, by customer.
    pub fn prefix() -> Prefix<Contacts> {
        Prefix::new(Kind::Contacts, "")
    }

    /// Returns the key.
    pub fn key(customer: &CustomerId) -> Key<Contacts> {
        Self::prefix().key(customer.as_str())
    }

    /// Returns the time that mail waits before they are told.
    pub fn wait_s(&self) -> u64 {
        u64::from(self.after_minutes) * 60
    }

    /// Returns their version. It leaves out the makers, which older nodes do not know.
    pub fn version(&self, view: &View<'_>) -> ServiceResult<Version> {
        view.version(&Contacts { makers: BTreeMap::new(), ..self.clone() })
    }

    /// Records `maker` for the addresses and the webhook that `old` lacks.
    pub fn note_maker(&mut self, old: &Contacts, maker: &Maker) {
        let addresses = self.addresses.iter().map(|it| (it.as_str(), old.addresses.contains(it)));
        let webhook = self
            .webhook
            .iter()
            .map(|it| (WEBHOOK, old.webhook.as_ref().is_some_and(|old| old.url == it.url)));
        let maker_of = |(name, is_old): (&str, bool)| {
            Some((name.to_owned(), if is_old { old.makers.get(name)? } else { maker }.clone()))
        };
        self.makers = addresses.chain(webhook).filter_map(maker_of).collect();
    }

    /// True if there is neither an address nor a webhook.
    pub fn is_empty(&self) -> bool {
        self.addresses.is_empty() && self.webhook.is_none()
    }

    /// Chooses who gets a notice by mail: the contacts, and the administrators if no contact can be reached.
    pub fn whom_to_tell(&self, view: &View<'_>, customer: &Customer) -> ServiceResult<Vec<Mailbox>> {
        let mut all = self.mailboxes(view, customer)?;
        if !self.reaches_any(view, &customer.id, &all)? {
            let mut administrators = outbox::administrators(view, customer, "")?;
            administrators.retain(|it| !all.contains(it));
            all.extend(administrators);
        }
        Ok(all)
    }

    /// True if the webhook or one of `readers` takes notices, as far as the last attempts show.
    pub fn reaches_any(
        &self,
        view: &View<'_>,
        customer: &CustomerId,
        readers: &[Mailbox],
    ) -> ServiceResult<bool> {
        let has_failed = view.peek(&LastCall::key(customer))?.is_some_and(|it| it.failure.is_some());
        Ok(self.webhook.is_some() && !has_failed
            || readers.iter().any(|to| !Undelivered::is_unreached(view, to)))
    }

    /// True if `to` is one of the addresses.
    pub(super) fn names(&self, to: &Mailbox) -> bool {
        self.addresses.contains(&to.to_string())
    }

    /// Lists the addresses that may be written to now. A customer can be restricted after it named them.
    fn mailboxes(&self, view: &View<'_>, customer: &Customer) -> ServiceResult<Vec<Mailbox>> {
        let mut all = Vec::new();
        for to in self.addresses.iter().filter_map(|address| Mailbox::parse(address).ok()) {
            if !(customer.restricted && is_open_to_all_staff(view, &to)?) {
                all.push(to);
            }
        }
        Ok(all)
    }
}

/// Returns a URL without its path, which may hold a token.
pub fn origin(url: &str) -> String {
    url.split(['/', '?', '#']).take(3).collect::<Vec<_>>().join("/")
}

/// Checks the typed addresses of `customer`, and drops repeats.
pub fn check_addresses(view: &View<'_>, customer: &Customer, typed: &[String]) -> ServiceResult<Vec<String>> {
    let invalid = |fault: String| Err(ServiceError::invalid("addresses", fault));
    let mut addresses = Vec::new();
    for typed in typed {
        let Ok(address) = input::address("addresses", typed) else {
            return invalid(format!("\"{typed:.80}\" is not an address such as oncall@example.net."));
        };
        let Ok(to) = Mailbox::parse(&address) else {
            return invalid(format!("We cannot write to {address}."));
        };
        if view.get(&Domain::key(&customer.id, to.domain()))?.is_some() {
            return invalid(format!(
                "{address} would wait with your other mail. Name an address outside your domains."
            ));
        }
        if customer.restricted && is_open_to_all_staff(view, &to)? {
            return invalid(format!(
                "Staff who are no US persons could read mail to {address}. Name another address."
            ));
        }
        if !addresses.contains(&address) {
            addresses.push(address);
        }
        if addresses.len() > ADDRESSES_MAX {
            return invalid(format!("Name at most {ADDRESSES_MAX} addresses."));
        }
    }
    Ok(addresses)
}

/// Deletes a customer's contacts, and all that waits for them.
pub fn erase(tx: &mut Transaction<'_>, customer: &CustomerId) {
    tx.delete(&Contacts::key(customer));
    for kind in [Kind::Outage, Kind::Notification] {
        tx.delete_under(&kind.key(&format!("{customer}/")));
    }
    forget_contacts_news(tx, customer);
}

/// Deletes what only the contacts get: the plans that they were told, and the calls that wait.
pub fn forget_contacts_news(tx: &mut Transaction<'_>, customer: &CustomerId) {
    tx.delete(&Key::<()>::new(Kind::PlansTold, customer.as_str()));
    webhook::forget(tx, customer);
}
