//! Directories, aliases and single sign-on outlive a leader, all disks, a datacenter and an upgrade.

use std::io::Read;

use jepsen_style_tests::fleet::{Fleet, polled};
use jepsen_style_tests::panel::{DIRECTORIES_LEVEL, Panel};
use jepsen_style_tests::peers::odd_directory::OddDirectory;
use jepsen_style_tests::peers::odd_issuer::OddIssuer;
use jepsen_style_tests::peers::tls_server::with_port;
use jepsen_style_tests::tools::{PATIENCE, wait_for};
use serde_json::{Value, json};

use super::sso::{pass, set_up};
use super::{acme, people, reply};
use crate::authentication::said;

/// Gives a customer all three, and leaves a run hanging. Returns the login address.
fn furnish(panel: &Panel, server: &OddDirectory, issuer: &OddIssuer) -> String {
    let acme = acme(panel);
    panel
        .api()
        .patch(&panel.domain(&acme, "alias.example"), json!({ "alias_of": "acme.example" }))
        .assert_ok();
    server.set(people(0..20));
    let path = panel.synced_directory(&acme, server.settings());
    let login = set_up(panel, &acme, issuer);
    let binds = server.binds();
    server.set_script(|_, stream| stream.read_exact(&mut [0]));
    panel.api().post(&format!("{path}/sync?wait=0"), Value::Null).assert_ok();
    wait_for("the run", || server.binds() > binds);
    server.set(people(0..21));
    login
}

#[test]
fn p1_a_run_outlives_its_leader_and_the_settings_outlive_all_disks() {
    let server = OddDirectory::start();
    let issuer = OddIssuer::start();
    let mut panel = Panel::start_with(&|_, text| issuer.admitted_in(&with_port(&text, server.port)));
    let login = furnish(&panel, &server, &issuer);
    let leader = panel.nodes.wait_leader();
    panel.nodes.kill(leader);
    panel.nodes.start(leader);
    panel.nodes.wait_healthy();
    wait_for("the repeated run", || reply(&panel, "p20@alias.example") == 250);
    let file = panel.nodes.dir().join("all.backup").display().to_string();
    said(&panel, &format!("backup {file}"));
    panel.nodes.kill_all();
    server.set(people(0..22));
    for id in 1..=3 {
        std::fs::remove_dir_all(panel.nodes.data(id)).unwrap();
        panel.nodes.start(id);
    }
    panel.nodes.wait_healthy();
    panel.nodes.wait_level(DIRECTORIES_LEVEL);
    said(&panel, &format!("restore {file} --yes"));
    said(&panel, "restore --finish");
    wait_for("the next run", || reply(&panel, "p21@alias.example") == 250);
    assert_eq!(reply(&panel, "p22@alias.example"), 550);
    pass(&issuer, &panel.browser(), &login, "ann").assert_text("ann@people.example");
}

/// The part of `fleet::fire` in which a customer has a directory, an alias and single sign-on.
pub(crate) struct Directory<'a> {
    issuer: &'a OddIssuer,
    login: String,
}

impl<'a> Directory<'a> {
    pub(crate) fn leave_a_run_hanging(fleet: &Fleet, server: &OddDirectory, issuer: &'a OddIssuer) -> Self {
        let directory = Directory { issuer, login: furnish(fleet.panel(), server, issuer) };
        directory.log_in(fleet);
        directory
    }

    pub(crate) fn refuses_no_mailbox_that_la_may_know(&self, fleet: &Fleet) {
        assert_ne!(fleet.recipient_reply("lv", 2, "p21@alias.example"), Some(550));
    }

    pub(crate) fn goes_on_at_the_heir(&self, fleet: &Fleet) {
        let replies =
            || ["p20@alias.example", "p21@alias.example"].map(|to| fleet.recipient_reply("lv", 2, to));
        assert!(polled(2 * PATIENCE, || replies() == [Some(250), Some(550)]), "{:?}", replies());
        println!("{}", fleet.run("lv", "directory list acme.example"));
        self.log_in(fleet);
    }

    fn log_in(&self, fleet: &Fleet) {
        let browser = fleet.panel().browser().on(fleet.number("lv", 1));
        pass(self.issuer, &browser, &self.login, "ann").assert_text("ann@people.example");
    }
}
