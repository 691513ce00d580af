//! The leader's watch over the cluster's disks. New mail is taken only while it can be placed on
//! nodes with room, and an unfit leader steps down (`leadership.rs`).
//!
//! | the leader | the other voters | result |
//! | --- | --- | --- |
//! | has room | all that answer have room | mail is taken |
//! | has room | some are short, the rest suffice for a placement | mail is taken |
//! | has room | some are short, too few others answer | 452; delivery and erasure go on |
//! | is below its reserve | one has caught up and has 5/4 of the reserve | the leader steps down |
//! | is below its reserve | none such | 452 |
//! | holds `[queue] messages_max` | | 452 |
//! | is drained | one such is in service, and as fit | the leader steps down |
//! | fails at some work | one such has been fitter for 5 s | the leader steps down |
//! | gets no status | they follow it | the leader steps down |
//!
//! A follower without room refuses bodies and keeps running. Settlements still reach it, because
//! the entries of settled messages carry no body (`cluster/src/peer/room.rs`).
//!
//! A node without room for a new segment logs `no room for another segment` and waits. It erases
//! nothing meanwhile.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use holdfast_base::background::Background;
use holdfast_base::clock;
use holdfast_base::health::{Trend, Work};
use holdfast_base::sync::lock;
use holdfast_cluster::Cluster;
use holdfast_cluster::placement::is_placed;
use holdfast_control::operations::node_status::NodeStatus;
use holdfast_control::operations::route_check::note_egress;
use holdfast_control::operations::succession::{self, QUORUM_AGE_MAX, Voter};
use holdfast_core::queue::Queue;
use holdfast_relay::deliver::engine::DeliveryEngine;

use super::leadership::{StepDown, Unfitness};

const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The outcome of one poll.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct CapacityDecision {
    /// True if new mail can be placed.
    takes_mail: bool,
    /// The node that should lead instead.
    hand_over_to: Option<u64>,
}

fn decide(own: u64, disks: &BTreeMap<u64, Voter>, reserve: u64) -> CapacityDecision {
    let is_short = |disk: &Voter| disk.free.is_some_and(|free| free < reserve);
    let roomy: Vec<&Voter> = disks.values().filter(|disk| disk.has_free(reserve)).collect();
    let is_roomy = disks.get(&own).is_some_and(|disk| disk.has_free(reserve));
    // With no disk short, a missing quorum gets another reply than 452. A needed node that is short
    // would refuse bodies and stall the log behind them.
    let placeable = roomy.len() > disks.len() / 2 && is_placed(roomy.iter().map(|disk| &disk.placement));
    let takes_mail = is_roomy && (placeable || !disks.values().any(is_short));
    CapacityDecision { takes_mail, hand_over_to: succession::replacement(own, disks, reserve) }
}

/// Polls the disks for as long as the node runs.
pub(super) async fn run(
    cluster: Cluster,
    queue: Arc<Mutex<Queue>>,
    delivery: Arc<DeliveryEngine>,
    reserve: u64,
    background: Background,
) {
    let mut step_down = StepDown::default();
    let mut rival = Trend::default();
    loop {
        background.rest(POLL_INTERVAL).await;
        let Some(term) = cluster.leading() else {
            lock(&queue).set_takes_mail(true); // Only the leader refuses.
            rival = Trend::default();
            continue;
        };
        let report = cluster.shared_report().await;
        note_egress(&delivery, &report);
        if cluster.leading() != Some(term) {
            continue;
        }
        let voters = succession::voters(&report, cluster.id());
        let is_followed = cluster.quorum_age() < QUORUM_AGE_MAX;
        let unheard = succession::unheard_successor(&report, cluster.id()).filter(|_| is_followed);
        let fitter = succession::fitter(cluster.id(), &voters, reserve).or(unheard);
        rival.note(fitter.is_some());
        let fitter = fitter.filter(|_| rival.is_lasting());
        let CapacityDecision { takes_mail, hand_over_to } = decide(cluster.id(), &voters, reserve);
        // Each waiting message or copy takes memory on every node.
        let messages_max = delivery.config().settings.messages_max;
        {
            let mut queue = lock(&queue);
            let is_full = queue.waiting_rows() >= messages_max;
            queue.set_takes_mail(takes_mail && !is_full);
        }
        if let Some(to) = step_down.due(hand_over_to.or(fitter), clock::now()) {
            let is_drained =
                voters.get(&cluster.id()).is_some_and(|own| own.should_not_lead && fitter.is_none());
            let is_behind =
                NodeStatus::of_member(&report, cluster.id()).is_some_and(|it| it.has_symptom(Work::Sync));
            let unfitness = Unfitness {
                refuses_mail: !takes_mail,
                is_behind,
                is_outdone: fitter.is_some(),
                is_unheard: unheard.is_some(),
                is_drained,
            };
            step_down.attempt(&cluster, &delivery, to, unfitness).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use holdfast_cluster::Placement;

    use super::*;

    fn disks(free: [Option<u64>; 3]) -> BTreeMap<u64, Voter> {
        let label =
            |n: u64| Placement { datacenter: "dc".into(), power: format!("p{n}"), network: format!("n{n}") };
        (1..)
            .zip(free)
            .map(|(id, free)| {
                (
                    id,
                    Voter {
                        placement: label(id),
                        free,
                        is_eligible_leader: true,
                        should_not_lead: false,
                        flaws: 0,
                        is_fitter: false,
                        is_as_fit: true,
                    },
                )
            })
            .collect()
    }

    #[test]
    fn the_table() {
        for (free, takes_mail, hand_over_to) in [
            ([Some(500), Some(500), Some(500)], true, None),
            ([Some(500), Some(10), Some(500)], true, None),
            ([Some(500), None, Some(500)], true, None),
            ([Some(500), Some(10), Some(10)], false, None),
            ([Some(500), None, Some(10)], false, None),
            ([Some(500), None, Some(500)], true, None),
            ([Some(500), None, None], true, None),
            ([Some(10), Some(500), Some(700)], false, Some(3)),
            ([Some(10), Some(120), None], false, None),
            ([Some(10), Some(125), None], false, Some(2)),
            ([Some(10), Some(10), Some(10)], false, None),
        ] {
            let decision = decide(1, &disks(free), 100);
            assert_eq!(decision, CapacityDecision { takes_mail, hand_over_to }, "{free:?}");
        }
    }

    #[test]
    fn who_lags_does_not_lead() {
        let mut disks = disks([Some(10), Some(500), Some(700)]);
        assert_eq!(decide(1, &disks, 100).hand_over_to, Some(3));
        disks.get_mut(&3).unwrap().is_eligible_leader = false;
        assert_eq!(decide(1, &disks, 100).hand_over_to, Some(2));
    }

    #[test]
    fn who_is_drained_leads_only_if_nobody_else_can() {
        let decide = |drained: &[u64], free| {
            let mut disks = disks(free);
            drained.iter().for_each(|id| disks.get_mut(id).unwrap().should_not_lead = true);
            decide(1, &disks, 100).hand_over_to
        };
        let roomy = [Some(500), Some(500), Some(700)];
        assert_eq!(decide(&[1], roomy), Some(3));
        assert_eq!(decide(&[1, 3], roomy), Some(2));
        assert_eq!(decide(&[1, 2, 3], roomy), None);
        assert_eq!(decide(&[1], [Some(500), Some(10), None]), None, "mail is taken for the others");
        assert_eq!(decide(&[2], [Some(10), Some(500), Some(10)]), Some(2), "room comes first");
        assert_eq!(decide(&[2], [Some(10), Some(900), Some(500)]), Some(3));
    }

    #[test]
    fn a_drained_node_relieves_a_sick_leader_and_does_not_hand_back() {
        let mut voters = disks([Some(500), None, Some(500)]);
        let drained = voters.get_mut(&3).unwrap();
        drained.should_not_lead = true;
        drained.is_fitter = true;
        assert_eq!(succession::fitter(1, &voters, 100), Some(3));
        voters.get_mut(&1).unwrap().is_as_fit = false;
        assert_eq!(decide(3, &voters, 100).hand_over_to, None);
        voters.get_mut(&1).unwrap().is_as_fit = true;
        assert_eq!(decide(3, &voters, 100).hand_over_to, Some(1), "it has recovered");
    }

    /// P2: room on nodes that share a power feed is no room.
    #[test]
    fn p2_room_counts_where_a_message_could_be_placed() {
        let mut disks = disks([Some(500), Some(500), Some(10)]);
        assert!(decide(1, &disks, 100).takes_mail);
        disks.get_mut(&2).unwrap().placement.power = "p1".into();
        assert!(!decide(1, &disks, 100).takes_mail);
    }
}
