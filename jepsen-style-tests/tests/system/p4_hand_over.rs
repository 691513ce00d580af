//! Leadership moves while a server owes its replies to final dots.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};

use jepsen_style_tests::checkers::history::Outcome;
use jepsen_style_tests::peers::odd_host::{PIPELINING, good, host};
use jepsen_style_tests::run::customer::Customer;
use jepsen_style_tests::run::nodes::Nodes;
use jepsen_style_tests::run::sender::{Client, message};
use jepsen_style_tests::tools::{PATIENCE, signal, wait_for};

#[test]
fn p4_a_slow_server_neither_stalls_a_handover_nor_gets_mail_twice() {
    let customer = Customer::start();
    let mut nodes = Nodes::start_all(customer.address());
    nodes.wait_level(28);
    let dots = Arc::new(AtomicUsize::new(0));
    let gate = Arc::new(Mutex::new(()));
    let counted = dots.clone();
    let awaited = gate.clone();
    let (slow, _) = host(PIPELINING, move |_, line| {
        if line == "." {
            counted.fetch_add(1, Ordering::SeqCst);
            drop(awaited.lock());
        }
        good(line)
    });
    nodes.route("slow.example", &slow);
    for (turn, is_stopped) in [false, true].into_iter().enumerate() {
        let closed = gate.lock().unwrap();
        let old = nodes.wait_leader();
        let entry = nodes.smtp(old % 3 + 1);
        let send = |to: &str| {
            let mut client = Client::connect(old % 3 + 1, &entry).unwrap();
            assert_eq!(client.transact("one", &[to], &message("one", 500)).outcome, Outcome::Ok);
        };
        (0..3).for_each(|_| send("r@slow.example"));
        wait_for("three final dots", || dots.load(Ordering::SeqCst) == 3 * (turn + 1));
        if is_stopped {
            assert!(signal("TERM", nodes.pid(old).unwrap()));
        } else {
            let transfer = nodes.ask(&["cluster", "transfer"]);
            assert!(transfer.status.success(), "{transfer:?}");
        }
        wait_for("another leader", || nodes.leader().is_some_and(|id| id != old));
        send("r");
        wait_for("the new leader to deliver", || customer.count() == turn + 1);
        let waiting = nodes.insist(&["queue", "list"]);
        assert!(String::from_utf8_lossy(&waiting.stdout).contains("has not replied yet"), "{waiting:?}");
        drop(closed);
        if is_stopped {
            assert_eq!(nodes.wait_exit(old, PATIENCE), Some(0));
        }
        nodes.wait_drained();
        assert_eq!(dots.load(Ordering::SeqCst), 3 * (turn + 1));
    }
}
