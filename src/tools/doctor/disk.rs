//! Checks the data directory's file system, its free space and the time of a sync.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::time::Duration;

use holdfast_base::clock;
use holdfast_base::config::Config;
use holdfast_node::file_system;
use rustix::fs::{Mode, OFlags, open, statfs, statvfs};

use super::finding::Findings;

/// statfs(2) magic numbers of tmpfs and ramfs.
const IN_MEMORY: [u32; 2] = [0x0102_1994, 0x8584_58F6];
/// Syncs that are timed, unless [`MEASURING_TIME_MAX`] ends that sooner.
const SYNCS: usize = 21;
const MEASURING_TIME_MAX: Duration = Duration::from_secs(3);
/// Median sync above which the disk slows every 250 down noticeably.
const SLOW_SYNC: Duration = Duration::from_millis(10);
/// Reserves of free space below which 452 is near.
const RESERVES_MIN: u64 = 4;

pub(super) fn check(config: &Config, findings: &mut Findings) {
    let data_dir = std::path::absolute(&config.node.data_dir).unwrap_or_default();
    let Some(dir) = data_dir.ancestors().find(|dir| dir.exists()) else { return };
    let name = dir.display();
    if let Err(why) = file_system::check(config) {
        findings.fail(why);
    }
    if statfs(dir).is_ok_and(|found| IN_MEMORY.contains(&(found.f_type as u32))) {
        findings.fail(format!("{name} is in memory, so a power cut loses its mail; put data_dir on a disk"));
    }
    let free = statvfs(dir).map_or(0, |found| found.f_bavail * found.f_frsize);
    let reserve = config.storage.reserve_bytes;
    let space = format!("{name} has {} MiB free", free >> 20);
    match free {
        _ if free < reserve.0 => {
            findings.fail(format!("{space}, less than reserve_bytes ({reserve}): no mail is taken"))
        }
        _ if free < RESERVES_MIN * reserve.0 => {
            findings.warn(format!("{space}; mail is refused below {reserve}"))
        }
        _ => findings.ok(space),
    }
    match median_sync(dir).map(|took| took + config.storage.sync_delay.0) {
        Ok(took) if took > SLOW_SYNC => {
            findings.warn(format!("a sync takes {took:.1?}, and each 250 waits for one; use a faster disk"))
        }
        Ok(took) => findings.ok(format!("a sync takes {took:.1?}")),
        Err(error) if error.kind() == io::ErrorKind::Unsupported => {
            findings.warn("a sync could not be timed on this file system")
        }
        Err(error) => {
            findings.fail(format!("cannot write in {name}: {error}; run this as the node's user, or as root"))
        }
    }
}

/// Times overwrites of one block, as the log makes them, in a file that never has a name.
fn median_sync(dir: &Path) -> io::Result<Duration> {
    let file = File::from(open(dir, OFlags::TMPFILE | OFlags::WRONLY, Mode::RUSR | Mode::WUSR)?);
    let deadline = clock::after(MEASURING_TIME_MAX);
    let mut times = Vec::new();
    while times.len() < SYNCS && (times.is_empty() || clock::now() < deadline) {
        let began = clock::now();
        file.write_all_at(&[times.len() as u8; 4096], 0)?;
        file.sync_data()?;
        times.push(began.elapsed());
    }
    times.sort();
    Ok(times[times.len() / 2])
}
