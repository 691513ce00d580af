//! The `fleet` commands that can cost mail or settings: each says what it risks, and asks.

use std::io::IsTerminal;

use anyhow::{Context, ensure};
use holdfast_control::admin::calls::Item;
use holdfast_control::admin::fleet::{RemoveCluster, ShowFleet, TakeOver};
use holdfast_control::operations::datacenters::status::{ClusterLine, FleetStatus};
use holdfast_core::queue::fleet::Cell;
use holdfast_core::text::{counted, exact_duration, measured_duration};

use super::access::Access;
use super::fleet_asking::{answering, any_cluster, ask, cluster_named, in_parallel};
use super::fleet_directory::{FleetDirectory, VARIABLE};
use super::fleet_text as text;
use super::print::confirm;

const UNCHANGED: &str = "nothing was changed; --yes skips the question";

/// Warns of, and returns, each cluster that the one of `status` does not hear, and that answers the operator.
fn warn_of_living(given: &Access, status: &FleetStatus) -> anyhow::Result<Vec<String>> {
    let own = &status.asked;
    let unheard = Vec::from_iter(status.others(own).filter(|it| !it.is_working()).map(|it| it.name.clone()));
    let living = answering(given, status, &unheard)?;
    for name in &living {
        eprintln!(
            "WARNING: {name} is running and answers you; {own} is only cut off from it. Repair the link instead."
        );
    }
    Ok(living)
}

/// Says what a forced takeover of `name` risks, and asks unless it `is_agreed`.
pub(super) fn agree_to_takeover(
    at: &Access,
    status: &FleetStatus,
    name: &str,
    is_agreed: bool,
) -> anyhow::Result<()> {
    let plan = ask(at, TakeOver { name: name.into(), force: true, dry_run: true })?;
    eprintln!("{}", text::risk_of_force(&plan, status));
    warn_of_living(at, status)?;
    ensure!(is_agreed || confirm(&format!("Take {name} over?"), false), UNCHANGED);
    Ok(())
}

/// In a fleet of two no witness stops the takeover of a running `name`. So this warns, and asks at a
/// terminal unless it `is_agreed`.
pub(super) fn agree_without_witness(
    given: &Access,
    status: &FleetStatus,
    name: &str,
    is_agreed: bool,
) -> anyhow::Result<()> {
    if status.others(name).count() == 1 && !warn_of_living(given, status)?.is_empty() {
        eprintln!("The waiting mail of {name} may be delivered twice.");
        let is_agreed = is_agreed || !std::io::stdin().is_terminal();
        ensure!(is_agreed || confirm(&format!("Take {name} over?"), false), UNCHANGED);
    }
    Ok(())
}

/// Says what the removal of `name` risks, and asks at a terminal unless it `is_agreed`.
pub(super) fn agree_to_removal(
    at: &Access,
    status: &FleetStatus,
    name: &str,
    is_agreed: bool,
) -> anyhow::Result<()> {
    let plan = ask(at, RemoveCluster { name: name.into(), force: false, dry_run: true })?;
    let own = &status.asked;
    if plan.unchanged {
        return Ok(());
    }
    if text::is_lost(status, name) {
        eprintln!("Mail and settings that {name} took while {own} did not hear it may be only on its disks.");
        eprintln!("The fleet gets them only if it is started before its removal.");
        warn_of_living(at, status)?;
    }
    if plan.leaves_one && !status.has_cells() && status.timers.alone_after_ms.is_none() {
        eprintln!(
            "WARNING: {own} will refuse all mail until a cluster is added, because --alone-after is `never`."
        );
    }
    let is_agreed = is_agreed || !std::io::stdin().is_terminal();
    ensure!(is_agreed || confirm(&format!("Remove {name} for good?"), false), UNCHANGED);
    Ok(())
}

/// Checks that the `first` clusters of `cell` can be removed, says what `force` gives up, and asks unless it `is_agreed`.
pub(super) fn agree_to_removal_of_cell(
    at: &Access,
    status: &FleetStatus,
    (cell, first): (Cell, &[String]),
    force: bool,
    is_agreed: bool,
) -> anyhow::Result<()> {
    let is_open = status.in_cell(cell).any(|it| matches!(&*it.state, "open" | "draining"));
    ensure!(!is_open, "cell {cell} takes mail; first run `holdfast fleet drain --cell {cell}`");
    for name in first {
        ask(at, RemoveCluster { name: name.clone(), force, dry_run: true })?;
    }
    if force {
        let names = Vec::from_iter(status.in_cell(cell).map(|it| it.name.clone()));
        let living = answering(at, status, &names)?.join(" and ");
        ensure!(living.is_empty(), "{living} answers you, so cell {cell} is only cut off; repair the link");
        eprintln!(
            "All waiting and quarantined mail of cell {cell} is LOST, unless you export it from its disks."
        );
    }
    let is_agreed = is_agreed || !force && !std::io::stdin().is_terminal();
    ensure!(is_agreed || confirm(&format!("Remove cell {cell} for good?"), false), UNCHANGED);
    Ok(())
}

/// Has the clusters of the datacenter `name`, or of that of the cluster `name`, take over all others by force.
pub(super) fn run_alone(name: &str, yes: bool, dry_run: bool, given: &Access) -> anyhow::Result<()> {
    let mut view = ask(&cluster_named(given, name)?, ShowFleet {});
    if view.is_err() && FleetDirectory::from_env(given)?.is_some_and(|it| !it.clusters.contains_key(name)) {
        view = any_cluster(given, None).map(|it| it.1);
    }
    let view = view?;
    let datacenter = view.cluster(name).map_or(name, |it| &it.datacenter);
    let is_left =
        |it: &&ClusterLine| it.name == name || !datacenter.is_empty() && it.datacenter == datacenter;
    let mut left = Vec::from_iter(view.clusters.iter().filter(is_left).filter(|it| it.state != "invited"));
    left.sort_by_key(|it| it.cell);
    ensure!(
        !left.is_empty(),
        "the fleet has no cluster `{}`; see `holdfast fleet status`",
        name.escape_debug()
    );
    let mut takeovers = Vec::new();
    for ClusterLine { name: own, cell, .. } in &left {
        if !cell.is_first() && !view.cluster(own).is_some_and(ClusterLine::is_working) {
            eprintln!("WARNING: {own} does not answer either, so the mail of cell {cell} has to wait.");
            continue;
        }
        let at = cluster_named(given, own)?;
        let status = ask(&at, ShowFleet {})?;
        ensure!(
            status.asked == *own,
            "this is {}; name a configuration file of {own} with --config, or set {VARIABLE}",
            status.asked
        );
        if let Some(other) = status.others(own).find(|it| it.is_working()) {
            anyhow::bail!(
                "{own} heard {} {} ago, so it may not be the last datacenter; see `holdfast fleet status`",
                other.name,
                measured_duration(other.heard_ms.unwrap_or(0))
            );
        }
        takeovers.extend(status.others(own).map(|it| (at.clone(), it.name.clone())));
    }
    let name = &left[0].name;
    let mut count = 0;
    let at = &cluster_named(given, name)?;
    let others = Vec::from_iter(takeovers.iter().map(|it| it.1.clone()));
    let status = ask(at, ShowFleet {})?;
    ensure!(!others.is_empty(), "{name} is the only cluster of its fleet");
    for (at, other) in &takeovers {
        count += ask(at, TakeOver { name: other.clone(), force: true, dry_run: true })?.adopted.unwrap_or(0);
    }
    let all = others.join(" and ");
    let any = others.join(" or ");
    let held = counted(count, "message");
    eprintln!(
        "{name} would take over the panel, the quarantine and {held} of {all}. The risks:\n\
         * If {any} still runs, that mail may be delivered twice.\n\
         * Mail and changes of settings that never reached {name} are missing until the others return.\n  \
         So a key that was revoked there may still work, and unknown recipients get 451.\n\
         * New mail has no copy in another datacenter."
    );
    let living = warn_of_living(at, &status)?;
    if dry_run {
        let json = serde_json::json!({ "name": name, "dry_run": true, "others": others, "adopted": count, "still_answering": living });
        given.show(&Item { typed: (), json }, |()| println!("nothing was changed"));
        return Ok(());
    }
    ensure!(yes || confirm(&format!("Run {name} alone?"), false), UNCHANGED);
    let take_over = |(at, other): &(Access, String)| {
        ask(at, TakeOver { name: other.clone(), force: true, dry_run: false })
    };
    for ((_, other), done) in in_parallel(&takeovers, take_over) {
        done.context(other.clone())?;
    }
    let status = ask(at, ShowFleet {})?;
    let own = status.cluster(name).filter(|own| own.primary);
    let own = own.with_context(|| {
        format!("{name} has the mail, but not the panel yet; see `holdfast fleet status`")
    })?;
    let new_mail = match status.timers.alone_after_ms {
        _ if own.state != "open" => format!("It takes new mail after: holdfast fleet open {name} --force"),
        _ if own.alone => "It takes new mail.".into(),
        Some(ms) => format!("It takes new mail within {}.", exact_duration(ms)),
        None => "It takes new mail after: holdfast fleet set --alone-after 1m".into(),
    };
    given.show(&status, |_| {
        println!("{name} runs alone, with the panel, the quarantine and the mail of {all}.\n{new_mail}")
    });
    Ok(())
}
