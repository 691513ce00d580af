//! Builds hickory resolvers over the same name servers: plain, validating, or with the hosts file.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use hickory_resolver::caching_client::CachingClient;
use hickory_resolver::config::{NameServerConfig, ResolverConfig, ResolverOpts};
use hickory_resolver::lookup::Lookup;
use hickory_resolver::net::dnssec::DnssecDnsHandle;
use hickory_resolver::net::runtime::TokioRuntimeProvider;
use hickory_resolver::net::{DnsError, DnsHandle, NetError, RetryDnsHandle};
use hickory_resolver::proto::dnssec::TrustAnchors;
use hickory_resolver::proto::op::{DnsRequestOptions, Query};
use hickory_resolver::proto::rr::{Name, RecordType};
use hickory_resolver::system_conf::read_system_conf;
use hickory_resolver::{NameServerPool, PoolContext, TlsConfig, TokioResolver};

use super::answer::RECORDS_MAX;
use super::race::Race;
use crate::config::{DnsSection as Settings, name_server};

/// Queries the name servers, without a cache.
pub(super) type PlainResolver = RetryDnsHandle<Race>;

/// Validates answers, and also returns those that fail.
pub(super) type ValidatingResolver = DnssecDnsHandle<PlainResolver>;

/// Most answers in each cache, which untrusted parties can fill. See also [`RECORDS_MAX`].
pub(super) const CACHED_ANSWERS_MAX: u64 = 1024;
/// Most proofs that a [`ValidatingResolver`] caches. Each keeps its records, up to 1 MiB for a
/// hostile answer of 64 KiB.
const PROOFS_MAX: usize = 64;
/// Longest time for which a proof is cached, because the TTL of an unsigned record can be forged.
const AGE_MAX: Duration = Duration::from_secs(3600);

/// Caches answers of up to [`RECORDS_MAX`] records.
pub(super) struct CachingResolver<H: DnsHandle> {
    client: CachingClient<H>,
    options: DnsRequestOptions,
}

impl<H: DnsHandle> CachingResolver<H> {
    /// Wraps `handle` in a cache for `answers` answers.
    fn new(answers: u64, handle: H, wants_proofs: bool) -> CachingResolver<H> {
        let mut options = DnsRequestOptions::default();
        // EDNS lets large answers, such as the root's keys, avoid TCP. The DO bit also requests the
        // AD bit (RFC 6840 §5.8).
        options.use_edns = true;
        options.edns_set_dnssec_ok = wants_proofs;
        CachingResolver { client: CachingClient::new(answers, handle, true), options }
    }

    /// Looks up `name`, and evicts an answer of more than [`RECORDS_MAX`] records from the cache.
    ///
    /// # Errors
    /// Returns hickory's errors, which include the absence of the record.
    pub(super) async fn look_up(&self, name: &str, kind: RecordType) -> Result<Lookup, NetError> {
        // The name is parsed as ASCII, because the usual parser refuses some underscores (RFC 2181
        // §11).
        self.ask(Query::query(Name::from_ascii(fully_qualified(name))?, kind)).await
    }

    /// As [`CachingResolver::look_up`], for a name with any characters.
    pub(super) async fn ask(&self, query: Query) -> Result<Lookup, NetError> {
        let found = self.client.lookup(query.clone(), self.options).await;
        let records = match &found {
            Ok(found) => found.answers().len() + found.authorities().len() + found.additionals().len(),
            Err(NetError::Dns(DnsError::NoRecordsFound(none))) => {
                let glue =
                    none.ns.iter().flat_map(|all| all.iter()).map(|ns| 1 + ns.glue.len()).sum::<usize>();
                glue + none.authorities.as_ref().map_or(0, |all| all.len())
            }
            Err(_) => 0,
        };
        if records > RECORDS_MAX {
            self.client.clear_cache_query(&query);
        }
        found
    }
}

/// The name servers and their query options; `None` if no server is known.
pub(super) struct NameServers(Option<(ResolverConfig, ResolverOpts)>);

impl NameServers {
    /// Uses the name servers of `settings`, or else those of the machine.
    pub(super) fn new(settings: &Settings) -> NameServers {
        let given = NameServers::at(settings.servers.iter().filter_map(|text| name_server(text)).collect());
        // The machine's `resolv.conf` may be missing or half written.
        let of_machine = || read_system_conf().ok().filter(|(config, _)| !config.name_servers.is_empty());
        NameServers(given.0.or_else(of_machine))
    }

    /// Uses exactly the name servers at `addresses`.
    pub(super) fn at(addresses: Vec<SocketAddr>) -> NameServers {
        let server = |address: SocketAddr| {
            let mut server = NameServerConfig::udp_and_tcp(address.ip());
            server.connections.iter_mut().for_each(|c| c.port = address.port());
            server
        };
        let servers: Vec<_> = addresses.into_iter().map(server).collect();
        NameServers(
            (!servers.is_empty())
                .then(|| (ResolverConfig::from_parts(None, Vec::new(), servers), ResolverOpts::default())),
        )
    }

    /// Builds one resolver for each name server, which applies the machine's hosts file.
    pub(super) fn with_hosts(&self) -> Vec<TokioResolver> {
        let Some((config, options)) = &self.0 else { return Vec::new() };
        let build = |server: &NameServerConfig| {
            let mut config = config.clone();
            config.name_servers = vec![server.clone()];
            let mut builder = TokioResolver::builder_with_config(config, TokioRuntimeProvider::default());
            *builder.options_mut() = options.clone();
            builder.options_mut().cache_size = CACHED_ANSWERS_MAX;
            builder.build().ok()
        };
        config.name_servers.iter().filter_map(build).collect()
    }

    /// Builds a resolver without validation that caches `answers` answers. The hosts file is
    /// ignored: it is unsigned, and no domain may direct mail to its hosts.
    ///
    /// # Errors
    /// Fails as [`NameServers::raw_plain`] does.
    pub(super) fn plain(&self, answers: u64) -> Result<Option<CachingResolver<PlainResolver>>, NetError> {
        Ok(self.raw_plain()?.map(|handle| CachingResolver::new(answers, handle, false)))
    }

    /// Builds a validating resolver that caches `answers` answers.
    ///
    /// # Errors
    /// Fails as [`NameServers::raw_plain`] does.
    pub(super) fn validating(
        &self,
        answers: u64,
        anchors: Arc<TrustAnchors>,
    ) -> Result<Option<CachingResolver<ValidatingResolver>>, NetError> {
        Ok(self.raw_validating(anchors)?.map(|validator| CachingResolver::new(answers, validator, true)))
    }

    /// Builds a resolver without cache, validation or hosts file.
    ///
    /// # Errors
    /// Fails if hickory cannot build its TLS configuration, which these queries do not use.
    pub(super) fn raw_plain(&self) -> Result<Option<PlainResolver>, NetError> {
        let Some((config, options)) = self.0.clone() else { return Ok(None) };
        let attempts = options.attempts;
        let context = Arc::new(PoolContext::new(options, TlsConfig::new()?));
        let pool =
            |server| NameServerPool::from_config([server], context.clone(), TokioRuntimeProvider::default());
        Ok(Some(RetryDnsHandle::new(Race(config.name_servers.into_iter().map(pool).collect()), attempts)))
    }

    /// Builds a [`ValidatingResolver`] without a cache of answers.
    ///
    /// # Errors
    /// Fails as [`NameServers::raw_plain`] does.
    pub(super) fn raw_validating(
        &self,
        anchors: Arc<TrustAnchors>,
    ) -> Result<Option<ValidatingResolver>, NetError> {
        let validator = |handle| {
            DnssecDnsHandle::with_trust_anchor(handle, anchors)
                .validation_cache_size(PROOFS_MAX)
                .positive_validation_ttl(Duration::ZERO..=AGE_MAX)
        };
        Ok(self.raw_plain()?.map(validator))
    }
}

/// Appends the root dot, so that no search list is tried.
pub(super) fn fully_qualified(name: &str) -> String {
    format!("{}.", name.trim_end_matches('.'))
}
