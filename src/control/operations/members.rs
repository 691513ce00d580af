//! Adds, updates and removes members, and transfers leadership.
//!
//! Unless forced, a new node is refused before it gets any mail if a shared setting, `users` or
//! `credentials` has a value that no running member has. Older versions report no settings. If the
//! leader or the new node runs one, nothing is compared, and `status` shows any differences later.
//! If all members do, `node new` warns and copies the operator's own configuration file.
//!
//! `status` and `doctor` warn only about an entry of `peers` that never matched the cluster, not
//! about an outdated one. An older version keeps no list of members, so its file is said to differ
//! until it is upgraded.

use std::collections::BTreeMap;
use std::time::Duration;

use holdfast_base::clock;
use holdfast_base::config::common::joining_name;
use holdfast_base::sync::lock;
use holdfast_cluster::{Member, Placement};
use serde::{Deserialize, Serialize};

use super::context::Operations;
use super::error::OperationError;
use super::node_file_facts::{binding_for_new, drift_of_new};
use super::node_status::NodeStatus;
use super::succession::{check_successor, successor};

/// Time for a new member to catch up. After that it stays a learner until it is added again.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(540);
/// Time for a leadership transfer.
const HAND_OVER_TIMEOUT: Duration = Duration::from_secs(10);
/// Time for which a removal waits for the node's open hand-offs. The leader may then repeat them.
const HAND_OFFS_TIMEOUT: Duration = Duration::from_secs(30);

/// A node to add to the cluster.
#[derive(Clone, Debug, Serialize, Deserialize, PartialEq, Eq)]
#[serde(deny_unknown_fields)]
pub struct NewMember {
    /// An id that no member ever had.
    pub id: u64,
    /// Address of the peer port, `HOST:PORT`.
    pub address: String,
    /// Address of the admin port, `HOST:PORT`.
    pub admin: String,
    /// Label of its datacenter; the leader's by default.
    pub datacenter: Option<String>,
    /// Label of its power feed.
    pub power: String,
    /// Label of its network.
    pub network: String,
    /// Adds the node even if its settings drift, or too few nodes would answer to take mail.
    pub force: bool,
}

/// Changes to a member. A missing field keeps its value.
#[derive(Clone, Debug, Serialize, Deserialize, PartialEq, Eq)]
#[serde(deny_unknown_fields)]
pub struct MemberUpdate {
    /// The member.
    pub id: u64,
    /// Address of the peer port, `HOST:PORT`.
    pub address: Option<String>,
    /// Address of the admin port. By default it follows the peer port, if they shared a host.
    pub admin: Option<String>,
    /// Label of its datacenter.
    pub datacenter: Option<String>,
    /// Label of its power feed.
    pub power: Option<String>,
    /// Label of its network.
    pub network: Option<String>,
    /// Proceeds even if the node still runs at its old address, or no mail would be accepted.
    pub force: bool,
}

impl MemberUpdate {
    fn applied_to(self, was: Member) -> Member {
        let admin = self.admin.or_else(|| {
            let (new_host, _) = self.address.as_ref()?.rsplit_once(':')?;
            let (host, port) = was.admin.rsplit_once(':')?;
            (was.address.rsplit_once(':')?.0 == host).then(|| format!("{new_host}:{port}"))
        });
        let placement = Placement {
            datacenter: self.datacenter.unwrap_or(was.placement.datacenter),
            power: self.power.unwrap_or(was.placement.power),
            network: self.network.unwrap_or(was.placement.network),
        };
        Member { address: self.address.unwrap_or(was.address), admin: admin.unwrap_or(was.admin), placement }
    }
}

/// Refuses the joining node `id` if it has `sent` a setting that none of the `members` has.
fn check_drift(
    id: u64,
    sent: &BTreeMap<String, String>,
    members: &[(u64, NodeStatus)],
    force: bool,
) -> Result<(), String> {
    let Some(settings) = sent.get(&joining_name(id)) else {
        tracing::warn!(
            "node {id} runs an older version, whose settings `status` compares once it has joined"
        );
        return Ok(());
    };
    let differences = drift_of_new(id, &binding_for_new(settings), members);
    if differences.is_empty() {
        return Ok(());
    }
    if force {
        tracing::warn!("node {id} is added by force, although {}", differences.join("; "));
        return Ok(());
    }
    Err(format!(
        "node {id} was not added and got no mail, because its settings differ from the members':\n  {}\n\
         Correct its files and restart it, or say --force",
        differences.join("\n  ")
    ))
}

impl Operations {
    /// Changes a member's labels or addresses. Returns the member as it was and as it is.
    ///
    /// # Errors
    /// If a value is empty, or the membership change is refused or does not finish.
    pub async fn update_member(&self, update: MemberUpdate) -> Result<[Member; 2], OperationError> {
        let MemberUpdate { id, force, .. } = update;
        let values = [&update.address, &update.admin, &update.datacenter, &update.power, &update.network];
        if values.into_iter().flatten().any(|value| value.trim().is_empty()) {
            return Err(OperationError::Invalid("a label or address must not be empty".into()));
        }
        let was = self.cluster.members().remove(&id);
        let was = was.ok_or_else(|| OperationError::NotFound(format!("node {id} is not a member")))?;
        let now = update.applied_to(was.clone());
        self.cluster.update(id, was.clone(), now.clone(), force).await?;
        Ok([was, now])
    }

    /// Adds a node as a learner, and makes it a voter once it has caught up.
    ///
    /// `progress` gets the learner's log index and the leader's, and returns false to stop waiting.
    ///
    /// # Errors
    /// If a label is empty, the settings drift, or the membership change is refused or does not finish.
    pub async fn add_member(
        &self,
        new: NewMember,
        progress: &(dyn Fn(u64, u64) -> bool + Sync),
    ) -> Result<(), OperationError> {
        let NewMember { id, address, admin, datacenter, power, network, force } = new;
        let own = self.cluster.members().remove(&self.cluster.id());
        let datacenter = datacenter.or_else(|| Some(own?.placement.datacenter));
        let Some(datacenter) = datacenter else {
            return Err(OperationError::Invalid("--datacenter is missing".into()));
        };
        for (what, text) in [("--power", &power), ("--network", &network), ("--datacenter", &datacenter)] {
            if text.is_empty() {
                return Err(OperationError::Invalid(format!("{what} must not be empty")));
            }
        }
        let member = Member { address, admin, placement: Placement { datacenter, power, network } };
        let report = self.cluster.report().await;
        let status = |id: &u64| Some((*id, NodeStatus::of_member(&report, *id)?));
        let members = Vec::from_iter(report.nodes.keys().filter_map(status));
        let check = |sent: &BTreeMap<String, String>| check_drift(id, sent, &members, force);
        Ok(self.cluster.add(id, member, force, CATCH_UP_TIMEOUT, &check, progress).await?)
    }

    /// Removes a node from the cluster.
    ///
    /// # Errors
    /// If the membership change is refused or does not finish.
    pub async fn remove_member(&self, id: u64, force: bool) -> Result<(), OperationError> {
        if !force && lock(&self.queue).forks().awaits_mail_of(id) {
            return Err(OperationError::Refused(format!(
                "node {id} may have mail that the cluster lacks: see `holdfast cluster forks`. --force removes it all \
                 the same"
            )));
        }
        // A former leader can commit its last results only while it is a member.
        let deadline = clock::after(HAND_OFFS_TIMEOUT);
        let mut applied = self.cluster.applied();
        let have_ended = applied.wait_for(|_| !lock(&self.queue).hand_offs().has_open(id));
        drop(tokio::time::timeout_at(deadline.into(), have_ended).await);
        Ok(self.cluster.remove(id, force).await?)
    }

    /// Hands leadership to node `to`, or to the best successor. Returns the new leader.
    ///
    /// # Errors
    /// If this node does not lead, the other node cannot, or the transfer times out.
    pub async fn transfer_leadership(&self, to: Option<u64>) -> Result<u64, OperationError> {
        self.require_leader()?;
        if to == Some(self.cluster.id()) {
            return Ok(self.cluster.id());
        }
        let report = self.cluster.report().await;
        let nobody = "no other node can lead now: `status` says which are drained or behind";
        let next = match to {
            Some(to) => check_successor(&report, to).map(|()| to)?,
            None => successor(&report).ok_or_else(|| OperationError::Refused(nobody.into()))?,
        };
        let delivery = self.delivery.clone();
        // A task of its own resumes delivery even if this operation is cancelled.
        let hand_over = tokio::spawn(async move { delivery.hand_over(Some(next), HAND_OVER_TIMEOUT).await });
        let moved = hand_over.await.unwrap_or(false);
        let leader = self.cluster.leader().filter(|leader| moved && to.is_none_or(|to| to == *leader));
        let too_late = "leadership was not handed over in time: a transaction was open, or the other node \
                        did not take it; `status` says who leads";
        leader.ok_or_else(|| OperationError::Incomplete(too_late.into()))
    }
}
