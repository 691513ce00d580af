//! Finds mail that waits only because of the node that leads, and hands leadership over for it.
//!
//! | step | node | does |
//! | --- | --- | --- |
//! | 1 | leader | asks about the domains whose server has been down, silent or refusing for [`DOUBT_AFTER`] |
//! | 2 | followers | try them, and answer |
//! | 3 | leader | tries those that a follower reached; if it still fails, they are stranded |
//! | 4 | leader | asks also about the busiest domains that it serves |
//! | 5 | leader | hands over if [`best_trade`] finds a better leader |
//! | 6 | leader | in a fleet, seeks [`Detours`] for the routed domains that stay down |
//!
//! A server is silent if it has answered nothing for 5 s, and then takes no connection within 4 s.
//! A follower that fails tries again after 15 s, and then ever later, up to 15 minutes. Mail is
//! counted in recipients that wait, or were delivered in this hour or the last. `status`, the
//! panel's cluster page and an alert report the stranded domains.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use holdfast_base::background::BackgroundJob;
use holdfast_base::clock;
use holdfast_base::sync::lock;
use holdfast_cluster::ClusterReport;
use holdfast_relay::deliver::host::next_hop::{has_chosen_server, without_customer};
use holdfast_relay::deliver::reach::{Reach, Stranded, Trade, best_trade};
use holdfast_relay::deliver::shape::{DomainShape, DomainState};
use holdfast_tenancy::View;
use holdfast_tenancy::last_results::is_refused;

use super::context::{Operations, next_hop};
use super::detours::Detours;
use super::node_status::NodeStatus;
use super::route_check::{Purpose, Way};
use super::route_survey::{amount_of_mail, domain_under};
use super::silent_ways::SilentWays;
use super::succession::is_as_fit;

const POLL_INTERVAL: Duration = Duration::from_secs(2);
/// Time for one round, which may try destinations three times over.
const ROUND_MAX: Duration = Duration::from_mins(10);

/// Time that a destination is down before other nodes try it.
const DOUBT_AFTER: Duration = Duration::from_secs(10);
/// The largest domains with waiting mail that the leader looks at.
const DOMAINS_SURVEYED: usize = 500;
/// Most domains that the leader asks about, of those that are down and of those that it serves.
const ASKED_MAX: usize = 64;
/// Time for which a success counts. A failure counts at first for a quarter of it, then ever longer.
const SUCCESS_LIFETIME: Duration = Duration::from_secs(60);
const FAILURE_LIFETIME_MAX: Duration = Duration::from_mins(15);
/// Time that a node leads before a hand-over that harms any mail. It keeps two leaders from alternating.
const TENURE_MIN: Duration = Duration::from_mins(10);
/// Time for open transactions, and for the next leader to take over.
const HAND_OVER_TIMEOUT: Duration = Duration::from_secs(10);
/// Pause between two hand-overs by this node, and after a failed one.
const HAND_OVER_PAUSE: Duration = Duration::from_secs(30);

/// The result of trying a domain from this node.
struct Attempt {
    result: Result<(), String>,
    at: Instant,
    lifetime: Duration,
}

/// The state of the watch within one term and role.
struct Watch {
    since: Instant,
    attempts: BTreeMap<String, Attempt>,
    down_since: BTreeMap<String, Instant>,
    /// Also the domains whose mail is deferred. Other datacenters overwrite the record of a refusal.
    stuck_since: BTreeMap<String, Instant>,
    silent_ways: SilentWays,
    detours: Detours,
}

impl Operations {
    /// Plays this node's part for as long as it runs.
    pub(crate) async fn watch_for_stranded_mail(self: Arc<Self>, job: BackgroundJob) {
        let mut term = None;
        let mut watch = Watch::new();
        let mut next_hand_over = clock::now();
        loop {
            job.rest(POLL_INTERVAL).await;
            job.begin_round(ROUND_MAX);
            self.tunnels.close_idle();
            let leading = job.leading();
            if std::mem::replace(&mut term, leading) != leading {
                watch = Watch::new();
                watch.detours.install(&self);
                self.delivery.set_reach(Reach::default());
            }
            if leading.is_none() {
                self.delivery.set_reach(Box::pin(watch.answer(&self)).await);
                continue;
            }
            let (reach, trade) = Box::pin(watch.ask(&self)).await;
            let known = self.delivery.reach();
            for it in
                reach.stranded.iter().filter(|it| !known.stranded.iter().any(|old| old.domain == it.domain))
            {
                let Stranded { domain, why, reached_by, .. } = it;
                tracing::warn!(domain, why, ?reached_by, "only other nodes reach this destination");
            }
            self.delivery.set_reach(Reach { detours: watch.detours.names(), ..reach });
            let is_settled = clock::now() >= watch.since + TENURE_MIN;
            if let Some(Trade { node, helps, harms }) = trade
                && (harms == 0 || is_settled)
                && clock::now() >= next_hand_over
                && job.leading() == leading
            {
                tracing::warn!(to = node, helps, harms, "another node reaches more: handing leadership over");
                // A panic between its steps would leave delivery paused.
                let delivery = self.delivery.clone();
                let hand_over = async move {
                    delivery.hand_over(Some(node), HAND_OVER_TIMEOUT).await;
                };
                self.background.guard("stranded_mail", Box::pin(hand_over)).await;
                next_hand_over = clock::after(HAND_OVER_PAUSE);
            } else if lock(&self.queue).fleet().is_some() {
                Box::pin(watch.seek_detours(&self)).await;
            }
        }
    }
}

impl Watch {
    fn new() -> Watch {
        Watch {
            since: clock::now(),
            attempts: BTreeMap::new(),
            down_since: BTreeMap::new(),
            stuck_since: BTreeMap::new(),
            silent_ways: SilentWays::default(),
            detours: Detours::default(),
        }
    }

    async fn seek_detours(&mut self, operations: &Operations) {
        let down = self.stuck_since.iter().filter(|(_, since)| clock::now() >= **since + DOUBT_AFTER);
        // A stranger's server may compare our address with our name.
        let chosen = down.map(|it| it.0.clone()).filter(|it| has_chosen_server(&lock(&operations.queue), it));
        let chosen = Vec::from_iter(chosen);
        self.detours.renew(operations, &chosen).await;
    }

    /// Tries the domains that the leader asks about.
    async fn answer(&mut self, operations: &Operations) -> Reach {
        let report = operations.cluster.shared_report().await;
        let leader = report.leader.and_then(|leader| NodeStatus::of_member(&report, leader));
        let mut asked = leader.map(|status| status.reach.asked).unwrap_or_default();
        asked.truncate(2 * ASKED_MAX);
        self.try_only(operations, asked).await;
        let answers = self.attempts.iter().map(|(domain, attempt)| (domain.clone(), attempt.result.is_ok()));
        Reach { answers: answers.collect(), ..Reach::default() }
    }

    /// Returns the leader's questions and findings, and a better leader if there is one.
    async fn ask(&mut self, operations: &Operations) -> (Reach, Option<Trade>) {
        let domains = operations.delivery.shape(DOMAINS_SURVEYED).domains;
        Box::pin(self.silent_ways.renew(operations, &domains)).await;
        let doubted = self.doubted(operations, domains);
        if doubted.is_empty() {
            self.attempts.clear();
            return (Reach::default(), None);
        }
        let report = operations.cluster.report().await;
        let mut others = answers_of_others(&report, operations.cluster.id());
        let reached_by = |domain: &String| -> Vec<u64> {
            others.iter().filter(|(_, it)| it.answers.get(domain) == Some(&true)).map(|(id, _)| *id).collect()
        };
        // The leader tries after the follower, or a destination that has just come back would mislead.
        let reached = doubted.keys().filter(|domain| !reached_by(domain).is_empty());
        self.try_only(operations, reached.cloned().collect()).await;
        let stranded = Vec::from_iter(self.attempts.iter().filter_map(|(domain, attempt)| {
            let why = attempt.result.clone().err()?;
            Some(Stranded {
                domain: domain.clone(),
                waiting: doubted[domain],
                why,
                reached_by: reached_by(domain),
            })
        }));
        let served = if stranded.is_empty() { BTreeMap::new() } else { self.served(operations).await };
        let mail = |it: &Stranded| (it.domain.clone(), amount_of_mail(&lock(&operations.queue), &it.domain));
        others.retain(|id, _| is_as_fit(&report, *id, operations.cluster.id()));
        let trade = best_trade(&stranded.iter().map(mail).collect(), &served, &others);
        let asked = doubted.into_keys().chain(served.into_keys()).collect();
        (Reach { asked, stranded, ..Reach::default() }, trade)
    }

    /// Returns the domains that have been down for long enough, with their waiting recipients.
    fn doubted(&mut self, operations: &Operations, mut down: Vec<DomainShape>) -> BTreeMap<String, u64> {
        let silent_since = |it: &DomainShape| self.silent_ways.since(it);
        let is_ordinary = |it: &DomainShape| {
            // Notices and guarded mail have destinations that strangers choose, and that nobody else may try.
            let ordinary = next_hop(&lock(&operations.queue), &it.domain).map(|hop| hop.destination);
            ordinary.as_deref() == it.destination.as_deref().map(without_customer)
        };
        // A host that refuses one domain may serve others, so its mail is only deferred.
        let is_down = |it: &DomainShape| match it.state {
            _ if silent_since(it).is_some() => true,
            DomainState::Deferred => {
                is_refused(&View::new(&lock(&operations.queue), clock::wall()), &it.domain)
            }
            state => state == DomainState::Down,
        };
        let now = clock::now();
        let since = |known: &BTreeMap<String, Instant>, all: &[DomainShape]| {
            let since = |it: &DomainShape| known.get(&it.domain).copied().or(silent_since(it)).unwrap_or(now);
            all.iter().map(|it| (it.domain.clone(), since(it))).collect()
        };
        // A detour also carries mail that asks for its own kind of TLS.
        let has_usual_way = |it: &DomainShape| {
            let destination = it.destination.as_deref().map(without_customer);
            is_ordinary(it)
                || operations.destinations_of(&it.domain).iter().any(|it| Some(&**it) == destination)
        };
        down.retain(|it| {
            let is_stuck =
                matches!(it.state, DomainState::Down | DomainState::Deferred | DomainState::Throttled);
            (is_stuck || silent_since(it).is_some()) && has_usual_way(it)
        });
        self.stuck_since = since(&self.stuck_since, &down);
        down.retain(|it| is_ordinary(it) && is_down(it));
        self.down_since = since(&self.down_since, &down);
        down.retain(|it| now >= self.down_since[&it.domain] + DOUBT_AFTER);
        down.into_iter().take(ASKED_MAX).map(|it| (it.domain, it.ages.total())).collect()
    }

    /// Returns the busiest destinations that are not down, each with its amount of mail.
    async fn served(&self, operations: &Operations) -> BTreeMap<String, u64> {
        let mut routes = operations.routes_by_mail().await;
        // Only routes with a domain's own name count their mail. The rest is shared among all others.
        let counted: u64 = routes.iter().map(|(_, mail)| mail).sum();
        let rest = operations.all_recent_mail().saturating_sub(counted);
        let wide = routes
            .extract_if(.., |(name, _)| name.starts_with(['.', '*']))
            .map(|(name, _)| domain_under(&name));
        let others = Vec::from_iter(wide.chain(operations.delivery.mx_domains_in_use()).take(ASKED_MAX / 4));
        let share = rest.div_ceil(others.len().max(1) as u64);
        let all = others.into_iter().map(|domain| (domain, share)).chain(routes);
        all.filter(|(domain, mail)| *mail > 0 && !self.down_since.contains_key(domain))
            .take(ASKED_MAX)
            .collect()
    }

    /// Renews the attempts at `domains` that are due, and forgets all others.
    async fn try_only(&mut self, operations: &Operations, mut domains: Vec<String>) {
        self.attempts.retain(|domain, _| domains.contains(domain));
        let now = clock::now();
        domains.retain(|domain| self.attempts.get(domain).is_none_or(|last| now >= last.at + last.lifetime));
        for (domain, result) in operations.try_domains(domains, Way::Direct, Purpose::Steering).await {
            let result = result.map(drop);
            let lifetime = match self.attempts.get(&domain).filter(|last| last.result.is_err()) {
                _ if result.is_ok() => SUCCESS_LIFETIME,
                Some(failure) => FAILURE_LIFETIME_MAX.min(2 * failure.lifetime),
                None => SUCCESS_LIFETIME / 4,
            };
            self.attempts.insert(domain, Attempt { result, at: clock::now(), lifetime });
        }
    }
}

fn answers_of_others(report: &ClusterReport, own: u64) -> BTreeMap<u64, Reach> {
    let others = report.nodes.keys().filter(|id| **id != own);
    others.filter_map(|id| Some((*id, NodeStatus::of_member(report, *id)?.reach))).collect()
}
