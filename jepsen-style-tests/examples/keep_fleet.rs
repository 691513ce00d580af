//! Archives the data directories of a fleet's primary for the upgrade tests, as `keep.rs` does for
//! a single cluster. It needs tar and, because its ports are fixed, a network namespace:
//!
//! ```text
//! HOLDFAST_BINARY=.../holdfast unshare --net sh -c \
//!     'ip link set lo up && cargo run --offline -p jepsen-style-tests --example keep_fleet feature-N'
//! ```

use std::time::Duration;

use jepsen_style_tests::fleet::{Fleet, PATIENCE, Setup};
use jepsen_style_tests::kept::{self, FLEET_MAIL, RECEIPTS, archive, tar};
use jepsen_style_tests::run::customer::Customer;
use jepsen_style_tests::run::nodes::holdfast;
use jepsen_style_tests::tools::{files_contain, wait_for};

fn main() {
    let feature = std::env::args().nth(1).expect("the name of the archive, such as feature-15");
    let customer = Customer::start_at("127.0.0.1:2601");
    let mut nodes = kept::prepare("127.0.0.1:2653");
    (1..=3).for_each(|id| nodes.start(id));
    nodes.wait_accepting();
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
    wait_for("the merge", PATIENCE, || is_well(&fleet));
    fleet.run("la", "fleet set --alone-after never");
    fleet.route("test.example", customer.address());
    fleet.route("client.test.example", customer.address());
    let dir = fleet.nodes("la").dir().to_owned();
    let save = |file: &str, text: &str| std::fs::write(dir.join(file), text).expect("a scratch file");
    let send = |fleet: &Fleet, at, name, bytes| fleet.send(at, name, &["r1"], bytes).id.expect("a 250");

    let settled = send(&fleet, "lv", "settled", 1500);
    let trace = format!("trace {settled}");
    wait_for("the erasure", PATIENCE, || fleet.run("la", &trace).contains("Erased in la and lv."));
    let [data, page] = RECEIPTS.map(|name| dir.join(name).display().to_string());
    fleet.run("la", &format!("{trace} --receipt {data} --receipt {page}"));
    save("lv-ca.crt", &std::fs::read_to_string(fleet.dir().join("lv/pki/ca.crt")).expect("init wrote it"));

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
                wait_for("the fleet", PATIENCE, || is_well(&fleet));
                fleet.wait_takes("lv", "r1@test.example");
            }
            "held" => drop(fleet.run(at, &format!("queue hold {id} --yes"))),
            "bounced" => drop(fleet.run(at, &format!("queue bounce {id} --yes"))),
            "expired" => drop(fleet.run(at, &format!("queue expire {id} --yes"))),
            _ => {}
        }
    }
    let has_last = |id| files_contain(&fleet.nodes("la").data(id), b"canary-logged");
    wait_for("all nodes to have the last copy", PATIENCE, || (1..=3).all(has_last));
    save("routes.txt", &fleet.run("la", "route list"));
    save("version.txt", &String::from_utf8_lossy(&holdfast(&["--version"]).stdout));
    fleet.kill("la");
    let data = ["--exclude=index", "data/node-1", "data/node-2", "data/node-3", "node-1.toml"];
    let files = ["routes.txt", "version.txt", "pki/ca.crt", "lv-ca.crt", RECEIPTS[0], RECEIPTS[1]];
    tar("czSf", &archive(&feature), &dir, &[&data[..], &files].concat());
}
