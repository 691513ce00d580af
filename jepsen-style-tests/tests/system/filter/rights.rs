//! The pages as each kind of person uses them, and the rights of mailbox users.

use jepsen_style_tests::panel::filter::{letter, letter_of};
use jepsen_style_tests::peers::odd_scanner::SUSPICIOUS;
use serde_json::{Value, json};

use super::{ANN, BOB, Site, assert_has, virus, with_file};

#[test]
fn an_administrator_turns_it_on_searches_reads_and_acts_in_bulk() {
    let Some(site) = Site::unfiltered("") else { return };
    let Site { panel, acme, .. } = &site;
    let admin = panel.administrator(acme).browser;
    let page = admin.click(&admin.open(&acme.domain_path), "Filter");
    let form = admin.submit(page.form("Turn the filter on")).assert_text("The filter is on").form("Save");
    admin.submit(form.clone().without("digest_zone").with("digest_zone", "Mars")).assert_text("Name a zone");
    admin.submit(form.set("quarantine_at", "6,5").set("digest_hours", "none")).assert_text("saved");
    let strict = admin.submit(admin.click(&page, "Filter").form("Save").set("preset", "strict"));
    assert_eq!(strict.form("Save").value("preset"), Some("strict"));
    assert_eq!(panel.api().get(&format!("{}/filter", acme.domain_path)).json()["bulk"], "quarantine");
    admin.submit(strict.form("Save").set("preset", "standard")).assert_text("saved");
    let form = admin.click(&page, "Allow and block").form("Block");
    let contrary = admin.submit(form.clone().set("sender", "lab.example OK"));
    contrary.assert_status(422).assert_text("they say otherwise");
    admin
        .submit(form.set("sender", "Pest, Inc. <a@pest.example>\r\n@junk.example"))
        .assert_text("Blocked 2 senders");

    let html = format!(
        "<html><body><p>Sign <a href=\"http://login.example/x\">in</a></p><p>{SUSPICIOUS}</p></body></html>"
    );
    site.expect(&letter_of(ANN, "Your password expires", "text/html", &html), "quarantined");
    site.expect(&with_file("Open it.", "invoice.exe", b"No program"), "quarantined");
    site.expect(&virus(), "quarantined");
    let offers = ["Offer of the week", "=?utf-8?q?Letztes_Angebot_f=C3=BCr_Sie?=", "Last offer"]
        .map(|it| panel.quarantine(BOB, it));
    let list = admin.click(&page, "Quarantine");
    let read = admin
        .click(&list, "Your password expires")
        .assert_text("Sign in")
        .assert_text("http://login.example/x");
    assert!(read.links().iter().all(|(_, target)| !target.contains("login.example")));
    for (query, count) in [
        ("q=F%C3%9CR", 1),
        ("to=Bob@acme.example", 3),
        ("class=virus", 1),
        ("from=far.example", 6),
        ("from=near", 0),
    ] {
        assert_eq!(
            site.quarantine(&format!("?{query}")).json()["items"].as_array().unwrap().len(),
            count,
            "{query}"
        );
    }
    let next = site.quarantine("?limit=2").string("/next");
    assert_eq!(site.quarantine(&format!("?after={next}")).string("/items/0/id"), offers[0]);

    let found = admin.submit(list.form("Search").set("q", "offer"));
    let review = admin.submit(found.form("Delete all on this page…"));
    let late = panel.quarantine(BOB, "A late offer");
    admin
        .submit(review.form("Delete 2 messages"))
        .assert_text("Deleted: 2 messages")
        .assert_text("A late offer");
    let infected = site.quarantine("?class=virus").string("/items/0/id");
    let review = admin.submit(list.form("Release selected…").with("ids", &late).with("ids", &infected));
    admin.submit(review.assert_text("Left out: 1 message").form("Release 1 message")).assert_ok();
    assert_has(&panel.wait_mail(BOB, 0).header, &["A late offer"]);
    site.act(&offers[0], "recover").assert_status(409);

    let recover = |rights: &[&str]| {
        panel
            .key(panel.superuser(), rights)
            .post(&format!("{}/quarantine/{infected}/recover", acme.path), Value::Null)
    };
    admin.open(&format!("{}/quarantine/{infected}", acme.path)).assert_text("scan.dat");
    recover(&["quarantine_recover"]).assert_status(403);
    recover(&["quarantine_recover", "virus_recover"]).assert_ok();
    let activity = admin.open(&format!("{}/activity", acme.path)).text();
    assert_has(
        &activity,
        &[
            "Viewed the quarantine",
            &format!("Read {infected}"),
            &format!("Released {infected}"),
            &format!("Deleted {}", offers[0]),
        ],
    );
    assert!(!activity.contains("offer"), "subjects must stay erasable");
}

#[test]
fn a_mailbox_user_has_each_right_only_while_it_is_given() {
    let Some(site) = Site::start() else { return };
    let Site { panel, acme, .. } = &site;
    site.set(json!({ "dmarc": "quarantine", "users": { "read": true, "thresholds": true } }));
    let own = format!("{}/mailboxes/ann", acme.domain_path);
    let list = format!("{}/quarantine", acme.path);
    let grant = |mut rights: Value| {
        rights["log_in"] = true.into();
        panel.api().put(&format!("{own}/filter"), json!({ "rights": rights })).assert_ok()
    };
    grant(json!({}));
    panel.superuser().browser.open(&format!("{own}/filter")).assert_text("Domain default");
    panel.dns.set("_dmarc.bank.example", "TXT", &["v=DMARC1; p=reject"]);
    let forged = letter(ANN, "Your account", "Hello").replace("@far.example", "@bank.example");
    let [forged, infected] = [forged, virus()].map(|it| site.send_at(1, ANN, &it).unwrap() + "-0");
    let [item, of_bob] =
        [(ANN, "Results"), (BOB, "For Bob")].map(|(to, subject)| panel.quarantine(to, subject));
    let ann = panel.mailbox_user(ANN);
    let open = |id: &str| ann.open(&format!("{list}/{id}"));
    let home = ann.open("/").assert_text("Results");
    let deliver =
        |id: &str| ann.submit(home.form("Release selected…").without("review").with("deliver", id)).status;
    for page in [&home, &ann.open(&format!("{list}?to={BOB}")), &ann.open(&format!("{list}?class=virus"))] {
        assert!(!page.body.contains(&of_bob) && !page.body.contains(&infected));
    }
    assert_eq!(
        [&of_bob, &infected, &forged].map(|id| [open(id).status, deliver(id)]),
        [[404, 404], [404, 404], [200, 403]]
    );
    ann.open(&format!("{}/mailboxes/bob/senders", acme.domain_path)).assert_status(404);
    open(&item).assert_text(SUSPICIOUS);
    let blocking = ann.click(&home, "Allow and block").form("Block").set("sender", "pest.example");
    let score = || {
        let form =
            ann.click(&home, "Filter").form("Save").without("quarantine_at").with("quarantine_at", "12");
        ann.submit(form.with("recover", "yes")).assert_ok();
        panel.api().get(&format!("{own}/filter")).json()["quarantine_at"].as_f64()
    };
    assert_eq!((score(), ann.submit(blocking.clone()).status), (Some(12.0), 200));

    grant(json!({ "read": false, "recover": "ask", "senders": false, "thresholds": false }));
    assert!(!open(&item).assert_text("Request release").body.contains(SUSPICIOUS));
    assert_eq!((score(), ann.submit(blocking).status, deliver(&item)), (None, 403, 403));
    grant(json!({ "recover": "no" }));
    assert!(deliver(&item) == 403 && !open(&item).body.contains("Request release"));
    grant(json!({ "view": false }));
    assert_eq!([ann.open(&list).status, open(&item).status, deliver(&item)], [403; 3]);
    grant(json!({}));
    assert_eq!(deliver(&item), 200);
    panel.api().put(&format!("{own}/filter"), json!({})).assert_ok();
    assert!(ann.open(&list).path.starts_with("/login"));
}
