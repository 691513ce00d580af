//! Hosts that throttle, and the limits of routes.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst};
use std::time::{Duration, Instant};

use jepsen_style_tests::checkers::history::Outcome;
use jepsen_style_tests::peers::odd_host::{good, host, log};
use jepsen_style_tests::run::nodes::Nodes;
use jepsen_style_tests::run::sender::{Client, message};
use jepsen_style_tests::tools::wait_for;
use serde_json::Value;

const LOCKSTEP: &str = "250 odd.example\r\n";

/// Starts a cluster whose retries and throttling pauses take an hour.
fn patient_nodes() -> Nodes {
    let pauses = "retry_min = \"1h\"\nretry_max = \"1h\"";
    Nodes::start_with(|_, text| text.replace("retry_min = \"1s\"\nretry_max = \"2s\"", pauses))
}

/// Sends `count` messages. A `#` in an address stands for the message's number.
fn send(nodes: &Nodes, count: usize, from: &str, to: &str) {
    let mut client = Client::connect(1, &nodes.smtp(1)).unwrap();
    for n in 0..count {
        let [from, to] = [from, to].map(|address| address.replace('#', &n.to_string()));
        let open = client.open_from(&from, "m", &[&to], &message("m", 200)).unwrap();
        assert_eq!(client.finish(open).outcome, Outcome::Ok);
    }
}

fn logged(nodes: &Nodes, domain: &str, text: &str) -> usize {
    log(nodes).lines().filter(|line| line.contains(domain) && line.contains(text)).count()
}

#[test]
fn a_throttling_host_is_paused_until_queue_retry() {
    let nodes = patient_nodes();
    for (command, reply) in [
        (".", "421 4.7.28 unusual amount of mail\r\n!"),
        ("RCPT", "451 4.7.500 Server busy\r\n"),
        ("MAIL", "421 4.7.0 try later\r\n!"),
        ("DATA", "450 rate limit exceeded\r\n"),
    ] {
        let throttles = Arc::new(AtomicBool::new(true));
        let refuses = throttles.clone();
        let (address, heard) = host(LOCKSTEP, move |_, line| {
            if line.starts_with(command) && refuses.load(SeqCst) { reply } else { good(line) }
        });
        nodes.route("test.example", &address);
        let term = nodes.term();
        send(&nodes, 20, "s#", "r#");
        let reason = format!("is throttling with {}", &reply[..3]);
        wait_for("the pause in `queue show`", || {
            let listed = String::from_utf8(nodes.ask(&["queue", "list", "--json"]).stdout).unwrap();
            let Some(Ok(last)) = listed.lines().last().map(serde_json::from_str::<Value>) else {
                return false;
            };
            let shown = nodes.ask(&["queue", "show", last["id"].as_str().unwrap()]).stdout;
            let shown = String::from_utf8(shown).unwrap();
            shown.contains(&reason)
                && shown.contains("all its mail is paused for")
                && last["recipients"][0]["next_attempt_s"].as_u64() > Some(2000)
        });
        // Three refusals, and a transaction on each of the other four connections.
        let asked = heard.lock().unwrap().iter().filter(|line| line.contains(" MAIL")).count();
        assert!(asked <= 7 || nodes.term() > term, "{asked} transactions after {reply}");
        throttles.store(false, SeqCst);
        wait_for("the end of the pause", || {
            nodes.ask(&["queue", "retry", "--all"]);
            nodes.queued() == Some(0)
        });
    }
    assert!(logged(&nodes, "@test.example", "status=sent") >= 80);
}

#[test]
fn refusals_of_some_mail_and_outages_pause_no_other_mail() {
    let nodes = patient_nodes();
    let cases = [
        ("s#", "bad#", "450 4.7.1 come again\r\n"),
        ("s#", "bad#", "450 4.7.0 Greylisted\r\n"),
        ("s#", "bad#", "452 4.2.2 over quota\r\n"),
        ("s#", "bad#", "421 4.3.2 shutting down\r\n!"),
        ("s#", "bad", "450 4.7.1 rate limit of this mailbox\r\n"),
        ("bad", "r#", "421 4.7.28 too much from you\r\n!"),
    ];
    for (n, (from, to, reply)) in cases.into_iter().enumerate() {
        let (address, _) =
            host(LOCKSTEP, move |_, line| if line.contains("<bad") { reply } else { good(line) });
        let domain = format!("case{n}.example");
        nodes.route(&domain, &address);
        send(&nodes, 6, from, &format!("{to}@{domain}"));
        wait_for(reply, || logged(&nodes, &domain, "status=deferred") >= 3);
        send(&nodes, 3, "other#", &format!("good#@{domain}"));
        wait_for(reply, || logged(&nodes, &domain, "status=sent") >= 3);
    }
}

#[test]
fn a_pause_ends_by_itself() {
    let asked = AtomicUsize::new(0);
    let (address, _) = host(LOCKSTEP, move |_, line| match line {
        "." if asked.fetch_add(1, SeqCst) < 4 => "451 4.7.500 Server busy\r\n",
        _ => good(line),
    });
    let nodes = Nodes::start_all(&address);
    nodes.set_route("test.example", &["--max-connections", "1"]);
    let term = nodes.term();
    send(&nodes, 10, "s", "r");
    nodes.wait_drained();
    let pauses = ["paused for 1 s", "paused for 2 s"].map(|text| logged(&nodes, "", text));
    assert!(pauses == [1, 1] || nodes.term() > term, "{}", log(&nodes));
}

#[test]
fn a_route_limits_connections_messages_and_rate() {
    let open = AtomicUsize::new(0);
    let peak = Arc::new(AtomicUsize::new(0));
    let most = peak.clone();
    let (address, heard) = host(LOCKSTEP, move |_, line| {
        match line {
            "" => drop(most.fetch_max(open.fetch_add(1, SeqCst) + 1, SeqCst)),
            "QUIT" => drop(open.fetch_sub(1, SeqCst)),
            "." => std::thread::sleep(Duration::from_millis(100)),
            _ => {}
        }
        good(line)
    });
    let nodes = Nodes::start_all(&address);
    nodes.set_route("test.example", &["--max-connections", "2", "--max-messages-per-connection", "3"]);
    let term = nodes.term();
    send(&nodes, 20, "s#", "r#");
    nodes.wait_drained();
    let mut by_connection = BTreeMap::<String, usize>::new();
    for connection in heard.lock().unwrap().iter().filter_map(|line| line.strip_suffix(" .")) {
        *by_connection.entry(connection.into()).or_default() += 1;
    }
    assert!(by_connection.values().all(|messages| *messages <= 3), "{by_connection:?}");
    assert!(peak.load(SeqCst) <= 2 || nodes.term() > term, "{peak:?} connections");
    // At the second rate, the idle connection closes between two messages.
    for (rate, count, least_ms) in [("5/s", 8, 1390), ("24/m", 2, 2490)] {
        nodes.set_route("test.example", &["--replace", "--to", &address, "--max-rate", rate]);
        let began = Instant::now();
        send(&nodes, count, "s#", "r#");
        nodes.wait_drained();
        assert!(began.elapsed().as_millis() >= least_ms || nodes.term() > term, "{rate}");
    }
}
