//! Pure. The messages whose latest state one keeper has not confirmed to its home.
//!
//! Each names a message and no change: what is sent is decided from the queue at that time.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use holdfast_core::queue::MessageId;
use holdfast_core::queue::fleet::Fingerprint;

use super::wire::KeeperProgress;

/// Most pending updates. More are forgotten, and a new comparison of all rows finds them.
const PENDING_MAX: usize = 250_000;
/// Time for the receiving node's copy to show in the keeper's feed, or for the message to be settled without it.
const FIRST_COPY_WAIT: Duration = Duration::from_secs(2);

/// One pending update.
#[derive(Clone, Copy, Debug)]
pub(super) struct PendingUpdate {
    /// The time of the oldest unconfirmed change.
    since: Instant,
    /// When it is sent; `None` while it is under way.
    due: Option<Instant>,
    /// The time of the first change since it was last sent.
    renewed: Option<Instant>,
    /// The time of the oldest result to which the keeper has not answered. Unset while it lacks the content.
    result_at: Option<Instant>,
    /// True while nothing has happened to the message since its acceptance.
    is_first_copy: bool,
    /// True if the keeper has said that it lacks the content.
    pub(super) lacks_content: bool,
    /// Set if the message is settled.
    pub(super) settled: Option<Fingerprint>,
}

impl PendingUpdate {
    fn first_copy(now: Instant) -> PendingUpdate {
        PendingUpdate {
            since: now,
            due: Some(now + FIRST_COPY_WAIT),
            renewed: None,
            result_at: None,
            is_first_copy: true,
            lacks_content: false,
            settled: None,
        }
    }

    fn owe(&mut self, settled: Option<Fingerprint>, now: Instant) {
        self.is_first_copy = false;
        self.settled = settled.or(self.settled);
        self.lacks_content &= settled.is_none();
        match &mut self.due {
            Some(due) => *due = now,
            None => drop(self.renewed.get_or_insert(now)),
        }
    }

    /// Returns its time in each of [`PendingUpdates::orders`].
    fn times(&self) -> [Option<Instant>; ORDERS] {
        let mut times = [None; ORDERS];
        times[BY_SINCE] = Some(self.since);
        times[BY_RESULT] = self.result_at;
        times[by_due(self.lacks_content)] = self.due;
        times
    }
}

const BY_SINCE: usize = 0;
const BY_RESULT: usize = 1;
const ORDERS: usize = 4;

fn by_due(lacks_content: bool) -> usize {
    2 + usize::from(lacks_content)
}

/// The pending updates to one keeper.
#[derive(Default)]
pub(super) struct PendingUpdates {
    all: BTreeMap<MessageId, PendingUpdate>,
    /// The same by each of their times, because a backlog is asked for its next work many times a second.
    orders: [BTreeSet<(Instant, MessageId)>; ORDERS],
    /// The keeper's feed for which the pending updates hold. A new leader there, or a restored one, has another.
    feed: Option<u64>,
    /// Rises whenever all rows must be compared again.
    round: u64,
    /// True if the comparison of this round is complete.
    is_compared: bool,
}

impl PendingUpdates {
    /// Stores or removes the pending update of `id`. All changes pass here, which keeps `orders` current.
    fn set(&mut self, id: MessageId, update: Option<PendingUpdate>) {
        let before = match update {
            Some(update) => self.all.insert(id, update),
            None => self.all.remove(&id),
        };
        let [old, new] = [before, update].map(|it| it.map(|it| it.times()).unwrap_or_default());
        for ((order, old), new) in self.orders.iter_mut().zip(old).zip(new) {
            if old != new {
                old.inspect(|at| _ = order.remove(&(*at, id)));
                order.extend(new.map(|at| (at, id)));
            }
        }
    }

    /// Returns the pending update of `id` or a new one, and makes room for that.
    fn get_or_new(&mut self, id: MessageId, now: Instant) -> PendingUpdate {
        if self.all.len() >= PENDING_MAX {
            self.all.clear();
            self.orders = Default::default();
            self.compare_again();
        }
        self.all.get(&id).copied().unwrap_or_else(|| PendingUpdate::first_copy(now))
    }

    fn get_taken(&self, id: MessageId) -> Option<PendingUpdate> {
        self.all.get(&id).copied().filter(|update| update.due.is_none())
    }

    fn earliest(&self, order: usize) -> Option<Instant> {
        self.orders[order].first().map(|(at, _)| *at)
    }

    /// Notes a message whose receiving node may send the copy.
    pub(super) fn expect_copy(&mut self, id: MessageId, now: Instant) {
        let update = self.get_or_new(id, now);
        self.set(id, Some(update));
    }

    /// Notes that the keeper has the message as it was accepted.
    pub(super) fn copy_seen(&mut self, id: MessageId) {
        if self.all.get(&id).is_some_and(|update| update.is_first_copy) {
            self.set(id, None);
        }
    }

    /// Notes a change of a message, or its settlement.
    pub(super) fn owe(&mut self, id: MessageId, settled: Option<Fingerprint>, now: Instant) {
        let mut update = self.get_or_new(id, now);
        update.owe(settled, now);
        self.set(id, Some(update));
    }

    /// Notes the settlement of a message, or of some of its recipients.
    pub(super) fn owe_result(&mut self, id: MessageId, settled: Option<Fingerprint>, now: Instant) {
        let mut update = self.get_or_new(id, now);
        // A keeper cannot repeat a message that it lacks.
        if !update.lacks_content {
            update.result_at.get_or_insert(now);
        }
        update.owe(settled, now);
        self.set(id, Some(update));
    }

    /// Notes that the keeper has answered to a taken pending update, if only with a refusal.
    pub(super) fn answered(&mut self, id: MessageId) {
        let Some(mut update) = self.get_taken(id) else { return };
        update.result_at = update.result_at.and(update.renewed);
        self.set(id, Some(update));
    }

    /// Returns the time of the oldest result to which the keeper has not answered.
    pub(super) fn unconfirmed_since(&self) -> Option<Instant> {
        self.earliest(BY_RESULT)
    }

    /// Notes that the keeper lacks a message.
    pub(super) fn owe_content(&mut self, id: MessageId, now: Instant) {
        let mut update = self.get_or_new(id, now);
        if !update.lacks_content && update.settled.is_none() {
            update.lacks_content = true;
            update.is_first_copy = false;
            update.due = update.due.map(|_| now);
            update.result_at = None;
            self.set(id, Some(update));
        }
    }

    /// Takes up to `max` due updates with or without content, results first. Each must be paid or put off.
    pub(super) fn take(
        &mut self,
        with_content: bool,
        max: usize,
        now: Instant,
    ) -> Vec<(MessageId, PendingUpdate)> {
        let is_due = |id: &MessageId| self.all[id].due.is_some_and(|due| due <= now);
        let results = self.orders[BY_RESULT].iter().take_while(|_| !with_content).map(|(_, id)| *id);
        let others = self.orders[by_due(with_content)].iter().map(|(_, id)| *id).take_while(is_due);
        let others = others.filter(|id| self.all[id].result_at.is_none());
        let ids = Vec::from_iter(results.filter(is_due).chain(others).take(max));
        let take = |id| {
            let update = PendingUpdate { due: None, renewed: None, ..self.all[&id] };
            self.set(id, Some(update));
            (id, update)
        };
        ids.into_iter().map(take).collect()
    }

    /// Ends a taken pending update, unless the message has changed meanwhile.
    pub(super) fn paid(&mut self, id: MessageId) {
        let Some(update) = self.get_taken(id) else { return };
        let next = update.renewed.map(|at| PendingUpdate {
            since: at,
            due: Some(at),
            renewed: None,
            result_at: update.result_at.and(Some(at)),
            lacks_content: false,
            ..update
        });
        self.set(id, next);
    }

    /// Returns a taken pending update, to be sent at `due`.
    pub(super) fn put_off(&mut self, id: MessageId, due: Instant, lacks_content: bool) {
        let Some(mut update) = self.all.get(&id).copied() else { return };
        update.lacks_content = lacks_content && update.settled.is_none();
        update.due = update.renewed.take().filter(|_| update.settled.is_some()).or(Some(due));
        if update.lacks_content {
            update.result_at = None;
        }
        self.set(id, Some(update));
    }

    pub(super) fn len(&self) -> usize {
        self.all.len()
    }

    /// Asks for a new comparison of all rows.
    pub(super) fn compare_again(&mut self) {
        self.round += 1;
        self.is_compared = false;
    }

    /// Notes the name of the keeper's feed. A new one calls for a comparison.
    pub(super) fn follow_feed(&mut self, feed: u64) {
        if self.feed.replace(feed) != Some(feed) {
            self.compare_again();
        }
    }

    /// Returns the name of the keeper's feed, once all rows were compared.
    pub(super) fn compared_feed(&self) -> Option<u64> {
        self.feed.filter(|_| self.is_compared)
    }

    pub(super) fn round(&self) -> u64 {
        self.round
    }

    /// Notes that the comparison of `round` is complete.
    pub(super) fn compared(&mut self, round: u64) {
        self.is_compared |= round == self.round;
    }

    /// True if the keeper has confirmed every change up to `time`.
    pub(super) fn are_paid_until(&self, time: Instant) -> bool {
        self.is_compared && self.earliest(BY_SINCE).is_none_or(|since| since > time)
    }

    /// Returns the messages that the keeper may lack.
    fn lacking(&self, now: Instant) -> impl Iterator<Item = &MessageId> {
        let is_overdue =
            move |update: &PendingUpdate| update.is_first_copy && now >= update.since + FIRST_COPY_WAIT;
        self.all.iter().filter(move |(_, it)| it.lacks_content || is_overdue(it)).map(|(id, _)| id)
    }

    /// Counts the messages that none of `keepers` may have; `None` until all rows were compared with one.
    pub(super) fn uncopied<'a>(keepers: impl Iterator<Item = &'a Self>, now: Instant) -> Option<usize> {
        let compared = Vec::from_iter(keepers.filter(|it| it.is_compared));
        // Each keeper lacks some mail that went to the other first.
        let is_unconfirmed = |id: &&MessageId| compared.iter().all(|it| it.all.contains_key(*id));
        compared.iter().map(|it| it.lacking(now).filter(is_unconfirmed).count()).min()
    }

    pub(super) fn progress(&self, now: Instant) -> KeeperProgress {
        let oldest = self.earliest(BY_SINCE).unwrap_or(now);
        let behind_ms = now.saturating_duration_since(oldest).as_millis() as u64;
        KeeperProgress { owed: self.all.len() as u64, behind_ms: self.is_compared.then_some(behind_ms) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ID: MessageId = MessageId(1);

    fn uncopied(keepers: &[&PendingUpdates], now: Instant) -> Option<usize> {
        PendingUpdates::uncopied(keepers.iter().copied(), now)
    }

    #[test]
    fn mail_that_one_keeper_has_is_not_uncopied() {
        let now = holdfast_base::clock::now();
        let [first, second] = [1, 2].map(|own| {
            let mut pending_updates = PendingUpdates::default();
            pending_updates.compared(0);
            (1..=3).for_each(|n| pending_updates.expect_copy(MessageId(n), now));
            pending_updates.copy_seen(MessageId(own));
            pending_updates
        });
        assert_eq!(uncopied(&[&first, &second], now + FIRST_COPY_WAIT), Some(1));
    }

    #[test]
    fn any_steps_keep_the_orders_current_and_take_all_that_is_due() {
        let mut updates = PendingUpdates::default();
        let mut now = holdfast_base::clock::now();
        for step in 0..20_000_u32 {
            let [kind, id, flag, ms] = crc32fast::hash(format!("step {step}").as_bytes()).to_le_bytes();
            let id = MessageId(u128::from(id % 8));
            let flag = flag % 2 == 0;
            now += Duration::from_millis(ms.into());
            match kind % 9 {
                0 => updates.expect_copy(id, now),
                1 => updates.copy_seen(id),
                2 => updates.owe(id, None, now),
                3 => updates.owe_result(id, None, now),
                4 => updates.owe_content(id, now),
                5 => updates.answered(id),
                6 => updates.paid(id),
                7 => updates.put_off(id, now + Duration::from_secs(1), flag),
                _ => {
                    let is_due =
                        |it: &&PendingUpdate| it.lacks_content == flag && it.due.is_some_and(|at| at <= now);
                    let due = updates.all.values().filter(is_due).count();
                    assert_eq!(updates.take(flag, usize::MAX, now).len(), due, "step {step}");
                }
            }
            for (order, kept) in updates.orders.iter().enumerate() {
                let times = updates.all.iter().filter_map(|(id, it)| Some((it.times()[order]?, *id)));
                assert_eq!(*kept, times.collect(), "step {step}");
            }
        }
    }

    #[test]
    fn a_change_during_a_batch_is_still_owed() {
        let mut pending_updates = PendingUpdates::default();
        let now = holdfast_base::clock::now();
        let later = now + Duration::from_secs(1);
        pending_updates.compared(0);
        pending_updates.owe(ID, None, now);
        assert_eq!(pending_updates.take(false, 9, now).len(), 1);
        pending_updates.owe(ID, None, later);
        pending_updates.copy_seen(ID);
        pending_updates.paid(ID);
        assert!(pending_updates.are_paid_until(now) && !pending_updates.are_paid_until(later));
        assert_eq!(pending_updates.take(false, 9, later).len(), 1);
        pending_updates.paid(ID);
        assert_eq!(pending_updates.progress(later), KeeperProgress { owed: 0, behind_ms: Some(0) });
    }

    #[test]
    fn p4_a_result_is_unconfirmed_until_the_keeper_answers() {
        let now = holdfast_base::clock::now();
        let later = now + Duration::from_secs(1);
        let mut pending_updates = PendingUpdates::default();
        pending_updates.owe(MessageId(0), None, now);
        assert_eq!(pending_updates.unconfirmed_since(), None, "a change is no result");
        pending_updates.owe_result(ID, None, now);
        assert_eq!(pending_updates.take(false, 1, now)[0].0, ID, "results go first");
        pending_updates.put_off(ID, now, false);
        assert_eq!(pending_updates.unconfirmed_since(), Some(now), "the batch got no answer");
        pending_updates.take(false, 1, now);
        pending_updates.owe_result(ID, None, later);
        pending_updates.paid(ID);
        assert_eq!(pending_updates.unconfirmed_since(), Some(later));
        pending_updates.take(false, 1, later);
        pending_updates.answered(ID);
        pending_updates.put_off(ID, later, true);
        pending_updates.owe_result(ID, None, later);
        assert_eq!(pending_updates.unconfirmed_since(), None, "the keeper lacks the message");
    }

    #[test]
    fn a_keeper_is_not_current_after_debts_were_forgotten() {
        let mut pending_updates = PendingUpdates::default();
        let now = holdfast_base::clock::now();
        pending_updates.compared(0);
        pending_updates.expect_copy(ID, now);
        assert_eq!(
            [now, now + FIRST_COPY_WAIT].map(|at| uncopied(&[&pending_updates], at)),
            [Some(0), Some(1)]
        );
        (0..=PENDING_MAX as u128).for_each(|n| pending_updates.owe(MessageId(n), None, now));
        pending_updates.compared(0);
        assert_eq!(
            (
                pending_updates.len(),
                uncopied(&[&pending_updates], now),
                pending_updates.progress(now).behind_ms
            ),
            (1, None, None)
        );
    }
}
