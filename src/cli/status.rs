//! `holdfast status`: the cluster, its nodes and its queue.

use std::collections::BTreeMap;
use std::process::ExitCode;

use holdfast_base::clock;
use holdfast_control::admin::answers::status::{Node, Status};
use holdfast_control::admin::calls::Item;
use holdfast_control::admin::client::Target;
use holdfast_control::admin::node::ShowStatus;
use holdfast_control::operations::capacity::Capacity;
use holdfast_control::operations::fleet_health::FleetHealth;
use holdfast_core::text::{Table, counted, or_dash, short_duration};

use super::access::{Access, block_on, client};
use super::{pki_status, shape};

/// Runs `status`. With `check`, the exit status tells the cluster's health.
pub(super) fn run(check: bool, access: &Access) -> anyhow::Result<ExitCode> {
    let status = of_leader(access)?;
    access.show(&status, print);
    let code = if status.is_good() { pki_status::check(&status, &access.identity_file()) } else { 1 };
    Ok(ExitCode::from(if check { code } else { 0 }))
}

/// Returns the leader's status, because another node may not have caught up yet. If the leader is
/// silent, returns another node's, marked as second-hand.
fn of_leader(access: &Access) -> anyhow::Result<Item<Status>> {
    let first = block_on(Box::pin(client(access)?.status()))?;
    let Some((id, admin)) = first.leader.and_then(|id| Some((id, first.node(id)?.admin.as_deref()?))) else {
        return Ok(first);
    };
    let why = match access.call_at(Target::At(id, admin), ShowStatus {}) {
        Ok(status) => return Ok(status),
        Err(why) => why,
    };
    eprintln!("holdfast: the leader does not answer, this is what another node knows: {why:#}");
    let typed = first.typed.with_silent_leader();
    Ok(Item { json: serde_json::json!(typed), typed })
}

fn print(status: &Status) {
    println!("cluster {}  leader {}  term {}", status.cluster, or_dash(status.leader), status.term);
    match &status.why_not {
        None if status.no_route => println!(
            "accepting mail only from clients that may relay\n\
             There is no route yet, so all others get 451. To receive mail for a domain, run `holdfast route set`"
        ),
        None => println!("accepting mail"),
        Some(why) => println!("NOT accepting mail: {why}"),
    }
    status.problems.iter().for_each(|problem| println!("PROBLEM: {problem}"));
    for node in status.nodes.iter().filter(|node| node.is_unreachable() && Some(node.id) != status.leader) {
        // An earlier version does not list it.
        let problem = format!("node {} does not answer", node.id);
        if !status.problems.contains(&problem) {
            println!("PROBLEM: {problem}");
        }
    }
    if status.stale && status.leader.and_then(|id| status.node(id)).is_some_and(|leader| !leader.healthy) {
        println!("stale: what follows is not the view of a working leader");
    } else if status.stale && status.leader.is_some() {
        println!("stale: this node is catching up after a start or an election; its counts may be short");
    } else if status.stale {
        println!("stale: this node knows of no quorum; what follows is its own view");
    }
    status.warnings.iter().for_each(|warning| println!("warning: {warning}"));
    print_nodes(&status.nodes);
    print_versions(&status.nodes);
    print_queue(status);
    print_filter(&status.nodes);
    print_capacity(&status.capacity, status.no_panel);
    status.fleet.iter().for_each(|fleet| println!("{}", fleet_line(fleet)));
}

/// Prints the shared bounds that are in use. Those of the panel mean nothing without one.
fn print_capacity(all: &[Capacity], no_panel: bool) {
    let is_shown = |it: &&Capacity| it.used > 0 && (!no_panel || !it.is_of_panel() || it.is_short());
    let table = Table::new(1).left("room for", 14).right("used", 12).right("of", 12).right("full", 6);
    for (number, it) in all.iter().filter(is_shown).enumerate() {
        if number == 0 {
            println!("{}", table.heading());
        }
        let [used, max] = it.amounts();
        println!("{}", table.row(&[&it.label(), &used, &max, &format!("{} %", it.percent())]));
    }
}

/// Prints the quarantine, the scanners and their judgements, if the filter is in use.
fn print_filter(nodes: &[Node]) {
    let all = || nodes.iter().filter_map(|node| node.filter.as_ref());
    let Some(tightest) = all().min_by_key(|it| it.quarantine_bytes_max) else { return };
    let [used, max] =
        [tightest.quarantine_bytes, tightest.quarantine_bytes_max].map(|bytes| bytes.div_ceil(1 << 20));
    println!("quarantine: {}, {used} of {max} MiB", counted(tightest.quarantined, "recipient"));
    let scanners = || all().flat_map(|it| it.scanners.values());
    let working = scanners().filter(|health| health.fault().is_none()).count();
    let mut line = format!("filter: {working} of {} work", counted(scanners().count(), "scanner"));
    if let Some(published) = scanners().filter_map(|health| health.signatures_unix_s).min() {
        line +=
            &format!(", virus signatures {} old", short_duration(clock::unix_s().saturating_sub(published)));
    }
    let mut judged = BTreeMap::<&str, u64>::new();
    all().flat_map(|it| &it.judged).for_each(|(class, count)| *judged.entry(class).or_default() += count);
    let judged = Vec::from_iter(judged.iter().map(|(class, count)| format!("{count} {class}")));
    println!(
        "{line}; judged since the nodes' start: {}",
        if judged.is_empty() { "nothing".into() } else { judged.join(", ") }
    );
}

/// Names the cluster's place in its fleet, and where the others are shown.
pub(super) fn fleet_line(fleet: &FleetHealth) -> String {
    let names = Vec::from_iter(fleet.outline.present().map(|cluster| &*cluster.name)).join(", ");
    let FleetHealth { outline, copies, .. } = fleet;
    format!(
        "fleet: this is {} of {names}, with copies of {}; `holdfast fleet status` shows all",
        outline.own,
        counted(copies, "message")
    )
}

fn print_nodes(nodes: &[Node]) {
    let table = Table::new(1)
        .right("node", 4)
        .left("role", 12)
        .left("healthy", 8)
        .left("power", 6)
        .left("network", 8)
        .right("last index", 12)
        .right("matched", 12)
        .right("free", 10)
        .right("scrubbed", 10)
        .gap(2)
        .left("delivers from", 0);
    println!("{}", table.heading());
    for node in nodes {
        let row = table.row(&[
            &node.id,
            &node.role,
            &if node.healthy { "yes" } else { "NO" },
            &node.placement.power,
            &node.placement.network,
            &or_dash(node.last_index),
            &or_dash(node.matched_index),
            &or_dash(node.disk_free_bytes.map(|bytes| format!("{} MiB", bytes >> 20))),
            &or_dash(node.scrub.as_ref().map(|scrub| format!("{}x+{}%", scrub.passes, scrub.percent))),
            &Vec::from_iter(node.egress.iter().flatten().map(ToString::to_string)).join(", "),
        ]);
        println!("{row}");
        print_notes(node);
    }
}

/// Prints a node's drain, dropped lines, damage and encryption below its row.
fn print_notes(node: &Node) {
    if node.is_drained() {
        println!("     drained, or stopping: it takes no mail");
    }
    for (name, output) in node.outputs.iter().filter(|(_, output)| output.dropped_lines > 0) {
        println!(
            "     {}: {} dropped since its start",
            name.replace('_', " "),
            counted(output.dropped_lines, "line")
        );
    }
    if let Some(scrub) = node.scrub.as_ref().filter(|scrub| scrub.damaged > 0) {
        let damaged = scrub.damaged;
        let to_mend = scrub.to_mend;
        println!("     damage was found in {damaged} places; {to_mend} bodies are still to be fetched");
    }
    if let Some(at_rest) = &node.at_rest
        && let Some(key) = &at_rest.key
    {
        let others = match at_rest.other_key_bytes {
            0 => String::new(),
            bytes => format!("; {} MiB are not yet", bytes >> 20),
        };
        println!("     encrypted with the at-rest key {key}{others}");
    }
}

/// Prints each version with the nodes that run it.
fn print_versions(nodes: &[Node]) {
    let mut versions: BTreeMap<&str, Vec<String>> = BTreeMap::new();
    for node in nodes.iter().filter(|node| !node.is_unreachable()) {
        let version = node.version.as_deref().unwrap_or("not reported");
        versions.entry(version).or_default().push(node.id.to_string());
    }
    let on = |(version, ids): (&str, Vec<String>)| {
        format!("{version} on node{} {}", if ids.len() > 1 { "s" } else { "" }, ids.join(", "))
    };
    println!("version: {}", Vec::from_iter(versions.into_iter().map(on)).join("; "));
}

/// Prints the queue's size, the largest domains whose mail does not flow, and the pauses.
fn print_queue(Status { queue, pauses, .. }: &Status) {
    println!(
        "queue: {} messages, {} bytes, {} deferred, {} held, oldest {} s",
        queue.messages,
        queue.bytes,
        queue.deferred,
        or_dash(queue.held),
        queue.oldest_age_s
    );
    queue.worst.iter().for_each(|domain| println!("  {}", shape::summary(domain)));
    for pause in pauses {
        let age = short_duration(clock::unix_s().saturating_sub(pause.since));
        println!("paused: {}, {age} ago, by {}: {}", pause.domain, pause.by, pause.because);
    }
}
