//! Reads all that an order needs from the node file, at the start and at each reload.

use anyhow::Context;
use holdfast_base::config::{Config, DnsSection, secret_file};
use holdfast_base::tls::certificate;
use holdfast_base::tls::x509::X509;
use holdfast_core::text::hex;
use holdfast_relay::deliver::tls::client::ClientTls;
use holdfast_storage::Keyring;
use rcgen::KeyPair;

use super::account::AccountKey;
use super::stored::{Origin, Stored};

pub(crate) struct Settings {
    pub(super) origin: Origin,
    pub(super) contact: Option<String>,
    pub(super) account: AccountKey,
    /// The key that `[smtp]` names, unless it is of a kind that ACME cannot use.
    pub(super) smtp_key: Option<KeyPair>,
    /// True if that key also serves the peers.
    pub(super) is_peer_key: bool,
    /// True if the fleet publishes the TLSA records, and so holds a new key back until they have spread.
    pub(super) publishes_tlsa: bool,
    pub(super) dns: DnsSection,
    pub(super) tls: ClientTls,
    /// The certificate for all clients, and the one for those that know only RSA.
    pub(super) stored: [Stored; 2],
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
        let acme = &named.acme;
        let mut without_acme = named.clone();
        without_acme.acme.directory.clear();
        let config = without_acme.with_installed_certificates()?;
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
        let own = X509::read(cert)?;
        let key = certificate::key("[smtp] tls_key", key)?;
        let origin = Origin {
            directory: acme.directory.clone(),
            names: named.public_names(),
            smtp_key: hex(&certificate::key_digest(own.der()).unwrap_or_default()),
        };
        Ok(Some(Settings {
            contact: acme.contact_url(),
            account: account.with_context(|| format!("{setting} = {}", key_file.display()))?,
            smtp_key: KeyPair::try_from(&key).ok(),
            is_peer_key: own.public_key() == X509::read(&config.cluster.cert)?.public_key(),
            publishes_tlsa: config.fleet.dns.as_ref().is_some_and(|dns| dns.tlsa),
            dns: config.dns.clone(),
            tls: ClientTls::new(authorities.unwrap_or_default()).context("[acme] ca")?,
            stored: config.acme_certificate_files().map(|file| Stored::read(file, &origin, &key)),
            origin,
        }))
    }

    /// Returns the key's digest and the names. A change of either ends a pause between orders.
    pub(super) fn subject(&self) -> String {
        self.origin.names.iter().fold(self.origin.smtp_key.clone(), |all, name| format!("{all} {name}"))
    }

    /// Returns a line for the comparison of the nodes' settings, because all must have one account.
    pub(crate) fn common_line(&self) -> String {
        format!("acme.account = {}\n", &self.account.thumbprint[..8])
    }
}
