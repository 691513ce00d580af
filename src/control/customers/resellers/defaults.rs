//! Gives a reseller's defaults to its customers' domains.

use std::sync::Arc;
use std::time::Duration;

use holdfast_base::background::BackgroundJob;
use holdfast_base::clock;
use holdfast_core::queue::quarantine::options::Days;
use holdfast_core::queue::tables::recent_keys::SeenChanges;
use holdfast_tenancy::activity::{self, ActivityKind, Topic};
use holdfast_tenancy::customer::Customer;
use holdfast_tenancy::domain::Domain;
use holdfast_tenancy::filter::defaults::FilterDefaults;
use holdfast_tenancy::filter::place::quarantine_owner_of;
use holdfast_tenancy::filter::settings::{DomainFilter, digest_hours};
use holdfast_tenancy::kind::Kind;
use holdfast_tenancy::reseller::Reseller;
use holdfast_tenancy::route::own_route;
use holdfast_tenancy::{
    Actor, CustomerId, DomainAccess, Permission, Realm, ResellerId, ServiceError, ServiceResult, Transaction,
    View,
};
use serde_json::{Value, json};

use crate::customers::caller::Caller;
use crate::customers::context::Service;
use crate::customers::domain_settings::write_route;
use crate::customers::filter::settings::{FilterUpdate, Stored, differences};

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Pause between two passes over all domains, which find those that got a relay by other ways than the panel.
const PASS_INTERVAL: Duration = Duration::from_secs(600);

/// How a domain stands to its reseller's defaults.
pub struct Following {
    /// The reseller's name.
    pub reseller: String,
    /// The settings in which it follows a default.
    pub followed: Vec<String>,
    /// The settings in which it differs from one.
    pub differing: Vec<String>,
}

/// Checks defaults, and sorts their hours.
pub(super) fn checked(defaults: &FilterDefaults) -> ServiceResult<FilterDefaults> {
    if defaults.quarantine_at.unwrap_or_default().0 > defaults.refuse_at.unwrap_or_default().0 {
        return Err(ServiceError::invalid(
            "quarantine_at",
            "This must not be above the score from which mail is refused.",
        ));
    }
    let least = Days::default().0;
    if defaults.quarantine_days.is_some_and(|it| it.0 < least) {
        let remedy = format!(
            "Choose at least {least} days. A shorter time would erase mail, so each domain chooses that itself."
        );
        return Err(ServiceError::invalid("quarantine_days", remedy));
    }
    Ok(FilterDefaults {
        digest_hours: defaults.digest_hours.as_deref().map(digest_hours).transpose()?,
        ..defaults.clone()
    })
}

/// Returns the reseller whose defaults apply to a domain: one that has a relay of its own.
fn reseller_of(view: &View<'_>, access: &DomainAccess) -> ServiceResult<Option<Reseller>> {
    let has_settings =
        access.is_owner() && own_route(view, &access.domain.name).is_some_and(|it| it.alias_of.is_none());
    Ok(Reseller::of(view, &Realm::Customer(access.customer.id.clone()))?.filter(|_| has_settings))
}

/// Brings a domain in line with its reseller's defaults. Returns the words for what has changed.
fn follow(tx: &mut Transaction<'_>, access: &DomainAccess, drops_own: bool) -> ServiceResult<Option<String>> {
    let Some(reseller) = reseller_of(tx, access)? else { return Ok(None) };
    let was = Stored::of(tx, &access.domain)?;
    let present = json!(was.shown());
    let mut inheritance = was.people.inheritance.clone();
    let changes = inheritance.follow(&reseller.defaults, [&present, &json!(was.usual())], drops_own);
    let update: FilterUpdate =
        serde_json::from_value(Value::Object(changes)).or(Err(ServiceError::Unreadable))?;
    let mut now = was.with(tx, &update)?;
    // A default for one score may not fit the domain's own for the other. Both then stay.
    if now.route.filter_contradiction().is_some() {
        now.route.quarantine_at = was.route.quarantine_at;
        now.route.refuse_at = was.route.refuse_at;
        inheritance.own.extend(["quarantine_at".into(), "refuse_at".into()]);
    }
    now.people.inheritance = inheritance;
    if now.route != was.route {
        write_route(tx, access, &now.route)?;
    }
    if now.people != was.people {
        tx.put(&DomainFilter::key(&quarantine_owner_of(&access.domain)), &now.people)?;
    }
    let changes = differences(&present, &json!(now.shown()));
    Ok((!changes.is_empty())
        .then(|| format!("Applied the defaults of \"{}\": {}", reseller.name, changes.join("; "))))
}

/// Lists the customers whose defaults may have changed; `None` if those of all may have.
fn changed_customers(view: &View<'_>, seen: &mut SeenChanges) -> Option<Vec<CustomerId>> {
    let of_key = |key: &String| match key.split_once('/') {
        Some((_, customer)) => Vec::from_iter(CustomerId::parse(customer)),
        None => ResellerId::parse(key)
            .map_or(Vec::new(), |id| Customer::ids_in(view, &Customer::index(Some(&id), true))),
    };
    Some(view.changed(seen, &[Kind::Reseller, Kind::Customer])?.iter().flat_map(of_key).collect())
}

impl Service {
    /// Brings one domain in line with its reseller's defaults.
    pub(in crate::customers) async fn follow_defaults(
        &self,
        customer: &CustomerId,
        name: &str,
    ) -> ServiceResult<()> {
        let followed = self.commit(|tx| {
            let found = Customer::load(tx, customer)?.zip(tx.get(&Domain::key(customer, name))?);
            let Some(access) = found.map(|(customer, domain)| DomainAccess { customer, domain }) else {
                return Ok(());
            };
            if let Some(text) = follow(tx, &access, false)? {
                activity::record(
                    tx,
                    ActivityKind::Change,
                    &Actor::service(),
                    None,
                    access.event(text).under(Topic::Domains),
                );
            }
            Ok(())
        });
        followed.await.map(drop)
    }

    /// Keeps all domains in line with their defaults, whenever this node leads the primary. Never ends.
    pub(crate) async fn spread_defaults(self: Arc<Self>, job: BackgroundJob) {
        let mut seen = SeenChanges::default();
        let mut next_pass = clock::now();
        loop {
            job.rest(POLL_INTERVAL).await;
            if !job.leads()
                || self.view(|view| view.is_empty(&Reseller::prefix()))
                || self.operations.read_barrier().await.is_err()
            {
                next_pass = clock::now();
                continue;
            }
            let changed =
                self.view(|view| changed_customers(view, &mut seen)).filter(|_| clock::now() < next_pass);
            let due = changed.unwrap_or_else(|| {
                next_pass = clock::after(PASS_INTERVAL);
                Vec::from_iter(self.view(Reseller::all_customers))
            });
            for customer in due {
                for name in self.view(|view| view.names(&Domain::prefix(&customer))) {
                    if let Err(why) = self.follow_defaults(&customer, &name).await {
                        tracing::debug!("a domain gets its reseller's defaults in the next round: {why}");
                        job.note(&why);
                        next_pass = clock::now();
                    }
                    tokio::task::yield_now().await;
                }
            }
        }
    }
}

impl Caller {
    /// Tells how a domain stands to its reseller's defaults; `None` if there are none.
    pub fn following(&self, customer: &str, domain: &str) -> ServiceResult<Option<Following>> {
        self.read(|view| {
            let access = self.principal.domain(view, customer, domain, Permission::FilterView)?;
            let Some(reseller) =
                reseller_of(view, &access)?.filter(|it| it.defaults != FilterDefaults::default())
            else {
                return Ok(None);
            };
            let stored = Stored::of(view, &access.domain)?;
            let defaults = json!(reseller.defaults);
            let present = json!(stored.shown());
            let names = defaults
                .as_object()
                .into_iter()
                .flatten()
                .filter(|it| !it.1.is_null())
                .map(|it| it.0.clone());
            let (followed, differing) = names.partition(|name| {
                present[name] == defaults[name] && !stored.people.inheritance.own.contains(name)
            });
            Ok(Some(Following { reseller: reseller.name, followed, differing }))
        })
    }

    /// Has a domain follow all of its reseller's defaults again.
    pub async fn reset_to_defaults(&self, customer: &str, domain: &str) -> ServiceResult<()> {
        self.change(|tx| {
            let access = self.principal.domain(tx, customer, domain, Permission::FilterChange)?;
            let text = follow(tx, &access, true)?.unwrap_or_else(|| "Chose the reseller's defaults".into());
            Ok(((), access.event(text).under(Topic::Domains)))
        })
        .await
    }
}
