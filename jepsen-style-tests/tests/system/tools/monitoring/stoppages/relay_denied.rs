//! A server that greets every node, but denies relaying to some.

use jepsen_style_tests::checkers::history::Outcome;
use jepsen_style_tests::run::nodes::Nodes;
use jepsen_style_tests::run::sender::{Client, message};
use jepsen_style_tests::tools::wait_for;

use super::site::{Site, bind_to_source};
use crate::tools::said;

#[test]
fn the_check_names_the_denied_nodes_and_waiting_mail_finds_the_admitted_one() {
    let site = Site::start();
    let nodes = Nodes::start_with(|id, text| {
        bind_to_source(id, &text)
            .replace("retry_min = \"1s\"\nretry_max = \"2s\"", "retry_min = \"1h\"\nretry_max = \"1h\"")
            // A busy machine must not cause an election.
            .replace("[cluster]\n", "[cluster]\nelection_min = \"1500ms\"\nelection_max = \"2500ms\"\n")
    });
    for domain in ["plain.example", "asks.example"] {
        nodes.route(domain, &format!("127.0.0.1:{}", site.port));
    }
    wait_for("the setting", || {
        nodes.ask(&["route", "set", "asks.example", "--wait-if-refused", "true"]).status.success()
    });
    let send = |to| {
        let mut client = Client::connect(1, &nodes.smtp(1)).unwrap();
        assert_eq!(client.transact("m", &[to], &message("m", 300)).outcome, Outcome::Ok);
    };
    send("ann@asks.example");
    nodes.wait_drained();

    let leader = nodes.wait_leader();
    let admitted = leader % 3 + 1;
    let other = (leader + 1) % 3 + 1;
    site.turn_away(&[leader, other]);
    let check = nodes.ask(&["route", "check", "plain.example"]);
    let text = said(&check);
    assert!(
        !check.status.success() && text.contains(&format!("if node {admitted} led, it would go")),
        "{text}"
    );
    assert!(text.contains(&format!("if node {other} led, it would come back")), "{text}");

    send("bob@asks.example");
    wait_for("the stranded mail", || site.server.count() == 2);
    assert_eq!(nodes.wait_leader(), admitted);
}
