//! The lookups of SPF, DKIM and DMARC, without DNSSEC validation.
//!
//! Strangers choose these names, so their answers have a cache apart from delivery's.

use std::net::IpAddr;
use std::sync::Mutex;
use std::time::Duration;

use futures_util::future::BoxFuture;
use hickory_resolver::net::{DnsError, NetError};
use hickory_resolver::proto::op::Query;
use hickory_resolver::proto::rr::{Name, RData, RecordType};
use holdfast_authentication::resolver::{Lookup, LookupFailed, Resolver};
use tokio::time::{Instant, timeout_at};

use super::answer::{LookupFailure, address, denied, follow_all, text};
use super::resolvers::{CachingResolver, NameServers, PlainResolver};
use crate::config::DnsSection;
use crate::sync::lock;

/// Time for the lookups of SPF and DKIM (RFC 7208 §4.6.4), and again for those of DMARC.
const TIMEOUT: Duration = Duration::from_secs(20);
/// Time for name servers that have never answered, and the pause before they get it again.
const FIRST_TIMEOUT: Duration = Duration::from_secs(2);
const SILENT_PAUSE: Duration = Duration::from_secs(30);
/// Most cached answers. A message needs about six.
const ANSWERS_MAX: u64 = 8192;

/// The resolver for senders' records.
pub struct SenderRecords {
    resolver: Option<CachingResolver<PlainResolver>>,
    contact: Mutex<Contact>,
}

/// What is known of the name servers.
#[derive(Clone, Copy)]
enum Contact {
    Untried,
    /// They have never answered. They were last given up at this time.
    Silent(Instant),
    /// This lasts, so that a stranger's silent zone turns no check off.
    Answered,
}

impl SenderRecords {
    /// Uses the name servers of `settings`, or else those of the machine.
    ///
    /// # Errors
    /// If the resolver cannot be built.
    pub fn new(settings: &DnsSection) -> anyhow::Result<SenderRecords> {
        Ok(SenderRecords {
            resolver: NameServers::new(settings).plain(ANSWERS_MAX)?,
            contact: Mutex::new(Contact::Untried),
        })
    }

    /// Begins lookups that share one time limit.
    pub fn begin(&self) -> Lookups<'_> {
        Lookups { records: self, deadline: Instant::now() + TIMEOUT }
    }

    /// The same for results that decide nothing. Mail does not wait for name servers that have never answered.
    pub fn begin_unless_silent(&self) -> Lookups<'_> {
        let time = match *lock(&self.contact) {
            Contact::Answered => TIMEOUT,
            Contact::Silent(since) if since.elapsed() < SILENT_PAUSE => Duration::ZERO,
            Contact::Untried | Contact::Silent(_) => FIRST_TIMEOUT,
        };
        Lookups { records: self, deadline: Instant::now() + time }
    }

    fn note(&self, has_answered: bool) {
        let mut contact = lock(&self.contact);
        *contact = match *contact {
            _ if has_answered => Contact::Answered,
            Contact::Silent(since) if since.elapsed() < SILENT_PAUSE => return,
            Contact::Untried | Contact::Silent(_) => Contact::Silent(Instant::now()),
            Contact::Answered => return,
        };
    }
}

/// Lookups that share one time limit.
pub struct Lookups<'a> {
    records: &'a SenderRecords,
    deadline: Instant,
}

impl Lookups<'_> {
    /// Returns the records at `name`; `None` if the name does not exist.
    async fn find(&self, name: &str, kind: RecordType) -> Result<Option<Vec<RData>>, LookupFailed> {
        // SPF's macros put local parts into labels, which may hold any byte.
        let Ok(name) = Name::from_labels(name.trim_end_matches('.').split('.').map(str::as_bytes)) else {
            return Ok(None);
        };
        let lookup =
            self.records.resolver.as_ref().ok_or(LookupFailed)?.ask(Query::query(name.clone(), kind));
        let answer = timeout_at(self.deadline, lookup).await;
        self.records.note(matches!(answer, Ok(Ok(_) | Err(NetError::Dns(_)))));
        match answer.map_err(|_| LookupFailed)? {
            Ok(found) => Ok(Some(
                follow_all(found.answers(), &text(&name), kind).map(|it| it.records).unwrap_or_default(),
            )),
            Err(NetError::Dns(DnsError::NoRecordsFound(none))) => match denied(&none) {
                LookupFailure::NoName => Ok(None),
                LookupFailure::NoRecords => Ok(Some(Vec::new())),
                LookupFailure::Failed(_) => Err(LookupFailed),
            },
            Err(_) => Err(LookupFailed),
        }
    }

    fn records<T: Send + 'static>(
        &self,
        name: String,
        kind: RecordType,
        read: fn(&RData) -> Option<T>,
    ) -> Lookup<'_, T> {
        Box::pin(async move { Ok(self.find(&name, kind).await?.iter().flatten().filter_map(read).collect()) })
    }
}

impl Resolver for Lookups<'_> {
    fn texts<'a>(&'a self, name: &'a str) -> Lookup<'a, Vec<u8>> {
        #[cfg(feature = "sim")]
        if let Some(zone) = crate::stand_ins::SENDERS_ZONE.get() {
            return zone.texts(name);
        }
        self.records(name.into(), RecordType::TXT, |data| match data {
            RData::TXT(txt) => Some(txt.txt_data.concat()),
            _ => None,
        })
    }

    fn addresses<'a>(&'a self, name: &'a str, ipv6: bool) -> Lookup<'a, IpAddr> {
        self.records(name.into(), if ipv6 { RecordType::AAAA } else { RecordType::A }, address)
    }

    fn mail_hosts<'a>(&'a self, name: &'a str) -> Lookup<'a, String> {
        self.records(name.into(), RecordType::MX, |data| match data {
            RData::MX(mx) => Some(text(&mx.exchange)),
            _ => None,
        })
    }

    fn names_of(&self, address: IpAddr) -> Lookup<'_, String> {
        self.records(text(&Name::from(address)), RecordType::PTR, |data| match data {
            RData::PTR(name) => Some(text(&name.0)),
            _ => None,
        })
    }

    fn exists<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<bool, LookupFailed>> {
        Box::pin(async move { Ok(self.find(name, RecordType::A).await?.is_some()) })
    }
}
