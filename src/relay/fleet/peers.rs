//! Pure. The last report of each other cluster, and the node of it that this node calls.

use std::sync::Arc;
use std::time::{Duration, Instant};

use super::wire::Report;

/// Time without a good report after which a cluster counts as away.
pub(super) const AWAY_AFTER: Duration = Duration::from_secs(5);

/// A cluster's last report.
#[derive(Clone, Debug)]
pub struct Heard {
    /// When it was asked for. Its facts are no older.
    pub at: Instant,
    /// The report.
    pub report: Arc<Report>,
}

/// Another cluster. Its times begin when this node first knows it as a keeper.
#[derive(Clone)]
pub(super) struct Peer {
    pub(super) heard: Option<Heard>,
    /// The reason why the last request for a report failed.
    pub(super) failure: Option<String>,
    /// True if it has said that this cluster was removed.
    pub(super) has_removed_us: bool,
    /// When it last said that it takes copies.
    pub(super) usable_at: Instant,
    /// When its leader last answered.
    pub(super) led_at: Instant,
}

impl Peer {
    pub(super) fn new(now: Instant) -> Peer {
        Peer { heard: None, failure: None, has_removed_us: false, usable_at: now, led_at: now }
    }

    pub(super) fn note(&mut self, report: Report, now: Instant) {
        if self.heard.as_ref().is_some_and(|heard| heard.at > now) {
            return;
        }
        if report.why_no_copies.is_none() {
            self.usable_at = now;
        }
        if report.is_leader {
            self.led_at = now;
        }
        (self.heard, self.failure) = (Some(Heard { at: now, report: Arc::new(report) }), None);
    }

    /// True if it is worth sending a copy.
    pub(super) fn takes_copies(&self, now: Instant) -> bool {
        let refuses = self.heard.as_ref().is_some_and(|heard| heard.report.why_no_copies.is_some());
        !refuses && now < self.usable_at + AWAY_AFTER
    }

    /// Orders `nodes` for calling: the one that last answered, then the others.
    pub(super) fn order(&self, mut nodes: Vec<u64>) -> Vec<u64> {
        let last = self.heard.as_ref().map(|heard| heard.report.node);
        nodes.sort_by_key(|node| Some(*node) != last);
        nodes
    }
}
