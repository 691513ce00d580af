//! A short form of each benchmark, which must fill its table. No rate is judged.

use std::process::Command;

use jepsen_style_tests::machines::disk::SmallDisk;
use jepsen_style_tests::machines::network;
use jepsen_style_tests::run::nodes::binary;
use jepsen_style_tests::tools::programs;

use crate::common::tools::said;

/// Runs a subcommand of the harness with a new `--dir`, and returns its table and that directory.
fn harness(words: &str) -> (String, tempfile::TempDir) {
    let dir = tempfile::tempdir().unwrap();
    let mut command = Command::new(env!("CARGO_BIN_EXE_jepsen-style-tests"));
    command.args(words.split(' ')).arg("--dir").arg(dir.path()).env("HOLDFAST_BINARY", binary());
    let output = command.output().unwrap();
    assert!(output.status.success(), "{}", said(&output));
    (String::from_utf8(output.stdout).unwrap(), dir)
}

#[test]
fn measuring_the_scale_fills_each_row() {
    if network::is_own() {
        let (table, dir) = harness("scale --steps 300 --runs 1 --messages 200");
        assert!(table.contains("| Removing a tenth by domain, s | ") && !table.contains("| |"), "{table}");
        assert_eq!(std::fs::read_to_string(dir.path().join("scale.md")).unwrap(), table);
    }
}

#[test]
fn measuring_the_customers_fills_each_row() {
    if jepsen_style_tests::tools::faketime().is_none() {
        return;
    }
    let mut command = Command::new(env!("CARGO_BIN_EXE_jepsen-style-tests"));
    command.args("tenants --steps 10 --messages 200".split(' ')).env("HOLDFAST_BINARY", binary());
    let output = command.output().unwrap();
    let table = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success() && !table.contains("|  |"), "{}", said(&output));
    assert!(table.contains("| Addresses | 12,400 |") && table.contains("| Quarantined | 1,550 |"), "{table}");
}

#[test]
fn measuring_the_key_exchanges_gives_a_ratio() {
    let mut command = Command::new(env!("CARGO_BIN_EXE_jepsen-style-tests"));
    command.args("key-exchange --runs 1 --messages 1".split(' ')).env("HOLDFAST_BINARY", binary());
    let output = command.output().unwrap();
    let table = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success() && !table.contains("|  |"), "{}", said(&output));
    assert!(table.contains("| From a sender without ML-KEM | From a sender with ML-KEM | "), "{table}");
}

#[test]
fn measuring_beside_postfix_gives_a_ratio_and_a_plot() {
    if programs(&["postfix", "losetup"]).is_some() && SmallDisk::new(16).is_some() && network::is_own() {
        let (table, dir) = harness("compare --only relay --runs 1 --messages 400");
        let row = table.lines().find(|row| row.contains("4 KiB, messages/s")).expect(&table);
        assert_eq!(
            row.split('|').skip(2).filter(|cell| cell.contains(char::is_numeric)).count(),
            3,
            "{table}"
        );
        assert!(std::fs::read_to_string(dir.path().join("compare.svg")).unwrap().contains("Postfix"));
    }
}
