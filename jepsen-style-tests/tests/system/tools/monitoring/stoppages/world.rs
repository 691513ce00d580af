//! A cluster with a customer, Prometheus and a drill: the faults to inflict, and the lights to read.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::net::TcpStream;
use std::process::{Command, Output, Stdio};
use std::time::{Duration, Instant};

use jepsen_style_tests::checkers::history::Outcome;
use jepsen_style_tests::panel::{Browser, Panel, Response};
use jepsen_style_tests::run::nodes::{binary, holdfast};
use jepsen_style_tests::run::sender::{Client, message};
use jepsen_style_tests::tools::{PATIENCE, free_port, programs, signal, wait_for};
use serde_json::{Value, json};

use super::site::{Site, bind_to_source};
use crate::tools::monitoring::{Background, Prometheus};
use crate::tools::{run, said};

const DOMAIN: &str = "clinic.example";

/// Everything that tells whether mail flows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Lights<'a> {
    /// True if the customer's server has the message that was sent last.
    pub(super) mail_arrives: bool,
    pub(super) check_passes: bool,
    pub(super) ready_nodes: usize,
    /// The alerts that fire, in alphabetical order.
    pub(super) alerts: &'a str,
    pub(super) cluster_page: &'a str,
    /// The domain's state in the API, and its label on the customer's page; or the HTTP status.
    pub(super) domain_state: &'a str,
    pub(super) domain_page: &'a str,
}

pub(super) struct World {
    tracer: Option<Background>,
    drill: Vec<Background>,
    prometheus: Prometheus,
    panel: Panel,
    pub(super) clinic: Site,
    customer_path: String,
    domain_path: String,
    staff: Browser,
    administrator: Browser,
    health: Vec<String>,
    /// The leader at the start, and a node that did not lead then.
    leader: u64,
    witness: u64,
    pipe: Option<File>,
    sent: usize,
    accepted: BTreeSet<String>,
}

impl World {
    /// Returns `None` if a program is missing.
    pub(super) fn start() -> Option<World> {
        programs(&["prometheus", "promtool", "curl", "bash", "strace", "mkfifo"])?;
        let clinic = Site::start();
        let health = Vec::from_iter((0..3).map(|_| format!("127.0.0.1:{}", free_port())));
        let panel = Panel::start_with(&|id, text| {
            bind_to_source(id, &text)
                .replace("[smtp]\n", &format!("[smtp]\nhealth = \"{}\"\n", health[id as usize - 1]))
                // A busy machine must not cause an election.
                .replace("[cluster]\n", "[cluster]\nelection_min = \"1500ms\"\nelection_max = \"2500ms\"\n")
                .replace("extra_ports = [", &format!("extra_ports = [{}, ", clinic.port))
        });
        let tenant = panel.customer("Clinic", DOMAIN);
        let relay = json!({ "hosts": [format!("relay.example:{}", clinic.port)], "tls": "opportunistic" });
        panel.api().put(&format!("{}/route", tenant.domain_path), relay).assert_ok();
        let pki = panel.nodes.dir().join("pki").display().to_string();
        assert!(
            holdfast(&["pki", "operator", "prometheus", "--role", "read", "--dir", &pki]).status.success()
        );
        let members = panel.nodes.wait_healthy()["nodes"].as_array().unwrap().clone();
        let admins = Vec::from_iter(members.iter().map(|node| node["admin"].as_str().unwrap().to_owned()));
        let backup = panel.nodes.dir().join("dc1.backup").display().to_string();
        assert!(panel.nodes.insist(&["backup", &backup]).status.success());
        let prometheus = Prometheus::start(&panel.nodes, &admins);
        prometheus.wait("sum(holdfast_accepting) == 3");
        let leader = panel.nodes.wait_leader();
        let witness = leader % 3 + 1;
        let staff = panel.superuser().browser.on(witness);
        let administrator = panel.administrator(&tenant).browser.on(witness);
        Some(World {
            tracer: None,
            drill: Vec::new(),
            prometheus,
            panel,
            clinic,
            customer_path: tenant.path,
            domain_path: tenant.domain_path,
            staff,
            administrator,
            health,
            leader,
            witness,
            pipe: None,
            sent: 0,
            accepted: BTreeSet::new(),
        })
    }

    fn command(&self, words: &str) -> Command {
        let mut command = Command::new(binary());
        command.args(words.split(' ')).env("HOLDFAST_CONFIG", self.panel.nodes.config(self.witness));
        command.current_dir(self.panel.nodes.dir());
        command
    }

    fn output(&self, words: &str) -> Output {
        self.command(words).output().unwrap()
    }

    pub(super) fn run(&mut self, words: &str) {
        run(&self.panel.nodes, words);
    }

    pub(super) fn status_text(&self) -> String {
        said(&self.output("status"))
    }

    fn offer(&self, recipients: &[&str]) -> bool {
        let client = Client::connect(self.witness, &self.panel.nodes.smtp(self.witness));
        client.is_ok_and(|mut client| {
            client.transact("m", recipients, &message("m", 300)).outcome == Outcome::Ok
        })
    }

    /// Offers one message for the customer. The cluster may refuse it.
    pub(super) fn send(&mut self) {
        self.sent += 1;
        let name = format!("m{}", self.sent);
        if self.offer(&[&format!("{name}@{DOMAIN}")]) {
            self.accepted.insert(name);
        }
    }

    fn arrived(&self) -> BTreeSet<String> {
        self.clinic.server.taken().into_iter().map(|taken| taken.recipient).collect()
    }

    pub(super) fn assert_nothing_lost(&self) {
        wait_for("all accepted mail", || self.arrived().is_superset(&self.accepted));
    }

    /// Reads all lights until they show `expected` together.
    #[track_caller]
    pub(super) fn wait_for(&self, expected: &Lights<'_>) {
        let deadline = Instant::now() + PATIENCE;
        let or_status = |response: Response, read: &dyn Fn(&Response) -> String| match response.status {
            200 => read(&response),
            status => status.to_string(),
        };
        loop {
            // A journal that had no room keeps this alert up for a quarter of an hour, also across a restart.
            let mut alerts = self.prometheus.alerts();
            if !self
                .prometheus
                .query("max_over_time(holdfast_output_dropped_lines_total{output='trace_journal'}[15m]) > 0")
                .is_empty()
            {
                alerts.remove("HoldfastOutputFailing");
            }
            let api = self.panel.api().on(self.witness);
            let seen = Lights {
                check_passes: self.output("status --check").status.success(),
                ready_nodes: self.health.iter().filter(|address| is_ready(address).unwrap_or(false)).count(),
                alerts: &Vec::from_iter(alerts).join(" ").replace("Holdfast", ""),
                cluster_page: &or_status(self.staff.open("/cluster"), &|page| page.text_of("verdict")),
                domain_state: &or_status(api.get(&self.domain_path), &|it| it.string("/status/state")),
                domain_page: &or_status(self.administrator.open(&self.domain_path), &|it| {
                    it.text_of("domain-status")
                }),
                mail_arrives: self.arrived().contains(&format!("m{}", self.sent)),
            };
            if seen == *expected {
                return;
            }
            assert!(Instant::now() < deadline, "{seen:#?}\nis not\n{expected:#?}\n{}", self.status_text());
            std::thread::sleep(Duration::from_millis(500));
        }
    }

    pub(super) fn wait_until_whole(&self) {
        let are_ready = || self.health.iter().all(|address| is_ready(address).unwrap_or(false));
        wait_for("whole nodes", || are_ready() && self.output("status --check").status.success());
    }

    /// Starts a drill of one's own, and waits until its mail flows.
    pub(super) fn begin_drill(&mut self) {
        for words in ["drill sink own", "drill send own --for 1h --rate 3"] {
            self.drill.push(Background(self.command(words).stdout(Stdio::null()).spawn().unwrap()));
        }
        let journal = self.panel.nodes.dir().join("own/journal.jsonl");
        wait_for("the drill's mail", || {
            fs::read_to_string(&journal).is_ok_and(|records| records.matches("\"sent\"").count() >= 3)
        });
    }

    /// Ends the drill, and returns its headline.
    pub(super) fn judge_drill(&mut self) -> String {
        let sender = &mut self.drill[1].0;
        assert!(signal("INT", sender.id()) && sender.wait().unwrap().success());
        let output = self.output("drill judge own --json");
        let result: Value =
            serde_json::from_slice(&output.stdout).unwrap_or_else(|_| panic!("{}", said(&output)));
        assert_eq!(result["lost"], 0, "{:#}", result["checks"]);
        let broken = result["checks"].as_array().unwrap().iter().filter(|check| check["verdict"] != "kept");
        for check in broken {
            assert!(check["name"] == "routes" && check["finding"].to_string().contains(DOMAIN), "{check}");
        }
        self.run("drill clean");
        result["headline"].as_str().unwrap().into()
    }

    /// Moves the leader's mail log to a pipe that is full.
    pub(super) fn block_log(&mut self) {
        let nodes = &self.panel.nodes;
        let id = self.leader;
        let path = nodes.dir().join("pipe");
        assert!(Command::new("mkfifo").arg(&path).status().unwrap().success());
        let pipe = File::options().read(true).write(true).open(path).unwrap();
        let mut filler = pipe.try_clone().unwrap();
        std::thread::spawn(move || filler.write_all(&vec![b'\n'; 2 << 20]));
        self.edit(id, &format!("node-{id}.maillog"), "pipe");
        assert!(signal("HUP", nodes.pid(id).unwrap()));
        self.pipe = Some(pipe);
        wait_for("the log to block", || self.status_text().contains("blocked"));
    }

    pub(super) fn read_log(&mut self) {
        let mut pipe = self.pipe.take().unwrap();
        std::thread::spawn(move || io::copy(&mut pipe, &mut io::sink()));
    }

    /// Keeps the leader's workers from their sockets and timers. Its consensus goes on.
    pub(super) fn hang_leader(&mut self) {
        let threads =
            fs::read_dir(format!("/proc/{}/task", self.panel.nodes.pid(self.leader).unwrap())).unwrap();
        let is_worker = |thread: &fs::DirEntry| {
            fs::read_to_string(thread.path().join("comm")).is_ok_and(|name| name.starts_with("tokio"))
        };
        let mut strace = Command::new("strace");
        strace.args(["-qq", "-o", "/dev/null", "-e", "inject=/^epoll_p?wait:delay_enter=600s"]);
        for thread in threads.flatten().filter(is_worker) {
            strace.arg("-p").arg(thread.file_name());
        }
        self.tracer = Some(Background(strace.spawn().unwrap()));
        let health = &self.health[self.leader as usize - 1];
        wait_for("the leader to hang", || is_ready(health).is_err());
        let check = self.output("status --check");
        assert_eq!(check.status.code(), Some(1), "{}", said(&check));
    }

    pub(super) fn wake_leader(&mut self) {
        self.tracer = None;
    }

    /// Firewalls the customer's server for the leader. `route check` and `doctor` must name that node.
    pub(super) fn shut_leader_out(&mut self) {
        let leader = self.leader;
        let witness = self.witness;
        for (blocked, words) in
            [(witness, format!("if node {witness} led, it would wait")), (leader, "would wait".into())]
        {
            self.clinic.block(&[blocked]);
            let check = self.output(&format!("route check {DOMAIN}"));
            assert!(!check.status.success() && said(&check).contains(&words), "{}", said(&check));
        }
        let doctor = said(&self.output("doctor"));
        let names_it =
            |line: &str| line.contains(DOMAIN) && line.contains(&format!("not from node {leader}"));
        assert!(doctor.lines().any(|line| line.starts_with("FAILED") && names_it(line)), "{doctor}");
    }

    /// Delivers much mail to a server that admits only the leader.
    pub(super) fn tie_busy_domain_to_leader(&mut self) {
        let busy = Site::start();
        busy.block(&Vec::from_iter((1..=3).filter(|id| *id != self.leader)));
        self.panel.nodes.route("busy.example", &format!("127.0.0.1:{}", busy.port));
        let recipients = Vec::from_iter((0..20).map(|n| format!("r{n}@busy.example")));
        assert!(self.offer(&Vec::from_iter(recipients.iter().map(String::as_str))));
        wait_for("the busy domain's mail", || busy.server.count() == recipients.len());
    }

    /// Restricts the customer. Only marked staff may then see that its mail stands still.
    pub(super) fn assert_hidden_when_restricted(&self) {
        let support = self.panel.staff("unmarked", &["--support"]).browser.on(self.witness);
        support.open("/cluster").assert_text(DOMAIN);
        self.panel.api().patch(&self.customer_path, json!({ "restricted": true })).assert_ok();
        self.staff.open("/cluster").assert_text(DOMAIN);
        let page = support.open("/cluster");
        assert_eq!(page.text_of("verdict"), "Mail flows");
        assert!(!page.body.contains("clinic"), "{}", page.body);
    }

    fn edit(&self, id: u64, old: &str, new: &str) {
        let text = fs::read_to_string(self.panel.nodes.config(id)).unwrap();
        assert!(text.contains(old), "{text}");
        fs::write(self.panel.nodes.config(id), text.replace(old, new)).unwrap();
    }

    /// Restarts the nodes one by one, with a changed setting.
    pub(super) fn restart_all_with(&mut self, old: &str, new: &str) {
        for id in 1..=3 {
            self.edit(id, old, new);
            self.panel.nodes.stop(id);
            self.panel.nodes.start(id);
            self.panel.nodes.wait_open(id);
            self.panel.nodes.wait_healthy();
        }
    }

    pub(super) fn kill_others(&mut self) {
        (1..=3).filter(|id| *id != self.witness).for_each(|id| self.panel.nodes.kill(id));
    }

    pub(super) fn start_others(&mut self) {
        (1..=3).filter(|id| *id != self.witness).for_each(|id| self.panel.nodes.start(id));
    }
}

pub(super) fn is_ready(health: &str) -> io::Result<bool> {
    let mut stream = TcpStream::connect(health)?;
    let mut answer = String::new();
    stream.set_read_timeout(Some(Duration::from_secs(2)))?;
    stream.write_all(b"GET /ready HTTP/1.0\r\n\r\n")?;
    stream.read_to_string(&mut answer)?;
    Ok(answer.starts_with("HTTP/1.1 200"))
}
