//! `holdfast demo --datacenters 3`, and drills in a fleet.

use std::process::Stdio;

use jepsen_style_tests::checkers::judge;
use jepsen_style_tests::fleet::{Fleet, Setup};
use jepsen_style_tests::run::customer::Customer;
use jepsen_style_tests::run::nodes::holdfast;
use jepsen_style_tests::tools::wait_for;
use serde_json::Value;

#[test]
fn p1_the_demo_destroys_a_datacenter_and_loses_nothing() {
    let output = holdfast(&["demo", "--datacenters=3", "--messages", "300", "--rate", "30", "--json"]);
    let said = [&output.stdout, &output.stderr].map(|bytes| String::from_utf8_lossy(bytes)).concat();
    assert!(output.status.success(), "{said}");
    let result: Value = serde_json::from_slice(&output.stdout).unwrap();
    let count = |name: &str| result[name].as_u64().unwrap();
    assert_eq!([count("accepted"), count("lost"), count("bodies_readable_after_erasure")], [300, 0, 0]);
    assert!(count("waiting_when_destroyed") > 0 && count("adopted") > 0, "{said}");
}

/// The words of a drill whose report goes to the fleet's own directory.
fn drill(fleet: &Fleet, words: &str) -> String {
    format!("drill {words} --rate 9 --timeout 80s --out {}", fleet.scratch().join("reports").display())
}

fn assert_refused(fleet: &Fleet, words: &str, reason: &str) {
    let output = fleet.ask("ams", &drill(fleet, words));
    let said = String::from_utf8_lossy(&output.stderr);
    assert!(
        output.status.code() == Some(1) && said.contains("drill refused") && said.contains(reason),
        "{said}"
    );
}

fn has_drill_route(fleet: &Fleet) -> bool {
    let ask =
        |name: &String| fleet.nodes(name).command(&["route", "list"]).env_remove("HOLDFAST_FLEET").output();
    fleet
        .names()
        .iter()
        .any(|name| String::from_utf8_lossy(&ask(name).unwrap().stdout).contains(".drill.invalid"))
}

#[test]
fn p1_drills_lose_a_datacenter_and_run_one_alone_but_only_in_a_fit_fleet() {
    let edit = |name: &str, _, text| format!("{text}\n[drill]\nallow_faults = {}\n", name != "mad");
    let mut fleet = Fleet::start_with(Setup::new(&["ams", "fra", "mad"]).with_edit(edit));
    an_unfit_fleet_loses_no_datacenter(&fleet);
    a_datacenter_returns_when_the_command_dies(&mut fleet);
    the_primarys_heir_delivers_the_customers_mail_too(&fleet);
    the_last_datacenter_runs_alone(&fleet);
    a_fleet_of_two_loses_no_datacenter(&fleet);
}

fn an_unfit_fleet_loses_no_datacenter(fleet: &Fleet) {
    assert_refused(fleet, "datacenter-loss lis", "choose from ams, fra, mad");
    assert_refused(fleet, "datacenter-loss mad", "allows no faults");
    fleet.isolate("mad");
    fleet.wait_status("ams", "mad", |line| line["state"] != "open");
    assert_refused(fleet, "datacenter-loss fra", "mad");
    fleet.mend();
    fleet.wait_well();
    assert!(!has_drill_route(fleet) && !fleet.nodes("fra").stderr(1).contains("fault crash"));
}

fn a_datacenter_returns_when_the_command_dies(fleet: &mut Fleet) {
    let words = drill(fleet, "datacenter-loss fra");
    let mut command = fleet.nodes("ams").command(&Vec::from_iter(words.split(' ')));
    let mut running = command.stdout(Stdio::null()).spawn().unwrap();
    let all_say = |fleet: &Fleet, text: &str| (1..=3).all(|id| fleet.nodes("fra").stderr(id).contains(text));
    wait_for("the crash", || all_say(fleet, "fault crash begins"));
    running.kill().and_then(|()| running.wait()).unwrap();
    wait_for("the dead man's switch", || all_say(fleet, "fault crash has ended"));
    fleet.wait_well();
    fleet.wait_drained();
    assert!((1..=3).all(|id| fleet.nodes_mut("fra").is_running(id)));
}

fn the_primarys_heir_delivers_the_customers_mail_too(fleet: &Fleet) {
    let customer = Customer::start();
    customer.set_down(true);
    fleet.route("test.example", customer.address());
    // Without any route that works, the verdict would be `unchecked`.
    fleet.route("other.example", Customer::start().address());
    let history = [fleet.send("ams", "real", &["ann"], 2_000)];

    let result: Value =
        serde_json::from_str(&fleet.run("mad", &drill(fleet, "datacenter-loss ams --json"))).unwrap();
    println!("{}", result["checks"]);
    assert_eq!((&result["verdict"], &result["datacenter"]), (&"kept".into(), &"ams".into()));
    assert_eq!(result["faults"][0]["take_over"]["done"]["heir"], "fra");
    assert_eq!((result["nodes"][8]["name"].as_str(), result["lost"].as_u64()), (Some("mad/3"), Some(0)));
    let page = std::fs::read_to_string(result["report"].as_str().unwrap()).unwrap();
    assert!(page.contains("Another datacenter takes over") && page.contains("Balance of mad"));
    fleet.wait_log("fra", &format!("{}: adopted, from=ams", history[0].id.as_deref().unwrap()));
    customer.set_down(false);
    fleet.wait_drained();
    judge(&history, &customer.taken()).assert_good();
    assert!(customer.count() == 1 && !has_drill_route(fleet));

    // `ams` is a replica now, and has its own drills.
    fleet.run("ams", &drill(fleet, "leader-crash --for 1s"));
    let units =
        fleet.nodes("ams").command(&["drill", "schedule", "datacenter-loss"]).args(["--", "fra"]).output();
    let units = String::from_utf8(units.unwrap().stdout).unwrap();
    assert!(units.contains(&format!("Environment=HOLDFAST_FLEET={}\n", fleet.dir().display())), "{units}");
    fleet.wait_well();
}

fn the_last_datacenter_runs_alone(fleet: &Fleet) {
    assert_refused(fleet, "run-alone mad", "add --allow-outage");
    fleet.run("ams", "fleet set --alone-after never");
    assert_refused(fleet, "run-alone mad --allow-outage", "no mail for over 5 minutes");
    fleet.run("ams", "fleet set --alone-after 5s");
    let said = fleet.run("ams", &drill(fleet, "run-alone mad --allow-outage --for 3s"));
    println!("{said}");
    assert!(said.contains("mad delivered the") && said.contains("to get mail accepted again"));
    assert!(fleet.status("ams", "mad")["primary"] == true && !has_drill_route(fleet));
    fleet.wait_well();
}

fn a_fleet_of_two_loses_no_datacenter(fleet: &Fleet) {
    fleet.run("ams", "fleet drain fra");
    assert_refused(fleet, "datacenter-loss ams", "fra");
    fleet.run("ams", "fleet remove fra");
    assert_refused(fleet, "datacenter-loss ams", "needs a fleet of three");
}

/// Its 18 nodes fill two cores, and the drill judges times.
mod alone {
    use super::*;

    #[test]
    fn p1_a_drill_loses_all_clusters_of_a_datacenter() {
        let setup = Setup::of_cells(&["ams", "fra", "mad"], 2).without_relays();
        let fleet =
            Fleet::start_with(setup.with_edit(|_, _, text| text + "\n[drill]\nallow_faults = true\n"));
        let words = drill(&fleet, "datacenter-loss fra --json").replace("--rate 9", "--rate 18");
        let result: Value = serde_json::from_str(&fleet.run("mad2", &words)).unwrap();
        println!("{}", result["checks"]);
        assert_eq!((&result["verdict"], &result["lost"]), (&"kept".into(), &0.into()));
        for (lost, cell) in [("fra", 1), ("fra2", 2)] {
            let line = format!(": adopted, from={lost}");
            assert!(fleet.of_cell(cell).iter().any(|name| fleet.maillog(name).contains(&line)), "{lost}");
        }
        fleet.wait_well();
        assert!(!has_drill_route(&fleet));
    }
}
