//! A domain's one status, a server that refuses all mail, and the release after a repair.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use jepsen_style_tests::checkers::history::Outcome;
use jepsen_style_tests::panel::{Browser, Panel, Response, Tenant};
use jepsen_style_tests::run::customer::Customer;
use jepsen_style_tests::run::sender::{Client, message};
use jepsen_style_tests::tools::{free_port, program, wait_for};
use serde_json::{Value, json};

use super::relay::{lead, server, set};

const DENIED: &str = "550 5.7.1 Relay access denied";
const UNKNOWN: &str = "550 5.1.1 no such user here";

/// A customer whose relay is set, in a cluster that retries nothing within a test's time.
struct World {
    panel: Panel,
    acme: Tenant,
    admin: Browser,
    /// A second server that customers may name.
    other: Customer,
}

impl World {
    fn start(probe_pause: &str) -> World {
        let port = free_port();
        let other = Customer::start_at(&format!("127.0.0.1:{port}"));
        let panel = Panel::start_with(&|_, text| {
            let pauses = format!("probe_min = \"{probe_pause}\"\nprobe_max = \"{probe_pause}\"");
            text.replace("retry_min = \"1s\"\nretry_max = \"2s\"", "retry_min = \"1h\"\nretry_max = \"1h\"")
                .replace("probe_min = \"250ms\"\nprobe_max = \"500ms\"", &pauses)
                .replace("extra_ports = [", &format!("extra_ports = [{port}, "))
        });
        let acme = panel.customer("Acme", "acme.example");
        let admin = panel.administrator(&acme);
        set(&panel, &acme, &server(&panel), "opportunistic").assert_ok();
        // A wrong verdict then shows as a bounce.
        panel.key(&admin, &[]).patch(&acme.domain_path, json!({ "keep_rejected": false })).assert_ok();
        World { panel, acme, admin: admin.browser, other }
    }

    fn path(&self, below: &str) -> String {
        format!("{}{below}", self.acme.domain_path)
    }

    fn send(&self, locals: &[&str]) {
        let mut client = Client::connect(1, &self.panel.nodes.smtp(1)).unwrap();
        for local in locals {
            let to = if local.contains('@') { local.to_string() } else { format!("{local}@acme.example") };
            assert_eq!(client.transact("m", &[&to], &message("m", 300)).outcome, Outcome::Ok);
        }
    }

    fn check(&self) -> Response {
        self.panel.api().post(&self.path("/route/check"), Value::Null).assert_ok()
    }

    /// Waits until the metrics of all nodes have just these alarms of domains.
    fn wait_alarms(&self, curl: &Path, expected: &[&str]) {
        for node in 1..=3 {
            let port = self.panel.nodes.smtp(node).rsplit_once(':').unwrap().1.parse::<u16>().unwrap() + 20;
            let mut command = Command::new(curl);
            command.current_dir(self.panel.nodes.dir().join("pki"));
            command.args(["-sf", "--cacert", "ca.crt", "--cert", "operator.pem"]);
            command.arg(format!("https://127.0.0.1:{port}/metrics"));
            wait_for(&format!("the alarms {expected:?}"), || {
                let text = String::from_utf8(command.output().unwrap().stdout).unwrap();
                let alarms = text.lines().filter_map(|line| line.strip_prefix("holdfast_domain_refused"));
                !text.is_empty() && alarms.eq(expected.iter().copied())
            });
        }
    }

    fn count(&self, status: &str) -> usize {
        let is_wanted = |line: &&str| line.contains("to=<") && line.contains(&format!("status={status}"));
        self.panel.logs().lines().filter(is_wanted).filter(|line| !line.contains("to=<sender@")).count()
    }

    fn wait_count(&self, status: &str, count: usize) {
        wait_for(&format!("{count} times {status}"), || self.count(status) >= count);
    }

    /// Waits for `state` with `waiting` recipients, and holds every page and node against it.
    #[track_caller]
    fn expect(&self, state: &str, waiting: u64, words: &str) {
        let api = self.panel.api();
        let mut status = Value::Null;
        wait_for(&format!("{state} with {waiting} waiting and `{words}`"), || {
            status = api.get(&self.path("")).json()["status"].take();
            status["state"] == state && status["waiting"] == waiting && status.to_string().contains(words)
        });
        let label = status["label"].as_str().unwrap();
        let domains = format!("{}/domains", self.acme.path);
        for (node, path, pointer) in [
            (2, self.path("/route"), "/status/label"),
            (3, self.path("/checks"), "/domain/status/label"),
            (2, domains.clone(), "/items/0/status/label"),
            (3, "/customers".into(), "/items/0/status/label"),
        ] {
            assert_eq!(api.on(node).get(&path).string(pointer), label, "{path}");
        }
        assert_eq!(api.get(&self.path("/checks")).string("/relay/state") == "done", state == "ok");
        for (node, page) in [(2, ""), (3, "/relay")] {
            let page = self.admin.on(node).open(&self.path(page)).assert_text(words);
            assert_eq!(page.text_of("domain-status"), label);
            let is_failing = ["unreachable", "refusing", "rejecting"].contains(&state);
            assert!(!(is_failing && page.text().contains("server answers")), "{page}");
        }
        self.admin.open(&domains).assert_text(label);
        self.panel.superuser().browser.open("/customers").assert_text(label);
    }
}

#[test]
fn every_page_and_node_shows_what_last_happened_to_the_mail() {
    let world = World::start("250ms");
    let panel = &world.panel;
    let server = &world.panel.server;
    world.expect("setup", 0, "has not been checked");
    world.check();
    world.expect("ok", 0, "accepts a recipient");

    server.set_down(true);
    world.send(&["ann"]);
    world.expect("unreachable", 1, "closed the connection");
    assert!(panel.nodes.insist(&["route", "pause", "acme.example", "--because", "secret"]).status.success());
    world.expect("paused", 1, "Our operators have paused");
    assert!(!world.admin.open(&world.path("")).body.contains("secret"));
    server.set_down(false);
    assert!(panel.nodes.insist(&["route", "resume", "acme.example"]).status.success());
    world.expect("ok", 0, "takes your mail");

    // No check sees a rejection after the data, so only a delivery ends it.
    world.send(&["no"; 40]);
    world.expect("rejecting", 0, "the last 40 recipients");
    assert_eq!(world.check().json()["good"], true);
    world.expect("rejecting", 0, "554 5.7.1 not wanted");
    world.send(&["ann"]);
    world.expect("ok", 0, "takes your mail");

    let rival = panel.unproven_customer("Rival", "acme.example", false);
    let foreign = panel.api().get(&rival.domain_path).json()["status"].take();
    assert!(foreign["state"] == "setup" && foreign["observed_at"].is_null(), "{foreign}");
}

#[test]
fn mail_waits_for_a_server_that_refuses_addresses_that_it_took() {
    let world = World::start("250ms");
    let panel = &world.panel;
    let server = &world.panel.server;
    lead(panel, 1);
    world.send(&["ann"]);
    world.expect("ok", 0, "takes your mail");

    // The next leader knows the address.
    lead(panel, 2);
    for (n, (command, reply)) in
        (1..).zip([("RCPT", UNKNOWN), ("MAIL", DENIED), ("GREETING", "554 5.7.0 go away")])
    {
        wait_for("idle connections to end", || server.is_idle());
        server.set_refusal(command, Some(reply));
        world.send(&["bob", "ann", "cy"]);
        world.expect("refusing", 3, reply);
        assert_eq!(world.check().json()["good"], false);
        let cluster = panel.superuser().browser.open("/cluster");
        cluster
            .assert_text("Mail flows")
            .assert_text("own server, at acme.example")
            .assert_text("The server refuses all mail");
        server.set_refusal(command, None);
        world.check();
        world.expect("ok", 0, "Delivering");
        assert_eq!((panel.mails("bob@").len(), world.count("bounced")), (n, 0), "{command}");
    }

    // One recipient, one sender, and addresses that were really removed bounce as ever.
    world.send(&["bounce"]);
    world.wait_count("bounced", 1);
    server.set_refusal("MAIL FROM:<sender@", Some("550 5.7.1 sender blocked"));
    world.send(&["ann"]);
    world.wait_count("bounced", 2);
    server.set_refusal("MAIL FROM:<sender@", None);
    for local in ["ann", "bob", "cy"] {
        server.set_refusal(&format!("RCPT TO:<{local}@"), Some(UNKNOWN));
    }
    world.send(&["ann"]);
    world.wait_count("bounced", 3);
    assert_eq!(server.count(), 11, "an invitation and ten mails; probes send none");
}

#[test]
fn a_repair_amid_a_transaction_or_its_probe_bounces_nothing() {
    let world = World::start("250ms");
    let panel = &world.panel;
    let server = &world.panel.server;
    world.send(&["ann"]);
    world.expect("ok", 0, "takes your mail");
    let steps = ["RCPT", "MAIL"].into_iter().flat_map(|command| (1..=2).map(move |step| (command, step)));
    for (n, (command, step)) in steps.enumerate() {
        server.set_refusal(command, Some(DENIED));
        server.relent_after(step);
        world.send(&["bob"]);
        wait_for("a result", || panel.mails("bob@").len() > n || world.count("bounced") > 0);
        assert_eq!(world.count("bounced"), 0, "{command} was refused {step} times");
    }

    server.set_refusal("RCPT", Some(DENIED));
    server.relent_after(1);
    let mut client = Client::connect(1, &panel.nodes.smtp(1)).unwrap();
    client.transact("m", &["cy@acme.example", "di@acme.example"], &message("m", 300)).id.unwrap();
    panel.wait_mail("cy@", 0);
    assert_eq!((panel.mails("di@").len(), world.count("bounced")), (1, 0));

    // It begins to refuse amid a transaction, and Exim gives no enhanced code.
    server.set_refusal("RCPT TO:<fay@", Some("550 relay not permitted"));
    server.relent_after(1);
    client.transact("m", &["ed@acme.example", "fay@acme.example"], &message("m", 300)).id.unwrap();
    panel.wait_mail("fay@", 0);

    // It refuses, accepts the probe, and refuses again.
    server.set_refusal("RCPT TO:<gil@", Some(DENIED));
    server.relent_after(2);
    world.send(&["gil"]);
    panel.wait_mail("gil@", 0);

    // A probe has no parameters, so this rejection always seems outdated.
    server.set_refusal("MAIL FROM:<sender@client.test.example> ", Some("552 5.3.4 too large"));
    world.send(&["bob"]);
    world.wait_count("bounced", 1);
}

#[test]
fn a_refusing_server_raises_an_alarm_for_customers_and_for_routes_that_wait() {
    let Some(curl) = program("curl") else { return };
    let world = World::start("250ms");
    let nodes = &world.panel.nodes;
    let server = &world.other;
    nodes.wait_level(13);
    nodes.route_bouncing("plain.example", server.address());
    nodes.route(".asks.example", server.address());
    world.send(&["ann@plain.example", "ann@a.asks.example", "ann"]);
    nodes.wait_drained();
    server.set_refusal("RCPT", Some(DENIED));
    world.send(&["bob@plain.example", "bob@b.asks.example"]);
    wait_for("a bounce and a deferral", || {
        let logs = world.panel.logs();
        let has = |to, status| logs.lines().any(|line| line.contains(to) && line.contains(status));
        has("to=<bob@plain", "status=bounced") && has("to=<bob@b.asks", "status=deferred")
    });
    world.send(&["no"; 5]);
    let refusing = r#"{domain=".asks.example",state="refusing"} 1"#;
    world.wait_alarms(&curl, &[refusing, r#"{domain="acme.example",state="rejecting"} 1"#]);

    // The first delivery after the refusals releases the mail that waits.
    server.set_refusal("RCPT", None);
    world.send(&["cy@b.asks.example", "ann"]);
    world.wait_alarms(&curl, &[]);
    wait_for("the mail that waited", || server.count() == 4);
}

#[test]
fn a_relay_that_refuses_is_saved_only_when_confirmed_while_mail_waits() {
    let world = World::start("250ms");
    let panel = &world.panel;
    let route = world.path("/route");
    let refusing = world.other.address().replace("127.0.0.1", "relay.example");
    world.other.set_refusal("RCPT", Some(DENIED));
    world.send(&["ann"]);
    world.expect("ok", 0, "takes your mail");
    panel.server.set_down(true);
    world.send(&["bob"; 10]);
    world.expect("unreachable", 10, "has been unreachable since");

    let stopped = set(panel, &world.acme, &refusing, "opportunistic").assert_status(409);
    stopped.assert_text(DENIED).assert_text("10 recipients").assert_text("force=true");
    let form = world.admin.open(&world.path("/relay")).form("Save");
    assert!(!form.has("force"));
    let asked = world.admin.submit(form.set("hosts", &refusing)).assert_status(409).assert_text(DENIED);
    assert_eq!(panel.api().get(&route).json()["hosts"], json!([server(panel)]));
    assert!(!world.other.commands().iter().any(|it| it.starts_with("DATA") || it.starts_with("BDAT")));

    world.admin.submit(asked.form("Save").set("force", "on")).assert_text("The destination server is saved");
    world.expect("refusing", 10, DENIED);
    world.admin.open(&format!("{}/activity", world.acme.path)).assert_text("Confirmed although");

    // A server that is only down stops no change. One that lacks the mailboxes does.
    set(panel, &world.acme, &server(panel), "opportunistic").assert_ok();
    world.expect("unreachable", 10, "has been unreachable since");
    wait_for("the last attempt at the other server", || world.other.is_idle());
    world.other.set_refusal("RCPT", None);
    for local in ["ann", "bob"] {
        world.other.set_refusal(&format!("RCPT TO:<{local}@"), Some(UNKNOWN));
    }
    set(panel, &world.acme, &refusing, "opportunistic").assert_status(409).assert_text(UNKNOWN);
    assert_eq!(world.count("bounced"), 0);
    let body = json!({ "hosts": [refusing], "tls": "opportunistic" });
    panel.api().put(&format!("{route}?force=true"), body).assert_ok();
    world.expect("rejecting", 0, "the last 10 recipients");
}

#[test]
fn a_good_check_or_a_test_mail_releases_the_waiting_mail() {
    let world = World::start("1h");
    let panel = &world.panel;
    let server = &world.panel.server;
    lead(panel, 1);
    let by_check = || drop(panel.api().on(2).post(&world.path("/route/check"), Value::Null).assert_ok());
    let by_test_mail =
        || drop(panel.api().on(3).post(&world.path("/route/test-mail"), json!({ "to": "it" })));
    let mut arrived = 0;
    for release in [&by_check as &dyn Fn(), &by_test_mail] {
        for (command, reply, state) in
            [("RCPT", "450 4.2.0 busy", "delayed"), ("GREETING", "421 4.3.2 down", "unreachable")]
        {
            wait_for("idle connections to end", || server.is_idle());
            server.set_refusal(command, Some(reply));
            world.send(&["ann", "ann"]);
            world.expect(state, 2, reply);
            server.set_refusal(command, None);
            std::thread::sleep(Duration::from_millis(300));
            assert_eq!(panel.mails("ann@").len(), arrived, "nothing else releases it");
            release();
            arrived += 2;
            panel.wait_mail("ann@", arrived - 1);
            world.expect("ok", 0, "Delivering");
        }
    }
}
