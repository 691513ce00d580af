//! The logs of a fleet outlive a datacenter, and a silent store is named.

use jepsen_style_tests::fleet::{Fleet, Setup, polled};
use jepsen_style_tests::panel::{Response, Tenant};
use jepsen_style_tests::run::log_store::{LogStore, shell};
use jepsen_style_tests::tools::{PATIENCE, wait_for};
use serde_json::Value;

use super::{answer, deliveries, evidence_of};
use crate::filter::assert_has;

/// The part of `fleet::fire` in which a customer's logs are in a store in each datacenter.
pub(crate) struct Logs {
    customer: Tenant,
    /// Its messages through la and through lv.
    ids: [String; 2],
    of_la: LogStore,
    _of_lv: LogStore,
}

impl Logs {
    /// Starts the stores one after the other. `None` if their tools are not installed.
    pub(crate) fn store_in_both(fleet: &Fleet) -> Option<Logs> {
        let customer = fleet.panel().relayed_customer("Dale", "dale.example", &["eve"]);
        let prepare = |own: &str, other| {
            LogStore::prepare(&format!("of-{own}"), &[fleet.nodes(own), fleet.nodes(other)], "")
        };
        let mut of_la = prepare("la", "lv")?;
        let mut of_lv = prepare("lv", "la")?;
        of_lv.shell(&format!(
            "sed -i \"s/age1[a-z0-9]*/$(age-keygen -y {})/\" logs.toml",
            of_la.path("superuser.key").display()
        ));
        of_la.start();
        of_la.wait_working(fleet.nodes("la"));
        fleet
            .nodes("la")
            .metrics(1)
            .inspect(|it| assert_has(it, &["log_store_behind_seconds{store=\"of-la\"}"]));
        let ids = ["la", "lv"].map(|at| fleet.send(at, "lab", &["eve@dale.example"], 500).id.unwrap());
        fleet.wait_drained();
        of_la.wait_working(fleet.nodes("la"));
        assert_has(
            &String::from_utf8_lossy(&fleet.ask("la", "logs status").stderr),
            &["no log archive fetches the logs of lv"],
        );
        let evidence = evidence_of(fleet.panel(), &customer);
        assert_has(&answer(&evidence, "Two datacenters"), &["measured: 2 of 2"]);
        assert_has(&answer(&evidence, "Retention"), &["not_met: The logs of lv"]);
        of_lv.start();
        of_lv.wait_working(fleet.nodes("lv"));
        std::thread::sleep(std::time::Duration::from_secs(8));
        let evidence = evidence_of(fleet.panel(), &customer);
        for title in ["Erasure", "Erasure on every node"] {
            assert_has(&answer(&evidence, title), &["measured"]);
        }
        Some(Logs { customer, ids, of_la, _of_lv: of_lv })
    }

    pub(crate) fn are_read_from_the_burnt_datacenters_store(&self, fleet: &Fleet) {
        let api = fleet.panel().api().on(fleet.number("lv", 1));
        wait_for("the heir's panel", || api.get(&self.customer.path).status == 200);
        assert_eq!(self.get(fleet, "logs?outcome=delivered").json()["items"].as_array().unwrap().len(), 2);
        self.get(fleet, &format!("logs/{}", self.ids[0])).assert_text("handed off");
        assert_has(
            &answer(&self.get(fleet, "evidence").json(), "Two machines"),
            &["on one machine", "2 of 2"],
        );
        let mut ids = self.ids.clone();
        ids.sort();
        assert_eq!(deliveries(&self.of_la.export(fleet.nodes("lv"), &self.customer.id)), ids);
    }

    pub(crate) fn name_a_silent_store(&mut self, fleet: &Fleet) {
        self.of_la.kill();
        self.get(fleet, "logs").assert_text("The log archive of la did not answer");
        let mut export = self.of_la.export_command(fleet.nodes("lv"), &self.customer.id);
        assert_has(
            &String::from_utf8_lossy(&export.output().unwrap().stderr),
            &["the log archive of-la", "it does not answer"],
        );
        assert_has(
            &String::from_utf8_lossy(&export.arg("--partial").output().unwrap().stdout),
            &["left out: the log archive of-la"],
        );
        // A restart does not hide its lag.
        let behind_s = || {
            let status: Value = serde_json::from_slice(&fleet.ask("lv", "logs status --json").stdout).ok()?;
            status["stores"][0]["behind_s"].as_u64()
        };
        assert!(polled(PATIENCE, || behind_s().is_none()), "its silence does not show");
        self.of_la.start();
        wait_for("its return", || behind_s().inspect(|lag| assert!(*lag >= 10, "{lag}")).is_some());
        self.of_la.kill();
    }

    /// After the removal of la, its store reports that nothing more will come, and can be forgotten.
    pub(crate) fn end_with_a_gap(&mut self, fleet: &Fleet) {
        self.get(fleet, "evidence").assert_text("its log archive did not answer");
        self.of_la.start();
        wait_for("the gap at its end", || {
            self.get(fleet, "evidence").body.contains("nothing later was fetched")
        });
        self.of_la.kill();
        assert!(polled(PATIENCE, || fleet.ask("lv", "logs forget of-la").status.success()), "it stays");
        fleet.run("lv", "logs verify");
    }

    /// Asks lv for a path of the customer.
    fn get(&self, fleet: &Fleet, rest: &str) -> Response {
        let api = fleet.panel().api().on(fleet.number("lv", 1));
        api.get(&format!("{}/{rest}", self.customer.path)).assert_ok()
    }
}

#[test]
fn mail_in_one_datacenter_and_a_datacenter_with_other_settings_show_in_the_evidence() {
    let mut fleet = Fleet::start_with(Setup::new(&["la", "lv"]).with_panel());
    let acme = fleet.panel().relayed_customer("Acme", "acme.example", &["ann"]);
    let shows = |fleet: &Fleet, title, words: &str| {
        wait_for(title, || answer(&evidence_of(fleet.panel(), &acme), title).starts_with(words));
    };
    shows(&fleet, "Loss of a site", "configured");
    shows(&fleet, "Versions and settings", "configured");
    fleet.run("la", "fleet set --alone-after 5s");
    fleet.kill("lv");
    fleet.panel().server.set_down(true);
    wait_for("la to stand alone", || fleet.send("la", "lab", &["ann@acme.example"], 500).id.is_some());
    shows(&fleet, "Two datacenters", "not_met");

    shell(fleet.nodes("lv").dir(), "sed -i '/^erase_within/s/\".*\"/\"1m\"/' node-?.toml");
    fleet.restart("lv");
    shows(&fleet, "Versions and settings", "not_met");
}
