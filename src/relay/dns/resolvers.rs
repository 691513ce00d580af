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
use crate::config::{DnsSection as Settings, name_server};

/// Asks name servers, and remembers nothing.
pub(super) type PlainResolver = RetryDnsHandle<NameServerPool<TokioRuntimeProvider>>;

/// Checks proofs, and returns answers that fail it as they are.
pub(super) type ValidatingResolver = DnssecDnsHandle<PlainResolver>;

/// Most answers in each cache, which untrusted parties can fill. See also [`RECORDS_MAX`].
pub(super) const CACHED_ANSWERS_MAX: u64 = 1024;
/// Proofs that a [`ValidatingResolver`] remembers, each with the records that it proves: strangers have a say in how many these are, up to what an answer of 64 KiB holds,
/// which takes a MiB.
const PROOFS_MAX: usize = 64;
/// It remembers them no longer than this. Nobody signs how long a record of an unsigned zone counts.
const AGE_MAX: Duration = Duration::from_secs(3600);

/// Remembers answers, none of them with more than [`RECORDS_MAX`] records.
pub(super) struct CachingResolver<H: DnsHandle> {
    client: CachingClient<H>,
    options: DnsRequestOptions,
}

impl<H: DnsHandle> CachingResolver<H> {
    /// So many of them.
    fn new(answers: u64, handle: H, wants_proofs: bool) -> CachingResolver<H> {
        let mut options = DnsRequestOptions::default();
        // Large answers, such as the root's keys, do without TCP; and the bit that says that proofs were checked is asked for (RFC 6840 §5.8).
        (options.use_edns, options.edns_set_dnssec_ok) = (true, wants_proofs);
        CachingResolver { client: CachingClient::new(answers, handle, true), options }
    }

    /// Looks up, and has an answer forgotten at once that is larger than any host needs.
    ///
    /// # Errors
    /// As hickory has them; that there is no such record is one.
    pub(super) async fn look_up(&self, name: &str, kind: RecordType) -> Result<Lookup, NetError> {
        // As text it would be refused for an underscore (RFC 2181 §11).
        let query = Query::query(Name::from_ascii(fully_qualified(name))?, kind);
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

/// Who is asked, and how; nobody if none is known.
pub(super) struct NameServers(Option<(ResolverConfig, ResolverOpts)>);

impl NameServers {
    /// Those of the settings, or else the machine's.
    pub(super) fn new(settings: &Settings) -> NameServers {
        let given = NameServers::at(settings.servers.iter().filter_map(|text| name_server(text)).collect());
        // The machine's file may be half written, or not yet.
        let of_machine = || read_system_conf().ok().filter(|(config, _)| !config.name_servers.is_empty());
        NameServers(given.0.or_else(of_machine))
    }

    /// Exactly those at `addresses`.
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

    /// With the machine's hosts file.
    pub(super) fn with_hosts(&self) -> Option<TokioResolver> {
        let (config, options) = self.0.clone()?;
        let mut builder = TokioResolver::builder_with_config(config, TokioRuntimeProvider::default());
        *builder.options_mut() = options;
        builder.options_mut().cache_size = CACHED_ANSWERS_MAX;
        builder.build().ok()
    }

    /// Wants no proofs, and remembers so many answers. The machine's hosts file has no say: it is not signed, and no domain may have mail sent to the hosts that it
    /// names.
    ///
    /// # Errors
    /// As [`NameServers::raw_plain`].
    pub(super) fn plain(&self, answers: u64) -> Result<Option<CachingResolver<PlainResolver>>, NetError> {
        Ok(self.raw_plain()?.map(|handle| CachingResolver::new(answers, handle, false)))
    }

    /// Says of each record whether it is secure.
    ///
    /// # Errors
    /// As [`NameServers::raw_plain`].
    pub(super) fn validating(
        &self,
        answers: u64,
        anchors: Arc<TrustAnchors>,
    ) -> Result<Option<CachingResolver<ValidatingResolver>>, NetError> {
        Ok(self.raw_validating(anchors)?.map(|validator| CachingResolver::new(answers, validator, true)))
    }

    /// Asks them alone.
    ///
    /// # Errors
    /// If there is no TLS, which is not used.
    pub(super) fn raw_plain(&self) -> Result<Option<PlainResolver>, NetError> {
        let Some((config, options)) = self.0.clone() else { return Ok(None) };
        let attempts = options.attempts;
        let context = Arc::new(PoolContext::new(options, TlsConfig::new()?));
        let pool = NameServerPool::from_config(config.name_servers, context, TokioRuntimeProvider::default());
        Ok(Some(RetryDnsHandle::new(pool, attempts)))
    }

    /// See [`ValidatingResolver`].
    ///
    /// # Errors
    /// As [`NameServers::raw_plain`].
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
