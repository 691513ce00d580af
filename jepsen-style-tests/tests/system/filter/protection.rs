//! Forged senders, impersonation, banned files and bulk mail; the defaults that a domain gets.

use jepsen_style_tests::panel::filter::{PROTECTION_LEVEL, STRANGER, letter};
use jepsen_style_tests::panel::smarthost::OURS;
use jepsen_style_tests::panel::{Browser, Panel, Tenant};
use jepsen_style_tests::peers::odd_scanner::SUSPICIOUS;
use serde_json::{Value, json};

use super::{ANN, BOB, assert_has, people, said, with_file};

/// The options that give a domain the filter as it was before these protections.
pub(super) const UNPROTECTED: &str = "route set acme.example --learned false --impersonation off --banned-extensions null --bulk off --dmarc auto";

fn clinic() -> (Panel, Tenant) {
    let (panel, acme) = people::clinic(&["ann", "bob"]);
    panel.nodes.wait_level(PROTECTION_LEVEL);
    (panel, acme)
}

fn from(author: &str) -> String {
    letter(ANN, "Results", "They are ready.").replace(&format!("Example Laboratory <{STRANGER}>"), author)
}

fn suspicious(author: &str) -> String {
    format!("{}{SUSPICIOUS}\r\n", from(author))
}

/// Sends a message to Ann. Returns its item in the quarantine, or the field with which it arrived.
fn fate(panel: &Panel, acme: &Tenant, sender: &str, message: &str) -> Result<String, Value> {
    panel.api().on(1).get("/customers").assert_ok();
    let first = panel.mails(ANN).len();
    let id = panel.stranger(1).send(sender, ANN, message).unwrap();
    let item = panel.api().get(&format!("{}/quarantine/{id}-0", acme.path));
    if item.status == 200 {
        return Err(item.json());
    }
    let mail =
        (first..first + 9).map(|n| panel.wait_mail(ANN, n)).find(|it| it.header.contains(&id)).unwrap();
    Ok(mail.header.lines().find_map(|it| it.strip_prefix("X-Holdfast-Filter: ")).unwrap().into())
}

fn class(fate: &Result<String, Value>) -> String {
    match fate {
        Ok(field) => field.split(';').next().unwrap().into(),
        Err(item) => format!("kept as {}", item["class"].as_str().unwrap()),
    }
}

#[test]
fn forgeries_are_kept_back_and_no_user_can_allow_one() {
    let (panel, acme) = clinic();
    let class_of = |author: &str| class(&fate(&panel, &acme, STRANGER, &from(author)));
    panel.dns.set("_dmarc.bank.example", "TXT", &["v=DMARC1; p=reject"]);
    panel.dns.set("_dmarc.acme.example", "TXT", &["v=DMARC1; p=none"]);
    let authors = ["desk@bank.example", &format!("panel@{OURS}"), "boss@acme.example"];
    assert_eq!(authors.map(class_of), ["kept as spoofed", "kept as spoofed", "clean"]);
    let ann = panel.mailbox_user(ANN);
    let page_of =
        |item: Value| ann.open(&format!("{}/quarantine/{}", acme.path, item["id"].as_str().unwrap()));
    let colleague = fate(&panel, &acme, STRANGER, &suspicious("boss@acme.example")).unwrap_err();
    assert!(!page_of(colleague).assert_ok().body.contains("Release and allow"));
    let admin = panel.administrator(&acme).browser;
    let filter = format!("{}/filter", acme.domain_path);
    panel.dns.set("_dmarc.acme.example", "TXT", &["v=DMARC1; p=reject"]);
    assert!(!admin.open(&filter).body.contains("Quarantine forgeries"));
    panel.dns.set("_dmarc.acme.example", "TXT", &["v=DMARC1; p=none"]);
    admin.submit(admin.open(&filter).form("Quarantine forgeries")).assert_ok();
    panel.set_filter(&acme, json!({ "dmarc": "off" }));
    assert_eq!(class_of("boss@acme.example"), "kept as spoofed");
    panel.dns.set("app.acme.example", "TXT", &["v=spf1 ip4:127.0.0.1 -all"]);
    assert_eq!(class(&fate(&panel, &acme, "a@app.acme.example", &from("a@app.acme.example"))), "clean");

    // Neither the button nor the form trusts a forger's network.
    panel.set_filter(&acme, json!({ "dmarc": "record" }));
    let forged = suspicious("desk@bank.example");
    let page = page_of(fate(&panel, &acme, STRANGER, &forged).unwrap_err());
    assert!(!page.assert_text("says that this is not its mail").body.contains("Release and allow"));
    let form = ann.click(&ann.open("/"), "Allow and block").form("Allow");
    ann.submit(form.set("sender", "desk@bank.example").with("network", "127.0.0.1")).assert_ok();
    assert_eq!(class(&fate(&panel, &acme, STRANGER, &forged)), "kept as spam");
}

/// Lets Ann trust this client's network for a sender whom anybody can forge from there.
fn allow_forger(panel: &Panel) -> Browser {
    panel.dns.set("_dmarc.bank.example", "TXT", &["v=DMARC1; p=reject"]);
    let ann = panel.mailbox_user(ANN);
    let form = ann.click(&ann.open("/"), "Allow and block").form("Allow");
    ann.submit(form.set("sender", "desk@bank.example").with("network", "127.0.0.1")).assert_ok();
    ann
}

#[test]
fn an_administrators_allowance_does_not_adopt_a_users_network() {
    let (panel, acme) = clinic();
    allow_forger(&panel);
    let allowance = json!({ "sender": "desk@bank.example", "action": "allow", "network": "192.0.2.0/24" });
    panel.api().post(&format!("{}/mailboxes/ann/senders", acme.domain_path), allowance).assert_ok();
    assert_eq!(class(&fate(&panel, &acme, STRANGER, &from("desk@bank.example"))), "kept as spoofed");
}

#[test]
fn a_domain_without_the_protections_keeps_its_users_networks() {
    let (panel, acme) = clinic();
    said(&panel, UNPROTECTED);
    panel.set_filter(&acme, json!({ "dmarc": "follow" }));
    allow_forger(&panel);
    assert_eq!(class(&fate(&panel, &acme, STRANGER, &from("desk@bank.example"))), "allowed");
}

#[test]
fn a_users_block_does_not_let_her_release_a_forgery() {
    let (panel, acme) = clinic();
    let ann = allow_forger(&panel);
    let form = ann.click(&ann.open("/"), "Allow and block").form("Block");
    ann.submit(form.set("sender", "desk@bank.example")).assert_ok();
    panel.api().on(1).get("/customers").assert_ok();
    let id = panel.stranger(1).send(STRANGER, &format!("{ANN}, {BOB}"), &from("desk@bank.example")).unwrap();
    let page = ann.open(&format!("{}/quarantine/{id}-0", acme.path));
    page.assert_text("Blocked sender").assert_text("Request release");
}

#[test]
fn an_impostor_is_marked_or_kept_back_and_the_reader_is_told_why() {
    let (panel, acme) = clinic();
    let admin = panel.administrator(&acme).browser;
    let page = format!("{}/filter", acme.domain_path);
    let form = admin.open(&page).form("Save").set("partner_domains", "https://citylab.example/");
    admin
        .submit(form.set("protected_names", "Miriam Okoye <MO@home.example>\nLee, Ann"))
        .assert_text("are saved");
    let names = json!([{ "name": "Miriam Okoye", "addresses": ["mo@home.example"] }, { "name": "Lee, Ann", "addresses": [] }]);
    assert_eq!(panel.api().get(&page).json()["protected_names"], names);
    let send = |author: &str| fate(&panel, &acme, STRANGER, &from(author));
    assert_has(
        &send("Miriam Okoye <ceo@far.example>").unwrap(),
        &["impersonation; ", "warning=\"It shows the name of"],
    );
    panel.dns.set("home.example", "TXT", &["v=spf1 ip4:127.0.0.1 -all"]);
    let at_home = [STRANGER, "mo@home.example"]
        .map(|it| fate(&panel, &acme, it, &from("Miriam Okoye <mo@home.example>")));
    assert_eq!(at_home.each_ref().map(class), ["impersonation", "clean"]);
    panel.set_filter(&acme, json!({ "impersonation": "quarantine" }));
    assert_eq!(class(&send("billing@acrne.example")), "kept as impersonation");
    assert_has(&send("results@citylabs.example").unwrap_err().to_string(), &["looks like one that you know"]);
    let ann = panel.mailbox_user(ANN);
    ann.submit(ann.click(&ann.open("/"), "Allow and block").form("Allow").set("sender", "home.example"))
        .assert_ok();
    let namesake = fate(&panel, &acme, "x@home.example", &from("Ann Lee <x@home.example>"));
    assert_eq!(class(&namesake), "kept as impersonation");
    let digest = panel.digest(&acme, ANN);
    assert_has(&digest.body, &["Impersonation", "looks like one that you know"]);
    panel.browser().open(&digest.link()).assert_text("Request release");
    panel.api().patch(&page, json!({ "protected_names": [{ "name": "x@far.example" }] })).assert_status(422);
}

#[test]
fn no_allowance_or_threshold_passes_a_banned_file_and_only_an_administrator_releases_it() {
    let (panel, acme) = clinic();
    let send = |name: &str, content: &[u8]| {
        fate(&panel, &acme, STRANGER, &with_file("Your invoice.", name, content))
    };
    let allowance = json!({ "sender": "127.0.0.1", "action": "allow" });
    panel.api().post(&format!("{}/senders", acme.domain_path), allowance).assert_ok();
    panel.set_filter(&acme, json!({ "quarantine_at": 99, "refuse_at": 99 }));
    assert_eq!(class(&send("invoice.pdf", &[b"MZ\x90\0", &[7; 900_000][..]].concat())), "kept as banned");
    let item = send("invoice.pdf.exe", b"No program").unwrap_err();
    let path = format!("{}/quarantine/{}", acme.path, item["id"].as_str().unwrap());
    let ann = panel.mailbox_user(ANN);
    let admin = panel.administrator(&acme);
    ann.submit(ann.open(&path).assert_text("not accepted: invoice.pdf.exe").form("Request release"))
        .assert_ok();
    assert_has(&panel.wait_mail(&admin.address, 1).body, &["risky attachment"]);
    let manager = panel.person(&acme, "desk", "quarantine_manager", &["acme.example"]);
    assert!(!manager.browser.open(&path).assert_ok().body.contains("value=\"deliver\""));
    panel.key(&admin, &[]).post(&format!("{path}/recover"), Value::Null).assert_ok();

    // A block outranks the ban, and must not lift it.
    ann.submit(ann.click(&ann.open("/"), "Allow and block").form("Block").set("sender", STRANGER))
        .assert_ok();
    panel.api().on(1).get("/customers").assert_ok();
    let program = with_file("Your invoice.", "invoice.exe", b"No program");
    let id = panel.stranger(1).send("other@far.example", &format!("{ANN}, {BOB}"), &program).unwrap();
    ann.open(&format!("{}/quarantine/{id}-0", acme.path))
        .assert_text("Blocked sender")
        .assert_text("Request release");
    ann.submit(ann.click(&ann.open("/"), "Allow and block").form("Remove")).assert_ok();

    panel.set_filter(&acme, json!({ "banned_extensions": null }));
    assert_eq!(class(&send("a.exe", b"x")), "kept as banned");
    panel.set_filter(&acme, json!({ "banned_extensions": [".HTML"] }));
    assert_eq!(
        [send("a.exe", b"x"), send("a.html", b"x")].each_ref().map(class),
        ["allowed", "kept as banned"]
    );
    panel.set_filter(&acme, json!({ "quarantine": false }));
    let refusal = panel.stranger(1).send(STRANGER, ANN, &with_file("Open it.", "a.html", b"x"));
    assert_has(&refusal.unwrap_err(), &["550 5.7.1", "risky attachment"]);
}

#[test]
fn bulk_mail_is_marked_and_a_mailbox_can_keep_it_back() {
    let (panel, acme) = clinic();
    panel.dns.set("shop.example", "TXT", &["v=spf1 ip4:127.0.0.1 -all"]);
    let send = |sender: &str, fields: &str| {
        let message = format!("List-Unsubscribe: <mailto:u@shop.example>\r\n{fields}{}", from(sender));
        class(&fate(&panel, &acme, sender, &message))
    };
    let shop = "news@shop.example";
    let post = "List-Post: <mailto:all@shop.example>\r\n";
    assert_eq!([send(shop, ""), send(shop, post), send(STRANGER, "")], ["bulk", "clean", "clean"]);
    let ann = panel.mailbox_user(ANN);
    ann.submit(ann.click(&ann.open("/"), "Filter").form("Save").set("bulk", "quarantine")).assert_ok();
    assert_eq!(send(shop, ""), "kept as bulk");
}

#[test]
fn start_asks_about_the_filter_and_a_domain_of_before_is_offered_the_defaults() {
    let (panel, acme) = clinic();
    let admin = panel.administrator(&acme).browser;
    let filter = format!("{}/filter", acme.domain_path);
    let recommended = panel.api().get(&filter).json();
    said(&panel, UNPROTECTED);
    panel.dns.set("_dmarc.bank.example", "TXT", &["v=DMARC1; p=reject"]);
    let forged = from("desk@bank.example");
    assert_eq!(class(&fate(&panel, &acme, STRANGER, &forged)), "clean");
    assert_has(&said(&panel, "filter model"), &["use it: 0 of 1"]);
    admin.submit(admin.open(&filter).form("Save")).assert_ok();
    admin.submit(admin.open(&filter).form("Use the recommended settings")).assert_ok();
    assert_eq!(panel.api().get(&filter).json(), recommended);

    for (name, button, is_on) in [("one", "Turn the filter on", true), ("two", "Pass mail through", false)] {
        let mut other = acme.clone();
        other.domain_path = panel.domain(&acme, &format!("{name}.example"));
        panel.relay_mailboxes(&other, &["ann"]);
        let page = admin.submit(admin.open(&format!("{}/start", other.domain_path)).form(button));
        assert!(!page.assert_ok().body.contains("Shall we filter"));
        let settings = panel.api().get(&format!("{}/filter", other.domain_path)).json();
        assert_eq!([&settings["on"], &settings["learned"]], [is_on; 2]);
    }
    let options = ["--replace", "--to", panel.server.address(), "--filter", "true", "--bulk", "off"];
    (0..2).for_each(|_| panel.nodes.set_route("own.example", &options));
    let routes = said(&panel, "route list");
    let own = routes.lines().find(|it| it.starts_with("own.example")).unwrap();
    assert!(
        own.contains("learned true") && own.contains("dmarc quarantine") && !own.contains("bulk"),
        "{own}"
    );
}
