//! The ways in which one datacenter of a fleet fails some mail, and what each light says then.

use jepsen_style_tests::checkers::history::{Outcome, digest};
use jepsen_style_tests::fleet::{Fleet, Setup};
use jepsen_style_tests::panel::PEOPLE;
use jepsen_style_tests::panel::filter::section;
use jepsen_style_tests::panel::smarthost::{self, KEY_FILE, OURS, WRAPPING_KEY};
use jepsen_style_tests::peers::scanners::Rspamd;
use jepsen_style_tests::run::sender::{Client, message};
use jepsen_style_tests::tools::{free_port, secret, signal, wait_for};
use serde_json::{Value, json};

use super::site::{Site, bind_to_source};
use super::world::is_ready;
use crate::authentication::own_mail::{keys, publish};
use crate::fleet::alerts::{probed, scrape};
use crate::fleet::members::{assert_refused, wait_said};
use crate::tools::monitoring::Prometheus;

fn number(name: &str, id: u64) -> u64 {
    if name == "la" { id } else { 3 + id }
}

/// Checks that the alert `name` fires for the datacenter lv.
fn assert_alert(prometheus: Option<&Prometheus>, name: &str) {
    if let Some(prometheus) = prometheus {
        prometheus.wait(&format!("ALERTS{{alertname='Holdfast{name}', cluster='lv'}}"));
    }
}

#[test]
fn p1_mail_leaves_a_firewalled_datacenter_through_another() {
    let site = Site::start();
    let ports = format!("extra_ports = [{}, ", site.port);
    let edit = move |name: &str, id, text: String| {
        bind_to_source(number(name, id), &text).replace("extra_ports = [", &ports)
    };
    let fleet = Fleet::unformed(Setup::new(&["la", "lv"]).with_panel().with_edit(edit));
    fleet.panel().nodes.route(PEOPLE, fleet.panel().server.address());
    let clinic = fleet.panel().customer("Clinic", "clinic.example");
    let api = fleet.panel().api();
    let route = format!("{}/route", clinic.domain_path);
    // No check has seen an address accepted, so only the evidence from before the fleet has one.
    fleet.run("la", &format!("route set clinic.example --to 127.0.0.1:{}", site.port));
    fleet.wait_takes("la", "ann@clinic.example");

    let send = |at, name, bytes| {
        assert_eq!(fleet.send(at, name, &["ann@clinic.example"], bytes).outcome, Outcome::Ok)
    };
    send("la", "first", 500);
    wait_for("the evidence", || api.get(&clinic.domain_path).string("/status/state") == "ok");
    site.turn_away(&[4, 5, 6]);
    fleet.run("la", "fleet init la");
    fleet.run("la", "fleet add lv");
    fleet.wait_well();
    let refused = "127.0.0.14, 127.0.0.15, 127.0.0.16";
    assert_refused(&fleet, "la", "fleet open lv", &format!("Have them admit {refused}"));
    // A new datacenter describes itself after a second. Until then it is listed as not checked.
    wait_said(&fleet, "la", "route check clinic.example", "from lv (");
    assert_refused(&fleet, "la", "route check clinic.example", &format!("from lv ({refused}"));
    fleet.run("la", "fleet open lv --force");
    fleet.wait_takes("lv", "ann@clinic.example");

    send("lv", "small", 500);
    send("lv", "large", 900_000);
    wait_for("the mail", || site.server.count() == 3);
    assert!(site.server.taken().iter().any(|it| it.digest == Some(digest(&message("large", 900_000)))));
    wait_said(&fleet, "la", "fleet status", "lv: mail for clinic.example leaves through la");
    assert_refused(&fleet, "lv", "route check clinic.example", "its mail is delivered through la");
    assert_alert(scrape(&fleet).as_ref(), "MailDetoured");
    assert_eq!(
        api.post(&format!("{route}/check"), Value::Null).assert_text(refused).json()["good"],
        json!(false)
    );

    site.block(&[]);
    wait_for("the direct way", || !fleet.run("lv", "status").contains("leaves through"));
    fleet.run("la", "route check clinic.example");
    assert!(site.server.count() == 3 && !fleet.maillog("lv").contains("status=bounced"));
}

#[test]
fn no_light_of_a_fleet_stays_green_without_scanners() {
    let dirs = [0; 2].map(|_| tempfile::tempdir().unwrap());
    let [Some(mut most), Some(mut last)] = dirs.each_ref().map(|it| Rspamd::start(it.path())) else { return };
    let sockets = [&most, &last].map(|it| it.socket().to_owned());
    let health = [0; 6].map(|_| free_port());
    let edit = move |name: &str, id, text| {
        let at = number(name, id) as usize - 1;
        let text = probed(name, id, text)
            .replace("\nhostname = ", &format!("\nhealth = \"127.0.0.1:{}\"\nhostname = ", health[at]));
        format!(
            "{text}\n[authentication]\ndomain = \"{OURS}\"\n{}",
            section(&sockets[usize::from(at == 0)], "".as_ref())
        )
    };
    let fleet = Fleet::start_with(Setup::new(&["la", "lv"]).with_panel().with_edit(edit));
    let panel = fleet.panel();
    panel.turn_filter_on(&panel.relayed_customer("Acme", "acme.example", &["ann"]));
    ["la", "lv"].iter().for_each(|at| drop(wait_said(&fleet, at, "status", "3 of 3 scanners")));
    wait_said(&fleet, "la", "fleet availability --since 5s", "100 %");
    let wait_ready = |expected: [bool; 3]| {
        wait_for("/ready", || {
            [0, 1, 2].map(|at| is_ready(&format!("127.0.0.1:{}", health[at])).unwrap_or(false)) == expected
        });
    };

    // Only node 1 of la can still filter.
    most.kill();
    wait_said(&fleet, "la", "fleet status", "PROBLEM: lv cannot filter mail");
    wait_ready([true, false, false]);
    fleet.wait_status("la", "lv", |line| line["listed"] == json!([]));
    assert_refused(&fleet, "la", "node drain 1", "no node can filter mail");
    assert_refused(&fleet, "la", "fleet drain la", "no cluster but la can filter mail");
    assert_refused(&fleet, "la", "upgrade plan", "cannot filter mail");
    assert_refused(
        &fleet,
        "la",
        &format!("drill handover --out {}", fleet.scratch().display()),
        "cannot filter mail",
    );
    panel.api().get("/cluster").assert_text("The datacenter lv cannot filter mail");
    assert_alert(scrape(&fleet).as_ref(), "ScannerDown");

    // Other domains' mail must still find a node.
    last.kill();
    wait_said(&fleet, "lv", "fleet availability", "and not over");
    wait_ready([true; 3]);
    assert_eq!(fleet.recipient_reply("la", 1, "ann@acme.example"), Some(451));
    assert_refused(&fleet, "lv", "fleet status --check", "la cannot filter mail");
    panel.api().get("/cluster").assert_text("No node can filter mail");

    [&mut most, &mut last].into_iter().for_each(|it| it.restart());
    fleet.wait_takes("lv", "ann@acme.example");
    wait_said(&fleet, "la", "fleet availability --since 5s", "100 %");
}

#[test]
fn p1_an_operators_route_gets_a_detour_before_its_denial_bounces_mail() {
    let site = Site::start();
    let upstream = Site::start();
    let dir = tempfile::tempdir().unwrap();
    let key_file = dir.path().join(KEY_FILE);
    secret(&key_file, WRAPPING_KEY);
    let edit = move |name: &str, id, text: String| {
        let text = smarthost::node_file(&text).replace(KEY_FILE, key_file.to_str().unwrap());
        let lines = text.lines().filter(|it| !it.starts_with("retry_m"));
        bind_to_source(number(name, id), &(Vec::from_iter(lines).join("\n") + "\n"))
    };
    let fleet = Fleet::unformed(Setup::new(&["la", "lv"]).with_panel().with_edit(edit));
    let panel = fleet.panel();
    panel.sign_own_mail();
    panel.nodes.route(PEOPLE, panel.server.address());
    panel.nodes.route("*", &format!("127.0.0.1:{}", upstream.port));
    let acme = panel.customer("Acme", "acme.example");
    panel.dkim_key(&acme.domain_path);
    let login = panel.credential(&acme, json!({}));
    fleet.form();
    // A wide route has no postmaster to ask, and a temporary denial looks like throttling.
    let deferring = Site::start();
    deferring.deny_with("450 4.7.1 Client host rejected: cannot find your hostname");
    fleet.run("la", &format!("route set .wide.example --to 127.0.0.1:{} --wait-if-refused false", site.port));
    fleet.route("test.example", &format!("127.0.0.1:{}", deferring.port));
    // No check sees a denial that follows RCPT.
    let late = Site::start();
    late.deny_late();
    fleet.route("late.example", &format!("127.0.0.1:{}", late.port));
    let sites = [&site, &deferring, &upstream, &late];
    sites.iter().for_each(|it| it.turn_away(&[4, 5, 6]));
    assert_eq!(fleet.send("lv", "one", &["ann@a.wide.example", "ann"], 500).outcome, Outcome::Ok);
    // Mail that asks for its own kind of TLS has a destination of its own.
    let waived = [&b"TLS-Required: No\r\n"[..], &message("two", 500)].concat();
    let mut client = Client::connect(1, &fleet.nodes("lv").smtp(1)).unwrap();
    assert_eq!(client.transact("two", &["ann@late.example"], &waived).outcome, Outcome::Ok);
    login.connect(fleet.nodes("lv"), 1).send_as("ann@acme.example", "bob@far.example").unwrap();
    let counts = || sites.map(|it| it.server.count());
    wait_for("its fate", || counts() == [1; 4] || fleet.maillog("lv").contains("status=bounced"));
    assert_eq!(counts(), [1; 4]);
    assert_refused(&fleet, "la", "route check a.wide.example", "it would not go: 550 5.7.1");
    assert_refused(&fleet, "la", "route check test.example", "it defers mail from this address");
    // Other datacenters are judged as the leader is.
    site.deny_with("530 5.7.0 Must issue a STARTTLS command first");
    assert_refused(&fleet, "la", "route check a.wide.example", "it would not go: 4.7.1 it wants TLS");
    site.deny_with("554 5.7.1 Access denied");
    let said = fleet.run("la", "route check a.wide.example");
    assert!(said.contains("from lv, it would go; but the host did not accept a test: 554"), "{said}");

    // A fleet of two has no witness who would stop a takeover.
    fleet.isolate("lv");
    fleet.wait_status("la", "lv", |line| line["state"] == "silent");
    let said = crate::tools::said(&fleet.ask("la", "fleet take-over lv --dry-run"));
    assert!(said.contains("WARNING: lv is running"), "{said}");
}

#[test]
fn a_fleet_shows_a_wrong_wrapping_key_and_a_dead_job_of_another_datacenter() {
    let dir = tempfile::tempdir().unwrap();
    let files = [1, 2, 3, 4, 5, 6].map(|number| dir.path().join(number.to_string()));
    files.iter().for_each(|file| secret(file, WRAPPING_KEY));
    let paths = files.clone();
    let edit = move |name: &str, id, text: String| {
        smarthost::node_file(&text).replace(KEY_FILE, paths[number(name, id) as usize - 1].to_str().unwrap())
    };
    let mut fleet = Fleet::unformed(Setup::new(&["la", "lv"]).with_panel().with_edit(edit));
    publish(fleet.panel(), &keys(fleet.panel(), "new")[0], "active");
    fleet.panel().nodes.route(PEOPLE, fleet.panel().server.address());
    let acme = fleet.panel().customer("Acme", "acme.example");
    fleet.panel().dkim_key(&acme.domain_path);
    let login = fleet.panel().credential(&acme, json!({}));

    fleet.form();
    // A reload would refuse to drop the right key.
    let lose_key = |fleet: &mut Fleet, id: u64| {
        secret(&files[id as usize + 2], &"77".repeat(32));
        let nodes = fleet.nodes_mut("lv");
        nodes.stop(id);
        nodes.start(id);
        nodes.wait_open(id);
    };
    [2, 3].into_iter().for_each(|id| lose_key(&mut fleet, id));
    let uptime = fleet.nodes("lv").data(2).join("uptime");
    wait_for("a directory in the file's place", || {
        std::fs::remove_file(&uptime).and_then(|()| std::fs::create_dir(&uptime)).is_ok()
    });

    wait_for("both faults", || fleet.run("lv", "status").matches("cannot sign").count() == 2);
    assert_refused(&fleet, "lv", "node drain 1", "no node can sign mail");
    lose_key(&mut fleet, 1);
    wait_said(&fleet, "la", "fleet status", "PROBLEM: lv cannot sign mail");
    assert_refused(&fleet, "la", "upgrade plan", "lv cannot sign mail");
    fleet.panel().api().get("/cluster").assert_text("lv cannot sign mail");
    for id in 1..=3 {
        secret(&files[id as usize + 2], WRAPPING_KEY);
        assert!(signal("HUP", fleet.nodes("lv").pid(id).unwrap()));
    }

    wait_for("the job to be the only fault", || {
        let status = fleet.run("la", "fleet status");
        status.contains("uptime keeps failing") && !status.contains("sign")
    });
    assert_refused(&fleet, "la", "fleet status --check", "uptime keeps failing");
    fleet.panel().api().get("/cluster").assert_text("lv has a problem");
    let prometheus = scrape(&fleet);
    assert_alert(prometheus.as_ref(), "JobFailing");
    std::fs::remove_dir(&uptime).unwrap();
    fleet.wait_well();

    // This comes last, because a refused mail shows in the status for minutes.
    lose_key(&mut fleet, 1);
    wait_said(&fleet, "lv", "status", "cannot sign");
    let send = || login.connect(fleet.nodes("lv"), 1).send_as("ann@acme.example", "bob@far.example");
    assert!(send().unwrap_err().contains("451 4.3.5"));
    // The alert needs a sample from before a refusal.
    prometheus.iter().for_each(|it| it.wait("holdfast_sending_refusals_total{reason='cannot_sign'} > 0"));
    send().unwrap_err();
    assert_alert(prometheus.as_ref(), "CannotSign");
}
