//! Judged mail with mixed recipients, and the people who decide about it some seconds later.
//!
//! A recipient's name tells its fate. The ledger lists only those who must get the message. The
//! server rejects most released mail once or twice, and people then have it delivered again.

use std::sync::{Arc, Mutex};

use holdfast_base::clock;
use holdfast_base::sync::lock;
use holdfast_cluster::{Bytes, Cluster};
use holdfast_control::operations::records::{RecordChange, RecordWrite, commit};
use holdfast_core::queue::Queue;
use holdfast_core::queue::message::{Envelope, Extensions, Recipient, RecipientState};
use holdfast_core::queue::quarantine::{
    Class, ItemId, Judged, Judgement, Position, QuarantineAct, QuarantineOwner,
};
use holdfast_core::smtp::address::{Mailbox, ReversePath};
use holdfast_relay::deliver::engine::DeliveryEngine;
use holdfast_relay::receive::intake::{AcceptOutcome, Intake};
use holdfast_tenancy::Timestamp;
use holdfast_tenancy::filter::decision::Decision;
use tokio::time::sleep;

use super::chance::Chance;
use super::mail::{Ledger, Told, is_long, octets_of};
use super::sites::DOMAINS;

/// The recipients of a message. Nobody decides about `forgotten`.
const MIXES: [&[&str]; 6] = [
    &["wanted"],
    &["junk"],
    &["clean", "wanted"],
    &["junk", "clean"],
    &["wanted", "junk", "clean"],
    &["wanted", "forgotten"],
];

/// `junk` is of another domain, so that a message has two owners.
fn owner(name: &str) -> QuarantineOwner {
    QuarantineOwner {
        customer: String::new(),
        domain: if name == "junk" { "alias.test" } else { DOMAINS[1] }.into(),
    }
}

fn address(name: &str) -> String {
    format!("{name}@{}", owner(name).domain)
}

/// True if the server rejects this attempt at a released message.
pub(crate) fn is_rejected(ledger: &mut Ledger, number: u64, recipient: &str) -> bool {
    let is_rejected =
        recipient == address("wanted") && ledger.rejections.get(&number).copied().unwrap_or(0) < number % 3;
    if is_rejected {
        *ledger.rejections.entry(number).or_default() += 1;
    }
    is_rejected
}

fn envelope(number: u64, names: &[&str]) -> Envelope {
    let mut judgement = Judgement { owner: owner(names[0]), ..Judgement::default() };
    let mut recipients = Vec::new();
    for name in names {
        let (class, state) = if *name == "clean" {
            (Class::Clean, RecipientState::Pending)
        } else {
            (Class::Spam, RecipientState::Quarantined)
        };
        judgement.recipients.push(Judged { class, mailbox: name.to_string(), recovered_after_ms: None });
        recipients
            .push(Recipient { state, ..Recipient::new(Mailbox::parse(&address(name)).unwrap(), false) });
    }
    let mut extensions = Extensions::default();
    let others = names.iter().map(|name| owner(name)).filter(|it| *it != judgement.owner);
    extensions.tagged.quarantine_owners = others.map(|it| (it.domain.clone(), it)).collect();
    extensions.tagged.judgement = Some(judgement.into());
    let sender = ReversePath(Mailbox::parse(&format!("s{number}@senders.test")).ok());
    Envelope {
        sender,
        recipients,
        eight_bit: false,
        arrival_unix_s: clock::unix_s(),
        confidential: false,
        extensions,
    }
}

async fn accept(intake: &Intake, ledger: &Mutex<Ledger>, names: &[&str]) {
    let due = names.iter().filter(|name| matches!(**name, "clean" | "wanted")).map(|name| address(name));
    let number = lock(ledger).send(&Vec::from_iter(due));
    if is_long(number) {
        return lock(ledger).answered(number, Told::Refused);
    }
    lock(ledger).undecided.insert((number, address("wanted")));
    let told = match intake.accept_whole(envelope(number, names), Bytes::from(octets_of(number))).await {
        AcceptOutcome::Accepted(..) => Told::Accepted,
        AcceptOutcome::Unknown => Told::Nothing,
        _ => Told::Refused,
    };
    lock(ledger).answered(number, told);
}

/// Decides about one in `odds` of the items that have no decision yet.
fn some_decisions(queue: &Queue, ledger: &Mutex<Ledger>, chance: &mut Chance, odds: u64) -> RecordChange {
    let mut change = RecordChange::default();
    for (mailbox, act) in [("wanted", QuarantineAct::Recover), ("junk", QuarantineAct::Discard)] {
        let here = queue.newest_quarantined(&[owner(mailbox)], Some(mailbox), Position::NEWEST, 1000);
        let facts_of = |item: ItemId| {
            let envelope = &queue.quarantined_row(item)?.envelope;
            let number = envelope.sender.0.as_ref().unwrap().local()[1..].parse::<u64>().ok()?;
            Some((number, envelope.rejection_count(item.recipient)))
        };
        let here = here.into_iter().map(|it| it.position.item);
        if queue.fleet().is_some_and(|fleet| !fleet.cell().is_first()) {
            let shown = here.filter_map(|item| Some(((mailbox, item), facts_of(item)?)));
            lock(ledger).in_further_cells.extend(shown);
            continue;
        }
        let elsewhere = lock(ledger).in_further_cells.clone();
        let items = here.chain(elsewhere.keys().filter(|it| it.0 == mailbox).map(|it| it.1));
        let chosen = items.filter(|_| chance.below(odds) == 0);
        let known = chosen
            .filter_map(|item| Some((item, facts_of(item).or(elsewhere.get(&(mailbox, item)).copied())?)));
        let open = known.filter(|(item, (_, rejections))| !Decision::covers(queue, "", *item, *rejections));
        for (item, (number, rejections)) in open.take(20) {
            lock(ledger).undecided.remove(&(number, address(mailbox)));
            let decision = Decision {
                block: None,
                act,
                by: "a user".into(),
                at: Timestamp(0),
                domain: owner(mailbox).domain,
                mailbox: mailbox.into(),
                rejections,
            };
            let key = Decision::key("", item).as_str().to_string();
            change.seen.push((key.clone(), queue.records().version(&key)));
            change.writes.push(RecordWrite { key, value: serde_json::to_vec(&decision).ok(), ttl_ms: None });
        }
    }
    change
}

/// Runs one node's filter and people, who are idle unless [`Ledger::judges_mail`] is set.
pub async fn run(
    cluster: Cluster,
    (intake, delivery): (Arc<Intake>, Arc<DeliveryEngine>),
    ledger: Arc<Mutex<Ledger>>,
) {
    let mut chance = Chance(cluster.id() << 40 | cluster.starts());
    loop {
        sleep(chance.ms(200, 1000)).await;
        let Ledger { judges_mail, forgets_mail, is_over, .. } = *lock(&ledger);
        if !judges_mail || !intake.is_current() || intake.queue().routes().is_empty() {
            continue;
        }
        if !is_over {
            accept(&intake, &ledger, MIXES[chance.below(5 + u64::from(forgets_mail)) as usize]).await;
        }
        let change = some_decisions(&intake.queue(), &ledger, &mut chance, if is_over { 1 } else { 50 });
        if !change.writes.is_empty() {
            drop(commit(&cluster, &intake, &delivery, change).await);
        }
    }
}
