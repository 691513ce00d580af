//! Shows and changes how long a customer's logs are kept, and hands out its clear days.

use std::time::Duration;

use data_encoding::BASE64;
use holdfast_base::clock;
use holdfast_core::queue::feature_level;
use holdfast_events::trace::statement::Time;
use holdfast_tenancy::customer::Customer;
use holdfast_tenancy::domain::Domain;
use holdfast_tenancy::retention::{CLEAR_DAYS, DAYS, Retention, in_words};
use holdfast_tenancy::{
    CustomerId, Event, Permission, ServiceError, ServiceResult, Transaction, Version, Versioned, outbox,
};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::customers::caller::Caller;
use crate::customers::context::{Service, require_level};
use crate::operations::log_stores::protocol::StoreQuestion;
use crate::operations::log_stores::roster::LogStore;

const DAY_TIMEOUT: Duration = Duration::from_secs(30);
const TURN_TIMEOUT: Duration = Duration::from_secs(10);

/// Whether logs are being archived.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Archiving {
    /// Every datacenter's store is up to date, and reports no failure.
    Working,
    /// A store is silent, behind or failing, or a datacenter has none.
    Disturbed,
    /// The service has no store, so only the nodes keep the log.
    Off,
}

/// A customer's retention.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct LogRetention {
    /// The customer's id.
    pub customer: CustomerId,
    /// The retention.
    #[serde(flatten)]
    pub retention: Retention,
    /// Whether logs are being archived.
    pub archiving: Archiving,
}

/// A change of the retention. Omitted parts stay.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct RetentionUpdate {
    /// Days to keep each day's log. Fewer than before count after a week.
    #[schemars(range(min = 30, max = 3653))]
    pub days: Option<u64>,
    /// Places or lifts a legal hold. Only superusers may.
    pub legal_hold: Option<bool>,
    /// Says that the customer leaves, after it has removed its domains, or takes that back.
    pub leaving: Option<bool>,
}

/// Keeps the retention of a customer that is being removed, if a store may have its logs.
pub(in crate::customers) fn outlive(tx: &mut Transaction<'_>, customer: &CustomerId) -> ServiceResult<()> {
    let retention = Retention::load(tx, customer)?;
    let key = Retention::key(customer);
    retention.require_no_hold()?;
    if tx.names(&LogStore::all()).is_empty() && retention == Retention::default() {
        return Ok(());
    }
    tx.put(&key, &Retention { left_at: retention.left_at.or(Some(tx.now())), ..retention })
}

impl RetentionUpdate {
    /// Stores the change, and returns it in words. `customer` is `None` once it is removed.
    pub(super) fn apply(
        &self,
        tx: &mut Transaction<'_>,
        id: &CustomerId,
        customer: Option<&Customer>,
        caller: &Caller,
    ) -> ServiceResult<String> {
        let by = &caller.principal.actor.name;
        let pages = format!("{}/customers/{id}", caller.service.settings().site.url);
        require_level(tx, feature_level::LOG_STORES)?;
        let mut it = Retention::load(tx, id)?;
        let now = tx.now();
        let mut texts = Vec::new();
        if let Some(days) = self.days.filter(|days| *days != it.days) {
            if !DAYS.contains(&days) {
                return Err(ServiceError::invalid(
                    "days",
                    "Choose from 30 days to 3653, which is ten years.",
                ));
            }
            texts.push(format!(
                "Changed the retention of logs from {} to {}",
                in_words(it.days),
                in_words(days)
            ));
            it.choose(days, now);
            if let Some((customer, former)) = customer.zip(it.former) {
                let text = format!(
                    "The retention of the mail logs of {} was shortened from {} to {}, by {by}.\n\n\
                     On {} we delete all older logs for good. To prevent that, choose a longer time:\n\n\
                     {pages}/retention\n",
                    customer.name,
                    in_words(former.days),
                    in_words(days),
                    former.until
                );
                outbox::tell_administrators(
                    tx,
                    customer,
                    "",
                    "Older mail logs will be deleted in a week",
                    &text,
                )?;
            }
        }
        if let Some(holds) = self.legal_hold.filter(|holds| *holds != it.held_since.is_some()) {
            it.held_since = holds.then_some(now);
            texts.push(
                if holds { "Placed the logs under a legal hold" } else { "Lifted the legal hold" }.into(),
            );
        }
        if let Some((leaves, customer)) =
            self.leaving.filter(|leaves| *leaves != it.left_at.is_some()).zip(customer)
        {
            if let Some(domain) =
                tx.all(&Domain::prefix(id))?.iter().find(|it| leaves && it.proven_at.is_some())
            {
                return Err(ServiceError::Refused(format!(
                    "Remove all domains first. We still relay {}.",
                    domain.name
                )));
            }
            it.left_at = leaves.then_some(now);
            it.exported_at = None;
            texts.push(if leaves { "Chose to leave the service" } else { "Chose to stay" }.into());
            if leaves {
                let text = format!(
                    "We were told by {by} that {} is leaving the service.\n\n\
                     Ask us for the export of your logs soon, because your retention still applies. After 30 days we \
                     may destroy your logs and your accounts. To stay, cancel this in the settings:\n\n\
                     {pages}/settings/leave\n",
                    customer.name
                );
                outbox::tell_administrators(tx, customer, "", "Your organization is leaving", &text)?;
            }
        }
        tx.put(&Retention::key(id), &it)?;
        Ok(if texts.is_empty() { "Saved the retention of logs unchanged".into() } else { texts.join(". ") })
    }
}

impl Service {
    pub(super) fn retention_of(&self, customer: CustomerId) -> ServiceResult<Versioned<LogRetention>> {
        let archiving = match self.operations.log_stores() {
            all if all.stores.is_empty() => Archiving::Off,
            all if all.is_good() => Archiving::Working,
            _ => Archiving::Disturbed,
        };
        self.read(|view| {
            let Versioned { value: mut retention, version } =
                view.versioned(Retention::load(view, &customer)?)?;
            retention.former.take_if(|it| it.until <= view.now());
            Ok(Versioned { value: LogRetention { customer, retention, archiving }, version })
        })
    }

    /// Waits until no other evidence or day is being fetched.
    pub(in crate::customers) async fn turn_to_report(
        &self,
    ) -> ServiceResult<tokio::sync::MutexGuard<'_, ()>> {
        tokio::time::timeout(TURN_TIMEOUT, self.reporting.lock()).await.or(Err(ServiceError::TooMany(30)))
    }
}

impl Caller {
    /// Returns a customer's retention.
    pub async fn retention(&self, customer: &str) -> ServiceResult<Versioned<LogRetention>> {
        let id = self.read(|view| self.principal.customer(view, customer, Permission::SettingsView))?.id;
        self.look(Event::customer(&id, "Looked at the retention of logs")).await?;
        self.service.retention_of(id)
    }

    /// Changes it.
    pub async fn update_retention(
        &self,
        customer: &str,
        update: &RetentionUpdate,
        expected: Option<&Version>,
    ) -> ServiceResult<Versioned<LogRetention>> {
        let id = self.change(|tx| {
            let customer = self.principal.customer(tx, customer, Permission::SettingsChange)?;
            if update.legal_hold.is_some() {
                self.principal.require(Permission::CustomersManage)?;
            }
            tx.version(&Retention::load(tx, &customer.id)?)?.check(expected)?;
            let text = update.apply(tx, &customer.id, Some(&customer), self)?;
            Ok((customer.id.clone(), Event::customer(&customer.id, text)))
        });
        self.service.retention_of(id.await?)
    }

    /// Returns the customer if the caller may read its whole log and activity.
    pub fn auditable_customer(&self, customer: &str) -> ServiceResult<Customer> {
        self.require(customer, Permission::PeopleManage)
            .and(self.require(customer, Permission::ActivityView))?;
        self.read(|view| self.principal.customer(view, customer, Permission::LogsView))
    }

    /// Returns a clear day's rows from all stores, as zstd.
    pub async fn log_day(&self, customer: &str, date: &str) -> ServiceResult<Vec<u8>> {
        let id = self.auditable_customer(customer)?.id;
        let today = Time::from(clock::wall()).day();
        let day = Time::parse_day(date).filter(|day| (today - CLEAR_DAYS..=today).contains(day));
        let day = day.ok_or_else(|| {
            ServiceError::invalid(
                "day",
                "Choose one of the last 30 days. Ask us for an export of older ones.",
            )
        })?;
        self.look(Event::customer(&id, format!("Asked for the log of {}", date.trim()))).await?;
        let _turn = self.service.turn_to_report().await?;
        let operations = &self.service.operations;
        let mut all = Vec::new();
        for it in operations.log_stores().stores {
            let part = operations
                .stores
                .ask::<Option<String>>(&it.store.name, &StoreQuestion::Day(id.clone(), day), DAY_TIMEOUT)
                .await;
            let silent =
                || ServiceError::Unavailable("A log archive does not answer. Try again later.".into());
            let part = part.map_err(|_| silent())?.ok_or_else(|| {
                ServiceError::invalid("day", "This day is too large for a download. Ask us for an export.")
            })?;
            all.extend(BASE64.decode(part.as_bytes()).map_err(|_| silent())?);
        }
        Some(all)
            .filter(|it| !it.is_empty())
            .ok_or_else(|| ServiceError::invalid("day", "No log archive has anything of that day."))
    }
}
