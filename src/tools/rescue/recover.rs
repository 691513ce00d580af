//! Performs `cluster recover`, after which a stopped node is its cluster's only member.
//!
//! | probe of another member's ports | meaning | recovery |
//! | --- | --- | --- |
//! | one accepts a connection | the node runs, or is frozen | refused |
//! | both refuse it | the node is down, has moved, or is behind a firewall | allowed, with a warning |
//! | anything else | the machine is gone, or only cut off | allowed if the operator vouches |
//!
//! No flag overrides the first row. If a majority is in fact still running, it stops as soon as it
//! reaches the recovered node, whose term is above any that the dropped nodes can reach.
//!
//! The node keeps its queue, its quarantine, and all settings that had reached it. A damaged log is
//! refused. A message whose body alone is damaged is given up, and the operator must notify its
//! sender. The audit log lists the recovery under the local user id.
//!
//! In a fleet, the node keeps its copies and the cluster's place. If it lacks a message of which
//! the others have a copy, or that body is damaged, another cluster takes over when it rejoins, and
//! delivers all its queued mail. It stores no new copies until it has a second node.

use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::os::unix::fs::MetadataExt;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, anyhow, bail};
use futures_util::future::{join, join_all};
use holdfast_base::clock;
use holdfast_base::config::Config;
use holdfast_cluster::recovery::fencing::{RecoveryFence, is_marked_removed};
use holdfast_cluster::recovery::offline::{force_sole_member, recovery_position};
use holdfast_cluster::{Member, StateMachine, net};
use holdfast_core::queue::quarantine::{ItemId, QuarantineAct};
use holdfast_core::queue::settlement::{DeliveryStatus, RecipientOutcome};
use holdfast_core::queue::tables::audit::{AuditEvent, Stage};
use holdfast_core::queue::tables::models::ModelStep;
use holdfast_core::queue::{Command, Message};
use holdfast_node::at_rest_keys;
use holdfast_node::stopped_log::inventory::{self, Finding, Mail, OnFinding};
use holdfast_node::stopped_log::survivor::{Extent, Survivor};
use holdfast_storage::disk::Disk;
use holdfast_storage::disk::os::OsDisk;
use holdfast_storage::log::offline::AmbiguousTail;
use holdfast_storage::{Keyring, OpenError};

/// Time for a connection to another member.
const PROBE_TIMEOUT: Duration = Duration::from_secs(5);

/// The result of probing a port, from least to most alive.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Probe {
    Refused,
    Silent,
    Listening,
}

/// A locked survivor whose log is still unchanged.
pub struct Recovery<'a> {
    config: &'a Config,
    disk: Arc<OsDisk>,
    keys: Keyring,
    survivor: Survivor,
    fence: RecoveryFence,
    member: Member,
}

/// The effect of a recovery on the queue.
#[derive(Default)]
pub struct Plan {
    /// Messages that stay in the queue.
    pub messages: usize,
    /// Those among them that are not known to be committed.
    pub uncommitted: usize,
    /// Messages that are given up, because their content is damaged.
    pub damaged: usize,
    /// Copies of other clusters' messages that stay.
    pub copies: usize,
    /// Shared messages and copies whose content is damaged here. The other clusters keep theirs.
    pub left_to_fleet: Vec<Message>,
    /// Whole messages of an unfinished snapshot, which the queue lacks.
    additions: Vec<Message>,
    /// Commands that remove whatever lacks its content, since a node does not start with that.
    removals: Vec<Command>,
}

impl<'a> Recovery<'a> {
    /// Locks and reads the node's data directory.
    ///
    /// # Errors
    /// If the node runs, or its directory cannot carry a cluster.
    pub fn open(config: &'a Config) -> anyhow::Result<Recovery<'a>> {
        let path = &config.node.data_dir;
        let id = config.node.id;
        let dir = path.display();
        let export = format!("save its mail with `holdfast store export {dir} --to FOLDER`");
        let superblock = path.join("superblock").metadata();
        let owner = superblock
            .map_err(|e| anyhow!("{dir}/superblock: {e}; if this is the surviving directory, {export}"))?
            .uid();
        if owner != rustix::process::geteuid().as_raw() {
            bail!(
                "{dir}: belongs to user {owner}; run this as that user, so that the node can read the result"
            );
        }
        let keys = at_rest_keys::keyring(&config.storage.key_file)?;
        let disk = Arc::new(OsDisk::open(path, Duration::ZERO).map_err(|error| match error {
            OpenError::Locked { .. } => {
                anyhow!("{dir}: a node or an export is running on it; stop that first")
            }
            error => error.into(),
        })?);
        if is_marked_removed(&*disk)? {
            bail!("node {id} was removed, and its cluster went on without it; {export}");
        }
        let survivor = Survivor::read(&*disk, &keys, AmbiguousTail::Cut, "[storage] key_file")?;
        if let Some(place) = survivor.log.damage.places.first() {
            bail!("{dir}: the log is damaged ({place}), so this node cannot go on alone; {export}");
        }
        let found = &survivor.log.identity;
        if found.node != id || found.cluster != config.cluster.id {
            bail!("{dir}: belongs to node {} of cluster {}; use that node's file", found.node, found.cluster);
        }
        let member = survivor.members.get(&id).cloned();
        let member =
            member.with_context(|| format!("node {id} is no member according to its own log; {export}"))?;
        let fence = RecoveryFence::load(&*disk)?;
        Ok(Recovery { config, disk, keys, survivor, fence, member })
    }

    /// Returns how much of the cluster's log the survivor has.
    pub fn extent(&self) -> Extent {
        self.survivor.extent()
    }

    /// True if the cluster is in a fleet.
    pub fn is_in_fleet(&self) -> bool {
        self.survivor.queue.fleet().is_some()
    }

    /// False if the node is the only member already and can start. It has no peer to repair a body.
    pub fn is_needed(&self) -> bool {
        self.survivor.members.len() > 1 || self.fence.is_unfinished || self.survivor.log.has_lost_bodies()
    }

    /// Returns the nodes that this and earlier recoveries drop.
    pub fn dropped(&self) -> BTreeSet<u64> {
        let all = self.survivor.members.keys().chain(&self.fence.dropped);
        all.copied().filter(|id| *id != self.config.node.id).collect()
    }

    /// Probes the other nodes of the log and of the node file. The operator vouches for `gone`.
    ///
    /// # Errors
    /// If one of them may be alive.
    pub fn check_others_are_down(&self, gone: &[u64]) -> anyhow::Result<()> {
        let mut configured = self.config.members();
        configured.retain(|id, _| !self.fence.dropped.contains(id));
        let others = self.survivor.members.iter().chain(&configured);
        let probes = others.filter(|(id, _)| **id != self.config.node.id).map(|(id, member)| async move {
            let (peer, admin) = join(probe(&member.address), probe(&member.admin)).await;
            (*id, (admin, &member.admin).max((peer, &member.address)))
        });
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let results = runtime.block_on(join_all(probes));
        // A name lookup may still hang.
        runtime.shutdown_background();
        let mut silent = BTreeSet::new();
        for (id, (result, address)) in results {
            match result {
                Probe::Listening => bail!(
                    "node {id} is alive at {address}; if a majority can run, start it instead, otherwise stop node {id} first"
                ),
                Probe::Silent if !gone.contains(&id) => drop(silent.insert(id)),
                Probe::Silent | Probe::Refused => {}
            }
        }
        if let Some(first) = silent.first().copied() {
            silent.extend(gone);
            let ids: Vec<String> = silent.iter().map(u64::to_string).collect();
            bail!(
                "node {first} does not answer and may be alive behind a network fault; once you know that each unreachable \
                 node is off or destroyed, add --gone {}",
                ids.join(",")
            );
        }
        Ok(())
    }

    /// Verifies every message. The recovery gives up whatever `report` receives as not whole.
    ///
    /// # Errors
    /// As [`inventory::each`].
    pub fn plan(&self, report: &mut OnFinding<'_>) -> anyhow::Result<Plan> {
        let queue = &self.survivor.queue;
        let unfinished = queue.unfinished().map(|id| Command::Withdraw { id });
        let mut plan = Plan { removals: unfinished.collect(), ..Plan::default() };
        // A node does not start without the bodies that its state needs.
        let is_damaged = |index| self.survivor.log.body(index).is_err();
        let models = queue.models().iter().filter(|it| it.1.parts.values().copied().any(is_damaged));
        plan.removals
            .extend(models.map(|(id, it)| Command::Model { step: ModelStep::Erase(*id, it.changed_by) }));
        inventory::each(&self.survivor, Mail::Own, &mut |finding| {
            match finding {
                Finding::Whole(message) => {
                    plan.messages += 1;
                    plan.uncommitted += usize::from(!self.survivor.is_committed(message.accepted.1));
                    plan.additions.extend((!queue.contains(message.id)).then(|| message.clone()));
                }
                Finding::Settled(message) => plan.removals.extend(removal_of(message)),
                // A removal would make the keepers drop their intact copies.
                Finding::Damaged(message, _) if message.custody().is_some() => {
                    plan.left_to_fleet.push(message.clone());
                }
                Finding::Damaged(message, _) => {
                    plan.removals.extend(removal_of(message));
                    plan.damaged += 1;
                }
                Finding::Fragment(..) | Finding::Unreadable(_) => {}
            }
            report(finding)
        })?;
        if queue.fleet().is_some() {
            inventory::each(&self.survivor, Mail::Copies(None), &mut |finding| {
                match finding {
                    // A home sends again what its keeper lacks.
                    Finding::Whole(copy) => plan.copies += usize::from(queue.has_row(copy.id)),
                    Finding::Settled(copy) | Finding::Damaged(copy, _) => {
                        plan.left_to_fleet.extend(queue.has_row(copy.id).then(|| copy.clone()))
                    }
                    Finding::Fragment(..) | Finding::Unreadable(_) => {}
                }
                Ok(())
            })?;
        }
        Ok(plan)
    }

    /// Rewrites the directory. The node's next start erases the bodies that are no longer needed.
    ///
    /// # Errors
    /// If a write fails. The recovery can then be repeated.
    pub fn perform(self, plan: Plan) -> anyhow::Result<()> {
        let dropped = self.dropped();
        let Recovery { disk, keys, mut survivor, member, .. } = self;
        let at = recovery_position(&survivor.log);
        let audit = audit_record(survivor.log.identity.node, &dropped, &plan);
        let queue = &mut survivor.queue;
        for command in plan.removals.into_iter().chain([audit]) {
            queue.apply(at, &command.encode(), 0)?;
        }
        plan.left_to_fleet.iter().for_each(|row| queue.abandon(row));
        plan.additions.into_iter().for_each(|message| queue.adopt(message));
        let dir = disk.name();
        let delta = survivor.queue.delta();
        force_sole_member(disk, &survivor.log, keys, member, dropped, delta).map_err(|error| {
            anyhow!("{dir}: the recovery did not finish: {error}; fix that and run it again")
        })
    }
}

fn removal_of(message: &Message) -> Vec<Command> {
    let outcome = |recipient| RecipientOutcome {
        id: message.id,
        recipient,
        status: DeliveryStatus::Removed,
        reply: String::new(),
    };
    let items = message.quarantined().map(|recipient| ItemId { message: message.id, recipient }).collect();
    let discard =
        message.has_quarantined().then_some(Command::Quarantine { items, act: QuarantineAct::Discard });
    discard
        .into_iter()
        .chain([Command::Settle {
            outcomes: message.pending().chain(message.bouncing()).map(outcome).collect(),
            dsn: None,
        }])
        .collect()
}

/// Records the act under the local user id, because no operator's certificate is involved.
/// A queue below the audit log's feature level ignores it.
fn audit_record(node: u64, dropped: &BTreeSet<u64>, plan: &Plan) -> Command {
    let dropped: Vec<String> = dropped.iter().map(u64::to_string).collect();
    let event = AuditEvent {
        act: clock::random().into(),
        stage: Stage::Done,
        unix_ms: clock::wall().timestamp_millis().try_into().unwrap_or(0),
        node,
        operator: format!("uid:{}", rustix::process::geteuid().as_raw()),
        role: "local".into(),
        action: format!(
            "cluster recover (dropped nodes {}; gave up {} damaged)",
            dropped.join(","),
            plan.damaged
        ),
        messages: plan.messages as u64,
    };
    Command::Audit { events: vec![event] }
}

async fn probe(address: &str) -> Probe {
    match tokio::time::timeout(PROBE_TIMEOUT, net::connect(address)).await {
        Ok(Ok(_)) => Probe::Listening,
        Ok(Err(error)) if error.kind() == ErrorKind::ConnectionRefused => Probe::Refused,
        _ => Probe::Silent,
    }
}
