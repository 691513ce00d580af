//! Hands a cluster's mail to another datacenter without an operator.
//!
//! | the cluster | its leader |
//! | --- | --- |
//! | was draining when this term began | finishes the drain |
//! | needs name servers, which answer none of its nodes | refuses new mail, and passes its mail on |
//!
//! A cluster steps aside only while a drain would be allowed, and a keeper has shown that its name
//! servers answer. It stays open and stores nothing, so it takes mail again once either changes.

use std::sync::Arc;
use std::time::Duration;

use holdfast_base::background::BackgroundJob;
use holdfast_base::clock;
use holdfast_base::health::{Trend, Work};
use holdfast_base::sync::lock;
use holdfast_core::queue::Queue;
use holdfast_core::queue::fleet::{ClusterNumber, ClusterState, FleetTable};
use holdfast_fleet::Heard;

use super::facts::ClusterFacts;
use super::states::DeliveryPause;
use crate::operations::context::Operations;

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Pause after a hand-over. Each closes an epoch, after which all copies are compared.
const HAND_OVER_PAUSE: Duration = Duration::from_secs(10);
/// Time for open deliveries to end.
const DELIVERIES_TIMEOUT: Duration = Duration::from_secs(10);
/// Time for one hand-over, which may move a long queue.
const ROUND_MAX: Duration = Duration::from_hours(1);
/// Time after delivery's last lookup for which the cluster needs name servers.
const NEEDED_FOR: Duration = Duration::from_mins(2);

impl Operations {
    /// True if the cluster is draining, and nothing on this node works on that.
    pub(super) fn has_abandoned_drain(&self, queue: &Queue) -> bool {
        let is_draining = queue.fleet().is_some_and(|it| it.standing().state == ClusterState::Draining);
        is_draining && self.drain_lock.try_lock().is_ok()
    }

    /// Finishes each drain that an earlier leader has begun.
    pub(crate) async fn finish_drains(self: Arc<Self>, job: BackgroundJob) {
        let mut term = None;
        let mut is_inherited = false;
        loop {
            job.rest(POLL_INTERVAL).await;
            let leading = self.cluster.permit().map(|it| it.term());
            let is_abandoned = self.has_abandoned_drain(&lock(&self.queue));
            if leading.is_some() && std::mem::replace(&mut term, leading) != leading {
                is_inherited = true;
            }
            is_inherited &= is_abandoned;
            let Some(table) = self.fleet_table().ok().filter(|_| is_inherited && leading.is_some()) else {
                continue;
            };
            job.begin_round(ROUND_MAX);
            tracing::warn!("fleet: finishing the drain that an earlier leader has begun");
            if let Err(why) = Box::pin(self.drain_cluster(&table.own_member().name, false)).await {
                tracing::warn!(%why, "fleet: the drain is still unfinished");
                job.rest(HAND_OVER_PAUSE).await;
            }
        }
    }

    /// Steps aside whenever this cluster cannot deliver for want of name servers, and another can.
    pub(crate) async fn step_aside(self: Arc<Self>, job: BackgroundJob) {
        let health = &self.handles.health;
        let mut trend = Trend::default();
        let mut next_hand_over = clock::now();
        loop {
            job.rest(POLL_INTERVAL).await;
            if !job.leads() {
                trend = Trend::default();
                continue;
            }
            Box::pin(self.offer_name_servers()).await;
            let heir = Box::pin(self.abler_heir()).await;
            trend.note(heir.is_some());
            if health.is_aside() != trend.is_lasting() {
                health.set_aside(trend.is_lasting());
                if trend.is_lasting() {
                    tracing::warn!("fleet: no name server answers; other datacenters take the mail")
                } else {
                    tracing::info!("fleet: this datacenter takes mail again")
                }
            }
            let is_due = trend.is_lasting() && clock::now() >= next_hand_over;
            let Some(heir) = heir.filter(|_| is_due && lock(&self.queue).shared_waiting() > 0) else {
                continue;
            };
            job.begin_round(ROUND_MAX);
            if let Err(why) = Box::pin(self.pass_mail_to(heir)).await {
                tracing::warn!(why, "fleet: the mail was not passed on");
            }
            next_hand_over = clock::after(HAND_OVER_PAUSE);
        }
    }

    /// Tries name servers that this cluster has not needed so far, if another one has lost its own.
    async fn offer_name_servers(&self) {
        let config = self.delivery.config();
        let trials = config.resolver.trials();
        let is_lacking =
            |it: &Heard| ClusterFacts::in_notes(&it.report.notes).is_some_and(|it| it.lacks_name_servers);
        let is_asked = !trials.demand().is_needed() && self.keepers_reports().iter().any(is_lacking);
        if is_asked && trials.passes(true).await {
            trials.note_needed();
        }
    }

    /// Returns a keeper that has name servers, if this cluster needs them and has none.
    async fn abler_heir(&self) -> Option<ClusterNumber> {
        let health = &self.handles.health;
        let demand = self.delivery.config().resolver.trials().demand();
        let is_needed = health.is_aside() || demand.is_within(NEEDED_FOR);
        if !is_needed || !health.symptoms().iter().any(|it| it.work == Work::Lookup) {
            return None;
        }
        let table = self.fleet_table().ok().filter(|it| it.standing().state == ClusterState::Open)?;
        self.check_drain(&table.own_member().name).ok()?;
        let heir = self.keeper_with_name_servers(&table)?;
        self.cluster_facts().await.lacks_name_servers.then_some(heir)
    }

    fn keepers_reports(&self) -> Vec<Heard> {
        let keepers = lock(&self.queue).fleet().map(FleetTable::keepers).unwrap_or_default();
        let mut heard = self.fleet().heard();
        keepers.iter().filter_map(|keeper| heard.remove(keeper)).collect()
    }

    fn keeper_with_name_servers(&self, table: &FleetTable) -> Option<ClusterNumber> {
        let heard = self.fleet().heard();
        let is_able = |keeper: &ClusterNumber| {
            let facts = heard.get(keeper).and_then(|it| ClusterFacts::in_notes(&it.report.notes));
            table.roster.standing(*keeper).state == ClusterState::Open
                && facts.is_some_and(|it| it.has_name_servers)
        };
        table.keepers().into_iter().filter(is_able).min_by_key(|keeper| keeper.wrapping_sub(table.own))
    }

    async fn pass_mail_to(&self, heir: ClusterNumber) -> Result<(), String> {
        let _turn = self.drain_lock.lock().await;
        let _pause = DeliveryPause(&self.delivery);
        if !self.delivery.drain(DELIVERIES_TIMEOUT).await {
            return Err("open deliveries did not end in time".into());
        }
        let done = self.fleet().pass_mail_to(heir).await?;
        tracing::warn!(heir = done.heir, messages = done.adopted, "fleet: passed the mail on");
        Ok(())
    }
}
