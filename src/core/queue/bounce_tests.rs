//! P1: a bounce is a result only once a server has taken it.

use proptest::prelude::*;

use super::fixture::{World, envelope, id};
use super::keeping::Keeping;
use super::message::RecipientState;
use super::quarantine::{ItemId, QuarantineAct};
use super::settings::{BOUNCES_TAG, DomainSettings};
use super::settlement::{DeliveryStatus, Dsn, RecipientOutcome};
use super::{Command, feature_level, known_tags};

const MESSAGE: u16 = 1;

fn world(recipients: usize) -> World {
    let mut world = World::new();
    world.apply(Command::Allow { level: feature_level::NEWEST, tags: known_tags::all() }, 0);
    world.accept(MESSAGE, recipients);
    world
}

fn outcome(message: u16, recipient: u16, status: DeliveryStatus, reply: &str) -> Vec<RecipientOutcome> {
    vec![RecipientOutcome { id: id(message), recipient, status, reply: reply.into() }]
}

/// Fails a recipient, who then awaits the message `bounce`.
fn bounce(world: &mut World, recipient: u16, status: DeliveryStatus, bounce: u16) {
    let mut envelope = envelope(1);
    envelope.extensions.tagged.is_awaited = true;
    let outcomes = outcome(MESSAGE, recipient, status, "554 5.7.1 over quota");
    world.apply(Command::Settle { outcomes, dsn: Some(Dsn { id: id(bounce), envelope }) }, 5);
}

fn end_bounce(world: &mut World, bounce: u16, status: DeliveryStatus) {
    world.apply(Command::Settle { outcomes: outcome(bounce, 0, status, "550 unsigned"), dsn: None }, 0);
}

#[test]
fn p1_a_message_is_erased_only_once_its_bounce_is_taken() {
    for status in [DeliveryStatus::Failed, DeliveryStatus::Expired] {
        let mut world = world(1);
        bounce(&mut world, 0, status, 50);
        end_bounce(&mut world, 50, DeliveryStatus::Deferred);
        assert_eq!((world.bodies.len(), world.queue.totals().messages), (2, 1), "only the bounce waits");
        assert_eq!(
            (world.queue.rejected().usage(None).items, world.queue.rejected_usage(None).items),
            (0, 1)
        );
        end_bounce(&mut world, 50, DeliveryStatus::Delivered);
        assert!(world.bodies.is_empty());
        assert_eq!(world.queue.ledger().map(|it| (it.bounced, it.handed_off)), Some((1, 1)));
    }
}

#[test]
fn p1_a_message_whose_bounce_fails_is_rejected_with_both_replies() {
    for (status, why) in [
        (DeliveryStatus::Failed, "550 unsigned"),
        (DeliveryStatus::Expired, "550 unsigned"),
        (DeliveryStatus::Removed, "an operator removed it"),
    ] {
        let mut world = world(1);
        bounce(&mut world, 0, DeliveryStatus::Failed, 50);
        end_bounce(&mut world, 50, status);
        bounce(&mut world, 0, DeliveryStatus::Failed, 50); // The same entry, proposed again.
        let envelope = &world.queue.message(id(MESSAGE)).unwrap().envelope;
        assert!(envelope.is_kept(0) && envelope.has_failed_bounce(0) && world.bodies.len() == 1);
        assert_eq!(
            envelope.recipients[0].last_reply,
            format!("554 5.7.1 over quota; its bounce failed: {why}")
        );
    }
}

#[test]
fn a_route_keeps_mail_unless_it_has_said_no_or_leads_to_strangers() {
    let host = DomainSettings { hosts: vec![("h".into(), 25)], ..DomainSettings::default() };
    let mx = DomainSettings::default();
    let said = |route: &DomainSettings, is_on: bool| {
        let stored = DomainSettings { keep_rejected: Keeping::from(is_on), ..route.clone() };
        holdfast_storage::codec::decode("route", &holdfast_storage::codec::encode(&stored)).unwrap()
    };
    for (route, name, keeps) in [
        (mx.clone(), "a.example", true),
        (mx.clone(), ".example", true),
        (host.clone(), "*", true),
        (mx.clone(), "*", false),
        (said(&mx, true), "*", true),
        (said(&host, false), "a.example", false),
    ] {
        assert_eq!(route.keeps_rejected(name), keeps, "{name}: {route:?}");
    }
    assert!(said(&host, false).required_tags().contains(&BOUNCES_TAG) && host.required_tags().is_empty());
}

proptest! {
    #[test]
    fn p1_a_recipient_leaves_only_by_delivery_a_taken_bounce_or_a_person(
        steps in prop::collection::vec((0u16..3, 0u8..8), 1..60),
    ) {
        use DeliveryStatus::{Delivered, Expired, Failed, Removed};
        let mut world = world(3);
        let mut may_leave = [false; 3];
        let mut bounces = [0; 3];
        for (next_id, (recipient, step)) in (50..).zip(steps) {
            let Some(before) = world.queue.message(id(MESSAGE)) else { break };
            let number = usize::from(recipient);
            let state = before.envelope.recipients[number].state;
            let items = vec![ItemId { message: id(MESSAGE), recipient }];
            match step {
                0 | 1 => {
                    bounce(&mut world, recipient, if step == 0 { Failed } else { Expired }, next_id);
                    bounces[number] = if state == RecipientState::Pending { next_id } else { bounces[number] };
                }
                2 | 3 => end_bounce(&mut world, bounces[number], if step == 2 { Failed } else { Expired }),
                4 => drop(world.apply(Command::Quarantine { items, act: QuarantineAct::Recover }, 0)),
                5 => end_bounce(&mut world, bounces[number], Delivered),
                _ => drop(world.settle(MESSAGE, recipient, if step == 6 { Delivered } else { Removed }, None)),
            }
            may_leave[number] |= step == 5 && state == RecipientState::Bouncing || step > 5;
            let left = world.queue.message(id(MESSAGE)).map(|it| Vec::from_iter(it.unsettled()));
            for recipient in (0..3).filter(|it| !left.iter().flatten().any(|left| left == it)) {
                prop_assert!(may_leave[usize::from(recipient)], "{recipient} has left after step {step}");
            }
        }
    }
}
