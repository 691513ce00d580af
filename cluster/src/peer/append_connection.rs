//! A connection that carries appends or heartbeats, and matches each answer with its request.
//!
//! Only answers read here renew the [lease](crate::lease). Unanswered requests are forgotten with
//! their connection.

use std::sync::Arc;
use std::time::{Duration, Instant};

use holdfast_storage::LogPosition;
use holdfast_storage::codec::Vote;
use openraft::EntryPayload;
use openraft::raft::{AppendEntriesRequest, AppendError, AppendResult};
use tokio::time::{timeout, timeout_at};

use super::client::{LocalNode, Reader, Writer, connect};
use super::frame::{self, AppendAnswer, GREETING, HAS_DIGEST, OMITS_BODIES, Purpose};
use super::outbox::Outbox;
use crate::clock;
use crate::history::comparison::{Greeting, Lacking};
use crate::history::lineage::Witness;
use crate::lease::{SentAppend, UnansweredAppends};
use crate::limits::REQUEST_TIMEOUT;
use crate::raft::codec::entry_to_stored;
use crate::raft::types::{Entry, TypeConfig, log_id, position, raft_vote, stored_vote};
use crate::sync::lock;

/// A leader's connection to one follower. It is unusable after any error or rejection.
pub(super) struct AppendConnection {
    local: Arc<LocalNode>,
    target: u64,
    reader: Reader,
    writer: Writer,
    out: Outbox,
    unanswered: UnansweredAppends,
    /// Start of the wait for the next answer.
    waiting_since: Instant,
    /// True once the follower has said that it takes appends that omit bodies.
    may_omit_bodies: bool,
    /// True once the follower has had the chance to compare histories.
    has_greeted: bool,
}

impl AppendConnection {
    pub(super) async fn open(local: &Arc<LocalNode>, target: u64, address: &str) -> Result<Self, String> {
        let (reader, writer) = connect(local, target, address, Purpose::Append).await?;
        Ok(AppendConnection {
            local: local.clone(),
            target,
            reader,
            writer,
            out: Outbox::default(),
            unanswered: UnansweredAppends::default(),
            waiting_since: clock::now(),
            may_omit_bodies: false,
            has_greeted: false,
        })
    }

    /// Counts the requests that await an answer.
    pub(super) fn in_flight(&self) -> usize {
        self.unanswered.count()
    }

    /// Returns the time spent waiting for the next answer.
    pub(super) fn waited(&self) -> Duration {
        clock::now().saturating_duration_since(self.waiting_since)
    }

    /// Returns the last of `entries` of whose commit the follower must hear at once.
    pub(super) fn last_awaited(&self, entries: &[Entry]) -> Option<LogPosition> {
        let is_waiting = !entries.is_empty() && self.local.forwarders.is_waiting(self.target);
        let is_routine = |entry: &Entry| match &entry.payload {
            EntryPayload::Normal(proposal) => (self.local.is_routine)(&proposal.command),
            EntryPayload::Blank | EntryPayload::Membership(_) => false,
        };
        entries.iter().rfind(|entry| is_waiting || !is_routine(entry)).map(|entry| position(&entry.log_id))
    }

    /// Has node `target` compare histories with the leader of `vote`, which is about to send a snapshot.
    pub(super) async fn compare(
        local: &Arc<LocalNode>,
        target: u64,
        address: &str,
        vote: Vote,
    ) -> Result<(), String> {
        let mut connection = AppendConnection::open(local, target, address).await?;
        let is_lacking = connection.greet(vote, REQUEST_TIMEOUT).await?;
        connection.out.send(&mut connection.writer, REQUEST_TIMEOUT).await?;
        if is_lacking { Err("it has a committed entry that this node lacks".into()) } else { Ok(()) }
    }

    /// Lets the follower [compare histories](crate::history::comparison) with the leader of `vote`.
    /// Returns true if this node lacks the follower's committed entry.
    async fn greet(&mut self, vote: Vote, time_limit: Duration) -> Result<bool, String> {
        let greeting = {
            let history = self.local.history();
            history.has_marks().then(|| Greeting { vote, committed: history.committed() })
        };
        let Some(greeting) = greeting else { return Ok(false) };
        self.out.put(GREETING, &greeting, Vec::new());
        self.out.send(&mut self.writer, time_limit).await?;
        let answer =
            timeout(time_limit, self.reader.next()).await.map_err(|_| "no answer to a greeting")??;
        let theirs: Option<Witness> = answer.head("witness").map_err(|e| e.to_string())?;
        let lacking: Lacking = {
            let history = self.local.history();
            theirs.filter(|it| !history.contains(*it)).map(|_| history.lineage())
        };
        if lacking.is_some() {
            self.local.sightings.note(self.target, vote.term);
        }
        // It leaves with the first append.
        self.out.put(GREETING, &lacking, Vec::new());
        Ok(lacking.is_some())
    }

    /// Sends a request. Cancelling this call leaves the connection unusable.
    pub(super) async fn send(
        &mut self,
        mut request: AppendEntriesRequest<TypeConfig>,
        time_limit: Duration,
    ) -> Result<(), String> {
        let vote = stored_vote(&request.vote);
        if !std::mem::replace(&mut self.has_greeted, true) {
            Box::pin(self.greet(vote, time_limit)).await?;
        }
        let now = clock::now();
        if self.in_flight() == 0 {
            self.waiting_since = now;
        }
        self.unanswered.push(SentAppend { term: vote.term, at: now });
        let omitted = if self.may_omit_bodies {
            self.local.forwarders.omit_bodies(self.target, &mut request.entries)
        } else {
            Vec::new()
        };
        let entries: Vec<_> = request.entries.into_iter().map(entry_to_stored).collect();
        let previous = request.prev_log_id.as_ref().map(position);
        // openraft passes on the commit that an earlier leader has named. If the nodes with that entry
        // were restored from copies, a follower would apply whatever has its index now.
        let commit = request.leader_commit.as_ref().map(position);
        let commit = commit.filter(|at| !self.local.history().lacks(*at));
        if let Some(commit) = commit {
            lock(&self.local.elections).committed(commit.term);
        }
        let (head, raw) = frame::append(vote, previous, commit, entries);
        let digest = previous.and_then(|at| self.local.history().digest(at));
        match digest {
            Some(digest) => self.out.put(HAS_DIGEST, &(head, omitted, digest), raw),
            None if omitted.is_empty() => self.out.put(0, &head, raw),
            None => self.out.put(OMITS_BODIES, &(head, omitted), raw),
        }
        self.out.send(&mut self.writer, time_limit).await
    }

    /// Returns the answer to the oldest request, and its round-trip time. Safe to cancel.
    pub(super) async fn receive(
        &mut self,
        time_limit: Duration,
    ) -> Result<(AppendResult<TypeConfig>, Duration), String> {
        let deadline = self.waiting_since + time_limit;
        let frame =
            timeout_at(deadline.into(), self.reader.next()).await.map_err(|_| "no answer to an append")??;
        self.may_omit_bodies = frame.id == OMITS_BODIES;
        let sent = self.unanswered.answer().ok_or("an answer without a request")?;
        let answer = match frame.head("append answer").map_err(|e| e.to_string())? {
            AppendAnswer::Durable(at) => Ok(at.map(log_id)),
            AppendAnswer::Conflict(at) => Err(AppendError::Conflict { log_id: log_id(at), hint: None }),
            // A later vote for this node went to its clone. Raft would take it for its own, and go on leading.
            AppendAnswer::HigherVote(Vote { term, node, .. })
                if node == self.local.id && term > sent.term =>
            {
                Err(AppendError::HigherVote(raft_vote(&Vote { term, node: self.target, committed: false })))
            }
            AppendAnswer::HigherVote(vote) => Err(AppendError::HigherVote(raft_vote(&vote))),
        };
        let now = clock::now();
        self.waiting_since = now;
        // A conflict counts too, because the follower renews its promise before it compares logs.
        if !matches!(answer, Err(AppendError::HigherVote(_))) {
            self.local.contact().acknowledged(self.target, sent, now);
        }
        Ok((answer, now.saturating_duration_since(sent.at)))
    }
}
