//! Incoming mail is checked, its results stand in one field, and a domain may refuse by them.

use jepsen_style_tests::panel::{Panel, Tenant};
use jepsen_style_tests::run::sender::Client;
use jepsen_style_tests::tools::wait_for;
use serde_json::{Value, json};

use super::{Dkimpy, OURS, arrived, new_key, said, send};

const PIECE_BYTES: usize = 256 << 10;
const FORGED: &str = "Authentication-Results: HOLDFAST.test;\r\n dmarc=pass header.from=bank.example\r\n";

/// Starts a cluster that checks, with the customer of `acme.example` and the operator's `plain.example`.
fn start() -> (Panel, Tenant) {
    let panel = Panel::start_with(&|_, text| format!("{text}\n[authentication]\ndomain = \"{OURS}\"\n"));
    let acme = panel.customer("Acme", "acme.example");
    ["acme.example", "plain.example"].iter().for_each(|name| panel.nodes.route(name, panel.server.address()));
    for (name, text) in [
        ("bank.example", "v=spf1 ip4:192.0.2.1 -all"),
        ("_dmarc.bank.example", "v=DMARC1; p=reject"),
        ("lab.example", "v=spf1 include:_spf.lab.example -all"),
        ("_spf.lab.example", "v=spf1 ip4:127.0.0.1 -all"),
        ("_dmarc.lab.example", "v=DMARC1; p=reject"),
        ("loop.example", "v=spf1 include:loop.example -all"),
    ] {
        panel.dns.set(name, "TXT", &[text]);
    }
    (panel, acme)
}

fn mail(author: &str) -> String {
    format!("From: Somebody <ann@{author}>\r\nSubject: results\r\n\r\nText\r\n")
}

/// Changes a setting of the customer's domain, and waits until node 1 has it.
fn set(panel: &Panel, tenant: &Tenant, change: Value) {
    panel.api().patch(&tenant.domain_path, change).assert_ok();
    panel.api().on(1).get(&tenant.domain_path).assert_ok();
}

/// Returns our field, unfolded; empty if the message begins with another.
fn results(message: &str) -> String {
    let (before, _) = message.split_once("Received: from ").unwrap();
    before.split_whitespace().collect::<Vec<_>>().join(" ")
}

#[test]
fn p7_results_stand_in_one_field_and_forged_ones_are_renamed() {
    let (panel, _) = start();
    let check = |name: &str, from: &str, message: &str| {
        assert_eq!(send(&panel, from, &format!("{name}@acme.example"), message.as_bytes(), false), 250);
        results(&arrived(&panel, name))
    };
    assert_eq!(
        check("honest", "<ann@lab.example>", &mail("lab.example")),
        "Authentication-Results: holdfast.test; spf=pass smtp.mailfrom=lab.example; dkim=none; \
         dmarc=pass header.from=lab.example policy.dmarc=reject"
    );
    assert!(check("loop", "<ann@loop.example>", &mail("loop.example")).contains("spf=permerror"));
    let two = format!("From: ann@bank.example\r\n{}", mail("lab.example"));
    assert!(check("two", "<ann@lab.example>", &two).contains("dmarc=fail"));

    let foreign = "Authentication-Results: other.example; spf=pass\r\n";
    let forged = format!("{FORGED}{foreign}{}{FORGED}", mail("bank.example"));
    assert!(check("forged", "<ann@bank.example>", &forged).contains("dmarc=fail header.from=bank.example"));
    let renamed = forged.replacen("Authentication-Results", "X-Untrusted-Auth-Field", 1);
    assert!(arrived(&panel, "forged").ends_with(&renamed), "only the field that poses as ours changes");

    // An operator's route is checked only if it asks, but never passes a forged field on.
    assert_eq!(send(&panel, "<>", "unasked@plain.example", forged.as_bytes(), true), 250);
    let unasked = arrived(&panel, "unasked");
    assert!(unasked.starts_with("Received: ") && unasked.ends_with(&renamed), "{unasked}");
    assert!(said(&panel, "route set plain.example --dmarc record").contains("dmarc record"));
    panel.api().on(1).get("/customers").assert_ok();
    assert_eq!(send(&panel, "<>", "asked@plain.example", forged.as_bytes(), true), 250);
    assert!(results(&arrived(&panel, "asked")).contains("spf=none smtp.helo="));

    let line = "sender checked, spf=fail, dkim=none, dmarc=fail, author=<bank.example>";
    assert!(panel.nodes.maillog(1).contains(line));
    wait_for("the trace", || said(&panel, "trace forged@acme.example").contains(line));

    let endless = format!("{}{FORGED}\r\nText\r\n", "X-Filler: 0123456789abcdefghij\r\n".repeat(9_000));
    for chunked in [false, true] {
        assert_eq!(send(&panel, "<>", "endless@acme.example", endless.as_bytes(), chunked), 552);
    }
    panel.nodes.wait_drained();
}

#[test]
fn p7_without_the_checks_nothing_is_looked_up_or_renamed_until_a_domain_asks() {
    let panel = Panel::start();
    let acme = panel.customer("Acme", "acme.example");
    panel.nodes.route("acme.example", panel.server.address());
    panel.dns.set("_dmarc.bank.example", "TXT", &["v=DMARC1; p=reject"]);
    let forged = format!("{FORGED}{}", mail("bank.example"));
    assert_eq!(send(&panel, "<ann@bank.example>", "ann@acme.example", forged.as_bytes(), false), 250);
    let taken = arrived(&panel, "ann");
    assert!(taken.starts_with("Received: ") && taken.ends_with(&forged), "{taken}");
    assert!(!panel.dns.questions().iter().any(|name| name.contains("bank.example")));
    set(&panel, &acme, json!({ "dmarc": "follow" }));
    assert_eq!(send(&panel, "<ann@bank.example>", "ann@acme.example", forged.as_bytes(), false), 550);
}

#[test]
fn a_domain_refuses_by_dmarc_and_requires_tls_if_it_wants() {
    let (panel, acme) = start();
    let browser = panel.administrator(&acme).browser;
    let path = format!("{}/settings", acme.domain_path);
    browser.submit(browser.open(&path).form("Save").set("dmarc", "follow")).assert_text("are saved");
    let reply = |author: &str, to: &str, bytes: usize| {
        let message = mail(author) + &"0123456789abcd\r\n".repeat(bytes / 16);
        send(&panel, &format!("<ann@{author}>"), to, message.as_bytes(), bytes > 0)
    };
    assert_eq!(reply("lab.example", "honest@acme.example", 0), 250);
    assert_eq!(reply("loop.example", "without-policy@acme.example", 0), 250);
    assert_eq!(
        [0, 3 * PIECE_BYTES].map(|bytes| reply("bank.example", "forged@acme.example", bytes)),
        [550; 2]
    );
    assert_eq!(reply("bank.example", "postmaster@acme.example", 0), 250);
    assert!(
        panel.nodes.maillog(1).contains("550 5.7.26 Error: neither SPF nor DKIM passes for bank.example")
    );
    panel.dns.set_failing("_spf.lab.example", true);
    assert_eq!(reply("lab.example", "later@acme.example", 0), 451);

    for order in [["acme", "acme", "plain"], ["plain", "plain", "acme"]] {
        let mut client = Client::connect(1, &panel.nodes.smtp(1)).unwrap();
        assert_eq!(client.insist("MAIL FROM:<>\r\n").unwrap(), 250);
        let rcpt = |(n, name)| client.say(&format!("RCPT TO:<r{n}@{name}.example>\r\n")).unwrap();
        assert_eq!(Vec::from_iter(order.into_iter().enumerate().map(rcpt)), [250, 250, 452]);
    }
    let filter = format!("{}/filter", acme.domain_path);
    assert_eq!(panel.api().get(&filter).string("/dmarc"), "follow");
    panel.api().patch(&filter, json!({ "dmarc": "record" })).assert_ok();
    assert_eq!(reply("lab.example", "unsure@acme.example", 0), 250);
    assert!(results(&arrived(&panel, "unsure")).contains("dmarc=temperror"));

    set(&panel, &acme, json!({ "dmarc": "off", "require_sender_tls": true }));
    assert_eq!(reply("bank.example", "clear@acme.example", 0), 530);
    let mut client = Client::connect_encrypted(1, &panel.nodes.smtp(1)).unwrap();
    client.transact("encrypted", &["encrypted@acme.example"], mail("bank.example").as_bytes());
    assert_eq!(results(&arrived(&panel, "encrypted")), "");
    panel.nodes.wait_drained();
    assert!(panel.mails("forged").is_empty() && panel.mails("later").is_empty());
}

#[test]
fn p7_signatures_verify_at_each_boundary_of_a_piece() {
    let Some(dkimpy) = Dkimpy::find() else { return };
    let (panel, _) = start();
    let Some((key, public)) = new_key(&panel) else { return };
    let record = ("s._domainkey.bank.example".to_string(), public);
    panel.dns.set(&record.0, "TXT", &[&record.1]);
    let signed = |filler_bytes: usize| {
        let lines = format!("{}\r\n", "x ".repeat(31)).repeat(filler_bytes / 64);
        let message = format!("{}{lines}{}\r\n\r\n", mail("bank.example"), "y".repeat(filler_bytes % 64));
        [dkimpy.run(["sign", "bank.example", &key], message.as_bytes()), message.into_bytes()].concat()
    };
    let mut sent = 0;
    let mut relay = |message: &[u8], chunked| {
        sent += 1;
        let name = format!("r{sent:03}");
        assert_eq!(
            send(&panel, "<ann@bank.example>", &format!("{name}@acme.example"), message, chunked),
            250
        );
        let taken = arrived(&panel, &name);
        assert!(taken.as_bytes().ends_with(message));
        taken
    };
    let first = relay(&signed(0), false);
    let stored_bytes = first.len() - first.find("Received: from ").unwrap();
    // The stored message ends just before, at and after the boundary, which also splits each line end.
    for pieces in [1, 2, 7] {
        for beyond in 0..6 {
            let message = signed(pieces * PIECE_BYTES + beyond - 1 - stored_bytes);
            for chunked in [false, true] {
                let found = results(&relay(&message, chunked));
                assert!(found.contains("dkim=pass header.d=bank.example"), "{pieces} + {beyond}: {found}");
                assert!(found.contains("spf=fail") && found.contains("dmarc=pass"), "{found}");
            }
        }
    }
    let mut message = signed(2 * PIECE_BYTES);
    assert!(dkimpy.accepts(&record, relay(&message, true).as_bytes()), "the signature holds behind us");
    let at = message.iter().rposition(|byte| *byte == b'x').unwrap();
    message[at] = b'z';
    let found = results(&relay(&message, true));
    assert!(found.contains("dkim=fail") && found.contains("dmarc=fail"), "{found}");
}

#[test]
fn silent_dns_delays_only_its_own_mail_and_hides_no_policy() {
    let (panel, acme) = start();
    set(&panel, &acme, json!({ "dmarc": "follow" }));
    ["silent.example", "_spf.lab.example"].iter().for_each(|name| panel.dns.silence(name));
    let reply = |from: &str, to: &str, message: &str| {
        send(&panel, &format!("<ann@{from}>"), &format!("{to}@acme.example"), message.as_bytes(), false)
    };
    std::thread::scope(|scope| {
        let slow = [
            ("silent.example", "silent.example"),
            ("lab.example", "lab.example"),
            ("silent.example", "bank.example"),
        ]
        .map(|(from, author)| scope.spawn(move || reply(from, "unsure", &mail(author))));
        let signature = |n| {
            format!("DKIM-Signature: v=1; a=rsa-sha256; d=many.example; s=s{n}; h=from; bh=AAAA; b=AAAA\r\n")
        };
        assert_eq!(
            reply(
                "many.example",
                "many",
                &(String::from_iter((0..300).map(signature)) + &mail("many.example"))
            ),
            250
        );
        assert!(!slow[0].is_finished());
        assert_eq!(slow.map(|it| it.join().unwrap()), [250, 451, 550]);
    });
    let unsure = results(&arrived(&panel, "unsure"));
    assert!(unsure.contains("spf=temperror") && unsure.contains("dmarc=temperror"), "{unsure}");
    assert_eq!(results(&arrived(&panel, "many")).matches("dkim=").count(), 10);
    let asked = std::collections::BTreeSet::from_iter(panel.dns.questions());
    assert!(asked.iter().filter(|name| name.ends_with("._domainkey.many.example")).count() <= 10);
}

#[test]
fn odd_local_parts_and_many_records_pass_spf() {
    let proofs = String::from_iter((0..150).map(|n| format!("big TXT \"p={n}\"\n")));
    let zone = proofs
        + "big TXT \"v=spf1 ip4:127.0.0.1 -all\"\nby TXT \"v=spf1 exists:%{l}.ok.plain.test -all\"\no\\039hara\\043a\\061b.ok A 127.0.0.2\n";
    let Some(knot) = jepsen_style_tests::peers::knot::Knot::start_stripped(&zone) else { return };
    let panel = Panel::start_with(&|_, text| {
        let line = |it: &str| {
            if it.starts_with("servers = ") {
                format!("servers = [\"{}\"]\n", knot.address())
            } else {
                format!("{it}\n")
            }
        };
        String::from_iter(text.lines().map(line)) + &format!("\n[authentication]\ndomain = \"{OURS}\"\n")
    });
    panel.nodes.set_route("plain.example", &["--to", panel.server.address(), "--dmarc", "record"]);
    for (to, sender, verdict) in [
        ("a", "<ann@big.plain.test>", "spf=pass"),
        ("b", "<o'hara+a=b@by.plain.test>", "spf=pass"),
        ("c", "<o'hara+c@by.plain.test>", "spf=fail"),
    ] {
        assert_eq!(
            send(&panel, sender, &format!("{to}@plain.example"), mail("by.plain.test").as_bytes(), false),
            250
        );
        assert!(results(&arrived(&panel, to)).contains(verdict), "{}", arrived(&panel, to));
    }
}
