//! Ordinary mail passes the real scanners, and no single rule that nobody has reviewed stops any.

#[path = "../../../../src/filter/rules/everyday/mod.rs"]
mod mail;

use jepsen_style_tests::panel::filter::letter;
use jepsen_style_tests::tools::wait_for;
use serde_json::json;

use super::{ANN, Site};

#[test]
fn mail_in_twenty_languages_from_the_usual_programs_passes_with_and_without_the_model() {
    let Some(site) = Site::start() else { return };
    for learned in [true, false] {
        site.set(json!({ "learned": learned }));
        site.panel.api().on(1).get("/customers").assert_ok();
        let mut client = site.panel.stranger(1);
        let is_kept = |(_, message): &(String, String)| {
            let sent = client.send(mail::FROM, mail::TO, message);
            sent.map_or(true, |id| site.quarantine(&format!("/{id}-0")).status == 200)
        };
        let kept = Vec::from_iter(mail::messages().into_iter().filter(is_kept).map(|it| it.0));
        assert_eq!(kept, [""; 0], "learned: {learned}");
    }
    let signed = "Content-Transfer-Encoding: base64\r\n\r\nMIAGCSqGSIb3DQEHAqCAMIACAQExADCABgkqhkiG9w0BBwGggAQEDQpIaQAAAAAxAAAAAAAAAA==";
    let wrapped = letter(ANN, "Signed", "").replace(
        "text/plain\r\n\r\n",
        &format!("application/pkcs7-mime; smime-type=signed-data\r\n{signed}"),
    );
    site.expect(&wrapped, "UNCHECKED");
    // Both rspamd and we notice the address in the name.
    let shared = letter(ANN, "A document was shared with you", "You can now edit the rota.")
        .replace("Example Laboratory", "\"bob@acme.example (via Files)\"");
    site.expect(&shared, "impersonation");
    assert!(!site.panel.nodes.maillog(1).contains("SPOOF_DISPLAY_NAME"));
}

/// Returns the fate of a message once the node has found rspamd again.
fn fate(site: &Site) -> String {
    let mut fate = String::new();
    wait_for("the scanner", || {
        fate = site.fate_at(1, &letter(ANN, "Results", "They are normal."));
        !fate.starts_with("451")
    });
    fate
}

/// The rule stands for one that a new release brings.
#[test]
fn a_rule_that_nobody_has_reviewed_cannot_quarantine() {
    let Some(mut site) = Site::start() else { return };
    site.set(json!({ "learned": false }));
    let rules = site.rspamd.socket().with_file_name("holdfast.lua");
    let new = "rspamd_config:register_symbol { name = 'NEW_RULE', score = 12, callback = function(task)\n\
               return task:get_subject() == 'Results', 3 end }\n";
    std::fs::write(&rules, new.to_owned() + &std::fs::read_to_string(&rules).unwrap()).unwrap();
    site.rspamd.restart();
    assert!(fate(&site).starts_with("clean"));
    assert!(site.panel.nodes.maillog(1).contains("NEW_RULE"));
    let reviewed = "group \"own\" { symbols { \"NEW_RULE\" { weight = 3.0; priority = 10; } } }\n";
    std::fs::write(rules.with_file_name("site.conf"), reviewed).unwrap();
    site.rspamd.restart();
    assert_eq!(fate(&site), "quarantined as spam");
}
