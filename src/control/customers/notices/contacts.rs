//! Reads and changes a customer's contacts, and sends them a test.

use std::collections::BTreeMap;

use holdfast_core::smtp::address::Mailbox;
use holdfast_tenancy::activity::{ActivityKind, Topic};
use holdfast_tenancy::allowance::{Allowance, Renewal};
use holdfast_tenancy::customer::Customer;
use holdfast_tenancy::maker::Maker;
use holdfast_tenancy::notices::contacts::{self, Contacts, MINUTES_MAX, Webhook, origin};
use holdfast_tenancy::notices::notice::Notice;
use holdfast_tenancy::notices::outage::Outage;
use holdfast_tenancy::notices::pending;
use holdfast_tenancy::notices::webhook::{self, LastCall};
use holdfast_tenancy::undelivered::Undelivered;
use holdfast_tenancy::{
    CustomerId, Event, Permission, ServiceError, ServiceResult, Timestamp, Transaction, Version, Versioned,
    View,
};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::customers::caller::Caller;

/// The test notices of one customer, each of which is mail to strangers' addresses.
const TESTS: Allowance =
    Allowance { purpose: "test-notices", uses_max: 10, renewal: Renewal::AllAfter(86_400) };

/// A customer's contacts.
#[derive(Clone, Debug, Serialize, JsonSchema)]
pub struct Notices {
    /// Up to five addresses outside the customer's domains.
    pub addresses: Vec<String>,
    /// The URL of the webhook. Without `settings_change` it lacks its path.
    pub webhook: Option<String>,
    /// The minutes that mail waits before they are told.
    pub after_minutes: u32,
    /// The key of the webhook's signatures. Only the answer that makes it has it.
    pub webhook_secret: Option<String>,
    /// The person or key that has named each address, and the `webhook`, as far as that is on record.
    pub made_by: BTreeMap<String, String>,
    /// The result of the webhook's last call.
    pub last_call: Option<LastCall>,
    /// The outages that were told, and have not ended.
    pub outages: Vec<OpenOutage>,
    /// The addresses at which our last mail has bounced.
    pub bounced: Vec<BouncedContact>,
    /// True if the last notices to the webhook, the contacts and the administrators have all failed or are overdue.
    pub reaches_nobody: bool,
}

/// An address that our mail does not reach.
#[derive(Clone, Debug, Serialize, JsonSchema)]
pub struct BouncedContact {
    /// The address.
    pub address: String,
    /// The time of the bounce.
    pub at: Timestamp,
    /// Its server's reply.
    pub reply: String,
}

/// An outage that the contacts were told of.
#[derive(Clone, Debug, Serialize, JsonSchema)]
pub struct OpenOutage {
    /// Its domains.
    pub domains: Vec<String>,
    /// Its beginning.
    pub since: Timestamp,
    /// The time of the last notice.
    pub told_at: Timestamp,
    /// True once a reader's server or the webhook has taken that notice.
    pub is_delivered: bool,
}

/// A change of the contacts. A missing field stays as it is.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct NoticesUpdate {
    /// Up to five addresses outside the customer's domains.
    #[schemars(example = ["oncall@example.net"])]
    pub addresses: Option<Vec<String>>,
    /// An https URL; empty for none. A new URL gets a new secret.
    #[schemars(example = &"")]
    pub webhook: Option<String>,
    /// The minutes that mail waits before they are told.
    #[schemars(range(min = 1, max = 1440))]
    pub after_minutes: Option<u32>,
    /// True to replace the webhook's secret.
    #[serde(default)]
    pub new_secret: bool,
}

fn load(view: &View<'_>, customer: &CustomerId) -> ServiceResult<Contacts> {
    Ok(view.get(&Contacts::key(customer))?.unwrap_or_default())
}

fn words(contacts: &Contacts) -> String {
    let all = Vec::from_iter(
        contacts.addresses.iter().cloned().chain(contacts.webhook.iter().map(|it| origin(&it.url))),
    );
    if all.is_empty() {
        "Removed all contacts for notices".into()
    } else {
        format!("Set the contacts for notices after {} min to {}", contacts.after_minutes, all.join(", "))
    }
}

impl Caller {
    fn describe_contacts(&self, view: &View<'_>, customer: &CustomerId) -> ServiceResult<Versioned<Notices>> {
        let contacts = load(view, customer)?;
        let mut outages = Vec::new();
        for name in view.names(&Outage::prefix(customer)) {
            let Some(Outage { domains, since, told_at: Some(told_at), .. }) =
                view.get(&Outage::prefix(customer).key(&name))?
            else {
                continue;
            };
            let is_delivered = !pending::is_pending(view, customer, &name)?;
            outages.push(OpenOutage { domains: domains.into_iter().collect(), since, told_at, is_delivered });
        }
        let url = |it: &Webhook| {
            if self.principal.has(Permission::SettingsChange) { it.url.clone() } else { origin(&it.url) }
        };
        let bounced = |to: &Mailbox| {
            let last = Undelivered::of(view.queue(), to).filter(|it| it.is_failing)?;
            Some(BouncedContact { address: to.to_string(), at: last.at, reply: last.reply })
        };
        let readers =
            contacts.whom_to_tell(view, &Customer::load(view, customer)?.ok_or(ServiceError::NotFound)?)?;
        let bounced = Vec::from_iter(readers.iter().filter_map(bounced));
        let value = Notices {
            reaches_nobody: !contacts.reaches_any(view, customer, &readers)?,
            bounced,
            addresses: contacts.addresses.clone(),
            webhook: contacts.webhook.as_ref().map(url),
            after_minutes: contacts.after_minutes,
            webhook_secret: None,
            made_by: contacts.makers.iter().map(|(name, it)| (name.clone(), it.name.clone())).collect(),
            last_call: view.peek(&LastCall::key(customer))?,
            outages,
        };
        Ok(Versioned { version: contacts.version(view)?, value })
    }

    /// Returns a customer's contacts.
    pub async fn notices(&self, customer: &str) -> ServiceResult<Versioned<Notices>> {
        let id = self.read(|view| self.principal.customer(view, customer, Permission::SettingsView))?.id;
        self.look(Event::customer(&id, "Looked at the contacts for notices")).await?;
        self.read(|view| self.describe_contacts(view, &id))
    }

    /// True if the caller could name contacts for a customer that has none.
    pub fn lacks_contacts(&self, customer: &str) -> bool {
        let contacts = self.read(|view| {
            load(view, &self.principal.customer(view, customer, Permission::SettingsChange)?.id)
        });
        contacts.is_ok_and(|it| it.is_empty())
    }

    /// Changes a customer's contacts, provided that they still have the version `expected`.
    pub async fn update_notices(
        &self,
        customer: &str,
        update: &NoticesUpdate,
        expected: Option<&Version>,
    ) -> ServiceResult<Versioned<Notices>> {
        let authorise = |view: &View<'_>| self.principal.customer(view, customer, Permission::SettingsChange);
        let known = self.read(|view| load(view, &authorise(view)?.id))?.webhook.map(|it| it.url);
        if let Some(url) = update
            .webhook
            .as_deref()
            .map(str::trim)
            .filter(|url| !url.is_empty() && Some(*url) != known.as_deref())
        {
            let checked = self.service.operations.delivery.check_webhook(url).await;
            checked.map_err(|fault| ServiceError::invalid("webhook", fault))?;
        }
        let updated = self.commit(|tx| {
            let customer = authorise(tx)?;
            let id = &customer.id;
            let old = load(tx, &customer.id)?;
            old.version(tx)?.check(expected)?;
            let new = self.changed_contacts(tx, &customer, &old, update)?;
            if new.is_empty() {
                tx.delete(&Contacts::key(id));
                contacts::forget_contacts_news(tx, id);
            } else if new.webhook.as_ref().map(|it| &it.url) != old.webhook.as_ref().map(|it| &it.url) {
                webhook::forget(tx, id);
            }
            if new != Contacts::default() {
                tx.put(&Contacts::key(id), &new)?;
            }
            if new != old {
                self.record(tx, ActivityKind::Change, Event::customer(id, words(&new)));
            }
            let mut shown = self.describe_contacts(tx, id)?;
            shown.value.webhook_secret =
                new.webhook.filter(|it| Some(it) != old.webhook.as_ref()).map(|it| it.secret);
            Ok(shown)
        });
        Ok(updated.await?.0)
    }

    fn changed_contacts(
        &self,
        tx: &mut Transaction<'_>,
        customer: &Customer,
        old: &Contacts,
        update: &NoticesUpdate,
    ) -> ServiceResult<Contacts> {
        let addresses = update
            .addresses
            .as_ref()
            .map(|typed| contacts::check_addresses(tx, customer, typed))
            .transpose()?;
        let after_minutes = Some(update.after_minutes.unwrap_or(old.after_minutes))
            .filter(|it| (1..=MINUTES_MAX).contains(it));
        let after_minutes = after_minutes.ok_or_else(|| {
            ServiceError::invalid("after_minutes", format!("Choose 1 to {MINUTES_MAX} minutes."))
        })?;
        let url = update
            .webhook
            .as_deref()
            .map(str::trim)
            .or(old.webhook.as_ref().map(|it| &*it.url))
            .filter(|url| !url.is_empty());
        let webhook =
            url.map(|url| match old.webhook.clone().filter(|it| it.url == url && !update.new_secret) {
                Some(unchanged) => unchanged,
                None => Webhook { url: url.into(), secret: webhook::new_secret(tx) },
            });
        let mut new = Contacts {
            addresses: addresses.unwrap_or_else(|| old.addresses.clone()),
            webhook,
            after_minutes,
            ..old.clone()
        };
        new.note_maker(old, &Maker::of(tx, &self.principal, customer)?);
        let actor = &self.principal.actor;
        new.is_by_unmarked_staff =
            !new.is_empty() && (old.is_by_unmarked_staff || new != *old && actor.is_unmarked_provider());
        Ok(new)
    }

    /// Adds an address to a customer's contacts.
    pub async fn add_contact(&self, customer: &str, address: &str) -> ServiceResult<()> {
        let (mut addresses, version) = self.read(|view| {
            let contacts =
                load(view, &self.principal.customer(view, customer, Permission::SettingsChange)?.id)?;
            Ok((contacts.addresses.clone(), contacts.version(view)?))
        })?;
        addresses.push(address.into());
        let update = NoticesUpdate { addresses: Some(addresses), ..NoticesUpdate::default() };
        self.update_notices(customer, &update, Some(&version)).await.map(drop)
    }

    /// Sends a test notice to all contacts.
    pub async fn test_notices(&self, customer: &str) -> ServiceResult<()> {
        let settings = self.service.settings();
        self.change(|tx| {
            let customer = self.principal.customer(tx, customer, Permission::SettingsChange)?;
            let contacts = Some(load(tx, &customer.id)?).filter(|it| !it.is_empty());
            let contacts = contacts
                .ok_or_else(|| ServiceError::Refused("Name an address or a webhook first.".into()))?;
            TESTS.spend(tx, customer.id.as_str())?;
            Notice::Test.send(tx, &customer, &contacts, &settings.site)?;
            Ok(((), Event::customer(&customer.id, "Asked for a test notice").under(Topic::Domains)))
        })
        .await
    }
}
