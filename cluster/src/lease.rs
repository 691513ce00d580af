//! Pure. The leader lease: decides when a leader may deliver and a restarted node may vote.
//!
//! openraft's leader does not step down when partitioned. It therefore checks the lease before it
//! opens a transaction, and again before the final dot.
//!
//! A follower grants no vote for one election timeout, by its own clock, after hearing the leader.
//! The leader counts from an earlier time: when it *sent* the message that a quorum acknowledged. A
//! margin covers clock drift and the delay between the check and the final dot.
//!
//! Answers are matched with requests by their order on each connection. Log positions cannot match
//! them, because an empty request ends at the same entry as the request before it.

use std::collections::{BTreeSet, VecDeque};
use std::time::{Duration, Instant};

use holdfast_storage::Term;

/// Proof that this node had the right to deliver a moment ago. Only [`Lease::permit`] makes one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FinalDotPermit {
    term: Term,
}

impl FinalDotPermit {
    /// The term whose leader may deliver.
    pub fn term(&self) -> Term {
        self.term
    }
}

/// What a node knows of its right to deliver: its lease, and whatever else there is to it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Lease {
    /// The term that this node leads, if it does.
    pub leads: Option<Term>,
    /// The term of the last entry that it has applied. Before one of its own term it may lack results that are committed.
    pub applied: Option<Term>,
    /// The newest term in which it was told to hand over, 0 if it never was: whom it hands over to is voted for without regard to promises.
    pub handed_over: Term,
    /// Whether it is a member that votes. Consensus hands over by itself when its leader is none any more.
    pub votes: bool,
    /// When this node sent the last message that a quorum answered.
    pub quorum_heard: Option<Instant>,
    /// After an early election, the time until which the leader before may have a lease.
    pub earlier_lease_end: Option<Instant>,
    /// Shortest time for which a follower keeps its promise.
    pub promise: Duration,
}

impl Lease {
    /// The part of the promise that is not used.
    pub const MARGIN_PERCENT: u32 = 25;

    /// A permit, if this node leads, knows all that was settled before, and the promise of a quorum still holds at `now`.
    pub fn permit(&self, now: Instant) -> Option<FinalDotPermit> {
        let term = self.leads?;
        let has_all = self.applied == Some(term);
        let hands_over = self.handed_over >= term;
        let is_held = now < self.quorum_heard? + length(self.promise);
        let is_alone = self.earlier_lease_end.is_none_or(|end| now >= end);
        (has_all && !hands_over && self.votes && is_held && is_alone).then_some(FinalDotPermit { term })
    }
}

/// Returns the length of a lease: `promise` without the margin.
pub(crate) fn length(promise: Duration) -> Duration {
    promise * (100 - Lease::MARGIN_PERCENT) / 100
}

/// An append or heartbeat that a leader sent. Ordered by term, then time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct SentAppend {
    /// The leader's term.
    pub term: Term,
    /// A time before its first byte was written.
    pub at: Instant,
}

/// The requests on one connection that await an answer. The sender bounds their number.
#[derive(Debug, Default)]
pub struct UnansweredAppends(VecDeque<SentAppend>);

impl UnansweredAppends {
    /// Records a request that is about to be sent.
    pub fn push(&mut self, sent: SentAppend) {
        self.0.push_back(sent);
    }

    /// Removes and returns the one request that the next answer belongs to.
    pub fn answer(&mut self) -> Option<SentAppend> {
        self.0.pop_front()
    }

    pub(crate) fn count(&self) -> usize {
        self.0.len()
    }
}

/// Returns the latest time reached by a majority of each set of voters in `configs`.
///
/// A membership change has two sets. Node `own` counts as `now` wherever it is a voter.
pub(crate) fn quorum_time(
    configs: &[BTreeSet<u64>],
    own: u64,
    now: Instant,
    time_of_peer: impl Fn(u64) -> Option<Instant>,
) -> Option<Instant> {
    let of_majority = |voters: &BTreeSet<u64>| {
        let times = || voters.iter().filter_map(|id| if *id == own { Some(now) } else { time_of_peer(*id) });
        let majority = voters.len() / 2 + 1;
        times().filter(|at| times().filter(|other| other >= at).count() >= majority).max()
    };
    configs.iter().map(of_majority).min().flatten()
}

/// When a node that started at `began` may vote: what it promised before it has forgotten, but not for how long promises hold.
pub fn votes_from(began: Instant, promise: Duration) -> Instant {
    began + promise
}

#[cfg(test)]
mod tests {
    use super::*;

    fn leads(heard: Instant) -> Lease {
        Lease {
            leads: Some(Term(3)),
            applied: Some(Term(3)),
            handed_over: Term(2),
            votes: true,
            quorum_heard: Some(heard),
            earlier_lease_end: Some(heard),
            promise: Duration::from_millis(400),
        }
    }

    #[test]
    fn p4_a_lease_ends_before_the_promise_does() {
        let heard = crate::clock::now();
        let lease = leads(heard);
        assert_eq!(lease.permit(heard).map(|p| p.term()), Some(Term(3)));
        assert!(lease.permit(heard + Duration::from_millis(299)).is_some());
        assert!(lease.permit(heard + Duration::from_millis(300)).is_none(), "the margin is not used");
        assert!(lease.permit(heard + Duration::from_millis(401)).is_none());
    }

    #[test]
    fn p4_a_lease_needs_a_majority_of_each_set_of_voters() {
        let began = crate::clock::now();
        let at = |second| began + Duration::from_secs(second);
        // Node 1 leads at second 9. Nodes 2 to 5 answered at the second of their id.
        let answered = |id| (id <= 5).then(|| at(id));
        let cases: [(&[&[u64]], Option<u64>); 8] = [
            (&[&[1, 2, 3]], Some(3)),
            (&[&[1, 2, 3, 4]], Some(3)),
            (&[&[1, 2, 3, 4, 5]], Some(4)),
            (&[&[1, 2, 3], &[1, 4, 5]], Some(3)),
            (&[&[1, 2, 3], &[2, 3]], Some(2)),
            (&[&[1, 2, 3], &[1, 6, 7]], None),
            (&[&[1]], Some(9)),
            (&[], None),
        ];
        for (configs, second) in cases {
            let sets: Vec<BTreeSet<u64>> = configs.iter().map(|ids| ids.iter().copied().collect()).collect();
            assert_eq!(quorum_time(&sets, 1, at(9), answered), second.map(at), "{configs:?}");
        }
    }

    #[test]
    fn p4_each_part_of_the_right_to_deliver_is_needed() {
        let now = crate::clock::now();
        let whole = leads(now);
        assert!(whole.permit(now).is_some());
        for (what, lease) in [
            ("it follows", Lease { leads: None, ..whole }),
            ("it has not applied its own first entry", Lease { applied: Some(Term(2)), ..whole }),
            ("it has applied nothing", Lease { applied: None, ..whole }),
            ("it hands over", Lease { handed_over: Term(3), ..whole }),
            ("it is no voter any more", Lease { votes: false, ..whole }),
            ("it was elected early", Lease { earlier_lease_end: Some(now + whole.promise), ..whole }),
            ("nobody has answered yet", Lease { quorum_heard: None, ..whole }),
        ] {
            assert!(lease.permit(now).is_none(), "{what}");
        }
    }

    #[test]
    fn p4_who_started_votes_for_nobody_as_long_as_a_promise_holds() {
        let began = crate::clock::now();
        let promise = Duration::from_millis(400);
        let heard = leads(began).quorum_heard.unwrap();
        let last = (0..1000)
            .map(|ms| heard + Duration::from_millis(ms))
            .take_while(|at| leads(heard).permit(*at).is_some());
        assert!(last.last().unwrap() < votes_from(began, promise));
    }
}
