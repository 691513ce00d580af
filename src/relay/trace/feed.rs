//! The buffer between the mail log and the journal. Adding a line copies it and makes no system
//! call. A full buffer drops lines, so mail never waits for the journal.

use std::sync::Mutex;

use super::lines::split_id;
use super::statement::Time;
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
    /// Adds those of an event's `lines` that begin with a queue id.
    pub fn add(&self, time: Time, lines: &mut dyn Iterator<Item = &str>) {
        let mut lines = lines.filter(|line| split_id(line).is_some()).peekable();
        if lines.peek().is_none() {
            return;
        }
        let (stamp, mut pending) = (time.0.to_string(), lock(&self.0));
        for line in lines {
            if pending.records.len() + line.len() > BUFFER_BYTES_MAX {
                pending.dropped_from.get_or_insert(time);
                return;
            }
            // Text after a line break could pass for a record of its own.
            let line = &line[..memchr::memchr(b'\n', line.as_bytes()).unwrap_or(line.len())];
            pending.records.extend([&stamp, " ", line, "\n"]);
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
