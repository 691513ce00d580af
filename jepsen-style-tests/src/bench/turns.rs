//! Has several systems relay the same load by turns, and prints their rates and their CPU.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use super::meter::{cpu_seconds, figure, hardware, median};
use crate::panel::PATIENCE;
use crate::panel::smarthost::Submitter;
use crate::run::customer::Customer;
use crate::run::nodes::Nodes;
use crate::run::sender::Client;
use crate::tools::wait_for;

const CONNECTIONS: u64 = 48;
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
    /// Text that each relayed message must contain.
    pub(super) proof: &'static str,
}

impl Case<'_> {
    /// Returns the messages in a second, and the nodes' microseconds of CPU for one.
    fn turn(self, sink: &Customer) -> [f64; 2] {
        let Case { message, count, .. } = self;
        let pids = Vec::from_iter((1..=3).filter_map(|id| self.nodes?.pid(id)));
        let clients = Vec::from_iter((0..CONNECTIONS).map(|n| (self.connect)(1 + n % 3)));
        let (began, cpu, all) = (Instant::now(), cpu_seconds(&pids), (count * CONNECTIONS) as usize);
        std::thread::scope(|scope| {
            for mut client in clients {
                scope.spawn(move || {
                    (0..count)
                        .for_each(|_| drop(client.send(SENDER, "bob@test.example", message).expect("a 250")))
                });
            }
        });
        wait_for("the deliveries", PATIENCE, || sink.count() >= all);
        // Erasing and indexing count too.
        std::thread::sleep(Duration::from_secs(2));
        let (cpu, taken) = (self.nodes.map_or(f64::NAN, |_| cpu_seconds(&pids) - cpu), sink.drain());
        assert!(
            taken.iter().all(|(_, it)| String::from_utf8_lossy(&it.octets).contains(self.proof)),
            "{}",
            self.title
        );
        [all as f64 / (taken[all - 1].0 - began).as_secs_f64(), cpu * 1e6 / all as f64]
    }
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

/// Gives each case a turn that warms up, then `runs` more, and prints the medians.
pub(super) fn take_turns(cases: &[Case<'_>], runs: usize, sink: &Customer) {
    let mut turns = BTreeMap::<_, Vec<_>>::new();
    for case in (0..=runs).flat_map(|_| cases) {
        let figures = case.turn(sink);
        eprintln!("{}: {}", case.title, figures.map(figure).join(" "));
        turns.entry(case.title).or_default().push(figures);
    }
    println!("| | Messages/s | CPU µs for one |\n| --- | --- | --- |");
    for (title, turns) in turns {
        let medians =
            [0, 1].map(|column| figure(median(&Vec::from_iter(turns[1..].iter().map(|it| it[column])))));
        println!("| {title} | {} |", medians.join(" | "));
    }
    println!("\nMedians of {} turns on {}, which all processes share.", runs, hardware());
}
