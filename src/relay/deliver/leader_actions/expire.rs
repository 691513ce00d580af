//! Bounces mail that is older than its lifetime, in cluster time. Claimed recipients are skipped.

use std::sync::Arc;

use holdfast_base::sync::lock;
use holdfast_core::queue::message::ClusterTime;
use holdfast_core::queue::retry::is_expired;
use holdfast_core::queue::settlement::DeliveryStatus;
use holdfast_core::queue::{Message, MessageId, Queue};
use holdfast_events::mail_event::MailEvent;

use super::give_up::GiveUp;
use super::wait_reason;
use crate::deliver::attempt::{AttemptResult, NO_SESSION};
use crate::deliver::context::DeliveryContext;
use crate::deliver::host::next_hop::{Lifetimes, is_too_old};
use crate::deliver::job_board::JobBoard;
use crate::deliver::leadership::{Leadership, may_deliver};
use crate::deliver::results::keeping::outlasts_lifetime;
use crate::deliver::results::record::Results;

/// Messages checked under one lock of the queue.
const PAGE_MESSAGES: usize = 100;
const PAGES_PER_TICK: usize = 10;
/// Backscatter DSNs checked at the start of each pass.
const BACKSCATTER_PER_PASS: usize = 5 * PAGE_MESSAGES;

/// A repeating pass over the oldest messages.
pub(crate) struct Expiry<'a> {
    context: &'a DeliveryContext,
    jobs: &'a JobBoard,
    results: &'a Results,
    leadership: &'a Leadership,
    /// The pass resumes after this message, so mail with a long lifetime never hides other mail.
    cursor: Option<MessageId>,
}

impl<'a> Expiry<'a> {
    pub(crate) fn new(
        context: &'a DeliveryContext,
        jobs: &'a JobBoard,
        results: &'a Results,
        leadership: &'a Leadership,
    ) -> Expiry<'a> {
        Expiry { context, jobs, results, leadership, cursor: None }
    }

    /// Continues the pass for up to [`PAGES_PER_TICK`] pages.
    pub(crate) async fn run(&mut self, now: ClusterTime) {
        for _ in 0..PAGES_PER_TICK {
            self.expire_page(now).await;
            if self.cursor.is_none() {
                break;
            }
            tokio::task::yield_now().await;
        }
    }

    async fn expire_page(&mut self, now: ClusterTime) {
        let Expiry { context, jobs, results, leadership, .. } = *self;
        if !may_deliver(&context.cluster, &context.queue, leadership.term) {
            return;
        }
        let give_up = GiveUp { context, jobs, results, term: leadership.term };
        for (message, expired) in self.claim_page(now) {
            if give_up.recipients(&message, expired).await {
                let sender = (&message.envelope.sender).into();
                context.log.write(NO_SESSION, &MailEvent::Expired { id: message.id, sender });
            }
        }
    }

    /// Claims the expired recipients of the next page.
    fn claim_page(&mut self, now: ClusterTime) -> Vec<(Arc<Message>, Vec<AttemptResult>)> {
        let lifetimes = self.context.config.get().settings.lifetimes;
        let mut queue = lock(&self.context.queue);
        let mut claimed = Vec::new();
        for id in self.next_candidates(&queue, lifetimes, now) {
            let Some(message) = queue.message(id) else { continue };
            let is_due = |n: &u16| {
                is_too_old(&queue, &message, *n, lifetimes, now)
                    && !outlasts_lifetime(&queue, &self.context.own_hosts, &message, *n, lifetimes)
            };
            let mut due: Vec<u16> = message.deliverable().filter(is_due).collect();
            self.jobs.lock_claims().claim_free(id, &mut due);
            let expired = due.into_iter().map(|recipient| AttemptResult {
                recipient,
                status: DeliveryStatus::Expired,
                diagnostic: wait_reason::for_sender(
                    self.leadership,
                    &queue,
                    &message,
                    recipient,
                    "never tried",
                ),
            });
            let expired: Vec<AttemptResult> = expired.collect();
            if !expired.is_empty() {
                claimed.push((message, expired));
            }
        }
        for (message, _) in &claimed {
            queue.mark_opened(message.id);
        }
        claimed
    }

    /// Returns the next messages that may have expired, and advances the cursor.
    fn next_candidates(&mut self, queue: &Queue, lifetimes: Lifetimes, now: ClusterTime) -> Vec<MessageId> {
        let shortest = queue.route_summary().shortest_lifetime_ms.unwrap_or(u64::MAX).min(lifetimes.mail);
        // Backscatter has its own list, because it expires earlier than most mail of its age.
        let mut candidates = match self.cursor {
            None => {
                self.results.dsns().backscatter().older_than(lifetimes.notices, now, BACKSCATTER_PER_PASS)
            }
            Some(_) => Vec::new(),
        };
        let page_start = candidates.len();
        // Ids sort by creation time, so the oldest come first.
        let page = queue.ids(self.cursor, PAGE_MESSAGES).into_iter();
        candidates.extend(page.take_while(|id| is_expired(id.created_at(), shortest, now)));
        let is_full_page = candidates.len() - page_start == PAGE_MESSAGES;
        self.cursor = candidates.last().copied().filter(|_| is_full_page);
        candidates
    }
}
