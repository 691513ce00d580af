//! Pure. The `[acme]` section of the node file, and the names that its certificate needs.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::PathBuf;

use holdfast_core::smtp::address::Mailbox;
use hyper::Uri;
use serde::{Deserialize, Serialize};

/// The port at which an authority checks a name (RFC 8555 §8.3).
pub const CHALLENGE_PORT: u16 = 80;

/// `[acme]`
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default, expecting = "a table")]
pub struct AcmeSection {
    /// The URL of the authority's directory. Empty: no certificate is ordered.
    pub directory: String,
    /// The address at which the authority can write to us.
    pub contact: String,
    /// The keyring from which the account's key derives. Empty: `[authentication] key_file`.
    pub key_file: PathBuf,
    /// Further authorities to trust for the connection to `directory`.
    pub ca: PathBuf,
    /// The address for challenges; `AcmeSection::address` applies the default.
    pub listen: Option<SocketAddr>,
}

impl AcmeSection {
    /// True if the node orders its certificate.
    pub fn is_on(&self) -> bool {
        !self.directory.is_empty()
    }

    /// Returns the contact as a `mailto:` URL, if there is one.
    pub fn contact_url(&self) -> Option<String> {
        (!self.contact.is_empty()).then(|| format!("mailto:{}", self.contact_address()))
    }

    fn contact_address(&self) -> &str {
        self.contact.strip_prefix("mailto:").unwrap_or(&self.contact)
    }

    /// Returns the address for challenges. By default it takes IPv6 if one of the `smtp` listeners does.
    pub(super) fn address(&self, smtp: &[SocketAddr]) -> Option<SocketAddr> {
        let all: IpAddr = if smtp.iter().any(SocketAddr::is_ipv6) {
            Ipv6Addr::UNSPECIFIED.into()
        } else {
            Ipv4Addr::UNSPECIFIED.into()
        };
        self.is_on().then(|| self.listen.unwrap_or((all, CHALLENGE_PORT).into()))
    }

    /// Returns the key of an invalid setting, and the remedy.
    pub(super) fn check(&self, has_smtp_key: bool, signs: bool) -> Result<(), (&'static str, String)> {
        let is_https = |url: Uri| url.scheme_str() == Some("https") && url.host().is_some();
        let (key, remedy) = if !self.is_on() {
            return Ok(());
        } else if !self.directory.parse().is_ok_and(is_https) {
            ("acme.directory", "must be an https URL, such as https://acme-v02.api.letsencrypt.org/directory")
        } else if !self.contact.is_empty() && Mailbox::parse(self.contact_address()).is_err() {
            ("acme.contact", "must be an address such as ops@example.org")
        } else if !has_smtp_key {
            ("acme.directory", "needs [smtp] tls_cert and tls_key, because the certificate is for that key")
        } else if !signs && self.key_file.as_os_str().is_empty() {
            ("acme.directory", "needs key_file: one file from `openssl rand -hex 32`, the same on all nodes")
        } else {
            return Ok(());
        };
        Err((key, remedy.into()))
    }
}

/// Returns `names` as a certificate has them, without addresses and empty ones.
pub(super) fn host_names<'a>(names: impl Iterator<Item = &'a str>) -> BTreeSet<String> {
    let is_name = |name: &&str| !name.is_empty() && !name.starts_with('[') && name.parse::<IpAddr>().is_err();
    names.filter(is_name).map(|name| name.trim_end_matches('.').to_ascii_lowercase()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_invalid_setting_is_named() {
        let on = "directory = 'https://ca.example/dir'";
        for (text, has_smtp_key, signs, remedy) in [
            ("", false, false, None),
            (on, true, true, None),
            (&format!("{on}\ncontact = 'mailto:ops@example.org'\nkey_file = 'k'"), true, false, None),
            ("directory = 'http://ca.example/dir'", true, true, Some("https URL")),
            ("directory = 'letsencrypt'", true, true, Some("https URL")),
            (&format!("{on}\ncontact = 'ops'"), true, true, Some("an address")),
            (on, false, true, Some("tls_cert")),
            (on, true, false, Some("needs key_file")),
        ] {
            let found = toml::from_str::<AcmeSection>(text).unwrap().check(has_smtp_key, signs).err();
            assert_eq!(found.is_some(), remedy.is_some(), "{text}");
            assert!(found.zip(remedy).is_none_or(|((_, found), remedy)| found.contains(remedy)), "{text}");
        }
    }
}
