//! Adds, updates and removes members.
//!
//! A new node is empty and has an unused id. It catches up as a learner, then becomes a voter.
//! Unless forced, a change must leave a quorum and a placement among the reachable nodes.
//!
//! With one of three nodes dead, a fourth would raise the majority to three while only two work, so
//! the dead one must be removed first. The highest id is forgotten once that node is removed, so
//! only the operator can keep it from being reused. New labels apply only to new mail; queued mail
//! is on all nodes once they are healthy.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::future::BoxFuture;
use holdfast_storage::LogIndex;
use openraft::async_runtime::WatchReceiver;
use openraft::errors::{ClientWriteError, RaftError};
use openraft::raft::{ClientWriteResponse, Precondition};
use openraft::{ChangeMembers, RaftMetrics};

use crate::clock;
use crate::cluster::Cluster;
use crate::limits::REQUEST_TIMEOUT;
use crate::peer::client::{Peer, connect_at};
use crate::peer::frame::{FormationState, PeerRequest, PeerResponse, Purpose};
use crate::placement::{Member, is_placed, placed_index};
use crate::raft::state_machine_adapter::Raft;
use crate::raft::types::{LogId, TypeConfig, position};
use crate::report::NodeReport;
use crate::role::RoleChanges;
use crate::status::RECOVERING;
use crate::sync::lock;

/// Entries that a new member may be behind when it gets its vote: what comes in while that is agreed on.
const CAUGHT_UP_WITHIN: u64 = 1000;
/// Pause between looks at how far a new member has come.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// How long a node that is to go is kept until the others hold what it helped to acknowledge.
pub(crate) const PLACEMENT_TIMEOUT: Duration = Duration::from_secs(10);
/// Pause between looks for a change that was left half done.
const JOINT_POLL_INTERVAL: Duration = Duration::from_secs(2);
/// A change of the membership is committed within this time, or nobody knows what became of it.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(15);

/// Why the membership was not changed.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum ChangeError {
    /// This node does not lead, or leads no more. Nothing was changed.
    #[error("this node does not lead")]
    NotLeader,
    /// It must not be. Nothing was changed.
    #[error("{0}")]
    Refused(String),
    /// The new member does not keep up yet. It stays a learner; the same command goes on from there.
    #[error(
        "node {id} has caught up to entry {at} of {of} and is still a learner: repeat the command, and it goes on from there"
    )]
    NotCaughtUp {
        /// The new member.
        id: u64,
        /// How far it is.
        at: u64,
        /// How far the leader is.
        of: u64,
    },
    /// A node was taken out, and the others do not yet hold all that it held.
    #[error(
        "node {id} is no member any more, but the others do not yet hold all mail under two power and two network labels: keep its disk \
         until `status` shows that they have caught up"
    )]
    KeepDisk {
        /// The node.
        id: u64,
    },
    /// It may have been changed or not.
    #[error("the outcome is unknown: look at `status`")]
    Unknown,
}

/// Whether these voters can go on without anybody's help: the ones that answer are a quorum, and placed.
fn keeps_quorum_and_placement(
    voters: &BTreeMap<u64, Member>,
    answering: &BTreeSet<u64>,
) -> Result<(), String> {
    let alive: Vec<&Member> =
        voters.iter().filter(|(id, _)| answering.contains(id)).map(|(_, m)| m).collect();
    let quorum = voters.len() / 2 + 1;
    if alive.len() < quorum {
        return Err(format!(
            "{} of {} voters would answer, and a quorum is {quorum}: no mail would be taken",
            alive.len(),
            voters.len()
        ));
    }
    if !is_placed(alive.iter().map(|member| &member.placement)) {
        return Err(
            "the voters that would answer share one power or one network: no mail would be taken".into()
        );
    }
    Ok(())
}

/// Whether a node may come in under this id.
fn can_join(
    id: u64,
    member: &Member,
    members: &BTreeMap<u64, Member>,
    voters: &BTreeSet<u64>,
) -> Result<(), String> {
    if !(1..=255).contains(&id) {
        return Err("a node's id is 1 to 255".into());
    }
    match members.get(&id) {
        Some(_) if voters.contains(&id) => Err(format!("node {id} is a member already")),
        Some(known) if known != member => {
            Err(format!("node {id} is coming in already, at {}: remove it first", known.address))
        }
        Some(_) => Ok(()), // an earlier attempt goes on
        None => match members.keys().max() {
            Some(highest) if id < *highest => Err(format!(
                "ids are never used again, and node {highest} is a member: take {} or higher",
                highest + 1
            )),
            _ => Ok(()),
        },
    }
}

/// See [`Cluster::add`].
type OnProgress<'a> = Box<dyn Fn(u64, u64) -> bool + Send + 'a>;

/// Judges the shared settings that an empty node sends. The error is the reason for refusing it.
pub type SettingsCheck<'a> = &'a (dyn Fn(&BTreeMap<String, String>) -> Result<(), String> + Sync);

/// A change of the membership that has begun.
struct MembershipChange<'a> {
    _guard: tokio::sync::MutexGuard<'a, ()>,
    /// Where the membership stands that it was decided upon.
    known: Option<LogId>,
}

impl Cluster {
    /// Who is there and has what it should have.
    async fn answering(&self) -> BTreeSet<u64> {
        let report = self.report().await;
        let has_recovered =
            |node: &Option<NodeReport>| node.as_ref().is_some_and(|node| node.role != RECOVERING);
        report.nodes.into_iter().filter(|(_, (_, node))| has_recovered(node)).map(|(id, _)| id).collect()
    }

    /// A node that is new must not be needed from its first moment on: if it dies then, nobody could take it out again.
    async fn answering_but(&self, new: u64) -> BTreeSet<u64> {
        let mut answering = self.answering().await;
        // A sole voter can only grow by a node that it needs at once.
        if self.has_one_voter() {
            answering.insert(new)
        } else {
            answering.remove(&new)
        };
        answering
    }

    /// Checks that the cluster would still accept mail with the nodes in `gone` stopped.
    ///
    /// # Errors
    /// The missing quorum or placement.
    #[inline(never)]
    pub fn can_do_without<'a>(&'a self, gone: &'a BTreeSet<u64>) -> BoxFuture<'a, Result<(), String>> {
        Box::pin(async move {
            let answering = self.answering().await.difference(gone).copied().collect();
            keeps_quorum_and_placement(&self.voting(&self.voters()), &answering)
        })
    }

    fn voting(&self, ids: &BTreeSet<u64>) -> BTreeMap<u64, Member> {
        self.members().into_iter().filter(|(id, _)| ids.contains(id)).collect()
    }

    /// One change at a time, by the leader, and none across another one that is half done.
    fn begin_change(&self) -> Result<MembershipChange<'_>, ChangeError> {
        let guard = self.inner.changing.try_lock().map_err(|_| under_way())?;
        if self.leading().is_none() {
            return Err(ChangeError::NotLeader);
        }
        // Before anything else is looked at: what is decided upon is this membership or a later one.
        let metrics = self.raft().server_metrics();
        let known = *metrics.borrow_watched().membership_config.log_id();
        if self.configs().len() > 1 {
            return Err(under_way());
        }
        Ok(MembershipChange { _guard: guard, known })
    }

    /// Changes the membership if it is still the one that `change` was decided upon, and waits for that to be committed.
    async fn change(
        &self,
        change: &mut MembershipChange<'_>,
        to: ChangeMembers<u64, Member>,
        retain: bool,
    ) -> Result<(), ChangeError> {
        // openraft refuses a change until a new leader has committed an entry of its own term.
        let wait = self.raft().wait(Some(COMMIT_TIMEOUT));
        let is_settled = |now: &RaftMetrics<TypeConfig>| {
            let applied = now.last_applied.as_ref().map(|id| position(id).term.0);
            !now.state.is_leader() || applied == Some(now.current_term)
        };
        drop(wait.metrics(is_settled, "an entry of this term").await);
        let unchanged = Precondition::LastMembershipLogId { last_membership_log_id: change.known };
        let at = committed(self.raft().change_membership_if(to, retain, [unchanged])).await?;
        change.known = Some(at);
        Ok(())
    }

    /// Adds an empty node; only the leader can. `on_progress` receives the node's applied index and
    /// the leader's last index, and returns false to stop waiting. `check` runs before the node gets any entry.
    ///
    /// # Errors
    /// See [`ChangeError`]. `force` overrides what would leave too few nodes that answer.
    pub fn add<'a>(
        &'a self,
        id: u64,
        member: Member,
        force: bool,
        time_limit: Duration,
        check: SettingsCheck<'a>,
        on_progress: impl Fn(u64, u64) -> bool + Send + 'a,
    ) -> BoxFuture<'a, Result<(), ChangeError>> {
        self.add_boxed(id, member, force, time_limit, check, Box::new(on_progress))
    }

    #[inline(never)]
    fn add_boxed<'a>(
        &'a self,
        id: u64,
        member: Member,
        force: bool,
        time_limit: Duration,
        check: SettingsCheck<'a>,
        on_progress: OnProgress<'a>,
    ) -> BoxFuture<'a, Result<(), ChangeError>> {
        Box::pin(self.add_member(id, member, force, time_limit, check, on_progress))
    }

    async fn add_member(
        &self,
        id: u64,
        member: Member,
        force: bool,
        time_limit: Duration,
        check: SettingsCheck<'_>,
        on_progress: OnProgress<'_>,
    ) -> Result<(), ChangeError> {
        let mut change = self.begin_change()?;
        let refused = |why: String| Err(ChangeError::Refused(why));
        let members = self.members();
        let voters = self.voters();
        if let Err(why) = can_join(id, &member, &members, &voters) {
            return refused(why);
        }
        if let Some(highest) = self.inner.fence.dropped.last().filter(|highest| id <= **highest) {
            return refused(format!(
                "ids are never used again, and `cluster recover` dropped node {highest}: take {} or higher",
                highest + 1
            ));
        }
        let mut after = self.voting(&voters);
        after.insert(id, member.clone());
        if self.has_one_voter() && !force && !is_placed(after.values().map(|member| &member.placement)) {
            return refused(format!(
                "node {id} shares power or network with the only voter: add a node that differs in both, or --force"
            ));
        }
        if let Err(why) = keeps_quorum_and_placement(&after, &self.answering_but(id).await)
            && !force
        {
            return refused(format!(
                "without node {id}, {why}, so that all would depend on it at once: first take out the nodes that do not answer, with `cluster \
                 remove`, or --force"
            ));
        }
        let peer = Peer::new(self.inner.local.clone(), id, member.address.clone());
        if !members.contains_key(&id) {
            let reach = |why: String| {
                format!("node {id} at {}: {why}; start it with an empty data directory first", member.address)
            };
            match peer.ask(PeerRequest::Past, Vec::new(), REQUEST_TIMEOUT).await {
                Ok((PeerResponse::Past(FormationState::Pristine | FormationState::Prepared), settings)) => {
                    // Older versions send no settings.
                    let settings = holdfast_storage::codec::decode("shared settings", &settings);
                    check(&settings.unwrap_or_default()).map_err(ChangeError::Refused)?;
                }
                Ok((PeerResponse::Past(FormationState::Formed(_)), _)) => {
                    return refused(reach("it has data".into()));
                }
                Ok((answer, _)) => return refused(reach(format!("{answer:?}"))),
                Err(e) => return refused(reach(e.to_string())),
            }
            // From here on it knows that it is wanted, also after a crash.
            match peer.ask(PeerRequest::Prepare, Vec::new(), REQUEST_TIMEOUT).await {
                Ok((PeerResponse::Done, _)) => {}
                Ok((answer, _)) => return refused(reach(format!("{answer:?}"))),
                Err(e) => return refused(reach(e.to_string())),
            }
            let learner = BTreeMap::from([(id, member)]);
            self.change(&mut change, ChangeMembers::AddNodes(learner), true).await?;
        }
        let deadline = clock::now() + time_limit;
        loop {
            let at = applied(&peer).await;
            let of = self.last_index();
            let is_wanted = on_progress(at, of);
            if at + CAUGHT_UP_WITHIN >= of && at > 0 {
                break;
            }
            if !is_wanted || clock::now() > deadline || self.leading().is_none() {
                return Err(ChangeError::NotCaughtUp { id, at, of });
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        // It took a while: who answers now?
        if let Err(why) = keeps_quorum_and_placement(&after, &self.answering_but(id).await)
            && !force
        {
            return refused(format!(
                "without node {id}, {why}; it stays a learner, and --force gives it its vote all the same"
            ));
        }
        let new = BTreeSet::from([id]);
        self.change(&mut change, ChangeMembers::AddVoterIds(new), false).await
    }

    /// Changes a member's addresses or labels from `was` to `member`; only the leader can.
    ///
    /// A wrong address cannot split the cluster, because every connection proves its node's id.
    ///
    /// # Errors
    /// See [`ChangeError`]. `force` allows a change after which no mail would be accepted.
    #[inline(never)]
    pub fn update(
        &self,
        id: u64,
        was: Member,
        member: Member,
        force: bool,
    ) -> BoxFuture<'_, Result<(), ChangeError>> {
        Box::pin(async move {
            let mut change = self.begin_change()?;
            let refused = |why: String| Err(ChangeError::Refused(why));
            let mut others = self.members();
            if others.remove(&id).as_ref() != Some(&was) {
                return Err(under_way());
            }
            if let Some((other, _)) = others.iter().find(|(_, other)| other.address == member.address) {
                return refused(format!("node {other} has that address"));
            }
            let mut after = self.voting(&self.voters());
            let answering = self.answering().await;
            // A copy of a running node's disk would give that node two votes.
            let is_at_old_address = || connect_at(&self.inner.local, id, &was.address, Purpose::Request);
            if member.address != was.address
                && answering.contains(&id)
                && !force
                && is_at_old_address().await.is_ok()
            {
                return refused(format!(
                    "node {id} still runs at {}: stop it first, or say --force if both addresses lead to it",
                    was.address
                ));
            }
            after.entry(id).and_modify(|voter| *voter = member.clone());
            if let Err(why) = keeps_quorum_and_placement(&after, &answering)
                && !force
                && !self.has_one_voter()
            {
                return refused(format!("{why}; --force does it all the same"));
            }
            self.change(&mut change, ChangeMembers::SetNodes(BTreeMap::from([(id, member)])), true).await
        })
    }

    fn last_index(&self) -> u64 {
        self.own_report().last_index.unwrap_or(0)
    }

    /// Whether the nodes that stay have, with a placement, all that is committed now.
    fn is_placed_without(&self, staying: &BTreeMap<u64, Member>, committed: LogIndex) -> bool {
        let data = self.raft().data_metrics();
        let data = data.borrow_watched();
        let durable = data.replication.iter().flatten();
        let durable = durable.filter_map(|(id, at)| Some((*id, position(at.as_ref()?).index)));
        let durable = durable.filter(|(id, _)| staying.contains_key(id)).collect();
        placed_index(&durable, staying, committed).is_some_and(|(index, _)| index >= committed)
    }

    /// Removes a node; only the leader can. The node's data stays on its disk.
    ///
    /// # Errors
    /// See [`ChangeError`]. `force` overrides what would leave too few nodes that answer.
    #[inline(never)]
    pub fn remove(&self, id: u64, force: bool) -> BoxFuture<'_, Result<(), ChangeError>> {
        Box::pin(self.remove_member(id, force))
    }

    async fn remove_member(&self, id: u64, force: bool) -> Result<(), ChangeError> {
        let mut change = self.begin_change()?;
        let refused = |why: String| Err(ChangeError::Refused(why));
        if !self.members().contains_key(&id) {
            return refused(format!("node {id} is not a member"));
        }
        if id == self.inner.id {
            return refused(format!("node {id} leads: hand leadership over first, with `cluster transfer`"));
        }
        let mut voters = self.voters();
        if !voters.remove(&id) {
            let learner = BTreeSet::from([id]);
            return self.change(&mut change, ChangeMembers::RemoveNodes(learner), false).await;
        }
        let staying = self.voting(&voters);
        if let Err(why) = keeps_quorum_and_placement(&staying, &self.answering().await)
            && !force
        {
            return refused(format!("{why}; --force does it all the same"));
        }
        // What was acknowledged on the strength of the one that goes must stand without it.
        if !force && !self.wait_placed_without(&staying).await {
            return refused(
                "the nodes that stay do not yet hold all mail under two power and two network labels; wait until they have caught up, or \
                 --force"
                    .into(),
            );
        }
        let gone = BTreeSet::from([id]);
        self.change(&mut change, ChangeMembers::RemoveVoters(gone), false).await?;
        // And what was acknowledged until then.
        if self.wait_placed_without(&staying).await { Ok(()) } else { Err(ChangeError::KeepDisk { id }) }
    }

    /// True if this node leads, and the voters hold all that is committed with a placement.
    pub(crate) async fn is_all_placed(&self) -> bool {
        self.permit().is_some() && self.wait_placed_without(&self.voting(&self.voters())).await
    }

    /// Waits a while for the nodes that stay to hold, with a placement, all that is committed now.
    async fn wait_placed_without(&self, staying: &BTreeMap<u64, Member>) -> bool {
        let now = self.raft().data_metrics().borrow_watched().cluster_committed;
        let now = now.as_ref().map_or(LogIndex(0), |id| position(id).index);
        let deadline = clock::now() + PLACEMENT_TIMEOUT;
        while now.0 > 0 && !self.is_placed_without(staying, now) {
            if clock::now() > deadline {
                return false;
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        true
    }

    /// Whether this node leads in the middle of a change that leaves it out. Whoever delivers ends what is open and then hands leadership
    /// over, to somebody who can finish the change.
    pub fn is_leaving(&self) -> bool {
        self.leading().is_some() && leaves_out(&self.configs(), self.inner.id)
    }

    /// The voters, as one set, or as two while they change.
    pub(crate) fn configs(&self) -> Vec<BTreeSet<u64>> {
        let metrics = self.raft().server_metrics();
        metrics.borrow_watched().membership_config.membership().get_joint_config().clone()
    }
}

/// Whether a change is half done that leaves a node without a vote.
fn leaves_out(configs: &[BTreeSet<u64>], id: u64) -> bool {
    configs.len() > 1 && configs.last().is_some_and(|last| !last.contains(&id))
}

fn under_way() -> ChangeError {
    ChangeError::Refused("another change of the membership is under way: try again in some seconds".into())
}

/// How far a node has applied the log; 0 if it does not answer.
async fn applied(peer: &Peer) -> u64 {
    match peer.ask(PeerRequest::Status, Vec::new(), REQUEST_TIMEOUT).await {
        Ok((PeerResponse::Status, raw)) => {
            let report = holdfast_storage::codec::decode::<NodeReport>("report", &raw);
            report.ok().and_then(|report| report.applied_index).unwrap_or(0)
        }
        _ => 0,
    }
}

/// Finishes a change that a leader has left in a joint membership, where both halves must agree.
/// Changing one voter needs no such step, but a leader of an older version takes it. Ends with the node.
pub(crate) async fn finish_joint_changes(cluster: Cluster) {
    let mut logged = false;
    loop {
        cluster.inner.grid.sleep(JOINT_POLL_INTERVAL).await;
        let configs = cluster.configs();
        if configs.len() < 2 || cluster.leading().is_none() {
            logged = false;
            continue;
        }
        if leaves_out(&configs, cluster.inner.id) {
            continue; // it would step down with mail in its hands: see `Cluster::is_leaving`
        }
        let Ok(_guard) = cluster.inner.changing.try_lock() else { continue };
        let nobody = ChangeMembers::AddVoterIds(BTreeSet::new());
        let finished = committed(cluster.raft().change_membership(nobody, false)).await;
        if !std::mem::replace(&mut logged, true) {
            tracing::warn!(?finished, "a change of the membership was left half done: finishing it");
        }
    }
}

/// Waits for a change to be committed. Where the new membership stands then.
async fn committed(
    change: impl Future<
        Output = Result<ClientWriteResponse<TypeConfig>, RaftError<TypeConfig, ClientWriteError<TypeConfig>>>,
    >,
) -> Result<LogId, ChangeError> {
    match tokio::time::timeout(COMMIT_TIMEOUT, change).await {
        Ok(Ok(response)) => Ok(response.log_id),
        Ok(Err(RaftError::APIError(ClientWriteError::PreconditionFailed(_)))) => Err(ChangeError::Refused(
            "the membership was changed meanwhile: look at `status` and decide again".into(),
        )),
        Ok(Err(RaftError::APIError(ClientWriteError::ChangeMembershipError(why)))) => {
            Err(ChangeError::Refused(why.to_string()))
        }
        Ok(Err(_)) | Err(_) => Err(ChangeError::Unknown),
    }
}

/// Keeps the peer connections and `has_one_voter` in step with the membership. Ends with the node.
pub(crate) async fn track_peers(cluster: Cluster, raft: Raft, mut addresses: BTreeMap<u64, String>) {
    let mut role = RoleChanges::of(&raft);
    loop {
        let wanted: BTreeMap<u64, String> = role
            .current()
            .membership_config
            .nodes()
            .filter(|(id, _)| **id != cluster.inner.id)
            .map(|(id, member)| (*id, member.address.clone()))
            .collect();
        cluster.inner.has_one_voter.store(raft.voter_ids().count() == 1, Ordering::Relaxed);
        // A node that has no membership yet goes by its file.
        if !wanted.is_empty() && wanted != addresses {
            let mut peers = lock(&cluster.inner.peers);
            peers.retain(|id, _| wanted.contains_key(id));
            for (id, address) in &wanted {
                if addresses.get(id) != Some(address) {
                    if let Some(former) = addresses.get(id) {
                        cluster.inner.local.record_move(*id, former, address);
                    }
                    peers.insert(*id, Peer::new(cluster.inner.local.clone(), *id, address.clone()));
                }
            }
            addresses = wanted;
        }
        if !role.next().await {
            return;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::placement::Placement;

    fn member(power: &str) -> Member {
        let placement = Placement { datacenter: "dc".into(), power: power.into(), network: power.into() };
        Member { address: format!("{power}:1"), admin: format!("{power}:2"), placement }
    }

    fn members(of: &[(u64, &str)]) -> BTreeMap<u64, Member> {
        of.iter().map(|(id, power)| (*id, member(power))).collect()
    }

    #[test]
    fn p4_who_is_left_out_half_way_is_told_from_who_finishes() {
        let sets = |sets: &[&[u64]]| sets.iter().map(|ids| ids.iter().copied().collect()).collect::<Vec<_>>();
        assert!(leaves_out(&sets(&[&[1, 2, 3], &[2, 3]]), 1));
        assert!(!leaves_out(&sets(&[&[1, 2, 3], &[2, 3]]), 2));
        assert!(!leaves_out(&sets(&[&[1, 2], &[1, 2, 3]]), 1), "one comes in");
        assert!(!leaves_out(&sets(&[&[2, 3]]), 1), "it is over");
    }

    #[test]
    fn p6_no_change_leaves_too_few_nodes_that_answer() {
        let go_on = |voters: &[(u64, &str)], answering: &[u64]| {
            keeps_quorum_and_placement(&members(voters), &answering.iter().copied().collect()).is_ok()
        };
        let three = [(1, "A"), (2, "B"), (3, "C")];
        assert!(go_on(&three, &[1, 2]));
        assert!(!go_on(&three, &[1]));
        assert!(!go_on(&three[..2], &[1]), "two need both");
        let four = [(1, "A"), (2, "B"), (3, "C"), (4, "D")];
        assert!(go_on(&four, &[2, 3, 4]));
        assert!(!go_on(&four, &[3, 4]), "two of four are no quorum");
        assert!(!go_on(&[(1, "A"), (2, "A"), (3, "B")], &[1, 2]), "they share one power");
        assert!(go_on(&four, &[1, 2, 3, 9]), "who is no voter does not count");
    }

    #[test]
    fn ids_are_never_used_again() {
        let known = members(&[(1, "A"), (2, "B"), (5, "C"), (6, "D")]);
        let voters = BTreeSet::from([1, 2, 5]);
        let may = |id, power: &str| can_join(id, &member(power), &known, &voters).is_ok();
        assert!(may(7, "E") && may(255, "E"));
        assert!(!may(0, "E") && !may(256, "E"));
        assert!(!may(2, "B"), "a member");
        assert!(!may(4, "E"), "perhaps it was one");
        assert!(may(6, "D"), "an earlier attempt goes on");
        assert!(!may(6, "E"), "it is coming in elsewhere");
    }
}
