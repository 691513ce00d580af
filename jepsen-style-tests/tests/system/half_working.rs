//! One cell of the matrix of faults for each way to fail, on real processes and the kernel's
//! network.
//!
//! The simulation judges the times. These tests show that the probes see the real thing.

use std::time::Duration;

use jepsen_style_tests::checkers::history::{Outcome, Sent};
use jepsen_style_tests::checkers::judge;
use jepsen_style_tests::machines::hosts::{self, Hosts};
use jepsen_style_tests::machines::links::Links;
use jepsen_style_tests::peers::zone_server::ZoneServer;
use jepsen_style_tests::run::customer::Customer;
use jepsen_style_tests::run::nodes::Nodes;
use jepsen_style_tests::run::sender::{Client, message};
use jepsen_style_tests::tools::wait_for;

use crate::audit;

/// Three machines, whose mail goes to a named host.
struct Site {
    hosts: Hosts,
    nodes: Nodes,
    customer: Customer,
    leader: u64,
    followers: [u64; 2],
    sent: Vec<Sent>,
}

impl Site {
    fn start() -> Option<Site> {
        let hosts = hosts::are_own().then(|| Hosts::new(3, None).unwrap())?;
        let outside = format!("{}:0", Hosts::OUTSIDE);
        let customer = Customer::start_at(&outside);
        let zone = ZoneServer::start_at(&outside);
        zone.set("mail.test.example", "A", &[&Hosts::OUTSIDE.to_string()]);
        let dns = format!("\n[dns]\nservers = [\"{}\"]\ndnssec = \"off\"\n", zone.address());
        let mut nodes = Nodes::prepare_on_hosts(|_, text| text + &dns);
        (1..=3).for_each(|id| nodes.start(id));
        nodes.wait_accepting();
        let port = customer.address().rsplit(':').next().unwrap();
        nodes.route("test.example", &format!("mail.test.example:{port}"));
        let leader = nodes.wait_leader();
        let followers = [leader % 3 + 1, (leader + 1) % 3 + 1];
        let site = Site { hosts, nodes, customer, leader, followers, sent: Vec::new() };
        site.wait_green();
        Some(site)
    }

    /// Drops the packets that reach node `id` and match `rule`.
    fn drop_packets(&self, id: u64, rule: &str) {
        let rule = format!("add rule ip links in iifname eth0 {rule} drop");
        assert!(Hosts::command(id).args(["nft", &rule]).status().unwrap().success(), "{rule}");
    }

    /// Restarts a follower with one piece of its node file replaced.
    fn restart_with(&mut self, id: u64, from: &str, to: &str) {
        self.nodes.kill(id);
        let text = std::fs::read_to_string(self.nodes.config(id)).unwrap();
        assert!(text.contains(from), "{from}");
        std::fs::write(self.nodes.config(id), text.replace(from, to)).unwrap();
        self.nodes.start(id);
    }

    fn is_red_with(&self, words: &str) -> bool {
        let output = self.nodes.ask(&["status", "--check"]);
        output.status.code() == Some(1) && String::from_utf8_lossy(&output.stdout).contains(words)
    }

    fn wait_red(&self, words: &str) {
        wait_for(words, || self.is_red_with(words));
    }

    fn wait_green(&self) {
        wait_for("a green status", || self.nodes.ask(&["status", "--check"]).status.success());
    }

    fn wait_for_another_leader(&self) {
        wait_for("another leader", || self.nodes.leader().is_some_and(|it| it != self.leader));
    }

    /// Sends to node `id` until it takes a message, and waits until the customer has all.
    fn relay_at(&mut self, id: u64) {
        wait_for("a 250", || {
            let name = format!("m{:04}", self.sent.len());
            let Ok(mut client) = Client::connect(id, &self.nodes.smtp(id)) else { return false };
            self.sent.push(client.transact(&name, &["r"], &message(&name, 900)));
            self.sent.last().is_some_and(|it| it.outcome == Outcome::Ok)
        });
        let accepted = self.sent.iter().filter(|it| it.outcome == Outcome::Ok).count();
        wait_for("the delivery", || self.customer.count() >= accepted);
    }

    /// Mends the network, and checks that all is well again without an operator.
    fn finish(self) {
        self.hosts.mend().unwrap();
        self.wait_green();
        self.nodes.wait_drained();
        judge(&self.sent, &self.customer.taken()).assert_good();
    }
}

#[test]
fn a_slow_follower_is_named_and_elects_a_leader() {
    let Some(mut site) = Site::start() else { return };
    let [slow, well] = site.followers;
    site.restart_with(slow, "[storage]", "[storage]\nsync_delay = \"1s\"");
    let problem = format!("node {slow}: its disk takes over 1s to sync");
    site.wait_red(&problem);
    let plan = site.nodes.ask(&["upgrade", "plan", "--json"]);
    assert!(String::from_utf8_lossy(&plan.stdout).contains(&problem), "{plan:?}");
    let drain = site.nodes.ask(&["node", "drain", &well.to_string()]);
    assert!(String::from_utf8_lossy(&drain.stderr).contains("its disk takes"), "{drain:?}");
    let metric = || site.nodes.metrics(slow).unwrap_or_default();
    wait_for("the metric", || metric().contains("holdfast_work_failing{work=\"sync\"} 1"));
    site.nodes.kill(site.leader);
    site.relay_at(well);
    site.nodes.start(site.leader);
    site.restart_with(slow, "sync_delay = \"1s\"", "");
    site.finish();
}

#[test]
fn a_full_follower_is_named() {
    let Some(mut site) = Site::start() else { return };
    let [full, well] = site.followers;
    let usual = "reserve_bytes = \"16MiB\"";
    let huge = "reserve_bytes = \"900000GiB\"";
    site.restart_with(full, usual, huge);
    site.wait_red(&format!("node {full} accepts no mail: no room"));
    site.relay_at(well);
    // The panel on this node reads the same verdict.
    audit::issue(&site.nodes, "reader", "read");
    let status = audit::answer(&site.nodes, full, "reader", r#"{"request":"status"}"#);
    assert!(status.starts_with(r#"{"item":{"accepting":true"#), "it speaks for its cluster: {status}");
    site.restart_with(full, huge, usual);
    site.finish();
}

#[test]
fn a_leader_whose_name_server_hangs_steps_aside() {
    let Some(mut site) = Site::start() else { return };
    site.drop_packets(site.leader, "meta l4proto udp");
    site.relay_at(site.leader);
    site.wait_for_another_leader();
    site.wait_red(&format!("node {}: its name servers give no answer", site.leader));
    site.finish();
}

#[test]
fn a_leader_that_nobody_can_call_steps_aside() {
    let Some(mut site) = Site::start() else { return };
    site.drop_packets(site.leader, "tcp dport 2510");
    site.wait_red("cannot call it");
    site.followers.into_iter().for_each(|id| site.relay_at(id));
    site.wait_red(&format!("PROBLEM: node {}", site.leader));
    site.finish();
}

#[test]
fn a_node_behind_a_wrong_mtu_does_not_speak_for_its_cluster() {
    let Some(mut site) = Site::start() else { return };
    // The command asks node 1 first.
    site.drop_packets(
        1,
        &format!("ip saddr {}-{} meta length gt 1400", Hosts::address(2), Hosts::address(3)),
    );
    site.wait_red("PROBLEM: node 1");
    site.relay_at(2);
    site.drop_packets(1, "tcp dport 2510");
    site.drop_packets(1, "tcp sport 2510");
    wait_for("the view of the others", || site.is_red_with("PROBLEM: node 1 does not answer"));
    site.finish();
}

#[test]
fn a_follower_behind_a_narrow_link_is_named() {
    let Some(mut site) = Site::start() else { return };
    let [narrow, well] = site.followers;
    let peers = format!("ip saddr {}-{}", Hosts::address(1), Hosts::address(3));
    site.drop_packets(narrow, &format!("{peers} limit rate over 1 kbytes/second"));
    site.wait_red(&format!("PROBLEM: node {narrow}"));
    site.relay_at(well);
    site.finish();
}

#[test]
fn a_flapping_follower_stays_named_between_its_outages() {
    let Some(mut site) = Site::start() else { return };
    let [flapping, well] = site.followers;
    wait_for("a problem while the node runs", || {
        for is_paused in [true, false] {
            site.nodes.pause(flapping, is_paused);
            std::thread::sleep(Duration::from_secs(4));
        }
        site.is_red_with("cannot call")
    });
    site.relay_at(well);
    site.finish();
}
