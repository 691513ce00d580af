//! A store that cannot start, is away or full, has lost its disk, or whose archive is damaged.

use std::process::Command;

use jepsen_style_tests::bench::tenants::{ENTRY_TEXT, give_history};
use jepsen_style_tests::machines::disk::SmallDisk;
use jepsen_style_tests::panel::filter::STRANGER;
use jepsen_style_tests::run::log_store::LogStore;
use jepsen_style_tests::run::nodes::{Nodes, binary};
use jepsen_style_tests::tools::{files_contain, wait_for};

use super::{answer, deliveries, drop_journals, evidence_of, relay, search, start};
use crate::authentication::said;
use crate::filter::assert_has;

#[test]
fn a_missing_key_or_program_stops_the_start_with_the_remedy() {
    let nodes = Nodes::prepare(|_, text| text);
    let Some(store) = LogStore::prepare("vault", &[&nodes], "") else { return };
    for (edit, remedy) in [
        ("/^superuser/d", "age-keygen -pq -o superuser.key"),
        ("s/\"age1/\"age1x/", "is no whole public key"),
        ("s/operator-vault/operator/", "--role logs"),
        ("1i archive = \".\"", "a directory of its own"),
        ("1i service_days = 3", "from 30 to 3653"),
        ("1i archiv = 3", "unknown field `archiv`"),
    ] {
        store.shell(&format!("sed '{edit}' logs.toml >wrong.toml"));
        let output = Command::new(binary())
            .args(["logs", "run", "--config"])
            .arg(store.path("wrong.toml"))
            .output()
            .unwrap();
        assert_has(&String::from_utf8_lossy(&output.stderr), &[remedy]);
    }
    assert_has(
        &store.shell(&format!("! PATH=. {} logs run --config logs.toml 2>&1", binary().display())),
        &["apt install zstd"],
    );
}

#[test]
fn the_search_outlives_the_journals_and_names_gaps_and_a_silent_store() {
    let (mut panel, acme, bolt) = start(&|_, text| text);
    let Some(mut store) = LogStore::beside(&panel.nodes, "") else { return };
    let ids =
        [relay(&panel, &["ann@acme.example", "bob@bolt.example"]), relay(&panel, &["joann@acme.example"])];
    panel.stranger(2).send_as(STRANGER, "annie@acme.example").unwrap_err();
    let before = search(&panel, &acme, "")["items"].clone();
    let story = format!("{}/logs/{}", acme.path, ids[0]);
    store.wait_working(&panel.nodes);
    let steps = panel.api().get(&story).json()["steps"].clone();
    store.kill();
    relay(&panel, &["ann@acme.example"]);
    drop_journals(&mut panel);
    assert_has(&search(&panel, &acme, "")["gaps"].to_string(), &["The log archive did not answer"]);
    assert_has(&said(&panel, "logs status"), &["vault: FAILING", "does not answer"]);
    wait_for("the warning", || said(&panel, "status").contains("\"vault\" is failing"));
    panel.nodes.metrics(1).inspect(|it| assert_has(it, &["log_stores_failing 1"]));
    panel.superuser().browser.open(&format!("{}/retention", acme.path)).assert_text("Archiving is disturbed");

    store.start();
    store.wait_working(&panel.nodes);
    let after = search(&panel, &acme, "");
    assert_eq!((&after["items"], before.as_array().unwrap().len()), (&before, 3));
    assert_has(&after["gaps"].to_string(), &["before they were fetched"]);
    assert_eq!(panel.api().get(&story).json()["steps"], steps);
    panel.api().get(&format!("{story}/receipt")).assert_status(409);
    panel.api().get(&format!("{}/logs/{}", bolt.path, ids[1])).assert_status(404);
    panel.api().patch(&acme.domain_path, serde_json::json!({ "mailbox_login": true })).assert_ok();
    let own = panel
        .mailbox_user("ann@acme.example")
        .open(&format!("{}/logs", acme.path))
        .assert_text("sender@client");
    assert!(!own.body.contains("joann") && !own.body.contains("annie"));
    assert_has(&answer(&evidence_of(&panel, &acme), "Completeness of the log"), &["not_met"]);
    let browser = &panel.superuser().browser;
    let day = &before[0]["time"].as_str().unwrap()[..10];
    assert_eq!(
        browser.open(&format!("{}/retention?day={day}", acme.path)).header("content-type"),
        Some("application/zstd")
    );
    browser.open(&format!("{}/retention?day=2020-01-01", acme.path)).assert_text("last 30 days");
}

#[test]
fn verify_names_each_damaged_file_and_a_new_disk_goes_on_from_the_archive() {
    let (panel, acme, _) = start(&|_, text| text);
    let Some(mut store) = LogStore::beside(&panel.nodes, "archive = \"archive\"") else { return };
    store.kill();
    store.shell("rm -rf archive; touch archive");
    store.start();
    store.wait_status(&panel.nodes, "writing to the archive");
    store.shell("rm archive; mkdir -p archive");
    store.wait_working(&panel.nodes);
    assert!(store.path("archive").is_dir(), "the probe leaves an empty archive in place");
    for _ in 0..2 {
        relay(&panel, &["ann@acme.example"]);
        store.export(&panel.nodes, &acme.id);
    }
    assert!(["store", "archive"].iter().all(|dir| !files_contain(&store.path(dir), b"AGE-SECRET-KEY")));
    wait_for("the anchor", || said(&panel, "audit").contains("logs manifest 2 "));
    let file = store
        .shell(&format!("cp -a archive backup; cd archive; ls {}/* | head -1", acme.id))
        .trim()
        .to_string();
    for (damage, file, fault) in [
        ("rm", &*file, "is missing"),
        ("rm", "manifests/vault/00000002.json", "is missing"),
        ("echo >>", "manifests/vault/00000001.json", "was changed"),
        (
            "echo >>../store/manifests/vault/00000002.json; echo >>",
            "manifests/vault/00000002.json",
            "was changed",
        ),
        ("cp -a ../backup/manifests ../store; echo >", &format!("keys/vault/{}.age", acme.id), "differs"),
        ("echo >", &file, "is damaged"),
    ] {
        store.shell(&format!("cp -a backup/* archive; cd archive; {damage} {file}"));
        assert_has(&said(&panel, "logs verify"), &[&format!("{file} {fault}"), "did not pass"]);
    }
    store.wait_status(&panel.nodes, "files are damaged");
    assert_has(&answer(&evidence_of(&panel, &acme), "Integrity of archives"), &["not_met"]);
    assert!(
        !store.export_command(&panel.nodes, &acme.id).status().unwrap().success()
            && !store.path("export.tar").exists()
    );

    store.kill();
    store.shell("cp -a backup/* archive; rm -r store");
    let id = relay(&panel, &["ann@acme.example"]);
    store.start();
    store.wait_working(&panel.nodes);
    assert!(store.export(&panel.nodes, &acme.id).iter().any(|it| it["id"] == id));
    assert_has(&said(&panel, "logs verify"), &[" 0 faults"]);
    assert_has(&answer(&evidence_of(&panel, &acme), "Integrity of archives"), &["measured"]);
}

#[test]
fn a_full_disk_and_a_power_cut_cost_no_row_and_hold_up_no_mail() {
    let Some(mut disk) = SmallDisk::new(32) else { return };
    let (panel, acme, _) = start(&|_, text| text);
    let Some(mut store) = LogStore::prepare("vault", &[&panel.nodes], "") else { return };
    std::os::unix::fs::symlink(disk.path(), store.path("store")).unwrap();
    store.start();
    store.wait_working(&panel.nodes);
    let filler = disk.fill();
    let mut sent = Vec::from_iter((0..20).map(|_| relay(&panel, &["ann@acme.example"])));
    store.wait_status(&panel.nodes, "No space left");
    std::fs::remove_file(filler).unwrap();
    store.wait_working(&panel.nodes);
    assert_eq!(deliveries(&store.export(&panel.nodes, &acme.id)), sent);
    sent.push(relay(&panel, &["ann@acme.example"]));
    store.kill();
    disk.cut_power();
    store.start();
    store.wait_working(&panel.nodes);
    assert_eq!(deliveries(&store.export(&panel.nodes, &acme.id)), sent);
}

#[test]
fn a_new_store_is_working_only_once_it_has_all_old_activity() {
    let (mut panel, acme, bolt) = start(&|_, text| text);
    let Some(mut store) = LogStore::prepare("vault", &[&panel.nodes], "") else { return };
    give_history(&mut panel, [&acme.path, &bolt.path]).unwrap();
    store.start();
    store.wait_working(&panel.nodes);
    let count = |store: &LogStore| {
        store.export(&panel.nodes, &acme.id).iter().filter(|it| it.to_string().contains(ENTRY_TEXT)).count()
    };
    assert_eq!(count(&store), 5793);
    store.kill();
    store.shell("mv store lost; mkdir store; mv lost/archive store");
    store.start();
    store.wait_working(&panel.nodes);
    // In a day's first hour, the day before is open, and its four entries repeat.
    assert!((5793..=5797).contains(&count(&store)), "a new disk archives no day again");
}

#[test]
fn a_store_leaves_its_reserve_free_warns_before_that_and_loses_no_row() {
    let Some(disk) = SmallDisk::new(64) else { return };
    let (panel, acme, _) = start(&|_, text| text);
    let Some(mut store) = LogStore::prepare("vault", &[&panel.nodes], "reserve = \"12MiB\"") else { return };
    std::os::unix::fs::symlink(disk.path(), store.path("store")).unwrap();
    store.start();
    store.wait_working(&panel.nodes);
    let filler = std::fs::File::options().write(true).open(disk.fill()).unwrap();
    let free = |mib: u64| filler.set_len(filler.metadata().unwrap().len() - (mib << 20)).unwrap();
    free(8);
    let sent = [relay(&panel, &["ann@acme.example"])];
    store.wait_status(&panel.nodes, "writing: only");
    free(14);
    wait_for("its writes", || !said(&panel, "logs status").contains("writing:"));
    store.wait_status(&panel.nodes, "its disk: only");
    free(14);
    store.wait_working(&panel.nodes);
    assert_eq!(deliveries(&store.export(&panel.nodes, &acme.id)), sent);
}
