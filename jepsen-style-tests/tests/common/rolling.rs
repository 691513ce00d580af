//! Restarting nodes one by one while clients send.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;
use std::time::Duration;

use jepsen_style_tests::checkers::history::{Outcome, Sent};
use jepsen_style_tests::checkers::{Verdict, judge};
use jepsen_style_tests::run::customer::Customer;
use jepsen_style_tests::run::nodes::Nodes;
use jepsen_style_tests::run::sender::{Client, message};
use jepsen_style_tests::tools::wait_for;
use serde_json::Value;

pub(crate) const TIMEOUT: Duration = Duration::from_secs(30);

/// A client for each node, which sends without end and connects again after any failure.
pub(crate) struct Load {
    stop: Arc<AtomicBool>,
    history: Arc<Mutex<Vec<Sent>>>,
    clients: Vec<JoinHandle<()>>,
}

impl Load {
    pub(crate) fn start(nodes: &Nodes) -> Load {
        Load::start_at((1..=3).map(|node| (node, nodes.smtp(node))).collect(), Duration::from_millis(20))
    }

    /// Takes nodes numbered from 1, and each client's pause between two messages.
    pub(crate) fn start_at(addresses: Vec<(u64, String)>, pause: Duration) -> Load {
        let mut load = Load { stop: Arc::default(), history: Arc::default(), clients: Vec::new() };
        for (node, address) in addresses {
            let stop = load.stop.clone();
            let history = load.history.clone();
            load.clients.push(std::thread::spawn(move || send_until(&stop, node, &address, pause, &history)));
        }
        load
    }

    /// Waits until each node has accepted `count` more messages.
    pub(crate) fn wait_accepted(&self, count: usize) {
        let before = self.history.lock().unwrap().len();
        wait_for("each node to accept mail", || {
            let history = self.history.lock().unwrap();
            let accepted = || history[before..].iter().filter(|sent| sent.outcome == Outcome::Ok);
            (1..=self.clients.len() as u64)
                .all(|node| accepted().filter(|sent| sent.node == node).count() >= count)
        });
    }

    /// Stops, lets the queue drain, and asserts that nothing is lost, altered or invented.
    pub(crate) fn finish(self, drain: impl FnOnce(), customer: &Customer) -> Verdict {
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
    let mut connection = None;
    let mut count = 0;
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

pub(crate) fn restart(nodes: &mut Nodes, id: u64) {
    assert_eq!(nodes.stop(id), Some(0), "{}", nodes.stderr(id));
    nodes.start(id);
    wait_for("all nodes to be healthy", || {
        nodes.status().is_some_and(|status| {
            let healthy = |nodes: &Vec<Value>| nodes.iter().all(|node| node["healthy"] == true);
            status["accepting"] == true && status["nodes"].as_array().is_some_and(healthy)
        })
    });
}
