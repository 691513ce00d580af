//! Collects the turns of `compare`, and writes them as a table, as JSON and as a plot.

use std::collections::BTreeMap;

use super::cases::{ACCEPT, AT_REST, Case, REAL, RELAY};
use super::load::Report;
use super::meter::{figure, hardware, median};
use super::plot;

/// The name of the system that is measured.
pub(super) const HOLDFAST: &str = "Holdfast, three nodes";
const RATE: &str = "messages/s";

/// The turns of each system, by its name.
type Turns = BTreeMap<String, Vec<f64>>;

/// The turns so far, by the name of what was measured.
#[derive(Default)]
pub(super) struct Results {
    systems: Vec<String>,
    rows: Vec<(String, Turns)>,
}

impl Results {
    pub(super) fn add(&mut self, system: &str, case: Case, measure: &str, value: f64) {
        let name = format!("{}, {measure}", case.title);
        eprintln!("{system}: {name}: {}", figure(value));
        if !self.systems.iter().any(|known| known == system) {
            self.systems.push(system.into());
        }
        let row = self.rows.iter().position(|(known, _)| *known == name).unwrap_or_else(|| {
            self.rows.push((name, BTreeMap::new()));
            self.rows.len() - 1
        });
        self.rows[row].1.entry(system.into()).or_default().push(value);
    }

    /// Adds the measures of an SMTP load that cost `cpu` seconds.
    pub(super) fn add_load(&mut self, system: &str, case: Case, report: &Report, cpu: f64) {
        let rate = report.number(if case.relays { "delivered/per_second" } else { "accepted/per_second" });
        self.add(system, case, RATE, rate);
        if [ACCEPT.name, RELAY.name, REAL.name, AT_REST.name].contains(&case.name) {
            self.add(system, case, "CPU µs for one", 1e6 * cpu / report.number("accepted/messages"));
            self.add(system, case, "final reply p99 ms", report.number("accepted/latency_ms/p99"));
        }
    }

    fn postfix(&self) -> Option<&String> {
        self.systems.iter().find(|name| name.starts_with("Postfix"))
    }

    /// Returns Holdfast's median divided by Postfix's, if both had turns.
    fn ratio(&self, turns: &Turns) -> Option<f64> {
        Some(median(turns.get(HOLDFAST)?) / median(turns.get(self.postfix()?)?))
    }

    pub(super) fn table(&self) -> String {
        let titles = self.systems.iter().map(String::as_str).chain(self.postfix().map(|_| "Ratio"));
        let titles = Vec::from_iter(titles);
        let mut table = format!("| | {} |\n|{}\n", titles.join(" | "), " --- |".repeat(1 + titles.len()));
        for (name, turns) in &self.rows {
            let medians = self.systems.iter().map(|system| turns.get(system).map(|turns| median(turns)));
            let values = medians.chain(self.postfix().map(|_| self.ratio(turns)));
            let cells = values.map(|value| value.map(figure).unwrap_or_default());
            table += &format!("| {name} | {} |\n", Vec::from_iter(cells).join(" | "));
        }
        table
    }

    pub(super) fn json(&self) -> serde_json::Value {
        serde_json::json!({ "hardware": hardware(), "runs": BTreeMap::from_iter(self.rows.clone()) })
    }

    /// Draws the rates that several systems have.
    pub(super) fn plot(&self, caption: &str) -> String {
        let groups = self.rows.iter().filter(|(_, turns)| turns.len() > 1).filter_map(|(name, turns)| {
            let case = name.strip_suffix(RATE)?.trim_end_matches([',', ' ']);
            let ratio = self.ratio(turns).map(|ratio| format!(": {ratio:.1} times the rate of Postfix"));
            let systems = self.systems.iter().filter_map(|system| Some((&**system, &**turns.get(system)?)));
            Some((format!("{case}{}", ratio.unwrap_or_default()), systems.collect()))
        });
        plot::bars(&Vec::from_iter(groups), caption)
    }
}
