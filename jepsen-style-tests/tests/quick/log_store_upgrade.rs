//! All that feature level 19 has written opens: a cluster, its log store, and evidence.

use jepsen_style_tests::kept;
use jepsen_style_tests::panel::Panel;
use jepsen_style_tests::peers::odd_issuer::{CONTINUE, OddIssuer};
use jepsen_style_tests::peers::zone_server::ZoneServer;
use jepsen_style_tests::run::log_store::{LogStore, shell};
use jepsen_style_tests::run::nodes::binary;
use serde_json::{Value, json};

use crate::common::authentication::said;
use crate::common::filter::assert_has;
use crate::common::log_store::{deliveries, relay};

#[test]
fn p1_the_directories_of_level_19_open() {
    if !kept::can_be_opened() {
        return;
    }
    let dns = ZoneServer::start();
    let issuer = OddIssuer::start_at(8443);
    let (nodes, files) = kept::unpack("feature-19", dns.address());
    let facts: Value = serde_json::from_str(&shell(files.path(), "cat logs.json")).unwrap();
    let [customer, login] = ["customer", "login"].map(|it| facts[it].as_str().unwrap());
    shell(
        files.path(),
        &format!(
            "for file in evidence/evidence.*; do {} receipt verify $file --ca pki/ca.crt; done",
            binary().display()
        ),
    );
    let edit =
        |text: &str| issuer.admitted_in(&text.replace("[delivery]\nca = \"pki/ca.crt\"", "[delivery]"));
    let panel = Panel::start_archived_with(nodes, dns, edit);
    panel.nodes.wait_healthy();
    let browser = panel.browser();
    browser.open(&issuer.way_back(&browser.open(login).link(CONTINUE), "ann")).assert_text("Acme");
    assert_has(&said(&panel, "directory list"), &["acme.example"]);
    assert_has(&said(&panel, "logs retention acme.example"), &["10 years", "legal hold"]);

    if let Some(mut store) = LogStore::prepare("vault", &[&panel.nodes], "") {
        store.shell(&format!("mv {0}/store {0}/superuser.key .", files.path().display()));
        store.start();
        store.wait_working(&panel.nodes);
        assert_eq!(json!(deliveries(&store.export(&panel.nodes, customer))), facts["ids"]);
        assert_has(&said(&panel, "logs verify"), &[" 0 faults"]);
    }
    panel.server.set_down(false);
    relay(&panel, &["bob@alias.example"]);
}
