//! Archives the data directories of a primary with a closed second cell, and with a borrowed share of a
//! limit on sending. Run it as `keep_fleet.rs`.

use jepsen_style_tests::fleet::{Fleet, Setup};
use jepsen_style_tests::kept::{self, LENT_MAIL, archive, tar};
use jepsen_style_tests::panel::smarthost::{self, KEY_FILE};
use jepsen_style_tests::panel::{PEOPLE, Panel};
use jepsen_style_tests::peers::zone_server::ZoneServer;
use jepsen_style_tests::run::nodes::holdfast;
use serde_json::json;

fn main() {
    let feature = std::env::args().nth(1).expect("the name of the archive, such as feature-26");
    let dns = ZoneServer::start();
    let panel = Panel::start_archived_smarthost(kept::prepare(dns.address()), dns);
    panel.nodes.wait_level(26);
    panel.server.set_down(false);
    [PEOPLE, "*"].iter().for_each(|domain| panel.nodes.route(domain, panel.server.address()));
    let acme = panel.customer("Acme", "acme.example");
    panel.dkim_key(&acme.domain_path);
    let login = panel.credential(&acme, json!({}));
    panel.limit(&acme, json!({ "sender_per_hour": 8 }));
    panel.nodes.wait_drained(jepsen_style_tests::fleet::PATIENCE);
    panel.server.set_down(true);
    let key_file = panel.nodes.dir().join(KEY_FILE).display().to_string();
    let edit = move |_: &str, _, text: String| smarthost::node_file(&text).replace(KEY_FILE, &key_file);
    let mut fleet = Fleet::around(panel.nodes, Setup::of_cells(&["la", "lv"], 2).with_edit(edit));
    // The archived cluster has settings of its own.
    for words in
        ["init la", "add lv --force", "open lv", "add la2 --cell 2 --force", "add lv2 --cell 2 --force"]
    {
        fleet.run("la", &format!("fleet {words}"));
    }
    fleet.run("la", "fleet open --cell 2");
    let mut client = login.connect(fleet.nodes("la"), 1);
    for _ in 0..LENT_MAIL {
        client.send_as("ann@acme.example", "bob@far.example").expect("a 250");
    }
    fleet.run("la", "fleet drain --cell 2");
    fleet.kill("la");
    let dir = fleet.nodes("la").dir();
    std::fs::write(dir.join("version.txt"), holdfast(&["--version"]).stdout).expect("a scratch file");
    let files =
        ["--exclude=index", "data/node-1", "data/node-2", "data/node-3", "node-1.toml", "version.txt"];
    tar("czSf", &archive(&feature), dir, &files);
}
