//! `holdfast demo --datacenters`: a fleet relays mail while one datacenter is destroyed.
//!
//! A fifth of the mail is for a server that is down until the takeover, so it waits in every
//! datacenter. Senders try the next address after a failure, as mail servers do.
#![expect(
    clippy::disallowed_methods,
    reason = "the demonstration starts processes, binds free ports and deletes files"
)]

use std::cell::RefCell;
use std::convert::Infallible;
use std::net::SocketAddr;
use std::path::Path;
use std::process::Stdio;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, bail, ensure};
use futures_util::future::{LocalBoxFuture, join_all, try_join};
use holdfast_base::clock;
use holdfast_control::admin::answers::status::Status;
use holdfast_core::queue::feature_level;
use holdfast_core::text::thousands;
use serde_json::json;
use tokio::net::{TcpListener, TcpStream};
use tokio::process::Command;
use tokio::time::{sleep, sleep_until};

use super::fleet_summary::{Fire, Observations, Summary, Transaction};
use super::name_server::NameServer;
use super::options::Options;
use super::processes::{Customer, Nodes, this_program};
use super::sender::{self, Mail, SendOutcome};
use super::steps::{DELIVERY_TIMEOUT, ERASE_WITHIN, readable_bodies, say, until_stopped};
use crate::testmail::smtp_client::Connection;

/// The datacenters. The first is the primary and is destroyed; the second is its heir.
const NAMES: [&str; 3] = ["la", "lv", "ny"];
/// The domains of the server that is up, and of the one that is down at first.
const DOMAINS: [&str; 2] = ["demo.example", "away.example"];
const CLIENTS_PER_NODE: usize = 2;
/// Time for the clusters to form, and again for each change to reach all of them.
const START_TIMEOUT: Duration = Duration::from_secs(40);
/// Time for which a sender tries one message.
const SEND_TIMEOUT: Duration = Duration::from_secs(90);
const POLL_INTERVAL: Duration = Duration::from_millis(200);
const PROGRESS_INTERVAL: Duration = Duration::from_secs(4);

/// Runs the demonstration of a fleet until `stop`. `is_good` gets its verdict.
pub(super) async fn show(
    options: &Options,
    dir: &Path,
    stop: LocalBoxFuture<'_, ()>,
    is_good: &mut Option<bool>,
) -> anyhow::Result<()> {
    let dns = NameServer::start()?;
    let mut clusters = Vec::new();
    for name in NAMES {
        let nodes = Nodes::prepare_datacenter(dir, name, &clusters)?;
        nodes.configure(ERASE_WITHIN, dns.address, None)?;
        clusters.push(nodes);
    }
    let customer = Customer::start(&clusters[0].dir).await?;
    let demo = Demo {
        options,
        dir,
        customer: &customer,
        addresses: clusters.iter().flat_map(|nodes| [1, 2, 3].map(|id| nodes.smtp(id))).collect(),
        began: clock::now(),
        sent: RefCell::default(),
    };
    let work = async {
        *is_good = Some(Box::pin(demo.run(&mut clusters)).await?);
        Ok(())
    };
    let outcome = until_stopped(Box::pin(work), stop).await;
    join_all(clusters.iter_mut().map(Nodes::stop)).await;
    customer.stop().await;
    outcome
}

struct Demo<'a> {
    options: &'a Options,
    dir: &'a Path,
    customer: &'a Customer,
    /// The SMTP addresses of all nodes, three for each datacenter.
    addresses: Vec<String>,
    began: Instant,
    sent: RefCell<Vec<Transaction>>,
}

impl Demo<'_> {
    /// Forms the fleet, destroys its first datacenter under load, and prints the result. Returns true
    /// if every property held.
    async fn run(&self, clusters: &mut [Nodes]) -> anyhow::Result<bool> {
        self.heading(&format!("starting three datacenters with three nodes each in {}", self.dir.display()));
        let away = Gate::start(self.customer.address).await?;
        Box::pin(self.form(clusters, [self.customer.address, away.address])).await?;
        let Options { messages, rate, .. } = *self.options;
        let messages = thousands(messages as u64);
        self.heading(&format!("\nsending {messages} messages at {rate}/s to all nine nodes"));
        self.event("a fifth of them is for a customer whose server is down, and waits");
        let (lost, living) = clusters.split_first_mut().context("a fleet has datacenters")?;
        let disaster = try_join(Box::pin(self.send_all()), Box::pin(self.destroy_and_take_over(lost, &away)));
        let ((), fire) = tokio::select! {
            done = disaster => done?,
            never = self.show_progress() => match never {},
        };
        let summary = Summary::new(&Box::pin(self.observe(living, fire)).await?);
        if self.options.json {
            println!("{}", json!(summary))
        } else {
            println!("\n{}", summary.text(self.began.elapsed()))
        }
        Ok(summary.is_good())
    }

    async fn form(&self, clusters: &mut [Nodes], servers: [SocketAddr; 2]) -> anyhow::Result<()> {
        for nodes in clusters.iter_mut() {
            (1..=3).try_for_each(|id| nodes.start(id))?;
        }
        let deadline = clock::after(START_TIMEOUT);
        for (nodes, name) in clusters.iter().zip(NAMES) {
            while nodes.ask::<Status>(&["status"])?.is_none_or(|it| it.feature_level < feature_level::FLEET) {
                ensure!(
                    clock::now() < deadline,
                    "{name} does not start; see {}/*.stderr",
                    nodes.dir.display()
                );
                sleep(POLL_INTERVAL).await;
            }
        }
        let primary = NAMES[0];
        self.type_in(primary, &format!("fleet init {primary}")).await?;
        for (domain, server) in DOMAINS.into_iter().zip(servers) {
            self.command(primary, &format!("route set {domain} --to {server}")).await?;
        }
        for name in &NAMES[1..] {
            self.type_in(primary, &format!("fleet add {name}")).await?;
            self.type_in(primary, &format!("fleet open {name}")).await?;
        }
        let deadline = clock::after(START_TIMEOUT);
        for name in NAMES {
            while let Err(why) = self.command(name, "fleet status --check").await {
                ensure!(clock::now() < deadline, "the fleet does not become ready: {why}");
                sleep(POLL_INTERVAL).await;
            }
        }
        self.event("the fleet is ready: each 250 now waits for a second datacenter");
        Ok(())
    }

    async fn send_all(&self) -> anyhow::Result<()> {
        let plan = sender::plan(self.options.messages, self.options.size);
        let start = clock::now();
        let count = CLIENTS_PER_NODE * self.addresses.len();
        let client = async |number: usize| {
            let mut connection = None;
            let mut node = number % self.addresses.len();
            for (n, mail) in plan.iter().enumerate().skip(number).step_by(count) {
                sleep_until((start + Duration::from_secs(n as u64) / self.options.rate).into()).await;
                self.send(mail, DOMAINS[usize::from(n % 5 == 0)], &mut node, &mut connection).await?;
            }
            anyhow::Ok(())
        };
        join_all((0..count).map(|number| Box::pin(client(number)))).await.into_iter().collect()
    }

    /// Sends a message to `node`, and after each failure to a node of the next datacenter.
    async fn send(
        &self,
        mail: &Mail,
        domain: &str,
        node: &mut usize,
        connection: &mut Option<Connection>,
    ) -> anyhow::Result<()> {
        let deadline = clock::after(SEND_TIMEOUT);
        let mut was_repeated = false;
        while clock::now() < deadline {
            if connection.is_none() {
                *connection = Connection::open(&self.addresses[*node], *node % 2 == 1).await.ok();
            }
            if let Some(open) = connection {
                let (outcome, reply) = mail.send(open, domain).await;
                if outcome == SendOutcome::Accepted {
                    let copies = mail.copies();
                    let datacenter = *node / 3;
                    self.sent.borrow_mut().push(Transaction { copies, datacenter, reply, was_repeated });
                    return Ok(());
                }
                was_repeated |= outcome == SendOutcome::Failed;
            }
            *connection = None;
            *node = (*node + 3) % self.addresses.len();
            sleep(POLL_INTERVAL).await;
        }
        bail!("no datacenter took a message for {} s", SEND_TIMEOUT.as_secs())
    }

    /// Destroys the first datacenter after a third of the mail, and has the second take over.
    async fn destroy_and_take_over(&self, nodes: &mut Nodes, away: &Gate) -> anyhow::Result<Fire> {
        let lost = NAMES[0];
        let heir = NAMES[1];
        while self.sent.borrow().len() * 3 < self.options.messages {
            sleep(Duration::from_millis(20)).await;
        }
        self.type_in_and_show(lost, "fleet status").await?;
        let at = clock::now();
        nodes.stop().await;
        let has_left = |sent: &&Transaction| sent.copies.iter().all(|copy| self.customer.has(copy));
        let waiting =
            self.sent.borrow().iter().filter(|sent| sent.datacenter == 0 && !has_left(sent)).count();
        self.heading(&format!("\ndestroying {lost}, the primary"));
        std::fs::remove_dir_all(nodes.dir.join("data"))?;
        self.event(&format!(
            "SIGKILL to its three nodes; their disks are deleted, with {waiting} waiting messages"
        ));
        self.event(&format!(
            "its senders go to {heir}; the takeover waits until the lease of {lost} has run out"
        ));
        self.type_in_and_show(heir, &format!("fleet take-over {lost} --yes")).await?;
        let taken_over_after = at.elapsed();
        away.is_open.store(true, Ordering::Relaxed);
        self.event("the customer's server is up again");
        Ok(Fire { at, waiting, taken_over_after })
    }

    /// Waits for delivery and erasure, and reads the living datacenters.
    async fn observe(&self, living: &[Nodes], fire: Fire) -> anyhow::Result<Observations> {
        self.heading("\ndelivering the rest, and searching all disks for bodies");
        let deadline = clock::after(DELIVERY_TIMEOUT);
        let has_all =
            || self.sent.borrow().iter().flat_map(|sent| &sent.copies).all(|it| self.customer.has(it));
        while clock::now() < deadline && !has_all() {
            sleep(POLL_INTERVAL).await;
        }
        for nodes in living {
            while clock::now() < deadline && nodes.queued()? > 0 {
                sleep(POLL_INTERVAL).await;
            }
        }
        let deadline = clock::after(ERASE_WITHIN + Duration::from_secs(3));
        let readable = loop {
            let is_final = clock::now() > deadline;
            let readable: usize =
                living.iter().map(|nodes| readable_bodies(&nodes.dir)).sum::<Result<_, _>>()?;
            if readable == 0 || is_final {
                break readable;
            }
            sleep(Duration::from_millis(500)).await;
        };
        self.type_in_and_show(NAMES[1], "fleet status").await?;
        let ledger = living[0].ask::<Status>(&["status"])?.and_then(|status| status.queue.totals);
        Ok(Observations {
            names: NAMES.into(),
            sent: self.sent.take(),
            received: self.customer.received(),
            fire,
            adopted: ledger.context("the successor does not answer")?.adopted,
            readable,
        })
    }

    async fn show_progress(&self) -> Infallible {
        loop {
            sleep(PROGRESS_INTERVAL).await;
            let sent = self.sent.borrow();
            let of =
                |(index, name)| format!("{name} {}", sent.iter().filter(|it| it.datacenter == index).count());
            let accepted = Vec::from_iter(NAMES.iter().enumerate().map(of)).join(", ");
            let waiting =
                sent.iter().filter(|it| !it.copies.iter().all(|copy| self.customer.has(copy))).count();
            self.event(&format!(
                "accepted by {accepted}; delivered {}, waiting {waiting}",
                sent.len() - waiting
            ));
        }
    }

    /// Runs a command of this program at a datacenter, and returns its output.
    async fn command(&self, at: &str, words: &str) -> anyhow::Result<String> {
        let mut command = Command::new(this_program()?);
        command.args(words.split(' ')).arg("--config").arg(self.dir.join(at).join("node-1.toml"));
        command.env("HOLDFAST_FLEET", self.dir).env_remove("HOLDFAST_IDENTITY");
        let output = command.stdin(Stdio::null()).kill_on_drop(true).output().await?;
        let [said, complaint] = [&output.stdout, &output.stderr].map(|bytes| String::from_utf8_lossy(bytes));
        ensure!(output.status.success(), "`holdfast {words}` failed:\n{said}{}", complaint.trim_end());
        Ok(said.into())
    }

    /// Shows a command as the operator would type it, and runs it.
    async fn type_in(&self, at: &str, words: &str) -> anyhow::Result<String> {
        self.event(&format!("$ holdfast {words}"));
        self.command(at, words).await
    }

    async fn type_in_and_show(&self, at: &str, words: &str) -> anyhow::Result<()> {
        let output = self.type_in(at, words).await?;
        output.lines().for_each(|line| self.heading(&format!("{:10}{line}", "")));
        Ok(())
    }

    fn heading(&self, text: &str) {
        say(self.options.json, text);
    }

    fn event(&self, text: &str) {
        self.heading(&format!("{:>6.1} s  {text}", self.began.elapsed().as_secs_f64()));
    }
}

/// A second address of the customer's server, which hangs up until it is opened.
struct Gate {
    address: SocketAddr,
    is_open: Arc<AtomicBool>,
}

impl Gate {
    async fn start(server: SocketAddr) -> anyhow::Result<Gate> {
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let gate = Gate { address: listener.local_addr()?, is_open: Arc::default() };
        let is_open = gate.is_open.clone();
        tokio::spawn(async move {
            while let Ok((mut client, _)) = listener.accept().await {
                if is_open.load(Ordering::Relaxed) {
                    tokio::spawn(async move {
                        let mut server = TcpStream::connect(server).await?;
                        client.set_nodelay(true).and(server.set_nodelay(true))?;
                        tokio::io::copy_bidirectional(&mut client, &mut server).await
                    });
                }
            }
        });
        Ok(gate)
    }
}
