//! Machines come, move and go: formation, `cluster update` and `node new`.

mod cloud;
mod replacement;

use std::os::unix::fs::PermissionsExt;
use std::process::Command;
use std::time::Duration;

use jepsen_style_tests::checkers::history::Outcome;
use jepsen_style_tests::checkers::judge;
use jepsen_style_tests::run::customer::Customer;
use jepsen_style_tests::run::nodes::Nodes;
use jepsen_style_tests::run::sender::{Client, message};
use jepsen_style_tests::tools::{free_port, program, wait_for};
use rustls::client::verify_server_name;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::server::ParsedCertificate;

const TIMEOUT: Duration = Duration::from_secs(30);

fn run(nodes: &Nodes, command: &str) -> Result<String, String> {
    let output = nodes.insist(&command.split(' ').collect::<Vec<_>>());
    let text = |bytes| String::from_utf8(bytes).unwrap();
    if output.status.success() { Ok(text(output.stdout)) } else { Err(text(output.stderr)) }
}

fn assert_refused(nodes: &Nodes, command: &str, words: &str) {
    let said = run(nodes, command).unwrap_err();
    assert!(said.contains(words), "{command}: {said}");
}

fn edit(nodes: &Nodes, id: u64, from: &str, to: &str) {
    let text = std::fs::read_to_string(nodes.config(id)).unwrap();
    assert!(text.contains(from), "{from}");
    std::fs::write(nodes.config(id), text.replace(from, to)).unwrap();
}

fn wait_log(nodes: &Nodes, id: u64, words: &str) {
    wait_for(words, || nodes.stderr(id).contains(words));
}

#[test]
fn formation_names_missing_nodes_and_differing_settings() {
    let mut nodes = Nodes::prepare(|_, text| text);
    (1..=2).for_each(|id| nodes.start(id));
    wait_log(&nodes, 1, "still missing: node 3 (");
    edit(&nodes, 3, "id = \"dc1-", "id = \"other-");
    nodes.start(3);
    wait_log(&nodes, 3, "but this is node 3 of cluster other-");
    nodes.kill(3);
    std::fs::remove_dir_all(nodes.data(3)).unwrap();
    edit(&nodes, 3, "id = \"other-", "id = \"dc1-");
    for (right, wrong, setting) in [
        ("[queue]\n", "[queue]\nlifetime = \"3d\"\n", "queue.lifetime is \"15d\" here and \"3d\" on node 3"),
        ("[cluster]\n", "[cluster]\nelection_max = \"2s\"\n", "cluster.election_max is"),
        ("power = \"B\"", "power = \"X\"", "cluster.peers.2.placement.power is"),
    ] {
        edit(&nodes, 3, right, wrong);
        nodes.start(3);
        (1..=2).for_each(|id| wait_log(&nodes, id, setting));
        assert!(nodes.status().is_none());
        nodes.kill(3);
        edit(&nodes, 3, wrong, right);
    }
    nodes.start(3);
    nodes.wait_accepting();
}

#[test]
fn a_node_moves_and_is_relabelled_under_its_id() {
    let customer = Customer::start();
    let mut nodes = Nodes::start_all(customer.address());
    let status = nodes.wait_healthy();
    let leader = nodes.wait_leader();
    let moved = leader % 3 + 1;
    let third = (leader + 1) % 3 + 1;
    let field = |id: u64, path| status["nodes"][id as usize - 1].pointer(path).unwrap().as_str().unwrap();
    let address = format!("127.0.0.9:{}", free_port());
    let update = format!("cluster update {moved} --address {address}");
    assert_refused(&nodes, &update, "stop it first");
    assert_refused(&nodes, "cluster update 9 --power X", "node 9 is not a member");
    nodes.kill(moved);
    nodes.wait_leader();
    let power = field(leader, "/placement/power");
    assert_refused(&nodes, &format!("cluster update {third} --power {power}"), "share one power");
    assert_refused(
        &nodes,
        &format!("cluster update {moved} --address {}", field(third, "/address")),
        "has that address",
    );
    let admin = field(moved, "/admin");
    let printed = run(&nodes, &format!("{update} --admin {admin} --network moved")).unwrap();
    println!("{printed}");
    assert!(printed.contains(&format!("{} -> {address}", field(moved, "/address"))));
    let listen = |address: &str| format!("listen = \"{address}\"");
    edit(&nodes, moved, &listen(field(moved, "/address")), &listen(&address));
    nodes.start(moved);
    nodes.wait_open(moved);

    // Nobody has edited `peers`, and only the certificate is left to do.
    let warnings = || nodes.status().unwrap()["warnings"].as_array().unwrap().clone();
    wait_for(
        "one warning",
        || matches!(&warnings()[..], [only] if only.as_str().unwrap().contains("does not name 127.0.0.9")),
    );
    let renew = printed.lines().find_map(|line| line.strip_prefix("  holdfast ")).unwrap();
    println!("{}", run(&nodes, renew).unwrap());
    assert!(warnings().is_empty(), "{:?}", warnings());
    let installed = CertificateDer::from_pem_file(nodes.data(moved).join("pki/cluster.pem")).unwrap();
    let name = ServerName::try_from("127.0.0.9").unwrap();
    verify_server_name(&ParsedCertificate::try_from(&installed).unwrap(), &name).unwrap();

    // The moved node now counts, with its new label.
    nodes.kill(third);
    let accepts = |nodes: &Nodes| {
        let client = Client::connect(leader, &nodes.smtp(leader));
        client.is_ok_and(|mut client| client.transact("m", &["r"], &message("m", 500)).outcome == Outcome::Ok)
    };
    wait_for("a 250", || accepts(&nodes));
    wait_for("the label in the mail log", || {
        nodes
            .maillog(leader)
            .lines()
            .any(|line| line.split_once("network=").is_some_and(|(_, rest)| rest.contains("moved")))
    });
    run(&nodes, &format!("cluster update {moved} --power {power} --force")).unwrap();
    assert!(!accepts(&nodes), "both running nodes are on one power feed");
    run(&nodes, &format!("cluster update {moved} --power other")).unwrap();
    wait_for("a 250 again", || accepts(&nodes));
}

#[test]
fn p1_one_archive_and_the_printed_commands_replace_a_node() {
    let Some(_) = program("tar") else { return };
    let customer = Customer::start();
    customer.set_down(true);
    let mut nodes = Nodes::start_all(customer.address());
    let sent = Client::connect(1, &nodes.smtp(1)).unwrap().transact("m", &["r"], &message("m", 500));
    assert_eq!(sent.outcome, Outcome::Ok);
    nodes.kill(3);
    nodes.wait_leader();
    assert_refused(&nodes, "node new 3 --host 127.0.0.1 --in-place-of 3", "take 4 or higher");
    let new = "node new 4 --host 127.0.0.1 --in-place-of 3";
    let printed = run(&nodes, new).unwrap();
    println!("{printed}");
    assert_refused(&nodes, new, "take 5 or higher");
    assert_eq!(nodes.dir().join("node-4.tar").metadata().unwrap().permissions().mode() & 0o077, 0);
    let tar = |args: &[&str]| {
        String::from_utf8(Command::new("tar").args(args).current_dir(nodes.dir()).output().unwrap().stdout)
            .unwrap()
    };
    assert_eq!(
        tar(&["xvf", "node-4.tar"]),
        "node-4.toml\npki/ca.crt\npki/node-4.crt\npki/node-4.key\npki/at-rest-node-4.key\n"
    );

    // Another machine gets the same ports, on its own address.
    run(&nodes, "node new 5 --host 127.0.0.5 --power E --network 5").unwrap();
    let file = tar(&["xOf", "node-5.tar", "node-5.toml"]);
    assert!(file.contains(&nodes.smtp(1).replace(".1:", ".5:")) && !file.contains("node-1"), "{file}");

    nodes.start(4);
    wait_log(&nodes, 4, "waiting for `holdfast cluster add 4`");
    for command in printed.lines().filter_map(|line| line.strip_prefix("  holdfast cluster")) {
        run(&nodes, &format!("cluster{command}")).unwrap();
    }
    assert_eq!(nodes.wait_healthy()["nodes"][2]["placement"]["power"], "C");
    nodes.kill(1);
    customer.set_down(false);
    wait_for("the waiting message", || customer.count() > 0);
    judge(&[sent], &customer.taken()).assert_good();
    nodes.start(3);
    wait_log(&nodes, 3, "this node was removed from the cluster");
    assert!(nodes.wait_exit(3, TIMEOUT).is_some_and(|status| status != 0));
}
