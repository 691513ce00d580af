//! Pure. The layout of `holdfast top`, and the rates between two polls.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use holdfast_control::admin::answers::shape::Shape;
use holdfast_control::admin::answers::status::Status;
use holdfast_control::operations::node_status::NodeActivity;
use holdfast_core::queue::ledger::Ledger;
use holdfast_core::text::{Table, counted, or_dash, short_duration};
use holdfast_relay::deliver::shape::DomainState;

use super::shape;

/// Polls that the graphs can show.
const HISTORY_MAX: usize = 300;
const BARS: [char; 8] = ['▁', '▂', '▃', '▄', '▅', '▆', '▇', '█'];
/// Columns of a graph's line before its bars.
const LABEL_COLUMNS: usize = 24;
/// The graphs of rates, in the order of [`Point::rates`].
const RATES: [&str; 5] = ["accepted", "delivered", "deferred", "bounced", "refused"];

/// The meaning of a line, which decides its colour.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Tone {
    Plain,
    Heading,
    Good,
    Warning,
    Bad,
}

/// The answers of one poll.
struct Poll {
    at: Duration,
    status: Status,
    shape: Shape,
}

/// One column of the graphs.
struct Point {
    rates: [f64; RATES.len()],
    waiting: f64,
}

/// The last two polls, and the points before them.
#[derive(Default)]
pub(super) struct History {
    previous: Option<Poll>,
    last: Option<Poll>,
    points: VecDeque<Point>,
}

impl History {
    /// Adds the poll of time `at`.
    pub(super) fn add(&mut self, at: Duration, status: &Status, shape: &Shape) {
        self.previous = self.last.replace(Poll { at, status: status.clone(), shape: shape.clone() });
        if self.previous.is_none() {
            return;
        }
        let total = |count: fn(Ledger) -> u64| {
            self.change(&|poll| poll.status.queue.totals.map(count)).unwrap_or(0.0).max(0.0)
        };
        let of_nodes = |count: fn(&NodeActivity) -> u64| {
            status
                .nodes
                .iter()
                .filter_map(|node| self.node_rate(node.id, count))
                .fold(0.0, |sum, rate| sum + rate)
        };
        let rates = [
            total(|ledger| ledger.accepted),
            total(|ledger| ledger.handed_off),
            of_nodes(|activity| activity.deferred),
            total(|ledger| ledger.bounced),
            of_nodes(|activity| activity.refused),
        ];
        self.points.push_back(Point { rates, waiting: status.queue.messages as f64 });
        if self.points.len() > HISTORY_MAX {
            self.points.pop_front();
        }
    }

    /// Returns the last rates by name; `None` after the first poll.
    pub(super) fn rates(&self) -> Option<BTreeMap<&'static str, f64>> {
        self.points.back().map(|point| RATES.into_iter().zip(point.rates).collect())
    }

    /// Returns the change of a value per second between the last two polls.
    fn change(&self, value: &dyn Fn(&Poll) -> Option<u64>) -> Option<f64> {
        let previous = self.previous.as_ref()?;
        let last = self.last.as_ref()?;
        Some((value(last)? as f64 - value(previous)? as f64) / (last.at - previous.at).as_secs_f64())
    }

    /// Returns the rate of a node's counter; `None` if the node was away or has restarted.
    fn node_rate(&self, id: u64, count: fn(&NodeActivity) -> u64) -> Option<f64> {
        self.change(&|poll| poll.status.node(id)?.activity.as_ref().map(count)).filter(|rate| *rate >= 0.0)
    }
}

/// The lines of one screen.
#[derive(Default)]
pub(super) struct Screen {
    pub(super) lines: Vec<(Tone, String)>,
}

impl Screen {
    /// Lays out the last poll for a terminal of this size.
    pub(super) fn of(history: &History, time: &str, columns: usize, rows: usize) -> Screen {
        let mut screen = Screen::default();
        let Some(Poll { status, shape, .. }) = &history.last else { return screen };
        let (tone, verdict) = match &status.why_not {
            None if status.no_route => {
                (Tone::Good, "accepting mail only from clients that may relay: no route yet".into())
            }
            None => (Tone::Good, "accepting mail".into()),
            Some(why) => (Tone::Bad, format!("NOT accepting mail: {why}")),
        };
        let title = format!("{}  leader {}  {verdict}", status.cluster, or_dash(status.leader));
        screen.add(tone, format!("{title:0$} {time}", columns.saturating_sub(time.len() + 1)));
        status.fleet.iter().for_each(|fleet| screen.add(Tone::Plain, super::status::fleet_line(fleet)));
        status
            .problems
            .iter()
            .take(3)
            .for_each(|problem| screen.add(Tone::Bad, format!("PROBLEM: {problem}")));
        status.warnings.iter().take(3).for_each(|warning| screen.add(Tone::Warning, warning.clone()));
        screen.add_graphs(history, status, columns.saturating_sub(LABEL_COLUMNS));
        screen.add_nodes(history, status);
        screen.add_domains(history, shape, rows);
        screen
    }

    /// Shows why the cluster could not be asked.
    pub(super) fn of_failure(why: &str, time: &str) -> Screen {
        Screen { lines: format!("{time}  {why}").lines().map(|line| (Tone::Bad, line.into())).collect() }
    }

    fn add(&mut self, tone: Tone, line: String) {
        self.lines.push((tone, line.trim_end().into()));
    }

    fn add_graphs(&mut self, history: &History, status: &Status, width: usize) {
        let points: Vec<&Point> =
            history.points.iter().skip(history.points.len().saturating_sub(width)).collect();
        // The rates share one scale, so that their bars compare.
        let highest = points.iter().flat_map(|point| point.rates).fold(0.0, f64::max);
        self.add(Tone::Plain, String::new());
        for (at, name) in RATES.into_iter().enumerate() {
            let rate = rate_text(points.last().map(|point| point.rates[at]));
            let graph: String = points.iter().map(|point| bar(point.rates[at], highest)).collect();
            self.add(Tone::Plain, format!("{name:10}{rate:>10}/s  {graph}"));
        }
        let queue = &status.queue;
        let most = points.iter().map(|point| point.waiting).fold(0.0, f64::max);
        let graph: String = points.iter().map(|point| bar(point.waiting, most)).collect();
        self.add(Tone::Plain, format!("{:10}{:>10}    {graph}", "waiting", queue.messages));
        let megabytes = queue.bytes as f64 / f64::from(1 << 20);
        let deferred = queue.deferred;
        let held = or_dash(queue.held);
        let oldest = short_duration(queue.oldest_age_s);
        self.add(
            Tone::Plain,
            format!(
                "{:LABEL_COLUMNS$}{megabytes:.1} MiB, {deferred} deferred, {held} held, oldest {oldest}",
                ""
            ),
        );
    }

    fn add_nodes(&mut self, history: &History, status: &Status) {
        let table = Table::new(2)
            .right("node", 4)
            .left("role", 11)
            .gap(1)
            .right("sessions", 8)
            .right("accepted/s", 10)
            .right("refused/s", 9)
            .right("lag", 7)
            .right("free", 10)
            .gap(2)
            .left("", 0);
        self.add(Tone::Plain, String::new());
        self.add(Tone::Heading, table.heading());
        let newest = status.newest_index();
        for node in &status.nodes {
            let free =
                node.disk_free_bytes.map(|bytes| format!("{:.1} GiB", bytes as f64 / f64::from(1 << 30)));
            let row = table.row(&[
                &node.id,
                &node.role,
                &or_dash(node.activity.as_ref().map(|activity| activity.sessions)),
                &rate_text(history.node_rate(node.id, |activity| activity.accepted)),
                &rate_text(history.node_rate(node.id, |activity| activity.refused)),
                &or_dash(node.last_index.map(|index| newest - index)),
                &or_dash(free),
                &node.why_not.as_deref().filter(|why| node.role != *why).unwrap_or_default(),
            ]);
            self.add(if node.accepting { Tone::Plain } else { Tone::Bad }, row);
        }
    }

    fn add_domains(&mut self, history: &History, shape: &Shape, rows: usize) {
        let table = Table::new(1)
            .left("domain", shape::name_columns(&shape.domains))
            .right("waiting", 8)
            .right("change/s", 8)
            .right("oldest", 7)
            .gap(2)
            .left("state", 9)
            .left("next try", 10)
            .left("reason", 0);
        self.add(Tone::Plain, String::new());
        self.add(Tone::Heading, table.heading());
        let shown = shape.domains.len().min(rows.saturating_sub(self.lines.len() + 2));
        for domain in &shape.domains[..shown] {
            let waiting = |poll: &Poll| {
                Some(poll.shape.domains.iter().find(|it| it.domain == domain.domain)?.recipients)
            };
            let trend = history.change(&waiting).filter(|change| change.abs() >= 0.5);
            let tone = match (domain.is(DomainState::Active), domain.is(DomainState::Down)) {
                (true, _) => Tone::Plain,
                (_, true) => Tone::Bad,
                _ => Tone::Warning,
            };
            let row = table.row(&[
                &domain.domain,
                &domain.recipients,
                &trend.map(|change| format!("{change:+.0}")).unwrap_or_default(),
                &shape::oldest(domain),
                &domain.state,
                &shape::next_try(domain),
                &shape::reason(domain),
            ]);
            self.add(tone, row);
        }
        match shape.domain_count.saturating_sub(shown) {
            0 if shown == 0 => self.add(Tone::Plain, "no mail waits".into()),
            0 => {}
            more => self.add(Tone::Plain, format!("and {}", counted(more, "smaller domain"))),
        }
    }
}

fn rate_text(rate: Option<f64>) -> String {
    match rate {
        None => "-".into(),
        Some(rate) if rate > 0.0 && rate < 10.0 => format!("{rate:.1}"),
        Some(rate) => format!("{rate:.0}"),
    }
}

/// Returns the bar for `value` on a scale up to `highest`. Only zero is blank.
fn bar(value: f64, highest: f64) -> char {
    if value <= 0.0 { ' ' } else { BARS[((value / highest * 8.0).ceil() as usize).clamp(1, 8) - 1] }
}

#[cfg(test)]
mod tests {
    use holdfast_control::admin::answers::status::Node;

    use super::*;

    #[test]
    fn rates_follow_the_counters_and_survive_a_restart() {
        let mut history = History::default();
        let mut poll = |at_s, accepted: u64, refused: u64| {
            let activity = Some(NodeActivity { refused, ..NodeActivity::default() });
            let mut status =
                Status { nodes: vec![Node { id: 1, activity, ..Node::default() }], ..Status::default() };
            status.queue.totals = Some(Ledger { accepted, ..Ledger::default() });
            history.add(Duration::from_secs(at_s), &status, &Shape::default());
            // No size of terminal is too small.
            Screen::of(&history, "time", 0, 0);
            ["accepted", "refused"].map(|name| history.rates().map(|rates| rates[name]))
        };
        assert_eq!(poll(0, 100, 50), [None, None]);
        assert_eq!(poll(2, 300, 60), [Some(100.0), Some(5.0)]);
        assert_eq!(poll(3, 300, 1), [Some(0.0), Some(0.0)]);
    }
}
