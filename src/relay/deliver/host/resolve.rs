//! Resolves a next hop to hosts and addresses (RFC 5321 §5.1, RFC 7505).
//!
//! TLSA records (RFC 7672) and MTA-STS policies are looked up here, and evaluated in
//! [`crate::deliver::tls::requirement`].
//!
//! Up to 10 hosts are looked up in parallel, and up to 5 addresses of each are tried. One that
//! timed out is tried last for five minutes, or until it answers. A domain without MX and address
//! bounces with 5.4.4, and a null MX with 5.1.10. An operator's MX lookups may yield internal
//! addresses, because relays often serve internal hosts.
//!
//! The search list applies only to names without a dot, and not with `[dns] servers`. A change of
//! `/etc/resolv.conf` or `/etc/hosts` is read within 10 s.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use hickory_resolver::proto::rr::{RData, RecordType};
use holdfast_base::clock;
use holdfast_base::config;
use holdfast_base::dns::Dns;
use holdfast_base::dns::answer::{LookupFailure, Records, address, interleave_families, text};
use holdfast_base::dns::trial::Trials;
use holdfast_core::queue::message::TlsRequest;
use holdfast_core::queue::tables::routes::{AddressFamily, TlsPolicy};
use tokio::time::timeout;

use super::candidate::{Host, Hosts, RejectedHost, ResolveError};
use super::guard::{Blocked, Guard};
use super::next_hop::{HostSource, NextHop};
use super::own_addresses;
use crate::deliver::diagnostic::{Diagnostic, EnhancedStatus};
use crate::deliver::tls::client::ClientTls;
use crate::deliver::tls::dane::{self, DaneAnchors};
use crate::deliver::tls::mta_sts::Mode;
use crate::deliver::tls::report::{AppliedTlsPolicy, TlsFailure};
use crate::deliver::tls::requirement::{HostTlsFacts, TlsaLookup, reason, tls_requirement};
use crate::deliver::tls::sts_cache::{StsCache, StsLookup};

/// Most hosts tried for one connection.
const HOSTS_MAX: usize = 10;
/// Time allowed for one host's lookups, for which the other hosts wait.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(20);
/// Most addresses tried per host.
const ADDRESSES_MAX: usize = 5;

/// Finds hosts.
pub struct HostResolver {
    dns: Dns,
    tls: ClientTls,
    policies: Arc<StsCache>,
    /// The IP versions for routes that choose none.
    family: AddressFamily,
}

/// A host's preference, name and port.
type ListedHost = (u16, String, u16);

/// The host names of a next hop.
struct MxHosts {
    /// The hosts, most preferred first.
    hosts: Vec<ListedHost>,
    /// True if DNSSEC proves the list, or no MX record was used.
    are_proven: bool,
    /// True if the domain has no MX and is its own host.
    is_domain: bool,
    /// Further names that a DANE-TA certificate may have (RFC 7672 §3.2.2): the domain and its
    /// CNAME target. Empty unless the MX is proven.
    names: Vec<String>,
}

/// The result of a host's address lookups.
struct HostAddresses {
    addresses: Vec<IpAddr>,
    /// The TLSA base domains, or the reason for none: the host's own name must be secure
    /// (RFC 7672 §2.2.2). With a wholly secure CNAME chain, the target precedes the alias.
    names: Result<Vec<String>, String>,
}

/// The reason that a host has no address to try.
enum AddressError {
    /// The name exists, but has neither A nor AAAA records.
    NoAddress,
    /// The lookup failed, or the name does not exist.
    Failed(Diagnostic),
}

/// The facts that all hosts of a next hop share.
struct DestinationFacts<'a> {
    next_hop: &'a NextHop,
    guard: Option<&'a Guard>,
    /// The domain whose MX hosts these are; `None` for a route's hosts or an address literal.
    domain: Option<&'a str>,
    /// The policy that sets how strictly DNS answers are validated.
    dns_policy: TlsPolicy,
    uses_tlsa: bool,
    family: AddressFamily,
    mx: MxHosts,
    sts: StsLookup,
}

impl DestinationFacts<'_> {
    /// Adds a host to `hosts`: once per address, or as rejected if the guard or TLS forbids it.
    fn add_host(&self, hosts: &mut Hosts, host: &ListedHost, mut addresses: Vec<IpAddr>, tlsa: &TlsaLookup) {
        let next_hop = self.next_hop;
        let &(preference, ref name, port) = host;
        addresses.retain(|address| self.family.allows(*address));
        if addresses.is_empty() {
            let version = if self.family == AddressFamily::Ipv6 { 6 } else { 4 };
            let why = format!(
                "host {name}: it has no IPv{version} address, and the address family allows no other"
            );
            let why = Diagnostic::local(EnhancedStatus::NO_ADDRESS, &why);
            return hosts.reject(RejectedHost {
                name: name.clone(),
                preference,
                why,
                tls_failure: None,
                is_own: false,
            });
        }
        if let Some(guard) = self.guard {
            let check = |address: &IpAddr| own_addresses::check(guard, SocketAddr::new(*address, port));
            let blocked = addresses.iter().find_map(|address| check(address).err());
            addresses.retain(|address| check(address).is_ok());
            if let Some(blocked) = blocked.filter(|_| addresses.is_empty()) {
                let why = format!("host {name} is not contacted: {blocked}");
                let why = Diagnostic::local(EnhancedStatus::BLOCKED, &why);
                return hosts.reject(RejectedHost {
                    name: name.clone(),
                    preference,
                    why,
                    tls_failure: None,
                    is_own: blocked == Blocked::Own,
                });
            }
        }
        let tls_facts = HostTlsFacts {
            name,
            domain: self.domain,
            is_proven: self.mx.are_proven,
            tlsa,
            pins: &next_hop.pins,
            sts: self.sts.policy(),
            is_sts_known: matches!(self.sts, StsLookup::Found(_) | StsLookup::Absent),
        };
        // A TLS report would be posted to any address that the domain names.
        let applied = self.reported_policy(name, tlsa).filter(|_| self.guard.is_none());
        let requirement = match tls_requirement(next_hop.tls, next_hop.tls_request, tls_facts) {
            Ok(requirement) => requirement,
            Err(why) => {
                let failure = match next_hop.tls {
                    TlsPolicy::Dane => TlsFailure::DaneRequired,
                    _ => TlsFailure::ValidationFailure,
                };
                let why = Diagnostic::parse(why);
                let tls_failure = applied.map(|applied| (applied, failure));
                return hosts.reject(RejectedHost {
                    name: name.clone(),
                    preference,
                    why,
                    tls_failure,
                    is_own: false,
                });
            }
        };
        let reason: Arc<str> = reason(next_hop.tls, next_hop.tls_request, tls_facts).into();
        let best = self.mx.hosts.first().map(|(preference, ..)| *preference);
        hosts.hosts.extend(addresses.into_iter().take(ADDRESSES_MAX).map(|address| Host {
            name: name.clone(),
            address: SocketAddr::new(address, port),
            protocol: next_hop.protocol,
            tls_requirement: requirement.clone(),
            tls_reason: reason.clone(),
            is_proven: self.mx.are_proven,
            is_of_route: matches!(next_hop.source, HostSource::Hosts(_)),
            preference,
            is_best_mx: self.domain.is_some() && best == Some(preference),
            applied: applied.clone(),
            must_require_tls: next_hop.tls_request.is_required(),
            seems_own: false,
            has_done_tls: false,
        }));
    }

    /// Returns the policy under which TLS reports count this host; `None` if they omit it.
    fn reported_policy(&self, name: &str, tlsa: &TlsaLookup) -> Option<Arc<AppliedTlsPolicy>> {
        let domain = self.domain?;
        let sts = self.sts.policy();
        let enforced = sts.filter(|sts| sts.mode == Mode::Enforce);
        let domain_requires_tls =
            matches!(tlsa, TlsaLookup::Usable(_) | TlsaLookup::Unknown(_)) || enforced.is_some();
        let was_looked_up = self.uses_tlsa || sts.is_some();
        // Reports cover neither policies that were not looked up nor a requirement of the message
        // alone.
        if !was_looked_up || (self.next_hop.tls_request.is_required() && !domain_requires_tls) {
            return None;
        }
        // TLSA records do not admit an unproven host that MTA-STS excludes.
        let is_excluded = enforced.is_some_and(|sts| !sts.lists(name)) && !self.mx.are_proven;
        let tlsa = if is_excluded { &TlsaLookup::None(String::new()) } else { tlsa };
        let is_sts_available = !matches!(self.sts, StsLookup::Unavailable);
        Some(Arc::new(AppliedTlsPolicy::new(domain, name, tlsa, sts, is_sts_available)))
    }

    /// Rejects a host that has no address to try.
    fn unresolved(&self, (preference, name, _): &ListedHost, error: AddressError) -> RejectedHost {
        let why = match error {
            // A domain with neither MX nor address takes no mail (RFC 5321 §5.1). Under `dane` that
            // would need proof.
            AddressError::NoAddress if self.mx.is_domain && self.dns_policy != TlsPolicy::Dane => {
                Diagnostic::local(
                    EnhancedStatus::UNROUTABLE,
                    &format!("host {name}: it has no address, and there is no MX"),
                )
            }
            AddressError::NoAddress => {
                Diagnostic::local(EnhancedStatus::NO_ADDRESS, &format!("host {name}: it has no address"))
            }
            AddressError::Failed(why) => why,
        };
        RejectedHost { name: name.clone(), preference: *preference, why, tls_failure: None, is_own: false }
    }
}

impl HostResolver {
    /// Creates a resolver for the name servers in `settings`. `policies` carries the MTA-STS cache
    /// across reloads.
    ///
    /// # Errors
    /// If the trust anchor cannot be read.
    pub fn new(
        settings: &config::DnsSection,
        tls: ClientTls,
        policies: Arc<StsCache>,
        family: AddressFamily,
    ) -> anyhow::Result<HostResolver> {
        Ok(HostResolver { dns: Dns::new(settings)?, tls, policies, family })
    }

    /// Returns the DNS and TLS clients, for HTTPS requests.
    pub fn dns_and_tls(&self) -> (&Dns, &ClientTls) {
        (&self.dns, &self.tls)
    }

    /// Returns the TXT records at `name`, or the reason that the lookup failed.
    pub(crate) async fn texts(&self, name: &str) -> Result<Vec<String>, String> {
        match self.dns.lookup_checked(name, RecordType::TXT).await {
            Ok(found) => Ok(found.texts()),
            Err(LookupFailure::NoName | LookupFailure::NoRecords) => Ok(Vec::new()),
            Err(LookupFailure::Failed(why)) => Err(why),
        }
    }

    /// Returns the trials of the name servers.
    pub fn trials(&self) -> &Trials {
        &self.dns.trials
    }

    /// Returns the MTA-STS cache.
    pub fn policies(&self) -> Arc<StsCache> {
        self.policies.clone()
    }

    /// True if any name server is configured.
    pub fn has_name_servers(&self) -> bool {
        self.dns.has_servers()
    }

    /// Returns the hosts of `next_hop` in the order to try, and separately the rejected ones.
    ///
    /// # Errors
    /// If it cannot be known what hosts there are. [`ResolveError`] says whether that may change.
    pub async fn hosts(&self, next_hop: &NextHop, guard: Option<&Guard>) -> Result<Hosts, ResolveError> {
        let facts = self.destination_facts(next_hop, guard).await?;
        let listed = &facts.mx.hosts[..facts.mx.hosts.len().min(HOSTS_MAX)];
        let names = (facts.domain.is_some() || guard.is_some()).then_some(&facts.mx.names[..]);
        let tlsa_policy = facts.uses_tlsa.then_some(facts.dns_policy);
        let look_up = async |(_, name, port): &ListedHost| {
            let found = timeout(LOOKUP_TIMEOUT, self.find(name, *port, names, tlsa_policy)).await;
            found.unwrap_or_else(|_| {
                Err(AddressError::Failed(Diagnostic::local(
                    EnhancedStatus::DNS_FAILURE,
                    &format!("host {name}: no answer in time"),
                )))
            })
        };
        // The lookups run concurrently, so unanswered ones do not add up.
        let lookups = join_all(listed.iter().map(look_up)).await;
        let mut hosts = Hosts::default();
        for (host, lookup) in listed.iter().zip(lookups) {
            match lookup {
                Ok((addresses, tlsa)) => facts.add_host(&mut hosts, host, addresses, &tlsa),
                Err(error) => hosts.reject(facts.unresolved(host, error)),
            }
        }
        hosts.hosts.sort_by_key(|host| (host.preference, !facts.family.prefers(host.address.ip())));
        Ok(hosts)
    }

    /// Looks up the MX hosts and the MTA-STS policy, as far as they apply.
    async fn destination_facts<'a>(
        &self,
        next_hop: &'a NextHop,
        guard: Option<&'a Guard>,
    ) -> Result<DestinationFacts<'a>, ResolveError> {
        let domain = match &next_hop.source {
            HostSource::Mx(domain) if !domain.starts_with('[') => Some(domain.as_str()),
            _ => None,
        };
        // A message that requires TLS needs DNSSEC, DANE and MTA-STS lookups under any policy.
        let dns_policy = match next_hop.tls {
            TlsPolicy::None | TlsPolicy::Require | TlsPolicy::Verify
                if next_hop.tls_request.is_required() =>
            {
                TlsPolicy::Opportunistic
            }
            policy => policy,
        };
        let is_waived =
            next_hop.tls_request == TlsRequest::Waived && next_hop.tls == TlsPolicy::Opportunistic;
        let mx = self.listed_hosts(&next_hop.source, dns_policy).await?;
        let sts = match (dns_policy, domain) {
            (TlsPolicy::Opportunistic | TlsPolicy::Verify, Some(domain)) if !is_waived => {
                self.policies.look_up(domain, &self.dns, &self.tls, guard).await
            }
            _ => StsLookup::Absent,
        };
        let uses_tlsa = !is_waived
            && matches!((dns_policy, domain), (TlsPolicy::Dane, _) | (TlsPolicy::Opportunistic, Some(_)));
        let family = next_hop.address_family.or(self.family);
        Ok(DestinationFacts { next_hop, guard, domain, dns_policy, uses_tlsa, family, mx, sts })
    }

    /// Lists the hosts of a route, an address literal or a domain.
    async fn listed_hosts(&self, source: &HostSource, policy: TlsPolicy) -> Result<MxHosts, ResolveError> {
        let hosts = match source {
            HostSource::Hosts(hosts) => {
                (0..).zip(hosts).map(|(n, (name, port))| (n, name.clone(), *port)).collect()
            }
            HostSource::Mx(domain) => {
                let Some(literal) = domain.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')) else {
                    return self.mx(domain, policy).await;
                };
                let is_ipv6 = literal.get(..5).is_some_and(|tag| tag.eq_ignore_ascii_case("ipv6:"));
                let address = if is_ipv6 { &literal[5..] } else { literal };
                vec![(0, address.to_string(), 25)]
            }
        };
        Ok(MxHosts { hosts, are_proven: true, is_domain: false, names: Vec::new() })
    }

    /// Looks up a host's addresses and, with a `tlsa_policy`, its TLSA records. `names` is
    /// [`MxHosts::names`] for an MX or a guarded host, to which the hosts file does not apply.
    async fn find(
        &self,
        name: &str,
        port: u16,
        names: Option<&[String]>,
        tlsa_policy: Option<TlsPolicy>,
    ) -> Result<(Vec<IpAddr>, TlsaLookup), AddressError> {
        let Some(policy) = tlsa_policy else {
            let addresses = match names {
                None => self.addresses(name).await.map_err(AddressError::Failed)?,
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
    async fn addresses(&self, name: &str) -> Result<Vec<IpAddr>, Diagnostic> {
        if name.trim_end_matches('.') == "localhost" {
            return Ok(vec![IpAddr::from([127, 0, 0, 1])]);
        }
        self.dns.addresses(name).await.map_err(|why| {
            Diagnostic::local(
                EnhancedStatus::DNS_FAILURE,
                &format!("host {}: {why}", name.trim_end_matches('.')),
            )
        })
    }

    /// Looks up records with the DNSSEC validation that `policy` needs.
    async fn look_up(
        &self,
        name: &str,
        kind: RecordType,
        policy: TlsPolicy,
    ) -> Result<Records, LookupFailure> {
        self.dns.trials.note_wanted();
        let found = match policy {
            TlsPolicy::Dane => self.dns.lookup_secure(name, kind).await,
            TlsPolicy::Opportunistic | TlsPolicy::Verify => self.dns.lookup_checked(name, kind).await,
            TlsPolicy::None | TlsPolicy::Require => self.dns.lookup_plain(name, kind).await,
        };
        found.inspect(|_| self.dns.trials.note_resolved(name))
    }

    /// Looks up a host in DNS only. The hosts file is unsigned, and not meant for names from
    /// untrusted sources.
    async fn locate(&self, name: &str, policy: TlsPolicy) -> Result<HostAddresses, AddressError> {
        if let Ok(address) = name.parse::<IpAddr>() {
            let names = Err(format!("4.7.5 {name} is no name, and DANE needs one"));
            return Ok(HostAddresses { addresses: vec![address], names });
        }
        let mut families: Vec<Vec<IpAddr>> = Vec::new();
        let mut names = Vec::new();
        let mut failed = None;
        let mut is_secure = true;
        let mut begins_secure = true;
        let (v6, v4) = tokio::join!(
            self.look_up(name, RecordType::AAAA, policy),
            self.look_up(name, RecordType::A, policy)
        );
        for found in [v4, v6] {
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
                Some(why) => AddressError::Failed(Diagnostic::local(
                    EnhancedStatus::DNS_FAILURE,
                    &format!("host {name}: {why}"),
                )),
                None => AddressError::NoAddress,
            });
        }
        if !is_secure && begins_secure {
            // A secure alias of an insecure name can have only its own TLSA records
            // (RFC 7672 §2.2.3).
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

    /// The TLSA records for a host's port, at the first of these names that has any. `others` are
    /// names that its certificate may be for as well.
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

    /// MX hosts by preference, equals in any order; the domain itself if it has none
    /// (RFC 5321 §5.1).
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
            // Under `dane` nothing is believed that is not proven, and hickory does not say whether
            // a denial was.
            Err(LookupFailure::NoName) if strict => {
                return Err(ResolveError::Temporary(Diagnostic::local(
                    EnhancedStatus::NO_DOMAIN_UNPROVEN,
                    &format!("domain {domain} does not exist"),
                )));
            }
            Err(LookupFailure::NoName) => {
                return Err(ResolveError::Failed(Diagnostic::local(
                    EnhancedStatus::NO_DOMAIN,
                    &format!("domain {domain} does not exist"),
                )));
            }
            // The domain itself is the host that was asked for, however it is known that it has no
            // MX.
            Err(LookupFailure::NoRecords) => {
                return Ok(itself());
            }
            Err(LookupFailure::Failed(why)) => {
                return Err(ResolveError::Temporary(Diagnostic::local(
                    EnhancedStatus::DNS_FAILURE,
                    &format!("MX of {domain}: {why}"),
                )));
            }
        };
        let are_proven = found.secure;
        let named = found.records.iter().filter_map(|data| match data {
            RData::MX(mx) => Some((mx.preference, text(&mx.exchange))),
            _ => None,
        });
        let mut hosts = by_preference(named, clock::random);
        // `0 .` alone says that the domain takes no mail (RFC 7505 §3); beside others it is
        // ignored.
        if !hosts.is_empty() && hosts.iter().all(|(_, name)| name.is_empty()) {
            if strict && !are_proven {
                return Err(ResolveError::Temporary(Diagnostic::local(
                    EnhancedStatus::TLS_FAILED,
                    &format!("the MX of {domain} is not secured by DNSSEC"),
                )));
            }
            return Err(ResolveError::Failed(Diagnostic::local(
                EnhancedStatus::NULL_MX,
                &format!("domain {domain} takes no mail: null MX"),
            )));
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
pub async fn published(settings: &config::DnsSection, name: &str) -> anyhow::Result<Vec<dane::Tlsa>> {
    match Dns::new(settings)?.lookup_plain(name, RecordType::TLSA).await {
        Ok(found) => Ok(found.records.into_iter().filter_map(tlsa).collect()),
        Err(LookupFailure::NoName | LookupFailure::NoRecords) => Ok(Vec::new()),
        Err(LookupFailure::Failed(why)) => Err(anyhow::Error::msg(why)),
    }
}

/// Sorts hosts by preference, and equals randomly to spread the load (RFC 5321 §5.1).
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
    fn hosts_that_are_preferred_alike_share_the_mail() {
        let named = [(20, "d"), (10, "a"), (10, "b"), (10, "c"), (30, "e")];
        // Knuth's multiplicative hash.
        let mut drawn = (0..6000u32).map(|n| n.wrapping_mul(2_654_435_769));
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
