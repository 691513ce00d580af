//! Checks a customer's relay as `route check` does, and keeps the result.
//!
//! The node that is asked connects, because any node may lead and must be let in.

use std::time::Duration;

use futures_util::future::join_all;
use holdfast_core::queue::message::{Recipient, TlsRequest};
use holdfast_relay::deliver::host::candidate::{Hosts, ResolveError};
use holdfast_relay::deliver::host::next_hop::{NextHop, next_hop_for};
use holdfast_relay::deliver::host::selection::HostAttempts;
use holdfast_relay::maillog::sanitize;
use holdfast_relay::tenancy::activity::ActivityKind;
use holdfast_relay::tenancy::relay::{CHECKS, ProbedHost, RelayCheck, own_route, route_version};
use holdfast_relay::tenancy::relay_advice::explain;
use holdfast_relay::tenancy::{Permission, ServiceError, ServiceResult, Timestamp, View};
use schemars::JsonSchema;
use serde::Serialize;

use super::caller::Caller;
use crate::operations::context::{Operations, postmaster_of};
use crate::operations::route_check::{HostProbe, note_egress};

/// Time for the hosts, which are tried at once while somebody waits for the page.
const PROBE_TIMEOUT: Duration = Duration::from_secs(15);
/// Most results that are kept.
const RESULTS_MAX: usize = 12;

/// The result of a relay's check.
#[derive(Clone, Debug, Serialize, JsonSchema)]
pub struct RelayReport {
    /// True if a server was ready for mail. Only a test mail shows that it accepts a recipient.
    pub good: bool,
    /// The time of the check.
    pub checked_at: Timestamp,
    /// The node that connected.
    pub node: u64,
    /// One result for each address of each server, at most 12.
    pub hosts: Vec<HostReport>,
}

/// The result for one address of a server.
#[derive(Clone, Debug, Serialize, JsonSchema)]
pub struct HostReport {
    /// The server's name.
    pub host: String,
    /// The address and port, if a connection was attempted.
    pub address: Option<String>,
    /// True if the server was ready for mail.
    pub good: bool,
    /// Protocol and cipher, if the connection was encrypted.
    pub tls: Option<String>,
    /// The result in plain words.
    pub finding: String,
    /// What to do about it.
    pub remedy: Option<String>,
    /// The technical reason for a failure.
    pub detail: Option<String>,
}

impl RelayReport {
    /// Puts a stored check into words.
    pub(super) fn of(check: RelayCheck) -> RelayReport {
        let RelayCheck { good, checked_at, node, hosts, route: _ } = check;
        RelayReport { good, checked_at, node, hosts: hosts.into_iter().map(HostReport::of).collect() }
    }
}

impl HostReport {
    fn of(host: ProbedHost) -> HostReport {
        let (finding, remedy) = match host.problem.as_deref().map(explain) {
            Some((finding, remedy)) => (finding, Some(remedy)),
            None if host.verified => ("The server answers, encrypted and with a valid certificate.", None),
            None if host.tls.is_some() => {
                ("The server answers, encrypted. Its certificate is not checked.", None)
            }
            None => (
                "The server answers, but mail to it is not encrypted.",
                Some("Turn on STARTTLS with TLS 1.2 or later there, then choose to encrypt always."),
            ),
        };
        HostReport {
            host: host.name,
            address: host.address.map(|address| address.to_string()),
            good: host.problem.is_none(),
            tls: host.tls,
            finding: finding.into(),
            remedy: remedy.map(Into::into),
            detail: host.problem.or(host.why_clear),
        }
    }
}

impl Caller {
    /// Connects to each server of a domain's relay without sending mail.
    pub async fn check_relay(&self, customer: &str, domain: &str) -> ServiceResult<RelayReport> {
        self.check_relay_as(customer, domain, Permission::RouteChange).await
    }

    /// As [`Caller::check_relay`], for a caller who has `permission`.
    pub(super) async fn check_relay_as(
        &self,
        customer: &str,
        domain: &str,
        permission: Permission,
    ) -> ServiceResult<RelayReport> {
        let access = |view: &View<'_>| {
            let access = self.principal.domain(view, customer, domain, permission)?;
            access.require_owner().map(|()| access)
        };
        let allowed = self.commit(|tx| {
            let access = access(tx)?;
            let route = own_route(tx, &access.domain.name);
            let postmaster = Recipient::new(postmaster_of(&access.domain.name)?, false);
            let next_hop = route.and_then(|_| next_hop_for(tx.queue(), &postmaster, TlsRequest::None));
            let next_hop = next_hop.ok_or_else(no_relay)?;
            CHECKS.spend(tx, &access.customer.id.to_string())?;
            self.record(tx, ActivityKind::Look, access.event("Checked the relay"));
            Ok((next_hop, route_version(tx, route)?))
        });
        let ((next_hop, route), _) = allowed.await?;
        let operations = &self.service.operations;
        let (good, hosts) = Box::pin(probe_all(operations, &next_hop)).await;
        let kept = self.commit(|tx| {
            let (access, node) = (access(tx)?, operations.cluster.id());
            let check =
                RelayCheck { route: route.clone(), checked_at: tx.now(), node, good, hosts: hosts.clone() };
            // A slow check of an earlier route must not replace the check of the present one.
            if route_version(tx, own_route(tx, &access.domain.name))? == route {
                tx.put(&RelayCheck::key(&access.customer.id, &access.domain.name), &check)?;
            }
            Ok(check)
        });
        Ok(RelayReport::of(kept.await?.0))
    }
}

/// Returns the refusal of an act that needs a route.
pub(super) fn no_relay() -> ServiceError {
    ServiceError::Refused("This domain has no active relay. Name your mail server first.".into())
}

/// Tries all hosts. Returns whether mail would go, and the results in the route's order.
async fn probe_all(operations: &Operations, next_hop: &NextHop) -> (bool, Vec<ProbedHost>) {
    let failed = |name, why: &str| ProbedHost { name, problem: Some(sanitize(why)), ..ProbedHost::default() };
    note_egress(&operations.delivery, &operations.cluster.report().await);
    let Hosts { hosts, rejected, error } = match operations.delivery.hosts(next_hop).await {
        Ok(hosts) => hosts,
        Err(ResolveError::Temporary(why) | ResolveError::Failed(why)) => {
            return (false, vec![failed("MX".into(), &why.text)]);
        }
    };
    let (mut attempts, mut is_good) = (HostAttempts::new(&rejected, error), false);
    let mut results: Vec<_> =
        rejected.into_iter().map(|host| (host.preference, failed(host.name, &host.why.text))).collect();
    let probes: Vec<_> =
        hosts.into_iter().map(|host| operations.probe(host, next_hop, PROBE_TIMEOUT)).collect();
    for (HostProbe { host, session, .. }, error) in join_all(probes).await {
        let mut result =
            ProbedHost { name: host.name.clone(), address: Some(host.address), ..ProbedHost::default() };
        if let Some(session) = session {
            result.verified = session.trust.is_some_and(|trust| trust != "Untrusted");
            (result.tls, result.why_clear) = (session.tls, session.why_clear.as_deref().map(sanitize));
        }
        result.problem = error.as_ref().map(|error| sanitize(&error.0.text));
        match error {
            _ if attempts.is_worse_than_self(&host) => {}
            Some(error) => attempts.fails(&host, error),
            None => is_good |= attempts.answers(&host),
        }
        results.push((host.preference, result));
    }
    results.sort_by_key(|(preference, _)| *preference);
    // Further addresses of a host make room first, so that every host is shown.
    while results.len() > RESULTS_MAX {
        let further = (1..results.len()).rfind(|at| results[*at].1.name == results[at - 1].1.name);
        results.remove(further.unwrap_or(RESULTS_MAX));
    }
    (is_good, results.into_iter().map(|(_, result)| result).collect())
}
