//! The `fleet` commands that can cost mail or settings: each says what it risks, and asks.

use std::io::IsTerminal;

use anyhow::{Context, ensure};
use holdfast_control::admin::calls;
use holdfast_control::admin::calls::Item;
use holdfast_control::operations::datacenters::status::FleetStatus;
use holdfast_core::text::{counted, exact_duration};

use super::access::Access;
use super::fleet_asking::{answering, ask, cluster_named};
use super::fleet_directory::VARIABLE;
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
            "WARNING: {name} is running and answers you; {own} is only cut off from it. Mend the link instead."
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
    let plan = ask(at, &calls::fleet_take_over(name.into(), true, true))?;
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
    let (plan, own) = (ask(at, &calls::fleet_remove(name.into(), true))?, &status.asked);
    if plan.unchanged {
        return Ok(());
    }
    if text::is_lost(status, name) {
        eprintln!("Mail and settings that {name} took while {own} did not hear it may be only on its disks.");
        eprintln!("The fleet gets them only if it is started before its removal.");
        warn_of_living(at, status)?;
    }
    if plan.leaves_one && status.timers.alone_after_ms.is_none() {
        eprintln!(
            "WARNING: {own} will refuse all mail until a cluster is added, because --alone-after is `never`."
        );
    }
    let is_agreed = is_agreed || !std::io::stdin().is_terminal();
    ensure!(is_agreed || confirm(&format!("Remove {name} for good?"), false), UNCHANGED);
    Ok(())
}

/// Has `name` take over all other clusters by force.
pub(super) fn run_alone(name: &str, yes: bool, dry_run: bool, given: &Access) -> anyhow::Result<()> {
    let at = &cluster_named(given, name)?;
    let status = ask(at, &calls::fleet_status())?;
    ensure!(
        status.cluster(name).is_some(),
        "the fleet has no cluster `{}`; see `holdfast fleet status`",
        name.escape_debug()
    );
    ensure!(
        status.asked == name,
        "this is {}; name a node file of {name} with --config, or set {VARIABLE}",
        status.asked
    );
    if let Some(other) = status.others(name).find(|it| it.is_working()) {
        anyhow::bail!(
            "{name} hears {}, so it is not the last datacenter; see `holdfast fleet status`",
            other.name
        );
    }
    let (others, mut count) = (Vec::from_iter(status.others(name).map(|it| it.name.clone())), 0);
    ensure!(!others.is_empty(), "{name} is the only cluster of its fleet");
    for other in &others {
        count += ask(at, &calls::fleet_take_over(other.clone(), true, true))?.adopted.unwrap_or(0);
    }
    let (all, any, held) = (others.join(" and "), others.join(" or "), counted(count, "message"));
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
    std::thread::scope(|scope| {
        let take_over = |other: &String| {
            ask(at, &calls::fleet_take_over(other.clone(), true, false)).context(other.clone())
        };
        let threads =
            Vec::from_iter(others.iter().map(|other| scope.spawn(move || take_over(other).map(drop))));
        threads
            .into_iter()
            .try_for_each(|it| it.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)))
    })?;
    let status = ask(at, &calls::fleet_status())?;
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
