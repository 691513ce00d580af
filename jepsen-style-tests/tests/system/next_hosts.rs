//! A route with two servers, of which the first answers but takes no mail.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use jepsen_style_tests::peers::odd_host::{PIPELINING, good, host, log, send};
use jepsen_style_tests::run::customer::Customer;
use jepsen_style_tests::run::nodes::Nodes;
use jepsen_style_tests::tools::wait_for;

/// Starts a cluster that retries only after an hour, so that all mail goes in its first attempt.
fn patient_nodes() -> Nodes {
    let pauses = "retry_min = \"1h\"\nretry_max = \"1h\"";
    let nodes = Nodes::start_with(|_, text| text.replace("retry_min = \"1s\"\nretry_max = \"2s\"", pauses));
    nodes.route("client.test.example", "127.0.0.1:1");
    nodes
}

fn wait_logged(nodes: &Nodes, words: &[&str]) {
    let is_logged = || log(nodes).lines().any(|line| words.iter().all(|word| line.contains(word)));
    wait_for(&words.join(" and "), is_logged);
}

#[test]
fn mail_that_one_host_defers_goes_to_the_next() {
    let nodes = patient_nodes();
    for (number, (stage, reply)) in [
        ("RCPT", "451 4.3.0 Temporary lookup failure\r\n"),
        ("RCPT", "451 Temporary local problem\r\n"),
        ("RCPT", "421 4.7.0 Try later\r\n!"),
        ("MAIL", "452 Space shortage\r\n"),
        ("MAIL", "451 4.7.0 Not now\r\n"),
        ("DATA", "451 4.3.0 No spool\r\n"),
        (".", "451 4.7.1 Service unavailable - try again later\r\n"),
    ]
    .into_iter()
    .enumerate()
    {
        let (first, heard) = host(PIPELINING, move |_, line| match line {
            _ if line.starts_with(stage) => reply,
            "DATA" if stage != "." => "554 5.5.1 No recipients\r\n",
            _ if line.starts_with("RCPT") && stage == "MAIL" => "503 5.5.1 No sender\r\n",
            _ => good(line),
        });
        let second = Customer::start();
        let domain = format!("d{number}.example");
        nodes.route(&domain, &format!("{first},{}", second.address()));
        for count in 1..=8 {
            send(&nodes, "one", &[&format!("r@{domain}")]);
            wait_for(reply, || second.count() == count);
        }
        let offered = heard.lock().unwrap().iter().filter(|line| line.contains(" MAIL ")).count();
        assert!((1..=4).contains(&offered), "{reply}: a host that keeps deferring got {offered} of 8");
    }
}

#[test]
fn a_backup_bounces_nothing_while_the_first_host_defers() {
    let nodes = patient_nodes();
    let is_repaired = Arc::new(AtomicBool::new(false));
    let repaired = is_repaired.clone();
    let (first, _) = host("250 odd.example\r\n", move |_, line| match line.starts_with("RCPT") {
        true if !repaired.load(Ordering::SeqCst) => "451 4.3.0 Temporary lookup failure\r\n",
        _ => good(line),
    });
    let backup = Customer::start();
    backup.set_refusal("RCPT", Some("554 5.7.1 Relay access denied"));
    nodes.route("d.example", &format!("{first},{}", backup.address()));
    // The later messages go to the backup first.
    for number in 0..6 {
        let to = format!("r{number}@d.example");
        send(&nodes, "one", &[&to]);
        wait_logged(&nodes, &[&to, "status="]);
    }
    wait_logged(&nodes, &["r0@d.example", "status=deferred", "Temporary lookup failure"]);
    wait_logged(&nodes, &["is passed over", "Relay access denied"]);
    is_repaired.store(true, Ordering::SeqCst);
    wait_for("all mail to be delivered", || {
        nodes.ask(&["queue", "retry", "--all"]);
        nodes.queued() == Some(0)
    });
    assert_eq!(log(&nodes).matches("status=sent").count(), 6);
}

#[test]
fn the_log_has_the_words_of_a_malformed_reply() {
    let nodes = patient_nodes();
    for (number, (stage, reply, words)) in [
        (
            "",
            "220-mx ESMTP\r\n521 5.7.1 blocked using list.example\r\n!",
            ["deferred", "blocked using list.example"],
        ),
        ("", "SSH-2.0-Server\r\n", ["deferred", "not an SMTP reply: \"SSH-2.0-Server\""]),
        (
            "RCPT",
            "550-Callback failed\r\n553 5.1.1 No such user\r\n",
            ["dsn=5.1.1, status=bounced", "Callback failed"],
        ),
    ]
    .into_iter()
    .enumerate()
    {
        let is_stage = move |line: &str| line.split(' ').next() == Some(stage);
        let (address, _) =
            host("250 odd.example\r\n", move |_, line| if is_stage(line) { reply } else { good(line) });
        let to = format!("r@d{number}.example");
        nodes.route_bouncing(&to[2..], &address);
        send(&nodes, "one", &[&to]);
        wait_logged(&nodes, &[&to, words[0], words[1]]);
    }
}
