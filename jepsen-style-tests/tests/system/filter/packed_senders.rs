//! Lists of senders once the leader has packed them.

use jepsen_style_tests::kept;
use jepsen_style_tests::panel::{Api, PACKED_SENDERS_LEVEL, Panel};
use jepsen_style_tests::peers::odd_scanner::SUSPICIOUS;
use jepsen_style_tests::peers::zone_server::ZoneServer;
use jepsen_style_tests::tools::wait_for;
use serde_json::json;

use super::ANN;
use super::people::{clinic, send};

fn senders(api: &Api, list: &str) -> Vec<String> {
    let page = api.get(list).assert_ok().json();
    page["items"].as_array().unwrap().iter().map(|it| it["sender"].as_str().unwrap().into()).collect()
}

#[test]
fn a_packed_list_reads_blocks_and_changes_as_before_and_outlives_a_restore() {
    let (mut panel, acme) = clinic(&["ann"]);
    panel.nodes.wait_level(PACKED_SENDERS_LEVEL);
    let api = panel.api().clone();
    let list = format!("{}/mailboxes/ann/senders", acme.domain_path);
    let used = |panel: &Panel| panel.nodes.used("panel_records_bytes").unwrap();
    let before = used(&panel);
    let add =
        |n| api.post(&list, json!({ "sender": format!("s{n:02}.example"), "action": "block" })).assert_ok();
    (0..60).for_each(|n| drop(add(n)));
    wait_for("the packing", || used(&panel) < before + 60 * 100);
    let all = Vec::from_iter((0..60).map(|n| format!("s{n:02}.example")));
    assert_eq!(senders(&api, &list), all);
    let next = api.get(&format!("{list}?limit=58")).string("/next");
    assert_eq!(senders(&api, &format!("{list}?after={next}&q=9")), ["s59.example"]);
    assert!(send(&panel, "x@s00.example", ANN, "Hello").is_err());

    api.delete(&format!("{list}/s00.example")).assert_ok();
    api.delete(&format!("{list}/s00.example")).assert_status(404);
    send(&panel, "x@s00.example", ANN, "Hello").unwrap();
    let file = panel.nodes.dir().join("all.backup").display().to_string();
    assert!(panel.nodes.insist(&["backup", &file]).status.success());
    panel.nodes.kill_all();
    (1..=3).for_each(|id| std::fs::remove_dir_all(panel.nodes.data(id)).unwrap());
    (1..=3).for_each(|id| panel.nodes.start(id));
    panel.nodes.wait_level(PACKED_SENDERS_LEVEL);
    assert!(panel.nodes.insist(&["restore", &file, "--yes"]).status.success());
    assert_eq!(senders(&api, &list), all[1..]);
}

#[test]
fn p1_the_directories_of_level_24_open() {
    open_kept("feature-24");
}

#[test]
fn p1_the_directories_of_level_25_open() {
    open_kept("feature-25");
}

fn open_kept(name: &str) {
    if !kept::can_be_opened() {
        return;
    }
    let dns = ZoneServer::start();
    let (nodes, _files) = kept::unpack(name, dns.address());
    let panel = Panel::start_archived_filter(nodes, dns);
    let api = panel.key(&panel.staff("auditor", &["--superuser", "--us-person"]), &[]);
    let customer = format!("/customers/{}", api.get("/customers").string("/items/0/id"));
    let list = format!("{customer}/domains/acme.example/mailboxes/ann/senders");
    assert_eq!(senders(&api, &list), ["lab@far.example", "new.example", "pest.example"]);
    api.get(&list).assert_text("127.0.0.0/24");
    let send = |sender| {
        let letter = jepsen_style_tests::panel::filter::letter(ANN, "Test", SUSPICIOUS);
        panel.stranger(1).send(sender, ANN, &letter).is_ok()
    };
    assert_eq!(["x@gone.example", "x@new.example", "x@pest.example"].map(send), [true, false, false]);
}
