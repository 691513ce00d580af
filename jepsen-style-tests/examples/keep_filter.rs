//! Archives the data directories of a cluster with quarantined mail. Run it as `keep.rs`.

use std::time::Duration;

use jepsen_style_tests::kept::{self, archive, tar};
use jepsen_style_tests::panel::filter::{FEATURE_LEVEL, STRANGER, letter};
use jepsen_style_tests::panel::{PEOPLE, Panel};
use jepsen_style_tests::peers::odd_scanner::SUSPICIOUS;
use jepsen_style_tests::peers::zone_server::ZoneServer;
use jepsen_style_tests::run::nodes::holdfast;
use serde_json::{Value, json};

fn main() {
    let feature = std::env::args().nth(1).expect("the name of the archive, such as feature-17");
    let dns = ZoneServer::start();
    let mut panel = Panel::start_archived_filter(kept::prepare(dns.address()), dns);
    panel.nodes.wait_level(FEATURE_LEVEL);
    panel.server.set_down(false);
    panel.nodes.route(PEOPLE, panel.server.address());
    let (acme, api) = (panel.customer("Acme", "acme.example"), panel.api().clone());
    let (at, [_, (_, token)]) = (&acme.domain_path, panel.furnish_filter(&acme));
    panel.relay_mailboxes(&acme, &["tolerant", "recovered", "deleted", "large", "logged"]);
    panel.set_filter(
        &acme,
        json!({ "quarantine_days": 30, "refuse_at": 20.5, "if_away": "pass", "viruses": "refuse" }),
    );
    api.put(&format!("{at}/mailboxes/tolerant/filter"), json!({ "quarantine_at": 12 })).assert_ok();
    api.post(&format!("{at}/senders"), json!({ "sender": "pest.example", "action": "block" })).assert_ok();
    panel.server.set_down(true);
    let to = "tolerant@acme.example, recovered@acme.example, deleted@acme.example, large@acme.example";
    let message = letter(to, "Large", &("Some words.\r\n".repeat(50_000) + SUSPICIOUS));
    let id = panel.stranger(1).send(STRANGER, to, &message).expect("a 250");
    let act =
        |item: &str| api.post(&format!("{}/quarantine/{id}-{item}", acme.path), Value::Null).assert_ok();
    act("1/recover");
    act("3/ask");
    // Checkpoints have all before this. The rest is in the log only.
    std::thread::sleep(Duration::from_secs(10));
    act("2/delete");
    panel.quarantine("logged@acme.example", "Logged");
    let receipt = panel.nodes.dir().join("receipt.json").display().to_string();
    assert!(panel.nodes.insist(&["trace", &id, "--receipt", &receipt]).status.success());
    panel.nodes.kill_all();
    let facts = json!({ "customer": acme.path, "token": token, "id": id });
    for (file, content) in
        [("filter.json", facts.to_string().into()), ("version.txt", holdfast(&["--version"]).stdout)]
    {
        std::fs::write(panel.nodes.dir().join(file), content).expect("a scratch file");
    }
    let files = "--exclude=index data node-1.toml pki/ca.crt receipt.json filter.json version.txt";
    tar("czSf", &archive(&feature), panel.nodes.dir(), &Vec::from_iter(files.split(' ')));
}
