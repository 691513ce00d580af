//! Reads `HOLDFAST_LOG`, in which `holdfast::MODULE` names a module whichever crate it lies in.

use tracing_subscriber::EnvFilter;

const DEFAULT: &str = "holdfast=info,warn,openraft=error,hickory_net=off";
const CRATES: [&str; 4] = ["holdfast", "holdfast_core", "holdfast_relay", "holdfast_control"];
/// Names for the crate of the panel.
const PANEL: [&str; 2] = ["holdfast::panel", "holdfast_control::panel"];
/// Other names that are accepted for modules.
const ALIASES: [(&str, &str); 3] = [
    ("operations::service::customers", "customers::customer"),
    ("operations::service", "customers"),
    ("service", "tenancy"),
];

/// Returns the filter of diagnostics. A missing or invalid `HOLDFAST_LOG` gives the default.
pub(super) fn from_env() -> EnvFilter {
    let named = std::env::var("HOLDFAST_LOG").ok().and_then(|text| EnvFilter::try_new(expand(&text)).ok());
    named.unwrap_or_else(|| EnvFilter::new(DEFAULT))
}

/// Repeats each directive about a module for every crate.
fn expand(directives: &str) -> String {
    let expanded = directives.split(',').flat_map(|directive| {
        if let Some(rest) = PANEL.iter().find_map(|name| directive.strip_prefix(name)) {
            return vec![format!("holdfast_panel{rest}")];
        }
        let Some(rest) = directive.strip_prefix("holdfast::") else { return vec![directive.into()] };
        let aliased =
            ALIASES.iter().find_map(|(alias, name)| Some(format!("{name}{}", rest.strip_prefix(alias)?)));
        CRATES.iter().map(|name| format!("{name}::{}", aliased.as_deref().unwrap_or(rest))).collect()
    });
    expanded.collect::<Vec<String>>().join(",")
}

#[test]
fn a_module_is_found_in_its_crate() {
    let has = |typed, directive| expand(typed).split(',').any(|it| it == directive);
    assert!(has("warn,holdfast::deliver=debug", "holdfast_relay::deliver=debug"));
    assert!(has("holdfast::node=debug", "holdfast::node=debug"));
    assert!(has("holdfast::operations::service::login=debug", "holdfast_control::customers::login=debug"));
    assert!(has("holdfast::panel::server=debug", "holdfast_panel::server=debug"));
    assert_eq!(expand(DEFAULT), DEFAULT);
}
