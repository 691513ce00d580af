//! Adapts a [`StateMachine`] to openraft: applies entries, writes checkpoints to the log, and reads
//! and installs snapshots.
//!
//! A crash during a checkpoint leaves the previous one; later entries are applied again.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::{Arc, Mutex};

use futures_util::{Stream, StreamExt};
use holdfast_storage::codec::{decode_large, encode};
use holdfast_storage::{
    BodySet, Checkpoint, Completion, Log, LogIndex, LogPosition, ReadError, Replacement, Rows,
};
use openraft::storage::{EntryResponder, RaftStateMachine};
use openraft::vote::leader_id_std::CommittedLeaderId;
use openraft::{EntryPayload, OptionalSend, RaftSnapshotBuilder};
use tokio::sync::{OwnedMutexGuard, oneshot, watch};

use crate::blocking::blocking;
use crate::history::lineage::History;
use crate::machine::{Delta, SnapshotChunks, StateMachine, StateSnapshot};
use crate::placement::Member;
use crate::raft::codec::{CheckpointTables, mark_of};
use crate::raft::log_store::LogStore;
use crate::raft::types::{
    EncodedResult, LogId, Membership, Proposal, SnapshotMeta, StoredMembership, TypeConfig, position,
};
use crate::snapshot::parts::{SnapshotAssembler, SnapshotPart, SnapshotReader};
use crate::sync::lock;

pub(crate) type Snapshot = openraft::storage::Snapshot<CommittedLeaderId<u64>, Membership, SnapshotSource>;
pub(crate) type Raft = openraft::Raft<TypeConfig, StateMachineAdapter>;

/// A complete incoming snapshot. Its rows are in the log and take effect on installation.
pub(crate) struct ReceivedSnapshot {
    pub(crate) tables: CheckpointTables,
    pub(crate) incoming: IncomingRows,
    pub(crate) bodies: BodySet,
}

/// openraft's snapshot data. The state is read when a snapshot is sent, not when it is taken.
#[derive(Clone)]
pub(crate) enum SnapshotSource {
    /// A position and nothing to send.
    None,
    /// The state of this node, to be read when it is sent.
    Local(StateMachineAdapter),
    /// Another node's state, until it is installed.
    Received(Arc<Mutex<Option<ReceivedSnapshot>>>),
}

impl std::fmt::Debug for SnapshotSource {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            SnapshotSource::None => "None",
            SnapshotSource::Local(_) => "Local",
            SnapshotSource::Received(_) => "Received",
        })
    }
}

/// The last applied entry and membership.
#[derive(Clone, Default)]
pub(crate) struct AppliedState {
    pub(crate) applied: Option<LogId>,
    pub(crate) membership: StoredMembership,
    /// Command bytes applied since the last checkpoint began; approximates the memory in use.
    bytes_since_checkpoint: u64,
}

/// The result of comparing stored bodies with the state at start-up.
#[derive(Default)]
pub(crate) struct StartupBodies {
    /// Number of unneeded bodies, which are being erased.
    pub(crate) erased: usize,
    /// The position of the state.
    pub(crate) applied: Option<LogPosition>,
    /// Bodies that the state needs.
    pub(crate) needed: BodySet,
}

/// Clones share the machine.
#[derive(Clone)]
pub(crate) struct StateMachineAdapter {
    machine: Arc<Mutex<dyn StateMachine>>,
    log: Arc<Log>,
    rows: Arc<Rows>,
    history: Arc<Mutex<History>>,
    /// Held from taking the delta until the checkpoint is durable, so no snapshot intervenes.
    checkpointing: Arc<tokio::sync::Mutex<()>>,
    /// Changed under the machine's lock only, so that rows and position agree.
    progress: Arc<Mutex<AppliedState>>,
    applied: watch::Sender<u64>,
    /// The restored checkpoint, during start-up. openraft purges up to the position it is given,
    /// and entries replayed since are in no checkpoint yet.
    starting: Arc<Mutex<Option<SnapshotMeta>>>,
}

impl StateMachineAdapter {
    /// See [`AppliedState`].
    pub(crate) fn bytes_since_checkpoint(&self) -> u64 {
        lock(&self.progress).bytes_since_checkpoint
    }

    /// See [`StateMachine::bulk_rows`].
    pub(crate) fn bulk_rows(&self) -> usize {
        lock(&*self.machine).bulk_rows()
    }

    /// Restores `checkpoint`, and the log's `history`. The returned channel carries the last applied
    /// index plus one.
    ///
    /// # Errors
    /// If the checkpoint does not decode: version skew.
    pub(crate) fn restore(
        machine: Arc<Mutex<dyn StateMachine>>,
        log: Arc<Log>,
        rows: Arc<Rows>,
        history: Arc<Mutex<History>>,
        checkpoint: Option<holdfast_storage::log::RecoveredCheckpoint>,
    ) -> Result<(StateMachineAdapter, watch::Receiver<u64>), String> {
        let mut progress = AppliedState::default();
        lock(&*machine).attach(rows.clone());
        if let Some(found) = checkpoint {
            let tables: CheckpointTables =
                decode_large("tables", &found.tables).map_err(|e| e.to_string())?;
            progress.membership = tables.membership().map_err(|e| e.to_string())?;
            progress.applied = Some(crate::raft::types::log_id(found.applied));
            // The commit index is written with a later batch, so it can lag the checkpoint.
            log.save_committed(log.committed().map_or(found.applied, |known| known.max(found.applied)));
            let loader = lock(&*machine).loader();
            let state = loader(&tables.machine)?;
            lock(&*machine).restore(state);
            *lock(&history) = History::from_checkpoint(tables.lineage);
        }
        let starting = Arc::new(Mutex::new(Some(Self::meta(&progress))));
        let next = progress.applied.map_or(0, |id| id.index() + 1);
        extend_history(&mut lock(&history), &log, next)?;
        let (applied, watch) = watch::channel(next);
        let state_machine = StateMachineAdapter {
            machine,
            log,
            rows,
            history,
            checkpointing: Arc::default(),
            progress: Arc::new(Mutex::new(progress)),
            applied,
            starting,
        };
        Ok((state_machine, watch))
    }

    /// Returns the log as openraft wants it.
    pub(crate) fn log_store(&self) -> LogStore {
        LogStore::new(self.log.clone(), self.history.clone())
    }

    /// Ends start-up, which allows sending snapshots.
    pub(crate) fn started(&self) {
        *lock(&self.starting) = None;
    }

    /// Reads all of the state, and erases the bodies that it does not need.
    ///
    /// # Errors
    /// If the state cannot be read.
    pub(crate) async fn erase_unneeded_bodies(&self) -> Result<StartupBodies, io::Error> {
        let (_guard, progress, snapshot) = self.read_state().await;
        let needed = blocking(move || needed(snapshot.chunks)).await?.map_err(io::Error::other)?;
        let Some(applied) = progress.applied.as_ref().map(position) else {
            return Ok(StartupBodies::default());
        };
        let log = self.log.clone();
        let (erased, needed) = blocking(move || (log.erase_all_but(&needed, applied.index), needed)).await?;
        Ok(StartupBodies { erased, applied: Some(applied), needed })
    }

    /// The state of another store of this very process, as a snapshot that came in.
    async fn copy(&self, other: &StateMachineAdapter) -> Result<ReceivedSnapshot, io::Error> {
        let (at, mut outgoing) = other.snapshot().await;
        let mut assembler = SnapshotAssembler::default();
        let mut rows = Vec::new();
        let mut count = 0;
        while let Some(part) = outgoing.next().await? {
            rows.extend(assembler.add((0, at), count, part).map_err(io::Error::other)?);
            count += 1;
        }
        drop(outgoing);
        let (tables, bodies) = assembler.complete((0, at), count).map_err(io::Error::other)?;
        let mut incoming = self.replace().await;
        self.add_rows(&mut incoming, rows).await?;
        Ok(ReceivedSnapshot { tables, incoming, bodies })
    }

    /// Begins receiving a snapshot's rows. The result blocks checkpoints; dropping it voids the
    /// rows.
    pub(crate) async fn replace(&self) -> IncomingRows {
        let guard = self.checkpointing.clone().lock_owned().await;
        IncomingRows { replacement: self.log.replace(), _guard: guard }
    }

    /// Writes rows of a snapshot to the log. They count once it is installed.
    pub(crate) async fn add_rows(
        &self,
        to: &mut IncomingRows,
        rows: Vec<(u128, Vec<u8>)>,
    ) -> Result<(), io::Error> {
        durable(|done| self.log.add_rows(&mut to.replacement, rows, done)).await
    }

    /// The members, as far as entries were applied.
    pub(crate) fn members(&self) -> BTreeMap<u64, Member> {
        let progress = lock(&self.progress);
        progress.membership.nodes().map(|(id, member)| (*id, member.clone())).collect()
    }

    /// The position of the last entry that was applied.
    pub(crate) fn position(&self) -> Option<LogPosition> {
        lock(&self.progress).applied.as_ref().map(position)
    }

    /// A snapshot of now, and its position.
    pub(crate) async fn snapshot(&self) -> (Option<LogPosition>, OutgoingSnapshot) {
        let (guard, progress, StateSnapshot { tables, chunks: steps }) = self.read_state().await;
        let tables = self.tables(&progress, tables);
        let parts = Some(SnapshotReader::new(&tables, steps));
        (progress.applied.as_ref().map(position), OutgoingSnapshot { parts, _guard: guard })
    }

    /// Returns the state and its position, for reading on another thread while commands are
    /// applied. The guard blocks checkpoints.
    async fn read_state(&self) -> (OwnedMutexGuard<()>, AppliedState, StateSnapshot) {
        let guard = self.checkpointing.clone().lock_owned().await;
        let machine = lock(&*self.machine);
        (guard, lock(&self.progress).clone(), machine.snapshot())
    }

    /// Returns the `bodies` that are applied and no longer needed. `_incoming` blocks checkpoints
    /// during the read.
    ///
    /// # Errors
    /// If the state cannot be read.
    pub(crate) async fn settled_bodies(
        &self,
        bodies: &[LogIndex],
        _incoming: &IncomingRows,
    ) -> Result<BTreeSet<LogIndex>, io::Error> {
        let (applied, snapshot) = {
            let machine = lock(&*self.machine);
            (lock(&self.progress).applied.as_ref().map(position), machine.snapshot())
        };
        let is_applied = |index: &&LogIndex| applied.is_some_and(|at| **index <= at.index);
        let mut settled: BTreeSet<LogIndex> = bodies.iter().filter(is_applied).copied().collect();
        if settled.is_empty() {
            return Ok(settled);
        }
        let rest = blocking(move || {
            for chunk in snapshot.chunks {
                for needed in chunk?.bodies {
                    settled.remove(&needed);
                }
            }
            Ok::<_, ReadError>(settled)
        });
        rest.await?.map_err(io::Error::other)
    }

    /// Adds our tables to the `machine`'s. The caller blocks checkpoints, so no snapshot intervenes.
    fn tables(&self, progress: &AppliedState, machine: Vec<u8>) -> CheckpointTables {
        let lineage = progress.applied.map(|id| lock(&self.history).lineage_at(position(&id).index));
        CheckpointTables::new(&progress.membership, machine, lineage.unwrap_or_default())
    }

    fn meta(progress: &AppliedState) -> SnapshotMeta {
        SnapshotMeta { last_log_id: progress.applied, last_membership: progress.membership.clone() }
    }

    async fn write_checkpoint(&self, checkpoint: Checkpoint) -> Result<(), io::Error> {
        let gone = checkpoint.gone.clone();
        durable(|done| self.log.checkpoint(checkpoint, done)).await?;
        let spilled = lock(&*self.machine).checkpointed();
        self.rows.gone(gone);
        self.rows.spilled(spilled);
        Ok(())
    }
}

/// Rows of another node's snapshot that are in the log and do not count yet.
pub(crate) struct IncomingRows {
    pub(crate) replacement: Replacement,
    _guard: OwnedMutexGuard<()>,
}

/// Waits until what the log was asked for is durable.
async fn durable(ask: impl FnOnce(Completion)) -> Result<(), io::Error> {
    let (tell, told) = oneshot::channel();
    ask(Box::new(move |result| drop(tell.send(result))));
    match told.await {
        Ok(result) => result.map_err(io::Error::other),
        Err(_) => Err(io::Error::other("the log has closed")),
    }
}

/// Adds the entries of `log` from index `next` on, and its commit.
fn extend_history(history: &mut History, log: &Log, next: u64) -> Result<(), String> {
    for index in next.. {
        let Some((at, head)) = log.head(LogIndex(index)).map_err(|e| e.to_string())? else { break };
        history.append(at, &head, mark_of(&head))?;
    }
    log.committed().into_iter().for_each(|at| history.commit(at));
    Ok(())
}

/// Bodies that a state needs.
fn needed(steps: SnapshotChunks) -> Result<BodySet, ReadError> {
    let mut needed = BodySet::default();
    for chunk in steps {
        needed.extend(chunk?.bodies);
    }
    Ok(needed)
}

/// A snapshot that is read part by part as it is sent. It blocks checkpoints.
pub(crate) struct OutgoingSnapshot {
    /// None once something went wrong.
    parts: Option<SnapshotReader>,
    _guard: OwnedMutexGuard<()>,
}

impl OutgoingSnapshot {
    /// The next part.
    pub(crate) async fn next(&mut self) -> Result<Option<SnapshotPart>, io::Error> {
        let mut parts = self.parts.take().ok_or_else(|| io::Error::other("the state could not be read"))?;
        let (parts, part) = blocking(move || {
            let part = parts.next();
            (parts, part)
        })
        .await?;
        self.parts = Some(parts);
        part.transpose().map_err(io::Error::other)
    }
}

impl RaftSnapshotBuilder<TypeConfig> for StateMachineAdapter {
    type SnapshotData = SnapshotSource;

    /// Writes a checkpoint to the log, spilling rows older than one checkpoint interval.
    async fn build_snapshot(&mut self) -> Result<Snapshot, io::Error> {
        let _guard = self.checkpointing.lock().await;
        let (delta, progress) = {
            let mut machine = lock(&*self.machine);
            let mut progress = lock(&self.progress);
            progress.bytes_since_checkpoint = 0;
            (machine.delta(), progress.clone())
        };
        let Some(applied) = progress.applied else {
            return Ok(Snapshot { meta: Self::meta(&progress), snapshot: SnapshotSource::None });
        };
        let Delta { rows, gone, tables } = delta;
        let tables = encode(&self.tables(&progress, tables));
        let applied = position(&applied);
        self.write_checkpoint(Checkpoint { applied, rows, gone, tables }).await?;
        Ok(Snapshot { meta: Self::meta(&progress), snapshot: SnapshotSource::None })
    }
}

impl RaftStateMachine<TypeConfig> for StateMachineAdapter {
    type SnapshotData = SnapshotSource;
    type SnapshotBuilder = StateMachineAdapter;

    async fn applied_state(&mut self) -> Result<(Option<LogId>, StoredMembership), io::Error> {
        let progress = lock(&self.progress);
        Ok((progress.applied, progress.membership.clone()))
    }

    async fn apply<Strm>(&mut self, mut entries: Strm) -> Result<(), io::Error>
    where
        Strm: Stream<Item = Result<EntryResponder<TypeConfig>, io::Error>> + Unpin + OptionalSend,
    {
        while let Some(item) = entries.next().await {
            let (entry, responder) = item?;
            let index = entry.log_id.index();
            let mut outcome = Vec::new();
            {
                let mut machine = lock(&*self.machine);
                let mut progress = lock(&self.progress);
                match entry.payload {
                    EntryPayload::Blank | EntryPayload::Normal(Proposal { mark: Some(_), .. }) => {}
                    EntryPayload::Normal(proposal) => {
                        progress.bytes_since_checkpoint += proposal.command.len() as u64;
                        let at = position(&entry.log_id);
                        let applied = machine.apply(at, &proposal.command, proposal.body.len() as u32);
                        let applied = applied.map_err(io::Error::other)?;
                        applied.erase.into_iter().for_each(|index| self.log.erase(index));
                        outcome = applied.outcome;
                    }
                    EntryPayload::Membership(membership) => {
                        progress.membership = StoredMembership::new(Some(entry.log_id), membership);
                    }
                }
                progress.applied = Some(entry.log_id);
            }
            self.applied.send_replace(index + 1);
            if let Some(responder) = responder {
                responder.send(EncodedResult(outcome));
            }
        }
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> StateMachineAdapter {
        self.clone()
    }

    async fn install_snapshot(
        &mut self,
        meta: &SnapshotMeta,
        snapshot: SnapshotSource,
    ) -> Result<(), io::Error> {
        let Some(applied) = meta.last_log_id else { return Ok(()) };
        let contents = match snapshot {
            SnapshotSource::Received(contents) => lock(&contents).take(),
            SnapshotSource::Local(other) => Some(self.copy(&other).await?),
            SnapshotSource::None => None,
        };
        let contents = contents.ok_or_else(|| io::Error::other("a snapshot without contents"))?;
        let ReceivedSnapshot { tables, incoming: IncomingRows { replacement, _guard }, bodies } = contents;
        // First the log has it, then the machine: rows are read from the log alone.
        let at = position(&applied);
        let encoded = encode(&tables);
        durable(|done| self.log.end_replacement(replacement, at, &encoded, done)).await?;
        lock(&self.history).install(at, tables.lineage);
        // Loading reads all rows. It must not hold the machine's lock or delay heartbeats.
        let loader = lock(&*self.machine).loader();
        let state = blocking(move || loader(&tables.machine)).await?.map_err(io::Error::other)?;
        {
            let mut machine = lock(&*self.machine);
            machine.restore(state);
            let mut progress = lock(&self.progress);
            progress.applied = Some(applied);
            progress.membership = meta.last_membership.clone();
            self.log.erase_all_but(&bodies, at.index);
        }
        self.rows.replaced();
        self.applied.send_replace(applied.index() + 1);
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> Result<Option<Snapshot>, io::Error> {
        let starting = lock(&self.starting).clone();
        if let Some(meta) = starting {
            return Ok(meta.last_log_id.map(|_| Snapshot { meta, snapshot: SnapshotSource::None }));
        }
        // Reading is deferred: openraft calls this before every attempt, even for an unreachable
        // node, and applies nothing meanwhile. The snapshot sent may be newer than `meta`.
        let meta = Self::meta(&lock(&self.progress));
        Ok(meta.last_log_id.map(|_| Snapshot { meta, snapshot: SnapshotSource::Local(self.clone()) }))
    }
}
