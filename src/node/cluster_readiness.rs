//! Polls the peers for reasons to refuse mail that a node cannot see alone. Load balancers learn of
//! them through `/ready`, before a client sends a whole message in vain.

use std::time::{Duration, Instant};

use holdfast_base::background::BackgroundJob;
use holdfast_base::clock;
use holdfast_base::health::{ClusterView, Work};
use holdfast_cluster::placement::is_placed;
use holdfast_cluster::{Cluster, ClusterReport, NodeReport};
use holdfast_control::operations::node_status::NodeStatus;
use holdfast_control::operations::problems;
use holdfast_relay::receive::not_accepting::{NotAccepting, Readiness};

const POLL_INTERVAL: Duration = Duration::from_secs(3);
/// Time without a placement that is tolerated, so that a node can restart.
const NO_PLACEMENT_GRACE: Duration = Duration::from_secs(10);

/// Keeps the parts of `readiness` that come from the peers up to date, for as long as the node runs.
pub(super) async fn run((cluster, readiness): (Cluster, Readiness), job: BackgroundJob) {
    let Readiness { from_peers, handicap, intake, .. } = readiness;
    let mut unplaced_since: Option<Instant> = None;
    loop {
        job.rest(POLL_INTERVAL).await;
        let report = cluster.shared_report().await;
        let own = NodeStatus::of_member(&report, cluster.id());
        handicap.set(own.and_then(|own| own.handicap(&NodeStatus::of_others(&report, cluster.id()))));
        let health = &intake.handles.health;
        health.set_cluster_view(view_of(&report, cluster.id()));
        // Only the leader knows whether there is room for one more, and whether the cluster steps aside.
        let leader = report.leader.filter(|leader| *leader != cluster.id());
        let leader = leader.and_then(|leader| NodeStatus::of_member(&report, leader));
        let at_leader = leader.and_then(|status| status.why_not);
        if cluster.leading().is_none() {
            health.set_aside(at_leader == Some(NotAccepting::Aside));
        }
        let no_room = at_leader.filter(NotAccepting::is_no_room);
        let last = |node: &Option<NodeReport>| node.as_ref().and_then(|node| node.last_index);
        let newest = report.nodes.values().filter_map(|(_, node)| last(node)).max().unwrap_or(0);
        // A node that is far behind stores no new mail until it has caught up.
        let is_usable =
            |node: &Option<NodeReport>| last(node).is_some_and(|it| !problems::is_catching_up(it, newest));
        let usable =
            report.nodes.iter().filter(|(id, (_, node))| report.voters.contains(id) && is_usable(node));
        let is_unplaced = !is_placed(usable.map(|(_, (member, _))| &member.placement));
        let now = clock::now();
        unplaced_since = unplaced_since.filter(|_| is_unplaced).or(is_unplaced.then_some(now));
        let is_long = unplaced_since.is_some_and(|since| now.duration_since(since) >= NO_PLACEMENT_GRACE);
        from_peers.set(no_room.or(is_long.then_some(NotAccepting::NoPlacement)));
    }
}

fn view_of(report: &ClusterReport, own: u64) -> ClusterView {
    let members = problems::statuses(report);
    let all = problems::list(&members);
    let statuses = || members.iter().filter_map(|(_, status)| status.as_ref());
    let leader = members.iter().find(|(id, _)| Some(*id) == report.leader);
    let last_index = |id: u64| report.nodes.get(&id)?.1.as_ref()?.last_index;
    let ends = last_index(own).zip(report.leader.and_then(last_index));
    ClusterView {
        is_catching_up: report.voters.contains(&own)
            && ends.is_some_and(|(last, newest)| problems::is_catching_up(last, newest)),
        has_problems: !all.is_empty(),
        blamed: all.iter().filter(|it| it.node == own).filter_map(|it| it.work()).collect(),
        needs_names: statuses().any(|it| it.looks_up_names),
        doubts_names: statuses().any(|it| it.has_symptom(Work::Lookup)),
        resolved_name: leader.and_then(|(_, status)| status.as_ref()?.resolved_name.clone()),
    }
}
