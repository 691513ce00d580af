//! The status of the whole cluster, assembled from the reports of its members.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use holdfast_base::clock;
use holdfast_base::health::Work;
use holdfast_base::sync::lock;
use holdfast_cluster::{ClusterReport, Member, NodeReport, RECOVERING};
use holdfast_core::queue::Totals;
use holdfast_core::queue::ledger::Ledger;
use holdfast_core::queue::tables::pauses::RoutePause;
use holdfast_relay::deliver::reach::Stranded;
use holdfast_relay::deliver::shape::{DomainShape, DomainState};
use holdfast_relay::receive::not_accepting::NotAccepting;
use holdfast_tenancy::flow::RECENT_HOURS;
use rustix::process::{Resource, getrlimit};
use serde::{Deserialize, Serialize};
use tokio::time::timeout;

use super::capability::{Ability, Capability};
use super::capacity::Capacity;
use super::context::Operations;
use super::ending;
use super::fleet_health::FleetHealth;
use super::node_file_facts::{NodeFileFacts, differing_settings, drift, unnamed_hosts};
use super::node_status::{AcmeState, NodeStatus};
use super::problems::{self, Kind, Problem};

/// Time that a follower scans for held messages before it reports their number as unknown.
const COUNT_HELD_TIMEOUT: Duration = Duration::from_secs(3);

/// Time that `doctor` gives a node to try its files.
const START_CHECK_WAIT: Duration = Duration::from_secs(5);

/// The largest domains among which the status looks for trouble, and how many of them it names.
const DOMAINS_SURVEYED: usize = 20;
const WORST_MAX: usize = 3;
/// Age from which a domain's mail is named although its destination answers.
const OVERDUE_S: u64 = 15 * 60;

/// Recent bounces below which their share means nothing.
pub(crate) const BOUNCES_MIN: u64 = 10;

/// The cluster as one node sees it.
pub struct ClusterStatus {
    /// The cluster's id.
    pub cluster_id: String,
    /// Hash of this node's shared settings.
    pub config_hash: String,
    /// True if this node knows no leader with a quorum, or may lack acknowledged mail.
    pub is_stale: bool,
    /// The leader, if one is known.
    pub leader: Option<u64>,
    /// The Raft term.
    pub term: u64,
    /// The reason why the cluster takes no mail, if it takes none.
    pub why_not: Option<NotAccepting>,
    /// True if the cluster has never had a route, and so defers all clients that may not relay.
    pub is_blank: bool,
    /// True if no member that answers serves the panel.
    pub lacks_panel: bool,
    /// The cluster's feature level.
    pub feature_level: u8,
    /// True if an operator holds it.
    pub level_held: bool,
    /// The members, ordered by id.
    pub members: Vec<MemberStatus>,
    /// Faults of the nodes that an operator must mend.
    pub problems: Vec<String>,
    /// The domains that only other nodes than the leader reach.
    pub stranded: Vec<Stranded>,
    /// Expiring certificates, inconsistent node files, and mail that mostly bounces.
    pub warnings: Vec<String>,
    /// The queue.
    pub queue: QueueStatus,
    /// The bounds that its customers share.
    pub capacity: Vec<Capacity>,
    /// The running pauses, by name.
    pub pauses: BTreeMap<String, RoutePause>,
    /// The cluster's place in its fleet, if it is in one.
    pub fleet: Option<FleetHealth>,
}

/// The size of the queue.
pub struct QueueStatus {
    /// The totals. Held messages do not count as deferred.
    pub totals: Totals,
    /// Messages with a held recipient; `None` if counting took too long.
    pub held: Option<usize>,
    /// Age of the oldest message.
    pub oldest_ms: u64,
    /// Messages that are not yet spilled to the index.
    pub young: usize,
    /// The largest domains whose mail does not flow.
    pub worst: Vec<DomainShape>,
    /// The cluster's counts of messages; `None` below their feature level.
    pub ledger: Option<Ledger>,
}

/// One member in a [`ClusterStatus`].
pub struct MemberStatus {
    /// The member's id.
    pub id: u64,
    /// The member's addresses and labels.
    pub member: Member,
    /// The member's Raft and storage state; `None` if it is unreachable.
    pub report: Option<NodeReport>,
    /// The mail-related part of `report`.
    pub status: Option<NodeStatus>,
    /// The last index that the member has synced. Only the leader knows it.
    pub matched_index: Option<u64>,
    /// True if the member knows a leader, and is neither starting nor recovering.
    pub is_healthy: bool,
    /// The reason why the member takes no mail, if one is known.
    pub why_not: Option<NotAccepting>,
    /// Its part of the cluster's problems.
    pub problems: Vec<Problem>,
    /// The words of those that make it unfit, so that no other node should be stopped.
    pub failing: Vec<String>,
}

impl MemberStatus {
    /// Describes the members in `cluster`, ordered by id.
    pub(crate) fn all(cluster: &ClusterReport) -> Vec<MemberStatus> {
        let problems = problems::list(&problems::statuses(cluster));
        // A site without name servers has a problem, but no node that is worse than another.
        let lack_names =
            problems.iter().filter(|it| it.work() == Some(Work::Lookup)).count() == cluster.nodes.len();
        let is_unfit = |it: &&Problem| it.work().is_some_and(|work| work != Work::Lookup || !lack_names);
        let member = |(id, node): (&u64, &(Member, Option<NodeReport>))| {
            let problems = Vec::from_iter(problems.iter().filter(|it| it.node == *id).cloned());
            let failing = problems.iter().filter(is_unfit).map(|it| it.text.clone()).collect();
            MemberStatus { problems, failing, ..MemberStatus::new(cluster, *id, node.clone()) }
        };
        cluster.nodes.iter().map(member).collect()
    }

    fn new(cluster: &ClusterReport, id: u64, (member, report): (Member, Option<NodeReport>)) -> MemberStatus {
        let is_recovering = report.as_ref().is_some_and(|report| report.role == RECOVERING);
        let refusal = report.as_ref().and_then(|report| problems::status_of(report).why_not);
        let is_starting = refusal == Some(NotAccepting::Starting);
        let knows_leader = report.as_ref().is_some_and(|report| report.leader.is_some());
        let is_healthy = knows_leader && !is_recovering && !is_starting;
        let status = report.as_ref().and_then(NodeStatus::of);
        let why_not = match &status {
            _ if report.is_none() => Some(NotAccepting::Unreachable),
            _ if cluster.leader.is_none() => Some(NotAccepting::NoLeader),
            _ if is_recovering => Some(NotAccepting::Recovering),
            Some(status) if status.drained => Some(NotAccepting::OutOfService),
            _ => refusal,
        };
        let matched_index = cluster.matched.get(&id).copied();
        let (problems, failing) = Default::default();
        MemberStatus { id, member, report, status, matched_index, is_healthy, why_not, problems, failing }
    }

    /// Returns true if the member takes mail.
    pub fn is_accepting(&self) -> bool {
        self.is_healthy && self.why_not.is_none()
    }
}

/// One node's own view of its peers, for `doctor`.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct PeerView {
    /// The node's wall clock, in milliseconds since 1970.
    pub unix_ms: i64,
    /// The members; true for those that answer this node.
    pub members: BTreeMap<u64, bool>,
    /// The differences between its node file and the cluster's membership.
    pub misplaced: Vec<String>,
    /// The settings in which the nodes that it reaches differ.
    pub drift: Vec<String>,
    /// The addresses from which it delivers.
    pub egress: Vec<IpAddr>,
    /// Its limit on open files; `None` if it has none.
    pub open_files_max: Option<u64>,
    /// True if there is a restricted customer, and the node admits unmarked operators.
    #[serde(default)]
    pub exposes_restricted: bool,
    /// The reason why it would not start again, as it sees its files from within its unit.
    #[serde(default)]
    pub start_obstacle: Option<String>,
    /// The files that it could not use at their last reading.
    #[serde(default)]
    pub file_failures: Vec<String>,
    /// Its certificate from ACME.
    #[serde(default)]
    pub acme: Option<AcmeState>,
    /// See [`holdfast_base::machine::id`].
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub machine: String,
}

impl Operations {
    /// Asks all members for their reports, and returns this node's view of them.
    pub async fn peer_view(&self) -> PeerView {
        let (report, start) =
            tokio::join!(self.cluster.report(), timeout(START_CHECK_WAIT, self.check_start()));
        let facts = self.facts.get();
        let statuses: Vec<_> =
            report.nodes.keys().filter_map(|id| Some((*id, NodeStatus::of_member(&report, *id)?))).collect();
        PeerView {
            machine: holdfast_base::machine::id().into(),
            members: report.nodes.iter().map(|(id, (_, node))| (*id, node.is_some())).collect(),
            misplaced: facts.misplaced(&self.cluster.members()),
            start_obstacle: start.map_or(Some("its files do not open in time".into()), Result::err),
            file_failures: facts.failures.values().cloned().collect(),
            acme: Option::clone(&facts.acme.get()),
            drift: drift(&Vec::from_iter(statuses.iter().map(|(id, status)| (*id, status)))),
            egress: NodeStatus::of_member(&report, self.cluster.id())
                .map(|own| own.egress)
                .unwrap_or_default(),
            exposes_restricted: !self.admits_us_persons_only() && self.has_restricted_customer(),
            open_files_max: getrlimit(Resource::Nofile).current,
            unix_ms: clock::wall().timestamp_millis(),
        }
    }

    /// Asks all members for their reports and returns the cluster's status.
    pub async fn status(&self) -> ClusterStatus {
        let report = self.cluster.report().await;
        // Decided before anything is counted, because the state only gains commits.
        let is_stale = report.leader.is_none() || !self.cluster.has_earlier_commits();
        let facts = self.facts.get();
        let feature_level = lock(&self.queue).level();
        let held_level = self.held_level();
        let is_blank = lock(&self.queue).is_blank();
        let leader = report.leader.and_then(|leader| NodeStatus::of_member(&report, leader));
        let queue = self.queue_status(leader.as_ref()).await;
        let members = MemberStatus::all(&report);
        let stranded = leader.as_ref().map(|leader| leader.reach.stranded.clone()).unwrap_or_default();
        let why_not = self.readiness.why_not_cluster(refusal_of_leader(report.leader, leader, is_stale));
        // Its lease outlasts the death of its followers by a moment.
        let leads_alone = report.leader == Some(self.cluster.id()) && !has_majority(&report);
        let why_not = why_not.or(leads_alone.then_some(NotAccepting::NoQuorum));
        let fleet = FleetHealth::of(&lock(&self.queue));
        let none_accepts = !members.iter().any(MemberStatus::is_accepting);
        let capacity = self.capacity();
        let statuses = members.iter().filter_map(|member| member.status.as_ref());
        let lacks_panel = statuses.map(|it| it.ability(Capability::Panel)).all(|it| it == Ability::Unused);
        // The cluster's own refusal has a line of its own.
        let is_news =
            |it: &&Problem| !matches!(&it.kind, Kind::Refusal(why) if Some(why) == why_not.as_ref());
        let problems = members.iter().flat_map(|it| &it.problems).filter(is_news).map(Problem::line);
        let endings = self.endings();
        let problems = problems.chain(capacity.iter().filter_map(Capacity::problem));
        let problems =
            problems.chain(ending::lines(&endings, false)).chain(self.deferred_clients()).collect();
        ClusterStatus {
            cluster_id: self.cluster_id.clone(),
            config_hash: facts.config_hash(&self.cluster.members()),
            is_stale,
            leader: report.leader,
            term: report.term,
            why_not: why_not.or(none_accepts.then_some(NotAccepting::NoNodeAccepts)),
            is_blank,
            lacks_panel,
            feature_level,
            level_held: held_level.is_some(),
            problems,
            stranded,
            warnings: warnings(&members, &facts)
                .into_iter()
                .chain(self.open_restore())
                .chain(held_level)
                .chain(self.earlier_wrapping_key())
                .chain(self.bouncing())
                .chain(self.kept_rejections())
                .chain(ending::lines(&endings, true))
                .chain(self.unused_logins())
                .chain(self.log_stores().failures())
                .chain(self.fleet_drift())
                .chain(capacity.iter().filter_map(Capacity::warning))
                .collect(),
            capacity,
            members,
            queue,
            fleet,
            pauses: lock(&self.queue).pauses().running().clone(),
        }
    }

    /// Words a warning if most recent mail has bounced.
    fn bouncing(&self) -> Option<String> {
        let day = lock(&self.queue).traffic(None);
        let recent = day.iter().rev().take(RECENT_HOURS);
        let (bounced, delivered) =
            recent.fold((0, 0), |sum, hour| (sum.0 + hour.bounced, sum.1 + hour.delivered));
        (bounced >= BOUNCES_MIN && bounced > delivered)
            .then(|| format!("most mail bounces: {bounced} of the last {} recipients", bounced + delivered))
    }

    async fn queue_status(&self, leader: Option<&NodeStatus>) -> QueueStatus {
        let (mut totals, oldest_ms) = self.queue_size();
        let young = lock(&self.queue).young();
        // The leader keeps count; without a leader the queue must be scanned.
        let held = match self.delivery.held().or_else(|| leader?.held) {
            Some(held) => Some(held),
            None => timeout(COUNT_HELD_TIMEOUT, self.count_held()).await.ok(),
        };
        totals.deferred = totals.deferred.saturating_sub(held.map_or(0, |(_, deferred)| deferred));
        let mut worst = self.delivery.shape(DOMAINS_SURVEYED).domains;
        worst.retain(|it| it.state != DomainState::Active || it.ages.oldest_s >= OVERDUE_S);
        worst.truncate(WORST_MAX);
        // Read together, so that the counters add up while mail flows.
        let ledger = {
            let queue = lock(&self.queue);
            totals.messages = queue.totals().messages;
            queue.ledger()
        };
        totals.deferred = totals.deferred.min(totals.messages);
        let held = held.map(|(held, _)| held.min(totals.messages - totals.deferred));
        QueueStatus { totals, held, oldest_ms, young, worst, ledger }
    }
}

fn warnings(members: &[MemberStatus], facts: &NodeFileFacts) -> Vec<String> {
    let statuses: Vec<_> = members.iter().filter_map(|m| Some((m.id, m.status.as_ref()?))).collect();
    let certificates = statuses.iter().flat_map(|(id, status)| {
        status.certificates.iter().filter_map(move |own| Some(format!("node {id}: {}", own.warning()?)))
    });
    let renewals = statuses
        .iter()
        .filter_map(|(id, status)| Some(format!("node {id}: {}", status.acme.as_ref()?.warning()?)));
    let members = members.iter().map(|m| (m.id, m.member.clone())).collect();
    certificates
        .chain(renewals)
        .chain(
            statuses
                .iter()
                .flat_map(|(id, it)| it.risks.iter().map(move |risk| format!("node {id}: {risk}"))),
        )
        .chain(unnamed_hosts(&statuses))
        .chain(statuses.iter().flat_map(|(_, status)| status.detours_in_words()))
        .chain(differing_settings(&statuses))
        .chain(drift(&statuses))
        .chain(facts.misplaced(&members))
        .collect()
}

/// True if most voters have answered.
fn has_majority(report: &ClusterReport) -> bool {
    let has_answered = |id: &&u64| report.nodes.get(id).is_some_and(|(_, node)| node.is_some());
    report.voters.iter().filter(has_answered).count() > report.voters.len() / 2
}

/// Returns the reason why the `leader`, whose status this is, keeps the whole cluster from taking mail.
fn refusal_of_leader(
    leader: Option<u64>,
    status: Option<NodeStatus>,
    is_stale: bool,
) -> Option<NotAccepting> {
    match (leader, status) {
        (None, _) => Some(NotAccepting::NoLeader),
        // After a start, a node names the leader that it remembers, which may be gone.
        (Some(_), None) => is_stale.then_some(NotAccepting::NoLeader),
        // A leader takes the others' mail before its own ports are open.
        (Some(_), Some(status)) => status.why_not.filter(|why| *why != NotAccepting::Starting),
    }
}

#[test]
fn only_voters_that_answer_make_a_majority() {
    let with_answers = |ids: &[u64]| {
        let member = Member { address: String::new(), admin: String::new(), placement: Default::default() };
        let node = |id| (id, (member.clone(), ids.contains(&id).then(NodeReport::default)));
        let nodes = (1..=4).map(node).collect();
        has_majority(&ClusterReport { voters: [1, 2, 3].into(), nodes, ..ClusterReport::default() })
    };
    assert!(with_answers(&[1, 3]));
    assert!(!with_answers(&[1]));
    assert!(!with_answers(&[1, 4]));
}

#[test]
fn a_leader_that_is_only_remembered_takes_no_mail() {
    let refusing = |why| Some(NodeStatus { why_not: Some(why), ..NodeStatus::default() });
    assert_eq!(refusal_of_leader(None, None, true), Some(NotAccepting::NoLeader));
    assert_eq!(refusal_of_leader(Some(2), None, true), Some(NotAccepting::NoLeader));
    assert_eq!(refusal_of_leader(Some(2), None, false), None);
    assert_eq!(refusal_of_leader(Some(2), refusing(NotAccepting::Starting), false), None);
    assert_eq!(
        refusal_of_leader(Some(2), refusing(NotAccepting::DiskFull), false),
        Some(NotAccepting::DiskFull)
    );
}

#[test]
fn a_member_is_neither_healthy_nor_accepting_while_it_starts() {
    let judge = |status_extension| {
        let cluster = ClusterReport { leader: Some(1), ..ClusterReport::default() };
        let report = NodeReport { leader: Some(1), status_extension, ..NodeReport::default() };
        let member = Member { address: String::new(), admin: String::new(), placement: Default::default() };
        let member = MemberStatus::new(&cluster, 2, (member, Some(report)));
        (member.is_healthy, member.why_not)
    };
    let starting = NodeStatus { why_not: Some(NotAccepting::Starting), ..NodeStatus::default() };
    assert_eq!(judge(Vec::new()), (false, Some(NotAccepting::Starting)));
    assert_eq!(judge(starting.encode()), (false, Some(NotAccepting::Starting)));
    assert_eq!(judge(NodeStatus::default().encode()), (true, None));
    assert_eq!(judge(b"another version's format".to_vec()), (true, None));
}
