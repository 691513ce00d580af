//! Keeps the log of a history that gave way, until the cluster has its mail.
//!
//! The log moves to the folder `fork-ID` of the data directory, which then reads like the directory
//! of a stopped node. The name of a file beside it tells the stage. After a crash, the work of that
//! stage is done again.
//!
//! | file | what is left to do |
//! | --- | --- |
//! | `fork-ID.found` | move the log's files into the folder |
//! | `fork-ID.moved` | begin a new log, which holds back as a damaged one does |
//! | `fork-ID.kept` | give the cluster the mail; the layers above do that |
//! | `fork-ID.saved` | overwrite and remove the folder |

use std::io;
use std::sync::Arc;

use bincode::{Decode, Encode};
use holdfast_storage::codec::{SalvageReset, Vote};
use holdfast_storage::disk::Disk;
use holdfast_storage::log::folder::LogFolder;
use holdfast_storage::{Log, LogIndex};
use tokio::sync::oneshot;

use super::lineage::Witness;
use super::random::new_mark;
use crate::cluster::Cluster;
use crate::recovery::small_file;

const PREFIX: &str = "fork-";
const FOUND: &str = "found";
const MOVED: &str = "moved";
const KEPT: &str = "kept";
const SAVED: &str = "saved";

/// What a node knows when it gives way. The order of fields is part of the format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
pub(crate) struct Fork {
    /// The last entry that both histories are known to share.
    pub(crate) shared: LogIndex,
    /// The vote of the other history's leader.
    pub(crate) vote: Vote,
    /// What that leader had committed.
    pub(crate) committed: Option<Witness>,
}

impl Fork {
    /// Records durably that the next start must set the log aside.
    pub(crate) fn record(&self, disk: &dyn Disk) -> io::Result<()> {
        small_file::store(disk, &file_name(u64::from_le_bytes(new_mark().0), FOUND), self)
    }
}

fn folder_name(id: u64) -> String {
    format!("{PREFIX}{id:016x}")
}

fn file_name(id: u64, stage: &str) -> String {
    format!("{}.{stage}", folder_name(id))
}

fn ids_at(disk: &dyn Disk, stage: &str) -> io::Result<Vec<u64>> {
    let id = |name: &String| {
        let digits = name.strip_prefix(PREFIX)?.strip_suffix(stage)?.strip_suffix('.')?;
        u64::from_str_radix(digits, 16).ok()
    };
    Ok(disk.list()?.iter().filter_map(id).collect())
}

fn advance(disk: &dyn Disk, id: u64, from: &str, to: &str) -> io::Result<()> {
    disk.rename(&file_name(id, from), &file_name(id, to))?;
    disk.sync_dir()
}

/// Moves the log away if it gave way. Call it before the log is opened.
pub(crate) fn move_log(disk: &Arc<dyn Disk>) -> io::Result<()> {
    for id in ids_at(&**disk, FOUND)? {
        LogFolder::new(disk.clone(), folder_name(id)).take_log()?;
        advance(&**disk, id, FOUND, MOVED)?;
        tracing::warn!(folder = folder_name(id), "the log of the history that gave way is set aside");
    }
    Ok(())
}

/// Makes the new `log` vote as if it had what the other history has committed. An empty log would
/// help to elect a candidate that lacks what this node acknowledged before the fork.
pub(crate) async fn hold_back(disk: &dyn Disk, log: &Log) -> io::Result<()> {
    for id in ids_at(disk, MOVED)? {
        let Fork { vote, committed, .. } = small_file::load(disk, &file_name(id, MOVED))?;
        let last = Some(committed.map(|it| it.at).unwrap_or_default());
        let (tell, told) = oneshot::channel();
        let reset = SalvageReset { vote: Some(vote), last, void_but: None };
        log.record_reset(reset, Box::new(move |result| drop(tell.send(result))));
        told.await.map_err(io::Error::other)?.map_err(io::Error::other)?;
        advance(disk, id, MOVED, KEPT)?;
    }
    Ok(())
}

/// The log of a history that gave way.
#[derive(Clone)]
pub struct SetAsideLog {
    /// A random number, which is part of the folder's name.
    pub id: u64,
    /// True if the cluster has its mail, so that only [`SetAsideLog::erase`] is left.
    pub is_saved: bool,
    disk: Arc<dyn Disk>,
}

impl SetAsideLog {
    /// Lists those of a data directory.
    ///
    /// # Errors
    /// If the directory cannot be listed.
    pub fn all_in(disk: &Arc<dyn Disk>) -> io::Result<Vec<SetAsideLog>> {
        let mut all = Vec::new();
        for stage in [FOUND, MOVED, KEPT, SAVED] {
            let log = |id| SetAsideLog { id, is_saved: stage == SAVED, disk: disk.clone() };
            all.extend(ids_at(&**disk, stage)?.into_iter().map(log));
        }
        Ok(all)
    }

    /// Returns its files.
    pub fn folder(&self) -> LogFolder {
        LogFolder::new(self.disk.clone(), folder_name(self.id))
    }

    fn fork(&self) -> io::Result<Fork> {
        small_file::load(&*self.disk, &file_name(self.id, KEPT))
    }

    /// Overwrites and removes it. The cluster must have its mail. It blocks.
    ///
    /// # Errors
    /// If the disk fails. It may be repeated on what [`Cluster::set_aside_logs`] returns then.
    pub fn erase(&self) -> io::Result<()> {
        if !self.is_saved {
            advance(&*self.disk, self.id, KEPT, SAVED)?;
        }
        self.folder().erase()?;
        self.disk.remove(&file_name(self.id, SAVED))?;
        self.disk.sync_dir()
    }
}

impl Cluster {
    /// Lists the logs that this node has set aside, and not erased yet.
    ///
    /// # Errors
    /// If the data directory cannot be listed.
    pub fn set_aside_logs(&self) -> io::Result<Vec<SetAsideLog>> {
        SetAsideLog::all_in(&self.inner.disk)
    }

    /// Returns the last entry that `old` is proven to share with this node's present history.
    ///
    /// # Errors
    /// If the record of the fork cannot be read.
    pub fn last_shared_with(&self, old: &SetAsideLog) -> io::Result<LogIndex> {
        let Fork { shared, committed, .. } = old.fork()?;
        // The history to which it gave way may have given way itself, or may have been restored.
        let is_here = |it: &Witness| self.inner.local.history().contains(*it);
        Ok(committed.filter(is_here).map_or(LogIndex(0), |it| it.at.index.min(shared)))
    }
}

#[cfg(test)]
mod tests {
    use holdfast_storage::disk::sim::SimDisk;
    use holdfast_storage::log::offline::{AmbiguousTail, OfflineLog};
    use holdfast_storage::{Bytes, Entry, Keyring, Term};

    use super::*;
    use crate::contract::{at, open};
    use crate::history::lineage::{History, Mark};

    const BODY: &[u8] = b"mail that only this node has";

    fn witness() -> Option<Witness> {
        let mut history = History::default();
        history.append(at(9), b"", Some(Mark([8; 8]))).unwrap();
        history.lineage().last()
    }

    fn forked(seed: u64) -> SimDisk {
        let disk = SimDisk::new(seed);
        let (log, _) = open(&disk).unwrap();
        let entry = Entry { at: at(0), head: Bytes::from_static(b"h"), body: Bytes::from_static(BODY) };
        log.append(vec![entry], Box::new(|done| done.unwrap()));
        drop(log);
        Fork { shared: LogIndex(7), vote: Vote::default(), committed: witness() }.record(&disk).unwrap();
        disk
    }

    #[test]
    fn the_record_of_a_fork_keeps_its_encoding() {
        let vote = Vote { term: Term(3), node: 2, committed: true };
        let fork = Fork { shared: LogIndex(7), vote, committed: witness() };
        assert_eq!(
            holdfast_storage::codec::encode(&fork),
            [7, 3, 2, 1, 1, 1, 9, 8, 8, 8, 8, 8, 8, 8, 8, 247, 223, 136, 169]
        );
    }

    #[tokio::test]
    async fn p9_a_power_cut_at_any_step_keeps_the_log_until_it_is_erased() {
        for (seed, steps) in (0..4).flat_map(|seed| (0..24).map(move |steps| (seed, steps))) {
            let sim = forked(seed);
            let disk: Arc<dyn Disk> = Arc::new(sim.clone());
            sim.power_off_in(steps);
            drop(move_log(&disk));
            sim.crash();
            move_log(&disk).unwrap();
            let (log, _) = open(&sim).unwrap();
            hold_back(&sim, &log).await.unwrap();
            assert_eq!((log.last(), log.doubt()), (None, Some(at(9))), "{steps} steps");
            drop(log);

            let [kept] = &SetAsideLog::all_in(&disk).unwrap()[..] else { panic!("one log is kept") };
            assert_eq!(kept.fork().unwrap().shared, LogIndex(7));
            let old = OfflineLog::open(&kept.folder(), &Keyring::default(), AmbiguousTail::Read);
            assert_eq!(old.unwrap().unwrap().body(LogIndex(0)).unwrap(), BODY, "{steps} steps");

            sim.power_off_in(steps);
            drop(kept.erase());
            sim.crash();
            SetAsideLog::all_in(&disk).unwrap().iter().for_each(|rest| rest.erase().unwrap());
            assert!(!sim.contains(BODY), "{steps} steps");
            assert!(!sim.list().unwrap().iter().any(|name| name.starts_with(PREFIX)), "{steps} steps");
        }
    }
}
