//! DNS lookups through hickory, with DNSSEC validation (RFC 4035). Callers interpret the records.
//!
//! `Dns::lookup_checked` validates where it can and rejects bogus answers. If the name servers
//! supply no DNSSEC data even for the trust anchor's zone, `dnssec = "auto"` falls back to plain
//! lookups. With `"resolver"`, a validating resolver on this machine is trusted instead.
//!
//! | file | content |
//! | --- | --- |
//! | `resolvers`, `race` | the hickory resolvers and their caches; asking several name servers |
//! | `answer` | aliases, denials and the security status of an answer |
//! | `unusable_keys` | zones that count as unsigned, because their keys are too short or odd |
//! | `wording` | failures in plain words |
//! | `reverse` | the names of SMTP clients |
//! | `sender_records` | the records of SPF, DKIM and DMARC |
//! | `current` | records that have just been changed, past all caches |
//! | `trial` | whether the name servers answer at all |
//! | `update`, `tsig_key` | dynamic updates of a name server; the key that signs them |
#![expect(clippy::disallowed_methods, reason = "the trust anchor is a file")]

pub mod answer;
pub mod current;
mod race;
mod resolvers;
pub mod reverse;
pub mod sender_records;
pub mod trial;
pub mod tsig_key;
mod unusable_keys;
pub mod update;
mod wording;

use std::net::IpAddr;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use anyhow::Context;
use hickory_resolver::net::xfer::FirstAnswer;
use hickory_resolver::net::{DnsError, DnsHandle, NetError};
use hickory_resolver::proto::dnssec::TrustAnchors;
use hickory_resolver::proto::op::{DnsRequestOptions, DnsResponse, Query, ResponseCode};
use hickory_resolver::proto::rr::{Name, RData, Record, RecordType};
use hickory_resolver::{Hosts, TokioResolver};
use tokio::time::timeout;

use self::answer::{
    ALIASES_MAX, Denial, LookupFailure, RECORDS_MAX, Records, address, denial, denied, follow,
    interleave_families, is_expansion, is_of_zone_above, text,
};
use self::resolvers::{
    CACHED_ANSWERS_MAX, CachingResolver, NameServers, PlainResolver, ValidatingResolver, fully_qualified,
};
use self::wording::{BAD_NAME, describe, describe_code};
use crate::clock;
use crate::config::{DnsSection as Settings, Dnssec};
use crate::sync::lock;

/// Most labels stripped from a name in search of its zone.
const LABELS_MAX: usize = 12;
/// Time limit of a validation, because the zone's owner controls how many lookups it takes.
const VALIDATION_TIMEOUT: Duration = Duration::from_secs(20);
/// Time for which the probe for DNSSEC support is cached.
const PROBE_RESULT_TTL: Duration = Duration::from_secs(60);

/// Returns the zone of the first key in a file of trust anchors.
fn first_zone(anchors: &str) -> Option<String> {
    let lines = anchors.lines().map(|line| line.split(';').next().unwrap_or_default().trim());
    let line = lines.into_iter().find(|line| !line.is_empty() && !line.starts_with('$'))?;
    line.split_whitespace().next().map(Into::into)
}

/// The resolvers for all lookups of delivery and policy.
pub struct Dns {
    plain: Option<CachingResolver<PlainResolver>>,
    /// The machine's hosts file.
    hosts_file: Hosts,
    /// Applies the machine's hosts file and search list. One for each name server.
    with_hosts: Vec<TokioResolver>,
    /// Validates signatures, and marks each record as secure or not.
    validating: Option<CachingResolver<ValidatingResolver>>,
    /// Validates, and also returns bogus answers.
    raw_validating: Option<ValidatingResolver>,
    /// Validates without a cache, for the probe.
    uncached_validating: Option<CachingResolver<ValidatingResolver>>,
    /// Neither validates nor caches, for the probe.
    uncached_plain: Option<CachingResolver<PlainResolver>>,
    /// Returns answers unvalidated, with their signatures.
    raw_plain: Option<PlainResolver>,
    /// The validating resolver whose AD bit is trusted, under [`Dnssec::Resolver`].
    trusted: Option<PlainResolver>,
    policy: Dnssec,
    /// Zones exempt from validation, with their subdomains.
    unsigned: Vec<String>,
    /// The trust anchor's zone.
    anchor: String,
    /// Time and result of the last probe: true if the name servers pass on DNSSEC signatures.
    gives_proofs: Mutex<Option<(Instant, bool)>>,
    /// Whether hosts are looked up, and whether the name servers answer.
    pub trials: trial::Trials,
}

impl Dns {
    /// Uses the name servers of `settings`, or else those of the machine. All lookups fail if there
    /// are none.
    ///
    /// # Errors
    /// Fails if the trust anchor cannot be read.
    pub fn new(settings: &Settings) -> anyhow::Result<Dns> {
        let servers = NameServers::new(settings);
        let trusted = match settings.dnssec {
            Dnssec::Resolver => servers.raw_plain()?,
            Dnssec::Auto | Dnssec::Always | Dnssec::Off => None,
        };
        let (anchors, anchor) = match &settings.trust_anchor {
            path if path.as_os_str().is_empty() => (TrustAnchors::default(), ".".into()),
            path => {
                let name = || format!("trust_anchor = {}", path.display());
                let text = std::fs::read_to_string(path).with_context(name)?;
                let anchors = text.parse::<TrustAnchors>().with_context(name)?;
                (anchors, first_zone(&text).unwrap_or_else(|| ".".into()))
            }
        };
        let anchors = Arc::new(anchors);
        let with_hosts = servers.with_hosts();
        if with_hosts.is_empty() {
            tracing::warn!("no name server is configured");
        }
        let unsigned = settings.unsigned_zones.iter();
        Ok(Dns {
            plain: servers.plain(CACHED_ANSWERS_MAX)?,
            hosts_file: Hosts::from_system().unwrap_or_default(),
            with_hosts,
            raw_validating: servers.raw_validating(anchors.clone())?,
            uncached_validating: servers.validating(0, anchors.clone())?,
            uncached_plain: servers.plain(0)?,
            raw_plain: servers.raw_plain()?,
            validating: servers.validating(CACHED_ANSWERS_MAX, anchors)?,
            trusted,
            policy: settings.dnssec,
            unsigned: unsigned.map(|zone| zone.trim_end_matches('.').to_ascii_lowercase()).collect(),
            trials: trial::Trials::new(servers.plain(0)?, anchor.clone()),
            anchor,
            gives_proofs: Mutex::default(),
        })
    }

    /// Looks up without validation, so no result is secure.
    pub async fn lookup_plain(&self, name: &str, kind: RecordType) -> Result<Records, LookupFailure> {
        if never_exists(name) {
            return Err(LookupFailure::NoName);
        }
        let Some(resolver) = &self.plain else { return Err(no_server()) };
        match resolver.look_up(name, kind).await {
            Ok(found) => {
                let found = follow(found.answers(), name, kind).ok_or(LookupFailure::NoRecords)?;
                Ok(Records { secure: false, begins_secure: false, ..found })
            }
            Err(NetError::Dns(DnsError::NoRecordsFound(answer))) => Err(denied(&answer)),
            Err(e) => Err(LookupFailure::Failed(describe(&e))),
        }
    }

    /// Looks up with validation: the answer must be signed, or its zone provably unsigned. A bogus
    /// or late answer is a failure.
    pub async fn lookup_secure(&self, name: &str, kind: RecordType) -> Result<Records, LookupFailure> {
        let found = timeout(VALIDATION_TIMEOUT, self.validate_alias_chain(name, kind)).await;
        found.unwrap_or_else(|_| Err(LookupFailure::Failed("no answer in time".into())))
    }

    async fn validate_alias_chain(&self, name: &str, kind: RecordType) -> Result<Records, LookupFailure> {
        if never_exists(name) {
            return Err(LookupFailure::NoName);
        }
        if let Some(resolver) = &self.trusted {
            let found = lookup_by_ad_bit(resolver, name, kind).await?;
            if !found.secure {
                self.gives_no_proofs((&self.anchor, RecordType::SOA)).await; // warns if the resolver does not validate
            }
            return Ok(found);
        }
        let Some(resolver) = &self.validating else { return Err(no_server()) };
        let mut owner = name.to_owned();
        let mut before = None;
        for _ in 0..ALIASES_MAX {
            let why = match self.validate(resolver, &owner, kind).await {
                Ok(found) => {
                    let (secure, begins_secure) = before.unwrap_or((true, found.begins_secure));
                    return Ok(Records { secure: secure && found.secure, begins_secure, ..found });
                }
                Err(Unproven::Failure(failure)) => return Err(failure),
                Err(Unproven::Bogus(why)) => why,
            };
            // The alias and its target are queried separately, because hickory judges an alias and
            // its target's denial as one answer.
            let alias = self.validate(resolver, &owner, RecordType::CNAME).await;
            let Ok(alias) = alias else { return Err(LookupFailure::Failed(why)) };
            let Some(RData::CNAME(to)) = alias.records.first() else {
                return Err(LookupFailure::Failed(why));
            };
            let (secure, begins_secure) = before.unwrap_or((true, alias.secure));
            before = Some((secure && alias.secure, begins_secure));
            owner = text(&to.0);
        }
        Err(LookupFailure::Failed("too many aliases".into()))
    }

    /// Validates one answer as a whole, by hickory or else by [`is_expansion`].
    async fn validate(
        &self,
        resolver: &CachingResolver<ValidatingResolver>,
        name: &str,
        kind: RecordType,
    ) -> Result<Records, Unproven> {
        let unproven = || LookupFailure::Failed("nothing proves that there is none".into());
        let failure = match resolver.look_up(name, kind).await {
            Ok(found) => return follow(found.answers(), name, kind).ok_or_else(|| unproven().into()),
            Err(NetError::Dns(DnsError::NoRecordsFound(answer))) => match denial(&answer) {
                Denial::Proven | Denial::Unsigned => denied(&answer),
                Denial::Foreign => unproven(),
                Denial::Bare if is_unsigned(resolver, answer.query.name().clone()).await => denied(&answer),
                Denial::Bare => unproven(),
            },
            // The zone's NSEC3 parameters provably make its denials insecure (RFC 9276 §3.2), so a
            // plain lookup decides.
            Err(NetError::Dns(DnsError::Nsec { proof, response, .. }))
                if proof.is_insecure() && is_of_zone_above(&response.authorities, name) =>
            {
                return self.lookup_plain(name, kind).await.map_err(Into::into);
            }
            Err(e @ NetError::Dns(DnsError::DnssecBogus | DnsError::Nsec { .. })) => {
                if let Some(found) = self.wildcard_expansion(name, kind).await {
                    return Ok(found);
                }
                return match Box::pin(self.despite_unusable_keys(name, kind)).await {
                    Some(found) => found.map_err(Into::into),
                    None => Err(Unproven::Bogus(describe(&e))),
                };
            }
            Err(e) => LookupFailure::Failed(describe(&e)),
        };
        Err(failure.into())
    }

    /// Returns the records that a wildcard provides for `name`, if the expansion is proven.
    async fn wildcard_expansion(&self, name: &str, kind: RecordType) -> Option<Records> {
        let query = Query::query(Name::from_ascii(fully_qualified(name)).ok()?, kind);
        match self.raw_validating.as_ref()?.lookup(query, with_proofs()).first_answer().await {
            Err(NetError::Dns(DnsError::Nsec { response, .. }))
                if is_expansion(&response.answers, &response.authorities) =>
            {
                follow(&response.answers, name, kind).filter(|found| found.secure)
            }
            _ => None,
        }
    }

    /// True if any name server is configured.
    pub fn has_servers(&self) -> bool {
        !self.with_hosts.is_empty()
    }

    /// Looks up with validation, unless the settings exempt the name or `auto` finds that
    /// signatures are stripped.
    pub async fn lookup_checked(&self, name: &str, kind: RecordType) -> Result<Records, LookupFailure> {
        let within = |zone: &String| {
            let name = name.trim_end_matches('.').to_ascii_lowercase();
            name == *zone || name.strip_suffix(zone.as_str()).is_some_and(|rest| rest.ends_with('.'))
        };
        if self.trusted.is_some() {
            return self.lookup_secure(name, kind).await;
        }
        if self.policy == Dnssec::Off || self.unsigned.iter().any(within) {
            return self.lookup_plain(name, kind).await;
        }
        let is_auto = self.policy == Dnssec::Auto;
        if is_auto && self.cached_probe_result() == Some(false) {
            return self.lookup_plain(name, kind).await;
        }
        match self.lookup_secure(name, kind).await {
            Err(LookupFailure::Failed(_)) if is_auto && self.gives_no_proofs((name, kind)).await => {
                self.lookup_plain(name, kind).await
            }
            found => found,
        }
    }

    /// True if the name servers answer this query, validly or not. A resolver that briefly refuses
    /// all queries reveals nothing about its DNSSEC support.
    async fn answers(&self, (name, kind): (&str, RecordType)) -> bool {
        let Some(uncached_plain) = &self.uncached_plain else { return false };
        let said = uncached_plain.look_up(name, kind).await;
        matches!(said, Ok(_) | Err(NetError::Dns(DnsError::NoRecordsFound(_))))
    }

    /// True if the name servers return signatures for the trust anchor's zone, valid or not. A
    /// failed validation is then not their fault.
    async fn passes_signatures_on(&self) -> bool {
        let Some(raw_plain) = &self.raw_plain else { return false };
        // Both types must come signed, because the keys may come from the only name server that
        // strips nothing.
        for kind in [RecordType::SOA, RecordType::DNSKEY] {
            let said = ask(raw_plain, &self.anchor, kind).await;
            let is_signature = |record: &Record| record.record_type() == RecordType::RRSIG;
            if !said.is_ok_and(|said| said.answers.iter().any(is_signature)) {
                return false;
            }
        }
        true
    }

    /// Returns the addresses of `name`, from the hosts file or else from DNS.
    pub async fn addresses(&self, name: &str) -> Result<Vec<IpAddr>, String> {
        if let Ok(address) = name.parse() {
            return Ok(vec![address]);
        }
        let name = Name::from_ascii(unambiguous(name)).map_err(|_| BAD_NAME)?;
        // The resolver would wait for the name servers to supply the family that the file lacks.
        let listed = interleave_families(
            [RecordType::A, RecordType::AAAA].map(|kind| self.listed(&name, kind)).into(),
        );
        if !listed.is_empty() {
            return Ok(listed);
        }
        self.trials.note_wanted();
        #[cfg(feature = "sim")]
        if holdfast_cluster::net::sim::is_simulated() {
            let name = name.to_ascii();
            return crate::stand_ins::look_up(&name).await.inspect(|_| self.trials.note_resolved(&name));
        }
        if !self.has_servers() {
            return Err("no name server is configured".into());
        }
        let lookups = Vec::from_iter(self.with_hosts.iter().map(|it| it.lookup_ip(name.clone())));
        let found = race::first_answer(lookups).await.map_err(|e| describe(&e))?;
        self.trials.note_resolved(&found.query().name().to_ascii());
        let (v4, v6) = found.iter().partition(IpAddr::is_ipv4);
        let addresses = interleave_families(vec![v4, v6]);
        if addresses.len() > RECORDS_MAX {
            for kind in [RecordType::A, RecordType::AAAA] {
                self.with_hosts.iter().for_each(|it| it.clear_lookup_cache(name.clone(), kind));
            }
        }
        if addresses.is_empty() { Err("has no address".into()) } else { Ok(addresses) }
    }

    /// Returns the addresses of one family that the hosts file has for `name`.
    fn listed(&self, name: &Name, kind: RecordType) -> Vec<IpAddr> {
        let found = self.hosts_file.lookup_static_host(&Query::query(name.clone(), kind));
        found.iter().flat_map(|found| found.answers()).filter_map(|record| address(&record.data)).collect()
    }

    /// Returns the addresses of `name` from DNS alone, without the hosts file.
    pub async fn published(&self, name: &str) -> Result<Vec<IpAddr>, String> {
        let (v6, v4) =
            tokio::join!(self.lookup_plain(name, RecordType::AAAA), self.lookup_plain(name, RecordType::A));
        let failed = [&v6, &v4].into_iter().find_map(|found| match found {
            Err(LookupFailure::Failed(why)) => Some(why.clone()),
            _ => None,
        });
        let of = |found: Result<Records, LookupFailure>| {
            found.map(|found| found.records.iter().filter_map(address).collect()).unwrap_or_default()
        };
        let addresses = interleave_families(vec![of(v4), of(v6)]);
        if addresses.is_empty() { Err(failed.unwrap_or("has no address".into())) } else { Ok(addresses) }
    }

    /// Returns the last probe's result, unless it is older than [`PROBE_RESULT_TTL`].
    fn cached_probe_result(&self) -> Option<bool> {
        let (since, gives) = (*lock(&self.gives_proofs))?;
        (clock::now().duration_since(since) < PROBE_RESULT_TTL).then_some(gives)
    }

    /// Probes whether the name servers strip DNSSEC signatures, so that not even the trust anchor's
    /// zone validates. Returns false if they fail to answer for that zone or for `wanted`.
    async fn gives_no_proofs(&self, wanted: (&str, RecordType)) -> bool {
        if let Some(gives) = self.cached_probe_result() {
            return !gives;
        }
        let (Some(uncached_validating), Some(uncached_plain)) =
            (&self.uncached_validating, &self.uncached_plain)
        else {
            return false;
        };
        let mut gives = self.proves_the_anchor(uncached_validating).await;
        if !gives {
            // Any reply counts as an answer, even a denial of the zone.
            if uncached_plain.look_up(&self.anchor, RecordType::SOA).await.is_err_and(|e| !is_answer(&e)) {
                return false;
            }
            // SERVFAIL for the keys may be temporary. A timeout counts as stripping, because large
            // answers may never pass this network.
            if uncached_plain.look_up(&self.anchor, RecordType::DNSKEY).await.is_err_and(|e| is_failure(&e)) {
                tracing::warn!(
                    zone = self.anchor,
                    "the name servers fail for the DNSSEC keys of the zone in which trust begins: mail waits; see [dns] dnssec"
                );
                return false;
            }
            // A second try rules out a brief failure.
            gives = self.proves_the_anchor(uncached_validating).await;
            if !gives && !self.answers(wanted).await {
                return false;
            }
            if !gives && self.trusted.is_none() && self.passes_signatures_on().await {
                tracing::warn!(
                    zone = self.anchor,
                    "the signatures of the zone in which trust begins come through, and do not hold: mail waits; see this machine's clock, and [dns] trust_anchor"
                );
                gives = true; // cached, so that the warning is not repeated for each domain
            }
        }
        let now = Some((clock::now(), gives));
        let before = std::mem::replace(&mut *lock(&self.gives_proofs), now);
        if !gives && before.is_none_or(|(_, gave)| gave) {
            tracing::warn!(
                zone = self.anchor,
                "the name servers give no DNSSEC proof of the zone in which trust begins: mail goes on without DANE where its \
                 route does not ask for it; see [dns] dnssec"
            );
        }
        !gives
    }

    /// True if the SOA of the trust anchor's zone validates.
    async fn proves_the_anchor(&self, uncached_validating: &CachingResolver<ValidatingResolver>) -> bool {
        let own = match &self.trusted {
            Some(resolver) => lookup_by_ad_bit(resolver, &self.anchor, RecordType::SOA).await.ok(),
            None => {
                let found = uncached_validating.look_up(&self.anchor, RecordType::SOA).await;
                found.ok().and_then(|found| follow(found.answers(), &self.anchor, RecordType::SOA))
            }
        };
        own.is_some_and(|found| found.secure)
    }
}

/// The reason why [`Dns::validate`] returned no records.
enum Unproven {
    /// A denial, or a failure that separate queries would not mend.
    Failure(LookupFailure),
    /// hickory found the answer bogus. Its alias and target may still validate separately.
    Bogus(String),
}

impl From<LookupFailure> for Unproven {
    fn from(failure: LookupFailure) -> Unproven {
        Unproven::Failure(failure)
    }
}

/// True if the error is a name server's reply other than SERVFAIL.
fn is_answer(e: &NetError) -> bool {
    matches!(e, NetError::Dns(_)) && !is_failure(e)
}

/// True if the error is SERVFAIL (RFC 1035 §4.1.1, response code 2).
fn is_failure(e: &NetError) -> bool {
    matches!(e, NetError::Dns(DnsError::ResponseCode(ResponseCode::ServFail)))
}

/// True for names below `invalid` and `onion`, which never exist in DNS and have no proof of that
/// (RFC 6761 §6.4, RFC 7686 §2).
fn never_exists(name: &str) -> bool {
    let last = name.trim_end_matches('.').rsplit('.').next().unwrap_or_default();
    ["invalid", "onion"].iter().any(|never| last.eq_ignore_ascii_case(never))
}

fn no_server() -> LookupFailure {
    LookupFailure::Failed("no name server is configured".into())
}

/// Makes a name with a dot absolute. The search list could otherwise send mail to a foreign host
/// whenever a name server fails.
fn unambiguous(name: &str) -> String {
    if name.contains('.') { fully_qualified(name) } else { name.to_owned() }
}

/// Looks up through a validating resolver, which rejects bogus answers and marks secure ones with
/// the AD bit (RFC 4035 §3.2.3).
async fn lookup_by_ad_bit(
    resolver: &PlainResolver,
    name: &str,
    kind: RecordType,
) -> Result<Records, LookupFailure> {
    let answer = ask(resolver, name, kind).await?;
    let secure = answer.metadata.authentic_data;
    let found = follow(&answer.answers, name, kind).ok_or(LookupFailure::NoRecords)?;
    let is_itself = found.owner == name.trim_end_matches('.').to_ascii_lowercase();
    // The AD bit covers the whole chain, so the first alias of an insecure answer may still be
    // secure.
    let begins_secure = if secure || is_itself {
        secure
    } else {
        match ask(resolver, name, RecordType::CNAME).await {
            Err(LookupFailure::Failed(why)) => return Err(LookupFailure::Failed(why)),
            own => own.is_ok_and(|own| own.metadata.authentic_data),
        }
    };
    Ok(Records { secure, begins_secure, ..found })
}

/// Returns options that request signatures and the AD bit (RFC 6840 §5.8).
fn with_proofs() -> DnsRequestOptions {
    let mut options = DnsRequestOptions::default();
    options.use_edns = true;
    options.edns_set_dnssec_ok = true;
    options
}

async fn ask(resolver: &PlainResolver, name: &str, kind: RecordType) -> Result<DnsResponse, LookupFailure> {
    let name = Name::from_ascii(fully_qualified(name)).map_err(|_| LookupFailure::Failed(BAD_NAME.into()))?;
    match resolver.lookup(Query::query(name, kind), with_proofs()).first_answer().await {
        Ok(answer) => match answer.metadata.response_code {
            ResponseCode::NoError => Ok(answer),
            ResponseCode::NXDomain => Err(LookupFailure::NoName),
            code => Err(LookupFailure::Failed(describe_code(code))),
        },
        Err(NetError::Dns(DnsError::NoRecordsFound(answer))) => Err(denied(&answer)),
        Err(e) => Err(LookupFailure::Failed(describe(&e))),
    }
}

/// True if the zone of `name` is provably unsigned, judged by the nearest SOA at or above it.
async fn is_unsigned(resolver: &CachingResolver<ValidatingResolver>, mut name: Name) -> bool {
    for _ in 0..LABELS_MAX {
        match resolver.look_up(&name.to_ascii(), RecordType::SOA).await {
            Ok(found) => {
                let mut own = found.answers().iter().filter(|r| r.record_type() == RecordType::SOA);
                if let Some(own) = own.find(|r| r.name == name) {
                    return own.proof.is_insecure();
                }
            }
            Err(NetError::Dns(DnsError::NoRecordsFound(answer))) => match denial(&answer) {
                Denial::Unsigned => return true,
                Denial::Proven | Denial::Foreign => return false,
                Denial::Bare => {}
            },
            Err(_) => return false,
        }
        if name.is_root() {
            return false;
        }
        name = name.base_name();
    }
    false
}

#[cfg(test)]
mod tests {
    use std::net::SocketAddr;
    use std::sync::atomic::{AtomicUsize, Ordering};

    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::{TcpListener, UdpSocket};

    use super::*;

    #[test]
    fn only_names_without_a_dot_use_the_search_list() {
        assert_eq!(
            ["mx", "mx.example", "mx.example."].map(unambiguous),
            ["mx", "mx.example.", "mx.example."]
        );
    }

    /// Answers a query as the test's name server, by the first letter of the name.
    ///
    /// A name with `b` has one address for a second, and with `m` for ten minutes. A name with `l`
    /// has 200, which needs TCP. The root has no SOA. Other names and the root's keys get SERVFAIL.
    fn said(query: &[u8], has_room: bool) -> Vec<u8> {
        // The question follows a header of 12 bytes: labels up to an empty one, then type and class
        // (RFC 1035 §4.1).
        let end = 12 + query[12..].iter().position(|octet| *octet == 0).unwrap() + 5;
        let (ttl_s, count) = match query[13].to_ascii_lowercase() {
            b'b' => (1_u32, 1),
            b'm' => (600, 1),
            b'l' => (600, 200),
            _ => (0, 0),
        };
        let has_none = query[12..15] == [0, 0, 6];
        let is_cut = count > 1 && !has_room;
        let failed = 2 * u8::from(count == 0 && !has_none);
        let (first, count) = if is_cut { (0x83, 0) } else { (0x81, count) };
        let header = [&query[..2], &[first, 0x80 | failed, 0, 1, 0, count, 0, 0, 0, 0]].concat();
        let record = [&[0xc0, 12, 0, 1, 0, 1], &ttl_s.to_be_bytes()[..], &[0, 4, 192, 0, 2, 1]].concat();
        [&header, &query[12..end], &record.repeat(count.into())].concat()
    }

    /// Starts a name server that counts its queries.
    async fn counting(counted: Arc<AtomicUsize>) -> SocketAddr {
        let (by_packet, by_stream) = loop {
            let by_packet = UdpSocket::bind("127.0.0.1:0").await.unwrap();
            if let Ok(by_stream) = TcpListener::bind(by_packet.local_addr().unwrap()).await {
                break (by_packet, by_stream);
            }
        };
        let address = by_packet.local_addr().unwrap();
        tokio::spawn({
            let counted = counted.clone();
            async move {
                let mut query = [0; 4096];
                let mut last = None;
                while let Ok((_, client)) = by_packet.recv_from(&mut query).await {
                    // A repeated query, as on a busy machine, counts once.
                    let id = Some([query[0], query[1]]);
                    counted.fetch_add(usize::from(id != last), Ordering::SeqCst);
                    last = id;
                    by_packet.send_to(&said(&query, false), client).await.unwrap();
                }
            }
        });
        tokio::spawn(async move {
            while let Ok((mut stream, _)) = by_stream.accept().await {
                let counted = counted.clone();
                tokio::spawn(async move {
                    while let Ok(length) = stream.read_u16().await {
                        let mut query = vec![0; length.into()];
                        stream.read_exact(&mut query).await.unwrap();
                        counted.fetch_add(1, Ordering::SeqCst);
                        let said = said(&query, true);
                        stream.write_u16(said.len() as u16).await.unwrap();
                        stream.write_all(&said).await.unwrap();
                    }
                });
            }
        });
        address
    }

    #[tokio::test]
    async fn answers_are_cached_for_their_ttl_and_within_bounds() {
        let counted = Arc::new(AtomicUsize::new(0));
        let servers = vec![counting(counted.clone()).await.to_string()];
        let dns = Dns::new(&Settings { servers, dnssec: Dnssec::Off, ..Settings::default() }).unwrap();
        let asked = async |name: &str| {
            let before = counted.load(Ordering::SeqCst);
            assert_eq!(dns.lookup_plain(name, RecordType::A).await.unwrap().records.len(), 1);
            counted.load(Ordering::SeqCst) - before
        };
        assert_eq!([asked("brief.example").await, asked("mx.example").await], [1, 1]);
        tokio::time::sleep(Duration::from_millis(1_200)).await;
        assert_eq!([asked("brief.example").await, asked("mx.example").await], [1, 0]);
        // The cache has a bounded number of answers.
        let mut again = 0;
        for _ in 0..2 {
            again = 0;
            for n in 0..2 * CACHED_ANSWERS_MAX {
                again += asked(&format!("m{n}.example")).await;
            }
        }
        assert!(again > 0, "more than {CACHED_ANSWERS_MAX} are known");
        // An answer with more than `RECORDS_MAX` records is not cached.
        let large = async || dns.lookup_plain("large.example", RecordType::A).await.unwrap().records.len();
        let before = counted.load(Ordering::SeqCst);
        assert_eq!([large().await, large().await], [RECORDS_MAX; 2]);
        assert_eq!(counted.load(Ordering::SeqCst) - before, 4, "once more by TCP each time");
    }

    #[tokio::test]
    async fn an_answer_that_needs_tcp_arrives_whatever_a_second_server_does() {
        let silent = UdpSocket::bind("127.0.0.1:0").await.unwrap();
        let good = counting(Arc::default()).await;
        let closed = SocketAddr::from(([127, 0, 0, 1], 1));
        for other in [counting(Arc::default()).await, silent.local_addr().unwrap(), closed] {
            for servers in [[good, other], [other, good]] {
                let servers = servers.map(|it| it.to_string()).into();
                let dns =
                    Dns::new(&Settings { servers, dnssec: Dnssec::Off, ..Settings::default() }).unwrap();
                let found = dns.lookup_plain("large.example", RecordType::A).await;
                assert_eq!(found.unwrap().records.len(), RECORDS_MAX, "beside {other}");
                assert!(dns.addresses("large.example").await.is_ok(), "beside {other}");
            }
        }
    }

    /// RFC 7672 §2.1.1: SERVFAIL for the keys does not prove stripped signatures. Mail would
    /// otherwise go without DANE for a minute.
    #[tokio::test]
    async fn servfail_for_the_keys_does_not_turn_validation_off() {
        let servers =
            [counting(Arc::default()).await, counting(Arc::default()).await].map(|it| it.to_string()).into();
        let dns = Dns::new(&Settings { servers, ..Settings::default() }).unwrap();
        std::assert_matches!(
            dns.lookup_checked("fails.example", RecordType::A).await,
            Err(LookupFailure::Failed(_))
        );
        assert_eq!(dns.cached_probe_result(), None);
        std::assert_matches!(
            dns.lookup_checked("mx.example", RecordType::A).await,
            Err(LookupFailure::Failed(_))
        );
        assert_eq!(dns.lookup_checked("host.invalid", RecordType::A).await, Err(LookupFailure::NoName));
    }

    /// A resolver refuses queries while it starts or is overloaded. DANE must not be turned off for
    /// that.
    #[tokio::test]
    async fn refused_queries_do_not_turn_validation_off() {
        let socket = UdpSocket::bind("127.0.0.1:0").await.unwrap();
        let servers = vec![socket.local_addr().unwrap().to_string()];
        tokio::spawn(async move {
            let mut query = [0; 512];
            while let Ok((length, client)) = socket.recv_from(&mut query).await {
                // The reply has response code 5, REFUSED, and ends after the question (RFC 1035
                // §4.1.1).
                query[2] = 0x81;
                query[3] = 0x85;
                query[6..12].fill(0);
                let end = 12 + query[12..].iter().position(|octet| *octet == 0).unwrap() + 5;
                socket.send_to(&query[..end.min(length)], client).await.unwrap();
            }
        });
        let dns = Dns::new(&Settings { servers, ..Settings::default() }).unwrap();
        std::assert_matches!(
            dns.lookup_checked("mx.example", RecordType::A).await,
            Err(LookupFailure::Failed(_))
        );
        assert_eq!(dns.cached_probe_result(), None);
    }

    #[test]
    fn the_trust_anchor_is_the_zone_of_the_first_key() {
        let zone = |text: &str| first_zone(text);
        assert_eq!(zone("; ours\n\n$TTL 60\ntest. 60 IN DNSKEY 257 3 13 abc\n").as_deref(), Some("test."));
        assert_eq!(zone(". IN DNSKEY 257 3 8 abc").as_deref(), Some("."));
        assert_eq!(zone("\n ; nothing\n"), None);
    }
}
