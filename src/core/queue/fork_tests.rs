//! Tests of mail that is saved from another history, and of the reports of that.

use holdfast_cluster::{LogIndex, StateMachine};

use super::answer::CommandResult;
use super::command::Command;
use super::fixture::{World, envelope, id};
use super::golden::assert_golden;
use super::message::{ClusterTime, Message, MessageId};
use super::origin::Origin;
use super::settlement::DeliveryStatus;
use super::tables::forks::{ForkReport, ForkStep};
use super::{feature_level, known_tags};

fn world() -> World {
    let mut world = World::new();
    world.apply(Command::Allow { level: feature_level::FORKS, tags: known_tags::all() }, 0);
    world
}

/// Offers, under the id `n`, what another history had accepted as id 1 with the digest `digest`.
fn offer(n: u16, digest: u32) -> Command {
    let mut envelope = envelope(1);
    envelope.extensions.tagged.digests = vec![digest];
    let accepted = (1, LogIndex(7));
    let former = Message { id: id(1), envelope: envelope.clone(), size: 9, accepted, bodies: Vec::new() };
    envelope.extensions.tagged.origin = Some(Origin::of(&former).into());
    Command::Accept { id: id(n), envelope, size: 9, pieces: Vec::new() }
}

fn report() -> ForkReport {
    let lost_changes = vec!["the route a.example was set".into()];
    ForkReport { node: 3, saved: 20, twice: Some(2), lost_changes, ..ForkReport::default() }
}

#[test]
fn p4_a_message_is_saved_once_and_one_with_its_id_is_saved_too() {
    let mut world = world();
    assert_eq!(world.accept(1, 1), CommandResult::Accepted, "the cluster's own message of that id");
    assert_eq!(world.apply(offer(2, 0xa), 9), CommandResult::Accepted);
    assert_eq!(world.apply(offer(3, 0xa), 9), CommandResult::Done, "a second node offers it");
    assert_eq!(world.apply(offer(4, 0xb), 9), CommandResult::Accepted, "a third history's");
    world.settle(2, 0, DeliveryStatus::Delivered, None);
    assert_eq!(world.apply(offer(5, 0xa), 9), CommandResult::Done, "a merge that begins again");
    assert_eq!(world.queue.totals().messages, 2);
}

#[test]
fn p1_another_message_with_a_known_id_is_refused_and_a_repetition_is_not() {
    let mut world = world();
    assert!(!world.queue.knows_id(id(1)));
    assert_eq!(world.accept(1, 1), CommandResult::Accepted);
    for stage in ["waiting", "delivered"] {
        assert!(world.queue.knows_id(id(1)), "{stage}");
        assert_eq!(world.accept(1, 2), CommandResult::Withdrawn, "{stage}");
        assert_eq!(world.accept(1, 1), CommandResult::Accepted, "{stage}");
        assert_eq!(world.queue.contains(id(1)), stage == "waiting");
        world.settle(1, 0, DeliveryStatus::Delivered, None);
    }
}

#[test]
fn p1_a_withdrawal_leaves_another_message_with_its_id_alone() {
    let accept = |n| Command::Accept { id: id(1), envelope: envelope(n), size: 9, pieces: Vec::new() };
    let mut world = world();
    world.apply(accept(1), 9);
    for (proposed, stays) in [(None, true), (Some(accept(2)), true), (Some(accept(1)), false)] {
        let withdrawal = world.queue.withdrawal(id(1), proposed.as_ref());
        assert_eq!(world.apply(withdrawal, 0), CommandResult::Withdrawn);
        assert_eq!(world.queue.contains(id(1)), stays);
    }
}

#[test]
fn a_report_stays_until_a_month_after_its_acknowledgment() {
    const MONTH_MS: u64 = 31 * 24 * 3600 * 1000;
    let mut world = world();
    let step = |step| Command::Fork { step };
    let readers =
        |world: &World| Vec::from_iter(world.queue.forks().reports().map(|it| it.1.acknowledged_by.clone()));
    assert_eq!(world.apply(step(ForkStep::Acknowledge(5, "ann".into())), 0), CommandResult::Conflict);
    world.apply(step(ForkStep::Report(5, report())), 0);
    world.apply(Command::Tick { now: ClusterTime(MONTH_MS) }, 0);
    assert_eq!(readers(&world), [None]);
    world.apply(step(ForkStep::Acknowledge(5, "ann".into())), 0);
    world.apply(step(ForkStep::Report(5, report())), 0);
    assert_eq!(readers(&world), [Some("ann".into())]);
    world.apply(Command::Tick { now: ClusterTime(2 * MONTH_MS) }, 0);
    assert_eq!(readers(&world), []);
}

#[test]
fn p9_a_sighting_lasts_until_its_node_reports_or_an_operator_has_read_it() {
    let sighting = || ForkStep::Report(3, ForkReport { node: 3, ..ForkReport::default() });
    let read = |id| ForkStep::Acknowledge(id, "ann".into());
    let mut world = world();
    for (step, is_awaited) in [
        (sighting(), true),
        (ForkStep::Report(9, ForkReport { node: 2, ..report() }), true),
        (read(3), false),
        (sighting(), true),
        (ForkStep::Report(5, report()), false),
        (sighting(), false),
        (read(5), false),
        (sighting(), true),
    ] {
        world.apply(Command::Fork { step: step.clone() }, 0);
        assert_eq!(world.queue.forks().awaits_mail_of(3), is_awaited, "after {step:?}");
    }
}

#[test]
fn each_term_notes_the_mail_that_it_found() {
    let mut world = world();
    world.accept(1, 1);
    world.accept(2, 1);
    let last = LogIndex(world.index);
    assert_eq!(world.queue.forks().next_term(last), None);
    world.term += 1;
    world.accept(3, 1);
    assert_eq!(world.queue.forks().next_term(last), Some((LogIndex(last.0 + 1), 2)));
    assert_eq!(world.queue.forks().next_term(LogIndex(0)), None, "terms before the first note are unknown");
}

#[test]
fn golden_forks() {
    let mut world = world();
    let withdrawal = Command::WithdrawOwn { id: MessageId(5), origin: Some(Origin { id: 5, check: 7 }) };
    assert_golden("withdraw-own", &withdrawal.encode());
    let commands = [offer(2, 0xa), Command::Fork { step: ForkStep::Report(5, report()) }];
    assert_golden("fork-commands", &commands.each_ref().map(Command::encode).concat());
    for (command, body_bytes) in commands.into_iter().zip([9, 0]) {
        world.apply(command, body_bytes);
    }
    let rows = world.queue.delta().rows.into_iter().filter(|(_, row)| row[0] == feature_level::FORKS);
    assert_golden(
        "fork-rows",
        &Vec::from_iter(rows.flat_map(|(key, row)| [&key.to_be_bytes()[..], &row].concat())),
    );
}
