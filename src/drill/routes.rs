//! Pure. Judges the real routes: each that worked before a drill must work after it.

use std::collections::BTreeSet;

use holdfast_control::operations::drill::inspect::name_nodes;
use holdfast_control::operations::drill::record::Verdict::{self, Broken, Kept, Unchecked};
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
            let refusal = survey.declined.get(name).filter(|reply| was_accepted && reply.starts_with('5'));
            survey.routes.get(name)?.as_ref().or(refusal).map(String::as_str)
        };
        nodes.iter().find_map(|id| Some((name.as_str(), *id, why_at(id)?)))
    };
    worked.filter_map(|(name, _)| failure(name)).collect()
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
    let working =
        last.routes.values().filter(|why| why.is_none()).count().saturating_sub(last.declined.len());
    let mut finding = match last.routes.len() + last.untried {
        0 => "the cluster has no routes".into(),
        all => format!("{working} of {} work, and none has stopped working", counted(all, "route")),
    };
    if let Some(route) = last.declined.keys().next() {
        finding += &format!("; {} did not accept a test: see `route check {route}`", last.declined.len());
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

#[test]
fn a_route_whose_host_declines_the_test_does_not_count_as_working() {
    use holdfast_control::operations::route_survey::RouteSurvey;
    let routes = |reply: Option<&str>| {
        let name = || String::from("a.example");
        let survey = RouteSurvey {
            routes: [(name(), None)].into(),
            confirmed: reply.is_none().then(name).into_iter().collect(),
            declined: reply.map(|reply| (name(), reply.into())).into_iter().collect(),
            untried: 0,
        };
        Routes { leader: Some(1), surveys: [(1, survey)].into() }
    };
    for (before, after, verdict, words) in [
        (None, None, Kept, "1 of 1 route"),
        (None, Some("554 5.7.1 Access denied"), Broken, "a.example fails from node 1 (554"),
        (None, Some("451 4.7.1 Greylisted"), Kept, "1 did not accept a test: see `route check a.example`"),
        (Some("554 no"), Some("554 no"), Kept, "0 of 1 route"),
    ] {
        let judged = judge(&routes(before), &routes(after), &[]);
        assert!(judged.0 == verdict && judged.1.contains(words), "{judged:?}");
    }
}
