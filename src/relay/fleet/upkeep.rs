//! The leader's decisions from the reports: merging rosters, fencing, standing alone, and takeovers
//! without an operator.

use std::sync::Arc;
use std::time::{Duration, Instant};

use holdfast_cluster::Fence;
use holdfast_core::queue::fleet::{ClusterNumber, ClusterState, FleetCommand, FleetTable};

use super::closing::{fences_due, merge};
use super::context::FleetContext;
use super::peers::{AWAY_AFTER, Peer};
use super::takeover::ask_to_close;
use super::tenure::Tenure;
use super::timers::merge_roster;
use crate::clock;
use crate::sync::lock;

const INTERVAL: Duration = Duration::from_millis(100);
/// A longer time between two turns means that this node stood still, and asked no keeper meanwhile.
const TURN_MAX: Duration = Duration::from_secs(3);
/// Time between two requests to the witness.
const TAKE_OVER_INTERVAL: Duration = Duration::from_secs(1);

/// Decides for as long as the task runs. A step that fails is due again at the next turn.
pub(super) async fn run(context: Arc<FleetContext>, tenure: Arc<Tenure>) {
    let (mut awake_since, mut last_turn) = (clock::now(), clock::now());
    loop {
        tokio::time::sleep(INTERVAL).await;
        let Some((own, mut roster)) = context.view(|fleet| (fleet.own, fleet.roster.clone())) else {
            continue;
        };
        let present: Vec<ClusterNumber> = roster.present().map(|(cluster, _)| cluster).collect();
        let peers: Vec<Peer> =
            present.iter().filter_map(|it| lock(&context.peers).get(it).cloned()).collect();
        peers.iter().flat_map(|peer| &peer.heard).for_each(|it| merge_roster(&mut roster, &it.report.roster));
        lock(&tenure.closings).iter().for_each(|closings| merge_roster(&mut roster, closings));
        if let Some(member) = roster.members.get_mut(&own) {
            member.is_removed |= peers.iter().any(|peer| peer.has_removed_us);
        }
        drop(merge(&context, &tenure, &roster).await);
        let now = clock::now();
        if now > std::mem::replace(&mut last_turn, now) + TURN_MAX {
            awake_since = now;
        }
        for command in fences_due(&context).into_iter().chain(commands_due(&context, awake_since, now)) {
            let alone = if let FleetCommand::Alone(is_alone) = command { Some(is_alone) } else { None };
            match (context.commit(command, Fence::Term(tenure.term)).await, alone) {
                (Ok(_), Some(true)) => {
                    tracing::warn!("fleet: standing alone; new mail has no copy elsewhere")
                }
                (Ok(_), Some(false)) => tracing::info!("fleet: no longer alone; mail is copied again"),
                _ => {}
            }
        }
    }
}

fn commands_due(context: &FleetContext, awake_since: Instant, now: Instant) -> Vec<FleetCommand> {
    let peers = Vec::from_iter(context.keepers().into_iter().map(|it| context.peer(it, |peer| peer.clone())));
    let queue = lock(&context.queue);
    let Some(fleet) = queue.fleet() else { return Vec::new() };
    let mut due = Vec::new();
    let is_recent = |at: Instant| now < at + AWAY_AFTER;
    let recent = || peers.iter().flat_map(|peer| &peer.heard).filter(|heard| is_recent(heard.at));
    let has_keeper = peers.is_empty() || recent().any(|heard| heard.report.why_no_copies.is_none());
    let alone_after = fleet.roster.policy.alone_after_ms.map(Duration::from_millis);
    let is_overdue = alone_after.is_some_and(|after| peers.iter().all(|peer| now >= peer.usable_at + after));
    let has_asked = !is_recent(awake_since);
    let is_alone = !has_keeper && alone_after.is_some() && (fleet.is_alone || is_overdue && has_asked);
    if is_alone != fleet.is_alone {
        due.push(FleetCommand::Alone(is_alone));
    }
    // A keeper that knows the forced closing is back, and may take this cluster over.
    if fleet.is_forced && recent().any(|heard| heard.report.is_leader && heard.report.roster == fleet.roster)
    {
        due.push(FleetCommand::Forced(false));
    }
    let agreeing = recent().filter(|heard| heard.report.stranded == 0 && heard.report.roster == fleet.roster);
    if queue.can_forget_adopted() && agreeing.count() == peers.len() && queue.holdings().stranded.is_empty() {
        due.push(FleetCommand::Forget);
    }
    due
}

/// Takes over each cluster that is silent for `take_over_after`, if this is its heir and a witness agrees.
pub(super) async fn watch_for_silence(context: Arc<FleetContext>, tenure: Arc<Tenure>) {
    let candidates = |fleet: &FleetTable| {
        let after = Duration::from_millis(fleet.roster.policy.take_over_after_ms?);
        let keepers = Some(fleet.keepers()).filter(|keepers| keepers.len() > 1)?;
        let standings = keepers.into_iter().map(|home| (home, fleet.roster.standing(home)));
        let mine = standings.filter(|(home, standing)| {
            let mut closed = fleet.roster.clone();
            closed.close(*home, standing.epoch, None);
            standing.state != ClusterState::Lost && closed.heir_of(*home) == Some(fleet.own)
        });
        Some((after, Vec::from_iter(mine)))
    };
    loop {
        tokio::time::sleep(TAKE_OVER_INTERVAL).await;
        let Some((after, homes)) = context.view(candidates).flatten() else { continue };
        for (home, standing) in homes {
            let is_silent = clock::now() >= context.peer(home, |peer| peer.led_at) + after;
            if is_silent && ask_to_close(&context, &tenure, home, standing.epoch).await == Ok(true) {
                let cluster = context.name_of(home);
                tracing::warn!(cluster, "fleet: taking over a silent cluster");
                lock(&context.timed_takeovers).insert(cluster);
            }
        }
    }
}
