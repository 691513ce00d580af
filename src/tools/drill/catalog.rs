//! Pure. The built-in drills: their faults, their targets and their descriptions.

use std::collections::BTreeSet;

use anyhow::{Context, ensure};
use holdfast_control::operations::drill::inspect::{DrillMember, Survey};
use holdfast_control::operations::drill::state::Fault;

/// The way in which a drill's fault comes about.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cause {
    Handover,
    SinkOutage,
    Node(Fault, Target),
    Operator(Feed),
    /// All nodes of one cluster of a fleet crash.
    Datacenter,
    /// All nodes of the other clusters crash.
    OtherDatacenters,
}

/// The node that a fault hits unless the operator names one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Target {
    Leader,
    Follower,
    EachInTurn,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Feed {
    Power,
    Network,
}

/// A built-in drill.
#[derive(Debug)]
pub struct Drill {
    pub name: &'static str,
    /// The situation that is rehearsed; also the report's title.
    pub title: &'static str,
    pub cause: Cause,
    /// Default of `--for`, in seconds.
    pub seconds: u64,
}

const fn drill(name: &'static str, title: &'static str, cause: Cause, seconds: u64) -> Drill {
    Drill { name, title, cause, seconds }
}

pub const HANDOVER: Drill = drill("handover", "The leader hands over", Cause::Handover, 3);
pub const LEADER_CRASH: Drill =
    drill("leader-crash", "The leader crashes", Cause::Node(Fault::Crash, Target::Leader), 5);
pub const NODE_DOWN: Drill =
    drill("node-down", "A node crashes and stays down", Cause::Node(Fault::Crash, Target::Follower), 30);
pub const FREEZE: Drill =
    drill("freeze", "A node freezes and wakes up", Cause::Node(Fault::Freeze, Target::Leader), 10);
pub const ISOLATE_LEADER: Drill = drill(
    "isolate-leader",
    "The leader is cut off from its peers",
    Cause::Node(Fault::Isolate, Target::Leader),
    10,
);
pub const ROLLING_RESTART: Drill = drill(
    "rolling-restart",
    "All nodes restart, one by one",
    Cause::Node(Fault::Restart, Target::EachInTurn),
    3,
);
pub const POWER_FEED: Drill = drill("power-feed", "A power feed fails", Cause::Operator(Feed::Power), 30);
pub const NETWORK_FEED: Drill = drill("network-feed", "A network fails", Cause::Operator(Feed::Network), 30);
pub const CUSTOMER_OUTAGE: Drill =
    drill("customer-outage", "A destination server is down", Cause::SinkOutage, 20);
pub const FULL_DISK: Drill =
    drill("full-disk", "A node's disk is full", Cause::Node(Fault::FullDisk, Target::Follower), 10);
pub const SLOW_DISK: Drill =
    drill("slow-disk", "The leader's disk is slow", Cause::Node(Fault::SlowDisk, Target::Leader), 20);
pub const ONE_WAY_LINK: Drill =
    drill("one-way-link", "No peer can call the leader", Cause::Node(Fault::OneWayLink, Target::Leader), 20);
pub const DATACENTER_LOSS: Drill =
    drill("datacenter-loss", "A whole datacenter fails", Cause::Datacenter, 20);
pub const RUN_ALONE: Drill = drill("run-alone", "Only one datacenter is left", Cause::OtherDatacenters, 20);

pub const ALL: [&Drill; 14] = [
    &HANDOVER,
    &LEADER_CRASH,
    &NODE_DOWN,
    &FREEZE,
    &ISOLATE_LEADER,
    &ROLLING_RESTART,
    &POWER_FEED,
    &NETWORK_FEED,
    &CUSTOMER_OUTAGE,
    &FULL_DISK,
    &SLOW_DISK,
    &ONE_WAY_LINK,
    &DATACENTER_LOSS,
    &RUN_ALONE,
];

/// The second name of [`ONE_WAY_LINK`].
pub const ONE_WAY: &str = "one-way";

/// Returns the words by which `status` must name `fault`, if that leaves a node half working.
pub(super) fn problem_words(fault: Fault) -> Option<&'static str> {
    match fault {
        Fault::SlowDisk => Some("disk"),
        Fault::OneWayLink => Some("cannot call"),
        Fault::Crash | Fault::Freeze | Fault::Isolate | Fault::FullDisk | Fault::Restart => None,
    }
}

impl Feed {
    pub(super) fn noun(self) -> &'static str {
        match self {
            Feed::Power => "power feed",
            Feed::Network => "network",
        }
    }

    fn label(self, member: &DrillMember) -> &str {
        match self {
            Feed::Power => &member.power,
            Feed::Network => &member.network,
        }
    }
}

impl Cause {
    /// Returns the fault that the nodes must allow.
    pub(crate) fn fault(self) -> Option<Fault> {
        match self {
            Cause::Node(fault, _) => Some(fault),
            Cause::Datacenter | Cause::OtherDatacenters => Some(Fault::Crash),
            _ => None,
        }
    }

    /// Describes for the report exactly how the fault was caused.
    pub(super) fn method(self) -> &'static str {
        match self {
            Cause::Handover => "The leader was told to hand over, as by “holdfast cluster transfer”.",
            Cause::SinkOutage => {
                "The drill's own destination server answered every connection and every new message with 421 \
                 and hung up. The cluster retried on its normal schedule. No real mail was affected."
            }
            Cause::Node(Fault::Crash, _) => {
                "The node replaced its process by an idle program (execve). As with SIGKILL, it lost its \
                 memory and connections at once and flushed nothing. It later started from its files. The \
                 machine and its page cache kept running."
            }
            Cause::Node(Fault::Freeze, _) => {
                "A helper process stopped the node with SIGSTOP and later continued it with SIGCONT. Its \
                 connections stayed open and silent meanwhile."
            }
            Cause::Node(Fault::Isolate, _) => {
                "The node discarded every byte from and to its peers, just above TCP. It could still reach \
                 clients and destinations. No cable or firewall was touched."
            }
            Cause::Node(Fault::FullDisk, _) => {
                "The node's storage layer reported zero free bytes to all of its space checks. The file \
                 system was not really filled, so no write failed."
            }
            Cause::Node(Fault::SlowDisk, _) => {
                "The node's storage layer made each sync of its log take a second longer. The disk itself \
                 was not slowed, so reads and other files kept their speed."
            }
            Cause::Node(Fault::OneWayLink, _) => {
                "The node discarded every byte on the connections that its peers made to it, just above TCP. \
                 Its own connections to them kept working. No cable or firewall was touched."
            }
            Cause::Node(Fault::Restart, _) => {
                "Each node stopped as it does on SIGTERM and executed its program again, the leader last. \
                 The next one followed once all nodes took mail."
            }
            Cause::Datacenter => {
                "The drill's server delayed its replies for a moment, so that test mail waited. Then all nodes \
                 of the datacenter replaced their processes by an idle program (execve), as if killed. Another \
                 datacenter took over, as by “holdfast fleet take-over”, and delivered from its copies. Only \
                 then did the nodes start again, from their files."
            }
            Cause::OtherDatacenters => {
                "The drill's server delayed its replies for a moment, so that test mail waited. Then all nodes \
                 of the other datacenters replaced their processes by an idle program (execve), as if killed. \
                 The last one took over, as by “holdfast fleet run-alone”, and took new mail once its timer \
                 allowed that. Only then did the nodes start again, from their files."
            }
            Cause::Operator(Feed::Power) => {
                "The operator was asked to cut the power. The drill waited until the nodes answered neither \
                 it nor their peers, and afterwards checked that they had started anew."
            }
            Cause::Operator(Feed::Network) => {
                "The operator was asked to disconnect the network. The drill waited until the nodes were \
                 unreachable for their peers."
            }
        }
    }
}

/// A drill with the operator's choice of target.
pub struct Scenario {
    pub drill: &'static Drill,
    pub node: Option<u64>,
    /// The label of the feed, or the name of the datacenter; empty for other drills.
    pub label: String,
}

impl Scenario {
    /// Returns the drill as it is typed.
    pub(super) fn name(&self) -> String {
        format!("{} {}", self.drill.name, self.label).trim_end().into()
    }

    /// True if the label names the one datacenter that goes on.
    pub(crate) fn leaves_one(&self) -> bool {
        self.drill.cause == Cause::OtherDatacenters
    }

    /// True if a fleet's drill crashes the datacenter `name`.
    pub(super) fn crashes(&self, name: &str) -> bool {
        (name == self.label) != self.leaves_one()
    }

    /// Returns the nodes that each step of the drill takes out.
    pub(super) fn steps(&self, survey: &Survey) -> anyhow::Result<Vec<BTreeSet<u64>>> {
        let leader = survey.leader.context("the cluster has no leader: see `holdfast status`")?;
        let followers = survey.members.iter().map(|member| member.id).filter(|id| *id != leader);
        let only = |id| BTreeSet::from([id]);
        if let Some(id) = self.node {
            ensure!(survey.members.iter().any(|member| member.id == id), "node {id} is not a member");
            return Ok(vec![only(id)]);
        }
        Ok(match self.drill.cause {
            Cause::Handover | Cause::SinkOutage | Cause::Datacenter | Cause::OtherDatacenters => {
                vec![BTreeSet::new()]
            }
            Cause::Node(_, Target::Leader) => vec![only(leader)],
            Cause::Node(_, Target::Follower) => vec![only(followers.max().unwrap_or(leader))],
            Cause::Node(_, Target::EachInTurn) => followers.chain([leader]).map(only).collect(),
            Cause::Operator(feed) => {
                let labels: BTreeSet<&str> = survey.members.iter().map(|member| feed.label(member)).collect();
                let noun = feed.noun();
                let label = self.label.as_str();
                ensure!(
                    labels.contains(label),
                    "no node is on {noun} `{label}`: choose from {}",
                    Vec::from_iter(labels).join(", ")
                );
                vec![survey.members.iter().filter(|m| feed.label(m) == label).map(|m| m.id).collect()]
            }
        })
    }
}
