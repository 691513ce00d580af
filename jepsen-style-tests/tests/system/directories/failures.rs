//! "No answer" is never "nobody", and no reply stops a node.

use std::io::{ErrorKind, Write};
use std::sync::Mutex;

use jepsen_style_tests::panel::Panel;
use jepsen_style_tests::peers::odd_directory::{OddDirectory, PASSWORD, done, element, entries, message};
use jepsen_style_tests::random::{Random, suite_seed};
use serde_json::{Value, json};

use super::{fails, list, people, start, start_synced, sync};
use crate::authentication::said;
use crate::filter::assert_has;

fn assert_unharmed(panel: &mut Panel) {
    assert!((1..=3).all(|id| panel.nodes.is_running(id)) && !panel.logs().contains("panicked"));
}

#[test]
fn p5_no_failure_of_a_directory_changes_its_list() {
    let (mut panel, acme, server, path) = start_synced();
    let browser = panel.administrator(&acme).browser;
    // Deep enough to overflow the stack of an optimized reader.
    let nested =
        (0..200_000_u32).rev().flat_map(|depth| [0x30, 0x84].into_iter().chain((6 * depth).to_be_bytes()));
    for (third_page, words) in [
        (done(4, 4, Some("")), "size limit"),
        (done(4, 10, None), "refers us"),
        (done(4, 0, None), "more pages"),
        (Vec::new(), "connection broke"),
        (message(4, &element(0x64, &[1, 1, 0])), "malformed"),
        (nested.collect(), "cannot read"),
    ] {
        server.set_script(move |id, stream| match usize::from(id) {
            4 => stream.write_all(&third_page).and(Err(ErrorKind::Other.into())),
            page => stream.write_all(
                &[entries(id, &people(9 * page - 18..9 * page - 9)), done(id, 0, Some("more"))].concat(),
            ),
        });
        fails(&panel, &acme, &path, words);
    }
    for addresses in [vec![], vec!["eve@other.example".into()]] {
        server.set(addresses);
        fails(&panel, &acme, &path, "We found nobody");
    }
    browser.open(&path).assert_text("We found nobody");
    for page in ["", "/start"] {
        browser.open(&format!("{}{page}", acme.domain_path)).assert_text("sync with your directory failed");
    }
    let mail = panel.wait_mail(&acme.administrator, 1).body;
    println!("{mail}");
    assert_has(&mail, &["3 times in a row", "more pages", &path]);
    panel.nodes.metrics(1).inspect(|it| assert_has(it, &["holdfast_directories_failing 1\n"]));
    assert_eq!(panel.nodes.ask(&["directory", "sync", "acme.example"]).status.code(), Some(1));

    server.set(people(0..20));
    let binds = server.binds();
    let change = |change| panel.api().patch(&path, change).assert_ok();
    change(json!({ "authority": "" }));
    let failure = fails(&panel, &acme, &path, "do not trust");
    change(json!({ "pin": "ab".repeat(32) }));
    fails(&panel, &acme, &path, "do not trust");
    assert_eq!(server.binds(), binds, "an untrusted server gets no password");
    change(json!({ "pin": failure.split('`').nth(1), "password": "wrong" }));
    fails(&panel, &acme, &path, "refuses the account");
    change(json!({ "password": PASSWORD }));
    assert_eq!(sync(&panel, &path, "", "ok")["failures"], 0);
    assert_eq!(panel.api().get(&format!("{}/checks", acme.domain_path)).json()["warnings"], json!([]));
    assert_eq!(panel.mails(&acme.administrator).len(), 2);

    let second = panel.domain(&acme, "second.example");
    change(json!({ "domains": ["acme.example", "second.example"] }));
    sync(&panel, &path, "", "needs_attention");
    server.set(vec!["ann@second.example".into()]);
    for _ in 0..2 {
        assert_eq!(sync(&panel, &path, "force=true", "needs_attention")["lists"][0]["outcome"], "empty");
    }
    assert_has(&said(&panel, "directory list"), &["a domain has nobody"]);
    assert_eq!(list(&panel, &acme).0, 20);
    panel.api().delete(&second).assert_ok();
    assert_eq!(panel.api().get(&path).json()["domains"], json!(["acme.example"]));
    assert_unharmed(&mut panel);
}

#[test]
fn a_directory_passes_the_guard_and_keeps_its_password_from_other_servers() {
    let (panel, acme, server, path) = start_synced();
    panel.customer("Other", "other.example");
    let at = |host: &str| format!("{host}:{}", server.port);
    for (change, words) in [
        (json!({ "server": at("127.0.0.2"), "password": "x" }), "only public addresses"),
        (json!({ "server": "relay.example:25", "password": "x" }), "Use port 636"),
        (json!({ "server": at("later.example") }), "needs it again"),
        (json!({ "password": "" }), "cannot be empty"),
        (json!({ "filter": "(a=b" }), "Write a filter"),
        (json!({ "domains": ["other.example"] }), "not among your verified"),
        (json!({ "always_accepted": people(0..401) }), "400 always accepted"),
    ] {
        panel.api().patch(&path, change).assert_status(422).assert_text(words);
    }
    panel.dns.set_failing("later.example", true);
    panel.api().patch(&path, json!({ "server": at("later.example"), "password": "x" })).assert_ok();
    fails(&panel, &acme, &path, "DNS gives no address");
    panel.dns.set("later.example", "A", &["127.0.0.2"]);
    panel.dns.set_failing("later.example", false);
    fails(&panel, &acme, &path, "only public addresses");
}

#[test]
fn an_endless_reply_meets_the_bound_on_memory() {
    let (mut panel, acme, server, path) = start_synced();
    let (sent, total) = std::sync::mpsc::channel();
    server.set_script(move |_, stream| {
        stream.write_all(&[0x30, 0x84, 0xff, 0, 0, 0])?;
        sent.send((0..2000).take_while(|_| stream.write_all(&vec![0; 1 << 20]).is_ok()).count()).unwrap();
        Err(ErrorKind::Other.into())
    });
    fails(&panel, &acme, &path, "far too large");
    assert!(total.recv().unwrap() < 1024);
    assert_unharmed(&mut panel);
}

/// `HOLDFAST_REPLIES` sets their number.
#[test]
fn fuzzed_replies_stop_no_node() {
    let replies: usize = std::env::var("HOLDFAST_REPLIES").map_or(60, |it| it.parse().unwrap());
    let server = OddDirectory::start();
    let random = Mutex::new(Random::new(suite_seed()));
    server.set_script(move |id, stream| {
        let mut bytes = [entries(id, &people(0..2)), done(id, 0, Some(""))].concat();
        let mut random = random.lock().unwrap();
        for _ in 0..random.within(1, 3) {
            let at = random.next() as usize % bytes.len();
            let any = random.next() as u8;
            let byte = *random.pick(&[0, 4, 0x30, 0x80, 0x88, 0xff, any, any]);
            if random.percent(80) { bytes[at] = byte } else { bytes.insert(at, byte) }
        }
        stream.write_all(&bytes).and(Err(ErrorKind::Other.into()))
    });
    let (mut panel, _) = start(&[server.port]);
    // A customer may ask for 120 runs at once.
    let customers = replies.div_ceil(100).max(6);
    let paths =
        Vec::from_iter((0..customers).map(|n| {
            panel.directory(&panel.customer("Fuzzed", &format!("c{n}.example")), server.settings())
        }));
    let api = panel.api();
    for group in paths.chunks(20) {
        std::thread::scope(|scope| {
            for (n, path) in group.iter().enumerate() {
                let api = api.from(&format!("127.0.{n}.1"));
                scope.spawn(move || {
                    for _ in 0..replies.div_ceil(customers) {
                        let run = api.post(&format!("{path}/sync"), Value::Null);
                        assert!(run.json()["state"] == "failed" && run.json()["running"] == false, "{run}");
                    }
                });
            }
        });
    }
    println!("{} fuzzed replies", server.binds());
    assert!(server.binds() >= replies);
    assert_unharmed(&mut panel);
}

#[test]
fn silent_servers_hold_up_no_other_directory() {
    let server = OddDirectory::start();
    let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let port = silent.local_addr().unwrap().port();
    server.set(people(0..20));
    let (panel, acme) = start(&[server.port, port]);
    let healthy = panel.synced_directory(&acme, server.settings());
    let mut waiting = Vec::new();
    for domain in (0..8).map(|n| format!("silent{n}.example")) {
        let mut settings = server.settings();
        settings["server"] = json!(format!("ldaps://relay.example:{port}"));
        settings["domains"] = json!([domain]);
        waiting.push(panel.directory(&panel.customer("Silent", &domain), settings));
    }
    waiting
        .iter()
        .for_each(|path| drop(panel.api().post(&format!("{path}/sync?wait=0"), json!(null)).assert_ok()));
    let _connections = Vec::from_iter(silent.incoming().take(waiting.len()));
    sync(&panel, &healthy, "", "ok");
    assert!(waiting.iter().all(|path| panel.api().get(path).json()["last_run"].is_null()));
}
