//! Mail flows although a node's standard error is blocked, or its mail log cannot be written.

use std::fs;
use std::io::Read;
use std::process::{Command, Stdio};

use jepsen_style_tests::run::customer::Customer;
use jepsen_style_tests::run::nodes::{Nodes, binary, holdfast};
use jepsen_style_tests::tools::{signal, wait_for};

use super::Background;
use crate::tools::{assert_fails, run, said, send};

/// Their lines are several times what a pipe holds.
const MESSAGES: usize = 300;

#[test]
fn a_leader_whose_standard_error_is_not_read_delivers_and_fails_the_check() {
    let customer = Customer::start();
    let mut nodes =
        Nodes::prepare(|_, text| text.replace("output = \"node-3.maillog\"", "output = \"stderr\""));
    let mut command = Command::new(binary());
    let third = command.args(["run", "--config", &nodes.config(3)]).stderr(Stdio::piped()).spawn();
    let mut third = Background(third.unwrap());
    (1..=2).for_each(|id| nodes.start(id));
    wait_for("all nodes", || holdfast(&["status", "--config", &nodes.config(3)]).status.success());
    nodes.wait_accepting();
    nodes.route("test.example", customer.address());
    wait_for("node 3 to lead", || nodes.ask(&["cluster", "transfer", "--to", "3"]).status.success());

    let count = MESSAGES.to_string();
    let sent = holdfast(&[
        "bench",
        "send",
        "--to",
        &nodes.smtp(3),
        "--domain",
        "test.example",
        "--messages",
        &count,
    ]);
    assert!(sent.status.success(), "{}", said(&sent));
    wait_for("all mail", || customer.count() >= MESSAGES);
    wait_for("the problem", || run(&nodes, "status").contains("node 3: its mail log has been blocked"));
    assert_fails(&nodes.ask(&["status", "--check"]), "PROBLEM");

    // A change of leader writes diagnostics, which wait behind the mail log.
    run(&nodes, "cluster transfer --to 1");
    wait_for("the problem", || run(&nodes, "status").contains("its standard error has been blocked"));
    send(&nodes, "app", "later", &["later"], 300);
    wait_for("the later mail", || customer.taken().iter().any(|taken| taken.recipient == "later"));

    let mut pipe = third.0.stderr.take().unwrap();
    let reader = std::thread::spawn(move || {
        let mut text = String::new();
        pipe.read_to_string(&mut text).map(|_| text)
    });
    wait_for("a passing check", || nodes.ask(&["status", "--check"]).status.success());
    drop(third);
    assert_eq!(reader.join().unwrap().unwrap().matches("acknowledged, reply=250").count(), MESSAGES);
}

#[test]
fn lines_that_a_full_disk_refuses_are_counted_and_marked() {
    let customer = Customer::start();
    let nodes = Nodes::start_with(|_, text| text.replace("node-1.maillog", "/dev/full"));
    nodes.route("test.example", customer.address());
    send(&nodes, "app", "m", &["r"], 300);
    wait_for("the mail", || customer.count() == 1);
    assert_fails(&nodes.ask(&["status", "--check"]), "node 1: its mail log cannot be written");

    let text = fs::read_to_string(nodes.config(1)).unwrap();
    fs::write(nodes.config(1), text.replace("/dev/full", "node-1.maillog")).unwrap();
    assert!(signal("HUP", nodes.pid(1).unwrap()));
    let marked = || -> u64 {
        let log = nodes.maillog(1);
        let counts = log.lines().filter_map(|line| line.strip_suffix(" lines dropped")?.rsplit(' ').next());
        counts.map(|count| count.parse::<u64>().unwrap()).sum()
    };
    wait_for("a mark for each dropped line", || {
        marked() > 0
            && nodes.status().unwrap()["nodes"][0]["outputs"]["mail_log"]["dropped_lines"] == marked()
    });
    assert!(run(&nodes, "status --check").contains("dropped since its start"));
}
