//! Pure. An operator's name and role, as the DNS names of a certificate carry them.
//!
//! | DNS name | meaning |
//! | --- | --- |
//! | `NAME.ROLE.operator.holdfast.internal` | the name and the role |
//! | `MS.issued.holdfast.internal` | Unix time of issue in milliseconds; otherwise `notBefore` counts |
//! | `us-person.holdfast.internal` | the issuer states that the operator is a US person |
//! | `operator.holdfast.internal` | an admin; by itself, the one named `operator` |
//!
//! Older versions know only the last form and grant it everything, so only admins carry it.
//!
//! A site with its own authority for `[admin] ca` puts these names into its client certificates. A
//! version before feature level 9 records nothing, and refuses the roles `read` and `queue`. One
//! before level 19 gives `monitor` all metrics. The totals that `monitor` gets include restricted
//! customers, and it needs no US-person mark.

use std::fmt;
use std::str::FromStr;

use rustls::pki_types::{CertificateDer, ServerName};
use x509_parser::prelude::{FromDer, X509Certificate};

use super::certificate::{OPERATOR_NAME, names};

/// The name of an operator whose certificate gives none.
pub const UNNAMED: &str = "operator";
const NAME_BYTES_MAX: usize = 32;
const ISSUED_SUFFIX: &str = ".issued.holdfast.internal";
const US_PERSON: &str = "us-person.holdfast.internal";

/// The rights of an operator. Each role includes the ones before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Role {
    /// Gets only the metrics, without the names of domains.
    Monitor,
    /// A log store. Only `admin` includes its rights.
    Logs,
    /// Changes nothing.
    Read,
    /// Changes queued mail, and pauses domains.
    Queue,
    /// Does everything.
    Admin,
}

impl fmt::Display for Role {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Role::Monitor => "monitor",
            Role::Logs => "logs",
            Role::Read => "read",
            Role::Queue => "queue",
            Role::Admin => "admin",
        })
    }
}

impl FromStr for Role {
    type Err = String;

    fn from_str(word: &str) -> Result<Role, String> {
        let role = [Role::Monitor, Role::Logs, Role::Read, Role::Queue, Role::Admin]
            .into_iter()
            .find(|role| role.to_string() == word);
        role.ok_or_else(|| "the roles are read, queue and admin; and for programs, monitor and logs".into())
    }
}

/// The holder of an operator's certificate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Operator {
    /// The name in the audit log and the mail log.
    pub name: String,
    /// The rights.
    pub role: Role,
    /// Time of issue. A revocation covers the certificates issued up to its own time.
    pub issued_unix_ms: u64,
    /// True if the certificate is marked as a US person's.
    pub us_person: bool,
}

impl Operator {
    /// Reads a certificate whose chain has been verified. Returns `None` if it is no operator's.
    pub fn of(leaf: &CertificateDer<'_>) -> Option<Operator> {
        let names = names(leaf);
        let mut named = names.iter().filter_map(|name| name.strip_suffix(OPERATOR_NAME)?.strip_suffix('.'));
        let (name, role) = match (named.next(), named.next()) {
            (Some(only), None) => {
                let (name, role) = only.rsplit_once('.')?;
                (parse_name(name).ok()?, role.parse().ok()?)
            }
            (None, _) if is_valid_for(leaf, OPERATOR_NAME) => (UNNAMED.into(), Role::Admin),
            _ => return None,
        };
        let not_before = X509Certificate::from_der(leaf).ok()?.1.validity().not_before.timestamp();
        let issued = names.iter().find_map(|name| name.strip_suffix(ISSUED_SUFFIX)?.parse().ok());
        let us_person = names.iter().any(|name| name == US_PERSON);
        Some(Operator {
            name,
            role,
            us_person,
            issued_unix_ms: issued.unwrap_or(not_before.max(0) as u64 * 1000),
        })
    }

    /// Returns the DNS names for this operator's certificate.
    pub fn certificate_names(&self) -> Vec<String> {
        let Operator { name, role, issued_unix_ms, us_person } = self;
        let mut names =
            vec![format!("{name}.{role}.{OPERATOR_NAME}"), format!("{issued_unix_ms}{ISSUED_SUFFIX}")];
        names.extend(us_person.then(|| US_PERSON.into()));
        names.extend((*role == Role::Admin).then(|| OPERATOR_NAME.into()));
        names
    }

    /// Returns the name of the file with this operator's certificate and key.
    pub fn file_name(&self) -> String {
        if self.name == UNNAMED { "operator.pem".into() } else { format!("operator-{}.pem", self.name) }
    }
}

/// Checks an operator's name and returns it in lower case.
///
/// # Errors
/// A description of the expected form.
pub fn parse_name(text: &str) -> Result<String, String> {
    let is_word = |word: &str| !word.is_empty() && word.bytes().all(|byte| byte.is_ascii_alphanumeric());
    if text.len() <= NAME_BYTES_MAX && text.split(['.', '-', '_']).all(is_word) {
        return Ok(text.to_ascii_lowercase());
    }
    Err(format!(
        "an operator's name has up to {NAME_BYTES_MAX} ASCII letters and digits, which `.`, `-` or `_` may separate"
    ))
}

fn is_valid_for(leaf: &CertificateDer<'_>, name: &str) -> bool {
    let parsed = (webpki::EndEntityCert::try_from(leaf), ServerName::try_from(name));
    matches!(parsed, (Ok(leaf), Ok(name)) if leaf.verify_is_valid_for_subject_name(&name).is_ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn certificate(names: Vec<String>) -> CertificateDer<'static> {
        rcgen::generate_simple_self_signed(names).unwrap().cert.der().clone()
    }

    #[test]
    fn only_an_admin_is_an_operator_to_older_versions_and_no_operator_is_a_peer() {
        for name in ["oncall", UNNAMED, "node-1.peer", "x.admin", "7.issued", "night_shift"] {
            for role in [Role::Read, Role::Queue, Role::Admin] {
                let operator = Operator {
                    name: parse_name(name).unwrap(),
                    role,
                    issued_unix_ms: 1234,
                    us_person: role == Role::Queue,
                };
                let leaf = certificate(operator.certificate_names());
                assert_eq!(Operator::of(&leaf), Some(operator));
                assert_eq!(is_valid_for(&leaf, OPERATOR_NAME), role == Role::Admin, "{name}");
                assert!(!is_valid_for(&leaf, &holdfast_cluster::node_name(1)), "{name}");
            }
        }
    }

    #[test]
    fn an_unclear_certificate_grants_nothing() {
        for (prefixes, expected) in [
            (&["operator"][..], Some(Role::Admin)),
            (&["a.read.operator", "operator"], Some(Role::Read)),
            (&["a.owner.operator", "operator"], None),
            (&["a.read.operator", "a.admin.operator"], None),
            (&["admin.operator"], None),
            (&["a.admin.cooperator"], None),
            (&["node-1.peer"], None),
        ] {
            let leaf = certificate(prefixes.iter().map(|name| format!("{name}.holdfast.internal")).collect());
            assert_eq!(Operator::of(&leaf).map(|operator| operator.role), expected, "{prefixes:?}");
        }
        for bad in ["", "*", "a b", "../a", "-a", "a)", "é", &"a".repeat(33)] {
            assert!(parse_name(bad).is_err(), "{bad}");
        }
    }
}
