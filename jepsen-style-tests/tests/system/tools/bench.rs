//! `holdfast bench`. No rate is judged.

use std::io::{BufRead, BufReader};
use std::process::{Command, Output, Stdio};

use jepsen_style_tests::panel::smarthost::Submitter;
use jepsen_style_tests::run::customer::Customer;
use jepsen_style_tests::run::nodes::{Nodes, binary, holdfast};
use jepsen_style_tests::run::sender::Client;
use jepsen_style_tests::tools::free_port;
use serde_json::Value;

use super::monitoring::Background;
use super::{NOWHERE, assert_fails, said};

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
    let customer = Customer::start();
    let sink = format!("127.0.0.1:{}", free_port());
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
    nodes.wait_drained();
    assert_eq!(customer.count(), 60);
    assert!(customer.taken().iter().all(|copy| (20_480..21_000).contains(&copy.octets.len())));

    (1..=2).for_each(|n| nodes.route(&format!("d{n}.bench.test"), &sink));
    let count = |text: &str| (1..=3).map(|id| nodes.maillog(id).matches(text).count()).sum::<usize>();
    let before = count(": connect from");
    let found = report(&format!(
        "{send} --messages 30 --sink {sink} --starttls --subdomains 2 --per-connection 1 --sink-delay-ms 200"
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

#[test]
fn the_sink_prints_a_message_without_its_control_characters() {
    let address = format!("127.0.0.1:{}", free_port());
    let mut command = Command::new(binary());
    command.args(["bench", "sink", "--print", "--listen", &address]).stdout(Stdio::piped());
    let mut sink = Background(command.spawn().unwrap());
    let mut lines = BufReader::new(sink.0.stdout.take().unwrap()).lines().map(Result::unwrap);
    assert!(lines.next().unwrap().contains(&address));
    let mut client = Submitter(Client::connect(1, &address).unwrap());
    client.send("a@b.example", "c@d.example", "Subject: Hello\r\n\r\n\x1b[2JIt works.\r\n").unwrap();
    assert_eq!(Vec::from_iter(lines.take(4)), ["---", "Subject: Hello", "", "[2JIt works."]);
}
