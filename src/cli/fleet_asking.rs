//! Finds the cluster that a `fleet` command asks, and reaches its leader.

use std::sync::mpsc;
use std::time::Duration;

use anyhow::Context;
use holdfast_base::clock;
use holdfast_base::config::Config;
use holdfast_control::admin::calls::{Call, Item};
use holdfast_control::admin::client::{NoNodeAnswered, RequestFailed, Target, reason_of};
use holdfast_control::admin::fleet::ShowFleet;
use holdfast_control::admin::reason::Reason;
use holdfast_control::operations::datacenters::status::{ClusterLine, FleetStatus};
use holdfast_control::operations::error::OperationError;
use serde::de::DeserializeOwned;

use super::access::Access;
use super::fleet_directory::FleetDirectory;

const RETRY_PAUSE: Duration = Duration::from_millis(250);

/// Time for a cluster to find its next leader.
const ELECTION_TIMEOUT: Duration = Duration::from_secs(15);

/// Time for a cluster that another takes for silent to answer the operator.
const SECOND_OPINION_TIMEOUT: Duration = Duration::from_secs(4);

/// Makes a call at a cluster's leader, and again at the next one after an election.
pub(super) fn ask<A: DeserializeOwned>(at: &Access, call: impl Into<Call<A>>) -> anyhow::Result<Item<A>> {
    let call = call.into();
    let mut deadline = None;
    loop {
        let error = match at.call(&call) {
            Ok(item) => return Ok(item),
            Err(error) => error,
        };
        if reason_of(&error).lacks("fleet") {
            return Err(OperationError::LevelTooLow("fleets").into());
        }
        let is_deposed = error.downcast_ref::<RequestFailed>().is_some_and(|failed| failed.0.not_leader);
        if !is_deposed || clock::now() >= *deadline.get_or_insert_with(|| clock::after(ELECTION_TIMEOUT)) {
            return Err(error);
        }
        std::thread::sleep(RETRY_PAUSE);
    }
}

/// Does `work` for all `items` at once, and returns each with its result.
pub(super) fn in_parallel<I: Sync, T: Send>(items: &[I], work: impl Fn(&I) -> T + Sync) -> Vec<(&I, T)> {
    std::thread::scope(|scope| {
        let threads = Vec::from_iter(items.iter().map(|item| scope.spawn(|| work(item))));
        let results =
            threads.into_iter().map(|it| it.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)));
        items.iter().zip(results).collect()
    })
}

pub(super) fn cluster_id(access: &Access) -> anyhow::Result<String> {
    Ok(Config::load(&access.config)?.cluster.id)
}

/// Returns the access to `name`: from the directory, or else `given`, whose nodes then check the name.
pub(super) fn cluster_named(given: &Access, name: &str) -> anyhow::Result<Access> {
    let listed = FleetDirectory::from_env(given)?.and_then(|mut directory| directory.clusters.remove(name));
    Ok(listed
        .filter(|listed| cluster_id(listed).ok() != cluster_id(given).ok())
        .unwrap_or_else(|| given.clone()))
}

/// Returns the cluster of `given` and its view of the fleet. Takes another from the directory if
/// that one has no leader, is in no fleet, or is `except`.
pub(super) fn any_cluster(
    given: &Access,
    except: Option<&str>,
) -> anyhow::Result<(Access, Item<FleetStatus>)> {
    let listed = FleetDirectory::from_env(given)?.map(|directory| directory.clusters).unwrap_or_default();
    let given_id = cluster_id(given)?;
    let (same, others): (Vec<_>, Vec<_>) =
        listed.into_iter().partition(|(_, access)| cluster_id(access).is_ok_and(|id| id == given_id));
    let given_name = same.into_iter().next().map_or(given_id, |(name, _)| name);
    let mut clusters = Vec::from_iter([(given_name, given.clone())].into_iter().chain(others));
    if clusters.len() > 1 {
        clusters.retain(|(name, _)| Some(&**name) != except);
    }
    let mut first = None;
    let mut passed_over = Vec::new();
    for (name, access) in clusters {
        let answer = ask(&access, ShowFleet {});
        let why = match &answer {
            Ok(status) if except.is_some() && status.is_removed() => "was removed",
            Ok(status) if status.cluster(&status.asked).is_some_and(|own| own.leader.is_some()) => {
                passed_over.iter().for_each(|why| eprintln!("holdfast: {why}; asking {name}"));
                return Ok((access, answer?));
            }
            Ok(_) => "has no leader",
            Err(error) if reason_of(error) == Reason::NoFleet => "is in no fleet",
            Err(error) if error.is::<NoNodeAnswered>() => "does not answer",
            // A refused identity must not be replaced by another one.
            Err(_) if first.is_none() => return Ok((access, answer?)),
            Err(_) => "refuses the request",
        };
        passed_over.push(format!("{name} {why}"));
        first = first.or(Some(
            match except {
                Some(except) if except != name => answer
                    .with_context(|| format!("a cluster other than {except} must do this, but {name} {why}")),
                _ => answer,
            }
            .map(|status| (access, status)),
        ));
    }
    first.context("no cluster is left to ask")?
}

/// Asks the clusters `names` themselves. Returns those that work, as members of the fleet of `status`.
pub(super) fn answering(
    given: &Access,
    status: &FleetStatus,
    names: &[String],
) -> anyhow::Result<Vec<String>> {
    let listed = FleetDirectory::from_env(given)?.map(|directory| directory.clusters).unwrap_or_default();
    let (tell, told) = mpsc::channel();
    let deadline = clock::after(SECOND_OPINION_TIMEOUT);
    for (_, access) in listed.into_iter().filter(|(name, _)| names.contains(name)) {
        let tell = tell.clone();
        // Nobody waits for the thread of a cluster that stays silent.
        std::thread::spawn(move || drop(tell.send(access.call_at(Target::Any, ShowFleet {}))));
    }
    drop(tell);
    let views =
        std::iter::from_fn(|| told.recv_timeout(deadline.saturating_duration_since(clock::now())).ok());
    let works = |it: &Item<FleetStatus>| {
        it.fleet == status.fleet && it.cluster(&it.asked).is_some_and(ClusterLine::is_working)
    };
    let mut found = Vec::from_iter(views.flatten().filter(works).map(|it| it.typed.asked));
    found.sort();
    Ok(found)
}
