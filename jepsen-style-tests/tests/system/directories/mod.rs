//! Lists that keep themselves: aliases, directories and asked servers; and single sign-on.

mod aliases;
mod asking;
pub(crate) mod disasters;
mod failures;
mod microsoft;
mod real_servers;
mod runs;
mod sso;

use jepsen_style_tests::panel::{DIRECTORIES_LEVEL, Panel, Tenant};
use jepsen_style_tests::peers::odd_directory::OddDirectory;
use jepsen_style_tests::peers::tls_server::with_port;
use jepsen_style_tests::run::sender::Client;
use jepsen_style_tests::tools::wait_for;
use serde_json::{Value, json};

/// Starts a cluster whose customers may name `ports`, with a customer that has a relay and no list.
fn start(ports: &[u16]) -> (Panel, Tenant) {
    let panel = Panel::start_with(&|_, text| ports.iter().fold(text, |text, port| with_port(&text, *port)));
    let acme = acme(&panel);
    (panel, acme)
}

fn acme(panel: &Panel) -> Tenant {
    panel.nodes.wait_level(DIRECTORIES_LEVEL);
    let acme = panel.customer("Acme", "acme.example");
    relay(panel, &acme, panel.server_port());
    acme
}

fn relay(panel: &Panel, tenant: &Tenant, port: u16) {
    let route = json!({ "hosts": [format!("relay.example:{port}")], "tls": "opportunistic" });
    panel.api().put(&format!("{}/route", tenant.domain_path), route).assert_ok();
}

fn people(numbers: impl Iterator<Item = usize>) -> Vec<String> {
    numbers.map(|n| format!("p{n}@acme.example")).collect()
}

/// Starts a cluster whose customer's directory has fed it 20 people. Also returns the directory's path.
fn start_synced() -> (Panel, Tenant, OddDirectory, String) {
    let server = OddDirectory::start();
    server.set(people(0..20));
    let (panel, acme) = start(&[server.port]);
    let path = panel.synced_directory(&acme, server.settings());
    (panel, acme, server, path)
}

/// Runs a directory, checks the state that it ends in, and returns it.
#[track_caller]
fn sync(panel: &Panel, path: &str, query: &str, state: &str) -> Value {
    let directory = panel.api().post(&format!("{path}/sync?{query}"), Value::Null).assert_ok().json();
    assert!(
        directory["state"] == state && directory["running"] == false,
        "{:.1500}",
        directory["last_run"].to_string()
    );
    directory
}

/// Runs a directory that must fail with `words` and leave the list as it is. Returns the failure.
#[track_caller]
fn fails(panel: &Panel, tenant: &Tenant, path: &str, words: &str) -> String {
    let before = list(panel, tenant);
    let failure =
        sync(panel, path, "force=true", "failed")["last_run"]["failure"].as_str().unwrap().to_string();
    println!("{failure}");
    assert!(failure.contains(words) && list(panel, tenant) == before, "{words}: {failure}");
    failure
}

/// Returns the size and the version of a list.
fn list(panel: &Panel, tenant: &Tenant) -> (u64, String) {
    let page = panel.api().get(&format!("{}/mailboxes", tenant.domain_path));
    (page.json()["total"].as_u64().unwrap(), page.etag())
}

/// Returns node 1's reply to RCPT. A bare name is one of `acme.example`.
fn reply(panel: &Panel, to: &str) -> u16 {
    let mut code = 0;
    let domain = if to.contains('@') { "" } else { "@acme.example" };
    wait_for("a node that is sure of its settings", || {
        let mut client = Client::connect(1, &panel.nodes.smtp(1)).unwrap();
        client.insist("MAIL FROM:<sender@far.example>\r\n").unwrap();
        code = client.say(&format!("RCPT TO:<{to}{domain}>\r\n")).unwrap();
        !client.text().contains("4.3.0")
    });
    code
}
