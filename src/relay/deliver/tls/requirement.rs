//! Pure. Decides which TLS a host must provide, from the route's policy, TLSA records (RFC 7672)
//! and MTA-STS (RFC 8461).
//!
//! MTA-STS applies where DANE says nothing, and limits the MX hosts where DNSSEC does not.
//!
//! | policy | TLSA records | MTA-STS | session |
//! | --- | --- | --- | --- |
//! | `none` | | | plaintext |
//! | `opportunistic` | usable | enforced; MX neither listed nor DNSSEC-proven | host rejected |
//! | `opportunistic` | usable | anything else | certificate matching TLSA |
//! | `opportunistic` | lookup failed | | host rejected |
//! | `opportunistic` | none, or none usable | enforced; MX listed | certificate for the MX's name |
//! | `opportunistic` | none, or none usable | enforced; MX not listed | host rejected |
//! | `opportunistic` | none usable | | any certificate |
//! | `opportunistic` | none | | TLS if offered |
//! | `require` | | | any certificate |
//! | `verify` | | | pinned key, or certificate for the host's name |
//! | `dane` | usable, and the host is DNSSEC-proven | | certificate matching TLSA |
//! | `dane` | anything else | | host rejected |
//!
//! Under `verify`, an MX confirmed by neither DNSSEC nor MTA-STS needs a certificate for the
//! domain.
//!
//! | message (RFC 8689) | effect |
//! | --- | --- |
//! | requires TLS | a pinned key, DANE or WebPKI must authenticate the host, under any policy |
//! | waives TLS | `opportunistic` ignores TLSA records and MTA-STS |
//! | is for a TLS partner | at least a certificate for the host's name, as hosted mail has it |
//! | came by a listener whose mail never goes in plaintext | at least TLS with any certificate |

use std::fmt;
use std::sync::Arc;

use holdfast_core::queue::message::TlsRequest;
use holdfast_core::queue::tables::routes::TlsPolicy;
use serde::{Deserialize, Serialize};

use super::client::CertificateCheck;
use super::dane::DaneAnchors;
use super::mta_sts::{Mode, Policy};

/// The result of looking up a host's TLSA records. Each string is the reason, for operators.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum TlsaLookup {
    /// DNSSEC proves these records, and they are usable.
    Usable(Arc<DaneAnchors>),
    /// DNSSEC proves records, but none is usable.
    Unusable(String),
    /// DNSSEC proves no records, or none were looked up.
    None(String),
    /// Records may exist: the host's zone is signed, but the lookup failed.
    Unknown(String),
}

/// The facts about a host that decide its TLS requirement.
#[derive(Clone, Copy, Debug)]
pub struct HostTlsFacts<'a> {
    /// The host's name.
    pub name: &'a str,
    /// The domain that has this host as its MX; `None` for a host that a route names.
    pub domain: Option<&'a str>,
    /// True if DNSSEC proves that the host is the domain's MX, or a route names the host.
    pub is_proven: bool,
    /// The host's TLSA records.
    pub tlsa: &'a TlsaLookup,
    /// The keys that the route has pinned.
    pub pins: &'a [[u8; 32]],
    /// The domain's MTA-STS policy.
    pub sts: Option<&'a Policy>,
    /// False if the domain may have an MTA-STS policy that cannot be obtained now.
    pub is_sts_known: bool,
}

/// The TLS that a session with a host must have.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum TlsRequirement {
    /// Plaintext only.
    Clear,
    /// TLS with any certificate if offered; plaintext if that fails.
    Opportunistic,
    /// Mandatory TLS, with a certificate that passes this check.
    Always(CertificateCheck),
}

impl fmt::Display for TlsRequirement {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            TlsRequirement::Clear => f.write_str("no TLS"),
            TlsRequirement::Opportunistic => f.write_str("TLS if it is offered"),
            TlsRequirement::Always(CertificateCheck::Any) => f.write_str("TLS with any certificate"),
            TlsRequirement::Always(CertificateCheck::WebPki(name)) => {
                write!(f, "TLS with a certificate for {name}")
            }
            TlsRequirement::Always(CertificateCheck::Anchors(anchors)) => {
                write!(f, "TLS with a certificate that a {} vouches for", anchors.what())
            }
        }
    }
}

/// Decides the TLS for `host` from the route's `policy` and the message's `request`.
///
/// # Errors
/// Says why this mail must not go to the host, beginning with an enhanced status code. Class 4 is
/// temporary.
pub fn tls_requirement(
    policy: TlsPolicy,
    request: TlsRequest,
    host: HostTlsFacts<'_>,
) -> Result<TlsRequirement, String> {
    match request {
        TlsRequest::Required | TlsRequest::Strict if policy != TlsPolicy::Dane => required(host),
        TlsRequest::Waived if policy == TlsPolicy::Opportunistic => Ok(TlsRequirement::Opportunistic),
        TlsRequest::Encrypted => by_policy(policy, host).map(|need| match need {
            TlsRequirement::Clear | TlsRequirement::Opportunistic => {
                TlsRequirement::Always(CertificateCheck::Any)
            }
            stricter @ TlsRequirement::Always(_) => stricter,
        }),
        TlsRequest::Partner => by_policy(policy, host).map(|need| match need {
            TlsRequirement::Always(CertificateCheck::Anchors(_) | CertificateCheck::WebPki(_)) => need,
            _ => TlsRequirement::Always(CertificateCheck::WebPki(host.name.into())),
        }),
        _ => by_policy(policy, host),
    }
}

/// Explains a requirement to operators: the route's policy, the message's request, and the
/// published records that apply.
pub fn reason(policy: TlsPolicy, request: TlsRequest, host: HostTlsFacts<'_>) -> String {
    let mut grounds = vec![format!("policy {}", policy.word())];
    let of_mail = match request {
        TlsRequest::None => None,
        TlsRequest::Required | TlsRequest::Strict => Some("the message requires TLS"),
        TlsRequest::Encrypted => Some("the message never goes in the clear"),
        TlsRequest::Partner => Some("the recipient is a TLS partner"),
        TlsRequest::Waived => Some("the message waives TLS"),
    };
    grounds.extend(of_mail.map(String::from));
    if matches!(policy, TlsPolicy::Opportunistic | TlsPolicy::Dane) || request.is_required() {
        match host.tlsa {
            TlsaLookup::Usable(anchors) => grounds.push(format!("TLSA {}", anchors.texts().join(", "))),
            TlsaLookup::Unusable(why) | TlsaLookup::None(why) | TlsaLookup::Unknown(why)
                if why.is_empty() => {}
            // The status code in front is dropped, because only replies need it.
            TlsaLookup::Unusable(why) | TlsaLookup::None(why) | TlsaLookup::Unknown(why) => {
                grounds.push(why.split_once(' ').map_or(&**why, |(_, why)| why).into());
            }
        }
    }
    if matches!(policy, TlsPolicy::Verify) && !host.pins.is_empty() {
        grounds.push(format!("{} pinned keys", host.pins.len()));
    } else if matches!(policy, TlsPolicy::Opportunistic | TlsPolicy::Verify) {
        match host.sts {
            Some(sts) => grounds.push(format!("MTA-STS {}", sts.texts()[1..].join(", "))),
            None if !host.is_sts_known => grounds.push("its MTA-STS policy cannot be had".into()),
            None if host.domain.is_some() => grounds.push("no MTA-STS policy".into()),
            None => {}
        }
    }
    grounds.join("; ")
}

/// RFC 8689 §4.2.1: verifies both the certificate and that the host is the domain's MX.
fn required(host: HostTlsFacts<'_>) -> Result<TlsRequirement, String> {
    let name = host.name;
    let listed = host.sts.is_some_and(|sts| sts.lists(name));
    if let Some(pinned) = DaneAnchors::of_pins(host.pins, name) {
        return Ok(TlsRequirement::Always(CertificateCheck::Anchors(Arc::new(pinned))));
    }
    match host.tlsa {
        // TLSA records take precedence, even for a host that MTA-STS lists (RFC 8461 §2).
        TlsaLookup::Usable(anchors) if host.is_proven || listed => {
            Ok(TlsRequirement::Always(CertificateCheck::Anchors(anchors.clone())))
        }
        TlsaLookup::Unknown(why) => Err(why.clone()),
        _ if host.sts.is_some_and(|sts| sts.mode == Mode::Enforce) && !listed => Err(unlisted(name)),
        _ if host.is_proven || listed => Ok(TlsRequirement::Always(CertificateCheck::WebPki(name.into()))),
        _ if !host.is_sts_known => {
            Err(format!("4.7.5 the MTA-STS policy that may vouch for {name} cannot be had"))
        }
        _ => {
            Err(format!("5.7.30 the message requires TLS, and neither DNSSEC nor MTA-STS vouches for {name}"))
        }
    }
}

fn by_policy(policy: TlsPolicy, host: HostTlsFacts<'_>) -> Result<TlsRequirement, String> {
    let for_name = |name: &str| Ok(TlsRequirement::Always(CertificateCheck::WebPki(name.into())));
    let name = host.name;
    let listed = host.sts.is_some_and(|sts| sts.lists(name));
    let is_excluded = host.sts.is_some_and(|sts| sts.mode == Mode::Enforce) && !listed;
    match (policy, host.tlsa) {
        (TlsPolicy::None, _) => Ok(TlsRequirement::Clear),
        (TlsPolicy::Dane, _) if !host.is_proven => {
            Err(format!("4.7.5 the MX of {} is not secured by DNSSEC", host.domain.unwrap_or(name)))
        }
        // A forged MX of an unsigned domain can name the attacker's host, with valid TLSA records.
        (TlsPolicy::Opportunistic, TlsaLookup::Usable(_)) if !host.is_proven && is_excluded => {
            Err(unlisted(name))
        }
        (TlsPolicy::Opportunistic | TlsPolicy::Dane, TlsaLookup::Usable(anchors)) => {
            Ok(TlsRequirement::Always(CertificateCheck::Anchors(anchors.clone())))
        }
        (TlsPolicy::Dane, TlsaLookup::Unusable(why) | TlsaLookup::None(why))
        | (TlsPolicy::Dane | TlsPolicy::Opportunistic, TlsaLookup::Unknown(why)) => Err(why.clone()),
        (TlsPolicy::Opportunistic, _) if is_excluded => Err(unlisted(name)),
        (TlsPolicy::Opportunistic, _) if host.sts.is_some_and(|sts| sts.mode == Mode::Enforce) => {
            for_name(name)
        }
        (TlsPolicy::Opportunistic, TlsaLookup::Unusable(_)) => {
            Ok(TlsRequirement::Always(CertificateCheck::Any))
        }
        (TlsPolicy::Opportunistic, TlsaLookup::None(_)) => Ok(TlsRequirement::Opportunistic),
        (TlsPolicy::Require, _) => Ok(TlsRequirement::Always(CertificateCheck::Any)),
        (TlsPolicy::Verify, _) => match (DaneAnchors::of_pins(host.pins, name), host.domain) {
            (Some(pinned), _) => Ok(TlsRequirement::Always(CertificateCheck::Anchors(Arc::new(pinned)))),
            (None, Some(_)) if is_excluded => Err(unlisted(name)),
            (None, Some(domain)) if !host.is_proven && !listed => for_name(domain),
            (None, _) => for_name(name),
        },
    }
}

fn unlisted(name: &str) -> String {
    format!("4.7.5 {name} is not among the MX hosts of its domain's MTA-STS policy")
}

/// Returns the mail log's word for how well a session's peer is authenticated.
pub fn trust_word(need: &TlsRequirement, is_proven: bool) -> &'static str {
    match need {
        // The certificate matches, but the MX record that named the host was unsigned.
        TlsRequirement::Always(CertificateCheck::Anchors(_)) if !is_proven => "Trusted",
        TlsRequirement::Always(CertificateCheck::Anchors(_) | CertificateCheck::WebPki(_)) => "Verified",
        TlsRequirement::Clear
        | TlsRequirement::Opportunistic
        | TlsRequirement::Always(CertificateCheck::Any) => "Untrusted",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The reason names the deciding facts, for each policy and request.
    #[test]
    fn the_reason_names_the_deciding_facts() {
        let none = TlsaLookup::None("4.7.5 no records".into());
        let anchors = DaneAnchors::of_pins(&[[1; 32]], "mx").unwrap();
        let usable = TlsaLookup::Usable(Arc::new(anchors));
        let sts = Policy { mode: Mode::Enforce, mx: vec!["mx".into()], max_age_s: 60 };
        let of = |policy, request, tlsa, sts, is_sts_known, pins| {
            let name = "mx";
            let domain = Some("example");
            let is_proven = true;
            reason(policy, request, HostTlsFacts { name, domain, is_proven, tlsa, pins, sts, is_sts_known })
        };
        use TlsPolicy::{None as Clear, Opportunistic, Require, Verify};
        assert_eq!(of(Clear, TlsRequest::None, &none, None, true, &[]), "policy none");
        let text = of(Require, TlsRequest::Encrypted, &none, None, true, &[]);
        assert_eq!(text, "policy require; the message never goes in the clear");
        let text = of(Opportunistic, TlsRequest::Waived, &none, None, true, &[]);
        assert_eq!(text, "policy opportunistic; the message waives TLS; no records; no MTA-STS policy");
        let text = of(Opportunistic, TlsRequest::None, &usable, Some(&sts), true, &[]);
        assert!(
            text.starts_with("policy opportunistic; TLSA 3 1 1 01") && text.contains("; MTA-STS "),
            "{text}"
        );
        let text = of(Verify, TlsRequest::None, &none, None, false, &[]);
        assert_eq!(text, "policy verify; its MTA-STS policy cannot be had");
        assert_eq!(
            of(Verify, TlsRequest::None, &none, None, true, &[[1; 32]]),
            "policy verify; 1 pinned keys"
        );
    }

    /// Checks each route policy against each TLSA result and MTA-STS policy, for an unproven MX.
    #[test]
    fn the_table_of_tls_policies() {
        let anchors = || Arc::new(DaneAnchors::of_pins(&[[1; 32]], "mx.example").unwrap());
        let why = || "why".to_string();
        let sts = |mode, mx: &str| Policy { mode, mx: vec![mx.into()], max_age_s: 60 };
        let stss = [
            None,
            Some(sts(Mode::None, "mx.example")),
            Some(sts(Mode::Testing, "mx.example")),
            Some(sts(Mode::Testing, "other.example")),
            Some(sts(Mode::Enforce, "mx.example")),
            Some(sts(Mode::Enforce, "other.example")),
        ];
        let tlsas = [
            TlsaLookup::Usable(anchors()),
            TlsaLookup::Unusable(why()),
            TlsaLookup::None(why()),
            TlsaLookup::Unknown(why()),
        ];
        let word = |need: Result<TlsRequirement, String>| match need {
            Ok(TlsRequirement::Clear) => "clear".to_string(),
            Ok(TlsRequirement::Opportunistic) => "if-offered".into(),
            Ok(TlsRequirement::Always(CertificateCheck::Any)) => "any".into(),
            Ok(TlsRequirement::Always(CertificateCheck::WebPki(name))) => name,
            Ok(TlsRequirement::Always(CertificateCheck::Anchors(_))) => "anchors".into(),
            Err(_) => "-".into(),
        };
        // Rows are TLSA results. Columns are MTA-STS policies: absent, `none`, testing (listed,
        // unlisted), enforced (listed, unlisted).
        let table = [
            (TlsPolicy::None, ["clear"; 4].map(|w| [w; 6])),
            (TlsPolicy::Require, ["any"; 4].map(|w| [w; 6])),
            (TlsPolicy::Dane, ["-"; 4].map(|w| [w; 6])),
            (
                TlsPolicy::Opportunistic,
                [
                    ["anchors", "anchors", "anchors", "anchors", "anchors", "-"],
                    ["any", "any", "any", "any", "mx.example", "-"],
                    ["if-offered", "if-offered", "if-offered", "if-offered", "mx.example", "-"],
                    ["-"; 6],
                ],
            ),
            (TlsPolicy::Verify, [["example", "example", "mx.example", "example", "mx.example", "-"]; 4]),
        ];
        for (policy, rows) in table {
            for (tlsa, row) in tlsas.iter().zip(rows) {
                for (sts, expected) in stss.iter().zip(row) {
                    let host = HostTlsFacts {
                        name: "mx.example",
                        domain: Some("example"),
                        is_proven: false,
                        tlsa,
                        pins: &[],
                        sts: sts.as_ref(),
                        is_sts_known: true,
                    };
                    assert_eq!(
                        word(tls_requirement(policy, TlsRequest::None, host)),
                        expected,
                        "{policy:?} {tlsa:?} {sts:?}"
                    );
                }
            }
        }
    }

    #[test]
    fn dane_needs_a_proven_host_and_usable_records() {
        let usable = TlsaLookup::Usable(Arc::new(DaneAnchors::of_pins(&[[1; 32]], "mx.example").unwrap()));
        let others =
            [TlsaLookup::Unusable("a".into()), TlsaLookup::None("b".into()), TlsaLookup::Unknown("c".into())];
        for (is_proven, domain) in [(true, Some("example")), (true, None), (false, Some("example"))] {
            let with = |tlsa| HostTlsFacts {
                name: "mx.example",
                domain,
                is_proven,
                tlsa,
                pins: &[],
                sts: None,
                is_sts_known: true,
            };
            assert_eq!(tls_requirement(TlsPolicy::Dane, TlsRequest::None, with(&usable)).is_ok(), is_proven);
            assert!(
                others
                    .iter()
                    .all(|tlsa| tls_requirement(TlsPolicy::Dane, TlsRequest::None, with(tlsa)).is_err())
            );
        }
        let need = tls_requirement(
            TlsPolicy::Opportunistic,
            TlsRequest::None,
            HostTlsFacts {
                name: "mx.example",
                domain: Some("example"),
                is_proven: false,
                tlsa: &usable,
                pins: &[],
                sts: None,
                is_sts_known: true,
            },
        );
        let need = need.unwrap();
        assert_eq!((trust_word(&need, false), trust_word(&need, true)), ("Trusted", "Verified"));
    }

    #[test]
    fn verify_asks_for_the_best_name_that_is_known() {
        let none = TlsaLookup::None(String::new());
        let host = HostTlsFacts {
            name: "mx.example",
            domain: Some("example"),
            is_proven: true,
            tlsa: &none,
            pins: &[],
            sts: None,
            is_sts_known: true,
        };
        let web_pki = |name: &str| Ok(TlsRequirement::Always(CertificateCheck::WebPki(name.into())));
        assert_eq!(
            tls_requirement(TlsPolicy::Verify, TlsRequest::None, host),
            web_pki("mx.example"),
            "DNSSEC vouches for the MX"
        );
        let of_route = HostTlsFacts { domain: None, ..host };
        assert_eq!(tls_requirement(TlsPolicy::Verify, TlsRequest::None, of_route), web_pki("mx.example"));
        let pinned = tls_requirement(
            TlsPolicy::Verify,
            TlsRequest::None,
            HostTlsFacts { pins: &[[1; 32]], ..of_route },
        );
        std::assert_matches!(pinned, Ok(TlsRequirement::Always(CertificateCheck::Anchors(_))));
        assert_eq!(trust_word(&pinned.unwrap(), true), "Verified");
    }

    /// RFC 8689 §4.2.1, §3.
    #[test]
    fn a_message_can_require_or_waive_tls() {
        let usable = TlsaLookup::Usable(Arc::new(DaneAnchors::of_pins(&[[1; 32]], "mx.example").unwrap()));
        let none = TlsaLookup::None("a".into());
        let unknown = TlsaLookup::Unknown("4.7.5 b".into());
        let listed = Policy { mode: Mode::Enforce, mx: vec!["mx.example".into()], max_age_s: 60 };
        let other = Policy { mx: vec!["other.example".into()], ..listed.clone() };
        let host = |tlsa, is_proven, sts| HostTlsFacts {
            name: "mx.example",
            domain: Some("example"),
            is_proven,
            tlsa,
            pins: &[],
            sts,
            is_sts_known: true,
        };
        let word = |need: Result<TlsRequirement, String>| match need {
            Ok(TlsRequirement::Always(CertificateCheck::Anchors(_))) => "anchors".to_string(),
            Ok(TlsRequirement::Always(CertificateCheck::WebPki(name))) => name,
            Ok(need) => format!("{need:?}"),
            Err(why) => why.chars().take(6).collect(),
        };
        for (tlsa, is_proven, sts, required, waived) in [
            (&usable, true, None, "anchors", "Opportunistic"),
            (&usable, false, None, "5.7.30", "Opportunistic"),
            (&usable, false, Some(&listed), "anchors", "Opportunistic"),
            (&unknown, true, None, "4.7.5 ", "Opportunistic"),
            (&none, true, None, "mx.example", "Opportunistic"),
            (&none, false, None, "5.7.30", "Opportunistic"),
            (&none, false, Some(&listed), "mx.example", "Opportunistic"),
            (&none, true, Some(&other), "4.7.5 ", "Opportunistic"),
        ] {
            let with = |policy, request| word(tls_requirement(policy, request, host(tlsa, is_proven, sts)));
            for policy in [TlsPolicy::None, TlsPolicy::Opportunistic, TlsPolicy::Require, TlsPolicy::Verify] {
                assert_eq!(with(policy, TlsRequest::Required), required, "{policy:?} {tlsa:?} {is_proven}");
            }
            assert_eq!(with(TlsPolicy::Opportunistic, TlsRequest::Waived), waived);
            // A listener's `outbound_tls` forbids plaintext, and leaves stricter requirements
            // unchanged.
            for policy in [TlsPolicy::None, TlsPolicy::Opportunistic, TlsPolicy::Require, TlsPolicy::Verify] {
                let own = with(policy, TlsRequest::None);
                let never_clear = with(policy, TlsRequest::Encrypted);
                let is_clear = ["Clear", "Opportunistic"].contains(&&*own);
                assert_eq!(never_clear, if is_clear { "Always(Any)".into() } else { own });
            }
            let stricter = [TlsPolicy::Require, TlsPolicy::Verify, TlsPolicy::Dane];
            assert!(stricter.iter().all(|p| with(*p, TlsRequest::Waived) == with(*p, TlsRequest::None)));
        }
        assert!(
            tls_requirement(TlsPolicy::Dane, TlsRequest::Required, host(&none, true, None))
                .unwrap_err()
                .starts_with("a")
        );
    }
}
