//! The frames that wait to be written to one connection, with a bound on their bytes.

use std::collections::BTreeMap;
use std::sync::Mutex;

use holdfast_base::sync::lock;
use tokio::sync::Notify;

use super::frame::Frame;

/// Bytes from which an outbox takes no further frame.
const QUEUED_BYTES_MAX: usize = 32 << 20;
/// Bytes that a frame counts for besides its payload.
const OVERHEAD_BYTES: usize = 128;

/// A frame's place in its outbox.
#[derive(Clone, Copy, Debug)]
pub(super) struct Ticket(u64);

#[derive(Default)]
pub(super) struct Outbox {
    queued: Mutex<Queued>,
    has_frames: Notify,
}

#[derive(Default)]
struct Queued {
    frames: BTreeMap<u64, Frame>,
    bytes: usize,
    pushed: u64,
}

impl Queued {
    fn remove(&mut self, place: u64) -> Option<Frame> {
        let frame = self.frames.remove(&place)?;
        self.bytes -= frame.payload.len() + OVERHEAD_BYTES;
        Some(frame)
    }
}

impl Outbox {
    /// Queues `frame`. Returns `None` if the outbox is full.
    pub(super) fn push(&self, frame: Frame) -> Option<Ticket> {
        let mut queued = lock(&self.queued);
        if queued.bytes >= QUEUED_BYTES_MAX {
            return None;
        }
        queued.bytes += frame.payload.len() + OVERHEAD_BYTES;
        queued.pushed += 1;
        let place = queued.pushed;
        queued.frames.insert(place, frame);
        self.has_frames.notify_one();
        Some(Ticket(place))
    }

    /// Drops all frames that wait, and queues `last`.
    pub(super) fn replace_all(&self, last: Frame) {
        while self.pop().is_some() {}
        self.push(last);
    }

    /// Drops a frame, unless it is being written or has been.
    pub(super) fn withdraw(&self, ticket: Ticket) {
        lock(&self.queued).remove(ticket.0);
    }

    pub(super) fn pop(&self) -> Option<Frame> {
        let mut queued = lock(&self.queued);
        let first = *queued.frames.first_key_value()?.0;
        queued.remove(first)
    }

    /// Returns after a push, and may return without one.
    pub(super) async fn wait(&self) {
        self.has_frames.notified().await;
    }
}
