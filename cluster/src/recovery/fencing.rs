//! Two files of the data directory that keep former members away from their cluster.
//!
//! | file | written by | effect |
//! | --- | --- | --- |
//! | `RECOVERED` | `cluster recover`, on the survivor | dropped nodes and older terms are refused |
//! | `REMOVED` | a node that learns of its removal | it does not start again |
//!
//! They are outside the log, so a salvage keeps them. Dropped nodes send Raft messages only to the
//! members that they know, so later members need no copy of `RECOVERED`.

use std::collections::BTreeSet;
use std::io;

use bincode::{Decode, Encode};
use holdfast_storage::disk::Disk;
use holdfast_storage::{OpenError, Term};

use super::small_file::{self, exists, replace};

const RECOVERED: &str = "RECOVERED";
const REMOVED: &str = "REMOVED";

/// The survivor's record of its forced recoveries. The default fences nothing.
#[derive(Clone, Debug, Default, PartialEq, Eq, Encode, Decode)]
pub struct RecoveryFence {
    /// The term of the latest recovery. Earlier terms belong to the abandoned cluster.
    pub term: Term,
    /// The members that any recovery on this node dropped.
    pub dropped: BTreeSet<u64>,
    /// True while the log is being rewritten. The node must not start.
    pub is_unfinished: bool,
}

impl RecoveryFence {
    /// Reads the fence of a data directory.
    ///
    /// # Errors
    /// If the file exists and is unreadable or damaged.
    pub fn load(disk: &dyn Disk) -> Result<RecoveryFence, OpenError> {
        let read = || -> io::Result<RecoveryFence> {
            if !exists(disk, RECOVERED)? {
                return Ok(RecoveryFence::default());
            }
            small_file::load(disk, RECOVERED).map_err(|error| match error.kind() {
                io::ErrorKind::InvalidData => {
                    io::Error::other("damaged; delete it once the dropped nodes are wiped")
                }
                _ => error,
            })
        };
        read().map_err(|error| OpenError::Io { what: format!("{}/{RECOVERED}", disk.name()), error })
    }

    pub(crate) fn store(&self, disk: &dyn Disk) -> io::Result<()> {
        small_file::store(disk, RECOVERED, self)
    }
}

/// True if the directory's node has learned that it was removed.
///
/// # Errors
/// If the directory cannot be listed.
pub fn is_marked_removed(disk: &dyn Disk) -> Result<bool, OpenError> {
    exists(disk, REMOVED).map_err(|error| OpenError::Io { what: format!("listing {}", disk.name()), error })
}

/// Records the removal. Only operators read `why`.
pub(crate) fn mark_removed(disk: &dyn Disk, why: &str) -> io::Result<()> {
    replace(disk, REMOVED, format!("{why}\n").as_bytes())
}

#[cfg(test)]
mod tests {
    use holdfast_storage::codec::encode;
    use holdfast_storage::disk::sim::SimDisk;

    use super::*;

    #[test]
    fn a_fence_keeps_its_encoding_and_shows_damage() {
        let fence = RecoveryFence { term: Term(1_000_000_000), dropped: [2, 3].into(), is_unfinished: true };
        assert_eq!(encode(&fence), [0xfc, 0x00, 0xca, 0x9a, 0x3b, 2, 2, 3, 1]);
        for offset in 0..15 {
            let disk = SimDisk::new(1);
            assert_eq!(RecoveryFence::load(&disk).unwrap(), RecoveryFence::default());
            fence.store(&disk).unwrap();
            assert_eq!(RecoveryFence::load(&disk).unwrap(), fence);
            let file = disk.open(RECOVERED).unwrap();
            let mut byte = [0];
            file.read_at(&mut byte, offset).unwrap();
            file.write_at(&[byte[0] ^ 1], offset).unwrap();
            assert!(RecoveryFence::load(&disk).is_err(), "offset {offset}");
        }
    }
}
