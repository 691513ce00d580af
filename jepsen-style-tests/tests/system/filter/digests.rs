//! Digests and their links.

use jepsen_style_tests::panel::filter::letter;
use jepsen_style_tests::panel::{Mail, ORIGIN, Panel, Request};
use jepsen_style_tests::peers::odd_scanner::SUSPICIOUS;
use jepsen_style_tests::tools::{faketime, needed, wait_for};
use serde_json::{Value, json};

use super::{ANN, BOB, Site, assert_has, virus};

fn links(digest: &Mail) -> Vec<&str> {
    digest.body.lines().filter(|line| line.starts_with(ORIGIN) && line.contains("/q/")).collect()
}

#[test]
fn a_crawler_changes_nothing_and_a_double_click_delivers_once() {
    let Some(site) = Site::start() else { return };
    let Site { panel, acme, .. } = &site;
    site.set(json!({ "refuse_at": 50 }));
    let hostile = format!(
        "=?utf-8?q?<b>a</b>=0D=0AInjected:=E2=80=AE?= https://evil.example/{}",
        "\r\n word".repeat(2000)
    );
    for subject in [&hostile, "Newsletter", "Race", "Results of Monday's samples"] {
        panel.quarantine(ANN, subject);
    }
    site.expect(&virus(), "quarantined as virus");
    let of_bob = panel.quarantine(BOB, "For Bob");
    let digest = panel.digest(acme, ANN);
    println!("{}\n\n{}", digest.header, digest.body);
    assert_has(&digest.body, &["4 new messages", "Subject: <b>a</b> Injected: [link] word"]);
    assert!(digest.body.len() < 2000 && !digest.body.contains("Bob"));

    let state = || {
        [
            site.quarantine("").body,
            panel.api().get(&format!("{}/activity", acme.path)).json()["items"][0].to_string(),
        ]
    };
    let (_, before, browser) = (state(), state(), panel.browser());
    let pages = Vec::from_iter(links(&digest).into_iter().map(|link| browser.open(link).assert_ok()));
    for page in &pages {
        browser.send(Request::new("HEAD", &page.path));
        browser.open(&format!("{}?act=deliver", page.path));
        page.links().iter().filter(|it| it.1.starts_with('/')).for_each(|it| drop(browser.open(&it.1)));
        browser.open(&page.path[..page.path.len() - 1]).assert_status(404).assert_text("Copy all of it");
        assert!(!page.body.contains("<b>") && !page.body.contains(SUSPICIOUS));
    }
    assert!(browser.open(&format!("{}/quarantine/{of_bob}", acme.path)).path.starts_with("/login"));
    assert_eq!(state(), before);

    let press = |page: usize, acts: [&str; 3]| {
        std::thread::scope(|scope| {
            for (act, node) in acts.into_iter().zip(1..) {
                let browser = browser.on(node);
                let form = pages[page].form("Delete and block").without("act").with("act", act);
                scope.spawn(move || assert!(browser.submit(form).status < 500));
            }
        });
        browser.open(&pages[page].path).text()
    };
    assert_has(&press(0, ["deliver"; 3]), &["was released"]);
    let is_recovered = press(1, ["deliver", "delete", "delete"]).contains("was released");
    browser.submit(pages[2].form("Release and allow")).assert_text("allowed from now on");
    site.expect(&letter(ANN, "Next", SUSPICIOUS), "allowed");
    browser.submit(pages[3].form("Delete and block")).assert_text("blocked from now on");
    site.expect(&letter(ANN, "Last", "Hello"), "550 5.7.1");
    let copies = |subject: &str| panel.mails(ANN).iter().filter(|it| it.header.contains(subject)).count();
    wait_for("the last recovery", || copies("Newsletter") == 1);
    panel.nodes.wait_drained();
    assert_eq!(["Monday's", "Race", "Injected"].map(copies), [1, usize::from(is_recovered), 0]);
    panel.api().delete(&format!("{}/mailboxes/bob?force=true", acme.domain_path)).assert_ok();
    browser.open(&panel.wait_mail(BOB, 0).link()).assert_text("This link no longer works");
}

#[test]
fn p4_leaders_die_and_each_mailbox_gets_one_digest_of_its_own() {
    let mut panel = Panel::start_with_every_feature(&|_, text| text);
    let acme = panel.customer("Acme", "acme.example");
    let all = Vec::from_iter((0..150).map(|n| format!("m{n}@acme.example")));
    panel.relay_mailboxes(&acme, &Vec::from_iter(all.iter().map(String::as_str)));
    panel.turn_filter_on(&acme);
    for (n, to) in all.iter().enumerate() {
        panel.quarantine(to, &format!("Number {n};"));
    }
    // A hand-off that a kill interrupts may be repeated, so the digests wait in the queue.
    panel.server.set_down(true);
    let mut queued = 0;
    for _ in 0..3 {
        let leader = panel.nodes.wait_leader();
        if queued == 0 {
            panel.api().post(&format!("{}/filter/digests", acme.domain_path), Value::Null).assert_ok();
        }
        wait_for("further digests", || panel.nodes.queued() > Some(queued.min(149)));
        panel.nodes.kill(leader);
        panel.nodes.start(leader);
        panel.nodes.wait_accepting();
        queued = panel.nodes.queued().unwrap_or(queued).max(1);
        println!("{queued} digests after a kill");
    }
    panel.server.set_down(false);
    all.iter().for_each(|to| drop(panel.wait_mail(to, 0)));
    panel.nodes.wait_drained();
    for (n, to) in all.iter().enumerate() {
        let [digest] = &panel.mails(to)[..] else { panic!("{:?}", panel.mails(to)) };
        assert!(links(digest).len() == 1 && digest.body.contains(&format!("Number {n};")), "{digest:?}");
    }
}

#[test]
fn digests_go_at_the_hours_of_the_domain_or_of_the_mailbox() {
    let Some(library) = needed("libfaketime", faketime()) else { return };
    let mut panel = Panel::start_with_every_feature(&|_, text| text);
    panel.nodes.kill_all();
    panel.nodes.with_clocks(library);
    (1..=3).for_each(|id| panel.nodes.start(id));
    panel.nodes.wait_healthy();
    let acme = panel.customer("Acme", "acme.example");
    panel.administrator(&acme);
    let in_tokyo =
        |hours: u64| [(std::time::UNIX_EPOCH.elapsed().unwrap().as_secs() / 3600 + 9 + hours) % 24];
    panel.relay_mailboxes(&acme, &["ann", "bob", "@acme.example"]);
    panel.set_filter(&acme, json!({ "on": true, "digest_zone": "Asia/Tokyo", "digest_hours": in_tokyo(2) }));
    panel
        .api()
        .put(&format!("{}/mailboxes/bob/filter", acme.domain_path), json!({ "digest_hours": in_tokyo(5) }))
        .assert_ok();
    for to in [ANN, BOB, "unlisted@acme.example"] {
        panel.quarantine(to, "Confidential");
    }
    for (hours, reader, counts) in [(2, ANN, [1, 0]), (5, BOB, [1, 1])] {
        (1..=3).for_each(|id| panel.nodes.set_clock(id, hours));
        assert_has(&panel.wait_mail(reader, 0).body, &["Confidential", "Asia/Tokyo"]);
        let outside = panel.wait_mail(&acme.administrator, 1).body;
        assert!(outside.contains("1 new message") && !outside.contains("Confidential"), "{outside}");
        assert_eq!([ANN, BOB].map(|to| panel.mails(to).len()), counts);
    }
}

#[test]
fn a_new_domains_digests_go_in_its_administrators_morning() {
    let panel = Panel::start_with_every_feature(&|_, text| text);
    let acme = panel.unproven_customer("Acme", "acme.example", false);
    let admin = panel.administrator(&acme).browser;
    admin.submit(admin.open("/account").form_with("zone").set("zone", "America/Denver")).assert_ok();
    panel.prove(&acme.domain_path);
    panel.relay_mailboxes(&acme, &["ann"]);
    let filter = panel.api().get(&format!("{}/filter", acme.domain_path)).json();
    assert_eq!([&filter["digest_zone"], &filter["digest_hours"]], [&json!("America/Denver"), &json!([8])]);
}
