//! `apply` asks before it takes anything away, and the audit log has old and new values.

use std::io::Write;
use std::process::{Command, Output, Stdio};

use jepsen_style_tests::run::nodes::{Nodes, binary, holdfast};
use jepsen_style_tests::tools::program;

use super::{NOWHERE, assert_fails, json, pipe, run, said};

/// Runs a shell command in the cluster's directory at a terminal, at which `answer` is typed.
fn at_terminal(nodes: &Nodes, command: &str, answer: &str) -> Output {
    let mut child = Command::new("script")
        .args(["--quiet", "--return", "--command", command, "/dev/null"])
        .current_dir(nodes.dir())
        .env("HOLDFAST", binary().canonicalize().unwrap())
        .env("HOLDFAST_CONFIG", nodes.config(1))
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let mut keyboard = child.stdin.take().unwrap();
    keyboard.write_all(answer.as_bytes()).unwrap();
    child.wait_with_output().unwrap()
}

#[test]
fn apply_asks_at_a_terminal_before_it_rewords_a_colleagues_pause() {
    let Some(_) = program("script") else { return };
    let nodes = Nodes::start_all(NOWHERE);
    let file = run(&nodes, "export") + "[pauses]\n\"test.example\" = \"repair\"\n";
    let pki = nodes.dir().join("pki").display().to_string();
    std::fs::write(nodes.dir().join("cluster.toml"), &file).unwrap();
    assert!(holdfast(&["pki", "operator", "ann", "--role", "queue", "--dir", &pki]).status.success());
    let pause = format!("route pause test.example --because migration --identity {pki}/operator-ann.pem");
    let is_hers = || run(&nodes, "export").contains("migration");

    run(&nodes, &pause);
    for command in ["$HOLDFAST apply cluster.toml", "cat cluster.toml | $HOLDFAST apply -"] {
        let declined = at_terminal(&nodes, command, "n\n");
        println!("{}", said(&declined));
        assert_fails(&declined, "rewords the pause of test.example, set by ann at ");
        assert!(is_hers());
    }
    for (command, answer) in
        [("$HOLDFAST apply cluster.toml", "y\n"), ("$HOLDFAST apply cluster.toml --yes", "")]
    {
        run(&nodes, &pause);
        let output = at_terminal(&nodes, command, answer);
        assert_eq!(said(&output).contains("[y/N]"), !answer.is_empty(), "{}", said(&output));
        assert!(output.status.success() && !is_hers(), "{}", said(&output));
    }
    run(&nodes, &pause);
    assert!(pipe(&nodes, "apply -", &file).status.success() && !is_hers(), "a script is not asked");
    std::fs::write(nodes.dir().join("cluster.toml"), file + "[routes.\"new.example\"]\nmx = true\n").unwrap();
    let addition = said(&at_terminal(&nodes, "$HOLDFAST apply cluster.toml", "n\n"));
    assert!(addition.contains("changed 1 route") && !addition.contains("[y/N]"), "{addition}");
}

#[test]
fn the_audit_log_has_old_and_new_values() {
    let nodes = Nodes::start_all(NOWHERE);
    let file = run(&nodes, "export");
    let changes = || json(&nodes, "audit").pop().unwrap()["changes"].as_str().unwrap_or_default().to_owned();
    for (command, expected) in [
        (
            "route set a.example --to 127.0.0.1:2 --greylist",
            "route a.example: none -> to 127.0.0.1:2, greylist on",
        ),
        ("route set a.example --to 127.0.0.1:3", "route a.example: to 127.0.0.1:2 -> 127.0.0.1:3"),
        ("route remove a.example", "route a.example: to 127.0.0.1:3, greylist on -> none"),
        ("route pause test.example --because canary@a.example", "pause test.example: none -> *@a.example\""),
        (
            "route pause test.example --because move",
            "pause test.example: *@a.example\" by operator -> \"move\"",
        ),
        ("cluster update 2 --power X", "node 2: power B -> X"),
    ] {
        run(&nodes, command);
        assert_eq!(changes(), expected, "{command}");
    }
    let wanted =
        file.replace(NOWHERE, "127.0.0.1:4") + "[mailboxes]\n\"test.example\" = [\"canary@test.example\"]\n";
    assert!(pipe(&nodes, "apply -", &wanted).status.success());
    let expected = "route test.example: to 127.0.0.1:1 -> 127.0.0.1:4; \
                    mailboxes test.example: none -> 1 (1 added, 0 removed)";
    assert_eq!(changes(), expected);
    run(&nodes, "mailbox add canary2@test.example");
    assert_eq!(changes(), "mailboxes test.example: 1 -> 2");
    println!("{}", run(&nodes, "audit"));

    // A change too large for one record continues in further ones, and beyond their number is counted.
    let mut many = run(&nodes, "export");
    for (routes, last) in [(0..40, "route r0039.example: none -> to mx"), (40..2000, " more")] {
        many.extend(routes.map(|n| format!("[routes.\"r{n:04}.example\"]\nmx = true\n")));
        assert!(pipe(&nodes, "apply -", &many).status.success());
        assert!(run(&nodes, "audit").lines().rev().nth(1).unwrap().ends_with(last));
    }
    let log = run(&nodes, "audit");
    assert!((0..40).all(|n| log.contains(&format!("route r{n:04}.example: none -> to mx"))), "{log}");
    assert!(!run(&nodes, "audit --records").contains("canary"));
    run(&nodes, "audit --verify");
}
