//! Decodes the log of a stopped node, and makes that node the only member of its cluster.
//!
//! A forced recovery has the form of an installed snapshot: one checkpoint holds the state and the
//! new membership, and all entries are purged. Later members therefore begin with a snapshot.
//!
//! | crash | result |
//! | --- | --- |
//! | before the fence is written | the node is an ordinary member |
//! | before the fence is finished | the node refuses to start; the recovery can be repeated |

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::{Arc, mpsc};

use holdfast_storage::codec::{CodecError, Vote, decode_large, encode};
use holdfast_storage::disk::Disk;
use holdfast_storage::log::offline::OfflineLog;
use holdfast_storage::{
    Bytes, Checkpoint, Completion, Entry, Keyring, Log, LogIndex, LogPosition, Options, ReadError, Term,
};
use openraft::EntryPayload;

use super::fencing::RecoveryFence;
use crate::machine::{Delta, RowSource};
use crate::placement::Member;
use crate::raft::codec::{CheckpointTables, Members, entry_from_stored};
use crate::raft::types::Proposal;

/// A recovery continues at the next multiple of this term. Dropped nodes that hold an election
/// every second would need 31 years to reach it.
const RECOVERY_TERM_STEP: u64 = 1_000_000_000;
/// Upper bound of the bytes that a record adds to a row.
const ROW_OVERHEAD_BYTES: usize = 256;

/// The content of a log entry.
pub enum EntryContent {
    /// A leader's first entry.
    Blank,
    /// A command for the state machine.
    Command(Bytes),
    /// The voters and learners from this entry on.
    Members(BTreeMap<u64, Member>),
}

/// Decodes the head of an entry.
///
/// # Errors
/// If a newer version wrote it.
pub fn decode_entry(head: Bytes) -> Result<EntryContent, CodecError> {
    Ok(match entry_from_stored(Entry { at: LogPosition::default(), head, body: Bytes::new() })?.payload {
        EntryPayload::Blank | EntryPayload::Normal(Proposal { mark: Some(_), .. }) => EntryContent::Blank,
        EntryPayload::Normal(proposal) => EntryContent::Command(proposal.command),
        EntryPayload::Membership(membership) => EntryContent::Members(Members::of(&membership).nodes),
    })
}

/// Splits a checkpoint's tables into the members and the state machine's tables.
///
/// # Errors
/// If a newer version wrote them.
pub fn decode_tables(tables: &[u8]) -> Result<(BTreeMap<u64, Member>, Vec<u8>), CodecError> {
    decode_large("tables", tables).map(|tables: CheckpointTables| (tables.members.nodes, tables.machine))
}

impl RowSource for OfflineLog {
    fn contains(&self, key: u128) -> bool {
        self.current_row(key).is_some()
    }

    fn get(&self, key: u128) -> Result<Option<Bytes>, ReadError> {
        self.current_row(key).map(|location| self.row(location)).transpose()
    }

    fn read(&self, keys: &[u128]) -> Result<Vec<(u128, Bytes)>, ReadError> {
        let located = keys.iter().filter_map(|key| Some((*key, self.current_row(*key)?)));
        located.map(|(key, location)| Ok((key, self.row(location)?))).collect()
    }

    fn keys(&self, after: Option<u128>, max: usize) -> Vec<u128> {
        self.current_keys(after, max)
    }

    fn count_below(&self, _: u128) -> Option<usize> {
        None
    }
}

/// Returns the position for a forced recovery: above every term and index that `log` knows.
pub fn recovery_position(log: &OfflineLog) -> LogPosition {
    let known = &log.recovered;
    let last = log.entries(None).map(|(at, _)| at).max().max(known.committed).max(known.doubt);
    let term = last.unwrap_or_default().term.max(known.vote.unwrap_or_default().term);
    let index = log.highest_index().max(known.committed.map(|at| at.index)).unwrap_or_default();
    LogPosition {
        term: Term((term.0 + 1).next_multiple_of(RECOVERY_TERM_STEP)),
        index: LogIndex(index.0 + 1),
    }
}

/// Makes the owner of `found` the only member, and fences the `dropped` nodes. `delta` leads from
/// the last checkpoint to the state at [`recovery_position`].
///
/// # Errors
/// If the log cannot be opened or written. The recovery can then be repeated.
pub fn force_sole_member(
    disk: Arc<dyn Disk>,
    found: &OfflineLog,
    keys: Keyring,
    member: Member,
    dropped: BTreeSet<u64>,
    delta: Delta,
) -> io::Result<()> {
    let at = recovery_position(found);
    let id = found.identity.node;
    let options = Options {
        segment_bytes: 0, // The directory exists and has its own.
        move_below_percent: 0,
        erase_within: Default::default(),
        scrub_bytes_per_second: 0,
        scrub_interval: Default::default(),
        full_read_bytes_max: u64::MAX,
        keys,
        on_erased: Arc::new(|_| {}),
        on_failure: Arc::new(|_| {}), // The completions report it.
    };
    let (log, _) = Log::open(disk.clone(), found.identity.clone(), options).map_err(io::Error::other)?;
    let Delta { rows, gone, tables: machine } = delta;
    // Checked first, because the writer would wait for space without end.
    let row_bytes: usize = rows.iter().map(|(_, row)| row.len() + ROW_OVERHEAD_BYTES).sum();
    let needed = log.segment_bytes() + (row_bytes + size_of_val(&gone[..]) + machine.len()) as u64;
    if log.free_bytes() < needed {
        return Err(io::Error::other(format!("it needs {} MiB of free space", needed.div_ceil(1 << 20))));
    }
    let mut fence = RecoveryFence::load(&*disk).map_err(io::Error::other)?;
    fence.dropped.extend(dropped);
    fence.term = at.term;
    fence.is_unfinished = true;
    fence.store(&*disk)?;

    let members = Members { configs: vec![[id].into()], nodes: [(id, member)].into() };
    // No other node has this history, so its marks begin anew.
    let lineage = Default::default();
    let tables = encode(&CheckpointTables { members_at: Some(at), members, machine, lineage });
    durable(|done| log.checkpoint(Checkpoint { applied: at, rows, gone, tables }, done))?;
    log.purge(at);
    durable(|done| log.save_vote(Vote { term: at.term, node: id, committed: false }, done))?;
    log.end_ambiguity()?;
    drop(log);

    RecoveryFence { is_unfinished: false, ..fence }.store(&*disk)
}

fn durable(write: impl FnOnce(Completion)) -> io::Result<()> {
    let (sender, receiver) = mpsc::channel();
    write(Box::new(move |result| drop(sender.send(result))));
    receiver.recv().map_err(io::Error::other)?.map_err(io::Error::other)
}
