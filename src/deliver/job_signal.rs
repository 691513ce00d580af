//! Wakes connections that wait for a job: those to one destination, or all.

use std::array;
use std::hash::{DefaultHasher, Hash, Hasher};

use tokio::sync::Notify;
use tokio::sync::futures::Notified;

use crate::schedule::DestinationId;

/// Destinations share so many.
const BELLS: usize = 64;

/// A destination's connections hear one of them, and perhaps some of others do.
pub(crate) struct JobSignal([Notify; BELLS]);

impl Default for JobSignal {
    fn default() -> JobSignal {
        JobSignal(array::from_fn(|_| Notify::new()))
    }
}

impl JobSignal {
    fn of(&self, key: &DestinationId) -> &Notify {
        let mut hasher = DefaultHasher::new();
        key.hash(&mut hasher);
        &self.0[hasher.finish() as usize % BELLS]
    }

    /// Ends at the next ring for this destination after this call.
    pub(crate) fn notified(&self, key: &DestinationId) -> Notified<'_> {
        self.of(key).notified()
    }

    /// There is a job for this destination.
    pub(crate) fn notify(&self, key: &DestinationId) {
        self.of(key).notify_waiters();
    }

    /// There may be one for any.
    pub(crate) fn notify_all(&self) {
        self.0.iter().for_each(Notify::notify_waiters);
    }
}
