//! Notices, invitations and login links are signed, and the tools say when they are not.

use jepsen_style_tests::panel::{Panel, Request};
use jepsen_style_tests::tools::{files_contain, secret, wait_for};
use serde_json::{Value, json};

use super::{Dkimpy, OURS, arrived, said, send};

pub(crate) fn keys(panel: &Panel, command: &str) -> Vec<Value> {
    let answer: Value = serde_json::from_str(&said(panel, &format!("dkim {command} --json"))).unwrap();
    answer["keys"].as_array().unwrap().clone()
}

/// Publishes a key's record, and waits until it has `state`. Returns the record's name and text.
pub(crate) fn publish(panel: &Panel, key: &Value, state: &str) -> (String, String) {
    let [name, value] = ["name", "value"].map(|field| key[field].as_str().unwrap().to_string());
    panel.dns.set(&name, "TXT", &[&value]);
    wait_for("the key's record to be found", || said(panel, "dkim show").contains(state));
    (name, value)
}

fn wait_unsigned(panel: &Panel, nodes: usize, why: &str) {
    wait_for(&format!("{nodes} nodes to say: {why}"), || {
        let status = said(panel, "status");
        status.matches("own mail leaves unsigned").count() == nodes && (nodes == 0 || status.contains(why))
    });
}

#[test]
fn each_kind_of_our_own_mail_is_signed_once_dns_has_the_key() {
    let Some(dkimpy) = Dkimpy::find() else { return };
    let dir = tempfile::tempdir().unwrap();
    let key_file = |id: u64| dir.path().join(format!("{id}.key"));
    (1..=3).for_each(|id| secret(&key_file(id), &"5a".repeat(32)));
    let mut panel = Panel::start_with(&|id, text| {
        let text = text.replace("sender = \"panel@people.example", &format!("sender = \"panel@{OURS}"));
        let text = text.replace("[delivery]\n", "[delivery]\npublic_addresses = [\"192.0.2.11\"]\n");
        format!("{text}\n[authentication]\ndomain = \"{OURS}\"\nkey_file = {:?}\n", key_file(id))
    });
    wait_unsigned(&panel, 3, "run `holdfast dkim new`");
    let key = keys(&panel, "new").remove(0);
    assert_eq!((keys(&panel, "new").len(), &key["state"]), (1, &json!("pending")), "a repetition adds none");
    panel.customer("Early", "early.example");
    assert!(!arrived(&panel, "admin.early.example").contains("DKIM-Signature"));
    let record = publish(&panel, &key, "active since");
    wait_unsigned(&panel, 0, "");

    let acme = panel.customer("Acme", "acme.example");
    panel.nodes.route("acme.example", panel.server.address());
    let list = Request::new("PUT", &format!("{}/mailboxes", acme.domain_path));
    panel
        .api()
        .send(panel.api().with_version(list.body("text/csv", b"ann@acme.example\ngone@acme.example")))
        .assert_ok();
    panel.api().patch(&acme.domain_path, json!({ "mailbox_login": true })).assert_ok();
    panel.mailbox_user("ann@acme.example");
    panel.nodes.route_bouncing("refusing.example", panel.server.address());
    panel.server.set_refusal("RCPT TO:<nobody@", Some("550 5.1.1 unknown"));
    let returned = b"Subject: back\r\n\r\nThe sender's own text\r\n";
    assert_eq!(
        send(&panel, "<sender@people.example> RET=FULL", "nobody@refusing.example", returned, false),
        250
    );
    for to in ["admin.acme.example", "ann", "sender"] {
        let mail = arrived(&panel, to);
        assert!(dkimpy.accepts(&record, mail.as_bytes()) && mail.contains(&format!("d={OURS};")), "{mail}");
        assert!(!dkimpy.accepts(&record, mail.replace("Subject: ", "Subject: x").as_bytes()));
    }
    assert!(arrived(&panel, "ann").starts_with("Received: "), "its id is found in a damaged log");
    assert!(arrived(&panel, "sender").contains("own text"), "a routed sender gets the body back");

    let doctor = || said(&panel, "doctor");
    let before = doctor();
    assert!(before.contains("has the DKIM key that signs"), "{before}");
    assert!(before.contains(&format!("_dmarc.{OURS} has no record")), "{before}");
    assert!(before.contains(&format!("node-1.{OURS} has no SPF record")), "{before}");
    panel.dns.set(&format!("_dmarc.{OURS}"), "TXT", &["v=DMARC1; p=reject"]);
    panel.dns.set(&format!("node-1.{OURS}"), "TXT", &["v=spf1 ip4:192.0.2.11 -all"]);
    panel.dns.set(&record.0, "TXT", &[]);
    let after = doctor();
    assert!(after.contains("passes DMARC") && after.contains("lacks the DKIM key that signs"), "{after}");

    assert!(after.contains("passes for 192.0.2.11"), "{after}");

    secret(&key_file(2), &"77".repeat(32));
    panel.nodes.kill(2);
    panel.nodes.start(2);
    wait_unsigned(&panel, 1, "key_file lacks the key");

    // A successor waits for its hour, unless the active key is revoked.
    let successor = publish(&panel, &keys(&panel, "new")[1], "it signs from");
    let revoked = keys(&panel, &format!("revoke {}", key["selector"].as_str().unwrap()));
    assert_eq!(revoked[0]["state"], "revoked");
    wait_for("the successor", || keys(&panel, "show")[1]["state"] == "active");
    panel.customer("Late", "late.example");
    assert!(dkimpy.accepts(&successor, arrived(&panel, "admin.late.example").as_bytes()));
    assert!(said(&panel, "audit").contains("dkim revoke hf"));
    // These letters begin every unencrypted RSA key of PKCS #8 in base64.
    assert!(!files_contain(&panel.nodes.data(1), b"IBADANBgkqhkiG9w0BAQEFAASC"));
}

#[test]
fn an_invitation_that_bounces_shows_as_undeliverable() {
    let panel = Panel::start();
    let acme = panel.customer("Acme", "acme.example");
    let [good, bad] = ["ann", "bounce"].map(|name| {
        let id = panel.invite(&acme.path, name, "customer_admin", &[]).string("/person/id");
        format!("{}/people/{id}", acme.path)
    });
    wait_for("the bounce", || panel.api().get(&bad).json()["undeliverable"] == true);
    panel.wait_mail("ann", 0);
    assert_eq!(panel.api().get(&good).json()["undeliverable"], false);
    let people = panel.administrator(&acme).browser.open(&format!("{}/people", acme.path));
    assert_eq!(people.text().to_lowercase().matches("undeliverable").count(), 1, "{people}");
}
