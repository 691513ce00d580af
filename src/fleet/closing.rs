//! Closes epochs, and takes in the other clusters' rosters.
//!
//! | who closes | when | is fenced |
//! | --- | --- | --- |
//! | the home | it drains, steps aside, or was restored | at once |
//! | a witness | it is asked, and has granted nothing for 15 s | once both keepers have closed it |
//! | a keeper that hears of a closing | 15 s after its last grant | the same |
//! | a keeper that is forced | the same | at once |
//!
//! A home that is restored from old disks, or runs `cluster recover`, closes its epoch if a keeper
//! has newer data. Mail that the old disks show as queued, but that was delivered, may be delivered
//! again. A home that returns with empty disks answers 451, and its heir takes over.

use holdfast_base::clock;
use holdfast_base::sync::lock;
use holdfast_cluster::Fence;
use holdfast_core::queue::fleet::{ClusterNumber, ClusterState, FleetCommand, FleetTable, Roster};

use super::context::FleetContext;
use super::grants::QUIET;
use super::leader_state::LeaderState;
use super::timers::merge_roster;

pub(super) const NO_FLEET: &str = "this cluster is in no fleet";

/// Commits what `heard` knows more. A keeper's closing waits until this cluster's leases have ended.
pub(super) async fn merge(
    context: &FleetContext,
    leader_state: &LeaderState,
    heard: &Roster,
) -> Result<(), String> {
    let (own, known) = context.view(|fleet| (fleet.own, fleet.roster.clone())).ok_or(NO_FLEET)?;
    let mut merged = known.clone();
    merge_roster(&mut merged, heard);
    let cell = known.cell_of(own);
    for (home, member) in merged.members.iter_mut().filter(|(home, it)| **home != own && it.cell == cell) {
        let before = known.standing(*home);
        let standing = member.standing;
        let is_closing = standing.epoch > before.epoch && standing.state == ClusterState::Lost;
        if is_closing && !lock(&leader_state.grants).stop_below(*home, standing.epoch, clock::now()) {
            member.standing = before;
        }
        if is_closing {
            lock(&leader_state.closings).get_or_insert_with(|| heard.clone()).merge(heard);
        }
    }
    if merged == known {
        return Ok(());
    }
    keep_copies_if_removed_unheard(&mut merged, &known, own, |cluster| {
        let heard = context.peer(cluster, |peer| peer.heard.clone());
        heard.is_some_and(|heard| clock::now() < heard.at + QUIET)
    });
    context.commit(FleetCommand::Merge(merged.clone()), Fence::Term(leader_state.term)).await?;
    for (home, member) in
        merged.members.iter().filter(|(n, it)| it.standing.epoch > known.standing(**n).epoch)
    {
        let heir = merged.heir_of(*home).map_or("none", |heir| merged.name_of(heir));
        let cluster = &member.name;
        let epoch = member.standing.epoch - 1;
        tracing::info!(cluster, epoch, heir, "fleet: closed epoch");
    }
    Ok(())
}

/// Marks the drained cluster `own` as lost if it learns of its removal while another of its cell is silent.
///
/// Its copies may then be the last. The roster keeps this verdict, because nobody answers a removed cluster.
fn keep_copies_if_removed_unheard(
    merged: &mut Roster,
    known: &Roster,
    own: ClusterNumber,
    is_heard: impl Fn(ClusterNumber) -> bool,
) {
    let is_removed = |roster: &Roster| roster.members.get(&own).is_some_and(|it| it.is_removed);
    let is_news = is_removed(merged) && !is_removed(known);
    let is_drained = merged.standing(own).state == ClusterState::Drained;
    if is_news && is_drained && !merged.in_cell(merged.cell_of(own)).all(|(cluster, _)| is_heard(cluster)) {
        merged.set_state(own, ClusterState::Lost);
    }
}

/// Closes `epoch` of `home` if no lease of this cluster can still run. Returns true if it is closed.
pub(super) async fn close_if_quiet(
    context: &FleetContext,
    leader_state: &LeaderState,
    home: ClusterNumber,
    epoch: u32,
) -> Result<bool, String> {
    let mut roster = context.roster().ok_or(NO_FLEET)?;
    if roster.standing(home).epoch <= epoch && lock(&leader_state.grants).is_quiet(home, clock::now()) {
        roster.close(home, epoch, None);
        merge(context, leader_state, &roster).await?;
    }
    Ok(context.roster().is_some_and(|roster| roster.standing(home).epoch > epoch))
}

/// Closes this cluster's own epochs up to `epoch`, and goes on in `state`. `heir` overrides the ring.
pub(super) async fn close_own(
    context: &FleetContext,
    leader_state: &LeaderState,
    epoch: u32,
    state: ClusterState,
    heir: Option<ClusterNumber>,
) -> Result<(), String> {
    let (own, mut roster) = context.view(|fleet| (fleet.own, fleet.roster.clone())).ok_or(NO_FLEET)?;
    if roster.standing(own).epoch > epoch {
        return Ok(());
    }
    roster.close(own, epoch, heir);
    roster.set_state(own, state);
    merge(context, leader_state, &roster).await
}

/// Returns the closings that every other keeper has reported too, and that are not fenced here yet.
pub(super) fn fences_due(context: &FleetContext) -> Vec<FleetCommand> {
    let unfenced = |fleet: &FleetTable| {
        let closed = fleet.roster.members.iter().map(|(home, member)| (*home, member.standing.epoch));
        let closed = closed.filter(|(home, below)| *below > 0 && fleet.is_in_cell(*home));
        let unfenced = closed.filter(|(home, below)| !fleet.is_fenced(*home, below - 1));
        (Vec::from_iter(unfenced), fleet.keepers())
    };
    let (mut unfenced, keepers) = context.view(unfenced).unwrap_or_default();
    unfenced.retain(|(home, below)| {
        let has_closed = |witness: &ClusterNumber| {
            let heard = context.peer(*witness, |peer| peer.heard.clone());
            heard.is_some_and(|heard| heard.report.roster.standing(*home).epoch >= *below)
        };
        keepers.iter().filter(|keeper| *keeper != home).all(has_closed)
    });
    unfenced.into_iter().map(|(home, below)| FleetCommand::Fence { home, below }).collect()
}

#[test]
fn only_the_moment_of_its_removal_decides_whether_a_drained_cluster_erases_its_copies() {
    let mut known = Roster::example(&["la", "lv", "ny"]);
    known.set_state(0, ClusterState::Drained);
    let mut removed = known.clone();
    removed.members.get_mut(&0).unwrap().is_removed = true;
    let state = |known: &Roster, heard: &[ClusterNumber]| {
        let mut merged = removed.clone();
        keep_copies_if_removed_unheard(&mut merged, known, 0, |cluster| heard.contains(&cluster));
        merged.merge(&removed);
        merged.standing(0).state
    };
    assert_eq!(state(&known, &[1, 2]), ClusterState::Drained);
    assert_eq!(state(&known, &[1]), ClusterState::Lost);
    assert_eq!(state(&removed, &[]), ClusterState::Drained);
}
