//! Prometheus scrapes a fleet with the files of `config/monitoring`, and its alerts turn red.

use jepsen_style_tests::fleet::{Fleet, Setup};
use jepsen_style_tests::run::customer::Customer;
use jepsen_style_tests::run::nodes::QUIET_POSTMASTER;
use jepsen_style_tests::run::sender::Client;
use jepsen_style_tests::tools::{programs, wait_for};

use super::tools::{Operator, send};
use crate::common::tools::said;
use crate::tools::monitoring::{Prometheus, assert_dashboard_and_manual};

const CONFIG: &str = include_str!("../../../../config/monitoring/prometheus-fleet.yml");
const DASHBOARD: &str = include_str!("../../../../config/monitoring/fleet-dashboard.json");
const ALERTS: &str = include_str!("../../../../config/monitoring/alerts.yml");
/// Alerts that come and go with the faults' timing, or with this machine's disk.
const OF_STEERING: [&str; 4] =
    ["FleetUnavailable", "ProbesFailing", "DatacenterFlapping", "DatacenterLoaded"];

/// Waits until, of the fleet's alerts, all of `red` fire and none of the others but those in `either`.
#[track_caller]
fn wait_alerts(prometheus: &Prometheus, red: &str, either: &str) {
    let (_, rules) = ALERTS.split_once("holdfast-fleet").unwrap();
    let names = rules.lines().filter_map(|line| line.trim().strip_prefix("- alert: Holdfast"));
    let names = Vec::from_iter(names.filter(|name| !either.contains(name) && !OF_STEERING.contains(name)));
    wait_for(&format!("exactly these alerts: {red}"), || {
        let firing = prometheus.alerts();
        names.iter().all(|name| firing.contains(&format!("Holdfast{name}")) == red.contains(name))
    });
}

/// Has the fleet probe the node's SMTP port.
pub(crate) fn probed(_: &str, _: u64, text: String) -> String {
    let (_, listen) = text.split_once("[smtp]\nlisten = [\"").unwrap();
    let (ip, port) = listen.split_once('"').and_then(|(address, _)| address.split_once(':')).unwrap();
    text.replace("[fleet]\n", &format!("[fleet]\npublic = [\"{ip}\"]\npublic_port = {port}\nprobe = true\n"))
}

/// Has Prometheus scrape the datacenters la and lv, if it is installed.
pub(crate) fn scrape(fleet: &Fleet) -> Option<Prometheus> {
    programs(&["prometheus", "promtool", "curl", "bash"])?;
    Operator::of(fleet).expect("pki operator prometheus --role read", 0, "lv/pki/operator-prometheus.pem");
    let mut config = CONFIG.replace("15s", "1s");
    for name in ["la", "lv"] {
        for node in fleet.nodes(name).wait_healthy()["nodes"].as_array().unwrap() {
            config = config
                .replace(&format!("{name}{}.example.org:2520", node["id"]), node["admin"].as_str().unwrap());
        }
    }
    Some(Prometheus::start_in(fleet.scratch(), &config))
}

#[test]
fn each_fault_of_a_fleet_raises_its_alert() {
    let customer = Customer::start();
    customer.set_down(true);
    let mut fleet = Fleet::start_with(Setup::new(&["la", "lv"]).with_edit(probed));
    fleet.route("test.example", customer.address());
    fleet.run("la", "fleet set --alone-after never");
    let Some(prometheus) = scrape(&fleet) else { return };
    send(&fleet, "la", "shared", 900);
    prometheus.wait("count(holdfast_fleet_copies{datacenter='lv', job='holdfast'} == 1) == 6");
    wait_alerts(&prometheus, "", "");
    prometheus.wait("min(holdfast_fleet_available) == 1");
    assert_dashboard_and_manual(&prometheus, DASHBOARD, true);

    fleet.isolate("la");
    wait_alerts(&prometheus, "DatacenterSilent NoLease", "FleetSettingsBehind");
    wait_for("the probes to fail", || prometheus.alerts().contains("HoldfastFleetUnavailable"));
    fleet.run("la", "fleet set --alone-after 5s");
    wait_alerts(&prometheus, "DatacenterSilent StandingAlone", "FleetSettingsBehind NoLease");
    send(&fleet, "la", "alone", 900);
    wait_alerts(&prometheus, "DatacenterSilent StandingAlone MailUncopied", "FleetSettingsBehind");
    fleet.fill("lv", true);
    fleet.mend();
    wait_alerts(&prometheus, "KeeperBehind MailUncopied", "StandingAlone FleetSettingsBehind");
    fleet.fill("lv", false);
    wait_alerts(&prometheus, "", "");

    fleet.burn("la");
    fleet.take_over("lv", "la");
    wait_alerts(&prometheus, "DatacenterLost", "StandingAlone MailUncopied");
    prometheus.wait("holdfast_fleet_adopted_messages_total{datacenter='lv'} == 2");
}

#[test]
fn mail_that_nears_its_end_in_a_replica_fails_the_check_and_the_postmaster_hears_of_it() {
    let server = Customer::start();
    let office = Customer::start();
    let edit = |_: &str, _, text: String| {
        let text = Vec::from_iter(text.lines().filter(|it| !it.starts_with("postmaster "))).join("\n") + "\n";
        text.replace(QUIET_POSTMASTER, "postmaster_notice = \"4s\"\n")
            .replace("[smtp]\n", "[smtp]\npostmaster = \"ops@test.example\"\n")
    };
    let fleet = Fleet::start_with(Setup::new(&["la", "lv"]).with_edit(edit));
    office.set_down(true);
    fleet.route("test.example", office.address());
    fleet.run("la", &format!("route set clinic.example --to {} --lifetime 4s", server.address()));
    fleet.wait_well();
    let mut client = Client::connect(1, &fleet.nodes("lv").smtp(1)).unwrap();
    for line in ["MAIL FROM:<>", "RCPT TO:<no@clinic.example>", "DATA", "Subject: a test\r\n\r\ntext\r\n."] {
        assert!(client.say(&format!("{line}\r\n")).unwrap() < 400, "{line}: {}", client.text());
    }
    wait_for("a failing check", || {
        let check = fleet.ask("la", "fleet status --check");
        !check.status.success()
            && said(&check).contains("of lv: rejected mail under the route clinic.example")
    });
    office.set_down(false);
    wait_for("the end of the mail", || fleet.nodes("lv").queued() == Some(0));
    let mut notices = office.taken().into_iter().map(|it| String::from_utf8_lossy(&it.octets).into_owned());
    assert!(notices.any(|it| it.contains("rejected mail for clinic.example")));
    fleet.wait_well();
}
