//! The cluster trains its model on the mail of traps, and staff can go back.

use jepsen_style_tests::panel::Panel;
use jepsen_style_tests::panel::filter::{PROTECTION_LEVEL, STRANGER, TAUGHT, letter, write_lessons};
use jepsen_style_tests::panel::smarthost::Submitter;
use jepsen_style_tests::run::sender::Client;
use jepsen_style_tests::tools::{files_contain, wait_for};
use serde_json::{Value, json};

use super::{assert_has, said};

const TRAP: &str = "old@trap.example";

fn campaign(to: &str, number: u8) -> String {
    let word = String::from_iter([number / 26, number % 26].map(|it| char::from(b'a' + it)));
    // A short text never gets the points for the quarantine.
    let text =
        String::from_iter(["", "ka", "lo", "mu"].map(|end| TAUGHT.replace([' ', '.'], &format!("{end} "))));
    letter(to, &format!("Wittigo x{word}"), &text).replace("Example Laboratory ", "")
}

fn model(panel: &Panel) -> Value {
    panel.api().get("/cluster/model").assert_ok().json()
}

#[test]
fn traps_and_reports_teach_a_model_that_ends_with_a_rollback_or_with_consent() {
    let settings = format!("[filter]\ntrain_every = \"1s\"\ntraps = [\"{TRAP}\", \"@acme.example\"]\n");
    let panel = Panel::start_with_every_feature(&|id, text| {
        text.replace("[filter]\n", &settings).replace("\"corpus\"", &format!("\"corpus-{id}\""))
    });
    panel.nodes.wait_level(PROTECTION_LEVEL);
    panel.nodes.route("trap.example", panel.server.address());
    said(&panel, "route set trap.example --filter true");
    let acme = panel.relayed_customer("Acme", "acme.example", &["ann"]);
    panel.turn_filter_on(&acme);
    let admin = panel.key(&panel.administrator(&acme), &[]);
    let filter = format!("{}/filter", acme.domain_path);
    admin.patch(&filter, json!({ "share_reports": true })).assert_ok();
    for number in 100..110 {
        let report = json!({ "label": "spam", "message": campaign("ann@acme.example", number) });
        admin.post(&format!("{filter}/reports"), report).assert_ok();
    }
    let send = |number: u8, to: &str, message: &str| {
        let node = u64::from(number % 3) + 1;
        panel.api().on(node).get("/customers").assert_ok();
        let client = Client::connect_from(number.into(), node, &panel.nodes.smtp(node)).unwrap();
        Submitter(client).send(STRANGER, to, message).unwrap()
    };

    // A customer's address is no trap, whatever the operator writes.
    send(0, "ann@acme.example", &letter("ann@acme.example", "Results", "The ferritin is normal."));
    panel.wait_mail("ann@acme.example", 0);
    // Nor is mail that names a customer in its header.
    send(0, TRAP, &letter(&format!("{TRAP}, ann@lab.acme.example"), "Results", "The transferrin is normal."));
    // Nor is mail whose envelope names one.
    let Submitter(mut client) = panel.stranger(1);
    let text = letter(TRAP, "Results", "The transferrin is low.") + ".";
    let envelope =
        [&format!("MAIL FROM:<{STRANGER}>"), &format!("RCPT TO:<{TRAP}>"), "RCPT TO:<ann@acme.example>"];
    let replies =
        envelope.into_iter().chain(["DATA", &text]).map(|it| client.say(&format!("{it}\r\n")).unwrap());
    assert_eq!(Vec::from_iter(replies), [250, 250, 452, 354, 250]);
    wait_for("a round", || model(&panel)["rounds"][0]["result"] == "too_little_spam");
    assert!(!panel.nodes.dir().join("corpus-1/spam/traps").exists());

    // The reports must not be the newest mail, which is never taught.
    std::thread::sleep(std::time::Duration::from_secs(1));
    (0..60).for_each(|number| drop(send(number, TRAP, &campaign(TRAP, number))));
    wait_for("the want of ham", || model(&panel)["rounds"][0]["result"] == "too_little_ham");
    write_lessons(panel.nodes.dir());
    std::fs::create_dir_all(panel.nodes.dir().join("corpus-2/ham")).unwrap();
    std::fs::rename(panel.nodes.dir().join("ham"), panel.nodes.dir().join("corpus-2/ham/own")).unwrap();
    wait_for("a model", || model(&panel)["is_automatic"] == true);
    assert!(
        panel.mails(TRAP).is_empty()
            && !files_contain(&panel.nodes.dir().join("corpus-1/spam/traps"), b"Wittigo")
    );
    let is_caught = |number: u8| {
        let id = send(number, "ann@acme.example", &campaign("ann@acme.example", number));
        panel.api().get(&format!("{}/quarantine/{id}-0", acme.path)).status == 200
    };
    assert_eq!([200, 201, 202].map(is_caught), [true; 3]);
    assert_has(&said(&panel, "filter model"), &["The cluster has trained it", "new model"]);

    // The model that knows Acme's reports goes with its consent, and one without them follows.
    let donors =
        || serde_json::from_str::<Value>(&said(&panel, "filter model --json")).unwrap()["automatic"].take();
    assert_eq!(donors()["donors"][0]["domain"], "acme.example");
    admin.patch(&filter, json!({ "share_reports": false })).assert_ok();
    wait_for("the next model", || {
        let automatic = donors();
        automatic["donors"] == json!([]) && !automatic.to_string().contains("acme.example")
    });

    let browser = &panel.superuser().browser;
    let page = browser.open("/cluster/model").assert_text("New model");
    browser.submit(page.form("Go back")).assert_text("The filter uses").assert_text("Paused");
    assert_has(&said(&panel, "filter model"), &["Training is paused until"]);
    assert_has(&said(&panel, "filter forget"), &["Training is paused until"]);
    assert!(!panel.nodes.ask(&["filter", "rollback"]).status.success(), "only one model is kept");
}
