//! Stolen credentials, which hand outgoing mail to every node at once and beyond their limit.
//!
//! They skip the listener's checks, so only the state machine stops them.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use holdfast_base::clock;
use holdfast_base::sync::lock;
use holdfast_cluster::{Bytes, Cluster, Fence};
use holdfast_core::queue::command::Command;
use holdfast_core::queue::message::{Envelope, Extensions, Recipient};
use holdfast_core::queue::outgoing::{Account, Outgoing};
use holdfast_core::queue::tables::routes::RouteChange;
use holdfast_core::smtp::address::{Mailbox, ReversePath};
use holdfast_relay::receive::intake::{AcceptOutcome, Intake};
use tokio::time::sleep;

use super::chance::Chance;
use super::mail::{Ledger, Told, is_long, octets_of};
use super::sites;

/// Recipients of one credential in an hour.
pub const LIMIT: u32 = 8;
/// Messages that are tried with each credential.
const TRIES: u64 = 16;

pub fn account(credential: u64, number: u64) -> Account {
    let sender = format!("s{number}@senders.test");
    Account { customer: "c".into(), credential: credential.to_string(), sender, round: 0 }
}

fn envelope(account: Account) -> Envelope {
    let sender = ReversePath(Mailbox::parse(&account.sender).ok());
    let mut extensions = Extensions::default();
    let quota = [u32::MAX, u32::MAX, LIMIT, u32::MAX, u32::MAX];
    extensions.tagged.outgoing = Some(Outgoing { account, quota, key_name: None }.into());
    let recipients = vec![Recipient::new(Mailbox::parse(&sites::anybody()).unwrap(), false)];
    Envelope {
        sender,
        recipients,
        eight_bit: false,
        arrival_unix_s: clock::unix_s(),
        confidential: false,
        extensions,
    }
}

/// Runs one node's submitter.
pub async fn run(cluster: Cluster, intake: Arc<Intake>, ledger: Arc<Mutex<Ledger>>) {
    let mut chance = Chance(cluster.id() << 32 | cluster.starts());
    while !lock(&ledger).is_over {
        if intake.is_current() && has_route(&cluster, &intake).await {
            submit(&intake, &ledger).await;
        }
        sleep(chance.ms(10, 200)).await;
    }
}

/// True if the route `*` exists. Otherwise asks for it, because DNS is not simulated.
async fn has_route(cluster: &Cluster, intake: &Intake) -> bool {
    let [any, known] = ["*", sites::DOMAINS[1]]
        .map(|name| intake.queue().routes().get(name).and_then(|it| it.route.clone()));
    if let (None, Some(route)) = (&any, known) {
        let command = Command::Route { domain: "*".into(), change: RouteChange::Set(route), only_if: None };
        let deadline = clock::after(Duration::from_secs(5));
        drop(cluster.propose(command.encode().into(), Bytes::new(), Fence::Any, false, deadline).await);
    }
    any.is_some()
}

async fn submit(intake: &Intake, ledger: &Mutex<Ledger>) {
    let number = lock(ledger).send(&[sites::anybody()]);
    if is_long(number) {
        return lock(ledger).answered(number, Told::Refused);
    }
    let credential = lock(ledger).outgoing.get_or_insert_default().len() as u64 / TRIES;
    lock(ledger).outgoing.get_or_insert_default().push((number, credential));
    let envelope = envelope(account(credential, number));
    let body = Bytes::from(octets_of(number));
    let told = match intake.accept_whole(envelope, body).await {
        AcceptOutcome::Accepted(..) => Told::Accepted,
        AcceptOutcome::Unknown => Told::Nothing,
        _ => Told::Refused,
    };
    lock(ledger).answered(number, told);
}
