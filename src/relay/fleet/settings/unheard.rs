//! The clusters that may have been forced while this node was off, or heard no other cluster.
//!
//! An operator forces a cluster when the others do not answer. Two clusters that return together
//! have a majority, but cannot know what the third has confirmed until they hear it.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use holdfast_core::queue::fleet::ClusterNumber;

/// The silence of all other clusters that counts as a break. A forced takeover takes longer.
const BREAK: Duration = Duration::from_secs(10);

/// What one node has heard since its start, or since the last break.
#[derive(Default)]
pub(super) struct Hearing {
    /// The time of the latest report of any other cluster that has a quorum.
    latest: Option<Instant>,
    /// The clusters that were heard to have no change which this node lacks.
    compared: BTreeSet<ClusterNumber>,
}

impl Hearing {
    /// Notes the time of the `latest` report, and the clusters whose recent reports show nothing new.
    pub(super) fn note(&mut self, latest: Option<Instant>, compared: impl Iterator<Item = ClusterNumber>) {
        if self.latest.zip(latest).is_some_and(|(before, now)| now >= before + BREAK) {
            self.compared.clear();
        }
        self.latest = self.latest.max(latest);
        self.compared.extend(compared);
    }

    pub(super) fn has_compared(&self, cluster: ClusterNumber) -> bool {
        self.compared.contains(&cluster)
    }
}

#[test]
fn only_a_start_or_a_break_with_all_clusters_raises_doubt_about_a_silent_one() {
    let (mut hearing, start) = (Hearing::default(), crate::clock::now());
    let turns: [(u64, &[ClusterNumber]); 6] =
        [(0, &[1]), (1, &[1, 2]), (9, &[1]), (18, &[1]), (28, &[1]), (29, &[2])];
    let known = turns.map(|(s, compared)| {
        hearing.note(Some(start + Duration::from_secs(s)), compared.iter().copied());
        hearing.has_compared(2)
    });
    assert_eq!(known, [false, true, true, true, false, true]);
}
