//! Who has which recipients: the scheduler hears of them from the queue, connections take jobs into their hands and give them back. What waits when
//! routes change is looked for in the queue anew.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use holdfast_cluster::LogIndex;

use super::engine::{DeliveryEngine, Leadership};
use super::host::next_hop::{NextHop, is_strangers_notice, target_of};
use super::results::notify::{is_full, is_reply};
use crate::clock;
use crate::maillog::Service;
use crate::queue::command::Protocol;
use crate::queue::{Change, Message, MessageId, Queue};
use crate::schedule::{DestinationId, Job, Scheduler};
use crate::sync::lock;

/// Recipients of one transaction: what every server must take (RFC 5321 §4.5.3.1.8).
const RECIPIENTS_PER_TRANSACTION: usize = 100;
/// The same where each has a reply of its own, which takes time: what a leader has read of them when it dies is not known to the next.
const RECIPIENTS_PER_LMTP_TRANSACTION: usize = 10;
/// Messages that are scheduled in one go when the whole queue is looked at.
const SURVEY_STEP: usize = 500;
/// Why a destination is taken for dead that the last leader could not reach. What it said of one message is nothing for others.
pub(crate) const UNREACHABLE_BEFORE: &str = "4.4.1 it could not be reached a while ago";
/// Under a new leader a message waits so long at which a destination seemed dead.
const DOUBTED_MS: u64 = 1000;
/// How often a host may have put a message off, as far as a new leader knows: attempts count too that never reached it.
const GUESSED_MAX: u32 = 5;
/// A message that is being withdrawn is looked at again after this time.
pub(crate) const RECHECK_MS: u64 = 200;

impl DeliveryEngine {
    /// Schedules the next messages of the whole queue; whether there may be more. It goes in pages, which are read while the queue
    /// is not locked.
    pub(crate) async fn scan_queue(
        &self,
        reign: &Leadership,
        unplaced: &mut BTreeMap<LogIndex, MessageId>,
    ) -> bool {
        if lock(&reign.scheduler).index_cleared_waits() {
            return true;
        }
        let (page, in_hand) = {
            let mut queue = lock(&self.queue);
            let Some(page) = queue.survey(SURVEY_STEP) else {
                lock(&reign.scheduler).scan_finished();
                reign.routes_changed_at.store(u64::MAX, Ordering::Relaxed);
                reign.is_new.store(false, Ordering::Relaxed);
                return queue.has_changes();
            };
            (page, lock(&self.claimed).clone())
        };
        let Ok(messages) = holdfast_cluster::blocking(|| page.read()).await else { return false };
        for message in &messages {
            // One at a time: some have a thousand recipients, and consensus waits for the queue.
            let queue = lock(&self.queue);
            if queue.contains(message.id) {
                // What a connection had in hand when the page was made comes back through `put_back`.
                let free = |n: &u16| !in_hand.contains(&(message.id, *n));
                self.schedule(reign, &mut lock(&reign.scheduler), &queue, message, unplaced, free);
            }
        }
        true
    }

    /// Gives a message's pending recipients to the scheduler, by destination.
    fn schedule(
        &self,
        reign: &Leadership,
        scheduler: &mut Scheduler,
        queue: &Queue,
        message: &Message,
        unplaced: &mut BTreeMap<LogIndex, MessageId>,
        wanted: impl Fn(&u16) -> bool,
    ) {
        let (term, index) = message.accepted;
        if term == reign.term.0 {
            let placed = self.cluster.placed().filter(|(t, _)| *t == reign.term).and_then(|(_, i)| i);
            if placed.is_none_or(|placed| index > placed) {
                unplaced.insert(index, message.id);
                return;
            }
        }
        lock(&self.delay_notices).note(message);
        let mut by_target: BTreeMap<DestinationId, (NextHop, Vec<u16>)> = BTreeMap::new();
        let free = |n: &u16| {
            !self.settler.is_under_way(message.id, *n) && !lock(&self.claimed).contains(&(message.id, *n))
        };
        // One time for all, which were put off together.
        let (now, random) = (self.now_ms(), u64::from(clock::random()));
        for number in message.pending().filter(wanted).filter(free) {
            let Some(target) = target_of(queue, message, number) else {
                lock(&self.held).insert(message.id, message.is_deferred());
                continue;
            };
            let recipient = &message.envelope.recipients[number as usize];
            if is_strangers_notice(queue, &message.envelope, number) {
                lock(&self.notices).note(message.id, recipient.address.domain());
            }
            let last = &recipient.last_reply;
            if reign.is_new.load(Ordering::Relaxed) && recipient.attempts > 0 && !is_full(last) {
                let wait = if is_reply(last) {
                    // Its host put it off, and until when only the leader before knew. Not all are to come back at once for that (RFC 5321 §4.5.4.1).
                    random
                        % self
                            .setup
                            .get()
                            .settings
                            .retry
                            .pause_ms(recipient.attempts.min(GUESSED_MAX), 0)
                            .max(1)
                } else {
                    // It may be why its host seemed dead: another is first, if there is any.
                    scheduler.doubt(&target.key, UNREACHABLE_BEFORE, recipient.attempts, now);
                    DOUBTED_MS
                };
                let attempts = if is_reply(last) { recipient.attempts.min(GUESSED_MAX) } else { 0 };
                let job = Job { id: message.id, recipients: vec![number], attempts };
                scheduler.remember_wait(&target.key, &job, now + wait);
            }
            let route = queue.route(recipient.address.domain());
            if route
                .is_some_and(|(_, entry)| entry.since.0 >= reign.routes_changed_at.load(Ordering::Relaxed))
            {
                scheduler.forget_wait(message.id, number);
            }
            by_target.entry(target.key.clone()).or_insert_with(|| (target, Vec::new())).1.push(number);
        }
        for (key, (target, recipients)) in by_target {
            let most = match target.protocol {
                Protocol::Smtp => RECIPIENTS_PER_TRANSACTION,
                Protocol::Lmtp => RECIPIENTS_PER_LMTP_TRANSACTION,
            };
            lock(&reign.targets).entry(key.clone()).or_insert(target);
            for recipients in recipients.chunks(most) {
                scheduler.add_from_scan(
                    &key,
                    Job { id: message.id, recipients: recipients.to_vec(), attempts: 0 },
                );
            }
            reign.bells.notify(&key);
        }
    }

    /// Takes the next job of a destination into the hands of a connection: those of its recipients that nobody else has in
    /// hand and that are not settled. From here on the message is not withdrawn any more.
    pub(crate) fn claim(&self, reign: &Leadership, key: &DestinationId) -> Option<(Arc<Message>, Job)> {
        loop {
            let mut queue = lock(&self.queue);
            let mut scheduler = lock(&reign.scheduler);
            let mut job = scheduler.take(key)?;
            let Some(message) = queue.mark_opened(job.id) else {
                if queue.contains(job.id) {
                    // It is being withdrawn; if that comes to nothing it is delivered after all.
                    scheduler.add_later(key, job, self.now_ms() + RECHECK_MS);
                }
                continue;
            };
            let pending: Vec<u16> = message.pending().collect();
            job.recipients.retain(|n| pending.contains(n));
            self.reroute(reign, &mut scheduler, &queue, &message, key, &mut job);
            let mut in_hand = lock(&self.claimed);
            job.recipients
                .retain(|n| !self.settler.is_under_way(job.id, *n) && !in_hand.contains(&(job.id, *n)));
            if job.recipients.is_empty() {
                continue;
            }
            in_hand.extend(job.recipients.iter().map(|n| (job.id, *n)));
            return Some((message, job));
        }
    }

    /// Lets go of recipients that a connection has dealt with.
    pub(crate) fn release(&self, id: MessageId, recipients: &[u16]) {
        let mut in_hand = lock(&self.claimed);
        for n in recipients {
            in_hand.remove(&(id, *n));
        }
    }

    /// Gives a job back, for now or for later. If routes changed meanwhile its destination is found anew; if this node's
    /// term is over, the next term of its own hears of the message.
    pub(crate) fn requeue(&self, reign: &Leadership, key: &DestinationId, job: Job, at_ms: Option<u64>) {
        let mut queue = lock(&self.queue);
        let mut scheduler = lock(&reign.scheduler);
        self.release(job.id, &job.recipients);
        if *reign.ended.borrow() {
            queue.reschedule(job.id, job.recipients);
            return;
        }
        let Some(message) = queue.message(job.id) else { return };
        let mut job = job;
        let is_known = lock(&reign.targets).contains_key(key);
        if !is_known || queue.scan_will_reach(job.id) {
            // Routes changed: it is looked for anew, if the survey does not find it.
            at_ms.into_iter().for_each(|at| scheduler.remember_wait(key, &job, at));
            if !queue.scan_will_reach(job.id) {
                let is_own = |n: &u16| job.recipients.contains(n);
                self.schedule(reign, &mut scheduler, &queue, &message, &mut BTreeMap::new(), is_own);
            }
            return;
        }
        self.reroute(reign, &mut scheduler, &queue, &message, key, &mut job);
        match at_ms {
            _ if job.recipients.is_empty() => {}
            Some(at) => scheduler.add_later(key, job, at),
            None => scheduler.return_job(key, job),
        }
    }

    /// Takes those recipients out of a job whose route is another one by now, or that are held, and gives them to where they
    /// belong. A destination may serve many domains: that it is still known says nothing of this one.
    fn reroute(
        &self,
        reign: &Leadership,
        scheduler: &mut Scheduler,
        queue: &Queue,
        message: &Message,
        key: &DestinationId,
        job: &mut Job,
    ) {
        let stays = |n: &u16| target_of(queue, message, *n).is_some_and(|target| target.key == *key);
        let (own, others): (Vec<u16>, Vec<u16>) = job.recipients.iter().partition(|n| stays(n));
        if !others.is_empty() {
            job.recipients = own;
            self.schedule(reign, scheduler, queue, message, &mut BTreeMap::new(), |n| others.contains(n));
        }
    }

    pub(crate) fn apply_changes(&self, reign: &Leadership, unplaced: &mut BTreeMap<LogIndex, MessageId>) {
        let mut removed = Vec::new();
        {
            let mut queue = lock(&self.queue);
            let changes = queue.take_journal();
            if changes.is_empty() {
                return;
            }
            let mut scheduler = lock(&reign.scheduler);
            let changed =
                |change: &Change| if let Change::Routes(since) = change { Some(since.0) } else { None };
            if let Some(first) = changes.iter().find_map(changed) {
                // Jobs wait under the destination that their route had; the whole queue is looked at anew, but for what
                // connections have in hand, which comes back through `put_back`.
                scheduler.clear_jobs();
                reign.routes_changed_at.fetch_min(first, Ordering::Relaxed);
                lock(&reign.targets).clear();
                lock(&self.held).clear();
                *lock(&self.notices) = Default::default();
                unplaced.clear();
                queue.begin_survey();
            }
            for change in changes {
                match change {
                    Change::Added(id) | Change::Released(id, _) if queue.scan_will_reach(id) => {}
                    Change::Added(id) => {
                        if let Some(message) = queue.message(id) {
                            self.schedule(reign, &mut scheduler, &queue, &message, unplaced, |_| true);
                        }
                    }
                    Change::Released(id, recipients) => {
                        if let Some(message) = queue.message(id) {
                            let is_one = |n: &u16| recipients.contains(n);
                            self.schedule(reign, &mut scheduler, &queue, &message, unplaced, is_one);
                        }
                    }
                    Change::Removed(id) => {
                        lock(&self.full_returns).remove(&id);
                        lock(&self.held).remove(&id);
                        lock(&self.delay_notices).forget(id);
                        lock(&self.notices).forget(id);
                        removed.push((Service::Qmgr, format!("{id}: removed")));
                    }
                    Change::Routes(_) => {}
                }
            }
        }
        if !removed.is_empty() {
            self.log.write(0, &removed);
        }
    }

    pub(crate) fn release_placed(&self, reign: &Leadership, unplaced: &mut BTreeMap<LogIndex, MessageId>) {
        let Some((term, Some(placed))) = self.cluster.placed() else { return };
        if term != reign.term || unplaced.first_key_value().is_none_or(|(index, _)| *index > placed) {
            return;
        }
        let later = unplaced.split_off(&LogIndex(placed.0 + 1));
        let ready = std::mem::replace(unplaced, later);
        for id in ready.into_values() {
            // Anew for each: there may be thousands, and consensus waits for the queue.
            let queue = lock(&self.queue);
            if let Some(message) = queue.message(id) {
                self.schedule(reign, &mut lock(&reign.scheduler), &queue, &message, unplaced, |_| true);
            }
        }
    }
}
