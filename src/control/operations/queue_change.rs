//! Holds, releases, retries, returns and removes the messages that an operator selects.
//!
//! With `to_domain`, every action but a retry changes only the recipients at that domain.
//!
//! In a fleet, a change takes only mail that this cluster may deliver, and waits for the keepers.
//!
//! A change waits up to `KEEPERS_TIMEOUT` for them, and a retry not at all. A cluster that has been
//! taken over is not waited for. `--limit` takes the oldest messages of all clusters together, up
//! to [`ARRIVALS_MAX`].
//!
//! After the operator has confirmed a count, mail that arrived later is not changed. `release` asks
//! only at a terminal. A retry of up to 1,000 messages goes ahead of other mail; a larger one waits
//! its turn.

use std::time::Duration;

use holdfast_base::clock;
use holdfast_base::sync::lock;
use holdfast_core::queue::tables::pauses::REASON_BYTES_MAX;
use holdfast_core::queue::{Message, MessageId, Queue, feature_level};
use holdfast_relay::deliver::host::next_hop::next_hop_of;
use holdfast_relay::deliver::leader_actions::operator::Affected;
use holdfast_relay::deliver::leader_actions::operator_bounce::Return;
use serde::{Deserialize, Serialize};

use super::audit_recorder::Act;
use super::context::{Operations, Sink};
use super::error::OperationError;
use super::queue::QueuePages;
use super::selector::Selector;

/// Messages that are changed between two progress reports.
const PROGRESS_MESSAGES: usize = 4000;
/// Bodies awaiting erasure above which a change pauses, so that `erase_within` holds.
const ERASE_BACKLOG_MAX: usize = 20_000;
/// Longest such pause between two progress reports.
const ERASE_PAUSE_MAX: Duration = Duration::from_secs(2);
/// Time for the keepers to confirm a change.
const KEEPERS_TIMEOUT: Duration = Duration::from_secs(10);
/// Most arrivals in the answer to a dry run.
pub const ARRIVALS_MAX: usize = 100_000;
/// The reason in the DSN of `queue bounce`, unless the operator gives one.
const BOUNCE_REASON: &str = "returned by the operator of this relay";

/// What happens to the selected messages.
#[derive(Clone, Debug, Serialize, Deserialize, PartialEq, Eq)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub enum QueueAction {
    /// They are not tried and do not expire.
    Hold,
    /// Their hold ends, and they are tried.
    Release,
    /// They are tried now, unless held. That includes those that were rejected and kept.
    Retry,
    /// They are returned to their senders, with this reason.
    Bounce(Option<String>),
    /// They are returned as if their lifetime had passed.
    Expire,
    /// They are deleted without a DSN.
    Remove,
}

impl QueueAction {
    /// Returns the command's name, and the participle that reports its result.
    pub fn words(&self) -> (&'static str, &'static str) {
        match self {
            QueueAction::Hold => ("hold", "held"),
            QueueAction::Release => ("release", "released"),
            QueueAction::Retry => ("retry", "retried"),
            QueueAction::Bounce(_) => ("bounce", "bounced"),
            QueueAction::Expire => ("expire", "expired"),
            QueueAction::Remove => ("remove", "removed"),
        }
    }

    /// True if the action would change a recipient at `domain`, or at any if that is `None`.
    fn changes(&self, queue: &Queue, message: &Message, domain: Option<&str>) -> bool {
        message.pending_at(domain).any(|n| match self {
            QueueAction::Hold => !message.envelope.is_on_hold(n),
            QueueAction::Release => message.envelope.is_on_hold(n),
            QueueAction::Retry => next_hop_of(queue, message, n).is_some() || message.envelope.is_kept(n),
            QueueAction::Bounce(_) | QueueAction::Expire | QueueAction::Remove => true,
        })
    }
}

/// The result of a [`QueueAction`], or its progress.
#[derive(Clone, Debug, Default)]
pub struct QueueChange {
    /// The messages that were changed, or would be.
    pub affected: Affected,
    /// Messages of the selector's `ids` that are not queued.
    pub missing: usize,
    /// The newest selected message.
    pub last: Option<MessageId>,
    /// The selected messages' times of arrival, by which a limit is divided among a fleet's clusters.
    pub arrivals: Vec<u64>,
    /// The keepers that have not confirmed the change in time.
    pub lagging_keepers: Vec<String>,
}

impl Operations {
    /// Counts the messages that `action` would change.
    ///
    /// # Errors
    /// If the selector is empty or malformed, or its `id` names a missing message.
    pub async fn count_changes(
        &self,
        action: &QueueAction,
        selector: &Selector,
    ) -> Result<QueueChange, OperationError> {
        let (ids, change) = self.select(action, &selector.normalized()?).await?;
        Ok(QueueChange { affected: Affected { messages: ids.len(), in_transit: 0 }, ..change })
    }

    /// Carries `action` out. `progress` gets the subtotal between batches.
    ///
    /// # Errors
    /// If this node does not lead, a batch is not committed, or as [`Operations::count_changes`].
    pub async fn change_messages(
        &self,
        action: &QueueAction,
        selector: &Selector,
        progress: &dyn Sink<QueueChange>,
        act: &Act,
    ) -> Result<QueueChange, OperationError> {
        self.require_leader()?;
        let selector = &selector.normalized()?;
        let (ids, mut total) = self.select(action, selector).await?;
        total.arrivals.clear();
        if *action != QueueAction::Retry {
            act.selected(ids.len()).await;
        }
        let delivery = &self.delivery;
        let domain = selector.to_domain.as_deref();
        let by = &act.actor;
        // Each retry request makes the scheduler visit all jobs, so there is only one.
        let batch = if *action == QueueAction::Retry { usize::MAX } else { PROGRESS_MESSAGES };
        for (number, ids) in ids.chunks(batch).enumerate() {
            if number > 0 {
                progress.send(total.clone()).await?;
                self.wait_for_erasure().await;
            }
            total.affected += match action {
                QueueAction::Hold => delivery.hold(ids, domain, true, by).await?,
                QueueAction::Release => delivery.hold(ids, domain, false, by).await?,
                QueueAction::Remove => delivery.remove(ids, domain, by).await?,
                QueueAction::Expire => delivery.return_to_senders(ids, domain, &Return::Expire, by).await?,
                QueueAction::Bounce(why) => {
                    let how = Return::Bounce(why.as_deref().unwrap_or(BOUNCE_REASON).trim().into());
                    delivery.return_to_senders(ids, domain, &how, by).await?
                }
                QueueAction::Retry => {
                    self.retry_rejected(ids, domain).await?;
                    delivery.retry_now(ids.to_vec());
                    by.count(ids.len());
                    Affected { messages: ids.len(), in_transit: 0 }
                }
            };
        }
        if *action != QueueAction::Retry && lock(&self.queue).fleet().is_some() {
            total.lagging_keepers = self.fleet().wait_for_keepers(KEEPERS_TIMEOUT).await;
        }
        Ok(total)
    }

    async fn wait_for_erasure(&self) {
        let deadline = clock::after(ERASE_PAUSE_MAX);
        while self.cluster.erase_backlog() > ERASE_BACKLOG_MAX && clock::now() < deadline {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }

    /// Refuses an action that cannot be carried out, whatever it selects.
    fn check_action(&self, action: &QueueAction) -> Result<(), OperationError> {
        let is_plain =
            |why: &str| why.len() <= REASON_BYTES_MAX && why.bytes().all(|b| matches!(b, b' '..=b'~'));
        match action {
            // An older node would not read the command, and stop.
            QueueAction::Hold if lock(&self.queue).level() < feature_level::HOLDS => {
                Err(OperationError::LevelTooLow("holds"))
            }
            QueueAction::Bounce(Some(why)) if why.trim().is_empty() || !is_plain(why) => {
                Err(OperationError::Invalid(format!(
                    "--because: senders get it as an SMTP status, so use 1 to {REASON_BYTES_MAX} ASCII characters"
                )))
            }
            _ => Ok(()),
        }
    }

    /// Returns the messages that a normalized `selector` matches and `action` changes, oldest first.
    async fn select(
        &self,
        action: &QueueAction,
        selector: &Selector,
    ) -> Result<(Vec<MessageId>, QueueChange), OperationError> {
        self.check_action(action)?;
        if selector.copies_of.is_some() {
            return Err(OperationError::Invalid(
                "a copy changes only with its message, in the owning datacenter".into(),
            ));
        }
        if selector.to.is_some() {
            return Err(OperationError::Invalid("a recipient selects for lists only".into()));
        }
        if selector.is_empty() {
            return Err(OperationError::Invalid(
                "say which messages: an id, --to-domain, --from, another selector from --help, or --all"
                    .into(),
            ));
        }
        let named = selector.named().unwrap_or_default();
        let missing = named.iter().filter(|id| !is_at_home(&lock(&self.queue), **id)).count();
        let mut found = Vec::new();
        let mut has_matched = false;
        let limit = selector.limit.unwrap_or(usize::MAX);
        let mut arrivals = Vec::new();
        let mut pages = QueuePages::of(&self.queue, selector);
        while found.len() < limit
            && let Some(messages) = pages.next().await
        {
            let queue = lock(&self.queue);
            for message in messages.iter().filter(|message| selector.matches(&queue, message)) {
                if queue.is_stranded(message) {
                    continue;
                }
                has_matched = true;
                if action.changes(&queue, message, selector.to_domain.as_deref()) {
                    found.push(message.id);
                    let is_divided = limit <= ARRIVALS_MAX && queue.fleet().is_some();
                    arrivals.extend(is_divided.then_some(message.envelope.arrival_unix_s));
                }
            }
        }
        found.truncate(limit);
        arrivals.truncate(limit);
        match &selector.id {
            Some(id) if !has_matched => Err(OperationError::NotFound(format!("{id}: no such message"))),
            _ => {
                let change =
                    QueueChange { missing, arrivals, last: found.last().copied(), ..QueueChange::default() };
                Ok((found, change))
            }
        }
    }
}

/// True if the message is queued here, and no heir is about to adopt it.
fn is_at_home(queue: &Queue, id: MessageId) -> bool {
    queue.contains(id)
        && (queue.fleet().is_none() || queue.message(id).is_none_or(|it| !queue.is_stranded(&it)))
}
