//! Forward-confirmed reverse DNS: a PTR name counts only if it resolves to the same address.
//!
//! Connections from one address share one lookup and its cached result, including a failure. Names
//! grant no rights, so they are looked up without DNSSEC.
//!
//! A confirmed name stands in the mail log and in `Received`; other clients are `unknown`. The
//! lookup never delays the greeting, and a reload empties the cache. `127.0.0.1` and `::1` are
//! `localhost` without a query, and the hosts file is not read. Addresses from PROXY and XCLIENT
//! are looked up too, but XCLIENT's `NAME` is taken as it is. XFORWARD's client stays `unknown`.

use std::collections::{BTreeMap, VecDeque};
use std::net::{IpAddr, Ipv4Addr};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use hickory_resolver::proto::rr::{Name, RData, RecordType};
use holdfast_core::smtp::address::is_host_name;
use tokio::sync::{Semaphore, watch};
use tokio::time::timeout;

use super::answer::{self, follow};
use super::resolvers::{CachingResolver, NameServers, PlainResolver};
use crate::clock;
use crate::config::DnsSection;
use crate::sync::lock;

/// Time from the start of a lookup after which nobody waits for it.
const WAIT_MAX: Duration = Duration::from_secs(2);
/// Time limit of a lookup. An answer after [`WAIT_MAX`] still serves later connections.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(5);
/// Concurrent lookups. Beyond it, new clients stay unknown.
const LOOKUPS_MAX: usize = 256;
/// PTR names tried for one address.
const NAMES_MAX: usize = 4;
/// Cached addresses. Beyond it, the one that was added first is dropped.
const CACHED_MAX: usize = 8192;
/// Time for which a name is cached.
const NAME_TTL: Duration = Duration::from_secs(300);
/// Time for which a missing name or a failure is cached.
const FAILURE_TTL: Duration = Duration::from_secs(60);

/// The name of an address, or the lookup that may find it.
pub enum ReverseName {
    /// The result; `None` if there is no confirmed name.
    Ready(Option<Arc<str>>),
    /// The lookup is under way.
    Pending(Lookup),
}

/// A running or finished lookup.
#[derive(Clone)]
pub struct Lookup {
    started: Instant,
    /// The channel closes when the lookup ends.
    name: watch::Receiver<Option<Arc<str>>>,
}

impl Lookup {
    /// Waits for the name, until two seconds after the lookup began.
    pub async fn wait(mut self) -> Option<Arc<str>> {
        let left = (self.started + WAIT_MAX).saturating_duration_since(clock::now());
        drop(timeout(left, self.name.changed()).await);
        self.name()
    }

    fn name(&self) -> Option<Arc<str>> {
        self.name.borrow().clone()
    }
}

#[derive(Default)]
struct Cache {
    lookups: BTreeMap<IpAddr, Lookup>,
    /// The keys of `lookups`, oldest first.
    order: VecDeque<IpAddr>,
}

impl Cache {
    fn get(&self, address: IpAddr, now: Instant) -> Option<ReverseName> {
        let lookup = self.lookups.get(&address)?;
        let age = now.saturating_duration_since(lookup.started);
        if age < WAIT_MAX && lookup.name.has_changed().is_ok() {
            return Some(ReverseName::Pending(lookup.clone()));
        }
        let name = lookup.name();
        let ttl = if name.is_some() { NAME_TTL } else { FAILURE_TTL };
        (age < ttl).then_some(ReverseName::Ready(name))
    }

    fn insert(&mut self, address: IpAddr, lookup: Lookup) {
        if self.lookups.insert(address, lookup).is_none() {
            self.order.push_back(address);
        }
        if self.order.len() > CACHED_MAX
            && let Some(oldest) = self.order.pop_front()
        {
            self.lookups.remove(&oldest);
        }
    }
}

/// Finds the names of SMTP clients.
pub struct ReverseDns {
    /// `None` if no name server is configured.
    resolver: Option<Arc<CachingResolver<PlainResolver>>>,
    cache: Mutex<Cache>,
    permits: Arc<Semaphore>,
    localhost: Arc<str>,
}

impl ReverseDns {
    /// Uses the name servers of `settings`, or else those of the machine.
    pub fn new(settings: &DnsSection) -> anyhow::Result<ReverseDns> {
        Ok(ReverseDns {
            resolver: NameServers::new(settings).plain(0)?.map(Arc::new),
            cache: Mutex::default(),
            permits: Arc::new(Semaphore::new(LOOKUPS_MAX)),
            localhost: "localhost".into(),
        })
    }

    /// Returns the name of `address` if it is known without a query.
    pub fn cached(&self, address: IpAddr) -> Option<Arc<str>> {
        let address = address.to_canonical();
        if address.is_loopback() {
            return (address.is_ipv6() || address == Ipv4Addr::LOCALHOST).then(|| self.localhost.clone());
        }
        match lock(&self.cache).get(address, clock::now())? {
            ReverseName::Ready(name) => name,
            ReverseName::Pending(_) => None,
        }
    }

    /// Returns the cached result for `address`, or starts a lookup in the background.
    pub fn look_up(&self, address: IpAddr) -> ReverseName {
        let address = address.to_canonical();
        if address.is_loopback() {
            return ReverseName::Ready(self.cached(address));
        }
        let now = clock::now();
        let mut cache = lock(&self.cache);
        if let Some(known) = cache.get(address, now) {
            return known;
        }
        let (Some(resolver), Ok(permit)) = (self.resolver.clone(), self.permits.clone().try_acquire_owned())
        else {
            return ReverseName::Ready(None);
        };
        let (result, name) = watch::channel(None);
        let lookup = Lookup { started: now, name };
        cache.insert(address, lookup.clone());
        drop(cache);
        tokio::spawn(async move {
            let name = timeout(LOOKUP_TIMEOUT, confirmed_name(&resolver, address)).await;
            result.send_replace(name.unwrap_or_default());
            drop(permit);
        });
        ReverseName::Pending(lookup)
    }
}

async fn confirmed_name(resolver: &CachingResolver<PlainResolver>, address: IpAddr) -> Option<Arc<str>> {
    let kind = if address.is_ipv4() { RecordType::A } else { RecordType::AAAA };
    let pointers = records(resolver, &Name::from(address).to_ascii(), RecordType::PTR).await;
    for pointer in pointers.into_iter().take(NAMES_MAX) {
        let RData::PTR(pointer) = pointer else { continue };
        let name = answer::text(&pointer.0);
        // A label may hold any byte, and the name goes into the log and a header.
        if is_host_name(&name)
            && records(resolver, &name, kind).await.iter().any(|data| answer::address(data) == Some(address))
        {
            return Some(name.into());
        }
    }
    None
}

/// Returns the records of `name`, following aliases; none if the query fails.
async fn records(resolver: &CachingResolver<PlainResolver>, name: &str, kind: RecordType) -> Vec<RData> {
    let found = resolver.look_up(name, kind).await.ok();
    found.and_then(|found| follow(found.answers(), name, kind)).map_or(Vec::new(), |found| found.records)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_cache_is_bounded_in_size_and_age() {
        let mut cache = Cache::default();
        let started = clock::now();
        let address = |n: usize| IpAddr::from((n as u32).to_be_bytes());
        for n in (0..=CACHED_MAX).chain([1, 2]) {
            let (_, name) = watch::channel((n == 1).then(|| "a.example".into()));
            cache.insert(address(n), Lookup { started, name });
        }
        assert_eq!((cache.lookups.len(), cache.order.len()), (CACHED_MAX, CACHED_MAX));
        let ready = |age| {
            [0, 1, 2].map(|n| matches!(cache.get(address(n), started + age), Some(ReverseName::Ready(_))))
        };
        assert_eq!(ready(Duration::ZERO), [false, true, true]);
        assert_eq!(ready(FAILURE_TTL), [false, true, false]);
        assert_eq!(ready(NAME_TTL), [false; 3]);
    }

    #[tokio::test(start_paused = true)]
    async fn nobody_waits_beyond_two_seconds() {
        let (_running, name) = watch::channel(None);
        let started = clock::now();
        let lookup = Lookup { started, name };
        for _ in 0..2 {
            assert_eq!(lookup.clone().wait().await, None);
            assert_eq!(clock::now().duration_since(started).as_millis() / 100, 20);
        }
    }
}
