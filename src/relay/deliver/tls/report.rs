//! Pure. TLS reports (RFC 8460): session results by domain and policy, and their collectors.

use std::collections::BTreeMap;
use std::net::IpAddr;

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::mta_sts::{Mode, Policy};
use super::requirement::TlsaLookup;

/// Most policies counted in a day. Further ones are not reported.
const POLICIES_MAX: usize = 10_000;
/// Limit on the bytes of all counted texts, whose length the domains control.
const TEXT_BYTES_MAX: usize = 16 << 20;
/// Most distinct failures listed for one policy.
const FAILURES_MAX: usize = 100;
/// Most collectors that get one domain's reports.
const COLLECTORS_MAX: usize = 4;

/// The kind of TLS policy that a domain publishes (RFC 8460 §4.4, policy-type).
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub enum PolicyKind {
    /// TLSA records (DANE).
    Tlsa,
    /// An MTA-STS policy.
    Sts,
    /// No policy.
    None,
}

/// The reason why a session failed or fell short of the policy (RFC 8460 §4.3).
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub enum TlsFailure {
    /// The host does not offer STARTTLS.
    StarttlsNotSupported,
    /// The certificate is for another name.
    CertificateHostMismatch,
    /// The certificate has expired.
    CertificateExpired,
    /// The certificate is from no trusted authority.
    CertificateNotTrusted,
    /// None of the host's TLSA records is usable.
    TlsaInvalid,
    /// The lookup of TLSA records failed in a signed zone.
    DnssecInvalid,
    /// The route demands DANE, and the host has none.
    DaneRequired,
    /// An MTA-STS policy may be published, but could not be fetched.
    StsPolicyFetchError,
    /// Any other failure, such as a certificate that matches no TLSA record.
    ValidationFailure,
}

impl TlsFailure {
    /// Classifies the error of a failed handshake.
    pub fn of(error: Option<&rustls::Error>) -> TlsFailure {
        use rustls::CertificateError as Bad;
        match error {
            Some(rustls::Error::InvalidCertificate(bad)) => match bad {
                Bad::Expired | Bad::ExpiredContext { .. } => TlsFailure::CertificateExpired,
                Bad::NotValidForName | Bad::NotValidForNameContext { .. } => {
                    TlsFailure::CertificateHostMismatch
                }
                _ => TlsFailure::CertificateNotTrusted,
            },
            _ => TlsFailure::ValidationFailure,
        }
    }

    fn word(self) -> &'static str {
        match self {
            TlsFailure::StarttlsNotSupported => "starttls-not-supported",
            TlsFailure::CertificateHostMismatch => "certificate-host-mismatch",
            TlsFailure::CertificateExpired => "certificate-expired",
            TlsFailure::CertificateNotTrusted => "certificate-not-trusted",
            TlsFailure::TlsaInvalid => "tlsa-invalid",
            TlsFailure::DnssecInvalid => "dnssec-invalid",
            TlsFailure::DaneRequired => "dane-required",
            TlsFailure::StsPolicyFetchError => "sts-policy-fetch-error",
            TlsFailure::ValidationFailure => "validation-failure",
        }
    }
}

/// The published policy that applies to one MX host of a domain.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct AppliedTlsPolicy {
    domain: String,
    kind: PolicyKind,
    text: Vec<String>,
    mx: Vec<String>,
    /// Set if MTA-STS is in testing mode, where the certificate is checked only for the report.
    /// True if the policy lists the host.
    pub tested: Option<bool>,
    /// A failure to obtain or use the policy. It is reported for each session, regardless of that
    /// session's result.
    pub lacks: Option<TlsFailure>,
}

impl AppliedTlsPolicy {
    /// Selects the policy for `host`. `is_sts_known` is false if an unknown MTA-STS policy may
    /// exist.
    pub fn new(
        domain: &str,
        host: &str,
        tlsa: &TlsaLookup,
        sts: Option<&Policy>,
        is_sts_known: bool,
    ) -> AppliedTlsPolicy {
        let nothing = AppliedTlsPolicy {
            domain: domain.into(),
            kind: PolicyKind::None,
            text: Vec::new(),
            mx: Vec::new(),
            tested: None,
            lacks: None,
        };
        // Mode `none` counts as no policy (RFC 8461 §5).
        let sts = sts.filter(|sts| sts.mode != Mode::None);
        let lacking = |kind, what| AppliedTlsPolicy { kind, lacks: Some(what), ..nothing.clone() };
        let of_host = |what| AppliedTlsPolicy { mx: vec![host.into()], ..lacking(PolicyKind::Tlsa, what) };
        match (tlsa, sts) {
            (TlsaLookup::Usable(anchors), _) => {
                let mut text = anchors.texts();
                text.sort(); // name servers give them in any order
                let name = if anchors.name().is_empty() { host } else { anchors.name() };
                AppliedTlsPolicy { kind: PolicyKind::Tlsa, text, mx: vec![name.into()], ..nothing }
            }
            (TlsaLookup::Unknown(_), _) => of_host(TlsFailure::DnssecInvalid),
            (_, Some(sts)) => {
                let tested = (sts.mode == Mode::Testing).then(|| sts.lists(host));
                AppliedTlsPolicy {
                    kind: PolicyKind::Sts,
                    text: sts.texts(),
                    mx: sts.mx.clone(),
                    tested,
                    ..nothing
                }
            }
            (TlsaLookup::Unusable(_), None) => of_host(TlsFailure::TlsaInvalid),
            (TlsaLookup::None(_), None) if !is_sts_known => {
                lacking(PolicyKind::Sts, TlsFailure::StsPolicyFetchError)
            }
            (TlsaLookup::None(_), None) => nothing,
        }
    }
}

/// Our address and the host's address in a session, where known.
pub type SessionAddresses = [Option<IpAddr>; 2];

/// The identity of a policy: domain, kind, text and MX hosts.
type Key = (String, PolicyKind, Vec<String>, Vec<String>);

#[derive(Debug, Default)]
struct PolicyCounts {
    good: u64,
    failed: u64,
    failures: BTreeMap<(TlsFailure, String, SessionAddresses), u64>,
}

/// The session counts of one day, by policy.
#[derive(Debug, Default)]
pub struct DailyCounts {
    by_policy: BTreeMap<Key, PolicyCounts>,
    text_bytes: usize,
}

/// The fields that identify a report and its sender.
pub struct ReportHeader<'a> {
    /// The organization that sends the report.
    pub organization: &'a str,
    /// The contact address for questions.
    pub contact: &'a str,
    /// The day, in days since 1970.
    pub day: u64,
    /// The node that counted. Several nodes may have delivered on the same day.
    pub node: u64,
}

impl DailyCounts {
    /// Counts a session with `host`. A session without addresses was never opened.
    pub fn note(
        &mut self,
        applied: &AppliedTlsPolicy,
        host: &str,
        ends: SessionAddresses,
        result: Result<(), TlsFailure>,
    ) {
        let AppliedTlsPolicy { domain, kind, text, mx, .. } = applied.clone();
        let key = (domain, kind, text, mx);
        if !self.by_policy.contains_key(&key) {
            let octets: usize = key.2.iter().chain(&key.3).map(|text| text.len() + 32).sum();
            if self.by_policy.len() >= POLICIES_MAX || self.text_bytes + octets > TEXT_BYTES_MAX {
                return;
            }
            self.text_bytes += octets;
        }
        let counted = self.by_policy.entry(key).or_default();
        let Err(failure) = applied.lacks.map_or(result, Err) else {
            counted.good += 1;
            return;
        };
        counted.failed += 1;
        let kind = (failure, host.to_owned(), ends);
        let octets = host.len() + 128;
        if let Some(count) = counted.failures.get_mut(&kind) {
            *count += 1;
        } else if counted.failures.len() < FAILURES_MAX && self.text_bytes + octets <= TEXT_BYTES_MAX {
            self.text_bytes += octets;
            counted.failures.insert(kind, 1);
        }
    }

    /// Returns one report for each domain.
    pub fn reports(self, heading: &ReportHeader<'_>) -> BTreeMap<String, Value> {
        let mut policies: BTreeMap<String, Vec<Value>> = BTreeMap::new();
        for ((domain, kind, text, mx), counted) in self.by_policy {
            let word = match kind {
                PolicyKind::Tlsa => "tlsa",
                PolicyKind::Sts => "sts",
                PolicyKind::None => "no-policy-found",
            };
            // The policy domain of TLSA records is the host's name (RFC 8460 §1.1).
            let base = mx.first().filter(|_| kind == PolicyKind::Tlsa).unwrap_or(&domain).clone();
            let failure = |((failure, host, ends), count): (
                &(TlsFailure, String, SessionAddresses),
                &u64,
            )| {
                let mut told = json!({
                    "result-type": failure.word(), "receiving-mx-hostname": host, "failed-session-count": count,
                });
                for (end, address) in ["sending-mta-ip", "receiving-ip"].into_iter().zip(ends) {
                    address.iter().for_each(|address| told[end] = json!(address));
                }
                told
            };
            let policy = json!({
                "policy": {
                    "policy-type": word, "policy-string": text, "policy-domain": base, "mx-host": mx,
                },
                "summary": {
                    "total-successful-session-count": counted.good, "total-failure-session-count": counted.failed,
                },
                "failure-details": counted.failures.iter().map(failure).collect::<Vec<_>>(),
            });
            policies.entry(domain).or_default().push(policy);
        }
        let at = |second: u64| {
            let at = chrono::DateTime::from_timestamp((heading.day * 86_400 + second) as i64, 0);
            at.unwrap_or_default().to_rfc3339_opts(chrono::SecondsFormat::Secs, true)
        };
        let report = |(domain, policies): (String, Vec<Value>)| {
            let report = json!({
                "organization-name": heading.organization, "contact-info": heading.contact,
                "date-range": { "start-datetime": at(0), "end-datetime": at(86_399) },
                "report-id": format!("{}.{}.{domain}@{}", heading.day, heading.node, heading.organization), "policies": policies,
            });
            (domain, report)
        };
        policies.into_iter().map(report).collect()
    }
}

/// Returns the HTTPS URIs for reports from the TXT records of `_smtp._tls.DOMAIN` (RFC 8460 §3).
/// Returns none unless exactly one is a TLSRPT record.
pub fn collectors(records: &[String]) -> Vec<String> {
    let mut ours = records.iter().filter_map(|record| record.strip_prefix("v=TLSRPTv1;"));
    let (Some(record), None) = (ours.next(), ours.next()) else { return Vec::new() };
    let uris = record.split(';').find_map(|field| field.trim().strip_prefix("rua="));
    let uris =
        uris.unwrap_or_default().split(',').map(|uri| uri.trim().replace("%2C", ",").replace("%21", "!"));
    uris.filter(|uri| uri.get(..8).is_some_and(|scheme| scheme.eq_ignore_ascii_case("https://")))
        .take(COLLECTORS_MAX)
        .collect()
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::deliver::tls::dane::DaneAnchors;

    #[test]
    fn a_report_has_what_was_counted() {
        let mut counts = DailyCounts::default();
        let sts = Policy { mode: Mode::Testing, mx: vec!["*.d.example".into()], max_age_s: 60 };
        let none = TlsaLookup::None(String::new());
        let testing = AppliedTlsPolicy::new("d.example", "mx.d.example", &none, Some(&sts), true);
        assert_eq!((testing.tested, testing.kind), (Some(true), PolicyKind::Sts));
        assert_eq!(
            AppliedTlsPolicy::new("d.example", "mx.e.example", &none, Some(&sts), true).tested,
            Some(false)
        );
        let ends = [None, "192.0.2.1".parse().ok()];
        for result in [Ok(()), Err(TlsFailure::CertificateExpired), Err(TlsFailure::CertificateExpired)] {
            counts.note(&testing, "mx.d.example", ends, result);
        }
        // Each host has its own TLSA records (RFC 8460 §4.4).
        for host in ["one.e.example", "two.e.example"] {
            let tlsa = TlsaLookup::Usable(Arc::new(DaneAnchors::of_pins(&[[1; 32]], host).unwrap()));
            counts.note(&AppliedTlsPolicy::new("e.example", host, &tlsa, None, true), host, ends, Ok(()));
        }
        let heading =
            ReportHeader { organization: "relay.example", contact: "p@relay.example", day: 20_000, node: 1 };
        let reports = counts.reports(&heading);
        assert_eq!(reports.len(), 2);
        let of_hosts = reports["e.example"]["policies"].as_array().unwrap();
        let hosts: Vec<_> = of_hosts.iter().map(|policy| &policy["policy"]["mx-host"][0]).collect();
        assert_eq!(hosts, ["one.e.example", "two.e.example"]);
        let report = &reports["d.example"];
        assert_eq!(report["date-range"]["start-datetime"], "2024-10-04T00:00:00Z");
        let policy = &report["policies"][0];
        assert_eq!(policy["policy"]["policy-string"][1], "mode: testing");
        assert_eq!(policy["summary"]["total-successful-session-count"], 1);
        let failure = &policy["failure-details"][0];
        assert_eq!(
            (&failure["result-type"], &failure["failed-session-count"]),
            (&"certificate-expired".into(), &2.into())
        );
    }

    /// A successful session counts as a failure if its domain's policy could not be obtained or
    /// used.
    #[test]
    fn an_unavailable_policy_is_reported_as_a_failure() {
        let sts = Policy { mode: Mode::Enforce, mx: vec!["mx.d.example".into()], max_age_s: 60 };
        let why = String::new;
        for (tlsa, sts, is_sts_known, kind, lacks) in [
            (TlsaLookup::Unknown(why()), Some(&sts), true, PolicyKind::Tlsa, Some(TlsFailure::DnssecInvalid)),
            (TlsaLookup::Unusable(why()), Some(&sts), true, PolicyKind::Sts, None),
            (TlsaLookup::Unusable(why()), None, true, PolicyKind::Tlsa, Some(TlsFailure::TlsaInvalid)),
            (TlsaLookup::None(why()), None, false, PolicyKind::Sts, Some(TlsFailure::StsPolicyFetchError)),
            (TlsaLookup::None(why()), None, true, PolicyKind::None, None),
        ] {
            let applied = AppliedTlsPolicy::new("d.example", "mx.d.example", &tlsa, sts, is_sts_known);
            assert_eq!((applied.kind, applied.lacks), (kind, lacks), "{tlsa:?}");
            let mut counts = DailyCounts::default();
            counts.note(&applied, "mx.d.example", [None; 2], Ok(()));
            let counted = counts.by_policy.values().next().unwrap();
            assert_eq!((counted.good, counted.failed), if lacks.is_some() { (0, 1) } else { (1, 0) });
        }
    }

    #[test]
    fn memory_is_bounded() {
        let mut counts = DailyCounts::default();
        let none = TlsaLookup::None(String::new());
        for n in 0..POLICIES_MAX + 10 {
            let applied = AppliedTlsPolicy::new(&n.to_string(), "mx", &none, None, true);
            counts.note(&applied, "mx", [None; 2], Ok(()));
        }
        let applied = AppliedTlsPolicy::new("0", "mx", &none, None, true);
        for n in 0..=u8::MAX {
            counts.note(
                &applied,
                "mx",
                [None, Some([192, 0, 2, n].into())],
                Err(TlsFailure::ValidationFailure),
            );
        }
        let first = &counts.by_policy[&("0".into(), PolicyKind::None, vec![], vec![])];
        assert_eq!(
            (counts.by_policy.len(), first.failed, first.failures.len()),
            (POLICIES_MAX, 256, FAILURES_MAX)
        );
        let mut counts = DailyCounts::default();
        for n in 0..1000 {
            let long = AppliedTlsPolicy {
                text: vec!["x".repeat(100_000)],
                ..AppliedTlsPolicy::new(&n.to_string(), "mx", &none, None, true)
            };
            counts.note(&long, "mx", [None; 2], Ok(()));
        }
        assert_eq!(counts.by_policy.len(), TEXT_BYTES_MAX / 100_032);
    }

    #[test]
    fn collectors_are_the_https_uris_of_a_single_record() {
        let of = |texts: &[&str]| collectors(&texts.iter().map(|text| text.to_string()).collect::<Vec<_>>());
        let both = "v=TLSRPTv1; rua=mailto:r@d.example, https://r.example/a%2Cb";
        assert_eq!(of(&["v=spf1 -all", both]), ["https://r.example/a,b"]);
        for none in [&[][..], &[both, both], &["v=TLSRPTv1"], &["v=TLSRPTv1;rua=http://r.example"]] {
            assert_eq!(of(none), [""; 0], "{none:?}");
        }
    }
}
