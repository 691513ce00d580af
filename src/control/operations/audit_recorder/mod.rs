//! Records acts in the audit log: once before they take effect, and again with their outcome.
//!
//! An event that cannot be committed waits in the spool. A crash leaves an act without an outcome,
//! never an effect without a record. The closing record also holds the old and new values.
//!
//! An act that removes, holds or returns messages has a third record in between, which counts those
//! that it is about to change. `audit` shows the node that carried an act out, and the time by that
//! node's clock. `--json` has the columns as keys, and the values in `changes`.
//!
//! | outcome | `messages` counts those that were |
//! | --- | --- |
//! | `done` | retried, removed, held or returned |
//! | `failed` | changed before the failure |
//! | `interrupted` | known to have been changed |
//! | `unfinished` | selected |
//!
//! Records name no mailbox, except that `panel invite` records the new account's address. The mail
//! log names the recipients and the operator, but a bounce does not. It reports a removal before
//! the commit; if that fails, `removal by NAME not confirmed` follows, and the message may still be
//! queued. `store` commands and a node's own renewal of its certificate are not recorded.

pub mod changes;

use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::future::BoxFuture;
use holdfast_base::background::{Background, IDLE_PAUSE, RunsOn};
use holdfast_base::clock;
use holdfast_base::sync::lock;
use holdfast_base::tls::operator::{Operator, Role};
use holdfast_cluster::{Bytes, Cluster, Fence, ProposeError, blocking};
use holdfast_core::queue::answer::CommandResult;
use holdfast_core::queue::tables::audit::{AuditEvent, EVENT_BYTES_MAX, FLOOD_DAYS, FLOOD_RECORDS, Stage};
use holdfast_core::queue::{Command, Queue, feature_level};
use holdfast_relay::deliver::leader_actions::operator::Actor;

use super::audit_spool::AuditSpool;
use super::error::OperationError;

/// Time for a commit that an act cannot do without.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(15);
/// Time for any other commit, before its event is spooled.
const SPOOL_AFTER: Duration = Duration::from_secs(1);
const FLUSH_INTERVAL: Duration = Duration::from_millis(500);
/// Most spooled events in one log entry.
const EVENTS_PER_ENTRY: usize = 128;
const NAME_BYTES_MAX: usize = 260;
/// The rest of an event's texts, after the name and the role.
const ACTION_BYTES_MAX: usize = EVENT_BYTES_MAX - NAME_BYTES_MAX - 40;
/// The part of an action that a closing record repeats before the changes.
const REPEATED_BYTES_MAX: usize = 120;
/// Stands between an action and its changes.
const CHANGES_MARK: &str = " => ";
/// Most records for the changes of one act.
const CHANGE_RECORDS_MAX: usize = 64;

/// The part of the cluster that an act depends on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scope {
    /// This node alone. The act goes ahead even if its record has to wait in the spool.
    Node,
    /// A quorum. The act begins only once its record is committed.
    Quorum,
    /// A quorum that this node leads.
    Leader,
}

/// This node's writer of the audit log.
pub struct AuditRecorder {
    cluster: Cluster,
    queue: Arc<Mutex<Queue>>,
    spool: Arc<AuditSpool>,
}

impl AuditRecorder {
    /// Opens the spool in `data_dir` and starts the task that empties it.
    pub fn start(
        cluster: Cluster,
        queue: Arc<Mutex<Queue>>,
        data_dir: &Path,
        background: &Background,
    ) -> Arc<AuditRecorder> {
        let recorder =
            Arc::new(AuditRecorder { cluster, queue, spool: Arc::new(AuditSpool::open(data_dir)) });
        let weak = Arc::downgrade(&recorder);
        background.start("audit_spool", RunsOn::Node, &weak, |weak, job| async move {
            while let Some(recorder) = weak.upgrade() {
                recorder.commit(None, COMMIT_TIMEOUT).await;
                job.rest(if recorder.spooled().is_empty() { IDLE_PAUSE } else { FLUSH_INTERVAL }).await;
            }
            job.finish();
        });
        recorder
    }

    /// Records that `operator` is about to do `action`.
    ///
    /// # Errors
    /// If `scope` is not available or the log is flooded. The act must then not be carried out.
    pub async fn begin(
        self: &Arc<Self>,
        operator: &Operator,
        action: &str,
        scope: Scope,
    ) -> Result<Act, OperationError> {
        if scope == Scope::Leader && self.cluster.leading().is_none() {
            return Err(OperationError::NotLeader);
        }
        if operator.role < Role::Admin && lock(&self.queue).audit_log().is_flooded(FLOOD_RECORDS, unix_ms()) {
            return Err(OperationError::Refused(format!(
                "the audit log took {FLOOD_RECORDS} records within {FLOOD_DAYS} days, so only admins may add \
                 more for now: look for a runaway script in `holdfast audit`"
            )));
        }
        let started = started(self.cluster.id(), operator, action);
        let actor = Actor::new(&started.operator);
        let recorder = self.clone();
        let changes = Mutex::default();
        let act = Act { recorder, started: started.clone(), actor, changes, is_finished: false };
        if scope == Scope::Node || !self.has_log() {
            self.record(started).await;
        } else if !self.commit(Some(started), COMMIT_TIMEOUT).await {
            // The record may yet be committed, so it gets an outcome.
            let error = ProposeError::NotTaken.into();
            act.finish(Some(&error)).await;
            return Err(error);
        }
        Ok(act)
    }

    /// Returns the events that wait in this node's spool.
    pub fn spooled(&self) -> Vec<AuditEvent> {
        self.spool.events()
    }

    fn has_log(&self) -> bool {
        lock(&self.queue).level() >= feature_level::AUDIT
    }

    /// Commits an event, or else spools it.
    fn record(&self, event: AuditEvent) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            if self.cluster.leader().is_some() && self.commit(Some(event.clone()), SPOOL_AFTER).await {
                return;
            }
            add_to_spool(self.spool.clone(), event).await;
        })
    }

    /// Proposes the oldest spooled events, followed by `event`. Returns true if they are committed.
    fn commit(&self, event: Option<AuditEvent>, timeout: Duration) -> BoxFuture<'_, bool> {
        Box::pin(async move {
            let mut spooled = self.spool.events();
            spooled.truncate(EVENTS_PER_ENTRY);
            let events: Vec<AuditEvent> = spooled.iter().cloned().chain(event).collect();
            // An older leader would append a command that it cannot read, and stop.
            if events.is_empty() || !self.has_log() {
                return false;
            }
            let command = Command::Audit { events }.encode().into();
            let deadline = clock::after(timeout);
            let proposed = self.cluster.propose(command, Bytes::new(), Fence::Any, false, deadline).await;
            let is_done =
                proposed.is_ok_and(|done| CommandResult::decode(&done.outcome) == Some(CommandResult::Done));
            if is_done && !spooled.is_empty() {
                let spool = self.spool.clone();
                drop(blocking(move || spool.remove(&spooled)).await);
            }
            is_done
        })
    }
}

/// Proof that an act was recorded as started. Dropping it records an interruption.
pub struct Act {
    recorder: Arc<AuditRecorder>,
    started: AuditEvent,
    pub(super) actor: Actor,
    changes: Mutex<Vec<String>>,
    is_finished: bool,
}

impl Act {
    /// Refuses an operation on messages whose request was classified as a read.
    pub(crate) fn required(act: Option<&Act>) -> Result<&Act, OperationError> {
        act.ok_or_else(|| OperationError::Refused("the request was not recorded".into()))
    }

    /// Returns the operator's name.
    pub(super) fn operator(&self) -> &str {
        &self.started.operator
    }

    /// Records how many messages are about to change, so that a crash does not lose their number.
    pub(super) async fn selected(&self, messages: usize) {
        if messages > 0 {
            self.recorder
                .record(AuditEvent { messages: messages as u64, ..self.event(Stage::Selected) })
                .await;
        }
    }

    /// Sets the old and new values for the closing record, as [`changes`] words them.
    pub(crate) fn set_changes(&self, changes: impl IntoIterator<Item = String>) {
        *lock(&self.changes) = changes.into_iter().map(|change| without_local_parts(&change)).collect();
    }

    /// Records the outcome. An error's text is left out, because it may quote an address.
    pub async fn finish(mut self, error: Option<&OperationError>) {
        self.is_finished = true;
        // A task of its own records all parts even if the request is cancelled.
        drop(tokio::spawn(self.close(outcome(error))).await);
    }

    /// Records the closing event. Changes that it has no room for follow as acts of their own.
    fn close(&self, stage: Stage) -> BoxFuture<'static, ()> {
        let recorder = self.recorder.clone();
        let closing = self.event(stage);
        let first = changes_prefix(&closing.action);
        let later = format!(
            "{} (continued){CHANGES_MARK}",
            closing.action.split([':', ' ']).next().unwrap_or_default()
        );
        let [first_bytes, later_bytes] =
            [&first, &later].map(|prefix| ACTION_BYTES_MAX.saturating_sub(prefix.len()));
        let parts = changes::pack(&lock(&self.changes), first_bytes, later_bytes, CHANGE_RECORDS_MAX);
        Box::pin(async move {
            let mut parts = parts.into_iter();
            let text = |prefix: &str, part: String| printable(&format!("{prefix}{part}"), ACTION_BYTES_MAX);
            let action = parts.next().map_or(closing.action.clone(), |part| text(&first, part));
            recorder.record(AuditEvent { action, ..closing.clone() }).await;
            for part in parts {
                let action = text(&later, part);
                recorder.record(AuditEvent { act: new_act(), action, messages: 0, ..closing.clone() }).await;
            }
        })
    }

    fn event(&self, stage: Stage) -> AuditEvent {
        AuditEvent { stage, unix_ms: unix_ms(), messages: self.actor.messages(), ..self.started.clone() }
    }
}

impl Drop for Act {
    fn drop(&mut self) {
        if !self.is_finished
            && let Ok(runtime) = tokio::runtime::Handle::try_current()
        {
            runtime.spawn(self.close(Stage::Interrupted));
        }
    }
}

/// Records the acts on a node that has not opened its log. [`AuditRecorder`] commits them later.
#[derive(Clone)]
pub struct StartupRecorder {
    node: u64,
    spool: Arc<AuditSpool>,
}

impl StartupRecorder {
    /// Opens the spool in the data directory of `node`.
    pub fn open(node: u64, data_dir: &Path) -> StartupRecorder {
        StartupRecorder { node, spool: Arc::new(AuditSpool::open(data_dir)) }
    }

    /// Records `action`, runs `work`, and records its outcome.
    ///
    /// # Errors
    /// Those of `work`.
    pub async fn record<T>(
        &self,
        operator: &Operator,
        action: &str,
        work: BoxFuture<'_, Result<T, OperationError>>,
    ) -> Result<T, OperationError> {
        let started = started(self.node, operator, action);
        add_to_spool(self.spool.clone(), started.clone()).await;
        let result = work.await;
        let ended = AuditEvent { stage: outcome(result.as_ref().err()), unix_ms: unix_ms(), ..started };
        add_to_spool(self.spool.clone(), ended).await;
        result
    }
}

/// Returns the start of a closing record that has changes.
fn changes_prefix(action: &str) -> String {
    printable(action, REPEATED_BYTES_MAX) + CHANGES_MARK
}

/// Returns the old and new values in the `closing` text of an act that began as `action`.
pub(super) fn changes_in<'a>(action: &str, closing: &'a str) -> Option<&'a str> {
    closing.strip_prefix(&changes_prefix(action))
}

fn new_act() -> u64 {
    (u64::from(clock::random()) << 21) ^ u64::from(clock::random())
}

/// Returns the first event of a new act.
fn started(node: u64, operator: &Operator, action: &str) -> AuditEvent {
    AuditEvent {
        act: new_act(),
        stage: Stage::Started,
        unix_ms: unix_ms(),
        node,
        operator: printable(&operator.name, NAME_BYTES_MAX),
        role: operator.role.to_string(),
        action: printable(action, ACTION_BYTES_MAX),
        messages: 0,
    }
}

fn outcome(error: Option<&OperationError>) -> Stage {
    use OperationError::{Cancelled, Incomplete, OutcomeUnknown};
    match error {
        None => Stage::Done,
        Some(Cancelled | Incomplete(_) | OutcomeUnknown(_)) => Stage::Interrupted,
        Some(_) => Stage::Failed,
    }
}

/// Spools an event, or else writes it to the diagnostics.
async fn add_to_spool(spool: Arc<AuditSpool>, event: AuditEvent) {
    let AuditEvent { operator, action, stage, messages, .. } = event.clone();
    if let Err(error) | Ok(Err(error)) = blocking(move || spool.add(event)).await {
        let stage = stage.word();
        tracing::error!(operator, action, stage, messages, %error, "an audit event cannot be spooled");
    }
}

/// Wall time in milliseconds, as audit events and revocations state it.
pub fn unix_ms() -> u64 {
    clock::wall().timestamp_millis().try_into().unwrap_or(0)
}

/// Replaces the local part of each address with `*`, because records outlive the mail.
pub(crate) fn without_local_parts(action: &str) -> String {
    let mask = |word: &str| word.rsplit_once('@').map_or(word.into(), |(_, domain)| format!("*@{domain}"));
    action.split(' ').map(mask).collect::<Vec<String>>().join(" ")
}

/// Replaces control characters, and cuts `text` to `bytes_max`.
fn printable(text: &str, bytes_max: usize) -> String {
    let text = text.replace(char::is_control, "?");
    if text.len() <= bytes_max {
        return text;
    }
    let end = (0..=bytes_max - 3).rfind(|end| text.is_char_boundary(*end)).unwrap_or(0);
    format!("{}...", &text[..end])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn p3_recorded_text_is_short_printable_and_names_no_mailbox() {
        assert_eq!(without_local_parts("remove a@b@c.example --all"), "remove *@c.example --all");
        assert_eq!(printable("a\n\u{1b}[2J", 9), "a??[2J");
        assert_eq!(printable("ééééé", 8), "éé...");
    }
}
