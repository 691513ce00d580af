//! Telling senders that their mail has to wait, once, if they asked to hear of that (`NOTIFY=DELAY`, RFC 3461 §4.1).
//!
//! A leader schedules every message of the queue, and keeps in mind those whose senders want to know. That one was told is committed in the
//! entry that has the notice: the next leader does not tell it again.

use std::collections::BTreeMap;

use holdfast_cluster::Term;

use super::notify::AttemptSource;
use crate::deliver::engine::DeliveryEngine;
use crate::queue::command::{DeliveryStatus, RecipientOutcome};
use crate::queue::message::ClusterTime;
use crate::queue::retry::is_expired;
use crate::queue::{Message, MessageId, Queue};
use crate::sync::lock;

/// Messages that are kept in mind. The senders of more hear nothing of a delay.
const MESSAGES_MAX: usize = 100_000;
/// Notices that are made in one go.
const NOTICES_MAX: usize = 50;
/// A notice that is not committed after this time is made anew; if both are, one of them counts.
const AGAIN_MS: u64 = 60_000;

/// Messages whose senders are to hear of a delay, and from when on.
#[derive(Default)]
pub(crate) struct DelayNotices(BTreeMap<MessageId, ClusterTime>);

impl DelayNotices {
    /// Keeps a message in mind, if its sender wants to know.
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

    /// Those that have waited for so long; not again for a while.
    fn due(&mut self, delay_ms: u64, now: ClusterTime) -> Vec<MessageId> {
        let old = self.0.iter_mut().take_while(|(id, _)| is_expired(id.created_at(), delay_ms, now));
        let due = old.filter(|(_, from)| **from <= now).take(NOTICES_MAX);
        due.map(|(id, from)| {
            *from = ClusterTime(now.0 + AGAIN_MS);
            *id
        })
        .collect()
    }
}

impl DeliveryEngine {
    /// Tells the senders of what has waited for long enough by now.
    pub(crate) async fn send_delay_notices(&self, term: Term, now: ClusterTime) {
        if self.cluster.permit().is_none_or(|p| p.term() != term) {
            return;
        }
        let delay_ms = self.setup().settings.delay_notice_ms;
        let due = lock(&self.delay_notices).due(delay_ms, now);
        for id in due {
            let found = {
                let queue = lock(&self.queue);
                queue.message(id).map(|message| (self.delays(&queue, &message), message))
            };
            match found {
                Some((outcomes, message)) if !outcomes.is_empty() => {
                    self.settle_and_notify(&message, outcomes, &AttemptSource::own(0), term).await;
                }
                _ => lock(&self.delay_notices).forget(id),
            }
        }
    }

    fn delays(&self, queue: &Queue, message: &Message) -> Vec<RecipientOutcome> {
        let late = |recipient| {
            let last = self.last_reply_for_sender(queue, message, recipient);
            let reply = last.unwrap_or("4.4.7 its turn has not come".into());
            RecipientOutcome { id: message.id, recipient, fate: DeliveryStatus::Delayed, reply }
        };
        message.awaiting_delay_dsn().map(late).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn senders_hear_of_what_waits_in_its_time_and_not_at_once_again() {
        let id = |born| MessageId::new(ClusterTime(born), 1, 1, 1);
        let mut untold = DelayNotices([10, 20, 30].map(|born| (id(born), ClusterTime(0))).into());
        assert_eq!(untold.due(100, ClusterTime(109)), []);
        assert_eq!(untold.due(100, ClusterTime(120)), [id(10), id(20)]);
        assert_eq!(untold.due(100, ClusterTime(130)), [id(30)]);
        assert_eq!(untold.due(100, ClusterTime(120 + AGAIN_MS)), [id(10), id(20)]);
    }
}
