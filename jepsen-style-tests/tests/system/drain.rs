//! A node that is taken out of service and back, as before its machine is worked on.

use std::io::Read;
use std::net::{TcpListener, TcpStream};
use std::time::{Duration, Instant};

use jepsen_style_tests::checkers::history::Outcome;
use jepsen_style_tests::run::customer::Customer;
use jepsen_style_tests::run::nodes::Nodes;
use jepsen_style_tests::run::sender::{Client, message};
use jepsen_style_tests::tools::{secret, signal, wait_for};
use serde_json::Value;

fn node(nodes: &Nodes, words: &[&str], id: u64) -> (bool, String) {
    let id = id.to_string();
    let output = nodes.ask(&[&["node"], words, &[&id]].concat());
    let said = [output.stdout, output.stderr].concat();
    (output.status.success(), String::from_utf8_lossy(&said).into_owned())
}

fn send(nodes: &Nodes, by: u64, name: &str) {
    let mut client = Client::connect(by, &nodes.smtp(by)).unwrap();
    assert_eq!(client.transact(name, &["r"], &message(name, 500)).outcome, Outcome::Ok, "{name}");
}

#[test]
fn who_is_in_the_middle_of_a_message_may_end_it() {
    let customer = Customer::start();
    let mut nodes = Nodes::start_all(customer.address());
    let mut client = Client::connect(1, &nodes.smtp(1)).unwrap();
    for line in ["MAIL FROM:<a@client.example>\r\n", "RCPT TO:<r@test.example>\r\n"] {
        assert_eq!(client.say(line).unwrap(), 250);
    }
    let mut idle = Client::connect(1, &nodes.smtp(1)).unwrap();
    let pid = nodes.pid(1).unwrap();
    assert!(signal("TERM", pid));
    assert_eq!(idle.reply().unwrap(), 421);
    std::thread::sleep(Duration::from_millis(300));
    assert_eq!(client.say("DATA\r\n").unwrap(), 354);
    client.send(b"Subject: late\r\n\r\nlate\r\n.\r\n").unwrap();
    assert_eq!((client.reply().unwrap(), client.reply().unwrap()), (250, 421));
    assert_eq!(nodes.wait_exit(1, Duration::from_secs(30)), Some(0));
    nodes.wait_drained();
    assert_eq!(customer.count(), 1);
}

/// Nobody keeps a node from ending who has begun a message and says nothing more.
#[test]
fn who_is_silent_within_a_message_hears_of_the_end() {
    let mut nodes = Nodes::start_all("127.0.0.1:1");
    let mut client = Client::connect(1, &nodes.smtp(1)).unwrap();
    for line in ["MAIL FROM:<a@client.example>\r\n", "RCPT TO:<r@test.example>\r\n", "DATA\r\n"] {
        assert!(client.say(line).unwrap() < 400);
    }
    client.send(b"Subject: half").unwrap();
    let pid = nodes.pid(1).unwrap();
    let began = Instant::now();
    assert!(signal("TERM", pid));
    assert_eq!(client.reply().unwrap(), 421);
    assert!(began.elapsed() > Duration::from_secs(8), "it had time to end it");
    assert_eq!(nodes.wait_exit(1, Duration::from_secs(35).saturating_sub(began.elapsed())), Some(0));
}

#[test]
fn a_drained_node_takes_no_mail_and_leads_only_if_it_must() {
    let customer = Customer::start();
    let mut nodes = Nodes::start_with(|_, text| text.replace("[smtp]", "[smtp]\nstop_delay = \"1500ms\""));
    nodes.route("test.example", customer.address());
    let first = nodes.wait_leader();
    let mut open = Client::connect(first, &nodes.smtp(first)).unwrap();
    let began = Instant::now();
    let (done, said) = node(&nodes, &["drain"], first);
    assert!(began.elapsed() >= Duration::from_millis(1500), "load balancers hear of it first");
    assert!(done && said.contains("it can be stopped"), "{said}");
    assert_eq!(open.reply().unwrap(), 421, "who is connected hears of it");
    let mut greeting = [0; 4];
    TcpStream::connect(nodes.smtp(first)).unwrap().read_exact(&mut greeting).unwrap();
    assert_eq!(&greeting, b"421 ", "who comes is sent away");
    wait_for("another one to lead", || {
        let status = nodes.status().unwrap_or_default();
        let all = status["nodes"].as_array().cloned().unwrap_or_default();
        let is_out =
            |node: &Value| node["id"] == first && node["accepting"] == false && node["healthy"] == true;
        status["leader"].as_u64().is_some_and(|leader| leader != first)
            && status["accepting"] == true
            && all.iter().any(is_out)
    });
    let others: Vec<u64> = (1..=3).filter(|id| *id != first).collect();
    send(&nodes, others[0], "past-one");

    // Whoever drains another one is about to stop two of three.
    let (done, said) = node(&nodes, &["drain"], others[0]);
    assert!(!done && said.contains("a quorum is 2"), "{said}");
    let (done, said) = node(&nodes, &["drain", "--force"], others[0]);
    assert!(done, "{said}");
    let last = others[1];
    wait_for("the last one to lead", || nodes.leader() == Some(last));
    let (done, said) = {
        let output = nodes.ask(&["cluster", "transfer", "--to", &first.to_string()]);
        (output.status.success(), String::from_utf8_lossy(&output.stderr).into_owned())
    };
    assert!(!done && said.contains("is drained"), "{said}");

    // Mail that waits is delivered by a drained node if there is no other, until there is.
    customer.set_down(true);
    send(&nodes, last, "past-two");
    nodes.kill(last);
    customer.set_down(false);
    nodes.wait_drained();
    nodes.start(last);
    wait_for("the one that is not drained to lead", || nodes.leader() == Some(last));
    let (done, said) = node(&nodes, &["resume"], first);
    assert!(done && said.contains("takes mail again"), "{said}");
    send(&nodes, first, "back");
    nodes.wait_drained();
    assert_eq!(customer.count(), 3);
}

#[test]
fn a_node_that_would_not_start_again_is_not_cleared() {
    let mut nodes = Nodes::prepare(|_, text| text.replace("[storage]\n", "[storage]\nkey_file = \"key\"\n"));
    secret(&nodes.dir().join("key"), &"5a".repeat(32));
    secret(&nodes.dir().join("other-key"), &"6b".repeat(32));
    (1..=3).for_each(|id| nodes.start(id));
    nodes.wait_accepting();
    nodes.wait_healthy();
    let good = std::fs::read_to_string(nodes.config(2)).unwrap();
    let taken = TcpListener::bind("127.0.0.1:0").unwrap();
    let health = |address: String| format!("[smtp]\nhealth = \"{address}\"");
    for (from, to, why) in [
        ("[queue]", "[queue]\nlifetme = \"1d\"", "unknown field `lifetme`"),
        ("tls_key = \"pki/node-2", "tls_key = \"pki/node-9", "node-9.key"),
        ("[delivery]", "[delivery]\ncredentials = \"missing\"", "[delivery] credentials"),
        ("node-2.maillog", "no/such/log", "[log] output"),
        ("data/node-2", "data/node2", "the node's log is in"),
        ("id = \"dc1-", "id = \"dc2-", "[cluster] id has changed"),
        ("key_file = \"key\"", "key_file = \"other-key\"", "key_file no longer has"),
        ("key_file = \"key\"", "", "key_file no longer has"),
        ("[smtp]", &health(taken.local_addr().unwrap().to_string()), "cannot listen on"),
        ("[smtp]", &health(nodes.smtp(2)), "two settings listen on"),
    ] {
        std::fs::write(nodes.config(2), good.replace(from, to)).unwrap();
        let (done, said) = node(&nodes, &["drain"], 2);
        println!("{said}");
        assert!(!done && said.contains("would not start again") && said.contains(why), "{to}: {said}");
    }
    assert!(Client::connect(2, &nodes.smtp(2)).is_ok(), "it is still in service");
    assert!(node(&nodes, &["drain", "--force"], 2).0);
    assert!(!node(&nodes, &["drain"], 2).0, "nor is it cleared once it is drained");

    // A change that a start can use is no obstacle.
    secret(&nodes.dir().join("other-key"), &format!("{}\n{}\n", "6b".repeat(32), "5a".repeat(32)));
    std::fs::write(nodes.config(2), good.replace("\"key\"", "\"other-key\"")).unwrap();
    let (done, said) = node(&nodes, &["drain"], 2);
    assert!(done, "{said}");
    assert_eq!(nodes.stop(2), Some(0));
    nodes.start(2);
    nodes.wait_open(2);
}
