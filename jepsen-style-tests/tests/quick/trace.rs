//! `trace` tells a message's story from all nodes, and `receipt verify` checks it offline.

use std::process::{Command, Output, Stdio};

use jepsen_style_tests::run::customer::Customer;
use jepsen_style_tests::run::nodes::{Nodes, binary, holdfast};
use jepsen_style_tests::run::sender::{Client, message};
use jepsen_style_tests::tools::{files_contain, free_port, signal, wait_for};
use serde_json::{Value, json};

/// Sends a message over TLS. Returns its queue id.
fn send(nodes: &Nodes, node: u64, name: &str, recipients: &[&str]) -> String {
    let header = format!("Message-ID: <{name}@app.example>\r\nSubject: canary-subject\r\n");
    let mut client = Client::connect_encrypted(node, &nodes.smtp(node)).unwrap();
    let sent = client.transact(name, recipients, &[header.into_bytes(), message(name, 600)].concat());
    sent.id.expect("the message is accepted")
}

#[track_caller]
fn expect(output: Output, status: i32, words: &[&str]) {
    let said = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    assert_eq!(output.status.code(), Some(status), "{said}");
    for word in words {
        assert!(said.contains(word), "no `{word}` in:\n{said}");
    }
}

fn trace(nodes: &Nodes, args: &[&str]) -> Value {
    serde_json::from_slice(&nodes.ask(&[&["trace", "--json"], args].concat()).stdout).unwrap()
}

fn column(rows: &Value, key: &str) -> Vec<Value> {
    rows.as_array().into_iter().flatten().map(|row| row[key].clone()).collect()
}

fn events<'a>(story: &'a Value, kind: &str) -> Vec<&'a Value> {
    story["events"].as_array().unwrap().iter().filter(|event| event["event"] == kind).collect()
}

/// Waits until `count` nodes hold no copy of `id`. Returns its story.
fn story_when_gone(nodes: &Nodes, id: &str, count: usize) -> Value {
    let mut story = Value::Null;
    wait_for("the copies to be gone", || {
        story = trace(nodes, &[id])["messages"][0].clone();
        let states = column(&story["copies"], "state");
        states.iter().filter(|state| **state == "erased" || **state == "no_copy").count() == count
    });
    story
}

fn edit(nodes: &Nodes, id: u64, change: &dyn Fn(String) -> String) {
    std::fs::write(nodes.config(id), change(std::fs::read_to_string(nodes.config(id)).unwrap())).unwrap();
}

#[test]
fn a_story_is_told_from_arrival_to_erasure_and_its_receipt_verifies_offline() {
    let customer = Customer::start();
    let mut nodes = Nodes::start_all(customer.address());
    nodes.route("client.test.example", customer.address());
    nodes.route("down.example", &format!("127.0.0.1:{}", free_port()));
    let entry = nodes.wait_leader() % 3 + 1;
    customer.set_down(true);
    let id = send(&nodes, entry, "first", &["inbox", "defer", "bounce"]);
    wait_for("a copy on each node", || (1..=3).all(|n| files_contain(&nodes.data(n), b"canary-first")));
    customer.set_down(false);
    wait_for("each erasure", || (1..=3).all(|n| nodes.maillog(n).contains(&format!("{id}: erased"))));
    let story = story_when_gone(&nodes, &id, 3);
    assert_eq!(story["missing"], json!([]));
    assert_eq!(column(&story["recipients"], "state"), ["bounced", "delivered", "delivered"]);
    let received = events(&story, "received")[0];
    assert!(received["node"] == entry && received["helo"] == "client.test.example", "{received}");
    assert!(received["tls"].as_str().unwrap().starts_with("TLSv1.3 with cipher"), "{received}");
    let durable = events(&story, "durable")[0];
    let labels = ["power", "network"].map(|key| durable[key].as_str().unwrap());
    let reply = format!("250 2.0.0 Ok: queued as {id}");
    let log = nodes.maillog(entry);
    assert!(
        log.contains(&format!("power={}, network={}, index={}\n", labels[0], labels[1], durable["index"]))
    );
    assert!(log.contains(&format!("{id}: acknowledged, reply=250 ({reply})\n")) && !log.contains("envelope"));
    assert_eq!(events(&story, "acknowledged")[0]["reply"], reply);
    let mut attempts = events(&story, "attempt");
    attempts.retain(|attempt| attempt["recipient"] == "defer@test.example" && attempt["relay"].is_string());
    let replies = ["450 4.2.1 not now", "450 4.2.1 not now", "250 2.0.0 taken"];
    assert_eq!(attempts.len(), replies.len(), "{story}");
    for (attempt, reply) in attempts.iter().zip(replies) {
        assert!(attempt["reply"].as_str().unwrap().contains(reply) && attempt["tls"] == "none", "{attempt}");
    }
    assert_eq!(events(&story, "erased").iter().filter(|event| event["lag_ms"].is_u64()).count(), 3);
    let notice = story_when_gone(&nodes, events(&story, "notice")[0]["id"].as_str().unwrap(), 3);
    assert_eq!(events(&notice, "created")[0]["about"], id);

    let second = send(&nodes, entry, "second", &["inbox"]);
    for (args, expected) in [
        (&[&*id.to_lowercase()][..], &[&*id][..]),
        (&["<first@app.example>"], &[&*id]),
        (&["second@app.example"], &[&*second]),
        (&["Inbox@Test.Example", "--since", "1h"], &[&*id, &*second]),
        (&["inbox@test.example", "--limit", "1"], &[&*second]),
        (&["defer@test.example", "--since", "2999-01-01"], &[]),
    ] {
        let found = trace(&nodes, args);
        assert_eq!(column(&found["messages"], "id"), expected, "{args:?}");
        assert_eq!(found["more"], args.contains(&"--limit"));
    }
    expect(nodes.ask(&["trace", "0000000000000000"]), 1, &["no record of", "no records from before"]);
    expect(nodes.ask(&["trace", "inbox"]), 2, &["expected a queue id"]);
    expect(nodes.ask(&["trace", &id, "--since", "monday"]), 2, &["expected an age"]);

    let stuck = send(&nodes, entry, "stuck", &["inbox@down.example"]);
    expect(nodes.ask(&["trace", "inbox@down.example"]), 0, &[&stuck, "Waiting for 1 recipient. Queued on"]);
    assert_eq!(nodes.remove_queued(&["--id", &stuck]), 1);
    let removed = story_when_gone(&nodes, &stuck, 3);
    assert_eq!(column(&removed["recipients"], "state"), ["removed"]);
    assert_eq!(events(&removed, "operator")[0]["by"], "operator");
    receipts_verify_offline(&mut nodes, &id);
}

fn receipts_verify_offline(nodes: &mut Nodes, id: &str) {
    let [data, page, ca] =
        ["r.json", "r.html", "pki/ca.crt"].map(|name| nodes.dir().join(name).display().to_string());
    expect(
        nodes.ask(&["trace", id, "--receipt", &data, "--receipt", &page]),
        0,
        &["signed by nodes 1, 2 and 3"],
    );
    expect(nodes.ask(&["trace", id, "--receipt", &data]), 1, &["never overwritten"]);
    let renewed = format!("{data}.renewed");
    expect(nodes.insist(&["pki", "renew", "--all"]), 0, &[]);
    expect(nodes.ask(&["trace", id, "--receipt", &renewed]), 0, &["signed by nodes 1, 2 and 3"]);
    let certificate = |file: &str| {
        serde_json::from_slice::<Value>(&std::fs::read(file).unwrap()).unwrap()["answers"][0]["certificates"]
            [0]
        .take()
    };
    assert_ne!(certificate(&data), certificate(&renewed));
    (1..=3).for_each(|node| nodes.kill(node));
    for journal in [1, 2, 3].map(|node| nodes.data(node).join("trace")) {
        assert!(files_contain(&journal, id.as_bytes()) && !files_contain(&journal, b"canary"));
    }
    let other = Nodes::prepare(|_, text| text);
    for file in [&data, &page, &renewed] {
        let verify = |args: &[&str]| holdfast(&[&["receipt", "verify", file], args].concat());
        expect(
            verify(&["--ca", &ca]),
            0,
            &["is valid", "Holdfast cluster", &ca, "Erased on nodes 1, 2 and 3."],
        );
        expect(verify(&[]), 1, &["no authority to trust"]);
        expect(verify(&["--config", &other.config(1)]), 1, &["not issued by a trusted authority"]);
        let said: Value =
            serde_json::from_slice(&verify(&["--config", &nodes.config(1), "--json"]).stdout).unwrap();
        expect(verify(&["--ca-fingerprint", said["authorities"][0]["sha256"].as_str().unwrap()]), 0, &[]);
        expect(verify(&["--ca-fingerprint", &"00".repeat(32)]), 1, &["not issued by a trusted authority"]);
        let text = std::fs::read_to_string(file).unwrap();
        assert!(!text.contains("canary"));
        std::fs::write(file, text.replacen("550 5.1.1", "250 5.1.1", 1)).unwrap();
        expect(verify(&["--ca", &ca]), 1, &["NOT valid", "the receipt was changed"]);
    }
}

#[test]
fn a_trace_says_what_an_absent_node_a_crash_and_the_retention_leave_out() {
    let customer = Customer::start();
    customer.set_down(true);
    let mut nodes = Nodes::start_all(customer.address());
    let away = nodes.wait_leader() % 3 + 1;
    let id = send(&nodes, away, "first", &["inbox"]);
    wait_for("the journal's batch", || files_contain(&nodes.data(away).join("trace"), b"acknowledged"));
    nodes.kill(away);
    let absent = format!("Node {away} did not answer");
    expect(
        nodes.ask(&["trace", "inbox@test.example"]),
        0,
        &[&id, "Waiting", &absent, "no record of the message's arrival"],
    );
    customer.set_down(false);
    story_when_gone(&nodes, &id, 2);
    let page = nodes.dir().join("partial.html").display().to_string();
    expect(nodes.ask(&["trace", &id, "--receipt", &page]), 0, &[]);
    let unknown = format!("not known for node {away}");
    expect(nodes.ask(&["receipt", "verify", &page]), 0, &["is valid", "Handed off", &absent, &unknown]);

    nodes.start(away);
    let story = story_when_gone(&nodes, &id, 3);
    assert_eq!(events(&story, "acknowledged")[0]["node"], away);
    assert!(story["missing"][0].as_str().unwrap().ends_with("it stopped abruptly."), "{story}");

    // A removed node is named even if the 250 did not count on it.
    nodes.kill(3);
    nodes.wait_leader();
    nodes.wait_accepting();
    let without = send(&nodes, 1, "second", &["inbox"]);
    expect(nodes.insist(&["cluster", "remove", "3", "--force"]), 0, &[]);
    wait_for("the removal to be told", || {
        trace(&nodes, &[&without])["messages"][0]["missing"]
            .to_string()
            .contains("Node 3 is no longer a member")
    });
    let later = send(&nodes, 1, "third", &["inbox"]);
    assert_eq!(story_when_gone(&nodes, &later, 2)["missing"], json!([]));

    for (node, keep) in [(1, "0s"), (2, "1s")] {
        edit(&nodes, node, &|text| format!("{text}\n[trace]\nkeep = \"{keep}\"\n"));
        assert!(signal("HUP", nodes.pid(node).unwrap()));
    }
    wait_for("the records to expire", || {
        (1..=2).all(|node| !files_contain(&nodes.data(node).join("trace"), id.as_bytes()))
    });
    expect(nodes.ask(&["trace", &id]), 1, &["Node 1 keeps no journal", "Node 2 has no records from before"]);
}

/// Kills a process when the test ends.
struct Running(std::process::Child);

impl Drop for Running {
    fn drop(&mut self) {
        drop((self.0.kill(), self.0.wait()));
    }
}

#[test]
fn stdout_and_stderr_are_streams_and_a_trace_needs_no_log_file() {
    // A second cluster is the destination, because it offers TLS.
    let customer = Customer::start();
    let destination = Nodes::start_all(customer.address());
    let mut nodes = Nodes::prepare(|id, text| {
        text.replace(&format!("node-{id}.maillog"), ["/dev/null", "stderr", "stdout"][id as usize - 1])
    });
    let captured = nodes.dir().join("captured");
    let mut third = Command::new(binary());
    third.args(["run", "--config", &nodes.config(3)]).stderr(Stdio::null());
    let _third = Running(third.stdout(std::fs::File::create(&captured).unwrap()).spawn().unwrap());
    (1..=2).for_each(|id| nodes.start(id));
    nodes.wait_accepting();
    wait_for("node 3 to listen", || Client::connect(3, &nodes.smtp(3)).is_ok());
    nodes.route("test.example", &destination.smtp(1));
    let ids = [1, 2, 3].map(|node| send(&nodes, node, &format!("m{node}"), &["inbox"]));
    assert!(nodes.stderr(2).contains(&format!("{}: acknowledged", ids[1])));
    assert!(std::fs::read_to_string(captured).unwrap().contains(&format!("{}: acknowledged", ids[2])));
    assert!(!nodes.dir().join("stdout").exists() && !nodes.dir().join("stderr").exists());
    for id in ids {
        let story = story_when_gone(&nodes, &id, 3);
        assert_eq!(story["missing"], json!([]));
        let hand_off = events(&story, "attempt").pop().unwrap();
        assert!(hand_off["tls"].as_str().unwrap().starts_with("Untrusted TLSv1.3 with cipher"), "{hand_off}");
    }
}
