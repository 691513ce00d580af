//! Finds mail that waits because this datacenter cannot resolve names that another one can.
//!
//! The name servers may pass their trial, and still lack the way to one zone. A detour cannot help,
//! because lookups stay with the caller. Nor does the datacenter step aside: any customer can make
//! a zone fail for chosen resolvers. So this is only a problem in `status`.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use futures_util::future::join_all;
use holdfast_base::clock;

use super::context::Operations;
use super::route_survey::CONCURRENCY;

/// Time between two checks of a domain.
const PAUSE: Duration = Duration::from_secs(20);

/// The last check of a domain.
struct Checked {
    at: Instant,
    /// The datacenter that resolves it, if this one does not.
    resolved_by: Option<String>,
}

/// The checks of one term.
#[derive(Default)]
pub(super) struct Unresolved(BTreeMap<String, Checked>);

impl Unresolved {
    /// Returns each domain that only another datacenter resolves, with the name of that one.
    pub(super) fn domains(&self) -> BTreeMap<String, String> {
        self.0.iter().filter_map(|(domain, it)| Some((domain.clone(), it.resolved_by.clone()?))).collect()
    }

    /// Checks those of the domains that are `down` and due, the longest unchecked first.
    pub(super) async fn renew(&mut self, operations: &Operations, down: &[String]) {
        self.0.retain(|domain, _| down.contains(domain));
        let checked_at = |domain: &&String| self.0.get(*domain).map(|it| it.at);
        let is_due = |domain: &&String| checked_at(domain).is_none_or(|at| clock::now() >= at + PAUSE);
        let mut due = Vec::from_iter(down.iter().filter(is_due));
        due.sort_by_key(checked_at);
        due.truncate(CONCURRENCY);
        let results = join_all(due.iter().map(|domain| resolved_only_by(operations, domain))).await;
        for (domain, resolved_by) in due.into_iter().zip(results) {
            let was_known = self.0.get(domain).is_some_and(|it| it.resolved_by.is_some());
            if let Some(datacenter) = resolved_by.as_ref().filter(|_| !was_known) {
                tracing::warn!(domain, datacenter, "only another datacenter resolves this destination");
            }
            self.0.insert(domain.clone(), Checked { at: clock::now(), resolved_by });
        }
    }
}

async fn resolved_only_by(operations: &Operations, domain: &str) -> Option<String> {
    if !operations.fails_to_resolve(domain).await {
        return None;
    }
    let (exits, _) = operations.exits();
    let answers = join_all(exits.iter().map(|exit| operations.resolves_at(exit, domain))).await;
    let (exit, _) = exits.into_iter().zip(answers).find(|(_, resolves)| *resolves == Some(true))?;
    // A second try, or a zone that has just come back would mislead.
    operations.fails_to_resolve(domain).await.then_some(exit.name)
}
