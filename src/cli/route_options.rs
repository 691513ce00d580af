//! Prints routes and their options.

use serde_json::Value;

use super::print::text;

pub(super) fn route(route: &Value, json: bool) {
    match json {
        true => println!("{route}"),
        false => println!("{}", route_line(route)),
    }
}

/// Prints a route before and after `route set`. Notes go to standard error.
pub(super) fn route_set(set: &Value, json: bool) {
    let (was, now) = (&set["was"], &set["now"]);
    if json {
        println!("{set}");
    } else {
        println!("was: {}", if was.is_null() { "no route".into() } else { route_line(was) });
        println!("now: {}", route_line(now));
    }
    for note in set["notes"].as_array().into_iter().flatten() {
        eprintln!("{}: {}", text(&now["domain"]), text(note));
    }
}

fn route_line(route: &Value) -> String {
    if route["held"] == true {
        return format!("{}  removed, its mail is held", text(&route["domain"]));
    }
    let to: Vec<String> = route["to"].as_array().into_iter().flatten().map(text).collect();
    let to = if to.is_empty() { "MX".into() } else { to.join(",") };
    let lifetime = route["lifetime_s"].as_u64().map_or(String::new(), |s| format!("  lifetime {s}s"));
    let floor = match (&route["tls_min"], &route["tls"]) {
        (floor, _) if floor != "1.3" => "",
        (_, tls) if tls == "opportunistic" || tls == "none" => ", 1.3 or later where it is needed",
        _ => ", 1.3 or later",
    };
    let pins: Vec<String> = route["pins"].as_array().into_iter().flatten().map(text).collect();
    let pins = if pins.is_empty() { String::new() } else { format!(" by key {}", pins.join(",")) };
    let protocol = if route["protocol"] == "lmtp" { " by LMTP" } else { "" };
    let greylist = if route["greylist"] == true { "  greylisted" } else { "" };
    let (domain, tls) = (text(&route["domain"]), text(&route["tls"]));
    let guarded = if route["guarded"] == true { "  guarded" } else { "" };
    let pause =
        route.get("pause").map(|it| format!("  PAUSED by {}: {}", text(&it["by"]), text(&it["because"])));
    let pause = pause.unwrap_or_default();
    let limits = route_limits(&route["limits"]);
    format!("{domain}  to {to}{protocol}  tls {tls}{floor}{pins}{lifetime}{greylist}{limits}{guarded}{pause}")
}

/// Returns a route's limits as `route set` takes them.
fn route_limits(limits: &Value) -> String {
    let parts = [
        limits["connections"].as_u64().map(|n| format!("  max-connections {n}")),
        limits["messages_per_connection"].as_u64().map(|n| format!("  max-messages-per-connection {n}")),
        limits["messages_per_hour"].as_u64().map(|n| format!("  max-rate {}", hourly_rate(n))),
    ];
    parts.into_iter().flatten().collect()
}

/// Words a number of messages an hour as `--max-rate` takes it.
pub(super) fn hourly_rate(messages: u64) -> String {
    match messages {
        _ if messages.is_multiple_of(3600) => format!("{}/s", messages / 3600),
        _ if messages.is_multiple_of(60) => format!("{}/m", messages / 60),
        _ => format!("{messages}/h"),
    }
}

pub(super) fn removed_route(answer: &[Value], json: bool) {
    let Some(answer) = answer.first() else { return };
    if json {
        println!("{answer}");
        return;
    }
    for (field, what) in [("held", "messages are held"), ("bounced", "recipients returned to their senders")]
    {
        if answer[field].as_u64() > Some(0) {
            println!("{} {what}", answer[field]);
        }
    }
}
