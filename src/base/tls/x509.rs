//! A parsed certificate of the cluster's PKI: its subject, key, dates and issuer.

use std::net::IpAddr;
use std::path::Path;

use anyhow::{Context, anyhow};
use aws_lc_rs::digest::{SHA256, digest};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use serde::{Deserialize, Serialize};
use x509_parser::prelude::{FromDer, GeneralName, X509Certificate};

/// The period in which a certificate is valid, in Unix seconds, both ends included.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Validity {
    /// The first valid second.
    pub from: i64,
    /// The last valid second.
    pub until: i64,
}

impl Validity {
    /// Returns the period of `lifetime_s` from `start`. It is backdated, because clocks differ.
    pub fn starting(start: i64, lifetime_s: i64) -> Validity {
        Validity { from: start - (lifetime_s / 10).min(86_400), until: start + lifetime_s }
    }

    /// Returns true if `now` is within the period.
    pub fn contains(self, now: i64) -> bool {
        (self.from..=self.until).contains(&now)
    }

    /// Returns the time at which a third of the period is left.
    pub fn renewal_due(self) -> i64 {
        self.until - (self.until - self.from) / 3
    }
}

/// A certificate that is known to parse. Its serialized form is PEM.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct X509(CertificateDer<'static>);

impl X509 {
    /// Parses a certificate in DER.
    ///
    /// # Errors
    /// If it is malformed.
    pub fn from_der(der: &CertificateDer<'_>) -> anyhow::Result<X509> {
        X509Certificate::from_der(der).map_err(|e| anyhow!("malformed certificate: {e}"))?;
        Ok(X509(der.clone().into_owned()))
    }

    /// Parses all certificates in PEM text, and skips everything else.
    ///
    /// # Errors
    /// If one is malformed.
    pub fn parse_all(pem: &str) -> anyhow::Result<Vec<X509>> {
        CertificateDer::pem_slice_iter(pem.as_bytes()).map(|der| X509::from_der(&der?)).collect()
    }

    /// Reads all certificates in a file.
    ///
    /// # Errors
    /// If the file cannot be read, or one is malformed.
    pub fn read_all(path: &Path) -> anyhow::Result<Vec<X509>> {
        X509::parse_all(&super::pem_file::read(path)?).with_context(|| path.display().to_string())
    }

    /// Reads the first certificate in a file.
    ///
    /// # Errors
    /// As [`X509::read_all`]; also if there is none.
    pub fn read(path: &Path) -> anyhow::Result<X509> {
        X509::try_from(super::pem_file::read(path)?).with_context(|| path.display().to_string())
    }

    pub(super) fn parsed(&self) -> X509Certificate<'_> {
        X509Certificate::from_der(&self.0).expect("it was parsed when it was made").1
    }

    /// Returns the certificate in DER.
    pub fn der(&self) -> &CertificateDer<'static> {
        &self.0
    }

    /// Returns the certificate in PEM.
    pub fn pem(&self) -> String {
        let lines: Vec<String> = self.0.chunks(48).map(|line| data_encoding::BASE64.encode(line)).collect();
        format!("-----BEGIN CERTIFICATE-----\n{}\n-----END CERTIFICATE-----\n", lines.join("\n"))
    }

    /// Returns the first eight hexadecimal digits of the SHA-256 fingerprint, for display.
    pub fn id(&self) -> String {
        data_encoding::HEXLOWER.encode(&digest(&SHA256, &self.0).as_ref()[..4])
    }

    /// Returns the certificate's dates.
    pub fn validity(&self) -> Validity {
        let parsed = self.parsed();
        let dates = parsed.validity();
        Validity { from: dates.not_before.timestamp(), until: dates.not_after.timestamp() }
    }

    /// Returns the SubjectPublicKeyInfo in DER.
    pub fn public_key(&self) -> Vec<u8> {
        self.parsed().public_key().raw.to_vec()
    }

    /// Returns the host names and IP addresses among the subject alternative names.
    pub fn names(&self) -> Vec<String> {
        let parsed = self.parsed();
        let Ok(Some(names)) = parsed.subject_alternative_name() else { return Vec::new() };
        let text = |name: &GeneralName<'_>| match *name {
            GeneralName::DNSName(name) => Some(name.to_string()),
            GeneralName::IPAddress(octets) => {
                let v4 = <[u8; 4]>::try_from(octets).map(IpAddr::from);
                Some(v4.or_else(|_| <[u8; 16]>::try_from(octets).map(IpAddr::from)).ok()?.to_string())
            }
            _ => None,
        };
        names.value.general_names.iter().filter_map(text).collect()
    }

    /// Returns true if `name` is among [`X509::names`].
    pub fn has_name(&self, name: &str) -> bool {
        self.names().iter().any(|own| own.eq_ignore_ascii_case(name))
    }

    /// Returns true if the key of `authority` made the signature. Dates are not checked.
    pub fn is_signed_by(&self, authority: &X509) -> bool {
        self.parsed().verify_signature(Some(authority.parsed().public_key())).is_ok()
    }
}

impl TryFrom<String> for X509 {
    type Error = anyhow::Error;

    fn try_from(pem: String) -> anyhow::Result<X509> {
        X509::parse_all(&pem)?.into_iter().next().context("no certificate in it")
    }
}

impl From<X509> for String {
    fn from(certificate: X509) -> String {
        certificate.pem()
    }
}

/// Returns the certificates as the text of one PEM file.
pub fn bundle(certificates: &[X509]) -> String {
    certificates.iter().map(X509::pem).collect()
}
