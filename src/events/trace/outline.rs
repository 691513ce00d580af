//! Pure. The clusters of a fleet, as one node knows them.
//!
//! Nodes sign the JSON form as part of a statement, so the rules of `statement` hold here too.

use holdfast_core::queue::fleet::{ClusterNumber, ClusterState, FleetMember, FleetTable};
use serde::{Deserialize, Serialize};

const LOST: &str = "lost";
const REMOVED: &str = "removed";

/// A fleet's clusters. One that is only invited is left out, because it has never had mail.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Outline {
    /// The name of the node's own cluster.
    pub own: String,
    /// The clusters in the order of their numbers, also the removed ones.
    pub clusters: Vec<OutlinedCluster>,
}

/// A cluster in an [`Outline`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct OutlinedCluster {
    /// Its number, which is never reused.
    pub number: ClusterNumber,
    /// Its name. A later cluster may take the name of a removed one.
    pub name: String,
    /// Its `[cluster] id`.
    pub cluster: String,
    /// `joined`, `open`, `draining`, `drained`, `closed`, `lost` or `removed`.
    pub state: String,
}

impl Outline {
    /// Describes the roster in `table`.
    pub fn of(table: &FleetTable) -> Outline {
        let cluster = |(number, member): (&ClusterNumber, &FleetMember)| {
            let state = match member.standing.state {
                ClusterState::Invited => return None,
                _ if member.is_removed => REMOVED,
                ClusterState::Joined => "joined",
                ClusterState::Open => "open",
                ClusterState::Draining => "draining",
                ClusterState::Drained => "drained",
                ClusterState::Closed => "closed",
                ClusterState::Lost => LOST,
            };
            let name = member.name.clone();
            let cluster = member.cluster_id.clone();
            Some(OutlinedCluster { number: *number, name, cluster, state: state.into() })
        };
        let members = &table.roster.members;
        let own = members.get(&table.own).map(|own| own.name.clone()).unwrap_or_default();
        Outline { own, clusters: members.iter().filter_map(cluster).collect() }
    }

    /// Lists the clusters that are not removed.
    pub fn present(&self) -> impl Iterator<Item = &OutlinedCluster> {
        self.clusters.iter().filter(|cluster| !cluster.is_removed())
    }

    /// Adds what `other` knows beyond this outline: more clusters, takeovers and removals.
    pub fn extend(&mut self, other: &Outline) {
        let rank = |cluster: &OutlinedCluster| (cluster.is_removed(), cluster.is_lost());
        for cluster in &other.clusters {
            match self.clusters.binary_search_by_key(&cluster.number, |known| known.number) {
                Ok(at) if rank(cluster) > rank(&self.clusters[at]) => self.clusters[at] = cluster.clone(),
                Ok(_) => {}
                Err(at) => self.clusters.insert(at, cluster.clone()),
            }
        }
    }
}

impl OutlinedCluster {
    /// True if another cluster has taken over its mail, and it has not returned.
    pub fn is_lost(&self) -> bool {
        self.state == LOST
    }

    /// True if it has left the fleet.
    pub fn is_removed(&self) -> bool {
        self.state == REMOVED
    }
}
