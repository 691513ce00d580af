//! The page of alerts, made from the rules for Prometheus.
//!
//! This is no YAML parser. It reads `key: value` lines, and joins a value with the lines that are
//! indented below it.
#![expect(clippy::disallowed_methods, reason = "it reads the source tree")]

use std::path::Path;

const RULES: &str = "config/monitoring/alerts.yml";
/// The page on a machine that has the package.
const INSTALLED: &str = "/usr/share/doc/holdfast/html/reference/alerts.html";
/// The heading of each group of rules.
const GROUPS: [(&str, &str); 2] = [("holdfast", "One cluster"), ("holdfast-fleet", "Several datacenters")];
const HEAD: &str = "\
# Alerts

<!-- Generated from config/monitoring/alerts.yml. Change that file, not this page. -->

These are the alerts in `/usr/share/holdfast/alerts.yml`. Each carries the text below as its `description`.
[Monitoring](../monitoring.md) says how to load them, and [Metrics](../reference/metrics.md) explains the conditions.
";

/// Returns the text of `docs/reference/alerts.md`.
pub(super) fn page(root: &Path) -> String {
    let rules = std::fs::read_to_string(root.join(RULES)).expect(RULES);
    let mut page = String::from(HEAD);
    for group in rules.split("\n  - name: ").skip(1) {
        let name = group.lines().next().unwrap_or_default();
        let (_, heading) = GROUPS.iter().find(|it| it.0 == name).expect("a heading for each group");
        page += &format!("\n## {heading}\n");
        page.extend(group.split("- alert: ").skip(1).map(section));
    }
    page
}

/// Returns the section of the rule that begins with its alert's name.
fn section(rule: &str) -> String {
    let name = rule.lines().next().unwrap_or_default();
    let field = |key| value(rule, key).unwrap_or_else(|| panic!("{name} has no {key}"));
    assert_eq!(field("runbook"), format!("{INSTALLED}#{}", name.to_lowercase()));
    let labels = field("labels");
    let severity = labels.split_once("severity: ").and_then(|it| it.1.split([' ', ',']).next());
    format!(
        "\n### {name}\n\n{}\n\nSeverity `{}`, after {} of `{}`\n",
        with_links(&field("description")),
        severity.unwrap_or_else(|| panic!("{name} has no severity")),
        field("for"),
        field("expr").replace('\n', " "),
    )
}

/// Returns the lines of the value of `key`, without their indentation.
fn value(rule: &str, key: &str) -> Option<String> {
    let indentation = |line: &str| line.len() - line.trim_start().len();
    let mut lines = rule.lines();
    let (depth, first) = lines.find_map(|line| {
        Some((indentation(line), line.trim_start().strip_prefix(key)?.strip_prefix(": ")?))
    })?;
    let rest = lines.take_while(|line| indentation(line) > depth).map(str::trim);
    Some(Vec::from_iter([first].into_iter().filter(|it| *it != ">-").chain(rest)).join("\n"))
}

/// Turns each name of a page, which is relative to the manual's folder, into a link.
fn with_links(text: &str) -> String {
    let words = text.split_inclusive([' ', '\n']).map(|word| match word.split_once(".md") {
        Some((page, rest)) => format!("[{page}.md](../{page}.md){rest}"),
        None => word.to_owned(),
    });
    words.collect()
}
