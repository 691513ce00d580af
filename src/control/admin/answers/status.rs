//! Pure. The answer to `status`.

use std::collections::BTreeMap;
use std::net::IpAddr;

use holdfast_base::background::JobState;
use holdfast_base::output_state::OutputState;
use holdfast_base::tls::certificate::Certificate;
use holdfast_core::queue::ledger::Ledger;
use holdfast_core::queue::tagged::Tags;
use holdfast_relay::deliver::reach::Stranded;
use serde::{Deserialize, Serialize};

use super::pause::Pause;
use super::shape::WaitingDomain;
use crate::operations::capability::{Capability, Inabilities};
use crate::operations::capacity::Capacity;
use crate::operations::cluster_status::{ClusterStatus, MemberStatus};
use crate::operations::fleet_health::FleetHealth;
use crate::operations::node_status::{AtRest, FilterStatus, NodeActivity, Scrub};
use crate::operations::problems::is_catching_up;

/// The role of a member that sent no report.
const UNREACHABLE: &str = "unreachable";

/// The cluster as the answering node sees it.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Status {
    /// The cluster's id.
    pub cluster: String,
    /// The answering node's version, without its commit.
    pub version: String,
    /// Hash of the answering node's shared settings.
    pub config_hash: String,
    /// True if the node knows no leader with a quorum, or may lack acknowledged mail.
    pub stale: bool,
    /// The leader, if one is known.
    pub leader: Option<u64>,
    /// The Raft term.
    pub term: u64,
    /// True if the cluster takes mail.
    pub accepting: bool,
    /// The reason why it takes none.
    pub why_not: Option<String>,
    /// True if the cluster has never had a route, and so defers all clients that may not relay.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub no_route: bool,
    /// True if no node serves the panel.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub no_panel: bool,
    /// The cluster's feature level; 0 from a node that knows no levels.
    #[serde(default)]
    pub feature_level: u8,
    /// True between `upgrade hold` and `upgrade finish`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub level_held: bool,
    /// The members, ordered by id.
    pub nodes: Vec<Node>,
    /// Faults that an operator must mend. Each fails `status --check`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub problems: Vec<String>,
    /// The domains that only other nodes than the leader reach.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub stranded: Vec<Stranded>,
    /// Expiring certificates, inconsistent node files, and mail that mostly bounces.
    pub warnings: Vec<String>,
    /// The running pauses.
    #[serde(default)]
    pub pauses: Vec<Pause>,
    /// The queue.
    pub queue: QueueSize,
    /// The bounds that the customers share; absent from an earlier version.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub capacity: Vec<Capacity>,
    /// The cluster's place in its fleet; absent outside one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub fleet: Option<FleetHealth>,
}

/// The queue in a [`Status`].
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct QueueSize {
    /// Waiting messages.
    pub messages: usize,
    /// Their bytes.
    pub bytes: u64,
    /// Messages that were tried and put off, and are not held.
    pub deferred: usize,
    /// Messages with a held recipient; `None` if counting took too long.
    pub held: Option<usize>,
    /// Age of the oldest message.
    pub oldest_age_s: u64,
    /// Messages that are not yet spilled to the index.
    #[serde(default)]
    pub young: usize,
    /// The largest domains whose mail does not flow.
    #[serde(default)]
    pub worst: Vec<WaitingDomain>,
    /// The cluster's counts of messages; `None` below their feature level.
    pub totals: Option<Ledger>,
}

/// A member in a [`Status`]. An optional field is `None` if the member did not report it.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Node {
    /// The member's id.
    pub id: u64,
    /// Its role in Raft, or `unreachable`.
    pub role: String,
    /// True if it knows a leader, is not recovering, and makes progress, and none of its work fails.
    pub healthy: bool,
    /// Its work that keeps failing, in words. It is among the cluster's problems.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub failing: Vec<String>,
    /// True if it takes mail.
    pub accepting: bool,
    /// The reason why it takes none, if one is known.
    pub why_not: Option<String>,
    /// The capabilities that it lacks, each with the reason.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub unable: Inabilities,
    /// Its version and commit.
    pub version: Option<String>,
    /// The newest feature level that it knows.
    pub feature_level: Option<u8>,
    /// The tags of settings and other fields that it knows; absent below level 13.
    #[serde(default, skip_serializing_if = "Tags::is_empty")]
    pub tags: Tags,
    /// Its sessions and counters.
    pub activity: Option<NodeActivity>,
    /// The state of its mail log, diagnostics and trace journal.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub outputs: BTreeMap<String, OutputState>,
    /// Its background jobs that are overdue, or have failed since its start.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub jobs: BTreeMap<String, JobState>,
    /// True if it is drained or stopping.
    pub drained: Option<bool>,
    /// The addresses from which it delivers.
    pub egress: Option<Vec<IpAddr>>,
    /// The certificates in use.
    pub certificates: Option<Vec<Certificate>>,
    /// Progress of its scrubber.
    pub scrub: Option<Scrub>,
    /// Its scanners and the quarantine, if the filter is in use.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub filter: Option<FilterStatus>,
    /// State of its log's encryption.
    pub at_rest: Option<AtRest>,
    /// Address of its peer port; `None` only from an early version.
    pub address: Option<String>,
    /// Address of its admin port; `None` only from an early version.
    pub admin: Option<String>,
    /// Its labels.
    pub placement: Labels,
    /// Last index of its log.
    pub last_index: Option<u64>,
    /// Last index that it applied.
    pub applied_index: Option<u64>,
    /// Last index that it has synced. Only the leader knows it.
    pub matched_index: Option<u64>,
    /// Last index that it no longer keeps.
    pub floor_index: Option<u64>,
    /// Free bytes on its disk.
    pub disk_free_bytes: Option<u64>,
    /// Bytes of all segments.
    pub held_bytes: Option<u64>,
    /// Bytes of closed segments.
    pub sealed_bytes: Option<u64>,
    /// Live bytes in closed segments.
    pub sealed_live_bytes: Option<u64>,
    /// Bytes of live bodies.
    pub live_body_bytes: Option<u64>,
    /// Bodies that wait to be overwritten.
    pub erase_backlog: Option<u64>,
    /// State of its index on disk.
    pub index: Option<String>,
}

/// A member's placement.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Labels {
    /// Label of its datacenter.
    pub datacenter: String,
    /// Label of its power feed.
    pub power: String,
    /// Label of its network.
    pub network: String,
}

impl Status {
    /// True if a leader with a current view takes mail, and nothing is wrong with any node.
    pub fn is_good(&self) -> bool {
        let is_current = self.leader.is_some() && !self.stale;
        is_current && self.accepting && self.problems.is_empty() && self.nodes.iter().all(|node| node.healthy)
    }

    /// Marks a follower's status as second-hand, because the leader that it names does not answer.
    #[must_use]
    pub fn with_silent_leader(mut self) -> Status {
        for leader in self.nodes.iter_mut().filter(|node| Some(node.id) == self.leader) {
            leader.healthy = false;
            self.problems.insert(0, format!("node {} leads, but does not answer", leader.id));
        }
        Status { stale: true, ..self }
    }

    /// Returns the member `id`.
    pub fn node(&self, id: u64) -> Option<&Node> {
        self.nodes.iter().find(|node| node.id == id)
    }

    /// Returns the highest last index of any member's log.
    pub fn newest_index(&self) -> u64 {
        self.nodes.iter().filter_map(|node| node.last_index).max().unwrap_or(0)
    }

    /// Returns why no node but `ready_to_stop` should be stopped now, for an upgrade or a drill.
    ///
    /// It reads the members' parts of the list of problems, as any version reports them. A lag counts
    /// at once, because a node that has just started has had no time to show a lasting symptom.
    /// The Ansible role looks for the words `node N cannot`.
    pub fn why_no_stop(&self, ready_to_stop: Option<u64>) -> Option<String> {
        let newest = self.newest_index();
        self.nodes.iter().filter(|node| Some(node.id) != ready_to_stop).find_map(|node| {
            let why = match node.why_not.as_deref() {
                Some(why) => why,
                None if !node.healthy => node.failing.first().map_or("not healthy", String::as_str),
                None if is_catching_up(node.last_index.unwrap_or(0), newest) => "still catching up",
                None => {
                    // `why_not` has covered accepting.
                    let (lost, why) = node.unable.iter().find(|(it, _)| **it != Capability::Accept)?;
                    return Some(format!("node {} cannot {}: {why}", node.id, lost.words()));
                }
            };
            Some(format!("node {}: {why}", node.id))
        })
    }
}

impl Node {
    /// Returns true if the member sent no report.
    pub fn is_unreachable(&self) -> bool {
        self.role == UNREACHABLE
    }

    /// Returns true if the member reports that it is drained or stopping.
    pub fn is_drained(&self) -> bool {
        self.drained == Some(true)
    }
}

impl From<&ClusterStatus> for Status {
    fn from(status: &ClusterStatus) -> Status {
        let queue = &status.queue;
        Status {
            cluster: status.cluster_id.clone(),
            version: env!("CARGO_PKG_VERSION").into(),
            config_hash: status.config_hash.clone(),
            stale: status.is_stale,
            leader: status.leader,
            term: status.term,
            accepting: status.why_not.is_none(),
            why_not: status.why_not.clone().map(String::from),
            no_route: status.is_blank && !status.is_stale,
            no_panel: status.lacks_panel,
            feature_level: status.feature_level,
            level_held: status.level_held,
            nodes: status.members.iter().map(Node::from).collect(),
            problems: status.problems.clone(),
            stranded: status.stranded.clone(),
            warnings: status.warnings.clone(),
            pauses: status.pauses.iter().map(|(name, pause)| Pause::new(name, pause)).collect(),
            fleet: status.fleet.clone(),
            capacity: status.capacity.clone(),
            queue: QueueSize {
                messages: queue.totals.messages,
                bytes: queue.totals.bytes,
                deferred: queue.totals.deferred,
                held: queue.held,
                oldest_age_s: queue.oldest_ms / 1000,
                young: queue.young,
                worst: queue.worst.iter().map(WaitingDomain::from).collect(),
                totals: queue.ledger,
            },
        }
    }
}

impl From<&MemberStatus> for Node {
    fn from(node: &MemberStatus) -> Node {
        let report = node.report.as_ref();
        let status = node.status.as_ref();
        let failing = node.failing.clone();
        Node {
            id: node.id,
            role: report.map_or(UNREACHABLE, |report| &report.role).into(),
            healthy: node.is_healthy && failing.is_empty() && status.is_none_or(|it| it.stalled_s.is_none()),
            failing,
            accepting: node.is_accepting(),
            unable: status.map(|status| status.inabilities()).unwrap_or_default(),
            why_not: node.why_not.clone().map(String::from),
            version: status.map(|status| status.version.clone()).filter(|version| !version.is_empty()),
            feature_level: status.map(|status| status.level),
            tags: status.map(|status| status.tags.clone()).unwrap_or_default(),
            activity: status.and_then(|status| status.activity.clone()),
            outputs: status.map(|status| status.outputs.clone()).unwrap_or_default(),
            jobs: status.map(|status| status.jobs.clone()).unwrap_or_default(),
            drained: status.map(|status| status.drained),
            egress: status.map(|status| status.egress.clone()),
            certificates: status.map(|status| status.certificates.clone()),
            scrub: status.and_then(|status| status.scrub.clone()),
            filter: status.and_then(|status| status.filter.clone()),
            at_rest: status.and_then(|status| status.at_rest.clone()),
            address: Some(node.member.address.clone()),
            admin: Some(node.member.admin.clone()),
            placement: Labels::from(&node.member),
            last_index: report.and_then(|report| report.last_index),
            applied_index: report.and_then(|report| report.applied_index),
            matched_index: node.matched_index,
            floor_index: report.and_then(|report| report.floor_index),
            disk_free_bytes: report.map(|report| report.disk_free_bytes),
            held_bytes: report.map(|report| report.held_bytes),
            sealed_bytes: report.map(|report| report.sealed_bytes),
            sealed_live_bytes: report.map(|report| report.sealed_live_bytes),
            live_body_bytes: report.map(|report| report.live_body_bytes),
            erase_backlog: report.map(|report| report.erase_backlog),
            index: report.map(|report| report.index.clone()),
        }
    }
}

impl From<&holdfast_cluster::Member> for Labels {
    fn from(member: &holdfast_cluster::Member) -> Labels {
        let labels = &member.placement;
        Labels {
            datacenter: labels.datacenter.clone(),
            power: labels.power.clone(),
            network: labels.network.clone(),
        }
    }
}
