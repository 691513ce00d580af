//! Looks up a customer's proof and MX records. Reads nothing of any other customer.
//!
//! The proof is asked of the domain's own name servers, so it counts as soon as they have it. If
//! they cannot be reached, a resolver's cache may hide it for a while, usually an hour at most. The
//! record is needed only until the domain is verified.

use std::net::IpAddr;
use std::time::Duration;

use futures_util::future::join_all;
use holdfast_base::dns::Dns;
use holdfast_base::dns::answer::LookupFailure;
use holdfast_base::dns::current::Zone;
use holdfast_tenancy::ServiceResult;
use holdfast_tenancy::dns_checks::{DnsRecord, PublishedMx, StepCheck, StepState};
use holdfast_tenancy::domain::Domain;
use holdfast_tenancy::egress::EgressRecord;
use tokio::time::timeout;

use super::context::Service;

/// Most MX records that are judged.
const MX_MAX: usize = 20;
/// Time for the addresses of all MX hosts.
const ADDRESS_TIMEOUT: Duration = Duration::from_secs(3);

/// The finding when a zone's name servers fail. The cause could name our resolver.
pub(super) const NO_ANSWER: &str =
    "The domain's name servers gave no usable answer. Try again shortly, or ask your DNS provider.";

impl Service {
    /// Finds a domain's zone. Its name servers are asked only at addresses that the guard allows.
    pub(super) async fn zone<'a>(&self, dns: &'a Dns, domain: &str) -> Zone<'a> {
        let guard = Box::pin(self.operations.delivery.guard()).await;
        Zone::find(dns, domain, &|address| guard.check_address(address).is_ok()).await
    }

    /// Returns the hosts that customers publish as MX.
    pub(super) fn mx_hosts(&self) -> ServiceResult<Vec<String>> {
        let mut hosts = self.settings().mx.clone();
        if hosts.is_empty() {
            let nodes = self.read(|view| view.get(&EgressRecord::key()))?.unwrap_or_default();
            hosts.extend(nodes.hostnames.into_values());
            hosts.push(self.operations.delivery.config().settings.hostname.clone());
        }
        hosts.iter_mut().for_each(|host| host.make_ascii_lowercase());
        hosts.sort();
        hosts.dedup();
        Ok(hosts)
    }
}

/// Looks for a claim's TXT record, also where it often lands by mistake.
pub(super) async fn find_proof(zone: &Zone<'_>, claim: &Domain) -> StepCheck {
    let record = DnsRecord::proof(claim);
    let doubled = format!("{}.{}", record.name, zone.name.as_ref().unwrap_or(&claim.name));
    let (texts, at_doubled, at_domain) =
        tokio::join!(zone.texts(&record.name), zone.texts(&doubled), zone.texts(&claim.name));
    let texts = match texts {
        Err(LookupFailure::Failed(_)) => return StepCheck::new(StepState::Problem, NO_ANSWER),
        found => found.unwrap_or_default(),
    };
    let problem = if let Some(seen) = record.find_in(&texts) {
        if zone.confirms(&record.name, seen).await {
            return StepCheck::new(StepState::Found, "We found the TXT record.");
        }
        "We found the TXT record, but cannot validate it yet. If this lasts an hour, ask your DNS provider to \
         check the domain's DNSSEC.".into()
    } else if record.find_in(&at_doubled.unwrap_or_default()).is_some() {
        format!(
            "The record is at `{doubled}`: your DNS provider appended the domain. Enter the name without it."
        )
    } else if record.find_in(&at_domain.unwrap_or_default()).is_some() {
        format!("The record is at `{}` itself. Change its name to `{}`.", claim.name, record.name)
    } else {
        return StepCheck::new(StepState::Open, record.describe_absence(&texts));
    };
    StepCheck::new(StepState::Problem, problem)
}

/// Returns a domain's MX records; `None` if the lookup fails.
pub(super) async fn find_mx(
    dns: &Dns,
    zone: &Zone<'_>,
    domain: &str,
    ours: &[String],
) -> Option<Vec<PublishedMx>> {
    let hosts = match zone.mail_hosts(domain).await {
        Err(LookupFailure::Failed(_)) => return None,
        found => found.unwrap_or_default(),
    };
    let by_name = |(preference, host)| PublishedMx { ours: ours.contains(&host), preference, host };
    let mut found: Vec<PublishedMx> = hosts.into_iter().take(MX_MAX).map(by_name).collect();
    if found.iter().all(|mx| mx.ours) {
        return Some(found);
    }
    // A customer may publish our addresses under a name of its own.
    let lookups: Vec<_> =
        found.iter().map(|mx| &mx.host).chain(ours).map(|host| addresses(dns, host)).collect();
    let mut theirs = join_all(lookups).await;
    let own = theirs.split_off(found.len()).concat();
    for (mx, addresses) in found.iter_mut().zip(theirs) {
        mx.ours |= !addresses.is_empty() && addresses.iter().all(|address| own.contains(address));
    }
    Some(found)
}

async fn addresses(dns: &Dns, host: &str) -> Vec<IpAddr> {
    timeout(ADDRESS_TIMEOUT, Box::pin(dns.published(host)))
        .await
        .ok()
        .and_then(Result::ok)
        .unwrap_or_default()
}
