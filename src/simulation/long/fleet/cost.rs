//! Guards the instruction count of a customer's message, from its arrival to its erasure.
//!
//! It passes SPF, DKIM and DMARC, the filter with its recommended protections, the journal,
//! encryption at rest, and a second datacenter. DNS and rspamd are stand-ins that answer at once.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use holdfast_authentication::dkim::{Signer, SigningKey, key_record};
use holdfast_authentication::zone::Zone;
use holdfast_base::sync::lock;
use holdfast_base::{clock, stand_ins};
use holdfast_cluster::LogIndex;
use holdfast_cluster::net::{Listener, Stream};
use holdfast_control::operations::records::{ListWrite, RecordChange, commit};
use holdfast_core::queue::quarantine::protection::{BannedExtensions, Treatment};
use holdfast_core::queue::tables::mailboxes::ListChange;
use holdfast_core::queue::tables::routes::{RouteChange, TlsPolicy};
use holdfast_core::queue::{Command, DomainSettings, Queue};
use holdfast_simulation::clients::{command, greet};
use holdfast_simulation::fleet::{booted, operator};
use holdfast_simulation::services::scan;
use holdfast_simulation::world::World;
use holdfast_simulation::{judge, number, relay, sites};
use holdfast_tenancy::customer::Customer;
use holdfast_tenancy::domain::Owner;
use holdfast_tenancy::{ServiceResult, Transaction, View};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};

use crate::cost::{CLIENTS, INPUT, guard};

/// The count to keep. Lower it with each gain; raise it only for a reason that the commit gives.
const INSTRUCTIONS: u64 = 5_150_000;
const TEST: &str = "fleet::cost::a_customers_message_takes_no_more_instructions_than_before";
const CLUSTERS: u64 = 2;
const DOMAIN: &str = sites::DOMAINS[1];
/// What each delivered message must show.
const RESULTS: [&str; 4] = ["spf=pass", "dkim=pass", "dmarc=pass", "X-Holdfast-Filter: clean"];

/// Returns a public key in one line, and then a message of 4 KiB that it has signed.
fn key_and_message() -> String {
    let message = format!(
        "From: Example Laboratory <lab@senders.test>\r\nTo: {}\r\nSubject: Results\r\n\
         Date: Mon, 28 Dec 2026 10:00:00 +0000\r\nMessage-ID: <results@senders.test>\r\n\r\n{}",
        sites::anybody(),
        "The values of this sample lie within their usual range.\r\n".repeat(60)
    );
    let key = SigningKey::generate().unwrap();
    let signer = Signer { key: &key, domain: "senders.test", selector: "s" };
    let signature = String::from_utf8(signer.sign_message(message.as_bytes(), 1).unwrap()).unwrap();
    format!("{}\n{signature}{message}", key.public_key())
}

/// Serves one connection of the customer's server, and counts the messages that show [`RESULTS`].
async fn receive(connection: Stream, delivered: Arc<AtomicU64>) -> std::io::Result<()> {
    let mut connection = BufReader::new(connection);
    let mut reply = "220 one.test\r\n";
    loop {
        connection.write_all(reply.as_bytes()).await?;
        let is_data = reply.starts_with("354");
        let mut text = String::new();
        while text.is_empty() || is_data && !text.ends_with("\r\n.\r\n") {
            if connection.read_line(&mut text).await? == 0 {
                return Ok(());
            }
        }
        if is_data {
            assert!(RESULTS.iter().all(|it| text.contains(it)), "{text}");
            delivered.fetch_add(1, Ordering::Relaxed);
        }
        reply = if text == "DATA\r\n" { "354 Go on\r\n" } else { "250 Ok\r\n" };
    }
}

/// Returns the records of a customer who owns [`DOMAIN`], with a list of mailboxes.
fn customer(queue: &Queue) -> ServiceResult<RecordChange> {
    let mut tx = Transaction::new(View::new(queue, clock::wall()), [1; _])?;
    let customer = Customer {
        id: tx.new_id(),
        name: "Clinic".into(),
        restricted: false,
        support_access_until: None,
        content_access_until: None,
        confirming_domain: None,
        reseller: None,
        created_at: tx.now(),
    };
    customer.save(&mut tx)?;
    tx.put(&Owner::key(DOMAIN), &Owner { customer: customer.id })?;
    let effects = tx.finish();
    let change = ListChange::Add(vec!["ann".into()]);
    let mailboxes = vec![ListWrite { domain: DOMAIN.into(), change, only_if: LogIndex(0) }];
    Ok(RecordChange { seen: effects.seen, writes: effects.writes, route: None, mailboxes, notice: None })
}

/// Starts a fleet with one filtered customer.
fn fleet(seed: u64) -> Result<World, String> {
    let mut world = World::with_clusters(seed, CLUSTERS);
    world.files.serve_customers();
    let mut world = booted(world)?;
    let route = DomainSettings {
        hosts: vec![(sites::address(2).to_string(), 25)],
        tls: TlsPolicy::None,
        filter: true,
        learned: true,
        impersonation: Treatment::Quarantine,
        banned_extensions: Some(BannedExtensions::recommended()),
        ..DomainSettings::default()
    };
    let change = RouteChange::Set(route);
    operator::commit(&mut world, 0, &Command::Route { domain: DOMAIN.into(), change, only_if: None })?;
    operator::operate(&mut world, 0, "customer add", |node| {
        Box::pin(async move {
            let change = customer(&lock(&node.queue)).map_err(|why| why.to_string())?;
            let committed = commit(&node.cluster, &node.intake, &node.delivery, change).await;
            committed.map(drop).map_err(|why| format!("{why:?}"))
        })
    })?;
    operator::found(&mut world, 0)?;
    operator::add_all(&mut world, 0, 1..CLUSTERS)?;
    operator::wait_until_well(&mut world)?;
    // Each node probes its scanner first.
    world.go_on(Duration::from_secs(2))?;
    Ok(world)
}

/// Has each client send `messages`, and lets the fleet deliver and erase them.
fn relay_all(messages: u64, input: &str) -> Result<(), String> {
    let (public_key, message) = input.split_once('\n').ok_or("no key")?;
    stand_ins::SCANNER.get_or_init(|| |connection| drop(tokio::spawn(scan(connection))));
    stand_ins::SENDERS_ZONE.get_or_init(|| {
        Zone::default()
            .with_text("senders.test", "v=spf1 ip4:10.0.0.0/16 -all")
            .with_text("_dmarc.senders.test", "v=DMARC1; p=reject")
            .with_text("s._domainkey.senders.test", &key_record(public_key))
    });
    let seed = number("HOLDFAST_SEED").unwrap_or(1);
    holdfast_seeded::follow(seed);
    let mut world = fleet(seed)?;
    let delivered = Arc::new(AtomicU64::new(0));

    let server = world.others.get_mut(&sites::address(2)).ok_or("no server")?;
    let counter = delivered.clone();
    server.kill(true);
    server.start(1, |_| async move {
        let listener = Listener::bind(&format!("{}:25", sites::address(2))).await.expect("a free port");
        while let Ok((connection, _)) = listener.accept().await {
            tokio::spawn(receive(connection, counter.clone()));
        }
    });
    let rcpt = format!("RCPT TO:<{}>", sites::anybody());
    let text = format!("{message}.");
    let client = move |n: u64| {
        let rcpt = rcpt.clone();
        let text = text.clone();
        async move {
            let address = relay::address(1 + n % (CLUSTERS * relay::NODES));
            let mut session = greet((address, 25).into()).await.expect("a greeting");
            for _ in 0..messages {
                for (line, code) in
                    [("MAIL FROM:<lab@senders.test>", 250), (&rcpt, 250), ("DATA", 354), (&text, 250)]
                {
                    assert_eq!(command(&mut session, line).await, Some(code), "{line}");
                }
            }
        }
    };
    world.others.get_mut(&sites::client_address()).ok_or("no clients")?.start(1, |_| async move {
        (0..CLIENTS).for_each(|n| drop(tokio::spawn(client(n))));
        std::future::pending::<()>().await;
    });
    world.go_on(Duration::from_secs(4))?;
    assert_eq!((delivered.load(Ordering::Relaxed), judge::is_settled(&world)), (CLIENTS * messages, true));
    Ok(())
}

#[test]
fn a_customers_message_takes_no_more_instructions_than_before() {
    let Some(messages) = number("HOLDFAST_MESSAGES") else {
        return guard(TEST, (2, 14), &key_and_message(), INSTRUCTIONS);
    };
    let input = std::env::var(INPUT).unwrap_or_else(|_| key_and_message());
    std::thread::spawn(move || relay_all(messages, &input)).join().unwrap().unwrap();
}
