//! Saves the mail of a history that gave way, once this node has joined the cluster's.
//!
//! `holdfast_cluster` notices the fork, and sets the log aside. This job then
//!
//! 1. gives the cluster each waiting message from after the fork, under the placement rule,
//!    and on hold if a change of its route was lost,
//! 2. repeats the old history's results, holds and releases for the mail from before it,
//! 3. commits the report, and
//! 4. erases the old log. One with damage stays for an export, until the report is acknowledged.
//!
//! Each step may be repeated, so after a crash or a failure the job begins again.
//!
//! | file | content |
//! | --- | --- |
//! | `mail`, `results` | the first two steps |
//! | `shared` | the point of the fork |
//! | `lost_changes` | the changes of settings that only the old history has |
//! | `sightings` | the record, in the cluster's history, of machines that have another |

mod lost_changes;
mod mail;
mod results;
mod shared;
mod sightings;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::{Context, ensure};
use holdfast_base::background::{Background, BackgroundJob, RunsOn};
use holdfast_base::clock;
use holdfast_cluster::{Bytes, Cluster, Fence, ProposeError, SetAsideLog, blocking};
use holdfast_core::queue::answer::CommandResult;
use holdfast_core::queue::tables::forks::{ForkReport, ForkStep, LOST_CHANGES_MAX};
use holdfast_core::queue::{Command, Queue, feature_level};
use holdfast_core::text::counted;
use holdfast_events::maillog::MailLog;
use holdfast_relay::receive::intake::Intake;
use holdfast_storage::log::offline::AmbiguousTail;

use self::shared::Shared;
use crate::stopped_log::survivor::Survivor;

/// Time for one proposal. The queue remembers an id for longer.
const PROPOSE_TIMEOUT: Duration = Duration::from_secs(30);
/// Pause after a failure. It doubles, because each try reads the whole old log.
const RETRY_PAUSES: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(60));
/// Time after which a step counts as hung. Reading a log of some terabytes takes hours.
const STEP_TIMEOUT: Duration = Duration::from_secs(24 * 3600);

/// The parts of a node that the job needs.
#[derive(Clone)]
pub(super) struct Merge {
    cluster: Cluster,
    intake: Arc<Intake>,
    log: Arc<MailLog>,
}

/// What this node says of forks in its status.
#[derive(Clone)]
pub(super) struct ForkStatus {
    has_old_log: Arc<AtomicBool>,
}

impl ForkStatus {
    /// True while this node keeps the log of a history that gave way.
    pub(super) fn has_old_log(&self) -> bool {
        self.has_old_log.load(Ordering::Relaxed)
    }

    /// Words what an operator must know. The leader also names the reports of all nodes.
    pub(super) fn problems(&self, cluster: &Cluster, queue: &Queue) -> Vec<String> {
        let refused = cluster.refused_leader().map(|leader| {
            format!(
                "its history differs from that of node {leader}, which it does not follow; it keeps its files. \
                 If a clone of a node is running, stop that, and save its mail with `holdfast store export`"
            )
        });
        let old_log = self.has_old_log().then(|| "it keeps the log of a history that gave way".to_string());
        let reports = queue.forks().reports().filter(|(_, it)| it.acknowledged_by.is_none());
        let reports = reports.filter(|_| cluster.leading().is_some()).map(|(id, it)| {
            if it.is_sighting(id) {
                return format!(
                    "the history has forked: a machine that acts as node {id} may have mail that the cluster \
                     lacks; run `holdfast cluster forks`"
                );
            }
            format!(
                "the history has forked: {} saved from node {}{}; run `holdfast cluster forks`",
                counted(it.saved, "message"),
                it.node,
                if it.lost_changes.is_empty() { "" } else { ", and changes of settings lost" },
            )
        });
        refused.into_iter().chain(old_log).chain(reports).collect()
    }
}

/// Begins to record sightings, and starts the job if this node has set a log aside. Only a start does that.
///
/// # Errors
/// If the data directory cannot be listed.
pub(super) fn start(
    cluster: &Cluster,
    intake: &Arc<Intake>,
    log: &Arc<MailLog>,
    background: &Background,
) -> anyhow::Result<ForkStatus> {
    let record = sightings::record(cluster.clone(), intake.clone());
    tokio::spawn(background.guard("fork_sightings", Box::pin(record)));
    let has_old_log = !cluster.set_aside_logs().context("listing the data directory")?.is_empty();
    let status = ForkStatus { has_old_log: Arc::new(has_old_log.into()) };
    if has_old_log {
        let merge = Merge { cluster: cluster.clone(), intake: intake.clone(), log: log.clone() };
        background.start("fork", RunsOn::Node, &(merge, status.clone()), run);
    }
    Ok(status)
}

async fn run((merge, status): (Merge, ForkStatus), job: BackgroundJob) {
    let (mut pause, pause_max) = RETRY_PAUSES;
    loop {
        job.begin_round(STEP_TIMEOUT);
        match merge.merge_all().await {
            Ok(0) => break,
            Ok(_) => pause = RETRY_PAUSES.0,
            Err(why) => {
                pause = (pause * 2).min(pause_max);
                job.fail_until(&format_args!("saving the mail of another history: {why:#}"), pause);
            }
        }
        job.rest(pause).await;
    }
    status.has_old_log.store(false, Ordering::Relaxed);
    job.finish();
}

impl Merge {
    /// Works on each old log. Returns the number of those that wait for an acknowledgment.
    async fn merge_all(&self) -> anyhow::Result<usize> {
        let mut kept = 0;
        for old in self.cluster.set_aside_logs()? {
            if !old.is_saved {
                let report = match self.report_of(&old) {
                    Some(report) => report,
                    None => self.merge(&old).await?,
                };
                if report.damaged > 0 && report.acknowledged_by.is_none() {
                    kept += 1;
                    continue;
                }
            }
            blocking(move || old.erase()).await?.context("erasing its log")?;
            tracing::info!("the log of the history that gave way is erased");
        }
        Ok(kept)
    }

    fn report_of(&self, old: &SetAsideLog) -> Option<ForkReport> {
        let queue = self.intake.queue();
        queue.forks().reports().find(|(id, _)| *id == old.id).map(|(_, report)| report.clone())
    }

    async fn merge(&self, old: &SetAsideLog) -> anyhow::Result<ForkReport> {
        ensure!(self.intake.queue().level() >= feature_level::FORKS, "the cluster's upgrade is not finished");
        let folder = old.folder();
        let keys = self.cluster.at_rest_keys();
        let read = move || Survivor::read(&folder, &keys, AmbiguousTail::Read, "[storage] key_file");
        let survivor = Arc::new(blocking(read).await??);
        // New ids need the cluster's time, and the comparisons its state.
        ensure!(self.cluster.read_barrier(PROPOSE_TIMEOUT).await, "this node is not up to date");
        let proven = self.cluster.last_shared_with(old)?.min(survivor.last.unwrap_or_default().index);
        let shared = Shared::after(proven, [&survivor.queue, &self.intake.queue()]);
        let mut report = ForkReport {
            node: self.cluster.id(),
            last_shared_index: proven.0,
            parted_by_unix_s: clock::unix_s(),
            ..ForkReport::default()
        };
        // The DSNs come before the results that they report.
        let doubled = self.save_mail(&survivor, shared, &mut report).await?;
        if survivor.is_damaged() {
            report.lost_changes = vec!["any number, because the old log is too damaged to tell".into()];
        } else {
            let results = self.apply_results(&survivor, shared).await?;
            report.settled = results.settled;
            report.twice = shared.waiting.map(|waiting| waiting.saturating_sub(results.sent_once) + doubled);
            let members = self.cluster.members();
            report.lost_changes = lost_changes::list(&survivor, (&self.intake.queue(), &members), shared);
            if results.released > 0 {
                report
                    .lost_changes
                    .push(format!("the hold of {} had ended", counted(results.released, "message")));
            }
        }
        for change in &report.lost_changes {
            tracing::warn!("lost with the history that gave way: {change}");
        }
        report.more_lost_changes = report.lost_changes.len().saturating_sub(LOST_CHANGES_MAX) as u64;
        report.lost_changes.truncate(LOST_CHANGES_MAX);
        report.reported_unix_s = clock::unix_s();
        // The old history may have unread reports of earlier forks. The own one ends the merge.
        let unread = survivor.queue.forks().reports();
        let unread = unread.filter(|(id, it)| it.acknowledged_by.is_none() && !it.is_sighting(*id));
        let reports = Vec::from_iter(
            unread.chain([(old.id, &report)]).map(|(id, it)| ForkStep::Report(id, it.clone())),
        );
        for step in reports {
            let result = self.propose(Command::Fork { step }, Bytes::new()).await?;
            ensure!(result == CommandResult::Done, "the cluster has refused the report: {result:?}");
        }
        tracing::warn!(
            saved = report.saved,
            damaged = report.damaged,
            "the cluster has the mail of the history that gave way; run `holdfast cluster forks`"
        );
        Ok(report)
    }

    /// Commits `command` under the placement rule.
    async fn propose(&self, command: Command, body: Bytes) -> anyhow::Result<CommandResult> {
        let deadline = clock::after(PROPOSE_TIMEOUT);
        let outcome =
            match self.cluster.propose(command.encode().into(), body, Fence::Any, true, deadline).await {
                Ok(proposed) => proposed.outcome,
                Err(ProposeError::Refused { outcome, .. }) => outcome,
                Err(error) => return Err(error.into()),
            };
        CommandResult::decode(&outcome).context("the leader's answer cannot be read")
    }
}
