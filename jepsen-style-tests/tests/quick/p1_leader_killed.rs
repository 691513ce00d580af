//! P1, P4, P5: the leader is killed with SIGKILL ten times under load. Every client of a surviving node has a message open at
//! each kill, and none of them sees an error; nothing is lost; nothing refused is delivered.

use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use jepsen_style_tests::checkers::history::{Outcome, Sent};
use jepsen_style_tests::checkers::judge;
use jepsen_style_tests::run::customer::Customer;
use jepsen_style_tests::run::nodes::Nodes;
use jepsen_style_tests::run::sender::{Client, message};
use jepsen_style_tests::tools::wait_for;

const KILLS: usize = 10;
const CLIENTS_PER_NODE: u64 = 3;

/// What the clients and the nemesis tell each other.
#[derive(Default)]
struct Shared {
    /// Clients keep their message open while this is set.
    hold: AtomicBool,
    /// Which node is about to be killed.
    victim: AtomicU64,
    /// Clients of surviving nodes with an open message.
    open: AtomicUsize,
    stop: AtomicBool,
    history: Mutex<Vec<Sent>>,
}

fn client(node: u64, number: u64, address: String, shared: Arc<Shared>) {
    let mut connection: Option<Client> = None;
    let mut count = 0;
    while !shared.stop.load(Ordering::SeqCst) {
        if connection.is_none() {
            connection = Client::connect(node, &address).ok();
            if connection.is_none() {
                std::thread::sleep(Duration::from_millis(50));
                continue;
            }
        }
        let Some(c) = &mut connection else { continue };
        count += 1;
        let name = format!("n{node}c{number}m{count}");
        let recipients = if count % 5 == 0 { vec!["r1", "r2"] } else { vec!["r1"] };
        let octets = message(&name, if count % 7 == 0 { 40_000 } else { 3_000 });
        let sent = match c.open(&name, &recipients, &octets) {
            Ok(open) => {
                if shared.hold.load(Ordering::SeqCst) && shared.victim.load(Ordering::SeqCst) != node {
                    shared.open.fetch_add(1, Ordering::SeqCst);
                    while shared.hold.load(Ordering::SeqCst) {
                        std::thread::sleep(Duration::from_millis(2));
                    }
                }
                c.finish(open)
            }
            Err(sent) => *sent,
        };
        if sent.outcome != Outcome::Ok {
            connection = None;
        }
        shared.history.lock().unwrap().push(sent);
        std::thread::sleep(Duration::from_millis(20));
    }
}

#[test]
fn p1_p4_p5_ten_leaders_killed_under_load() {
    let customer = Customer::start();
    let mut nodes = Nodes::start_all(customer.address());
    let shared = Arc::new(Shared::default());
    let mut clients = Vec::new();
    for node in 1..=3 {
        for number in 0..CLIENTS_PER_NODE {
            let address = nodes.smtp(node);
            let shared = shared.clone();
            clients.push(std::thread::spawn(move || client(node, number, address, shared)));
        }
    }
    let mut victims = Vec::new();
    for _ in 0..KILLS {
        // The three nodes are up and each client has been served since the last kill.
        wait_for("all nodes to be healthy", || {
            nodes.status().is_some_and(|s| {
                s["accepting"] == true
                    && s["nodes"].as_array().is_some_and(|n| n.iter().all(|n| n["healthy"] == true))
            })
        });
        let victim = nodes.wait_leader();
        shared.victim.store(victim, Ordering::SeqCst);
        shared.open.store(0, Ordering::SeqCst);
        shared.hold.store(true, Ordering::SeqCst);
        wait_for("every client of a surviving node to have a message open", || {
            shared.open.load(Ordering::SeqCst) as u64 >= 2 * CLIENTS_PER_NODE
        });
        nodes.kill(victim);
        let before = shared.history.lock().unwrap().len();
        shared.hold.store(false, Ordering::SeqCst);
        victims.push((victim, before));
        wait_for("the next 250", || {
            let history = shared.history.lock().unwrap();
            history[before..].iter().any(|s| s.node != victim && s.outcome == Outcome::Ok)
        });
        nodes.start(victim);
        shared.victim.store(0, Ordering::SeqCst);
    }
    shared.stop.store(true, Ordering::SeqCst);
    clients.into_iter().for_each(|c| c.join().unwrap());
    nodes.wait_drained();
    let history = shared.history.lock().unwrap().clone();
    let verdict = judge(&history, &customer.taken());
    verdict.assert_good();
    let accepted = history.iter().filter(|s| s.outcome == Outcome::Ok).count();
    assert!(accepted > 300, "only {accepted} accepted: this run proves nothing");
    // P5: errors are seen at the killed node alone. Between two kills only one node was ever down.
    let bounds: Vec<usize> = victims.iter().map(|(_, at)| *at).chain([history.len()]).collect();
    for (n, s) in history.iter().enumerate().filter(|(_, s)| s.outcome != Outcome::Ok) {
        let window = bounds.iter().position(|b| n < *b).unwrap_or(KILLS);
        let down = [window.checked_sub(1), Some(window)];
        let excused = down.iter().flatten().filter_map(|w| victims.get(*w)).any(|(v, _)| *v == s.node);
        assert!(excused, "a client of surviving node {} saw {:?} for {}", s.node, s.outcome, s.name);
    }
    // P4: a crash repeats at most two hand-offs of each connection, and a backlog has 20 connections.
    let extra = verdict.extra_copies();
    assert!(extra <= KILLS * 2 * 20, "{extra} copies too many for {KILLS} crashes");
    assert!(verdict.duplicated.iter().all(|(_, times)| *times <= 1 + KILLS), "{:?}", verdict.duplicated);
    println!("{accepted} accepted over {KILLS} kills, {extra} extra copies");
}
