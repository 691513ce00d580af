//! Outgoing mail leaves by MX records, within TLS if required, and never into our own networks.

use std::process::Command;

use jepsen_style_tests::machines::network;
use jepsen_style_tests::panel::{PEOPLE, Panel};
use jepsen_style_tests::run::customer::Customer;
use jepsen_style_tests::tools::{program, wait_for};
use serde_json::json;

use super::{ANN, Sender, arrived, assert_refused, said};

/// Starts a cluster without the route `*`. 192.0.2.0/24 stands for the internet, where node 1 is at 192.0.2.1.
fn start() -> Option<Panel> {
    network::is_own().then_some(())?;
    for network in ["192.0.2.0/24", "10.0.0.0/24"] {
        let added =
            Command::new(program("ip")?).args(["route", "add", "local", network, "dev", "lo"]).status();
        assert!(added.unwrap().success());
    }
    let panel = Panel::start_smarthost_without_routes(&|id, text| {
        text.replace("private_networks = [", "private_networks = [\"192.0.2.0/24\", \"192.0.2.9/32\", ")
            .replace("[delivery]\n", &format!("[delivery]\npublic_addresses = [\"192.0.2.{id}\"]\n"))
            + &format!("[[smtp.listener]]\nname = \"mx\"\naddress = \"192.0.2.{id}:25\"\n")
    });
    panel.nodes.route(PEOPLE, panel.server.address());
    Some(panel)
}

fn set_mx(panel: &Panel, domain: &str, address: &str) {
    panel.dns.set(domain, "MX", &[&format!("10 mx.{domain}")]);
    panel.dns.set(&format!("mx.{domain}"), "A", &[address]);
}

/// Waits for the first attempt at a recipient, and returns its line.
fn attempt(panel: &Panel, to: &str) -> String {
    let find = || {
        panel
            .logs()
            .lines()
            .find(|it| it.contains(&format!("to=<{to}>")) && it.contains("status="))
            .map(String::from)
    };
    wait_for(&format!("an attempt at {to}"), || find().is_some());
    find().unwrap()
}

#[test]
fn mail_follows_mx_records_but_not_into_our_networks_or_routes() {
    let Some(panel) = start() else { return };
    let [far, inner] = ["192.0.2.9:25", "10.0.0.9:25"].map(Customer::start_at);
    let Sender { tenant, login, .. } = Sender::new(&panel, "acme");
    panel.customer("Bank", "bank.example");
    panel.nodes.route("acme.example", panel.server.address());
    panel.nodes.set_route("bank.example", &["--to", panel.server.address(), "--greylist"]);
    panel.nodes.route("intranet.example", inner.address());
    for (domain, address) in
        [("far", "192.0.2.9"), ("inner", "10.0.0.9"), ("bank", "192.0.2.1"), ("loop", "192.0.2.1")]
    {
        set_mx(&panel, &format!("{domain}.example"), address);
    }
    let mut client = login.connect(&panel.nodes, 1);
    assert_refused(client.send_as(ANN, "root@[10.0.0.9]"), "550 5.1.3");
    let bounce = jepsen_style_tests::panel::smarthost::letter("mailer-daemon@box.lan");
    for (to, is_sent) in [("ups@[192.0.2.9]", true), ("ups@[10.0.0.9]", false)] {
        client.send("", to, &bounce).unwrap();
        assert_eq!(attempt(&panel, to).contains("status=sent"), is_sent, "{to}");
    }
    for (to, is_sent) in [
        ("bob@far.example", true),
        ("root@inner.example", false),
        ("root@intranet.example", false),
        ("root@loop.example", false),
    ] {
        client.send_as(ANN, to).unwrap();
        let line = attempt(&panel, to);
        println!("{line}");
        assert_eq!(line.contains("status=sent"), is_sent);
    }
    assert!(arrived(&panel, "ann").contains("Action: failed"), "the notice takes the customer's route");

    panel.api().patch(&format!("{}/sending", tenant.domain_path), json!({ "require_tls": true })).assert_ok();
    client.send_as(ANN, "clear@far.example").unwrap();
    let line = attempt(&panel, "clear@far.example");
    assert!(line.contains("status=deferred") && line.contains("TLS"), "{line}");
    // Another customer's MX is this cluster, which offers TLS and checks the mail like any other.
    client.send_as(ANN, "teller@bank.example").unwrap();
    assert!(
        attempt(&panel, "teller@bank.example").contains("status=sent"),
        "{}",
        said(&panel, "trace teller@bank.example")
    );
    let mail = arrived(&panel, "teller");
    assert!(mail.contains("dkim=pass header.d=acme.example"), "{mail}");
    assert_eq!((far.count(), inner.connections()), (2, 0));
}

#[test]
fn a_burst_does_not_delay_another_customer_at_the_same_destination() {
    let Some(panel) = start() else { return };
    let far = Customer::start_at("192.0.2.9:25");
    let [acme, bank] = ["acme", "bank"].map(|name| Sender::new(&panel, name));
    set_mx(&panel, "far.example", "192.0.2.9");
    let mut client = acme.login.connect(&panel.nodes, 1);
    (0..400).for_each(|n| drop(client.send_as(ANN, &format!("stall{n}@far.example")).unwrap()));
    bank.login.connect(&panel.nodes, 1).send_as("teller@bank.example", "urgent@far.example").unwrap();
    let place = || far.taken().iter().position(|it| it.recipient == "urgent");
    wait_for("the other customer's mail", || place().is_some());
    println!("it has overtaken {} of 400 messages", 400 - place().unwrap());
    assert!(place() < Some(300));
}
