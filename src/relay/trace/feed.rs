//! The buffer between the mail log and the journal. Adding a line copies it and makes no system
//! call. A full buffer drops lines, so mail never waits for the journal.

use std::sync::Mutex;
use std::time::Instant;

use super::statement::Time;
use crate::clock;
use crate::mail_event::Line;
use crate::output_state::{BLOCKED_AFTER, OutputState};
use crate::sync::lock;

/// Most bytes that wait for the journal's thread.
const BUFFER_BYTES_MAX: usize = 8 << 20;

/// Lines on their way to the journal.
#[derive(Default)]
pub struct Feed(Mutex<Pending>);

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
    /// Adds those of `lines` that the journal keeps.
    pub fn add<'a>(&self, time: Time, lines: impl Iterator<Item = Line<'a>>) {
        let mut lines = lines.filter(Line::is_journaled).peekable();
        if lines.peek().is_none() {
            return;
        }
        let (stamp, mut pending) = (time.0.to_string(), lock(&self.0));
        for line in lines {
            if pending.dropped_from.is_some() || pending.records.len() + line.text.len() > BUFFER_BYTES_MAX {
                pending.dropped_from.get_or_insert(time);
                pending.dropped_lines += 1;
                continue;
            }
            line.write_record(&stamp, &mut pending.records);
        }
    }

    /// Replaces `records` with the waiting ones. Returns the time from which lines were dropped.
    pub(super) fn take(&self, records: &mut String) -> Option<Time> {
        records.clear();
        let mut pending = lock(&self.0);
        std::mem::swap(records, &mut pending.records);
        pending.writing_since = Some(clock::now());
        pending.dropped_from.take()
    }

    /// Notes how writing the `records` of the last [`Feed::take`] has ended.
    pub(super) fn finish(&self, records: &str, result: std::io::Result<()>) {
        // A record is its line, and a second line with its layout.
        let lost = if result.is_err() { records.lines().count() as u64 / 2 } else { 0 };
        let mut pending = lock(&self.0);
        pending.dropped_lines += lost;
        (pending.writing_since, pending.failure) = (None, result.err().map(|error| error.to_string()));
    }

    /// Describes the journal without touching its files.
    pub fn state(&self) -> OutputState {
        let pending = lock(&self.0);
        let writing_for = pending.writing_since.map(|since| clock::now().duration_since(since));
        let blocked = writing_for.filter(|time| *time >= BLOCKED_AFTER).map(OutputState::blocked_for);
        let failed = pending.failure.as_ref().map(|why| format!("cannot be written: {why}"));
        OutputState { dropped_lines: pending.dropped_lines, problem: blocked.or(failed) }
    }
}
