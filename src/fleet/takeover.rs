//! A takeover from the first request to the last adoption, and a drain's hand-over.
//!
//! The heir is the next open cluster in the order of `fleet status`, and the other keeper is the
//! witness. The heir adopts mail with its holds, ages and DSNs, tries it at once, and lets none of
//! it expire within two hours. A cluster that runs and still delivers cannot be taken over. A
//! takeover needs `--force` while a keeper is unreachable.
//!
//! These rare cases deliver mail twice:
//!
//! * An heir is itself taken over while it adopts, and returns. It and the next heir may both
//!   deliver a message that neither had adopted before.
//! * A keeper that lags behind takes over by force.
//! * Two clusters that were taken over by force return together, and cannot reach the survivor, or
//!   were never stopped. They may deliver the adopted mail again.
//! * A cluster is restored from disks older than a takeover, after the adopted ids were forgotten.
//!   That happens a day after every cluster has caught up.
//! * A cluster that was removed from a fleet of two is started again, and cannot reach the
//!   survivor. It stands alone, and delivers its old mail.

use std::time::{Duration, Instant};

use holdfast_base::clock;
use holdfast_base::sync::lock;
use holdfast_cluster::Fence;
use holdfast_core::queue::fleet::{ClusterNumber, ClusterState, FleetCommand, FleetTable, Standing};
use holdfast_core::text::counted;

use super::closing::{close_if_quiet, close_own, merge};
use super::context::{CALL_TIMEOUT, FleetContext};
use super::dispatch::wait_for_keepers;
use super::grants::QUIET;
use super::leader_state::LeaderState;
use super::link::Service;
use super::peers::AWAY_AFTER;
use super::reports::{ask_leader, own_report};
use super::watermarks;
use super::wire::{Answer, Report, Request};

const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// Time for a closing. It allows for a new leader at a keeper, whose 15 s begin anew.
const CLOSE_TIMEOUT: Duration = QUIET.saturating_mul(2).saturating_add(Duration::from_secs(5));
/// Time without progress after which the wait for a keeper or for the heir ends.
const STALL_TIMEOUT: Duration = Duration::from_secs(30);
/// Time after which a granted lease shows that the home lives, and was not just under way.
const LIVES_AFTER: Duration = Duration::from_secs(2);
/// Time without a leader at the witness after which only force can help.
const WITNESS_GONE_AFTER: Duration = Duration::from_secs(20);

/// Most epochs that one takeover closes.
const EPOCHS_MAX: usize = 3;

const NOT_LEADER: &str = "this node no longer leads its cluster; run the command again";

/// The result of a takeover or a drain.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct TakeOver {
    /// The closed epoch.
    pub epoch: u32,
    /// The name of the heir.
    pub heir: String,
    /// Messages that it adopted meanwhile.
    pub adopted: u64,
}

/// One step towards closing `epoch` of `home`, without force. Returns true once a keeper has closed it.
pub(super) async fn ask_to_close(
    context: &FleetContext,
    leader_state: &LeaderState,
    home: ClusterNumber,
    epoch: u32,
) -> Result<bool, String> {
    let Some(witness) = context.keepers().into_iter().find(|keeper| *keeper != home) else {
        return close_if_quiet(context, leader_state, home, epoch).await;
    };
    if !lock(&leader_state.grants).is_quiet(home, clock::now()) {
        return Ok(false);
    }
    match context
        .ask((witness, 0), Service::Sync, Request::Close { home, epoch }.encode(&[]), CALL_TIMEOUT)
        .await
    {
        Ok(Answer::Closed(roster)) => merge(context, leader_state, &roster).await.map(|()| true),
        Ok(_) => Ok(false),
        Err(why) => Err(format!("the witness {} does not answer ({why})", context.name_of(witness))),
    }
}

/// Closes the epoch of `home`, and waits until the heir has adopted its mail.
pub(super) async fn take_over(
    context: &FleetContext,
    home: ClusterNumber,
    force: bool,
) -> Result<TakeOver, String> {
    let name = context.name_of(home);
    if !context.keepers().contains(&home) {
        return Err(format!(
            "{name} is not a backup of this cluster; run this with the --config of a living one of its cell"
        ));
    }
    let before = reports(context);
    let standing = || context.view(|fleet| fleet.roster.standing(home)).unwrap_or_default();
    for _ in 0..EPOCHS_MAX {
        let is_closed = standing().state == ClusterState::Lost;
        let open = standing().epoch;
        let epoch = if is_closed && !force { open - 1 } else { open };
        if force {
            close_by_force(context, home, epoch).await?;
        } else if !is_closed {
            close_with_witness(context, home, epoch).await?;
        }
        let done = wait_for_adoption(context, home, epoch, before.clone()).await?;
        // A copy may show that the home had begun a later epoch before it fell silent.
        let has_returned = reports(context).iter().any(|(cluster, _)| *cluster == home);
        if standing().state == ClusterState::Lost || has_returned {
            return Ok(done);
        }
    }
    Err(format!("{name} keeps beginning new epochs; if it lives, run `holdfast fleet drain {name}`"))
}

async fn close_with_witness(context: &FleetContext, home: ClusterNumber, epoch: u32) -> Result<(), String> {
    let name = context.name_of(home);
    let began = clock::now();
    loop {
        let leader_state = context.wait_leading().await.ok_or(NOT_LEADER)?;
        if lock(&leader_state.grants).last(home).is_some_and(|at| at > began + LIVES_AFTER) {
            return Err(format!(
                "{name} is alive and delivers; to move its mail, run `holdfast fleet drain {name}`"
            ));
        }
        match (ask_to_close(context, &leader_state, home, epoch).await, clock::now() - began) {
            (Ok(true), _) => return Ok(()),
            (Err(why), waited) if waited > AWAY_AFTER && is_witness_gone(context, home) => {
                return Err(format!("{why}; if both are gone, add --force, which may deliver mail twice"));
            }
            (Err(why), waited) if waited > CLOSE_TIMEOUT => {
                return Err(format!("{why}; see `holdfast fleet status`, and run the command again"));
            }
            (_, waited) if waited > CLOSE_TIMEOUT => {
                return Err(format!("the witness still hears {name}; repair the link, or drain {name}"));
            }
            _ => tokio::time::sleep(POLL_INTERVAL).await,
        }
    }
}

/// True if the witness has had no leader for longer than an election or a restart explains.
fn is_witness_gone(context: &FleetContext, home: ClusterNumber) -> bool {
    let mut witnesses = context.keepers().into_iter().filter(|keeper| *keeper != home);
    witnesses.any(|witness| clock::now() >= context.peer(witness, |peer| peer.led_at) + WITNESS_GONE_AFTER)
}

async fn close_by_force(context: &FleetContext, home: ClusterNumber, epoch: u32) -> Result<(), String> {
    loop {
        let leader_state = context.wait_leading().await.ok_or(NOT_LEADER)?;
        let (own, mut roster) = context.view(|fleet| (fleet.own, fleet.roster.clone())).ok_or(NOT_LEADER)?;
        if roster.standing(home).epoch > epoch {
            context
                .commit(FleetCommand::Fence { home, below: epoch + 1 }, Fence::Term(leader_state.term))
                .await?;
            return context
                .commit(FleetCommand::Forced(true), Fence::Term(leader_state.term))
                .await
                .map(drop);
        }
        // The merge stops the grants, so it takes effect within 15 s.
        roster.close(home, epoch, Some(own));
        merge(context, &leader_state, &roster).await?;
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Closes this cluster's epoch once its keepers are current, and waits until the heir has adopted.
///
/// The cluster goes on in `next_state`. `heir` overrides the ring.
pub(super) async fn hand_over(
    context: &FleetContext,
    next_state: ClusterState,
    heir: Option<ClusterNumber>,
) -> Result<TakeOver, String> {
    let (own, Standing { epoch, state, .. }) =
        context.view(|it| (it.own, it.standing())).ok_or(NOT_LEADER)?;
    let before = reports(context);
    let holds_open_epoch = lock(&context.queue).holdings().shared.contains_key(&(own, epoch));
    if state == ClusterState::Drained && !holds_open_epoch {
        return wait_for_adoption(context, own, epoch.saturating_sub(1), before).await;
    }
    let mut least = u64::MAX;
    let mut deadline = clock::after(STALL_TIMEOUT);
    loop {
        let (leader_state, report) =
            context.wait_leading().await.zip(own_report(context)).ok_or(NOT_LEADER)?;
        let unshared = lock(&context.queue).holdings().unshared as u64;
        let is_lost = |keeper: &ClusterNumber| report.roster.standing(*keeper).state == ClusterState::Lost;
        let living: Vec<ClusterNumber> = context.keepers().into_iter().filter(|it| !is_lost(it)).collect();
        if living.is_empty() {
            return Err("no other cluster lives that could take the mail".into());
        }
        let behind = wait_for_keepers(context, &leader_state, living.clone(), 5 * POLL_INTERVAL).await;
        if behind.is_empty() && unshared == 0 {
            // A lost keeper may return with old copies after this cluster has stopped.
            for keeper in living.into_iter().filter(|_| context.keepers().iter().any(is_lost)) {
                watermarks::raise(context, &leader_state, keeper, &[]).await;
            }
            if context.view(FleetTable::standing).is_some_and(|it| it.epoch == epoch && it.state != state) {
                return Err("another command has changed its state, so nothing was handed over".into());
            }
            close_own(context, &leader_state, epoch, next_state, heir).await?;
            return wait_for_adoption(context, own, epoch, before).await;
        }
        let left = unshared + report.keepers.values().map(|it| it.owed).sum::<u64>();
        if left < least {
            least = left;
            deadline = clock::after(STALL_TIMEOUT);
        } else if clock::now() > deadline {
            let who = if behind.is_empty() { "the backup datacenters".into() } else { behind.join(" and ") };
            return Err(format!(
                "{who} did not take all copies, so nothing was handed over; see `holdfast fleet status`"
            ));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Returns this cluster's report and the recent ones of the others.
fn reports(context: &FleetContext) -> Vec<(ClusterNumber, Report)> {
    let is_recent = |at: Instant| clock::now() < at + AWAY_AFTER;
    let heard = context.keepers().into_iter().filter_map(|keeper| {
        let heard = context.peer(keeper, |peer| peer.heard.clone()).filter(|heard| is_recent(heard.at))?;
        Some((keeper, Report::clone(&heard.report)))
    });
    heard.chain(context.view(|fleet: &FleetTable| fleet.own).zip(own_report(context))).collect()
}

/// Waits until every cluster that answers has closed `epoch` of `home`, and has no row of it.
async fn wait_for_adoption(
    context: &FleetContext,
    home: ClusterNumber,
    epoch: u32,
    before: Vec<(ClusterNumber, Report)>,
) -> Result<TakeOver, String> {
    let mut least = u64::MAX;
    let mut deadline = clock::after(STALL_TIMEOUT);
    // A home whose disks hang still answers, but can commit no closing.
    let home_awaited_until = clock::after(AWAY_AFTER);
    let is_awaited = |cluster| cluster != home || clock::now() < home_awaited_until;
    loop {
        let now = reports(context);
        let roster = context.roster().ok_or(NOT_LEADER)?;
        let heir = roster.heir_of(home).ok_or("no cluster is left that could adopt the mail")?;
        let adopted = |reports: &[(ClusterNumber, Report)]| {
            reports.iter().find(|(cluster, _)| *cluster == heir).map(|(_, report)| report.adopted)
        };
        let left: u64 = now.iter().filter_map(|(_, report)| report.stranded_of.get(&home)).sum();
        let is_closed = now
            .iter()
            .all(|(cluster, report)| report.roster.standing(home).epoch > epoch || !is_awaited(*cluster));
        let heir = roster.name_of(heir).to_owned();
        if let Some(total) = adopted(&now).filter(|_| is_closed && left == 0) {
            return Ok(TakeOver {
                epoch,
                heir,
                adopted: total.saturating_sub(adopted(&before).unwrap_or(total)),
            });
        }
        if is_closed && left < least {
            least = left;
            deadline = clock::after(STALL_TIMEOUT);
        } else if clock::now() > deadline {
            let is_own = context.view(|fleet| fleet.own) == Some(home);
            let remedy = if !is_own && is_witness_gone(context, home) {
                "add --force if a backup datacenter is gone"
            } else {
                "run the command again"
            };
            return Err(format!(
                "the epoch is closed, but {heir} has not adopted all mail ({} left); \
                 see `holdfast fleet status`, and {remedy}",
                counted(left, "message")
            ));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
        for (cluster, _) in now.iter().filter(|(cluster, _)| context.keepers().contains(cluster)) {
            ask_leader(context, *cluster).await;
        }
    }
}
