//! Raises the cluster's feature level, and the tags that it allows, once every member knows them.
//!
//! In a fleet that means every member of every cluster, because rows and settings travel. While
//! an operator holds the level, nothing is raised.
//!
//! A new cluster moves to the highest level that all its members support before it serves its first
//! client. Each node reports the tags that it knows, as `tags` in `status --json`. A version that
//! does not know an allowed tag does not start. Until tag 1007 is allowed, outgoing mail that needs
//! a rewritten sender is deferred, and each filtered domain needs its own SMTP transaction.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use holdfast_base::background::BackgroundJob;
use holdfast_base::clock;
use holdfast_base::sync::lock;
use holdfast_cluster::{Bytes, Cluster, Fence};
use holdfast_control::operations::datacenters::facts::ClusterFacts;
use holdfast_control::operations::node_status::NodeStatus;
use holdfast_control::operations::upgrade_hold;
use holdfast_core::queue::feature_level::{NEWEST, OLDEST, TAGS};
use holdfast_core::queue::fleet::FleetTable;
use holdfast_core::queue::tagged::Tags;
use holdfast_core::queue::{Command, Queue, known_tags};
use holdfast_fleet::Fleet;

const POLL_INTERVAL: Duration = Duration::from_secs(2);
/// The interval while a new cluster waits for its first level.
const FORMATION_POLL_INTERVAL: Duration = Duration::from_millis(20);
/// Longest wait for the first level. A member that fails just after the formation prevents it.
const FORMATION_TIMEOUT: Duration = Duration::from_secs(10);
/// Entries that a formation writes: the membership, and the leader's first entry.
const FORMATION_ENTRIES: u64 = 2;

/// Waits until a new node has applied its cluster's first level, so that its first clients get
/// every feature that all members know. Other nodes do not wait.
pub(super) async fn wait_for_first(cluster: &Cluster, queue: &Mutex<Queue>) {
    let is_new = cluster.starts() == 1 || *cluster.applied().borrow() <= FORMATION_ENTRIES;
    let deadline = clock::after(FORMATION_TIMEOUT);
    while is_new && lock(queue).level() == OLDEST {
        if clock::now() >= deadline {
            tracing::warn!(
                "serving at the lowest feature level for now: a member is down or older, or this node is catching up"
            );
            return;
        }
        tokio::time::sleep(FORMATION_POLL_INTERVAL).await;
    }
}

/// Polls until the cluster allows all that this version knows. Only the leader proposes; a repeated
/// proposal is harmless.
pub(super) async fn run(cluster: Cluster, queue: Arc<Mutex<Queue>>, fleet: Fleet, job: BackgroundJob) {
    let formation_ends = clock::after(FORMATION_TIMEOUT);
    loop {
        let is_forming = lock(&queue).level() == OLDEST && clock::now() < formation_ends;
        job.rest(if is_forming { FORMATION_POLL_INTERVAL } else { POLL_INTERVAL }).await;
        let (level, tags) = {
            let queue = lock(&queue);
            (queue.level(), queue.tags().clone())
        };
        if level >= NEWEST && known_tags::all().is_subset(&tags) {
            return job.finish();
        }
        let Some(term) = job.leading() else { continue };
        let report = cluster.report().await;
        // A hold may have begun after the first members reported, and before the last one started.
        if upgrade_hold::is_held(&lock(&queue)) {
            continue;
        }
        // An unreachable member knows nothing, because it may return with an older version.
        let members = report.nodes.keys().map(|id| NodeStatus::of_member(&report, *id).unwrap_or_default());
        let (clusters, heard) =
            (lock(&queue).fleet().map(FleetTable::others).unwrap_or_default(), fleet.heard());
        let others = clusters
            .iter()
            .map(|cluster| knowledge_of(heard.get(cluster).map(|it| (it.at, &it.report.notes))));
        let Some(command) = raise(level, &tags, members.chain(others).collect()) else { continue };
        let known = command.required_level();
        let deadline = clock::after(Duration::from_secs(5));
        if cluster
            .propose(command.encode().into(), Bytes::new(), Fence::Term(term), false, deadline)
            .await
            .is_ok()
        {
            tracing::info!(level = known, "the cluster's feature level was raised: all members know it");
        }
    }
}

/// Returns what all nodes of another cluster know, by the notes of its last report. A silent one knows nothing.
fn knowledge_of(heard: Option<(Instant, &BTreeMap<String, Vec<u8>>)>) -> NodeStatus {
    let recent = heard.filter(|(at, _)| clock::now() < *at + 2 * POLL_INTERVAL);
    let ClusterFacts { level, tags, level_held, .. } =
        recent.and_then(|(_, notes)| ClusterFacts::in_notes(notes)).unwrap_or_default();
    NodeStatus { level, tags, level_held, ..NodeStatus::default() }
}

/// Returns the command that allows what this node and all `members` know, if that is more than now.
fn raise(level: u8, tags: &Tags, members: Vec<NodeStatus>) -> Option<Command> {
    if members.iter().any(|member| member.level_held) {
        return None;
    }
    let known = members.iter().map(|member| member.level).min()?.min(NEWEST);
    if known < TAGS {
        return (known > level).then_some(Command::Level { level: known });
    }
    let common = members.iter().fold(known_tags::all(), |common, member| &common & &member.tags);
    (known > level || !common.is_subset(tags)).then_some(Command::Allow { level: known, tags: common })
}

#[test]
fn only_what_all_members_know_is_allowed() {
    let member = |level, tags: &Tags| NodeStatus { level, tags: tags.clone(), ..NodeStatus::default() };
    let all = known_tags::all();
    let none = Tags::new();
    let fewer: Tags = all.iter().copied().skip(1).collect();
    let beside = |other| vec![member(NEWEST, &all), other];
    let allow = |tags: &Tags| Some(Command::Allow { level: NEWEST, tags: tags.clone() });
    assert_eq!(raise(11, &none, beside(NodeStatus::default())), None);
    assert_eq!(raise(11, &none, beside(member(12, &none))), Some(Command::Level { level: 12 }));
    assert_eq!(raise(12, &none, beside(member(NEWEST, &fewer))), allow(&fewer));
    assert_eq!(raise(NEWEST, &fewer, beside(member(NEWEST, &fewer))), None);
    assert_eq!(raise(NEWEST, &fewer, beside(member(NEWEST + 1, &all))), allow(&all));
    assert_eq!(raise(12, &none, beside(NodeStatus { level_held: true, ..member(NEWEST, &all) })), None);
}

#[test]
fn another_cluster_counts_only_with_a_recent_report_of_all_its_nodes() {
    let notes = BTreeMap::from([("cluster".to_string(), br#"{"level":15}"#.to_vec())]);
    let now = clock::now();
    assert_eq!(knowledge_of(Some((now, &notes))).level, 15);
    for heard in [None, Some((now, &BTreeMap::new())), Some((now - 3 * POLL_INTERVAL, &notes))] {
        assert_eq!(knowledge_of(heard), NodeStatus::default());
    }
}
