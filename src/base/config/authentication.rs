//! Pure. The `[authentication]` section of the node file.

use std::path::PathBuf;

use holdfast_core::smtp::address::is_host_name;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Longest domain, so that a selector and `_domainkey` fit before it in a DNS name.
const DOMAIN_BYTES_MAX: usize = 200;

/// `[authentication]`
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default, expecting = "a table")]
pub struct AuthenticationSection {
    /// The service's domain: our identifier in `Authentication-Results`, and the signer of our mail.
    pub domain: String,
    /// The keyring that wraps DKIM keys. Without it, nothing is signed.
    pub key_file: PathBuf,
    /// A wrapped DKIM key from `init --domain`, which the service takes if it has never had one.
    pub first_key_file: PathBuf,
    /// The clouds whose tenants may send through us without a login.
    pub clouds: Vec<Cloud>,
}

/// A mail provider whose tenants share addresses, and cannot log in at a smarthost.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Cloud {
    /// Microsoft 365.
    Microsoft,
    /// Google Workspace.
    Google,
}

impl Cloud {
    /// Returns the domains whose SPF records list its addresses.
    pub fn spf_domains(self) -> &'static [&'static str] {
        match self {
            Cloud::Microsoft => &["spf.protection.outlook.com", "spf.protection.office365.us"],
            Cloud::Google => &["_spf.google.com"],
        }
    }
}

impl AuthenticationSection {
    /// Returns the name of the SPF record that customers include in theirs.
    pub fn spf_include(&self) -> String {
        format!("_spf.{}", self.domain)
    }

    /// True if there is a keyring for DKIM keys.
    pub fn has_key_file(&self) -> bool {
        !self.key_file.as_os_str().is_empty()
    }

    /// True if our own mail is to be signed.
    pub fn signs(&self) -> bool {
        self.has_key_file() && !self.domain.is_empty()
    }

    /// Checks the section. `own_names` are the settings that name the senders of our own mail.
    pub(super) fn check(&self, own_names: &[(&'static str, &str)]) -> Result<(), (&'static str, String)> {
        let domain = &self.domain;
        if domain.is_empty() {
            return Ok(());
        }
        let is_plain = domain.is_ascii() && *domain == domain.to_ascii_lowercase() && !domain.ends_with('.');
        if !(is_plain && is_host_name(domain) && domain.contains('.') && domain.len() <= DOMAIN_BYTES_MAX) {
            let remedy = "must be a domain of yours in lower-case ASCII, such as relay.example.org";
            return Err(("authentication.domain", remedy.into()));
        }
        let is_foreign = |name: &str| {
            let name = name.rsplit('@').next().unwrap_or(name).to_ascii_lowercase();
            !name.strip_suffix(domain).is_some_and(|rest| rest.is_empty() || rest.ends_with('.'))
        };
        match own_names.iter().find(|(_, name)| self.signs() && is_foreign(name)) {
            Some((key, name)) => Err((
                key,
                format!("`{name}` must lie under [authentication] domain, {domain}, to pass DMARC"),
            )),
            None => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn our_own_names_lie_under_the_domain_that_signs() {
        let refused = |domain: &str, key_file: &str, name| {
            let section = AuthenticationSection {
                domain: domain.into(),
                key_file: key_file.into(),
                ..AuthenticationSection::default()
            };
            section.check(&[("name", name)]).err().map(|(key, _)| key)
        };
        for name in ["relay.example", "MX1.Relay.example", "panel@relay.example"] {
            assert_eq!(refused("relay.example", "k", name), None);
        }
        for name in ["myrelay.example", "relay.example@other.example", "example"] {
            assert_eq!(refused("relay.example", "k", name), Some("name"));
            assert_eq!(refused("relay.example", "", name), None);
        }
        for domain in ["Relay.example", "relay", "relay.example.", "a; b.example", "bücher.example"] {
            assert_eq!(refused(domain, "", "relay.example"), Some("authentication.domain"), "{domain}");
        }
        assert_eq!(refused("", "k", "relay.example"), None);
    }
}
