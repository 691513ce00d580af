//! Scanners that are stopped, killed or lying: no mail passes unmarked, and no light stays green.

use jepsen_style_tests::panel::filter::letter;
use jepsen_style_tests::peers::odd_scanner::{GTUBE, SUSPICIOUS, http};
use jepsen_style_tests::peers::scanners::Daemon;
use jepsen_style_tests::tools::wait_for;
use serde_json::json;

use super::{ANN, Site, arrived, assert_has, said, virus};

const AWAY: &str = "UNCHECKED; reason=filter away";

fn wait_status(site: &Site, text: &str) {
    wait_for(text, || said(&site.panel, "status").contains(text));
}

fn outage(name: &str, scanner: fn(&mut Site) -> &mut Daemon) {
    let Some(mut site) = Site::start() else { return };
    let clean = letter(ANN, "Results", "They are ready.");
    site.panel.nodes.route("itar.example", site.panel.server.address());
    wait_status(&site, "6 of 6 scanners work");
    assert_has(
        &said(&site.panel, "doctor"),
        &["`local` finds the sample of spam", "`local` has no network", "clamd lacks the official"],
    );
    scanner(&mut site).freeze();
    let began = std::time::Instant::now();
    site.expect(&clean, "451 4.7.1");
    println!("a stopped {name}: 451 after {:.1?}", began.elapsed());
    scanner(&mut site).kill();
    site.expect(&clean, "451 4.7.1");
    wait_status(&site, "3 of 6 scanners work");
    assert!(!site.panel.nodes.ask(&["status", "--check"]).status.success());
    assert_has(&said(&site.panel, "doctor"), &[&format!("the scanner `{name}` at "), "cannot be reached"]);
    let status = |site: &Site| site.panel.api().get(&site.acme.domain_path).json()["status"].to_string();
    wait_for("the domain's status", || status(&site).contains("interrupted"));
    let page =
        |site: &Site| site.panel.superuser().browser.open(&format!("{}/filter", site.acme.domain_path));
    page(&site).assert_text("One of our scanners is down. We take no new mail");
    let Some(metrics) = site.panel.nodes.metrics(1) else { return };
    // Only official signatures have a date.
    assert_has(&metrics, &crate::tools::monitoring::FILTER_GAUGES[..5]);
    assert_has(&metrics, &[&format!("holdfast_scanner_up{{scanner=\"{name}\"}} 0")]);
    site.send_at(1, "through@itar.example", &clean).unwrap();
    arrived(&site.panel, "through");
    site.set(json!({ "if_away": "pass" }));
    site.expect(&clean, AWAY);
    assert_has(&status(&site), &["mail passes marked UNCHECKED"]);
    page(&site).assert_text("may contain spam, programs or viruses");
    let (kept, warning) = match name {
        "local" => (virus(), "may do harm: its class is virus"),
        _ => (letter(ANN, "Offer", SUSPICIOUS), ""),
    };
    if name == "clamd" {
        site.expect(&letter(ANN, "Buy", GTUBE), "550");
    }
    let first = site.panel.mails(ANN).len();
    let item = site.send_at(1, ANN, &kept).unwrap() + "-0";
    assert_eq!(site.quarantine(&format!("/{item}")).json()["unchecked"], "filter away");
    assert_has(&said(&site.panel, &format!("trace {item}")), &["not wholly scanned: filter away"]);
    assert_has(&said(&site.panel, &format!("quarantine recover {item}")), &[warning, "1 recipient released"]);
    assert_has(&site.panel.wait_mail(ANN, first).header, &["X-Holdfast-Filter: recovered", AWAY]);
    // After a reboot the scanner is merely late, so nothing passes it.
    site.panel.nodes.stop(1);
    site.panel.nodes.start(1);
    site.panel.nodes.wait_open(1);
    site.panel.nodes.wait_healthy();
    assert_has(&site.fate_at(1, &clean), &["451 4.7.1"]);
    scanner(&mut site).restart();
    wait_status(&site, "6 of 6 scanners work");
    site.expect(&clean, "clean");
}

#[test]
fn rspamd_is_stopped_and_killed() {
    outage("local", |site| &mut site.rspamd);
}

#[test]
fn clamd_is_stopped_and_killed() {
    outage("clamd", |site| &mut site.clamd);
}

#[test]
fn a_lying_scanner_lets_nothing_pass_unmarked() {
    let Some(site) = Site::start() else { return };
    let zero = r#"{"score":0,"action":"no action","symbols":{}}"#;
    let lies = [
        (0, "nonsense\r\n\r\n".into()),
        (0, http("{}")),
        (0, http(zero).replace("200 OK", "500 No")),
        (0, http(&zero.replace("no action", "soft reject"))),
        (0, http(&zero.replace("{}", "{},\"is_skipped\":true"))),
        (1, "OK\0".into()),
        (1, "stream: OK".into()),
        (1, "stream: Can't allocate memory ERROR\0".into()),
    ];
    let fate = |scanner: usize, answer: &str| {
        site.taps[scanner].lie(&format!("Poison {scanner}"), answer);
        site.fate_at(2, &letter(ANN, "Results", &format!("Poison {scanner}")))
    };
    // A file that clamd cannot parse is no outage, however often it comes.
    for _ in 0..4 {
        assert_eq!(fate(1, "stream: Can't parse data ERROR\0"), "quarantined as unscannable");
    }
    for (if_away, expected) in [("pass", AWAY), ("wait", "451 4.7.1")] {
        site.set(json!({ "if_away": if_away }));
        lies.iter()
            .for_each(|(scanner, answer): &(_, String)| assert_has(&fate(*scanner, answer), &[expected]));
    }
    // Its probes pass, so only the mail shows the fault.
    wait_status(&site, "its scanner `clamd` gives an answer that is no result");
    assert_eq!([0, 1].map(|scanner| fate(scanner, "")), ["quarantined as unscannable"; 2]);
    site.taps[0].lie("", &http(zero));
    wait_status(&site, "takes the standard sample of spam, GTUBE, for clean");
    assert_has(&site.fate_at(2, &letter(ANN, "Buy", GTUBE)), &["451 4.7.1"]);
}
