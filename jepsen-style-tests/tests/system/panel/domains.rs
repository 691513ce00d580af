//! Tests of claiming, proving, assigning and removing domains.

use jepsen_style_tests::panel::{Panel, Request, Response};
use jepsen_style_tests::peers::knot::Knot;
use jepsen_style_tests::peers::zone_server::ZoneServer;
use jepsen_style_tests::run::sender::Client;
use jepsen_style_tests::tools::{free_port, root, skip, wait_for};
use serde_json::{Value, json};

/// Opens a transaction at node 2, and returns the reply to RCPT.
fn rcpt(panel: &Panel, address: &str) -> Option<(Client, u16)> {
    let mut client = Client::connect(2, &panel.nodes.smtp(2)).ok()?;
    client.say("MAIL FROM:<sender@client.test.example>\r\n").ok()?;
    let code = client.say(&format!("RCPT TO:<{address}>\r\n")).ok()?;
    Some((client, code))
}

/// Waits until node 2 answers RCPT with `code`, and returns that session.
pub(super) fn wait_rcpt(panel: &Panel, address: &str, code: u16) -> Client {
    let mut session = None;
    wait_for(&format!("{code} for {address}"), || {
        session = rcpt(panel, address).filter(|(_, reply)| *reply == code);
        session.is_some()
    });
    session.expect("it was awaited").0
}

fn finish_mail(mut client: Client) {
    assert_eq!(client.say("DATA\r\n").ok(), Some(354));
    assert_eq!(client.say("Subject: Hello\r\n\r\nHello\r\n.\r\n").ok(), Some(250));
}

fn publish_and_prove(panel: &Panel, dns: &ZoneServer, path: &str) -> Response {
    let claim = panel.api().get(path);
    dns.set(&claim.string("/proof_record/name"), "TXT", &[&claim.string("/proof_record/value")]);
    panel.api().post(&format!("{path}/proof"), Value::Null)
}

#[test]
fn domains_are_claimed_proven_assigned_and_removed() {
    let panel = Panel::start();
    claims_take_what_people_type(&panel);
    a_failed_proof_says_what_was_found(&panel);
    a_held_domain_needs_an_assignment(&panel);
    removal_loses_and_misdirects_no_mail(&panel);
}

fn claims_take_what_people_type(panel: &Panel) {
    let tenant = panel.customer("Bookshop", "shop.example");
    let admin = panel.administrator(&tenant).browser;
    let list = format!("{}/domains", tenant.path);
    assert_eq!(admin.open(&tenant.path).path, tenant.domain_path);
    let add = |typed| admin.submit(admin.open(&list).form("Add domain").set("name", typed));
    for (typed, name) in [
        (" Bücher.Example. ", "xn--bcher-kva.example"),
        ("https://www.web.example/a", "web.example"),
        ("it@mail.example", "mail.example"),
    ] {
        assert_eq!(add(typed).assert_ok().path, format!("{list}/{name}"));
    }
    for typed in ["SHOP.example", "*.shop.example", "<script>", "192.0.2.1"] {
        assert_eq!(add(typed).assert_status(422).form("Add domain").value("name"), Some(typed));
    }
    admin.open(&tenant.path).assert_text("bücher.example");
    assert_eq!(
        panel.api().get(&format!("{list}?q=b%C3%BC")).string("/items/0/name"),
        "xn--bcher-kva.example"
    );

    let form = admin.open(&format!("{}/settings", tenant.domain_path)).form("Save");
    panel.api().patch(&tenant.domain_path, json!({ "mailbox_login": true })).assert_ok();
    let conflict = admin.submit(form).assert_status(412).assert_text("Mailbox users may log in Yes No");
    admin.submit(conflict.form("Save")).assert_ok();
    assert_eq!(panel.api().get(&tenant.domain_path).json()["mailbox_login"], false);
}

fn a_failed_proof_says_what_was_found(panel: &Panel) {
    let path = panel.unproven_customer("Lab", "lab.example", false).domain_path;
    let name = "_holdfast.lab.example";
    let value = panel.api().get(&path).string("/proof_record/value");
    let prove = || panel.api().post(&format!("{path}/proof"), Value::Null);
    prove().assert_status(409).assert_text("no TXT record");
    for (at, text, finding) in [
        (name, &value[..30], &value[..30]),
        ("lab.example", &value[..], "Change its name"),
        ("_holdfast.lab.example.lab.example", &value[..], "appended the domain"),
    ] {
        panel.dns.set(at, "TXT", &[text]);
        prove().assert_status(409).assert_text(finding);
    }
    panel.dns.set_failing(name, true);
    prove().assert_status(409).assert_text("no usable answer");
    panel.dns.set_failing(name, false);
    panel.dns.set(name, "TXT", &["other", &format!("\"{value}\"")]);
    assert_eq!(prove().assert_ok().json()["proven"], true);
}

fn a_held_domain_needs_an_assignment(panel: &Panel) {
    let api = panel.api();
    let owners =
        [panel.customer("Owner", "owned.example"), panel.restricted_customer("Hidden", "hidden.example")];
    for owner in &owners {
        api.put(&format!("{}/mailboxes", owner.domain_path), json!({ "addresses": ["info"] })).assert_ok();
    }
    for route in ["owned.example", "hidden.example", "routed.example", ".wide.example"] {
        panel.nodes.route(route, panel.server.address());
    }
    let rival = panel.unproven_customer("Rival", "free.example", false);
    let unmarked = panel.key(&panel.staff("oncall", &["--superuser"]), &[]);
    let path = |name: &str| format!("{}/domains/{name}", rival.path);
    let claim =
        |name: &str| api.post(&format!("{}/domains", rival.path), json!({ "name": name })).assert_ok();
    let appearance = |name: &str| {
        let mut checks = unmarked.get(&format!("{}/checks", path(name))).json();
        checks["domain"]["proof_record"].take();
        checks["domain"]["created_at"].take();
        let list = format!("{}/mailboxes", path(name));
        let put = Request::new("PUT", &list).header("If-Match", "*").json(&json!({ "addresses": ["x"] }));
        let answers = [
            unmarked.get(&list),
            unmarked.get(&format!("{list}.csv")),
            unmarked.send(put),
            unmarked.delete(&list),
        ];
        format!("{checks} {:?}", answers.map(|answer| answer.assert_status(409).body)).replace(name, "DOMAIN")
    };
    let our_mx = api.get(&format!("{}/checks", rival.domain_path)).string("/mx_records/0/value");
    for name in ["owned.example", "hidden.example", "routed.example", "a.wide.example"] {
        panel.dns.set(name, "MX", &[&format!("10 {our_mx}")]);
        claim(name);
        assert_eq!(appearance(name), appearance("free.example"));
        publish_and_prove(panel, &panel.dns, &path(name))
            .assert_status(409)
            .assert_text("support has to activate");
        unmarked.post(&format!("{}/assignment", path(name)), json!({})).assert_status(403);
        api.delete(&path(name)).assert_status(204);
        claim(name);
        wait_rcpt(panel, &format!("info@{name}"), 250);
    }
    let assign = |name, take_over: bool| {
        api.post(&format!("{}/assignment", path(name)), json!({ "take_over": take_over }))
    };
    assert_eq!(assign("routed.example", false).json()["has_relay"], true);
    assign("hidden.example", true).assert_status(409).assert_text("restricted");
    let root = &panel.superuser().browser;
    let asked = root
        .submit(root.open(&path("owned.example/settings")).form("Assign domain"))
        .assert_status(422)
        .assert_text("Owner");
    root.submit(asked.form("Assign domain").with("take_over", "on")).assert_text("The list has 1 mailbox");
    api.get(&format!("{}/mailboxes", owners[0].domain_path)).assert_status(409);
}

fn removal_loses_and_misdirects_no_mail(panel: &Panel) {
    let api = panel.api();
    let tenant = panel.customer("Leaving", "leaving.example");
    let path = &tenant.domain_path;
    let admin = panel.administrator(&tenant).browser;
    api.put(&format!("{path}/mailboxes"), json!({ "addresses": ["early", "late"] })).assert_ok();
    panel.nodes.route(&tenant.domain, &format!("127.0.0.1:{}", free_port()));
    finish_mail(wait_rcpt(panel, "early@leaving.example", 250));
    wait_for("Start to notice the stuck mail, and to name all nodes as MX", || {
        let checks = api.get(&format!("{path}/checks")).json();
        checks["relay"]["state"] == "problem" && checks["mx_records"][2].is_object()
    });
    let our_mx = api.get(&format!("{path}/checks")).string("/mx_records/0/value");
    panel.dns.set(&tenant.domain, "MX", &[&format!("10 {our_mx}")]);
    let form =
        admin.open(&format!("{path}/settings/remove")).assert_text("2 addresses").form("Remove domain");
    admin.submit(form.clone()).assert_status(409).assert_text("still points here");
    admin.submit(form.clone().with("force", "on")).assert_status(409).assert_text("1 message still waits");

    panel.nodes.route(&tenant.domain, panel.server.address());
    panel.wait_mail("early", 0);
    panel.nodes.wait_drained();
    panel.dns.set(&tenant.domain, "MX", &["10 mail.leaving.example"]);
    admin.submit(form).assert_text("Removed leaving.example");
    wait_rcpt(panel, "early@leaving.example", 550);
    let next = panel.customer("Next", "leaving.example");
    let inherited = api.get(&next.domain_path).json();
    assert_eq!((&inherited["has_relay"], &inherited["mailboxes"]), (&json!(false), &Value::Null));

    // A message that is still arriving during the removal stays with the operators.
    panel.nodes.route(&next.domain, panel.server.address());
    let arriving = wait_rcpt(panel, "late@leaving.example", 250);
    api.delete(&next.domain_path).assert_status(204);
    finish_mail(arriving);
    api.post(&format!("{}/domains", tenant.path), json!({ "name": tenant.domain })).assert_ok();
    publish_and_prove(panel, &panel.dns, path).assert_status(409).assert_text("support has to activate");
    assert!(panel.mails("late").is_empty());
    panel.nodes.route(&next.domain, panel.server.address());
    panel.wait_mail("late", 0);
}

/// The resolver never learns of the record, as if it had cached its absence.
#[test]
fn a_proof_is_read_at_the_zones_own_server_if_the_guard_allows_it() {
    let Some(()) = root() else { return };
    let [high, low] = free_port().to_be_bytes();
    let allowed = format!("127.{high}.{low}.53");
    let inner = format!("127.{high}.{low}.54");
    if std::net::UdpSocket::bind((allowed.as_str(), 53)).is_err() {
        return skip("port 53 on loopback");
    }
    let panel = Panel::start_with(&|_, text| {
        text.replace("private_networks = [", &format!("private_networks = [\"{allowed}/32\", "))
    });
    for (zone, address, status) in [("open.example", &allowed, 200), ("inner.example", &inner, 409)] {
        let own = ZoneServer::start_at(&format!("{address}:53"));
        panel.dns.set(zone, "NS", &[&format!("ns.{zone}")]);
        panel.dns.set(&format!("ns.{zone}"), "A", &[address]);
        let path = panel.unproven_customer(zone, &format!("mail.{zone}"), false).domain_path;
        panel.superuser().browser.open(&path).assert_text("no TXT record");
        wait_for("the outcome of the proof", || publish_and_prove(&panel, &own, &path).status == status);
        assert_eq!(own.questions().is_empty(), status == 409);
    }
}

#[test]
fn a_proof_that_fails_dnssec_does_not_count() {
    // Without an exception for loopback, the zones' name server at port 53 is not asked.
    let is_exception = |line: &&str| line.starts_with("private_networks") || line.starts_with("extra_ports");
    let mut panel =
        Panel::start_with(&|_, text| text.split_inclusive('\n').filter(|line| !is_exception(line)).collect());
    let paths = ["signed.test", "plain.test", "forged.test"]
        .map(|zone| panel.unproven_customer(zone, zone, false).domain_path);
    let record = |path: &String| {
        format!("_holdfast TXT \"{}\"\n", panel.api().get(path).string("/proof_record/value"))
    };
    let Some(knot) = Knot::start(&paths.iter().map(record).collect::<String>()) else { return };
    let file = std::fs::read_to_string(panel.nodes.config(1)).unwrap();
    let file = file.replace(
        &format!("servers = [\"{}\"]", panel.dns.address()),
        &format!("servers = [\"{}\"]", knot.address()),
    );
    let file = file.replace("dnssec = \"off\"", &format!("trust_anchor = {:?}", knot.anchor()));
    std::fs::write(panel.nodes.config(1), file).unwrap();
    panel.nodes.stop(1);
    panel.nodes.start(1);
    wait_for("the panel of node 1", || {
        panel.endpoint.try_send(Request::new("GET", "/health")).is_ok_and(|answer| answer.status == 200)
    });
    let [signed, plain, forged] = paths.map(|path| panel.api().post(&format!("{path}/proof"), Value::Null));
    signed.assert_ok();
    plain.assert_ok();
    forged.assert_status(409).assert_text("cannot validate");
}
