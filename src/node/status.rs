//! Collects the status that this node publishes in its report to peers and operators.

use std::sync::Arc;

use holdfast_cluster::Cluster;
use holdfast_storage::ScrubReport;

use crate::deliver::engine::DeliveryEngine;
use crate::operations::node_file_facts::NodeFileFacts;
use crate::operations::node_status::{AtRest, NodeStatus, Scrub};
use crate::receive::intake::Intake;
use crate::receive::limits::admission::Admission;
use crate::reloadable::Reloadable;

/// Makes each report of this node carry a current [`NodeStatus`].
pub(super) fn publish_status(
    cluster: &Cluster,
    delivery: &Arc<DeliveryEngine>,
    intake: &Arc<Intake>,
    admission: Arc<Admission>,
    facts: Arc<Reloadable<NodeFileFacts>>,
) {
    // Weak references avoid a cycle, because both hold the cluster.
    let (delivery, intake) = (Arc::downgrade(delivery), Arc::downgrade(intake));
    cluster.set_status_extension(move |cluster| {
        let (Some(delivery), Some(intake)) = (delivery.upgrade(), intake.upgrade()) else {
            return Vec::new();
        };
        let config = delivery.config();
        let (public, hostname) = (&config.settings.public_addresses, config.settings.hostname.clone());
        let egress = if public.is_empty() { config.dialer.egress() } else { public.clone() };
        let why_not = intake.why_not();
        let scrub = Some(scrub(&cluster.scrubbed()));
        let (key, other_key_bytes) = cluster.at_rest();
        let at_rest = Some(AtRest { key: key.map(|key| key.to_string()), other_key_bytes });
        let held = delivery.held();
        let drained = !admission.state().is_in_service();
        let facts = facts.get();
        let (certificates, config_hash) = (facts.certificates.clone(), facts.config_hash.clone());
        let level = crate::queue::feature_level::NEWEST;
        let status = NodeStatus {
            egress,
            why_not,
            scrub,
            at_rest,
            level,
            held,
            drained,
            certificates,
            config_hash,
            hostname,
        };
        status.encode()
    });
}

fn scrub((report, to_mend): &(ScrubReport, usize)) -> Scrub {
    Scrub {
        passes: report.passes,
        percent: report.percent,
        bytes: report.bytes,
        damaged: report.damaged,
        to_mend: *to_mend as u64,
        last_pass_s: report.last_pass.map(|took| took.as_secs()),
    }
}
