//! Tests of the limits on customers' outgoing mail.

use std::sync::Arc;

use holdfast_cluster::StateMachine;
use proptest::prelude::*;

use super::answer::CommandResult::{self, Accepted, LevelTooLow, OverLimit, Withdrawn};
use super::command::Command;
use super::fixture::{Checkpointed, World, envelope, id, read, restore};
use super::fleet::{ClusterState, FleetCommand, Roster};
use super::golden::assert_golden;
use super::message::{ClusterTime, MessageId};
use super::outgoing::{Account, Limit, Loan, LoanStep, Outgoing, Quota};
use super::settlement::DeliveryStatus;
use super::state::Queue;
use super::tables::sending::{REFUSALS_MAX, Refusal};
use super::{feature_level, known_tags};

const QUOTA: Quota = [10, 2, 15, 25, 40];
const HOUR_MS: u64 = 3_600_000;

fn world() -> World {
    let mut world = World::new();
    world.apply(Command::Allow { level: feature_level::SENDING, tags: known_tags::all() }, 0);
    world.apply(Command::Tick { now: id(0).created_at() }, 0);
    world
}

fn account(credential: u8, sender: u8) -> Account {
    Account {
        customer: "c".into(),
        credential: credential.to_string(),
        sender: format!("{sender}@o.example"),
        round: 0,
    }
}

fn send(world: &mut World, n: u16, account: &Account, recipients: usize) -> CommandResult {
    let id = MessageId::new(world.queue.now(), 1, 1, n);
    let mut envelope = envelope(recipients);
    envelope.extensions.tagged.outgoing =
        Some(Outgoing { account: account.clone(), quota: QUOTA, key_name: None }.into());
    world.apply(Command::Accept { id, envelope, size: 9, pieces: vec![] }, 9)
}

fn pass(world: &mut World, ms: u64) {
    world.apply(Command::Tick { now: ClusterTime(world.queue.now().0 + ms) }, 0);
}

/// Returns a cluster of a fleet of two, whose shares are [`QUOTA`].
fn world_in_fleet() -> World {
    let mut world = world();
    let mut roster = Roster::example(&["la", "lv"]);
    world.apply(Command::Allow { level: feature_level::LENDING, tags: known_tags::all() }, 0);
    roster.members.get_mut(&0).unwrap().standing.state = ClusterState::Invited;
    world.apply(
        Command::Fleet { change: FleetCommand::Join { own: 0, roster, not_before: ClusterTime(0) } },
        0,
    );
    world
}

fn loan(id: u64, recipients: u32) -> Loan {
    Loan { id, limit: Limit::SenderPerHour, recipients, lasts_ms: 60_000 }
}

fn lend(id: u64, recipients: u32) -> LoanStep {
    LoanStep::Lend { loan: loan(id, recipients), share: QUOTA[0] }
}

fn take(world: &mut World, account: &Account, steps: &[LoanStep]) -> CommandResult {
    world.apply(Command::Loan { account: account.clone(), steps: steps.into() }, 0)
}

#[test]
fn a_loan_moves_only_what_has_room_counts_once_and_ends_with_its_time() {
    let world = &mut world_in_fleet();
    let ann = &account(1, 1);
    let left =
        |world: &World| world.queue.sending().left(world.queue.now(), ann, Limit::SenderPerHour, QUOTA[0]);
    send(world, 1, ann, 3);
    assert_eq!(
        take(world, ann, &[lend(1, 4), lend(1, 4), lend(2, 9), lend(3, 1)]),
        CommandResult::Lent(vec![4, 4, 3, 0])
    );
    assert_eq!(send(world, 2, ann, 1), OverLimit);
    take(world, ann, &[LoanStep::Borrow(loan(4, 5)), LoanStep::Borrow(loan(4, 5))]);
    assert_eq!(left(world), 5);
    pass(world, 60_000);
    assert_eq!(left(world), 7);
}

#[test]
fn the_end_of_a_share_suspends_nobody_but_the_end_of_the_limit_does() {
    let world = &mut world_in_fleet();
    let ann = &account(1, 1);
    std::assert_matches!(send(world, 1, ann, 10), CommandResult::Shared(_));
    assert!(send(world, 2, ann, 1) == OverLimit && !world.queue.sending().is_suspended(ann));
    take(world, ann, &[LoanStep::Reached(loan(0, 20))]);
    assert!(world.queue.sending().is_suspended(ann));
}

#[test]
fn golden_loans() {
    let world = &mut world_in_fleet();
    let ann = &account(1, 1);
    world.queue.delta();
    let steps = vec![lend(1, 4), LoanStep::Borrow(loan(2, 300)), LoanStep::Reached(loan(0, 20))];
    let command = Command::Loan { account: ann.clone(), steps };
    let mut log = [command.encode(), world.apply(command, 0).encode()].concat();
    log.extend(world.queue.delta().rows.iter().flat_map(|(key, row)| [&key.to_be_bytes()[..], row].concat()));
    assert_golden("loans-26", &log);
}

#[test]
fn golden_outgoing_mail() {
    let world = &mut world();
    let ann = &account(1, 1);
    world.queue.delta();
    let mut log = [send(world, 1, ann, 10).encode(), send(world, 2, ann, 1).encode()].concat();
    let [credential, sender, reply, client] = ["1", "s", "550", "::1"].map(String::from);
    let refusal = Refusal { credential, sender, reply, client, unix_s: 7, times: 2 };
    let command = Command::Refusals { by_customer: vec![("c".into(), vec![refusal])] };
    log.extend(command.encode());
    world.apply(command, 0);
    log.extend(world.queue.delta().rows.iter().flat_map(|(key, row)| [&key.to_be_bytes()[..], row].concat()));
    assert_golden("sending-16", &log);
}

#[test]
fn p8_a_sender_stays_suspended_until_its_next_round() {
    let world = &mut world();
    let ann = &account(1, 1);
    assert_eq!(
        [(1, 6), (1, 6), (2, 5), (2, 4)].map(|(n, to)| send(world, n, ann, to)),
        [Accepted, Accepted, OverLimit, Withdrawn]
    );
    world.apply(Command::Withdraw { id: id(1) }, 0);
    assert_eq!(send(world, 3, ann, 10), Accepted, "neither a repetition nor a withdrawal counts");
    pass(world, 25 * HOUR_MS);
    assert_eq!(send(world, 4, ann, 1), OverLimit);
    assert_eq!(send(world, 5, &account(2, 1), 1), OverLimit, "another credential does not help");
    assert_eq!(send(world, 6, &Account { customer: "d".into(), ..ann.clone() }, 1), Accepted);
    assert_eq!(send(world, 7, &Account { round: 1, ..ann.clone() }, 9), Accepted);
    assert_eq!(send(&mut World::new(), 1, ann, 1), LevelTooLow);
}

#[test]
fn a_credentials_limit_ends_with_its_period() {
    let world = &mut world();
    let results =
        [(0, 9), (0, 6), (HOUR_MS - 1, 1), (1, 9), (0, 2), (23 * HOUR_MS, 2)].map(|(ms, recipients)| {
            pass(world, ms);
            let n = world.index as u8;
            send(world, n.into(), &account(1, n), recipients)
        });
    assert_eq!(results, [Accepted, Accepted, OverLimit, Accepted, OverLimit, Accepted]);
}

#[test]
fn rejections_suspend_from_their_limit_and_share_on() {
    for (recipients, needed) in [(3, 2), (9, 3)] {
        let world = &mut world();
        let ann = &account(1, 1);
        send(world, 1, ann, recipients);
        for number in 0..needed {
            assert!(!world.queue.sending().is_suspended(ann));
            (0..2).for_each(|_| drop(world.settle(1, number, DeliveryStatus::Failed, None)));
        }
        assert_eq!(send(world, 2, ann, 1), OverLimit);
    }
}

#[test]
fn equal_refusals_share_an_item_and_the_newest_stay() {
    let mut world = world();
    for n in (0..40).chain([39, 39]) {
        let (credential, client, reply) = Default::default();
        let refusal =
            Refusal { credential, client, reply, sender: n.to_string(), unix_s: world.index, times: 1 };
        world.apply(Command::Refusals { by_customer: vec![("c".into(), vec![refusal])] }, 0);
    }
    let kept = world.queue.sending().refusals("c");
    assert_eq!((kept.len(), kept[0].times, &*kept[1].sender), (REFUSALS_MAX, 3, "38"));
    assert!(world.queue.sending().refusals("d").is_empty());
}

proptest! {
    #[test]
    fn p8_no_limit_is_passed_and_counts_survive_checkpoints_and_snapshots(
        messages in proptest::collection::vec((0..4u8, 0..6u8, 1..6usize), 0..40),
    ) {
        let mut world = world();
let checkpoints = Checkpointed::default();
let mut taken = Vec::new();
        for (n, (credential, sender, recipients)) in (0..).zip(messages) {
            if send(&mut world, n, &account(credential, sender), recipients) == Accepted {
                taken.push((account(credential, sender), recipients as u32));
            }
            let delta = world.queue.delta();
            checkpoints.write(delta.rows, delta.gone);
        }
        let snapshot = world.queue.snapshot();
let received = Checkpointed::default();
        received.write(read(snapshot.chunks).0, Vec::new());
        for rows in [checkpoints, received] {
            let mut queue = Queue::default();
            queue.attach(Arc::new(rows));
            restore(&mut queue, &snapshot.tables);
            assert_eq!(format!("{:?}", queue.sending()), format!("{:?}", world.queue.sending()));
            for ((one, _), limit) in taken.iter().flat_map(|it| Limit::OF_ACCEPTED.map(|limit| (it, limit))) {
                let sum: u32 = taken.iter().filter(|(it, _)| it.party(limit) == one.party(limit)).map(|it| it.1).sum();
                assert!(queue.sending().count(one, limit) == sum && sum <= QUOTA[limit as usize]);
            }
        }
    }
}
