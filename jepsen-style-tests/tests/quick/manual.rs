//! Runs the commands of the pages on queue tools and configuration, as they stand.

use std::process::Command;

use jepsen_style_tests::run::nodes::{Nodes, binary};
use jepsen_style_tests::run::sender::Client;
use jepsen_style_tests::tools::wait_for;

use crate::common::tools::{NOWHERE, TIMEOUT, run, said};

const PAGES: [&str; 2] =
    [include_str!("../../../docs/configuration.md"), include_str!("../../../docs/queue-tools.md")];

/// Returns the words of the first line, without those that have digits.
fn first_words(text: &str) -> Vec<&str> {
    let words = text.lines().next().unwrap_or_default().split_whitespace();
    words.filter(|word| !word.contains(|c: char| c.is_ascii_digit())).collect()
}

#[test]
fn the_commands_of_the_manual_work_as_written() {
    let nodes = Nodes::start_with(|_, text| text);
    for domain in ["example.org", "clinic.example", "bad.example"] {
        nodes.route(domain, NOWHERE);
    }
    let mut client = Client::connect(1, &nodes.smtp(1)).unwrap();
    for (from, to) in [("app@example.org", "clinic.example"), ("x@bad.example", "example.org")].repeat(40) {
        for line in
            [format!("MAIL FROM:<{from}>"), format!("RCPT TO:<r@{to}>"), "DATA".into(), "x\r\n.".into()]
        {
            assert!(client.say(&format!("{line}\r\n")).unwrap() < 400);
        }
    }
    wait_for("a failed attempt", TIMEOUT, || run(&nodes, "queue shape").contains("down"));

    let dir = tempfile::tempdir().unwrap();
    std::os::unix::fs::symlink(binary().canonicalize().unwrap(), dir.path().join("holdfast")).unwrap();
    let blocks = PAGES.iter().flat_map(|page| page.split("```").filter_map(|it| it.strip_prefix("console")));
    let steps = Vec::from_iter(blocks.flat_map(|block| block.split("\n$ ").skip(1)));
    assert!(steps.len() > 10);
    for step in steps {
        let (command, shown) = step.split_once('\n').unwrap_or((step, ""));
        let output = Command::new("sh")
            .args(["-c", command])
            .current_dir(dir.path())
            .env("PATH", format!("{}:{}", dir.path().display(), std::env::var("PATH").unwrap()))
            .env("HOLDFAST_CONFIG", nodes.config(1))
            .output()
            .unwrap();
        assert_eq!(output.status.success(), !command.contains(" diff "), "{command}: {}", said(&output));
        assert_eq!(first_words(&String::from_utf8_lossy(&output.stdout)), first_words(shown), "{command}");
    }
}
