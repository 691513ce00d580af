//! `route set` changes only what is named.

use std::os::unix::fs::PermissionsExt;
use std::process::Output;
use std::time::Duration;

use jepsen_style_tests::checkers::history::Outcome;
use jepsen_style_tests::run::nodes::{Nodes, holdfast};
use jepsen_style_tests::run::sender::{Client, message};
use jepsen_style_tests::tools::wait_for;
use serde_json::{Value, json};

const PIN: &str = "abababababababababababababababababababababababababababababababab";

/// Runs `route set` with the words of `line`.
fn run(nodes: &Nodes, line: &str) -> Output {
    nodes.insist(&["route", "set"].into_iter().chain(line.split(' ')).collect::<Vec<_>>())
}

/// Runs a `route set` that must succeed, and returns its JSON.
fn set(nodes: &Nodes, line: &str) -> Value {
    let output = run(nodes, &format!("{line} --json"));
    assert!(output.status.success(), "{line}: {output:?}");
    serde_json::from_slice(&output.stdout).unwrap()
}

fn assert_refused(nodes: &Nodes, line: &str, remedy: &str) {
    let output = run(nodes, line);
    assert_eq!(output.status.code(), Some(1), "{line}: {output:?}");
    assert!(String::from_utf8_lossy(&output.stderr).contains(remedy), "{line}: {output:?}");
}

fn assert_noted(nodes: &Nodes, line: &str, note: &str) {
    let output = run(nodes, line);
    assert!(output.status.success(), "{line}: {output:?}");
    assert!(String::from_utf8_lossy(&output.stderr).contains(note), "{line}: {output:?}");
}

/// Returns a domain's row in the leader's `route list`, or null.
fn listed(nodes: &Nodes, domain: &str) -> Value {
    let output = holdfast(&["route", "list", "--json", "--config", &nodes.config(nodes.wait_leader())]);
    assert!(output.status.success(), "{output:?}");
    let rows = serde_json::Deserializer::from_slice(&output.stdout).into_iter::<Value>();
    rows.map(Result::unwrap).find(|row| row["domain"] == domain).unwrap_or_default()
}

#[test]
fn route_set_changes_only_what_is_named() {
    let mut nodes =
        Nodes::prepare(|_, text| text.replace("[delivery]", "[delivery]\ncredentials = \"logins\""));
    let logins = nodes.dir().join("logins");
    std::fs::write(&logins, "login.example user:password\n").unwrap();
    std::fs::set_permissions(&logins, PermissionsExt::from_mode(0o600)).unwrap();
    (1..=3).for_each(|id| nodes.start(id));
    nodes.wait_accepting();
    nodes.wait_level(9);
    each_option_is_kept_changed_and_reset(&nodes);
    both_states_are_printed(&nodes);
    contradictions_change_nothing(&nodes);
    concurrent_changes_all_count(&nodes);
    logins_and_held_routes_get_a_note(&nodes);
    names_may_be_typed_in_any_form(&nodes);
    limits_are_kept_changed_and_reset(&nodes);
}

#[test]
fn route_set_survives_leader_changes() {
    let nodes = Nodes::start_all("127.0.0.1:1");
    let config = nodes.config(1);
    let transfers = std::thread::spawn(move || {
        let transfer = || {
            std::thread::sleep(Duration::from_millis(400));
            holdfast(&["cluster", "transfer", "--config", &config]).status.success()
        };
        (0..12).filter(|_| transfer()).count()
    });
    let mut routes = Vec::new();
    while !transfers.is_finished() {
        let domain = format!("d{}.example", routes.len());
        let mut route = Value::Null;
        for option in ["--mx", "--tls=require"] {
            // `Nodes::insist` would hide a failure by repeating the command.
            let output = nodes.ask(&["route", "set", &domain, option, "--json"]);
            assert!(output.status.success(), "{domain} {option}: {output:?}");
            let answer: Value = serde_json::from_slice(&output.stdout).unwrap();
            assert_eq!(answer["was"], route, "{domain} {option}");
            route = answer["now"].clone();
        }
        routes.push((domain, route));
    }
    assert!(transfers.join().unwrap() >= 3, "too few leader changes");
    for (domain, route) in routes {
        wait_for("the route to be listed", || listed(&nodes, &domain) == route);
    }
}

fn each_option_is_kept_changed_and_reset(nodes: &Nodes) {
    let all = format!("--tls verify --tls-min 1.3 --pin {PIN} --lmtp --greylist --lifetime 1h");
    let mut expected = json!({
        "domain": "a.example", "held": false, "to": ["old.example:24"], "mx": false, "tls": "verify",
        "tls_min": "1.3", "pins": [PIN], "protocol": "lmtp", "greylist": true, "lifetime_s": 3600,
    });
    let created = set(nodes, &format!("A.example --to old.example {all}"));
    assert_eq!(created, json!({ "was": null, "now": expected, "notes": [] }));
    let defaults = json!({
        "tls": "opportunistic", "tls_min": "1.2", "pins": [], "protocol": "smtp", "greylist": false,
        "lifetime_s": null,
    });
    for (options, changed) in [
        ("--to new.example", json!({ "to": ["new.example:24"] })),
        ("--to new.example:2003", json!({ "to": ["new.example:2003"] })),
        ("--no-lmtp", json!({ "protocol": "smtp" })),
        ("--lmtp", json!({ "protocol": "lmtp" })),
        ("--no-greylist", json!({ "greylist": false })),
        ("--greylist", json!({ "greylist": true })),
        ("--lifetime default", json!({ "lifetime_s": null })),
        ("--lifetime 2h", json!({ "lifetime_s": 7200 })),
        ("--tls-min 1.2", json!({ "tls_min": "1.2" })),
        ("--tls-min 1.3", json!({ "tls_min": "1.3" })),
        ("--no-pin", json!({ "pins": [] })),
        ("--tls opportunistic", json!({ "tls": "opportunistic" })),
        ("--tls verify", json!({ "tls": "verify" })),
        ("--mx --no-lmtp", json!({ "to": [], "mx": true, "protocol": "smtp" })),
        ("--to new.example", json!({ "to": ["new.example:25"], "mx": false })),
        (format!("--pin {PIN}").as_str(), json!({ "pins": [PIN] })),
        ("--replace --to new.example", defaults),
    ] {
        let answer = set(nodes, &format!("a.example {options}"));
        assert_eq!(answer["was"], expected, "{options}");
        for (key, value) in changed.as_object().unwrap() {
            expected[key] = value.clone();
        }
        assert_eq!(answer["now"], expected, "{options}");
    }
    assert_eq!(listed(nodes, "a.example"), expected);
}

fn both_states_are_printed(nodes: &Nodes) {
    let printed = |line| String::from_utf8(run(nodes, line).stdout).unwrap();
    let old = "b.example  to old.example:25  tls verify";
    let new = "b.example  to MX  tls verify";
    assert_eq!(printed("b.example --to old.example --tls verify"), format!("was: no route\nnow: {old}\n"));
    assert_eq!(printed("b.example --mx"), format!("was: {old}\nnow: {new}\n"));
}

fn contradictions_change_nothing(nodes: &Nodes) {
    assert_refused(nodes, "c.example --greylist", "needs --to or --mx");
    assert_refused(nodes, &format!("c.example --to old.example --pin {PIN}"), "needs --tls verify");
    assert_refused(nodes, "c.example --to old.example:25 --lmtp", "never port 25");
    assert_eq!(listed(nodes, "c.example"), Value::Null);
    let created = set(nodes, &format!("c.example --to old.example --lmtp --tls verify --pin {PIN}"));
    for (options, remedy) in [
        ("--tls require", "add --no-pin"),
        ("--mx", "add --no-pin"),
        ("--mx --no-pin", "add --no-lmtp"),
        ("--to new.example:25", "add --no-lmtp"),
        ("--no-lmtp", "name the SMTP hosts with --to"),
        ("--replace", "needs --to or --mx"),
        ("--lifetime 3651d", "3650d is the longest"),
    ] {
        assert_refused(nodes, &format!("c.example {options}"), remedy);
    }
    for line in [
        "c.example",
        "c.example --greylist --no-greylist",
        "c.example --mx --to new.example",
        "c.example --mx --lmtp",
        &format!("c.example --mx --pin {PIN}"),
    ] {
        assert_eq!(run(nodes, line).status.code(), Some(2), "{line}");
    }
    assert_eq!(listed(nodes, "c.example"), created["now"]);
    assert_noted(nodes, "c.example --to new.example", "the pinned keys stay");
}

/// Four commands race to create one route, each with another option.
fn concurrent_changes_all_count(nodes: &Nodes) {
    let options = ["--greylist", "--tls=require", "--tls-min=1.3", "--lifetime=1h"];
    let racing = options.map(|option| {
        let config = nodes.config(1);
        std::thread::spawn(move || {
            holdfast(&["route", "set", "d.example", "--mx", option, "--config", &config])
        })
    });
    for command in racing {
        let output = command.join().unwrap();
        assert!(output.status.success(), "{output:?}");
    }
    let route = listed(nodes, "d.example");
    let found = ["greylist", "tls", "tls_min", "lifetime_s"].map(|key| &route[key]);
    assert_eq!(json!(found), json!([true, "require", "1.3", 3600]));
}

fn logins_and_held_routes_get_a_note(nodes: &Nodes) {
    assert_noted(nodes, "e.example --to login.example", "use --tls verify");
    assert_eq!(set(nodes, "e.example --tls verify")["notes"], json!([]));
    assert_noted(nodes, "e.example --to new.example", "a login for an old host");

    nodes.route("test.example", "127.0.0.1:1");
    let mut client = Client::connect(1, &nodes.smtp(1)).unwrap();
    assert_eq!(client.transact("held", &["r"], &message("held", 500)).outcome, Outcome::Ok);
    assert!(nodes.insist(&["route", "remove", "test.example", "--hold"]).status.success());
    assert_refused(nodes, "test.example --greylist", "needs --to or --mx");
    assert_eq!(listed(nodes, "test.example")["held"], true);
    assert_noted(nodes, "test.example --to 127.0.0.1:1", "a held route keeps only its TLS policy");
}

fn names_may_be_typed_in_any_form(nodes: &Nodes) {
    for (typed, stored) in [
        ("bücher.example", "xn--bcher-kva.example"),
        ("BÜCHER.example.", "xn--bcher-kva.example"),
        ("Typed.Example.", "typed.example"),
        ("@typed.example", "typed.example"),
        (".Bücher.example.", ".xn--bcher-kva.example"),
        ("*.typed.example", ".typed.example"),
    ] {
        set(nodes, &format!("{typed} --to [LocalHost.]:1,[127.0.0.1]:2"));
        assert_eq!(listed(nodes, stored)["to"], json!(["localhost:1", "127.0.0.1:2"]), "{typed}");
        if !stored.starts_with('.') {
            set(nodes, &format!("{stored} --to 127.0.0.1:1"));
            let checked = String::from_utf8(nodes.insist(&["route", "check", typed]).stdout).unwrap();
            assert!(checked.contains(&format!("by the route {stored}")), "{typed}: {checked}");
        }
        assert!(nodes.insist(&["route", "remove", typed]).status.success(), "{typed}");
        assert_eq!(listed(nodes, stored), Value::Null, "{typed}");
    }
    for bad in [".", "*.", "a..example", "a.example..", "user@a.example", "a.*.example"] {
        assert_refused(nodes, &format!("{bad} --mx"), "is no domain");
    }
}

fn limits_are_kept_changed_and_reset(nodes: &Nodes) {
    let limits = |connections: Option<u32>, hourly: u32| json!({ "connections": connections, "messages_per_connection": 20, "messages_per_hour": hourly });
    for (options, expected) in [
        ("--mx --max-connections 2 --max-messages-per-connection 20 --max-rate 5/s", limits(Some(2), 18_000)),
        ("--tls require", limits(Some(2), 18_000)),
        ("--max-connections default --max-rate 30/m", limits(None, 1800)),
        ("--mx --replace", Value::Null),
    ] {
        set(nodes, &format!("limited.example {options}"));
        assert_eq!(listed(nodes, "limited.example")["limits"], expected, "{options}");
    }
    assert_eq!(run(nodes, "limited.example --max-connections 0").status.code(), Some(2));
}
