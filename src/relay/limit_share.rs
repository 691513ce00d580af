//! Pure. Divides limits among the clusters of a fleet that deliver mail.

use std::num::NonZeroU32;

use holdfast_core::queue::Queue;
use holdfast_core::queue::tables::routes::RouteLimits;

/// This cluster's part of each limit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LimitShare {
    /// The other clusters that deliver.
    others: u32,
    /// Those of them with a lower number. They get a remainder first.
    before: u32,
}

impl LimitShare {
    /// Returns the share of the cluster of `queue`. Outside a fleet it is the whole.
    pub fn of(queue: &Queue) -> LimitShare {
        let mut share = LimitShare::default();
        let Some(fleet) = queue.fleet() else { return share };
        for number in fleet.others_delivering() {
            share.others += 1;
            share.before += u32::from(number < fleet.own);
        }
        share
    }

    /// Returns this cluster's part of `all`, which is 0 only if `all` is.
    pub(crate) fn part(self, all: u32) -> u32 {
        let clusters = self.others + 1;
        (all / clusters + u32::from(self.before < all % clusters)).max(all.min(1))
    }

    /// Returns this cluster's limits. Each is at least 1, or its mail would never leave.
    pub(crate) fn divide(self, limits: RouteLimits) -> RouteLimits {
        let part = |all: NonZeroU32| NonZeroU32::new(self.part(all.get())).unwrap_or(NonZeroU32::MIN);
        let (connections, messages_per_hour) =
            (limits.connections.map(part), limits.messages_per_hour.map(part));
        RouteLimits { connections, messages_per_hour, ..limits }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_parts_of_a_limit_add_up_to_it() {
        for (all, expected) in [(10, [4, 3, 3]), (5, [2, 2, 1]), (3, [1, 1, 1]), (1, [1, 1, 1])] {
            let max = NonZeroU32::new(all);
            let limits =
                RouteLimits { connections: max, messages_per_connection: max, messages_per_hour: max };
            for (before, part) in (0..).zip(expected.map(NonZeroU32::new)) {
                let divided = RouteLimits { connections: part, messages_per_hour: part, ..limits };
                assert_eq!(LimitShare { others: 2, before }.divide(limits), divided);
            }
            assert_eq!(LimitShare::default().divide(limits), limits);
        }
    }
}
