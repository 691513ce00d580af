//! The service on one node: its settings, and the reading and committing of records.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use holdfast_cluster::ClusterReport;
use holdfast_core::smtp::address::Mailbox;
use holdfast_relay::clock;
use holdfast_relay::reloadable::Reloadable;
use holdfast_relay::sync::lock;
use holdfast_relay::tenancy::{Effects, ServiceError, ServiceResult, Transaction, View, sentence};

use super::login_limits::LoginLimits;
use crate::operations::context::Operations;
use crate::operations::error::OperationError;
use crate::operations::records::{Committed, Notice, RESTORING, RecordChange};

/// Attempts at a change that keeps losing races.
const ATTEMPTS_MAX: u32 = 16;
/// Growth of the longest random pause with each lost race.
const PAUSE_STEP_MS: u32 = 15;

/// The answer to every request while this node has no leader or no quorum.
const NO_QUORUM: &str = "There is a fault on our side: this node cannot reach the rest of the cluster, so mail \
                         may be delayed. Nothing was changed. Try again shortly.";

/// The settings of the service, from `[panel]`.
#[derive(Clone, Debug)]
pub struct ServiceSettings {
    /// The start of links, without a final slash.
    pub url: String,
    /// The sender of the service's mail.
    pub sender: Mailbox,
    /// The names that customers publish as MX; empty for the nodes' own names.
    pub mx: Vec<String>,
    /// `[smtp] max_message_bytes`, which customers must know.
    pub max_message_bytes: u64,
}

/// The entry point of the panel and its API on one node.
pub struct Service {
    pub(super) operations: Arc<Operations>,
    pub(super) logins: LoginLimits,
    settings: Reloadable<ServiceSettings>,
    /// The last poll of [`Service::watch_members`].
    pub(super) last_report: Reloadable<Option<ClusterReport>>,
}

/// One attempt at a change. It is type-erased so that the commit loop is compiled once.
type Step<'s> = dyn FnMut(&mut Transaction<'_>) -> ServiceResult<()> + Send + 's;

impl Service {
    /// Creates the service.
    pub fn new(operations: Arc<Operations>, settings: ServiceSettings) -> Arc<Service> {
        Arc::new(Service {
            operations,
            logins: LoginLimits::default(),
            settings: Reloadable::new(settings),
            last_report: Reloadable::new(None),
        })
    }

    /// Returns the settings.
    pub fn settings(&self) -> Arc<ServiceSettings> {
        self.settings.get()
    }

    /// Replaces the settings after a reload.
    pub fn set_settings(&self, settings: ServiceSettings) {
        self.settings.set(settings);
    }

    /// Waits until this node has every change that was confirmed on any node.
    pub(super) async fn catch_up(&self) -> ServiceResult<()> {
        self.operations.read_barrier().await.map_err(|_| ServiceError::Unavailable(NO_QUORUM.into()))
    }

    /// Runs `read` on this node's records while the queue is locked.
    pub(super) fn read<T>(&self, read: impl FnOnce(&View<'_>) -> ServiceResult<T>) -> ServiceResult<T> {
        let queue = lock(&self.operations.queue);
        read(&View::new(&queue, clock::wall()))
    }

    /// Runs `step` while the queue is locked, and commits its effects. A lost race runs it again.
    ///
    /// Returns the step's result, and the commit unless the step had no effect.
    pub(super) async fn commit<T: Send>(
        &self,
        mut step: impl FnMut(&mut Transaction<'_>) -> ServiceResult<T> + Send,
    ) -> ServiceResult<(T, Option<Committed>)> {
        let mut result = None;
        let committed = self.commit_step(&mut |tx| step(tx).map(|value| result = Some(value))).await?;
        Ok((result.expect("a commit follows a successful step"), committed))
    }

    fn commit_step<'a>(&'a self, step: &'a mut Step<'a>) -> BoxFuture<'a, ServiceResult<Option<Committed>>> {
        Box::pin(async move {
            for attempt in 1..=ATTEMPTS_MAX {
                let effects = self.prepare(step)?;
                if effects.is_empty() {
                    return Ok(None);
                }
                let Effects { seen, writes, route, mailboxes, mail, log_lines } = effects;
                let notice = mail.map(|mail| Notice {
                    sender: self.settings().sender.clone(),
                    recipient: mail.to,
                    subject: mail.subject,
                    body: mail.text,
                });
                match self
                    .operations
                    .commit_records(RecordChange { seen, writes, route, mailboxes, notice })
                    .await
                {
                    Ok(committed) => {
                        log_lines.iter().for_each(|line| tracing::info!("{line}"));
                        return Ok(Some(committed));
                    }
                    Err(OperationError::Conflict(_)) => {}
                    Err(error) => return Err(error.into()),
                }
                let pause_ms = clock::random() % (attempt * PAUSE_STEP_MS);
                tokio::time::sleep(Duration::from_millis(pause_ms.into())).await;
            }
            Err(ServiceError::TooMany(1))
        })
    }

    fn prepare(&self, step: &mut Step<'_>) -> ServiceResult<Effects> {
        let mut seed = [0; 32];
        aws_lc_rs::rand::fill(&mut seed)
            .map_err(|_| ServiceError::Unavailable("This node has no random numbers.".into()))?;
        let queue = lock(&self.operations.queue);
        let mut tx = Transaction::new(View::new(&queue, clock::wall()), seed)?;
        step(&mut tx)?;
        Ok(tx.finish())
    }
}

impl From<OperationError> for ServiceError {
    fn from(error: OperationError) -> ServiceError {
        match error {
            OperationError::NotFound(_) => ServiceError::NotFound,
            OperationError::Conflict(_) => ServiceError::Changed,
            OperationError::Invalid(text) | OperationError::Refused(text) => {
                ServiceError::Refused(sentence(&text))
            }
            OperationError::LevelTooLow(_) => ServiceError::Unavailable(sentence(&error.to_string())),
            OperationError::OutcomeUnknown(_) | OperationError::Incomplete(_) => ServiceError::Unavailable(
                "The change was not confirmed in time. Check whether it took effect before you repeat it."
                    .into(),
            ),
            OperationError::Unavailable(text) if text == RESTORING => {
                ServiceError::Unavailable("The service is being restored. Try again shortly.".into())
            }
            OperationError::NotLeader | OperationError::Unavailable(_) | OperationError::Cancelled => {
                ServiceError::Unavailable(
                    "This node cannot reach the rest of the cluster. Nothing was changed. Try again shortly."
                        .into(),
                )
            }
        }
    }
}
