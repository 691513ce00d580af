//! A datacenter comes back after it was forced, removed or cut off.

use jepsen_style_tests::checkers::history::Outcome;
use jepsen_style_tests::fleet::{Fleet, Setup, polled};
use jepsen_style_tests::run::customer::Customer;
use jepsen_style_tests::run::sender::{Client, message};
use jepsen_style_tests::tools::{PATIENCE, wait_for};
use serde_json::{Value, json};

use super::members::{assert_refused, wait_said};
use super::settings::{load, never_refuses, replies, wait_replies};

#[test]
fn p5_a_forced_survivor_undoes_nothing_that_two_datacenters_confirmed() {
    let mut fleet = Fleet::start_with(Setup::new(&["la", "lv", "ny"]).with_panel());
    let panel = fleet.panel();
    let ny = fleet.number("ny", 1);
    let acme = panel.customer("Acme", "acme.example");
    let api = panel.api().on(ny);
    let keys = format!("{}/keys", acme.path);
    let key = api.post(&keys, json!({ "name": "script", "permissions": ["domain_view"] })).assert_ok();
    let by_key = panel.api_with(&key.string("/secret")).on(ny);
    fleet.route("test.example", panel.server.address());
    load(&fleet, "la", &["ann"]);
    wait_replies(&fleet, "ny", "eve", 550);

    fleet.isolate("ny");
    assert!(!wait_said(&fleet, "ny", "fleet status", "ny is cut off from la and lv").contains("--force"));
    assert_refused(&fleet, "ny", "fleet run-alone ny", "WARNING: lv is running");
    fleet.kill("ny");
    fleet.mend();
    fleet.take_over("la", "ny");
    let bolt = fleet.panel().customer("Bolt", "bolt.example");
    fleet.panel().api().delete(&format!("{keys}/{}", key.string("/id"))).assert_ok();
    load(&fleet, "la", &["ann", "bob"]);
    fleet.run("la", "logs retention acme.example --hold");
    fleet.run("la", "route set both.example --to 127.0.0.1:1");
    ["la", "lv"].iter().for_each(|name| fleet.kill(name));

    fleet.restart("ny");
    fleet.run("ny", "fleet set --alone-after 5s");
    assert!(fleet.run("ny", "fleet run-alone ny --yes").contains("ny runs alone"));
    wait_replies(&fleet, "ny", "ann", 250);
    assert_eq!(replies(&fleet, "ny", "bob"), [Some(451); 3]);
    assert_refused(&fleet, "ny", "fleet status --check", "settings in la and lv may be missing");
    by_key.get(&acme.domain_path).assert_ok();
    load(&fleet, "ny", &["ann", "cy"]);
    fleet.run("ny", "logs retention acme.example --days 40");
    fleet.run("ny", "route set both.example --to 127.0.0.1:2");

    // The two have a majority again, but cannot know what ny did meanwhile.
    fleet.isolate("ny");
    ["la", "lv"].iter().for_each(|name| fleet.restart(name));
    wait_said(&fleet, "la", "fleet status", "settings in ny may be missing");
    wait_for("a change", || fleet.ask("la", "route set any.example --to 127.0.0.1:3").status.success());
    for at in ["la", "lv"] {
        wait_replies(&fleet, at, "bob", 250);
        assert_eq!(replies(&fleet, at, "cy"), [Some(451); 3]);
    }
    fleet.mend();
    for at in ["ny", "la", "lv"] {
        ["bob", "cy"].iter().for_each(|name| never_refuses(&fleet, at, name));
        wait_replies(&fleet, at, "eve", 550);
    }
    by_key.get(&acme.domain_path).assert_status(401);
    api.get(&bolt.domain_path).assert_ok();
    assert!(fleet.run("lv", "logs retention acme.example").contains("legal hold"));
    assert_refused(&fleet, "la", "fleet status --check", "2 conflicts");
    api.get("/cluster").assert_text("has settings in conflict");
    println!("{}", fleet.run("la", "fleet conflicts"));
    // Each side has closed the other's epoch, so either may be the primary whose route counts.
    let lost =
        if fleet.run("la", "export").contains("127.0.0.1:1\"") { "127.0.0.1:2\"" } else { "127.0.0.1:1\"" };
    let open: Value = serde_json::from_str(&fleet.run("la", "fleet conflicts --json")).unwrap();
    for conflict in open["conflicts"].as_array().unwrap() {
        let verb = if conflict["setting"] == "the route of both.example" { "apply" } else { "dismiss" };
        fleet.run("la", &format!("fleet conflicts --{verb} {}", conflict["id"].as_str().unwrap()));
    }
    wait_said(&fleet, "la", "export", lost);
    fleet.wait_well();
}

fn send_alone(fleet: &Fleet, at: &str, name: &str, to: &str) {
    fleet.isolate(at);
    fleet.wait_status(at, at, |own| own["alone"] == true);
    fleet.wait_takes(at, to);
    assert_eq!(fleet.send(at, name, &[to], 500).outcome, Outcome::Ok);
}

#[test]
fn p4_a_removed_datacenter_delivers_only_what_it_alone_has() {
    let server = Customer::start();
    let mut fleet = Fleet::start(&["la", "lv"]);
    server.set_down(true);
    fleet.route("test.example", server.address());
    fleet.run("la", "fleet set --alone-after 5s");
    (0..3).for_each(|n| {
        assert_eq!(fleet.send("lv", &format!("shared{n}"), &["ann"], 500).outcome, Outcome::Ok)
    });
    send_alone(&fleet, "lv", "alone", "bob@test.example");
    fleet.kill("lv");
    fleet.mend();
    fleet.take_over("la", "lv");
    let advice = fleet.run("la", "fleet remove lv");
    server.set_down(false);
    fleet.wait_drained();

    fleet.restart("lv");
    wait_for("its own message", || server.count() > 3);
    fleet.wait_status("lv", "lv", |own| own["state"] == "removed" && own["waiting"].as_u64() < Some(4));
    assert_eq!(
        Vec::from_iter(server.taken().into_iter().map(|it| it.recipient)),
        ["ann", "ann", "ann", "bob"]
    );
    assert!(!wait_said(&fleet, "lv", "fleet status", "3 messages that it had shared").contains("wipe"));
    assert!(fleet.run("lv", "queue list").contains("shared0@"));
    assert!(advice.contains("Before you wipe"), "{advice}");

    // The last cluster says that its mail has no copy, and obeys `never`.
    assert_eq!(fleet.send("la", "last", &["ann"], 500).outcome, Outcome::Ok);
    fleet.wait_log("la", "copies=none");
    fleet.run("la", "fleet set --alone-after never");
    wait_replies(&fleet, "la", "ann", 451);
}

#[test]
fn a_domains_next_owner_gets_no_mail_that_a_lone_datacenter_took() {
    let mut fleet = Fleet::start_with(Setup::new(&["la", "lv"]).with_panel());
    let former = fleet.panel().customer("Former", "acme.example");
    fleet.route("acme.example", "127.0.0.1:9");
    fleet.run("la", "fleet set --alone-after 5s");
    send_alone(&fleet, "lv", "secret", "ann@acme.example");
    fleet.kill("lv");
    fleet.mend();
    fleet.take_over("la", "lv");
    // The data of this one ends after the removal.
    fleet.wait_takes("la", "ann@acme.example");
    let mut slow = Client::connect(1, &fleet.nodes("la").smtp(1)).unwrap();
    let open = slow.open_from("secret", "slow", &["ann@acme.example"], &message("slow", 500)).unwrap();
    fleet.panel().api().delete(&format!("{}?force=true", former.domain_path)).assert_ok();
    assert_eq!(slow.finish(open).outcome, Outcome::Ok);
    let next = fleet.panel().unproven_customer("Next", "acme.example", false);
    fleet.panel().api().post(&format!("{}/assignment", next.domain_path), json!({})).assert_ok();
    fleet.panel().relay_mailboxes(&next, &["ann", "bob"]);

    fleet.restart("lv");
    fleet.wait_well();
    let panel = fleet.panel();
    assert_eq!(fleet.send("lv", "new", &["bob@acme.example"], 500).outcome, Outcome::Ok);
    panel.wait_mail("bob@", 0);
    let is_kept = |at: &&str| fleet.run(at, "queue list").contains("former owner");
    assert!(polled(PATIENCE, || !panel.mails("ann@").is_empty() || ["la", "lv"].iter().all(is_kept)));
    assert!(panel.mails("ann@").is_empty(), "the next owner has got it");
    assert!(!panel.api().get(&format!("{}/queue", next.domain_path)).assert_ok().body.contains("secret@"));

    ["la", "lv"].iter().for_each(|at| drop(fleet.run(at, "queue bounce --all --yes")));
    assert_eq!(fleet.send("lv", "last", &["bob@acme.example"], 500).outcome, Outcome::Ok);
    let log = || panel.api().get(&format!("{}/logs", next.path)).assert_ok().body;
    wait_for("the next owner's log", || log().contains("last@"));
    assert!(!log().contains("ann@"), "{}", log());
}

#[test]
fn two_datacenters_refuse_no_mailbox_that_a_forced_third_has_confirmed() {
    let fleet = Fleet::start(&["la", "lv", "ny"]);
    let server = Customer::start();
    fleet.route("test.example", server.address());
    load(&fleet, "la", &["ann"]);
    wait_replies(&fleet, "lv", "eve", 550);

    // The takeover waits only for the lease of la, so lv has heard ny until just before.
    [("la", "ny"), ("ny", "la")].iter().for_each(|(from, to)| fleet.cut(from, to));
    wait_replies(&fleet, "la", "eve", 451);
    fleet.isolate("ny");
    fleet.run("ny", "fleet take-over la --force --yes");
    wait_for("a change", || fleet.ask("ny", "route set any.example --to 127.0.0.1:3").status.success());
    load(&fleet, "ny", &["ann", "bob"]);
    for at in ["la", "lv"] {
        assert_eq!(
            ["ann", "bob"].map(|name| replies(&fleet, at, name)),
            [[Some(250); 3], [Some(451); 3]],
            "{at}"
        );
    }
    fleet.mend();
    for at in ["la", "lv", "ny"] {
        never_refuses(&fleet, at, "bob");
        wait_replies(&fleet, at, "eve", 550);
    }
}
