//! Tests of the Start page and its five steps.

use jepsen_style_tests::panel::Panel;
use serde_json::{Value, json};

const DOMAIN: &str = "clinic.example";
const OURS: [&str; 2] = ["10 mx1.service.example", "10 mx2.service.example"];

#[test]
fn start_ticks_five_steps_and_warns_of_a_wrong_mx() {
    let panel =
        Panel::start_with(&|_, text| text + "mx = [\"mx1.service.example\", \"mx2.service.example\"]\n");
    for name in ["mx1.service.example", "alias.clinic.example"] {
        panel.dns.set(name, "A", &["127.0.0.1"]);
    }
    let tenant = panel.unproven_customer("Harbour Clinic", DOMAIN, false);
    let api = panel.api();
    let admin = panel.administrator(&tenant).browser;
    let path = &tenant.domain_path;
    panel.dns.set(DOMAIN, "MX", &OURS);
    admin.open(path).assert_text("The MX points here too early").assert_text("0 of 5");
    panel.dns.set(DOMAIN, "MX", &[OURS[0], "20 mail.clinic.example"]);
    assert!(!admin.open(path).assert_text("Keep mail.clinic.example").text().contains("Replace all"));
    panel.dns.set(DOMAIN, "MX", &["10 mail.clinic.example"]);
    let page = admin.open(path).assert_text("Leave it so until steps 1 and 2 are done");
    assert!(page.header("refresh").is_some());
    let text = page.text();
    let value = text.split(' ').find(|word| word.starts_with("holdfast-proof=")).unwrap();
    panel.dns.set("_holdfast.clinic.example", "TXT", &[value]);
    admin.open(path).assert_text("Record found");
    assert_eq!(api.get(path).json()["proven"], false, "GET changes nothing");
    let page = admin
        .on(2)
        .submit(page.form("Verify domain"))
        .assert_text("1 of 5")
        .assert_text("present MX mail.clinic.example");

    let route =
        json!({ "hosts": [format!("relay.example:{}", panel.server_port())], "tls": "opportunistic" });
    api.put(&format!("{path}/route"), route).assert_ok();
    api.post(&format!("{path}/route/check"), Value::Null).assert_ok();
    let import =
        admin.click(&page, "Upload or paste a list").form_with("text").set("text", "info@clinic.example");
    admin.submit(admin.submit(import).form("Confirm")).assert_ok();
    panel.dns.set("_mta-sts.clinic.example", "TXT", &["v=STSv1; id=1"]);
    admin.open(path).assert_text("3 of 5").assert_text("mx2.service.example").assert_text("MTA-STS policy");
    let steps = admin.open(path).assert_text("take messages of 51 MiB").text();
    assert!(steps.find("Enhanced Filtering").unwrap() < steps.find("Replace all").unwrap(), "{steps}");
    assert!(api.get(&format!("{path}/checks")).string("/before_mx/1").contains("SMTP Screen"));

    for (records, state, detail) in [
        (&[][..], "open", "no MX record"),
        (&[OURS[0]], "open", "Add `mx2.service.example` too"),
        (&[OURS[0], OURS[1], "5 old.example"], "problem", "senders try `old.example` before us"),
        (&[OURS[0], OURS[1], "20 old.example"], "problem", "through the backup `old.example`"),
        (&["10 mx1.service.example.clinic.example"], "problem", "appended the domain"),
        (&OURS, "done", "All MX records point here"),
    ] {
        panel.dns.set(DOMAIN, "MX", records);
        assert_eq!(api.get(&format!("{path}/checks")).assert_text(detail).string("/mx/state"), state);
    }
    let done = admin
        .submit(admin.open(path).assert_text("4 of 5").form("Mark as done"))
        .assert_text("All five steps");
    assert!(done.header("refresh").is_none());
    panel.dns.set(DOMAIN, "MX", &["10 mail.clinic.example"]);
    admin.open(path).assert_text("an MX record leads elsewhere");
    panel.dns.set(DOMAIN, "MX", &["10 alias.clinic.example"]);
    admin.submit(done.form("Mark as not done")).assert_text("4 of 5");
    let changed = json!({ "hosts": [format!("relay.example:{}", panel.server_port())], "tls": "verify" });
    api.put(&format!("{path}/route"), changed).assert_ok();
    api.post(&format!("{path}/route/check"), Value::Null).assert_ok();
    admin.open(path).assert_text("3 of 5").assert_text("Mail waits with us");
}
