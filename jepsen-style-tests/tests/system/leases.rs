//! Late heartbeats, a leader without a quorum, and the first moments of a new cluster.

use std::collections::BTreeSet;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::process::Command;
use std::time::Duration;

use jepsen_style_tests::checkers::history::Outcome;
use jepsen_style_tests::run::customer::Customer;
use jepsen_style_tests::run::nodes::Nodes;
use jepsen_style_tests::run::sender::{Client, message};
use jepsen_style_tests::tools::{PATIENCE, free_port, program, ready, wait_for, wait_within};

/// Distances from a node's SMTP port to its other ports, as `init` sets them.
const PEER_PORT: u16 = 10;
const ADMIN_PORT: u16 = 20;

fn port(nodes: &Nodes, id: u64, distance: u16) -> u16 {
    nodes.smtp(id).rsplit_once(':').unwrap().1.parse::<u16>().unwrap() + distance
}

/// Connects as soon as `address` listens, and returns the replies to EHLO and QUIT.
fn first_ehlo(address: &str) -> String {
    let mut stream = None;
    wait_for("the SMTP port", || {
        stream = TcpStream::connect(address).ok();
        stream.is_some()
    });
    let mut stream = BufReader::new(stream.unwrap());
    let mut replies = String::new();
    stream.get_ref().set_read_timeout(Some(PATIENCE)).unwrap();
    stream.read_line(&mut replies).unwrap();
    stream.get_mut().write_all(b"EHLO client.example\r\n").unwrap();
    stream.read_line(&mut replies).unwrap();
    stream.get_mut().write_all(b"QUIT\r\n").unwrap();
    stream.read_to_string(&mut replies).unwrap();
    replies
}

#[test]
fn a_new_cluster_serves_its_first_clients_at_the_newest_feature_level() {
    let mut nodes = Nodes::prepare(|_, text| text);
    (1..=3).for_each(|id| nodes.start(id));
    let clients = [1, 2, 3].map(|id| nodes.smtp(id)).map(|to| std::thread::spawn(move || first_ehlo(&to)));
    let mut status = None;
    wait_for("the first status", || {
        status = nodes.status();
        status.is_some()
    });
    for replies in clients.map(|client| client.join().unwrap()) {
        assert!(replies.contains("DSN\r\n") && replies.contains("SMTPUTF8\r\n"), "{replies}");
    }
    let status = status.unwrap();
    assert!(status["feature_level"].as_u64() >= Some(9), "{status}");
}

/// Returns the client addresses of the open and recently closed connections to `port`.
fn connections_to(port: u16) -> BTreeSet<String> {
    let table = std::fs::read_to_string("/proc/net/tcp").unwrap();
    let port = format!(":{port:04X}");
    let clients = table.lines().filter_map(|line| {
        let mut fields = line.split_whitespace().skip(1);
        let local = fields.next()?;
        let remote = fields.next()?;
        remote.ends_with(&port).then(|| local.to_owned())
    });
    clients.collect()
}

#[test]
fn late_heartbeats_keep_their_connection_and_are_logged() {
    let customer = Customer::start();
    let nodes = Nodes::start_all(customer.address());
    let leader = nodes.wait_leader();
    let slow = 1 + leader % 3;
    let peer_port = port(&nodes, slow, PEER_PORT);
    let before = connections_to(peer_port);
    let mut seen = BTreeSet::new();
    let mut client = Client::connect(leader, &nodes.smtp(leader)).unwrap();
    // Each pause makes at least one heartbeat late.
    for name in (0..25).map(|number| format!("m{number}")) {
        nodes.pause(slow, true);
        std::thread::sleep(Duration::from_millis(250));
        nodes.pause(slow, false);
        assert_eq!(client.transact(&name, &["r"], &message(&name, 500)).outcome, Outcome::Ok);
        std::thread::sleep(Duration::from_millis(50));
        seen.extend(connections_to(peer_port));
    }
    // An election on a busy machine opens a few connections.
    let opened = seen.difference(&before).count();
    assert!(opened < 15, "{opened} new connections to the slow node");
    let log = nodes.stderr(leader);
    let node = format!("node={slow} ");
    let warnings = log.lines().filter(|line| line.contains("heartbeats are late") && line.contains(&node));
    assert!((1..10).contains(&warnings.count()), "{log}");
}

#[test]
fn p6_a_cut_off_leader_stops_claiming_to_lead_and_take_mail() {
    let Some(curl) = program("curl") else { return };
    let health = [(); 3].map(|()| format!("127.0.0.1:{}", free_port()));
    let health = |id: u64| &health[id as usize - 1];
    let nodes =
        Nodes::start_with(|id, text| text.replace("[smtp]", &format!("[smtp]\nhealth = \"{}\"", health(id))));
    let leader = nodes.wait_leader();
    let gauges = || {
        let mut command = Command::new(&curl);
        command.current_dir(nodes.dir().join("pki"));
        command.args(["--silent", "--max-time", "20", "--cacert", "ca.crt", "--cert", "operator.pem"]);
        command.arg(format!("https://127.0.0.1:{}/metrics", port(&nodes, leader, ADMIN_PORT)));
        let text = String::from_utf8(command.output().unwrap().stdout).unwrap();
        ["leading", "has_leader", "accepting"].map(|name| {
            text.lines().find_map(|line| line.strip_prefix(&format!("holdfast_{name} "))?.parse::<u8>().ok())
        })
    };
    wait_for("the leader's gauges", || gauges() == [Some(1); 3]);
    let earlier = nodes.stderr(leader).len();
    let has_logged = |text: &str| nodes.stderr(leader)[earlier..].contains(text);
    let pause_followers = |pauses| (1..=3).filter(|id| *id != leader).for_each(|id| nodes.pause(id, pauses));

    pause_followers(true);
    // The simulation checks the exact time. This limit only excludes the 10 s after which MAIL fails.
    wait_within("/ready to fail", Duration::from_secs(8), || {
        let answer = ready(health(leader));
        answer.starts_with("HTTP/1.1 503 ") && answer.ends_with("no quorum\n")
    });
    assert_eq!(gauges(), [Some(0); 3]);
    wait_for("the warning", || has_logged("no quorum answered within the lease"));

    pause_followers(false);
    wait_for("/ready to pass", || ready(health(leader)).starts_with("HTTP/1.1 200 "));
    wait_for("the all-clear", || has_logged("this node leads") || has_logged("this node follows"));
}
