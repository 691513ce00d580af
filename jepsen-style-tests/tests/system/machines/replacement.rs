//! A new node gets the members' settings, and joins only with them.

use std::fs::{self, File};
use std::path::Path;
use std::process::{Child, Command, Output, Stdio};

use jepsen_style_tests::checkers::history::Outcome;
use jepsen_style_tests::checkers::judge;
use jepsen_style_tests::machines::network;
use jepsen_style_tests::run::customer::Customer;
use jepsen_style_tests::run::nodes::{Nodes, binary};
use jepsen_style_tests::run::sender::{Client, message};
use jepsen_style_tests::tools::{files_contain, programs, secret, signal, wait_for};

use super::{TIMEOUT, edit, run, wait_log};

const MANUAL: &str = include_str!("../../../../docs/replace-node.md");
/// Gives node 1 the manual's ports, 2510 and 2520.
const BASE_PORT: u16 = 2499;
const CREDENTIALS: &str = "relay.example ann:canary-password\n";
/// Stands in for the manual's variables and for other machines, each of which is a directory.
const MACHINES: &str = r#"
NEW=127.0.0.4 MEMBER=127.0.0.1 DIR=.
holdfast() { "$PROGRAM" "$@"; }
ssh() { (cd "$MACHINES/$1" && unset HOLDFAST_CONFIG && eval "$2"); }
scp() { cp "$1" "$MACHINES/${2%:}"; }
systemctl() { touch started; }
"#;

/// A node that the harness does not know.
struct Process(Child);

impl Drop for Process {
    fn drop(&mut self) {
        drop((self.0.kill(), self.0.wait()));
    }
}

fn said(output: &Output) -> String {
    String::from_utf8_lossy(&[&output.stdout[..], &output.stderr].concat()).into()
}

fn user(name: &str) -> String {
    let script = format!("echo word | \"$0\" password {name}");
    said(&Command::new("sh").args(["-c", &script]).arg(binary()).output().unwrap())
}

/// Starts the nodes with an at-rest key, relay clients, users and credentials.
fn start_configured(nodes: &mut Nodes) {
    nodes.add_at_rest_keys();
    secret(&nodes.dir().join("users"), &user("ann"));
    secret(&nodes.dir().join("credentials"), CREDENTIALS);
    for id in 1..=3 {
        let listener = format!(
            "[[smtp.listener]]\nname = \"submission\"\naddress = \"127.0.0.1:{}\"\nusers = \"users\"\n\n[admin]\n",
            586 + id
        );
        edit(nodes, id, "[admin]\n", &listener);
        edit(nodes, id, "[smtp]\n", "[smtp]\nrelay_networks = [\"127.0.0.0/8\"]\nreverse_dns = false\n");
        edit(nodes, id, "[delivery]\n", "[delivery]\ncredentials = \"credentials\"\n");
        nodes.start(id);
    }
    nodes.wait_accepting();
}

/// Returns the shell blocks of the runbook, without the first, which sets the reader's variables.
fn runbook() -> Vec<&'static str> {
    let section = MANUAL.split("\n## Steps\n").nth(1).unwrap().split("\n##").next().unwrap();
    let blocks = Vec::from_iter(section.split("```").filter_map(|block| block.strip_prefix("sh\n")));
    assert!(blocks[0].starts_with("NEW=") && blocks.len() > 4);
    blocks[1..].to_vec()
}

fn start_installed(machine: &Path) -> Process {
    let log = machine.join("stderr");
    let mut command = Command::new(binary());
    command.arg("run").arg("--config").arg(machine.join("node.toml"));
    let node = Process(command.stdout(Stdio::null()).stderr(File::create(&log).unwrap()).spawn().unwrap());
    wait_for("the new node to wait", || {
        fs::read_to_string(&log).unwrap().contains("waiting for `holdfast cluster add 4`")
    });
    node
}

#[test]
fn p1_the_runbook_replaces_a_node_as_it_stands() {
    if programs(&["tar", "openssl"]).is_none() || !network::is_own() {
        return;
    }
    let customer = Customer::start();
    customer.set_down(true);
    let mut nodes = Nodes::prepare_at(BASE_PORT, |_, text| text + "\n[dns]\nservers = [\"127.0.0.1:1\"]\n");
    // The operator keeps the files as `init` wrote them.
    let machines = nodes.dir().join("machines");
    let operator = machines.join("operator");
    let new = machines.join("127.0.0.4");
    [operator.join("pki"), new.clone()].iter().for_each(|dir| fs::create_dir_all(dir).unwrap());
    for file in ["node-1.toml", "pki/ca.crt", "pki/ca.key", "pki/operator.pem"] {
        fs::copy(nodes.dir().join(file), operator.join(file)).unwrap();
    }
    std::os::unix::fs::symlink(nodes.dir(), machines.join("127.0.0.1")).unwrap();
    let shell = |script: &str| {
        let output = Command::new("timeout")
            .args(["60", "sh", "-ec", &format!("{MACHINES}{script}")])
            .current_dir(&operator)
            .env("PROGRAM", binary().canonicalize().unwrap())
            .env("MACHINES", &machines)
            .env("HOLDFAST_CONFIG", "node-1.toml")
            .output()
            .unwrap();
        println!("{script}{}", said(&output));
        assert!(output.status.success());
        said(&output)
    };
    start_configured(&mut nodes);
    nodes.route("test.example", customer.address());
    // A login that no route uses would be a warning.
    nodes.route("partner.example", "relay.example:587");
    let send = |id, address: &str, name| {
        let sent = Client::connect(id, address).unwrap().transact(name, &["r"], &message(name, 900));
        assert_eq!(sent.outcome, Outcome::Ok);
        sent
    };
    let before = send(1, &nodes.smtp(1), "before");
    nodes.kill(3);
    nodes.wait_leader();

    let mut fourth = None;
    for block in runbook() {
        assert!(!shell(block).contains("canary-password"));
        if fourth.is_none() && new.join("started").exists() {
            fourth = Some(start_installed(&new));
        }
    }

    let mut relay_client = Client::connect(4, "127.0.0.4:2500").unwrap();
    assert_eq!(relay_client.say("MAIL FROM:<a@client.example>\r\n").unwrap(), 250);
    assert_eq!(relay_client.insist("RCPT TO:<r@elsewhere.example>\r\n").unwrap(), 250);
    let mut ann = Client::connect_encrypted(4, "127.0.0.4:587").unwrap();
    assert_eq!(ann.say("AUTH PLAIN AGFubgB3b3Jk\r\n").unwrap(), 235);
    let after = send(4, "127.0.0.4:2500", "after");
    assert!(new.join("data/node-4/LOCK").exists() && !files_contain(&new.join("data"), b"canary-"));
    assert_eq!(nodes.wait_healthy()["warnings"], serde_json::json!([]));
    let doctor = said(&nodes.ask(&["doctor"]));
    assert!(doctor.contains("all 3 nodes reach each other"), "{doctor}");

    nodes.kill(1);
    customer.set_down(false);
    wait_for("both messages", || customer.count() >= 2);
    judge(&[before, after], &customer.taken()).assert_good();
    // The operator's file now names no node that runs.
    nodes.kill(2);
    assert!(shell("holdfast status; holdfast pki status || true\n").contains("trusted by node 4"));
}

#[test]
fn p3_a_node_whose_settings_drift_gets_no_mail_unless_forced() {
    if programs(&["tar"]).is_none() || !network::is_own() {
        return;
    }
    let mut nodes = Nodes::prepare(|_, text| text);
    start_configured(&mut nodes);
    nodes.route("test.example", "127.0.0.1:1");
    let sent = Client::connect(1, &nodes.smtp(1)).unwrap().transact("m", &["r"], &message("m", 900));
    assert_eq!(sent.outcome, Outcome::Ok);
    let printed = run(&nodes, "node new 4 --host 127.0.0.1 --power D --network 4").unwrap();
    let add = printed.lines().find_map(|line| line.strip_prefix("  holdfast cluster ")).unwrap();
    let add = format!("cluster {add}");
    assert!(nodes.dir().join("node-4.toml").exists(), "`pki rotate-ca` needs it for the node's bundle");
    assert!(
        Command::new("tar").args(["xf", "node-4.tar"]).current_dir(nodes.dir()).status().unwrap().success()
    );

    // A missing file stops the node before it can join.
    edit(&nodes, 4, "users = \"users\"", "users = \"other-users\"");
    nodes.start(4);
    assert_eq!(nodes.wait_exit(4, TIMEOUT), Some(1));
    secret(&nodes.dir().join("other-users"), &user("bob"));
    secret(&nodes.dir().join("other-credentials"), &CREDENTIALS.replace("password", "old"));
    edit(&nodes, 4, "= \"credentials\"", "= \"other-credentials\"");
    fs::remove_file(nodes.dir().join("pki/at-rest-node-4.key")).unwrap();
    edit(&nodes, 4, "relay_networks = [\"127.0.0.0/8\"]", "");
    nodes.start(4);
    wait_log(&nodes, 4, "waiting for `holdfast cluster add 4`");
    let refusal = run(&nodes, &add).unwrap_err();
    println!("{refusal}");
    let credentials = "delivery.credentials differs: the file has other entries on node 4 than on nodes 1";
    let users = "smtp.listener.submission.users differs";
    for words in [
        credentials,
        users,
        "smtp.relay_networks differs: [] on node 4",
        "key_file differs: not set on node 4",
    ] {
        assert!(refusal.contains(words), "{refusal}");
    }
    assert_eq!(nodes.status().unwrap()["nodes"].as_array().unwrap().len(), 3);
    assert!(!files_contain(&nodes.data(4), b"canary-"));

    run(&nodes, &format!("{add} --force")).unwrap();
    wait_for("the mail in the clear", || files_contain(&nodes.data(4), b"canary-"));
    nodes.wait_open(4);
    let status = || run(&nodes, "status").unwrap();
    assert!(status().contains(credentials) && !status().contains("canary"), "{}", status());
    secret(&nodes.dir().join("other-credentials"), &format!("# the same entries\n{CREDENTIALS}"));
    assert!(signal("HUP", nodes.pid(4).unwrap()));
    wait_for("equal credentials", || !status().contains(credentials));
    assert!(status().contains(users));
}
