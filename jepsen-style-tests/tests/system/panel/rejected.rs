//! Mail that its own server rejects is kept, until somebody has it delivered again or returned.

use jepsen_style_tests::kept;
use jepsen_style_tests::panel::filter::{STRANGER, letter};
use jepsen_style_tests::panel::smarthost::Submitter;
use jepsen_style_tests::panel::{Mail, Panel, REJECTIONS_LEVEL, Tenant};
use jepsen_style_tests::peers::postfix::Postfix;
use jepsen_style_tests::peers::zone_server::ZoneServer;
use jepsen_style_tests::run::customer::{Chunks, Customer};
use jepsen_style_tests::run::sender::Client;
use jepsen_style_tests::tools::{files_contain, free_port, wait_for};
use serde_json::{Value, json};

use crate::common::authentication::said;
use crate::filter::{ANN, assert_has};

const BOB: &str = "bob@acme.example";
const FULL: &str = "552 5.2.2 Mailbox is full";

/// Adds the customer Acme, and a server for the notices to its sender.
fn with_acme(panel: &Panel) -> (Tenant, Customer) {
    panel.nodes.wait_level(REJECTIONS_LEVEL);
    let acme = panel.relayed_customer("Acme", "acme.example", &["ann", "bob"]);
    let sender = Customer::start();
    panel.nodes.route("far.example", sender.address());
    (acme, sender)
}

fn send(panel: &Panel, to: &str, subject: &str) -> String {
    panel.stranger(1).send(STRANGER, to, &letter(to, subject, &"Your results.\r\n".repeat(500))).unwrap()
}

fn count(panel: &Panel, to: &str, subject: &str) -> usize {
    panel.mails(to).iter().filter(|it| it.header.contains(&format!("Subject: {subject}"))).count()
}

fn wait_rejected(panel: &Panel, acme: &Tenant, count: u64) {
    wait_for("the rejected mail", || {
        panel.api().get(&acme.domain_path).json()["status"]["rejected"] == count
    });
}

fn bounces(sender: &Customer) -> Vec<String> {
    let all = sender.taken().into_iter().map(|it| String::from_utf8_lossy(&it.octets).into_owned());
    all.filter(|it| it.contains("Action: failed")).collect()
}

#[test]
fn p1_after_each_repair_of_a_real_postfix_every_message_arrives_once() {
    let port = free_port();
    let panel =
        Panel::start_with(&|_, text| text.replace("extra_ports = [", &format!("extra_ports = [{port}, ")));
    let (acme, sender) = with_acme(&panel);
    let postfix = |fault: &str| {
        let inbox = panel.server_port();
        let sound = format!(
            "mynetworks =\nrelay_transport = smtp:[127.0.0.1]:{inbox}\nsmtpd_relay_restrictions = reject_unauth_destination\n"
        );
        let domains = if fault.starts_with("relay_domains") { "" } else { "relay_domains = acme.example\n" };
        Postfix::start_with(port, &format!("{sound}{domains}{fault}\n"))
    };
    let Some(mut server) = postfix("") else { return };
    let path = |rest: &str| format!("{}{rest}", acme.domain_path);
    panel.api().put(&path("/route"), json!({ "hosts": [format!("relay.example:{port}")] })).assert_ok();
    let admin = panel.administrator(&acme).browser;
    for (name, fault, reply) in [
        ("Filter", "body_checks = static:{REJECT 5.3.0 Content filter failed}", "Content filter failed"),
        (
            "Quota",
            "smtpd_recipient_restrictions = check_recipient_access inline:{ {ann@acme.example = 552 5.2.2 Over quota} }",
            "Over quota",
        ),
        ("Size", "message_size_limit = 4000", "5.3.4"),
        ("Relay", "relay_domains =", "Relay access denied"),
    ] {
        send(&panel, BOB, &format!("Before {name}"));
        wait_for("a delivery", || count(&panel, BOB, &format!("Before {name}")) == 1);
        drop(server);
        server = postfix(fault).unwrap();
        let subjects = [1, 2, 3].map(|number| format!("{name} {number}"));
        subjects.iter().for_each(|subject| drop(send(&panel, ANN, subject)));
        wait_for(reply, || {
            let items = panel.api().get(&path("/queue")).json()["items"].take();
            let replies = items.as_array().unwrap().iter().filter_map(|it| it["last_reply"].as_str());
            replies.filter(|it| it.contains(reply)).count() == 3
        });
        // A server that refuses every recipient counts as down, so its mail waits and needs no button.
        let is_kept = name != "Relay";
        if is_kept {
            wait_rejected(&panel, &acme, 3);
        }
        let page = admin.open(&path("/queue")).assert_text(reply);
        println!("{name}: {}", page.text());

        drop(server);
        server = postfix("").unwrap();
        if is_kept {
            admin
                .submit(page.assert_text("Rejected by your server").form("Deliver again"))
                .assert_text("3 messages");
        }
        panel.api().post(&path("/queue/retry"), Value::Null).assert_ok();
        wait_for("the mail", || subjects.iter().all(|it| count(&panel, ANN, it) > 0));
        panel.nodes.wait_drained();
    }
    assert_eq!(panel.mails(ANN).len(), 12);
    assert_eq!(bounces(&sender), [""; 0]);
}

#[test]
fn p3_rejected_mail_is_listed_with_the_quarantine_and_leaves_only_by_a_decision() {
    let mut panel = Panel::start_with_every_feature(&|_, text| text);
    let (acme, sender) = with_acme(&panel);
    panel.turn_scanner_on(&acme);
    panel.api().patch(&acme.domain_path, json!({ "mailbox_login": true })).assert_ok();
    let ann = panel.mailbox_user(ANN);
    send(&panel, BOB, "Taken");
    panel.wait_mail(BOB, 0);
    panel.server.set_refusal("RCPT TO:<ann", Some(FULL));
    panel.server.set_refusal("RCPT TO:<bob+gone", Some("550 5.1.1 No such user"));
    let [again, returned, deleted] =
        ["Again", "Canary returned", "Canary deleted"].map(|it| send(&panel, ANN, it) + "-0");
    let unknown = send(&panel, "bob+gone@acme.example", "Unknown");
    // A listed address is believed to be unknown only at its second attempt.
    wait_rejected(&panel, &acme, 4);
    said(&panel, &format!("queue retry {unknown}"));
    wait_for("the bounce for an unknown recipient", || bounces(&sender).len() == 1);
    wait_rejected(&panel, &acme, 3);
    let leader = panel.nodes.wait_leader();
    panel.nodes.kill(leader);
    panel.nodes.start(leader);
    panel.nodes.wait_healthy();

    let api = panel.api();
    let list = format!("{}/quarantine", acme.path);
    let listed = api.get(&format!("{list}?class=rejected")).json();
    assert_eq!(listed["items"].as_array().unwrap().len(), 3, "{listed}");
    assert_eq!(
        (&listed["items"][0]["class"], &listed["items"][0]["reply"]),
        (&json!("rejected"), &json!(FULL))
    );
    assert_has(&said(&panel, "quarantine discard --domain acme.example --yes"), &["0 recipients"]);

    let admin = panel.administrator(&acme);
    panel.allow_reading(&acme, &admin);
    api.get(&format!("{list}/{again}/text")).assert_status(403);
    assert!(
        !panel
            .superuser()
            .browser
            .open(&format!("{list}/{again}"))
            .assert_ok()
            .text()
            .contains("Your results")
    );

    // Each rejection needs a decision of its own, even after the setting is turned off.
    api.patch(&acme.domain_path, json!({ "keep_rejected": false })).assert_ok().assert_text("erased at once");
    let is_told = || panel.mails(&admin.address).iter().any(|it| it.header.contains("no longer kept"));
    wait_for("the notice of the staff's change", is_told);
    let attempts = || panel.server.commands().iter().filter(|it| it.starts_with("RCPT TO:<ann")).count();
    let before = attempts();
    let page = ann.open(&format!("{list}/{again}")).assert_text("Rejected by your server");
    assert!(page.text().contains("Mailbox is full") && !page.text().contains("5.2.2"), "{page}");
    assert!(page.text().contains("Your results") && !page.text().contains("Return to sender"));
    ann.submit(page.form("Deliver again")).assert_ok();
    wait_for("the second rejection", || {
        attempts() > before && api.get(&format!("{list}/{again}")).status == 200
    });
    let own = panel.key(&admin, &[]);
    let seen_by_staff =
        panel.superuser().browser.open(&format!("{list}/{deleted}")).assert_text("Deliver again");
    assert!(["Return to sender", "Delete without"].iter().all(|it| !seen_by_staff.text().contains(it)));
    for end in [format!("{list}/{returned}/return"), format!("{list}/{deleted}/delete")] {
        api.post(&end, Value::Null).assert_status(403).assert_text("Only the customer");
        own.post(&end, Value::Null).assert_ok();
    }
    wait_for("the return", || bounces(&sender).len() == 2);
    assert_has(&bounces(&sender)[1], &["Canary returned", "Mailbox is full", "Status: 5.2.2"]);
    wait_for("the erasure", || !files_contain(panel.nodes.dir(), b"Canary"));

    panel.server.set_refusal("RCPT TO:<ann", None);
    let admin = admin.browser;
    let form = admin.open(&format!("{}/test-mail", acme.domain_path)).form_with("to");
    let test_mail = admin.submit(form.set("to", ANN)).path;
    wait_for("the offer", || admin.open(&test_mail).text().contains("We still keep 1 message"));
    wait_for("the status", || api.get(&acme.domain_path).json()["status"]["label"] == "Some mail rejected");
    admin.submit(admin.open(&test_mail).form("Deliver again")).assert_ok();
    panel.nodes.wait_drained();
    assert_eq!((count(&panel, ANN, "Again"), bounces(&sender).len()), (1, 2));
    wait_for("its fate", || {
        ann.open(&format!("{list}/{again}")).text().contains("Your mail server has taken it")
    });
}

#[test]
fn p5_the_next_owner_of_a_domain_learns_nothing_of_its_rejected_mail() {
    let panel = Panel::start();
    let (acme, _sender) = with_acme(&panel);
    panel.server.set_refusal("RCPT TO:<ann", Some(FULL));
    send(&panel, ANN, "Results");
    wait_rejected(&panel, &acme, 1);
    let next = panel.unproven_customer("Next", "acme.example", false);
    let assignment = format!("{}/assignment", next.domain_path);
    let moved = panel.api().post(&assignment, json!({ "take_over": true })).assert_ok();
    assert_has(&moved.body, &["1 message that the former owner's server has rejected"]);
    let status = panel.api().get(&next.domain_path).json()["status"].take();
    assert!(status["rejected"] == 0 && !status.to_string().contains("Mailbox is full"), "{status}");
}

#[test]
fn an_unknown_recipient_does_not_hide_why_other_mail_is_rejected() {
    let panel = Panel::start();
    let (acme, sender) = with_acme(&panel);
    let reply = || panel.api().get(&acme.domain_path).json()["status"]["reply"].to_string();
    panel.nodes.set_route("acme.example", &["--wait-if-refused", "false"]);
    panel.server.set_chunks(Chunks::NotOffered);
    panel.server.set_refusal("DATA", Some("554 5.3.0 Content filter failed"));
    send(&panel, ANN, "Results");
    wait_for("the reply", || reply().contains("Content filter failed"));
    panel.server.set_refusal("RCPT", Some("550 5.1.1 User unknown"));
    send(&panel, BOB, "Mistyped");
    wait_for("the bounce", || !bounces(&sender).is_empty());
    wait_for("its count", || panel.api().get(&acme.domain_path).body.contains("last 2 recipients"));
    assert_has(&reply(), &["Content filter failed"]);
}

#[test]
fn a_release_that_the_server_rejects_is_kept_and_its_page_says_so() {
    let panel = Panel::start_with_every_feature(&|_, text| text);
    let (acme, sender) = with_acme(&panel);
    panel.turn_scanner_on(&acme);
    panel.api().patch(&acme.domain_path, json!({ "keep_rejected": false })).assert_ok();
    send(&panel, BOB, "Taken");
    panel.wait_mail(BOB, 0);
    panel.quarantine(ANN, "Released");
    let link = panel.digest(&acme, ANN).link();
    let browser = panel.browser();
    let wait_text = |text: &str| wait_for(text, || browser.open(&link).text().contains(text));

    panel.server.set_refusal("RCPT TO:<ann", Some("451 4.3.0 Try later"));
    browser.submit(browser.open(&link).form("Release")).assert_text("has not reached your mail server");
    wait_text("Try later");
    panel.server.set_refusal("RCPT TO:<ann", Some("554 5.7.1 Looks like spam"));
    wait_text("Looks like spam");
    panel.server.set_refusal("RCPT TO:<ann", None);
    browser
        .submit(browser.open(&link).assert_text("Rejected by your server").form("Deliver again"))
        .assert_ok();
    wait_text("Your mail server has taken it");
    assert_eq!((count(&panel, ANN, "Released"), sender.count()), (1, 0));

    // A domain that has not chosen to keep mail returns the rest, and is offered the setting.
    panel.server.set_refusal("RCPT TO:<ann", Some(FULL));
    send(&panel, ANN, "Returned");
    wait_for("the bounce", || bounces(&sender).len() == 1);
    let admin = panel.administrator(&acme).browser;
    admin.submit(admin.open(&format!("{}/queue", acme.domain_path)).form("Keep rejected mail")).assert_ok();
    assert_eq!(panel.api().get(&acme.domain_path).json()["keep_rejected"], true);
    let form = admin.open(&format!("{}/settings", acme.domain_path)).form("Save");
    admin.submit(form.set("keep_rejected", "false")).assert_text("erased at once");
}

#[test]
fn an_operators_route_keeps_rejected_mail_within_its_bound_and_its_lifetime_and_tells_an_author() {
    let panel = Panel::start_with(&|_, text| {
        text.replacen("[smtp]\n", "[smtp]\nsubmission = true\nrelay_networks = [\"127.0.0.1\"]\n", 1)
            .replacen("[queue]\n", "[queue]\nmessages_max = 12\n", 1)
    });
    panel.nodes.wait_level(REJECTIONS_LEVEL);
    let author = Customer::start();
    panel.nodes.route("far.example", author.address());
    panel.nodes.route("acme.example", panel.server.address());
    panel.server.set_refusal("RCPT TO:<ann", Some(FULL));
    let rejected = || said(&panel, "queue list --state rejected --json").lines().count();
    for number in 1..=3 {
        send(&panel, ANN, &format!("Result {number}"));
        wait_for("a notice", || author.count() == number);
    }
    // A quarter of the queue is for rejected mail. Beyond that a stranger's bounces.
    let mut stranger = Submitter(Client::connect_from(9, 1, &panel.nodes.smtp(1)).unwrap());
    stranger.send_as(STRANGER, ANN).unwrap();
    wait_for("the bounce", || author.count() == 4);
    assert_eq!((rejected(), bounces(&author).len()), (3, 1));
    assert_has(&Mail::parse(&author.taken()[0].octets).body, &["has not arrived", "Mailbox is full"]);
    assert_has(&String::from_utf8_lossy(&author.taken()[0].octets), &["Action: delayed"]);
    let leader = panel.nodes.wait_leader();
    assert_has(
        &panel.nodes.metrics(leader).unwrap(),
        &[
            "holdfast_rejected_recipients 3\n",
            "holdfast_rejected_operator_recipients 3\n",
            "holdfast_rejected_full_total 1\n",
        ],
    );
    assert_has(&said(&panel, "queue list"), &["Mailbox is full"]);
    assert_has(&said(&panel, "status"), &["3 recipients of acme.example", "queue retry --state rejected"]);

    panel.server.set_refusal("RCPT TO:<ann", None);
    said(&panel, "queue retry --state rejected --limit 2");
    wait_for("two messages", || panel.mails(ANN).len() == 2);
    assert_eq!(rejected(), 1);
    said(&panel, "route set acme.example --lifetime 1s");
    wait_for("the end of its lifetime", || bounces(&author).len() == 2);
    panel.nodes.wait_drained();
    assert_eq!((panel.mails(ANN).len(), author.count()), (2, 5));
}

#[test]
fn p1_the_rejected_mail_of_feature_level_29_survives_an_upgrade() {
    if !kept::can_be_opened() {
        return;
    }
    let dns = ZoneServer::start();
    let (nodes, _files) = kept::unpack("feature-29/rejected", dns.address());
    let panel = Panel::start_archived_filter(nodes, dns);
    wait_for("the list", || said(&panel, "quarantine list --class rejected").matches(ANN).count() == 2);
    assert_has(&said(&panel, "route list"), &["keep-rejected true", "read-waiting true"]);
    panel.server.set_down(false);
    said(&panel, "queue retry --state rejected");
    wait_for("both messages", || {
        ["In a checkpoint", "In the log"].map(|it| count(&panel, ANN, it)) == [1, 1]
    });
}
