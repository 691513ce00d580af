//! Keeps the cluster's contact and its reported facts current while this node leads.

use std::sync::Arc;
use std::time::Duration;

use holdfast_base::background::BackgroundJob;
use holdfast_base::reloadable::Reloadable;
use holdfast_base::sync::lock;
use holdfast_base::tls::operator::{Operator, Role};
use holdfast_cluster::ClusterReport;
use holdfast_core::queue::fleet::{ClusterNumber, Contact, FleetMember, FleetTable, Roster};
use holdfast_tenancy::ServiceError;

use super::facts::{ClusterFacts, JOBS_NOTE, NOTE};
use crate::operations::audit_recorder::Scope;
use crate::operations::context::Operations;
use crate::operations::error::OperationError;
use crate::operations::node_status::NodeStatus;
use crate::operations::{ending, fleet_health};

/// Pause between two looks at the members.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

impl Operations {
    /// Runs for as long as the node does. It is idle outside a fleet.
    pub(crate) async fn keep_contact(self: Arc<Self>, job: BackgroundJob) {
        let note = Arc::new(Reloadable::new(Vec::new()));
        let shown = note.clone();
        let cluster = self.cluster.clone();
        // A node that knows no leader may be the one that is cut off.
        let facts = move |_| cluster.leader().map(|_| shown.get().to_vec()).unwrap_or_default();
        self.fleet().add_note(NOTE, Box::new(facts));
        let background = self.background.clone();
        let id = self.cluster.id();
        let own = move |_| serde_json::to_vec(&(id, background.problems())).unwrap_or_default();
        self.fleet().add_note(JOBS_NOTE, Box::new(own));
        loop {
            job.rest(POLL_INTERVAL).await;
            self.record_timed_takeovers().await;
            // A follower keeps the facts of a sick cluster ready, or the fleet would look well when it begins to lead.
            let leads = job.leads();
            let is_needed = leads || self.handles.health.cluster_view().has_problems;
            if !is_needed || lock(&self.queue).fleet().is_none() {
                note.set(Vec::new());
                continue;
            }
            let facts = self.facts_of(&self.cluster.shared_report().await);
            note.set(serde_json::to_vec(&facts).unwrap_or_default());
            if !leads {
                continue;
            }
            if let Err(why) = self.update_contact(&facts).await {
                tracing::warn!(
                    "the fleet does not know this cluster's new addresses or authorities yet: {why}"
                );
                job.note(&ServiceError::from(why));
            }
        }
    }

    async fn record_timed_takeovers(&self) {
        for name in self.fleet().take_timed_takeovers() {
            // No certificate can have this name.
            let timer =
                Operator { name: "(timer)".into(), role: Role::Admin, issued_unix_ms: 0, us_person: false };
            if let Ok(act) = self.audit.begin(&timer, &format!("fleet take-over {name}"), Scope::Node).await {
                act.finish(None).await;
            }
        }
    }

    async fn update_contact(&self, facts: &ClusterFacts) -> Result<(), OperationError> {
        let table = self.fleet_table()?;
        let known = &table.own_member().contact;
        let contact = self.contact(facts, known);
        if contact == *known || contact.authorities.is_empty() {
            return Ok(());
        }
        let contact = Contact { version: known.version + 1, ..contact };
        self.change_member(table.own, &|member| member.contact = contact.clone()).await
    }

    /// Returns this cluster's contact. An unreachable node keeps its `known` address.
    pub(super) fn contact(&self, facts: &ClusterFacts, known: &Contact) -> Contact {
        let away = facts.unreachable.iter().map(|id| (*id, known.nodes.get(id).cloned().unwrap_or_default()));
        let nodes = away.chain(facts.addresses.clone()).collect();
        Contact { version: known.version, authorities: self.fleet().link().authorities(), nodes }
    }

    /// Asks all members for their status, and sums it up.
    pub(super) async fn cluster_facts(&self) -> ClusterFacts {
        self.facts_of(&self.cluster.report().await)
    }

    fn facts_of(&self, report: &ClusterReport) -> ClusterFacts {
        let members = report.nodes.keys().map(|id| (*id, NodeStatus::of_member(report, *id))).collect();
        let mut facts = ClusterFacts::of(members);
        let queue = lock(&self.queue);
        facts.datacenter =
            self.facts.get().config.iter().map(|it| it.node.placement.datacenter.clone()).collect();
        facts.quarantined = queue.ledger().map_or(0, |ledger| ledger.quarantined);
        if self.cluster.leading().is_none() {
            return facts;
        }
        facts.problems.extend(fleet_health::lease_problem(&queue).map(|it| (it, vec![self.cluster.id()])));
        if self.has_abandoned_drain(&queue) {
            let text =
                "its drain is unfinished, and its datacenter takes no mail; drain it again, or open it";
            facts.problems.insert(text.into(), vec![self.cluster.id()]);
        }
        drop(queue);
        let endings = ending::lines(&self.endings(), false);
        facts.problems.extend(endings.into_iter().map(|line| (line, vec![self.cluster.id()])));
        facts
    }

    /// Returns a copy of this cluster's view of its fleet.
    pub(super) fn fleet_table(&self) -> Result<FleetTable, OperationError> {
        let table = lock(&self.queue).fleet().cloned();
        table.ok_or_else(|| OperationError::NoFleet(self.cluster_id.to_string()))
    }

    /// Commits a change of one cluster's entry in the roster.
    pub(super) async fn change_member(
        &self,
        number: ClusterNumber,
        change: &(dyn Fn(&mut FleetMember) + Sync),
    ) -> Result<(), OperationError> {
        self.change_roster(&|roster| roster.members.get_mut(&number).into_iter().for_each(change)).await
    }

    /// Commits a change of the roster. A failure leaves its outcome open.
    pub(super) async fn change_roster(
        &self,
        change: &(dyn Fn(&mut Roster) + Sync),
    ) -> Result<(), OperationError> {
        self.fleet().change_roster(change).await.map_err(unknown)
    }
}

/// Returns the error for a step that may have taken effect.
pub(super) fn unknown(why: String) -> OperationError {
    OperationError::OutcomeUnknown(format!("{why}; it is safe to run the command again"))
}
