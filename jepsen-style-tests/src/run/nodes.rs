//! A cluster of real processes on loopback, made by the product's own `init`.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};
use std::sync::atomic::AtomicU32;
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;

pub use super::binary::{binary, holdfast, older_binary};
use crate::machines::cgroup::Group;
use crate::machines::hosts::Hosts;
use crate::scratch::Scratch;
use crate::tools::{
    PATIENCE, draw_from_lane, is_installed, program, runs_as_root, signal, wait_for, wait_within, waited,
};

/// The line of each node file that keeps the postmaster's notices out of the counts of mail.
pub const QUIET_POSTMASTER: &str = "postmaster_notice = \"1d\"\n";

/// The line of `[smtp]` that spares the tests' mail the lookups and the field of the sender checks.
pub const UNCHECKED_SENDERS: &str = "check_senders = false\n";

/// Removes the harness's settings that 1.0.0 does not know.
pub(crate) fn without_new_settings(text: &str) -> String {
    text.replace(QUIET_POSTMASTER, "").replace(UNCHECKED_SENDERS, "")
}

/// The options of a route under which every 5xx reply bounces at once.
pub const BOUNCING: [&str; 4] = ["--keep-rejected", "false", "--wait-if-refused", "false"];

/// How long the harness waits for a node that may be cut off.
const CUT_OFF_WAIT: Duration = Duration::from_secs(20);

/// A node that is told to end does so within this time.
pub const END_WITHIN: Duration = Duration::from_secs(40);

/// A cluster and its files.
pub struct Nodes {
    dir: Scratch,
    /// The program with which nodes are started.
    program: PathBuf,
    /// Nothing if each has a machine of its own.
    base_port: Option<u16>,
    running: BTreeMap<u64, Child>,
    /// How often each had opened its doors before it was started last.
    opened: BTreeMap<u64, usize>,
    groups: BTreeMap<u64, Group>,
    /// The library by which nodes have wall clocks of their own.
    faketime: Option<PathBuf>,
    /// Whether nodes end with the thread that starts them, however it ends.
    end_with_us: bool,
    /// `HOLDFAST_LOG` for the nodes.
    log_filter: Option<String>,
    /// The one machine of [`Hosts`] that runs all nodes, as in a datacenter of a fleet.
    machine: Option<u64>,
    /// `HOLDFAST_FLEET` for operators' commands.
    fleet_dir: Option<PathBuf>,
    /// Further time for a start or an election, because the state is large.
    slack: Duration,
}

impl Nodes {
    /// Files for three nodes on free ports, with settings that suit tests. `edit` changes each node's file.
    ///
    /// # Panics
    /// If `init` fails.
    pub fn prepare(edit: impl Fn(u64, String) -> String) -> Nodes {
        Nodes::prepare_at(free_base_port(), edit)
    }

    /// As [`Nodes::prepare`], on ports that the caller knows to be free: members find each other where they did when the cluster was
    /// formed.
    ///
    /// # Panics
    /// If `init` fails.
    pub fn prepare_at(base_port: u16, edit: impl Fn(u64, String) -> String) -> Nodes {
        Nodes::prepare_some(3, base_port, binary(), edit)
    }

    /// Files for three nodes that another version's `program` writes, and runs until [`Nodes::use_program`].
    ///
    /// # Panics
    /// If `init` fails.
    pub fn prepare_by(program: &Path) -> Nodes {
        Nodes::prepare_some(3, free_base_port(), program.into(), |_, text| without_new_settings(&text))
    }

    /// Files for three nodes from `init --domain` with further `words`. Each file ends with `more`.
    ///
    /// The nodes take the usual ports, so the test needs a network of its own.
    ///
    /// # Panics
    /// If `init` fails.
    pub fn prepare_service(domain: &str, words: &[&str], more: &str) -> Nodes {
        let dir = Scratch::new();
        let output =
            holdfast(&[&["init", &dir.path().display().to_string(), "--domain", domain], words].concat());
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        let as_written = |text: &str| text.split("\n[queue]\n").next().unwrap_or_default().to_owned();
        Nodes::with_settings(3, dir, Some(2500), |_, text| as_written(&text) + more)
    }

    /// Five running nodes that accept mail, with `test.example` routed to `customer`.
    ///
    /// # Panics
    /// If `init` fails.
    pub fn start_five(customer: &str) -> Nodes {
        let mut nodes = Nodes::prepare_some(5, free_base_port(), binary(), |_, text| text);
        (1..=5).for_each(|id| nodes.start(id));
        nodes.wait_accepting();
        nodes.route("test.example", customer);
        nodes
    }

    fn prepare_some(
        count: u64,
        base_port: u16,
        program: PathBuf,
        edit: impl Fn(u64, String) -> String,
    ) -> Nodes {
        let dir = Scratch::new();
        let path = dir.path().display().to_string();
        let count_word = count.to_string();
        let port = base_port.to_string();
        let words = ["init", &path, "--nodes", &count_word, "--base-port", &port, "--no-panel"];
        let output = Command::new(&program).args(words).output().expect("the program runs");
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        let mut nodes = Nodes::with_settings(count, dir, Some(base_port), edit);
        nodes.use_program(program);
        nodes
    }

    /// Files for the three nodes of a datacenter, on `machine` or else on loopback. `words` go to `init`.
    pub(crate) fn prepare_datacenter(
        base_port: u16,
        machine: Option<u64>,
        words: &[&str],
        edit: impl Fn(u64, String) -> String,
    ) -> Nodes {
        let dir = Scratch::new();
        let path = dir.path().display().to_string();
        let port = base_port.to_string();
        let host = host_of(machine);
        let output = holdfast(
            &[&["init", &path, "--base-port", &port, "--host", &host, "--no-panel"], words].concat(),
        );
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        // Clients of a machine are remote, which the missing port says.
        let mut nodes = Nodes::with_settings(3, dir, machine.is_none().then_some(base_port), edit);
        nodes.base_port = Some(base_port);
        nodes.machine = machine;
        nodes
    }

    /// The port to which each node's ports are added.
    pub(crate) fn base_port(&self) -> Option<u16> {
        self.base_port
    }

    /// Sets `HOLDFAST_FLEET` for each command from now on.
    pub(crate) fn set_fleet_dir(&mut self, dir: &Path) {
        self.fleet_dir = Some(dir.into());
    }

    /// As [`Nodes::prepare`], each node on a machine of its own.
    ///
    /// # Panics
    /// If `init` fails.
    pub fn prepare_on_hosts(edit: impl Fn(u64, String) -> String) -> Nodes {
        let dir = Scratch::new();
        let path = dir.path().display().to_string();
        let mut words = vec!["init".to_string(), path];
        for (id, power) in (1..).zip(["A", "B", "C"]) {
            let address = Hosts::address(id);
            words.extend(["--node".into(), format!("{id}={address},power={power},network={id}")]);
        }
        let output = holdfast(&words.iter().map(String::as_str).collect::<Vec<_>>());
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        let within = |id: u64| format!("data_dir = \"data/node-{id}\"");
        Nodes::with_settings(3, dir, None, |id, text| {
            edit(id, text.replace("data_dir = \"/var/lib/holdfast\"", &within(id)))
        })
    }

    fn with_settings(
        count: u64,
        dir: Scratch,
        base_port: Option<u16>,
        edit: impl Fn(u64, String) -> String,
    ) -> Nodes {
        // One key for all clusters, so that each opens the others' backups.
        let backup_key = dir.path().join("backup.key");
        if backup_key.exists() {
            std::fs::write(backup_key, "0123456789abcdef".repeat(4)).expect("the file is ours");
        }
        for id in 1..=count {
            let file = dir.path().join(format!("node-{id}.toml"));
            let mut text = std::fs::read_to_string(&file).expect("init wrote it");
            text += &format!(
                "\n[queue]\nerase_within = \"3s\"\naccept_timeout = \"5s\"\n{QUIET_POSTMASTER}\n[delivery]\nretry_min = \"1s\"\n\
                 retry_max = \"2s\"\nprobe_min = \"250ms\"\nprobe_max = \"500ms\"\n\n\
                 [storage]\nyoung_horizon = \"500ms\"\nsegment_bytes = \"8MiB\"\nreserve_bytes = \"16MiB\"\n\n[log]\noutput = \"node-{id}.maillog\"\n"
            );
            let mut text =
                edit(id, text.replacen("\nhostname = ", &format!("\n{UNCHECKED_SENDERS}hostname = "), 1));
            // Tests look for mail on the disks. One that wants a key names it.
            let key = format!("pki/at-rest-node-{id}.key");
            if !text.contains(&key) {
                drop(std::fs::remove_file(dir.path().join(key)));
            }
            // Only name servers that a test started may be asked for the names of its clients.
            let has_remote_clients =
                base_port.is_none() || text.contains("proxy_from") || text.contains("xclient_from");
            if has_remote_clients && !text.contains("[dns]") {
                text = text.replace("[smtp]\n", "[smtp]\nreverse_dns = false\n");
            }
            std::fs::write(&file, text).expect("the file is ours");
        }
        let running = BTreeMap::new();
        let opened = BTreeMap::new();
        let groups = BTreeMap::new();
        Nodes {
            dir,
            program: binary(),
            base_port,
            running,
            opened,
            groups,
            faketime: None,
            end_with_us: false,
            log_filter: None,
            machine: None,
            fleet_dir: None,
            slack: Duration::ZERO,
        }
    }

    /// Gives each start and election `slack` more time.
    pub(crate) fn set_slack(&mut self, slack: Duration) {
        self.slack = slack;
    }

    /// Sets the program for each node that is started from now on.
    pub fn use_program(&mut self, program: PathBuf) {
        self.program = program;
    }

    /// Sets `HOLDFAST_LOG` for each node that is started from now on.
    pub fn set_log_filter(&mut self, filter: &str) {
        self.log_filter = Some(filter.into());
    }

    /// Each node that is started from now on ends with the thread that starts it, also if that is killed. Takes `setpriv`.
    pub(crate) fn end_with_us(&mut self) {
        self.end_with_us = true;
    }

    /// Each node that is started from now on has a control group of its own, and no more memory than this.
    ///
    /// # Errors
    /// If the system lets us make none.
    pub fn bound(&mut self, memory: u64) -> std::io::Result<()> {
        let name = self.dir.name();
        for id in 1..=3 {
            self.groups.insert(id, Group::new(&format!("{name}-{id}"), memory)?);
        }
        Ok(())
    }

    /// Each node that is started from now on has a wall clock of its own, which goes right until [`Nodes::set_clock`] says otherwise.
    pub fn with_clocks(&mut self, faketime: PathBuf) {
        self.faketime = Some(faketime);
        (1..=3).for_each(|id| self.set_clock(id, 0));
    }

    /// Each node that is started from now on has the machine's clock again.
    pub fn without_clocks(&mut self) {
        self.faketime = None;
    }

    /// Returns how much of a shared bound is used, by its name in `status --json`.
    pub fn used(&self, bound: &str) -> Option<u64> {
        self.wait_healthy()["capacity"].as_array()?.iter().find(|it| it["name"] == bound)?["used"].as_u64()
    }

    /// A node's wall clock goes wrong by so many hours within a second.
    ///
    /// # Panics
    /// If the file that says so cannot be written.
    pub fn set_clock(&self, id: u64, hours: i64) {
        // Nobody reads half of it.
        let file = self.clock(id);
        let new = self.clock(id).with_extension("new");
        std::fs::write(&new, format!("{hours:+}h\n"))
            .and_then(|()| std::fs::rename(&new, &file))
            .expect("a file of our own");
    }

    fn clock(&self, id: u64) -> PathBuf {
        self.dir.path().join(format!("node-{id}.clock"))
    }

    /// A node's control group, if it has one.
    pub fn group(&self, id: u64) -> Option<&Group> {
        self.groups.get(&id)
    }

    /// Three running nodes that accept mail, after `edit` has changed each node file.
    pub fn start_with(edit: impl Fn(u64, String) -> String) -> Nodes {
        let mut nodes = Nodes::prepare(edit);
        (1..=3).for_each(|id| nodes.start(id));
        nodes.wait_accepting();
        nodes
    }

    /// Gives each node an at-rest key, which `doctor` demands. A running node uses it from its next start.
    pub fn add_at_rest_keys(&self) {
        for id in 1..=3 {
            crate::tools::secret(&self.dir().join(format!("pki/at-rest-node-{id}.key")), &"a5".repeat(32));
        }
    }

    /// Three running nodes that accept mail, with `test.example` routed to `customer`.
    pub fn start_all(customer: &str) -> Nodes {
        let nodes = Nodes::start_with(|_, text| text);
        nodes.route("test.example", customer);
        nodes
    }

    /// The same with a route under which every 5xx reply bounces at once.
    pub fn start_bouncing(customer: &str) -> Nodes {
        let nodes = Nodes::start_with(|_, text| text);
        nodes.route_bouncing("test.example", customer);
        nodes
    }

    /// Where everything lies.
    pub fn dir(&self) -> &Path {
        self.dir.path()
    }

    /// A node's file.
    pub fn config(&self, id: u64) -> String {
        self.dir.path().join(format!("node-{id}.toml")).display().to_string()
    }

    /// A node's data directory.
    pub fn data(&self, id: u64) -> PathBuf {
        self.dir.path().join(format!("data/node-{id}"))
    }

    /// A node's mail log.
    pub fn maillog(&self, id: u64) -> String {
        std::fs::read_to_string(self.dir.path().join(format!("node-{id}.maillog"))).unwrap_or_default()
    }

    /// What a node wrote to standard error.
    pub fn stderr(&self, id: u64) -> String {
        std::fs::read_to_string(self.dir.path().join(format!("node-{id}.stderr"))).unwrap_or_default()
    }

    /// Where a node takes mail.
    pub fn smtp(&self, id: u64) -> String {
        match self.base_port {
            Some(base) => format!("{}:{}", host_of(self.machine), base + id as u16),
            None => format!("{}:25", Hosts::address(id)),
        }
    }

    /// Starts a node.
    ///
    /// # Panics
    /// If the process cannot be started.
    pub fn start(&mut self, id: u64) {
        self.opened.insert(id, self.times_opened(id));
        let log = self.dir.path().join(format!("node-{id}.stderr"));
        let stderr = std::fs::OpenOptions::new().create(true).append(true).open(log).expect("a log file");
        let machine = self.machine.or(self.base_port.is_none().then_some(id));
        let mut command = match machine {
            None if self.end_with_us && is_installed("setpriv") => {
                let mut command = Command::new("setpriv");
                command.args(["--pdeathsig", "KILL"]).arg(&self.program);
                command
            }
            None => Command::new(&self.program),
            Some(machine) => {
                let mut command = Hosts::command(machine);
                command.arg(&self.program);
                command
            }
        };
        if let Some(library) = &self.faketime {
            command.env("LD_PRELOAD", library).env("FAKETIME_TIMESTAMP_FILE", self.clock(id));
            // What is measured is not to be changed, and the file is read again after a second.
            let names = ["FAKETIME_DONT_FAKE_MONOTONIC", "NO_FAKE_STAT", "FAKETIME_CACHE_DURATION"];
            command.envs(names.map(|name| (name, "1")));
        }
        // Only root may trace a process that forbids core dumps, or list its sockets.
        command.envs((!runs_as_root()).then_some(("HOLDFAST_DUMPABLE", "1")));
        command.envs(self.log_filter.iter().map(|filter| ("HOLDFAST_LOG", filter)));
        let child = command
            .args(["run", "--config", &self.config(id)])
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(stderr)
            .spawn()
            .expect("the node's process starts");
        if self.faketime.is_some() {
            self.dir.has_clock(child.id());
        }
        let bounded = self.groups.get(&id).map_or(Ok(()), |group| group.add(child.id()));
        self.running.insert(id, child);
        assert!(bounded.is_ok(), "node {id} cannot be put into its control group");
    }

    /// Process id of a running node.
    pub fn pid(&self, id: u64) -> Option<u32> {
        self.running.get(&id).map(Child::id)
    }

    /// Whether a node's process, once started, has not ended.
    pub fn is_running(&mut self, id: u64) -> bool {
        self.running.get_mut(&id).is_some_and(|child| matches!(child.try_wait(), Ok(None)))
    }

    /// SIGKILL, and waits until the process is gone.
    pub fn kill(&mut self, id: u64) {
        if let Some(mut child) = self.running.remove(&id) {
            drop(child.kill());
            drop(child.wait());
        }
    }

    /// SIGKILL for all nodes at the same moment.
    pub fn kill_all(&mut self) {
        self.running.values_mut().for_each(|child| drop(child.kill()));
        std::mem::take(&mut self.running).values_mut().for_each(|child| drop(child.wait()));
    }

    /// Stops a node's process where it stands, or lets it go on.
    pub fn pause(&self, id: u64, pauses: bool) {
        // Directly: a node sends the reply that it owes sooner than a shell starts.
        if let Some(child) = self.running.get(&id) {
            kill_process(Pid::from_child(child), if pauses { Signal::STOP } else { Signal::CONT }).ok();
        }
    }

    /// SIGTERM, and waits for the end; the exit status. None if a signal ended it: SIGKILL does when it takes longer than [`END_WITHIN`].
    pub fn stop(&mut self, id: u64) -> Option<i32> {
        let mut child = self.running.remove(&id)?;
        signal("TERM", child.id());
        if !waited(END_WITHIN, || !matches!(child.try_wait(), Ok(None))) {
            drop(child.kill());
        }
        child.wait().ok()?.code()
    }

    /// Waits until a node ends by itself; its exit status.
    pub fn wait_exit(&mut self, id: u64, patience: Duration) -> Option<i32> {
        let child = self.running.get_mut(&id)?;
        let mut status = None;
        wait_within("the node to end", patience, || {
            status = child.try_wait().ok().flatten();
            status.is_some()
        });
        self.running.remove(&id);
        status?.code()
    }

    /// Runs an operator's command against a running node.
    pub fn ask(&self, args: &[&str]) -> Output {
        self.command(args).output().expect("the binary runs")
    }

    /// Prepares an operator's command against a running node.
    pub fn command(&self, args: &[&str]) -> Command {
        let id = self.running.keys().next().copied().unwrap_or(1);
        let mut command = Command::new(binary());
        command.args(args).args(["--config", &self.config(id)]).stdin(Stdio::null());
        command.envs(self.fleet_dir.iter().map(|dir| ("HOLDFAST_FLEET", dir)));
        command
    }

    /// As [`Nodes::ask`], again for as long as nobody leads: nothing was done then.
    pub fn insist(&self, args: &[&str]) -> Output {
        let began = Instant::now();
        loop {
            let output = self.ask(args);
            let said = String::from_utf8_lossy(&output.stderr);
            let nobody_leads = ["does not lead", "no leader"].iter().any(|why| said.contains(why));
            if output.status.success() || !nobody_leads || began.elapsed() > Duration::from_secs(20) {
                return output;
            }
            std::thread::sleep(Duration::from_millis(200));
        }
    }

    /// Removes the selected messages, and returns their number. The command skips a message
    /// during a delivery attempt, so it is given again until it has skipped none.
    pub fn remove_queued(&self, selector: &[&str]) -> u64 {
        let mut removed = 0;
        wait_for("a removal between two attempts", || {
            let output = self.insist(&[&["queue", "remove", "--yes", "--json"], selector].concat());
            assert!(output.status.success(), "{output:?}");
            let counts: Value = serde_json::from_slice(&output.stdout).expect("the counts are JSON");
            removed += counts["removed"].as_u64().expect("a count");
            counts["in_transit"] == 0
        });
        removed
    }

    /// `status --json` of a running node.
    pub fn status(&self) -> Option<Value> {
        let output = self.ask(&["status", "--json"]);
        serde_json::from_slice(&output.stdout).ok().filter(|_| output.status.success())
    }

    /// The cluster's term: it rises with each leader.
    pub fn term(&self) -> Option<u64> {
        self.status()?["term"].as_u64()
    }

    /// The leader, if a running node knows one.
    pub fn leader(&self) -> Option<u64> {
        let leader = self.status()?["leader"].as_u64()?;
        self.running.contains_key(&leader).then_some(leader)
    }

    /// Waits until there is a leader that is running; who it is.
    pub fn wait_leader(&self) -> u64 {
        let mut leader = None;
        wait_within("a leader", PATIENCE + self.slack, || {
            leader = self.leader();
            leader.is_some()
        });
        leader.unwrap_or_default()
    }

    /// Waits until mail is accepted, and each node that runs takes connections.
    pub fn wait_accepting(&self) {
        wait_within("mail to be accepted", PATIENCE + self.slack, || {
            self.status()
                .is_some_and(|s| s["accepting"] == true && s["leader"].is_u64() && s["stale"] == false)
        });
        self.running.keys().for_each(|id| self.wait_open(*id));
    }

    /// Waits until a node that was started takes connections: that is the last thing that it begins with.
    pub fn wait_open(&self, id: u64) {
        wait_within("a node to open its doors", PATIENCE + self.slack, || {
            Some(&self.times_opened(id)) > self.opened.get(&id)
        });
    }

    fn times_opened(&self, id: u64) -> usize {
        self.stderr(id).matches("serving node=").count()
    }

    /// Waits until all members are healthy; what `status --json` says then.
    pub fn wait_healthy(&self) -> Value {
        let mut status = Value::Null;
        wait_within("all members to be healthy", PATIENCE + self.slack, || {
            status = self.status().unwrap_or_default();
            let all = status["nodes"].as_array();
            all.is_some_and(|nodes| nodes.iter().all(|node| node["healthy"] == true))
        });
        status
    }

    /// Waits until all nodes know that the cluster uses what a feature level brings: with it, EHLO announces more.
    pub fn wait_level(&self, level: u64) {
        wait_for("the cluster's feature level", || {
            self.status().is_some_and(|status| status["feature_level"].as_u64() >= Some(level))
        });
        self.wait_applied();
    }

    /// Sets a route, and waits for the nodes that have not heard of it: they refuse its mail for now.
    ///
    /// # Panics
    /// If the command fails.
    pub fn route(&self, domain: &str, to: &str) {
        self.set_route(domain, &["--to", to]);
    }

    /// Sets a route under which every 5xx reply bounces at once.
    ///
    /// # Panics
    /// If the command fails.
    pub fn route_bouncing(&self, domain: &str, to: &str) {
        self.set_route(domain, &[&["--to", to], &BOUNCING[..]].concat());
    }

    /// Has every 5xx reply bounce at once under an existing route.
    pub fn stop_keeping(&self, domain: &str) {
        self.set_route(domain, &BOUNCING);
    }

    /// Returns the rejected mail to its senders, as an operator would whose server does not want it.
    pub fn return_rejected(&self) {
        if self.status().is_some_and(|status| status["warnings"].to_string().contains("--state rejected")) {
            drop(self.ask(&["queue", "bounce", "--state", "rejected", "--yes"]));
        }
    }

    /// Sets a route with these words of `route set`, some of which the cluster understands only once it knows that all its members do.
    ///
    /// # Panics
    /// If the command fails.
    pub fn set_route(&self, domain: &str, words: &[&str]) {
        let args = [&["route", "set", domain], words].concat();
        let mut said = String::new();
        let is_set = waited(PATIENCE, || {
            let output = self.ask(&args);
            said = String::from_utf8_lossy(&output.stderr).into_owned();
            output.status.success()
        });
        assert!(is_set, "{said}");
        self.wait_applied();
    }

    /// Waits until all nodes that run have applied what one of them has now. Who cannot, as it is cut off, is waited for in vain, and only so long.
    fn wait_applied(&self) {
        let applied = || -> BTreeMap<u64, u64> {
            let status = self.status().unwrap_or_default();
            let nodes = status["nodes"].as_array().cloned().unwrap_or_default();
            nodes.iter().filter_map(|n| Some((n["id"].as_u64()?, n["applied_index"].as_u64()?))).collect()
        };
        let known = applied().into_values().max();
        waited(CUT_OFF_WAIT, || {
            let now = applied();
            self.running.keys().filter(|id| !self.is_paused(**id)).all(|id| now.get(id).copied() >= known)
        });
    }

    /// Whether [`Nodes::pause`] stopped it (proc_pid_stat(5)).
    pub(crate) fn is_paused(&self, id: u64) -> bool {
        let stat = self.pid(id).and_then(|pid| std::fs::read_to_string(format!("/proc/{pid}/stat")).ok());
        stat.is_some_and(|stat| stat.rsplit(") ").next().is_some_and(|rest| rest.starts_with('T')))
    }

    /// Fetches a node's metrics; `None` without curl.
    pub fn metrics(&self, id: u64) -> Option<String> {
        let mut curl = Command::new(program("curl")?);
        let status = self.status().expect("a node answers");
        let admin = status["nodes"][id as usize - 1]["admin"].as_str().expect("an address");
        curl.current_dir(self.dir().join("pki")).args([
            "--silent",
            "--cacert",
            "ca.crt",
            "--cert",
            "operator.pem",
        ]);
        let output = curl.arg(format!("https://{admin}/metrics")).output().expect("curl starts");
        Some(String::from_utf8_lossy(&output.stdout).into())
    }

    /// Counts the messages in the queue. Waits while the status is stale, because it may count too few.
    pub fn queued(&self) -> Option<u64> {
        let mut status = None;
        waited(CUT_OFF_WAIT, || {
            status = self.status().filter(|status| status["stale"] == false);
            status.is_some()
        });
        status?["queue"]["messages"].as_u64()
    }

    /// Waits until the queue is empty.
    pub fn wait_drained(&self) {
        self.wait_drained_within(PATIENCE);
    }

    /// As [`Nodes::wait_drained`], for a large queue.
    pub fn wait_drained_within(&self, patience: Duration) {
        let drained = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| {
            wait_within("the queue to drain", patience, || self.queued() == Some(0));
        }));
        if let Err(panic) = drained {
            let waiting = self.ask(&["queue", "list", "--json"]);
            eprintln!("still queued: {}", String::from_utf8_lossy(&waiting.stdout));
            std::panic::resume_unwind(panic);
        }
    }
}

impl Drop for Nodes {
    fn drop(&mut self) {
        for child in self.running.values_mut() {
            drop(child.kill());
            drop(child.wait());
        }
        if std::thread::panicking() {
            for id in 1..=3 {
                let log = self.maillog(id);
                let tail: Vec<&str> = log.lines().rev().take(40).collect();
                let tail: Vec<&str> = tail.into_iter().rev().collect();
                eprintln!("--- node {id}: {}\n{}", self.stderr(id), tail.join("\n"));
            }
            return;
        }
        // What only looks like a closed connection from outside.
        for id in 1..=3 {
            assert!(!self.stderr(id).contains("panicked at"), "node {id}: {}", self.stderr(id));
        }
    }
}

fn host_of(machine: Option<u64>) -> String {
    machine.map_or("127.0.0.1".into(), |machine| Hosts::address(machine).to_string())
}

/// Ports such that base + 1 to base + 23 are free now. The listeners of the tests bind before they are used, and a test that
/// runs beside this one draws from other ranges.
pub fn free_base_port() -> u16 {
    static DRAWN: AtomicU32 = AtomicU32::new(0);
    for base in draw_from_lane(384, &DRAWN).map(|number| 21_000 + number * 30) {
        let ports = (1..=3).flat_map(|n| [n, n + 10, n + 13, n + 20]);
        if ports.map(|n| base + n).all(|port| std::net::TcpListener::bind(("127.0.0.1", port)).is_ok()) {
            return base;
        }
    }
    panic!("no free ports on 127.0.0.1");
}
