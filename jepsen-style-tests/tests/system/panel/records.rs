//! The panel's records and mail under damage, full disks and the loss of a quorum.

use std::fs;
use std::path::Path;

use jepsen_style_tests::machines::disk::SmallDisk;
use jepsen_style_tests::panel::Panel;
use jepsen_style_tests::run::nodes::holdfast;
use jepsen_style_tests::tools::{files_contain, wait_for};
use serde_json::{Value, json};

use super::relay::{lead, server, set};

fn new_customer(name: &str) -> Value {
    let domain = format!("{name}.example");
    let administrator = format!("{name}@people.example");
    json!({ "name": format!("{name} Limited"), "domain": domain, "administrator": administrator })
}

/// Changes a byte in every copy of `text` in a stopped node's log.
fn damage(dir: &Path, text: &str) {
    for path in fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path()) {
        if path.is_dir() {
            damage(&path, text);
            continue;
        }
        let mut bytes = fs::read(&path).unwrap();
        let places: Vec<usize> = memchr::memmem::find_iter(&bytes, text).collect();
        if !places.is_empty() {
            places.into_iter().for_each(|at| bytes[at] ^= 1);
            fs::write(path, bytes).unwrap();
        }
    }
}

#[test]
fn p9_records_and_a_waiting_invitation_survive_repair_and_rescue() {
    let mut panel = Panel::start();
    let api = panel.api().clone();
    let acme = panel.customer("Acme Aerospace", "acme.example");
    panel.nodes.wait_drained();
    panel.server.set_down(true);
    // Node 3 is the only follower, so it has all of the change on its disk.
    lead(&panel, 1);
    panel.nodes.kill(2);
    let late = format!(
        "/customers/{}",
        api.on(3).post("/customers", new_customer("late")).assert_ok().string("/id")
    );
    panel.nodes.start(2);
    panel.nodes.wait_healthy();
    panel.nodes.stop(3);

    let dir = panel.nodes.data(3);
    assert!(files_contain(&dir, b"Acme Aerospace"));
    let dump = String::from_utf8(holdfast(&["store", "dump", dir.to_str().unwrap()]).stdout).unwrap();
    assert!(dump.contains("Row") && !dump.to_lowercase().contains("acme"), "{dump}");
    for (status, name) in [(0, "sound"), (1, "damaged")] {
        let folder = panel.nodes.dir().join(name);
        let output = holdfast(&["store", "export", dir.to_str().unwrap(), "--to", folder.to_str().unwrap()]);
        assert_eq!(output.status.code(), Some(status), "{output:?}");
        assert!(files_contain(&folder, b"To: <late@people.example>"), "{output:?}");
        damage(&dir, "Acme Aerospace");
    }

    // The damaged node gets the records by snapshot, and then goes on alone.
    panel.nodes.start(3);
    panel.nodes.wait_open(3);
    lead(&panel, 3);
    (1..=3).for_each(|id| panel.nodes.kill(id));
    let output = holdfast(&["cluster", "recover", "--config", &panel.nodes.config(3), "--yes"]);
    assert!(output.status.success(), "{output:?}");
    panel.nodes.start(3);
    panel.nodes.wait_open(3);
    panel.server.set_down(false);
    let mail = panel.wait_mail("late@people.example", 0);
    api.on(3).get(&acme.path).assert_text("Acme Aerospace");
    api.on(3).get(&late).assert_text("late Limited");
    panel.browser().on(3).open(&mail.link()).assert_ok().form_with("password");
    panel.superuser().log_in(&panel.browser().on(3)).assert_text("Log out");

    wait_for("erasure", || !files_contain(&dir, b"To: <late@people.example>"));
    assert_eq!(panel.mails("late@people.example").len(), 1);
    let id = &mail.header.split_once("Message-ID: <").unwrap().1[..16];
    wait_for("the invitation's story", || {
        let story = String::from_utf8(panel.nodes.ask(&["trace", id]).stdout).unwrap();
        println!("{story}");
        ["by the panel", "on disk", "handed off", "erased"].iter().all(|step| story.contains(step))
    });
}

#[test]
fn p6_on_full_disks_people_log_in_revoke_and_change_routes() {
    let Some(disk) = SmallDisk::new(384) else { return };
    let panel = Panel::start_with(&|_, text| {
        text.replace("data_dir = \"data/", &format!("data_dir = \"{}/", disk.path().display()))
    });
    let api = panel.api();
    let acme = panel.customer("Acme", "acme.example");
    let admin = panel.administrator(&acme);
    let key = panel.key(&admin, &[]);
    key.get(&acme.path).assert_ok();
    let keys = format!("{}/keys", acme.path);
    let key_path = format!("{keys}/{}", api.get(&keys).string("/items/0/id"));

    let filler = disk.fill();
    // Changes pass until the leader has noticed the disks.
    let mut attempts = 0;
    wait_for("a refusal", || {
        attempts += 1;
        api.post("/customers", new_customer(&format!("full{attempts}"))).body.contains("no room")
    });
    let refused = format!("full{attempts}");
    assert!(!api.get("/customers").assert_ok().body.contains(&format!("{refused} Limited")));
    set(&panel, &acme, &server(&panel), "opportunistic").assert_ok();
    // Each node reads a domain's status under the queue's lock, also once it knows of the fault.
    let domain = format!("{}/domains/acme.example", acme.path);
    for node in 1..=3 {
        let state = || key.on(node).get(&domain).assert_ok().string("/status/state");
        wait_for("the fault to show", || state() == "interrupted");
        ["/checks", "/route"]
            .iter()
            .for_each(|page| drop(key.on(node).get(&format!("{domain}{page}")).assert_ok()));
    }
    admin.log_in(&panel.browser().on(2)).assert_text("Log out");
    set(&panel, &acme, &server(&panel), "opportunistic").assert_ok();
    api.delete(&key_path).assert_ok();
    key.on(3).get(&acme.path).assert_status(401);

    fs::remove_file(filler).unwrap();
    wait_for("room", || api.post("/customers", new_customer(&refused)).status == 201);
    panel.wait_mail(&refused, 0);
    panel.nodes.wait_drained();
    assert_eq!(panel.mails(&refused).len(), 1);
}
