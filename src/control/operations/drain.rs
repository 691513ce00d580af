//! Takes a node out of service for maintenance, and back. A restart also ends the drain.
//!
//! A drained node admits no clients and leads only if no other node is as fit (`succession.rs`).
//! It still votes and keeps its replicas.
//!
//! `/ready` fails at once, and clients get 421 after `[smtp] stop_delay`. A client that is still
//! sending a message gets up to 100 s to finish.

use std::collections::BTreeSet;
use std::time::Duration;

use holdfast_base::clock;
use holdfast_relay::receive::limits::admission::AdmissionState;

use super::context::Operations;
use super::error::OperationError;
use super::node_status::NodeStatus;
use super::problems;

/// Time for sessions to end and leadership to move, after clients are no longer admitted.
const IDLE_TIMEOUT: Duration = Duration::from_secs(120);
/// Pause between checks of sessions and leadership.
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// Longest pause between progress reports.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(10);
/// Time for the start's checks, which read files and can hang on a frozen disk.
const START_CHECK_TIMEOUT: Duration = Duration::from_secs(20);

/// The work that keeps a draining node from being idle.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DrainProgress {
    /// Open SMTP sessions.
    pub sessions: usize,
    /// True while the node leads.
    pub leads: bool,
}

impl Operations {
    /// Stops admitting clients, and waits until all sessions have ended and another node leads.
    ///
    /// # Errors
    /// If the node does not become idle. Without `force`, also if the cluster needs it or it could not
    /// start again.
    pub async fn drain(
        &self,
        force: bool,
        progress: &(dyn Fn(DrainProgress) + Sync),
    ) -> Result<(), OperationError> {
        let admission = &self.readiness.admission;
        let id = self.cluster.id();
        let is_new = !admission.state().is_drained();
        let refuse = |why| {
            OperationError::Refused(format!(
                "once node {id} is stopped, {why}; bring others back first, or --force"
            ))
        };
        let must_stay = |why| {
            format!(
                "do not stop node {id}, which would not start again: {why}\nCorrect that first, or say --force"
            )
        };
        if !force {
            self.check_start().await.map_err(|why| OperationError::Refused(must_stay(why)))?;
        }
        if is_new && !force {
            self.may_be_stopped().await.map_err(refuse)?;
        }
        if !admission.drain() {
            return Err(OperationError::Refused(format!("node {id} stops")));
        }
        // Another node may have been drained concurrently; from here on each sees the other.
        if is_new
            && !force
            && let Err(why) = self.may_be_stopped().await
        {
            admission.reopen();
            return Err(refuse(why));
        }
        self.wait_until_idle(progress).await?;
        // The wait can take minutes, in which the files may have changed.
        if !force && let Err(why) = self.check_start().await {
            return Err(OperationError::Incomplete(format!(
                "{}. It is drained until `node resume {id}`",
                must_stay(why)
            )));
        }
        Ok(())
    }

    /// Runs the checks of a start on the files as they are now.
    ///
    /// # Errors
    /// The first obstacle.
    pub async fn check_start(&self) -> Result<(), String> {
        let check = self.facts.get().start_check.clone().ok_or("it has not finished starting")?;
        // A runtime would wait at its end for a blocking task that hangs.
        let (tell, told) = tokio::sync::oneshot::channel();
        let runtime = tokio::runtime::Handle::current();
        let thread = std::thread::Builder::new().name("start-check".into()).spawn(move || {
            let _within = runtime.enter();
            drop(tell.send(check()));
        });
        thread.map_err(|error| error.to_string())?;
        match tokio::time::timeout(START_CHECK_TIMEOUT, told).await {
            Ok(result) => result.map_err(|_| "its check broke off")?,
            Err(_) => Err(format!("its files did not open within {} s", START_CHECK_TIMEOUT.as_secs())),
        }
    }

    async fn wait_until_idle(&self, progress: &(dyn Fn(DrainProgress) + Sync)) -> Result<(), OperationError> {
        let id = self.cluster.id();
        let mut reported = None;
        let mut deadline = None;
        loop {
            let state = self.readiness.admission.state();
            let sessions = self.readiness.sessions.sessions();
            let leads = self.cluster.leading().is_some();
            let now = clock::now();
            if !state.is_drained() {
                return Err(OperationError::Conflict(format!("node {id} was resumed meanwhile, or stops")));
            }
            if state == AdmissionState::Drained {
                if sessions == 0 && !leads && !self.delivery.has_open_hand_offs() {
                    return Ok(());
                }
                if now > *deadline.get_or_insert(now + IDLE_TIMEOUT) {
                    let still = match leads {
                        true => {
                            "still leads: no other node is as fit, or a delivery under way does not end. It goes on trying"
                        }
                        false if sessions > 0 => "still has sessions that do not end",
                        false => "still waits for a server's reply to a message that it has sent",
                    };
                    return Err(OperationError::Incomplete(format!(
                        "node {id} takes no mail any more, but {still}"
                    )));
                }
            }
            let left = DrainProgress { sessions, leads };
            if reported.is_none_or(|(before, at)| before != left || now > at + PROGRESS_INTERVAL) {
                reported = Some((left, now));
                progress(left);
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Admits clients again.
    ///
    /// # Errors
    /// If the node is stopping.
    pub fn resume(&self) -> Result<(), OperationError> {
        if self.readiness.admission.reopen() {
            Ok(())
        } else {
            Err(OperationError::Refused(format!("node {} stops", self.cluster.id())))
        }
    }

    /// Checks that the cluster can do all that it does now, without this node and those already drained.
    async fn may_be_stopped(&self) -> Result<(), String> {
        let report = self.cluster.report().await;
        let drained = report.nodes.keys().copied().filter(|id| NodeStatus::is_drained(&report, *id));
        let gone: BTreeSet<u64> = drained.chain([self.cluster.id()]).collect();
        self.cluster.can_do_without(&gone).await?;
        let failing = problems::list(&problems::statuses(&report));
        let failing = Vec::from_iter(failing.into_iter().filter(|it| it.work().is_some()));
        // Stopping a node is the way to mend it.
        if let Some(first) =
            failing.first().filter(|_| !failing.iter().any(|it| it.node == self.cluster.id()))
        {
            let gone = gone.into_iter().chain(failing.iter().map(|it| it.node)).collect();
            let needed = |_| format!("mail depends on node {}, and {}", first.node, first.text);
            self.cluster.can_do_without(&gone).await.map_err(needed)?;
        }
        let own = NodeStatus::of_member(&report, self.cluster.id());
        let others = NodeStatus::of_others(&report, self.cluster.id());
        own.and_then(|own| own.only_one_able(&others))
            .map_or(Ok(()), |it| Err(format!("no node can {}", it.words())))
    }
}
