//! The rounds of the primary's leader: reached limits, refusals and DNS records.
//!
//! | a domain's keys | its records are checked |
//! | --- | --- |
//! | one is pending, or lacks its record | after a tenth of that time: from 5 s to an hour |
//! | any other | daily, at a new leader, and when our addresses change |

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::{StreamExt, stream};
use holdfast_base::background::BackgroundJob;
use holdfast_base::clock;
use holdfast_base::sync::lock;
use holdfast_cluster::LogIndex;
use holdfast_core::queue::tables::sending::Refusal;
use holdfast_tenancy::dkim_keys::{DkimKeys, KeyState};
use holdfast_tenancy::domain::Domain;
use holdfast_tenancy::kind::Kind;
use holdfast_tenancy::sending::refusal_mail;
use holdfast_tenancy::sending::suspension::Suspension;
use holdfast_tenancy::{CustomerId, ServiceError, ServiceResult};

use crate::customers::context::Service;

const POLL_INTERVAL: Duration = Duration::from_secs(1);
const REFUSALS_PAUSE: Duration = Duration::from_secs(4);
const DAY: Duration = Duration::from_secs(86_400);
/// Pause after a check that failed, or that DNS did not answer.
const RETRY_PAUSE: Duration = Duration::from_secs(600);
/// Domains that one round looks at, and those that are checked at the same time.
const ROUND_DOMAINS: usize = 200;
const CHECKS_AT_ONCE: usize = 8;

/// For each record of keys, its version at the last check and the time of the next.
type Schedule = BTreeMap<String, (LogIndex, Instant)>;

impl Service {
    /// Acts on reached limits while this node leads the primary, and takes outgoing mail. Never ends.
    pub(crate) async fn watch_limits(self: Arc<Self>, job: BackgroundJob) {
        loop {
            if self.next_round(&job).await
                && let Err(why) = Box::pin(self.tell_excesses()).await
            {
                tracing::debug!("a reached limit is not told yet: {why}");
                job.note(&why);
            }
        }
    }

    /// Tells administrators of refusals likewise.
    pub(crate) async fn watch_refusals(self: Arc<Self>, job: BackgroundJob) {
        let mut known = Vec::new();
        loop {
            job.rest(REFUSALS_PAUSE).await;
            if self.next_round(&job).await {
                let recent = Box::pin(self.operations.recent_refusals()).await;
                let new = recent
                    .iter()
                    .filter(|it| !known.contains(*it))
                    .map(|it| (refusal_mail::cause(it), it))
                    .collect();
                match Box::pin(self.tell_refusals(new)).await {
                    Ok(()) => known = recent,
                    Err(why) => job.note(&why),
                }
            }
        }
    }

    async fn tell_refusals(&self, by_cause: BTreeMap<String, &Refusal>) -> ServiceResult<()> {
        let prefix = Kind::Credential.key("");
        let mut due = Vec::new();
        // A refusal does not name its customer, but the key of its credential does.
        if !by_cause.is_empty() {
            for (key, _) in lock(&self.operations.queue).records().range(&prefix, None) {
                let Some((customer, id)) = key[prefix.len()..].split_once('/') else { continue };
                let own = by_cause.range(id.to_string()..).take_while(|it| it.1.credential == id);
                due.extend(own.filter_map(|(_, refusal)| Some((*refusal, CustomerId::parse(customer)?))));
            }
        }
        for (refusal, customer) in due {
            self.commit(|tx| refusal_mail::tell(tx, &customer, refusal, &self.settings().site.url)).await?;
        }
        Ok(())
    }

    /// Checks DNS records likewise. It is a job apart, so that silent name servers delay no suspension.
    pub(crate) async fn watch_sending(self: Arc<Self>, job: BackgroundJob) {
        let mut schedule = Schedule::new();
        let mut after = None;
        let mut addresses = None;
        loop {
            let present = self.next_round(&job).await.then(|| self.sending_addresses());
            if std::mem::replace(&mut addresses, present) != addresses {
                schedule.clear();
            }
            if addresses.is_some() {
                after = Box::pin(self.check_due(&mut schedule, after, &job)).await;
            }
        }
    }

    /// Waits for the next round. Returns true if it is this node's.
    async fn next_round(&self, job: &BackgroundJob) -> bool {
        job.rest(POLL_INTERVAL).await;
        self.settings().offer.is_some() && job.leads()
    }

    async fn tell_excesses(&self) -> ServiceResult<()> {
        for (excess, left_s) in self.operations.untold_excesses().await {
            self.commit(|tx| Suspension::begin(tx, &excess, left_s, &self.settings().site.url)).await?;
        }

        Ok(())
    }

    /// Checks the due domains among those after the record `after`. Returns the place to go on from.
    async fn check_due(
        &self,
        schedule: &mut Schedule,
        after: Option<String>,
        job: &BackgroundJob,
    ) -> Option<String> {
        let prefix = Kind::Dkim.key("");
        let now = clock::now();
        let mut page: Vec<(String, LogIndex)> = {
            let queue = lock(&self.operations.queue);
            let records = queue.records().range(&prefix, after.as_deref()).take(ROUND_DOMAINS);
            records.map(|(key, record)| (key.into(), record.changed_by)).collect()
        };
        let next = page.get(ROUND_DOMAINS - 1).map(|(key, _)| key.clone());
        schedule.retain(|_, (_, due)| now < *due);
        page.retain(|(key, version)| schedule.get(key).is_none_or(|(checked, _)| checked != version));
        let start = prefix.len();
        let check = |(key, version): (String, LogIndex)| async move {
            let checked = self.check_one(&key[start..]).await;
            // Any other error may be the customer's.
            if checked == Err(ServiceError::Unreadable) {
                job.fail_until(&ServiceError::Unreadable, 2 * RETRY_PAUSE);
            }
            let pause = checked.unwrap_or(RETRY_PAUSE);
            (key, (version, clock::after(pause)))
        };
        schedule
            .extend(stream::iter(page).map(check).buffer_unordered(CHECKS_AT_ONCE).collect::<Vec<_>>().await);
        next
    }

    /// Checks the domain `CUSTOMER/NAME`, and returns the pause until its next check.
    async fn check_one(&self, place: &str) -> ServiceResult<Duration> {
        let (customer, name) = place.split_once('/').unwrap_or_default();
        // The service's own keys have no customer.
        let Some(customer) = CustomerId::parse(customer) else { return Ok(DAY) };
        let claim =
            self.read(|view| view.get(&Domain::key(&customer, name)))?.ok_or(ServiceError::NotFound)?;
        let is_answered = self.check_sending(&claim).await?.records.iter().all(|it| it.passed().is_some());
        let keys = self.read(|view| view.get(&DkimKeys::of_customer(&customer, name)))?.unwrap_or_default();
        let pending_since = keys.find(KeyState::Pending).map(|key| key.since);
        Ok(match pending_since.max(keys.find(KeyState::Active).and_then(|key| key.missing_since)) {
            Some(since) => Duration::from_secs((clock::unix_s().saturating_sub(since.0) / 10).clamp(5, 3600)),
            None if is_answered => DAY,
            None => RETRY_PAUSE,
        })
    }
}
