//! Rebuilds the queue of a stopped node: its last checkpoint, then every later entry.
//!
//! Entries that are not known to be committed count too, because their clients may have got a 250.
//! The exception is a withdrawal, which a later leader may have refused.
#![expect(clippy::disallowed_methods, reason = "locks the directory that the operator named")]

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{File, TryLockError};
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::{Context, anyhow, bail};
use holdfast_cluster::recovery::offline::{EntryContent, decode_entry, decode_tables};
use holdfast_cluster::{
    Bytes, LogIndex, LogPosition, Member, ReadError, RowSource, SetAsideLog, StateMachine,
};
use holdfast_core::queue::answer::CommandResult;
use holdfast_core::queue::fleet::{ClusterNumber, Verdict};
use holdfast_core::queue::message_store::MAIL_ROWS_END;
use holdfast_core::queue::{Command, Message, Queue};
use holdfast_storage::disk::Disk;
use holdfast_storage::disk::os::OsDisk;
use holdfast_storage::log::offline::{AmbiguousTail, OfflineLog};
use holdfast_storage::{Keyring, OpenError};
use rustix::process::{Resource, getrlimit, setrlimit};
use serde::Serialize;

/// The extent of a survivor's knowledge.
#[derive(Debug, Serialize)]
pub struct Extent {
    /// The cluster's id.
    pub cluster: String,
    /// The node's id.
    pub node: u64,
    /// Last entry known to be committed. Without damage, nothing up to it is missing.
    pub committed_index: u64,
    /// Last entry, committed or not.
    pub last_index: u64,
    /// Term of the last entry. Of two survivors, the one with the higher term knows more.
    pub last_term: u64,
    /// True if the node led the last term that it knows.
    pub was_leader: bool,
    /// True if the node may have acknowledged entries that it has lost.
    pub lost_own_writes: bool,
    /// Number of damaged places in the log, apart from bodies.
    pub damaged_places: usize,
    /// The first few of those.
    pub damage: Vec<String>,
}

/// A stopped node's log, and the queue after its last entry.
pub struct Survivor {
    /// Its records.
    pub log: Arc<OfflineLog>,
    /// The state after all of its entries.
    pub queue: Queue,
    /// Every node that was a member at the checkpoint or later.
    pub members: BTreeMap<u64, Member>,
    /// The ids of the members after its last entry.
    pub last_members: BTreeSet<u64>,
    /// Bodies that the entries after the checkpoint have released.
    pub(super) released: BTreeSet<LogIndex>,
    /// Its last entry.
    pub last: Option<LogPosition>,
    dir: PathBuf,
    /// Keeps a node from starting during an export.
    _lock: Option<File>,
}

impl Survivor {
    /// Reads `dir` for an export. The directory may be read-only.
    ///
    /// # Errors
    /// If a node runs on it, a key is missing, or it is no data directory.
    pub fn open(dir: &Path, keys: &Keyring) -> anyhow::Result<Survivor> {
        let disk = OsDisk::open_to_read(dir)?;
        let lock = match File::open(dir.join("LOCK")) {
            Err(error) if error.kind() == ErrorKind::NotFound => None,
            opened => Some(opened.with_context(|| format!("opening {}/LOCK", dir.display()))?),
        };
        // Other errors mean a file system without locks, on which no node runs.
        if let Some(Err(TryLockError::WouldBlock)) = lock.as_ref().map(File::try_lock_shared) {
            bail!("{}: a node is running on this directory; stop it first", dir.display());
        }
        let survivor = Survivor::read(&disk, keys, AmbiguousTail::Read, "--key-file")?;
        Ok(Survivor { dir: dir.into(), _lock: lock, ..survivor })
    }

    /// Reads a directory that the caller has locked. `key_source` names the origin of `keys`.
    ///
    /// # Errors
    /// If a key is missing, or it is no data directory.
    pub fn read(
        disk: &dyn Disk,
        keys: &Keyring,
        tail: AmbiguousTail,
        key_source: &str,
    ) -> anyhow::Result<Survivor> {
        // Each segment stays open. If the limit cannot rise, opening one reports it.
        let mut limit = getrlimit(Resource::Nofile);
        limit.current = limit.maximum;
        let _ = setrlimit(Resource::Nofile, limit);
        let dir = disk.name();
        let log = OfflineLog::open(disk, keys, tail).map_err(|error| match (error, keys.active_key()) {
            (OpenError::NoKey { key, .. }, None) => {
                anyhow!("{dir}: encrypted with the at-rest key {key}; name its file with {key_source}")
            }
            (OpenError::NoKey { key, .. }, Some(_)) => anyhow!(
                "{dir}: encrypted with the at-rest key {key}, which {key_source} lacks; use this node's key file"
            ),
            (error, _) => error.into(),
        })?;
        let log = log.with_context(|| {
            format!("{dir}: holds no readable log; name a node's data_dir, or a folder fork-ID in it")
        })?;
        let mut survivor = Survivor {
            log: Arc::new(log),
            queue: Queue::default(),
            members: BTreeMap::new(),
            last_members: BTreeSet::new(),
            released: BTreeSet::new(),
            last: None,
            dir: dir.clone().into(),
            _lock: None,
        };
        survivor.load_checkpoint().and_then(|()| survivor.apply_entries()).context(dir)?;
        Ok(survivor)
    }

    fn load_checkpoint(&mut self) -> anyhow::Result<()> {
        let mut tables = self.queue.encoded_tables();
        if let Some(checkpoint) = &self.log.recovered.checkpoint {
            self.last = Some(checkpoint.applied);
            if !checkpoint.tables.is_empty() {
                (self.members, tables) = decode_tables(&checkpoint.tables)?;
                self.last_members = self.members.keys().copied().collect();
            }
        }
        // Other tables may not load with rows missing, and an export does not need them.
        self.queue.attach(if self.is_damaged() {
            Arc::new(MailRows(self.log.clone()))
        } else {
            self.log.clone()
        });
        let state = self.queue.loader()(&tables);
        self.queue.restore(state.map_err(anyhow::Error::msg)?);
        if self.is_damaged() {
            self.queue.expect_gaps();
        }
        Ok(())
    }

    fn apply_entries(&mut self) -> anyhow::Result<()> {
        let log = self.log.clone();
        for (at, location) in log.entries(self.last.map(|at| at.index)) {
            // An older term marks an entry that a snapshot or a later leader has replaced.
            if Some(at) < self.last {
                continue;
            }
            self.last = Some(at);
            match decode_entry(log.head(location)?)? {
                EntryContent::Blank => {}
                EntryContent::Members(members) => {
                    self.last_members = members.keys().copied().collect();
                    self.members.extend(members);
                }
                EntryContent::Command(command) => self.apply(at, &command, location.body_bytes)?,
            }
        }
        Ok(())
    }

    fn apply(&mut self, at: LogPosition, command: &[u8], body_bytes: u32) -> anyhow::Result<()> {
        let decoded = Command::decode(command);
        if decoded.as_ref().is_ok_and(|it| it.withdrawn_id().is_some()) && !self.is_committed(at.index) {
            return Ok(());
        }
        let applied = self.queue.apply(at, command, body_bytes)?;
        match (decoded, CommandResult::decode(&applied.outcome)) {
            // The cluster may have had the pieces. The inventory exports or names the message.
            (Ok(Command::Accept { id, .. }), Some(CommandResult::PiecesMissing | CommandResult::TooOld))
                if self.is_damaged() =>
            {
                self.queue.forget(id);
            }
            // The records of a damaged log are not loaded, so the change may have taken effect.
            (Ok(Command::Records { .. }), Some(CommandResult::Conflict)) if self.is_damaged() => {}
            // A damaged log may lack the fleet, a piece or a DSN that the cluster had.
            (Ok(Command::Fleet { .. }), result)
                if self.is_damaged()
                    && result != Some(CommandResult::Kept(vec![Verdict::Done]))
                    && body_bytes > 0 => {}
            _ => self.released.extend(applied.erase),
        }
        Ok(())
    }

    /// True if records are lost, so that the queue may lack messages whose bodies are intact.
    pub fn is_damaged(&self) -> bool {
        self.log.damage.count > 0
    }

    /// True if entry `index` is known to be committed.
    pub fn is_committed(&self, index: LogIndex) -> bool {
        self.log.recovered.committed.is_some_and(|at| index <= at.index)
    }

    /// Returns the cluster whose mail `row` is a copy of; `None` for this cluster's own mail.
    pub(super) fn home_of_copy(&self, row: &Message) -> Option<ClusterNumber> {
        let home = row.custody()?.home;
        let is_own = if self.queue.has_row(row.id) {
            self.queue.contains(row.id)
        } else {
            self.queue.fleet().is_some_and(|fleet| fleet.own == home)
        };
        (!is_own).then_some(home)
    }

    /// Returns the name of a cluster of the fleet, or its number if damage has taken the roster.
    pub fn cluster_name(&self, number: ClusterNumber) -> String {
        let member = self.queue.fleet().and_then(|fleet| fleet.roster.members.get(&number));
        member.map_or(number.to_string(), |member| member.name.clone())
    }

    /// Returns the name of the cluster whose mail `row` is a copy of; `None` for own mail.
    pub fn copy_of(&self, row: &Message) -> Option<String> {
        self.home_of_copy(row).map(|home| self.cluster_name(home))
    }

    /// Finds the cluster that `name` means. A number also does, because damage can take the roster.
    ///
    /// # Errors
    /// If the survivor knows no such cluster.
    pub fn cluster_number(&self, name: &str) -> anyhow::Result<ClusterNumber> {
        let Some(roster) = self.queue.fleet().map(|fleet| &fleet.roster) else {
            let number = name.parse().ok().filter(|_| self.is_damaged());
            return number.context("this node's cluster is in no fleet, so it keeps no copies");
        };
        let found = roster.members.iter().rev().find(|(_, member)| member.name == name);
        let names = Vec::from_iter(roster.present().map(|(_, member)| &*member.name)).join(", ");
        found
            .map(|(number, _)| *number)
            .with_context(|| format!("the fleet has no cluster {name}, only {names}"))
    }

    /// Counts the copies by the name of their home; `None` outside a fleet.
    pub fn copy_counts(&self) -> Option<BTreeMap<String, usize>> {
        let own = self.queue.fleet()?.own;
        let holdings = self.queue.holdings();
        let mut counts = BTreeMap::new();
        for ((home, _), count) in holdings.shared {
            *counts.entry(home).or_default() += count;
        }
        // A restored cluster can have copies of its own earlier mail.
        counts.entry(own).and_modify(|count: &mut usize| {
            *count = count.saturating_sub(self.queue.own_count() - holdings.unshared)
        });
        let mut named = BTreeMap::new();
        for (home, count) in counts.into_iter().filter(|(_, count)| *count > 0) {
            *named.entry(self.cluster_name(home)).or_default() += count;
        }
        Some(named)
    }

    /// Lists the folders with a history that gave way, whose mail the cluster may still lack.
    ///
    /// # Errors
    /// If the directory cannot be listed.
    pub fn set_aside_folders(&self) -> anyhow::Result<Vec<String>> {
        let disk: Arc<dyn Disk> = Arc::new(OsDisk::open_to_read(&self.dir)?);
        let mut folders = Vec::new();
        for folder in SetAsideLog::all_in(&disk)?.iter().filter(|it| !it.is_saved).map(SetAsideLog::folder) {
            if !folder.list()?.is_empty() {
                folders.push(folder.name());
            }
        }
        Ok(folders)
    }

    /// Returns how much of the cluster's log this node has.
    pub fn extent(&self) -> Extent {
        let identity = &self.log.identity;
        let known = &self.log.recovered;
        let last = self.last.unwrap_or_default();
        Extent {
            cluster: identity.cluster.clone(),
            node: identity.node,
            committed_index: known.committed.unwrap_or_default().index.0,
            last_index: last.index.0,
            last_term: last.term.0,
            was_leader: known.vote.is_some_and(|vote| vote.committed && vote.node == identity.node),
            lost_own_writes: known.ambiguous_tail || known.doubt > self.last,
            damaged_places: self.log.damage.count,
            damage: self.log.damage.places.clone(),
        }
    }

    /// Fails if `target`, which need not exist, lies in the data directory. `flag` sets `target`.
    ///
    /// # Errors
    /// In that case.
    pub fn check_outside(&self, target: &Path, flag: &str) -> anyhow::Result<()> {
        let dir = self.dir.canonicalize()?;
        let absolute = std::path::absolute(target)?;
        let existing = absolute.ancestors().find_map(|path| path.canonicalize().ok());
        if existing.is_some_and(|path| path.starts_with(dir)) {
            bail!("{}: is inside the data directory; choose another place with {flag}", target.display());
        }
        Ok(())
    }
}

/// A view of the checkpoint that lists only the rows of messages and copies.
struct MailRows(Arc<dyn RowSource>);

impl RowSource for MailRows {
    fn contains(&self, key: u128) -> bool {
        key < MAIL_ROWS_END && self.0.contains(key)
    }

    fn get(&self, key: u128) -> Result<Option<Bytes>, ReadError> {
        self.0.get(key)
    }

    fn read(&self, keys: &[u128]) -> Result<Vec<(u128, Bytes)>, ReadError> {
        self.0.read(keys)
    }

    fn keys(&self, after: Option<u128>, max: usize) -> Vec<u128> {
        let mut keys = self.0.keys(after, max);
        keys.retain(|key| *key < MAIL_ROWS_END);
        keys
    }

    fn count_below(&self, key: u128) -> Option<usize> {
        self.0.count_below(key.min(MAIL_ROWS_END))
    }
}
