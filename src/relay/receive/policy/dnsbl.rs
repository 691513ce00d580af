//! DNS block lists (RFC 5782), which are asked before an untrusted client's first recipient.
//!
//! A list is ignored while it has a [`Fault`]. The answers for real clients show that, and the next
//! good answer ends it. It is a problem of the node meanwhile.

use std::net::IpAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};

use hickory_resolver::proto::rr::{RData, RecordType};
use holdfast_base::clock;
use holdfast_base::config;
use holdfast_base::config::block_list::BlockList;
use holdfast_base::dns::Dns;
use holdfast_base::dns::answer::LookupFailure;
use holdfast_base::sync::lock;
use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use tokio::time::timeout;

/// How long a client waits for all lists together.
const TOTAL_TIMEOUT: Duration = Duration::from_secs(5);
/// How long it waits for an answer of one.
const QUERY_TIMEOUT: Duration = Duration::from_secs(2);
/// One that was silent so often in a row is not asked for a while, so that others are asked in its stead.
const TIMEOUTS_MAX: u32 = 3;
const BACKOFF_PAUSE: Duration = Duration::from_secs(10);
/// Characters of a list's own words that are passed on.
const REASON_CHARS_MAX: usize = 200;

/// For its reason, of a list that has somebody.
const REASON_TIMEOUT: Duration = Duration::from_secs(1);
/// Clients about whom lists are asked at the same time; others wait. Each takes some sockets.
const LOOKUPS_MAX: usize = 64;

/// The lists that are asked.
pub struct Dnsbl {
    dns: Arc<Dns>,
    zones: Vec<Arc<Zone>>,
    permits: Semaphore,
    /// Whether it was said that they do not answer.
    has_warned: AtomicBool,
}

struct Zone {
    list: BlockList,
    backoff: Mutex<TimeoutBackoff>,
    /// The fault of its last answers, and their number.
    fault: Mutex<Option<(Fault, u32)>>,
}

/// The reason why a list blocks nobody.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Fault {
    /// It is slow, or its lookups fail.
    #[error("gives no answer; check [dns] servers, and the zone's name")]
    Silent,
    /// Its answer is an error code, or no address of a list.
    #[error("refuses our queries; use a resolver of your own, and check your key and quota")]
    Refusing,
    /// It lists an address that no list has.
    #[error("lists every address; take it out of block_lists")]
    ListsAll,
}

/// How often a list did not answer since it last did, and when it was last asked then.
#[derive(Default)]
struct TimeoutBackoff(Option<(u32, Instant)>);

impl TimeoutBackoff {
    /// Whether it is to be asked.
    fn is_over(&self, now: Instant) -> bool {
        self.0.is_none_or(|(times, last)| {
            times < TIMEOUTS_MAX || now.saturating_duration_since(last) >= BACKOFF_PAUSE
        })
    }

    /// Whether it is left out from now on, and was not before.
    fn note(&mut self, has_answered: bool, now: Instant) -> bool {
        if has_answered {
            self.0 = None;
            return false;
        }
        let (times, last) = self.0.map_or((0, None), |(times, last)| (times, Some(last)));
        // Those who waited for it at the same time have heard one silence.
        if last.is_some_and(|last| now.saturating_duration_since(last) < QUERY_TIMEOUT) {
            return false;
        }
        self.0 = Some((times.saturating_add(1), now));
        times + 1 == TIMEOUTS_MAX
    }
}

/// The name under which a zone has an address (RFC 5782 §2.1, §2.4): its octets, or its hexadecimal digits, backwards.
fn name(address: IpAddr, zone: &str) -> String {
    let mut name = String::new();
    match address {
        IpAddr::V4(v4) => v4.octets().iter().rev().for_each(|octet| name += &format!("{octet}.")),
        IpAddr::V6(v6) => match v6.to_ipv4_mapped() {
            Some(v4) => return self::name(v4.into(), zone),
            None => v6
                .octets()
                .iter()
                .rev()
                .for_each(|octet| name += &format!("{:x}.{:x}.", octet & 15, octet >> 4)),
        },
    }
    name + zone
}

/// Whether a record says that an address is in the list. 127.255.255.0/24 is how some say that they were asked too often or by a resolver that
/// they do not serve, and what is not of 127.0.0.0/8 is the answer of a zone that has changed hands.
fn is_listing(data: &RData) -> bool {
    let RData::A(answer) = data else { return false };
    let octets = answer.0.octets();
    octets[0] == 127 && octets[..3] != [127, 255, 255]
}

impl Dnsbl {
    /// The lists of the settings; none if there are none.
    ///
    /// # Errors
    /// If the settings of DNS name a file that cannot be read.
    pub fn new(zones: &[String], dns: &config::DnsSection) -> anyhow::Result<Option<Dnsbl>> {
        if zones.is_empty() {
            return Ok(None);
        }
        let zone = |entry: &String| {
            Arc::new(Zone {
                list: BlockList::parse(entry),
                backoff: Mutex::default(),
                fault: Mutex::default(),
            })
        };
        Ok(Some(Dnsbl {
            dns: Arc::new(Dns::new(dns)?),
            zones: zones.iter().map(zone).collect(),
            permits: Semaphore::new(LOOKUPS_MAX),
            has_warned: AtomicBool::new(false),
        }))
    }

    /// Words the fault of each list that blocks nobody. One lost answer is none.
    pub fn problems(&self) -> Vec<String> {
        let of = |zone: &Arc<Zone>| {
            let is_lasting =
                |(fault, count): &(Fault, u32)| *fault != Fault::Silent || *count >= TIMEOUTS_MAX;
            let (fault, _) = (*lock(&zone.fault)).filter(is_lasting)?;
            Some(format!("its block list {} blocks nobody: it {fault}", zone.list.name))
        };
        self.zones.iter().filter_map(of).collect()
    }

    /// Asks each list, by its name, whether it has the test address of RFC 5782 §5.
    pub async fn try_all(&self) -> Vec<(&str, Result<bool, Fault>)> {
        let mut results = Vec::new();
        for zone in &self.zones {
            results.push((&*zone.list.name, zone.blocks(&self.dns, IpAddr::from([127, 0, 0, 2])).await));
        }
        results
    }

    /// Why mail is not taken from a client, if a list has it: the first one to say so.
    pub(crate) async fn reason(&self, client: IpAddr) -> Option<Arc<str>> {
        let first = async {
            let _permit = self.permits.acquire().await.ok()?;
            let mut asked = JoinSet::new();
            for zone in self.zones.iter().filter(|zone| zone.backoff().is_over(clock::now())) {
                let zone = zone.clone();
                let dns = self.dns.clone();
                asked.spawn(async move { zone.reason(&dns, client).await });
            }
            while let Some(answer) = asked.join_next().await {
                if let Ok(Some(reason)) = answer {
                    return Some(reason);
                }
            }
            None
        };
        let answer = timeout(TOTAL_TIMEOUT, first).await;
        if answer.is_err() && !self.has_warned.swap(true, Ordering::Relaxed) {
            tracing::warn!("block lists do not answer in time: clients are taken for good ones");
        }
        answer.unwrap_or_default()
    }
}

impl Zone {
    fn backoff(&self) -> MutexGuard<'_, TimeoutBackoff> {
        lock(&self.backoff)
    }

    /// Whether it has an address.
    async fn lists(&self, dns: &Dns, address: IpAddr) -> Result<bool, Fault> {
        let about = name(address, &self.list.zone);
        let answer = timeout(QUERY_TIMEOUT, dns.lookup_plain(&about, RecordType::A)).await;
        if self.backoff().note(answer.is_ok(), clock::now()) {
            tracing::warn!(
                zone = self.list.name,
                "this block list does not answer in time: it has nobody until it does"
            );
        }
        match answer {
            Ok(Ok(found)) if found.records.iter().any(is_listing) => Ok(true),
            Ok(Ok(found)) if found.records.iter().any(|it| matches!(it, RData::A(_))) => Err(Fault::Refusing),
            Ok(Ok(_) | Err(LookupFailure::NoName | LookupFailure::NoRecords)) => Ok(false),
            Ok(Err(_)) | Err(_) => Err(Fault::Silent),
        }
    }

    /// Whether it has an address, and can be believed.
    async fn blocks(&self, dns: &Dns, address: IpAddr) -> Result<bool, Fault> {
        if !self.lists(dns, address).await? {
            return Ok(false);
        }
        // No list has this address (RFC 5782 §5). Some that are given up list everybody.
        if self.lists(dns, IpAddr::from([127, 0, 0, 1])).await? { Err(Fault::ListsAll) } else { Ok(true) }
    }

    /// Notes the fault of an answer, and logs a new one.
    fn note(&self, fault: Option<Fault>) {
        let mut last = lock(&self.fault);
        let earlier = last.filter(|it| Some(it.0) == fault).map_or(0, |it| it.1);
        *last = fault.map(|it| (it, earlier.saturating_add(1)));
        let zone = &self.list.name;
        match fault.filter(|_| earlier == 0) {
            Some(Fault::ListsAll) => tracing::warn!(
                zone,
                "this block list has everybody, and counts for nothing: take it out of block_lists"
            ),
            Some(Fault::Refusing) => tracing::warn!(zone, "this block list {}", Fault::Refusing),
            Some(Fault::Silent) | None => {}
        }
    }

    /// What it says of a client that it has.
    async fn reason(&self, dns: &Dns, client: IpAddr) -> Option<Arc<str>> {
        let blocks = self.blocks(dns, client).await;
        self.note(blocks.err());
        if blocks != Ok(true) {
            return None;
        }
        let mut reason = format!("Client host [{client}] blocked using {}", self.list.name);
        let about = name(client, &self.list.zone);
        let text = timeout(REASON_TIMEOUT, dns.lookup_plain(&about, RecordType::TXT)).await;
        let text = text.ok().and_then(Result::ok).and_then(|found| found.texts().into_iter().next());
        if let Some(text) = text.filter(|text| !text.is_empty()) {
            reason += "; ";
            reason.extend(self.list.without_key(&text).chars().take(REASON_CHARS_MAX));
        }
        Some(reason.into())
    }
}

#[cfg(test)]
mod tests {
    use hickory_resolver::proto::rr::rdata::A;

    use super::*;

    #[test]
    fn names_of_addresses() {
        let name = |address: &str| name(address.parse().unwrap(), "bl.example");
        assert_eq!(name("192.0.2.99"), "99.2.0.192.bl.example");
        assert_eq!(name("::ffff:192.0.2.99"), "99.2.0.192.bl.example");
        assert_eq!(
            name("2001:db8:1:2:3:4:567:89ab"),
            "b.a.9.8.7.6.5.0.4.0.0.0.3.0.0.0.2.0.0.0.1.0.0.0.8.b.d.0.1.0.0.2.bl.example"
        );
    }

    /// Else all clients wait for it, and are asked about nowhere.
    #[test]
    fn a_silent_list_is_left_out_for_a_while() {
        let mut backoff = TimeoutBackoff::default();
        let began = clock::now();
        let at = |s| began + Duration::from_secs(s);
        (0..100).for_each(|_| assert!(!backoff.note(false, at(0))));
        assert!(!backoff.note(false, at(2)) && backoff.is_over(at(3)), "an answer may be lost");
        assert!(backoff.note(false, at(4)));
        assert!(!backoff.is_over(at(13)) && backoff.is_over(at(14)));
        assert!(!backoff.note(false, at(14)), "that is known");
        assert!(!backoff.is_over(at(15)));
        assert!(!backoff.note(true, at(15)) && backoff.is_over(at(15)));
    }

    #[test]
    fn not_every_answer_lists_somebody() {
        let says = |a, b, c, d| is_listing(&RData::A(A::new(a, b, c, d)));
        assert!(says(127, 0, 0, 2) && says(127, 0, 1, 4) && says(127, 0, 0, 255));
        assert!(!says(127, 255, 255, 254), "asked too often");
        assert!(!says(203, 0, 113, 7), "a zone that was sold");
    }
}
