//! Customers' usage by month, for billing.
//!
//! Mailbox lists are sampled every ten minutes. Usage is kept for 400 days, and is erased with its
//! customer.

use std::collections::BTreeMap;

use holdfast_tenancy::counts::{self, Counts, DAY_S, KEPT_DAYS, Measure, Month};
use holdfast_tenancy::customer::Customer;
use holdfast_tenancy::domain::Domain;
use holdfast_tenancy::filter::place::quarantine_owner_of;
use holdfast_tenancy::{
    CustomerId, Event, Page, PageRequest, Permission, ServiceError, ServiceResult, Timestamp, View, addresses,
};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::activity::csv_cell;
use super::caller::Caller;

/// The month, and the part of the customers.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema)]
pub struct UsageQuery {
    /// The UTC month, such as `2027-01`; the running one by default.
    pub month: Option<String>,
    /// The `next` of the previous page.
    pub after: Option<String>,
    /// Most items to return; 100 by default.
    #[schemars(range(min = 1, max = 500))]
    pub limit: Option<usize>,
}

/// One customer's usage in one UTC month. Mail is counted in recipients.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "MonthlyUsage")]
pub struct Usage {
    /// The month.
    pub month: String,
    /// The customer's id.
    pub customer: CustomerId,
    /// Its name.
    pub name: String,
    /// The verified domains that it had at any time in the month.
    pub domains: usize,
    /// The sum of each domain's largest number of listed mailboxes.
    pub mailboxes: usize,
    /// Accepted from senders.
    pub received: u64,
    /// Taken by its servers.
    pub delivered: u64,
    /// Put in quarantine.
    pub quarantined: u64,
    /// Refused for good.
    pub refused: u64,
    /// Sent by it through us.
    pub sent: u64,
    /// The people behind the mailboxes, as last counted. Aliases, groups and catch-alls do not count.
    #[serde(default)]
    pub people: usize,
    /// The clusters that do not answer, in the two latest months. Their mail is counted when they are back.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub missing_datacenters: Vec<String>,
}

impl Usage {
    fn of(view: &View<'_>, customer: &Customer, month: &str) -> ServiceResult<Usage> {
        let prefix = Month::prefix(&customer.id, month);
        let mut total = Counts::default();
        let mut mailboxes = BTreeMap::new();
        let mut people = BTreeMap::new();
        for name in view.names(&prefix) {
            let counted = view.peek(&prefix.key(&name))?.unwrap_or_default();
            total.add_all(&counted.total());
            people.insert(name.clone(), counted.people.unwrap_or(counted.mailboxes));
            mailboxes.insert(name, counted.mailboxes);
        }
        if month == Month::name(view.now()) {
            for claim in
                view.all(&Domain::prefix(&customer.id))?.into_iter().filter(|it| it.proven_at.is_some())
            {
                people
                    .insert(claim.name.clone(), addresses::count_people(view, &quarantine_owner_of(&claim))?);
                let now = counts::mailboxes(view, &claim.name);
                let most = mailboxes.entry(claim.name).or_default();
                *most = now.max(*most);
            }
        }
        let may_grow = months(view.now()).iter().take(2).any(|it| it == month);
        Ok(Usage {
            month: month.into(),
            customer: customer.id.clone(),
            name: customer.name.clone(),
            domains: mailboxes.len(),
            mailboxes: mailboxes.values().sum(),
            received: total.get(Measure::Received),
            delivered: total.get(Measure::Delivered),
            quarantined: total.get(Measure::Quarantined),
            refused: total.refused(),
            sent: total.get(Measure::Sent),
            people: people.values().sum(),
            missing_datacenters: if may_grow { view.elsewhere().missing.clone() } else { Vec::new() },
        })
    }

    /// Returns the clusters whose mail any of these figures may lack.
    pub fn missing(all: &[Usage]) -> &[String] {
        all.iter().map(|it| &it.missing_datacenters[..]).find(|it| !it.is_empty()).unwrap_or_default()
    }

    /// The names of [`Usage::figures`].
    pub const FIGURES: [&str; 8] =
        ["domains", "mailboxes", "received", "delivered", "quarantined", "refused", "sent", "people"];

    /// Returns its figures.
    pub fn figures(&self) -> [u64; 8] {
        [
            self.domains as u64,
            self.mailboxes as u64,
            self.received,
            self.delivered,
            self.quarantined,
            self.refused,
            self.sent,
            self.people as u64,
        ]
    }

    /// Writes a file for spreadsheets.
    pub fn csv(all: &[Usage]) -> String {
        let row = |it: &Usage| {
            let figures = it.figures().map(|figure| figure.to_string()).join(",");
            format!("{},{},{},{figures}\r\n", it.month, it.customer, csv_cell(&it.name))
        };
        format!(
            "\u{feff}month,customer,name,{}\r\n{}",
            Usage::FIGURES.join(","),
            String::from_iter(all.iter().map(row))
        )
    }
}

/// Lists the months that are kept, newest first.
pub fn months(now: Timestamp) -> Vec<String> {
    let mut names =
        Vec::from_iter((0..=KEPT_DAYS).map(|day| Month::name(Timestamp(now.0.saturating_sub(day * DAY_S)))));
    names.dedup();
    names
}

impl Caller {
    /// Lists a customer's usage, newest month first.
    pub async fn customer_usage(&self, customer: &str) -> ServiceResult<Page<Usage>> {
        let (customer, now) = self.read(|view| {
            Ok((self.principal.customer(view, customer, Permission::SettingsView)?, view.now()))
        })?;
        self.look(Event::customer(&customer.id, "Looked at the usage")).await?;
        let months = months(now).into_iter().filter(|month| *month >= Month::name(customer.created_at));
        // One lock for each month, because Raft waits for the queue.
        let items = months
            .map(|month| self.read(|view| Usage::of(view, &customer, &month)))
            .collect::<ServiceResult<_>>()?;
        Ok(Page { items, next: None })
    }

    /// Lists one month's usage of the customers that the caller sees, or of a reseller's among them.
    pub async fn usage(&self, reseller: Option<&str>, query: &UsageQuery) -> ServiceResult<Page<Usage>> {
        let reseller = self.listed_reseller(reseller)?;
        let request = PageRequest { after: query.after.clone(), limit: query.limit, q: None };
        let (page, months) = self.read(|view| {
            Ok((self.principal.customers(view, reseller.as_ref(), &request)?, months(view.now())))
        })?;
        let month = query.month.as_deref().map_or(&*months[0], str::trim);
        if !months.iter().any(|kept| kept == month) {
            return Err(ServiceError::invalid(
                "month",
                format!("Choose a month from {} to {}.", months[months.len() - 1], months[0]),
            ));
        }
        self.look(Event::new(&self.principal.realm, "Looked at the customers' usage")).await?;
        let customers = page.items.iter().filter(|customer| *Month::name(customer.created_at) <= *month);
        let items = customers
            .map(|customer| self.read(|view| Usage::of(view, customer, month)))
            .collect::<ServiceResult<_>>()?;
        Ok(Page { items, next: page.next })
    }

    /// Returns all pages of [`Caller::usage`].
    pub async fn all_usage(
        &self,
        reseller: Option<&str>,
        month: Option<String>,
    ) -> ServiceResult<Vec<Usage>> {
        let mut query = UsageQuery { month, ..UsageQuery::default() };
        let mut all = Vec::new();
        loop {
            let page = self.usage(reseller, &query).await?;
            all.extend(page.items);
            let Some(next) = page.next else { return Ok(all) };
            query.after = Some(next);
        }
    }
}
