//! Trying and fitting rules, and the consent without which no mail reaches a corpus.

use jepsen_style_tests::panel::Panel;
use jepsen_style_tests::panel::filter::letter;
use jepsen_style_tests::peers::scanners::{Rspamd, corpus};
use jepsen_style_tests::run::nodes::holdfast;
use jepsen_style_tests::tools::{files_contain, wait_for};
use serde_json::{Value, json};

#[test]
fn a_harmful_change_fails_and_fitted_scores_catch_more() {
    let dirs = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let (Some(corpus), [Some(old), Some(mut new)]) =
        (corpus(), dirs.each_ref().map(|it| Rspamd::start(it.path())))
    else {
        return;
    };
    let run = |words: &str| {
        // Scores are tried on other mail than they were fitted to.
        let [ham, spam] =
            if words.starts_with("try") { ["easy-ham-2", "spam-1"] } else { ["easy-ham-1", "spam-2"] };
        let line =
            format!("filter {words} --ham {0}/{ham} --spam {0}/{spam} --limit 150 --json", corpus.display());
        let output = holdfast(&Vec::from_iter(line.split(' ')));
        (output.status.code(), serde_json::from_slice::<Value>(&output.stdout).unwrap_or_default())
    };
    let scores = new.socket().with_file_name("scores.conf");
    let fitted = dirs[0].path().join("fitted");
    let trial = format!("try --no-model {} {}", old.socket().display(), new.socket().display());
    assert_eq!(run(&trial).0, Some(0));

    std::fs::write(&scores, "symbols { \"MIME_GOOD\" { weight = 20.0; priority = 10; } }\n").unwrap();
    new.restart();
    let (code, result) = run(&trial);
    assert!(code == Some(1) && result["newly_quarantined"][0].to_string().contains("MIME_GOOD"), "{result}");

    let rescore = format!("rescore {} --out {}", old.socket().display(), fitted.display());
    assert_eq!([(); 2].map(|()| run(&rescore).0), [Some(0), Some(1)], "no file is overwritten");
    assert!(std::fs::read_to_string(&fitted).unwrap().contains("HOLDFAST_BANNED_ATTACHMENT"));
    std::fs::copy(fitted, scores).unwrap();
    new.restart();
    let (_, result) = run(&trial);
    assert!(result["new"]["spam_caught"].as_u64() > result["old"]["spam_caught"].as_u64(), "{result}");
    new.kill();
    assert_eq!(run(&trial).0, Some(1));
}

#[test]
fn reports_are_kept_only_while_the_customer_consents() {
    let panel = Panel::start_with_every_feature(&|_, text| text);
    let acme = panel.customer("Acme", "acme.example");
    let falcon = panel.restricted_customer("Falcon", "falcon.example");
    let [admin, restricted] = [&acme, &falcon].map(|tenant| {
        panel.furnish_filter(tenant);
        panel.key(&panel.administrator(tenant), &[])
    });
    let filter = format!("{}/filter", acme.domain_path);
    let consent = || json!({ "share_reports": true });
    let has = |label: &str, text: &str| {
        files_contain(&panel.nodes.dir().join("corpus").join(label), text.as_bytes())
    };
    let report = |subject: &str, query: &str| {
        let item = panel.quarantine("info@acme.example", subject);
        admin.post(&format!("{}/quarantine/{item}/recover{query}", acme.path), Value::Null).assert_ok();
        admin.post(
            &format!("{filter}/reports"),
            json!({ "label": "spam", "message": letter("a@acme.example", subject, "") }),
        );
        ["ham", "spam"].map(|label| has(label, subject))
    };
    panel.api().patch(&filter, consent()).assert_status(403);
    for wish in [consent(), json!({ "profile": "full" })] {
        restricted.patch(&format!("{}/filter", falcon.domain_path), wish).assert_status(422);
    }
    assert_eq!(report("Before", "?report=true"), [false; 2]);
    admin.patch(&filter, consent()).assert_ok();
    assert_eq!([report("Unasked", ""), report("During", "?report=true")], [[false, true], [true; 2]]);
    let item = panel.quarantine("info@acme.example", "Staff");
    let by_staff =
        panel.api().post(&format!("{}/quarantine/{item}/recover?report=true", acme.path), Value::Null);
    assert!(by_staff.body.contains("No copy was kept") && !has("ham", "Subject: Staff"), "{by_staff}");
    admin.patch(&filter, json!({ "share_reports": false })).assert_ok();
    wait_for("the erasure", || !has("", "Subject"));
}
