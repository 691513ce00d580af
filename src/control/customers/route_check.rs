//! Checks a customer's relay as far as RCPT, and keeps the result. A good check releases the mail.
//!
//! The node that is asked connects, because any node may lead and must be let in. In a fleet it
//! also connects through each other open datacenter.
//!
//! Waiting mail follows a new route at once. So while mail waits, a new server that refuses it is
//! saved only by force, because the mail could bounce. One that is unreachable is saved, and the
//! mail goes on waiting. Neither saving nor checking ends a pause.

use std::time::Duration;

use futures_util::future::join_all;
use holdfast_base::clock;
use holdfast_core::queue::DomainSettings;
use holdfast_core::queue::message::TlsRequest;
use holdfast_core::smtp::address::Mailbox;
use holdfast_relay::deliver::client::connection::{ConnectionError, Tunnel};
use holdfast_relay::deliver::client::recipient_probe::{ProbePlan, ProbeResult, probe};
use holdfast_relay::deliver::host::candidate::{Host, Hosts, ResolveError};
use holdfast_relay::deliver::host::family::may_depend_on_family;
use holdfast_relay::deliver::host::next_hop::{NextHop, next_hop_under};
use holdfast_relay::deliver::host::selection::HostAttempts;
use holdfast_relay::deliver::tls::requirement::trust_word;
use holdfast_tenancy::Role;
use holdfast_tenancy::activity::ActivityKind;
use holdfast_tenancy::last_results::{self, Outcome, Watch, without_addresses};
use holdfast_tenancy::route::{CHECKS, LastRouteCheck, ProbedHost, own_route, route_version};
use holdfast_tenancy::route_advice::{UNKNOWN_POSTMASTER, explain};
use holdfast_tenancy::{
    DomainAccess, Permission, ServiceError, ServiceResult, Timestamp, Transaction, Version, View,
};
use schemars::JsonSchema;
use serde::Serialize;
use tokio::time::timeout;

use super::caller::Caller;
use crate::operations::context::{Operations, postmaster_of};
use crate::operations::route_check::note_egress;

/// Time for a session with each host, and again for its replies to MAIL and RCPT. The hosts are
/// tried at once, while somebody waits for the page.
const PROBE_TIMEOUT: Duration = Duration::from_secs(15);
/// Most results that are kept.
const RESULTS_MAX: usize = 12;
/// Most recipients that are tried before the postmaster.
const RECIPIENTS_MAX: usize = 4;

/// The result of a relay's check.
#[derive(Clone, Debug, Serialize, JsonSchema)]
#[schemars(rename = "RelayReport")]
pub struct RouteReport {
    /// True if a server accepted a recipient. Only a test mail shows that it takes a message.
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
    /// True if the server accepted a recipient.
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

impl RouteReport {
    /// Puts a stored check into words.
    pub(super) fn of(check: LastRouteCheck) -> RouteReport {
        let LastRouteCheck { good, checked_at, node, hosts, route: _, taken: _ } = check;
        RouteReport { good, checked_at, node, hosts: hosts.into_iter().map(HostReport::of).collect() }
    }
}

impl HostReport {
    fn of(host: ProbedHost) -> HostReport {
        let advise = |problem| if host.is_unproven { UNKNOWN_POSTMASTER } else { explain(problem) };
        let (finding, remedy) = match host.problem.as_deref().map(advise) {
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
        let (finding, remedy) = match &host.from {
            Some(from) => (
                format!("The server takes no mail from some of our addresses: {from}."),
                Some("Admit all our addresses in the firewall and on the server."),
            ),
            None => (finding.into(), remedy),
        };
        HostReport {
            host: host.name,
            address: host.address.map(|address| address.to_string()),
            good: host.problem.is_none(),
            tls: host.tls,
            finding,
            remedy: remedy.map(Into::into),
            detail: host.problem.or(host.why_clear),
        }
    }
}

/// A check that has passed its limit and may run.
pub(super) struct PlannedCheck {
    next_hop: NextHop,
    route: Version,
    /// Addresses that should exist, the surest first.
    recipients: Vec<Mailbox>,
    postmaster: Mailbox,
}

/// The findings of a check that is not stored yet.
pub(super) struct FinishedCheck {
    route: Version,
    node: u64,
    good: bool,
    hosts: Vec<ProbedHost>,
    taken: Option<Mailbox>,
    /// The first host that refused the session, the senders, or all recipients but the postmaster;
    /// with its reply.
    pub(super) refusal: Option<(String, String)>,
}

impl Caller {
    /// Tries each server of a domain's relay as far as RCPT, without sending mail.
    pub async fn check_route(&self, customer: &str, domain: &str) -> ServiceResult<RouteReport> {
        let access = |view: &View<'_>| {
            let access = self.principal.domain(view, customer, domain, self.permission_to_check())?;
            access.require_owner().map(|()| access)
        };
        let planned = self.commit(|tx| {
            let access = access(tx)?;
            let route = own_route(tx, &access.domain.name).ok_or_else(no_route)?;
            self.plan_check(tx, &access, route)
        });
        let finished = Box::pin(planned.await?.0.run(&self.service.operations)).await;
        let kept = self.commit(|tx| {
            let access = access(tx)?;
            finished.store(tx, &access, own_route(tx, &access.domain.name))
        });
        Ok(RouteReport::of(kept.await?.0))
    }

    /// Returns the permission with which the caller checks a relay. Support needs no more than to view it.
    pub fn permission_to_check(&self) -> Permission {
        if self.principal.role == Role::Support { Permission::RouteView } else { Permission::RouteChange }
    }

    /// Counts and records a check of `route`, which need not be saved yet.
    pub(super) fn plan_check(
        &self,
        tx: &mut Transaction<'_>,
        access: &DomainAccess,
        route: &DomainSettings,
    ) -> ServiceResult<PlannedCheck> {
        let name = &access.domain.name;
        CHECKS.spend(tx, &access.customer.id.to_string())?;
        self.record(tx, ActivityKind::Look, access.event("Checked the relay"));
        Ok(PlannedCheck {
            next_hop: next_hop_under(Some(route), name, TlsRequest::None),
            route: route_version(tx, Some(route))?,
            recipients: known_recipients(tx, name)?,
            postmaster: postmaster_of(name)?,
        })
    }
}

/// Returns the refusal of an act that needs a route.
pub(super) fn no_route() -> ServiceError {
    ServiceError::Refused("This domain has no active destination server. Name your mail server first.".into())
}

/// Lists addresses that the server took before, then that of a waiting mail, then listed ones.
fn known_recipients(view: &View<'_>, domain: &str) -> ServiceResult<Vec<Mailbox>> {
    let queue = view.queue();
    let taken =
        Watch::of(queue, domain).map(|watch| watch.taken(view, &watch.last_results(view)?)).transpose()?;
    let waiting = last_results::waiting_recipient(queue, domain);
    let mut known = Vec::new();
    for address in
        taken.into_iter().flatten().chain(waiting).chain(last_results::listed(queue, domain, RECIPIENTS_MAX))
    {
        if known.len() < RECIPIENTS_MAX && !known.contains(&address) {
            known.push(address);
        }
    }
    Ok(known)
}

impl FinishedCheck {
    /// Writes the check if it is of `present`, the route after this change, and returns it.
    pub(super) fn store(
        &self,
        tx: &mut Transaction<'_>,
        access: &DomainAccess,
        present: Option<&DomainSettings>,
    ) -> ServiceResult<LastRouteCheck> {
        let key = LastRouteCheck::key(&access.customer.id, &access.domain.name);
        let taken = self.taken.as_ref().map(Mailbox::to_string).or(tx.get(&key)?.and_then(|last| last.taken));
        let route = self.route.clone();
        let hosts = self.hosts.clone();
        let check =
            LastRouteCheck { route, checked_at: tx.now(), node: self.node, good: self.good, hosts, taken };
        // A slow check of an earlier route must not replace the check of the present one.
        if route_version(tx, present)? == self.route {
            tx.put(&key, &check)?;
            let is_partly_good = self.hosts.iter().any(|host| host.from.is_some());
            if (self.good || is_partly_good) && !tx.is_drained(&access.domain.name) {
                last_results::request_retry(tx, &access.domain.name);
            }
        }
        Ok(check)
    }
}

impl PlannedCheck {
    /// Tries all hosts, and lists their results in the route's order.
    pub(super) async fn run(self, operations: &Operations) -> FinishedCheck {
        let mut check = self.run_from(operations, None).await;
        let mut exits = operations.exits().0;
        exits.retain(|it| it.is_open && check.good);
        let others =
            join_all(Vec::from_iter(exits.iter().map(|it| self.run_from(operations, Some(&it.tunnel)))))
                .await;
        for (exit, other) in exits.into_iter().zip(others).filter(|(exit, it)| !it.good && !exit.has_failed())
        {
            check.good = false;
            check.hosts.splice(
                ..0,
                other.hosts.into_iter().next().map(|it| ProbedHost { from: Some(exit.addresses), ..it }),
            );
        }
        check.hosts.truncate(RESULTS_MAX);
        check
    }

    async fn run_from(&self, operations: &Operations, tunnel: Option<&Tunnel>) -> FinishedCheck {
        let failed = |name, why: &str| ProbedHost {
            name,
            problem: Some(without_addresses(why)),
            ..ProbedHost::default()
        };
        let route = self.route.clone();
        let node = operations.cluster.id();
        let mut check =
            FinishedCheck { route, node, good: false, hosts: Vec::new(), taken: None, refusal: None };
        note_egress(&operations.delivery, &operations.cluster.report().await);
        let Hosts { hosts, rejected, error } = match operations.delivery.hosts(&self.next_hop, None).await {
            Ok(hosts) => hosts,
            Err(ResolveError::Temporary(why) | ResolveError::Failed(why)) => {
                return FinishedCheck { hosts: vec![failed("MX".into(), &why.text)], ..check };
            }
        };
        let mut attempts = HostAttempts::new(&rejected, error);
        let mut results: Vec<_> =
            rejected.into_iter().map(|host| (host.preference, failed(host.name, &host.why.text))).collect();
        let probes: Vec<_> = hosts.iter().map(|host| self.try_host(operations, host, tunnel)).collect();
        let probed = join_all(probes).await;
        let takers =
            hosts.iter().zip(&probed).filter(|(_, (_, it))| it.as_ref().is_ok_and(|it| it.taken.is_some()));
        let takes_over_ipv6 = Vec::from_iter(takers.map(|(host, _)| host.address.is_ipv6()));
        for (host, (result, answers)) in hosts.iter().zip(probed) {
            let refusal = result.problem.clone().filter(|it| Outcome::of_failure(it) == Outcome::Refused);
            let refusal = refusal.or_else(|| self.refusal_of_all_but_postmaster(answers.as_ref().ok()?));
            // Delivery takes such mail to the other IP version.
            let has_other_family = takes_over_ipv6.contains(&host.address.is_ipv4());
            let refusal = refusal.filter(|reply| !(has_other_family && may_depend_on_family(reply)));
            check.refusal = check.refusal.or(refusal.map(|reply| (host.name.clone(), reply)));
            match answers {
                _ if attempts.is_worse_than_self(host) => {}
                Err(error) => attempts.fails(host, error),
                Ok(ProbeResult { taken, .. }) => {
                    check.good |= attempts.answers(host) && taken.is_some();
                    check.taken = check.taken.or(taken);
                }
            }
            results.push((host.preference, result));
        }
        results.sort_by_key(|(preference, _)| *preference);
        // Further addresses of a host make room first, so that every host is shown.
        while results.len() > RESULTS_MAX {
            let further = (1..results.len()).rfind(|at| results[*at].1.name == results[at - 1].1.name);
            results.remove(further.unwrap_or(RESULTS_MAX));
        }
        FinishedCheck { hosts: results.into_iter().map(|(_, result)| result).collect(), ..check }
    }

    /// Returns the reply of a host that lacks the domain's mailboxes, as a new server may.
    fn refusal_of_all_but_postmaster(&self, answers: &ProbeResult) -> Option<String> {
        let has_others = self.recipients.iter().any(|it| *it != self.postmaster);
        let refusal = answers.refusal.as_deref().filter(|_| has_others);
        refusal.filter(|_| answers.taken.as_ref() == Some(&self.postmaster)).map(without_addresses)
    }

    /// Connects, greets and encrypts as a delivery would, asks for the recipients, and quits.
    async fn try_host(
        &self,
        operations: &Operations,
        host: &Host,
        tunnel: Option<&Tunnel>,
    ) -> (ProbedHost, Result<ProbeResult, ConnectionError>) {
        let config = operations.delivery.config();
        let dialer = config.checking_dialer(&self.next_hop, tunnel.cloned());
        let mut result =
            ProbedHost { name: host.name.clone(), address: Some(host.address), ..ProbedHost::default() };
        let opened = timeout(PROBE_TIMEOUT, dialer.open(host, self.next_hop.tls_min, Duration::MAX)).await;
        let mut connection = match opened.unwrap_or_else(|_| Err(ConnectionError::no_answer(PROBE_TIMEOUT))) {
            Ok(connection) => connection,
            Err(error) => {
                return (
                    ProbedHost { problem: Some(without_addresses(&error.0.text)), ..result },
                    Err(error),
                );
            }
        };
        result.verified =
            connection.tls.is_some() && trust_word(&host.tls_requirement, host.is_proven) != "Untrusted";
        result.tls = connection.tls.clone();
        result.why_clear = connection.why_clear.as_deref().map(without_addresses);
        let senders = [config.settings.postmaster.as_str(), ""];
        let plan =
            ProbePlan { senders: &senders, recipients: &self.recipients, postmaster: Some(&self.postmaster) };
        let answers = probe(&mut connection, &plan, clock::after(PROBE_TIMEOUT)).await;
        connection.quit().await;
        if answers.taken.is_none() {
            let reply = if answers.is_refused { &answers.refusal } else { &answers.failure };
            result.problem = Some(without_addresses(reply.as_deref().unwrap_or_default()));
            result.is_unproven = self.recipients.is_empty()
                && answers.is_refused
                && answers.took_sender
                && !answers.is_by_policy;
        }
        (result, Ok(answers))
    }
}
