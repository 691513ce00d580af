//! Checks that a node starts its lasting loops through `Background`.

use super::tokens::{lex, without_tests};
use super::tree::{assert_none, read_all};

const FOLDERS: [&str; 4] = ["control/", "node/", "panel/", "relay/"];
/// The most plain spawns in each file of `src/`. List only work that ends, or is watched otherwise.
const PLAIN_SPAWNS: &[(&str, usize)] = &[
    ("control/admin/renewal_server.rs", 1),
    ("control/admin/server.rs", 1),
    ("control/customers/login_limits.rs", 1),
    ("control/customers/mailboxes.rs", 1),
    ("control/directory/ldap.rs", 1),
    ("control/operations/audit_recorder.rs", 2),
    ("control/operations/drain.rs", 1),
    ("control/operations/journal_answers.rs", 1),
    ("control/operations/members.rs", 1),
    ("control/operations/tunnel.rs", 1),
    ("panel/server.rs", 3),
    ("node/expired.rs", 1),
    ("node/mail_service.rs", 1),
    ("node/mod.rs", 3),
    ("node/watchdog.rs", 1),
    ("relay/background/mod.rs", 2),
    ("relay/deliver/callout/callouts.rs", 1),
    ("relay/deliver/leader_actions/operator.rs", 2),
    ("relay/deliver/leader_actions/operator_bounce.rs", 2),
    ("relay/deliver/leader_loop.rs", 1),
    ("relay/deliver/tls/report_sender.rs", 1),
    ("relay/deliver/tls/sts_cache.rs", 1),
    ("relay/dns/reverse.rs", 1),
    ("relay/fleet/first_copy.rs", 1),
    ("relay/fleet/greylist.rs", 1),
    ("relay/fleet/link/client.rs", 1),
    ("relay/fleet/link/server.rs", 2),
    ("relay/maillog/mod.rs", 1),
    ("relay/maillog/spool.rs", 1),
    ("relay/receive/client_name.rs", 1),
    ("relay/receive/limits/admission.rs", 1),
    ("relay/receive/listener.rs", 1),
    ("relay/receive/message_reader.rs", 2),
    ("relay/receive/plain_http.rs", 1),
    ("relay/receive/policy/dnsbl.rs", 1),
    ("relay/trace/journal.rs", 1),
];

/// Counts the tasks and threads whose work does not come from `background`.
fn plain_spawns(text: &str) -> usize {
    let words = Vec::from_iter(without_tests(&lex(text)).iter().map(|token| token.text));
    let is_plain = |at: &usize| match &words[*at..] {
        ["." | "::", "spawn" | "spawn_local", "(", work @ ..] => {
            !matches!(work, [")" | "background", ..] | ["self", ".", "background", ..])
        }
        _ => false,
    };
    (0..words.len()).filter(is_plain).count()
}

#[test]
fn lasting_loops_are_background_jobs() {
    let mut offenders = Vec::new();
    for (path, text) in read_all("rs") {
        let Some(file) = path.strip_prefix("src/") else { continue };
        let is_test = file.ends_with("tests.rs") || file.contains("/tests/");
        let allowed = PLAIN_SPAWNS.iter().find(|it| it.0 == file).map_or(0, |it| it.1);
        if FOLDERS.iter().any(|folder| file.starts_with(folder)) && !is_test && plain_spawns(&text) > allowed
        {
            offenders.push(format!("{path}: use Background::start, or list a short task in PLAIN_SPAWNS"));
        }
    }
    assert_none(&offenders);
}

#[test]
fn a_plain_spawn_is_caught() {
    assert_eq!(plain_spawns("tokio::spawn(run()); tasks.spawn(self.run());"), 2);
    assert_eq!(plain_spawns("tokio::spawn(background.vital(a, b)); command.spawn();"), 0);
}
