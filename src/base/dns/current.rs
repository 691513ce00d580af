//! Looks up what a zone publishes now, for people who have just changed a record.
//!
//! A resolver remembers a missing record, often for an hour (RFC 2308). These lookups therefore ask
//! the zone's own name servers. If none answers, they ask the resolver and bypass our own cache.

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use futures_util::future::join_all;
use hickory_resolver::net::xfer::FirstAnswer;
use hickory_resolver::net::{DnsError, DnsHandle, NetError};
use hickory_resolver::proto::op::Query;
use hickory_resolver::proto::rr::{Name, RData, RecordType};
use tokio::time::timeout;

use super::answer::{LookupFailure, Records, denied, follow, text};
use super::resolvers::{NameServers, PlainResolver, fully_qualified};
use super::{Dns, LABELS_MAX, ask, no_server, with_proofs};

/// Most name servers of a zone that are asked, each at up to two addresses.
const SERVERS_MAX: usize = 2;
/// Time to find a zone's name servers, and for their answer. A firewall may block them.
const ZONE_TIMEOUT: Duration = Duration::from_secs(2);
/// Time for the resolver's answer.
const RESOLVER_TIMEOUT: Duration = Duration::from_secs(6);

/// The zone that holds a domain.
pub struct Zone<'a> {
    dns: &'a Dns,
    /// The zone's name, if it was found.
    pub name: Option<String>,
    /// The names of its name servers, in order.
    pub server_names: Vec<String>,
    servers: Option<PlainResolver>,
}

impl<'a> Zone<'a> {
    /// Finds the zone of `domain`. Strangers name its servers, so `may_ask` must pass each address.
    pub async fn find(dns: &'a Dns, domain: &str, may_ask: &(dyn Fn(IpAddr) -> bool + Sync)) -> Zone<'a> {
        let mut zone = Zone { dns, name: None, server_names: Vec::new(), servers: None };
        timeout(ZONE_TIMEOUT, Box::pin(zone.find_servers(domain, may_ask))).await.ok();
        zone
    }

    async fn find_servers(&mut self, domain: &str, may_ask: &(dyn Fn(IpAddr) -> bool + Sync)) {
        for name in ancestors(domain) {
            let Ok(found) = self.dns.lookup_plain(name, RecordType::NS).await else { continue };
            if found.owner == name {
                self.name = Some(found.owner);
                self.server_names = found.records.iter().filter_map(server_name).collect();
                break;
            }
        }
        self.server_names.sort();
        let lookups: Vec<_> =
            self.server_names.iter().take(SERVERS_MAX).map(|name| self.dns.published(name)).collect();
        let found = join_all(lookups).await.into_iter().flatten();
        let allowed = found.flat_map(|all| all.into_iter().filter(|address| may_ask(*address)).take(2));
        let addresses = allowed.map(|address| SocketAddr::new(address, 53)).collect();
        self.servers = NameServers::at(addresses).raw_plain().ok().flatten();
    }

    /// Returns the texts at `name`, without DNSSEC validation.
    pub async fn texts(&self, name: &str) -> Result<Vec<String>, LookupFailure> {
        let mut texts = Box::pin(self.look_up(name, RecordType::TXT)).await?.texts();
        texts.sort();
        Ok(texts)
    }

    /// Returns the preferences and hosts of the MX records at `name`, most preferred first.
    pub async fn mail_hosts(&self, name: &str) -> Result<Vec<(u16, String)>, LookupFailure> {
        let found = Box::pin(self.look_up(name, RecordType::MX)).await?;
        let host = |data: &RData| match data {
            RData::MX(mx) => Some((mx.preference, text(&mx.exchange))),
            _ => None,
        };
        let mut hosts: Vec<_> = found.records.iter().filter_map(host).collect();
        hosts.sort();
        Ok(hosts)
    }

    /// True if `seen`, a result of [`Zone::texts`], passes DNSSEC validation or its zone is unsigned.
    pub async fn confirms(&self, name: &str, seen: &str) -> bool {
        match Box::pin(self.dns.lookup_checked(name, RecordType::TXT)).await {
            Ok(found) => return !found.secure || found.texts().iter().any(|text| text == seen),
            Err(LookupFailure::Failed(_)) => return false,
            Err(LookupFailure::NoName | LookupFailure::NoRecords) => {}
        }
        let Some(zone) = &self.name else { return false };
        Box::pin(self.dns.lookup_checked(zone, RecordType::NS)).await.is_ok_and(|found| !found.secure)
    }

    async fn look_up(&self, name: &str, kind: RecordType) -> Result<Records, LookupFailure> {
        if let Ok(Some(answer)) = timeout(ZONE_TIMEOUT, self.ask_own_servers(name, kind)).await {
            return answer;
        }
        let resolver = self.dns.raw_plain.as_ref().ok_or_else(no_server)?;
        let answer = timeout(RESOLVER_TIMEOUT, ask(resolver, name, kind)).await;
        let answer = answer.map_err(|_| LookupFailure::Failed("no answer in time".into()))??;
        follow(&answer.answers, name, kind).ok_or(LookupFailure::NoRecords)
    }

    /// Returns `None` for a failure, a referral, or an alias into another zone.
    async fn ask_own_servers(&self, name: &str, kind: RecordType) -> Option<Result<Records, LookupFailure>> {
        let query = Query::query(Name::from_ascii(fully_qualified(name)).ok()?, kind);
        let mut options = with_proofs();
        options.recursion_desired = false;
        match self.servers.as_ref()?.lookup(query, options).first_answer().await {
            Ok(answer) if answer.metadata.authoritative => follow(&answer.answers, name, kind).map(Ok),
            Err(NetError::Dns(DnsError::NoRecordsFound(none))) if none.soa.is_some() => {
                Some(Err(denied(&none)))
            }
            _ => None,
        }
    }
}

/// Returns `domain` and the names above it, without the top-level domain.
fn ancestors(domain: &str) -> Vec<&str> {
    let names = std::iter::successors(Some(domain), |name| Some(name.split_once('.')?.1));
    names.filter(|name| name.contains('.')).take(LABELS_MAX).collect()
}

fn server_name(data: &RData) -> Option<String> {
    match data {
        RData::NS(server) => Some(text(&server.0)),
        _ => None,
    }
}
