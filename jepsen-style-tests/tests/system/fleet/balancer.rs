//! The shipped `config/haproxy.cfg` in real HAProxy, with only its addresses replaced.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::ops::RangeInclusive;

use jepsen_style_tests::checkers::history::{Outcome, Sent};
use jepsen_style_tests::checkers::judge;
use jepsen_style_tests::fleet::{Fleet, Setup, place};
use jepsen_style_tests::peers::haproxy::Haproxy;
use jepsen_style_tests::run::customer::Customer;
use jepsen_style_tests::run::sender::{Client, message};
use jepsen_style_tests::tools::{free_port, program, root, wait_for};
use socket2::{Domain, Socket, Type};

const SHIPPED: &str = include_str!("../../../../config/haproxy.cfg");
const NAMES: [&str; 3] = ["la", "lv", "ny"];
const LOCAL: [&str; 3] = ["la-1", "la-2", "la-3"];
const REMOTE: [&str; 6] = ["lv-1", "lv-2", "lv-3", "ny-1", "ny-2", "ny-3"];

/// Returns a node's address in the shipped file, and the one on loopback that replaces it.
fn hosts(name: &str, id: u64) -> (String, String) {
    let (datacenter, cell) = place(name);
    let number = 1 + NAMES.iter().position(|own| *own == datacenter).unwrap();
    (format!("10.{number}.0.{cell}{id}"), format!("127.{number}.0.{cell}{id}"))
}

fn nodes_of(names: &[String]) -> impl Iterator<Item = (&str, u64)> {
    names.iter().flat_map(|name| (1..=3).map(move |id| (name.as_str(), id)))
}

/// Starts a fleet that delivers to `customer`, and HAProxy with `shipped` in front of it.
fn start(setup: Setup, shipped: &str, customer: &Customer) -> Option<(Fleet, Balancer, Haproxy)> {
    // The shipped file changes the user, which only root can do.
    let (haproxy, ()) = program("haproxy").zip(root())?;
    let smtp = free_port();
    let health = free_port();
    let fleet = Fleet::start_with(setup.without_relays().with_edit(move |name, id, text| {
        let host = hosts(name, id).1;
        let public = host.replace(".0.", ".1.");
        let settings = format!("[smtp]\nhealth = \"{host}:{health}\"\nstop_delay = \"5s\"\n");
        let listener = format!(
            "\n[[smtp.listener]]\nname = \"balanced\"\naddress = \"{host}:{smtp}\"\n\
             proxy_from = [\"127.0.0.1/32\"]\n"
        );
        let link = format!("[fleet]\npublic = [\"{public}\"]\npublic_port = {smtp}\nprobe = true\n");
        let text = text.replace("[smtp]\nlisten = [", &format!("[smtp]\nlisten = [\"{public}:{smtp}\", "));
        text.replace("[smtp]\n", &settings).replace("[fleet]\n", &link) + &listener
    }));
    fleet.route("test.example", customer.address());
    let [front, stats] = [free_port(), free_port()].map(|port| format!("127.0.0.1:{port}"));
    let balancer = Balancer { smtp: front, stats, history: Vec::new() };
    let running = Haproxy::start_with_file(&haproxy, fleet.scratch(), &balancer.file(shipped, smtp, health));
    Some((fleet, balancer, running))
}

/// The balancer's addresses, and the mail that went through it.
struct Balancer {
    smtp: String,
    stats: String,
    history: Vec<Sent>,
}

impl Balancer {
    /// Returns the shipped file for nodes that listen at these two ports.
    fn file(&self, shipped: &str, smtp: u16, health: u16) -> String {
        let names = ["la", "la2", "lv", "ny"].map(String::from);
        let nodes = nodes_of(&names).map(|(name, id)| hosts(name, id));
        let nodes = nodes.map(|(shipped, own)| (format!("{shipped}:25"), format!("{own}:{smtp}")));
        let others = [
            ("0.0.0.0:25".into(), self.smtp.clone()),
            ("/run/haproxy/admin.sock".into(), self.stats.clone()),
            ("port 8025".into(), format!("port {health}")),
        ];
        nodes.chain(others).fold(shipped.into(), |text: String, (shipped, own)| {
            assert!(text.contains(&shipped), "the shipped file lacks {shipped}");
            text.replace(&shipped, &own)
        })
    }

    /// Returns the nodes that are in use and have passed their last check, and counts those that are down.
    fn states(&self) -> std::io::Result<(Vec<String>, usize)> {
        let mut stream = TcpStream::connect(&self.stats)?;
        let mut table = String::new();
        stream.write_all(b"show stat -1 4 -1\n")?;
        stream.read_to_string(&mut table)?;
        let head = table.lines().next().unwrap_or_default();
        let mut up = Vec::new();
        let mut down = 0;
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
        wait_for(&format!("HAProxy to use {local:?} of la"), || {
            self.states().is_ok_and(|(up, down)| up == [local, &REMOTE].concat() && down == 3 - local.len())
        });
    }

    /// Sends twelve messages in sessions that are open together, and checks which nodes took them.
    #[track_caller]
    fn assert_mail_goes_to(&mut self, fleet: &Fleet, expected: &[&str]) {
        let clients = Vec::from_iter((0..12).map(|_| Client::connect(0, &self.smtp).expect("a node greets")));
        let mut takers = BTreeSet::new();
        let names = fleet.names();
        for mut client in clients {
            let name = format!("m{}", self.history.len());
            let sent = client.transact(&name, &["ann"], &message(&name, 500));
            assert_eq!(sent.outcome, Outcome::Ok, "{name}");
            let line = format!("{}: client=", sent.id.as_ref().unwrap());
            let taker = || nodes_of(&names).find(|(name, id)| fleet.nodes(name).maillog(*id).contains(&line));
            wait_for(&line, || taker().is_some());
            takers.extend(taker().map(|(name, id)| format!("{name}-{id}")));
            self.history.push(sent);
        }
        assert_eq!(Vec::from_iter(takers), expected);
    }

    /// Connects from `client`, and waits until the log of a node in `datacenters` names that address.
    fn assert_log_names(&self, fleet: &Fleet, client: [u8; 4], datacenters: &[&str]) {
        let from = SocketAddr::from((client, 0));
        let to = self.smtp.parse::<SocketAddr>().unwrap();
        let socket = Socket::new(Domain::IPV4, Type::STREAM, None).unwrap();
        let mut greeting = String::new();
        socket.bind(&from.into()).and_then(|()| socket.connect(&to.into())).unwrap();
        BufReader::new(TcpStream::from(socket)).read_line(&mut greeting).unwrap();
        assert!(greeting.starts_with("220"), "{greeting}");
        let line = format!("connect from unknown[{}]", from.ip());
        wait_for(&line, || datacenters.iter().any(|name| fleet.maillog(name).contains(&line)));
    }
}

#[test]
fn haproxy_spreads_mail_over_ready_nodes_and_falls_back_to_other_datacenters() {
    let customer = Customer::start();
    let Some((mut fleet, mut balancer, _running)) = start(Setup::new(&NAMES), SHIPPED, &customer) else {
        return;
    };

    balancer.wait_local(&LOCAL);
    balancer.assert_mail_goes_to(&fleet, &LOCAL);
    balancer.assert_log_names(&fleet, [127, 0, 0, 77], &["la"]);

    fleet.run("la", "node drain 2");
    balancer.wait_local(&["la-1", "la-3"]);
    balancer.assert_mail_goes_to(&fleet, &["la-1", "la-3"]);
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
    wait_for("all mail to arrive", || customer.count() >= balancer.history.len());
    judge(&balancer.history, &customer.taken()).assert_good();
}

#[test]
fn haproxy_and_the_listed_addresses_spread_mail_over_the_cells_that_can_take_it() {
    const SECOND: [&str; 3] = ["la2-1", "la2-2", "la2-3"];
    let customer = Customer::start();
    let shipped = SHIPPED.replace("#server", "server");
    let Some((mut fleet, mut balancer, _running)) =
        start(Setup::of_cells(&NAMES[..2], 2), &shipped, &customer)
    else {
        return;
    };
    let mut assert_used = |fleet: &Fleet, local: &[&str], listed: [RangeInclusive<usize>; 2]| {
        wait_for(&format!("HAProxy to use {local:?}"), || {
            balancer
                .states()
                .is_ok_and(|(up, down)| up == [local, &REMOTE[..3]].concat() && down == 9 - local.len())
        });
        balancer.assert_mail_goes_to(fleet, local);
        for (name, count) in ["la", "la2"].into_iter().zip(listed) {
            fleet.wait_status("lv", name, |line| {
                line["listed"].as_array().is_some_and(|it| count.contains(&it.len()))
            });
        }
        fleet.wait_drained();
    };
    assert_used(&fleet, &[LOCAL, SECOND].concat(), [2..=2, 2..=2]);
    // Without room at its only keeper, la2 cannot keep the promise of two datacenters, while la can.
    fleet.fill("lv2", true);
    // The third address of la follows within a minute.
    assert_used(&fleet, &LOCAL, [2..=3, 0..=0]);
    wait_for("all mail to arrive", || customer.count() >= balancer.history.len());
    judge(&balancer.history, &customer.taken()).assert_good();
}
