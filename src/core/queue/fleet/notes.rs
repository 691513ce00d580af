//! Pure. The leader's notes beside the log: a feed of changes of custody, and its lease.

use std::sync::Arc;
use std::time::Instant;

use super::roster::ClusterNumber;
use super::update::{Fingerprint, Listed};
use crate::queue::message::{Message, MessageId};

/// Most changes that wait in the feed. More end it, and the clusters compare their rows anew.
const FEED_MAX: usize = 1 << 18;

/// A change of custody, for the leader.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum FleetChange {
    /// A client's message was accepted. The node that received it sends the copies.
    Accepted(MessageId),
    /// A row is new or has changed, or another cluster has shown an outdated one.
    Changed(MessageId),
    /// Some recipients of a message are settled.
    PartlySettled(MessageId),
    /// A message is settled, and its row has left.
    Settled(MessageId, Fingerprint),
    /// A copy came in.
    Stored(Listed),
    /// This cluster adopted a message from that one.
    Adopted(Arc<Message>, ClusterNumber),
    /// That cluster has adopted a message of this one.
    Ceded(MessageId, ClusterNumber),
}

/// The notes. They are not replicated.
#[derive(Default)]
pub(crate) struct LeaderNotes {
    /// Set while this node leads a cluster of a fleet.
    pub(super) feed: Option<Vec<FleetChange>>,
    /// The epoch that a keeper has leased, and the end of the lease.
    pub(super) lease: Option<(u32, Instant)>,
    /// The time of the oldest result that the most current keeper has not confirmed.
    pub(super) unconfirmed_since: Option<Instant>,
    /// True while no keeper answers.
    pub(super) is_isolated: bool,
    /// True once the lease has been missed for long enough to hold shared mail.
    pub(super) holds_shared_mail: bool,
}

impl LeaderNotes {
    pub(crate) fn has_changes(&self) -> bool {
        self.feed.as_ref().is_some_and(|feed| !feed.is_empty())
    }

    pub(crate) fn push(&mut self, change: FleetChange) {
        match &mut self.feed {
            Some(feed) if feed.len() < FEED_MAX => feed.push(change),
            _ => self.feed = None,
        }
    }
}
