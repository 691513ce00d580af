//! The one way in which a lasting loop waits: for a change that it names, or for its next deadline.
//!
//! A loop creates its [`Watch`] before it first reads, and the watch remembers each change until
//! the next rest. So no change is missed, not even one amid a round. The deadline covers the
//! inputs that have no [`Topic`], time above all.

use std::sync::{Arc, Mutex, Weak};
use std::time::{Duration, Instant};

use futures_util::FutureExt;
use holdfast_cluster::clock::Grid;
use holdfast_core::queue::StatePart;
use tokio::sync::Notify;
use tokio::time::{sleep_until, timeout_at};

use crate::clock;
use crate::sync::lock;

/// The pause of a loop that has nothing to do. All loops of a node wake together after it.
pub const IDLE_PAUSE: Duration = Duration::from_secs(1);
/// Rounds that may follow a first one without their spacing, because changes come in groups.
const BURST_ROUNDS: u32 = 2;

/// Something whose change ends a rest.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Topic {
    /// This node's role, the term, the leader or the members.
    Role,
    /// See [`StatePart::Settings`].
    Settings,
    /// See [`StatePart::Fleet`].
    Fleet,
    /// See [`StatePart::Custody`].
    Custody,
    /// The last report of another cluster.
    Reports,
    /// A keeper is owed something after it was owed nothing, or must be compared again.
    PendingUpdates,
    /// The members' status, as the panel has it.
    MemberPoll,
}

impl From<StatePart> for Topic {
    fn from(part: StatePart) -> Topic {
        match part {
            StatePart::Settings => Topic::Settings,
            StatePart::Fleet => Topic::Fleet,
            StatePart::Custody => Topic::Custody,
        }
    }
}

/// The watches of one node, with their topics.
#[derive(Default)]
pub(super) struct Watches(Mutex<Vec<(Topic, Weak<Notify>)>>);

impl Watches {
    pub(super) fn add(&self, topics: &[Topic], spacing: Duration, grid: Grid) -> Watch {
        let changed = Arc::new(Notify::new());
        let mut all = lock(&self.0);
        all.retain(|(_, other)| other.strong_count() > 0);
        all.extend(topics.iter().map(|topic| (*topic, Arc::downgrade(&changed))));
        Watch { changed, grid, spacing, spaced_until: clock::now(), job: None }
    }

    pub(super) fn announce(&self, topic: Topic) {
        let all = lock(&self.0);
        let watching = all.iter().filter(|it| it.0 == topic).filter_map(|it| it.1.upgrade());
        watching.for_each(|changed| changed.notify_one());
    }
}

/// A job whose health depends on when its rounds begin and end.
pub(super) trait Rounds: Send + Sync {
    fn end_round(&self);
    fn begin_next_round(&self);
}

/// One loop's subscription to some topics.
pub struct Watch {
    changed: Arc<Notify>,
    grid: Grid,
    /// Least average time between the rounds that changes cause, and the most that it delays one.
    spacing: Duration,
    /// The time until which past rounds would have lasted, had each kept its spacing.
    spaced_until: Instant,
    /// The job whose rounds the rests divide.
    pub(super) job: Option<Box<dyn Rounds>>,
}

impl Watch {
    /// Waits until a topic has changed since the last rest, or for up to `pause`.
    pub async fn rest(&mut self, pause: Duration) {
        self.job.iter().for_each(|job| job.end_round());
        let deadline = self.grid.after(pause);
        if timeout_at(deadline.into(), self.changed.notified()).await.is_ok() {
            let now = clock::now();
            let ahead = self.spaced_until.saturating_duration_since(now);
            let delay = ahead.saturating_sub(self.spacing * BURST_ROUNDS);
            self.spaced_until = now + ahead.min(self.spacing * (BURST_ROUNDS + 1)) + self.spacing;
            if !delay.is_zero() {
                sleep_until(deadline.min(now + delay).into()).await;
            }
        }
        // The round that follows sees these changes too.
        self.changed.notified().now_or_never();
        self.job.iter().for_each(|job| job.begin_next_round());
    }
}
