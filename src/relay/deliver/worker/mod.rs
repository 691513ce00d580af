//! Workers: one task per outbound connection.
//!
//! A worker connects, then repeats: claim a job, run the transaction, tell the scheduler how the
//! host behaved, record the results.
//!
//! An idle connection closes after `KEEPALIVE`, or at once if other mail waits for a free one. If a
//! reused connection gets a 5yz to MAIL that says "too many" or reports a protocol error, the
//! message goes to a new connection. A host that is slow to open the session, breaks it off, or
//! answers MAIL with 4.3.x is tried last for ten minutes, or until a reload.
//!
//! Some hosts hang up at MAIL to block a sender. That message is deferred, and the host's other
//! mail waits for the next connection: for seconds if one sender is blocked, and up to a minute if
//! several are. A message that was deferred so for hours may wait `retry_max` after the block ends.

mod claims;
mod next_hosts;
mod rejections;

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use holdfast_base::clock;
use holdfast_base::sync::lock;
use holdfast_core::queue::Message;
use holdfast_core::queue::settlement::DeliveryStatus;
use holdfast_core::queue::tables::routes::RouteLimits;
use holdfast_core::smtp::reply::ReceivedReply;
use holdfast_events::mail_event::MailEvent;
use tokio::sync::watch;
use tracing::Instrument;

use super::attempt::{AttemptResult, AttemptSource, FollowUp, RespondingHost};
use super::client::ahead::{Ahead, NextJob};
use super::client::connection::Connection;
use super::client::throttling::Throttling;
use super::client::transaction::{self, TransactionContext, is_host_at_fault};
use super::client::transaction_end::{DisconnectStage, Findings, TransactionEnd};
use super::connector::Connector;
use super::context::DeliveryContext;
use super::diagnostic::{Diagnostic, EnhancedStatus};
use super::host::candidate::ResolveError;
use super::host::family::{Refuser, SecondChance, may_depend_on_family};
use super::host::next_hop::{NextHop, without_customer};
use super::in_flight::{DotSlots, FinalDot, InFlight};
use super::job_board::{JobBoard, RECHECK_MS};
use super::leader_actions::give_up::GiveUp;
use super::leadership::{LEASE_POLL_INTERVAL, Leadership, may_deliver, pause_text};
use super::results::last_results::Observer;
use super::results::record::Results;
use super::tls::requirement::{TlsRequirement, trust_word};
use crate::schedule::{BACKSCATTER_SUFFIX, DestinationId, Job, Refusal, limits_of};

/// Command timeout for backscatter, which has few connections and hosts chosen by untrusted
/// clients. The final dot keeps the normal timeout, or the DSN would be sent twice.
const BACKSCATTER_COMMAND_TIMEOUT: Duration = Duration::from_secs(120);
/// Attempts after which the retry pause stops growing for a message that no host has read.
const UNREAD_ATTEMPTS_MAX: u32 = 3;
/// Cap on a destination's earlier failures when a single message may be their cause.
const SINGLE_MESSAGE_FAILURES_MAX: u32 = 4;

/// Starts workers and holds the parts that they use.
pub(crate) struct Workers {
    context: Arc<DeliveryContext>,
    connector: Connector,
    jobs: Arc<JobBoard>,
    results: Arc<Results>,
    in_flight: Arc<InFlight>,
    next_session: AtomicU64,
}

impl Workers {
    pub(crate) fn new(
        context: Arc<DeliveryContext>,
        jobs: Arc<JobBoard>,
        results: Arc<Results>,
        in_flight: Arc<InFlight>,
    ) -> Workers {
        let connector = Connector::new(context.clone());
        Workers { context, connector, jobs, results, in_flight, next_session: AtomicU64::new(1) }
    }

    /// Makes due jobs ready, and starts a worker for each connection that the scheduler allows.
    pub(crate) fn start_due(self: &Arc<Self>, leadership: &Arc<Leadership>, now_ms: u64) {
        if self.in_flight.is_paused() {
            return;
        }
        if lock(&leadership.scheduler).advance(now_ms) {
            leadership.job_signal.notify_all();
        }
        loop {
            let Some(destination) = lock(&leadership.scheduler).open_next(now_ms) else { return };
            let span = tracing::info_span!("delivery", destination, term = leadership.term.0);
            let work = Box::pin(self.clone().run_one(leadership.clone(), destination).instrument(span));
            // After a panic, the worker's message and connection stay claimed until the term ends.
            let background = self.context.shared_settings.background();
            let mut ended = leadership.ended.subscribe();
            let term_ended = Box::pin(async move { drop(ended.wait_for(|has_ended| *has_ended).await) });
            tokio::spawn(background.contain("delivery_worker", work, term_ended));
        }
    }

    async fn run_one(self: Arc<Self>, leadership: Arc<Leadership>, destination: DestinationId) {
        let worker = Worker {
            context: &self.context,
            connector: &self.connector,
            jobs: &self.jobs,
            results: &self.results,
            in_flight: &self.in_flight,
            leadership: &leadership,
            destination: &destination,
            is_backscatter: destination.ends_with(BACKSCATTER_SUFFIX),
            limits: limits_of(&destination),
            session: self.next_session.fetch_add(1, Ordering::Relaxed),
            claimed_ahead: Mutex::default(),
            slots: DotSlots::new(self.in_flight.clone()),
        };
        worker.run().await;
        worker.give_back();
        // The connection counts until its results are committed, or new ones would deliver without bound.
        let mut ended = leadership.ended.subscribe();
        tokio::select! {
            () = worker.slots.all_free() => {}
            _ = ended.wait_for(|has_ended| *has_ended) => {}
        }
        lock(&leadership.scheduler).closed(&destination, self.context.now_ms());
        leadership.wake.notify_one();
    }
}

/// The task of one connection.
struct Worker<'a> {
    context: &'a DeliveryContext,
    connector: &'a Connector,
    jobs: &'a JobBoard,
    results: &'a Arc<Results>,
    in_flight: &'a Arc<InFlight>,
    leadership: &'a Leadership,
    destination: &'a DestinationId,
    is_backscatter: bool,
    limits: RouteLimits,
    /// The session's number in the mail log.
    session: u64,
    /// The job whose envelope follows the current message's final dot.
    claimed_ahead: Mutex<Option<(Arc<Message>, Job)>>,
    slots: DotSlots,
}

/// Deferred recipients, which are still claimed.
struct Retry {
    job: Job,
    at_ms: u64,
}

/// The end of a worker's wait for a job.
enum IdleEnd {
    Claimed(Arc<Message>, Job),
    /// The host closed the connection or spoke out of turn.
    Disconnected,
    Quit,
}

impl Worker<'_> {
    async fn run(&self) {
        let next_hop = lock(&self.leadership.next_hops).get(self.destination).cloned();
        let started = clock::now();
        let Some(next_hop) = &next_hop else {
            self.set_idle(false);
            return self.reroute_jobs();
        };
        let connected = self.connect(next_hop).await;
        self.set_idle(false); // The scheduler counts a connecting worker as idle.
        match connected {
            Ok(connection) => self.serve(next_hop, connection, clock::now().duration_since(started)).await,
            Err(ResolveError::Temporary(why)) => self.defer_probe(next_hop, &why).await,
            Err(ResolveError::Failed(why)) => self.fail_all_jobs(&why).await,
        }
    }

    /// Connects, and begins again whenever the destination gets another way.
    ///
    /// A late failure of the old way would mark the destination as down, and pause the new one.
    async fn connect(&self, next_hop: &NextHop) -> Result<Connection, ResolveError> {
        loop {
            let rerouted = self.leadership.rerouted.subscribe();
            tokio::select! {
                biased;
                connected = self.connector.connect(next_hop, self.session) => return connected,
                () = self.rerouted_before_dot(rerouted, self.slots.taken()) => {}
            }
        }
    }

    /// Delivers jobs until the connection ends.
    async fn serve(&self, next_hop: &NextHop, mut connection: Connection, mut connect_time: Duration) {
        let cluster = &self.context.cluster;
        let term = self.leadership.term;
        connection.log_tls(&self.context.log, self.session);
        self.results.observe_tls(&self.observer(next_hop), &connection);
        let mut term_ended = self.leadership.ended.subscribe();
        loop {
            let (message, job) = match self.next_job(&mut connection, &mut term_ended).await {
                IdleEnd::Claimed(message, job) => (message, job),
                IdleEnd::Disconnected => return,
                IdleEnd::Quit => return connection.quit().await,
            };
            // The transaction checks the permit again before the final dot.
            if !may_deliver(cluster, &self.context.queue, term) {
                self.requeue(job, None);
                if cluster.leading() != Some(term) {
                    return connection.quit().await;
                }
                tokio::time::sleep(LEASE_POLL_INTERVAL).await;
                continue;
            }
            if self.limits.messages_per_hour.is_some() {
                self.leadership.wake.notify_one(); // The next job may need another connection.
            }
            let job = self.separate(&connection, &message, job);
            // Only the first transaction logs the time spent connecting.
            let connect_time = std::mem::take(&mut connect_time);
            if !self.deliver_series(next_hop, &mut connection, (message, job), connect_time).await {
                return;
            }
        }
    }

    /// Attempts a job, and each whose envelope goes ahead. Returns true if the host awaits a command.
    async fn deliver_series(
        &self,
        next_hop: &NextHop,
        connection: &mut Connection,
        (mut message, mut job): (Arc<Message>, Job),
        mut connect_time: Duration,
    ) -> bool {
        let mut ahead = None;
        while self.deliver(next_hop, connection, &mut ahead, &message, job, connect_time).await {
            if ahead.is_none() {
                return true;
            } else if self.must_close(connection) {
                break;
            }
            let Some(next) = lock(&self.claimed_ahead).take() else { break };
            (message, job) = next;
            connect_time = Duration::ZERO;
        }
        false
    }

    /// Attempts one job and records its results. Returns true if the connection is still usable.
    async fn deliver(
        &self,
        next_hop: &NextHop,
        connection: &mut Connection,
        ahead: &mut Option<Ahead>,
        message: &Message,
        job: Job,
        connect_time: Duration,
    ) -> bool {
        debug_assert!(job.recipients.iter().all(|it| usize::from(*it) < message.envelope.recipients.len()));
        // A hand-over waits for this guard, so it lives until the results are with the settler.
        let open = self.in_flight.open();
        let started = clock::now();
        let (mut end, mut findings, final_dot) = self.transact(connection, ahead, message, &job).await;
        let transaction_time = clock::now().duration_since(started);
        let is_usable = matches!(end, TransactionEnd::Done(_));
        let mut changes_family = false;
        let mut is_passed_on = false;
        // A rejection may still become a deferral here. Once it is recorded, the mail has bounced.
        if let TransactionEnd::Done(results) | TransactionEnd::Lost(results, _) = &mut end {
            changes_family = self.try_other_family(connection, message, results, &mut findings);
        }
        if let (TransactionEnd::Done(results) | TransactionEnd::Lost(results, _), false) =
            (&mut end, changes_family)
        {
            self.note_late_denial(next_hop, connection, message, results, &findings);
            self.note_account_refusal(connection, message, results, &mut findings);
            if results.iter().any(AttemptResult::is_rejected_by_host) {
                let usable = (&mut *connection, is_usable);
                Box::pin(self.examine_rejections(next_hop, usable, message, results, &mut findings)).await;
            }
            self.results.observe(&self.observer(next_hop), message, results, &findings);
            is_passed_on = self.note_deferrals(connection, results, &findings);
        }
        // Throttling counts only if no other host takes the mail.
        let throttling = findings.throttling.take_if(|_| is_passed_on);
        match findings.refuses_all {
            _ if changes_family || findings.is_outdated => {
                lock(&self.leadership.scheduler).answered(self.destination)
            }
            true => self.report_refusal(next_hop, connection, findings.account_refusal.take()),
            false => self.update_destination(connection, message, &job, &end, &findings),
        }
        match end {
            // The host may still wait for data, so the connection is dropped.
            TransactionEnd::NotAttempted => self.requeue(job, Some(self.context.now_ms() + RECHECK_MS)),
            TransactionEnd::Stale => {
                self.requeue(job, None);
                self.leadership.job_signal.notify(self.destination);
            }
            TransactionEnd::Done(results) | TransactionEnd::Lost(results, _) => {
                let host = Some(responding_host(connection, std::mem::take(&mut findings.confirmed)));
                let has_delivered = results.iter().any(AttemptResult::is_delivered);
                let source =
                    AttemptSource { session: self.session, host, connect_time, transaction_time, final_dot };
                let retry =
                    self.record_results(message, job.attempts, results, &findings.parts, &source).await;
                drop((open, source));
                let Some(mut retry) = retry else { return is_usable };
                if is_passed_on
                    && !Box::pin(self.try_next_hosts(next_hop, connection, message, &mut retry.job)).await
                    && !has_delivered
                {
                    self.report_throttling(connection, &job, throttling.as_ref());
                }
                if !retry.job.recipients.is_empty() {
                    self.requeue(retry.job, Some(retry.at_ms));
                }
            }
        }
        is_usable
    }

    async fn transact(
        &self,
        connection: &mut Connection,
        ahead: &mut Option<Ahead>,
        message: &Message,
        job: &Job,
    ) -> (TransactionEnd, Findings, Option<Arc<FinalDot>>) {
        let leadership = self.leadership;
        let on_sender_accepted = || {
            if lock(&leadership.scheduler).sender_accepted(
                self.destination,
                self.context.now_ms(),
                clock::random(),
            ) {
                leadership.wake.notify_one();
            }
        };
        let timeout_max = if self.is_backscatter { BACKSCATTER_COMMAND_TIMEOUT } else { Duration::MAX };
        let config = self.context.config.get();
        let context = TransactionContext {
            cluster: &self.context.cluster,
            queue: &self.context.queue,
            term: leadership.term,
            attempts: job.attempts,
            data_timeout: config.dialer.reply_timeout,
            command_timeout: (config.dialer.reply_timeout / 2).min(timeout_max),
            eight_bit: config.settings.eight_bit,
            utf8_header: config.settings.utf8_header,
            slots: &self.slots,
            on_sender_accepted: &on_sender_accepted,
            next: self,
        };
        drop(config);
        let span = tracing::debug_span!("transaction", id = %message.id);
        let rerouted = leadership.rerouted.subscribe();
        let taken = self.slots.taken();
        tokio::select! {
            biased;
            end = transaction::run(&context, connection, ahead, message, &job.recipients).instrument(span) => end,
            () = self.rerouted_before_dot(rerouted, taken) => (TransactionEnd::Stale, Findings::default(), None),
        }
    }

    /// Returns once the destination gets another way while the count of slots is still `taken`.
    ///
    /// The old way may be dead, and its timeouts take minutes. After a final dot they must run out,
    /// because the host may have the message.
    async fn rerouted_before_dot(&self, mut rerouted: watch::Receiver<Vec<DestinationId>>, taken: usize) {
        while rerouted.changed().await.is_ok() {
            let is_own = rerouted.borrow().iter().any(|it| **it == *without_customer(self.destination));
            if is_own && self.slots.taken() == taken {
                return;
            }
        }
        std::future::pending().await
    }

    /// Defers the refusals that the other IP version may not get. Returns true if all recipients go
    /// there at once, so that this attempt says nothing about the destination.
    fn try_other_family(
        &self,
        connection: &mut Connection,
        message: &Message,
        results: &mut [AttemptResult],
        findings: &mut Findings,
    ) -> bool {
        let is_affected = |result: &AttemptResult| may_depend_on_family(&result.diagnostic.text);
        if !results.iter().any(is_affected) {
            return false;
        }
        let by = Refuser::of(&connection.host);
        let other = connection.other_family.if_routed();
        let chance = self.context.families.judge((message.id, self.destination), by, other, clock::now());
        if chance == SecondChance::None {
            return false;
        }
        connection.needs_new_connection = true;
        let mut affected = Vec::new();
        for result in results.iter_mut().filter(|result| is_affected(result)) {
            result.status = DeliveryStatus::Deferred;
            affected.push(result.recipient);
        }
        if chance == SecondChance::Later {
            return false;
        }
        let is_all = affected.len() == results.len();
        findings.throttling = None;
        findings.parts.iter_mut().for_each(|part| part.retain(|recipient| !affected.contains(recipient)));
        findings.parts.retain(|part| !part.is_empty());
        findings.parts.push(affected);
        is_all
    }

    /// Spares a host that refuses all mail: another host goes first, or else it is only probed.
    fn report_refusal(&self, next_hop: &NextHop, connection: &mut Connection, of_account: Option<String>) {
        connection.record_failure();
        connection.needs_new_connection = true;
        let mut scheduler = lock(&self.leadership.scheduler);
        // An unguarded destination may serve other domains, whose mail the host still takes.
        if connection.has_other_hosts || !next_hop.guarded && of_account.is_none() {
            return scheduler.answered(self.destination);
        }
        connection.reports_system_failure = true;
        let host = &connection.host.name;
        let (why, failures_max) = match of_account {
            Some(reply) => (format!("4.7.0 {host} refuses our account: {reply}"), u32::MAX),
            None => (format!("4.7.0 {host} refuses all mail"), SINGLE_MESSAGE_FAILURES_MAX),
        };
        scheduler.failed_mid_transaction(
            self.destination,
            &why,
            failures_max,
            self.context.now_ms(),
            clock::random(),
        );
    }

    fn observer<'n>(&self, next_hop: &'n NextHop) -> Observer<'n> {
        Observer { node: self.context.cluster.id(), term: self.leadership.term, next_hop }
    }

    /// Tells the scheduler how the host behaved, which raises or lowers the destination's
    /// concurrency.
    fn update_destination(
        &self,
        connection: &mut Connection,
        message: &Message,
        job: &Job,
        end: &TransactionEnd,
        findings: &Findings,
    ) {
        let scheduler = &self.leadership.scheduler;
        let destination = self.destination;
        let (TransactionEnd::Done(results) | TransactionEnd::Lost(results, _)) = end else { return };
        let has_delivered = results.iter().any(AttemptResult::is_delivered);
        // A host that works through a flood to unknown users gets more connections, as for other mail.
        let report_up = || {
            if has_delivered || !findings.confirmed.is_empty() {
                lock(scheduler).delivered(destination, job.parties, self.context.now_ms())
            } else {
                lock(scheduler).answered(destination)
            }
        };
        match end {
            TransactionEnd::NotAttempted | TransactionEnd::Stale => {}
            TransactionEnd::Done(_) if connection.reports_system_failure => {
                // Probe the host instead of offering every message. The cap is for hosts that
                // answer so to one sender or size only.
                let now_ms = self.context.now_ms();
                let random = clock::random();
                let why = format!("4.3.0 {} takes no mail now", connection.host.name);
                let failures_max = job.attempts.min(SINGLE_MESSAGE_FAILURES_MAX);
                lock(scheduler).failed_mid_transaction(destination, &why, failures_max, now_ms, random);
                connection.needs_new_connection = true;
            }
            TransactionEnd::Done(_) => report_up(),
            TransactionEnd::Lost(..) if findings.blames_recipient => report_up(),
            // The host answered for every recipient before it disconnected.
            TransactionEnd::Lost(results, DisconnectStage::Before | DisconnectStage::Within)
                if !results.iter().any(AttemptResult::is_deferred) =>
            {
                report_up();
            }
            // Hosts close after too many rejections, which says nothing about their other mail.
            TransactionEnd::Lost(results, DisconnectStage::Closing)
                if results.iter().any(AttemptResult::is_rejected_by_host) =>
            {
                return;
            }
            TransactionEnd::Lost(results, stage) => {
                if is_host_at_fault(connection, results) {
                    connection.record_failure();
                }
                match findings.throttling {
                    Some((Throttling::Likely | Throttling::Stated, _)) if !self.is_backscatter => report_up(),
                    _ => self.report_disconnect(connection, message, job, *stage),
                }
            }
        }
        if !has_delivered {
            self.report_throttling(connection, job, findings.throttling.as_ref());
        }
    }

    /// Counts a throttled transaction, and logs the pause if it starts one.
    fn report_throttling(
        &self,
        connection: &Connection,
        job: &Job,
        throttling: Option<&(Throttling, ReceivedReply)>,
    ) {
        let Some((last_results, reply)) = throttling else { return };
        // Excess backscatter is dropped after a few deferrals, which a pause would put off.
        if self.results.is_excess_backscatter(job.id) {
            return;
        }
        let config = self.context.config.get();
        let (backoff, habit) = match last_results {
            // Short pauses, because mail must go soon after an outage.
            Throttling::Closing => (config.settings.limits.per_destination.probe, "keeps closing"),
            Throttling::Likely | Throttling::Stated => (config.settings.retry, "is throttling"),
        };
        // Senders of other mail may see this reason, so it has only the reply's codes.
        let host = &connection.host;
        let status = EnhancedStatus::CONGESTION;
        let why = format!("{status} {} {habit} with {} {}", host.name, reply.code, reply.enhanced()).into();
        let may_be_outage = *last_results == Throttling::Closing;
        let now_ms = self.context.now_ms();
        let refusal = Refusal { parties: job.parties, backoff, may_be_outage, why };
        let pause =
            lock(&self.leadership.scheduler).throttled(self.destination, refusal, now_ms, clock::random());
        if let Some(pause) = pause {
            let description = &pause_text(&pause, now_ms);
            self.context
                .log
                .write(self.session, &MailEvent::Paused { id: job.id, protocol: host.protocol, description });
        }
    }

    fn report_disconnect(
        &self,
        connection: &Connection,
        message: &Message,
        job: &Job,
        stage: DisconnectStage,
    ) {
        let scheduler = &self.leadership.scheduler;
        let destination = self.destination;
        let now_ms = self.context.now_ms();
        let random = clock::random();
        // Senders of other mail may see this reason, so it omits the host's reply.
        let why = format!("4.4.2 {} {stage}", connection.host.name);
        if connection.accepted_sender {
            // A host that announces the close may want fewer connections, or not this message.
            let failures_max = u32::from(stage == DisconnectStage::Closing);
            lock(scheduler).failed_mid_transaction(destination, &why, failures_max, now_ms, random);
        } else {
            let sender = &message.envelope.sender.to_string();
            // With a cap, untrusted clients could use DSNs to have a host probed every second.
            let failures_max =
                if self.is_backscatter { u32::MAX } else { job.attempts.min(SINGLE_MESSAGE_FAILURES_MAX) };
            lock(scheduler).closed_before_sender(destination, sender, failures_max, &why, now_ms, random);
        }
    }

    /// Logs and settles the results, then releases or requeues their recipients, except those that must pause.
    async fn record_results(
        &self,
        message: &Message,
        attempts: u32,
        mut results: Vec<AttemptResult>,
        parts: &[Vec<u16>],
        source: &AttemptSource,
    ) -> Option<Retry> {
        let id = message.id;
        assert!(!results.is_empty(), "claimed recipients without a result would never be released");
        self.results.expire_excess_backscatter(message, attempts, &mut results);
        let next = FollowUp::of(&results, parts);
        // Settle before releasing, so the recipients are never free for another claim.
        self.results.record(message, results, source, self.leadership.term).await;
        self.jobs.release(id, &next.finished);
        if !next.given_up.is_empty() {
            // The decision may already have failed to commit, while they were still claimed.
            lock(&self.context.queue).reschedule(id, next.given_up);
        }
        let now_ms = self.context.now_ms();
        // Each part goes to the front, so the last is requeued first.
        for part in next.retry_now.into_iter().rev() {
            self.requeue(Job::new(message, part, attempts), None);
            self.leadership.job_signal.notify(self.destination);
        }
        if next.retry_later.is_empty() {
            return None;
        }
        let at_ms = now_ms + self.retry_pause_ms(attempts + 1, source);
        let attempts = attempts + u32::from(next.counts_as_attempt);
        Some(Retry { job: Job::new(message, next.retry_later, attempts), at_ms })
    }

    /// Returns the pause of a job that has been deferred `attempts` times.
    fn retry_pause_ms(&self, attempts: u32, source: &AttemptSource) -> u64 {
        let attempts = match &source.host {
            Some(host) if host.retry_with_tls => return 0,
            Some(host) if host.reports_system_failure => attempts.min(UNREAD_ATTEMPTS_MAX),
            _ => attempts,
        };
        self.context.config.get().settings.retry.pause_ms(attempts, clock::random())
    }

    /// Marks the destination as down. All its jobs wait, but only the first is logged as deferred.
    async fn defer_probe(&self, next_hop: &NextHop, why: &Diagnostic) {
        if !self.report_unreachable(why) {
            return; // A connection opened at the same time has reported it.
        }
        let Some((message, job)) = self.claim() else { return };
        let domain = message.envelope.recipients[job.recipients[0] as usize].address.domain();
        self.results.observe_outage(&self.observer(next_hop), domain, why);
        let results = AttemptResult::for_all(&job.recipients, DeliveryStatus::Deferred, why);
        self.results
            .record(&message, results, &AttemptSource::local(self.session), self.leadership.term)
            .await;
        // The job gets no pause of its own, so it goes as soon as the host is back.
        self.requeue(job, None);
    }

    /// Fails all jobs of a destination that takes no mail. That decision needs the permit.
    async fn fail_all_jobs(&self, why: &Diagnostic) {
        let Worker { context, jobs, results, leadership, .. } = *self;
        let give_up = GiveUp { context, jobs, results, term: leadership.term };
        while may_deliver(&context.cluster, &context.queue, leadership.term) {
            if self.in_flight.is_paused() {
                return; // A drain waits for all settlements, and there may be very many jobs.
            }
            let Some((message, job)) = self.claim() else { return };
            give_up.job(self.session, &message, job, DeliveryStatus::Failed, why).await;
        }
        self.report_unreachable(why);
    }

    /// Moves jobs to their new destinations after a route change removed this one.
    fn reroute_jobs(&self) {
        while let Some((_, job)) = self.claim() {
            self.requeue(job, None);
            if lock(&self.leadership.next_hops).contains_key(self.destination) {
                break; // The destination is in use again, and the next worker connects to it.
            }
        }
    }

    /// Reports a failed connection to the scheduler. Returns false if it counts no new failure.
    fn report_unreachable(&self, why: &Diagnostic) -> bool {
        let mut scheduler = lock(&self.leadership.scheduler);
        scheduler.not_reached(self.destination, &why.text, self.context.now_ms(), clock::random())
    }

    fn claim(&self) -> Option<(Arc<Message>, Job)> {
        self.jobs.claim(self.leadership, self.destination)
    }

    fn requeue(&self, job: Job, at_ms: Option<u64>) {
        self.jobs.requeue(self.leadership, self.destination, job, at_ms);
    }

    fn set_idle(&self, is_idle: bool) {
        lock(&self.leadership.scheduler).idle(self.destination, is_idle);
    }
}

fn responding_host(connection: &Connection, confirmed: Vec<u16>) -> RespondingHost {
    let trust = trust_word(&connection.host.tls_requirement, connection.host.is_proven);
    RespondingHost {
        name: connection.host.name.clone(),
        address: connection.host.address,
        protocol: connection.host.protocol,
        tls: connection.tls.as_ref().map(|session| format!("{trust} {session}")),
        offers_dsn: connection.offered.dsn,
        requires_tls: matches!(connection.host.tls_requirement, TlsRequirement::Always(_)),
        retry_with_tls: connection.retry_with_tls,
        reports_system_failure: connection.reports_system_failure,
        confirmed,
    }
}
