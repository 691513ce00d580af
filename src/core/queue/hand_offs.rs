//! Pure. The transactions of former leaders that still wait for the reply to their final dot.
//!
//! The lists only keep the leader from scheduling those recipients, and change no command's effect.
//! No checkpoint has them, because their nodes renew them every few seconds.

use std::collections::BTreeMap;

use super::message::{ClusterTime, MessageId};

/// Cluster time after which a list that was not renewed expires.
pub const HAND_OFFS_LAST_MS: u64 = 15_000;

/// The list of each node.
#[derive(Default)]
pub struct HandOffs(BTreeMap<u64, List>);

struct List {
    expires_at: ClusterTime,
    open: Vec<(MessageId, Vec<u16>)>,
}

impl HandOffs {
    /// Replaces the list of `node`.
    pub(super) fn set(&mut self, node: u64, open: Vec<(MessageId, Vec<u16>)>, now: ClusterTime) {
        self.0.insert(node, List { expires_at: ClusterTime(now.0 + HAND_OFFS_LAST_MS), open });
    }

    pub(super) fn expire(&mut self, now: ClusterTime) {
        self.0.retain(|_, list| now < list.expires_at);
    }

    /// Returns the recipients that other nodes than `own` are handing off.
    pub fn of_others(&self, own: u64) -> impl Iterator<Item = (MessageId, u16)> {
        let lists = self.0.iter().filter(move |(node, _)| **node != own);
        lists.flat_map(|(_, list)| &list.open).flat_map(|(id, numbers)| numbers.iter().map(|n| (*id, *n)))
    }

    /// True if some node is handing this recipient off.
    pub fn contain(&self, id: MessageId, recipient: u16) -> bool {
        let mut open = self.0.values().flat_map(|list| &list.open);
        open.any(|(listed, numbers)| *listed == id && numbers.contains(&recipient))
    }

    /// True if `node` has listed a hand-off that has not ended.
    pub fn has_open(&self, node: u64) -> bool {
        self.0.get(&node).is_some_and(|list| !list.open.is_empty())
    }
}

#[test]
fn p4_a_list_counts_until_it_is_replaced_or_expires() {
    use super::fixture::{World, id};
    use super::{Command, feature_level, known_tags};

    let mut world = World::new();
    world.apply(Command::Allow { level: feature_level::HAND_OFFS, tags: known_tags::all() }, 0);
    let listed = |world: &World| Vec::from_iter(world.queue.hand_offs().of_others(3));
    world.apply(Command::HandOffs { node: 1, open: vec![(id(1), vec![0, 2]), (id(2), vec![0])] }, 0);
    world.apply(Command::HandOffs { node: 3, open: vec![(id(3), vec![0])] }, 0);
    assert_eq!(listed(&world), [(id(1), 0), (id(1), 2), (id(2), 0)]);
    world.apply(Command::HandOffs { node: 1, open: vec![(id(2), vec![0])] }, 0);
    let end = world.queue.now().0 + HAND_OFFS_LAST_MS;
    world.apply(Command::Tick { now: ClusterTime(end - 1) }, 0);
    assert_eq!(listed(&world), [(id(2), 0)]);
    world.apply(Command::Tick { now: ClusterTime(end) }, 0);
    assert_eq!(listed(&world), []);
}
