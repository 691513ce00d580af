//! Archives the data directories of a cluster with customers' outgoing mail. Run it as `keep.rs`.

use std::time::Duration;

use jepsen_style_tests::kept::{self, archive, tar};
use jepsen_style_tests::panel::{PEOPLE, Panel};
use jepsen_style_tests::peers::zone_server::ZoneServer;
use jepsen_style_tests::run::nodes::holdfast;
use serde_json::json;

fn main() {
    let feature = std::env::args().nth(1).expect("the name of the archive, such as feature-16");
    let dns = ZoneServer::start();
    let mut panel = Panel::start_archived_smarthost(kept::prepare(dns.address()), dns);
    panel.nodes.wait_level(16);
    panel.server.set_down(false);
    [PEOPLE, "*"].iter().for_each(|domain| panel.nodes.route(domain, panel.server.address()));
    let acme = panel.customer("Acme", "acme.example");
    let ((name, value), login) = (panel.dkim_key(&acme.domain_path), panel.credential(&acme, json!({})));
    panel.credential(&acme, json!({ "kind": "network", "networks": ["192.0.2.7"] }));
    panel.limit(&acme, json!({ "sender_per_hour": 1 }));
    panel.server.set_down(true);
    let mut client = login.connect(&panel.nodes, 1);
    let id = client.send_as("ann@acme.example", "before@far.example").expect("a 250");
    client.send_as("ann@bank.example", "refused@far.example").expect_err("a foreign sender");
    panel.wait_suspension(&acme);
    // Checkpoints have all before the last message, which is in the log only.
    std::thread::sleep(Duration::from_secs(10));
    client.send_as("bob@acme.example", "logged@far.example").expect("a 250");
    panel.nodes.kill_all();
    let facts =
        json!({ "user": login.user, "password": login.password, "name": name, "value": value, "id": id });
    for (file, content) in
        [("sending.json", facts.to_string().into()), ("version.txt", holdfast(&["--version"]).stdout)]
    {
        std::fs::write(panel.nodes.dir().join(file), content).expect("a scratch file");
    }
    let files = [
        "--exclude=index",
        "data/node-1",
        "data/node-2",
        "data/node-3",
        "node-1.toml",
        "sending.json",
        "version.txt",
    ];
    tar("czSf", &archive(&feature), panel.nodes.dir(), &files);
}
