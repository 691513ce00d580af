//! Tells the other clusters of a fleet this cluster's names, addresses and settings, and learns
//! theirs.
//!
//! They feed the guard, loop detection, the list of our addresses, and the warnings of drift.
//!
//! `fleet status` names each setting that should be the same in all clusters and is not, including
//! the key that wraps DKIM keys. Password files are not compared.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use holdfast_base::background::{BackgroundJob, IDLE_PAUSE, Topic};
use holdfast_base::clock;
use holdfast_base::own_hosts::{Identity, cluster_marker};
use holdfast_base::sync::lock;
use holdfast_core::queue::fleet::{ClusterNumber, FleetMember};
use holdfast_fleet::Report;
use holdfast_tenancy::View;
use holdfast_tenancy::egress::{EgressRecord, MemberPoll, member_key};
use serde::{Deserialize, Serialize};

use super::context::Operations;
use super::node_file_facts::drift_between_clusters;

const NOTE: &str = "hosts";
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// A cluster, as one of its nodes knows it.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct HostsNote {
    /// The source addresses and the host name of each member.
    members: MemberPoll,
    /// The members' addresses for peers and operators.
    ports: BTreeSet<String>,
    /// The addresses at which senders reach the reporting node.
    public: BTreeSet<IpAddr>,
    /// The reporting node's common settings.
    settings: String,
    /// True if the reporting node knows no reason why its cluster takes no mail.
    is_accepting: bool,
}

impl HostsNote {
    fn of(report: &Report) -> Option<HostsNote> {
        serde_json::from_slice(report.notes.get(NOTE)?).ok()
    }
}

/// True if the cluster that made `report` says that it takes mail.
pub(crate) fn is_accepting(report: &Report) -> bool {
    HostsNote::of(report).is_some_and(|note| note.is_accepting)
}

/// Adds the host of `HOST:PORT` to `identity`.
fn add_host(identity: &mut Identity, address: &str) {
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host).trim_matches(['[', ']']);
    match host.parse() {
        Ok(address) => identity.addresses.insert(address),
        Err(_) => identity.names.insert(host.into()),
    };
}

impl Operations {
    fn hosts_note(&self) -> HostsNote {
        let known = self.delivery.own_hosts().members();
        let members = self.cluster.members();
        let facts = self.facts.get();
        let member = |id: &u64| {
            let Identity { names, addresses } = known.get(id).cloned().unwrap_or_default();
            (
                *id,
                (
                    addresses.iter().map(IpAddr::to_canonical).collect(),
                    names.into_iter().next().unwrap_or_default(),
                ),
            )
        };
        HostsNote {
            members: members.keys().map(member).collect(),
            ports: members.values().flat_map(|it| [it.address.clone(), it.admin.clone()]).collect(),
            public: facts.config.iter().flat_map(|config| config.fleet.public.iter().copied()).collect(),
            settings: facts.settings.clone(),
            is_accepting: self.readiness.why_not_cluster(None).is_none(),
        }
    }

    /// Returns the other clusters that have joined and were not removed, each with its last note.
    fn other_clusters(&self) -> Vec<(ClusterNumber, FleetMember, HostsNote)> {
        let members: Vec<(ClusterNumber, FleetMember)> = match lock(&self.queue).fleet() {
            Some(fleet) => {
                fleet.others().into_iter().map(|it| (it, fleet.roster.members[&it].clone())).collect()
            }
            None => return Vec::new(),
        };
        let heard = self.fleet().heard();
        let note = |number| HostsNote::of(&heard.get(&number)?.report);
        members
            .into_iter()
            .map(|(number, member)| (number, member, note(number).unwrap_or_default()))
            .collect()
    }

    /// Returns the members of the other clusters, under the keys of an [`EgressRecord`].
    pub fn members_elsewhere(&self) -> MemberPoll {
        let mut all = MemberPoll::new();
        for (number, member, mut note) in self.other_clusters() {
            // A cluster that this node has never heard still has its members.
            if note.members.is_empty() {
                note.members.extend(member.contact.nodes.keys().map(|id| (*id, Default::default())));
            }
            all.extend(note.members.into_iter().map(|(id, it)| (member_key(number, id), it)));
        }
        all
    }

    /// Names each common setting in which this node differs from the other clusters.
    pub fn fleet_drift(&self) -> Vec<String> {
        let own = lock(&self.queue).fleet().map(|fleet| fleet.own_member().name.clone());
        let others = self.other_clusters().into_iter().map(|(_, member, note)| (member.name, note.settings));
        let all = own.map(|name| (name, self.facts.get().settings.clone())).into_iter().chain(others);
        drift_between_clusters(&Vec::from_iter(all))
    }

    /// Exchanges names and addresses with the other clusters, for as long as the node runs.
    pub(crate) async fn watch_other_clusters(self: Arc<Self>, job: BackgroundJob) {
        let weak = Arc::downgrade(&self);
        let note = move |_| {
            weak.upgrade().and_then(|it| serde_json::to_vec(&it.hosts_note()).ok()).unwrap_or_default()
        };
        self.fleet().add_note(NOTE, Box::new(note));
        // A note has only one node's public addresses, so those of earlier notes are kept.
        let mut public = BTreeMap::<ClusterNumber, BTreeSet<IpAddr>>::new();
        let mut watch = job.watch(&[Topic::Fleet], POLL_INTERVAL);
        loop {
            let others = self.other_clusters();
            let mut identity = Identity::default();
            for (number, member, note) in &others {
                let known = public.entry(*number).or_default();
                known.extend(&note.public);
                identity.addresses.extend(known.iter().chain(note.members.values().flat_map(|(own, _)| own)));
                identity.names.extend(note.members.values().map(|(_, name)| name.clone()));
                member.contact.nodes.values().chain(&note.ports).for_each(|it| add_host(&mut identity, it));
            }
            // The record knows a cluster that has been silent since this node's start.
            if !others.is_empty() {
                let record = View::new(&lock(&self.queue), clock::wall()).get(&EgressRecord::key());
                let record = record.ok().flatten().unwrap_or_default();
                identity.addresses.extend(record.members.into_values().flatten());
                identity.names.extend(record.hostnames.into_values());
            }
            identity.names.remove("");
            self.delivery.own_hosts().set_other_clusters(identity);
            let markers = others.iter().map(|(_, member, _)| cluster_marker(&member.cluster_id)).collect();
            *lock(&self.delivery.config().dialer.fleet_markers) = markers;
            let has_heard_all = others.iter().all(|(_, _, note)| !note.members.is_empty());
            watch.rest(if has_heard_all { IDLE_PAUSE } else { POLL_INTERVAL }).await;
        }
    }
}
