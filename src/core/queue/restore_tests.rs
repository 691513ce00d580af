//! Tests that the service's state survives a restore, also one that is interrupted or repeated.

use std::collections::BTreeMap;
use std::sync::Arc;

use holdfast_cluster::{LogIndex, StateMachine};

use super::answer::CommandResult::{Conflict, Done, Restoring};
use super::config_change::ConfigChange;
use super::fixture::{Checkpointed, World, notice, read, records_entry, restore, write};
use super::golden::assert_golden;
use super::message::ClusterTime;
use super::record_change::RecordChange;
use super::restore::LOST_CHANGES;
use super::restore_step::RestoreStep;
use super::service_state::{StateItem, StatePart};
use super::tables::audit::{AuditEvent, AuditRecord, RECORDS_MAX, Stage};
use super::tables::mailboxes::ListChange;
use super::tables::pauses::RoutePause;
use super::tables::revocations::Revocation;
use super::tables::routes::RouteChange;
use super::tables::sts_policies::FetchedPolicy;
use super::tagged::{Tag, Tags};
use super::{Command, DomainSettings, Queue, feature_level, known_tags};

/// A node that writes a checkpoint after each command, and starts again from it.
struct Node(World, Checkpointed);

impl Node {
    fn at_level(level: u8) -> Node {
        let mut node = Node(World::new(), Checkpointed::default());
        node.0.queue.attach(Arc::new(node.1.clone()));
        node.apply(Command::Allow { level, tags: known_tags::all() });
        node
    }

    fn new() -> Node {
        Node::at_level(feature_level::NEWEST)
    }

    fn apply(&mut self, command: Command) -> super::answer::CommandResult {
        let result = self.0.apply(command, 0);
        let delta = self.0.queue.delta();
        let queue = &mut self.0.queue;
        assert!(delta.rows.iter().all(|(key, _)| !delta.gone.contains(key)));
        self.1.write(delta.rows, delta.gone);
        let rows = BTreeMap::from_iter(read(queue.snapshot().chunks).0);
        restore(queue, &delta.tables);
        assert!(rows == BTreeMap::from_iter(read(queue.snapshot().chunks).0), "the checkpoint differs");
        result
    }

    fn restore(&mut self, step: RestoreStep) -> super::answer::CommandResult {
        self.apply(Command::Restore { step })
    }

    fn queue(&self) -> &Queue {
        &self.0.queue
    }

    fn items(&self) -> Vec<StateItem> {
        self.queue().service_state().collect()
    }
}

fn route(domain: &str, change: RouteChange) -> Command {
    Command::Route { domain: domain.into(), change, only_if: None }
}

fn audit(act: u64) -> Command {
    Command::Audit { events: vec![AuditEvent::example(act, Stage::Done)] }
}

/// Returns a node with something in every table that is backed up. `name` is in all of it.
fn in_use(name: &str) -> Node {
    let mut node = Node::new();
    let domain = format!("{name}.example");
    let writes = vec![write(&format!("customer/{name}"), Some(3), None), write(name, Some(1), Some(9000))];
    let revocation = Revocation { name: name.into(), until_unix_ms: 7, by: "b".into(), by_issued_unix_ms: 1 };
    let pause = RoutePause { because: "move".into(), by: name.into(), since_unix_s: 5 };
    let id = "1".into();
    let text = "mode: enforce".into();
    let fetched = FetchedPolicy { domain: domain.clone(), id, text, max_age_ms: 9000, at: ClusterTime(0) };
    let list = |change, only_if| Command::Mailboxes { domain: domain.clone(), change, only_if };
    node.apply(list(ListChange::Add(vec![name.into()]), LogIndex(0)));
    for command in [
        list(ListChange::Enforce, LogIndex(node.0.index)),
        Command::Mailboxes {
            domain: format!("empty.{domain}"),
            change: ListChange::Add(vec![]),
            only_if: LogIndex(0),
        },
        route(&domain, RouteChange::Set(DomainSettings { greylist: true, ..DomainSettings::default() })),
        route(&format!("held.{domain}"), RouteChange::Hold),
        Command::Revoke { revocation },
        Command::Policy { fetched },
        Command::Configure {
            change: ConfigChange {
                pauses: [(domain.clone(), Some(pause))].into(),
                ..ConfigChange::default()
            },
        },
        audit(name.len() as u64),
        audit(100 + name.len() as u64),
    ] {
        assert_eq!(node.apply(command), Done);
    }
    node.apply(records_entry(1, RecordChange { writes, ..RecordChange::default() }).0);
    node
}

/// Returns the steps of backup `number`, with `per_part` items in each part.
fn steps(number: u8, items: &[StateItem], per_part: usize, age_ms: u64) -> Vec<RestoreStep> {
    let backup = [number; 32];
    let parts = items.chunks(per_part);
    let begin = RestoreStep::Begin { backup, age_ms, in_use_prefix: "customer/".into(), tags: Tags::new() };
    let finish = RestoreStep::Finish { backup, parts: parts.len() as u64 };
    let load = |(number, part): (u64, &[StateItem])| RestoreStep::Load {
        backup,
        number,
        part: StatePart(part.into()),
    };
    [begin].into_iter().chain((0..).zip(parts).map(load)).chain([finish]).collect()
}

#[test]
fn a_restore_gives_the_same_state_however_its_steps_are_repeated() {
    let items = in_use("a").items();
    assert!(items.len() == 11 && matches!(items[0], StateItem::Revocation(_)), "{items:?}");
    for per_part in [1, 3, 100] {
        let mut node = Node::new();
        let steps = steps(1, &items, per_part, 0);
        for reached in 0..steps.len() - 1 {
            steps[..=reached].iter().for_each(|step| assert_eq!(node.restore(step.clone()), Done));
            steps
                .iter()
                .skip(reached + 2)
                .for_each(|early| assert_eq!(node.restore(early.clone()), Conflict));
            assert_eq!(node.apply(route("b.example", RouteChange::Hold)), Restoring);
        }
        steps[1..].iter().rev().for_each(|step| assert_eq!(node.restore(step.clone()), Done));
        assert_eq!(node.restore(steps[0].clone()), Conflict);
        let mut restored = node.items();
        restored.retain(|item| !matches!(item, StateItem::Record(write) if write.key == LOST_CHANGES));
        assert_eq!(restored, items);
        assert!(node.queue().may_lack_changes());
        assert!(!node.queue().is_restoring() && !node.queue().is_blank());
    }
}

#[test]
fn another_backup_replaces_an_unfinished_one_and_own_audit_records_follow_it() {
    let first = in_use("a").items();
    let second = in_use("bb").items();
    let mut node = Node::new();
    node.apply(audit(50));
    let mut abandoned = steps(1, &first, 1, 0);
    let finish = abandoned.pop().unwrap();
    abandoned.into_iter().for_each(|step| assert_eq!(node.restore(step), Done));
    node.apply(audit(51));
    steps(2, &second, 2, 0).into_iter().for_each(|step| assert_eq!(node.restore(step), Done));
    assert_eq!(node.restore(finish), Conflict);
    let acts = Vec::from_iter(node.queue().audit_log().records().iter().map(|record| record.event.act));
    assert_eq!(acts, [2, 102, 50, 51]);
    let items = node.items();
    assert!(second.iter().all(|item| items.contains(item)));
    let is_merged = |item: &&StateItem| {
        matches!(item, StateItem::Revocation(_) | StateItem::Pause(..) | StateItem::Policy(_))
    };
    assert!(first.iter().all(|item| items.contains(item) == is_merged(&item)));
}

#[test]
fn p3_a_restore_keeps_waiting_mail_and_erases_that_of_a_change_that_it_refuses() {
    let mut node = Node::new();
    let steps = steps(1, &in_use("a").items(), 100, 0);
    node.0.accept(7, 1);
    node.restore(steps[0].clone());
    let (change, body_bytes) =
        records_entry(2, RecordChange { notice: Some(notice()), ..RecordChange::default() });
    assert_eq!(node.0.apply(change, body_bytes), Restoring);
    steps.into_iter().for_each(|step| assert_eq!(node.restore(step), Done));
    assert_eq!((node.queue().totals().messages, node.0.bodies.len()), (1, 1));
}

#[test]
fn a_full_audit_log_keeps_its_numbers_and_its_bound() {
    let mut last = None;
    let mut node = Node::new();
    node.apply(audit(0));
    let next = |act| {
        last = Some(AuditRecord::after(last.as_ref(), AuditEvent::example(act, Stage::Done)));
        StateItem::Audit(last.clone().unwrap())
    };
    let items = Vec::from_iter((1..=RECORDS_MAX as u64 + 5).map(next).skip(5));
    for step in steps(1, &items, 4000, 0) {
        assert_eq!(node.0.apply_unchecked(&Command::Restore { step }, 0), Done);
    }
    node.apply(Command::Tick { now: ClusterTime(1) });
    let log = node.queue().audit_log().records();
    assert_eq!((log.len(), log[0].number, log[RECORDS_MAX - 1].event.act), (RECORDS_MAX, 7, 0));
}

#[test]
fn lifetimes_go_on_from_the_time_of_the_backup() {
    let mut source = in_use("a");
    source.apply(Command::Tick { now: ClusterTime(1000) });
    for (age_ms, later_ms, is_left) in [(3000, 4999, true), (3000, 5000, false), (8000, 0, false)] {
        let mut node = Node::new();
        steps(1, &source.items(), 100, age_ms).into_iter().for_each(|step| _ = node.restore(step));
        node.apply(Command::Tick { now: ClusterTime(later_ms) });
        let left =
            (node.queue().records().get("a").is_some(), node.queue().sts_policy("a.example").is_some());
        assert_eq!(left, (is_left, is_left));
    }
}

#[test]
fn only_a_new_cluster_is_blank_and_only_one_without_routes_or_customers_is_restored() {
    let begin = steps(1, &[], 1, 0).remove(0);
    let mut upgraded = Node::at_level(13);
    let mut new = Node::new();
    upgraded.apply(Command::Level { level: feature_level::NEWEST });
    assert!(!upgraded.queue().is_blank() && Queue::default().is_blank());
    new.apply(route("1.drill.invalid", RouteChange::Hold));
    assert!(new.queue().is_blank() && new.items().is_empty());
    new.apply(route("a.example", RouteChange::Hold));
    assert_eq!(new.restore(begin.clone()), Conflict);
    new.apply(route("a.example", RouteChange::Remove));
    assert!(!new.queue().is_blank());
    let writes = vec![write("customer/a", Some(1), None)];
    new.apply(records_entry(1, RecordChange { writes, ..RecordChange::default() }).0);
    assert_eq!([new.restore(begin.clone()), upgraded.restore(begin)], [Conflict, Done]);
}

#[test]
fn golden_restore() {
    let mut steps = steps(1, &in_use("a").items(), 100, 300);
    let mut node = Node::new();
    let RestoreStep::Begin { tags, .. } = &mut steps[0] else { panic!("the first step begins") };
    tags.insert(Tag(10));
    let row = |node: &Node| node.1.0.lock().unwrap()[&(223 << 120)].to_vec();
    let mut encodings = vec![("restore-blank-row".to_string(), row(&node))];
    for (name, step) in ["restore-begin", "restore-load", "restore-finish"].into_iter().zip(steps) {
        let command = Command::Restore { step };
        assert_eq!(Command::decode(&command.encode()).unwrap(), command);
        encodings.push((name.into(), command.encode()));
        node.apply(command);
        encodings.push((format!("{name}-row"), row(&node)));
    }
    encodings.iter().for_each(|(name, bytes)| assert_golden(name, bytes));
}
