//! P8: clients who want nothing, or too much, cost little and make nobody wait.

use std::time::{Duration, Instant};

use jepsen_style_tests::checkers::history::Outcome;
use jepsen_style_tests::run::customer::Customer;
use jepsen_style_tests::run::nodes::Nodes;
use jepsen_style_tests::run::sender::{Client, message};
use jepsen_style_tests::tools::wait_for;

/// Who asks for what they do not get, in session after session, wait longer and longer, and are let go; others are served, and as before once that is over.
#[test]
fn p8_who_is_refused_again_and_again_is_slowed_down() {
    const GUESSERS: usize = 15;
    let customer = Customer::start();
    let nodes = Nodes::start_with(|_, text| text.replace("[smtp]", "[smtp]\nrefusals_per_minute = 60"));
    nodes.route("test.example", customer.address());
    let guess = |address: &str| {
        let mut refused = 0;
        let mut slowest = Duration::ZERO;
        let began = Instant::now();
        while began.elapsed() < Duration::from_secs(60) {
            let Ok(mut guesser) = Client::connect(1, address) else { return (refused, slowest) };
            guesser.say("MAIL FROM:<a@b.example>\r\n").unwrap();
            for _ in 0..5 {
                let asked = Instant::now();
                let code = guesser.say("RCPT TO:<guess@elsewhere.example>\r\n").unwrap();
                slowest = slowest.max(asked.elapsed());
                if code == 421 {
                    return (refused, slowest);
                }
                // A node that stood still for a moment does not know all routes.
                assert!(code == 550 || code == 451, "{code}");
                refused += usize::from(code == 550);
            }
        }
        panic!("it may go on guessing");
    };
    let address = nodes.smtp(1);
    let (refused, slowest) = std::thread::scope(|scope| {
        let guessers: Vec<_> = (0..GUESSERS).map(|_| scope.spawn(|| guess(&address))).collect();
        let all = guessers.into_iter().map(|guesser| guesser.join().unwrap());
        all.fold((0, Duration::ZERO), |(count, slowest), one| (count + one.0, slowest.max(one.1)))
    });
    assert!(
        (60..150).contains(&refused) && slowest > Duration::from_secs(2),
        "{refused} refusals, {slowest:?}"
    );
    // From the same address, but it asks for what it gets.
    let send = |name: &str| {
        let asked = Instant::now();
        let mut client = Client::connect(1, &address).unwrap();
        assert_eq!(client.transact(name, &["r"], &message(name, 900)).outcome, Outcome::Ok);
        asked.elapsed()
    };
    assert!(send("slowly") > Duration::from_secs(4), "it might be a guesser");
    wait_for("that to be over", || send("good") < Duration::from_secs(2));
}

/// Tests that assert a time.
mod alone {
    use std::io::{BufRead, BufReader, Write};
    use std::net::TcpStream;

    use jepsen_style_tests::tools::program;

    use super::*;

    const IDLE: usize = 10_000;
    /// Clients that have sent a part of a message and no more, each tenth of them within TLS.
    const HALF_SENT: usize = 1_000;
    /// Clients that are idle within TLS.
    const ENCRYPTED: usize = 1_000;
    const RESIDENT_MAX_MIB: usize = 512;

    /// The 99th of a hundred final replies, from the first command on.
    fn worst_but_one_percent(nodes: &Nodes, name: &str) -> Duration {
        let mut client = Client::connect(1, &nodes.smtp(1)).unwrap();
        let mut took: Vec<Duration> = (0..200)
            .map(|n| {
                let name = format!("{name}{n}");
                let began = Instant::now();
                assert_eq!(client.transact(&name, &["r"], &message(&name, 3_000)).outcome, Outcome::Ok);
                began.elapsed()
            })
            .collect();
        took.sort_unstable();
        took[197]
    }

    #[test]
    fn p8_ten_thousand_idle_clients_cost_little_and_delay_nobody() {
        let Some(prlimit) = program("prlimit") else { return };
        let raised = std::process::Command::new(prlimit)
            .args([
                &format!("--nofile={}", IDLE + HALF_SENT + ENCRYPTED + 2_000),
                "--pid",
                &std::process::id().to_string(),
            ])
            .status();
        if !raised.is_ok_and(|status| status.success()) {
            jepsen_style_tests::tools::skip("a higher limit of open files");
            return;
        }
        let customer = Customer::start();
        let mut nodes = Nodes::prepare(|_, text| {
            text.replace("[smtp]", "[smtp]\nmax_sessions = 18000\nmax_sessions_per_client = 14000")
        });
        // What the system keeps for their connections counts too. Without root there is the resident size alone.
        if let Err(e) = nodes.bound((RESIDENT_MAX_MIB as u64) << 20) {
            assert!(std::env::var_os("HOLDFAST_REQUIRE_PEERS").is_none(), "no control group: {e}");
            eprintln!("no control group: {e}");
        }
        (1..=3).for_each(|id| nodes.start(id));
        nodes.wait_accepting();
        nodes.route("test.example", customer.address());
        let at_rest = worst_but_one_percent(&nodes, "rest");
        let mut idle = Vec::with_capacity(IDLE);
        for n in 0..IDLE {
            let mut client = BufReader::with_capacity(128, TcpStream::connect(nodes.smtp(1)).unwrap());
            let mut line = String::new();
            client.read_line(&mut line).unwrap();
            assert!(line.starts_with("220 "), "client {n}: {line}");
            // Half of them stop within a command.
            client.get_mut().write_all(if n % 2 == 0 { b"" } else { b"EHLO half-" }).unwrap();
            idle.push(client);
        }
        let encrypted: Vec<Client> =
            (0..ENCRYPTED).map(|_| Client::connect_encrypted(1, &nodes.smtp(1)).unwrap()).collect();
        let half_sent: Vec<Client> = (0..HALF_SENT)
            .map(|n| {
                let connect = if n % 10 == 0 { Client::connect_encrypted } else { Client::connect };
                let mut client = connect(1, &nodes.smtp(1)).unwrap();
                for (line, code) in
                    [("MAIL FROM:<a@b.example>", 250), ("RCPT TO:<half@test.example>", 250), ("DATA", 354)]
                {
                    assert_eq!(client.say(&format!("{line}\r\n")).unwrap(), code, "client {n}");
                }
                client.send(&message("half", 100_000)).unwrap();
                client
            })
            .collect();
        // Two cores are shared with all else that runs: what is slow each time is slow.
        let enough = 2 * at_rest + Duration::from_millis(100);
        let mut beside = Duration::MAX;
        for name in ["beside", "again", "oncemore"] {
            beside = beside.min(worst_but_one_percent(&nodes, name));
            if beside < enough {
                break;
            }
        }
        let status = std::fs::read_to_string(format!("/proc/{}/status", nodes.pid(1).unwrap())).unwrap();
        let resident = status.lines().find_map(|line| line.strip_prefix("VmRSS:")).unwrap();
        let resident: usize = resident.split_whitespace().next().unwrap().parse().unwrap();
        println!(
            "{IDLE} idle clients: {} MiB, 99 of 100 within {beside:?}, {at_rest:?} at rest",
            resident >> 10
        );
        assert!(resident >> 10 < RESIDENT_MAX_MIB, "{} MiB", resident >> 10);
        assert!(beside < enough, "{beside:?}, {at_rest:?} at rest");
        drop((idle, encrypted, half_sent));
        nodes.wait_drained();
        assert!(customer.taken().iter().all(|taken| taken.recipient != "half"));
    }
}
