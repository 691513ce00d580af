//! The page of exit statuses, made from the node's constants and the help of each command.

use std::path::Path;

use super::markdown::{head, prose, section};
use super::source::{between, code, constant, helps, options, read};

const INTRODUCTION: &str = "Scripts and service managers can rely on these statuses.";
const CHECKS: &str = "These commands also report their finding in the exit status.";
const DRILLS: &str = "A drill that is refused before any fault exits with 1, and writes no report.";
const VERDICTS: [(&str, &str); 3] = [
    ("Kept", "The test mail showed every promise to be kept, and no other mail was seen to break one."),
    ("Broken", "A promise was broken."),
    ("Unchecked", "No broken promise was seen, but a check could not be made or the drill was interrupted."),
];

/// Returns the text of `docs/reference/exit-statuses.md`.
pub(super) fn page(root: &Path) -> String {
    let drill = code(root, "src/cli/drill.rs");
    let statuses = between(&drill, "ExitCode::from(match summary.verdict {", "}");
    let verdicts = VERDICTS.map(|(name, meaning)| {
        let status = between(statuses, &format!("Verdict::{name} => "), ",");
        vec![status.into(), format!("`{}`", name.to_lowercase()), meaning.into()]
    });
    head("Exit statuses", "the help of the commands, and the constants of the node", INTRODUCTION)
        + &section("All commands", "", &["Status", "Meaning"], &general(root))
        + &section("Checks", CHECKS, &["Command", "Meaning"], &checks(root))
        + &section("Drills", DRILLS, &["Status", "`verdict` in JSON", "Meaning"], &verdicts)
}

fn general(root: &Path) -> Vec<Vec<String>> {
    let node = code(root, "src/node/lib.rs");
    let removal = code(root, "src/node/removal.rs");
    let rows = [
        ["0", "The command succeeded, or a node was stopped by SIGTERM."],
        ["1", "A command or check failed, or a node could not run. The output says why."],
        ["2", "The command line is wrong."],
        [
            "3",
            "A change may or may not have happened, so check before you repeat it. In a fleet, a change may \
             also not have reached every datacenter.",
        ],
        [
            constant(&node, "EXIT_DISK"),
            "A node stopped because a disk write, a sync, Raft consensus or a vital background job failed. \
             Check the disk and the kernel log, then restart it.",
        ],
        [
            constant(&removal, "EXIT_STATUS"),
            "A node stopped because it is no longer a member of the cluster. Do not restart it.",
        ],
    ];
    rows.map(|row| row.map(String::from).to_vec()).into()
}

/// Finds each sentence that begins with "Exit with" in the help of a command or of an option.
fn checks(root: &Path) -> Vec<Vec<String>> {
    let commands = read(root, "docs/reference/commands.md");
    let mut rows = Vec::new();
    for (name, help) in helps(&commands) {
        let about = help.split("Usage:").next().unwrap_or_default().trim().replace('\n', " ");
        for (usage, text) in [(String::new(), about)].into_iter().chain(options(help)) {
            let Some((before, condition)) = text.split_once("Exit with ") else { continue };
            let command = format!("holdfast {name} {usage}");
            let meaning = format!("{before}Exits with {condition}.");
            rows.push(vec![format!("`{}`", command.trim_end()), prose(root, &meaning)]);
        }
    }
    rows
}
