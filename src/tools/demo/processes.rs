//! The processes of the demonstration: nodes and the customer's server.
#![expect(clippy::disallowed_methods, reason = "the demonstration starts processes and binds free ports")]

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use anyhow::{Context, bail};
use holdfast_base::clock;
use holdfast_base::sync::lock;
use holdfast_base::tls::cluster_ca::{Authority, VALID_DAYS, write_new};
use holdfast_control::admin::answers::invitation::StaffInvitation;
use holdfast_control::admin::answers::status::Status;
use serde::de::DeserializeOwned;
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::process::{Child, Command};

use super::customer::{MAILED_LINK, ReceivedCopy};

/// The address of the first member of staff.
pub(super) const SUPERUSER: &str = "oncall@demo.example";
/// The name of the customers' server.
pub(super) const RELAY_HOST: &str = "mail.demo.example";
/// Node N serves the panel at the base port + this + N.
const PANEL_PORTS: u16 = 30;
/// The same for customers' outgoing mail.
const SUBMISSION_PORTS: u16 = 35;

pub(super) fn this_program() -> anyhow::Result<PathBuf> {
    std::env::current_exe().context("finding this program")
}

/// Three nodes.
pub(super) struct Nodes {
    pub(super) dir: PathBuf,
    base_port: u16,
    running: BTreeMap<u64, Child>,
}

impl Nodes {
    /// Writes the node files, on ports that are free.
    pub(super) fn prepare(dir: &Path) -> anyhow::Result<Nodes> {
        let base_port = free_base_port(&[])?;
        Nodes::init(dir, base_port, &["--panel", &format!("127.0.0.1:{}", base_port + PANEL_PORTS + 1)])
    }

    /// Writes the node files of a fleet's datacenter, on free ports that `others` will not use.
    pub(super) fn prepare_datacenter(dir: &Path, name: &str, others: &[Nodes]) -> anyhow::Result<Nodes> {
        Nodes::init(
            &dir.join(name),
            free_base_port(others)?,
            &["--datacenter", name, "--fleet", "--no-panel"],
        )
    }

    fn init(dir: &Path, base_port: u16, options: &[&str]) -> anyhow::Result<Nodes> {
        let init = std::process::Command::new(this_program()?)
            .args(["init", &dir.display().to_string(), "--base-port", &base_port.to_string()])
            .args(options)
            .stdout(Stdio::null())
            .status()?;
        if !init.success() {
            bail!("`holdfast init` failed");
        }
        Ok(Nodes { dir: dir.into(), base_port, running: BTreeMap::new() })
    }

    /// Completes the node files. With `relay_port`, their last section is `[panel]`.
    ///
    /// The own name server and the loopback source addresses keep all traffic on this machine.
    pub(super) fn configure(
        &self,
        erase_within: Duration,
        dns: SocketAddr,
        relay_port: Option<u16>,
    ) -> anyhow::Result<()> {
        for id in 1..=3 {
            // The search of the disks proves an erasure only if it would find the mail before.
            std::fs::remove_file(self.dir.join(holdfast_base::config::at_rest_key_file(id)))?;
            let mut text = std::fs::read_to_string(self.config(id))?;
            if let Some(port) = relay_port {
                text += &format!("private_networks = [\"127.0.0.1/32\"]\nextra_ports = [{port}]\n");
            }
            text += &format!(
                "\n[dns]\nservers = [\"{dns}\"]\ndnssec = \"off\"\n\n[queue]\nerase_within = \"{}s\"\n\n\
                 [delivery]\nca = \"pki/ca.crt\"\nretry_min = \"1s\"\nprobe_max = \"2s\"\n\
                 bind = [\"127.0.0.1\", \"::1\"]\npublic_addresses = [\"192.0.2.1{id}\"]\n\n\
                 [storage]\nsegment_bytes = \"16MiB\"\nreserve_bytes = \"64MiB\"\naccept_copy_on_write = true\n\n\
                 [log]\noutput = \"node-{id}.maillog\"\n",
                erase_within.as_secs()
            );
            std::fs::write(self.config(id), text)?;
        }
        Ok(())
    }

    pub(super) fn add_sections(&self, text: &dyn Fn(u64) -> String) -> std::io::Result<()> {
        (1..=3).try_for_each(|id| {
            std::fs::write(self.config(id), std::fs::read_to_string(self.config(id))? + &text(id))
        })
    }

    pub(super) fn panel(&self, id: u64) -> String {
        format!("127.0.0.1:{}", self.base_port + PANEL_PORTS + id as u16)
    }

    pub(super) fn submission(&self, id: u64) -> String {
        format!("127.0.0.1:{}", self.base_port + SUBMISSION_PORTS + id as u16)
    }

    pub(super) fn config(&self, id: u64) -> PathBuf {
        self.dir.join(format!("node-{id}.toml"))
    }

    pub(super) fn smtp(&self, id: u64) -> String {
        format!("127.0.0.1:{}", self.base_port + id as u16)
    }

    pub(super) fn start(&mut self, id: u64) -> anyhow::Result<()> {
        let log = self.dir.join(format!("node-{id}.stderr"));
        let stderr = std::fs::OpenOptions::new().create(true).append(true).open(log)?;
        let child = Command::new(this_program()?)
            .args(["run", "--config"])
            .arg(self.config(id))
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(stderr)
            .kill_on_drop(true)
            .spawn()?;
        self.running.insert(id, child);
        Ok(())
    }

    /// Sends SIGKILL, and waits until the process has released its data directory.
    pub(super) async fn kill(&mut self, id: u64) -> anyhow::Result<()> {
        let child = self.running.get_mut(&id).context("the node is not running")?;
        Ok(child.kill().await?)
    }

    pub(super) fn ask<A: DeserializeOwned>(&self, args: &[&str]) -> anyhow::Result<Option<A>> {
        for id in self.running.keys() {
            let output = std::process::Command::new(this_program()?)
                .args(args)
                .arg("--json")
                .arg("--config")
                .arg(self.config(*id))
                .stdin(Stdio::null())
                .output()?;
            if output.status.success() {
                return Ok(serde_json::from_slice(&output.stdout).ok());
            }
        }
        Ok(None)
    }

    pub(super) async fn wait_for_leader(&self, patience: Duration) -> anyhow::Result<u64> {
        let deadline = clock::after(patience);
        while clock::now() < deadline {
            if let Some(Status { accepting: true, leader: Some(leader), .. }) = self.ask(&["status"])? {
                return Ok(leader);
            }
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        bail!("no leader within {} s; see {}/node-*.stderr", patience.as_secs(), self.dir.display())
    }

    pub(super) fn route(&self, domain: &str, to: &str) -> anyhow::Result<()> {
        let status = std::process::Command::new(this_program()?)
            .args(["route", "set", domain, "--to", to, "--config"])
            .arg(self.config(1))
            .stdout(Stdio::null())
            .status()?;
        if !status.success() {
            bail!("`holdfast route set` failed");
        }
        Ok(())
    }

    /// Waits until every node serves.
    pub(super) async fn wait_until_whole(&self, patience: Duration) -> anyhow::Result<()> {
        let deadline = clock::after(patience);
        let listens = |id| std::net::TcpStream::connect(self.panel(id)).is_ok();
        while self.ask::<Status>(&["status", "--check"])?.is_none() || !(1..=3).all(listens) {
            if clock::now() > deadline {
                bail!("a node is not healthy; see {}/node-*.stderr", self.dir.display());
            }
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        Ok(())
    }

    /// Runs `panel invite`, and returns the link.
    pub(super) fn invite(&self, arguments: &[&str]) -> anyhow::Result<String> {
        let invited: Option<StaffInvitation> = self.ask(&[&["panel", "invite"], arguments].concat())?;
        invited.map(|invited| invited.link).context("`holdfast panel invite` failed")
    }

    pub(super) fn invite_superuser(&self) -> anyhow::Result<String> {
        self.invite(&[SUPERUSER, "--superuser", "--us-person"])
    }

    pub(super) fn queued(&self) -> anyhow::Result<u64> {
        let status: Option<Status> = self.ask(&["status"])?;
        Ok(status.map_or(u64::MAX, |status| status.queue.messages as u64))
    }

    /// Sends SIGKILL to all nodes at once, and waits for their end.
    pub(super) async fn stop(&mut self) {
        for child in self.running.values_mut() {
            drop(child.start_kill());
        }
        for child in std::mem::take(&mut self.running).values_mut() {
            drop(child.wait().await);
        }
    }
}

/// Ports that are free now, such that base + 1 to base + 38 are.
///
/// They lie below 32768. From there on, any outgoing connection could take one before its node listens.
fn free_base_port(others: &[Nodes]) -> anyhow::Result<u16> {
    for _ in 0..200 {
        let base = 20_000 + (clock::random() % 25) as u16 * 40;
        let ports = (1..=3).flat_map(|n| [n, n + 10, n + 20, n + PANEL_PORTS, n + SUBMISSION_PORTS]);
        let is_free = |port| std::net::TcpListener::bind(("127.0.0.1", port)).is_ok();
        if others.iter().all(|other| other.base_port != base) && ports.map(|n| base + n).all(is_free) {
            return Ok(base);
        }
    }
    bail!("no free ports on 127.0.0.1")
}

/// The customer's server, a process of its own that tells each copy it takes.
pub(super) struct Customer {
    pub(super) address: SocketAddr,
    /// True once the links in the panel's mails are of use to a visitor.
    pub(super) shows_links: Arc<AtomicBool>,
    child: Child,
    got: Arc<Mutex<BTreeMap<String, ReceivedCopy>>>,
    reader: tokio::task::JoinHandle<()>,
}

impl Customer {
    pub(super) async fn start(dir: &Path) -> anyhow::Result<Customer> {
        let pki = dir.join("pki");
        let names = vec![RELAY_HOST.into(), "127.0.0.1".into()];
        let (certificate, key) = Authority::open(&pki)?.issue(names, RELAY_HOST, VALID_DAYS)?;
        write_new(&pki.join("customer.crt"), &certificate, 0o644)?;
        write_new(&pki.join("customer.key"), &key, 0o600)?;
        let mut child = Command::new(this_program()?)
            .arg("demo-customer")
            .arg("--cert")
            .arg(pki.join("customer.crt"))
            .arg("--key")
            .arg(pki.join("customer.key"))
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .kill_on_drop(true)
            .spawn()?;
        let stdout = child.stdout.take().context("the customer has no output")?;
        let mut lines = BufReader::new(stdout).lines();
        let address = lines.next_line().await?.context("the customer's server did not start")?.parse()?;
        let got: Arc<Mutex<BTreeMap<String, ReceivedCopy>>> = Arc::default();
        let shows_links = Arc::new(AtomicBool::new(false));
        let into = got.clone();
        let is_shown = shows_links.clone();
        let reader = tokio::spawn(async move {
            while let Ok(Some(line)) = lines.next_line().await {
                if line.starts_with(MAILED_LINK) {
                    if is_shown.load(Ordering::Relaxed) {
                        eprintln!("{line}");
                    }
                } else if let Some((copy, intact)) = line.split_once(' ') {
                    let mut got = lock(&into);
                    let entry = got.entry(copy.into()).or_insert(ReceivedCopy {
                        times: 0,
                        intact: true,
                        first_at: clock::now(),
                    });
                    entry.times += 1;
                    entry.intact &= intact == "intact";
                }
            }
        });
        Ok(Customer { address, shows_links, child, got, reader })
    }

    pub(super) fn count(&self) -> usize {
        lock(&self.got).len()
    }

    pub(super) fn has(&self, copy: &str) -> bool {
        lock(&self.got).contains_key(copy)
    }

    pub(super) fn received(&self) -> BTreeMap<String, ReceivedCopy> {
        lock(&self.got).clone()
    }

    pub(super) async fn stop(mut self) {
        drop(self.child.kill().await);
        drop(self.reader.await);
    }
}

#[test]
fn no_outgoing_connection_can_take_a_port_of_the_demo() {
    assert!((0..20).all(|_| free_base_port(&[]).unwrap() + SUBMISSION_PORTS + 3 < 32_768));
}
