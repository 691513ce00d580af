//! Pure. The facts about all routes that periodic work needs. The table keeps them until a route
//! changes, so that an idle node's cost does not grow with the number of domains.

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
