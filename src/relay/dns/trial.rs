//! Tells whether the name servers answer at all, apart from the fate of any one name.
//!
//! A trial asks past our cache for the trust anchor's zone. An internal name server may refuse or
//! fail that, so the name that was last resolved gets a second question.

use std::sync::Mutex;
use std::time::{Duration, Instant};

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
    pub wanted_at: Option<Instant>,
    /// True until that lookup, or another one after its start, has been answered.
    pub is_unanswered: bool,
    /// When a name was last resolved, or mail had to wait for a lookup.
    needed_at: Option<Instant>,
    last_resolved: Option<String>,
}

impl Demand {
    /// True if name servers have been of use, or missed by mail, within the last hour.
    pub fn is_needed(&self) -> bool {
        self.needed_at.is_some_and(|at| clock::now() < at + NEEDED_FOR)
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
    pub(crate) fn note_wanted(&self) {
        let mut demand = lock(&self.demand);
        (demand.wanted_at, demand.is_unanswered) = (Some(clock::now()), true);
    }

    /// Notes that the lookup of `name` was answered.
    pub(crate) fn note_resolved(&self, name: &str) {
        let mut demand = lock(&self.demand);
        (demand.last_resolved, demand.is_unanswered) = (Some(name.into()), false);
        demand.needed_at = Some(clock::now());
    }

    /// Notes that name servers are needed, because mail waits for a lookup.
    pub fn note_needed(&self) {
        lock(&self.demand).needed_at = Some(clock::now());
    }

    /// True if the name servers answer within [`TRIAL_TIMEOUT`].
    pub async fn passes(&self) -> bool {
        let known = self.demand().last_resolved;
        let deadline = clock::after(TRIAL_TIMEOUT);
        let ask = async |name: &str, kind| {
            tokio::time::timeout_at(deadline.into(), self.reply(name, kind)).await.unwrap_or(Reply::Failure)
        };
        let mut first = std::pin::pin!(ask(&self.anchor, RecordType::SOA));
        let early = tokio::time::timeout(HEAD_START, &mut first).await.ok();
        let first = async { if let Some(reply) = early { reply } else { first.await } };
        match known.filter(|_| early != Some(Reply::Answer)) {
            None => first.await != Reply::Failure,
            Some(name) => match tokio::join!(first, ask(&name, RecordType::A)) {
                (Reply::Answer, _) | (_, Reply::Answer) => true,
                // The name's own zone may be broken.
                replies => replies == (Reply::Refusal, Reply::Failure),
            },
        }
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
