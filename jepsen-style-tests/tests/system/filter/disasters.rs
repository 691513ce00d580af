//! Quarantine is as safe as the queue, and as surely erased.

use jepsen_style_tests::fleet::{Fleet, Setup, polled};
use jepsen_style_tests::kept;
use jepsen_style_tests::panel::filter::{FEATURE_LEVEL, STAND_IN, STRANGER, letter, section};
use jepsen_style_tests::panel::smarthost::{OURS, Submitter};
use jepsen_style_tests::panel::{Panel, Tenant};
use jepsen_style_tests::peers::odd_scanner::{GTUBE, OddScanner, SUSPICIOUS};
use jepsen_style_tests::peers::zone_server::ZoneServer;
use jepsen_style_tests::run::customer::Customer;
use jepsen_style_tests::run::nodes::holdfast;
use jepsen_style_tests::run::sender::Client;
use jepsen_style_tests::tools::{PATIENCE, files_contain, wait_for};
use serde_json::{Value, json};

use super::{ANN, BOTH, Site, arrived, assert_has, long_text, said};

/// Runs a command that needs no node, and returns its output.
fn run(line: &str) -> String {
    let output = holdfast(&Vec::from_iter(line.split(' ')));
    assert!(output.status.success(), "{output:?}");
    String::from_utf8(output.stdout).unwrap()
}

#[test]
fn p3_deleted_and_refused_mail_leaves_no_trace_and_a_receipt_says_so() {
    let Some(site) = Site::start() else { return };
    let Site { panel, acme, dir, .. } = &site;
    let is_kept =
        |text: &str| [panel.nodes.dir(), dir.path()].iter().any(|it| files_contain(it, text.as_bytes()));
    site.set(json!({ "refuse_at": 7 }));
    site.expect(&letter(ANN, "Canary refused", &format!("{SUSPICIOUS}\r\n{}", long_text())), "550");
    site.set(json!({ "refuse_at": 15 }));
    let id = site
        .send_at(1, BOTH, &letter(BOTH, "Canary deleted", &format!("{SUSPICIOUS}\r\n{}", long_text())))
        .unwrap();
    assert!((1..=3).filter(|id| files_contain(&panel.nodes.data(*id), b"Canary deleted")).count() >= 2);
    panel.digest(acme, ANN);
    site.act(&format!("{id}-0"), "delete").assert_ok();
    wait_for("the first deletion", || said(panel, &format!("trace {id}")).contains("deleted "));
    panel
        .key(&panel.administrator(acme), &[])
        .get(&format!("{}/quarantine/{id}-1/text", acme.path))
        .assert_text("usual range");
    assert_has(&said(panel, &format!("quarantine discard {id}")), &["1 recipient deleted"]);
    wait_for("the erasure", || !is_kept("Canary") && !is_kept("usual range"));
    let at = panel.nodes.dir().display();
    wait_for("all erasures in the story", || {
        said(panel, &format!("trace {id}")).contains("Erased on nodes 1, 2 and 3")
    });
    let story = said(panel, &format!("trace {id} --receipt {at}/receipt.html"));
    println!("{story}");
    assert_has(&run(&format!("receipt verify {at}/receipt.html --ca {at}/pki/ca.crt")), &["deleted "]);
    let refusal = site.fate_at(1, &letter(ANN, "Buy", GTUBE));
    assert_has(&said(panel, &format!("trace {}", refusal.rsplit('=').next().unwrap())), &["refused as spam"]);

    let item = panel.quarantine(ANN, "Canary inherited");
    panel.api().delete(&acme.domain_path).assert_ok();
    let next = panel.unproven_customer("Next", "acme.example", false);
    panel.api().get(&format!("{}/quarantine/{item}", next.path)).assert_status(404);
    site.quarantine(&format!("/{item}")).assert_text("Canary inherited");
    panel.api().delete(&acme.path).assert_ok();
    wait_for("the erasure of a removed customer's mail", || !is_kept("Canary"));
}

#[test]
fn p1_rescue_and_recovery_keep_the_quarantine_and_a_backup_its_settings() {
    let mut panel = Panel::start_with_every_feature(&|_, text| text);
    let acme = panel.customer("Acme", "acme.example");
    let api = panel.api().clone();
    let relay = Customer::start();
    let path = &acme.domain_path;
    let dir = panel.nodes.dir().display().to_string();
    panel.relay_mailboxes(&acme, &["ann", "bob"]);
    panel.turn_filter_on(&acme);
    api.put(&format!("{path}/mailboxes/bob/filter"), json!({ "quarantine_at": 12 })).assert_ok();
    api.post(&format!("{path}/senders"), json!({ "sender": "pest.example", "action": "block" })).assert_ok();
    panel.nodes.wait_drained();
    panel.server.set_down(true);
    let items = [panel.quarantine(BOTH, "Mixed"), panel.quarantine(ANN, "Alone")];
    let settings = || {
        ["filter", "senders", "mailboxes/bob/filter"]
            .map(|it| api.get(&format!("{path}/{it}")).assert_ok().body)
    };
    let before = settings();
    said(&panel, &format!("backup {dir}/all.backup"));
    panel.nodes.kill_all();

    println!(
        "{}",
        run(&format!(
            "store export {dir}/data/node-1 --to {dir}/saved --journal {dir}/sent --send-to {}",
            relay.address()
        ))
    );
    assert_eq!(Vec::from_iter(relay.taken().into_iter().map(|it| it.recipient)), ["bob"]);
    for item in &items {
        let file = format!("{dir}/saved/quarantine/{}.eml", item.trim_end_matches("-0"));
        assert_has(&std::fs::read_to_string(file).unwrap(), &["X-Holdfast-Filter: spam", SUSPICIOUS]);
    }
    let files = [1, 2, 3].map(|id| std::fs::read(panel.nodes.config(id)).unwrap());
    println!("{}", run(&format!("cluster recover --config {dir}/node-1.toml --yes")));
    panel.nodes.start(1);
    panel.server.set_down(false);
    wait_for("the survivor", || said(&panel, "quarantine list").matches(ANN).count() == 2);
    assert_has(&said(&panel, &format!("quarantine recover {}", items.join(" "))), &["2 recipients released"]);
    panel.wait_mail(ANN, 1);

    panel.nodes.kill_all();
    for (file, id) in files.iter().zip(1..) {
        std::fs::write(panel.nodes.config(id), file).unwrap();
        std::fs::remove_dir_all(panel.nodes.data(id)).unwrap();
        panel.nodes.start(id);
    }
    panel.nodes.wait_healthy();
    panel.nodes.wait_level(FEATURE_LEVEL);
    println!("{}", said(&panel, &format!("restore {dir}/all.backup --yes")));
    assert_eq!(settings(), before);
    panel.quarantine(ANN, "After");
    assert_has(&panel.digest(&acme, ANN).body, &["After"]);
}

/// The part of `fleet::fire` in which a customer has a quarantine.
pub(crate) struct Quarantine {
    clinic: Tenant,
    /// A message that la has quarantined, and its link in a digest.
    id: String,
    link: String,
}

impl Quarantine {
    const CY: &str = "cy@clinic.example";
    const DEE: &str = "dee@clinic.example";

    /// Leaves one message in lv and two in la. No digest has told of the last.
    pub(crate) fn fill_in_both(fleet: &Fleet) -> Quarantine {
        let panel = fleet.panel();
        let clinic = panel.relayed_customer("Clinic", "clinic.example", &["cy", "dee"]);
        let api = panel.api().on(fleet.number("lv", 1));
        panel.turn_filter_on(&clinic);
        wait_for("the setting at lv", || fleet.run("lv", "status").contains("3 of 3 scanners"));
        let send = |at: &str, to: &str, subject: &str| {
            let mut client = Submitter(Client::connect(1, &fleet.nodes(at).smtp(1)).unwrap());
            client.send(STRANGER, to, &letter(to, subject, SUSPICIOUS)).unwrap()
        };
        for (subject, act) in [("Canary", "delete"), ("Wanted", "recover")] {
            let id = send("lv", Self::DEE, subject);
            assert!(files_contain(fleet.nodes("la").dir(), subject.as_bytes()), "both have it at the 250");
            api.post(&format!("{}/quarantine/{id}-0/{act}", clinic.path), Value::Null).assert_ok();
        }
        assert_has(&arrived(panel, "dee"), &["Wanted"]);
        let is_erased = |name: &&str| !files_contain(fleet.nodes(name).dir(), b"Canary");
        assert!(polled(PATIENCE, || ["la", "lv"].iter().all(is_erased)), "the deleted message is readable");
        send("lv", Self::CY, "Told from lv");
        let id = send("la", Self::CY, "Told from la");
        let digest = panel.digest(&clinic, Self::CY).body;
        let link = digest.split_once("Told from la").unwrap().1.lines().nth(2).unwrap().into();
        send("la", Self::CY, "Untold");
        Quarantine { clinic, id, link }
    }

    pub(crate) fn keeps_its_links_and_digests(&self, fleet: &Fleet) {
        let panel = fleet.panel();
        let api = panel.api().on(fleet.number("lv", 1));
        wait_for("a new primary", || {
            api.post(&format!("{}/filter/digests", self.clinic.domain_path), Value::Null).status < 300
        });
        assert_has(&panel.wait_mail(Self::CY, 1).body, &["Untold"]);
        let browser = panel.browser().on(fleet.number("lv", 1));
        browser.submit(browser.open(&self.link).form("Release and allow")).assert_ok();
        let released = panel.wait_mail(Self::CY, 2);
        assert_has(&released.header, &["Told from la", "X-Holdfast-Filter: recovered", &self.id]);
        assert_eq!(fleet.run("lv", "quarantine list --json").lines().count(), 2);
        assert_eq!([Self::CY, Self::DEE].map(|to| panel.mails(to).len()), [3, 1]);
    }

    pub(crate) fn is_copied_to_a_new_datacenter(&self, fleet: &mut Fleet) {
        fleet.rebuild("la");
        fleet.wait_status("lv", "lv", |line| line["waiting"] == 0 && line["quarantined"] == 2);
        assert_has(&fleet.run("lv", "fleet add la"), &["2 of 2 copies"]);
    }
}

/// `examples/keep` has written the archive.
#[test]
fn p1_the_directories_of_level_17_open() {
    if !kept::can_be_opened() {
        return;
    }
    let dns = ZoneServer::start();
    let (nodes, files) = kept::unpack("feature-17", dns.address());
    let facts: Value =
        serde_json::from_slice(&std::fs::read(files.path().join("filter.json")).unwrap()).unwrap();
    let [customer, token, id] = ["customer", "token", "id"].map(|it| facts[it].as_str().unwrap());
    assert_has(
        &run(&format!("receipt verify {0}/receipt.json --ca {0}/pki/ca.crt", files.path().display())),
        &["quarantined"],
    );
    let panel = Panel::start_archived_filter(nodes, dns);
    panel.nodes.wait_healthy();
    panel.server.set_down(false);
    let api = panel.key(&panel.staff("later", &["--superuser", "--us-person"]), &[]);
    let browser = panel.browser();
    browser.submit(browser.open(&format!("/q/{token}")).form("Release and allow")).assert_ok();
    let left = api.get(&format!("{customer}/quarantine"));
    assert!(left.json()["items"][1]["asked_at"].is_string() && left.json()["items"][2].is_null(), "{left}");
    said(&panel, &format!("quarantine recover {id} {}", left.string("/items/0/id")));
    for to in ["info", "recovered", "large", "logged", "tolerant"] {
        assert_has(
            &arrived(&panel, to),
            &[if to == "tolerant" { "Filter: clean" } else { "Filter: recovered" }, SUSPICIOUS],
        );
    }
    assert_has(&said(&panel, &format!("trace {id}")), &["as spam for deleted@", "deleted "]);
    for (path, text) in [("filter", "20.5"), ("senders", "pest.example"), ("mailboxes/tolerant/filter", "12")]
    {
        api.get(&format!("{customer}/domains/acme.example/{path}")).assert_text(text);
    }
    assert!(panel.mails("deleted").is_empty());
}

#[test]
fn while_a_datacenter_is_away_a_full_quarantine_defers_and_a_removed_customers_is_erased() {
    let dir = tempfile::tempdir().unwrap();
    let scanner = dir.path().join(STAND_IN);
    OddScanner::start(&scanner, None);
    let sections = format!(
        "\n[authentication]\ndomain = \"{OURS}\"\n[quarantine]\nmax_bytes = \"1MiB\"\n{}",
        section(&scanner, "".as_ref())
    );
    let mut fleet = Fleet::start_with(
        Setup::new(&["la", "lv", "ny"])
            .without_relays()
            .with_panel()
            .with_edit(move |_, _, text| text + &sections),
    );
    let acme = fleet.panel().relayed_customer("Acme", "acme.example", &["ann"]);
    fleet.panel().turn_filter_on(&acme);
    // A few dozen of these fill it.
    let message = letter(ANN, "Canary", &format!("{SUSPICIOUS}\r\n").repeat(1_000));
    let is_answered = |fleet: &Fleet, code: &str| {
        let mut client = Submitter(Client::connect(1, &fleet.nodes("la").smtp(1)).unwrap());
        let reply = client.send(STRANGER, ANN, &message);
        reply.is_err_and(|it| it.starts_with(code) && it.contains("the quarantine is full"))
    };
    wait_for("a full quarantine", || is_answered(&fleet, "550"));

    fleet.kill("ny");
    fleet.take_over("la", "ny");
    assert!(polled(PATIENCE, || is_answered(&fleet, "451")), "no deferral");
    (1..=3).for_each(|id| fleet.restart_node("la", id));
    let api = fleet.panel().api();
    wait_for("the panel", || api.get(&acme.path).status == 200);
    api.delete(&format!("{}?force=true", acme.domain_path)).assert_ok();
    api.delete(&acme.path).assert_ok();
    wait_for("the erasure", || !files_contain(&fleet.nodes("la").data(1), b"Canary"));
}
