//! The primary's leader looks for outages and plans to tell of, and calls the webhooks.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use holdfast_base::background::{BackgroundJob, ChildTask, IDLE_PAUSE, Topic};
use holdfast_base::cause::plain;
use holdfast_core::queue::tables::recent_keys::SeenChanges;
use holdfast_tenancy::customer::Customer;
use holdfast_tenancy::domain_status::Faults;
use holdfast_tenancy::kind::Kind;
use holdfast_tenancy::notices::contacts::Contacts;
use holdfast_tenancy::notices::outage::{self, Sighting};
use holdfast_tenancy::notices::{notice, pending, rejected, webhook};
use holdfast_tenancy::{CustomerId, ServiceResult, View};

use crate::customers::context::Service;

/// Pause between two looks for outages.
const WATCH_INTERVAL: Duration = Duration::from_secs(2);
/// Least pause for each customer of a round. During a fault of our own, each round has all of them.
const PAUSE_PER_CUSTOMER: Duration = Duration::from_millis(3);
const CALL_INTERVAL: Duration = Duration::from_millis(500);
/// Most calls at once. Each customer has at most one.
const CALLS_MAX: usize = 64;

/// Lists the customers that may have an outage, or have not heard of something.
fn customers_due(view: &View<'_>, seen: &mut SeenChanges, faults: Faults) -> Vec<String> {
    let changed = view.changed(seen, &[Kind::Contacts, Kind::Egress]);
    // Only the names of contacts are customers' ids. A change of our addresses concerns all.
    let changed = changed.filter(|names| names.iter().all(|name| view.has(&Contacts::prefix().key(name))));
    let Some(suspected) = outage::suspected_customers(view, faults) else {
        return Customer::all_ids(view).iter().map(ToString::to_string).collect();
    };
    let changed = changed.unwrap_or_else(|| view.names(&Contacts::prefix()));
    let told = rejected::customers_due(view).into_iter().chain(pending::customers(view));
    changed.into_iter().chain(suspected).chain(told).collect()
}

fn with_contacts(view: &View<'_>, id: &CustomerId) -> ServiceResult<Option<(Customer, Contacts)>> {
    let contacts = view.get(&Contacts::key(id))?.unwrap_or_default();
    Ok(Customer::load(view, id)?.map(|it| (it, contacts)))
}

impl Service {
    /// Sends the notices that are due, whenever this node leads the primary. Never ends.
    pub(crate) async fn watch_outages(self: Arc<Self>, job: BackgroundJob) {
        let mut seen = SeenChanges::default();
        let mut due = BTreeSet::new();
        let mut count = 0;
        loop {
            job.rest(WATCH_INTERVAL.max(PAUSE_PER_CUSTOMER * std::mem::take(&mut count))).await;
            if !job.leads() {
                seen = SeenChanges::default();
                continue;
            }
            if self.view(|view| view.is_empty(&Customer::index(None, true))) || self.catch_up().await.is_err()
            {
                continue;
            }
            let faults = self.faults();
            due.extend(self.view(|view| customers_due(view, &mut seen, faults)));
            count = due.len() as u32;
            for id in std::mem::take(&mut due) {
                let Some(customer) = CustomerId::parse(&id) else { continue };
                if let Err(why) = self.look_after(&customer).await {
                    tracing::debug!("a customer's notices wait for the next round: {why}");
                    job.note(&why);
                    due.insert(id);
                }
                tokio::task::yield_now().await;
            }
        }
    }

    async fn look_after(&self, id: &CustomerId) -> ServiceResult<()> {
        let Some((_, contacts)) = self.read(|view| with_contacts(view, id))? else { return Ok(()) };
        let settings = self.settings();
        let faults = self.faults();
        let mut sightings = Vec::new();
        for name in self.read(|view| outage::suspects(view, id, faults))? {
            // One lock for each domain, because Raft waits for the queue.
            sightings.extend(self.read(|view| Sighting::of(view, id, &name, contacts.wait_s(), faults))?);
        }
        let followed = self.commit(|tx| {
            let Some((customer, contacts)) = with_contacts(tx, id)? else {
                return Ok(());
            };
            outage::follow(tx, (&customer, &contacts), &sightings, &settings.site)?;
            rejected::follow(tx, (&customer, &contacts), faults, &settings.site)?;
            pending::follow(tx, (&customer, &contacts))?;
            notice::tell_of_plans(tx, &customer, &contacts, &settings.site)
        });
        followed.await.map(drop)
    }

    /// Makes the calls that are due, whenever this node leads the primary. Never ends.
    pub(crate) async fn call_webhooks(self: Arc<Self>, job: BackgroundJob) {
        let mut running = BTreeMap::<CustomerId, ChildTask>::new();
        let mut watch = job.watch(&[Topic::Role, Topic::Settings], CALL_INTERVAL);
        loop {
            watch.rest(if running.is_empty() { IDLE_PAUSE } else { CALL_INTERVAL }).await;
            running.retain(|_, task| !task.is_finished());
            let waiting = || {
                self.read(|view| {
                    Ok(BTreeSet::from_iter(webhook::waiting(view.queue()).filter_map(CustomerId::parse)))
                })
            };
            for id in job.leads().then(waiting).and_then(Result::ok).unwrap_or_default() {
                if running.len() < CALLS_MAX
                    && !running.contains_key(&id)
                    && let Ok(Some(call)) =
                        self.read(|view| webhook::due(view, &id)).inspect_err(|why| job.note(why))
                {
                    let work = self.clone().call_webhook(id.clone(), call, job.clone());
                    running.insert(id, job.start_child(Box::pin(work)));
                }
            }
        }
    }

    async fn call_webhook(self: Arc<Self>, id: CustomerId, call: webhook::Call, job: BackgroundJob) {
        let Ok(contacts) = self.read(|view| view.peek(&Contacts::key(&id))) else { return };
        let failure = match contacts.and_then(|it| it.webhook) {
            Some(hook) => self
                .operations
                .delivery
                .call_webhook(&hook, &call)
                .await
                .err()
                .map(|why| plain(format!("{why:#}"))),
            None => None,
        };
        if let Err(why) = self.commit(|tx| webhook::note_result(tx, &id, &call.id, failure.as_deref())).await
        {
            tracing::debug!("a webhook's call will be repeated: {why}");
            job.note(&why);
        }
    }
}
