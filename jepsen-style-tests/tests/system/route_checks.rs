//! `route check` and `doctor` say so wherever a host has not accepted their test.

use std::sync::atomic::{AtomicBool, Ordering::SeqCst};

use jepsen_style_tests::checkers::history::Outcome;
use jepsen_style_tests::peers::odd_host::{PIPELINING, good, host};
use jepsen_style_tests::run::nodes::Nodes;
use jepsen_style_tests::run::sender::{Client, message};
use jepsen_style_tests::tools::wait_for;

use crate::tools::said;

/// Starts a host that gives `reply` to each command that starts with `command`, but for the null sender.
fn host_that_says(command: &'static str, reply: &'static str) -> String {
    let applies = move |line: &str| line.starts_with(command) && !line.ends_with("<>");
    host(PIPELINING, move |_, line| if applies(line) { reply } else { good(line) }).0
}

#[test]
fn no_check_is_silent_about_a_test_that_was_not_accepted() {
    let nodes = Nodes::start_all("127.0.0.1:1");
    nodes.route("test.example", &host_that_says("RCPT", "250 ok\r\n"));
    let unknown = host_that_says("RCPT", "550 5.1.1 nobody\r\n");
    for route in ["unknown.example", "shared.example", ".wide.example"] {
        nodes.set_route(route, &["--to", &unknown]);
    }
    let doctor = said(&nodes.ask(&["doctor"]));
    assert!(doctor.contains("4 routes tried from each of 3 nodes; for 3, the test had no"), "{doctor}");

    let cases = [
        ("a.example", "RCPT", "554 5.7.1 Access denied\r\n"),
        ("b.example", "MAIL", "421 4.3.2 Busy\r\n!"),
        ("c.example", "MAIL", "530 5.7.0 Authentication required\r\n"),
        (".d.example", "MAIL", "530 5.7.0 Authentication required\r\n"),
        ("e.example", "MAIL", "550 5.7.1 Sender not allowed\r\n!"),
        ("h.example", "RCPT", "550 5.7.1 The PTR record of your address does not exist\r\n"),
    ];
    for (route, command, reply) in cases {
        let host = host_that_says(command, reply);
        for route in [route, &format!("{route}.net")] {
            nodes.set_route(route, &["--to", &host]);
        }
        let domain = if route.starts_with('.') { format!("sub{route}") } else { route.into() };
        let output = nodes.ask(&["route", "check", &domain]);
        let text = said(&output);
        let words = format!("did not accept a test: {}", &reply[..9]);
        // Once for the leader, and once for each other node.
        assert!(output.status.success() && text.matches(&words).count() == 3, "{route}: {text}");
    }
    // The test of a wide route ends at MAIL, and must not stand for another route to the same host.
    let wants_login = host_that_says("RCPT", "530 5.7.0 Authentication required\r\n");
    for route in [".f.example", "g.example"] {
        nodes.set_route(route, &["--to", &wants_login]);
    }
    let doctor = said(&nodes.ask(&["doctor"]));
    for (route, ..) in cases {
        for route in [route, &format!("{route}.net")] {
            assert!(doctor.contains(&format!("{route} did not accept a test from nodes 1")), "{doctor}");
        }
    }
    assert!(doctor.contains("g.example takes mail from no node now"), "{doctor}");
    assert_eq!(doctor.matches("(for another domain on the same host: ").count(), cases.len(), "{doctor}");
}

#[test]
fn an_unknown_recipient_hides_no_other_reply() {
    static IS_BROKEN: AtomicBool = AtomicBool::new(false);
    let (address, heard) = host(PIPELINING, |_, line| match line {
        _ if !IS_BROKEN.load(SeqCst) => good(line),
        "RCPT TO:<ann@test.example>" => "550 5.1.1 User unknown\r\n",
        "RCPT TO:<bob@test.example>" => "451 4.3.5 Server configuration error\r\n",
        _ => good(line),
    });
    let nodes = Nodes::start_all("127.0.0.1:1");
    nodes.set_route("test.example", &["--to", &address, "--wait-if-refused", "true"]);
    for name in ["ann", "bob"] {
        let mut client = Client::connect(1, &nodes.smtp(1)).unwrap();
        let sent = client.transact(name, &[&format!("{name}@test.example")], &message(name, 500));
        assert_eq!(sent.outcome, Outcome::Ok);
        nodes.wait_drained();
    }
    IS_BROKEN.store(true, SeqCst);
    wait_for("a check that asks for both recipients", || {
        heard.lock().unwrap().clear();
        nodes.ask(&["route", "check", "test.example"]);
        ["<ann@", "<bob@"].iter().all(|to| heard.lock().unwrap().iter().any(|line| line.contains(to)))
    });
    let doctor = said(&nodes.ask(&["doctor"]));
    let warning = doctor.lines().find(|line| line.contains("test.example did not accept a test"));
    assert!(warning.is_some_and(|line| line.contains("(451 4.3.5")), "{doctor}");
}
