//! Random lives of quarantined mail, across checkpoints, restarts and snapshots.

use std::collections::BTreeMap;
use std::sync::Arc;

use holdfast_cluster::StateMachine;
use proptest::prelude::*;

use super::act::{ItemId, QuarantineAct};
use super::index::Position;
use super::judgement::{Class, Judged, Judgement, QuarantineOwner, Score, Unchecked};
use crate::queue::answer::CommandResult;
use crate::queue::changes::Change;
use crate::queue::command::Command;
use crate::queue::fixture::{Checkpointed, World, all, envelope, id, read, restore};
use crate::queue::message::{ClusterTime, RecipientState};
use crate::queue::rejections::RejectionState;
use crate::queue::settlement::DeliveryStatus;
use crate::queue::state::Queue;
use crate::queue::{feature_level, known_tags};
use crate::smtp::address::Mailbox;

fn owner(n: u16) -> QuarantineOwner {
    QuarantineOwner { customer: "c".into(), domain: format!("d{}.example", n % 2) }
}

fn world(rows: &Checkpointed) -> World {
    let mut world = World::new();
    world.queue.attach(Arc::new(rows.clone()));
    world.apply(Command::Allow { level: feature_level::NEWEST, tags: known_tags::all() }, 0);
    world
}

fn accept(world: &mut World, n: u16, states: &[RecipientState]) -> CommandResult {
    let mut envelope = envelope(states.len());
    envelope.recipients.iter_mut().zip(states).for_each(|(to, state)| to.state = *state);
    let judged = |n| Judged { class: Class::Spam, mailbox: format!("r{n}"), recovered_after_ms: None };
    let recipients = (0..states.len()).map(judged).collect();
    envelope.extensions.tagged.judgement =
        Some(Judgement { owner: owner(n), recipients, ..Judgement::default() }.into());
    if n > 3 {
        envelope.recipients[1].address = Mailbox::parse("r1@other.example").unwrap();
        envelope.extensions.tagged.quarantine_owners.insert("other.example".into(), owner(n + 1));
    }
    world.apply(Command::Accept { id: id(n), envelope, size: 9, pieces: Vec::new() }, 9)
}

fn act(world: &mut World, n: u16, recipient: u16, act: QuarantineAct) {
    world.apply(Command::Quarantine { items: vec![ItemId { message: id(n), recipient }], act }, 0);
}

fn reopen(world: &mut World, rows: &Checkpointed, tables: &[u8]) {
    world.queue = Queue::default();
    world.queue.attach(Arc::new(rows.clone()));
    restore(&mut world.queue, tables);
    world.queue.check();
}

proptest! {
    #[test]
    fn p1_a_quarantined_recipient_keeps_its_message_and_leaves_once(
        steps in prop::collection::vec((0..9_u8, 0..6_u16, 0..8_u16), 1..80)
    ) {
        use RecipientState::{Delivered, Discarded, Pending, Quarantined};
        let mut rows = Checkpointed::default();
        let mut world = world(&rows);
let mut model = BTreeMap::<u16, [RecipientState; 3]>::new();
        for (kind, n, bits) in steps {
            let recipient = bits % 3;
            let mut expect = |from, to| {
                let state = model.get_mut(&n).map(|states| &mut states[usize::from(recipient)]);
                state.filter(|state| **state == from).into_iter().for_each(|state| *state = to);
            };
            match kind {
                0 | 1 => {
                    let states = [1, 2, 4].map(|bit| if bits & bit == 0 { Quarantined } else { Pending });
                    accept(&mut world, n, model.entry(n).or_insert(states));
                }
                2 | 3 => {
                    expect(Pending, Delivered);
                    world.settle(n, recipient, DeliveryStatus::Delivered, None);
                }
                4 => {
                    expect(Quarantined, Pending);
                    act(&mut world, n, recipient, QuarantineAct::Recover);
                }
                5 => {
                    expect(Quarantined, Discarded);
                    act(&mut world, n, recipient, QuarantineAct::Discard);
                }
                6 | 7 => {
                    let delta = world.queue.delta();
                    rows.write(delta.rows, delta.gone);
                    world.queue.checkpointed();
                    if bits < 3 {
                        reopen(&mut world, &rows, &delta.tables);
                    }
                }
                _ => {
                    let snapshot = world.queue.snapshot();
                    rows = Checkpointed::default();
                    rows.write(read(snapshot.chunks).0, Vec::new());
                    reopen(&mut world, &rows, &snapshot.tables);
                }
            }
            let kept = model.iter().filter(|(_, it)| it.contains(&Pending) || it.contains(&Quarantined));
            let stored = all(&world.queue).into_values();
            prop_assert_eq!(
                Vec::from_iter(stored.map(|it| (it.id, it.envelope.recipients.iter().map(|to| to.state).collect()))),
                Vec::from_iter(kept.map(|(n, states)| (id(*n), states.to_vec())))
            );
            let waiting = model.iter().filter(|(_, states)| states.contains(&Pending));
            prop_assert_eq!(world.queue.ids(None, 9), Vec::from_iter(waiting.map(|(n, _)| id(*n))));
            let listed = world.queue.newest_quarantined(&world.queue.owners_of("c"), Some("r1"), Position::NEWEST, 9);
            prop_assert_eq!(
                Vec::from_iter(listed.iter().map(|it| it.position.item.message)),
                Vec::from_iter(model.iter().rev().filter(|(_, it)| it[1] == Quarantined).map(|(n, _)| id(*n)))
            );
        }
    }
}

#[test]
fn p10_a_recovery_is_scheduled_once_and_waits_from_then() {
    let mut world = world(&Checkpointed::default());
    world.queue.begin_change_feed();
    while world.queue.next_scan_page(9).is_some() {}
    accept(&mut world, 1, &[RecipientState::Quarantined]);
    world.apply(Command::Hold { recipients: vec![(id(1), vec![0])], is_held: true }, 0);
    assert_eq!((world.queue.take_changes(), world.queue.backlog().recipients), (vec![], 0));
    let later = ClusterTime(id(1).created_at().0 + 14 * 86_400_000);
    world.apply(Command::Tick { now: later }, 0);
    (0..2).for_each(|_| act(&mut world, 1, 0, QuarantineAct::Recover));
    assert_eq!(world.queue.take_changes(), [Change::Released(id(1), vec![0])]);
    assert_eq!(world.queue.message(id(1)).unwrap().waiting_since(0), later);
    assert_eq!(world.queue.backlog().of("d.example").unwrap().oldest_unix_s(), Some(14 * 86_400));
}

#[test]
fn quarantined_mail_is_withdrawn_unless_somebody_has_acted_on_it() {
    let mut world = world(&Checkpointed::default());
    (1..=3).for_each(|n| drop(accept(&mut world, n, &[RecipientState::Quarantined; 2])));
    act(&mut world, 2, 0, QuarantineAct::Recover);
    act(&mut world, 3, 0, QuarantineAct::Discard);
    let results = [1, 2, 3].map(|n| world.apply(Command::Withdraw { id: id(n) }, 0));
    assert_eq!(results, [CommandResult::Withdrawn, CommandResult::NotWithdrawn, CommandResult::NotWithdrawn]);
    act(&mut world, 3, 1, QuarantineAct::Discard);
    let ledger = world.queue.ledger().unwrap();
    assert_eq!((ledger.withdrawn, ledger.discarded, ledger.handed_off), (1, 1, 0));
}

#[test]
fn a_judged_message_waits_for_the_feature_level() {
    let mut world = World::new();
    world.apply(Command::Allow { level: feature_level::SENDING, tags: known_tags::all() }, 0);
    assert_eq!(accept(&mut world, 1, &[RecipientState::Quarantined]), CommandResult::LevelTooLow);
}

#[test]
fn only_the_mark_of_encryption_can_be_turned_off() {
    let field = |class, unchecked, marks_encrypted, recovered_after_ms| {
        let recipients = vec![Judged { class, mailbox: String::new(), recovered_after_ms }];
        let score = Some(Score(-3));
        let field = Judgement { score, unchecked, marks_encrypted, recipients, ..Judgement::default() }
            .field(0, "ID");
        field.unwrap_or_default().replace("X-Holdfast-Filter: ", "").replace("; id=ID\r\n", "")
    };
    assert_eq!(field(Class::Clean, None, true, None), "clean; score=-0.3");
    assert_eq!(field(Class::Spam, None, true, Some(0)), "recovered; score=-0.3");
    assert_eq!(
        field(Class::Unchecked, Some(Unchecked::Encrypted), true, None),
        "UNCHECKED; reason=encrypted"
    );
    assert_eq!(field(Class::Unchecked, Some(Unchecked::Encrypted), false, None), "");
    assert_eq!(
        field(Class::Unchecked, Some(Unchecked::FilterAway), false, None),
        "UNCHECKED; reason=filter away"
    );
    for (class, recovered) in Class::ALL.iter().flat_map(|class| [(*class, None), (*class, Some(0))]) {
        let field = field(class, Some(Unchecked::FilterAway), false, recovered);
        assert!(field.ends_with("UNCHECKED; reason=filter away"), "{field}");
    }
}

#[test]
fn the_encodings_of_level_17_stay() {
    let mut world = world(&Checkpointed::default());
    accept(&mut world, 1, &[RecipientState::Quarantined; 3]);
    act(&mut world, 1, 0, QuarantineAct::Recover);
    let command = Command::Quarantine {
        items: vec![ItemId { message: id(1), recipient: 1 }],
        act: QuarantineAct::Discard,
    };
    let encoded = command.encode();
    world.apply(command, 0);
    let row = world.queue.message(id(1)).unwrap().row();
    crate::queue::golden::assert_golden("quarantine-and-row-17", &[encoded, row].concat());
}

proptest! {
    #[test]
    fn p1_a_rejected_recipient_stays_until_it_is_settled_and_each_rejection_is_listed_anew(
        steps in prop::collection::vec((0..9_u8, 0..3_u16), 1..60)
    ) {
        use RejectionState::{Kept, Retried, Returning};
        let rows = Checkpointed::default();
        let mut world = world(&rows);
        accept(&mut world, 1, &[RecipientState::Pending; 3]);
        // The unsettled recipients, each with its rejections and its state.
        let mut model = BTreeMap::from([0, 1, 2].map(|recipient| (recipient, (0, Retried))));
        for (kind, recipient) in steps {
            let before = model.get(&recipient).copied();
            let after = match (kind, before) {
                (0..=2, Some((count, Retried))) => Some((count + 1, Kept)),
                (3, Some((count, Kept))) => Some((count, Retried)),
                (4, Some((count, Kept))) => Some((count, Returning)),
                (5, Some((_, Kept))) | (6, _) => None,
                _ => before,
            };
            match kind {
                0..=2 => drop(world.settle(1, recipient, DeliveryStatus::Kept, None)),
                3 => act(&mut world, 1, recipient, QuarantineAct::Recover),
                4 => act(&mut world, 1, recipient, QuarantineAct::Return),
                5 => act(&mut world, 1, recipient, QuarantineAct::Discard),
                6 => drop(world.settle(1, recipient, DeliveryStatus::Delivered, None)),
                7 => drop(world.settle(1, recipient, DeliveryStatus::Deferred, None)),
                _ => {
                    let delta = world.queue.delta();
                    rows.write(delta.rows, delta.gone);
                    world.queue.checkpointed();
                    reopen(&mut world, &rows, &delta.tables);
                }
            }
            model.remove(&recipient);
            model.extend(after.map(|it| (recipient, it)));
            let queue = &world.queue;
            let stored = queue.message(id(1)).map(|it| Vec::from_iter(it.pending().map(|n| (n, it.envelope.rejection_count(n)))));
            prop_assert_eq!(stored.unwrap_or_default(), Vec::from_iter(model.iter().map(|(n, it)| (*n, it.0))));
            let count = |states: &[RejectionState]| model.values().filter(|it| states.contains(&it.1)).count() as u64;
            prop_assert_eq!(queue.backlog().recipients, count(&[Retried]));
            prop_assert_eq!(queue.rejected().usage(None).items, count(&[Kept, Returning]));
            let listed = queue.newest_quarantined(&[owner(1)], None, Position::NEWEST, 9);
            prop_assert!(listed.iter().all(|it| it.class == Class::Rejected));
            prop_assert_eq!(listed.len() as u64, count(&[Kept]));
            prop_assert_eq!(queue.quarantine_usage(None).bytes, 0, "it takes no room from the filter");
        }
    }
}

#[test]
fn quarantined_mail_is_never_returned_to_a_sender_that_may_be_forged() {
    let mut world = world(&Checkpointed::default());
    accept(&mut world, 1, &[RecipientState::Quarantined]);
    act(&mut world, 1, 0, QuarantineAct::Return);
    assert!(world.queue.message(id(1)).unwrap().envelope.is_quarantined(0));
}
