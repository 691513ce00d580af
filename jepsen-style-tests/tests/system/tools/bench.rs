//! `holdfast bench`, and the comparison and the scale run that are built on it. No rate is judged.

use std::process::{Command, Output};

use jepsen_style_tests::machines::disk::SmallDisk;
use jepsen_style_tests::machines::network;
use jepsen_style_tests::run::customer::Customer;
use jepsen_style_tests::run::nodes::{Nodes, binary, holdfast};
use jepsen_style_tests::tools::{free_port, programs};
use serde_json::Value;

use super::{NOWHERE, TIMEOUT, assert_fails, said};

fn bench(words: &str) -> Output {
    holdfast(&Vec::from_iter(format!("bench {words}").split(' ')))
}

#[track_caller]
fn report(words: &str) -> Value {
    let output = bench(&format!("{words} --json"));
    assert!(output.status.success(), "{}", said(&output));
    serde_json::from_slice(&output.stdout).unwrap()
}

#[test]
fn the_counts_agree_with_those_of_the_cluster_and_the_destination() {
    let (customer, sink) = (Customer::start(), format!("127.0.0.1:{}", free_port()));
    let nodes = Nodes::start_all(customer.address());
    nodes.route("bench.test", &sink);
    let send = format!("send --to {} --connections 6", [1, 2, 3].map(|id| nodes.smtp(id)).join(","));

    let found = report(&format!("{send} --messages 60 --sink {sink} --starttls --rate 200"));
    assert_eq!((&found["accepted"]["messages"], &found["delivered"]["messages"]), (&60.into(), &60.into()));
    assert!(found["accepted"]["seconds"].as_f64() >= Some(0.29), "the last is due after 295 ms: {found}");
    let classes = found["accepted"]["latency_ms"]["histogram"].as_array().unwrap();
    assert_eq!(classes.iter().map(|class| class["count"].as_u64().unwrap()).sum::<u64>(), 60);

    let output = bench(&format!("{send} --messages 20 --domain test.example --recipients 3 --size 20KiB"));
    assert!(said(&output).contains("accepted     20 of 20 in"), "{}", said(&output));
    nodes.wait_drained(TIMEOUT);
    assert_eq!(customer.count(), 60);
    assert!(customer.taken().iter().all(|copy| (20_480..21_000).contains(&copy.octets.len())));

    (1..=2).for_each(|n| nodes.route(&format!("d{n}.bench.test"), &sink));
    let count = |text: &str| (1..=3).map(|id| nodes.maillog(id).matches(text).count()).sum::<usize>();
    let before = count(": connect from");
    let found = report(&format!(
        "{send} --messages 30 --sink {sink} --subdomains 2 --per-connection 1 --sink-delay-ms 200"
    ));
    assert!(found["delivered"]["latency_ms"]["p50"].as_f64() >= Some(200.0), "{found}");
    assert!(count(": connect from") >= before + 30 && count("to=<user1@d2.bench.test>") > 0);

    assert_fails(&bench(&format!("{send} --messages 9 --domain unrouted.example")), "9 × 5");
}

#[test]
fn the_ceiling_needs_no_server_and_bad_options_are_named() {
    assert_eq!(report("ceiling --messages 500")["delivered"]["messages"], 500);
    assert_fails(&bench(&format!("send --to {NOWHERE} --messages 5")), NOWHERE);
    assert_fails(&bench("send --to localhost"), "has no port; write localhost:25");
    assert_fails(&bench("ceiling --size 30MiB --connections 4000"), "lower one");
}

/// Runs a subcommand of the harness with a new `--dir`, and returns its table and that directory.
fn harness(words: &str) -> (String, tempfile::TempDir) {
    let (dir, mut command) =
        (tempfile::tempdir().unwrap(), Command::new(env!("CARGO_BIN_EXE_jepsen-style-tests")));
    command.args(words.split(' ')).arg("--dir").arg(dir.path()).env("HOLDFAST_BINARY", binary());
    let output = command.output().unwrap();
    assert!(output.status.success(), "{}", said(&output));
    (String::from_utf8(output.stdout).unwrap(), dir)
}

#[test]
fn measuring_the_scale_fills_each_row() {
    if network::is_own() {
        let (table, dir) = harness("scale --steps 300 --runs 1 --messages 200");
        assert!(table.contains("| Removing a tenth by domain, s | ") && !table.contains("| |"), "{table}");
        assert_eq!(std::fs::read_to_string(dir.path().join("scale.md")).unwrap(), table);
    }
}

#[test]
fn measuring_the_customers_fills_each_row() {
    if jepsen_style_tests::tools::faketime().is_none() {
        return;
    }
    let mut command = Command::new(env!("CARGO_BIN_EXE_jepsen-style-tests"));
    command.args("tenants --steps 10 --messages 200".split(' ')).env("HOLDFAST_BINARY", binary());
    let output = command.output().unwrap();
    let table = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success() && !table.contains("|  |"), "{}", said(&output));
    assert!(table.contains("| Addresses | 12,400 |") && table.contains("| Quarantined | 1,550 |"), "{table}");
}

#[test]
fn measuring_the_key_exchanges_gives_a_ratio() {
    let mut command = Command::new(env!("CARGO_BIN_EXE_jepsen-style-tests"));
    command.args("key-exchange --runs 1 --messages 1".split(' ')).env("HOLDFAST_BINARY", binary());
    let output = command.output().unwrap();
    let table = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success() && !table.contains("|  |"), "{}", said(&output));
    assert!(table.contains("| From a sender without ML-KEM | From a sender with ML-KEM | "), "{table}");
}

#[test]
fn measuring_beside_postfix_gives_a_ratio_and_a_plot() {
    if programs(&["postfix", "losetup"]).is_some() && SmallDisk::new(16).is_some() && network::is_own() {
        let (table, dir) = harness("compare --only relay --runs 1 --messages 400");
        let row = table.lines().find(|row| row.contains("4 KiB, messages/s")).expect(&table);
        assert_eq!(
            row.split('|').skip(2).filter(|cell| cell.contains(char::is_numeric)).count(),
            3,
            "{table}"
        );
        assert!(std::fs::read_to_string(dir.path().join("compare.svg")).unwrap().contains("Postfix"));
    }
}
