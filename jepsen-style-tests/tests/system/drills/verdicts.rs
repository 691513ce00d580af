//! A drill's verdict beside customers' mail, and where it cannot show everything.

use super::*;

/// Messages in the backlog: more than the leader's 20 connections take in the first rounds.
const BACKLOG: usize = 150;

#[test]
fn p4_a_drill_counts_the_duplicates_that_a_customer_gets() {
    let Some((_hosts, nodes)) = cluster(|text| text) else { return };
    let customer = Customer::start_at(&format!("{}:0", Hosts::OUTSIDE));
    nodes.route("test.example", customer.address());
    let mut drill = Drill::start(&nodes, "isolate-leader --for 8s --rate 15");
    drill.wait_for("trying the real routes");
    // The customer answers each message after some seconds, so every connection has one open at the cut.
    let mut client = Client::connect(1, &nodes.smtp(1)).unwrap();
    for name in (0..BACKLOG).map(|n| format!("m{n}")) {
        assert!(client.transact(&name, &["stall"], &message(&name, 900)).id.is_some());
    }
    let result = drill.is_kept(&nodes);
    nodes.wait_drained();
    let counted = &result["customer_mail"];
    let twice = customer.count() - BACKLOG;
    println!("{counted}: {}", result["headline"]);
    assert!(twice > 0 && counted["twice"] == twice && counted["accepted"] == BACKLOG, "{twice}");
    let headline = format!("All promises were kept; recipients got {twice} duplicate");
    assert!(result["headline"].as_str().unwrap().starts_with(&headline));
    let published = result.to_string() + &drill.report(&result);
    assert!(!published.contains("stall@"));
}

#[test]
fn a_handover_without_dns_does_not_claim_that_routes_work() {
    // Nothing listens at this address.
    let Some((_hosts, nodes)) = cluster(|text| text + "\n[dns]\nservers = [\"127.0.0.1:5353\"]\n") else {
        return;
    };
    nodes.route("a.example", "mail.a.example:25");
    nodes.route("b.example", "mail.b.example:25");
    let mut drill = Drill::start(&nodes, "handover --for 500ms --rate 15");
    let result = drill.finish(3);
    println!("{:#}", result["not_shown"]);
    assert_eq!(
        (&result["verdict"], not_shown(&result)),
        (&"unchecked".into(), vec!["routes", "customer_mail"])
    );
    assert_eq!(result["headline"], "Not everything could be checked");
    let page = drill.report(&result);
    assert!(page.contains("0 of 2 routes work") && !page.contains("All promises were kept"));
    assert!(answer(&evidence_of_service(&nodes), "Drills").contains("0 kept"));
}
