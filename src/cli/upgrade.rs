//! `holdfast upgrade plan`: the next step of a rolling upgrade to this program's version.

use std::process::ExitCode;

use anyhow::Context;
use clap::Subcommand;
use holdfast_control::admin::api::Request;
use holdfast_core::queue::feature_level::NEWEST;
use serde::Serialize;
use serde_json::{Value, json};

use super::access::{Access, ask, block_on, client};
use super::print::text;
use crate::version::VERSION;

/// Log entries that a node may lack and still count as caught up.
const LAG_ENTRIES_MAX: u64 = 10_000;

#[derive(Subcommand)]
pub(super) enum UpgradeCommand {
    /// Say which node to upgrade next to this program's version, and until when you can go back.
    /// Exit with 1 if no node may be stopped now
    Plan {
        #[command(flatten)]
        access: Access,
    },
}

/// The state of an upgrade.
#[derive(Debug, Serialize, PartialEq, Eq)]
struct Plan {
    /// The nodes that run another version, in the order to upgrade them.
    remaining: Vec<u64>,
    /// The reason why no node may be stopped now.
    wait_for: Option<String>,
    /// True if the last node's upgrade raises the feature level, which ends the way back.
    raises_level: bool,
}

impl Plan {
    fn of(status: &Value, version: &str, level: u64) -> Plan {
        let nodes = status["nodes"].as_array().map_or(&[][..], Vec::as_slice);
        let mut remaining: Vec<&Value> = nodes.iter().filter(|node| node["version"] != version).collect();
        // A drained node is halfway there. The leader comes last, so that it moves only once.
        remaining.sort_by_key(|node| (node["drained"] != true, node["id"] == status["leader"]));
        let newest = nodes.iter().filter_map(|node| node["last_index"].as_u64()).max().unwrap_or(0);
        let obstacle = |node: &Value| {
            let why = match node["why_not"].as_str() {
                _ if node["drained"] == true && remaining.first() == Some(&node) => return None,
                Some(why) => why,
                None if node["healthy"] != true => "not healthy",
                None if node["last_index"].as_u64().unwrap_or(0) + LAG_ENTRIES_MAX < newest => {
                    "still catching up"
                }
                None => return None,
            };
            Some(format!("node {}: {why}", node["id"]))
        };
        let cluster_level = status["feature_level"].as_u64().unwrap_or(0);
        let too_old = (level < cluster_level)
            .then(|| format!("this program cannot read feature level {cluster_level}; use a newer one"));
        Plan {
            wait_for: too_old.or_else(|| nodes.iter().find_map(obstacle)),
            remaining: remaining.iter().filter_map(|node| node["id"].as_u64()).collect(),
            raises_level: level > cluster_level,
        }
    }
}

/// Asks the nodes themselves, because a leader from before feature level 11 reports no versions.
fn add_missing_versions(access: &Access, status: &mut Value) -> anyhow::Result<()> {
    let client = client(access)?;
    block_on(Box::pin(async {
        let nodes = status["nodes"].as_array_mut().into_iter().flatten();
        for node in nodes.filter(|node| node["version"].is_null() && node["role"] != "unreachable") {
            let (id, admin) = (node["id"].as_u64().context("a node has no id")?, text(&node["admin"]));
            let mut take = |own: Value| {
                let itself = own["nodes"].as_array().into_iter().flatten().find(|it| it["id"] == id);
                node["version"] = itself.map_or(Value::Null, |it| it["version"].clone());
            };
            client.ask_node(id, &admin, &Request::Status, &mut take).await?;
        }
        Ok(())
    }))
}

/// Runs `upgrade plan`.
pub(super) fn run(UpgradeCommand::Plan { access }: UpgradeCommand) -> anyhow::Result<ExitCode> {
    let mut status = ask(&access, &Request::Status, true)?.pop().context("no status")?;
    add_missing_versions(&access, &mut status)?;
    let plan = Plan::of(&status, VERSION, NEWEST.into());
    if access.json {
        let next = plan.remaining.first().filter(|_| plan.wait_for.is_none());
        let mut item = json!(plan);
        (item["version"], item["next"]) = (VERSION.into(), json!(next));
        println!("{item}");
    } else {
        print(&status, &plan);
    }
    Ok(ExitCode::from(u8::from(plan.wait_for.is_some())))
}

fn print(status: &Value, plan: &Plan) {
    let level = &status["feature_level"];
    println!("to {VERSION}, feature level {NEWEST}; the cluster is at level {level}\n");
    println!("node  {:12} version", "role");
    for node in status["nodes"].as_array().into_iter().flatten() {
        let unknown = if node["role"] == "unreachable" { "-" } else { "an earlier one" };
        println!(
            "{:>4}  {:12} {}",
            text(&node["id"]),
            text(&node["role"]),
            node["version"].as_str().unwrap_or(unknown)
        );
    }
    match (&plan.wait_for, plan.remaining.first()) {
        (Some(why), _) => println!("\nstop no node now: {why}"),
        (None, None) => println!("\nall nodes run this version"),
        (None, Some(next)) => println!(
            "\nnext is node {next}:\n  holdfast node drain {next}\n  \
             # on its machine: install this version, then `systemctl restart holdfast`\n  holdfast upgrade plan"
        ),
    }
    match (plan.remaining.last(), plan.raises_level) {
        (Some(last), true) => println!(
            "\nyou can go back until node {last}, the last, starts this version;\n\
             the level then rises to {NEWEST}, which older versions cannot read"
        ),
        (None, true) => println!("\nthe level is about to rise to {NEWEST}: there is no way back"),
        (_, false) => {
            println!("\nyou can go back at any time, but only to a version that knows level {level}")
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn followers_go_first_and_nobody_while_a_node_is_missing() {
        let plan = |edit: fn(&mut Value)| {
            let node = |id| json!({ "id": id, "healthy": true, "last_index": 50_000, "version": "old" });
            let mut status =
                json!({ "leader": 1, "feature_level": 10, "nodes": [node(1), node(2), node(3)] });
            edit(&mut status);
            let Plan { remaining, wait_for, raises_level } = Plan::of(&status, "new", 11);
            (remaining, wait_for.unwrap_or_default(), raises_level)
        };
        assert_eq!(plan(|_| {}), (vec![2, 3, 1], String::new(), true));
        assert_eq!(plan(|it| it["nodes"][1]["version"] = "new".into()).0, [3, 1]);
        assert_eq!(plan(|it| it["nodes"][2]["why_not"] = "unreachable".into()).1, "node 3: unreachable");
        assert_eq!(plan(|it| it["nodes"][1]["last_index"] = 9.into()).1, "node 2: still catching up");
        assert!(plan(|it| it["feature_level"] = 12.into()).1.contains("cannot read feature level 12"));
        assert!(!plan(|it| it["feature_level"] = 11.into()).2);
        let drained = plan(|it| {
            (it["nodes"][2]["drained"], it["nodes"][2]["why_not"]) = (true.into(), "drained".into())
        });
        assert_eq!(drained, (vec![3, 2, 1], String::new(), true));
    }
}
