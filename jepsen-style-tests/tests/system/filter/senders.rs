//! Allowed and blocked senders: what each button does to the same mail, and what a paste adds.

use jepsen_style_tests::panel::filter::{STRANGER, letter};
use jepsen_style_tests::panel::{Browser, DIRECTORIES_LEVEL, Panel, Response, Tenant};
use jepsen_style_tests::peers::odd_scanner::{GTUBE, SUSPICIOUS};
use jepsen_style_tests::tools::wait_for;
use serde_json::json;

use super::{ANN, assert_has};

/// The envelope sender, the author and the text of a message to Ann.
type Message<'a> = [&'a str; 3];

const OF_DOMAIN: &str = "senders";
const OF_ANN: &str = "mailboxes/ann/senders";
const HARMLESS: &str = "See you on Friday.";

/// A filtered domain that follows DMARC, and its administrator.
struct Desk {
    panel: Panel,
    acme: Tenant,
    admin: Browser,
}

impl Desk {
    fn start() -> Desk {
        let panel = Panel::start_with_every_feature(&|_, text| text);
        for domain in ["shop.example", "mailer.example", "groups.example", "typo.example"] {
            panel.dns.set(domain, "TXT", &["v=spf1 ip4:127.0.0.1 -all"]);
        }
        panel.dns.set("_dmarc.bank.example", "TXT", &["v=DMARC1; p=reject"]);
        panel.dns.set("_dmarc.typo.example", "TXT", &["v=DMARC1; p=quarantine pct=100"]);
        let acme = panel.relayed_customer("Acme", "acme.example", &["ann"]);
        panel.turn_filter_on(&acme);
        panel.set_filter(&acme, json!({ "dmarc": "follow" }));
        Desk { admin: panel.administrator(&acme).browser, panel, acme }
    }

    /// Sends a message and checks its fate. Returns the path of its page in the quarantine.
    fn expect(&self, [sender, author, text]: Message<'_>, fate: &str) -> String {
        let list = match sender.split_once("-bounces") {
            Some((name, _)) => format!("List-Id: <{name}.groups.example>\r\n"),
            None => String::new(),
        };
        let message = list + &letter(ANN, "News", text).replace(STRANGER, author);
        let sent = self.panel.stranger(1).send(sender, ANN, &message);
        let path = format!("{}/quarantine/{}-0", self.acme.path, sent.as_deref().unwrap_or_default());
        let found = match &sent {
            Err(reply) if reply.starts_with("550 5.7.") => "refused",
            Err(reply) => reply.as_str(),
            Ok(_) if self.panel.api().get(&path).json()["class"].is_string() => "quarantined",
            Ok(id) => {
                wait_for(id, || self.panel.mails(ANN).iter().any(|it| it.header.contains(id)));
                "delivered"
            }
        };
        assert_eq!(found, fate, "{author} via {sender}: {sent:?}");
        path
    }

    fn add(&self, list: &str, button: &str, typed: &str, network: &str) -> Response {
        let form = self.admin.open(&format!("{}/{list}", self.acme.domain_path)).form(button);
        self.admin.submit(form.set("sender", typed).set("network", network))
    }

    /// Has a message refused, and presses the button beside it in the log.
    fn allow_in_log(&self, message: Message<'_>, button: &str) -> Response {
        self.expect(message, "refused");
        let path = format!("{}/logs?q={}", self.acme.path, message[0].replace('+', "%2B"));
        wait_for(&format!("{button} in {path}"), || self.admin.open(&path).text().contains(button));
        self.admin.submit(self.admin.open(&path).form(button))
    }
}

#[test]
fn after_each_button_the_same_mail_meets_the_promised_fate() {
    let desk = Desk::start();
    desk.add(OF_ANN, "Block", "early@shop.example late@shop.example wide.example", "").assert_ok();
    for (message, button) in [
        (["b1@shop.example", "offers@shop.example", GTUBE], "Allow this sender"),
        (["b2@mailer.example", "scanner@bare.example", GTUBE], "Allow this sender"),
        (["b3@mailer.example", "alerts@bank.example", HARMLESS], "Allow this sender"),
        (["early@shop.example", "early@shop.example", GTUBE], "Allow this sender"),
        (["b4@shop.example", "Late@Shop.example", GTUBE], "Allow this sender"),
        (["b7@mailer.example", "root@nas", GTUBE], "Allow this sender"),
        (["b8@mailer.example", "\"night desk\"@shop.example", GTUBE], "Allow this sender"),
        (["b9@mailer.example", "bank.example|x@bare.example", GTUBE], "Allow this sender"),
        (["ward-bounces+1@groups.example", "kim@bank.example", HARMLESS], "Allow this mailing list"),
    ] {
        desk.allow_in_log(message, button).assert_text("send the message again");
        desk.expect(message, "delivered");
    }
    let wide = ["eve@wide.example", "eve@wide.example", HARMLESS];
    desk.allow_in_log(wide, "Allow this sender")
        .assert_text("Remove wide.example from the senders of ann@acme.example");
    for (message, fate) in [
        (wide, "refused"),
        (["b5@shop.example", "offers@shop.example", GTUBE], "delivered"),
        (["b5@mailer.example", "offers@shop.example", GTUBE], "refused"),
        (["ward-bounces+2@groups.example", "lou@bank.example", HARMLESS], "delivered"),
        (["golf-bounces@groups.example", "kim@bank.example", HARMLESS], "refused"),
    ] {
        desk.expect(message, fate);
    }

    for (author, button, fate) in [
        ("bills@shop.example", "Release and allow", "delivered"),
        ("fax@bare.example", "Release and allow", "delivered"),
        ("prizes@shop.example", "Delete and block", "refused"),
    ] {
        let message = ["b6@shop.example", author, SUSPICIOUS];
        let page = desk.admin.open(&desk.expect(message, "quarantined"));
        desk.admin.submit(page.form(button)).assert_ok();
        desk.expect(message, fate);
    }

    for (button, typed, networks, sender, fate) in [
        ("Allow", "typo.example", &[""][..], "desk@typo.example", "delivered"),
        ("Allow", "x@bare.example", &["192.0.2.0/24"], "x@bare.example", "quarantined"),
        ("Allow", "y@bare.example", &["127.0.0.0/24", "192.0.2.0/24", ""], "y@bare.example", "delivered"),
        ("Block", "Promo*@shop.example", &[""], "promo-june@shop.example", "refused"),
        ("Block", "sale*@shop.example", &[""], "wholesale@shop.example", "quarantined"),
        ("Block", "127.0.0.2", &[""], "z@bare.example", "quarantined"),
        ("Block", "127.0.0.1", &[""], "z@bare.example", "refused"),
    ] {
        desk.expect([sender, sender, SUSPICIOUS], "quarantined");
        for network in networks {
            desk.add(OF_DOMAIN, button, typed, network).assert_text("1 sender.");
        }
        desk.expect([sender, sender, SUSPICIOUS], fate);
    }
}

#[test]
fn each_pasted_address_is_taken_and_other_text_is_named() {
    let Desk { panel, acme, admin } = Desk::start();
    panel.nodes.wait_level(DIRECTORIES_LEVEL);
    let directory = format!("{}/directories/{}", acme.path, panel.idle_directory(&acme, "ward.example"));
    let senders = format!("{}/senders", acme.domain_path);
    for (text, names, left_out) in [
        ("a1@, Night Nurse <a2@>, a3@", ["a1", "a2", "a3"], &[][..]),
        ("\"Roe, Jo\" <b1@>; b2@ mailto:b3@;", ["b1", "b2", "b3"], &[]),
        (
            "Pagers:\r\nc1@ # since May\r\n\r\n- c2@\r\n# gone@\r\nc3@",
            ["c1", "c2", "c3"],
            &["Pagers", "gone@"],
        ),
        ("Address\tRoom\r\nd1@\tLobby\r\n\"d2@, d3@\"", ["d1", "d2", "d3"], &["Room", "Lobby"]),
    ] {
        for (page, button, field, resource) in [
            (&format!("{directory}/settings"), "Save", "always_accepted", &directory),
            (&senders, "Block", "sender", &senders),
        ] {
            let form = admin.open(page).form(button).set(field, &text.replace('@', "@ward.example"));
            let shown = admin.submit(form).assert_ok().text();
            assert_eq!(shown.contains("We left out"), !left_out.is_empty(), "{text}: {shown}");
            assert_has(&shown, left_out);
            let stored = panel.api().get(resource).assert_ok().body;
            for name in names {
                assert_has(&stored, &[&format!("\"{name}@ward.example\"")]);
            }
            assert!(!stored.contains("gone@"), "{stored}");
        }
    }
    for typed in ["203.0.113.*", "10.0.0.0/8", "ads@*.example"] {
        admin
            .submit(admin.open(&senders).form("Block").set("sender", typed))
            .assert_text("is no address or domain");
    }
}
