//! The evidence of a fleet's run: who handed each recipient off, and when twice is allowed.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

/// The evidence. A cluster is named by its place: 0, 1 or 2.
#[derive(Default)]
pub struct Datacenters {
    /// The last hand-off of each recipient: the cluster and the time.
    last: BTreeMap<(u64, String), (u64, Duration)>,
    /// Times in which a cluster's hand-offs may be repeated.
    excused: Vec<(u64, Range<Duration>)>,
    /// Until then a 250 may be without a copy, because a cluster has stood alone.
    pub alone_until: Duration,
    /// True while the last domain's server defers all mail.
    pub is_deferring: bool,
}

impl Datacenters {
    /// Allows a repetition of what `cluster` hands off within `time`.
    pub fn excuse(&mut self, cluster: u64, time: Range<Duration>) {
        self.excused.push((cluster, time));
    }

    /// Notes a hand-off, and fails if it repeats one that has no excuse.
    pub fn handed_off(&mut self, what: (u64, &str), cluster: u64, now: Duration) -> Result<(), String> {
        let Some((first, at)) = self.last.insert((what.0, what.1.into()), (cluster, now)) else {
            return Ok(());
        };
        match self.excused.iter().any(|(excused, time)| *excused == first && time.contains(&at)) {
            true => Ok(()),
            false => {
                Err(format!("{what:?} went twice: from cluster {first} at {at:?}, and from {cluster} now"))
            }
        }
    }
}
