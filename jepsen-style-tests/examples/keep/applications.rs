//! A relay for applications: the DKIM key of its domain, and a submitted message that waits.

use std::fs;
use std::path::Path;

use jepsen_style_tests::kept;
use jepsen_style_tests::panel::smarthost::Submitter;
use jepsen_style_tests::peers::zone_server::ZoneServer;
use jepsen_style_tests::run::sender::Client;
use jepsen_style_tests::tools::{secret, wait_for};

use super::{archive, wait_newest_level};

pub(super) fn write(folder: &Path) {
    let dns = ZoneServer::start();
    let mut nodes = kept::prepare(dns.address());
    secret(&nodes.dir().join("wrap.key"), &"5a".repeat(32));
    for id in 1..=3 {
        let text = fs::read_to_string(nodes.config(id)).expect("a node file");
        let listener = format!(
            "\n[[smtp.listener]]\nname = \"applications\"\naddress = \"127.0.0.{id}:2587\"\n\
             relay_networks = [\"127.0.0.1\"]\nsubmission = true\n\n[authentication]\nkey_file = \"wrap.key\"\n"
        );
        fs::write(nodes.config(id), text + &listener).expect("a node file");
        nodes.start(id);
    }
    wait_newest_level(&nodes);
    let dkim = |command| {
        String::from_utf8(nodes.insist(&["dkim", command, "--domain", "example.org"]).stdout).expect("text")
    };
    let printed = dkim("new");
    let (name, quoted) = printed.lines().last().and_then(|it| it.split_once(' ')).expect("a record");
    dns.set(name, "TXT", &[&String::from_iter(quoted.split('"').skip(1).step_by(2))]);
    wait_for("the key to sign", || dkim("show").contains("is signed"));
    nodes.route("down.example", "127.0.0.1:1");
    let mut client = Submitter(Client::connect(1, "127.0.0.1:2587").expect("node 1 listens"));
    client.send_as("ann@example.org", "kim@down.example").expect("it is accepted");
    super::wait_checkpoints();
    archive(&mut nodes, "wrap.key", folder);
}
