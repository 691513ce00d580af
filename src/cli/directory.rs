//! Commands for customers' directories.

use std::time::Duration;

use anyhow::{Context, ensure};
use clap::Subcommand;
use holdfast_control::admin::customer::{ListDirectories, ListedDirectory, SyncDirectory};
use holdfast_control::customers::directories::manage::SyncTerms;
use holdfast_control::directory::process;
use holdfast_tenancy::directory::result::ListOutcome;
use holdfast_tenancy::directory::runs::DirectoryState;

use super::access::Access;

const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// Removed addresses that the text names for each domain.
const NAMED_MAX: usize = 10;

#[derive(Subcommand)]
pub(super) enum DirectoryCommand {
    /// List directories, and what their last runs did
    List {
        /// Only this customer's, with the result for each domain: its id, or one of its proven domains
        customer: Option<String>,
        #[command(flatten)]
        access: Access,
    },
    /// Run the directory that feeds a domain, and wait for its end. Exit with 1 if it fails or needs attention
    Sync {
        /// The domain
        domain: String,
        /// Only show what would change
        #[arg(long)]
        dry_run: bool,
        /// Carry out the removals that the last run has shown, although they are many
        #[arg(long)]
        force: bool,
        #[command(flatten)]
        access: Access,
    },
    /// The child process that reads a directory for a node
    #[command(hide = true)]
    Read,
}

pub(super) fn run(command: DirectoryCommand) -> anyhow::Result<()> {
    match command {
        DirectoryCommand::Read => process::serve(),
        DirectoryCommand::List { customer, access } => {
            access.show(&access.call(ListDirectories { customer })?, |all| {
                if all.is_empty() { println!("There is no directory.") } else { all.iter().for_each(print) }
            });
            Ok(())
        }
        DirectoryCommand::Sync { domain, dry_run, force, access } => sync(
            holdfast_tenancy::import::address::domain(&domain)?,
            SyncTerms { dry_run, force, confirms: None, wait: Some(0) },
            &access,
        ),
    }
}

fn sync(domain: String, terms: SyncTerms, access: &Access) -> anyhow::Result<()> {
    let find = || {
        let all = access.call(ListDirectories { customer: Some(domain.clone()) })?;
        all.iter()
            .find(|it| it.directory.domains.contains(&domain))
            .cloned()
            .with_context(|| format!("no directory feeds {domain}"))
    };
    let mut listed = find()?;
    access.call(SyncDirectory {
        customer: listed.customer.clone(),
        directory: listed.directory.id.to_string(),
        terms,
    })?;
    let before = listed.directory.last_run.clone();
    listed = find()?;
    while listed.directory.last_run == before && listed.directory.state != DirectoryState::Overdue {
        std::thread::sleep(POLL_INTERVAL);
        listed = find()?;
    }
    if access.json {
        println!("{}", serde_json::json!(listed))
    } else {
        print(&listed)
    }
    ensure!(
        matches!(listed.directory.state, DirectoryState::Ok | DirectoryState::Preview),
        "the lists are not in sync"
    );
    Ok(())
}

fn print(ListedDirectory { customer, customer_name, directory }: &ListedDirectory) {
    let last = directory.last_run.as_ref().map(|run| format!(", last run {}", run.at)).unwrap_or_default();
    let running = if directory.running { ", running now" } else { "" };
    println!(
        "{customer_name}: {} ({})\n  {}{last}{running}",
        directory.name,
        directory.domains.join(", "),
        directory.state.label()
    );
    directory.last_run.iter().flat_map(|run| &run.failure).for_each(|why| println!("  {why}"));
    if directory.state == DirectoryState::NeedsAttention && directory.lists.is_empty() {
        println!("  Removals wait, or a domain has nobody. See `holdfast directory list {customer}`.");
    }
    for list in &directory.lists {
        let domain = &list.domain;
        let added = list.added_count;
        let removed = list.removed_count;
        match list.outcome {
            ListOutcome::Applied => println!("  {domain}: {added} added, {removed} removed"),
            ListOutcome::Preview => println!("  {domain}: {added} would be added, {removed} removed"),
            ListOutcome::RemovalsHeld => println!("  {domain}: {added} added, {removed} not removed"),
            ListOutcome::Empty => println!("  {domain}: nobody found, so the list stays"),
        }
        list.removed.iter().take(NAMED_MAX).for_each(|address| println!("    - {address}"));
        list.warnings.iter().for_each(|warning| println!("    {warning}"));
        list.needs_force.iter().for_each(|why| println!("    {why} That needs --force."));
    }
}
