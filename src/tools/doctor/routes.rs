//! Has every running member try the routes, because any of them may lead.

use std::collections::{BTreeMap, BTreeSet};

use holdfast_base::config::Config;
use holdfast_control::admin::calls::Call;
use holdfast_control::admin::client::AdminClient;
use holdfast_control::admin::routes::SurveyRoutes;
use holdfast_control::operations::drill::inspect::name_nodes;
use holdfast_control::operations::route_survey::RouteSurvey;
use holdfast_core::text::counted;

use super::finding::Findings;

/// Failing routes that are named.
const NAMED_MAX: usize = 20;

/// Checks the routes from the members `running`, each given with its admin address.
pub(super) async fn check(config: &Config, running: &BTreeMap<u64, String>, findings: &mut Findings) {
    let Ok(client) = AdminClient::as_node(config) else { return };
    let surveys = client.call_all(running, &Call::from(SurveyRoutes {})).await.answers(|id, why| {
        findings.warn(format!("node {id} did not try the routes; is it upgraded? {why:#}"));
    });
    judge(&surveys.into_iter().map(|(id, survey)| (id, survey.typed)).collect(), findings);
}

fn judge(surveys: &BTreeMap<u64, RouteSurvey>, findings: &mut Findings) {
    let names: BTreeSet<&String> = surveys.values().flat_map(|survey| survey.routes.keys()).collect();
    let mut failing = Vec::from_iter(names.iter().filter_map(|name| {
        let results =
            || surveys.iter().filter_map(|(id, survey)| Some((*id, survey.routes.get(*name)?.as_ref())));
        let why = results().find_map(|(_, why)| why)?;
        let nodes = |works| results().filter(|(_, why)| why.is_none() == works).map(|(id, _)| id).collect();
        let (good, bad): (BTreeSet<u64>, BTreeSet<u64>) = (nodes(true), nodes(false));
        Some((*name, good, bad, why))
    }));
    failing.sort_by_key(|(_, good, ..)| good.is_empty());
    for (name, good, bad, why) in failing.iter().take(NAMED_MAX) {
        if good.is_empty() {
            findings.warn(format!("{name} takes mail from no node now: {why}"));
        } else {
            let good = name_nodes(good);
            let bad = name_nodes(bad);
            findings.fail(format!(
                "{name} takes mail from {good}, but not from {bad} ({why}); have it admit every node's address"
            ));
        }
    }
    if failing.len() > NAMED_MAX {
        findings.warn(format!("{} more routes fail", failing.len() - NAMED_MAX));
    }
    let passing = || {
        names.iter().filter(|name| surveys.values().all(|it| !matches!(it.routes.get(**name), Some(Some(_)))))
    };
    warn_of_declined_tests(surveys, passing().map(|name| name.as_str()), findings);
    if let Some(untried) = surveys.values().map(|survey| survey.untried).max().filter(|count| *count > 0) {
        findings.warn(format!(
            "{} with little mail were not tried; use `route check`",
            counted(untried, "route")
        ));
    }
    if !names.is_empty() {
        let is_unconfirmed = |name: &str| surveys.values().any(|it| !it.confirmed.contains(name));
        let caveat = match passing().filter(|name| is_unconfirmed(name)).count() {
            0 => String::new(),
            count => format!("; for {count}, the test had no recipient that the host knows"),
        };
        findings.else_ok(format!(
            "{} tried from each of {}{caveat}",
            counted(names.len(), "route"),
            counted(surveys.len(), "node")
        ));
    }
}

/// Names those of `routes` whose host refused or deferred the test in words that may spare other mail.
fn warn_of_declined_tests<'a>(
    surveys: &BTreeMap<u64, RouteSurvey>,
    routes: impl Iterator<Item = &'a str>,
    findings: &mut Findings,
) {
    let mut warnings = routes.filter_map(|name| {
        let replies = || surveys.iter().filter_map(|(id, survey)| Some((*id, survey.declined.get(name)?)));
        let (_, reply) = replies().next()?;
        let nodes = name_nodes(&replies().map(|(id, _)| id).collect());
        Some(format!(
            "{name} did not accept a test from {nodes} ({reply}); send it a real message to be sure"
        ))
    });
    warnings.by_ref().take(NAMED_MAX).for_each(|warning| findings.warn(warning));
    if let more @ 1.. = warnings.count() {
        findings.warn(format!("{} did not accept a test", counted(more, "more route")));
    }
}
