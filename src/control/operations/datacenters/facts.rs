//! Pure. The facts that a cluster tells its fleet about its nodes.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use holdfast_base::health::Work;
use holdfast_core::queue::tagged::Tags;
use serde::{Deserialize, Serialize};

use crate::operations::capability::{Capability, lost_by_all};
use crate::operations::node_status::NodeStatus;
use crate::operations::problems;

/// The name of the note that carries [`ClusterFacts`] in a leader's report.
pub(super) const NOTE: &str = "cluster";
/// The name of the note with the reporting node's id and bad jobs. It is made on demand, because
/// the job that gathers the facts may be among them.
pub(super) const JOBS_NOTE: &str = "jobs";

/// The sum of a cluster's nodes. The field names are part of the link's protocol.
#[derive(Clone, Debug, Default, Serialize, Deserialize, PartialEq, Eq)]
#[serde(default)]
pub struct ClusterFacts {
    /// The newest feature level that all nodes know; 0 while one is unreachable.
    pub level: u8,
    /// The tags that all nodes know.
    pub tags: Tags,
    /// True if one of them knows of a hold on the feature level.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub level_held: bool,
    /// The versions that the nodes run.
    pub versions: BTreeSet<String>,
    /// The nodes that do not answer.
    pub unreachable: Vec<u64>,
    /// The link's address of each node that answers; empty if it does not listen.
    pub addresses: Vec<(u64, String)>,
    /// The datacenter that the leader's node file names.
    pub datacenter: String,
    /// The regions that the nodes declare, in lower case.
    pub regions: BTreeSet<String>,
    /// The addresses from which the nodes deliver.
    pub egress: BTreeSet<IpAddr>,
    /// The addresses at which senders reach the nodes.
    pub public: BTreeSet<IpAddr>,
    /// The connections that the nodes have refused in the last minute.
    pub refusals: BTreeSet<String>,
    /// The cluster's own messages that are only in quarantine.
    pub quarantined: u64,
    /// The problems of background jobs, each with its node.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub bad_jobs: Vec<(u64, String)>,
    /// The other problems of the nodes, each with the nodes that have it.
    pub problems: BTreeMap<String, Vec<u64>>,
    /// The clusters whose changes of settings may be missing, each with the nodes that wait for it.
    pub awaited: BTreeMap<String, Vec<u64>>,
    /// The capabilities that all nodes have lost.
    pub unable: Vec<Capability>,
    /// True if lookups fail on every node that could lead.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub lacks_name_servers: bool,
    /// True if lookups are known to work on one of them. A cluster that needs none has neither flag.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub has_name_servers: bool,
    /// The leader's detours, in words.
    pub detours: Vec<String>,
}

impl ClusterFacts {
    /// Sums up the members' statuses. An unreachable member has none.
    pub(super) fn of(members: Vec<(u64, Option<NodeStatus>)>) -> ClusterFacts {
        let all = || members.iter().map(|(_, status)| status.clone().unwrap_or_default());
        let mut facts = ClusterFacts {
            level: all().map(|status| status.level).min().unwrap_or(0),
            tags: all().map(|status| status.tags).reduce(|a, b| &a & &b).unwrap_or_default(),
            level_held: all().any(|status| status.level_held),
            ..ClusterFacts::default()
        };
        facts.add_health(&members);
        for (id, status) in members {
            let Some(NodeStatus { version, egress, link, jobs, .. }) = status else {
                facts.unreachable.push(id);
                continue;
            };
            let link = link.unwrap_or_default();
            facts.versions.insert(version);
            facts.addresses.push((id, link.address));
            facts.regions.insert(link.region.to_ascii_lowercase());
            facts.egress.extend(egress);
            facts.public.extend(link.public);
            facts.refusals.extend(link.refusals);
            facts.bad_jobs.extend(jobs.iter().filter_map(|(name, state)| Some((id, state.problem(name)?))));
        }
        facts
    }

    fn add_health(&mut self, members: &[(u64, Option<NodeStatus>)]) {
        let mut members = members.to_vec();
        for status in members.iter_mut().filter_map(|(_, status)| status.as_mut()) {
            // The fleet's status has its own words for these, and one stranded domain is enough.
            status.fleet_problems.clear();
            status.reach.stranded.truncate(1);
            status.why_not.take_if(|why| why.is_on_purpose());
        }
        for problem in problems::list(&members) {
            self.problems.entry(problem.text).or_default().push(problem.node);
        }
        let answering =
            Vec::from_iter(members.iter().filter_map(|(id, status)| Some((*id, status.as_ref()?))));
        for (id, status) in &answering {
            status.awaited.iter().for_each(|name| self.awaited.entry(name.clone()).or_default().push(*id));
            self.detours.extend(status.detours_in_words());
        }
        let statuses = Vec::from_iter(answering.iter().map(|(_, status)| *status));
        self.unable = lost_by_all(&statuses);
        // A drained node counts, because it leads if only it has name servers.
        self.has_name_servers = statuses.iter().any(|it| it.looks_up_names && !it.has_symptom(Work::Lookup));
        self.lacks_name_servers = statuses.iter().all(|it| it.has_symptom(Work::Lookup));
    }

    /// Words the problems of the cluster `name`, whose report has these `notes`.
    ///
    /// It leaves out the wait for the clusters in `named`, which the fleet's status has once for all.
    pub(super) fn all_problems(
        &self,
        name: &str,
        notes: &BTreeMap<String, Vec<u8>>,
        named: &[String],
    ) -> Vec<String> {
        let waits = self.awaited.iter().filter(|(other, _)| !named.contains(other)).map(|(other, ids)| {
            (format!("it may lack changes of {other}, so it answers unknown recipients with 451"), ids)
        });
        let lost = self.unable.iter().map(|it| format!("{name} cannot {}", it.words()));
        let problems = self.problems.iter().map(|(problem, ids)| (problem.clone(), ids));
        let of_nodes = problems.chain(waits).map(|(problem, ids)| {
            let noun = if ids.len() > 1 { "each of the nodes" } else { "node" };
            format!(
                "{noun} {} of {name}: {problem}",
                Vec::from_iter(ids.iter().map(u64::to_string)).join(", ")
            )
        });
        lost.chain(of_nodes).chain(self.job_problems(name, notes)).collect()
    }

    /// Lists the addresses from which the nodes deliver.
    pub(crate) fn egress_in_words(&self) -> String {
        if self.egress.is_empty() {
            "unknown addresses".into()
        } else {
            Vec::from_iter(self.egress.iter().map(IpAddr::to_string)).join(", ")
        }
    }

    /// Reads the facts in a report's notes. A leader has them, and a follower if a node has a problem.
    pub fn in_notes(notes: &BTreeMap<String, Vec<u8>>) -> Option<ClusterFacts> {
        serde_json::from_slice(notes.get(NOTE)?).ok()
    }

    /// Words the problems of background jobs in the cluster `name`, whose report has these `notes`.
    fn job_problems(&self, name: &str, notes: &BTreeMap<String, Vec<u8>>) -> Vec<String> {
        let mut all = self.bad_jobs.clone();
        let own = notes.get(JOBS_NOTE).and_then(|it| serde_json::from_slice::<(u64, Vec<String>)>(it).ok());
        if let Some((id, problems)) = own {
            all.retain(|(node, _)| *node != id);
            all.extend(problems.into_iter().map(|problem| (id, problem)));
        }
        all.iter().map(|(id, problem)| format!("node {id} of {name}: {problem}")).collect()
    }

    /// Returns the region of the nodes, unless they differ.
    pub(super) fn region(&self) -> Option<&String> {
        self.regions.first().filter(|_| self.regions.len() == 1)
    }

    /// Lists the faults of the node files of the cluster `name`, in a fleet of `region`.
    pub(super) fn faults(&self, name: &str, region: &str) -> Vec<String> {
        let deaf = self.addresses.iter().filter(|(_, address)| address.is_empty());
        let deaf = deaf.map(|(id, _)| {
            format!("node {id} of {name} has no [fleet] listen; add it to the configuration file, and reload the node")
        });
        let in_words = |region: &str| match region {
            "" => "no region".into(),
            region => format!("the region {region}"),
        };
        let foreign = self.regions.iter().filter(|own| *own != region).map(|own| {
            let own = in_words(own);
let region = in_words(region);
            format!("{name} declares {own}, but the fleet has {region}, and stores no mail elsewhere; see [fleet] region")
        });
        deaf.chain(foreign).collect()
    }
}

#[test]
fn a_bad_job_of_any_node_reaches_the_fleet() {
    let status = |json| Some(serde_json::from_str::<NodeStatus>(json).unwrap());
    let failing = status(r#"{"egress": [], "jobs": {"a": {"failing": true}, "b": {"panics": 1}}}"#);
    let facts = ClusterFacts::of(vec![(1, status(r#"{"egress": []}"#)), (2, failing), (3, None)]);
    let follower = "node 2 of la: its background job a keeps failing";
    assert_eq!(facts.job_problems("la", &BTreeMap::new()), [follower]);
    let notes = [(JOBS_NOTE.into(), br#"[1, ["late"]]"#.to_vec())].into();
    assert_eq!(facts.job_problems("la", &notes), [follower, "node 1 of la: late"]);
}

#[test]
fn an_expired_certificate_of_any_node_reaches_the_fleet() {
    let json = r#"{"egress": [], "certificates": [{"setting": "[smtp] tls_cert", "path": "", "expires_unix_s": 0}]}"#;
    let facts = ClusterFacts::of(vec![(2, serde_json::from_str(json).ok())]);
    let problem = "node 2 of la: its certificate [smtp] tls_cert has expired";
    assert_eq!(facts.all_problems("la", &BTreeMap::new(), &[]), [problem]);
}

#[test]
fn the_doubt_of_a_follower_reaches_the_fleet() {
    let facts =
        ClusterFacts::of(vec![(3, serde_json::from_str(r#"{"egress": [], "awaited": ["ny"]}"#).ok())]);
    let problem = "node 3 of la: it may lack changes of ny, so it answers unknown recipients with 451";
    assert_eq!(facts.all_problems("la", &BTreeMap::new(), &[]), [problem]);
    assert!(facts.all_problems("la", &BTreeMap::new(), &["ny".into()]).is_empty());
}

#[test]
fn a_cluster_whose_drained_node_has_name_servers_lacks_none() {
    let why = String::new();
    let symptom = holdfast_base::health::Symptom {
        work: Work::Lookup,
        peer: None,
        why,
        is_current: true,
        is_lasting: true,
    };
    let sick = NodeStatus { symptoms: vec![symptom], ..NodeStatus::default() };
    let drained = NodeStatus { drained: true, looks_up_names: true, ..NodeStatus::default() };
    let mut facts = ClusterFacts::default();
    facts.add_health(&[(1, Some(sick.clone())), (2, Some(sick)), (3, Some(drained))]);
    assert!(facts.has_name_servers && !facts.lacks_name_servers);
}
