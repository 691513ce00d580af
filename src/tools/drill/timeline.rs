//! Keeps a drill's history and prints its timeline. Own drills also append it to a shared file.
//!
//! The history is in memory, so a drill stops at four million records. It has two for each test
//! message, and four a second for each node.

use std::fs::File;
use std::io::Write;
use std::sync::{Mutex, MutexGuard, OnceLock};
use std::time::Instant;

use holdfast_base::clock;
use holdfast_base::sync::lock;

use super::history::{Event, History, Record};

/// Records at which a drill is cut short, to bound its memory.
const RECORDS_MAX: usize = 4_000_000;

/// Prints a line of the timeline.
pub type Printer = fn(&str);

pub(super) struct Timeline {
    pub(super) started_unix_ms: i64,
    /// A moment, and the drill's time at that moment.
    origin: (Instant, u64),
    history: Mutex<History>,
    file: Option<File>,
    print: Printer,
    /// The reason why a record was not kept.
    pub(super) failure: OnceLock<String>,
}

impl Timeline {
    /// Continues the drill that started at `started_unix_ms`, or begins one now.
    pub(super) fn new(started_unix_ms: Option<i64>, file: Option<File>, print: Printer) -> Timeline {
        let now_unix_ms = clock::wall().timestamp_millis();
        let started_unix_ms = started_unix_ms.unwrap_or(now_unix_ms);
        let origin = (clock::now(), now_unix_ms.saturating_sub(started_unix_ms).max(0) as u64);
        Timeline { started_unix_ms, origin, history: Mutex::default(), file, print, failure: OnceLock::new() }
    }

    pub(super) fn now_ms(&self) -> u64 {
        self.origin.1 + self.origin.0.elapsed().as_millis() as u64
    }

    pub(super) fn history(&self) -> MutexGuard<'_, History> {
        lock(&self.history)
    }

    pub(super) fn record(&self, record: Record) {
        if let Some(mut file) = self.file.as_ref() {
            let line = serde_json::to_string(&record).expect("a record has a form in JSON") + "\n";
            // One write per line keeps the lines of two processes apart.
            if let Err(error) = file.write_all(line.as_bytes()) {
                self.failure.get_or_init(|| format!("the journal cannot be written: {error}"));
            }
        }
        let mut history = self.history();
        history.push(record);
        if history.sent.len() + history.received.len() + history.samples.len() > RECORDS_MAX {
            self.failure.get_or_init(|| format!("the drill has reached its limit of {RECORDS_MAX} records"));
        }
    }

    /// Prints a line that the report leaves out.
    pub(super) fn progress(&self, text: &str) {
        (self.print)(&format!("{:>6.1} s  {text}", self.now_ms() as f64 / 1000.0));
    }

    /// Adds a line to the timeline.
    pub(super) fn event(&self, text: &str) {
        self.progress(text);
        self.record(Record::Event(Event { at_ms: self.now_ms(), text: text.into() }));
    }
}
