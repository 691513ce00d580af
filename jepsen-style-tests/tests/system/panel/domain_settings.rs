//! Tests of a domain's named settings on the command line, in the file, the API and the panel.

use jepsen_style_tests::panel::{Panel, Request};
use serde_json::json;

use super::domains::wait_rcpt;

/// Waits until the listed `ann` of `domain` is known under exactly these delimiters.
fn wait_delimiters(panel: &Panel, domain: &str, delimiters: &str) {
    for delimiter in ['+', '-'] {
        let code = if delimiters.contains(delimiter) { 250 } else { 550 };
        wait_rcpt(panel, &format!("ann{delimiter}news@{domain}"), code);
    }
}

/// Runs a command. Returns its exit status and all that it printed.
fn run(panel: &Panel, arguments: &[&str]) -> (Option<i32>, String) {
    let output = panel.nodes.ask(arguments);
    (output.status.code(), String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into())
}

#[test]
fn an_operator_sets_the_subaddress_delimiter_by_option_and_by_file() {
    let mut panel = Panel::start();
    let path = panel.nodes.dir().join("cluster.toml");
    let file = path.display().to_string();
    let to = panel.server.address().to_string();
    let route = format!("[routes.\"o.example\"]\nto = [\"{to}\"]\n");
    let apply = |panel: &Panel, line: &str| {
        std::fs::write(&path, format!("{route}{line}\n[mailboxes]\n\"o.example\" = [\"ann\"]\n")).unwrap();
        run(panel, &["apply", &file, "--force"])
    };
    assert_eq!(apply(&panel, "").0, Some(0));
    wait_delimiters(&panel, "o.example", "+");

    let (status, said) = run(&panel, &["route", "set", "o.example", "--subaddress-delimiter", "-"]);
    assert!(status == Some(0) && said.contains("  subaddress-delimiter -\n"), "{said}");
    wait_delimiters(&panel, "o.example", "-");
    let (status, said) = run(&panel, &["route", "set", "o.example", "--subaddress-delimiter", "_"]);
    assert!(status == Some(2) && said.contains("must be `+`, `-` or `+-`, not `_`"), "{said}");
    assert_eq!(run(&panel, &["route", "set", "o.example", "--lifetime", "2d"]).0, Some(0));
    assert!(run(&panel, &["export"]).1.contains("lifetime = \"2d\"\nsubaddress_delimiter = \"-\"\n"));
    assert!(run(&panel, &["audit"]).1.contains("route set o.example --subaddress-delimiter -"));

    let (status, said) = apply(&panel, "subaddress_delimiter = \"+-\"");
    assert!(status == Some(0) && said.contains("+ subaddress_delimiter = \"+-\""), "{said}");
    (1..=3).for_each(|id| assert_eq!(panel.nodes.stop(id), Some(0)));
    (1..=3).for_each(|id| panel.nodes.start(id));
    wait_delimiters(&panel, "o.example", "+-");
    assert_eq!(run(&panel, &["diff", &file]), (Some(0), String::new()));
}

#[test]
fn a_customer_sets_the_subaddress_delimiter_by_api_and_in_the_panel() {
    let panel = Panel::start();
    let tenant = panel.customer("Harbour Clinic", "d.example");
    let api = panel.api();
    let admin = panel.administrator(&tenant).browser;
    let path = &tenant.domain_path;
    let hyphen = json!({ "subaddress_delimiter": "-" });
    let settings = format!("{path}/settings");
    api.patch(path, hyphen.clone()).assert_status(409).assert_text("destination server first");
    assert!(!admin.open(&settings).form("Save").has("subaddress_delimiter"));

    panel.nodes.route("d.example", panel.server.address());
    let list = Request::new("PUT", &format!("{path}/mailboxes")).body("text/csv", b"ann@d.example");
    api.send(api.with_version(list)).assert_ok();
    assert_eq!(api.get(path).json()["subaddress_delimiter"], "+");
    for (name, value) in
        [("subaddress_delimiter", json!("_")), ("subaddress_delimiter", json!(1)), ("guarded", json!(false))]
    {
        api.patch(path, json!({ name: value })).assert_status(422).assert_text(name);
    }
    let outdated = admin.open(&settings).form("Save");
    let changed = api.patch(path, hyphen).assert_ok();
    assert_eq!(
        (changed.json()["subaddress_delimiter"].as_str(), changed.etag()),
        (Some("-"), api.get(path).etag())
    );
    wait_delimiters(&panel, "d.example", "-");
    assert!(admin.submit(outdated).status >= 400, "a form from before the change must not undo it");

    let form = admin.open(&settings).form("Save");
    assert_eq!(form.value("subaddress_delimiter"), Some("-"));
    admin.submit(form.set("subaddress_delimiter", "+-")).assert_text("The settings are saved");
    wait_delimiters(&panel, "d.example", "+-");
    admin.open(&format!("{path}/mailboxes")).assert_text("name+news or name-news counts as name");
    admin.open(&format!("{}/activity", tenant.path)).assert_text("from - to +-");

    // A claim without a proof learns nothing of the owner's settings, and changes none.
    let rival = panel.unproven_customer("Rival", "d.example", false);
    assert_eq!(api.get(&rival.domain_path).json()["subaddress_delimiter"], "+");
    api.patch(&rival.domain_path, json!({ "subaddress_delimiter": "-" })).assert_status(409);
}
