//! Reads certificates and keys, and the facts in them: names, expiry and key digests.

use std::path::{Path, PathBuf};

use anyhow::{Context, bail};
use aws_lc_rs::digest::{SHA256, digest};
use holdfast_core::queue::tables::routes::TlsMin;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use serde::{Deserialize, Serialize};
use x509_parser::prelude::{FromDer, GeneralName, X509Certificate};

use super::x509::Validity;
use crate::clock;

/// The name that the certificate of an operator carries.
pub const OPERATOR_NAME: &str = "operator.holdfast.internal";

/// Most days before its expiry from which a certificate causes a warning.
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
    /// It is in its last 30 days and in the last quarter of its lifetime, and will not renew itself.
    Expiring,
    /// It has expired.
    Expired,
}

impl Expiry {
    /// True if the end of `validity` is so near that an operator should hear of it.
    ///
    /// ACME clients renew when a third of the lifetime is left, so only the last quarter counts.
    pub fn is_near(validity: Validity) -> bool {
        let notice_s = (WARN_DAYS * 86_400).min(validity.until.saturating_sub(validity.from) / 4);
        validity.until - (clock::unix_s() as i64) < notice_s
    }

    /// Returns the present state of a certificate with these dates and this time of self-renewal.
    pub fn of(validity: Validity, renews_unix_s: Option<i64>) -> Expiry {
        let now = clock::unix_s() as i64;
        let will_renew = renews_unix_s.is_some_and(|due| now < due + RENEWAL_GRACE_S);
        match validity.until - now {
            ..0 => Expiry::Expired,
            _ if Expiry::is_near(validity) && !will_renew => Expiry::Expiring,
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
    /// The start of its validity. An older node does not report it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub starts_unix_s: Option<i64>,
    /// Unix time at which the node changes to a successor, if it has one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub renews_unix_s: Option<i64>,
}

impl Certificate {
    /// Describes the leaf of a chain, if it can be parsed.
    pub fn of(setting: &str, path: &Path, chain: &[CertificateDer<'_>]) -> Option<Certificate> {
        let (_, leaf) = X509Certificate::from_der(chain.first()?).ok()?;
        let expires_unix_s = leaf.validity().not_after.timestamp();
        let starts_unix_s = Some(leaf.validity().not_before.timestamp());
        Some(Certificate {
            setting: setting.into(),
            path: path.into(),
            expires_unix_s,
            starts_unix_s,
            renews_unix_s: None,
        })
    }

    /// Returns the days until expiry; negative after it.
    pub fn days_left(&self) -> i64 {
        (self.expires_unix_s - clock::unix_s() as i64).div_euclid(86_400)
    }

    /// Returns the certificate's dates. One with an unknown start counts as long-lived.
    pub fn validity(&self) -> Validity {
        Validity { from: self.starts_unix_s.unwrap_or(0), until: self.expires_unix_s }
    }

    /// Returns the certificate's present state.
    pub fn expiry(&self) -> Expiry {
        Expiry::of(self.validity(), self.renews_unix_s)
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_warning_begins_at_30_days_or_a_quarter_of_the_lifetime() {
        let now = clock::unix_s() as i64;
        for (lifetime_h, notice_h) in
            [(160, 40), (45 * 24, 270), (64 * 24, 16 * 24), (90 * 24, 540), (825 * 24, 720)]
        {
            let with_left = |hours: i64| {
                let until = now + hours * 3600;
                Expiry::of(Validity { from: until - lifetime_h * 3600, until }, None)
            };
            let states = [notice_h + 1, notice_h - 1, -1].map(with_left);
            assert_eq!(states, [Expiry::Valid, Expiry::Expiring, Expiry::Expired], "{lifetime_h} h");
        }
        let of_an_older_node =
            serde_json::json!({ "setting": "", "path": "", "expires_unix_s": now + 29 * 86_400 });
        assert_eq!(
            serde_json::from_value::<Certificate>(of_an_older_node).unwrap().expiry(),
            Expiry::Expiring
        );
    }
}
