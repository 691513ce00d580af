//! Pure. The results of resolving a next hop: hosts to try, rejected hosts, or an error.
//!
//! On a detour, [`Hosts`] may come from another datacenter as JSON. A version that cannot read them
//! keeps the mail waiting, so no field may get a default that weakens TLS.

use std::net::SocketAddr;
use std::sync::Arc;

use holdfast_base::own_hosts::Identity;
use holdfast_core::queue::tables::routes::Protocol;
use serde::{Deserialize, Serialize};

use crate::deliver::diagnostic::{Diagnostic, EnhancedStatus};
use crate::deliver::tls::report::{AppliedTlsPolicy, TlsFailure};
use crate::deliver::tls::requirement::TlsRequirement;

/// A host to try, by its name and one address.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Host {
    /// The host's name.
    pub name: String,
    /// The address and port to connect to.
    pub address: SocketAddr,
    /// SMTP or LMTP.
    pub protocol: Protocol,
    /// The TLS that the host must provide.
    pub tls_requirement: TlsRequirement,
    /// The reason for the TLS requirement, for logs and operators.
    pub tls_reason: Arc<str>,
    /// True if DNSSEC proves that the mail belongs here, or a route names the host.
    pub is_proven: bool,
    /// True if a route names the host, false if the domain does.
    pub is_of_route: bool,
    /// The MX preference, or the position in a route. Lower goes first.
    pub preference: u16,
    /// True for an MX with the lowest preference value.
    pub is_best_mx: bool,
    /// The domain's published policy, for TLS reports. `None` for a route's host.
    pub applied: Option<Arc<AppliedTlsPolicy>>,
    /// True if the host must offer REQUIRETLS (RFC 8689).
    pub must_require_tls: bool,
    /// True for an MX with a name or address of this cluster. Only its greeting can disprove that.
    pub seems_own: bool,
    /// True for a route's host that has done TLS before, and so gets no plaintext unless the route says so.
    #[serde(skip)]
    pub has_done_tls: bool,
}

/// The reason that no host is usable.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum ResolveError {
    /// A later attempt may succeed.
    Temporary(Diagnostic),
    /// The failure is permanent, as when the domain does not exist or takes no mail.
    Failed(Diagnostic),
}

impl ResolveError {
    /// Returns the error of a check that has not waited for the name servers.
    pub fn late_lookup() -> ResolveError {
        ResolveError::Temporary(Diagnostic::local(
            EnhancedStatus::DNS_FAILURE,
            "the name servers give no answer in time",
        ))
    }

    /// True if a lookup got no usable answer.
    pub fn is_dns_failure(&self) -> bool {
        matches!(self, ResolveError::Temporary(why) if why.code.is_dns_failure())
    }

    /// Combines `before` with one more host's failure. A temporary failure outranks a permanent
    /// one, and a TLS failure outranks other temporary ones.
    pub(crate) fn after(before: Option<ResolveError>, why: Diagnostic) -> ResolveError {
        let is_of_tls = |why: &Diagnostic| why.code.is_temporary_security_failure();
        let is_permanent = why.code.is_permanent();
        match before {
            Some(ResolveError::Temporary(first)) if is_permanent || is_of_tls(&first) && !is_of_tls(&why) => {
                ResolveError::Temporary(first)
            }
            _ if is_permanent => ResolveError::Failed(why),
            _ => ResolveError::Temporary(why),
        }
    }
}

/// A host that may not be tried.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct RejectedHost {
    /// The host's name.
    pub name: String,
    /// As [`Host::preference`].
    pub preference: u16,
    /// The reason for the rejection.
    pub why: Diagnostic,
    /// The entry for the domain's TLS report, if a TLS policy caused the rejection.
    pub tls_failure: Option<(Arc<AppliedTlsPolicy>, TlsFailure)>,
    /// True if the guard rejected it for an address of this service.
    pub is_own: bool,
}

/// The hosts of a destination.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Hosts {
    /// The hosts to try, in order.
    pub hosts: Vec<Host>,
    /// The hosts that may not be tried.
    pub rejected: Vec<RejectedHost>,
    /// The combined error of the rejected hosts, if there are any.
    pub error: Option<ResolveError>,
}

/// True if the name servers gave no usable answer about any host.
pub(crate) fn is_unresolved(found: &Result<Hosts, ResolveError>) -> bool {
    match found {
        Ok(found) => found.hosts.is_empty() && found.error.as_ref().is_some_and(ResolveError::is_dns_failure),
        Err(why) => why.is_dns_failure(),
    }
}

impl Hosts {
    /// Marks the MX hosts that have a name or address of `own`.
    ///
    /// One that cannot be tried rules out the hosts that are not preferred to it (RFC 5321 §5.1).
    pub(crate) fn mark_own(&mut self, own: &Identity) {
        for host in &mut self.hosts {
            host.seems_own = own.has_name(&host.name) || own.addresses.contains(&host.address.ip());
        }
        let is_own = |host: &&RejectedHost| own.has_name(&host.name) || host.is_own;
        if let Some(preference) = self.rejected.iter().filter(is_own).map(|host| host.preference).min() {
            self.hosts.retain(|host| host.preference < preference);
        }
    }

    pub(crate) fn reject(&mut self, host: RejectedHost) {
        self.error = Some(ResolveError::after(self.error.take(), host.why.clone()));
        self.rejected.push(host);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_may_be_better_later_with_one_host_may_be_for_all() {
        let parsed = |text: &str| Diagnostic::parse(text.into());
        let after = |whys: &[&str]| {
            whys.iter().fold(None, |before, why| Some(ResolveError::after(before, parsed(why)))).unwrap()
        };
        assert_eq!(after(&["5.7.30 a", "5.7.10 b"]), ResolveError::Failed(parsed("5.7.10 b")));
        assert_eq!(after(&["5.7.30 a", "4.4.1 b"]), ResolveError::Temporary(parsed("4.4.1 b")));
        assert_eq!(after(&["4.4.1 a", "5.7.30 b"]), ResolveError::Temporary(parsed("4.4.1 a")));
    }
}
