//! Checks and reloads that must tell what the service will do.

use std::fs;
use std::process::{Command, Stdio};

use jepsen_style_tests::machines::network;
use jepsen_style_tests::run::nodes::{Nodes, binary, holdfast};
use jepsen_style_tests::run::sender::Client;
use jepsen_style_tests::tools::wait_for;

use super::monitoring::Background;
use super::{assert_fails, said};

#[test]
fn a_node_listens_on_both_ip_versions_and_a_clash_is_refused_by_check() {
    if !network::is_own() {
        return;
    }
    let both = "listen = [\"0.0.0.0:25\", \"[::]:25\", \"127.0.0.1:";
    let nodes = Nodes::start_with(
        |id, text| if id == 1 { text.replace("listen = [\"127.0.0.1:", both) } else { text },
    );
    nodes.wait_open(1);
    for address in ["127.0.0.1:25", "[::1]:25"] {
        assert!(Client::connect(1, address).is_ok(), "{address}");
    }
    let text = fs::read_to_string(nodes.config(1)).unwrap();
    fs::write(nodes.config(1), text.replace("\"[::]:25\", ", "") + "\n[panel]\nlisten = \"[::]:25\"\n")
        .unwrap();
    assert_fails(&holdfast(&["check", "--config", &nodes.config(1)]), "two settings listen on");
    assert_fails(&nodes.ask(&["node", "drain", "1"]), "would not start again");
}

#[test]
fn the_units_reload_fails_if_the_node_cannot_use_its_files() {
    let mut nodes = Nodes::prepare(|_, text| text);
    let mut run = Command::new(binary());
    run.args(["run", "--config", &nodes.config(1)])
        .env("RUNTIME_DIRECTORY", nodes.dir())
        .stderr(Stdio::null());
    let node = Background(run.spawn().unwrap());
    (2..=3).for_each(|id| nodes.start(id));
    wait_for("node 1", || nodes.dir().join("reload-result").exists());
    let good = fs::read_to_string(nodes.config(1)).unwrap();
    let reload = |more: &str| {
        fs::write(nodes.config(1), format!("{good}\n{more}\n")).unwrap();
        let mut script = Command::new(concat!(env!("CARGO_MANIFEST_DIR"), "/../config/debian/reload"));
        script.arg(node.0.id().to_string()).env("RUNTIME_DIRECTORY", nodes.dir()).output().unwrap()
    };
    assert_fails(&reload("[trace]\nkep = 1"), "unknown field `kep`");
    assert!(reload("").status.success());
    // Not even root may enter a plain file.
    let closed = "[authentication]\ndomain = \"holdfast.test\"\n[filter]\ncorpus = \"pki/ca.crt/corpus\"";
    assert_fails(&reload(closed), "cannot write to [filter] corpus");
    assert!(
        said(&holdfast(&["doctor", "--config", &nodes.config(1)]))
            .contains("the node reports: it cannot write")
    );
    assert!(reload("").status.success());
}
