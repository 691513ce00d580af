//! Running the operator's commands.

use std::io::Write;
use std::process::{Command, Output, Stdio};
use std::time::Duration;

use jepsen_style_tests::checkers::history::{Outcome, Sent};
use jepsen_style_tests::run::nodes::{Nodes, binary};
use jepsen_style_tests::run::sender::{Client, message};
use serde_json::Value;

pub(crate) const TIMEOUT: Duration = Duration::from_secs(60);
/// An address at which nothing listens.
pub(crate) const NOWHERE: &str = "127.0.0.1:1";

pub(crate) fn said(output: &Output) -> String {
    String::from_utf8_lossy(&[&output.stdout[..], &output.stderr].concat()).into()
}

/// Runs a command whose words have no spaces, and returns its output.
#[track_caller]
pub(crate) fn run(nodes: &Nodes, command: &str) -> String {
    let output = nodes.insist(&Vec::from_iter(command.split(' ')));
    assert!(output.status.success(), "{command}: {}", said(&output));
    String::from_utf8(output.stdout).unwrap()
}

#[track_caller]
pub(crate) fn json(nodes: &Nodes, command: &str) -> Vec<Value> {
    run(nodes, &format!("{command} --json")).lines().map(|line| serde_json::from_str(line).unwrap()).collect()
}

#[track_caller]
pub(crate) fn assert_fails(output: &Output, words: &str) {
    assert!(output.status.code() == Some(1) && said(output).contains(words), "{}", said(output));
}

/// Runs a command with `input` on standard input.
pub(crate) fn pipe(nodes: &Nodes, command: &str, input: &str) -> Output {
    let mut child = Command::new(binary())
        .args(command.split(' '))
        .env("HOLDFAST_CONFIG", nodes.config(1))
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    child.stdin.take().unwrap().write_all(input.as_bytes()).unwrap();
    child.wait_with_output().unwrap()
}

/// Sends one message from `from` at client.test.example.
pub(crate) fn send(nodes: &Nodes, from: &str, name: &str, recipients: &[&str], bytes: usize) -> Sent {
    let mut client = Client::connect(1, &nodes.smtp(1)).unwrap();
    let open = client.open_from(from, name, recipients, &message(name, bytes)).ok().unwrap();
    let sent = client.finish(open);
    assert_eq!(sent.outcome, Outcome::Ok);
    sent
}
