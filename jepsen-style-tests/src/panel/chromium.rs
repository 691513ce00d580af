//! Runs a script of `browser/`, which drives headless Chromium against a [`Panel`].
//!
//! The script reads its facts as one line of JSON. It then asks for what happens outside the
//! browser, one JSON array on each line of its output, and reads one answer for each.

use std::io::{BufRead, BufReader, Write};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use serde_json::{Value, json};

use super::cluster::Panel;
use crate::checkers::history::Outcome;
use crate::machines::network;
use crate::run::sender::{Client, message};
use crate::tools::{needed, programs, unpacked};

/// The tools for a test in a real browser.
pub struct Chromium {
    python: PathBuf,
    axe: PathBuf,
}

impl Chromium {
    /// Finds the tools and reruns the test in a network of its own. `None` ends the calling test.
    pub fn find() -> Option<Chromium> {
        programs(&["chromium", "chromedriver", "setpriv"])?;
        let axe = unpacked("axe-core", "HOLDFAST_AXE", "axe/axe.min.js")?;
        let python = unpacked("selenium", "HOLDFAST_PYTHON", "python/bin/python")?;
        let import = Command::new(&python).args(["-c", "import selenium"]).output();
        needed("selenium", import.ok().filter(|output| output.status.success()))?;
        network::is_own().then_some(Chromium { python, axe })
    }

    /// Runs a script to its end, and panics if it fails.
    pub fn run(&self, panel: &mut Panel, script: &str, mut facts: Value) {
        facts["ports"] = (1..=3).map(|id| panel.endpoint.address(id).port()).collect();
        facts["leader"] = panel.nodes.wait_leader().into();
        facts["relay"] = format!("relay.example:{}", panel.server_port()).into();
        // Chromium raises its own priority if it can, and then starves the nodes.
        let mut command = Command::new("setpriv");
        command.args(["--bounding-set", "-sys_nice"]).arg(&self.python);
        command.arg("-B").arg(Path::new(env!("CARGO_MANIFEST_DIR")).join("browser").join(script));
        command.env("HOLDFAST_AXE", &self.axe);
        panel.converse(command, &facts);
    }
}

impl Panel {
    /// Runs a script that reads `facts` and asks for what happens outside it. Panics if it fails.
    pub fn converse(&mut self, mut script: Command, facts: &Value) {
        let mut child = script.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().expect("Python starts");
        let (mut input, output) = child.stdin.take().zip(child.stdout.take()).expect("both are pipes");
        writeln!(input, "{facts}").expect("the script reads its facts");
        for line in BufReader::new(output).lines().map_while(Result::ok) {
            let words: Vec<String> = serde_json::from_str(&line).expect("an array of strings");
            let words: Vec<&str> = words.iter().map(String::as_str).collect();
            writeln!(input, "{}", answer(self, &words)).expect("the script reads the answer");
        }
        assert!(child.wait().expect("it was started").success(), "{script:?} failed");
    }
}

fn answer(panel: &mut Panel, words: &[&str]) -> Value {
    let id = |node: &str| node.parse::<u64>().expect("a node's id");
    match *words {
        ["publish", name, kind, ref values @ ..] => panel.dns.set(name, kind, values),
        ["kill", node] => panel.nodes.kill(id(node)),
        ["mend server"] => panel.server.set_refusal("GREETING", None),
        ["break server", reply] => panel.server.set_refusal("GREETING", Some(reply)),
        ["read mail", address] => return json!(panel.wait_mail(address, 0).body),
        ["read mail", address, index] => {
            return json!(panel.wait_mail(address, index.parse().expect("a number")).body);
        }
        ["send mail", node, address] => {
            let mut client =
                Client::connect(id(node), &panel.nodes.smtp(id(node))).expect("the node listens");
            let sent = client.transact("first", &[address], &message("first", 500));
            return json!(sent.outcome == Outcome::Ok);
        }
        _ => panic!("the script asks for {words:?}"),
    }
    Value::Null
}
