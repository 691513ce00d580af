//! Pure. The mail that waits or is rejected under each of the operator's routes, and when it ends.
//!
//! No customer looks after this mail. Rejected mail for domains without a route counts under `*`.
//! Mail that waits for their MX is left out, because that server is a stranger's.

use std::collections::BTreeMap;

use holdfast_core::queue::drill_domain;

use super::domain::Owner;
use super::elsewhere::{Rejected, Waiting};
use super::timestamp::Timestamp;
use super::view::View;

/// Most domains with rejected mail that are looked at, because the queue is locked meanwhile.
const DOMAINS_MAX: usize = 20_000;

/// The mail of one route.
#[derive(Clone, Debug, Default)]
pub struct RouteMail {
    /// The route's name.
    pub name: String,
    /// The mail that waits.
    pub waiting: Waiting,
    /// The mail that is rejected.
    pub rejected: Rejected,
    /// Its lifetime; `None` while the route is paused or held, so that nothing expires.
    pub lifetime_s: Option<u64>,
}

impl RouteMail {
    /// True unless a customer or a drill has the domain or route `name`.
    pub fn is_operators(view: &View<'_>, name: &str) -> bool {
        !drill_domain::is_reserved(name) && !view.has(&Owner::key(name))
    }

    /// Returns a route without mail. `lifetime_s` is that of routes without their own.
    pub fn empty(view: &View<'_>, name: &str, lifetime_s: u64) -> RouteMail {
        let queue = view.queue();
        let lifetime_s = match queue.routes().get(name).map(|entry| &entry.route) {
            _ if queue.pause_covering(name).is_some() => None,
            Some(route) => route.as_ref().map(|it| it.lifetime_ms.map_or(lifetime_s, |ms| ms / 1000)),
            None => Some(lifetime_s),
        };
        RouteMail { name: name.into(), lifetime_s, ..RouteMail::default() }
    }

    /// Lists the routes that have mail, by name.
    pub fn all(view: &View<'_>, lifetime_s: u64) -> Vec<RouteMail> {
        let queue = view.queue();
        let is_operators = |name: &&str| RouteMail::is_operators(view, name);
        let empty = |name: &&str| RouteMail::empty(view, name, lifetime_s);
        let mut all = BTreeMap::<&str, RouteMail>::new();
        for domain in view.elsewhere().domains(queue).into_iter().filter(is_operators) {
            let Some((name, entry)) = queue.route(domain) else { continue };
            let has_server = entry.route.as_ref().is_some_and(|it| name != "*" || !it.hosts.is_empty());
            if has_server && queue.pause_covering(domain).is_none() {
                all.entry(name)
                    .or_insert_with_key(empty)
                    .waiting
                    .add(&view.waiting(domain).unwrap_or_default());
            }
        }
        for domain in
            view.elsewhere().rejecting_domains(queue).into_iter().filter(is_operators).take(DOMAINS_MAX)
        {
            let name = queue.route(domain).map_or("*", |(name, _)| name);
            all.entry(name).or_insert_with_key(empty).rejected.add(view.rejected(domain));
        }
        all.into_values().collect()
    }

    /// Returns the time at which the oldest waiting mail expires. With mail on hold, that is not known.
    pub fn waiting_ends_at(&self) -> Option<Timestamp> {
        let oldest = self.waiting.oldest_unix_s.filter(|_| self.waiting.on_hold == 0)?;
        Some(Timestamp(oldest).plus(self.lifetime_s?))
    }

    /// Returns the time at which the lifetime of the oldest rejected mail ends.
    pub fn rejected_ends_at(&self) -> Option<Timestamp> {
        Some(Timestamp(self.rejected.oldest_unix_s?).plus(self.lifetime_s?))
    }
}
