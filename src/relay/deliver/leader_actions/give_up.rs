//! Gives up claimed recipients without a transaction: logs, settles with a DSN, and releases.

use holdfast_base::sync::lock;
use holdfast_cluster::Term;
use holdfast_core::queue::Message;
use holdfast_core::queue::settlement::DeliveryStatus;

use crate::deliver::attempt::{AttemptResult, AttemptSource, NO_SESSION};
use crate::deliver::context::DeliveryContext;
use crate::deliver::diagnostic::Diagnostic;
use crate::deliver::job_board::JobBoard;
use crate::deliver::results::record::Results;
use crate::schedule::Job;

/// Gives up mail. The decisions count only if they commit in `term`.
pub(crate) struct GiveUp<'a> {
    pub(crate) context: &'a DeliveryContext,
    pub(crate) jobs: &'a JobBoard,
    pub(crate) results: &'a Results,
    pub(crate) term: Term,
}

impl GiveUp<'_> {
    /// Gives up the recipients of `results`. Returns false if they are all kept instead.
    pub(crate) async fn recipients(&self, message: &Message, results: Vec<AttemptResult>) -> bool {
        let recipients = results.iter().map(|result| result.recipient).collect();
        let is_given_up =
            self.results.record(message, results, &AttemptSource::local(NO_SESSION), self.term).await;
        self.jobs.release_and_reschedule(&mut lock(&self.context.queue), message.id, recipients);
        is_given_up
    }

    /// Gives up a whole job. Its message stops counting as backscatter before the result commits.
    pub(crate) async fn job(
        &self,
        session: u64,
        message: &Message,
        job: Job,
        status: DeliveryStatus,
        why: &Diagnostic,
    ) {
        let results = AttemptResult::for_all(&job.recipients, status, why);
        self.results.record(message, results, &AttemptSource::local(session), self.term).await;
        self.results.dsns().backscatter().forget(job.id);
        self.jobs.release_and_reschedule(&mut lock(&self.context.queue), job.id, job.recipients);
    }
}
