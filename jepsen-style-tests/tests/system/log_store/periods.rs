//! The clock moves through 7 days, 30 days, a retention, a hold and a customer's leaving.

use std::time::{Duration, SystemTime};

use jepsen_style_tests::panel::{Panel, Tenant};
use jepsen_style_tests::run::log_store::LogStore;
use jepsen_style_tests::tools::{faketime, files_contain, wait_for};
use serde_json::json;

use super::{deliveries, relay, search, start};
use crate::authentication::said;
use crate::filter::assert_has;
use crate::panel::notices::{restart_with_clocks, set_clocks};

/// Starts the cluster and a store, whose clocks can be set. Returns `None` if a program is missing.
fn start_with_clocks() -> Option<(Panel, Tenant, Tenant, LogStore)> {
    let library = faketime()?;
    let (mut panel, acme, bolt) = start(&|_, text| text + "\n[trace]\nkeep = \"7d\"\n");
    let mut store = LogStore::prepare("vault", &[&panel.nodes], "")?;
    store.with_clock(&library);
    restart_with_clocks(&mut panel, library);
    store.start();
    Some((panel, acme, bolt, store))
}

#[test]
fn each_period_ends_on_its_day_and_a_wrong_clock_deletes_nothing() {
    let Some((panel, acme, bolt, store)) = start_with_clocks() else { return };
    let page = format!("{}/retention", acme.path);
    let browser = panel.administrator(&acme).browser;
    browser
        .submit(browser.open(&page).form_with("days").set("days", "30"))
        .assert_text("we delete all logs older than 30 days");
    assert_has(&panel.wait_mail(&acme.administrator, 1).body, &["shortened", "/retention"]);
    panel.api().patch(&page, json!({ "days": 29 })).assert_status(422);
    panel.api().patch(&page, json!({ "leaving": true })).assert_text("Remove all domains first");
    panel.api().patch(&page, json!({ "days": 33 })).assert_ok();

    // Day 0 is tomorrow. The real hour may end meanwhile, so "before midnight" is 22 o'clock.
    let midnight = 24 - (SystemTime::UNIX_EPOCH.elapsed().unwrap().as_secs() / 3600 % 24) as i64;
    let go_to = |day: i64, hour: i64| {
        set_clocks(&panel, midnight + day * 24 + hour);
        store.set_clock(midnight + day * 24 + hour);
        std::thread::sleep(Duration::from_secs(8));
        store.wait_working(&panel.nodes);
    };
    go_to(0, 12);
    let id = relay(&panel, &["ann@acme.example", "bob@bolt.example"]);
    let date = search(&panel, &acme, "")["items"][0]["time"].as_str().unwrap()[..10].to_string();
    let has = |place: &str, it: &Tenant| {
        store.shell(&format!("ls store/{place}/{} || true", it.id)).contains(&date)
    };
    let found = || search(&panel, &acme, "q=ann@acme.example")["items"][0]["outcome"] == "delivered";
    let in_journal = || files_contain(&panel.nodes.data(1).join("trace"), b"ann@acme.example");
    let state = || [in_journal(), found(), has("clear", &acme), has("archive", &acme)];
    let expect = |day, hour, wanted| {
        go_to(day, hour);
        wait_for(&format!("{wanted:?} on day {day}, after {:?}", state()), || state() == wanted);
    };
    // Rows become files at the start of the next hour, so the store must have them an hour before.
    go_to(0, 21);
    expect(0, 22, [true, true, true, false]);
    assert!(
        panel
            .nodes
            .ask(&["logs", "destroy", &bolt.id])
            .stderr
            .starts_with(b"holdfast: the customer has not left")
    );
    panel.api().delete(&bolt.domain_path).assert_ok();
    assert_has(&said(&panel, &format!("logs retention {} --leave", bolt.id)), &["left 20"]);
    expect(7, 10, [true; 4]);
    let destroy = || said(&panel, &format!("logs destroy {}", bolt.id));
    assert_has(&destroy(), &["can be destroyed from"]);

    store.set_clock(24 * 100);
    store.wait_status(&panel.nodes, "nothing is deleted");
    expect(7, 23, [false, true, true, true]);
    expect(30, 22, [false, true, true, true]);
    expect(31, 0, [false, false, false, true]);
    assert!(
        !store
            .shell("zstd -dcf store/clear/*/*/* store/spool/* store/state.json || true")
            .contains("bob@bolt")
    );
    expect(33, 22, [false, false, false, true]);
    ["acme.example", &bolt.id].iter().for_each(|it| {
        assert_has(&said(&panel, &format!("logs retention {it} --hold")), &["legal hold since"])
    });
    expect(34, 0, [false, false, false, true]);
    assert_has(&destroy(), &["legal hold"]);
    panel.api().delete(&bolt.path).assert_text("legal hold");
    ["acme.example", &bolt.id]
        .iter()
        .for_each(|it| drop(said(&panel, &format!("logs retention {it} --lift-hold"))));
    wait_for("the deletion", || !has("archive", &acme));

    assert_has(&destroy(), &["no export"]);
    let rows = store.export(&panel.nodes, &bolt.id);
    assert!(
        deliveries(&rows) == [id]
            && rows.iter().any(|it| it["record"]["text"] == "Chose to leave the service")
    );
    assert_has(&destroy(), &["vault: the logs and the key"]);
    assert!(!store.shell("ls -R store").contains(&bolt.id));
    let everything = store.shell(
        "for key in store/keys/vault/*.age; do age -d -i superuser.key $key; done >all.key
        for file in store/archive/*/*.zst.age; do age -d -i all.key $file | zstd -d; done",
    );
    assert!(everything.contains("logs manifest 1") && !everything.contains("@bolt.example"));
    panel.api().get(&bolt.path).assert_status(404);
    assert_has(&said(&panel, "logs verify"), &[" 0 faults"]);
    assert_has(&said(&panel, "audit"), &["logs destroy", "--hold"]);
}

#[test]
fn an_archived_day_keeps_two_files_and_each_row_once() {
    let Some((panel, acme, _, store)) = start_with_clocks() else { return };
    let midnight = 24 - (SystemTime::UNIX_EPOCH.elapsed().unwrap().as_secs() / 3600 % 24) as i64;
    let go_to = |hour: i64| {
        set_clocks(&panel, midnight + hour);
        store.set_clock(midnight + hour);
        store.wait_working(&panel.nodes);
    };
    go_to(2);
    let mut ids = vec![relay(&panel, &["ann@acme.example"])];
    let date = search(&panel, &acme, "")["items"][0]["time"].as_str().unwrap()[..10].to_string();
    let wait_files = |has_them: &dyn Fn(&str) -> bool| {
        let list = format!("ls store/clear/{}/{date} || true", acme.id);
        wait_for("the day's files", || has_them(&store.shell(&list)));
    };
    store.wait_working(&panel.nodes);
    go_to(6);
    wait_files(&|names| names.lines().count() >= 2);
    ids.push(relay(&panel, &["ann@acme.example"]));
    store.wait_working(&panel.nodes);
    let check = || {
        let day = panel.api().get(&format!("{}/logs?from={date}&to={date}", acme.path)).json();
        assert_eq!(day["items"].as_array().unwrap().len(), ids.len(), "{day}");
        assert_eq!(deliveries(&store.export(&panel.nodes, &acme.id)), ids);
    };
    // The journals have dropped that day by then.
    go_to(9 * 24);
    wait_files(&|names| names.lines().any(|name| name.matches('-').count() == 2));
    check();
    go_to(9 * 24 + 4);
    wait_files(&|names| names.lines().count() == 2);
    check();
    let rows = store.shell(&format!("zstd -dc store/clear/{}/{date}/*.zst", acme.id));
    assert_eq!(deliveries(&Vec::from_iter(rows.lines().map(|it| serde_json::from_str(it).unwrap()))), ids);
}

#[test]
fn one_customers_missing_key_holds_up_no_other_archive() {
    let Some((panel, acme, bolt, mut store)) = start_with_clocks() else { return };
    store.wait_working(&panel.nodes);
    let mut ids = vec![relay(&panel, &["ann@acme.example"])];
    store.export(&panel.nodes, &acme.id);
    let key = format!("keys/vault/{}.pub", acme.id);
    ids.push(relay(&panel, &["ann@acme.example", "bob@bolt.example"]));
    store.wait_working(&panel.nodes);
    store.shell(&format!(": >store/{key}"));
    assert!(!store.export_command(&panel.nodes, &acme.id).status().unwrap().success());
    store.wait_status(&panel.nodes, &format!("the days of {}", acme.id));
    set_clocks(&panel, 50);
    store.set_clock(50);
    wait_for("the other's archive", || store.path(&format!("store/archive/{}", bolt.id)).is_dir());
    assert_eq!(deliveries(&store.export(&panel.nodes, &bolt.id)), ids[1..]);

    // A new disk takes the key from the archive, and fetches only the days that were left out.
    store.kill();
    store.shell("mv store lost; mkdir store; mv lost/archive store");
    store.start();
    store.wait_working(&panel.nodes);
    for customer in [&acme, &bolt] {
        let rows = store.export(&panel.nodes, &customer.id);
        assert_eq!(rows.iter().filter(|it| it["id"] == ids[1] && it["status"] == "sent").count(), 1);
    }
    assert_has(&said(&panel, "logs verify"), &[" 0 faults"]);
}

#[test]
fn a_new_disk_fetches_the_rest_of_a_day_that_was_archived_while_no_node_answered() {
    let Some((mut panel, acme, _, mut store)) = start_with_clocks() else { return };
    relay(&panel, &["ann@acme.example"]);
    store.wait_working(&panel.nodes);
    store.kill();
    let unfetched = relay(&panel, &["ann@acme.example"]);
    (1..=3).for_each(|id| assert_eq!(panel.nodes.stop(id), Some(0)));
    store.set_clock(50);
    store.start();
    wait_for("a manifest", || store.path("store/manifests/vault/00000001.json").exists());
    store.kill();
    store.shell("mv store lost; mkdir store; mv lost/archive store");
    store.set_clock(0);
    (1..=3).for_each(|id| panel.nodes.start(id));
    panel.nodes.wait_accepting();
    store.start();
    store.wait_working(&panel.nodes);
    assert!(store.export(&panel.nodes, &acme.id).iter().any(|it| it["id"] == unfetched));
}
