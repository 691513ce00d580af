//! A start from summaries finds what a full read finds, and no summary can hide damage for good.

#![expect(clippy::unwrap_used, reason = "a test may panic")]

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use holdfast_storage::disk::Disk;
use holdfast_storage::disk::sim::SimDisk;
use holdfast_storage::encryption::{KEY_BYTES, Keyring};
use holdfast_storage::{Checkpoint, Log, LogIndex, OpenError, Options};
use proptest::prelude::*;

use crate::common::{self, at, body, entry, identity, settle, until, wait};

/// Size of a body: about forty fill a segment.
const BODY: usize = 100_000;

/// A log that is used as a queue uses it, and what it should hold.
struct Queue {
    disk: SimDisk,
    options: Options,
    log: Option<Log>,
    next: u64,
    term: u64,
    /// The row of each waiting message, whose key is the index of its body.
    rows: BTreeMap<u64, Vec<u8>>,
}

fn summaries(disk: &SimDisk) -> BTreeSet<String> {
    disk.list().unwrap().into_iter().filter(|name| name.starts_with("summary-")).collect()
}

impl Queue {
    fn new(seed: u64, options: Options) -> Queue {
        let options = Options { full_read_bytes_max: 0, ..options };
        let disk = SimDisk::new(seed);
        let log = Some(common::open_with(&disk, options.clone()).unwrap());
        Queue { disk, options, log, next: 0, term: 1, rows: BTreeMap::new() }
    }

    /// A queue with at least three summarized segments.
    fn summarized(options: Options) -> Queue {
        let mut queue = Queue::new(1, options);
        (0..12).for_each(|_| queue.accept(20));
        until("three segments have summaries", || summaries(&queue.disk).len() >= 3);
        queue
    }

    fn log(&self) -> &Log {
        self.log.as_ref().unwrap()
    }

    fn append(&mut self, bytes: usize) -> u64 {
        self.log().append(vec![entry(at(self.term, self.next), body(self.next, bytes))], Box::new(|_| {}));
        self.next += 1;
        self.next - 1
    }

    /// Writes the rows of `changed` and the tombstones of `gone`, and purges all entries.
    fn checkpoint(&mut self, changed: &[u64], gone: &[u64]) {
        let applied = at(self.term, self.append(0));
        let row = |key: &u64| (*key, format!("row {key} as of {}", self.next).into_bytes());
        let rows = Vec::from_iter(changed.iter().map(row));
        self.rows.extend(rows.clone());
        self.rows.retain(|key, _| !gone.contains(key));
        let rows = rows.into_iter().map(|(key, row)| (key.into(), row)).collect();
        let gone = gone.iter().map(|key| u128::from(*key)).collect();
        let checkpoint = Checkpoint { applied, rows, gone, tables: vec![1; 100] };
        wait(self.log(), |done| self.log().checkpoint(checkpoint, done));
        self.log().purge(applied);
    }

    fn accept(&mut self, count: usize) {
        let new = Vec::from_iter((0..count).map(|_| self.append(BODY)));
        self.checkpoint(&new, &[]);
    }

    fn deliver(&mut self, keys: &[u64]) {
        keys.iter().for_each(|key| self.log().erase(LogIndex(*key)));
        self.checkpoint(&[], keys);
    }

    fn every(&self, stride: usize) -> Vec<u64> {
        self.rows.keys().copied().step_by(stride).collect()
    }

    /// Restarts with `full_read_bytes_max`, and returns the number of summaries that were used.
    fn restart(&mut self, full_read_bytes_max: u64) -> Result<usize, OpenError> {
        self.log = None;
        let options = Options { full_read_bytes_max, ..self.options.clone() };
        let (log, recovered) = Log::open(Arc::new(self.disk.clone()), identity(), options)?;
        self.log = Some(log);
        Ok(recovered.summarized)
    }

    /// Restarts without summary files, and returns the number of segments that were folded.
    fn restart_folding(&mut self) -> usize {
        self.log = None;
        summaries(&self.disk).iter().for_each(|name| self.disk.remove(name).unwrap());
        let (log, recovered) =
            Log::open(Arc::new(self.disk.clone()), identity(), self.options.clone()).unwrap();
        self.log = Some(log);
        recovered.folded
    }

    /// Cuts the power after `steps` more operations of the disk.
    fn crash(&mut self, steps: u64) {
        self.disk.power_off_in(steps);
        self.log = None;
        self.disk.crash();
    }

    #[track_caller]
    fn assert_whole(&self) {
        let log = self.log();
        log.check();
        let keys = Vec::from_iter(log.row_keys(None, usize::MAX).into_iter().map(|(key, _)| key));
        let rows = log.rows(&keys).unwrap().into_iter().map(|(key, row)| (key as u64, row.to_vec()));
        assert_eq!(BTreeMap::from_iter(rows), self.rows);
        for index in self.rows.keys() {
            assert!(log.body(LogIndex(*index)).unwrap() == body(*index, BODY), "body {index}");
        }
        assert_eq!(log.last().map(|at| at.index.0 + 1).unwrap_or_default(), self.next);
    }

    fn bodies(&self) -> Vec<u64> {
        (0..self.next).filter(|index| self.log().has_body(LogIndex(*index))).collect()
    }

    /// Flips a bit `offset` bytes after the start of the body of `index`.
    fn flip(&self, index: u64, offset: i64) {
        let needle = body(index, 60);
        for name in common::segments(&self.disk) {
            if let Some(start) = self.disk.contents(&name).windows(60).position(|bytes| bytes == needle) {
                self.disk.flip(&name, (start as i64 + offset) as u64, 1);
            }
        }
    }
}

#[derive(Clone, Debug)]
enum Step {
    Accept(usize),
    /// Erases every nth message.
    Deliver(usize),
    /// Writes a new row for every nth message.
    Defer(usize),
    /// Appends entries that a new leader truncates.
    Truncate(usize),
    /// Writes all rows anew, as a snapshot does; without its end, they are void.
    Replace {
        ends: bool,
    },
    Crash {
        steps: u64,
    },
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        4 => (1usize..45).prop_map(Step::Accept),
        3 => (2usize..12).prop_map(Step::Deliver),
        2 => (1usize..9).prop_map(Step::Defer),
        1 => (1usize..9).prop_map(Step::Truncate),
        2 => any::<bool>().prop_map(|ends| Step::Replace { ends }),
        2 => (0u64..9).prop_map(|steps| Step::Crash { steps }),
    ]
}

impl Queue {
    fn step(&mut self, step: &Step) {
        match *step {
            Step::Accept(count) => self.accept(count),
            Step::Deliver(stride) => self.deliver(&self.every(stride)),
            Step::Defer(stride) => self.checkpoint(&self.every(stride), &[]),
            Step::Truncate(count) => {
                let from = self.next;
                (0..count).for_each(|_| _ = self.append(BODY / 2));
                self.log().truncate_from(LogIndex(from));
                self.next = from;
                self.term += 1;
                self.accept(1);
            }
            Step::Replace { ends } => {
                let applied = at(self.term, self.append(0));
                let new = |key: &u64| (*key, format!("replaced at {}", self.next).into_bytes());
                let rows = BTreeMap::from_iter(self.rows.keys().map(new));
                let mut replacement = self.log().replace();
                let keyed = rows.iter().map(|(key, row)| (u128::from(*key), row.clone())).collect();
                wait(self.log(), |done| self.log().add_rows(&mut replacement, keyed, done));
                if ends {
                    wait(self.log(), |done| self.log().end_replacement(replacement, applied, &[2], done));
                    self.rows = rows;
                }
            }
            Step::Crash { steps } => {
                self.crash(steps);
                if steps % 2 == 0 {
                    self.restart(0).unwrap();
                } else {
                    self.restart_folding();
                }
                self.assert_whole();
                let live = self.rows.keys().map(|key| (LogIndex(*key), ()));
                self.log().erase_all_but(&BTreeMap::from_iter(live).into(), LogIndex(self.next));
            }
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: common::cases(4), max_shrink_iters: 20, ..ProptestConfig::default() })]

    #[test]
    fn p1_p3_a_start_from_summaries_finds_what_a_full_read_finds(
        steps in prop::collection::vec(step(), 10..25),
        move_below_percent in prop_oneof![Just(0), Just(60)],
    ) {
        let mut queue = Queue::summarized(Options { move_below_percent, ..common::options() });
        for step in &steps {
            queue.step(step);
            settle(queue.log());
        }
        let waiting = queue.every(1);
        for full_read_bytes_max in [0, u64::MAX, 0] {
            queue.restart(full_read_bytes_max).unwrap();
            queue.assert_whole();
            prop_assert_eq!(&queue.bodies(), &waiting);
        }
        queue.restart_folding();
        queue.assert_whole();
        prop_assert_eq!(&queue.bodies(), &waiting);
        queue.deliver(&waiting);
        until("no summary is left", || summaries(&queue.disk).is_empty());
        until("all mail is erased", || !queue.disk.contains(b"<the body of entry"));
    }
}

#[test]
fn p3_a_body_that_is_erased_after_its_summary_stays_erased() {
    let mut queue = Queue::summarized(common::options());
    queue.deliver(&queue.every(3));
    settle(queue.log());
    assert!(queue.restart(0).unwrap() >= 3);
    queue.assert_whole();
    assert_eq!(queue.bodies(), queue.every(1));
}

#[test]
fn p1_p3_a_large_log_without_summaries_is_folded_and_still_verified() {
    let mut queue = Queue::summarized(common::options());
    queue.deliver(&queue.every(3));
    settle(queue.log());
    assert!(queue.restart_folding() >= 3);
    queue.assert_whole();
    assert_eq!(queue.bodies(), queue.every(1));
    until("the summaries are written again", || summaries(&queue.disk).len() >= 3);
    queue.log = None;
    queue.flip(5, 5000);
    queue.restart_folding();
    assert_eq!(queue.log().lost()[0].index, LogIndex(5));
}

#[test]
fn a_small_log_is_read_in_full_and_drops_its_summaries() {
    let mut queue = Queue::summarized(common::options());
    assert_eq!(queue.restart(u64::MAX).unwrap(), 0);
    until("no summary is left", || summaries(&queue.disk).is_empty());
}

#[test]
fn p9_a_damaged_or_foreign_summary_is_ignored() {
    let mut queue = Queue::summarized(common::options());
    let mut other = Queue::new(2, common::options());
    (0..20).for_each(|_| other.accept(7));
    until("the other log has a summary", || !summaries(&other.disk).is_empty());
    let disk = queue.disk.clone();
    let name = "summary-000001";
    let good = disk.contents(name);
    let foreign = other.disk.contents(name);
    let flipped = |at: usize| [&good[..at], &[good[at] ^ 1], &good[at + 1..]].concat();
    let cut = good[..good.len() / 2].to_vec();
    for bad in
        [flipped(9), flipped(good.len() / 2), cut, Vec::new(), disk.contents("summary-000002"), foreign]
    {
        queue.log = None;
        drop(disk.remove(name));
        disk.create(name).unwrap().write_at(&bad, 0).unwrap();
        let stored = summaries(&disk).len();
        assert_eq!(queue.restart(0).unwrap(), stored - 1);
        queue.assert_whole();
    }
}

#[test]
fn p9_the_scrub_finds_damage_that_a_summary_hides() {
    let options = Options { scrub_bytes_per_second: 1 << 30, ..common::options() };
    let mut queue = Queue::summarized(options.clone());
    queue.log = None;
    queue.flip(5, 5000);
    assert!(queue.restart(0).unwrap() >= 3);
    until("the scrub has found the body", || !queue.log().lost().is_empty());
    until("its segment has no summary", || !summaries(&queue.disk).contains("summary-000001"));
    assert_eq!(queue.restart(0).unwrap(), 0, "damage makes a start read everything");
    assert_eq!(queue.log().lost()[0].index, LogIndex(5));

    // A damaged header ends the node, whose next start must find it too.
    let mut queue = Queue::summarized(options);
    queue.flip(5, -30);
    until("its segment has no summary", || !summaries(&queue.disk).contains("summary-000001"));
    std::assert_matches!(queue.restart(0), Err(OpenError::Lost(_)));
}

#[test]
fn p3_summaries_hold_no_mail_and_follow_a_change_of_the_key() {
    let ring = |keys: &[u8]| Keyring::new(&Vec::from_iter(keys.iter().map(|key| [*key; KEY_BYTES]))).unwrap();
    let mut queue = Queue::summarized(common::options());
    for name in summaries(&queue.disk) {
        let text = String::from_utf8_lossy(&queue.disk.contents(&name)).into_owned();
        assert!(!text.contains("body of entry") && !text.contains("row "), "{name}");
    }
    queue.options.keys = ring(&[1, 7]);
    assert_eq!(queue.restart(0).unwrap(), 0, "a summary would hide the segment's old key");
    queue.assert_whole();

    let mut queue = Queue::summarized(Options { keys: ring(&[1]), ..common::options() });
    assert!(queue.restart(0).unwrap() >= 3);
    queue.assert_whole();
    queue.options.keys = ring(&[2]);
    std::assert_matches!(queue.restart(0), Err(OpenError::NoKey { .. }));
}
