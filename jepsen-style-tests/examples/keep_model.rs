//! Archives the data directories of a cluster with a learned model and protected names. Run it as `keep.rs`.

use std::time::Duration;

use jepsen_style_tests::kept;
use jepsen_style_tests::panel::filter::{PROTECTION_LEVEL, STRANGER, letter, letter_of, write_lessons};
use jepsen_style_tests::panel::{PEOPLE, Panel};
use jepsen_style_tests::peers::zone_server::ZoneServer;
use serde_json::json;

fn main() {
    let name = std::env::args().nth(1).expect("the name of the archive, such as feature-22");
    let (dns, ann) = (ZoneServer::start(), "ann@acme.example");
    let mut panel = Panel::start_archived_filter(kept::prepare(dns.address()), dns);
    panel.nodes.wait_level(PROTECTION_LEVEL);
    panel.server.set_down(false);
    panel.nodes.route(PEOPLE, panel.server.address());
    let acme = panel.relayed_customer("Acme", "acme.example", &["ann"]);
    panel.turn_filter_on(&acme);
    panel.set_filter(
        &acme,
        json!({ "impersonation": "quarantine", "protected_names": [{ "name": "Miriam Okoye" }] }),
    );
    write_lessons(panel.nodes.dir());
    let [ham, spam] = ["ham", "spam"].map(|it| panel.nodes.dir().join(it).display().to_string());
    assert!(panel.nodes.insist(&["filter", "learn", "--ham", &ham, "--spam", &spam]).status.success());
    let send = |message: &str| panel.stranger(1).send(STRANGER, ann, message).expect("a 250");
    send(&letter(ann, "Wire", "Call me.").replace("Example Laboratory", "Miriam Okoye"));
    // Checkpoints have all before this. The rest is in the log only.
    std::thread::sleep(Duration::from_secs(10));
    send(&letter_of(ann, "Script", "text/plain; name=run.js", "x"));
    kept::keep_data(&mut panel.nodes, &name);
}
