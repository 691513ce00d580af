//! What becomes of each kind of mail, and what the scanners get to see.

use jepsen_style_tests::panel::filter::{STRANGER, letter, letter_of};
use jepsen_style_tests::panel::smarthost::Submitter;
use jepsen_style_tests::peers::exim::Exim;
use jepsen_style_tests::peers::odd_scanner::{GTUBE, SUSPICIOUS};
use jepsen_style_tests::peers::postfix::Postfix;
use jepsen_style_tests::peers::scanners::{Clamd, VIRUS_NAME};
use jepsen_style_tests::run::sender::Client;
use jepsen_style_tests::tools::{free_port, wait_for};
use serde_json::json;

use crate::common::authentication::{arrived, said};
use crate::common::filter::{ANN, BOB, BOTH, Site, assert_has, long_text, virus, with_file};

const REFUSED: &str = "550 5.7.1 Refused by the content filter: ";

#[test]
fn p7_each_kind_of_mail_meets_its_fate_unchanged() {
    let Some(site) = Site::start() else { return };
    let [clean, suspicious, spam] =
        ["They are ready.", SUSPICIOUS, GTUBE].map(|text| letter(ANN, "Results", text));
    site.expect(
        &format!("x-holdfast-filter: allowed\r\nX-Holdfast-Filter: allowed\r\n{clean}"),
        "clean; score=",
    );
    site.expect(&letter(ANN, "Results", &long_text()), "clean");
    site.expect(&suspicious, "quarantined as spam");
    site.expect(&spam, &format!("{REFUSED}spam; id="));
    site.expect(&with_file("Open it.", "invoice.exe", b"No program"), "quarantined as banned");
    site.expect(&with_file(&long_text(), "scan.dat", &Clamd::virus()), "quarantined as virus");
    let pgp = "-----BEGIN PGP MESSAGE-----\r\n\r\nhQEMA0\r\n-----END PGP MESSAGE-----";
    let parts = format!(
        "--p\r\nContent-Type: application/pgp-encrypted\r\n\r\nVersion: 1\r\n--p\r\nContent-Type: application/octet-stream\r\n\r\n{pgp}\r\n--p--"
    );
    for (kind, body) in [
        (
            "application/pkcs7-mime; smime-type=enveloped-data; name=smime.p7m\r\nContent-Transfer-Encoding: base64",
            "MIAGCSqGSIb3DQEHA6CA",
        ),
        ("multipart/encrypted; protocol=\"application/pgp-encrypted\"; boundary=p", &parts),
        ("text/plain", pgp),
    ] {
        site.expect(&letter_of(ANN, "Results", kind, body), "UNCHECKED; reason=encrypted");
    }
    site.expect(&letter(ANN, "Results", &format!("{pgp}\r\n{SUSPICIOUS}")), "quarantined as spam");
    site.set(json!({ "unchecked_header": false, "dmarc": "quarantine" }));
    site.expect(&letter(ANN, "Results", pgp), "unmarked");
    site.panel.dns.set("_dmarc.bank.example", "TXT", &["v=DMARC1; p=reject"]);
    site.expect(&clean.replace(STRANGER, "desk@bank.example"), "quarantined as spoofed");
    site.set(json!({ "quarantine": false }));
    site.expect(&suspicious, "spam; score=");
    site.expect(&virus(), &format!("{REFUSED}virus {VIRUS_NAME}"));
    assert_has(
        &site.panel.nodes.maillog(1),
        &[": judged, class=spam, score=", "rules=HOLDFAST_QUARANTINE_TEST", "action=quarantine, took="],
    );

    site.panel.dkim_key(&site.acme.domain_path);
    let mut own = site.panel.credential(&site.acme, json!({})).connect(&site.panel.nodes, 1);
    let mut send = |message: &str| own.send(BOB, "out@far.example", &message.replace(STRANGER, BOB));
    assert!([&spam, &virus()].iter().all(|it| send(it).unwrap_err().starts_with(REFUSED)));
    send(&suspicious).unwrap();
    assert!(!arrived(&site.panel, "out").contains("X-Holdfast-Filter"));
    let mut server = site.panel.credential(&site.acme, json!({})).connect(&site.panel.nodes, 1);
    assert_eq!([&spam, &virus()].map(|bounce| server.send("", STRANGER, bounce).is_ok()), [true, false]);
    site.set(json!({ "on": false, "dmarc": "record" }));
    send(&virus()).unwrap();
    site.expect(&virus(), "unmarked");
}

#[test]
fn one_scan_gives_each_recipient_its_own_judgement() {
    let Some(site) = Site::start() else { return };
    let api = site.panel.api();
    let at = &site.acme.domain_path;
    let list = |list: &str, sender: &str, action: &str| {
        api.post(&format!("{at}{list}/senders"), json!({ "sender": sender, "action": action })).assert_ok()
    };
    api.put(&format!("{at}/mailboxes/bob/filter"), json!({ "quarantine_at": 14 })).assert_ok();
    let id = site.send_at(2, BOTH, &letter(BOTH, "For both", SUSPICIOUS)).unwrap();
    assert_has(&arrived(&site.panel, "bob"), &["X-Holdfast-Filter: clean"]);
    site.panel.nodes.wait_drained();
    said(&site.panel, "queue remove --all --yes");
    assert!(site.panel.mails(ANN).is_empty());
    site.act(&format!("{id}-0"), "recover").assert_ok();
    assert_has(&arrived(&site.panel, "ann"), &["X-Holdfast-Filter: recovered", SUSPICIOUS]);
    assert!(site.taps.iter().all(|tap| tap.heard().matches("For both").count() == 1));

    // Anybody can write an allowed address into From.
    site.panel.dns.set("proven.example", "TXT", &["v=spf1 ip4:127.0.0.1 -all"]);
    list("", "proven.example", "allow");
    let allowed = letter(ANN, "Results", SUSPICIOUS).replace(STRANGER, "lab@proven.example");
    site.expect(&allowed, "quarantined as spam");
    site.panel.stranger(1).send("lab@proven.example", ANN, &allowed).unwrap();
    assert_has(&site.panel.wait_mail(ANN, 1).header, &["X-Holdfast-Filter: allowed"]);
    list("/mailboxes/ann", "Lab@Proven.example", "block");
    assert!(
        site.panel.stranger(1).send("lab@proven.example", ANN, "\r\n").unwrap_err().starts_with("550 5.7.1")
    );
    site.expect(&allowed, REFUSED);
    let id = site.send_at(1, BOTH, &allowed).unwrap();
    assert_eq!(site.quarantine(&format!("/{id}-0")).json()["class"], "blocked");
    site.panel.wait_mail(BOB, 1);
}

#[test]
fn no_scanner_gets_a_byte_of_a_pass_through_from_postfix_or_exim() {
    let Some(site) = Site::unfiltered("") else { return };
    let Site { panel, taps, .. } = &site;
    assert_eq!(site.fate_at(2, &virus()), "unmarked");
    assert!(taps.iter().all(|tap| tap.heard().is_empty()));
    for (domain, options) in [
        ("via.example", "--filter true"),
        ("itar.via.example", "--filter true --greylist"),
        ("itar.via.example", "--filter false"),
    ] {
        panel.nodes.set_route(
            domain,
            &Vec::from_iter(["--to", panel.server.address()].into_iter().chain(options.split(' '))),
        );
    }
    assert!(!said(panel, "route list").contains("greylist"));
    for to in ["a@via.example, b@itar.via.example", "b@itar.via.example, a@via.example"] {
        assert!(site.send_at(2, to, "\r\n").unwrap_err().starts_with("452 4.5.3"));
    }
    let relay = panel.nodes.smtp(2);
    let settings = format!("relayhost = [{}\n", relay.replace(':', "]:"));
    let Some((postfix, exim)) =
        Postfix::start_with(free_port(), &settings).zip(Exim::start(free_port(), &relay))
    else {
        return;
    };
    for (name, address) in [("postfix", postfix.address()), ("exim", exim.address())] {
        let to = format!("{name}@via.example, secret-{name}@itar.via.example");
        let text = format!("Sent by {name}.");
        Submitter(Client::connect(0, &address).unwrap())
            .send(STRANGER, &to, &letter("all@via.example", "Plans", &text))
            .unwrap();
        assert!(arrived(panel, name).contains("X-Holdfast-Filter: clean"));
        wait_for("the second transaction", || {
            exim.run_queue();
            !panel.mails(&format!("secret-{name}")).is_empty()
        });
        assert!(!arrived(panel, &format!("secret-{name}")).contains("X-Holdfast-Filter"));
        assert!(
            taps.iter()
                .all(|tap| tap.heard().matches(&text).count() == 1 && !tap.heard().contains("secret-"))
        );
    }
}

#[test]
fn p8_a_flood_fills_neither_the_relay_nor_the_quarantine_of_others() {
    let Some(site) = Site::unfiltered("[quarantine]\nmax_bytes = \"1MiB\"\n") else { return };
    let panel = &site.panel;
    let flood = letter(ANN, "Flood", SUSPICIOUS);
    panel.turn_filter_on(&site.acme);
    assert_eq!((0..99).take_while(|_| site.send_at(1, ANN, &flood).is_ok()).count(), 32, "half of the room");
    site.expect(&flood, &format!("{REFUSED}spam, and the quarantine is full"));
    site.expect(&letter(ANN, "Results", "They are ready."), "clean");
    panel.furnish_filter(&panel.customer("Other", "other.example"));
    panel.nodes.wait_drained();
    assert_has(&said(panel, "quarantine discard --domain acme.example --yes"), &["32 recipients deleted"]);
    wait_for("room", || site.send_at(1, ANN, &flood).is_ok());
    assert_eq!(said(panel, "quarantine list --json").lines().count(), 2);
}
