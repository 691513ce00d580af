//! The gauges of customers' shared bounds, notices, suspensions, counts, log and directories.

use holdfast_base::clock;
use holdfast_base::sync::lock;
use holdfast_filter::model::choice::Choice;
use holdfast_tenancy::directory::runs::DirectoryState;
use holdfast_tenancy::directory::settings::Directory;
use holdfast_tenancy::notices::outage::Outage;
use holdfast_tenancy::notices::webhook;
use holdfast_tenancy::{View, counts, suspension};

use super::Gauges;
use crate::customers::directories::info::standing;
use crate::operations::Operations;
use crate::operations::capacity::Capacity;

/// Returns the gauges in the exposition format.
pub(in crate::admin) fn text(operations: &Operations) -> String {
    let mut out = Gauges::default();
    capacity(operations, &mut out);
    directories(operations, &mut out);
    log_stores(operations, &mut out);
    let queue = lock(&operations.queue);
    let view = View::new(&queue, clock::wall());
    out.one("customer_outages", "Outages of which customers were told.", Outage::count(&view) as u64);
    let calls = webhook::waiting(&queue).count();
    out.one("webhook_calls_waiting", "Calls that customers' webhooks have not taken.", calls as u64);
    let choice = Choice::of(&queue);
    if let Some(at) = choice.at.filter(|_| choice.learned.is_some()) {
        out.one("model_timestamp_seconds", "When the filter's model was learned, Unix time.", at.0);
    }
    let help = "Whether the cluster was restored, and waits for `restore --finish`.";
    out.one("restore_unfinished", help, queue.may_lack_changes().into());
    let help = "Whether the feature level waits for `upgrade finish`.";
    out.one("feature_level_held", help, crate::operations::upgrade_hold::is_held(&queue).into());
    let help = "Recipients that their server has rejected, and whose mail is kept.";
    out.one("rejected_recipients", help, queue.rejected().usage(None).items);
    let is_operators = |domain: &str| {
        !queue.route(domain).and_then(|(_, it)| it.route.as_ref()).is_some_and(|it| it.guarded)
    };
    let of_operators = queue.rejected().domains().filter(|(name, _)| is_operators(name));
    let help = "Those of them that no customer is told of, because an operator has set their route.";
    out.one("rejected_operator_recipients", help, of_operators.map(|(_, it)| it.usage().items).sum());
    out.one("customers_suspended", "Suspended customers.", suspension::count(&queue) as u64);
    let help = "Whether the records have no room for new daily counts.";
    out.one("counts_full", help, (!counts::has_room(&view)).into());
    let help = "How far back the trace data reaches, if its size limit cuts that short; otherwise 0.";
    out.one("trace_shortened_to_seconds", help, operations.journal.shortened_to_s().map_or(0, |s| s.max(1)));
    out.0
}

fn capacity(operations: &Operations, out: &mut Gauges) {
    let all = operations.capacity();
    let series = |amount: fn(&Capacity) -> u64| {
        all.iter().map(|it| (format!("{{bound=\"{}\"}}", it.name), amount(it) as f64)).collect()
    };
    // Note: Label: `bound`.
    out.family("capacity_used", "The use of a bound that all customers share.", series(|it| it.used));
    // Note: Label: `bound`.
    out.family("capacity_max", "That bound.", series(|it| it.max));
}

fn log_stores(operations: &Operations, out: &mut Gauges) {
    let stores = operations.log_stores().stores;
    let failing = stores.iter().filter(|it| !it.problems.is_empty()).count();
    out.one("log_stores", "Known log archives.", stores.len() as u64);
    out.one("log_stores_failing", "Log archives that are unreachable, behind or failing.", failing as u64);
    let lags = stores
        .iter()
        .filter_map(|it| Some((format!("{{store=\"{}\"}}", it.store.name), it.behind_s? as f64)));
    // Note: Label: `store`, for each one that answers.
    out.family("log_store_behind_seconds", "Time since a log archive last had all records.", lags.collect());
}

fn directories(operations: &Operations, out: &mut Gauges) {
    let names = View::new(&lock(&operations.queue), clock::wall()).names(&Directory::all());
    // One lock for each, because Raft waits for the queue.
    let states = Vec::from_iter(names.iter().filter_map(|name| {
        let queue = lock(&operations.queue);
        let view = View::new(&queue, clock::wall());
        Some(standing(&view, &view.get(&Directory::all().key(name)).ok()??).ok()?.0)
    }));
    let count = |state| states.iter().filter(|it| **it == state).count() as u64;
    out.one("directories", "Customers' directories.", states.len() as u64);
    out.one("directories_failing", "Directories whose last run failed.", count(DirectoryState::Failed));
    out.one(
        "directories_overdue",
        "Directories whose run is over 30 minutes late.",
        count(DirectoryState::Overdue),
    );
}
