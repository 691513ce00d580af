//! The facts from a node file that `status` shows, and their differences from the cluster's view.
//!
//! Drift is a difference in the settings that all nodes should share. Addresses, host names, name
//! servers, memory limits and most of `[storage]` are not compared. Of keys and certificates, only
//! their presence is. The files `users` and `credentials` are compared by the entries that each
//! node last loaded, in any order. `holdfast password` salts each line, so `users` must be made
//! once and copied.
//!
//! For those two files a node sends only 16 bits of an Argon2id hash. That cannot confirm a guessed
//! password, but one difference in 65,536 goes unnoticed.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

use holdfast_base::config::common::{CONTENTS_SUFFIX, is_per_cluster};
use holdfast_base::config::{Config, PeerSection};
use holdfast_base::reloadable::Reloadable;
use holdfast_base::tls::certificate::Certificate;
use holdfast_cluster::{Member, Placement};

use super::node_status::{AcmeState, NodeStatus};

/// The occasions on which a running node reads its files again.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Reread {
    /// SIGHUP.
    NodeFile,
    /// A changed certificate.
    Certificates,
    /// A rotation of the mail log.
    MailLog,
    /// A look at `[filter] corpus`.
    Corpus,
}

/// Runs the checks of a start, and returns the first obstacle. It reads files, and so blocks.
pub type StartCheckFn = Arc<dyn Fn() -> Result<(), String> + Send + Sync>;

/// The facts from a node file that operators see.
#[derive(Clone, Default)]
pub struct NodeFileFacts {
    /// The settings, of which those behind [`NodeFileFacts::config_hash`] are the ones in effect.
    pub config: Option<Config>,
    /// The settings in effect as a node file, with paths as they were written.
    pub text: String,
    /// The directory of the node file.
    pub dir: PathBuf,
    /// Tells if the node would start again; `None` until it serves.
    pub start_check: Option<StartCheckFn>,
    /// The state of its certificate from ACME, which changes between reloads.
    pub acme: Arc<Reloadable<Option<AcmeState>>>,
    /// Each reread that failed and has not succeeded since, with its warning.
    pub failures: BTreeMap<Reread, String>,
    /// See [`NodeStatus::risks`].
    pub risks: Vec<String>,
    /// The host to which the node has moved, while its certificate names only the former one.
    pub unnamed_host: Option<String>,
    /// The node file's members, without those that once agreed with the cluster.
    pub members: BTreeMap<u64, Member>,
    /// The certificates that the node file names.
    pub certificates: Vec<Certificate>,
    /// See [`NodeStatus::settings`].
    pub settings: String,
    /// The value of `[storage] reserve_bytes`.
    pub reserve_bytes: u64,
}

impl NodeFileFacts {
    /// Hashes the shared settings. The cluster's `members` count, because nobody updates `peers`.
    pub fn config_hash(&self, members: &BTreeMap<u64, Member>) -> String {
        self.config.as_ref().map(|config| config.hash_with(&PeerSection::all_of(members))).unwrap_or_default()
    }

    /// Warns of members whose address or labels in the node file differ from the cluster's.
    pub fn misplaced(&self, members: &BTreeMap<u64, Member>) -> Vec<String> {
        let differs = |(id, own): (&u64, &Member)| {
            let known = members.get(id)?;
            let is_at = own.address == known.address;
            let is_placed = own.placement == known.placement;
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
        "the configuration file of node {first} differs from that of node {} in [queue], or in what [cluster] says of \
         peers and elections",
        others.join(", and from that of node ")
    ))
}

/// Warns of each certificate that lacks its node's new host.
pub(crate) fn unnamed_hosts(statuses: &[(u64, &NodeStatus)]) -> Vec<String> {
    let mut warnings = Vec::new();
    for (id, status) in statuses {
        warnings.extend(status.unnamed_host.iter().map(|host| {
            format!("node {id} has moved, and its certificate does not name {host}: run `holdfast pki renew --node {id}`")
        }));
    }
    warnings
}

/// The nodes that have each value of one setting.
type NodesByValue<'a> = BTreeMap<&'a str, Vec<u64>>;

/// Groups the lines of each node's [`NodeStatus::settings`] by name and value.
fn by_setting<'a>(nodes: impl Iterator<Item = (u64, &'a str)>) -> BTreeMap<&'a str, NodesByValue<'a>> {
    let mut settings = BTreeMap::<_, NodesByValue<'_>>::new();
    for (id, lines) in nodes {
        for (name, value) in lines.lines().filter_map(|line| line.split_once(" = ")) {
            settings.entry(name).or_default().entry(value).or_default().push(id);
        }
    }
    settings
}

/// Words a difference, beginning with the odd one out. A password file's digest is not shown.
fn describe((name, values): (&str, NodesByValue<'_>)) -> String {
    let mut values = Vec::from_iter(values);
    values.sort_by_key(|(_, ids)| (ids.len(), ids.clone()));
    let on = |ids: &[u64]| {
        let plural = if ids.len() > 1 { "s" } else { "" };
        format!("on node{plural} {}", Vec::from_iter(ids.iter().map(u64::to_string)).join(" and "))
    };
    if let Some(file) = name.strip_suffix(CONTENTS_SUFFIX) {
        let groups = Vec::from_iter(values.iter().map(|(_, ids)| on(ids)));
        return format!("{file} differs: the file has other entries {}", groups.join(" than "));
    }
    let groups = Vec::from_iter(values.iter().map(|(value, ids)| format!("{value} {}", on(ids))));
    format!("{} differs: {}", name.trim_end(), groups.join(", but "))
}

/// Names each setting in which the nodes differ, with each value and the nodes that have it.
///
/// Only the nodes that have a setting are compared. Others run another version, or lack a listener.
pub(crate) fn drift(statuses: &[(u64, &NodeStatus)]) -> Vec<String> {
    let settings = by_setting(statuses.iter().map(|(id, status)| (*id, &*status.settings)));
    settings.into_iter().filter(|(_, values)| values.len() > 1).map(describe).collect()
}

/// Returns the `settings` of a joining node that must be the members'.
///
/// A new node has an at-rest key. That is no reason to refuse it where the members have none yet.
pub(crate) fn binding_for_new(settings: &str) -> String {
    settings.split_inclusive('\n').filter(|line| line.trim_end() != "storage.key_file = set").collect()
}

/// Names each of the `settings` of the joining node `id` whose value no member has.
pub(crate) fn drift_of_new(id: u64, settings: &str, members: &[(u64, NodeStatus)]) -> Vec<String> {
    let members = members.iter().map(|(id, status)| (*id, &*status.settings));
    let is_alone = |values: &NodesByValue<'_>| values.len() > 1 && values.values().any(|ids| *ids == [id]);
    let settings = by_setting(members.chain([(id, settings)]));
    settings.into_iter().filter(|(_, values)| is_alone(values)).map(describe).collect()
}

/// Names each setting in which the clusters of a fleet differ. Each comes with one node's settings.
pub(crate) fn drift_between_clusters(clusters: &[(String, String)]) -> Vec<String> {
    let settings = by_setting((0..).zip(clusters).map(|(at, (_, lines))| (at, lines.as_str())));
    let describe = |(name, values): (&str, NodesByValue<'_>)| {
        let names =
            |all: &[u64]| Vec::from_iter(all.iter().map(|at| &*clusters[*at as usize].0)).join(" and ");
        let groups = Vec::from_iter(values.iter().map(|(value, all)| format!("{value} in {}", names(all))));
        format!("{} differs: {}", name.trim_end(), groups.join(", but "))
    };
    // A password file's digest is salted with its cluster's id. Regions have a check of their own.
    let is_common = |name: &str| {
        !name.ends_with(CONTENTS_SUFFIX) && !is_per_cluster(name) && name.trim_end() != "fleet.region"
    };
    settings.into_iter().filter(|(name, values)| values.len() > 1 && is_common(name)).map(describe).collect()
}
