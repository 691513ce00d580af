//! Records results: logs them, adds the DSNs that they need, and passes them to the settler.

use std::collections::BTreeMap;
use std::sync::Arc;

use holdfast_base::background::RunsOn;
use holdfast_base::clock;
use holdfast_base::sync::lock;
use holdfast_cluster::{Fence, Term};
use holdfast_core::queue::dsn::{DsnAction, RECIPIENTS_NAMED_MAX};
use holdfast_core::queue::settlement::DeliveryStatus;
use holdfast_core::queue::tables::routes::Protocol;
use holdfast_core::queue::{Message, MessageId};

use super::backscatter::DEFERRALS_MAX;
use super::dsn_tracker::DsnTracker;
use super::keeping::{Fate, Keeping};
use super::last_results::{LastResultsWriter, Observer};
use super::log::log_results;
use super::notify::Notifier;
use super::panel_mail;
use super::settle::{Settlement, Settler};
use crate::deliver::attempt::{AttemptResult, AttemptSource};
use crate::deliver::client::connection::Connection;
use crate::deliver::client::transaction_end::Findings;
use crate::deliver::context::DeliveryContext;
use crate::deliver::diagnostic::Diagnostic;
use crate::deliver::host::next_hop::is_backscatter;
use holdfast_tenancy::tls_memory::TlsHost;

/// Takes the results of workers and leader actions. The caller releases its claims afterwards.
pub(crate) struct Results {
    context: Arc<DeliveryContext>,
    settler: Settler,
    notifier: Notifier,
    dsns: Arc<DsnTracker>,
    last_results: LastResultsWriter,
}

impl Results {
    pub(crate) fn new(
        context: Arc<DeliveryContext>,
        settler: Settler,
        notifier: Notifier,
        dsns: Arc<DsnTracker>,
    ) -> Results {
        Results { context, settler, notifier, dsns, last_results: LastResultsWriter::default() }
    }

    pub(crate) fn dsns(&self) -> &DsnTracker {
        &self.dsns
    }

    pub(crate) fn last_results(&self) -> &LastResultsWriter {
        &self.last_results
    }

    /// Adds the results of a transaction to the last results of their domains.
    pub(crate) fn observe(
        self: &Arc<Self>,
        by: &Observer<'_>,
        message: &Message,
        results: &[AttemptResult],
        findings: &Findings,
    ) {
        if self.last_results.add_transaction(&lock(&self.context.queue), by, message, results, findings) {
            self.write_last_results();
        }
    }

    /// Adds a failed connection to the last results of the domains that wait for it.
    pub(crate) fn observe_outage(self: &Arc<Self>, by: &Observer<'_>, domain: &str, why: &Diagnostic) {
        if self.last_results.add_outage(&lock(&self.context.queue), by, domain, why) {
            self.write_last_results();
        }
    }

    /// Remembers that the host of `connection` does TLS, if a route names it.
    pub(crate) fn observe_tls(self: &Arc<Self>, by: &Observer<'_>, connection: &Connection) {
        let host = &connection.host;
        if host.is_of_route && connection.tls.is_some() {
            let host = TlsHost::new(&host.name, host.address.port());
            if self.last_results.add_tls_host(&lock(&self.context.queue), by.term, host) {
                self.write_last_results();
            }
        }
    }

    fn write_last_results(self: &Arc<Self>) {
        let background = self.context.shared_settings.background();
        background.start("evidence", RunsOn::Leader, self, |results, job| async move {
            results.last_results.write(&results.context, &results.notifier).await;
            job.finish();
        });
    }

    /// True if no final result waits for its commit.
    pub(crate) fn are_committed(&self) -> bool {
        self.settler.uncommitted_count() == 0
    }

    /// See [`Settler::makes_progress`].
    pub(crate) fn are_being_committed(&self) -> bool {
        self.settler.makes_progress()
    }

    /// Logs and settles `results`. Returns once the settler has them, which is before their commit.
    ///
    /// Returns true if any recipient has failed or expired, and is not kept.
    pub(crate) async fn record(
        &self,
        message: &Message,
        mut results: Vec<AttemptResult>,
        source: &AttemptSource,
        term: Term,
    ) -> bool {
        let awaited = self.decide_fates(message, &mut results, source, false);
        log_results(&self.context.log, message, &results, source, None);
        if let Some(result) =
            results.first().filter(|result| panel_mail::may_concern(message, result, source))
        {
            panel_mail::note(&self.context, &self.notifier, message, result, source).await;
        }
        let has_failure = results.iter().any(AttemptResult::is_failure);
        self.settle_and_notify(message, results, &awaited, source, term).await;
        has_failure
    }

    /// Turns the failures whose mail is kept into [`DeliveryStatus::Kept`]. Returns the recipients
    /// that await their bounce.
    pub(crate) fn decide_fates(
        &self,
        message: &Message,
        results: &mut [AttemptResult],
        source: &AttemptSource,
        is_by_operator: bool,
    ) -> Vec<u16> {
        let mut awaited = Vec::new();
        let mut leaving = Vec::new();
        for result in results.iter_mut().filter(|it| it.is_failure()) {
            let config = self.context.config.get();
            let is_bounce_withheld = self.notifier.would_withhold(message, source);
            let free_bytes = self.context.cluster.free_bytes();
            let keeping = Keeping {
                queue: &lock(&self.context.queue),
                settings: &config.settings,
                own_hosts: &self.context.own_hosts,
                message,
                free_bytes,
                confirmed: source.host.as_ref().map_or(&[], |host| &host.confirmed),
                is_by_operator,
                is_bounce_withheld,
            };
            match keeping.fate(result, source.host.is_some()) {
                Fate::Leaves => leaving.push(result.recipient),
                Fate::LacksRoom => self.context.counters.rejected_full.inc(),
                Fate::AwaitsBounce => awaited.push(result.recipient),
                Fate::Kept => result.status = DeliveryStatus::Kept,
            }
        }
        // The message stays anyway, and its sender gets one bounce instead of two.
        if !awaited.is_empty() {
            awaited.append(&mut leaving);
        }
        awaited
    }

    /// Settles `results`, each in the same log entry as its DSN. The `awaited` recipients await theirs.
    ///
    /// A delivery or deferral is a fact that any leader may commit. A failure counts only in
    /// `term`, because the next leader may already be delivering the message successfully.
    pub(crate) async fn settle_and_notify(
        &self,
        message: &Message,
        results: Vec<AttemptResult>,
        awaited: &[u16],
        source: &AttemptSource,
        term: Term,
    ) {
        let mut by_action: BTreeMap<Option<(DsnAction, bool)>, Vec<AttemptResult>> = BTreeMap::new();
        let counters = &self.context.counters;
        for result in results {
            counters.count_results(&result.status, 1);
            if result.status == DeliveryStatus::Delivered {
                counters
                    .queue_seconds
                    .observe(clock::unix_s().saturating_sub(message.envelope.arrival_unix_s) as f64);
            }
            let action = dsn_action(message, &result, source);
            by_action
                .entry(action.map(|it| (it, awaited.contains(&result.recipient))))
                .or_default()
                .push(result);
        }
        for (action, mut results) in by_action {
            let fence = match action.map(|(action, _)| action) {
                None | Some(DsnAction::Relayed | DsnAction::Delivered) => Fence::Any,
                Some(DsnAction::Failed | DsnAction::Delayed | DsnAction::Kept) => Fence::Term(term),
            };
            // Every recipient is named in a DSN, so many recipients need several.
            let per_entry = if action.is_some() { RECIPIENTS_NAMED_MAX } else { usize::MAX };
            while !results.is_empty() {
                let rest = results.split_off(per_entry.min(results.len()));
                let dsn = action.and_then(|action| self.notifier.make_dsn(action, message, &results, source));
                let outcomes = results.into_iter().map(|result| result.into_outcome(message.id)).collect();
                let final_dot = source.final_dot.clone();
                self.settler.settle(Settlement { outcomes, dsn, fence, final_dot }).await;
                results = rest;
            }
        }
    }

    /// True if the message is backscatter and more than `notices_max` such DSNs wait.
    pub(crate) fn is_excess_backscatter(&self, id: MessageId) -> bool {
        let max = self.context.config.get().settings.notices_max;
        let backscatter = self.dsns.backscatter();
        backscatter.exceeds(max) && backscatter.contains(id)
    }

    /// Turns deferrals of excess backscatter into expiry once `attempts` exceeds [`DEFERRALS_MAX`].
    pub(crate) fn expire_excess_backscatter(
        &self,
        message: &Message,
        attempts: u32,
        results: &mut [AttemptResult],
    ) {
        if attempts <= DEFERRALS_MAX || !self.is_excess_backscatter(message.id) {
            return;
        }
        let queue = lock(&self.context.queue);
        for result in results {
            if result.is_deferred() && is_backscatter(&queue, &message.envelope, result.recipient) {
                result.status = DeliveryStatus::Expired;
            }
        }
    }
}

/// Returns the kind of DSN that `result` calls for. [`Notifier::make_dsn`] may still suppress it.
fn dsn_action(message: &Message, result: &AttemptResult, source: &AttemptSource) -> Option<DsnAction> {
    let host = source.host.as_ref();
    let host_notifies = host.is_some_and(|host| host.offers_dsn);
    match result.status {
        DeliveryStatus::Failed | DeliveryStatus::Expired => Some(DsnAction::Failed),
        DeliveryStatus::Delayed => Some(DsnAction::Delayed),
        DeliveryStatus::Kept => {
            message.envelope.reports_rejection(result.recipient).then_some(DsnAction::Kept)
        }
        DeliveryStatus::Delivered
            if !host_notifies && message.envelope.dsn(result.recipient).wants_success() =>
        {
            // Only a mail store makes the final delivery.
            let is_store = host.is_some_and(|host| host.protocol == Protocol::Lmtp);
            Some(if is_store { DsnAction::Delivered } else { DsnAction::Relayed })
        }
        DeliveryStatus::Delivered | DeliveryStatus::Deferred | DeliveryStatus::Removed => None,
    }
}
