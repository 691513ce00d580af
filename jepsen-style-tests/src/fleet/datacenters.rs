//! The clusters of a fleet, and what an operator and a sender do with them.

use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::process::Output;
use std::time::{Duration, Instant};

use serde_json::Value;

use super::setup::{Network, Setup, place};
use crate::checkers::history::Sent;
use crate::machines::hosts;
use crate::panel::{PEOPLE, Panel, Surroundings};
use crate::run::nemesis::DISK_MIB;
use crate::run::nodes::{Nodes, free_base_port, without_new_settings};
use crate::run::sender::{Client, message};
use crate::scratch::Scratch;
use crate::tools::{PATIENCE, wait_for};

/// The feature level that fleets need.
const FEATURE_LEVEL: u64 = 15;
/// The least and the longest pause between two questions, each of which starts a process or a session.
const POLL_MIN: Duration = Duration::from_millis(100);
const POLL_MAX: Duration = Duration::from_secs(1);

/// A datacenter's cluster. The first one of a fleet with the panel lives in its [`Panel`].
enum Cluster {
    Plain(Box<Nodes>),
    Panel(Box<Panel>),
}

/// Running clusters. Methods take a cluster's name, which in the first cell is its datacenter's, and panic if a
/// step fails.
pub struct Fleet {
    pub(super) setup: Setup,
    clusters: Vec<Cluster>,
    /// Clusters that were replaced, for their logs.
    replaced: Vec<(String, Nodes)>,
    base_ports: Vec<u16>,
    pub(super) network: Network,
    dir: Scratch,
}

impl Fleet {
    /// A formed fleet whose datacenters all take mail. The first is the primary.
    pub fn start(names: &[&str]) -> Fleet {
        Fleet::start_with(Setup::new(names))
    }

    /// As [`Fleet::start`], with other choices.
    pub fn start_with(setup: Setup) -> Fleet {
        let fleet = Fleet::unformed(setup);
        fleet.form();
        if let Some(Cluster::Panel(panel)) = fleet.clusters.first() {
            fleet.route(PEOPLE, panel.server.address());
        }
        fleet
    }

    /// Running clusters from `init --fleet`, before any `fleet` command.
    pub fn unformed(setup: Setup) -> Fleet {
        let mut fleet = Fleet::empty(setup, None);
        if fleet.setup.has_panel {
            let surroundings = Surroundings::start(3 * fleet.setup.names.len());
            let nodes = fleet.prepare(0, &|id, text| surroundings.node_file(id, &text));
            fleet.clusters.push(Cluster::Panel(Box::new(surroundings.around(nodes))));
        }
        fleet.start_missing();
        fleet
    }

    /// As [`Fleet::unformed`], with a running cluster on loopback as the first datacenter. Its nodes gain
    /// `[fleet]`, and restart one by one.
    pub fn around(mut nodes: Nodes, setup: Setup) -> Fleet {
        let mut fleet = Fleet::empty(setup, nodes.base_port());
        fleet.enter(0, &mut nodes);
        let first = fleet.setup.names[0].clone();
        fleet.clusters.push(Cluster::Plain(Box::new(nodes)));
        for id in 1..=3 {
            let file = fleet.nodes(&first).config(id);
            let text = std::fs::read_to_string(&file).expect("a node file");
            std::fs::write(&file, fleet.network.node_file(fleet.base_ports[0], id, text))
                .expect("it is ours");
            fleet.restart_node(&first, id);
        }
        fleet.start_missing();
        fleet
    }

    fn empty(setup: Setup, first_port: Option<u16>) -> Fleet {
        let mut base_ports = Vec::from_iter(first_port);
        while base_ports.len() < setup.names.len() {
            let port = free_base_port();
            base_ports.extend((!base_ports.contains(&port)).then_some(port));
        }
        let network = Network::start(&setup, &base_ports);
        Fleet { setup, clusters: Vec::new(), replaced: Vec::new(), base_ports, network, dir: Scratch::new() }
    }

    /// Prepares and starts the clusters that do not run yet, all at once.
    fn start_missing(&mut self) {
        for index in self.clusters.len()..self.setup.names.len() {
            let nodes = self.prepare_plain(index);
            self.clusters.push(Cluster::Plain(Box::new(nodes)));
        }
        let names = self.names();
        names.iter().for_each(|name| self.start_stopped(name));
        names.iter().for_each(|name| self.wait_started(name));
    }

    fn prepare_plain(&self, index: usize) -> Nodes {
        self.prepare(index, &|id, text| match self.clusters.first() {
            Some(Cluster::Panel(panel)) => panel.node_file(3 * index as u64 + id, &text),
            _ => text,
        })
    }

    fn prepare(&self, index: usize, add_panel: &dyn Fn(u64, String) -> String) -> Nodes {
        let name = &self.setup.names[index];
        let base_port = self.base_ports[index];
        let (datacenter, cell) = place(name);
        let mut words = vec!["--datacenter", datacenter, "--fleet"];
        words.extend(["--name", name].into_iter().filter(|_| cell > 1));
        let region = self.setup.regions.iter().find(|(whose, _)| whose == name);
        words.extend(region.into_iter().flat_map(|(_, region)| ["--region", region]));
        let machine = self.network.machine(index as u64 + 1);
        let mut nodes = Nodes::prepare_datacenter(base_port, machine, &words, |id, text| {
            let text =
                self.setup.add_public(index as u64 + 1, id, self.network.node_file(base_port, id, text));
            // Another version may not know that setting.
            let text = if self.setup.program.is_some() { without_new_settings(&text) } else { text };
            (self.setup.edit)(name, id, add_panel(id, text))
        });
        if let Some(program) = &self.setup.program {
            nodes.use_program(program.clone());
        }
        if let Some(library) = &self.setup.faketime {
            nodes.with_clocks(library.clone());
        }
        for id in (1..=3).filter(|_| self.setup.has_small_disks) {
            hosts::mount_disk(&nodes.data(id), DISK_MIB).expect("a disk of our own");
        }
        self.enter(index, &mut nodes);
        nodes
    }

    /// Makes a cluster's files known to the relays and to the operator.
    fn enter(&self, index: usize, nodes: &mut Nodes) {
        let link = self.dir().join(&self.setup.names[index]);
        drop(std::fs::remove_file(&link));
        std::fs::create_dir_all(self.dir()).expect("a directory of our own");
        std::os::unix::fs::symlink(nodes.dir(), link).expect("a link of our own");
        self.network.enter(nodes.dir(), index as u64 + 1);
        nodes.set_fleet_dir(&self.dir());
    }

    /// Runs `fleet init` and `fleet set` for the first datacenter, and `fleet add` and `fleet open` for the others.
    pub fn form(&self) {
        self.form_first_cell();
        let last = self.setup.names.iter().map(|name| place(name).1).max().unwrap_or(1);
        (2..=last).for_each(|cell| self.add_cell(cell));
        self.wait_well();
    }

    /// As [`Fleet::form`], without further cells, and without waiting for the result.
    pub fn form_first_cell(&self) {
        let names = self.of_cell(1);
        self.run(&names[0], &format!("fleet init {}", names[0]));
        let silence = self.setup.take_over_after.map_or("never".into(), |it| format!("{}s", it.as_secs()));
        self.run(&names[0], &format!("fleet set --take-over-after {silence}"));
        names[1..].iter().for_each(|name| self.add(&names[0], name));
    }

    /// Runs `fleet add` for each cluster of a further cell, and then `fleet open` for all of them.
    pub fn add_cell(&self, cell: u64) {
        let first = &self.setup.names[0];
        for name in self.of_cell(cell) {
            self.run(first, &format!("fleet add {name} --cell {cell}"));
        }
        self.run(first, &format!("fleet open --cell {cell}"));
    }

    /// The names of a cell's clusters.
    pub fn of_cell(&self, cell: u64) -> Vec<String> {
        self.names().into_iter().filter(|name| place(name).1 == cell).collect()
    }

    /// The names of a datacenter's clusters.
    pub fn of_datacenter(&self, datacenter: &str) -> Vec<String> {
        self.names().into_iter().filter(|name| place(name).0 == datacenter).collect()
    }

    /// Runs `fleet add` and `fleet open` for `name`, with the node file of `at`.
    pub fn add(&self, at: &str, name: &str) {
        self.run(at, &format!("fleet add {name}"));
        self.run(at, &format!("fleet open {name}"));
    }

    /// Replaces a datacenter's cluster by a new one from `init`, at the same addresses. It is in no fleet yet.
    pub fn rebuild(&mut self, name: &str) {
        self.kill(name);
        let mut new = self.prepare_plain(self.index(name));
        std::mem::swap(self.nodes_mut(name), &mut new);
        self.replaced.push((name.into(), new));
        self.start_stopped(name);
        self.wait_started(name);
    }

    pub(super) fn start_stopped(&mut self, name: &str) {
        let nodes = self.nodes_mut(name);
        for id in 1..=3 {
            if !nodes.is_running(id) {
                nodes.start(id);
            }
        }
    }

    fn wait_started(&self, name: &str) {
        (1..=3).for_each(|id| self.nodes(name).wait_open(id));
        self.nodes(name).wait_level(FEATURE_LEVEL);
    }

    /// The datacenters' names, in the order of the setup.
    pub fn names(&self) -> Vec<String> {
        self.setup.names.clone()
    }

    /// The datacenters that have a node which runs and is not frozen.
    pub fn living(&self) -> Vec<String> {
        self.names().into_iter().filter(|name| !self.living_nodes(name).is_empty()).collect()
    }

    fn living_nodes(&self, name: &str) -> Vec<u64> {
        let nodes = self.nodes(name);
        (1..=3).filter(|id| nodes.pid(*id).is_some() && !nodes.is_paused(*id)).collect()
    }

    pub(super) fn index(&self, name: &str) -> usize {
        self.setup.names.iter().position(|own| own == name).unwrap_or_else(|| panic!("no datacenter {name}"))
    }

    /// The number of a node among all of the fleet, from 1. `Browser::on` and `Api::on` take it.
    pub fn number(&self, name: &str, id: u64) -> u64 {
        3 * self.index(name) as u64 + id
    }

    /// The address at which all datacenters reach this process.
    pub fn outside(&self) -> Ipv4Addr {
        self.network.machine(1).map_or(Ipv4Addr::LOCALHOST, |_| hosts::Hosts::OUTSIDE)
    }

    /// The number and the SMTP address of each node.
    pub fn addresses(&self) -> Vec<(u64, String)> {
        let of = |name: &String| [1, 2, 3].map(|id| (self.number(name, id), self.nodes(name).smtp(id)));
        self.setup.names.iter().flat_map(of).collect()
    }

    /// The directory that `HOLDFAST_FLEET` names in all commands.
    pub fn dir(&self) -> PathBuf {
        self.dir.path().join("fleet")
    }

    /// A directory for other files.
    pub fn scratch(&self) -> &Path {
        self.dir.path()
    }

    /// A datacenter's cluster.
    pub fn nodes(&self, name: &str) -> &Nodes {
        match &self.clusters[self.index(name)] {
            Cluster::Plain(nodes) => nodes,
            Cluster::Panel(panel) => &panel.nodes,
        }
    }

    /// The same, to start and stop single nodes.
    pub fn nodes_mut(&mut self, name: &str) -> &mut Nodes {
        let index = self.index(name);
        match &mut self.clusters[index] {
            Cluster::Plain(nodes) => nodes,
            Cluster::Panel(panel) => &mut panel.nodes,
        }
    }

    /// The panel of a fleet from [`Setup::with_panel`]. Its `nodes` are those of the first datacenter.
    pub fn panel(&self) -> &Panel {
        match &self.clusters[0] {
            Cluster::Panel(panel) => panel,
            Cluster::Plain(_) => panic!("this fleet has no panel"),
        }
    }

    /// Runs a command, given as words separated by spaces, with a node file of `at`.
    pub fn ask(&self, at: &str, words: &str) -> Output {
        self.nodes(at).ask(&Vec::from_iter(words.split(' ')))
    }

    /// As [`Fleet::ask`], for a command that must succeed. Returns its standard output.
    pub fn run(&self, at: &str, words: &str) -> String {
        let output = self.nodes(at).insist(&Vec::from_iter(words.split(' ')));
        assert!(output.status.success(), "`{words}` at {at}: {}\n{}", output.status, text_of(&output));
        String::from_utf8_lossy(&output.stdout).into()
    }

    /// The line of `name` in `fleet status --json` at `at`; null if there is none.
    pub fn status(&self, at: &str, name: &str) -> Value {
        let all: Value =
            serde_json::from_slice(&self.ask(at, "fleet status --json").stdout).unwrap_or_default();
        let mut lines = all["clusters"].as_array().into_iter().flatten();
        lines.find(|line| line["name"] == name).cloned().unwrap_or_default()
    }

    /// Waits until the line of `name` in `fleet status --json` at `at` meets a condition.
    pub fn wait_status(&self, at: &str, name: &str, condition: impl Fn(&Value) -> bool) {
        let mut line = Value::Null;
        let is_met = polled(PATIENCE, || {
            line = self.status(at, name);
            condition(&line)
        });
        assert!(is_met, "waited {PATIENCE:?} at {at} for another status of {name}: {line}");
    }

    /// Waits until `fleet status --check` passes in each living datacenter.
    pub fn wait_well(&self) {
        if let Err(why) = self.becomes_well(PATIENCE) {
            panic!("waited {PATIENCE:?} for the fleet to be well; {why}");
        }
    }

    /// As [`Fleet::wait_well`], but returns the last failing output.
    pub(super) fn becomes_well(&self, patience: Duration) -> Result<(), String> {
        self.living().iter().try_for_each(|name| {
            let mut said = String::new();
            let is_well = polled(patience, || {
                let output = self.ask(name, "fleet status --check");
                said = text_of(&output);
                output.status.success()
            });
            is_well.ok_or_else(|| format!("{name} says:\n{said}"))
        })
    }

    /// Waits until no living datacenter has waiting mail or copies.
    pub fn wait_drained(&self) {
        for name in self.living() {
            self.wait_status(&name, &name, |own| own["waiting"] == 0 && own["copies"] == 0);
        }
    }

    /// Sets a route, and waits until each living node takes its mail.
    pub fn route(&self, domain: &str, to: &str) {
        let living = self.living();
        self.run(&living[0], &format!("route set {domain} --to {to}"));
        living.iter().for_each(|name| self.wait_takes(name, &format!("anybody@{domain}")));
    }

    /// Waits until each living node of a datacenter says 250 to a recipient.
    pub fn wait_takes(&self, name: &str, recipient: &str) {
        for id in self.living_nodes(name) {
            let mut code = None;
            let takes = polled(PATIENCE, || {
                code = self.recipient_reply(name, id, recipient);
                code == Some(250)
            });
            assert!(takes, "waited {PATIENCE:?} for node {id} of {name} to take {recipient}: {code:?}");
        }
    }

    /// A node's reply to RCPT, or its refusal of MAIL; none if it does not greet.
    pub fn recipient_reply(&self, name: &str, id: u64, recipient: &str) -> Option<u16> {
        let mut client = Client::connect(id, &self.nodes(name).smtp(id)).ok()?;
        match client.say("MAIL FROM:<sender@client.test.example>\r\n").ok()? {
            250 => client.say(&format!("RCPT TO:<{recipient}>\r\n")).ok(),
            code => Some(code),
        }
    }

    /// Sends a message of about `bytes` to a living node of `at`, from `NAME@client.test.example`. A
    /// recipient without a domain is one of `test.example`.
    pub fn send(&self, at: &str, name: &str, recipients: &[&str], bytes: usize) -> Sent {
        let id = *self.living_nodes(at).first().expect("a living node");
        let mut client = Client::connect(self.number(at, id), &self.nodes(at).smtp(id)).expect("it greets");
        match client.open_from(name, name, recipients, &message(name, bytes)) {
            Ok(open) => client.finish(open),
            Err(sent) => *sent,
        }
    }

    /// Runs `fleet take-over` at `at`; in a cell of two with `--force`. Returns its standard output.
    pub fn take_over(&self, at: &str, lost: &str) -> String {
        let force = if self.of_cell(place(lost).1).len() == 2 { " --force" } else { "" };
        self.run(at, &format!("fleet take-over {lost} --yes{force}"))
    }

    /// The mail logs of a datacenter's nodes.
    pub fn maillog(&self, name: &str) -> String {
        (1..=3).map(|id| self.nodes(name).maillog(id)).collect()
    }

    /// Waits until a mail log of a datacenter contains `text`.
    pub fn wait_log(&self, name: &str, text: &str) {
        wait_for(&format!("`{text}` in the log of {name}"), || self.maillog(name).contains(text));
    }

    /// Each cluster that ever ran, with its datacenter; the replaced ones first.
    pub(super) fn all_clusters(&self) -> Vec<(&str, &Nodes)> {
        let replaced = self.replaced.iter().map(|(name, nodes)| (name.as_str(), nodes));
        let names = self.setup.names.iter().take(self.clusters.len());
        replaced.chain(names.map(|name| (name.as_str(), self.nodes(name)))).collect()
    }

    /// Writes the mail log and the diagnostics of each node into `folder`.
    pub fn keep_logs(&self, folder: &Path) -> std::io::Result<()> {
        std::fs::create_dir_all(folder)?;
        let clusters = self.all_clusters();
        for name in &self.setup.names {
            let own = || clusters.iter().filter(|(whose, _)| whose == name).map(|(_, nodes)| nodes);
            for id in 1..=3 {
                let file = |kind: &str| folder.join(format!("{name}-{id}.{kind}"));
                std::fs::write(file("maillog"), String::from_iter(own().map(|nodes| nodes.maillog(id))))?;
                std::fs::write(file("stderr"), String::from_iter(own().map(|nodes| nodes.stderr(id))))?;
            }
        }
        Ok(())
    }
}

impl Drop for Fleet {
    fn drop(&mut self) {
        let started = &self.names()[..self.clusters.len()];
        started.iter().for_each(|name| self.kill(name));
        for (_, nodes) in self.all_clusters().into_iter().filter(|_| self.setup.has_small_disks) {
            (1..=3).for_each(|id| hosts::unmount_disk(&nodes.data(id)));
        }
        let test = std::thread::current().name().unwrap_or("fleet").replace("::", "-");
        let folder = Path::new(env!("CARGO_MANIFEST_DIR")).with_file_name("target/runs").join(test);
        if std::thread::panicking() && self.keep_logs(&folder).is_ok() {
            eprintln!("the logs of all nodes are in {}", folder.display());
        }
    }
}

/// Both outputs of a command.
pub(super) fn text_of(output: &Output) -> String {
    [&output.stdout, &output.stderr].map(|octets| String::from_utf8_lossy(octets)).concat()
}

/// Whether `condition` came to hold. Asking costs more than an idle fleet, so the pauses grow with the wait.
pub fn polled(patience: Duration, mut condition: impl FnMut() -> bool) -> bool {
    let began = Instant::now();
    while !condition() {
        if began.elapsed() > patience {
            return false;
        }
        std::thread::sleep((began.elapsed() / 6).clamp(POLL_MIN, POLL_MAX));
    }
    true
}
