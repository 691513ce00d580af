//! Pure. Divides limits evenly among the clusters that deliver mail. Lending starts from there.

use holdfast_core::queue::Queue;
use holdfast_core::queue::fleet::{ClusterNumber, FleetTable};

/// A cluster's part of each limit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LimitShare {
    /// The other clusters that deliver.
    others: u32,
    /// Those of them with a lower number. They get a remainder first.
    before: u32,
}

impl LimitShare {
    /// Returns the share of `cluster` beside `others`.
    pub fn among(cluster: ClusterNumber, others: impl Iterator<Item = ClusterNumber>) -> LimitShare {
        others.filter(|it| *it != cluster).fold(LimitShare::default(), |share, other| LimitShare {
            others: share.others + 1,
            before: share.before + u32::from(other < cluster),
        })
    }

    /// Returns the share of the cluster of `queue`. Outside a fleet it is the whole.
    pub fn of(queue: &Queue) -> LimitShare {
        queue.fleet().map(|fleet| LimitShare::among(fleet.own, fleet.others_delivering())).unwrap_or_default()
    }

    /// Returns its share if its cell had the whole.
    pub fn within_cell(queue: &Queue) -> LimitShare {
        let of = |fleet: &FleetTable| {
            LimitShare::among(fleet.own, fleet.others_delivering().filter(|it| fleet.is_in_cell(*it)))
        };
        queue.fleet().map(of).unwrap_or_default()
    }

    /// Returns the part of `all`. The parts of all clusters add up to it.
    pub fn exact_part(self, all: u32) -> u32 {
        let clusters = self.others + 1;
        all / clusters + u32::from(self.before < all % clusters)
    }

    /// Returns the part for a cluster that cannot borrow. It is 0 only if `all` is, or mail would never leave.
    pub fn part(self, all: u32) -> u32 {
        self.exact_part(all).max(all.min(1))
    }
}

#[test]
fn the_parts_of_a_limit_add_up_to_it() {
    for (all, expected) in [(10, [4, 3, 3]), (5, [2, 2, 1]), (3, [1, 1, 1]), (1, [1, 0, 0]), (0, [0, 0, 0])] {
        let shares = [0, 4, 9].map(|it| LimitShare::among(it, [0, 4, 9].into_iter()));
        assert_eq!(shares.map(|it| it.exact_part(all)), expected);
        assert_eq!(shares.map(|it| it.part(all)), expected.map(|it| it.max(all.min(1))));
        assert_eq!(LimitShare::default().part(all), all);
    }
}
