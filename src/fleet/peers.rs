//! Pure. The last report of each other cluster, and the node of it that this node calls.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use holdfast_core::queue::fleet::{ClusterNumber, Standing};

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
    /// When its leader first answered while this cluster had a leader too.
    pub(super) first_led_at: Option<Instant>,
    /// When one of its nodes last called this one.
    pub(super) called_at: Option<Instant>,
    /// True once this node has checked all its copies.
    pub(super) is_compared: bool,
    /// Its nodes that did not answer this node's last trial as leader.
    pub(super) unreached: BTreeSet<u64>,
}

impl Peer {
    pub(super) fn new(now: Instant) -> Peer {
        Peer {
            heard: None,
            failure: None,
            has_removed_us: false,
            usable_at: now,
            led_at: now,
            first_led_at: None,
            called_at: None,
            is_compared: false,
            unreached: BTreeSet::new(),
        }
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
        self.heard = Some(Heard { at: now, report: Arc::new(report) });
        self.failure = None;
    }

    /// True if it is worth sending a copy.
    pub(super) fn takes_copies(&self, now: Instant) -> bool {
        let refuses = self.heard.as_ref().is_some_and(|heard| heard.report.why_no_copies.is_some());
        !refuses && now < self.usable_at + AWAY_AFTER
    }

    /// True if `known` has a closing without an heir, and this cluster, `home`, may still report one.
    pub(super) fn may_name_heir(&self, home: ClusterNumber, known: Standing, now: Instant) -> bool {
        let differs = self.heard.as_ref().is_none_or(|heard| heard.report.roster.standing(home) != known);
        known.epoch > 0 && known.heir.is_none() && differs && now < self.led_at + AWAY_AFTER
    }

    /// Orders `nodes` for calling: the one that last answered, then the others.
    pub(super) fn order(&self, mut nodes: Vec<u64>) -> Vec<u64> {
        let last = self.heard.as_ref().map(|heard| heard.report.node);
        nodes.sort_by_key(|node| Some(*node) != last);
        nodes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn p4_adoption_waits_for_a_living_home_to_name_its_heir() {
        let now = holdfast_base::clock::now();
        let peer = Peer::new(now);
        let from_copy = Standing { epoch: 1, turn: 1, ..Standing::default() };
        assert!(peer.may_name_heir(1, from_copy, now));
        assert!(!peer.may_name_heir(1, from_copy, now + AWAY_AFTER));
        assert!(!peer.may_name_heir(1, Standing { heir: Some(0), ..from_copy }, now));
        assert!(!peer.may_name_heir(1, Standing::default(), now));
    }
}
