//! Recycling of segments, with a power cut at each of its steps.

#![expect(clippy::disallowed_methods, reason = "a test waits for threads")]

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use crate::common::{self, SEGMENT, at, open_with, options};
use holdfast_storage::disk::sim::SimDisk;
use holdfast_storage::{LogIndex, Options};

/// A segment's file is zeroed, or goes, only once the superblock no longer names it: wherever the power goes meanwhile, nothing looks lost.
#[test]
fn p1_a_segment_is_given_back_when_the_superblock_says_so() {
    let mut after = 0;
    let mut undisturbed = 0;
    while undisturbed < 2 {
        let disk = SimDisk::new(after);
        let failed = Arc::new(AtomicBool::new(false));
        let told = failed.clone();
        let on_failure = Arc::new(move |_: &str| told.store(true, Ordering::Relaxed));
        let log = open_with(&disk, Options { on_failure, ..options() }).unwrap();
        const ENTRIES: u64 = 40;
        let entry = |index| common::entry(at(1, index), common::body(index, 256 << 10));
        common::wait(&log, |done| log.append((0..ENTRIES).map(entry).collect(), done));
        assert!(log.space().held_bytes >= 3 * SEGMENT);
        disk.power_off_in(after);
        (0..ENTRIES).for_each(|index| log.erase(LogIndex(index)));
        log.purge(at(1, ENTRIES - 1));
        let until = Instant::now() + Duration::from_secs(20);
        let is_over = || log.space().held_bytes <= 2 * SEGMENT && log.erase_backlog() == 0;
        while !failed.load(Ordering::Relaxed) && !is_over() {
            assert!(Instant::now() < until, "power off after {after}: {:?}", log.space());
            std::thread::sleep(Duration::from_millis(2));
        }
        drop(log);
        undisturbed = if failed.load(Ordering::Relaxed) { 0 } else { undisturbed + 1 };
        disk.crash();
        open_with(&disk, Options { move_below_percent: 60, ..options() })
            .map(drop)
            .unwrap_or_else(|error| panic!("power off after {after}: {error}"));
        after += 1;
    }
    assert!(after > 20, "all was given back after {after} operations");
}
