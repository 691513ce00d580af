//! A home's lease: the leader asks each keeper for one, and holds shared mail while it has none.
//! It also holds shared mail while no keeper confirms the results.
//!
//! A home that is cut off thus stops one second after its first unconfirmed delivery, and its heir
//! repeats that second. Either keeper can renew the lease. After a start, shared mail also waits
//! for the first comparison with the keepers, and a silent keeper delays the first lease by 5 s.
//!
//! In a fleet of two, a cluster that stands alone delivers all its mail without a lease.

use std::sync::Arc;
use std::time::{Duration, Instant};

use holdfast_base::background::IDLE_PAUSE;
use holdfast_base::clock;
use holdfast_base::health::Work;
use holdfast_base::sync::lock;
use holdfast_core::queue::fleet::{ClusterNumber, FleetTable};

use super::context::FleetContext;
use super::grants::LEASE;
use super::leader_state::LeaderState;
use super::link::Service;
use super::peers::AWAY_AFTER;
use super::wire::{Answer, Request};

const RENEW_INTERVAL: Duration = Duration::from_secs(1);
const RETRY_INTERVAL: Duration = Duration::from_millis(100);
const TIMEOUT: Duration = Duration::from_secs(2);
/// Time for which all delivery waits for a lease. Then shared mail is held, and other mail goes on.
const HOLD_AFTER: Duration = Duration::from_secs(3);

/// Longest wait for the first comparison. A node that leads only later relies on its predecessor's.
const COMPARISON_WAIT: Duration = Duration::from_secs(60);

/// Asks `keeper` for leases, for as long as the task runs.
pub(super) async fn renew(context: Arc<FleetContext>, leader_state: Arc<LeaderState>, keeper: ClusterNumber) {
    let epoch = || context.view(|fleet| fleet.standing().epoch).unwrap_or(0);
    let mut granted: Option<(u32, Instant)> = None;
    loop {
        let wanted = epoch();
        let asked_at = clock::now();
        let is_fresh = granted.is_some_and(|(epoch, at)| epoch == wanted && asked_at < at + RENEW_INTERVAL);
        // A deposed leader's requests would keep its cluster from being taken over.
        let is_leading = || context.leading().is_some_and(|leading| leading.term == leader_state.term);
        if !is_fresh
            && can_record_deliveries(&context)
            && is_leading()
            && !may_have_closed(&context, wanted)
            && !may_be_restored(&context, keeper)
        {
            let request = Request::Lease { epoch: wanted }.encode(&[]);
            if context.ask((keeper, 0), Service::Report, request, TIMEOUT).await == Ok(Answer::Granted) {
                granted = Some((wanted, asked_at));
                lock(&context.queue).note_lease(wanted, asked_at + LEASE);
            }
        }
        context.background.rest(RETRY_INTERVAL).await;
    }
}

/// True unless commits or the keepers' confirmations have stopped. A lease would then deliver
/// nothing, and only keep another datacenter from taking the mail over.
fn can_record_deliveries(context: &FleetContext) -> bool {
    let is_unconfirmed = lock(&context.queue).has_unconfirmed_results(clock::now(), HOLD_AFTER);
    !is_unconfirmed && !context.settings.health.has_stopped(Work::Commit)
}

/// True from this node's start until it has checked the copies of `grantor` and of each keeper that
/// answers. They show a restored log.
fn may_be_restored(context: &FleetContext, grantor: ClusterNumber) -> bool {
    context.keepers().into_iter().any(|keeper| {
        context.peer(keeper, |peer| {
            let answers = peer.failure.is_none() && peer.heard.as_ref().is_some_and(|it| it.report.is_leader);
            (keeper == grantor || answers)
                && !peer.is_compared
                && peer.first_led_at.is_none_or(|at| clock::now() < at + COMPARISON_WAIT)
        })
    })
}

/// True while a keeper has not been asked for its report, or has reported `epoch` as closed.
///
/// Two clusters that were taken over by force would otherwise grant each other leases when they return.
fn may_have_closed(context: &FleetContext, epoch: u32) -> bool {
    let Some(own) = context.view(|fleet| fleet.own) else { return true };
    context.keepers().into_iter().any(|keeper| {
        context.peer(keeper, |peer| match &peer.heard {
            _ if peer.has_removed_us => true,
            Some(heard) => heard.report.roster.standing(own).epoch > epoch,
            None => peer.failure.is_none(),
        })
    })
}

/// Tells the queue whether it is isolated and must hold shared mail.
#[derive(Default)]
pub(super) struct LeaseWatch {
    missing_since: Option<Instant>,
    is_holding: bool,
}

impl LeaseWatch {
    /// Returns true if only a change of the fleet's table can alter the result within [`IDLE_PAUSE`].
    pub(super) fn check(&mut self, context: &FleetContext, leader_state: &LeaderState) -> bool {
        let now = clock::now();
        let led_at = context.keepers().into_iter().map(|keeper| context.peer(keeper, |peer| peer.led_at));
        let isolated_from = led_at.fold(leader_state.began, Instant::max) + AWAY_AFTER;
        let is_isolated = now >= isolated_from;
        let mut queue = lock(&context.queue);
        queue.note_isolation(is_isolated);
        let has_lease = queue.has_lease(now);
        self.missing_since = (!queue.may_deliver_shared(now)).then(|| self.missing_since.unwrap_or(now));
        let is_holding = self.missing_since.is_some_and(|since| now >= since + HOLD_AFTER);
        queue.hold_shared_mail(is_holding);
        let has_keepers = queue.fleet().is_some_and(FleetTable::has_keepers);
        let is_steady = self.missing_since.is_none()
            && queue.has_lease(now + IDLE_PAUSE)
            && (now + IDLE_PAUSE < isolated_from || !has_keepers);
        drop(queue);
        match (std::mem::replace(&mut self.is_holding, is_holding), is_holding) {
            (false, true) if has_lease => {
                tracing::warn!("fleet: no keeper confirms results; shared mail waits")
            }
            (false, true) => tracing::warn!("fleet: no keeper grants a lease; shared mail waits"),
            (true, false) => tracing::info!("fleet: shared mail is delivered again"),
            _ => {}
        }
        is_steady
    }
}
