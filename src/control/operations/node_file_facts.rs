//! The facts from a node file that `status` shows, and their differences from the cluster's view.

use std::collections::BTreeMap;

use holdfast_cluster::{Member, Placement};
use holdfast_relay::tls::certificate::Certificate;

use super::node_status::NodeStatus;

/// The facts from a node file that operators see.
#[derive(Debug, Default)]
pub struct NodeFileFacts {
    /// Hash of the shared settings.
    pub config_hash: String,
    /// The members with their addresses and labels, according to the node file.
    pub members: BTreeMap<u64, Member>,
    /// The certificates that the node file names.
    pub certificates: Vec<Certificate>,
    /// See [`NodeStatus::settings`].
    pub settings: String,
    /// The value of `[storage] reserve_bytes`.
    pub reserve_bytes: u64,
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
    let (first, others) = groups.split_first().filter(|(_, others)| !others.is_empty())?;
    Some(format!(
        "the node file of node {first} differs from that of node {} in [queue], or in what [cluster] says of \
         peers and elections",
        others.join(", and from that of node ")
    ))
}

/// Names each setting in which the nodes differ, with each value and the nodes that have it.
///
/// Only the nodes that have a setting are compared. Others run another version, or lack a listener.
pub(crate) fn drift(statuses: &[(u64, &NodeStatus)]) -> Vec<String> {
    let mut nodes_by_value: BTreeMap<&str, BTreeMap<&str, Vec<String>>> = BTreeMap::new();
    for (id, status) in statuses {
        for (name, value) in status.settings.lines().filter_map(|line| line.split_once(" = ")) {
            nodes_by_value.entry(name).or_default().entry(value).or_default().push(id.to_string());
        }
    }
    let differing = nodes_by_value.into_iter().filter(|(_, values)| values.len() > 1);
    let describe = |(name, values): (&str, BTreeMap<&str, Vec<String>>)| {
        let mut values = Vec::from_iter(values);
        // The odd one out comes first.
        values.sort_by_key(|(_, ids)| (ids.len(), ids.clone()));
        let on = |(value, ids): (&str, Vec<String>)| {
            format!("{value} on node{} {}", if ids.len() > 1 { "s" } else { "" }, ids.join(" and "))
        };
        format!("{name} differs: {}", Vec::from_iter(values.into_iter().map(on)).join(", but "))
    };
    differing.map(describe).collect()
}
