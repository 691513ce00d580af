//! Pure. Decides which of two histories gives way. The answer depends on what the node knows:
//!
//! | this node | a leader of the other history | a candidate of it |
//! | --- | --- | --- |
//! | has a leader or a quorum of its own | is refused | is refused |
//! | sees that leader commit entries | wins | |
//! | has waited for less than [`PATIENCE`] | is refused | is refused |
//! | has waited that long | wins unless its term is lower | is judged by Raft |
//!
//! So the history that has a majority continues, whatever its terms. If none has, Raft's order
//! decides, which is total: two nodes never give way to each other.

use std::time::{Duration, Instant};

use holdfast_storage::LogPosition;
use holdfast_storage::codec::Vote;

/// Time for which a history that has no leader may still find a majority of its own.
const PATIENCE: Duration = Duration::from_secs(15);
/// Time after the last refusal at which a dispute is over. Leaders and candidates return sooner.
const SILENCE: Duration = Duration::from_secs(10);
/// Time for which refusals without proof go on before `status` names them. One may be due to a delayed frame.
const REPORT_AFTER: Duration = Duration::from_secs(2);

/// What to do about a leader of another history.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Ruling {
    /// Close its connection.
    Refuse,
    /// Set this node's log aside, and follow it.
    GiveWay,
    /// Let Raft tell it of this node's higher term.
    Depose,
}

/// This node's own state at a meeting.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Standpoint {
    pub(crate) vote: Vote,
    pub(crate) leads: bool,
    /// The time since a leader or a quorum was heard; `None` while their promise holds.
    pub(crate) leaderless_for: Option<Duration>,
}

/// This node's meetings with another history.
#[derive(Debug, Default)]
pub(crate) struct Dispute {
    /// The times of the first and of the latest.
    span: Option<(Instant, Instant)>,
    /// The last leader that was met, and what it had committed.
    leader: Option<(Vote, Option<LogPosition>)>,
    /// True if a comparison has shown the fork.
    is_proven: bool,
    is_logged: bool,
}

impl Dispute {
    /// Notes a meeting. Returns true if the patience is used up.
    fn meet(&mut self, own: Standpoint, now: Instant) -> bool {
        if self.span.is_some_and(|(_, latest)| now > latest + SILENCE) {
            *self = Dispute::default();
        }
        let first = self.span.map_or(now, |(first, _)| first);
        self.span = Some((first, now));
        now >= first + PATIENCE && own.leaderless_for >= Some(PATIENCE)
    }

    /// Judges a leader that has the vote `leader`, and knows the entry `committed` to be so.
    pub(crate) fn judge_leader(
        &mut self,
        own: Standpoint,
        leader: Vote,
        committed: Option<LogPosition>,
        now: Instant,
    ) -> Ruling {
        let has_waited = self.meet(own, now);
        self.is_proven = true;
        // A lease would prove less: a machine that resumes believes in its old one.
        let earlier = self.leader.replace((leader, committed));
        let has_quorum = matches!(earlier, Some((vote, Some(at))) if vote == leader && Some(at) < committed);
        if has_quorum && own.leaderless_for.is_some() {
            return Ruling::GiveWay;
        }
        if !has_waited {
            return Ruling::Refuse;
        }
        if leader.term < own.vote.term {
            return Ruling::Depose;
        }
        // Both histories may have a leader of this term.
        let leads_too = own.leads && own.vote.term == leader.term && own.vote.node > leader.node;
        if leads_too { Ruling::Refuse } else { Ruling::GiveWay }
    }

    /// True if Raft may decide on a candidate of another history.
    pub(crate) fn admits_candidate(&mut self, own: Standpoint, now: Instant) -> bool {
        self.meet(own, now)
    }

    /// Notes the refusal of a leader that has shown no history.
    pub(crate) fn refuse(&mut self, own: Standpoint, leader: Vote, now: Instant) {
        self.meet(own, now);
        self.leader = Some((leader, None));
    }

    /// Returns the leader that this node has been refusing.
    pub(crate) fn refused_leader(&self, now: Instant) -> Option<u64> {
        let (first, latest) = self.span?;
        let (leader, _) = self.leader?;
        let is_certain = self.is_proven || latest >= first + REPORT_AFTER;
        (is_certain && now <= latest + SILENCE).then_some(leader.node)
    }

    /// Returns true once for each dispute.
    pub(crate) fn take_news(&mut self) -> bool {
        !std::mem::replace(&mut self.is_logged, true)
    }
}

#[cfg(test)]
mod tests {
    use holdfast_storage::{LogIndex, Term};

    use super::*;
    use crate::clock;

    fn vote(term: u64, node: u64) -> Vote {
        Vote { term: Term(term), node, committed: true }
    }

    /// Meets `leader` each second. Returns the first ruling that is no refusal, with its second.
    fn outcome(own: Vote, has_leader: bool, leader: Vote, commits: bool) -> Option<(u64, Ruling)> {
        let began = clock::now();
        let mut dispute = Dispute::default();
        (0..60).find_map(|second| {
            let waited = Duration::from_secs(second);
            let own = Standpoint { vote: own, leads: true, leaderless_for: (!has_leader).then_some(waited) };
            let index = LogIndex(if commits { second } else { 0 });
            let committed = Some(LogPosition { term: leader.term, index });
            let ruling = dispute.judge_leader(own, leader, committed, began + waited);
            assert_eq!(dispute.refused_leader(began + waited), Some(leader.node));
            (ruling != Ruling::Refuse).then_some((second, ruling))
        })
    }

    #[test]
    fn p9_the_history_with_a_majority_continues() {
        for term in [2, 5, 9] {
            assert_eq!(outcome(vote(5, 1), false, vote(term, 2), true), Some((1, Ruling::GiveWay)));
            assert_eq!(outcome(vote(5, 1), true, vote(term, 2), true), None, "a clone's majority");
            assert_eq!(outcome(vote(5, 1), true, vote(term, 2), false), None, "a leader that resumes");
        }
    }

    #[test]
    fn p9_of_two_leaders_without_a_majority_exactly_one_gives_way() {
        let gives_way = Some((PATIENCE.as_secs(), Ruling::GiveWay));
        let deposes = Some((PATIENCE.as_secs(), Ruling::Depose));
        for (lower, higher, of_higher) in [(vote(4, 2), vote(5, 1), deposes), (vote(5, 1), vote(5, 2), None)]
        {
            assert_eq!(outcome(lower, false, higher, false), gives_way);
            assert_eq!(outcome(higher, false, lower, false), of_higher);
        }
    }

    #[test]
    fn one_refusal_without_proof_raises_no_alarm() {
        let began = clock::now();
        let own = Standpoint { vote: vote(5, 1), leads: false, leaderless_for: None };
        let mut dispute = Dispute::default();
        for (second, refused) in [(0, None), (1, None), (2, Some(2)), (40, None)] {
            let now = began + Duration::from_secs(second);
            dispute.refuse(own, vote(5, 2), now);
            assert_eq!(dispute.refused_leader(now), refused, "at {second} s");
        }
    }

    #[test]
    fn an_old_dispute_uses_up_no_patience() {
        let began = clock::now();
        let own =
            Standpoint { vote: vote(5, 1), leads: false, leaderless_for: Some(Duration::from_secs(3600)) };
        let mut dispute = Dispute::default();
        for (second, is_admitted) in [(0, false), (8, false), (16, true), (40, false)] {
            assert_eq!(dispute.admits_candidate(own, began + Duration::from_secs(second)), is_admitted);
        }
    }
}
