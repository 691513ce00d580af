//! A backup brings the service back: by the manual's runbook, after a rotation, and after an interruption.

use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::os::unix::fs::PermissionsExt;
use std::process::{Command, Stdio};
use std::sync::Mutex;
use std::sync::mpsc::{RecvTimeoutError, channel};
use std::time::Duration;

use jepsen_style_tests::checkers::history::{Outcome, Sent};
use jepsen_style_tests::panel::Panel;
use jepsen_style_tests::run::nodes::{Nodes, binary};
use jepsen_style_tests::run::sender::{Client, message};
use jepsen_style_tests::tools::{program, secret, wait_for};
use serde_json::{Value, json};

const MANUAL: &str = include_str!("../../../docs/backup.md");

/// Returns a shell in the operator's directory, with the program on its path.
fn shell(nodes: &Nodes, script: &str) -> Command {
    let mut command = Command::new("sh");
    let program = binary().canonicalize().unwrap();
    command.args(["-ec", &format!("holdfast() {{ {} \"$@\"; }}; {script}", program.display())]);
    command.current_dir(nodes.dir()).env("HOLDFAST_CONFIG", "operator.toml").stdin(Stdio::null());
    command
}

/// Runs a script, checks its exit status and returns all that it printed.
#[track_caller]
fn run(nodes: &Nodes, script: &str, code: i32) -> String {
    let output = shell(nodes, script).output().unwrap();
    let said = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    println!("$ {script}\n{said}");
    assert_eq!(output.status.code(), Some(code), "{script}: {said}");
    said
}

#[track_caller]
fn assert_refused(nodes: &Nodes, script: &str, reason: &str) {
    assert!(run(nodes, script, 1).contains(reason), "{script}: {reason}");
}

/// Returns the lines of the blocks of `language` in the manual's section `title`.
fn block_lines(title: &str, language: &str) -> Vec<&'static str> {
    let section =
        MANUAL.split("\n#").find(|it| it.trim_start_matches(['#', ' ']).starts_with(title)).unwrap();
    let blocks = section.split("```").filter_map(|block| block.strip_prefix(language)?.strip_prefix('\n'));
    blocks.flat_map(str::lines).collect()
}

/// Returns the commands of the manual's section `title`.
fn commands(title: &str) -> Vec<&'static str> {
    let steps = block_lines(title, "sh");
    assert!(!steps.is_empty(), "{title}");
    steps
}

/// Runs a section's commands on the operator's machine. Each line must begin as the manual shows.
fn follow(nodes: &Nodes, title: &str) {
    let said = String::from_iter(commands(title).into_iter().map(|command| run(nodes, command, 0)));
    for word in block_lines(title, "text").into_iter().filter_map(|line| line.split(' ').next()) {
        assert!(said.lines().any(|line| line.starts_with(word)), "{title}: {word}");
    }
}

/// Translates a command on node 1's machine for node `id`, whose `/etc` is `mxID`.
fn on_machine(id: u64, command: &str) -> String {
    let command = command.replace("node-1", &format!("node-{id}")).replace("/etc/", &format!("mx{id}/"));
    let command = command.replace("/var/lib/holdfast", &format!("data/node-{id}"));
    // Only the package makes that group.
    let command = command.replace("chgrp -R holdfast", "test -d");
    if command.contains("holdfast install") { format!("{command} --dir mx{id}/holdfast") } else { command }
}

fn lose_all_disks(nodes: &mut Nodes) {
    (1..=3).for_each(|id| nodes.kill(id));
    run(nodes, "rm -r data/*; mkdir -m 700 data/node-1 data/node-2 data/node-3", 0);
}

fn start_all(nodes: &mut Nodes) {
    (1..=3).for_each(|id| nodes.start(id));
    (1..=3).for_each(|id| nodes.wait_open(id));
}

/// Returns the first refusal of a stranger's mail to `recipient`, or 250.
fn reply(nodes: &Nodes, id: u64, recipient: &str) -> u16 {
    let mut client = Client::connect(id, &nodes.smtp(id)).unwrap();
    match client.say("MAIL FROM:<>\r\n").unwrap() {
        250 => client.say(&format!("RCPT TO:<{recipient}>\r\n")).unwrap(),
        code => code,
    }
}

fn wait_reply(nodes: &Nodes, id: u64, recipient: &str, code: u16) {
    wait_for(&format!("{code} for {recipient}"), || reply(nodes, id, recipient) == code);
}

/// Gives each node files of its own, apart from the operator's, and saves them as the manual says.
fn move_to_machines(nodes: &mut Nodes) {
    (1..=3).for_each(|id| nodes.kill(id));
    run(nodes, "cp node-1.toml operator.toml", 0);
    for id in 1..=3 {
        let script = format!(
            "mkdir -p mx{id}/holdfast/pki saved/node-{id}; cp node-{id}.toml mx{id}/holdfast/node.toml
             cp pki/ca.crt pki/node-{id}.* mx{id}/holdfast/pki; cp -a mx{id}/holdfast saved/node-{id}
             sed -i 's,\"pki/,\"mx{id}/holdfast/pki/,' node-{id}.toml"
        );
        run(nodes, &script, 0);
    }
    start_all(nodes);
    nodes.wait_accepting();
}

/// Runs `work` while strangers send to each of `addresses`. Returns all their attempts.
fn while_sending(addresses: [String; 3], work: impl FnOnce(&dyn Fn(&str, Outcome))) -> Vec<Sent> {
    let history = &Mutex::new(Vec::<Sent>::new());
    std::thread::scope(|scope| {
        let _stops = Vec::from_iter((1..).zip(addresses).map(|(id, address)| {
            let (stop, stopped) = channel::<()>();
            scope.spawn(move || {
                for name in (0..).map(|number| format!("m{id}-{number}")) {
                    if stopped.recv_timeout(Duration::from_millis(50)) != Err(RecvTimeoutError::Timeout) {
                        return;
                    }
                    let Ok(mut client) = Client::connect(id, &address) else { continue };
                    let sent = client.transact(&name, &["ann@acme.example"], &message(&name, 500));
                    history.lock().unwrap().push(sent);
                }
            });
            stop
        }));
        work(&|what, outcome| {
            let from = history.lock().unwrap().len();
            let has =
                |id| history.lock().unwrap()[from..].iter().any(|it| it.node == id && it.outcome == outcome);
            wait_for(what, || (1..=3).all(has));
        });
    });
    std::mem::take(&mut history.lock().unwrap())
}

/// Removes each `status`, which follows from the mail and is not backed up.
fn without_status(value: Value) -> Value {
    match value {
        Value::Array(items) => items.into_iter().map(without_status).collect(),
        Value::Object(fields) => fields
            .into_iter()
            .filter(|(key, _)| key != "status")
            .map(|(key, it)| (key, without_status(it)))
            .collect(),
        other => other,
    }
}

#[test]
fn the_runbook_restores_the_service_after_a_rotation_and_no_sender_gets_a_5yz() {
    let mut panel = Panel::start();
    move_to_machines(&mut panel.nodes);
    let api = panel.api().clone();
    let acme = panel.restricted_customer("Acme", "acme.example");
    let administrator = panel.administrator(&acme);
    let server = panel.server.address().to_owned();
    let nodes = &mut panel.nodes;
    nodes.route("acme.example", &server);
    secret(&nodes.dir().join("backup.key"), &"5a".repeat(32));
    let setup = "printf '%s@acme.example\\n' ann bob | holdfast mailbox load acme.example -
                 holdfast route pause moving.example --because move; cp pki/operator.pem old.pem
                 holdfast pki operator former --role admin; holdfast pki revoke former
                 holdfast pki rotate-ca --new-keys";
    assert_eq!(run(nodes, setup, 0).matches(".tar: new bundle").count(), 4);
    let stale_files = |nodes: &Nodes| {
        run(nodes, "holdfast doctor --config node-2.toml || true", 0).matches("is stale").count()
    };
    assert_eq!(stale_files(nodes), 2);
    let views = ["/customers".to_string(), acme.domain_path.clone(), format!("{}/people", acme.path)];
    let seen = || views.each_ref().map(|path| without_status(api.get(path).assert_ok().json()));
    let before = seen();
    let exported = run(nodes, "holdfast export; holdfast route list", 0);
    let mut head = Value::Null;

    let history = while_sending([1, 2, 3].map(|id| nodes.smtp(id)), |wait_all| {
        wait_all("mail before", Outcome::Ok);
        follow(nodes, "Take a backup");
        let verified = run(nodes, "holdfast restore dc1.backup --key-file backup.key --verify --json", 0);
        head = serde_json::from_str::<Value>(&verified).unwrap()["audit_head"].take();
        lose_all_disks(nodes);
        run(nodes, "rm -r mx?/holdfast", 0);
        follow(nodes, "1. ");
        for (id, command) in (1..=3).flat_map(|id| commands("2. ").into_iter().map(move |it| (id, it))) {
            match command.starts_with("systemctl") {
                true => nodes.start(id),
                false => drop(run(nodes, &on_machine(id, command), 0)),
            }
        }
        wait_all("deferrals", Outcome::Fail(451));
        assert_refused(nodes, "holdfast status --check", "holdfast restore");
        assert_refused(nodes, "holdfast backup empty.backup", "nothing to back up");
        let by_former =
            "holdfast restore dc1.backup --key-file backup.key --yes --identity pki/operator-former.pem";
        assert_refused(nodes, by_former, "revokes your certificate");
        follow(nodes, "3. ");
        wait_all("mail afterwards", Outcome::Ok);
        nodes.wait_healthy();
        follow(nodes, "4. ");
        wait_reply(nodes, 2, "nobody@acme.example", 451);
        assert!(run(nodes, "holdfast status", 0).contains("holdfast restore --finish"));
        follow(nodes, "6. ");
    });
    assert!(!history.iter().any(|sent| matches!(sent.outcome, Outcome::Fail(500..))), "{history:?}");
    nodes.wait_drained();
    let last = history.iter().rfind(|sent| sent.outcome == Outcome::Ok).unwrap();
    let has_name = |octets: &[u8]| memchr::memmem::find(octets, last.name.as_bytes()).is_some();
    assert!(panel.server.taken().iter().any(|taken| has_name(&taken.octets)));

    assert_eq!((seen(), run(nodes, "holdfast export; holdfast route list", 0)), (before, exported));
    wait_reply(nodes, 2, "nobody@acme.example", 550);
    assert_refused(nodes, "holdfast route set b.example --mx --identity pki/operator-former.pem", "revoked");
    assert_refused(nodes, "holdfast status --identity old.pem", "another authority");
    assert_eq!(stale_files(nodes), 0);
    run(nodes, &format!("holdfast audit --verify --head {}", head.as_str().unwrap()), 0);
    let acts = run(nodes, "holdfast audit", 0);
    assert!(
        ["pki revoke former", "backup", "restore: begin", "restore: finish"]
            .iter()
            .all(|act| acts.contains(act))
    );
    assert!(!administrator.browser.open(&acme.path).to_string().contains("Acme"), "the session has ended");
    assert_eq!(api.post(&format!("{}/domains", acme.path), json!({ "name": "more.example" })).status, 201);
}

/// Starts a cluster whose backup, `full.backup`, has several parts, and replaces it by an empty one.
fn lost_cluster() -> Nodes {
    let mut nodes = Nodes::start_all("127.0.0.1:1");
    let names = String::from_iter((0..6000).map(|number| format!("{number:060}@test.example\n")));
    fs::write(nodes.dir().join("names"), names).unwrap();
    let setup = "cp node-1.toml operator.toml; holdfast mailbox load test.example names
                 holdfast pki operator clerk --role queue; holdfast backup full.backup --unencrypted";
    fs::remove_file(nodes.dir().join("backup.key")).unwrap();
    run(&nodes, setup, 0);
    assert_refused(&nodes, "holdfast restore full.backup --yes", "has routes or customers");
    lose_all_disks(&mut nodes);
    start_all(&mut nodes);
    nodes.wait_accepting();
    nodes
}

#[test]
fn a_restore_that_is_interrupted_defers_mail_and_goes_on_under_another_leader() {
    let mut nodes = lost_cluster();
    let file = nodes.dir().join("full.backup");
    let last = format!("{:060}@test.example", 5999);
    let whole = fs::read(&file).unwrap();
    let mut child = shell(&nodes, "holdfast restore full.backup");
    let mut child =
        child.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    // The file has been read once when it is described. Its second reading then ends half way.
    let mut lines = BufReader::new(child.stdout.take().unwrap()).lines();
    assert!(lines.any(|line| line.unwrap().starts_with("operators")));
    fs::write(&file, &whole[..whole.len() / 2]).unwrap();
    child.stdin.take().unwrap().write_all(b"y\n").unwrap();
    assert!(String::from_utf8_lossy(&child.wait_with_output().unwrap().stderr).contains("is unfinished"));
    fs::write(&file, &whole).unwrap();

    let leader = nodes.wait_leader();
    nodes.kill(leader);
    let other = nodes.wait_leader();
    assert_eq!([reply(&nodes, other, &last), reply(&nodes, other, "a@b.example")], [451; 2]);
    assert_refused(&nodes, "holdfast route set b.example --mx", "a restore is unfinished");
    assert_refused(&nodes, "holdfast restore --finish", "no backup is wholly loaded");
    assert_refused(&nodes, "holdfast status --check", "holdfast restore");
    assert!(run(&nodes, "holdfast restore full.backup --yes", 0).contains("continuing after part 1 of 3"));
    nodes.start(leader);
    nodes.wait_open(leader);
    wait_reply(&nodes, leader, &last, 250);
    assert_eq!(
        [reply(&nodes, leader, "nobody@test.example"), reply(&nodes, leader, "a@b.example")],
        [451; 2]
    );
    assert!(nodes.metrics(leader).unwrap().contains("holdfast_restore_unfinished 1\n"));
    assert!(run(&nodes, "holdfast restore --finish", 0).contains("550 again"));
    assert!(run(&nodes, "holdfast restore --finish", 0).contains("nothing was changed"));
    wait_reply(&nodes, leader, "nobody@test.example", 550);
    assert_refused(&nodes, "holdfast restore full.backup --yes", "restored already");
    run(&nodes, "holdfast audit --verify", 0);

    [leader, other].into_iter().for_each(|id| nodes.kill(id));
    let rescued = run(&nodes, "holdfast backup last.backup --allow-stale --unencrypted", 0);
    assert!(rescued.contains("without a quorum") && rescued.contains("6,000 mailboxes"));
}

#[test]
fn an_empty_cluster_defers_strangers_and_refuses_a_bad_backup_whole() {
    let nodes = lost_cluster();
    let file = nodes.dir().join("full.backup");
    let whole = fs::read(&file).unwrap();
    assert_eq!(fs::metadata(&file).unwrap().permissions().mode() & 0o777, 0o600);
    let mut damaged = whole.clone();
    damaged[whole.len() - 100] ^= 1;
    for (bytes, reason) in [
        (&whole[..whole.len() - 40], "cut short"),
        (&damaged, "damaged"),
        (b"[routes]\n", "not a Holdfast backup"),
        (include_bytes!("../../../src/tools/backup/testdata/format-1.backup"), "another cluster"),
    ] {
        fs::write(nodes.dir().join("bad.backup"), bytes).unwrap();
        assert_refused(&nodes, "holdfast restore bad.backup --yes", reason);
    }
    for command in ["backup other.backup --unencrypted", "restore full.backup --yes"] {
        assert_refused(
            &nodes,
            &format!("holdfast {command} --identity pki/operator-clerk.pem"),
            "role admin",
        );
    }
    assert_refused(&nodes, "holdfast restore full.backup", "--yes");
    run(&nodes, "holdfast restore full.backup --dry-run", 0);
    assert_refused(&nodes, "holdfast backup full.backup --unencrypted", "has never had a route");
    assert!(fs::read(&file).unwrap() == whole && !run(&nodes, "ls; holdfast audit", 0).contains("partial"));
    assert!(!run(&nodes, "holdfast audit", 0).contains("restore"));
    assert_eq!([1, 2, 3].map(|id| reply(&nodes, id, "a@example.org")), [451; 3]);

    let kept: Value =
        serde_json::from_str(&run(&nodes, "holdfast restore bad.backup --verify --json", 0)).unwrap();
    run(
        &nodes,
        &format!("holdfast restore bad.backup --yes --from-cluster {}", kept["origin"]["cluster"]),
        0,
    );
    wait_reply(&nodes, 1, "ann@example.org", 250);
    run(&nodes, "holdfast restore --finish", 0);
    wait_reply(&nodes, 1, "a@example.net", 550);
}

#[test]
fn the_timers_unit_writes_an_encrypted_backup_and_deletes_old_ones_only_then() {
    let Some(_) = program("find") else { return };
    let nodes = Nodes::start_all("127.0.0.1:1");
    let unit =
        include_str!("../../../config/debian/holdfast-backup.service").replace("/etc/holdfast-backup/", "");
    let line = |line: &str| match line.split_once('=')? {
        ("Environment", setting) => Some(format!("export {setting}\n")),
        ("ExecStart" | "ExecStartPost", command) => {
            Some(command.replace("$$", "$").replace("%%", "%") + "\n")
        }
        _ => None,
    };
    let script = String::from_iter(unit.lines().filter_map(line));
    let script = script.replace("/usr/bin/holdfast", binary().canonicalize().unwrap().to_str().unwrap());
    let service = format!("export STATE_DIRECTORY=state\n{script}");
    run(
        &nodes,
        "rm backup.key; cp node-1.toml node.toml; mkdir state; touch -d '20 days ago' state/1Z.backup state/notes",
        0,
    );
    assert_refused(&nodes, &service, "backup.key");
    assert_eq!(run(&nodes, "ls state", 0), "1Z.backup\nnotes\n");
    secret(&nodes.dir().join("backup.key"), &"5a".repeat(32));
    assert!(run(&nodes, &service, 0).contains("encrypted with key"));
    run(&nodes, "test -e state/notes; holdfast restore state/*.backup --key-file backup.key --verify", 0);
}

#[test]
fn a_rotation_leaves_a_spare_key_for_a_node_whose_key_it_cannot_see() {
    let mut nodes = Nodes::start_with(|_, text| text);
    move_to_machines(&mut nodes);
    // The operator's files name data directories that are not on this machine.
    let rotate = "mkdir home; mv pki home; for id in 1 2 3; do cp saved/node-$id/holdfast/node.toml home/node-$id.toml; done
                  export HOLDFAST_CONFIG=home/node-1.toml; holdfast pki rotate-ca --new-keys";
    assert_eq!(run(&nodes, rotate, 0).matches("is a spare").count(), 3);
    assert_refused(&nodes, "holdfast install home/node-1.tar --dir mx1/holdfast", "--replace-certificates");
    assert_refused(
        &nodes,
        "holdfast install home/node-2.tar --dir mx1/holdfast --replace-certificates",
        "for another",
    );
    for id in 1..=3 {
        run(&nodes, &on_machine(id, "holdfast install home/node-1.tar --replace-certificates"), 0);
    }
    run(&nodes, "holdfast install home/operator.tar --dir .", 0);
    nodes.wait_healthy();
    lose_all_disks(&mut nodes);
    start_all(&mut nodes);
    nodes.wait_accepting();
}

#[test]
fn a_backup_counts_only_once_its_copy_is_made() {
    if program("rclone").is_none() {
        return;
    }
    let nodes = Nodes::start_with(|_, text| text);
    secret(&nodes.dir().join("backup.key"), &"5a".repeat(32));
    let back_up = |file: &str, remote: &str| {
        format!("holdfast backup {file} --config node-1.toml --key-file backup.key --copy-to {remote}")
    };
    let is_noted =
        || (1..=3).any(|id| !nodes.metrics(id).unwrap().contains("\nholdfast_backup_timestamp_seconds 0\n"));
    assert_refused(&nodes, &back_up("a.backup", "folder"), "needs an rclone remote");
    assert_refused(
        &nodes,
        &back_up("b.backup", ":local:backup.key/below"),
        "b.backup is whole, but was not copied",
    );
    assert!(!is_noted());
    run(&nodes, &back_up("c.backup", ":local:far"), 0);
    assert!(is_noted());
    let fetch = "rm c.backup; rclone copy :local:far/c.backup .; ls far; \
                 holdfast restore c.backup --verify --config node-1.toml --key-file backup.key";
    let fetched = run(&nodes, fetch, 0);
    assert!(fetched.contains("c.backup is whole") && !fetched.contains("a.backup"));
}
