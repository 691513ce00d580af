//! P9 when machines return from copies: the mail of every history arrives, each at its own recipient.

use std::fs::File;
use std::path::PathBuf;
use std::process::Command;

use jepsen_style_tests::checkers::history::{Outcome, Sent};
use jepsen_style_tests::checkers::judge;
use jepsen_style_tests::run::customer::Customer;
use jepsen_style_tests::run::nodes::{Nodes, binary, holdfast};
use jepsen_style_tests::run::sender::{Client, message};
use jepsen_style_tests::tools::{PATIENCE, files_contain, wait_for, waited};
use serde_json::Value;

use crate::common::tools::{assert_fails, run, said};

const UNSAVED: &str = "may have mail that the cluster lacks";

/// Sends `count` messages, of which the last has several pieces.
fn send(nodes: &Nodes, id: u64, recipient: &str, prefix: &str, count: usize) -> Vec<Sent> {
    nodes.wait_open(id);
    let mut client = Client::connect(id, &nodes.smtp(id)).unwrap();
    let send = |n| {
        let name = format!("{prefix}{n}");
        let sent =
            client.transact(&name, &[recipient], &message(&name, if n == count { 600_000 } else { 2_000 }));
        assert_eq!(sent.outcome, Outcome::Ok, "{name}");
        // A customer records only the local part.
        Sent { recipients: vec!["r".into()], ..sent }
    };
    (1..=count).map(send).collect()
}

fn copy_of(nodes: &Nodes, id: u64) -> PathBuf {
    nodes.dir().join(format!("copy-{id}"))
}

/// Stops the nodes, copies their data directories, and starts them again.
fn copy(nodes: &mut Nodes, ids: &[u64]) {
    for id in ids {
        nodes.stop(*id);
        let copied = Command::new("cp").arg("-a").arg(nodes.data(*id)).arg(copy_of(nodes, *id)).status();
        assert!(copied.unwrap().success());
    }
    ids.iter().for_each(|id| nodes.start(*id));
}

fn put_back(nodes: &Nodes, ids: &[u64]) {
    for id in ids {
        std::fs::remove_dir_all(nodes.data(*id)).unwrap();
        std::fs::rename(copy_of(nodes, *id), nodes.data(*id)).unwrap();
    }
}

fn old_log_files(nodes: &Nodes, id: u64) -> Vec<String> {
    let names = std::fs::read_dir(nodes.data(id)).unwrap().flatten();
    names.filter_map(|it| it.file_name().into_string().ok()).filter(|it| it.starts_with("fork-")).collect()
}

/// Waits until each of the nodes has reported its fork, and has erased its old log.
fn reports(nodes: &Nodes, ids: &[u64]) -> Vec<Value> {
    let mut all = Vec::new();
    wait_for("the reports of the fork", || {
        let answer = serde_json::from_slice::<Value>(&nodes.ask(&["cluster", "forks", "--json"]).stdout);
        all = answer.ok().and_then(|it| it["forks"].as_array().cloned()).unwrap_or_default();
        let is_merged = all.iter().all(|it| it["unsaved"].is_null());
        is_merged && all.len() == ids.len() && ids.iter().all(|id| old_log_files(nodes, *id).is_empty())
    });
    all
}

/// True if the check says that a machine has not handed over its mail.
fn fears_for_mail(nodes: &Nodes) -> bool {
    said(&nodes.ask(&["status", "--check"])).contains(UNSAVED)
}

#[test]
fn p9_one_restored_node_does_not_outvote_the_intact_one() {
    let [first, second] = [Customer::start(), Customer::start()];
    first.set_down(true);
    let mut nodes = Nodes::start_all(first.address());
    nodes.route("second.example", second.address());
    let mut history = send(&nodes, 1, "r", "shared", 3);
    nodes.stop(3);
    copy(&mut nodes, &[2]);
    history.extend(send(&nodes, 1, "r", "saved", 100));
    nodes.route("lost.example", second.address());
    assert!(nodes.insist(&["pki", "revoke", "former"]).status.success());
    // The commit of the last change is on disk with the next one.
    nodes.route("test.example", first.address());
    nodes.kill_all();

    put_back(&nodes, &[2]);
    [2, 3].iter().for_each(|id| nodes.start(*id));
    let later = send(&nodes, 2, "r@second.example", "later", 200);
    nodes.start(1);
    let [report] = &reports(&nodes, &[1])[..] else { unreachable!() };
    assert_eq!([&report["node"], &report["saved"], &report["damaged"]], [1, 100, 0]);
    assert!(report["twice"].as_u64().is_some_and(|twice| twice < 3), "{report}");
    let route = format!("the route lost.example was set: to {}  tls ", second.address());
    let [revoked, set] = &report["lost_changes"].as_array().unwrap()[..] else { panic!("{report}") };
    assert!(
        revoked == "the operator former was revoked" && set.as_str().unwrap().starts_with(&route),
        "{report}"
    );

    let check = nodes.ask(&["status", "--check"]);
    let said = String::from_utf8_lossy(&[check.stdout, check.stderr].concat()).into_owned();
    assert!(!check.status.success() && said.contains("100 messages saved from node 1"), "{said}");
    let leader = nodes.wait_leader();
    assert!(nodes.metrics(leader).is_none_or(|text| text.contains("holdfast_history_forked 1")));
    assert!(
        nodes.insist(&["cluster", "forks", "--acknowledge", report["id"].as_str().unwrap()]).status.success()
    );

    assert!(nodes.insist(&["cluster", "transfer", "--to", "1"]).status.success());
    first.set_down(false);
    nodes.insist(&["queue", "retry", "--all"]);
    nodes.wait_drained();
    judge(&history, &first.taken()).assert_good();
    judge(&later, &second.taken()).assert_good();
    wait_for("a green check", || nodes.ask(&["status", "--check"]).status.success());
    wait_for("the erasure", || (1..=3).all(|id| !files_contain(&nodes.data(id), b"canary-")));
}

#[test]
fn p9_a_merge_survives_a_kill_at_each_stage_and_repeats_no_settled_mail() {
    let [waiting, delivered] = [Customer::start(), Customer::start()];
    [&waiting, &delivered].iter().for_each(|it| it.set_down(true));
    // So few entries are kept that the returning node needs a snapshot.
    let mut nodes =
        Nodes::start_with(|_, text| text.replace("[storage]\n", "[storage]\nkeep_entries = 10\n"));
    nodes.route("test.example", waiting.address());
    nodes.route("second.example", delivered.address());
    let early = send(&nodes, 1, "r@second.example", "early", 5);
    copy(&mut nodes, &[1, 2]);
    let mut history = send(&nodes, 1, "r", "saved", 20);
    delivered.set_down(false);
    nodes.insist(&["queue", "retry", "--all"]);
    wait_for("the early mail", || nodes.queued() == Some(20));
    delivered.set_down(true);
    nodes.route("later.example", waiting.address());
    nodes.kill_all();

    put_back(&nodes, &[1, 2]);
    [1, 2].iter().for_each(|id| nodes.start(*id));
    history.extend(send(&nodes, 1, "r", "later", 30));
    wait_for("the leader's purge", || {
        let status = nodes.status().unwrap_or_default();
        status["nodes"][0]["floor_index"].as_u64().max(status["nodes"][1]["floor_index"].as_u64()) > Some(30)
    });
    let returned = nodes.stderr(3).len();
    for line in ["this node starts again", "is set aside", "has what it lost", "serving", "has the mail of"] {
        let before = nodes.stderr(3).len();
        nodes.start(3);
        // A stage that the last start has finished is not logged again.
        wait_for(line, || {
            let said = nodes.stderr(3);
            said[returned..].contains(line) && said.len() > before || said.contains("gave way is erased")
        });
        nodes.kill(3);
        if !nodes.stderr(3)[returned..].contains("serving") {
            wait_for("the sighting", || fears_for_mail(&nodes));
            assert_fails(&nodes.ask(&["cluster", "remove", "3"]), UNSAVED);
        }
    }
    nodes.start(3);
    let [report] = &reports(&nodes, &[3])[..] else { unreachable!() };
    assert_eq!(report["saved"], 20);
    assert!(nodes.stderr(3)[returned..].contains("the bodies of a snapshot are here"));

    [&waiting, &delivered].iter().for_each(|it| it.set_down(false));
    nodes.insist(&["queue", "retry", "--all"]);
    nodes.wait_drained();
    assert_eq!((waiting.count(), delivered.count()), (history.len(), early.len()));
    judge(&history, &waiting.taken()).assert_good();
    judge(&early, &delivered.taken()).assert_good();
}

#[test]
fn p9_saved_mail_waits_for_its_lost_route_and_the_report_outlives_a_second_fork() {
    let [former, present] = [Customer::start(), Customer::start()];
    let mut nodes = Nodes::start_all(former.address());
    nodes.route("paused.example", former.address());
    nodes.route("same.example", present.address());
    present.set_down(true);
    let released = send(&nodes, 1, "r@same.example", "released", 1);
    nodes.insist(&["queue", "hold", "--all", "--yes"]);
    copy(&mut nodes, &[1, 2]);
    nodes.route("test.example", present.address());
    for change in [
        &["route", "pause", "paused.example", "--because", "a test"][..],
        &["queue", "release", "--all", "--yes"],
        &["cluster", "update", "2", "--power", "Z"],
    ] {
        assert!(nodes.insist(change).status.success(), "{change:?}");
    }
    let mut history = send(&nodes, 1, "r", "moved", 2);
    history.extend(send(&nodes, 1, "r@paused.example", "paused", 2));
    let unchanged = send(&nodes, 1, "r@same.example", "same", 2);
    // The second fork is of a history that has the first one's report.
    for round in 1..=2 {
        nodes.route("later.example", present.address());
        nodes.route("last.example", present.address());
        nodes.kill_all();
        put_back(&nodes, &[1, 2]);
        [1, 2].iter().for_each(|id| nodes.start(*id));
        nodes.route("own.example", present.address());
        copy(&mut nodes, &[1, 2]);
        nodes.wait_open(1);
        nodes.start(3);
        reports(&nodes, &vec![3; round]);
    }
    let first = &reports(&nodes, &[3, 3])[0];
    assert_eq!([&first["saved"], &first["held"]], [6, 4]);
    for lost in ["node 2 had power Z", "paused.example was paused", "the hold of 1 message had ended"] {
        assert!(first["lost_changes"].to_string().contains(lost), "{lost}: {first}");
    }

    present.set_down(false);
    nodes.insist(&["queue", "retry", "--all"]);
    wait_for("the mail of the unchanged route", || nodes.queued() == Some(5));
    judge(&unchanged, &present.taken()).assert_good();
    ["test.example", "paused.example"].iter().for_each(|domain| nodes.route(domain, present.address()));
    nodes.insist(&["queue", "release", "--all", "--yes"]);
    nodes.wait_drained();
    assert_eq!(former.count(), 0);
    judge(&[released, history, unchanged].concat(), &present.taken()).assert_good();
}

#[test]
fn p9_saved_mail_to_a_lost_tls_partner_does_not_leave_in_the_clear() {
    let smarthost = Customer::start();
    let relays = "[smtp]\nrelay_networks = [\"127.0.0.0/8\"]";
    let mut nodes = Nodes::start_with(|_, text| text.replace("[smtp]", relays));
    ["*", "client.test.example"].iter().for_each(|domain| nodes.route(domain, smarthost.address()));
    copy(&mut nodes, &[1, 2]);
    nodes.set_route("client.test.example", &["--tls-partners", "partner.example"]);
    send(&nodes, 1, "r@partner.example", "secret", 2);
    ["later.example", "last.example"].iter().for_each(|domain| nodes.route(domain, smarthost.address()));
    nodes.kill_all();
    put_back(&nodes, &[1, 2]);
    [1, 2].iter().for_each(|id| nodes.start(*id));
    nodes.route("own.example", smarthost.address());
    nodes.start(3);
    let report = &reports(&nodes, &[3])[0];
    assert_eq!([&report["saved"], &report["held"]], [2, 2]);
    send(&nodes, 1, "r@other.example", "plain", 1);
    wait_for("the other mail", || nodes.queued() == Some(2));
    assert_eq!(smarthost.count(), 1);
}

#[test]
fn p9_two_intact_nodes_of_five_save_their_mail_once() {
    let customer = Customer::start();
    customer.set_down(true);
    let mut nodes = Nodes::start_five(customer.address());
    copy(&mut nodes, &[1, 2, 3]);
    let mut history = send(&nodes, 4, "r", "saved", 20);
    nodes.route("later.example", customer.address());
    nodes.kill_all();

    put_back(&nodes, &[1, 2, 3]);
    (1..=3).for_each(|id| nodes.start(id));
    history.extend(send(&nodes, 1, "r", "later", 20));
    (4..=5).for_each(|id| nodes.start(id));
    assert!(reports(&nodes, &[4, 5]).iter().all(|report| report["saved"] == 20));
    customer.set_down(false);
    nodes.insist(&["queue", "retry", "--all"]);
    nodes.wait_drained();
    assert_eq!(customer.count(), history.len());
    judge(&history, &customer.taken()).assert_good();
}

#[test]
fn p9_the_mail_of_a_node_that_the_restored_cluster_has_removed_is_not_forgotten() {
    let customer = Customer::start();
    customer.set_down(true);
    let mut nodes = Nodes::start_all(customer.address());
    copy(&mut nodes, &[1, 2]);
    let history = send(&nodes, 3, "r", "only-here", 5);
    nodes.route("later.example", customer.address());
    wait_for("the third copy", || files_contain(&nodes.data(3), b"later.example"));
    nodes.kill_all();

    put_back(&nodes, &[1, 2]);
    [1, 2].iter().for_each(|id| nodes.start(*id));
    nodes.wait_accepting();
    assert!(nodes.insist(&["cluster", "remove", "3"]).status.success());
    assert!(!fears_for_mail(&nodes));
    nodes.start(3);
    wait_for("the sighting", || fears_for_mail(&nodes));
    nodes.kill(3);
    assert_fails(&nodes.ask(&["status", "--check"]), UNSAVED);
    assert!(run(&nodes, "cluster forks").contains("store export"));

    customer.set_down(false);
    holdfast(&["store", "export", nodes.data(3).to_str().unwrap(), "--send-to", customer.address()]);
    assert_eq!(customer.count(), history.len());
    nodes.insist(&["cluster", "forks", "--acknowledge", "3"]);
    wait_for("the end of the problem", || !fears_for_mail(&nodes));
}

#[test]
fn p9_a_clone_beside_its_original_takes_no_part() {
    let customer = Customer::start();
    let mut nodes = Nodes::start_all(customer.address());
    copy(&mut nodes, &[1]);
    let mut history = send(&nodes, 1, "r", "before", 5);
    let status = nodes.status().unwrap();
    let own = ["address", "admin"].map(|key| status["nodes"][0][key].as_str().unwrap().to_owned());
    let text = std::fs::read_to_string(nodes.config(1)).unwrap();
    let moved = |text: String, old: &String| text.replace(old, &old.replace("127.0.0.1", "127.0.0.2"));
    let text = own.iter().chain([&nodes.smtp(1)]).fold(text, moved);
    let file = nodes.dir().join("clone.toml");
    std::fs::write(&file, text.replace("data/node-1", "copy-1").replace("node-1.maillog", "clone.maillog"))
        .unwrap();
    let said = nodes.dir().join("clone.stderr");
    let mut command = Command::new(binary());
    command.args(["run", "--config"]).arg(file).stderr(File::create(&said).unwrap());
    let mut clone = command.spawn().unwrap();
    let says = |line| std::fs::read_to_string(&said).unwrap().contains(line);
    let holds_back = waited(PATIENCE, || says("holds back until") || says("serving"));
    history.extend(send(&nodes, 2, "r", "beside", 20));
    clone.kill().unwrap();
    clone.wait().unwrap();
    assert!(holds_back && !says("serving"), "{}", std::fs::read_to_string(&said).unwrap());
    nodes.wait_drained();
    judge(&history, &customer.taken()).assert_good();
    assert!(reports(&nodes, &[]).is_empty());
}
