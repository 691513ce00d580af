//! `holdfast drill` against real nodes, each on a machine of its own.

use std::fs::{self, File};
use std::io::Write;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use jepsen_style_tests::checkers::judge;
use jepsen_style_tests::machines::hosts::{self, Hosts};
use jepsen_style_tests::machines::links::Links;
use jepsen_style_tests::run::customer::Customer;
use jepsen_style_tests::run::nodes::{Nodes, binary, holdfast};
use jepsen_style_tests::run::sender::{Client, message};
use jepsen_style_tests::tools::{files_contain, program, secret, signal, wait_for, wait_within};
use serde_json::Value;

use crate::log_store::{answer, evidence_of_service};

mod half_working;
mod verdicts;

/// The promise of the dead man's switch.
const HEALS_WITHIN: Duration = Duration::from_secs(10);
/// The operator's machine, for [`Links::cut`].
const OPERATOR: u64 = Hosts::OUTSIDE.octets()[3] as u64;

/// Starts three nodes that allow faults and have the default timeouts. Node 3 encrypts its log.
fn cluster(edit: fn(String) -> String) -> Option<(Hosts, Nodes)> {
    if !hosts::are_own() {
        return None;
    }
    let hosts = Hosts::new(3, None).expect("namespaces can be made");
    let mut nodes = Nodes::prepare_on_hosts(|id, text| {
        let key = if id == 3 { "[storage]\nkey_file = \"at-rest.key\"" } else { "[storage]" };
        let text =
            text.replace("erase_within = \"3s\"\naccept_timeout = \"5s\"\n", "").replace("[storage]", key);
        edit(text + "\n[drill]\nallow_faults = true\n")
    });
    secret(&nodes.dir().join("at-rest.key"), &"5a".repeat(32));
    (1..=3).for_each(|id| nodes.start(id));
    wait_whole(&nodes);
    Some((hosts, nodes))
}

fn wait_whole(nodes: &Nodes) {
    nodes.wait_accepting();
    wait_for("all nodes to take mail", || {
        let status = nodes.status().unwrap_or_default();
        (0..3).all(|n| status["nodes"][n]["accepting"] == true)
    });
}

fn routes(nodes: &Nodes) -> String {
    let output = nodes.ask(&["route", "list", "--json"]);
    assert!(output.status.success(), "{output:?}");
    String::from_utf8_lossy(&output.stdout).into()
}

fn count_logged(nodes: &Nodes, text: &str) -> usize {
    (1..=3).map(|id| nodes.stderr(id).matches(text).count()).sum()
}

/// A running `holdfast drill ... --json`.
struct Drill {
    child: Child,
    /// Its standard error; standard output has the extension `out`.
    log: PathBuf,
}

impl Drill {
    fn start(nodes: &Nodes, words: &str) -> Drill {
        let log = nodes.dir().join(words.replace([' ', '.'], "_"));
        let child = Command::new(binary())
            .arg("drill")
            .args(words.split(' '))
            .arg("--json")
            .env("HOLDFAST_CONFIG", nodes.config(1))
            .current_dir(nodes.dir())
            .stdin(Stdio::piped())
            .stdout(File::create(log.with_extension("out")).expect("a file of our own"))
            .stderr(File::create(&log).expect("a file of our own"))
            .spawn();
        Drill { child: child.expect("the binary runs"), log }
    }

    fn said(&self) -> String {
        fs::read_to_string(&self.log).unwrap_or_default()
    }

    fn has_ended(&mut self) -> bool {
        !matches!(self.child.try_wait(), Ok(None))
    }

    fn wait_for(&mut self, text: &str) {
        wait_for(text, || self.has_ended() || self.said().contains(text));
        assert!(self.said().contains(text), "no `{text}`");
    }

    fn domain(&self) -> String {
        self.said().split(' ').find(|word| word.ends_with(".drill.invalid")).expect("a route").into()
    }

    fn signal(&self, name: &str) {
        signal(name, self.child.id());
    }

    fn finish(&mut self, status: i32) -> Value {
        wait_for("the drill to end", || self.has_ended());
        let printed = fs::read(self.log.with_extension("out")).unwrap_or_default();
        let result: Value = serde_json::from_slice(&printed).unwrap_or_default();
        assert_eq!(
            self.child.wait().ok().and_then(|status| status.code()),
            Some(status),
            "{:#}",
            result["checks"]
        );
        result
    }

    fn is_refused(&mut self, why: &str) {
        self.wait_for(why);
        assert!(self.finish(1).is_null() && !self.said().contains("FAULT"));
    }

    fn report(&self, result: &Value) -> String {
        let path = self.log.with_file_name(result["report"].as_str().expect("a report"));
        let beside = fs::read(path.with_extension("json")).expect("JSON beside the report");
        assert_eq!(serde_json::from_slice::<Value>(&beside).ok().as_ref(), Some(result));
        fs::read_to_string(path).expect("a report")
    }

    /// Expects the verdict "kept", and compares it with the nodes' logs and files.
    fn is_kept(&mut self, nodes: &Nodes) -> Value {
        let result = self.finish(0);
        let id = result["id"].as_str().expect("an id");
        let accepted = result["accepted"].as_u64();
        assert!(result["verdict"] == "kept" && result["lost"] == 0 && result["bodies_readable"] == 0);
        assert!(accepted > Some(0) && result["delivered"].as_u64() == accepted);
        let handed_off = |when: &str| result[when]["handed_off"].as_u64().expect("a balance");
        assert!(Some(handed_off("after") - handed_off("before")) >= accepted);
        for node in 1..=3 {
            assert!(nodes.maillog(node).contains(id), "node {node} got no test mail");
            assert!(!files_contain(&nodes.data(node), format!("canary-{id}").as_bytes()));
        }
        let page = self.report(&result);
        let headline = result["headline"].as_str().expect("a headline");
        assert_eq!(headline.contains("All promises were kept"), not_shown(&result).is_empty(), "{headline}");
        assert!(page.contains(headline) && page.contains("<svg"));
        assert!(!["<script", "src=", "href=", "url("].iter().any(|outside| page.contains(outside)));
        result
    }
}

impl Drop for Drill {
    fn drop(&mut self) {
        eprintln!("--- {}\n{}", self.log.display(), self.said());
        drop(self.child.kill());
        drop(self.child.wait());
    }
}

fn with_verdict<'a>(result: &'a Value, verdict: &str) -> Vec<&'a str> {
    let checks = result["checks"].as_array().into_iter().flatten();
    checks.filter(|check| check["verdict"] == verdict).filter_map(|check| check["name"].as_str()).collect()
}

fn not_shown(result: &Value) -> Vec<&str> {
    result["not_shown"].as_array().into_iter().flatten().filter_map(|it| it["name"].as_str()).collect()
}

/// Runs drills while a customer's mail waits. A case has the drill, a line of its timeline, the
/// number of node starts, and whether the leader must change.
fn run_beside_a_customer(cases: &[(&str, &str, usize, bool)]) {
    let Some((_hosts, nodes)) = cluster(|text| text) else { return };
    let customer = Customer::start_at(&format!("{}:0", Hosts::OUTSIDE));
    customer.set_down(true);
    nodes.route("test.example", customer.address());
    nodes.route("*", customer.address());
    let other = Customer::start_at(&format!("{}:0", Hosts::OUTSIDE));
    nodes.route("other.example", other.address());
    let routes_before = routes(&nodes);
    let mut history = Vec::new();
    for (name, line, starts, changes_leader) in cases {
        let term = nodes.term();
        let started = count_logged(&nodes, "serving node=");
        let mut client = Client::connect(1, &nodes.smtp(1)).expect("node 1 serves");
        history.push(client.transact(name, &["r"], &message(name, 900)));
        drop(client);
        let mut drill = Drill::start(&nodes, &format!("{name} --for 500ms --rate 15"));
        drill.wait_for(line);
        let result = drill.is_kept(&nodes);
        assert_eq!(result["after"]["waiting"], history.len());
        assert_eq!(not_shown(&result), ["customer_mail", "all_routes"]);
        assert_eq!(count_logged(&nodes, "serving node="), started + starts, "{name}");
        assert!(!changes_leader || nodes.term() > term, "{name}");
        wait_for("the drill's route to go", || routes(&nodes) == routes_before);
    }
    customer.set_down(false);
    nodes.wait_drained();
    assert_eq!(customer.count(), cases.len());
    judge(&history, &customer.taken()).assert_good();
}

#[test]
fn drills_that_fail_the_leader_keep_every_promise() {
    run_beside_a_customer(&[
        ("leader-crash", "does not answer", 1, true),
        ("freeze", "does not answer", 0, true),
        ("isolate-leader", "the leader, is cut off", 0, true),
    ]);
}

#[test]
fn drills_of_maintenance_and_outages_keep_every_promise() {
    run_beside_a_customer(&[
        ("handover", "leads (term", 0, true),
        ("node-down", "a follower, crashes", 1, false),
        ("rolling-restart", "has started anew", 3, true),
        ("customer-outage", "takes mail again", 0, false),
        ("full-disk", "takes no mail", 0, false),
    ]);
}

#[test]
fn a_drill_sees_for_itself_what_the_operator_cuts() {
    let Some((hosts, mut nodes)) = cluster(|text| text) else { return };
    let mut drill = Drill::start(&nodes, "power-feed B --for 500ms");
    drill.wait_for("now cut power feed B (node 2)");
    drill.child.stdin.as_ref().unwrap().write_all(b"\n").unwrap();
    drill.wait_for("still reaches node 2");
    nodes.kill(2);
    drill.wait_for("now restore");
    nodes.start(2);
    let result = drill.is_kept(&nodes);
    assert!(drill.report(&result).contains("not seen to reboot"));
    // In the second drill the operator pulls the wrong cable.
    for words in ["network-feed 3 --for 500ms", "power-feed C --for 500ms"] {
        let mut drill = Drill::start(&nodes, words);
        drill.wait_for("now cut");
        [(1, 3), (2, 3), (OPERATOR, 3), (3, 1), (3, 2)].iter().for_each(|(a, b)| hosts.cut(*a, *b).unwrap());
        drill.wait_for("now restore");
        hosts.mend().unwrap();
        match words.starts_with("network") {
            true => drop(drill.is_kept(&nodes)),
            false => assert_eq!(with_verdict(&drill.finish(3), "unchecked"), ["service", "recovery"]),
        }
    }
}

#[test]
fn an_interrupted_drill_heals_and_leaves_nothing() {
    let Some((hosts, nodes)) = cluster(|text| text) else { return };
    for (words, fault, how) in [
        ("freeze --node 2", "freeze", "KILL"),
        ("leader-crash", "crash", "silence"),
        ("isolate-leader", "isolate", "INT"),
        ("full-disk", "full-disk", "clean"),
    ] {
        let mut drill = Drill::start(&nodes, &format!("{words} --for 10m --rate 9"));
        drill.wait_for("the other nodes accept and deliver");
        let has_healed = || count_logged(&nodes, &format!("fault {fault} has ended")) > 0;
        assert!(!has_healed());
        let state = fs::read_to_string(format!("/proc/{}/status", nodes.pid(2).unwrap())).unwrap();
        assert_eq!(state.contains("T (stopped)"), fault == "freeze");
        match how {
            "silence" => (1..=3).for_each(|id| hosts.cut(OPERATOR, id).unwrap()),
            "clean" => assert_eq!(Drill::start(&nodes, "clean").finish(0)["drills"], 1),
            signal => drill.signal(signal),
        }
        wait_within("the fault to heal", HEALS_WITHIN, has_healed);
        if how != "KILL" {
            drill.wait_for("STOP");
            hosts.mend().unwrap();
            assert_eq!(with_verdict(&drill.finish(3), "kept"), [""; 0]);
        }
        wait_whole(&nodes);
        wait_for("a green status", || nodes.ask(&["status", "--check"]).status.success());
        wait_for("the drill's route to go", || routes(&nodes).is_empty());
        nodes.wait_drained();
    }
    // Abandoned mail is removed, and never follows the default route.
    let customer = Customer::start_at(&format!("{}:0", Hosts::OUTSIDE));
    nodes.route("*", customer.address());
    let mut drill = Drill::start(&nodes, "customer-outage --for 10m");
    drill.wait_for("FAULT");
    wait_for("mail to pile up", || nodes.queued() > Some(10));
    drill.signal("KILL");
    nodes.wait_drained();
    // The drill's check of the routes ends after MAIL.
    let recipients = customer.commands().iter().filter(|line| line.starts_with("RCPT")).count();
    assert_eq!((recipients, routes(&nodes).lines().count()), (0, 1));
}

#[test]
fn a_second_failure_ends_the_fault_early() {
    let Some((_hosts, mut nodes)) = cluster(|text| text) else { return };
    let mut drill = Drill::start(&nodes, "node-down --node 3 --for 30m --rate 9");
    drill.wait_for("the other nodes accept and deliver");
    nodes.kill(2);
    drill.wait_for("HEAL: node 3");
    nodes.start(2);
    assert!(with_verdict(&drill.finish(1), "broken").contains(&"service"));
}

#[test]
fn a_drill_that_the_cluster_cannot_bear_is_refused() {
    let edit =
        |text: String| text.replace("power = \"B\"", "power = \"A\"").replace("allow_faults = true", "");
    let Some((_hosts, mut nodes)) = cluster(edit) else { return };
    for (words, why) in [
        ("freeze --node 1", "node 1 allows no faults"),
        ("power-feed A", "without nodes 1 and 2"),
        ("node-down --node 3", "share one power"),
        ("rolling-restart", "without node 3"),
        ("power-feed Z", "choose from A, C"),
        ("freeze --node 9", "not a member"),
        ("handover --sink 127.0.0.1", "cannot reach this command"),
        ("handover --smtp 2=10.99.0.2:26", "node 2 takes no test mail"),
        ("handover --out node-1.toml", "no report can be written"),
        ("judge nowhere", "holds no drill"),
    ] {
        Drill::start(&nodes, words).is_refused(why);
    }
    let allowed = fs::read_to_string(nodes.config(1)).unwrap() + "allow_faults = true\n";
    for (section, setting, why) in [
        ("[delivery]", "ca = \"missing.pem\"", "node 1 would not start again"),
        ("[storage]", "keep_entries = 400000", "changed settings (storage.keep_entries)"),
    ] {
        fs::write(nodes.config(1), allowed.replace(section, &format!("{section}\n{setting}"))).unwrap();
        Drill::start(&nodes, "node-down --node 1").is_refused(why);
    }
    nodes.kill(nodes.wait_leader() % 3 + 1);
    Drill::start(&nodes, "handover").is_refused("unreachable; a drill needs every node");
    assert_eq!(count_logged(&nodes, "drill: fault"), 0);
    wait_for("the drills' routes to go", || routes(&nodes).is_empty());
}

#[test]
fn an_own_drill_runs_alone_and_admits_no_stranger() {
    let Some((_hosts, mut nodes)) = cluster(|text| text) else { return };
    let mut sinks = ["sink a", "sink b"].map(|words| Drill::start(&nodes, words));
    wait_for("one of two drills to be refused", || sinks.iter_mut().any(Drill::has_ended));
    let winner = usize::from(sinks[0].has_ended());
    sinks[1 - winner].is_refused("another drill");
    let sink = &mut sinks[winner];
    let dir = ["a", "b"][winner];
    sink.wait_for("ready");
    assert!(!nodes.ask(&["route", "set", &sink.domain(), "--to", "10.99.0.254"]).status.success());
    let mut stranger = Client::connect(1, &nodes.smtp(1)).unwrap();
    assert_eq!(stranger.say("MAIL FROM:<>\r\n").unwrap(), 250);
    for local in ["drill", "postmaster"] {
        assert_eq!(stranger.say(&format!("RCPT TO:<{local}@{}>\r\n", sink.domain())).unwrap(), 550);
    }
    let send = |nodes: &Nodes| {
        Drill::start(nodes, &format!("send {dir} --for 1s")).finish(0)["accepted"].as_u64().unwrap()
    };
    let first = send(&nodes);
    let victim = nodes.wait_leader();
    nodes.kill(victim);
    let second = send(&nodes);
    let partial = Drill::start(&nodes, &format!("judge {dir}")).finish(3);
    assert_eq!(with_verdict(&partial, "unchecked"), ["erasure", "balance"]);
    assert!(partial["bodies_readable"].is_null());
    nodes.start(victim);
    wait_whole(&nodes);
    assert_eq!(Drill::start(&nodes, &format!("judge {dir}")).is_kept(&nodes)["accepted"], first + second);
    Drill::start(&nodes, "clean").finish(0);
    sink.finish(0);
    Drill::start(&nodes, &format!("send {dir}")).is_refused("has ended");
}

/// Two defects: acknowledged mail vanishes from the queue, and a backup keeps copies of segments.
#[test]
fn deliberate_defects_make_the_verdict_broken() {
    let Some(nft) = program("nft") else { return };
    let Some((_hosts, nodes)) = cluster(|text| text.replace("[queue]", "[queue]\nerase_within = \"2s\""))
    else {
        return;
    };
    let mut sink = Drill::start(&nodes, "sink own --sink 2526");
    sink.wait_for("ready");
    let send = || Drill::start(&nodes, "send own --for 1s").finish(0)["accepted"].clone();
    let delivered = send();
    nodes.wait_drained();
    let closed = "table ip sink { chain in { type filter hook input priority 0; tcp dport 2526 reject with tcp reset; }; }";
    assert!(Command::new(nft).arg(closed).status().unwrap().success());
    let lost = send();
    for node in [1, 3] {
        let copy = Command::new("sh")
            .args(["-c", "mkdir old && cp segment-* old"])
            .current_dir(nodes.data(node))
            .status();
        assert!(copy.unwrap().success());
    }
    wait_for("the mail to vanish", || {
        nodes.ask(&["queue", "remove", "--all", "--yes"]);
        nodes.queued() == Some(0)
    });
    let mut drill = Drill::start(&nodes, "judge own");
    let result = drill.finish(1);
    assert_eq!(with_verdict(&result, "broken"), ["no_loss", "erasure"]);
    assert_eq!(
        [&result["delivered"], &result["lost"], &result["after"]["removed"]],
        [&delivered, &lost, &lost]
    );
    assert_eq!(result["verdict"], "broken");
    // Node 3's copies are encrypted with a key that it still has.
    assert!([0, 2].iter().all(|n| result["nodes"][n]["search"]["readable"].as_u64() > Some(0)));
    assert!(drill.report(&result).contains("A promise was broken"));
    assert!(answer(&evidence_of_service(&nodes), "Drills").starts_with("not_met"));
}

#[test]
fn every_listed_drill_without_an_operator_can_be_scheduled() {
    let list = String::from_utf8(holdfast(&["drill", "list", "--json"]).stdout).unwrap();
    assert_eq!(list.lines().count(), 14);
    let schedule = |name: &str, rate| {
        holdfast(&["drill", "schedule", name, "--config", "/a b/5%.toml", "--", "--rate", rate])
    };
    for drill in list.lines().map(|line| serde_json::from_str::<Value>(line).unwrap()) {
        let name = drill["drill"].as_str().unwrap();
        let units = String::from_utf8(schedule(name, "9").stdout).unwrap();
        let command = format!(" drill {name} --config \"/a b/5%%.toml\" --rate 9\n");
        assert_eq!(
            units.contains(&command) && units.contains("OnCalendar="),
            drill["caused_by"] != "operator" && drill["caused_by"] != "datacenter",
            "{units}"
        );
    }
    assert_eq!(schedule("handover", "0").status.code(), Some(2));
}
