//! The status that a node publishes to its peers. The field names are part of the peer protocol.

use std::collections::BTreeMap;
use std::net::IpAddr;

use holdfast_base::background::JobState;
use holdfast_base::cause::plain;
use holdfast_base::config::filter::Scanner;
use holdfast_base::health::{Symptom, Work};
use holdfast_base::output_state::OutputState;
use holdfast_base::tls::certificate::{Certificate, Expiry};
use holdfast_cluster::{ClusterReport, NodeReport};
use holdfast_core::queue::tagged::Tags;
use holdfast_core::text::short_duration;
use holdfast_filter::model::in_use::ModelState;
use holdfast_filter::scanners::Health;
use holdfast_relay::deliver::reach::Reach;
use holdfast_relay::receive::not_accepting::NotAccepting;
use serde::{Deserialize, Serialize};

use super::steering::note::Beacon;

/// The mail-related part of a node's report.
#[derive(Clone, Debug, Default, Serialize, Deserialize, PartialEq, Eq)]
pub struct NodeStatus {
    /// Source addresses of the node's deliveries when it leads, as destinations see them.
    pub egress: Vec<IpAddr>,
    /// The reason why the node refuses MAIL, if it does.
    pub why_not: Option<NotAccepting>,
    /// Progress of the scrubber.
    #[serde(default)]
    pub scrub: Option<Scrub>,
    /// See [`holdfast_base::machine::id`].
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub machine: String,
    /// State of the log's encryption.
    #[serde(default)]
    pub at_rest: Option<AtRest>,
    /// The newest feature level that it knows; see [`holdfast_core::queue::feature_level`].
    #[serde(default)]
    pub level: u8,
    /// The tags of fields that it knows; see [`holdfast_core::queue::tagged`].
    #[serde(default)]
    pub tags: Tags,
    /// True if it knows of an operator's hold on the feature level.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub level_held: bool,
    /// On the leader: the number of held messages, and of the deferred ones among them.
    #[serde(default)]
    pub held: Option<(usize, usize)>,
    /// True if the node is drained or stopping.
    #[serde(default)]
    pub drained: bool,
    /// The certificates in use.
    #[serde(default)]
    pub certificates: Vec<Certificate>,
    /// Its certificate from ACME; `None` if it orders none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub acme: Option<AcmeState>,
    /// Hash of the settings that all nodes should share.
    #[serde(default)]
    pub config_hash: String,
    /// The node's `[smtp] hostname`.
    #[serde(default)]
    pub hostname: String,
    /// The program's version and commit; empty below feature level 11.
    #[serde(default)]
    pub version: String,
    /// The settings in effect that all nodes should share, one `name = value` a line.
    #[serde(default)]
    pub settings: String,
    /// The reloads that failed and have not succeeded since.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub reload_failures: Vec<String>,
    /// The reason why the node cannot sign its own mail, although its settings ask for that.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub why_unsigned: Option<String>,
    /// The reason why it could not sign a customer's mail in the last minutes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub signing_failure: Option<String>,
    /// The reason why receivers cannot verify what it signs for one of the operator's domains.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub why_unverifiable: Option<String>,
    /// The fault of each block list that blocks nobody.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub block_list_problems: Vec<String>,
    /// Settings with which the node runs, but which are surely a mistake.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub risks: Vec<String>,
    /// The host to which the node has moved, while its certificate names only the former one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unnamed_host: Option<String>,
    /// The node's sessions and counters.
    #[serde(default)]
    pub activity: Option<NodeActivity>,
    /// Seconds for which its delivery has made no progress, once there are too many.
    #[serde(default)]
    pub stalled_s: Option<u64>,
    /// True if it has needed name servers within the last hour. The others then try their name servers too.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub looks_up_names: bool,
    /// The name that it has last resolved, with which the others can try an internal name server.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub resolved_name: Option<String>,
    /// Its work that has failed lately.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub symptoms: Vec<Symptom>,
    /// The state of `mail_log`, `diagnostics` and `trace_journal`.
    #[serde(default)]
    pub outputs: BTreeMap<String, OutputState>,
    /// Its background jobs that are overdue, or have failed since its start.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub jobs: BTreeMap<String, JobState>,
    /// The destinations that it reaches, as far as the leader has doubts.
    #[serde(default)]
    pub reach: Reach,
    /// Its end of the link between clusters.
    #[serde(default)]
    pub link: Option<NodeLink>,
    /// On the leader: the ways in which the fleet stops or endangers its mail. On any node also the
    /// problems of `jobs`, so that a version without that field shows them too.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub fleet_problems: Vec<String>,
    /// What it knows of a fork of the history, until an operator has acknowledged that.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub forks: Vec<String>,
    /// The datacenters whose changes of settings it may lack.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub awaited: Vec<String>,
    /// Its part in steering.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub steering: Option<Box<Beacon>>,
    /// The filter; `None` while no domain is filtered and nothing is quarantined.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub filter: Option<FilterStatus>,
    /// The filter's learned model.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub model: Option<ModelState>,
}

/// The state of a node's certificate from ACME.
#[derive(Clone, Debug, Default, Serialize, Deserialize, PartialEq, Eq)]
#[serde(default)]
pub struct AcmeState {
    /// True if the node serves none that has all its names.
    pub is_missing: bool,
    /// The reason why the last try brought no certificate, while one is due.
    pub failure: Option<String>,
}

impl AcmeState {
    /// Words the lack of a certificate.
    pub fn problem(&self) -> Option<String> {
        let why = self.failure.as_deref().unwrap_or("it is being ordered");
        self.is_missing.then(|| format!("it has no certificate from ACME yet: {why}"))
    }

    /// Words a failed renewal.
    pub fn warning(&self) -> Option<String> {
        let why = self.failure.as_ref().filter(|_| !self.is_missing)?;
        Some(format!("its certificate from ACME was not renewed: {why}"))
    }
}

/// A node's scanners, and the quarantine as it has it.
#[derive(Clone, Debug, Default, Serialize, Deserialize, PartialEq, Eq)]
#[serde(default)]
pub struct FilterStatus {
    /// The scanners that filtered domains need.
    pub scanners: BTreeMap<Scanner, Health>,
    /// True while some domain's mail is deferred for want of one of them.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub defers_mail: bool,
    /// The recipients that it has judged since its start, by class.
    pub judged: BTreeMap<String, u64>,
    /// Quarantined recipients, a fleet's included.
    pub quarantined: u64,
    /// The bytes that they count.
    pub quarantine_bytes: u64,
    /// The bound on those bytes, by the setting and by this node's disk.
    pub quarantine_bytes_max: u64,
}

/// A node's `[fleet]` settings in effect, and the state of its link.
#[derive(Clone, Debug, Default, Serialize, Deserialize, PartialEq, Eq)]
#[serde(default)]
pub struct NodeLink {
    /// The address for other clusters; empty if the node does not listen.
    pub address: String,
    /// The region that it declares.
    pub region: String,
    /// The addresses at which senders reach it.
    pub public: Vec<IpAddr>,
    /// The connections that it has refused in the last minute.
    pub refusals: Vec<String>,
}

/// The present sessions of a node, and its counts since its start.
#[derive(Clone, Debug, Default, Serialize, Deserialize, PartialEq, Eq)]
pub struct NodeActivity {
    /// Open SMTP sessions.
    pub sessions: usize,
    /// Accepted messages.
    pub accepted: u64,
    /// Refusals of clients.
    pub refused: u64,
    /// Deferred attempts for a recipient.
    pub deferred: u64,
}

impl NodeStatus {
    /// Decodes the status in a report; `None` if another version wrote another format.
    pub fn of(node: &NodeReport) -> Option<NodeStatus> {
        serde_json::from_slice(&node.status_extension).ok()
    }

    /// Decodes the status of member `id`, if it answered.
    pub fn of_member(report: &ClusterReport, id: u64) -> Option<NodeStatus> {
        NodeStatus::of(report.nodes.get(&id)?.1.as_ref()?)
    }

    /// Returns true if member `id` reports that it is drained or stopping.
    pub fn is_drained(report: &ClusterReport, id: u64) -> bool {
        NodeStatus::of_member(report, id).is_some_and(|status| status.drained)
    }

    /// Decodes the statuses of the members other than `id` that answered.
    pub fn of_others(report: &ClusterReport, id: u64) -> Vec<NodeStatus> {
        report
            .nodes
            .keys()
            .filter(|it| **it != id)
            .filter_map(|it| NodeStatus::of_member(report, *it))
            .collect()
    }

    pub(super) fn is_set(&self, name: &str) -> bool {
        self.settings.lines().any(|line| line.strip_suffix(" = set") == Some(name))
    }

    pub(super) fn why_no_panel(&self) -> Option<String> {
        let mut choices = ["[panel] tls_cert", "[smtp] tls_cert", "[admin] cert"].into_iter();
        let served = choices.find_map(|name| self.certificates.iter().find(|it| it.setting == name))?;
        (self.is_set("panel.listen") && served.expiry() == Expiry::Expired)
            .then(|| "the certificate of its panel has expired".into())
    }

    /// Words the leader's detours, one line for each other datacenter.
    pub(super) fn detours_in_words(&self) -> Vec<String> {
        let mut by_exit = BTreeMap::<_, Vec<&str>>::new();
        self.reach.detours.iter().for_each(|(domain, exit)| by_exit.entry(exit).or_default().push(domain));
        let line = |(exit, domains): (_, Vec<&str>)| {
            let more =
                if domains.len() > 1 { format!(" and {} more", domains.len() - 1) } else { String::new() };
            format!("mail for {0}{more} leaves through {exit}; see `holdfast route check {0}`", domains[0])
        };
        by_exit.into_iter().map(line).collect()
    }

    /// True if `work` fails now, or has not recovered yet.
    pub fn has_symptom(&self, work: Work) -> bool {
        self.symptoms.iter().any(|it| it.work == work)
    }

    /// Words the faults that the node's parts report themselves. [`super::problems`] has the whole list.
    pub(super) fn problems(&self) -> Vec<String> {
        let stalled =
            self.stalled_s.map(|seconds| format!("it has made no progress for {}", short_duration(seconds)));
        let outputs = self.outputs.iter().filter_map(|(name, state)| {
            let name = if name == "diagnostics" { "standard error".into() } else { name.replace('_', " ") };
            Some(format!("its {name} {}", state.problem.as_ref()?))
        });
        let unsigned = self.why_unsigned.iter().map(|why| format!("its own mail leaves unsigned: {why}"));
        let unsigned = unsigned.chain(
            self.signing_failure.iter().map(|why| format!("it defers mail that it cannot sign: {why}")),
        );
        let unverifiable =
            self.why_unverifiable.iter().map(|why| format!("receivers cannot verify its signatures: {why}"));
        let others = self.forks.iter().chain(&self.reload_failures).chain(&self.fleet_problems).cloned();
        let others = others.chain(unsigned).chain(unverifiable).chain(self.block_list_problems.clone());
        let scanners = self
            .filter
            .iter()
            .flat_map(|it| &it.scanners)
            .filter_map(|(scanner, health)| health.problem(*scanner));
        let model = self.model.iter().flat_map(|it| &it.why_missing).map(|why| {
            format!("it lacks the learned model, because {why}; run `holdfast filter learn` or `holdfast filter forget`")
        });
        stalled
            .into_iter()
            .chain(model)
            .chain(outputs)
            .chain(scanners)
            .chain(others)
            .chain(self.why_no_panel())
            .chain(self.acme.as_ref().and_then(AcmeState::problem))
            .map(plain)
            .collect()
    }

    /// Encodes the status for the node's report.
    pub fn encode(&self) -> Vec<u8> {
        serde_json::to_vec(self).unwrap_or_default()
    }
}

/// The encryption of a node's log; see `[storage] key_file`.
#[derive(Clone, Debug, Default, Serialize, Deserialize, PartialEq, Eq)]
pub struct AtRest {
    /// Id of the active key, if there is one.
    pub key: Option<String>,
    /// Bytes of segments that hold data not encrypted with the active key.
    pub other_key_bytes: u64,
}

/// Progress of a node's search for damaged data; see `[storage] scrub_rate`.
#[derive(Clone, Debug, Default, Serialize, Deserialize, PartialEq, Eq)]
pub struct Scrub {
    /// Complete passes since the node started.
    pub passes: u64,
    /// Percentage done of the current pass.
    pub percent: u64,
    /// Bytes read since the node started.
    pub bytes: u64,
    /// Damaged places found since the node started.
    pub damaged: u64,
    /// Bodies that are still to be fetched from other nodes.
    pub to_mend: u64,
    /// Duration of the last complete pass.
    pub last_pass_s: Option<u64>,
}
