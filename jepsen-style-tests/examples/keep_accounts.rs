//! Archives the data directories of a cluster with a customer's log, contacts and counts. Run it as `keep.rs`.

use std::time::Duration;

use jepsen_style_tests::kept::{self, archive, tar};
use jepsen_style_tests::panel::filter::STRANGER;
use jepsen_style_tests::panel::{PEOPLE, Panel};
use jepsen_style_tests::peers::zone_server::ZoneServer;
use jepsen_style_tests::run::nodes::holdfast;
use serde_json::json;

fn main() {
    let feature = std::env::args().nth(1).expect("the name of the archive, such as feature-18");
    let dns = ZoneServer::start();
    let mut panel = Panel::start_archived(kept::prepare(dns.address()), dns);
    panel.server.set_down(false);
    panel.nodes.route(PEOPLE, panel.server.address());
    let (acme, api) =
        (panel.relayed_customer("Acme", "acme.example", &["ann", "waiting"]), panel.api().clone());
    let person = panel.administrator(&acme);
    let (codes, browser) = (person.recovery_codes(), &person.browser);
    browser.submit(browser.open("/account").form_with("zone").set("zone", "Asia/Tokyo")).assert_ok();
    let form = browser.open(&format!("{}/keys/new", acme.path)).form_with("access").set("name", "Sync");
    browser.submit(form.set("access", "all").set("owner", "customer")).assert_ok();
    let id = panel.stranger(1).send_as(STRANGER, "ann@acme.example").expect("a 250");
    panel.stranger(1).send_as(STRANGER, "typo@acme.example").expect_err("a 550");
    panel.wait_mail("ann", 0);
    api.patch(&format!("{}/notices", acme.path), json!({ "addresses": ["oncall@people.example"] }))
        .assert_ok();
    api.post(&format!("{}/queue/pause", acme.domain_path), json!({ "hours": 72 })).assert_ok();
    panel.stranger(1).send_as(STRANGER, "waiting@acme.example").expect("a 250");
    // Checkpoints have all before this. The rest is in the log only.
    std::thread::sleep(Duration::from_secs(10));
    api.patch(&acme.path, json!({ "suspended": true })).assert_ok();
    let receipt = api.get(&format!("{}/logs/{id}/receipt", acme.path)).assert_ok().body;
    panel.nodes.kill_all();
    let facts = json!({ "customer": acme.path, "address": person.address, "code": codes[0], "id": id });
    for (file, content) in [
        ("accounts.json", facts.to_string().into()),
        ("receipt.json", receipt.into()),
        ("version.txt", holdfast(&["--version"]).stdout),
    ] {
        std::fs::write(panel.nodes.dir().join(file), content).expect("a scratch file");
    }
    let files = "--exclude=index data node-1.toml pki/ca.crt receipt.json accounts.json version.txt";
    tar("czSf", &archive(&feature), panel.nodes.dir(), &Vec::from_iter(files.split(' ')));
}
