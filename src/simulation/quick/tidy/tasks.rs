//! Checks that a node starts its lasting loops through `Background`, and that they wait through it.

use super::tokens::{lex, without_tests};
use super::tree::{assert_none, read_all};

const FOLDERS: [&str; 9] =
    ["base/", "control/", "events/", "filter/", "fleet/", "node/", "panel/", "relay/", "tenancy/"];
/// The most plain spawns in each file of `src/`. List only work that ends, or is watched otherwise.
const PLAIN_SPAWNS: &[(&str, usize)] = &[
    ("base/background/mod.rs", 2),
    ("base/dns/reverse.rs", 1),
    ("control/admin/renewal_server.rs", 1),
    ("control/admin/server.rs", 1),
    ("control/customers/login_limits.rs", 1),
    ("control/customers/mailboxes.rs", 1),
    ("control/directory/ldap.rs", 1),
    ("control/operations/audit_recorder/mod.rs", 2),
    ("control/operations/drain.rs", 1),
    ("control/operations/journal_answers.rs", 1),
    ("control/operations/members.rs", 1),
    ("control/operations/tunnel.rs", 1),
    ("events/maillog/mod.rs", 1),
    ("events/maillog/spool.rs", 1),
    ("events/trace/journal.rs", 1),
    ("fleet/first_copy.rs", 1),
    ("fleet/greylist.rs", 1),
    ("fleet/link/client.rs", 1),
    ("fleet/link/server.rs", 2),
    ("node/expired.rs", 1),
    ("node/mail_service.rs", 1),
    ("node/lib.rs", 3),
    ("node/watchdog.rs", 1),
    ("panel/server.rs", 3),
    ("relay/deliver/callout/callouts.rs", 1),
    ("relay/deliver/leader_actions/operator.rs", 2),
    ("relay/deliver/leader_actions/operator_bounce.rs", 2),
    ("relay/deliver/leader_loop.rs", 1),
    ("relay/deliver/tls/report_sender.rs", 1),
    ("relay/deliver/tls/sts_cache.rs", 1),
    ("relay/receive/client_name.rs", 1),
    ("relay/receive/limits/admission.rs", 1),
    ("relay/receive/listener.rs", 1),
    ("relay/receive/pieces.rs", 2),
    ("relay/receive/plain_http.rs", 1),
    ("relay/receive/policy/dnsbl.rs", 1),
];
/// The most sleeps within loops in each file of `src/`. List only those of a request, of work at hand,
/// after a failure, or of a loop that must keep its own time.
const PLAIN_SLEEPS: &[(&str, usize)] = &[
    ("base/background/mod.rs", 1),
    ("control/admin/forward.rs", 1),
    ("control/admin/renewal_server.rs", 1),
    ("control/admin/server.rs", 1),
    ("control/customers/directories/manage.rs", 1),
    ("control/customers/directories/run.rs", 1),
    ("control/customers/egress.rs", 1),
    ("control/customers/quarantine/operator.rs", 1),
    ("control/directory/graph.rs", 1),
    ("control/operations/audit.rs", 1),
    ("control/operations/datacenters/states.rs", 2),
    ("control/operations/datacenters/survey.rs", 1),
    ("control/operations/drain.rs", 1),
    ("control/operations/primary.rs", 1),
    ("control/operations/queue_change.rs", 1),
    ("control/operations/routes.rs", 3),
    ("control/operations/steering/publish.rs", 2),
    ("control/operations/steering/task.rs", 1),
    ("control/operations/trace.rs", 1),
    ("events/maillog/spool.rs", 1),
    ("events/trace/journal.rs", 1),
    ("fleet/batches.rs", 2),
    ("fleet/comparison.rs", 3),
    ("fleet/context.rs", 1),
    ("fleet/dispatch.rs", 1),
    ("fleet/first_copy.rs", 2),
    ("fleet/link/server.rs", 1),
    ("fleet/settings/confirm.rs", 3),
    ("fleet/settings/task.rs", 1),
    ("fleet/takeover.rs", 4),
    ("node/feature_level.rs", 1),
    ("node/mail_service.rs", 1),
    ("node/reload.rs", 1),
    ("node/supervisor.rs", 1),
    ("node/watchdog.rs", 1),
    ("panel/server.rs", 1),
    ("relay/deliver/in_flight.rs", 2),
    ("relay/deliver/leader_actions/operator_bounce.rs", 1),
    ("relay/deliver/leader_loop.rs", 3),
    ("relay/deliver/leadership.rs", 1),
    ("relay/deliver/results/last_results.rs", 1),
    ("relay/deliver/worker/mod.rs", 1),
    ("relay/deliver/worker/claims.rs", 1),
    ("relay/receive/intake.rs", 1),
    ("relay/receive/listener.rs", 1),
    ("relay/receive/plain_http.rs", 1),
    ("relay/receive/policy/greylist.rs", 1),
];

fn runs_in_node(file: &str) -> bool {
    let is_test = file.ends_with("tests.rs") || file.contains("/tests/");
    FOLDERS.iter().any(|folder| file.starts_with(folder)) && !is_test
}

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
        let Some(file) = path.strip_prefix("src/").filter(|file| runs_in_node(file)) else { continue };
        let allowed = PLAIN_SPAWNS.iter().find(|it| it.0 == file).map_or(0, |it| it.1);
        if plain_spawns(&text) > allowed {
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

/// Counts the timers within loops that `Background` knows nothing of.
fn plain_sleeps(text: &str) -> usize {
    let words = Vec::from_iter(without_tests(&lex(text)).iter().map(|token| token.text));
    // For each open brace, whether it begins the body of a loop.
    let mut blocks = Vec::new();
    let mut is_loop_next = false;
    let mut count = 0;
    for at in 0..words.len() {
        match words[at..] {
            ["loop" | "while", ..] => is_loop_next = true,
            ["{", ..] => blocks.push(std::mem::take(&mut is_loop_next)),
            ["}", ..] => _ = blocks.pop(),
            ["sleep" | "sleep_until" | "tick", "(", ..] if blocks.contains(&true) => count += 1,
            _ => {}
        }
    }
    count
}

#[test]
fn idle_loops_wait_for_changes() {
    let mut offenders = Vec::new();
    for (path, text) in read_all("rs") {
        let Some(file) = path.strip_prefix("src/").filter(|file| runs_in_node(file)) else { continue };
        let allowed = PLAIN_SLEEPS.iter().find(|it| it.0 == file).map_or(0, |it| it.1);
        if plain_sleeps(&text) > allowed {
            offenders.push(format!("{path}: rest on a `Watch`, or list a passing wait in PLAIN_SLEEPS"));
        }
    }
    assert_none(&offenders);
}

#[test]
fn a_sleep_in_a_loop_is_caught() {
    assert_eq!(plain_sleeps("loop { if a { sleep(b).await } } while c { ticks.tick().await; }"), 2);
    assert_eq!(plain_sleeps("loop { watch.rest(a).await } sleep(b).await;"), 0);
}
