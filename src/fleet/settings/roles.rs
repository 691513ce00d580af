//! Pure. The primary and its partners, according to one cluster's roster.

use holdfast_core::queue::fleet::{ClusterNumber, ClusterState, FleetTable, Primacy};

/// Returns the primary, unless its epoch is closed.
pub fn ruling(fleet: &FleetTable) -> Option<Primacy> {
    let primacy = fleet.roster.primary;
    let member = fleet.roster.members.get(&primacy.cluster)?;
    (member.standing.epoch <= primacy.epoch && !member.is_removed).then_some(primacy)
}

fn is_living(fleet: &FleetTable, number: ClusterNumber) -> bool {
    fleet.roster.members.get(&number).is_some_and(|member| {
        !member.is_removed && !matches!(member.standing.state, ClusterState::Invited | ClusterState::Lost)
    })
}

/// Returns the other clusters of all cells that have joined, and were neither taken over nor removed.
pub fn living(fleet: &FleetTable) -> Vec<ClusterNumber> {
    fleet.roster.members.keys().copied().filter(|it| *it != fleet.own && is_living(fleet, *it)).collect()
}

/// Returns those of them in the first cell. Only their reports and confirmation count, because a
/// successor asks no others for their last changes.
pub fn partners(fleet: &FleetTable) -> Vec<ClusterNumber> {
    living(fleet).into_iter().filter(|it| fleet.roster.cell_of(*it).is_first()).collect()
}

/// True if this primary confirms changes that no other cluster has.
///
/// It does so exactly when its mail needs no lease. No timer allows that in a cell of three.
pub(super) fn confirms_alone(fleet: &FleetTable) -> bool {
    fleet.is_primary() && fleet.waives_lease()
}
