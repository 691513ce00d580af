//! The buffer between the mail log and the journal. Adding a line copies it, and the first of a
//! batch wakes the journal. A full buffer drops lines, so mail never waits for the journal.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, OnceLock};
use std::thread::Thread;
use std::time::{Duration, Instant};

use holdfast_base::clock;
use holdfast_base::output_state::{BLOCKED_AFTER, OutputState};
use holdfast_base::sync::lock;

use super::statement::Time;
use crate::mail_event::{Line, Record};

/// Most bytes of one part that wait for the journal's thread.
const BUFFER_BYTES_MAX: usize = 8 << 20;

/// A part of the journal. Each has its own buffer and files, so refusals displace no message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Part {
    Messages,
    Refusals,
}

impl Part {
    pub(super) const ALL: [Part; 2] = [Part::Messages, Part::Refusals];
}

/// Lines on their way to the journal.
#[derive(Default)]
pub struct Feed {
    parts: Mutex<[Pending; 2]>,
    /// True from the first reason for a batch until the journal's thread has seen it.
    has_work: AtomicBool,
    writer: OnceLock<Thread>,
}

#[derive(Default)]
struct Pending {
    records: String,
    /// The time of the first line that did not fit.
    dropped_from: Option<Time>,
    dropped_lines: u64,
    /// The time at which the journal took the batch that it is writing.
    writing_since: Option<Instant>,
    /// The reason why the last batch was not written.
    failure: Option<String>,
}

impl Feed {
    /// Asks for a batch, even an empty one.
    pub fn wake(&self) {
        if !self.has_work.swap(true, Ordering::SeqCst) {
            self.writer.get().into_iter().for_each(Thread::unpark);
        }
    }

    /// Returns true if a batch was asked for since the last call. Only the journal's thread calls it.
    pub(super) fn take_request(&self) -> bool {
        self.has_work.swap(false, Ordering::SeqCst)
    }

    /// Blocks until a batch is asked for, or for up to `timeout`. Only the journal's thread calls it.
    pub(super) fn wait(&self, timeout: Duration) {
        self.writer.get_or_init(std::thread::current);
        if !self.has_work.load(Ordering::SeqCst) {
            std::thread::park_timeout(timeout);
        }
    }

    /// Adds a line that is no mail event. Its writer bounds their rate.
    pub(super) fn add_note(&self, time: Time, line: &str) {
        let pending = &mut lock(&self.parts)[Part::Messages as usize];
        if pending.records.len() > BUFFER_BYTES_MAX {
            pending.dropped_from.get_or_insert(time);
        } else {
            pending.records.extend([&time.0.to_string(), " ", line, "\n"])
        }
        self.wake();
    }

    /// Adds those of `lines` that the journal keeps.
    pub fn add<'a>(&self, time: Time, lines: impl Iterator<Item = Line<'a>>) {
        self.add_all([(time, lines)].into_iter());
    }

    /// Adds lines of several times. They stay together, which a search relies on.
    pub fn add_all<'a>(&self, groups: impl Iterator<Item = (Time, impl Iterator<Item = Line<'a>>)>) {
        let mut parts = None;
        for (time, lines) in groups {
            let mut stamp = None;
            for line in lines.filter(Line::is_journaled) {
                let pending =
                    &mut parts.get_or_insert_with(|| lock(&self.parts))[usize::from(line.is_refusal)];
                if pending.dropped_from.is_some()
                    || pending.records.len() + line.text.len() > BUFFER_BYTES_MAX
                {
                    pending.dropped_from.get_or_insert(time);
                    pending.dropped_lines += 1;
                    continue;
                }
                line.write_record(stamp.get_or_insert_with(|| time.0.to_string()), &mut pending.records);
            }
        }
        if parts.take().is_some() {
            self.wake();
        }
    }

    /// Replaces `records` with the waiting ones. Returns the time from which lines were dropped.
    pub(super) fn take(&self, part: Part, records: &mut String) -> Option<Time> {
        records.clear();
        let pending = &mut lock(&self.parts)[part as usize];
        std::mem::swap(records, &mut pending.records);
        pending.writing_since = Some(clock::now());
        pending.dropped_from.take()
    }

    /// Notes how writing the `records` of the last [`Feed::take`] has ended.
    pub(super) fn finish(&self, part: Part, records: &str, result: std::io::Result<()>) {
        let lost = if result.is_err() { Record::all(records).count() as u64 } else { 0 };
        let pending = &mut lock(&self.parts)[part as usize];
        pending.dropped_lines += lost;
        pending.writing_since = None;
        pending.failure = result.err().map(|error| error.to_string());
    }

    /// Describes the journal without touching its files.
    pub fn state(&self) -> OutputState {
        let parts = lock(&self.parts);
        let problem = |pending: &Pending| {
            let writing_for = pending.writing_since.map(|since| clock::now().duration_since(since));
            let blocked = writing_for.filter(|time| *time >= BLOCKED_AFTER).map(OutputState::blocked_for);
            blocked.or(pending.failure.as_ref().map(|why| format!("cannot be written: {why}")))
        };
        let dropped_lines = parts.iter().map(|pending| pending.dropped_lines).sum();
        OutputState { dropped_lines, problem: parts.iter().find_map(problem) }
    }
}
