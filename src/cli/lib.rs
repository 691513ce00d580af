//! The command line. Exit status: 0 done, 1 failed, 2 usage, 3 outcome unknown, 5 node removed.
//!
//! The doc comments of commands and arguments become `--help` and `docs/reference/commands.md`.
//!
//! | file | content |
//! | --- | --- |
//! | `status`, `routes`, `mailboxes`, `members`, `forks`, `upgrade`, `panel` | commands for a running cluster |
//! | `quarantine`, `filter`, `learn` | quarantined mail; the filter's rules; its model |
//! | `queue`, `queue_list`, `queue_change`, `selection`, `shape`, `top`, `top_screen` | the queue, and its live view |
//! | `shared_config`, `config_file`, `config_plan` | `export`, `diff` and `apply` |
//! | `drill`, `trace`, `audit`, `operators`, `pki` | drills, proof, operators and certificates |
//! | `fleet`, `fleet_asking`, `fleet_force`, `fleet_text` | several datacenters |
//! | `backup` | `backup` and `restore` |
//! | `bench` | load tests |
//! | `init`, `new_node`, `bundle`, `store`, `tlsa` | commands that work on local files |
//! | `export`, `copies`, `recover`, `rescue_text` | rescue from a surviving data directory |
//! | `access`, `fleet_directory`, `fleet_reach` | the connection to the admin port, of one cluster or of each in a fleet |
//! | `help`, `habits` | the groups in the help; answers to Postfix's commands |
//! | `parse`, `print` | argument values and output |

/// Replaces the standard macro, which panics when a reader such as `head` closes the pipe.
macro_rules! println {
    ($($arguments:tt)*) => { $crate::print::line(format_args!($($arguments)*)) };
}

mod access;
mod audit;
mod backup;
mod bench;
mod bundle;
mod config_file;
mod config_plan;
mod copies;
mod customer;
mod directory;
mod dkim;
mod drill;
mod evidence;
mod export;
mod filter;
mod fleet;
mod fleet_asking;
mod fleet_directory;
mod fleet_force;
mod fleet_groups;
mod fleet_reach;
mod fleet_text;
mod forks;
mod habits;
mod help;
pub(crate) mod init;
mod knot_config;
mod learn;
mod log_filter;
mod logs;
mod logs_export;
mod logs_rewrap;
mod logs_stores;
mod mailboxes;
mod members;
mod new_node;
mod operators;
mod panel;
mod parse;
mod pki;
mod pki_status;
mod print;
mod quarantine;
mod queue;
mod queue_change;
mod queue_list;
mod recover;
mod rescue_text;
mod reseller;
mod route_options;
mod route_state;
mod routes;
mod selection;
mod sending;
mod shape;
mod shared_config;
mod status;
mod store;
mod tlsa;
mod top;
mod top_screen;
mod trace;
mod upgrade;

use std::io::Read;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::Context;
use clap::{CommandFactory, FromArgMatches, Parser, Subcommand};
use holdfast_base::config::Config;
use holdfast_control::admin::client::RequestFailed;
use holdfast_events::maillog::diagnostics::{self, Diagnostics};
use holdfast_node as node;
use holdfast_node::version::{set_commit, version};
use holdfast_relay::receive::policy::users;
use holdfast_tools::{demo, doctor};
use rustix::process::{DumpableBehavior, set_dumpable_behavior};

use self::access::{Access, INSTALLED_NODE_FILE, installed_node_file};

/// A replicated mail relay: it accepts a message once two nodes have it, and erases it after
/// delivery
#[derive(Parser)]
#[command(name = "holdfast", version = version(), arg_required_else_help = true)]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Watch three nodes on this machine relay mail while the leader is killed
    Demo(demo::Options),
    /// Write configuration files and certificates for a new cluster
    Init(init::Options),
    /// Write dns.zone and firewall.nft for the machines in the playbook's inventory, and print the changes
    Inventory(init::derived::Options),
    /// Install a bundle's configuration file and certificates on this machine
    Install(bundle::Options),
    /// Run a node in the foreground
    Run {
        /// The configuration file
        #[arg(long, env = "HOLDFAST_CONFIG")]
        config: PathBuf,
    },
    /// Check that a node would start, and print its effective settings
    Check {
        /// The configuration file; on a node, /etc/holdfast/node.toml by default
        #[arg(long, env = "HOLDFAST_CONFIG", hide_default_value = true)]
        #[arg(default_value = installed_node_file(), required = installed_node_file().is_none())]
        config: PathBuf,
    },
    /// Check a node's machine, its files and its peers.
    ///
    /// Exit with 1 if something fails
    Doctor {
        /// The configuration file
        #[arg(long, env = "HOLDFAST_CONFIG", default_value = INSTALLED_NODE_FILE)]
        config: PathBuf,
        /// Print JSON
        #[arg(long)]
        json: bool,
    },
    /// Show the cluster, its leader, its nodes and the queue
    Status {
        /// Exit with 1 if mail is not being accepted, a node is unhealthy, the view is stale, there is
        /// a problem or a certificate has expired; otherwise with 2 if a certificate will soon expire
        #[arg(long)]
        check: bool,
        #[command(flatten)]
        access: Access,
    },
    /// Show rates, nodes and the largest domains, live
    Top(top::Options),
    /// Manage the routes, which decide where a domain's mail goes
    #[command(subcommand)]
    Route(routes::RouteCommand),
    /// Manage a domain's recipient list, so that unknown addresses are refused
    #[command(subcommand)]
    Mailbox(mailboxes::MailboxCommand),
    /// List, hold, retry, return and remove queued messages.
    ///
    /// These commands do the work of mailq, qshape and postsuper.
    #[command(subcommand)]
    Queue(queue::QueueCommand),
    #[command(flatten)]
    Config(shared_config::ConfigCommand),
    #[command(flatten)]
    Backup(backup::BackupCommand),
    /// Change the members or the leader, or recover from a lost majority
    #[command(subcommand)]
    Cluster(members::ClusterCommand),
    /// Prepare a new node, or take a node out of service and back
    #[command(subcommand)]
    Node(members::NodeCommand),
    /// Join datacenters into a fleet, and take over when one is lost
    #[command(subcommand)]
    Fleet(fleet::FleetCommand),
    /// Plan a rolling upgrade, keep the way back open, and finish it
    #[command(subcommand)]
    Upgrade(upgrade::UpgradeCommand),
    /// Manage the DKIM keys that sign your applications' mail, and Holdfast's own
    #[command(subcommand)]
    Dkim(dkim::DkimCommand),
    /// Suspend, resume and move customers, and print their usage and single sign-on
    #[command(subcommand)]
    Customer(customer::CustomerCommand),
    /// Create and list resellers
    #[command(subcommand)]
    Reseller(reseller::ResellerCommand),
    /// List and run the directories that feed customers' recipient lists
    #[command(subcommand)]
    Directory(directory::DirectoryCommand),
    /// Run a log archive; verify, export and destroy its files
    #[command(subcommand)]
    Logs(logs::LogsCommand),
    /// Write signed answers to an auditor's questions
    Evidence(evidence::Options),
    /// Approve networks, resume senders and set limits for customers' outgoing mail
    #[command(subcommand)]
    Sending(sending::SendingCommand),
    /// List, release and delete the mail that the filter has quarantined
    #[command(subcommand)]
    Quarantine(quarantine::QuarantineCommand),
    /// Teach the filter's model, try its rules on a corpus, or fit new scores
    #[command(subcommand)]
    Filter(filter::FilterCommand),
    /// Invite staff to the control panel
    #[command(subcommand)]
    Panel(panel::PanelCommand),
    /// Hash a password for a listener's `users` file.
    ///
    /// Reads the password from standard input, and prints the line for that file.
    Password {
        /// The user's name
        name: String,
    },
    /// Issue, renew and revoke certificates, and replace their authority
    #[command(subcommand)]
    Pki(pki::PkiCommand),
    #[command(flatten)]
    Drill(drill::DrillCommand),
    /// Measure how fast an SMTP server, Holdfast or another, takes and relays mail
    #[command(subcommand)]
    Bench(bench::BenchCommand),
    #[command(flatten)]
    Trace(trace::TraceCommand),
    #[command(flatten)]
    Audit(audit::AuditCommand),
    /// Print DNS records for a node's SMTP certificates
    #[command(subcommand)]
    Tls(TlsCommand),
    /// Inspect a data directory or export its mail, without changing it
    #[command(subcommand)]
    Store(store::StoreCommand),
    /// Print the version
    Version,
    /// Print the script that completes these commands in a shell
    Completions {
        /// The shell
        shell: clap_complete::Shell,
    },
    /// Write a manual page for each command
    Man {
        /// An existing directory
        dir: PathBuf,
    },
    /// A customer's server for the demonstration
    #[command(hide = true)]
    DemoCustomer(demo::customer::Options),
}

#[derive(Subcommand)]
enum TlsCommand {
    /// Print the TLSA records (3 1 1) of a node's SMTP certificates. Exit with 1 if the published
    /// records do not match them or cannot be looked up
    Tlsa {
        /// Also print the record of this certificate, ahead of a rollover
        #[arg(long)]
        next: Option<PathBuf>,
        /// The configuration file; on a node, /etc/holdfast/node.toml by default
        #[arg(long, env = "HOLDFAST_CONFIG", hide_default_value = true)]
        #[arg(default_value = installed_node_file(), required = installed_node_file().is_none())]
        config: PathBuf,
    },
}

/// Runs the command line.
pub fn main(commit: &'static str) -> ExitCode {
    set_commit(commit);
    let filter = log_filter::from_env();
    tracing_subscriber::fmt().with_env_filter(filter).with_writer(|| Diagnostics).with_target(false).init();
    forbid_core_dumps();
    let arguments = Vec::from_iter(std::env::args_os().skip(1).map(|it| it.to_string_lossy().into_owned()));
    if let Some(answer) = habits::answer(&arguments) {
        eprintln!("holdfast: {answer}");
        return ExitCode::from(2);
    }
    let cli = Cli::from_arg_matches(&help::arrange(Cli::command()).get_matches());
    match dispatch(cli.unwrap_or_else(|error| error.exit()).command) {
        Ok(code) => code,
        Err(e) => {
            diagnostics::line(&format!("holdfast: {e:#}"));
            if e.is::<node::RemovedNode>() {
                return ExitCode::from(node::RemovedNode::EXIT_STATUS);
            }
            let unknown = e.downcast_ref::<RequestFailed>().is_some_and(|refused| refused.0.unknown);
            ExitCode::from(if unknown { 3 } else { 1 })
        }
    }
}

/// Keeps mail and keys in memory out of crash reports, unless `HOLDFAST_DUMPABLE` is 1.
///
/// The kernel ignores a core limit of 0 when it pipes the dump to a program such as apport.
fn forbid_core_dumps() {
    if std::env::var_os("HOLDFAST_DUMPABLE").is_none_or(|value| value != "1")
        && let Err(why) = set_dumpable_behavior(DumpableBehavior::NotDumpable)
    {
        tracing::warn!("a crash may leave this process's memory in a core dump: {why}");
    }
}

/// Prints the settings in effect, and fails if the node would not start with them.
fn check(file: &Path) -> anyhow::Result<ExitCode> {
    let config = Config::load_strict(file)?;
    let report = doctor::examine_start(file, &config)?;
    if report.obstacles.is_empty() {
        println!("{}", config.shown().trim_end());
    }
    report.warnings.iter().for_each(|warning| eprintln!("holdfast: warning: {warning}"));
    report.obstacles.iter().for_each(|why| eprintln!("holdfast: the node would not start: {why}"));
    Ok(ExitCode::from(u8::from(!report.obstacles.is_empty())))
}

fn dispatch(command: Command) -> anyhow::Result<ExitCode> {
    match command {
        Command::Run { config } => node::run(&config)?,
        Command::Check { config } => return check(&config),
        Command::Version => println!("holdfast {}", version()),
        Command::Init(options) => init::run(&options)?,
        Command::Inventory(options) => init::derived::run(&options)?,
        Command::Install(options) => bundle::install(&options)?,
        Command::Doctor { config, json } => {
            let findings = doctor::examine(&config)?;
            doctor::lines(&findings, json).iter().for_each(|line| println!("{line}"));
            return Ok(ExitCode::from(u8::from(findings.iter().any(doctor::Finding::is_failure))));
        }
        Command::Completions { shell } => {
            let mut script = Vec::new();
            clap_complete::generate(shell, &mut Cli::command(), "holdfast", &mut script);
            println!("{}", String::from_utf8_lossy(&script).trim_end());
        }
        Command::Man { dir } => {
            clap_mangen::generate_to(Cli::command(), &dir).with_context(|| dir.display().to_string())?
        }
        Command::Top(options) => top::run(&options)?,
        Command::Config(command) => return shared_config::run(command),
        Command::Backup(command) => backup::run(&command)?,
        Command::Upgrade(command) => return upgrade::run(command),
        Command::Demo(options) => return demo::run(&options),
        Command::DemoCustomer(options) => demo::customer::run(&options)?,
        Command::Store(command) => store::run(command)?,
        Command::Tls(TlsCommand::Tlsa { config, next }) => {
            let config = Config::load(&config)?;
            let config = config.with_installed_certificates().unwrap_or_else(|e| {
                eprintln!("holdfast: ignoring any key from `pki renew --new-keys`: {e:#}");
                config
            });
            let is_good = tlsa::run(&config, next.as_deref())?;
            return Ok(ExitCode::from(u8::from(!is_good)));
        }
        Command::Status { check, access } => return status::run(check, &access),
        Command::Route(command) => return routes::run(command),
        Command::Mailbox(command) => mailboxes::run(command)?,
        Command::Password { name } => {
            let password = std::io::read_to_string(std::io::stdin().lock().take(4096))?;
            println!("{}", users::line(&name, password.trim_end_matches(['\r', '\n']))?);
        }
        Command::Queue(command) => queue::run(command)?,
        Command::Cluster(command) => members::run_cluster(command)?,
        Command::Node(command) => members::run_node(command)?,
        Command::Fleet(command) => return fleet::run(command),
        Command::Dkim(command) => dkim::run(command)?,
        Command::Customer(command) => customer::run(command)?,
        Command::Reseller(command) => reseller::run(command)?,
        Command::Directory(command) => directory::run(command)?,
        Command::Logs(command) => logs::run(command)?,
        Command::Evidence(options) => evidence::run(options)?,
        Command::Sending(command) => sending::run(command)?,
        Command::Quarantine(command) => quarantine::run(command)?,
        Command::Filter(command) => filter::run(command)?,
        Command::Panel(command) => panel::run(command)?,
        Command::Pki(command) => return pki::run(command),
        Command::Drill(command) => return drill::run(command),
        Command::Bench(command) => return bench::run(command),
        Command::Trace(command) => return trace::run(command),
        Command::Audit(command) => return audit::run(command),
    }
    Ok(ExitCode::SUCCESS)
}

/// Runs `holdfast init` with `arguments`, for the simulation.
///
/// # Errors
/// As the command.
#[cfg(feature = "sim")]
pub fn run_init(arguments: &[String]) -> anyhow::Result<()> {
    use clap::{Args, FromArgMatches};
    let command = init::Options::augment_args(clap::Command::default().no_binary_name(true));
    init::run(&init::Options::from_arg_matches(&command.try_get_matches_from(arguments)?)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_command_line_is_consistent() {
        help::arrange(Cli::command()).debug_assert();
    }
}
