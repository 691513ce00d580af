//! Reads all that an order needs from the node file, at the start and at each reload.

use std::collections::BTreeSet;
use std::path::PathBuf;

use anyhow::Context;
use holdfast_base::config::{Config, DnsSection, secret_file};
use holdfast_base::tls::x509::{Validity, X509};
use holdfast_base::tls::{certificate, pem_file};
use holdfast_core::text::hex;
use holdfast_relay::deliver::tls::client::ClientTls;
use holdfast_storage::Keyring;
use rustls::pki_types::PrivateKeyDer;

use super::account::AccountKey;

pub(crate) struct Settings {
    pub(super) directory: String,
    pub(super) contact: Option<String>,
    pub(super) account: AccountKey,
    pub(super) names: BTreeSet<String>,
    /// The key of `[smtp]`. It never changes by a renewal, so TLSA records and pins stay valid.
    pub(super) key: PrivateKeyDer<'static>,
    /// The names and the key's digest.
    pub(super) subject: String,
    pub(super) dns: DnsSection,
    pub(super) tls: ClientTls,
    /// The file for the certificate.
    pub(super) file: PathBuf,
    /// The dates of the certificate in use, if this authority has issued it for all the names.
    pub(super) served: Option<Validity>,
}

/// Returns the first line of the certificate's file.
pub(super) fn header(directory: &str) -> String {
    format!("# Issued by {directory}\n")
}

impl Settings {
    /// Returns `None` if the node orders no certificate.
    ///
    /// # Errors
    /// If a file cannot be read.
    pub(crate) fn load(named: &Config) -> anyhow::Result<Option<Settings>> {
        if !named.acme.is_on() {
            return Ok(None);
        }
        let config = named.with_installed_certificates()?;
        let acme = &config.acme;
        let file = config.acme_certificate_file();
        let names = config.public_names();
        let (setting, key_file) = if acme.key_file.as_os_str().is_empty() {
            ("[authentication] key_file", &config.authentication.key_file)
        } else {
            ("[acme] key_file", &acme.key_file)
        };
        let keyring = secret_file::read(setting, key_file)?;
        let account = Keyring::parse(&keyring).map_err(anyhow::Error::from);
        let account = account.and_then(|_| AccountKey::derive(&keyring));
        let authorities = Some(&acme.ca).filter(|file| !file.as_os_str().is_empty());
        let authorities = authorities.map(|file| certificate::chain("[acme] ca", file)).transpose()?;
        let smtp = config.smtp.tls_cert.as_ref().zip(config.smtp.tls_key.as_ref());
        let (cert, key) = smtp.context("[acme] needs [smtp] tls_cert and tls_key")?;
        let in_use = X509::read(cert)?;
        let digest = hex(&certificate::key_digest(in_use.der()).unwrap_or_default());
        let is_ordered = *cert == file && pem_file::read(&file)?.starts_with(&header(&acme.directory));
        let is_served = is_ordered && names.iter().all(|name| in_use.has_name(name));
        Ok(Some(Settings {
            directory: acme.directory.clone(),
            contact: acme.contact_url(),
            account: account.with_context(|| format!("{setting} = {}", key_file.display()))?,
            subject: names.iter().fold(digest, |all, name| format!("{all} {name}")),
            names,
            key: certificate::key("[smtp] tls_key", key)?,
            dns: config.dns.clone(),
            tls: ClientTls::new(authorities.unwrap_or_default()).context("[acme] ca")?,
            file,
            served: is_served.then(|| in_use.validity()),
        }))
    }

    /// Returns a line for the comparison of the nodes' settings, because all must have one account.
    pub(crate) fn common_line(&self) -> String {
        format!("acme.account = {}\n", &self.account.thumbprint[..8])
    }
}
