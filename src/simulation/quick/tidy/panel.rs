//! Checks that the panel reaches the node only through `customers`, and escapes all text.

use super::modules::{ModuleTree, Reference, TestCode};
use super::tree::{Sources, assert_none, forged, read_all};

/// Files with the handles that read or change the cluster's state without authorisation.
const OUT_OF_BOUNDS: [&str; 8] = [
    "src/control/admin/",
    "src/relay/deliver/engine.rs",
    "src/control/operations/context.rs",
    "src/core/queue/state.rs",
    "src/relay/receive/intake.rs",
    "src/tenancy/transaction.rs",
    "src/tenancy/view.rs",
    "src/events/trace/journal.rs",
];
/// Ways to rights without credentials, and to unescaped HTML.
const FORBIDDEN_WORDS: [&str; 3] = ["operator_caller", "holdfast_cluster::Cluster", "PreEscaped"];
/// Files that embed texts from this repository in pages, and may leave those unescaped.
const OWN_TEXTS: [&str; 2] = ["src/panel/assets.rs", "src/panel/manual.rs"];

fn offenders(sources: &Sources) -> Vec<String> {
    let tree = ModuleTree::read(sources, TestCode::Excluded);
    let mut offenders = Vec::new();
    for Reference { module, line, path, .. } in
        tree.references.iter().filter(|r| r.module.first() == Some(&"panel"))
    {
        let target = tree.resolve(module, path).map_or("", |target| tree.files[&target.module]);
        if OUT_OF_BOUNDS.iter().any(|place| target.starts_with(place)) {
            offenders.push(format!("{}:{line}: names {target}", tree.files[module]));
        }
    }
    for (file, text) in sources.iter().filter(|(file, _)| file.starts_with("src/panel/")) {
        let words = if OWN_TEXTS.contains(&&**file) { &FORBIDDEN_WORDS[..2] } else { &FORBIDDEN_WORDS };
        offenders.extend(super::forbidden(file, text, words));
    }
    offenders
}

#[test]
fn the_panel_has_no_rights_of_its_own() {
    let sources = read_all("rs");
    for place in OUT_OF_BOUNDS {
        assert!(sources.keys().any(|file| file.starts_with(place)), "{place} has moved");
    }
    assert_none(&offenders(&sources));
}

#[test]
fn a_way_around_the_caller_is_caught() {
    let sources = forged(&[
        ("src/core/lib.rs", "mod queue;"),
        ("src/core/queue/mod.rs", "mod state; pub use state::Queue;"),
        ("src/core/queue/state.rs", "pub struct Queue;"),
        ("src/control/lib.rs", "mod operations;"),
        ("src/control/operations/mod.rs", "mod context; pub use context::Operations;"),
        ("src/control/operations/context.rs", "pub struct Operations;"),
        (
            "src/panel/lib.rs",
            "use holdfast_control::operations::Operations; fn f() { s.operator_caller() }\nuse holdfast_core::queue::Queue;",
        ),
    ]);
    assert_eq!(
        offenders(&sources),
        [
            "src/panel/lib.rs:1: names src/control/operations/context.rs",
            "src/panel/lib.rs:2: names src/core/queue/state.rs",
            "src/panel/lib.rs: has `operator_caller`"
        ]
    );
}
