//! Writers on every node that race to increment one record. Each change also leaves a record and a
//! mailbox under its own number, and most send a notice.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use holdfast_base::sync::lock;
use holdfast_cluster::{Cluster, LogIndex};
use holdfast_control::operations::records::{ListWrite, Notice, RecordChange, RecordWrite, commit};
use holdfast_core::queue::Queue;
use holdfast_core::queue::tables::mailboxes::ListChange;
use holdfast_core::smtp::address::Mailbox;
use holdfast_relay::deliver::engine::DeliveryEngine;
use holdfast_relay::receive::intake::Intake;
use tokio::time::sleep;

use super::chance::Chance;
use super::mail::{Attempt, Ledger, Told, is_long, octets_of};
use super::sites;

const COUNTER: &str = "counter";

fn count(queue: &Queue) -> usize {
    queue.records().get(COUNTER).map_or(0, |record| str::from_utf8(&record.value).unwrap().parse().unwrap())
}

fn key(number: u64) -> String {
    format!("change/{number}")
}

fn domain(number: u64) -> String {
    format!("{number}.lists.test")
}

fn increment(queue: &Queue, number: u64, has_notice: bool) -> RecordChange {
    let value = Some((count(queue) + 1).to_string().into_bytes());
    let write = |key| RecordWrite { key, value: value.clone(), ttl_ms: None };
    let change = ListChange::Add(vec!["ann".into()]);
    RecordChange {
        seen: vec![(COUNTER.into(), queue.records().version(COUNTER))],
        writes: vec![write(COUNTER.into()), write(key(number))],
        route: None,
        mailboxes: vec![ListWrite { domain: domain(number), change, only_if: LogIndex(0) }],
        notice: has_notice.then(|| Notice {
            sender_name: String::new(),
            html: None,
            sender: Mailbox::parse(&format!("s{number}@senders.test")).unwrap(),
            recipient: Mailbox::parse(&sites::anybody()).unwrap(),
            subject: "A change".into(),
            body: octets_of(number),
        }),
    }
}

/// Runs one node's writer, which is idle unless [`Ledger::writes_records`] is set.
pub async fn run(
    cluster: Cluster,
    (intake, delivery): (Arc<Intake>, Arc<DeliveryEngine>),
    ledger: Arc<Mutex<Ledger>>,
) {
    let mut chance = Chance(cluster.id() << 32 | cluster.starts());
    loop {
        sleep(chance.ms(50, 500)).await;
        let confirmed = match &*lock(&ledger) {
            ledger if ledger.is_over || !ledger.writes_records => continue,
            ledger => ledger.attempts.values().filter_map(|attempt| attempt.index).max(),
        };
        if !cluster.read_barrier(Duration::from_secs(8)).await {
            continue;
        }
        let version = intake.queue().records().version(COUNTER);
        if Some(version) < confirmed {
            lock(&ledger).wrong.push(format!("a read barrier passed at {version}, before {confirmed:?}"));
        }
        let number = lock(&ledger).send(&[sites::anybody()]);
        let has_notice = !is_long(number) && chance.below(4) > 0;
        let change = increment(&intake.queue(), number, has_notice);
        let mut attempt = Attempt { has_notice, index: None, error: None };
        lock(&ledger).attempts.insert(number, attempt.clone());
        if !has_notice {
            lock(&ledger).answered(number, Told::Refused);
        }
        // The pause lets other writers get ahead.
        sleep(chance.ms(0, 100)).await;
        if lock(&ledger).is_over {
            continue;
        }
        match commit(&cluster, &intake, &delivery, change).await {
            Ok(committed) => attempt.index = Some(committed.index),
            Err(error) => attempt.error = Some(error),
        }
        let is_sent = has_notice && attempt.index.is_some();
        if attempt.is_answered() {
            lock(&ledger).answered(number, if is_sent { Told::Accepted } else { Told::Refused });
        }
        lock(&ledger).attempts.insert(number, attempt);
    }
}

/// Checks that each change took effect whole or not at all, as its writer was told.
pub fn check(ledger: &Ledger, queue: &Queue) -> Result<(), String> {
    for (number, attempt) in &ledger.attempts {
        let written = queue.records().get(&key(*number)).map(|record| record.changed_by);
        let listed = queue.mailbox_lists().get(&domain(*number)).map(|list| list.changed_by);
        let has_arrived = ledger.mails[number].taken.values().any(|copies| *copies > 0);
        if has_arrived != (written.is_some() && attempt.has_notice)
            || listed != written
            || attempt.is_answered() && attempt.index != written
        {
            return Err(format!(
                "change {number}: {attempt:?}, but record {written:?}, list {listed:?}, mail {has_arrived}"
            ));
        }
    }
    match (count(queue), queue.records().range("change/", None).count()) {
        (counted, changes) if counted == changes => Ok(()),
        (counted, changes) => Err(format!("{changes} increments brought the counter to {counted}")),
    }
}
