//! Mail belongs to a person: new holders, several addresses, groups, and what a domain's events leave.

use jepsen_style_tests::kept;
use jepsen_style_tests::panel::filter::{PROTECTION_LEVEL, STRANGER, letter};
use jepsen_style_tests::panel::{Panel, Request, Response, Tenant};
use jepsen_style_tests::peers::odd_scanner::SUSPICIOUS;
use jepsen_style_tests::peers::zone_server::ZoneServer;
use jepsen_style_tests::tools::wait_for;
use serde_json::{Value, json};

use super::{ANN, BOB, assert_has};
use crate::authentication::said;

/// Starts a cluster with a filtered customer whose mailbox users may log in.
pub(super) fn clinic(names: &[&str]) -> (Panel, Tenant) {
    let panel = Panel::start_with_every_feature(&|_, text| text);
    let acme = panel.relayed_customer("Acme", "acme.example", names);
    panel.turn_filter_on(&acme);
    panel.api().patch(&acme.domain_path, json!({ "mailbox_login": true })).assert_ok();
    (panel, acme)
}

/// Sends a message through a node that has all changes so far.
pub(super) fn send(panel: &Panel, sender: &str, to: &str, text: &str) -> Result<String, String> {
    panel.api().on(1).get("/customers").assert_ok();
    panel.stranger(1).send(sender, to, &letter(to, "Test", text).replace(STRANGER, sender))
}

pub(super) fn upload(panel: &Panel, tenant: &Tenant, file: &str) -> Response {
    let request = Request::new("PUT", &format!("{}/mailboxes?force=true", tenant.domain_path));
    panel.api().send(request.header("If-Match", "*").body("text/csv", file.as_bytes())).assert_ok()
}

pub(super) fn warnings(answer: &Response) -> String {
    answer.header("warnings").map_or_else(|| answer.json()["warnings"].to_string(), String::from)
}

#[test]
fn a_new_holder_gets_nothing_of_the_former_and_a_mistake_can_be_undone() {
    let (panel, acme) = clinic(&["ann", "bob"]);
    let api = panel.api();
    let own = format!("{}/mailboxes/ann", acme.domain_path);
    let list = format!("{}/quarantine", acme.path);
    let item = panel.quarantine(ANN, "Biopsy");
    let link = panel.digest(&acme, ANN).link();
    let former = panel.mailbox_user(ANN);
    former
        .submit(
            former.click(&former.open("/"), "Allow and block").form("Block").set("sender", "pest.example"),
        )
        .assert_ok();
    let log = format!("{}/logs", acme.path);
    let story = format!("{}/logs/{}", acme.path, item.trim_end_matches("-0"));
    wait_for("the log", || former.open(&log).body.contains(STRANGER));

    assert_has(&warnings(&api.delete(&format!("{own}?force=true")).assert_ok()), &["1 quarantined message"]);
    said(&panel, "mailbox add ann@acme.example");
    let next = panel.mailbox_user(ANN);
    assert!(former.open(&list).path.starts_with("/login"));
    for path in [&list, &log, "/mailbox", &format!("{own}/senders")] {
        let page = next.open(path).assert_ok().body;
        assert!(["Biopsy", STRANGER, "pest.example"].iter().all(|it| !page.contains(it)), "{path}: {page}");
    }
    assert_eq!([&format!("{list}/{item}"), &story].map(|path| next.open(path).status), [404; 2]);
    panel.browser().open(&link).assert_text("no longer works");
    send(&panel, "lab@pest.example", ANN, "Hello").unwrap();
    let admin = panel.administrator(&acme).browser;
    admin.open(&format!("{list}/{item}")).assert_text("the new user can read it");

    let page = admin.click(&admin.open(&format!("{}/mailboxes", acme.domain_path)), ANN);
    let page =
        admin.submit(page.form("Show them the earlier mail")).assert_text("sees the earlier mail again");
    assert!(next.open(&list).path.starts_with("/login"));
    let next = panel.mailbox_user(ANN);
    next.open(&list).assert_text("Biopsy");
    assert_has(&send(&panel, "lab@pest.example", ANN, "Hello").unwrap_err(), &["blocked sender"]);

    admin.submit(page.form("Give it to a new holder")).assert_text("has a new holder");
    assert!(next.open(&list).path.starts_with("/login"));
    panel.quarantine(ANN, "Welcome");
    assert_has(&panel.digest(&acme, ANN).body, &["1 new message", "Welcome"]);
}

#[test]
fn a_persons_addresses_share_one_digest_and_a_groups_goes_to_its_managers() {
    let (panel, acme) = clinic(&["ann", "a.lee", "nurse", "bob", "ward"]);
    let api = panel.api();
    let list = format!("{}/quarantine", acme.path);
    api.patch(&panel.domain(&acme, "old.example"), json!({ "alias_of": "acme.example" })).assert_ok();
    let block = json!({ "sender": "pest.example", "action": "block" });
    api.post(&format!("{}/mailboxes/nurse/senders", acme.domain_path), block).assert_ok();
    let all = [
        "a.lee@acme.example",
        "nurse+lab@acme.example",
        "prvs=0123456789=ann@acme.example",
        "ann@old.example",
    ];
    for (n, to) in all.iter().enumerate() {
        panel.quarantine(to, &format!("Result {n}"));
    }
    let file = |ann: &str, bob: &str| {
        format!(
            "Email,Aliases,RecipientType\n{ANN},{ann},UserMailbox\n{BOB},{bob},UserMailbox\n\
             ward@acme.example,,MailUniversalDistributionGroup\n"
        )
    };
    let joined = upload(&panel, &acme, &file("a.lee@acme.example;nurse@acme.example", ""));
    assert_has(
        &warnings(&joined),
        &["2 addresses join another mailbox: a.lee@acme.example to ann@acme.example, nurse@"],
    );
    let results = ["Result 0", "Result 1", "Result 2", "Result 3"];
    assert_has(
        &panel.digest(&acme, ANN).body,
        &[&results[..], &["4 new messages", "To: ann@old.example"]].concat(),
    );
    let ann = panel.mailbox_user("nurse@acme.example");
    assert_has(&ann.open(&list).text(), &results);
    ann.click(&ann.open("/"), "Allow and block").assert_text("pest.example");
    wait_for("the log", || all.iter().all(|to| ann.open(&format!("{}/logs", acme.path)).text().contains(to)));
    assert_has(
        &send(&panel, "x@pest.example", "a.lee@old.example", "Hello").unwrap_err(),
        &["blocked sender"],
    );
    let usage = api.get(&format!("{}/usage", acme.path)).json()["items"][0].take();
    assert_eq!([&usage["mailboxes"], &usage["people"]], [5, 2]);

    let ward = format!("{}/mailboxes/ward/holder", acme.domain_path);
    api.put(&ward, json!({ "managers": ["ward"] })).assert_status(422);
    api.put(&ward, json!({ "managers": ["bob"] })).assert_ok();
    panel.quarantine("ward@acme.example", "Roster");
    let digest = panel.digest(&acme, BOB);
    assert_has(&digest.body, &["for ward@acme.example", "Roster"]);
    panel.browser().open(&digest.link()).assert_text("Delete and block");
    api.put(&ward, json!({ "managers": ["ann"] })).assert_ok();
    panel.browser().open(&digest.link()).assert_text("no longer works");
    assert!(panel.mails("ward@acme.example").is_empty() && panel.mails("a.lee@acme.example").is_empty());

    // An address passes to a colleague.
    let passed = upload(&panel, &acme, &file("a.lee@acme.example", "nurse@acme.example"));
    assert_has(&warnings(&passed), &["1 address passes to another mailbox: nurse@acme.example"]);
    assert!(ann.open(&list).path.starts_with("/login"));
    panel.quarantine("nurse@acme.example", "For the next nurse");
    assert!(!panel.mailbox_user(BOB).open(&list).assert_text("For the next nurse").body.contains("Result"));
    assert_has(
        &warnings(&upload(&panel, &acme, &format!("{ANN}\n{BOB}\nnurse@acme.example\n"))),
        &["the existing ones stay"],
    );
}

#[test]
fn a_successor_gets_no_earlier_mail_and_a_former_manager_no_later() {
    let (panel, acme) = clinic(&["ann", "bob", "cy", "ward"]);
    let api = panel.api();
    let list = format!("{}/quarantine", acme.path);
    let holder = |name: &str| format!("{}/mailboxes/{name}/holder", acme.domain_path);
    panel.quarantine(BOB, "Biopsy");
    let bob = panel.mailbox_user(BOB);
    api.put(&holder("ann"), json!({ "aliases": ["bob"] })).assert_ok();
    assert!(bob.open(&list).path.starts_with("/login"));
    panel.mailbox_user(ANN).open(&list).assert_text("is empty");

    assert_has(
        &said(&panel, "mailbox holder bob@acme.example"),
        &["ann@acme.example: a person", "mail to bob@"],
    );
    assert_has(&said(&panel, "mailbox holder ann@acme.example --same"), &["further addresses: bob@"]);
    panel.mailbox_user(BOB).open(&list).assert_text("Biopsy");

    let group = said(&panel, "mailbox join ward@acme.example --group --manager cy@acme.example");
    assert_has(&group, &["whose digests go to cy@acme.example"]);
    panel.quarantine("ward@acme.example", "Roster");
    let link = panel.digest(&acme, "cy@acme.example").link();
    said(&panel, "mailbox remove --force cy@acme.example ward@acme.example");
    said(&panel, "mailbox add cy@acme.example ward@acme.example");
    assert_eq!(api.post(&(holder("ward") + "/same"), Value::Null).json()["managers"], json!([]));
    panel.browser().open(&link).assert_text("no longer works");
}

#[test]
fn a_wrong_join_is_mended_alone_and_a_repeated_undo_goes_no_further_back() {
    let (panel, acme) = clinic(&["ann", "bob"]);
    let api = panel.api();
    let list = format!("{}/quarantine", acme.path);
    let post = |rest: &str| api.post(&format!("{}/mailboxes/{rest}", acme.domain_path), Value::Null);
    let seen = || {
        let page = panel.mailbox_user(ANN).open(&list).text();
        ["First", "Biopsy", "Second"].map(|it| page.contains(it))
    };
    panel.quarantine(ANN, "First");
    panel.quarantine(BOB, "Biopsy");
    let block = json!({ "sender": "pest.example", "action": "block" });
    api.post(&format!("{}/mailboxes/ann/senders", acme.domain_path), block).assert_ok();
    upload(&panel, &acme, &format!("Email,Aliases\n{ANN},{BOB}\n"));
    post("bob/holder/hide").assert_ok();
    assert_eq!(seen(), [true, false, false]);
    assert!(send(&panel, "x@pest.example", ANN, "Hello").is_err());

    assert_has(&warnings(&post("ann/holder/new")), &["1 allowed or blocked sender"]);
    panel.quarantine(ANN, "Second");
    for act in ["new", "same", "same"] {
        post(&format!("ann/holder/{act}")).assert_ok();
    }
    assert_eq!(seen(), [false, false, true]);
}

#[test]
fn a_manager_who_may_not_view_gets_no_digest_of_the_group() {
    let (panel, acme) = clinic(&["ann", "bob", "ward"]);
    let put = |rest: &str, body| panel.api().put(&format!("{}/mailboxes/{rest}", acme.domain_path), body);
    put("ann/filter", json!({ "rights": { "view": false } })).assert_ok();
    put("ward/holder", json!({ "managers": ["ann", "bob"] })).assert_ok();
    panel.quarantine("ward@acme.example", "Roster");
    assert_has(&panel.digest(&acme, BOB).body, &["Roster"]);
    panel.nodes.wait_drained();
    assert!(panel.mails(ANN).is_empty());
}

#[test]
fn a_name_that_a_server_may_pass_on_gets_neither_digest_nor_link() {
    let routed = ["me%far.example", "far.example!me"];
    let (panel, acme) = clinic(&["bob", "ward", routed[0], routed[1]]);
    let managers = json!({ "managers": [routed[0], routed[1], "bob"] });
    panel.api().put(&format!("{}/mailboxes/ward/holder", acme.domain_path), managers).assert_ok();
    panel.quarantine("ward@acme.example", "Roster");
    let addresses = routed.map(|name| format!("{name}@acme.example"));
    let browser = panel.browser();
    for address in &addresses {
        browser.submit(browser.open("/login/link").form_with("address").set("address", address)).assert_ok();
    }
    panel.mailbox_user(BOB);
    assert_has(&panel.digest(&acme, BOB).body, &["Roster"]);
    panel.nodes.wait_drained();
    assert!(addresses.iter().all(|address| panel.mails(address).is_empty()));
}

#[test]
fn a_domain_that_is_added_again_keeps_its_quarantine_for_the_former_days() {
    let (panel, acme) = clinic(&["ann"]);
    let api = panel.api();
    panel.set_filter(&acme, json!({ "quarantine_days": 90 }));
    let item = format!("{}/quarantine/{}", acme.path, panel.quarantine(ANN, "Biopsy"));
    let end = api.get(&item).string("/expires_at");
    api.delete(&format!("{}?force=true", acme.domain_path)).assert_ok();
    panel.domain(&acme, "acme.example");
    panel.relay_mailboxes(&acme, &["ann"]);
    assert_eq!(api.get(&item).string("/expires_at"), end);
    panel.key(&panel.administrator(&acme), &[]).post(&format!("{item}/recover"), Value::Null).assert_ok();
    assert_has(&panel.wait_mail(ANN, 0).body, &[SUSPICIOUS]);
}

#[test]
fn a_withdrawn_right_ends_what_its_user_chose() {
    let (panel, acme) = clinic(&["ann", "bob"]);
    let api = panel.api();
    let ann = panel.mailbox_user(ANN);
    let is_kept = |sender, to| {
        let id = send(&panel, sender, to, SUSPICIOUS).unwrap();
        api.get(&format!("{}/quarantine/{id}-0", acme.path)).status == 200
    };
    panel.set_filter(&acme, json!({ "refuse_at": 100 }));
    panel.dns.set("proven.example", "TXT", &["v=spf1 ip4:127.0.0.1 -all"]);
    let home = ann.open("/");
    ann.submit(ann.click(&home, "Allow and block").form("Allow").set("sender", "proven.example")).assert_ok();
    assert_eq!([is_kept("lab@proven.example", ANN), is_kept(STRANGER, ANN)], [false, true]);
    ann.submit(ann.click(&home, "Filter").form("Save").set("quarantine_at", "99")).assert_ok();
    api.put(&format!("{}/mailboxes/bob/filter", acme.domain_path), json!({ "quarantine_at": 99 }))
        .assert_ok();
    assert!(!is_kept(STRANGER, ANN));
    panel.set_filter(&acme, json!({ "users": { "senders": false, "thresholds": false, "view": false } }));
    assert_eq!([is_kept("lab@proven.example", ANN), is_kept(STRANGER, BOB)], [true, false]);

    let item = panel.quarantine(ANN, "Biopsy");
    api.post(&format!("{}/quarantine/{item}/delete", acme.path), Value::Null).assert_ok();
    assert!(!ann.open("/mailbox").assert_text(&format!("Deleted {item}")).body.contains(STRANGER));
}

#[test]
fn an_alias_names_what_it_weakens_and_keeps_rights_and_blocks() {
    let (panel, acme) = clinic(&["ann", "bob"]);
    let api = panel.api();
    let admin = panel.administrator(&acme).browser;
    let mut old = acme.clone();
    old.domain_path = panel.domain(&acme, "old.example");
    panel.relay_mailboxes(&old, &["ann"]);
    panel.turn_filter_on(&old);
    let path = &old.domain_path;
    api.patch(path, json!({ "mailbox_login": true, "require_sender_tls": true })).assert_ok();
    api.put(&format!("{path}/mailboxes/ann/filter"), json!({ "rights": { "log_in": false } })).assert_ok();
    panel.set_filter(&acme, json!({ "on": false, "users": { "recover": "no" } }));
    let effects = ["no longer have to use TLS", "filter is turned off", "1 mailbox's own settings"];
    assert_has(&warnings(&api.get(&format!("{path}/warnings?event=alias&alias_of=acme.example"))), &effects);
    let form = admin.open(&format!("{path}/settings")).form_with("alias_of").set("alias_of", "acme.example");
    assert_has(&admin.submit(form).text(), &effects);
    assert!(api.get(path).json()["alias_of"].is_null());
    assert_has(&warnings(&api.patch(path, json!({ "alias_of": "acme.example" }))), &effects);

    panel.turn_filter_on(&acme);
    panel.quarantine("ann@old.example", "Barred");
    let browser = panel.browser();
    browser
        .submit(browser.open("/login/link").form_with("address").set("address", "ann@old.example"))
        .assert_ok();
    assert!(!panel.mailbox_user(ANN).open("/").body.contains("Barred"));
    assert_eq!(panel.mails(ANN).len(), 1, "a link went to the barred address");

    api.post(&format!("{}/senders", acme.domain_path), json!({ "sender": STRANGER, "action": "block" }))
        .assert_ok();
    for ends in [
        &(|| assert_has(&warnings(&api.patch(path, json!({ "alias_of": null }))), &["list of 2"]))
            as &dyn Fn(),
        &|| {
            assert_has(&said(&panel, "route set old.example --alias-of= --json"), &["list of 2"]);
        },
    ] {
        api.delete(&format!("{path}/senders/{STRANGER}"));
        api.patch(path, json!({ "alias_of": "acme.example" })).assert_ok();
        ends();
        assert_eq!(api.get(&format!("{path}/filter")).json()["users"]["recover"], "no");
        assert_has(&send(&panel, STRANGER, "bob@old.example", "Hello").unwrap_err(), &["blocked sender"]);
    }
}

#[test]
fn a_quarantine_stays_with_its_customer_when_the_domain_moves() {
    let (panel, acme) = clinic(&["ann"]);
    let api = panel.api();
    let admin = panel.key(&panel.administrator(&acme), &[]);
    panel.set_filter(&acme, json!({ "quarantine_days": 40, "users": { "recover": "no" } }));
    api.post(
        &format!("{}/senders", acme.domain_path),
        json!({ "sender": "pest.example", "action": "block" }),
    )
    .assert_ok();
    let [kept, deleted] =
        ["Biopsy", "Offer"].map(|it| format!("{}/quarantine/{}", acme.path, panel.quarantine(ANN, it)));
    // The journal gives nobody the lines of the moment in which a domain moves.
    wait_for("both records", || admin.get(&format!("{}/logs", acme.path)).json()["items"][1].is_object());
    let next = panel.unproven_customer("Next", "acme.example", false);
    let end = admin.get(&kept).string("/expires_at");
    let moved =
        api.post(&format!("{}/assignment", next.domain_path), json!({ "take_over": true })).assert_ok();
    assert_has(&warnings(&moved), &["keeps 2 quarantined messages", "1 allowed or blocked sender"]);
    assert_eq!(api.get(&format!("{}/filter", next.domain_path)).json()["users"]["recover"], "no");
    panel.set_filter(&next, json!({ "quarantine_days": 1 }));
    assert_eq!(admin.get(&format!("{kept}/text")).assert_text(SUSPICIOUS).status, 200);
    assert_eq!(admin.get(&kept).string("/expires_at"), end);
    admin.post(&format!("{kept}/recover"), Value::Null).assert_status(403).assert_text("no longer yours");
    admin.post(&format!("{deleted}/delete"), Value::Null).assert_ok();
    wait_for("the deletion in the log", || {
        admin.get(&format!("{}/logs", acme.path)).body.contains("discarded")
    });
    for page in ["logs", "quarantine"] {
        assert_eq!(api.get(&format!("{}/{page}", next.path)).json()["items"], json!([]));
    }
    assert_has(
        &warnings(&api.delete(&acme.path).assert_status(204)),
        &["erases 1 quarantined message", "1 account"],
    );
}

/// Opens what `examples/keep` has written. Ann and Bob must see the results for just these names.
fn open_archive(name: &str, seen: [&[&str]; 2]) {
    if !kept::can_be_opened() {
        return;
    }
    let dns = ZoneServer::start();
    let (nodes, files) = kept::unpack(name, dns.address());
    let facts: Value =
        serde_json::from_slice(&std::fs::read(files.path().join("people.json")).unwrap()).unwrap();
    let [customer, token] = ["customer", "token"].map(|it| facts[it].as_str().unwrap());
    let panel = Panel::start_archived_filter(nodes, dns);
    panel.nodes.wait_healthy();
    panel.server.set_down(false);
    let users = [ANN, BOB].map(|it| panel.mailbox_user(it));
    for (user, expected) in users.iter().zip(seen) {
        let page = user.open(&format!("{customer}/quarantine")).assert_ok().text();
        let names =
            ["ann", "lee", "bob", "ward"].into_iter().filter(|it| page.contains(&format!("Result for {it}")));
        assert_eq!(Vec::from_iter(names), expected);
    }
    users[0].click(&users[0].open("/"), "Allow and block").assert_text("pest.example");
    let browser = panel.browser();
    browser.submit(browser.open(&format!("/q/{token}")).form("Release and allow")).assert_ok();
    assert_has(&panel.wait_mail(ANN, 1).body, &[SUSPICIOUS]);

    let is_blocked = || send(&panel, "x@pest.example", ANN, "Hello").is_err_and(|it| it.contains("blocked"));
    assert!(is_blocked());
    // The filter's ETag changes when the cluster reaches this level.
    panel.nodes.wait_level(PROTECTION_LEVEL);
    let filter = format!("{customer}/domains/acme.example/filter");
    panel.api().patch(&filter, json!({ "users": { "senders": false } })).assert_ok();
    wait_for("the end of Ann's block", || !is_blocked());
}

#[test]
fn users_keep_the_mail_senders_and_links_of_commit_e60893a2() {
    open_archive("commit-e60893a2", [&["ann"], &["bob"]]);
}

#[test]
fn p1_the_directories_of_level_21_open() {
    open_archive("feature-21", [&["ann", "lee"], &[]]);
}
