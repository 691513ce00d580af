//! Collects the status that this node publishes in its report to peers and operators.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use holdfast_base::background::{Background, BackgroundJob, IDLE_PAUSE, JobState, Topic};
use holdfast_base::config::{Config, host_of};
use holdfast_base::own_hosts::{Identity, OwnHosts};
use holdfast_base::reloadable::Reloadable;
use holdfast_cluster::Cluster;
use holdfast_control::operations::fleet_health;
use holdfast_control::operations::node_file_facts::NodeFileFacts;
use holdfast_control::operations::node_status::{
    AtRest, FilterStatus, NodeActivity, NodeLink, NodeStatus, Scrub,
};
use holdfast_control::operations::steering::Steering;
use holdfast_events::counters::Counters;
use holdfast_events::maillog::diagnostics;
use holdfast_relay::deliver::engine::DeliveryEngine;
use holdfast_relay::receive::intake::Intake;
use holdfast_relay::receive::not_accepting::{NotAccepting, Readiness};
use holdfast_storage::ScrubReport;

use crate::fork::ForkStatus;
use crate::version::version;

/// First and longest pause between two rounds of asking the members for their names.
const OWN_HOSTS_PAUSES: (Duration, Duration) = (Duration::from_millis(500), Duration::from_secs(30));

/// Keeps the members' names and addresses current. Followers need them too, for the postmaster.
pub(super) async fn learn_own_hosts(cluster: Cluster, own_hosts: Arc<OwnHosts>, job: BackgroundJob) {
    let (mut pause, pause_max) = OWN_HOSTS_PAUSES;
    loop {
        let report = cluster.shared_report().await;
        let identity = |status: NodeStatus| Identity {
            names: Some(status.hostname).into_iter().filter(|name| !name.is_empty()).collect(),
            addresses: status.egress.into_iter().collect(),
        };
        own_hosts.set_members(
            report.nodes.keys().map(|id| (*id, NodeStatus::of_member(&report, *id).map(identity))),
        );
        job.rest(pause).await;
        pause = (pause * 3 / 2).min(pause_max);
    }
}

/// Counts the changes of leader for as long as the node runs.
pub(super) async fn count_leader_changes(cluster: Cluster, counters: Arc<Counters>, job: BackgroundJob) {
    let mut known = None;
    let mut watch = job.watch(&[Topic::Role], Duration::ZERO);
    loop {
        if let Some(leader) = cluster.leader()
            && known.replace(leader).is_some_and(|old| old != leader)
        {
            counters.leader_changes.inc();
        }
        watch.rest(IDLE_PAUSE).await;
    }
}

/// The parts of a node, beside intake and delivery, that its status tells of.
pub(super) struct StatusSources {
    pub(super) background: Background,
    pub(super) facts: Arc<Reloadable<NodeFileFacts>>,
    pub(super) steering: Arc<Steering>,
    pub(super) is_listening: Arc<AtomicBool>,
    pub(super) forks: ForkStatus,
}

/// Makes each report of this node carry a current [`NodeStatus`].
pub(super) fn publish_status(
    cluster: &Cluster,
    delivery: &Arc<DeliveryEngine>,
    readiness: &Readiness,
    sources: StatusSources,
) {
    let StatusSources { background, facts, steering, is_listening, forks } = sources;
    let Readiness { admission, intake, sessions, .. } = readiness.clone();
    // Weak references avoid a cycle, because both hold the cluster.
    let delivery = Arc::downgrade(delivery);
    let intake = Arc::downgrade(&intake);
    cluster.set_status_extension(move |cluster| {
        let (Some(delivery), Some(intake)) = (delivery.upgrade(), intake.upgrade()) else {
            return Vec::new();
        };
        let config = delivery.config();
        let public = &config.settings.public_addresses;
        let hostname = config.settings.hostname.clone();
        let egress = if public.is_empty() { config.dialer.egress() } else { public.clone() };
        let why_not = if is_listening.load(Ordering::Relaxed) {
            intake.why_not()
        } else {
            Some(NotAccepting::Starting)
        };
        let scrub = Some(scrub(&cluster.scrubbed()));
        let (key, other_key_bytes) = cluster.at_rest();
        // A log that is set aside may need any key.
        let other_key_bytes = other_key_bytes.max((key.is_some() && forks.has_old_log()).into());
        let at_rest = Some(AtRest { key: key.map(|key| key.to_string()), other_key_bytes });
        let held = delivery.held();
        let drained = !admission.state().is_in_service();
        let facts = facts.get();
        let certificates = facts.certificates.clone();
        let config_hash = facts.config_hash(&cluster.members());
        let level = holdfast_core::queue::feature_level::NEWEST;
        let level_held = holdfast_control::operations::upgrade_hold::is_held(&intake.queue());
        let counters = delivery.counters();
        let activity = NodeActivity {
            sessions: sessions.sessions(),
            accepted: counters.accepted_messages.get(),
            refused: counters.refusals(),
            deferred: counters.deferred.get(),
        };
        let outputs = [
            ("mail_log", delivery.log().state()),
            ("diagnostics", diagnostics::state()),
            ("trace_journal", delivery.log().journal_state()),
        ];
        let mut fleet_problems =
            cluster.leading().map(|_| fleet_health::problems(&intake.queue())).unwrap_or_default();
        let awaited = intake.handles.shared_settings.awaited_names();
        let mut jobs = BTreeMap::new();
        for (name, state) in background.states().into_iter().filter(|(_, it)| *it != JobState::default()) {
            fleet_problems.extend(state.problem(name));
            jobs.insert(name.into(), state);
        }
        let link = facts.config.as_ref().map(|Config { fleet, .. }| {
            let own = cluster.members().remove(&cluster.id());
            NodeLink {
                address: own.and_then(|own| fleet.link_address(host_of(&own.address))).unwrap_or_default(),
                region: fleet.region.clone(),
                public: fleet.public.clone(),
                refusals: intake.handles.fleet.link().refusals(),
            }
        });
        let forks = forks.problems(cluster, &intake.queue());
        let status = NodeStatus {
            filter: facts.config.as_ref().and_then(|config| filter(&intake, counters, config)),
            machine: holdfast_base::machine::id().into(),
            link,
            egress,
            why_not,
            scrub,
            at_rest,
            level,
            tags: holdfast_core::queue::known_tags::all(),
            level_held,
            held,
            drained,
            certificates,
            acme: Option::clone(&facts.acme.get()),
            config_hash,
            hostname,
            version: version(),
            settings: facts.settings.clone(),
            why_unsigned: delivery.signing_key().and_then(Result::err),
            signing_failure: intake
                .signing_failure()
                .or_else(|| delivery.config().signing.why_locked(&intake.queue())),
            why_unverifiable: delivery.config().signing.why_unverifiable(&intake.queue()),
            block_list_problems: intake.block_list_problems(),
            reload_failures: facts.failures.values().cloned().collect(),
            risks: facts.risks.clone(),
            unnamed_host: facts.unnamed_host.clone(),
            activity: Some(activity),
            looks_up_names: config.resolver.trials().demand().is_needed(),
            resolved_name: config.resolver.trials().demand().last_resolved,
            symptoms: intake.handles.health.symptoms(),
            stalled_s: delivery.pulse().stalled_s(),
            outputs: outputs.map(|(name, state)| (name.into(), state)).into(),
            reach: Arc::unwrap_or_clone(delivery.reach()),
            model: Some(intake.handles.model.state()),
            jobs,
            fleet_problems,
            forks,
            awaited,
            steering: steering.beacon().map(Box::new),
        };
        status.encode()
    });
}

fn filter(intake: &Intake, counters: &Counters, config: &Config) -> Option<FilterStatus> {
    let scanners = intake.handles.scanners.health();
    let usage = intake.queue().quarantine_usage(None);
    let defers_mail = intake.handles.scanners.defers_mail(&intake.queue());
    (!scanners.is_empty() || usage.items > 0).then(|| FilterStatus {
        scanners,
        defers_mail,
        judged: counters.judged(),
        quarantined: usage.items,
        quarantine_bytes: usage.bytes,
        quarantine_bytes_max: intake.quarantine_room(config.quarantine.max_bytes.0).bound_bytes(usage.bytes),
    })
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
