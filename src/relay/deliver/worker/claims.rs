//! A worker's next job: claimed between two transactions, or ahead, before a final dot.

use std::sync::Arc;
use std::time::Duration;

use holdfast_base::clock;
use holdfast_base::sync::lock;
use holdfast_core::queue::Message;
use holdfast_core::queue::content::Content;
use tokio::sync::watch;

use super::{IdleEnd, Worker};
use crate::deliver::client::ahead::NextJob;
use crate::deliver::client::connection::Connection;
use crate::deliver::host::family::{OtherFamily, Refuser};
use crate::schedule::{Job, NoJob};

/// Time that an idle connection waits for the next job.
const KEEPALIVE: Duration = Duration::from_secs(2);

impl Worker<'_> {
    /// Claims the next job, waiting up to [`KEEPALIVE`] for one.
    pub(super) async fn next_job(
        &self,
        connection: &mut Connection,
        term_ended: &mut watch::Receiver<bool>,
    ) -> IdleEnd {
        // Untrusted clients could otherwise use DSNs to keep many connections to a third party
        // open.
        let keepalive = if self.is_backscatter { Duration::ZERO } else { KEEPALIVE };
        let mut idle_since = None;
        loop {
            // Subscribe before claiming, so a job added in between is not missed.
            let job_added = self.leadership.job_signal.notified(self.destination);
            if self.is_finished(connection, connection.transactions) {
                return IdleEnd::Quit;
            }
            let until_allowed = match self.jobs.claim_to_send(self.leadership, self.destination) {
                Ok((message, job)) => return IdleEnd::Claimed(message, job),
                Err(NoJob::Surplus) => return IdleEnd::Quit,
                Err(NoJob::Until(at_ms)) => {
                    Duration::from_millis(at_ms.saturating_sub(self.context.now_ms()))
                }
                Err(NoJob::Empty) => Duration::MAX,
            };
            // Other workers' jobs wake this one too, which does not extend its idle time.
            let idle_time = clock::now().duration_since(*idle_since.get_or_insert_with(clock::now));
            let time_left = keepalive.saturating_sub(idle_time);
            if time_left.is_zero() {
                return IdleEnd::Quit;
            }
            self.set_idle(true);
            let end = tokio::select! {
                () = job_added => None,
                () = connection.wait_for_input() => Some(IdleEnd::Disconnected),
                _ = term_ended.changed() => Some(IdleEnd::Quit),
                () = tokio::time::sleep(time_left.min(until_allowed)) => None,
            };
            self.set_idle(false);
            if let Some(end) = end {
                return end;
            }
        }
    }

    /// Requeues the recipients that get another header field than the first, or whose domain the host wants apart.
    pub(super) fn separate(&self, connection: &Connection, message: &Message, job: Job) -> Job {
        let domain = |n: u16| message.envelope.recipients[n as usize].address.domain();
        let first = job.recipients[0];
        let is_in_first = |n: &u16| {
            *n == first
                || Content::is_same_for(message, [first, *n])
                    && (domain(*n) == domain(first) || !connection.wants_single_domain())
        };
        if job.recipients.iter().all(is_in_first) {
            return job;
        }
        let (first, others) = job.recipients.iter().copied().partition(is_in_first);
        self.requeue(Job::new(message, others, job.attempts), None);
        Job::new(message, first, job.attempts)
    }

    /// True if the connection gets no further job after this many `transactions`.
    fn is_finished(&self, connection: &Connection, transactions: u64) -> bool {
        let age_max = self.context.config.get().settings.connection_age_max;
        let is_old = transactions > 0 && clock::now().duration_since(connection.opened) > age_max;
        let is_used_up =
            self.limits.messages_per_connection.is_some_and(|max| transactions >= u64::from(max.get()));
        is_old || is_used_up || self.must_close(connection)
    }

    /// True if not even an envelope that went ahead may get its content.
    pub(super) fn must_close(&self, connection: &Connection) -> bool {
        connection.needs_new_connection
            || self.is_newly_avoided(connection)
            || self.in_flight.is_paused()
            || *self.leadership.ended.borrow()
    }

    /// True if another connection has met a refusal of this one's IP version since it was opened.
    fn is_newly_avoided(&self, connection: &Connection) -> bool {
        let own = Some(Refuser::of(&connection.host));
        matches!(connection.other_family, OtherFamily::Untried(_))
            && connection.avoided != own
            && self.context.families.avoided(self.destination, clock::now()) == own
    }
}

impl NextJob for Worker<'_> {
    fn claim_ahead(&self, connection: &Connection) -> Option<(Arc<Message>, Vec<u16>)> {
        if self.is_backscatter
            || !self.context.config.get().settings.pipeline_messages
            || self.is_finished(connection, connection.transactions + 1)
            || !lock(&self.leadership.scheduler).has_backlog(self.destination)
        {
            return None;
        }
        let (message, job) = self.jobs.claim_to_send(self.leadership, self.destination).ok()?;
        let job = self.separate(connection, &message, job);
        let recipients = job.recipients.clone();
        *lock(&self.claimed_ahead) = Some((message.clone(), job));
        Some((message, recipients))
    }

    fn give_back(&self) {
        let Some((_, job)) = lock(&self.claimed_ahead).take() else { return };
        self.requeue(job, None);
        self.leadership.job_signal.notify(self.destination);
    }
}
