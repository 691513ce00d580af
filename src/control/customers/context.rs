//! The service on one node: its settings, and the reading and committing of records.

use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::future::BoxFuture;
use holdfast_base::clock;
use holdfast_base::config::filter::FilterSection;
use holdfast_base::reloadable::Reloadable;
use holdfast_base::sync::lock;
use holdfast_cluster::ClusterReport;
use holdfast_core::smtp::address::Mailbox;
use holdfast_tenancy::customer_search::CustomerSearch;
use holdfast_tenancy::elsewhere::Elsewhere;
use holdfast_tenancy::logo::Logo;
use holdfast_tenancy::mail::Mail;
use holdfast_tenancy::site::Site;
use holdfast_tenancy::{Effects, ServiceError, ServiceResult, Transaction, View, sentence};

use super::login_limits::LoginLimits;
use super::sending_offer::SendingOffer;
use crate::operations::context::Operations;
use crate::operations::error::OperationError;
use crate::operations::records::{Committed, Notice, RecordChange};

/// Attempts at a change that keeps losing races.
const ATTEMPTS_MAX: u32 = 16;
/// Growth of the longest random pause with each lost race.
const PAUSE_STEP_MS: u32 = 15;

/// The answer to every request while this node has no leader or no quorum.
const NO_QUORUM: &str = "There is a fault on our side: this node cannot reach the rest of the cluster, so mail \
                         may be delayed. Nothing was changed. Try again shortly.";

/// The answer to every request while the fleet has no primary that this node can reach.
const NO_PRIMARY: &str = "There is a fault on our side: the datacenter that keeps the settings cannot be \
                                     reached. Our other datacenters go on relaying mail. Nothing was changed. Try \
                                     again shortly.";
/// Age at which the other clusters are asked again for their waiting mail.
const ELSEWHERE_AGE_MAX: Duration = Duration::from_secs(1);

/// The settings of the service, from `[panel]`.
#[derive(Clone, Debug)]
pub struct ServiceSettings {
    /// The service's address, name and support contact.
    pub site: Site,
    /// Its logo.
    pub logo: Option<Logo>,
    /// The sender of the service's mail.
    pub sender: Mailbox,
    /// The names that customers publish as MX; empty for the nodes' own names.
    pub mx: Vec<String>,
    /// `[smtp] max_message_bytes`, which customers must know.
    pub max_message_bytes: u64,
    /// `[panel] routing_needs_consent`.
    pub routing_needs_consent: bool,
    /// The service's part in outgoing mail; `None` without a listener for customers.
    pub offer: Option<SendingOffer>,
}

/// The entry point of the panel and its API on one node.
pub struct Service {
    pub(super) operations: Arc<Operations>,
    pub(super) logins: LoginLimits,
    /// Held while a request makes a key or scans the queue, so that such work takes one core at most.
    pub(super) heavy_work: tokio::sync::Mutex<()>,
    /// Held while evidence is made or a day's log is fetched, which bounds their memory.
    pub(super) reporting: tokio::sync::Mutex<()>,
    /// Locked before the queue.
    pub(super) search: std::sync::Mutex<CustomerSearch>,
    settings: Reloadable<ServiceSettings>,
    /// The last poll of [`Service::watch_members`].
    pub(super) last_report: Reloadable<Option<ClusterReport>>,
    /// True if neither this cluster nor another of its fleet took mail at that poll.
    pub(super) accepts_no_mail: Reloadable<bool>,
    /// The mail that waits in the fleet's other clusters, and the time at which it was counted.
    elsewhere: Reloadable<Elsewhere>,
    counted_at: tokio::sync::Mutex<Option<Instant>>,
}

/// One attempt at a change. It is type-erased so that the commit loop is compiled once.
type Step<'s> = dyn FnMut(&mut Transaction<'_>) -> ServiceResult<()> + Send + 's;

impl Service {
    /// Creates the service.
    pub fn new(operations: Arc<Operations>, settings: ServiceSettings) -> Arc<Service> {
        Arc::new(Service {
            operations,
            logins: LoginLimits::default(),
            reporting: tokio::sync::Mutex::default(),
            heavy_work: tokio::sync::Mutex::default(),
            search: std::sync::Mutex::default(),
            settings: Reloadable::new(settings),
            last_report: Reloadable::new(None),
            accepts_no_mail: Reloadable::new(false),
            elsewhere: Reloadable::default(),
            counted_at: tokio::sync::Mutex::default(),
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

    /// Returns this node's `[filter]`.
    pub(super) fn filter_section(&self) -> Arc<FilterSection> {
        self.operations.handles.scanners.section()
    }

    /// Waits until this node has every change that was confirmed on any node.
    pub(super) async fn catch_up(&self) -> ServiceResult<()> {
        self.count_elsewhere().await;
        self.operations.read_barrier().await.map_err(|error| match error {
            OperationError::NoPrimary(_) => error.into(),
            _ => ServiceError::Unavailable(NO_QUORUM.into()),
        })
    }

    /// Renews, on a fleet's primary, the counts of the other clusters' waiting mail.
    async fn count_elsewhere(&self) {
        if lock(&self.operations.queue).own_primacy().is_none() {
            return;
        }
        let mut counted_at = self.counted_at.lock().await;
        if counted_at.is_none_or(|at| at + ELSEWHERE_AGE_MAX <= clock::now()) {
            self.elsewhere.set(Box::pin(self.operations.waiting_elsewhere(&self.elsewhere.get())).await);
            *counted_at = Some(clock::now());
        }
    }

    /// Runs `read` on this node's records while the queue is locked.
    pub(super) fn read<T>(&self, read: impl FnOnce(&View<'_>) -> ServiceResult<T>) -> ServiceResult<T> {
        self.view(read)
    }

    /// Does the same for a reading that cannot fail.
    pub(super) fn view<T>(&self, read: impl FnOnce(&View<'_>) -> T) -> T {
        let elsewhere = self.elsewhere.get();
        let queue = lock(&self.operations.queue);
        read(&View::new(&queue, clock::wall()).with(&elsewhere))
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
                let (effects, notice) = self.prepare(step)?;
                if effects.is_empty() && notice.is_none() {
                    return Ok(None);
                }
                let Effects { seen, writes, route, mailboxes, log_lines, counted, .. } = effects;
                match self
                    .operations
                    .commit_records(RecordChange { seen, writes, route, mailboxes, notice })
                    .await
                {
                    Ok(committed) => {
                        log_lines.iter().for_each(|line| tracing::info!("{line}"));
                        counted
                            .iter()
                            .for_each(|it| self.operations.delivery.counters().count_customer_event(*it));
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

    fn prepare(&self, step: &mut Step<'_>) -> ServiceResult<(Effects, Option<Notice>)> {
        let mut seed = [0; 32];
        aws_lc_rs::rand::fill(&mut seed)
            .map_err(|_| ServiceError::Unavailable("This node has no random numbers.".into()))?;
        let elsewhere = self.elsewhere.get();
        let queue = lock(&self.operations.queue);
        let mut tx = Transaction::new(View::new(&queue, clock::wall()).with(&elsewhere), seed)?;
        step(&mut tx)?;
        let mail = tx.take_mail();
        let settings = self.settings();
        let compose =
            |mail: Mail| mail.compose(&tx, &settings.sender, &settings.site, settings.logo.as_ref());
        let notice = mail.map(compose).transpose()?;
        Ok((tx.finish(), notice))
    }
}

/// Refuses while the cluster's feature level is below `level`, because an older node would misread the change.
pub(super) fn require_level(view: &View<'_>, level: u8) -> ServiceResult<()> {
    let refusal = || ServiceError::Unavailable("The service is being upgraded. Try again later.".into());
    (view.queue().level() >= level).ok_or_else(refusal)
}

impl From<OperationError> for ServiceError {
    fn from(error: OperationError) -> ServiceError {
        match error {
            OperationError::NotFound(_) => ServiceError::NotFound,
            OperationError::Conflict(_) => ServiceError::Changed,
            OperationError::Invalid(text) | OperationError::Refused(text) => {
                ServiceError::Refused(sentence(&text))
            }
            OperationError::NoPrimary(_) => ServiceError::Unavailable(NO_PRIMARY.into()),
            OperationError::LevelTooLow(_) | OperationError::Unreadable(_) => {
                ServiceError::Unavailable(sentence(&error.to_string()))
            }
            OperationError::OutcomeUnknown(_) | OperationError::Incomplete(_) => ServiceError::Unconfirmed,
            OperationError::NotARequest(_) | OperationError::NotOperator | OperationError::NoFleet(_) => {
                ServiceError::Refused(sentence(&error.to_string()))
            }
            OperationError::Restoring => {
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

impl From<ServiceError> for OperationError {
    fn from(error: ServiceError) -> OperationError {
        match error {
            ServiceError::Unconfirmed => {
                OperationError::OutcomeUnknown("the outcome is unknown: repeat the command".into())
            }
            ServiceError::Unavailable(text) => OperationError::Incomplete(text),
            ServiceError::Unreadable => OperationError::Incomplete(error.to_string()),
            other => OperationError::Refused(other.to_string()),
        }
    }
}
