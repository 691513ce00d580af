//! A stolen login does little harm.

use std::sync::atomic::{AtomicUsize, Ordering};

use jepsen_style_tests::panel::Panel;
use jepsen_style_tests::tools::wait_for;
use serde_json::json;

use super::{ANN, Sender, arrived, assert_refused, catch_up, said};

#[test]
fn a_stolen_login_stops_at_its_limit_although_the_leader_dies() {
    const LIMIT: usize = 60;
    let mut panel = Panel::start_smarthost();
    let Sender { tenant, login, .. } = Sender::new(&panel, "acme");
    let browser = panel.administrator(&tenant).browser;
    panel.limit(&tenant, json!({ "sender_per_hour": LIMIT }));
    panel.server.set_refusal("RCPT TO:<waits", Some("450 4.2.0 later"));
    catch_up(&panel);
    let accepted = &AtomicUsize::new(0);
    let leader = panel.nodes.wait_leader();
    std::thread::scope(|scope| {
        for mut client in [1, 2, 3, 1, 2, 3].map(|id| login.connect(&panel.nodes, id)) {
            scope.spawn(move || {
                while client.send_as(ANN, "waits-victim@far.example").is_ok() {
                    assert!(accepted.fetch_add(1, Ordering::Relaxed) < LIMIT);
                }
            });
        }
        wait_for("the burst", || accepted.load(Ordering::Relaxed) >= 10);
        panel.nodes.kill(leader);
    });
    panel.nodes.start(leader);
    panel.nodes.wait_healthy();
    let mut client = login.connect(&panel.nodes, 1);
    assert!((0..LIMIT).any(|_| client.send_as(ANN, "waits-victim@far.example").is_err()));
    let warning = panel.wait_mail(&tenant.administrator, 1);
    println!("{}\n\n{}", warning.header, warning.body);
    catch_up(&panel);
    for id in 1..=3 {
        let result = login.connect(&panel.nodes, id).send_as("ANN@Acme.example", "bob@far.example");
        assert_refused(result, "450 4.7.1 This sender is suspended");
    }
    client.send_as("colleague@acme.example", "waits-patient@far.example").unwrap();

    browser.open(&format!("{}/sending", tenant.domain_path)).assert_text("Some outgoing mail is stopped");
    let path = format!("{}/suspensions/{}", tenant.path, panel.wait_suspension(&tenant));
    assert_eq!(panel.api().get(&path).json()["waiting"], LIMIT);
    browser.submit(browser.open(&warning.link()).form("Remove")).assert_ok();
    wait_for("the removal", || panel.nodes.queued() == Some(1));
    browser.submit(browser.open(&warning.link()).form("Resume")).assert_ok();
    client.send_as(ANN, "waits-resumed@far.example").unwrap();
    panel.server.set_refusal("RCPT TO:<waits", None);
    panel.nodes.wait_drained();
    let counts = ["waits-victim", "waits-patient", "waits-resumed", ANN, &tenant.administrator];
    assert_eq!(counts.map(|to| panel.mails(to).len()), [0, 1, 1, 0, 2]);
}

#[test]
fn changing_senders_meet_the_limits_of_credential_and_customer() {
    let panel = Panel::start_smarthost();
    let [Sender { tenant, login, .. }, bank] = ["acme", "bank"].map(|name| Sender::new(&panel, name));
    panel.administrator(&tenant);
    assert!(
        said(&panel, "sending limits acme.example --credential-per-hour 4 --customer-per-day 6")
            .contains(" 6\n")
    );
    let second = panel.credential(&tenant, json!({}));
    for (login, room, reply) in [(&login, 4, "The credential's limit"), (&second, 2, "The account's limit")] {
        let mut client = login.connect(&panel.nodes, 1);
        (0..room)
            .for_each(|n| drop(client.send_as(&format!("s{n}@acme.example"), "bob@far.example").unwrap()));
        assert_refused(client.send_as(ANN, "bob@far.example"), &format!("450 4.7.1 {reply}"));
    }
    panel.wait_mail(&tenant.administrator, 2);
    panel.limit(&tenant, json!({ "customer_per_day": 100 }));
    second.connect(&panel.nodes, 1).send_as(ANN, "bob@far.example").unwrap();
    panel.limit(&tenant, json!({ "customer_per_day": 0 }));
    assert_refused(
        second.connect(&panel.nodes, 1).send_as(ANN, "bob@far.example"),
        "450 4.7.1 Outgoing mail",
    );

    // Guessed addresses suspend a sender long before its limit.
    panel.limit(&bank.tenant, json!({ "rejected_per_hour": 3 }));
    let mut client = bank.login.connect(&panel.nodes, 1);
    (0..3).for_each(|_| drop(client.send_as("teller@bank.example", "bounce@far.example").unwrap()));
    let resume = format!("sending resume {}", panel.wait_suspension(&bank.tenant));
    assert_refused(
        client.send_as("teller@bank.example", "bob@far.example"),
        "450 4.7.1 This sender is suspended",
    );
    assert!(arrived(&panel, "teller").contains("bounce@far.example"));
    assert!(said(&panel, "sending list").contains(&resume) && said(&panel, &resume).contains("Resumed"));
    catch_up(&panel);
    client.send_as("teller@bank.example", "bob@far.example").unwrap();
}
