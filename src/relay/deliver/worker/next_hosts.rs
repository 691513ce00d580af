//! Offers the recipients that one host defers to the next hosts at once (RFC 5321 §5.1).
//!
//! | a further host | the recipient |
//! | --- | --- |
//! | takes the mail | is delivered |
//! | defers or rejects it | goes to the next host, and else waits with the first host's reply |
//! | does not answer the final dot | waits, because that host may have the mail |
//!
//! A rejection does not count, because a backup server may be set up wrongly, and the first host
//! may still take the mail.
//!
//! One attempt tries at most five hosts. The mail log has the replies that did not count, after
//! `is passed over`. A host that defers three transactions in a row is tried last for a minute.

use holdfast_base::clock;
use holdfast_base::sync::lock;
use holdfast_core::queue::Message;

use super::{Worker, responding_host};
use crate::deliver::attempt::{AttemptResult, AttemptSource};
use crate::deliver::client::connection::Connection;
use crate::deliver::client::transaction_end::{Findings, TransactionEnd};
use crate::deliver::connector::relay_of;
use crate::deliver::host::next_hop::NextHop;
use crate::deliver::leadership::may_deliver;
use crate::schedule::Job;

impl Worker<'_> {
    /// Counts the host's deferrals. Returns true if other hosts should get the deferred recipients.
    pub(super) fn note_deferrals(
        &self,
        connection: &Connection,
        results: &[AttemptResult],
        findings: &Findings,
    ) -> bool {
        // Untrusted clients choose the hosts of backscatter.
        if connection.is_only_host || self.is_backscatter {
            return false;
        }
        let is_split =
            |result: &AttemptResult| findings.parts.iter().any(|it| it.contains(&result.recipient));
        let mut deferred = results.iter().filter(|it| it.is_deferred() && !is_split(it)).peekable();
        let is_passed_on = deferred.peek().is_some()
            && deferred.all(|it| it.diagnostic.code.is_reply())
            && !connection.retry_with_tls;
        if results.iter().any(AttemptResult::is_delivered) {
            connection.note_delivery();
        } else if is_passed_on {
            connection.note_deferral();
        }
        is_passed_on
    }

    /// Tries the other hosts, and removes the delivered recipients from `job`. Returns true if there are any.
    pub(super) async fn try_next_hosts(
        &self,
        next_hop: &NextHop,
        first: &mut Connection,
        message: &Message,
        job: &mut Job,
    ) -> bool {
        let mut tried = vec![first.host.clone()];
        let count = job.recipients.len();
        while !job.recipients.is_empty() && self.may_try_next_host() {
            let started = clock::now();
            let Some(mut connection) = self.connector.connect_next(next_hop, self.session, &mut tried).await
            else {
                break;
            };
            connection.log_tls(&self.context.log, self.session);
            let connect_time = clock::now().duration_since(started);
            let open = self.in_flight.open();
            let (end, findings, final_dot) = self.transact(&mut connection, &mut None, message, job).await;
            let is_usable = matches!(end, TransactionEnd::Done(_));
            let (TransactionEnd::Done(results) | TransactionEnd::Lost(results, _)) = end else { break };
            let (delivered, others): (Vec<_>, Vec<_>) =
                results.into_iter().partition(AttemptResult::is_delivered);
            if delivered.is_empty() {
                connection.note_deferral();
            } else {
                connection.note_delivery();
                let source = AttemptSource {
                    session: self.session,
                    host: Some(responding_host(&connection, Vec::new())),
                    connect_time,
                    transaction_time: clock::now().duration_since(started) - connect_time,
                    final_dot,
                };
                job.recipients.retain(|n| delivered.iter().all(|result| result.recipient != *n));
                lock(&self.leadership.scheduler).delivered(
                    self.destination,
                    job.parties,
                    self.context.now_ms(),
                );
                self.results.observe(&self.observer(next_hop), message, &delivered, &findings);
                self.record_results(message, job.attempts, delivered, &[], &source).await;
            }
            drop(open);
            if let Some(refusal) = others.first() {
                let relay = relay_of(&connection.host);
                let reason = format!("{} (for {})", refusal.diagnostic.text, message.id);
                self.connector.log_skipped(next_hop, self.session, &relay, &reason);
            }
            if is_usable {
                connection.quit().await;
            } else if others.iter().any(|result| !result.diagnostic.code.is_reply()) {
                break;
            }
        }
        let has_delivered = job.recipients.len() < count;
        first.needs_new_connection |= has_delivered && first.keeps_deferring();
        has_delivered
    }

    fn may_try_next_host(&self) -> bool {
        !self.in_flight.is_paused()
            && may_deliver(&self.context.cluster, &self.context.queue, self.leadership.term)
    }
}
