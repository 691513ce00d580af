//! A backlog takes one round trip for each message, and no server holds up the others.

use std::net::TcpListener;
use std::time::{Duration, Instant};

use jepsen_style_tests::peers::exim::Exim;
use jepsen_style_tests::peers::far_host::{FarHost, Quirk};
use jepsen_style_tests::peers::odd_host::{PIPELINING, good, host, log};
use jepsen_style_tests::peers::postfix::Postfix;
use jepsen_style_tests::run::customer::{Chunks, Customer};
use jepsen_style_tests::run::nodes::Nodes;
use jepsen_style_tests::run::sender::{Client, message};
use jepsen_style_tests::tools::{free_port, wait_for};

fn start(settings: &str) -> Nodes {
    let nodes = Nodes::start_with(|_, text| text.replace("[delivery]", &format!("[delivery]\n{settings}")));
    nodes.route("client.test.example", Customer::start().address());
    nodes
}

fn names(count: usize) -> Vec<String> {
    (0..count).map(|n| format!("r{n:03}")).collect()
}

fn send(nodes: &Nodes, domain: &str, names: &[String]) {
    let mut client = Client::connect(1, &nodes.smtp(1)).unwrap();
    for (n, name) in names.iter().enumerate() {
        let octets = message(name, if n % 5 == 0 { 20_000 } else { 500 });
        client.transact(name, &[&format!("{name}@{domain}")], &octets).id.unwrap();
    }
}

/// Queues a message for each name, and then routes them all to `address`.
fn release_backlog(nodes: &Nodes, domain: &str, names: &[String], address: &str) {
    nodes.route_bouncing(domain, "127.0.0.1:1");
    send(nodes, domain, names);
    nodes.route(domain, address);
}

/// Returns the sorted recipients at a host, each of which must have its own message.
fn recipients(host: &FarHost) -> Vec<String> {
    let mut taken = host.seen().taken.clone();
    assert!(taken.iter().all(|(to, text)| text.contains(&format!("canary-{to}-line"))));
    taken.sort();
    taken.into_iter().map(|it| it.0).collect()
}

#[test]
fn p1_each_reply_counts_for_its_own_message_with_and_without_the_setting() {
    for pipelines in [true, false] {
        let nodes = start(&format!("max_connections_per_destination = 1\npipeline_messages = {pipelines}"));
        let host = FarHost::start(Quirk::None, 0);
        let mut all = names(40);
        let refused = [(2, "bounce1"), (10, "spam1"), (20, "spam2"), (21, "bounce2"), (30, "bounce3")];
        refused.iter().for_each(|(at, name)| all.insert(*at, name.to_string()));
        release_backlog(&nodes, "test.example", &all, &host.address);
        nodes.wait_drained();
        assert_eq!(recipients(&host), names(40));
        let log = log(&nodes);
        let ahead = host.seen().ahead;
        assert!(if pipelines { ahead >= 30 } else { ahead == 0 }, "{ahead}");
        assert_eq!(log.matches("status=bounced").count(), refused.len());
        for (_, name) in refused {
            let reply = if name.starts_with("spam") { "Unwanted" } else { "Unknown" };
            assert!(
                log.lines().any(|it| it.contains(&format!("to=<{name}@")) && it.contains(reply)),
                "{name}"
            );
        }
    }
}

#[test]
fn p1_a_host_that_stumbles_gets_each_message_once_and_is_remembered() {
    let nodes = start("max_connections_per_destination = 1");
    let quirks = [
        Quirk::Discards,
        Quirk::Adds("250 Again\r\n"),
        Quirk::Adds("250 One\r\n550 Two\r\n554 Three\r\n"),
        Quirk::Adds("500 What\r\n500 What\r\n"),
        Quirk::Drops(""),
        Quirk::Drops("554 SMTP synchronization error\r\n"),
        Quirk::Refuses("MAIL"),
        Quirk::Refuses("RCPT"),
        Quirk::Refuses("DATA"),
    ];
    let cases = quirks
        .into_iter()
        .flat_map(|it| [(it, 0), (it, 3)])
        .chain([Quirk::Closes, Quirk::Drops("550 5.7.1 No\r\n"), Quirk::Refuses(".")].map(|it| (it, 0)));
    let hosts = Vec::from_iter(cases.map(|(quirk, good)| (quirk, good, FarHost::start(quirk, good))));
    for (n, (_, _, host)) in hosts.iter().enumerate() {
        host.seen().is_down = true;
        nodes.route(&format!("d{n}.example"), &host.address);
        send(&nodes, &format!("d{n}.example"), &names(12));
    }
    hosts.iter().for_each(|it| it.2.seen().is_down = false);
    nodes.wait_drained();
    for (quirk, good, host) in &hosts {
        assert_eq!((recipients(host), host.seen().ahead), (names(12), good + 1), "{quirk:?} after {good}");
    }
}

#[test]
fn a_refusal_of_a_used_connection_bounces_nothing() {
    let nodes = start("max_connections_per_destination = 1\npipeline_messages = false");
    for refusal in ["550 5.7.0 Too many messages in this session\r\n", "503 5.5.1 Nested MAIL\r\n"] {
        let used = std::sync::Mutex::new(std::collections::BTreeSet::new());
        let (address, _) = host(PIPELINING, move |connection, line| match line {
            _ if used.lock().unwrap().contains(&connection) => refusal,
            "." if used.lock().unwrap().insert(connection) => "250 Taken\r\n",
            _ => good(line),
        });
        release_backlog(&nodes, "test.example", &names(5), &address);
        nodes.wait_drained();
    }
    assert_eq!(log(&nodes).matches("status=sent (250 Taken").count(), 10);
}

#[test]
fn p8_a_slow_reply_does_not_hold_the_next_message() {
    let nodes = start("max_connections_per_destination = 2");
    let host = FarHost::start(Quirk::Stalls, 0);
    release_backlog(&nodes, "test.example", &names(20), &host.address);
    nodes.wait_drained();
    assert_eq!(recipients(&host), names(20));
    assert!(host.seen().ahead > 0);
}

#[test]
fn p4_after_an_outage_all_connections_return_and_a_handover_repeats_nothing() {
    let nodes = start("");
    let host = FarHost::start(Quirk::None, 0);
    host.seen().delay = Duration::from_millis(300);
    release_backlog(&nodes, "test.example", &names(500), &host.address);
    wait_for("all connections", || host.seen().open == 20);
    host.seen().is_down = true;
    wait_for("the outage", || host.seen().open == 0);
    std::thread::sleep(Duration::from_secs(2));
    let before = host.seen().taken.len();
    let began = Instant::now();
    host.seen().is_down = false;
    wait_for("all connections", || host.seen().open == 20);
    let needed = recipients(&host).len() - before;
    let ahead = host.seen().ahead;
    println!("20 connections after {:.1?} and {needed} messages", began.elapsed());
    assert!(needed < 100);
    wait_for("envelopes that go ahead", || host.seen().ahead > ahead + 20);
    assert!(nodes.insist(&["cluster", "transfer"]).status.success());
    nodes.wait_drained();
    assert_eq!(recipients(&host), names(500));
}

#[test]
fn p7_a_message_without_a_last_line_end_still_goes_in_chunks() {
    let nodes = start("max_connections_per_destination = 1");
    let host = Customer::start();
    host.set_chunks(Chunks::Taken);
    nodes.route("test.example", "127.0.0.1:1");
    let mut client = Client::connect(1, &nodes.smtp(1)).unwrap();
    client.chunk = Some(1000);
    let text = |n: usize| format!("Subject: {n}\r\n\r\nThe end{}", if n % 4 == 3 { "" } else { "\r\n" });
    (0..12).for_each(|n| drop(client.transact("m", &[&n.to_string()], text(n).as_bytes()).id.unwrap()));
    nodes.route("test.example", host.address());
    nodes.wait_drained();
    assert!(
        host.taken().iter().all(|it| it.octets.ends_with(text(it.recipient.parse().unwrap()).as_bytes()))
    );
    assert!(host.count() == 12 && host.commands().contains(&"DATA".into()));
}

#[test]
fn postfix_and_exim_take_a_backlog_without_stumbling() {
    let nodes = start("max_connections_per_destination = 1");
    let strict = "default_transport = discard\nsmtpd_data_restrictions = reject_unauth_pipelining\nsmtpd_forbid_unauth_pipelining = yes\n";
    let Some((postfix, exim)) =
        Postfix::start_with(free_port(), strict).zip(Exim::start_knowing(free_port(), "*"))
    else {
        return;
    };
    for address in [postfix.address(), exim.address()] {
        release_backlog(&nodes, "test.example", &names(20), &address);
        nodes.wait_drained();
    }
    assert_eq!(log(&nodes).matches("status=sent").count(), 40);
    assert!((1..=3).all(|id| !nodes.stderr(id).contains("stumbles")));
    // Both offer CHUNKING, so only an envelope that went ahead has DATA.
    wait_for("the end of the session", || postfix.maillog().contains("mail=20 rcpt=20 data=17"));
    assert_eq!(exim.log().matches(" K ").count(), 3, "{}", exim.log());
}

#[test]
fn p8_a_hundred_silent_servers_delay_no_other() {
    let nodes = start("connect_timeout = \"5m\"");
    let well = Customer::start();
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    let file = nodes.dir().join("routes.toml");
    let silent = silent.local_addr().unwrap();
    let routes =
        (1..=100).map(|n| format!("[routes.\"d{n}.example\"]\nto = [\"{silent}\", \"127.0.1.{n}:1\"]\n"));
    std::fs::write(&file, String::from_iter(routes)).unwrap();
    assert!(nodes.insist(&["apply", file.to_str().unwrap(), "--force"]).status.success());
    nodes.route("test.example", well.address());
    let mut client = Client::connect(1, &nodes.smtp(1)).unwrap();
    let all = Vec::from_iter((1..=100).map(|n| format!("r@d{n}.example")));
    for _ in 0..10 {
        client.transact("m", &Vec::from_iter(all.iter().map(String::as_str)), &message("m", 500)).id.unwrap();
    }
    send(&nodes, "test.example", &names(5));
    wait_for("the mail of the other domain", || well.count() == 5);
}
