//! Notices of outages and plans, by mail and by webhook.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::process::{Child, Command};
use std::time::Duration;

use jepsen_style_tests::panel::{Chromium, Mail, Panel, Tenant};
use jepsen_style_tests::run::customer::Customer;
use jepsen_style_tests::tools::{faketime, free_port, program, unpacked, wait_for};
use serde_json::{Value, json};

use super::log::send;
use crate::filter::assert_has;

const ONCALL: &str = "oncall@people.example";
/// Longer than two looks of the leader, and than it takes to confirm a trouble.
const LOOKS: Duration = Duration::from_secs(7);

pub(crate) fn restart_with_clocks(panel: &mut Panel, library: PathBuf) {
    panel.nodes.with_clocks(library);
    panel.nodes.kill_all();
    (1..=3).for_each(|id| panel.nodes.start(id));
    panel.nodes.wait_healthy();
}

pub(crate) fn set_clocks(panel: &Panel, hours: i64) {
    (1..=3).for_each(|id| panel.nodes.set_clock(id, hours));
}

/// Creates a customer with a contact, and a server of its own for that contact's mail.
fn with_contact(panel: &Panel) -> (Tenant, Customer) {
    let acme = panel.relayed_customer("Acme", "acme.example", &["ann"]);
    let outside = Customer::start();
    panel.nodes.wait_drained();
    panel.nodes.route("people.example", outside.address());
    panel.api().patch(&format!("{}/notices", acme.path), json!({ "addresses": [ONCALL] })).assert_ok();
    (acme, outside)
}

/// Returns the notices. One that a dying leader has handed off twice counts once.
fn notices(outside: &Customer) -> Vec<Mail> {
    let mut seen = BTreeSet::new();
    let taken = outside.taken().into_iter().filter(|it| it.recipient == "oncall");
    let id =
        |mail: &Mail| mail.header.lines().find(|line| line.starts_with("Message-ID")).unwrap().to_string();
    taken.map(|it| Mail::parse(&it.octets)).filter(|mail| seen.insert(id(mail))).collect()
}

/// Waits for the notice with this index, checks its subject, and returns its text.
#[track_caller]
fn wait_notice(outside: &Customer, index: usize, subject: &str) -> String {
    wait_for(subject, || notices(outside).len() > index);
    let mail = notices(outside).swap_remove(index);
    println!("{}\n\n{}", mail.header, mail.body);
    assert_has(&mail.header, &[subject]);
    mail.body
}

#[test]
fn across_ten_leader_kills_one_outage_gives_one_notice_and_one_all_clear() {
    let Some(library) = faketime() else { return };
    let mut panel = Panel::start();
    restart_with_clocks(&mut panel, library);
    let (acme, outside) = with_contact(&panel);
    // The pauses spread the kills over the leader's looks.
    let kill_leaders = |panel: &mut Panel| {
        for pause_ms in [500, 2100, 3000, 4200, 6100] {
            std::thread::sleep(Duration::from_millis(pause_ms));
            let leader = panel.nodes.wait_leader();
            panel.nodes.kill(leader);
            panel.nodes.wait_leader();
            panel.nodes.start(leader);
            panel.nodes.wait_healthy();
        }
    };
    panel.server.set_down(true);
    send(&panel, 1, "ann@acme.example").unwrap();
    std::thread::sleep(LOOKS);
    assert!(notices(&outside).is_empty(), "the mail has not waited 15 minutes");
    set_clocks(&panel, 1);
    kill_leaders(&mut panel);
    let text = wait_notice(&outside, 0, "Mail for acme.example is waiting");
    assert_has(&text, &["Recipients waiting: 1", "is returned to its sender", &acme.domain_path]);
    assert!(!text.contains("ann@"));
    panel.nodes.metrics(1).inspect(|text| assert_has(text, &["holdfast_customer_outages 1\n"]));

    panel.server.set_down(false);
    panel.wait_mail("ann", 0);
    std::thread::sleep(LOOKS);
    assert_eq!(notices(&outside).len(), 1, "all has not been well for five minutes");
    set_clocks(&panel, 2);
    kill_leaders(&mut panel);
    wait_notice(&outside, 1, "Mail for acme.example is flowing again");
    set_clocks(&panel, 30);
    std::thread::sleep(LOOKS);
    assert_eq!(notices(&outside).len(), 2);
}

#[test]
fn a_long_outage_is_told_daily_and_before_mail_expires_but_not_while_paused() {
    let Some(library) = faketime() else { return };
    let mut panel = Panel::start();
    restart_with_clocks(&mut panel, library);
    let (acme, outside) = with_contact(&panel);
    panel.server.set_down(true);
    panel.api().post(&format!("{}/queue/pause", acme.domain_path), json!({ "hours": 4 })).assert_ok();
    send(&panel, 1, "ann@acme.example").unwrap();
    set_clocks(&panel, 3);
    std::thread::sleep(LOOKS);
    assert!(notices(&outside).is_empty());
    for (index, (hours, subject)) in
        [(5, "is waiting"), (30, "is still waiting"), (13 * 24 + 5, "will soon be returned")]
            .into_iter()
            .enumerate()
    {
        set_clocks(&panel, hours);
        wait_notice(&outside, index, subject);
    }
    panel.api().patch(&acme.path, json!({ "suspended": true })).assert_ok();
    wait_notice(&outside, 3, "Your account is suspended");
    panel.server.set_down(false);
    panel.wait_mail("ann", 0);
    std::thread::sleep(LOOKS);
    set_clocks(&panel, 13 * 24 + 6);
    std::thread::sleep(LOOKS);
    assert_eq!(notices(&outside).len(), 4, "a suspended account's mail does not flow");
    panel.api().patch(&acme.path, json!({ "suspended": false })).assert_ok();
    wait_notice(&outside, 4, "no longer suspended");
    std::thread::sleep(LOOKS);
    set_clocks(&panel, 13 * 24 + 7);
    wait_notice(&outside, 5, "is flowing again");
}

/// An HTTPS server that appends each call to a file, once `standardwebhooks` has verified it.
const RECEIVER: &str = "
import http.server, ssl, sys, standardwebhooks
class Handler(http.server.BaseHTTPRequestHandler):
    def do_POST(self):
        body = self.rfile.read(int(self.headers['content-length']))
        standardwebhooks.Webhook(sys.argv[2]).verify(body, dict(self.headers))
        open('calls', 'ab').write(body + b'\\n')
        self.send_response(204)
        self.end_headers()
server, tls = http.server.HTTPServer(('127.0.0.1', int(sys.argv[1])), Handler), ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
tls.load_cert_chain('hook.crt', 'hook.key')
server.socket = tls.wrap_socket(server.socket, server_side=True)
server.serve_forever()
";

struct Receiver(Child);

impl Drop for Receiver {
    fn drop(&mut self) {
        drop(self.0.kill().and_then(|()| self.0.wait()));
    }
}

#[test]
fn a_webhook_passes_the_guard_is_repeated_and_verifies_with_standardwebhooks() {
    let python = unpacked("standardwebhooks", "HOLDFAST_PYTHON", "python/bin/python");
    let Some((python, openssl)) = python.zip(program("openssl")) else { return };
    let dir = tempfile::tempdir().unwrap();
    let port = free_port();
    let words = "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout hook.key -out hook.crt \
        -subj /CN=hook -addext subjectAltName=DNS:hooks.example -addext basicConstraints=CA:FALSE";
    assert!(
        Command::new(openssl).args(words.split(' ')).current_dir(&dir).output().unwrap().status.success()
    );
    let panel = Panel::start_with(&|_, text| {
        text.replace("extra_ports = [", &format!("extra_ports = [{port}, "))
            .replace("[delivery]\n", &format!("[delivery]\nca = {:?}\n", dir.path().join("hook.crt")))
    });
    let (acme, outside) = with_contact(&panel);
    let api = panel.api();
    let path = format!("{}/notices", acme.path);
    let url = format!("https://hooks.example:{port}/in?token=1");
    let six = Vec::from_iter((0..6).map(|n| format!("p{n}@people.example")));
    panel.dns.set("hooks.example", "A", &["127.0.0.2"]);
    for (change, fault) in [
        (json!({ "webhook": url }), "We cannot call"),
        (json!({ "webhook": "http://hooks.example/" }), "https://"),
        (json!({ "addresses": ["it@acme.example"] }), "acme.example"),
        (json!({ "addresses": six }), "addresses"),
    ] {
        api.patch(&path, change).assert_status(422).assert_text(fault);
    }
    // A name that gets a forbidden address later is not called either.
    let url = url.replace("hooks.", "later.");
    api.patch(&path, json!({ "webhook": url })).assert_ok();
    panel.dns.set("later.example", "A", &["127.0.0.2"]);
    api.post(&format!("{path}/test"), Value::Null).assert_ok();
    let failure = || api.get(&path).json()["last_call"]["failure"].as_str().unwrap_or_default().to_string();
    wait_for("the guard", || failure().contains("only public addresses"));

    panel.dns.set("hooks.example", "A", &["127.0.0.1"]);
    let change = json!({ "webhook": url.replace("later.", "hooks.") });
    wait_for("the new address", || api.patch(&path, change.clone()).status == 200);
    let secret = api.patch(&path, json!({ "new_secret": true })).string("/webhook_secret");
    assert!(!api.get(&path).body.contains(&secret));
    panel.server.set_refusal("GREETING", Some("554 5.7.1 go away"));
    send(&panel, 1, "ann@acme.example").unwrap();
    assert_has(&wait_notice(&outside, 1, "is waiting"), &["554 5.7.1 go away"]);
    wait_for("a failed call", || failure().contains("connect to"));
    panel.superuser().browser.open(&path).assert_text("last call failed");
    let mut receiver = Command::new(python);
    let _receiver = Receiver(
        receiver.args(["-c", RECEIVER, &port.to_string(), &secret]).current_dir(&dir).spawn().unwrap(),
    );
    let date = Command::new("date").args(["-d", "60 days", "+%F"]).output().unwrap().stdout;
    let plan = json!({ "address": "2001:db8::7", "from": String::from_utf8(date).unwrap().trim() });
    api.post("/egress/planned", plan).assert_ok();
    assert_has(&wait_notice(&outside, 2, "new addresses"), &["2001:db8::7"]);
    let calls = || std::fs::read_to_string(dir.path().join("calls")).unwrap_or_default();
    wait_for("both calls", || calls().lines().count() == 2 && failure().is_empty());
    println!("{}", calls());
    let calls = Vec::from_iter(calls().lines().map(|line| serde_json::from_str::<Value>(line).unwrap()));
    assert_eq!([&calls[0]["type"], &calls[1]["type"]], ["outage.began", "addresses.planned"]);
    assert_eq!(calls[0]["data"]["domains"][0]["waiting"], 1);
}

#[test]
fn mail_that_is_rejected_is_told_at_once() {
    let panel = Panel::start();
    let (_, outside) = with_contact(&panel);
    panel.server.set_refusal("RCPT", Some("550 5.7.1 unable to relay"));
    wait_for("a notice", || {
        send(&panel, 1, "ann@acme.example").unwrap();
        !notices(&outside).is_empty()
    });
    assert_has(&wait_notice(&outside, 0, "is being rejected"), &["unable to relay"]);
}

/// `browser/outage.py` has the steps.
#[test]
fn chromium_walks_an_outage_with_the_keyboard_at_320_px() {
    let Some(chromium) = Chromium::find() else { return };
    let mut panel = Panel::start();
    let acme = panel.relayed_customer("Example Clinic", "clinic.example", &["reception"]);
    let own = Customer::start();
    panel.api().patch(&acme.domain_path, json!({ "locked_down": true })).assert_ok();
    let cookies = panel.administrator(&acme).browser.cookies();
    panel.nodes.route("people.example", own.address());
    panel.outside = Some(own);
    chromium.run(&mut panel, "outage.py", json!({ "cookies": cookies }));
    assert_eq!((panel.mails("reception").len(), panel.mails(ONCALL).len()), (1, 2));
}
