//! Fetches MTA-STS policies over HTTPS (RFC 8461 §3.3) and caches them while they are valid.
//!
//! Policies are also replicated, so the next leader has them. [`super::mta_sts`] decides when to
//! fetch.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use anyhow::{bail, ensure};
use hickory_resolver::proto::rr::RecordType;
use holdfast_base::clock;
use holdfast_base::dns::Dns;
use holdfast_base::dns::answer::LookupFailure;
use holdfast_base::sync::lock;
use holdfast_cluster::{Bytes, Cluster, Fence};
use holdfast_core::queue::message::ClusterTime;
use holdfast_core::queue::tables::sts_policies::{FetchedPolicy, POLICY_BYTES_MAX as SHARED_BYTES_MAX};
use holdfast_core::queue::{Command, Queue, feature_level};
use http_body_util::Full;
use hyper::Request;
use hyper::header::CONTENT_TYPE;
use tokio::sync::Semaphore;
use tokio::time::timeout;

use super::client::ClientTls;
use super::https;
use super::mta_sts::{CachedPolicy, POLICY_BYTES_MAX, Policy, StsRecord, fetch, record_id};
use crate::deliver::host::guard::{Blocked, Guard};

/// Memory for cached policies, in bytes.
const WEIGHT_MAX: usize = 16 << 20;
/// Time limit of a fetch, including the wait for one of [`FETCHES_MAX`] slots.
const FETCH_TIMEOUT: Duration = Duration::from_secs(20);
/// Most concurrent fetches.
const FETCHES_MAX: usize = 64;
/// Time allowed for one proposal that replicates a policy.
const SHARE_TIMEOUT: Duration = Duration::from_secs(30);
const SHARE_RETRY_PAUSE: Duration = Duration::from_secs(600);

/// The result of looking for a domain's policy.
pub(crate) enum StsLookup {
    /// The domain has this valid policy.
    Found(Policy),
    /// The domain announces no policy, or none applies to this mail.
    Absent,
    /// The domain announces a policy that cannot be fetched now.
    Unavailable,
    /// The DNS lookup failed, and no valid policy is cached.
    Unknown,
}

impl StsLookup {
    pub(crate) fn policy(&self) -> Option<&Policy> {
        if let StsLookup::Found(policy) = self { Some(policy) } else { None }
    }
}

/// A policy that this node fetched, or tried to.
struct LocalPolicy {
    cached: CachedPolicy,
    /// Earliest time of the next attempt to replicate the policy.
    share_after: Duration,
}

/// The policies known to this node or replicated. Times are cluster time, so that nodes agree on
/// which fetch was the last.
pub struct StsCache {
    cluster: Cluster,
    queue: Arc<Mutex<Queue>>,
    local: Mutex<BTreeMap<String, LocalPolicy>>,
    /// One lock for each domain that is being fetched. Other callers wait, then find the cached
    /// result.
    fetching: Mutex<BTreeMap<String, Arc<tokio::sync::Mutex<()>>>>,
    room: Semaphore,
}

impl StsCache {
    /// Starts with an empty local cache beside the policies replicated in `queue`.
    pub fn new(cluster: Cluster, queue: Arc<Mutex<Queue>>) -> StsCache {
        StsCache {
            cluster,
            queue,
            local: Mutex::default(),
            fetching: Mutex::default(),
            room: Semaphore::new(FETCHES_MAX),
        }
    }

    fn local(&self) -> MutexGuard<'_, BTreeMap<String, LocalPolicy>> {
        lock(&self.local)
    }

    fn now(&self) -> Duration {
        Duration::from_millis(lock(&self.queue).now().0)
    }

    /// Returns the replicated policy of `domain`.
    fn shared(&self, domain: &str) -> Option<CachedPolicy> {
        let FetchedPolicy { id, text, at, .. } = lock(&self.queue).sts_policy(domain)?.clone();
        let policy = Policy::parse(&text).ok()?;
        let fetched = Duration::from_millis(at.0);
        Some(CachedPolicy { id, policy: Some(policy), fetched, not_before: fetched })
    }

    /// Returns the newer of the local and the replicated policy of `domain`.
    fn known(&self, domain: &str) -> Option<CachedPolicy> {
        let other = self.shared(domain);
        let local = self.local().get(domain).map(|local| local.cached.clone());
        match other {
            Some(other) => CachedPolicy::newer(local.as_ref(), other).or(local),
            None => local,
        }
    }

    /// Replicates a policy that only this node has, at most once per [`SHARE_RETRY_PAUSE`].
    fn share(&self, domain: &str) {
        let now = self.now();
        let shared = self.shared(domain);
        if lock(&self.queue).level() < feature_level::POLICIES {
            return; // an older leader does not know the command
        }
        let mut all = self.local();
        let Some(LocalPolicy { cached, share_after }) = all.get_mut(domain) else { return };
        // An expired policy is replicated too if it supersedes an older replicated one.
        let is_news = shared.map_or(cached.valid(now).is_some(), |shared| shared.fetched < cached.fetched);
        let Some(policy) = cached.policy.as_ref().filter(|_| is_news && now >= *share_after) else { return };
        *share_after = now + SHARE_RETRY_PAUSE;
        let mut text = policy.texts().join("\n");
        let mut max_age_ms = policy.max_age_s * 1000;
        if text.len() > SHARED_BYTES_MAX {
            text = String::new();
            max_age_ms = 0;
        }
        let domain = domain.to_owned();
        let id = cached.id.clone();
        let at = ClusterTime(cached.fetched.as_millis() as u64);
        let fetched = FetchedPolicy { domain, id, text, max_age_ms, at };
        let cluster = self.cluster.clone();
        let command = Bytes::from(Command::Policy { fetched }.encode());
        tokio::spawn(async move {
            let proposed =
                cluster.propose(command, Bytes::new(), Fence::Any, false, clock::after(SHARE_TIMEOUT)).await;
            if let Err(why) = proposed {
                tracing::info!(%why, "an MTA-STS policy is known to this node alone");
            }
        });
    }

    /// Returns the domain's valid policy, fetching it if necessary.
    pub(crate) async fn look_up(
        &self,
        domain: &str,
        dns: &Dns,
        tls: &ClientTls,
        guard: Option<&Guard>,
    ) -> StsLookup {
        let found = announced(domain, dns).await;
        let announced = found.clone().unwrap_or(StsRecord::Nothing);
        // A domain without a record is not asked for a policy (RFC 8461 §3.1). A failed lookup does
        // not prove that the record is absent.
        let is_none = found == Some(StsRecord::Nothing);
        let due = |known: &Option<CachedPolicy>| {
            if is_none { None } else { fetch(known.as_ref(), &announced, self.now()) }
        };
        let mut known = self.known(domain);
        if due(&known).is_some() {
            let lock = {
                let mut fetching = lock(&self.fetching);
                fetching.retain(|_, lock| Arc::strong_count(lock) > 1);
                fetching.entry(domain.to_owned()).or_default().clone()
            };
            // A caller with a valid policy does not wait for another's fetch.
            let is_valid = known.as_ref().is_some_and(|known| known.valid(self.now()).is_some());
            let turn = if is_valid { lock.try_lock().ok() } else { Some(lock.lock().await) };
            if turn.is_some() {
                known = self.known(domain);
                if let Some(id) = due(&known) {
                    known = Some(self.renew(domain, known, &id, dns, tls, guard).await);
                }
            }
        }
        self.share(domain);
        let policy = known.and_then(|known| known.valid(self.now()).cloned());
        match (policy, found) {
            (Some(policy), _) => StsLookup::Found(policy),
            (None, Some(StsRecord::Nothing)) => StsLookup::Absent,
            (None, Some(StsRecord::Id(_))) => StsLookup::Unavailable,
            (None, None) => StsLookup::Unknown,
        }
    }

    /// Fetches a policy, and caches the result or the failure.
    async fn renew(
        &self,
        domain: &str,
        known: Option<CachedPolicy>,
        id: &str,
        dns: &Dns,
        tls: &ClientTls,
        guard: Option<&Guard>,
    ) -> CachedPolicy {
        let fetched = timeout(FETCH_TIMEOUT, async {
            let _room = self.room.acquire().await?;
            get(domain, dns, tls, guard).await
        });
        let fetched = fetched.await.unwrap_or_else(|_| Err(anyhow::anyhow!("timed out")));
        let now = self.now();
        let entry = match fetched {
            Ok(policy) => CachedPolicy::after_fetch(id, policy, now),
            // Not cached, because other mail may fetch the policy and must not go without it.
            Err(why) if why.is::<Blocked>() => return CachedPolicy::after_failure(known.as_ref(), id, now),
            Err(why) => {
                tracing::warn!(domain, why = format!("{why:#}"), "no MTA-STS policy could be fetched");
                CachedPolicy::after_failure(known.as_ref(), id, now)
            }
        };
        let mut all = self.local();
        all.insert(domain.to_owned(), LocalPolicy { cached: entry.clone(), share_after: Duration::ZERO });
        make_room(&mut all, WEIGHT_MAX);
        entry
    }
}

/// Evicts entries until the rest fits in `weight_max`: failed fetches first, then the largest
/// policies. Hostile domains thus cannot displace ordinary policies.
fn make_room(all: &mut BTreeMap<String, LocalPolicy>, weight_max: usize) {
    let of_policy = |local: &LocalPolicy| local.cached.policy.as_ref().map_or(0, Policy::weight);
    let weight =
        |domain: &String, local: &LocalPolicy| domain.len() + local.cached.id.len() + 150 + of_policy(local);
    let mut total: usize = all.iter().map(|(domain, local)| weight(domain, local)).sum();
    while total > weight_max {
        let worth = |(_, local): &(&String, &LocalPolicy)| {
            (local.cached.policy.is_some(), Reverse(of_policy(local)), local.cached.fetched)
        };
        let Some(least) = all.iter().min_by_key(worth).map(|(domain, _)| domain.clone()) else { return };
        if let Some((domain, local)) = all.remove_entry(&least) {
            total -= weight(&domain, &local);
        }
    }
}

/// Looks up the announcement of the domain's policy. Returns `None` if the lookup fails.
async fn announced(domain: &str, dns: &Dns) -> Option<StsRecord> {
    let found = match dns.lookup_checked(&format!("_mta-sts.{domain}"), RecordType::TXT).await {
        Ok(found) => found,
        Err(LookupFailure::NoName | LookupFailure::NoRecords) => return Some(StsRecord::Nothing),
        Err(LookupFailure::Failed(why)) => {
            tracing::debug!(domain, why, "whether there is an MTA-STS policy could not be looked up");
            return None;
        }
    };
    let records = found.texts();
    Some(record_id(&records).map_or(StsRecord::Nothing, StsRecord::Id))
}

/// Fetches a policy. A redirection is not followed (RFC 8461 §3.3).
async fn get(domain: &str, dns: &Dns, tls: &ClientTls, guard: Option<&Guard>) -> anyhow::Result<Policy> {
    let request = Request::get("/.well-known/mta-sts.txt").body(Full::default())?;
    let host = format!("mta-sts.{domain}");
    let answer = https::ask((&host, 443), request, POLICY_BYTES_MAX, dns, tls, guard).await?;
    ensure!(answer.status() == 200, "HTTP status {}", answer.status());
    let kind = answer.headers().get(CONTENT_TYPE).and_then(|kind| kind.to_str().ok()).unwrap_or_default();
    let kind = kind.split(';').next().unwrap_or_default().trim().to_ascii_lowercase();
    ensure!(kind == "text/plain", "its content type is `{}`", kind.escape_default());
    let Ok(text) = std::str::from_utf8(answer.body()) else { bail!("it is no text") };
    Policy::parse(text).map_err(anyhow::Error::msg)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::deliver::tls::mta_sts::Mode;

    #[test]
    fn large_and_failed_policies_are_evicted_first() {
        let mut all = BTreeMap::new();
        let mut add = |name: String, mx: Option<usize>, at| {
            let mx = mx.map(|count| vec!["mx.example".to_owned(); count]);
            let policy = mx.map(|mx| Policy { mode: Mode::Enforce, mx, max_age_s: 1000 });
            let cached = CachedPolicy {
                id: "1".into(),
                policy,
                fetched: Duration::from_secs(at),
                not_before: Duration::ZERO,
            };
            all.insert(name, LocalPolicy { cached, share_after: Duration::ZERO });
            make_room(&mut all, 10_000);
            all.len()
        };
        add("honest.example".into(), Some(2), 0);
        for n in 1..1000 {
            assert!(add(format!("{n}.long.example"), Some(100), n) < 5);
            assert!(add(format!("{n}.failing.example"), None, n) < 60);
        }
        assert!(all.contains_key("honest.example") && all.contains_key("999.failing.example"));
        assert!(!all.contains_key("1.failing.example"));
    }
}
