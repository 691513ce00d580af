//! Forwarded mail, its bounces, and headers that the next server would repair.

use jepsen_style_tests::panel::Panel;
use jepsen_style_tests::panel::smarthost::letter;
use jepsen_style_tests::peers::postfix::Postfix;
use jepsen_style_tests::tools::{free_port, wait_for};
use serde_json::json;

use super::{ANN, Dkimpy, Sender, arrived, assert_refused, catch_up};

#[test]
fn forwarding_vouches_for_no_stranger_and_opens_no_relay() {
    let panel = Panel::start_smarthost();
    let Sender { tenant, login, .. } = Sender::new(&panel, "acme");
    let bank = panel.relayed_customer("Bank", "bank.example", &["teller"]);
    panel.administrator(&tenant);
    assert_refused(login.connect(&panel.nodes, 1).send_as("kim@lab.example", "out@far.example"), "550");
    panel.relay_mailboxes(&tenant, &["in"]);
    panel.limit(&tenant, json!({ "sender_per_hour": 2 }));
    panel.api().patch(&tenant.domain_path, json!({ "dmarc": "off" })).assert_ok();
    panel.api().patch(&bank.domain_path, json!({ "require_sender_tls": true })).assert_ok();
    let mut server = panel.credential(&tenant, json!({ "forwarding": true })).connect(&panel.nodes, 1);
    catch_up(&panel);

    panel
        .stranger(1)
        .send(
            ANN,
            "in@acme.example",
            &format!("Authentication-Results: holdfast.test; dmarc=pass\r\n{}", letter(ANN)),
        )
        .unwrap();
    let forged = arrived(&panel, "in");
    let with_hop = |hop| format!("Received: {hop}\r\n{}", letter(ANN));
    let failed_spf = "Authentication-Results: holdfast.test; spf=fail smtp.mailfrom=acme.example\r\n";
    let cases = [
        (ANN, forged.clone(), false),
        ("", forged, false),
        (ANN, letter(ANN), true),
        ("kim@lab.example", with_hop("from lab.example by box with ESMTP"), false),
        ("www-data@web.localdomain", with_hop("by web (Postfix, from userid 33)"), true),
        ("teller@bank.example", letter("teller@bank.example"), false),
        ("bo@acme.example", format!("{failed_spf}{}", letter("eve@far.example")), false),
        ("ups@[192.0.2.7]", letter("ups@lab.example"), false),
    ];
    for (n, (sender, message, is_signed)) in cases.iter().enumerate() {
        server.send(sender, &format!("r{n}@far.example"), message).unwrap();
        assert_eq!(arrived(&panel, &format!("r{n}")).contains("DKIM-Signature"), *is_signed, "{message}");
    }
    let report = &letter("mailer-daemon@box.example");
    (0..3).for_each(|_| drop(server.send("", "told@far.example", report).unwrap()));

    let commands = panel.server.commands();
    let [kim, teller, _forged] = ["=kim@", "=teller@", "=acme.example=bo@"].map(|part| {
        commands.iter().flat_map(|it| it.split(['<', '>'])).find(|it| it.contains(part)).unwrap()
    });
    let mut stranger = panel.stranger(1);
    assert_refused(stranger.send("eve@far.example", kim, report), "550");
    // The refusal of the probed address at DATA must not take a real recipient with it, or the other way round.
    for (recipients, expected) in
        [([kim, "in@acme.example"], [250, 452]), (["in@acme.example", kim], [250, 550])]
    {
        assert_eq!(stranger.0.say("MAIL FROM:<eve@far.example>\r\n").unwrap(), 250);
        assert_eq!(recipients.map(|to| stranger.0.say(&format!("RCPT TO:<{to}>\r\n")).unwrap()), expected);
        assert_eq!(stranger.0.say("RSET\r\n").unwrap(), 250);
    }
    assert_refused(stranger.send("", &kim.replace("=kim", "=tim"), report), "550");
    assert_refused(stranger.send("", teller, report), "530");
    assert_eq!((0..99).take_while(|_| stranger.send("", kim, report).is_ok()).count(), 50);
    assert_refused(stranger.send("", kim, report), "450");
    panel.wait_mail("kim", 49);
    assert_refused(server.send_as("cy@acme.example", "root@nas"), "550 5.1.3");
    let looped = "Received: by box\r\n".repeat(200) + &letter(ANN);
    assert_refused(server.send("cy@acme.example", "out@far.example", &looped), "554 5.4.6");
    for cause in ["allows forwarded mail", "550 5.1.3", "554 5.4.6"] {
        wait_for(&format!("the mail about {cause}"), || {
            let mails = panel.mails(&tenant.administrator);
            mails.iter().any(|it| it.header.contains("We refused") && it.body.contains(cause))
        });
    }
}

#[test]
fn a_postfix_that_verifies_senders_takes_forwarded_mail() {
    let panel = Panel::start_smarthost();
    let bracketed = |address: &str| format!("[{}", address.replace(':', "]:"));
    let settings = format!(
        "relayhost = {}\naddress_verify_relayhost = {}\nsmtpd_sender_restrictions = reject_unverified_sender\n\
         address_verify_poll_delay = 1s\n",
        bracketed(panel.server.address()),
        bracketed(&panel.nodes.smtp(1))
    );
    let Some(postfix) = Postfix::start_with(free_port(), &settings) else { return };
    let Sender { tenant, .. } = Sender::new(&panel, "acme");
    let login = panel.credential(&tenant, json!({ "forwarding": true }));
    panel.nodes.route("*", &postfix.address());
    catch_up(&panel);
    login.connect(&panel.nodes, 1).send_as("kim@lab.example", "out@far.example").unwrap();
    assert!(arrived(&panel, "out").contains("(Postfix)"));
    assert!(postfix.maillog().contains("status=deliverable"), "{}", postfix.maillog());
}

#[test]
fn bcc_is_removed_and_only_a_customers_own_author_hears_of_a_delay() {
    let Some(dkimpy) = Dkimpy::find() else { return };
    let panel =
        Panel::start_smarthost_with(&|_, text| text.replace("[queue]\n", "[queue]\ndelay_notice = \"1s\"\n"));
    let Sender { tenant, record, .. } = Sender::new(&panel, "acme");
    panel.relay_mailboxes(&tenant, &["ann"]);
    let login = panel.credential(&tenant, json!({ "forwarding": true }));
    catch_up(&panel);
    let mut client = login.connect(&panel.nodes, 1);
    client.send(ANN, "out@far.example", &format!("Bcc: pat@private.example\r\n{}", letter(ANN))).unwrap();
    let mail = arrived(&panel, "out");
    assert!(!mail.contains("pat@") && dkimpy.accepts(&record, mail.as_bytes()), "{mail}");

    panel.server.set_refusal("RCPT TO:<slow", Some("451 4.3.0 Later"));
    client.send_as("kim@lab.example", "slow@far.example").unwrap();
    client.send_as(ANN, "slow@far.example").unwrap();
    assert!(arrived(&panel, "ann").contains("Action: delayed"));
    let logs = String::from_iter((1..=3).map(|id| panel.nodes.maillog(id)));
    assert_eq!(logs.matches("sender delay notification").count(), 1, "{logs}");
}

#[test]
fn p7_signatures_of_sloppy_mail_outlast_postfix() {
    let Some(dkimpy) = Dkimpy::find() else { return };
    let panel = Panel::start_smarthost();
    let Some(postfix) = Postfix::start(free_port(), panel.server.address()) else { return };
    let Sender { login, record, .. } = Sender::new(&panel, "acme");
    panel.nodes.route("*", &postfix.address());
    catch_up(&panel);
    let messages = [
        format!("References: {}\r\n{}", "<thread@far.example>".repeat(200), letter(ANN)),
        format!("References:{}{}", " <thread@far.example>\r\n".repeat(5000), letter(ANN)),
        format!("From: {ANN}\r\nSubject: {}\r\n\r\nText\r\n", "x".repeat(3000)),
        format!("From: {ANN}\r\nBattery is low\r\nSince: noon\r\n"),
        format!("From: Ann @ Mt. Hope :) <{ANN}>\r\n\r\nText\r\n"),
        "From: Scanner\r\n\r\nText\r\n".into(),
        "Door 4 is open\r\n".into(),
    ];
    let mut client = login.connect(&panel.nodes, 1);
    for (n, message) in messages.iter().enumerate() {
        client.0.chunk = (n % 2 == 1).then_some(9);
        client.send(ANN, &format!("r{n}@far.example"), message).unwrap();
        let mail = arrived(&panel, &format!("r{n}"));
        assert!(mail.contains("(Postfix)") && dkimpy.accepts(&record, mail.as_bytes()), "{mail:.3000}");
    }
}
