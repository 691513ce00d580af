//! Clusters join a fleet and leave it, and stay known to each other while nodes and authorities change.

use std::net::TcpListener;
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use jepsen_style_tests::checkers::history::{Outcome, Sent};
use jepsen_style_tests::checkers::judge;
use jepsen_style_tests::fleet::{Fleet, Setup, polled};
use jepsen_style_tests::kept::{self, MESSAGES};
use jepsen_style_tests::run::customer::Customer;
use jepsen_style_tests::run::nodes::{binary, free_base_port, holdfast};
use jepsen_style_tests::run::sender::{Client, message};
use jepsen_style_tests::tools::{PATIENCE, files_contain, secret, signal, wait_for};
use serde_json::Value;

use crate::tools::monitoring::Background;

/// Asserts that a command exits with 1 and says `reason`.
#[track_caller]
pub(crate) fn assert_refused(fleet: &Fleet, at: &str, words: &str, reason: &str) {
    let output = fleet.nodes(at).insist(&Vec::from_iter(words.split(' ')));
    let said = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    assert!(output.status.code() == Some(1) && said.contains(reason), "`{words}` at {at}: {said}");
}

/// Waits until a command, whatever its exit status, prints `text`.
#[track_caller]
pub(crate) fn wait_said(fleet: &Fleet, at: &str, words: &str, text: &str) -> String {
    let mut said = String::new();
    let has_it = polled(PATIENCE, || {
        said = String::from_utf8_lossy(&fleet.ask(at, words).stdout).into();
        said.contains(text)
    });
    assert!(has_it, "`{words}` at {at} does not say `{text}`:\n{said}");
    said
}

/// Changes the files of a cluster's nodes, and has them reloaded.
pub(crate) fn reload(fleet: &Fleet, name: &str, from: &str, to: &str) {
    let nodes = fleet.nodes(name);
    for id in 1..=3 {
        let reloads = || nodes.stderr(id).matches("settings and certificates were read again").count();
        let before = reloads();
        let text = std::fs::read_to_string(nodes.config(id)).unwrap();
        assert!(text.contains(from), "{from}");
        std::fs::write(nodes.config(id), text.replace(from, to)).unwrap();
        assert!(signal("HUP", nodes.pid(id).unwrap()));
        wait_for("the reload", || reloads() > before);
    }
}

/// Returns the `[fleet] address` in a node's file.
fn link_of(fleet: &Fleet, name: &str, id: u64) -> String {
    let text = std::fs::read_to_string(fleet.nodes(name).config(id)).unwrap();
    let section = text.split_once("[fleet]\n").unwrap().1;
    section.lines().find_map(|line| line.strip_prefix("address = ")).unwrap().trim_matches('"').into()
}

/// Runs `work` while a client sends to `names` in turn. Returns each attempt.
fn under_load(fleet: &Fleet, names: &[&str], work: impl FnOnce()) -> Vec<Sent> {
    struct Stop<'a>(&'a AtomicBool);
    impl Drop for Stop<'_> {
        fn drop(&mut self) {
            self.0.store(true, Ordering::Relaxed);
        }
    }
    let addresses =
        Vec::from_iter((1..=3).flat_map(|id| names.iter().map(move |name| fleet.nodes(name).smtp(id))));
    static SENT: AtomicUsize = AtomicUsize::new(0);
    let is_done = AtomicBool::new(false);
    let send = |address: &String| {
        std::thread::sleep(Duration::from_millis(60));
        let name = format!("load{}", SENT.fetch_add(1, Ordering::Relaxed));
        Client::connect(1, address).unwrap().transact(&name, &["ann"], &message(&name, 1500))
    };
    std::thread::scope(|scope| {
        let attempts = addresses.iter().cycle().take_while(|_| !is_done.load(Ordering::Relaxed));
        let sender = scope.spawn(|| attempts.map(send).collect());
        let stop = Stop(&is_done);
        work();
        drop(stop);
        sender.join().unwrap()
    })
}

fn assert_all_taken(history: &[Sent]) {
    let failed = Vec::from_iter(history.iter().filter(|sent| sent.outcome != Outcome::Ok));
    assert!(!history.is_empty() && failed.is_empty(), "{failed:?}");
}

fn assert_delivered_once(fleet: &Fleet, history: &[Sent], customer: &Customer) {
    fleet.wait_drained();
    let verdict = judge(history, &customer.taken());
    verdict.assert_good();
    assert_eq!(verdict.extra_copies(), 0);
}

#[test]
fn p1_a_kept_cluster_with_mail_and_customers_becomes_a_fleet_without_a_pause() {
    if !kept::can_be_opened() {
        return;
    }
    let (mut nodes, files) = kept::unpack("feature-12", "127.0.0.1:2653");
    (1..=3).for_each(|id| nodes.start(id));
    nodes.wait_accepting();
    let fleet = Fleet::around(nodes, Setup::new(&["old", "new"]).without_relays());
    fleet.nodes("old").wait_accepting();
    let kept = fleet.nodes("old").queued().unwrap();
    assert!(kept > MESSAGES as u64);
    let history = under_load(&fleet, &["old"], || {
        // The archived cluster has settings of its own.
        ["init old", "add new --force", "open new"]
            .iter()
            .for_each(|it| drop(fleet.run("old", &format!("fleet {it}"))));
        fleet.wait_well();
    });
    assert_all_taken(&history);

    let waiting = kept + history.len() as u64;
    fleet.wait_status("new", "new", |own| own["copies"] == waiting);
    let routes = kept::routes(files.path());
    assert_eq!(fleet.run("new", "route list"), routes);
    assert_eq!(fleet.recipient_reply("new", 2, "ann@listed.example"), Some(250));
    assert_eq!(fleet.recipient_reply("new", 2, "eve@listed.example"), Some(550));

    assert!(fleet.run("new", "fleet drain old").contains(&format!("new adopted {waiting} messages")));
    fleet.wait_status("new", "new", |own| own["primary"] == true);
    let customer = Customer::start();
    fleet.run("new", &format!("route set test.example --to {}", customer.address()));
    let recipients = history.len() + 2 * MESSAGES + 1;
    wait_for("the old and the new mail", || customer.taken().len() >= recipients);
    assert_eq!(customer.taken().len(), recipients);
}

#[test]
fn only_an_empty_cluster_of_the_region_joins_and_a_stranger_is_told_why() {
    let customer = Customer::start();
    let mut fleet =
        Fleet::unformed(Setup::new(&["ams", "fra"]).with_region("ams", "EU").with_region("fra", "uk"));
    assert_refused(&fleet, "ams", "fleet status", "is in no fleet");
    assert_refused(&fleet, "ams", "fleet init fra", "--config names cluster ams-");
    assert!(fleet.run("ams", "fleet init ams").contains("a new fleet in the region eu"));
    assert!(fleet.run("ams", "fleet init ams").contains("already"));
    assert_refused(&fleet, "ams", "fleet drain ams", "no cluster but ams takes mail");
    assert_refused(&fleet, "ams", "fleet set --take-over-after 14s", "from 15s");
    assert_refused(
        &fleet,
        "ams",
        "fleet add fra",
        "fra declares the region uk, but the fleet has the region eu",
    );
    reload(&fleet, "fra", "region = \"uk\"", "region = \"eu\"");
    reload(&fleet, "fra", "address = \"127.0.0.1:", "address = \"127.0.0.9:");
    assert_refused(&fleet, "ams", "fleet add fra", "the primary cannot reach fra");
    assert_eq!(fleet.status("ams", "fra"), Value::Null);
    let impostors = [1, 2, 3].map(|id| TcpListener::bind(link_of(&fleet, "fra", id)).unwrap());
    assert_refused(&fleet, "ams", "fleet add fra", "fra is invited, but its link fails");
    assert!(fleet.run("ams", "fleet status --check").contains("repeat `holdfast fleet add fra`"));
    drop(impostors);
    reload(&fleet, "fra", "address = \"127.0.0.9:", "address = \"127.0.0.1:");
    fleet.run("fra", "route set own.example --to 192.0.2.1");
    assert_refused(&fleet, "ams", "fleet add fra", "only an empty cluster");
    fleet.run("fra", "route remove own.example");

    fleet.run("ams", &format!("route set test.example --to {}", customer.address()));
    assert!(fleet.run("ams", "fleet add fra --dry-run").contains("can be added as cluster 1"));
    assert_eq!(fleet.status("ams", "fra")["state"], "invited");
    for at in ["ams", "fra"] {
        assert!(
            fleet
                .run(at, "fleet add fra")
                .contains("fra is cluster 1; it has the settings and 0 of 0 copies")
        );
    }
    assert_eq!(fleet.recipient_reply("fra", 1, "ann@test.example"), Some(451));
    assert_eq!(
        [0; 2].map(|_| fleet.run("ams", "fleet open fra")),
        ["fra takes mail\n", "fra takes mail already\n"]
    );
    fleet.wait_well();
    assert_refused(&fleet, "ams", "fleet remove fra", "run `holdfast fleet drain fra` first");
    assert_refused(&fleet, "ams", "fleet take-over paris", "no cluster `paris`, but ams, fra");
    assert_refused(&fleet, "ams", "fleet take-over fra --force", "may be delivered twice");
    fleet.run("fra", "fleet set --alone-after never");
    assert_eq!(fleet.run("ams", "fleet set"), "alone after: never\ntake over after: 2m\n");
    let audit = fleet.run("ams", "audit");
    assert!(
        ["fleet init ams", "fleet open fra", "fleet set --alone-after never"]
            .iter()
            .all(|it| audit.contains(it))
    );

    fleet.rebuild("fra");
    wait_said(&fleet, "ams", "fleet status", "foreign authority");
    assert_refused(&fleet, "ams", "fleet status --check", "PROBLEM: fra is unreachable");
    assert_refused(&fleet, "ams", "doctor", "foreign authority");
    assert_refused(&fleet, "ams", "upgrade plan", "one datacenter at a time: fra");
    assert!((1..=3).any(|id| fleet.nodes("fra").stderr(id).contains("foreign authority")));
    assert_refused(
        &fleet,
        "ams",
        "fleet add fra",
        "`holdfast fleet take-over fra` and `holdfast fleet remove fra`",
    );
}

#[test]
fn p4_a_cluster_is_drained_under_load_removed_and_added_anew() {
    let customer = Customer::start();
    let mut fleet = Fleet::start_with(Setup::new(&["ams", "fra"]).without_relays());
    fleet.route("test.example", customer.address());
    let mut history = under_load(&fleet, &["ams", "fra"], || {
        wait_for("deliveries", || customer.count() > 10);
        fleet.run("fra", "fleet drain ams");
    });
    assert!(
        history.iter().all(|sent| matches!(sent.outcome, Outcome::Ok | Outcome::Fail(451))),
        "{history:?}"
    );
    assert_eq!(fleet.recipient_reply("ams", 1, "ann@test.example"), Some(451));
    assert_delivered_once(&fleet, &history, &customer);
    assert!(fleet.run("fra", "fleet drain ams").contains("drained already"));
    assert!(fleet.run("ams", "upgrade plan").contains("all nodes run this version"));

    customer.set_down(true);
    history.push(fleet.send("fra", "waits", &["ann"], 2_000));
    let has_copy =
        |fleet: &Fleet| (1..=3).any(|id| files_contain(&fleet.nodes("ams").data(id), b"canary-waits"));
    assert!(has_copy(&fleet), "a drained cluster is a keeper");
    let calm = under_load(&fleet, &["fra"], || {
        assert!(fleet.run("fra", "fleet remove ams").contains("no member"));
        wait_said(&fleet, "ams", "fleet status", "ams was removed from the fleet");
    });
    assert_all_taken(&calm);
    history.extend(calm);
    assert!(fleet.run("fra", "fleet remove ams").contains("removed already"));
    wait_for("the removed cluster to erase its copies", || !has_copy(&fleet));
    assert_refused(&fleet, "fra", "fleet add ams", "was removed from this fleet");

    fleet.burn("ams");
    fleet.restart("ams");
    fleet.nodes("ams").wait_level(15);
    assert!(fleet.run("fra", "fleet add ams").contains("ams is cluster 2"));
    assert!(has_copy(&fleet));
    fleet.run("fra", "fleet open ams");
    fleet.wait_takes("ams", "ann@test.example");
    history.push(fleet.send("ams", "anew", &["ann"], 2_000));
    customer.set_down(false);
    fleet.run("fra", "queue retry --all");
    assert_delivered_once(&fleet, &history, &customer);
}

#[test]
fn a_new_authority_and_a_new_node_reach_the_other_cluster_while_mail_flows() {
    let customer = Customer::start();
    let mut fleet = Fleet::start_with(Setup::new(&["ams", "fra"]).without_relays());
    fleet.route("test.example", customer.address());
    let old = fleet.status("ams", "fra")["authorities"][0].clone();
    assert!(old.is_string());
    let history = under_load(&fleet, &["ams", "fra"], || {
        assert!(fleet.run("fra", "pki rotate-ca").contains("ams trusts"));
        fleet.wait_status("ams", "fra", |line| {
            line["authorities"][0] != old && line["authorities"][1].is_null()
        });
        std::thread::sleep(Duration::from_secs(2));
    });
    assert_all_taken(&history);
    fleet.wait_well();
    assert_delivered_once(&fleet, &history, &customer);

    let made: Value =
        serde_json::from_str(&fleet.run("fra", "node new 4 --host 127.0.0.4 --power D --network 4 --json"))
            .unwrap();
    assert_eq!(link_of(&fleet, "fra", 4), link_of(&fleet, "fra", 1).replace("127.0.0.1", "127.0.0.4"));
    let dir = fleet.nodes("fra").dir().to_path_buf();
    let [bundle, machine] = ["node-4.tar", "machine"].map(|name| dir.join(name).display().to_string());
    assert!(holdfast(&["install", &bundle, "--dir", &machine]).status.success());
    std::fs::copy(dir.join("machine/pki/node-4.key"), dir.join("pki/node-4.key")).unwrap();
    fleet.nodes_mut("fra").start(4);
    wait_for("the new node", || fleet.nodes("fra").stderr(4).contains("waiting for `holdfast cluster add"));
    fleet.run("fra", made["commands"][0].as_str().unwrap().strip_prefix("holdfast ").unwrap());
    wait_said(&fleet, "ams", "doctor", "all 4 nodes of fra accept this node");
}

#[test]
fn a_cluster_with_other_settings_gets_no_mail_and_init_takes_the_right_ones() {
    let dir = tempfile::tempdir().unwrap();
    let [one, other] = ["11", "22"].map(|byte| {
        let path = dir.path().join(byte);
        secret(&path, &byte.repeat(32));
        path
    });
    let fleet = Fleet::unformed(Setup::new(&["la", "lv"]).with_edit(move |name, _, text| {
        let text = text.replace(".holdfast.test", ".ours.example");
        let signing = |key| format!("\n[authentication]\ndomain = \"ours.example\"\nkey_file = {key:?}\n");
        if name == "lv" {
            return text + &signing(&other);
        }
        let text = text.replace("[storage]\n", &format!("[storage]\nkey_file = {one:?}\n"));
        text + &signing(&one) + "\n[filter]\nlocal = \"/run/rspamd.sock\"\n"
    }));
    fleet.run("la", "fleet init la");
    for setting in ["storage.key_file", "authentication.key_file.id", "filter.local"] {
        assert_refused(&fleet, "la", "fleet add lv", &format!("{setting} differs"));
    }
    assert_eq!(fleet.status("la", "lv"), Value::Null);
    fleet.run("la", "fleet add lv --force");
    assert!(fleet.run("la", "audit").contains("fleet add lv --force"));

    let new = fleet.dir().join("ny");
    let model = fleet.nodes("la").config(1);
    let init = format!(
        "init {} --fleet --datacenter ny --base-port {} --like {}",
        new.display(),
        free_base_port(),
        model
    );
    let said = holdfast(&Vec::from_iter(init.split(' ')));
    assert!(String::from_utf8_lossy(&said.stdout).contains("provide /run/rspamd.sock"), "{said:?}");
    let _running = [1, 2, 3].map(|id| {
        let mut node = Command::new(binary());
        node.args(["run", "--config"]).arg(new.join(format!("node-{id}.toml")));
        Background(node.stdout(Stdio::null()).spawn().unwrap())
    });
    let mut last = None;
    assert!(
        polled(PATIENCE, || last.insert(fleet.ask("la", "fleet add ny --dry-run")).status.success()),
        "{last:?}"
    );
}
