//! Pure. Compares the members by the work that a leader needs, and that fails on them.
//!
//! Leadership moves only to a node that is fitter in one respect and less fit in none. Every move
//! is thus a gain, and two sick nodes do not alternate. The leader is judged by failures that are
//! current and have lasted, and its rival by any symptom. A fault of all nodes therefore moves
//! nothing, whichever node notices it first.

use std::collections::BTreeSet;

use holdfast_base::health::{Symptom, Work};

use super::problems::Statuses;

/// The failures that count against a node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Flaws {
    /// The work that fails on its own machine.
    own: BTreeSet<Work>,
    /// The members that it cannot call, or that cannot call it.
    unlinked: BTreeSet<u64>,
}

impl Flaws {
    /// Returns the flaws of the leader `id`.
    pub(super) fn of_leader(members: &Statuses, id: u64) -> Flaws {
        Flaws::of(members, id, |it| it.is_current && it.is_lasting)
    }

    /// Returns the flaws of `id`, which might lead next.
    pub(super) fn of_rival(members: &Statuses, id: u64) -> Flaws {
        Flaws::of(members, id, |_| true)
    }

    fn of(members: &Statuses, id: u64, counts: fn(&Symptom) -> bool) -> Flaws {
        let mut flaws = Flaws::default();
        for (node, status) in members {
            for symptom in status.iter().flat_map(|it| &it.symptoms).filter(|it| counts(it)) {
                match (symptom.work, symptom.peer) {
                    // All nodes lack commits if the leader makes none.
                    (Work::Commit, _) => {}
                    (_, Some(peer)) if *node == id => _ = flaws.unlinked.insert(peer),
                    (_, Some(peer)) if peer == id => _ = flaws.unlinked.insert(*node),
                    (work, None) if *node == id => _ = flaws.own.insert(work),
                    _ => {}
                }
            }
        }
        flaws
    }

    /// Counts them.
    pub(super) fn count(&self) -> usize {
        self.own.len() + self.unlinked.len()
    }

    /// True if these are in no respect worse than `other`.
    pub(super) fn are_within(&self, other: &Flaws) -> bool {
        self.own.is_subset(&other.own) && self.unlinked.len() <= other.unlinked.len()
    }
}

#[test]
fn only_a_gain_without_a_loss_moves_leadership() {
    use super::node_status::NodeStatus;
    // Each failure is a node, its work, the member that it calls, and whether it has lasted.
    let fitter = |failures: &[(u64, Work, Option<u64>, bool)]| {
        let status = |id| {
            let own = failures.iter().filter(|it| it.0 == id);
            let symptom = |&(_, work, peer, is_lasting): &(u64, Work, Option<u64>, bool)| Symptom {
                work,
                peer,
                why: String::new(),
                is_current: true,
                is_lasting,
            };
            Some(NodeStatus { symptoms: own.map(symptom).collect(), ..NodeStatus::default() })
        };
        let members = [1, 2, 3].map(|id| (id, status(id)));
        let leader = Flaws::of_leader(&members, 1);
        let is_fitter = |it: Flaws| it.are_within(&leader) && it.count() < leader.count();
        Vec::from_iter([2, 3].into_iter().filter(|id| is_fitter(Flaws::of_rival(&members, *id))))
    };
    let slow = |id| (id, Work::Sync, None, true);
    let call = |id, peer| (id, Work::Call, Some(peer), true);
    assert_eq!(fitter(&[slow(1), slow(2)]), [3]);
    assert_eq!(fitter(&[slow(1), (2, Work::Sync, None, false), (3, Work::Lookup, None, true)]), [0; 0]);
    assert_eq!(fitter(&[(1, Work::Sync, None, false)]), [0; 0]);
    assert_eq!(fitter(&[call(2, 1), call(3, 1)]), [2, 3]);
    assert_eq!(fitter(&[call(2, 1)]), [3]);
    assert_eq!(fitter(&[call(1, 3), call(2, 3)]), [0; 0], "node 3 is down for both");
}
