//! Pure. The clusters that may have confirmed changes which this one lacks.
//!
//! A primary without a witness cannot know what the others did while it heard nothing. It names
//! each in a record, so that later members and primaries know too. A successor likewise names a
//! former primary of whose term it has nothing, because that one may have been forced.

use holdfast_core::queue::fleet::{ClusterNumber, FleetTable, Primacy};
use holdfast_core::queue::record_change::RecordWrite;
use holdfast_core::queue::{Queue, feature_level};

use super::roles;
use crate::tenancy::kind::Kind;

fn key(cluster: ClusterNumber) -> String {
    Kind::Awaited.key(&cluster.to_string())
}

fn write(cluster: ClusterNumber, is_awaited: bool) -> RecordWrite {
    RecordWrite { key: key(cluster), value: is_awaited.then(|| b"{}".into()), ttl_ms: None }
}

/// Returns the first write of the successor of `former`. `queue` is that from before it takes office.
pub(super) fn write_of_successor(queue: &Queue, former: Primacy) -> Option<RecordWrite> {
    let has_followed = queue.settings_journal().head().is_some_and(|head| head.primacy == former);
    let is_keeper = queue.fleet()?.keepers().contains(&former.cluster);
    (queue.level() >= feature_level::MERGES && is_keeper && !has_followed)
        .then(|| write(former.cluster, true))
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
    let due = |cluster: &ClusterNumber| {
        let is_due = diverged.contains(cluster) || awaited.contains(cluster) && !followers.contains(cluster);
        (queue.records().get(&key(*cluster)).is_some() != is_due).then(|| write(*cluster, is_due))
    };
    members.filter_map(due).collect()
}
