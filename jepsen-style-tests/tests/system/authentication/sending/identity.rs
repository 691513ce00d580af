//! A customer sends only as its proven domains, and nothing foreign is signed.

use jepsen_style_tests::panel::Panel;
use jepsen_style_tests::panel::smarthost::{self, Login, OURS, Submitter, letter};
use jepsen_style_tests::run::sender::Client;
use jepsen_style_tests::tools::wait_for;
use serde_json::{Value, json};

use super::{ANN, Dkimpy, Sender, arrived, assert_refused, said};

#[test]
fn no_credential_gets_a_signature_of_a_foreign_domain() {
    let panel =
        Panel::start_smarthost_with(&|_, text| text.replace("[smtp]\n", "[smtp]\nrefusals_per_minute = 0\n"));
    let [acme, bank] = ["acme", "bank"].map(|name| Sender::new(&panel, name));
    panel.dkim_key(&panel.domain(&acme.tenant, "second.example"));
    for claim in ["bank.example", "unproven.example"] {
        panel.api().post(&format!("{}/domains", acme.tenant.path), json!({ "name": claim })).assert_ok();
    }
    let credential = |terms| panel.credential(&acme.tenant, terms);
    let network = credential(json!({ "kind": "network", "networks": ["127.0.0.1"] }));
    assert!(said(&panel, &format!("sending approve {}", network.user)).contains("Approved"));
    let both = &["acme.example", "second.example"][..];
    let cases = [
        (Some(acme.login.clone()), both, false),
        (Some(credential(json!({ "domains": ["acme.example"] }))), &both[..1], false),
        (Some(credential(json!({ "forwarding": true }))), both, true),
        (None, both, false),
        (Some(bank.login), &["bank.example"], false),
    ];
    let domains =
        ["acme.example", "second.example", "bank.example", "unproven.example", "sub.acme.example", OURS];
    let mut accepted = Vec::new();
    for (login, own, forwards) in cases {
        for sender in domains.into_iter().chain([""]) {
            let mut client = login
                .as_ref()
                .map_or_else(|| Submitter::connect(&panel.nodes, 1), |it| it.connect(&panel.nodes, 1));
            for author in domains {
                let from = if sender.is_empty() { String::new() } else { format!("ann@{sender}") };
                let to = format!("r{}@far.example", accepted.len());
                let result = client.send(&from, &to, &letter(&format!("ann@{author}")));
                let [by, signer] = [sender, author].map(|it| it.trim_start_matches("sub."));
                let is_signed = own.contains(&signer);
                if author != OURS && (sender.is_empty() || forwards || is_signed && own.contains(&by)) {
                    assert!(result.is_ok(), "{sender} as {author}: {result:?}");
                    accepted.push(is_signed.then_some(signer));
                } else {
                    assert_refused(result, if login.is_some() { "550 5.7.1" } else { "5" });
                }
            }
        }
    }
    for (n, signer) in accepted.iter().enumerate() {
        let mail = arrived(&panel, &format!("r{n}"));
        assert_eq!(mail.split_once("\td=").and_then(|(_, rest)| rest.split(';').next()), *signer, "{mail}");
    }
    println!("{} of 210 combinations pass, {} signed", accepted.len(), accepted.iter().flatten().count());
    for from in [
        "DKIM-Signature: x\r\nFrom: <ann @bank.example> <ann@acme.example>",
        "From: ann@acme.example\r\nFrom: ann@bank.example",
        "From: ann@acme.example\r\nfrom : ann@bank.example",
        "From: ann@acme.example\r\nTo: x@far.example\nFrom: ann@bank.example",
        "From: ann@acme.example, ann@bank.example",
        "From: <ann@acme.example> <ann@bank.example>",
        "From: \"ann@acme.example\" <ann@bank.example>",
        "From: \"ann@acme.example\"@bank.example",
    ] {
        let result = acme.login.connect(&panel.nodes, 1).send(
            ANN,
            "odd@far.example",
            &format!("{from}\r\n\r\nText\r\n"),
        );
        assert_refused(result, "550 5.7.1");
    }
    panel.nodes.wait_drained();
    assert!(panel.mails("odd").is_empty() && panel.mails(&format!("r{}", accepted.len())).is_empty());
}

#[test]
fn a_credential_works_only_while_and_where_it_is_allowed() {
    let panel = Panel::start_smarthost();
    let Sender { tenant, login, .. } = Sender::new(&panel, "acme");
    let nodes = &panel.nodes;
    let mut clear = Submitter(Client::connect(1, &format!("{}:2587", smarthost::host(nodes, 1))).unwrap());
    assert_eq!(clear.log_in(&login), 530);
    let mut at_mx = Submitter(Client::connect_encrypted(1, &nodes.smtp(1)).unwrap());
    assert!(at_mx.log_in(&login) >= 500);
    let elsewhere = panel.credential(&tenant, json!({ "networks": ["192.0.2.7"] }));
    let stranger = || Submitter::connect(nodes, 1);
    assert_refused(stranger().send_as("eve@far.example", "root@people.example"), "530");

    let network = panel.credential(&tenant, json!({ "kind": "network", "networks": ["127.0.0.0/24"] }));
    assert_refused(stranger().send_as(ANN, "bob@far.example"), "450 4.7.1 Support has not approved");
    assert!(said(&panel, "sending list").contains(&format!("holdfast sending approve {}", network.user)));
    wait_for("the mail to staff", || panel.mails("root").iter().any(|it| it.body.contains(&network.user)));
    let mail = panel.mails("root").into_iter().find(|it| it.body.contains(&network.user)).unwrap();
    panel.superuser().browser.open(&mail.link()).assert_ok().assert_text("Approve addresses");
    assert_eq!(panel.api().get("/customers?state=approval").string("/items/0/id"), tenant.id);
    let path = |it: &Login| format!("{}/credentials/{}", tenant.path, it.user);
    panel.api().post(&format!("{}/approval", path(&network)), Value::Null).assert_ok();
    stranger().send_as(ANN, "bob@far.example").unwrap();
    assert_refused(at_mx.send_as(ANN, "bob@far.example"), "550");

    // A revocation reaches a message whose data has begun.
    let Submitter(mut open) = login.connect(nodes, 1);
    for (line, code) in
        [("MAIL FROM:<ann@acme.example>", 250), ("RCPT TO:<late@far.example>", 250), ("DATA", 354)]
    {
        assert_eq!(open.insist(&format!("{line}\r\n")).unwrap(), code);
    }
    for wrong in [&elsewhere, &Login { password: elsewhere.password.clone(), ..login.clone() }] {
        assert_eq!(stranger().log_in(wrong), 535);
    }
    panel.api().delete(&path(&login)).assert_ok();
    assert!([451, 530].contains(&open.say(&(letter(ANN) + ".\r\n")).unwrap()));

    // The next owner of a domain inherits neither key nor credential.
    panel.api().delete(&tenant.domain_path).assert_ok();
    let heir = panel.customer("Heir", "acme.example");
    assert_refused(stranger().send_as(ANN, "bob@far.example"), "550");
    assert_eq!(panel.api().get(&format!("{}/dkim", heir.domain_path)).json()["items"], json!([]));
    panel
        .api()
        .post(&format!("{}/credentials", heir.path), json!({ "name": "Cloud", "kind": "google" }))
        .assert_text("Ask support");
}

#[test]
fn a_cloud_address_alone_proves_no_tenant() {
    const TENANTS: [&str; 2] =
        ["11111111-1111-1111-1111-111111111111", "22222222-2222-2222-2222-222222222222"];
    let Some(dkimpy) = Dkimpy::find() else { return };
    let panel = Panel::start_smarthost_with(&|_, text| text + "clouds = [\"microsoft\", \"google\"]\n");
    let Some((key, public)) = super::super::new_key(&panel) else { return };
    for (name, tenant) in ["acme.example", "bank.example"].into_iter().zip(TENANTS) {
        let customer = panel.customer(name, name);
        panel.credential(&customer, json!({ "kind": "microsoft", "tenant": tenant }));
        panel.credential(&customer, json!({ "kind": "google" }));
        panel.dns.set(&format!("s._domainkey.{name}"), "TXT", &[&public]);
    }
    let send = |tenant: &str, signer: Option<&str>, written: &str| {
        let date = std::process::Command::new("date").args(["-R", "-d", written]).output().unwrap().stdout;
        let date = String::from_utf8_lossy(date.trim_ascii());
        let message = format!("X-MS-Exchange-CrossTenant-Id: {tenant}\r\nDate: {date}\r\n{}", letter(ANN));
        let signature =
            signer.map(|it| dkimpy.run(["sign", it, &key], message.as_bytes())).unwrap_or_default();
        let message = String::from_utf8(signature).unwrap() + &message;
        Submitter::connect(&panel.nodes, 1).send(ANN, "bob@far.example", &message)
    };
    let [own, other] = TENANTS;
    let acme = Some("acme.example");
    assert_refused(send(own, acme, "now"), "530");
    for cloud in ["_spf.google.com", "spf.protection.outlook.com"] {
        panel.dns.set(cloud, "TXT", &["v=spf1 ip4:127.0.0.1 -all"]);
        send(own, acme, "now").unwrap();
        for (signer, written) in [(None, "now"), (Some("bank.example"), "now"), (acme, "4 days ago")] {
            assert_refused(send(own, signer, written), "550 5.7.1");
        }
    }
    for replayed in [other.into(), format!("{own}\r\nX-MS-Exchange-CrossTenant-Id: {other}")] {
        assert_refused(send(&replayed, acme, "now"), "550 5.7.1");
    }
    panel.nodes.wait_drained();
    assert_eq!(panel.mails("bob").len(), 2);

    let report = |tenant| {
        let message =
            format!("X-MS-Exchange-CrossTenant-Id: {tenant}\r\n{}", letter("postmaster@acme.cloud.example"));
        Submitter::connect(&panel.nodes, 1).send("", "told@far.example", &message)
    };
    assert_refused(report("33333333-3333-3333-3333-333333333333"), "530");
    report(own).unwrap();
    assert!(!arrived(&panel, "told").contains("DKIM-Signature"));
    panel.credential(&panel.customer("Eve", "eve.example"), json!({ "kind": "microsoft", "tenant": own }));
    super::catch_up(&panel);
    assert_refused(report(own), "450 4.7.1 Several accounts");
}

#[test]
fn a_cluster_that_may_await_its_backup_refuses_no_login_for_good() {
    let panel = Panel::start_smarthost_without_routes(&|_, text| text);
    assert_eq!(Submitter::connect(&panel.nodes, 1).0.say("AUTH PLAIN AGEAYg==\r\n").unwrap(), 454);
    let customer = json!({ "name": "Acme", "domain": "acme.example", "administrator": ANN });
    panel.prove(&format!(
        "/customers/{}/domains/acme.example",
        panel.api().post("/customers", customer).string("/id")
    ));
    assert_eq!(
        Submitter::connect(&panel.nodes, 1).log_in(&Login { user: "a".into(), password: "b".into() }),
        535
    );
}
