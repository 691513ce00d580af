//! Pure. The feed for the leader's scheduler: each change of the queue, and a paged scan of the
//! messages that were there before. Not replicated.

use std::collections::BTreeSet;

use super::message::{ClusterTime, MessageId};
use super::message_table::{MessageTable, Page};

/// An event for the leader's scheduler.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Change {
    /// A message came into the queue.
    Added(MessageId),
    /// These recipients of a message may be without a job.
    Released(MessageId, Vec<u16>),
    /// A settled message left the queue.
    Removed(MessageId),
    /// A message left the queue, because another cluster has it now.
    Ceded(MessageId),
    /// A message has no pending recipient left, and stays for one that is quarantined or bouncing.
    SetAside(MessageId),
    /// Routes, pauses or holds changed, first at this time. The queue must be scanned again.
    Routes(ClusterTime),
}

/// Fewest messages at which a scan begins with the recent ones.
const LONG_QUEUE: usize = if cfg!(test) { 5 } else { 100_000 };
/// Age up to which a message is recent.
const RECENT_MS: u64 = 10_000;

/// A paged scan of the queue. It skips messages added since its start: the feed announces those at
/// once, so new mail does not wait for the scan.
///
/// In a long queue the recent messages come first, because the others are mostly a backlog.
#[derive(Default)]
struct QueueScan {
    seen: Option<MessageId>,
    /// The ids up to this one wait until all later ones were seen.
    postponed: Option<MessageId>,
    /// The ids above this one were seen.
    last: Option<MessageId>,
    announced: BTreeSet<MessageId>,
    /// Time of the first route change during the scan. Reported at its end, because restarts could
    /// keep a long scan from ever finishing.
    routes: Option<ClusterTime>,
}

impl QueueScan {
    fn new(messages: &MessageTable, now: ClusterTime) -> QueueScan {
        let recent_from = MessageId::new(ClusterTime(now.0.saturating_sub(RECENT_MS)), 0, 0, 0);
        let postponed = (messages.totals().messages >= LONG_QUEUE).then_some(recent_from);
        QueueScan { seen: postponed, postponed, ..QueueScan::default() }
    }

    /// True if a later page covers the place of `id`.
    fn is_ahead(&self, id: MessageId) -> bool {
        Some(id) <= self.postponed || Some(id) > self.seen && self.last.is_none_or(|last| id <= last)
    }

    fn next_ids(&mut self, messages: &MessageTable, max: usize) -> Vec<MessageId> {
        let mut ids = messages.ids(self.seen, max);
        if ids.is_empty() && self.postponed.is_some() {
            self.seen = None;
            self.last = self.postponed.take();
            ids = messages.ids(None, max);
        }
        ids.retain(|id| self.last.is_none_or(|last| *id <= last));
        self.seen = ids.last().copied();
        ids
    }
}

/// Pending changes and the position of the scan.
pub(crate) struct ChangeFeed {
    changes: Vec<Change>,
    /// `None` once the scan is complete.
    scan: Option<QueueScan>,
}

impl ChangeFeed {
    /// Creates an empty feed with a scan at its start.
    pub(crate) fn new(messages: &MessageTable, now: ClusterTime) -> ChangeFeed {
        ChangeFeed { changes: Vec::new(), scan: Some(QueueScan::new(messages, now)) }
    }

    pub(crate) fn push(&mut self, change: Change) {
        match (&mut self.scan, change) {
            (Some(scan), Change::Routes(since)) => drop(scan.routes.get_or_insert(since)),
            (scan, change) => {
                if let (Some(scan), Change::Added(id)) = (scan, &change)
                    && scan.is_ahead(*id)
                {
                    scan.announced.insert(*id);
                }
                self.changes.push(change);
            }
        }
    }

    /// Takes the changes since the last call.
    pub(crate) fn take(&mut self) -> Vec<Change> {
        std::mem::take(&mut self.changes)
    }

    pub(crate) fn has_changes(&self) -> bool {
        !self.changes.is_empty()
    }

    pub(crate) fn restart_scan(&mut self, messages: &MessageTable, now: ClusterTime) {
        self.scan = Some(QueueScan::new(messages, now));
    }

    /// Returns the scan's next page of up to `max` messages; `None` once the scan is complete.
    pub(crate) fn next_page(&mut self, messages: &MessageTable, max: usize) -> Option<Page> {
        let scan = self.scan.as_mut()?;
        let page = messages.page_of(scan.next_ids(messages, max));
        if page.last.is_none() {
            let routes = self.scan.take().and_then(|scan| scan.routes);
            self.changes.extend(routes.map(Change::Routes));
            return None;
        }
        Some(page.without(&scan.announced))
    }

    pub(crate) fn scan_will_reach(&self, id: MessageId) -> bool {
        self.scan.as_ref().is_some_and(|scan| scan.is_ahead(id) && !scan.announced.contains(&id))
    }
}
