//! After a restore, the store lists the changes that the backup lacks.

use jepsen_style_tests::panel::REJECTIONS_LEVEL;
use jepsen_style_tests::panel::smarthost::Submitter;
use jepsen_style_tests::run::log_store::LogStore;
use jepsen_style_tests::tools::wait_for;
use serde_json::json;

use super::start;
use crate::common::authentication::said;
use crate::filter::assert_has;

#[test]
fn a_restored_cluster_defers_a_newer_mailbox_and_the_store_names_it() {
    let (mut panel, acme, _) = start(&|_, text| text);
    panel.nodes.wait_level(REJECTIONS_LEVEL);
    let Some(mut store) = LogStore::prepare("vault", &[&panel.nodes], "") else { return };
    store.start();
    store.wait_working(&panel.nodes);
    let file = panel.nodes.dir().join("dc1.backup").display().to_string();
    said(&panel, &format!("backup {file}"));
    panel.api().post(&format!("{}/mailboxes", acme.domain_path), json!({ "addresses": ["kim"] })).assert_ok();
    panel.nodes.route("late.example", panel.server.address());
    wait_for("the store's copy", || said(&panel, "logs changes --since 1h").contains("kim"));

    store.kill();
    panel.nodes.kill_all();
    for id in 1..=3 {
        std::fs::remove_dir_all(panel.nodes.data(id)).unwrap();
        panel.nodes.start(id);
    }
    panel.nodes.wait_level(REJECTIONS_LEVEL);
    let restored = said(&panel, &format!("restore {file} --yes"));
    store.start();
    store.wait_working(&panel.nodes);
    let command = restored.lines().find_map(|line| line.split_once("holdfast logs")).unwrap().1;
    let changes = said(&panel, &format!("logs{command}"));
    println!("{restored}{changes}");
    assert_has(&changes, &["kim", "route set late.example"]);
    assert!(!changes.contains("joann"), "{changes}");
    let reply = || {
        let Submitter(mut client) = panel.stranger(1);
        assert_eq!(client.say("MAIL FROM:<>\r\n").unwrap(), 250);
        client.say("RCPT TO:<kim@acme.example>\r\n").unwrap()
    };
    assert_eq!(reply(), 451);
    panel.api().get("/cluster").assert_text("restore is unfinished");
    said(&panel, "restore --finish");
    wait_for("a refusal", || reply() == 550);
}
