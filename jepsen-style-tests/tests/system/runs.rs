//! The command itself: runs end with the exit status of their verdict, and a promise that was broken is not missed.

use std::path::Path;
use std::process::{Command, Output};

use jepsen_style_tests::checkers::NAME;
use jepsen_style_tests::checkers::history::{Event, Fault, History, Outcome, Sent, What, digest};
use jepsen_style_tests::folder::Options;
use jepsen_style_tests::random::suite_seed;
use jepsen_style_tests::run::nemesis;
use jepsen_style_tests::tools::skip;

/// The harness's command, told not to build the product again.
pub fn harness() -> Command {
    let mut command = Command::new("env");
    // A shell's background job ignores SIGINT, and its children would inherit that.
    command.args(["--default-signal=INT", env!("CARGO_BIN_EXE_jepsen-style-tests")]).env_remove("CARGO");
    command
}

/// What this machine lacks for a run, by the harness's refusal.
pub fn lacking(stderr: &str) -> Option<&str> {
    stderr.trim_end().strip_suffix(", which cannot be had here")?.rsplit(" takes ").next()
}

fn command(words: &[&str]) -> Output {
    harness().args(words).output().unwrap()
}

fn text(octets: &[u8]) -> String {
    String::from_utf8_lossy(octets).into_owned()
}

/// What the nodes of a run wrote of refusals, and of what was wrong with them, and what was left in the queue: the folder is gone with the test.
fn refusals(folder: Option<&Path>) -> String {
    let history =
        folder.map(|folder| std::fs::read_to_string(folder.join("history.jsonl")).unwrap_or_default());
    let left = |line: &&str| line.contains("\"event\":\"left\"");
    let mut all = history.iter().flat_map(|text| text.lines().filter(left)).collect::<String>() + "\n";
    for (node, kind) in [1, 2, 3].into_iter().flat_map(|node| [(node, "stderr"), (node, "maillog")]) {
        let Some(file) = folder.map(|folder| folder.join(format!("node-{node}.{kind}"))) else { continue };
        let octets = std::fs::read(file).unwrap_or_default();
        let lines = String::from_utf8_lossy(&octets).into_owned();
        let tells =
            |line: &&str| ["WARN", "ERROR", "reject: ", "refused"].iter().any(|word| line.contains(word));
        let mut told: Vec<&str> = lines.lines().filter(tells).collect();
        told.drain(..told.len().saturating_sub(60));
        all += &format!("--- node {node}, {kind}\n{}\n", told.join("\n"));
    }
    all
}

/// A short run of a workload under nemeses; its verdict is valid, and its folder can be judged again.
///
/// The `rate` is below the workload's own, which would fill two cores. A run with too little evidence is not valid.
fn valid(workload: &str, rate: &str, nemeses: &str, seconds: &str, more: &[&str]) {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().display().to_string();
    let run = ["run", "--workload", workload, "--nemesis", nemeses, "--seconds", seconds, "--dir", &path];
    let output = command(&[&run[..], &["--rate", rate, "--seed", &suite_seed().to_string()], more].concat());
    let told = text(&output.stdout);
    let how = text(&output.stderr);
    if let Some(what) = lacking(&how) {
        return skip(what);
    }
    let folder = std::fs::read_dir(dir.path()).unwrap().next().map(|folder| folder.unwrap().path());
    let why = if output.status.success() { String::new() } else { refusals(folder.as_deref()) };
    assert_eq!(output.status.code(), Some(0), "{told}\n{how}\n{why}");
    println!("{told}{how}");
    let folder = folder.unwrap();
    let report = std::fs::read_to_string(folder.join("report.html")).unwrap();
    assert!(report.contains("Valid: no promise was broken") && report.matches("<svg").count() == 7);
    let again = command(&["judge", &folder.display().to_string()]);
    assert_eq!((again.status.code(), text(&again.stdout)), (Some(0), told));
}

/// Deals all nemeses out to tests of these names.
macro_rules! parts_of_all_nemeses {
    ($($name:ident),*) => {
        const PARTS: &[&str] = &[$(stringify!($name)),*];
        $(#[test]
        fn $name() {
            let dealt = nemesis::all().zip(PARTS.iter().cycle());
            let own = dealt.filter(|(_, part)| **part == stringify!($name));
            valid("mixed", "30", &Vec::from_iter(own.map(|(nemesis, _)| nemesis.name)).join(","), "20", &[]);
        })*
    };
}

mod mixed_mail_under_each_nemesis {
    use super::*;

    parts_of_all_nemeses!(part_1, part_2, part_3, part_4);
}

#[test]
fn bursts_while_leaders_die_break_no_promise() {
    valid("bursts", "100", "kill-leader,pause-leader,restart,transfer", "20", &[]);
}

/// Without machines for the nodes too.
#[test]
fn links_on_loopback_are_cut_as_well_and_that_breaks_no_promise() {
    valid("steady", "60", "isolate-leader,one-way,reset", "10", &["--loopback"]);
}

/// A folder as a run leaves it, with this history.
fn forge(folder: &Path, events: Vec<Event>) {
    let options = Options {
        workload: "steady".into(),
        nemeses: Vec::new(),
        seconds: 1,
        seed: 1,
        loopback: false,
        fleet_rate: None,
    };
    std::fs::write(folder.join("options.json"), serde_json::to_string(&options).unwrap()).unwrap();
    let mut written = Vec::new();
    History { events }.write(&mut written).unwrap();
    std::fs::write(folder.join("history.jsonl"), written).unwrap();
}

#[test]
fn the_exit_status_is_the_verdict() {
    let dir = tempfile::tempdir().unwrap();
    let folder = dir.path().display().to_string();
    let octets = format!("{NAME}m\r\n\r\n");
    let sent = |outcome| {
        let bytes = octets.len();
        let digest = digest(octets.as_bytes());
        let name = "m".to_string();
        let recipients = vec!["r".to_string()];
        let sent = Sent { name, recipients, node: 1, outcome, id: None, bytes, digest };
        Event { at: 900, what: What::Sent { began: 800, dot: Some(810), sent } }
    };
    forge(dir.path(), vec![sent(Outcome::Ok)]);
    let output = command(&["judge", &folder]);
    assert_eq!(output.status.code(), Some(1), "acknowledged, and nobody has it");
    assert!(text(&output.stdout).contains("m/r  acknowledged by node 1, and gone"));
    // Refused, while its node was in trouble: no promise is broken, and nothing is shown.
    let fault = Fault {
        number: 1,
        nemesis: "kill-leader".into(),
        begins: true,
        nodes: vec![1],
        what: "killed".into(),
    };
    forge(dir.path(), vec![Event { at: 1, what: What::Fault(fault) }, sent(Outcome::Fail(451))]);
    let output = command(&["judge", &folder]);
    assert_eq!(output.status.code(), Some(3));
    assert!(text(&output.stdout).contains("not seen: messages were acknowledged"));
    std::fs::write(dir.path().join("history.jsonl"), "{}\n").unwrap();
    let output = command(&["judge", &folder]);
    assert_eq!(output.status.code(), Some(2));
    assert!(text(&output.stderr).contains("history.jsonl: line 1: "), "{}", text(&output.stderr));
    assert_eq!(command(&["run", "--workload", "none-such"]).status.code(), Some(2));
    assert_eq!(command(&["run", "--nemesis", "none-such"]).status.code(), Some(2));
    let listed = text(&command(&["list"]).stdout);
    assert!(["kill-leader", "steady", "P10"].iter().all(|word| listed.contains(word)), "{listed}");
}

#[test]
fn the_whole_service_outlives_its_primary_datacenter() {
    let dir = tempfile::tempdir().unwrap();
    let seed = suite_seed().to_string();
    let output =
        command(&["service", "--seed", &seed, "--seconds", "10", "--dir", dir.path().to_str().unwrap()]);
    let told = text(&output.stdout);
    let how = text(&output.stderr);
    if let Some(what) = lacking(&how) {
        return skip(what);
    }
    assert!(output.status.success() && told.contains("messages are in its archives"), "{told}{how}");
}
