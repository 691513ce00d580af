//! Routes, lists, customers and people are the same in all datacenters, and survive the primary.

use std::time::{Duration, Instant};

use jepsen_style_tests::checkers::history::Outcome;
use jepsen_style_tests::fleet::{Fleet, Setup, polled};
use jepsen_style_tests::panel::{Browser, PASSWORD, Person, Request, Response, Totp};
use jepsen_style_tests::run::customer::Customer;
use jepsen_style_tests::tools::{PATIENCE, wait_for};
use serde_json::json;

pub(super) fn load(fleet: &Fleet, at: &str, names: &[&str]) {
    let file = fleet.scratch().join("mailboxes.txt");
    std::fs::write(&file, String::from_iter(names.iter().map(|name| format!("{name}@test.example\n"))))
        .unwrap();
    fleet.run(at, &format!("mailbox load test.example {} --force", file.display()));
}

pub(super) fn replies(fleet: &Fleet, at: &str, name: &str) -> [Option<u16>; 3] {
    [1, 2, 3].map(|id| fleet.recipient_reply(at, id, &format!("{name}@test.example")))
}

pub(super) fn wait_replies(fleet: &Fleet, at: &str, name: &str, code: u16) {
    let is_said = polled(PATIENCE, || replies(fleet, at, name) == [Some(code); 3]);
    assert!(is_said, "{at} says {:?} for {name}, not {code}", replies(fleet, at, name));
}

/// Waits until a datacenter takes a mailbox, and fails if it ever refuses it for good.
pub(super) fn never_refuses(fleet: &Fleet, at: &str, name: &str) {
    wait_for(&format!("{at} to take {name}"), || {
        let replies = replies(fleet, at, name);
        assert!(!replies.contains(&Some(550)), "{at} refused {name}: {replies:?}");
        replies == [Some(250); 3]
    });
}

fn refusal(fleet: &Fleet, at: &str, words: &str) -> String {
    let output = fleet.ask(at, words);
    let text = String::from_utf8_lossy(&output.stderr).into_owned();
    assert_eq!(output.status.code(), Some(1), "{words}: {text}");
    text
}

fn wait_primary(fleet: &Fleet, name: &str) {
    fleet.wait_status(name, name, |line| line["primary"] == true);
}

#[test]
fn operators_change_and_remove_routes_through_a_replica() {
    let server = Customer::start();
    let mut fleet = Fleet::start(&["ams", "fra"]);
    server.set_down(true);
    fleet.run("fra", &format!("route set test.example --to {}", server.address()));
    assert!(fleet.run("fra", "route list").contains("test.example"));
    load(&fleet, "fra", &["ann"]);
    for at in ["ams", "fra"] {
        wait_replies(&fleet, at, "eve", 550);
        wait_replies(&fleet, at, "ann", 250);
    }
    assert_eq!(fleet.run("fra", "export"), fleet.run("ams", "export"));
    let audit = fleet.run("ams", "audit");
    assert!(audit.lines().any(|line| line.contains("operator") && line.contains("route set test.example")));

    // A route to the other datacenter is a loop, under whatever name.
    fleet.run("ams", &format!("route set loop.example --to {}", fleet.nodes("fra").smtp(1)));
    wait_for("the loop to show", || {
        String::from_utf8_lossy(&fleet.ask("ams", "route check loop.example").stdout)
            .contains("this relay itself")
    });

    // The mail waits in the replica, and the primary has only a copy.
    assert_eq!(fleet.send("fra", "waits", &["ann"], 500).outcome, Outcome::Ok);
    assert!(refusal(&fleet, "ams", "route remove test.example").contains("1 messages wait"));
    let backup = fleet.scratch().join("fra.backup");
    fleet.run("fra", &format!("backup {}", backup.display()));
    assert!(refusal(&fleet, "fra", &format!("restore {} --yes", backup.display())).contains("a replica"));

    fleet.isolate("fra");
    wait_replies(&fleet, "fra", "eve", 451);
    wait_for("the primary to be missed", || {
        String::from_utf8_lossy(&fleet.ask("fra", "route pause test.example --because x").stderr)
            .contains("the primary, ams, does not answer")
    });
    assert!(refusal(&fleet, "ams", "route remove test.example --bounce").contains("cannot be counted"));
    fleet.mend();
    fleet.wait_well();
    assert!(fleet.run("fra", "route remove test.example --hold --json").contains(r#""held":1"#));
    assert!(fleet.run("ams", "route remove test.example --bounce --json").contains(r#""bounced":1"#));
    wait_replies(&fleet, "fra", "ann", 550);

    // The replica's backup makes a working primary of a new cluster.
    let old_id = fleet.status("fra", "fra")["cluster_id"].as_str().unwrap().to_owned();
    fleet.kill("ams");
    fleet.rebuild("fra");
    fleet.run("fra", &format!("restore {} --yes --from-cluster {old_id}", backup.display()));
    fleet.run("fra", "fleet init fra");
    wait_replies(&fleet, "fra", "ann", 250);
    wait_replies(&fleet, "fra", "eve", 451);
    fleet.run("fra", "restore --finish");
    wait_replies(&fleet, "fra", "eve", 550);
}

#[test]
fn p5_a_primary_that_returns_old_refuses_no_known_mailbox() {
    let setup = Setup::new(&["ams", "fra"]);
    let server = Customer::start();
    let mut fleet = Fleet::start_with(setup);
    fleet.route("test.example", server.address());
    load(&fleet, "ams", &["ann"]);
    fleet.copy_disks("ams");
    fleet.wait_well();
    load(&fleet, "ams", &["ann", "bob"]);
    fleet.restore_disks("ams");
    fleet.restart("ams");
    never_refuses(&fleet, "ams", "bob");
    wait_primary(&fleet, "fra");
    wait_replies(&fleet, "ams", "eve", 550);

    // Both halves of a cut fleet take changes, and both changes last.
    fleet.run("fra", "fleet set --alone-after 6s");
    fleet.wait_well();
    fleet.isolate("fra");
    wait_for("fra to stand alone", || {
        fleet.ask("fra", &format!("route set lonely.example --to {}", server.address())).status.success()
    });
    fleet.take_over("ams", "fra");
    wait_primary(&fleet, "ams");
    load(&fleet, "ams", &["ann", "bob", "cy"]);
    let confirmed = Instant::now();
    wait_for("four seconds", || confirmed.elapsed() > Duration::from_secs(4));
    assert_eq!(replies(&fleet, "fra", "cy"), [Some(451); 3]);
    fleet.mend();
    never_refuses(&fleet, "fra", "cy");
    fleet.wait_well();
    assert!(["ams", "fra"].iter().all(|at| fleet.run(at, "route list").contains("lonely.example")));
}

fn log_in(person: &Person, browser: &Browser, code: &str) -> Response {
    let form = browser.open("/login").form_with("password").set("address", &person.address);
    browser.submit(form.set("password", PASSWORD).set("code", code))
}

#[test]
fn the_panel_answers_everywhere_and_outlives_the_primary() {
    let egress = |datacenter: &str, id: u64, text: String| {
        let network = ["ams", "fra", "osl"].iter().position(|name| *name == datacenter).unwrap();
        text.replacen(
            "[delivery]\n",
            &format!("[delivery]\npublic_addresses = [\"9.9.{network}.{id}\"]\n"),
            1,
        )
    };
    let mut fleet = Fleet::start_with(Setup::new(&["ams", "fra", "osl"]).with_panel().with_edit(egress));
    let panel = fleet.panel();
    let [in_fra, in_osl] = ["fra", "osl"].map(|name| fleet.number(name, 2));
    let acme = panel.customer("Acme", "acme.example");
    let api = panel.api().on(in_osl);
    let [route, mailboxes, traffic] =
        ["route", "mailboxes", "traffic"].map(|it| format!("{}/{it}", acme.domain_path));
    let relay = |host: String| api.put(&route, json!({ "hosts": [host], "tls": "opportunistic" }));
    wait_for("the addresses of all nine nodes", || {
        api.get("/egress").json()["addresses"].as_array().is_some_and(|all| all.len() == 9)
    });
    relay("9.9.2.3:25".into()).assert_status(422);
    relay(format!("relay.example:{}", panel.server_port())).assert_ok();

    // An upload of several pieces is passed on, and so is its client's address.
    let list =
        String::from_iter((0..20_000).map(|n| format!("a-mailbox-with-a-long-name-{n}@acme.example\n")));
    let upload = Request::new("PUT", &mailboxes).body("text/csv", (list + "it@acme.example\n").as_bytes());
    panel.api_with("hf_wrong_key").on(in_osl).send(upload.clone()).assert_status(401);
    api.from("127.0.0.9").send(upload.header("if-match", "*")).assert_ok();
    api.get(&format!("{}/activity", acme.path)).assert_text("127.0.0.9");

    // What a replica delivers, and what waits there, shows in the panel.
    fleet.wait_takes("osl", "it@acme.example");
    assert_eq!(fleet.send("osl", "first", &["it@acme.example"], 500).outcome, Outcome::Ok);
    wait_for("the evidence", || api.get(&acme.domain_path).string("/status/state") == "ok");
    let bank = panel.restricted_customer("Hidden Bank", "bank.example");
    fleet.route("bank.example", "127.0.0.1:9");
    assert_eq!(fleet.send("osl", "second", &["it@bank.example"], 500).outcome, Outcome::Ok);
    wait_for("the counts", || api.get(&traffic).json()["last_day"]["delivered"] == 1);
    wait_for("the waiting mail", || api.get("/cluster").json()["mail"]["waiting"] == 1);
    let support = panel.staff("support", &["--support"]).browser.on(in_osl);
    support.open(&bank.path).assert_status(404);
    for path in ["/customers", "/cluster"] {
        let text = support.open(path).assert_ok().text();
        assert!(
            !text.contains("Hidden Bank") && !text.contains("bank.example") && !text.contains("Waiting mail")
        );
    }

    fleet.isolate("osl");
    let at_primary = panel.api();
    wait_for("the missing datacenter to be named", || {
        at_primary.get("/cluster").json()["mail"]["missing_datacenters"] == json!(["osl"])
    });
    let removal = Request::new("DELETE", &format!("{}?force=true", bank.domain_path)).header("if-match", "*");
    at_primary.send(removal.clone()).assert_status(409).assert_text("cannot count");
    fleet.mend();
    fleet.wait_well();

    let feed = format!("{}/feed", acme.path);
    let last_line = api.get(&feed).assert_ok().body.lines().last().unwrap().to_owned();
    let cursor = serde_json::from_str::<serde_json::Value>(&last_line).unwrap()["next"].clone();

    // Only the witness has the last login when the primary burns.
    let administrator = panel.administrator(&acme);
    let browser = panel.browser().on(in_osl);
    let code = administrator.totp.code_at(Totp::step() + 1);
    let stranger = panel.browser().on(in_fra);
    let root = panel.superuser().browser.on(in_osl);
    fleet.cut("fra", "ams");
    fleet.cut("fra", "osl");
    assert_ne!(log_in(&administrator, &browser, &code).path, "/login");
    fleet.burn("ams");
    fleet.mend();
    wait_for("the page of a fleet without a primary", || {
        let page = browser.open(&acme.domain_path);
        page.status == 503 && page.text().contains("the datacenter that keeps the settings")
    });
    wait_for("the cluster page to name the primary", || {
        let text = root.open("/cluster").text();
        text.contains("The datacenter ams does not answer") && text.contains("Mail flows")
    });
    fleet.take_over("fra", "ams");
    wait_for("the cookie to work again", || browser.open(&acme.domain_path).status == 200);
    assert_eq!(log_in(&administrator, &stranger, &code).path, "/login", "the code worked twice");
    wait_for("the heir to show as the primary", || {
        let cluster = api.get("/cluster").json();
        let states =
            [0, 1, 2].map(|at| ["takes_mail", "is_primary"].map(|key| &cluster["datacenters"][at][key]));
        json!(states) == json!([[false, false], [true, true], [true, false]])
    });
    api.get(&format!("{feed}?after={}", cursor.as_str().unwrap())).assert_text("has taken over the settings");
    assert_eq!(api.get(&acme.domain_path).string("/status/state"), "ok");
    assert_eq!(api.get("/egress").json()["addresses"].as_array().unwrap().len(), 9);
    let tests = format!("{route}/test-mail");
    let id = api.post(&tests, json!({ "to": "it" })).assert_status(201).string("/id");
    wait_for("the test mail", || api.get(&format!("{tests}/{id}")).json()["state"] == "delivered");

    // A domain's mail in another datacenter keeps it from being removed.
    api.send(removal).assert_status(409).assert_text("1 message still waits");
}
