//! Starts and stops the tasks of custody, as the roster and the leadership change.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use holdfast_base::background::{BackgroundJob, IDLE_PAUSE, RunsOn, Topic};
use holdfast_base::sync::lock;
use holdfast_cluster::Term;
use holdfast_core::queue::fleet::{ClusterNumber, FleetTable};
use tokio::task::JoinSet;

use super::context::FleetContext;
use super::dispatch::{dispatch, note_unconfirmed};
use super::lease::{self, LeaseWatch};
use super::tenure::Tenure;
use super::{batches, bulk, comparison, link_trials, reports, sweep, upkeep, watermarks};

/// Time between two rounds of a busy leader, or of one that waits for a permit or a lease.
const LEADER_INTERVAL: Duration = Duration::from_millis(25);

/// Listens to every other cluster, on every node.
pub(super) async fn listen(context: Arc<FleetContext>, job: BackgroundJob) {
    let others = |fleet: &FleetTable| {
        let present = fleet.roster.present().map(|(cluster, _)| cluster);
        Vec::from_iter(present.filter(|cluster| *cluster != fleet.own && !fleet.own_member().is_removed))
    };
    let mut tasks: BTreeMap<ClusterNumber, JoinSet<()>> = BTreeMap::new();
    let mut watch = job.watch(&[Topic::Fleet], Duration::ZERO);
    loop {
        let others = context.view(others).unwrap_or_default();
        tasks.retain(|cluster, _| others.contains(cluster));
        lock(&context.peers).retain(|cluster, _| others.contains(cluster));
        for cluster in others {
            tasks.entry(cluster).or_insert_with(|| {
                let listen = move |context, _| reports::listen_to(context, cluster);
                JoinSet::from_iter([context.background.restarting(
                    "fleet_reports",
                    RunsOn::Node,
                    &context,
                    listen,
                )])
            });
        }
        watch.rest(IDLE_PAUSE).await;
    }
}

/// Does the leader's work in every term in which this node leads a cluster of a fleet.
pub(super) async fn lead(context: Arc<FleetContext>) {
    let mut watch = context.background.watch(&[Topic::Role, Topic::Fleet], Duration::ZERO);
    loop {
        if context.view(|_| ()).is_none() || context.cluster.leading().is_none() {
            watch.rest(IDLE_PAUSE).await;
            continue;
        }
        if let Some(permit) = context.cluster.permit() {
            lead_term(&context, permit.term()).await;
        }
        watch.rest(LEADER_INTERVAL).await;
    }
}

/// Runs until the term ends, or the queue's feed has a gap.
async fn lead_term(context: &Arc<FleetContext>, term: Term) {
    let tenure = Arc::new(Tenure::new(term, context.background.clone()));
    lock(&context.queue).begin_fleet_feed();
    *lock(&context.tenure) = Some(tenure.clone());
    let mut tasks = JoinSet::new();
    let (background, state) = (&context.background, (context.clone(), tenure.clone()));
    tasks.spawn(background.restarting("fleet_upkeep", RunsOn::Leader, &state, |(context, tenure), _| {
        upkeep::run(context, tenure)
    }));
    tasks.spawn(background.restarting("fleet_takeover", RunsOn::Leader, &state, |(context, tenure), _| {
        upkeep::watch_for_silence(context, tenure)
    }));
    tasks.spawn(background.restarting("fleet_sweep", RunsOn::Leader, &state, |(context, tenure), _| {
        sweep::run(context, tenure)
    }));
    let (mut by_keeper, mut lease) = (BTreeMap::new(), LeaseWatch::default());
    let mut watch = background.watch(&[Topic::Role, Topic::Fleet, Topic::Custody], LEADER_INTERVAL);
    while context.cluster.leading() == Some(term) && dispatch(context, &tenure) {
        let keepers = context.keepers();
        by_keeper.keys().filter(|keeper| !keepers.contains(keeper)).for_each(|keeper| tenure.forget(*keeper));
        by_keeper.retain(|keeper, _| keepers.contains(keeper));
        for keeper in keepers {
            by_keeper.entry(keeper).or_insert_with(|| serve_keeper(context, &tenure, keeper));
        }
        note_unconfirmed(context, &tenure);
        let is_steady = lease.check(context, &tenure);
        watch.rest(if is_steady { IDLE_PAUSE } else { LEADER_INTERVAL }).await;
    }
    *lock(&context.tenure) = None;
    lock(&context.queue).end_fleet_feed();
}

fn serve_keeper(context: &Arc<FleetContext>, tenure: &Arc<Tenure>, keeper: ClusterNumber) -> JoinSet<()> {
    let mut tasks = JoinSet::new();
    let (background, state) = (&context.background, (context.clone(), tenure.clone()));
    tasks.spawn(background.restarting("fleet_lease", RunsOn::Leader, &state, move |(context, tenure), _| {
        lease::renew(context, tenure, keeper)
    }));
    tasks.spawn(background.restarting(
        "fleet_node_trials",
        RunsOn::Leader,
        &state,
        move |(context, _), _| link_trials::try_nodes(context, keeper),
    ));
    // A restart would forget the debts that these two have taken.
    tasks.spawn(
        background.vital("fleet_batches", Box::pin(batches::run(context.clone(), tenure.clone(), keeper))),
    );
    tasks.spawn(background.vital("fleet_bulk", Box::pin(bulk::run(context.clone(), tenure.clone(), keeper))));
    tasks.spawn(background.restarting(
        "fleet_comparison",
        RunsOn::Leader,
        &state,
        move |(context, tenure), job| comparison::run(context, tenure, keeper, job),
    ));
    tasks.spawn(background.restarting(
        "fleet_watermarks",
        RunsOn::Leader,
        &state,
        move |(context, tenure), _| watermarks::run(context, tenure, keeper),
    ));
    tasks
}
