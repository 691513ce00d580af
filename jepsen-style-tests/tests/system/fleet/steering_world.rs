//! What the tests of steering share: a fleet, its zone, real senders, and a record of each answer.

use std::net::Ipv4Addr;
use std::process::Command;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use jepsen_style_tests::fleet::strangers::{Strangers, Tally};
use jepsen_style_tests::fleet::trial::{NAMES, ROUND_TRIPS_MS};
use jepsen_style_tests::fleet::zone::{self, RESOLVER, ZONE, Zone};
use jepsen_style_tests::fleet::{Addresses, Fleet, Setup, polled};
use jepsen_style_tests::machines::hosts;
use jepsen_style_tests::run::customer::Customer;
use jepsen_style_tests::tools::{PATIENCE, program, programs, root, unpacked, wait_for};
use serde_json::Value;

/// The pause between two questions to one name server.
const LOOK_EVERY: Duration = Duration::from_millis(200);

/// Each new answer of one name server, with the time at which it was first seen.
type Answers = Arc<Mutex<Vec<(Instant, Addresses)>>>;

/// Three datacenters that list all nine nodes, while Postfix and Exim send to them.
pub struct World {
    pub fleet: Fleet,
    pub zone: Zone,
    pub began: Instant,
    customer: Customer,
    strangers: Strangers,
    /// Those of the secondary, the three datacenters and the resolver.
    answers: [Answers; 5],
}

/// The index of the resolver among the servers.
pub const AT_RESOLVER: u64 = 4;

/// The address of a name server of [`Zone`], or of the resolver.
pub fn server(number: u64) -> Ipv4Addr {
    if number == AT_RESOLVER { RESOLVER } else { Zone::address(number) }
}

/// The number of a datacenter, and of its name server.
pub fn number(name: &str) -> u64 {
    NAMES.iter().position(|own| *own == name).unwrap() as u64 + 1
}

/// The setup of three datacenters on machines of their own.
///
/// They need their own disks too, because the share of a disk that is in use counts as load.
pub fn apart() -> Setup {
    Setup::new(&NAMES).apart(ROUND_TRIPS_MS).with_public_addresses().with_small_disks()
}

/// Whether the calling test can run, and is in the process that does so.
pub fn is_possible() -> bool {
    programs(&["knotd", "keymgr", "unbound", "postfix", "postconf", "bash", "openssl", "curl"])
        .and_then(|()| unpacked("Exim", "HOLDFAST_EXIM", "exim/usr/sbin/exim4"))
        .and_then(|_| root())
        .is_some_and(|()| hosts::are_own())
}

impl World {
    /// Starts everything. `edit` changes each node file, given its datacenter and id.
    pub fn start(setup: Setup, edit: fn(&str, u64, String) -> String) -> World {
        let mut zone = Zone::prepare().unwrap();
        let sections = [1, 2, 3].map(|number| zone.section(number));
        let fleet =
            Fleet::unformed(setup.with_edit(move |name, id, text| {
                edit(name, id, text) + &sections[number(name) as usize - 1]
            }));
        zone.serve(&fleet);
        fleet.form();
        let customer = Customer::start_at(&format!("{}:0", fleet.outside()));
        fleet.route(ZONE, customer.address());
        for server in (0..=AT_RESOLVER).map(server) {
            wait_for(&format!("nine addresses and nine keys at {server}"), || {
                zone::addresses(server).is_some_and(|all| all.len() == 9)
                    && zone::keys(server).is_some_and(|all| all.len() == 9)
            });
        }
        let answers = [0, 1, 2, 3, AT_RESOLVER].map(|number| watch(server(number)));
        let strangers = Strangers::start().unwrap();
        wait_for("the senders' first mail", || customer.count() >= 4);
        World { fleet, zone, began: Instant::now(), customer, strangers, answers }
    }

    /// The public addresses of these datacenters.
    pub fn public(&self, names: &[&str]) -> Addresses {
        names.iter().flat_map(|name| self.fleet.public(name)).collect()
    }

    /// The answers of a server so far.
    pub fn answers(&self, number: u64) -> Vec<(Instant, Addresses)> {
        self.answers[number as usize].lock().unwrap().clone()
    }

    /// Waits until a server's answer meets a condition. Returns the time from which it gave that answer.
    #[track_caller]
    pub fn wait_answer(&self, number: u64, condition: impl Fn(&Addresses) -> bool) -> Instant {
        let mut last = None;
        let is_met = polled(2 * PATIENCE, || {
            last = self.answers(number).pop();
            last.as_ref().is_some_and(|(_, addresses)| condition(addresses))
        });
        assert!(is_met, "{} still answers {last:?}: {:#?}", server(number), self.problems("ny"));
        last.unwrap().0
    }

    /// Waits until `/listed`, `fleet status` and the name servers of these datacenters agree with the
    /// secondary on a set. Returns it.
    #[track_caller]
    pub fn wait_agreed(&self, names: &[&str]) -> Addresses {
        let mut views = Vec::new();
        let theirs = self.public(names);
        let mut claimed = Addresses::new();
        let is_agreed = polled(PATIENCE / 3, || {
            let status = NAMES.iter().flat_map(|name| self.fleet.listed(names[0], name)).collect();
            let servers = names.iter().map(|name| number(name)).chain([0]).map(server);
            views = [status]
                .into_iter()
                .chain(servers.map(|it| zone::addresses(it).unwrap_or_default()))
                .collect();
            claimed = names.iter().flat_map(|name| self.fleet.claimed(name)).collect();
            views.iter().all(|view| *view == views[0]) && claimed == &views[0] & &theirs
        });
        assert!(is_agreed, "/listed says {claimed:?}; the status, {names:?} and the secondary say {views:?}");
        views.swap_remove(0)
    }

    /// The problems in `fleet status` at a datacenter.
    pub fn problems(&self, at: &str) -> Vec<String> {
        let output = self.fleet.ask(at, "fleet status --json");
        let mut status: Value = serde_json::from_slice(&output.stdout).unwrap_or_default();
        serde_json::from_value(status["problems"].take()).unwrap_or_default()
    }

    /// Waits until one problem at a datacenter has all these words, and prints it.
    #[track_caller]
    pub fn wait_problem(&self, at: &str, words: &[&str]) {
        let began = Instant::now();
        let mut problems = Vec::new();
        let is_it = |line: &String| words.iter().all(|word| line.contains(word));
        polled(PATIENCE, || {
            problems = self.problems(at);
            problems.iter().any(is_it)
        });
        let Some(line) = problems.iter().find(|line| is_it(line)) else {
            panic!("no problem at {at} has {words:?}: {problems:#?}");
        };
        println!("named after {:.1?}: {line}", began.elapsed());
    }

    /// Waits until node 1 of `at` shows the gauge behind an alert at `min` or more for `datacenter`.
    #[track_caller]
    pub fn wait_gauge(&self, at: &str, gauge: &str, datacenter: &str, min: f64) {
        let nodes = self.fleet.nodes(at);
        let pki = nodes.dir().join("pki");
        let status = nodes.status().unwrap();
        let mut curl = Command::new(program("curl").unwrap_or_default());
        curl.arg("--silent").arg("--cacert").arg(pki.join("ca.crt"));
        curl.arg("--cert").arg(pki.join("node-1.crt")).arg("--key").arg(pki.join("node-1.key"));
        curl.arg(format!("https://{}/metrics", status["nodes"][0]["admin"].as_str().unwrap()));
        let series = format!("holdfast_fleet_{gauge}{{datacenter=\"{datacenter}\"}} ");
        let is_shown = polled(PATIENCE, || {
            let text = String::from_utf8(curl.output().unwrap().stdout).unwrap();
            text.lines()
                .filter_map(|line| line.strip_prefix(&series)?.parse::<f64>().ok())
                .any(|it| it >= min)
        });
        assert!(is_shown, "{at} does not show {series}at {min}");
    }

    /// Checks that nothing was deferred so far.
    pub fn assert_nothing_deferred(&self) {
        assert_eq!(self.strangers.deferred(), [""; 0]);
    }

    /// Ends the senders. Checks that all their mail arrived, none bounced, and no answer was empty.
    pub fn finish(self) -> Tally {
        let emptied = (0..=AT_RESOLVER).filter(|it| self.answers(*it).iter().any(|(_, all)| all.is_empty()));
        assert_eq!(Vec::from_iter(emptied.map(server)), [] as [Ipv4Addr; 0], "these gave no address");
        let tally = self.strangers.finish(&self.customer);
        let Tally { sent, deferred, failed, timeouts } = &tally;
        println!("{sent} messages, {} deferrals, {timeouts} attempts at a silent address", deferred.len());
        assert!(failed.is_empty(), "{failed:#?}");
        tally
    }

    /// As [`World::finish`]. Also checks that nothing was deferred, and that `at` counts no gap.
    pub fn finish_unnoticed(self, at: &str) {
        self.finish_after_return(at, &[]);
    }

    /// Does the same after these datacenters have `returned` from the dark.
    ///
    /// A sender with an old DNS answer can reach one before it has a keeper again, or before its nodes
    /// trust their links again. It must then defer.
    pub fn finish_after_return(self, at: &str, returned: &[&str]) {
        let availability = self.fleet.availability_until_now(at, self.began);
        assert_eq!(availability.unavailable_s, 0, "{availability:?}");
        let theirs = self.public(returned);
        let mut deferred = self.finish().deferred;
        let is_theirs = |line: &str| theirs.iter().any(|ip| line.contains(&format!("[{ip}]")));
        let reasons = ["no second datacenter", "replication is slow"];
        deferred.retain(|line| !(is_theirs(line) && reasons.iter().any(|it| line.contains(it))));
        assert!(deferred.is_empty(), "{deferred:#?}");
    }
}

/// Records a server's answers until the record is dropped.
fn watch(server: Ipv4Addr) -> Answers {
    let answers = Answers::default();
    let weak = Arc::downgrade(&answers);
    std::thread::spawn(move || {
        while let Some(answers) = weak.upgrade() {
            if let Some(new) = zone::addresses(server) {
                let mut answers = answers.lock().unwrap();
                if answers.last().is_none_or(|(_, old)| *old != new) {
                    answers.push((Instant::now(), new));
                }
            }
            std::thread::sleep(LOOK_EVERY);
        }
    });
    answers
}
