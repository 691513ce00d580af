//! Asks every member for its own view, and checks connections, labels, settings, clocks and limits.
#![expect(clippy::disallowed_methods, reason = "it tries the peers' ports")]

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context, anyhow};
use futures_util::future::join_all;
use holdfast_base::clock;
use holdfast_base::config::check::ONE_NODE;
use holdfast_base::config::{Config, PeerSection};
use holdfast_control::admin::calls::{Call, Item, Unreadable};
use holdfast_control::admin::client::{AdminClient, Target, reason_of};
use holdfast_control::admin::node::ShowPeers;
use holdfast_control::admin::reason::Reason;
use holdfast_control::operations::cluster_status::PeerView;
use holdfast_node::open_files_needed;
use rustix::process::{Resource, getrlimit};
use tokio::net::TcpStream;
use tokio::time::timeout;

use super::finding::Findings;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// Time for a node's view, which includes a second for its own silent peers.
const VIEW_TIMEOUT: Duration = Duration::from_secs(8);
/// Difference of clocks above which merged logs and traces show events in the wrong order.
const SKEW_MAX_MS: i64 = 1000;

/// The answers of one member.
struct Answer {
    /// Its admin address.
    admin: String,
    /// The result of connecting to its peer port from this machine.
    peer_port: Result<(), String>,
    /// Its view, and the milliseconds by which its clock is ahead.
    view: anyhow::Result<(PeerView, i64)>,
}

/// The answers of the members in the node file.
pub(super) struct Answers(BTreeMap<u64, Answer>);

impl Answers {
    /// Returns this node's view if it is running.
    pub(super) fn own_view(&self, config: &Config) -> Option<&PeerView> {
        self.0.get(&config.node.id)?.view.as_ref().ok().map(|(view, _)| view)
    }

    /// Returns the admin address of each member that gave a view.
    pub(super) fn running(&self) -> BTreeMap<u64, String> {
        let running = self.0.iter().filter(|(_, answer)| answer.view.is_ok());
        running.map(|(id, answer)| (*id, answer.admin.clone())).collect()
    }

    fn views(&self) -> impl Iterator<Item = (u64, &PeerView, i64)> {
        self.0
            .iter()
            .filter_map(|(id, answer)| answer.view.as_ref().ok().map(|(view, skew)| (*id, view, *skew)))
    }
}

/// Asks all members at once, with this node's own certificate. Like a node, it also tries the node
/// file's address if the cluster has `known` another.
pub(super) async fn ask(known: &Config, file: &Config) -> Answers {
    let client = AdminClient::as_node(known).map_err(|why| format!("{why:#}"));
    let ask_one = async |peer: &PeerSection| {
        let connected = timeout(CONNECT_TIMEOUT, TcpStream::connect(&peer.address)).await;
        let peer_port = connected.map_or(Err("no answer; is a firewall in the way?".into()), |it| {
            it.map(drop).map_err(|why| why.to_string())
        });
        let view = match &client {
            Ok(client) => timeout(VIEW_TIMEOUT, view_of(client, peer))
                .await
                .unwrap_or_else(|_| Err(anyhow!("no answer"))),
            Err(why) => Err(anyhow!("{why}")),
        };
        (peer.id, Answer { admin: peer.admin.clone(), peer_port, view })
    };
    let ask_both = async |peer: &PeerSection| {
        let recorded = ask_one(peer).await;
        let moved = file.cluster.peers.iter().find(|it| it.id == peer.id && it.admin != peer.admin);
        let Some(moved) = moved.filter(|_| recorded.1.view.is_err()) else { return recorded };
        Some(ask_one(moved).await).filter(|(_, it)| it.view.is_ok()).unwrap_or(recorded)
    };
    Answers(join_all(known.cluster.peers.iter().map(ask_both)).await.into_iter().collect())
}

async fn view_of(client: &AdminClient, peer: &PeerSection) -> anyhow::Result<(PeerView, i64)> {
    let mut found = None;
    // The node reads its clock just before it answers.
    let mut take =
        |view: Item<PeerView>| found = Some((view.unix_ms - clock::wall().timestamp_millis(), view));
    match client.call_each(Target::At(peer.id, &peer.admin), &Call::from(ShowPeers {}), &mut take).await {
        Err(why) if !why.is::<Unreadable>() => Err(why),
        _ => found.map(|(skew_ms, view)| (view.typed, skew_ms)).context("it runs another version"),
    }
}

pub(super) fn check(config: &Config, answers: &Answers, findings: &mut Findings) {
    check_connections(config, answers, findings.about("peers"));
    check_open_files(config, answers.own_view(config), findings.about("limits"));
    if answers.own_view(config).is_some_and(|view| view.exposes_restricted) {
        findings.about("operators").warn(
            "any operator can see restricted customers; set [admin] us_persons_only, as panel.md describes",
        );
    }
    let count = answers.views().count();
    if count < 2 {
        return;
    }
    findings.about("labels");
    for (id, view, _) in answers.views() {
        view.misplaced.iter().for_each(|difference| findings.fail(format!("node {id}: {difference}")));
    }
    let mut by_machine = BTreeMap::<&str, Vec<u64>>::new();
    for (id, view, _) in answers.views().filter(|(_, view, _)| !view.machine.is_empty()) {
        by_machine.entry(&view.machine).or_default().push(id);
    }
    for ids in by_machine.values().filter(|ids| ids.len() > 1) {
        findings.warn(format!(
            "nodes {} run on one machine, whose loss takes all their copies; give each its own before you relay real mail",
            holdfast_events::trace::wording::listed(ids)
        ));
    }
    findings.else_ok(format!("the files of {count} running nodes agree with the cluster"));
    findings.about("settings");
    answers
        .views()
        .take(1)
        .flat_map(|(_, view, _)| &view.drift)
        .for_each(|difference| findings.warn(difference));
    findings.else_ok("the running nodes agree");
    findings.about("clocks");
    for (id, _, skew_ms) in answers.views().filter(|(.., skew_ms)| skew_ms.abs() > SKEW_MAX_MS) {
        let seconds = skew_ms.abs() as f64 / 1000.0;
        let side = if skew_ms > 0 { "ahead of" } else { "behind" };
        findings.warn(format!("node {id} is {seconds:.1} s {side} this machine; run NTP on all of them"));
    }
    findings.else_ok(format!("{count} nodes are within a second of this machine"));
}

/// Words why a cluster of one node is useless.
pub(super) fn why_alone(config: &Config) -> Option<String> {
    (config.cluster.peers.len() == 1).then(|| ONE_NODE.into())
}

fn check_connections(config: &Config, answers: &Answers, findings: &mut Findings) {
    why_alone(config).into_iter().for_each(|why| findings.fail(why));
    let own = config.node.id;
    let is_running = |id: &u64| answers.0.get(id).is_some_and(|answer| answer.view.is_ok());
    for peer in config.cluster.peers.iter().filter(|peer| peer.id != own) {
        let id = peer.id;
        let address = &peer.address;
        let answer = &answers.0[&peer.id];
        match (&answer.peer_port, &answer.view) {
            (Ok(()), Ok(_)) => {}
            (Ok(()), Err(why)) if reason_of(why) == Reason::NotOperator => {
                findings.ok(format!("node {id} answers; it gives its view once this node is a member"))
            }
            (Ok(()), Err(why)) => {
                findings.warn(format!("node {id} has its peer port open, but gives no view: {why:#}"))
            }
            // Before the first start, no peer is running either.
            (Err(why), _) if answers.views().count() == 0 => {
                findings.warn(format!("node {id} at {address}: {why}; is it started yet?"))
            }
            (Err(why), _) => findings.fail(format!("node {id} at {address}: {why}")),
        }
    }
    for (id, view, _) in answers.views() {
        for (peer, _) in view.members.iter().filter(|(peer, answers)| !**answers && is_running(peer)) {
            findings.fail(format!(
                "node {id} does not reach node {peer}, which is running; check the firewall in that direction"
            ));
        }
        if !view.members.keys().eq(answers.0.keys()) {
            let members = Vec::from_iter(view.members.keys().map(u64::to_string)).join(", ");
            findings.warn(format!(
                "the members are {members}; this node learns that once it runs as one of them"
            ));
        }
    }
    findings.else_ok(if is_running(&own) {
        format!("all {} nodes reach each other, both ways", answers.0.len())
    } else {
        "all peers answer; the way back is checked once this node runs".into()
    });
}

fn check_open_files(config: &Config, own: Option<&PeerView>, findings: &mut Findings) {
    let (whose, most) = match own {
        Some(view) => ("the node", view.open_files_max),
        None => ("a node started from this shell", getrlimit(Resource::Nofile).maximum),
    };
    match (most, open_files_needed(config)) {
        (Some(most), needed) if most < needed => {
            findings.warn(format!("{whose} may open {most} files, but can need {needed}; raise LimitNOFILE"))
        }
        (_, needed) => findings.ok(format!("{whose} may open the {needed} files that it can need")),
    }
}
