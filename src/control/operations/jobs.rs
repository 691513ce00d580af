//! Starts the background jobs of operations.

use std::path::PathBuf;
use std::sync::Arc;

use holdfast_base::background::RunsOn;

use super::context::Operations;

impl Operations {
    /// Starts the jobs, which run for as long as the node.
    pub async fn start_jobs(self: &Arc<Self>, data_dir: PathBuf) {
        self.tunnels.operations.get_or_init(|| Arc::downgrade(self));
        let background = &self.background;
        background.start("fleet_hosts", RunsOn::Node, self, Self::watch_other_clusters);
        background.start("service_keys", RunsOn::Primary, self, Self::watch_service_keys);
        background.start("domain_keys", RunsOn::Primary, self, Self::watch_domain_keys);
        background.start("wrapping_key_check", RunsOn::Node, self, Self::check_wrapping_keys);
        background.start("key_wrapping", RunsOn::Primary, self, Self::rewrap_keys);
        background.start("outgoing_removals", RunsOn::Leader, self, Self::follow_removals);
        background.start("member_journal", RunsOn::Node, self, Self::journal_members);
        background.start("owner_journal", RunsOn::Node, self, Self::journal_owners);
        background
            .start("uptime", RunsOn::Node, self, move |it, job| it.record_uptime(data_dir.clone(), job));
        background.start("fleet_contact", RunsOn::Leader, self, Self::keep_contact);
        background.start("fleet_drain", RunsOn::Leader, self, Self::finish_drains);
        background.start("fleet_stepping_aside", RunsOn::Leader, self, Self::step_aside);
        background.start("stranded_mail", RunsOn::Node, self, Self::watch_for_stranded_mail);
        background.start("drill_cleanup", RunsOn::Node, self, Self::clean_up_drills);
        background.start("model_loading", RunsOn::Node, self, Self::follow_model);
        background.start("model_parts", RunsOn::Leader, self, Self::keep_model);
        background.start("model_training", RunsOn::Primary, self, Self::watch_training);
        background.start("quarantine_sizes", RunsOn::Node, self, Self::follow_quarantine_sizes);
        self.steer().await;
    }
}
