//! P1, P4: an upgrade node by node, under load, from the program of an earlier commit.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use jepsen_style_tests::fleet::{Fleet, Setup};
use jepsen_style_tests::run::customer::Customer;
use jepsen_style_tests::run::nodes::{Nodes, binary, older_binary};
use jepsen_style_tests::tools::wait_for;

use crate::common::rolling::{Load, restart};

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
    wait_for("the chosen leader", || nodes.leader() == Some(leader));
}

/// Has `leader` lead while every node accepts mail, and while both programs set and list routes.
fn lead(leader: u64, nodes: &Nodes, load: &Load, older: &Path) {
    transfer_to(leader, nodes);
    let term = nodes.term();
    let delivered = || nodes.maillog(leader).matches("status=sent").count();
    let before = delivered();
    load.wait_accepted(35);
    wait_for("the leader's deliveries", || delivered() >= before + 100);
    for (n, [writer, reader]) in [[older, &binary()], [&binary(), older]].into_iter().enumerate() {
        let domain = format!("d{n}-{before}-{leader}.example");
        operate(writer, nodes, &format!("route set {domain} --to 127.0.0.1:1 --tls require --max-rate 5/s"));
        wait_for("the other program to list the route", || {
            let routes = operate(reader, nodes, "route list");
            routes.lines().any(|line| line.starts_with(&domain) && line.contains("max-rate 5/s"))
        });
    }
    assert_eq!((nodes.leader(), nodes.term()), (Some(leader), term), "node {leader} lost the lead");
}

#[test]
fn p1_p4_a_rolling_upgrade_loses_nothing_and_repeats_nothing() {
    let Some(older) = older_binary() else { return };
    let customer = Customer::start();
    let mut nodes = Nodes::prepare_by(&older);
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
    // The changelog's last step.
    nodes.add_at_rest_keys();
    (1..=3).for_each(|id| restart(&mut nodes, id));
    wait_for("all data to be encrypted", || {
        let status = nodes.wait_healthy();
        status["nodes"].as_array().unwrap().iter().all(|node| node["at_rest"]["other_key_bytes"] == 0)
    });
    load.wait_accepted(100);
    assert_eq!(load.finish(|| nodes.wait_drained(), &customer).duplicated, []);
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
                wait_for("the leader's deliveries", || delivered() >= before + 5);
                fleet.wait_well();
                fleet.route(&format!("{name}-{upgraded}-{leader}.example"), customer.address());
                operate(&older, fleet.nodes(name), "fleet status");
            }
        }
    }
    assert_eq!(load.finish(|| fleet.wait_drained(), &customer).duplicated, []);
}

#[test]
fn a_fleet_that_is_wholly_upgraded_under_a_hold_can_go_back() {
    let Some(older) = older_binary() else { return };
    let mut fleet = Fleet::start_with(Setup::new(&["la", "lv"]).with_program(older.clone()));
    let level = |fleet: &Fleet, name| fleet.nodes(name).wait_healthy()["feature_level"].as_u64().unwrap();
    let before = level(&fleet, "lv");
    let run_on = |fleet: &mut Fleet, program: &Path, nodes: &[(&str, u64)]| {
        for (name, id) in nodes {
            fleet.nodes_mut(name).use_program(program.into());
            restart(fleet.nodes_mut(name), *id);
        }
    };
    let all = [("lv", 1), ("lv", 2), ("lv", 3), ("la", 1), ("la", 2), ("la", 3)];
    run_on(&mut fleet, &binary(), &all[..5]);
    operate(&binary(), fleet.nodes("la"), "node drain 3");
    operate(&binary(), fleet.nodes("lv"), "upgrade hold");
    operate(&binary(), fleet.nodes("la"), "node resume 3");
    run_on(&mut fleet, &binary(), &all[5..]);
    std::thread::sleep(Duration::from_secs(10));
    assert_eq!([level(&fleet, "la"), level(&fleet, "lv")], [before; 2]);

    run_on(&mut fleet, &older, &all);
    fleet.wait_well();
    run_on(&mut fleet, &binary(), &all);
    operate(&binary(), fleet.nodes("lv"), "upgrade finish");
    wait_for("the new level", || level(&fleet, "la") > before && level(&fleet, "lv") > before);
}
