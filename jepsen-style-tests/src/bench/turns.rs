//! Has several systems relay the same load by turns, and prints their rates and their CPU.

use std::path::PathBuf;
use std::time::{Duration, Instant};

use super::meter::{cpu_seconds, figure, hardware, median};
use crate::panel::smarthost::Submitter;
use crate::run::customer::Customer;
use crate::run::nodes::Nodes;
use crate::run::sender::Client;
use crate::tools::wait_for;

pub(super) const CONNECTIONS: u64 = 48;
pub(super) const SENDER: &str = "ann@acme.example";

/// One system under one load.
#[derive(Clone, Copy)]
pub(super) struct Case<'a> {
    pub(super) title: &'static str,
    /// Opens a connection to the node with this id.
    pub(super) connect: &'a dyn Fn(u64) -> Submitter,
    pub(super) nodes: Option<&'a Nodes>,
    pub(super) message: &'a str,
    pub(super) count: u64,
    /// The messages a second of all connections together; as many as are answered if `None`.
    pub(super) rate: Option<u32>,
    /// Text that each relayed message must contain.
    pub(super) proof: &'static str,
}

impl<'a> Case<'a> {
    pub(super) fn row(self, sink: &'a Customer) -> Row<'a> {
        (self.title, Box::new(move || self.turn(sink)))
    }

    fn turn(self, sink: &Customer) -> [f64; 2] {
        let Case { message, count, rate, .. } = self;
        let clients = Vec::from_iter((0..CONNECTIONS).map(|n| (self.connect)(1 + n % 3)));
        measure(self.title, self.nodes, sink, (count * CONNECTIONS) as usize, self.proof, || {
            let began = Instant::now();
            std::thread::scope(|scope| {
                for (first, mut client) in (0..).zip(clients) {
                    scope.spawn(move || {
                        for number in (0..count).map(|n| first + n * CONNECTIONS) {
                            let due = rate.map(|rate| Duration::from_secs(number) / rate).unwrap_or_default();
                            std::thread::sleep(due.saturating_sub(began.elapsed()));
                            client.send(SENDER, "bob@test.example", message).expect("a 250");
                        }
                    });
                }
            });
        })
    }
}

/// Returns the messages in a second, and the nodes' microseconds of CPU for one. `load` sends
/// `all` messages, each of which must reach `sink` with the text `proof`.
pub(super) fn measure(
    title: &str,
    nodes: Option<&Nodes>,
    sink: &Customer,
    all: usize,
    proof: &str,
    load: impl FnOnce(),
) -> [f64; 2] {
    let pids = Vec::from_iter((1..=3).filter_map(|id| nodes?.pid(id)));
    let began = Instant::now();
    let cpu = cpu_seconds(&pids);
    load();
    wait_for("the deliveries", || sink.count() >= all);
    // Erasing and indexing count too.
    std::thread::sleep(Duration::from_secs(2));
    let cpu = nodes.map_or(f64::NAN, |_| cpu_seconds(&pids) - cpu);
    let taken = sink.drain();
    assert!(taken.iter().all(|(_, it)| String::from_utf8_lossy(&it.octets).contains(proof)), "{title}");
    [all as f64 / (taken[all - 1].0 - began).as_secs_f64(), cpu * 1e6 / all as f64]
}

pub(super) fn at_mx(nodes: &Nodes, id: u64) -> Submitter {
    Submitter(Client::connect(id, &nodes.smtp(id)).expect("a running node"))
}

pub(super) fn with_default_storage(_: u64, text: String) -> String {
    text.replace(
        "young_horizon = \"500ms\"\nsegment_bytes = \"8MiB\"\nreserve_bytes = \"16MiB\"",
        "reserve_bytes = \"256MiB\"",
    )
}

pub(super) fn plain_cluster(program: PathBuf, sink: &Customer) -> Nodes {
    let mut nodes = Nodes::prepare(with_default_storage);
    nodes.use_program(program);
    (1..=3).for_each(|id| nodes.start(id));
    nodes.wait_healthy();
    nodes.route("test.example", sink.address());
    nodes
}

/// A row's title, and the turn that measures its rate and its CPU.
pub(super) type Row<'a> = (&'static str, Box<dyn Fn() -> [f64; 2] + 'a>);

/// Gives each row a turn that warms up, then `runs` more, and prints the medians.
///
/// For each pair of titles in `ratios`, a second table divides their rates within each round.
pub(super) fn take_turns(rows: &[Row<'_>], runs: usize, ratios: &[[&str; 2]]) {
    let turn = |(title, turn): &Row<'_>| {
        let figures = turn();
        eprintln!("{title}: {}", figures.map(figure).join(" "));
        figures
    };
    let rounds = Vec::from_iter((0..=runs).map(|_| Vec::from_iter(rows.iter().map(turn)))).split_off(1);
    println!("| Relayed to the end | Messages/s | CPU µs for one, on three nodes |\n| --- | --- | --- |");
    for (row, (title, _)) in rows.iter().enumerate() {
        let of = |column: usize| figure(median(&Vec::from_iter(rounds.iter().map(|it| it[row][column]))));
        println!("| {title} | {} | {} |", of(0), of(1));
    }
    println!("\n| The rate of | Divided by that of | Median | Range |\n| --- | --- | --- | --- |");
    for [own, other] in ratios {
        let [a, b] = [own, other].map(|it| rows.iter().position(|row| row.0 == *it).expect("a row's title"));
        let mut found = Vec::from_iter(rounds.iter().map(|it| it[a][0] / it[b][0]));
        found.sort_by(f64::total_cmp);
        let [low, high] = [found.first(), found.last()].map(|it| it.copied().map(figure).unwrap_or_default());
        println!("| {own} | {other} | {} | {low} to {high} |", figure(median(&found)));
    }
    println!("\nMedians of {runs} turns on {}, which all processes share.", hardware());
}
