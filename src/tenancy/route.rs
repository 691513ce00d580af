//! Pure. The last check of a domain's relay, and the allowances for checks and test mails.

use std::net::SocketAddr;

use holdfast_core::queue::DomainSettings;
use serde::{Deserialize, Serialize};

use super::allowance::{Allowance, Renewal};
use super::error::ServiceResult;
use super::ids::CustomerId;
use super::kind::Kind;
use super::record::Key;
use super::timestamp::Timestamp;
use super::transaction::Transaction;
use super::version::Version;
use super::view::View;

/// The stored result of a check.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct LastRouteCheck {
    /// The [`route_version`] that was checked.
    pub route: Version,
    /// The time.
    pub checked_at: Timestamp,
    /// The node that connected.
    pub node: u64,
    /// True if a host was ready for mail.
    pub good: bool,
    /// One result for each address of each host.
    pub hosts: Vec<ProbedHost>,
    /// The recipient that this check or an earlier one saw accepted.
    pub taken: Option<String>,
}

/// The result for one address of a host.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct ProbedHost {
    /// The host's name.
    pub name: String,
    /// The address, if a connection was attempted.
    pub address: Option<SocketAddr>,
    /// The diagnostic, if the host cannot get mail.
    pub problem: Option<String>,
    /// Protocol and cipher, if the session was encrypted.
    pub tls: Option<String>,
    /// True if the certificate was verified.
    pub verified: bool,
    /// The TLS failure that led to plaintext.
    pub why_clear: Option<String>,
    /// True if the problem is only that the host does not know the postmaster, the one address to try.
    #[serde(default)]
    pub is_unproven: bool,
    /// Our addresses from which it was tried, if they are those of another datacenter.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub from: Option<String>,
}

impl LastRouteCheck {
    /// Returns the key of a domain's last check.
    pub fn key(customer: &CustomerId, domain: &str) -> Key<LastRouteCheck> {
        Key::new(Kind::RelayCheck, &format!("{customer}/{domain}"))
    }
}

/// Returns the domain's own route, unless it is held. Only the domain's owner may learn it.
pub fn own_route<'a>(view: &View<'a>, domain: &str) -> Option<&'a DomainSettings> {
    view.queue().routes().get(domain)?.route.as_ref()
}

/// Returns the version of those options of `route` that decide how its hosts are reached.
pub fn route_version(view: &View<'_>, route: Option<&DomainSettings>) -> ServiceResult<Version> {
    view.version(&route.map(|r| (&r.hosts, r.tls.word(), r.tls_min, &r.pins, r.protocol, r.guarded)))
}

/// Returns the last check for the domain's owner; `None` if the route has changed since.
pub fn last_check(
    view: &View<'_>,
    customer: &CustomerId,
    domain: &str,
) -> ServiceResult<Option<LastRouteCheck>> {
    let present = route_version(view, own_route(view, domain))?;
    Ok(view.get(&LastRouteCheck::key(customer, domain))?.filter(|check| check.route == present))
}

/// Deletes the check of a claim that ends. Its test mails expire by themselves.
pub fn forget(tx: &mut Transaction<'_>, customer: &CustomerId, domain: &str) {
    tx.delete(&LastRouteCheck::key(customer, domain));
}

/// The limit on checks, which connect to any public host that a customer names.
pub const CHECKS: Allowance = Allowance { purpose: "checks", uses_max: 20, renewal: Renewal::OneEvery(10) };
/// The limit on test mails.
pub const TEST_MAILS: Allowance =
    Allowance { purpose: "test-mails", uses_max: 10, renewal: Renewal::OneEvery(120) };
