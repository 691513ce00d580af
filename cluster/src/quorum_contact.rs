//! Pure. Tracks contact with the other members. The arrival times of their messages decide whether
//! a node accepts mail. The sending times of acknowledged appends support the [`lease`].

use std::collections::{BTreeMap, BTreeSet};
use std::time::Instant;

use holdfast_storage::Term;

use crate::lease::{self, SentAppend};

/// What other members were heard to say.
#[derive(Debug)]
pub(crate) struct QuorumContact {
    /// When a leader last spoke to this node; its own start until then.
    leader: Instant,
    silence: Silence,
    /// The last term in which this node campaigned early.
    early_term: Option<Term>,
    /// When this node last voted early, or got an early vote.
    promise_broken: Option<Instant>,
    /// When each member last followed this node: granted it a vote or took its entries.
    followed: BTreeMap<u64, Instant>,
    /// The newest append that each member acknowledged.
    acknowledged: BTreeMap<u64, SentAppend>,
}

/// What has happened since a leader last spoke.
#[derive(Debug, Default)]
struct Silence {
    /// True if that leader has closed a connection.
    has_hung_up: bool,
    /// True if this node has prepared an early election, or left it to another.
    has_chosen_candidate: bool,
    /// True if this node has campaigned at the end of its promise.
    has_campaigned: bool,
}

impl QuorumContact {
    /// A node that starts gets the benefit of the doubt.
    pub(crate) fn new(began: Instant) -> QuorumContact {
        QuorumContact {
            leader: began,
            silence: Silence::default(),
            early_term: None,
            promise_broken: None,
            followed: BTreeMap::new(),
            acknowledged: BTreeMap::new(),
        }
    }

    /// A leader spoke.
    pub(crate) fn heard_from_leader(&mut self, now: Instant) {
        self.leader = now;
        self.silence = Silence::default();
    }

    /// Returns when a leader last spoke.
    pub(crate) fn leader_heard(&self) -> Instant {
        self.leader
    }

    /// Returns true once for each silence of the leader.
    pub(crate) fn begin_campaign(&mut self) -> bool {
        !std::mem::replace(&mut self.silence.has_campaigned, true)
    }

    /// The same for an early election.
    pub(crate) fn begin_early_campaign(&mut self) -> bool {
        !std::mem::replace(&mut self.silence.has_chosen_candidate, true)
    }

    /// Lets another node campaign early.
    pub(crate) fn give_up_early_campaign(&mut self) {
        self.silence.has_chosen_candidate = false;
    }

    /// The leader closed a connection.
    pub(crate) fn leader_hung_up(&mut self) {
        self.silence.has_hung_up = true;
    }

    /// True if no leader has spoken since then.
    pub(crate) fn has_leader_hung_up(&self) -> bool {
        self.silence.has_hung_up
    }

    /// This node votes for itself in `term`, although its promise still holds.
    pub(crate) fn campaign_early(&mut self, term: Term, now: Instant) {
        self.early_term = Some(term);
        self.break_promise(now);
    }

    /// True if this node asks for early votes in `term`.
    pub(crate) fn campaigns_early(&self, term: Term) -> bool {
        self.early_term == Some(term)
    }

    /// This node gave or got an early vote.
    pub(crate) fn break_promise(&mut self, now: Instant) {
        self.promise_broken = Some(now);
    }

    /// Returns the time of that.
    pub(crate) fn promise_broken(&self) -> Option<Instant> {
        self.promise_broken
    }

    /// Member `id` followed this node.
    pub(crate) fn followed(&mut self, id: u64, now: Instant) {
        self.followed.insert(id, now);
    }

    /// Records that member `id` accepted this node as leader in its answer to `sent`.
    pub(crate) fn acknowledged(&mut self, id: u64, sent: SentAppend, now: Instant) {
        self.followed(id, now);
        // Heartbeats and entries use separate connections, so an older request may be answered later.
        let newest = self.acknowledged.entry(id).or_insert(sent);
        *newest = sent.max(*newest);
    }

    /// Returns the earliest possible start of member `id`'s latest promise to the leader of `term`.
    pub(crate) fn promised(&self, id: u64, term: Term) -> Option<Instant> {
        self.acknowledged.get(&id).filter(|sent| sent.term == term).map(|sent| sent.at)
    }

    /// Returns when node `own` last heard a leader or was followed by a quorum of `configs`. A change
    /// of role keeps earlier contact.
    pub(crate) fn quorum_known(&self, own: u64, configs: &[BTreeSet<u64>], now: Instant) -> Instant {
        let followed = lease::quorum_time(configs, own, now, |id| self.followed.get(&id).copied());
        followed.map_or(self.leader, |at| at.max(self.leader))
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn p5_a_quorum_stays_known_when_leadership_changes_hands() {
        let began = crate::clock::now();
        let at = |s| began + Duration::from_secs(s);
        let three = [BTreeSet::from([1, 2, 3])];
        let mut contact = QuorumContact::new(began);
        assert_eq!(contact.quorum_known(1, &three, at(10)), began);
        contact.heard_from_leader(at(5));
        assert_eq!(contact.quorum_known(1, &three, at(10)), at(5), "a leader spoke");
        contact.followed(3, at(6));
        assert_eq!(
            contact.quorum_known(1, &three, at(10)),
            at(6),
            "one of two others makes a quorum of three"
        );
        contact.followed(2, at(9));
        assert_eq!(contact.quorum_known(1, &three, at(10)), at(9));
        contact.heard_from_leader(at(7));
        assert_eq!(
            contact.quorum_known(1, &three, at(10)),
            at(9),
            "what it knew as leader it still knows as follower"
        );
    }

    #[test]
    fn p4_a_promise_counts_from_the_sending_time_and_only_in_its_term() {
        let began = crate::clock::now();
        let at = |s| began + Duration::from_secs(s);
        let mut contact = QuorumContact::new(began);
        contact.followed(2, at(1));
        assert_eq!(contact.promised(2, Term(3)), None, "a vote is no promise");
        for (term, sent) in [(3, 5), (3, 4), (2, 6)] {
            contact.acknowledged(2, SentAppend { term: Term(term), at: at(sent) }, at(9));
            assert_eq!(contact.promised(2, Term(3)), Some(at(5)));
        }
        assert_eq!(contact.promised(2, Term(4)), None);
    }

    #[test]
    fn p6_a_minority_is_no_quorum() {
        let began = crate::clock::now();
        let at = |s| began + Duration::from_secs(s);
        let five = [BTreeSet::from([1, 2, 3, 4, 5])];
        let mut contact = QuorumContact::new(began);
        contact.followed(2, at(9));
        assert_eq!(contact.quorum_known(1, &five, at(10)), began, "two of five");
        contact.followed(7, at(9));
        assert_eq!(contact.quorum_known(1, &five, at(10)), began, "a learner has no say");
        contact.followed(3, at(4));
        assert_eq!(
            contact.quorum_known(1, &five, at(10)),
            at(4),
            "a quorum is as old as the last of it that is needed"
        );
        contact.followed(4, at(8));
        assert_eq!(contact.quorum_known(1, &five, at(10)), at(8));
        // A node that has no vote needs a whole quorum of others.
        assert_eq!(contact.quorum_known(9, &[BTreeSet::from([2, 3, 4])], at(10)), at(8));
        assert_eq!(contact.quorum_known(1, &[], at(10)), began, "before there are members");
    }
}
