//! `export`, `diff` and `apply`; drift between node files; versions; the hosts file.

use std::net::UdpSocket;
use std::process::Command;

use jepsen_style_tests::machines::hosts;
use jepsen_style_tests::run::customer::Customer;
use jepsen_style_tests::run::nodes::{Nodes, holdfast};
use jepsen_style_tests::tools::{programs, wait_for};

use super::{NOWHERE, assert_fails, json, pipe, run, said, send};

#[test]
fn an_export_applies_without_a_change_and_restores_everything() {
    let nodes = Nodes::start_all(NOWHERE);
    let empty = run(&nodes, "export");
    run(&nodes, "route set a.example --to 127.0.0.1:2,[::1]:3 --tls require --lifetime 9d --max-rate 5/s");
    run(&nodes, "route set .b.example --to 127.0.0.1:4 --lmtp --greylist");
    run(&nodes, "route pause a.example --because migration");
    assert!(pipe(&nodes, "mailbox load a.example -", "ann@a.example\nbüro@a.example\n").status.success());
    let file = run(&nodes, "export");
    let routes = run(&nodes, "route list");
    let acts = run(&nodes, "audit");
    assert_eq!(said(&pipe(&nodes, "apply -", &file)), "nothing to change\n");
    assert!(pipe(&nodes, "diff -", &file).status.success());
    assert_eq!(run(&nodes, "audit"), acts);

    assert_fails(&pipe(&nodes, "diff -", &empty), "- tls = \"require\"");
    assert_fails(&pipe(&nodes, "apply -", &empty), "--force");
    assert!(said(&pipe(&nodes, "apply - --force --dry-run", &empty)).contains("would change 2 routes"));
    assert_eq!(run(&nodes, "export"), file);
    assert!(pipe(&nodes, "apply - --force", &empty).status.success());
    assert_eq!(run(&nodes, "export"), empty + "\n[pauses]\n\"a.example\" = \"migration\"\n");
    assert!(pipe(&nodes, "apply -", &file).status.success());
    assert_eq!((run(&nodes, "export"), run(&nodes, "route list")), (file, routes));
}

#[test]
fn p10_apply_changes_nothing_if_a_removed_route_has_mail() {
    let nodes = Nodes::start_all(NOWHERE);
    send(&nodes, "app", "waiting", &["r"], 900);
    let file = run(&nodes, "export");
    assert_fails(
        &pipe(&nodes, "apply - --force", &file.replace("test.example", "new.example")),
        "test.example",
    );
    assert_eq!((run(&nodes, "export"), nodes.queued()), (file, Some(1)));
}

#[test]
fn status_names_versions_and_each_setting_that_drifts() {
    let nodes = Nodes::start_with(|id, text| match id {
        2 => text.replace("[smtp]\n", "[smtp]\nrelay_networks = [\"10.0.0.0/8\"]\n"),
        _ => text,
    });
    nodes.wait_healthy();
    let status = run(&nodes, "status --check");
    let drift = "smtp.relay_networks differs: [\"10.0.0.0/8\"] on node 2, but [] on nodes 1 and 3";
    assert!(status.contains(drift) && status.matches("warning").count() == 1, "{status}");

    let version = said(&holdfast(&["--version"])).trim().replace("holdfast ", "");
    assert!(status.contains(&format!("version: {version} on nodes 1, 2, 3")), "{status}");
    assert!(nodes.stderr(1).contains(&version));
    assert!(json(&nodes, "upgrade plan")[0]["next"].is_null());
    let mut nodes = nodes;
    nodes.kill(3);
    wait_for("a warning", || said(&nodes.ask(&["upgrade", "plan"])).contains("stop no node now"));
}

#[test]
fn a_host_in_the_hosts_file_needs_no_name_server() {
    if programs(&["ip", "mount"]).is_none() || !hosts::are_own() {
        return;
    }
    assert!(Command::new("ip").args(["link", "set", "lo", "up"]).status().unwrap().success());
    let silent = UdpSocket::bind("127.0.0.1:0").unwrap();
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, "127.0.0.1 localhost store.inside.example\n").unwrap();
    assert!(
        Command::new("mount").arg("--bind").arg(file.path()).arg("/etc/hosts").status().unwrap().success()
    );
    let dns = format!("\n[dns]\nservers = [\"{}\"]\n", silent.local_addr().unwrap());
    let nodes = Nodes::start_with(|_, text| text + &dns);
    let customer = Customer::start();
    nodes.route("test.example", &customer.address().replace("127.0.0.1", "store.inside.example"));
    send(&nodes, "app", "one", &["r"], 900);
    wait_for("the delivery", || customer.count() == 1);

    silent.set_nonblocking(true).unwrap();
    let mut query = [0; 512];
    while let Ok(length) = silent.recv(&mut query) {
        assert!(!String::from_utf8_lossy(&query[..length]).contains("inside"));
    }
}
