//! The page of metrics, made from their names and help texts.
//!
//! A comment `Note: ...` just above a metric adds its labels, or whatever else its help leaves out.

use std::path::Path;

use super::markdown::{head, prose, section};
use super::source::{between, code, comment_above, constant, strings};

const INTRODUCTION: &str = "\
Each node serves these metrics at `/metrics` on its admin port. [Monitoring](../monitoring.md) says how to collect
them, and [Alerts](alerts.md) has the rules that use them. A gauge that says \"whether\" is 1 or 0.";
const COUNTERS: &str = "\
Counters start at 0 when a node starts. Each event is counted on one node, so sum them over the nodes.";
const QUEUE: &str = "Every node holds the whole queue, so do not sum these over the nodes.";
const STORAGE: &str = "The log is the Raft log. The scrub is the background check for disk damage.";
const FILTER: &str = "Except for the first, these are present only while some domain is filtered.";
const FLEET: &str = "\
Each node serves these with the label `datacenter`, for every cluster of the fleet. The values are those that it
last received, so take the maximum over the nodes. For a datacenter that does not answer, only its state, cell,
`primary`, `silent`, `heard_age_seconds` and the gauges of [steering](../steering.md) are present.
A *keeper* is a backup datacenter, and an *heir* the successor that takes over.";
const REFUSALS: &str = "\
The first row that matches a [reply](replies.md) gives the label `reason` of `holdfast_refusals_total`. Besides
these, `filter` counts refusals by the content filter, `sending` those of customers' outgoing mail, and
`outcome_unknown` connections that were closed because the fate of their message was not known.";

/// Returns the text of `docs/reference/metrics.md`.
pub(super) fn page(root: &Path) -> String {
    let admin = |file: &str| code(root, &format!("src/control/admin/{file}"));
    let counters = code(root, "src/events/counters.rs");
    let (node, rest) = split(&admin("metrics/mod.rs"), "fn add_queue(");
    let (queue, rest) = split(&rest, "fn add_filter(");
    let (filter, storage) = split(&rest, "fn add_storage(");
    let mut queue = rows(root, &queue, "");
    queue.extend(rows(root, &admin("metrics/delays.rs"), ""));
    queue.push(backup(&admin("backup.rs")));
    let columns = ["Metric", "Type", "Meaning"];
    head("Metrics", "the help text and the comment of each metric", INTRODUCTION)
        + &section("Mail", COUNTERS, &columns, &rows(root, &counters, ""))
        + &section("Queue", QUEUE, &columns, &queue)
        + &section("Node", "", &columns, &rows(root, &node, ""))
        + &section("Storage", STORAGE, &columns, &rows(root, &storage, ""))
        + &section("Filter", FILTER, &columns, &rows(root, &filter, ""))
        + &section("Capacity and customers", "", &columns, &rows(root, &admin("metrics/customers.rs"), ""))
        + &section("Fleet", FLEET, &columns, &rows(root, &admin("metrics/fleet.rs"), "fleet_"))
        + &section("Reasons of refusals", REFUSALS, &["Label", "Codes", "Status"], &refusals(&counters))
}

fn split(code: &str, function: &str) -> (String, String) {
    let (before, after) = code.split_once(function).expect(function);
    (before.into(), after.into())
}

/// Finds each `("name", "Help."` and `("name", help`. A name without `prefix` gets it.
fn rows(root: &Path, code: &str, prefix: &str) -> Vec<Vec<String>> {
    let mut rows = Vec::new();
    for (at, _) in code.match_indices('(') {
        let Some(rest) = code[at + 1..].trim_start().strip_prefix('"') else { continue };
        let Some((name, rest)) = rest.split_once("\",") else { continue };
        let help = match rest.trim_start() {
            _ if !name.chars().all(|c| c.is_ascii_lowercase() || c == '_') => continue,
            rest if rest.starts_with("help,") => code[..at].rsplit("let help =").next().unwrap_or_default(),
            rest if rest.starts_with('"') => rest,
            _ => continue,
        };
        let help = between(help, "\"", "\"");
        assert!(help.ends_with('.'), "the help of {name} is no sentence");
        let kind = match name {
            _ if code[..at].ends_with("histogram") => "histogram",
            _ if name.ends_with("_total") => "counter",
            _ => "gauge",
        };
        let comment = comment_above(code, at, 0);
        let note = comment.split_once("Note:").map_or("", |(_, note)| note);
        let name = format!("`holdfast_{prefix}{}`", name.trim_start_matches(prefix));
        rows.push(vec![name, kind.into(), prose(root, &format!("{help}{note}"))]);
    }
    rows
}

fn backup(code: &str) -> Vec<String> {
    let name = between(code, "let name = \"holdfast_", "\"");
    vec![format!("`holdfast_{name}`"), "gauge".into(), between(code, "# HELP {name} ", "\\n").into()]
}

fn refusals(counters: &str) -> Vec<Vec<String>> {
    let table = constant(counters, "REFUSAL_REASONS");
    let any = |text: &str| if text.is_empty() { "any".to_string() } else { text.into() };
    let rows = table.lines().filter(|line| line.contains('"')).map(|line| {
        let [label, status] = Vec::from_iter(strings(line))[..] else { panic!("no row: {line}") };
        vec![format!("`{label}`"), any(between(line, "[", "]")), any(status)]
    });
    rows.collect()
}
