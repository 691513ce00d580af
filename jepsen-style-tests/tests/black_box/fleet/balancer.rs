//! The shipped `config/haproxy.cfg` in real HAProxy, with only its addresses replaced.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpStream};

use jepsen_style_tests::checkers::history::{Outcome, Sent};
use jepsen_style_tests::checkers::judge;
use jepsen_style_tests::fleet::{Fleet, PATIENCE, Setup};
use jepsen_style_tests::peers::haproxy::Haproxy;
use jepsen_style_tests::run::customer::Customer;
use jepsen_style_tests::run::sender::{Client, message};
use jepsen_style_tests::tools::{free_port, program, root, wait_for};
use socket2::{Domain, Socket, Type};

const SHIPPED: &str = include_str!("../../../../config/haproxy.cfg");
const NAMES: [&str; 3] = ["la", "lv", "ny"];
const LOCAL: [&str; 3] = ["la1", "la2", "la3"];
const REMOTE: [&str; 6] = ["lv1", "lv2", "lv3", "ny1", "ny2", "ny3"];

/// Returns a node's address in the shipped file, and the one on loopback that replaces it.
fn hosts(name: &str, id: u64) -> (String, String) {
    let number = 1 + NAMES.iter().position(|own| *own == name).unwrap();
    (format!("10.{number}.0.1{id}"), format!("127.{number}.0.1{id}"))
}

fn all_nodes() -> impl Iterator<Item = (&'static str, u64)> {
    NAMES.into_iter().flat_map(|name| (1..=3).map(move |id| (name, id)))
}

/// The balancer's addresses, and the mail that went through it.
struct Balancer {
    smtp: String,
    stats: String,
    history: Vec<Sent>,
}

impl Balancer {
    /// Returns the shipped file for nodes that listen at these two ports.
    fn file(&self, smtp: u16, health: u16) -> String {
        let nodes = all_nodes().map(|(name, id)| hosts(name, id));
        let nodes = nodes.map(|(shipped, own)| (format!("{shipped}:25"), format!("{own}:{smtp}")));
        let others = [
            ("0.0.0.0:25".into(), self.smtp.clone()),
            ("/run/haproxy/admin.sock".into(), self.stats.clone()),
            ("port 8025".into(), format!("port {health}")),
        ];
        nodes.chain(others).fold(SHIPPED.into(), |text: String, (shipped, own)| {
            assert!(text.contains(&shipped), "the shipped file lacks {shipped}");
            text.replace(&shipped, &own)
        })
    }

    /// Returns the nodes that are in use and have passed their last check, and counts those that are down.
    fn states(&self) -> std::io::Result<(Vec<String>, usize)> {
        let (mut stream, mut table) = (TcpStream::connect(&self.stats)?, String::new());
        stream.write_all(b"show stat -1 4 -1\n")?;
        stream.read_to_string(&mut table)?;
        let head = table.lines().next().unwrap_or_default();
        let (mut up, mut down) = (Vec::new(), 0);
        for line in table.lines().skip(1).filter(|line| !line.is_empty()) {
            let row = BTreeMap::from_iter(head.split(',').zip(line.split(',')));
            if row["status"] == "UP" && row["check_status"].ends_with("L7OK") {
                up.push(row["svname"].into());
            }
            down += usize::from(row["status"] == "DOWN");
        }
        Ok((up, down))
    }

    /// Waits until these nodes of la and all remote ones are up, and the rest are down.
    fn wait_local(&self, local: &[&str]) {
        wait_for(&format!("HAProxy to use {local:?} of la"), PATIENCE, || {
            self.states().is_ok_and(|(up, down)| up == [local, &REMOTE].concat() && down == 3 - local.len())
        });
    }

    /// Sends twelve messages in sessions that are open together, and checks which nodes took them.
    #[track_caller]
    fn assert_mail_goes_to(&mut self, fleet: &Fleet, expected: &[&str]) {
        let clients = Vec::from_iter((0..12).map(|_| Client::connect(0, &self.smtp).expect("a node greets")));
        let mut takers = BTreeSet::new();
        for mut client in clients {
            let name = format!("m{}", self.history.len());
            let sent = client.transact(&name, &["ann"], &message(&name, 500));
            assert_eq!(sent.outcome, Outcome::Ok, "{name}");
            let line = format!("{}: client=", sent.id.as_ref().unwrap());
            let taker = || all_nodes().find(|(name, id)| fleet.nodes(name).maillog(*id).contains(&line));
            wait_for(&line, PATIENCE, || taker().is_some());
            takers.extend(taker().map(|(name, id)| format!("{name}{id}")));
            self.history.push(sent);
        }
        assert_eq!(Vec::from_iter(takers), expected);
    }

    /// Connects from `client`, and waits until the log of a node in `datacenters` names that address.
    fn assert_log_names(&self, fleet: &Fleet, client: [u8; 4], datacenters: &[&str]) {
        let (from, to) = (SocketAddr::from((client, 0)), self.smtp.parse::<SocketAddr>().unwrap());
        let (socket, mut greeting) = (Socket::new(Domain::IPV4, Type::STREAM, None).unwrap(), String::new());
        socket.bind(&from.into()).and_then(|()| socket.connect(&to.into())).unwrap();
        BufReader::new(TcpStream::from(socket)).read_line(&mut greeting).unwrap();
        assert!(greeting.starts_with("220"), "{greeting}");
        let line = format!("connect from unknown[{}]", from.ip());
        wait_for(&line, PATIENCE, || datacenters.iter().any(|name| fleet.maillog(name).contains(&line)));
    }
}

#[test]
fn haproxy_spreads_mail_over_ready_nodes_and_falls_back_to_other_datacenters() {
    // The shipped file changes the user, which only root can do.
    let Some((haproxy, ())) = program("haproxy").zip(root()) else { return };
    let customer = Customer::start();
    let (smtp, health) = (free_port(), free_port());
    let mut fleet =
        Fleet::start_with(Setup::new(&NAMES).without_relays().with_edit(move |name, id, text| {
            let host = hosts(name, id).1;
            let settings = format!("[smtp]\nhealth = \"{host}:{health}\"\nstop_delay = \"5s\"\n");
            let listener = format!(
                "\n[[smtp.listener]]\nname = \"balanced\"\naddress = \"{host}:{smtp}\"\n\
             proxy_from = [\"127.0.0.1/32\"]\n"
            );
            text.replace("[smtp]\n", &settings) + &listener
        }));
    fleet.route("test.example", customer.address());
    let [front, stats] = [free_port(), free_port()].map(|port| format!("127.0.0.1:{port}"));
    let mut balancer = Balancer { smtp: front, stats, history: Vec::new() };
    let _running = Haproxy::start_with_file(&haproxy, fleet.scratch(), &balancer.file(smtp, health));

    balancer.wait_local(&LOCAL);
    balancer.assert_mail_goes_to(&fleet, &LOCAL);
    balancer.assert_log_names(&fleet, [127, 0, 0, 77], &["la"]);

    fleet.run("la", "node drain 2");
    balancer.wait_local(&["la1", "la3"]);
    balancer.assert_mail_goes_to(&fleet, &["la1", "la3"]);
    fleet.run("la", "node resume 2");
    balancer.wait_local(&LOCAL);

    fleet.run("lv", "fleet drain la");
    balancer.wait_local(&[]);
    balancer.assert_mail_goes_to(&fleet, &REMOTE);
    balancer.assert_log_names(&fleet, [127, 0, 0, 78], &["lv", "ny"]);

    fleet.run("lv", "fleet open la");
    fleet.wait_well();
    balancer.wait_local(&LOCAL);
    balancer.assert_mail_goes_to(&fleet, &LOCAL);
    fleet.wait_drained();

    // The next clients come before a check has failed, and must notice nothing.
    fleet.kill("la");
    balancer.assert_mail_goes_to(&fleet, &REMOTE);
    wait_for("all mail to arrive", PATIENCE, || customer.count() >= balancer.history.len());
    judge(&balancer.history, &customer.taken()).assert_good();
}
