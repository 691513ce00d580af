//! Pure. Decides which node leads next, for every voluntary change of the leader.
//!
//! | occasion | function | choice among the voters that have caught up and make progress |
//! | --- | --- | --- |
//! | stop, stall, removal, `cluster transfer` | [`successor`] | not drained, fewest flaws, longest log |
//! | `cluster transfer --to` | `check_successor` | the named node, unless drained |
//! | leader below its disk reserve | [`replacement`] | fewest flaws, not drained, most free space |
//! | leader drained | [`replacement`] | the same, if it is in service and as fit |
//! | leader fails at some work | [`fitter`] | the same, if it is fitter (`fitness.rs`), even a drained one |
//! | leader gets no voter's status | [`unheard_successor`] | longest log |

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Duration;

use holdfast_cluster::{ClusterReport, FOLLOWER, Placement};
use holdfast_relay::receive::not_accepting::NotAccepting;

use super::error::OperationError;
use super::fitness::Flaws;
use super::node_status::NodeStatus;
use super::problems::statuses;

/// Time without a sign of a quorum from which a node counts as cut off, and not as stalled.
pub const QUORUM_AGE_MAX: Duration = Duration::from_secs(2);
/// Log entries that the next leader may lack. A transfer to a lagging node cannot be taken back.
const SUCCESSOR_LAG_ENTRIES_MAX: u64 = 1000;

/// A voter's disk space and fitness to lead, as the leader sees them.
#[derive(Clone, Debug)]
pub struct Voter {
    /// Its power and network labels.
    pub placement: Placement,
    /// Free bytes on the disk, or 0 below its own reserve; `None` while the voter is unreachable.
    pub free: Option<u64>,
    /// True for a follower that has caught up.
    pub is_eligible_leader: bool,
    /// True if the voter is drained or stopping.
    pub should_not_lead: bool,
    /// The kinds of work that fail on it, and its broken links.
    pub flaws: usize,
    /// True if it has fewer flaws than the leader, and none that the leader lacks.
    pub is_fitter: bool,
    /// True if it has no symptom that the leader lacks, so that it would not hand back.
    pub is_as_fit: bool,
}

impl Voter {
    /// True if its disk is known to have `bytes` free.
    pub fn has_free(&self, bytes: u64) -> bool {
        self.free.is_some_and(|free| free >= bytes)
    }
}

fn matched(report: &ClusterReport, id: u64) -> u64 {
    report.matched.get(&id).copied().unwrap_or(0)
}

fn last_matched(report: &ClusterReport) -> u64 {
    report.matched.values().max().copied().unwrap_or(0)
}

fn has_caught_up(report: &ClusterReport, id: u64) -> bool {
    matched(report, id) + SUCCESSOR_LAG_ENTRIES_MAX >= last_matched(report)
}

fn is_eligible(report: &ClusterReport, id: u64) -> bool {
    matches!(report.nodes.get(&id), Some((_, Some(node))) if node.role == FOLLOWER)
        && has_caught_up(report, id)
        && NodeStatus::of_member(report, id).is_none_or(|status| status.stalled_s.is_none())
}

/// True if member `id` has caught up, votes, and is neither drained nor stalled.
fn can_succeed(report: &ClusterReport, id: u64) -> bool {
    report.voters.contains(&id) && is_eligible(report, id) && !NodeStatus::is_drained(report, id)
}

/// Returns the best next leader when this leader leaves.
pub fn successor(report: &ClusterReport) -> Option<u64> {
    let members = statuses(report);
    let able = report.voters.iter().copied().filter(|id| can_succeed(report, *id));
    able.max_by_key(|id| (Reverse(Flaws::of_rival(&members, *id).count()), matched(report, *id)))
}

/// True if member `id` could succeed `leader`, and would have no reason to hand back.
pub(super) fn is_as_fit(report: &ClusterReport, id: u64, leader: u64) -> bool {
    let members = statuses(report);
    can_succeed(report, id) && Flaws::of_rival(&members, id).are_within(&Flaws::of_rival(&members, leader))
}

/// Checks that the node an operator has named can lead.
pub(crate) fn check_successor(report: &ClusterReport, id: u64) -> Result<(), OperationError> {
    let why = match report.nodes.get(&id) {
        None => return Err(OperationError::NotFound(format!("node {id} is not a member"))),
        Some((_, None)) => "does not answer".into(),
        _ if NodeStatus::is_drained(report, id) => format!("is drained: `node resume {id}` first"),
        _ if !report.voters.contains(&id) => "has no vote yet: it is still catching up".into(),
        _ if !has_caught_up(report, id) => {
            format!("is at entry {} of {}: let it catch up first", matched(report, id), last_matched(report))
        }
        _ => return Ok(()),
    };
    Err(OperationError::Refused(format!("node {id} {why}")))
}

/// Assesses the voters.
pub fn voters(report: &ClusterReport, leader: u64) -> BTreeMap<u64, Voter> {
    let members = statuses(report);
    let leaders_flaws = Flaws::of_leader(&members, leader);
    let leaders_symptoms = Flaws::of_rival(&members, leader);
    let mut voters = BTreeMap::new();
    for (&id, (member, node)) in report.nodes.iter().filter(|(id, _)| report.voters.contains(id)) {
        let flaws = Flaws::of_rival(&members, id);
        // A voter's own reserve may be larger than the leader's.
        let is_full = NodeStatus::of_member(report, id)
            .is_some_and(|status| status.why_not == Some(NotAccepting::DiskFull));
        let voter = Voter {
            placement: member.placement.clone(),
            free: node.as_ref().map(|node| if is_full { 0 } else { node.disk_free_bytes }),
            is_eligible_leader: is_eligible(report, id),
            should_not_lead: NodeStatus::is_drained(report, id),
            flaws: flaws.count(),
            is_fitter: flaws.are_within(&leaders_flaws) && flaws.count() < leaders_flaws.count(),
            is_as_fit: flaws.are_within(&leaders_symptoms),
        };
        voters.insert(id, voter);
    }
    voters
}

/// Lists the voters that could replace `leader`. Each needs a quarter more than `reserve`.
fn able(leader: u64, voters: &BTreeMap<u64, Voter>, reserve: u64) -> impl Iterator<Item = (&u64, &Voter)> {
    let enough = reserve.saturating_add(reserve / 4);
    voters.iter().filter(move |(id, it)| **id != leader && it.is_eligible_leader && it.has_free(enough))
}

fn rank((_, voter): &(&u64, &Voter)) -> impl Ord + use<> {
    (Reverse(voter.flaws), !voter.should_not_lead, voter.free)
}

/// Returns the voter that should replace a leader that is full or drained.
pub fn replacement(leader: u64, voters: &BTreeMap<u64, Voter>, reserve: u64) -> Option<u64> {
    let has_room = voters.get(&leader).is_some_and(|leader| leader.has_free(reserve));
    let should_go = voters.get(&leader).is_some_and(|leader| leader.should_not_lead);
    let is_gain = |it: &Voter| !has_room || should_go && !it.should_not_lead && it.is_as_fit;
    able(leader, voters, reserve).filter(|(_, it)| is_gain(it)).max_by_key(rank).map(|(id, _)| *id)
}

/// Returns a voter that succeeds at work at which `leader` fails.
pub fn fitter(leader: u64, voters: &BTreeMap<u64, Voter>, reserve: u64) -> Option<u64> {
    let fitter = able(leader, voters, reserve).filter(|(_, it)| it.is_fitter);
    fitter.max_by_key(rank).map(|(id, _)| *id)
}

/// Returns the voter with the longest log, if `leader` gets the status of no other voter.
///
/// If they follow it all the same, its links pass only small packets, and no mail comes in from them.
pub fn unheard_successor(report: &ClusterReport, leader: u64) -> Option<u64> {
    let others = || report.voters.iter().copied().filter(|id| *id != leader);
    let is_heard = |id: u64| report.nodes.get(&id).is_some_and(|(_, node)| node.is_some());
    if others().any(is_heard) {
        return None;
    }
    others().max_by_key(|id| matched(report, *id))
}
