//! Pure. The clusters that may have confirmed changes which this one lacks.
//!
//! A primary without a witness cannot know what the others did while it heard nothing. It names
//! each in a record, so that later members and primaries know too.

use holdfast_core::queue::Queue;
use holdfast_core::queue::fleet::{ClusterNumber, FleetTable};
use holdfast_core::queue::record_change::RecordWrite;

use super::roles;
use crate::tenancy::kind::Kind;

fn key(cluster: ClusterNumber) -> String {
    Kind::Awaited.key(&cluster.to_string())
}

pub(super) fn lacks_witness(fleet: &FleetTable) -> bool {
    fleet.is_forced || roles::partners(fleet).is_empty() || roles::confirms_alone(fleet)
}

/// Lists them. While there is any, unknown recipients are deferred and nothing is deleted for its age.
pub fn clusters(queue: &Queue) -> Vec<ClusterNumber> {
    let Some(fleet) = queue.fleet() else { return Vec::new() };
    let (mut all, lacks_witness) = (fleet.keepers(), lacks_witness(fleet));
    all.retain(|it| lacks_witness || queue.records().get(&key(*it)).is_some());
    all
}

/// Returns the writes that are due at the primary, which has all changes of the clusters `followers`, and lacks some of the `diverged`.
pub(super) fn writes_due(
    queue: &Queue,
    followers: &[ClusterNumber],
    diverged: &[ClusterNumber],
) -> Vec<RecordWrite> {
    let (awaited, members) =
        (clusters(queue), queue.fleet().into_iter().flat_map(|it| it.roster.members.keys()));
    let write = |cluster: &ClusterNumber| {
        let (key, is_due) = (
            key(*cluster),
            diverged.contains(cluster) || awaited.contains(cluster) && !followers.contains(cluster),
        );
        (queue.records().get(&key).is_some() != is_due).then(|| RecordWrite {
            key,
            value: is_due.then(|| b"{}".into()),
            ttl_ms: None,
        })
    };
    members.filter_map(write).collect()
}
