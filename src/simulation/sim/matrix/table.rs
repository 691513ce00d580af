//! Pure. Words the runs of the matrix as the manual's table.

use super::cell::{Cell, Failure, Part, Place};
use super::checker::{History, Phase, SERVED_WITHIN};

/// The table's first two lines.
pub const HEADING: &str = "| Fault | Where | What Holdfast does | Mail is delayed up to | If the leader then dies | \
                           What the operator sees |\n| --- | --- | --- | --- | --- | --- |\n";

/// The page of the manual that ends with the table.
pub const PAGE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/reference/faults.md");

/// Returns the first two columns of a cell's row.
pub fn start_of_row(cell: Cell) -> String {
    use Failure::*;
    let fault = match (cell.part, cell.failure) {
        (Part::Disk, Slow) => "A disk syncs in 1 s".into(),
        (Part::Disk, Low) => "A disk is too full for copies".into(),
        (Part::Clock, Slow) => "A clock is 15 % slow".into(),
        (Part::Clock, Hung) => "A machine is frozen".into(),
        (Part::Clock, _) => "A machine freezes again and again".into(),
        (Part::Resolver, NoCallsOut) => "The name server answers only from its cache".into(),
        (Part::InternalResolver, _) => "The name server knows only internal names".into(),
        (Part::Load, _) => "Load alone".into(),
        (part, failure) => format!("{} {}", subject(part), predicate(failure)),
    };
    let place = match cell.place {
        _ if cell.is_control() => "Cluster",
        Place::Leader => "Leader",
        Place::LeaderInPair => "Leader, in a fleet of two",
        Place::Follower => "Follower",
        Place::Datacenter => "Datacenter",
    };
    format!("| {fault} | {place} |")
}

fn subject(part: Part) -> &'static str {
    match part {
        Part::Disk => "A disk",
        Part::PeerLink => "The link to the other nodes",
        Part::FleetLink => "The link to the other datacenters",
        Part::Resolver | Part::InternalResolver => "The name server",
        Part::Clock => "A clock",
        Part::Scanner => "The scanner",
        Part::Destination => "The way to a destination",
        Part::LogReader => "The mail log's reader",
        Part::Load => "The load",
        Part::CustomersServer => "A customer's own server",
    }
}

fn predicate(failure: Failure) -> &'static str {
    match failure {
        Failure::Slow => "is slow",
        Failure::Hung => "hangs",
        Failure::Full | Failure::Low => "is full",
        Failure::Narrow => "is narrow",
        Failure::NoCallsIn => "lets no calls in",
        Failure::NoCallsOut => "lets no calls out",
        Failure::DropsLarge => "drops large packets",
        Failure::DropsLargeIn => "lets no large packets in",
        Failure::Refused => "refuses connections",
        Failure::LacksZone => "hangs for one zone",
        Failure::Flapping => "flaps",
    }
}

/// Returns the row of a run.
pub fn row(history: &History) -> String {
    let cell = history.cell;
    let [failing, leaderless, _] = &history.phases;
    let place = if cell.place == Place::Datacenter { "datacenter" } else { "node" };
    let actions = [
        (failing.leader_changes > 0 && matches!(cell.place, Place::Leader | Place::LeaderInPair))
            .then(|| "moves leadership".into()),
        (!failing.unready.is_empty()).then(|| format!("takes no mail at the {place}")),
        failing.is_mail_moved.then(|| "moves the mail to another datacenter".into()),
        failing.has_detour.then(|| "delivers through another datacenter".into()),
    ];
    let mut does = Vec::<String>::from_iter(actions.into_iter().flatten()).join(", ");
    does = if does.is_empty() { "Carries on".into() } else { does[..1].to_uppercase() + &does[1..] };
    let time = |phase: &Phase| match phase.served_after() {
        _ if cell.part == Part::CustomersServer => "It waits".into(),
        time if time > cell.limit() => "It waits".into(),
        time => format!("{} s", time.max(phase.longest_delay()).as_millis().div_ceil(1000)),
    };
    let lines = || failing.looks_from(SERVED_WITHIN).flat_map(|look| look.lines());
    let named = cell.names().iter().find_map(|name| lines().find(|line| line.contains(name)));
    let seen = named.or(lines().next()).map_or("Green".into(), |line| format!("`{}`", first_clause(line)));
    format!("{} {does} | {} | {} | {seen} |\n", start_of_row(cell), time(failing), time(leaderless))
}

/// Cuts off a problem's advice and details.
fn first_clause(line: &str) -> String {
    let line = line.split(';').next().unwrap_or(line).replace('`', "");
    Vec::from_iter(line.split(": ").take(if line.contains("no mail") { 3 } else { 2 })).join(": ")
}
