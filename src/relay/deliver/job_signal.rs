//! Wakes idle workers: those of one destination, or all.

use std::hash::{DefaultHasher, Hash, Hasher};

use tokio::sync::Notify;
use tokio::sync::futures::Notified;

use crate::schedule::DestinationId;

/// Number of slots that all destinations share.
const SLOTS: usize = 2048;

/// Wake-ups by the destination's hash. A worker may also wake for another destination.
pub(crate) struct JobSignal(Box<[Notify]>);

impl Default for JobSignal {
    fn default() -> JobSignal {
        JobSignal((0..SLOTS).map(|_| Notify::new()).collect())
    }
}

impl JobSignal {
    fn slot(&self, destination: &DestinationId) -> &Notify {
        let mut hasher = DefaultHasher::new();
        destination.hash(&mut hasher);
        &self.0[hasher.finish() as usize % SLOTS]
    }

    /// Completes at the destination's first signal after this call.
    pub(crate) fn notified(&self, destination: &DestinationId) -> Notified<'_> {
        self.slot(destination).notified()
    }

    /// Signals a new job for `destination`.
    pub(crate) fn notify(&self, destination: &DestinationId) {
        self.slot(destination).notify_waiters();
    }

    /// Wakes all idle workers.
    pub(crate) fn notify_all(&self) {
        self.0.iter().for_each(Notify::notify_waiters);
    }
}
