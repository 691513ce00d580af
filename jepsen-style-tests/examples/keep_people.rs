//! Archives the data directories of a cluster whose mailbox users have mail, senders and links. Run it as `keep.rs`.

use jepsen_style_tests::kept::{self, archive, tar};
use jepsen_style_tests::panel::filter::FEATURE_LEVEL;
use jepsen_style_tests::panel::{PATIENCE, PEOPLE, Panel};
use jepsen_style_tests::peers::zone_server::ZoneServer;
use jepsen_style_tests::run::nodes::holdfast;
use serde_json::{Value, json};

fn main() {
    let name = std::env::args().nth(1).expect("the name of the archive, such as feature-21");
    let dns = ZoneServer::start();
    let mut panel = Panel::start_archived_filter(kept::prepare(dns.address()), dns);
    panel.nodes.wait_level(FEATURE_LEVEL);
    panel.server.set_down(false);
    panel.nodes.route(PEOPLE, panel.server.address());
    let names = ["ann", "lee", "bob", "ward"];
    let (acme, api) = (panel.relayed_customer("Acme", "acme.example", &names), panel.api().clone());
    panel.turn_filter_on(&acme);
    panel.set_filter(&acme, json!({ "digest_hours": [] }));
    api.patch(&acme.domain_path, json!({ "mailbox_login": true })).assert_ok();
    for it in names {
        panel.quarantine(&format!("{it}@acme.example"), &format!("Result for {it}"));
    }
    let (link, ann) =
        (panel.digest(&acme, "ann@acme.example").link(), panel.mailbox_user("ann@acme.example"));
    ann.submit(ann.click(&ann.open("/"), "Allow and block").form("Block").set("sender", "pest.example"))
        .assert_ok();
    let holder = |name: &str| format!("{}/mailboxes/{name}/holder", acme.domain_path);
    if api.get(&holder("ann")).status == 200 {
        api.put(&holder("ann"), json!({ "aliases": ["lee"], "same_person": true })).assert_ok();
        api.put(&holder("ward"), json!({ "managers": ["ann"] })).assert_ok();
        api.post(&(holder("bob") + "/new"), Value::Null).assert_ok();
    }
    panel.nodes.wait_drained(PATIENCE);
    panel.nodes.kill_all();
    let facts = json!({ "customer": acme.path, "token": link.rsplit('/').next() });
    for (file, content) in
        [("people.json", facts.to_string().into()), ("version.txt", holdfast(&["--version"]).stdout)]
    {
        std::fs::write(panel.nodes.dir().join(file), content).expect("a scratch file");
    }
    let files = ["--exclude=index", "data", "node-1.toml", "people.json", "version.txt"];
    tar("czSf", &archive(&name), panel.nodes.dir(), &files);
}
