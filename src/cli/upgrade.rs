//! `holdfast upgrade`: the next step of a rolling upgrade to this program's version, and its end.

use std::cmp::Reverse;
use std::process::ExitCode;

use anyhow::Context;
use clap::Subcommand;
use holdfast_control::admin::answers::status::{Node, Status};
use holdfast_control::admin::calls::Call;
use holdfast_control::admin::client::{Target, reason_of};
use holdfast_control::admin::fleet::ShowFleet;
use holdfast_control::admin::node::ShowStatus;
use holdfast_control::admin::upgrade::HoldLevel;
use holdfast_control::operations::datacenters::status::{ClusterLine, FleetStatus};
use holdfast_core::queue::feature_level::NEWEST;
use holdfast_core::text::Table;
use holdfast_node::version::version;
use holdfast_relay::receive::not_accepting::NotAccepting;
use serde_json::json;

use super::access::{Access, block_on, client};

#[derive(Subcommand)]
pub(super) enum UpgradeCommand {
    /// Say which node to upgrade next to this program's version, and until when you can go back.
    /// Exit with 1 if no node may be stopped now
    Plan {
        #[command(flatten)]
        access: Access,
    },
    /// Keep the feature level as it is, so that you can still go back once all nodes are upgraded.
    /// This applies to a whole fleet
    Hold {
        #[command(flatten)]
        access: Access,
    },
    /// End the hold. The feature level rises within seconds once all nodes are upgraded, which ends the way back
    Finish {
        #[command(flatten)]
        access: Access,
    },
}

/// The state of an upgrade.
#[derive(Debug, PartialEq, Eq)]
struct Plan {
    /// The nodes that run another version, in the order to upgrade them.
    remaining: Vec<u64>,
    /// The reason why no node may be stopped now.
    wait_for: Option<String>,
    /// True if the last node's upgrade raises the feature level, which ends the way back.
    raises_level: bool,
    /// The other clusters of the fleet that are not known to run the version on all nodes.
    other_clusters: Vec<String>,
}

impl Plan {
    fn of(status: &Status, version: &str, level: u8) -> Plan {
        let mut remaining =
            Vec::from_iter(status.nodes.iter().filter(|node| node.version.as_deref() != Some(version)));
        // A drained node is halfway there. The leader comes last, so that it moves only once.
        remaining.sort_by_key(|node| (!node.is_drained(), Some(node.id) == status.leader));
        let remaining = Vec::from_iter(remaining.iter().map(|node| node.id));
        let ready_to_stop =
            remaining.first().copied().filter(|id| status.node(*id).is_some_and(Node::is_drained));
        let cluster_level = status.feature_level;
        let too_old = (level < cluster_level)
            .then(|| format!("this program cannot read feature level {cluster_level}; use a newer one"));
        Plan {
            wait_for: too_old.or_else(|| status.why_no_stop(ready_to_stop)),
            remaining,
            raises_level: level > cluster_level && !status.level_held,
            other_clusters: Vec::new(),
        }
    }

    /// Adds what follows from a fleet: the level waits for all clusters, only one of a cell is in
    /// repair at a time, and a version reaches a further cell only after it works in the last.
    fn within(self, fleet: &FleetStatus, version: &str) -> Plan {
        let is_done = |it: &ClusterLine| {
            it.is_working() && it.unreachable_nodes.is_empty() && it.versions.iter().eq([version])
        };
        let others = || fleet.others(&fleet.asked);
        let own_cell = fleet.cell_of(&fleet.asked);
        let mut left = Vec::from_iter(fleet.all_others(&fleet.asked).filter(|it| !is_done(it)));
        left.sort_by_key(|it| (it.cell != own_cell, Reverse(it.cell)));
        let other_clusters = Vec::from_iter(left.iter().map(|it| it.name.clone()));
        let has_begun = |cell| fleet.in_cell(cell).any(|it| it.versions.contains(version));
        let ahead = fleet.all_others(&fleet.asked).filter(|it| !has_begun(own_cell) && has_begun(it.cell));
        let unfinished = ahead.filter(|it| it.state != "lost").find_map(|it| {
            let why = match it.unable.first() {
                _ if !it.is_working() => it.absence(),
                Some(lost) => format!("{} cannot {}", it.name, lost.words()),
                None if is_done(it) => return None,
                None => format!("{} does not run it on all nodes", it.name),
            };
            Some(format!("this version must first work in all of cell {}, but {why}", it.cell))
        });
        let away = others().find(|it| !it.is_working() && !matches!(&*it.state, "lost" | "drained"));
        let unable = others()
            .filter(|it| it.state == "open")
            .find_map(|it| Some(format!("{} cannot {}", it.name, it.unable.first()?.words())));
        Plan {
            wait_for: self.wait_for.or(away.map(ClusterLine::absence)).or(unable).or(unfinished),
            raises_level: self.raises_level && other_clusters.is_empty(),
            remaining: self.remaining,
            other_clusters,
        }
    }
}

/// Asks the nodes themselves, because a leader from before feature level 11 reports no versions.
fn add_missing_versions(access: &Access, status: &mut Status) -> anyhow::Result<()> {
    let client = client(access)?;
    for node in status.nodes.iter_mut().filter(|node| node.version.is_none() && !node.is_unreachable()) {
        let admin = node.admin.as_deref().context("the leader is too old to name the admin ports")?;
        let own = block_on(Box::pin(client.call(Target::At(node.id, admin), &Call::from(ShowStatus {}))))?;
        node.version = own.node(node.id).and_then(|itself| itself.version.clone());
    }
    Ok(())
}

pub(super) fn run(command: UpgradeCommand) -> anyhow::Result<ExitCode> {
    match command {
        UpgradeCommand::Plan { access } => plan(&access),
        UpgradeCommand::Hold { access } => hold(&access, true).map(|()| ExitCode::SUCCESS),
        UpgradeCommand::Finish { access } => hold(&access, false).map(|()| ExitCode::SUCCESS),
    }
}

fn hold(access: &Access, holds: bool) -> anyhow::Result<()> {
    let changed = match access.call(HoldLevel { holds }) {
        Err(why) if reason_of(&why).lacks("upgrade_hold") && !holds => {
            anyhow::bail!("the leader's version has no hold, so nothing was changed; upgrade all nodes first")
        }
        Err(why) if reason_of(&why).lacks("upgrade_hold") => anyhow::bail!(
            "the leader's version has no hold, so nothing was changed. Upgrade all nodes but the last, drain that \
             one, and run this command again before you restart it"
        ),
        answer => answer?.typed,
    };
    if access.json {
        println!("{}", json!({ "level_held": holds, "changed": changed }));
    } else if holds {
        let level = access.call(ShowStatus {})?.feature_level;
        println!("the feature level stays at {level} until you run `holdfast upgrade finish`");
    } else if changed {
        println!("the hold has ended: the feature level rises as soon as all nodes run the new version");
    } else {
        println!("the feature level was not held; nothing was changed");
    }
    Ok(())
}

fn plan(access: &Access) -> anyhow::Result<ExitCode> {
    let mut status = access.call(ShowStatus {})?.typed;
    add_missing_versions(access, &mut status)?;
    let fleet = match access.call(ShowFleet {}) {
        Ok(fleet) => Some(fleet),
        // A cluster that is in no fleet, or too old for one, refuses this.
        Err(_) if status.fleet.is_none() => None,
        Err(error) => return Err(error.context("stop no node now: the fleet's state is unknown")),
    };
    // A closed datacenter takes no mail on purpose, and is the best place for an upgrade.
    let is_closed = |why: &mut String| NotAccepting::from(why.clone()) == NotAccepting::NotOpen;
    status.nodes.iter_mut().for_each(|node| drop(node.why_not.take_if(is_closed)));
    let version = version();
    let mut plan = Plan::of(&status, &version, NEWEST);
    if let Some(fleet) = fleet {
        plan = plan.within(&fleet, &version);
    }
    if access.json {
        let Plan { remaining, wait_for, raises_level, other_clusters } = &plan;
        let next = remaining.first().filter(|_| wait_for.is_none());
        let item = json!({
            "version": version, "next": next, "remaining": remaining, "wait_for": wait_for,
            "raises_level": raises_level, "remaining_clusters": other_clusters,
            "level_held": status.level_held,
        });
        println!("{item}");
    } else {
        print(&status, &plan);
    }
    Ok(ExitCode::from(u8::from(plan.wait_for.is_some())))
}

fn print(status: &Status, plan: &Plan) {
    let level = status.feature_level;
    println!("to {}, feature level {NEWEST}; the cluster is at level {level}\n", version());
    let table = Table::new(2).right("node", 4).left("role", 12).gap(1).left("version", 0);
    println!("{}", table.heading());
    for node in &status.nodes {
        let unknown = if node.is_unreachable() { "-" } else { "an earlier one" };
        println!("{}", table.row(&[&node.id, &node.role, &node.version.as_deref().unwrap_or(unknown)]));
    }
    match (&plan.wait_for, plan.remaining.first()) {
        (Some(why), _) => println!("\nstop no node now: {why}"),
        (None, None) => println!("\nall nodes run this version"),
        (None, Some(next)) => println!(
            "\nnext is node {next}:\n  holdfast node drain {next}\n  \
             # on its machine: install this version, then `systemctl restart holdfast`\n  holdfast upgrade plan"
        ),
    }
    if plan.wait_for.is_none() && !status.problems.is_empty() {
        println!("\nthese problems need not delay the upgrade:\n  {}", status.problems.join("\n  "));
    }
    if !plan.other_clusters.is_empty() {
        let (order, names) = match plan.other_clusters.len() {
            ..=2 => ("one datacenter at a time", plan.other_clusters.join(" and ")),
            _ => ("cell by cell in this order", plan.other_clusters.join(", ")),
        };
        let features = if level < NEWEST { "; new features wait for all" } else { "" };
        println!("\nstill to upgrade or to hear from, {order}: {names}{features}");
    }
    match (plan.remaining.last(), plan.raises_level) {
        _ if status.level_held => println!(
            "\nthe level is held: you can go back to a version that knows level {level},\n\
             until you run `holdfast upgrade finish`"
        ),
        (Some(last), true) => println!(
            "\nyou can go back until node {last}, the last, starts this version;\n\
             the level then rises to {NEWEST}, which older versions cannot read.\n\
             To decide later, run `holdfast upgrade hold`"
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
    fn the_level_waits_for_the_other_clusters_and_the_plan_for_a_silent_one() {
        let plan = |version: &str, heard_ms| {
            let name = "lv".into();
            let versions = [version.into()].into();
            let lv = ClusterLine { name, versions, heard_ms, leader: Some(1), ..ClusterLine::default() };
            let fleet = FleetStatus { asked: "la".into(), clusters: vec![lv], ..FleetStatus::default() };
            let plan = Plan::of(&Status::default(), "new", 16).within(&fleet, "new");
            (plan.raises_level, plan.other_clusters.concat(), plan.wait_for.unwrap_or_default())
        };
        assert_eq!(plan("new", Some(0)), (true, String::new(), String::new()));
        assert_eq!(plan("old", Some(0)), (false, "lv".into(), String::new()));
        assert_eq!(plan("new", None), (false, "lv".into(), "lv is unreachable".into()));
    }

    #[test]
    fn a_version_reaches_the_next_cell_only_once_it_works_in_the_last() {
        let wait_for = |versions: [&str; 4], silent: &str| {
            let line = |((name, cell), version): ((&str, u8), &str)| ClusterLine {
                name: name.into(),
                cell: holdfast_core::queue::fleet::Cell(cell),
                versions: [version.into()].into(),
                heard_ms: (name != silent).then_some(0),
                leader: Some(1),
                ..ClusterLine::default()
            };
            let clusters = [("la", 1), ("lv", 1), ("la2", 2), ("lv2", 2)].into_iter().zip(versions).map(line);
            let fleet =
                FleetStatus { asked: "la".into(), clusters: clusters.collect(), ..FleetStatus::default() };
            Plan::of(&Status::default(), "new", 16).within(&fleet, "new").wait_for.unwrap_or_default()
        };
        assert_eq!(wait_for(["old"; 4], "lv2"), "");
        assert_eq!(wait_for(["old", "old", "new", "new"], ""), "");
        assert_eq!(wait_for(["old", "new", "new", "old"], ""), "");
        assert!(
            wait_for(["old", "old", "new", "old"], "")
                .ends_with("cell 2, but lv2 does not run it on all nodes")
        );
        assert!(wait_for(["old", "old", "new", "new"], "la2").ends_with("cell 2, but la2 is unreachable"));
    }

    #[test]
    fn followers_go_first_and_nobody_while_a_node_is_missing() {
        let plan = |edit: fn(&mut Status)| {
            let node = |id| Node {
                id,
                healthy: true,
                last_index: Some(50_000),
                version: Some("old".into()),
                ..Node::default()
            };
            let nodes = [1, 2, 3].map(node).into();
            let mut status = Status { leader: Some(1), feature_level: 10, nodes, ..Status::default() };
            edit(&mut status);
            let Plan { remaining, wait_for, raises_level, .. } = Plan::of(&status, "new", 11);
            (remaining, wait_for.unwrap_or_default(), raises_level)
        };
        assert_eq!(plan(|_| {}), (vec![2, 3, 1], String::new(), true));
        assert_eq!(plan(|it| it.nodes[1].version = Some("new".into())).0, [3, 1]);
        assert_eq!(plan(|it| it.nodes[2].why_not = Some("unreachable".into())).1, "node 3: unreachable");
        assert_eq!(plan(|it| it.nodes[1].last_index = Some(9)).1, "node 2: still catching up");
        assert!(plan(|it| it.feature_level = 12).1.contains("cannot read feature level 12"));
        assert!(!plan(|it| it.feature_level = 11).2);
        assert!(!plan(|it| it.level_held = true).2);
        let drained =
            plan(|it| (it.nodes[2].drained, it.nodes[2].why_not) = (Some(true), Some("drained".into())));
        assert_eq!(drained, (vec![3, 2, 1], String::new(), true));
    }
}
