//! The buffer between the mail log and the journal. Adding a line copies it and makes no system
//! call. A full buffer drops lines, so mail never waits for the journal.

use std::sync::Mutex;

use super::statement::Time;
use crate::mail_event::Line;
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
            if pending.records.len() + line.text.len() > BUFFER_BYTES_MAX {
                pending.dropped_from.get_or_insert(time);
                return;
            }
            line.write_record(&stamp, &mut pending.records);
        }
    }

    /// Replaces `records` with the waiting ones. Returns the time from which lines were dropped.
    pub(super) fn take(&self, records: &mut String) -> Option<Time> {
        records.clear();
        let mut pending = lock(&self.0);
        std::mem::swap(records, &mut pending.records);
        pending.dropped_from.take()
    }
}
