//! Pure. The result of a drill. Its field names are the JSON output, on which scripts depend.
//!
//! With `--json`, the result goes to standard output and the timeline to standard error. An unknown
//! figure is `null`, never 0. A drill that was refused before any fault has no report.
//!
//! Whatever the verdict, the headline names a second or more without a quorum: no leader, and most
//! nodes unreachable or without contact with a majority. If no node answered at all it says that
//! instead, because the command itself may have been cut off.

use chrono::{DateTime, SecondsFormat};
use holdfast_control::operations::drill::record::DrillRecord;
use holdfast_control::operations::drill::search::SearchResult;
use holdfast_core::queue::drill_domain;
use holdfast_core::text::{Table, counted, measured_duration};
use serde::Serialize;

use super::catalog::Scenario;
use super::customers::CustomerMail;
use super::history::{Answer, Balance, Event, Evidence, FaultRecord, History, NodeState, Setup};
use super::verdict::{Check, Figures, Judge, NotShown, Verdict};

/// Most points of a plot.
const POINTS_MAX: u64 = 240;
const STEP_MIN_MS: u64 = 500;
/// Times from which a lost quorum or silence, and a pause in delivery, stand in the headline.
const NO_QUORUM_NOTED_FROM_MS: u64 = 1000;
const PAUSE_NOTED_FROM_MS: u64 = 10_000;
const OWN_METHOD: &str = "Any faults were the operator's own. The timeline shows what the drill saw of them.";

#[derive(Serialize)]
pub struct Summary {
    pub drill: &'static str,
    /// The label of the feed that was cut.
    pub(super) feed: Option<String>,
    /// The datacenter that crashed, or that ran alone.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) datacenter: Option<String>,
    pub(super) title: &'static str,
    pub(super) id: String,
    pub(super) cluster: String,
    pub(super) version: &'static str,
    /// RFC 3339, in UTC.
    pub started: String,
    pub verdict: Verdict,
    /// The verdict in words, behind any outage.
    pub(super) headline: String,
    pub(super) interrupted: Option<String>,
    #[serde(flatten)]
    pub(super) figures: Figures,
    pub(super) customer_mail: CustomerMail,
    pub(super) checks: Vec<Check>,
    /// All that the drill could not show, whatever the verdict.
    pub(super) not_shown: Vec<NotShown>,
    pub(super) before: Option<Balance>,
    pub(super) after: Option<Balance>,
    /// The clusters of a fleet's drill, whose balances replace `before` and `after`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub datacenters: Vec<DatacenterSummary>,
    pub(super) method: &'static str,
    pub(super) faults: Vec<FaultRecord>,
    pub(super) nodes: Vec<NodeSummary>,
    pub(super) timeline: Vec<Event>,
    pub(super) series: Series,
}

#[derive(Serialize)]
pub struct DatacenterSummary {
    pub name: String,
    pub(super) cluster: String,
    pub(super) before: Option<Balance>,
    pub(super) after: Option<Balance>,
}

#[derive(Serialize)]
pub(super) struct NodeSummary {
    /// In a fleet's drill, the node's number among all.
    pub(super) id: u64,
    /// In a fleet's drill, its cluster and its id there, as `lv/2`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) name: Option<String>,
    pub(super) power: String,
    pub(super) network: String,
    pub(super) accepted: usize,
    pub(super) refused: usize,
    pub(super) failed: usize,
    pub(super) search: Option<SearchResult>,
    /// Each state with its start and end.
    pub(super) states: Vec<(NodeState, u64, u64)>,
}

/// Values for each `step_ms` since the drill's start.
#[derive(Serialize)]
pub(super) struct Series {
    pub(super) step_ms: u64,
    pub(super) accepted: Vec<u64>,
    pub(super) delivered: Vec<u64>,
    /// The longest wait that ended at a living node.
    pub(super) wait_ms: Vec<u64>,
    /// The most messages in the whole queue.
    pub(super) queued: Vec<u64>,
}

impl Series {
    fn of(history: &History) -> Series {
        let times = history
            .sent
            .iter()
            .map(|sent| sent.ended_ms)
            .chain(history.received.iter().map(|copy| copy.at_ms));
        let end_ms = times.max().unwrap_or(0);
        let step_ms = (end_ms / POINTS_MAX + 1).next_multiple_of(STEP_MIN_MS);
        let fold = |values: &mut dyn Iterator<Item = (u64, u64)>, merge: fn(u64, u64) -> u64| {
            let mut points = vec![0; (end_ms / step_ms + 1) as usize];
            for (at_ms, value) in values {
                if let Some(point) = points.get_mut((at_ms / step_ms) as usize) {
                    *point = merge(*point, value);
                }
            }
            points
        };
        let accepted = history.sent.iter().filter(|sent| sent.is_accepted());
        let serving = history.samples.iter().filter(|sample| sample.state.is_serving());
        // Counts are raised by one, so that 0 marks a step without a poll, which repeats the last.
        let mut queued =
            fold(&mut serving.map(|sample| (sample.at_ms, sample.waiting.saturating_add(1))), u64::max);
        let mut last = 0;
        for point in &mut queued {
            last = point.checked_sub(1).unwrap_or(last);
            *point = last;
        }
        Series {
            step_ms,
            accepted: fold(&mut accepted.map(|sent| (sent.ended_ms, 1)), u64::saturating_add),
            delivered: fold(&mut history.received.iter().map(|copy| (copy.at_ms, 1)), u64::saturating_add),
            wait_ms: fold(
                &mut history.at_living_nodes().iter().map(|sent| (sent.ended_ms, sent.wait_ms())),
                u64::max,
            ),
            queued,
        }
    }

    pub(super) fn end_ms(&self) -> u64 {
        self.step_ms.saturating_mul(self.accepted.len() as u64)
    }
}

impl Summary {
    /// Returns the part that the cluster keeps.
    pub fn record(&self) -> DrillRecord {
        let title = [Some(self.title.into()), self.outage(), self.reservation()];
        DrillRecord {
            drill: self.label().map_or(self.drill.into(), |label| format!("{} {label}", self.drill)),
            title: Vec::from_iter(title.into_iter().flatten()).join(". "),
            started_at: self.started.clone().try_into().unwrap_or_default(),
            verdict: self.verdict,
        }
    }

    /// Returns the feed or the datacenter that failed.
    pub(super) fn label(&self) -> Option<&String> {
        self.feed.as_ref().or(self.datacenter.as_ref())
    }

    /// Returns each cluster's name, none outside a fleet, with its balances before and after.
    pub(super) fn balances(&self) -> Vec<(Option<&str>, [Option<Balance>; 2])> {
        match self.datacenters.as_slice() {
            [] => vec![(None, [self.before, self.after])],
            all => all.iter().map(|own| (Some(own.name.as_str()), [own.before, own.after])).collect(),
        }
    }

    /// Judges a drill; an own one without `scenario`.
    pub(super) fn new(
        scenario: Option<&Scenario>,
        setup: &Setup,
        history: &History,
        evidence: &Evidence,
    ) -> Summary {
        let judge = Judge::new(setup, history, evidence);
        let checks = judge.checks(scenario.is_some());
        let series = Series::of(history);
        let end_ms = series.end_ms();
        let nodes = setup.members.iter().map(|member| {
            let count = |is: fn(&Answer) -> bool| {
                history.sent.iter().filter(|sent| sent.node == member.id && is(&sent.answer)).count()
            };
            let states = history.states(member.id).into_iter().filter(|(_, from, _)| *from < end_ms);
            NodeSummary {
                id: member.id,
                name: setup
                    .datacenters
                    .iter()
                    .find_map(|(it, _)| Some(format!("{}/{}", it.name, it.id(member.id)?))),
                power: member.power.clone(),
                network: member.network.clone(),
                accepted: count(|answer| *answer == Answer::Accepted),
                refused: count(|answer| matches!(answer, Answer::Refused(_))),
                failed: count(|answer| matches!(answer, Answer::Failed(_))),
                search: evidence.searches.get(&member.id).cloned(),
                states: states.map(|(state, from, to)| (state, from, to.min(end_ms))).collect(),
            }
        });
        let drill = scenario.map(|scenario| scenario.drill);
        let started = DateTime::from_timestamp_millis(setup.started_unix_ms).unwrap_or_default();
        let label = scenario.map(|scenario| scenario.label.clone()).filter(|label| !label.is_empty());
        let datacenters =
            setup.datacenters.iter().enumerate().map(|(index, (place, own))| DatacenterSummary {
                name: place.name.clone(),
                cluster: own.cluster.clone(),
                before: own.before.first().copied(),
                after: evidence.datacenters.get(index).and_then(|own| own.after.first().copied()),
            });
        let summary = Summary {
            headline: String::new(),
            drill: drill.map_or("own", |drill| drill.name),
            feed: label.clone().filter(|_| setup.datacenters.is_empty()),
            datacenter: label.filter(|_| !setup.datacenters.is_empty()),
            datacenters: datacenters.collect(),
            title: drill.map_or("The operator's own scenario", |drill| drill.title),
            id: drill_domain::id(&setup.secret),
            cluster: setup.cluster.clone(),
            version: env!("CARGO_PKG_VERSION"),
            started: started.to_rfc3339_opts(SecondsFormat::Secs, true),
            verdict: checks.iter().map(|check| check.verdict).max().unwrap_or(Verdict::Unchecked),
            interrupted: evidence.interrupted.clone(),
            figures: judge.figures(),
            not_shown: judge.not_shown(&checks),
            customer_mail: judge.customers,
            checks,
            before: setup.before.first().copied(),
            after: evidence.after.first().copied(),
            method: drill.map_or(OWN_METHOD, |drill| drill.cause.method()),
            faults: history.faults.clone(),
            nodes: nodes.collect(),
            timeline: history.events.clone(),
            series,
        };
        Summary { headline: summary.word_verdict(), ..summary }
    }

    /// Names the gravest outage that the drill saw and did not intend.
    fn outage(&self) -> Option<String> {
        let Figures { no_quorum_ms, no_answer_ms, not_accepted, delivery_pause_ms, .. } = self.figures;
        let is_own = self.method == OWN_METHOD;
        let pause_ms = delivery_pause_ms.filter(|ms| is_own && *ms >= PAUSE_NOTED_FROM_MS);
        let no_quorum = format!("The cluster had no quorum for {}", measured_duration(no_quorum_ms));
        (no_quorum_ms >= NO_QUORUM_NOTED_FROM_MS)
            .then_some(no_quorum)
            .or((no_answer_ms >= NO_QUORUM_NOTED_FROM_MS)
                .then(|| format!("No node answered for {}", measured_duration(no_answer_ms))))
            .or(pause_ms.map(|ms| format!("Delivery stood still for {}", measured_duration(ms))))
            .or((is_own && not_accepted > 0)
                .then(|| format!("Living nodes turned away {}", counted(not_accepted, "message"))))
    }

    /// Names what the verdict "kept" does not cover. Any other verdict claims nothing.
    fn reservation(&self) -> Option<String> {
        let subjects = Vec::from_iter(self.not_shown.iter().map(|it| it.subject.to_lowercase()));
        (self.verdict == Verdict::Kept && !subjects.is_empty())
            .then(|| format!("Not shown: {}", subjects.join(", ")))
    }

    fn word_verdict(&self) -> String {
        let verdict = match (self.outage(), self.verdict) {
            (None, Verdict::Kept) if self.not_shown.is_empty() => "All promises were kept".into(),
            (None, Verdict::Kept) => "No promise was seen to break".into(),
            (None, Verdict::Unchecked) => "Not everything could be checked".into(),
            (None, Verdict::Broken) => "A promise was broken".into(),
            (Some(outage), Verdict::Kept) => format!("{outage}; no accepted mail was lost"),
            (Some(outage), Verdict::Unchecked) => format!("{outage}, and not everything could be checked"),
            (Some(outage), Verdict::Broken) => format!("{outage}, and a promise was broken"),
        };
        let repeats = self.customer_mail.repeats_in_words().filter(|_| self.verdict != Verdict::Broken);
        let repeats = repeats.map(|repeats| format!("; {repeats}")).unwrap_or_default();
        let reservation =
            self.reservation().map(|reservation| format!(". {reservation}")).unwrap_or_default();
        format!("{verdict}{repeats}{reservation}")
    }

    /// True if all promises were shown to be kept, without an outage.
    pub(super) fn is_flawless(&self) -> bool {
        self.verdict == Verdict::Kept && self.not_shown.is_empty() && self.outage().is_none()
    }

    /// Returns the verdict, the subject and the finding of each check, with all that was not shown last.
    pub(super) fn check_rows(&self) -> impl Iterator<Item = (Verdict, &'static str, &str)> {
        let made = self.checks.iter().filter(|check| check.verdict != Verdict::Unchecked);
        let not_shown = self.not_shown.iter().map(|it| (Verdict::Unchecked, it.subject, it.reason.as_str()));
        made.map(|check| (check.verdict, check.promise, check.finding.as_str())).chain(not_shown)
    }

    /// Returns each figure's label and value, and whether it is alarming.
    pub(super) fn figure_rows(&self) -> [(&'static str, String, bool); 9] {
        let figures = &self.figures;
        let count = |count: Option<usize>| count.map_or("unknown".into(), |count| count.to_string());
        let span = |ms: Option<u64>| ms.map_or("unknown".into(), measured_duration);
        [
            ("accepted", figures.accepted.to_string(), false),
            ("delivered", figures.delivered.to_string(), false),
            ("lost", count(figures.lost), figures.lost > Some(0)),
            ("delivered twice", figures.twice.to_string(), false),
            ("turned away at a living node", figures.not_accepted.to_string(), figures.not_accepted > 0),
            ("longest wait at a living node", span(figures.longest_wait_ms), false),
            ("longest pause in delivery", span(figures.delivery_pause_ms), false),
            ("time without a quorum", span(Some(figures.no_quorum_ms)), figures.no_quorum_ms > 0),
            ("bodies readable anywhere", count(figures.bodies_readable), figures.bodies_readable > Some(0)),
        ]
    }

    /// Returns the verdict as the terminal shows it.
    pub fn text(&self) -> String {
        let figures = Table::new(0).left("", 33).right("", 8);
        let row = |(label, value, _): (&str, String, bool)| figures.row(&[&format!("  {label}"), &value]);
        let mut lines = vec![String::from("test mail")];
        lines.extend(self.figure_rows().map(row));
        lines.push("\nreal mail".into());
        lines.extend(self.customer_mail.rows().map(row));
        for (name, balances) in self.balances() {
            lines.extend(balance_lines(name.unwrap_or("whole cluster"), balances));
        }
        lines.push(String::new());
        for (verdict, subject, finding) in self.check_rows() {
            let word = match verdict {
                Verdict::Kept => "kept",
                Verdict::Unchecked => "NOT SHOWN",
                Verdict::Broken => "BROKEN",
            };
            lines.push(format!("{word:<10}{subject}: {finding}"));
        }
        lines.push(format!("\n{}.", self.headline));
        lines.join("\n")
    }
}

/// Words one cluster's balances. Adopted mail counts as accepted, quarantined as waiting, ceded as settled otherwise.
fn balance_lines(name: &str, [before, after]: [Option<Balance>; 2]) -> [String; 3] {
    let line = |when: &str, balance: Option<Balance>| {
        let Some(Balance { ledger, waiting, .. }) = balance else {
            return format!("  {when:<8}{:>14}", "unknown");
        };
        let sign = if ledger.balances(waiting) { '=' } else { '≠' };
        let waiting = waiting + ledger.quarantined;
        let entered = ledger.accepted + ledger.adopted;
        let otherwise = ledger.settled_otherwise() + ledger.ceded;
        let line = format!(
            "  {when:<8}{entered:>14} {sign} {:>10} + {waiting:>7} + {otherwise:>17}",
            ledger.handed_off
        );
        match (ledger.adopted, ledger.ceded) {
            (0, 0) => line,
            (adopted, ceded) => format!("{line}   with {adopted} adopted, {ceded} ceded"),
        }
    };
    [
        format!("\n{name:<15} accepted = delivered + waiting + finished otherwise"),
        line("before", before),
        line("after", after),
    ]
}
