//! Pure. What a fleet means for this cluster's mail: its counts and its problems.

use holdfast_core::queue::Queue;
use holdfast_core::text::counted;
use holdfast_relay::trace::outline::Outline;
use serde::{Deserialize, Serialize};

/// A cluster's place in its fleet, as part of its status.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FleetHealth {
    /// The fleet's clusters.
    #[serde(flatten)]
    pub outline: Outline,
    /// Copies of other clusters' messages.
    pub copies: usize,
    /// Messages and copies that wait for an heir.
    pub stranded: usize,
    /// True while the cluster takes mail without copies.
    pub alone: bool,
}

impl FleetHealth {
    /// Reads `queue`; `None` outside a fleet.
    pub fn of(queue: &Queue) -> Option<FleetHealth> {
        let fleet = queue.fleet()?;
        Some(FleetHealth {
            outline: Outline::of(fleet),
            copies: queue.copy_totals().messages,
            stranded: queue.holdings().stranded.values().sum(),
            alone: fleet.is_alone,
        })
    }
}

/// Counts the messages that the leader holds for want of a lease; 0 on a follower.
pub fn awaiting_lease(queue: &Queue) -> usize {
    if queue.holds_shared_mail() { queue.totals().messages - queue.holdings().unshared } else { 0 }
}

/// Lists the ways in which the fleet stops or endangers the mail in a leader's `queue`.
pub fn problems(queue: &Queue) -> Vec<String> {
    let Some(fleet) = queue.fleet() else { return Vec::new() };
    let (mut problems, roster) = (Vec::new(), &fleet.roster);
    if let held @ 1.. = awaiting_lease(queue) {
        problems.push(format!(
            "it holds {}, because no other datacenter grants a lease",
            counted(held, "message")
        ));
    }
    if fleet.is_alone {
        problems.push("its datacenter stands alone, and keeps new mail nowhere else".into());
    }
    for (home, count) in queue.holdings().stranded {
        let heir = roster.heir_of(home).map_or("no datacenter", |heir| roster.name_of(heir));
        problems.push(format!(
            "{heir} has yet to adopt {} of {}",
            counted(count, "stranded message"),
            roster.name_of(home)
        ));
    }
    problems
}
