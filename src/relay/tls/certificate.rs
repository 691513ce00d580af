//! Reads certificates and keys, and the facts in them: names, expiry and key digests.

use std::path::{Path, PathBuf};

use anyhow::{Context, bail};
use aws_lc_rs::digest::{SHA256, digest};
use holdfast_core::queue::tables::routes::TlsMin;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use serde::{Deserialize, Serialize};
use x509_parser::prelude::{FromDer, GeneralName, X509Certificate};

use crate::clock;

/// The name that the certificate of an operator carries.
pub const OPERATOR_NAME: &str = "operator.holdfast.internal";

/// Days before its expiry from which a certificate causes a warning.
const WARN_DAYS: i64 = 30;
/// Delay after which a node's own renewal counts as failed.
const RENEWAL_GRACE_S: i64 = 60;

/// Reads the certificates in a file, leaf first.
///
/// # Errors
/// If it cannot be read or has none.
pub fn chain(setting: &str, path: &Path) -> anyhow::Result<Vec<CertificateDer<'static>>> {
    let context = || format!("{setting} = {}", path.display());
    let chain: Vec<_> = CertificateDer::pem_file_iter(path)
        .with_context(context)?
        .collect::<Result<_, _>>()
        .with_context(context)?;
    if chain.is_empty() {
        bail!("{setting} = {}: no certificate in it", path.display());
    }
    Ok(chain)
}

/// Reads the private key in a file.
///
/// # Errors
/// If it cannot be read or has none.
pub fn key(setting: &str, path: &Path) -> anyhow::Result<PrivateKeyDer<'static>> {
    PrivateKeyDer::from_pem_file(path).with_context(|| format!("{setting} = {}", path.display()))
}

/// Formats a Unix time for operators.
pub fn date(unix_s: i64) -> String {
    chrono::DateTime::from_timestamp(unix_s, 0).unwrap_or_default().format("%Y-%m-%d %H:%M UTC").to_string()
}

/// The state of a certificate, from good to bad.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, schemars::JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Expiry {
    /// It needs no operator.
    Valid,
    /// It expires within a month, and will not renew itself.
    Expiring,
    /// It has expired.
    Expired,
}

impl Expiry {
    /// True if `unix_s` is so near that an operator should hear of it.
    pub fn is_near(unix_s: i64) -> bool {
        unix_s - (clock::unix_s() as i64) < WARN_DAYS * 86_400
    }

    /// Returns the present state of a certificate with these times of expiry and self-renewal.
    pub fn of(expires_unix_s: i64, renews_unix_s: Option<i64>) -> Expiry {
        let now = clock::unix_s() as i64;
        let will_renew = renews_unix_s.is_some_and(|due| now < due + RENEWAL_GRACE_S);
        match expires_unix_s - now {
            ..0 => Expiry::Expired,
            _ if Expiry::is_near(expires_unix_s) && !will_renew => Expiry::Expiring,
            _ => Expiry::Valid,
        }
    }
}

/// A certificate in use, with its expiry.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Certificate {
    /// The setting that names its file.
    pub setting: String,
    /// The file.
    pub path: PathBuf,
    /// Unix time, seconds.
    pub expires_unix_s: i64,
    /// Unix time at which the node changes to a successor, if it has one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub renews_unix_s: Option<i64>,
}

impl Certificate {
    /// Describes the leaf of a chain, if it can be parsed.
    pub fn of(setting: &str, path: &Path, chain: &[CertificateDer<'_>]) -> Option<Certificate> {
        let (_, leaf) = X509Certificate::from_der(chain.first()?).ok()?;
        let expires_unix_s = leaf.validity().not_after.timestamp();
        Some(Certificate { setting: setting.into(), path: path.into(), expires_unix_s, renews_unix_s: None })
    }

    /// Returns the days until expiry; negative after it.
    pub fn days_left(&self) -> i64 {
        (self.expires_unix_s - clock::unix_s() as i64).div_euclid(86_400)
    }

    /// Returns the certificate's present state.
    pub fn expiry(&self) -> Expiry {
        Expiry::of(self.expires_unix_s, self.renews_unix_s)
    }

    /// Returns a warning unless the certificate is [`Expiry::Valid`].
    pub fn warning(&self) -> Option<String> {
        let state = match self.expiry() {
            Expiry::Expired => "has expired".into(),
            Expiry::Expiring => format!("expires in {} days", self.days_left()),
            Expiry::Valid => return None,
        };
        let how = match self.setting.as_str() {
            "[cluster] ca" | "[admin] ca" => " with `holdfast pki rotate-ca`",
            "[cluster] cert" | "[admin] cert" => " with `holdfast pki renew --all`",
            _ => "",
        };
        Some(format!("{} = {}: {state}; renew it{how}", self.setting, self.path.display()))
    }
}

/// Returns the TLS versions from `oldest` on.
pub fn versions(oldest: TlsMin) -> &'static [&'static rustls::SupportedProtocolVersion] {
    static ONLY_13: [&rustls::SupportedProtocolVersion; 1] = [&rustls::version::TLS13];
    match oldest {
        TlsMin::Tls12 => rustls::ALL_VERSIONS,
        TlsMin::Tls13 => &ONLY_13,
    }
}

/// Returns the SHA-256 of a certificate's SubjectPublicKeyInfo, as in a TLSA record `3 1 1`.
pub fn key_digest(certificate: &CertificateDer<'_>) -> Option<[u8; 32]> {
    let (_, parsed) = X509Certificate::from_der(certificate).ok()?;
    digest(&SHA256, parsed.public_key().raw).as_ref().try_into().ok()
}

/// Returns the host names in a certificate, without wildcards.
pub fn names(certificate: &CertificateDer<'_>) -> Vec<String> {
    let Ok((_, parsed)) = X509Certificate::from_der(certificate) else { return Vec::new() };
    let Ok(Some(names)) = parsed.subject_alternative_name() else { return Vec::new() };
    let name = |name: &GeneralName<'_>| match name {
        GeneralName::DNSName(name) if !name.starts_with('*') => Some(name.to_ascii_lowercase()),
        _ => None,
    };
    names.value.general_names.iter().filter_map(name).collect()
}

/// Parses a [`key_digest`] in hexadecimal, with or without colons.
///
/// # Errors
/// A description of the expected form.
pub fn parse_key_digest(text: &str) -> Result<[u8; 32], String> {
    let digits = text.replace(':', "");
    let octet = |at: usize| digits.get(2 * at..2 * at + 2).and_then(|two| u8::from_str_radix(two, 16).ok());
    let octets: Option<Vec<u8>> = (0..digits.len().div_ceil(2)).map(octet).collect();
    let key = octets.and_then(|octets| octets.try_into().ok());
    key.ok_or_else(|| {
        format!("`{text}` is no SHA-256 of a key: 64 hexadecimal digits, as in a TLSA record 3 1 1 of it")
    })
}

/// Protocol and cipher of a session, as the log and trace headers name them.
pub fn session_text(session: &rustls::CommonState) -> String {
    let version = match session.protocol_version() {
        Some(rustls::ProtocolVersion::TLSv1_3) => "TLSv1.3",
        _ => "TLSv1.2",
    };
    let cipher = session.negotiated_cipher_suite().map(|c| format!("{:?}", c.suite()));
    format!("{version} with cipher {}", cipher.unwrap_or_default())
}
