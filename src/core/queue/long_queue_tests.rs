//! Tests of what a long queue does differently: its scan, and the counts in its checkpoints.

use std::collections::BTreeSet;
use std::sync::Arc;

use holdfast_cluster::{Bytes, StateMachine};
use proptest::prelude::*;

use super::changes::Change;
use super::checkpoint;
use super::command::Command;
use super::feature_level;
use super::fixture::{Checkpointed, World, envelope};
use super::message::{ClusterTime, MessageId};
use super::message_table::MessageTable;
use super::tables::table::TABLE_ROWS_FROM;

const NOW_S: u64 = 1000;

fn id_at(second: u64) -> MessageId {
    MessageId::new(ClusterTime(second * 1000), 1, 1, 0)
}

fn accept(world: &mut World, second: u64) {
    world.apply(Command::Accept { id: id_at(second), envelope: envelope(2), size: 9, pieces: vec![] }, 9);
}

/// A leader's queue at [`NOW_S`], with one message from each of `seconds`.
fn leader_with(seconds: impl IntoIterator<Item = u64>) -> World {
    let mut world = World::new();
    world.apply(Command::Tick { now: ClusterTime(NOW_S * 1000) }, 0);
    seconds.into_iter().for_each(|second| accept(&mut world, second));
    world.queue.begin_change_feed();
    world
}

fn next_page(world: &mut World, max: usize) -> Option<Vec<MessageId>> {
    Some(world.queue.next_scan_page(max)?.read().iter().map(|message| message.id).collect())
}

#[test]
fn the_scan_of_a_long_queue_begins_with_recent_mail() {
    let scan = |seconds: &[u64]| {
        let mut world = leader_with(seconds.iter().copied());
        Vec::from_iter(std::iter::from_fn(|| next_page(&mut world, 2)).flatten())
    };
    assert_eq!(scan(&[970, 971, 995]), [970, 971, 995].map(id_at));
    assert_eq!(scan(&[970, 971, 972, 995, 996, 997]), [995, 996, 997, 970, 971, 972].map(id_at));
}

proptest! {
    /// P5: the scheduler learns of each message once, from the scan or from the feed.
    #[test]
    fn p5_the_scan_and_the_feed_together_name_each_message_once(
        before in prop::collection::btree_set(970..NOW_S + 5, 0..20),
        during in prop::collection::vec(970..NOW_S + 5, 0..20),
        page in 1usize..4,
    ) {
        let mut world = leader_with(before.clone());
        let mut named = Vec::new();
let mut all = before;
        for second in during {
            named.extend(next_page(&mut world, page).into_iter().flatten());
            if all.insert(second) {
                accept(&mut world, second);
            }
            let added = |change| if let Change::Added(id) = change { Some(id) } else { None };
            named.extend(world.queue.take_changes().into_iter().filter_map(added));
            for id in all.iter().map(|second| id_at(*second)) {
                prop_assert_eq!(world.queue.scan_will_reach(id), !named.contains(&id));
            }
        }
        named.extend(std::iter::from_fn(|| next_page(&mut world, page)).flatten());
        named.sort();
        prop_assert_eq!(named, Vec::from_iter(BTreeSet::from_iter(all.into_iter().map(id_at))));
    }
}

/// Checkpoints three messages at `level`, and returns their rows and the stored counts.
fn checkpoint_at(level: u8) -> (World, Checkpointed, Vec<u8>) {
    let mut world = World::new();
    let rows = Checkpointed::default();
    world.apply(Command::Level { level }, 0);
    (0..3).for_each(|n| _ = world.accept(n, 2));
    let delta = world.queue.delta();
    rows.write(delta.rows.into_iter().filter(|(key, _)| *key < TABLE_ROWS_FROM).collect(), delta.gone);
    (world, rows, checkpoint::decode(&delta.tables).unwrap().counts.0)
}

#[test]
fn a_start_trusts_stored_counts_only_if_they_cover_all_rows() {
    let (world, rows, counts) = checkpoint_at(feature_level::COUNTS);
    let load = |counts: &[u8]| MessageTable::load(Some(Arc::new(rows.clone())), counts, &mut |_| {});
    let counted = load(&[]).unwrap();
    assert_eq!((counted.totals(), counted.encode_counts()), (world.queue.messages.totals(), counts.clone()));

    rows.0.lock().unwrap().pop_first();
    assert_eq!(load(&counts).unwrap().totals().messages, 2);
    rows.0.lock().unwrap().insert(1, Bytes::from_static(b"no start reads this row"));
    assert_eq!(load(&counts).unwrap().encode_counts(), counts);
    assert!(load(&counts[..counts.len() - 1]).is_err());
}

#[test]
fn counts_are_stored_only_from_their_feature_level_on() {
    assert!(checkpoint_at(feature_level::COUNTS - 1).2.is_empty());
    super::golden::assert_golden("counts-12", &checkpoint_at(feature_level::COUNTS).2);
}

#[test]
fn a_scan_for_a_domain_skips_only_the_rows_that_lack_it() {
    let (_, rows, counts) = checkpoint_at(feature_level::COUNTS);
    let store = MessageTable::load(Some(Arc::new(rows)), &counts, &mut |_| {}).unwrap();
    let found = |domain: &str| store.page(None, 10).read_naming(domain).len();
    let envelope = envelope(2);
    for address in envelope.recipients.iter().map(|it| &it.address).chain(&envelope.sender.0) {
        assert_eq!(found(address.domain()), 3, "{address}");
    }
    assert_eq!((found(""), found("elsewhere.example")), (3, 0));
}
