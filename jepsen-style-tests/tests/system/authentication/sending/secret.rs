//! A rotation of the cluster's secret ends what a thief could forge, and nothing else.

use jepsen_style_tests::kept;
use jepsen_style_tests::panel::smarthost::{Login, letter};
use jepsen_style_tests::panel::{ORIGIN, Panel};
use jepsen_style_tests::peers::zone_server::ZoneServer;
use serde_json::json;

use super::{ANN, arrived, assert_refused, catch_up, said};

/// Forwards a message from Kim to `to`, and returns the sender under which it has left.
fn forwarded_sender(panel: &Panel, login: &Login, to: &str) -> String {
    login.connect(&panel.nodes, 1).send_as("kim@lab.example", to).unwrap();
    panel.wait_mail(to, 0);
    let commands = panel.server.commands();
    let mut words = commands.iter().flat_map(|it| it.split(['<', '>']));
    words.rfind(|it| it.starts_with("SRS0=")).unwrap().into()
}

fn bounce_to(panel: &Panel, address: &str) -> Result<String, String> {
    panel.stranger(1).send("", address, &letter("mailer-daemon@far.example"))
}

#[test]
fn a_new_secret_ends_earlier_links_and_keeps_passwords_and_bounces() {
    let panel = Panel::start_with_every_feature(&|_, text| text);
    let acme = panel.relayed_customer("Acme", "acme.example", &["ann"]);
    panel.dkim_key(&acme.domain_path);
    panel.turn_filter_on(&acme);
    let administrator = panel.administrator(&acme);
    let login = panel.credential(&acme, json!({ "forwarding": true }));
    catch_up(&panel);
    let next_links = |subject| {
        panel.quarantine(ANN, subject);
        let digest = panel.digest(&acme, ANN);
        let links = digest.body.lines().filter(|line| line.starts_with(ORIGIN) && line.contains("/q/"));
        Vec::from_iter(links.map(String::from))
    };
    let link = next_links("Before").remove(0);
    let browser = panel.browser();
    browser.open(&link).assert_ok();
    let before = forwarded_sender(&panel, &login, "before@far.example");
    said(&panel, "route pause late.example --because test");
    let waiting = login.connect(&panel.nodes, 1).send_as("pia@lab.example", "max@late.example").unwrap();

    assert!(said(&panel, "pki rotate-secret").contains("45 more days"));
    catch_up(&panel);
    assert_eq!(browser.open(&link).status, 404);
    let links = next_links("After");
    assert_eq!(links.len(), 2, "the earlier message is named again");
    for link in links {
        browser.open(&link).assert_ok();
    }
    let at_home = panel.browser();
    administrator.log_in(&at_home);
    at_home.open(&acme.path).assert_ok();
    let after = forwarded_sender(&panel, &login, "after@far.example");
    assert_ne!(before, after);
    bounce_to(&panel, &before).unwrap();
    arrived(&panel, "kim");

    said(&panel, "pki rotate-secret");
    catch_up(&panel);
    bounce_to(&panel, &before).unwrap();
    assert!(said(&panel, "pki rotate-secret --refuse-bounces").contains("are refused"));
    catch_up(&panel);
    assert_refused(bounce_to(&panel, &before), "550");
    assert_refused(bounce_to(&panel, &after), "550");
    said(&panel, &format!("queue expire {waiting} --yes"));
    assert!(arrived(&panel, "pia").contains("max@late.example"));
}

/// `examples/keep` has written the archive.
#[test]
fn p1_the_secret_of_feature_level_30_survives_an_upgrade() {
    if !kept::can_be_opened() {
        return;
    }
    let dns = ZoneServer::start();
    let (nodes, _files) = kept::unpack("feature-30/secret", dns.address());
    let panel = Panel::start_archived_smarthost(nodes, dns);
    panel.nodes.wait_healthy();
    // Strangers cannot use these addresses for long, but our own bounces find their way under each key.
    said(&panel, "queue expire --to-domain late.example --yes");
    panel.server.set_down(false);
    for sender in ["first", "second", "third"] {
        assert!(arrived(&panel, sender).contains("max@late.example"));
    }
}
