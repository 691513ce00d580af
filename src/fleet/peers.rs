//! Pure. The last report of each other cluster, and the node of it that this node calls.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use holdfast_core::queue::fleet::{ClusterNumber, Standing};

use super::wire::Report;

/// Time without a good report after which a cluster counts as away.
pub(super) const AWAY_AFTER: Duration = Duration::from_secs(5);

/// Age from which the time of a keeper's copies is measured anew.
const COPY_TIME_KEPT_FOR: Duration = Duration::from_secs(10);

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
    /// The usual time of this node's copies to it, and when the last was stored.
    pub(super) copy_time: Option<(Duration, Instant)>,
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
            copy_time: None,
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

    /// True if it calls, although it has stopped answering. A dead cluster's last call and last
    /// answer lie within one poll.
    pub(super) fn still_calls(&self, now: Instant) -> bool {
        self.called_at.is_some_and(|at| now < at + AWAY_AFTER && at > self.led_at + AWAY_AFTER / 2)
    }

    /// Returns the usual time of a copy, unless the last one failed or was long ago.
    pub(super) fn copy_time(&self, now: Instant) -> Option<Duration> {
        self.copy_time.filter(|(_, at)| now < *at + COPY_TIME_KEPT_FOR).map(|(usual, _)| usual)
    }

    /// Notes a copy that was stored after `took`, or that failed.
    pub(super) fn note_copy(&mut self, took: Option<Duration>, now: Instant) {
        let usual = self.copy_time(now);
        self.copy_time = took.map(|took| (usual.map_or(took, |usual| (3 * usual + took) / 4), now));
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
    fn the_time_of_copies_is_forgotten_after_a_failure_and_after_a_pause() {
        let now = holdfast_base::clock::now();
        let ms = Duration::from_millis;
        let mut peer = Peer::new(now);
        peer.note_copy(Some(ms(8)), now);
        peer.note_copy(Some(ms(16)), now);
        assert_eq!([now, now + COPY_TIME_KEPT_FOR].map(|at| peer.copy_time(at)), [Some(ms(10)), None]);
        peer.note_copy(None, now);
        assert_eq!(peer.copy_time(now), None);
    }

    #[test]
    fn a_dead_clusters_last_call_is_no_sign_of_life() {
        let now = holdfast_base::clock::now();
        let at = |seconds| now + Duration::from_secs(seconds);
        let mut peer = Peer::new(now);
        peer.called_at = Some(at(1));
        assert!(!(1..10).any(|seconds| peer.still_calls(at(seconds))));
        peer.called_at = Some(at(4));
        assert!(peer.still_calls(at(5)) && !peer.still_calls(at(9)));
    }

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
