//! Asking the customer's server about a recipient at RCPT.

use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use jepsen_style_tests::machines::network;
use jepsen_style_tests::panel::{Panel, Tenant};
use jepsen_style_tests::peers::dovecot::Dovecot;
use jepsen_style_tests::peers::exim::Exim;
use jepsen_style_tests::peers::postfix::Postfix;
use jepsen_style_tests::peers::tls_server::with_port;
use jepsen_style_tests::run::sender::{Client, message};
use jepsen_style_tests::tools::{free_port, wait_for};
use serde_json::json;

use super::{acme, relay, reply, start};
use crate::filter::assert_has;

/// Keeps a test's questions below ten a second.
const PACE: Duration = Duration::from_millis(120);

fn choose(panel: &Panel, tenant: &Tenant, check: &str, control: &str) {
    let change = json!({ "recipient_check": check, "control_address": format!("{control}@acme.example") });
    panel.api().patch(&tenant.domain_path, change).assert_ok();
}

/// Checks the replies for `name` under `ask` and under `list_then_ask`, and the page's finding.
#[track_caller]
fn assert_row(
    (panel, acme): (&Panel, &Tenant),
    (control, name): (&str, &str),
    replies: [u16; 2],
    state: &str,
) {
    let found = ["ask", "list_then_ask"].map(|check| {
        choose(panel, acme, check, control);
        reply(panel, name)
    });
    let test = panel.api().get(&format!("{}/recipient-check", acme.domain_path));
    println!("{name}: {found:?} {}", test.body);
    assert_eq!((found, &*test.string("/state")), (replies, state), "{name}");
    assert_eq!([reply(panel, "listed"), reply(panel, "postmaster")], [250; 2]);
}

#[test]
fn each_answer_of_the_server_gets_its_reply_and_mail_waits_while_it_is_down() {
    let silent = TcpListener::bind(("127.0.0.1", free_port())).unwrap();
    let (panel, acme) = start(&[silent.local_addr().unwrap().port()]);
    for control in [json!(null), json!("postmaster@acme.example"), json!("a@other.example"), json!("a b")] {
        panel
            .api()
            .patch(&acme.domain_path, json!({ "recipient_check": "ask", "control_address": control }))
            .assert_status(422);
    }
    panel.server.set_down(true);
    choose(&panel, &acme, "list_then_ask", "info");
    let sent = Client::connect(1, &panel.nodes.smtp(1)).unwrap().transact(
        "a",
        &["ann@acme.example"],
        &message("a", 500),
    );
    assert!(sent.id.is_some(), "without a list, the mail waits with us");
    panel.server.set_down(false);
    panel.wait_mail("ann", 0);

    panel.relay_mailboxes(&acme, &["listed"]);
    let row = |name, replies, state| assert_row((&panel, &acme), ("info", name), replies, state);
    row("ann", [250, 550], "accepts_all");
    for (start, refusal) in
        [("nobody", "550 5.1.1 unknown"), ("busy", "450 4.2.0 later"), ("full", "552 5.2.2 full")]
    {
        panel.server.set_refusal(&format!("RCPT TO:<{start}"), Some(refusal));
    }
    row("nobody", [550, 550], "works");
    row("busy", [250, 451], "works");
    row("full", [250, 250], "works");
    row("ann", [250, 250], "works");
    panel
        .superuser()
        .browser
        .open(&format!("{}/recipient-check", acme.domain_path))
        .assert_text("refuses an invented one");
    panel.server.set_refusal("RCPT", Some("554 5.7.1 Client host rejected"));
    assert_eq!(reply(&panel, "ann"), 250, "it is remembered");
    row("bob", [250, 451], "control_refused");
    relay(&panel, &acme, silent.local_addr().unwrap().port());
    row("ann", [250, 451], "no_answer");
    panel
        .nodes
        .metrics(1)
        .inspect(|it| assert_has(it, &["callouts_total{answer=\"unknown\"} 2\n", "\"unverified\"} 3\n"]));
    wait_for("the log", || {
        panel
            .api()
            .get(&format!("{}/logs?q=busy@acme.example", acme.path))
            .body
            .contains("cannot be verified")
    });
}

fn postfix(port: u16, maps: &str) -> Option<Postfix> {
    Postfix::start_with(
        port,
        &format!(
            "relay_domains = acme.example\nrelay_transport = discard:\nmynetworks = 192.0.2.1\n{maps}\n"
        ),
    )
}

const KNOWN: &str = "relay_recipient_maps = inline:{info@acme.example=x, ann@acme.example=x}";

#[test]
fn real_postfix_exim_and_dovecot_are_asked() {
    if !network::is_own() {
        return;
    }
    let Some(servers) = (|| {
        Some((
            postfix(25, KNOWN)?,
            Exim::start_knowing(587, "info : ann")?,
            Dovecot::start(24, &[("info", 9000), ("ann", 9000)])?,
        ))
    })() else {
        return;
    };
    let (panel, acme) = start(&[2526, 2527]);
    panel.relay_mailboxes(&acme, &["listed"]);
    let row = |control, name, replies, state| assert_row((&panel, &acme), (control, name), replies, state);
    for port in [25, 587, 24] {
        relay(&panel, &acme, port);
        row("gone", "eve", [250, 451], "control_refused");
        row("info", "ann", [250, 250], "works");
        row("info", "eve", [550, 550], "works");
        // That is more errors and more RSET than these servers take on one connection.
        for n in 0..25 {
            std::thread::sleep(PACE);
            assert_eq!(reply(&panel, &format!("guess{n}")), 550, "port {port}, guess {n}");
        }
    }
    drop(servers);
    row("info", "ann", [250, 451], "no_answer");
    for (port, settings, replies, state) in [
        (2525, "", [250, 550], "accepts_all"),
        (2526, "smtpd_client_restrictions = reject", [250, 451], "control_refused"),
        (2527, &format!("{KNOWN}\nunknown_relay_recipient_reject_code = 450"), [250, 451], "no_answer"),
    ] {
        let _server = postfix(port, settings);
        relay(&panel, &acme, port);
        row("info", "eve", replies, state);
    }
}

/// Passes connections on to `target`. Returns its port, and the most that were open before their QUIT.
fn counting_proxy(target: String) -> (u16, Arc<Mutex<(usize, usize)>>) {
    let port = free_port();
    let counts = Arc::new(Mutex::new((0, 0)));
    let listener = TcpListener::bind(("127.0.0.1", port)).unwrap();
    let shared = counts.clone();
    std::thread::spawn(move || {
        for client in listener.incoming().flatten() {
            let server = TcpStream::connect(&target).unwrap();
            let counts = shared.clone();
            let mut from = server.try_clone().unwrap();
            let mut to = client.try_clone().unwrap();
            std::thread::spawn(move || std::io::copy(&mut from, &mut to));
            std::thread::spawn(move || {
                use std::io::{BufRead, BufReader, Write};
                counts.lock().map(|mut it| *it = (it.0 + 1, it.1.max(it.0 + 1))).unwrap();
                for line in
                    BufReader::new(&client).lines().map_while(Result::ok).take_while(|line| line != "QUIT")
                {
                    (&server).write_all(format!("{line}\r\n").as_bytes()).unwrap();
                }
                counts.lock().unwrap().0 -= 1;
                [client, server].map(|end| end.shutdown(Shutdown::Both))
            });
        }
    });
    (port, counts)
}

#[test]
fn real_postfix_gets_two_connections_from_ten_thousand_guesses() {
    let Some(server) = postfix(free_port(), KNOWN) else { return };
    let (port, counts) = counting_proxy(server.address());
    // A slow run gets over 120 answers. Throttled for these, each further guess would take seconds.
    let panel = Panel::start_with(&|_, text| {
        with_port(&text, port).replacen("[smtp]\n", "[smtp]\nrefusals_per_minute = 0\n", 1)
    });
    let acme = acme(&panel);
    panel.relay_mailboxes(&acme, &["listed"]);
    relay(&panel, &acme, port);
    choose(&panel, &acme, "list_then_ask", "info");
    let began = Instant::now();
    let smtp = panel.nodes.smtp(1);
    let guess = |thread| {
        for batch in 0..125 {
            let mut client = Client::connect(1, &smtp).unwrap();
            client.insist("MAIL FROM:<sender@far.example>\r\n").unwrap();
            for n in 0..10 {
                std::assert_matches!(
                    client.say(&format!("RCPT TO:<g{thread}.{batch}.{n}@acme.example>\r\n")).unwrap(),
                    451 | 550
                );
            }
        }
    };
    std::thread::scope(|scope| (0..8).for_each(|thread| drop(scope.spawn(move || guess(thread)))));
    let (asked, most, seconds) = (
        server.maillog().matches(" to=<g").count() as u64,
        counts.lock().unwrap().1,
        began.elapsed().as_secs() + 1,
    );
    println!("10000 guesses in {seconds} s: {asked} questions, at most {most} connections at once");
    assert!((1..=10 * seconds).contains(&asked) && most <= 2);
}
