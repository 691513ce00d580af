//! Pure. What periodic work needs to know of all routes. The table keeps it until a route changes,
//! so that an idle node's cost does not grow with the number of domains.

use super::routes::RouteEntries;
use crate::queue::drill_domain;
use crate::queue::message::ClusterTime;
use crate::queue::quarantine::options::{IfAway, Profile};

/// The summary.
#[derive(PartialEq, Eq, Debug)]
pub struct RouteSummary {
    /// The shortest lifetime that a route sets.
    pub shortest_lifetime_ms: Option<u64>,
    /// The domain and the start of each drill that has a route.
    pub drills: Vec<(String, ClusterTime)>,
    /// Each combination of these two settings that a filtered domain has.
    pub filters: Vec<(Profile, IfAway)>,
}

impl RouteSummary {
    pub(super) fn of(entries: &RouteEntries) -> RouteSummary {
        let routes = || entries.values().filter_map(|entry| entry.route.as_ref());
        let drills = entries.iter().filter(|(domain, _)| drill_domain::is_reserved(domain));
        let mut filters = Vec::new();
        for filter in routes().filter(|it| it.filter).map(|it| (it.filter_profile, it.if_away)) {
            if !filters.contains(&filter) {
                filters.push(filter);
            }
        }
        RouteSummary {
            shortest_lifetime_ms: routes().filter_map(|it| it.lifetime_ms).min(),
            drills: drills.map(|(domain, entry)| (domain.clone(), entry.since)).collect(),
            filters,
        }
    }
}
