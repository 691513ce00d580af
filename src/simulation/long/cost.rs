//! Counts the instructions that a message takes, and guards the count of accepting on three nodes.
//!
//! Valgrind counts two runs of equal simulated length, which differ only in their number of
//! messages. The count is that of the profile `simulation`, with the simulated disk, network and
//! client. It leaves out openraft's validation of its state, which a release omits.

use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use holdfast_simulation::clients::{command, greet};
use holdfast_simulation::relay::{self, NODES};
use holdfast_simulation::world::World;
use holdfast_simulation::{judge, number, profile, sites};

/// The count to keep. Lower it with each gain; raise it only for a reason that the commit gives.
const INSTRUCTIONS: u64 = 630_000;
/// Parts of the names of the functions that do not count.
const DEBUG_ONLY: [&str; 3] = ["validit", "::vote::", "io_id::IOId"];
/// The number of clients that send at once.
pub(super) const CLIENTS: u64 = 12;
/// The variable that passes both runs what is too random to make under Valgrind.
pub(super) const INPUT: &str = "HOLDFAST_COST_INPUT";
const TEST: &str = "cost::accepting_a_message_takes_no_more_instructions_than_before";

/// Has each client send `messages` of `kib` for a customer whose server is down.
/// Returns the bytes that the nodes have sent each other meanwhile.
fn accept(messages: u64, kib: usize) -> Result<u64, String> {
    let seed = number("HOLDFAST_SEED").unwrap_or(1);
    holdfast_seeded::follow(seed);
    let mut world = World::new(seed);
    (1..=NODES).for_each(|id| world.boot(id));
    world.wait_until(Duration::from_secs(60), "a leader and routes", judge::is_ready)?;
    let accepted = Arc::new(AtomicU64::new(0));
    let text = format!("Subject: cost\r\n\r\n{}.", format!("{:062}\r\n", 0).repeat(16 * kib));
    let rcpt = format!("RCPT TO:<{}>", sites::anybody());
    let counter = accepted.clone();
    let client = move |n: u64| {
        let rcpt = rcpt.clone();
        let text = text.clone();
        let counter = counter.clone();
        async move {
            let mut session = greet((relay::address(1 + n % NODES), 25).into()).await.expect("a greeting");
            for _ in 0..messages {
                for (line, code) in
                    [("MAIL FROM:<s@senders.test>", 250), (&rcpt, 250), ("DATA", 354), (&text, 250)]
                {
                    assert_eq!(command(&mut session, line).await, Some(code));
                }
                counter.fetch_add(1, Ordering::Relaxed);
            }
        }
    };
    world.net.take_sent();
    let host = world.others.get_mut(&sites::client_address()).expect("the clients' host");
    host.start(1, |_| async move {
        (0..CLIENTS).for_each(|n| drop(tokio::spawn(client(n))));
        std::future::pending::<()>().await;
    });
    world.go_on(Duration::from_secs(2))?;
    assert_eq!(accepted.load(Ordering::Relaxed), CLIENTS * messages);
    let sent = world.net.take_sent().into_iter();
    let is_node = |it| relay::number(it).is_some();
    Ok(sent.filter(|((from, to), _)| is_node(*from) && is_node(*to)).map(|(_, bytes)| bytes).sum())
}

/// Returns the instructions of a whole run of `test`, or `None` without Valgrind.
fn count(test: &str, messages: u64, input: &str) -> Option<u64> {
    let file = tempfile::NamedTempFile::new().unwrap();
    let output = Command::new(foreign_programs::program("valgrind")?)
        .args(["--tool=cachegrind", "--cache-sim=no"])
        .arg(format!("--cachegrind-out-file={}", file.path().display()))
        .arg(std::env::current_exe().unwrap())
        .args(["--exact", test])
        .env("HOLDFAST_MESSAGES", messages.to_string())
        .env(INPUT, input)
        .output()
        .ok()?;
    let said = String::from_utf8_lossy(&output.stdout) + String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{said}");
    let counts = std::io::read_to_string(file.reopen().unwrap()).unwrap();
    // Each function has its name, and then lines of the form `LINE COUNT`.
    let functions = counts.split("\nfn=").skip(1).filter_map(|it| it.split_once('\n'));
    let counted = functions.filter(|(name, _)| !DEBUG_ONLY.iter().any(|part| name.contains(part)));
    let lines = counted
        .flat_map(|(_, lines)| lines.lines())
        .filter(|it| it.starts_with(|c: char| c.is_ascii_digit()));
    Some(lines.map(|line| line.split(' ').nth(1).unwrap().parse::<u64>().unwrap()).sum())
}

/// Runs `test` with a `few` and with `many` messages for each client, and compares the cost of one with `kept`.
pub(super) fn guard(test: &str, (few, many): (u64, u64), input: &str, kept: u64) {
    let is_comparable = cfg!(target_arch = "x86_64") && !profile().is_empty();
    let counts = is_comparable.then(|| count(test, few, input).zip(count(test, many, input))).flatten();
    let Some((shorter, longer)) = counts else {
        return foreign_programs::skip("valgrind, and the build of `cargo suite --long` for x86-64");
    };
    let each = (longer - shorter) / (CLIENTS * (many - few));
    println!("{each} instructions per message, and {shorter} for the shorter run");
    let percent = each * 100 / kept;
    assert!(percent < 105, "{each} instructions per message: {percent} % of {kept}");
    assert!(percent > 90, "only {each} instructions per message: lower INSTRUCTIONS to keep the gain");
}

#[test]
fn accepting_a_message_takes_no_more_instructions_than_before() {
    match number("HOLDFAST_MESSAGES") {
        Some(messages) => _ = std::thread::spawn(move || accept(messages, 4)).join().unwrap().unwrap(),
        None => guard(TEST, (2, 22), "", INSTRUCTIONS),
    }
}

/// Two thirds of the mail is forwarded. If its bodies returned, the nodes would send 2.67 copies.
#[test]
fn each_node_gets_a_body_once() {
    let sent = std::thread::spawn(|| accept(4, 32)).join().unwrap().unwrap();
    let copies = sent as f64 / (CLIENTS * 4 * (32 << 10)) as f64;
    assert!((2.0..2.3).contains(&copies), "the nodes have sent each other {copies:.2} copies of each body");
}
