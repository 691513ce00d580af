//! The leader's decisions from the reports: merging rosters, fencing, standing alone, and takeovers
//! without an operator.
//!
//! A cluster stops standing alone once another has been able to store copies for 2 s, and then
//! copies the mail that it took meanwhile. It does not stand alone while another cell's cluster in
//! its datacenter can still copy mail: it answers 451, so that senders move to that cell.
//!
//! The timer of a takeover runs while a cluster is silent, or asks for no lease. The heir's audit
//! log names the operator `(timer)`.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use holdfast_base::clock;
use holdfast_base::sync::lock;
use holdfast_cluster::Fence;
use holdfast_core::queue::fleet::{ClusterNumber, ClusterState, FleetCommand, FleetTable, Roster, Standing};

use super::closing::{fences_due, merge};
use super::context::FleetContext;
use super::leader_state::LeaderState;
use super::peers::{AWAY_AFTER, Peer};
use super::takeover::ask_to_close;
use super::timers::merge_roster;

const INTERVAL: Duration = Duration::from_millis(100);
/// A longer time between two turns means that this node stood still, and asked no keeper meanwhile.
const TURN_MAX: Duration = Duration::from_secs(3);
/// Time for which a keeper's leader must take copies before standing alone ends. Every node asks
/// for its own reports, and defers mail until it has heard of a keeper.
const RETURN_AFTER: Duration = Duration::from_secs(2);
/// Time between two requests to the witness.
const TAKE_OVER_INTERVAL: Duration = Duration::from_secs(1);

/// Decides for as long as the task runs. A step that fails is due again at the next turn.
pub(super) async fn run(context: Arc<FleetContext>, leader_state: Arc<LeaderState>) {
    let mut awake_since = clock::now();
    let mut last_turn = clock::now();
    let mut keepers = KeepersReturn::default();
    loop {
        context.background.rest(INTERVAL).await;
        let Some((own, mut roster)) = context.view(|fleet| (fleet.own, fleet.roster.clone())) else {
            continue;
        };
        let present: Vec<ClusterNumber> = roster.present().map(|(cluster, _)| cluster).collect();
        let peers: Vec<Peer> =
            present.iter().filter_map(|it| lock(&context.peers).get(it).cloned()).collect();
        peers.iter().flat_map(|peer| &peer.heard).for_each(|it| merge_roster(&mut roster, &it.report.roster));
        lock(&leader_state.closings).iter().for_each(|closings| merge_roster(&mut roster, closings));
        if let Some(member) = roster.members.get_mut(&own) {
            member.is_removed |= peers.iter().any(|peer| peer.has_removed_us);
        }
        drop(merge(&context, &leader_state, &roster).await);
        let now = clock::now();
        if now > std::mem::replace(&mut last_turn, now) + TURN_MAX {
            awake_since = now;
        }
        let commands = commands_due(&context, &mut keepers, awake_since, now);
        for command in fences_due(&context).into_iter().chain(commands) {
            let alone = if let FleetCommand::Alone(is_alone) = command { Some(is_alone) } else { None };
            match (context.commit(command, Fence::Term(leader_state.term)).await, alone) {
                (Ok(_), Some(true)) => {
                    tracing::warn!("fleet: standing alone; new mail has no copy elsewhere")
                }
                (Ok(_), Some(false)) => tracing::info!("fleet: no longer alone; mail is copied again"),
                _ => {}
            }
        }
    }
}

/// The time since which the leader of some keeper has taken copies.
#[derive(Default)]
struct KeepersReturn(Option<Instant>);

impl KeepersReturn {
    /// Notes the time of the latest such report, if one is recent. Returns true once they span [`RETURN_AFTER`].
    fn has_lasted(&mut self, latest: Option<Instant>) -> bool {
        self.0 = latest.map(|at| self.0.unwrap_or(at));
        self.0.zip(latest).is_some_and(|(first, latest)| latest >= first + RETURN_AFTER)
    }
}

fn commands_due(
    context: &FleetContext,
    keepers: &mut KeepersReturn,
    awake_since: Instant,
    now: Instant,
) -> Vec<FleetCommand> {
    let peers = Vec::from_iter(context.keepers().into_iter().map(|it| context.peer(it, |peer| peer.clone())));
    let queue = lock(&context.queue);
    let Some(fleet) = queue.fleet() else { return Vec::new() };
    let mut due = Vec::new();
    let is_recent = |at: Instant| now < at + AWAY_AFTER;
    let recent = || peers.iter().flat_map(|peer| &peer.heard).filter(|heard| is_recent(heard.at));
    let willing = || recent().filter(|heard| heard.report.why_no_copies.is_none());
    // A node that has just started is willing before its cluster has a leader.
    let has_returned = keepers.has_lasted(willing().filter(|it| it.report.is_leader).map(|it| it.at).max());
    let has_keeper =
        peers.is_empty() || if fleet.is_alone { has_returned } else { willing().next().is_some() };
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

/// Takes over each cluster that is silent or without a lease for `take_over_after`, if this is its heir and a witness agrees.
pub(super) async fn watch_for_silence(context: Arc<FleetContext>, leader_state: Arc<LeaderState>) {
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
    let mut changes = StandingChanges::default();
    loop {
        let found = context.view(|fleet| {
            changes.note(&fleet.roster, clock::now());
            candidates(fleet)
        });
        let (after, homes) = found.flatten().unwrap_or_default();
        for (home, standing) in homes {
            // A leader that answers, but asks for no lease, delivers nothing.
            let leased_at = lock(&leader_state.grants).last(home).unwrap_or(leader_state.began);
            let led_at = context.peer(home, |it| it.led_at).min(leased_at);
            let is_silent = clock::now() >= changes.alive_at(home, led_at) + after;
            if is_silent && ask_to_close(&context, &leader_state, home, standing.epoch).await == Ok(true) {
                let cluster = context.name_of(home);
                tracing::warn!(cluster, "fleet: taking over a silent cluster");
                lock(&context.timed_takeovers).insert(cluster);
            }
        }
        context.background.rest(TAKE_OVER_INTERVAL).await;
    }
}

/// Each cluster's standing, and when it was seen to change.
///
/// Word of a return can come through the witness before the cluster itself answers again.
#[derive(Default)]
struct StandingChanges(BTreeMap<ClusterNumber, (Standing, Option<Instant>)>);

impl StandingChanges {
    fn note(&mut self, roster: &Roster, now: Instant) {
        for (number, member) in roster.present() {
            let known = self.0.entry(number).or_insert((member.standing, None));
            if known.0 != member.standing {
                *known = (member.standing, Some(now));
            }
        }
    }

    /// Returns the time from which the silence of `home` counts, whose leader last answered at `led_at`.
    fn alive_at(&self, home: ClusterNumber, led_at: Instant) -> Instant {
        self.0.get(&home).and_then(|it| it.1).map_or(led_at, |changed_at| changed_at.max(led_at))
    }
}

#[test]
fn a_return_that_only_the_witness_has_heard_ends_the_silence() {
    let mut roster = Roster::example(&["la", "lv"]);
    let mut changes = StandingChanges::default();
    let led_at = clock::now();
    let at = |s| led_at + Duration::from_secs(s);
    roster.close(1, 0, None);
    changes.note(&roster, at(30));
    assert_eq!(changes.alive_at(1, led_at), led_at, "a new leader waits no longer than the last one");
    roster.set_state(1, ClusterState::Open);
    [40, 41].into_iter().for_each(|s| changes.note(&roster, at(s)));
    assert_eq!([changes.alive_at(1, led_at), changes.alive_at(1, at(50))], [at(40), at(50)]);
}

#[test]
fn standing_alone_ends_only_after_an_unbroken_return() {
    let mut keepers = KeepersReturn::default();
    let start = clock::now();
    // One report stays recent for several turns.
    let turns = [Some(0), Some(0), Some(0), None, Some(9), Some(10), Some(11), None];
    let ended = turns.map(|s| keepers.has_lasted(s.map(|s| start + Duration::from_secs(s))));
    assert_eq!(ended, [false, false, false, false, false, false, true, false]);
}
