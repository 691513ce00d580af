//! The primaries of fleets.

use std::path::Path;
use std::time::Duration;

use jepsen_style_tests::fleet::{Fleet, Setup};
use jepsen_style_tests::kept::{self, FLEET_MAIL, LENT_MAIL, RECEIPTS};
use jepsen_style_tests::panel::Panel;
use jepsen_style_tests::panel::smarthost::{self, KEY_FILE};
use jepsen_style_tests::peers::odd_host::{PIPELINING, good, host};
use jepsen_style_tests::run::customer::Customer;
use jepsen_style_tests::tools::{files_contain, wait_for};
use serde_json::json;

use crate::{archive, save, start_panel, wait_checkpoints, wait_newest_level};

/// Shared and adopted mail, copies, DSNs, receipts, and a conflict of settings.
pub fn write(folder: &Path) {
    let customer = Customer::start_at("127.0.0.1:2601");
    let mut nodes = kept::prepare("127.0.0.1:2653");
    (1..=3).for_each(|id| nodes.start(id));
    nodes.wait_accepting();
    wait_newest_level(&nodes);
    let mut fleet = Fleet::around(nodes, Setup::new(&["la", "lv"]));
    // The archived cluster has settings of its own.
    ["init la", "add lv --force", "open lv"]
        .iter()
        .for_each(|it| drop(fleet.run("la", &format!("fleet {it}"))));
    // Each cluster sets one route by itself, which leaves a conflict.
    for (living, lost, port) in [("lv", "la", 1), ("la", "lv", 2)] {
        fleet.kill(lost);
        fleet.restart(living);
        fleet.wait_status(living, lost, |line| line["state"] != "open");
        fleet.run(living, &format!("fleet run-alone {living} --yes"));
        fleet.run(living, &format!("route set both.example --to 127.0.0.1:{port}"));
    }
    fleet.restart("lv");
    let is_well = |fleet: &Fleet| {
        let status = fleet.run("la", "fleet status");
        status.contains("1 conflict") && status.matches("PROBLEM").count() == 1
    };
    wait_for("the merge", || is_well(&fleet));
    fleet.run("la", "fleet set --alone-after never");
    fleet.route("test.example", customer.address());
    fleet.route("client.test.example", customer.address());
    let dir = fleet.nodes("la").dir().to_owned();
    let send = |fleet: &Fleet, at, name, bytes| fleet.send(at, name, &["r1"], bytes).id.expect("a 250");

    let settled = send(&fleet, "lv", "settled", 1500);
    let trace = format!("trace {settled}");
    wait_for("the erasure", || fleet.run("la", &trace).contains("Erased in la and lv."));
    let [data, page] = RECEIPTS.map(|name| dir.join(name).display().to_string());
    fleet.run("la", &format!("{trace} --receipt {data} --receipt {page}"));
    save(
        fleet.nodes("la"),
        "lv-ca.crt",
        std::fs::read_to_string(fleet.dir().join("lv/pki/ca.crt")).expect("init wrote it"),
    );

    customer.set_down(true);
    for (at, name, bytes) in FLEET_MAIL {
        if name == "logged" {
            // Checkpoints have all before this message, which is in the log only.
            std::thread::sleep(Duration::from_secs(5));
        }
        let id = send(&fleet, at, name, bytes);
        match name {
            "adopted" => {
                fleet.run("lv", "fleet drain lv");
                fleet.run("lv", "fleet open lv");
                wait_for("the fleet", || is_well(&fleet));
                fleet.wait_takes("lv", "r1@test.example");
            }
            "held" => drop(fleet.run(at, &format!("queue hold {id} --yes"))),
            "bounced" => drop(fleet.run(at, &format!("queue bounce {id} --yes"))),
            "expired" => drop(fleet.run(at, &format!("queue expire {id} --yes"))),
            _ => {}
        }
    }
    let has_last = |id| files_contain(&fleet.nodes("la").data(id), b"canary-logged");
    wait_for("all nodes to have the last copy", || (1..=3).all(has_last));
    save(fleet.nodes("la"), "routes.txt", fleet.run("la", "route list"));
    let files = format!("routes.txt pki/ca.crt lv-ca.crt {}", RECEIPTS.join(" "));
    archive(fleet.nodes_mut("la"), &files, folder);
}

/// A closed second cell, and a borrowed share of a limit on sending.
pub fn cells(folder: &Path) {
    let panel = start_panel(Panel::start_archived_smarthost);
    panel.nodes.route("*", panel.server.address());
    let acme = panel.customer("Acme", "acme.example");
    panel.dkim_key(&acme.domain_path);
    let login = panel.credential(&acme, json!({}));
    panel.limit(&acme, json!({ "sender_per_hour": 8 }));
    panel.nodes.wait_drained();
    panel.server.set_down(true);
    let key_file = panel.nodes.dir().join(KEY_FILE).display().to_string();
    let edit = move |_: &str, _, text: String| smarthost::node_file(&text).replace(KEY_FILE, &key_file);
    let mut fleet = Fleet::around(panel.nodes, Setup::of_cells(&["la", "lv"], 2).with_edit(edit));
    // The archived cluster has settings of its own.
    for words in
        ["init la", "add lv --force", "open lv", "add la2 --cell 2 --force", "add lv2 --cell 2 --force"]
    {
        fleet.run("la", &format!("fleet {words}"));
    }
    fleet.run("la", "fleet open --cell 2");
    let mut client = login.connect(fleet.nodes("la"), 1);
    for _ in 0..LENT_MAIL {
        client.send_as("ann@acme.example", "bob@far.example").expect("a 250");
    }
    fleet.run("la", "fleet drain --cell 2");
    archive(fleet.nodes_mut("la"), "", folder);
}

/// A keeper with watermarks and one copy, and an own message that is in a list of open hand-offs.
pub fn watermarks(folder: &Path) {
    let customer = Customer::start_at("127.0.0.1:2601");
    let mut nodes = kept::prepare("127.0.0.1:2653");
    (1..=3).for_each(|id| nodes.start(id));
    nodes.wait_accepting();
    wait_newest_level(&nodes);
    let mut fleet = Fleet::around(nodes, Setup::new(&["la", "lv", "ny"]));
    for words in ["init la", "add lv --force", "open lv", "add ny --force", "open ny"] {
        fleet.run("la", &format!("fleet {words}"));
    }
    fleet.route("test.example", customer.address());
    // lv sends watermarks to la, because ny confirms no result.
    fleet.kill("ny");
    fleet.send("lv", "settled", &["r1"], 1500);
    wait_for("the delivery", || customer.count() == 1);
    customer.set_down(true);
    fleet.send("lv", "copy", &["r1"], 1500);
    wait_checkpoints();

    let (silent, heard) = host(PIPELINING, |_, line| if line == "." { "" } else { good(line) });
    fleet.route("silent.example", &silent);
    fleet.send("la", "open", &["r1@silent.example"], 1500);
    let has_dot = || heard.lock().is_ok_and(|lines| lines.iter().any(|line| line.ends_with(" .")));
    wait_for("the final dot", has_dot);
    fleet.run("la", "cluster transfer");
    archive(fleet.nodes_mut("la"), "", folder);
}
