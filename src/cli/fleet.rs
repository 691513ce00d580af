//! `holdfast fleet`: founds a fleet, and adds, drains, takes over and removes its clusters.

use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use clap::Subcommand;
use holdfast_base::clock;
use holdfast_base::config::fleet::parse_name;
use holdfast_control::admin::calls::Item;
use holdfast_control::admin::fleet::{
    FoundFleet, InviteCluster, JoinFleet, ListConflicts, ResolveConflict, SetTimers, ShowAvailability,
    ShowCandidacy, ShowFleet,
};
use holdfast_control::operations::datacenters::states::Timer;
use holdfast_control::operations::datacenters::status::{FleetStatus, KeeperLine};
use holdfast_core::queue::fleet::Cell;
use holdfast_core::text::thousands;
use holdfast_fleet::settings::settings_lease::SettingsReport;
use serde_json::json;

use super::access::Access;
use super::fleet_asking::{answering, any_cluster, ask, cluster_id, cluster_named};
use super::fleet_directory::{FleetAccess, FleetDirectory, VARIABLE};
use super::fleet_force;
use super::fleet_groups::{self, Choice};
use super::fleet_text as text;
use super::knot_config::{self, KnotOptions};
use super::parse::span_ms;

/// Pause between two looks at a cluster that is being added.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// Time for which a new cluster must keep up with flowing mail, which never lets the counts agree.
const KEEPS_UP_FOR: Duration = Duration::from_secs(3);
/// Lag within which a keeper keeps up.
const LAG_MS_MAX: u64 = 2000;
/// Time without a new copy after which `fleet add` stops waiting.
const STALL_TIMEOUT: Duration = Duration::from_secs(120);
/// The same while a working cluster takes its first copy of the settings, and reports no obstacle.
const SETTINGS_TIMEOUT: Duration = Duration::from_secs(1800);
const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);

#[derive(Subcommand)]
pub(super) enum FleetCommand {
    /// Make the running cluster of --config the primary of a new fleet. It works as before until
    /// another cluster is added
    Init {
        /// The cluster's name in the fleet, and that of its directory in HOLDFAST_FLEET
        #[arg(value_parser = parse_name)]
        name: String,
        #[command(flatten)]
        access: Access,
    },
    /// Add an empty, running cluster, and wait until it has the settings and the copies. It takes no
    /// mail until `fleet open`
    Add {
        /// The new cluster's name, which is that of its directory in HOLDFAST_FLEET
        #[arg(value_parser = parse_name)]
        name: String,
        /// The cell whose copies it keeps, from 1 to 16. A cell has one cluster in each datacenter
        #[arg(long, value_name = "NUMBER", default_value_t)]
        cell: Cell,
        /// Add it although its configuration files differ from the fleet's
        #[arg(long)]
        force: bool,
        /// Only check that it can be added
        #[arg(long)]
        dry_run: bool,
        #[command(flatten)]
        access: FleetAccess,
    },
    /// Let a new or drained cluster take mail, or all of a datacenter or cell
    Open {
        #[command(flatten)]
        choice: Choice,
        /// Open a new cluster although some customers' servers refuse it, or its scanners are down
        #[arg(long)]
        force: bool,
        #[command(flatten)]
        access: FleetAccess,
    },
    /// Show each cluster's state, mail and copies
    Status {
        /// Exit with 1 if a cluster is unreachable, runs without remote copies or is behind, or there is
        /// another problem
        #[arg(long)]
        check: bool,
        #[command(flatten)]
        access: FleetAccess,
    },
    /// Show the share of time in which a listed address took mail, and each gap
    Availability {
        /// The span, which ends now; the record keeps 400 days
        #[arg(long, value_name = "DURATION", default_value = "30d", value_parser = parse_since)]
        since: u64,
        #[command(flatten)]
        access: FleetAccess,
    },
    /// Print the configuration of this datacenter's Knot server for [fleet.dns]. It holds the TSIG secret
    KnotConfig(KnotOptions),
    /// Change the fleet's timers; without an option, show them
    Set {
        /// Time for which a cluster that reaches no other refuses mail, before it takes mail without
        /// copies; 1m in a new fleet
        #[arg(long, value_name = "DURATION|never", value_parser = parse_timer)]
        alone_after: Option<Timer>,
        /// Time after which an unreachable cluster of three is taken over without an operator; at least
        /// 15s, and 2m in a new fleet
        #[arg(long, value_name = "DURATION|never", value_parser = parse_timer)]
        take_over_after: Option<Timer>,
        #[command(flatten)]
        access: FleetAccess,
    },
    /// Have another cluster deliver the mail of an unreachable one, and wait until it has adopted it
    TakeOver {
        /// The unreachable cluster's name
        #[arg(required_unless_present = "datacenter")]
        name: Option<String>,
        /// Take over all clusters of this datacenter, each within its cell
        #[arg(long, value_name = "NAME", conflicts_with = "name")]
        datacenter: Option<String>,
        /// Do without the witness, and make the cluster of --config the successor. Mail may be delivered
        /// twice if the other clusters still run
        #[arg(long)]
        force: bool,
        /// Do not ask before a takeover without a witness
        #[arg(long)]
        yes: bool,
        /// Only say who would adopt how much mail
        #[arg(long)]
        dry_run: bool,
        #[command(flatten)]
        access: FleetAccess,
    },
    /// Have the last datacenter take over the panel, the quarantine and the mail of all others
    RunAlone {
        /// The name of the datacenter that is left, or of one of its clusters
        name: String,
        /// Do not ask
        #[arg(long)]
        yes: bool,
        /// Only say what it risks
        #[arg(long)]
        dry_run: bool,
        #[command(flatten)]
        access: FleetAccess,
    },
    /// Show the settings that both sides of a divided fleet have changed, and choose their values
    Conflicts {
        /// Set the other value of these conflicts
        #[arg(long, value_name = "ID", num_args = 1..)]
        apply: Vec<String>,
        /// Keep the present value of these conflicts
        #[arg(long, value_name = "ID", num_args = 1..)]
        dismiss: Vec<String>,
        #[command(flatten)]
        access: FleetAccess,
    },
    /// Make a cluster refuse mail, and hand its waiting mail to another without a duplicate. It still
    /// keeps copies. A whole cell refuses mail too, and delivers or keeps what it has
    Drain {
        #[command(flatten)]
        choice: Choice,
        /// Only check that it can be drained
        #[arg(long)]
        dry_run: bool,
        #[command(flatten)]
        access: FleetAccess,
    },
    /// Forget a cluster that was drained or taken over, all of such a datacenter, or a cell that is
    /// drained and empty. They can return only with empty disks
    Remove {
        #[command(flatten)]
        choice: Choice,
        /// Remove an unreachable cell whose disks are all gone, and give up its mail
        #[arg(long, requires = "cell", conflicts_with_all = ["name", "datacenter"])]
        force: bool,
        /// Do not ask at a terminal
        #[arg(long)]
        yes: bool,
        /// Only check that it can be removed
        #[arg(long)]
        dry_run: bool,
        #[command(flatten)]
        access: FleetAccess,
    },
}

fn parse_timer(text: &str) -> Result<Timer, &'static str> {
    match text {
        "never" => Ok(Timer::Never),
        _ => span_ms(text).map(Timer::Ms).map_err(|_| "write a duration such as 30s or 2m, or `never`"),
    }
}

fn parse_since(text: &str) -> Result<u64, &'static str> {
    span_ms(text).ok().filter(|ms| *ms > 0).ok_or("write a duration such as 90m, 24h or 30d")
}

pub(super) fn run(command: FleetCommand) -> anyhow::Result<ExitCode> {
    match command {
        FleetCommand::Init { name, access } => init(name, &access)?,
        FleetCommand::Add { name, cell, force, dry_run, access } => {
            add((&name, cell), dry_run, force, &access)?
        }
        FleetCommand::RunAlone { name, yes, dry_run, access } => {
            fleet_force::run_alone(&name, yes, dry_run, &access)?
        }
        FleetCommand::Conflicts { apply, dismiss, access } => {
            let (at, _) = any_cluster(&access, None)?;
            let mut open = ask(&at, ListConflicts {})?;
            for (id, apply) in
                apply.into_iter().map(|id| (id, true)).chain(dismiss.into_iter().map(|id| (id, false)))
            {
                open = ask(&at, ResolveConflict { id: id.clone(), apply })?;
                eprintln!("{id} is {}", if apply { "applied" } else { "dismissed" });
            }
            access.show(&open, text::print_conflicts);
        }
        FleetCommand::Open { choice, force, access } => fleet_groups::open(&choice, force, &access)?,
        FleetCommand::Status { check, access } => {
            let (_, mut status) = any_cluster(&access, None)?;
            let living = answering(&access, &status, &status.unheard_by_minority())?;
            if !living.is_empty() {
                status.typed.note_answering(&living);
                status.json = json!(status.typed);
            }
            access.show(&status, text::print_status);
            return Ok(ExitCode::from(u8::from(check && !status.is_good())));
        }
        FleetCommand::Availability { since, access } => {
            let (at, _) = any_cluster(&access, None)?;
            access.show(
                &ask(&at, ShowAvailability { span_s: since.div_ceil(1000) })?,
                text::print_availability,
            );
        }
        FleetCommand::KnotConfig(options) => knot_config::print(&options)?,
        FleetCommand::Set { alone_after, take_over_after, access } => {
            let (at, status) = any_cluster(&access, None)?;
            if (alone_after, take_over_after) == (None, None) {
                let timers = Item { typed: status.timers, json: json!(status.timers) };
                access.show(&timers, |timers| text::print_timers(timers, &status));
                return Ok(ExitCode::SUCCESS);
            }
            let set = ask(&at, SetTimers { alone_after, take_over_after })?;
            access.show(&set, |set| text::print_timers(&set.timers, &status));
            text::note_unaware(&set.unaware);
        }
        FleetCommand::TakeOver { name, datacenter, force, yes, dry_run, access } => {
            fleet_groups::take_over(&Choice { name, datacenter, cell: None }, force, yes, dry_run, &access)?
        }
        FleetCommand::Drain { choice, dry_run, access } => fleet_groups::drain(&choice, dry_run, &access)?,
        FleetCommand::Remove { choice, force, yes, dry_run, access } => {
            fleet_groups::remove(&choice, force, yes, dry_run, &access)?
        }
    }
    Ok(ExitCode::SUCCESS)
}

fn init(name: String, access: &Access) -> anyhow::Result<()> {
    let listed = cluster_id(&cluster_named(access, &name)?)?;
    let own = cluster_id(access)?;
    ensure!(listed == own, "--config names cluster {own}, but {name} in {VARIABLE} is cluster {listed}");
    let place = ask(access, FoundFleet { name })?;
    access.show(&place, |place| println!("{}", text::founded(place)));
    Ok(())
}

fn add((name, cell): (&str, Cell), dry_run: bool, force: bool, given: &Access) -> anyhow::Result<()> {
    let directory = FleetDirectory::from_env(given)?.with_context(|| {
        format!("set {VARIABLE} to a directory in which `{name}` holds the new cluster's files from `holdfast init`")
    })?;
    let candidate_access = directory.get(name)?;
    let (_, status) = any_cluster(given, Some(name))?;
    let primary = status.clusters.iter().find(|line| line.primary);
    let primary = primary.context("the fleet has no primary now; see `holdfast fleet status`")?;
    ensure!(primary.is_working(), "{}. A cluster is added only while all others answer", primary.absence());
    let primary = cluster_named(given, &primary.name)?;
    let candidate = ask(candidate_access, ShowCandidacy {}).context(name.to_string())?.typed;
    let place = ask(
        &primary,
        InviteCluster { name: name.into(), cell, candidate: Box::new(candidate), force, dry_run },
    )?;
    if dry_run {
        let verb = if place.unchanged { "is already" } else { "can be added as" };
        given.show(&place, |place| println!("{name} {verb} cluster {}; nothing was changed", place.number));
        return Ok(());
    }
    if let Some(invitation) = place.invitation.clone() {
        ask(candidate_access, JoinFleet { name: name.into(), invitation })?;
    }
    let (status, needed) = wait_for_copies(&primary, name)?;
    let line = status.cluster(name).context("the cluster was removed meanwhile")?;
    given.show(&Item { typed: line, json: json!(line) }, |line| {
        println!("{}", text::added(line, needed, &status))
    });
    Ok(())
}

/// Waits until `name` has the settings and the others' mail. Returns the number of their messages.
fn wait_for_copies(primary: &Access, name: &str) -> anyhow::Result<(FleetStatus, u64)> {
    let mut most = 0;
    let mut deadline = clock::after(STALL_TIMEOUT);
    let mut lagged_at = clock::now();
    let mut next_report = clock::after(PROGRESS_INTERVAL);
    let settings_deadline = clock::after(SETTINGS_TIMEOUT);
    loop {
        // A change of leader fails one look.
        let status = ask(primary, ShowFleet {}).map(|item| item.typed).unwrap_or_default();
        let line = status.cluster(name).cloned().unwrap_or_default();
        let homes = || status.others(name).filter(|it| it.state != "lost");
        let needed = homes().flat_map(|it| [it.waiting, it.quarantined]).flatten().sum();
        let copies = line.copies.unwrap_or(0);
        let keeps_up =
            |keeper: &KeeperLine| keeper.name == name && keeper.behind_ms.is_some_and(|ms| ms <= LAG_MS_MAX);
        let is_current = line.is_working()
            && line.has_settings()
            && status.unshared == 0
            && homes().all(|other| other.keepers.iter().any(keeps_up));
        if !is_current {
            lagged_at = clock::now();
        } else if copies >= needed || clock::now() >= lagged_at + KEEPS_UP_FOR {
            return Ok((status, needed));
        }
        let is_copying = line.is_working() && line.why_behind.as_deref() == Some(SettingsReport::COPYING);
        if is_copying && clock::now() < settings_deadline {
            deadline = clock::after(STALL_TIMEOUT);
        }
        if copies > most {
            most = copies;
            deadline = clock::after(STALL_TIMEOUT);
        } else if clock::now() >= deadline {
            let problems = String::from_iter(status.problems.iter().map(|problem| format!("\n  {problem}")));
            bail!("{name} has joined, but does not catch up; fix the cause, then run this again{problems}");
        }
        if clock::now() >= next_report {
            let rest = if is_copying { "; it still copies the settings" } else { "" };
            eprintln!("{name} is catching up: {} of {} copies{rest}", thousands(copies), thousands(needed));
            next_report = clock::after(PROGRESS_INTERVAL);
        }
        std::thread::sleep(POLL_INTERVAL);
    }
}
