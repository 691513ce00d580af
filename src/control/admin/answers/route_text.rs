//! Pure. Words a route in one line.

use holdfast_core::queue::DomainSettings;
use holdfast_core::queue::named_setting::text_of;
use holdfast_core::queue::tables::routes::TlsMin;

use super::routes::{ListedLimits, ListedRoute, ListedSettings};

/// Returns a route as `route list` prints it.
pub fn line(route: &ListedRoute) -> String {
    let pause = route.pause.as_ref().map(|it| format!("  PAUSED by {}: {}", it.by, it.because));
    match &route.settings {
        _ if route.held => format!("{}  removed, its mail is held", route.domain),
        Some(settings) => format!("{}  {}{}", route.domain, describe(settings), pause.unwrap_or_default()),
        None => format!("{}  has settings that this version cannot read: use --json", route.domain),
    }
}

/// Returns that line without its domain.
pub fn describe(route: &ListedSettings) -> String {
    let to = if route.to.is_empty() { "MX".into() } else { route.to.join(",") };
    let lifetime = route.lifetime_s.map_or(String::new(), |s| format!("  lifetime {s}s"));
    let floor = match (route.tls_min, route.tls.as_str()) {
        (TlsMin::Tls12, _) => "",
        (TlsMin::Tls13, "opportunistic" | "none") => ", 1.3 or later where it is needed",
        (TlsMin::Tls13, _) => ", 1.3 or later",
    };
    let pins =
        if route.pins.is_empty() { String::new() } else { format!(" by key {}", route.pins.join(",")) };
    let protocol = if route.protocol.is_smtp() { "" } else { " by LMTP" };
    let greylist = if route.greylist { "  greylisted" } else { "" };
    let guarded = if route.guarded { "  customer route" } else { "" };
    let named = DomainSettings::NAMED.iter().filter_map(|it| Some((it.option(), route.named.get(it.name)?)));
    let named: String = named.map(|(option, value)| format!("  {option} {}", text_of(value))).collect();
    let tls = &route.tls;
    let limits = limits(route.limits.unwrap_or_default());
    format!("to {to}{protocol}  tls {tls}{floor}{pins}{lifetime}{greylist}{limits}{named}{guarded}")
}

/// Returns a route's limits as `route set` takes them.
fn limits(limits: ListedLimits) -> String {
    let parts = [
        limits.connections.map(|n| format!("  max-connections {n}")),
        limits.messages_per_connection.map(|n| format!("  max-messages-per-connection {n}")),
        limits.messages_per_hour.map(|n| format!("  max-rate {}", hourly_rate(n.get().into()))),
    ];
    parts.into_iter().flatten().collect()
}

/// Words a number of messages an hour as `--max-rate` takes it.
pub fn hourly_rate(messages: u64) -> String {
    match messages {
        _ if messages.is_multiple_of(3600) => format!("{}/s", messages / 3600),
        _ if messages.is_multiple_of(60) => format!("{}/m", messages / 60),
        _ => format!("{messages}/h"),
    }
}
