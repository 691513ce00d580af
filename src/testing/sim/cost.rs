//! Counts the instructions that three nodes execute to accept one message.
//!
//! Valgrind counts two runs of equal simulated length, which differ only in their number of
//! messages. The count is that of a test build, with the simulated disk, network and client.
//! It leaves out the debug checks, which a release omits and whose inlining varies between builds.

use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use super::clients::{command, greet};
use super::relay::{self, NODES};
use super::world::World;
use super::{judge, number, profile, sites};

/// The count to keep. Lower it with each gain; raise it only for a reason that the commit gives.
const INSTRUCTIONS: u64 = 871_000;
/// Parts of the names of the functions that do not count. A release zeroes buffers without `extend_with`.
const DEBUG_ONLY: [&str; 7] =
    ["validit", "::vote::", "io_id::IOId", "precondition_check", "is_aligned_to", "ub_checks", "extend_with"];
const CLIENTS: u64 = 12;
/// Messages of each client in the two runs.
const MESSAGES: (u64, u64) = (2, 22);
const TEST: &str = "testing::sim::cost::accepting_a_message_takes_no_more_instructions_than_before";

/// Has each client send `messages` of 4 KiB for a customer whose server is down.
fn accept(messages: u64) -> Result<(), String> {
    let seed = number("HOLDFAST_SEED").unwrap_or(1);
    holdfast_seeded::follow(seed);
    let mut world = World::new(seed);
    (1..=NODES).for_each(|id| world.boot(id));
    world.wait_until(Duration::from_secs(60), "a leader and routes", judge::is_ready)?;
    let accepted = Arc::new(AtomicU64::new(0));
    let text = format!("Subject: cost\r\n\r\n{}.", format!("{:062}\r\n", 0).repeat(64));
    let (rcpt, counter) = (format!("RCPT TO:<{}>", sites::anybody()), accepted.clone());
    let client = move |n: u64| {
        let (rcpt, text, counter) = (rcpt.clone(), text.clone(), counter.clone());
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
    let host = world.others.get_mut(&sites::client_address()).expect("the clients' host");
    host.start(1, |_| async move {
        (0..CLIENTS).for_each(|n| drop(tokio::spawn(client(n))));
        std::future::pending::<()>().await;
    });
    world.go_on(Duration::from_secs(2))?;
    assert_eq!(accepted.load(Ordering::Relaxed), CLIENTS * messages);
    Ok(())
}

/// Returns the instructions of a whole run, or `None` without Valgrind.
fn count(messages: u64) -> Option<u64> {
    let file = tempfile::NamedTempFile::new().unwrap();
    let output = Command::new(foreign_programs::program("valgrind")?)
        .args(["--tool=cachegrind", "--cache-sim=no"])
        .arg(format!("--cachegrind-out-file={}", file.path().display()))
        .arg(std::env::current_exe().unwrap())
        .args(["--exact", TEST])
        .env("HOLDFAST_MESSAGES", messages.to_string())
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

#[test]
fn accepting_a_message_takes_no_more_instructions_than_before() {
    if let Some(messages) = number("HOLDFAST_MESSAGES") {
        return std::thread::spawn(move || accept(messages)).join().unwrap().unwrap();
    }
    let is_comparable = cfg!(all(target_arch = "x86_64", debug_assertions)) && profile().is_empty();
    let Some((few, many)) = is_comparable.then(|| count(MESSAGES.0).zip(count(MESSAGES.1))).flatten() else {
        return foreign_programs::skip("valgrind, and a test build for x86-64");
    };
    let each = (many - few) / (CLIENTS * (MESSAGES.1 - MESSAGES.0));
    println!("{each} instructions per message, and {few} for the shorter run");
    let percent = each * 100 / INSTRUCTIONS;
    assert!(percent < 105, "{each} instructions per message: {percent} % of {INSTRUCTIONS}");
    assert!(percent > 90, "only {each} instructions per message: lower INSTRUCTIONS to keep the gain");
}
