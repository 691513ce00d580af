//! P4 without faults: a rolling restart and a rolling upgrade, with SIGTERM under load. Each node hands
//! over, finishes what is open and ends with 0; each copy is taken exactly once.

use std::path::Path;
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;
use std::time::Duration;

use jepsen_style_tests::checkers::history::{Outcome, Sent};
use jepsen_style_tests::checkers::{Verdict, judge};
use jepsen_style_tests::fleet::{Fleet, Setup};
use jepsen_style_tests::run::customer::Customer;
use jepsen_style_tests::run::nodes::{Nodes, binary, older_binary};
use jepsen_style_tests::run::sender::{Client, message};
use jepsen_style_tests::tools::wait_for;
use serde_json::Value;

const TIMEOUT: Duration = Duration::from_secs(30);

/// A client for each node, which sends without end and connects again after any failure.
struct Load {
    stop: Arc<AtomicBool>,
    history: Arc<Mutex<Vec<Sent>>>,
    clients: Vec<JoinHandle<()>>,
}

impl Load {
    fn start(nodes: &Nodes) -> Load {
        Load::start_at((1..=3).map(|node| (node, nodes.smtp(node))).collect(), Duration::from_millis(20))
    }

    /// Takes nodes numbered from 1, and each client's pause between two messages.
    fn start_at(addresses: Vec<(u64, String)>, pause: Duration) -> Load {
        let mut load = Load { stop: Arc::default(), history: Arc::default(), clients: Vec::new() };
        for (node, address) in addresses {
            let (stop, history) = (load.stop.clone(), load.history.clone());
            load.clients.push(std::thread::spawn(move || send_until(&stop, node, &address, pause, &history)));
        }
        load
    }

    /// Waits until each node has accepted `count` more messages.
    fn wait_accepted(&self, count: usize) {
        let before = self.history.lock().unwrap().len();
        wait_for("each node to accept mail", TIMEOUT, || {
            let history = self.history.lock().unwrap();
            let accepted = || history[before..].iter().filter(|sent| sent.outcome == Outcome::Ok);
            (1..=self.clients.len() as u64)
                .all(|node| accepted().filter(|sent| sent.node == node).count() >= count)
        });
    }

    /// Stops, lets the queue drain, and asserts that nothing is lost, altered or invented.
    fn finish(self, drain: impl FnOnce(), customer: &Customer) -> Verdict {
        self.stop.store(true, Ordering::SeqCst);
        self.clients.into_iter().for_each(|client| client.join().unwrap());
        drain();
        let history = self.history.lock().unwrap();
        let verdict = judge(&history, &customer.taken());
        let accepted = history.iter().filter(|sent| sent.outcome == Outcome::Ok).count();
        println!("{} sent, {accepted} accepted, {} taken: {verdict:?}", history.len(), customer.count());
        verdict.assert_good();
        verdict
    }
}

fn send_until(stop: &AtomicBool, node: u64, address: &str, pause: Duration, history: &Mutex<Vec<Sent>>) {
    let (mut connection, mut count) = (None, 0);
    while !stop.load(Ordering::SeqCst) {
        connection = connection.or_else(|| Client::connect(node, address).ok());
        let Some(client) = &mut connection else {
            std::thread::sleep(Duration::from_millis(50));
            continue;
        };
        count += 1;
        let name = format!("roll{node}-{count}");
        let sent = client.transact(&name, &["r"], &message(&name, 2000));
        if sent.outcome != Outcome::Ok {
            connection = None;
        }
        history.lock().unwrap().push(sent);
        std::thread::sleep(pause);
    }
}

fn restart(nodes: &mut Nodes, id: u64) {
    assert_eq!(nodes.stop(id), Some(0), "{}", nodes.stderr(id));
    nodes.start(id);
    wait_for("all nodes to be healthy", TIMEOUT, || {
        nodes.status().is_some_and(|status| {
            let healthy = |nodes: &Vec<Value>| nodes.iter().all(|node| node["healthy"] == true);
            status["accepting"] == true && status["nodes"].as_array().is_some_and(healthy)
        })
    });
}

#[test]
fn p4_a_rolling_restart_hands_each_copy_off_once() {
    let customer = Customer::start();
    let mut nodes = Nodes::start_all(customer.address());
    let load = Load::start(&nodes);
    let (term, mut led) = (nodes.term(), 0);
    for id in 1..=3 {
        led += u64::from(nodes.leader() == Some(id));
        load.wait_accepted(33);
        restart(&mut nodes, id);
    }
    let verdict = load.finish(|| nodes.wait_drained(TIMEOUT), &customer);
    // Unless a leader stood still for a moment, and another one was elected.
    let is_quiet = nodes.term() <= term.map(|term| term + led);
    assert!(
        verdict.duplicated.is_empty() || !is_quiet,
        "nothing failed, so nothing is sent twice: {verdict:?}"
    );
}

/// Runs an operator's command with one version's program, and returns its output.
fn operate(program: &Path, nodes: &Nodes, words: &str) -> String {
    let output =
        Command::new(program).args(words.split(' ')).env("HOLDFAST_CONFIG", nodes.config(1)).output();
    let output = output.unwrap();
    assert!(output.status.success(), "{} {words}: {output:?}", program.display());
    String::from_utf8(output.stdout).unwrap()
}

fn transfer_to(leader: u64, nodes: &Nodes) {
    if nodes.wait_leader() != leader {
        operate(&binary(), nodes, &format!("cluster transfer --to {leader}"));
    }
    wait_for("the chosen leader", TIMEOUT, || nodes.leader() == Some(leader));
}

/// Has `leader` lead while every node accepts mail, and while both programs set and list routes.
fn lead(leader: u64, nodes: &Nodes, load: &Load, older: &Path) {
    transfer_to(leader, nodes);
    let (term, delivered) = (nodes.term(), || nodes.maillog(leader).matches("status=sent").count());
    let before = delivered();
    load.wait_accepted(35);
    wait_for("the leader's deliveries", TIMEOUT, || delivered() >= before + 100);
    for (n, [writer, reader]) in [[older, &binary()], [&binary(), older]].into_iter().enumerate() {
        let domain = format!("d{n}-{before}-{leader}.example");
        operate(writer, nodes, &format!("route set {domain} --to 127.0.0.1:1 --tls require --max-rate 5/s"));
        wait_for("the other program to list the route", TIMEOUT, || {
            let routes = operate(reader, nodes, "route list");
            routes.lines().any(|line| line.starts_with(&domain) && line.contains("max-rate 5/s"))
        });
    }
    assert_eq!((nodes.leader(), nodes.term()), (Some(leader), term), "node {leader} lost the lead");
}

#[test]
fn p1_p4_a_rolling_upgrade_loses_nothing_and_repeats_nothing() {
    let Some(older) = older_binary() else { return };
    let (customer, mut nodes) = (Customer::start(), Nodes::prepare_by(&older));
    (1..=3).for_each(|id| nodes.start(id));
    nodes.wait_accepting();
    nodes.route("test.example", customer.address());
    let level_of = |nodes: &Nodes, id: usize| nodes.wait_healthy()["nodes"][id - 1]["feature_level"].as_u64();
    nodes.wait_level(level_of(&nodes, 1).unwrap());
    let load = Load::start(&nodes);
    lead(2, &nodes, &load, &older);
    nodes.use_program(binary());
    // Each version leads as the minority and as the majority. Nodes 2 and 3 are stopped while they lead.
    for (upgraded, leaders) in [(1, [2, 1, 2]), (2, [3, 1, 3]), (3, [1, 2, 3])] {
        restart(&mut nodes, upgraded);
        leaders.into_iter().for_each(|leader| lead(leader, &nodes, &load, &older));
    }
    nodes.wait_level(level_of(&nodes, 3).unwrap());
    load.wait_accepted(100);
    assert_eq!(load.finish(|| nodes.wait_drained(TIMEOUT), &customer).duplicated, []);
}

#[test]
fn p1_p4_a_rolling_upgrade_of_a_fleet_loses_nothing_and_repeats_nothing() {
    let Some(older) = older_binary() else { return };
    let customer = Customer::start();
    let mut fleet = Fleet::start_with(Setup::new(&["la", "lv", "ny"]).with_program(older.clone()));
    fleet.route("test.example", customer.address());
    let load = Load::start_at(fleet.addresses(), Duration::from_millis(200));
    // The primary is second, so each of its versions serves replicas of both.
    for name in ["lv", "la", "ny"] {
        fleet.nodes_mut(name).use_program(binary());
        for upgraded in 1..=3 {
            restart(fleet.nodes_mut(name), upgraded);
            for leader in [3, 1] {
                transfer_to(leader, fleet.nodes(name));
                let delivered = || fleet.nodes(name).maillog(leader).matches("status=sent").count();
                let before = delivered();
                load.wait_accepted(5);
                wait_for("the leader's deliveries", TIMEOUT, || delivered() >= before + 5);
                fleet.wait_well();
                fleet.route(&format!("{name}-{upgraded}-{leader}.example"), customer.address());
                operate(&older, fleet.nodes(name), "fleet status");
            }
        }
    }
    assert_eq!(load.finish(|| fleet.wait_drained(), &customer).duplicated, []);
}
