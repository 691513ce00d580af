//! A domain's status as one caller may see it, with the state of the cluster added.

use holdfast_relay::tenancy::domain::Domain;
use holdfast_relay::tenancy::domain_status::DomainStatus;
use holdfast_relay::tenancy::{Permission, ServiceResult, View};

use super::caller::Caller;
use super::cluster_health::Members;

impl Caller {
    /// True if the cluster accepts no mail, by the last poll of its members, and no other does.
    ///
    /// Callers may hold the queue's lock, so this must not take it.
    pub(super) fn is_interrupted(&self) -> bool {
        let (report, leader) = (self.service.last_report.get(), self.service.operations.cluster.leader());
        // This request has reached a leader, so a poll from before its election is outdated.
        let current = Option::as_ref(&report).filter(|report| leader.is_some() && report.leader == leader);
        current.is_some_and(|report| Members::of(report).refusal().is_some())
            && !*self.service.is_mail_taken_elsewhere.get()
    }

    /// Returns the status of a claim. `is_interrupted` is [`Caller::is_interrupted`].
    pub(super) fn status_of(
        &self,
        view: &View<'_>,
        claim: &Domain,
        is_interrupted: bool,
    ) -> ServiceResult<DomainStatus> {
        let status = DomainStatus::of(view, claim, is_interrupted)?;
        // A reply may name the relay's hosts.
        Ok(DomainStatus {
            reply: status.reply.filter(|_| self.principal.has(Permission::RouteView)),
            ..status
        })
    }
}
