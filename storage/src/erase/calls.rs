//! The other threads' requests to the eraser.

use std::sync::Arc;

use crate::threading::Condvar;

/// What the other threads ask of the eraser. The state's lock guards it.
pub(crate) struct EraserCalls {
    pub(crate) wake: Arc<Condvar>,
    /// Sum of the sizes of the dying bodies.
    pub(crate) dead_bytes: u64,
    /// Set while somebody waits for the erasure of a dying body.
    pub(crate) is_awaited: bool,
    pub(crate) wants_upkeep: bool,
    /// Set while an intent waits for a batch.
    pub(crate) intent_waits: bool,
    pub(crate) is_closed: bool,
}

impl Default for EraserCalls {
    fn default() -> EraserCalls {
        EraserCalls {
            wake: Arc::new(Condvar::new()),
            dead_bytes: 0,
            is_awaited: false,
            wants_upkeep: false,
            intent_waits: false,
            is_closed: false,
        }
    }
}

impl EraserCalls {
    /// Has the eraser look for segments to recycle, compact, summarize or prepare.
    pub(crate) fn request_upkeep(&mut self) {
        if !std::mem::replace(&mut self.wants_upkeep, true) {
            self.wake.notify_all();
        }
    }

    pub(crate) fn close(&mut self) {
        self.is_closed = true;
        self.wake.notify_all();
    }
}
