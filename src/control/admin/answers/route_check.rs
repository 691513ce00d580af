//! Pure. The answer to `route_check`.

use holdfast_relay::deliver::client::recipient_probe::Doubt;
use holdfast_relay::deliver::host::candidate::ResolveError;
use serde::{Deserialize, Serialize};

use super::present;
use crate::operations::route_check::{DatacenterCheck, HostCheck, RouteCheck};

/// An item of the answer.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(untagged, expecting = "expected a host or a verdict")]
pub enum CheckItem {
    /// The last item.
    Domain(CheckedDomain),
    /// Each item before it.
    Host(CheckedHost),
}

/// The result for one host. Its address, requirement and time are present if it was contacted.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct CheckedHost {
    /// The host's name.
    pub host: String,
    /// The address that was tried.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub address: Option<String>,
    /// The TLS that the host must provide.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub wants: Option<String>,
    /// The reason for that requirement.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub grounds: Option<String>,
    /// Duration of the attempt.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub took_ms: Option<u64>,
    /// Protocol and cipher: null for plaintext, absent without a session.
    #[serde(default, deserialize_with = "present", skip_serializing_if = "Option::is_none")]
    pub tls: Option<Option<String>>,
    /// The TLS failure that led to plaintext; absent without a session.
    #[serde(default, deserialize_with = "present", skip_serializing_if = "Option::is_none")]
    pub why_clear: Option<Option<String>>,
    /// The trust in the certificate; absent without a session.
    #[serde(default, deserialize_with = "present", skip_serializing_if = "Option::is_none")]
    pub trust: Option<Option<String>>,
    /// The reply of a host that did not accept the test, but may take other mail.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub why_unconfirmed: Option<String>,
    /// True if the host passed a test that ended before RCPT.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub no_recipient_tried: bool,
    /// The reason why mail would not go to the host.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub why: Option<String>,
}

/// The result for the domain.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct CheckedDomain {
    /// The domain.
    pub domain: String,
    /// Name of the route that applies: null for none, absent if the route was removed.
    #[serde(default, deserialize_with = "present", skip_serializing_if = "Option::is_none")]
    pub route: Option<Option<String>>,
    /// The next hop; absent if the route was removed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub destination: Option<String>,
    /// The fate of mail that arrives now.
    pub verdict: Verdict,
    /// The reason for any verdict but [`Verdict::Good`].
    pub why: Option<String>,
    /// The reply of the first good host, if it did not accept the test.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub why_unconfirmed: Option<String>,
    /// The results from the other datacenters of a fleet.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub other_datacenters: Vec<DatacenterCheck>,
    /// The datacenter through which its mail leaves now. The verdict is that of the direct way.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub detour: Option<String>,
}

/// The fate of mail for a checked domain.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Verdict {
    /// It would be delivered.
    Good,
    /// It would be returned to its sender.
    Returned,
    /// An operator holds it.
    Held,
    /// It would wait. Unknown words count as this.
    #[serde(other)]
    Waits,
}

impl From<HostCheck> for CheckedHost {
    fn from(check: HostCheck) -> CheckedHost {
        let probe = check.probe.as_ref();
        let session = probe.and_then(|probe| probe.session.as_ref());
        let doubt = session.and_then(|session| session.doubt.clone());
        CheckedHost {
            host: check.name,
            address: probe.map(|probe| probe.host.address.to_string()),
            wants: probe.map(|probe| probe.host.tls_requirement.to_string()),
            grounds: probe.map(|probe| probe.host.tls_reason.to_string()),
            took_ms: probe.map(|probe| probe.took.as_millis() as u64),
            tls: session.map(|session| session.tls.clone()),
            why_clear: session.map(|session| session.why_clear.clone()),
            trust: session.map(|session| session.trust.map(String::from)),
            no_recipient_tried: matches!(doubt, Some(Doubt::NoRecipientTried)),
            why_unconfirmed: doubt.and_then(Doubt::into_reply),
            why: check.problem,
        }
    }
}

impl CheckedDomain {
    /// Describes the result of checking `asked_domain`.
    pub fn new(asked_domain: &str, check: RouteCheck) -> CheckedDomain {
        let RouteCheck::Tried { domain, route, destination, pause, verdict, elsewhere } = check else {
            let domain = asked_domain.into();
            let why = Some("its route was removed, and its mail is held".into());
            return CheckedDomain {
                domain,
                route: None,
                destination: None,
                verdict: Verdict::Held,
                why,
                why_unconfirmed: None,
                other_datacenters: Vec::new(),
                detour: None,
            };
        };
        let doubt = verdict.as_ref().ok().cloned().flatten().filter(|_| pause.is_none());
        let (verdict, why) = match (pause, verdict) {
            (Some(pause), _) => (Verdict::Held, Some(pause.to_string())),
            (None, Ok(_)) => (Verdict::Good, None),
            (None, Err(ResolveError::Failed(why))) => (Verdict::Returned, Some(why.text)),
            (None, Err(ResolveError::Temporary(why))) => (Verdict::Waits, Some(why.text)),
        };
        CheckedDomain {
            domain,
            route: Some(route),
            destination: Some(destination),
            verdict,
            why,
            why_unconfirmed: doubt.and_then(Doubt::into_reply),
            other_datacenters: elsewhere,
            detour: None,
        }
    }
}
