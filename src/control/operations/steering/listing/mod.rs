//! Pure. Chooses the addresses and keys that senders find in DNS.
//!
//! | a node | is |
//! | --- | --- |
//! | silent, failing its probes, or not ready for 3 s | unlisted at once, and for a healthy minute |
//! | of a cluster that an operator has closed | unlisted, and listed again as soon as it is well |
//! | new, with a key that resolvers may not know yet | unlisted until they do |
//!
//! | a cluster's load | nodes listed, with 1, 2 or more cells in its datacenter |
//! | --- | --- |
//! | below 60 %, or no other is | 3, 2 or 1 |
//! | up to 85 % | 2, 1 or 1 |
//! | above | 1; none while another cell there is below 60 % |
//!
//! If no node qualifies, any that is well is listed. If none is well, the last set stays.
//! Times are counters and no clock's readings, so any leader can go on with another's listing.
//!
//! * Load is the highest percentage in use, on any node, of `max_sessions`, receive memory,
//!   `messages_max` or disk. It lowers the number of listed nodes at most once in 30 s.
//! * A node fails its probes after two failures from each other datacenter. One that cannot filter
//!   mail is unlisted too, unless none can.
//! * A cluster that no other has heard for 5 s lists nothing. It returns with one node, and gains
//!   another each minute. By itself, it keeps listing the addresses that pass its own probes.
//! * A datacenter lists more than four addresses only to list one node of each cluster with room.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};

use holdfast_core::queue::fleet::ClusterNumber;
use serde::{Deserialize, Serialize};

/// Most listed nodes of a cluster.
const WEIGHT_MAX: usize = 3;
/// Most listed addresses of a datacenter, unless its clusters need more for one node each.
/// Senders try five, and the last must be elsewhere.
const ADDRESSES_MAX: usize = 4;
/// Load below which a cluster has room for others' share.
const LOW_PERCENT: u8 = 60;
/// Load above which a cluster keeps one node listed.
pub(super) const HIGH_PERCENT: u8 = 85;
/// Time for which a node may be unready. An election takes less.
const UNREADY_MS_MAX: u64 = 3000;
/// Healthy time before a node returns, and between two rises of a weight.
const HEALTHY_MS: u64 = 60_000;
/// Least time before a weight falls.
const FALL_PAUSE_MS: u64 = 30_000;

/// A node's health, as reports and probes show it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Health {
    /// It is ready, and has answered a probe.
    Well,
    /// It is ready, and has neither passed nor failed its probes.
    Unproven,
    Unready,
    /// It is silent, or fails its probes.
    Down,
}

/// The present facts of a node.
#[derive(Clone, Debug)]
pub(super) struct NodeView {
    pub(super) health: Health,
    pub(super) load_percent: u8,
    /// Its addresses and keys, unless it is silent.
    pub(super) identity: Option<Identity>,
}

/// The present facts of a cluster.
#[derive(Clone, Debug, Default)]
pub(super) struct ClusterView {
    /// True if an operator keeps it from taking mail.
    pub(super) is_closed: bool,
    pub(super) nodes: BTreeMap<u64, NodeView>,
    /// Its name server, if it has told of one.
    pub(super) server: Option<SocketAddr>,
    /// Its datacenter; empty if it shares none.
    pub(super) datacenter: String,
}

/// The addresses and keys by which senders know a node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Identity {
    /// The public addresses.
    pub(super) addresses: Vec<SocketAddr>,
    /// SHA-256 of the public keys that it serves, in hexadecimal.
    pub(super) keys: BTreeSet<String>,
    /// The same for keys that it will serve once resolvers know them.
    pub(super) next_keys: BTreeSet<String>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct NodeListing {
    pub(super) identity: Identity,
    pub(super) is_listed: bool,
    unready_ms: u64,
    /// Healthy time that it still needs.
    probation_ms: u64,
    /// True from an amnesty until it next qualifies. A later failure costs a healthy minute again.
    is_pardoned: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct ClusterListing {
    pub(super) nodes: BTreeMap<u64, NodeListing>,
    pub(super) server: Option<SocketAddr>,
    /// The number of nodes to list; `None` until it is first listed after an opening.
    weight: Option<usize>,
    weight_age_ms: u64,
    /// Time for which some node has been well; `None` while none is.
    well_ms: Option<u64>,
    /// Failures of the whole cluster without a healthy minute between them.
    failures: u32,
}

/// The choice, with all that the next one depends on.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Listing {
    /// Rises at each step by the number of clusters that took part, so the larger side's listing wins.
    pub(super) serial: u64,
    pub(super) clusters: BTreeMap<ClusterNumber, ClusterListing>,
    /// For each key, the time that must still pass on all name servers before it may be used.
    keys: BTreeMap<String, u64>,
    /// Time for which a pardoned node needs no healthy minute, because none qualified.
    amnesty_ms: u64,
}

/// The facts of one step.
pub(super) struct Step<'a> {
    pub(super) elapsed_ms: u64,
    /// The number of clusters that report.
    pub(super) witnesses: u64,
    pub(super) clusters: &'a BTreeMap<ClusterNumber, ClusterView>,
    /// The keys that all reporting clusters' name servers have.
    pub(super) published_keys: &'a BTreeSet<String>,
    /// Time for a new key's record to reach all resolvers; 0 without TLSA records.
    pub(super) key_lead_ms: u64,
}

impl ClusterView {
    /// Returns the highest load of its nodes.
    pub(super) fn load_percent(&self) -> u8 {
        self.nodes.values().map(|node| node.load_percent).max().unwrap_or(0)
    }

    fn has_well_node(&self) -> bool {
        !self.is_closed && self.nodes.values().any(|node| node.health == Health::Well)
    }
}

impl NodeListing {
    /// Advances the node's timers. Returns true if it may be listed.
    fn qualifies(&mut self, health: Health, elapsed_ms: u64) -> bool {
        self.unready_ms = if health == Health::Unready { self.unready_ms + elapsed_ms } else { 0 };
        let has_failed = health == Health::Down || self.unready_ms > UNREADY_MS_MAX;
        if has_failed && (self.is_listed || self.probation_ms > 0) {
            self.probation_ms = HEALTHY_MS;
        } else if health == Health::Well {
            self.probation_ms = self.probation_ms.saturating_sub(elapsed_ms);
        }
        !has_failed && self.probation_ms == 0 && (self.is_listed || health == Health::Well)
    }
}

impl ClusterListing {
    /// Returns its listed addresses.
    pub(super) fn listed(&self) -> impl Iterator<Item = SocketAddr> {
        let nodes = self.nodes.values().filter(|node| node.is_listed);
        nodes.flat_map(|node| &node.identity.addresses).copied()
    }

    pub(super) fn is_flapping(&self) -> bool {
        self.failures > 1
    }

    /// Takes in the cluster's members, and counts its failures.
    fn follow(&mut self, view: &ClusterView, elapsed_ms: u64) {
        self.server = view.server.or(self.server);
        self.nodes.retain(|id, _| view.nodes.contains_key(id));
        for (id, identity) in view.nodes.iter().filter_map(|(id, it)| Some((id, it.identity.as_ref()?))) {
            self.nodes.entry(*id).or_default().identity.clone_from(identity);
        }
        self.weight_age_ms += elapsed_ms;
        let has_failed = |(id, node): (&u64, &NodeListing)| {
            view.nodes[id].health == Health::Down || node.unready_ms > UNREADY_MS_MAX
        };
        if view.is_closed {
            self.weight = None;
            self.well_ms = None;
            self.failures = 0;
            self.nodes.values_mut().for_each(|node| (node.probation_ms, node.unready_ms) = (0, 0));
        } else if view.has_well_node() {
            self.well_ms = Some(self.well_ms.unwrap_or(0) + elapsed_ms);
            self.failures = if self.well_ms >= Some(HEALTHY_MS) { 0 } else { self.failures };
        } else if self.nodes.iter().all(has_failed) && self.well_ms.take().is_some() {
            self.failures += 1;
        }
    }

    /// Moves the weight towards `target`, and returns it.
    fn weigh(&mut self, target: usize, has_candidate: bool) -> usize {
        let weight = match self.weight {
            None if !has_candidate => return 0,
            None => target,
            Some(_) if !has_candidate => 0,
            Some(0) if target == 0 => 0,
            Some(0) => 1,
            Some(weight) if weight > target && self.weight_age_ms >= FALL_PAUSE_MS => target,
            Some(weight) if weight < target && self.weight_age_ms >= HEALTHY_MS => weight + 1,
            Some(weight) => weight,
        };
        if self.weight.replace(weight) != Some(weight) {
            self.weight_age_ms = 0;
        }
        weight
    }

    /// Lists `weight` of the `candidates`: those listed already, then those with the least load.
    fn choose(&mut self, view: &ClusterView, mut candidates: Vec<u64>, weight: usize, addresses_max: usize) {
        candidates.sort_by_key(|id| (!self.nodes[id].is_listed, view.nodes[id].load_percent));
        let mut chosen = Vec::new();
        let mut addresses = BTreeSet::new();
        for id in candidates.into_iter().take(weight) {
            addresses.extend(self.nodes[&id].identity.addresses.iter().copied());
            if chosen.is_empty() || addresses.len() <= addresses_max {
                chosen.push(id);
            }
        }
        self.nodes.iter_mut().for_each(|(id, node)| node.is_listed = chosen.contains(id));
    }
}

impl Listing {
    /// Returns the listed addresses.
    pub(super) fn addresses(&self) -> BTreeSet<IpAddr> {
        self.clusters.values().flat_map(ClusterListing::listed).map(|address| address.ip()).collect()
    }

    /// Returns the keys for TLSA records: none if a node offers no TLS, because senders would refuse it.
    pub(super) fn keys(&self) -> BTreeSet<String> {
        let has_all = self.identities().all(|it| !it.keys.is_empty());
        self.keys.keys().filter(|_| has_all).cloned().collect()
    }

    /// True if no resolver can have TLSA records that lack `key`.
    pub(super) fn is_known(&self, key: &str) -> bool {
        self.keys().is_empty() || self.keys.get(key) == Some(&0)
    }

    fn identities(&self) -> impl Iterator<Item = &Identity> {
        let nodes = self.clusters.values().flat_map(|cluster| cluster.nodes.values());
        nodes.map(|node| &node.identity).filter(|it| !it.addresses.is_empty())
    }

    /// Makes the next choice.
    pub(super) fn step(&mut self, step: &Step<'_>) {
        self.serial += step.witnesses;
        self.clusters.retain(|number, _| step.clusters.contains_key(number));
        for (number, view) in step.clusters {
            self.clusters.entry(*number).or_default().follow(view, step.elapsed_ms);
        }
        self.follow_keys(step);
        self.amnesty_ms = self.amnesty_ms.saturating_sub(step.elapsed_ms);
        let mut candidates = self.candidates(step, step.elapsed_ms);
        if candidates.values().all(Vec::is_empty) {
            self.amnesty_ms = HEALTHY_MS;
            let nodes = self.clusters.values_mut().flat_map(|cluster| cluster.nodes.values_mut());
            nodes.for_each(|node| node.is_pardoned = true);
            candidates = self.candidates(step, 0);
        }
        if candidates.values().all(Vec::is_empty) {
            return;
        }
        let has_room = |number: &ClusterNumber| {
            !candidates[number].is_empty() && step.clusters[number].load_percent() < LOW_PERCENT
        };
        let is_room_left = candidates.keys().any(has_room);
        let all = &candidates;
        for (number, cluster) in &mut self.clusters {
            let view = &step.clusters[number];
            let candidates = &all[number];
            let is_beside = |it: &&ClusterNumber| {
                *it != number
                    && !view.datacenter.is_empty()
                    && step.clusters[it].datacenter == view.datacenter
            };
            let beside = Vec::from_iter(all.keys().filter(is_beside).filter(|it| !all[it].is_empty()));
            let addresses_max = ADDRESSES_MAX / (1 + beside.len());
            let most = addresses_max.clamp(1, WEIGHT_MAX);
            let target = match view.load_percent() {
                load if load < LOW_PERCENT || !is_room_left => most,
                ..=HIGH_PERCENT => (most - 1).max(1),
                _ => usize::from(!beside.into_iter().any(has_room)),
            };
            let weight = cluster.weigh(target, !candidates.is_empty());
            cluster.choose(view, candidates.clone(), weight.min(most), addresses_max);
        }
    }

    fn follow_keys(&mut self, step: &Step<'_>) {
        let keys = self.identities().flat_map(|it| it.keys.iter().chain(&it.next_keys));
        let left_ms = |key: &String| match self.keys.get(key) {
            Some(ms) if step.published_keys.contains(key) => ms.saturating_sub(step.elapsed_ms),
            Some(0) => 0,
            _ => step.key_lead_ms,
        };
        self.keys = keys.map(|key| (key.clone(), left_ms(key))).collect();
    }

    /// Advances the nodes' timers, and returns those that qualify in each cluster.
    fn candidates(&mut self, step: &Step<'_>, elapsed_ms: u64) -> BTreeMap<ClusterNumber, Vec<u64>> {
        let is_amnesty = self.amnesty_ms > 0;
        let mut all = BTreeMap::new();
        // Before the first key has reached the resolvers, they can miss none.
        let is_key_needed = !is_amnesty && !self.keys().is_empty() && self.keys.values().any(|ms| *ms == 0);
        for (number, cluster) in &mut self.clusters {
            let view = &step.clusters[number];
            let mut candidates = Vec::new();
            if is_amnesty && cluster.weight == Some(0) && cluster.nodes.values().any(|it| it.is_pardoned) {
                cluster.weight = None;
            }
            for (id, node) in cluster.nodes.iter_mut().filter(|_| !view.is_closed) {
                node.probation_ms = if is_amnesty && node.is_pardoned { 0 } else { node.probation_ms };
                let is_known = |key: &String| self.keys.get(key) == Some(&0);
                let has_keys = node.is_listed || !is_key_needed || node.identity.keys.iter().all(is_known);
                let qualifies = node.qualifies(view.nodes[id].health, elapsed_ms);
                node.is_pardoned &= is_amnesty && !(qualifies && view.nodes[id].health == Health::Well);
                if qualifies && has_keys && !node.identity.addresses.is_empty() {
                    candidates.push(*id);
                }
            }
            all.insert(*number, candidates);
        }
        all
    }
}

#[cfg(test)]
mod tests;
