//! The leader's in-memory state about DSNs. Each term starts with none.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard};

use holdfast_base::sync::lock;
use holdfast_core::queue::MessageId;
use holdfast_core::queue::dsn::DsnAction;

use super::backscatter::Backscatter;
use super::delay_notices::DelayNotices;

/// DSN state by message. No other lock is taken while one of these is held.
#[derive(Default)]
pub(crate) struct DsnTracker {
    /// The first recipient of the one DSN per message and action that returns content.
    full_returns: Mutex<BTreeMap<MessageId, BTreeMap<DsnAction, u16>>>,
    delay_notices: Mutex<DelayNotices>,
    backscatter: Mutex<Backscatter>,
}

impl DsnTracker {
    pub(crate) fn delay_notices(&self) -> MutexGuard<'_, DelayNotices> {
        lock(&self.delay_notices)
    }

    pub(crate) fn backscatter(&self) -> MutexGuard<'_, Backscatter> {
        lock(&self.backscatter)
    }

    /// Reserves the return of content for the DSN beginning with `recipient`; false if another has
    /// it.
    pub(crate) fn reserve_full_return(&self, id: MessageId, action: DsnAction, recipient: u16) -> bool {
        *lock(&self.full_returns).entry(id).or_default().entry(action).or_insert(recipient) == recipient
    }

    /// Forgets a message that left the queue.
    pub(crate) fn forget(&self, id: MessageId) {
        lock(&self.full_returns).remove(&id);
        self.delay_notices().forget(id);
        self.backscatter().forget(id);
    }

    pub(crate) fn clear(&self) {
        lock(&self.full_returns).clear();
        self.delay_notices().clear();
        self.backscatter().clear();
    }
}
