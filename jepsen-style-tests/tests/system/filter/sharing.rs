//! One transaction for several filtered domains, each with its own quarantine.

use jepsen_style_tests::kept;
use jepsen_style_tests::panel::Panel;
use jepsen_style_tests::panel::filter::{STRANGER, letter};
use jepsen_style_tests::peers::odd_scanner::SUSPICIOUS;
use jepsen_style_tests::peers::zone_server::ZoneServer;
use jepsen_style_tests::tools::wait_for;
use serde_json::{Value, json};

use super::{arrived, assert_has};

#[test]
fn like_domains_share_a_transaction_and_no_customer_sees_the_other() {
    let panel = Panel::start_with_every_feature(&|_, text| text);
    let acme = panel.relayed_customer("Acme", "acme.example", &["ann"]);
    let falcon = panel.restricted_customer("Falcon", "falcon.example");
    panel.relay_mailboxes(&falcon, &["zed"]);
    [&acme, &falcon].into_iter().for_each(|it| panel.turn_shared_filter_on(it));
    panel.api().patch(&panel.domain(&acme, "old.example"), json!({ "alias_of": "acme.example" })).assert_ok();
    let send = |to: &str| {
        panel.api().on(1).get("/customers").assert_ok();
        panel.stranger(1).send(STRANGER, to, &letter("all@far.example", "Offer", SUSPICIOUS))
    };
    let all = "ann@acme.example, ann@old.example, zed@falcon.example";
    let mut id = String::new();
    wait_for("one transaction", || send(all).map(|it| id = it).is_ok());
    for (tenant, own, other, word) in [(&acme, &[0, 1][..], 2, "falcon"), (&falcon, &[2], 0, "ann@")] {
        let api = panel.key(&panel.administrator(tenant), &[]);
        let path = format!("{}/quarantine", tenant.path);
        assert_eq!(api.get(&path).json()["items"].as_array().map(Vec::len), Some(own.len()));
        for seen in [
            path.clone(),
            format!("{path}/{id}-{}", own[0]),
            format!("{}/logs/{id}", tenant.path),
            format!("{}/logs/{id}/receipt", tenant.path),
        ] {
            let body = api.get(&seen).assert_ok().body;
            assert!(!body.contains(word), "{seen}: {body}");
        }
        api.post(&format!("{path}/{id}-{other}/recover"), Value::Null).assert_status(404);
        api.post(&format!("{path}/{id}-{}/recover", own[0]), Value::Null).assert_ok();
    }
    for to in ["ann", "zed"] {
        assert_has(&arrived(&panel, to), &["Filter: recovered"]);
    }

    // One judgement would tell each customer whom the other protects.
    for tenant in [&falcon, &acme] {
        panel.set_filter(tenant, json!({ "impersonation": "mark" }));
        assert!(send(all).unwrap_err().starts_with("452 4.5.3"));
    }
    send("ann@acme.example, ann@old.example").unwrap();
    [&acme, &falcon].into_iter().for_each(|it| panel.turn_shared_filter_on(it));
    send(all).unwrap();

    // First the settings differ, and then no quarantine could uphold a block.
    for tenant in [&falcon, &acme] {
        panel.set_filter(tenant, json!({ "quarantine": false }));
        assert!(send(all).unwrap_err().starts_with("452 4.5.3"));
    }
    send("ann@acme.example, ann@old.example").unwrap();
}

/// `examples/keep` has written the archive.
#[test]
fn p1_the_directories_with_two_holders_open() {
    if !kept::can_be_opened() {
        return;
    }
    let dns = ZoneServer::start();
    let panel = Panel::start_archived_filter(kept::unpack("tag-1007", dns.address()).0, dns);
    panel.nodes.wait_healthy();
    panel.server.set_down(false);
    let api = panel.key(&panel.staff("later", &["--superuser", "--us-person"]), &[]);
    for name in ["acme", "bank"] {
        let path = format!(
            "/customers/{}/quarantine",
            api.get(&format!("/customers?q={name}")).string("/items/0/id")
        );
        for _ in 0..2 {
            api.post(&format!("{path}/{}/recover", api.get(&path).string("/items/0/id")), Value::Null)
                .assert_ok();
        }
        assert_eq!(api.get(&path).json()["items"], json!([]));
        panel.wait_mail(&format!("desk-{name}"), 1);
    }
}
