//! A domain's relay: setting and checking it, and the guard on the hosts that customers name.

use std::path::Path;
use std::process::Command;

use jepsen_style_tests::checkers::history::Outcome;
use jepsen_style_tests::machines::network;
use jepsen_style_tests::panel::{Panel, Request, Response, Tenant};
use jepsen_style_tests::peers::postfix::Postfix;
use jepsen_style_tests::run::customer::Customer;
use jepsen_style_tests::run::sender::{Client, message};
use jepsen_style_tests::tools::{free_port, program, secret, signal, wait_for};
use serde_json::{Value, json};

/// Sets a customer's route to one host.
pub(super) fn set(panel: &Panel, tenant: &Tenant, host: &str, tls: &str) -> Response {
    panel.api().put(&format!("{}/route", tenant.domain_path), json!({ "hosts": [host], "tls": tls }))
}

/// The harness's mail server, as customers name it.
pub(super) fn server(panel: &Panel) -> String {
    format!("relay.example:{}", panel.server_port())
}

/// Makes `node` the leader.
pub(super) fn lead(panel: &Panel, node: u64) {
    wait_for("the new leader", || {
        panel.nodes.ask(&["cluster", "transfer", "--to", &node.to_string()]);
        panel.nodes.leader() == Some(node)
    });
    panel.nodes.wait_accepting();
}

fn check(panel: &Panel, tenant: &Tenant) -> Response {
    panel.api().post(&format!("{}/route/check", tenant.domain_path), Value::Null)
}

fn send(panel: &Panel, to: &str) {
    let mut client = Client::connect(1, &panel.nodes.smtp(1)).unwrap();
    assert_eq!(client.transact("guard", &[to], &message("guard", 500)).outcome, Outcome::Ok);
}

fn wait_deferred(panel: &Panel, to: &str, status: &str) {
    let to = format!("to=<{to}>");
    let status = format!("status=deferred ({status}");
    wait_for(&format!("{to} {status}"), || {
        panel.logs().lines().any(|line| line.contains(&to) && line.contains(&status))
    });
}

fn printed(panel: &Panel, words: &[&str]) -> String {
    let output = panel.nodes.ask(words);
    String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into()
}

fn run(dir: &Path, line: &str) {
    let words: Vec<_> = line.split_whitespace().collect();
    let output = Command::new(words[0]).args(&words[1..]).current_dir(dir).output().unwrap();
    assert!(output.status.success(), "{line}: {output:?}");
}

#[test]
fn hosts_that_customers_name_lead_nowhere_inside() {
    if !network::is_own() {
        return;
    }
    let dir = tempfile::tempdir().unwrap();
    run(dir.path(), "ip address add 10.77.0.1/32 dev lo");
    let inside =
        ["127.0.0.2:25", "[::1]:25", "10.77.0.1:25", "127.0.0.1:22", "127.0.0.2:443"].map(Customer::start_at);
    let allowed = Customer::start_at("127.0.0.1:25");
    let logins = dir.path().join("logins");
    secret(&logins, "relay.example:25 operator:password\n");
    let panel = Panel::start_with(&|id, text| {
        let text = text.replace("private_networks = [", "private_networks = [\"10.77.0.0/16\", ");
        let text = text.replace("[delivery]", &format!("[delivery]\ncredentials = {logins:?}"));
        if id == 1 { text } else { text.replace("[panel]\nlisten", "[panel]\n# listen") }
    });
    let acme = panel.customer("Acme", "acme.example");
    lead(&panel, 2);

    panel.dns.set("inner.example", "A", &["127.0.0.2"]);
    panel.dns.set("mapped.example", "AAAA", &["::ffff:127.0.0.2"]);
    panel.dns.set("mixed.example", "A", &["127.0.0.1", "127.0.0.2"]);
    for (host, reason) in [
        ("127.0.0.2", "loopback address"),
        ("[::1]", "loopback address"),
        ("[::ffff:127.0.0.2]:25", "loopback address"),
        ("inner.example", "loopback address"),
        ("mapped.example", "loopback address"),
        ("mixed.example", "loopback address"),
        ("127.2", "We cannot use"),
        ("10.77.0.1", "this mail service itself"),
        ("relay.example:22", "port 22 is not"),
    ] {
        set(&panel, &acme, host, "opportunistic").assert_status(422).assert_text(reason);
    }

    // The name turns inward after it was saved.
    panel.dns.set("moving.example", "A", &["127.0.0.1"]);
    set(&panel, &acme, "moving.example", "opportunistic").assert_ok();
    panel.dns.set("moving.example", "A", &["127.0.0.2"]);
    send(&panel, "waits@acme.example");
    wait_for("an attempt", || panel.logs().contains("to=<waits@acme.example>"));
    assert_eq!(inside[0].connections(), 0, "mail went inside");
    wait_deferred(&panel, "waits@acme.example", "4.7.1 host moving.example is not contacted");
    wait_for("the check to see it", || check(&panel, &acme).body.contains("no public address"));
    let checked = printed(&panel, &["route", "check", "acme.example"]);
    assert!(checked.contains("loopback address"), "{checked}");
    panel.dns.set("moving.example", "A", &["127.0.0.2", "127.0.0.1"]);
    wait_for("the mail that waited", || allowed.count() == 1);

    // The operator's login keeps the operator's mail waiting, and does not touch the customer's.
    panel.nodes.set_route("free.example", &["--to", "relay.example"]);
    send(&panel, "free@free.example");
    wait_deferred(&panel, "free@free.example", "4.7.8");
    let other = panel.customer("Other", "other.example");
    panel.nodes.set_route("other.example", &["--to", "relay.example"]);
    set(&panel, &other, "relay.example", "opportunistic").assert_status(409).assert_text("set up a login");
    set(&panel, &other, &server(&panel), "opportunistic").assert_ok();
    for tenant in [&acme, &other] {
        set(&panel, tenant, "relay.example", "opportunistic").assert_ok();
    }
    for to in ["one@acme.example", "two@other.example"] {
        let connections = allowed.connections();
        let count = allowed.count();
        send(&panel, to);
        wait_for(to, || allowed.count() > count);
        assert!(allowed.connections() > connections, "{to} shared a connection");
    }

    // An invitation and a bounce go to an MX of the customer's choice.
    panel.dns.set("client.test.example", "MX", &["10 inner.example"]);
    panel.dns.set("_mta-sts.client.test.example", "TXT", &["v=STSv1; id=1"]);
    panel.dns.set("mta-sts.client.test.example", "A", &["127.0.0.2"]);
    let person = json!({ "address": "invited@client.test.example", "role": "customer_admin" });
    panel.api().post(&format!("{}/people", acme.path), person).assert_ok();
    send(&panel, "bounce@acme.example");
    wait_deferred(&panel, "invited@client.test.example", "4.7.1");
    wait_deferred(&panel, "sender@client.test.example", "4.7.1");
    assert!(panel.dns.questions().iter().any(|name| name.starts_with("mta-sts.client.test.example")));
    assert_eq!(inside.each_ref().map(Customer::connections), [0; 5]);

    panel.nodes.set_route("acme.example", &["--to", "relay.example,backup.example", "--lifetime", "2d"]);
    let listed = printed(&panel, &["route", "list"]);
    assert_eq!(listed.lines().filter(|line| line.ends_with("  customer route")).count(), 2, "{listed}");
    let freed = printed(&panel, &["route", "set", "acme.example", "--to", "inner.example"]);
    assert!(freed.contains("no longer a customer route"), "{freed}");
    send(&panel, "freed@acme.example");
    wait_for("mail by the operator's route", || inside[0].count() == 1);
    // A bounce from a customer's domain is guarded under the operator's route too.
    send(&panel, "bounce2@acme.example");
    wait_for("the second bounce", || panel.logs().matches("non-delivery notification").count() == 2);
    wait_for("it to wait", || printed(&panel, &["queue", "list"]).matches("4.7.1 host").count() == 3);
    assert_eq!(inside[0].count(), 1);

    // An exception releases the invitation and both bounces.
    for id in 1..=3 {
        let file = panel.nodes.config(id);
        let text = std::fs::read_to_string(&file).unwrap();
        std::fs::write(&file, text.replace("10.77.0.0/16", "127.0.0.2")).unwrap();
        assert!(signal("HUP", panel.nodes.pid(id).unwrap()));
    }
    wait_for("the mail that waited", || inside[0].count() == 4);
    println!("{checked}{listed}{freed}");
}

#[test]
fn administrators_set_and_check_the_relay_on_any_node() {
    let closed = free_port();
    let panel =
        Panel::start_with(&|_, text| text.replace("extra_ports = [", &format!("extra_ports = [{closed}, ")));
    let acme = panel.customer("Acme", "acme.example");
    let path = format!("{}/relay", acme.domain_path);
    let route = format!("{}/route", acme.domain_path);
    let first = panel.administrator(&acme).browser.on(2);
    let second = panel.superuser().browser.on(3);
    let form = first.open(&path).form("Save");
    let stale = second.open(&path).form("Save");

    let typed = "mail..acme.example\n<script>";
    let page =
        first.submit(form.set("hosts", typed)).assert_status(422).assert_text("We cannot use <script>");
    assert!(!page.body.contains("<script>"));
    assert_eq!(page.form("Save").value("hosts"), Some(typed));
    let hosts = format!("relay.example port {closed}, typo.example\r\n\r\nSMTP://{}/", server(&panel));
    let page = first.submit(page.form("Save").set("hosts", &hosts)).assert_text("No server is ready");
    let findings = ["refused the connection", "Check the spelling", "does not offer encryption"];
    findings.into_iter().fold(page, Response::assert_text);

    let stale = stale.set("hosts", &server(&panel)).set("tls", "opportunistic");
    let page = second.submit(stale).assert_text("Somebody changed this").assert_text("typo.example");
    let before = panel.api().get(&route);
    assert_eq!(
        before.json()["hosts"],
        json!([format!("relay.example:{closed}"), "typo.example", server(&panel)])
    );
    second.submit(page.form("Save")).assert_text("Your server answers").assert_text("not encrypted");
    assert_eq!(panel.api().get(&route).json()["check"]["node"], 3);
    let put = Request::new("PUT", &route).json(&json!({ "hosts": ["typo.example"] }));
    panel.api().send(put.clone()).assert_status(428);
    panel.api().send(put.header("If-Match", &before.etag())).assert_status(412);

    // A customer's change keeps the operator's options, and outdates the check.
    panel.nodes.set_route("acme.example", &["--max-connections", "2"]);
    assert_eq!(set(&panel, &acme, "typo.example", "require").assert_ok().json()["check"], Value::Null);
    assert!(printed(&panel, &["route", "list"]).contains("max-connections 2"));
    assert!(printed(&panel, &["route", "list"]).contains("  customer route"));

    // A claim without proof neither shows nor changes the owner's route.
    let rival = panel.unproven_customer("Rival", "acme.example", false);
    assert_eq!(panel.api().get(&format!("{}/route", rival.domain_path)).json()["hosts"], json!([]));
    set(&panel, &rival, &server(&panel), "require").assert_status(409);
    check(&panel, &rival).assert_status(409);
    let limited = (0..100).map(|_| check(&panel, &acme)).find(|answer| answer.status != 200).unwrap();
    assert!(limited.assert_status(429).header("retry-after").is_some());

    // Waiting mail keeps its domain, and no customer can release held mail.
    send(&panel, "waits@acme.example");
    panel.api().delete(&acme.domain_path).assert_status(409).assert_text("1 message still waits");
    assert!(panel.nodes.insist(&["route", "remove", "acme.example", "--hold"]).status.success());
    set(&panel, &acme, &server(&panel), "opportunistic").assert_status(409).assert_text("on hold");
    panel.api().delete(&acme.domain_path).assert_status(409).assert_text("1 message still waits");
    panel.nodes.set_route("acme.example", &["--to", panel.server.address(), "--tls", "opportunistic"]);
    panel.nodes.wait_drained();
    assert_eq!(panel.mails("waits@acme.example").len(), 1);
    set(&panel, &acme, &server(&panel), "opportunistic").assert_ok();
    panel.api().delete(&acme.domain_path).assert_ok();
    wait_for("the route to end", || !printed(&panel, &["route", "list"]).contains("acme.example"));
}

/// Runs Postfix with the settings in the customers' manual.
#[test]
fn postfix_by_the_manual_takes_encrypted_mail_from_us_alone() {
    let manual = include_str!("../../../../docs/help/customer-server.md");
    let blocks =
        |kind: &str| -> String { manual.split("```").filter_map(|block| block.strip_prefix(kind)).collect() };
    let dir = tempfile::tempdir().unwrap();
    let port = free_port();
    let new = "openssl req -x509 -nodes -newkey ec -pkeyopt ec_paramgen_curve:P-256";
    if program("openssl").is_none() {
        return;
    }
    run(dir.path(), &format!("{new} -subj /CN=authority -keyout ca.key -out ca.pem"));
    let leaf = "-addext subjectAltName=DNS:relay.example -addext basicConstraints=CA:FALSE";
    run(
        dir.path(),
        &format!("{new} -subj /CN=relay -CA ca.pem -CAkey ca.key -keyout key.pem -out fullchain.pem {leaf}"),
    );
    std::fs::write(dir.path().join("holdfast.cidr"), blocks("text\n").replace("192.0.2.", "127.0.0."))
        .unwrap();
    let settings = blocks("ini\n").replace("/etc/postfix", &dir.path().display().to_string());
    let customer = "mynetworks =\nrelay_domains = acme.example\nrelay_transport = discard:\n";
    let Some(postfix) = Postfix::start_with(port, &(settings + customer)) else { return };
    // Node 3 does not know the authority.
    let panel = Panel::start_with(&|id, text| {
        let ca = if id == 3 { String::new() } else { format!("ca = {:?}", dir.path().join("ca.pem")) };
        let text = text.replace("[delivery]", &format!("[delivery]\nbind = [\"127.0.0.1{id}\"]\n{ca}"));
        text.replace("extra_ports = [", &format!("extra_ports = [{port}, "))
    });
    let acme = panel.customer("Acme", "acme.example");
    panel.dns.set("alias.example", "A", &["127.0.0.1"]);
    for (node, host, tls, finding) in [
        (1, "alias", "verify", "certificate is for another name"),
        (1, "alias", "require", "certificate is not checked"),
        (1, "relay", "dane", "DNSSEC"),
        (3, "relay", "verify", "cannot trust the server's certificate"),
        (2, "relay", "verify", "with a valid certificate"),
    ] {
        set(&panel, &acme, &format!("{host}.example:{port}"), tls).assert_ok();
        panel
            .api()
            .on(node)
            .post(&format!("{}/route/check", acme.domain_path), Value::Null)
            .assert_text(finding);
    }
    lead(&panel, 1);
    let browser = &panel.superuser().browser;
    let page = browser.click(&browser.open(&format!("{}/relay", acme.domain_path)), "Send a test mail");
    let way = browser.submit(page.form("Send").set("to", "it")).assert_ok().path;
    wait_for("the test mail", || browser.open(&way).header("refresh").is_none());
    browser.open(&way).assert_text("certificate verified").assert_text("queued as");

    let mut stranger = Client::connect(1, &postfix.address()).unwrap();
    assert_eq!(stranger.say("MAIL FROM:<a@stranger.example>\r\n").unwrap(), 250);
    assert_eq!(stranger.say("RCPT TO:<it@acme.example>\r\n").unwrap(), 450);
}
