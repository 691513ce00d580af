//! Replays a public corpus in the order of its dates through a cluster that trains by itself.
//!
//! A tenth of the spam goes to traps. Five customers get the rest, and report the wanted mail that
//! they release. `--no-capture` shows the curve. The default model was taught this corpus, so the
//! cluster starts from one that knows only the written samples.

use std::path::Path;

use jepsen_style_tests::panel::Panel;
use jepsen_style_tests::panel::filter::{PROTECTION_LEVEL, STRANGER, section, without_rate_limit};
use jepsen_style_tests::panel::smarthost::Submitter;
use jepsen_style_tests::peers::scanners::{Rspamd, corpus};
use jepsen_style_tests::run::sender::Client;
use serde_json::{Value, json};

use crate::common::authentication::said;

const STEP: usize = 750;
/// Rules that match the replay's envelope and age, and no message's content.
const OF_THE_REPLAY: [&str; 4] =
    ["DATE_IN_PAST", "FORGED_RECIPIENTS", "FORGED_SENDER", "HFILTER_HOSTNAME_UNKNOWN"];

/// Returns the first time in a message, such as `22 Aug 2002 07:36:16`, in a form that sorts.
fn first_time(message: &str) -> Option<(u16, usize, u8, String)> {
    let months = ["Jan", "Feb", "Mar", "Apr", "May", "Jun", "Jul", "Aug", "Sep", "Oct", "Nov", "Dec"];
    Vec::from_iter(message.split_whitespace().take(1000)).windows(4).find_map(|words| {
        let month = months.iter().position(|it| *it == words[1])?;
        Some((words[2].parse().ok()?, month, words[0].parse().ok()?, words[3].into()))
    })
}

/// Returns each message as SMTP sends it, and whether it is spam, oldest first.
fn messages(corpus: &Path) -> Vec<(String, bool)> {
    let mut all = Vec::new();
    for folder in ["easy-ham-1", "easy-ham-2", "hard-ham-1", "spam-1", "spam-2"] {
        let paths = std::fs::read_dir(corpus.join(folder)).unwrap().map(|it| it.unwrap().path());
        for path in paths.filter(|it| it.extension().is_some_and(|it| it == "txt")) {
            let text = String::from_utf8_lossy(&std::fs::read(path).unwrap()).replace(['\r', '\0'], "");
            let lines = text.lines().skip(usize::from(text.starts_with("From ")));
            let stuffed = lines.map(|it| format!("{}{it}\r\n", if it.starts_with('.') { "." } else { "" }));
            all.push((String::from_iter(stuffed), folder.starts_with("spam")));
        }
    }
    all.sort_by_cached_key(|(message, _)| (first_time(message), message.len()));
    all
}

#[test]
fn a_cluster_with_traps_catches_more_without_a_command() {
    let dir = tempfile::tempdir().unwrap();
    let rules =
        String::from_iter(OF_THE_REPLAY.map(|it| format!("\"{it}\" {{ weight = 0.0; priority = 10; }}\n")));
    let site = format!("group \"replay\" {{ symbols {{ {rules} }} }}");
    let Some((corpus, rspamd)) = corpus().zip(Rspamd::start_with(dir.path(), &site)) else { return };
    let filter =
        section(rspamd.socket(), "".as_ref()) + "traps = [\"@trap.example\"]\ntrain_every = \"3s\"\n";
    let panel = Panel::start_smarthost_with(&|id, text| {
        without_rate_limit(&text) + &filter.replace("\"corpus\"", &format!("\"corpus-{id}\""))
    });
    panel.nodes.wait_level(PROTECTION_LEVEL);
    let seed = Path::new(env!("CARGO_MANIFEST_DIR")).join("../src/filter/rules/seed");
    said(&panel, &format!("filter learn --no-seed --force --ham {0}/ham --spam {0}/spam", seed.display()));
    panel.nodes.route("trap.example", panel.server.address());
    said(&panel, "route set trap.example --filter true");
    let customers = Vec::from_iter((0..5).map(|number| {
        let tenant =
            panel.relayed_customer(&format!("Clinic {number}"), &format!("c{number}.example"), &["ann"]);
        panel.set_filter(
            &tenant,
            json!({ "on": true, "digest_hours": [], "impersonation": "off", "refuse_at": 99 }),
        );
        let admin = panel.key(&panel.administrator(&tenant), &[]);
        admin.patch(&format!("{}/filter", tenant.domain_path), json!({ "share_reports": true })).assert_ok();
        (tenant, admin)
    }));
    let mut spam_so_far = 0;
    let mut curve = Vec::new();
    for (step, part) in messages(&corpus).chunks(STEP).enumerate() {
        // The messages, and those that were kept back, of ham and of spam.
        let mut counts = [[0_usize; 2]; 2];
        for ((message, is_spam), number) in part.iter().zip(step * STEP..) {
            spam_so_far += usize::from(*is_spam);
            let (tenant, admin) = &customers[number % customers.len()];
            let is_trapped = *is_spam && spam_so_far % 10 == 0;
            let to = format!("ann@{}", if is_trapped { "trap.example" } else { &tenant.domain });
            let node = number as u64 % 3 + 1;
            let client = Client::connect_from(number as u16, node, &panel.nodes.smtp(node)).unwrap();
            // A few messages break SMTP's limits.
            let Ok(id) = Submitter(client).send(STRANGER, &to, message) else { continue };
            if is_trapped {
                continue;
            }
            let item = format!("{}/quarantine/{id}-0", tenant.path);
            let is_kept = admin.get(&item).status == 200;
            counts[usize::from(*is_spam)][0] += 1;
            counts[usize::from(*is_spam)][1] += usize::from(is_kept);
            if is_kept && !is_spam {
                admin.post(&format!("{item}/recover?report=true"), Value::Null).assert_ok();
            }
        }
        let [[ham, quarantined], [spam, caught]] = counts;
        println!(
            "after {}: {caught} of {spam} spam caught, {quarantined} of {ham} ham quarantined",
            step * STEP + part.len()
        );
        curve.push(counts);
    }
    println!("{}", said(&panel, "filter model"));
    let later = |label: usize, count: usize| {
        curve[curve.len() / 2..].iter().map(|it| it[label][count]).sum::<usize>()
    };
    assert!(later(1, 1) * 4 > later(1, 0) && later(0, 1) * 50 < later(0, 0), "{curve:?}");
}
