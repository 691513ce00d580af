//! The logs of a fleet outlive a datacenter, and a silent store is named.

use jepsen_style_tests::fleet::{Fleet, Setup};
use jepsen_style_tests::panel::PATIENCE;
use jepsen_style_tests::run::log_store::{LogStore, shell};
use jepsen_style_tests::tools::wait_for;

use super::{answer, deliveries, evidence_of};
use crate::filter::assert_has;

#[test]
fn search_export_and_evidence_reach_the_store_of_a_burnt_datacenter() {
    let mut fleet = Fleet::start_with(Setup::new(&["la", "lv"]).with_panel());
    let acme = fleet.panel().relayed_customer("Acme", "acme.example", &["ann"]);
    let prepare = |own: &str, other| {
        LogStore::prepare(&format!("of-{own}"), &[fleet.nodes(own), fleet.nodes(other)], "")
    };
    let Some((mut of_la, mut of_lv)) = prepare("la", "lv").zip(prepare("lv", "la")) else { return };
    of_lv.shell(&format!(
        "sed -i \"s/age1[a-z0-9]*/$(age-keygen -y {})/\" logs.toml",
        of_la.path("superuser.key").display()
    ));
    of_la.start();
    of_la.wait_working(fleet.nodes("la"));
    fleet.nodes("la").metrics(1).inspect(|it| assert_has(it, &["log_store_behind_seconds{store=\"of-la\"}"]));
    let mut ids = ["la", "lv"].map(|at| fleet.send(at, "lab", &["ann@acme.example"], 500).id.unwrap());
    fleet.wait_drained();
    of_la.wait_working(fleet.nodes("la"));
    assert_has(
        &String::from_utf8_lossy(&fleet.ask("la", "logs status").stderr),
        &["no store fetches the logs of lv"],
    );
    let evidence = evidence_of(fleet.panel(), &acme);
    assert_has(&answer(&evidence, "Two datacenters"), &["measured: 2 of 2"]);
    assert_has(&answer(&evidence, "Retention"), &["not_met: The logs of lv"]);
    of_lv.start();
    of_lv.wait_working(fleet.nodes("lv"));
    std::thread::sleep(std::time::Duration::from_secs(8));
    let evidence = evidence_of(fleet.panel(), &acme);
    ["Erasure", "Erasure on every node"]
        .iter()
        .for_each(|it| assert_has(&answer(&evidence, it), &["measured"]));

    fleet.burn("la");
    fleet.take_over("lv", "la");
    let (api, heir) = (fleet.panel().api().clone().on(fleet.number("lv", 1)), fleet.nodes("lv"));
    wait_for("the heir's panel", PATIENCE, || api.get(&acme.path).status == 200);
    let get = |rest: &str| api.get(&format!("{}/{rest}", acme.path)).assert_ok();
    assert_eq!(get("logs?outcome=delivered").json()["items"].as_array().unwrap().len(), 2);
    get(&format!("logs/{}", ids[0])).assert_text("handed off");
    assert_has(&answer(&get("evidence").json(), "Two machines"), &["measured", "2 of 2"]);
    ids.sort();
    assert_eq!(deliveries(&of_la.export(heir, &acme.id)), ids);

    of_la.kill();
    get("logs").assert_text("The log store of la did not answer");
    let mut export = of_la.export_command(heir, &acme.id);
    assert_has(
        &String::from_utf8_lossy(&export.output().unwrap().stderr),
        &["the store of-la", "it does not answer"],
    );
    assert_has(
        &String::from_utf8_lossy(&export.arg("--partial").output().unwrap().stdout),
        &["left out: the store of-la"],
    );
    // A restart does not hide its lag.
    let behind_s = || {
        serde_json::from_slice::<serde_json::Value>(&fleet.ask("lv", "logs status --json").stdout).ok()?["stores"][0]["behind_s"].as_u64()
    };
    wait_for("its silence", PATIENCE, || behind_s().is_none());
    of_la.start();
    wait_for("its return", PATIENCE, || behind_s().inspect(|lag| assert!(*lag >= 10, "{lag}")).is_some());
    of_la.kill();
    fleet.run("lv", "fleet remove la");
    get("evidence").assert_text("its store did not answer");
    of_la.start();
    wait_for("the gap at its end", PATIENCE, || get("evidence").body.contains("nothing later was fetched"));
    of_la.kill();
    wait_for("its removal", PATIENCE, || fleet.ask("lv", "logs forget of-la").status.success());
    fleet.run("lv", "logs verify");
}

#[test]
fn mail_in_one_datacenter_and_a_datacenter_with_other_settings_show_in_the_evidence() {
    let mut fleet = Fleet::start_with(Setup::new(&["la", "lv"]).with_panel());
    let acme = fleet.panel().relayed_customer("Acme", "acme.example", &["ann"]);
    let shows = |fleet: &Fleet, title, words: &str| {
        wait_for(title, PATIENCE, || answer(&evidence_of(fleet.panel(), &acme), title).starts_with(words));
    };
    shows(&fleet, "Loss of a site", "configured");
    shows(&fleet, "Versions and settings", "configured");
    fleet.run("la", "fleet set --alone-after 5s");
    fleet.kill("lv");
    fleet.panel().server.set_down(true);
    wait_for("la to stand alone", PATIENCE, || {
        fleet.send("la", "lab", &["ann@acme.example"], 500).id.is_some()
    });
    shows(&fleet, "Two datacenters", "not_met");

    shell(fleet.nodes("lv").dir(), "sed -i '/^erase_within/s/\".*\"/\"1m\"/' node-?.toml");
    fleet.restart("lv");
    shows(&fleet, "Versions and settings", "not_met");
}
