//! The page *Sending* leads to a first signed mail, from each kind of server.

use std::process::Command;

use jepsen_style_tests::machines::network;
use jepsen_style_tests::panel::smarthost::{self, Login, OURS, letter};
use jepsen_style_tests::panel::{Panel, Person, Response, Tenant};
use jepsen_style_tests::peers::exim::Exim;
use jepsen_style_tests::peers::knot::certificate;
use jepsen_style_tests::peers::postfix::Postfix;
use jepsen_style_tests::run::sender::Client;
use jepsen_style_tests::tools::{files_contain, free_port, program, wait_for};

use super::{ANN, Dkimpy, Sender, arrived, assert_refused, catch_up, said};

pub(super) fn create_login(Person { browser, .. }: &Person, tenant: &Tenant) -> (Login, Response) {
    let page = browser.open(&browser.open(&tenant.domain_path).link("Outgoing mail"));
    let form = browser.open(&page.link("Create a credential")).form("Create credential");
    let page = browser.submit(form.set("name", "Mail server"));
    (Login { user: page.text_of("user-name"), password: page.text_of("password") }, page)
}

/// Starts a smarthost named `localhost`, with a certificate for that name. Needs a network of its own.
pub(super) fn start_at_localhost() -> Option<Panel> {
    let mut panel = Panel::start_smarthost_with(&|_, text| {
        let text = text.replace(":2587", ":587").replace(":2465", ":465");
        text.replace("[panel]\n", "[panel]\nsmarthost = \"localhost\"\n")
            .replace("[delivery]\n", "[delivery]\npublic_addresses = [\"127.0.0.1\"]\n")
    });
    certificate(&panel.nodes.dir().join("pki"), "named", &["localhost".into()])?;
    let named = "[[smtp.listener]]\nname = \"named\"\naddress = \"127.0.0.1:587\"\ncustomers = true\n\
                 tls_cert = \"pki/named.crt\"\ntls_key = \"pki/named.key\"\n";
    let file = panel.nodes.config(1);
    std::fs::write(&file, std::fs::read_to_string(&file).unwrap() + named).unwrap();
    panel.nodes.stop(1);
    panel.nodes.start(1);
    panel.nodes.wait_healthy();
    panel.nodes.wait_open(1);
    Some(panel)
}

/// Returns the lines for Postfix on a new credential's page, with this test's files and authority.
pub(super) fn postfix_settings(panel: &Panel, page: &Response) -> String {
    let text = page.text();
    let dir = panel.nodes.dir().display().to_string();
    let lines = text.split_once("postconf").unwrap().1.split_once("postfix reload").unwrap().0;
    let quoted = Vec::from_iter(lines.split('\'').skip(1).step_by(2));
    let (secret, settings) = quoted.split_last().unwrap();
    std::fs::write(format!("{dir}/smarthost"), secret).unwrap();
    settings.join("\n").replace("/etc/postfix", &dir) + &format!("\nsmtp_tls_CAfile = {dir}/pki/ca.crt\n")
}

#[test]
fn the_page_leads_to_a_signed_mail_and_its_ticks_follow_dns() {
    let panel = Panel::start_smarthost_with(&|id, text| {
        text.replace("[delivery]\n", &format!("[delivery]\npublic_addresses = [\"192.0.2.{id}\"]\n"))
    });
    let acme = panel.customer("Acme", "acme.example");
    let admin = panel.administrator(&acme);
    let path = format!("{}/sending", acme.domain_path);
    let page = || admin.browser.open(&path);
    let publish = |pointer: &str| {
        let sending = panel.api().get(&path);
        let [name, value] = ["name", "value"].map(|field| sending.string(&format!("{pointer}/{field}")));
        page().assert_text(&value);
        panel.dns.set(&name, "TXT", &[&value]);
        name
    };
    admin.browser.submit(page().assert_text("0 of 4 steps").form("Make a key")).assert_ok();
    let (login, _) = create_login(&admin, &acme);
    let mut client = login.connect(&panel.nodes, 1);
    assert_refused(client.send_as(ANN, "bob@far.example"), "450 4.7.1 The domain has no active DKIM key");
    wait_for("the refusal on the page", || page().text().contains("450 4.7.1"));
    let pending = panel.api().get(&path);
    panel.dns.set(&pending.string("/keys/0/name"), "TXT", &[&pending.string("/keys/0/value")[..255]]);
    page().assert_text("cut it at 255 characters");
    let key = publish("/keys/0");
    page().assert_text("2 of 4 steps");
    let id = client.send_as(ANN, "bob@far.example").unwrap();
    let mail = arrived(&panel, "bob");
    assert!(mail.starts_with("DKIM-Signature: ") && mail.contains("d=acme.example;"), "{mail}");
    assert!(mail.contains("\nDate: ") && mail.contains("\nMessage-ID: <"), "{mail}");
    let line = format!("outgoing, customer={}, credential={}, signed={key}", acme.id, login.user);
    wait_for("the trace", || said(&panel, &format!("trace {id}")).contains(&line));
    assert_eq!(panel.api().get(&path).json()["credentials"][0]["recipients_this_hour"], 1);
    assert!(!files_contain(&panel.nodes.data(1), login.password.as_bytes()));
    assert!(!panel.logs().contains(&login.password));

    let ours = format!("_spf.{OURS}");
    panel.dns.set(&ours, "TXT", &["v=spf1 ip4:192.0.2.0/30 -all"]);
    wait_for("our addresses", || panel.api().get("/egress").body.contains("192.0.2.3"));
    let [_, dmarc] = ["/spf/record", "/dmarc/record"].map(publish);
    page().assert_text("All four steps are done");

    // Our include would be the eleventh lookup, although a check of our addresses ends at the first.
    panel.dns.set("vendor.example", "TXT", &["v=spf1 ptr ptr ptr ptr -all"]);
    let own =
        |terms: &str| panel.dns.set("acme.example", "TXT", &[&format!("v=spf1 include:{ours} {terms}~all")]);
    own(&"include:vendor.example ".repeat(2));
    page()
        .assert_text("3 of 4 steps")
        .assert_text("v=spf1 ip4:192.0.2.1 ip4:192.0.2.2 ip4:192.0.2.3 include:vendor");
    publish("/spf/record");
    page().assert_text("All four steps are done").assert_text("10 of the 10");
    own("");
    panel.dns.set(&ours, "TXT", &["v=spf1 ip4:192.0.2.1 ip4:192.0.2.2 -all"]);
    page().assert_text("3 of 4 steps").assert_text("192.0.2.3");
    panel.dns.set(&dmarc, "TXT", &[]);
    page().assert_text("2 of 4 steps");
    panel.dns.set(&key, "TXT", &[]);
    page().assert_text("1 of 4 steps");
    wait_for("a warning with the lost record", || {
        panel
            .mails(&acme.administrator)
            .iter()
            .any(|it| it.header.contains("may be refused") && it.body.contains(&key))
    });
}

#[test]
fn postfix_exim_and_msmtp_send_at_587_and_465() {
    let (Some(dkimpy), Some(msmtp)) = (Dkimpy::find(), program("msmtp")) else { return };
    if !network::is_own() {
        return;
    }
    let Some(panel) = start_at_localhost() else { return };
    let Sender { tenant, record, .. } = Sender::new(&panel, "acme");
    let (Login { user, password }, page) = create_login(&panel.administrator(&tenant), &tenant);
    catch_up(&panel);
    let doctor = said(&panel, "doctor");
    assert!(doctor.contains("127.0.0.1:587 has a certificate for localhost"), "{doctor}");
    assert!(doctor.contains(":465 has no certificate for localhost"), "{doctor}");

    let settings = postfix_settings(&panel, &page);
    let dir = panel.nodes.dir().display().to_string();
    let Some(postfix) = Postfix::start_with(free_port(), &settings) else { return };
    let Some(exim) = Exim::start_with_login(free_port(), &smarthost::host(&panel.nodes, 2), &user, &password)
    else {
        return;
    };
    for (address, to) in [(postfix.address(), "postfix@far.example"), (exim.address(), "exim@far.example")] {
        smarthost::Submitter(Client::connect(0, &address).unwrap()).send_as(ANN, to).unwrap();
    }
    std::fs::write(format!("{dir}/letter"), letter(ANN).replace('\r', "")).unwrap();
    let output = Command::new(msmtp)
        .args([
            "--port=465",
            "--tls=on",
            "--tls-starttls=off",
            "--tls-certcheck=off",
            "--auth=on",
            "--from",
            ANN,
        ])
        .args(["--host", &smarthost::host(&panel.nodes, 3), "--user", &user])
        .args(["--passwordeval", &format!("echo {password}"), "msmtp@far.example"])
        .stdin(std::fs::File::open(format!("{dir}/letter")).unwrap())
        .output();
    assert!(output.as_ref().is_ok_and(|it| it.status.success()), "{output:?}");
    wait_for("an attempt of Postfix", || postfix.maillog().contains("status="));
    println!("{}{}", postfix.maillog(), exim.log());
    for to in ["msmtp", "exim", "postfix"] {
        assert!(dkimpy.accepts(&record, arrived(&panel, to).as_bytes()), "{}", arrived(&panel, to));
    }
}
