//! Tries a domain's hosts and their TLS without sending mail.
//!
//! Each node connects as a delivery would. The leader prints each host's required TLS, the reason
//! for it, and the result. In JSON the last line is the leader's verdict, with the others' under
//! `other_nodes`.
//!
//! Two senders are tried: our postmaster and the null sender. The check fails if the host refuses
//! both permanently, unless it blames the address (5.1.x). A host that hangs up after the first is
//! not asked again. A route's own host is asked as far as RCPT. An MX is asked that far only if TLS
//! failed, and mail would go in the clear.
//!
//! | recipient | the check fails if the host |
//! | --- | --- |
//! | addresses that it took before | refuses them all |
//! | else the domain's postmaster | denies relaying or rejects the client, even by 4xx |
//! | either | accepts none, and demands TLS or a login, by 530 or in the usual words |
//! | either, after TLS failed | neither accepts one nor calls it unknown |
//!
//! In a fleet, a waiting or listed recipient is preferred to the postmaster.
//!
//! Other replies pass, because many hosts have no postmaster, greylist, or block one sender. The
//! host's line then ends with the doubt. `but it did not accept a test` (`why_unconfirmed`) means
//! that it refused or deferred the first sender or its recipients; other nodes and datacenters
//! report that too. `no recipient was tried` (`no_recipient_tried`) means that the test ended after
//! MAIL.

use std::time::Duration;

use futures_util::future::{FutureExt, join_all, ready};
use holdfast_base::clock;
use holdfast_base::sync::lock;
use holdfast_cluster::ClusterReport;
use holdfast_core::queue::Queue;
use holdfast_core::queue::message::{Recipient, TlsRequest};
use holdfast_core::queue::tables::pauses::RoutePause;
use holdfast_core::smtp::address::Mailbox;
use holdfast_relay::deliver::client::connection::{Connection, ConnectionError, Tunnel};
use holdfast_relay::deliver::client::recipient_probe::{self, Doubt, ProbePlan, ProbeResult};
use holdfast_relay::deliver::engine::DeliveryEngine;
use holdfast_relay::deliver::host::candidate::{Host, Hosts, RejectedHost, ResolveError};
use holdfast_relay::deliver::host::next_hop::{NextHop, has_chosen_server, next_hop_for};
use holdfast_relay::deliver::host::selection::HostAttempts;
use holdfast_relay::deliver::tls::requirement::trust_word;
use holdfast_relay::schedule::DestinationId;
use holdfast_tenancy::last_results::{Watch, listed, waiting_recipient};
use holdfast_tenancy::{View, tls_partner};
use serde::{Deserialize, Serialize};
use tokio::time::timeout;

use super::context::{Operations, Sink, postmaster_of};
use super::error::OperationError;
use super::node_status::NodeStatus;
use super::routes::route_name;
use super::tunnel::Exit;

/// Time for one host. Longer than a failing handshake, after which mail may go in plaintext, and
/// shorter than the command line waits for a line.
const HOST_TIMEOUT: Duration = Duration::from_secs(50);
/// Time for its replies to MAIL and RCPT.
const RECIPIENTS_TIMEOUT: Duration = Duration::from_secs(8);
/// Time for one host when many domains are tried.
const QUICK_HOST_TIMEOUT: Duration = Duration::from_secs(15);
/// Time for a lookup, a TCP connection or an optional handshake, if the result steers mail.
pub(super) const STEERING_CONNECT_TIMEOUT: Duration = Duration::from_secs(4);

/// The reason to skip an MX that is not preferred to this relay (RFC 5321 §5.1).
const WOULD_LOOP: &str = "this relay is preferred to it, or as much: mail would come back";

/// The recipients that a check asks a host for.
enum Asked {
    /// Addresses that the host took before.
    Taken(Vec<Mailbox>),
    /// Addresses that a new host should know, because the former took them or mail waits for them.
    Expected(Vec<Mailbox>),
    /// A waiting or listed recipient or the postmaster, whom the host may not know.
    Unproven(Mailbox),
    /// No recipient, because the domain is made up or the host is a stranger's. Only senders are tried.
    Senders,
}

impl Asked {
    /// Returns the error if the host's `answers` show that it refuses us.
    fn refusal(&self, answers: &ProbeResult) -> Option<ConnectionError> {
        if let Some(why) = answers.temporary_denial.clone().filter(|_| answers.taken.is_none()) {
            return Some(ConnectionError(why));
        }
        let reply = answers.obstacle().filter(|_| answers.is_refused)?;
        match self {
            Asked::Taken(_) => Some(ConnectionError::refuses_all(&reply)),
            Asked::Expected(_) => Some(ConnectionError::denies_client(&reply)),
            Asked::Unproven(_) | Asked::Senders => {
                answers.denies_client.then(|| ConnectionError::denies_client(&reply))
            }
        }
    }
}

/// What a check asks the hosts of one domain.
struct Questions {
    /// `None` if no recipient is known, or the host is a stranger's.
    usual: Option<Asked>,
    /// What a host that the route names, or whose TLS failed, is asked otherwise. `None` if the
    /// result steers mail, because a doubt must not rule out the only way to a host.
    for_report: Option<Asked>,
}

/// What a check is for.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Purpose {
    /// A report on a domain that an operator named, and so vouches for.
    NamedDomain,
    /// A report on all routes. The domain under a wide route is made up.
    Survey,
    /// The choice of the node or datacenter that delivers.
    Steering,
    /// A test of hosts that waiting mail is about to get.
    NewHosts,
}

/// The way on which a check reaches hosts.
#[derive(Clone, Copy)]
pub(super) enum Way<'a> {
    /// From this node.
    Direct,
    /// From this node, for a comparison with other datacenters.
    Compared,
    /// Through another datacenter.
    Through(&'a Tunnel),
}

/// The result for one host.
pub struct HostCheck {
    /// The host's name.
    pub name: String,
    /// The reason why mail would not go to the host.
    pub problem: Option<String>,
    /// The connection attempt, unless the host was ruled out before.
    pub probe: Option<HostProbe>,
}

/// A connection attempt.
pub struct HostProbe {
    /// The host's address and TLS requirement.
    pub host: Host,
    /// Duration of the attempt.
    pub took: Duration,
    /// The session, if one was established.
    pub session: Option<ProbedSession>,
}

/// The security of an established session.
pub struct ProbedSession {
    /// Protocol and cipher; `None` for plaintext.
    pub tls: Option<String>,
    /// The trust in the certificate, in the mail log's words.
    pub trust: Option<&'static str>,
    /// The TLS failure that led to plaintext.
    pub why_clear: Option<String>,
    /// What a host that passed leaves in doubt.
    pub doubt: Option<Doubt>,
}

/// The result for a domain.
pub enum RouteCheck {
    /// The route was removed, and its mail is held.
    Held,
    /// The domain's hosts were tried.
    Tried {
        /// The domain, in normal form.
        domain: String,
        /// Name of the route that applies, if any.
        route: Option<String>,
        /// The next hop.
        destination: DestinationId,
        /// The operator's pause that holds the mail, whatever the hosts say.
        pause: Option<RoutePause>,
        /// `Ok` if the hosts would take mail now; otherwise the reason why it would wait or bounce.
        verdict: Result<Option<Doubt>, ResolveError>,
        /// The results from the fleet's other datacenters.
        elsewhere: Vec<DatacenterCheck>,
    },
}

/// The result for a domain from another datacenter. Scripts depend on the keys.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct DatacenterCheck {
    /// Its name.
    pub datacenter: String,
    /// The addresses from which it delivers, in words.
    pub addresses: String,
    /// True if the hosts would take its mail; `None` if they could not be tried from there.
    pub good: Option<bool>,
    /// The reason why they would not.
    pub why: Option<String>,
    /// The reply of a host that did not accept the test, but may take other mail.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub why_unconfirmed: Option<String>,
}

/// True if `domain` has a route in its own name, not only a wide one.
pub(super) fn has_exact_route(queue: &Queue, domain: &str) -> bool {
    queue.route(domain).is_some_and(|(name, _)| name == domain)
}

/// Tells the guard the source addresses of the members that answered in `report`.
pub fn note_egress(delivery: &DeliveryEngine, report: &ClusterReport) {
    for id in report.nodes.keys() {
        if let Some(status) = NodeStatus::of_member(report, *id) {
            delivery.note_egress(*id, status.egress);
        }
    }
}

impl Operations {
    /// Tries all usable hosts of a domain from this node, and sends each result to `sink`.
    ///
    /// # Errors
    /// If `domain` is malformed, or `sink` fails.
    pub async fn check_route(
        &self,
        domain: &str,
        sink: &dyn Sink<HostCheck>,
    ) -> Result<RouteCheck, OperationError> {
        let domain = route_name(domain)?;
        if domain.starts_with(['.', '*']) {
            let why = format!("`{domain}` is no domain: name one that this route covers");
            return Err(OperationError::Invalid(why));
        }
        let mailbox = postmaster_of(&domain)?;
        let found = {
            let queue = lock(&self.queue);
            let route = queue.route(mailbox.domain()).map(|(name, _)| name.to_string());
            let is_partner = tls_partner::is_anybodys(&queue, mailbox.domain());
            let request = if is_partner { TlsRequest::Partner } else { TlsRequest::None };
            next_hop_for(&queue, &Recipient::new(mailbox.clone(), true), request)
                .map(|target| (route, target))
        };
        let Some((route, target)) = found else {
            return Ok(RouteCheck::Held);
        };
        let way = if lock(&self.queue).fleet().is_some() { Way::Compared } else { Way::Direct };
        let (verdict, elsewhere) = tokio::join!(
            Box::pin(self.try_hosts(mailbox.domain(), &target, way, Purpose::NamedDomain, Some(sink))),
            Box::pin(self.check_elsewhere(mailbox.domain()))
        );
        Ok(RouteCheck::Tried {
            domain: mailbox.domain().into(),
            route,
            destination: target.destination,
            pause: self.pause_covering(mailbox.domain()).map(|(_, pause)| pause),
            verdict: verdict?,
            elsewhere,
        })
    }

    /// On the leader, tries a domain through each other datacenter.
    async fn check_elsewhere(&self, domain: &str) -> Vec<DatacenterCheck> {
        let (exits, silent) = self.cluster.leading().map(|_| self.exits()).unwrap_or_default();
        let checks = join_all(exits.iter().map(|exit| self.check_through(exit, domain))).await;
        let unasked =
            silent.into_iter().map(|datacenter| DatacenterCheck { datacenter, ..Default::default() });
        checks.into_iter().chain(unasked).collect()
    }

    async fn check_through(&self, exit: &Exit, domain: &str) -> DatacenterCheck {
        let mut tried =
            self.try_domains(vec![domain.into()], Way::Through(&exit.tunnel), Purpose::NamedDomain).await;
        let result = tried.remove(domain).unwrap_or_else(|| Err("no answer in time".into()));
        DatacenterCheck {
            datacenter: exit.name.clone(),
            addresses: exit.addresses.clone(),
            good: Some(result.is_ok()).filter(|good| *good || !exit.has_failed()),
            why: result.as_ref().err().cloned(),
            why_unconfirmed: result.ok().flatten().and_then(Doubt::into_reply),
        }
    }

    /// Tries all hosts for a `sink`. Without one it is less patient, and stops at the first good host.
    pub(super) async fn try_hosts(
        &self,
        domain: &str,
        target: &NextHop,
        way: Way<'_>,
        purpose: Purpose,
        sink: Option<&dyn Sink<HostCheck>>,
    ) -> Result<Result<Option<Doubt>, ResolveError>, OperationError> {
        let time_limit = if sink.is_some() { HOST_TIMEOUT } else { QUICK_HOST_TIMEOUT };
        let questions = self.questions(domain, way, purpose);
        let tunnel = if let Way::Through(tunnel) = way { Some(tunnel) } else { None };
        let report = |check| sink.map_or_else(|| ready(Ok(())).boxed(), |sink| sink.send(check));
        let is_hurried = purpose == Purpose::Steering && tunnel.is_none();
        let lookup_limit = if is_hurried { STEERING_CONNECT_TIMEOUT } else { Duration::MAX };
        let found = timeout(lookup_limit, self.delivery.hosts(target, tunnel)).await;
        let found = found.unwrap_or_else(|_| Err(ResolveError::late_lookup()));
        let Hosts { hosts, rejected: refused, error: last } =
            found.unwrap_or_else(|why| Hosts { hosts: Vec::new(), rejected: Vec::new(), error: Some(why) });
        let mut tried = HostAttempts::new(&refused, last);
        for RejectedHost { name, why, .. } in refused {
            report(HostCheck { name, problem: Some(why.text), probe: None }).await?;
        }
        let mut is_good = false;
        let mut doubt = None;
        let mut obstacle = None;
        for host in hosts {
            if (is_good || obstacle.is_some()) && sink.is_none() {
                break;
            }
            let name = host.name.clone();
            if tried.is_worse_than_self(&host) {
                report(HostCheck { name, problem: Some(WOULD_LOOP.into()), probe: None }).await?;
                continue;
            }
            let (probe, error) = Box::pin(self.probe(host, target, tunnel, &questions, time_limit)).await;
            let mut problem = error.as_ref().map(|error| error.0.text.clone());
            match error {
                None if tried.answers(&probe.host) => {
                    // Mail goes to the first good host.
                    if !is_good {
                        doubt = probe.session.as_ref().and_then(|it| it.doubt.clone());
                    }
                    is_good = true;
                }
                None => problem = Some(WOULD_LOOP.into()),
                // A delivery tries no further host after a permanent reply.
                Some(denial) if probe.session.is_some() && !is_good && denial.0.text.starts_with('5') => {
                    obstacle = obstacle.or(Some(ResolveError::Failed(denial.0)));
                }
                Some(error) => tried.fails(&probe.host, error),
            }
            report(HostCheck { name, problem, probe: Some(probe) }).await?;
        }
        Ok(obstacle
            .or_else(|| (!is_good).then(|| tried.verdict(target, &lock(&self.queue))))
            .map_or(Ok(doubt), Err))
    }

    fn questions(&self, domain: &str, way: Way<'_>, purpose: Purpose) -> Questions {
        let exists = purpose == Purpose::NamedDomain || has_exact_route(&lock(&self.queue), domain);
        let postmaster = postmaster_of(domain).ok().filter(|_| exists);
        let is_report = purpose != Purpose::Steering;
        let mut usual = self.addresses_to_ask(domain, way);
        if purpose == Purpose::NewHosts {
            let queue = lock(&self.queue);
            let mut known = if let Some(Asked::Taken(taken)) = usual { taken } else { Vec::new() };
            known.extend(listed(&queue, domain, 1).into_iter().chain(waiting_recipient(&queue, domain)));
            usual = (!known.is_empty()).then_some(Asked::Expected(known));
        }
        Questions { usual, for_report: is_report.then(|| postmaster.map_or(Asked::Senders, Asked::Unproven)) }
    }

    fn addresses_to_ask(&self, domain: &str, way: Way<'_>) -> Option<Asked> {
        let queue = lock(&self.queue);
        let view = View::new(&queue, clock::wall());
        let postmaster = postmaster_of(domain).ok();
        // Hosts exempt their postmaster from access lists, so a detour is judged by the mail that needs it.
        let waiting = waiting_recipient(&queue, domain)
            .filter(|_| queue.fleet().is_some() && has_chosen_server(&queue, domain));
        if let Some(watch) = Watch::of(&queue, domain) {
            let taken = watch.last_results(&view).and_then(|last_results| watch.taken(&view, &last_results));
            let taken = taken.unwrap_or_default();
            let is_proof = |it: &Mailbox| waiting.is_none() || Some(it) != postmaster.as_ref();
            if taken.iter().any(is_proof) || queue.fleet().is_none() {
                return (!taken.is_empty()).then_some(Asked::Taken(taken));
            }
        }
        // The domain under a wide route may be made up, so its denial tells only in a comparison.
        let route = queue.route(domain).filter(|(name, _)| *name == domain || !matches!(way, Way::Direct));
        // A stranger's MX is not ours to question.
        let has_own_hosts =
            route.and_then(|(_, it)| it.route.as_ref()).is_some_and(|it| !it.hosts.is_empty());
        let known = listed(&queue, domain, 1).pop().filter(|_| queue.fleet().is_some()).or(postmaster);
        waiting.or(known.filter(|_| has_own_hosts)).map(Asked::Unproven)
    }

    /// Asks the host, as far as RCPT.
    async fn ask(&self, connection: &mut Connection, asked: &Asked) -> ProbeResult {
        let (recipients, postmaster) = match asked {
            Asked::Taken(taken) | Asked::Expected(taken) => {
                (&taken[..], taken.first().and_then(|it| postmaster_of(it.domain()).ok()))
            }
            Asked::Senders => (&[][..], None),
            Asked::Unproven(address) => (&[][..], Some(address.clone())),
        };
        let config = self.delivery.config();
        let senders = [config.settings.postmaster.as_str(), ""];
        let plan = ProbePlan { senders: &senders, recipients, postmaster: postmaster.as_ref() };
        let answers = recipient_probe::probe(connection, &plan, clock::after(RECIPIENTS_TIMEOUT)).await;
        // A host may refuse one sender, such as the null sender, and take other mail.
        if matches!(asked, Asked::Senders) && answers.took_sender {
            return ProbeResult { doubt: answers.doubt, ..Default::default() };
        }
        answers
    }

    /// Connects, greets and encrypts as a delivery would, asks for the addresses, and quits.
    async fn probe(
        &self,
        host: Host,
        next_hop: &NextHop,
        tunnel: Option<&Tunnel>,
        questions: &Questions,
        time_limit: Duration,
    ) -> (HostProbe, Option<ConnectionError>) {
        let began = clock::now();
        let mut dialer = self.delivery.config().checking_dialer(next_hop, tunnel.cloned());
        if questions.for_report.is_none() && tunnel.is_none() {
            dialer.connect_timeout = dialer.connect_timeout.min(STEERING_CONNECT_TIMEOUT);
        }
        let opened = timeout(time_limit, dialer.open(&host, next_hop.tls_min, Duration::MAX)).await;
        let opened = opened.unwrap_or_else(|_| Err(ConnectionError::no_answer(time_limit)));
        let took = clock::now().duration_since(began);
        match opened {
            Ok(mut connection) => {
                let for_report = questions.for_report.as_ref();
                let may_ask = host.is_of_route || connection.why_clear.is_some();
                let otherwise = for_report.map(|asked| if may_ask { asked } else { &Asked::Senders });
                let asked = questions.usual.as_ref().or(otherwise);
                let answers = match asked {
                    Some(asked) => self.ask(&mut connection, asked).await,
                    None => ProbeResult::default(),
                };
                let refusal = asked.and_then(|asked| asked.refusal(&answers));
                let weakness =
                    answers.weak_session(&connection).filter(|_| for_report.is_some() && refusal.is_none());
                let refusal = refusal.or(weakness);
                let session = ProbedSession {
                    tls: connection.tls.clone(),
                    trust: connection.tls.as_ref().map(|_| trust_word(&host.tls_requirement, host.is_proven)),
                    why_clear: connection.why_clear.clone(),
                    doubt: answers.doubt.filter(|_| refusal.is_none()),
                };
                connection.quit().await;
                (HostProbe { host, took, session: Some(session) }, refusal)
            }
            Err(error) => (HostProbe { host, took, session: None }, Some(error)),
        }
    }
}
