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
    let worked =
        before.of_leader().into_iter().flat_map(|survey| &survey.routes).filter(|(_, why)| why.is_none());
    let failure = |name: &'a String| {
        let why_at = |id: &u64| after.surveys.get(id)?.routes.get(name)?.as_deref();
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
    let working = last.routes.values().filter(|why| why.is_none()).count();
    let mut finding = match last.routes.len() + last.untried {
        0 => "the cluster has no routes".into(),
        all => format!("{working} of {} work, and none has stopped working", counted(all, "route")),
    };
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
