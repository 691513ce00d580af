//! Pure. The messages whose latest state one keeper has not confirmed to its home.
//!
//! A debt names a message and no change: what is sent is decided from the queue at that time.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use holdfast_core::queue::MessageId;
use holdfast_core::queue::fleet::Fingerprint;

use super::wire::KeeperProgress;

/// Most debts. More are forgotten, and a new comparison of all rows finds them.
const DEBTS_MAX: usize = 250_000;
/// Time for the receiving node's copy to show in the keeper's feed.
const FIRST_COPY_WAIT: Duration = Duration::from_secs(2);

/// One debt.
#[derive(Clone, Copy, Debug)]
pub(super) struct Debt {
    /// The time of the oldest unconfirmed change.
    since: Instant,
    /// When it is sent; `None` while it is under way.
    due: Option<Instant>,
    /// The time of the first change since it was last sent.
    renewed: Option<Instant>,
    /// True while nothing has happened to the message since its acceptance.
    is_first_copy: bool,
    /// True if the keeper has said that it lacks the content.
    pub(super) lacks_content: bool,
    /// Set if the message is settled.
    pub(super) settled: Option<Fingerprint>,
}

/// The debts to one keeper.
#[derive(Default)]
pub(super) struct Debts {
    all: BTreeMap<MessageId, Debt>,
    /// Rises whenever all rows must be compared again.
    round: u64,
    /// True if the comparison of this round is complete.
    is_compared: bool,
}

impl Debts {
    fn entry(&mut self, id: MessageId, now: Instant) -> &mut Debt {
        if self.all.len() >= DEBTS_MAX {
            self.all.clear();
            self.compare_again();
        }
        self.all.entry(id).or_insert(Debt {
            since: now,
            due: Some(now + FIRST_COPY_WAIT),
            renewed: None,
            is_first_copy: true,
            lacks_content: false,
            settled: None,
        })
    }

    /// Notes a message whose receiving node sends the copy.
    pub(super) fn expect_copy(&mut self, id: MessageId, now: Instant) {
        self.entry(id, now);
    }

    /// Notes that the keeper has the message as it was accepted.
    pub(super) fn copy_seen(&mut self, id: MessageId) {
        if self.all.get(&id).is_some_and(|debt| debt.is_first_copy) {
            self.all.remove(&id);
        }
    }

    /// Notes a change of a message, or its settlement.
    pub(super) fn owe(&mut self, id: MessageId, settled: Option<Fingerprint>, now: Instant) {
        let debt = self.entry(id, now);
        (debt.is_first_copy, debt.settled) = (false, settled.or(debt.settled));
        debt.lacks_content &= settled.is_none();
        match &mut debt.due {
            Some(due) => *due = now,
            None => drop(debt.renewed.get_or_insert(now)),
        }
    }

    /// Notes that the keeper lacks a message.
    pub(super) fn owe_content(&mut self, id: MessageId, now: Instant) {
        let debt = self.entry(id, now);
        if !debt.lacks_content && debt.settled.is_none() {
            (debt.lacks_content, debt.is_first_copy, debt.due) = (true, false, debt.due.map(|_| now));
        }
    }

    /// Takes up to `max` due debts with or without content. Each must be paid or put off.
    pub(super) fn take(&mut self, with_content: bool, max: usize, now: Instant) -> Vec<(MessageId, Debt)> {
        let is_due =
            |debt: &Debt| debt.lacks_content == with_content && debt.due.is_some_and(|due| due <= now);
        let due = self.all.iter_mut().filter(|(_, debt)| is_due(debt)).take(max);
        due.map(|(id, debt)| {
            (debt.due, debt.renewed) = (None, None);
            (*id, *debt)
        })
        .collect()
    }

    /// Ends a taken debt, unless the message has changed meanwhile.
    pub(super) fn paid(&mut self, id: MessageId) {
        let Some(debt) = self.all.get_mut(&id).filter(|debt| debt.due.is_none()) else { return };
        match debt.renewed.take() {
            Some(at) => (debt.since, debt.due, debt.lacks_content) = (at, Some(at), false),
            None => drop(self.all.remove(&id)),
        }
    }

    /// Returns a taken debt, to be sent at `due`.
    pub(super) fn put_off(&mut self, id: MessageId, due: Instant, lacks_content: bool) {
        if let Some(debt) = self.all.get_mut(&id) {
            debt.lacks_content = lacks_content && debt.settled.is_none();
            debt.due = debt.renewed.take().filter(|_| debt.settled.is_some()).or(Some(due));
        }
    }

    pub(super) fn len(&self) -> usize {
        self.all.len()
    }

    /// Asks for a new comparison of all rows.
    pub(super) fn compare_again(&mut self) {
        (self.round, self.is_compared) = (self.round + 1, false);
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
        self.is_compared && self.all.values().all(|debt| debt.since > time)
    }

    /// Counts the messages that the keeper may lack; `None` until all rows were compared.
    pub(super) fn lacking(&self, now: Instant) -> Option<usize> {
        let is_overdue = |debt: &Debt| debt.is_first_copy && now >= debt.since + FIRST_COPY_WAIT;
        self.is_compared.then(|| self.all.values().filter(|it| it.lacks_content || is_overdue(it)).count())
    }

    pub(super) fn progress(&self, now: Instant) -> KeeperProgress {
        let oldest = self.all.values().map(|debt| debt.since).min().unwrap_or(now);
        let behind_ms = now.saturating_duration_since(oldest).as_millis() as u64;
        KeeperProgress { owed: self.all.len() as u64, behind_ms: self.is_compared.then_some(behind_ms) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ID: MessageId = MessageId(1);

    #[test]
    fn a_change_during_a_batch_is_still_owed() {
        let (mut debts, now) = (Debts::default(), crate::clock::now());
        let later = now + Duration::from_secs(1);
        debts.compared(0);
        debts.owe(ID, None, now);
        assert_eq!(debts.take(false, 9, now).len(), 1);
        debts.owe(ID, None, later);
        debts.copy_seen(ID);
        debts.paid(ID);
        assert!(debts.are_paid_until(now) && !debts.are_paid_until(later));
        assert_eq!(debts.take(false, 9, later).len(), 1);
        debts.paid(ID);
        assert_eq!(debts.progress(later), KeeperProgress { owed: 0, behind_ms: Some(0) });
    }

    #[test]
    fn a_keeper_is_not_current_after_debts_were_forgotten() {
        let (mut debts, now) = (Debts::default(), crate::clock::now());
        debts.compared(0);
        debts.expect_copy(ID, now);
        assert_eq!([now, now + FIRST_COPY_WAIT].map(|at| debts.lacking(at)), [Some(0), Some(1)]);
        (0..=DEBTS_MAX as u128).for_each(|n| debts.owe(MessageId(n), None, now));
        debts.compared(0);
        assert_eq!((debts.len(), debts.lacking(now), debts.progress(now).behind_ms), (1, None, None));
    }
}
