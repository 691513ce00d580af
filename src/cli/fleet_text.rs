//! The words and the table that `holdfast fleet` prints.

use std::collections::BTreeSet;
use std::fmt::Display;
use std::net::IpAddr;

use holdfast_control::operations::datacenters::conflicts::Conflicts;
use holdfast_control::operations::datacenters::joining::Place;
use holdfast_control::operations::datacenters::states::Changed;
use holdfast_control::operations::datacenters::status::{ClusterLine, FleetStatus, Timers};
use holdfast_control::operations::steering::availability::Availability;
use holdfast_core::text::{Table, counted, exact_duration, short_duration, thousands};

/// Age below which a report counts as of now.
const NOW_MS: u64 = 2500;

pub(super) fn print_status(status: &FleetStatus) {
    let width = status.clusters.iter().map(|line| line.name.len()).fold("cluster".len(), usize::max);
    let table = Table::new(2).left("cluster", width);
    let width = status.clusters.iter().map(|line| line.datacenter.len()).fold("datacenter".len(), usize::max);
    let table = if status.has_cells() { table.right("cell", 4).left("datacenter", width) } else { table };
    let table = table.left("state", 11);
    let is_steered = status.clusters.iter().any(|line| line.steering.listed.is_some());
    let table = if is_steered { table.right("listed", 6).right("load", 4) } else { table }
        .right("waiting", 9)
        .right("uncopied", 9)
        .right("copies", 9)
        .left("heard", 5)
        .left("settings", 0);
    println!("{}", table.heading());
    let mut lines = Vec::from_iter(&status.clusters);
    lines.sort_by_key(|line| line.cell);
    for line in lines {
        let current = |count: Option<u64>| count.filter(|_| line.is_heard()).map_or("?".into(), thousands);
        let (state, settings) = match (&*line.state, &*line.settings) {
            (state @ ("silent" | "lost" | "removed"), _) => (state.to_uppercase(), "?"),
            (state, "unknown") => (state.into(), "?"),
            (state, settings) => (format!("{state}{}", if line.alone { ", ALONE" } else { "" }), settings),
        };
        let waiting = match line.waiting {
            Some(last) if line.state == "silent" => format!("{}?", thousands(last)),
            waiting => current(waiting),
        };
        let heard = match line.heard_ms {
            None => "never".into(),
            Some(..NOW_MS) => "now".into(),
            Some(ms) => short_duration(ms / 1000),
        };
        let settings = if settings == "behind" { "BEHIND" } else { settings };
        let uncopied = current(line.uncopied);
        let copies = current(line.copies);
        let listed = line.steering.listed.as_ref().map_or(0, BTreeSet::len);
        let load = line.steering.load_percent.map_or("?".into(), |load| format!("{load}%"));
        let mut cells: Vec<&dyn Display> =
            vec![&line.name, &state, &waiting, &uncopied, &copies, &heard, &settings];
        if is_steered {
            cells.splice(2..2, [&listed as &dyn Display, &load]);
        }
        if status.has_cells() {
            cells.splice(1..1, [&line.cell as &dyn Display, &line.datacenter]);
        }
        println!("{}", table.row(&cells));
    }
    status.problems.iter().for_each(|problem| println!("PROBLEM: {problem}"));
    status.notes.iter().for_each(|note| println!("{note}"));
}

pub(super) fn print_availability(measured: &Availability) {
    let Some(share) = measured.share() else {
        return println!(
            "Nothing is measured yet: no listed address has passed a probe. See `holdfast fleet status`."
        );
    };
    let utc = |unix_s: u64| {
        chrono::DateTime::from_timestamp(unix_s as i64, 0).unwrap_or_default().format("%Y-%m-%d %H:%M:%S UTC")
    };
    println!(
        "{share} available in the {} since {}",
        short_duration(measured.measured_s),
        utc(measured.from_unix_s)
    );
    if measured.gaps.is_empty() {
        return println!("No gap");
    }
    println!("{}, {} in all:", counted(measured.gaps.len(), "gap"), short_duration(measured.unavailable_s));
    for gap in &measured.gaps {
        let lasts =
            if gap.from_unix_s + gap.seconds == measured.until_unix_s { ", and not over" } else { "" };
        println!("  {}  {}{lasts}", utc(gap.from_unix_s), short_duration(gap.seconds));
    }
}

pub(super) fn print_timers(timers: &Timers, status: &FleetStatus) {
    let words = |ms: Option<u64>| ms.map_or("never".into(), exact_duration);
    println!(
        "alone after: {}\ntake over after: {}",
        words(timers.alone_after_ms),
        words(timers.take_over_after_ms)
    );
    if timers.take_over_after_ms.is_some()
        && status.clusters.iter().any(|it| status.in_cell(it.cell).count() < 3)
    {
        eprintln!("note: without a third cluster there is no witness, so only operators take over");
    }
}

pub(super) fn note_unaware(names: &[String]) {
    for name in names {
        eprintln!("note: {name} has not heard of this yet, and will once it answers");
    }
}

pub(super) fn founded(Place { name, region, unchanged, .. }: &Place) -> String {
    let region = if region.is_empty() { String::new() } else { format!(" in the region {region}") };
    match unchanged {
        true => format!("{name} has founded its fleet{region} already"),
        false => format!(
            "{name} is cluster 0 and the primary of a new fleet{region}\n\
             Its mail has no copy elsewhere yet. Start an empty cluster, then: holdfast fleet add NAME"
        ),
    }
}

pub(super) fn added(line: &ClusterLine, needed: u64, status: &FleetStatus) -> String {
    let ClusterLine { name, number, .. } = line;
    let copies = thousands(line.copies.unwrap_or(0).min(needed));
    let needed = thousands(needed);
    let cell = if status.has_cells() { format!(", in cell {}", line.cell) } else { String::new() };
    let done =
        format!("{name} is cluster {number}{cell}; it has the settings and {copies} of {needed} copies");
    if line.state != "joined" {
        return done;
    } else if status.others(name).next().is_none() {
        return format!(
            "{done}\nIt needs a backup in another datacenter: holdfast fleet add NAME --cell {}",
            line.cell
        );
    }
    let is_new_cell = !line.cell.is_first() && status.others(name).all(|it| it.state == "joined");
    let chosen = if is_new_cell { format!("--cell {}", line.cell) } else { name.clone() };
    let new = || status.in_cell(line.cell).filter(|it| is_new_cell || it.name == *name);
    let egress = &new().flat_map(|it| it.egress.clone()).collect();
    let public = &new().flat_map(|it| it.public.clone()).collect();
    let list = |addresses: &BTreeSet<IpAddr>, otherwise: &str| {
        if addresses.is_empty() {
            otherwise.into()
        } else {
            Vec::from_iter(addresses.iter().map(IpAddr::to_string)).join(", ")
        }
    };
    let egress = list(egress, "its source addresses");
    let public = list(public, "its nodes");
    let listing = match line.steering.listed {
        Some(_) => format!("The fleet then lists {public} by itself."),
        None => format!("After that, add {public} to the MX name."),
    };
    format!(
        "{done}\nIt takes no mail yet. Announce {egress} to customers, then: holdfast fleet open {chosen}\n{listing}"
    )
}

pub(super) fn opened(Changed { name, unchanged, .. }: &Changed) -> String {
    format!("{name} takes mail{}", if *unchanged { " already" } else { "" })
}

/// Returns the heir's name, and the number of messages with its noun.
fn inheritance(changed: &Changed) -> (&str, String) {
    let count = changed.adopted.unwrap_or(0);
    let noun = if count == 1 { "message" } else { "messages" };
    (changed.heir.as_deref().unwrap_or("no cluster"), format!("{} {noun}", thousands(count)))
}

pub(super) fn risk_of_force(plan: &Changed, status: &FleetStatus) -> String {
    let name = &plan.name;
    let (heir, messages) = inheritance(plan);
    let away = status.others(name).filter(|other| !other.is_working() && other.state != "lost");
    let away = String::from_iter(away.map(|other| format!(" or {}", other.name)));
    let mut text = format!(
        "{heir} holds {messages} of {name}. If {name}{away} still runs, up to {messages} may be delivered twice."
    );
    if status.cluster(name).is_some_and(ClusterLine::is_working) {
        text += &format!(
            "\n{name} answered a few seconds ago. If it still does, `holdfast fleet drain {name}` moves its mail without a duplicate."
        );
    }
    text
}

pub(super) fn taken_over(changed: &Changed) -> String {
    let name = &changed.name;
    let (heir, messages) = inheritance(changed);
    match changed.epoch {
        None => format!("{heir} would adopt about {messages} of {name}; nothing was changed"),
        Some(epoch) => format!("Epoch {epoch} of {name} is closed. {heir} adopted {messages}."),
    }
}

pub(super) fn drained(changed: &Changed) -> String {
    let name = &changed.name;
    let (heir, messages) = inheritance(changed);
    match changed {
        Changed { dry_run: true, state, .. } if state == "closed" => {
            format!("{name} can be closed; nothing was changed")
        }
        Changed { state, .. } if state == "closed" => {
            format!("{name} is closed: it takes no mail, and delivers or keeps what it has")
        }
        Changed { unchanged: true, .. } => format!("{name} is drained already"),
        Changed { dry_run: true, .. } => {
            format!("{heir} would adopt {messages} of {name}; nothing was changed")
        }
        Changed { leaves_one: true, .. } => format!(
            "{name} is drained. {heir} adopted {messages}.
\
             It is the only backup: if it stops, {heir} refuses mail until it runs without remote copies.
\
             To end the drain: holdfast fleet open {name}"
        ),
        _ => format!(
            "{name} is drained. {heir} adopted {messages}.
\
             It still keeps copies, and can be stopped. To end the drain: holdfast fleet open {name}"
        ),
    }
}

pub(super) fn removed(
    Changed { name, unchanged, dry_run, leaves_one, .. }: &Changed,
    before: &FleetStatus,
) -> String {
    let within = if before.has_cells() { " in its cell" } else { "" };
    let risk = format!("\nOne cluster remains{within}, and its mail has no copy elsewhere.");
    let risk = if *leaves_one { &*risk } else { "" };
    match (unchanged, dry_run) {
        (true, _) => format!("{name} was removed already"),
        (_, true) => format!("{name} can be removed; nothing was changed"),
        _ if is_lost(before, name) => format!(
            "{name} is no member of the fleet any more. Take its addresses out of the MX name.\n\
             Before you wipe any disk of it, look for mail that only it has, with `holdfast store export`.{risk}"
        ),
        _ => format!(
            "{name} is no member of the fleet any more. Take its addresses out of the MX name.\n\
             Stop its nodes and wipe their disks, which may still hold mail and customers' data.{risk}"
        ),
    }
}

pub(super) fn is_lost(status: &FleetStatus, name: &str) -> bool {
    status.cluster(name).is_some_and(|it| it.state == "lost")
}

pub(super) fn print_conflicts(Conflicts { total, conflicts }: &Conflicts) {
    if *total == 0 {
        return println!("No conflict is open.");
    }
    for it in conflicts {
        println!("{}  {}\n  kept:   {}\n  other:  {}", it.id, it.setting, it.kept, it.other);
        if !it.can_apply {
            println!("  To get the other value, change the setting in the usual way, then dismiss this.");
        }
    }
    if *total > conflicts.len() {
        println!("and {} more", thousands((total - conflicts.len()) as u64));
    }
    println!("\nTo keep a value:      holdfast fleet conflicts --dismiss ID");
    println!("To set the other one: holdfast fleet conflicts --apply ID");
}
