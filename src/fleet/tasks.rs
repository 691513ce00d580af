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
use super::leader_state::LeaderState;
use super::lease::{self, LeaseWatch};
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
    let leader_state = Arc::new(LeaderState::new(term, context.background.clone()));
    lock(&context.queue).begin_fleet_feed();
    *lock(&context.leader_state) = Some(leader_state.clone());
    let mut tasks = JoinSet::new();
    let background = &context.background;
    let state = (context.clone(), leader_state.clone());
    tasks.spawn(background.restarting(
        "fleet_upkeep",
        RunsOn::Leader,
        &state,
        |(context, leader_state), _| upkeep::run(context, leader_state),
    ));
    tasks.spawn(background.restarting(
        "fleet_takeover",
        RunsOn::Leader,
        &state,
        |(context, leader_state), _| upkeep::watch_for_silence(context, leader_state),
    ));
    tasks.spawn(background.restarting(
        "fleet_sweep",
        RunsOn::Leader,
        &state,
        |(context, leader_state), _| sweep::run(context, leader_state),
    ));
    let mut by_keeper = BTreeMap::new();
    let mut lease = LeaseWatch::default();
    let mut watch = background.watch(&[Topic::Role, Topic::Fleet, Topic::Custody], LEADER_INTERVAL);
    while context.cluster.leading() == Some(term) && dispatch(context, &leader_state) {
        let keepers = context.keepers();
        by_keeper
            .keys()
            .filter(|keeper| !keepers.contains(keeper))
            .for_each(|keeper| leader_state.forget(*keeper));
        by_keeper.retain(|keeper, _| keepers.contains(keeper));
        for keeper in keepers {
            by_keeper.entry(keeper).or_insert_with(|| serve_keeper(context, &leader_state, keeper));
        }
        note_unconfirmed(context, &leader_state);
        let is_steady = lease.check(context, &leader_state);
        watch.rest(if is_steady { IDLE_PAUSE } else { LEADER_INTERVAL }).await;
    }
    *lock(&context.leader_state) = None;
    lock(&context.queue).end_fleet_feed();
}

fn serve_keeper(
    context: &Arc<FleetContext>,
    leader_state: &Arc<LeaderState>,
    keeper: ClusterNumber,
) -> JoinSet<()> {
    let mut tasks = JoinSet::new();
    let background = &context.background;
    let state = (context.clone(), leader_state.clone());
    tasks.spawn(background.restarting(
        "fleet_lease",
        RunsOn::Leader,
        &state,
        move |(context, leader_state), _| lease::renew(context, leader_state, keeper),
    ));
    tasks.spawn(background.restarting(
        "fleet_node_trials",
        RunsOn::Leader,
        &state,
        move |(context, _), _| link_trials::try_nodes(context, keeper),
    ));
    // A restart would forget the pending updates that these two have taken.
    tasks.spawn(
        background
            .vital("fleet_batches", Box::pin(batches::run(context.clone(), leader_state.clone(), keeper))),
    );
    tasks.spawn(
        background.vital("fleet_bulk", Box::pin(bulk::run(context.clone(), leader_state.clone(), keeper))),
    );
    tasks.spawn(background.restarting(
        "fleet_comparison",
        RunsOn::Leader,
        &state,
        move |(context, leader_state), job| comparison::run(context, leader_state, keeper, job),
    ));
    tasks.spawn(background.restarting(
        "fleet_watermarks",
        RunsOn::Leader,
        &state,
        move |(context, leader_state), _| watermarks::run(context, leader_state, keeper),
    ));
    tasks
}
