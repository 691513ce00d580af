//! Commands for log stores and customers' retention.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use anyhow::{Context, ensure};
use clap::{Args, Subcommand};
use holdfast_control::admin::logs::LogsRequest;
use holdfast_control::customers::evidence::statements::Statements;
use holdfast_control::customers::logs::retention::{LogRetention, RetentionUpdate};
use holdfast_control::customers::logs::stores::RetentionStep;
use holdfast_control::operations::log_stores::protocol::{Changes, Task, Verification};
use holdfast_control::operations::log_stores::roster::{StoreStatus, Stores};
use holdfast_core::text::counted;
use holdfast_events::trace::statement::Time;
use holdfast_events::trace::wording::listed;
use holdfast_tenancy::retention::in_words;
use holdfast_tools::logstore;
use serde_json::json;

use super::access::Access;
use super::fleet_directory::FleetAccess;
use super::logs_export;
use super::logs_stores::{Gateway, NO_STORE};

#[derive(Subcommand)]
pub(super) enum LogsCommand {
    /// Run a log archive, which fetches a cluster's logs and keeps them
    Run {
        /// The log archive's settings
        #[arg(long, default_value = "/etc/holdfast-logs/logs.toml")]
        config: PathBuf,
    },
    /// Show the log archives. Exit with 1 unless each cluster has one, and all work
    Status {
        #[command(flatten)]
        access: FleetAccess,
    },
    /// Read all archived files back, and name what is damaged or missing
    Verify {
        #[command(flatten)]
        access: FleetAccess,
    },
    /// List what operators and customers have changed, such as the changes that a restore has lost
    Changes {
        /// From this time on: an age such as 12h, a date (UTC) or an RFC 3339 time
        #[arg(long, value_parser = super::trace::since)]
        since: Time,
        #[command(flatten)]
        access: FleetAccess,
    },
    /// Show or change a customer's retention, legal hold and leaving
    Retention(RetentionOptions),
    /// Write all of a customer's archived logs into one tar file, with a key for that customer
    Export(logs_export::Options),
    /// Encrypt all archives' keys to the present superuser_keys, and make the keys of new days post-quantum
    Rewrap(super::logs_rewrap::Options),
    /// Remove a customer that left 30 days ago, with its logs and keys in all log archives
    Destroy {
        /// The customer's id
        customer: String,
        /// Go on although it has had no export since it left
        #[arg(long)]
        without_export: bool,
        #[command(flatten)]
        access: FleetAccess,
    },
    /// Stop expecting a log archive that is gone for good. Its files stay, and no longer expire
    Forget {
        /// The log archive's name
        store: String,
        #[command(flatten)]
        access: FleetAccess,
    },
    /// Replace the statements that all evidence quotes
    Statements {
        /// A TOML file with text, author and date for each topic
        file: PathBuf,
        #[command(flatten)]
        access: FleetAccess,
    },
}

#[derive(Args)]
pub(super) struct RetentionOptions {
    /// The customer's id, or one of its proven domains. Without it, list those who chose, are held or left
    customer: Option<String>,
    /// Keep archives for 30 to 3653 days. Fewer than before count after a week
    #[arg(long, requires = "customer")]
    days: Option<u64>,
    /// Place a legal hold, under which nothing is deleted
    #[arg(long, requires = "customer", conflicts_with = "lift_hold")]
    hold: bool,
    /// Lift the legal hold
    #[arg(long, requires = "customer")]
    lift_hold: bool,
    /// Record that the customer leaves
    #[arg(long, requires = "customer", conflicts_with = "stay")]
    leave: bool,
    /// Take its leaving back
    #[arg(long, requires = "customer")]
    stay: bool,
    #[command(flatten)]
    access: FleetAccess,
}

pub(super) fn run(command: LogsCommand) -> anyhow::Result<()> {
    match command {
        LogsCommand::Run { config } => logstore::run::run(&config),
        LogsCommand::Status { access } => status(&access),
        LogsCommand::Verify { access } => verify(&access),
        LogsCommand::Changes { since, access } => changes(since, &access),
        LogsCommand::Retention(options) => retention(options),
        LogsCommand::Export(options) => logs_export::run(&options),
        LogsCommand::Rewrap(options) => super::logs_rewrap::run(&options),
        LogsCommand::Destroy { customer, without_export, access } => {
            destroy(&customer, without_export, &access)
        }
        LogsCommand::Statements { file, access } => statements(&file, &access),
        LogsCommand::Forget { store, access } => {
            access.show(&Gateway::open(&access)?.ask(LogsRequest::Forget(store.clone()))?, |()| {
                println!("{store} is no longer expected")
            });
            Ok(())
        }
    }
}

fn status(access: &Access) -> anyhow::Result<()> {
    let all = Gateway::open(access)?.ask::<Stores>(LogsRequest::Status)?;
    access.show(&all, |all| {
        for StoreStatus { store, datacenter, behind_s, problems } in &all.stores {
            let of = datacenter.as_ref().map(|name| format!(" (of {name})")).unwrap_or_default();
            let behind = behind_s.map(|s| format!(", {s} s behind")).unwrap_or_default();
            println!(
                "{}{of}: {}{behind}, {}",
                store.name,
                if problems.is_empty() { "working" } else { "FAILING" },
                counted(store.head.number, "manifest")
            );
            problems.iter().for_each(|problem| println!("  {problem}"));
        }
    });
    ensure!(!all.stores.is_empty(), NO_STORE);
    ensure!(
        all.without_store.is_empty(),
        "no log archive fetches the logs of {}",
        Some(listed(&all.without_store)).filter(|it| !it.is_empty()).unwrap_or("this cluster".into())
    );
    ensure!(all.is_good(), "logs are not being kept as promised");
    Ok(())
}

fn print_failure(access: &Access, store: &str, why: &anyhow::Error) {
    if access.json {
        println!("{}", json!({ "store": store, "error": format!("{why:#}") }))
    } else {
        println!("{store}: {why:#}")
    }
}

fn verify(access: &Access) -> anyhow::Result<()> {
    let gateway = Gateway::open(access)?;
    let mut failed = gateway.stores()?;
    failed.retain(|store| {
        let Ok(it) = gateway.run::<Verification>(store, Task::Verify).inspect_err(|why| print_failure(access, store, why)) else { return true };
        if access.json {
            println!("{}", json!({ "store": store, "manifests": it.manifests, "archives": it.archives, "faults": it.faults }));
        } else {
            println!("{store}: {} in {}, {}", counted(it.archives, "archive"), counted(it.manifests, "manifest"), counted(it.faults.len(), "fault"));
            it.faults.iter().for_each(|(file, fault)| println!("  {file} {fault}"));
        }
        !it.faults.is_empty()
    });
    ensure!(
        failed.is_empty(),
        "the archives of {} did not pass. Start a log archive that does not answer; restore a damaged file from a backup",
        listed(&failed)
    );
    Ok(())
}

fn changes(since: Time, access: &Access) -> anyhow::Result<()> {
    let gateway = Gateway::open(access)?;
    let mut all = BTreeSet::new();
    let mut gaps = Vec::new();
    for store in gateway.stores()? {
        match gateway.run::<Changes>(&store, Task::Changes(since)) {
            Ok(Changes { items, horizon, is_cut }) => {
                let last = items.last().filter(|_| is_cut);
                gaps.extend(last.map(|it| format!("{store} has more; go on with --since {}", it.time)));
                if since < horizon {
                    eprintln!("holdfast: {store} can list nothing before {horizon}");
                }
                all.extend(items);
            }
            Err(why) => gaps.push(format!("{store}: {why:#}")),
        }
    }
    for change in &all {
        if access.json {
            println!("{}", json!(change));
            continue;
        }
        let place = change.domain.as_ref().or(change.customer.as_ref()).map_or("service", String::as_str);
        let line = format!("{}  {place}  {}: {}", change.time, change.by, change.text);
        println!("{}", line.replace(char::is_control, " "));
    }
    ensure!(gaps.is_empty(), "the list is incomplete: {}", gaps.join("; "));
    if all.is_empty() && !access.json {
        println!("no changes since {since}");
    }
    Ok(())
}

fn destroy(customer: &str, without_export: bool, access: &Access) -> anyhow::Result<()> {
    let gateway = Gateway::open(access)?;
    let mut left = gateway.stores()?;
    let id = gateway.step(customer, RetentionStep::Destroy(without_export))?.typed.customer;
    left.retain(|store| {
        let result = gateway.run::<bool>(store, Task::Destroy(id.clone()));
        match &result {
            Ok(_) if access.json => println!("{}", json!({ "store": store, "destroyed": id })),
            Ok(_) => println!("{store}: the logs and the key of {id} are destroyed"),
            Err(why) => print_failure(access, store, why),
        }
        result.is_err()
    });
    ensure!(
        left.is_empty(),
        "{} may still have logs of {id}. The order stands until it is carried out; run this again to confirm",
        listed(&left)
    );
    Ok(())
}

fn retention(
    RetentionOptions { customer, days, hold, lift_hold, leave, stay, access }: RetentionOptions,
) -> anyhow::Result<()> {
    let gateway = Gateway::open(&access)?;
    let Some(customer) = customer else {
        access.show(&gateway.ask::<Vec<(String, LogRetention)>>(LogsRequest::Retentions)?, |all| {
            all.iter().for_each(|(name, it)| print_retention(&format!(" ({name})"), it));
            println!("Any other customer has 6 years.");
        });
        return Ok(());
    };
    let update = RetentionUpdate {
        days,
        legal_hold: (hold || lift_hold).then_some(hold),
        leaving: (leave || stay).then_some(leave),
    };
    let step = if update == RetentionUpdate::default() {
        RetentionStep::Show
    } else {
        RetentionStep::Update(update)
    };
    access.show(&gateway.step(&customer, step)?, |it| print_retention("", it));
    Ok(())
}

fn print_retention(name: &str, LogRetention { customer, retention: it, .. }: &LogRetention) {
    let former = it
        .former
        .map(|it| format!(", taking effect at {}; until then {}", it.until, in_words(it.days)))
        .unwrap_or_default();
    println!("{customer}{name}: kept for {}{former}", in_words(it.days));
    for (what, at) in [
        ("legal hold since", it.held_since),
        ("left", it.left_at),
        ("exported", it.exported_at),
        ("destruction ordered", it.destroyed_at),
    ] {
        at.inspect(|at| println!("  {what} {at}"));
    }
}

fn statements(file: &Path, access: &Access) -> anyhow::Result<()> {
    let mut topics: toml::Table = logstore::settings::read_toml(file)?;
    for (_, value) in topics.iter_mut().filter_map(|it| it.1.as_table_mut()).flatten() {
        *value = value.as_datetime().map_or(value.clone(), |date| date.to_string().into());
    }
    let all: Statements = topics
        .try_into()
        .with_context(|| format!("{}: each [topic] has text, author and date", file.display()))?;
    let count = all.len();
    let done = Gateway::open(access)?.ask(LogsRequest::Statements(all))?;
    access.show(&done, |()| {
        println!("the evidence now quotes {}, and no earlier one", counted(count, "statement"))
    });
    Ok(())
}
