//! The `fleet` commands that work on one cluster, or on all of a datacenter or a cell.
//!
//! Each cluster's step is an operation of its own, so a command that fails halfway can be repeated.

use std::collections::BTreeSet;

use anyhow::{Context, bail, ensure};
use clap::Args;
use holdfast_control::admin::calls::Item;
use holdfast_control::admin::client::RequestFailed;
use holdfast_control::admin::fleet::{
    CloseCluster, DrainCluster, OpenCluster, RemoveCluster, ShowFleet, TakeOver,
};
use holdfast_control::operations::datacenters::states::Changed;
use holdfast_control::operations::datacenters::status::{ClusterLine, FleetStatus};
use holdfast_core::queue::fleet::Cell;

use super::access::Access;
use super::fleet_asking::{any_cluster, ask, cluster_named, in_parallel};
use super::{fleet_force, fleet_text as text};

// The clusters that a command works on.
#[derive(Args)]
#[group(required = true, multiple = false)]
pub(super) struct Choice {
    /// The cluster's name
    pub(super) name: Option<String>,
    /// All clusters of this datacenter
    #[arg(long, value_name = "NAME")]
    pub(super) datacenter: Option<String>,
    /// All clusters of this cell
    #[arg(long, value_name = "NUMBER")]
    pub(super) cell: Option<Cell>,
}

impl Choice {
    /// Returns the names of the chosen clusters whose state is not among `skipped`. A single name is always returned.
    fn names(&self, given: &Access, skipped: &[&str]) -> anyhow::Result<Vec<String>> {
        if let Some(name) = &self.name {
            return Ok(vec![name.clone()]);
        }
        let (_, status) = any_cluster(given, None)?;
        let is_chosen = |it: &&ClusterLine| {
            Some(&it.datacenter) == self.datacenter.as_ref() || Some(it.cell) == self.cell
        };
        let chosen = Vec::from_iter(status.clusters.iter().filter(is_chosen));
        match (&self.datacenter, self.cell) {
            (Some(name), _) if chosen.is_empty() => {
                let all = BTreeSet::from_iter(status.clusters.iter().map(|it| &*it.datacenter));
                bail!(
                    "the fleet has no datacenter `{}`, but {}",
                    name.escape_debug(),
                    Vec::from_iter(all).join(", ")
                )
            }
            (_, Some(cell)) if chosen.is_empty() => {
                bail!("the fleet has no cell {cell}; see `holdfast fleet status`")
            }
            _ => {}
        }
        let mut names = Vec::new();
        for line in chosen {
            let state = current_state(given, line);
            if skipped.contains(&&*state) {
                eprintln!("note: {} is {state}, and is left out", line.name);
            } else {
                names.push(line.name.clone());
            }
        }
        Ok(names)
    }

    /// Shows each result. Fails if any cluster's step has.
    fn show(
        &self,
        given: &Access,
        results: Vec<(&String, anyhow::Result<Item<Changed>>)>,
        in_words: impl Fn(&Changed) -> String,
    ) -> anyhow::Result<()> {
        let mut failures = Vec::new();
        for (name, result) in results {
            match result {
                Ok(changed) => {
                    given.show(&changed, |changed| println!("{}", in_words(changed)));
                    text::note_unaware(&changed.unaware);
                }
                Err(error) if self.name.is_some() => return Err(error),
                Err(error) => failures.push(error.context(name.clone())),
            }
        }
        let last = failures.pop();
        failures.iter().for_each(|error| eprintln!("holdfast: {error:#}"));
        last.map_or(Ok(()), Err)
    }
}

/// Returns a cluster's state. An invited one is asked itself, because the others hear of its joining a moment later.
fn current_state(given: &Access, line: &ClusterLine) -> String {
    let own_word = || {
        let status = ask(&cluster_named(given, &line.name).ok()?, ShowFleet {}).ok()?;
        Some(status.cluster(&line.name)?.state.clone())
    };
    (line.state == "invited").then(own_word).flatten().unwrap_or_else(|| line.state.clone())
}

pub(super) fn open(choice: &Choice, force: bool, given: &Access) -> anyhow::Result<()> {
    let names = choice.names(given, &["invited", "lost"])?;
    let open = |name: &String| ask(&cluster_named(given, name)?, OpenCluster { name: name.clone(), force });
    choice.show(given, in_parallel(&names, open), text::opened)
}

pub(super) fn drain(choice: &Choice, dry_run: bool, given: &Access) -> anyhow::Result<()> {
    let skipped: &[&str] =
        if choice.cell.is_some() { &["invited", "joined", "lost"] } else { &["invited", "lost"] };
    let names = choice.names(given, skipped)?;
    let drain = |name: &String, dry_run| match choice.cell {
        Some(_) => ask(&cluster_named(given, name)?, CloseCluster { name: name.clone(), dry_run }),
        None => ask(&cluster_named(given, name)?, DrainCluster { name: name.clone(), dry_run }),
    };
    if names.len() > 1 && !dry_run {
        for (name, checked) in in_parallel(&names, |name| drain(name, true)) {
            checked.with_context(|| format!("nothing was drained, because of {name}"))?;
        }
    }
    choice.show(given, in_parallel(&names, |name| drain(name, dry_run)), text::drained)?;
    if let Some(cell) = choice.cell.filter(|_| !dry_run && !given.json) {
        println!(
            "`holdfast fleet status` shows the mail that is left. Then: holdfast fleet remove --cell {cell}"
        );
    }
    Ok(())
}

/// Returns a cluster that has the copies of `name`, and its view of the fleet.
fn keeper_of(given: &Access, name: &str) -> anyhow::Result<(Access, Item<FleetStatus>)> {
    let (at, status) = any_cluster(given, Some(name))?;
    if status.cluster(name).is_none() || status.cell_of(name) == status.cell_of(&status.asked) {
        return Ok((at, status));
    }
    let asked = status.cluster(&status.asked).map(|it| &it.datacenter);
    let keeper =
        status.others(name).filter(|it| it.is_working()).min_by_key(|it| Some(&it.datacenter) != asked);
    let keeper = keeper.with_context(|| {
        format!(
            "no other cluster of cell {} answers, and only they have the mail of {name}",
            status.cell_of(name)
        )
    })?;
    let at = cluster_named(given, &keeper.name)?;
    let status = ask(&at, ShowFleet {})?;
    Ok((at, status))
}

pub(super) fn take_over(
    choice: &Choice,
    force: bool,
    yes: bool,
    dry_run: bool,
    given: &Access,
) -> anyhow::Result<()> {
    let names = choice.names(given, &["invited"])?;
    // Questions come one at a time, and before any cluster is taken over.
    let agree = |name: &String| {
        let (at, status) = keeper_of(given, name)?;
        if force {
            fleet_force::agree_to_takeover(&at, &status, name, yes || dry_run)?;
        } else if status.cluster(name).is_some_and(|it| it.state == "silent") {
            fleet_force::agree_without_witness(given, &status, name, yes || dry_run)?;
            if !dry_run && !given.json {
                eprintln!("waiting until the leases of {name} have ended, and its mail is adopted");
            }
        }
        anyhow::Ok(at)
    };
    // A cell that is gone as a whole must not hold up the others.
    let mut keepers = Vec::new();
    let mut results = Vec::new();
    for name in &names {
        match agree(name) {
            Ok(at) => keepers.push((name, at)),
            Err(error) => results.push((name, Err(error))),
        }
    }
    let advise = |error: anyhow::Error| match error.downcast_ref::<RequestFailed>() {
        Some(failed) if failed.0.unknown => {
            error.context("the takeover may be going on; run the command again")
        }
        _ => error,
    };
    let take_over = |(name, at): &(&String, Access)| {
        ask(at, TakeOver { name: (*name).clone(), force, dry_run }).map_err(advise)
    };
    results.extend(in_parallel(&keepers, take_over).into_iter().map(|((name, _), result)| (*name, result)));
    choice.show(given, results, text::taken_over)
}

pub(super) fn remove(
    choice: &Choice,
    force: bool,
    yes: bool,
    dry_run: bool,
    given: &Access,
) -> anyhow::Result<()> {
    ensure!(choice.cell != Some(Cell::FIRST), "the first cell has the primary, and cannot be removed");
    let mut names = choice.names(given, &[])?;
    let (mut at, status) = any_cluster(given, choice.name.as_deref())?;
    if names.contains(&status.asked) && choice.name.is_none() {
        let other = status.clusters.iter().find(|it| it.is_working() && !names.contains(&it.name));
        at = cluster_named(given, &other.context("no cluster that would remain answers")?.name)?;
    }
    // A cell's other clusters can go only after its lost ones.
    let is_lost = |name: &String| status.cluster(name).is_some_and(|it| it.state == "lost");
    names.sort_by_key(|name| !is_lost(name));
    let lost = names.iter().filter(|name| is_lost(name)).count();
    let first = &names[..if choice.cell.is_some() && lost > 0 && !force { lost } else { names.len() }];
    match choice.cell {
        Some(cell) => {
            fleet_force::agree_to_removal_of_cell(&at, &status, (cell, first), force, yes || dry_run)?
        }
        None => names
            .iter()
            .try_for_each(|name| fleet_force::agree_to_removal(&at, &status, name, yes || dry_run))?,
    }
    let mut results: Vec<(_, anyhow::Result<_>)> = Vec::new();
    for name in if dry_run { first } else { &names } {
        if choice.cell.is_none() || results.iter().all(|it| it.1.is_ok()) {
            results.push((name, ask(&at, RemoveCluster { name: name.clone(), force, dry_run })));
        }
    }
    choice.show(given, results, |it| match choice.cell {
        Some(_) if !dry_run => format!("{} is no member of the fleet any more.", it.name),
        _ => text::removed(it, &status),
    })?;
    if choice.cell.is_some() && !dry_run && !given.json {
        println!(
            "Take their addresses out of the MX name and the load balancers.\n\
             Stop their nodes and wipe their disks, which still hold customers' data. Keep their log archives running."
        );
    }
    Ok(())
}
