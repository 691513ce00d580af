//! Turns queued messages into jobs, and gives each recipient to one claimant at a time.
//!
//! | recipient | next step |
//! | --- | --- |
//! | accepted in this term, not yet placed | waits, because its client may still get a 451 |
//! | placed, or accepted in an earlier term | scheduled; held if it has no next hop |
//! | rejected and kept | waits for a person, who has it scheduled or bounced |
//! | scheduled | claimed by a worker or a leader action |
//! | claimed | requeued, or released once the settler has its final result |
//!
//! A route change discards all jobs and scans the queue again.
//!
//! Lock order: queue, scheduler, next hops, claims.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};

use holdfast_base::clock;
use holdfast_base::sync::lock;
use holdfast_cluster::LogIndex;
use holdfast_core::queue::message::TlsRequest;
use holdfast_core::queue::tables::routes::Protocol;
use holdfast_core::queue::{Change, Message, MessageId, Queue};
use holdfast_events::mail_event::MailEvent;
use holdfast_storage::packed::PackedMap;
use holdfast_tenancy::last_results::{alarmed, retry_requests};
use holdfast_tenancy::test_mail::is_test_mail;

use super::attempt::NO_SESSION;
use super::context::DeliveryContext;
use super::diagnostic::DiagnosticCode;
use super::host::next_hop::{NextHop, is_backscatter, next_hop_of, next_hop_under};
use super::leadership::Leadership;
use super::results::dsn_tracker::DsnTracker;
use super::results::settle::Settler;
use crate::schedule::{DestinationId, Job, NoJob, Scheduler};

/// Recipients per transaction: the number that every server must take (RFC 5321 §4.5.3.1.8).
const RECIPIENTS_PER_TRANSACTION: usize = 100;
/// Fewer for LMTP, whose replies come one by one and are lost if the leader dies meanwhile.
const RECIPIENTS_PER_LMTP_TRANSACTION: usize = 10;
/// Messages per page of a queue scan.
const SCAN_PAGE: usize = 500;
/// Wait, under a new leader, of a message whose destination was unreachable at its last attempt.
const UNREACHABLE_WAIT_MS: u64 = 1000;
/// Most deferrals that a new leader assumes. The stored count includes attempts that reached no
/// host.
const ASSUMED_DEFERRALS_MAX: u32 = 5;
/// Pause before a job that could not be attempted is checked again.
pub(crate) const RECHECK_MS: u64 = 200;

/// Messages of the current term that wait for placement, by log index.
pub(crate) type Unplaced = BTreeMap<LogIndex, MessageId>;

/// Feeds a term's scheduler and tracks the claimed and held recipients.
pub(crate) struct JobBoard {
    context: Arc<DeliveryContext>,
    settler: Settler,
    dsns: Arc<DsnTracker>,
    /// Claims outlive the term, because its workers may still wait for replies.
    claimed: Mutex<BTreeSet<(MessageId, u16)>>,
    held: Mutex<HeldMessages>,
    /// The messages with a rejected recipient that is to be bounced.
    returning: Mutex<BTreeSet<MessageId>>,
    /// The log index of the last request for a domain's retry that this term has followed; 0 until
    /// the term's first look.
    retried_through: AtomicU64,
}

/// The messages with a held recipient.
#[derive(Default)]
struct HeldMessages {
    /// True if the message would otherwise count as deferred.
    all: PackedMap<MessageId, bool>,
    deferred: usize,
}

impl HeldMessages {
    fn insert(&mut self, id: MessageId, is_deferred: bool) {
        self.deferred += usize::from(is_deferred);
        self.deferred -= usize::from(self.all.insert(id, is_deferred) == Some(true));
    }

    fn remove(&mut self, id: MessageId) {
        self.deferred -= usize::from(self.all.remove(&id) == Some(true));
    }

    fn clear(&mut self) {
        *self = HeldMessages::default();
    }
}

/// The locked set of claimed recipients.
pub(crate) struct Claims<'a> {
    claimed: MutexGuard<'a, BTreeSet<(MessageId, u16)>>,
    settler: &'a Settler,
}

impl Claims<'_> {
    /// True if the recipient has neither an uncommitted final result nor a claimant.
    pub(crate) fn is_free(&self, id: MessageId, recipient: u16) -> bool {
        !self.settler.is_uncommitted(id, recipient) && !self.claimed.contains(&(id, recipient))
    }

    /// Claims `recipients`, which must be free.
    pub(crate) fn claim(&mut self, id: MessageId, recipients: &[u16]) {
        self.claimed.extend(recipients.iter().map(|n| (id, *n)));
    }

    /// Reduces `recipients` to the free ones, and claims those.
    pub(crate) fn claim_free(&mut self, id: MessageId, recipients: &mut Vec<u16>) {
        recipients.retain(|n| self.is_free(id, *n));
        self.claim(id, recipients);
    }
}

impl JobBoard {
    pub(crate) fn new(context: Arc<DeliveryContext>, settler: Settler, dsns: Arc<DsnTracker>) -> JobBoard {
        let (claimed, held, returning, retried_through) = Default::default();
        JobBoard { context, settler, dsns, claimed, held, returning, retried_through }
    }

    /// Forgets everything that the next term's scan rebuilds.
    pub(crate) fn term_ended(&self) {
        lock(&self.held).clear();
        lock(&self.returning).clear();
        self.dsns.clear();
        self.retried_through.store(0, Ordering::Relaxed);
    }

    /// Counts the messages with a held recipient, and the deferred ones among them.
    pub(crate) fn held_counts(&self) -> (usize, usize) {
        let held = lock(&self.held);
        (held.all.len(), held.deferred)
    }

    /// Takes up to `max` messages that have a recipient to bounce. Scheduling one lists it again.
    pub(crate) fn take_returning(&self, max: usize) -> Vec<MessageId> {
        let mut all = lock(&self.returning);
        std::iter::from_fn(|| all.pop_first()).take(max).collect()
    }

    pub(crate) fn lock_claims(&self) -> Claims<'_> {
        Claims { claimed: lock(&self.claimed), settler: &self.settler }
    }

    /// Claims the free, pending recipients of the destination's next job. From then on the message
    /// cannot be withdrawn.
    pub(crate) fn claim(
        &self,
        leadership: &Leadership,
        destination: &DestinationId,
    ) -> Option<(Arc<Message>, Job)> {
        self.claim_next(leadership, destination, None).ok()
    }

    /// Claims a job for a transaction, within the destination's rate and concurrency.
    pub(crate) fn claim_to_send(
        &self,
        leadership: &Leadership,
        destination: &DestinationId,
    ) -> Result<(Arc<Message>, Job), NoJob> {
        self.claim_next(leadership, destination, Some(self.context.now_ms()))
    }

    fn claim_next(
        &self,
        leadership: &Leadership,
        destination: &DestinationId,
        send_at_ms: Option<u64>,
    ) -> Result<(Arc<Message>, Job), NoJob> {
        loop {
            let mut queue = lock(&self.context.queue);
            let mut scheduler = lock(&leadership.scheduler);
            if let Some(now_ms) = send_at_ms {
                scheduler.may_send(destination, now_ms)?;
            }
            let mut job = scheduler.take(destination).ok_or(NoJob::Empty)?;
            let Some(message) = queue.mark_opened(job.id) else {
                if queue.contains(job.id) {
                    // The message is being withdrawn, and must be delivered if that fails.
                    scheduler.add_later(destination, job, self.context.now_ms() + RECHECK_MS);
                }
                continue;
            };
            let pending: Vec<u16> = message.pending().collect();
            job.recipients.retain(|n| pending.contains(n));
            self.reroute(leadership, &mut scheduler, &queue, &message, destination, &mut job);
            self.lock_claims().claim_free(job.id, &mut job.recipients);
            if !job.recipients.is_empty() {
                if let Some(now_ms) = send_at_ms {
                    scheduler.started(destination, now_ms);
                }
                return Ok((message, job));
            }
        }
    }

    /// Ends the claim on `recipients`.
    pub(crate) fn release(&self, id: MessageId, recipients: &[u16]) {
        let mut claimed = lock(&self.claimed);
        for n in recipients {
            claimed.remove(&(id, *n));
        }
    }

    /// Ends the claim after a leader's decision, and schedules recipients that are still pending.
    ///
    /// The decision may have failed to commit, and a job that came up during the claim was dropped.
    pub(crate) fn release_and_reschedule(&self, queue: &mut Queue, id: MessageId, recipients: Vec<u16>) {
        self.release(id, &recipients);
        queue.reschedule(id, recipients);
    }

    /// Returns a claimed job, to be ready at `at_ms` or else at once.
    ///
    /// After a route change the job gets its new destination. After the term's end it goes to this
    /// node's next term.
    pub(crate) fn requeue(
        &self,
        leadership: &Leadership,
        destination: &DestinationId,
        mut job: Job,
        at_ms: Option<u64>,
    ) {
        let mut queue = lock(&self.context.queue);
        let mut scheduler = lock(&leadership.scheduler);
        self.release(job.id, &job.recipients);
        if *leadership.ended.borrow() {
            queue.reschedule(job.id, job.recipients);
            return;
        }
        let Some(message) = queue.message(job.id) else { return };
        let is_known = lock(&leadership.next_hops).contains_key(destination);
        if !is_known || queue.scan_will_reach(job.id) {
            // Routes changed. Schedule the job anew, unless the scan will.
            if let Some(at_ms) = at_ms {
                scheduler.remember_wait(destination, &job, at_ms);
            }
            if !queue.scan_will_reach(job.id) {
                let is_in_job = |n: &u16| job.recipients.contains(n);
                self.schedule(leadership, &mut scheduler, &queue, &message, &mut Unplaced::new(), is_in_job);
            }
            return;
        }
        self.reroute(leadership, &mut scheduler, &queue, &message, destination, &mut job);
        match at_ms {
            _ if job.recipients.is_empty() => {}
            Some(at_ms) => scheduler.add_later(destination, job, at_ms),
            None => scheduler.return_job(destination, job),
        }
    }

    /// Schedules the next page of the queue scan, read without the queue's lock. Returns true if
    /// there may be more to do.
    pub(crate) async fn scan_queue(&self, leadership: &Leadership, unplaced: &mut Unplaced) -> bool {
        let (page, claimed) = {
            let mut queue = lock(&self.context.queue);
            let Some(page) = queue.next_scan_page(SCAN_PAGE) else {
                leadership.scan_finished();
                self.follow_retry_requests(leadership, &queue);
                return queue.has_changes();
            };
            (page, lock(&self.claimed).clone())
        };
        let Ok(messages) = holdfast_cluster::blocking(|| page.read()).await else { return false };
        for message in &messages {
            // Lock per message: one may have a thousand recipients, and Raft waits for the queue.
            let queue = lock(&self.context.queue);
            if queue.contains(message.id) {
                // Recipients claimed when the page was made come back through `requeue`.
                let was_free = |n: &u16| !claimed.contains(&(message.id, *n));
                self.schedule(
                    leadership,
                    &mut lock(&leadership.scheduler),
                    &queue,
                    message,
                    unplaced,
                    was_free,
                );
            }
        }
        true
    }

    /// Ends the waits of the domains whose server was found repaired. The scheduler must have all jobs.
    fn follow_retry_requests(&self, leadership: &Leadership, queue: &Queue) {
        let followed = self.retried_through.fetch_max(1, Ordering::Relaxed);
        // A server that refused the last leader may admit this one.
        let refusing =
            (followed == 0).then(|| alarmed(queue)).into_iter().flatten().map(|it| (it, LogIndex(1)));
        for (domain, index) in refusing.chain(retry_requests(queue)).filter(|(_, index)| index.0 > followed) {
            self.retried_through.fetch_max(index.0, Ordering::Relaxed);
            let Some(route) = queue.route(domain).and_then(|(_, entry)| entry.route.as_ref()) else {
                continue;
            };
            for tls in TlsRequest::DISTINCT {
                let destination = next_hop_under(Some(route), domain, tls).destination;
                lock(&leadership.scheduler).release(&destination, self.context.now_ms());
                leadership.job_signal.notify(&destination);
            }
        }
    }

    /// Applies the queue's changes since the last call, and logs the messages that left.
    pub(crate) fn apply_changes(&self, leadership: &Leadership, unplaced: &mut Unplaced) {
        let mut removed = self.context.log.batch(NO_SESSION);
        {
            let mut queue = lock(&self.context.queue);
            let changes = queue.take_changes();
            if changes.is_empty() {
                return;
            }
            let mut scheduler = lock(&leadership.scheduler);
            let route_change =
                |change: &Change| if let Change::Routes(at) = change { Some(*at) } else { None };
            if let Some(at) = changes.iter().find_map(route_change) {
                // Jobs wait under their old destinations. Claimed ones come back through `requeue`.
                scheduler.clear_jobs();
                leadership.routes_changed(at);
                lock(&self.held).clear();
                self.dsns.backscatter().clear();
                unplaced.clear();
                queue.restart_scan();
            }
            for change in changes {
                match change {
                    Change::Added(id) | Change::Released(id, _) if queue.scan_will_reach(id) => {}
                    Change::Added(id) => {
                        if let Some(message) = queue.message(id) {
                            self.schedule(leadership, &mut scheduler, &queue, &message, unplaced, |_| true);
                        }
                    }
                    Change::Released(id, recipients) => {
                        if let Some(message) = queue.message(id) {
                            let is_released = |n: &u16| recipients.contains(n);
                            self.schedule(
                                leadership,
                                &mut scheduler,
                                &queue,
                                &message,
                                unplaced,
                                is_released,
                            );
                        }
                    }
                    Change::Removed(id) => {
                        lock(&self.held).remove(id);
                        self.dsns.forget(id);
                        removed.add(&MailEvent::Removed { id });
                    }
                    Change::Ceded(id) | Change::SetAside(id) => {
                        lock(&self.held).remove(id);
                        self.dsns.forget(id);
                    }
                    Change::Routes(_) => {}
                }
            }
        }
        removed.write();
    }

    /// Schedules the messages in `unplaced` that are placed by now.
    pub(crate) fn schedule_placed(&self, leadership: &Leadership, unplaced: &mut Unplaced) {
        let Some(placed) = self.placed_index(leadership) else { return };
        if unplaced.first_key_value().is_none_or(|(index, _)| *index > placed) {
            return;
        }
        let later = unplaced.split_off(&LogIndex(placed.0 + 1));
        let ready = std::mem::replace(unplaced, later);
        for id in ready.into_values() {
            // Lock per message: there may be thousands, and Raft waits for the queue.
            let queue = lock(&self.context.queue);
            if let Some(message) = queue.message(id) {
                self.schedule(
                    leadership,
                    &mut lock(&leadership.scheduler),
                    &queue,
                    &message,
                    unplaced,
                    |_| true,
                );
            }
        }
    }

    fn placed_index(&self, leadership: &Leadership) -> Option<LogIndex> {
        let (term, placed) = self.context.cluster.placed()?;
        placed.filter(|_| term == leadership.term)
    }

    /// Makes jobs, by destination, of the free pending recipients that `is_wanted` selects.
    fn schedule(
        &self,
        leadership: &Leadership,
        scheduler: &mut Scheduler,
        queue: &Queue,
        message: &Message,
        unplaced: &mut Unplaced,
        is_wanted: impl Fn(&u16) -> bool,
    ) {
        let id = message.id;
        let (term, index) = message.accepted;
        if term == leadership.term.0 && self.placed_index(leadership).is_none_or(|placed| index > placed) {
            unplaced.insert(index, id);
            return;
        }
        self.dsns.delay_notices().note(message);
        let mut by_destination: BTreeMap<DestinationId, (NextHop, Vec<u16>)> = BTreeMap::new();
        let is_free =
            |n: &u16| !self.settler.is_uncommitted(id, *n) && !lock(&self.claimed).contains(&(id, *n));
        // Recipients that were deferred together get the same retry time.
        let now_ms = self.context.now_ms();
        let random = clock::random();
        if message.pending().any(|n| message.envelope.is_withheld(n) && is_wanted(&n) && is_free(&n)) {
            lock(&self.held).insert(id, message.is_deferred());
        }
        for number in message.deliverable().filter(is_wanted).filter(is_free) {
            if message.envelope.is_rejected(number) {
                lock(&self.returning).extend(message.envelope.is_returning(number).then_some(id));
                continue;
            }
            let Some(next_hop) = next_hop_of(queue, message, number) else {
                lock(&self.held).insert(id, message.is_deferred());
                continue;
            };
            let recipient = &message.envelope.recipients[number as usize];
            let domain = recipient.address.domain();
            if is_backscatter(queue, &message.envelope, number) {
                self.dsns.backscatter().note(id, domain);
            }
            if leadership.is_first_scan() && recipient.attempts > 0 {
                self.estimate_wait(scheduler, &next_hop.destination, message, number, now_ms, random);
            }
            // Mail under a changed route is tried at once.
            if queue.route(domain).is_some_and(|(_, route)| leadership.is_new_route(route.since)) {
                scheduler.forget_wait(id, number);
            }
            by_destination
                .entry(next_hop.destination.clone())
                .or_insert_with(|| (next_hop, Vec::new()))
                .1
                .push(number);
        }
        for (destination, (next_hop, recipients)) in by_destination {
            let per_job = match next_hop.protocol {
                Protocol::Smtp => RECIPIENTS_PER_TRANSACTION,
                Protocol::Lmtp => RECIPIENTS_PER_LMTP_TRANSACTION,
            };
            lock(&leadership.next_hops).entry(destination.clone()).or_insert(next_hop);
            for recipients in recipients.chunks(per_job) {
                let job = Job::new(message, recipients.to_vec(), 0);
                let to = &message.envelope.recipients[0];
                // Somebody watches a test mail, and may just have repaired the server.
                if to.attempts == 0 && is_test_mail(queue, to.address.domain(), message) {
                    scheduler.add_first(&destination, job, now_ms)
                } else {
                    scheduler.add_from_scan(&destination, job)
                }
            }
            leadership.job_signal.notify(&destination);
        }
    }

    /// Sets the retry time of a recipient deferred by an earlier leader, which alone knew that
    /// time.
    fn estimate_wait(
        &self,
        scheduler: &mut Scheduler,
        destination: &DestinationId,
        message: &Message,
        number: u16,
        now_ms: u64,
        random: u32,
    ) {
        let recipient = &message.envelope.recipients[number as usize];
        let last = DiagnosticCode::parse(&recipient.last_reply);
        if last.is_host_full() {
            return;
        }
        let (attempts, wait_ms) = if last.is_reply() {
            // Spread the retries, so the host does not get all at once (RFC 5321 §4.5.4.1).
            let attempts = recipient.attempts.min(ASSUMED_DEFERRALS_MAX);
            let pause_ms = self.context.config.get().settings.retry.pause_ms(attempts, 0);
            (attempts, u64::from(random) % pause_ms.max(1))
        } else {
            // This message may be why the host seemed dead, so any other goes first.
            scheduler.assume_unreachable(destination, recipient.attempts, now_ms);
            (0, UNREACHABLE_WAIT_MS)
        };
        let job = Job::new(message, vec![number], attempts);
        scheduler.remember_wait(destination, &job, now_ms + wait_ms);
    }

    /// Moves recipients out of `job` if they are now held or routed elsewhere.
    ///
    /// A destination can serve many domains, so it may outlive the route of this one.
    fn reroute(
        &self,
        leadership: &Leadership,
        scheduler: &mut Scheduler,
        queue: &Queue,
        message: &Message,
        destination: &DestinationId,
        job: &mut Job,
    ) {
        let stays = |n: &u16| {
            next_hop_of(queue, message, *n).is_some_and(|next_hop| next_hop.destination == *destination)
        };
        let (staying, moved): (Vec<u16>, Vec<u16>) = job.recipients.iter().partition(|n| stays(n));
        if !moved.is_empty() {
            job.recipients = staying;
            self.schedule(leadership, scheduler, queue, message, &mut Unplaced::new(), |n| moved.contains(n));
        }
    }
}
