//! Mail to and from a TLS partner is encrypted, or waits.

use jepsen_style_tests::kept;
use jepsen_style_tests::panel::Panel;
use jepsen_style_tests::panel::smarthost::Submitter;
use jepsen_style_tests::peers::postfix::Postfix;
use jepsen_style_tests::peers::tls_server::Certificate;
use jepsen_style_tests::peers::zone_server::ZoneServer;
use jepsen_style_tests::run::sender::Client;
use jepsen_style_tests::tools::{free_port, wait_for};
use serde_json::json;

use crate::authentication::said;
use crate::filter::assert_has;

const ANN: &str = "ann@acme.example";
const LAB: &str = "results@mx.lab.example";

#[test]
fn a_partners_mail_is_encrypted_in_both_directions_or_waits() {
    let certificate = Certificate::new(&["relay.example"]);
    let [cert, key] = certificate.files().map(|it| it.display().to_string());
    let port = free_port();
    let Some(postfix) = Postfix::start_as_customer(port, &cert, &key) else { return };
    let panel = Panel::start_with_every_feature(&|_, text| certificate.trusted_in(&text));
    let acme = panel.relayed_customer("Acme", "acme.example", &["ann"]);
    panel.dkim_key(&acme.domain_path);
    let admin = panel.administrator(&acme);
    let own = panel.key(&admin, &[]);
    own.on(1).get(&acme.path).assert_ok();
    panel.stranger(1).send_as(LAB, ANN).unwrap();
    let bounce = "From: MAILER-DAEMON@hoster.example\r\nSubject: Returned mail\r\n\r\nResults\r\n";
    panel.stranger(1).send("", ANN, bounce).unwrap();
    let log = format!("{}/logs", acme.path);
    wait_for("the log", || own.get(&log).body.contains(LAB));

    // The page says beforehand whose mail would wait.
    let browser = &admin.browser;
    let page = browser.open(&format!("{}/tls-partners", acme.domain_path));
    browser.submit(page.form("Review").set("tls_partners", "lab")).assert_text("is no domain");
    let review = browser.submit(page.form("Review").set("tls_partners", "@Lab.Example\r\n"));
    assert_has(
        &review.text(),
        &["1 came unencrypted", LAB, "We got no encrypted connection", "every bounce"],
    );
    assert_eq!(own.get(&acme.domain_path).json()["tls_partners"], json!([]));
    browser.submit(review.form("Require TLS")).assert_text("The partners are saved");
    assert_eq!(own.on(1).get(&acme.domain_path).json()["tls_partners"], json!(["lab.example"]));

    for to in [ANN, "postmaster@acme.example"] {
        assert_has(&panel.stranger(1).send_as(LAB, to).unwrap_err(), &["451 4.7.10"]);
        assert_has(&panel.stranger(1).send("", to, bounce).unwrap_err(), &["451 4.7.10", "Bounces"]);
    }
    panel.stranger(1).send_as("a@biolab.example", ANN).unwrap();
    let mut encrypted = Submitter(Client::connect_encrypted(1, &panel.nodes.smtp(1)).unwrap());
    encrypted.send("", ANN, bounce).unwrap();
    let incoming = encrypted.send_as(LAB, ANN).unwrap();

    // The bounce of a partner's forwarded mail comes and goes only encrypted. This server has no TLS.
    let mut forwarder = panel.credential(&acme, json!({ "forwarding": true })).connect(&panel.nodes, 1);
    forwarder.send_as(LAB, "max@far.example").unwrap();
    panel.wait_mail("max@far.example", 0);
    let commands = panel.server.commands();
    let srs = commands.iter().flat_map(|it| it.split(['<', '>'])).find(|it| it.starts_with("SRS0=")).unwrap();
    assert_has(&panel.stranger(1).send("", srs, bounce).unwrap_err(), &["451 4.7.10"]);
    let returned = encrypted.send("", srs, bounce).unwrap();
    let is_waiting = || said(&panel, &format!("queue show {returned}")).contains("TLS is required, but");
    wait_for("the bounce's attempt", is_waiting);
    said(&panel, &format!("queue remove {returned} --yes"));
    // So do our own bounces, for mail from a partner and for mail to one.
    said(&panel, "route pause late.example --because test");
    for (from, to) in [(LAB, "max@late.example"), ("pia@plain.example", "kim@lab.example")] {
        let forwarded = forwarder.send_as(from, to).unwrap();
        said(&panel, &format!("queue expire {forwarded} --yes"));
        wait_for("our bounce's attempt", || {
            assert!(panel.mails(from).is_empty(), "{from} got a bounce in plaintext");
            let listed = said(&panel, "queue list --json");
            listed.lines().any(|it| it.contains(from) && it.contains("TLS is required, but"))
        });
        said(&panel, &format!("queue remove --to-domain {} --yes", from.split_once('@').unwrap().1));
    }

    let mut client = panel.credential(&acme, json!({})).connect(&panel.nodes, 1);
    let outgoing = client.send_as(ANN, "kim@lab.example, lee@far.example").unwrap();
    panel.wait_mail("lee@far.example", 0);
    let waits_because = |reason: &str| {
        wait_for(reason, || said(&panel, &format!("queue show {outgoing}")).contains(reason));
    };
    waits_because("TLS is required, but");
    // The certificate does not have this name.
    panel.dns.set("other.example", "A", &["127.0.0.1"]);
    panel.nodes.route("*", &format!("other.example:{port}"));
    waits_because("certificate");
    // A bounce to the partner waits likewise, whatever the returned message asked for.
    said(&panel, "route pause acme.example --because test");
    let plain = encrypted.send_as(LAB, ANN).unwrap();
    let envelope = [&format!("MAIL FROM:<{LAB}> REQUIRETLS"), &format!("RCPT TO:<{ANN}>"), "DATA"];
    for step in envelope.into_iter().chain(["Subject: Results\r\n\r\nNormal\r\n."]) {
        assert!(encrypted.0.say(&format!("{step}\r\n")).unwrap() < 400, "{step}");
    }
    let with_requiretls = encrypted.0.text().rsplit(' ').next().unwrap().to_string();
    said(&panel, &format!("queue expire {plain} {with_requiretls} --yes"));
    wait_for("the bounces' attempts", || {
        let listed = said(&panel, "queue list --json");
        listed.lines().filter(|it| it.contains("mx.lab.example") && it.contains("certificate")).count() == 2
    });
    said(&panel, "route resume acme.example");
    assert!(panel.mails("kim@lab.example").is_empty() && !postfix.maillog().contains("status=sent"));
    panel.nodes.route("*", &format!("relay.example:{port}"));
    wait_for("the delivery", || postfix.maillog().contains("to=<kim@lab.example>"));

    for id in [incoming, outgoing] {
        browser.open(&format!("{log}/{id}")).assert_text("because lab.example is a TLS partner");
        assert_has(&panel.logs(), &[&format!("{id}: TLS partner=lab.example")]);
    }
    let preview = json!({ "tls_partners": ["lab.example"] });
    let preview = own.post(&format!("{}/tls-partners/preview", acme.domain_path), preview).json();
    assert!(preview["items"][0]["why_waiting"].is_null(), "{preview}");
    assert_has(&own.get(&format!("{}/evidence", acme.path)).body, &["TLS partners", "lab.example"]);

    // A removal is never silent.
    let page = browser.open(&format!("{}/tls-partners", acme.domain_path));
    browser.submit(page.form("Review").set("tls_partners", "")).assert_text("may then travel unencrypted");
    let removed = panel.api().patch(&acme.domain_path, json!({ "tls_partners": [] })).assert_ok();
    assert_has(&removed.string("/warnings/0"), &["lab.example", "unencrypted"]);
    let is_told =
        || panel.mails(&admin.address).iter().any(|it| it.body.contains("has removed TLS partners"));
    wait_for("the notice", is_told);
}

/// `examples/keep` has written the archive.
#[test]
fn p1_a_directory_with_tls_partners_opens() {
    if !kept::can_be_opened() {
        return;
    }
    let dns = ZoneServer::start();
    let (mut nodes, _files) = kept::unpack("tag-35", dns.address());
    (1..=3).for_each(|id| nodes.start(id));
    nodes.wait_accepting();
    let mut client = Submitter(Client::connect(1, &nodes.smtp(1)).unwrap());
    for to in ["ann@checkpoint.example", "ann@log.example"] {
        assert_has(&client.send_as(LAB, to).unwrap_err(), &["451 4.7.10"]);
    }
}
