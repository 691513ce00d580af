//! Compares a leader's history with a follower's, before Raft sees anything of that leader.
//!
//! A leader that has marks begins each connection for appends with three frames:
//!
//! | from | frame | says |
//! | --- | --- | --- |
//! | leader | [`Greeting`] | its vote, and its last committed entry |
//! | follower | a [`Witness`] | the follower's last committed entry |
//! | leader | [`Lacking`] | its lineage, if it lacks that entry |
//!
//! A leader that lacks the entry is merely deposed if its term is lower, and the follower has its
//! committed entry. Otherwise the history has forked (Raft §5.4). Each append then carries a
//! digest, which covers the entries that are not committed yet.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;

use bincode::{Decode, Encode};
use holdfast_storage::codec::{Vote, decode};
use holdfast_storage::{Entry, LogIndex, LogPosition, Term};

use super::dispute::{Ruling, Standpoint};
use super::lineage::{Digest, Lineage, Witness};
use super::random::new_mark;
use super::set_aside::Fork;
use crate::clock;
use crate::cluster::Cluster;
use crate::peer::frame::AppendHead;
use crate::raft::types::Proposal;
use crate::sync::lock;

/// The first frame of a leader that has marks.
#[derive(Clone, Copy, Debug, Encode, Decode)]
pub(crate) struct Greeting {
    pub(crate) vote: Vote,
    pub(crate) committed: Option<Witness>,
}

/// The leader's lineage, if it lacks the follower's committed entry.
pub(crate) type Lacking = Option<Lineage>;

/// A connection whose appends Raft may see.
pub(crate) struct Admitted {
    /// `None` for a leader that had no marks when it connected.
    greeting: Option<Greeting>,
    vote: Vote,
    /// The entry that the leader has proven to have.
    proven: Option<Witness>,
}

impl Cluster {
    /// Waits for machines that seem to have another history. Returns their nodes, each with the term
    /// in which a record of that must be committed.
    pub async fn sightings(&self) -> BTreeMap<u64, Term> {
        self.inner.local.sightings.take().await
    }

    /// Returns the leader whose history differs from this node's, while this node refuses it.
    pub fn refused_leader(&self) -> Option<u64> {
        lock(&self.inner.dispute).refused_leader(clock::now())
    }

    fn standpoint(&self) -> Standpoint {
        let age = self.quorum_age();
        Standpoint {
            vote: self.inner.log.vote().unwrap_or_default(),
            leads: self.leading().is_some(),
            leaderless_for: (age >= self.inner.lease_duration).then_some(age),
        }
    }

    /// Judges a leader that has answered `lacking` to this node's committed entry `own`.
    ///
    /// # Errors
    /// The reason to close the connection.
    pub(crate) fn admit_leader(
        &self,
        greeting: Greeting,
        own: Option<Witness>,
        lacking: Lacking,
    ) -> Result<Admitted, String> {
        let Greeting { vote, committed } = greeting;
        let Some(lineage) = lacking else {
            return Ok(Admitted { greeting: Some(greeting), vote, proven: own });
        };
        let (has_its_commit, shared) = {
            let history = self.inner.local.history();
            (committed.is_none_or(|it| history.contains(it)), history.last_shared_with(&lineage))
        };
        if !(has_its_commit && vote.term < self.standpoint().vote.term) {
            self.rule_on(greeting, shared)?;
        }
        Ok(Admitted { greeting: Some(greeting), vote, proven: None })
    }

    /// Judges a leader whose first frame is an append with `vote`.
    ///
    /// # Errors
    /// The reason to close the connection. That is no alarm: the leader may have a mark by now.
    pub(crate) fn admit_leader_without_marks(&self, vote: Vote) -> Result<Admitted, String> {
        let has_committed_mark = self.inner.local.history().committed().is_some();
        if has_committed_mark && vote.term >= self.standpoint().vote.term {
            return Err(self.refuse_unproven(vote));
        }
        Ok(Admitted { greeting: None, vote, proven: None })
    }

    /// Checks an append of an `admitted` leader. `digest` is that of the entry before `entries`.
    ///
    /// # Errors
    /// The reason to close the connection.
    pub(crate) fn admit_append(
        &self,
        admitted: &Admitted,
        head: &AppendHead,
        digest: Option<Digest>,
        entries: &[Entry],
    ) -> Result<(), String> {
        if head.vote != admitted.vote || self.inner.has_given_way.load(Ordering::Relaxed) {
            return Err("the comparison of histories is out of date".into());
        }
        if self.contradicts_commit(head) {
            return Err(self.refuse_unproven(head.vote));
        }
        let Some(previous) = head.previous.zip(digest) else { return Ok(()) };
        let heads = entries.iter().map(|entry| (entry.at, &entry.head[..]));
        let Err(index) = self.inner.local.history().compare(previous, heads) else { return Ok(()) };
        let shared = match admitted.proven {
            Some(proven) if proven.at.index < index => proven.at.index,
            Some(_) => self.inner.local.history().leadership_start(index),
            None => LogIndex(0),
        };
        self.rule_on(admitted.greeting.ok_or("it must connect again, and show its history")?, shared)
    }

    /// True if Raft would follow the sender of an append, although that names an entry whose term
    /// differs from the committed one here. openraft takes every committed index for a match.
    fn contradicts_commit(&self, head: &AppendHead) -> bool {
        let log = &self.inner.log;
        let Some(committed) = log.committed() else { return false };
        let named = head.previous.into_iter().chain(head.entries.iter().map(|(at, ..)| *at));
        let mut named = named.take_while(|at| at.index <= committed.index);
        named.any(|at| log.term_of(at.index).is_some_and(|own| own != at.term))
            && log.vote().is_none_or(|own| own.term <= head.vote.term)
    }

    /// Refuses a leader without knowing where its history has parted. Returns the reason.
    fn refuse_unproven(&self, leader: Vote) -> String {
        let own = self.standpoint();
        let mut dispute = lock(&self.inner.dispute);
        dispute.refuse(own, leader, clock::now());
        if dispute.refused_leader(clock::now()).is_some() && dispute.take_news() {
            log_fork(leader);
        }
        format!("node {} has not shown this node's history", leader.node)
    }

    /// Checks the `lineage` of a snapshot that ends at `last`.
    ///
    /// # Errors
    /// If it is neither a continuation of what is committed here, nor a part of that.
    pub(crate) fn admit_snapshot(&self, last: Option<LogPosition>, lineage: &Lineage) -> Result<(), String> {
        let history = self.inner.local.history();
        let Some(own) = history.committed() else { return Ok(()) };
        let is_part = last <= Some(own.at) && lineage.last().is_none_or(|it| history.contains(it));
        if is_part || lineage.contains(own) {
            Ok(())
        } else {
            Err("the snapshot is of another history".into())
        }
    }

    /// True if Raft may decide on a candidate whose log ends at `last`. `lineage` is encoded.
    pub(crate) fn admits_candidate(&self, last: Option<LogPosition>, lineage: &[u8]) -> bool {
        let Some(own) = self.inner.local.history().committed() else { return true };
        // Raft refuses a shorter log by itself, and tells the candidate its term.
        last < self.inner.log.last()
            || decode::<Lineage>("lineage", lineage).is_ok_and(|lineage| lineage.contains(own))
            || lock(&self.inner.dispute).admits_candidate(self.standpoint(), clock::now())
    }

    /// Rules on a leader whose history has parted from this node's after entry `shared`.
    ///
    /// # Errors
    /// Unless Raft is to reject that leader for its term.
    fn rule_on(&self, leader: Greeting, shared: LogIndex) -> Result<(), String> {
        let committed = leader.committed.map(|it| it.at);
        let own = self.standpoint();
        let ruling = {
            let mut dispute = lock(&self.inner.dispute);
            let ruling = dispute.judge_leader(own, leader.vote, committed, clock::now());
            if dispute.take_news() {
                log_fork(leader.vote);
            }
            ruling
        };
        match ruling {
            Ruling::Depose => return Ok(()),
            Ruling::GiveWay => {
                self.give_way(&Fork { shared, vote: leader.vote, committed: leader.committed })
            }
            Ruling::Refuse if own.leaderless_for.is_none() => {
                self.inner.local.sightings.note(leader.vote.node, own.vote.term)
            }
            Ruling::Refuse => {}
        }
        Err(format!("node {} leads another history", leader.vote.node))
    }

    /// Records the fork, and has the node started again. That start sets the log aside.
    fn give_way(&self, fork: &Fork) {
        let inner = &self.inner;
        if inner.has_given_way.swap(true, Ordering::Relaxed) {
            return;
        }
        match fork.record(&*inner.disk) {
            Ok(()) => {
                tracing::warn!(
                    after_entry = fork.shared.0,
                    "this node starts again, to join the other history and to save its mail there"
                );
                (inner.on_fork)();
            }
            Err(error) => {
                tracing::error!(%error, "the fork cannot be recorded in the data directory");
                inner.has_given_way.store(false, Ordering::Relaxed);
            }
        }
    }
}

fn log_fork(leader: Vote) {
    tracing::error!(
        leader = leader.node,
        "the history has forked, because a machine was restored from a copy or cloned: this node does not \
         follow that leader, and keeps its files"
    );
}

/// Proposes the first mark when this node leads and all members can read it. Ends with its commit.
pub(crate) async fn begin_marks(cluster: Cluster) {
    let mut applied = cluster.applied();
    while cluster.inner.local.history().committed().is_none() {
        let is_due = cluster.leading().is_some()
            && !cluster.inner.local.history().has_marks()
            && lock(&cluster.inner.machine).allows_marks();
        if is_due {
            // After a failure, the next leader proposes one.
            drop(cluster.raft().client_write(Proposal::of_mark(new_mark())).await);
        }
        if applied.changed().await.is_err() {
            return;
        }
    }
}
