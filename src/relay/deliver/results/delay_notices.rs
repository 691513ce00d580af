//! Pure. Tracks the messages whose senders get a delay DSN (RFC 3461 §4.1).
//!
//! The leader notes them as it schedules the queue. The DSN's log entry also marks the sender as
//! notified, so the next leader does not repeat it.

use std::collections::BTreeMap;

use holdfast_core::queue::message::ClusterTime;
use holdfast_core::queue::retry::is_expired;
use holdfast_core::queue::{Message, MessageId};

/// Most messages tracked. The senders of any more get no delay DSN.
const MESSAGES_MAX: usize = 100_000;
/// Most delay DSNs made at once.
const NOTICES_PER_TICK: usize = 50;
/// Time after which an uncommitted DSN is made again. If both commit, only one counts.
const RETRY_PAUSE_MS: u64 = 60_000;

/// Messages awaiting a delay DSN, each with the earliest time for the next try.
#[derive(Default)]
pub(crate) struct DelayNotices(BTreeMap<MessageId, ClusterTime>);

impl DelayNotices {
    /// Tracks `message` if its sender awaits a delay DSN.
    pub(crate) fn note(&mut self, message: &Message) {
        if self.0.len() < MESSAGES_MAX && message.awaiting_delay_dsn().next().is_some() {
            self.0.entry(message.id).or_default();
        }
    }

    /// Forgets a message: it left.
    pub(crate) fn forget(&mut self, id: MessageId) {
        self.0.remove(&id);
    }

    /// Forgets all.
    pub(crate) fn clear(&mut self) {
        self.0.clear();
    }

    /// Returns messages older than `delay_ms`, and withholds them for [`RETRY_PAUSE_MS`].
    pub(crate) fn due(&mut self, delay_ms: u64, now: ClusterTime) -> Vec<MessageId> {
        let old = self.0.iter_mut().take_while(|(id, _)| is_expired(id.created_at(), delay_ms, now));
        let due = old.filter(|(_, from)| **from <= now).take(NOTICES_PER_TICK);
        due.map(|(id, from)| {
            *from = ClusterTime(now.0 + RETRY_PAUSE_MS);
            *id
        })
        .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn senders_hear_of_what_waits_in_its_time_and_not_at_once_again() {
        let id = |born| MessageId::new(ClusterTime(born), 1, 1, 1);
        let mut notices = DelayNotices([10, 20, 30].map(|born| (id(born), ClusterTime(0))).into());
        assert_eq!(notices.due(100, ClusterTime(109)), []);
        assert_eq!(notices.due(100, ClusterTime(120)), [id(10), id(20)]);
        assert_eq!(notices.due(100, ClusterTime(130)), [id(30)]);
        assert_eq!(notices.due(100, ClusterTime(120 + RETRY_PAUSE_MS)), [id(10), id(20)]);
    }
}
