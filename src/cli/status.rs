//! Prints `holdfast status` as text.

use std::collections::BTreeMap;

use holdfast_relay::clock;
use serde_json::Value;

use super::print::{span, text};
use super::shape;

pub(super) fn print(status: &Value) {
    let field = |name: &str| text(&status[name]);
    println!("cluster {}  leader {}  term {}", field("cluster"), field("leader"), field("term"));
    match status["why_not"].as_str() {
        None => println!("accepting mail"),
        Some(why) => println!("NOT accepting mail: {why}"),
    }
    if status["stale"] == true && status["leader"].is_u64() {
        println!("stale: this node is catching up after a start or an election; its counts may be short");
    } else if status["stale"] == true {
        println!("stale: this node knows of no quorum; what follows is its own view");
    }
    for warning in status["warnings"].as_array().into_iter().flatten() {
        println!("warning: {}", text(warning));
    }
    println!(
        "{:>4} {:<12} {:<8} {:<6} {:<8} {:>12} {:>12} {:>10} {:>10}  delivers from",
        "node", "role", "healthy", "power", "network", "last index", "matched", "free", "scrubbed"
    );
    for n in status["nodes"].as_array().into_iter().flatten() {
        let egress: Vec<String> = n["egress"].as_array().into_iter().flatten().map(text).collect();
        let free = n["disk_free_bytes"].as_u64().map_or("-".into(), |b| format!("{} MiB", b >> 20));
        println!(
            "{:>4} {:<12} {:<8} {:<6} {:<8} {:>12} {:>12} {:>10} {:>10}  {}",
            text(&n["id"]),
            text(&n["role"]),
            if n["healthy"] == true { "yes" } else { "NO" },
            text(&n["placement"]["power"]),
            text(&n["placement"]["network"]),
            text(&n["last_index"]),
            text(&n["matched_index"]),
            free,
            scrubbed(&n["scrub"]),
            egress.join(", ")
        );
        if n["drained"] == true {
            println!("     drained, or stopping: it takes no mail");
        }
        if n["scrub"]["damaged"].as_u64() > Some(0) {
            let (damaged, to_mend) = (text(&n["scrub"]["damaged"]), text(&n["scrub"]["to_mend"]));
            println!("     damage was found in {damaged} places; {to_mend} bodies are still to be fetched");
        }
        if let Some(key) = n["at_rest"]["key"].as_str() {
            let others = match n["at_rest"]["other_key_bytes"].as_u64() {
                Some(bytes) if bytes > 0 => format!("; {} MiB are not yet", bytes >> 20),
                _ => String::new(),
            };
            println!("     sealed with the at-rest key {key}{others}");
        }
    }
    print_versions(status);
    print_queue(status);
}

/// Prints each version with the nodes that run it.
fn print_versions(status: &Value) {
    let mut nodes: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for node in status["nodes"].as_array().into_iter().flatten().filter(|node| node["role"] != "unreachable")
    {
        let version = node["version"].as_str().unwrap_or("not reported");
        nodes.entry(version.into()).or_default().push(text(&node["id"]));
    }
    let on = |(version, ids): (String, Vec<String>)| {
        format!("{version} on node{} {}", if ids.len() > 1 { "s" } else { "" }, ids.join(", "))
    };
    println!("version: {}", Vec::from_iter(nodes.into_iter().map(on)).join("; "));
}

/// Prints the queue's size, the largest domains whose mail does not flow, and the pauses.
fn print_queue(status: &Value) {
    let q = &status["queue"];
    println!(
        "queue: {} messages, {} bytes, {} deferred, {} held, oldest {} s",
        text(&q["messages"]),
        text(&q["bytes"]),
        text(&q["deferred"]),
        text(&q["held"]),
        text(&q["oldest_age_s"])
    );
    q["worst"].as_array().into_iter().flatten().for_each(|domain| println!("  {}", shape::summary(domain)));
    for pause in status["pauses"].as_array().into_iter().flatten() {
        let age = span(clock::unix_s().saturating_sub(pause["since"].as_u64().unwrap_or(0)));
        println!(
            "paused: {}, {age} ago, by {}: {}",
            text(&pause["domain"]),
            text(&pause["by"]),
            text(&pause["because"])
        );
    }
}

/// How often all was read again, and how much of the next time.
fn scrubbed(scrub: &Value) -> String {
    match (scrub["passes"].as_u64(), scrub["percent"].as_u64()) {
        (Some(passes), Some(percent)) => format!("{passes}x+{percent}%"),
        _ => "-".into(),
    }
}
