//! The command line. Exit status: 0 done, 1 failed, 2 usage, 3 outcome unknown.

/// As the standard one, for people who read with `head`: whoever has read enough is no reason to fail.
macro_rules! println {
    ($($said:tt)*) => { $crate::cli::say(format_args!($($said)*)) };
}

pub(crate) mod init;
mod mailboxes;
mod print;
mod queue;
mod routes;
mod tlsa;

use std::io::{Read, Write};
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::atomic::{AtomicBool, Ordering};

use anyhow::Context;
use clap::{Args, Parser, Subcommand};
use holdfast_cluster::recovery::affected_messages;
use holdfast_storage::OpenError;
use serde_json::Value;

use crate::admin::api::Request;
use crate::admin::client::{Client, RequestFailed};
use crate::config::{Config, Span};
use crate::node::at_rest_keys;
use crate::operations::members::NewMember;
use crate::queue::Queue;
use crate::receive::policy::users;
use crate::tls::cluster_ca::Authority;
use crate::{demo, node};

/// A mail relay whose queue is a replicated log: a message is acknowledged when two nodes hold it, and erased when it was
/// handed off.
#[derive(Parser)]
#[command(name = "holdfast", version, arg_required_else_help = true)]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Show the whole story on this machine: three nodes, a customer, real mail, a leader killed and restarted
    Demo(demo::Options),
    /// Write node files and certificates for a new cluster
    Init(init::Options),
    /// Run a node in the foreground
    Run {
        /// The node file
        #[arg(long, env = "HOLDFAST_CONFIG")]
        config: PathBuf,
    },
    /// Check a node file and print the effective settings; the files that it names are not read
    Check {
        /// The node file
        #[arg(long, env = "HOLDFAST_CONFIG")]
        config: PathBuf,
    },
    /// Show the cluster, its leader, its nodes and the queue
    Status {
        /// Exit with 1 if mail is not being accepted or a node is unhealthy
        #[arg(long)]
        check: bool,
        #[command(flatten)]
        access: Access,
    },
    /// Say where a domain's mail goes
    #[command(subcommand)]
    Route(routes::RouteCommand),
    /// Say which mailboxes a domain has, so that others are refused at once
    #[command(subcommand)]
    Mailbox(mailboxes::MailboxCommand),
    /// Look at the queue and act on it, as mailq, postqueue and postsuper do
    #[command(subcommand)]
    Queue(queue::QueueCommand),
    /// Bring nodes in, take them out, hand leadership over
    #[command(subcommand)]
    Cluster(ClusterCommand),
    /// Take a node out of service for a while, as before its machine is worked on
    #[command(subcommand)]
    Node(NodeCommand),
    /// Read a user's password from standard input, and print the line for the file that a listener's setting `users` names
    Password {
        /// The user's name
        name: String,
    },
    /// Make certificates of the cluster
    #[command(subcommand)]
    Pki(PkiCommand),
    /// What the world is to know of our certificates
    #[command(subcommand)]
    Tls(TlsCommand),
    /// Look at a data directory without changing it
    #[command(subcommand)]
    Store(StoreCommand),
    /// A customer's server for the demonstration
    #[command(hide = true)]
    DemoCustomer(demo::customer::Options),
}

/// How to reach the cluster.
#[derive(Args, Clone)]
struct Access {
    /// The file of any node
    #[arg(long, env = "HOLDFAST_CONFIG")]
    config: PathBuf,
    /// The operator's certificate and key [default: pki/operator.pem beside the node file]
    #[arg(long, env = "HOLDFAST_IDENTITY")]
    identity: Option<PathBuf>,
    /// Print JSON
    #[arg(long)]
    json: bool,
}

#[derive(Subcommand)]
enum ClusterCommand {
    /// Bring a new node in: it runs, its data directory is empty, and its id was never used
    Add {
        /// Its id: higher than that of any member
        id: u64,
        /// Where its peers reach it, HOST:PORT
        #[arg(long)]
        address: String,
        /// Where operators reach it, HOST:PORT
        #[arg(long)]
        admin: String,
        /// Label of its power feed
        #[arg(long)]
        power: String,
        /// Label of its network
        #[arg(long)]
        network: String,
        /// Label of its datacenter [default: the leader's]
        #[arg(long)]
        datacenter: Option<String>,
        /// Also if too few nodes would answer to take mail
        #[arg(long)]
        force: bool,
        #[command(flatten)]
        access: Access,
    },
    /// Take a node out. What it holds stays on its disk
    Remove {
        /// Its id
        id: u64,
        /// Also if too few nodes would answer to take mail
        #[arg(long)]
        force: bool,
        #[command(flatten)]
        access: Access,
    },
    /// Hand leadership over
    Transfer {
        /// To this node [default: the one whose log is freshest]
        #[arg(long)]
        to: Option<u64>,
        #[command(flatten)]
        access: Access,
    },
}

#[derive(Subcommand)]
enum NodeCommand {
    /// Have a node let no clients in and hand leadership over; done when it can be stopped. It still votes and holds its copies. A start ends it
    Drain {
        /// Its id
        id: u64,
        /// Also if too few nodes would be left to take mail once it is stopped
        #[arg(long)]
        force: bool,
        #[command(flatten)]
        access: Access,
    },
    /// Have a drained node take mail again
    Resume {
        /// Its id
        id: u64,
        #[command(flatten)]
        access: Access,
    },
}

#[derive(Subcommand)]
enum PkiCommand {
    /// Write operator.pem, with which operators are known to nodes, signed by ca.key
    Operator {
        /// The directory with ca.crt and ca.key
        #[arg(long, default_value = "pki")]
        dir: PathBuf,
    },
    /// Write node-ID.crt and node-ID.key for a new node, signed by ca.key
    Node {
        /// The node's id
        id: u64,
        /// The host that it runs on
        #[arg(long)]
        host: String,
        /// The directory with ca.crt and ca.key
        #[arg(long, default_value = "pki")]
        dir: PathBuf,
    },
}

#[derive(Subcommand)]
enum TlsCommand {
    /// Print the TLSA records (3 1 1) of a node's certificates for mail, for the zone of its hostname; exit status 1 if others are published there and not these, or if that cannot be looked up
    Tlsa {
        /// A certificate that is to be used next: its record too
        #[arg(long)]
        next: Option<PathBuf>,
        /// The node's file
        #[arg(long, env = "HOLDFAST_CONFIG")]
        config: PathBuf,
    },
}

#[derive(Subcommand)]
enum StoreCommand {
    /// Read a data directory and verify every record
    Check {
        /// The data directory
        dir: PathBuf,
        /// The file with its at-rest keys
        #[arg(long)]
        key_file: Option<PathBuf>,
        /// Print JSON
        #[arg(long)]
        json: bool,
    },
    /// Print each record of a data directory, without any body
    Dump {
        /// The data directory
        dir: PathBuf,
        /// The file with its at-rest keys
        #[arg(long)]
        key_file: Option<PathBuf>,
        /// Print JSON, one object a line
        #[arg(long)]
        json: bool,
    },
}

/// Runs the command line.
pub fn main() -> ExitCode {
    let filter = tracing_subscriber::EnvFilter::try_from_env("HOLDFAST_LOG").unwrap_or_else(|_| {
        tracing_subscriber::EnvFilter::new("holdfast=info,warn,openraft=error,hickory_net=off")
    });
    tracing_subscriber::fmt().with_env_filter(filter).with_writer(std::io::stderr).with_target(false).init();
    match dispatch(Cli::parse().command) {
        Ok(code) => code,
        Err(e) => {
            eprintln!("holdfast: {e:#}");
            let unknown = e.downcast_ref::<RequestFailed>().is_some_and(|refused| refused.0.unknown);
            ExitCode::from(if unknown { 3 } else { 1 })
        }
    }
}

fn dispatch(command: Command) -> anyhow::Result<ExitCode> {
    match command {
        Command::Run { config } => node::run(&config)?,
        Command::Check { config } => println!("{}", Config::load(&config)?.effective().trim_end()),
        Command::Init(options) => init::run(&options)?,
        Command::Demo(options) => return demo::run(&options),
        Command::DemoCustomer(options) => demo::customer::run(&options)?,
        Command::Store(StoreCommand::Check { dir, key_file, json }) => {
            store_check(&dir, &key_file.unwrap_or_default(), json)?
        }
        Command::Tls(TlsCommand::Tlsa { config, next }) => {
            let is_good = tlsa::run(&Config::load(&config)?, next.as_deref())?;
            return Ok(ExitCode::from(u8::from(!is_good)));
        }
        Command::Store(StoreCommand::Dump { dir, key_file, json }) => {
            store_dump(&dir, &key_file.unwrap_or_default(), json)?
        }
        Command::Status { check, access } => {
            // The leader's view, if there is a leader: a node that was away may not have caught up yet.
            let status = ask(&access, &Request::Status, true)?.pop().context("no status")?;
            print::status(&status, access.json);
            let nodes = status["nodes"].as_array().map_or(&[][..], Vec::as_slice);
            let good = status["accepting"] == true && nodes.iter().all(|n| n["healthy"] == true);
            return Ok(ExitCode::from(u8::from(check && !good)));
        }
        Command::Route(command) => return routes::run(command),
        Command::Mailbox(command) => mailboxes::run(command)?,
        Command::Password { name } => {
            let password = std::io::read_to_string(std::io::stdin().lock().take(4096))?;
            println!("{}", users::line(&name, password.trim_end_matches(['\r', '\n']))?);
        }
        Command::Queue(command) => queue::run(command)?,
        Command::Cluster(command) => cluster(command)?,
        Command::Node(command) => node_command(command)?,
        Command::Pki(PkiCommand::Operator { dir }) => {
            Authority::open(&dir)?.operator(&dir)?;
            println!("wrote {}/operator.pem", dir.display());
        }
        Command::Pki(PkiCommand::Node { id, host, dir }) => {
            if !(1..=255).contains(&id) {
                anyhow::bail!("{id}: a node's id is 1 to 255");
            }
            Authority::open(&dir)?.node(&dir, id, &host)?;
            println!("wrote {0}/node-{id}.crt and {0}/node-{id}.key", dir.display());
        }
    }
    Ok(ExitCode::SUCCESS)
}

/// Whether nobody reads standard output any more.
static HAS_ENOUGH: AtomicBool = AtomicBool::new(false);

/// Writes a line to standard output.
fn say(line: std::fmt::Arguments<'_>) {
    match writeln!(std::io::stdout().lock(), "{line}") {
        Err(e) if e.kind() == std::io::ErrorKind::BrokenPipe => HAS_ENOUGH.store(true, Ordering::Relaxed),
        written => written.expect("standard output can be written"),
    }
}

fn span_ms(text: &str) -> anyhow::Result<u64> {
    Span::parse(text)
        .map(Span::ms)
        .with_context(|| format!("`{text}` is not of the form 10s, 5m, 12h or 15d"))
}

fn client(access: &Access) -> anyhow::Result<Client> {
    let config = Config::load(&access.config)?;
    let beside = || access.config.parent().map(|dir| dir.join("pki/operator.pem")).unwrap_or_default();
    Client::new(&config, &access.identity.clone().unwrap_or_else(beside))
}

/// Asks a node, or the leader, and gathers the items.
fn ask(access: &Access, request: &Request, leader: bool) -> anyhow::Result<Vec<Value>> {
    let mut items = Vec::new();
    ask_each(access, request, leader, &mut |item| items.push(item))?;
    Ok(items)
}

fn ask_each(
    access: &Access,
    request: &Request,
    leader: bool,
    each: &mut dyn FnMut(Value),
) -> anyhow::Result<()> {
    let client = client(access)?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(async {
        if leader { client.ask_leader(request, each).await } else { client.ask(request, each).await }
    })
}

fn cluster(command: ClusterCommand) -> anyhow::Result<()> {
    match command {
        ClusterCommand::Add { id, address, admin, power, network, datacenter, force, access } => {
            for place in [&address, &admin] {
                routes::host_and_port(place)?;
                if place.ends_with(']') || !place.contains(':') {
                    anyhow::bail!("`{place}` has no port: write HOST:PORT");
                }
            }
            let new = NewMember { id, address, admin, datacenter, power, network, force };
            ask_each(&access, &Request::ClusterAdd(new), true, &mut |item| print::joining(&item, access.json))
        }
        ClusterCommand::Remove { id, force, access } => {
            let answer = ask(&access, &Request::ClusterRemove { id, force }, true)?;
            print::left(&answer, access.json);
            Ok(())
        }
        ClusterCommand::Transfer { to, access } => {
            let answer = ask(&access, &Request::ClusterTransfer { to }, true)?;
            print::leader(&answer, access.json);
            Ok(())
        }
    }
}

fn node_command(command: NodeCommand) -> anyhow::Result<()> {
    let (id, access, request) = match command {
        NodeCommand::Drain { id, force, access } => (id, access, Request::NodeDrain { force }),
        NodeCommand::Resume { id, access } => (id, access, Request::NodeResume),
    };
    let client = client(&access)?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(client.ask_member(id, &request, &mut |item| print::drained(&item, access.json)))
}

fn store_dump(dir: &Path, key_file: &Path, json: bool) -> anyhow::Result<()> {
    let keys = at_rest_keys::keyring(key_file)?;
    let disk = holdfast_storage::disk::os::OsDisk::open_to_read(dir)?;
    let mut out = std::io::BufWriter::new(std::io::stdout().lock());
    let mut written = Ok(());
    holdfast_storage::log::dump::dump(&disk, &keys, &mut |line| {
        if written.is_ok() {
            written = print::record(&mut out, &line, json);
        }
    })?;
    match written.and_then(|()| out.flush()) {
        // Whoever reads has read enough.
        Err(e) if e.kind() == std::io::ErrorKind::BrokenPipe => Ok(()),
        written => Ok(written?),
    }
}

fn store_check(dir: &Path, key_file: &Path, json: bool) -> anyhow::Result<()> {
    let keys = at_rest_keys::keyring(key_file)?;
    let disk = holdfast_storage::disk::os::OsDisk::open_to_read(dir)?;
    let mut survey = holdfast_storage::log::survey(&disk, &keys);
    if let Err(OpenError::Lost(damage)) = &mut survey {
        affected_messages::name(damage, &disk, &keys, &Queue::default());
    }
    let survey = survey?;
    if json {
        let (bodies, octets) = survey.bodies;
        println!(
            "{}",
            serde_json::json!({
                "segments": survey.segments, "records": survey.records, "entries": survey.entries,
                "bodies": bodies, "body_bytes": octets, "torn_tail": survey.torn_tail,
                "ambiguous_tail": survey.ambiguous_tail, "lost_bodies": survey.lost_bodies,
            })
        );
    } else {
        println!(
            "{}: {} segments, {} records, {} entries above the floor, {} bodies of {} bytes{}",
            if survey.lost_bodies == 0 && !survey.ambiguous_tail { "sound" } else { "damaged" },
            survey.segments,
            survey.records,
            survey.entries,
            survey.bodies.0,
            survey.bodies.1,
            if survey.torn_tail { "; the tail is torn, as after a kill: harmless" } else { "" }
        );
    }
    if survey.ambiguous_tail {
        anyhow::bail!(
            "{}: what was written last is damaged; the node cuts it off and takes no part in elections before it has caught up",
            dir.display()
        );
    }
    if survey.lost_bodies > 0 {
        anyhow::bail!(
            "{}: {} bodies are not what was written; the node fetches those that it needs when it starts",
            dir.display(),
            survey.lost_bodies
        );
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_command_line_is_consistent() {
        use clap::CommandFactory;
        Cli::command().debug_assert();
    }
}
