//! The facts from a node file that `status` shows, and their differences from the cluster's view.

use std::collections::BTreeMap;

use holdfast_cluster::{Member, Placement};

use super::node_status::NodeStatus;
use crate::tls::certificate::Certificate;

/// The facts from a node file that operators see.
#[derive(Debug, Default)]
pub struct NodeFileFacts {
    /// Hash of the shared settings.
    pub config_hash: String,
    /// The members with their addresses and labels, according to the node file.
    pub members: BTreeMap<u64, Member>,
    /// The certificates that the node file names.
    pub certificates: Vec<Certificate>,
}

impl NodeFileFacts {
    /// Warns of members whose address or labels in the node file differ from the cluster's.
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
                "[cluster] peers has node {id} at {what}: to change that, use `cluster update {id}`; otherwise correct the file"
            ))
        };
        self.members.iter().filter_map(differs).collect()
    }
}

/// Warns if nodes differ in settings that all must share.
pub(crate) fn differing_settings(statuses: &[(u64, &NodeStatus)]) -> Option<String> {
    let mut by_hash: BTreeMap<&str, Vec<String>> = BTreeMap::new();
    for (id, status) in statuses.iter().filter(|(_, status)| !status.config_hash.is_empty()) {
        by_hash.entry(&status.config_hash).or_default().push(id.to_string());
    }
    let groups: Vec<String> = by_hash.values().map(|ids| ids.join(" and ")).collect();
    let differ = groups.join(" differs from that of node ");
    (groups.len() > 1).then(|| {
        format!("the node file of node {differ} in [queue], or in what [cluster] says of peers and elections")
    })
}
