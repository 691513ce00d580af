//! `holdfast drill`. Exit status: 0 promises kept, 1 broken or refused, 3 not all checked.
#![expect(clippy::disallowed_methods, reason = "reports are files on the operator's machine")]

use std::ffi::OsString;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use clap::{Args, Subcommand};
use holdfast_base::config::Size;
use holdfast_control::admin::calls;
use holdfast_control::admin::client::{AdminClient, Target};
use holdfast_control::admin::drill::DrillAction;
use holdfast_control::operations::drill::search::MESSAGE_BYTES_MAX;
use holdfast_core::text::Table;
use holdfast_node::drill::helpers;
use holdfast_tools::drill::catalog::{self, Cause, Drill, Scenario};
use holdfast_tools::drill::run::Plan;
use holdfast_tools::drill::session::Addresses;
use holdfast_tools::drill::summary::Summary;
use holdfast_tools::drill::timeline::Printer;
use holdfast_tools::drill::traffic::Load;
use holdfast_tools::drill::verdict::Verdict;
use holdfast_tools::drill::{fleet, own, page, timer};
use serde::Serialize;
use serde_json::{Value, json};

use super::access::{Access, client};
use super::fleet_directory::{self, FleetDirectory, VARIABLE};
use super::parse::{socket_text, span_ms};

/// Time for the cluster to record a verdict.
const RECORD_TIMEOUT: Duration = Duration::from_secs(15);

#[derive(Subcommand)]
pub(super) enum DrillCommand {
    /// Rehearse a failure on the live cluster, and write a report
    #[command(subcommand)]
    Drill(Box<Action>),
}

#[derive(Subcommand)]
pub(super) enum Action {
    /// List the drills
    List {
        /// Print JSON
        #[arg(long)]
        json: bool,
    },
    #[command(flatten)]
    BuiltIn(BuiltIn),
    /// Print a systemd service and timer that run a drill regularly
    Schedule(Schedule),
    /// Begin a drill of your own, and receive its mail until Ctrl-C or `drill clean`
    Sink {
        /// A new directory for the drill's record
        dir: PathBuf,
        #[command(flatten)]
        addresses: AddressOptions,
        #[command(flatten)]
        access: Access,
    },
    /// Send numbered mail through all nodes to a running `drill sink`
    Send {
        /// The sink's directory
        dir: PathBuf,
        /// Time to send, up to 12h; Ctrl-C ends it earlier
        #[arg(long = "for", value_name = "TIME", default_value = "1m", value_parser = long_time)]
        duration: Duration,
        #[command(flatten)]
        load: LoadOptions,
        /// Print JSON
        #[arg(long)]
        json: bool,
    },
    /// Judge a drill of your own while its sink still runs, and write the report
    Judge {
        /// The sink's directory
        dir: PathBuf,
        #[command(flatten)]
        report: ReportOptions,
    },
    /// End any running drill, and remove the routes and mail of all drills
    Clean(Access),
    /// Stand in for a node that a drill has crashed
    #[command(hide = true)]
    StayDown { limit_ms: u64, arguments: Vec<OsString> },
    /// Stop and continue a node that a drill freezes
    #[command(hide = true)]
    FreezeParent { limit_ms: u64, node: i32 },
}

#[derive(Subcommand)]
pub(super) enum BuiltIn {
    /// Make the leader hand over to another node
    Handover(Options),
    /// Crash the leader
    LeaderCrash(Options),
    /// Crash a node, by default a follower, and keep it down
    NodeDown(NodeOptions),
    /// Stop a node, by default the leader, with SIGSTOP, and continue it
    Freeze(NodeOptions),
    /// Cut the leader off from its peers, but not from clients and destinations
    IsolateLeader(Options),
    /// Restart all nodes, one by one
    RollingRestart(Options),
    /// Ask you to cut a power feed and to restore it
    PowerFeed(FeedOptions),
    /// Ask you to cut a network and to restore it
    NetworkFeed(FeedOptions),
    /// Take the drill's own destination server down
    CustomerOutage(Options),
    /// Make a follower's disk appear full
    FullDisk(Options),
    /// Make each sync on the leader's disk take a second
    SlowDisk(Options),
    /// Let the leader call its peers, but no peer call the leader
    #[command(visible_alias = catalog::ONE_WAY)]
    OneWayLink(Options),
    /// Crash all nodes of a fleet's datacenter, and have another take over; needs HOLDFAST_FLEET
    DatacenterLoss(DatacenterOptions),
    /// Crash all other datacenters, and have this one run without remote copies; needs HOLDFAST_FLEET
    RunAlone {
        /// Agree that the whole fleet defers new mail until --alone-after has passed
        #[arg(long)]
        allow_outage: bool,
        #[command(flatten)]
        at: DatacenterOptions,
    },
}

#[derive(Args)]
#[command(mut_arg("config", fleet_directory::default_to_first_cluster))]
pub(super) struct DatacenterOptions {
    /// The name of its cluster in the fleet
    name: String,
    #[command(flatten)]
    options: Options,
}

#[derive(Args)]
pub(super) struct NodeOptions {
    /// The node's id
    #[arg(long, value_name = "ID")]
    node: Option<u64>,
    #[command(flatten)]
    options: Options,
}

#[derive(Args)]
pub(super) struct FeedOptions {
    /// The label in the nodes' placement
    name: String,
    #[command(flatten)]
    options: Options,
}

#[derive(Args)]
pub(super) struct Options {
    /// Length of the fault, or the pause after a handover or restart; up to 30m [default: see
    /// `drill list`]
    #[arg(long = "for", value_name = "TIME", value_parser = fault_time)]
    duration: Option<Duration>,
    #[command(flatten)]
    load: LoadOptions,
    #[command(flatten)]
    addresses: AddressOptions,
    #[command(flatten)]
    report: ReportOptions,
}

#[derive(Args)]
pub(super) struct LoadOptions {
    /// Test messages a second, over all nodes
    #[arg(long, default_value_t = 30, value_parser = clap::value_parser!(u32).range(1..=1000))]
    rate: u32,
    /// Size of a test message, up to 128KiB
    #[arg(long, default_value = "4KiB", value_parser = message_size)]
    size: usize,
}

#[derive(Args)]
pub(super) struct AddressOptions {
    /// IP, PORT or IP:PORT at which the nodes reach this command [default: this machine's address
    /// towards the leader, and a free port]
    #[arg(long, value_name = "ADDRESS", value_parser = sink_address)]
    sink: Option<SocketAddr>,
    /// A node's SMTP address, in a fleet's drill as NAME/ID=HOST:PORT; may be repeated [default: its first public listener]
    #[arg(long, value_name = "ID=HOST:PORT", value_parser = smtp_address)]
    smtp: Vec<((Option<String>, u64), String)>,
}

#[derive(Args)]
pub(super) struct ReportOptions {
    /// Longest wait for you, for a node to come back, or for delivery
    #[arg(long, value_name = "TIME", default_value = "15m", value_parser = long_time)]
    timeout: Duration,
    /// Directory for the report, which is written as HTML and as JSON
    #[arg(long, value_name = "DIR", default_value = ".")]
    out: PathBuf,
    #[command(flatten)]
    access: Access,
}

#[derive(Args)]
pub(super) struct Schedule {
    /// The drill
    #[arg(default_value = "handover")]
    drill: String,
    /// The times, as systemd's OnCalendar takes them
    #[arg(long, value_name = "CALENDAR", default_value = "Tue 10:00")]
    on: String,
    /// The system user that runs the drill and can read the operator's identity
    #[arg(long, default_value = "root")]
    user: String,
    #[command(flatten)]
    access: Access,
    /// Options of the drill
    #[arg(last = true)]
    options: Vec<String>,
}

fn time_up_to(text: &str, longest: &str) -> anyhow::Result<Duration> {
    let ms = span_ms(text)?;
    ensure!((1..=span_ms(longest)?).contains(&ms), "must be above 0 and at most {longest}");
    Ok(Duration::from_millis(ms))
}

fn fault_time(text: &str) -> anyhow::Result<Duration> {
    time_up_to(text, "30m")
}

fn long_time(text: &str) -> anyhow::Result<Duration> {
    time_up_to(text, "12h")
}

fn message_size(text: &str) -> anyhow::Result<usize> {
    let size = Size::parse(text).map(|size| size.0 as usize);
    size.filter(|size| (200..=MESSAGE_BYTES_MAX).contains(size)).context("must be from 200B to 128KiB")
}

fn sink_address(text: &str) -> anyhow::Result<SocketAddr> {
    let port = text.parse().map(|port: u16| (Ipv4Addr::UNSPECIFIED, port).into()).ok();
    let ip = text.parse().map(|ip: IpAddr| (ip, 0).into()).ok();
    text.parse().ok().or(port).or(ip).context("must be IP, PORT or IP:PORT")
}

fn smtp_address(text: &str) -> anyhow::Result<((Option<String>, u64), String)> {
    let parts = text.split_once('=').and_then(|(node, address)| {
        let (name, id) = node.split_once('/').map_or((None, node), |(name, id)| (Some(name.into()), id));
        Some(((name, id.parse().ok()?), socket_text(address).ok()?))
    });
    parts.context("must be ID=HOST:PORT")
}

impl From<LoadOptions> for Load {
    fn from(options: LoadOptions) -> Load {
        Load { rate: options.rate, message_bytes: options.size }
    }
}

impl From<AddressOptions> for Addresses {
    fn from(options: AddressOptions) -> Addresses {
        Addresses {
            sink: options.sink.unwrap_or((Ipv4Addr::UNSPECIFIED, 0).into()),
            smtp: options.smtp.into_iter().collect(),
        }
    }
}

impl BuiltIn {
    fn plan(self) -> (Plan, ReportOptions) {
        let (drill, node, label, options): (&Drill, _, _, _) = match self {
            BuiltIn::Handover(options) => (&catalog::HANDOVER, None, None, options),
            BuiltIn::LeaderCrash(options) => (&catalog::LEADER_CRASH, None, None, options),
            BuiltIn::NodeDown(at) => (&catalog::NODE_DOWN, at.node, None, at.options),
            BuiltIn::Freeze(at) => (&catalog::FREEZE, at.node, None, at.options),
            BuiltIn::IsolateLeader(options) => (&catalog::ISOLATE_LEADER, None, None, options),
            BuiltIn::RollingRestart(options) => (&catalog::ROLLING_RESTART, None, None, options),
            BuiltIn::PowerFeed(feed) => (&catalog::POWER_FEED, None, Some(feed.name), feed.options),
            BuiltIn::NetworkFeed(feed) => (&catalog::NETWORK_FEED, None, Some(feed.name), feed.options),
            BuiltIn::CustomerOutage(options) => (&catalog::CUSTOMER_OUTAGE, None, None, options),
            BuiltIn::FullDisk(options) => (&catalog::FULL_DISK, None, None, options),
            BuiltIn::SlowDisk(options) => (&catalog::SLOW_DISK, None, None, options),
            BuiltIn::OneWayLink(options) => (&catalog::ONE_WAY_LINK, None, None, options),
            BuiltIn::RunAlone { at, .. } => (&catalog::RUN_ALONE, None, Some(at.name), at.options),
            BuiltIn::DatacenterLoss(at) => (&catalog::DATACENTER_LOSS, None, Some(at.name), at.options),
        };
        let plan = Plan {
            scenario: Scenario { drill, node, label: label.unwrap_or_default() },
            addresses: options.addresses.into(),
            load: options.load.into(),
            duration: options.duration.unwrap_or(Duration::from_secs(drill.seconds)),
            timeout: options.report.timeout,
        };
        (plan, options.report)
    }
}

pub(super) fn run(DrillCommand::Drill(action): DrillCommand) -> anyhow::Result<ExitCode> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    tokio::task::LocalSet::new().block_on(&runtime, Box::pin(act(*action)))
}

async fn act(action: Action) -> anyhow::Result<ExitCode> {
    match action {
        Action::BuiltIn(BuiltIn::RunAlone { allow_outage: false, .. }) => bail!(
            "drill refused: the whole fleet would defer new mail until its --alone-after has passed, and then keep \
             it in one datacenter only; to agree, add --allow-outage"
        ),
        Action::BuiltIn(drill) => {
            let (plan, report) = drill.plan();
            let client = client(&report.access)?;
            check_writable(&report.out)?;
            if matches!(plan.scenario.drill.cause, Cause::Datacenter | Cause::OtherDatacenters) {
                return Box::pin(lose_datacenter(client, &plan, &report)).await;
            }
            let summary =
                Box::pin(holdfast_tools::drill::run::run(client, &plan, printer(report.access.json))).await?;
            return conclude(&summary, &report, &[&report.access]).await;
        }
        Action::Judge { dir, report } => {
            let client = client(&report.access)?;
            check_writable(&report.out)?;
            let summary = own::judge(client, &dir, report.timeout, printer(report.access.json)).await?;
            return conclude(&summary, &report, &[&report.access]).await;
        }
        Action::Sink { dir, addresses, access } => {
            let received = own::sink(client(&access)?, &dir, &addresses.into(), printer(access.json)).await?;
            show(access.json, &json!({ "received": received }), &format!("{received} received"));
        }
        Action::Send { dir, duration, load, json } => {
            let (sent, accepted) = own::send(&dir, load.into(), duration, printer(json)).await?;
            show(
                json,
                &json!({ "sent": sent, "accepted": accepted }),
                &format!("{accepted} of {sent} accepted"),
            );
            ensure!(accepted > 0, "no node accepted a message: see `holdfast status`");
        }
        Action::Clean(access) => {
            let done = own::clean(client(&access)?).await?;
            let drill = if done.drills == 0 { "no drill was running" } else { "the drill is ended" };
            show(access.json, &done.json, &format!("{drill}; test messages removed: {}", done.removed));
        }
        Action::List { json } => list(json),
        Action::Schedule(options) => schedule(options)?,
        Action::StayDown { limit_ms, arguments } => {
            helpers::stay_down(Duration::from_millis(limit_ms), arguments).await?
        }
        Action::FreezeParent { limit_ms, node } => {
            helpers::freeze_parent(Duration::from_millis(limit_ms), node).await?
        }
    }
    Ok(ExitCode::SUCCESS)
}

async fn lose_datacenter(
    given: AdminClient,
    plan: &Plan,
    report: &ReportOptions,
) -> anyhow::Result<ExitCode> {
    let directory = FleetDirectory::from_env(&report.access)?.with_context(|| {
        format!("drill refused: it needs all clusters; set {VARIABLE} to a directory with one subdirectory for each")
    })?;
    let clients = |name: &str| client(directory.get(name)?);
    let summary = Box::pin(fleet::run(given, &clients, plan, printer(report.access.json))).await?;
    let clusters = summary.datacenters.iter().filter_map(|datacenter| directory.get(&datacenter.name).ok());
    conclude(&summary, report, &Vec::from_iter(clusters)).await
}

/// With `--json`, the timeline and the prompts go to standard error.
fn printer(json: bool) -> Printer {
    if json { |line| eprintln!("{line}") } else { |line| println!("{line}") }
}

fn show(json: bool, value: &Value, text: &str) {
    if json { println!("{value}") } else { println!("{text}") }
}

/// Fails before a drill whose report could not be written.
fn check_writable(dir: &Path) -> anyhow::Result<()> {
    let probe = dir.join(format!(".holdfast-drill-{}", std::process::id()));
    let written = std::fs::create_dir_all(dir).and_then(|()| std::fs::write(&probe, "probe"));
    written
        .and(std::fs::remove_file(&probe))
        .with_context(|| format!("no report can be written to {} (see --out)", dir.display()))
}

/// Publishes the verdict, and records it in `clusters`. The exit status is that of the verdict.
async fn conclude(
    summary: &Summary,
    options: &ReportOptions,
    clusters: &[&Access],
) -> anyhow::Result<ExitCode> {
    let status = publish(summary, options);
    let call = calls::drill_step("", DrillAction::Record(summary.record()));
    for access in clusters {
        let record = async { client(access)?.call(Target::Leader, &call).await };
        let recorded =
            tokio::time::timeout(RECORD_TIMEOUT, record).await.ok().context("the cluster does not answer");
        if let Err(why) = recorded.flatten() {
            eprintln!("warning: the panel may not list this drill: {why:#}");
        }
    }
    status
}

/// The JSON of a drill's report.
#[derive(Serialize)]
struct Published<'a> {
    #[serde(flatten)]
    summary: &'a Summary,
    /// The path of the HTML page.
    report: String,
}

/// Prints the verdict and writes the reports. Returns the exit status.
fn publish(summary: &Summary, options: &ReportOptions) -> anyhow::Result<ExitCode> {
    let html =
        options.out.join(format!("drill-{}-{}.html", summary.drill, summary.started.replace(['-', ':'], "")));
    let value = serde_json::to_value(Published { summary, report: html.display().to_string() })?;
    show(options.access.json, &value, &format!("\n{}", summary.text()));
    for (path, text) in [(&html, page::render(summary)), (&html.with_extension("json"), format!("{value}\n"))]
    {
        let draft = path.with_extension("part");
        let written = std::fs::write(&draft, text).and_then(|()| std::fs::rename(&draft, path));
        written.with_context(|| format!("writing {}", path.display()))?;
    }
    printer(options.access.json)(&format!("Report: {} (and .json)", html.display()));
    Ok(ExitCode::from(match summary.verdict {
        Verdict::Kept => 0,
        Verdict::Broken => 1,
        Verdict::Unchecked => 3,
    }))
}

fn list(json: bool) {
    let table = Table::new(0).left("DRILL", 22).left("REHEARSES", 38).right("FOR", 4).gap(2).left("NEEDS", 0);
    if !json {
        println!("{}", table.heading());
    }
    for Drill { name, title, cause, seconds } in catalog::ALL {
        let (argument, caused_by, needs) = match cause {
            Cause::Handover | Cause::SinkOutage => ("", "command", "-"),
            Cause::Node(..) => ("", "node", "[drill] allow_faults"),
            Cause::Operator(_) => (" NAME", "operator", "you, to cut it"),
            Cause::Datacenter | Cause::OtherDatacenters => {
                (" NAME", "datacenter", "a fleet, [drill] allow_faults")
            }
        };
        let value = json!({ "drill": name, "title": title, "for_s": seconds, "caused_by": caused_by });
        show(
            json,
            &value,
            &table.row(&[&format!("{name}{argument}"), &title, &format!("{seconds}s"), &needs]),
        );
    }
}

fn schedule(Schedule { drill, on, user, access, options }: Schedule) -> anyhow::Result<()> {
    let absolute = |path: &Path| std::path::absolute(path).map(|path| path.display().to_string());
    let drill = if drill == catalog::ONE_WAY { catalog::ONE_WAY_LINK.name.into() } else { drill };
    let mut variables = Vec::new();
    match catalog::ALL.iter().find(|known| known.name == drill).map(|known| known.cause) {
        None => bail!("`{drill}` is no drill: see `holdfast drill list`"),
        Some(Cause::Operator(_) | Cause::OtherDatacenters) => {
            bail!("{drill} needs an operator, so a timer cannot run it")
        }
        Some(Cause::Datacenter) => {
            let directory = FleetDirectory::from_env(&access)?;
            let directory =
                directory.with_context(|| format!("{drill} needs all clusters: set {VARIABLE}"))?;
            variables.push(format!("{VARIABLE}={}", absolute(&directory.path)?));
        }
        Some(_) => {}
    }
    let mut command = vec![absolute(&std::env::current_exe()?)?, "drill".into(), drill.clone()];
    command.extend(["--config".into(), absolute(&access.config)?]);
    if let Some(identity) = &access.identity {
        command.extend(["--identity".into(), absolute(identity)?]);
    }
    command.extend(options);
    // Exits with a usage error now, rather than on the day of the drill.
    DrillCommand::augment_subcommands(clap::Command::new("holdfast")).get_matches_from(&command);
    let units = timer::units(&drill, &on, &user, &variables, &command)?;
    let timer::Units { name, service, timer } = &units;
    let text = format!(
        "# /etc/systemd/system/{name}.service\n{service}\n# /etc/systemd/system/{name}.timer\n{timer}\n\
         # Then: systemctl enable --now {name}.timer"
    );
    show(access.json, &json!(units), &text);
    Ok(())
}
