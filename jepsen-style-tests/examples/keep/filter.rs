//! Clusters whose customers' mail is filtered.

use std::path::Path;
use std::time::Duration;

use jepsen_style_tests::panel::Panel;
use jepsen_style_tests::panel::filter::{STRANGER, letter, letter_of, write_lessons};
use jepsen_style_tests::peers::odd_scanner::SUSPICIOUS;
use jepsen_style_tests::tools::wait_for;
use serde_json::{Value, json};

use crate::{archive, save, start_panel, wait_checkpoints};

/// Quarantined mail in each state.
pub fn quarantine(folder: &Path) {
    let mut panel = start_panel(Panel::start_archived_filter);
    let acme = panel.customer("Acme", "acme.example");
    // A request for a release needs somebody to ask.
    panel.administrator(&acme);
    let api = panel.api().clone();
    let at = &acme.domain_path;
    let [_, (_, token)] = panel.furnish_filter(&acme);
    panel.relay_mailboxes(&acme, &["tolerant", "recovered", "deleted", "large", "logged"]);
    panel.set_filter(
        &acme,
        json!({ "quarantine_days": 30, "refuse_at": 20.5, "if_away": "pass", "viruses": "refuse" }),
    );
    api.put(&format!("{at}/mailboxes/tolerant/filter"), json!({ "quarantine_at": 12 })).assert_ok();
    api.post(&format!("{at}/senders"), json!({ "sender": "pest.example", "action": "block" })).assert_ok();
    panel.server.set_down(true);
    let to = "tolerant@acme.example, recovered@acme.example, deleted@acme.example, large@acme.example";
    let message = letter(to, "Large", &("Some words.\r\n".repeat(50_000) + SUSPICIOUS));
    let id = panel.stranger(1).send(STRANGER, to, &message).expect("a 250");
    let act =
        |item: &str| api.post(&format!("{}/quarantine/{id}-{item}", acme.path), Value::Null).assert_ok();
    act("1/recover");
    act("3/ask");
    wait_checkpoints();
    act("2/delete");
    panel.quarantine("logged@acme.example", "Logged");
    let receipt = panel.nodes.dir().join("receipt.json").display().to_string();
    assert!(panel.nodes.insist(&["trace", &id, "--receipt", &receipt]).status.success());
    let facts = json!({ "customer": acme.path, "token": token, "id": id });
    save(&panel.nodes, "filter.json", facts.to_string());
    archive(&mut panel.nodes, "pki/ca.crt receipt.json filter.json", folder);
}

/// Mail that its server has rejected, and that is kept.
pub fn rejected(folder: &Path) {
    let mut panel = start_panel(Panel::start_archived_filter);
    let acme = panel.relayed_customer("Acme", "acme.example", &["ann", "bob"]);
    let api = panel.key(&panel.administrator(&acme), &[]);
    panel.turn_scanner_on(&acme);
    api.patch(&acme.domain_path, json!({ "read_waiting": true })).assert_ok();
    let send =
        |to: &str, subject: &str| panel.stranger(1).send(STRANGER, to, &letter(to, subject, "Normal."));
    send("bob@acme.example", "Taken").expect("a 250");
    panel.wait_mail("bob", 0);
    panel.quarantine("bob@acme.example", "With its days");
    panel.server.set_refusal("RCPT TO:<ann", Some("552 5.2.2 Mailbox is full"));
    for (count, subject) in [(1, "In a checkpoint"), (2, "In the log")] {
        wait_checkpoints();
        send("ann@acme.example", subject).expect("a 250");
        wait_for("the rejection", || api.get(&acme.domain_path).json()["status"]["rejected"] == count);
    }
    archive(&mut panel.nodes, "", folder);
}

/// Mail in the quarantines of two customers.
pub fn holders(folder: &Path) {
    let mut panel = start_panel(Panel::start_archived_filter);
    for it in ["acme", "bank"] {
        panel.turn_shared_filter_on(&panel.relayed_customer(
            it,
            &format!("{it}.example"),
            &[&format!("desk-{it}")],
        ));
    }
    for subject in ["In a checkpoint", "In the log only"] {
        wait_checkpoints();
        panel.quarantine("desk-acme@acme.example, desk-bank@bank.example", subject);
    }
    archive(&mut panel.nodes, "", folder);
}

/// Mailbox users with mail, senders and links.
pub fn people(folder: &Path) {
    let mut panel = start_panel(Panel::start_archived_filter);
    let names = ["ann", "lee", "bob", "ward"];
    let acme = panel.relayed_customer("Acme", "acme.example", &names);
    let api = panel.api().clone();
    panel.turn_filter_on(&acme);
    panel.set_filter(&acme, json!({ "digest_hours": [] }));
    api.patch(&acme.domain_path, json!({ "mailbox_login": true })).assert_ok();
    for it in names {
        panel.quarantine(&format!("{it}@acme.example"), &format!("Result for {it}"));
    }
    let link = panel.digest(&acme, "ann@acme.example").link();
    let ann = panel.mailbox_user("ann@acme.example");
    ann.submit(ann.click(&ann.open("/"), "Allow and block").form("Block").set("sender", "pest.example"))
        .assert_ok();
    let holder = |name: &str| format!("{}/mailboxes/{name}/holder", acme.domain_path);
    api.put(&holder("ann"), json!({ "aliases": ["lee"], "same_person": true })).assert_ok();
    api.put(&holder("ward"), json!({ "managers": ["ann"] })).assert_ok();
    api.post(&(holder("bob") + "/new"), Value::Null).assert_ok();
    panel.nodes.wait_drained();
    let facts = json!({ "customer": acme.path, "token": link.rsplit('/').next() });
    save(&panel.nodes, "people.json", facts.to_string());
    archive(&mut panel.nodes, "people.json", folder);
}

/// A learned model and protected names.
pub fn model(folder: &Path) {
    let ann = "ann@acme.example";
    let mut panel = start_panel(Panel::start_archived_filter);
    let acme = panel.relayed_customer("Acme", "acme.example", &["ann"]);
    panel.turn_filter_on(&acme);
    panel.set_filter(
        &acme,
        json!({ "impersonation": "quarantine", "protected_names": [{ "name": "Miriam Okoye" }] }),
    );
    write_lessons(panel.nodes.dir());
    let [ham, spam] = ["ham", "spam"].map(|it| panel.nodes.dir().join(it).display().to_string());
    assert!(panel.nodes.insist(&["filter", "learn", "--ham", &ham, "--spam", &spam]).status.success());
    let send = |message: &str| panel.stranger(1).send(STRANGER, ann, message).expect("a 250");
    send(&letter(ann, "Wire", "Call me.").replace("Example Laboratory", "Miriam Okoye"));
    wait_checkpoints();
    send(&letter_of(ann, "Script", "text/plain; name=run.js", "x"));
    archive(&mut panel.nodes, "", folder);
}

/// Packed lists of senders.
pub fn senders(folder: &Path) {
    let mut panel = start_panel(Panel::start_archived_filter);
    let acme = panel.relayed_customer("Acme", "acme.example", &["ann"]);
    panel.turn_filter_on(&acme);
    let api = panel.api();
    let list = format!("{}/mailboxes/ann/senders", acme.domain_path);
    let add = |entry| drop(api.post(&list, entry).assert_ok());
    ["gone.example", "pest.example"]
        .into_iter()
        .for_each(|it| add(json!({ "sender": it, "action": "block" })));
    add(json!({ "sender": "lab@far.example", "action": "allow", "network": "127.0.0.0/24" }));
    // The leader packs the list, and a checkpoint stores it. The last two changes stay records of their own.
    std::thread::sleep(Duration::from_secs(20));
    api.delete(&format!("{list}/gone.example")).assert_ok();
    add(json!({ "sender": "new.example", "action": "block" }));
    archive(&mut panel.nodes, "", folder);
}
