//! Archives a cluster with a directory, single sign-on and a log store. Run it as `keep.rs`.

use std::time::Duration;

use jepsen_style_tests::kept::{self, archive, tar};
use jepsen_style_tests::panel::filter::STRANGER;
use jepsen_style_tests::panel::{PEOPLE, Panel};
use jepsen_style_tests::peers::odd_directory::OddDirectory;
use jepsen_style_tests::peers::odd_issuer::{CONTINUE, OddIssuer};
use jepsen_style_tests::peers::zone_server::ZoneServer;
use jepsen_style_tests::run::log_store::LogStore;
use jepsen_style_tests::run::nodes::holdfast;
use serde_json::json;

fn main() {
    let feature = std::env::args().nth(1).expect("the name of the archive, such as feature-19");
    let (dns, server, issuer) = (ZoneServer::start(), OddDirectory::start_at(636), OddIssuer::start_at(8443));
    let edit =
        |text: &str| issuer.admitted_in(&text.replace("[delivery]\nca = \"pki/ca.crt\"", "[delivery]"));
    let mut panel = Panel::start_archived_with(kept::prepare(dns.address()), dns, edit);
    panel.server.set_down(false);
    panel.nodes.route(PEOPLE, panel.server.address());
    let (acme, api) = (panel.relayed_customer("Acme", "acme.example", &["ann"]), panel.api().clone());
    api.patch(&panel.domain(&acme, "alias.example"), json!({ "alias_of": "acme.example" })).assert_ok();
    server.set(vec!["ann@acme.example".into(), "bob@acme.example".into()]);
    panel.synced_directory(&acme, server.settings());
    let (mut settings, browser) = (issuer.settings(), panel.browser());
    settings["issuer_enforces_second_factor"] = true.into();
    let login = api.patch(&format!("{}/sso", acme.path), settings).string("/login_url");
    browser.open(&issuer.way_back(&browser.open(&panel.invitation(&acme)).link(CONTINUE), "ann")).assert_ok();

    // One message ends in an archive, and one in the spool.
    let mut store = LogStore::beside(&panel.nodes, "").expect("age and zstd");
    let send = || panel.stranger(1).send_as(STRANGER, "ann@acme.example").expect("a 250");
    let first = send();
    store.export(&panel.nodes, &acme.id);
    let facts = json!({ "customer": acme.id, "login": login, "ids": [first, send()] });
    std::thread::sleep(Duration::from_secs(10));
    api.patch(&format!("{}/retention", acme.path), json!({ "days": 3653, "legal_hold": true })).assert_ok();
    let dir = panel.nodes.dir().to_path_buf();
    assert!(
        panel
            .nodes
            .command(&["evidence", "--out", "evidence"])
            .current_dir(&dir)
            .status()
            .is_ok_and(|it| it.success())
    );
    store.kill();
    panel.nodes.kill_all();
    store.shell(&format!("mv store superuser.key {}", dir.display()));
    for (file, content) in
        [("logs.json", facts.to_string().into()), ("version.txt", holdfast(&["--version"]).stdout)]
    {
        std::fs::write(dir.join(file), content).expect("a scratch file");
    }
    let files =
        "--exclude=index data node-1.toml pki/ca.crt store superuser.key evidence logs.json version.txt";
    tar("czSf", &archive(&feature), &dir, &Vec::from_iter(files.split(' ')));
}
