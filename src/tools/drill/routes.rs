//! Pure. Judges the real routes: each that worked before a drill must work after it.
//!
//! Every node tests the routes before and after, without sending mail, and repeats a failed test
//! once. A route also fails if its host accepted the test before, and afterward refuses it
//! permanently for another reason than an unknown recipient. Only nodes that have led can break the
//! promise, but the report names the others too. If no route worked before or after, it is
//! unchecked.
//!
//! A route is in doubt if its host defers or refuses any node's test afterward. An unknown
//! recipient counts only if the host accepted the test before. The report counts these routes,
//! names the nodes and the first route, and keeps its verdict, because the host may be greylisting.

use std::collections::BTreeSet;

use holdfast_control::operations::drill::inspect::name_nodes;
use holdfast_control::operations::drill::record::Verdict::{self, Broken, Kept, Unchecked};
use holdfast_control::operations::route_survey::RouteSurvey;
use holdfast_core::text::counted;

use super::history::{Routes, Sample};

/// Routes that a finding names.
const EXAMPLES_MAX: usize = 3;

/// Returns the routes that worked from the leader `before`, and fail `after` on one of `nodes`.
pub(super) fn failures<'a>(
    before: &'a Routes,
    after: &'a Routes,
    nodes: &BTreeSet<u64>,
) -> Vec<(&'a str, u64, &'a str)> {
    let Some(first) = before.of_leader() else { return Vec::new() };
    let worked = first.routes.iter().filter(|(_, why)| why.is_none());
    let failure = |name: &'a String| {
        let was_accepted = first.confirmed.contains(name);
        let why_at = |id: &u64| {
            let survey = after.surveys.get(id)?;
            // A temporary reply may be greylisting of a node that the host has not seen before.
            let refusal = survey.refusal_of(name).filter(|_| was_accepted);
            survey.routes.get(name)?.as_ref().or(refusal).map(String::as_str)
        };
        nodes.iter().find_map(|id| Some((name.as_str(), *id, why_at(id)?)))
    };
    worked.filter_map(|(name, _)| failure(name)).collect()
}

/// Returns the routes that passed `after` but are in doubt, each with a node that found so.
fn doubts<'a>(first: &RouteSurvey, after: &'a Routes) -> BTreeSet<(&'a String, u64)> {
    let mut doubts = BTreeSet::new();
    for (id, survey) in &after.surveys {
        let forgotten = survey.unknown_recipients.iter().filter(|name| first.confirmed.contains(*name));
        doubts.extend(survey.declined.keys().chain(forgotten).map(|name| (name, *id)));
    }
    doubts
}

/// Judges the routes from each node that has led. Leadership may have returned to the old leader.
pub(super) fn judge(before: &Routes, after: &Routes, samples: &[Sample]) -> (Verdict, String) {
    let (Some(first), Some(last)) = (before.of_leader(), after.of_leader()) else {
        return (Unchecked, "the leader did not try the routes before and after".into());
    };
    let led = samples.iter().filter(|sample| sample.leads.is_some()).map(|sample| sample.node);
    let failed = failures(before, after, &led.chain(after.leader).collect());
    if !failed.is_empty() {
        let name = |(route, node, why): &(&str, u64, &str)| format!("{route} fails from node {node} ({why})");
        let examples = Vec::from_iter(failed.iter().take(EXAMPLES_MAX).map(name)).join("; ");
        return (Broken, format!("{} worked before: {examples}", counted(failed.len(), "route")));
    }
    if let Some((route, Some(why))) = last.routes.first_key_value()
        && last.routes.values().all(Option::is_some)
    {
        let all = counted(last.routes.len() + last.untried, "route");
        return (
            Unchecked,
            format!("0 of {all} work, and none worked before the drill: {route} fails ({why})"),
        );
    }
    let (doubtful, doubting_nodes): (BTreeSet<_>, BTreeSet<_>) = doubts(first, after).into_iter().unzip();
    let working = last.routes.iter().filter(|(name, why)| why.is_none() && !doubtful.contains(name)).count();
    let mut finding = match last.routes.len() + last.untried {
        0 => "the cluster has no routes".into(),
        all if !doubtful.is_empty() => format!("{working} of {} work", counted(all, "route")),
        all => format!("{working} of {} work, and none has stopped working", counted(all, "route")),
    };
    if let Some(route) = doubtful.first() {
        let count = doubtful.len();
        let nodes = name_nodes(&doubting_nodes);
        finding += &format!("; {count} did not accept a test from {nodes}: see `route check {route}`");
    }
    let elsewhere = failures(before, after, &after.surveys.keys().copied().collect());
    if let Some((route, ..)) = elsewhere.first() {
        let nodes = name_nodes(&elsewhere.iter().map(|(_, node, _)| *node).collect());
        finding += &format!("; but {nodes} could not serve all of them as leader: see `route check {route}`");
    }
    let is_tried = |(name, why): (&String, &Option<String>)| why.is_some() || last.routes.contains_key(name);
    let is_whole = last.untried == 0 || first.routes.iter().all(is_tried);
    if is_whole {
        (Kept, finding)
    } else {
        (Unchecked, format!("{} were not tried again", counted(last.untried, "route")))
    }
}

/// Says which routes were not shown to work, although [`judge`] found the promise kept.
pub(super) fn limit(before: &Routes, after: &Routes) -> Option<String> {
    let (first, last) = before.of_leader().zip(after.of_leader())?;
    let doubtful = BTreeSet::from_iter(doubts(first, after).into_iter().map(|(name, _)| name));
    let failing =
        Vec::from_iter(last.routes.iter().filter(|(name, why)| why.is_some() || doubtful.contains(name)));
    let all = last.routes.len() + last.untried;
    let count = failing.len() + last.untried;
    match failing.first() {
        _ if all == 0 => Some("the cluster has no routes to try".into()),
        Some((route, _)) => Some(format!("{count} of {all} passed no test: see `route check {route}`")),
        None => (count > 0).then(|| format!("{count} of {all} were not tried")),
    }
}

#[test]
fn a_route_whose_host_does_not_accept_the_test_does_not_count_as_working() {
    let survey = |reply: &str| {
        let name = String::from("a.example");
        let mut survey = RouteSurvey { routes: [(name.clone(), None)].into(), ..Default::default() };
        match reply {
            "250" => _ = survey.confirmed.insert(name),
            "unknown" => _ = survey.unknown_recipients.insert(name),
            _ => _ = survey.declined.insert(name, reply.into()),
        }
        survey
    };
    let routes = |[one, two]: [&str; 2]| Routes {
        leader: Some(1),
        surveys: [(1, survey(one)), (2, survey(two))].into(),
    };
    let note =
        |nodes| format!("0 of 1 route work; 1 did not accept a test from {nodes}: see `route check a.");
    for (before, after, verdict, words) in [
        ("250", ["250", "250"], Kept, "1 of 1 route".into()),
        ("unknown", ["unknown", "unknown"], Kept, "1 of 1 route".into()),
        ("250", ["554 5.7.1 Access denied", "250"], Broken, "a.example fails from node 1 (554".into()),
        ("250", ["451 4.7.1 Greylisted", "250"], Kept, note("node 1")),
        ("250", ["250", "451 4.3.5 Broken"], Kept, note("node 2")),
        ("250", ["unknown", "unknown"], Kept, note("nodes 1 and 2")),
        ("250", ["for another domain on the same host: 550 no", "250"], Kept, note("node 1")),
        ("unknown", ["unknown", "554 no"], Kept, note("node 2")),
        ("554 no", ["554 no", "554 no"], Kept, note("nodes 1 and 2")),
    ] {
        let judged = judge(&routes([before; 2]), &routes(after), &[]);
        assert!(judged.0 == verdict && judged.1.contains(&words), "{before}, {after:?}: {judged:?}");
        assert_eq!(limit(&routes([before; 2]), &routes(after)).is_none(), words == "1 of 1 route");
    }
}
