//! What operators do to a cluster does what they mean, and no more.

use std::io::Read;
use std::process::{Command, Stdio};
use std::time::Duration;

use jepsen_style_tests::checkers::history::Outcome;
use jepsen_style_tests::run::customer::Customer;
use jepsen_style_tests::run::nodes::{Nodes, binary};
use jepsen_style_tests::run::sender::{Client, message};
use jepsen_style_tests::tools::{signal, wait_for};

/// P1: mail for others stays, whoever else a message was for, and what was handed off there long ago waits for it no more.
#[test]
fn p1_what_is_removed_for_one_domain_stays_for_others() {
    let customer = Customer::start();
    let nodes = Nodes::start_all(customer.address());
    for domain in ["here.example", "away.example", "far.example"] {
        nodes.route(domain, if domain == "here.example" { customer.address() } else { "127.0.0.1:1" });
    }
    let mut client = Client::connect(1, &nodes.smtp(1)).unwrap();
    for (name, to) in
        [("sent", ["a@here.example", "a@far.example"]), ("both", ["b@away.example", "b@far.example"])]
    {
        assert_eq!(client.transact(name, &to, &message(name, 500)).outcome, Outcome::Ok);
    }
    wait_for("the one that can go", || customer.count() == 1);
    let remove = |domain: &str| nodes.remove_queued(&["--to-domain", domain]);
    assert_eq!((remove("here.example"), remove("away.example")), (0, 1));
    assert_eq!(nodes.queued(), Some(2));
    let listed = nodes.ask(&["queue", "list", "--json", "--to-domain", "far.example"]);
    assert_eq!(String::from_utf8_lossy(&listed.stdout).lines().count(), 2, "{listed:?}");
    assert_eq!(remove("far.example"), 2);
    nodes.wait_drained();
    // Who names a message that is not there hears so, and who has read enough hears nothing.
    assert_eq!(nodes.ask(&["queue", "list", "--id", "00000000000000ZZ"]).status.code(), Some(1));
    let mut check = Command::new(binary());
    let mut check = check.args(["check", "--config", &nodes.config(1)]);
    check = check.stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut check = check.spawn().unwrap();
    drop(check.stdout.take());
    let mut said = String::new();
    check.stderr.take().unwrap().read_to_string(&mut said).unwrap();
    assert!(check.wait().unwrap().success() && said.is_empty(), "{said}");
}

/// A node that waits for the others has not begun to serve: SIGHUP does it no harm, and SIGTERM ends it well.
#[test]
fn a_node_that_is_starting_hears_signals() {
    let mut nodes = Nodes::prepare(|_, text| text);
    nodes.start(1);
    let waits = "waiting for all initial members";
    wait_for(waits, || nodes.stderr(1).contains(waits));
    let pid = nodes.pid(1).unwrap();
    assert!(signal("HUP", pid));
    std::thread::sleep(Duration::from_millis(500));
    assert!(nodes.is_running(1));
    assert_eq!(nodes.stop(1), Some(0));
}
