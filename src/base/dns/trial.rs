//! Tells whether the name servers answer at all, apart from the fate of any one name.
//!
//! A trial asks past our cache for the trust anchor's zone. An internal name server may refuse or
//! fail that, so the name that was last resolved gets a second question.
//!
//! A resolver that has lost its way out still answers both from its own cache. Once a lookup has
//! failed, a trial therefore also asks for a name that nobody has asked for. It does so only then,
//! because such names look like an attack to a network's monitoring.

use std::sync::Mutex;
use std::time::{Duration, Instant};

use futures_util::FutureExt;
use hickory_resolver::net::{DnsError, NetError};
use hickory_resolver::proto::op::ResponseCode;
use hickory_resolver::proto::rr::RecordType;

use super::resolvers::{CachingResolver, PlainResolver};
use crate::clock;
use crate::sync::lock;

/// Time in which the name servers must answer.
pub const TRIAL_TIMEOUT: Duration = Duration::from_secs(2);
/// Time for the first question alone.
const HEAD_START: Duration = Duration::from_millis(500);
const NEEDED_FOR: Duration = Duration::from_hours(1);

/// The lookups of hosts so far.
#[derive(Clone, Default)]
pub struct Demand {
    /// The start of the latest lookup.
    wanted_at: Option<Instant>,
    /// The start of the first lookup since the last answer.
    unanswered_since: Option<Instant>,
    /// When mail last had to wait for a lookup.
    failed_at: Option<Instant>,
    /// When a name was last resolved, or mail had to wait for a lookup.
    needed_at: Option<Instant>,
    /// The name that was last resolved, here or at the leader.
    pub last_resolved: Option<String>,
}

impl Demand {
    /// True if name servers have been of use, or missed by mail, within the last hour.
    pub fn is_needed(&self) -> bool {
        self.needed_at.is_some_and(|at| clock::now() < at + NEEDED_FOR)
    }

    /// Returns the time of the last lookup that has failed, or got no prompt answer.
    pub fn missed_at(&self) -> Option<Instant> {
        let is_late = self.unanswered_since.is_some_and(|at| clock::now() >= at + HEAD_START);
        self.failed_at.max(self.wanted_at.filter(|_| is_late))
    }

    /// True if a lookup has begun within `time`.
    pub fn is_within(&self, time: Duration) -> bool {
        self.wanted_at.is_some_and(|at| clock::now() < at + time)
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Reply {
    Answer,
    Refusal,
    Failure,
}

/// The means and the memory of the trials.
pub struct Trials {
    /// Neither validates nor caches.
    resolver: Option<CachingResolver<PlainResolver>>,
    /// The trust anchor's zone.
    anchor: String,
    demand: Mutex<Demand>,
}

impl Trials {
    pub(super) fn new(resolver: Option<CachingResolver<PlainResolver>>, anchor: String) -> Trials {
        Trials { resolver, anchor, demand: Mutex::default() }
    }

    /// Returns the lookups of hosts so far.
    pub fn demand(&self) -> Demand {
        lock(&self.demand).clone()
    }

    /// Notes that a host's lookup begins.
    pub fn note_wanted(&self) {
        let mut demand = lock(&self.demand);
        demand.wanted_at = Some(clock::now());
        demand.unanswered_since.get_or_insert_with(clock::now);
    }

    /// Notes that the lookup of `name` was answered.
    pub fn note_resolved(&self, name: &str) {
        let mut demand = lock(&self.demand);
        demand.last_resolved = Some(name.into());
        demand.unanswered_since = None;
        demand.needed_at = Some(clock::now());
    }

    /// Notes that the leader has resolved `name`. A follower resolves none of its own.
    pub fn learn_name(&self, name: String) {
        lock(&self.demand).last_resolved = Some(name);
    }

    /// Notes that mail waits, because a lookup has failed.
    pub fn note_failed(&self) {
        self.note_needed();
        lock(&self.demand).failed_at = Some(clock::now());
    }

    /// Notes that name servers are needed.
    pub fn note_needed(&self) {
        lock(&self.demand).needed_at = Some(clock::now());
    }

    /// True if the name servers answer within [`TRIAL_TIMEOUT`]. If `is_doubted`, their cache does not count.
    pub async fn passes(&self, is_doubted: bool) -> bool {
        let deadline = clock::after(TRIAL_TIMEOUT);
        let ask = async |name: &str, kind| {
            tokio::time::timeout_at(deadline.into(), self.reply(name, kind)).await.unwrap_or(Reply::Failure)
        };
        let anchor = ask(&self.anchor, RecordType::SOA).shared();
        let known = async {
            let early = tokio::time::timeout(HEAD_START, anchor.clone()).await;
            let name = self.demand().last_resolved.filter(|_| early != Ok(Reply::Answer))?;
            Some(ask(&name, RecordType::A).await)
        };
        let new = async { if is_doubted { Some(ask(&self.new_name(), RecordType::A).await) } else { None } };
        match tokio::join!(anchor.clone(), known, new) {
            (Reply::Answer, _, new) => new != Some(Reply::Failure),
            (_, Some(Reply::Answer), _) => true,
            // The known name's own zone may be broken.
            (Reply::Refusal, None | Some(Reply::Failure), _) => true,
            _ => false,
        }
    }

    /// Returns a name that is in no cache, and that nobody can register.
    fn new_name(&self) -> String {
        // A resolver can deny a name in the root from its cache (RFC 8198), but none in `com`.
        let zone = if self.anchor == "." { "com." } else { &self.anchor };
        format!("_holdfast-trial-{:08x}.{zone}", clock::random())
    }

    async fn reply(&self, name: &str, kind: RecordType) -> Reply {
        #[cfg(feature = "sim")]
        if holdfast_cluster::net::sim::is_simulated() {
            return crate::stand_ins::look_up(name).await.map_or(Reply::Failure, |_| Reply::Answer);
        }
        let Some(resolver) = &self.resolver else { return Reply::Failure };
        match resolver.look_up(name, kind).await {
            Ok(_) | Err(NetError::Dns(DnsError::NoRecordsFound(_))) => Reply::Answer,
            Err(NetError::Dns(DnsError::ResponseCode(ResponseCode::Refused))) => Reply::Refusal,
            Err(_) => Reply::Failure,
        }
    }
}
