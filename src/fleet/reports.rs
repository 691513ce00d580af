//! Each node asks every other cluster for a report each second, and answers with its own.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use holdfast_base::background::Topic;
use holdfast_base::clock;
use holdfast_base::health::Work;
use holdfast_base::sync::lock;
use holdfast_core::queue::fleet::ClusterNumber;
use holdfast_storage::codec;

use super::context::{FleetContext, Reader};
use super::link::{LinkError, Service};
use super::peers::Peer;
use super::wire::{Answer, Known, Report, Request};

/// The name of the note that lists the reader's nodes which a leader cannot call.
pub(super) const UNREACHED_NOTE: &str = "unreached";

const INTERVAL: Duration = Duration::from_secs(1);
/// The interval while a cluster of this cell has no leader or does not answer.
const RETRY_INTERVAL: Duration = Duration::from_millis(250);
/// Time for one node to answer. Three tries fit into the time after which a cluster is away.
pub(super) const TIMEOUT: Duration = Duration::from_millis(1500);
/// Time without a sign of a quorum after which a node says that it takes no copies.
const QUORUM_AGE_MAX: Duration = Duration::from_secs(4);

/// Returns this node's report; `None` outside a fleet.
pub(super) fn own_report(context: &FleetContext) -> Option<Report> {
    report_for(context, None)
}

/// Returns that report for another cluster, or with `None` for this one.
pub(super) fn report_for(context: &FleetContext, caller: Option<ClusterNumber>) -> Option<Report> {
    let leader_state = context.leading();
    let now = clock::now();
    let is_in_cell = context.view(|fleet| caller.is_none_or(|it| fleet.is_in_cell(it)))?;
    let reader = if is_in_cell { Reader::OwnCell } else { Reader::OtherCell };
    let sources = lock(&context.notes).clone();
    let mut notes = BTreeMap::from_iter(sources.into_iter().map(|(name, it)| (name.to_owned(), it(reader))));
    let unreached = caller.and_then(|it| Some(lock(&context.peers).get(&it)?.unreached.clone()));
    if let Some(nodes) = unreached.filter(|it| leader_state.is_some() && !it.is_empty()) {
        notes.insert(UNREACHED_NOTE.into(), codec::encode(&nodes));
    }
    let why_no_copies = why_no_copies(context);
    let leader = context.cluster.leader();
    let queue = lock(&context.queue);
    let fleet = queue.fleet()?;
    let holdings = queue.holdings();
    let mut report = Report {
        roster: fleet.roster.clone(),
        node: context.cluster.id(),
        leader,
        is_leader: leader_state.is_some(),
        is_alone: fleet.is_alone,
        has_lease: leader_state.is_some() && queue.has_lease(now) && !queue.holds_shared_mail(),
        why_no_copies,
        waiting: queue.totals().messages as u64,
        uncopied: holdings.unshared as u64,
        copies: queue.copy_totals().messages as u64,
        stranded: holdings.stranded.values().sum::<usize>() as u64,
        stranded_of: holdings.stranded.iter().map(|(home, count)| (*home, *count as u64)).collect(),
        adopted: queue.ledger().map_or(0, |ledger| ledger.adopted),
        keepers: BTreeMap::new(),
        notes,
    };
    let keepers = fleet.keepers();
    let own = queue.own_count() as u64;
    drop(queue);
    if let Some(leader_state) = leader_state {
        let progress =
            |keeper: &ClusterNumber| (*keeper, leader_state.pending_updates(*keeper, |it| it.progress(now)));
        report.keepers = keepers.iter().map(progress).collect();
        let lacking = leader_state.uncopied(&keepers, now);
        report.uncopied = lacking.map_or(own, |it| own.min(report.uncopied + it as u64));
    }
    Some(report)
}

/// True unless `cluster` has left out a report.
pub(super) fn is_heard(context: &FleetContext, cluster: ClusterNumber) -> bool {
    let asked_at = context.peer(cluster, |peer| Some(peer.heard.as_ref()?.at));
    asked_at.is_some_and(|at| clock::now() < at + 2 * INTERVAL)
}

/// True if this node's disk is too full for copies.
pub(super) fn lacks_room(context: &FleetContext) -> bool {
    context.cluster.free_bytes() < context.settings.reserve_bytes.saturating_mul(2)
}

/// Returns why this cluster refuses copies for want of room. It does so before it refuses own mail.
pub(super) fn why_no_room(context: &FleetContext) -> Option<&'static str> {
    if lacks_room(context) {
        return Some("no room: free disk space is below twice reserve_bytes");
    }
    let takes_mail = lock(&context.queue).takes_mail();
    (!takes_mail).then_some("no room: too few nodes have any, or messages_max are stored")
}

fn why_no_copies(context: &FleetContext) -> Option<String> {
    if context.cluster.quorum_age() > QUORUM_AGE_MAX {
        return Some("no quorum".into());
    }
    if context.cluster.has_one_voter() {
        return Some("no second node".into());
    }
    if context.settings.health.has_stopped(Work::Commit) {
        return Some("nothing is being committed".into());
    }
    why_no_room(context).map(String::from).or_else(&context.settings.why_unplaced)
}

/// Asks `cluster` for reports for as long as the task runs.
pub(super) async fn listen_to(context: Arc<FleetContext>, cluster: ClusterNumber) {
    // A failure must mean that `cluster` was asked, because the first lease relies on that.
    while !context.link.is_open() {
        context.background.rest(RETRY_INTERVAL).await;
    }
    let mut was_silent = false;
    loop {
        let is_led = ask_leader(&context, cluster).await;
        if is_led && context.cluster.complete_as_of().is_some() {
            context.peer(cluster, |peer| peer.first_led_at = peer.first_led_at.or(Some(clock::now())));
        }
        let failure = context.peer(cluster, |peer| peer.failure.clone());
        let has_joined = context.others().contains(&cluster);
        if !has_joined {
            // An invited cluster's time begins when it has joined.
            context.peer(cluster, |peer| {
                *peer = Peer { usable_at: clock::now(), led_at: clock::now(), ..peer.clone() }
            });
        } else if std::mem::replace(&mut was_silent, failure.is_some()) != failure.is_some() {
            match (context.name_of(cluster), failure) {
                (cluster, Some(why)) => tracing::warn!(cluster, why, "fleet: a cluster does not answer"),
                (cluster, None) => tracing::info!(cluster, "fleet: a cluster answers again"),
            }
        }
        // Nothing of this cluster's mail waits for another cell.
        let is_urgent = !(is_led && has_joined) && context.view(|it| it.is_in_cell(cluster)) != Some(false);
        context.background.rest(if is_urgent { RETRY_INTERVAL } else { INTERVAL }).await;
    }
}

/// Asks one node after another, and a named leader next. Returns true once a leader has answered.
pub(super) async fn ask_leader(context: &FleetContext, cluster: ClusterNumber) -> bool {
    let mut untried = context.nodes_of(cluster);
    let mut failure = None;
    let mut next = untried.first().copied();
    while let Some(node) = next {
        untried.retain(|other| *other != node);
        let asked_at = clock::now();
        let roster = context.view(|fleet| fleet.roster.has_cells().then(|| fleet.roster.clone())).flatten();
        let last = context.peer(cluster, |peer| peer.heard.clone());
        let no_notes = BTreeMap::new();
        let notes = last.as_ref().map_or(&no_notes, |it| &it.report.notes);
        let request = roster.as_ref().map_or(Request::Report, |it| Request::News(Known::of(it, notes)));
        let answer = context.link.call(cluster, node, Service::Report, request.encode(&[]), TIMEOUT).await;
        if matches!(answer, Err(LinkError::Removed)) {
            context.peer(cluster, |peer| peer.has_removed_us = true);
        }
        let answer = answer.map_err(|error| error.to_string());
        let answer =
            answer.and_then(|bytes| codec::decode("report", &bytes).map_err(|error| error.to_string()));
        let answer = answer.map(|answer| match (answer, roster) {
            (Answer::News(news), Some(roster)) => Answer::Report(news.completed(roster, notes).into()),
            (answer, _) => answer,
        });
        match answer {
            Ok(Answer::Report(report)) => {
                let is_leader = report.is_leader;
                let leader = report.leader;
                context.peer(cluster, |peer| peer.note(*report, asked_at));
                context.background.announce(Topic::Reports);
                if is_leader {
                    return true;
                }
                // A node that is cut off knows no leader, and one whose disk hangs may name itself.
                next = leader.filter(|it| untried.contains(it)).or(untried.first().copied());
                failure = Some(None);
                continue;
            }
            Ok(_) => failure.get_or_insert(Some(format!("node {node} sent no report"))),
            Err(why) => failure.get_or_insert(Some(format!("node {node}: {why}"))),
        };
        next = untried.first().copied();
    }
    context.peer(cluster, |peer| peer.failure = failure.unwrap_or_else(|| Some("no node is known".into())));
    false
}
