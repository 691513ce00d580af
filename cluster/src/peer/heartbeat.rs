//! Sends heartbeats to one follower over a lasting connection, and logs late answers.
//!
//! openraft sends no heartbeat while one is in flight, so a follower whose answers are late would
//! stop hearing its leader. Each call therefore ends after one interval. A separate task owns the
//! connection, which survives late answers and slow handshakes. A late answer is never taken for
//! the answer to a newer heartbeat.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::{Duration, Instant};

use openraft::raft::{AppendEntriesRequest, AppendError, AppendResult};
use tokio::sync::{mpsc, oneshot};

use super::append_connection::AppendConnection;
use super::client::LocalNode;
use crate::clock;
use crate::limits::APPEND_TIMEOUT;
use crate::raft::types::TypeConfig;

/// Unanswered heartbeats at which the connection is replaced. openraft's follower reads no further.
const HEARTBEATS_IN_FLIGHT_MAX: usize = 64;
/// Shortest time between two warnings about one follower.
const WARNING_INTERVAL: Duration = Duration::from_secs(30);

type Answer = Result<AppendResult<TypeConfig>, String>;

struct Heartbeat {
    request: AppendEntriesRequest<TypeConfig>,
    /// Time after which the sender stops waiting.
    time_limit: Duration,
    answer: oneshot::Sender<Answer>,
}

/// Handle to a follower's heartbeat task. Dropping it ends the task.
pub(super) struct HeartbeatSender(mpsc::Sender<Heartbeat>);

impl HeartbeatSender {
    pub(super) fn spawn(local: Arc<LocalNode>, target: u64, address: String) -> HeartbeatSender {
        let (sender, heartbeats) = mpsc::channel(1);
        tokio::spawn(HeartbeatTask { target, heartbeats, late: LateAnswers::default() }.run(local, address));
        HeartbeatSender(sender)
    }

    /// Sends a heartbeat and waits up to `time_limit` for its answer. Safe to cancel.
    pub(super) async fn send(
        &self,
        request: AppendEntriesRequest<TypeConfig>,
        time_limit: Duration,
    ) -> Answer {
        let (answer, answered) = oneshot::channel();
        let exchange = async {
            self.0.send(Heartbeat { request, time_limit, answer }).await.map_err(|_| "shutting down")?;
            answered.await.map_err(|_| "connection closed")?
        };
        tokio::time::timeout(time_limit, exchange).await.map_err(|_| "no answer in time")?
    }
}

struct HeartbeatTask {
    target: u64,
    heartbeats: mpsc::Receiver<Heartbeat>,
    late: LateAnswers,
}

impl HeartbeatTask {
    async fn run(mut self, local: Arc<LocalNode>, address: String) {
        while let Some(first) = self.heartbeats.recv().await {
            if first.answer.is_closed() {
                continue;
            }
            match AppendConnection::open(&local, self.target, &address).await {
                Ok(connection) => {
                    if let Err(why) = self.exchange(connection, first).await {
                        tracing::debug!(node = self.target, why, "heartbeat connection ended");
                    }
                }
                Err(why) => drop(first.answer.send(Err(why))),
            }
        }
    }

    /// Pipelines heartbeats until the connection ends, so that a slow follower keeps hearing them.
    async fn exchange(&mut self, mut connection: AppendConnection, first: Heartbeat) -> Result<(), String> {
        let time_limit = first.time_limit;
        let mut next = Some(first);
        let mut waiting = VecDeque::new();
        loop {
            if let Some(heartbeat) = next.take().filter(|heartbeat| !heartbeat.answer.is_closed()) {
                if waiting.len() == HEARTBEATS_IN_FLIGHT_MAX {
                    self.warn_if_late(connection.waited(), time_limit);
                    return Err("too many unanswered heartbeats".into());
                }
                connection.send(heartbeat.request, APPEND_TIMEOUT).await?;
                waiting.push_back(heartbeat.answer);
            }
            tokio::select! {
                biased;
                received = connection.receive(APPEND_TIMEOUT), if !waiting.is_empty() => {
                    let took = received.as_ref().map_or(connection.waited(), |(_, took)| *took);
                    self.warn_if_late(took, time_limit);
                    let (answer, _) = received?;
                    let is_rejected = answer.is_err();
                    let waiter = match answer {
                        // A higher vote rejects all heartbeats, and only the newest is still awaited.
                        Err(AppendError::HigherVote(_)) => waiting.pop_back(),
                        _ => waiting.pop_front(),
                    };
                    if let Some(waiter) = waiter {
                        drop(waiter.send(Ok(answer)));
                    }
                    if is_rejected {
                        return Ok(());
                    }
                }
                heartbeat = self.heartbeats.recv() => match heartbeat {
                    Some(heartbeat) => next = Some(heartbeat),
                    None => return Ok(()),
                },
            }
        }
    }

    fn warn_if_late(&mut self, took: Duration, time_limit: Duration) {
        if let Some((late, slowest)) = self.late.record(took, time_limit, clock::now()) {
            tracing::warn!(
                node = self.target,
                late,
                slowest_ms = slowest.as_millis(),
                limit_ms = time_limit.as_millis(),
                "heartbeats are late: check that node's disk, load and network"
            );
        }
    }
}

/// Late answers since the last warning.
#[derive(Default)]
struct LateAnswers {
    count: u64,
    slowest: Duration,
    warned: Option<Instant>,
}

impl LateAnswers {
    /// Records a round trip. Returns the count and the slowest of the late ones if a warning is due.
    fn record(&mut self, took: Duration, time_limit: Duration, now: Instant) -> Option<(u64, Duration)> {
        if took > time_limit {
            self.count += 1;
            self.slowest = self.slowest.max(took);
        }
        if self.count == 0 || self.warned.is_some_and(|at| now < at + WARNING_INTERVAL) {
            return None;
        }
        self.warned = Some(now);
        Some((std::mem::take(&mut self.count), std::mem::take(&mut self.slowest)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::raft::types::Vote;

    #[tokio::test(start_paused = true)]
    async fn an_unanswered_heartbeat_does_not_hold_back_the_next() {
        let (sender, _unread) = mpsc::channel(1);
        let sender = HeartbeatSender(sender);
        let interval = Duration::from_millis(100);
        // The first waits for its answer, and the second for room.
        for _ in 0..2 {
            let vote = Vote::new_committed(1, 1);
            let request =
                AppendEntriesRequest { vote, prev_log_id: None, entries: Vec::new(), leader_commit: None };
            let answer = tokio::time::timeout(2 * interval, sender.send(request, interval)).await;
            assert!(answer.expect("the call ends after one interval").is_err());
        }
    }

    #[test]
    fn the_first_late_heartbeat_is_logged_at_once_and_the_next_are_summed() {
        let mut late = LateAnswers::default();
        let began = clock::now();
        let ms = Duration::from_millis;
        for (second, took, warning) in [
            (0, 100, None),
            (1, 150, Some((1, ms(150)))),
            (2, 400, None),
            (30, 200, None),
            (31, 5, Some((2, ms(400)))),
            (90, 5, None),
        ] {
            assert_eq!(late.record(ms(took), ms(100), began + ms(second * 1000)), warning, "at {second} s");
        }
    }
}
