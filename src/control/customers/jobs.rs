//! Starts the background jobs that serve customers.

use std::sync::Arc;

use holdfast_base::background::RunsOn;

use super::context::Service;

impl Service {
    /// Starts the jobs, which run for as long as the node.
    pub fn start_jobs(self: &Arc<Self>, has_panel: bool) {
        let background = &self.operations.background;
        if has_panel {
            background.start("member_poll", RunsOn::Node, self, Self::watch_members);
            background.start("member_addresses", RunsOn::Node, self, Self::watch_addresses);
            background.start("customer_search", RunsOn::Node, self, Self::follow_customers);
        }
        background.start("sending_limits", RunsOn::Primary, self, Self::watch_limits);
        background.start("refusal_notices", RunsOn::Primary, self, Self::watch_refusals);
        background.start("sending_records", RunsOn::Primary, self, Self::watch_sending);
        background.start("outbox", RunsOn::Primary, self, Self::empty_outbox);
        background.start("digests", RunsOn::Primary, self, Self::watch_quarantine);
        background.start("authors", RunsOn::Primary, self, Self::enter_authors);
        background.start("corpus_consent", RunsOn::Node, self, Self::watch_corpus);
        background.start("daily_counts", RunsOn::Primary, self, Self::collect_counts);
        background.start("history", RunsOn::Primary, self, Self::keep_history);
        background.start("sender_lists", RunsOn::Primary, self, Self::pack_senders);
        background.start("outage_notices", RunsOn::Primary, self, Self::watch_outages);
        background.start("postmaster_notices", RunsOn::Primary, self, Self::watch_routes);
        background.start("webhooks", RunsOn::Primary, self, Self::call_webhooks);
        background.start("reseller_defaults", RunsOn::Primary, self, Self::spread_defaults);
        background.start("pause_expiry", RunsOn::Primary, self, Self::end_pauses);
        background.start("directories", RunsOn::Primary, self, Self::sync_directories);
    }
}
