//! Pauses, holds, returns, selectors and the shape of the queue.

use std::time::Duration;

use jepsen_style_tests::checkers::history::{Outcome, Sent};
use jepsen_style_tests::checkers::judge;
use jepsen_style_tests::peers::odd_host::log;
use jepsen_style_tests::run::customer::Customer;
use jepsen_style_tests::run::nodes::Nodes;
use jepsen_style_tests::run::sender::{Client, message};
use jepsen_style_tests::tools::wait_for;

use super::{NOWHERE, assert_fails, json, pipe, run, said, send};

fn id(sent: &Sent) -> &str {
    sent.id.as_deref().unwrap()
}

fn restart_all(nodes: &mut Nodes) {
    (1..=3).for_each(|id| nodes.kill(id));
    (1..=3).for_each(|id| nodes.start(id));
    nodes.wait_accepting();
}

#[test]
fn p1_paused_and_held_mail_outlasts_its_lifetime_and_a_restart() {
    let customer = Customer::start();
    let senders = Customer::start();
    let mut nodes = Nodes::start_all(customer.address());
    nodes.route("client.test.example", senders.address());
    run(&nodes, "route pause test.example --because migration");
    let history = Vec::from_iter((0..10).map(|n| send(&nodes, "app", &format!("m{n}"), &["r"], 900)));
    assert_eq!(run(&nodes, "queue hold --all --limit 3 --yes"), "3 held\n");
    nodes.set_route("test.example", &["--lifetime", "2s"]);
    restart_all(&mut nodes);
    let age = || json(&nodes, "queue list").last().map(|newest| newest["age_s"].as_u64().unwrap());
    wait_for("twice the lifetime", || age().is_none_or(|seconds| seconds > 4));
    assert_eq!((nodes.queued(), customer.connections()), (Some(10), 0));
    assert!(run(&nodes, "status").contains("paused: test.example"));

    run(&nodes, "route resume test.example");
    wait_for("all but the held mail", || nodes.queued() == Some(3));
    judge(&history[3..], &customer.taken()).assert_good();
    restart_all(&mut nodes);
    assert_eq!(run(&nodes, "queue release --state held"), "3 released\n");
    nodes.wait_drained();
    judge(&history, &customer.taken()).assert_good();
    assert_eq!(senders.count(), 0, "nothing was returned");
}

#[test]
fn each_selector_finds_its_messages() {
    let nodes = Nodes::start_all(NOWHERE);
    nodes.route("other.example", NOWHERE);
    let sent = [
        send(&nodes, "Ann", "a", &["r"], 900),
        send(&nodes, "bob", "b", &["r", "r@other.example"], 900),
        send(&nodes, "bob", "c", &["r@other.example"], 90_000),
    ];
    run(&nodes, &format!("queue hold {} --yes", id(&sent[0])));
    for (selector, expected) in [
        ("--from ann@client.test.example", "a"),
        ("--from @Client.Test.Example", "abc"),
        ("--from @test.example", ""),
        ("--to-domain other.example", "bc"),
        ("--client 127.0.0.0/8", "abc"),
        ("--client 192.0.2.1", ""),
        ("--user printer", ""),
        ("--larger-than 10KiB", "c"),
        ("--smaller-than 10KiB --from bob@client.test.example", "b"),
        ("--newer-than 1h --limit 2", "ab"),
        ("--older-than 1h", ""),
        ("--state held", "a"),
    ] {
        let name = |found: &serde_json::Value| &*sent.iter().find(|it| found["id"] == id(it)).unwrap().name;
        let found: String = json(&nodes, &format!("queue list {selector}")).iter().map(name).collect();
        assert_eq!(found, expected, "{selector}");
        let counted = run(&nodes, &format!("queue remove --dry-run {selector}"));
        assert_eq!(counted, format!("{} would be removed\n", expected.len()), "{selector}");
    }
    assert_fails(&pipe(&nodes, "queue expire --all", "n\n"), "Return 3 messages as expired, and erase");
    assert_fails(&nodes.insist(&["queue", "hold", "--yes"]), "--all");
    assert_eq!(nodes.queued(), Some(3));
}

#[test]
fn bounce_and_expire_tell_the_sender_and_touch_only_the_selected_recipients() {
    let senders = Customer::start();
    let nodes = Nodes::start_all(NOWHERE);
    nodes.route("other.example", NOWHERE);
    nodes.route("client.test.example", senders.address());
    run(&nodes, "route pause test.example --because outage");
    run(&nodes, "route pause other.example --because outage");
    send(&nodes, "app", "both", &["r", "r@other.example"], 900);
    for (number, (command, words)) in [
        ("bounce --to-domain other.example --because closed", ["r@other.example", "5.7.1", "closed"]),
        ("expire --all", ["r@test.example", "Status: 5.4.7", "failed"]),
    ]
    .into_iter()
    .enumerate()
    {
        assert!(run(&nodes, &format!("queue {command} --yes")).starts_with("1 "));
        wait_for("the notice", || senders.count() > number);
        let notice = String::from_utf8(senders.taken()[number].octets.clone()).unwrap();
        assert!(words.iter().all(|word| notice.contains(word)), "{notice}");
        assert_eq!(notice.matches("Final-Recipient").count(), 1, "{notice}");
    }
    nodes.wait_drained();
    assert!(log(&nodes).contains("status=bounced (by operator: 5.7.1 closed)"));
}

#[test]
fn thousands_of_ids_come_from_standard_input() {
    let nodes = Nodes::start_all(NOWHERE);
    run(&nodes, "route pause test.example --because flood");
    let address = nodes.smtp(1);
    std::thread::scope(|threads| {
        for _ in 0..20 {
            threads.spawn(|| {
                let mut client = Client::connect(1, &address).unwrap();
                for _ in 0..251 {
                    assert_eq!(client.transact("m", &["r"], &message("m", 300)).outcome, Outcome::Ok);
                }
            });
        }
    });
    let listing = run(&nodes, "queue list --limit 5000");
    for (verb, done) in [("hold", "held"), ("release", "released"), ("remove", "removed")] {
        assert_eq!(said(&pipe(&nodes, &format!("queue {verb} - --yes"), &listing)), format!("5000 {done}\n"));
    }
    assert_fails(&pipe(&nodes, "queue remove - --yes", &listing), "5000 named messages are not in the queue");
    assert_eq!(said(&pipe(&nodes, "queue remove - --yes", "")), "0 removed\n");
    assert_eq!(nodes.queued(), Some(20));
}

#[test]
fn shape_status_and_top_say_what_waits_for_whom() {
    let nodes = Nodes::start_all(NOWHERE);
    assert_eq!(run(&nodes, "queue shape"), "no mail waits\n");
    nodes.route("clinic.example", NOWHERE);
    run(&nodes, "route pause clinic.example --because migration");
    let first = send(&nodes, "app", "a", &["a", "b", "c", "a@clinic.example"], 900);
    wait_for("a failed attempt", || json(&nodes, "queue shape")[0]["domains"][0]["state"] == "down");
    let shape = &json(&nodes, "queue shape")[0];
    let row = |n: usize| ["domain", "recipients"].map(|key| shape["domains"][n][key].to_string()).join(" ");
    assert_eq!([row(0), row(1)], ["\"test.example\" 3", "\"clinic.example\" 1"]);
    assert_eq!(shape["by_age"][0], 4);
    for command in ["queue shape", "status", "top --count 2 --interval 100ms"] {
        let text = run(&nodes, command);
        let words = ["test.example", "4.4.1 connect to", "clinic.example", "paused by operator: migration"];
        assert!(words.iter().all(|word| text.contains(word)), "{text}");
    }
    assert!(run(&nodes, &format!("queue show {}", id(&first))).contains("next attempt "));

    let top = std::thread::scope(|threads| {
        let top = threads.spawn(|| json(&nodes, "top --count 5 --interval 200ms"));
        while !top.is_finished() {
            send(&nodes, "app", "more", &["a"], 900);
            std::thread::sleep(Duration::from_millis(20));
        }
        top.join().unwrap()
    });
    assert!(top.iter().any(|screen| screen["per_second"]["accepted"].as_f64() > Some(0.0)), "{top:?}");
}
