//! Generates the pages in `docs/reference/` from the source tree, and compares them with the files.
//!
//! `HOLDFAST_BLESS=1 cargo suite reference` rewrites them. `source` reads the tree, `markdown`
//! writes text, and each other file makes the page of its name. Two pages come from elsewhere:
//! `commands.md` from `src/tests.rs`, and `api.md` from `src/panel/api_page.rs`. Rewrite
//! `commands.md` first, because the route options and exit statuses are read from it.
#![expect(clippy::disallowed_methods, reason = "it reads the source tree, and writes the manual")]

mod alerts;
mod exit_statuses;
mod limits;
mod markdown;
mod metrics;
mod permissions;
mod reasons;
mod replies;
mod route_options;
mod settings;
mod source;

use std::path::Path;

/// Fails unless the page `name` is what `generate` returns.
#[track_caller]
fn compare(name: &str, generate: fn(&Path) -> String) {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).ancestors().nth(2).expect("the workspace's root");
    let file = root.join("docs/reference").join(name);
    let page = generate(root);
    if std::env::var_os("HOLDFAST_BLESS").is_some() {
        std::fs::write(&file, &page).unwrap();
    }
    let kept = std::fs::read_to_string(&file).unwrap_or_default();
    let difference = kept.lines().zip(page.lines()).find(|(kept, made)| kept != made);
    assert!(kept == page, "{name} is out of date; run this test with HOLDFAST_BLESS=1: {difference:?}");
}

#[test]
fn the_page_of_alerts_is_current() {
    compare("alerts.md", alerts::page);
}

#[test]
fn the_page_of_exit_statuses_is_current() {
    compare("exit-statuses.md", exit_statuses::page);
}

#[test]
fn the_page_of_limits_is_current() {
    compare("limits.md", limits::page);
}

#[test]
fn the_page_of_metrics_is_current() {
    compare("metrics.md", metrics::page);
}

#[test]
fn the_page_of_permissions_is_current() {
    compare("permissions.md", permissions::page);
}

#[test]
fn the_page_of_reasons_is_current() {
    compare("reasons.md", reasons::page);
}

#[test]
fn the_page_of_replies_is_current() {
    compare("replies.md", replies::page);
}

#[test]
fn the_page_of_route_options_is_current() {
    compare("route-options.md", route_options::page);
}

#[test]
fn the_page_of_settings_is_current() {
    compare("settings.md", settings::page);
}
