//! The learned model: its way to every node, its erasure, its refusals, and how much it catches.

use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Command, Output, Stdio};

use jepsen_style_tests::fleet::{Fleet, Setup};
use jepsen_style_tests::kept;
use jepsen_style_tests::panel::Panel;
use jepsen_style_tests::panel::filter::{PROTECTION_LEVEL, STRANGER, TAUGHT, letter, write_lessons};
use jepsen_style_tests::peers::scanners::{Rspamd, corpus};
use jepsen_style_tests::peers::zone_server::ZoneServer;
use jepsen_style_tests::run::nodes::{Nodes, binary, holdfast};
use jepsen_style_tests::tools::{files_contain, wait_for};
use serde_json::{Value, json};

use super::people::clinic;
use super::{ANN, Site, assert_has, said};

/// The first bytes of every model.
const MODEL: &[u8] = b"HFM1";

fn learn(nodes: &Nodes, labels: [&str; 2], more: &[&str]) -> Output {
    let [ham, spam] = labels.map(|it| nodes.dir().join(it).display().to_string());
    nodes.ask(&[&["filter", "learn", "--ham", &ham, "--spam", &spam], more].concat())
}

fn text(output: &Output) -> String {
    String::from_utf8_lossy(&[&output.stdout[..], &output.stderr].concat()).into()
}

fn report(nodes: &Nodes) -> Value {
    serde_json::from_slice(&nodes.insist(&["filter", "model", "--json"]).stdout).unwrap()
}

/// Returns the score that a node gives to the taught words.
fn score(panel: &Panel, node: u64) -> f64 {
    panel.api().on(node).get("/customers").assert_ok();
    // The seed knows the usual name and subject.
    let message = letter(ANN, "Wittigo", TAUGHT).replace("Example Laboratory ", "");
    let id = panel.stranger(node).send(STRANGER, ANN, &message).unwrap();
    let read = || -> Option<f64> {
        let log = panel.nodes.maillog(node);
        log.split(&format!("{id}: judged")).nth(1)?.split("score=").nth(1)?.split(',').next()?.parse().ok()
    };
    wait_for("its line", || read().is_some());
    read().unwrap()
}

#[test]
fn p3_all_nodes_give_equal_points_until_the_model_is_erased() {
    let (mut panel, acme) = clinic(&["ann"]);
    panel.nodes.wait_level(PROTECTION_LEVEL);
    panel.set_filter(&acme, json!({ "quarantine_at": 4, "refuse_at": 4 }));
    write_lessons(panel.nodes.dir());
    let by_seed = score(&panel, 1);
    let leader = panel.nodes.leader().unwrap();
    let mut command = Command::new(binary().canonicalize().unwrap());
    command.args(["filter", "learn", "--ham", "ham", "--spam", "spam", "--config", "node-1.toml"]);
    let mut learning =
        command.current_dir(panel.nodes.dir()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    let mut progress = BufReader::new(learning.stderr.take().unwrap()).lines().map(Result::unwrap);
    assert!(progress.any(|it| it.starts_with("Sending")));
    panel.nodes.kill(leader);
    let output = learning.wait_with_output().unwrap();
    assert!(output.status.success(), "{:?}", Vec::from_iter(progress));
    assert_has(&text(&output), &["spam caught at 7", "nodes use the model"]);
    panel.nodes.kill_all();
    (1..=3).for_each(|id| panel.nodes.start(id));
    panel.nodes.wait_accepting();
    panel.nodes.wait_healthy();
    let learned = score(&panel, 1);
    assert!(by_seed < 4.0 && learned >= 4.0, "{by_seed}, {learned}");
    assert_eq!([2, 3].map(|node| score(&panel, node)), [learned; 2]);
    assert_has(&said(&panel, "filter model"), &["150 ham and 150 spam", "node 3: "]);
    assert!(panel.nodes.metrics(1).is_none_or(|it| it.contains("holdfast_model_timestamp_seconds ")));
    assert_has(&said(&panel, "audit"), &["filter learn: model"]);

    assert_has(&said(&panel, "filter forget"), &["3 nodes use the default model"]);
    assert_eq!(score(&panel, 2), by_seed);
    wait_for("the erasure", || !files_contain(&panel.nodes.dir().join("data"), MODEL));
}

#[test]
fn a_customers_1000_false_reports_change_no_score() {
    let (panel, acme) = clinic(&["ann"]);
    panel.nodes.wait_level(PROTECTION_LEVEL);
    let admin = panel.key(&panel.administrator(&acme), &[]);
    let filter = format!("{}/filter", acme.domain_path);
    admin.patch(&filter, json!({ "share_reports": true })).assert_ok();
    let before = score(&panel, 1);
    for n in 0..1000 {
        let message = letter(ANN, "Wittigo", &format!("{TAUGHT} {n}"));
        admin.post(&format!("{filter}/reports"), json!({ "label": "spam", "message": message })).assert_ok();
    }
    assert!(files_contain(&panel.nodes.dir().join("corpus"), format!("{TAUGHT} 999").as_bytes()));
    assert_eq!([1, 2, 3].map(|node| score(&panel, node)), [before; 3]);
    assert_eq!(report(&panel.nodes)["version"], "seed");
}

#[test]
fn bad_lessons_change_nothing() {
    let nodes = Nodes::start_all("127.0.0.1:1");
    nodes.wait_level(PROTECTION_LEVEL);
    write_lessons(nodes.dir());
    for (labels, more, words) in [
        (["spam", "ham"], &[][..], "are not swapped"),
        (["ham", "spam"], &["--limit", "99"], "needs 100 different messages"),
        (["ham", "absent"], &[], "No such file"),
    ] {
        let output = learn(&nodes, labels, more);
        assert!(output.status.code() == Some(1) && text(&output).contains(words), "{}", text(&output));
    }
    assert_has(&text(&learn(&nodes, ["ham", "spam"], &["--dry-run"])), &["Nothing was changed"]);
    assert_eq!(report(&nodes)["version"], "seed");
}

#[test]
fn a_restored_cluster_says_that_its_model_is_missing() {
    let mut nodes = Nodes::start_all("127.0.0.1:1");
    nodes.wait_level(PROTECTION_LEVEL);
    write_lessons(nodes.dir());
    assert!(learn(&nodes, ["ham", "spam"], &[]).status.success());
    let backup = nodes.dir().join("all.backup").display().to_string();
    assert!(nodes.insist(&["backup", &backup, "--unencrypted"]).status.success());
    assert!(memchr::memmem::find(&std::fs::read(&backup).unwrap(), MODEL).is_none());
    nodes.kill_all();
    for id in 1..=3 {
        std::fs::remove_dir_all(nodes.data(id)).unwrap();
        nodes.start(id);
    }
    nodes.wait_healthy();
    nodes.wait_level(PROTECTION_LEVEL);
    assert_has(&text(&nodes.insist(&["restore", &backup, "--yes", "--unencrypted"])), &["no learned model"]);
    let is_red = || text(&nodes.ask(&["status", "--check"])).contains("lacks the learned model");
    wait_for("the problem", is_red);
    assert!((1..=3).any(|id| nodes.metrics(id).is_none_or(|it| it.contains("holdfast_model_missing 1"))));
    assert!(learn(&nodes, ["ham", "spam"], &[]).status.success());
    wait_for("the end of the problem", || !is_red());
}

#[test]
fn a_damaged_model_is_not_exported_and_keeps_no_survivor_from_starting() {
    let mut nodes = Nodes::start_all("127.0.0.1:1");
    nodes.wait_level(PROTECTION_LEVEL);
    write_lessons(nodes.dir());
    assert!(learn(&nodes, ["ham", "spam"], &[]).status.success());
    nodes.kill_all();
    let damage = |id, offset: usize| {
        for file in std::fs::read_dir(nodes.data(id)).unwrap().map(|it| it.unwrap().path()) {
            let mut bytes = std::fs::read(&file).unwrap_or_default();
            if let Some(at) = memchr::memmem::find(&bytes, MODEL) {
                bytes[if offset == 0 { at / 2 } else { at + offset }] ^= 0xff;
                std::fs::write(file, bytes).unwrap();
            }
        }
    };
    damage(1, 100);
    damage(2, 0);
    let [data, export] = [nodes.data(2), nodes.dir().join("export")].map(|it| it.display().to_string());
    let exported = holdfast(&["store", "export", &data, "--to", &export]);
    assert!(Path::new(&export).exists() && !files_contain(Path::new(&export), MODEL), "{}", text(&exported));
    let recovered = holdfast(&["cluster", "recover", "--config", &nodes.config(1), "--yes"]);
    nodes.start(1);
    let is_red = || text(&nodes.ask(&["status", "--check"])).contains("lacks the learned model");
    wait_for(&text(&recovered), is_red);
}

#[test]
fn a_fleet_learns_at_once_and_keeps_its_model_through_an_absence_and_a_takeover() {
    let mut fleet = Fleet::start_with(Setup::new(&["la", "lv", "ny"]));
    write_lessons(fleet.nodes("lv").dir());
    fleet.kill("ny");
    let output = learn(fleet.nodes("lv"), ["ham", "spam"], &[]);
    assert_has(&text(&output), &["6 nodes use the model", "The others get it when they return"]);
    let users = |fleet: &Fleet, at: &str| {
        let report = report(fleet.nodes(at));
        assert_ne!(report["version"], "seed");
        let nodes = report["nodes"].as_array().unwrap();
        nodes.iter().filter(|it| it["model"]["version"] == report["version"]).count()
    };
    fleet.restart("ny");
    wait_for("all nine", || users(&fleet, "la") == 9);
    fleet.wait_well();
    fleet.kill("la");
    fleet.take_over("ny", "la");
    wait_for("the survivors", || users(&fleet, "ny") == 6);
    fleet.restart("la");
    fleet.wait_well();
    assert_has(&fleet.run("ny", "filter forget"), &["9 nodes use the default model"]);
    let has_model = |name: &str| files_contain(&fleet.nodes(name).dir().join("data"), MODEL);
    wait_for("the erasure", || !fleet.names().iter().any(|it| has_model(it)));
}

#[test]
fn p1_the_directories_of_level_22_open() {
    if !kept::can_be_opened() {
        return;
    }
    let dns = ZoneServer::start();
    let (nodes, _files) = kept::unpack("feature-22", dns.address());
    let panel = Panel::start_archived_filter(nodes, dns);
    panel.nodes.wait_healthy();
    assert_has(&said(&panel, "quarantine list"), &["impersonation", "banned"]);
    assert!(score(&panel, 1) >= 4.0);
    let impostor = letter(ANN, "Wire", "Call me.").replace("Example Laboratory", "Miriam Okoye");
    panel.stranger(1).send(STRANGER, ANN, &impostor).unwrap();
    wait_for("the second impostor", || {
        said(&panel, "quarantine list --class impersonation --json").lines().count() == 2
    });
}

/// Both folders are model-written, and neither is among the seed's mail.
#[test]
fn a_clinics_day_passes_and_most_of_its_junk_does_not() {
    let Some(site) = Site::start() else { return };
    let kept_of = |folder: &str| {
        let messages = Vec::from_iter(folder.split("From sample Thu Jan  1 00:00:00 1970\n").skip(1));
        let is_kept = |(message, n): &(&&str, u32)| {
            let fields = format!(
                "To: {ANN}\nDate: Mon, 28 Dec 2026 10:00:00 +0000\nMessage-ID: <{n}@mail.far.example>\nMIME-Version: 1.0\n\
                 Content-Transfer-Encoding: 8bit\n"
            );
            let sender = message.split(['<', '>']).nth(1).unwrap();
            let sent = site.panel.stranger(1).send(sender, ANN, &(fields + message).replace('\n', "\r\n"));
            sent.map_or(true, |id| site.quarantine(&format!("/{id}-0")).status == 200)
        };
        Vec::from_iter(
            messages.iter().zip(1..).filter(is_kept).map(|it| it.0.lines().nth(1).unwrap().to_owned()),
        )
    };
    assert_eq!(kept_of(include_str!("testdata/clinic-day.mbox")), [""; 0]);
    let caught = kept_of(include_str!("testdata/junk.mbox")).len();
    assert!(caught >= 36, "{caught} of 60");
}

/// Links every second file of the corpus's `folders` into `to`, beginning with the `first`.
fn link_half(corpus: &Path, folders: &[&str], first: usize, to: &Path) -> String {
    let all = folders
        .iter()
        .flat_map(|it| std::fs::read_dir(corpus.join(it)).unwrap().map(|it| it.unwrap().path()));
    let mut files = Vec::from_iter(all.filter(|it| it.extension().is_some_and(|it| it == "txt")));
    files.sort();
    std::fs::create_dir(to).unwrap();
    for (n, file) in files.iter().enumerate().skip(first).step_by(2) {
        std::os::unix::fs::symlink(file, to.join(n.to_string())).unwrap();
    }
    to.display().to_string()
}

#[test]
fn half_of_a_public_corpus_teaches_the_other_half() {
    let dir = tempfile::tempdir().unwrap();
    let Some((corpus, rspamd)) = corpus().zip(Rspamd::start(dir.path())) else { return };
    let half = |first| {
        let ham = link_half(
            &corpus,
            &["easy-ham-1", "easy-ham-2", "hard-ham-1"],
            first,
            &dir.path().join(format!("ham{first}")),
        );
        format!(
            "--ham {ham} --spam {}",
            link_half(&corpus, &["spam-1", "spam-2"], first, &dir.path().join(format!("spam{first}")))
        )
    };
    let run = |line: String| holdfast(&Vec::from_iter(line.split(' ')));
    let model = dir.path().join("model").display().to_string();
    let socket = rspamd.socket().display();
    assert!(run(format!("filter train --no-seed --out {model} {}", half(0))).status.success());
    let trial = format!("filter try {socket} {socket} --model {model} --limit 400 --json {}", half(1));
    let rates = serde_json::from_slice::<Value>(&run(trial.clone()).stdout).unwrap()["new"].take();
    assert!(
        rates["spam_caught"].as_u64() >= Some(340) && rates["ham_quarantined"].as_u64() <= Some(2),
        "{rates}"
    );
    std::fs::write(&model, MODEL).unwrap();
    assert_has(&text(&run(trial)), &["it is damaged"]);
}
