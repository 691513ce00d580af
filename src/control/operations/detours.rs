//! Sends a domain's mail through another datacenter while its server refuses this one.
//!
//! The leader tries a server that has been down through each tunnel, and then directly. Checks
//! repeat, so a detour ends when the server admits us, and moves when its datacenter fails.
//! A way on which the server has lately denied mail after RCPT fails, whatever its check says.
//!
//! * A detour needs feature level 20, and a server whose address is public or in `[panel]
//!   private_networks`. So does a check from another datacenter.
//! * It begins once delivery has failed for 10 s, and ends within five minutes after the server
//!   admits us again. A leader considers the 500 domains with the most queued mail.
//! * If our name servers give no answer about the server, the other datacenter resolves it, with
//!   DANE and MTA-STS.
//! * Mail to the smarthost of the route `*` can take a detour. Mail to MX hosts under `*`, or
//!   without a route, cannot.
//! * A reply such as `Relay access denied` from a route's host bounces mail only at the fifth
//!   attempt, which leaves time for a detour. A 4yz reply with such words leads to one too. For
//!   other wording, an operator's route must not have `--wait-if-refused false`.
//! * Checks stop at RCPT, and miss a server that refuses later. Then the mail itself is tried
//!   through each datacenter in turn, and directly again every few minutes.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use futures_util::future::join_all;
use holdfast_base::clock;
use holdfast_base::sync::lock;
use holdfast_core::queue::message::TlsRequest;
use holdfast_relay::deliver::host::next_hop::next_hop_under;
use holdfast_relay::schedule::DestinationId;

use super::context::Operations;
use super::route_check::{Purpose, Way};
use super::tunnel::Exit;

/// First and longest pause between two checks of a domain.
const PAUSES: (Duration, Duration) = (Duration::from_secs(15), Duration::from_mins(5));

/// Most domains in one round of checks.
const CHECKED_MAX: usize = 64;

const LATE_DENIAL: &str = "it denies us after RCPT";

/// The last check of a domain.
struct Checked {
    at: Instant,
    pause: Duration,
    /// The way that its mail takes; `None` for the direct one.
    exit: Option<Exit>,
    /// The datacenters that were tried since the direct way was.
    tried: BTreeSet<String>,
}

/// The detours of one term.
#[derive(Default)]
pub(super) struct Detours(BTreeMap<String, Checked>);

impl Operations {
    /// Returns those of `domains` that this node does not reach, each with the reason.
    pub(super) async fn unreached_directly(&self, domains: Vec<String>) -> BTreeMap<String, String> {
        let mut tried = self.try_domains(domains.clone(), Way::Compared, Purpose::Steering).await;
        let failure = |domain: String| {
            tried
                .remove(&domain)
                .map_or(Some("no answer in time".into()), Result::err)
                .or_else(|| self.is_denied_late(&domain, None).then(|| LATE_DENIAL.into()))
                .map(|why| (domain, why))
        };
        domains.into_iter().filter_map(failure).collect()
    }

    /// Returns those of `domains` that another datacenter reaches, each with the first that does.
    pub(super) async fn reached_elsewhere(&self, domains: &[String]) -> BTreeMap<String, Exit> {
        let exits = self.exits().0;
        let mut reached = BTreeMap::new();
        let tries = Vec::from_iter(
            exits
                .iter()
                .map(|it| self.try_domains(domains.into(), Way::Through(&it.tunnel), Purpose::Steering)),
        );
        for (exit, results) in exits.iter().zip(join_all(tries).await) {
            let passed = results.into_iter().filter(|(_, result)| result.is_ok());
            for (domain, _) in passed.filter(|it| !self.is_denied_late(&it.0, Some(exit))) {
                reached.entry(domain).or_insert_with(|| exit.clone());
            }
        }
        reached
    }

    fn is_denied_late(&self, domain: &str, exit: Option<&Exit>) -> bool {
        let destinations = self.destinations_of(domain);
        let config = self.delivery.config();
        let denials = lock(&config.late_denials);
        destinations.iter().any(|it| denials.has(it, exit.map(|exit| &*exit.name), clock::now()))
    }

    /// Returns the destination of a domain's mail for each kind of TLS that a message may ask for.
    pub(super) fn destinations_of(&self, domain: &str) -> [DestinationId; TlsRequest::DISTINCT.len()] {
        let queue = lock(&self.queue);
        let route = queue.route(domain).and_then(|(_, entry)| entry.route.as_ref());
        TlsRequest::DISTINCT.map(|tls| next_hop_under(route, domain, tls).destination)
    }
}

fn route_of(operations: &Operations, domain: &str) -> String {
    lock(&operations.queue).route(domain).map(|it| it.0.to_owned()).unwrap_or_default()
}

impl Detours {
    /// Returns each domain that has one, with the datacenter's name.
    pub(super) fn names(&self) -> BTreeMap<String, String> {
        self.0
            .iter()
            .filter_map(|(domain, it)| Some((domain.clone(), it.exit.as_ref()?.name.clone())))
            .collect()
    }

    /// Checks those domains that are due, of the ones with a detour and the ones that are `down`.
    pub(super) async fn renew(&mut self, operations: &Operations, down: &[String]) {
        self.0.retain(|domain, it| it.exit.is_some() || down.contains(domain));
        let is_due = |domain: &&String| {
            let pause = |it: &Checked| match &it.exit {
                exit if operations.is_denied_late(domain, exit.as_ref()) => PAUSES.0,
                Some(_) if down.contains(domain) => it.pause.min(4 * PAUSES.0),
                _ => it.pause,
            };
            self.0.get(*domain).is_none_or(|it| clock::now() >= it.at + pause(it))
        };
        let all = down.iter().chain(self.0.keys().filter(|it| !down.contains(it)));
        let mut due = Vec::from_iter(all.filter(is_due).cloned());
        due.sort_by_key(|domain| self.0.get(domain).map(|it| it.at));
        due.truncate(CHECKED_MAX);
        let mut reached = operations.reached_elsewhere(&due).await;
        // The direct try comes last, or a server that has just come back would mislead.
        let direct = operations.unreached_directly(reached.keys().cloned().collect()).await;
        let mut begun = Vec::new();
        for domain in due {
            let last = self.0.get(&domain);
            // After a slow round the home's denial may have expired. The untried datacenters still come first.
            let mut tried = last.map(|it| it.tried.clone()).unwrap_or_default();
            let denied = last
                .and_then(|it| it.exit.as_ref())
                .filter(|_| reached.get(&domain).is_some_and(|next| !tried.contains(&next.name)))
                .filter(|it| operations.is_denied_late(&domain, Some(it)));
            let why = direct.get(&domain).map(String::as_str).or(denied.map(|_| LATE_DENIAL));
            let exit = why.and(reached.remove(&domain));
            match &exit {
                Some(exit) => _ = tried.insert(exit.name.clone()),
                None => tried.clear(),
            }
            let last =
                last.filter(|it| it.exit.as_ref().map(|it| &it.name) == exit.as_ref().map(|it| &it.name));
            if let Some(exit) = exit.as_ref().filter(|_| last.is_none()) {
                tracing::warn!(
                    domain,
                    why,
                    through = exit.name,
                    "only another datacenter reaches this destination"
                );
                begun.push(domain.clone());
            }
            let pause = last.map_or(PAUSES.0, |it| PAUSES.1.min(2 * it.pause));
            self.0.insert(domain, Checked { at: clock::now(), pause, exit, tried });
        }
        let way_of = |domain: &String| {
            let [destination, ..] = operations.destinations_of(domain);
            lock(&operations.delivery.config().detours).get(&destination).map(|it| it.through.clone())
        };
        let mut begun = Vec::from_iter(begun.into_iter().map(|domain| (way_of(&domain), domain)));
        self.install(operations);
        // Domains may share a destination, and each try on a way that is denied brings a bounce nearer.
        begun.retain(|(before, domain)| way_of(domain) != *before);
        if !begun.is_empty() {
            operations
                .delivery
                .reroute(begun.iter().flat_map(|it| operations.destinations_of(&it.1)).collect());
        }
        for route in BTreeSet::from_iter(begun.iter().map(|(_, domain)| route_of(operations, domain))) {
            operations.delivery.retry_now(operations.waiting_under_route(&route).await);
        }
    }

    /// Tells delivery the destinations that have a detour.
    pub(super) fn install(&self, operations: &Operations) {
        let mut tunnels = BTreeMap::new();
        // Of the domains that share a destination, the one that was checked last decides.
        let mut all = Vec::from_iter(&self.0);
        all.sort_by_key(|(_, it)| it.at);
        for (domain, exit) in all.into_iter().filter_map(|(domain, it)| Some((domain, it.exit.as_ref()?))) {
            tunnels.extend(operations.destinations_of(domain).map(|it| (it, exit.tunnel.clone())));
        }
        *lock(&operations.delivery.config().detours) = tunnels;
    }
}
