//! The evidence of a fleet's run: who handed each recipient off, and when twice is allowed.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::Duration;

/// Longest time of which an heir repeats the hand-offs: a second, the commit of the first result, and its way to the pending updates.
const UNCONFIRMED_MAX: Duration = Duration::from_millis(1200);

/// A time in which a cluster's hand-offs may be repeated.
struct Excuse {
    cluster: u64,
    time: Range<Duration>,
    /// Most time between two of the repeated hand-offs.
    span_max: Duration,
    /// The times of those so far.
    used: BTreeSet<Duration>,
}

impl Excuse {
    fn covers(&self, cluster: u64, at: Duration) -> bool {
        let ends = [self.used.first(), self.used.last()];
        cluster == self.cluster
            && self.time.contains(&at)
            && ends.into_iter().flatten().all(|other| other.abs_diff(at) <= self.span_max)
    }
}

/// The evidence. A cluster is named by its place: 0, 1 or 2.
#[derive(Default)]
pub struct Datacenters {
    /// The last hand-off of each recipient: the cluster and the time.
    last: BTreeMap<(u64, String), (u64, Duration)>,
    excused: Vec<Excuse>,
    /// Until then a 250 may be without a copy, because a cluster has stood alone.
    pub alone_until: Duration,
    /// True while the last domain's server defers all mail.
    pub is_deferring: bool,
}

impl Datacenters {
    /// Allows a repetition of what `cluster` hands off within `time`.
    pub fn excuse(&mut self, cluster: u64, time: Range<Duration>) {
        self.excused.push(Excuse { cluster, time, span_max: Duration::MAX, used: BTreeSet::new() });
    }

    /// Allows that for one second within `time`.
    pub fn excuse_one_second(&mut self, cluster: u64, time: Range<Duration>) {
        self.excused.push(Excuse { cluster, time, span_max: UNCONFIRMED_MAX, used: BTreeSet::new() });
    }

    /// Notes a hand-off, and fails if it repeats one that has no excuse.
    pub fn handed_off(&mut self, what: (u64, &str), cluster: u64, now: Duration) -> Result<(), String> {
        let Some((first, at)) = self.last.insert((what.0, what.1.into()), (cluster, now)) else {
            return Ok(());
        };
        let Some(excuse) = self.excused.iter_mut().find(|excuse| excuse.covers(first, at)) else {
            return Err(format!(
                "{what:?} went twice: from cluster {first} at {at:?}, and from {cluster} now"
            ));
        };
        excuse.used.insert(at);
        Ok(())
    }
}
