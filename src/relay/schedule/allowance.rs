//! Pure. A cluster's part of a route's limits, which hold for its whole fleet.
//!
//! Limits apply to a destination, which is shared by all routes with the same hosts, TLS options
//! and limits. Two such routes with `--max-connections 5` get five connections together. Under
//! `--mx` each domain is a destination, and messages with a TLS requirement of their own form
//! another. The rate counts refused transactions too.
//!
//! Limits need feature level 9. In JSON, a route's `limits` has `connections`,
//! `messages_per_connection` and `messages_per_hour`.

use super::job::{DestinationId, limits_of};

/// What a cluster may use of a route's limits. A value counts only if the route has that limit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Allowance {
    /// Connections.
    pub connections: u32,
    /// Messages in an hour.
    pub per_hour: u32,
}

impl Allowance {
    /// Returns all that the name of `destination` allows.
    pub fn whole(destination: &DestinationId) -> Allowance {
        let limits = limits_of(destination);
        let [connections, per_hour] =
            [limits.connections, limits.messages_per_hour].map(|it| it.map_or(0, u32::from));
        Allowance { connections, per_hour }
    }
}

/// The work of a destination with such limits.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Demand {
    /// Jobs that are ready.
    pub ready: u32,
    /// Connections that are open.
    pub open: u32,
}
