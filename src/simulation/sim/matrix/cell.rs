//! The cells of the matrix, and what may be expected of each.

use std::fmt;
use std::time::Duration;

use super::checker::{SERVED_WITHIN, TAKE_OVER_AFTER};

/// Something that mail depends on. The last three are no faults of ours, and must alarm nobody.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Part {
    Disk,
    PeerLink,
    FleetLink,
    Resolver,
    Clock,
    Scanner,
    Destination,
    LogReader,
    Load,
    CustomersServer,
    /// A name server that knows only the destinations.
    InternalResolver,
}

/// A way to fail.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Failure {
    Slow,
    Hung,
    Full,
    /// Too full for copies.
    Low,
    Narrow,
    /// Nobody can call it.
    NoCallsIn,
    /// It can call nobody.
    NoCallsOut,
    /// Only small packets get out.
    DropsLarge,
    /// Only small packets get in.
    DropsLargeIn,
    Refused,
    /// Hung for the zone of the destination alone.
    LacksZone,
    /// Hung for four seconds of every eight.
    Flapping,
}

/// Where it fails.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Place {
    Leader,
    /// The leader, in a fleet of two. The other datacenter has no other keeper.
    LeaderInPair,
    Follower,
    Datacenter,
}

/// One fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Cell {
    pub part: Part,
    pub failure: Failure,
    pub place: Place,
}

/// Lists the cells that make sense.
pub fn all() -> Vec<Cell> {
    use Failure::*;
    use Place::*;
    let everywhere = &[Leader, Follower, Datacenter][..];
    let nodes = &[Leader, Follower][..];
    let rows: [(Part, &[Failure], &[Place]); 16] = [
        (Part::Disk, &[Slow, Hung, Full, Flapping], everywhere),
        (Part::Disk, &[Slow, Hung, Low], &[LeaderInPair]),
        (Part::PeerLink, &[Slow, Hung, Narrow, Flapping], everywhere),
        (Part::PeerLink, &[NoCallsIn, NoCallsOut, DropsLarge, DropsLargeIn], nodes),
        (Part::PeerLink, &[Hung, NoCallsIn], &[LeaderInPair]),
        (Part::FleetLink, &[Slow, Hung, Narrow, NoCallsIn, NoCallsOut, Flapping], everywhere),
        (Part::FleetLink, &[DropsLarge], &[Datacenter]),
        (Part::FleetLink, &[NoCallsIn], &[LeaderInPair]),
        (Part::Resolver, &[Slow, Hung, NoCallsOut, LacksZone, Flapping], everywhere),
        (Part::Clock, &[Slow, Hung, Flapping], everywhere),
        (Part::Scanner, &[Slow, Hung, Refused, Flapping], everywhere),
        (Part::Destination, &[Slow, Hung, Refused, Flapping], everywhere),
        (Part::LogReader, &[Slow, Hung, Full, Flapping], everywhere),
        (Part::Load, &[Full], &[Leader]),
        (Part::CustomersServer, &[Hung, Refused], &[Leader]),
        (Part::InternalResolver, &[Hung], &[Follower]),
    ];
    let cells = |(part, failures, places): (Part, &'static [Failure], &'static [Place])| {
        failures
            .iter()
            .flat_map(move |&failure| places.iter().map(move |&place| Cell { part, failure, place }))
    };
    rows.into_iter().flat_map(cells).collect()
}

impl Cell {
    /// Returns the number of clusters in its world.
    pub fn clusters(self) -> u64 {
        match self {
            Cell { place: Place::LeaderInPair, .. } => 2,
            Cell { part: Part::FleetLink, .. } | Cell { place: Place::Datacenter, .. } => 3,
            _ => 1,
        }
    }

    /// True if nothing of ours is broken.
    pub fn is_control(self) -> bool {
        matches!(self.part, Part::Load | Part::CustomersServer | Part::InternalResolver)
    }

    /// True if the datacenter may be taken over, after which its heir repeats its last hand-offs.
    pub fn may_repeat_mail(self) -> bool {
        self.place == Place::Datacenter
            && matches!(self.part, Part::Disk | Part::PeerLink | Part::FleetLink | Part::Clock)
    }

    /// Returns the time within which the healthy parts must serve the mail.
    pub fn limit(self) -> Duration {
        SERVED_WITHIN + if self.place == Place::Datacenter { TAKE_OVER_AFTER } else { Duration::ZERO }
    }

    /// True if a node with this fault cannot be part of a quorum.
    pub fn breaks_quorum(self) -> bool {
        match self.part {
            Part::PeerLink => true,
            Part::Disk | Part::Clock => !matches!(self.failure, Failure::Slow | Failure::Low),
            _ => false,
        }
    }

    /// Returns words of which a problem must have one. Without any, the fault need not show.
    pub fn names(self) -> &'static [&'static str] {
        use Failure::*;
        match (self.part, self.failure, self.place) {
            (Part::Disk, Hung, Place::Datacenter) => &["disk", "no leader"],
            (Part::Disk, ..) => &["disk"],
            (Part::PeerLink, ..) => &["cannot call", "does not answer", "no leader"],
            (Part::FleetLink, ..) => &["other datacenter", "is unreachable", "silent"],
            // It has no lookup to fail until it leads.
            (Part::Resolver, NoCallsOut, Place::Follower) => &[],
            (Part::Resolver, Slow | Hung | NoCallsOut, _) => &["name server"],
            (Part::Clock, Flapping, Place::Datacenter) => &[],
            (Part::Clock, Hung | Flapping, _) => {
                &["cannot call", "does not answer", "is unreachable", "silent"]
            }
            (Part::Scanner, Hung | Refused, _) => &["scanner"],
            (Part::LogReader, Hung | Full, _) => &["mail log"],
            _ => &[],
        }
    }
}

impl fmt::Display for Cell {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}/{:?}/{:?}", self.part, self.failure, self.place)
    }
}
