//! Runs the examples of the manual. The pages come from `docs/SUMMARY.md`.
//!
//! | Block | Test |
//! | --- | --- |
//! | `console`, in Start, Configure and Operate | Runs on the nodes of [`start_nodes`], which are fresh for each page. Must succeed, and print what is [shown](is_shown) |
//! | `toml` | Is merged into a configuration file from `init`, which must then load. The hosted service may rely on `init --domain` |
//! | `toml` that begins with a comment such as `# cluster.toml` | Is for that other file, and must be valid TOML |
//! | `sh`, `text` | None: they are for commands that need real machines, and for output alone |

use std::fs;

use jepsen_style_tests::run::nodes::{Nodes, free_base_port, holdfast};
use jepsen_style_tests::run::sender::Client;
use jepsen_style_tests::tools::{programs, wait_for};
use tempfile::TempDir;
use toml::{Table, Value};

use crate::common::tools::{NOWHERE, run, said};
use crate::examples::{Step, blocks, read_page, run_in_bash, steps, with_ports};

/// Pages whose examples have tests of their own.
const TESTED_ELSEWHERE: [&str; 5] =
    ["quickstart.md", "backup-mx.md", "gateway.md", "applications.md", "from-postfix.md"];
/// The port to which `init` adds the offsets of each node's ports.
const BASE_PORT: u16 = 2500;

/// Returns the name and text of each page that `summary`, or a part of it, lists.
fn pages(summary: &str) -> Vec<(&str, String)> {
    let names = summary.split("](").skip(1).filter_map(|link| link.split(')').next());
    names.filter(|name| !TESTED_ELSEWHERE.contains(name)).map(|name| (name, read_page(name))).collect()
}

/// Starts three nodes on which three messages from ann@example.com to bob@example.org wait, because the
/// server of `example.org` is down.
fn start_nodes(base_port: u16) -> Nodes {
    let mut nodes = Nodes::prepare_at(base_port, |_, text| {
        let mut settings: Table = text.parse().unwrap();
        settings.remove("queue");
        // With the tests' short intervals, delivery attempts would cross the commands.
        settings["delivery"] = toml::toml! { probe_min = "1m" }.into();
        settings.to_string()
    });
    (1..=3).for_each(|id| nodes.start(id));
    nodes.wait_accepting();
    nodes.wait_healthy();
    nodes.route("example.org", NOWHERE);
    let mut client = Client::connect(1, &nodes.smtp(1)).unwrap();
    let message = [
        "MAIL FROM:<ann@example.com>",
        "RCPT TO:<bob@example.org>",
        "DATA",
        "Subject: Hello\r\n\r\nHello.\r\n.",
    ];
    for line in message.repeat(3) {
        assert!(client.say(&format!("{line}\r\n")).unwrap() < 400);
    }
    wait_for("a failed attempt", || run(&nodes, "queue shape").contains("down"));
    nodes
}

/// Returns `text` with one space between words, and with a `0` for each word that varies between runs.
fn outline(text: &str) -> String {
    let varies =
        |word: &str| word.contains(|c: char| c.is_ascii_digit()) || ["leader", "follower"].contains(&word);
    let spaced = text.replace("...", " ... ");
    let words = spaced.split_whitespace().map(|word| if varies(word) { "0" } else { word });
    Vec::from_iter(words).join(" ")
}

/// True if both have the same [`outline`], where `...` in `shown` stands for any text or lines.
fn is_shown(printed: &str, shown: &str) -> bool {
    let printed = outline(printed);
    let shown = outline(shown);
    let parts = Vec::from_iter(shown.split("...").map(str::trim));
    let [first, middle @ .., last] = &parts[..] else { return printed == shown };
    let rest = middle.iter().fold(printed.strip_prefix(first), |rest, part| Some(rest?.split_once(part)?.1));
    rest.is_some_and(|rest| rest.ends_with(last))
}

/// Runs the commands of a page, and returns what went wrong.
fn command_faults(page: &str) -> Vec<String> {
    let base_port = free_base_port();
    let offsets = [1, 2, 3, 11, 12, 13, 21, 22, 23];
    let steps = steps(&with_ports(page, &offsets.map(|offset| (BASE_PORT + offset, base_port + offset))));
    let nodes = start_nodes(base_port);
    let dir = tempfile::tempdir().unwrap();
    std::os::unix::fs::symlink(nodes.dir(), dir.path().join("cluster")).unwrap();
    let commands = Vec::from_iter(steps.iter().map(|Step { command, shown }| {
        let finds_differences = command.starts_with("holdfast diff") && !shown.is_empty();
        if finds_differences { format!("{command} || [ $? = 1 ]") } else { command.clone() }
    }));
    match run_in_bash(dir.path(), "export HOLDFAST_CONFIG=$PWD/cluster/node-1.toml", &commands) {
        Ok(outputs) => {
            let wrong = steps.iter().zip(outputs).filter(|(step, printed)| !is_shown(printed, &step.shown));
            wrong.map(|(step, printed)| format!("`{}` printed:\n{printed}", step.command)).collect()
        }
        Err(failure) => vec![failure],
    }
}

fn assert_commands_work(part: &str) {
    if programs(&["bash"]).is_none() {
        return;
    }
    let summary = read_page("SUMMARY.md");
    let listed = summary.split("\n# ").find(|it| it.lines().next() == Some(part)).expect(part);
    let mut faults = Vec::new();
    for (name, page) in pages(listed).iter().filter(|(_, page)| page.contains("```console")) {
        faults.extend(command_faults(page).iter().map(|fault| format!("{name}: {fault}")));
    }
    assert!(faults.is_empty(), "{}", faults.join("\n"));
}

/// Sets each setting of `changes` in `settings`.
fn merge(settings: &mut Table, changes: Table) {
    for (key, change) in changes {
        match (settings.get_mut(&key), change) {
            (Some(Value::Table(section)), Value::Table(changes)) => merge(section, changes),
            (_, change) => drop(settings.insert(key, change)),
        }
    }
}

fn is_for_another_file(block: &str) -> bool {
    let comment = block.lines().next().and_then(|line| line.strip_prefix("# "));
    comment.is_some_and(|it| it.contains(".toml") && !it.contains("node.toml"))
}

/// The first node's configuration file, as `init` writes it.
struct InitialFile {
    dir: TempDir,
    settings: Table,
}

impl InitialFile {
    fn new(options: &[&str]) -> InitialFile {
        let dir = tempfile::tempdir().unwrap();
        let output = holdfast(&[&["init", dir.path().to_str().unwrap()], options].concat());
        assert!(output.status.success(), "{}", said(&output));
        let settings = fs::read_to_string(dir.path().join("node-1.toml")).unwrap().parse().unwrap();
        InitialFile { dir, settings }
    }

    /// Has the program load a copy in which the settings of `block` are set.
    fn load_with(&self, block: &str) -> Result<(), String> {
        let changes = block.parse::<Table>().map_err(|why| why.to_string())?;
        if is_for_another_file(block) {
            return Ok(());
        }
        let mut settings = self.settings.clone();
        merge(&mut settings, changes);
        // Away from its keys, `check` does not look for the files that an example names.
        let copy = self.dir.path().join("pki/node.toml");
        fs::write(&copy, settings.to_string()).unwrap();
        let output = holdfast(&["check", "--config", copy.to_str().unwrap()]);
        if output.status.success() { Ok(()) } else { Err(said(&output)) }
    }
}

#[test]
fn the_commands_of_start_work_as_written() {
    assert_commands_work("Start");
}

#[test]
fn the_commands_of_configure_work_as_written() {
    assert_commands_work("Configure");
}

#[test]
fn the_commands_of_operate_work_as_written() {
    assert_commands_work("Operate");
}

#[test]
fn the_settings_of_the_manual_load() {
    let mut relay = InitialFile::new(&[]);
    // The pages build on the names of install.md.
    merge(
        &mut relay.settings,
        "[smtp]\nhostname = 'mx1.example.org'\npostmaster = 'ops@example.org'".parse().unwrap(),
    );
    let service = InitialFile::new(&["--domain", "relay.example.org"]);
    assert!(relay.load_with("[smtp]\nmynetworks = []").is_err());

    let mut faults = Vec::new();
    for part in read_page("SUMMARY.md").split("\n# ") {
        let is_hosted = part.starts_with("Hosted service");
        for (name, page) in pages(part) {
            for block in blocks(&page, "toml") {
                let fault = relay.load_with(&block).err();
                let fault = fault.filter(|_| !is_hosted || service.load_with(&block).is_err());
                faults.extend(fault.map(|why| format!("{name}:\n{block}{why}")));
            }
        }
    }
    assert!(faults.is_empty(), "{}", faults.join("\n"));
}

#[test]
fn output_may_differ_only_in_figures_spaces_and_omissions() {
    let printed = "node  role\n1     leader\nqueue: 3 messages, 2 held\n";
    for shown in ["node role\n2 follower\nqueue: 40 messages, 0 held", "...", "node ...\nqueue: ... held"] {
        assert!(is_shown(printed, shown), "{shown}");
    }
    for shown in ["", "node role", "role\n...", "...\nqueue: no messages...", "... held ... node ..."] {
        assert!(!is_shown(printed, shown), "{shown}");
    }
}
