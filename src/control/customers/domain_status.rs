//! A domain's status as one caller may see it, with the state of the cluster added.
//!
//! The leader replicates a changed result within a second, and an unchanged one once a minute. It
//! keeps the server's last reply, without local parts, and the last three recipients that were
//! delivered to, for 400 days or until the domain is removed. After a restore, the status rests on
//! the last check of the relay until mail flows again.
//!
//! A customer sees an operator's pause or hold as "Paused by us", without name or reason. Without a
//! quorum, pages and API answer 503, and say that the fault is the service's.

use holdfast_base::config::filter::Scanner;
use holdfast_core::queue::quarantine::options::Profile;
use holdfast_tenancy::domain::Domain;
use holdfast_tenancy::domain_status::{DomainStatus, Faults};
use holdfast_tenancy::{Permission, ServiceResult, View};

use super::caller::Caller;
use super::cluster_health::Members;
use super::context::Service;

impl Service {
    /// Returns the cluster's faults by the last poll of its members.
    ///
    /// Callers may hold the queue's lock, so this must not take it.
    pub(super) fn faults(&self) -> Faults {
        let report = self.last_report.get();
        let leader = self.operations.cluster.leader();
        // This request has reached a leader, so a poll from before its election is outdated.
        let current = Option::as_ref(&report).filter(|report| leader.is_some() && report.leader == leader);
        let lifetime_s = self.operations.delivery.config().settings.lifetimes.mail / 1000;
        let Some(members) = current.map(Members::of) else {
            return Faults { lifetime_s, ..Faults::default() };
        };
        let needed = |profile| [self.filter_section().scorer(profile), Some(Scanner::Clamd)];
        Faults {
            lifetime_s,
            accepts_no_mail: *self.accepts_no_mail.get(),
            lacks_scanner: [Profile::Local, Profile::Full].map(|it| members.all_lack_one_of(&needed(it))),
        }
    }
}

impl Caller {
    /// True if no node that accepts mail has all scanners of `profile`.
    pub fn lacks_scanner(&self, profile: Profile) -> bool {
        self.service.faults().lacks_scanner[profile as usize]
    }

    /// Returns the status of a claim.
    pub(super) fn status_of(
        &self,
        view: &View<'_>,
        claim: &Domain,
        faults: Faults,
    ) -> ServiceResult<DomainStatus> {
        let status = DomainStatus::of(view, claim, faults)?;
        // A reply may name the relay's hosts.
        Ok(DomainStatus {
            reply: status.reply.filter(|_| self.principal.has(Permission::RouteView)),
            ..status
        })
    }
}
