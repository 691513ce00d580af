//! Postfix sends through us to OpenDMARC, which trusts our results.

use jepsen_style_tests::machines::network;
use jepsen_style_tests::panel::smarthost::{Submitter, letter};
use jepsen_style_tests::panel::{PEOPLE, Panel};
use jepsen_style_tests::peers::milter::JUDGE;
use jepsen_style_tests::peers::opendmarc::OpenDmarc;
use jepsen_style_tests::peers::postfix::Postfix;
use jepsen_style_tests::peers::zone_server::ZoneServer;
use jepsen_style_tests::run::sender::Client;
use jepsen_style_tests::tools::free_port;
use serde_json::json;

use super::own_mail::{keys, publish};
use super::{OURS, arrived, send};

#[test]
fn opendmarc_passes_honest_and_signed_mail_and_fails_a_forged_field() {
    if !network::is_own() {
        return;
    }
    let panel = Panel::start_smarthost();
    let judges_dns = ZoneServer::start_at("127.0.0.1:53");
    let Some(judge) = OpenDmarc::start(panel.server_port(), OURS) else { return };
    let Some(postfix) = Postfix::start(free_port(), &panel.nodes.smtp(1)) else { return };
    let set =
        |name: &str, text: &str| [&panel.dns, &judges_dns].iter().for_each(|it| it.set(name, "TXT", &[text]));
    for domain in [
        OURS,
        &format!("node-1.{OURS}"),
        &format!("node-2.{OURS}"),
        &format!("node-3.{OURS}"),
        "lab.example",
        "bank.example",
        "acme.example",
    ] {
        set(&format!("_dmarc.{domain}"), "v=DMARC1; p=reject");
    }
    set("lab.example", "v=spf1 ip4:127.0.0.1 -all");
    let (name, value) = publish(&panel, &keys(&panel, "new")[0], "active since");
    set(&name, &value);
    [PEOPLE, "*"].iter().for_each(|domain| panel.nodes.route(domain, &judge.postfix.address()));
    let acme = panel.customer("Acme", "acme.example");
    panel.nodes.route("acme.example", &judge.postfix.address());
    let assert_verdict = |to: &str, verdict: &str| {
        let mail = arrived(&panel, to);
        assert!(mail.contains(&format!("{JUDGE}; dmarc={verdict}")), "{mail}");
    };

    let forged = format!(
        "Authentication-Results: {OURS}; dkim=pass header.d=bank.example\r\n{}",
        letter("ann@bank.example")
    );
    for (server, from, to, message, verdict) in [
        (&postfix, "ann@lab.example", "honest", &letter("ann@lab.example"), "pass"),
        (&postfix, "ann@bank.example", "forged", &forged, "fail"),
        // The controls bypass us: SPF is then unknown, and the forged field works.
        (&judge.postfix, "ann@lab.example", "unchecked", &letter("ann@lab.example"), "fail"),
        (&judge.postfix, "ann@bank.example", "believed", &forged, "pass"),
    ] {
        let mut client = Submitter(Client::connect(0, &server.address()).unwrap());
        client.send(from, &format!("{to}@acme.example"), message).unwrap();
        assert_verdict(to, verdict);
    }

    panel.api().put(&format!("{}/mailboxes", acme.domain_path), json!({ "addresses": ["ann"] })).assert_ok();
    panel.api().patch(&acme.domain_path, json!({ "mailbox_login": true })).assert_ok();
    panel.mailbox_user("ann@acme.example");
    panel.nodes.route_bouncing("refusing.example", panel.server.address());
    let returned = letter("stranger@far.example");
    assert_eq!(
        send(
            &panel,
            "<stranger@far.example> RET=FULL",
            "bounce@refusing.example",
            returned.as_bytes(),
            false
        ),
        250
    );
    assert!(
        !arrived(&panel, "stranger").contains("They are ready"),
        "a stranger gets no text of its choice signed"
    );
    let (name, value) = panel.dkim_key(&acme.domain_path);
    set(&name, &value);
    let mut client = panel.credential(&acme, json!({})).connect(&panel.nodes, 1);
    client.send_as("ann@acme.example", "outgoing@far.example").unwrap();
    ["admin.acme.example", "ann", "stranger", "outgoing"].iter().for_each(|to| assert_verdict(to, "pass"));
}
