//! A stopped keeper's copies: listed, exported and relayed apart from its own mail, and kept by a recovery.

use std::path::Path;

use jepsen_style_tests::fleet::Fleet;
use jepsen_style_tests::run::customer::Customer;
use jepsen_style_tests::tools::{files_contain, wait_for};
use serde_json::json;

use super::tools::{Operator, send};

/// Changes one octet of `text` in each file below `dir`.
fn damage(dir: &Path, text: &str) {
    for path in std::fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path()) {
        if path.is_dir() {
            damage(&path, text);
            continue;
        }
        let mut bytes = std::fs::read(&path).unwrap();
        if let Some(at) = memchr::memmem::find(&bytes, text.as_bytes()) {
            bytes[at] ^= 1;
            std::fs::write(&path, bytes).unwrap();
        }
    }
}

fn recipients(customer: &Customer) -> Vec<String> {
    let mut all = Vec::from_iter(customer.taken().into_iter().map(|taken| taken.recipient));
    all.sort();
    all
}

#[test]
fn p1_copies_are_rescued_apart_and_a_recovery_loses_nothing_that_a_keeper_has() {
    let customer = Customer::start();
    customer.set_down(true);
    let mut fleet = Fleet::start(&["ams", "fra"]);
    fleet.route("test.example", customer.address());
    fleet.run("ams", "fleet set --alone-after never");
    let operator = Operator::of(&fleet);
    let small = send(&fleet, "ams", "small", 900);
    let own = send(&fleet, "fra", "own", 900);
    send(&fleet, "ams", "large", 600_000);
    send(&fleet, "fra", "last", 900);
    let data = fleet.nodes("fra").data(1);
    wait_for("node 1 to have all mail", || files_contain(&data, b"canary-last-line"));
    // Node 1 stops in order, and the others without a last checkpoint.
    fleet.nodes_mut("fra").stop(1);
    fleet.kill("fra");

    let dir = data.display();
    let scratch = fleet.scratch().to_owned();
    let relay = Customer::start();
    for id in [1, 2] {
        let listed = operator.json(&format!("store copies {}", fleet.nodes("fra").data(id).display()));
        assert_eq!(json!(Vec::from_iter(listed.iter().map(|copy| &copy["home"]))), json!(["ams", "ams"]));
    }
    let said = operator.expect(&format!("store export {dir} --to saved"), 0, "Exported 2 whole messages");
    assert!(said.contains("Left out: copies of 2 messages of ams"));
    operator.expect(
        &format!("store export {dir} --to saved --copies-of nyc"),
        1,
        "no cluster nyc, only ams, fra",
    );
    let export = format!("store export {dir} --to saved --copies-of ams --send-to {}", relay.address());
    operator.expect(&export, 0, "2 taken by the relay");
    operator.expect(&export, 0, "2 taken earlier");
    assert_eq!(recipients(&relay), ["large", "small"]);
    let is_saved = |folder: &str, id: &str| scratch.join(format!("{folder}/{id}.eml")).exists();
    assert!(is_saved("saved", &own) && is_saved("saved/copies-of-ams", &small));
    assert!(!is_saved("saved", &small) && !is_saved("saved/copies-of-ams", &own));

    damage(&data, "canary-small-line");
    operator.expect(&format!("store export {dir} --to again"), 0, "Exported 2 whole messages");
    operator.expect(&format!("store copies {dir} --of ams"), 1, &format!("damaged: {small}"));
    damage(&data, "canary-own-line");
    let said = operator.expect(
        "cluster recover --config fleet/fra/node-1.toml --yes",
        0,
        "Leaves 2 messages to the other",
    );
    assert!(said.contains("copies of 1 message of other datacenters") && !said.contains("Gives up"));
    assert!(said.contains(&format!("damaged: {own}")));
    fleet.nodes_mut("fra").start(1);
    operator.wait("status --config fleet/fra/node-1.toml", "fleet: this is fra of ams, fra");
    fleet.wait_log("ams", &format!("{own}: adopted, from=fra"));
    customer.set_down(false);
    wait_for("all four messages", || recipients(&customer) == ["large", "last", "own", "small"]);
}
