//! The API against its own description.

use std::collections::BTreeSet;
use std::process::Command;

use jepsen_style_tests::machines::network;
use jepsen_style_tests::panel::Panel;
use jepsen_style_tests::peers::odd_directory::OddDirectory;
use jepsen_style_tests::peers::odd_issuer::OddIssuer;
use jepsen_style_tests::peers::tls_server::with_port;
use jepsen_style_tests::tools::unpacked;
use serde_json::{Value, json};

#[test]
fn the_description_and_the_reference_list_exactly_the_routes() {
    let panel = Panel::start();
    let open = |path| panel.browser().open(path).assert_ok();
    let description = open("/api/v1/openapi.json").json();
    let reference = open("/api").text();
    let mut described = BTreeSet::from(["GET /api/v1/openapi.json".to_string()]);
    let mut ids = BTreeSet::new();
    for (path, item) in description["paths"].as_object().unwrap() {
        for (method, operation) in item.as_object().unwrap() {
            let method = method.to_uppercase();
            let summary = operation["summary"].as_str().unwrap();
            assert!(reference.contains(&format!("{method} {summary} {path}")), "/api lacks {method} {path}");
            assert!(ids.insert(operation["operationId"].as_str().unwrap()), "{summary} is there twice");
            described.insert(format!("{method} {path}"));
        }
    }
    let routes = open("/routes.txt").body;
    assert_eq!(described, routes.lines().filter(|line| line.contains(" /api/")).map(String::from).collect());
}

#[test]
fn schemathesis_gets_no_answer_that_the_description_lacks() {
    let Some(python) = unpacked("schemathesis", "HOLDFAST_PYTHON", "python/bin/python") else { return };
    if !network::is_own() {
        return;
    }
    let directory = OddDirectory::start();
    let issuer = OddIssuer::start();
    directory.set(["it@examples.example", "it@generated.example"].map(String::from).to_vec());
    let panel =
        Panel::start_with_every_feature(&|_, text| issuer.admitted_in(&with_port(&text, directory.port)));
    let customers = ["examples.example", "generated.example"].map(|domain| {
        let tenant = panel.customer("Acme", domain);
        let ids = panel.furnish_filter(&tenant);
        let person = panel.administrator(&tenant);
        panel.allow_reading(&tenant, &person);
        let administrator = panel.key(&person, &[]);
        let account = administrator.get(&format!("{}/people", tenant.path)).string("/items/0/id");
        administrator
            .patch(&format!("{}/filter", tenant.domain_path), json!({ "share_reports": true }))
            .assert_ok();
        let spare = ["recover", "delete"].map(|act| (act, panel.quarantine(&format!("info@{domain}"), act)));
        let ids = ids.into_iter().chain(spare).chain(panel.furnish_sending(&tenant));
        let reseller = panel.reseller("Partner", &format!("owner.{domain}"));
        let owner = reseller.api.get(&format!("{}/people", reseller.path)).string("/items/0/id");
        Value::from_iter(ids.chain([
            ("reseller", reseller.id),
            ("resellers_key", reseller.api.key),
            ("resellers_owner", owner),
            ("customer", tenant.id),
            ("domain", domain.into()),
            ("administrator", account),
        ]))
    });
    let cloud = panel.customer("Cloud", "cloud.example");
    let setup = json!({
        "microsoft": { "customer": cloud.id, "directory": panel.idle_directory(&cloud, "tenant.example") },
        "url": format!("https://{}", panel.endpoint.address(panel.nodes.wait_leader())),
        "key": panel.api().key,
        "relay_port": panel.server_port(),
        "customers": customers,
        "outage": panel.furnish_outage(),
        "directory": directory.settings(),
        "sso": issuer.settings(),
    });
    let script = concat!(env!("CARGO_MANIFEST_DIR"), "/api/conformance.py");
    let status =
        Command::new(python).args(["-B", script, &setup.to_string()]).current_dir(panel.nodes.dir()).status();
    assert!(status.unwrap().success(), "see the output above");
    assert!(!panel.logs().contains("panicked"), "{}", panel.logs());
}
