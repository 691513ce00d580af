//! Pure. The one list of a cluster's problems, made from the statuses of its members.
//!
//! `status`, `fleet status`, `upgrade plan`, `node drain`, drills, the panel and the metrics all
//! read it. A state that an operator has asked for, such as a drain, is no problem.

use std::collections::{BTreeMap, BTreeSet};

use holdfast_base::health::{Symptom, Work};
use holdfast_base::tls::certificate::Expiry;
use holdfast_cluster::{ClusterReport, NodeReport};
use holdfast_relay::deliver::reach::Stranded;
use holdfast_relay::receive::not_accepting::NotAccepting;

use super::node_status::NodeStatus;

/// Something that is wrong with one node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Problem {
    /// The node to look at.
    pub node: u64,
    /// Its kind.
    pub kind: Kind,
    /// A clause about the node, such as "its disk takes over 1s to sync".
    pub text: String,
}

/// The kinds of problems that readers tell apart.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Kind {
    /// The node does not answer.
    Silent,
    /// It accepts no mail.
    Refusal(NotAccepting),
    /// Some of its work keeps failing.
    Failing(Work),
    /// Only other nodes reach a destination. The text names a customer's domain.
    Stranded(Stranded),
    /// A certificate has expired.
    Expired,
    /// Anything else that an operator must mend.
    Other,
}

impl Problem {
    /// Words it with the node's id.
    pub fn line(&self) -> String {
        let Problem { node, kind, text } = self;
        match kind {
            Kind::Silent | Kind::Refusal(_) => text.replacen("it", &format!("node {node}"), 1),
            Kind::Stranded(Stranded { why, reached_by, .. }) => {
                let others = name_nodes(&reached_by.iter().copied().collect());
                format!("{text}: node {node} leads and cannot reach it ({why}); {others} can")
            }
            Kind::Failing(_) | Kind::Expired | Kind::Other => format!("node {node}: {text}"),
        }
    }

    /// Returns the work that fails, if it is such a problem.
    pub fn work(&self) -> Option<Work> {
        if let Kind::Failing(work) = self.kind { Some(work) } else { None }
    }
}

/// True if a node whose log ends at `last` is too far behind `newest` to store new mail soon.
pub fn is_catching_up(last: u64, newest: u64) -> bool {
    const LAG_ENTRIES_MAX: u64 = 10_000;
    last + LAG_ENTRIES_MAX < newest
}

/// Each member's id, with its status if it has answered.
pub type Statuses = [(u64, Option<NodeStatus>)];

/// Decodes the statuses in `report`.
pub fn statuses(report: &ClusterReport) -> Vec<(u64, Option<NodeStatus>)> {
    report.nodes.iter().map(|(id, (_, node))| (*id, node.as_ref().map(status_of))).collect()
}

/// Decodes one status. One in an unknown format counts as empty.
pub(super) fn status_of(node: &NodeReport) -> NodeStatus {
    // A node answers its peers as soon as it has read its log, and has no status until it has caught up.
    let why_not = node.status_extension.is_empty().then_some(NotAccepting::Starting);
    NodeStatus::of(node).unwrap_or_else(|| NodeStatus { why_not, ..NodeStatus::default() })
}

/// Lists the problems of `members`, ordered by node.
pub fn list(members: &Statuses) -> Vec<Problem> {
    let mut all = of_links(members);
    for (node, status) in members {
        let own = status.as_ref().map_or_else(|| vec![(Kind::Silent, "it does not answer".into())], of_node);
        all.extend(own.into_iter().map(|(kind, text)| Problem { node: *node, kind, text }));
    }
    all.sort_by_key(|problem| problem.node);
    all
}

fn of_node(status: &NodeStatus) -> Vec<(Kind, String)> {
    let failing = status.symptoms.iter().filter(|it| it.is_lasting && it.work != Work::Call);
    let mut all = Vec::from_iter(failing.map(|it| (Kind::Failing(it.work), it.why.clone())));
    all.extend(status.problems().into_iter().map(|text| (Kind::Other, text)));
    let refusal = status.why_not.iter().filter(|why| !why.is_on_purpose());
    all.extend(
        refusal.map(|why| (Kind::Refusal(why.clone()), format!("it accepts no mail: {}", why.text()))),
    );
    let stranded = status.reach.stranded.iter();
    all.extend(
        stranded
            .map(|it| (Kind::Stranded(it.clone()), format!("{} is unreachable from the leader", it.domain))),
    );
    let expired = status.certificates.iter().filter(|it| it.expiry() == Expiry::Expired);
    all.extend(expired.map(|it| (Kind::Expired, format!("its certificate {} has expired", it.setting))));
    all
}

/// Blames a failing call on the called node if several others fail to call it, and else on the caller.
///
/// Calls to a silent member are left out, because its silence is the problem.
fn of_links(members: &Statuses) -> Vec<Problem> {
    let answering = BTreeMap::from_iter(members.iter().filter_map(|(id, it)| Some((*id, it.as_ref()?))));
    let mut callers = BTreeMap::<u64, BTreeMap<u64, &Symptom>>::new();
    for (caller, status) in &answering {
        for symptom in status.symptoms.iter().filter(|it| it.is_lasting && it.work == Work::Call) {
            if let Some(called) = symptom.peer.filter(|it| answering.contains_key(it)) {
                callers.entry(called).or_default().insert(*caller, symptom);
            }
        }
    }
    let problem = |node, text| Problem { node, kind: Kind::Failing(Work::Call), text };
    let of_called = |(called, callers): (u64, BTreeMap<u64, &Symptom>)| {
        let (first, symptom) = callers.first_key_value()?;
        let mut why = symptom.why.clone();
        // A node that was restarted twice stays a problem for a while, although its network is sound.
        if !callers.values().any(|it| it.is_current) {
            why += "; the latest calls succeeded, so this may end soon";
        }
        Some(match callers.len() {
            1 => problem(*first, format!("it cannot call node {called}: {why}")),
            _ => problem(
                called,
                format!("{} cannot call it: {why}", name_nodes(&callers.keys().copied().collect())),
            ),
        })
    };
    callers.into_iter().filter_map(of_called).collect()
}

/// Returns `node 1`, or `nodes 1 and 2`.
pub fn name_nodes(ids: &BTreeSet<u64>) -> String {
    let ids: Vec<String> = ids.iter().map(u64::to_string).collect();
    match ids.split_last() {
        None => "no node".into(),
        Some((only, [])) => format!("node {only}"),
        Some((last, rest)) => format!("nodes {} and {last}", rest.join(", ")),
    }
}

#[test]
fn a_failing_call_is_blamed_on_the_node_that_the_failures_share() {
    let lines_of = |calls: &[(u64, u64)], silent: u64, is_current| {
        let status = |id| {
            let own = calls.iter().filter(|(caller, _)| *caller == id).map(|(_, called)| Symptom {
                work: Work::Call,
                peer: Some(*called),
                why: "late".into(),
                is_current,
                is_lasting: true,
            });
            (id != silent).then(|| NodeStatus { symptoms: own.collect(), ..NodeStatus::default() })
        };
        Vec::from_iter(list(&[1, 2, 3].map(|id| (id, status(id)))).iter().map(Problem::line))
    };
    let lines = |calls, silent| lines_of(calls, silent, true);
    assert!(lines_of(&[(2, 1)], 0, false)[0].contains("late; the latest calls succeeded"));
    assert_eq!(lines(&[(2, 1), (3, 1)], 0), ["node 1: nodes 2 and 3 cannot call it: late"]);
    assert_eq!(lines(&[(2, 1)], 0), ["node 2: it cannot call node 1: late"]);
    assert_eq!(lines(&[(2, 1), (3, 1)], 1), ["node 1 does not answer"]);
}
