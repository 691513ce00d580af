//! Pure. The layout of `holdfast top`, and the rates between two polls.

use std::collections::VecDeque;
use std::time::Duration;

use serde_json::{Value, json};

use super::print::{counted, span, text};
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
    status: Value,
    shape: Value,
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

fn list(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

impl History {
    /// Adds the poll of time `at`.
    pub(super) fn add(&mut self, at: Duration, status: &Value, shape: &Value) {
        self.previous = self.last.replace(Poll { at, status: status.clone(), shape: shape.clone() });
        if self.previous.is_none() {
            return;
        }
        let total = |key: &str| {
            self.change(&|poll| poll.status["queue"]["totals"][key].as_f64()).unwrap_or(0.0).max(0.0)
        };
        let of_nodes = |key| {
            list(&status["nodes"])
                .iter()
                .filter_map(|node| self.node_rate(&node["id"], key))
                .fold(0.0, |sum, rate| sum + rate)
        };
        let rates = [
            total("accepted"),
            total("handed_off"),
            of_nodes("deferred"),
            total("bounced"),
            of_nodes("refused"),
        ];
        self.points.push_back(Point { rates, waiting: status["queue"]["messages"].as_f64().unwrap_or(0.0) });
        if self.points.len() > HISTORY_MAX {
            self.points.pop_front();
        }
    }

    /// Returns the last rates by name; null after the first poll.
    pub(super) fn rates(&self) -> Value {
        self.points
            .back()
            .map_or(Value::Null, |point| RATES.into_iter().zip(point.rates.map(|rate| json!(rate))).collect())
    }

    /// Returns the change of a value per second between the last two polls.
    fn change(&self, value: &dyn Fn(&Poll) -> Option<f64>) -> Option<f64> {
        let (previous, last) = (self.previous.as_ref()?, self.last.as_ref()?);
        Some((value(last)? - value(previous)?) / (last.at - previous.at).as_secs_f64())
    }

    /// Returns the rate of a node's counter; `None` if the node was away or has restarted.
    fn node_rate(&self, id: &Value, key: &str) -> Option<f64> {
        let count = |poll: &Poll| {
            list(&poll.status["nodes"]).iter().find(|it| it["id"] == *id)?["activity"][key].as_f64()
        };
        self.change(&count).filter(|rate| *rate >= 0.0)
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
        let (tone, verdict) = match status["why_not"].as_str() {
            None => (Tone::Good, "accepting mail".into()),
            Some(why) => (Tone::Bad, format!("NOT accepting mail: {why}")),
        };
        let title = format!("{}  leader {}  {verdict}", text(&status["cluster"]), text(&status["leader"]));
        screen.add(tone, format!("{title:0$} {time}", columns.saturating_sub(time.len() + 1)));
        list(&status["warnings"]).iter().take(3).for_each(|warning| screen.add(Tone::Warning, text(warning)));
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

    fn add_graphs(&mut self, history: &History, status: &Value, width: usize) {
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
        let (queue, most) = (&status["queue"], points.iter().map(|point| point.waiting).fold(0.0, f64::max));
        let graph: String = points.iter().map(|point| bar(point.waiting, most)).collect();
        self.add(Tone::Plain, format!("{:10}{:>10}    {graph}", "waiting", text(&queue["messages"])));
        let megabytes = queue["bytes"].as_f64().unwrap_or(0.0) / f64::from(1 << 20);
        let (deferred, held, oldest) = (
            text(&queue["deferred"]),
            text(&queue["held"]),
            span(queue["oldest_age_s"].as_u64().unwrap_or(0)),
        );
        self.add(
            Tone::Plain,
            format!(
                "{:LABEL_COLUMNS$}{megabytes:.1} MiB, {deferred} deferred, {held} held, oldest {oldest}",
                ""
            ),
        );
    }

    fn add_nodes(&mut self, history: &History, status: &Value) {
        let row = |[id, role, sessions, accepted, refused, lag, free, note]: [String; 8]| {
            format!(
                "{id:>4}  {role:11} {sessions:>8} {accepted:>10} {refused:>9} {lag:>7} {free:>10}  {note}"
            )
        };
        self.add(Tone::Plain, String::new());
        self.add(
            Tone::Heading,
            row(["node", "role", "sessions", "accepted/s", "refused/s", "lag", "free", ""].map(String::from)),
        );
        let newest =
            list(&status["nodes"]).iter().filter_map(|node| node["last_index"].as_u64()).max().unwrap_or(0);
        for node in list(&status["nodes"]) {
            let rate = |key| rate_text(history.node_rate(&node["id"], key));
            let lag = node["last_index"].as_u64().map_or("-".into(), |index| (newest - index).to_string());
            let free = node["disk_free_bytes"]
                .as_f64()
                .map_or("-".into(), |bytes| format!("{:.1} GiB", bytes / f64::from(1 << 30)));
            let note = node["why_not"].as_str().filter(|why| node["role"] != *why).unwrap_or_default().into();
            let (id, role, sessions) =
                (text(&node["id"]), text(&node["role"]), text(&node["activity"]["sessions"]));
            let tone = if node["accepting"] == true { Tone::Plain } else { Tone::Bad };
            self.add(tone, row([id, role, sessions, rate("accepted"), rate("refused"), lag, free, note]));
        }
    }

    fn add_domains(&mut self, history: &History, shape: &Value, rows: usize) {
        let domains = list(&shape["domains"]);
        let names = shape::name_columns(domains);
        let row = |[name, waiting, trend, oldest, state, next, why]: [String; 7]| {
            format!("{name:names$} {waiting:>8} {trend:>8} {oldest:>7}  {state:9}  {next:10}  {why}")
        };
        self.add(Tone::Plain, String::new());
        self.add(
            Tone::Heading,
            row(["domain", "waiting", "change/s", "oldest", "state", "next try", "reason"].map(String::from)),
        );
        let shown = domains.len().min(rows.saturating_sub(self.lines.len() + 2));
        for domain in &domains[..shown] {
            let waiting = |poll: &Poll| {
                list(&poll.shape["domains"]).iter().find(|it| it["domain"] == domain["domain"])?["recipients"]
                    .as_f64()
            };
            let trend = history
                .change(&waiting)
                .filter(|change| change.abs() >= 0.5)
                .map(|change| format!("{change:+.0}"));
            let tone = match domain["state"].as_str() {
                Some("active") => Tone::Plain,
                Some("down") => Tone::Bad,
                _ => Tone::Warning,
            };
            let [name, waiting, state] = ["domain", "recipients", "state"].map(|key| text(&domain[key]));
            let trend = trend.unwrap_or_default();
            self.add(
                tone,
                row([
                    name,
                    waiting,
                    trend,
                    shape::oldest(domain),
                    state,
                    shape::next_try(domain),
                    shape::reason(domain),
                ]),
            );
        }
        match shape["domain_count"].as_u64().unwrap_or(0).saturating_sub(shown as u64) {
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
    use super::*;

    #[test]
    fn rates_follow_the_counters_and_survive_a_restart() {
        let mut history = History::default();
        let mut poll = |at_s, accepted: u64, refused: u64| {
            let nodes = json!([{ "id": 1, "activity": { "refused": refused } }]);
            let status = json!({ "nodes": nodes, "queue": { "totals": { "accepted": accepted } } });
            history.add(Duration::from_secs(at_s), &status, &Value::Null);
            // No size of terminal is too small.
            Screen::of(&history, "time", 0, 0);
            ["accepted", "refused"].map(|name| history.rates()[name].as_f64())
        };
        assert_eq!(poll(0, 100, 50), [None, None]);
        assert_eq!(poll(2, 300, 60), [Some(100.0), Some(5.0)]);
        assert_eq!(poll(3, 300, 1), [Some(0.0), Some(0.0)]);
    }
}
