//! Room on the disks of a cluster, as its leader sees it: new mail is taken only while nodes on which it could be placed have room for
//! it, and whoever has too little of it does not lead; nor does a node that an operator drains, or whose disk is ten seconds behind.
//!
//! | the leader | others | then |
//! | --- | --- | --- |
//! | has room | all that answer have room | mail is taken |
//! | has room | some are short; those that answer and have room are enough to place a message | mail is taken |
//! | has room | some are short; too few others answer | new mail gets 452; what is here is delivered and erased |
//! | has less than its reserve | one with a quarter more than that, whose log is as long | it hands leadership over once nothing is past its dot |
//! | has less than its reserve | none | new mail gets 452 |
//! | has as many messages as `[queue] messages_max` says | | new mail gets 452 |
//! | is drained, or has not yet on its disk what the others had ten seconds ago | one with a quarter more than its reserve, whose log is as long, and that is not drained | it hands leadership over once nothing is past its dot |
//!
//! A follower without room takes no bodies and goes on: settlements of what it has still reach it, since entries of settled messages
//! carry none (`cluster`, peer/server).

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use holdfast_cluster::placement::{Placement, is_placed};
use holdfast_cluster::{Cluster, FOLLOWER, LogIndex};

use crate::admin::api::NodeStatus;
use crate::clock;
use crate::deliver::engine::DeliveryEngine;
use crate::queue::Queue;
use crate::sync::lock;

/// Pause between looks.
const LOOK: Duration = Duration::from_secs(1);
/// Leadership is handed over for want of room no more often than this; and so it is tried again if that failed, but not before as much is delivered as was
/// waited in vain.
const HAND_OVER_EVERY: Duration = Duration::from_secs(30);
/// Entries by which the next leader may lag.
const LAG_MAX: u64 = 1000;
/// How long hosts may take to answer what is past its dot before leadership is handed over, and nothing new is delivered. It doubles with each try that
/// fails, up to [`DOUBLINGS_MAX`] times.
const DRAIN: Duration = Duration::from_secs(10);
const DOUBLINGS_MAX: u32 = 3;
/// A leader that has not on its disk what was committed so long ago has a slower one than the others, or one that hangs.
const BEHIND: Duration = Duration::from_secs(10);

/// What a member has said of its disk.
#[derive(Clone, Debug)]
struct MemberDisk {
    placement: Placement,
    /// Free octets; `None` while it does not answer.
    free: Option<u64>,
    /// Whether it follows, with nearly all that the leader has: one that lags cannot take over, and a transfer is not taken back.
    is_eligible_leader: bool,
    /// Whether an operator drains it, or it stops; of the leader also whether its disk is behind.
    should_not_lead: bool,
}

/// What to do about it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct Decision {
    /// Whether new mail can be placed.
    takes_mail: bool,
    /// Who should lead instead.
    hand_over_to: Option<u64>,
}

/// An entry that was committed by then, and perhaps is not on the leader's own disk yet.
#[derive(Clone, Copy, Debug)]
struct WriteLagProbe {
    index: LogIndex,
    at: Instant,
}

impl WriteLagProbe {
    /// Looks at the disk, given the last entry that is committed now. Watches one entry after the other: that something waits for a disk all
    /// the time says little of it.
    fn look(&mut self, last: LogIndex, now: Instant, is_written: impl Fn(LogIndex) -> bool) {
        if is_written(self.index) {
            *self = WriteLagProbe { index: last, at: now };
        }
    }

    /// Whether the disk is behind: it has had its time.
    fn is_behind(&self, now: Instant) -> bool {
        now >= self.at + BEHIND
    }
}

fn decide(own: u64, disks: &BTreeMap<u64, MemberDisk>, reserve: u64) -> Decision {
    let has = |disk: &MemberDisk, bytes: u64| disk.free.is_some_and(|free| free >= bytes);
    let is_short = |disk: &MemberDisk| disk.free.is_some_and(|free| free < reserve);
    let roomy: Vec<&MemberDisk> = disks.values().filter(|disk| has(disk, reserve)).collect();
    let is_roomy = disks.get(&own).is_some_and(|disk| has(disk, reserve));
    // Where nobody is short it is no question of room: without a quorum the reply is another one. A short one that is needed would
    // refuse the bodies, and all that comes behind them in the log would wait.
    let placeable = roomy.len() > disks.len() / 2 && is_placed(roomy.iter().map(|disk| &disk.placement));
    let takes_mail = is_roomy && (placeable || !disks.values().any(is_short));
    let enough = reserve.saturating_add(reserve / 4);
    let others =
        disks.iter().filter(|(id, disk)| **id != own && disk.is_eligible_leader && has(disk, enough));
    let best = others.max_by_key(|(_, disk)| (!disk.should_not_lead, disk.free));
    let should_go = disks.get(&own).is_some_and(|disk| disk.should_not_lead);
    let best = best.filter(|(_, disk)| !is_roomy || should_go && !disk.should_not_lead);
    Decision { takes_mail, hand_over_to: best.map(|(id, _)| *id) }
}

/// Looks for as long as the node runs.
pub async fn run(cluster: Cluster, queue: Arc<Mutex<Queue>>, delivery: Arc<DeliveryEngine>, reserve: u64) {
    let (mut handed_over, mut failures) = (None, 0);
    let mut committed = None;
    let set_takes_mail = |takes_mail| {
        lock(&queue).set_takes_mail(takes_mail);
    };
    loop {
        tokio::time::sleep(LOOK).await;
        let Some(term) = cluster.leading() else {
            set_takes_mail(true); // that is the leader's to say
            committed = None;
            continue;
        };
        let report = cluster.report().await;
        if cluster.leading() != Some(term) {
            continue;
        }
        let now = clock::now();
        let applied = LogIndex(cluster.applied().borrow().saturating_sub(1));
        let watched: &mut WriteLagProbe = committed.get_or_insert(WriteLagProbe { index: applied, at: now });
        watched.look(applied, now, |index| cluster.is_written(index));
        let is_behind = watched.is_behind(now);
        let last = report.matched.values().max().copied().unwrap_or(0);
        // Who is still coming in counts for nothing.
        let voters = report.voters;
        let nodes = report.nodes.into_iter().filter(|(id, _)| voters.contains(id));
        let disks = nodes.map(|(id, (member, node))| {
            let matched = report.matched.get(&id).copied().unwrap_or(0);
            let follows = node.as_ref().is_some_and(|node| node.role == FOLLOWER);
            // Who has not what was committed so long ago has a disk that is no faster.
            let is_faster = !is_behind || matched >= watched.index.0;
            let can_lead = follows && matched + LAG_MAX >= last && is_faster;
            let is_drained = node.as_ref().and_then(NodeStatus::of).is_some_and(|about| about.drained);
            let should_not_lead = is_drained || is_behind && id == cluster.id();
            let free = node.map(|node| node.disk_free_bytes);
            (
                id,
                MemberDisk {
                    placement: member.placement,
                    free,
                    is_eligible_leader: can_lead,
                    should_not_lead,
                },
            )
        });
        let disks = disks.collect();
        let Decision { takes_mail, hand_over_to } = decide(cluster.id(), &disks, reserve);
        // Each takes memory of all nodes for as long as it waits.
        let max = delivery.setup().settings.messages_max;
        let is_full = lock(&queue).totals().messages >= max;
        set_takes_mail(takes_mail && !is_full);
        let now = clock::now();
        let pause = HAND_OVER_EVERY.max(DRAIN * (1 << failures));
        // A disk may catch up for a moment and be behind again.
        if hand_over_to.is_none() && handed_over.is_none_or(|at| now >= at + 2 * pause) {
            failures = 0;
        }
        let Some(to) = hand_over_to.filter(|_| handed_over.is_none_or(|at| now >= at + pause)) else {
            continue;
        };
        handed_over = Some(now);
        tracing::warn!(
            to,
            is_behind,
            "too little room here, drained, or a disk that is behind: handing leadership over"
        );
        // A transaction that does not end would be begun again by the next leader: then rather later.
        let is_over = delivery.drain(DRAIN * (1 << failures)).await;
        // While all mail is refused for want of room here, or waits for this disk, no host may hold that up: rather is something sent once more.
        let must_go = (!takes_mail || is_behind) && failures == DOUBLINGS_MAX;
        match (is_over || must_go) && cluster.hand_over(Some(to), DRAIN).await {
            false => {
                failures = DOUBLINGS_MAX.min(failures + 1);
                handed_over = Some(clock::now());
                tracing::warn!(to, "leadership was not handed over");
            }
            true => {
                failures = 0;
                // If a drained node leads again, nobody else could meanwhile.
                let is_drained =
                    disks.get(&cluster.id()).is_some_and(|own| own.should_not_lead && !is_behind);
                handed_over = handed_over.filter(|_| !is_drained);
            }
        }
        delivery.resume();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn disks(free: [Option<u64>; 3]) -> BTreeMap<u64, MemberDisk> {
        let label =
            |n: u64| Placement { datacenter: "dc".into(), power: format!("p{n}"), network: format!("n{n}") };
        (1..)
            .zip(free)
            .map(|(id, free)| {
                (
                    id,
                    MemberDisk {
                        placement: label(id),
                        free,
                        is_eligible_leader: true,
                        should_not_lead: false,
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
            assert_eq!(decision, Decision { takes_mail, hand_over_to }, "{free:?}");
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

    /// P8: what the others have and a slow leader has not would fill its memory, or all mail would come at that disk's pace.
    #[test]
    fn p8_a_leader_is_behind_when_one_entry_waits_for_long() {
        let start = clock::now();
        let mut watched = WriteLagProbe { index: LogIndex(100), at: start };
        let mut look = |seconds, last, written| {
            let now = start + Duration::from_secs(seconds);
            watched.look(LogIndex(last), now, |index| index.0 <= written);
            watched.is_behind(now)
        };
        // Busy all the time, and never by much.
        assert!((0..60).all(|second| !look(second, 100 + second * 10, 50 + second * 10)));
        assert!((60..70).all(|second| !look(second, 700 + second, 650)), "it hangs, and is watched");
        assert!(look(70, 800, 650) && look(71, 900, 650));
        assert!(!look(72, 900, 900), "it has caught up");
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
