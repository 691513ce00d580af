//! Reads `HOLDFAST_LOG`, in which `holdfast::MODULE` names a module whichever crate it lies in.
//!
//! Filters that name a module by a crate in which it once lay keep working too.

use tracing_subscriber::EnvFilter;

const DEFAULT: &str = "holdfast=info,warn,openraft=error,hickory_net=off";
/// The crates whose modules `holdfast::MODULE` names.
const CRATES: [&str; 6] = ["core", "base", "events", "relay", "control", "tools"];
/// The crates that `holdfast::CRATE` names as a whole.
const MODULE_CRATES: [&str; 6] = ["tenancy", "fleet", "filter", "panel", "node", "cli"];
/// The crates that `holdfast_relay` also stands for.
const WITH_RELAY: [&str; 6] = ["base", "tenancy", "events", "fleet", "filter", "relay"];
/// Other names that are accepted for modules.
const ALIASES: [(&str, &str); 5] = [
    ("operations::service::customers", "customers::customer"),
    ("operations::service", "customers"),
    ("service", "tenancy"),
    ("import", "tenancy::import"),
    ("rules", "filter::rules"),
];

/// Returns the filter of diagnostics. A missing or invalid `HOLDFAST_LOG` gives the default.
pub(super) fn from_env() -> EnvFilter {
    let named = std::env::var("HOLDFAST_LOG").ok().and_then(|text| EnvFilter::try_new(expand(&text)).ok());
    named.unwrap_or_else(|| EnvFilter::new(DEFAULT))
}

fn expand(directives: &str) -> String {
    Vec::from_iter(directives.split(',').flat_map(expand_one)).join(",")
}

/// Repeats a directive for every crate that it may mean.
fn expand_one(directive: &str) -> Vec<String> {
    let (target, level) = directive.split_at(directive.find(['=', '[']).unwrap_or(directive.len()));
    let targets = match target.split_once("::") {
        None if target == "holdfast_relay" => Vec::from(WITH_RELAY.map(|name| format!("holdfast_{name}"))),
        Some(("holdfast" | "holdfast_relay" | "holdfast_control", module)) => places_of(module),
        _ => vec![target.into()],
    };
    targets.into_iter().map(|target| target + level).collect()
}

/// Lists the paths at which `module` may lie.
fn places_of(module: &str) -> Vec<String> {
    let aliased =
        ALIASES.iter().find_map(|(alias, name)| Some(format!("{name}{}", module.strip_prefix(alias)?)));
    let module = aliased.as_deref().unwrap_or(module);
    if module.split("::").next().is_some_and(|first| MODULE_CRATES.contains(&first)) {
        return vec![format!("holdfast_{module}")];
    }
    CRATES.map(|name| format!("holdfast_{name}::{module}")).into()
}

#[test]
fn a_module_is_found_in_its_crate() {
    for (typed, directive) in [
        ("warn,holdfast::deliver=debug", "holdfast_relay::deliver=debug"),
        ("holdfast::node=debug", "holdfast_node=debug"),
        ("holdfast::drill", "holdfast_tools::drill"),
        ("holdfast::operations::service::login=debug", "holdfast_control::customers::login=debug"),
        ("holdfast::panel::server=debug", "holdfast_panel::server=debug"),
        ("holdfast_control::panel=debug", "holdfast_panel=debug"),
        ("holdfast_relay=trace", "holdfast_fleet=trace"),
        ("holdfast_relay::dns=debug", "holdfast_base::dns=debug"),
        ("holdfast_relay::fleet::lease[a{b=1}]=debug", "holdfast_fleet::lease[a{b=1}]=debug"),
        ("holdfast_relay::import=debug", "holdfast_tenancy::import=debug"),
    ] {
        assert!(expand(typed).split(',').any(|it| it == directive), "{typed}: {}", expand(typed));
    }
    assert_eq!(expand(DEFAULT), DEFAULT);
}
