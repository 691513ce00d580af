//! Tries many domains from this node, without sending mail.
//!
//! `doctor` and every drill use this for the 1,000 busiest destinations. `doctor` warns of each
//! route that fails, and of each whose host did not accept the test for another reason than an
//! unknown recipient. A survey is less thorough than `route check`:
//!
//! - It allows 15 s for a host and 45 s in all, so a slow host may count as unreachable.
//! - It knows no real domain under `.parent` or `*`, and so stops after MAIL there.
//! - Of the domains that share a destination it tests only the busiest. The others get the same
//!   warning, marked `for another domain on the same host`.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::StreamExt;
use holdfast_base::sync::lock;
use holdfast_core::queue::{Queue, drill_domain};
use holdfast_relay::deliver::client::recipient_probe::Doubt;
use holdfast_relay::deliver::host::candidate::ResolveError;
use holdfast_relay::schedule::DestinationId;
use holdfast_tenancy::flow::recent_deliveries;
use serde::{Deserialize, Serialize};

use super::context::{Operations, next_hop};
use super::route_check::{Purpose, Way, has_exact_route};

/// Destinations that one survey tries, and those that it tries at the same time.
const DESTINATIONS_MAX: usize = 1000;
pub(super) const CONCURRENCY: usize = 64;
/// Time for a whole survey. It is shorter than the command line waits for a line.
const SURVEY_TIMEOUT: Duration = Duration::from_secs(45);

/// The routes as one node finds them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RouteSurvey {
    /// The routes that were tried, each with the reason why its mail would not go now.
    pub routes: BTreeMap<String, Option<String>>,
    /// Those whose host accepted a recipient. Older versions do not say.
    #[serde(default)]
    pub confirmed: BTreeSet<String>,
    /// Those that passed although their host refused or deferred the test, each with its reply.
    #[serde(default)]
    pub declined: BTreeMap<String, String>,
    /// Those whose host called every recipient of the test unknown.
    #[serde(default)]
    pub unknown_recipients: BTreeSet<String>,
    /// Routes that were left out for their number, or for lack of time.
    pub untried: usize,
}

impl RouteSurvey {
    /// Returns the host's reply if it permanently refused a test of `route` itself.
    pub fn refusal_of(&self, route: &str) -> Option<&String> {
        // A reply that was given for another domain starts with those words, not with its code.
        self.declined.get(route).filter(|reply| reply.starts_with('5'))
    }

    fn add(&mut self, route: String, result: Result<Option<Doubt>, String>) {
        match &result {
            Ok(None) => _ = self.confirmed.insert(route.clone()),
            Ok(Some(Doubt::Declined(reply))) => _ = self.declined.insert(route.clone(), reply.clone()),
            Ok(Some(Doubt::UnknownRecipient(_))) => _ = self.unknown_recipients.insert(route.clone()),
            Ok(Some(Doubt::NoRecipientTried)) | Err(_) => {}
        }
        self.routes.insert(route, result.err());
    }
}

/// Counts the recipients of `domain` that wait or were recently delivered.
pub(super) fn amount_of_mail(queue: &Queue, domain: &str) -> u64 {
    recent_deliveries(queue, Some(domain))
        + queue.backlog().of(domain).map_or(0, |backlog| backlog.recipients)
}

/// Returns a domain that the route `name` covers.
pub(super) fn domain_under(name: &str) -> String {
    match name {
        "*" => "any.invalid".into(),
        _ if name.starts_with('.') => format!("any{name}"),
        _ => name.into(),
    }
}

impl Operations {
    /// Counts the recipients of all domains that wait or were recently delivered.
    pub(super) fn all_recent_mail(&self) -> u64 {
        let queue = lock(&self.queue);
        recent_deliveries(&queue, None) + queue.backlog().recipients
    }

    /// Tries the routes, the busiest first. A paused route fails.
    pub async fn survey_routes(&self) -> RouteSurvey {
        let names = Vec::from_iter(self.routes_by_mail().await.into_iter().map(|(name, _)| name));
        let domains = names.iter().map(|name| domain_under(name)).collect();
        let mut tried = self.try_domains(domains, Way::Direct, Purpose::Survey).await;
        let mut survey = RouteSurvey::default();
        for name in names {
            let domain = domain_under(&name);
            match (self.pause_covering(&domain), tried.remove(&domain)) {
                (Some((_, pause)), _) => survey.add(name, Err(pause.to_string())),
                (None, Some(result)) => survey.add(name, result),
                (None, None) => survey.untried += 1,
            }
        }
        survey
    }

    /// Lists the routes that have a destination of their own, with their mail, the busiest first.
    pub(super) async fn routes_by_mail(&self) -> Vec<(String, u64)> {
        let names = Vec::from_iter(lock(&self.queue).routes().iter().filter_map(|(name, entry)| {
            let has_destination = !entry.route.as_ref()?.hosts.is_empty() || !name.starts_with(['.', '*']);
            (has_destination && !drill_domain::is_reserved(name)).then(|| name.to_string())
        }));
        let mut routes = Vec::new();
        for name in names {
            // One lock for each route, because Raft waits for the queue.
            let mail = amount_of_mail(&lock(&self.queue), &name);
            routes.push((name, mail));
            tokio::task::consume_budget().await;
        }
        routes.sort_by_key(|(_, mail)| Reverse(*mail));
        routes
    }

    /// Tries each destination of `domains` with the first of its domains. The result lacks those that
    /// were not tried.
    pub(super) async fn try_domains(
        &self,
        domains: Vec<String>,
        way: Way<'_>,
        purpose: Purpose,
    ) -> BTreeMap<String, Result<Option<Doubt>, String>> {
        let mut hops = Vec::new();
        let mut covered = BTreeMap::<(DestinationId, bool), Vec<String>>::new();
        for domain in domains {
            let Some(hop) = next_hop(&lock(&self.queue), &domain) else { continue };
            // The test of a made-up domain ends at MAIL, so it cannot stand for a real one.
            let is_made_up = purpose == Purpose::Survey && !has_exact_route(&lock(&self.queue), &domain);
            let same = covered.entry((hop.destination.clone(), is_made_up)).or_default();
            hops.extend(same.is_empty().then(|| (domain.clone(), hop, is_made_up)));
            same.push(domain);
            tokio::task::consume_budget().await;
        }
        hops.truncate(DESTINATIONS_MAX);
        let attempts = futures_util::stream::iter(hops).map(|(domain, hop, is_made_up)| async move {
            let result = Box::pin(self.try_hosts(&domain, &hop, way, purpose, None)).await;
            ((hop.destination, is_made_up), result)
        });
        let results = attempts.buffer_unordered(CONCURRENCY).take_until(tokio::time::sleep(SURVEY_TIMEOUT));
        let mut tried = BTreeMap::new();
        for (group, result) in results.collect::<Vec<_>>().await {
            let Ok(verdict) = result else { continue };
            // A permanent failure may concern only the domain that was tried.
            let count = if matches!(verdict, Err(ResolveError::Failed(_))) { 1 } else { usize::MAX };
            let verdict =
                verdict.map_err(|(ResolveError::Temporary(why) | ResolveError::Failed(why))| why.text);
            let mut domains = covered.remove(&group).into_iter().flatten().take(count);
            tried.extend(domains.next().map(|first| (first, verdict.clone())));
            // The host may serve only the domain that was tried, so the others share only bad news.
            let verdict = verdict.map(|doubt| match doubt {
                Some(Doubt::Declined(reply)) => {
                    Some(Doubt::Declined(format!("for another domain on the same host: {reply}")))
                }
                _ => Some(Doubt::NoRecipientTried),
            });
            tried.extend(domains.map(|domain| (domain, verdict.clone())));
        }
        tried
    }
}
