//! What a node's file says that operators want to know, and where that is not what the cluster or another node has.

use std::collections::BTreeMap;

use holdfast_cluster::{Member, Placement};

use crate::admin::api::NodeStatus;
use crate::tls::certificate::Certificate;

/// What the settings say that operators want to know.
#[derive(Debug, Default)]
pub struct NodeFileFacts {
    /// Hash of the shared settings.
    pub config_hash: String,
    /// Members and where they stand, by the node file.
    pub members: BTreeMap<u64, Member>,
    /// Its certificates.
    pub certificates: Vec<Certificate>,
}

impl NodeFileFacts {
    /// Members that stand elsewhere by the node file than by the cluster, whose word counts: what is said of a member is said when it joins.
    pub fn misplaced(&self, members: &BTreeMap<u64, Member>) -> Vec<String> {
        let differs = |(id, own): (&u64, &Member)| {
            let known = members.get(id)?;
            let (is_at, is_placed) = (own.address == known.address, own.placement == known.placement);
            let what = match (is_at, is_placed) {
                (true, true) => return None,
                (false, _) => {
                    format!("address {}, which the cluster knows as {}", own.address, known.address)
                }
                (true, false) => {
                    let of = |p: &Placement| {
                        format!("power {}, network {}, datacenter {}", p.power, p.network, p.datacenter)
                    };
                    format!("{}, which the cluster knows as {}", of(&own.placement), of(&known.placement))
                }
            };
            Some(format!(
                "[cluster] peers has node {id} at {what}: to change that, take it out with `cluster remove` and add it under a new id"
            ))
        };
        self.members.iter().filter_map(differs).collect()
    }
}

/// Nodes whose settings differ where all should have the same.
pub(crate) fn differing(abouts: &[(u64, NodeStatus)]) -> Option<String> {
    let mut by_hash: BTreeMap<&str, Vec<String>> = BTreeMap::new();
    for (id, about) in abouts.iter().filter(|(_, about)| !about.config_hash.is_empty()) {
        by_hash.entry(&about.config_hash).or_default().push(id.to_string());
    }
    let groups: Vec<String> = by_hash.values().map(|ids| ids.join(" and ")).collect();
    let differ = groups.join(" differs from that of node ");
    (groups.len() > 1).then(|| {
        format!("the node file of node {differ} in [queue], or in what [cluster] says of peers and elections")
    })
}
