//! From a host or a domain to addresses (RFC 5321 §5.1, RFC 7505), and what TLS each host gets: its TLSA records (RFC 7672) and its
//! domain's MTA-STS policy are looked up here and weighed in [`crate::deliver::tls::requirement`].

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use hickory_resolver::proto::rr::{RData, RecordType};
use tokio::time::timeout;

use super::next_hop::{HostSource, NextHop};
use crate::clock;
use crate::config;
use crate::deliver::tls::client::ClientTls;
use crate::deliver::tls::dane::{self, DaneAnchors};
use crate::deliver::tls::mta_sts::Mode;
use crate::deliver::tls::report::{AppliedTlsPolicy, TlsFailure};
use crate::deliver::tls::requirement::{HostTlsFacts, TlsRequirement, TlsaLookup, need, reason};
use crate::deliver::tls::sts_cache::StsCache;
use crate::dns::Dns;
use crate::dns::answer::{LookupFailure, Records, address, interleave_families, text};
use crate::queue::command::{Protocol, TlsPolicy};
use crate::queue::message::TlsRequest;

/// Hosts that are tried for one delivery at the most.
const HOSTS_MAX: usize = 10;
/// How long one of them is looked up: others must not wait for it for long.
const PATIENCE: Duration = Duration::from_secs(20);
/// How it is said that a host is known to have none.
const NO_ADDRESS: &str = "4.4.4 ";
/// Addresses of one host that are tried at the most.
const ADDRESSES_MAX: usize = 5;

/// A host to try, by its name and one address.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Host {
    /// Its name, for the log.
    pub name: String,
    /// Where it listens.
    pub address: SocketAddr,
    /// What it speaks.
    pub protocol: Protocol,
    /// What TLS it gets.
    pub need: TlsRequirement,
    /// What that rests on, for people.
    pub grounds: Arc<str>,
    /// Whether DNSSEC proves that it is where the mail belongs. True of the host of a route.
    pub is_proven: bool,
    /// Whether a route names it, and not the domain.
    pub is_of_route: bool,
    /// Its preference among the hosts of its destination, as an MX record has it: those with a lower one come first.
    pub preference: u16,
    /// Whether it is an MX, and none is preferred to it.
    pub is_best_mx: bool,
    /// What its domain publishes on TLS, for the report; nothing of the host of a route.
    pub applied: Option<Arc<AppliedTlsPolicy>>,
    /// Whether it gets nothing unless it promises to require TLS as well (RFC 8689).
    pub must_require_tls: bool,
}

/// Why there is nothing to connect to. Texts begin with an enhanced status code.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum ResolveError {
    /// May be better later.
    Temporary(String),
    /// The domain says that it takes no mail, or does not exist.
    Failed(String),
}

impl ResolveError {
    /// After one host more could not be used, for this reason. That it may be better later with one of them counts for all, and what its TLS lacks says
    /// more than that another is away.
    pub(crate) fn after(before: Option<ResolveError>, why: String) -> ResolveError {
        let is_of_tls = |why: &str| why.starts_with("4.7.");
        match before {
            Some(ResolveError::Temporary(first))
                if why.starts_with('5') || is_of_tls(&first) && !is_of_tls(&why) =>
            {
                ResolveError::Temporary(first)
            }
            _ if why.starts_with('5') => ResolveError::Failed(why),
            _ => ResolveError::Temporary(why),
        }
    }
}

/// A host that may not be tried.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct RejectedHost {
    /// Its name.
    pub name: String,
    /// As [`Host::preference`].
    pub preference: u16,
    /// Why, with an enhanced status code.
    pub why: String,
    /// What its domain is to hear of it, if that is for want of what a TLS policy takes.
    pub told: Option<(Arc<AppliedTlsPolicy>, TlsFailure)>,
}

/// What hosts a destination has.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Hosts {
    /// In this order.
    pub hosts: Vec<Host>,
    /// Others, which may not.
    pub refused: Vec<RejectedHost>,
    /// What that means for the mail, if there are any.
    pub last: Option<ResolveError>,
}

/// Finds hosts.
pub struct HostResolver {
    dns: Dns,
    tls: ClientTls,
    policies: Arc<StsCache>,
}

/// Where the mail of a way goes.
struct MxHosts {
    /// Preferences, names and ports in order.
    hosts: Vec<(u16, String, u16)>,
    /// Whether DNSSEC proves that the mail belongs there.
    are_proven: bool,
    /// Whether that is the domain itself, which has no MX.
    is_domain: bool,
    /// What else a certificate of theirs may be for, under an authority in TLSA records (RFC 7672 §3.2.2): the domain, and what it is an alias of, if that
    /// it has these hosts is proven.
    names: Vec<String>,
}

/// Where a host is.
struct HostAddresses {
    addresses: Vec<IpAddr>,
    /// The names at which its TLSA records may stand, or why they cannot: what stands at its own name has to be secure (RFC 7672 §2.2.2). If
    /// that is an alias and the whole way is secure, the records of what it stands for come first, those of the alias second.
    names: Result<Vec<String>, String>,
}

impl HostResolver {
    /// With the name servers of the settings. Policies that are known stay so with `policies`.
    ///
    /// # Errors
    /// If the trust anchor cannot be read.
    pub fn new(
        settings: &config::Dns,
        tls: ClientTls,
        policies: Arc<StsCache>,
    ) -> anyhow::Result<HostResolver> {
        Ok(HostResolver { dns: Dns::new(settings)?, tls, policies })
    }

    /// What connections beside those for mail are made with.
    pub(crate) fn means(&self) -> (&Dns, &ClientTls) {
        (&self.dns, &self.tls)
    }

    /// The texts at a name, or why they cannot be looked up.
    pub(crate) async fn texts(&self, name: &str) -> Result<Vec<String>, String> {
        match self.dns.lookup_checked(name, RecordType::TXT).await {
            Ok(found) => Ok(found.texts()),
            Err(LookupFailure::NoName | LookupFailure::NoRecords) => Ok(Vec::new()),
            Err(LookupFailure::Failed(why)) => Err(why),
        }
    }

    /// The policies that are known.
    pub fn policies(&self) -> Arc<StsCache> {
        self.policies.clone()
    }

    /// Whether there are name servers.
    pub fn has_name_servers(&self) -> bool {
        self.dns.has_servers()
    }

    /// The hosts for a target in the order in which they are tried, without those that its TLS policy forbids.
    ///
    /// # Errors
    /// If it cannot be known what hosts there are. [`ResolveError`] says whether that may change.
    pub async fn hosts(&self, target: &NextHop) -> Result<Hosts, ResolveError> {
        let domain = match &target.way {
            HostSource::Mx(domain) if !domain.starts_with('[') => Some(domain.as_str()),
            _ => None,
        };
        // What a message wishes decides what has to be known of its hosts.
        let proof = match (target.tls, target.wish) {
            (TlsPolicy::None | TlsPolicy::Require | TlsPolicy::Verify, wish) if wish.is_required() => {
                TlsPolicy::Opportunistic
            }
            (policy, _) => policy,
        };
        let is_waived = target.wish == TlsRequest::Waived && target.tls == TlsPolicy::Opportunistic;
        let hops = match &target.way {
            HostSource::Hosts(hosts) => {
                let hosts = (0..).zip(hosts).map(|(n, (name, port))| (n, name.clone(), *port));
                MxHosts { hosts: hosts.collect(), are_proven: true, is_domain: false, names: Vec::new() }
            }
            HostSource::Mx(domain) => match domain.strip_prefix('[').and_then(|d| d.strip_suffix(']')) {
                Some(literal) => {
                    let literal = literal
                        .get(..5)
                        .filter(|t| t.eq_ignore_ascii_case("ipv6:"))
                        .map_or(literal, |_| &literal[5..]);
                    let hosts = vec![(0, literal.to_string(), 25)];
                    MxHosts { hosts, are_proven: true, is_domain: false, names: Vec::new() }
                }
                None => self.mx(domain, proof).await?,
            },
        };
        let (sts, is_sts_known, is_sts_missing) = match (proof, domain) {
            (TlsPolicy::Opportunistic | TlsPolicy::Verify, Some(domain)) if !is_waived => {
                self.policies.of(domain, &self.dns, &self.tls).await
            }
            _ => (None, true, false),
        };
        let looks_for_tlsa = !is_waived
            && matches!((proof, domain), (TlsPolicy::Dane, _) | (TlsPolicy::Opportunistic, Some(_)));
        let tlsa_by = looks_for_tlsa.then_some(proof);
        let (mut hosts, mut refused, mut last) = (Vec::new(), Vec::new(), None);
        // A domain that has neither MX nor address takes no mail (RFC 5321 §5.1); under `dane` it would have to prove that.
        let is_certain = hops.is_domain && proof != TlsPolicy::Dane;
        let mut refuse = |name: String,
                          preference: u16,
                          why: String,
                          told: Option<(Arc<AppliedTlsPolicy>, TlsFailure)>| {
            let why = match why.strip_prefix(NO_ADDRESS) {
                Some(rest) if is_certain => format!("5.4.4 {rest}, and there is no MX"),
                _ => why,
            };
            last = Some(ResolveError::after(last.take(), why.clone()));
            refused.push(RejectedHost { name, preference, why, told });
        };
        let best = hops.hosts.first().map(|(preference, ..)| *preference);
        let tried = &hops.hosts[..hops.hosts.len().min(HOSTS_MAX)];
        // All at once: who has one host that nobody answers for has others.
        let look = async |(_, name, port): &(u16, String, u16)| {
            let found = self.find(name, *port, domain.map(|_| &hops.names[..]), tlsa_by);
            let found = timeout(PATIENCE, found).await;
            found.unwrap_or_else(|_| Err(format!("4.4.3 host {name}: no answer in time")))
        };
        let all_found = join_all(tried.iter().map(look)).await;
        for ((preference, name, port), found) in tried.iter().cloned().zip(all_found) {
            let (addresses, tlsa) = match found {
                Ok(found) => found,
                Err(why) => {
                    refuse(name, preference, why, None);
                    continue;
                }
            };
            let (is_proven, pins, sts) = (hops.are_proven, &target.pins, sts.as_ref());
            let candidate =
                HostTlsFacts { name: &name, domain, is_proven, tlsa: &tlsa, pins, sts, is_sts_known };
            // Whoever did not look for what it publishes cannot tell it of that.
            // What only the message asks for is no matter of the domain's.
            let asks = matches!(tlsa, TlsaLookup::Usable(_) | TlsaLookup::Unknown(_))
                || sts.is_some_and(|sts| sts.mode == Mode::Enforce);
            let is_looked_for = looks_for_tlsa || sts.is_some();
            let told = domain.filter(|_| is_looked_for && (asks || !target.wish.is_required()));
            // Whom the domain's policy excludes its records do not let in.
            let is_excluded = sts.is_some_and(|sts| sts.mode == Mode::Enforce && !sts.lists(&name));
            let published = if is_excluded && !is_proven { &TlsaLookup::None(String::new()) } else { &tlsa };
            let applied = told.map(|domain| {
                Arc::new(AppliedTlsPolicy::new(domain, &name, published, sts, !is_sts_missing))
            });
            let grounds: Arc<str> = reason(target.tls, target.wish, candidate).into();
            let need = match need(target.tls, target.wish, candidate) {
                Ok(need) => need,
                Err(why) => {
                    let for_want_of = match target.tls {
                        TlsPolicy::Dane => TlsFailure::DaneRequired,
                        _ => TlsFailure::ValidationFailure,
                    };
                    refuse(name, preference, why, applied.map(|applied| (applied, for_want_of)));
                    continue;
                }
            };
            hosts.extend(addresses.into_iter().take(ADDRESSES_MAX).map(|address| Host {
                name: name.clone(),
                address: SocketAddr::new(address, port),
                protocol: target.protocol,
                need: need.clone(),
                grounds: grounds.clone(),
                is_proven,
                is_of_route: matches!(target.way, HostSource::Hosts(_)),
                preference,
                is_best_mx: domain.is_some() && best == Some(preference),
                applied: applied.clone(),
                must_require_tls: target.wish.is_required(),
            }));
        }
        Ok(Hosts { hosts, refused, last })
    }

    /// A host's addresses, and its TLSA records if they are looked for, with the proof that a policy takes. `names` are those of the domain whose MX it is.
    async fn find(
        &self,
        name: &str,
        port: u16,
        names: Option<&[String]>,
        tlsa_by: Option<TlsPolicy>,
    ) -> Result<(Vec<IpAddr>, TlsaLookup), String> {
        let Some(policy) = tlsa_by else {
            let addresses = match names {
                None => self.addresses(name).await?,
                Some(_) => self.locate(name, TlsPolicy::None).await?.addresses,
            };
            return Ok((addresses, TlsaLookup::None(String::new())));
        };
        let located = self.locate(name, policy).await?;
        let tlsa = match located.names {
            Ok(bases) => self.tlsa(&bases, name, port, names.unwrap_or_default()).await,
            Err(why) => TlsaLookup::None(why),
        };
        Ok((located.addresses, tlsa))
    }

    /// The addresses of the host of a route, which the machine's hosts file may name.
    async fn addresses(&self, name: &str) -> Result<Vec<IpAddr>, String> {
        if name.trim_end_matches('.') == "localhost" {
            return Ok(vec![IpAddr::from([127, 0, 0, 1])]);
        }
        self.dns
            .addresses(name)
            .await
            .map_err(|why| format!("4.4.3 host {}: {why}", name.trim_end_matches('.')))
    }

    /// Looks up with the proof that a policy takes.
    async fn look_up(
        &self,
        name: &str,
        kind: RecordType,
        policy: TlsPolicy,
    ) -> Result<Records, LookupFailure> {
        match policy {
            TlsPolicy::Dane => self.dns.lookup_secure(name, kind).await,
            TlsPolicy::Opportunistic | TlsPolicy::Verify => self.dns.lookup_checked(name, kind).await,
            TlsPolicy::None | TlsPolicy::Require => self.dns.lookup_plain(name, kind).await,
        }
    }

    /// Looks for a host, but not in the machine's hosts file: what that says is not signed, and a stranger's word must not pass for it.
    async fn locate(&self, name: &str, policy: TlsPolicy) -> Result<HostAddresses, String> {
        if let Ok(address) = name.parse::<IpAddr>() {
            let names = Err(format!("4.7.5 {name} is no name, and DANE needs one"));
            return Ok(HostAddresses { addresses: vec![address], names });
        }
        let mut families: Vec<Vec<IpAddr>> = Vec::new();
        let mut names = Vec::new();
        let (mut failed, mut is_secure, mut begins_secure) = (None, true, true);
        let (v6, v4) = tokio::join!(
            self.look_up(name, RecordType::AAAA, policy),
            self.look_up(name, RecordType::A, policy)
        );
        for found in [v6, v4] {
            let found = match found {
                Ok(found) => found,
                Err(LookupFailure::NoRecords) => continue,
                Err(LookupFailure::NoName) => {
                    failed = Some("it does not exist".to_string());
                    continue;
                }
                // Perhaps the other family is there.
                Err(LookupFailure::Failed(why)) => {
                    failed = Some(why);
                    continue;
                }
            };
            is_secure &= found.secure;
            begins_secure &= found.begins_secure;
            families.push(found.records.iter().filter_map(address).collect());
            if !names.contains(&found.owner) {
                names.push(found.owner);
            }
        }
        let addresses = interleave_families(families);
        if addresses.is_empty() {
            return Err(match failed {
                Some(why) => format!("4.4.3 host {name}: {why}"),
                None => format!("{NO_ADDRESS}host {name}: it has no address"),
            });
        }
        if !is_secure && begins_secure {
            // It is a secure alias of what is not: only its own records can be (RFC 7672 §2.2.3).
            names.clear();
        } else if !is_secure {
            let names = Err(format!("4.7.5 the addresses of {name} are not secured by DNSSEC"));
            return Ok(HostAddresses { addresses, names });
        }
        if !names.iter().any(|known| known == name) {
            names.push(name.to_owned());
        }
        Ok(HostAddresses { addresses, names: Ok(names) })
    }

    /// The TLSA records for a host's port, at the first of these names that has any. `others` are names that its certificate may be for as well.
    async fn tlsa(&self, bases: &[String], host: &str, port: u16, others: &[String]) -> TlsaLookup {
        for base in bases {
            let found = match self.dns.lookup_secure(&format!("_{port}._tcp.{base}"), RecordType::TLSA).await
            {
                Ok(found) if found.secure => found,
                Ok(_) | Err(LookupFailure::NoName | LookupFailure::NoRecords) => continue,
                // A failed lookup is no proof that there is none (RFC 7672 §2.1.1).
                Err(LookupFailure::Failed(why)) => {
                    return TlsaLookup::Unknown(format!("4.7.5 TLSA of {base}: {why}"));
                }
            };
            let records = found.records.into_iter().filter_map(tlsa).collect();
            let mut vouched: Vec<String> = vec![base.clone(), host.to_owned()];
            vouched.extend_from_slice(others);
            return match DaneAnchors::new(records, vouched) {
                Some(anchors) => TlsaLookup::Usable(Arc::new(anchors)),
                None => TlsaLookup::Unusable(format!("4.7.5 {base} has no usable TLSA record")),
            };
        }
        TlsaLookup::None(format!("4.7.5 {host} has no secure TLSA record for port {port}"))
    }

    /// MX hosts by preference, equals in any order; the domain itself if it has none (RFC 5321 §5.1).
    async fn mx(&self, domain: &str, policy: TlsPolicy) -> Result<MxHosts, ResolveError> {
        let strict = policy == TlsPolicy::Dane;
        let itself = || MxHosts {
            hosts: vec![(0, domain.into(), 25)],
            are_proven: true,
            is_domain: true,
            names: Vec::new(),
        };
        let found = match self.look_up(domain, RecordType::MX, policy).await {
            Ok(found) => found,
            // Under `dane` nothing is believed that is not proven, and hickory does not say whether a denial was.
            Err(LookupFailure::NoName) if strict => {
                return Err(ResolveError::Temporary(format!("4.1.2 domain {domain} does not exist")));
            }
            Err(LookupFailure::NoName) => {
                return Err(ResolveError::Failed(format!("5.1.2 domain {domain} does not exist")));
            }
            // The domain itself is the host that was asked for, however it is known that it has no MX.
            Err(LookupFailure::NoRecords) => {
                return Ok(itself());
            }
            Err(LookupFailure::Failed(why)) => {
                return Err(ResolveError::Temporary(format!("4.4.3 MX of {domain}: {why}")));
            }
        };
        let are_proven = found.secure;
        let named = found.records.iter().filter_map(|data| match data {
            RData::MX(mx) => Some((mx.preference, text(&mx.exchange))),
            _ => None,
        });
        let mut hosts = by_preference(named, clock::random);
        // `0 .` alone says that the domain takes no mail (RFC 7505 §3); beside others it is ignored.
        if !hosts.is_empty() && hosts.iter().all(|(_, name)| name.is_empty()) {
            if strict && !are_proven {
                return Err(ResolveError::Temporary(format!(
                    "4.7.5 the MX of {domain} is not secured by DNSSEC"
                )));
            }
            return Err(ResolveError::Failed(format!("5.1.10 domain {domain} takes no mail: null MX")));
        }
        hosts.retain(|(_, name)| !name.is_empty());
        if hosts.is_empty() {
            return Ok(itself());
        }
        let hosts = hosts.into_iter().map(|(preference, name)| (preference, name, 25));
        let names = if are_proven { vec![domain.into(), found.owner] } else { Vec::new() };
        Ok(MxHosts { hosts: hosts.collect(), are_proven, is_domain: false, names })
    }
}

fn tlsa(data: RData) -> Option<dane::Tlsa> {
    match data {
        RData::TLSA(tlsa) => Some(dane::Tlsa {
            usage: tlsa.cert_usage.into(),
            selector: tlsa.selector.into(),
            matching: tlsa.matching.into(),
            data: tlsa.cert_data,
        }),
        _ => None,
    }
}

/// The TLSA records at a name, proven or not.
///
/// # Errors
/// Why they cannot be looked up.
pub(crate) async fn published(settings: &config::Dns, name: &str) -> anyhow::Result<Vec<dane::Tlsa>> {
    match Dns::new(settings)?.lookup_plain(name, RecordType::TLSA).await {
        Ok(found) => Ok(found.records.into_iter().filter_map(tlsa).collect()),
        Err(LookupFailure::NoName | LookupFailure::NoRecords) => Ok(Vec::new()),
        Err(LookupFailure::Failed(why)) => Err(anyhow::Error::msg(why)),
    }
}

/// Who is preferred first, and those who are preferred alike in any order, so that each has its share (RFC 5321 §5.1).
fn by_preference(
    named: impl Iterator<Item = (u16, String)>,
    mut random: impl FnMut() -> u32,
) -> Vec<(u16, String)> {
    let mut hosts: Vec<_> = named.collect();
    hosts.sort_by_cached_key(|(preference, _)| (*preference, random()));
    hosts
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_may_be_better_later_with_one_host_may_be_for_all() {
        let after = |whys: &[&str]| {
            whys.iter().fold(None, |before, why| Some(ResolveError::after(before, why.to_string()))).unwrap()
        };
        assert_eq!(after(&["5.7.30 a", "5.7.10 b"]), ResolveError::Failed("5.7.10 b".into()));
        assert_eq!(after(&["5.7.30 a", "4.4.1 b"]), ResolveError::Temporary("4.4.1 b".into()));
        assert_eq!(after(&["4.4.1 a", "5.7.30 b"]), ResolveError::Temporary("4.4.1 a".into()));
    }

    #[test]
    fn hosts_that_are_preferred_alike_share_the_mail() {
        let named = [(20, "d"), (10, "a"), (10, "b"), (10, "c"), (30, "e")];
        let mut drawn = (0..6000u32).map(|n| n.wrapping_mul(2_654_435_769)); // Knuth's multiplicative hash
        let mut firsts = std::collections::BTreeMap::new();
        for _ in 0..1000 {
            let named = named.iter().map(|(preference, name)| (*preference, name.to_string()));
            let order = by_preference(named, || drawn.next().unwrap());
            let preferences: Vec<u16> = order.iter().map(|(preference, _)| *preference).collect();
            assert_eq!(preferences, [10, 10, 10, 20, 30]);
            *firsts.entry(order[0].1.clone()).or_insert(0) += 1;
        }
        assert!(firsts.len() == 3 && firsts.values().all(|count| (200..500).contains(count)), "{firsts:?}");
    }
}
