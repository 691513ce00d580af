//! The state of nodes and certificates, and the verdict on whether mail flows.
//!
//! The verdict, which the API calls `health`, is one of these:
//!
//! * `flowing`: nothing needs attention.
//! * `degraded`: a node accepts no mail or has a problem; a domain needs attention; a certificate
//!   expires soon; node files differ; a capacity is 80 % used (for marked staff only); the last
//!   drill found a guarantee broken; a datacenter has a fault.
//! * `not_delivering`: the leader makes no progress; or a domain needs attention, and in this hour
//!   and the last no server that still works took mail.
//! * `not_accepting`: no two working nodes differ in power and network, the queue or the disks are
//!   full, or all nodes are drained; in a fleet, no datacenter accepts mail.
//!
//! A domain needs attention if it has a route and its server fails, its mail is held, or its oldest
//! mail has waited 15 minutes. A customer's own server counts only as `Flow::concerns_operators`
//! says. The verdict also warns if at least ten recent recipients bounced,
//! and more than were delivered. Without a quorum the API answers 503, and staff who are logged in
//! still see nodes, certificates and drills.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use holdfast_base::config::filter::Scanner;
use holdfast_base::tls::certificate::Expiry;
use holdfast_cluster::placement::is_placed;
use holdfast_cluster::{ClusterReport, RECOVERING};
use holdfast_relay::deliver::reach::Stranded;
use holdfast_relay::receive::not_accepting::NotAccepting;
use holdfast_tenancy::Timestamp;
use holdfast_tenancy::flow::Flow;
use schemars::JsonSchema;
use serde::Serialize;

use crate::operations::capability::{Capability, lost_by_all};
use crate::operations::cluster_status::{BOUNCES_MIN, MemberStatus};
use crate::operations::drill::inspect::name_nodes;
use crate::operations::drill::record::{DrillRecord, Verdict};
use crate::operations::node_file_facts::differing_settings;
use crate::operations::node_status::NodeStatus;
use crate::operations::problems::Kind;

/// The answer to "does mail flow?".
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Health {
    /// Mail flows, and nothing needs attention.
    Flowing,
    /// Mail flows, but something needs attention.
    Degraded,
    /// Mail is accepted and waits, because the leader is stalled, or no server takes any.
    NotDelivering,
    /// No mail is accepted.
    NotAccepting,
    /// The answering node has no contact with a majority.
    NoQuorum,
}

/// One member of the cluster.
#[derive(Clone, Debug, Serialize, JsonSchema)]
pub struct ClusterNode {
    /// The node's id.
    pub id: u64,
    /// `leader`, `follower`, `learner`, `recovering` or `unreachable`.
    pub role: String,
    /// The reason why it accepts no mail; null if it does.
    pub why_not: Option<String>,
    /// Its host within the cluster.
    pub host: String,
    /// The label of its datacenter.
    pub datacenter: String,
    /// The label of its power feed.
    pub power: String,
    /// The label of its network.
    pub network: String,
    /// The addresses from which it delivers when it leads.
    pub egress: Vec<IpAddr>,
    /// Free disk space. Null for staff who are not marked as US persons.
    pub disk_free_bytes: Option<u64>,
}

/// The certificates that expire on one day.
#[derive(Clone, Debug, Serialize, JsonSchema)]
pub struct CertificateInUse {
    /// The nodes that use them.
    pub nodes: BTreeSet<u64>,
    /// The settings that name them.
    pub settings: BTreeSet<String>,
    /// The first expiry.
    pub expires_at: Timestamp,
    /// Their state.
    pub state: Expiry,
}

/// The members according to one poll.
pub(super) struct Members<'a> {
    report: &'a ClusterReport,
    all: Vec<MemberStatus>,
}

impl<'a> Members<'a> {
    pub(super) fn of(report: &'a ClusterReport) -> Members<'a> {
        Members { report, all: MemberStatus::all(report) }
    }

    /// Describes the nodes. Disk space depends on all customers' mail, so it needs `with_disk`.
    pub(super) fn nodes(
        &self,
        egress: &BTreeMap<u64, BTreeSet<IpAddr>>,
        with_disk: bool,
    ) -> Vec<ClusterNode> {
        let describe = |it: &MemberStatus| ClusterNode {
            id: it.id,
            role: it.report.as_ref().map_or("unreachable".into(), |report| report.role.clone()),
            why_not: why_not(it).map(String::from),
            host: it.member.address.rsplit_once(':').map_or("", |(host, _)| host).into(),
            datacenter: it.member.placement.datacenter.clone(),
            power: it.member.placement.power.clone(),
            network: it.member.placement.network.clone(),
            egress: egress.get(&it.id).into_iter().flatten().copied().collect(),
            disk_free_bytes: it.report.as_ref().filter(|_| with_disk).map(|report| report.disk_free_bytes),
        };
        self.all.iter().map(describe).collect()
    }

    /// Lists the certificates of the nodes that answer, the first to expire first.
    pub(super) fn certificates(&self) -> Vec<CertificateInUse> {
        let mut found = BTreeMap::new();
        for member in &self.all {
            for own in member.status.iter().flat_map(|status| &status.certificates) {
                let expires_at = Timestamp(own.expires_unix_s.max(0) as u64);
                let state = own.expiry();
                let new =
                    CertificateInUse { nodes: BTreeSet::new(), settings: BTreeSet::new(), expires_at, state };
                let certificate = found.entry((expires_at.0 / 86_400, state)).or_insert(new);
                certificate.expires_at = certificate.expires_at.min(expires_at);
                certificate.nodes.insert(member.id);
                certificate.settings.insert(own.setting.clone());
            }
        }
        found.into_values().collect()
    }

    /// True if the healthy voters that `remains` keeps are a majority and a placement.
    fn can_store(&self, remains: &dyn Fn(&MemberStatus) -> bool) -> bool {
        let voters = &self.report.voters;
        let left = || self.all.iter().filter(|it| it.is_healthy && voters.contains(&it.id) && remains(it));
        2 * left().count() > voters.len() && is_placed(left().map(|it| &it.member.placement))
    }

    /// Names each node, shared power feed and shared network whose loss would stop new mail.
    pub(super) fn single_points_of_failure(&self) -> Vec<String> {
        let parts = |it: &MemberStatus| {
            let labels = &it.member.placement;
            [
                format!("node {}", it.id),
                format!("power feed {}", labels.power),
                format!("network {}", labels.network),
            ]
        };
        let mut found = Vec::new();
        for kind in (0..3).filter(|_| self.can_store(&|_| true)) {
            let names: Vec<String> = self.all.iter().map(|it| parts(it)[kind].clone()).collect();
            for name in BTreeSet::from_iter(&names) {
                let is_distinct = kind == 0 || names.iter().filter(|other| *other == name).count() > 1;
                if is_distinct && !self.can_store(&|it| parts(it)[kind] != *name) {
                    found.push(name.clone());
                }
            }
        }
        found
    }

    fn leader_status(&self) -> Option<&NodeStatus> {
        self.all.iter().find(|it| Some(it.id) == self.report.leader)?.status.as_ref()
    }

    /// Names the stranded domains among those in `flow`, which has only what the caller may see.
    fn stranded_findings(&self, flow: &Flow) -> Vec<String> {
        let stranded = self.leader_status().into_iter().flat_map(|status| &status.reach.stranded);
        let visible = stranded.filter(|it| flow.domains.iter().any(|listed| listed.domain == it.domain));
        let finding = |it: &Stranded| {
            let others = name_nodes(&it.reached_by.iter().copied().collect());
            format!("The leader cannot reach the server of {}, but {others} can.", it.domain)
        };
        visible.map(finding).collect()
    }

    /// Returns the reason why a cluster with a leader accepts no mail.
    pub(super) fn refusal(&self) -> Option<NotAccepting> {
        let at_leader = self.leader_status().and_then(|status| status.why_not.clone());
        let is_closed = !self.all.iter().any(MemberStatus::is_accepting);
        at_leader
            .or((!self.can_store(&|_| true)).then_some(NotAccepting::NoPlacement))
            .or(is_closed.then_some(NotAccepting::NoNodeAccepts))
    }

    /// True if some members accept mail, and on each of them one of `scanners` gives no results.
    pub(super) fn all_lack_one_of(&self, scanners: &[Option<Scanner>]) -> bool {
        let lacks = |member: &MemberStatus| {
            let mut known = member.status.iter().flat_map(|it| &it.filter).flat_map(|it| &it.scanners);
            known.any(|(scanner, health)| scanners.contains(&Some(*scanner)) && health.fault().is_some())
        };
        self.all.iter().filter(|it| it.is_accepting()).map(lacks).reduce(|a, b| a && b).unwrap_or(false)
    }

    /// Returns the verdict and its findings, the gravest first. `flow` is `None` without a quorum.
    pub(super) fn judge(
        &self,
        flow: Option<&Flow>,
        last_drill: Option<&DrillRecord>,
    ) -> (Health, Vec<String>) {
        let refusal = self.refusal().filter(|_| flow.is_some());
        let mut findings =
            Vec::from_iter(refusal.as_ref().map(|why| format!("New mail is refused: {}.", explain(why))));
        for member in &self.all {
            findings.extend(match why_not(member) {
                _ if member.report.is_none() => Some(format!("Node {} does not answer.", member.id)),
                _ if flow.is_none() => None,
                why => why.map(|why| format!("Node {} accepts no mail: {why}.", member.id)),
            });
            // The other kinds have findings in the panel's own words.
            let problems =
                member.problems.iter().filter(|it| matches!(it.kind, Kind::Failing(_) | Kind::Other));
            findings.extend(problems.map(|problem| format!("Node {}: {}.", member.id, problem.text)));
        }
        findings.extend(flow.into_iter().flat_map(|flow| self.stranded_findings(flow)));
        findings.extend(flow.and_then(waiting_finding));
        findings.extend(flow.and_then(bouncing_finding));
        for certificate in self.certificates().iter().filter(|it| it.state != Expiry::Valid) {
            let verb = if certificate.state == Expiry::Expired { "expired" } else { "expires" };
            findings.push(format!("A certificate {verb} on {}.", certificate.expires_at));
        }
        let statuses: Vec<_> = self.all.iter().filter_map(|it| Some((it.id, it.status.as_ref()?))).collect();
        for lost in lost_by_all(&Vec::from_iter(statuses.iter().map(|it| it.1))) {
            match lost {
                // The verdict itself names these.
                Capability::Accept | Capability::Deliver => {}
                Capability::Filter | Capability::Sign | Capability::Panel => {
                    findings.insert(0, format!("No node can {}.", lost.words()))
                }
            }
        }
        if differing_settings(&statuses).is_some() {
            findings.push(
                "The configuration files differ in settings that all must share. See `holdfast status`."
                    .into(),
            );
        }
        if let Some(drill) = last_drill.filter(|drill| drill.verdict == Verdict::Broken) {
            findings.push(format!("The last drill, {}, broke a promise.", drill.drill));
        }
        let is_leader_stalled = self.leader_status().is_some_and(|status| status.stalled_s.is_some());
        let health = match flow {
            None => Health::NoQuorum,
            Some(_) if refusal.is_some() => Health::NotAccepting,
            Some(flow) if flow.is_stalled() || is_leader_stalled => Health::NotDelivering,
            Some(_) if findings.is_empty() => Health::Flowing,
            Some(_) => Health::Degraded,
        };
        (health, findings)
    }
}

fn why_not(member: &MemberStatus) -> Option<&str> {
    match &member.why_not {
        _ if member.report.as_ref().is_some_and(|report| report.role == RECOVERING) => {
            Some("it is repairing its log")
        }
        Some(why) => Some(explain(why)),
        None => (!member.is_healthy).then_some("no leader"),
    }
}

fn explain(why: &NotAccepting) -> &str {
    match why {
        NotAccepting::NoPlacement => "no two working nodes differ in both power feed and network",
        NotAccepting::NoNodeAccepts => "every node is out of service",
        NotAccepting::DiskFull => "too little disk space",
        NotAccepting::ClusterFull => "the queue or the disks are full",
        other => other.text(),
    }
}

fn waiting_finding(flow: &Flow) -> Option<String> {
    let troubled = flow
        .domains
        .iter()
        .filter(|it| it.needs_attention && (flow.concerns_operators() || flow.is_stalled()));
    let first = troubled.min_by_key(|it| it.at_fault().is_some())?;
    Some(match flow.domains_needing_attention - 1 {
        0 => format!("Mail waits for {}. {}.", first.domain, first.reason.label()),
        1 => format!("Mail waits for {} and 1 other domain.", first.domain),
        others => format!("Mail waits for {} and {others} other domains.", first.domain),
    })
}

fn bouncing_finding(flow: &Flow) -> Option<String> {
    let bounced = flow.recent(|hour| hour.bounced);
    let delivered = flow.recent(|hour| hour.delivered);
    (bounced >= BOUNCES_MIN && bounced > delivered)
        .then(|| format!("Most mail bounces: {bounced} of the last {} recipients.", bounced + delivered))
}

/// True if two polls in a row, under one leader, find that the cluster accepts no mail.
///
/// A single poll may have met members that were just starting, and would be shown until the next.
pub(super) fn keeps_refusing(earlier: Option<&ClusterReport>, report: &ClusterReport) -> bool {
    let refuses = |it: &ClusterReport| it.leader == report.leader && Members::of(it).refusal().is_some();
    earlier.is_some_and(refuses) && refuses(report)
}

#[cfg(test)]
mod tests {
    use holdfast_base::tls::certificate::Certificate;
    use holdfast_cluster::{Member, NodeReport, Placement};

    use super::*;

    /// Returns a poll of three healthy nodes, after `edit` has changed the leader's status.
    fn poll(edit: fn(&mut NodeStatus)) -> ClusterReport {
        let mut report =
            ClusterReport { leader: Some(1), voters: [1, 2, 3].into(), ..ClusterReport::default() };
        for id in 1..=3_u64 {
            let mut status = NodeStatus { config_hash: "same".into(), ..NodeStatus::default() };
            if id == 1 {
                edit(&mut status);
            }
            let placement =
                Placement { datacenter: "dc".into(), power: id.to_string(), network: id.to_string() };
            let node =
                NodeReport { leader: Some(1), status_extension: status.encode(), ..NodeReport::default() };
            report
                .nodes
                .insert(id, (Member { address: String::new(), admin: String::new(), placement }, Some(node)));
        }
        report
    }

    fn judge(edit: fn(&mut NodeStatus), verdict: Verdict) -> (Health, String) {
        let report = poll(edit);
        let drill =
            DrillRecord { drill: "freeze".into(), title: String::new(), started_at: Timestamp(0), verdict };
        let (health, findings) = Members::of(&report).judge(Some(&Flow::default()), Some(&drill));
        (health, findings.concat())
    }

    #[test]
    fn customers_hear_of_a_refusal_only_from_its_second_poll() {
        let healthy = poll(|_| ());
        let refusing = poll(|status| status.why_not = Some(NotAccepting::CatchingUp));
        let leaderless = ClusterReport { leader: None, ..refusing.clone() };
        let earlier = [None, Some(&healthy), Some(&leaderless), Some(&refusing)];
        assert_eq!(earlier.map(|it| keeps_refusing(it, &refusing)), [false, false, false, true]);
        assert!(!keeps_refusing(Some(&refusing), &healthy));
    }

    #[test]
    fn bounces_are_a_finding_once_they_are_many_and_the_majority() {
        for (bounced, delivered, is_finding) in [(9, 0, false), (10, 9, true), (50, 50, false)] {
            let mut flow = Flow::default();
            let hour = flow.hours.last_mut().unwrap();
            hour.bounced = bounced;
            hour.delivered = delivered;
            assert_eq!(bouncing_finding(&flow).is_some(), is_finding, "{bounced} to {delivered}");
        }
    }

    #[test]
    fn each_trouble_shows_in_the_verdict() {
        let expire = |status: &mut NodeStatus| {
            let (setting, path) = Default::default();
            status.certificates.push(Certificate {
                setting,
                path,
                expires_unix_s: 0,
                starts_unix_s: None,
                renews_unix_s: None,
            });
        };
        let fill = |status: &mut NodeStatus| status.why_not = Some(NotAccepting::ClusterFull);
        for ((health, findings), expected, text) in [
            (judge(|_| {}, Verdict::Unchecked), Health::Flowing, ""),
            (judge(|_| {}, Verdict::Broken), Health::Degraded, "freeze, broke a promise"),
            (judge(expire, Verdict::Kept), Health::Degraded, "A certificate expired on 1970"),
            (
                judge(|it| it.drained = true, Verdict::Kept),
                Health::Degraded,
                "Node 1 accepts no mail: drained",
            ),
            (
                judge(|it| it.config_hash.push('x'), Verdict::Kept),
                Health::Degraded,
                "configuration files differ",
            ),
            (
                judge(|it| it.stalled_s = Some(20), Verdict::Kept),
                Health::NotDelivering,
                "no progress for 20s",
            ),
            (judge(fill, Verdict::Kept), Health::NotAccepting, "refused: the queue or the disks are full"),
        ] {
            assert!(health == expected && findings.contains(text), "{health:?}: {findings}");
        }
    }
}
