//! The faults of a run of a fleet. Each strikes one datacenter, and is mended as the runbooks say.

use super::datacenters::polled;
use super::trial::Trial;
use crate::run::workload::WAITING;
use crate::tools::PATIENCE;

/// A fault of a datacenter.
#[derive(Clone, Copy)]
pub struct Nemesis {
    /// Its name.
    pub name: &'static str,
    /// What it does.
    pub about: &'static str,
    /// Strikes the first datacenter, and mends it with commands at the second.
    pub(super) act: fn(&mut Trial, &str, &str),
}

const fn new(name: &'static str, about: &'static str, act: fn(&mut Trial, &str, &str)) -> Nemesis {
    Nemesis { name, about, act }
}

/// Those that any fleet can meet.
pub const ALL: [Nemesis; 12] = [
    new("cut-link", "one direction between two datacenters is cut for longer than a lease", cut_link),
    new("freeze-datacenter", "all its nodes stand still", freeze),
    new("fill-datacenter", "its disks have no room left", fill),
    new("kill-a-leader", "its leader is killed, and starts again", kill_leader),
    new("kill-datacenter", "all its nodes are killed, and return without a takeover", kill),
    new("lose-datacenter", "it is killed, is taken over, and returns whole", lose),
    new("isolate-datacenter", "it is cut off from the others, is taken over, and returns", isolate),
    new("burn", "it is destroyed with its disks, is taken over, and is built anew", burn),
    new("return-empty", "it returns with empty disks, is taken over, and is built anew", return_empty),
    new("restore", "it returns from older copies of its disks", restore),
    new("recover", "a node that lagged goes on alone, by `cluster recover`", recover),
    new("drain", "it hands its mail over, and is opened again", drain),
];

/// Those in which a part half works.
pub const PARTIAL: [Nemesis; 2] = [
    new("slow-quorum", "one follower's disk takes a second to sync, and the other stands still", slow_quorum),
    new("flap-a-leader", "its leader stands still for four seconds of every eight", flap_leader),
];

/// Those that need machines with public addresses.
pub const PUBLIC: [Nemesis; 2] = [
    new("darken-datacenter", "it loses network and power, is taken over, and returns", darken),
    new("close-port", "it is well inside, but nobody reaches its port 25", close_port),
];

/// Those that need two cells of three datacenters, and the name of a cluster of the first.
pub const OF_CELLS: [Nemesis; 3] = [
    new("burn-all-cells", "all its clusters are destroyed, taken over and built anew", burn_all_cells),
    new("kill-first-cell", "all clusters of the first cell are killed, and return", kill_first_cell),
    new("remove-cell", "the second cell is drained and removed, and a new one is added", remove_cell),
];

/// For a fault that no client may see.
const NOBODY: &[&str] = &[];

/// The faults of a fleet with public addresses that takes over by itself. Only the drain has an operator.
pub(super) fn unattended() -> Vec<Nemesis> {
    let needs_operator = ["burn", "return-empty", "restore", "recover"];
    ALL.into_iter().filter(|nemesis| !needs_operator.contains(&nemesis.name)).chain(PUBLIC).collect()
}

/// The one of this name.
pub fn named(name: &str) -> Option<Nemesis> {
    ALL.into_iter().chain(PARTIAL).find(|nemesis| nemesis.name == name)
}

/// Leaves 10 MiB waiting in a datacenter, and returns at a random moment of another 10 MiB.
fn load(trial: &mut Trial, victim: &str) {
    trial.send_large(victim, WAITING);
    trial.begin_large(victim);
    trial.pause(0, 1_200);
}

fn cut_link(trial: &mut Trial, victim: &str, other: &str) {
    trial.begin(NOBODY, format!("nothing gets from {victim} to {other}"));
    trial.fleet.cut(victim, other);
    trial.send_large(victim, "r");
    trial.pause(11_000, 13_000);
    trial.hold();
    trial.fleet.mend();
}

fn freeze(trial: &mut Trial, victim: &str, other: &str) {
    trial.begin(&[victim], format!("{victim} stands still"));
    trial.fleet.freeze(victim, true);
    trial.send_large(other, WAITING);
    trial.pause(3_000, 6_000);
    trial.hold();
    trial.fleet.freeze(victim, false);
}

fn fill(trial: &mut Trial, victim: &str, other: &str) {
    trial.begin(&[victim], format!("{victim} has no room"));
    trial.fleet.fill(victim, true);
    trial.send_large(other, WAITING);
    trial.pause(2_000, 4_000);
    trial.hold();
    trial.fleet.fill(victim, false);
}

fn kill_leader(trial: &mut Trial, victim: &str, _: &str) {
    let leader = trial.fleet.nodes(victim).wait_leader();
    trial.begin(&[victim], format!("node {leader}, the leader of {victim}, is killed"));
    trial.fleet.nodes_mut(victim).kill(leader);
    trial.pause(2_000, 4_000);
    trial.hold();
    trial.fleet.restart(victim);
}

fn slow_quorum(trial: &mut Trial, victim: &str, _: &str) {
    let slow = 1 + trial.fleet.nodes(victim).wait_leader() % 3;
    let frozen = 1 + slow % 3;
    trial
        .begin(&[victim], format!("node {slow} of {victim} has a slow disk, and node {frozen} stands still"));
    trial.fleet.slow_disk(victim, slow, true);
    let problem = format!("node {slow}: its disk takes");
    assert!(polled(PATIENCE, || trial.fleet.has_problem(victim, &problem)), "{victim} hides: {problem}");
    trial.fleet.nodes(victim).pause(frozen, true);
    trial.pause(12_000, 16_000);
    trial.hold();
    trial.fleet.nodes(victim).pause(frozen, false);
    trial.fleet.slow_disk(victim, slow, false);
}

fn flap_leader(trial: &mut Trial, victim: &str, _: &str) {
    let leader = trial.fleet.nodes(victim).wait_leader();
    trial.begin(&[victim], format!("node {leader}, the leader of {victim}, stands still again and again"));
    for _ in 0..4 {
        for pauses in [true, false] {
            trial.fleet.nodes(victim).pause(leader, pauses);
            trial.pause(4_000, 4_100);
        }
    }
    // The node has worked for seconds by now, and must still be named.
    assert!(trial.fleet.has_problem(victim, "cannot call"), "{victim} hides that node {leader} flaps");
    trial.hold();
}

fn kill(trial: &mut Trial, victim: &str, _: &str) {
    load(trial, victim);
    trial.begin(&[victim], format!("{victim} is killed"));
    trial.fleet.kill(victim);
    trial.pause(1_000, 4_000);
    trial.hold();
    trial.fleet.restart(victim);
}

fn lose(trial: &mut Trial, victim: &str, other: &str) {
    load(trial, victim);
    trial.begin(&[victim], format!("{victim} is killed and taken over"));
    trial.fleet.kill(victim);
    take_over(trial, victim, other);
    trial.hold();
    trial.fleet.restart(victim);
}

fn isolate(trial: &mut Trial, victim: &str, other: &str) {
    load(trial, victim);
    trial.begin(&[victim], format!("{victim} is cut off and taken over"));
    trial.fleet.isolate(victim);
    wait_silent(trial, victim, other);
    take_over(trial, victim, other);
    trial.hold();
    trial.fleet.mend();
}

fn darken(trial: &mut Trial, victim: &str, other: &str) {
    load(trial, victim);
    trial.begin(&[victim], format!("{victim} goes dark and is taken over"));
    trial.fleet.darken(victim);
    trial.fleet.kill(victim);
    take_over(trial, victim, other);
    trial.hold();
    trial.fleet.mend();
    trial.fleet.restart(victim);
}

fn close_port(trial: &mut Trial, victim: &str, other: &str) {
    trial.begin(NOBODY, format!("port 25 of {victim} is closed"));
    trial.fleet.close_port(victim);
    polled(PATIENCE, || trial.fleet.listed(other, victim).is_empty());
    trial.hold();
    trial.fleet.mend();
}

fn burn(trial: &mut Trial, victim: &str, other: &str) {
    load(trial, victim);
    trial.begin(&[victim], format!("{victim} is destroyed with its disks"));
    trial.fleet.burn(victim);
    // The new cluster forms while the old one's lease runs out.
    trial.fleet.rebuild(victim);
    trial.fleet.take_over(other, victim);
    trial.hold();
    add_anew(trial, victim, other);
}

fn return_empty(trial: &mut Trial, victim: &str, other: &str) {
    load(trial, victim);
    trial.begin(&[victim], format!("{victim} returns with empty disks"));
    trial.fleet.burn(victim);
    trial.fleet.restart(victim);
    wait_silent(trial, victim, other);
    trial.fleet.take_over(other, victim);
    trial.hold();
    trial.fleet.rebuild(victim);
    add_anew(trial, victim, other);
}

fn restore(trial: &mut Trial, victim: &str, _: &str) {
    trial.begin(&[victim], format!("the disks of {victim} are copied, and later put back"));
    trial.fleet.copy_disks(victim);
    trial.fleet.wait_takes(victim, WAITING);
    load(trial, victim);
    let adopted = count_adopted(trial);
    trial.fleet.restore_disks(victim);
    trial.hold();
    trial.fleet.restart(victim);
    polled(PATIENCE, || count_adopted(trial) > adopted);
}

fn recover(trial: &mut Trial, victim: &str, other: &str) {
    trial.send_large(victim, WAITING);
    trial.begin(&[victim], format!("node 1 of {victim} falls behind, and then goes on alone"));
    trial.fleet.nodes_mut(victim).kill(1);
    trial.fleet.wait_takes(victim, WAITING);
    trial.pause(2_000, 4_000);
    let adopted = count_adopted(trial);
    trial.fleet.kill(victim);
    trial.fleet.recover(victim);
    polled(PATIENCE, || count_adopted(trial) > adopted);
    trial.hold();
    trial.fleet.rebuild(victim);
    trial.fleet.take_over(other, victim);
    add_anew(trial, victim, other);
}

fn drain(trial: &mut Trial, victim: &str, other: &str) {
    load(trial, victim);
    trial.begin(&[victim], format!("{victim} is drained"));
    trial.fleet.run(other, &format!("fleet drain {victim}"));
    trial.hold();
    trial.fleet.run(other, &format!("fleet open {victim}"));
}

fn burn_all_cells(trial: &mut Trial, victim: &str, other: &str) {
    let names = trial.fleet.of_datacenter(victim);
    names.iter().for_each(|name| load(trial, name));
    trial.begin(&names, format!("{} are destroyed with their disks", names.join(" and ")));
    names.iter().for_each(|name| trial.fleet.burn(name));
    names.iter().for_each(|name| wait_silent(trial, name, other));
    trial.fleet.run(other, &format!("fleet take-over --datacenter {victim} --yes"));
    trial.hold();
    trial.fleet.run(other, &format!("fleet remove --datacenter {victim}"));
    for (name, cell) in names.iter().zip(1..) {
        trial.fleet.rebuild(name);
        trial.fleet.run(other, &format!("fleet add {name} --cell {cell}"));
    }
    trial.fleet.run(other, &format!("fleet open --datacenter {victim}"));
}

fn kill_first_cell(trial: &mut Trial, victim: &str, other: &str) {
    let names = trial.fleet.of_cell(1);
    load(trial, victim);
    trial.begin(&names, "the first cell is killed".into());
    names.iter().for_each(|name| trial.fleet.kill(name));
    wait_silent(trial, victim, other);
    trial.pause(11_000, 13_000);
    trial.hold();
    names.iter().for_each(|name| trial.fleet.start_stopped(name));
    names.iter().for_each(|name| trial.fleet.restart(name));
}

fn remove_cell(trial: &mut Trial, victim: &str, other: &str) {
    let names = trial.fleet.of_cell(2);
    load(trial, other);
    trial.begin(&names, "the second cell is removed".into());
    trial.fleet.run(victim, "fleet drain --cell 2");
    let remove = |trial: &Trial| trial.fleet.ask(victim, "fleet remove --cell 2").status.success();
    assert!(!remove(trial), "a cell with waiting mail was removed");
    trial.end_outage();
    assert!(polled(PATIENCE, || remove(trial)), "{}", trial.fleet.run(victim, "fleet status"));
    trial.hold();
    names.iter().for_each(|name| trial.fleet.rebuild(name));
    trial.fleet.add_cell(2);
}

/// Waits for the takeover of a fleet that needs no operator, and commands that of any other.
fn take_over(trial: &Trial, victim: &str, other: &str) {
    match trial.fleet.setup.take_over_after {
        Some(_) => trial.fleet.wait_status(other, victim, |line| line["state"] == "lost"),
        None => drop(trial.fleet.take_over(other, victim)),
    }
}

fn wait_silent(trial: &Trial, victim: &str, other: &str) {
    trial.fleet.wait_status(other, victim, |line| line["state"] != "open");
}

fn add_anew(trial: &mut Trial, victim: &str, other: &str) {
    trial.fleet.run(other, &format!("fleet remove {victim}"));
    trial.fleet.add(other, victim);
}

fn count_adopted(trial: &Trial) -> usize {
    trial.fleet.names().iter().map(|name| trial.fleet.maillog(name).matches(": adopted, ").count()).sum()
}
