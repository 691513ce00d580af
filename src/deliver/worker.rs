//! One connection to a destination, from its beginning to its end: the jobs that it takes, and what becomes of their recipients.

use std::sync::OnceLock;
use std::sync::atomic::Ordering;
use std::time::Duration;

use holdfast_cluster::Fence;
use tracing::Instrument;

use super::client::transaction::{DisconnectStage, TransactionContext, TransactionEnd, is_its_fault, run};
use super::engine::{DeliveryEngine, Leadership};
use super::host::next_hop::is_strangers_notice;
use super::host::resolve::ResolveError;
use super::job_board::RECHECK_MS;
use super::results::notify::{AttemptSource, RespondingHost, is_full, is_reply, service};
use super::results::settle::Settlement;
use super::tls::requirement::TlsRequirement;
use crate::clock;
use crate::queue::Message;
use crate::queue::command::{DeliveryStatus, RecipientOutcome};
use crate::schedule::{BACKSCATTER_SUFFIX, DestinationId, Job};
use crate::sync::lock;

/// An open connection waits this long for the next message.
const KEEPALIVE: Duration = Duration::from_secs(2);

/// How long to wait for most replies where strangers have a say in who the host is: few connections are for these. Behind the final dot there is all the time
/// that others have, as the notice would be sent twice.
const FOR_NOTICES: Duration = Duration::from_secs(120);

/// A message that its host did not look at waits no longer than after so many attempts.
const ATTEMPTS_AT_NOTHING: u32 = 3;

/// A host that may mean one message alone is looked for after one more than so many failures at the latest.
const FAILURES_FOR_ONE: u32 = 4;

/// Why an idle connection went on.
enum IdleEnd {
    Job,
    Closed,
    Enough,
}

fn outcomes_of(job: &Job, fate: DeliveryStatus, reply: &str) -> Vec<RecipientOutcome> {
    let outcome =
        |r: &u16| RecipientOutcome { id: job.id, recipient: *r, fate: fate.clone(), reply: reply.into() };
    job.recipients.iter().map(outcome).collect()
}

impl DeliveryEngine {
    /// One connection from its beginning to its end.
    pub(crate) async fn connection(&self, reign: &Leadership, key: &DestinationId) {
        let target = lock(&reign.targets).get(key).cloned();
        let number = self.sessions.fetch_add(1, Ordering::Relaxed);
        let connecting = clock::now();
        let connected = match &target {
            Some(target) => Some(self.connect(target, number).await),
            None => None,
        };
        lock(&reign.scheduler).idle(key, false); // it takes a job now, or none
        let Some(connected) = connected else {
            // Routes changed since: its jobs go where they belong now.
            while let Some((_, job)) = self.claim(reign, key) {
                self.requeue(reign, key, job, None);
                if lock(&reign.targets).contains_key(key) {
                    break; // it is known again: the next connection goes there
                }
            }
            return;
        };
        let mut connection = match connected {
            Ok(connection) => connection,
            Err(ResolveError::Temporary(why)) => return self.not_reached(reign, key, number, &why).await,
            Err(ResolveError::Failed(why)) => {
                return self.no_such_destination(reign, key, number, &why).await;
            }
        };
        let mut setup = clock::now().duration_since(connecting);
        self.log.line(number, service(Some(connection.host.protocol)), connection.tls_log_line());
        let opened = clock::now();
        let mut idle_since = None;
        let mut over = reign.ended.subscribe();
        // Strangers could have notices keep many connections to somebody else's host.
        let linger = if key.ends_with(BACKSCATTER_SUFFIX) { Duration::ZERO } else { KEEPALIVE };
        loop {
            let more = reign.bells.notified(key);
            let age_max = self.setup.get().settings.connection_age_max;
            let is_old = connection.transactions > 0 && clock::now().duration_since(opened) > age_max;
            let stopping =
                is_old || connection.needs_new_connection || self.in_flight.is_paused() || *over.borrow();
            let Some((message, job)) = (if stopping { None } else { self.claim(reign, key) }) else {
                // It is rung for others too, and waits no longer for that.
                let waits = clock::now().duration_since(*idle_since.get_or_insert_with(clock::now));
                let left = linger.saturating_sub(waits);
                if stopping || left.is_zero() {
                    return connection.quit().await;
                }
                lock(&reign.scheduler).idle(key, true);
                let waited = tokio::select! {
                    () = more => IdleEnd::Job,
                    () = connection.wait_for_input() => IdleEnd::Closed,
                    _ = over.changed() => IdleEnd::Enough,
                    () = tokio::time::sleep(left) => IdleEnd::Enough,
                };
                lock(&reign.scheduler).idle(key, false);
                match waited {
                    IdleEnd::Job => continue,
                    IdleEnd::Closed => return,
                    IdleEnd::Enough => return connection.quit().await,
                }
            };
            idle_since = None;
            // The lease is asked when a transaction is opened, and again before the final dot.
            if self.cluster.permit().is_none_or(|p| p.term() != reign.term) {
                self.requeue(reign, key, job, None);
                if self.cluster.leading() != Some(reign.term) {
                    return connection.quit().await;
                }
                tokio::time::sleep(Duration::from_millis(10)).await;
                continue;
            }
            let now = self.setup.get();
            let (reply_timeout, eight_bit) = (now.dialer.reply_timeout, now.settings.eight_bit);
            let longest = if key.ends_with(BACKSCATTER_SUFFIX) { FOR_NOTICES } else { Duration::MAX };
            drop(now);
            // It counts until what came of it is settled.
            let ending = OnceLock::new();
            let open = self.in_flight.open();
            let (cluster, ends, term) = (&self.cluster, &self.in_flight, reign.term);
            let takes_mail = || {
                if lock(&reign.scheduler).sender_accepted(key, self.now_ms(), clock::random()) {
                    reign.wake.notify_one();
                }
            };
            let means = TransactionContext {
                cluster,
                term,
                reply_timeout,
                patience: (reply_timeout / 2).min(longest),
                eight_bit,
                ends,
                ending: &ending,
                takes_mail: &takes_mail,
            };
            let started = clock::now();
            let span = tracing::debug_span!("transaction", id = %message.id);
            let end = run(&means, &mut connection, &message, &job).instrument(span).await;
            let times = (setup, clock::now().duration_since(started));
            setup = Duration::ZERO;
            let host = RespondingHost {
                name: connection.host.name.clone(),
                address: connection.host.address,
                protocol: connection.host.protocol,
                tells_senders: connection.offered.dsn,
                wants_tls: matches!(connection.host.need, TlsRequirement::Always(_)),
                will_do_better: connection.retry_with_tls,
                took_nothing: connection.reports_system_failure,
            };
            let source = AttemptSource { number, host: Some(host), times };
            let good = match end {
                TransactionEnd::NotAttempted => {
                    // It left the queue, or this node may not deliver now; the destination waits for data that will not come.
                    self.requeue(reign, key, job, Some(self.now_ms() + RECHECK_MS));
                    false
                }
                TransactionEnd::Stale => {
                    self.requeue(reign, key, job, None);
                    reign.bells.notify(key);
                    false
                }
                TransactionEnd::Done(outcomes) if connection.reports_system_failure => {
                    // It is looked for, and not asked to take each of its messages. Some say so of one sender or size.
                    let (now, random) = (self.now_ms(), clock::random());
                    let why = format!("4.3.0 {} takes no mail now", connection.host.name);
                    let most = job.attempts.min(FAILURES_FOR_ONE);
                    lock(&reign.scheduler).broke_off(key, &why, most, now, random);
                    self.record_results(reign, key, &message, job, outcomes, &source).await;
                    connection.needs_new_connection = true;
                    true
                }
                TransactionEnd::Done(outcomes) => {
                    lock(&reign.scheduler).reached(key);
                    self.record_results(reign, key, &message, job, outcomes, &source).await;
                    true
                }
                TransactionEnd::Lost(outcomes, how)
                    if how != DisconnectStage::Closing
                        && outcomes.iter().all(|o| o.fate != DeliveryStatus::Deferred) =>
                {
                    // It has said no to all, and goodbye: it is there.
                    lock(&reign.scheduler).reached(key);
                    self.record_results(reign, key, &message, job, outcomes, &source).await;
                    false
                }
                TransactionEnd::Lost(outcomes, DisconnectStage::Closing)
                    if outcomes.iter().any(|o| o.fate == DeliveryStatus::Failed && is_reply(&o.reply)) =>
                {
                    // It has said no so often that it had enough, as hosts do: that is no word on its other mail.
                    self.record_results(reign, key, &message, job, outcomes, &source).await;
                    false
                }
                TransactionEnd::Lost(outcomes, how) => {
                    if is_its_fault(&connection, &outcomes) {
                        connection.note_trouble();
                    }
                    let (now, random) = (self.now_ms(), clock::random());
                    // It may be told of other mail that waits: nothing of what was said to this one.
                    let why = format!("4.4.2 {} {how}", connection.host.name);
                    // A host that says so may want fewer, or not this message.
                    let most = if how == DisconnectStage::Closing { 1 } else { 0 };
                    if connection.took_mail {
                        lock(&reign.scheduler).broke_off(key, &why, most, now, random);
                    } else {
                        let sender = &message.envelope.sender.to_string();
                        // Strangers could have a host asked by the second for notices.
                        let most = if key.ends_with(BACKSCATTER_SUFFIX) {
                            u32::MAX
                        } else {
                            job.attempts.min(FAILURES_FOR_ONE)
                        };
                        lock(&reign.scheduler).hung_up(key, sender, most, &why, now, random);
                    }
                    self.record_results(reign, key, &message, job, outcomes, &source).await;
                    false
                }
            };
            drop((open, ending)); // whoever hands over does not wait for goodbyes
            if !good {
                return;
            }
        }
    }

    /// Brings outcomes under way, writes them to the log, and puts off what is to be tried again.
    async fn record_results(
        &self,
        reign: &Leadership,
        key: &DestinationId,
        message: &Message,
        job: Job,
        mut outcomes: Vec<RecipientOutcome>,
        source: &AttemptSource,
    ) {
        if self.exceeds_backscatter_limit(message.id, job.attempts) {
            let queue = lock(&self.queue);
            let is_notice =
                |o: &RecipientOutcome| is_strangers_notice(&queue, &message.envelope, o.recipient);
            let put_off = outcomes.iter_mut().filter(|o| o.fate == DeliveryStatus::Deferred && is_notice(o));
            put_off.for_each(|outcome| outcome.fate = DeliveryStatus::Expired);
        }
        self.log_outcomes(message, &outcomes, source);
        let has_delivered = outcomes.iter().any(|o| o.fate == DeliveryStatus::Delivered);
        let has_refused = outcomes.iter().any(|o| o.fate == DeliveryStatus::Failed && is_reply(&o.reply));
        let given_up =
            outcomes.iter().filter(|o| matches!(o.fate, DeliveryStatus::Failed | DeliveryStatus::Expired));
        let given_up: Vec<u16> = given_up.map(|o| o.recipient).collect();
        let (put_off, ended): (Vec<&RecipientOutcome>, Vec<&RecipientOutcome>) =
            outcomes.iter().partition(|o| o.fate == DeliveryStatus::Deferred);
        // A host that takes fewer recipients at a time gets the others now (RFC 5321 §4.5.3.1.10).
        let (next, put_off): (Vec<&RecipientOutcome>, Vec<&RecipientOutcome>) =
            put_off.into_iter().partition(|o| has_delivered && is_full(&o.reply));
        // One that had enough of refusing others has said nothing of these: their pauses get no longer for that.
        let is_no_word = has_refused && put_off.iter().all(|o| o.reply.starts_with("421 "));
        let numbers = |all: Vec<&RecipientOutcome>| all.iter().map(|o| o.recipient).collect::<Vec<u16>>();
        let (next, put_off, ended) = (numbers(next), numbers(put_off), numbers(ended));
        // Under way first, let go then: at no moment may somebody else take them.
        self.settle_and_notify(message, outcomes, source, reign.term).await;
        self.release(message.id, &ended);
        if !given_up.is_empty() {
            // That decision may have come to nothing already, while they were still in hand.
            lock(&self.queue).reschedule(message.id, given_up);
        }
        let now = self.now_ms();
        if !next.is_empty() {
            let job = Job { id: message.id, recipients: next, attempts: job.attempts };
            self.requeue(reign, key, job, Some(now));
        }
        if !put_off.is_empty() {
            let is_host = |is: fn(&RespondingHost) -> bool| source.host.as_ref().is_some_and(is);
            let most = if is_host(|host| host.took_nothing) { ATTEMPTS_AT_NOTHING } else { u32::MAX };
            let pause = match is_host(|host| host.will_do_better) {
                true => 0,
                false => {
                    let retry = self.setup.get().settings.retry;
                    retry.pause_ms((job.attempts + 1).min(most), clock::random())
                }
            };
            let attempts = job.attempts + u32::from(!is_no_word);
            let job = Job { id: message.id, recipients: put_off, attempts };
            self.requeue(reign, key, job, Some(now + pause));
        }
    }

    /// A destination that could not be reached: one line for the message that was its probe; all of them wait.
    async fn not_reached(&self, reign: &Leadership, key: &DestinationId, number: u64, why: &str) {
        if !lock(&reign.scheduler).not_reached(key, why, self.now_ms(), clock::random()) {
            return; // one that was opened with this one has said so
        }
        let Some((message, job)) = self.claim(reign, key) else { return };
        let outcomes = outcomes_of(&job, DeliveryStatus::Deferred, why);
        self.log_outcomes(&message, &outcomes, &AttemptSource::own(number));
        self.settler.settle(Settlement { outcomes, notice: None, fence: Fence::Any }).await;
        // It was not tried: that its host is away is no reason for it to wait when that is back.
        self.requeue(reign, key, job, None);
    }

    /// A domain that takes no mail: everything for it fails at once. To say so takes the right to deliver.
    async fn no_such_destination(&self, reign: &Leadership, key: &DestinationId, number: u64, why: &str) {
        while self.cluster.permit().is_some_and(|p| p.term() == reign.term) {
            if self.in_flight.is_paused() {
                return; // somebody waits for what is under way, and there may be very much of this
            }
            let Some((message, job)) = self.claim(reign, key) else { return };
            self.give_up_job(reign, number, &message, job, DeliveryStatus::Failed, why).await;
        }
        lock(&reign.scheduler).not_reached(key, why, self.now_ms(), clock::random());
    }

    /// Gives up a job that is in hand and was not tried.
    pub(crate) async fn give_up_job(
        &self,
        reign: &Leadership,
        number: u64,
        message: &Message,
        job: Job,
        fate: DeliveryStatus,
        why: &str,
    ) {
        let outcomes = outcomes_of(&job, fate, why);
        let source = AttemptSource::own(number);
        self.log_outcomes(message, &outcomes, &source);
        self.settle_and_notify(message, outcomes, &source, reign.term).await;
        self.release(job.id, &job.recipients);
        lock(&self.notices).forget(job.id);
        lock(&self.queue).reschedule(job.id, job.recipients);
    }
}
