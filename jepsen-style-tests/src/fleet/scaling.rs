//! Measures what one, two and three cells relay while each node has the same part of a core.
//!
//! One fleet of two datacenters grows cell by cell. Bytes are those on the loopback interface, so the run needs
//! a network namespace of its own.

use std::time::Duration;

use super::datacenters::Fleet;
use super::measure::{Table, servers, with_defaults};
use super::setup::Setup;
use crate::bench::load::Load;
use crate::bench::meter::{cpu_seconds, median};
use crate::machines::cgroup::Group;
use crate::tools::free_port;

const DATACENTERS: [&str; 2] = ["la", "lv"];
const NODES_PER_CELL: usize = 3 * DATACENTERS.len();
/// Enough to keep a cell's leaders busy.
const CONNECTIONS_PER_CELL: u64 = 96;
/// The period of a CPU quota.
const PERIOD: Duration = Duration::from_millis(50);
const TURNS: usize = 3;
/// The least rate of two and of three cells, as a multiple of one cell's.
const TARGETS: [f64; 2] = [1.7, 2.4];
/// The growth of a message's cost that counts as noise.
const COST_TOLERANCE: f64 = 1.1;

/// The medians of a step's turns.
struct Figures {
    per_second: f64,
    cpu_us: f64,
    bytes: f64,
}

fn loopback_bytes() -> f64 {
    let table = std::fs::read_to_string("/proc/net/dev").unwrap_or_default();
    let line = table.lines().find_map(|line| line.trim_start().strip_prefix("lo:"));
    line.and_then(|it| it.split_whitespace().next()?.parse().ok()).unwrap_or(f64::NAN)
}

/// Relays `messages` for each of the first `cells`, through the nodes with these process ids.
fn relay(fleet: &Fleet, sink: &str, cells: u64, messages: u64, pids: &[u32]) -> Result<Figures, String> {
    let connections = cells * CONNECTIONS_PER_CELL;
    let messages = cells * messages;
    let load = format!("--sink {sink} --connections {connections} --messages {messages}");
    let mut turns = Vec::new();
    for _ in 0..TURNS {
        let before = (cpu_seconds(pids), loopback_bytes());
        // An overloaded cell defers a few messages, which then do not count.
        let report = Load::start(&servers(fleet, pids.len()), &load)?.report()?;
        let [accepted, delivered, per_second] =
            ["accepted/messages", "delivered/messages", "delivered/per_second"].map(|it| report.number(it));
        if delivered != accepted || accepted < 0.99 * messages as f64 {
            return Err(format!(
                "of {messages} messages, {accepted} were accepted and {delivered} delivered"
            ));
        }
        let cpu_us = (cpu_seconds(pids) - before.0) * 1e6 / delivered;
        let bytes = (loopback_bytes() - before.1) / delivered;
        eprintln!("{cells} of 3 cells: {per_second:.0} a second, {cpu_us:.0} µs and {bytes:.0} bytes each");
        turns.push([per_second, cpu_us, bytes]);
    }
    let [per_second, cpu_us, bytes] =
        [0, 1, 2].map(|n| median(&Vec::from_iter(turns.iter().map(|it| it[n]))));
    Ok(Figures { per_second, cpu_us, bytes })
}

pub(super) fn measure(cpu_percent: u32, messages: u64, table: &mut Table) -> Result<(), String> {
    // Declared first, because a group can be removed only after its node has ended.
    let mut groups = Vec::new();
    let fleet = Fleet::unformed(with_defaults(Setup::of_cells(&DATACENTERS, 3)).without_relays());
    let pids = |name: &String| [1, 2, 3].map(|id| fleet.nodes(name).pid(id));
    let pids = Vec::from_iter(fleet.names().iter().flat_map(pids).flatten());
    let sink = format!("127.0.0.1:{}", free_port());
    fleet.form_first_cell();
    fleet.run("la", &format!("route set bench.test --to {sink} --max-connections 600"));
    let mut steps = Vec::new();
    for (cell, own) in (1..).zip(pids.chunks(NODES_PER_CELL)) {
        if cell > 1 {
            fleet.add_cell(cell);
        }
        fleet.of_cell(cell).iter().for_each(|name| fleet.wait_takes(name, "anybody@bench.test"));
        for pid in own {
            let group = Group::with_cpu(&format!("holdfast-cells-{pid}"), PERIOD * cpu_percent / 100, PERIOD);
            let group = group.and_then(|group| group.add(*pid).map(|()| group));
            groups.push(group.map_err(|why| format!("no CPU quota can be set: {why}"))?);
        }
        steps.push(relay(&fleet, &sink, cell, messages, &pids[..groups.len()])?);
    }
    let one = &steps[0];
    for ((more, target), cells) in steps[1..].iter().zip(TARGETS).zip(2..) {
        let ratio = more.per_second / one.per_second;
        table.row(
            &format!("Rate of {cells} cells, with {cpu_percent} % of a core for each node"),
            &format!("{ratio:.2} times: {:.0} against {:.0} a second", more.per_second, one.per_second),
            &format!("{target} times"),
            ratio >= target,
        );
        table.row(
            &format!("CPU and bytes for a message with {cells} cells"),
            &format!(
                "{:.0} against {:.0} µs; {:.0} against {:.0} bytes",
                more.cpu_us, one.cpu_us, more.bytes, one.bytes
            ),
            "within 10 %",
            more.cpu_us <= COST_TOLERANCE * one.cpu_us && more.bytes <= COST_TOLERANCE * one.bytes,
        );
    }
    Ok(())
}
