//! Pure. The feed for the leader's scheduler: each change of the queue, and a paged scan of the
//! messages that were there before. Not replicated.

use std::collections::BTreeSet;

use super::message::{ClusterTime, MessageId};
use super::message_store::{MessageStore, Page};

/// An event for the leader's scheduler.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Change {
    /// A message came into the queue.
    Added(MessageId),
    /// These recipients of a message may be without a job.
    Released(MessageId, Vec<u16>),
    /// A settled message left the queue.
    Removed(MessageId),
    /// Routes, pauses or holds changed, first at this time. The queue must be scanned again.
    Routes(ClusterTime),
}

/// A paged scan of the queue. It skips messages added since its start: the feed announces those at
/// once, so new mail does not wait for the scan.
#[derive(Default)]
struct QueueScan {
    seen: Option<MessageId>,
    announced: BTreeSet<MessageId>,
    /// Time of the first route change during the scan. Reported at its end, because restarts could
    /// keep a long scan from ever finishing.
    routes: Option<ClusterTime>,
}

/// Pending changes and the position of the scan.
pub(crate) struct ChangeFeed {
    changes: Vec<Change>,
    /// `None` once the scan is complete.
    scan: Option<QueueScan>,
}

impl ChangeFeed {
    /// Creates an empty feed with a scan at its start.
    pub(crate) fn new() -> ChangeFeed {
        ChangeFeed { changes: Vec::new(), scan: Some(QueueScan::default()) }
    }

    pub(crate) fn push(&mut self, change: Change) {
        match (&mut self.scan, change) {
            (Some(scan), Change::Routes(since)) => drop(scan.routes.get_or_insert(since)),
            (scan, change) => {
                if let (Some(scan), Change::Added(id)) = (scan, &change)
                    && scan.seen.is_none_or(|seen| *id > seen)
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

    pub(crate) fn restart_scan(&mut self) {
        self.scan = Some(QueueScan::default());
    }

    /// Returns the scan's next page of up to `max` messages; `None` once the scan is complete.
    pub(crate) fn next_page(&mut self, messages: &MessageStore, max: usize) -> Option<Page> {
        let scan = self.scan.as_mut()?;
        let page = messages.page(scan.seen, max);
        if page.last.is_none() {
            let routes = self.scan.take().and_then(|scan| scan.routes);
            self.changes.extend(routes.map(Change::Routes));
            return None;
        }
        scan.seen = page.last;
        Some(page.without(&scan.announced))
    }

    pub(crate) fn scan_will_reach(&self, id: MessageId) -> bool {
        let is_ahead =
            |scan: &QueueScan| scan.seen.is_none_or(|seen| id > seen) && !scan.announced.contains(&id);
        self.scan.as_ref().is_some_and(is_ahead)
    }
}
