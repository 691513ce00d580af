//! Pure. What the scheduler of a leader hears of the queue: each change, and in steps all that was there before. Not replicated.

use std::collections::BTreeSet;

use super::message::{ClusterTime, MessageId};
use super::message_store::Page;
use super::state_machine::Queue;

/// What the leader's scheduler needs to hear of.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Change {
    /// A message came into the queue.
    Added(MessageId),
    /// These recipients of a message may be without a job.
    Released(MessageId, Vec<u16>),
    /// A message left it, settled.
    Removed(MessageId),
    /// Routes changed, the first of them at this time. The queue is to be looked at anew.
    Routes(ClusterTime),
}

/// A walk through the queue in steps. It passes over what came in ahead of it since it began, which the journal tells: new mail does not wait for it.
#[derive(Default)]
struct QueueScan {
    seen: Option<MessageId>,
    told: BTreeSet<MessageId>,
    /// When a route changed since it began. That is told at its end: with ever more changes it would never come to the end of a long queue.
    routes: Option<ClusterTime>,
}

/// What changed, and how far the scheduler has come in looking at the whole queue.
pub(crate) struct ChangeFeed {
    changes: Vec<Change>,
    /// `None` once it has seen all.
    survey: Option<QueueScan>,
}

impl ChangeFeed {
    /// Nothing has changed, and nothing was seen.
    pub(crate) fn new() -> ChangeFeed {
        ChangeFeed { changes: Vec::new(), survey: Some(QueueScan::default()) }
    }

    pub(crate) fn note(&mut self, change: Change) {
        match (&mut self.survey, change) {
            (Some(survey), Change::Routes(since)) => drop(survey.routes.get_or_insert(since)),
            (survey, change) => {
                if let (Some(survey), Change::Added(id)) = (survey, &change)
                    && survey.seen.is_none_or(|seen| *id > seen)
                {
                    survey.told.insert(*id);
                }
                self.changes.push(change);
            }
        }
    }
}

impl Queue {
    /// What changed since the last call.
    pub fn take_journal(&mut self) -> Vec<Change> {
        self.journal.as_mut().map(|journal| std::mem::take(&mut journal.changes)).unwrap_or_default()
    }

    /// Whether there is something to take from the journal.
    pub fn has_changes(&self) -> bool {
        self.journal.as_ref().is_some_and(|journal| !journal.changes.is_empty())
    }

    /// Begins to look at the whole queue again.
    pub fn begin_survey(&mut self) {
        self.journal.iter_mut().for_each(|journal| journal.survey = Some(QueueScan::default()));
    }

    /// The next messages of the whole queue, up to `max`; `None` once all were seen.
    pub fn survey(&mut self, max: usize) -> Option<Page> {
        let journal = self.journal.as_mut()?;
        let survey = journal.survey.as_mut()?;
        let page = self.messages.page(survey.seen, max);
        if page.last.is_none() {
            let routes = journal.survey.take().and_then(|survey| survey.routes);
            journal.changes.extend(routes.map(Change::Routes));
            return None;
        }
        survey.seen = page.last;
        Some(page.without(&survey.told))
    }

    /// Whether the survey is still to come to a message.
    pub fn scan_will_reach(&self, id: MessageId) -> bool {
        let is_ahead =
            |survey: &QueueScan| survey.seen.is_none_or(|seen| id > seen) && !survey.told.contains(&id);
        self.journal.as_ref().and_then(|journal| journal.survey.as_ref()).is_some_and(is_ahead)
    }

    /// Tells the scheduler of some of a message's recipients again: whoever had them in hand has let go of them. Others wait for their time.
    pub fn reschedule(&mut self, id: MessageId, recipients: Vec<u16>) {
        if self.messages.contains(id) && !self.scan_will_reach(id) {
            self.note(Change::Released(id, recipients));
        }
    }
}
