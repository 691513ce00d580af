//! What housekeeping costs in syncs, reads and wake-ups, and when it happens.

#![expect(clippy::unwrap_used, reason = "a test may panic")]

use std::sync::Arc;
use std::time::Duration;

use crate::common::{at, body, entry, open_with, options};
use crate::simulated_time::SimulatedTime;
use holdfast_storage::disk::sim::SimDisk;
use holdfast_storage::index::sim::SimIndexStore;
use holdfast_storage::log::dump::{DumpLine, dump};
use holdfast_storage::record::Kind;
use holdfast_storage::{Keyring, Log, LogIndex, OpenError, Options, Rows};

const MOMENT: Duration = Duration::from_millis(100);
const SECOND: Duration = Duration::from_secs(1);
const HOUR: Duration = Duration::from_secs(3600);
const MAIL_BYTES: usize = 75_000;

/// The default settings of a node.
fn defaults() -> Options {
    Options { erase_within: 10 * SECOND, scrub_bytes_per_second: 4 << 20, scrub_interval: HOUR, ..options() }
}

/// Opens a log, and lets it finish the work of a start.
fn open(time: &SimulatedTime, options: Options) -> (SimDisk, Log) {
    let disk = SimDisk::new(1);
    let log = open_with(&disk, options).unwrap();
    time.pass(20 * SECOND);
    (disk, log)
}

/// Appends an entry with a body of `bytes`, which must not wait for anything.
fn append(time: &SimulatedTime, log: &Log, bytes: usize) -> LogIndex {
    let index = log.last().map_or(0, |last| last.index.0 + 1);
    time.wait(|done| log.append(vec![entry(at(1, index), body(index, bytes))], done));
    LogIndex(index)
}

fn is_readable(disk: &SimDisk) -> bool {
    disk.contains(b"<the body of entry")
}

#[test]
fn an_idle_log_syncs_nothing_and_reads_a_few_bytes_each_hour() {
    SimulatedTime::run(|time| {
        let (disk, log) = open(time, defaults());
        let log = Arc::new(log);
        let _rows = Rows::new(log.clone(), Some(Box::new(SimIndexStore::default())), 0);
        assert_eq!(log.scrubbed().passes, 1, "the first pass begins at the start");
        let syncs = disk.syncs();
        let read = disk.read_bytes();
        let wakes = time.pass(2 * HOUR);
        assert_eq!(log.scrubbed().passes, 3);
        assert_eq!(disk.syncs(), syncs);
        assert!(disk.read_bytes() - read < 1000, "{} bytes", disk.read_bytes() - read);
        assert!(wakes <= 2 * 360 + 2, "{wakes} wake-ups");
    });
}

#[test]
fn new_segments_start_no_pass_of_the_scrub() {
    SimulatedTime::run(|time| {
        let (_disk, log) = open(time, defaults());
        for _ in 0..50 {
            append(time, &log, 250_000);
            time.pass(SECOND);
        }
        assert!(log.space().sealed_bytes > 0);
        assert_eq!((log.scrubbed().passes, log.scrubbed().bytes), (1, 0));
        time.pass(HOUR);
        assert!(log.scrubbed().passes == 2 && log.scrubbed().bytes > 0);
    });
}

/// The superblock's two copies cost two syncs in ten seconds.
#[test]
fn a_leaders_tick_costs_one_sync() {
    SimulatedTime::run(|time| {
        let (disk, log) = open(time, defaults());
        let before = disk.syncs();
        for _ in 0..60 {
            append(time, &log, 0);
            time.pass(SECOND);
        }
        assert_eq!(disk.syncs() - before, 60 + 6 * 2);
    });
}

#[test]
fn a_lone_message_costs_a_sync_each_for_mail_result_and_zeros() {
    SimulatedTime::run(|time| {
        let (disk, log) = open(time, defaults());
        let before = disk.syncs();
        for second in 0..60 {
            append(time, &log, 0);
            time.pass(3 * MOMENT);
            if second % 5 == 0 {
                let mail = append(time, &log, MAIL_BYTES);
                time.pass(MOMENT);
                append(time, &log, 0);
                log.erase(mail);
            } else {
                time.pass(MOMENT);
            }
            time.pass(6 * MOMENT);
            assert_eq!(is_readable(&disk), second % 5 < 2, "second {second}");
        }
        assert_eq!(disk.syncs() - before, 60 + 6 * 2 + 12 * 3);
    });
}

#[test]
fn steady_mail_shares_one_erasure_each_second() {
    SimulatedTime::run(|time| {
        let (disk, log) = open(time, defaults());
        let before = disk.syncs();
        for _ in 0..200 {
            log.erase(append(time, &log, 5000));
            time.pass(MOMENT / 2);
        }
        assert!(disk.syncs() - before <= 200 + 10 + 2, "{} syncs", disk.syncs() - before);
    });
}

#[test]
fn p3_without_a_batch_to_join_a_body_is_erased_within_a_fifth_of_the_limit_or_two_seconds() {
    for (erase_within, by) in [(SECOND, 2 * MOMENT), (10 * SECOND, 2 * SECOND), (HOUR, 2 * SECOND)] {
        SimulatedTime::run(|time| {
            let (disk, log) = open(time, Options { erase_within, ..defaults() });
            log.erase(append(time, &log, MAIL_BYTES));
            let before = disk.operations();
            time.pass(by - MOMENT / 2);
            assert_eq!(disk.operations(), before, "the intent waits, and the zeros wait for it");
            time.pass(MOMENT / 2);
            assert!(!is_readable(&disk), "{erase_within:?}");
        });
    }
}

#[test]
fn p3_many_bodies_or_bytes_get_no_delay() {
    for (count, bytes) in [(500, 100), (32, 256 << 10)] {
        SimulatedTime::run(|time| {
            let (disk, log) = open(time, defaults());
            let all = Vec::from_iter((0..count).map(|_| append(time, &log, bytes)));
            all[1..].iter().for_each(|index| log.erase(*index));
            time.pass(MOMENT);
            assert_eq!(log.erase_backlog(), count - 1);
            log.erase(all[0]);
            time.pass(Duration::ZERO);
            assert!(!is_readable(&disk), "{count} bodies");
        });
    }
}

#[test]
fn p3_an_erasure_that_somebody_awaits_gets_no_delay() {
    // Before the round begins, and while its intent waits.
    for after in [MOMENT, SECOND + MOMENT] {
        SimulatedTime::run(|time| {
            let (disk, log) = open(time, defaults());
            let index = append(time, &log, MAIL_BYTES);
            log.erase(index);
            time.pass(after);
            log.erase_all_but(&Default::default(), index);
            time.pass(Duration::ZERO);
            assert!(!is_readable(&disk), "after {after:?}");
        });
    }
}

#[test]
fn p6_a_full_disk_gets_no_delay() {
    SimulatedTime::run(|time| {
        let (disk, log) = open(time, defaults());
        disk.set_capacity(disk.used_bytes());
        time.pass(10 * SECOND);
        log.erase(append(time, &log, MAIL_BYTES));
        time.pass(MOMENT);
        assert!(!is_readable(&disk));
    });
}

#[test]
fn p6_a_purge_wakes_the_eraser_to_recycle() {
    SimulatedTime::run(|time| {
        let (_disk, log) = open(time, defaults());
        (0..30).for_each(|_| log.erase(append(time, &log, 200_000)));
        time.pass(3 * SECOND);
        assert!(log.space().sealed_bytes > 0);
        log.purge(log.last().unwrap());
        time.pass(Duration::ZERO);
        assert_eq!(log.space().sealed_bytes, 0);
    });
}

#[test]
fn p3_p9_a_closed_log_is_erased_and_marked() {
    for after in [Duration::ZERO, SECOND + MOMENT] {
        let disk = SimulatedTime::run(|time| {
            let (disk, log) = open(time, defaults());
            log.erase(append(time, &log, MAIL_BYTES));
            time.pass(after);
            disk
        });
        disk.crash();
        assert!(!is_readable(&disk), "after {after:?}");
        let mut last = None;
        let mut note = |line| {
            if let DumpLine::Record { kind, .. } = line {
                last = Some(kind);
            }
        };
        dump(&disk, &Keyring::default(), &mut note).unwrap();
        assert_eq!(last, Some(Kind::Mark));
    }
}

/// Loses power `after` an append, and zeroes the log's first `bytes`. Returns whether a start notices.
fn notices_zeros(is_degraded: bool, after: Duration, bytes: usize) -> bool {
    let disk = SimulatedTime::run(|time| {
        let (disk, log) = open(time, defaults());
        log.set_degraded(is_degraded);
        append(time, &log, MAIL_BYTES);
        time.pass(after);
        disk.power_off_in(0);
        disk
    });
    disk.crash();
    let file = holdfast_storage::disk::Disk::open(&disk, "segment-000000").unwrap();
    file.write_at(&vec![0; bytes], 0).unwrap();
    matches!(open_with(&disk, options()), Err(OpenError::Lost(_)))
}

#[test]
fn p9_a_degraded_log_notices_the_loss_of_its_newest_entries_sooner() {
    assert!(!notices_zeros(false, MOMENT, 4096));
    assert!(notices_zeros(true, MOMENT, 4096));
    // The mark is lost too, so only the superblock can tell.
    assert!(!notices_zeros(false, 2 * SECOND, 2 * MAIL_BYTES));
    assert!(notices_zeros(true, 2 * SECOND, 2 * MAIL_BYTES));
}

#[test]
fn p9_zeros_in_the_last_batch_are_damage_after_the_idle_mark_or_a_recorded_end() {
    for is_recorded in [false, true] {
        let disk = SimulatedTime::run(|time| {
            let (disk, log) = open(time, defaults());
            append(time, &log, MAIL_BYTES);
            if is_recorded {
                time.wait(|done| log.record_end(done))
            } else {
                _ = time.pass(2 * SECOND)
            }
            disk.power_off_in(0);
            disk
        });
        disk.crash();
        let file = holdfast_storage::disk::Disk::open(&disk, "segment-000000").unwrap();
        file.write_at(&[0; 4096], 0).unwrap();
        assert!(matches!(open_with(&disk, options()), Err(OpenError::Lost(_))), "recorded: {is_recorded}");
    }
}
