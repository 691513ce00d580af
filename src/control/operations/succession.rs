//! Pure. Decides which node leads next, for every voluntary change of the leader.
//!
//! | occasion | function | choice among the voters that have caught up and make progress |
//! | --- | --- | --- |
//! | stop, stall, removal, `cluster transfer` | [`successor`] | not drained, longest log |
//! | `cluster transfer --to` | `check_successor` | the named node, unless drained |
//! | leader below its disk reserve | [`replacement`] | most free space, drained nodes last |
//! | leader drained, or its disk lags | [`replacement`] | most free space, not drained |

use std::collections::BTreeMap;
use std::time::Duration;

use holdfast_cluster::{ClusterReport, FOLLOWER, LogIndex, Placement};
use holdfast_relay::receive::not_accepting::NotAccepting;

use super::error::OperationError;
use super::node_status::NodeStatus;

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
    /// True if the voter is drained or stopping, or is a leader whose disk lags.
    pub should_not_lead: bool,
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
pub(super) fn can_succeed(report: &ClusterReport, id: u64) -> bool {
    report.voters.contains(&id) && is_eligible(report, id) && !NodeStatus::is_drained(report, id)
}

/// Returns the best next leader when this leader leaves.
pub fn successor(report: &ClusterReport) -> Option<u64> {
    report.voters.iter().copied().filter(|id| can_succeed(report, *id)).max_by_key(|id| matched(report, *id))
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

/// Assesses the voters. `overdue` is an entry that the leader's disk should have written long ago.
pub fn voters(report: &ClusterReport, leader: u64, overdue: Option<LogIndex>) -> BTreeMap<u64, Voter> {
    let mut voters = BTreeMap::new();
    for (&id, (member, node)) in report.nodes.iter().filter(|(id, _)| report.voters.contains(id)) {
        // A follower that also lacks the overdue entry has no faster disk.
        let is_faster = overdue.is_none_or(|overdue| matched(report, id) >= overdue.0);
        // A voter's own reserve may be larger than the leader's.
        let is_full = NodeStatus::of_member(report, id)
            .is_some_and(|status| status.why_not == Some(NotAccepting::DiskFull));
        let voter = Voter {
            placement: member.placement.clone(),
            free: node.as_ref().map(|node| if is_full { 0 } else { node.disk_free_bytes }),
            is_eligible_leader: is_eligible(report, id) && is_faster,
            should_not_lead: NodeStatus::is_drained(report, id) || overdue.is_some() && id == leader,
        };
        voters.insert(id, voter);
    }
    voters
}

/// Returns the voter that should replace an unfit leader. It needs a quarter more than `reserve`.
pub fn replacement(leader: u64, voters: &BTreeMap<u64, Voter>, reserve: u64) -> Option<u64> {
    let enough = reserve.saturating_add(reserve / 4);
    let able = voters
        .iter()
        .filter(|(id, voter)| **id != leader && voter.is_eligible_leader && voter.has_free(enough));
    let (id, best) = able.max_by_key(|(_, voter)| (!voter.should_not_lead, voter.free))?;
    let has_room = voters.get(&leader).is_some_and(|leader| leader.has_free(reserve));
    let should_go = voters.get(&leader).is_some_and(|leader| leader.should_not_lead);
    (!has_room || should_go && !best.should_not_lead).then_some(*id)
}
